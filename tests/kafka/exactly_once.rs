//! Peers and brokers die and freeze, and a consumer of committed records still sees every change once, in order.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer_kafka::client::{ClientError, KafkaProducer, ProducerSettings, ReadLimit};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::peers::PeerGroup;
use crate::support::wait::until;

const TWO_SITES: &str = "[[sink.constraint]]\nattribute = \"${node.datacenter}\"\nvalue = \"beijing\"\n\
                         [[source.constraint]]\nattribute = \"${node.datacenter}\"\nvalue = \"shanghai\"";
const SLOW_LINK: &str = "[link]\nrate = \"150 KB/s\"\nbatch_bytes = \"64 KiB\"";

/// How many peers are killed in a row; `scripts/test --long` asks for twenty. The broker is killed a quarter as often.
fn kills() -> usize {
    std::env::var("KAFKA_KILLS").map_or(2, |count| count.parse().unwrap())
}

/// Inserts, updates and deletes rows of `t` while `faults` runs, then compares a consumer's view with the source.
fn under_load(cluster: &mut TestCluster, faults: impl FnOnce(&mut TestCluster)) {
    let (stop, source, table) = (CancellationToken::new(), cluster.source, cluster.expand("{}.t"));
    let stopping = stop.clone().drop_guard();
    let writing = cluster.runtime.spawn(async move {
        let mut conn = source.conn().await;
        for n in (0_u64..).take_while(|_| !stop.is_cancelled()) {
            let upsert = format!(
                "INSERT INTO {table} VALUES ({}, {n}), (-1, {n}) ON DUPLICATE KEY UPDATE v = {n}",
                n * 37 % 2000
            );
            conn.query_drop(format!(
                "BEGIN; {upsert}; DELETE FROM {table} WHERE id = {}; COMMIT",
                n * 91 % 2000
            ))
            .await
            .unwrap();
            tokio::time::sleep(Duration::from_millis(if kills() > 2 { 2 } else { 40 })).await;
        }
    });
    faults(cluster);
    drop(stopping);
    cluster.runtime.block_on(writing).unwrap();
    cluster.await_consumer_equal();
}

/// Returns a record of the meta topic; `null` if it has none.
fn meta(cluster: &TestCluster, key: &str) -> Value {
    let topic = cluster.expand("peer.{}");
    let values = cluster.runtime.block_on(async {
        cluster
            .broker()
            .client()
            .await
            .read_compacted(&topic, ReadLimit::Stable)
            .await
            .unwrap()
    });
    values
        .get(&cluster.expand(key))
        .map_or(Value::Null, |value| serde_json::from_slice(value).unwrap())
}

/// Returns a producer with this transactional id, whose open transaction has the first record of `t`.
fn open_transaction(cluster: &TestCluster, id: &str) -> KafkaProducer {
    let settings = ProducerSettings {
        transactional_id: cluster.expand(id),
        compression: "none",
        transaction_timeout: Duration::from_secs(300),
        record_bytes_max: 1000,
    };
    let mut other = cluster
        .runtime
        .block_on(async { cluster.broker().client().await.producer(settings).await.unwrap() });
    let topic = cluster.expand("{}.{}.t");
    cluster
        .runtime
        .block_on(other.send(&topic.as_str().into(), 0, Some("1".into()), Some("1".into()), Vec::new()))
        .unwrap();
    until("the broker has that record", || {
        first_segment(cluster).metadata().ok().filter(|file| file.len() > 0)
    });
    other
}

/// Returns the broker's file with the first records of `t`.
fn first_segment(cluster: &TestCluster) -> PathBuf {
    cluster
        .broker()
        .folder
        .join(cluster.expand("data/{}.{}.t-0/00000000000000000000.log"))
}

fn delete_topic(cluster: &TestCluster, topic: &str) {
    let deleting = async {
        cluster
            .broker()
            .connect()
            .await
            .admin()
            .delete_topics([cluster.expand(topic)], Default::default())
            .await
    };
    cluster.runtime.block_on(deleting).unwrap();
}

/// Kills a peer and starts it again.
fn crash(cluster: &mut TestCluster, name: &str) {
    cluster.peers.peer_mut(name).kill();
    let seed = cluster
        .peers
        .members
        .iter()
        .find(|peer| peer.is_running())
        .map(|peer| peer.run_field("peer"));
    cluster.peers.peer_mut(name).restart(seed.as_deref());
}

