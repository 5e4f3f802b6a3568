//! No command turns on `offline_mode` on MySQL 5.7, where that can hang the server (MySQL bug 28761869).

use crate::support::standby::{NEW, OLD, Standby};

/// The source has a procedure of root, through which any account can write despite `read_only`.
fn standby_of_mysql_5_7(word: &str) -> Standby {
    let standby = Standby::new(word, ["5.7", "8.4"]);
    standby.sites.on_source(&["CREATE PROCEDURE {}.clear() DELETE FROM orders"]);
    standby.start_job("", &[]);
    standby.await_objects("shop", "1 procedure");
    standby
}

fn assert_both_online(standby: &Standby) {
    for site in [OLD, NEW] {
        assert_eq!(standby.sites.site_text(site, "SELECT @@offline_mode"), "0", "site {site}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn switch_that_needs_offline_mode_on_mysql_5_7_requires_stopped_applications() {
    let standby = standby_of_mysql_5_7("quiet");
    standby.run(OLD, &["switch", "shop", "--prepare=source"]);
    standby.assert_refused(NEW, &["switch", "shop", "--prepare=target"], "--wait-for-quiet");
    assert_both_online(&standby);

    // offline_mode would end the job's sessions, which are older than its privileges.
    standby.run(NEW, &["stop", "shop"]);
    standby.await_status(NEW, "shop", "it has stopped", |status| status["state"] == "stopped");
    standby.sites.on_site(NEW, &["SET GLOBAL offline_mode = ON"]);
    standby.run(NEW, &["resume", "shop"]);
    standby.await_status(NEW, "shop", "it is up to date", |status| status["caught_up"] == true);
    standby.assert_refused(NEW, &["switch", "shop"], "can hang");
    standby.run(NEW, &["switch", "shop", "--wait-for-quiet"]);
    assert_both_online(&standby);
}

#[test]
#[ignore = "needs MySQL"]
fn rejoin_leaves_mysql_5_7_online() {
    let standby = standby_of_mysql_5_7("online");
    standby.sites.on_source(&["SET GLOBAL read_only = ON"]);
    standby.run(NEW, &["promote", "shop", "--yes", "--allow-stronger-definers"]);
    standby.await_status(OLD, "shop", "the old site knows", |status| {
        status["promotion"] == "source_returned"
    });
    let text = standby.run(OLD, &["rejoin", "shop"]);
    assert!(text.contains("can still write despite read_only"), "{text}");
    assert_both_online(&standby);
}
