//! The binary: what goes to stdout and stderr, and the exit codes.

use std::process::{Output, Stdio};

use peer_cluster::health::JobPhase;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};

use super::scripted::ScriptedCluster;
use super::test_listeners::TestListeners;
use crate::support::peers::peer_command;
use crate::support::wait::until_ready;

fn command(args: &[&str]) -> Command {
    let mut command = Command::from(peer_command());
    command
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

async fn end(child: Child) -> Output {
    until_ready("the command ends", child.wait_with_output()).await.unwrap()
}

async fn peer(args: &[&str]) -> (i32, String, String) {
    let output = end(command(args).spawn().unwrap()).await;
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().expect("an exit code"),
        text(output.stdout),
        text(output.stderr),
    )
}

/// Asks the peer behind these listeners.
pub async fn ask(listeners: &TestListeners, args: &[&str]) -> (i32, String, String) {
    peer(&[&["--address", &listeners.http.to_string()], args].concat()).await
}

async fn dead_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().to_string()
}

fn job_file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

#[tokio::test]
async fn unreachable_peer_exits_with_3_and_prints_a_hint() {
    let address = dead_address().await;
    let (code, stdout, stderr) = peer(&["members", "--address", &address]).await;
    assert_eq!((code, stdout.as_str()), (3, ""));
    assert!(stderr.contains(&address) && stderr.contains("peer start"), "{stderr}");
    assert!(stderr.contains("PEER_CONFIG"), "{stderr}");
    let (code, stdout, _) = peer(&["jobs", "--json", "--address", &address]).await;
    let body: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((code, &body["error"]["code"]), (3, &"PEER1059".into()));
    let (code, _, stderr) = peer(&["shell", "--admin", &address]).await;
    assert_eq!(code, 3);
    assert!(stderr.contains(&address), "{stderr}");
}

#[tokio::test]
async fn other_service_on_the_port_counts_as_unreachable() {
    let listeners = TestListeners::open().await;
    let (code, _, stderr) = peer(&["members", "--address", &listeners.shell.to_string()]).await;
    assert_eq!(code, 3, "{stderr}");
    listeners.close().await;
}

#[tokio::test]
async fn usage_error_exits_with_2() {
    for args in [
        &["status", "--watch"][..],
        &["explode"],
        &["members", "now"],
        &["join"],
        &["status", "Not A Name"],
        &["submit"],
        &[],
        &["purge", "orders"],
        &["set", "orders"],
        &["start", "--log", "yaml"],
        &["revert", "orders", "first"],
    ] {
        let (code, stdout, stderr) = peer(args).await;
        assert_eq!((code, stdout.as_str()), (2, ""), "{args:?}");
        assert!(!stderr.is_empty(), "{args:?}");
    }
}

#[tokio::test]
async fn help_version_and_completions_need_no_peer() {
    let (code, stdout, _) = peer(&["help"]).await;
    assert_eq!(code, 0);
    assert!(stdout.contains("`peer copy`"), "{stdout}");
    assert!(peer(&["help", "submit"]).await.1.contains("--expect-version"));
    assert!(peer(&["help", "secret", "set"]).await.1.contains("Usage: peer secret set"));
    assert_eq!(peer(&["help", "secret", "explode"]).await.0, 2);
    assert_eq!(peer(&["version"]).await.1, format!("peer {}\n", env!("CARGO_PKG_VERSION")));
    let version: Value = serde_json::from_str(&peer(&["version", "--json"]).await.1).unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
    for shell in ["bash", "zsh", "fish"] {
        let (code, stdout, _) = peer(&["completions", shell]).await;
        assert!(code == 0 && stdout.contains("submit"), "{shell}");
    }
}

