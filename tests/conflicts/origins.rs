//! Where a transaction was before, as peer notes it on a target and reads it there.

use std::time::Duration;

use peer_mysql::session::Session;
use peer_mysql::sink::Target;
use peer_mysql::source::binlog::{BinlogReader, ReaderOptions, Scope};
use peer_replication::stream::{Origin, ReaderEvent, TransactionSet, TxnPart};
use peer_schema::row::Change;
use peer_schema::table::SchemaId;

use crate::support::servers::servers;
use crate::support::target::{SOURCE_UUID, TargetFixture, database, fold, insert, part, with_connector};
use crate::support::wait::until_ready;

const ELSEWHERE: &str = "00000000-0000-0000-0000-000000000002";

/// A reader of what peer and others write to the shared target from now on, to a sink that takes origins.
async fn reader(fixture: &TargetFixture) -> BinlogReader {
    let endpoint = database(servers().target);
    let mut session = Session::connect(&with_connector(&endpoint)).await.unwrap();
    let executed: Option<String> = session.first("SELECT @@GLOBAL.gtid_executed").await.unwrap();
    let options = ReaderOptions {
        server_id: 3_300_000_000 + std::process::id(),
        replica_uuid: format!("00000000-0000-4000-9000-{:012x}", std::process::id()),
        from: TransactionSet::parse(&executed.unwrap()).unwrap(),
        heartbeat: Duration::from_secs(1),
    };
    let scope = Scope::new(vec![(SchemaId(0), fixture.table())]);
    BinlogReader::open(&with_connector(&endpoint), options, scope)
        .await
        .unwrap()
        .with_origin_schema(&fixture.schema.meta)
}

async fn apply(target: &mut Target, fixture: &TargetFixture, number: u64, origin: Origin, change: Change) {
    let part = TxnPart {
        origin,
        ..part(number, vec![change])
    };
    target.apply_group(&fold(&[fixture.table()], vec![part])).await.unwrap();
}

/// The origins of the next transactions with rows, so many of them.
async fn origins(reader: &mut BinlogReader, count: usize) -> Vec<Origin> {
    let (mut found, mut origin, mut has_rows) = (Vec::new(), Origin::default(), false);
    while found.len() < count {
        let event = until_ready("an event", reader.next()).await.unwrap();
        match event {
            ReaderEvent::Begin { .. } => (origin, has_rows) = (Origin::default(), false),
            ReaderEvent::Changes { .. } => has_rows = true,
            ReaderEvent::Origin(known) => origin = known,
            ReaderEvent::Commit { .. } if has_rows => found.push(origin.clone()),
            _ => {}
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn replicated_rows_carry_their_origin_servers() {
    let fixture = TargetFixture::new("origins").await;
    let mut target = fixture.started("a").await;
    let mut reader = reader(&fixture).await;
    apply(&mut target, &fixture, 11, Origin::default(), insert(1, 1)).await;
    apply(&mut target, &fixture, 12, Origin::default().through(ELSEWHERE), insert(2, 2)).await;
    let by_application = format!("INSERT INTO {}.t VALUES (3, 3)", fixture.schema.base);
    servers().target.run(&[&by_application]).await;
    let from_source = Origin::default().through(SOURCE_UUID);
    let through_both = Origin::default().through(ELSEWHERE).through(SOURCE_UUID);
    assert_eq!(origins(&mut reader, 3).await, [from_source, through_both, Origin::default()]);
    assert_eq!(fixture.rows().await.len(), 3);
}
