//! `peer check` and the check of a submit with real peers: who looks, what is refused, what is waited for.

use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::peers::{PeerGroup, TestPeer};
use crate::support::servers::servers;
use crate::support::wait::until;
use crate::support::{accounts, guard};

/// The checks of a number, from `peer check --json`.
fn findings_with_code<'a>(view: &'a Value, id: &str) -> Vec<&'a Value> {
    view["checks"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|check| check["id"] == id)
        .collect()
}

fn check(cluster: &TestCluster) -> (i32, Value) {
    let output = cluster.peers.any().cli(&["check", &cluster.file(), "--json"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let view = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{}", String::from_utf8_lossy(&output.stderr)));
    (output.status.code().unwrap(), view)
}

#[test]
#[ignore = "needs MySQL"]
fn check_inspects_both_servers_and_warns_about_a_single_peer() {
    let mut cluster = TestCluster::builder("looked").tables(&["t"]).one_peer().build();
    let (code, view) = check(&cluster);
    assert_eq!((code, &view["ok"]), (0, &true.into()), "{view:#}");
    for id in ["PEER1853", "PEER1854"] {
        assert_eq!(findings_with_code(&view, id)[0]["severity"], "warn", "{id}: {view:#}");
    }
    cluster.peers.add("two", "dc2", &[]);
    cluster.peers.await_members(2);
    let (_, view) = check(&cluster);
    for id in ["PEER1851", "PEER1852", "PEER1853", "PEER1854", "PEER1855"] {
        assert_eq!(findings_with_code(&view, id)[0]["severity"], "ok", "{id}: {view:#}");
    }
    for (id, side) in [("PEER1353", "source"), ("PEER1363", "target")] {
        let found = findings_with_code(&view, id)[0];
        assert_eq!(found["side"], side);
        assert!(["one", "two"].contains(&found["peer"].as_str().unwrap()), "{found}");
    }
    let text = cluster.peers.any().cli(&["check", &cluster.file()]);
    let text = String::from_utf8_lossy(&text.stdout).into_owned();
    println!("{text}");
    assert!(text.contains("0 FAIL"), "{text}");
    // Statements are not wrapped, so that they can be pasted.
    assert!(
        text.lines().all(|line| line.chars().count() <= 80 || line.ends_with(';')),
        "{text}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn submit_reports_all_failed_checks_and_stores_nothing() {
    let cluster = TestCluster::builder("refuses").tables(&["t"]).one_peer().build();
    cluster.on_target(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.t VALUES (1, 'x')",
    ]);
    cluster.on_source(&[
        "ALTER TABLE {}.t ENGINE = InnoDB",
        "CREATE TABLE {}.u (id INT) ENGINE = BLACKHOLE",
    ]);
    let file = cluster.file();
    let text = std::fs::read_to_string(&file).unwrap();
    let schema = &cluster.schema.base;
    std::fs::write(&file, format!("{text}[[tables]]\nschema = \"{schema}\"\ntable = \"u\"\n")).unwrap();
    let peer = cluster.peers.any();
    let output = peer.cli(&["submit", &file]);
    let talk = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{talk}");
    for word in [
        "PEER1824",
        "existing rows",
        "PEER1362",
        "BLACKHOLE",
        "RENAME TABLE",
        "ALTER TABLE",
    ] {
        assert!(talk.contains(word), "it does not say {word}: {talk}");
    }
    assert_eq!(peer.json(&["jobs"]).unwrap()["jobs"], serde_json::json!([]));
    let (code, view) = {
        let output = peer.cli(&["check", &file, "--json"]);
        (output.status.code(), serde_json::from_slice::<Value>(&output.stdout).unwrap())
    };
    assert_eq!((code, &view["ok"]), (Some(1), &false.into()), "{view:#}");
    let taken = peer.json(&["submit", &file, "--no-check"]).unwrap();
    assert_eq!(taken["result"], "accepted", "who says so gets it: {taken:#}");
    cluster.await_state("failed");
}

#[test]
#[ignore = "needs MySQL"]
fn submit_without_an_eligible_peer_only_warns() {
    let mut cluster = TestCluster::builder("lacks").tables(&["t"]).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.job.sink_site = Some("beijing");
    cluster.peers.add("paris-1", "paris", &[]);
    let (code, view) = check(&cluster);
    assert_eq!(
        (code, &findings_with_code(&view, "PEER1854")[0]["severity"]),
        (1, &"fail".into()),
        "{view:#}"
    );
    let taken = cluster.submit();
    assert_eq!(taken["result"], "accepted");
    let warned: Vec<&str> = taken["warnings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["id"].as_str().unwrap())
        .collect();
    assert!(warned.contains(&"PEER1854"), "{taken:#}");
    cluster.peers.add("bj-1", "beijing", &[]);
    cluster.await_state("streaming");
    let (code, view) = check(&cluster);
    assert_eq!(code, 0, "the rows on the target are its own: {view:#}");
    assert_eq!(findings_with_code(&view, "PEER1832")[0]["severity"], "ok");
    assert_eq!(cluster.submit()["result"], "unchanged");
}

/// What a refused command says; fails when it was not refused.
fn refused(cluster: &TestCluster, args: &[&str]) -> String {
    let output = cluster.peers.any().cli(args);
    let talk = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(
        output.status.code(),
        Some(1),
        "{args:?}: {}{talk}",
        String::from_utf8_lossy(&output.stdout)
    );
    talk
}

#[test]
#[ignore = "needs MySQL"]
fn credential_updates_are_checked_but_rate_updates_are_not() {
    let mut cluster = TestCluster::streaming("updated", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.await_equal();
    let file = cluster.file();
    let text = std::fs::read_to_string(&file).unwrap();
    let sink = text.find("[sink]").unwrap();
    let with_sink = |from: &str, to: &str| {
        let changed = text[sink..].replacen(from, to, 1);
        assert_ne!(changed, text[sink..]);
        std::fs::write(&file, format!("{}{changed}", &text[..sink])).unwrap();
    };
    let user = format!("upd_{}", std::process::id());
    cluster.on_target(&[&format!("CREATE USER {user} IDENTIFIED BY 'another'")]);
    with_sink(
        &accounts::login(servers().target, accounts::TARGET),
        &format!("user = \"{user}\"\npassword = \"\"\n"),
    );
    let talk = refused(&cluster, &["submit", &file, "--update"]);
    assert!(talk.contains("PEER1351") && talk.contains(&user), "{talk}");

    cluster.on_target(&[
        &format!("ALTER USER {user} IDENTIFIED BY ''"),
        &format!("GRANT SELECT ON *.* TO {user}"),
    ]);
    let talk = refused(&cluster, &["submit", &file, "--update"]);
    assert!(
        talk.contains("PEER1366") && talk.contains("INSERT") && talk.contains("GRANT"),
        "{talk}"
    );
    assert_eq!(cluster.status()["version"], 1, "nothing was stored");
    cluster.on_target(&[&format!("DROP USER {user}")]);

    // The rows on the target are the job's own, and a target that is read only is no matter of a rate.
    std::fs::write(&file, &text).unwrap();
    cluster.job.extra = "[link]\nrate = \"3 MB/s\"\n".into();
    let file = cluster.file();
    let taken = second_version(&cluster, &file);
    assert!(
        taken["warnings"].as_array().is_none_or(Vec::is_empty),
        "not looked at: {taken:#}"
    );
    cluster.await_state("streaming");
}

#[test]
#[ignore = "needs MySQL"]
fn table_update_of_an_unstarted_job_gets_a_full_check() {
    let mut cluster = TestCluster::builder("retabled").tables(&["t"]).one_peer().build();
    cluster.job.sink_site = Some("nowhere");
    cluster.submit();
    cluster.on_source(&[
        "CREATE TABLE {}.u (id INT) ENGINE = BLACKHOLE",
        "CREATE TABLE {}.w (id INT PRIMARY KEY)",
    ]);
    cluster.on_target(&[
        "CREATE DATABASE {}",
        "CREATE TABLE {}.w (id INT PRIMARY KEY)",
        "INSERT INTO {}.w VALUES (1)",
    ]);
    let file = cluster.file();
    let text = std::fs::read_to_string(&file).unwrap();
    let schema = &cluster.schema.base;
    let with = |tables: &[&str]| {
        let more: String = tables
            .iter()
            .map(|table| format!("[[tables]]\nschema = \"{schema}\"\ntable = \"{table}\"\n"))
            .collect();
        std::fs::write(&file, format!("{text}{more}")).unwrap();
    };
    with(&["u", "w"]);
    let talk = refused(&cluster, &["submit", &file, "--update"]);
    for word in ["PEER1362", "BLACKHOLE", "PEER1824", "existing rows"] {
        assert!(talk.contains(word), "it does not say {word}: {talk}");
    }
    assert_eq!(cluster.status()["version"], 1, "nothing was stored");
    cluster.on_target(&["TRUNCATE TABLE {}.w"]);
    with(&["w"]);
    let taken = second_version(&cluster, &file);
    assert!(
        !taken["warnings"].as_array().unwrap().is_empty(),
        "nobody may run its sink: {taken:#}"
    );
    with(&["u"]);
    let taken = cluster.cli(&["submit", &file, "--update", "--no-check"]);
    assert_eq!(taken["version"], 3, "who says so gets it: {taken:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn check_continues_when_one_server_cannot_be_inspected() {
    let cluster = TestCluster::builder("unseen").tables(&["t"]).one_peer().build();
    cluster.on_target(&["CREATE DATABASE {}", "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"]);
    // Whoever reads the table waits: the look takes longer than a check may.
    let locked = cluster.lock_on_target("t");
    let (code, view) = check(&cluster);
    let unseen = findings_with_code(&view, "PEER1856");
    assert_eq!((code, unseen.len()), (1, 1), "{view:#}");
    println!("PEER1856  FAIL  a side that cannot be looked at  {}", unseen[0]);
    assert_eq!(
        (&unseen[0]["severity"], &unseen[0]["object"]),
        (&"fail".into(), &"check of the target through one".into())
    );
    assert!(
        unseen[0]["found"].as_str().unwrap().starts_with("no answer within"),
        "{view:#}"
    );
    assert!(!unseen[0]["fix"].as_str().unwrap().is_empty(), "{view:#}");
    assert!(
        !findings_with_code(&view, "PEER1353").is_empty(),
        "the source is looked at: {view:#}"
    );
    drop(locked);
    let (code, view) = check(&cluster);
    assert_eq!((code, findings_with_code(&view, "PEER1856").len()), (0, 0), "{view:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn unreachable_database_fails_the_check_but_a_job_waits() {
    let cluster = TestCluster::builder("unreached").tables(&["t"]).one_peer().build();
    let file = cluster.file();
    let text = std::fs::read_to_string(&file).unwrap();
    let sink = text.find("[sink]").unwrap();
    let closed = text[sink..].replacen(
        &format!("port = {}", crate::support::servers::servers().target.port),
        "port = 1",
        1,
    );
    std::fs::write(&file, format!("{}{closed}", &text[..sink])).unwrap();
    let output = cluster.peers.any().cli(&["check", &file, "--json"]);
    let view: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1));
    let reach = findings_with_code(&view, "PEER1852")[0];
    assert_eq!(reach["severity"], "fail", "{view:#}");
    assert!(reach["found"].as_str().unwrap().contains("one: "), "{reach}");
    assert!(
        !findings_with_code(&view, "PEER1353").is_empty(),
        "the other side is looked at all the same: {view:#}"
    );
    assert_eq!(cluster.cli(&["submit", &file])["result"], "accepted");
}

/// Updates a job for the first time; what the submit answered.
fn second_version(cluster: &TestCluster, file: &str) -> Value {
    let taken = cluster.cli(&["submit", file, "--update"]);
    assert_eq!(
        (&taken["result"], &taken["version"]),
        (&"updated".into(), &2.into()),
        "{taken:#}"
    );
    taken
}

/// The cluster's job the other way round, under another name.
fn reverse_job(cluster: &TestCluster, name: &str) -> String {
    let (source, target) = (servers().source, servers().target);
    let text = cluster.job.text(&cluster.schema, &["t"]);
    let (head, sink) = text.split_once("[sink]").expect("a sink");
    let head = accounts::at_server(head, source, target);
    let sink = accounts::at_server(sink, target, source);
    let name_line = format!("name = \"{}\"", cluster.job.name);
    let text = format!("{head}[sink]{sink}").replace(&name_line, &format!("name = \"{name}\""));
    let path = guard::folder().join(format!("{}-{name}.toml", cluster.schema.base));
    std::fs::write(&path, text.replace("start = \"snapshot\"", "start = \"now\"")).unwrap();
    path.display().to_string()
}

fn failure_of(peer: &TestPeer, job: &str) -> String {
    until("the job is failed", || {
        let status = peer.status(job).ok()?;
        assert_ne!(status["state"], "streaming", "it runs: {status:#}");
        (status["state"] == "failed").then(|| status.to_string())
    })
}

#[test]
#[ignore = "needs MySQL"]
fn replication_loop_is_refused_even_across_clusters() {
    let cluster = TestCluster::streaming("round", &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    let back = reverse_job(&cluster, "back");
    let both = |text: &str| {
        text.contains("PEER2062") && text.contains("job back replicates") && text.contains("job round replicates it back")
    };

    let checked = cluster.peers.any().cli(&["check", &back, "--json"]);
    let text = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert!(checked.status.code() == Some(1) && both(&text), "{text}");
    let talk = refused(&cluster, &["submit", &back]);
    assert!(both(&talk), "{talk}");
    cluster.cli(&["submit", &back, "--no-check"]);
    let text = failure_of(cluster.peers.any(), "back");
    assert!(both(&text), "{text}");

    // Another cluster knows the first job from what it keeps on its target alone.
    let mut other = PeerGroup::new("round_other");
    other.add("other", "dc1", &[]);
    let foreign = reverse_job(&cluster, "foreign");
    let talk = other.any().json(&["submit", &foreign]).expect_err("is refused");
    assert!(
        talk.contains("PEER2062") && talk.contains("job round replicates it back"),
        "{talk}"
    );
    other.any().json(&["submit", &foreign, "--no-check"]).unwrap();
    let text = failure_of(other.any(), "foreign");
    assert!(text.contains("job round replicates it back"), "{text}");

    // Once the direction has changed, nothing is in the way.
    cluster.job_command("stop");
    other.any().json(&["restart", "foreign"]).unwrap();
    until("the other direction streams", || {
        let status = other.any().status("foreign").ok()?;
        (status["state"] == "streaming").then_some(())
    });
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t"), 1);
}

/// Returns a cluster for the job `race`, with table `t` on both servers.
fn race_cluster() -> TestCluster {
    let cluster = TestCluster::builder("race").tables(&["t"]).one_peer().build();
    cluster.on_target(&["CREATE DATABASE {}", "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"]);
    cluster
}

/// Waits until `race` or its reverse job `back` is refused as a loop, and checks that the other job replicates. Returns the name
/// of the refused job.
fn await_one_direction(cluster: &TestCluster, back_peer: &TestPeer) -> &'static str {
    let (source, target) = (servers().source, servers().target);
    let jobs = [("race", cluster.peers.any(), source), ("back", back_peer, target)];
    let refused = until("one job is refused", || {
        jobs.iter().position(|(job, peer, _)| {
            peer.status(job)
                .is_ok_and(|status| status["state"] == "failed" && status["errors"][0]["code"] == "PEER2062")
        })
    });
    let ((loser, _, to), (winner, peer, from)) = (jobs[refused], jobs[1 - refused]);
    TestCluster::await_job(peer, winner, "the other job streams", |status| status["state"] == "streaming");
    cluster.run(&from, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    until("the row arrives", || {
        (cluster.text(&to, "SELECT v FROM {}.t WHERE id = 1") == "a").then_some(())
    });
    loser
}

#[test]
#[ignore = "needs MySQL"]
fn only_one_of_two_racing_opposite_jobs_runs() {
    let mut cluster = race_cluster();
    cluster.peers.add("two", "dc1", &[]);
    cluster.peers.await_members(2);
    let (there, back) = (cluster.file(), reverse_job(&cluster, "back"));
    std::thread::scope(|scope| {
        for (peer, file) in [("one", &there), ("two", &back)] {
            let peer = cluster.peers.peer(peer);
            scope.spawn(move || peer.json(&["submit", file, "--no-check"]).unwrap());
        }
    });
    // Either job may start first.
    await_one_direction(&cluster, cluster.peers.any());
}

#[test]
#[ignore = "needs MySQL"]
fn loop_that_forms_before_the_first_commit_is_refused() {
    let mut cluster = race_cluster();
    cluster.job.sink = "existing_table = \"truncate\"\n".to_owned();
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.on_target(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    let mut other = PeerGroup::new("race_other");
    other.add("other", "dc1", &[]);
    // The control job creates the meta schema. A gap lock there delays `race` after it has checked for a loop, and before it has
    // recorded its tables.
    cluster.await_control_job("one");
    let lock = cluster.locked(&format!(
        "BEGIN; SELECT 1 FROM {}.table_definition WHERE job = 'race' FOR UPDATE",
        cluster.schema.meta
    ));
    cluster.submit_unchecked();
    cluster.await_progress("the first commit has begun", |status| {
        status.to_string().contains("tables created")
    });

    cluster.job.sink.clear();
    let back = reverse_job(&cluster, "back");
    other.any().json(&["submit", &back, "--no-check"]).unwrap();
    TestCluster::await_job(other.any(), "back", "back streams", |status| status["state"] == "streaming");
    drop(lock);

    assert_eq!(await_one_direction(&cluster, other.any()), "race");
    // Neither attempt may truncate the table, because `back` would replicate that.
    cluster.job_command("restart");
    cluster.await_failure("PEER2062");
    cluster.await_rows(servers().target, "1a,2b");
    cluster.await_rows(servers().source, "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn job_starts_although_another_meta_schema_is_dropped_while_it_is_read() {
    let cluster = TestCluster::builder("dropped")
        .one_peer()
        .private_source(&[])
        .tables(&["t"])
        .build();
    accounts::grant_for_job_file(&["submit", &cluster.file()]);
    // The job lists both schemas, and then reads them in this order.
    for schema in ["{}_first", "{}_second"] {
        cluster.on_source(&[
            &format!("CREATE DATABASE {schema}"),
            &format!("CREATE TABLE {schema}.fence (job INT) COMMENT 'peer-meta version 1'"),
            &format!("CREATE TABLE {schema}.table_definition (job INT)"),
            &format!("GRANT SELECT ON {schema}.* TO {}", accounts::SOURCE),
        ]);
    }
    let mut locker = cluster.runtime.block_on(cluster.source.conn());
    let locking = locker.query_drop(cluster.expand("LOCK TABLES {}_first.table_definition WRITE"));
    cluster.runtime.block_on(locking).unwrap();
    cluster.submit_unchecked();
    until("the job waits for the first schema", || {
        let waiters = cluster.source.metadata_lock_waiters("table_definition");
        cluster.runtime.block_on(waiters).pop()
    });

    cluster.on_source(&["DROP DATABASE {}_second"]);
    cluster.runtime.block_on(locker.disconnect()).unwrap();
    let status = cluster.await_status("the job streams or fails", |status| {
        status["state"] == "streaming" || status["state"] == "failed"
    });
    assert_eq!(status["state"], "streaming", "{status:#}");
}
