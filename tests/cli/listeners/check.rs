//! `check` through each listener, and the warnings of a submit.

use peer::api::shell;

use super::test_listeners::{TestListeners, peer_with_file};

#[tokio::test]
async fn http_check_returns_a_flat_list_of_findings() {
    let listeners = TestListeners::open().await;
    let (status, view) = listeners.json("POST", "/v1/check", "fine").await;
    assert_eq!((status, &view["ok"]), (200, &true.into()));
    let mut keys: Vec<&String> = view["checks"][0].as_object().unwrap().keys().collect();
    keys.sort();
    assert_eq!(
        keys,
        ["code", "expected", "fix", "found", "id", "object", "peer", "severity", "side"]
    );
    let (status, view) = listeners.json("POST", "/v1/check", "other").await;
    assert_eq!((status, &view["ok"]), (200, &false.into()));
    assert_eq!(view["checks"][1]["severity"], "fail");
    assert_eq!(listeners.json("POST", "/v1/check", "broken").await.0, 400);
    listeners.close().await;
}

#[tokio::test]
async fn check_prints_findings_and_sets_the_exit_code() {
    let listeners = TestListeners::open().await;
    let (code, out, talk) = peer_with_file(&listeners, &["check"], "fine", &[]).await;
    assert_eq!((code, talk.as_str()), (0, ""));
    assert!(
        out.contains("ok    1 check of the source") && !out.contains("PEER1353"),
        "{out}"
    );
    let (_, out, _) = peer_with_file(&listeners, &["check"], "fine", &["--all"]).await;
    assert!(out.contains("ok    PEER1353  log_bin: ON"), "{out}");
    let (code, out, talk) = peer_with_file(&listeners, &["check"], "other", &[]).await;
    assert_eq!((code, talk.as_str()), (1, ""), "the answer says it all");
    assert!(out.contains("FAIL  PEER1356  binlog_format: MIXED"), "{out}");
    assert!(out.contains("fix       SET PERSIST binlog_format = 'ROW'"), "{out}");
    assert!(out.starts_with("orders cannot run yet: 1 FAIL, 1 warn, 1 ok\nFAIL "), "{out}");
    let (code, out, _) = peer_with_file(&listeners, &["check"], "other", &["--json"]).await;
    let view: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &view["ok"]), (1, &false.into()));
    listeners.close().await;
}

#[tokio::test]
async fn shell_checks_an_inline_job() {
    let listeners = TestListeners::open().await;
    let text = listeners.nc("check <<EOF\nother\nEOF\ncheck orders.toml\nquit\n").await;
    let answers: Vec<&str> = text.split(shell::PROMPT).collect();
    assert!(answers[1].contains("FAIL  PEER1356"), "{text}");
    assert!(answers[2].contains("peer check FILE"), "{text}");
    listeners.close().await;
}

#[tokio::test]
async fn submit_shows_warnings_unless_the_check_is_disabled() {
    let listeners = TestListeners::open().await;
    let (code, out, _) = peer_with_file(&listeners, &["submit"], "lone", &[]).await;
    assert!(code == 0 && out.contains("warn  PEER1851"), "{out}");
    let (code, out, _) = peer_with_file(&listeners, &["submit"], "lone", &["--no-check"]).await;
    assert!(code == 0 && !out.contains("PEER1851"), "{out}");
    listeners.close().await;
}
