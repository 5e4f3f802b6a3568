//! A job that has missed its target's failover does not resume on the former primary when that returns writable.

use serde_json::Value;

use super::drill::{Drill, NEW, OLD};
use super::site::{Kind, MARIADB, Site, executed, sql};
use crate::support::cluster::TestCluster;
use crate::support::wait::until;

fn start(name: &str) -> Drill {
    let target = Site::start("new", Kind::Replicas(MARIADB), 2);
    Drill::start(name, Site::single("old", MARIADB), target)
}

fn await_job(drill: &Drill, job: &str, field: &str, words: &str) {
    let has_words = |status: &Value| status[field].to_string().contains(words);
    TestCluster::await_job(&drill.peers.members[NEW], job, words, has_words);
}

fn stop(drill: &Drill, job: &str) {
    drill.run(NEW, &["stop", job]);
    await_job(drill, job, "state", "stopped");
    drill.target.await_caught_up(drill.target.members[1]);
}

#[test]
#[ignore = "needs MySQL"]
fn p21_job_waits_if_the_new_primary_refuses_its_login_or_is_read_only() {
    let drill = start("missed");
    let site = &drill.target;
    stop(&drill, "shop");
    let former = site.crash();
    sql(
        site.primary(),
        "ALTER USER peer_shop_target ACCOUNT LOCK; SET GLOBAL read_only = ON",
    );
    site.restart(former, true);
    let before = executed(former);

    drill.run(NEW, &["resume", "shop"]);
    await_job(&drill, "shop", "problem", "another server may have taken over");
    sql(site.primary(), "ALTER USER peer_shop_target ACCOUNT UNLOCK");
    await_job(&drill, "shop", "problem", "could be the primary");
    drill.assert_refused(NEW, &["promote", "shop", "--check"], "could be the primary");
    assert_eq!(executed(former), before);

    site.leave(former);
    sql(site.primary(), "SET GLOBAL read_only = OFF");
    drill.await_flow();
}

#[test]
#[ignore = "needs MySQL"]
fn p21_running_job_does_not_write_to_a_former_primary_that_has_restarted_unnoticed() {
    let drill = start("frozen");
    let (site, peer) = (&drill.target, &drill.peers.members[NEW]);
    drill.await_flow();
    site.await_caught_up(site.members[1]);
    peer.signal("STOP");
    let former = site.crash();
    sql(site.primary(), "SET GLOBAL read_only = ON");
    site.restart(former, true);
    let (before, mark) = (executed(former), Drill::mark(&drill.source));
    peer.signal("CONT");

    await_job(&drill, "shop", "problem", "could be the primary");
    assert_eq!(sql(former, &mark), "0", "{}", executed(former).subtract(&before));
    site.leave(former);
    sql(site.primary(), "SET GLOBAL read_only = OFF");
    drill.await_on(site, &mark, "1");
}

#[test]
#[ignore = "needs MySQL"]
fn p21_job_learns_of_the_failover_from_another_job_while_the_new_primary_is_down() {
    let drill = start("sibling");
    let site = &drill.target;
    sql(
        drill.source.primary(),
        "CREATE DATABASE crm; CREATE TABLE crm.leads (id INT PRIMARY KEY)",
    );
    let [from, to] = [&drill.source, site].map(|site| format!("mysql://{}/crm", site.hosts()));
    drill.run(OLD, &["init", &from, &to]);
    drill.run(OLD, &["grants", "crm.toml", "--apply=source"]);
    drill.run(NEW, &["grants", "crm.toml", "--apply=target"]);
    until("the other peer knows the secret", || {
        drill.try_run(OLD, &["check", "crm.toml"]).ok()
    });
    drill.run(OLD, &["submit", "crm.toml", "--wait"]);
    stop(&drill, "crm");

    let former = site.crash();
    drill.await_flow();
    site.leave(site.primary());
    site.restart(former, true);
    let before = executed(former);
    drill.run(NEW, &["resume", "crm"]);
    await_job(&drill, "crm", "problem", "is a former primary");
    assert_eq!(executed(former), before);

    site.restart(site.primary(), true);
    sql(drill.source.primary(), "INSERT INTO crm.leads VALUES (1)");
    drill.await_on(site, "SELECT COUNT(*) FROM crm.leads", "1");
}
