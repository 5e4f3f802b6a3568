//! `peer promote` and `peer rejoin`: a site is lost, the other one takes over, and the first one comes back (promise P19).

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::random::Random;
use crate::support::standby::{NEW, OLD, PROMOTE, Standby};
use crate::support::wait::until;
use crate::support::{accounts, servers};

const PROGRAMS: [&str; 5] = [
    "CREATE DEFINER = app VIEW {}.items AS SELECT item FROM {}.orders",
    "CREATE DEFINER = app PROCEDURE {}.place(name VARCHAR(40)) INSERT INTO orders (item) VALUES (name)",
    "CREATE DEFINER = app TRIGGER {}.audited AFTER INSERT ON {}.orders FOR EACH ROW INSERT INTO audit VALUES (NEW.item)",
    "CREATE DEFINER = app EVENT {}.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
    "INSERT INTO {}.orders (item) VALUES ('first')",
];
const EVENT: &str = "SELECT STATUS FROM information_schema.EVENTS WHERE EVENT_SCHEMA = '{}'";

/// Places orders until it is stopped or refused, and returns those that were acknowledged.
async fn place_orders(mut conn: Conn, call: String, stop: Arc<AtomicBool>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let item = format!("order {}", acknowledged.len());
        if conn.query_drop(format!("{call}('{item}')")).await.is_err() {
            break;
        }
        acknowledged.push(item);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    acknowledged
}

fn as_application(standby: &Standby, site: usize, sql: &str) {
    let sql = standby.sites.expand(sql);
    let run = async { accounts::conn(standby.server(site), "app").await.query_drop(sql).await };
    standby.sites.runtime.block_on(run).unwrap();
}

/// Starts a command and kills it, or its peer, at a random moment. Then runs it to its end.
fn run_with_a_kill(standby: &mut Standby, site: usize, args: &[&str], (random, span_ms): (&mut Random, u64)) {
    let mut command = standby.command(site, args);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = std::io::BufReader::new(child.stdout.take().unwrap());
    // Each step prints a line, so this finds every step whatever the machine's speed.
    let mut printed = String::new();
    for _ in 0..random.below(9) {
        std::io::BufRead::read_line(&mut output, &mut printed).unwrap();
    }
    std::thread::sleep(Duration::from_millis(random.below(span_ms)));
    let kills_peer = random.below(2) == 0;
    println!(
        "killing the {} of {args:?} after:\n{printed}",
        if kills_peer { "peer" } else { "process" }
    );
    if kills_peer {
        standby.sites.peers.members[site].restart(None);
    }
    drop(child.kill());
    child.wait().unwrap();
    if kills_peer && site == OLD {
        standby.sites.peers.await_members(2);
    }
    standby.run(site, args);
}

