//! Schema changes that roll over the shards of one merged table.

use crate::support::cluster::TestCluster;
use crate::support::servers::servers;
use crate::support::wait::until;

const SHARDS: [&str; 2] = ["s1", "s2"];

fn rule(table: &str) -> String {
    format!("[[tables]]\nschema = \"{{}}\"\ntable = \"{table}\"\nmerge = true\nto = {{ table = \"t\" }}\n")
}

/// Both shards in one job, or one job for each.
fn merged(word: &str, rules: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::builder(word).tables(&SHARDS).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.s1 VALUES (1, 'a')", "INSERT INTO {}.s2 VALUES (2, 'b')"]);
    for (number, tables) in rules.iter().enumerate() {
        (cluster.job.name, cluster.job.extra) = (format!("{word}{number}"), cluster.expand(&rule(tables)));
        cluster.submit_tables(&[]);
        cluster.await_state("streaming");
    }
    cluster.await_rows(servers().target, "1a,2b");
    cluster
}

/// Waits until the merged table has the columns of the first shard, and the rows of all.
fn await_union(cluster: &TestCluster, columns: &str, shards: &[&str]) {
    let rows = |from: &str| format!("SELECT GROUP_CONCAT(CONCAT_WS('|', {columns}) ORDER BY id) FROM {from} shards");
    let definition = |table: &str| {
        format!(
            "SELECT GROUP_CONCAT(CONCAT_WS(' ', column_name, column_type, is_nullable, column_default) ORDER BY ordinal_position) \
             FROM information_schema.columns WHERE table_schema = '{{}}' AND table_name = '{table}'"
        )
    };
    let union: Vec<String> = shards.iter().map(|shard| format!("SELECT * FROM {{}}.{shard}")).collect();
    let expected = cluster.text(&cluster.source, &rows(&format!("({})", union.join(" UNION ALL "))));
    until("the merged table follows its shards", || {
        // A job that waits for the other job's schema change makes no progress, and reports that as `stalled`.
        let status = cluster.status();
        let is_running = ["streaming", "stalled", "copying"]
            .iter()
            .any(|state| status["state"] == *state);
        assert!(
            is_running && status["errors"][0].is_null() && status["sink"]["epoch"] == 1,
            "{status:#}"
        );
        let has_columns = cluster.text(&servers().target, &definition("t")) == cluster.text(&cluster.source, &definition("s1"));
        (has_columns && cluster.text(&servers().target, &rows("{}.t")) == expected).then_some(())
    });
}

