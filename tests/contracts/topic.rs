//! One cell of the decision table with a Kafka target, as a consumer sees it.

use itertools::Itertools;
use peer_replication::stream::TransactionSet;

use super::cell::{is_settled, read};
use super::reference::{Occupancy, Reaction, TableEvent, Tenancy};
use super::statements::{cause, create_tables};
use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::consumer::fold;
use crate::support::kafka::summarize;
use crate::support::servers::Server;
use crate::support::wait::until;

pub fn observe(source: Server, tenancy: Tenancy, event: TableEvent) -> Reaction {
    let mut cluster = TestCluster::builder("topic")
        .source(source)
        .kafka(Broker::shared())
        .tables(&[])
        .build();
    create_tables(&cluster, event);
    cluster.job.table_rule = match tenancy.occupancy {
        Occupancy::Exclusive => "table = '/t|t_x/'\nto = { table = \"t\" }",
        _ => "table = '/s|t|t_x/'\nto = { table = \"t\" }\nmerge = true",
    };
    let sink = "topics.partitions = 3";
    if let Err(refusal) = cluster.try_cli(&["submit", &cluster.kafka_job_file(sink), "--allow-missing"]) {
        assert!(refusal.contains("PEER1836"), "{refusal}");
        return Reaction::Stop;
    }
    cluster.await_applied();
    if event == TableEvent::NarrowRule {
        let file = cluster.kafka_job_file(sink);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("to = {", "where = \"id <> 4\"\nto = {")).unwrap();
        cluster.cli(&["submit", "--update", &file]);
    } else {
        cause(&cluster, event);
    }
    let executed = cluster.runtime.block_on(source.executed());
    let status = cluster.await_status("the job has stopped or is up to date", |status| {
        let applied = TransactionSet::parse(status["position"]["applied"].as_str().unwrap_or_default()).unwrap();
        let has_rule = event != TableEvent::NarrowRule || cluster.peers.any().log().contains("reconciliation finished");
        status["failure"].is_object() || has_rule && executed.is_subset_of(&applied) && is_settled(status)
    });
    if status["failure"].is_object() {
        assert_eq!(status["problem"]["code"], "PEER1513", "{status:#}");
        return Reaction::Stop;
    }
    let table = if event == TableEvent::RenameTable { "{}.t_x" } else { "{}.t" };
    if event == TableEvent::DropTable {
        cluster.on_source(&["CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"]);
    }
    cluster.on_source(&[&format!("INSERT IGNORE INTO {table} (id, v) VALUES (7, 'end')")]);
    let records = until("the last row is published", || {
        Some(cluster.read_topic("{}.{}.t")).filter(|records| records.iter().any(|record| record.key["id"] == 7))
    });
    let published: Vec<u32> = fold(&records).iter().map(|row| row["id"].parse().unwrap()).sorted().collect();
    let mut rows = read(&cluster, source, table).unwrap();
    if tenancy.occupancy == Occupancy::Shards {
        rows.extend(read(&cluster, source, "{}.s").unwrap());
    }
    let expected = rows.into_keys().filter(|id| event != TableEvent::NarrowRule || *id != 4);
    assert_eq!(expected.collect_vec(), published, "{:#?}", summarize(&records));
    let is_reconciled = cluster.peers.any().log().contains("reconciliation started");
    match event {
        // These are the operator's own requests.
        TableEvent::SurplusRow | TableEvent::NarrowRule => Reaction::Apply,
        _ if is_reconciled => Reaction::Resync,
        _ => Reaction::Apply,
    }
}

#[test]
#[ignore = "needs Kafka"]
fn p1_keyless_table_is_revoked_before_it_is_published_again() {
    let mut cluster = TestCluster::builder("revoked")
        .kafka(Broker::shared())
        .columns("n INT")
        .build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1)"]);
    cluster.job.table_rule = "merge = true";
    assert!(
        cluster
            .refusal(&["submit", &cluster.kafka_job_file("")])
            .contains("its own topic")
    );
    cluster.job.table_rule = "";
    cluster.start_kafka_job("");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("discard their rows", || ())
        .recover(&cluster);
    assert_eq!(
        summarize(&cluster.records("t", 3)),
        [r#"r {"n":1}"#, "t null", r#"r {"n":1}"#]
    );
}
