//! How rows are written: cascades, generated columns, JSON decimals, updates in the target's binlog, and conflicts in large
//! transactions.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::line::Line;
use crate::support::servers::{self, Server, servers};
use crate::support::wait::until;

const NATIVE: &[&str] = &["--innodb_native_foreign_keys=ON"];
const IMAGE_CHECK: &str = "[apply]\ncheck = \"image\"\n";

/// A table `j` with the numbers `n` from 1 to `count`.
fn numbers(count: usize) -> String {
    format!(
        "JSON_TABLE(CONCAT('[0', REPEAT(',0', {}), ']'), '$[*]' COLUMNS (n FOR ORDINALITY)) j",
        count - 1
    )
}

fn start(cluster: &mut TestCluster) {
    cluster.peers.add("one", "dc1", &[]);
    cluster.start_job();
}

/// Writes the job file with one text replaced, and returns its path.
fn edited_file(cluster: &TestCluster, edit: impl Fn(&str) -> String) -> String {
    let path = cluster.file();
    std::fs::write(&path, edit(&std::fs::read_to_string(&path).unwrap())).unwrap();
    path
}

/// A chain of four tables whose root has a generated column and JSON, and a tree.
fn family(word: &str) -> TestCluster {
    let cluster = TestCluster::builder(word)
        .tables(&["a", "b", "c", "d", "tree"])
        .private_source(NATIVE)
        .build();
    let refer = |child: &str, parent: &str| {
        format!(
            "ALTER TABLE {{}}.{child} ADD up INT, ADD FOREIGN KEY (up) REFERENCES {{}}.{parent} (id) ON DELETE CASCADE ON UPDATE CASCADE"
        )
    };
    let fill = |table: &str| format!("INSERT INTO {{}}.{table} SELECT n, 'x', n FROM {}", numbers(40));
    cluster.on_source(&[
        "ALTER TABLE {}.a ADD doc JSON, ADD size INT AS (LENGTH(v)) STORED",
        &format!(
            "INSERT INTO {{}}.a (id, v, doc) SELECT n, 'x', JSON_OBJECT('n', n, 'pad', REPEAT('x', 200)) FROM {}",
            numbers(40)
        ),
        &refer("b", "a"),
        &refer("c", "b"),
        &refer("d", "c"),
        &refer("tree", "tree"),
        &fill("b"),
        &fill("c"),
        &fill("d"),
        &format!(
            "INSERT INTO {{}}.tree SELECT n, 'x', IF(n % 5 = 1, NULL, n - 1) FROM {}",
            numbers(40)
        ),
    ]);
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn deep_cascades_are_complete_on_every_path() {
    let mut cluster = family("deepall");
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    start(&mut cluster);
    cluster.await_equal();
    let cascade = |id: u32| {
        format!(
            "DELETE FROM {{}}.a WHERE id = {id}; DELETE FROM {{}}.tree WHERE id = {}",
            id * 5 + 1
        )
    };
    cluster.on_source(&[&cascade(1), "UPDATE {}.a SET id = 100 WHERE id = 20"]);
    cluster.await_equal();

    // In a transaction with a conflict, and in a large one.
    cluster.on_target(&["DELETE FROM {}.d WHERE id = 40"]);
    cluster.on_source(&["BEGIN", "UPDATE {}.d SET v = 'y' WHERE id = 40", &cascade(2), "COMMIT"]);
    let many = format!("INSERT INTO {{}}.d SELECT 100 + n, 'x', 3 + n % 2 FROM {}", numbers(12_000));
    cluster.on_source(&["BEGIN", &many, &cascade(3), "COMMIT"]);
    cluster.on_source(&[
        "SET SESSION binlog_row_image = MINIMAL, binlog_row_value_options = PARTIAL_JSON",
        &cascade(4),
        "UPDATE {}.a SET id = 101, doc = JSON_SET(doc, '$.n', 0) WHERE id = 21",
    ]);
    cluster.await_equal();

    cluster.cli(&["set", &cluster.job.name, "apply.check=image"]);
    cluster.on_target(&["UPDATE {}.a SET v = 'different' WHERE id = 6"]);
    cluster.on_source(&[&cascade(5), &cascade(6)]);
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn deep_cascades_are_complete_in_a_wider_table() {
    let mut cluster = TestCluster::builder("deepwide")
        .tables(&["tree"])
        .private_source(NATIVE)
        .build();
    let key = "FOREIGN KEY (up) REFERENCES {}.tree (id) ON DELETE CASCADE";
    cluster.on_source(&[
        &format!("ALTER TABLE {{}}.tree ADD up INT, ADD {key}"),
        "INSERT INTO {}.tree VALUES (1, 'x', NULL), (2, 'x', 1), (3, 'x', 2), (4, 'x', 3), (5, 'x', NULL)",
    ]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        &format!("CREATE TABLE {{}}.tree (extra INT DEFAULT 7, id INT PRIMARY KEY, v LONGTEXT, up INT, {key})"),
    ]);
    start(&mut cluster);
    cluster.on_source(&["DELETE FROM {}.tree WHERE id = 1"]);
    until("the tree is deleted", || {
        (cluster.target_number("SELECT COUNT(*) FROM {}.tree") == 1).then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn deep_cascades_are_complete_without_row_events() {
    let mut cluster = family("deepsql");
    let target = servers::start("deepsqlsink", &["--replica-skip-errors=1062"]);
    cluster.peers.add("one", "dc1", &[]);
    let file = edited_file(&cluster, |text| accounts::at_server(text, servers().target, target));
    cluster.start_job_from(&file);
    cluster.on_source(&["DELETE FROM {}.a WHERE id = 1", "DELETE FROM {}.tree WHERE id = 1"]);
    let counts = "SELECT CONCAT((SELECT COUNT(*) FROM {}.d), ' ', (SELECT COUNT(*) FROM {}.tree))";
    until("the cascades are complete", || {
        (cluster.text(&target, counts) == "39 35").then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn stored_generated_columns_hold_the_values_of_any_source_time_zone() {
    let mut cluster = TestCluster::builder("zones").tables(&["t", "keyed"]).build();
    let insert = |table: &str, from: u32| {
        format!(
            "INSERT INTO {{}}.{table} (id, at) SELECT {from} + n, FROM_UNIXTIME(1700000000 + n * 1000) FROM {}",
            numbers(300)
        )
    };
    let columns = "ADD at TIMESTAMP NULL, ADD day DATE AS (DATE(at)) STORED NOT NULL";
    cluster.on_source(&[
        "SET time_zone = '+08:00'",
        &format!("ALTER TABLE {{}}.t {columns}"),
        &format!("ALTER TABLE {{}}.keyed {columns}, DROP PRIMARY KEY, ADD PRIMARY KEY (id, day)"),
        &insert("t", 0),
        &insert("keyed", 0),
    ]);
    start(&mut cluster);
    cluster.await_equal();
    cluster.on_source(&["SET time_zone = '-03:30'", &insert("t", 1000), &insert("keyed", 1000)]);
    cluster.on_source(&[
        "SET time_zone = '+08:00'",
        "UPDATE {}.t SET at = at + INTERVAL 5 HOUR WHERE id % 3 = 0",
        "UPDATE {}.keyed SET v = 'x' WHERE id < 100",
        "DELETE FROM {}.keyed WHERE id % 2 = 0",
    ]);
    // After a change of time zone, the rows are applied one at a time, with several round trips each.
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn value_that_causes_a_functional_index_warning_is_replicated() {
    let mut cluster = TestCluster::builder("warned").tables(&["t"]).build();
    cluster.on_source(&[
        "SET sql_mode = ''",
        "ALTER TABLE {}.t ADD code VARCHAR(9), ADD KEY ((CAST(code AS SIGNED)))",
        "INSERT INTO {}.t VALUES (1, 'x', '1x'), (2, 'x', '2x')",
    ]);
    start(&mut cluster);
    cluster.on_source(&[
        "SET sql_mode = ''",
        "INSERT INTO {}.t VALUES (3, 'x', '3x')",
        "UPDATE {}.t SET code = '4x' WHERE id = 1",
        "DELETE FROM {}.t WHERE id = 2",
    ]);
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn excluded_virtual_column_is_not_read() {
    let cluster = TestCluster::builder("unread").tables(&["t"]).one_peer().build();
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a')",
        "ALTER TABLE {}.t ADD x JSON AS (JSON_EXTRACT(v, '$.a')) VIRTUAL",
    ]);
    let file = edited_file(&cluster, |text| {
        text.replace("table = \"t\"\n", "table = \"t\"\ncolumns = [\"id\", \"v\"]\n")
    });
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    cluster.await_rows(servers().target, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn oversized_json_decimals_keep_their_digits() {
    let mut cluster = TestCluster::builder("decimals").tables(&["t"]).build();
    let digits = "123456789".repeat(9);
    let values = [
        "1/3/7/11/13".to_owned(),
        "-1/3/7/11/13".to_owned(),
        "CAST(123456789012345678.5 AS DECIMAL(36,18)) * CAST(-123456789012345678.25 AS DECIMAL(36,18))".to_owned(),
        format!("0.{}", &digits[..35]),
        format!("-{}.{}", &digits[..36], &digits[..36]),
        format!("-{}", &digits[..70]),
        format!(".{digits}"),
    ];
    let insert = |id: usize, value: &String| format!("INSERT INTO {{}}.t VALUES ({id}, '', JSON_OBJECT('v', {value}))");
    cluster.on_source(&["ALTER TABLE {}.t ADD doc JSON"]);
    (0..)
        .zip(&values)
        .for_each(|(id, value)| cluster.on_source(&[&insert(id, value)]));
    start(&mut cluster);
    (100..)
        .zip(&values)
        .for_each(|(id, value)| cluster.on_source(&[&insert(id, value)]));
    cluster.await_equal();
}

/// The kinds of row event in the binlog of `server` for table `t`, without repetitions.
fn logged_kinds(cluster: &TestCluster, server: Server) -> Vec<String> {
    type Event = (String, u64, String, u64, u64, Vec<u8>);
    cluster.runtime.block_on(async {
        let (mut conn, mut kinds, mut is_ours) = (server.conn().await, Vec::new(), false);
        let files: Vec<(String, u64, String)> = conn.query("SHOW BINARY LOGS").await.unwrap();
        for (file, ..) in files {
            let events: Vec<Event> = conn.query(format!("SHOW BINLOG EVENTS IN '{file}'")).await.unwrap();
            for (_, _, kind, _, _, info) in events {
                match kind.as_str() {
                    "Table_map" => is_ours = String::from_utf8_lossy(&info).contains(&cluster.expand("({}.t)")),
                    _ if is_ours && kind.ends_with("_rows") => kinds.push(kind),
                    _ => {}
                }
            }
        }
        conn.disconnect().await.unwrap();
        kinds.dedup();
        kinds
    })
}

fn add_unique_key_and_json(cluster: &TestCluster) {
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD u INT UNIQUE, ADD doc JSON",
        &format!("INSERT INTO {{}}.t SELECT n, 'x', n, JSON_ARRAY(n) FROM {}", numbers(100)),
    ]);
}

/// Each kind of update, of one row and of many; each arrives before the next is sent.
fn update_in_every_way(cluster: &TestCluster) {
    for update in [
        "UPDATE {}.t SET v = 'y' WHERE id = 1",
        "UPDATE {}.t SET v = 'z'",
        "UPDATE {}.t SET doc = JSON_ARRAY(0) WHERE id = 2",
        "UPDATE {}.t SET doc = CAST('[3.0]' AS JSON), v = 'w' WHERE id = 3",
        "UPDATE {}.t SET u = u + 1 ORDER BY u DESC",
        "BEGIN; UPDATE {}.t SET u = 0 WHERE id = 1; UPDATE {}.t SET u = 2 WHERE id = 2; UPDATE {}.t SET u = 3 WHERE id = 1; COMMIT",
        "UPDATE {}.t SET id = 200 WHERE id = 100",
        "UPDATE {}.t SET id = id + 1 ORDER BY id DESC",
    ] {
        cluster.on_source(&[update]);
        cluster.await_equal();
    }
}

#[test]
#[ignore = "needs MySQL"]
fn target_logs_updates_as_updates() {
    for (word, extra) in [("updkey", ""), ("updimage", IMAGE_CHECK)] {
        let mut cluster = TestCluster::builder(word).tables(&["t"]).build();
        cluster.job.extra = extra.into();
        add_unique_key_and_json(&cluster);
        start(&mut cluster);
        update_in_every_way(&cluster);
        assert_eq!(
            logged_kinds(&cluster, servers().target),
            ["Write_rows", "Update_rows"],
            "{word}"
        );
    }
}

#[test]
#[ignore = "needs MySQL"]
fn update_of_a_missing_row_does_not_overwrite_a_unique_key_match() {
    let mut cluster = TestCluster::builder("updother").tables(&["t"]).build();
    add_unique_key_and_json(&cluster);
    start(&mut cluster);
    cluster.on_target(&["UPDATE {}.t SET id = 500 WHERE id = 1"]);
    cluster.on_source(&["UPDATE {}.t SET v = 'y' WHERE id <= 2"]);
    cluster.await_state("paused");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE v = 'y'"), 0);
}

fn savepoints(cluster: &TestCluster) -> u64 {
    cluster.runtime.block_on(servers().target.status("Com_savepoint"))
}

#[test]
#[ignore = "needs MySQL"]
fn two_way_keeps_updates_and_isolates_a_concurrent_change() {
    const ROWS: usize = 12_000;
    let sites = TestCluster::builder("updpair").site_tables().one_peer().build();
    let cluster = &sites;
    add_unique_key_and_json(cluster);
    for (from, start) in [(0, "snapshot"), (1, "now")] {
        let sink = format!(
            "loop = \"guard\"\nreverse_job = \"{}-{from}\"\non_conflict = \"newest\"",
            1 - from
        );
        sites.start_job_from(&sites.site_job_file_with((from, &format!("start = \"{start}\"")), (1 - from, &sink), ""));
    }
    update_in_every_way(cluster);
    assert_eq!(logged_kinds(cluster, servers().target), ["Write_rows", "Update_rows"]);
    cluster.on_source(&[&format!("INSERT INTO {{}}.t (id) SELECT 1000 + n FROM {}", numbers(ROWS))]);
    cluster.await_equal();
    let before = savepoints(cluster);
    for job in ["0-1", "1-0"] {
        sites.cli(&["stop", job, "--fence"]);
    }
    sites.on_site(1, &["UPDATE {}.t SET v = 'older' WHERE id = 5000"]);
    sites.on_site(0, &["UPDATE {}.t SET v = 'newer'"]);
    for job in ["0-1", "1-0"] {
        sites.cli(&["resume", job]);
    }
    cluster.await_equal();
    assert_eq!(
        logged_kinds(cluster, servers().target),
        ["Write_rows", "Update_rows"].repeat(2)
    );
    let used = savepoints(cluster) - before;
    assert!(used < ROWS as u64 / 10, "{used} savepoints");
}

#[test]
#[ignore = "needs MySQL"]
fn large_transaction_with_conflicts_finishes_without_a_takeover() {
    const ROWS: usize = 25_000;
    let mut cluster = TestCluster::builder("largeconflict").tables(&["t"]).build();
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    cluster.on_source(&[&format!("INSERT INTO {{}}.t SELECT n, 'x' FROM {}", numbers(ROWS))]);
    let port = servers().target.port;
    let line = cluster.runtime.block_on(Line::delayed(port, Duration::from_millis(10)));
    cluster.peers.add("one", "dc1", &[]);
    let file = edited_file(&cluster, |text| {
        text.replace(&format!("port = {port}\n"), &format!("port = {}\n", line.port))
    });
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let epoch = format!("SELECT MAX(epoch) FROM {}.fence", cluster.schema.meta);
    let (epoch_before, savepoints_before) = (cluster.target_number(&epoch), savepoints(&cluster));

    // Each conflict takes about ten round trips, so the first part outlasts the `wait_timeout` of the spare connection.
    cluster.on_target(&["DELETE FROM {}.t WHERE id BETWEEN 3001 AND 3200 OR id = 17777"]);
    cluster.on_source(&["UPDATE {}.t SET v = 'y'"]);
    let updated = || cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE v = 'y'");
    until("the transaction is committed", || (updated() == ROWS as u64).then_some(()));
    assert_eq!(cluster.target_number(&epoch), epoch_before);
    let used = savepoints(&cluster) - savepoints_before;
    assert!(used < ROWS as u64 / 10, "{used} savepoints");
}
