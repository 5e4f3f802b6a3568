//! `peer rejoin` finds the right server, and refuses while it could not save or follow everything (promise P19).

use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};

use crate::support::servers;
use crate::support::standby::{NEW, OLD, PROMOTE, Standby};

const REJOIN: [&str; 2] = ["rejoin", "shop"];
const READ_ONLY: &str = "SELECT @@read_only";

/// Returns with the link cut.
fn standby_without_link(word: &str) -> Standby {
    let standby = Standby::new(word, ["8.4", "8.4"]);
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    standby.sites.set_cut(true);
    standby
}

#[test]
#[ignore = "needs MySQL"]
fn p19_rejoin_waits_for_prepared_transactions_and_saves_their_outcome() {
    let standby = standby_without_link("prepared");
    let sites = &standby.sites;
    for name in ["kept", "undone"] {
        sites.on_source(&[&format!(
            "XA START '{name}'; INSERT INTO {{}}.audit VALUES ('{name}'); XA END '{name}'; XA PREPARE '{name}'"
        )]);
    }
    standby.run(NEW, &PROMOTE);
    standby.reconnect();
    standby.assert_refused(OLD, &REJOIN, "2 prepared XA transactions");
    sites.on_source(&["XA COMMIT 'kept'", "XA ROLLBACK 'undone'"]);
    standby.run(OLD, &REJOIN);
    let saved = standby.saved("transactions.jsonl");
    let lines: Vec<Value> = saved.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (item, outcome) in [("kept", "xa_commit"), ("undone", "xa_rollback")] {
        let change = lines.iter().find(|line| line["after"]["item"] == item).unwrap();
        let ends = lines
            .iter()
            .filter(|line| line["prepared_transaction"] == change["transaction"]);
        assert_eq!(ends.map(|line| &line["operation"]).collect::<Vec<_>>(), [outcome], "{saved}");
    }
    sites.await_site_equal(&standby.server(NEW));
}

#[test]
#[ignore = "needs MySQL"]
fn rejoin_leaves_the_old_source_alone_while_it_could_not_follow() {
    let standby = standby_without_link("format");
    let sites = &standby.sites;
    sites.on_site(NEW, &["SET GLOBAL binlog_format = MIXED"]);
    assert!(standby.run(NEW, &PROMOTE).contains("no binary log in row format"));
    standby.reconnect();
    standby.assert_refused(OLD, &REJOIN, "binlog_format = ROW");
    assert_eq!(sites.site_text(OLD, READ_ONLY), "0");
    sites.on_site(NEW, &["SET GLOBAL binlog_format = ROW"]);
    standby.run(OLD, &REJOIN);
}

#[test]
#[ignore = "needs MySQL"]
fn rejoin_refuses_an_address_that_now_leads_to_the_new_primary() {
    let standby = standby_without_link("redirected");
    let sites = &standby.sites;
    servers::stop("old");
    standby.run(NEW, &PROMOTE);
    let [old, new] = [OLD, NEW].map(|site| ("127.0.0.1", standby.server(site).port));
    let listener = sites.runtime.block_on(TcpListener::bind(old)).unwrap();
    let proxy = sites.runtime.spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(new).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    sites.set_cut(false);
    standby.await_status(OLD, "shop", "the old site knows", |status| {
        ["promoted", "source_returned"]
            .iter()
            .any(|state| status["promotion"] == *state)
    });
    sites.peers.await_members(2);
    standby.assert_refused(OLD, &REJOIN, "now leads to the new primary");
    assert_eq!(sites.site_text(NEW, READ_ONLY), "0");

    proxy.abort();
    sites.runtime.block_on(proxy).unwrap_err();
    servers::start_again("old", &[]);
    standby.run(OLD, &REJOIN);
}

