//! P24 for topics that were not published for a while: after a purge, or while their tables were not selected.

use super::ownership::with_shards;
use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::TestCluster;
use crate::support::servers;

fn purge(cluster: &TestCluster) {
    cluster.try_cli(&["purge", "{}", "--yes"]).unwrap();
}

#[test]
#[ignore = "needs Kafka"]
fn p24_table_that_was_dropped_after_a_purge_is_stale() {
    let cluster = with_shards("vanished", "");
    cluster.start_kafka_job("");
    cluster.try_cli(&["purge", "{}", "--yes", "--target"]).unwrap();
    cluster.on_source(&["DROP TABLE {}.u"]);
    cluster.start_kafka_job("");
    assert_eq!(cluster.status()["caught_up"], false);
    assert!(cluster.try_cli(&["verify", "{}"]).is_err());
    let fix = PrintedFix::await_for(&cluster, "PEER1514");
    assert_eq!(cluster.consumed_column("u", "id"), ["2"]);
    fix.recover(&cluster);
    assert_eq!(cluster.consumed("u"), []);
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
}

#[test]
#[ignore = "needs Kafka"]
fn table_that_is_created_over_earlier_records_is_reconciled() {
    let cluster = with_shards("created", "");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.on_source(&["DROP TABLE {}.u"]);
    cluster.start_kafka_job("");
    cluster.await_status("the table is stale", |status| status["problem"]["code"] == "PEER1514");
    cluster.on_source(&["CREATE TABLE {}.u LIKE {}.t"]);
    cluster.await_status("the table is no longer stale", |status| status["caught_up"] == true);
    cluster.assert_topic_equal("u");
}

#[test]
#[ignore = "needs Kafka"]
fn p15_successor_with_another_source_deletes_keys_only_on_request() {
    let mut cluster = with_shards("othersource", "");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.source = servers::start_series("8.0", "kafka-successor", &[]);
    cluster.on_source(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(200))",
        "INSERT INTO {}.t VALUES (5, 'other')",
    ]);
    cluster.start_kafka_job("");
    let fix = PrintedFix::await_for(&cluster, "PEER1514");
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "5"]);
    fix.recover(&cluster);
    cluster.assert_topic_equal("t");
    assert_eq!(cluster.consumed("u"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn p24_topic_that_a_successor_abandons_is_stale() {
    let mut cluster = with_shards("abandoned", "table = 't'");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.job.table_rule = "table = 't'\nto.table = 'v'";
    cluster.start_kafka_job("");
    PrintedFix::await_for(&cluster, "PEER1514").recover(&cluster);
    assert_eq!(cluster.consumed("t"), []);
    assert_eq!(cluster.consumed_column("v", "id"), ["1"]);
}

#[test]
#[ignore = "needs Kafka"]
fn p24_purge_does_not_hide_added_partitions() {
    let cluster = with_shards("purgeparts", "table = 't'");
    cluster.insert_rows(2, 20);
    cluster.start_kafka_job("");
    purge(&cluster);
    let topic = cluster.expand("{}.{}.t");
    cluster
        .broker()
        .script("tool", &["topics", "--alter", "--topic", &topic, "--partitions", "4"]);
    cluster.cli(&["submit", &cluster.kafka_job_file("")]);
    assert!(
        PrintedFix::await_for(&cluster, "PEER1508")
            .text()
            .contains("another `topic_prefix`")
    );
    purge(&cluster);
    cluster.start_kafka_job("topic_prefix = '{}.new'");
    assert_eq!(cluster.read_topic("{}.new.{}.t").len(), 20);

    purge(&cluster);
    cluster.cli(&["submit", &cluster.accepting_job_file("'moved-keys'", ""), "--wait"]);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn p24_rows_in_another_format_pause_the_job() {
    let cluster = with_shards("reformat", "table = 't'");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.cli(&["submit", &cluster.kafka_job_file("format = 'maxwell-json'")]);
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("let consumers remove", || ())
        .recover(&cluster);
    let output = cluster.peers.any().cli(&["verify", &cluster.job.name]);
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stdout).contains("another format"),
        "{output:?}"
    );
}

#[test]
#[ignore = "needs Kafka"]
fn p24_table_that_was_dropped_while_it_was_not_selected_is_stale() {
    for is_purged in [false, true] {
        let mut cluster = with_shards("dormant", "");
        cluster.start_kafka_job("");
        for (rule, statement) in [("table = 't'", "DROP TABLE {}.u"), ("", "DO 0")] {
            cluster.job.table_rule = rule;
            if is_purged {
                purge(&cluster);
            }
            cluster.cli(&["submit", &cluster.kafka_job_file(""), "--update", "--wait"]);
            cluster.on_source(&[statement]);
        }
        let fix = PrintedFix::await_for(&cluster, "PEER1514");
        assert_eq!(cluster.consumed_column("u", "id"), ["2"]);
        fix.recover(&cluster);
        assert_eq!(cluster.consumed("u"), []);
    }
}

#[test]
#[ignore = "needs Kafka"]
fn p24_successor_without_a_copy_corrects_the_keys_of_its_predecessor() {
    let mut cluster = with_shards("gap", "table = 't'");
    cluster.insert_rows(2, 3);
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.on_source(&[
        "DELETE FROM {}.t WHERE id = 1",
        "UPDATE {}.t SET v = 'new' WHERE id = 2",
        "INSERT INTO {}.t VALUES (9, 'never published')",
    ]);
    cluster.job.start = "now";
    cluster.start_kafka_job("");
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed("t"), cluster.source_rows("SELECT * FROM {}.t WHERE id < 9"));
}

