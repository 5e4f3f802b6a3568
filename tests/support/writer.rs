//! An application that writes in the background until it is stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::servers::Server;

pub struct Writer {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl Writer {
    /// Runs `statement(1)`, `statement(2)` and so on in `schema`, with `pause` in between.
    pub fn start(server: Server, schema: &str, pause: Duration, statement: fn(u64) -> String) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let select_schema = format!("USE {schema}");
        let writing = async move {
            let mut conn = server.conn().await;
            conn.query_drop(select_schema).await.unwrap();
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                count += 1;
                conn.query_drop(statement(count)).await.unwrap();
                tokio::time::sleep(pause).await;
            }
            count
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self {
            is_stopped,
            thread: std::thread::spawn(move || runtime.block_on(writing)),
        }
    }

    /// Returns the number of statements that were run.
    pub fn stop(self) -> u64 {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().expect("a statement of the application failed")
    }
}
