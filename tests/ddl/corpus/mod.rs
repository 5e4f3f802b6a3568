//! Compares `peer_schema::definition` with real servers. `scripts/suites/ddl-corpus` runs the long comparison with MariaDB's test suite.

mod cases;
mod oracle;

use std::path::Path;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_schema::definition::collation_name;

use crate::support::servers::{self, Server, servers};
use cases::Case;
use oracle::{Outcome, Report, Sandbox};

#[tokio::test]
#[ignore = "needs MySQL"]
async fn model_agrees_with_servers() {
    let report = compare(&cases::handwritten(), "model", true).await;
    assert_eq!(report.percent("", &[Outcome::Wrong, Outcome::Rejected]), 0.0);
    assert_eq!(report.percent("definition", &[Outcome::Refused]), 0.0);
    assert!(report.percent("statement", &[Outcome::Refused]) < 5.0);
}

/// `PEER_CORPUS` is a folder of test scripts. `PEER_CORPUS_STEP=n` runs only every nth case, and
/// `PEER_CORPUS_DEFINITIONS` only parses and prints the definitions.
#[tokio::test]
#[ignore = "scripts/suites/ddl-corpus downloads its cases and runs it"]
async fn model_agrees_with_servers_on_corpus() {
    let folder = std::env::var_os("PEER_CORPUS").expect("PEER_CORPUS names a folder; scripts/suites/ddl-corpus sets it");
    // Some of MariaDB's regression tests crash other servers, so the servers are private.
    let pair = std::env::var("PEER_TEST_SERVERS").unwrap_or_else(|_| "8.0 9.7".into());
    let (source, target) = pair.split_once(' ').expect("two series");
    servers::use_pair(source, target);
    let step = std::env::var("PEER_CORPUS_STEP").map_or(1, |step| step.parse().unwrap());
    let has_changes = std::env::var_os("PEER_CORPUS_DEFINITIONS").is_none();
    let cases = cases::in_folder(Path::new(&folder), has_changes);
    assert!(!cases.is_empty(), "{folder:?} has no test scripts");
    let report = compare(&cases.into_iter().step_by(step).collect::<Vec<_>>(), "corpus", has_changes).await;
    assert!(report.percent("definition", &[Outcome::Refused]) <= 0.5);
    assert!(report.percent("statement", &[Outcome::Refused]) <= 2.0);
    // The suite also exercises bugs of the servers, which the model does not imitate.
    assert!(report.percent("", &[Outcome::Wrong]) <= 0.5);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn every_server_collation_is_known() {
    for server in [servers().source, servers().target] {
        let sql = "SELECT ID, COLLATION_NAME FROM information_schema.COLLATIONS";
        for (id, name) in server.conn().await.query::<(u16, String), _>(sql).await.unwrap() {
            assert_eq!(collation_name(id), Some(name), "collation {id}");
        }
    }
}

/// Uses each server as the source, with itself and the other server as targets.
async fn compare(cases: &[Case], prefix: &str, has_changes: bool) -> Report {
    let sandbox = async |server: Server, role: &str| {
        let schema = format!("{prefix}_{}_{role}", std::process::id());
        Sandbox::new(server.conn().await, server.conn().await, &schema).await
    };
    let mut report = Report::default();
    for (name, own, other) in [
        ("source", servers().source, servers().target),
        ("target", servers().target, servers().source),
    ] {
        let mut source = sandbox(own, "source").await;
        let mut twin = sandbox(own, "twin").await;
        let mut others = [sandbox(other, "target").await];
        let mut rest = cases;
        while let Err(at) = oracle::run(
            rest,
            &mut source,
            &mut twin,
            &mut others[..usize::from(has_changes)],
            &mut report,
        )
        .await
        {
            println!(
                "CRASH of the server in: {}",
                rest[at].iter().map(|statement| &statement.sql).join("; ")
            );
            servers::while_stopped(name, |_| {});
            rest = &rest[at + 1..];
            // The crash may have left a table that cannot be dropped, so the sandboxes get new schemas.
            source = sandbox(own, &format!("source{}", rest.len())).await;
            twin = sandbox(own, &format!("twin{}", rest.len())).await;
        }
        for sandbox in [source, twin].into_iter().chain(others) {
            sandbox.remove().await;
        }
    }
    report.print();
    report
}
