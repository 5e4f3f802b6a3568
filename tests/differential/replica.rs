//! The oracle: a native replica with the version and the settings of the target. All workers share it.
//!
//! Only its system time zone is the source's, as MySQL's manual requires. Otherwise it would be no oracle for sessions in the zone SYSTEM.

use std::path::Path;
use std::sync::{LazyLock, Mutex};

use crate::session::{self, SOURCE, Session};
use crate::support::guard;
use crate::support::servers::{Role, Server};

pub static REPLICA: LazyLock<Server> = LazyLock::new(|| {
    let folder = guard::folder().join("mysql-replica");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::copy(Path::new(&SOURCE.data_folder()).join("../zone"), folder.join("zone")).unwrap();
    let replica = session::start(Role::Target, "replica");
    Session::open(replica).run(&format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1; \
         START REPLICA",
        SOURCE.port
    ));
    replica
});

/// The errors of the transactions that were skipped to get the replica running again.
static SKIPPED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Waits until the replica has executed `gtids`. Returns its first error in a schema whose name starts with `prefix`.
pub fn catch_up(replica: &mut Session, gtids: &str, prefix: &str) -> Option<String> {
    let mut idle_rounds = 0;
    while replica.value(&format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{gtids}', 0.2)")) != "0" {
        idle_rounds = if skip_failed_transaction(replica) {
            0
        } else {
            idle_rounds + 1
        };
        assert!(
            idle_rounds < 1500,
            "the replica is stalled: {:?}",
            replica.try_rows("SHOW REPLICA STATUS")
        );
    }
    SKIPPED.lock().unwrap().iter().find(|error| error.contains(prefix)).cloned()
}

fn skip_failed_transaction(replica: &mut Session) -> bool {
    const MARK: &str = "failed executing transaction '";
    let mut skipped = SKIPPED.lock().unwrap();
    let status = replica.try_rows("SHOW REPLICA STATUS").unwrap();
    let Some((_, rest)) = status[0].iter().flatten().find_map(|field| field.split_once(MARK)) else {
        return false;
    };
    let gtid = rest.split('\'').next().unwrap();
    // Without performance_schema, only the error log has the worker's message.
    let log = std::fs::read(guard::folder().join("mysql-replica/log")).unwrap();
    let (log, mark) = (String::from_utf8_lossy(&log), format!("{MARK}{gtid}'"));
    skipped.extend(log.lines().filter_map(|line| Some(line.split_once(&mark)?.1.to_owned())));
    replica.run(&format!(
        "STOP REPLICA SQL_THREAD; SET gtid_next = '{gtid}'; BEGIN; COMMIT; SET gtid_next = AUTOMATIC; START REPLICA SQL_THREAD"
    ));
    true
}