#[test]
#[ignore = "needs Kafka"]
fn delivery_is_exactly_once_despite_killed_and_frozen_peers() {
    let mut cluster = TestCluster::builder("kills").kafka(Broker::shared()).build();
    cluster.peers.add("bj-1", "beijing", &[]);
    cluster.peers.add("bj-2", "beijing", &[]);
    cluster.insert_rows(1, 2000);
    let owner = |cluster: &TestCluster| meta(cluster, "fence")["owner_name"].as_str().unwrap().to_owned();
    under_load(&mut cluster, |cluster| {
        cluster.start_kafka_job(&format!("topics.partitions = 3\n{TWO_SITES}"));
        for round in 0..kills() {
            let victim = if round % 2 == 0 { owner(cluster) } else { "one".to_owned() };
            crash(cluster, &victim);
            cluster.await_applied();
        }
        let frozen = cluster.peers.peer(&owner(cluster));
        frozen.signal("STOP");
        until("the other peer takes over", || (owner(cluster) != frozen.name).then_some(()));
        cluster.await_applied();
        let epoch = meta(cluster, "fence")["epoch"].clone();
        frozen.signal("CONT");
        cluster.await_status_on(frozen, "the old owner knows of the new one", |status| {
            status["sink"]["peer"] == owner(cluster)
        });
        cluster.await_applied();
        assert_eq!(
            meta(cluster, "fence")["epoch"],
            epoch,
            "the old owner has not taken the job back"
        );
    });
}

#[test]
#[ignore = "needs Kafka"]
fn delivery_is_exactly_once_despite_broker_restarts_and_timeouts() {
    let mut cluster = TestCluster::builder("broker").kafka(Broker::own("broken")).build();
    cluster.start_kafka_job("transaction_timeout = \"3 s\"\ntopics.partitions = 2");
    under_load(&mut cluster, |cluster| {
        cluster.await_applied();
        cluster.broker().signal("STOP");
        let has_given_up = || cluster.peers.any().log().contains("target failed").then_some(());
        until(
            "the peer has given up on a request that the broker will still carry out",
            has_given_up,
        );
        cluster.broker().signal("CONT");
        for _ in 0..kills().div_ceil(4) {
            cluster.await_applied();
            cluster.broker().signal("KILL");
            cluster.broker().script("stop", &[]);
            cluster.broker().script("start", &[]);
        }
    });
    cluster.broker().script("remove", &[]);
}

/// Each broker leads one of the job's partitions at first. `scripts/test --long` kills all of them in turn, and so the coordinator too.
#[test]
#[ignore = "needs Kafka"]
fn job_survives_the_loss_of_one_of_three_brokers() {
    let brokers = Broker::three("three");
    let mut cluster = TestCluster::builder("three").kafka(brokers[0].clone()).build();
    cluster.job.sink = format!("brokers = {:?}", brokers.iter().map(Broker::address).collect::<Vec<_>>());
    cluster.start_kafka_job("topics.partitions = 3\ntopics.replication = 3");
    under_load(&mut cluster, |cluster| {
        for broker in brokers.iter().cycle().take(kills().div_ceil(4)) {
            cluster.await_applied();
            broker.signal("KILL");
            broker.script("stop", &[]);
            cluster.await_applied();
            broker.script("start", &[]);
            until("all replicas are in sync again", || {
                let lagging = broker.script("tool", &["topics", "--describe", "--under-replicated-partitions"]);
                lagging.trim().is_empty().then_some(())
            });
        }
    });
    for broker in &brokers {
        broker.script("remove", &[]);
    }
}

/// Pauses a new job and, under its transactional id, writes one record in a transaction that ends in this way.
fn ended_transaction(word: &str, broker: &Broker, is_commit: bool) -> (TestCluster, KafkaProducer) {
    let cluster = TestCluster::builder(word).kafka(broker.clone()).build();
    cluster.start_kafka_job("topics.partitions = 1");
    cluster.job_command("pause");
    until("the job has given its producer up", || {
        meta(&cluster, "fence")["owner_id"].is_null().then_some(())
    });
    let mut producer = open_transaction(&cluster, meta(&cluster, "takeover")[0].as_str().unwrap());
    let ending = async {
        if is_commit {
            producer.commit().await
        } else {
            producer.abort().await
        }
    };
    cluster.runtime.block_on(ending).unwrap();
    (cluster, producer)
}

