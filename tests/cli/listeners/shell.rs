//! The shell as `nc` sees it.

use peer::api::shell;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::test_listeners::TestListeners;

#[tokio::test]
async fn raw_tcp_session_answers_each_line_and_prompts() {
    let listeners = TestListeners::open().await;
    let text = listeners.nc("members\njobs\r\nstatus orders\n\nhelp\nquit\n").await;
    let answers: Vec<&str> = text.split(shell::PROMPT).collect();
    assert_eq!(answers.len(), 7, "greeting, five answers, nothing after quit: {text}");
    assert!(answers[1].contains("sh-1*") && answers[1].contains("beijing"), "{text}");
    assert!(
        answers[2].contains("sh-1 -> bj-1") && answers[2].contains("12.3k rows/s"),
        "{text}"
    );
    assert!(
        answers[3].contains("binlog.000003:157") && answers[3].contains("1 of 2 tables"),
        "{text}"
    );
    assert_eq!(answers[4], "", "an empty line is answered by the prompt alone");
    assert!(answers[5].contains("submit") && answers[5].contains("quit"), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    listeners.close().await;
}

#[tokio::test]
async fn shell_json_matches_the_http_body() {
    let listeners = TestListeners::open().await;
    for (line, path) in [
        ("members --json", "/v1/members"),
        ("status orders --json", "/v1/jobs/orders"),
        ("status nope --json", "/v1/jobs/nope"),
        ("history orders --json", "/v1/jobs/orders/history"),
        ("conflicts orders --json", "/v1/jobs/orders/conflicts"),
    ] {
        let text = listeners.nc(&format!("{line}\nquit\n")).await;
        let answer = text.split(shell::PROMPT).nth(1).unwrap();
        let value: Value = serde_json::from_str(answer).unwrap_or_else(|error| panic!("{error}: {answer}"));
        assert_eq!(value, listeners.json("GET", path, "").await.1, "{line}");
    }
    listeners.close().await;
}

#[tokio::test]
async fn job_is_submitted_inline() {
    let listeners = TestListeners::open().await;
    let text = listeners
        .nc("submit <<EOF\nname = \"orders\"\nquit\nEOF\nsubmit --update <<END\nother\nEND\nsubmit <<E\nbroken\nE\nexit\n")
        .await;
    let answers: Vec<&str> = text.split(shell::PROMPT).collect();
    assert_eq!(answers.len(), 5, "{text}");
    assert!(
        answers[1].contains("orders accepted") && answers[1].contains("2 of 3 peers"),
        "{text}"
    );
    assert!(answers[2].contains("orders updated"), "{text}");
    assert!(
        answers[3].contains("`a`") && answers[3].contains("`b`"),
        "every fault: {text}"
    );
    listeners.close().await;
}

#[tokio::test]
async fn shell_error_prints_a_hint_and_keeps_the_session() {
    let listeners = TestListeners::open().await;
    let text = listeners
        .nc("explode\nshow\nstatus nope\ncluster snapshot save a.snap\npurge orders\n# a comment\nversion\nquit\n")
        .await;
    for expected in [
        "no such command",
        "show JOB",
        "PEER1051",
        "cannot read or write files",
        "--yes",
        "peer 0.1.0 on sh-1",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    listeners.close().await;
}

#[tokio::test]
async fn overlong_line_closes_the_connection() {
    let listeners = TestListeners::open().await;
    let text = listeners.nc(&"x".repeat(shell::LINE_BYTES_MAX + 10)).await;
    assert!(text.contains("PEER1058"), "{text}");
    listeners.close().await;
}

#[tokio::test]
async fn oversized_job_text_is_not_run_as_commands() {
    let listeners = TestListeners::open().await;
    let text = listeners
        .nc(&format!("submit <<EOF\n{}EOF\nquit\n", "purge orders --yes\n".repeat(20_000)))
        .await;
    assert!(text.contains("PEER1055"), "{text}");
    assert!(!text.contains("purged"), "{text}");
    listeners.close().await;
}

/// Everything here ends in a line that stops a job, sent by somebody who was made to.
#[tokio::test]
async fn heredoc_of_a_refused_command_is_not_run_as_commands() {
    let listeners = TestListeners::open().await;
    let text = listeners.nc("submit --updat <<EOF\nquit\nEOF\nversion\nquit\n").await;
    let answers: Vec<&str> = text.split(shell::PROMPT).collect();
    assert_eq!(
        answers.len(),
        4,
        "greeting, a refusal, the version, nothing after quit: {text}"
    );
    assert!(answers[1].contains("--updat"), "{text}");
    let mut stream = TcpStream::connect(listeners.shell).await.unwrap();
    stream.write_all(b"submit <<EOF\nname = \"orders\"\n  EOF\n").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    assert!(text.contains("without a line containing only `EOF`"), "{text}");
    listeners.close().await;
}

#[tokio::test]
async fn cross_protocol_requests_cannot_run_shell_commands() {
    let listeners = TestListeners::open().await;
    let mut tls_greeting = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec();
    tls_greeting.extend([0x5a; 32]);
    tls_greeting.extend(b"\x00\x23\x00\x20\nstop orders\nstop orders\nstop orders\n\x00\x2b");
    for (who, bytes) in [
        ("a TLS greeting with a session ticket", &tls_greeting[..]),
        ("gopher://127.0.0.1/_stop%20orders%0A", b"stop orders\n\r\n"),
        (
            "a form of a web page",
            b"POST / HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\nstop orders\r\n",
        ),
        ("HTTP/0.9", b"GET /\nstop orders\n"),
        (
            "dict://127.0.0.1/stop:orders",
            b"CLIENT libcurl 8.5.0\r\nstop orders\r\nQUIT\r\n",
        ),
        ("SMTP", b"EHLO x\r\nstop orders\r\nquit\n"),
        ("a guess of the word", b"hello 00000000\nstop orders\nquit\n"),
        ("a job sent inline", b"submit <<EOF\nname = \"orders\"\nEOF\nquit\n"),
        (
            "a check, which connects to servers",
            b"check <<EOF\nname = \"orders\"\nEOF\nquit\n",
        ),
    ] {
        let text = listeners.send_without_hello(&[bytes, b"quit\n"].concat()).await;
        println!("{who}: {}", text.lines().skip(1).collect::<Vec<_>>().join(" | "));
        let done = ["orders stopped", "orders accepted", "PEER1851"];
        assert!(!done.iter().any(|done| text.contains(done)), "{who}: {text}");
    }
    assert!(listeners.nc("stop orders\nquit\n").await.contains("orders"), "a person can");
    listeners.close().await;
}

#[tokio::test]
async fn read_only_session_explains_how_to_enable_changes() {
    let listeners = TestListeners::open().await;
    let text = listeners.send_without_hello(b"jobs\nstop orders\nquit\n").await;
    let word = text.split(shell::HELLO).nth(1).unwrap().split('`').next().unwrap();
    assert!(
        text.contains("PEER2102") && text.contains(&format!("type `hello {word}`")),
        "{text}"
    );
    assert!(text.contains("sh-1 -> bj-1"), "looking is free: {text}");
    listeners.close().await;
}

#[tokio::test]
#[ignore = "needs a process of its own: opens many sockets"]
async fn idle_sessions_cannot_lock_out_a_new_one() {
    let listeners = TestListeners::open().await;
    let mut held = Vec::new();
    for _ in 0..shell::SESSIONS_MAX {
        let mut stream = TcpStream::connect(listeners.shell).await.unwrap();
        let mut greeting = [0_u8; 4];
        stream.read_exact(&mut greeting).await.unwrap();
        held.push(stream);
    }
    let text = listeners.nc("members\nquit\n").await;
    assert!(text.contains("bj-1"), "{text}");
    listeners.close().await;
}
