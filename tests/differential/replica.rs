//! The oracle for definitions between different versions of MySQL 8.0 and later: a native replica. All workers share it.
//!
//! It has the version and the settings of the target.
//! Its system time zone is the source's, as MySQL's manual requires. Otherwise it would be no oracle for sessions in the zone SYSTEM.

use std::path::Path;
use std::sync::{LazyLock, Mutex};

use crate::differential::session::{self, SOURCE, Session, TARGET};
use crate::support::guard;
use crate::support::servers::{Role, Server};
use crate::support::wait::{Pending, until};

/// Whether the target is a later version than the source, and MySQL's own replication connects the two by GTIDs.
pub fn is_oracle() -> bool {
    let rank = |server: Server| ["8.0", "8.4", "9.7"].iter().position(|series| *series == server.series());
    matches!((rank(*SOURCE), rank(*TARGET)), (Some(source), Some(target)) if source < target)
}

pub static REPLICA: LazyLock<Server> = LazyLock::new(|| {
    let folder = guard::folder().join("mysql-replica");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::copy(Path::new(&SOURCE.data_folder()).join("../zone"), folder.join("zone")).unwrap();
    let replica = session::start(Role::Target, Some(&TARGET.series()), "replica");
    Session::open(replica).run(&format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1; \
         START REPLICA",
        SOURCE.port
    ));
    replica
});

/// The errors of the transactions that were skipped to get the replica running again.
static SKIPPED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Waits until the replica has executed all that `source` has. Returns its first error in a schema whose name starts with `prefix`.
pub fn catch_up(replica: &mut Session, source: &Session, prefix: &str) -> Option<String> {
    let has_caught_up = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', 0.2) = 0", source.executed());
    until("the replica catches up", || {
        if replica.value(&has_caught_up) == "1" {
            return Ok(());
        }
        skip_failed_transaction(replica);
        Err(Pending::seen(replica.executed()))
    });
    SKIPPED.lock().unwrap().iter().find(|error| error.contains(prefix)).cloned()
}

fn status(replica: &mut Session) -> Vec<String> {
    let mut rows = replica.try_rows("SHOW REPLICA STATUS").unwrap();
    rows.swap_remove(0).into_iter().map(Option::unwrap_or_default).collect()
}

fn skip_failed_transaction(replica: &mut Session) {
    const MARK: &str = "failed executing transaction '";
    /// The column `Last_Error`.
    const ERROR: usize = 19;
    let mut skipped = SKIPPED.lock().unwrap();
    let error = status(replica).swap_remove(ERROR);
    let Some((_, rest)) = error.split_once(MARK) else {
        assert!(error.is_empty(), "the replica failed outside a transaction: {error}");
        return;
    };
    let gtid = rest.split('\'').next().unwrap();
    // Without performance_schema, only the error log has the worker's message.
    let log = std::fs::read(guard::folder().join("mysql-replica/log")).unwrap();
    let (log, mark) = (String::from_utf8_lossy(&log), format!("{MARK}{gtid}'"));
    skipped.extend(log.lines().filter_map(|line| Some(line.split_once(&mark)?.1.to_owned())));
    replica.run(&format!(
        "STOP REPLICA SQL_THREAD; SET gtid_next = '{gtid}'; BEGIN; COMMIT; SET gtid_next = AUTOMATIC; START REPLICA SQL_THREAD"
    ));
}
