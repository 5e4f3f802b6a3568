//! Schema changes on two real servers: what is on the source is on the target, rows and definitions.
//!
//! One peer runs both tasks here; the kills are in `crash_recovery`.

use crate::support;

use mysql_async::prelude::Queryable;
use support::cluster::TestCluster;
use support::servers::{Server, servers};

/// `SHOW CREATE TABLE` without the counter of rows; None: no such table.
async fn definition(server: &Server, table: &str) -> Option<String> {
    let mut conn = server.conn().await;
    // Defaults of TIMESTAMP columns are shown in the session's time zone, and the two servers stand in different ones.
    conn.query_drop("SET time_zone = '+00:00'").await.unwrap();
    let found: Result<Option<(String, String)>, _> = conn.query_first(format!("SHOW CREATE TABLE {table}")).await;
    conn.disconnect().await.unwrap();
    let (_, text) = found.ok()??;
    Some(match text.split_once(" AUTO_INCREMENT=") {
        Some((before, rest)) => format!("{before}{}", rest.trim_start_matches(|c: char| c.is_ascii_digit())),
        None => text,
    })
}

/// Waits until the tables have the same definitions and rows on both sides (or are on neither).
fn await_same(cluster: &TestCluster, tables: &[&str]) {
    for table in tables {
        let name = cluster.expand(&format!("{{}}.{table}"));
        cluster.await_no_difference(async || {
            let on_source = definition(&cluster.source, &name).await;
            let on_target = definition(&servers().target, &name).await;
            if on_source != on_target {
                return Some(format!("{table}\nsource: {on_source:?}\ntarget: {on_target:?}"));
            }
            match on_source {
                Some(_) => cluster.difference(table).await,
                None => None,
            }
        });
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p1_columns_and_indexes_change_while_rows_are_written() {
    let cluster = TestCluster::streaming("alter", &["t"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'one'), (2, 'two')",
        "ALTER TABLE {}.t ADD COLUMN n INT NOT NULL DEFAULT 7, ADD COLUMN first VARCHAR(20) FIRST",
        "INSERT INTO {}.t VALUES ('a', 3, 'three', 30)",
        "ALTER TABLE {}.t MODIFY COLUMN n BIGINT UNSIGNED NULL, RENAME COLUMN first TO beginning",
        "UPDATE {}.t SET n = 18446744073709551615 WHERE id = 1",
        "CREATE UNIQUE INDEX by_n ON {}.t (n, id)",
        "ALTER TABLE {}.t DROP COLUMN v, ADD COLUMN g INT AS (id * 2) STORED, COMMENT 'it''s'",
        "DELETE FROM {}.t WHERE id = 2",
        "INSERT INTO {}.t (beginning, id, n) VALUES (NULL, 9, 9)",
        "DROP INDEX by_n ON {}.t",
        "ALTER TABLE {}.t CONVERT TO CHARACTER SET latin1",
        "UPDATE {}.t SET beginning = 'é' WHERE id = 9",
    ]);
    await_same(&cluster, &["t"]);
    let status = cluster.await_status("caught up", |status| status["caught_up"] == true);
    assert_eq!(status["state"], "streaming");
    assert_eq!(status["errors"].as_array().map(Vec::len), Some(0), "{status:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_rows_replicate_after_a_primary_key_change() {
    let cluster = TestCluster::streaming("rekey", &["t"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'one'), (2, 'two')",
        "ALTER TABLE {}.t ADD COLUMN code CHAR(3) NOT NULL DEFAULT 'x', DROP PRIMARY KEY, ADD PRIMARY KEY (code, id)",
        "UPDATE {}.t SET code = 'y' WHERE id = 2",
        "INSERT INTO {}.t VALUES (2, 'two again', 'x')",
        "ALTER TABLE {}.t DROP PRIMARY KEY",
        "INSERT INTO {}.t VALUES (2, 'two again', 'x')",
        "DELETE FROM {}.t WHERE id = 2 LIMIT 1",
    ]);
    await_same(&cluster, &["t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_current_timestamp_default_uses_the_source_time() {
    let cluster = TestCluster::streaming("now", &["t"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'one')",
        "SET timestamp = 1000000000.125; ALTER TABLE {}.t ADD COLUMN at TIMESTAMP(3) DEFAULT CURRENT_TIMESTAMP(3)",
        "SET time_zone = '+05:30'; ALTER TABLE {}.t ADD COLUMN day DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)",
        "INSERT INTO {}.t (id) VALUES (2)",
    ]);
    await_same(&cluster, &["t"]);
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE id = 1 AND UNIX_TIMESTAMP(at) = 1000000000.125"),
        1
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p1_ddl_is_parsed_with_its_session_settings() {
    let cluster = TestCluster::streaming("modes", &["t", "u"]);
    cluster.on_source(&[
        "SET sql_mode = 'ANSI_QUOTES'; ALTER TABLE {}.\"t\" ADD COLUMN \"a\"\"b\" INT",
        "SET sql_mode = 'NO_BACKSLASH_ESCAPES'; ALTER TABLE {}.t ADD COLUMN slash VARCHAR(9) DEFAULT 'a\\'",
        "/*!50000 ALTER */ TABLE {}.t -- {}.u\n ADD COLUMN c INT /* DROP COLUMN v */",
        "INSERT INTO {}.t VALUES (1, 'x', 2, DEFAULT, 4)",
    ]);
    let gbk = cluster.expand("{}.t").into_bytes();
    let gbk = [
        b"ALTER TABLE ",
        &gbk[..],
        b" COMMENT '\xb0\x5c', ADD COLUMN `\xb0\x60` INT DEFAULT 5",
    ]
    .concat();
    cluster.runtime.block_on(async {
        let mut conn = cluster.source.conn().await;
        conn.query_drop("SET NAMES gbk").await.unwrap();
        conn.query_drop(gbk).await.unwrap();
        conn.disconnect().await.unwrap();
    });
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'y', 2, DEFAULT, 4, 6)"]);
    await_same(&cluster, &["t", "u"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_tables_can_be_dropped_recreated_and_truncated() {
    let cluster = TestCluster::streaming("life", &["t", "u"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'one')",
        "INSERT INTO {}.u VALUES (1, 'one')",
        "CREATE TABLE {}.other (id INT)",
        "TRUNCATE {}.t",
        "INSERT INTO {}.t VALUES (5, 'five')",
        "DROP TABLE {}.other, {}.u",
    ]);
    await_same(&cluster, &["t", "u"]);
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{}'"),
        1
    );
    cluster.on_source(&[
        "CREATE TABLE {}.u (id INT AUTO_INCREMENT PRIMARY KEY, w VARCHAR(10) CHARACTER SET latin1) DEFAULT CHARSET=gbk",
        "INSERT INTO {}.u (w) VALUES ('a'), ('b')",
        "ALTER TABLE {}.u ADD COLUMN x INT DEFAULT 3",
        "INSERT INTO {}.u (w) VALUES ('c')",
    ]);
    await_same(&cluster, &["t", "u"]);
    cluster.on_source(&[
        "DROP TABLE {}.u",
        "CREATE TABLE {}.u AS SELECT id, v FROM {}.t",
        "INSERT INTO {}.u VALUES (6, 'six')",
        "DROP TABLE {}.t",
        "CREATE TABLE {}.t LIKE {}.u",
        "INSERT INTO {}.t VALUES (7, 'seven'), (7, 'seven')",
    ]);
    await_same(&cluster, &["t", "u"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_table_swaps_and_ghost_table_renames_are_replicated() {
    let cluster = TestCluster::streaming("rename", &["t", "u"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'of t')",
        "INSERT INTO {}.u VALUES (2, 'of u')",
        "RENAME TABLE {}.t TO {}.tmp, {}.u TO {}.t, {}.tmp TO {}.u",
        "INSERT INTO {}.t VALUES (3, 'of u, called t')",
    ]);
    await_same(&cluster, &["t", "u", "tmp"]);
    // As gh-ost and pt-online-schema-change do it: a copy with another definition takes the name.
    cluster.on_source(&[
        "CREATE TABLE {}._t_gho LIKE {}.t",
        "ALTER TABLE {}._t_gho ADD COLUMN more INT DEFAULT 4, MODIFY v VARCHAR(100)",
        "INSERT INTO {}._t_gho (id, v) SELECT id, v FROM {}.t",
        "RENAME TABLE {}.t TO {}._t_del, {}._t_gho TO {}.t",
        "INSERT INTO {}.t VALUES (4, 'after the swap', 44)",
        "DROP TABLE {}._t_del",
        "ALTER TABLE {}.t ADD COLUMN last INT",
        "INSERT INTO {}.t VALUES (5, 'later', 5, 5)",
    ]);
    await_same(&cluster, &["t", "u"]);
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{}'"),
        2,
        "the tool's tables are not shipped"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p1_ddl_during_the_copy_is_replicated() {
    let mut cluster = TestCluster::builder("copying").tables(&["t", "u", "k"]).one_peer().build();
    for table in ["t", "u", "k"] {
        cluster.on_source(&[
            &format!("INSERT INTO {{}}.{table} WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT i, REPEAT('x', 300) FROM n"),
        ]);
    }
    for step in 1..14 {
        cluster.on_source(&[&format!(
            "INSERT INTO {{}}.t SELECT id + {step} * 1000, CONCAT(SHA2(id + {step}, 512), SHA2(id * {step}, 512)) FROM {{}}.u"
        )]);
    }
    cluster.job.extra = "[link]\nrate = \"400 KB/s\"\n".into();
    cluster.submit();
    cluster.await_status("rows are copied", |status| status["copy"]["rows"].as_u64() > Some(0));
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD COLUMN n INT DEFAULT 3 FIRST",
        "UPDATE {}.t SET n = id WHERE id % 7 = 0",
        "ALTER TABLE {}.u DROP COLUMN v",
        "INSERT INTO {}.u VALUES (1000001)",
        "ALTER TABLE {}.t MODIFY id BIGINT, MODIFY v LONGTEXT",
        "DELETE FROM {}.t WHERE id % 5 = 0",
        "ALTER TABLE {}.k DROP PRIMARY KEY",
        "INSERT INTO {}.k VALUES (1, 'again')",
    ]);
    cluster.await_status("the copy goes on", |status| {
        status["state"] == "copying" || status["state"] == "streaming"
    });
    await_same(&cluster, &["u", "k", "t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_rejected_ddl_is_skipped_once_applied_manually() {
    let cluster = TestCluster::streaming("refused", &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t ADD COLUMN c INT"]);
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD COLUMN c INT, ADD COLUMN d INT",
        "INSERT INTO {}.t VALUES (1, 'x', 3, 4)",
    ]);
    let failed = cluster.await_state("failed");
    let error = &failed["errors"][0];
    assert_eq!(error["code"], "PEER1321", "{failed:#}");
    let text = error["text"].as_str().unwrap();
    assert!(text.contains("ADD COLUMN d") && text.contains("1060"), "{text}");
    cluster.on_target(&["ALTER TABLE {}.t ADD COLUMN d INT"]);
    cluster.job_command("restart");
    await_same(&cluster, &["t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_column_that_the_target_already_has_gets_the_source_values() {
    let cluster = TestCluster::streaming("anticipated", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'x')"]);
    await_same(&cluster, &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t RENAME COLUMN v TO w"]);
    cluster.on_source(&["ALTER TABLE {}.t RENAME COLUMN v TO w", "INSERT INTO {}.t VALUES (2, 'y')"]);
    await_same(&cluster, &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t ADD c INT", "UPDATE {}.t SET c = 7"]);
    cluster.on_source(&["ALTER TABLE {}.t ADD c INT"]);
    let failed = cluster.await_state("failed").to_string();
    assert!(failed.contains("would discard the values of column `c`"), "{failed}");
    cluster.job_command("restart");
    await_same(&cluster, &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t ADD d INT AFTER w", "UPDATE {}.t SET d = 8"]);
    cluster.on_source(&["ALTER TABLE {}.t CHANGE c d INT, ADD c INT"]);
    let failed = cluster.await_state("failed").to_string();
    assert!(failed.contains("would discard the values of column `d`"), "{failed}");
    cluster.job_command("restart");
    await_same(&cluster, &["t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_approval_covers_only_the_reported_reason() {
    let mut cluster = TestCluster::builder("questions").tables(&["t"]).one_peer().build();
    cluster.job.sink = "on_ddl = \"pause\"\n".into();
    cluster.start_job();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'x')"]);
    await_same(&cluster, &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT DEFAULT 7"]);
    cluster.on_source(&["ALTER TABLE {}.t ADD c CHAR(36) DEFAULT (SOUNDEX(v)), DROP PRIMARY KEY, ADD PRIMARY KEY (id, c)"]);
    let await_error = |code: &str| {
        let status = cluster.await_status(code, |status| status["failure"]["code"] == code);
        assert_eq!(cluster.target_number("SELECT own FROM {}.t"), 7);
        status
    };
    await_error("PEER1322");
    cluster.job_command("resume");
    let failed = await_error("PEER1318");
    let gtid = failed["failure"]["text"]
        .as_str()
        .unwrap()
        .split(' ')
        .find(|word| word.contains(':'))
        .unwrap();
    cluster.cli(&["skip", &cluster.job.name, gtid, "--reason", "keep the column"]);
    cluster.job_command("restart");
    await_error("PEER1371");
    cluster.job_command("restart");
    await_same(&cluster, &["t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_unknown_change_keeps_a_target_only_column() {
    let cluster = TestCluster::streaming("unknown", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'x')"]);
    await_same(&cluster, &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT DEFAULT 7"]);
    cluster.on_source(&["ALTER TABLE {}.t CONVERT TO CHARACTER SET DEFAULT"]);
    cluster.await_progress("the table is resynchronized", |status| {
        status["caught_up"] == true && status["copy"]["tables_detail"][0]["resync"].is_object()
    });
    assert_eq!(cluster.target_number("SELECT own FROM {}.t WHERE v = 'x'"), 7);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_rejected_ddl_is_retried_once_the_cause_is_removed() {
    let cluster = TestCluster::streaming("cleared", &["t", "u"]);
    cluster.on_target(&[
        "CREATE INDEX by_v ON {}.t (v(9))",
        "INSERT INTO {}.u VALUES (7, 'in the way'), (8, 'in the way')",
    ]);
    cluster.on_source(&["CREATE INDEX by_v ON {}.t (v(5), id)", "INSERT INTO {}.t VALUES (1, 'x')"]);
    let failed = cluster.await_state("failed");
    assert_eq!(failed["errors"][0]["code"], "PEER1321", "{failed:#}");
    cluster.on_target(&["DROP INDEX by_v ON {}.t"]);
    cluster.job_command("restart");
    await_same(&cluster, &["t"]);
    cluster.await_status("caught up", |status| {
        status["state"] == "streaming" && status["caught_up"] == true
    });
    // What only the rows stand in the way of is refused by the real table alone.
    cluster.on_source(&[
        "ALTER TABLE {}.u ADD UNIQUE KEY one (v(20)), ADD COLUMN w INT",
        "INSERT INTO {}.u VALUES (1, 'x', 1)",
    ]);
    let failed = cluster.await_state("failed");
    assert_eq!(failed["errors"][0]["code"], "PEER1321", "{failed:#}");
    // Whoever clears the way changes the definition too, to one that is neither.
    cluster.on_target(&["DELETE FROM {}.u", "ALTER TABLE {}.u ADD KEY own (v(3))"]);
    cluster.job_command("restart");
    cluster.await_status("the row behind it", |_| {
        cluster.target_number("SELECT COUNT(*) FROM {}.u") == 1
    });
    cluster.on_target(&["ALTER TABLE {}.u DROP KEY own"]);
    await_same(&cluster, &["u"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_patterns_track_created_and_dropped_tables() {
    let mut cluster = TestCluster::builder("patterns").build();
    cluster.on_source(&[
        "CREATE TABLE {}.p_1 (id INT PRIMARY KEY)",
        "CREATE TABLE {}.m (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.m VALUES (1, 'x'), (2, 'y')",
    ]);
    let schema = cluster.schema.base.clone();
    cluster.job.extra = format!(
        "[[tables]]\nschema = \"{schema}\"\ntable = \"/p_.*/\"\n[[tables]]\nschema = \"{schema}\"\ntable = \"m\"\nto = {{ table = \"mapped\" }}\n"
    );
    cluster.peers.add("one", "dc1", &[]);
    cluster.start_job();
    cluster.on_source(&[
        "CREATE TABLE {}.p_2 (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.p_2 VALUES (1, 'one')",
        "CREATE TABLE {}.other (id INT PRIMARY KEY)",
        "INSERT INTO {}.other VALUES (1)",
        "DROP TABLE {}.p_1",
        "RENAME TABLE {}.p_2 TO {}.p_3, {}.other TO {}.p_4",
        "INSERT INTO {}.p_3 VALUES (2, 'two')",
        "INSERT INTO {}.p_4 VALUES (2)",
        "ALTER TABLE {}.p_3 ADD COLUMN w INT, RENAME TO {}.p_5",
        "INSERT INTO {}.p_5 VALUES (3, 'three', 3)",
        "TRUNCATE {}.m",
        "INSERT INTO {}.m VALUES (3, 'z')",
    ]);
    await_same(&cluster, &["p_1", "p_2", "p_3", "p_4", "p_5"]);
    cluster.await_status("caught up", |status| status["caught_up"] == true);
    assert_eq!(cluster.target_number("SELECT SUM(id) FROM {}.mapped"), 3);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_ddl_policy_can_hold_or_skip_a_change() {
    let mut cluster = TestCluster::builder("asked").tables(&["t", "u"]).one_peer().build();
    cluster.job.sink = "on_ddl = { drop-column = \"pause\", truncate = \"skip\" }\n".into();
    cluster.start_job();
    cluster.on_source(&[
        "INSERT INTO {}.u VALUES (1, 'one')",
        "TRUNCATE {}.u",
        "INSERT INTO {}.u VALUES (2, 'two')",
        "ALTER TABLE {}.t ADD COLUMN w INT",
        "ALTER TABLE {}.t DROP COLUMN v",
        "INSERT INTO {}.t VALUES (1, 1)",
        "ALTER TABLE {}.t DROP COLUMN w",
        "INSERT INTO {}.t VALUES (2)",
    ]);
    for (word, consent) in [("DROP COLUMN v", "restart"), ("DROP COLUMN w", "resume")] {
        let paused = cluster.await_status(word, |status| {
            status["state"] == "paused" && status["errors"][0]["text"].as_str().is_some_and(|text| text.contains(word))
        });
        assert_eq!(paused["errors"][0]["code"], "PEER1322", "{paused:#}");
        let sql = format!(
            "SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = '{{}}' AND table_name = 't' AND column_name = '{}'",
            &word[12..]
        );
        assert_eq!(cluster.target_number(&sql), 1, "nothing is done before it is asked for");
        cluster.job_command(consent);
    }
    await_same(&cluster, &["t"]);
    assert_eq!(
        cluster.target_number("SELECT SUM(id) FROM {}.u"),
        3,
        "the truncate was skipped"
    );
}
