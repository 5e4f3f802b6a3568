//! Tables of other engines, in a general tablespace, or with names that differ only in case.

use crate::support;

use std::sync::atomic::{AtomicBool, Ordering};

use support::cluster::TestCluster;
use support::servers::servers;

use crate::support::wait::deadline;

#[test]
#[ignore = "needs MySQL"]
fn p11_tables_of_other_engines_arrive_as_innodb() {
    let mut cluster = TestCluster::builder("engines")
        .tables(&["fixed", "heap", "archive", "csv", "spaced", "plain"])
        .build();
    cluster.on_source(&[
        "DROP TABLE {}.fixed, {}.heap, {}.archive, {}.csv",
        "CREATE TABLE {}.fixed (k INT DEFAULT 1, id INT AUTO_INCREMENT, v CHAR(9), b BIT(3) DEFAULT 5, PRIMARY KEY (k, id), KEY (v)) \
         ENGINE = MyISAM ROW_FORMAT = FIXED KEY_BLOCK_SIZE = 1024 PACK_KEYS = 1 COMMENT 'a ENGINE=x'",
        "CREATE TABLE {}.heap (id INT PRIMARY KEY, v CHAR(9), KEY (v) USING HASH) ENGINE = MEMORY",
        "CREATE TABLE {}.archive (id INT AUTO_INCREMENT PRIMARY KEY, v TEXT) ENGINE = ARCHIVE",
        "CREATE TABLE {}.csv (id INT NOT NULL, v TEXT NOT NULL) ENGINE = CSV",
        "CREATE TABLESPACE {}_space",
        "ALTER TABLE {}.spaced TABLESPACE {}_space",
    ]);
    let insert = |values: &str| {
        for table in ["fixed", "heap", "archive", "csv", "spaced"] {
            cluster.on_source(&[&format!("INSERT INTO {{}}.{table} (id, v) VALUES {values}")]);
        }
    };
    insert("(1, 'a'), (2, 'b')");
    cluster.peers.add("one", "dc1", &[]);
    let submitted = cluster.submit().to_string();
    assert!(submitted.contains("engine MyISAM"), "{submitted}");
    cluster.await_state("streaming");
    cluster.on_source(&[
        "INSERT INTO {}.archive VALUES (3, 'c')",
        "UPDATE {}.csv SET v = 'x' WHERE id = 1",
        "DELETE FROM {}.heap WHERE id = 2",
        "BEGIN; INSERT INTO {}.fixed (v) VALUES ('stays'); INSERT INTO {}.plain VALUES (1, 'goes'); ROLLBACK",
        "BEGIN; SAVEPOINT s; UPDATE {}.fixed SET b = 2; INSERT INTO {}.plain VALUES (2, 'goes'); ROLLBACK TO s; \
         INSERT INTO {}.plain VALUES (3, 'stays'); COMMIT",
        "ALTER TABLE {}.fixed ADD c INT",
        "INSERT INTO {}.fixed (v, c) VALUES ('altered', 1)",
    ]);
    cluster.await_equal();
    let others = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{}' AND engine <> 'InnoDB'";
    assert_eq!(cluster.target_number(others), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_myisam_tables_are_copied_while_they_are_written() {
    let cluster = TestCluster::builder("busyisam")
        .tables(&["keyed", "keyless"])
        .one_peer()
        .build();
    cluster.on_source(&[
        "ALTER TABLE {}.keyed ENGINE = MyISAM",
        "ALTER TABLE {}.keyless DROP PRIMARY KEY, ENGINE = MyISAM",
        "INSERT INTO {}.keyed WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 100) \
         SELECT a.i * 100 + b.i, 'a' FROM n AS a, n AS b",
        "INSERT INTO {}.keyless SELECT * FROM {}.keyed",
    ]);
    let is_copied = AtomicBool::new(false);
    let (source, base, runtime) = (cluster.source, &cluster.schema.base, cluster.runtime.handle());
    std::thread::scope(|threads| {
        threads.spawn(|| {
            let started = std::time::Instant::now();
            for round in (0..).take_while(|_| !is_copied.load(Ordering::Relaxed) && started.elapsed() < deadline()) {
                let write = |n: u32| {
                    let id = round * 100 + n;
                    format!(
                        "INSERT INTO {base}.keyless VALUES ({id}, 'new'); INSERT INTO {base}.keyed VALUES ({id} + 20000, 'new'); \
                         UPDATE {base}.keyed SET v = '{id}' WHERE id = {id} * 37 % 10000; DO SLEEP(0.002)"
                    )
                };
                runtime.block_on(source.run(&[&(0..100).map(write).collect::<Vec<_>>().join("; ")]));
            }
        });
        cluster.start_job();
        is_copied.store(true, Ordering::Relaxed);
    });
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn blackhole_source_and_myisam_target_tables_are_refused() {
    let cluster = TestCluster::builder("norows").tables(&["hole", "t"]).one_peer().build();
    cluster.on_source(&["ALTER TABLE {}.hole ENGINE = BLACKHOLE"]);
    cluster.on_target(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT) ENGINE = MyISAM",
    ]);
    let refusal = cluster.peers.any().json(&["submit", &cluster.file()]).unwrap_err();
    assert!(
        refusal.contains("engine BLACKHOLE") && refusal.contains("engine MyISAM"),
        "{refusal}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p11_table_names_differing_in_case_stay_distinct() {
    let cluster = TestCluster::streaming("case", &["Stock", "stock"]);
    cluster.on_source(&[
        "INSERT INTO {}.Stock VALUES (1, 'upper')",
        "INSERT INTO {}.stock VALUES (1, 'lower')",
        "ALTER TABLE {}.Stock ADD c INT",
        "TRUNCATE {}.stock",
        "INSERT INTO {}.stock VALUES (2, 'lower')",
    ]);
    cluster.await_same_schema();
    assert_eq!(cluster.text(&servers().target, "SELECT v FROM {}.Stock"), "upper");
}
