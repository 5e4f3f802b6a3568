//! Schema changes whose meaning lies around the statement: in its session, its server's version and its schema.
//!
//! The two servers differ in version, time zone, `explicit_defaults_for_timestamp` and `sql_mode`, as real ones do.

use crate::support;

use support::cluster::TestCluster;
use support::servers::servers;

/// A job that streams a table `t`, made and filled by these statements.
fn streaming(word: &str, statements: &[&str]) -> TestCluster {
    let cluster = TestCluster::builder(word).tables(&["t"]).one_peer().build();
    cluster.on_source(&["DROP TABLE {}.t"]);
    cluster.on_source(statements);
    cluster.start_job();
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn p1_ddl_uses_the_source_time_zone() {
    let cluster = streaming(
        "zones",
        &[
            "CREATE TABLE {}.t (id INT NOT NULL, at TIMESTAMP NOT NULL, day DATETIME NULL) \
             PARTITION BY RANGE (UNIX_TIMESTAMP(at)) (PARTITION a VALUES LESS THAN (UNIX_TIMESTAMP('2026-12-02')))",
            "INSERT INTO {}.t VALUES (1, '2026-12-01 23:30:00', '2020-02-02 02:02:02')",
        ],
    );
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD PARTITION (PARTITION b VALUES LESS THAN (UNIX_TIMESTAMP('2026-12-03')))",
        "INSERT INTO {}.t VALUES (2, '2026-12-02 00:00:00', NULL), (3, '2026-12-02 23:59:59', '2020-07-07 07:07:07')",
        "ALTER TABLE {}.t MODIFY day TIMESTAMP NULL",
        "ALTER TABLE {}.t ADD first TIMESTAMP NULL DEFAULT '2021-01-01 00:00:00', ADD made DATETIME DEFAULT CURRENT_TIMESTAMP",
        "INSERT INTO {}.t (id, at) VALUES (4, '2026-12-01 00:00:00')",
        "ALTER TABLE {}.t DROP PARTITION a",
        // Two seasons, for sources with summer time.
        "ALTER TABLE {}.t ADD PARTITION (PARTITION c VALUES LESS THAN (UNIX_TIMESTAMP('2027-01-15')), \
         PARTITION d VALUES LESS THAN (UNIX_TIMESTAMP('2027-07-15')))",
    ]);
    cluster.await_same_schema();
}

