//! `peer switch` from MySQL 8.0 to a newer server in another site and back, under an application that writes all the time.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::accounts;
use crate::support::servers::Server;
use crate::support::sites::Sites;
use crate::support::wait::until;
use crate::whole_servers::RestoreWritable;

const READ_ONLY: u16 = 1290;

/// Starts job `0-1` with accounts of its own, which get what `peer grants` prints for it. Its target is closed to applications.
fn ready(sites: &Sites, for_objects: bool) {
    let (file, base) = (sites.file_with((0, ""), (1, ""), ""), &sites.bed.schema.base);
    std::fs::write(
        &file,
        std::fs::read_to_string(&file)
            .unwrap()
            .replace("job_source", &format!("{base:.30}_s"))
            .replace("job_target", &format!("{base:.30}_t")),
    )
    .unwrap();
    let grant = |args: &[&str]| {
        let printed = sites.ask(args);
        for (site, side) in ["source", "target"].into_iter().enumerate() {
            let statements = printed[side]["statements"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|statement| statement["need"] != "check_only");
            for sql in statements
                .map(|statement| statement["sql"].as_str().unwrap())
                .filter(|sql| for_objects || !sql.contains("GRANT ALL"))
            {
                sites.write(site, &[&sql.replace('…', &accounts::PASSWORD.replace('\'', "''"))]);
            }
        }
    };
    grant(&["grants", &file]);
    sites.start(&file);
    assert!(
        sites
            .refusal(&["switch", "0-1", "--check"])
            .contains("peer grants 0-1 --switch")
    );
    grant(&["grants", "0-1", "--switch"]);
    sites.write(1, &["SET GLOBAL read_only = ON"]);
}

fn add_application(sites: &Sites, site: usize, name: &str) {
    let password = accounts::PASSWORD.replace('\'', "''");
    sites.write(
        site,
        &[
            &format!("DROP USER IF EXISTS {name}"),
            &format!("CREATE USER {name} IDENTIFIED BY '{password}'"),
            &format!("GRANT ALL ON {{}}.* TO {name}"),
        ],
    );
}

