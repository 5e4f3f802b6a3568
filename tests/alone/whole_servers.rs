//! What makes a whole server read-only, or purges its binlog. These tests run one at a time, on servers of their own.

mod cutover;
mod groups;
mod relay;

use crate::support::servers::servers;

/// Makes both servers writable again when it is dropped.
struct RestoreWritable;

impl Drop for RestoreWritable {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        for server in [servers().source, servers().target] {
            runtime.block_on(server.run(&["SET GLOBAL read_only = OFF, offline_mode = OFF", "RESET PERSIST"]));
        }
    }
}
