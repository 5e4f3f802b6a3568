//! An unlogged cascade has the source's result, whatever foreign keys the target has (docs/decisions/0019-cascades.md).

use std::time::Instant;

use mysql_async::prelude::Queryable;

use crate::support::cluster::TestCluster;
use crate::support::random::Random;

const SHOP: &[&str] = &["customer", "address", "orders"];
const DIGITS: &str = "(SELECT 0 d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 UNION SELECT 6 \
    UNION SELECT 7 UNION SELECT 8 UNION SELECT 9)";

/// Returns the statement that inserts `row` for each `n` below `rows`, which is at most 100,000.
fn fill(table: &str, rows: u32, row: &str) -> String {
    format!(
        "INSERT INTO {{}}.{table} SELECT {row} FROM (SELECT a.d + 10 * b.d + 100 * c.d + 1000 * d.d + 10000 * e.d n \
         FROM {DIGITS} a, {DIGITS} b, {DIGITS} c, {DIGITS} d, {DIGITS} e) numbers WHERE n < {rows} ORDER BY n"
    )
}

fn cluster_with(name: &str, statements: &[&str]) -> TestCluster {
    let cluster = TestCluster::builder(name).one_peer().build();
    cluster.on_source(&[&["USE {}"], statements].concat());
    cluster
}

fn start(cluster: &TestCluster, tables: &[&str]) {
    cluster.submit_tables(tables);
    cluster.await_state("streaming");
    cluster.await_caught_up(tables);
}

/// `address` cascades from `customer`, and `orders` has no foreign key.
fn shop(name: &str) -> TestCluster {
    cluster_with(
        name,
        &[
            "CREATE TABLE customer (id INT PRIMARY KEY)",
            "CREATE TABLE address (id INT PRIMARY KEY, c INT UNIQUE, FOREIGN KEY (c) REFERENCES customer (id) ON DELETE CASCADE ON UPDATE CASCADE)",
            "CREATE TABLE orders (id INT PRIMARY KEY, c INT)",
            "INSERT INTO customer VALUES (1), (2), (3)",
            "INSERT INTO address VALUES (1, 1), (2, 2), (3, 3)",
            "INSERT INTO orders VALUES (3, 3)",
        ],
    )
}

#[test]
#[ignore = "needs MySQL"]
fn key_from_an_old_backup_does_not_cascade() {
    let mut cluster = shop("casbackup");
    cluster.on_target(&[
        "CREATE SCHEMA IF NOT EXISTS {}",
        "CREATE TABLE {}.customer (id INT PRIMARY KEY)",
        "CREATE TABLE {}.orders (id INT PRIMARY KEY, c INT, FOREIGN KEY (c) REFERENCES {}.customer (id) ON DELETE CASCADE)",
    ]);
    cluster.job.sink = "existing_table = \"sync\"\n".into();
    start(&cluster, SHOP);
    cluster.on_source(&["DELETE FROM {}.customer WHERE id = 3"]);
    cluster.await_caught_up(SHOP);
}

fn assert_outside_child_is_ignored(name: &str, action: &str) {
    let cluster = shop(name);
    start(&cluster, SHOP);
    cluster.on_target(&[
        &format!("CREATE TABLE {{}}.notes (c INT PRIMARY KEY, FOREIGN KEY (c) REFERENCES {{}}.customer (id) ON DELETE {action} ON UPDATE {action})"),
        "INSERT INTO {}.notes VALUES (1), (2)",
    ]);
    cluster.on_source(&[
        "DELETE FROM {}.customer WHERE id = 1",
        "UPDATE {}.customer SET id = 9 WHERE id = 2",
    ]);
    cluster.await_caught_up(SHOP);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.notes WHERE c IN (1, 2)"), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn p15_cascading_child_outside_the_job_keeps_its_rows() {
    assert_outside_child_is_ignored("casoutside", "CASCADE");
}

#[test]
#[ignore = "needs MySQL"]
fn restricting_child_outside_the_job_does_not_block() {
    assert_outside_child_is_ignored("casrestrict", "RESTRICT");
}