fn roll(cluster: &TestCluster) {
    cluster.on_source(&[
        "ALTER TABLE {}.s1 ADD c INT NOT NULL AFTER id",
        "ALTER TABLE {}.s1 ADD d VARCHAR(5) DEFAULT 'd', ADD KEY (c)",
        "INSERT INTO {}.s1 VALUES (3, 30, 'c', 'x')",
        "INSERT INTO {}.s2 VALUES (4, 'd')",
        "ALTER TABLE {}.s2 ADD c INT NOT NULL AFTER id",
        "INSERT INTO {}.s2 VALUES (6, 60, 'e')",
        "ALTER TABLE {}.s2 ADD d VARCHAR(5) DEFAULT 'd', ADD KEY (c)",
    ]);
    await_union(cluster, "id, c, v, d", &SHARDS);
    cluster.on_source(&[
        "ALTER TABLE {}.s2 DROP c, MODIFY d VARCHAR(9) DEFAULT 'd'",
        "INSERT INTO {}.s2 VALUES (8, 'f', 'long text')",
        "INSERT INTO {}.s1 VALUES (5, 50, 'g', 'y')",
        "ALTER TABLE {}.s1 MODIFY d VARCHAR(9) DEFAULT 'd'",
        "ALTER TABLE {}.s1 DROP c",
        "INSERT INTO {}.s1 VALUES (7, 'h', 'z')",
    ]);
    cluster.await_rows(servers().target, "1a,2b,3c,4d,5g,6e,7h,8f");
    // With `merge`, the column may have an application's values, so only the operator drops it.
    assert_eq!(cluster.target_number("SELECT c FROM {}.t WHERE id = 3"), 30);
    cluster.on_target(&["ALTER TABLE {}.t DROP c"]);
    cluster.on_source(&["INSERT INTO {}.s2 VALUES (10, 'i', 'z')"]);
    await_union(cluster, "id, v, d", &SHARDS);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_column_is_added_with_the_first_shard_and_kept_after_the_last() {
    let cluster = merged("shards", &["/s[0-9]/"]);
    roll(&cluster);
    cluster.on_source(&["CREATE TABLE {}.s3 LIKE {}.s1", "INSERT INTO {}.s3 VALUES (9, 'h', 'z')"]);
    await_union(&cluster, "id, v, d", &["s1", "s2", "s3"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_rolling_ddl_works_across_shards_of_two_jobs() {
    roll(&merged("shardjobs", &SHARDS));
}

#[test]
#[ignore = "needs MySQL"]
fn wait_for_the_schema_change_of_another_job_is_bounded_and_reported() {
    let cluster = merged("shardwait", &SHARDS);
    let reader = cluster.read_on_target("t");
    cluster.on_source(&["ALTER TABLE {}.s1 ADD c INT"]);
    let holder = until("the first job waits for the reader", || {
        cluster.target_lock_waiters("{}").pop()
    });
    cluster.on_source(&["ALTER TABLE {}.s2 ADD c INT", "INSERT INTO {}.s2 VALUES (4, 'c', 1)"]);
    let message = cluster.expand(&format!(
        "waiting for another job to finish altering {{}}.t in session {holder}"
    ));
    until("the second job says what it waits for", || {
        cluster.peers.any().log().contains(&message).then_some(())
    });
    drop(reader);
    cluster.await_rows(servers().target, "1a,2b,4c");
}

#[test]
#[ignore = "needs MySQL"]
fn p9_incompatible_types_stop_the_job_and_name_both_shards() {
    let cluster = merged("shardtype", &["/s[0-9]/"]);
    cluster.on_source(&["ALTER TABLE {}.s1 ADD c INT", "ALTER TABLE {}.s2 ADD c DATE"]);
    let status = cluster.await_failure("PEER1315").to_string();
    assert!(
        status.contains(&cluster.expand("table {}.s2 ")) && status.contains(&cluster.expand("table {}.s1 of this job")),
        "{status}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p1_shard_that_drops_and_adds_a_column_loses_its_old_values() {
    let cluster = merged("shardagain", &["/s[0-9]/"]);
    cluster.on_source(&["ALTER TABLE {}.s2 DROP v", "ALTER TABLE {}.s2 ADD v TEXT"]);
    await_union(&cluster, "id, v", &SHARDS);
}

#[test]
#[ignore = "needs MySQL"]
fn same_named_jobs_do_not_kill_each_others_ddl() {
    let [blocked, free] = ["namesake1", "namesake2"].map(|word| {
        let mut cluster = TestCluster::builder(word).tables(&["t"]).build();
        cluster.job.name = "namesake".to_owned();
        cluster.peers.add("one", "dc1", &[]);
        cluster.start_job();
        cluster
    });
    let change = ["ALTER TABLE {}.t ADD c INT", "INSERT INTO {}.t (id, v) VALUES (1, 'a')"];
    let reader = blocked.read_on_target("t");
    blocked.on_source(&change);
    until("the schema change waits for the reader", || {
        blocked.target_lock_waiters("{}").pop()
    });
    free.on_source(&change);
    free.await_rows(servers().target, "1a");
    drop(reader);
    blocked.await_rows(servers().target, "1a");
    let log = blocked.peers.any().log();
    assert!(!log.contains("lost: "), "{log}");
}
