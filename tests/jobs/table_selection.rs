//! A job that runs gets other tables: those that come or change are copied, all others stream on, and both sides end equal.

use crate::support;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::compare::assert_equal;
use support::job::JobFile;
use support::job_bed::JobBed;
use support::peers::TestCluster;
use support::schema::TestSchema;
use support::servers::servers;
use support::traffic::Traffic;
use support::wait::{has_all, until};

const JOB: &str = "living";
const SOON: Duration = Duration::from_secs(60);
/// Rows of the table that comes into a running job.
const ROWS: u64 = 60_000;

/// A streaming job on four peers in two sites.
struct Bed {
    cluster: TestCluster,
    schema: TestSchema,
    file: PathBuf,
    /// More lines at the end of the job's text.
    more: &'static str,
}

impl Bed {
    /// Makes these tables, of which the job replicates the first `count`.
    async fn streaming(word: &str, tables: &[&str], count: usize, more: &'static str) -> Self {
        let schema = TestSchema::new(word).await;
        for table in tables {
            let columns = "(id BIGINT AUTO_INCREMENT PRIMARY KEY, v DOUBLE, pad VARCHAR(200))";
            let create = format!("CREATE TABLE {}.{table} {columns}", schema.base);
            servers().source.run(&[&create]).await;
        }
        let cluster = TestCluster::two_by_two(word);
        let file = support::guard::folder().join(format!("{}.toml", schema.base));
        let bed = Self {
            cluster,
            schema,
            file,
            more,
        };
        bed.write(&tables[..count], "");
        bed.json(&["submit", bed.path()]).unwrap();
        bed.await_status("the job streams", |status| status["state"] == "streaming");
        bed
    }

    /// Writes the job with these tables as they are, and others that `rules` has; `{}` in them is the schema.
    fn write(&self, tables: &[&str], rules: &str) {
        let mut job = JobFile::new(JOB);
        job.extra = format!("{}{}", rules.replace("{}", &self.schema.base), self.more);
        std::fs::write(&self.file, job.text(&self.schema, tables)).unwrap();
    }

    fn path(&self) -> &str {
        self.file.to_str().unwrap()
    }

    fn json(&self, args: &[&str]) -> Result<Value, String> {
        self.cluster.any().json(args)
    }

    fn plan(&self, tables: &[&str], rules: &str) -> Value {
        self.write(tables, rules);
        self.json(&["plan", self.path()]).unwrap()
    }

    fn update(&self, tables: &[&str], rules: &str) {
        self.write(tables, rules);
        self.json(&["submit", "--update", self.path()]).unwrap();
    }

    fn await_status(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        tokio::task::block_in_place(|| {
            let mut last = Value::Null;
            let waiting = std::panic::AssertUnwindSafe(|| {
                until(what, SOON, || {
                    last = self.cluster.any().status(JOB).ok()?;
                    assert_ne!(last["state"], "failed", "{last:#}");
                    wanted(&last).then(|| last.clone())
                })
            });
            std::panic::catch_unwind(waiting).unwrap_or_else(|_| panic!("{what}; last status: {last:#}"))
        })
    }

    /// Waits until the target has the version's tables, all of their rows and everything the source has executed.
    async fn await_equal(&self, version: u64, tables: &[&str]) {
        self.await_status("the version is copied", |status| {
            status["version"] == version && status["state"] == "streaming"
        });
        let executed = servers().source.executed().await;
        self.await_status("the target has everything", |status| has_all(status, &executed));
        assert_equal(&servers().source, &servers().target, &self.schema.base, tables).await;
    }

    /// Runs statements; `{}` in them is the schema.
    async fn on_source(&self, sql: &str) {
        servers().source.run(&[&sql.replace("{}", &self.schema.base)]).await;
    }

    async fn on_target(&self, sql: &str) {
        servers().target.run(&[&sql.replace("{}", &self.schema.base)]).await;
    }

    async fn target_number(&self, sql: &str) -> u64 {
        let sql = sql.replace("{m}", &self.schema.meta).replace("{}", &self.schema.base);
        servers().target.number(&sql).await
    }

