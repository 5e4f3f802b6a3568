//! P15 for topics: a job deletes only the keys that it owns and would delete.

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;

pub(super) fn with_shards(name: &str, rule: &'static str) -> TestCluster {
    let mut cluster = TestCluster::builder(name).kafka(Broker::shared()).build();
    cluster.on_source(&[
        "CREATE TABLE {}.u LIKE {}.t",
        "INSERT INTO {}.t VALUES (1, 't')",
        "INSERT INTO {}.u VALUES (2, 'u')",
    ]);
    cluster.job.table_rule = rule;
    cluster
}

/// Returns the file of another job that writes to the topics of the cluster's job.
fn other_job(cluster: &TestCluster, rule: &str) -> String {
    let name = &cluster.job.name;
    let text = std::fs::read_to_string(cluster.kafka_job_file("topic_prefix = '{}'")).unwrap();
    let text = text.replacen(&format!("name = \"{name}\""), "name = 'other'", 1);
    let path = crate::support::guard::folder().join(format!("{name}-other.toml"));
    let text = text.replacen(cluster.job.table_rule, rule, 1);
    std::fs::write(&path, format!("{text}meta_topic = 'peer.{name}.other'\n")).unwrap();
    path.display().to_string()
}

#[test]
#[ignore = "needs Kafka"]
fn p15_shard_deletes_only_the_keys_with_its_origin() {
    let rule =
        "table = '/t|u/'\nto.table = 'all'\nadd = { shard = { from = 'table', origin = true }, seen = { from = 'commit-time' } }";
    for format in ["debezium-json", "canal-json", "maxwell-json"] {
        let cluster = with_shards("origin", rule);
        cluster.on_source(&["INSERT INTO {}.u VALUES (1, 'u')"]);
        cluster.start_kafka_job(&format!("format = '{format}'"));
        assert_eq!(cluster.job_command("verify")["verdict"], "equal");
        cluster.on_source(&["TRUNCATE {}.t"]);
        cluster.await_up_to_date();
        assert_eq!(cluster.consumed_column("all", "shard"), ["u", "u"]);
        cluster.on_source(&["INSERT INTO {}.t VALUES (1, 't')", "DROP TABLE {}.u"]);
        cluster.await_up_to_date();
        assert_eq!(cluster.consumed_column("all", "shard"), ["t"]);
    }
}

#[test]
#[ignore = "needs Kafka"]
fn p15_merged_shard_deletes_nothing_and_says_so() {
    let cluster = with_shards("merged", "table = '/t|u/'\nto.table = 'all'\nmerge = true");
    cluster.start_kafka_job("");
    cluster.on_source(&["TRUNCATE {}.t"]);
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("let consumers remove", || ())
        .recover(&cluster);
    assert_eq!(cluster.consumed_column("all", "id"), ["1", "2"]);
}

#[test]
#[ignore = "needs Kafka"]
fn p15_slice_does_not_delete_the_keys_of_a_later_job() {
    let cluster = with_shards("slices", "table = 't'\nwhere = 'id < 100'");
    cluster.on_source(&["INSERT INTO {}.t VALUES (200, 'other')"]);
    cluster.start_kafka_job("");
    cluster.cli(&["submit", &other_job(&cluster, "table = 't'\nwhere = 'id >= 100'"), "--wait"]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("let consumers remove", || ())
        .recover(&cluster);
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "200"]);
}

#[test]
#[ignore = "needs Kafka"]
fn p15_archive_keeps_its_keys() {
    let cluster = with_shards("archive", "on_delete = 'skip'");
    cluster.start_kafka_job("");
    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (3, 't')", "DROP TABLE {}.u"]);
    cluster.await_up_to_date();
    cluster.resync_topics();
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "3"]);
    assert_eq!(cluster.consumed_column("u", "id"), ["2"]);
}

#[test]
#[ignore = "needs Kafka"]
fn p15_earlier_records_are_deleted_only_on_request() {
    let mut cluster = with_shards("takeover", "table = 't'");
    cluster.cli(&["submit", &other_job(&cluster, "table = 't'"), "--wait"]);
    cluster.cli(&["purge", "other", "--yes"]);
    cluster.job.start = "now";
    cluster.start_kafka_job("");
    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (3, 't')"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1514");
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "3"]);
    fix.recover(&cluster);
    cluster.assert_topic_equal("t");
    cluster.on_source(&["TRUNCATE {}.t"]);
    cluster.assert_topic_equal("t");
}

