//! Values that a source holds although strict SQL refuses them on the target. They arrive exactly, or the job stops.

use itertools::Itertools;

use crate::support::cluster::TestCluster;
use crate::support::servers::{self, servers};
use crate::support::wait::until;

const COLUMNS: &str = "e ENUM('a', 'b'), at TIMESTAMP NULL, plain VARCHAR(9) CHARSET ascii, wide VARCHAR(9) CHARSET utf8mb4";
const TABLES: [&str; 3] = ["keyed", "keyless", "text_key"];

/// Runs a statement without strict mode on each table, for which `{t}` stands.
fn write(cluster: &TestCluster, sql: &str) {
    for table in TABLES {
        cluster.on_source(&["SET sql_mode = ''", &sql.replace("{t}", &format!("{{}}.{table}"))]);
    }
}

fn await_same_bytes(cluster: &TestCluster) {
    for table in TABLES {
        let row = "CONCAT_WS(' ', id, e + 0, UNIX_TIMESTAMP(at), HEX(plain), HEX(wide))";
        let sql = format!("SELECT GROUP_CONCAT({row} ORDER BY id) FROM {{}}.{table}");
        let expected = cluster.text(&cluster.source, &sql);
        until(&format!("{table} has {expected}"), || {
            let status = cluster.status();
            assert!(status["failure"].is_null(), "{:#}", status["failure"]);
            (status["caught_up"] == true && cluster.text(&servers().target, &sql) == expected).then_some(())
        });
    }
}

#[test]
#[ignore = "needs MariaDB"]
fn p1_stream_and_resync_accept_the_values_that_the_copy_accepts() {
    servers::use_pair("mariadb-11", "8.4");
    let cluster = TestCluster::builder("legacy").one_peer().build();
    cluster.on_source(&[
        &format!("CREATE TABLE {{}}.keyed (id INT PRIMARY KEY, {COLUMNS})"),
        &format!("CREATE TABLE {{}}.keyless (id INT, {COLUMNS})"),
        &format!("CREATE TABLE {{}}.text_key (id INT, {COLUMNS}, PRIMARY KEY (plain, id))"),
    ]);
    let insert_from = |first: u32| {
        let rows = [
            "'?', '2040-01-01', '', ''",
            "'a', NULL, x'e9', ''",
            "'?', NULL, x'ff41', x'eda080'",
        ];
        for (id, values) in (first..).zip(rows) {
            write(&cluster, &format!("INSERT INTO {{t}} VALUES ({id}, {values})"));
        }
    };
    insert_from(1);
    cluster.submit_tables(&TABLES);
    await_same_bytes(&cluster);

    insert_from(11);
    await_same_bytes(&cluster);
    for sql in [
        "UPDATE {t} SET e = '?', at = '2041-01-01' WHERE id IN (1, 2)",
        "DELETE FROM {t} WHERE id IN (3, 12)",
    ] {
        write(&cluster, sql);
        await_same_bytes(&cluster);
    }

    for table in TABLES {
        cluster.on_target(&[
            &format!("DELETE FROM {{}}.{table} WHERE id > 10"),
            &format!("UPDATE {{}}.{table} SET at = NULL WHERE id = 2"),
        ]);
    }
    cluster.cli(&["resync", "legacy", "--yes"]);
    await_same_bytes(&cluster);
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_invalid_enum_value_does_not_let_another_column_be_truncated() {
    let columns = "id INT PRIMARY KEY, e ENUM('a'), v VARCHAR(9)";
    let cluster = TestCluster::builder("ignored")
        .tables(&["t"])
        .columns(columns)
        .one_peer()
        .start();
    cluster.on_source(&["SET sql_mode = ''", "INSERT INTO {}.t VALUES (1, '?', 'ok')"]);
    cluster.await_rows(servers().target, "1ok");
    cluster.on_target(&["ALTER TABLE {}.t MODIFY v VARCHAR(2)"]);
    cluster.on_source(&["SET sql_mode = ''", "INSERT INTO {}.t VALUES (2, '?', 'too long')"]);
    let status = cluster.await_status("the job stops", |status| {
        assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1);
        status["failure"].is_object()
    });
    assert!(
        status["failure"]["text"].as_str().unwrap().contains("column 'v'"),
        "{status:#}"
    );
}

