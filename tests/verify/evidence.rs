//! P9: "up to date" and "equal" are said only on evidence (docs/algorithms/evidence.md). A test that stops a job then follows the advice
//! of the error, and ends with equal tables.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::guard::copy_folder;
use crate::support::job_bed::JobBed;
use crate::support::line::Line;
use crate::support::servers::{self, servers};
use crate::support::{accounts, guard};

const LIMIT: Duration = Duration::from_secs(90);

fn start(bed: &mut JobBed, file: &str) {
    bed.cluster.add("one", "dc1", &[]);
    bed.ask(&["submit", file]);
    bed.await_state("streaming");
}

fn insert(bed: &JobBed, ids: std::ops::Range<u32>) {
    let statements = Vec::from_iter(ids.map(|id| format!("INSERT INTO {{}}.t VALUES ({id}, 'a')")));
    bed.on_source(&Vec::from_iter(statements.iter().map(String::as_str)));
}

fn submit_again(bed: &JobBed, edit: (&str, &str)) {
    bed.ask(&["purge", &bed.job.name, "--yes"]);
    bed.ask(&["submit", &bed.edited_file(&[edit])]);
    bed.await_state("streaming");
    bed.await_equal(LIMIT);
}

fn await_headline(bed: &JobBed, words: &str) -> Value {
    bed.await_status(words, |status| {
        status["headline"].as_str().is_some_and(|text| text.contains(words))
    })
}

#[test]
fn e1_a_log_that_lacks_changes_is_refused_at_the_start_and_while_streaming() {
    let mut bed = JobBed::new("filtered", &["t"]);
    let filter = bed.filled("--binlog-do-db={}");
    bed.source = servers::start("filtered", &[&filter, "--log-replica-updates=OFF"]);
    bed.on_source(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "CREATE DATABASE other",
        "CREATE TABLE other.t (id INT PRIMARY KEY)",
    ]);
    let file = bed.file();
    start(&mut bed, &file);
    for edit in [
        (bed.filled("schema = \"{}\"").as_str(), "schema = \"other\""),
        ("[sink]", "[sink]\nloop = \"guard\""),
    ] {
        let refusal = bed.refusal(&["check", &bed.edited_file(&[edit])]);
        assert!(refusal.contains("keeps changes to"), "{refusal}");
    }

    bed.on_source(&[
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1",
        "START REPLICA SQL_THREAD",
    ]);
    bed.await_failure("PEER1368");
    bed.on_source(&[
        "STOP REPLICA",
        "SET sql_log_bin = 0",
        "INSERT INTO {}.t VALUES (1, 'unlogged')",
    ]);
    submit_again(&bed, ("[sink]", "[sink]\nexisting_table = \"truncate\""));
}

#[test]
fn e2_a_restored_source_that_reuses_gtids_stops_the_job() {
    let mut bed = JobBed::with_own_source("restored", &["t"]);
    let (file, backup) = (bed.file(), guard::folder().join("backup"));
    accounts::granted_for_file(&[&file]);
    servers::while_stopped("restored", |data| copy_folder(data, &backup));
    start(&mut bed, &file);
    insert(&bed, 0..40);
    bed.await_equal(LIMIT);

    bed.cluster.kill_all();
    servers::while_stopped("restored", |data| copy_folder(&backup, data));
    insert(&bed, 100..160);
    bed.cluster.restart_all();
    bed.await_failure("PEER1323");
    assert_eq!(bed.target_number("SELECT MAX(id) FROM {}.t"), 39);
    submit_again(&bed, ("[sink]", "[sink]\nexisting_table = \"truncate\""));
}

#[test]
fn e2_transactions_that_are_executed_and_never_logged_stop_the_job() {
    let mut bed = JobBed::with_own_source("gap", &["t"]);
    let (file, gtid) = (bed.file(), "11111111-1111-1111-1111-111111111111:1");
    start(&mut bed, &file);
    bed.on_source(&[&format!("SET GLOBAL gtid_purged = '+{gtid}'")]);
    insert(&bed, 0..1);
    assert!(bed.await_state("failed").to_string().contains("peer skip"));
    bed.ask(&["skip", &bed.job.name, gtid, "--reason", "it changed no table of the job"]);
    bed.act("restart");
    insert(&bed, 1..2);
    bed.await_equal(LIMIT);
    bed.await_status("it is up to date", |status| status["caught_up"] == true);
}