/// Inserts on `from` until that is read-only, and then on `to` as soon as that lets it. Returns its rows, and the longest time without a commit.
async fn application(from: Server, to: Server, insert: String) -> (u64, Duration) {
    let mut conns = [accounts::conn(from, "shop").await, accounts::conn(to, "shop").await];
    let (mut at, mut rows, mut gap, mut last) = (0, [0, 0], Duration::ZERO, Instant::now());
    while rows[1] < 10 {
        match conns[at].query_drop(&insert).await {
            Ok(()) => (rows[at], gap, last) = (rows[at] + 1, gap.max(last.elapsed()), Instant::now()),
            Err(mysql_async::Error::Server(error)) if error.code == READ_ONLY => at = 1 - at,
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    (rows[0] + rows[1], gap)
}

/// Keeps a switch from deciding: the job counts as up to date, and yet it cannot get this transaction.
fn stall(sites: &Sites) {
    sites.write(
        0,
        &[
            "XA START 'held'",
            "INSERT INTO {}.t VALUES (1, 'a')",
            "XA END 'held'",
            "XA PREPARE 'held'",
        ],
    );
}

fn release(sites: &Sites) {
    sites.write(0, &["SET GLOBAL super_read_only = OFF", "XA COMMIT 'held'"]);
}

/// Starts a switch, and returns its command when the writes are held.
fn holding(sites: &Sites, flags: &[&str]) -> Child {
    let mut command = sites
        .bed
        .cluster
        .any()
        .command(&["switch", "0-1", "--no-verify", "--timeout", "2m"]);
    let child = command
        .args(flags)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until("writes are held", Duration::from_secs(60), || {
        (closed(sites) == "11").then_some(())
    });
    child
}

fn closed(sites: &Sites) -> String {
    sites.text(0, "SELECT @@read_only") + &sites.text(1, "SELECT @@read_only")
}

fn await_switch(sites: &Sites, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    until(what, Duration::from_secs(120), || {
        sites
            .bed
            .cluster
            .any()
            .json(&["switch", "0-1", "--show"])
            .ok()
            .filter(&is_wanted)
    })
}

#[test]
fn p1_applications_move_to_a_newer_server_and_back_and_no_write_is_lost() {
    let _restore = RestoreWritable;
    let sites = Sites::apart("switch");
    sites.write(0, &["ALTER TABLE {}.t MODIFY id INT AUTO_INCREMENT"]);
    (0..2).for_each(|site| add_application(&sites, site, "shop"));
    ready(&sites, false);
    assert!(
        sites
            .ask(&["switch", "0-1", "--dry-run"])
            .to_string()
            .contains("Would submit the way back")
    );
    sites.write(1, &["INSERT INTO {}.marks VALUES (1, 'stray')"]);
    assert!(sites.refusal(&["switch", "0-1"]).contains("1 rows differ"));
    sites.write(1, &["DELETE FROM {}.marks"]);
    let mut written = 0;
    for (job, from, expected) in [("0-1", 0, "10"), ("0-1-back", 1, "01")] {
        let insert = sites.bed.filled("INSERT INTO {}.t (v) VALUES ('order')");
        let writing = sites
            .bed
            .runtime
            .spawn(application(sites.servers[from], sites.servers[1 - from], insert));
        let switched = sites.ask(&["switch", job]);
        let (rows, gap) = sites.bed.runtime.block_on(writing).unwrap();
        println!("{switched:#}\nthe application could not write for {} ms", gap.as_millis());
        assert!(sites.refusal(&["resume", job]).contains("PEER2071"));
        written += rows;
        sites.await_equal(&sites.servers[1]);
        assert_eq!(
            (closed(&sites), sites.text(0, "SELECT COUNT(*) FROM {}.t")),
            (expected.to_owned(), written.to_string())
        );
    }
}

#[test]
fn objects_are_listed_and_carried_with_their_definers_and_run_on_one_side_only() {
    let _restore = RestoreWritable;
    let sites = Sites::new("objects", None);
    add_application(&sites, 0, "owner");
    sites.write(1, &["DROP USER IF EXISTS owner"]);
    sites.write(0, &[
        // These differ between the versions.
        "GRANT ALL ON *.* TO owner",
        "CREATE DEFINER = owner FUNCTION {}.quoted(v TEXT) RETURNS TEXT DETERMINISTIC RETURN CONCAT('it''s ', v)",
        "CREATE DEFINER = owner VIEW {}.inner_view AS SELECT {}.quoted(v) AS v FROM {}.bag",
        "CREATE DEFINER = owner VIEW {}.a_view AS SELECT v FROM {}.inner_view",
        "CREATE DEFINER = owner TRIGGER {}.logged AFTER INSERT ON {}.t FOR EACH ROW BEGIN DO 1; INSERT INTO bag VALUES (NEW.id, NEW.v); END",
        "CREATE DEFINER = owner EVENT {}.nightly ON SCHEDULE EVERY 1 DAY DO DO 1",
    ]);
    ready(&sites, true);
    let listed = sites.refusal(&["switch", "0-1", "--check"]);
    assert!(
        ["account owner@%", "function", "view", "trigger", "event"]
            .iter()
            .all(|what| listed.contains(&format!("lacks {what}"))),
        "{listed}"
    );
    let is_before_9 = |site: usize| sites.bed.runtime.block_on(sites.servers[site].is_before_9());
    if is_before_9(0) && !is_before_9(1) {
        sites.write(
            0,
            &[
                "CREATE USER legacy IDENTIFIED WITH mysql_native_password",
                "GRANT SELECT ON {}.t TO legacy",
            ],
        );
        let refusal = sites.refusal(&["switch", "0-1", "--check", "--objects"]);
        assert!(refusal.contains("mysql_native_password of account legacy"), "{refusal}");
        sites.write(0, &["DROP USER legacy"]);
    }
    // SHOW CREATE turns these two bytes into a backslash, and so the second string into a statement.
    sites.bed.runtime.block_on(async {
        let mut conn = sites.servers[0].conn().await;
        conn.query_drop(sites.bed.filled("USE {}; SET NAMES sjis")).await.unwrap();
        conn.query_drop(&b"CREATE PROCEDURE p() SELECT 'a\x81\x5F', '; INSERT INTO marks (id) VALUES (1); -- '"[..])
            .await
            .unwrap();
    });
    assert!(sites.refusal(&["switch", "0-1", "--objects"]).contains("error 1064"));
    assert_eq!(sites.text(1, "SELECT COUNT(*) FROM {}.marks"), "0");
    sites.write(0, &["DROP PROCEDURE {}.p"]);
    for (job, to, seen) in [("0-1", 1, "it's 1"), ("0-1-back", 0, "it's 0,it's 1")] {
        sites.ask(&["switch", job, "--objects"]);
        let insert = sites.bed.filled(&format!("INSERT INTO {{}}.t VALUES ({to}, {to})"));
        sites.bed.runtime.block_on(async {
            accounts::conn(sites.servers[to], "owner")
                .await
                .query_drop(insert)
                .await
                .unwrap()
        });
        until("the way back brings the trigger's row once", Duration::from_secs(60), || {
            (sites.text(1 - to, "SELECT GROUP_CONCAT(v ORDER BY v) FROM {}.a_view") == seen).then_some(())
        });
        let event = |site| {
            sites.text(
                site,
                "SELECT CONCAT(DEFINER, STATUS) FROM information_schema.EVENTS WHERE EVENT_SCHEMA = '{}'",
            )
        };
        assert_eq!([event(to), event(1 - to)], ["owner@%ENABLED", "owner@%DISABLED"]);
    }
}

#[test]
fn p3_a_switch_gives_the_source_back_when_its_time_is_up_and_outlives_its_peer() {
    let _restore = RestoreWritable;
    let mut sites = Sites::new("switch_kill", None);
    ready(&sites, false);
    stall(&sites);
    assert!(
        sites
            .refusal(&["switch", "0-1", "--no-verify", "--timeout", "1s"])
            .contains("\"aborted\"")
    );
    assert_eq!(closed(&sites), "01");

    sites.bed.cluster.add("two", "dc1", &[]);
    sites.bed.cluster.await_members(2);
    let mut command = holding(&sites, &[]);
    assert!(sites.refusal(&["purge", "0-1", "--yes"]).contains("PEER2071"));
    sites.bed.cluster.peer_mut("one").kill();
    drop((command.kill(), command.wait()));
    release(&sites);
    await_switch(&sites, "the other peer ends the switch", |switch| switch["phase"] == "done");
    assert_eq!(
        (closed(&sites), sites.text(1, "SELECT v FROM {}.t")),
        ("10".to_owned(), "a".to_owned())
    );
}

#[test]
fn p3_a_switch_whose_peer_is_killed_after_the_decision_goes_forward() {
    let _restore = RestoreWritable;
    let mut sites = Sites::new("switch_late", None);
    sites.write(0, &["CREATE TRIGGER {}.logged AFTER INSERT ON {}.t FOR EACH ROW DO 1"]);
    ready(&sites, true);
    // A reader keeps the trigger from being made. One that comes early ends the switch in time.
    let reader = sites.bed.read_on_target("t");
    assert!(sites.refusal(&["switch", "0-1", "--objects"]).contains("No write was held"));
    drop(reader);
    stall(&sites);
    let mut command = holding(&sites, &["--objects"]);
    sites.bed.cluster.kill_all();
    let reader = sites.bed.read_on_target("t");
    release(&sites);
    sites.bed.cluster.restart_all();
    await_switch(&sites, "it is decided", |switch| switch["phase"] == "committed");
    assert!(sites.refusal(&["switch", "0-1", "--abort"]).contains("is decided"));
    assert_eq!(closed(&sites), "11");
    sites.bed.cluster.restart_all();
    drop(reader);
    assert!(command.wait().unwrap().success());
    assert_eq!(closed(&sites), "10");
}

#[test]
fn p1_a_peer_that_has_missed_the_switch_does_not_run_the_old_job() {
    let _restore = RestoreWritable;
    let mut sites = Sites::new("switch_missed", None);
    ready(&sites, false);
    let late = sites.bed.cluster.add("late", "dc1", &[]);
    until("it knows the job", Duration::from_secs(60), || {
        late.json(&["status", "0-1"]).ok()
    });
    sites.bed.cluster.peer_mut("late").terminate();
    sites.ask(&["switch", "0-1"]);
    sites.write(1, &["INSERT INTO {}.bag VALUES (1, 'once')"]);
    sites.await_equal(&sites.servers[1]);
    sites.bed.cluster.kill_all();
    sites.bed.cluster.peer_mut("late").restart(None);
    until("the target refuses it", Duration::from_secs(90), || {
        sites.bed.cluster.any().log().contains("by `peer switch`").then_some(())
    });
    assert_eq!(sites.text(1, "SELECT COUNT(*) FROM {}.bag"), "1");
}
