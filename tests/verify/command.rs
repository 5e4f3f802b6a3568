//! `peer verify` against real servers: it finds every damage, and takes nothing for one that is only on its way.

use crate::support;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::accounts;
use support::cluster::TestCluster;
use support::servers::servers;

/// Runs `peer verify` to its end; returns its exit code and the report.
fn verify(cluster: &TestCluster, flags: &[&str]) -> (i32, Value) {
    let mut args = vec!["verify", &cluster.job.name, "--json"];
    args.extend(flags);
    let output = cluster.peers.any().cli(&args);
    let text = String::from_utf8(output.stdout).unwrap();
    let view: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{}", String::from_utf8_lossy(&output.stderr)));
    assert!(view["report"].is_object(), "{text}");
    (output.status.code().unwrap(), view["report"].clone())
}

fn tables(report: &Value) -> impl Iterator<Item = &Value> {
    report["tables"].as_array().unwrap().iter()
}

/// `column: source -> target` of each column that differs, with the key of its row.
fn values_of(report: &Value) -> Vec<String> {
    let named = tables(report).flat_map(|table| table["named"].as_array().unwrap());
    let of_row = |found: &Value| {
        let key = found["key"].as_str().unwrap().to_owned();
        let columns = found["columns"].as_array().cloned().unwrap_or_default();
        let text = move |column: &Value| format!("{key} {}: {} -> {}", column["column"], column["source"], column["target"]);
        columns.iter().map(text).collect::<Vec<_>>()
    };
    named.flat_map(of_row).collect()
}

/// `table: key kind rows` of each named difference.
fn named(report: &Value) -> Vec<String> {
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut all = Vec::new();
    for table in report["tables"].as_array().unwrap() {
        let name = word(&table["source"]);
        for found in table["named"].as_array().unwrap() {
            let table = name.rsplit('.').next().unwrap();
            all.push(format!(
                "{table}: {} {} {}",
                word(&found["key"]),
                word(&found["kind"]),
                found["rows"]
            ));
        }
    }
    all
}

const MANY: &str = "INSERT INTO {}.a WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 25000) SELECT i, CONCAT('row ', i) FROM n";

#[test]
#[ignore = "needs MySQL"]
fn verify_finds_exactly_the_injected_differences() {
    let mut cluster = TestCluster::builder("damage").tables(&["a", "b"]).one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.bag (n INT, v VARCHAR(20))",
        "CREATE TABLE {}.wide (k VARCHAR(20), d DATETIME(3), f FLOAT, j JSON, e ENUM('x','y'), b VARBINARY(9), x DECIMAL(9,2), l TEXT \
         CHARACTER SET latin1, PRIMARY KEY (k, d))",
        "SET SESSION cte_max_recursion_depth = 30000",
        MANY,
        "INSERT INTO {}.bag VALUES (1, 'a'), (1, 'a'), (2, 'b'), (NULL, 'c'), (3, NULL)",
        "CREATE TABLE {}.texts (id INT PRIMARY KEY, a VARCHAR(9), n INT, b VARCHAR(9), c TEXT)",
        "INSERT INTO {}.texts VALUES (1, CONCAT('a', CHAR(31 USING utf8mb4), '1'), 2, 'b', 'c'), (2, 'a', 1, CONCAT('b', CHAR(31 USING utf8mb4)), 'c')",
        "INSERT INTO {}.wide VALUES ('é', '2026-01-01 00:00:00.123', 0.1, '{\"a\": [1, 2.5]}', 'x', x'00ff', 1.10, 'ä'), ('ü', '2026-01-01', NULL, \
         NULL, NULL, NULL, NULL, NULL)",
    ]);
    cluster.peers.add("two", "dc1", &[]);
    cluster.job.extra = "[[tables]]\nschema = \"SCHEMA\"\n".replace("SCHEMA", &cluster.schema.base);
    let file = cluster.file_of(&[]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let (code, report) = verify(&cluster, &[]);
    assert_eq!((code, named(&report)), (0, vec![]), "{report:#}");
    let rows: u64 = report["tables"]
        .as_array()
        .unwrap()
        .iter()
        .map(|table| table["rows"].as_u64().unwrap())
        .sum();
    assert_eq!(rows, 25_000 + 5 + 2 + 2, "{report:#}");

    cluster.on_target(&[
        "UPDATE {}.a SET v = 'row 17O01' WHERE id = 17001",
        "DELETE FROM {}.a WHERE id IN (1, 25000)",
        "INSERT INTO {}.a VALUES (0, 'more'), (30000, 'more')",
        "UPDATE {}.a SET v = NULL WHERE id = 9",
        "INSERT INTO {}.bag VALUES (2, 'b')",
        "DELETE FROM {}.bag WHERE n IS NULL",
        "UPDATE {}.texts SET b = 'b', c = CONCAT(CHAR(31 USING utf8mb4), 'c') WHERE id = 2",
        "UPDATE {}.wide SET f = 0.10000001 WHERE k = 'é'",
        "UPDATE {}.wide SET b = x'' WHERE k = 'ü'",
    ]);
    let (code, report) = verify(&cluster, &[]);
    let mut found = named(&report);
    found.sort();
    let expected = [
        "a: id=0 extra 1",
        "a: id=1 missing 1",
        "a: id=17001 different 1",
        "a: id=25000 missing 1",
        "a: id=30000 extra 1",
        "a: id=9 different 1",
        "bag:  extra 1",
        "bag:  missing 1",
        "texts: id=2 different 1",
        "wide: k='é', d='2026-01-01 00:00:00.123000' different 1",
        "wide: k='ü', d='2026-01-01 00:00:00.000000' different 1",
    ];
    assert_eq!((code, found), (1, expected.map(str::to_owned).to_vec()), "{report:#}");
    let (code, report) = verify(&cluster, &["--table", &format!("{}.b", cluster.schema.base)]);
    assert_eq!((code, report["tables"].as_array().unwrap().len()), (0, 1));
}

