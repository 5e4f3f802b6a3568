//! Misconfigurations that last only while somebody is connected: readers of the source's binlog, sessions of an earlier owner.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer_mysql::source::binlog::{BinlogReader, ReaderOptions, Scope};
use peer_replication::diagnostic::{Diagnostic, Severity};
use peer_replication::job::database::Secret;
use peer_replication::stream::TransactionSet;

use super::fixture::{Case, CheckFixture, REPLICA_NUMBER, REPLICA_UUID, ServerRole, statements};
use crate::support::servers::servers;
use crate::support::target::with_connector;
use crate::support::wait::until_async;

fn finding_with_code<'a>(findings: &'a [Diagnostic], id: &str) -> &'a Diagnostic {
    findings
        .iter()
        .find(|finding| finding.code == id)
        .unwrap_or_else(|| panic!("no {id}: {findings:#?}"))
}

fn tell(name: &str, finding: &Diagnostic) {
    let Diagnostic {
        code: id, object, found, ..
    } = finding;
    println!("{id:<9} {:<5} {name:<46} {object}: {found}", finding.severity.as_str());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn replica_with_the_same_uuid_or_server_id_is_reported() {
    // Every fixture has the same numbers.
    let fixture = CheckFixture::new("replicas").await;
    let other_uuid = "0f0f0f0f-0000-8000-a000-000000000001";
    for (name, uuid, severity, says) in [
        ("a replica with the job's UUID", REPLICA_UUID, Severity::Fail, REPLICA_UUID),
        ("a replica with the job's number", other_uuid, Severity::Warn, "3000000001"),
    ] {
        let options = ReaderOptions {
            server_id: REPLICA_NUMBER,
            replica_uuid: uuid.into(),
            from: TransactionSet::default(),
            heartbeat: Duration::from_secs(1),
        };
        let reader = BinlogReader::open(
            &with_connector(&fixture.spec.source.endpoint),
            options,
            Scope::new(Vec::new()),
        )
        .await
        .unwrap();
        let findings = fixture.check(&Case::default()).await;
        drop(reader);
        let found = finding_with_code(&findings, "PEER1832");
        tell(name, found);
        assert_eq!(found.severity, severity, "{found:?}");
        assert!(found.found.contains(says) && !found.fix.is_empty(), "{found:?}");
        // The server forgets a replica when it next writes to it.
        until_async("the server forgets the replica", async || {
            let findings = fixture.check(&Case::default()).await;
            if finding_with_code(&findings, "PEER1832").severity == Severity::Ok {
                return Some(());
            }
            fixture
                .run(ServerRole::Source, &["FLUSH BINARY LOGS".to_owned()])
                .await
                .unwrap();
            None
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn missing_privilege_to_kill_other_sessions_is_reported() {
    let fixture = CheckFixture::new("sessions").await;
    let run = async |statements: &[&str]| {
        let statements: Vec<String> = statements.iter().map(|one| (*one).to_owned()).collect();
        fixture.run(ServerRole::Target, &statements).await.unwrap();
    };
    run(&[
        "CREATE USER {u} IDENTIFIED BY 'right'",
        "GRANT SELECT ON *.* TO {u}",
        "CREATE USER {u}_old IDENTIFIED BY 'right'",
        "CREATE DATABASE {m}",
        "CREATE TABLE {m}.session (job VARCHAR(64), connection_id BIGINT UNSIGNED, lock_name VARCHAR(64))",
    ])
    .await;
    let as_user = |user: &str| {
        let opts = mysql_async::OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(servers().target.port)
            .user(Some(user.to_owned()))
            .pass(Some("right"));
        mysql_async::Conn::new(opts)
    };
    let mut old = as_user(&format!("{}_old", fixture.user)).await.unwrap();
    let lock = format!("{}.lock", fixture.user);
    let taken: Option<u8> = old.query_first(format!("SELECT GET_LOCK('{lock}', 0)")).await.unwrap();
    assert_eq!(taken, Some(1));
    run(&[&format!(
        "INSERT INTO {{m}}.session VALUES ('orders', {}, '{lock}')",
        old.id()
    )])
    .await;
    let user = fixture.user.clone();
    let certificate = servers().target.certificate();
    let case = super::fixture::case("a session of another account", "PEER1831").spec(move |spec| {
        spec.sink.endpoint_mut().user = user.clone();
        spec.sink.endpoint_mut().tls = peer_replication::job::database::TlsMode::Required;
        spec.sink.endpoint_mut().tls_certificate = Some(certificate.clone());
        spec.sink.endpoint_mut().password = Secret::Text("right".into());
        spec.sink.endpoint_mut().tls_certificate = Some(servers().target.certificate());
    });
    let findings = fixture.check(&case).await;
    let found = finding_with_code(&findings, "PEER1831");
    tell(case.name, found);
    let mut new = as_user(&fixture.user).await.unwrap();
    let refused = new.query_drop(format!("KILL CONNECTION {}", old.id())).await.is_err();
    run(&statements(&found.fix.sentence())).await;
    new.disconnect().await.unwrap();
    let after = fixture.check(&case).await;
    let after = finding_with_code(&after, "PEER1831").clone();
    let mut new = as_user(&fixture.user).await.unwrap();
    let killed = new.query_drop(format!("KILL CONNECTION {}", old.id())).await;
    new.disconnect().await.unwrap();
    drop(old);
    run(&["DROP USER {u}", "DROP USER {u}_old", "DROP DATABASE {m}"]).await;
    assert_eq!(found.severity, Severity::Warn, "{found:?}");
    assert!(found.found.contains("from an account other than"), "{found:?}");
    assert!(refused, "without the right the session cannot be ended");
    assert_eq!(after.severity, Severity::Ok, "{after:?}");
    killed.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn history_list_length_grows_with_an_open_snapshot() {
    let fixture = CheckFixture::new("history").await;
    let length = async || {
        let findings = fixture.check(&Case::default()).await;
        let found = finding_with_code(&findings, "PEER1833").found.clone();
        let (number, _) = found.split_once(' ').unwrap();
        number.parse::<u64>().unwrap_or_else(|_| panic!("{found}"))
    };
    let mut view = servers().source.conn().await;
    view.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await.unwrap();
    fixture
        .run(ServerRole::Source, &["INSERT INTO {s}.a VALUES (0)".to_owned()])
        .await
        .unwrap();
    let updates: Vec<String> = (0..200).map(|n| format!("UPDATE {{s}}.a SET id = {} ", n + 1)).collect();
    fixture.run(ServerRole::Source, &updates).await.unwrap();
    let grown = length().await;
    view.disconnect().await.unwrap();
    assert!(grown >= 200, "{grown} after 200 transactions behind a view");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn checks_pass_while_statements_contain_an_emoji() {
    crate::support::servers::use_pair("9.7", "9.7");
    let fixture = CheckFixture::new("emoji").await;
    servers().source.start_statement_with_emoji().await;
    servers().target.start_statement_with_emoji().await;
    // The target then has no way to list its sessions, because its Performance Schema is off.
    servers()
        .target
        .run(&["SET GLOBAL performance_schema_show_processlist = ON"])
        .await;
    let findings = fixture.check(&Case::default()).await;
    assert!(
        findings.iter().all(|finding| finding.severity < Severity::Fail),
        "{findings:#?}"
    );
    assert_eq!(finding_with_code(&findings, "PEER1815").severity, Severity::Ok);
}
