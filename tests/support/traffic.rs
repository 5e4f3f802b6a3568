//! A writer that inserts rows continuously, and an observer that records when they become visible on the target.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::sync::Mutex;

use super::schema::TestSchema;
use super::servers::servers;
use super::wait::until_async;

/// The interval between two rows, and between two polls of the target.
const DELAY: Duration = Duration::from_millis(20);

/// Lets a test's writer pause between two rounds. One that never pauses takes a whole processor, and every job on its source reads what it
/// writes. With `PEER_TEST_FULL_LOAD`, which `scripts/test --long` sets, there is no pause.
pub async fn pace() {
    if std::env::var_os("PEER_TEST_FULL_LOAD").is_none() {
        tokio::time::sleep(Duration::from_millis(12)).await;
    }
}

/// Writes fifty rows a second and looks when rows become visible on the target, until told to stop.
pub struct Traffic {
    table: String,
    stop: Arc<AtomicBool>,
    /// When the target was seen with more rows than before.
    grown: Arc<Mutex<Vec<Instant>>>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Traffic {
    /// The columns that table `t` must have.
    pub const COLUMNS: &str = "id BIGINT AUTO_INCREMENT PRIMARY KEY, v DOUBLE";

    pub async fn start(schema: &TestSchema) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let grown = Arc::new(Mutex::new(Vec::new()));
        let (base, is_over) = (schema.base.clone(), stop.clone());
        let mut source = servers().source.conn().await;
        let writing = tokio::spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
                let insert = format!("INSERT INTO {base}.t (v) VALUES (RAND())");
                source.query_drop(insert).await.expect("insert");
                tokio::time::sleep(DELAY).await;
            }
        });
        let (base, is_over, times) = (schema.base.clone(), stop.clone(), grown.clone());
        let mut target = servers().target.conn().await;
        let watching = tokio::spawn(async move {
            let mut seen = None;
            while !is_over.load(Ordering::Relaxed) {
                let newest: Option<Option<u64>> = target
                    .query_first(format!("SELECT MAX(id) FROM {base}.t"))
                    .await
                    .expect("max");
                if newest.flatten() > seen {
                    seen = newest.flatten();
                    times.lock().await.push(Instant::now());
                }
                tokio::time::sleep(DELAY).await;
            }
        });
        Self {
            table: format!("{}.t", schema.base),
            stop,
            grown,
            tasks: vec![writing, watching],
        }
    }

    /// Waits until the target has a row that was written after this call.
    pub async fn await_new_row(&self) {
        let newest = format!("SELECT IFNULL(MAX(id), 0) FROM {}", self.table);
        let written = servers().source.number(&newest).await;
        until_async("a new row arrives", || async {
            (servers().target.number(&newest).await > written).then_some(())
        })
        .await;
    }

    /// Returns the longest time without a new row since `start`. For the benchmark: a test asserts no duration.
    pub async fn longest_pause_since(&self, start: Instant) -> Duration {
        self.await_new_row().await;
        let times = self.grown.lock().await;
        let last_before = times.iter().rev().find(|at| **at < start).copied();
        let marks: Vec<Instant> = last_before
            .into_iter()
            .chain(times.iter().copied().filter(|at| *at >= start))
            .chain([Instant::now()])
            .collect();
        marks.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    pub async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.expect("a task of the test");
        }
    }
}
