//! A replica with replication filters has its primary's position without all of its rows.

use super::drill::{Drill, NEW, OLD};
use super::site::{Kind, MYSQL, Site, sql};
use crate::support::servers::Server;

fn ignore(replica: Server, tables: &str) {
    let change = format!("CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ({tables})");
    sql(replica, &format!("STOP REPLICA; {change}; START REPLICA"));
}

#[test]
#[ignore = "needs MySQL"]
fn p21_target_that_has_filtered_rows_is_not_healthy_until_it_is_repaired() {
    let target = Site::start("new", Kind::Replicas(MYSQL), 2);
    let drill = Drill::start("filtered", Site::single("old", MYSQL), target);
    let (site, standby) = (&drill.target, drill.target.members[1]);
    ignore(standby, "shop.orders");
    drill.await_flow();
    site.await_caught_up(standby);
    ignore(standby, "");
    drill.run(NEW, &["stop", "shop"]);
    drill.await_status("the job is stopped", |status| status["state"] == "stopped");
    site.await_caught_up(standby);
    site.crash();
    drill.assert_refused(NEW, &["promote", "shop", "--check"], "PEER2410");

    let await_difference = || {
        drill.await_status("the missing row is reported", |status| {
            assert!(!status["headline"].to_string().contains("up to date"), "{status:#}");
            status["comparison"] == "differs"
        });
        drill.assert_refused(NEW, &["promote", "shop", "--check"], "PEER2410");
    };
    drill.run(NEW, &["resume", "shop"]);
    await_difference();

    // The evidence is on the target, and not in the job table.
    drill.run(NEW, &["stop", "shop"]);
    drill.await_status("the job is stopped", |status| status["state"] == "stopped");
    drill.run(NEW, &["purge", "shop", "--yes"]);
    drill.run(NEW, &["submit", "shop.toml", "--adopt"]);
    await_difference();

    drill.run(NEW, &["resync", "shop", "--yes"]);
    drill.await_equal();
    drill.await_on(site, "SELECT COUNT(*) FROM peer_meta.inherited_rows", "0");
    assert!(drill.run(NEW, &["promote", "shop", "--check"]).contains("could take over"));
}

#[test]
#[ignore = "needs MySQL"]
fn p1_filtered_replica_is_not_read_while_its_primary_is_down() {
    let source = Site::start("old", Kind::Replicas(MYSQL), 2);
    let drill = Drill::start("unread", source, Site::single("new", MYSQL));
    let (site, replica) = (&drill.source, drill.source.members[1]);
    drill.run(OLD, &["stop", "shop"]);
    drill.await_status("the job is stopped", |status| status["state"] == "stopped");
    ignore(replica, "shop.orders");
    let mark = Drill::mark(site);
    site.await_caught_up(replica);
    site.leave(site.primary());

    drill.run(OLD, &["resume", "shop"]);
    let detail = drill.await_problem("PEER2401")["detail"].to_string();
    assert!(detail.contains("replication filters"), "{detail}");
    site.restart(site.primary(), true);
    drill.await_on(&drill.target, &mark, "1");
}