#[test]
#[ignore = "needs MariaDB"]
fn p9_rows_with_unusual_keys_are_compared_and_resynchronized() {
    servers::use_pair("mariadb-11", "8.4");
    let cluster = TestCluster::builder("legacykeys").one_peer().build();
    let widest_set = format!("SET({})", (0..64).map(|member| format!("'m{member}'")).join(", "));
    let keys = [
        ("late", "TIMESTAMP", "FROM_UNIXTIME(2150000000 + seq % 2)"),
        ("high", "VARCHAR(5) CHARSET ascii", "UNHEX(HEX(140 + seq % 2))"),
        ("invalid", "DATE", "CONCAT('2020-02-3', seq % 2)"),
        ("zero", "DATETIME", "CONCAT('0000-00-0', seq % 2)"),
        ("unlisted", "ENUM('a')", "seq % 2"),
        ("members", &widest_set, "1 << 63 | seq % 2"),
    ];
    for (table, data_type, value) in keys {
        cluster.on_source(&[
            "SET sql_mode = 'ALLOW_INVALID_DATES'",
            &format!("CREATE TABLE {{}}.{table} (k {data_type}, id INT, PRIMARY KEY (k, id))"),
            &format!("INSERT INTO {{}}.{table} SELECT {value}, seq FROM {{}}.seq_1_to_1200"),
        ]);
    }
    let tables = keys.map(|(table, ..)| table);
    cluster.submit_tables(&tables);
    cluster.await_state("streaming");
    for table in tables {
        cluster.on_source(&[
            "SET sql_log_bin = 0",
            &format!("DELETE FROM {{}}.{table} WHERE id IN (1, 700)"),
        ]);
        cluster.on_target(&[&format!("DELETE FROM {{}}.{table} WHERE id = 802")]);
    }
    let output = String::from_utf8(cluster.peers.any().cli(&["verify", &cluster.job.name]).stdout).unwrap();
    assert_eq!(output.matches("only on the target").count(), 2 * tables.len(), "{output}");
    assert_eq!(output.matches("missing on the target").count(), tables.len(), "{output}");

    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_progress("the resync has ended", |status| status["caught_up"] == true);
    for table in tables {
        let sum = cluster.target_number(&format!("SELECT SUM(id) FROM {{}}.{table}"));
        assert_eq!(sum, 1200 * 1201 / 2 - 701, "{table}");
    }
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_resync_keeps_stored_values_whose_expression_the_source_has_truncated() {
    servers::use_pair("5.7", "8.4");
    let columns =
        "id INT PRIMARY KEY, v VARCHAR(20) CHARSET latin1, g VARCHAR(90) CHARSET latin1 AS (CONCAT(v, 'é')) STORED, n INT";
    let cluster = TestCluster::builder("truncated")
        .tables(&["t"])
        .columns(columns)
        .one_peer()
        .start();
    cluster.on_source(&[
        "INSERT INTO {}.t (id, v) VALUES (1, 'a')",
        "ALTER TABLE {}.t DROP n",
        "ALTER TABLE {}.t ADD m INT",
    ]);
    let expression = "SELECT MAX(GENERATION_EXPRESSION) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = '{}'";
    assert_eq!(cluster.text(&cluster.source, expression), "concat(`v`,'')");
    cluster.await_caught_up(&["t"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_progress("the resync has ended", |status| status["caught_up"] == true);
    assert_eq!(cluster.text(&servers().target, "SELECT g FROM {}.t"), "aé");
}

#[test]
#[ignore = "needs MySQL"]
fn p10_null_test_that_could_mean_zero_dates_is_refused_with_a_working_filter() {
    let columns = "id INT PRIMARY KEY, v CHAR(1), gone DATETIME NOT NULL";
    let cluster = TestCluster::builder("zerodates")
        .tables(&["t"])
        .columns(columns)
        .one_peer()
        .build();
    let file = |filter: &str| cluster.edited_file(&[("table = \"t\"\n", &format!("table = \"t\"\nwhere = \"{filter}\"\n"))]);
    let advised = "YEAR(`gone`) = 0";
    let refusal = cluster.refusal(&["submit", &file("gone IS NULL")]);
    assert!(refusal.contains(advised), "{refusal}");

    cluster.on_source(&["SET sql_mode = ''", "INSERT INTO {}.t VALUES (1, 'a', 0), (2, 'b', NOW())"]);
    cluster.cli(&["submit", &file(&format!("{advised} AND gone IS NOT NULL"))]);
    cluster.await_state("streaming");
    cluster.on_source(&["SET sql_mode = ''", "INSERT INTO {}.t VALUES (3, 'c', 0), (4, 'd', NOW())"]);
    cluster.await_rows(servers().target, "1a,3c");
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_invalid_enum_value_is_written_next_to_deprecated_character_sets() {
    let columns = "id INT PRIMARY KEY, e ENUM('a'), v VARCHAR(9) CHARSET utf8mb3, w VARCHAR(9) CHARSET ucs2";
    let cluster = TestCluster::builder("deprecated")
        .tables(&["t"])
        .columns(columns)
        .one_peer()
        .build();
    // With a column of its own, the target's table is written with SQL instead of row events.
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        &format!("CREATE TABLE {{}}.t (own INT, {columns})"),
    ]);
    cluster.start_job();
    let rows = (0..900).map(|id| format!("({id}, '?', 'é', 'ü')")).join(", ");
    cluster.on_source(&["SET sql_mode = ''", &format!("INSERT INTO {{}}.t VALUES {rows}")]);
    cluster.await_status("the rows have arrived", |status| {
        assert!(status["failure"].is_null(), "{:#}", status["failure"]);
        cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE e = 0 AND v = 'é' AND w = 'ü'") == 900
    });
}
