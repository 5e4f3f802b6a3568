//! The log of a peer: its form, its level, and what never stands in it, in a core file or in an answer to a viewer.

use std::fs;

use itertools::Itertools;
use peer_flow::error::FlowError;
use peer_mysql::error::{Error, MismatchedRow};
use peer_replication::apply::ConflictKind;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::job::ErrorReport;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::support::accounts::PASSWORD;
use crate::support::cluster::TestCluster;
use crate::support::wait::until;

const VALUE: &str = "7654321";

fn assert_viewer_sees_no_value(cluster: &TestCluster, token: &str) {
    let job = cluster.job.name.as_str();
    for words in [
        &["status", job][..],
        &["history", job],
        &["logs", job],
        &["status"],
        &["jobs"],
        &["alerts"],
        &["cluster", "audit"],
    ] {
        let output = cluster
            .peers
            .any()
            .command(words)
            .arg("--json")
            .env("PEER_TOKEN", token)
            .output()
            .unwrap();
        let answer = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && !answer.contains(VALUE), "{words:?}: {output:?}");
        assert!(words[0] != "status" || answer.contains("[redacted"), "{answer}");
    }
}

/// Runs a job at the level `trace` into a conflict and then into a statement that MySQL refuses, and returns the log.
fn log_of_failures(format: &str) -> String {
    let mut cluster = TestCluster::builder(&format!("log{format}")).tables(&["t"]).build();
    cluster.on_source(&["ALTER TABLE {}.t MODIFY v VARCHAR(20)"]);
    cluster.peers.add("one", "dc1", &["--log", format]);
    let peer = cluster.peers.any();
    assert_eq!(peer.json(&["node", "log", "trace"]).unwrap()["filter"], "trace");
    cluster.start_job();
    let insert = format!("INSERT INTO {{}}.t VALUES ({VALUE}, '{VALUE}')");
    cluster.on_target(&[&insert]);
    cluster.on_source(&[&insert, "ALTER TABLE {}.t ADD UNIQUE (v)"]);
    assert!(cluster.await_state("paused").to_string().contains(VALUE));
    assert!(peer.log().contains("DEBUG"));
    let token = String::from_utf8(peer.cli(&["token", "add", "looks", "--role", "viewer"]).stdout).unwrap();
    assert_viewer_sees_no_value(&cluster, token.trim());

    peer.json(&["node", "log", "error"]).unwrap();
    cluster.on_target(&["UPDATE {}.t SET id = 1"]);
    cluster.job_command("restart");
    assert!(
        cluster
            .await_state("failed")
            .to_string()
            .contains(&format!("Duplicate entry '{VALUE}'"))
    );
    assert_viewer_sees_no_value(&cluster, token.trim());
    let log = until("both failures are logged", || {
        Some(peer.log()).filter(|log| log.matches("sink task failed").count() == 2)
    });
    assert_eq!(
        log.matches("sink task started").count(),
        1,
        "the second start is below the level: {log}"
    );
    let job_log = cluster.job_command("logs").to_string();
    assert_eq!(job_log.matches("sink task failed").count(), 2, "{job_log}");
    assert!(log.contains(" audit ") || log.contains("\"audit\""), "{log}");
    assert!(!job_log.contains("audit"), "{job_log}");
    for hidden in [VALUE, PASSWORD.split('"').next().unwrap(), "TRACE", "task{"] {
        assert!(!log.contains(hidden), "{hidden}: {log}");
        assert!(!job_log.contains(hidden), "even for an admin, {hidden}: {job_log}");
    }
    let of_process = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", peer.pid())).unwrap();
    assert!(of_process("limits").replace(' ', "").contains("Maxcorefilesize00bytes"));
    assert_eq!(of_process("coredump_filter"), "00000000\n");
    log
}

