//! Rows that do not fit, as a person meets them: real servers, real peers, every command (docs/algorithms/fenced-commit.md#counts).

use serde_json::Value;
use support::cluster::TestCluster;
use support::servers::servers;

use crate::support;

/// One peer that streams a table with rows 1 to 9.
fn streaming(word: &str) -> TestCluster {
    let cluster = TestCluster::builder(word).tables(&["a"]).build();
    started(cluster)
}

fn started(mut cluster: TestCluster) -> TestCluster {
    cluster
        .on_source(&["INSERT INTO {}.a (id, v) VALUES (1,'a'),(2,'b'),(3,'c'),(4,'d'),(5,'e'),(6,'f'),(7,'g'),(8,'h'),(9,'i')"]);
    cluster.peers.add("one", "dc1", &[]);
    cluster.start_job();
    cluster.await_equal();
    cluster
}

fn conflicts(cluster: &TestCluster) -> Value {
    cluster.job_command("conflicts")
}

/// kind, key and decision of each record, newest first.
fn told(list: &Value) -> Vec<String> {
    let word = |conflict: &Value, field: &str| conflict[field].as_str().unwrap_or_default().to_owned();
    let records = list["conflicts"].as_array().expect("a list").iter();
    let line = |one: &Value| format!("{} {} {}", word(one, "kind"), word(one, "key"), word(one, "decision"));
    records.map(line).collect()
}

fn peer(cluster: &TestCluster, args: &[&str]) -> Result<Value, String> {
    cluster.peers.any().json(args)
}

fn skip(cluster: &TestCluster, gtid: &str) -> Result<Value, String> {
    peer(cluster, &["skip", &cluster.job.name, gtid, "--reason", "it's known"])
}