#[test]
#[ignore = "needs Kafka"]
fn peer1512_lost_transaction_marker_is_rewritten_or_stops_the_job() {
    const MARKER_BYTES: u64 = 78;
    let broker = Broker::own("markers");
    let (committed, _) = ended_transaction("committed", &broker, true);
    let (aborted, _) = ended_transaction("aborted", &broker, false);
    let (forgotten, mut producer) = ended_transaction("forgotten", &broker, false);
    forgotten.runtime.block_on(async {
        producer
            .add_partitions(&[(forgotten.expand("peer.{}").into(), 0)])
            .await
            .unwrap();
        producer.commit().await.unwrap();
    });

    broker.signal("KILL");
    broker.script("stop", &[]);
    for cluster in [&committed, &aborted, &forgotten] {
        let segment = File::options().write(true).open(first_segment(cluster)).unwrap();
        segment.set_len(segment.metadata().unwrap().len() - MARKER_BYTES).unwrap();
    }
    broker.script("start", &[]);
    assert!(committed.read_topic("{}.{}.t").is_empty(), "consumers wait for the marker");

    for cluster in [&committed, &aborted, &forgotten] {
        cluster.job_command("resume");
    }
    committed.records("t", 1);
    PrintedFix::await_for(&forgotten, "PEER1512").recover(&forgotten);
    for cluster in [&aborted, &forgotten] {
        cluster.insert_rows(7, 7);
        assert_eq!(cluster.records("t", 1)[0].key["id"], 7);
    }
    broker.script("remove", &[]);
}

#[test]
#[ignore = "needs Kafka"]
fn copy_resumes_after_a_kill_while_rows_change() {
    let mut cluster = TestCluster::builder("resume").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 20_000);
    under_load(&mut cluster, |cluster| {
        cluster
            .try_cli(&[
                "submit",
                &cluster.kafka_job_file(&format!("{SLOW_LINK}\n[source.snapshot]\nchunk_rows = 500")),
            ])
            .unwrap();
        cluster.await_state("copying");
        until("a part is copied", || {
            meta(cluster, "copy/`{}`.`t`")["rows"].as_u64().filter(|rows| *rows > 0)
        });
        crash(cluster, "one");
        assert_eq!(meta(cluster, "copy/`{}`.`t`")["is_done"], false);
        cluster.try_cli(&["set", "{}", "link.rate=0"]).unwrap();
    });
}

#[test]
#[ignore = "needs Kafka"]
fn transaction_longer_than_the_timeout_resumes_midway() {
    let mut cluster = TestCluster::builder("long").kafka(Broker::shared()).build();
    cluster.start_kafka_job(&format!(
        "transaction_timeout = \"3 s\"\ndebezium.transactions = true\n{SLOW_LINK}"
    ));
    cluster.insert_rows(1, 20_000);
    until("a part is committed", || {
        meta(&cluster, "progress")["split"].is_object().then_some(())
    });
    crash(&mut cluster, "one");
    assert!(meta(&cluster, "progress")["split"].is_object());
    cluster.try_cli(&["set", "{}", "link.rate=0"]).unwrap();
    for (number, record) in (1..).zip(cluster.records("t", 20_000)) {
        assert_eq!([&record.key["id"], &record.value["transaction"]["total_order"]], [number; 2]);
    }
    let borders = until("END is visible", || {
        Some(cluster.read_topic("{}.transaction")).filter(|records| records.len() > 1)
    });
    assert_eq!(
        borders
            .iter()
            .map(|record| record.value["event_count"].as_u64())
            .collect::<Vec<_>>(),
        [None, Some(20_000)]
    );
}

#[test]
#[ignore = "needs Kafka"]
fn p16_interrupted_keyless_copy_is_revoked_by_a_truncate() {
    let mut cluster = TestCluster::builder("bag").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 4000);
    cluster.on_source(&[
        "ALTER TABLE {}.t DROP PRIMARY KEY, ADD filler BLOB",
        "UPDATE {}.t SET filler = RANDOM_BYTES(1000)",
    ]);
    let file = cluster.kafka_job_file("transaction_timeout = \"3 s\"\ndebezium.truncates = true\n[link]\nrate = \"500 KB/s\"");
    cluster.try_cli(&["submit", &file]).unwrap();
    cluster.await_state("copying");
    until("a part is committed", || {
        meta(&cluster, "copy/`{}`.`t`")["rows"].as_u64().filter(|rows| *rows > 0)
    });
    crash(&mut cluster, "one");
    assert_eq!(meta(&cluster, "copy/`{}`.`t`")["is_done"], false);
    cluster.try_cli(&["set", "{}", "link.rate=0"]).unwrap();
    until("all rows follow the last truncate", || {
        let records = cluster.read_topic("{}.{}.t");
        let truncate = records.iter().rposition(|record| record.value["op"] == "t")?;
        (records.len() - truncate - 1 == 4000).then_some(())
    });
}

