//! What a job does with a server that is not a primary, and with the rules of a group.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::drill::{Application, Drill, NEW, OLD};
use super::site::{Kind, MARIADB, MYSQL, Site, address, await_sql, executed, sql};
use crate::support::control_clock::ControlClock;
use crate::support::servers::{self, Server};
use crate::support::wait::until;

/// Makes the job name only this server of a site.
fn name_only(drill: &Drill, site: &Site, server: Server) {
    let hosts = format!("hosts = [\"{}\"]", site.hosts().replace(',', "\", \""));
    drill.edit_job(|text| {
        assert!(text.contains(&hosts), "{text}");
        text.replace(&hosts, &format!("host = \"127.0.0.1\"\nport = {}", server.port))
    });
}

/// Returns the statements of a problem's fix.
fn fix_sql(problem: &Value) -> Vec<String> {
    let steps = problem["action"]["steps"].as_array().unwrap_or_else(|| panic!("{problem}"));
    steps
        .iter()
        .filter_map(|step| Some(step["statement"].as_str()?.to_owned()))
        .collect()
}

#[test]
#[ignore = "needs MySQL"]
fn p21_job_leaves_a_demoted_standby_although_its_account_bypasses_read_only() {
    let drill = Drill::new(
        "demoted",
        Site::single("old", MYSQL),
        Site::start("new", Kind::Replicas(MYSQL), 2),
    );
    let (first, second) = (drill.target.members[0], drill.target.members[1]);
    name_only(&drill, &drill.target, first);
    drill.grant();
    drill.submit();
    drill.run(OLD, &["switch", "shop", "--prepare=source"]);
    drill.run(NEW, &["switch", "shop", "--prepare=target"]);
    let application = Application::start(&drill.source, 1);
    drill.await_flow();

    sql(second, "STOP REPLICA; RESET REPLICA ALL");
    let change = format!(
        "SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1",
        second.port
    );
    sql(first, &format!("CHANGE REPLICATION SOURCE TO {change}; START REPLICA"));
    let clock = ControlClock::start();
    drill.await_status("the job stops writing", |status| {
        status["caught_up"] == false && status.to_string().contains("PEER2401")
    });
    println!("failover\tdemoted target\t{:.1}", clock.elapsed().as_secs_f64());
    clock.assert_within(Duration::from_secs(3), "the job leaves the demoted target");
    let written = executed(first);
    drill.assert_refused(NEW, &["promote", "shop", "--check"], "is a replica of");
    drill.assert_refused(NEW, &["verify", "shop"], "the job is not streaming");
    drill.await_status("status names `hosts`", |status| {
        status["problem"].to_string().contains("`hosts` under [sink]")
    });
    assert_eq!(executed(first), written);

    // It resumes by itself when its address leads to a primary again.
    sql(first, "STOP REPLICA; RESET REPLICA ALL");
    application.stop();
    drill.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p21_job_leaves_a_demoted_target_that_stays_writable() {
    let drill = Drill::new(
        "open",
        Site::single("old", MARIADB),
        Site::start("new", Kind::Replicas(MARIADB), 2),
    );
    let site = &drill.target;
    let (first, second) = (site.members[0], site.members[1]);
    name_only(&drill, site, first);
    drill.grant();
    drill.submit();
    site.switch_to(second);
    sql(first, "SET GLOBAL read_only = OFF");
    let is_open = |status: &Value| status["problem"].to_string().contains("allows_channels");
    let status = drill.await_status("the job waits", is_open);
    assert_eq!(status["problem"]["code"], "PEER2401");

    // The fix is for a site that is meant to have both writers.
    sql(second, &fix_sql(&status["problem"])[0]);
    await_sql(first, &Drill::mark(&drill.source), "1");

    // The secret gains an address only with the administrator's consent.
    let both = format!("hosts = [\"{}\", \"{}\"]", address(first), address(second));
    drill.edit_job(|text| text.replace(&format!("host = \"127.0.0.1\"\nport = {}", first.port), &both));
    let grant = ["grants", "shop.toml", "--apply=target"];
    drill.assert_refused(NEW, &grant, &format!("--trust-server {}", address(second)));
    drill.run(NEW, &[&grant[..], &["--trust-server", &address(second)]].concat());
}

#[test]
#[ignore = "needs MySQL"]
fn p21_standby_follows_its_read_only_primary_and_ignores_a_former_one() {
    let drill = Drill::start(
        "former",
        Site::single("old", MARIADB),
        Site::start("new", Kind::Replicas(MARIADB), 2),
    );
    let site = &drill.target;
    let (first, second) = (site.members[0], site.members[1]);
    sql(
        first,
        "GRANT READ_ONLY ADMIN ON *.* TO peer_shop_target; SET GLOBAL read_only = ON",
    );
    drill.run(NEW, &["restart", "shop"]);
    await_sql(second, "SELECT is_standby FROM peer_meta.fence_server", "1");

    // Neither server is a replica, and both are read-only.
    sql(second, "STOP REPLICA; RESET REPLICA ALL");
    drill.await_problem("PEER2402");
    site.leave(first);
    site.primary_port.store(second.port, std::sync::atomic::Ordering::Relaxed);
    drill.await_flow();

    site.leave(second);
    site.restart(first, true);
    let before = executed(first);
    let problem = drill.await_status("the former primary is refused", |status| {
        status["problem"]["code"] == "PEER2401" && status["problem"].to_string().contains("is a former primary")
    });
    sql(drill.source.primary(), "SET GLOBAL read_only = ON");
    for confirmation in ["--check", "--yes"] {
        drill.assert_refused(NEW, &["promote", "shop", confirmation], "is a former primary");
    }
    assert_eq!(executed(first), before);
    sql(first, &fix_sql(&problem["problem"])[0]);
    site.primary_port.store(first.port, std::sync::atomic::Ordering::Relaxed);
    drill.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p25_account_that_may_not_probe_keeps_its_job_and_is_shown_the_grant() {
    let drill = Drill::start("grant", Site::single("old", MYSQL), Site::single("new", MYSQL));
    let target = drill.target.primary();
    sql(
        target,
        "REVOKE REPLICATION CLIENT ON *.* FROM peer_shop_target; GRANT CONNECTION_ADMIN ON *.* TO peer_shop_target; \
         SET GLOBAL read_only = ON",
    );
    drill.run(NEW, &["stop", "shop"]);
    drill.run(NEW, &["resume", "shop"]);
    let problem = drill.await_problem("PEER2407");
    drill.await_flow();
    sql(target, &fix_sql(&problem)[0]);
    drill.await_healthy();
}

#[test]
#[ignore = "needs MySQL"]
fn p21_replica_as_source_gets_no_errant_transaction_and_blocks_a_promotion() {
    let drill = Drill::new(
        "replica",
        Site::start("old", Kind::Replicas(MYSQL), 2),
        Site::single("new", MYSQL),
    );
    let (primary, replica) = (drill.source.members[0], drill.source.members[1]);
    sql(primary, "CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY DO DO 1");
    name_only(&drill, &drill.source, replica);
    let grant = ["grants", "shop.toml", "--apply=source"];
    drill.assert_refused(OLD, &grant, &format!("--primary {}", address(primary)));
    let unrelated = address(drill.target.primary());
    drill.assert_refused(
        OLD,
        &[&grant[..], &["--primary", &unrelated]].concat(),
        "does not replicate directly from",
    );
    drill.run(OLD, &[&grant[..], &["--primary", &address(primary)]].concat());
    drill.run(NEW, &["grants", "shop.toml", "--apply=target"]);
    drill.submit();
    drill.await_flow();
    drill.assert_refused(OLD, &["switch", "shop", "--prepare=source"], "is a replica of");
    let data = drill.peers.members[OLD].data_dir().display().to_string();
    drill.run(
        OLD,
        &["secret", "allow", "shop-source", "--use", "switch", "--data-dir", &data],
    );
    drill.assert_refused(
        NEW,
        &["switch", "shop", "--prepare=target", "--wait-for-quiet"],
        "the source is a replica",
    );
    drill.assert_refused(NEW, &["promote", "shop", "--yes"], "is running and may accept writes");
    sql(replica, "STOP REPLICA");
    drill.assert_refused(NEW, &["promote", "shop", "--yes"], "its replication is stopped");
    sql(replica, "START REPLICA");
    assert!(executed(replica).subtract(&executed(primary)).is_empty());

    primary.kill();
    drill.await_problem("PEER2408");
    drill.run(NEW, &["alerts", "set", "shop", "source_replica=1s"]);
    until("the alert fires", || {
        drill.run(NEW, &["alerts"]).contains("PEER2408").then_some(())
    });
    assert!(drill.run(NEW, &["jobs"]).contains("shop: PEER2408"));
    let promoted = drill.run(NEW, &["promote", "shop", "--yes", "--allow-stronger-definers"]);
    assert!(
        promoted.contains("a replica does not show whether its primary runs the event"),
        "{promoted}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p21_standby_that_filters_or_hangs_is_reported_and_does_not_stop_the_job() {
    let drill = Drill::start(
        "unfit",
        Site::single("old", MARIADB),
        Site::start("new", Kind::Replicas(MARIADB), 2),
    );
    let standby = drill.target.members[1];
    sql(
        standby,
        "STOP REPLICA; SET GLOBAL replicate_ignore_table = 'shop.orders'; START REPLICA",
    );
    let is_filtering = |text: String| text.contains("has replication filters");
    drill.await_status("the filter is reported", |status| is_filtering(status["problem"].to_string()));
    assert!(is_filtering(drill.run(NEW, &["check", "shop.toml"])));

    let pid = std::fs::read_to_string(servers::folder_of("new1").join("pid")).unwrap();
    let signal = |name| assert!(Command::new("kill").args([name, pid.trim()]).status().unwrap().success());
    signal("-STOP");
    drill.await_flow();
    let verified = drill.try_run(NEW, &["verify", "shop"]);
    signal("-CONT");
    verified.unwrap();
}

#[test]
#[ignore = "needs MySQL"]
fn p21_check_names_the_standby_that_lacks_a_setting() {
    const SETTING: &str = "SET GLOBAL explicit_defaults_for_timestamp";
    let target = Site::start("new", Kind::Replicas("5.7"), 2);
    let drill = Drill::new("setting", Site::single("old", "5.7"), target);
    let standby = drill.target.members[1];
    sql(drill.target.primary(), &format!("{SETTING} = ON"));
    sql(standby, &format!("{SETTING} = OFF"));
    drill.grant();
    let advice = until("the check reaches the standby", || {
        drill
            .try_run(NEW, &["check", "shop.toml"])
            .ok()
            .filter(|text| text.contains(SETTING))
    });
    assert!(advice.contains(&format!("standby {}", address(standby))), "{advice}");
    sql(standby, &format!("{SETTING} = ON"));
    drill.submit();
}

#[test]
#[ignore = "needs MySQL"]
fn p1_mariadb_source_that_has_not_logged_replicated_rows_stops_the_job() {
    let drill = Drill::new(
        "unlogged",
        Site::start("old", Kind::Replicas(MARIADB), 2),
        Site::single("new", MARIADB),
    );
    let site = &drill.source;
    let (first, second) = (site.members[0], site.members[1]);
    drill.grant();
    servers::stop("old0");
    servers::start_again("old0", &["--log-slave-updates=0"]);
    drill.assert_refused(OLD, &["submit", "shop.toml"], "has log_slave_updates = OFF");

    // Behind one address, the gap itself is found.
    name_only(&drill, site, first);
    drill.submit();
    drill.run(NEW, &["stop", "shop"]);
    drill.await_status("the job is stopped", |status| status["state"] == "stopped");
    sql(second, "STOP REPLICA; START REPLICA");
    site.await_caught_up(second);
    site.promote(second);
    let port = second.port;
    sql(
        first,
        &format!(
            "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, \
             MASTER_USER = 'root', MASTER_USE_GTID = slave_pos, MASTER_SSL = 0; START REPLICA"
        ),
    );
    await_sql(first, &Drill::mark(site), "1");
    site.promote(first);
    drill.run(NEW, &["resume", "shop"]);
    let status = drill.await_status("the job fails", |status| {
        status["problem"].to_string().contains("without logging")
    });
    sql(first, &fix_sql(&status["problem"])[0]);
    drill.run(NEW, &["resync", "shop", "--yes"]);
    drill.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn p21_source_that_leaves_its_group_is_not_up_to_date() {
    let drill = Drill::new("left", Site::start("old", Kind::Group, 2), Site::single("new", MYSQL));
    let secondary = drill.source.members[1];
    name_only(&drill, &drill.source, secondary);
    drill.run(
        OLD,
        &[
            "grants",
            "shop.toml",
            "--apply=source",
            "--primary",
            &address(drill.source.primary()),
        ],
    );
    drill.run(NEW, &["grants", "shop.toml", "--apply=target"]);
    drill.submit();
    drill.assert_refused(
        NEW,
        &["promote", "shop", "--yes"],
        "is a secondary of its group, and its primary",
    );

    drill.source.leave(secondary);
    drill.await_problem("PEER2401");
    assert_eq!(drill.status()["caught_up"], false);
    drill.assert_refused(NEW, &["promote", "shop", "--yes"], "the other members may accept writes");
    drill.source.return_to_site(secondary);
    drill.await_flow();
}

#[test]
#[ignore = "needs MySQL"]
fn peer2403_group_in_multi_primary_mode_is_refused() {
    let drill = Drill::start("multi", Site::single("old", MYSQL), Site::start("new", Kind::Group, 1));
    let member = drill.target.primary();
    sql(member, "SELECT group_replication_switch_to_multi_primary_mode()");
    let problem = drill.await_problem("PEER2403");
    drill.check_page(NEW, &["grants", "shop.toml", "--apply=target"], "PEER2403");
    sql(member, &fix_sql(&problem)[0]);
    drill.run(NEW, &["restart", "shop"]);
    drill.await_healthy();
}

#[test]
#[ignore = "needs MySQL"]
fn p21_secondary_is_never_written_unlocked_or_promoted() {
    let drill = Drill::new("secondary", Site::single("old", MYSQL), Site::start("new", Kind::Group, 2));
    let (first, second) = (drill.target.members[0], drill.target.members[1]);
    name_only(&drill, &drill.target, first);
    drill.grant();
    drill.submit();
    drill.run(OLD, &["switch", "shop", "--prepare=source"]);
    drill.run(NEW, &["switch", "shop", "--prepare=target"]);

    drill.target.switch_to(second);
    let problem = drill.await_problem("PEER2401").to_string();
    assert!(
        problem.contains("is a secondary") && !problem.contains("read_only"),
        "{problem}"
    );
    let checked = drill.assert_refused(NEW, &["check", "shop.toml"], "is a secondary");
    assert!(!checked.contains("read_only = OFF"), "{checked}");
    sql(drill.source.primary(), "SET GLOBAL read_only = ON");
    for command in [
        &["promote", "shop", "--check"][..],
        &["promote", "shop", "--yes"],
        &["switch", "shop", "--prepare=target"],
    ] {
        drill.assert_refused(NEW, command, "is a secondary");
    }
    drill.assert_refused(NEW, &["switch", "shop", "--wait-for-quiet"], "the job is not streaming");
    assert_eq!(sql(first, "SELECT @@super_read_only"), "1");

    drill.target.switch_to(first);
    drill.await_flow();
}

#[test]
#[ignore = "needs MySQL"]
fn peer2409_group_refuses_tables_without_a_key_and_takes_large_backlogs_in_parts() {
    const LIMIT: &str = "SET GLOBAL group_replication_transaction_size_limit";
    let drill = Drill::new("rules", Site::single("old", MYSQL), Site::start("new", Kind::Group, 1));
    let (source, target) = (drill.source.primary(), drill.target.primary());
    sql(source, "CREATE TABLE shop.blobs (id INT NOT NULL, n INT, b MEDIUMBLOB)");
    drill.grant();
    let refusal = until("the check reaches the target", || {
        drill
            .try_run(OLD, &["check", "shop.toml"])
            .err()
            .filter(|text| text.contains("PEER2409"))
    });
    assert!(refusal.contains("no key in shop.blobs"), "{refusal}");
    drill.check_page(OLD, &["submit", "shop.toml"], "PEER2409");
    sql(source, "ALTER TABLE shop.blobs ADD PRIMARY KEY (id)");
    for id in 0..100 {
        sql(
            source,
            &format!("INSERT INTO shop.blobs VALUES ({id}, 0, REPEAT('x', 200000))"),
        );
    }
    sql(target, &format!("{LIMIT} = 17000000"));
    drill.submit();

    // Each update is 400 KB in the target's log.
    drill.run(NEW, &["pause", "shop"]);
    drill.await_status("the job is paused", |status| status["state"] == "paused");
    let updates: String = (0..100)
        .map(|id| format!("UPDATE shop.blobs SET n = 1 WHERE id = {id};"))
        .collect();
    sql(source, &format!("SET binlog_row_image = MINIMAL; {updates}"));
    drill.run(NEW, &["resume", "shop"]);
    drill.await_on(&drill.target, "SELECT SUM(n) FROM shop.blobs", "100");

    sql(source, "SET binlog_row_image = MINIMAL; UPDATE shop.blobs SET n = 2");
    drill.await_status("the setting is named", |status| {
        status["problem"]
            .to_string()
            .contains("group_replication_transaction_size_limit")
    });
    sql(target, &format!("{LIMIT} = 100000000"));
    drill.run(NEW, &["restart", "shop"]);
    drill.await_on(&drill.target, "SELECT SUM(n) FROM shop.blobs", "200");
}

#[test]
#[ignore = "needs MySQL"]
fn p21_database_group_switches_between_members_of_every_family() {
    for (index, kind) in [Kind::Group, Kind::Replicas(MARIADB), Kind::Galera].into_iter().enumerate() {
        let series = if kind == Kind::Group { MYSQL } else { MARIADB };
        let drill = Drill::new(
            &format!("named{index}"),
            Site::single("old", series),
            Site::start("new", kind, 2),
        );
        drill.grant();
        let site = &drill.target;
        let members = format!("m0={},m1={}", address(site.members[0]), address(site.members[1]));
        drill.run(NEW, &["group", "set", "db", "--members", &members, "--primary", "m0"]);
        drill.edit_job(|text| {
            text.replace(
                &format!("hosts = [\"{}\"]", site.hosts().replace(',', "\", \"")),
                "host = \"group:db\"",
            )
        });
        drill.submit();
        if kind == Kind::Galera {
            site.primary_port
                .store(site.members[1].port, std::sync::atomic::Ordering::Relaxed);
        } else {
            drill.assert_refused(NEW, &["group", "switch", "db", "m1"], "m0 still accepts writes");
            site.switch_to(site.members[1]);
        }
        drill.run(NEW, &["group", "switch", "db", "m1"]);
        drill.await_flow();
    }
}
