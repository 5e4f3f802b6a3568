//! A replica with replication filters has its primary's position without all of its rows.

use super::drill::{Drill, NEW, OLD};
use super::site::{Kind, MARIADB, MYSQL, Site, sql};
use crate::support::servers::Server;

/// The job may not have stored its objects yet.
const CHECK: [&str; 4] = ["promote", "shop", "--check", "--no-objects"];

/// Such a filter excludes the meta schema too.
fn keep_only(replica: Server, tables: &str) {
    let change = format!("CHANGE REPLICATION FILTER REPLICATE_DO_TABLE = ({tables})");
    sql(replica, &format!("STOP REPLICA; {change}; START REPLICA"));
}

#[test]
#[ignore = "needs MySQL"]
fn p21_target_that_has_filtered_rows_is_not_healthy_until_it_is_repaired() {
    let target = Site::start("new", Kind::Replicas(MYSQL), 2);
    let mut drill = Drill::start("filtered", Site::single("old", MYSQL), target);
    let (site, standby) = (&drill.target, drill.target.members[1]);
    keep_only(standby, "shop.other");
    drill.await_flow();
    site.await_caught_up(standby);
    keep_only(standby, "");
    drill.await_flow();
    drill.run(NEW, &["stop", "shop"]);
    drill.await_status("the job is stopped", |status| status["state"] == "stopped");
    site.await_caught_up(standby);
    site.crash();
    drill.assert_refused(NEW, &CHECK, "PEER2410");

    let await_difference = |drill: &Drill| {
        drill.await_status("the missing row is reported", |status| {
            assert!(!status["headline"].to_string().contains("up to date"), "{status:#}");
            status["problem"].to_string().contains("peer resync shop")
        });
        drill.assert_refused(NEW, &CHECK, "peer verify shop");
    };
    drill.run(NEW, &["resume", "shop"]);
    await_difference(&drill);

    // The evidence is on the target, and not in the job table.
    drill.replace_cluster("adopter");
    drill.run(NEW, &["submit", "shop.toml", "--adopt", "--no-check"]);
    await_difference(&drill);

    drill.run(NEW, &["resync", "shop", "--yes"]);
    drill.await_equal();
    drill.await_on(&drill.target, "SELECT COUNT(*) FROM peer_meta.inherited_rows", "0");
    assert!(drill.run(NEW, &CHECK).contains("could take over"));
}

#[test]
#[ignore = "needs MySQL"]
fn p21_job_that_allows_differences_is_compared_on_request() {
    let target = Site::start("new", Kind::Replicas(MARIADB), 2);
    let drill = Drill::new("lenient", Site::single("old", MARIADB), target);
    drill.edit_job(|text| text.replace("[sink]\n", "[sink]\non_ddl = { drop-table = \"skip\" }\n"));
    drill.grant();
    drill.submit();
    let site = &drill.target;
    let switch_to = |member| {
        site.switch_to(member);
        drill.await_status("the job asks for a comparison", |status| {
            status["problem"].to_string().contains("the job allows differences")
        });
        drill.await_flow();
    };
    switch_to(site.members[1]);
    drill.run(NEW, &["verify", "shop"]);
    assert_eq!(sql(site.primary(), "SELECT COUNT(*) FROM peer_meta.inherited_rows"), "0");

    switch_to(site.members[0]);
    sql(site.primary(), "DELETE FROM peer_meta.inherited_rows WHERE job = 'shop'");
    drill.run(NEW, &["restart", "shop"]);
    drill.await_status("the rows are accepted", |status| {
        status["caught_up"] == true && !status.to_string().contains("PEER2410")
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p1_filtered_replica_is_not_read_while_its_primary_is_down() {
    let source = Site::start("old", Kind::Replicas(MYSQL), 2);
    let drill = Drill::start("unread", source, Site::single("new", MYSQL));
    let (site, replica) = (&drill.source, drill.source.members[1]);
    drill.run(OLD, &["stop", "shop"]);
    drill.await_status("the job is stopped", |status| status["state"] == "stopped");
    keep_only(replica, "shop.other");
    let mark = Drill::mark(site);
    site.await_caught_up(replica);
    site.leave(site.primary());

    drill.run(OLD, &["resume", "shop"]);
    let detail = drill.await_problem("PEER2401")["detail"].to_string();
    assert!(detail.contains("replication filters"), "{detail}");
    site.restart(site.primary(), true);
    drill.await_on(&drill.target, &mark, "1");
}