/// Returns a cluster whose job has no copy, and whose topic has the rows of a writer with these keys of `[sink]`.
fn with_earlier_writer(name: &str, sink: &str) -> TestCluster {
    let mut cluster = with_shards(name, "table = 't'");
    cluster.insert_rows(2, 20);
    let path = other_job(&cluster, "table = 't'");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("{text}topics.partitions = 3\n{sink}\n")).unwrap();
    cluster.cli(&["submit", &path, "--wait"]);
    cluster.cli(&["purge", "other", "--yes"]);
    cluster.job.start = "now";
    cluster
}

#[test]
#[ignore = "needs Kafka"]
fn p24_takeover_with_other_record_keys_is_refused() {
    let cluster = with_earlier_writer("otherkeys", "debezium.schemas = true");
    let refusal = cluster.refusal(&["submit", &cluster.kafka_job_file("")]);
    assert!(
        refusal.contains("other record keys") && refusal.contains("`schemas`"),
        "{refusal}"
    );
    cluster.start_kafka_job("debezium.schemas = true");
    cluster.on_source(&["DELETE FROM {}.t WHERE id > 10"]);
    cluster.await_up_to_date();
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
}

#[test]
#[ignore = "needs Kafka"]
fn p24_takeover_with_other_partitions_is_refused() {
    for format in ["debezium-json", "canal-json", "maxwell-json"] {
        let format = format!("format = '{format}'");
        let cluster = with_earlier_writer("otherparts", &format!("{format}\npartition = 'table'"));
        let refusal = cluster.refusal(&["submit", &cluster.kafka_job_file(&format)]);
        assert!(
            refusal.contains("other partitions") && refusal.contains("`topic_prefix`"),
            "{refusal}"
        );
        cluster.cli(&["check", &cluster.kafka_job_file(&format!("{format}\npartition = 'table'"))]);
        cluster.cli(&["check", &cluster.accepting_job_file("'moved-keys'", &format)]);
        cluster.start_kafka_job(&format!("{format}\ntopic_prefix = '{{}}.new'"));
    }
}

#[test]
#[ignore = "needs Kafka"]
fn p24_job_checks_the_takeover_of_a_shard_when_it_starts() {
    let mut cluster = with_earlier_writer("shardkeys", "");
    cluster.job.table_rule = "table = 't'\nadd = { shard = { from = 'table', origin = true } }";
    let file = cluster.kafka_job_file("");
    let checked = cluster.cli(&["check", &file]).to_string();
    assert!(checked.contains("only when the job starts"), "{checked}");
    let refusal = cluster.refusal(&["submit", &file, "--wait"]);
    assert!(refusal.contains("other record keys"), "{refusal}");
    PrintedFix::await_for(&cluster, "PEER1508")
        .edit("moved-keys", cluster.accepting_job_file("'moved-keys'", ""))
        .recover(&cluster);
}

#[test]
#[ignore = "needs Kafka"]
fn p24_takeover_that_fails_at_its_start_recovers_with_the_writers_keys() {
    let schemas = "debezium.schemas = true";
    let cluster = with_earlier_writer("latekeys", schemas);
    cluster.cli(&["submit", &cluster.kafka_job_file(""), "--no-check"]);
    PrintedFix::await_for(&cluster, "PEER1508")
        .edit("`schemas`", cluster.kafka_job_file(schemas))
        .recover(&cluster);
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
}

#[test]
#[ignore = "needs Kafka"]
fn p24_takeover_must_state_the_encoding_of_values() {
    let mut cluster = with_shards("otherdates", "table = 'days'");
    cluster.on_source(&[
        "CREATE TABLE {}.days (day DATE PRIMARY KEY)",
        "INSERT INTO {}.days VALUES ('2020-01-01'), ('2020-01-02')",
    ]);
    let compat = "debezium.compat = '3.7'";
    let path = other_job(&cluster, "table = 'days'");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + compat).unwrap();
    cluster.cli(&["submit", &path, "--wait"]);
    cluster.cli(&["purge", "other", "--yes"]);
    cluster.job.start = "now";
    for (sink, named) in [("", "`compat`"), ("debezium.time = 'string'", "`day`")] {
        let refusal = cluster.refusal(&["check", &cluster.kafka_job_file(sink)]);
        assert!(refusal.contains(named), "{refusal}");
    }
    cluster.cli(&["submit", &cluster.kafka_job_file(""), "--no-check"]);
    PrintedFix::await_for(&cluster, "PEER1508")
        .edit("`compat`", cluster.kafka_job_file(compat))
        .recover(&cluster);
    cluster.on_source(&["DELETE FROM {}.days LIMIT 1"]);
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed_column("days", "day"), ["18263"]);
}

