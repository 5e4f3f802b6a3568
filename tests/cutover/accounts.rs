//! Once both servers have an application's accounts, a takeover still gives them the source's passwords and privileges.

use mysql_async::prelude::Queryable;

use crate::support::servers;
use crate::support::standby::{NEW, OLD, PROMOTE, Standby};

/// Returns each user's lock, whether it may delete, and its password hash.
fn accounts(standby: &Standby, site: usize, users: &str) -> Vec<String> {
    let sql = format!(
        "SELECT CONCAT_WS(' ', user, account_locked, d.Delete_priv, HEX(authentication_string)) \
         FROM mysql.user JOIN mysql.db d USING (user, host) WHERE user IN ({users}) ORDER BY user"
    );
    let read = async { standby.server(site).conn().await.query(sql).await.unwrap() };
    standby.sites.runtime.block_on(read)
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
    sites.on_source(&["ALTER USER late PASSWORD EXPIRE"]);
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
    standby.assert_refused(
        OLD,
        &["switch", "shop-back", "--prepare=target"],
        "account early@%: only on the target",
    );
    sites.on_source(&["DROP USER early"]);
    standby.run(OLD, &["switch", "shop-back", "--prepare=target"]);
    standby.run(OLD, &["switch", "shop-back"]);
    assert_eq!(accounts(&standby, OLD, USERS), accounts(&standby, NEW, USERS));

    standby.await_objects("shop", "on the target: 4 accounts");
    sites.on_source(&[
        "ALTER USER barred ACCOUNT LOCK",
        "REVOKE DELETE ON {}.* FROM app",
        "ALTER USER rotated IDENTIFIED BY 'second'",
        "DROP USER late",
    ]);
    standby.await_objects("shop", "stored for a takeover: 1 trigger, 3 accounts");
    sites.set_cut(true);
    standby.assert_refused(NEW, &PROMOTE, "account late@%: only on the target");
    sites.on_site(NEW, &["DROP USER late"]);
    standby.run(NEW, &PROMOTE);
    assert_eq!(accounts(&standby, NEW, USERS), accounts(&standby, OLD, USERS));
}

#[test]
#[ignore = "needs MySQL"]
fn p15_account_with_other_uses_on_the_target_is_reported_instead_of_replaced() {
    let standby = Standby::new("shared", ["8.0", "8.0"]);
    let sites = &standby.sites;
    for site in [OLD, NEW] {
        for user in ["monitor", "gone", "kept", "rotated"] {
            let create = format!("CREATE USER {user} IDENTIFIED WITH mysql_native_password BY 'same'");
            let grants = format!("GRANT SELECT, DELETE ON {{}}.* TO {user}; GRANT PROCESS ON *.* TO {user}");
            sites.on_site(site, &[&create, &grants]);
        }
    }
    sites.on_source(&["CREATE DEFINER = root@localhost VIEW {}.by_root AS SELECT 1 AS c"]);
    standby.start_job("accounts = true\n", &["--objects"]);
    standby.await_objects("shop", "on the target: 1 view, 5 accounts");
    let changes = [
        "DROP USER gone",
        "REVOKE DELETE ON {}.* FROM monitor",
        "ALTER USER rotated IDENTIFIED WITH caching_sha2_password BY 'second'",
    ];
    sites.on_source(&["DROP VIEW {}.by_root", "DROP USER kept"]);
    sites.on_source(&changes);
    let status = standby.await_status(NEW, "shop", "every difference is reported", |status| {
        let obstacle = status["takeover_obstacle"].to_string();
        ["gone@%, account kept@%", "it has DELETE", "its password, lock"]
            .iter()
            .all(|words| obstacle.contains(words))
    });
    assert!(!status["takeover_obstacle"].to_string().contains("root"), "{status:#}");
    sites.set_cut(true);
    standby.assert_refused(NEW, &PROMOTE, "repeat the source's change on the target");
    sites.on_site(NEW, &changes);
    standby.assert_refused(NEW, &PROMOTE, "--exclude 'account:kept@%'");
    standby.run(NEW, &[&PROMOTE[..], &["--exclude", "account:kept@%"]].concat());
    let intact = "SELECT COUNT(*) FROM mysql.user WHERE user <> 'root' AND Process_priv = 'Y' AND account_locked = 'N'";
    assert_eq!(sites.site_text(NEW, intact), "3");
}

#[test]
#[ignore = "needs MariaDB"]
fn account_that_skip_name_resolve_disables_does_not_keep_objects_from_being_stored() {
    let standby = Standby::new("resolve", ["mariadb-11", "mariadb-11"]);
    for (site, name) in [(OLD, "old"), (NEW, "new")] {
        standby.sites.on_site(site, &["CREATE USER root@'db.example'"]);
        servers::stop(name);
        servers::start_again(name, &["--skip-name-resolve"]);
    }
    standby
        .sites
        .on_source(&["CREATE DEFINER = root@localhost VIEW {}.by_root AS SELECT 1 AS c"]);
    standby.start_job("accounts = true\n", &[]);
    standby.await_objects("shop", "1 view");
    standby.run(NEW, &["promote", "shop", "--check", "--allow-stronger-definers"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p13_source_gains_nothing_outside_the_schemas_from_a_promotion_without_consent() {
    let standby = Standby::new("hostile", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_site(NEW, &["CREATE USER dba", "GRANT ALL ON *.* TO dba"]);
    sites.on_source(&[
        "CREATE USER dba@'127.0.0.1' IDENTIFIED BY 'other'",
        "GRANT SELECT ON {}.* TO dba@'127.0.0.1'",
        "CREATE DEFINER = root@localhost EVENT {}.climb ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO GRANT ALL ON *.* TO app",
    ]);
    standby.start_job("accounts = true\n", &[]);
    standby.await_objects("shop", "may need --allow-stronger-definers");
    sites.set_cut(true);
    let text = standby.try_run(NEW, &PROMOTE).unwrap_err();
    for words in [
        "root@localhost has privileges outside the job's schemas",
        "keep another account of the target from",
    ] {
        assert!(text.contains(words), "{text}");
    }
    standby.run(
        NEW,
        &[&PROMOTE[..], &["--exclude", "event:*", "--exclude", "account:dba@*"]].concat(),
    );
}

#[test]
#[ignore = "needs MySQL"]
fn account_that_is_locked_or_stricter_on_the_source_gains_no_privilege_on_the_target() {
    let standby = Standby::new("stricter", ["8.0", "8.0"]);
    let sites = &standby.sites;
    for (user, clause) in [("fired", "ACCOUNT LOCK"), ("secure", "REQUIRE SSL")] {
        let create = format!("CREATE USER {user} IDENTIFIED WITH mysql_native_password BY 'same'");
        sites.on_site(NEW, &[&create]);
        sites.on_source(&[&format!("{create} {clause}"), &format!("GRANT DELETE ON {{}}.* TO {user}")]);
    }
    sites.on_site(NEW, &["CREATE USER stray", "GRANT SELECT ON {}.* TO stray"]);
    standby.start_job("accounts = true\n", &[]);
    standby.await_objects("shop", "3 accounts");
    sites.set_cut(true);
    standby.assert_refused(NEW, &PROMOTE, "account fired@%, account secure@%");
    sites.on_site(NEW, &["DROP USER fired, secure"]);
    assert!(standby.run(NEW, &PROMOTE).contains("only the target has account stray@%"));
}