#[test]
#[ignore = "needs MySQL"]
fn text_log_redacts_conflict_keys() {
    let log = log_of_failures("text");
    assert!(
        log.contains("row [redacted] of ") && log.contains("already exists on the target"),
        "{log}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn redacted_json_log_is_valid_json() {
    for line in log_of_failures("json").lines() {
        let event: Value = serde_json::from_str(line).expect(line);
        assert!(event["job"].is_null() || event["job"] == "logjson", "{line}");
        assert!(
            ["timestamp", "level", "message"].iter().all(|field| event[field].is_string()),
            "{line}"
        );
    }
}

#[test]
#[ignore = "needs MySQL"]
fn logs_follow_a_job_from_peer_to_peer() {
    let mut cluster = TestCluster::builder("logfollow").tables(&["t"]).two_sites(1, 2).start();
    let [source, first_sink] = ["source", "sink"].map(|task| cluster.await_task_peer(task));
    let output = NamedTempFile::new().unwrap();
    let mut command = cluster.peers.peer(&source).command(&["logs", "logfollow", "--follow"]);
    let mut follower = command.stdout(output.reopen().unwrap()).spawn().unwrap();
    let await_lines = |words: &str, count: usize| {
        until(&format!("{words} is logged"), || {
            Some(fs::read_to_string(output.path()).unwrap()).filter(|text| text.matches(words).count() >= count)
        })
    };
    // This line does not name its job in the peer's own log.
    cluster.on_source(&["ALTER TABLE {}.t ADD w INT"]);
    await_lines(&format!("INFO  {first_sink} schema changed gtid="), 1);
    cluster.peers.peer_mut(&first_sink).kill();
    await_lines("sink task started", 2);
    let text = await_lines(&format!("{source} source task started"), 2);
    assert!(text.lines().all_unique(), "{text}");
    until("only the killed peer is unreachable", || {
        let answer = cluster.peers.peer(&source).json(&["logs", "logfollow", "-n", "1"]).unwrap();
        (answer["unreachable"] == json!([first_sink])).then_some(())
    });
    follower.kill().unwrap();
    follower.wait().unwrap();
}

fn server(code: u16, message: String) -> Error {
    Error::server("db:3306".into(), "a write", code, message)
}

/// Errors of every kind that carries a value, with wordings and column names that no pattern could foresee.
fn errors_with_values() -> Vec<Error> {
    let gtid = || "uuid:7".to_owned();
    let text = || format!("für '{VALUE}`\"\n error 1045: constraint '{VALUE}' for column '{VALUE}'");
    let value = || Redactable::sensitive(text());
    let conflict = |column: &str| Error::RowMismatch {
        row: Box::new(MismatchedRow {
            foreign_index: None,
            is_other_row_kept: false,
            needs_manual_merge: false,
            is_unique_violation: false,
            shards: None,
            table: peer_schema::sql::name::TableName::new("s", "t"),
            kind: ConflictKind::Missing,
            operation: "update".into(),
            key: value(),
            condition: Redactable::sensitive(format!("{column} = {VALUE}")),
        }),
        gtid: gtid(),
        others: 0,
    };
    let mut errors = vec![
        server(1644, text()).in_transaction(&gtid()),
        Error::not_replicable(gtid(), value(), String::new(), String::new()),
        Error::DdlFailed {
            missing_table: None,
            fix: "".into(),
            gtid: gtid(),
            statement: value(),
            reason: value(),
        },
        Error::NotSkippable {
            gtid: gtid(),
            statement: value(),
            reason: "".into(),
        },
    ];
    errors.extend([1048, 1062, 1366, 3819, 54321].map(|code| server(code, text())));
    errors.extend(["id", "a[0]", "a:b", "[net] price: old", "x of y on the target; z"].map(conflict));
    errors
}

#[test]
fn errors_never_reveal_row_values() {
    for error in errors_with_values() {
        let fault = error.diagnostic();
        let error = FlowError::from(error);
        let sent = serde_json::to_string(&error.report(String::new())).unwrap();
        let received: ErrorReport = serde_json::from_str(&sent).unwrap();
        let shown = format!(
            "{error} {error:?} {fault} {fault:?} {received:?} {} {}",
            received.text(),
            received.diagnostics.primary().fix
        );
        assert!(!shown.contains(VALUE), "{shown}");
        assert!(received.text().reveal().contains(VALUE), "{shown}");
    }
}

#[test]
fn redaction_keeps_error_numbers_and_safe_messages() {
    assert_eq!(
        server(1062, VALUE.into()).to_string(),
        "`db:3306` returned error 1062 (a write): [redacted]"
    );
    assert!(
        server(1045, "Access denied for user 'repl'".into())
            .to_string()
            .ends_with("Access denied for user 'repl'")
    );
}
