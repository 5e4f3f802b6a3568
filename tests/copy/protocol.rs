//! The copy (docs/algorithms/copy.md) on a real source: chunks and stream in one order, driven step by step, and under writers.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer::config::job::parse_job;
use peer_flow::byte_channel::channel;
use peer_flow::source::{CopySeries, InterleaveView, MinimalTables, Outgoing, SourceHeartbeat};
use peer_mysql::session::Session;
use peer_mysql::source::binlog::heartbeat;
use peer_mysql::source::chunks::{ChunkReader, KeyRange, ReadOutcome};
use peer_mysql::source::session::check_server;
use peer_mysql::stages::interleave_stage::{self, InterleaveArgs};
use peer_mysql::stages::{ChunkTasks, ImageMinimizer, Projector};
use peer_replication::diagnostic::Disposition;
use peer_replication::stream::{PositionForm, TransactionSet};
use support::copy::{CopyFixture, TABLE};
use support::servers::servers;
use support::target::database;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support;
use crate::support::control_clock::within;
use crate::support::target::with_connector;
use crate::support::wait::STALL_MAX;

const KEYED: &str = "id INT PRIMARY KEY, v INT";

/// Ids 5, 10 … 40; up to 10 copied, up to 20 open.
async fn three_ranges(word: &str) -> CopyFixture {
    let mut fixture = CopyFixture::new(word, KEYED, &["(5,0),(10,0),(15,0),(20,0),(25,0),(30,0),(35,0),(40,0)"]).await;
    fixture.copy_chunk(2).await;
    fixture.open(2).await;
    fixture
}

/// When the statement commits, seen from the chunk.
#[derive(Clone, Copy, Debug)]
enum When {
    BeforeTheView,
    InsideTheView,
    AfterTheMark,
}

async fn write_and_finish(word: &str, statements: &[&str]) {
    for when in [When::BeforeTheView, When::InsideTheView, When::AfterTheMark] {
        let mut fixture = three_ranges(word).await;
        match when {
            When::BeforeTheView => {
                for statement in statements {
                    fixture.write(statement).await;
                }
                fixture.read().await;
            }
            When::InsideTheView => fixture.read_with_writes(statements).await,
            When::AfterTheMark => {
                fixture.read().await;
                for statement in statements {
                    fixture.write(statement).await;
                }
            }
        }
        fixture.follow().await;
        assert!(fixture.close(), "{when:?}: the stream is at the mark");
        fixture.finish().await;
    }
}

