//! A topic is made equal to its table by difference, and `peer verify` proves it.

use std::time::Duration;

use bytes::Bytes;
use itertools::Itertools;
use peer_kafka::client::{KafkaProducer, ProducerSettings};
use serde_json::{Value, json};

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::consumer::fold;
use crate::support::kafka::summarize;
use crate::support::programs::{Daemon, tool};
use crate::support::wait::until;
use crate::support::{guard, servers};

fn with_rows(name: &str, rows: u32) -> TestCluster {
    let cluster = TestCluster::builder(name).kafka(Broker::shared()).build();
    cluster.insert_rows(1, rows);
    cluster
}

/// Returns the output of a command that exits with 1 because it has found a difference.
fn differing(cluster: &TestCluster, words: &[&str]) -> String {
    let output = cluster.peers.any().cli(words);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(
        output.status.code(),
        Some(1),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    text
}

fn assert_not_compared(cluster: &TestCluster, reason: &str) {
    let output = cluster.peers.any().cli(&["verify", &cluster.job.name, "--json"]);
    let report = String::from_utf8(output.stdout).unwrap();
    assert!(report.contains("not_compared") && report.contains(reason), "{report}");
}

/// Removes the first three records from a partition of the topic of `t`.
fn expire_records(cluster: &TestCluster, partition: u32) {
    let file = guard::folder().join(format!("{}.json", cluster.job.name));
    let place = json!({"topic": cluster.expand("{}.{}.t"), "partition": partition, "offset": 3});
    std::fs::write(&file, json!({"version": 1, "partitions": [place]}).to_string()).unwrap();
    cluster
        .broker()
        .script("tool", &["delete-records", "--offset-json-file", file.to_str().unwrap()]);
}

/// Writes a record to partition 0 of the topic of `t` as another program would, and leaves its transaction open. No consumer can
/// read beyond it.
fn begin_foreign_record(cluster: &TestCluster, key: Option<Bytes>, value: &Value) -> KafkaProducer {
    let settings = ProducerSettings {
        transactional_id: cluster.expand("foreign.{}"),
        compression: "none",
        transaction_timeout: Duration::from_secs(600),
        record_bytes_max: 1 << 20,
    };
    let topic = cluster.expand("{}.{}.t");
    let client = cluster.runtime.block_on(cluster.broker().client());
    let mut producer = cluster.runtime.block_on(client.producer(settings)).unwrap();
    let name = topic.as_str().into();
    let sending = producer.send(&name, 0, key, Some(value.to_string().into()), Vec::new());
    cluster.runtime.block_on(sending).unwrap();
    until("the broker has the record", || {
        let producers = ["describe-producers", "--topic", &topic, "--partition", "0"];
        let table = cluster.broker().script("tool", &[&["transactions"], &producers[..]].concat());
        // The last column is the first offset of the open transaction.
        let is_open = |line: &str| {
            line.split_whitespace()
                .last()
                .is_some_and(|offset| offset.parse::<u64>().is_ok())
        };
        table.lines().any(is_open).then_some(())
    });
    producer
}

#[test]
#[ignore = "needs Kafka"]
fn p24_resync_after_a_purged_log_publishes_only_the_difference() {
    let cluster = TestCluster::builder("purged")
        .private_source(&[])
        .kafka(Broker::shared())
        .build();
    let job = &cluster.job.name;
    cluster.insert_rows(1, 200);
    cluster.start_kafka_job("debezium.tombstones = false");
    cluster.job_command("stop");
    cluster.await_state("stopped");
    cluster.on_source(&[
        "DELETE FROM {}.t WHERE id = 1",
        "UPDATE {}.t SET v = 'new' WHERE id = 2",
        "INSERT INTO {}.t VALUES (999, 'x')",
    ]);
    cluster.purge_source_logs();
    cluster.job_command("resume");
    let status = cluster.await_state("failed");
    let fix = PrintedFix::await_for(&cluster, status["problem"]["code"].as_str().unwrap());

    let file = guard::folder().join(format!("{job}.jsonl"));
    let output = cluster
        .peers
        .any()
        .cli(&["resync", job, "--dry-run", "--output", file.to_str().unwrap()]);
    let preview = String::from_utf8(output.stdout).unwrap();
    for expected in [
        "1 to insert, 1 to update, 1 to delete",
        "id=999, v='x'",
        "-> 'new'",
        "Nothing was changed",
    ] {
        assert!(
            preview.contains(expected),
            "{preview}{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let lines = std::fs::read_to_string(file).unwrap();
    let saved: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let ids: Vec<_> = saved
        .iter()
        .map(|row| json!([row["source"]["id"], row["target"]["id"]]))
        .collect();
    assert_eq!(json!(ids), json!([[999, null], [2, 2], [null, 1]]));

    fix.recover(&cluster);
    cluster.assert_topic_equal("t");
    let records = cluster.records("t", 203);
    assert_eq!(
        summarize(&records[200..202]),
        [r#"r {"id":2,"v":"new"}"#, r#"r {"id":999,"v":"x"}"#]
    );
    assert_eq!(records[202].value["before"], records[0].value["after"]);
}

#[test]
#[ignore = "needs Kafka"]
fn verify_finds_and_repairs_unlogged_changes_in_every_format() {
    for format in ["debezium-json", "canal-json", "maxwell-json"] {
        let cluster = with_rows("verify", 5000);
        let job = &cluster.job.name;
        cluster.start_kafka_job(&format!("format = '{format}'\ntopics.partitions = 3"));
        assert_eq!(cluster.job_command("verify")["verdict"], "equal");
        cluster.on_source(&[
            "SET sql_log_bin = 0",
            "DELETE FROM {}.t WHERE id BETWEEN 100 AND 129",
            "UPDATE {}.t SET v = 'new' WHERE id = 4000",
            "INSERT INTO {}.t VALUES (7000, 'x')",
        ]);
        let report = differing(&cluster, &["verify", job, "--limit", "100"]);
        for expected in [
            "32 rows differ",
            "id=4000: v 'new' -> '",
            "id=7000: missing on the target",
            "only on the target",
        ] {
            assert!(report.contains(expected), "{report}");
        }
        assert!(differing(&cluster, &["verify", job, "--limit", "1"]).contains("32 rows differ"));
        cluster.cli(&["verify", job, "--repair", "apply"]);
        cluster.assert_topic_equal("t");
        assert_eq!(cluster.job_command("verify")["verdict"], "equal");
    }
}

#[test]
#[ignore = "needs Kafka"]
fn p9_verify_reports_no_lag_as_a_difference() {
    let cluster = with_rows("busy", 20_000);
    cluster.start_kafka_job("topics.partitions = 3");
    let (source, sql) = (
        cluster.source,
        cluster.expand("UPDATE {}.t SET id = -id, v = RAND() WHERE id % 500 = 7"),
    );
    let writer = cluster.runtime.spawn(async move {
        loop {
            source.run(&[&sql, "DO SLEEP(0.02)"]).await;
        }
    });
    for _ in 0..3 {
        assert_eq!(cluster.job_command("verify")["verdict"], "equal");
        cluster.resync_topics();
    }
    writer.abort();
    // The server may still be running the writer's last statement.
    cluster.on_source(&["RENAME TABLE {}.t TO {}.u"]);
    cluster.assert_topic_equal("u");
    assert_eq!(cluster.consumed("t"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn only_safe_statements_start_no_reconciliation() {
    let cluster = TestCluster::builder("safe")
        .kafka(Broker::shared())
        .columns("id INT PRIMARY KEY, v VARCHAR(9), n INT UNSIGNED, e ENUM('a'), price DECIMAL(5,2), f DOUBLE")
        .build();
    cluster
        .on_source(&["INSERT INTO {}.t (id, v, n, e, price, f) VALUES (1, NULL, 7, 'a', 2.99, 1.75), (2, 'long', 8, 'a', 1, 2)"]);
    cluster.start_kafka_job("");
    let reconciliations = |clause: &str| {
        cluster.on_source(&["SET sql_mode = ''", &format!("ALTER TABLE {{}}.t {clause}")]);
        cluster.assert_topic_equal("t");
        cluster.peers.any().log().matches("reconciliation started").count()
    };
    for clause in [
        "ADD w INT FIRST",
        "ADD KEY (n), COMMENT 'c'",
        "MODIFY id BIGINT, MODIFY v VARCHAR(200), MODIFY n BIGINT UNSIGNED",
        "MODIFY e ENUM('a', 'b'), MODIFY price DECIMAL(9,2), ALTER w SET DEFAULT 3",
    ] {
        assert_eq!(reconciliations(clause), 0, "{clause}");
    }
    // The old records lack `w`, and still count as equal.
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
    let unsafe_clauses = [
        "ADD currency CHAR(3) DEFAULT 'EUR'",
        "MODIFY f INT",
        "MODIFY price DECIMAL(12,4)",
        "MODIFY v VARCHAR(200) NOT NULL",
        "MODIFY v VARCHAR(2) NOT NULL",
        "ADD g INT AS (n + 1) STORED",
        "MODIFY g INT AS (n + 2) STORED",
        "CHANGE f weight INT",
        "DROP e, ADD e ENUM('a', 'b')",
        "DROP currency",
    ];
    for (count, clause) in (1..).zip(unsafe_clauses) {
        assert_eq!(reconciliations(clause), count, "{clause}");
    }
}

#[test]
#[ignore = "needs Kafka"]
fn old_keys_are_deleted_before_their_rows_get_new_ones() {
    let cluster = with_rows("rekey", 50);
    cluster.start_kafka_job("debezium.schemas = true");
    cluster.run_while_paused(&["ALTER TABLE {}.t MODIFY id BIGINT", "UPDATE {}.t SET v = 'new' WHERE id = 1"]);
    cluster.assert_topic_equal("t");
    // Kafka Connect ignores the schema of a key, so it takes the old and the new key for the same.
    let mut records = cluster.read_topic("{}.{}.t");
    for record in &mut records {
        record.raw_key = Some(record.key["payload"].to_string().into());
    }
    assert_eq!(fold(&records), cluster.consumed("t"));
}

#[test]
#[ignore = "needs Kafka"]
fn peer1514_large_table_is_stale_until_it_is_resynchronized() {
    let mut cluster = with_rows("stale", 30);
    cluster.start_kafka_job("auto_resync_rows = 20");
    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (99, 'new')"]);
    cluster.await_status("the table is stale", |status| status["problem"]["code"] == "PEER1514");
    cluster.peers.restart_all();
    // The sink reports stale topics when its stream begins, which is before it can be up to date.
    cluster.await_status("the table is still stale", |status| {
        assert_ne!(status["caught_up"], true, "{status:#}");
        status["state"] == "streaming" && status["situation"] == "differs"
    });
    let fix = PrintedFix::await_for(&cluster, "PEER1514");
    cluster.on_source(&["INSERT INTO {}.t VALUES (100, 'later')"]);
    until("new changes still arrive", || {
        (cluster.consumed("t").len() == 32).then_some(())
    });
    assert_eq!(cluster.status()["caught_up"], false);
    fix.recover(&cluster);
    cluster.assert_topic_equal("t");

    cluster.insert_rows(1, 30);
    cluster.on_source(&["DROP TABLE {}.t"]);
    let status = cluster.await_status("the dropped table is stale", |status| status["problem"]["code"] == "PEER1514");
    assert!(!status["problem"].to_string().contains("--table"), "{status:#}");
    cluster.resync_topics();
    cluster.await_status("its keys are deleted", |status| status["caught_up"] == true);
    assert_eq!(cluster.consumed("t"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn peer1513_expired_records_pause_the_job_once() {
    let cluster = with_rows("expired", 10);
    let sink = "topics.config = { 'cleanup.policy' = 'delete' }";
    cluster.start_kafka_job(sink);
    let topic = cluster.expand("{}.{}.t");
    expire_records(&cluster, 0);
    // New values need no deletes.
    cluster.on_source(&["ALTER TABLE {}.t ADD n INT DEFAULT 1"]);
    cluster.assert_topic_equal("t");
    assert_not_compared(&cluster, "records have expired");

    cluster.on_source(&["TRUNCATE {}.t"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1513");
    assert_eq!(cluster.status()["state"], "paused");
    fix.follow("let consumers remove", || ()).recover(&cluster);
    cluster.assert_topic_equal("t");
    cluster.cli(&[
        "submit",
        "--update",
        &cluster.kafka_job_file(&format!("{sink}\ncompression = 'none'")),
    ]);
    let shown = String::from_utf8(cluster.peers.any().cli(&["show", &cluster.job.name]).stdout).unwrap();
    assert!(shown.contains(&format!("missing_deletes = [\"{topic}\"]")), "{shown}");
    cluster.on_source(&["INSERT INTO {}.t (id) VALUES (1)", "TRUNCATE {}.t"]);
    cluster.assert_topic_equal("t");
    assert_eq!(cluster.status()["missing_deletes"], json!([topic]));
}

#[test]
#[ignore = "needs Kafka"]
fn replaced_topic_stops_the_job() {
    let cluster = with_rows("replaced", 10);
    cluster.start_kafka_job("");
    let topic = cluster.expand("{}.{}.t");
    let replace = || {
        cluster.runtime.block_on(async {
            let admin = cluster.broker().connect().await.admin();
            admin.delete_topics([&topic], Default::default()).await.unwrap();
            let again = krafka::admin::NewTopic::new(&topic, 2, 1).unwrap();
            let created = admin.create_topics(vec![again], Default::default()).await.unwrap();
            assert!(created.values().all(Result::is_ok), "{created:?}");
        });
    };
    replace();
    PrintedFix::await_for(&cluster, "PEER1506").recover(&cluster);
    cluster.assert_topic_equal("t");

    cluster.job_command("stop");
    cluster.await_state("stopped");
    replace();
    cluster.job_command("resume");
    assert!(cluster.await_error("PEER1506").to_string().contains("created again"));
}

#[test]
#[ignore = "needs Kafka"]
fn added_partitions_stop_the_job_until_it_accepts_them() {
    let cluster = with_rows("partitions", 10);
    cluster.start_kafka_job("");
    cluster.broker().script(
        "tool",
        &[
            "topics",
            "--alter",
            "--topic",
            &cluster.expand("{}.{}.t"),
            "--partitions",
            "4",
        ],
    );
    PrintedFix::await_for(&cluster, "PEER1506")
        .edit(
            "add \"moved-keys\" to `accept`",
            cluster.accepting_job_file("'moved-keys'", ""),
        )
        .recover(&cluster);
    cluster.on_source(&["UPDATE {}.t SET v = 'new'"]);
    cluster.assert_topic_equal("t");
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
}

#[test]
#[ignore = "needs Kafka"]
fn peer1836_unlogged_cascades_must_be_accepted() {
    let cluster = TestCluster::builder("cascades")
        .source(servers::start_series("8.0", "kafka-cascades", &[]))
        .kafka(Broker::shared())
        .build();
    cluster.insert_rows(1, 3);
    cluster.on_source(&[
        "CREATE TABLE {}.child (id INT PRIMARY KEY, parent INT)",
        "INSERT INTO {}.child VALUES (1, 1), (2, 2)",
    ]);
    cluster.start_kafka_job("");
    cluster.on_source(&["ALTER TABLE {}.child ADD CONSTRAINT owner FOREIGN KEY (parent) REFERENCES {}.t (id) ON DELETE CASCADE"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1836");
    assert!(cluster.refusal(&["check", &cluster.kafka_job_file("")]).contains("PEER1836"));
    fix.edit(
        "add \"unlogged-cascades\"",
        cluster.accepting_job_file("'unlogged-cascades'", ""),
    )
    .recover(&cluster);
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 1"]);
    assert_eq!(cluster.await_up_to_date()["accepted_risks"], json!(["unlogged-cascades"]));
    assert_eq!(cluster.consumed_column("child", "id"), ["1", "2"]);
    cluster.resync_topics();
    cluster.assert_topic_equal("child");
}

#[test]
#[ignore = "needs Kafka"]
fn on_ddl_pauses_before_deletes_or_skips_them() {
    let cluster = with_rows("onddl", 3);
    let skips_alterations = cluster.kafka_job_file("on_ddl = { alter-table = 'skip' }");
    assert!(
        cluster
            .refusal(&["submit", &skips_alterations])
            .contains("skipping `ALTER TABLE`")
    );
    cluster.start_kafka_job("on_ddl = { truncate = 'pause', drop-table = 'skip' }");
    cluster.on_source(&["TRUNCATE {}.t", "INSERT INTO {}.t VALUES (7, 'kept')"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1322");
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "2", "3"]);
    fix.recover(&cluster);
    cluster.assert_topic_equal("t");
    cluster.on_source(&[
        "DROP TABLE {}.t",
        "CREATE TABLE {}.t (id INT PRIMARY KEY)",
        "INSERT INTO {}.t VALUES (8)",
    ]);
    cluster.await_up_to_date();
    cluster.resync_topics();
    assert_eq!(cluster.consumed_column("t", "id"), ["7", "8"]);
    assert_eq!(cluster.status()["missing_deletes"], json!([cluster.expand("{}.{}.t")]));
}

/// `KAFKA_ROWS=10000000` checks the bound on memory.
#[test]
#[ignore = "needs Kafka"]
fn p7_large_resync_survives_a_kill_and_publishes_only_the_difference() {
    let rows: u64 = std::env::var("KAFKA_ROWS").map_or(200_000, |text| text.parse().unwrap());
    let mut cluster = TestCluster::builder("large")
        .private_source(&[])
        .kafka(Broker::own("large"))
        .columns("id INT PRIMARY KEY, v INT")
        .build();
    let numbers = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 999)";
    for first in (0..rows).step_by(200_000) {
        let insert = format!("INSERT INTO {{}}.t {numbers} SELECT {first} + a.i * 1000 + b.i, 0 FROM n a, n b WHERE a.i < 200");
        cluster.on_source(&["SET sql_log_bin = 0", &insert]);
    }
    let began = std::time::Instant::now();
    cluster.start_kafka_job("topics.partitions = 6");
    println!("copy: {:?}, peak {} MiB", began.elapsed(), cluster.peers.any().peak_mib());
    cluster.on_source(&[
        "SET sql_log_bin = 0",
        "DELETE FROM {}.t WHERE id % 2000 = 1",
        "UPDATE {}.t SET v = 1 WHERE id % 2000 = 2",
    ]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    let counts = |status: &Value| status["copy"]["tables_detail"][0]["resync"].clone();
    cluster.await_status("some rows are published", |status| {
        counts(status)["written"].as_u64() > Some(0)
    });
    cluster.peers.restart_all();
    let began = std::time::Instant::now();
    let status = cluster.await_up_to_date();
    let peak_mib = cluster.peers.any().peak_mib();
    println!("resync: {:?}, peak {peak_mib} MiB, {}", began.elapsed(), counts(&status));
    assert_eq!(
        counts(&status),
        json!({"written": rows / 2000, "deleted": rows / 2000, "left": 0})
    );
    assert!(peak_mib < 160, "{peak_mib} MiB");
    let began = std::time::Instant::now();
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
    println!("verify: {:?}, peak {} MiB", began.elapsed(), cluster.peers.any().peak_mib());
    if rows <= 1_000_000 {
        // A delete is followed by its tombstone.
        assert_eq!(cluster.read_topic("{}.{}.t").len() as u64, rows + rows / 2000 * 3);
    }
}

#[test]
#[ignore = "needs Kafka"]
fn consumer_of_the_guide_ends_with_the_rows_of_the_source() {
    let guide = include_str!("../../docs/guides/kafka.md");
    let program = guide.split("```python").nth(1).unwrap().split("```").next().unwrap();
    let cluster = with_rows("guide", 20);
    cluster.start_kafka_job("topics.partitions = 6");
    let topic = cluster.expand("{}.{}.t");
    let python = |program: &str| {
        let mut command = std::process::Command::new("python3");
        command.current_dir(guard::folder()).args(["-c", program]);
        command
    };
    let mut consumer = python(program);
    consumer
        .env("PYTHONPATH", tool(&["confluent-kafka", "2.16.2"]))
        .args([&cluster.broker().address(), &topic]);
    let mut consumer = Daemon(consumer.spawn().unwrap());
    cluster.on_source(&[
        "TRUNCATE {}.t",
        "INSERT INTO {}.t VALUES (1, 'a'), (2, 'b'), (3, 'c')",
        "DELETE FROM {}.t WHERE id = 2",
    ]);
    cluster.await_up_to_date();
    cluster.on_source(&["ALTER TABLE {}.t ADD price DECIMAL(5,2) DEFAULT 2.5"]);
    let query =
        format!("import sqlite3; print(*sorted(row for row, in sqlite3.connect('{topic}.db').execute('SELECT row FROM rows')))");
    let expected = r#"{"id": 1, "v": "a", "price": "2.50"} {"id": 3, "v": "c", "price": "2.50"}"#;
    until("the consumer has the rows", || {
        assert_eq!(consumer.0.try_wait().unwrap(), None);
        (python(&query).output().unwrap().stdout.trim_ascii() == expected.as_bytes()).then_some(())
    });
}

#[test]
#[ignore = "needs Kafka"]
fn rows_that_a_reorganized_partition_drops_are_deleted() {
    let cluster = TestCluster::builder("reorganized").kafka(Broker::shared()).build();
    cluster.on_source(&["ALTER TABLE {}.t PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 2, 3))"]);
    cluster.insert_rows(1, 3);
    cluster.start_kafka_job("");
    cluster.on_source(&["ALTER TABLE {}.t REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (1, 2))"]);
    cluster.assert_topic_equal("t");
    assert_eq!(cluster.consumed_column("t", "id"), ["1", "2"]);
}

#[test]
#[ignore = "needs Kafka"]
fn limit_counts_only_the_keys_that_remain() {
    let cluster = with_rows("shrunk", 60);
    cluster.start_kafka_job("auto_resync_rows = 20");
    cluster.on_source(&["DELETE FROM {}.t WHERE id > 5", "TRUNCATE {}.t"]);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn change_of_key_resumes_after_a_kill() {
    let mut cluster = with_rows("rekeykill", 20_000);
    cluster.start_kafka_job("[link]\nrate = '500 kB/s'");
    cluster.on_source(&["ALTER TABLE {}.t ADD k INT NOT NULL, DROP PRIMARY KEY, ADD PRIMARY KEY (id, k)"]);
    cluster.await_status("some rows have their new key", |status| {
        status["copy"]["tables_detail"][0]["resync"]["written"].as_u64() > Some(0)
    });
    cluster.peers.restart_all();
    cluster.assert_topic_equal("t");
    // Each row was copied, deleted with a tombstone, and published once more.
    assert_eq!(cluster.read_topic("{}.{}.t").len(), 80_000);
}

#[test]
#[ignore = "needs Kafka"]
fn update_of_the_name_on_the_target_moves_the_rows() {
    let mut cluster = with_rows("moved", 3);
    cluster.job.table_rule = "table = 't'";
    cluster.start_kafka_job("");
    cluster.job.table_rule = "table = 't'\nto.table = 'u'";
    cluster.cli(&["submit", "--update", &cluster.kafka_job_file("")]);
    until("the new topic has the rows", || {
        (cluster.consumed("u").len() == 3).then_some(())
    });
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed("t"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn repaired_row_leaves_its_old_partition() {
    let cluster = TestCluster::builder("repartition")
        .kafka(Broker::shared())
        .columns("id INT PRIMARY KEY, g DECIMAL(5,1)")
        .build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)"]);
    let sink = "topics.partitions = 3\npartition_columns = { '{}.t' = ['g'] }";
    cluster.cli(&["submit", &cluster.accepting_job_file("'moved-keys'", sink), "--wait"]);
    cluster.on_source(&["ALTER TABLE {}.t MODIFY g DECIMAL(6,2)"]);
    cluster.await_up_to_date();
    let records = cluster.read_topic("{}.{}.t");
    assert!(records.iter().any(|record| record.value["op"] == "d"), "some rows have moved");
    let partitions = records.chunk_by(|one, other| one.partition == other.partition);
    assert_eq!(
        partitions.flat_map(fold).sorted().collect_vec(),
        cluster.source_rows("SELECT * FROM {}.t")
    );
}

#[test]
#[ignore = "needs Kafka"]
fn rebuild_that_changes_other_columns_is_reconciled() {
    let columns = "id INT PRIMARY KEY, a VARCHAR(5) COLLATE utf8mb4_bin, g INT AS (a = 'A') STORED";
    let cluster = TestCluster::builder("rebuilt")
        .kafka(Broker::shared())
        .columns(columns)
        .build();
    cluster.on_source(&[
        "INSERT INTO {}.t (id, a) VALUES (1, 'a')",
        "SET sql_mode = 'ALLOW_INVALID_DATES'",
        "CREATE TABLE {}.u (id INT PRIMARY KEY, d DATE, n INT)",
        "INSERT INTO {}.u VALUES (1, '2020-02-31', 1)",
    ]);
    cluster.start_kafka_job("");
    cluster.on_source(&[
        "ALTER TABLE {}.t MODIFY a VARCHAR(5) COLLATE utf8mb4_general_ci",
        "SET sql_mode = ''",
        "ALTER TABLE {}.u MODIFY n BIGINT",
    ]);
    cluster.assert_topic_equal("t");
    cluster.assert_topic_equal("u");
}

#[test]
#[ignore = "needs Kafka"]
fn converted_key_is_not_lost_by_a_job_without_a_copy() {
    let mut cluster = TestCluster::builder("converted")
        .kafka(Broker::shared())
        .columns("id INT PRIMARY KEY, c VARCHAR(9) NOT NULL")
        .build();
    cluster.job.start = "now";
    cluster.start_kafka_job("key_columns = { '{}.t' = ['c', 'id'] }");
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a ')",
        "ALTER TABLE {}.t MODIFY c CHAR(9) NOT NULL",
    ]);
    PrintedFix::await_for(&cluster, "PEER1514").recover(&cluster);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn only_table_of_a_fixed_topic_can_be_renamed() {
    let cluster = with_rows("fixedtopic", 3);
    cluster.start_kafka_job("topic = '{prefix}.{}.all'");
    cluster.on_source(&["RENAME TABLE {}.t TO {}.u"]);
    cluster.await_up_to_date();
    assert_eq!(cluster.consumed("all"), cluster.source_rows("SELECT * FROM {}.u"));
}

#[test]
#[ignore = "needs Kafka"]
fn verify_says_that_it_cannot_compare_a_shortened_row() {
    let cluster = TestCluster::builder("shortened")
        .kafka(Broker::shared())
        .columns("id INT PRIMARY KEY, v LONGTEXT")
        .build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, REPEAT('a', 2000000))"]);
    cluster.start_kafka_job("oversized = 'skeleton'");
    assert_not_compared(&cluster, "oversized rows");
}

#[test]
#[ignore = "needs Kafka"]
fn verify_finds_a_column_that_was_added_without_logging() {
    let cluster = with_rows("unlogged", 3);
    cluster.start_kafka_job("");
    cluster.on_source(&["SET sql_log_bin = 0", "ALTER TABLE {}.t ADD extra INT DEFAULT 3"]);
    assert!(differing(&cluster, &["verify", &cluster.job.name]).contains("gained or lost extra"));
    cluster.resync_topics();
    cluster.assert_topic_equal("t");
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
}

#[test]
#[ignore = "needs Kafka"]
fn p24_partition_column_outside_the_key_is_refused_and_stops_a_running_job() {
    let cluster = with_rows("outside", 20);
    let sink = "topics.partitions = 3\npartition_columns = { '{}.t' = ['v'] }";
    assert!(
        cluster
            .refusal(&["submit", &cluster.kafka_job_file(sink)])
            .contains("PEER1508")
    );
    cluster.cli(&["submit", &cluster.accepting_job_file("'moved-keys'", sink), "--wait"]);
    cluster.cli(&["submit", &cluster.kafka_job_file(sink), "--update", "--no-check"]);
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 1", "INSERT INTO {}.t VALUES (1, 'moved')"]);
    let entry = cluster.expand(r#""{}.t" = ["id","v"]"#);
    PrintedFix::await_for(&cluster, "PEER1508")
        .edit(
            &entry,
            cluster.kafka_job_file(&format!("{sink}\nkey_columns = {{ {entry} }}")),
        )
        .recover(&cluster);
    cluster.assert_topic_equal("t");
    assert_eq!(cluster.job_command("verify")["verdict"], "equal");
}

#[test]
#[ignore = "needs Kafka"]
fn p9_verify_does_not_trust_a_key_that_is_in_two_partitions() {
    for operation in ["u", "d"] {
        let cluster = with_rows("scattered", 20);
        cluster.start_kafka_job("topics.partitions = 2");
        let records = cluster.records("t", 20);
        let real = records.iter().find(|record| record.partition == 1).unwrap();
        let mut value = real.value.clone();
        value["op"] = operation.into();
        let mut producer = begin_foreign_record(&cluster, real.raw_key.clone(), &value);
        cluster.runtime.block_on(producer.commit()).unwrap();
        assert_not_compared(&cluster, "several partitions");
    }
}

#[test]
#[ignore = "needs Kafka"]
fn status_names_a_dropped_table_until_its_keys_are_deleted() {
    let cluster = with_rows("dropping", 5);
    cluster.start_kafka_job("");
    let mut producer = begin_foreign_record(&cluster, Some("other".into()), &json!({}));
    cluster.on_source(&["DROP TABLE {}.t"]);
    let name = cluster.expand("{}.t");
    let status = cluster.await_status("it names the table", |status| status["removed_tables"] == json!([name]));
    assert_eq!(status["caught_up"], false);
    cluster.runtime.block_on(producer.abort()).unwrap();
    assert_eq!(cluster.await_up_to_date()["removed_tables"], Value::Null);
    assert_eq!(cluster.consumed("t"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn records_that_expire_during_a_reconciliation_pause_the_job() {
    let cluster = with_rows("expiring", 20);
    cluster.start_kafka_job("topics.partitions = 2\ntopics.config = { 'cleanup.policy' = 'delete' }");
    let mut producer = begin_foreign_record(&cluster, Some("other".into()), &json!({}));
    cluster.on_source(&["TRUNCATE {}.t"]);
    until("the job waits in partition 0", || {
        cluster.peers.any().log().contains("reconciliation started").then_some(())
    });
    expire_records(&cluster, 1);
    cluster.runtime.block_on(producer.abort()).unwrap();
    PrintedFix::await_for(&cluster, "PEER1513")
        .follow("let consumers remove", || ())
        .recover(&cluster);
    assert_eq!(cluster.consumed("t"), []);
}

#[test]
#[ignore = "needs Kafka"]
fn key_that_a_swap_converts_is_not_lost_by_a_job_without_a_copy() {
    let mut cluster = TestCluster::builder("swappedkey")
        .kafka(Broker::shared())
        .columns("id DECIMAL(5,0), c VARCHAR(9) NOT NULL, PRIMARY KEY (id, c)")
        .build();
    cluster.job.start = "now";
    cluster.start_kafka_job("");
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a ')",
        "CREATE TABLE {}._t_new LIKE {}.t",
        "ALTER TABLE {}._t_new MODIFY c CHAR(9) NOT NULL",
        "INSERT INTO {}._t_new SELECT * FROM {}.t",
        "RENAME TABLE {}.t TO {}._t_old, {}._t_new TO {}.t",
    ]);
    PrintedFix::await_for(&cluster, "PEER1514").recover(&cluster);
    cluster.assert_topic_equal("t");
}

#[test]
#[ignore = "needs Kafka"]
fn p26_plan_says_what_an_update_does_to_a_topic() {
    let mut cluster = with_rows("plan", 5);
    cluster.start_kafka_job("");
    let other_format = cluster.refusal(&["plan", &cluster.kafka_job_file("format = 'canal-json'")]);
    assert!(other_format.contains("a new job with new topics"), "{other_format}");
    cluster.job.table_rule = "table = 't'\nwhere = 'id < 3'";
    let plan = cluster.cli(&["plan", &cluster.kafka_job_file("")]);
    assert!(plan["differences"].to_string().contains("no longer selects"), "{plan:#}");
}

#[test]
#[ignore = "needs Kafka"]
fn p9_row_without_an_envelope_is_not_overlooked() {
    let cluster = with_rows("unwrapped", 3);
    cluster.start_kafka_job("");
    let mut producer = begin_foreign_record(&cluster, Some(r#"{"id":9}"#.into()), &json!({"id": 9, "v": "flat"}));
    cluster.runtime.block_on(producer.commit()).unwrap();
    assert_not_compared(&cluster, "another format");
    cluster.on_source(&["TRUNCATE {}.t"]);
    assert!(
        cluster.await_state("paused")["problem"]
            .to_string()
            .contains("another format")
    );
}
