//! `peer resync` lets a failed job continue, whatever has stopped it.

use super::{counts, resync};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers::servers;

#[test]
#[ignore = "needs MySQL"]
fn job_continues_after_its_source_was_reset() {
    let cluster = TestCluster::builder("resyncreset")
        .private_source(&[])
        .tables(&["t"])
        .one_peer()
        .start();
    let job = &cluster.job.name;
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b'), (3, 'c')"]);
    cluster.await_caught_up(&["t"]);
    cluster.cli(&["stop", job, "--fence"]);
    let executed = cluster.source_text("SELECT @@gtid_executed");
    let reset = cluster
        .runtime
        .block_on(cluster.source.adapt_sql("RESET BINARY LOGS AND GTIDS"));
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 1", "ALTER TABLE {}.t ADD n INT", &reset]);
    cluster.on_source(&["UPDATE {}.t SET v = 'x' WHERE id = 2"]);
    while cluster.source_text(&format!("SELECT GTID_SUBSET('{executed}', @@gtid_executed)")) == "0" {
        cluster.on_source(&[
            "BEGIN",
            "INSERT INTO {}.t (id) VALUES (0)",
            "DELETE FROM {}.t WHERE id = 0",
            "COMMIT",
        ]);
    }
    cluster.job_command("resume");
    cluster.await_failure("PEER1323");

    let preview = cluster.refusal(&["resync", job, "--dry-run"]);
    assert!(preview.contains("`n`"), "{preview}");
    cluster.await_rows(servers().target, "1a,2b,3c");

    let status = resync(&cluster, job, &[]);
    assert_eq!(counts(&status, "t"), [1, 1, 0]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (4, 'd', 4)"]);
    cluster.await_caught_up(&["t"]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn each_loss_of_progress_needs_its_own_command() {
    let cluster = TestCluster::streaming("resynclost", &["t"]);
    let job = &cluster.job.name;
    for id in [1, 2] {
        // The first loss is noticed by the running job.
        if id == 2 {
            cluster.cli(&["stop", job, "--fence"]);
        }
        cluster.on_target(&[
            &format!("DROP SCHEMA {}", cluster.schema.meta),
            "INSERT INTO {}.t VALUES (9, 'x')",
        ]);
        cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES ({id}, 'a')")]);
        if id == 2 {
            cluster.job_command("resume");
        }
        cluster.await_failure("PEER1324");
        let preview = cluster.refusal(&["resync", job, "--dry-run"]);
        assert!(preview.contains("\"differences\":2"), "{preview}");
        assert_eq!(counts(&resync(&cluster, job, &[]), "t"), [1, 1, 0]);
        cluster.await_caught_up(&["t"]);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn dropped_table_and_unlogged_column_are_restored() {
    let cluster = TestCluster::streaming("resyncdropped", &["t"]);
    let job = &cluster.job.name;
    cluster.on_target(&["DROP TABLE {}.t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_state("failed");
    resync(&cluster, job, &["--table", "{}.t"]);
    cluster.await_caught_up(&["t"]);

    cluster.on_source(&[
        "SET sql_log_bin = 0",
        "ALTER TABLE {}.t ADD n INT DEFAULT 7, ADD KEY (n)",
        "SET sql_log_bin = 1",
        "INSERT INTO {}.t VALUES (2, 'b', 2)",
    ]);
    cluster.await_state("failed");
    resync(&cluster, job, &[]);
    cluster.await_caught_up(&["t"]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn archive_follows_the_schema_changes_that_it_has_missed() {
    let builder = TestCluster::builder("resyncmissed").tables(&["t"]).private_source(&[]);
    let columns = "id INT PRIMARY KEY, v CHAR(1) UNIQUE, at DATETIME(6), old INT NOT NULL";
    let mut cluster = builder.columns(columns).one_peer().build();
    cluster.job.extra = "[filter]\nskip = [\"dml.delete\"]\n".into();
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a', NOW(), 7)", "DELETE FROM {}.t"]);
    cluster.await_rows(servers().target, "1a");
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_source(&[
        "ALTER TABLE {}.t DROP old, DROP KEY v, MODIFY at DATETIME, ADD n INT NOT NULL, DROP PRIMARY KEY, ADD PRIMARY KEY (id, v)",
        "INSERT INTO {}.t VALUES (2, 'b', NOW(), 2), (3, 'b', NOW(), 3)",
    ]);
    // An earlier attempt has added the new column, and was killed before its commit.
    cluster.on_target(&["ALTER TABLE {}.t ADD n INT NOT NULL"]);
    cluster.purge_source_logs();
    let preview = cluster.refusal(&["resync", &cluster.job.name, "--dry-run"]);
    assert!(preview.contains("the source has dropped column `old`"), "{preview}");
    cluster.job_command("resume");
    cluster.run_suggested_commands();
    // The conversion would round the archived time.
    PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
    cluster.await_rows(servers().target, "1a,2b,3b");
    assert_eq!(cluster.target_number("SELECT SUM(old) FROM {}.t"), 7);
}

#[test]
#[ignore = "needs MySQL"]
fn foreign_key_left_by_an_interrupted_online_schema_change_is_dropped() {
    let cluster = TestCluster::builder("resyncleftkey").tables(&["t"]).one_peer().build();
    cluster.on_source(&["CREATE TABLE {}.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.t (id) ON DELETE CASCADE)"]);
    cluster.submit_tables(&["t", "child"]);
    cluster.await_state("streaming");
    cluster.on_target(&[
        "SET foreign_key_checks = 0",
        "ALTER TABLE {}.child DROP FOREIGN KEY child_ibfk_1",
        "ALTER TABLE {}.child ADD CONSTRAINT stale FOREIGN KEY (id) REFERENCES {}._t_old (id) ON DELETE CASCADE",
    ]);
    resync(&cluster, &cluster.job.name, &[]);
    let keys = "SELECT GROUP_CONCAT(referenced_table_name) FROM information_schema.referential_constraints \
        WHERE constraint_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, keys), "t");
}
