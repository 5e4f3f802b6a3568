//! Tables that mark or keep the rows that the source deletes.

use std::time::Duration;

use itertools::Itertools;

use super::{assert_equal, await_same, await_settled, await_target, cluster_with, target_rows, update_rules, verify};
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::writer::Writer;

const SOFT: &str = "[[tables]]\nschema = \"{}\"\non_delete = { set = \"deleted_at\" }\n";
const CREATE: &str = "CREATE TABLE {}.t (id INT PRIMARY KEY, u INT, UNIQUE KEY (u))";
const ROWS: &str = "SELECT id, u, IF(deleted_at IS NULL, 'live', 'deleted') FROM {}.t";

#[test]
#[ignore = "needs MySQL"]
fn delete_marks_the_row_and_a_later_insert_revives_it() {
    let keyless = "CREATE TABLE {}.bag (n INT)";
    let setup = [
        CREATE,
        keyless,
        "INSERT INTO {}.t VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5)",
    ];
    let cluster = cluster_with("soft", &setup, SOFT);
    cluster.start_job();
    cluster.on_source(&[
        "DELETE FROM {}.t WHERE id < 4",
        "INSERT INTO {}.bag VALUES (1), (1)",
        "DELETE FROM {}.bag LIMIT 1",
    ]);
    await_target(
        &cluster,
        ROWS,
        &["1 1 deleted", "2 2 deleted", "3 3 deleted", "4 4 live", "5 5 live"],
    );
    await_target(
        &cluster,
        "SELECT n, deleted_at > NOW() - INTERVAL 5 MINUTE FROM {}.bag",
        &["1 1", "1 NULL"],
    );

    // A revived row keeps the values that only the target has.
    cluster.on_target(&["ALTER TABLE {}.t ADD note INT", "UPDATE {}.t SET note = id"]);
    cluster.job_command("restart");
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 11), (6, 3)",
        "SET binlog_row_image = MINIMAL; UPDATE {}.t SET id = 2 WHERE id = 4; DELETE FROM {}.t WHERE id = 6",
        "BEGIN; DELETE FROM {}.t WHERE id = 5; INSERT INTO {}.t VALUES (5, 55), (7, 7); DELETE FROM {}.t WHERE id = 7; COMMIT",
    ]);
    let expected = [
        "1 11 live",
        "2 4 live",
        "3 3 deleted",
        "5 55 live",
        "6 3 deleted",
        "7 7 deleted",
    ];
    await_target(&cluster, ROWS, &expected);
    assert_eq!(cluster.target_number("SELECT note FROM {}.t WHERE id = 1"), 1);
    assert_equal(&cluster);
    assert_eq!(
        cluster.cli(&["conflicts", &cluster.job.name])["conflicts"],
        serde_json::json!([])
    );

    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (3, 33)", "DROP TABLE {}.bag"]);
    let counts = "SELECT COUNT(*), COUNT(deleted_at) FROM {}.t UNION ALL SELECT COUNT(*), COUNT(deleted_at) FROM {}.bag";
    await_target(&cluster, counts, &["6 5", "2 2"]);
    cluster.on_source(&[keyless, "INSERT INTO {}.bag VALUES (1)"]);
    await_target(&cluster, counts, &["6 5", "3 2"]);

    cluster.on_source(&["ALTER TABLE {}.t DROP PRIMARY KEY, ADD PRIMARY KEY (u)"]);
    cluster.await_failure("PEER1318");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_repairs_mark_extra_rows_and_keep_deleted_ones() {
    let mut cluster = cluster_with("softfix", &[CREATE, "INSERT INTO {}.t VALUES (1, 1), (2, 2)"], SOFT);
    cluster.start_job();
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 1"]);
    await_target(&cluster, ROWS, &["1 1 deleted", "2 2 live"]);
    let first = target_rows(&cluster, "SELECT * FROM {}.t WHERE id = 1");
    let damage = [
        "UPDATE {}.t SET deleted_at = NOW() WHERE id = 2",
        "REPLACE INTO {}.t VALUES (3, 3, NULL)",
    ];
    let repaired = ["1 1 deleted", "2 2 live", "3 3 deleted"];

    cluster.on_target(&damage);
    let (differences, report) = verify(&cluster, &["--repair", "dry"]);
    assert_eq!(differences, ["t id=2 missing", "t id=3 extra"]);
    let named = report["tables"][0]["named"].as_array().unwrap();
    cluster.on_target(&named.iter().map(|row| row["statement"].as_str().unwrap()).collect_vec());
    await_target(&cluster, ROWS, &repaired);

    cluster.on_target(&damage);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_target(&cluster, ROWS, &repaired);
    assert_equal(&cluster);
    assert_eq!(target_rows(&cluster, "SELECT * FROM {}.t WHERE id = 1"), first);

    // Removing the setting does not empty the archive.
    update_rules(&mut cluster, "[[tables]]\nschema = \"{}\"\n");
    cluster.await_state("failed");
    assert_eq!(target_rows(&cluster, ROWS), repaired);
    update_rules(&mut cluster, SOFT);
    cluster.job_command("restart");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 9)"]);
    await_target(&cluster, ROWS, &["1 9 live", "2 2 live", "3 3 deleted"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_soft_deletes_survive_kills_a_resync_and_a_dropped_partition() {
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, u INT) \
                  PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (50), PARTITION high VALUES LESS THAN MAXVALUE)";
    let values = (0..200).map(|id| format!("({id}, 0)")).join(", ");
    let setup = [create, &format!("INSERT INTO {{}}.t VALUES {values}")];
    let mut cluster = cluster_with("softbusy", &setup, "[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    update_rules(&mut cluster, SOFT);
    await_target(&cluster, "SELECT COUNT(*), COUNT(deleted_at) FROM {}.t", &["200 0"]);
    let write = |count: u64| match count % 3 {
        0 => format!("DELETE FROM t WHERE id % 40 = {}", count * 7 % 40),
        _ => format!(
            "INSERT INTO t VALUES ({}, {count}) ON DUPLICATE KEY UPDATE u = u + 1",
            count * 13 % 200
        ),
    };
    let writer = Writer::start(cluster.source, &cluster.schema.base, Duration::from_millis(5), write);
    // Transactions that revive a row are applied one at a time, and a resync waits while the job lags. On a busy machine, an
    // unlimited writer would outrun the job and suspend the resync forever.
    let statements_per_step = 1000;
    for _ in 0..2 {
        writer.pause_after(statements_per_step);
        cluster.cli(&["resync", &cluster.job.name, "--yes"]);
        await_settled(&cluster);
        writer.pause_after(statements_per_step);
        cluster.peers.restart_all();
    }
    assert_equal(&cluster);
    writer.stop();
    cluster.on_source(&["INSERT IGNORE INTO {}.t VALUES (7, 7)", "ALTER TABLE {}.t DROP PARTITION low",
        "ALTER TABLE {}.t REORGANIZE PARTITION high INTO (PARTITION low VALUES LESS THAN (60), PARTITION high VALUES LESS THAN MAXVALUE)"]);
    await_same(
        &cluster,
        "SELECT * FROM {}.t",
        "SELECT id, u FROM {}.t WHERE deleted_at IS NULL",
    );
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 200);
}

