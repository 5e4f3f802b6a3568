//! What a target must have beside equal rows to take the source's place: counters, indexes, documents to the last bit, definitions that a server
//! takes only by the way on which the source's came about.

use crate::support;

use support::accounts;
use support::cluster::TestCluster;
use support::servers::{self, Server, servers};

/// The number that the next row of a table gets.
fn next_auto_increment(cluster: &TestCluster, server: &Server, table: &str) -> u64 {
    let name = cluster.expand(&format!("{{}}.{table}"));
    cluster.runtime.block_on(async {
        server.run(&[&format!("INSERT INTO {name} (v) VALUES ('next')")]).await;
        server.number(&format!("SELECT id FROM {name} WHERE v = 'next'")).await
    })
}

#[test]
#[ignore = "needs MySQL"]
fn auto_increment_counter_is_carried_over() {
    const TABLES: [&str; 3] = ["before", "during", "after"];
    let mut cluster = TestCluster::builder("numbers").tables(&TABLES).build();
    for table in TABLES {
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.{table} MODIFY id INT AUTO_INCREMENT"),
            &format!("INSERT INTO {{}}.{table} (v) VALUES ('1'), ('2'), ('3')"),
        ]);
    }
    cluster.on_source(&[
        "INSERT INTO {}.before (v) VALUES ('4'), ('5'), ('6')",
        "DELETE FROM {}.before WHERE id > 3",
        "SET SESSION cte_max_recursion_depth = 20000",
        "INSERT INTO {}.during (v) WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 20000) \
         SELECT HEX(RANDOM_BYTES(100)) FROM s",
    ]);
    cluster.job.extra = "[link]\nrate = \"300 KB/s\"\ncompression = \"none\"\n".into();
    cluster.peers.add("one", "dc1", &[]);
    cluster.submit();
    cluster.await_status("rows are on the target", |status| {
        status["state"] == "copying" && status["copy"]["rows"].as_u64() > Some(1000)
    });
    cluster.on_source(&[
        "INSERT INTO {}.during (v) VALUES ('a'), ('b'), ('c')",
        "DELETE FROM {}.during WHERE v IN ('a', 'b', 'c')",
    ]);
    assert_eq!(
        cluster.status()["state"],
        "copying",
        "the copy was over before anything happened"
    );
    cluster.cli(&["set", &cluster.job.name, "link.rate=0"]);
    cluster.await_state("streaming");
    cluster.on_source(&[
        "START TRANSACTION",
        "INSERT INTO {}.after (v) VALUES ('4'), ('5'), ('6')",
        "DELETE FROM {}.after WHERE id > 3",
        "COMMIT",
        "INSERT INTO {}.before (id, v) VALUES (1000000, 'the last')",
        "DELETE FROM {}.before WHERE id = 1",
    ]);
    cluster.await_equal();
    cluster.job_command("pause");
    cluster.await_state("paused");
    let next = |server: &Server| TABLES.map(|table| next_auto_increment(&cluster, server, table));
    assert_eq!(next(&servers().target), next(&cluster.source), "of {TABLES:?}");
}

