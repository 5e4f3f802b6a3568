//! Accidents of a job that writes to Kafka. The other Kafka codes are provoked in `tests/kafka`.

use peer_kafka::client::ProducerSettings;

use super::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::kafka::summarize;
use crate::support::line::Line;
use crate::support::servers;

#[test]
#[ignore = "needs Kafka"]
fn peer1501_broker_is_made_reachable() {
    let mut cluster = TestCluster::builder("unreachable").kafka(Broker::shared()).build();
    // Nobody listens on port 1.
    let line = cluster.runtime.block_on(Line::to(1));
    cluster.job.sink = format!("brokers = ['127.0.0.1:{}']", line.port);
    cluster.insert_rows(1, 3);
    cluster.cli(&["submit", &cluster.kafka_job_file(""), "--no-check"]);
    PrintedFix::await_for(&cluster, "PEER1501")
        .follow("reachable from this machine", || line.redirect(cluster.broker().port))
        .recover(&cluster);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn peer1505_replication_factor_is_lowered() {
    let cluster = TestCluster::builder("replicas").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 3);
    cluster.cli(&["submit", &cluster.kafka_job_file("topics.replication = 3"), "--no-check"]);
    PrintedFix::await_for(&cluster, "PEER1505")
        .edit(
            "at most the number of brokers",
            cluster.kafka_job_file("topics.replication = 1"),
        )
        .recover(&cluster);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn peer1507_damaged_meta_topic_is_replaced() {
    let cluster = TestCluster::builder("damaged").kafka(Broker::shared()).build();
    cluster.start_kafka_job("");
    cluster.try_cli(&["stop", "{}", "--fence"]).unwrap();
    let settings = ProducerSettings {
        transactional_id: cluster.expand("other.{}"),
        compression: "none",
        transaction_timeout: std::time::Duration::from_secs(60),
        record_bytes_max: 1000,
    };
    cluster.runtime.block_on(async {
        let mut producer = cluster.broker().client().await.producer(settings).await.unwrap();
        let topic = cluster.expand("peer.{}").into();
        producer
            .send(&topic, 0, Some("progress".into()), Some("garbage".into()), Vec::new())
            .await
            .unwrap();
        producer.commit().await.unwrap();
    });
    cluster.insert_rows(1, 3);
    cluster.job_command("resume");
    PrintedFix::await_for(&cluster, "PEER1507")
        .follow("only this job uses the topic", || ())
        .recover(&cluster);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn new_table_with_a_colliding_topic_is_renamed() {
    let mut cluster = TestCluster::builder("collision").kafka(Broker::shared()).build();
    cluster.on_source(&["CREATE TABLE {}.订单 (id INT PRIMARY KEY)"]);
    cluster.start_kafka_job("");
    cluster.on_source(&[
        "CREATE TABLE {}.客户 (id INT PRIMARY KEY)",
        "INSERT INTO {}.订单 VALUES (1)",
        "INSERT INTO {}.客户 VALUES (2)",
    ]);
    cluster.job.table_rule = "table = '客户'\nto.table = 'customers'\n[[tables]]\nschema = '{}'";
    PrintedFix::await_for(&cluster, "PEER1508")
        .edit("\"客户\" that sets `to.table`", cluster.kafka_job_file(""))
        .recover(&cluster);
    assert_eq!(summarize(&cluster.records("__", 1)), [r#"c {"id":1}"#]);
    assert_eq!(summarize(&cluster.records("customers", 1)), [r#"c {"id":2}"#]);
}

#[test]
#[ignore = "needs Kafka"]
fn generated_columns_that_mariadb_does_not_log_are_computed_or_omitted() {
    let source = servers::start_series("mariadb-11", "generated", &[]);
    let mut cluster = TestCluster::builder("generated")
        .source(source)
        .kafka(Broker::shared())
        .columns("id INT PRIMARY KEY, n INT, twice INT AS (n * 2) VIRTUAL")
        .build();
    cluster.on_source(&["CREATE TABLE {}.u (id INT PRIMARY KEY, day DATE AS (MAKEDATE(2000, id)) VIRTUAL)"]);
    let sink = "debezium.tombstones = false";
    cluster.start_kafka_job(sink);

    cluster.on_source(&["INSERT INTO {}.t (id, n) VALUES (1, 1)", "UPDATE {}.t SET n = 2"]);
    cluster.job.table_rule = "table = 't'\nto.plain_columns = ['twice']\n[[tables]]\nschema = '{}'";
    PrintedFix::await_for(&cluster, "PEER1318")
        .edit("add [\"twice\"] to `to.plain_columns`", cluster.kafka_job_file(sink))
        .recover(&cluster);
    let records = cluster.records("t", 2);
    assert_eq!(records[1].value["before"]["twice"], 2);
    assert_eq!(summarize(&records[1..]), [r#"u {"id":1,"n":2,"twice":4}"#]);

    cluster.on_source(&["INSERT INTO {}.u (id) VALUES (1)", "DELETE FROM {}.u WHERE id = 1"]);
    cluster.job.table_rule =
        "table = 't'\nto.plain_columns = ['twice']\n[[tables]]\nschema = '{}'\ntable = 'u'\ncolumns = ['id']";
    PrintedFix::await_for(&cluster, "PEER1318")
        .edit("omit [\"day\"] from `columns`", cluster.kafka_job_file(sink))
        .recover(&cluster);
    assert_eq!(summarize(&cluster.records("u", 2))[1], r#"d {"id":1}"#);
}
