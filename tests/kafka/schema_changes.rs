//! Each row is written with the definition that its table had then, although no server interprets the statements.

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::kafka::summarize;
use crate::support::servers::servers;

const UNKNOWN: &str = "ALTER TABLE {}.t CHANGE v x ENUM('a', '中') CHARSET latin1";

#[test]
#[ignore = "needs Kafka"]
fn rows_use_the_definition_at_their_log_position() {
    for server in [servers().source, servers().target] {
        let cluster = TestCluster::builder("ddl").source(server).kafka(Broker::shared()).build();
        assert_eq!(cluster.source_text("SELECT @@binlog_row_metadata"), "MINIMAL");
        cluster.start_kafka_job("debezium.truncates = true");
        the_rows_of_a_dropped_table_are_published(&cluster);
        if server == servers().source {
            usual_migrations_need_no_metadata(&cluster);
        }
    }
}

fn the_rows_of_a_dropped_table_are_published(cluster: &TestCluster) {
    let create = "CREATE TABLE {}.kept (y YEAR, u TINYINT UNSIGNED, s SMALLINT, d DECIMAL(5,2), f FLOAT, b BIT(9), t TIME(3), p POINT, j JSON, \
        ve VECTOR(3), c CHAR(100), l VARCHAR(9) CHARSET latin1, bi BINARY(3), tx TEXT CHARSET gbk, bl BLOB, e ENUM('a','ä''x') CHARSET latin1, \
        st SET('r','ü'), ts TIMESTAMP(2) NULL, PRIMARY KEY (s, u))";
    let insert = "INSERT INTO {}.kept VALUES (2024, 200, -5, 1.25, 0.5, 257, '-01:02:03.4', POINT(1, 2), '[1]', TO_VECTOR('[1,2,3]'), '😀', 'é€', \
        'a', '中', 'b', 2, 3, '2024-02-29 01:02:03.45')";
    let has_vectors = !cluster.runtime.block_on(cluster.source.is_before_9());
    let [create, insert] = [create, insert].map(|sql| {
        if has_vectors {
            sql.to_owned()
        } else {
            cluster.runtime.block_on(cluster.source.adapt_sql(sql))
        }
    });
    cluster.run_while_paused(&[
        &create.replace("kept", "gone"),
        &insert.replace("kept", "gone"),
        "DROP TABLE {}.gone",
    ]);
    cluster.on_source(&[&create, &insert]);
    let (kept, gone) = (cluster.records("kept", 1), cluster.records("gone", 3));
    assert_eq!(
        (&gone[0].raw_key, summarize(&gone[..1])),
        (&kept[0].raw_key, summarize(&kept))
    );
    assert_eq!(gone[1].value["before"], kept[0].value["after"]);
}

fn usual_migrations_need_no_metadata(cluster: &TestCluster) {
    cluster.run_while_paused(&[
        "USE {}",
        "CREATE TABLE m (id INT PRIMARY KEY)",
        "INSERT INTO m VALUES (1)",
        "ALTER TABLE m ADD a INT FIRST",
        "INSERT INTO m VALUES (20, 2)",
        "CREATE INDEX i ON m (a)",
        "RENAME TABLE m TO n",
        "ALTER TABLE n ADD b INT, ADD INDEX (b)",
        "TRUNCATE n",
        "INSERT INTO n VALUES (30, 3, 300)",
    ]);
    assert_eq!(
        summarize(&cluster.records("m", 6)[..2]),
        [r#"c {"id":1}"#, r#"c {"a":20,"id":2}"#]
    );
    assert_eq!(cluster.consumed("m"), []);
    cluster.await_up_to_date();
    cluster.run_while_paused(&["USE {}", "ALTER TABLE n DROP a, RENAME COLUMN b TO c", "DELETE FROM n"]);
    assert_eq!(
        summarize(&cluster.records("n", 4)),
        [
            "t null",
            r#"c {"a":30,"b":300,"id":3}"#,
            r#"d {"c":300,"id":3}"#,
            r#"tombstone {"id":3}"#
        ]
    );
    let published = cluster
        .read_topic("{}")
        .into_iter()
        .filter(|record| record.value["ddl"] == "ALTER TABLE m ADD a INT FIRST");
    let columns = published.map(|record| record.value["tableChanges"][0]["table"]["columns"].as_array().unwrap().len());
    assert_eq!(columns.collect::<Vec<_>>(), [2]);
}

#[test]
#[ignore = "needs Kafka"]
fn unknown_definition_is_reconciled() {
    let cluster = TestCluster::builder("unknown").kafka(Broker::shared()).build();
    cluster.insert_rows(5, 9);
    cluster.start_kafka_job("");
    cluster.run_while_paused(&[
        "DELETE FROM {}.t WHERE id = 5",
        "UPDATE {}.t SET v = 'a'",
        UNKNOWN,
        "DELETE FROM {}.t WHERE id = 6",
    ]);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn peer1510_unknown_definition_stops_a_job_that_needs_every_change() {
    let mut cluster = TestCluster::builder("unknown").kafka(Broker::shared()).build();
    cluster.job.table_rule = "on_delete = 'skip'";
    cluster.start_kafka_job("");
    cluster.run_while_paused(&[UNKNOWN, "INSERT INTO {}.t VALUES (1, 'a')"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1510");
    assert!(cluster.read_topic("{}.{}.t").is_empty());
    fix.recover(&cluster);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn swapped_in_table_is_reconciled_without_missing_changes() {
    let cluster = TestCluster::builder("swap").kafka(Broker::shared()).build();
    cluster.start_kafka_job("debezium.tombstones = false");
    cluster.run_while_paused(&[
        "USE {}",
        "CREATE TABLE _t_new (id INT PRIMARY KEY)",
        "INSERT INTO _t_new VALUES (1), (2)",
        "RENAME TABLE t TO _t_old, _t_new TO t",
        "DELETE FROM t WHERE id = 1",
    ]);
    assert_eq!(summarize(&cluster.records("t", 2)), [r#"d {"id":1}"#, r#"r {"id":2}"#]);
    cluster.on_source(&[
        "USE {}",
        "CREATE TABLE u LIKE t",
        "INSERT INTO u VALUES (7)",
        "RENAME TABLE t TO old, u TO t",
    ]);
    assert_eq!(summarize(&cluster.records("t", 4))[2..], [r#"r {"id":7}"#, r#"d {"id":2}"#]);
    cluster.assert_topic_equal("old");
}
