//! A job does not depend on the global values of session variables.

use peer_mysql::session::Session;
use peer_mysql::session::session_settings;

use crate::support::cluster::TestCluster;
use crate::support::hostile_settings;
use crate::support::servers::{self, servers};
use crate::support::target::{database, with_connector};

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn every_session_variable_is_set_or_known_to_be_harmless() {
    const ONLY_GLOBAL: u16 = 1238;
    let lines = include_str!("harmless_variables.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    let harmless: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
    let mut unclassified = Vec::new();
    for series in ["5.7", "8.0", "8.4", "9.7", "mariadb-10.11", "mariadb-11"] {
        let server = servers::start_series(series, series, &[]);
        hostile_settings::apply(server, |_| Some(0)).await;
        let mut session = Session::connect(&with_connector(&database(server))).await.unwrap();
        let variables: Vec<(String, String)> = session.rows("SHOW SESSION VARIABLES").await.unwrap();
        assert!(variables.len() > 400, "{series}: {variables:?}");
        let value = |name: &str| &variables.iter().find(|(own, _)| own == name).unwrap().1;
        assert_eq!(value("completion_type"), "NO_CHAIN", "{series}");
        assert!(value("optimizer_switch").contains("derived_merge=on"), "{series}");
        assert!(
            !value("optimizer_switch").contains("derived_condition_pushdown=on"),
            "{series}"
        );
        for (name, _) in variables {
            if session_settings::is_set(&name) != harmless.contains(&name.as_str()) {
                continue;
            }
            let outcome = session.execute(format!("SELECT @@SESSION.{name}")).await;
            if !outcome.is_err_and(|error| error.server_code() == Some(ONLY_GLOBAL)) {
                unclassified.push(format!("{name} ({series})"));
            }
        }
        server.kill();
    }
    assert!(unclassified.is_empty(), "not in exactly one class: {unclassified:#?}");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_global_select_limit_and_chained_transactions_lose_no_row() {
    servers::use_pair("8.0", "8.4");
    let cluster = TestCluster::builder("limit")
        .tables(&["t"])
        .columns("n INT")
        .one_peer()
        .build();
    let rows: Vec<String> = (0..3000).map(|n| format!("({n})")).collect();
    cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES {}", rows.join(","))]);
    for server in [servers().source, servers().target] {
        cluster.run(&server, &["SET GLOBAL sql_select_limit = 1000"]);
    }
    cluster.start_job();
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 3000);

    // `init_connect` applies to the job's accounts, but not to root.
    for server in [servers().source, servers().target] {
        cluster.run(
            &server,
            &["SET GLOBAL completion_type = CHAIN, init_connect = 'SET sql_select_limit = 0, NAMES latin1'"],
        );
    }
    cluster.on_target(&["DELETE FROM {}.t WHERE n = 1"]);
    cluster.job_command("restart");
    cluster.cli(&["resync", "limit", "--yes"]);
    cluster.await_status("the job is up to date", |status| status["caught_up"] == true);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 3000);
    assert_eq!(cluster.job_command("verify")["report"]["tables"][0]["rows"], 3000);
}
