//! Rows, columns and indexes that a job does not own survive a resynchronization.

use super::{alter_online, await_up_to_date, counts, resync, unique_keys};
use crate::support::cluster::TestCluster;
use crate::support::servers::servers;

#[test]
#[ignore = "needs MySQL"]
fn unsafe_change_keeps_truncated_rows_and_target_only_columns_and_indexes() {
    let mut cluster = TestCluster::builder("resynckept").tables(&["t"]).one_peer().build();
    cluster.job.sink = "on_ddl = { truncate = \"skip\" }\n".into();
    cluster.start_job();
    cluster.on_target(&["ALTER TABLE {}.t ADD note INT, ADD KEY own (note)"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')",
        "TRUNCATE {}.t",
        "INSERT INTO {}.t VALUES (3, 'c')",
    ]);
    cluster.await_rows(servers().target, "1a,2b,3c");
    cluster.on_target(&["UPDATE {}.t SET note = id", "UPDATE {}.t SET v = 'stale' WHERE id = 3"]);
    alter_online(&cluster, 0, "ADD UNIQUE (v(5))");
    cluster.await_progress("the unique key is built", |_| unique_keys(&cluster) == 2);
    let status = cluster.await_progress("the resynchronization has ended", |status| {
        status["caught_up"] == true && status["copy"]["tables_detail"][0]["resync"].is_object()
    });
    assert_eq!(counts(&status, "t"), [1, 0, 2]);
    cluster.await_rows(servers().target, "1a,2b,3c");
    assert_eq!(cluster.target_number("SELECT SUM(note) FROM {}.t FORCE INDEX (own)"), 6);
}

#[test]
#[ignore = "needs MySQL"]
fn archive_receives_rows_that_are_deleted_before_the_comparison() {
    let mut cluster = TestCluster::builder("resyncarchive").tables(&["t"]).one_peer().build();
    cluster.job.extra = "[filter]\nskip = [\"dml.delete\"]\n".into();
    cluster.start_job();
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (9, 'z')", "DELETE FROM {}.t WHERE id = 9"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.job_command("resume");
    await_up_to_date(&cluster, &cluster.job.name);
    cluster.await_rows(servers().target, "1a,9z");
}

#[test]
#[ignore = "needs MySQL"]
fn shard_deletes_only_rows_in_its_own_range() {
    let mut cluster = TestCluster::builder("resyncshards").one_peer().build();
    for (table, filter) in [("low", "id < 10"), ("high", "id >= 10")] {
        cluster.on_source(&[&format!("CREATE TABLE {{}}.{table} (id INT PRIMARY KEY, v TEXT)")]);
        let rule =
            format!("[[tables]]\nschema = \"{{}}\"\ntable = \"{table}\"\nwhere = \"{filter}\"\nto = {{ table = \"t\" }}\n");
        cluster.job.extra += &cluster.expand(&rule);
    }
    cluster.on_source(&["INSERT INTO {}.low VALUES (1, 'a')", "INSERT INTO {}.high VALUES (11, 'k')"]);
    cluster.start_job();
    cluster.on_target(&["UPDATE {}.t SET v = 'x'", "INSERT INTO {}.t VALUES (2, 'x'), (12, 'x')"]);
    let status = resync(&cluster, &cluster.job.name, &["--table", "{}.low"]);
    assert_eq!(counts(&status, "low"), [1, 1, 0]);
    cluster.await_rows(servers().target, "1a,11x,12x");
    cluster.try_cli(&["verify", &cluster.job.name, "--table", "{}.low"]).unwrap();

    // The rows of a shard that has left the job are still not those of the other shard.
    let only_low = cluster.job.extra.rfind("[[tables]]").unwrap();
    cluster.job.extra.truncate(only_low);
    cluster.cli(&["submit", &cluster.file(), "--update"]);
    resync(&cluster, &cluster.job.name, &[]);
    cluster.await_rows(servers().target, "1a,11x,12x");
    cluster.on_source(&["TRUNCATE {}.low"]);

    cluster.await_rows(servers().target, "11x,12x");
}