#[tokio::test]
async fn bash_completes_job_names() {
    let listeners = TestListeners::open().await;
    let script = r#"eval "$("$0" completions bash)"; COMP_CWORD=2; _peer_with_jobs "$0" or status; echo "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).arg(peer_command().get_program());
    bash.env("PEER_ADDRESS", listeners.http.to_string()).stdout(Stdio::piped());
    let output = end(bash.spawn().unwrap()).await;
    assert_eq!(String::from_utf8_lossy(&output.stdout), "orders\n");
    listeners.close().await;
}

#[tokio::test]
async fn ignored_cluster_file_is_mentioned() {
    let folder = tempfile::tempdir().unwrap();
    // Without a seed, `join` exits after it has read its configuration.
    let is_mentioned = async |args: &[&str]| {
        let output = end(command(args).current_dir(folder.path()).spawn().unwrap()).await;
        String::from_utf8_lossy(&output.stderr).contains("--config cluster.toml")
    };
    assert!(!is_mentioned(&["join"]).await);
    std::fs::write(folder.path().join("cluster.toml"), "").unwrap();
    assert!(is_mentioned(&["join"]).await);
    assert!(!is_mentioned(&["join", "--config", "cluster.toml"]).await);
}

#[tokio::test]
async fn advertising_a_host_name_is_refused_with_a_hint() {
    let (code, _, stderr) = peer(&["start", "--advertise", "db7.example:7420"]).await;
    assert!(code == 1 && stderr.contains("IP:PORT"), "{stderr}");
}

#[tokio::test]
async fn keygen_does_not_overwrite_a_key() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("cluster.key");
    let args = ["keygen", "--out", path.to_str().unwrap()];
    assert_eq!(peer(&args).await.0, 0);
    let key = std::fs::read(&path).unwrap();
    let (code, _, stderr) = peer(&args).await;
    assert_eq!(code, 1);
    assert!(stderr.contains("a path that does not exist yet"), "{stderr}");
    assert_eq!(std::fs::read(&path).unwrap(), key, "the old key stays");
}

#[tokio::test]
async fn every_query_has_text_and_json_output() {
    let listeners = TestListeners::open().await;
    let cases = [
        (&["members"][..], "as sh-1 sees it"),
        (&["jobs"], "sh-1 -> bj-1"),
        (&["status", "orders"], "1 of 2 tables"),
        (&["set", "orders", "link.rate=10 MB/s"], "updated: version 3"),
        (&["history", "orders"], "link.rate: 0 -> 10 MB/s"),
        (&["revert", "orders", "1"], "updated: version 3"),
        (&["conflicts", "orders"], "update of .orders"),
        (
            &[
                "skip",
                "orders",
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:7",
                "--reason",
                "it's known",
            ],
            "will skip that transaction",
        ),
        (&["pause", "orders"], "paused"),
        (&["resume", "orders"], "resumed"),
        (&["stop", "orders"], "stopped"),
        (&["restart", "orders"], "restarted"),
        (&["purge", "orders", "--yes"], "purged"),
        (&["stop", "orders", "--fence"], "epoch 7 of `bj-1` is fenced"),
        (
            &["purge", "orders", "--yes", "--target"],
            "its tables are kept with all their rows",
        ),
    ];
    for (args, expected) in cases {
        let (code, stdout, stderr) = ask(&listeners, args).await;
        assert_eq!((code, stderr.as_str()), (0, ""), "{args:?}");
        assert!(stdout.contains(expected), "{args:?}: {stdout}");
        let (code, stdout, _) = ask(&listeners, &[args, &["--json"]].concat()).await;
        assert_eq!(code, 0);
        assert!(serde_json::from_str::<Value>(&stdout).unwrap().is_object(), "{args:?}");
    }
    let (code, stdout, stderr) = ask(&listeners, &["status", "nope"]).await;
    assert_eq!((code, stdout.as_str()), (1, ""));
    assert!(stderr.contains("PEER1051"), "{stderr}");
    listeners.close().await;
}