#[test]
fn e3_lost_progress_is_not_a_first_start() {
    let mut bed = JobBed::new("lost", &["t"]);
    bed.job.start = "now";
    let file = bed.file();
    start(&mut bed, &file);
    insert(&bed, 0..1);
    bed.await_equal(LIMIT);
    bed.act("stop");
    let stopped = bed.await_status("its position is kept", |status| {
        status["state"] == "stopped" && status["sink"]["peer"].is_null() && status["position"]["applied"].is_string()
    });
    bed.on_target(&["DROP DATABASE {}_meta"]);
    insert(&bed, 1..2);
    bed.act("resume");
    let failed = bed.await_failure("PEER1324");
    let fix = failed["errors"][0]["fix"].as_str().unwrap();
    let start = fix.find("start = { gtid").unwrap_or_else(|| panic!("{fix}\n{stopped:#}"));
    submit_again(&bed, ("start = \"now\"", fix[start..].split_inclusive('}').next().unwrap()));
}

#[test]
fn e4_a_job_follows_its_address_although_the_old_server_lives() {
    let mut bed = JobBed::with_own_source("blue", &["t"]);
    let (blue, green) = (bed.source, servers::start("green", &[]));
    let proxy = bed.runtime.block_on(Line::to(blue.port));
    let direct = format!("port = {}\n{}", blue.port, accounts::login(blue, accounts::SOURCE));
    let file = bed.edited_file(&[(&direct, &format!("port = {}\nuser = \"root\"\n", proxy.port))]);
    start(&mut bed, &file);
    insert(&bed, 0..1);
    bed.replicate(green, blue);

    proxy.redirect(green.port);
    bed.source = green;
    insert(&bed, 1..2);
    bed.await_equal(LIMIT);
}

#[test]
fn e6_verify_compares_definitions_generated_columns_and_finished_copies() {
    let mut bed = JobBed::new("outline", &["t"]);
    bed.job.start = "snapshot-only";
    bed.on_source(&[
        "ALTER TABLE {}.t ADD n INT, ADD twice INT AS (2 * n) STORED, ADD UNIQUE once (n)",
        "INSERT INTO {}.t (id, n) VALUES (1, 1)",
    ]);
    bed.cluster.add("one", "dc1", &[]);
    bed.submit();
    bed.await_state("done");
    bed.act("verify");
    for (damage, words) in [
        ("ALTER TABLE {}.t DROP KEY once", "the target lacks UNIQUE KEY (n)"),
        ("ALTER TABLE {}.t MODIFY twice INT AS (3 * n) STORED", "\"different\""),
        ("DROP TABLE {}.t", "the table is missing on the target"),
    ] {
        bed.on_target(&[damage]);
        let report = bed.refusal(&["verify", &bed.job.name]);
        assert!(report.contains(words), "{report}");
    }
}

#[test]
fn e6_a_table_without_a_key_is_equal_under_steady_inserts() {
    let mut bed = JobBed::new("bag", &["t"]);
    let fill =
        "INSERT INTO {}.t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000) SELECT i, i FROM n";
    bed.on_source(&[
        "ALTER TABLE {}.t DROP PRIMARY KEY",
        "SET cte_max_recursion_depth = 10000",
        fill,
    ]);
    let file = bed.file();
    start(&mut bed, &file);
    std::thread::scope(|scope| {
        let verifying = scope.spawn(|| bed.act("verify"));
        (20_000..)
            .take_while(|_| !verifying.is_finished())
            .for_each(|id| insert(&bed, id..id + 1));
    });
}

