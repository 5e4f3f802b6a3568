//! `switch`, `promote` and `rejoin` between two groups.

use super::drill::{Drill, NEW, OLD};
use super::site::{Kind, MYSQL, Site, address, await_sql, executed, sql};
use crate::support::cluster::TestCluster;
use crate::support::wait::until;

fn two_groups(name: &str) -> Drill {
    let (source, target) = std::thread::scope(|scope| {
        let source = scope.spawn(|| Site::start("old", Kind::Group, 2));
        let target = Site::start("new", Kind::Group, 2);
        (source.join().unwrap(), target)
    });
    Drill::start(name, source, target)
}

/// Asserts that of all members only the primary of `open` accepts the writes of applications, and that none would after a restart.
fn assert_only_writable(open: &Site, closed: &Site) {
    let locks = "SELECT @@read_only + @@super_read_only";
    assert_eq!([open, closed].map(|site| sql(site.primary(), locks)), ["0", "1"]);
    for site in [open, closed] {
        site.await_whole();
        for member in &site.members {
            let persisted = "SELECT COUNT(*) FROM performance_schema.persisted_variables WHERE VARIABLE_NAME LIKE '%read_only' AND VARIABLE_VALUE = 'OFF'";
            assert_eq!(sql(*member, persisted), "0");
        }
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p21_switch_between_groups_survives_elections_and_keeps_both_lists() {
    let drill = two_groups("switch");
    let (old, new) = (&drill.source, &drill.target);
    drill.run(OLD, &["switch", "shop", "--prepare=source"]);
    drill.run(NEW, &["switch", "shop", "--prepare=target"]);
    await_sql(new.primary(), "SELECT is_standby FROM peer_meta.fence_server", "1");

    new.switch_to(new.members[1]);
    let problem = drill.await_problem("PEER2405");
    assert!(problem["detail"].to_string().contains(&address(new.members[1])), "{problem}");
    until("the alert fires", || {
        drill.run(NEW, &["alerts"]).contains("target_failover").then_some(())
    });
    sql(new.primary(), "SET GLOBAL read_only = ON");
    old.switch_to(old.members[1]);
    drill.await_flow();
    drill.await_healthy();

    drill.run(NEW, &["switch", "shop"]);
    drill.await_on(old, &Drill::mark(new), "1");
    assert_only_writable(new, old);
    let failback = drill.run(NEW, &["show", "shop-back"]);
    assert!(
        old.members
            .iter()
            .chain(&new.members)
            .all(|member| failback.contains(&address(*member))),
        "{failback}"
    );

    new.switch_to(new.members[0]);
    drill.await_on(old, &Drill::mark(new), "1");
    TestCluster::await_job(&drill.peers.members[OLD], "shop-back", "it is up to date", |status| {
        status["caught_up"] == true
    });
    drill.run(OLD, &["switch", "shop-back"]);
    drill.await_flow();
    assert_only_writable(old, new);
}

#[test]
#[ignore = "needs MySQL"]
fn p21_promotion_and_rejoin_find_the_primaries_of_both_groups() {
    let drill = two_groups("promote");
    let (old, new) = (&drill.source, &drill.target);
    drill.run(OLD, &["switch", "shop", "--prepare=source"]);
    new.switch_to(new.members[1]);
    drill.await_flow();
    drill.await_healthy();
    until("the target could take over", || {
        drill.try_run(NEW, &["promote", "shop", "--check"]).ok()
    });
    drill.assert_refused(NEW, &["promote", "shop", "--yes"], "is reachable and accepts writes");

    drill.run(NEW, &["pause", "shop"]);
    drill.await_status("the job is paused", |status| status["state"] == "paused");
    let lost = Drill::mark(old);
    old.await_whole();
    old.members.iter().for_each(|member| old.leave(*member));
    drill.run(NEW, &["promote", "shop", "--yes"]);
    let kept = Drill::mark(new);

    // A member that restarts outside its group is writable.
    sql(old.members[0], "SET GLOBAL read_only = OFF");
    await_sql(old.members[0], "SELECT @@super_read_only", "1");

    // The old group returns with another primary, and the new one has another too.
    old.primary_port
        .store(old.members[1].port, std::sync::atomic::Ordering::Relaxed);
    let bootstrap = "SET GLOBAL group_replication_bootstrap_group";
    sql(
        old.primary(),
        &format!("{bootstrap} = ON; START GROUP_REPLICATION USER = 'root'; {bootstrap} = OFF"),
    );
    old.join(old.members[0]);
    new.switch_to(new.members[0]);
    TestCluster::await_job(&drill.peers.members[OLD], "shop", "the old site is back", |status| {
        status["promotion"] == "source_returned"
    });
    let rejoined = drill.run(OLD, &["rejoin", "shop"]);
    assert!(rejoined.contains("Saved 1 transaction"), "{rejoined}");
    drill.await_on(old, &kept, "1");
    drill.await_on(old, &lost, "0");
    assert_only_writable(new, old);
}

#[test]
#[ignore = "needs MySQL"]
fn p21_rejoin_uses_the_old_primary_although_its_replica_returns_writable() {
    let drill = Drill::start(
        "rejoin",
        Site::start("old", Kind::Replicas(MYSQL), 2),
        Site::single("new", MYSQL),
    );
    let old = &drill.source;
    let (primary, replica) = (old.members[0], old.members[1]);
    drill.run(OLD, &["switch", "shop", "--prepare=source"]);
    until("the target could take over", || {
        drill.try_run(NEW, &["promote", "shop", "--check"]).ok()
    });
    old.members.iter().for_each(|member| old.leave(*member));
    drill.run(NEW, &["promote", "shop", "--yes"]);
    let kept = Drill::mark(&drill.target);

    for member in [primary, replica] {
        old.restart(member, true);
        await_sql(member, "SELECT @@read_only", "1");
    }
    sql(replica, "START REPLICA");
    let rejoined = drill.run(OLD, &["rejoin", "shop"]);
    assert!(
        rejoined.contains(&format!("Made {} read-only", address(primary))),
        "{rejoined}"
    );
    await_sql(replica, &kept, "1");
    assert!(executed(replica).subtract(&executed(primary)).is_empty());
}
