//! Reading the definitions of a job's tables beside a source that goes on writing.

use mysql_async::prelude::Queryable;
use peer::config::job::parse_job;
use peer_mysql::session::Session;
use peer_mysql::source::definitions;
use support::accounts;
use support::job::JobFile;
use support::schema::TestSchema;
use support::servers::{Role, start_as};

use crate::support;
use crate::support::target::with_connector;

/// SHOW BINLOG EVENTS refuses an event larger than max_allowed_packet, which is 64 MiB unless told otherwise.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn oversized_binlog_events_do_not_break_reading_definitions() {
    // Every job on the shared source would have to read these events.
    let (source, schema) = (start_as(Role::Source, "large", &[]), TestSchema::new("large").await);
    let table = format!("{}.t", schema.base);
    source
        .run(&[
            &format!("CREATE DATABASE {}", schema.base),
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, v LONGBLOB)"),
            &format!("INSERT INTO {table} VALUES (1, REPEAT('a', 40 << 20))"),
        ])
        .await;
    let mut spec = parse_job(&JobFile::new("large").text(&schema, &["t"])).unwrap();
    spec.source.endpoint = accounts::endpoint(source, accounts::SOURCE);
    accounts::grant_for_job(&spec);
    let mut session = Session::connect(&with_connector(&spec.source.endpoint)).await.unwrap();
    let mut writer = source.conn().await;
    let files: Vec<mysql_async::Row> = writer.query("SHOW BINARY LOGS").await.unwrap();
    let file: String = files.last().unwrap().get(0).unwrap();
    let writing = tokio::spawn(async move {
        for letter in ["b", "c", "d", "e"] {
            let update = format!("UPDATE {table} SET v = REPEAT('{letter}', 40 << 20)");
            writer.query_drop(update).await.unwrap();
        }
        writer.query_drop(format!("SHOW BINLOG EVENTS IN '{file}'")).await
    });
    let mut readings = 0;
    while !writing.is_finished() {
        let read = definitions::read_all(&mut session, &spec, &Default::default()).await.unwrap();
        assert_eq!(read.tables.len(), 1, "tables");
        readings += 1;
    }
    let shown = writing.await.unwrap();
    assert!(
        matches!(&shown, Err(mysql_async::Error::Server(error)) if error.code == 1220),
        "the server shows the events: {shown:?}"
    );
    assert!(readings > 0, "definitions were read while events were written");
}