#[test]
#[ignore = "needs Kafka"]
fn peer1509_unsplittable_transaction_is_atomic() {
    let cluster = TestCluster::builder("whole").kafka(Broker::shared()).build();
    cluster.start_kafka_job(&format!(
        "transaction_timeout = \"3 s\"\nlarge_transactions = \"whole\"\n{SLOW_LINK}"
    ));
    cluster.insert_rows(1, 12_000);
    let fix = PrintedFix::await_for(&cluster, "PEER1509");
    assert!(cluster.read_topic("{}.{}.t").is_empty());
    let file = cluster.kafka_job_file(&format!(
        "transaction_timeout = \"60 s\"\nlarge_transactions = \"whole\"\n{SLOW_LINK}"
    ));
    fix.edit("raise `transaction_timeout`", file).recover(&cluster);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn other_producers_open_transaction_does_not_block_the_job() {
    let cluster = TestCluster::builder("foreign").kafka(Broker::shared()).build();
    cluster.start_kafka_job("");
    let mut other = open_transaction(&cluster, "other.{}");
    cluster.insert_rows(1, 10);
    cluster.records("t", 0);
    cluster.runtime.block_on(other.abort()).unwrap();
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn new_cluster_resumes_from_the_meta_topic_only_with_adopt() {
    let mut cluster = TestCluster::builder("adopt").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 10);
    cluster.start_kafka_job("");
    cluster.peers = PeerGroup::new("adopt");
    cluster.peers.add("new", "shanghai", &[]);
    cluster.insert_rows(11, 20);
    let unfenced = cluster.try_cli(&[
        "submit",
        "--adopt",
        &cluster.kafka_job_file("transactional_id_prefix = \"other.\""),
    ]);
    assert!(unfenced.unwrap_err().contains("PEER1507"));
    cluster.try_cli(&["submit", &cluster.kafka_job_file("")]).unwrap();
    cluster.await_error("PEER1316");
    cluster.try_cli(&["submit", "--adopt", &cluster.kafka_job_file("")]).unwrap();
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn p4_old_cluster_cannot_purge_the_meta_topic_of_its_successor() {
    let mut cluster = TestCluster::builder("successor").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 10);
    cluster.start_kafka_job("");
    let old = std::mem::replace(&mut cluster.peers, PeerGroup::new("successor"));
    cluster.peers.add("new", "shanghai", &[]);
    cluster.cli(&["submit", "--adopt", &cluster.kafka_job_file("")]);
    cluster.await_applied();
    let job = &cluster.job.name;
    let refusal = old.any().json(&["purge", job, "--target", "--yes"]).unwrap_err();
    assert!(refusal.contains("PEER1316"), "{refusal}");
    old.any().json(&["purge", job, "--yes"]).unwrap();
    cluster.insert_rows(11, 20);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn deleted_meta_topic_stops_the_job_until_it_is_resynchronized() {
    let cluster = TestCluster::builder("deleted").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 10);
    cluster.start_kafka_job("");
    cluster.try_cli(&["stop", "{}", "--fence"]).unwrap();
    delete_topic(&cluster, "peer.{}");
    cluster.job_command("resume");
    cluster.await_failure("PEER1324");
    assert_eq!(cluster.read_topic("{}.{}.t").len(), 10);
    cluster.run_suggested_commands();
    cluster.await_up_to_date();
    cluster.records("t", 10);
    cluster.try_cli(&["purge", "{}", "--yes"]).unwrap();
    cluster.insert_rows(11, 11);
    cluster.start_kafka_job("");
    cluster.records("t", 11);
}

#[test]
#[ignore = "needs Kafka"]
fn job_with_purged_logs_continues_with_a_new_snapshot() {
    let cluster = TestCluster::builder("kafkapurged")
        .private_source(&[])
        .kafka(Broker::shared())
        .build();
    cluster.insert_rows(1, 10);
    cluster.start_kafka_job("");
    cluster.try_cli(&["stop", "{}", "--fence"]).unwrap();
    cluster.insert_rows(11, 20);
    cluster.purge_source_logs();
    cluster.job_command("resume");
    cluster.run_suggested_commands();
    cluster.records("t", 20);
    cluster.insert_rows(21, 21);
    cluster.records("t", 21);
}

#[test]
#[ignore = "needs Kafka"]
fn resynced_table_still_publishes_its_deletes() {
    let cluster = TestCluster::builder("resync").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 3);
    cluster.start_kafka_job("debezium.tombstones = false");
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 2", "ALTER TABLE {}.t ADD w INT DEFAULT 1"]);
    cluster.try_cli(&["resync", "{}", "--table", "{}.t", "--yes"]).unwrap();
    cluster.job_command("resume");
    let operations = cluster
        .records("t", 6)
        .into_iter()
        .map(|record| format!("{}{}", record.value["op"].as_str().unwrap(), record.key["id"]));
    assert_eq!(operations.collect::<Vec<_>>(), ["r1", "r2", "r3", "d2", "r1", "r3"]);
}

