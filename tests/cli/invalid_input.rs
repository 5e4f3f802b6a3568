//! P10: bad input of any kind is refused with all its faults named, and changes nothing. Real processes, real servers.

use std::fs;
use std::process::Output;
use std::time::Duration;

use support::cluster::TestCluster;
use support::peers::{PeerGroup, TestPeer, peer_command};
use support::servers::servers;
use support::wait::until;
use support::{accounts, guard};

use crate::support;

fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Fails unless the command ended with this code and said each of these.
fn assert_refused(output: &Output, code: i32, words: &[&str]) {
    let talk = output_text(output);
    assert_eq!(output.status.code(), Some(code), "exit code; it said: {talk}");
    for word in words {
        assert!(talk.contains(word), "it does not say `{word}`: {talk}");
    }
}

fn write(name: &str, text: &str) -> String {
    let path = guard::folder().join(name);
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Lets a peer take whichever ports are free.
const ANY_PORTS: &str = "--listen 127.0.0.1:0 --admin 127.0.0.1:0 --http 127.0.0.1:0";

/// Starts a peer that must not come up, with arguments that have no blanks; it is ended after 20 s.
fn start_refused(args: &str) -> Output {
    let mut child = peer_command()
        .args(args.split(' '))
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    until("the peer refuses to start", || {
        child.try_wait().unwrap().is_some().then_some(())
    });
    child.wait_with_output().unwrap()
}

/// For tests that need no database, and therefore no `TestCluster`.
fn one_peer(word: &str) -> PeerGroup {
    let mut peers = PeerGroup::new(word);
    peers.add("one", "dc1", &[]);
    peers
}

/// Without the check, which would refuse it at once: here the job itself tells.
fn submit_and_wait(peer: &TestPeer, file: &str) -> Output {
    peer.cli(&["submit", file, "--no-check", "--wait"])
}

fn job_count(peer: &TestPeer) -> usize {
    peer.json(&["jobs"]).unwrap()["jobs"].as_array().unwrap().len()
}

#[test]
fn p10_all_cluster_file_errors_are_reported_at_once() {
    let file = write(
        "faulty-cluster.toml",
        "[cluster]\nnmae = \"x\"\n[peer]\ncapacity = \"many\"\n[listen]\nadmin = \"everywhere:7421\"\n[limits]\nmemory = \"64 Mebi\"\n",
    );
    let output = start_refused(&format!("start --config {file}"));
    assert_refused(&output, 1, &["nmae", "capacity", "listen.admin", "64 Mebi"]);
}

#[test]
#[ignore = "starts real peers"]
fn p10_all_job_file_errors_are_reported_at_once() {
    let peers = one_peer("faultyjob");
    let peer = peers.any();
    let file = write(
        "faulty-job.toml",
        "name = \"Bad Name\"\ncolour = 1\n[source]\nkind = \"mysql\"\nhost = \"h\"\nport = 99999\nuser = \"u\"\npassword = \"p\"\n\
         [[tables]]\nschema = \"s\"\ntable = \"t\"\nwhere = \"id <\"\n\
         [filter]\nskip = [\"ddl.rename-table\"]\n[sink]\nkind = \"mysql\"\nhost = \"h\"\nport = 3306\nuser = \"u\"\npassword = \"p\"\non_conflict = \"shrug\"\nexisting_table = \"shred\"\n[link]\nrate = \"fast\"\n",
    );
    let output = peer.cli(&["submit", &file]);
    assert_refused(
        &output,
        1,
        &[
            "Bad Name",
            "colour",
            "99999",
            "tables[1].where",
            "filter.skip",
            "shred",
            "shrug",
            "fast",
        ],
    );
    assert_eq!(job_count(peer), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn p10_wrong_password_error_names_the_account() {
    let cluster = TestCluster::builder("password").tables(&["t"]).one_peer().build();
    let wrong = accounts::login_with(servers().source, accounts::SOURCE, "wrong-secret");
    let file = cluster.rewritten_file(|text| accounts::with_login(text, accounts::SOURCE, &wrong));
    let output = submit_and_wait(cluster.peers.any(), &file);
    assert_refused(&output, 1, &[accounts::SOURCE, &servers().source.port.to_string()]);
    assert!(
        !output_text(&output).contains("wrong-secret"),
        "a password is printed: {}",
        output_text(&output)
    );
    assert!(
        !cluster.peers.any().log().contains("wrong-secret"),
        "a password is in the log"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p10_waiting_job_reports_its_unreachable_database() {
    let cluster = TestCluster::builder("unreachable").tables(&["t"]).one_peer().build();
    let file = cluster.edited_file(&[(&format!("port = {}", servers().target.port), "port = 1")]);
    cluster.cli(&["submit", &file, "--no-check"]);
    cluster.await_status("the job has tried to connect", |status| status["errors"][0].is_object());
    let output = cluster
        .peers
        .any()
        .cli(&["submit", &file, "--no-check", "--wait", "--timeout", "4s"]);
    assert_refused(&output, 1, &["127.0.0.1:1", "PEER1301"]);
    let status = cluster.status();
    assert_eq!(status["state"], "starting", "{status:#}");
    assert_eq!(status["errors"][0]["code"], "PEER1301", "{status:#}");
}

#[test]
#[ignore = "needs MySQL"]
fn p10_missing_table_is_reported() {
    let cluster = TestCluster::builder("missing").one_peer().build();
    let file = cluster.file_of(&["no_such_table"]);
    let output = submit_and_wait(cluster.peers.any(), &file);
    assert_refused(&output, 1, &["no_such_table"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p10_source_without_a_row_binlog_is_refused() {
    let flags = [
        "--gtid-mode=OFF",
        "--enforce-gtid-consistency=OFF",
        "--binlog-format=STATEMENT",
    ];
    let cluster = TestCluster::builder("nogtid")
        .private_source(&flags)
        .tables(&["t"])
        .one_peer()
        .build();
    let base = &cluster.schema.base;
    let file = cluster.file();
    let output = submit_and_wait(cluster.peers.any(), &file);
    assert_refused(&output, 1, &["binlog_format"]);
    let status = cluster.status();
    assert_eq!(status["state"], "failed", "{status:#}");
    let faults: Vec<&str> = status["errors"][0]["faults"]
        .as_array()
        .unwrap()
        .iter()
        .map(|fault| fault["object"].as_str().unwrap())
        .collect();
    assert_eq!(faults, ["binlog_format"]);
    let made = format!("SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name LIKE '{base}%'");
    assert_eq!(cluster.target_number(&made), 0, "the refused job made schemas on the target");
}

/// The statements that the latest error of a job suggests as a fix.
fn suggested_grants(peer: &TestPeer, job: &str) -> Vec<String> {
    let status = peer.status(job).unwrap();
    assert_eq!(status["state"], "failed", "{status:#}");
    let newest = &status["errors"][0];
    let faults = newest["faults"].as_array().cloned().unwrap_or_else(|| vec![newest.clone()]);
    let steps = faults
        .iter()
        .filter_map(|fault| fault["action"]["steps"].as_array())
        .flatten();
    let grants: Vec<String> = steps.map(|step| step["statement"].as_str().unwrap().to_owned()).collect();
    assert!(!grants.is_empty(), "no GRANT is told: {status:#}");
    grants
}

fn missing_privileges_are_fixed(word: &str, side: &str, words: &[&str]) {
    let mut cluster = TestCluster::builder(word).tables(&["t"]).one_peer().build();
    let user = format!("{word}_{}", std::process::id());
    let server = if side == "source" {
        servers().source
    } else {
        servers().target
    };
    cluster.on_source(&["INSERT INTO {}.t (id) VALUES (1), (2)"]);
    cluster.run(&server, &[&format!("CREATE USER {user} IDENTIFIED BY 'pw'")]);
    let peer = cluster.peers.any();
    let poor = accounts::login_with(server, &user, "pw");
    let usual = if side == "source" {
        accounts::SOURCE
    } else {
        accounts::TARGET
    };
    let file = cluster.rewritten_file(|text| accounts::with_login(text, usual, &poor));
    assert_refused(&submit_and_wait(peer, &file), 1, words);

    // What it says is all that is needed; a privilege may only be seen to be missing once another one is there.
    let mut is_streaming = false;
    for _ in 0..3 {
        for grant in suggested_grants(peer, word) {
            cluster.run(&server, &[&grant]);
        }
        peer.json(&["restart", word]).unwrap();
        let state = until("the job streams or fails", || {
            let status = peer.status(word).ok()?;
            let state = status["state"].as_str()?.to_owned();
            ["streaming", "failed"].contains(&state.as_str()).then_some(state)
        });
        is_streaming = state == "streaming";
        if is_streaming {
            break;
        }
    }
    assert!(
        is_streaming,
        "the grants told do not suffice: {:#}",
        peer.status(word).unwrap()
    );
    cluster.peers.kill_all();
    cluster.run(&server, &[&format!("DROP USER {user}")]);
}

#[test]
#[ignore = "needs MySQL"]
fn p10_missing_source_privileges_are_reported_with_a_working_grant() {
    missing_privileges_are_fixed("rightssource", "source", &["REPLICATION SLAVE", "GRANT"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p10_missing_target_privileges_are_reported_with_a_working_grant() {
    missing_privileges_are_fixed("rightssink", "sink", &["CREATE", "GRANT"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p10_resubmitting_a_changed_job_is_refused_with_a_diff() {
    let mut cluster = TestCluster::builder("twice").tables(&["t"]).one_peer().build();
    let peer = cluster.peers.any();
    let file = cluster.file();
    assert_eq!(peer.json(&["submit", &file]).unwrap()["result"], "accepted");
    assert_eq!(peer.json(&["submit", &file]).unwrap()["result"], "unchanged");
    cluster.job.extra = "[link]\nrate = \"3 MB/s\"\n".into();
    let other = cluster.file();
    assert_refused(&peer.cli(&["submit", &other]), 1, &["twice", "--update", "rate"]);
    assert_eq!(peer.status("twice").unwrap()["version"], 1);
}

#[test]
#[ignore = "starts real peers"]
fn p10_unreachable_seed_is_reported_and_retried() {
    let peers = one_peer("seed");
    let one = peers.any();
    // A joining peer with a dead seed becomes ready after 10 s and says so.
    let data = guard::folder().join("lonely");
    let started = std::time::Instant::now();
    let key = peers.key_file().display().to_string();
    let data_dir = data.display().to_string();
    let mut child = peer_command()
        .args(["join", "--seed", "127.0.0.1:1", "--name", "lonely"])
        .args(ANY_PORTS.split(' '))
        .args(["--data-dir", &data_dir, "--key-file", &key])
        .stderr(fs::File::create(guard::folder().join("lonely.log")).unwrap())
        .spawn()
        .unwrap();
    until("the lonely peer is ready", || data.join("run.json").exists().then_some(()));
    let log = fs::read_to_string(guard::folder().join("lonely.log")).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(
        started.elapsed() >= Duration::from_secs(9),
        "ready after {:?}, expected to wait 10 s for a member",
        started.elapsed()
    );
    assert!(log.contains("127.0.0.1:1"), "the log does not name the seed: {log}");
    assert!(one.is_running());
}

#[test]
#[ignore = "starts real peers"]
fn p10_port_in_use_is_reported() {
    let peers = one_peer("port");
    let taken = peers.any().run_field("http");
    let data = guard::folder().join("port-data").display().to_string();
    let output = start_refused(&format!(
        "start --data-dir {data} --listen 127.0.0.1:0 --admin 127.0.0.1:0 --http {taken}"
    ));
    assert_refused(&output, 1, &[&taken]);
}

#[test]
#[ignore = "starts real peers"]
fn p10_p8_peer_with_wrong_key_is_refused_on_both_sides() {
    let peers = one_peer("key");
    let stranger = PeerGroup::new("stranger");
    let data = guard::folder().join("stranger-data").display().to_string();
    let key = stranger.key_file().display().to_string();
    let seed = peers.any().run_field("peer");
    let output = start_refused(&format!("join --seed {seed} --data-dir {data} --key-file {key} {ANY_PORTS}"));
    assert_refused(&output, 1, &["key"]);
    let log = peers.any().log();
    assert!(log.contains("key"), "the member does not say that a key did not match: {log}");
    assert_eq!(
        peers.any().json(&["members"]).unwrap()["members"].as_array().unwrap().len(),
        1
    );
}

#[test]
#[ignore = "starts real peers"]
fn p10_peer_with_wrong_cluster_name_is_refused() {
    let peers = one_peer("name");
    let config = write("other-name.toml", "[cluster]\nname = \"elsewhere\"\n");
    let data = guard::folder().join("other-name-data").display().to_string();
    let key = peers.key_file().display().to_string();
    let seed = peers.any().run_field("peer");
    let output = start_refused(&format!(
        "join --config {config} --seed {seed} --data-dir {data} --key-file {key} {ANY_PORTS}"
    ));
    assert_refused(&output, 1, &["elsewhere", "default"]);
}

#[test]
fn p10_join_without_a_key_says_where_to_get_one() {
    let data = guard::folder().join("keyless-data").display().to_string();
    let output = start_refused(&format!("join --seed 127.0.0.1:1 --data-dir {data} {ANY_PORTS}"));
    assert_refused(&output, 1, &["cluster.key", "member"]);
}

#[test]
#[ignore = "starts real peers"]
fn p10_corrupt_data_dir_is_refused_and_left_untouched() {
    let mut peers = one_peer("damaged");
    let data = peers.any().run_file().parent().unwrap().to_owned();
    peers.peer_mut("one").kill();
    let file = fs::read_dir(&data)
        .unwrap()
        .map(|e| e.unwrap().path())
        .find(|p| p.extension().is_some_and(|e| e == "redb"))
        .unwrap();
    fs::write(&file, b"this is not a database").unwrap();
    let key = peers.key_file().display().to_string();
    let data_dir = data.display().to_string();
    let output = start_refused(&format!("start --data-dir {data_dir} --key-file {key} {ANY_PORTS}"));
    assert_refused(&output, 1, &[file.file_name().unwrap().to_str().unwrap()]);
    assert_eq!(
        fs::read(&file).unwrap(),
        b"this is not a database",
        "the damaged file was touched"
    );
}

#[test]
#[ignore = "starts real peers"]
fn p10_usage_error_exits_with_2_and_unreachable_peer_with_3() {
    assert_refused(&peer_command().args(["show"]).output().unwrap(), 2, &["JOB"]);
    assert_refused(
        &peer_command().args(["--address", "127.0.0.1:1", "members"]).output().unwrap(),
        3,
        &["127.0.0.1:1"],
    );
    let peers = one_peer("unknown");
    assert_refused(&peers.any().cli(&["status", "nobody"]), 1, &["nobody"]);
}
