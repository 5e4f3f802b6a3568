//! `peer switch` from MySQL 8.0 to a newer server in another site and back, under an application that writes all the time.

use std::collections::BTreeSet;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use serde_json::Value;

use crate::advice::printed_fix::PrintedFix;
use crate::support::cluster::{LockGuard, TestCluster};
use crate::support::servers::{self, RestoreWritable, Server};
use crate::support::wait::until;
use crate::support::{accounts, guard};

const READ_ONLY: u16 = 1290;

fn prepare_switch(sites: &TestCluster, for_objects: bool) {
    prepare_switch_with(sites, sites.site_job_file_with((0, ""), (1, ""), ""), for_objects);
}

/// Starts job `0-1` with accounts of its own, which get what `peer grants` prints for it. Its target is closed to applications.
fn prepare_switch_with(sites: &TestCluster, file: String, for_objects: bool) {
    let base = &sites.schema.base;
    std::fs::write(
        &file,
        std::fs::read_to_string(&file)
            .unwrap()
            .replace("job_source", &format!("{base:.30}_s"))
            .replace("job_target", &format!("{base:.30}_t")),
    )
    .unwrap();
    let grant = |args: &[&str]| {
        let printed = sites.cli(args);
        for (site, side) in ["source", "target"].into_iter().enumerate() {
            let dialect = sites.runtime.block_on(sites.servers[site].dialect());
            let class = match &sites.servers[site].series()[..3] {
                "5.7" => "mysql-5.7",
                "8.0" => "mysql-8.0",
                _ => "mysql-8.2",
            };
            let statements = printed[side]["statements"].as_array().unwrap().iter().filter(|statement| {
                statement["need"] != "check_only"
                    && statement["servers"]
                        .as_array()
                        .is_none_or(|servers| servers.contains(&class.into()))
                    && (for_objects || !statement["reason"].to_string().contains("only for --objects"))
            });
            for sql in statements.map(|statement| statement["sql"].as_str().unwrap()) {
                assert!(!sql.contains("GRANT ALL"), "{sql}");
                if accounts::applies_to(sql, dialect) {
                    sites.on_site(
                        site,
                        &[&sql.replace("<password>", &format!("'{}'", accounts::PASSWORD.replace('\'', "''")))],
                    );
                }
            }
        }
    };
    grant(&["grants", &file]);
    sites.on_site(1, &["SET GLOBAL read_only = ON"]);
    sites.start_job_from(&file);
    sites.assert_refused(&["switch", "0-1", "--check"], "peer switch 0-1 --prepare");
    grant(&["grants", "0-1", "--switch"]);
}

