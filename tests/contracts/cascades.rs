//! Unlogged cascades from a parent that changes its name.

use super::evidence::{assert_rows, set_rule};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, start_series};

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
fn p15_swap_of_a_parent_and_its_child_names_the_foreign_columns_of_both() {
    let cluster = chain("bothswapped", "");
    cluster.on_target(&[
        "ALTER TABLE {}.middle ADD remark INT DEFAULT 7",
        "ALTER TABLE {}.t ADD note INT DEFAULT 7",
    ]);
    cluster.job_command("pause");
    cluster.on_source(&[
        "USE {}",
        "CREATE DATABASE {}_other",
        "CREATE TABLE {}_other.new_middle LIKE middle",
        "CREATE TABLE {}_other.new_t LIKE t",
        "INSERT INTO {}_other.new_middle VALUES (1); INSERT INTO {}_other.new_t VALUES (1, 'a')",
        "RENAME TABLE middle TO {}_other.middle, {}_other.new_middle TO middle",
        "RENAME TABLE t TO {}_other.t, {}_other.new_t TO t",
    ]);
    cluster.job_command("resume");
    let stop = cluster.await_failure("PEER1318").to_string();
    assert!(stop.contains("`remark`") && stop.contains("`note`"), "{stop}");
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
