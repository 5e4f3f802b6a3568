//! Keys, partitions, order and size of the records in a real broker.

use std::collections::BTreeSet;

use serde_json::json;

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::kafka::summarize;
use crate::support::servers;

#[test]
#[ignore = "needs Kafka"]
fn p1_source_without_mysql_gtids_is_delivered_once_despite_a_kill() {
    for series in ["mariadb-11", "5.7-nogtid"] {
        let mut cluster = TestCluster::builder("flavor")
            .source(servers::start_series(series, series, &[]))
            .kafka(Broker::shared())
            .build();
        cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'copied')"]);
        cluster.start_kafka_job("");
        cluster.on_source(&[
            "INSERT INTO {}.t VALUES (2, 'a')",
            "FLUSH BINARY LOGS",
            "UPDATE {}.t SET v = 'b'",
        ]);
        cluster.records("t", 4);
        cluster.peers.restart_all();
        cluster.on_source(&["ALTER TABLE {}.t MODIFY v VARCHAR(9)", "INSERT INTO {}.t VALUES (3, 'c')"]);
        cluster.records("t", 5);
        cluster.await_consumer_equal();
    }
}

#[test]
#[ignore = "needs Kafka"]
fn key_changes_and_filters_leave_tombstones_in_a_compacted_topic() {
    let mut cluster = TestCluster::builder("keys").kafka(Broker::shared()).build();
    cluster.job.table_rule = "table = \"t\"\nwhere = \"v <> 'out'\"";
    cluster.start_kafka_job("topics.config = { \"cleanup.policy\" = \"compact\" }");
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'out'), (2, 'in')",
        "UPDATE {}.t SET v = IF(v = 'in', 'out', 'in')",
        "UPDATE {}.t SET id = 3 WHERE id = 1",
    ]);
    let records = cluster.records("t", 7);
    let row = |operation, id| format!(r#"{operation} {{"id":{id},"v":"in"}}"#);
    let tombstone = |id| format!(r#"tombstone {{"id":{id}}}"#);
    assert_eq!(
        summarize(&records),
        [
            row("c", 2),
            row("c", 1),
            row("d", 2),
            tombstone(2),
            row("d", 1),
            tombstone(1),
            row("c", 3)
        ]
    );
    assert_eq!(
        records[6].headers,
        [("__debezium.oldkey".to_owned(), r#"{"id":1}"#.to_owned())]
    );

    let source = &records[0].value["source"];
    assert_eq!(source["row"], 1, "the row before it in its event was filtered out");
    assert_eq!(source["server_id"].to_string(), cluster.source_text("SELECT @@server_id"));
    assert!(
        source["thread"].as_u64() > Some(0) && source["pos"].as_u64() > Some(4),
        "{source}"
    );
}

#[test]
#[ignore = "needs Kafka"]
fn related_rows_stay_ordered_in_one_partition() {
    let cluster = TestCluster::builder("order").kafka(Broker::shared()).build();
    cluster.on_source(&[
        "CREATE TABLE {}.bag (n INT)",
        "INSERT INTO {}.bag VALUES (1), (1)",
        "CREATE TABLE {}.line (id INT, n INT, PRIMARY KEY (id, n))",
    ]);
    cluster.start_kafka_job("topics.partitions = 4\npartition_columns = { \"{}.line\" = [\"id\"], \"{}.t\" = [\"id\"] }");
    cluster.insert_rows(1, 20);
    cluster.on_source(&[
        "INSERT INTO {}.line SELECT id, 7 FROM {}.t",
        "UPDATE {}.bag SET n = 2 LIMIT 1",
        "DELETE FROM {}.bag WHERE n = 1",
    ]);
    let bag = cluster.records("bag", 4);
    assert_eq!(
        summarize(&bag),
        [r#"r {"n":1}"#, r#"r {"n":1}"#, r#"u {"n":2}"#, r#"d {"n":1}"#]
    );
    assert!(
        bag.iter()
            .all(|record| record.key.is_null() && record.partition == bag[0].partition)
    );
    let places = |table| {
        cluster
            .records(table, 20)
            .iter()
            .map(|record| (record.partition, record.key["id"].as_u64()))
            .collect::<Vec<_>>()
    };
    let of_parents = places("t");
    assert!(of_parents.is_sorted());
    assert_eq!(
        of_parents
            .iter()
            .map(|(partition, _)| partition)
            .collect::<BTreeSet<_>>()
            .len(),
        4
    );
    assert_eq!(places("line"), of_parents);
}

#[test]
#[ignore = "needs Kafka"]
fn peer1508_oversized_row_blocks_its_transaction_until_it_fits() {
    let cluster = TestCluster::builder("oversized").kafka(Broker::shared()).build();
    let small = "topics.config = { \"max.message.bytes\" = \"20000\" }\ncompression = \"none\"";
    cluster.start_kafka_job(small);
    cluster.run_while_paused(&[
        "INSERT INTO {}.t VALUES (1, 'a')",
        "INSERT INTO {}.t VALUES (2, 'b'), (3, REPEAT('c', 30000))",
    ]);
    let fix = PrintedFix::await_for(&cluster, "PEER1508");
    assert!(cluster.read_topic("{}.{}.t").iter().all(|record| record.key["id"] == 1));
    fix.recover(&cluster);
    cluster.await_consumer_equal();

    // The alternative on the error's page.
    cluster.on_source(&["INSERT INTO {}.t VALUES (4, REPEAT('d', 60000))"]);
    cluster.await_error("PEER1508");
    cluster
        .try_cli(&[
            "submit",
            "--update",
            &cluster.kafka_job_file(&format!("{small}\noversized = \"skeleton\"")),
        ])
        .unwrap();
    cluster.job_command("restart");
    cluster.await_state("streaming");
    let last = cluster.records("t", 4).remove(3);
    assert_eq!(last.value["after"], json!({ "id": 4, "v": null }));
    assert_eq!(last.headers, [("__peer.omitted".to_owned(), r#"["v"]"#.to_owned())]);
}

#[test]
#[ignore = "needs Kafka"]
fn canal_and_maxwell_records_arrive() {
    let last_of = |sink, count| {
        let mut cluster = TestCluster::builder("formats").kafka(Broker::shared()).build();
        cluster.job.start = "now";
        cluster.start_kafka_job(sink);
        cluster.on_source(&[
            "BEGIN",
            "INSERT INTO {}.t VALUES (1, 'a')",
            "UPDATE {}.t SET v = 'b'",
            "COMMIT",
        ]);
        cluster.records("t", count).pop().unwrap().value
    };
    let canal = last_of("format = \"canal-json\"\ncompression = \"zstd\"", 2);
    assert_eq!(
        json!([canal["type"], canal["data"], canal["old"]]),
        json!(["UPDATE", [{ "id": "1", "v": "b" }], [{ "v": "a" }]])
    );
    let maxwell = last_of("format = \"maxwell-json\"\ncompression = \"snappy\"", 2);
    assert_eq!(
        json!([maxwell["commit"], maxwell["data"], maxwell["old"]]),
        json!([true, { "id": 1, "v": "b" }, { "v": "a" }])
    );
    assert!(maxwell["xid"].as_u64() > Some(0), "{maxwell}");
}
