//! Any table is copied, whatever its size, its key and the application's writes (P16).

use std::time::Duration;

use crate::support::cluster::TestCluster;
use crate::support::servers::{self, Server};
use crate::support::writer::Writer;

/// Returns a derived table with the numbers `n` from 1 to `count`, at most 100,000.
fn numbers(count: u32) -> String {
    let digits = "(SELECT 0 d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 UNION SELECT 6 UNION SELECT 7 \
        UNION SELECT 8 UNION SELECT 9)";
    format!(
        "(SELECT 1 + a.d + 10 * b.d + 100 * c.d + 1000 * d.d + 10000 * e.d AS n FROM {digits} a, {digits} b, {digits} c, {digits} d, \
         {digits} e HAVING n <= {count}) numbers"
    )
}

/// Returns a cluster whose job has these tables, which the test must create.
fn cluster_on(source: Server, word: &str, tables: &[&str]) -> TestCluster {
    let cluster = TestCluster::builder(word).tables(tables).source(source).one_peer().build();
    cluster.on_source(&["USE {}", &format!("DROP TABLE {}", tables.join(", "))]);
    cluster
}

/// Runs the job, and keeps writing until its copy has ended. A job suspends its copy while it lags, which a busy machine can make
/// permanent, so the writer pauses for that time.
fn copy_under_writes(cluster: &TestCluster, pause: Duration, statement: fn(u64) -> String) {
    let writer = Writer::start(cluster.source, &cluster.schema.base, pause, statement);
    cluster.submit();
    cluster.await_progress("the copy has ended", |status| {
        writer.pause_after(if status["copy"]["held"].is_null() { u64::MAX } else { 0 });
        status["state"] == "streaming"
    });
    writer.stop();
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p16_large_keyless_table_is_copied_and_resynchronized_in_bounded_memory() {
    let cluster = cluster_on(servers::start_series("8.0", "largebag", &[]), "largebag", &["log"]);
    cluster.on_source(&[
        "CREATE TABLE {}.log (n INT, v BLOB, KEY (n))",
        &format!("INSERT INTO {{}}.log SELECT n, REPEAT(MD5(n), 256) FROM {}", numbers(10_000)),
    ]);
    copy_under_writes(&cluster, Duration::from_millis(2), |n| match n % 3 {
        0 => format!("DELETE FROM log WHERE n = {n}"),
        1 => format!("UPDATE log SET v = 'changed' WHERE n = {}", 10_000 - n % 10_000),
        _ => "INSERT INTO log VALUES (0, 'same')".into(),
    });
    // These rows are spread over more buckets than one pass can hold.
    cluster.on_target(&[
        "DELETE FROM {}.log WHERE n % 500 = 1",
        "INSERT INTO {}.log VALUES (-1, 'stale'), (0, 'same')",
    ]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_equal();
    let peak = cluster.peers.any().peak_mib();
    assert!(peak < 250, "{peak} MiB");
}

#[test]
#[ignore = "needs MySQL"]
fn p16_keyless_myisam_table_is_copied_from_mariadb_under_inserts() {
    let cluster = cluster_on(
        servers::start_series("mariadb-11", "myisambag", &[]),
        "myisambag",
        &["log", "events"],
    );
    cluster.on_source(&[
        "CREATE TABLE {}.log (n INT, v VARCHAR(200)) ENGINE = MyISAM",
        "CREATE TABLE {}.events (n INT, v VARCHAR(200))",
        &format!("INSERT INTO {{}}.log SELECT n, REPEAT(MD5(n), 5) FROM {}", numbers(20_000)),
        "INSERT INTO {}.events SELECT * FROM {}.log",
    ]);
    copy_under_writes(&cluster, Duration::ZERO, |n| {
        format!(
            "INSERT INTO {} VALUES ({n}, 'new')",
            if n % 2 == 0 { "log" } else { "events" }
        )
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p16_cascades_never_starve_a_copy() {
    let tables = ["parent", "child", "bag", "pair", "tree", "team", "member"];
    let mut cluster = cluster_on(servers::start_series("8.0", "cascading", &[]), "cascading", &tables);
    let rows = numbers(6000);
    let filled = |table: &str, values: &str| format!("INSERT INTO {table} SELECT {values}, REPEAT('x', 200) FROM {rows}");
    cluster.on_source(&[
        "USE {}",
        "SET foreign_key_checks = 0",
        "CREATE TABLE parent (id INT PRIMARY KEY, v TEXT)",
        "CREATE TABLE child (id INT PRIMARY KEY, p INT, v TEXT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        "CREATE TABLE bag (p INT, v TEXT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE SET NULL ON UPDATE CASCADE)",
        // A cascade moves these rows to another key.
        "CREATE TABLE pair (p INT PRIMARY KEY, v TEXT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        // Rows refer to rows that are copied after them.
        "CREATE TABLE tree (id INT PRIMARY KEY, up INT, v TEXT, FOREIGN KEY (up) REFERENCES tree (id) ON DELETE CASCADE)",
        "CREATE TABLE team (id INT PRIMARY KEY, head INT, v TEXT, FOREIGN KEY (head) REFERENCES member (id) ON DELETE SET NULL)",
        "CREATE TABLE member (id INT PRIMARY KEY, team INT, v TEXT, FOREIGN KEY (team) REFERENCES team (id) ON DELETE SET NULL)",
        &filled("parent", "n"),
        &filled("child", "n, 6001 - n"),
        &filled("bag", "n"),
        &filled("pair", "n"),
        &filled("tree", "n, IF(n <= 3000, 6001 - n, NULL)"),
        &filled("team", "n, 6001 - n"),
        &filled("member", "n, 6001 - n"),
    ]);
    cluster.job.extra = "[link]\nrate = \"4 MB/s\"\ncompression = \"none\"\n".into();
    copy_under_writes(&cluster, Duration::from_millis(4), |n| {
        let id = 6000 - n / 5 % 3000;
        match n % 5 {
            0 => format!("DELETE FROM parent WHERE id = {id}"),
            1 => format!("UPDATE parent SET id = -id WHERE id = {}", id - 3000),
            2 => format!("DELETE FROM tree WHERE id = {id}"),
            3 => format!("DELETE FROM team WHERE id = {id}"),
            _ => format!("DELETE FROM member WHERE id = {id}"),
        }
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p16_cascade_at_the_end_of_a_large_transaction_restarts_the_table() {
    let mut cluster = cluster_on(
        servers::start_series("8.0", "latecascade", &[]),
        "latecascade",
        &["bulk", "tree"],
    );
    cluster.on_source(&[
        "USE {}",
        "SET foreign_key_checks = 0",
        "CREATE TABLE bulk (id INT PRIMARY KEY, v TEXT)",
        "CREATE TABLE tree (id INT PRIMARY KEY, up INT, v BLOB, FOREIGN KEY (up) REFERENCES tree (id) ON DELETE CASCADE)",
        &format!(
            "INSERT INTO tree SELECT n, IF(n = 1, 60000, NULL), RANDOM_BYTES(1000) FROM {}",
            numbers(60_000)
        ),
    ]);
    cluster.job.extra = "[link]\nrate = \"2 MB/s\"\n".into();
    cluster.submit();
    cluster.await_status("rows are on the target", |status| status["copy"]["rows"].as_u64() > Some(0));
    cluster.on_source(&[
        "BEGIN",
        &format!("INSERT INTO {{}}.bulk SELECT n, REPEAT('x', 1000) FROM {}", numbers(4000)),
        "DELETE FROM {}.tree WHERE id = 60000",
        "COMMIT",
    ]);
    cluster.cli(&["set", &cluster.job.name, "link.rate=0"]);
    cluster.await_state("streaming");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p16_every_key_is_read_by_index_ranges() {
    const ROWS: u64 = 10_000;
    let keys = [
        ("k ENUM('x', 'b', 'm')", "k, id"),
        ("k SET('a', 'b', 'c', 'd', 'e', 'f', 'g', 'h')", "k, id"),
        ("k ENUM('x', 'b', 'm')", "tenant, k, id"),
        ("k INT", "k DESC, id"),
        ("k INT", "id DESC, k"),
    ];
    let tables = ["t0", "t1", "t2", "t3", "t4"];
    let mut cluster = cluster_on(
        servers::start_series("8.0", "ranges", &["--performance-schema=ON"]),
        "ranges",
        &tables,
    );
    for (table, (column, key)) in tables.iter().zip(keys) {
        cluster.on_source(&[
            &format!("CREATE TABLE {{}}.{table} (tenant INT, {column}, id INT, PRIMARY KEY ({key}))"),
            &format!(
                "INSERT INTO {{}}.{table} SELECT 7, 1 + n % 3, n FROM {}",
                numbers(ROWS as u32)
            ),
        ]);
    }
    cluster.job.extra = "[source.snapshot]\nchunk_rows = 100\n".into();
    cluster.start_job();
    cluster.await_equal();
    for table in tables {
        let sql = format!(
            "SELECT CAST(COUNT_FETCH AS CHAR) FROM performance_schema.table_io_waits_summary_by_table \
             WHERE OBJECT_SCHEMA = '{}' AND OBJECT_NAME = '{table}'",
            cluster.schema.base
        );
        let reads: u64 = cluster.source_text(&sql).parse().unwrap();
        // A hundred chunks that each scan the table would read it at least fifty times.
        assert!((ROWS..8 * ROWS).contains(&reads), "{table}: {reads} reads");
    }
}