async fn move_key(word: &str, old: i32, new: i32) {
    let statement = format!("UPDATE {{t}} SET id = {new}, v = 1 WHERE id = {old}");
    write_and_finish(word, &[&statement]).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn row_moved_across_chunk_boundaries_is_copied_once() {
    let (copied, open, unread) = ((5, 6), (15, 16), (30, 31));
    for (old, _) in [copied, open, unread] {
        for (_, new) in [copied, open, unread] {
            move_key("move", old, new).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn row_reinserted_during_a_chunk_read_is_copied_once() {
    write_and_finish("again", &["DELETE FROM {t} WHERE id = 15", "INSERT INTO {t} VALUES (15, 7)"]).await;
    write_and_finish("again", &["INSERT INTO {t} VALUES (16, 7)", "DELETE FROM {t} WHERE id = 16"]).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn commit_before_the_high_mark_is_merged_into_the_chunk() {
    let mut fixture = three_ranges("stalled").await;
    fixture.follow().await;
    fixture
        .read_with_writes(&["UPDATE {t} SET v = 9 WHERE id = 15", "DELETE FROM {t} WHERE id = 20"])
        .await;
    assert!(
        !fixture.close(),
        "the stream has not shown what was committed before the mark"
    );
    fixture.follow().await;
    assert!(fixture.close(), "the stream is at the mark");
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn chunk_sees_transactions_that_the_stream_discarded_earlier() {
    let mut fixture = CopyFixture::new("dropped", KEYED, &["(1,0),(2,0)"]).await;
    for n in 0..50 {
        fixture.write(&format!("INSERT INTO {{t}} VALUES ({}, 1)", 100 + n)).await;
        fixture.follow().await;
        fixture.open(1000).await;
        fixture.read().await;
        fixture.discard();
    }
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn discarded_chunk_is_read_again() {
    let mut fixture = three_ranges("void").await;
    fixture.read().await;
    fixture.write("UPDATE {t} SET v = 3 WHERE id = 15").await;
    fixture.follow().await;
    fixture.discard();
    assert!(!fixture.close(), "nothing is open");
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn heartbeat_closes_a_chunk_on_an_idle_source() {
    let mut fixture = CopyFixture::new("idle", KEYED, &["(1,0),(2,0)"]).await;
    fixture.open(1000).await;
    fixture.read().await;
    // Nothing is written after G0: only a heartbeat can tell the position.
    within(Duration::from_secs(5), "a heartbeat", fixture.follow()).await;
    assert!(fixture.close(), "the heartbeat is at the mark");
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn chunk_from_a_different_server_is_a_retryable_error() {
    let mut fixture = three_ranges("switch").await;
    let other = ChunkReader::open(&with_connector(&database(servers().target)))
        .await
        .expect("connects");
    let error = check_server(other.address(), other.server_uuid(), fixture.chunks.server_uuid()).expect_err("two servers");
    assert_eq!(error.disposition(), Disposition::Retry);
    fixture.discard();
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn ddl_during_a_read_discards_the_chunk() {
    let mut fixture = three_ranges("ddl").await;
    fixture.begin_read_view().await;
    fixture.write("ALTER TABLE {t} ADD COLUMN w INT, ALGORITHM = COPY").await;
    let range = KeyRange { low: None, high: None };
    let selected = fixture
        .chunks
        .select_range(&fixture.table, &range, 1 << 20)
        .await
        .expect("an outcome");
    fixture.chunks.session().execute("COMMIT").await.expect("closes the view");
    assert_eq!(selected, peer_mysql::source::chunks::Selected::Discarded);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn reader_stays_usable_after_an_oversized_chunk() {
    let mut fixture = CopyFixture::new(
        "large",
        "id INT PRIMARY KEY, v LONGBLOB",
        &["(1, REPEAT('x', 100000))", "(2, REPEAT('y', 100000))"],
    )
    .await;
    let range = KeyRange { low: None, high: None };
    let outcome = fixture
        .chunks
        .read(&fixture.table, &range, 150_000)
        .await
        .expect("an outcome");
    assert_eq!(outcome, ReadOutcome::TooLarge);
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn composite_keys_are_scanned_in_index_order() {
    let columns = "a VARCHAR(10) COLLATE utf8mb4_0900_ai_ci, b DATETIME(3), c DECIMAL(6,2), d INT, e ENUM('z','y','x'), f BINARY(4), v INT, \
                   PRIMARY KEY (a, b, c, d, e, f)";
    let mut values = Vec::new();
    for n in 0..60 {
        let (a, e) = (["a", "B", "ä ", "b", "Ä", ""][n % 6], ["x", "y", "z"][n % 3]);
        let (b, c) = (
            format!("2020-01-0{} 00:00:00.{:03}", 1 + n % 2, n % 4),
            format!("{}.{:02}", -(n as i64 % 3), n),
        );
        values.push(format!(
            "('{a}{}', '{b}', {c}, {}, '{e}', x'0{}00', {n})",
            n / 30,
            n % 5,
            n % 7
        ));
    }
    let rows = values.join(",");
    let mut fixture = CopyFixture::new("composite", columns, &[&rows]).await;
    let mut chunks = 0;
    while !fixture.interleaver.copy().is_done() {
        fixture.write("UPDATE {t} SET v = v + 1 WHERE d = 3").await;
        fixture.copy_chunk(7).await;
        chunks += 1;
    }
    assert_eq!(chunks, 9, "60 rows in chunks of 7");
    fixture.finish().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn every_key_type_is_scanned_by_index() {
    // Its last member is the top bit of the number that it is compared by.
    let members: Vec<String> = (0..64).map(|at| format!("'m{at}'")).collect();
    let widest_set = format!("SET({})", members.join(", "));
    let kinds = [
        (
            "BIGINT UNSIGNED",
            vec!["0", "1", "9223372036854775807", "9223372036854775808", "18446744073709551615"],
        ),
        (
            "BIT(64)",
            vec!["1", "x'7fffffffffffffff'", "x'8000000000000000'", "x'ffffffffffffffff'"],
        ),
        (widest_set.as_str(), vec!["'m0'", "'m62'", "'m63'", "'m0,m63'"]),
        (
            // With a default of its own it does not follow the present, whatever the server's settings.
            "TIMESTAMP(3) DEFAULT '2000-01-01'",
            vec!["'2001-01-01 00:00:00.123'", "'2030-01-01'", "'1970-01-02'"],
        ),
        ("TIME(6)", vec!["'-838:59:59'", "'-00:00:00.000001'", "'12:00:00'"]),
        ("YEAR", vec!["0", "1901", "2001"]),
        ("DOUBLE", vec!["-1e300", "0.1", "2.5"]),
        ("FLOAT", vec!["-1.1", "0.1", "16777216"]),
        ("BIT(20)", vec!["1", "256", "70000"]),
        ("SET('a','b','c')", vec!["'a'", "'b,c'", "''"]),
        ("DATE", vec!["'0000-00-00'", "'2020-00-00'", "'2020-01-01'"]),
        (
            "VARCHAR(20) CHARACTER SET utf16 COLLATE utf16_general_ci",
            vec!["'ä'", "'b'", "'Z'"],
        ),
        (
            "CHAR(20) CHARACTER SET latin1 COLLATE latin1_german2_ci",
            vec!["'ß'", "'st'", "'ä'"],
        ),
        ("VARBINARY(20)", vec!["x'00'", "x'0000'", "x'ff'"]),
        ("DECIMAL(10,5)", vec!["-1.00001", "0", "99999.99999"]),
    ];
    for (kind, keys) in kinds {
        let mut fixture = CopyFixture::new("kinds", &format!("k {kind} PRIMARY KEY, v INT"), &[]).await;
        fixture.write("SET sql_mode = ''").await;
        for key in &keys {
            fixture.write(&format!("INSERT INTO {{t}} VALUES ({key}, 0)")).await;
        }
        for chunk in 0..=keys.len() {
            assert!(!fixture.interleaver.copy().is_done(), "{kind}: done after {chunk} chunks");
            fixture.write("UPDATE {t} SET v = v + 1").await;
            fixture.copy_chunk(1).await;
        }
        assert!(fixture.interleaver.copy().is_done(), "{kind}: {} chunks", keys.len() + 1);
        fixture.finish().await;
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn small_chunk_avoids_a_full_table_scan() {
    let mut fixture = CopyFixture::new("index", "a INT, b VARCHAR(10), v INT, PRIMARY KEY (a, b)", &[]).await;
    let rows: Vec<String> = (0..2000).map(|n| format!("({}, 'k{n}', 0)", n / 100)).collect();
    fixture.write(&format!("INSERT INTO {{t}} VALUES {}", rows.join(","))).await;
    for _ in 0..10 {
        fixture.copy_chunk(100).await;
    }
    let before = handler_reads(&mut fixture.conn).await;
    let key = fixture.table.key.clone().expect("keyed");
    let cursor = fixture
        .interleaver
        .copy()
        .table(TABLE)
        .and_then(|table| table.cursor().cloned());
    let condition =
        peer_mysql::source::chunks::key_range::condition(&fixture.table, &key, cursor.as_ref(), None).expect("a condition");
    fixture
        .write(&format!(
            "DO (SELECT COUNT(*) FROM (SELECT a FROM {{t}} FORCE INDEX (PRIMARY) WHERE {condition} ORDER BY a, b LIMIT 10) x)"
        ))
        .await;
    let reads = handler_reads(&mut fixture.conn).await - before;
    assert!(reads < 100, "10 rows behind a border took {reads} reads");
    fixture.finish().await;
}

async fn handler_reads(conn: &mut mysql_async::Conn) -> u64 {
    let rows: Vec<(String, u64)> = conn
        .query("SHOW SESSION STATUS LIKE 'Handler_read%'")
        .await
        .expect("a status");
    rows.into_iter().map(|(_, count)| count).sum()
}

/// Copies the table with the real stage while `writers` run, then compares.
async fn copy_under_writers(mut fixture: CopyFixture, statements: fn(u64) -> String) {
    const WRITERS: u64 = 4;
    const STATEMENTS: u64 = 250;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let full_name = fixture.full_name.clone();
        writers.spawn(async move {
            let mut conn = servers().source.conn().await;
            for n in 0..STATEMENTS {
                let statement = statements(n * WRITERS + writer).replace("{t}", &full_name);
                match conn.query_drop(&statement).await {
                    Ok(()) => {}
                    // A deadlock, a lock wait or a key that is there already: nothing was written.
                    Err(mysql_async::Error::Server(error)) if [1062, 1205, 1213].contains(&error.code) => {}
                    Err(error) => panic!("{statement}: {error}"),
                }
            }
            conn.disconnect().await.expect("disconnects");
        });
    }
    let mut end: Option<TransactionSet> = None;
    let (mut sink, mut stages, mut outgoing) =
        start_stage(fixture.source.clone(), fixture.interleaver, fixture.reader, fixture.sink);
    while end.as_ref().is_none_or(|end| !end.is_subset_of(&sink.passed)) || !sink.is_done {
        tokio::select! {
            item = outgoing.recv() => {
                if let Outgoing::Item(item) = item.expect("the stage lives").into_item() {
                    sink.apply(item);
                }
            }
            done = writers.join_next(), if end.is_none() => match done {
                Some(done) => done.expect("the writer ended well"),
                None => {
                    let mut session = Session::connect(&with_connector(&fixture.source)).await.expect("connects");
                    end = Some(heartbeat::read(&mut session, PositionForm::Gtids).await.expect("answers").executed);
                }
            },
            failed = stages.join_next() => panic!("a stage ended: {failed:?}"),
            () = tokio::time::sleep(STALL_MAX) => panic!("nothing moves"),
        }
    }
    let range = KeyRange { low: None, high: None };
    let outcome = fixture.chunks.read(&fixture.table, &range, 1 << 30).await.expect("reads");
    let ReadOutcome::Rows(read) = outcome else {
        panic!("expected rows, found {outcome:?}")
    };
    let mut expected = support::copy::Sink::new(&fixture.table, sink.passed.clone());
    read.rows.into_iter().for_each(|row| expected.put(row));
    assert!(
        !expected.by_key.is_empty() || !expected.bag.is_empty(),
        "the table is not empty"
    );
    assert_eq!(sink.by_key, expected.by_key, "target and source differ");
    assert_eq!(sink.bag, expected.bag, "target and source differ");
}

type Running = (
    support::copy::Sink,
    JoinSet<String>,
    peer_flow::byte_channel::ByteReceiver<Outgoing>,
);

/// Asked only when definitions change.
fn job_spec() -> peer_replication::job::JobSpec {
    let end =
        |section: &str| format!("[{section}]\nkind = \"mysql\"\nhost = \"{section}\"\nport = 1\nuser = \"u\"\npassword = \"\"\n");
    let tables = "[[tables]]\nschema = \"s\"\ntable = \"t\"\n";
    parse_job(&format!("name = \"s\"\n{}{tables}{}", end("source"), end("sink"))).expect("a job")
}

fn start_stage(
    source: peer_replication::job::database::DatabaseSpec,
    interleaver: peer_mysql::stages::Interleaver,
    mut reader: peer_mysql::source::binlog::BinlogReader,
    sink: support::copy::Sink,
) -> Running {
    let (events_out, events) = channel(8 << 20, 1024);
    let (beats_out, beats) = watch::channel(SourceHeartbeat::default());
    let (out, outgoing) = channel(8 << 20, 1024);
    let tasks = ChunkTasks::new(with_connector(&source), reader.server_uuid().to_owned());
    let merging = interleave_stage::run(InterleaveArgs {
        spare_session: peer_mysql::source::session::SpareSession::default(),
        urgency: Default::default(),
        held: peer_replication::resync::HeldChunks::default(),
        answers: watch::Sender::default(),
        catalog: Default::default(),
        unfinished: Default::default(),
        spec: job_spec(),
        source: with_connector(&source),
        source_uuid: reader.server_uuid().to_owned(),
        copy_from: None,
        tables: Default::default(),
        next_scope: watch::Sender::default().subscribe(),
        interleaver,
        projector: Projector::new(with_connector(&source), &[]).expect("no filters"),
        minimal: ImageMinimizer::new(&[], watch::channel(MinimalTables::default()).1),
        tasks,
        series: CopySeries::new("snapshot-test"),
        events,
        heartbeats: beats,
        prepared: watch::Sender::default(),
        out,
        copy_held: watch::channel(false).1,
        view: watch::Sender::new(InterleaveView::default()),
    });
    let mut stages = JoinSet::new();
    stages.spawn(async move { format!("merge: {:?}", merging.await) });
    stages.spawn(async move {
        let mut session = peer_mysql::source::session::connect(&with_connector(&source)).await.unwrap();
        loop {
            beats_out.send_replace(heartbeat::read(&mut session, PositionForm::Gtids).await.unwrap());
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    });
    stages.spawn(async move {
        loop {
            match reader.next().await {
                Ok(event) => drop(events_out.send(vec![event], 100).await),
                Err(error) => return format!("reader: {error:?}"),
            }
        }
    });
    (sink, stages, outgoing)
}

/// Deterministic noise.
fn mix(n: u64) -> u64 {
    let x = (n + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    x ^ (x >> 29)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn integer_keys_are_copied_under_concurrent_writes() {
    let mut fixture = CopyFixture::new("ints", "id INT PRIMARY KEY, v INT, w INT, UNIQUE (w)", &[]).await;
    fill(&mut fixture, |n| format!("({}, {n}, {n})", n * 10)).await;
    copy_under_writers(fixture, |n| {
        let (id, other) = (mix(n) % 80_000, mix(n * 7 + 3) % 80_000);
        match n % 5 {
            0 => format!("INSERT INTO {{t}} VALUES ({}, {n}, {})", id, 1_000_000 + n),
            1 => format!("DELETE FROM {{t}} WHERE id BETWEEN {id} AND {}", id + 20),
            2 => format!("UPDATE {{t}} SET id = {other} + 1 WHERE id >= {id} ORDER BY id LIMIT 1"),
            3 => format!("UPDATE {{t}} SET v = v + 1 WHERE id BETWEEN {id} AND {}", id + 200),
            _ => format!("REPLACE INTO {{t}} VALUES ({}, {n}, {})", id / 10 * 10, n * 3),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn case_insensitive_keys_are_copied_under_concurrent_writes() {
    let columns = "k VARCHAR(30) COLLATE utf8mb4_0900_ai_ci PRIMARY KEY, v INT";
    let mut fixture = CopyFixture::new("strings", columns, &[]).await;
    fill(&mut fixture, |n| {
        format!("('{}{n:05}', {n})", ["a", "B", "ä", "Z"][n as usize % 4])
    })
    .await;
    copy_under_writers(fixture, |n| {
        let (id, letter) = (mix(n) % 8000, ["A", "b", "Ä", "z", "é"][n as usize % 5]);
        match n % 4 {
            0 => format!("INSERT INTO {{t}} VALUES ('{letter}{id:05}x', {n})"),
            1 => format!("DELETE FROM {{t}} WHERE k >= '{letter}{id:05}' ORDER BY k LIMIT 3"),
            2 => format!("UPDATE {{t}} SET k = UPPER(k), v = v + 1 WHERE k >= '{letter}{id:05}' ORDER BY k LIMIT 2"),
            _ => format!(
                "UPDATE {{t}} SET k = CONCAT('{letter}', SUBSTR(k, 2), 'm') WHERE k >= '{letter}{id:05}' ORDER BY k LIMIT 1"
            ),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn keyless_table_is_copied_under_concurrent_writes() {
    let mut fixture = CopyFixture::new("keyless", "a INT, b VARCHAR(20), KEY (a)", &[]).await;
    fill(&mut fixture, |n| format!("({}, 'x')", n % 500)).await;
    copy_under_writers(fixture, |n| {
        let a = mix(n) % 500;
        match n % 3 {
            0 => format!("INSERT INTO {{t}} VALUES ({a}, 'y'), ({a}, 'y')"),
            1 => format!("DELETE FROM {{t}} WHERE a = {a} LIMIT 2"),
            _ => format!("UPDATE {{t}} SET b = CONCAT('n', {}) WHERE a = {a} LIMIT 2", n % 4),
        }
    })
    .await;
}

/// 8,000 rows.
async fn fill(fixture: &mut CopyFixture, row: fn(u64) -> String) {
    for start in (0..8000).step_by(2000) {
        let rows: Vec<String> = (start..start + 2000).map(row).collect();
        fixture.write(&format!("INSERT INTO {{t}} VALUES {}", rows.join(","))).await;
    }
}
