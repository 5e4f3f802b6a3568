//! Who may do what over HTTP and in the shell, with tokens and without.

use std::time::Duration;

use peer_cluster::health::JobPhase;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::scripted::ScriptedCluster;
use super::test_listeners::TestListeners;
use crate::support::wait::until_async;

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

#[tokio::test]
async fn token_role_overrides_the_local_users_role() {
    let listeners = TestListeners::open().await;
    let requests = [
        ("GET", "/v1/jobs", ""),
        ("GET", "/metrics", ""),
        ("GET", "/v1/audit", ""),
        ("GET", "/v1/jobs/orders/conflicts", ""),
        ("POST", "/v1/jobs/orders/pause", ""),
        ("POST", "/v1/members/bj-1/drain", ""),
        ("GET", "/v1/tokens", ""),
    ];
    for (token, expected) in [
        ("viewer", [200, 200, 200, 403, 403, 403, 403]),
        ("operator", [200, 200, 200, 200, 200, 403, 403]),
        ("admin", [200; 7]),
        // A token for some jobs: neither others nor what is about all of them.
        ("shop", [200, 200, 200, 403, 403, 403, 200]),
        ("guessed", [401; 7]),
    ] {
        for ((method, path, body), expected) in requests.iter().zip(expected) {
            let (status, text) = listeners.request_with(method, path, &bearer(token), body).await;
            assert_eq!(status, expected, "{token} {method} {path}: {text}");
        }
        // For everybody, also with a token that has expired.
        assert_eq!(listeners.request_with("GET", "/v1/health", &bearer(token), "").await.0, 200);
    }
    listeners.close().await;
}

#[tokio::test]
async fn audit_log_records_caller_command_reason_and_outcome() {
    let runner = ScriptedCluster::new(u32::MAX, JobPhase::Streaming);
    let audit = runner.audit.clone();
    let listeners = TestListeners::with(runner).await;
    let headers = format!("{}Peer-Reason: switchöver\r\n", bearer("operator"));
    listeners
        .request_with("POST", "/v1/jobs/orders/stop?fence=true", &headers, "")
        .await;
    listeners.request_with("POST", "/v1/jobs/nope/pause", &headers, "").await;
    listeners
        .request_with(
            "POST",
            "/v1/jobs",
            &bearer("viewer"),
            "name = \"orders\"\n[source]\npassword = \"geheim\"",
        )
        .await;
    listeners.request_with("GET", "/v1/jobs", &headers, "").await;
    listeners.nc("pause orders --reason a person's hand\nquit\n").await;
    listeners.close().await;
    let entries = audit.lock().unwrap().clone();
    let seen: Vec<String> = entries
        .iter()
        .map(|entry| {
            let job = entry.job.as_ref().map_or("-", |job| job.0.as_str());
            let refused = entry.refused.split(' ').next().unwrap_or_default();
            format!(
                "{}: {} {job} {} ({}) {refused}",
                entry.who, entry.command, entry.arguments, entry.reason
            )
        })
        .collect();
    assert_eq!(
        seen[..3],
        [
            "token operator: stop orders fence=true (switchöver) ",
            "token operator: pause nope  (switchöver) PEER1051",
            "token viewer: submit orders  () PEER2202",
        ]
    );
    assert!(seen[3].ends_with(": pause orders  (a person's hand) "), "{seen:?}");
    assert_eq!(seen.len(), 4, "looking is not written: {seen:?}");
    assert!(!format!("{entries:?}").contains("geheim"));
}

#[tokio::test]
async fn shell_token_changes_the_callers_identity() {
    let listeners = TestListeners::open().await;
    let text = listeners
        .send_without_hello(b"auth guessed\nauth viewer\njobs\npause orders\nquit\n")
        .await;
    for expected in ["PEER2204", "token viewer may act as viewer", "sh-1 -> bj-1", "PEER2202"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    // Whoever knows a token was not tricked into connecting.
    let text = listeners.send_without_hello(b"auth operator\npause orders\nquit\n").await;
    assert!(text.contains("orders paused"), "{text}");
    listeners.close().await;
}

#[tokio::test]
async fn change_is_audited_even_if_the_client_disconnects() {
    let mut runner = ScriptedCluster::new(u32::MAX, JobPhase::Streaming);
    runner.command_time = Duration::from_millis(100);
    let audit = runner.audit.clone();
    let listeners = TestListeners::with(runner).await;
    let mut client = TcpStream::connect(listeners.http).await.unwrap();
    let request = format!(
        "POST /v1/jobs/orders/stop HTTP/1.1\r\nHost: {}\r\n{}Content-Length: 0\r\n\r\n",
        listeners.http,
        bearer("operator")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    drop(client);
    until_async("the audit log says who stopped the job", async || {
        (!audit.lock().unwrap().is_empty()).then_some(())
    })
    .await;
    listeners.close().await;
}

#[tokio::test]
async fn removed_token_stops_working_in_open_sessions() {
    let runner = ScriptedCluster::new(u32::MAX, JobPhase::Streaming);
    let (audit, removed) = (runner.audit.clone(), runner.removed.clone());
    let listeners = TestListeners::with(runner).await;
    let mut client = BufReader::new(TcpStream::connect(listeners.shell).await.unwrap());
    let mut line = String::new();
    client.write_all(b"auth operator\n").await.unwrap();
    while !line.contains("may act as operator") {
        line.clear();
        assert_ne!(client.read_line(&mut line).await.unwrap(), 0);
    }
    removed.lock().unwrap().push("operator".to_owned());
    client.write_all(b"pause orders\nquit\n").await.unwrap();
    let mut rest = String::new();
    client.read_to_string(&mut rest).await.unwrap();
    assert!(rest.contains("PEER2204") && !rest.contains("orders paused"), "{rest}");
    listeners.close().await;
    let audit = audit.lock().unwrap().clone();
    assert!(
        audit.len() == 1 && audit[0].refused.contains("PEER2204"),
        "a wrong token leaves a trace: {audit:?}"
    );
}
