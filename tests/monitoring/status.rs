//! What `status` says to somebody who was woken up: who is in the way, how far a job is that stands, and who is gone for good.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::Value;
use support::accounts;
use support::cluster::TestCluster;
use support::peers::{PeerGroup, TestPeer};
use support::servers::{self, servers};
use support::wait::until;

use crate::support;

/// The status of a job once it is as wanted.
fn await_status(peer: &TestPeer, job: &str, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    until(what, || peer.status(job).ok().filter(&wanted))
}

fn waits_for(session: u32) -> impl Fn(&Value) -> bool {
    move |status| status["sink"]["waits_for"]["holder"]["session"] == session
}

#[test]
#[ignore = "needs MySQL"]
fn table_lock_is_reported_without_performance_schema() {
    assert_table_lock_is_reported(&TestCluster::builder("tablelock").tables(&["t"]).one_peer().start());
}

#[test]
#[ignore = "needs MySQL"]
fn table_lock_is_reported_while_a_statement_contains_an_emoji() {
    let cluster = start_with_process_privilege("9.7");
    cluster.runtime.block_on(servers().target.start_statement_with_emoji());
    assert_table_lock_is_reported(&cluster);
}

/// Starts a job on private servers, with an account that can see the target's other sessions.
fn start_with_process_privilege(series: &str) -> TestCluster {
    servers::use_pair(series, series);
    let cluster = TestCluster::builder("process").tables(&["t"]).one_peer().build();
    let password = accounts::PASSWORD.replace('\'', "''");
    cluster.on_target(&[
        &format!("CREATE USER IF NOT EXISTS {} IDENTIFIED BY '{password}'", accounts::TARGET),
        &format!("GRANT PROCESS ON *.* TO {}", accounts::TARGET),
    ]);
    cluster.start_job();
    cluster
}

fn assert_table_lock_is_reported(cluster: &TestCluster) {
    let mut holder: Conn = cluster.runtime.block_on(servers().target.conn());
    cluster
        .runtime
        .block_on(holder.query_drop(cluster.expand("LOCK TABLES {}.t READ")))
        .unwrap();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    await_status(
        cluster.peers.any(),
        &cluster.job.name,
        "the headline speaks of a lock",
        |status| {
            status["headline"]
                .as_str()
                .is_some_and(|headline| headline.contains("for a lock"))
        },
    );
}

#[test]
#[ignore = "needs MySQL"]
fn status_names_the_oldest_transaction_without_performance_schema() {
    let cluster = start_with_process_privilege("8.4");
    let mut holder = cluster.runtime.block_on(servers().target.conn());
    let lock = cluster.expand("BEGIN; INSERT INTO {}.t VALUES (1, 'uncommitted')");
    cluster.runtime.block_on(holder.query_drop(lock)).unwrap();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    let status = await_status(
        cluster.peers.any(),
        &cluster.job.name,
        "the holder is named",
        waits_for(holder.id()),
    );
    assert_eq!(status["sink"]["waits_for"]["holder"]["account"], "root@127.0.0.1");
}

#[test]
#[ignore = "needs MySQL"]
fn status_names_the_blocking_session() {
    // The shared servers keep no account of locks.
    let target = servers::start("locks", &["--performance-schema=ON"]);
    let cluster = TestCluster::builder("locks").tables(&["t"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.submit_other("locks-other", (servers().source, target), "\"snapshot\"", "", &[]);
    let peer = cluster.peers.any();
    cluster.await_job_state("locks-other", "streaming");
    cluster.runtime.block_on(target.start_statement_with_emoji());
    let holder: Conn = cluster.runtime.block_on(target.conn());
    let session = holder.id();
    let mut holder = Some(holder);
    let mut run = |sql: &str| {
        let mut conn = holder.take().expect("it is given back");
        cluster.runtime.block_on(conn.query_drop(cluster.expand(sql))).expect(sql);
        holder = Some(conn);
    };

    run("BEGIN; SELECT * FROM {}.t WHERE id = 1 FOR UPDATE");
    cluster.on_source(&["UPDATE {}.t SET v = 'two'"]);
    let status = await_status(peer, "locks-other", "the holder of the row is named", waits_for(session));
    let headline = status["headline"].as_str().expect("a sentence");
    assert!(
        headline.contains(&format!("is waiting for a lock held by session {session}.")),
        "{headline}"
    );
    run("COMMIT");
    await_status(peer, "locks-other", "nobody is in the way", |status| {
        status["caught_up"] == true && status["sink"]["waits_for"].is_null()
    });

    run("BEGIN; SELECT * FROM {}.t");
    cluster.on_source(&["ALTER TABLE {}.t ADD COLUMN w INT"]);
    let status = await_status(peer, "locks-other", "the reader of the table is named", waits_for(session));
    let work = status["sink"]["now"]["what"].as_str().expect("the schema change");
    assert_eq!(work, cluster.expand("ALTER TABLE {}.t"));
    run("COMMIT");
    await_status(peer, "locks-other", "the table is changed", |status| {
        status["caught_up"] == true
    });
}

/// The lag of the job's sink in the metrics; `None` if it is unknown.
fn lag_metric(cluster: &TestCluster) -> Option<f64> {
    let url = format!("http://{}/metrics", cluster.peers.any().run_field("http"));
    let text = ureq::get(&url).call().ok()?.body_mut().read_to_string().ok()?;
    let name = format!("peer_applier_lag_seconds{{task=\"{}/sink\"}} ", cluster.job.name);
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name.as_str()))?
        .parse::<f64>()
        .ok()?;
    (!value.is_nan()).then_some(value)
}