#[test]
#[ignore = "needs MySQL"]
fn children_are_matched_in_the_collation_of_the_source() {
    let cluster = cluster_with(
        "cascollation",
        &[
            "CREATE TABLE p (id VARCHAR(9) PRIMARY KEY) COLLATE utf8_bin",
            "CREATE TABLE c (id INT PRIMARY KEY, p VARCHAR(9), FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE) COLLATE utf8_bin",
            "INSERT INTO p VALUES ('a'), ('A')",
            "INSERT INTO c VALUES (1, 'a'), (2, 'A')",
        ],
    );
    cluster.on_target(&[
        "CREATE SCHEMA IF NOT EXISTS {}",
        "CREATE TABLE {}.c (id INT PRIMARY KEY, p VARCHAR(9), KEY (p)) COLLATE utf8_general_ci",
    ]);
    start(&cluster, &["p", "c"]);
    cluster.on_source(&["DELETE FROM {}.p WHERE id = 'a'"]);
    cluster.await_caught_up(&["p", "c"]);
}

#[test]
#[ignore = "needs MySQL"]
fn target_needs_no_foreign_key() {
    let cluster = shop("casnokey");
    cluster.on_target(&[
        "CREATE SCHEMA IF NOT EXISTS {}",
        "CREATE TABLE {}.address (id INT PRIMARY KEY, c INT)",
    ]);
    start(&cluster, SHOP);
    cluster.on_source(&[
        "DELETE FROM {}.customer WHERE id = 1",
        "UPDATE {}.customer SET id = 9 WHERE id = 2",
    ]);
    cluster.await_caught_up(SHOP);
}

/// Resynchronizes a child table that has `stale_row`, with `change` in the job's backlog.
fn assert_stale_child_does_not_block(name: &str, table: &str, stale_row: &str, change: &str) {
    let cluster = shop(name);
    cluster.on_source(&["ALTER TABLE {}.orders ADD FOREIGN KEY (c) REFERENCES {}.customer (id)"]);
    start(&cluster, SHOP);
    cluster.cli(&["stop", &cluster.job.name, "--fence"]);
    cluster.on_target(&[
        "SET foreign_key_checks = 0",
        &format!("INSERT INTO {table} VALUES {stale_row}"),
    ]);
    cluster.on_source(&[change]);
    cluster.cli(&["resync", &cluster.job.name, "--table", &cluster.expand(table), "--yes"]);
    cluster.job_command("resume");
    cluster.await_progress("the job is up to date", |status| {
        status["state"] == "streaming" && status["caught_up"] == true
    });
    cluster.await_caught_up(SHOP);
}

#[test]
#[ignore = "needs MySQL"]
fn stale_restricting_child_does_not_block_during_a_resync() {
    assert_stale_child_does_not_block("casstale", "{}.orders", "(1, 1)", "DELETE FROM {}.customer WHERE id = 1");
}