    async fn fill(&self, table: &str, rows: u64) {
        let sql = format!(
            "SET SESSION cte_max_recursion_depth = 1000000; INSERT INTO {{}}.{table} (v, pad) WITH RECURSIVE n (i) AS \
             (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) SELECT i, REPEAT('x', 150) FROM n"
        );
        self.on_source(&sql).await;
    }
}

/// Changes rows of one table all over its keys until told to stop.
struct Writers {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<u64>,
}

impl Writers {
    async fn on(bed: &Bed, table: &str) -> Self {
        let (stop, name) = (Arc::new(AtomicBool::new(false)), format!("{}.{table}", bed.schema.base));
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

#[tokio::test(flavor = "multi_thread")]
async fn a_table_comes_into_a_job_of_twenty_while_the_others_stream_on() {
    let names: Vec<String> = (1..20).map(|number| format!("t{number}")).collect();
    let mut tables = vec!["t"];
    tables.extend(names.iter().map(String::as_str));
    tables.push("added");
    let bed = Bed::streaming("added", &tables, 20, "").await;
    bed.fill("added", ROWS).await;
    let traffic = Traffic::start(&bed.schema).await;
    let writers = Writers::on(&bed, "added").await;

    let plan = bed.plan(&tables, "");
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

    traffic.await_new_row().await;
    let epoch = bed.target_number("SELECT epoch FROM {m}.fence").await;
    bed.update(&tables, "");
    bed.await_status("the version is copied", |status| {
        status["version"] == 2 && status["state"] == "streaming" && status["copy"]["tables"] == 21
    });
    traffic.await_new_row().await;
    writers.end().await;
    traffic.end().await;
    bed.await_equal(2, &tables).await;
    let copied = bed
        .target_number("SELECT SUM(rows_copied) FROM {m}.copy WHERE table_name <> 'added'")
        .await;
    assert_eq!(copied, 0, "no row of another table was copied");
    assert_eq!(
        bed.target_number("SELECT epoch FROM {m}.fence").await,
        epoch,
        "the sink's task went on"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_comes_and_one_that_is_copied_again_are_whole_although_the_sinks_peer_is_killed() {
    let mut bed = Bed::streaming("addkill", &["t", "added"], 1, "[link]\nrate = \"1 MB/s\"\n").await;
    bed.fill("added", ROWS).await;
    let writers = Writers::on(&bed, "added").await;
    bed.update(&["t", "added"], "");
    kill_sink_in_copy(&mut bed).await;
    writers.end().await;
    bed.await_equal(2, &["t", "added"]).await;

    // Somebody damages the target, so that the next change does not fit. The table is never empty while it is copied again.
    bed.on_target("DELETE FROM {}.added WHERE id % 3 = 0; UPDATE {}.added SET v = -1 WHERE id % 3 = 1")
        .await;
    bed.on_target("INSERT INTO {}.added (id, v) VALUES (1000000000, 1), (-5, 1)")
        .await;
    let before = bed.target_number("SELECT COUNT(*) FROM {}.added").await;
    let writers = Writers::on(&bed, "added").await;
    bed.await_status("a row does not fit", |status| status["state"] == "paused");
    let table = format!("{}.added", bed.schema.base);
    bed.json(&["resync", JOB, "--table", &table, "--yes"]).unwrap();
    bed.json(&["resume", JOB]).unwrap();
    kill_sink_in_copy(&mut bed).await;
    let meanwhile = bed.target_number("SELECT COUNT(*) FROM {}.added").await;
    assert!(
        meanwhile > before / 2,
        "{meanwhile} rows of {before} while the table is copied again"
    );
    writers.end().await;
    bed.await_equal(3, &["t", "added"]).await;
}

/// Kills the peer that runs the sink when some rows of `added` are copied and others are not.
async fn kill_sink_in_copy(bed: &mut Bed) {
    let status = bed.await_status("some rows are copied", |status| {
        let tables = status["copy"]["tables_detail"].as_array();
        let is_begun = |table: &Value| table["table"] == "added" && table["state"] == "copying";
        tables.is_some_and(|tables| tables.iter().any(is_begun))
    });
    let name = status["sink"]["peer"].as_str().unwrap().to_owned();
    tokio::task::block_in_place(|| {
        bed.cluster.peer_mut(&name).kill();
        let seed = bed.cluster.any().run_field("peer");
        bed.cluster.peer_mut(&name).restart(Some(&seed));
    });
    bed.on_source("INSERT INTO {}.t (v) VALUES (1)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_change_are_copied_again_and_what_is_there_of_those_that_leave_stays() {
    let bed = Bed::streaming("changed", &["t", "gone", "filtered", "cut", "moved"], 5, "").await;
    for table in ["t", "gone", "filtered", "cut", "moved"] {
        bed.fill(table, 100).await;
    }
    bed.await_equal(1, &["t", "gone", "filtered", "cut", "moved"]).await;
    let rules = "[[tables]]\nschema = \"{}\"\ntable = \"filtered\"\nwhere = \"v <= 10\"\n\
                 [[tables]]\nschema = \"{}\"\ntable = \"cut\"\ncolumns = [\"id\", \"v\"]\n\
                 [[tables]]\nschema = \"{}\"\ntable = \"moved\"\nto = { table = \"arrived\" }\n";
    let plan = bed.plan(&["t"], rules);
    let effect = |table: &str| {
        let name = format!("{}.{table}", bed.schema.base);
        let tables = plan["tables"].as_array().unwrap();
        tables.iter().find(|table| table["source"] == name.as_str()).unwrap()["effect"].clone()
    };
    assert_eq!(
        ["t", "gone", "filtered", "cut", "moved"].map(effect),
        ["stays", "leaves", "copied_again", "copied_again", "copied_again"]
    );
    bed.update(&["t"], rules);
    bed.await_status("the version is copied", |status| {
        status["version"] == 2 && status["state"] == "streaming" && status["copy"]["tables"] == 4
    });
    for table in ["t", "gone", "filtered", "cut", "moved"] {
        bed.on_source(&format!("INSERT INTO {{}}.{table} (v) VALUES (1), (1000)"))
            .await;
    }
    let executed = servers().source.executed().await;
    bed.await_status("the target has everything", |status| has_all(status, &executed));
    for (table, rows) in [
        ("t", 102),
        ("gone", 100),
        ("filtered", 11),
        ("cut", 102),
        ("moved", 100),
        ("arrived", 102),
    ] {
        let found = bed.target_number(&format!("SELECT COUNT(*) FROM {{}}.{table}")).await;
        assert_eq!(found, rows, "{table}");
    }
    let columns = "SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = '{}' AND table_name = 'cut'";
    assert_eq!(bed.target_number(columns).await, 2);

    // What is there of `gone` would be in the way of its copy: nothing is changed, and the job goes on.
    let refused = bed.json(&["revert", JOB, "1"]).unwrap_err();
    assert!(refused.contains("PEER1824") && refused.contains("gone"), "{refused}");
    bed.on_target("DROP TABLE {}.gone; DROP TABLE {}.moved").await;
    bed.json(&["revert", JOB, "1"]).unwrap();
    bed.await_status("the first version is copied", |status| {
        status["version"] == 3 && status["state"] == "streaming" && status["copy"]["tables"] == 5
    });
    bed.await_equal(3, &["t", "gone", "filtered", "cut", "moved"]).await;
}

#[test]
fn rows_that_are_there_before_the_copy_go_or_stay_as_the_job_says() {
    let mut bed = JobBed::new("existing", &["t"]);
    bed.cluster.add("one", "dc1", &[]);
    bed.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    bed.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
    ]);
    for (existing, before, after) in [
        ("truncate", "SELECT 1", "1a,2b"),
        ("drop", "ALTER TABLE {}.t DROP COLUMN v", "1a,2b"),
        ("merge", "SELECT 1", "1a,2b,9old"),
    ] {
        bed.on_target(&["REPLACE INTO {}.t VALUES (2, 'old'), (9, 'old')", before]);
        bed.job.sink = format!("existing_table = \"{existing}\"\n");
        let checked = bed.cluster.any().json(&["check", &bed.file()]).unwrap().to_string();
        assert!(
            checked.contains("3 existing rows") || checked.contains("2 existing rows"),
            "{checked}"
        );
        bed.submit();
        bed.await_state("streaming");
        let rows = bed.text(&servers().target, "SELECT GROUP_CONCAT(id, v ORDER BY id) FROM {}.t");
        assert_eq!(rows, after, "{existing}");
        bed.cluster.any().json(&["purge", &bed.job.name, "--yes"]).unwrap();
    }
}

#[test]
fn a_wider_table_of_the_target_takes_copy_stream_and_schema_changes() {
    let mut bed = JobBed::new("wider", &["t"]);
    bed.cluster.add("one", "dc1", &[]);
    bed.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b'), (3, 'c')"]);
    bed.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id BIGINT PRIMARY KEY, note VARCHAR(9) NOT NULL DEFAULT 'own', v LONGTEXT)",
    ]);
    bed.submit();
    bed.await_state("streaming");
    bed.on_source(&[
        "UPDATE {}.t SET v = 'changed' WHERE id = 1",
        "DELETE FROM {}.t WHERE id = 2",
        "ALTER TABLE {}.t ADD COLUMN n INT",
        "INSERT INTO {}.t VALUES (4, 'd', 7)",
        "UPDATE {}.t SET n = 8 WHERE id = 3",
    ]);
    let rows = "SELECT GROUP_CONCAT(id, v, IFNULL(n, '-') ORDER BY id) FROM {}.t";
    let expected = bed.text(&servers().source, rows);
    let executed = bed.runtime.block_on(servers().source.executed());
    bed.await_status("the target has everything", |status| has_all(status, &executed));
    assert_eq!(bed.text(&servers().target, rows), expected);
    let kept = "SELECT GROUP_CONCAT(DISTINCT note) FROM {}.t";
    assert_eq!(bed.text(&servers().target, kept), "own", "its own column stays");
}