#[tokio::test]
async fn submit_reports_all_errors_and_accepts_a_valid_job() {
    let listeners = TestListeners::open().await;
    let (good, bad) = (job_file("name = \"orders\""), job_file("broken"));
    let (code, stdout, _) = ask(&listeners, &["submit", good.path().to_str().unwrap()]).await;
    assert_eq!(code, 0);
    assert!(stdout.contains("orders accepted"), "{stdout}");
    let (code, _, stderr) = ask(&listeners, &["submit", bad.path().to_str().unwrap()]).await;
    assert_eq!(code, 1);
    assert!(stderr.contains("`a`") && stderr.contains("`b`"), "{stderr}");
    let (code, _, stderr) = ask(&listeners, &["submit", "/nowhere/job.toml"]).await;
    assert_eq!(code, 1);
    assert!(stderr.contains("/nowhere/job.toml"), "{stderr}");
    listeners.close().await;
}

#[tokio::test]
async fn wait_succeeds_when_the_job_streams() {
    let listeners = TestListeners::with(ScriptedCluster::new(3, JobPhase::Streaming)).await;
    let job = job_file("name = \"orders\"");
    let (code, stdout, stderr) = ask(&listeners, &["submit", job.path().to_str().unwrap(), "--wait", "--json"]).await;
    assert_eq!(code, 0, "{stderr}");
    let status: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(status["state"], "streaming");
    assert!(stderr.contains("orders: copying, 1 of 2 tables"), "{stderr}");
    listeners.close().await;
}

#[tokio::test]
async fn wait_fails_on_job_failure_or_timeout() {
    let listeners = TestListeners::with(ScriptedCluster::new(2, JobPhase::Failed)).await;
    let job = job_file("name = \"orders\"");
    let path = job.path().to_str().unwrap();
    let (code, stdout, stderr) = ask(&listeners, &["submit", path, "--wait", "--json"]).await;
    assert_eq!(code, 1);
    assert_eq!(
        serde_json::from_str::<Value>(&stdout).unwrap()["state"],
        "failed",
        "the status is the answer"
    );
    assert!(stderr.contains("PEER1301") && stderr.contains("start it"), "{stderr}");
    listeners.close().await;
    let listeners = TestListeners::open().await;
    let (code, _, stderr) = ask(&listeners, &["submit", path, "--wait", "--timeout", "500ms"]).await;
    assert_eq!(code, 1);
    assert!(stderr.contains("the job continues"), "{stderr}");
    listeners.close().await;
}

#[tokio::test]
async fn ctrl_c_interrupts_wait_without_stopping_the_job() {
    let listeners = TestListeners::open().await;
    let job = job_file("name = \"orders\"");
    let address = listeners.http.to_string();
    let mut child = command(&["--address", &address, "submit", job.path().to_str().unwrap(), "--wait"])
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    // The signal is caught from the first question on.
    while !lines
        .next_line()
        .await
        .unwrap()
        .expect("it tells how far the job is")
        .contains("copying")
    {}
    let killed = Command::new("kill")
        .args(["-INT", &child.id().unwrap().to_string()])
        .status()
        .await
        .unwrap();
    assert!(killed.success());
    let mut rest = String::new();
    while let Some(line) = lines.next_line().await.unwrap() {
        rest.push_str(&line);
    }
    assert!(rest.contains("the job continues"), "{rest}");
    assert_eq!(end(child).await.status.code(), Some(130));
    listeners.close().await;
}

#[tokio::test]
async fn piped_shell_prints_only_results() {
    let listeners = TestListeners::open().await;
    let mut child = command(&["shell", "--admin", &listeners.shell.to_string()])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin
        .write_all(b"version\nsubmit <<EOF\nname = \"orders\"\nEOF\njobs --json\nquit\n")
        .await
        .unwrap();
    drop(stdin);
    let output = end(child).await;
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert!(output.status.success(), "{text}");
    assert_eq!(lines.len(), 3, "{text}");
    assert!(lines[0].contains("on sh-1") && lines[1].contains("accepted"), "{text}");
    assert!(serde_json::from_str::<Value>(lines[2]).unwrap().is_object());
    listeners.close().await;
}
