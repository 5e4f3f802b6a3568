//! Real proxies, and the TLS of real servers.

use std::process::Command;

use mysql_async::{Conn, OptsBuilder};

use super::drill::{CHECKSUM, Drill, NEW, OLD};
use super::site::{Kind, MARIADB, MYSQL, Site, address, await_sql, block_on, sql};
use crate::support::servers::{self, Server};
use crate::support::wait::until;

fn behind_routers(mode: [&str; 2]) -> Drill {
    let [source, target] = ["old", "new"].map(|name| {
        let mut site = Site::start(name, Kind::Group, 1);
        site.start_router(mode, &[]);
        site
    });
    let drill = Drill::new(&mode.join("-").to_lowercase(), source, target);
    drill.grant();
    drill
}

fn replicate_copy_and_switch(drill: &Drill) {
    drill.submit();
    sql(
        drill.source.primary(),
        "ALTER TABLE shop.orders ADD note TEXT; CREATE TABLE shop.later (id INT PRIMARY KEY)",
    );
    drill.await_flow();
    drill.run(NEW, &["verify", "shop"]);

    let [from, to] = [(&drill.source, "shop"), (&drill.target, "copied")]
        .map(|(site, schema)| format!("mysql://root@{}/{schema}", site.hosts()));
    drill.run(OLD, &["copy", &from, &to]);
    assert_eq!(
        sql(drill.target.primary(), &CHECKSUM.replace("shop.", "copied.")),
        sql(drill.source.primary(), CHECKSUM)
    );
    drill.run(OLD, &["switch", "shop", "--prepare=source"]);
    drill.run(NEW, &["switch", "shop", "--prepare=target"]);
    drill.run(NEW, &["switch", "shop"]);
    drill.await_on(&drill.source, &Drill::mark(&drill.target), "1");
}