/// `PROMOTION_SEED` chooses how the site is lost, and when the commands are killed.
fn lose_a_site_and_return(series: [&str; 2], switch_flags: &[&str]) {
    let seed = std::env::var("PROMOTION_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("PROMOTION_SEED={seed}");
    let mut random = Random(seed);
    let mut standby = Standby::new("lost", series);
    standby.sites.on_source(&PROGRAMS[1..]);
    standby
        .sites
        .on_source(&["CREATE TABLE {}.visits (id INT PRIMARY KEY, n INT) SELECT 1 AS id, 0 AS n"]);
    standby.start_job("accounts = true\n", &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let conn = standby.sites.runtime.block_on(accounts::conn(standby.server(OLD), "app"));
    let call = standby.sites.expand("CALL {}.place");
    let orders = standby.sites.runtime.spawn(place_orders(conn, call, Arc::clone(&stop)));
    standby.sites.on_source(&PROGRAMS[..1]);
    standby.await_objects("shop", "1 view, 1 procedure, 1 trigger, 1 event");
    standby.assert_refused(NEW, &PROMOTE, "peer switch shop");

    standby.sites.set_cut(true);
    as_application(&standby, OLD, "CALL {}.place('never arrived')");
    let is_killed = random.below(2) == 0;
    if is_killed {
        standby.sites.peers.members[OLD].kill();
        standby.server(OLD).kill();
    }
    run_with_a_kill(&mut standby, NEW, &PROMOTE, (&mut random, 100));
    as_application(&standby, NEW, "CALL {}.place('after the promotion')");
    let sites = &standby.sites;
    assert_eq!(
        sites.site_text(NEW, "SELECT COUNT(*) FROM {}.audit WHERE item LIKE 'after%'"),
        "1"
    );
    assert_eq!(sites.site_text(NEW, EVENT), "ENABLED");
    let progress = "SELECT MAX(commit_seq) FROM peer_meta.progress WHERE job = 'shop'";
    let last_commit = sites.site_text(NEW, progress);

    if is_killed {
        servers::start_again("old", &[]);
        standby.sites.peers.members[OLD].restart(None);
    }
    standby.sites.set_cut(false);
    standby.await_status(OLD, "shop", "the old site knows", |status| {
        status["problem"]["code"] == "PEER2074"
    });
    standby.sites.peers.await_members(2);
    standby.assert_refused(OLD, &["resume", "shop"], "never runs again");
    let mut conn = standby.sites.runtime.block_on(accounts::conn(standby.server(NEW), "app"));
    let (visit, is_over) = (standby.sites.expand("UPDATE {}.visits SET n = n + 1"), Arc::clone(&stop));
    let visits = standby.sites.runtime.spawn(async move {
        while !is_over.load(Ordering::Relaxed) {
            conn.query_drop(&visit).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    run_with_a_kill(&mut standby, OLD, &["rejoin", "shop"], (&mut random, 300));
    stop.store(true, Ordering::Relaxed);
    let sites = &standby.sites;
    sites.runtime.block_on(visits).unwrap();
    let acknowledged = sites.runtime.block_on(orders).unwrap();
    as_application(&standby, NEW, "CALL {}.place('after the return')");
    sites.await_site_equal(&standby.server(NEW));
    assert_eq!(sites.site_text(NEW, progress), last_commit);
    assert_eq!(sites.site_text(OLD, EVENT), "DISABLED");

    let items = sites.expand("SELECT item FROM {}.items");
    let present: Vec<String> = (sites.runtime).block_on(async { standby.server(NEW).conn().await.query(items).await.unwrap() });
    let saved = standby.saved("transactions.jsonl");
    let saved = saved.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let saved = saved.filter_map(|line| Some(line["after"]["item"].as_str()?.to_owned()));
    let known: BTreeSet<String> = saved.chain(present).collect();
    assert!(known.contains("never arrived"));
    let lost: Vec<_> = acknowledged.iter().filter(|item| !known.contains(*item)).collect();
    assert!(!acknowledged.is_empty() && lost.is_empty(), "{lost:?}");

    standby.run(NEW, &[&["switch", "shop-back", "--prepare=source"], switch_flags].concat());
    standby.run(OLD, &[&["switch", "shop-back", "--prepare=target"], switch_flags].concat());
    standby.run(OLD, &[&["switch", "shop-back"], switch_flags].concat());
    as_application(&standby, OLD, "CALL {}.place('home again')");
    standby.await_text(NEW, "SELECT COUNT(*) FROM {}.audit WHERE item = 'home again'", "1");
    assert_eq!(
        [sites.site_text(OLD, EVENT), sites.site_text(NEW, EVENT)],
        ["ENABLED", "DISABLED"]
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p19_no_acknowledged_write_is_lost_from_8_0_to_9_7() {
    lose_a_site_and_return(["8.0", "9.7"], &[]);
}

#[test]
#[ignore = "needs MariaDB"]
fn p19_no_acknowledged_write_is_lost_on_mariadb() {
    lose_a_site_and_return(["mariadb-11", "mariadb-11"], &["--wait-for-quiet"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p19_rows_are_saved_if_the_log_is_gone_and_only_the_difference_returns() {
    let standby = Standby::new("purged", ["8.0-nogtid", "8.4-nogtid"]);
    let sites = &standby.sites;
    sites.on_source(&[
        "CREATE TABLE {}.blobs (id INT PRIMARY KEY, content VARBINARY(1000))",
        "SET cte_max_recursion_depth = 100000",
        "INSERT INTO {}.blobs WITH RECURSIVE k (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM k WHERE n < 100000) SELECT n, RANDOM_BYTES(1000) FROM k",
    ]);
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    let link_bytes = || sites.links.iter().map(|link| link.bytes_out()).sum::<u64>();
    let copy_bytes = link_bytes();
    sites.set_cut(true);
    sites.on_source(&[
        "INSERT INTO {}.orders (item) VALUES ('purged')",
        "UPDATE {}.blobs SET content = 'old' WHERE id % 1000 = 0",
        "SET sql_log_bin = 0",
        "INSERT INTO {}.orders (item) VALUES ('unlogged')",
    ]);
    sites.purge_source_logs();
    let began = Instant::now();
    standby.run(NEW, &PROMOTE);
    println!("the promotion took {:?}", began.elapsed());
    sites.on_site(
        NEW,
        &[
            "UPDATE {}.blobs SET content = 'new' WHERE id % 1000 = 1",
            "CREATE TABLE {}.later (id INT PRIMARY KEY) SELECT 1 AS id",
        ],
    );
    standby.reconnect();
    let before = link_bytes();
    assert!(standby.run(OLD, &["rejoin", "shop"]).contains("has purged"));
    let return_bytes = link_bytes() - before;
    println!("the copy sent {copy_bytes} bytes, and the return {return_bytes}");
    assert!(copy_bytes > 100_000_000 && return_bytes * 20 < copy_bytes);
    let rows = standby.saved("rows.jsonl");
    assert!(rows.contains("\"purged\"") && rows.contains("\"unlogged\""), "{rows}");
    sites.await_site_equal(&standby.server(NEW));
}

#[test]
#[ignore = "needs MySQL"]
fn promotion_refuses_changed_objects_and_unknown_definers_before_it_fences_the_job() {
    let standby = Standby::new("forged", ["5.7", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&PROGRAMS);
    standby.start_job("", &[]);
    standby.await_objects("shop", "stored for a takeover: 1 view, 1 procedure, 1 trigger, 1 event");
    standby.await_objects("shop", "may need --allow-stronger-definers");
    let stored = sites.site_text(
        NEW,
        "SELECT GROUP_CONCAT(FROM_BASE64(content) LIKE '%audited%') FROM peer_meta.stored_object",
    );
    assert!(!stored.contains('1'), "{stored}");
    sites.set_cut(true);
    standby.assert_refused(NEW, &PROMOTE, "its definer app@% does not exist on the target");
    let password = accounts::PASSWORD.replace('\'', "''");
    sites.on_site(
        NEW,
        &[
            &format!("CREATE USER app IDENTIFIED BY '{password}'"),
            "GRANT ALL ON {}.* TO app",
        ],
    );
    standby.assert_refused(NEW, &PROMOTE, "--allow-stronger-definers");
    let promote = [&PROMOTE[..], &["--allow-stronger-definers"]].concat();
    standby.assert_refused(
        NEW,
        &["promote", "shop", "--allow-stronger-definers"],
        "A cut link looks the same",
    );
    sites.on_site(NEW, &["UPDATE peer_meta.stored_object SET content = REVERSE(content)"]);
    standby.assert_refused(NEW, &promote, "have been changed or deleted");
    sites.on_site(NEW, &["UPDATE peer_meta.stored_object SET content = REVERSE(content)"]);
    assert!(sites.peers.members[NEW].status("shop").unwrap()["promotion"].is_null());

    let text = standby.run(NEW, &promote);
    assert!(text.contains("every transaction that the source committed up to"), "{text}");
    as_application(&standby, NEW, "CALL {}.place('second')");
    assert_eq!(sites.site_text(NEW, "SELECT COUNT(*) FROM {}.audit"), "2");
    assert!(standby.run(NEW, &promote).contains("already been promoted"));
}

#[test]
#[ignore = "needs MySQL"]
fn prepared_old_source_is_made_read_only_and_its_late_statements_are_saved() {
    let standby = Standby::new("demoted", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&PROGRAMS);
    standby.start_job("accounts = true\n", &[]);
    standby.run(OLD, &["switch", "shop", "--prepare=source"]);
    standby.run(NEW, &["switch", "shop", "--prepare=target"]);
    standby.await_objects("shop", "1 trigger");
    sites.set_cut(true);
    sites.on_source(&[
        "ALTER DEFINER = app VIEW {}.items AS SELECT 'late' AS item",
        "CREATE TABLE {}.late (id INT PRIMARY KEY)",
        "INSERT INTO {}.late VALUES (4711)",
        "ALTER TABLE {}.audit ADD late INT DEFAULT 1",
    ]);
    standby.run(NEW, &PROMOTE);
    sites.on_site(NEW, &["ALTER TABLE {}.orders ADD note TEXT"]);
    sites.set_cut(false);
    standby.await_text(OLD, "SELECT @@super_read_only", "1");
    until("the alert", || {
        sites.cli(&["alerts"]).to_string().contains("PEER2074").then_some(())
    });
    sites.peers.await_members(2);
    let drop = "SET foreign_key_checks = 0; DROP TABLE `{}`.`audit`";
    standby.assert_refused(OLD, &["rejoin", "shop"], &sites.expand(drop));
    sites.on_source(&["CREATE DATABASE {}_old", drop]);
    assert!(standby.run(OLD, &["rejoin", "shop"]).contains(".late alone"));
    let saved = standby.saved("transactions.jsonl");
    assert!(
        ["'late' AS item", "CREATE TABLE", "4711"]
            .iter()
            .all(|text| saved.contains(text)),
        "{saved}"
    );
    assert!(standby.saved("programs.jsonl").contains("TRIGGER `audited`"));
    as_application(&standby, NEW, "CALL {}.place('second')");
    standby.await_text(OLD, "SELECT GROUP_CONCAT(item ORDER BY item) FROM {}.items", "first,second");
    assert_eq!(sites.site_text(OLD, "SELECT COUNT(note) FROM {}.orders"), "0");
    standby.await_status(OLD, "shop", "nothing needs attention", |status| status["health"] == "ok");
    standby.assert_refused(OLD, &["switch", "shop-back", "--check"], "only the target has");
    sites.on_source(&["RENAME TABLE {}.late TO {}_old.late"]);
    standby.run(OLD, &["switch", "shop-back", "--prepare=target"]);
    standby.run(OLD, &["switch", "shop-back"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p19_jobs_between_the_same_servers_are_all_stopped_before_one_is_promoted() {
    let standby = Standby::new("parallel", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&[
        "CREATE DATABASE {}_crm",
        "CREATE TABLE {}_crm.notes (id INT PRIMARY KEY)",
        "GRANT ALL ON {}_crm.* TO app",
    ]);
    standby.start_job("accounts = true\n", &[]);
    standby.start_edited_job("crm", "{}_crm", |text| text + "accounts = true\n", &[]);
    for job in ["shop", "crm"] {
        standby.await_objects(job, "1 account");
    }
    assert!(standby.run(NEW, &["promote", "shop", "--check"]).contains("afterwards: crm"));
    sites.set_cut(true);
    sites.on_source(&["INSERT INTO {}_crm.notes VALUES (1)"]);
    standby.assert_refused(NEW, &PROMOTE, "peer stop crm --fence");
    standby.run(NEW, &["stop", "crm", "--fence"]);
    standby.run(NEW, &PROMOTE);
    standby.run(NEW, &["promote", "crm", "--yes"]);
    as_application(&standby, NEW, "INSERT INTO {}.orders (item) VALUES ('new')");
    as_application(&standby, NEW, "INSERT INTO {}_crm.notes VALUES (2)");

    standby.reconnect();
    for job in ["shop", "crm"] {
        standby.run(OLD, &["rejoin", job]);
    }
    standby.await_text(OLD, "SELECT GROUP_CONCAT(id) FROM {}_crm.notes", "2");
    standby.await_text(OLD, "SELECT GROUP_CONCAT(item) FROM {}.orders", "new");
    assert!(standby.saved("crm-transactions.jsonl").contains(r#""after":{"id":1}"#));
}

#[test]
#[ignore = "needs MySQL"]
fn p9_promotion_names_the_transactions_that_were_skipped() {
    let standby = Standby::new("skipped", ["8.4", "8.4"]);
    let sites = &standby.sites;
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    sites.on_site(NEW, &["INSERT INTO {}.audit VALUES ('both')"]);
    sites.on_source(&["INSERT INTO {}.audit VALUES ('both'), ('skipped')"]);
    let executed = sites.runtime.block_on(standby.server(OLD).executed()).to_string();
    let gtid = executed.replace(":1-", ":");
    standby.await_status(NEW, "shop", "it has stopped", |status| !status["failure"].is_null());
    standby.run(NEW, &["skip", "shop", &gtid, "--reason", "test"]);
    let text = standby.run(NEW, &["promote", "shop", "--check"]);
    assert!(
        text.contains(&format!("except for what `peer skip` has left out ({gtid})")),
        "{text}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn promotion_abandons_a_switch_that_the_lost_site_has_begun() {
    let standby = Standby::new("abandoned", ["8.4", "8.4"]);
    let sites = &standby.sites;
    standby.start_job("", &[]);
    standby.run(OLD, &["switch", "shop", "--prepare=source"]);
    standby.run(NEW, &["switch", "shop", "--prepare=target"]);
    standby.await_objects("shop", "as of");
    let hook = "until [ -e promoted ]; do sleep 0.1; done";
    let mut switch = standby.command(OLD, &["switch", "shop", "--exec-before", hook]);
    let switch = switch.stderr(Stdio::piped()).spawn().unwrap();
    standby.await_status(NEW, "shop", "the switch waits", |status| status["switch"] == "ready");
    sites.set_cut(true);
    standby.run(NEW, &PROMOTE);
    sites.on_site(NEW, &["INSERT INTO {}.orders (item) VALUES ('new')"]);
    standby.reconnect();
    std::fs::write(standby.home.path().join("promoted"), "").unwrap();
    let refusal = String::from_utf8(switch.wait_with_output().unwrap().stderr).unwrap();
    assert!(refusal.contains("already committed or aborted"), "{refusal}");
    standby.run(OLD, &["rejoin", "shop"]);
    standby.await_text(OLD, "SELECT GROUP_CONCAT(item) FROM {}.orders", "new");
    standby.run(OLD, &["switch", "shop-back", "--prepare=target"]);
    standby.run(OLD, &["switch", "shop-back"]);
    standby.await_status(OLD, "shop", "it has no switch", |status| status["switch"].is_null());
}