#[test]
fn e7_a_job_without_progress_is_stalled_and_a_takeover_keeps_its_lag() {
    let mut bed = JobBed::streaming("standstill", &["t"]);
    bed.cluster.add("two", "dc1", &[]);
    bed.act("pause");
    bed.await_state("paused");
    bed.act("resume");
    let lock = bed.lock_on_target("t");
    insert(&bed, 0..1);
    bed.await_state("stalled");
    drop(lock);
    let current_at = Instant::now();
    // A new sink reads again from the last commit of its predecessor.
    insert(&bed, 1..2);
    bed.await_equal(LIMIT);
    let status = bed.await_status("it is up to date", |status| {
        status["caught_up"] == true && status["lag_ms"] == 0
    });
    let owner = status["sink"]["peer"].as_str().unwrap();
    let survivor = if owner == "one" { "two" } else { "one" };
    crate::support::wait::until("gossip has the lag", LIMIT, || {
        (bed.cluster.peer(survivor).json(&["jobs"]).ok()?["jobs"][0]["lag_ms"] == 0).then_some(())
    });
    bed.cluster.peer_mut(owner).kill();
    bed.await_status("the other peer has taken over", |status| {
        let lag = Duration::from_millis(status["lag_ms"].as_u64().unwrap_or(0));
        let has_moved = status["sink"]["peer"] == survivor;
        assert!(
            !has_moved || lag <= current_at.elapsed() + Duration::from_secs(2),
            "{status:#}"
        );
        has_moved && status["caught_up"] == true
    });
}

#[test]
fn e8_a_commit_that_waits_for_a_semisynchronous_replica_is_named() {
    let target = servers::start(
        "semisync",
        &[
            "--plugin-load-add=semisync_source.so",
            "--rpl-semi-sync-source-timeout=600000",
        ],
    );
    let mut bed = JobBed::new("semisync", &["t"]);
    bed.cluster.add("one", "dc1", &[]);
    bed.submit_other("semisync", (servers().source, target), "\"snapshot\"", "", &[]);
    bed.await_state("streaming");
    bed.run(&target, &["SET GLOBAL rpl_semi_sync_source_enabled = ON"]);
    insert(&bed, 1..2);
    assert_eq!(await_headline(&bed, "semisynchronous replica")["state"], "stalled");
    bed.run(&target, &["SET GLOBAL rpl_semi_sync_source_enabled = OFF"]);
    bed.await_rows(target, "1a");
}

#[test]
fn e9_merging_into_a_table_without_a_key_is_refused_by_the_check() {
    let mut bed = JobBed::new("keyless", &["t"]);
    bed.on_source(&["ALTER TABLE {}.t DROP PRIMARY KEY"]);
    bed.on_target(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT NOT NULL, v TEXT)",
        "INSERT INTO {}.t VALUES (1, 'a')",
    ]);
    bed.job.sink = "existing_table = \"merge\"\n".into();
    bed.cluster.add("one", "dc1", &[]);
    assert!(bed.refusal(&["check", &bed.file()]).contains("existing rows and no key"));
}

#[test]
fn u5_each_conflict_is_decided_by_itself() {
    let mut bed = JobBed::new("decided", &["t"]);
    bed.on_source(&["ALTER TABLE {}.t MODIFY v VARCHAR(9), ADD UNIQUE (v)"]);
    let file = bed.file();
    start(&mut bed, &file);
    bed.on_target(&["INSERT INTO {}.t VALUES (1, 'x'), (2, 'y'), (3, 'z'), (9, 'd')"]);
    bed.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'a')",
        "INSERT INTO {}.t VALUES (2, 'b')",
        "INSERT INTO {}.t VALUES (3, 'c')",
        "INSERT INTO {}.t VALUES (4, 'd')",
    ]);
    let paused_at = |id: u32, words: &str| await_headline(&bed, &bed.filled(&format!("row id = {id} of {{}}.t {words}")));
    for (id, side) in [(1, "source"), (2, "target")] {
        paused_at(id, "already exists");
        bed.ask(&["resolve", &bed.job.name, "--keep", side]);
    }
    paused_at(3, "already exists");
    bed.on_target(&["UPDATE {}.t SET v = 'c' WHERE id = 3"]);
    bed.act("resume");
    paused_at(4, "would duplicate a unique value of another row");
    bed.ask(&["resolve", &bed.job.name, "--keep", "source"]);
    bed.await_rows(servers().target, "1a,2y,3c,4d");
    assert!(
        bed.refusal(&["resolve", &bed.job.name, "--keep", "source"])
            .contains("is not paused by a conflict")
    );
}