/// The damages of one table: a column, its value in every row, and another one that differs in the least.
const KINDS: &[(&str, &str, &str, &str)] = &[
    (
        "d",
        "DECIMAL(30,10)",
        "12345678901234567890.0000000001",
        "12345678901234567890.0000000002",
    ),
    ("b", "BINARY(5)", "'ab'", "'ac'"),
    ("vb", "VARBINARY(5)", "x'61'", "x'6100'"),
    ("e", "ENUM('x','y','')", "'x'", "''"),
    ("s", "SET('p','q','r')", "'p,r'", "'p'"),
    ("bt", "BIT(64)", "18446744073709551615", "18446744073709551614"),
    ("j", "JSON", "'{\"a\": [1, null]}'", "'{\"a\": [2, null]}'"),
    ("y", "YEAR", "2026", "0"),
    ("t", "TIME(6)", "'-838:59:58.999999'", "'838:59:58.999999'"),
    (
        "ts",
        "TIMESTAMP(6) NULL",
        "'2026-01-01 00:00:00.000001'",
        "'2026-01-01 00:00:00.000002'",
    ),
    ("f", "FLOAT", "0.1", "0.10000001"),
    ("db", "DOUBLE", "0.1", "0.10000000000000002"),
    ("g", "POINT", "POINT(1, 2)", "POINT(1, 3)"),
    ("c", "CHAR(5) CHARACTER SET latin1", "'ä'", "'Ä'"),
    ("v", "VARCHAR(9)", "'x'", "'x '"),
    ("n", "VARCHAR(9)", "NULL", "''"),
    ("lb", "LONGBLOB", "'x'", "REPEAT('x', 500000)"),
];