#[test]
#[ignore = "needs Kafka"]
fn p9_job_that_ends_with_its_copy_is_not_done_over_a_stale_topic() {
    let mut cluster = with_shards("once", "");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.on_source(&["DROP TABLE {}.u"]);
    cluster.job.start = "snapshot-only";
    cluster.cli(&["submit", &cluster.kafka_job_file("")]);
    cluster.await_error("PEER1514");
    PrintedFix::await_for(&cluster, "PEER1514").paste(&cluster);
    cluster.await_state("done");
    assert_eq!(cluster.consumed("u"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn p9_peer_copy_fails_if_a_topic_keeps_rows_that_the_source_lacks() {
    let cluster = with_shards("copyover", "table = 't'");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.on_source(&["UPDATE {}.t SET id = 7"]);
    let source = cluster.expand(&format!("mysql://root@127.0.0.1:{}/{{}}", cluster.source.port));
    let copy = |prefix: &str| {
        let peer = cluster.peers.any();
        let target = cluster.expand(&format!("kafka://{}/{prefix}", cluster.broker().address()));
        let mut command = peer.command(&["copy", &source, &target]);
        command
            .env("XDG_CONFIG_HOME", peer.data_dir())
            .stdin(std::process::Stdio::null());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (has_succeeded, text) = copy("{}");
    assert!(!has_succeeded && text.contains("another topic prefix"), "{text}");
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "7"]);
    let (has_succeeded, text) = copy("{}.new");
    assert!(has_succeeded, "{text}");
}

#[test]
#[ignore = "needs Kafka"]
fn p24_merged_shards_are_not_copied_blindly_after_a_purge() {
    let cluster = with_shards("remerged", "table = '/t|u/'\nto.table = 'all'\nmerge = true");
    cluster.start_kafka_job("");
    purge(&cluster);
    cluster.on_source(&["DELETE FROM {}.t"]);
    cluster.cli(&["submit", &cluster.kafka_job_file("")]);
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("let consumers remove", || ())
        .recover(&cluster);
    assert_eq!(cluster.consumed_column("all", "id"), ["1", "2"]);
}
