//! Foreign keys whose effects the source does not log (`innodb_native_foreign_keys`, as every server before 9.6), where the fidelity
//! cases do not reach: while the tables are copied, and what cannot be carried.

use crate::support;

use support::accounts;
use support::cluster::TestCluster;
use support::compare::difference;
use support::servers::{self, Server, servers};

/// `p` (2,000 rows) and its children `a` and `z` (20,000 rows each, before and behind it by name) in a job; beside it `tree`, which refers to
/// itself.
fn set_up(word: &str) -> TestCluster {
    let cluster = TestCluster::builder(word)
        .tables(&["a", "p", "z"])
        .private_source(&["--innodb_native_foreign_keys=ON"])
        .build();
    let numbers = "JSON_TABLE(CONCAT('[0', REPEAT(',0', 19999), ']'), '$[*]' COLUMNS (n FOR ORDINALITY)) j";
    cluster.on_source(&[
        "DROP TABLE {}.a, {}.z",
        "CREATE TABLE {}.a (id INT PRIMARY KEY, p INT, v VARCHAR(200), FOREIGN KEY (p) REFERENCES {}.p (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        "CREATE TABLE {}.z (id INT PRIMARY KEY, p INT, v VARCHAR(200), FOREIGN KEY (p) REFERENCES {}.p (id) ON DELETE SET NULL ON UPDATE CASCADE)",
        "CREATE TABLE {}.tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES {}.tree (id) ON DELETE CASCADE)",
        &format!("INSERT INTO {{}}.p SELECT n, 'x' FROM {numbers} WHERE n <= 2000"),
        &format!("INSERT INTO {{}}.a SELECT n, n % 2000 + 1, REPEAT('a', 200) FROM {numbers}"),
        &format!("INSERT INTO {{}}.z SELECT n, n % 2000 + 1, REPEAT('z', 200) FROM {numbers}"),
        "INSERT INTO {}.tree VALUES (1, NULL), (2, 1), (3, 2), (4, 1)",
    ]);
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn rows_deleted_by_a_cascade_during_the_copy_stay_deleted() {
    let mut cluster = set_up("cascopy");
    cluster.job.extra = "[link]\nrate = \"2 MB/s\"\n".into();
    cluster.peers.add("one", "dc1", &[]);
    cluster.submit();
    cluster.await_status("rows are on the target", |status| status["copy"]["rows"].as_u64() > Some(0));
    let mut during_the_copy = 0;
    for id in 1..=150 {
        cluster.on_source(&[
            &format!("DELETE FROM {{}}.p WHERE id = {}", id * 3),
            &format!("UPDATE {{}}.p SET id = {} WHERE id = {}", 5000 + id, id * 3 + 1),
            &format!("INSERT INTO {{}}.a VALUES ({}, {}, 'new')", 100_000 + id, 5000 + id),
        ]);
        during_the_copy += usize::from(id % 10 == 0 && cluster.status()["state"] == "copying");
    }
    assert!(
        during_the_copy > 0,
        "the copy was over before anything cascaded: {:#}",
        cluster.status()
    );
    cluster.await_state("streaming");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn rows_that_a_cascade_moves_behind_the_cursor_are_copied() {
    let mut cluster = set_up("casmove");
    cluster.on_source(&[
        "ALTER TABLE {}.a DROP PRIMARY KEY, ADD PRIMARY KEY (p, id)",
        "DELETE FROM {}.z",
    ]);
    cluster.job.extra = "[link]\nrate = \"300 KB/s\"\ncompression = \"none\"\n".into();
    cluster.peers.add("one", "dc1", &[]);
    cluster.submit();
    cluster.await_status("child rows are on the target", |status| {
        status["copy"]["rows"].as_u64() > Some(2000)
    });
    cluster.on_source(&["UPDATE {}.p SET id = 0 WHERE id = 2000"]);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.a WHERE p = 1999"), 0);
    cluster.cli(&["set", &cluster.job.name, "link.rate=0"]);
    cluster.await_state("streaming");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn cascading_child_is_refused_if_mapped_or_without_its_parent() {
    let mut cluster = set_up("casrefuse");
    cluster.peers.add("one", "dc1", &[]);
    let alone = cluster.peers.any().json(&["submit", &cluster.file_of(&["a"])]).unwrap_err();
    assert!(
        alone.contains("a_ibfk_1") && alone.contains("p is not in the job") && alone.contains("PEER1362"),
        "{alone}"
    );
    cluster.job.extra = "[filter]\nskip = [\"dml.delete\"]\n".into();
    let skipping = cluster.peers.any().json(&["submit", &cluster.file()]).unwrap_err();
    assert!(
        skipping.contains("the job does not replicate") && skipping.contains(".p unchanged"),
        "{skipping}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn unlogged_cascades_apply_on_a_target_with_sql_layer_foreign_keys() {
    let cluster = TestCluster::builder("twosteps")
        .tables(&["p", "c", "g", "tree"])
        .private_source(&["--innodb_native_foreign_keys=ON"])
        .one_peer()
        .build();
    cluster.on_source(&[
        "ALTER TABLE {}.c ADD up INT, ADD FOREIGN KEY (up) REFERENCES {}.p (id) ON DELETE CASCADE ON UPDATE CASCADE",
        "ALTER TABLE {}.g ADD up INT, ADD FOREIGN KEY (up) REFERENCES {}.c (id) ON DELETE CASCADE",
        "ALTER TABLE {}.tree ADD up INT, ADD FOREIGN KEY (up) REFERENCES {}.tree (id) ON DELETE SET NULL",
        "INSERT INTO {}.p VALUES (1, 'x'), (2, 'x'), (3, 'x')",
        "INSERT INTO {}.c VALUES (1, 'x', 1), (2, 'x', 1), (3, 'x', 2), (4, 'x', 3)",
        "INSERT INTO {}.g VALUES (1, 'x', 1), (2, 'x', 2), (3, 'x', 2), (4, 'x', 3), (5, 'x', 4)",
        "INSERT INTO {}.tree VALUES (1, 'x', NULL), (2, 'x', 1), (3, 'x', 1), (4, 'x', 2)",
    ]);
    cluster.start_job();
    cluster.on_source(&[
        "DELETE FROM {}.p WHERE id = 1",
        "UPDATE {}.p SET id = 20 WHERE id = 2",
        "DELETE FROM {}.tree WHERE id = 1",
    ]);
    cluster.await_equal();
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.g"), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn adding_the_parent_repairs_a_job_that_failed_on_a_new_cascade() {
    let cluster = TestCluster::builder("newparent")
        .tables(&["p", "c"])
        .private_source(&["--innodb_native_foreign_keys=ON"])
        .one_peer()
        .build();
    cluster.submit_tables(&["c"]);
    cluster.await_state("streaming");
    cluster.on_source(&[
        "ALTER TABLE {}.c ADD up INT, ADD FOREIGN KEY (up) REFERENCES {}.p (id) ON DELETE CASCADE",
        "INSERT INTO {}.p VALUES (1, 'x'), (2, 'x'), (3, 'x')",
        "INSERT INTO {}.c VALUES (1, 'x', 1), (2, 'x', 2), (3, 'x', 3)",
        "DELETE FROM {}.p WHERE id = 1",
    ]);
    cluster.await_failure("PEER1362");
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.on_source(&["DELETE FROM {}.p WHERE id = 2"]);
    cluster.await_equal();
}

/// Submits a job over these tables to a target of the test's own.
fn submit_to(cluster: &TestCluster, target: &Server, tables: &[&str]) {
    let path = cluster.file_of(tables);
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, accounts::at_server(&text, servers().target, *target)).unwrap();
    cluster
        .peers
        .any()
        .json(&["submit", &path])
        .unwrap_or_else(|talk| panic!("{talk}"));
}

fn await_same(cluster: &TestCluster, target: &Server, tables: &[&str]) {
    for table in tables {
        cluster.await_no_difference(async || difference(&cluster.source, target, &cluster.schema.base, table).await);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn chains_and_trees_replicate_between_servers_with_innodb_cascades() {
    const NATIVE: &[&str] = &["--innodb_native_foreign_keys=ON"];
    let mut cluster = TestCluster::builder("nativesource").private_source(NATIVE).build();
    let target = servers::start("nativesink", NATIVE);
    cluster.on_source(&[
        "CREATE TABLE {}.a (id INT PRIMARY KEY)",
        "CREATE TABLE {}.b (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES {}.a (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        "CREATE TABLE {}.c (id INT PRIMARY KEY, b INT, FOREIGN KEY (b) REFERENCES {}.b (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        "CREATE TABLE {}.d (id INT PRIMARY KEY, c INT, FOREIGN KEY (c) REFERENCES {}.c (id) ON DELETE SET NULL)",
        "CREATE TABLE {}.tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES {}.tree (id) ON DELETE CASCADE)",
        "INSERT INTO {}.a VALUES (1), (2), (3), (4)",
        "INSERT INTO {}.b VALUES (1, 1), (2, 1), (3, 2), (4, 3)",
        "INSERT INTO {}.c VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
        "INSERT INTO {}.d VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
        "INSERT INTO {}.tree VALUES (1, NULL), (2, 1), (3, 2), (4, 1), (5, NULL), (6, 5), (7, 6)",
    ]);
    let tables = ["a", "b", "c", "d", "tree"];
    cluster.peers.add("one", "dc1", &[]);
    submit_to(&cluster, &target, &tables);
    cluster.await_state("streaming");
    await_same(&cluster, &target, &tables);
    cluster.on_source(&[
        "DELETE FROM {}.a WHERE id = 1",
        "UPDATE {}.a SET id = 20 WHERE id = 2",
        "UPDATE {}.b SET id = 40 WHERE id = 4",
        "DELETE FROM {}.tree WHERE id = 2",
        "INSERT INTO {}.tree VALUES (8, 4), (9, 8)",
    ]);
    await_same(&cluster, &target, &tables);
    cluster.peers.kill_all();
    cluster.on_source(&[
        "DELETE FROM {}.a WHERE id = 20",
        "DELETE FROM {}.b WHERE id = 40",
        "DELETE FROM {}.tree WHERE id = 5",
        "DELETE FROM {}.tree WHERE id = 1",
    ]);
    cluster.peers.restart_all();
    await_same(&cluster, &target, &tables);

    // More than is in flight at most, and slow: rows are on the target while others are not read yet.
    cluster.on_source(&[
        "CREATE TABLE {}.wood (id INT PRIMARY KEY, up INT, v VARBINARY(800), FOREIGN KEY (up) REFERENCES {}.wood (id) ON DELETE CASCADE)",
        "SET SESSION foreign_key_checks = 0",
        "INSERT INTO {}.wood SELECT n, IF(n > 1, n DIV 2, NULL), RANDOM_BYTES(800) \
         FROM JSON_TABLE(CONCAT('[0', REPEAT(',0', 149999), ']'), '$[*]' COLUMNS (n FOR ORDINALITY)) j",
    ]);
    cluster.job.name = "wood".into();
    cluster.job.extra = "[link]\nrate = \"4 MB/s\"\n".into();
    submit_to(&cluster, &target, &["wood"]);
    cluster.await_status("rows are on the target", |status| status["copy"]["rows"].as_u64() > Some(0));
    // A leaf that is not copied yet, and a branch that is.
    cluster.on_source(&["DELETE FROM {}.wood WHERE id = 149000", "DELETE FROM {}.wood WHERE id = 5"]);
    cluster.await_state("streaming");
    await_same(&cluster, &target, &["wood"]);
}

#[test]
#[ignore = "needs MySQL"]
fn next_job_in_a_chain_receives_the_rows_of_a_cascade() {
    let sites = TestCluster::builder("chain")
        .tables(&["p", "c", "other", "t"])
        .private_source(&["--innodb_native_foreign_keys=ON"])
        .extra_server(servers::start("chainend", &[]))
        .one_peer()
        .build();
    for (parent, child) in [("p", "c"), ("other", "t")] {
        sites.on_source(&[
            &format!("ALTER TABLE {{}}.{child} ADD FOREIGN KEY (id) REFERENCES {{}}.{parent} (id) ON DELETE CASCADE"),
            &format!("INSERT INTO {{}}.{parent} VALUES (1, 'a'), (2, 'b')"),
            &format!("INSERT INTO {{}}.{child} VALUES (1, 'a'), (2, 'b')"),
        ]);
    }
    sites.connect(0, 1, "snapshot", "");
    sites.connect(1, 2, "snapshot", "table = \"/p|c|t/\"");
    sites.on_source(&["DELETE FROM {}.p WHERE id = 1", "UPDATE {}.t SET v = 'z' WHERE id = 2"]);
    sites.await_rows(sites.servers[2], "1a,2z");
    assert_eq!(sites.site_text(2, "SELECT COUNT(*) FROM {}.c"), "1");

    sites.on_source(&["DELETE FROM {}.other WHERE id = 1"]);
    sites.await_rows(sites.servers[2], "2z");
}

#[test]
#[ignore = "needs MySQL"]
fn job_on_a_replica_repeats_an_unlogged_cascade_or_stops() {
    let primary = servers::start("casprimary", &["--innodb_native_foreign_keys=ON"]);
    let cluster = TestCluster::builder("casreplica").private_source(&[]).one_peer().build();
    cluster.run(&primary, &["CREATE SCHEMA IF NOT EXISTS {}"]);
    for (parent, child) in [("p", "c"), ("other", "t")] {
        let key = format!("FOREIGN KEY (id) REFERENCES {{}}.{parent} (id) ON DELETE CASCADE");
        cluster.run(
            &primary,
            &[
                &format!("CREATE TABLE {{}}.{parent} (id INT PRIMARY KEY, v TEXT)"),
                &format!("CREATE TABLE {{}}.{child} (id INT PRIMARY KEY, v TEXT, {key})"),
                &format!("INSERT INTO {{}}.{parent} VALUES (1, 'a'), (2, 'b')"),
                &format!("INSERT INTO {{}}.{child} VALUES (1, 'a'), (2, 'b')"),
            ],
        );
    }
    cluster.replicate(cluster.source, primary);
    cluster.submit_tables(&["p", "c", "t"]);
    cluster.await_state("streaming");
    cluster.run(
        &primary,
        &["DELETE FROM {}.p WHERE id = 1", "UPDATE {}.t SET v = 'z' WHERE id = 2"],
    );
    cluster.await_rows(servers().target, "1a,2z");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.c"), 1);

    cluster.run(&primary, &["DELETE FROM {}.other WHERE id = 1"]);
    let failed = cluster.await_state("failed");
    assert!(failed["errors"][0].to_string().contains("t_ibfk_1"), "{failed:#}");
}