#[test]
fn a_shard_that_comes_takes_no_rows_of_those_that_are_there() {
    let mut bed = JobBed::new("shards", &[]);
    bed.cluster.add("one", "dc1", &[]);
    bed.on_source(&[
        "CREATE TABLE {}.a (id INT PRIMARY KEY, v TEXT)",
        "CREATE TABLE {}.b (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.a VALUES (1, 'a')",
        "INSERT INTO {}.b VALUES (11, 'b')",
    ]);
    let rule = |table: &str, more: &str| {
        format!("[[tables]]\nschema = \"{{}}\"\ntable = \"{table}\"\nto = {{ table = \"every\" }}\n{more}\n")
    };
    // Rows that nobody of the job brought would go.
    bed.job.sink = "existing_table = \"truncate\"\n".to_owned();
    let first = rule("a", "where = \"id < 10\"");
    bed.job.extra = bed.filled(&first);
    bed.submit();
    bed.await_state("streaming");
    let with_second = format!("{first}{}", rule("b", "where = \"id >= 10\"\nmerge = true"));
    bed.job.extra = bed.filled(&with_second);
    bed.cluster.any().json(&["submit", &bed.file(), "--update"]).unwrap();
    bed.await_status("the second shard is copied", |status| {
        status["version"] == 2 && status["state"] == "streaming" && status["copy"]["tables"] == 2
    });
    let rows = "SELECT GROUP_CONCAT(id, v ORDER BY id) FROM {}.every";
    assert_eq!(bed.text(&servers().target, rows), "1a,11b");

    // The first one does not say `merge`, and shares its table all the same.
    for table in ["{}.a", "{}.b"] {
        let refused = bed
            .cluster
            .any()
            .json(&["resync", &bed.job.name, "--table", &bed.filled(table), "--yes"]);
        assert!(refused.unwrap_err().contains("PEER1743"), "{table}");
    }
    bed.job.extra = bed.job.extra.replace("id < 10", "id < 9");
    for command in [&["plan", &bed.file()][..], &["submit", &bed.file(), "--update"]] {
        assert!(
            bed.cluster.any().json(command).unwrap_err().contains("PEER1743"),
            "{command:?}"
        );
    }
}

#[test]
fn plan_and_submit_accept_a_self_referencing_cascade() {
    let bed = JobBed::streaming("deep", &["a"]);
    bed.on_source(&[
        "CREATE TABLE {}.tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES {}.tree (id) ON DELETE CASCADE)",
    ]);
    let file = bed.file_of(&["a", "tree"]);
    for command in [&["plan", &file][..], &["submit", &file, "--update"]] {
        let refusal = bed.cluster.any().json(command).err().unwrap_or_default();
        assert!(refusal.is_empty(), "{command:?}: {refusal}");
    }
}
