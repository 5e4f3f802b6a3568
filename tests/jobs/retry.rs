//! `[restart]` and `[reschedule]` with real peers and a database that fails: what is tried again says how often, when next, where
//! and why, whichever peer is asked; what is given up says which version failed and what to do.

use crate::support;

use std::net::TcpListener;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::accounts;
use support::job::JobFile;
use support::peers::{PeerGroup, TestPeer};
use support::schema::TestSchema;
use support::servers::{Server, servers};
use support::wait::until;

/// Guess: many times what a step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

fn status(peer: &TestPeer, job: &str) -> Value {
    peer.status(job).unwrap_or_else(|e| panic!("status: {e}"))
}

fn await_status(peer: &TestPeer, job: &str, what: &str, mut wanted: impl FnMut(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        until(what, LIMIT, || {
            last = status(peer, job);
            wanted(&last).then(|| last.clone())
        })
    }));
    found.unwrap_or_else(|panic| {
        eprintln!("last status: {last:#}");
        std::panic::resume_unwind(panic)
    })
}

/// A table with a row, and the account that the job's sink logs in with.
async fn prepared(word: &str) -> (TestSchema, String) {
    let schema = TestSchema::new(word).await;
    let user = format!("u_{}", schema.base);
    let table = format!("CREATE TABLE {}.t (id INT PRIMARY KEY)", schema.base);
    servers()
        .source
        .run(&[&table, &format!("INSERT INTO {}.t VALUES (1)", schema.base)])
        .await;
    let account = format!("CREATE USER '{user}'@'%' IDENTIFIED BY 'right'");
    servers()
        .target
        .run(&[&account, &format!("GRANT ALL ON *.* TO '{user}'@'%'")])
        .await;
    (schema, user)
}

/// The job's text with another account, and perhaps another port, for its sink.
fn job(schema: &TestSchema, user: &str, port: Option<u16>, policies: &str) -> String {
    let file = JobFile {
        extra: policies.to_owned(),
        ..JobFile::new(&schema.base)
    };
    let text = file.text(schema, &["t"]);
    let (head, sink) = text.split_once("[sink]").expect("a sink");
    let login = accounts::login_with(servers().target, user, "right");
    let mut sink = accounts::with_login(sink, accounts::TARGET, &login);
    if let Some(port) = port {
        sink = sink.replace(&format!("port = {}", servers().target.port), &format!("port = {port}"));
    }
    format!("{head}[sink]{sink}")
}

fn submit(peer: &TestPeer, schema: &TestSchema, text: &str, flags: &[&str]) {
    let file = support::guard::folder().join(format!("{}.toml", schema.base));
    std::fs::write(&file, text).expect("job file");
    let path = file.display().to_string();
    peer.json(&[&["submit", &path], flags].concat())
        .unwrap_or_else(|e| panic!("submit: {e}"));
}