#[test]
#[ignore = "needs MySQL"]
fn enum_label_printed_as_a_question_mark_compares_equal() {
    let mut cluster = TestCluster::builder("labels").build();
    let create = |name: &str| {
        format!(
            "CREATE TABLE {{}}.{name} (id INT PRIMARY KEY, e ENUM('a','😀'), s SET('a','👍')) CHARSET utf8mb4 COLLATE utf8mb4_bin"
        )
    };
    for name in ["by_job", "by_hand"] {
        cluster.on_source(&[
            &create(name),
            &format!("INSERT INTO {{}}.{name} VALUES (1, 1, 1), (2, 2, 1), (3, 1, 3)"),
        ]);
    }
    cluster.on_target(&["CREATE DATABASE IF NOT EXISTS {}", &create("by_hand")]);
    cluster.peers.add("one", "dc1", &[]);
    let file = cluster.file_of(&["by_job", "by_hand"]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let (code, report) = verify(&cluster, &[]);
    assert_eq!((code, named(&report)), (0, vec![]), "{report:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn differences_in_every_type_are_found_and_repaired() {
    let mut cluster = TestCluster::builder("kinds").build();
    let columns: Vec<String> = KINDS.iter().map(|(name, kind, ..)| format!("{name} {kind}")).collect();
    let values: Vec<&str> = KINDS.iter().map(|(_, _, value, _)| *value).collect();
    let rows: Vec<String> = (0..KINDS.len()).map(|id| format!("({id}, {})", values.join(", "))).collect();
    cluster.on_source(&[
        &format!("CREATE TABLE {{}}.kinds (id INT PRIMARY KEY, {})", columns.join(", ")),
        &format!("INSERT INTO {{}}.kinds VALUES {}", rows.join(", ")),
        "CREATE TABLE {}.names (k VARCHAR(9) PRIMARY KEY, n INT)",
        "INSERT INTO {}.names VALUES ('a', 1), ('B', 2), ('é', 3)",
        "CREATE TABLE {}.pairs (id INT PRIMARY KEY, u INT UNIQUE)",
        "INSERT INTO {}.pairs VALUES (1, 1), (2, 2)",
    ]);
    cluster.peers.add("one", "dc1", &[]);
    cluster.job.extra = format!("[[tables]]\nschema = \"{}\"\n", cluster.schema.base);
    let file = cluster.file_of(&[]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let (code, report) = verify(&cluster, &[]);
    assert_eq!((code, named(&report)), (0, vec![]), "{report:#}");
    let damages = KINDS.iter().enumerate();
    let damages = damages.map(|(id, (name, _, _, other))| format!("UPDATE {{}}.kinds SET {name} = {other} WHERE id = {id}"));
    let damages: Vec<String> = damages.collect();
    cluster.on_target(&damages.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.on_target(&[
        "UPDATE {}.names SET k = 'b' WHERE n = 2",
        "UPDATE {}.names SET k = 'e' WHERE n = 3",
        "UPDATE {}.pairs SET u = u + 10",
        "UPDATE {}.pairs SET u = 13 - u",
    ]);
    let (code, report) = verify(&cluster, &["--limit", "100"]);
    let (kinds, found) = (&report["tables"][0], values_of(&report));
    assert_eq!(
        (code, kinds["differences"].as_u64()),
        (1, Some(KINDS.len() as u64)),
        "{report:#}"
    );
    for expected in [
        "id=0 \"d\": \"12345678901234567890.0000000001\" -> \"12345678901234567890.0000000002\"",
        "id=3 \"e\": \"x\" -> \"\"",
        "id=15 \"n\": null -> \"\"",
        "id=1 \"u\": 1 -> 2",
    ] {
        assert!(found.iter().any(|found| found == expected), "{expected}: {found:#?}");
    }
    let (_, report) = verify(&cluster, &["--repair", "apply"]);
    let open: u64 = tables(&report)
        .map(|table| table["differences"].as_u64().unwrap() - table["repaired"].as_u64().unwrap())
        .sum();
    assert_eq!(open, 0, "{report:#}");
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn repair_writes_exactly_the_rows_that_differ() {
    let mut cluster = TestCluster::builder("repair").tables(&["a"]).one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.bag (n INT, v VARCHAR(20))",
        "INSERT INTO {}.a VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')",
        "INSERT INTO {}.bag VALUES (1, 'a'), (1, 'a'), (2, 'b')",
    ]);
    cluster.job.extra = format!("[[tables]]\nschema = \"{}\"\n", cluster.schema.base);
    let file = cluster.file_of(&[]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    cluster.on_target(&[
        "DELETE FROM {}.a WHERE id = 1",
        "UPDATE {}.a SET v = 'x' WHERE id = 2",
        "INSERT INTO {}.a VALUES (9, 'more')",
        "DELETE FROM {}.bag",
        "INSERT INTO {}.bag VALUES (1, 'x'), (1, 'x'), (2, 'b')",
    ]);
    let (code, report) = verify(&cluster, &["--repair", "dry"]);
    let statements: Vec<&str> = tables(&report)
        .flat_map(|table| table["named"].as_array().unwrap())
        .filter_map(|found| found["statement"].as_str())
        .collect();
    assert_eq!((code, statements.len()), (1, 5), "{report:#}");
    for verb in ["UPDATE ", "INSERT ", "DELETE "] {
        assert!(statements.iter().any(|sql| sql.starts_with(verb)), "{verb}: {statements:#?}");
    }
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.a"), 4, "nothing is written");
    let (code, report) = verify(&cluster, &["--repair", "apply"]);
    let repaired: Vec<u64> = tables(&report).map(|table| table["repaired"].as_u64().unwrap()).collect();
    assert_eq!((code, repaired), (0, vec![3, 4]), "{report:#}");
    cluster.await_same_schema();
    cluster.on_source(&["UPDATE {}.a SET v = CONCAT(v, '!')", "DELETE FROM {}.bag WHERE n = 2"]);
    cluster.await_same_schema();
    // The state comes from gossip, and may still show the resynchronization for a moment.
    cluster.await_state("streaming");
}

#[test]
#[ignore = "needs MySQL"]
fn repair_skips_a_table_that_is_being_resynced() {
    let cluster = TestCluster::builder("again").tables(&["a", "b"]).one_peer().build();
    cluster.on_source(&[
        "SET SESSION cte_max_recursion_depth = 30000",
        MANY,
        "INSERT INTO {}.b VALUES (1, 'a'), (2, 'b')",
    ]);
    cluster.start_job();
    cluster.on_target(&["DELETE FROM {}.b WHERE id = 2"]);
    let report = std::thread::scope(|scope| {
        let comparing = scope.spawn(|| verify(&cluster, &["--repair", "apply", "--rate", "8000"]).1);
        support::wait::until("the comparison is at the first table", || {
            // There is no report until the comparison has begun.
            let shown = cluster.peers.any().cli(&["verify", &cluster.job.name, "--json", "--show"]);
            let view: Value = serde_json::from_slice(&shown.stdout).unwrap();
            (view["report"]["is_done"] == false).then_some(())
        });
        cluster.on_target(&["UPDATE {}_meta.copy SET state = 'copying', existing_rows = 'merge' WHERE table_name = 'b'"]);
        comparing.join().unwrap()
    });
    let left_out: Vec<bool> = tables(&report).map(|table| table["left_out"].is_string()).collect();
    assert_eq!((named(&report), left_out), (vec![], vec![false, true]), "{report:#}");
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.b"),
        1,
        "the copy brings the row"
    );
    cluster.on_target(&["UPDATE {}_meta.copy SET state = 'done', existing_rows = 'none'"]);
    verify(&cluster, &["--repair", "apply"]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn verifying_many_tables_does_not_leak_connections() {
    const TABLES: u64 = 24;
    let mut cluster = TestCluster::builder("connections").build();
    let user = format!("verify_{}", std::process::id());
    let made: Vec<String> = (0..TABLES)
        .flat_map(|at| {
            [
                format!("CREATE TABLE {{}}.t{at} (id INT PRIMARY KEY)"),
                format!("INSERT INTO {{}}.t{at} VALUES (1)"),
            ]
        })
        .chain([
            format!("CREATE USER {user} IDENTIFIED BY 'right'"),
            format!("GRANT ALL ON *.* TO {user}"),
        ])
        .collect();
    cluster.on_source(&made.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.peers.add("one", "dc1", &[]);
    cluster.job.extra = format!("[[tables]]\nschema = \"{}\"\n", cluster.schema.base);
    let file = cluster.file_of(&[]);
    let login = accounts::login_with(cluster.source, &user, "right");
    let text = accounts::with_login(&std::fs::read_to_string(&file).unwrap(), accounts::SOURCE, &login);
    std::fs::write(&file, text).unwrap();
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let connections = || -> u64 {
        let sessions = cluster.source.sessions(|process| process.user == user);
        cluster.runtime.block_on(sessions).len() as u64
    };
    let before = connections();
    let (code, report) = verify(&cluster, &[]);
    assert_eq!((code, tables(&report).count() as u64), (0, TABLES), "{report:#}");
    let after = connections();
    assert!(after <= before + TABLES / 3, "{before} before, {after} after");
    cluster.on_source(&[&format!("DROP USER {user}")]);
}

#[test]
#[ignore = "needs MySQL"]
fn verify_samples_small_tables_and_survives_a_killed_peer() {
    let mut cluster = TestCluster::builder("sample").tables(&["a", "b"]).one_peer().build();
    cluster.on_source(&[
        "SET SESSION cte_max_recursion_depth = 30000",
        MANY,
        "INSERT INTO {}.b VALUES (1, 'a')",
    ]);
    cluster.peers.add("two", "dc1", &[]);
    cluster.start_job();
    for sample in ["1%", "5%", "50%"] {
        let (code, report) = verify(&cluster, &["--sample", sample]);
        let read: Vec<u64> = tables(&report).map(|table| table["rows"].as_u64().unwrap()).collect();
        assert!(code == 0 && read[0] >= 5_000 && read[1] == 1, "{sample}: {report:#}");
    }
    let owner = cluster.status()["sink"]["peer"].as_str().unwrap().to_owned();
    let other = if owner == "one" { "two" } else { "one" };
    let asked = std::thread::scope(|scope| {
        let (job, peer) = (&cluster.job.name, cluster.peers.peer(other));
        let asking = scope.spawn(move || peer.cli(&["verify", job, "--rate", "4000", "--json"]));
        support::wait::until("the comparison is in progress", || {
            let (_, report) = verify(&cluster, &["--show"]);
            let rows: u64 = tables(&report).map(|table| table["rows"].as_u64().unwrap()).sum();
            // The rate distinguishes this comparison from the samples before it.
            (report["order"]["rows_per_s"] == 4000 && rows > 8_000).then_some(())
        });
        cluster.peers.peer(&owner).signal("KILL");
        asking.join().unwrap()
    });
    let text = String::from_utf8_lossy(&asked.stdout).into_owned();
    let view: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{}", String::from_utf8_lossy(&asked.stderr)));
    let rows: u64 = tables(&view["report"]).map(|table| table["rows"].as_u64().unwrap()).sum();
    assert_eq!(
        (asked.status.code(), &view["report"]["is_done"], rows),
        (Some(0), &true.into(), 25_001),
        "{view:#}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn rows_in_flight_are_not_reported_as_differences() {
    let cluster = TestCluster::builder("moving").tables(&["a"]).one_peer().build();
    cluster.on_source(&["SET SESSION cte_max_recursion_depth = 30000", MANY]);
    cluster.start_job();
    let is_over = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..3_u32)
        .map(|writer| {
            let (is_over, table, source) = (is_over.clone(), cluster.expand("{}.a"), cluster.source);
            cluster.runtime.spawn(async move {
                let (mut conn, mut written) = (source.conn().await, 0_u32);
                while !is_over.load(Ordering::Relaxed) {
                    support::traffic::pace().await;
                    written += 1;
                    // One row that changes all the time between two values, and others all over the table.
                    let id = (written * 7919 + writer) % 25_000 + 1;
                    let sql = format!(
                        "UPDATE {table} SET v = IF(v = 'x', 'y', 'x') WHERE id = 5; UPDATE {table} SET v = CONCAT('new ', {written}) WHERE id = \
                         {id}; REPLACE INTO {table} VALUES ({}, 'n'); DELETE FROM {table} WHERE id = {}",
                        100_000 + written % 50,
                        100_000 + (written + 25) % 50
                    );
                    conn.query_drop(sql).await.unwrap();
                }
                conn.disconnect().await.unwrap();
                written
            })
        })
        .collect();
    let started = Instant::now();
    let mut runs = 0;
    while runs < 3 || started.elapsed() < Duration::from_secs(15) {
        let (code, report) = verify(&cluster, &[]);
        assert_eq!((code, named(&report)), (0, vec![]), "run {runs}: {report:#}");
        assert!(report["tables"][0]["rows"].as_u64() > Some(24_000), "{report:#}");
        runs += 1;
    }
    is_over.store(true, Ordering::Relaxed);
    let written: u32 = writers
        .into_iter()
        .map(|writer| cluster.runtime.block_on(writer).unwrap())
        .sum();
    println!("{runs} comparisons beside {} changes in {:?}", written * 4, started.elapsed());
    let (code, report) = verify(&cluster, &[]);
    assert_eq!((code, report["tables"][0]["unsettled"].as_u64()), (0, Some(0)), "{report:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn continuous_verify_shows_differences_in_status() {
    let mut cluster = TestCluster::builder("standing").tables(&["a"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.a VALUES (1, 'a'), (2, 'b'), (3, 'c')"]);
    cluster.job.extra = "[verify]\nmode = \"continuous\"\nrate = \"1000 rows/s\"\nfull_pass = \"1 m\"\n".into();
    cluster.start_job();
    let status = |cluster: &TestCluster, what: &str, is_so: &dyn Fn(&Value) -> bool| {
        support::wait::until(what, || is_so(&cluster.status()["verification"]).then_some(()));
    };
    status(&cluster, "all rows are compared", &|seen| {
        seen["last_pass"]["rows"] == 3 && seen["last_pass"]["differences"] == 0
    });
    cluster.on_source(&["UPDATE {}.a SET v = 'new' WHERE id = 2"]);
    cluster.await_same_schema();
    cluster.on_target(&["UPDATE {}.a SET v = 'somebody else was here' WHERE id = 2"]);
    status(&cluster, "the changed row differs", &|seen| {
        seen["changed"]["differences"] == 1
            && seen["changed"]["last_difference"]
                .as_str()
                .is_some_and(|row| row.ends_with(".a, row key id=2"))
    });
    let tables = cluster.cli(&["status", "standing", "--tables"]);
    assert_eq!(tables["tables"][0]["last_verdict"]["verdict"], "different", "{tables}");
    cluster.on_source(&["UPDATE {}.a SET v = 'newer' WHERE id = 2"]);
    status(&cluster, "it is equal again", &|seen| {
        seen["changed"]["differences"] == 0 && seen["changed"]["compared"] != 0
    });
    support::wait::until("`peer jobs` says so", || {
        let jobs = cluster.cli(&["jobs"]);
        (jobs["jobs"][0]["verify"]["differences"] == 0).then_some(())
    });
    cluster.cli(&["verify", &cluster.job.name]);
}

#[test]
#[ignore = "needs MySQL"]
fn repair_clears_the_continuous_verify_finding() {
    let cluster = TestCluster::streaming("fixed", &["a"]);
    cluster.on_target(&["INSERT INTO {}.a VALUES (1, 'too many')"]);
    let file = cluster.file();
    std::fs::write(
        &file,
        format!("verify = \"continuous\"\n{}", std::fs::read_to_string(&file).unwrap()),
    )
    .unwrap();
    cluster.cli(&["submit", &file, "--update"]);
    let differences = |status: &Value| status["verification"]["last_pass"]["differences"].as_u64();
    cluster.await_status("the row is found", |status| differences(status) == Some(1));
    verify(&cluster, &["--repair", "apply"]);
    cluster.await_status("the difference is gone a week before the next pass", |status| {
        differences(status) == Some(0)
    });
}

#[test]
#[ignore = "needs MySQL"]
fn verify_respects_renames_column_selection_and_filters() {
    let mut cluster = TestCluster::builder("mapped").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, kept VARCHAR(9), left_out INT, n INT)",
        "INSERT INTO {}.t VALUES (1, 'a', 1, 1), (2, 'b', 2, 20), (3, 'c', 3, 3)",
    ]);
    cluster.job.extra = format!(
        "[[tables]]\nschema = \"{}\"\ntable = \"t\"\nwhere = \"n < 10\"\ncolumns = [\"n\", \"id\", \"kept\"]\nto = {{ table = \"u\", columns = {{ kept = \
         \"other\" }} }}\n",
        cluster.schema.base
    );
    let file = cluster.file_of(&[]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let (code, report) = verify(&cluster, &[]);
    assert_eq!((code, report["tables"][0]["rows"].as_u64()), (0, Some(2)), "{report:#}");
    cluster.on_target(&[
        "UPDATE {}.u SET other = 'd' WHERE id = 3",
        // Row 4 is outside the filter, and so is not the job's.
        "INSERT INTO {}.u VALUES (2, 2, 'b'), (20, 4, 'e')",
    ]);
    let (code, report) = verify(&cluster, &[]);
    assert_eq!(
        (code, named(&report)),
        (1, vec!["t: id=2 extra 1".into(), "t: id=3 different 1".into()]),
        "{report:#}"
    );
    let other = servers().target;
    assert_eq!(
        cluster.text(&other, "SELECT other FROM {}.u WHERE id = 3"),
        "d",
        "nothing is written"
    );
}