fn await_row(cluster: &TestCluster, id: u32, value: &str) {
    support::wait::until(&format!("row {id} is {value}"), || {
        let found = cluster.text(&servers().target, &format!("SELECT v FROM {{}}.a WHERE id = {id}"));
        (found == value).then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn conflict_pauses_the_job_until_the_row_is_repaired() {
    let cluster = streaming("repaired");
    cluster.on_target(&["DELETE FROM {}.a WHERE id = 5"]);
    cluster.on_source(&["UPDATE {}.a SET v = CONCAT(v, '!') WHERE id IN (4, 5)"]);
    let status = cluster.await_state("paused");
    assert_eq!(
        (&status["reason"], &status["desired"]),
        (&"conflict".into(), &"run".into()),
        "{status:#}"
    );
    let failure = &status["failure"];
    let (text, fix) = (
        failure["text"].as_str().unwrap_or_default(),
        failure["fix"].as_str().unwrap_or_default(),
    );
    assert!(
        text.starts_with("row id = 5 of ") && text.contains(".a is missing on the target"),
        "{failure:#}"
    );
    assert!(
        fix.contains(&format!("peer resync {} --table", cluster.job.name)),
        "{failure:#}"
    );
    assert_eq!(
        cluster.text(&servers().target, "SELECT v FROM {}.a WHERE id = 4"),
        "d",
        "nothing of the transaction is there"
    );
    let list = conflicts(&cluster);
    assert_eq!(told(&list), ["missing (5) paused"]);
    let one = &list["conflicts"][0];
    assert!(text.contains(one["gtid"].as_str().expect("a GTID")), "{one:#}");
    assert_eq!(
        (&one["before"]["v"], &one["after"]["v"]),
        (&"e".into(), &"e!".into()),
        "{one:#}"
    );
    assert_eq!(one["found"].as_array().map(Vec::len), Some(0), "{one:#}");

    cluster.on_target(&["INSERT INTO {}.a VALUES (5, 'e')"]);
    cluster.job_command("resume");
    cluster.await_equal();
    cluster.await_status("the owner counts it", |status| status["totals"]["conflicts"] == 1);
    assert_eq!(told(&conflicts(&cluster)), ["missing (5) resolved"]);
}

#[test]
#[ignore = "needs MySQL"]
fn skip_by_gtid_skips_only_that_transaction() {
    let cluster = streaming("skip");
    cluster.on_target(&["INSERT INTO {}.a VALUES (20, 'mine')"]);
    cluster.on_source(&[
        "INSERT INTO {}.a VALUES (20, 'theirs'), (21, 'with it')",
        "INSERT INTO {}.a VALUES (22, 'behind it')",
    ]);
    cluster.await_state("paused");
    let list = conflicts(&cluster);
    assert_eq!(told(&list), ["duplicate (20) paused"]);
    let gtid = list["conflicts"][0]["gtid"].as_str().expect("a GTID").to_owned();
    let (uuid, number) = gtid.rsplit_once(':').expect("a GTID");
    let before = number.parse::<u64>().expect("a number") - 1;
    let refused = |gtid: &str, found: &str| {
        let talk = skip(&cluster, gtid).expect_err(gtid);
        assert!(talk.contains(found), "{gtid}: {talk}");
    };
    // The one before it may be another test's, of which nothing is written yet.
    refused(&format!("{uuid}:1"), "PEER1732");
    refused(&format!("{uuid}:{number}-{}", before + 3), "PEER1053");
    refused(number, "PEER1053");
    assert!(
        peer(&cluster, &["skip", &cluster.job.name, &gtid, "--reason", " "]).is_err(),
        "a reason is asked for"
    );

    assert_eq!(skip(&cluster, &gtid).expect("ordered")["changed"], true);
    assert_eq!(skip(&cluster, &gtid).expect("ordered")["changed"], false);
    cluster.job_command("resume");
    await_row(&cluster, 22, "behind it");
    await_row(&cluster, 20, "mine");
    assert_eq!(
        cluster.target_number("SELECT COUNT(*) FROM {}.a WHERE id = 21"),
        0,
        "none of its rows"
    );
    cluster.await_state("streaming");
    let list = conflicts(&cluster);
    assert_eq!(told(&list), ["duplicate (20) skipped"]);
    let one = &list["conflicts"][0];
    assert!(one["author"].as_str().unwrap().ends_with("@one"), "{one:#}");
    assert_eq!(one["reason"], "it's known", "{one:#}");
    let history = cluster.job_command("history").to_string();
    assert!(history.contains("it's known") && history.contains(&gtid), "{history}");
    refused(&gtid, "PEER1732");
}

#[test]
#[ignore = "needs MySQL"]
fn conflicts_are_resolved_once_despite_repeated_kills() {
    let mut cluster = TestCluster::builder("killed").tables(&["a"]).build();
    cluster.job.sink = "on_conflict = \"source-wins\"\n".into();
    cluster.job.extra = "[apply]\ngroup_transactions = 20\n".into();
    let mut cluster = started(cluster);
    cluster.on_source(&[
        "INSERT INTO {}.a WITH RECURSIVE n AS (SELECT 100 i UNION ALL SELECT i + 1 FROM n WHERE i < 499) SELECT i, 'x' FROM n",
    ]);
    cluster.await_equal();
    // Every tenth row is gone: each conflict is met exactly once, whoever dies.
    cluster.on_target(&["DELETE FROM {}.a WHERE id >= 100 AND id % 10 = 0"]);
    let update = |id: u32| format!("UPDATE {{}}.a SET v = 'y{id}' WHERE id = {id}");
    for round in 0..4 {
        let updates: Vec<String> = (100 + round * 100..200 + round * 100).map(update).collect();
        let updates: Vec<&str> = updates.iter().map(String::as_str).collect();
        cluster.on_source(&updates);
        cluster.peers.peer_mut("one").kill();
        cluster.peers.peer_mut("one").restart(None);
    }
    cluster.await_equal();
    let list = conflicts(&cluster);
    assert_eq!(
        (&list["total"], &list["pruned"]),
        (&40.into(), &0.into()),
        "{:?}",
        told(&list)
    );
    assert!(
        told(&list)
            .iter()
            .all(|line| line.starts_with("missing") && line.ends_with("source-wins"))
    );
}

#[test]
#[ignore = "needs MySQL"]
fn policy_change_resolves_a_conflict_in_a_large_group() {
    let cluster = streaming("behind");
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_target(&["UPDATE {}.a SET id = 1000 WHERE id = 9"]);
    let inserts: Vec<String> = (100..600)
        .map(|id| format!("INSERT INTO {{}}.a VALUES ({id}, 'n')"))
        .collect();
    let (front, behind) = inserts.split_at(300);
    let all: Vec<&str> = front
        .iter()
        .map(String::as_str)
        .chain(["DELETE FROM {}.a WHERE id = 9"])
        .collect();
    cluster.on_source(&all);
    cluster.on_source(&behind.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.job_command("resume");
    cluster.await_status("the conflict is met", |status| status["reason"] == "conflict");
    assert_eq!(told(&conflicts(&cluster)), ["missing (9) paused"]);
    assert_eq!(
        cluster.target_number("SELECT MAX(id) FROM {}.a WHERE id < 1000"),
        399,
        "what was before it is there"
    );
    peer(&cluster, &["set", &cluster.job.name, "sink.on_conflict=target-wins"]).expect("set");
    cluster.job_command("resume");
    await_row(&cluster, 599, "n");
    assert_eq!(told(&conflicts(&cluster)), ["missing (9) target-wins"]);
    cluster.on_target(&["DELETE FROM {}.a WHERE id = 1000"]);
    cluster.await_equal();
}

/// Column, a value, one that only differs where a comparison is careless.
const CARELESS: [(&str, &str, &str); 16] = [
    ("VARCHAR(20) COLLATE utf8mb4_0900_ai_ci", "'abc'", "'ABC'"),
    ("VARCHAR(20) COLLATE utf8mb4_general_ci", "'abc'", "'abc '"),
    ("VARCHAR(20) CHARACTER SET gbk", "'中文'", "'中又'"),
    ("FLOAT", "16777216", "16777218"),
    ("DOUBLE", "0.1", "0.10000000000000002"),
    ("DECIMAL(30,10)", "1.1", "1.1000000001"),
    ("JSON", "'{\"a\": 1}'", "'{\"a\": 1.0}'"),
    ("JSON", "'null'", "NULL"),
    ("DATETIME(6)", "'2020-01-01 00:00:00.000001'", "'2020-01-01 00:00:00.000002'"),
    ("TIMESTAMP NULL", "'2020-01-01 00:00:00'", "'2020-01-01 00:00:01'"),
    ("TIME(3)", "'-00:00:00.120'", "'00:00:00.120'"),
    ("VARBINARY(9)", "x'6100'", "x'61'"),
    ("BIT(40)", "b'1'", "b'10'"),
    ("ENUM('a','b')", "'a'", "'b'"),
    ("SET('a','b')", "'a'", "'a,b'"),
    (
        "GEOMETRY",
        "ST_GeomFromText('POINT(1 2)', 4326)",
        "ST_GeomFromText('POINT(1 2)')",
    ),
];

#[test]
#[ignore = "needs MySQL"]
fn image_check_compares_every_type_byte_by_byte() {
    let mut cluster = TestCluster::builder("image").tables(&["a"]).build();
    cluster.job.extra = "[apply]\ncheck = \"image\"\n".into();
    for (at, (column, ..)) in CARELESS.iter().enumerate() {
        cluster.on_source(&[&format!("ALTER TABLE {{}}.a ADD c{at} {column}")]);
    }
    let cluster = started(cluster);
    for (at, (_, value, other)) in CARELESS.iter().enumerate() {
        let id = 100 + at;
        cluster.on_source(&[&format!(
            "INSERT INTO {{}}.a (id, c{at}) VALUES ({id}, {value}), ({}, {value})",
            id + 100
        )]);
        await_row_exists(&cluster, id + 100);
        // By way of NULL: to the server 1 and 1.0 in JSON are no change.
        for value in ["NULL", other] {
            cluster.on_target(&[&format!("UPDATE {{}}.a SET c{at} = {value} WHERE id = {id}")]);
        }
    }
    peer(&cluster, &["set", &cluster.job.name, "sink.on_conflict=source-wins"]).expect("set");
    // All rows change, those that are equal too: none of them is taken for another one.
    cluster.on_source(&["UPDATE {}.a SET v = 'changed'"]);
    cluster.await_equal();
    let mut found = told(&conflicts(&cluster));
    found.sort();
    let expected: Vec<String> = (100..100 + CARELESS.len())
        .map(|id| format!("different ({id}) source-wins"))
        .collect();
    assert_eq!(found, expected);
    cluster.await_state("streaming");
}

fn await_row_exists(cluster: &TestCluster, id: usize) {
    support::wait::until(&format!("row {id} is there"), || {
        (cluster.target_number(&format!("SELECT COUNT(*) FROM {{}}.a WHERE id = {id}")) == 1).then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn ddl_can_be_skipped_only_if_rows_stay_readable() {
    let cluster = streaming("ddl");
    cluster.on_target(&["CREATE INDEX by_v ON {}.a (v(9))"]);
    cluster.on_source(&["CREATE INDEX by_v ON {}.a (v(5))", "INSERT INTO {}.a VALUES (30, 'behind')"]);
    let failed = cluster.await_state("failed");
    assert_eq!(failed["failure"]["code"], "PEER1321", "{failed:#}");
    let gtid = gtid_in(&failed["failure"]["text"]);
    skip(&cluster, &gtid).expect("ordered");
    cluster.job_command("restart");
    await_row(&cluster, 30, "behind");
    cluster.await_state("streaming");
    assert_eq!(told(&conflicts(&cluster)), ["skip  skipped"]);

    cluster.on_target(&["ALTER TABLE {}.a ADD COLUMN w INT"]);
    cluster.on_source(&[
        "ALTER TABLE {}.a ADD COLUMN w INT, ADD COLUMN x INT",
        "INSERT INTO {}.a VALUES (31, 'behind', 1, 2)",
    ]);
    let failed = cluster.await_state("failed");
    let gtid = gtid_in(&failed["failure"]["text"]);
    skip(&cluster, &gtid).expect("ordered");
    cluster.job_command("restart");
    let refused = cluster.await_status("the order is refused", |status| status["failure"]["code"] == "PEER1371");
    assert!(
        refused["failure"]["text"].to_string().contains("use the new definition"),
        "{refused:#}"
    );
}

fn gtid_in(text: &Value) -> String {
    let text = text.as_str().unwrap_or_default();
    let word = text
        .split_whitespace()
        .find(|word| word.matches('-').count() == 4 && word.contains(':'));
    word.unwrap_or_else(|| panic!("no GTID in {text}"))
        .trim_end_matches([',', ':'])
        .to_owned()
}

#[test]
#[ignore = "needs MySQL"]
fn unreadable_transaction_can_be_skipped() {
    let cluster = streaming("unread");
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT; UPDATE {}.a SET v = 'lost' WHERE id = 1"]);
    cluster.on_source(&["INSERT INTO {}.a VALUES (40, 'behind')"]);
    let failed = cluster.await_state("failed");
    let gtid = gtid_in(&failed["failure"]["text"]);
    skip(&cluster, &gtid).expect("ordered");
    cluster.job_command("restart");
    await_row(&cluster, 40, "behind");
    await_row(&cluster, 1, "a");
    assert_eq!(told(&conflicts(&cluster)), ["skip  skipped"]);
}

#[test]
#[ignore = "needs MySQL"]
fn conflicts_can_be_listed_while_the_owner_is_dead() {
    let mut cluster = TestCluster::builder("twopeers").tables(&["a"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.a VALUES (1, 'a')"]);
    cluster.peers.add("two", "dc1", &[]);
    cluster.peers.await_members(2);
    cluster.start_job();
    cluster.on_target(&["DELETE FROM {}.a"]);
    cluster.on_source(&["DELETE FROM {}.a"]);
    let paused = cluster.await_state("paused");
    let owner = paused["failure"]["peer"].as_str().expect("a peer").to_owned();
    let other = if owner == "one" { "two" } else { "one" };
    cluster.await_status_on(cluster.peers.peer(other), "the pause is known there", |status| {
        status["state"] == "paused"
    });
    cluster.peers.peer_mut(&owner).kill();
    let asked = |args: &[&str]| cluster.peers.peer(other).json(args);
    let list = asked(&["conflicts", &cluster.job.name]).expect("read");
    assert_eq!(told(&list), ["missing (1) paused"]);
    let gtid = list["conflicts"][0]["gtid"].as_str().expect("a GTID").to_owned();
    asked(&["skip", &cluster.job.name, &gtid, "--reason", "gone on both sides"]).expect("ordered");
    asked(&["resume", &cluster.job.name]).expect("resumed");
    cluster.on_source(&["INSERT INTO {}.a VALUES (2, 'behind')"]);
    await_row(&cluster, 2, "behind");
}
