//! Clusters as they are found in practice: old ones, small ones, and the settings of new topics.

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;

#[test]
#[ignore = "needs Kafka"]
fn peer1515_single_broker_gets_the_settings_for_transactions() {
    let built_in = [
        "transaction.state.log.replication.factor=3",
        "transaction.state.log.min.isr=2",
    ];
    let cluster = TestCluster::builder("single")
        .kafka(Broker::own_with("single", &built_in))
        .build();
    cluster.insert_rows(1, 3);
    assert!(cluster.refusal(&["check", &cluster.kafka_job_file("")]).contains("PEER1515"));
    cluster.cli(&["submit", &cluster.kafka_job_file(""), "--no-check"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1515");
    let text = fix.text();
    let settings = text.split(' ').filter(|word| word.starts_with("transaction."));
    let arguments: Vec<&str> = ["--"].into_iter().chain(settings).collect();
    fix.follow("restart the brokers", || {
        cluster.broker().script("stop", &[]);
        cluster.broker().script("start", &arguments);
    })
    .recover(&cluster);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn check_names_a_broker_before_3_9() {
    let old = TestCluster::builder("old").kafka(Broker::of_release("3.8.1")).build();
    let refusal = old.refusal(&["check", &old.kafka_job_file("")]);
    assert!(
        refusal.contains("PEER1515") && refusal.contains(&old.broker().address()),
        "{refusal}"
    );
    let oldest = TestCluster::builder("oldest").kafka(Broker::of_release("3.9.1")).build();
    oldest.insert_rows(1, 3);
    oldest.start_kafka_job("");
    oldest.on_source(&["TRUNCATE {}.t"]);
    oldest.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn more_than_ten_thousand_partitions_are_requested_in_batches() {
    let cluster = TestCluster::builder("batches").kafka(Broker::shared()).build();
    let tables: Vec<String> = (0..110)
        .map(|number| format!("CREATE TABLE {{}}.t{number} LIKE {{}}.t"))
        .collect();
    cluster.on_source(&tables.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.cli(&["check", &cluster.kafka_job_file("topics.partitions = 100")]);
}

#[test]
#[ignore = "needs Kafka"]
fn only_new_topics_with_keys_are_compacted() {
    let cluster = TestCluster::builder("compacted").kafka(Broker::shared()).build();
    let tool = |arguments: &[&str], topic: &str| {
        cluster
            .broker()
            .script("tool", &[&["topics", "--topic", &cluster.expand(topic)], arguments].concat())
    };
    cluster.on_source(&["CREATE TABLE {}.bag (n INT)", "CREATE TABLE {}.old LIKE {}.t"]);
    tool(&["--create"], "{}.{}.old");
    cluster.start_kafka_job("");
    let described = tool(&["--describe"], ".*{}.*");
    let settings = |topic: &str| {
        let heading = cluster.expand(&format!("Topic: {topic}\t"));
        described.lines().find(|line| line.starts_with(&heading)).expect(&described)
    };
    assert!(
        settings("{}.{}.t").contains("cleanup.policy=compact") && settings("{}.{}.t").contains("min.compaction.lag.ms=604800000")
    );
    assert!(
        ["{}.{}.bag", "{}.{}.old", "{}"]
            .iter()
            .all(|topic| !settings(topic).contains("=compact")),
        "{described}"
    );
    assert!(settings("peer.{}").contains("segment.bytes=52428800"));
}