/// Such a server copies a table to alter it; DROP PARTITION then keeps the rows of the partition.
#[test]
#[ignore = "needs MySQL"]
fn p1_drop_partition_removes_rows_despite_old_alter_table() {
    let cluster = TestCluster::builder("by_copy").tables(&["t"]).one_peer().build();
    cluster.on_source(&[
        "DROP TABLE {}.t",
        "CREATE TABLE {}.t (id INT PRIMARY KEY) PARTITION BY RANGE (id) \
         (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))",
        "INSERT INTO {}.t VALUES (1), (2), (11)",
    ]);
    cluster.on_target(&["SET GLOBAL old_alter_table = ON"]);
    cluster.start_job();
    cluster.on_source(&["ALTER TABLE {}.t DROP PARTITION a", "INSERT INTO {}.t VALUES (12)"]);
    cluster.await_same_schema();
    cluster.on_target(&["SET GLOBAL old_alter_table = OFF"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_timestamp_defaults_follow_the_source_session() {
    let cluster = streaming(
        "stamps",
        &["CREATE TABLE {}.t (id INT PRIMARY KEY)", "INSERT INTO {}.t VALUES (1)"],
    );
    cluster.on_source(&[
        "SET explicit_defaults_for_timestamp = OFF; ALTER TABLE {}.t ADD changed TIMESTAMP",
        "INSERT INTO {}.t (id) VALUES (2)",
        "SET explicit_defaults_for_timestamp = ON; ALTER TABLE {}.t ADD plain TIMESTAMP",
        "UPDATE {}.t SET id = 3 WHERE id = 1",
    ]);
    cluster.await_same_schema();
    let sql =
        "SELECT GROUP_CONCAT(is_nullable ORDER BY ordinal_position) FROM information_schema.columns WHERE table_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, sql), "NO,NO,YES");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_new_auto_increment_column_gets_the_source_values() {
    let cluster = streaming(
        "numbers",
        &[
            "CREATE TABLE {}.t (id INT NOT NULL, v VARCHAR(9))",
            "INSERT INTO {}.t VALUES (0, 'a'), (0, 'b'), (0, 'c')",
        ],
    );
    // The same rows in another order on the disk: nothing that a comparison could tell.
    cluster.on_target(&["DELETE FROM {}.t WHERE v = 'a'", "INSERT INTO {}.t VALUES (0, 'a')"]);
    cluster.on_source(&["ALTER TABLE {}.t MODIFY id INT NOT NULL AUTO_INCREMENT, ADD PRIMARY KEY (id)"]);
    cluster.await_same_schema();
    assert_eq!(cluster.target_number("SELECT id FROM {}.t WHERE v = 'a'"), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_schema_keeps_the_source_default_collation() {
    let cluster = streaming(
        "defaults",
        &[
            "ALTER DATABASE {} COLLATE latin1_bin",
            "CREATE TABLE {}.t (id INT PRIMARY KEY)",
        ],
    );
    let sql = "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = '{}'";
    assert_eq!(cluster.text(&servers().target, sql), "latin1_bin", "at the copy");
    cluster.on_source(&["ALTER DATABASE {} CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"]);
    cluster.await_status("the target has the new collation", |_| {
        cluster.text(&servers().target, sql) == "utf8mb4_bin"
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p1_six_digit_version_comment_is_parsed_as_on_the_source() {
    let cluster = streaming(
        "digits",
        &["CREATE TABLE {}.t (id INT PRIMARY KEY)", "INSERT INTO {}.t VALUES (1)"],
    );
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD a INT DEFAULT (5 + /*!800009 - */ 3)",
        "ALTER TABLE {}.t ADD b INT DEFAULT (/*!500007 - */ 3)",
        "INSERT INTO {}.t (id) VALUES (2)",
    ]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_identifier_reserved_only_on_the_target_is_accepted() {
    let reserved = "SELECT CAST(JSON_ARRAYAGG(LOWER(word)) AS CHAR) FROM information_schema.keywords WHERE reserved";
    let cluster = streaming("words", &["CREATE TABLE {}.t (id INT PRIMARY KEY)"]);
    let words = |server| -> Vec<String> { serde_json::from_str(&cluster.text(server, reserved)).unwrap() };
    let (here, there) = (words(&cluster.source), words(&servers().target));
    for word in there.iter().filter(|word| !here.contains(word)) {
        cluster.on_source(&[
            &format!("ALTER TABLE {{}}.t ADD {word} INT"),
            &format!("CREATE INDEX by_{word} ON {{}}.t ({word})"),
        ]);
    }
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_definitions_that_need_a_lenient_sql_mode_are_replicated() {
    // Servers older than the second variable make such foreign keys without being asked.
    let lenient = "SET SESSION innodb_strict_mode = OFF /*!80400 , SESSION restrict_fk_on_non_standard_key = OFF */;";
    let wide: String = (0..11)
        .map(|at| format!(", c{at} VARCHAR(770) CHARACTER SET latin1"))
        .collect();
    let cluster = TestCluster::builder("lenient").tables(&["t", "u"]).one_peer().build();
    cluster.on_source(&[
        "DROP TABLE {}.t, {}.u",
        &format!("{lenient} CREATE TABLE {{}}.t (id INT PRIMARY KEY, a INT, KEY (a){wide}) ROW_FORMAT=COMPACT"),
        &format!("{lenient} CREATE TABLE {{}}.u (id INT PRIMARY KEY, a INT, b INT, FOREIGN KEY (a) REFERENCES {{}}.t (a))"),
        "INSERT INTO {}.t (id, a) VALUES (1, 1)",
        "INSERT INTO {}.u VALUES (1, 1, 1)",
    ]);
    cluster.start_job();
    cluster.on_source(&[
        &format!("{lenient} ALTER TABLE {{}}.u ADD CONSTRAINT second FOREIGN KEY (b) REFERENCES {{}}.t (a)"),
        &format!("{lenient} ALTER TABLE {{}}.t ADD more VARCHAR(770) CHARACTER SET latin1 DEFAULT 'x'"),
    ]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_table_names_match_on_a_case_insensitive_source() {
    let cluster = TestCluster::builder("folded").tables(&["t", "parent"]).one_peer().build();
    cluster.on_source(&[
        "DROP TABLE {}.t, {}.parent",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, a INT)",
        "CREATE TABLE {}.parent (id INT PRIMARY KEY)",
    ]);
    cluster.start_job();
    // Other sources know the tables by one spelling only; PEER_TEST_SOURCE names one that folds.
    let is_folding = cluster.source_text("SELECT @@lower_case_table_names") != "0";
    let (child, parent) = if is_folding { ("T", "PARENT") } else { ("t", "parent") };
    cluster.on_source(&[
        &format!("ALTER TABLE {{}}.{child} ADD b INT, ADD FOREIGN KEY (a) REFERENCES {{}}.{parent} (id)"),
        &format!("CREATE INDEX by_b ON {{}}.{child} (b)"),
    ]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn p11_time_zone_dependent_check_is_enforced_until_it_rejects_a_row() {
    let cluster = TestCluster::builder("zonedcheck").tables(&["t"]).one_peer().build();
    cluster.on_source(&["ALTER TABLE {}.t ADD at TIMESTAMP NULL, ADD CONSTRAINT late CHECK (at >= '2020-01-01')"]);
    cluster.submit();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a', '2020-06-01')"]);
    cluster.await_same_schema();
    cluster.on_source(&[
        "SET time_zone = '+08:00'",
        "INSERT INTO {}.t VALUES (2, 'b', '2020-01-01 01:00')",
    ]);
    cluster.await_rows(support::servers::servers().target, "1a,2b");
}
