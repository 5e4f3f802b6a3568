//! The oracle: a native replica with the settings of the target. All workers share it.
//!
//! It has the target's version if both servers are MySQL 8.0 or later with GTIDs, and otherwise the source's.
//! Its system time zone is the source's, as MySQL's manual requires. Otherwise it would be no oracle for sessions in the zone SYSTEM.

use std::path::Path;
use std::sync::{LazyLock, Mutex};

use crate::differential::session::{self, SOURCE, Session, TARGET};
use crate::support::guard;
use crate::support::servers::{Dialect, Role, Server};

/// Whether the replica finds its place by MySQL's GTIDs, and not by file and offset.
static USES_GTIDS: LazyLock<bool> = LazyLock::new(|| {
    [*SOURCE, *TARGET]
        .iter()
        .all(|server| ["8.0", "8.4", "9.7"].contains(&server.series().as_str()))
});

pub static REPLICA: LazyLock<Server> = LazyLock::new(|| {
    let folder = guard::folder().join("mysql-replica");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::copy(Path::new(&SOURCE.data_folder()).join("../zone"), folder.join("zone")).unwrap();
    let replica = session::start(Role::Target, (!*USES_GTIDS).then(|| SOURCE.series()).as_deref(), "replica");
    let start = if *USES_GTIDS {
        "SOURCE_AUTO_POSITION = 1; "
    } else {
        "SOURCE_LOG_FILE = 'binlog.000001', SOURCE_LOG_POS = 4 /*M! , SOURCE_SSL = 0 */; SET GLOBAL REPLICA_PARALLEL_WORKERS = 0; "
    };
    let mut session = Session::open(replica);
    let sql = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', {start}START REPLICA",
        SOURCE.port
    );
    session.run(&in_terms_of(&session, &sql));
    replica
});

/// The errors of the transactions that were skipped to get the replica running again.
static SKIPPED: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn in_terms_of(replica: &Session, sql: &str) -> String {
    match replica.dialect() {
        Dialect::MySql => sql.to_owned(),
        _ => sql
            .replace("REPLICATION ", "")
            .replace("SOURCE", "MASTER")
            .replace("REPLICA", "SLAVE"),
    }
}

/// Waits until the replica has executed all that `source` has. Returns its first error in a schema whose name starts with `prefix`.
pub fn catch_up(replica: &mut Session, source: &Session, prefix: &str) -> Option<String> {
    let has_caught_up = match (*USES_GTIDS, source.log_end()) {
        (true, _) => format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', 0.2) = 0", source.executed()),
        (false, (file, offset)) => in_terms_of(
            replica,
            &format!("SELECT IFNULL(SOURCE_POS_WAIT('{file}', {offset}, 1), -1) >= 0"),
        ),
    };
    let mut idle_rounds = 0;
    while replica.value(&has_caught_up) != "1" {
        idle_rounds = if skip_failed_transaction(replica) {
            0
        } else {
            idle_rounds + 1
        };
        assert!(idle_rounds < 1500, "the replica is stalled: {:?}", status(replica));
    }
    SKIPPED.lock().unwrap().iter().find(|error| error.contains(prefix)).cloned()
}

fn status(replica: &mut Session) -> Vec<String> {
    let mut rows = replica.try_rows(&in_terms_of(replica, "SHOW REPLICA STATUS")).unwrap();
    rows.swap_remove(0).into_iter().map(Option::unwrap_or_default).collect()
}

fn skip_failed_transaction(replica: &mut Session) -> bool {
    const MARK: &str = "failed executing transaction '";
    /// The column `Last_Error`.
    const ERROR: usize = 19;
    let mut skipped = SKIPPED.lock().unwrap();
    let error = status(replica).swap_remove(ERROR);
    let skip = match error.split_once(MARK) {
        _ if error.is_empty() => return false,
        None => {
            skipped.push(format!(": {error}"));
            "SET GLOBAL SQL_REPLICA_SKIP_COUNTER = 1".to_owned()
        }
        Some((_, rest)) => {
            let gtid = rest.split('\'').next().unwrap();
            // Without performance_schema, only the error log has the worker's message.
            let log = std::fs::read(guard::folder().join("mysql-replica/log")).unwrap();
            let (log, mark) = (String::from_utf8_lossy(&log), format!("{MARK}{gtid}'"));
            skipped.extend(log.lines().filter_map(|line| Some(line.split_once(&mark)?.1.to_owned())));
            format!("SET gtid_next = '{gtid}'; BEGIN; COMMIT; SET gtid_next = AUTOMATIC")
        }
    };
    replica.run(&in_terms_of(
        replica,
        &format!("STOP REPLICA SQL_THREAD; {skip}; START REPLICA SQL_THREAD"),
    ));
    true
}