fn closed_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn transient_error_is_retried_and_shown_on_every_peer() {
    let (schema, user) = prepared("retry").await;
    let target = servers().target;
    // Error 1226, which a retry may resolve.
    target
        .run(&[&format!("ALTER USER '{user}'@'%' WITH MAX_USER_CONNECTIONS 1")])
        .await;
    let opts = mysql_async::OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(target.port)
        .user(Some(&user))
        .pass(Some("right"));
    let only_connection = mysql_async::Conn::new(opts).await.unwrap();
    let peers = PeerGroup::in_two_sites("retry", 1, 1);
    let policies = "[restart]\nattempts = 40\ninterval = \"5 m\"\ndelay = \"300 ms\"\nmax_delay = \"2 s\"\n";
    submit(peers.any(), &schema, &job(&schema, &user, None, policies), &[]);

    let (owner, other) = (peers.peer("bj-1"), peers.peer("sh-1"));
    for asked in [owner, other] {
        let seen = await_status(asked, &schema.base, "a second try that waits", |status| {
            let retry = &status["retries"][0];
            retry["attempts"].as_u64() >= Some(2) && retry["next_at"].is_string()
        });
        let retry = &seen["retries"][0];
        assert_eq!(retry["peer"], "bj-1", "{seen:#}");
        assert_eq!(retry["class"], "retry", "{seen:#}");
        assert_eq!(
            (&retry["attempts_max"], &retry["moves_max"]),
            (&40.into(), &Value::Null),
            "{seen:#}"
        );
        assert!(retry["next_in_ms"].as_u64() <= Some(2500), "{seen:#}");
        assert!(retry["text"].as_str().unwrap().contains("max_user_connections"), "{seen:#}");
        assert!(retry["code"].as_str().unwrap().starts_with("PEER13"), "{seen:#}");
        assert!(seen["reason"].as_str().unwrap().contains("max_user_connections"), "{seen:#}");
    }
    let before = status(other, &schema.base)["retries"][0]["attempts"].as_u64();
    await_status(other, &schema.base, "one more attempt", |status| {
        status["retries"][0]["attempts"].as_u64() > before
    });
    let screen = until("the screen tells it too", LIMIT, || {
        let output = other.cli(&["status", &schema.base]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.contains("retry     on bj-1 ").then_some(text)
    });
    assert!(screen.contains("of 40 attempts"), "{screen}");

    target
        .run(&[&format!("ALTER USER '{user}'@'%' WITH MAX_USER_CONNECTIONS 0")])
        .await;
    only_connection.disconnect().await.unwrap();
    let streaming = await_status(other, &schema.base, "the job streams", |status| {
        status["state"] == "streaming"
    });
    assert!(streaming.get("retries").is_none(), "{streaming:#}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn job_fails_when_its_reschedule_attempts_are_exhausted() {
    let (schema, user) = prepared("moves").await;
    let peers = PeerGroup::in_two_sites("moves", 1, 2);
    let policies = "[reschedule]\nunlimited = false\nattempts = 1\ninterval = \"10 m\"\n";
    let wrong = job(&schema, &user, Some(closed_port()), policies);
    submit(peers.any(), &schema, &wrong, &[]);
    let asked = peers.peer("sh-1");
    let failed = await_status(asked, &schema.base, "the job fails", |status| status["state"] == "failed");
    let failure = &failed["failure"];
    assert_eq!(
        (&failure["incarnation"], &failure["version"]),
        (&1.into(), &1.into()),
        "{failed:#}"
    );
    assert_eq!(
        (&failure["class"], &failure["code"]),
        (&"replace".into(), &"PEER1301".into()),
        "{failed:#}"
    );
    assert!(failure["moves"].as_u64() >= Some(1), "{failed:#}");
    assert!(failure["peer"].as_str().unwrap().starts_with("bj-"), "{failed:#}");
    let fix = format!("peer restart {}", schema.base);
    assert!(failure["fix"].as_str().unwrap().contains(&fix), "{failed:#}");
    assert!(
        failed["reason"]
            .as_str()
            .unwrap()
            .contains("the maximum that `reschedule` allows"),
        "{failed:#}"
    );
    assert!(failed.get("retries").is_none(), "nothing is tried any more: {failed:#}");

    submit(asked, &schema, &job(&schema, &user, None, policies), &["--update"]);
    asked.json(&["restart", &schema.base]).unwrap();
    let running = await_status(asked, &schema.base, "the job streams", |status| {
        status["state"] == "streaming"
    });
    assert!(running.get("failure").is_none(), "{running:#}");
}

/// Ends the account's connections: who was let in before stays in otherwise.
async fn end_sessions(server: Server, user: &str) {
    let mut conn = server.conn().await;
    let ids = format!("SELECT id FROM information_schema.processlist WHERE user = '{user}'");
    for id in conn.query::<u64, _>(ids).await.unwrap() {
        // It may have ended by itself meanwhile.
        let _ = conn.query_drop(format!("KILL {id}")).await;
    }
    conn.disconnect().await.unwrap();
}

/// What an operator does on a server before anybody else knows of it, how it ends, and what the reason in `status` says meanwhile.
struct Change {
    wrong: String,
    right: String,
    reason: &'static str,
}

/// One row more arrives although `server` refuses the account for a while, and nobody tells the job anything.
async fn survives(change: &Change, server: Server, user: &str, schema: &TestSchema, asked: &TestPeer) {
    let count = |server: Server| async move { server.number(&format!("SELECT COUNT(*) FROM {}.t", schema.base)).await };
    server.run(&[&change.wrong]).await;
    end_sessions(server, user).await;
    let id = count(servers().source).await + 1;
    let insert = format!("INSERT INTO {}.t VALUES ({id})", schema.base);
    servers().source.run(&[&insert]).await;
    let seen = await_status(asked, &schema.base, change.reason, |status| {
        assert_ne!(status["state"], "failed", "nobody was to act: {status:#}");
        status["reason"].as_str().is_some_and(|reason| reason.contains(change.reason))
    });
    println!("port {}, {}: {} {}", server.port, change.wrong, seen["state"], seen["reason"]);
    server.run(&[&change.right]).await;
    let began = Instant::now();
    while count(servers().target).await < id {
        assert!(
            began.elapsed() < LIMIT,
            "row {id} did not arrive: {:#}",
            status(asked, &schema.base)
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn job_recovers_from_temporary_access_errors() {
    let (schema, user) = prepared("access").await;
    let account = format!("'{user}'@'%'");
    let grant = format!("GRANT ALL ON *.* TO {account}");
    let servers = servers();
    servers
        .source
        .run(&[&format!("CREATE USER {account} IDENTIFIED BY 'right'"), &grant])
        .await;
    let peers = PeerGroup::in_two_sites("access", 1, 1);
    let login = accounts::login_with(servers.source, &user, "right");
    let text = accounts::with_login(&job(&schema, &user, None, ""), accounts::SOURCE, &login);
    submit(peers.any(), &schema, &text, &[]);
    let asked = peers.peer("sh-1");
    await_status(asked, &schema.base, "the job streams", |status| {
        status["state"] == "streaming"
    });
    let password = Change {
        wrong: format!("ALTER USER {account} IDENTIFIED BY 'other'"),
        right: format!("ALTER USER {account} IDENTIFIED BY 'right'"),
        reason: "Access denied",
    };
    let lock = Change {
        wrong: format!("ALTER USER {account} ACCOUNT LOCK"),
        right: format!("ALTER USER {account} ACCOUNT UNLOCK"),
        reason: "Account is locked",
    };
    let revoked = |reason| Change {
        wrong: format!("REVOKE ALL ON *.* FROM {account}"),
        right: grant.clone(),
        reason,
    };
    for (change, server) in [
        (&password, servers.source),
        (&password, servers.target),
        (&lock, servers.source),
        (&revoked("REPLICATION CLIENT"), servers.source),
        (&revoked("privileges of"), servers.target),
    ] {
        survives(change, server, &user, &schema, asked).await;
    }
}

/// "I see none" is not "there is none": neither is the new table left out, nor the renamed one dropped.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn unreadable_table_is_not_mistaken_for_a_dropped_one() {
    let (schema, user) = prepared("unseen").await;
    let (source, target, base) = (servers().source, servers().target, &schema.base);
    let rights = format!("GRANT ALL ON *.* TO '{user}'@'%'");
    source
        .run(&[&format!("CREATE USER '{user}'@'%' IDENTIFIED BY 'right'"), &rights])
        .await;
    let peers = PeerGroup::in_two_sites("unseen", 1, 1);
    let login = accounts::login_with(source, &user, "right");
    let text = accounts::with_login(&job(&schema, &user, None, ""), accounts::SOURCE, &login).replace("table = \"t\"\n", "");
    submit(peers.any(), &schema, &text, &[]);
    let asked = peers.peer("sh-1");
    await_status(asked, base, "the job streams", |status| status["state"] == "streaming");

    source
        .run(&[
            &format!("REVOKE ALL ON *.* FROM '{user}'@'%'"),
            &format!("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO '{user}'@'%'"),
            // No pattern matches this name, so the table has to be looked up when it enters the job.
            &format!("CREATE TABLE {base}._next_new (id INT PRIMARY KEY)"),
            &format!("INSERT INTO {base}._next_new VALUES (7)"),
            &format!("RENAME TABLE {base}.t TO {base}.old, {base}._next_new TO {base}.t"),
        ])
        .await;
    await_status(asked, base, "command denied", |status| {
        assert_ne!(status["state"], "failed", "nobody was to act: {status:#}");
        status["reason"]
            .as_str()
            .is_some_and(|reason| reason.contains("command denied"))
    });
    source.run(&[&rights]).await;
    let tables =
        format!("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{base}' AND table_name IN ('t', 'old')");
    let arrived = format!("SELECT COUNT(*) FROM {base}.t WHERE id = 7");
    let began = Instant::now();
    while target.number(&tables).await < 2 || target.number(&arrived).await < 1 {
        assert!(began.elapsed() < LIMIT, "they did not arrive: {:#}", status(asked, base));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn wrong_password_fails_immediately_with_a_hint() {
    let (schema, user) = prepared("fatal").await;
    let target = servers().target;
    target.run(&[&format!("ALTER USER '{user}'@'%' IDENTIFIED BY 'other'")]).await;
    let peers = PeerGroup::in_two_sites("fatal", 1, 1);
    submit(peers.any(), &schema, &job(&schema, &user, None, ""), &["--no-check"]);
    let asked = peers.peer("sh-1");
    let failed = await_status(asked, &schema.base, "the job fails", |status| status["state"] == "failed");
    let failure = &failed["failure"];
    assert_eq!(
        (&failure["class"], &failure["code"]),
        (&"fatal".into(), &"PEER1304".into()),
        "{failed:#}"
    );
    assert_eq!(
        (&failure["peer"], &failure["version"]),
        (&"bj-1".into(), &1.into()),
        "{failed:#}"
    );

    let output = asked.cli(&["status", &schema.base]);
    let screen = String::from_utf8_lossy(&output.stdout).into_owned();
    // Lines break between words.
    let screen = screen.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        screen.contains(" failed at ") && screen.contains("(version 1 on bj-1 at "),
        "{screen}"
    );
    target.run(&[&format!("ALTER USER '{user}'@'%' IDENTIFIED BY 'right'")]).await;
    asked.json(&["restart", &schema.base]).unwrap();
    await_status(asked, &schema.base, "the job streams", |status| {
        status["state"] == "streaming"
    });
}