fn add_application(sites: &TestCluster, site: usize, name: &str) {
    let password = accounts::PASSWORD.replace('\'', "''");
    sites.on_site(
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

/// Starts a switch whose job then cannot apply the last write until the lock is dropped. Returns when its hook has ended.
fn start_stalled_switch(sites: &TestCluster, flags: &[&str]) -> (Child, LockGuard) {
    let signal = guard::folder().join("hook");
    let hook = format!("touch {0}; while [ -e {0} ]; do sleep 0.05; done", signal.display());
    let mut command = sites
        .peers
        .any()
        .command(&["switch", "0-1", "--no-verify", "--exec-before", &hook]);
    let child = command.args(flags).spawn().unwrap();
    until("the hook runs", || signal.exists().then_some(()));
    let lock = sites.locked("BEGIN; INSERT INTO {}.marks VALUES (1, 'in the way')");
    sites.on_site(0, &["DELETE FROM {}.marks", "INSERT INTO {}.marks VALUES (1, 'last')"]);
    std::fs::remove_file(signal).unwrap();
    (child, lock)
}

/// The same, and returns when the writes are held.
fn holding(sites: &TestCluster, flags: &[&str]) -> (Child, LockGuard) {
    let stalled = start_stalled_switch(sites, &[flags, &["--timeout", "2m"]].concat());
    until("writes are held", || (closed(sites) == "11").then_some(()));
    stalled
}

fn closed(sites: &TestCluster) -> String {
    sites.site_text(0, "SELECT @@read_only") + &sites.site_text(1, "SELECT @@read_only")
}

fn await_switch(sites: &TestCluster, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    until(what, || {
        sites.peers.any().json(&["switch", "0-1", "--show"]).ok().filter(&is_wanted)
    })
}

#[test]
#[ignore = "needs MySQL"]
fn p1_switch_and_failback_lose_no_writes() {
    let _restore = RestoreWritable;
    switch_and_fail_back();
}

/// docs/guides/tutorials.md, "From MySQL 5.7 to 8.4, with failback".
#[test]
#[ignore = "needs MySQL"]
fn p1_switch_and_failback_work_from_5_7_without_gtids() {
    servers::use_pair("5.7-nogtid", "8.4");
    switch_and_fail_back();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_switch_and_failback_work_to_8_4_without_gtids() {
    servers::use_pair("5.7", "8.4-nogtid");
    switch_and_fail_back();
}

#[test]
#[ignore = "needs MySQL"]
fn switch_succeeds_while_statements_contain_an_emoji() {
    servers::use_pair("9.7", "9.7");
    let sites = TestCluster::builder("emoji").site_tables().one_peer().build();
    for (site, server) in sites.servers.iter().enumerate() {
        add_application(&sites, site, "shop");
        let application = sites.runtime.block_on(accounts::conn(*server, "shop"));
        sites.runtime.block_on(server.start_statement_with_emoji_on(application));
    }
    prepare_switch(&sites, false);

    let source = sites.servers[0];
    let administrator = sites.runtime.block_on(source.start_statement_with_emoji());
    sites.assert_refused(&["switch", "0-1"], "read_only does not stop root");
    sites.on_site(0, &[&format!("KILL {administrator}")]);
    until("the administrator's session ends", || {
        let sessions = source.sessions(|process| process.id == administrator);
        sites.runtime.block_on(sessions).is_empty().then_some(())
    });

    // Without the Performance Schema, the server cannot show that the open transaction has written nothing.
    sites.assert_refused(&["switch", "0-1", "--wait-for-quiet", "--timeout", "4s"], "open transaction");
    sites.cli(&["switch", "0-1"]);
    sites.on_site(1, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    sites.await_site_equal(&sites.servers[1]);
}

#[test]
#[ignore = "needs MySQL"]
fn switch_migrates_a_mysql_5_7_trigger() {
    servers::use_pair("5.7", "8.4");
    let sites = TestCluster::builder("trigger").site_tables().peer_per_site().build();
    sites.on_site(
        0,
        &[
            "SET sql_mode = 'NO_AUTO_CREATE_USER'",
            "create trigger {}.loud before insert on {}.t for each row set new.v = upper(new.v)",
        ],
    );
    sites.on_site(1, &["SET GLOBAL log_bin_trust_function_creators = ON"]);
    prepare_switch(&sites, true);
    sites.cli(&["switch", "0-1", "--objects"]);
    sites.on_site(1, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    sites.await_site_equal(&sites.servers[1]);
    assert_eq!(sites.site_text(0, "SELECT v FROM {}.t"), "A");
}

fn switch_and_fail_back() {
    let sites = TestCluster::builder("switch").site_tables().peer_per_site().build();
    sites.on_site(0, &["ALTER TABLE {}.t MODIFY id INT AUTO_INCREMENT"]);
    (0..2).for_each(|site| add_application(&sites, site, "shop"));
    prepare_switch(&sites, false);
    assert!(
        sites
            .cli(&["switch", "0-1", "--dry-run"])
            .to_string()
            .contains("Would submit the failback job")
    );
    sites.on_site(1, &["INSERT INTO {}.marks VALUES (1, 'stray')"]);
    sites.assert_refused(&["switch", "0-1"], "1 rows differ");
    sites.on_site(1, &["DELETE FROM {}.marks"]);
    let mut written = 0;
    for (job, from, expected) in [("0-1", 0, "10"), ("0-1-back", 1, "01")] {
        let insert = sites.expand("INSERT INTO {}.t (v) VALUES ('order')");
        let writing = sites
            .runtime
            .spawn(application(sites.servers[from], sites.servers[1 - from], insert));
        let switched = sites.cli(&["switch", job]);
        let (rows, gap) = sites.runtime.block_on(writing).unwrap();
        println!("{switched:#}\nthe application could not write for {} ms", gap.as_millis());
        sites.assert_refused(&["resume", job], "PEER2071");
        written += rows;
        sites.await_site_equal(&sites.servers[1]);
        assert_eq!(
            (closed(&sites), sites.site_text(0, "SELECT COUNT(*) FROM {}.t")),
            (expected.to_owned(), written.to_string())
        );
    }
    let log: String = sites.peers.members.iter().map(|peer| peer.log() + "\n").collect();
    let is_statement = |line: &str| line.contains("running SET ") && line.contains("read_only");
    assert!(log.lines().any(is_statement), "{log}");
}

#[test]
#[ignore = "needs MySQL"]
fn stored_objects_keep_their_definers_and_run_on_one_side_only() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("objects").site_tables().one_peer().build();
    add_application(&sites, 0, "owner");
    sites.on_site(1, &["DROP USER IF EXISTS owner"]);
    sites.on_site(0, &[
        "GRANT RELOAD, FILE ON *.* TO owner",
        "DROP USER IF EXISTS administrator",
        "CREATE USER administrator",
        "GRANT ALL ON *.* TO administrator",
        "CREATE DEFINER = owner FUNCTION {}.quoted(v TEXT) RETURNS TEXT DETERMINISTIC RETURN CONCAT('it''s ', v)",
        "CREATE DEFINER = owner VIEW {}.inner_view AS SELECT {}.quoted(v) AS v FROM {}.bag",
        "CREATE DEFINER = owner VIEW {}.a_view AS SELECT v FROM {}.inner_view",
        "CREATE DEFINER = owner TRIGGER {}.logged AFTER INSERT ON {}.t FOR EACH ROW BEGIN DO 1; INSERT INTO bag VALUES (NEW.id, NEW.v); END",
        "CREATE DEFINER = owner EVENT {}.nightly ON SCHEDULE EVERY 1 DAY DO DO 1",
    ]);
    prepare_switch(&sites, true);
    let listed = sites.refusal(&["switch", "0-1", "--check"]);
    assert!(
        ["account owner@%", "function", "view", "trigger", "event"]
            .iter()
            .all(|what| listed.contains(&format!("is missing {what}"))),
        "{listed}"
    );
    let is_before_9 = |site: usize| sites.runtime.block_on(sites.servers[site].is_before_9());
    if is_before_9(0) && !is_before_9(1) {
        sites.on_site(
            0,
            &[
                "CREATE USER legacy IDENTIFIED WITH mysql_native_password",
                "GRANT SELECT ON {}.t TO legacy",
            ],
        );
        let refusal = sites.refusal(&["switch", "0-1", "--check", "--objects"]);
        assert!(
            refusal.contains("account legacy@%: the target lacks its authentication plugin mysql_native_password"),
            "{refusal}"
        );
        sites.on_site(0, &["DROP USER legacy"]);
    }
    if !is_before_9(1) {
        sites.assert_refused(&["switch", "0-1", "--objects"], "log_bin_trust_function_creators = ON");
    }
    (0..2).for_each(|site| sites.on_site(site, &["SET GLOBAL log_bin_trust_function_creators = ON"]));
    // SHOW CREATE turns these two bytes into a backslash, and so the second string into a statement.
    sites.runtime.block_on(async {
        let mut conn = sites.servers[0].conn().await;
        conn.query_drop(sites.expand("USE {}; SET NAMES sjis")).await.unwrap();
        conn.query_drop(
            &b"CREATE PROCEDURE p() SQL SECURITY INVOKER SELECT 'a\x81\x5F', '; INSERT INTO marks (id) VALUES (1); -- '"[..],
        )
        .await
        .unwrap();
    });
    sites.assert_refused(&["switch", "0-1", "--objects"], "error 1064");
    assert_eq!(sites.site_text(1, "SELECT COUNT(*) FROM {}.marks"), "0");
    sites.on_site(0, &["DROP PROCEDURE {}.p"]);
    for (job, to, seen) in [("0-1", 1, "it's 1"), ("0-1-back", 0, "it's 0,it's 1")] {
        if to == 0 {
            // The first switch did not copy the global privileges of the trigger's definer.
            sites.assert_refused(&["switch", job, "--objects"], "FILE ON *.*");
            sites.assert_refused(&["switch", job, "--objects", "--check"], "--allow-stronger-definers");
            sites.cli(&["switch", job, "--objects", "--allow-stronger-definers"]);
        } else {
            sites.cli(&["switch", job, "--objects"]);
        }
        let insert = sites.expand(&format!("INSERT INTO {{}}.t VALUES ({to}, {to})"));
        sites.runtime.block_on(async {
            accounts::conn(sites.servers[to], "owner")
                .await
                .query_drop(insert)
                .await
                .unwrap()
        });
        until("the failback job brings the trigger's row once", || {
            (sites.site_text(1 - to, "SELECT GROUP_CONCAT(v ORDER BY v) FROM {}.a_view") == seen).then_some(())
        });
        let event = |site| {
            sites.site_text(
                site,
                "SELECT CONCAT(DEFINER, STATUS) FROM information_schema.EVENTS WHERE EVENT_SCHEMA = '{}'",
            )
        };
        assert_eq!([event(to), event(1 - to)], ["owner@%ENABLED", "owner@%DISABLED"]);
    }
    (0..2).for_each(|site| sites.on_site(site, &["SET GLOBAL log_bin_trust_function_creators = DEFAULT"]));
    let carried = "SELECT GROUP_CONCAT(user, File_priv) FROM mysql.user WHERE user IN ('owner', 'administrator')";
    assert_eq!(sites.site_text(1, carried), "ownerN");
}

#[test]
#[ignore = "needs MySQL"]
fn switch_of_a_whole_server_leaves_nothing_out_silently() {
    let [source, target] =
        [("8.0", "all-old"), ("8.4", "all-new")].map(|(series, name)| servers::start_series(series, name, &[]));
    let cluster = TestCluster::builder("all").tables(&["t"]).source(source).one_peer().build();
    cluster.on_source(&[
        "CREATE DATABASE reports",
        "CREATE VIEW reports.everything AS SELECT * FROM {}.t",
        "CREATE USER monitor",
        "GRANT PROCESS ON *.* TO monitor",
    ]);
    let home = tempfile::TempDir::new().unwrap();
    let run = |args: &[&str]| {
        let mut command = cluster.peers.any().command(args);
        command
            .current_dir(&home)
            .env("PEER_DATA_DIR", cluster.peers.any().data_dir())
            .env("HOME", home.path())
            .env_remove("XDG_CONFIG_HOME");
        let output = command.stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{args:?}: {text}");
        text
    };
    let [from, to] = [source, target].map(|server| format!("mysql://127.0.0.1:{}", server.port));
    run(&["init", &from, &to, "--name", "all"]);
    let file = home.path().join("all.toml");
    let rules = cluster.expand("[[tables]]\nschema = \"{}\"\n[[tables]]\nschema = \"reports\"\n");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + &rules).unwrap();
    run(&["grants", "all.toml", "--apply"]);
    run(&["submit", "all.toml", "--wait"]);
    let plan = run(&["switch", "all", "--objects", "--prepare"]);
    assert!(plan.contains("account monitor@%"), "{plan}");
    assert!(run(&["switch", "all", "--objects"]).contains("REVOKE ALL PRIVILEGES"));
    assert_eq!(
        cluster.text(&target, "SELECT CAST(COUNT(*) AS CHAR) FROM reports.everything"),
        "0"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn sessions_of_the_job_are_not_taken_for_a_local_account_of_the_same_name() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("namesake").site_tables().one_peer().build();
    let namesake = format!("{:.30}_s@localhost", sites.schema.base);
    prepare_switch(&sites, false);
    sites.on_site(
        0,
        &[&format!("CREATE USER {namesake}"), &format!("GRANT ALL ON *.* TO {namesake}")],
    );
    sites.cli(&["switch", "0-1", "--check"]);
    sites.on_site(0, &[&format!("DROP USER {namesake}")]);
}

#[test]
#[ignore = "needs MySQL"]
fn switch_refuses_existing_objects_that_differ_unless_they_are_excluded() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("differing").site_tables().one_peer().build();
    prepare_switch(&sites, true);
    for site in 0..2 {
        add_application(&sites, site, "clerk");
        sites.on_site(
            site,
            &["SET sql_mode = 'ANSI'", "CREATE DEFINER = clerk PROCEDURE {}.same() DO 1"],
        );
    }
    sites.on_site(0, &["CREATE DEFINER = clerk PROCEDURE {}.price() SELECT 1"]);
    sites.on_site(1, &["CREATE DEFINER = clerk PROCEDURE {}.price() SELECT 2"]);
    sites.on_site(1, &["REVOKE DELETE ON {}.* FROM clerk"]);
    let refusal = sites.refusal(&["switch", "0-1", "--objects"]);
    assert!(refusal.contains(".price") && refusal.contains("account clerk@%"), "{refusal}");
    assert!(!refusal.contains(".same"), "{refusal}");
    sites.assert_refused(
        &["switch", "0-1", "--objects", "--exclude", "procedure:a.b"],
        "matches nothing",
    );
    sites.on_site(
        0,
        &["CREATE DEFINER = clerk TRIGGER {}.audit AFTER INSERT ON {}.t FOR EACH ROW DO 1"],
    );
    sites.assert_refused(&["switch", "0-1", "--objects", "--exclude", "trigger:*"], "would drop it");
    sites.on_site(0, &["DROP TRIGGER {}.audit"]);
    let price = sites.expand("procedure:{}.price");
    assert!(refusal.contains(&format!("--exclude '{price}'")), "{refusal}");
    let excluding = ["switch", "0-1", "--objects", "--exclude", &price];
    sites.assert_refused(&excluding, "DELETE");
    for site in 0..2 {
        sites.on_site(
            site,
            &[
                "CREATE ROLE deleter",
                "GRANT DELETE ON {}.* TO deleter",
                "GRANT deleter TO clerk",
            ],
        );
    }
    sites.on_site(0, &["SET DEFAULT ROLE ALL TO clerk"]);
    sites.assert_refused(&excluding, "default roles");
    sites.on_site(1, &["SET DEFAULT ROLE ALL TO clerk"]);
    for (mode, definer, refusal) in [("''", "clerk", ".same"), ("'ANSI'", "nobody", ".same")] {
        let create = format!("CREATE DEFINER = {definer} PROCEDURE {{}}.same() DO 1");
        sites.on_site(1, &["DROP PROCEDURE {}.same", &format!("SET sql_mode = {mode}"), &create]);
        sites.assert_refused(&excluding, refusal);
    }
    sites.on_site(1, &["DROP PROCEDURE {}.same"]);
    sites.cli(&excluding);
    (0..2).for_each(|site| sites.on_site(site, &["DROP USER IF EXISTS clerk, deleter"]));
}

#[test]
#[ignore = "needs MySQL"]
fn switch_is_aborted_if_a_program_changes_after_its_check() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("latecomer").site_tables().one_peer().build();
    add_application(&sites, 0, "author");
    sites.on_site(
        0,
        &["CREATE DEFINER = author EVENT {}.nightly ON SCHEDULE EVERY 1 DAY DO DO 1"],
    );
    prepare_switch(&sites, true);
    sites.assert_refused(
        &["switch", "0-1", "--objects", "--exclude", "account:author@%"],
        "its definer author@% does not exist",
    );
    let signal = guard::folder().join("hook");
    let hook = format!("touch {0}; while [ -e {0} ]; do sleep 0.05; done", signal.display());
    for (site, side, change) in [
        (0, "source", "CREATE DEFINER = author PROCEDURE {}.late() DO 1"),
        (1, "target", "DROP PROCEDURE {}.late"),
        (0, "source", "ALTER DEFINER = author EVENT {}.nightly DISABLE"),
    ] {
        let mut command = sites
            .peers
            .any()
            .command(&["switch", "0-1", "--objects", "--exec-before", &hook]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        until("the hook runs", || signal.exists().then_some(()));
        sites.on_site(site, &[change]);
        std::fs::remove_file(&signal).unwrap();
        let errors = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
        assert_eq!(closed(&sites), "01", "{errors}");
        assert!(errors.contains(&format!("has changed on the {side}")), "{errors}");
    }
    sites.cli(&["switch", "0-1", "--objects"]);
    sites.on_site(1, &["CALL {}.late()"]);
    (0..2).for_each(|site| sites.on_site(site, &["DROP USER author"]));
}

#[test]
#[ignore = "needs MySQL"]
fn switch_refuses_a_definer_that_is_stronger_on_the_target() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("stronger").site_tables().one_peer().build();
    (0..2).for_each(|site| add_application(&sites, site, "web"));
    sites.on_site(0, &["CREATE DEFINER = web PROCEDURE {}.spy() SELECT * FROM mysql.user"]);
    sites.on_site(1, &["GRANT SELECT ON mysql.* TO web"]);
    prepare_switch(&sites, true);
    sites.assert_refused(&["switch", "0-1", "--objects"], "SELECT ON `mysql`.*");
    let routines = "SELECT COUNT(*) FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = '{}'";
    assert_eq!(sites.site_text(1, routines), "0");
    sites.on_site(1, &["REVOKE SELECT ON mysql.* FROM web"]);
    sites.cli(&["switch", "0-1", "--objects"]);
    assert_eq!(sites.site_text(1, routines), "1");
    (0..2).for_each(|site| sites.on_site(site, &["DROP USER web"]));
}

#[test]
#[ignore = "needs MySQL"]
fn p3_switch_rolls_back_on_timeout_and_survives_a_peer_crash() {
    let _restore = RestoreWritable;
    let mut sites = TestCluster::builder("switch_kill").site_tables().one_peer().build();
    prepare_switch(&sites, false);
    let (mut command, lock) = start_stalled_switch(&sites, &["--timeout", "1s"]);
    assert!(!command.wait().unwrap().success());
    sites.assert_refused(&["switch", "0-1", "--show"], "\"aborted\"");
    drop(lock);
    sites.on_site(0, &["DELETE FROM {}.marks"]);
    assert_eq!(closed(&sites), "01");

    sites.await_site_equal(&sites.servers[1]);
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    sites.peers.add("two", "dc1", &[]);
    sites.peers.await_members(2);
    let (mut command, lock) = holding(&sites, &[]);
    sites.assert_refused(&["switch", "0-1"], "a switch is already in progress");
    sites.assert_refused(&["purge", "0-1", "--yes"], "PEER2071");
    sites.peers.peer_mut("one").kill();
    drop((command.kill(), command.wait()));
    drop(lock);
    await_switch(&sites, "the other peer ends the switch", |switch| switch["phase"] == "done");
    assert_eq!(
        (closed(&sites), sites.site_text(1, "SELECT v FROM {}.t")),
        ("10".to_owned(), "a".to_owned())
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p3_committed_switch_completes_after_a_peer_crash() {
    let _restore = RestoreWritable;
    let mut sites = TestCluster::builder("switch_late").site_tables().one_peer().build();
    (0..2).for_each(|site| add_application(&sites, site, "owner"));
    sites.on_site(
        0,
        &["CREATE DEFINER = owner TRIGGER {}.logged AFTER INSERT ON {}.t FOR EACH ROW DO 1"],
    );
    prepare_switch(&sites, true);
    sites.on_site(1, &["SET GLOBAL log_bin_trust_function_creators = ON"]);
    // A reader keeps the trigger from being made. One that comes early ends the switch in time.
    let reader = sites.runtime.block_on(async {
        let mut conn = accounts::conn(sites.servers[1], "owner").await;
        conn.query_drop(sites.expand("BEGIN; SELECT id FROM {}.t"))
            .await
            .map(|()| conn)
            .unwrap()
    });
    sites.assert_refused(&["switch", "0-1", "--objects"], "end the transaction that is using");
    sites.runtime.block_on(reader.disconnect()).unwrap();
    let (mut command, lock) = holding(&sites, &["--objects"]);
    sites.peers.kill_all();
    let reader = sites.read_on_target("t");
    drop(lock);
    sites.peers.restart_all();
    await_switch(&sites, "it is decided", |switch| switch["phase"] == "committed");
    sites.assert_refused(&["switch", "0-1", "--abort"], "is already committed or aborted");
    assert_eq!(closed(&sites), "11");
    sites.peers.restart_all();
    drop(reader);
    assert!(command.wait().unwrap().success());
    assert_eq!(closed(&sites), "10");
    sites.on_site(1, &["SET GLOBAL log_bin_trust_function_creators = DEFAULT"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_peer_that_missed_the_switch_does_not_run_the_old_job() {
    let _restore = RestoreWritable;
    let mut sites = TestCluster::builder("switch_missed").site_tables().one_peer().build();
    prepare_switch(&sites, false);
    let late = sites.peers.add("late", "dc1", &[]);
    until("it knows the job", || late.json(&["status", "0-1"]).ok());
    sites.peers.peer_mut("late").terminate();
    sites.cli(&["switch", "0-1"]);
    sites.on_site(1, &["INSERT INTO {}.bag VALUES (1, 'once')"]);
    sites.await_site_equal(&sites.servers[1]);
    sites.peers.kill_all();
    sites.peers.peer_mut("late").restart(None);
    until("the target refuses it", || {
        sites.peers.any().log().contains("by `peer switch`").then_some(())
    });
    assert_eq!(sites.site_text(1, "SELECT COUNT(*) FROM {}.bag"), "1");
}

#[test]
#[ignore = "needs MySQL"]
fn peer2071_writable_target_is_closed_before_the_switch() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("orders").site_tables().one_peer().build();
    prepare_switch(&sites, false);
    sites.on_site(1, &["SET GLOBAL read_only = OFF"]);
    PrintedFix::of_failure(&sites, &sites.peers.any().cli(&["switch", "0-1"]), "PEER2071").paste(&sites);
    sites.cli(&["switch", "0-1"]);
    sites.on_site(1, &["INSERT INTO {}.t VALUES (1, 'replicated back')"]);
    sites.await_site_equal(&sites.servers[1]);
}

#[test]
#[ignore = "needs MySQL"]
fn unsafe_switch_is_refused_and_late_writes_raise_an_alert() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("fences").site_tables().one_peer().build();
    sites.on_site(0, &["ALTER TABLE {}.marks ADD n INT UNIQUE"]);
    prepare_switch(&sites, false);
    let prepared = "XA START 'x'; INSERT INTO {}.t VALUES (1, 'a'); XA END 'x'; XA PREPARE 'x'";
    for (site, obstacle, words, removal) in [
        (
            0,
            "CREATE PROCEDURE {}.p() DELETE FROM t",
            "by using procedure",
            "DROP PROCEDURE {}.p",
        ),
        (0, prepared, "prepared XA transaction", "XA COMMIT 'x'"),
        (
            0,
            "SET sql_log_bin = 0; CREATE TABLE {}.unlogged (id INT)",
            "unlogged",
            "SET sql_log_bin = 0; DROP TABLE {}.unlogged",
        ),
        (
            1,
            "SET GLOBAL read_only = OFF",
            "the target is writable",
            "SET GLOBAL read_only = ON",
        ),
    ] {
        sites.on_site(site, &[obstacle]);
        let flags: &[&str] = if words == "unlogged" { &[] } else { &["--check"] };
        until(words, || {
            sites
                .peers
                .any()
                .json(&[&["switch", "0-1"], flags].concat())
                .err()
                .filter(|talk| talk.contains(words))
        });
        sites.on_site(site, &[removal]);
    }
    sites.on_site(1, &["ALTER TABLE {}.marks DROP KEY n"]);
    sites.assert_refused(&["switch", "0-1", "--no-verify"], "lacks UNIQUE KEY");
    sites.on_site(1, &["ALTER TABLE {}.marks ADD UNIQUE (n)"]);
    sites.assert_refused(&["switch", "0-1", "--exec-before", "false"], "--exec-before failed");

    let mut open = sites.runtime.block_on(sites.servers[0].conn());
    sites
        .runtime
        .block_on(open.query_drop(sites.expand("BEGIN; INSERT INTO {}.t VALUES (2, 'open')")))
        .unwrap();
    sites.assert_refused(&["switch", "0-1", "--wait-for-quiet", "--timeout", "4s"], "open transaction");
    sites.runtime.block_on(open.disconnect()).unwrap();

    let repointed = guard::folder().join("proxy");
    sites.cli(&[
        "switch",
        "0-1",
        "--exec-after",
        &format!("printf %s $PEER_SWITCH_PRIMARY > {}", repointed.display()),
    ]);
    assert_eq!(
        std::fs::read_to_string(repointed).unwrap(),
        format!("127.0.0.1:{}", sites.servers[1].port)
    );
    let persisted = "SELECT VARIABLE_VALUE FROM performance_schema.persisted_variables WHERE VARIABLE_NAME = 'read_only'";
    assert_eq!([sites.site_text(0, persisted), sites.site_text(1, persisted)], ["ON", "OFF"]);
    sites.on_site(1, &["INSERT INTO {}.t VALUES (3, 'replicated back')"]);
    sites.await_site_equal(&sites.servers[1]);
    assert!(sites.cli(&["status", "0-1"])["source_breach"].is_null());
    sites.on_site(0, &["INSERT INTO {}.t VALUES (4, 'of an administrator')"]);
    until("the alert", || {
        sites.cli(&["alerts"]).to_string().contains("old_source").then_some(())
    });
}

#[test]
#[ignore = "needs MySQL"]
fn group_replication_member_is_read_and_a_switch_warns_of_elections() {
    let group = "--loose-group-replication-group-name=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa";
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let address = format!("--loose-group-replication-local-address={free}");
    let flags = [
        "--plugin-load-add=group_replication.so",
        "--loose-group-replication-start-on-boot=OFF",
        group,
        &address,
    ];
    let mut cluster = TestCluster::builder("member").tables(&["t"]).private_source(&flags).build();
    cluster.on_source(&["SET GLOBAL group_replication_bootstrap_group = ON", "START GROUP_REPLICATION"]);
    until("it is the primary", || {
        (cluster.source_text("SELECT CONCAT(@@read_only)") == "0").then_some(())
    });
    cluster.peers.add("one", "dc1", &[]);
    let file = cluster.edited_file(&[(&accounts::login(cluster.source, accounts::SOURCE), "user = \"root\"\n")]);
    cluster.cli(&["submit", &file]);
    let epoch = cluster.await_state("streaming")["sink"]["epoch"].as_u64().expect("an epoch");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_equal();
    cluster.job_command("restart");
    // `switch` reads the status, which is published periodically, so a row can arrive before the job is reported as streaming.
    cluster.await_status("the job streams under a new epoch", |status| {
        status["state"] == "streaming" && status["sink"]["epoch"].as_u64() > Some(epoch)
    });
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.await_equal();
    let refusal = cluster.refusal(&["switch", "member", "--check"]);
    assert!(refusal.contains("an election in the source's group"), "{refusal}");
}

#[test]
#[ignore = "needs MySQL"]
fn failback_keeps_the_source_host_list() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("hosts").site_tables().one_peer().build();
    let (file, port) = (sites.site_job_file_with((0, ""), (1, ""), ""), sites.servers[0].port);
    let (one, both) = (
        format!("host = \"127.0.0.1\"\nport = {port}\n"),
        format!("hosts = [\"127.0.0.1:{port}\", \"127.0.0.1:1\"]\n"),
    );
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(&one, &both)).unwrap();
    prepare_switch_with(&sites, file, false);
    for (job, failback) in [("0-1", "0-1-back"), ("0-1-back", "0-1")] {
        sites.cli(&["switch", job]);
        let shown = sites.cli(&["show", failback]).to_string();
        assert!(shown.contains("127.0.0.1:1\\\""), "{shown}");
    }
}

/// Calls a procedure whose definer passes `read_only`, and tries the other server after any error. Returns the acknowledged orders.
async fn place_orders(servers: [Server; 2], schema: String, stop: Arc<AtomicBool>) -> Vec<u64> {
    let (mut acknowledged, mut at, mut conn) = (Vec::new(), 0, None);
    for order in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let options = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(servers[at].port)
            .user(Some("caller"))
            .prefer_socket(false);
        let call = async {
            let mut open = match conn.take() {
                Some(open) => open,
                None => Conn::new(options).await?,
            };
            open.query_drop(format!("CALL {schema}.p({order})")).await.map(|()| open)
        };
        conn = call.await.ok();
        match conn {
            Some(_) => acknowledged.push(order),
            None => at = 1 - at,
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    acknowledged
}

/// `SWITCH_ROUNDS` is the number of times there and back.
#[test]
#[ignore = "needs MySQL"]
fn p1_switch_loses_no_acknowledged_procedure_call_despite_kills() {
    let _restore = RestoreWritable;
    let mut sites = TestCluster::builder("procedures").site_tables().one_peer().build();
    sites.on_site(0, &["ALTER TABLE {}.t MODIFY id INT AUTO_INCREMENT"]);
    prepare_switch(&sites, false);
    for site in 0..2 {
        sites.on_site(
            site,
            &[
                "SET sql_log_bin = 0",
                "CREATE PROCEDURE {}.p(n INT) INSERT INTO t (v) VALUES (n)",
                "CREATE USER IF NOT EXISTS caller",
                "GRANT EXECUTE ON {}.* TO caller",
            ],
        );
    }
    sites.on_site(1, &["SET GLOBAL offline_mode = ON"]);
    sites.peers.add("two", "dc1", &[]);
    sites.peers.await_members(2);
    let stop = Arc::new(AtomicBool::new(false));
    let orders = sites.runtime.spawn(place_orders(
        [sites.servers[0], sites.servers[1]],
        sites.schema.base.clone(),
        stop.clone(),
    ));
    let rounds = std::env::var("SWITCH_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for job in ["0-1", "0-1-back"].repeat(rounds) {
        let mut is_disturbed = true;
        until(job, || {
            sites.await_job_state(job, "streaming");
            let mut command = sites
                .peers
                .any()
                .command(&["switch", job])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap();
            if std::mem::take(&mut is_disturbed) {
                let (phase, victim) = (
                    ["preparing", "holding", "committed", "opened"][rand::random_range(0..4)],
                    rand::random_range(0..2),
                );
                while command.try_wait().unwrap().is_none()
                    && !sites.peers.any().status(job).is_ok_and(|status| status["switch"] == phase)
                {
                    std::thread::sleep(Duration::from_millis(5));
                }
                println!("{job}: peer {victim} is killed in the phase {phase}");
                let seed = sites.peers.members[1 - victim].run_field("peer");
                sites.peers.members[victim].restart(Some(&seed));
            }
            command.wait().unwrap();
            let phase = until("the switch ends", || {
                let phase = sites.peers.any().status(job).ok()?["switch"].clone();
                (phase.is_null() || ["done", "aborted", "refused"].iter().any(|end| phase == *end)).then_some(phase)
            });
            (phase == "done").then_some(())
        });
    }
    stop.store(true, Ordering::Relaxed);
    let acknowledged = sites.runtime.block_on(orders).unwrap();
    sites.await_site_equal(&sites.servers[1]);
    let stored: BTreeSet<u64> = sites.runtime.block_on(async {
        sites.servers[0]
            .conn()
            .await
            .query(sites.expand("SELECT CAST(v AS UNSIGNED) FROM {}.t"))
            .await
            .unwrap()
            .into_iter()
            .collect()
    });
    println!("{} orders were acknowledged", acknowledged.len());
    assert!(!acknowledged.is_empty());
    assert_eq!(
        acknowledged
            .iter()
            .filter(|order| !stored.contains(order))
            .collect::<Vec<_>>(),
        Vec::<&u64>::new()
    );
}

#[test]
#[ignore = "needs MySQL"]
fn switch_does_not_advise_read_only_while_it_would_stop_another_job() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("neighbor").site_tables().one_peer().build();
    prepare_switch(&sites, false);
    sites.on_site(1, &["SET GLOBAL read_only = OFF"]);
    sites.on_site(0, &["CREATE DATABASE {}_next"]);
    let file = sites.site_job_file_with((0, ""), (1, ""), "");
    let text = std::fs::read_to_string(&file)
        .unwrap()
        .replace("name = \"0-1\"", "name = \"next\"");
    sites.on_site(1, &["CREATE USER neighbor", "GRANT ALL ON `%`.* TO neighbor"]);
    let text = accounts::with_login(&text, accounts::TARGET, "user = \"neighbor\"\n");
    let rule = sites.expand("\nschema = \"{}");
    std::fs::write(&file, text.replace(&format!("{rule}\""), &format!("{rule}_next\""))).unwrap();
    sites.start_job_from(&file);
    let checked = sites.refusal(&["switch", "0-1", "--check"]);
    assert!(
        checked.contains("read_only would stop these jobs: next") && !checked.contains("target_settings"),
        "{checked}"
    );
    sites.on_site(0, &["DROP DATABASE {}_next"]);
    sites.on_site(1, &["DROP USER neighbor"]);
}