#[test]
#[ignore = "needs MySQL"]
fn halted_job_shows_its_position_and_growing_lag() {
    let cluster = TestCluster::streaming("stands", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.await_equal();
    cluster.await_status("caught up", |status| status["caught_up"] == true);
    cluster.job_command("pause");
    let first = cluster.await_status("it stands, and its position is known", |status| {
        status["state"] == "paused" && status["position"]["applied"].is_string() && status["lag_ms"].is_u64()
    });
    let lag = |status: &Value| status["lag_ms"].as_u64().unwrap_or(0);
    cluster.await_status("the lag grows", |status| lag(status) > lag(&first) + 1000);
    let jobs = cluster.cli(&["jobs"]);
    let line = jobs["jobs"]
        .as_array()
        .unwrap()
        .iter()
        .find(|line| line["name"] == cluster.job.name.as_str());
    let line = line.expect("the job");
    assert!(
        line["lag_ms"].as_u64() > Some(1000) && line["rows_per_s"].is_null(),
        "{line:#}"
    );
    until("the metric has it too", || lag_metric(&cluster).filter(|lag| *lag > 1.0));

    cluster.job_command("resume");
    let status = cluster.await_status("caught up again", |status| {
        status["state"] == "streaming" && status["caught_up"] == true
    });
    assert_eq!(
        status["totals"]["owner_changes"], 0,
        "a start on the same peer is no move: {status:#}"
    );
    assert_eq!(
        status["headline"],
        format!("{} is streaming and up to date.", cluster.job.name)
    );
}

#[test]
#[ignore = "needs MySQL"]
fn resubmitted_job_does_not_inherit_old_errors() {
    let cluster = TestCluster::builder("anew").tables(&["t"]).one_peer().build();
    let file = cluster.file();
    let text = std::fs::read_to_string(&file).unwrap();
    // Nobody listens on port 1.
    let wrong = text.replace(&format!("port = {}\n", servers().target.port), "port = 1\n");
    std::fs::write(&file, wrong).unwrap();
    let peer = cluster.peers.any();
    peer.json(&["submit", &file, "--no-check"]).unwrap();
    let failing = cluster.await_status("its target is not reached", |status| {
        status["errors"][0]["code"] == "PEER1301"
    });
    let headline = failing["headline"].as_str().unwrap();
    assert!(headline.contains("cannot connect to the database"), "{headline}");
    peer.json(&["purge", &cluster.job.name, "--yes"]).unwrap();
    cluster.submit();
    cluster.await_status("the next one is well", |status| status["caught_up"] == true);
    let history = cluster.job_command("history");
    assert!(history["errors"].is_null(), "{history:#}");
}

/// Returns the screen of `peer status JOB`, with its wrapped lines joined.
fn screen(cluster: &TestCluster) -> String {
    let text = String::from_utf8(cluster.peers.any().cli(&["status", &cluster.job.name]).stdout).unwrap();
    println!("{text}");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "needs MySQL"]
fn failure_is_shown_as_one_sentence_one_detail_and_one_fix() {
    let cluster = TestCluster::streaming("once", &["t"]);
    cluster.on_source(&["SET SESSION binlog_format = STATEMENT; INSERT INTO {}.t VALUES (1, 'as a statement')"]);
    cluster.await_state("failed");
    let screen = screen(&cluster);
    for part in ["VALUES (?, ?)", "peer resync"] {
        assert_eq!(screen.matches(part).count(), 1, "{part}: {screen}");
    }
    assert!(
        screen.contains(" UTC: a source transaction cannot be replicated. detail transaction "),
        "{screen}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn status_of_an_unplaced_job_does_not_advise_running_status() {
    let mut cluster = TestCluster::builder("nowhere").tables(&["t"]).one_peer().build();
    cluster.job.sink_site = Some("nowhere");
    cluster.submit_unchecked();
    cluster.await_state("unplaced");
    let screen = screen(&cluster);
    assert!(!screen.contains("peer status") && screen.contains(" fix "), "{screen}");
}

#[test]
#[ignore = "starts real peers"]
fn forgotten_peer_can_rejoin() {
    let mut peers = PeerGroup::new("forget");
    for name in ["one", "two", "three"] {
        peers.add(name, "dc1", &[]);
    }
    peers.await_members(3);
    let refused = peers.peer("one").json(&["node", "forget", "three"]).unwrap_err();
    assert!(refused.contains("PEER1713"), "{refused}");
    let misspelt = peers.peer("one").json(&["node", "forget", "thre"]).unwrap_err();
    assert!(misspelt.contains("did you mean `three`"), "{misspelt}");
    peers.peer_mut("three").kill();
    let knows = |peer: &TestPeer, state: Option<&str>| {
        let seen = peer.json(&["members"]).ok()?;
        let found = seen["members"]
            .as_array()?
            .iter()
            .find(|member| member["name"] == "three")
            .cloned();
        (found.as_ref().and_then(|member| member["state"].as_str()) == state).then_some(())
    };
    for name in ["one", "two"] {
        until("its death is known", || knows(peers.peer(name), Some("dead")));
    }
    peers.peer("one").json(&["node", "forget", "three"]).unwrap();
    for name in ["one", "two"] {
        until("it is off the list", || knows(peers.peer(name), None));
    }
    let seed = peers.peer("one").run_field("peer");
    peers.peer_mut("three").restart(Some(&seed));
    peers.await_members(3);
}