#[test]
#[ignore = "needs MySQL"]
fn rows_saved_by_skipping_one_truncate_are_left() {
    let cluster = TestCluster::builder("resyncsaved")
        .tables(&["t"])
        .private_source(&[])
        .one_peer()
        .start();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_rows(servers().target, "1a");
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    let gtid = format!("{}:1", cluster.source_text("SELECT UUID()"));
    cluster.on_source(&[
        &format!("SET gtid_next = '{gtid}'"),
        "TRUNCATE {}.t",
        "SET gtid_next = AUTOMATIC",
    ]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.cli(&["skip", &cluster.job.name, &gtid, "--reason", "a mistake"]);
    cluster.job_command("resume");
    cluster.await_rows(servers().target, "1a,2b");
    assert_eq!(counts(&resync(&cluster, &cluster.job.name, &[]), "t"), [0, 0, 1]);
    cluster.await_rows(servers().target, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn exchanged_unique_values_are_repaired_without_losing_target_only_columns() {
    let builder = TestCluster::builder("resyncwider").tables(&["t"]);
    let cluster = builder.columns("id INT PRIMARY KEY, v CHAR(1) UNIQUE").one_peer().start();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.await_caught_up(&["t"]);
    cluster.on_target(&[
        "ALTER TABLE {}.t ADD note INT",
        "DELETE FROM {}.t",
        "INSERT INTO {}.t VALUES (1, 'b', 10), (2, 'a', 20)",
    ]);
    resync(&cluster, &cluster.job.name, &[]);
    cluster.await_rows(servers().target, "1a,2b");
    assert_eq!(cluster.target_number("SELECT SUM(id * note) FROM {}.t"), 50);
    assert_eq!(unique_keys(&cluster), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn values_beyond_the_source_type_differ_from_all_source_values() {
    let builder = TestCluster::builder("resyncwide").tables(&["t"]);
    let cluster = builder.columns("id INT PRIMARY KEY, v VARCHAR(20), n INT").one_peer().start();
    cluster.on_source(&["INSERT INTO {}.t VALUES (5, 'e', 5), (6, 'f', 6), (7, 'g', 7)"]);
    cluster.await_rows(servers().target, "5e,6f,7g");
    cluster.on_target(&[
        "ALTER TABLE {}.t MODIFY id BIGINT, MODIFY v TEXT, MODIFY n BIGINT",
        "UPDATE {}.t SET n = n + (1 << 32) WHERE id = 6",
        "UPDATE {}.t SET v = REPEAT('x', 300) WHERE id = 7",
        "INSERT INTO {}.t VALUES (5 + (1 << 32), 'x', 9)",
    ]);
    assert_eq!(counts(&resync(&cluster, &cluster.job.name, &[]), "t"), [2, 1, 0]);
    cluster.await_rows(servers().target, "5e,6f,7g");
    assert_eq!(cluster.target_number("SELECT SUM(n) FROM {}.t"), 18);
}

#[test]
#[ignore = "needs MySQL"]
fn keys_that_collide_only_on_the_target_are_a_conflict() {
    let mut cluster = TestCluster::builder("resyncfolded").one_peer().build();
    cluster.job.sink = "existing_table = \"sync\"\n".into();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id CHAR(1) COLLATE utf8mb4_bin PRIMARY KEY)",
        "INSERT INTO {}.t VALUES ('a'), ('A')",
    ]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id CHAR(1) COLLATE utf8mb4_general_ci PRIMARY KEY, note INT)",
    ]);
    cluster.submit_tables(&["t"]);
    assert_eq!(cluster.await_state("paused")["reason"], "conflict");
}

#[test]
#[ignore = "needs MySQL"]
fn seeded_shard_keeps_the_rows_outside_its_key_range() {
    let mut cluster = TestCluster::builder("resyncseeded").one_peer().build();
    cluster.job.sink = "existing_table = \"sync\"\n".into();
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\ntable = \"t\"\nwhere = \"id < 10\"\n");
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)";
    cluster.on_source(&[create, "INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        create,
        "INSERT INTO {}.t VALUES (2, 'x'), (11, 'k')",
    ]);
    cluster.start_job();
    cluster.await_rows(servers().target, "1a,11k");
}

#[test]
#[ignore = "needs MySQL"]
fn target_only_column_is_not_overwritten_by_a_new_source_column() {
    let cluster = TestCluster::builder("resyncclaimed").tables(&["t"]).one_peer().start();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_rows(servers().target, "1a");
    cluster.on_target(&["ALTER TABLE {}.t ADD note INT", "UPDATE {}.t SET note = 7"]);
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t ADD note INT"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    assert!(cluster.await_failure("PEER1315").to_string().contains("rename or drop"));
    cluster.on_target(&["ALTER TABLE {}.t RENAME COLUMN note TO own"]);
    cluster.job_command("restart");
    await_up_to_date(&cluster, &cluster.job.name);
    assert_eq!(cluster.target_number("SELECT own FROM {}.t WHERE note IS NULL"), 7);
}

#[test]
#[ignore = "needs MySQL"]
fn rows_of_a_purged_job_are_left_by_the_job_that_shared_its_table() {
    let cluster = TestCluster::builder("resyncformer").tables(&["t"]).one_peer().start();
    cluster.on_source(&["CREATE TABLE {}.other LIKE {}.t", "INSERT INTO {}.other VALUES (9, 'z')"]);
    let name = format!("name = \"{}\"", cluster.job.name);
    let rule = "table = \"other\"\nto = { table = \"t\" }\nmerge = true";
    cluster.start_job_from(&cluster.edited_file(&[(&name, "name = \"other\""), ("table = \"t\"", rule)]));
    cluster.cli(&["purge", "other", "--target", "--yes"]);
    assert_eq!(counts(&resync(&cluster, &cluster.job.name, &[]), "t"), [0, 0, 1]);
    cluster.assert_refused(&["verify", &cluster.job.name], r#""verdict":"not_compared""#);

    // A new table has no other writer's rows.
    cluster.on_target(&["DROP TABLE {}.t"]);
    resync(&cluster, &cluster.job.name, &[]);
    cluster.on_target(&["INSERT INTO {}.t VALUES (9, 'z')"]);
    assert_eq!(counts(&resync(&cluster, &cluster.job.name, &[]), "t"), [0, 1, 0]);
}