#[test]
#[ignore = "needs MySQL"]
fn implicit_foreign_key_index_is_dropped_as_on_the_source() {
    let mut cluster = TestCluster::builder("implicit").tables(&["p", "c", "d", "e"]).build();
    for table in ["c", "d", "e"] {
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.{table} ADD pid INT, ADD x INT"),
            &format!("ALTER TABLE {{}}.{table} ADD CONSTRAINT {table}_p FOREIGN KEY (pid) REFERENCES {{}}.p (id)"),
        ]);
    }
    cluster.peers.add("one", "dc1", &[]);
    cluster.start_job();
    // Another one serves, and its name is free again.
    cluster.on_source(&["ALTER TABLE {}.c ADD INDEX i (pid, x)"]);
    cluster.await_equal();
    cluster.on_source(&[
        "ALTER TABLE {}.c ADD INDEX c_p (x)",
        // One of its own name takes its place; and both in one statement.
        "ALTER TABLE {}.d ADD INDEX d_p (pid, x)",
        "ALTER TABLE {}.e ADD INDEX i (pid, x), ADD INDEX e_p (x)",
        "INSERT INTO {}.p VALUES (1, 'x')",
        "INSERT INTO {}.e VALUES (1, 'x', 1, 1)",
    ]);
    cluster.await_equal();
    // One that a user made stays until a user drops it, however far ahead the source is.
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[
        "ALTER TABLE {}.d ADD INDEX mine (pid)",
        "ALTER TABLE {}.d ADD INDEX other (pid, id)",
        "ALTER TABLE {}.d DROP INDEX mine",
        "INSERT INTO {}.d VALUES (2, 'x', 1, 1)",
    ]);
    cluster.job_command("resume");
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn json_doubles_survive_a_target_that_misparses_them() {
    let mut cluster = TestCluster::builder("doubles").tables(&["t"]).build();
    let old = servers::start_series("8.0", "olddoubles", &[]);
    let rows = |from: u32| {
        format!(
            "INSERT INTO {{}}.t (id, v, j) WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 500) \
             SELECT n + {from}, 'x', JSON_ARRAY(RAND(n + {from}), JSON_OBJECT('a', RAND() * 1e25, 'b', 1.5e0)) FROM s"
        )
    };
    cluster.on_source(&["ALTER TABLE {}.t ADD j JSON", &rows(0)]);
    cluster.peers.add("one", "dc1", &[]);
    let path = cluster.file();
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, accounts::at_server(&text, servers().target, old)).unwrap();
    cluster.cli(&["submit", &path]);
    cluster.await_state("streaming");
    cluster.on_source(&[&rows(1000)]);
    for n in 0..40 {
        cluster.on_source(&[&format!(
            "INSERT INTO {{}}.t VALUES ({}, 'x', JSON_ARRAY(RAND({n})))",
            2000 + n
        )]);
    }
    let documents = |server: &Server| {
        let sql = "SELECT CONCAT(COUNT(*), ' ', SUM(CRC32(CAST(j AS CHAR)))) FROM {}.t";
        cluster.text(server, sql)
    };
    let wanted = documents(&cluster.source);
    support::wait::until("all rows are there", || documents(&old).starts_with("1040 ").then_some(()));
    assert_eq!(documents(&old), wanted);
}

#[test]
#[ignore = "needs MySQL"]
fn copy_creates_tables_that_need_several_statements() {
    let cluster = TestCluster::builder("stepwise")
        .tables(&["a", "b", "c", "e"])
        .one_peer()
        .build();
    cluster.on_source(&[
        "ALTER TABLE {}.b ADD k VARCHAR(10) CHARACTER SET latin1 NOT NULL DEFAULT '', ADD UNIQUE KEY (k)",
        "ALTER TABLE {}.a ADD k VARCHAR(10) CHARACTER SET latin1, ADD CONSTRAINT a_b FOREIGN KEY (k) REFERENCES {}.b (k)",
        "ALTER TABLE {}.c ADD k VARCHAR(10) CHARACTER SET latin1, ADD CONSTRAINT c_b FOREIGN KEY (k) REFERENCES {}.b (k)",
        "SET SESSION foreign_key_checks = 0, sql_mode = ''",
        "ALTER TABLE {}.a MODIFY k VARCHAR(10) CHARACTER SET utf8mb4",
        "ALTER TABLE {}.c MODIFY k VARCHAR(10) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        "ALTER TABLE {}.e ADD w ENUM('x', 'y', 'x')",
        "INSERT INTO {}.b VALUES (1, 'x', 'one')",
        "INSERT INTO {}.a VALUES (1, 'x', 'one')",
        "INSERT INTO {}.e VALUES (1, 'x', 'y')",
    ]);
    cluster.start_job();
    cluster.await_equal();
}
