//! Once both servers have an application's accounts, a takeover still gives them the source's passwords and privileges.

use mysql_async::prelude::Queryable;

use super::standby::{NEW, OLD, PROMOTE, Standby};

/// Returns each user's lock, whether it may delete, and its password hash.
fn accounts(standby: &Standby, site: usize, users: &str) -> Vec<String> {
    let sql = format!(
        "SELECT CONCAT_WS(' ', user, account_locked, d.Delete_priv, HEX(authentication_string)) \
         FROM mysql.user JOIN mysql.db d USING (user, host) WHERE user IN ({users}) ORDER BY user"
    );
    let read = async { standby.server(site).conn().await.query(sql).await.unwrap() };
    standby.sites.runtime.block_on(read)
}

fn is_locked(standby: &Standby, site: usize, user: &str) -> bool {
    let sql = format!("SELECT account_locked FROM mysql.user WHERE user = '{user}'");
    standby.sites.site_text(site, &sql) == "Y"
}

#[test]
#[ignore = "needs MySQL"]
fn second_takeover_follows_the_changes_to_accounts() {
    const USERS: &str = "'app', 'barred', 'rotated'";
    let standby = Standby::new("twice", ["8.4", "8.4"]);
    let sites = &standby.sites;
    for user in ["barred", "rotated", "early", "late"] {
        let create = format!("CREATE USER {user} IDENTIFIED BY 'first'");
        sites.on_source(&[&create, &format!("GRANT SELECT ON {{}}.* TO {user}")]);
    }
    sites.on_source(&["CREATE DEFINER = app TRIGGER {}.audited AFTER INSERT ON {}.orders FOR EACH ROW DO 1"]);
    standby.start_job("accounts = true\n", &[]);
    standby.await_objects("shop", "5 accounts");
    sites.set_cut(true);
    let text = standby.run(NEW, &PROMOTE);
    let escaped = format!("`{}`.*", sites.expand("{}").replace('_', "\\_"));
    assert!(text.contains(&format!("write {escaped} in GRANT and REVOKE")), "{text}");
    sites.on_site(NEW, &["DROP USER early", &format!("GRANT DELETE ON {escaped} TO rotated")]);
    standby.reconnect();
    standby.run(OLD, &["rejoin", "shop"]);
    standby.run(NEW, &["switch", "shop-back", "--prepare=source"]);
    standby.run(OLD, &["switch", "shop-back", "--prepare=target"]);
    standby.run(OLD, &["switch", "shop-back"]);
    assert_eq!(accounts(&standby, OLD, USERS), accounts(&standby, NEW, USERS));
    assert!(is_locked(&standby, OLD, "early"));

    standby.await_objects("shop", "on the target: 4 accounts");
    sites.on_source(&[
        "DROP USER late",
        "ALTER USER barred ACCOUNT LOCK",
        "REVOKE DELETE ON {}.* FROM app",
        "ALTER USER rotated IDENTIFIED BY 'second'",
    ]);
    standby.await_objects("shop", "stored for a takeover: 1 trigger, 4 accounts");
    sites.set_cut(true);
    let text = standby.run(NEW, &PROMOTE);
    assert!(text.contains("no longer has account late@%"), "{text}");
    assert_eq!(accounts(&standby, NEW, USERS), accounts(&standby, OLD, USERS));
    assert!(is_locked(&standby, NEW, "late"));
}

#[test]
#[ignore = "needs MySQL"]
fn p15_account_with_other_uses_on_the_target_is_reported_instead_of_replaced() {
    let standby = Standby::new("shared", ["8.0", "8.0"]);
    let sites = &standby.sites;
    for site in [OLD, NEW] {
        for user in ["monitor", "gone"] {
            let create = format!("CREATE USER {user} IDENTIFIED WITH mysql_native_password BY 'same'");
            let grants = format!("GRANT SELECT, DELETE ON {{}}.* TO {user}; GRANT PROCESS ON *.* TO {user}");
            sites.on_site(site, &[&create, &grants]);
        }
    }
    standby.start_job("accounts = true\n", &["--objects"]);
    standby.await_objects("shop", "on the target: 2 accounts");
    sites.on_source(&["DROP USER gone", "REVOKE DELETE ON {}.* FROM monitor"]);
    standby.await_status(NEW, "shop", "the difference is reported", |status| {
        status["takeover_obstacle"]
            .to_string()
            .contains("only on the target, it has DELETE")
    });
    standby.await_objects("shop", "only on the target: account gone@%");
    sites.set_cut(true);
    standby.assert_refused(NEW, &PROMOTE, "repeat the source's change on the target");
    sites.on_site(NEW, &["REVOKE DELETE ON {}.* FROM monitor"]);
    standby.run(NEW, &PROMOTE);
    let kept =
        "SELECT COUNT(*) FROM mysql.user WHERE user IN ('monitor', 'gone') AND Process_priv = 'Y' AND account_locked = 'N'";
    assert_eq!(sites.site_text(NEW, kept), "2");
}