#[test]
#[ignore = "needs MySQL"]
fn p21_jobs_and_copies_work_through_router_in_each_tls_mode() {
    for mode in [
        ["PASSTHROUGH", "AS_CLIENT"],
        ["PREFERRED", "PREFERRED"],
        ["PREFERRED", "AS_CLIENT"],
        ["REQUIRED", "REQUIRED"],
        ["REQUIRED", "PREFERRED"],
        ["DISABLED", "DISABLED"],
    ] {
        replicate_copy_and_switch(&behind_routers(mode));
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p21_router_without_tls_survives_a_failover_to_a_member_with_another_key() {
    let replace_key = |data: &std::path::Path| {
        for file in ["private_key.pem", "public_key.pem"] {
            std::fs::remove_file(data.join(file)).unwrap();
        }
    };
    let mut target = Site::start("new", Kind::Group, 2);
    let (first, second) = (target.members[0], target.members[1]);
    servers::while_stopped("new1", replace_key);
    target.join(second);
    sql(
        first,
        "CREATE USER dba IDENTIFIED BY 'word'; GRANT ALL ON *.* TO dba WITH GRANT OPTION",
    );
    target.start_router(["DISABLED", "AS_CLIENT"], &[]);
    let drill = Drill::new("keys", Site::single("old", MYSQL), target);
    std::fs::write(drill.home.path().join(".my.cnf"), "[client]\nuser = dba\npassword = word\n").unwrap();
    let proxy = drill.target.hosts();
    let granted = drill.run(
        NEW,
        &[
            "grants",
            "shop.toml",
            "--apply=target",
            "--admin-user",
            "dba",
            "--trust-server",
            &proxy,
        ],
    );
    for member in [first, second] {
        let command = format!(
            "openssl pkey -pubin -in {}/public_key.pem -outform der | sha256sum",
            member.data_folder()
        );
        let digest = Command::new("sh").args(["-c", &command]).output().unwrap().stdout;
        assert!(granted.contains(str::from_utf8(&digest[..64]).unwrap()), "{granted}");
    }
    drill.run(OLD, &["grants", "shop.toml", "--apply=source", "--admin-user", "root"]);
    drill.submit();

    drill.target.switch_to(second);
    drill.await_flow();
    let from = format!("mysql://root@{}/shop", drill.source.hosts());
    drill.run(OLD, &["copy", &from, &format!("mysql://dba@{proxy}/copied")]);

    // A key that nobody has pinned gets no password.
    servers::while_stopped("new0", replace_key);
    drill.target.join(first);
    drill.target.switch_to(first);
    let problem = drill.await_problem("PEER2085").to_string();
    assert!(problem.contains("peer secret trust shop-target --add"), "{problem}");
    drill.assert_refused(
        OLD,
        &["copy", &from, &format!("mysql://dba@{proxy}/again")],
        "RSA key was replaced",
    );
    let data = drill.peers.members[NEW].data_dir().display().to_string();
    drill.run(NEW, &["secret", "trust", "shop-target", "--add", "--data-dir", &data]);
    drill.await_flow();
}

/// MySQL's own client has the same limit.
#[test]
#[ignore = "needs MySQL"]
fn p14_router_with_tls_on_one_side_works_only_while_the_server_has_cached_the_password() {
    for (mode, refusal) in [
        (
            ["DISABLED", "REQUIRED"],
            "set client_ssl_mode and server_ssl_mode to PREFERRED",
        ),
        (["REQUIRED", "DISABLED"], "server_ssl_mode = DISABLED"),
    ] {
        let drill = behind_routers(mode);
        drill.assert_refused(OLD, &["check", "shop.toml"], refusal);
        for (peer, site, side) in [(OLD, &drill.source, "source"), (NEW, &drill.target, "target")] {
            let secret = drill.peers.members[peer].data_dir().join(format!("secrets/shop-{side}.toml"));
            let secret: toml::Table = std::fs::read_to_string(secret).unwrap().parse().unwrap();
            let login = OptsBuilder::default()
                .ip_or_hostname("127.0.0.1")
                .tcp_port(site.primary().port)
                .user(Some(format!("peer_shop_{side}")))
                .pass(secret["password"].as_str())
                .prefer_socket(false);
            block_on(async { Conn::new(login).await?.disconnect().await }).unwrap();
        }
        replicate_copy_and_switch(&drill);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p14_router_that_gains_tls_can_be_trusted_without_the_password() {
    let mut drill = behind_routers(["DISABLED", "PREFERRED"]);
    for site in [&mut drill.source, &mut drill.target] {
        site.start_router(["PREFERRED", "PREFERRED"], &[]);
    }
    for (peer, secret) in [(OLD, "shop-source"), (NEW, "shop-target")] {
        drill.assert_refused(peer, &["check", "shop.toml"], &format!("peer secret trust {secret}"));
        let data = drill.peers.members[peer].data_dir().display().to_string();
        drill.run(peer, &["secret", "trust", secret, "--data-dir", &data]);
    }
    drill.submit();
    drill.await_flow();
}

#[test]
#[ignore = "needs MySQL"]
fn peer2404_router_that_shares_connections_is_refused_by_name() {
    let mut target = Site::start("new", Kind::Group, 1);
    let sharing = [
        "connection_sharing = 1",
        "[connection_pool]",
        "max_idle_server_connections = 8",
    ];
    target.start_router(["PREFERRED", "PREFERRED"], &sharing);
    let drill = Drill::new("sharing", Site::single("old", MYSQL), target);
    drill.assert_refused(
        NEW,
        &["grants", "shop.toml", "--apply=target"],
        "MySQL Router with connection_sharing",
    );
    assert_eq!(
        sql(
            drill.target.primary(),
            "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'peer%'"
        ),
        "0"
    );
    drill.check_page(NEW, &["grants", "shop.toml", "--apply=target"], "PEER2404");

    let port = drill.target.hosts().replace("127.0.0.1:", "");
    let hosts = format!("hosts = [\"{}\"]", address(drill.target.primary()));
    drill.edit_job(|text| text.replace(&format!("host = \"127.0.0.1\"\nport = {port}"), &hosts));
    drill.grant();
    drill.submit();
    drill.await_flow();
}

#[test]
#[ignore = "needs MySQL"]
fn p13_secret_gains_certificates_and_addresses_without_its_password() {
    let mut target = Site::start("new", Kind::Replicas(MARIADB), 2);
    target.start_haproxy();
    let drill = Drill::start("pins", Site::single("old", MARIADB), target);
    let (first, second) = (drill.target.members[0], drill.target.members[1]);
    let data = drill.peers.members[NEW].data_dir().display().to_string();
    let secret = |args: &[&str]| drill.run(NEW, &[&["secret"], args, &["--data-dir", &data]].concat());
    drill.target.await_caught_up(second);
    first.kill();
    drill.target.promote(second);
    drill.await_problem("PEER2085");
    secret(&["trust", "shop-target", "--add"]);
    drill.await_flow();

    secret(&["allow", "shop-target", "--for", &address(second)]);
    let listed = secret(&["list", "--json"]);
    assert!(
        listed.contains(&address(second)) && listed.contains(&second.certificate()),
        "{listed}"
    );
    assert_eq!(
        listed
            .split_once("\"certificates\":[")
            .unwrap()
            .1
            .split_once(']')
            .unwrap()
            .0
            .split(',')
            .count(),
        2
    );
}

/// Two owners on different nodes cannot kill each other's sessions, so only the fence keeps the older one from writing.
#[test]
#[ignore = "needs MySQL"]
fn p4_fence_holds_across_galera_nodes() {
    let drill = Drill::start("galera", Site::single("old", MARIADB), Site::start("new", Kind::Galera, 2));
    drill.await_flow();
    let own = drill.status()["sink"]["endpoint"].clone();
    let other = *drill.target.members.iter().find(|node| own != address(**node)).unwrap();
    let take_fence =
        "BEGIN; UPDATE peer_meta.fence SET epoch = epoch + 1; UPDATE peer_meta.progress SET epoch = epoch + 1; COMMIT";
    let changes = "ALTER TABLE shop.orders ADD note TEXT; INSERT INTO shop.orders (id) VALUES (1)";

    // The frozen owner wakes up with the changes in its socket, and an epoch that another node has replaced.
    let epoch = sql(other, "SELECT epoch FROM peer_meta.fence").parse::<u64>().unwrap();
    let owner = &drill.peers.members[NEW];
    owner.signal("STOP");
    sql(other, take_fence);
    sql(drill.source.primary(), changes);
    sql(other, "CREATE TABLE peer_meta.seen (epoch INT PRIMARY KEY)");
    sql(
        other,
        "CREATE TRIGGER peer_meta.watch AFTER UPDATE ON peer_meta.progress FOR EACH ROW INSERT IGNORE INTO seen VALUES (NEW.epoch)",
    );
    owner.signal("CONT");
    await_sql(other, "SELECT COUNT(*) FROM shop.orders WHERE id = 1", "1");
    let oldest_writer: u64 = sql(other, "SELECT MIN(epoch) FROM peer_meta.seen").parse().unwrap();
    assert!(
        oldest_writer > epoch + 1,
        "epoch {oldest_writer} has written after the fence moved from {epoch}"
    );
    drill.await_equal();
}

fn restart_with_version_1_certificate(name: &str, server: Server, flags: &[&str]) {
    servers::while_stopped(name, |data| {
        // `openssl x509 -req` writes version 3 as of OpenSSL 3.2, unless it is told otherwise.
        let script = "openssl req -new -key server-key.pem -subj /CN=db | openssl x509 -req -CA ca.pem -CAkey ca-key.pem -set_serial 1 \
                      -out server-cert.pem && openssl x509 -in server-cert.pem -text | grep -q 'Version: 1' \
                      || openssl req -x509v1 -new -config /dev/null -key server-key.pem -subj /CN=db -out server-cert.pem";
        assert!(
            Command::new("sh")
                .args(["-c", script])
                .current_dir(data)
                .status()
                .unwrap()
                .success()
        );
    });
    for setting in flags {
        sql(server, &format!("SET GLOBAL {setting}; ALTER INSTANCE RELOAD TLS"));
    }
}

#[test]
#[ignore = "needs MySQL"]
fn version_1_certificates_can_be_pinned() {
    let drill = Drill::new("version1", Site::single("old", MYSQL), Site::single("new", MYSQL));
    restart_with_version_1_certificate("old0", drill.source.primary(), &["tls_version = 'TLSv1.2'"]);
    restart_with_version_1_certificate("new0", drill.target.primary(), &[]);
    drill.grant();
    drill.submit();
    drill.await_flow();
}

#[test]
#[ignore = "needs MySQL"]
fn p14_server_without_a_common_cipher_works_with_either_fix() {
    let drill = Drill::new("cipher", Site::single("old", MARIADB), Site::single("new", MARIADB));
    let restart = |name, cipher: &str| {
        servers::stop(name);
        servers::start_again(name, &["--tls-version=TLSv1.2", &format!("--ssl-cipher={cipher}")]);
    };
    for name in ["old0", "new0"] {
        restart(name, "AES128-GCM-SHA256");
    }
    let refusal = drill.assert_refused(OLD, &["grants", "shop.toml", "--apply=source"], "ECDHE-RSA-AES128-GCM-SHA256");
    assert!(refusal.contains("tls = \"disabled\""), "{refusal}");
    restart("old0", "ECDHE-RSA-AES128-GCM-SHA256");
    drill.edit_job(|text| text.replace("[sink]\n", "[sink]\ntls = \"disabled\"\n"));
    drill.grant();
    drill.submit();
    drill.await_flow();
    until("the target could take over", || {
        drill.try_run(NEW, &["promote", "shop", "--check"]).ok()
    });
}
