//! A job that runs gets other tables: those that come or change are copied, all others stream on, and both sides end equal.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::cluster::TestCluster;
use support::servers::servers;
use support::traffic::Traffic;
use support::wait::{has_applied, until};

use crate::support;

const JOB: &str = "living";
/// Rows of the table that comes into a running job.
const ROWS: u64 = 60_000;

/// A streaming job over the first `count` of these tables, on four peers in two sites. `extra` is appended to the job file.
fn streaming(tables: &[&str], count: usize, extra: &str) -> TestCluster {
    let columns = "id BIGINT AUTO_INCREMENT PRIMARY KEY, v DOUBLE, pad VARCHAR(200)";
    let mut cluster = TestCluster::builder(JOB)
        .tables(tables)
        .columns(columns)
        .two_sites(2, 2)
        .build();
    cluster.job.extra = extra.to_owned();
    cluster.submit_tables(&tables[..count]);
    cluster.await_state("streaming");
    cluster
}

/// Waits until this version of the job has copied its tables and caught up.
fn await_version(cluster: &TestCluster, version: u64, tables: &[&str]) {
    cluster.await_progress("the version is copied", |status| {
        status["version"] == version && status["state"] == "streaming"
    });
    cluster.await_caught_up(tables);
}

fn fill(cluster: &TestCluster, table: &str, rows: u64) {
    cluster.on_source(&[&format!(
        "SET SESSION cte_max_recursion_depth = 1000000; INSERT INTO {{}}.{table} (v, pad) WITH RECURSIVE n (i) AS \
         (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) SELECT i, REPEAT('x', 150) FROM n"
    )]);
}

/// Changes rows of one table all over its keys until told to stop.
struct Writers {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<u64>,
}

impl Writers {
    async fn on(cluster: &TestCluster, table: &str) -> Self {
        let (stop, name) = (Arc::new(AtomicBool::new(false)), format!("{}.{table}", cluster.schema.base));
        let is_over = stop.clone();
        let mut conn = servers().source.conn().await;
        let task = tokio::spawn(async move {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                let id = count * 7919 % ROWS;
                for sql in [
                    format!("UPDATE {name} SET v = v + 1 WHERE id = {id}"),
                    format!("DELETE FROM {name} WHERE id = {}", (id + 31) % ROWS),
                    format!("INSERT INTO {name} (v) VALUES ({count})"),
                    format!(
                        "UPDATE IGNORE {name} SET id = {} WHERE id = {}",
                        ROWS * 2 + count,
                        (id + 17) % ROWS
                    ),
                ] {
                    conn.query_drop(&sql).await.expect(&sql);
                }
                count += 1;
                tokio::time::sleep(Duration::from_millis(5)).await;
                support::traffic::pace().await;
            }
            count
        });
        Self { stop, task }
    }

    async fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("writes")
    }
}

