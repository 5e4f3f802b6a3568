//! Unlogged cascades from a parent that changes its name.

use super::evidence::{assert_rows, set_rule};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, start_series};

const FOREIGN_COLUMNS: [&str; 2] = [
    "ALTER TABLE {}.middle ADD remark INT DEFAULT 7",
    "ALTER TABLE {}.t ADD note INT DEFAULT 7",
];

/// Starts a job over the chain `top`, `middle` and `t`, each with the rows 1 and 2.
fn chain(name: &str, rule: &str) -> TestCluster {
    let source = start_series("8.0", name, &[]);
    let mut cluster = TestCluster::builder(name).source(source).one_peer().build();
    cluster.on_source(&[
        "USE {}",
        "CREATE TABLE top (id INT PRIMARY KEY)",
        "CREATE TABLE middle (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES top (id) ON DELETE CASCADE)",
        "CREATE TABLE t (id INT PRIMARY KEY, v CHAR(1), CONSTRAINT f FOREIGN KEY (id) REFERENCES middle (id) ON DELETE CASCADE)",
        "INSERT INTO top VALUES (1), (2); INSERT INTO middle VALUES (1), (2); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
    ]);
    set_rule(&mut cluster, rule);
    cluster.start_job();
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn p1_cascade_through_the_old_table_of_an_online_change_reaches_its_child() {
    let cluster = chain("throughold", "");
    cluster.on_source(&[
        "USE {}",
        "INSERT INTO top VALUES (3); INSERT INTO middle VALUES (3); INSERT INTO t VALUES (3, 'c')",
        "CREATE TABLE _middle_new (id INT PRIMARY KEY, CONSTRAINT _m FOREIGN KEY (id) REFERENCES top (id) ON DELETE CASCADE)",
        "INSERT INTO _middle_new SELECT * FROM middle",
        "RENAME TABLE middle TO _middle_old, _middle_new TO middle",
    ]);
    assert_rows(&cluster, "1a,2b,3c");
    let warns = || cluster.status().to_string().contains("only by repeated resynchronizations");
    assert!(warns(), "{:#}", cluster.status());
    cluster.on_source(&["DELETE FROM {}.top WHERE id = 3"]);
    cluster.await_rows(servers().target, "1a,2b");
    let alerts = String::from_utf8(cluster.peers.any().cli(&["alerts"]).stdout).unwrap();
    assert!(!alerts.contains("former primary"), "{alerts}");
    cluster.on_source(&[
        "USE {}",
        "DELETE FROM top WHERE id = 2",
        "ALTER TABLE t DROP FOREIGN KEY f, ADD CONSTRAINT _f FOREIGN KEY (id) REFERENCES middle (id) ON DELETE CASCADE",
        "DROP TABLE _middle_old",
    ]);
    assert_rows(&cluster, "1a");
    assert!(!warns(), "{:#}", cluster.status());
}

#[test]
#[ignore = "needs MySQL"]
fn p1_parent_that_is_renamed_to_another_rule_keeps_its_children() {
    let rules = "table = \"mirror\"\nadd = { site = { value = 1 } }\n\
                 [[tables]]\nschema = \"{}\"\ntable = \"slice\"\nwhere = \"id > 1\"\n[[tables]]\nschema = \"{}\"";
    let cluster = chain("reparented", rules);
    cluster.on_source(&["RENAME TABLE {}.top TO {}.mirror"]);
    assert_rows(&cluster, "1a,2b");
    cluster.on_source(&["DELETE FROM {}.mirror WHERE id = 2"]);
    assert_rows(&cluster, "1a");
    cluster.on_source(&["RENAME TABLE {}.mirror TO {}.slice"]);
    cluster.await_failure("PEER1362");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_resync_over_the_swap_of_a_parent_and_its_child_names_the_foreign_columns_of_both() {
    let cluster = chain("bothswapped", "table = '/top|middle|t/'");
    cluster.on_target(&FOREIGN_COLUMNS);
    cluster.run_while_paused(&[
        "USE {}",
        "CREATE TABLE fresh LIKE middle; INSERT INTO fresh VALUES (1)",
        "RENAME TABLE middle TO stale, fresh TO middle",
        "CREATE TABLE fresh (id INT PRIMARY KEY, v CHAR(1), FOREIGN KEY (id) REFERENCES middle (id) ON DELETE CASCADE)",
        "INSERT INTO fresh VALUES (1, 'a')",
        "RENAME TABLE t TO stale_child, fresh TO t",
        "DROP TABLE stale_child, stale",
    ]);
    cluster.await_failure("PEER1362");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    for (table, column) in [("middle", "`remark`"), ("t", "`note`")] {
        let stop = cluster.await_status("the job names the column", |status| {
            status["failure"].to_string().contains(column) && status["failure"]["code"] == "PEER1315"
        });
        assert_eq!(
            cluster.target_number(&format!("SELECT COUNT(*) FROM {{}}.{table}")),
            2,
            "{stop:#}"
        );
        PrintedFix::await_for(&cluster, "PEER1315").paste(&cluster);
    }
    assert_rows(&cluster, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_gap_of_a_parent_names_the_foreign_columns_of_its_child_too() {
    let cluster = chain("parentgap", "");
    cluster.on_target(&FOREIGN_COLUMNS);
    // The job does not understand the first statement, and finds the effect of the second when it looks the table up.
    cluster.run_while_paused(&[
        "ALTER TABLE {}.middle CONVERT TO CHARACTER SET DEFAULT",
        "ALTER TABLE {}.middle ADD w INT",
    ]);
    let stop = cluster.await_failure("PEER1318").to_string();
    assert!(stop.contains("`remark`") && stop.contains("`note`"), "{stop}");
}
