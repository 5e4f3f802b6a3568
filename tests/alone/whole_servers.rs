//! What makes a whole server read-only, or purges its binlog. `scripts/test` gives these tests a source and a target of their own.

mod cutover;
mod groups;
mod relay;

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::support::servers::servers;

/// The turn of one test. It leaves both servers writable.
struct Turn {
    _alone: MutexGuard<'static, ()>,
}

impl Turn {
    fn take() -> Self {
        static ONE: Mutex<()> = Mutex::new(());
        Self {
            _alone: ONE.lock().unwrap_or_else(PoisonError::into_inner),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        for server in [servers().source, servers().target] {
            runtime.block_on(server.run(&["SET GLOBAL read_only = OFF", "RESET PERSIST IF EXISTS read_only"]));
        }
    }
}