#[test]
#[ignore = "needs Kafka"]
fn old_owner_cannot_commit_after_a_takeover() {
    let mut cluster = TestCluster::builder("zombie").kafka(Broker::shared()).build();
    cluster.start_kafka_job("");
    cluster.peers.kill_all();
    let mut old_owner = open_transaction(&cluster, "peer.{}");
    cluster.insert_rows(1, 10);
    cluster.peers.restart_all();
    cluster.await_applied();
    let late = cluster.runtime.block_on(old_owner.commit());
    assert!(matches!(late, Err(ClientError::Fenced(_))), "{late:?}");
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn filter_update_during_a_split_transaction_stops_the_job_until_it_is_undone() {
    let mut cluster = TestCluster::builder("refilter").kafka(Broker::shared()).build();
    cluster.job.table_rule = "table = \"t\"";
    cluster.start_kafka_job(SLOW_LINK);
    cluster.insert_rows(1, 20_000);
    until("a part is committed", || {
        meta(&cluster, "progress")["split"].is_object().then_some(())
    });
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.job.table_rule = "table = \"t\"\nwhere = \"id = 20000\"";
    cluster.try_cli(&["submit", "--update", &cluster.kafka_job_file("")]).unwrap();
    cluster.job_command("resume");
    let status = cluster.await_failure("PEER1129");
    assert!(
        status["failure"]["fix"].to_string().contains("undo the last change"),
        "{status:#}"
    );
    cluster.job.table_rule = "table = \"t\"";
    cluster.cli(&["submit", "--update", &cluster.kafka_job_file("")]);
    cluster.job_command("restart");
    assert_eq!(cluster.records("t", 20_000)[19_999].value["op"], "c");
}

#[test]
#[ignore = "needs Kafka"]
fn deleted_topic_stops_the_job_until_its_table_is_removed() {
    let mut cluster = TestCluster::builder("gone").kafka(Broker::shared()).build();
    cluster.on_source(&["CREATE TABLE {}.u LIKE {}.t"]);
    cluster.start_kafka_job("");
    // A running job could notice the deletion, and fail before it is paused.
    cluster.job_command("pause");
    cluster.await_state("paused");
    delete_topic(&cluster, "{}.{}.u");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.job_command("resume");
    cluster.await_error("PEER1506");
    cluster.job.table_rule = "table = \"t\"";
    cluster.try_cli(&["submit", "--update", &cluster.kafka_job_file("")]).unwrap();
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn peer1506_deleted_topic_is_recreated_only_by_the_operator() {
    let cluster = TestCluster::builder("unrelated").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 3);
    cluster.start_kafka_job("");
    delete_topic(&cluster, "{}.{}.t");
    cluster.on_source(&["CREATE TABLE {}.u (id INT PRIMARY KEY)"]);
    cluster.await_state("failed");
    PrintedFix::await_for(&cluster, "PEER1506").recover(&cluster);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn purge_in_the_old_cluster_leaves_adopted_progress_alone() {
    let mut cluster = TestCluster::builder("moved").kafka(Broker::shared()).build();
    cluster.start_kafka_job("");
    let old = std::mem::replace(&mut cluster.peers, PeerGroup::new("moved"));
    cluster.peers.add("new", "shanghai", &[]);
    cluster.try_cli(&["submit", "--adopt", &cluster.kafka_job_file("")]).unwrap();
    cluster.await_applied();
    old.any().json(&["purge", &cluster.job.name, "--yes"]).unwrap();
    until("the old cluster has looked", || {
        old.any().log().contains("belongs to another job, and is kept").then_some(())
    });
    cluster.insert_rows(1, 3);
    cluster.await_consumer_equal();
}