#[test]
#[ignore = "needs Kafka"]
fn p24_takeover_of_a_topic_that_the_job_may_not_read_is_refused() {
    let mut cluster = with_earlier_writer("blindtakeover", "");
    super::operations::with_login(&mut cluster, "user = \"limited\"\npassword = \"secret\"");
    let sink = "missing_deletes = ['*']";
    cluster.run_kafka_commands(&cluster.refusal(&["check", &cluster.kafka_job_file(sink)]));
    let topic = cluster.expand("{}.{}.t");
    let denial = ["--deny-principal", "User:limited", "--operation", "Read", "--topic", &topic];
    cluster.broker().script("tool", &[&["acls", "--add"], &denial[..]].concat());
    let refusal = cluster.refusal(&["submit", &cluster.kafka_job_file(sink), "--no-check", "--wait"]);
    assert!(refusal.contains("Read permission"), "{refusal}");
    let accepting = cluster.accepting_job_file("'moved-keys'", sink);
    cluster.cli(&["submit", &accepting, "--update"]);
    cluster.job_command("restart");
    cluster.await_up_to_date();
}

#[test]
#[ignore = "needs Kafka"]
fn job_without_a_copy_publishes_missing_rows_only_on_request() {
    let mut cluster = with_shards("nocopy", "table = 't'");
    cluster.job.start = "now";
    cluster.start_kafka_job("");
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (3, 't')",
        "ALTER TABLE {}.t ADD n INT NOT NULL DEFAULT 7",
    ]);
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed("t"), cluster.source_rows("SELECT * FROM {}.t WHERE id = 3"));
    // Under a new key, the published row would count as missing.
    cluster.on_source(&["ALTER TABLE {}.t DROP PRIMARY KEY, ADD PRIMARY KEY (id, n)"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1514");
    assert_eq!(cluster.consumed_column("t", "id"), ["3"]);
    fix.recover(&cluster);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn topic_that_the_job_may_not_read_pauses_it() {
    let mut cluster = with_shards("unreadable", "table = 't'");
    super::operations::with_login(&mut cluster, "user = \"limited\"\npassword = \"secret\"");
    cluster.run_kafka_commands(&cluster.refusal(&["check", &cluster.kafka_job_file("")]));
    cluster.start_kafka_job("");
    let topic = cluster.expand("{}.{}.t");
    let denial = ["--deny-principal", "User:limited", "--operation", "Read", "--topic", &topic];
    cluster.broker().script("tool", &[&["acls", "--add"], &denial[..]].concat());
    cluster.on_source(&["TRUNCATE {}.t"]);
    assert!(PrintedFix::await_for(&cluster, "PEER1513").text().contains("grant Read"));
    cluster
        .broker()
        .script("tool", &[&["acls", "--remove", "--force"], &denial[..]].concat());
    cluster.job_command("resume");
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn p15_slice_does_not_delete_the_keys_of_a_purged_job_with_another_broker_address() {
    let mut cluster = with_shards("purgedslice", "table = 't'\nwhere = 'id < 100'");
    cluster.on_source(&["INSERT INTO {}.t VALUES (200, 'other')"]);
    cluster.start_kafka_job("");
    cluster.job.sink = cluster.job.sink.replace("127.0.0.1", "localhost");
    cluster.cli(&["submit", &other_job(&cluster, "table = 't'\nwhere = 'id >= 100'"), "--wait"]);
    cluster.await_status("the job knows the other", |_| {
        cluster.peers.any().log().contains("another job writes")
    });
    cluster.cli(&["purge", "other", "--yes"]);
    cluster.on_source(&["ALTER TABLE {}.t ADD n INT DEFAULT 1"]);
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "200"]);
}

#[test]
#[ignore = "needs Kafka"]
fn filtered_job_owns_its_keys_after_a_purge() {
    let cluster = with_shards("again", "table = 't'\nwhere = 'id < 100'");
    cluster.start_kafka_job("");
    cluster.try_cli(&["purge", "{}", "--yes"]).unwrap();
    cluster.on_source(&["DELETE FROM {}.t"]);
    cluster.start_kafka_job("");
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn filtered_job_does_not_hide_that_it_cannot_delete_earlier_keys() {
    let cluster = with_shards("earlier", "table = 't'\nwhere = 'id < 100'");
    cluster.cli(&["submit", &other_job(&cluster, "table = 't'"), "--wait"]);
    cluster.cli(&["purge", "other", "--yes"]);
    cluster.on_source(&["DELETE FROM {}.t"]);
    cluster.cli(&["submit", &cluster.kafka_job_file("")]);
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("let consumers remove", || ())
        .recover(&cluster);
    let output = cluster.peers.any().cli(&["verify", &cluster.job.name]);
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stdout).contains("further keys"),
        "{output:?}"
    );
}
