//! A job yields to other clients that keep a server busy.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use peer::core::apply::conflict::RowCheck;
use peer::core::job::spec::{ApplySpec, ConnectionLimit, ThreadLimit};
use peer::mysql::sink::writer::commit_queue::Work;
use peer::mysql::source::chunks::chunk_reader::ChunkReader;
use tokio::task::JoinSet;

use crate::support::log::capture_log;
use crate::support::servers::{Server, servers};
use crate::support::target::{TargetFixture, complete, database, insert, submit};
use crate::support::wait::until_async;

const LIMIT: ThreadLimit = ThreadLimit(1);
/// How often a chunk reader measures the load, and how long it pauses.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps three threads of the server running until the result is dropped.
async fn load(server: Server) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for _ in 0..3 {
        let mut conn = server.conn().await;
        clients.spawn(async move { while conn.query_drop("DO SLEEP(2)").await.is_ok() {} });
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
    let (_load, deadline) = (load(servers().target).await, Instant::now() + Duration::from_secs(30));
    for id in 1.. {
        submit(&mut target, Work::Group(fixture.group(10 + id as u64, vec![insert(id, 0)]))).await;
        let has_room = target.queue().has_room();
        complete(&mut target).await.unwrap();
        if !has_room {
            return assert!(id > 1, "a job starts with several connections");
        }
        assert!(Instant::now() < deadline, "the job does not back off");
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn copy_pauses_for_a_busy_source() {
    let _load = load(servers().source).await;
    let pause = until_async("the reader reports a busy source", Duration::from_secs(10), || async {
        // A reader reports only its first pause, and only if it is scheduled in time, so each attempt uses a new one.
        let mut reader = ChunkReader::open(&database(servers().source)).await.unwrap();
        tokio::time::sleep(LOAD_INTERVAL).await;
        let start = Instant::now();
        let (result, log) = capture_log(reader.yield_to_load(LIMIT)).await;
        result.unwrap();
        log.contains("the source is busy").then(|| start.elapsed())
    })
    .await;
    assert!(pause >= LOAD_INTERVAL, "the reader paused for only {pause:?}");
}