#[test]
#[ignore = "needs MySQL"]
fn stale_unique_value_does_not_block_during_a_resync() {
    assert_stale_child_does_not_block(
        "casunique",
        "{}.address",
        "(9, 9)",
        "UPDATE {}.customer SET id = 9 WHERE id = 1",
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p14_resync_repairs_a_cascade_that_collides_with_a_stale_row() {
    let cluster = shop("cascollide");
    start(&cluster, SHOP);
    cluster.on_target(&["SET foreign_key_checks = 0", "INSERT INTO {}.address VALUES (9, 9)"]);
    cluster.on_source(&["UPDATE {}.customer SET id = 9 WHERE id = 1"]);
    cluster.await_failure("PEER1315");
    cluster.run_suggested_commands();
    cluster.await_state("streaming");
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn missing_parent_cascades_if_the_source_wins() {
    let mut cluster = shop("casmissing");
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    start(&cluster, SHOP);
    cluster.on_target(&["SET foreign_key_checks = 0", "DELETE FROM {}.customer WHERE id < 3"]);
    cluster.on_source(&[
        "DELETE FROM {}.customer WHERE id = 1",
        "UPDATE {}.customer SET id = 9 WHERE id = 2",
    ]);
    cluster.await_caught_up(SHOP);
}

#[test]
#[ignore = "needs MySQL"]
fn discarded_change_does_not_cascade() {
    let mut cluster = shop("casdiscard");
    cluster.job.sink = "on_conflict = \"target-wins\"\n".into();
    start(&cluster, SHOP);
    cluster.on_target(&["INSERT INTO {}.customer VALUES (9)"]);
    cluster.on_source(&["UPDATE {}.customer SET id = 9 WHERE id = 2"]);
    cluster.await_caught_up(&["orders"]);
    assert_eq!(cluster.target_number("SELECT c FROM {}.address WHERE id = 2"), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn cascaded_update_preserves_generated_values_and_copies_padding() {
    let cluster = cluster_with(
        "casgenerated",
        &[
            "CREATE TABLE p (id CHAR(5), at TIMESTAMP NOT NULL DEFAULT '2020-01-01', PRIMARY KEY (id, at)) CHARSET latin1",
            "CREATE TABLE c (id INT PRIMARY KEY, p VARCHAR(9), at TIMESTAMP NULL, made TIMESTAMP NULL, h INT AS (HOUR(made)) STORED, \
         v VARCHAR(1), n INT AS (v + 0) STORED, FOREIGN KEY (p, at) REFERENCES p (id, at) ON UPDATE CASCADE ON DELETE SET NULL) CHARSET latin1",
        ],
    );
    start(&cluster, &["p", "c"]);
    let insert = |id: u32| format!("INSERT IGNORE INTO {{}}.c (id, p, at, made, v) SELECT {id}, id, at, at, 'x' FROM {{}}.p");
    cluster.on_source(&[
        "INSERT INTO {}.p (id) VALUES ('a')",
        "SET time_zone = '+05:00'",
        &insert(1),
        "SET time_zone = '-03:00'",
        &insert(2),
    ]);
    for change in ["UPDATE {}.p SET id = 'b', at = '2021-01-01'", "DELETE FROM {}.p"] {
        cluster.on_source(&[change]);
        cluster.await_caught_up(&["p", "c"]);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn cascade_exceeds_a_page_and_a_statement() {
    let key = |parent: &str| format!("FOREIGN KEY (p, n) REFERENCES {parent} (p, n) ON DELETE CASCADE ON UPDATE CASCADE");
    let to_root = "FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE ON UPDATE CASCADE";
    let cluster = cluster_with(
        "caspages",
        &[
            "CREATE TABLE p (id VARCHAR(700) PRIMARY KEY) CHARSET latin1",
            &format!("CREATE TABLE keyed (p VARCHAR(700), n INT, PRIMARY KEY (p, n), {to_root}) CHARSET latin1"),
            &format!(
                "CREATE TABLE keyless (p VARCHAR(700), n INT, {}) CHARSET latin1",
                key("keyed")
            ),
            &format!(
                "CREATE TABLE leaf (id INT PRIMARY KEY, p VARCHAR(700), n INT, {}) CHARSET latin1",
                key("keyless")
            ),
            "INSERT INTO p VALUES ('a')",
            &fill("keyed", 400, "'a', n"),
            &fill("keyless", 1200, "'a', n % 400"),
            &fill("leaf", 51_000, "n, 'a', IF(n < 400, n, 0)"),
        ],
    );
    let tables = ["p", "keyed", "keyless", "leaf"];
    start(&cluster, &tables);
    for change in ["UPDATE {}.p SET id = 'A'", "DELETE FROM {}.p"] {
        cluster.on_source(&[change]);
        cluster.await_caught_up(&tables);
    }
}

/// The later statements of the packet reuse the parent's key, so they must wait until the cascade has changed all its rows.
#[test]
#[ignore = "needs MySQL"]
fn cascade_exceeds_a_statement_in_the_middle_of_a_packet() {
    let cluster = cluster_with(
        "caspacket",
        &[
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE ON UPDATE CASCADE)",
            "INSERT INTO p VALUES (1)",
            &fill("c", 51_000, "n, 1"),
        ],
    );
    start(&cluster, &["p", "c"]);
    for (change, key) in [("UPDATE p SET id = 2", 1), ("DELETE FROM p WHERE id = 2", 2)] {
        cluster.on_source(&[
            "USE {}",
            "BEGIN",
            change,
            &format!("INSERT INTO p VALUES ({key})"),
            &format!("INSERT INTO c VALUES (-{key}, {key})"),
            "COMMIT",
        ]);
        cluster.await_caught_up(&["p", "c"]);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p17_keys_that_cannot_be_followed_are_refused() {
    let mut cluster = shop("casrefused");
    cluster.on_source(&["USE {}",
"CREATE TABLE rivals (c INT, FOREIGN KEY (c) REFERENCES customer (id) ON DELETE SET NULL, FOREIGN KEY (c) REFERENCES address (c) ON DELETE CASCADE)",
"CREATE TABLE computed (c INT, g INT AS (c + 1), FOREIGN KEY (c) REFERENCES customer (id) ON DELETE SET NULL)"]);
    cluster.on_target(&[
        "CREATE SCHEMA {}",
        "CREATE TABLE {}.address (id INT PRIMARY KEY, c INT)",
        "INSERT INTO {}.address VALUES (9, 1)",
    ]);
    cluster.job.sink = "existing_table = \"merge\"\non_ddl = { truncate = \"skip\" }\n".into();
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\nto = { plain_columns = [\"g\"] }\n");
    let refusal = cluster.refusal(&["submit", &cluster.file()]);
    for reason in [
        "SET NULL competes",
        "skips TRUNCATE",
        "cannot compute column `g`",
        "existing rows and a cascading",
    ] {
        assert!(refusal.contains(reason), "{reason}: {refusal}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p15_cascade_spares_the_rows_that_a_skipped_truncate_has_saved() {
    let mut cluster = shop("cassaved");
    cluster.on_source(&["DROP TABLE {}.address"]);
    cluster.job.sink = "on_ddl = { truncate = \"skip\" }\n".into();
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    cluster.on_source(&[
        "USE {}",
        "TRUNCATE orders",
        "ALTER TABLE orders ADD FOREIGN KEY (c) REFERENCES customer (id) ON DELETE CASCADE",
        "DELETE FROM customer WHERE id = 3",
    ]);
    assert!(
        cluster
            .await_failure("PEER1315")
            .to_string()
            .contains("must not skip TRUNCATE")
    );
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.orders"), 1);
    cluster.on_target(&["RENAME TABLE {}.orders TO {}.saved"]);
    cluster.job.sink.clear();
    cluster.cli(&["submit", "--update", &cluster.file()]);
    cluster.cli(&["resync", &cluster.job.name, "--yes", "--wait"]);
    cluster.on_source(&[
        "INSERT INTO {}.orders VALUES (1, 1), (2, 2)",
        "DELETE FROM {}.customer WHERE id = 2",
    ]);
    cluster.await_caught_up(&["customer", "orders"]);
}

fn assert_skipped_statement_stops_a_cascade(name: &str, kind: &str, statements: &[&str]) {
    let mut cluster = shop(name);
    cluster.job.sink = format!("on_ddl = {{ {kind} = \"skip\" }}\n");
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    cluster.start_job();
    cluster.on_source(&[&["USE {}"], statements].concat());
    cluster.await_state("failed");
    assert!(cluster.status()["failure"].to_string().contains("foreign key `late`"));
}

#[test]
#[ignore = "needs MySQL"]
fn p1_cascade_from_a_skipped_table_stops_the_job() {
    assert_skipped_statement_stops_a_cascade(
        "casnoparent",
        "create-table",
        &[
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "INSERT INTO p VALUES (3)",
            "ALTER TABLE orders ADD CONSTRAINT late FOREIGN KEY (c) REFERENCES p (id) ON DELETE CASCADE",
            "DELETE FROM p",
        ],
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p1_cascade_through_a_skipped_column_stops_the_job() {
    assert_skipped_statement_stops_a_cascade(
        "casnocolumn",
        "alter-table",
        &[
            "ALTER TABLE orders ADD d INT DEFAULT 1, ADD CONSTRAINT late FOREIGN KEY (d) REFERENCES customer (id) ON DELETE CASCADE",
            "DELETE FROM customer",
        ],
    );
}

/// Prints how long each backlog takes, including the job's start.
#[test]
#[ignore = "needs MySQL"]
fn backlog_of_cascading_deletes_is_applied() {
    let cluster = cluster_with(
        "casbacklog",
        &[
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)",
            "CREATE TABLE g (id INT PRIMARY KEY, c INT, FOREIGN KEY (c) REFERENCES c (id) ON DELETE CASCADE)",
            "CREATE TABLE log (id INT PRIMARY KEY)",
            &fill("p", 12_000, "n"),
            &fill("c", 36_000, "n, n DIV 3"),
            &fill("g", 72_000, "n, n DIV 2"),
        ],
    );
    let tables = ["p", "c", "g", "log"];
    start(&cluster, &tables);
    let interleaved = (0..2000).map(|id| format!("DELETE FROM {{}}.p WHERE id = {id}; INSERT INTO {{}}.log VALUES ({id})"));
    for (name, backlog) in [
        ("interleaved", interleaved.collect()),
        ("bulk", vec!["DELETE FROM {}.p".to_owned()]),
    ] {
        cluster.cli(&["stop", &cluster.job.name, "--fence"]);
        cluster.on_source(&backlog.iter().map(String::as_str).collect::<Vec<_>>());
        let began = Instant::now();
        cluster.job_command("resume");
        cluster.await_caught_up(&["log"]);
        println!("{name}: {:?}", began.elapsed());
        cluster.await_caught_up(&tables);
    }
}

/// Column types, each with an expression for its value number `#`. Values 1 to 6 exist at first.
const TYPES: &[(&str, &str)] = &[
    ("INT", "#"),
    ("BIGINT UNSIGNED", "18446744073709551600 + #"),
    (
        "VARCHAR(9) CHARSET utf8mb4 COLLATE utf8mb4_general_ci",
        "ELT(#, 'a', 'b', 'é', '''', 'A', '', 'E', 'b ', 'z')",
    ),
    ("CHAR(3) CHARSET latin1", "ELT(#, 'a', 'b', 'é', 'c', 'A', '', 'É', 'B', 'z')"),
    ("BINARY(4)", "CHAR(# - 1)"),
    ("DECIMAL(6, 2)", "# / 4"),
    ("DATETIME(3)", "'2020-01-01 00:00:00.5' + INTERVAL # DAY"),
    ("ENUM('9', '8', '7', '6', '5', '4', '3', '2', '1')", "#"),
];
const GRAPH_TABLES: u64 = 4;
const ROUND_CHANGES: usize = 8;

/// Generates tables with random keys, which may be composite, non-unique, overlapping or cyclic, and writes to them.
struct KeyGraph {
    seed: u64,
    random: Random,
}

impl KeyGraph {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn column_type(&self) -> (&'static str, &'static str) {
        TYPES[self.seed as usize % TYPES.len()]
    }

    fn table(&self, number: u64) -> String {
        format!("s{}_{number}", self.seed)
    }

    fn any_table(&mut self, count: u64) -> String {
        let number = self.random.below(count);
        self.table(number)
    }

    fn value(&mut self, count: u64) -> String {
        match self.random.below(count + 1) {
            0 => "NULL".into(),
            number => self.column_type().1.replace('#', &number.to_string()),
        }
    }

    fn definition(&mut self, number: u64) -> String {
        let (kind, _) = self.column_type();
        let mut sql = format!(
            "CREATE TABLE {} (id INT {}, a {kind}, b {kind}, c {kind}, \
             touched DATETIME DEFAULT '2020-01-01' ON UPDATE CURRENT_TIMESTAMP, KEY (a, b), KEY (b, c), KEY (c, a)",
            self.table(number),
            self.pick(&["PRIMARY KEY", "PRIMARY KEY", ""])
        );
        let keys = self.random.below(2) + number.min(1);
        // A job is refused if SET NULL competes with another key for a column.
        let is_disjoint = keys == 2 && self.random.below(2) == 0;
        for key in 0..keys {
            let may_cycle = self.random.below(4) == 0;
            let parent = self.any_table(if may_cycle { GRAPH_TABLES } else { number.max(1) });
            let columns = if !is_disjoint && self.random.below(3) == 0 {
                ["a, b", "b, c", "c, a"]
            } else {
                ["a", "b", "c"]
            };
            let own = if is_disjoint {
                columns[key as usize]
            } else {
                self.pick(&columns)
            };
            // A key cannot be its own referenced index.
            let is_self = parent == self.table(number);
            let referenced: Vec<&str> = columns.into_iter().filter(|other| !is_self || *other != own).collect();
            let actions = [
                "CASCADE",
                "CASCADE",
                if keys == 1 || is_disjoint { "SET NULL" } else { "CASCADE" },
            ];
            sql += &format!(
                ", FOREIGN KEY ({own}) REFERENCES {parent} ({}) ON DELETE {} ON UPDATE {}",
                self.pick(&referenced),
                self.pick(&actions),
                self.pick(&actions)
            );
        }
        sql + ")"
    }

    /// Returns the statements that fill the tables again, and the changes that may cascade, each after its settings.
    fn round(&mut self) -> (Vec<String>, Vec<[String; 2]>) {
        let mut statements = vec!["SET foreign_key_checks = 0, binlog_row_image = FULL".to_owned()];
        for number in 0..GRAPH_TABLES {
            let row = |id| format!("({id}, {}, {}, {})", self.value(6), self.value(6), self.value(6));
            let rows: Vec<String> = (0..12).map(row).collect();
            let table = self.table(number);
            statements.push(format!("DELETE FROM {table}"));
            statements.push(format!("INSERT INTO {table} (id, a, b, c) VALUES {}", rows.join(", ")));
        }
        let image = self.pick(&["FULL", "MINIMAL"]);
        let mut changes = Vec::new();
        for _ in 0..ROUND_CHANGES {
            let table = self.any_table(GRAPH_TABLES - 1);
            let rows = format!("id IN ({}, {})", self.random.below(12), self.random.below(12));
            let change = match self.random.below(3) {
                0 => format!("DELETE FROM {table} WHERE {rows}"),
                _ => format!(
                    "UPDATE {table} SET {} = {} WHERE {rows}",
                    self.pick(&["a", "b", "c"]),
                    self.value(9)
                ),
            };
            changes.push([format!("SET foreign_key_checks = 1, binlog_row_image = {image}"), change]);
        }
        (statements, changes)
    }
}

/// `CASCADE_SEED` sets the first of 16 seeds. A table's name begins with its seed.
#[test]
#[ignore = "needs MySQL"]
fn random_key_graphs_have_the_result_of_the_source() {
    /// A key restricts the change, or the cascade is too deep.
    const REJECTED: [u16; 4] = [1296, 1451, 1452, 3008];
    let first: u64 = std::env::var("CASCADE_SEED").map_or(0, |seed| seed.parse().unwrap());
    let cluster = cluster_with("casrandom", &[]);
    let mut graphs = Vec::new();
    let mut tables = Vec::new();
    for seed in first..first + 16 {
        let mut graph = KeyGraph {
            seed,
            random: Random((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)),
        };
        for number in 0..GRAPH_TABLES {
            let definition = graph.definition(number);
            println!("{definition};");
            let settings = "SET foreign_key_checks = 0 /*!80400 , restrict_fk_on_non_standard_key = OFF */";
            cluster.on_source(&["USE {}", settings, &definition]);
            tables.push(graph.table(number));
        }
        graphs.push(graph);
    }
    let tables: Vec<&str> = tables.iter().map(String::as_str).collect();
    start(&cluster, &tables);
    for _ in 0..5 {
        cluster.runtime.block_on(async {
            let mut conn = cluster.source.conn().await;
            conn.query_drop(cluster.expand("USE {}")).await.unwrap();
            let (setups, changes): (Vec<_>, Vec<_>) = graphs.iter_mut().map(KeyGraph::round).unzip();
            // The changes of different graphs alternate, so that the sink reorders them.
            let alternating = (0..ROUND_CHANGES).flat_map(|at| changes.iter().flat_map(move |graph| graph[at].clone()));
            for sql in setups.into_iter().flatten().chain(alternating) {
                match conn.query_drop(&sql).await {
                    Ok(()) => println!("{sql};"),
                    Err(mysql_async::Error::Server(error)) if REJECTED.contains(&error.code) => {}
                    Err(error) => panic!("{sql}: {error}"),
                }
            }
        });
        cluster.await_caught_up(&tables);
    }
}