#[test]
#[ignore = "needs MySQL"]
fn adding_a_table_does_not_interrupt_the_others() {
    let names: Vec<String> = (1..20).map(|number| format!("t{number}")).collect();
    let mut tables = vec!["t"];
    tables.extend(names.iter().map(String::as_str));
    tables.push("added");
    let cluster = streaming(&tables, 20, "");
    fill(&cluster, "added", ROWS);
    let traffic = cluster.runtime.block_on(Traffic::start(&cluster.schema));
    let writers = cluster.runtime.block_on(Writers::on(&cluster, "added"));

    let plan = cluster.cli(&["plan", &cluster.file_of(&tables)]);
    assert_eq!(
        (&plan["result"], &plan["differences"][0]["impact"]),
        (&"update".into(), &"copy_tables".into())
    );
    let effects = |wanted: &str| {
        plan["tables"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|table| table["effect"] == wanted)
            .count()
    };
    assert_eq!((effects("stays"), effects("comes")), (20, 1), "{plan:#}");

    cluster.runtime.block_on(traffic.await_new_row());
    let epoch = cluster.target_number("SELECT epoch FROM {}_meta.fence");
    cluster.cli(&["submit", "--update", &cluster.file_of(&tables)]);
    cluster.await_progress("the version is copied", |status| {
        status["version"] == 2 && status["state"] == "streaming" && status["copy"]["tables"] == 21
    });
    cluster.runtime.block_on(traffic.await_new_row());
    cluster.runtime.block_on(writers.end());
    cluster.runtime.block_on(traffic.end());
    await_version(&cluster, 2, &tables);
    let copied = cluster.target_number("SELECT SUM(rows_copied) FROM {}_meta.copy WHERE table_name <> 'added'");
    assert_eq!(copied, 0, "no row of another table was copied");
    assert_eq!(
        cluster.target_number("SELECT epoch FROM {}_meta.fence"),
        epoch,
        "the sink's task went on"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn added_and_resynced_tables_survive_a_sink_crash() {
    let mut cluster = streaming(&["t", "added"], 1, "[link]\nrate = \"1 MB/s\"\n");
    fill(&cluster, "added", ROWS);
    let writers = cluster.runtime.block_on(Writers::on(&cluster, "added"));
    cluster.cli(&["submit", "--update", &cluster.file_of(&["t", "added"])]);
    kill_sink_in_copy(&mut cluster);
    cluster.runtime.block_on(writers.end());
    await_version(&cluster, 2, &["t", "added"]);

    // Somebody damages the target, so that the next change does not fit. The table is never empty while it is resynchronized.
    cluster.on_target(&["DELETE FROM {}.added WHERE id % 3 = 0; UPDATE {}.added SET v = -1 WHERE id % 3 = 1"]);
    cluster.on_target(&["INSERT INTO {}.added (id, v) VALUES (1000000000, 1), (-5, 1)"]);
    let before = cluster.target_number("SELECT COUNT(*) FROM {}.added");
    let writers = cluster.runtime.block_on(Writers::on(&cluster, "added"));
    cluster.await_progress("a row does not fit", |status| status["state"] == "paused");
    let table = format!("{}.added", cluster.schema.base);
    cluster.cli(&["resync", JOB, "--table", &table, "--yes"]);
    cluster.cli(&["resume", JOB]);
    kill_sink_in_copy(&mut cluster);
    let meanwhile = cluster.target_number("SELECT COUNT(*) FROM {}.added");
    assert!(
        meanwhile > before / 2,
        "{meanwhile} rows of {before} while the table is resynchronized"
    );
    cluster.runtime.block_on(writers.end());
    await_version(&cluster, 3, &["t", "added"]);
}

/// Kills the peer that runs the sink when some rows of `added` are copied and others are not.
fn kill_sink_in_copy(cluster: &mut TestCluster) {
    let status = cluster.await_progress("some rows are copied", |status| {
        let tables = status["copy"]["tables_detail"].as_array();
        let is_begun = |table: &Value| {
            table["table"] == "added" && table["rows"] != 0 && (table["state"] == "copying" || table["state"] == "resyncing")
        };
        tables.is_some_and(|tables| tables.iter().any(is_begun))
    });
    let name = status["sink"]["peer"].as_str().unwrap().to_owned();
    cluster.peers.peer_mut(&name).kill();
    let seed = cluster.peers.any().run_field("peer");
    cluster.peers.peer_mut(&name).restart(Some(&seed));
    cluster.on_source(&["INSERT INTO {}.t (v) VALUES (1)"]);
}

#[test]
#[ignore = "needs MySQL"]
fn remapped_tables_are_recopied_and_removed_tables_keep_their_rows() {
    let mut cluster = streaming(&["t", "gone", "filtered", "cut", "moved"], 5, "");
    for table in ["t", "gone", "filtered", "cut", "moved"] {
        fill(&cluster, table, 100);
    }
    await_version(&cluster, 1, &["t", "gone", "filtered", "cut", "moved"]);
    let rules = "[[tables]]\nschema = \"{}\"\ntable = \"filtered\"\nwhere = \"v <= 10\"\n\
                 [[tables]]\nschema = \"{}\"\ntable = \"cut\"\ncolumns = [\"id\", \"v\"]\n\
                 [[tables]]\nschema = \"{}\"\ntable = \"moved\"\nto = { table = \"arrived\" }\n";
    cluster.job.extra = cluster.expand(rules);
    let plan = cluster.cli(&["plan", &cluster.file_of(&["t"])]);
    let effect = |table: &str| {
        let name = format!("{}.{table}", cluster.schema.base);
        let tables = plan["tables"].as_array().unwrap();
        tables.iter().find(|table| table["source"] == name.as_str()).unwrap()["effect"].clone()
    };
    assert_eq!(
        ["t", "gone", "filtered", "cut", "moved"].map(effect),
        ["stays", "leaves", "copied_again", "copied_again", "copied_again"]
    );
    cluster.cli(&["submit", "--update", &cluster.file_of(&["t"])]);
    cluster.await_progress("the version is copied", |status| {
        status["version"] == 2 && status["state"] == "streaming" && status["copy"]["tables"] == 4
    });
    for table in ["t", "gone", "filtered", "cut", "moved"] {
        cluster.on_source(&[&format!("INSERT INTO {{}}.{table} (v) VALUES (1), (1000)")]);
    }
    cluster.await_caught_up(&["t"]);
    for (table, rows) in [
        ("t", 102),
        ("gone", 100),
        ("filtered", 11),
        ("cut", 102),
        ("moved", 100),
        ("arrived", 102),
    ] {
        let found = cluster.target_number(&format!("SELECT COUNT(*) FROM {{}}.{table}"));
        assert_eq!(found, rows, "{table}");
    }
    let columns = "SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = '{}' AND table_name = 'cut'";
    assert_eq!(cluster.target_number(columns), 2);

    // What is there of `gone` would be in the way of its copy: nothing is changed, and the job goes on.
    let refused = cluster.refusal(&["revert", JOB, "1"]);
    assert!(refused.contains("PEER1824") && refused.contains("gone"), "{refused}");
    cluster.on_target(&["DROP TABLE {}.gone; DROP TABLE {}.moved"]);
    cluster.cli(&["revert", JOB, "1"]);
    cluster.await_progress("the first version is copied", |status| {
        status["version"] == 3 && status["state"] == "streaming" && status["copy"]["tables"] == 5
    });
    await_version(&cluster, 3, &["t", "gone", "filtered", "cut", "moved"]);
}

#[test]
#[ignore = "needs MySQL"]
fn existing_rows_follow_the_existing_table_policy() {
    let mut cluster = TestCluster::builder("existing").tables(&["t"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
    ]);
    for (existing, before, after) in [
        ("truncate", "SELECT 1", "1a,2b"),
        ("drop", "ALTER TABLE {}.t DROP COLUMN v", "1a,2b"),
        ("merge", "SELECT 1", "1a,2b,9old"),
    ] {
        cluster.on_target(&["REPLACE INTO {}.t VALUES (2, 'old'), (9, 'old')", before]);
        cluster.job.sink = format!("existing_table = \"{existing}\"\n");
        let checked = cluster.cli(&["check", &cluster.file()]).to_string();
        assert!(
            checked.contains("3 existing rows") || checked.contains("2 existing rows"),
            "{checked}"
        );
        cluster.start_job();
        let rows = cluster.text(&servers().target, "SELECT GROUP_CONCAT(id, v ORDER BY id) FROM {}.t");
        assert_eq!(rows, after, "{existing}");
        cluster.cli(&["purge", &cluster.job.name, "--yes"]);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn dropped_table_may_have_an_unrelated_foreign_key_of_the_same_name() {
    let mut cluster = TestCluster::builder("namesake").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.a (id INT PRIMARY KEY)",
        "CREATE TABLE {}.c (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES {}.a (id))",
        "INSERT INTO {}.a VALUES (1)",
        "INSERT INTO {}.c VALUES (2, 1)",
    ]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.a (id INT PRIMARY KEY)",
        "CREATE TABLE {}.q (k INT PRIMARY KEY)",
        "CREATE TABLE {}.c (id INT PRIMARY KEY, q INT, FOREIGN KEY (q) REFERENCES {}.q (k))",
    ]);
    cluster.job.sink = "existing_table = \"drop\"\n".into();
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    assert_eq!(cluster.target_number("SELECT a FROM {}.c"), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn target_table_may_have_extra_and_wider_columns() {
    let cluster = TestCluster::builder("wider").tables(&["t"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b'), (3, 'c')"]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id BIGINT PRIMARY KEY, note VARCHAR(9) NOT NULL DEFAULT 'own', v LONGTEXT)",
    ]);
    cluster.start_job();
    cluster.on_source(&[
        "UPDATE {}.t SET v = 'changed' WHERE id = 1",
        "DELETE FROM {}.t WHERE id = 2",
        "ALTER TABLE {}.t ADD COLUMN n INT",
        "INSERT INTO {}.t VALUES (4, 'd', 7)",
        "UPDATE {}.t SET n = 8 WHERE id = 3",
    ]);
    let rows = "SELECT GROUP_CONCAT(id, v, IFNULL(n, '-') ORDER BY id) FROM {}.t";
    let expected = cluster.text(&servers().source, rows);
    let executed = cluster.runtime.block_on(servers().source.executed());
    cluster.await_status("the target has everything", |status| has_applied(status, &executed));
    assert_eq!(cluster.text(&servers().target, rows), expected);
    let kept = "SELECT GROUP_CONCAT(DISTINCT note) FROM {}.t";
    assert_eq!(cluster.text(&servers().target, kept), "own", "its own column stays");
}

#[test]
#[ignore = "needs MySQL"]
fn adding_a_shard_keeps_the_other_shards_rows() {
    let mut cluster = TestCluster::builder("shards").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.a (id INT PRIMARY KEY, v TEXT)",
        "CREATE TABLE {}.b (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.a VALUES (1, 'a')",
        "INSERT INTO {}.b VALUES (11, 'b')",
    ]);
    let rule = |table: &str, more: &str| {
        format!("[[tables]]\nschema = \"{{}}\"\ntable = \"{table}\"\nto = {{ table = \"every\" }}\n{more}\n")
    };
    // Rows that nobody of the job brought would go.
    cluster.job.sink = "existing_table = \"truncate\"\n".to_owned();
    let first = rule("a", "where = \"id < 10\"");
    cluster.job.extra = cluster.expand(&first);
    cluster.start_job();
    let with_second = format!("{first}{}", rule("b", "where = \"id >= 10\"\nmerge = true"));
    cluster.job.extra = cluster.expand(&with_second);
    cluster.cli(&["submit", &cluster.file(), "--update"]);
    cluster.await_status("the second shard is copied", |status| {
        status["version"] == 2 && status["state"] == "streaming" && status["copy"]["tables"] == 2
    });
    let rows = "SELECT GROUP_CONCAT(id, v ORDER BY id) FROM {}.every";
    assert_eq!(cluster.text(&servers().target, rows), "1a,11b");

    // The first one does not say `merge`, and shares its table all the same.
    cluster.on_target(&["UPDATE {}.every SET v = 'x'"]);
    for (table, expected) in [("{}.a", "1a,11x"), ("{}.b", "1a,11b")] {
        cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand(table), "--yes"]);
        until("the shard is resynchronized", || {
            (cluster.text(&servers().target, rows) == expected).then_some(())
        });
    }
}

#[test]
#[ignore = "needs MySQL"]
fn plan_and_submit_accept_a_self_referencing_cascade() {
    let cluster = TestCluster::streaming("deep", &["a"]);
    cluster.on_source(&[
        "CREATE TABLE {}.tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES {}.tree (id) ON DELETE CASCADE)",
    ]);
    let file = cluster.file_of(&["a", "tree"]);
    for command in [&["plan", &file][..], &["submit", &file, "--update"]] {
        let refusal = cluster.peers.any().json(command).err().unwrap_or_default();
        assert!(refusal.is_empty(), "{command:?}: {refusal}");
    }
}