#[test]
#[ignore = "needs MySQL"]
fn deletes_are_skipped_for_one_table_only() {
    let rules = "[[tables]]\nschema = \"{}\"\ntable = \"t\"\non_delete = \"skip\"\n[[tables]]\nschema = \"{}\"\n";
    let cluster = cluster_with("skipone", &[CREATE, "CREATE TABLE {}.other LIKE {}.t"], rules);
    cluster.start_job();
    for table in ["t", "other"] {
        cluster.on_source(&[
            &format!("INSERT INTO {{}}.{table} VALUES (1, 1), (2, 2)"),
            &format!("DELETE FROM {{}}.{table} WHERE id = 1"),
        ]);
    }
    await_target(&cluster, "SELECT * FROM {}.other", &["2 2"]);
    assert_eq!(target_rows(&cluster, "SELECT * FROM {}.t"), ["1 1", "2 2"]);
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn two_way_replication_and_failback_refuse_transforms() {
    let mut cluster = cluster_with("oneway", &[CREATE], SOFT);
    cluster.start_job();
    let refusal = cluster.refusal(&["switch", &cluster.job.name]);
    assert!(refusal.contains("cannot be restored from the target"), "{refusal}");
    cluster.job.sink = "loop = \"guard\"\n".into();
    let refusal = cluster.refusal(&["submit", "--update", &cluster.file()]);
    assert!(refusal.contains("cannot be reversed"), "{refusal}");
}

#[test]
#[ignore = "needs MySQL"]
fn p14_p15_deleted_rows_keep_their_values_when_the_source_narrows_a_column() {
    for (name, rule) in [
        ("narrow", SOFT),
        ("narrowskip", "[[tables]]\nschema = \"{}\"\non_delete = \"skip\"\n"),
    ] {
        let setup = [
            "CREATE TABLE {}.t (id INT PRIMARY KEY, n INT, s VARCHAR(9), k INT)",
            "INSERT INTO {}.t VALUES (1, NULL, 'long text', 1000), (2, NULL, 'a', 1000)",
        ];
        let cluster = cluster_with(name, &setup, rule);
        cluster.start_job();
        cluster.on_source(&[
            "DELETE FROM {}.t WHERE id = 1",
            "UPDATE {}.t SET n = 5",
            "ALTER TABLE {}.t MODIFY n INT NOT NULL, CHANGE s short VARCHAR(2)",
            "ALTER TABLE {}.t MODIFY n BIGINT NOT NULL",
            "SET sql_mode = ''",
            "ALTER TABLE {}.t MODIFY k TINYINT",
        ]);
        cluster.on_source(&[
            "ALTER TABLE {}.t ADD x TEXT, ADD y VARCHAR(2000) CHARSET utf8mb4",
            "UPDATE {}.t SET x = 'x'",
            "ALTER TABLE {}.t MODIFY x VARCHAR(9) DEFAULT 'x', MODIFY y VARCHAR(9) CHARSET utf8mb4",
        ]);
        // Neither a default nor an index fits the wider type, and a shorter one would drop trailing spaces.
        PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
        cluster.on_source(&["ALTER TABLE {}.t ADD KEY (y), ADD KEY (short)"]);
        PrintedFix::await_for(&cluster, "PEER1315").recover(&cluster);
        if rule == SOFT {
            cluster.on_source(&["ALTER TABLE {}.t ADD CHECK (k < 200)"]);
        }
        await_target(
            &cluster,
            "SELECT id, n, short, k FROM {}.t",
            &["1 NULL long text 1000", "2 5 a 127"],
        );
        assert_equal(&cluster);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p1_update_skips_the_backlog_of_an_archive_only_on_request() {
    let mut cluster = cluster_with("skipped", &[CREATE, "INSERT INTO {}.t VALUES (1, 1)"], SOFT);
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[
        "DELETE FROM {}.t",
        "ALTER TABLE {}.t ADD c INT",
        "INSERT INTO {}.t VALUES (3, 3, 1)",
    ]);
    update_rules(&mut cluster, &format!("{SOFT}where = \"c > 0\"\n"));
    cluster.job_command("resume");
    cluster.await_failure("PEER1711");
    await_target(&cluster, ROWS, &["1 1 live"]);
    // The printed fix keeps the backlog. This is the alternative from the error's page.
    cluster.cli(&["resync", "skipped", "--table", &cluster.expand("{}.t"), "--yes"]);
    await_target(&cluster, ROWS, &["1 1 deleted", "3 3 live"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p14_archive_continues_after_a_cascade_was_added_and_removed() {
    let mut cluster = TestCluster::builder("cascaded")
        .private_source(&["--innodb_native_foreign_keys=ON"])
        .one_peer()
        .build();
    cluster.on_source(&[
        "CREATE TABLE {}.p (id INT PRIMARY KEY)",
        CREATE,
        "INSERT INTO {}.p VALUES (1), (2)",
        "INSERT INTO {}.t VALUES (1, 1), (2, 2)",
    ]);
    cluster.job.extra = cluster.expand(SOFT);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD CONSTRAINT up FOREIGN KEY (u) REFERENCES {}.p (id) ON DELETE CASCADE",
        "DELETE FROM {}.p WHERE id = 1",
    ]);
    cluster.await_failure("PEER1362");
    cluster.on_source(&["ALTER TABLE {}.t DROP FOREIGN KEY up"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_target(&cluster, ROWS, &["1 1 deleted", "2 2 live"]);
}

#[test]
#[ignore = "needs MySQL"]
fn verify_finds_a_number_that_only_the_wider_column_can_hold() {
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, n BIGINT, u BIGINT UNSIGNED)",
        "INSERT INTO {}.t VALUES (1, 1, 1), (2, -1, 1), (3, 1, 1), (4, -2147483648, 255), (5, 2147483647, 0)",
    ];
    let cluster = cluster_with("wrapped", &setup, SOFT);
    cluster.start_job();
    cluster.on_source(&["ALTER TABLE {}.t MODIFY n INT, MODIFY u TINYINT UNSIGNED"]);
    assert_equal(&cluster);
    cluster.on_target(&[
        "UPDATE {}.t SET n = n + POW(2, 32) WHERE id < 3",
        "UPDATE {}.t SET u = 257 WHERE id = 3",
    ]);
    let (differences, _) = verify(&cluster, &[]);
    assert_eq!(differences, ["t id=1 different", "t id=2 different", "t id=3 different"]);
}