#[test]
#[ignore = "needs MySQL"]
fn p19_rejoin_follows_a_failover_in_the_old_site() {
    let standby = Standby::new("hosts", ["8.4", "8.4"]);
    let sites = &standby.sites;
    let first = standby.server(OLD);
    let second = servers::start_series("8.4", "second", &[]);
    let one = format!("host = \"127.0.0.1\"\nport = {}\n", first.port);
    let both = format!("hosts = [\"127.0.0.1:{}\", \"127.0.0.1:{}\"]\n", first.port, second.port);
    sites.replicate(second, first);
    sites.run(&second, &["SET GLOBAL read_only = ON"]);
    standby.start_edited_job("shop", "{}", |text| text.replace(&one, &both), &[]);
    let peer = &sites.peers.members[OLD];
    let secret = std::fs::read_to_string(peer.data_dir().join("secrets/shop-source.toml")).unwrap();
    let secret: toml::Table = secret.parse().unwrap();
    let endpoints = format!("--for 127.0.0.1:{} --for 127.0.0.1:{}", first.port, second.port);
    peer.run_in_shell(
        &format!("peer secret set shop-source {endpoints}"),
        secret["password"].as_str().unwrap(),
    );
    standby.await_objects("shop", "as of");
    sites.set_cut(true);
    standby.run(NEW, &PROMOTE);
    sites.on_source(&["SET GLOBAL read_only = ON"]);
    sites.replicate(second, first);
    sites.run(&second, &["STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF"]);
    sites.run(&second, &["INSERT INTO {}.audit VALUES ('never arrived')"]);
    standby.reconnect();
    let text = standby.run(OLD, &REJOIN);
    assert!(text.contains(&format!("Made 127.0.0.1:{} read-only", second.port)), "{text}");
    assert!(standby.saved("transactions.jsonl").contains("never arrived"));
}

#[test]
#[ignore = "needs MySQL"]
fn p19_rejoin_compares_a_table_to_which_the_new_primary_has_added_a_column() {
    let standby = Standby::new("deployed", ["8.0", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&[
        "CREATE TABLE {}.parts (id INT PRIMARY KEY, order_id BIGINT, FOREIGN KEY (order_id) REFERENCES {}.orders (id))",
        "INSERT INTO {}.orders VALUES (1, 'same'), (2, 'logged'), (3, 'third')",
        "INSERT INTO {}.parts VALUES (1, 1)",
    ]);
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    sites.set_cut(true);
    sites.on_source(&["SET sql_log_bin = 0", "UPDATE {}.orders SET item = 'unlogged' WHERE id = 2"]);
    standby.run(NEW, &PROMOTE);
    sites.on_site(
        NEW,
        &[
            "ALTER TABLE {}.orders ADD note VARCHAR(9) NOT NULL DEFAULT '' AFTER id, ADD KEY (note)",
            "ALTER TABLE {}.parts ADD amount INT",
            "ALTER TABLE {}.orders MODIFY item VARCHAR(80)",
            "UPDATE {}.orders SET note = 'new' WHERE id = 3",
        ],
    );
    standby.reconnect();
    assert!(standby.run(OLD, &REJOIN).contains("Saved 1 differing row"));
    assert!(standby.saved("rows.jsonl").contains("unlogged"));
    sites.await_site_equal(&standby.server(NEW));
    standby.run(OLD, &["verify", "shop-back"]);
}

#[test]
#[ignore = "needs MySQL"]
fn advice_for_a_table_that_cannot_be_compared_leaves_the_foreign_keys_intact() {
    let standby = Standby::new("narrowed", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&[
        "CREATE TABLE {}.parts (id INT PRIMARY KEY, order_id BIGINT, FOREIGN KEY (order_id) REFERENCES {}.orders (id))",
        "INSERT INTO {}.orders VALUES (1, 'first')",
        "INSERT INTO {}.parts VALUES (1, 1)",
    ]);
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    sites.set_cut(true);
    standby.run(NEW, &PROMOTE);
    sites.on_site(NEW, &["ALTER TABLE {}.orders DROP item"]);
    standby.reconnect();
    let drop = "SET foreign_key_checks = 0; DROP TABLE `{}`.`orders`";
    standby.assert_refused(OLD, &REJOIN, &sites.expand(drop));
    sites.on_source(&[drop]);
    assert!(standby.run(OLD, &REJOIN).contains("keep the files of the earlier runs"));
    standby.run(OLD, &["verify", "shop-back"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p19_rejoin_refuses_values_that_a_converted_column_cannot_represent() {
    const CHANGES: [(&str, &str, &str); 3] = [
        ("a", "INT", "INT AS (id + 1) STORED"),
        ("b", "DATETIME(6)", "DATETIME"),
        ("c", "CHAR(9) CHARSET utf8mb4", "CHAR(9) CHARSET latin1"),
    ];
    let standby = Standby::new("retyped", ["8.4", "8.4"]);
    let sites = &standby.sites;
    for (table, before, _) in CHANGES {
        sites.on_source(&[&format!("CREATE TABLE {{}}.{table} (id INT PRIMARY KEY, v {before})")]);
    }
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    sites.set_cut(true);
    standby.run(NEW, &PROMOTE);
    for (table, _, after) in CHANGES {
        sites.on_site(NEW, &[&format!("ALTER TABLE {{}}.{table} MODIFY v {after}")]);
    }
    standby.reconnect();
    standby.assert_refused(OLD, &REJOIN, &sites.expand("{}.a, {}.b, {}.c cannot be compared"));
}
