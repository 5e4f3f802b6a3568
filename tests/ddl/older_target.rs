//! Schema changes from MySQL 8.4 to 5.7, as in a failback job after an upgrade.

use crate::support::cluster::TestCluster;
use crate::support::servers::{self, servers};

const COLUMNS: &str = "SELECT GROUP_CONCAT(column_name ORDER BY ordinal_position) FROM information_schema.columns \
                       WHERE table_schema = '{}' AND table_name = 't'";

/// A job that has applied one row of `t (id, v)`.
fn failback_job() -> TestCluster {
    servers::use_pair("8.4", "5.7");
    let cluster = TestCluster::builder("failback")
        .tables(&["t"])
        .columns("id INT PRIMARY KEY, v VARCHAR(255) COLLATE utf8mb4_bin")
        .one_peer()
        .build();
    cluster.on_source(&[
        "ALTER DATABASE {} COLLATE utf8mb4_bin",
        "ALTER TABLE {}.t COLLATE utf8mb4_bin",
    ]);
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'before')"]);
    cluster.await_caught_up(&["t"]);
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn job_to_mysql_5_7_follows_rename_column() {
    let cluster = failback_job();
    cluster.on_source(&[
        "ALTER TABLE {}.t RENAME COLUMN v TO w",
        "INSERT INTO {}.t VALUES (2, 'after')",
    ]);
    cluster.await_caught_up(&["t"]);
    assert_eq!(cluster.text(&servers().target, COLUMNS), "id,w");
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn refused_change_that_an_operator_made_is_recognized_after_a_restart() {
    let cluster = failback_job();
    // This limits a key to 767 bytes, however the job spells the change.
    cluster.on_target(&["SET GLOBAL innodb_large_prefix = OFF"]);
    cluster.on_source(&[
        "ALTER TABLE {}.t RENAME COLUMN v TO w, ADD UNIQUE KEY by_w (w)",
        "INSERT INTO {}.t VALUES (2, 'after')",
    ]);
    cluster.await_status("the job has stopped", |status| !status["failure"].is_null());
    cluster.on_target(&[
        "SET GLOBAL innodb_large_prefix = ON",
        "ALTER TABLE {}.t CHANGE v w VARCHAR(255) COLLATE utf8mb4_bin, ADD UNIQUE KEY by_w (w)",
    ]);
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.await_caught_up(&["t"]);
    assert_eq!(cluster.text(&servers().target, COLUMNS), "id,w");
    cluster.job_command("verify");
}
