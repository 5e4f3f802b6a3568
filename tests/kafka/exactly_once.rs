//! Peers and brokers die and freeze, and a consumer of committed records still sees every change once, in order.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer::kafka::client::cluster::ReadEnd;
use peer::kafka::client::error::ClientError;
use peer::kafka::client::producer::{KafkaProducer, ProducerSettings};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::kafka::bed::{KafkaBed, LIMIT};
use crate::support::broker::Broker;
use crate::support::peers::TestCluster;
use crate::support::servers::servers;
use crate::support::wait::until;

const TWO_SITES: &str = "[[sink.constraint]]\nattribute = \"${node.datacenter}\"\nvalue = \"beijing\"\n\
                         [[source.constraint]]\nattribute = \"${node.datacenter}\"\nvalue = \"shanghai\"";
const SLOW_LINK: &str = "[link]\nrate = \"150 KB/s\"\nbatch_bytes = \"64 KiB\"";

/// How many peers are killed in a row; `scripts/test --long` asks for twenty. The broker is killed a quarter as often.
fn kills() -> usize {
    std::env::var("KAFKA_KILLS").map_or(2, |count| count.parse().unwrap())
}

/// Inserts, updates and deletes rows of `t` while `faults` runs, then compares a consumer's view with the source.
fn under_load(bed: &mut KafkaBed, faults: impl FnOnce(&mut KafkaBed)) {
    let (stop, source, table) = (CancellationToken::new(), bed.source, bed.filled("{}.t"));
    let stopping = stop.clone().drop_guard();
    let writing = bed.runtime.spawn(async move {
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
    faults(bed);
    drop(stopping);
    bed.runtime.block_on(writing).unwrap();
    bed.await_same_rows();
}

/// Returns a record of the meta topic; `null` if it has none.
fn meta(bed: &KafkaBed, key: &str) -> Value {
    let topic = bed.filled("peer.{}");
    let values = bed.runtime.block_on(async {
        bed.broker
            .client()
            .await
            .read_compacted(&topic, ReadEnd::Stable)
            .await
            .unwrap()
    });
    values
        .get(&bed.filled(key))
        .map_or(Value::Null, |value| serde_json::from_slice(value).unwrap())
}

/// Returns a producer with this transactional id, whose open transaction has the first record of `t`.
fn open_transaction(bed: &KafkaBed, id: &str) -> KafkaProducer {
    let settings = ProducerSettings {
        transactional_id: bed.filled(id),
        compression: "none",
        transaction_timeout: LIMIT * 10,
        record_bytes_max: 1000,
    };
    let mut other = bed
        .runtime
        .block_on(async { bed.broker.client().await.producer(settings).await.unwrap() });
    let topic = bed.filled("{}.{}.t");
    bed.runtime
        .block_on(other.send(&topic.as_str().into(), 0, None, Some("1".into()), Vec::new()))
        .unwrap();
    until("the broker has that record", LIMIT, || {
        first_segment(bed).metadata().ok().filter(|file| file.len() > 0)
    });
    other
}

/// Returns the broker's file with the first records of `t`.
fn first_segment(bed: &KafkaBed) -> PathBuf {
    bed.broker.folder.join(bed.filled("data/{}.{}.t-0/00000000000000000000.log"))
}

fn delete_topic(bed: &KafkaBed, topic: &str) {
    let deleting = async {
        bed.broker
            .connect()
            .await
            .admin()
            .delete_topics([bed.filled(topic)], Default::default())
            .await
    };
    bed.runtime.block_on(deleting).unwrap();
}

/// Kills a peer and starts it again.
fn crash(bed: &mut KafkaBed, name: &str) {
    bed.cluster.peer_mut(name).kill();
    let seed = bed
        .cluster
        .peers
        .iter()
        .find(|peer| peer.is_running())
        .map(|peer| peer.run_field("peer"));
    bed.cluster.peer_mut(name).restart(seed.as_deref());
}

#[test]
fn kf07_kf08_killed_and_frozen_peers_lose_and_double_nothing() {
    let mut bed = KafkaBed::new("kills");
    bed.cluster.add("bj-1", "beijing", &[]);
    bed.cluster.add("bj-2", "beijing", &[]);
    bed.fill(1, 2000);
    let owner = |bed: &KafkaBed| meta(bed, "fence")["owner_name"].as_str().unwrap().to_owned();
    under_load(&mut bed, |bed| {
        bed.stream(&format!("topics.partitions = 3\n{TWO_SITES}"));
        for round in 0..kills() {
            let victim = if round % 2 == 0 { owner(bed) } else { "one".to_owned() };
            crash(bed, &victim);
            bed.await_applied();
        }
        let frozen = bed.cluster.peer(&owner(bed));
        frozen.signal("STOP");
        until("the other peer takes over", LIMIT, || {
            (owner(bed) != frozen.name).then_some(())
        });
        bed.await_applied();
        let epoch = meta(bed, "fence")["epoch"].clone();
        frozen.signal("CONT");
        bed.await_seen(frozen, "the old owner knows of the new one", |status| {
            status["sink"]["peer"] == owner(bed)
        });
        bed.await_applied();
        assert_eq!(meta(bed, "fence")["epoch"], epoch, "the old owner has not taken the job back");
    });
}

#[test]
fn kf06_kf16_a_broker_that_restarts_or_answers_late_loses_and_doubles_nothing() {
    let mut bed = KafkaBed::between("broker", servers().source, Broker::own("broken"));
    bed.stream("transaction_timeout = \"3 s\"\ntopics.partitions = 2");
    under_load(&mut bed, |bed| {
        bed.await_applied();
        bed.broker.signal("STOP");
        let has_given_up = || bed.cluster.any().log().contains("target failed").then_some(());
        until(
            "the peer has given up on a request that the broker will still carry out",
            LIMIT,
            has_given_up,
        );
        bed.broker.signal("CONT");
        for _ in 0..kills().div_ceil(4) {
            bed.await_applied();
            bed.broker.signal("KILL");
            bed.broker.script("stop", &[]);
            bed.broker.script("start", &[]);
        }
    });
    bed.broker.script("remove", &[]);
}

/// Each broker leads one of the job's partitions at first. `scripts/test --long` kills all of them in turn, and so the coordinator too.
#[test]
fn a_job_goes_on_while_one_of_three_brokers_is_dead() {
    let brokers = Broker::three("three");
    let mut bed = KafkaBed::between("three", servers().source, brokers[0].clone());
    bed.connection = format!("brokers = {:?}", Vec::from_iter(brokers.iter().map(Broker::address)));
    bed.stream("topics.partitions = 3\ntopics.replication = 3");
    under_load(&mut bed, |bed| {
        for broker in brokers.iter().cycle().take(kills().div_ceil(4)) {
            bed.await_applied();
            broker.signal("KILL");
            broker.script("stop", &[]);
            bed.await_applied();
            broker.script("start", &[]);
            until("all replicas are in sync again", LIMIT, || {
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
fn ended_transaction(word: &str, broker: &Broker, is_commit: bool) -> (KafkaBed, KafkaProducer) {
    let bed = KafkaBed::between(word, servers().source, broker.clone());
    bed.stream("topics.partitions = 1");
    bed.act("pause");
    until("the job has given its producer up", LIMIT, || {
        meta(&bed, "fence")["owner_id"].is_null().then_some(())
    });
    let mut producer = open_transaction(&bed, meta(&bed, "takeover")[0].as_str().unwrap());
    let ending = async {
        if is_commit {
            producer.commit().await
        } else {
            producer.abort().await
        }
    };
    bed.runtime.block_on(ending).unwrap();
    (bed, producer)
}

#[test]
fn a_marker_that_the_broker_lost_is_written_again_or_stops_the_job() {
    const MARKER_BYTES: u64 = 78;
    let broker = Broker::own("markers");
    let (committed, _) = ended_transaction("committed", &broker, true);
    let (aborted, _) = ended_transaction("aborted", &broker, false);
    let (forgotten, mut producer) = ended_transaction("forgotten", &broker, false);
    forgotten.runtime.block_on(async {
        producer
            .add_partitions(&[(forgotten.filled("peer.{}").into(), 0)])
            .await
            .unwrap();
        producer.commit().await.unwrap();
    });

    broker.signal("KILL");
    broker.script("stop", &[]);
    for bed in [&committed, &aborted, &forgotten] {
        let segment = File::options().write(true).open(first_segment(bed)).unwrap();
        segment.set_len(segment.metadata().unwrap().len() - MARKER_BYTES).unwrap();
    }
    broker.script("start", &[]);
    assert!(committed.read("{}.{}.t").is_empty(), "consumers wait for the marker");

    for bed in [&committed, &aborted, &forgotten] {
        bed.act("resume");
    }
    committed.records("t", 1);
    forgotten.run_printed(forgotten.await_failure("PEER1512")["fix"].as_str().unwrap());
    forgotten.act("restart");
    forgotten.await_state("streaming");
    for bed in [&aborted, &forgotten] {
        bed.fill(7, 7);
        assert_eq!(bed.records("t", 1)[0].key["id"], 7);
    }
    broker.script("remove", &[]);
}

#[test]
fn kf12_a_copy_resumes_after_a_kill_while_rows_change() {
    let mut bed = KafkaBed::new("resume");
    bed.fill(1, 20_000);
    under_load(&mut bed, |bed| {
        bed.peer(&[
            "submit",
            &bed.job_file(&format!("{SLOW_LINK}\n[source.snapshot]\nchunk_rows = 500")),
        ])
        .unwrap();
        bed.await_state("copying");
        until("a part is copied", LIMIT, || {
            meta(bed, "copy/`{}`.`t`")["rows"].as_u64().filter(|rows| *rows > 0)
        });
        crash(bed, "one");
        assert_eq!(meta(bed, "copy/`{}`.`t`")["is_done"], false);
        bed.peer(&["set", "{}", "link.rate=0"]).unwrap();
    });
}

#[test]
fn kf15_a_transaction_longer_than_the_timeout_resumes_in_its_middle() {
    let mut bed = KafkaBed::new("long");
    bed.stream(&format!(
        "transaction_timeout = \"3 s\"\ndebezium.transactions = true\n{SLOW_LINK}"
    ));
    bed.fill(1, 20_000);
    until("a part is committed", LIMIT, || {
        meta(&bed, "progress")["split"].is_object().then_some(())
    });
    crash(&mut bed, "one");
    assert!(meta(&bed, "progress")["split"].is_object());
    bed.peer(&["set", "{}", "link.rate=0"]).unwrap();
    for (number, record) in (1..).zip(bed.records("t", 20_000)) {
        assert_eq!([&record.key["id"], &record.value["transaction"]["total_order"]], [number; 2]);
    }
    let borders = until("END is visible", LIMIT, || {
        Some(bed.read("{}.transaction")).filter(|records| records.len() > 1)
    });
    assert_eq!(
        Vec::from_iter(borders.iter().map(|record| record.value["event_count"].as_u64())),
        [None, Some(20_000)]
    );
}

#[test]
fn what_cannot_be_split_is_written_whole_or_not_at_all() {
    let bed = KafkaBed::new("whole");
    bed.stream(&format!(
        "transaction_timeout = \"3 s\"\nlarge_transactions = \"whole\"\n{SLOW_LINK}"
    ));
    bed.fill(1, 12_000);
    bed.await_failure("PEER1509");
    assert!(bed.read("{}.{}.t").is_empty());
    bed.peer(&["submit", "--update", &bed.job_file("large_transactions = \"whole\"")])
        .unwrap();
    bed.act("restart");
    bed.await_state("streaming");
    bed.await_same_rows();
}

#[test]
fn kf14_an_open_transaction_of_somebody_else_stops_consumers_but_not_the_job() {
    let bed = KafkaBed::new("foreign");
    bed.stream("");
    let mut other = open_transaction(&bed, "other.{}");
    bed.fill(1, 10);
    bed.records("t", 0);
    bed.runtime.block_on(other.abort()).unwrap();
    bed.await_same_rows();
}

#[test]
fn kf19_a_new_cluster_goes_on_from_the_meta_topic_only_when_told_to() {
    let mut bed = KafkaBed::new("adopt");
    bed.fill(1, 10);
    bed.stream("");
    bed.cluster = TestCluster::new("adopt");
    bed.cluster.add("new", "shanghai", &[]);
    bed.fill(11, 20);
    let unfenced = bed.peer(&["submit", "--adopt", &bed.job_file("transactional_id_prefix = \"other.\"")]);
    assert!(unfenced.unwrap_err().contains("PEER1507"));
    bed.peer(&["submit", &bed.job_file("")]).unwrap();
    bed.await_failure("PEER1316");
    bed.peer(&["submit", "--adopt", &bed.job_file("")]).unwrap();
    bed.act("restart");
    bed.await_state("streaming");
    bed.await_same_rows();
}

#[test]
fn kf20_a_job_whose_meta_topic_was_deleted_does_not_begin_anew() {
    let bed = KafkaBed::new("deleted");
    bed.fill(1, 10);
    bed.stream("");
    bed.peer(&["stop", "{}", "--fence"]).unwrap();
    delete_topic(&bed, "peer.{}");
    bed.act("resume");
    bed.await_failure("PEER1507");
    assert_eq!(bed.read("{}.{}.t").len(), 10);
    for copies in [2, 3] {
        bed.peer(&["purge", "{}", "--yes"]).unwrap();
        bed.stream("");
        bed.records("t", copies * 10);
    }
}

#[test]
fn a_table_that_is_copied_again_still_publishes_its_deletes() {
    let bed = KafkaBed::new("resync");
    bed.fill(1, 3);
    bed.stream("debezium.tombstones = false");
    bed.act("pause");
    bed.await_state("paused");
    bed.on_source(&["DELETE FROM {}.t WHERE id = 2", "ALTER TABLE {}.t ADD w INT"]);
    bed.peer(&["resync", "{}", "--table", "{}.t", "--yes"]).unwrap();
    bed.act("resume");
    let operations = bed
        .records("t", 6)
        .into_iter()
        .map(|record| format!("{}{}", record.value["op"].as_str().unwrap(), record.key["id"]));
    assert_eq!(Vec::from_iter(operations), ["r1", "r2", "r3", "d2", "r1", "r3"]);
}

#[test]
fn kf08_an_owner_with_an_open_transaction_cannot_commit_it_after_a_takeover() {
    let mut bed = KafkaBed::new("zombie");
    bed.stream("");
    bed.cluster.kill_all();
    let mut old_owner = open_transaction(&bed, "peer.{}");
    bed.fill(1, 10);
    bed.cluster.restart_all();
    bed.await_applied();
    let late = bed.runtime.block_on(old_owner.commit());
    assert!(matches!(late, Err(ClientError::Fenced(_))), "{late:?}");
    bed.await_same_rows();
}

#[test]
fn another_filter_waits_for_the_end_of_a_split_transaction() {
    let mut bed = KafkaBed::new("refilter");
    bed.rule = "table = \"t\"";
    bed.stream(SLOW_LINK);
    bed.fill(1, 20_000);
    until("a part is committed", LIMIT, || {
        meta(&bed, "progress")["split"].is_object().then_some(())
    });
    bed.act("pause");
    bed.await_state("paused");
    bed.rule = "table = \"t\"\nwhere = \"id = 20000\"";
    bed.peer(&["submit", "--update", &bed.job_file("")]).unwrap();
    bed.act("resume");
    assert_eq!(bed.records("t", 20_001)[19_999].value["op"], "c");
}

#[test]
fn a_deleted_topic_stops_the_job_until_its_table_leaves() {
    let mut bed = KafkaBed::new("gone");
    bed.on_source(&["CREATE TABLE {}.u LIKE {}.t"]);
    bed.stream("");
    delete_topic(&bed, "{}.{}.u");
    bed.behind_its_back(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    bed.await_failure("PEER1506");
    bed.rule = "table = \"t\"";
    bed.peer(&["submit", "--update", &bed.job_file("")]).unwrap();
    bed.act("restart");
    bed.await_state("streaming");
    bed.await_same_rows();
}

#[test]
fn a_new_table_does_not_bring_the_deleted_topic_of_another_back() {
    let bed = KafkaBed::new("unrelated");
    bed.stream("");
    delete_topic(&bed, "{}.{}.t");
    bed.on_source(&["CREATE TABLE {}.u (id INT PRIMARY KEY)"]);
    bed.await_failure("PEER1506");
}

#[test]
fn a_purge_in_the_old_cluster_leaves_adopted_progress_alone() {
    let mut bed = KafkaBed::new("moved");
    bed.stream("");
    let old = std::mem::replace(&mut bed.cluster, TestCluster::new("moved"));
    bed.cluster.add("new", "shanghai", &[]);
    bed.peer(&["submit", "--adopt", &bed.job_file("")]).unwrap();
    bed.await_applied();
    old.any().json(&["purge", &bed.job.name, "--yes"]).unwrap();
    until("the old cluster has looked", LIMIT, || {
        old.any().log().contains("no saved progress for this cluster").then_some(())
    });
    bed.fill(1, 3);
    bed.await_same_rows();
}
