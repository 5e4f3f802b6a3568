//! A job yields to other clients that keep a server busy.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use peer_mysql::sink::writer::Work;
use peer_mysql::source::chunks::ChunkReader;
use peer_replication::apply::RowCheck;
use peer_replication::job::{ApplySpec, ConnectionLimit, ThreadLimit};
use tokio::task::JoinSet;

use crate::support::log::capture_log;
use crate::support::servers::{Server, servers};
use crate::support::target::{TargetFixture, complete, database, insert, submit, with_connector};
use crate::support::wait::until_async;

const LIMIT: ThreadLimit = ThreadLimit(1);
/// How often a chunk reader measures the load, and how long it pauses.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Returns once three threads of the server are running. They run without a gap until their connections close.
async fn load(server: Server) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for _ in 0..3 {
        let mut conn = server.conn().await;
        let statement = format!("DO GET_LOCK('load-{}', 0), SLEEP(300)", conn.id());
        let running = format!("SELECT IS_USED_LOCK('load-{}') IS NOT NULL", conn.id());
        clients.spawn(async move { conn.query_drop(statement).await.unwrap() });
        until_async("the client's statement is running", || async {
            (server.number(&running).await == 1).then_some(())
        })
        .await;
    }
    clients
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn busy_target_gets_one_transaction_at_a_time() {
    let fixture = TargetFixture::new("busy").await;
    let mut target = fixture.started("a").await;
    let apply = ApplySpec {
        group_transactions: 1,
        group_bytes: 1,
        check: RowCheck::Key,
        connections: ConnectionLimit::default(),
        max_threads_running: LIMIT,
    };
    target.queue_mut().set_limits(&apply, u64::MAX);
    let _load = load(servers().target).await;
    let mut id = 0;
    until_async("the job backs off", async || {
        id += 1;
        submit(&mut target, Work::Group(fixture.group(10 + id as u64, vec![insert(id, 0)]))).await;
        let has_room = target.queue().has_room();
        complete(&mut target).await.unwrap();
        (!has_room).then_some(())
    })
    .await;
    assert!(id > 1, "a job starts with several connections");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn copy_pauses_for_a_busy_source() {
    let _load = load(servers().source).await;
    let mut reader = ChunkReader::open(&with_connector(&database(servers().source))).await.unwrap();
    // A reader does not measure the load during its first interval. The second interval stands for a slow chunk.
    tokio::time::sleep(2 * LOAD_INTERVAL).await;
    let start = Instant::now();
    let (result, log) = capture_log(reader.yield_to_load(LIMIT)).await;
    let pause = start.elapsed();
    result.unwrap();
    assert!(pause >= LOAD_INTERVAL, "the reader paused for only {pause:?}");
    assert!(log.contains("the source is busy"), "the pause was not logged: {log}");
}
