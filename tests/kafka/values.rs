//! Values arrive exactly, or the job stops with a fix that works.

use serde_json::json;

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;

const COLUMNS: &str = "id INT PRIMARY KEY, price DECIMAL(10,2), hash BIGINT UNSIGNED, day DATE, seen DATETIME(3), took TIME";

fn with_row(name: &str) -> TestCluster {
    let cluster = TestCluster::builder(name).kafka(Broker::shared()).columns(COLUMNS).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 2.99, 7, '1970-01-02', '1970-01-01 00:00:01.5', '-800:00:00')"]);
    cluster
}

#[test]
#[ignore = "needs Kafka"]
fn p24_default_record_can_be_decoded_by_itself() {
    let cluster = with_row("exact");
    cluster.start_kafka_job("");
    cluster.on_source(&[
        "SET sql_mode = ''",
        "INSERT INTO {}.t VALUES (2, -0.5, 18446744073709551615, '0000-00-00', '2024-02-00', 0)",
    ]);
    let rows: Vec<_> = cluster
        .records("t", 2)
        .iter()
        .map(|record| record.value["after"].clone())
        .collect();
    let expected = json!([
        {"id": 1, "price": "2.99", "hash": 7, "day": "1970-01-02", "seen": "1970-01-01T00:00:01.500", "took": "-800:00:00"},
        {"id": 2, "price": "-0.50", "hash": u64::MAX, "day": "0000-00-00", "seen": "2024-02-00T00:00:00.000", "took": "00:00:00"},
    ]);
    assert_eq!(json!(rows), expected);
}

#[test]
#[ignore = "needs Kafka"]
fn schemas_and_compat_keep_the_encoding_of_debezium() {
    for option in ["schemas = true", "compat = '3.7'", "compat = '2.5'"] {
        let cluster = with_row("compat");
        cluster.start_kafka_job(&format!("debezium.{option}"));
        let value = cluster.records("t", 1).remove(0).value;
        let expected = json!({"id": 1, "price": "ASs=", "hash": 7, "day": 1, "seen": 1500, "took": -2_880_000_000_000_i64});
        assert_eq!(value.get("payload").unwrap_or(&value)["after"], expected, "{option}");
    }
}

#[test]
#[ignore = "needs Kafka"]
fn p24_each_value_that_the_encoding_cannot_hold_stops_the_job_until_the_fix() {
    let cluster = with_row("lossy");
    let sink = |modes: &str| cluster.kafka_job_file(&format!("[sink.debezium]\ncompat = '3.3'\n{modes}"));
    cluster.cli(&["submit", &sink(""), "--wait"]);
    let mut modes = String::new();
    for (statement, setting) in [
        (
            "INSERT INTO {}.t (id, hash) VALUES (2, 18446744073709551615)",
            "unsigned = \"number\"",
        ),
        ("INSERT INTO {}.t (id, day) VALUES (3, '0000-00-00')", "time = \"string\""),
        ("ALTER TABLE {}.t MODIFY price DECIMAL(12,4)", "decimal = \"string\""),
    ] {
        cluster.on_source(&["SET sql_mode = ''", statement]);
        let fix = PrintedFix::await_for(&cluster, "PEER1508");
        modes = format!("{modes}{setting}\n");
        fix.edit(setting, sink(&modes)).recover(&cluster);
    }
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn job_keeps_its_encoding_through_an_update_and_a_purge() {
    let cluster = with_row("recorded");
    cluster.start_kafka_job("debezium.decimal = 'precise'");
    cluster.cli(&["submit", "--update", &cluster.kafka_job_file("")]);
    cluster.on_source(&["UPDATE {}.t SET hash = 8"]);
    cluster.await_up_to_date();
    cluster.try_cli(&["purge", "{}", "--yes"]).unwrap();
    cluster.on_source(&["UPDATE {}.t SET hash = 9"]);
    cluster.start_kafka_job("");
    assert!(
        cluster
            .records("t", 3)
            .iter()
            .all(|record| record.value["after"]["price"] == "ASs=")
    );
}

#[test]
#[ignore = "needs Kafka"]
fn key_columns_must_identify_a_row_and_may_change() {
    let cluster = with_row("keycolumns");
    let ambiguous = cluster.kafka_job_file("key_columns = { '{}.t' = ['hash'] }");
    assert!(cluster.refusal(&["submit", &ambiguous]).contains("shared-keys"));
    cluster.start_kafka_job("");
    cluster.cli(&[
        "submit",
        "--update",
        &cluster.kafka_job_file("key_columns = { '{}.t' = ['hash', 'id'] }"),
    ]);
    let keys = crate::support::wait::until("the row has its new key", || {
        let records = cluster.read_topic("{}.{}.t");
        (records.len() == 4).then(|| json!([records[2].key, records[3].key]))
    });
    assert_eq!(keys, json!([{"id": 1}, {"hash": 7, "id": 1}]));
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn job_that_has_lost_its_meta_topic_asks_for_its_encoding() {
    let cluster = with_row("lostmeta");
    cluster.start_kafka_job("");
    cluster.try_cli(&["stop", "{}", "--fence"]).unwrap();
    cluster
        .broker()
        .script("tool", &["topics", "--delete", "--topic", &cluster.expand("peer[.]{}")]);
    cluster.job_command("resume");
    cluster.await_error("PEER1324");
    cluster.try_cli(&["resync", "{}", "--yes"]).unwrap();
    let modes = "debezium = { decimal = 'string', unsigned = 'number', time = 'string' }";
    PrintedFix::await_for(&cluster, "PEER1507")
        .edit("as consumers expect", cluster.kafka_job_file(modes))
        .recover(&cluster);
    cluster.records("t", 1);
}

#[test]
#[ignore = "needs Kafka"]
fn old_keys_are_deleted_first_if_a_purged_job_returns_with_another_encoding() {
    let cluster = with_row("resubmitted");
    cluster.start_kafka_job("");
    cluster.try_cli(&["purge", "{}", "--yes"]).unwrap();
    cluster.start_kafka_job("debezium.schemas = true");
    let keys: Vec<_> = cluster
        .records("t", 4)
        .iter()
        .map(|record| record.key.get("schema").is_some())
        .collect();
    assert_eq!(keys, [false, false, false, true]);
}
