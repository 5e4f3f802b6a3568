//! One cell of the decision table with a Kafka target, as a consumer sees it.

use peer_replication::contract::{Occupancy, Reaction, TableEvent, Tenancy};

use super::cell::{is_settled, read};
use super::statements::{cause, create_tables};
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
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
    let sink = "debezium.truncates = true\npartition = \"table\"";
    cluster.start_kafka_job(sink);
    if event == TableEvent::NarrowRule {
        let file = cluster.kafka_job_file(sink);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("to = {", "where = \"id <> 4\"\nto = {")).unwrap();
        cluster.cli(&["submit", "--update", &file]);
    } else {
        cause(&cluster, event);
    }
    cluster.await_applied();
    cluster.await_progress("the job is up to date", is_settled);
    let table = if event == TableEvent::RenameTable { "{}.t_x" } else { "{}.t" };
    if event == TableEvent::DropTable {
        cluster.on_source(&["CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"]);
    }
    cluster.on_source(&[&format!("INSERT IGNORE INTO {table} (id, v) VALUES (7, 'end')")]);
    let records = until("the last row is published", || {
        Some(cluster.read_topic("{}.{}.t")).filter(|records| records.iter().any(|record| record.key["id"] == 7))
    });
    let has_row = |id: u32| {
        let last = records
            .iter()
            .rfind(|record| record.key["id"] == id || record.value["op"] == "t");
        last.is_some_and(|record| record.value["after"].is_object())
    };
    let mut rows = read(&cluster, source, table).unwrap();
    if tenancy.occupancy == Occupancy::Shards {
        rows.extend(read(&cluster, source, "{}.s").unwrap());
    }
    assert!(rows.keys().all(|id| has_row(*id)), "{:#?}", summarize(&records));
    let is_republished = records.iter().filter(|record| record.key["id"] == 1).count() > 1;
    let has_old_column = records.last().unwrap().value["after"].get("n").is_some();
    let has_surplus = has_row(4) && (event == TableEvent::NarrowRule || !rows.contains_key(&4));
    match event {
        TableEvent::LoseColumn | TableEvent::DropColumn | TableEvent::RenameColumn if has_old_column => Reaction::Skip,
        TableEvent::SurplusRow | TableEvent::NarrowRule if has_surplus => Reaction::Skip,
        _ if is_republished && event != TableEvent::LoseColumn => Reaction::Resync,
        _ if has_surplus => Reaction::Skip,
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
    assert_eq!(
        summarize(&cluster.records("t", 3)),
        [r#"r {"n":1}"#, "t null", r#"r {"n":1}"#]
    );
}
