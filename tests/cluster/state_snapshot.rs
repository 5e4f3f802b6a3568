//! Snapshots of the cluster's state, restored into a live cluster and into one that has lost every disk.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use peer_cluster::job_table::JobRecord;
use peer_schema::stable_hash::hex256;
use serde_json::{Value, json};

use crate::support::accounts::PASSWORD;
use crate::support::cluster::TestCluster;
use crate::support::peers::{PeerGroup, TestPeer};
use crate::support::servers::servers;

fn try_run(peer: &TestPeer, line: &str) -> Result<Value, String> {
    peer.json(&line.split(' ').collect::<Vec<_>>())
}

fn run(peer: &TestPeer, line: &str) -> Value {
    try_run(peer, line).unwrap_or_else(|talk| panic!("{line}: {talk}"))
}

/// Writes a file beside the peer's data folder, and returns its path.
fn write(peer: &TestPeer, name: &str, text: &str) -> String {
    let path = peer.log_file().with_file_name(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    path.display().to_string()
}

fn save(peer: &TestPeer) -> String {
    let file = write(peer, "cluster.snap", "");
    run(peer, &format!("cluster snapshot save {file}"));
    file
}

fn wipe_data_dirs(peers: &mut PeerGroup) {
    peers.kill_all();
    let peer = peers.peer_mut("one");
    fs::remove_dir_all(peer.run_file().parent().unwrap()).unwrap();
    peer.restart(None);
}

fn set_secrets(peer: &TestPeer, job: &str) {
    let (password, data) = (write(peer, "password", PASSWORD), peer.run_file().with_file_name(""));
    for (side, port) in [("source", servers().source.port), ("sink", servers().target.port)] {
        let flags = format!(
            "--for 127.0.0.1:{port} --password-file {password} --data-dir {}",
            data.display()
        );
        run(peer, &format!("secret set {job}-{side} --use read,write {flags}"));
    }
}

#[test]
#[ignore = "needs MySQL"]
fn restore_never_changes_a_job_position() {
    let mut cluster = TestCluster::streaming("restored", &["t"]);
    let job = cluster.job.name.clone();
    run(cluster.peers.any(), &format!("set {job} apply.group_transactions=5"));
    let file = save(cluster.peers.any());
    let has_password = |file: &str| fs::read_to_string(file).unwrap().contains(&json!(PASSWORD).to_string());
    run(
        cluster.peers.any(),
        &format!("cluster snapshot save {file}.plain --with-passwords"),
    );
    assert!(!has_password(&file) && has_password(&format!("{file}.plain")));
    let restore =
        |cluster: &TestCluster| run(cluster.peers.any(), &format!("cluster snapshot restore {file}"))["records"][&job].clone();

    // A position that went back, or a new copy, would bring row 1 again. One that went forward would miss row 3.
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_equal();
    cluster.on_target(&["DELETE FROM {}.t"]);
    assert_eq!(restore(&cluster), "kept");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    cluster.await_rows(servers().target, "2b");

    wipe_data_dirs(&mut cluster.peers);
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'c')"]);
    assert_eq!(restore(&cluster), "paused");
    assert_eq!(cluster.status()["state"], "paused");
    set_secrets(cluster.peers.any(), &job);
    cluster.job_command("resume");
    cluster.await_state("streaming");
    cluster.await_rows(servers().target, "2b,3c");

    run(cluster.peers.any(), &format!("purge {job} --yes"));
    assert_eq!(restore(&cluster), "purged");
    assert_eq!(run(cluster.peers.any(), "jobs")["jobs"], json!([]));
}

#[test]
#[ignore = "starts real peers"]
fn restore_does_not_undo_revocations() {
    let mut peers = PeerGroup::new("shutout");
    let peer = peers.add("one", "dc1", &[]);
    let token = write(
        peer,
        "token",
        run(peer, "token add ci --role operator")["token"].as_str().unwrap(),
    );
    let is_valid = |peer: &TestPeer| try_run(peer, &format!("jobs --token-file {token}")).is_ok();
    run(peer, "node revoke early --force");
    let file = save(peer);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let refusal = try_run(peer, &format!("cluster snapshot save {token}")).unwrap_err();
    assert!(refusal.contains("not an intact snapshot"), "{refusal}");
    for verb in ["save", "restore"] {
        let refusal = try_run(peer, &format!("cluster snapshot {verb} {file} --token-file {token}")).unwrap_err();
        assert!(refusal.contains("admin"), "{refusal}");
    }
    let restore = |peer: &TestPeer, flags: &str| run(peer, &format!("cluster snapshot restore {file}{flags}"));
    run(peer, "token remove ci");
    run(peer, "node revoke late --force");
    assert_eq!(restore(peer, " --tokens")["revoked"], json!(["early", "late"]));
    assert!(!is_valid(peer));

    wipe_data_dirs(&mut peers);
    let peer = peers.any();
    assert_eq!(restore(peer, "")["revoked"], json!(["early"]));
    assert!(!is_valid(peer));
    assert_eq!(restore(peer, " --tokens")["tokens"], json!(["ci"]));
    assert!(is_valid(peer));
    run(peer, "token remove ci");
    restore(peer, " --tokens");
    assert!(!is_valid(peer));
}

#[test]
#[ignore = "starts real peers"]
fn restore_refuses_records_that_no_command_could_have_written() {
    let mut peers = PeerGroup::new("forged_snapshot");
    let peer = peers.add("one", "dc1", &[]);
    let saved = fs::read_to_string(save(peer)).unwrap();
    let group = |name: &str| {
        let group = json!({ "name": name, "members": { "m": ["h", 1] }, "primary": "m", "version": 1 });
        json!([format!("{:020}", 1), group])
    };
    for (name, field, value) in [
        ("group:a b", "group", group("a b")),
        ("group:a", "group", group("b")),
        ("orders", "incarnation", json!(u64::MAX - 1)),
    ] {
        let mut record = json!(JobRecord::default());
        record["name"] = name.into();
        record[field] = value;
        let mut snapshot: Value = serde_json::from_str(saved.split_once('\n').unwrap().1).unwrap();
        snapshot["records"] = json!([record]);
        let body = format!("{snapshot}\n");
        let file = write(
            peer,
            "forged.snap",
            &format!("peer-snapshot 1 sha256:{}\n{body}", hex256(body.as_bytes())),
        );
        let refusal = try_run(peer, &format!("cluster snapshot restore {file}")).expect_err(name);
        assert!(refusal.contains("PEER2110"), "{refusal}");
    }
}

#[test]
#[ignore = "starts real peers"]
fn snapshot_agent_prunes_old_files_and_corrupt_files_are_refused() {
    let mut peers = PeerGroup::new("agent");
    let peer = peers.add("one", "dc1", &[]);
    run(peer, "alerts set profile:batch lag=1h");
    let (other, folder) = (write(peer, "by-hand.snap", ""), peer.log_file().with_file_name(""));
    let mut agent = peer.command(&[
        "cluster",
        "snapshot",
        "agent",
        folder.to_str().unwrap(),
        "--interval",
        "1s",
        "--retain",
        "2",
    ]);
    let mut agent = agent.stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(agent.stderr.take().unwrap()).lines();
    let files: Vec<String> = lines.take(3).map(|line| line.unwrap().replace("saved ", "")).collect();
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert_eq!(
        [&files[0], &files[2], &other].map(|file| fs::exists(file).unwrap()),
        [false, true, true],
        "{files:?}"
    );
    assert_eq!(
        run(peer, &format!("cluster snapshot inspect {}", files[2]))["settings"],
        json!(["alerts:profile:batch"])
    );

    let damaged = write(
        peer,
        "damaged.snap",
        &fs::read_to_string(&files[2]).unwrap().replace("batch", "botch"),
    );
    for verb in ["inspect", "restore"] {
        let refusal = try_run(peer, &format!("cluster snapshot {verb} {damaged}")).unwrap_err();
        assert!(refusal.contains("PEER2110"), "{refusal}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn standby_cluster_takes_over_a_mirrored_job_and_fences_the_primary() {
    let cluster = TestCluster::streaming("mirrored", &["t"]);
    let (job, primary) = (&cluster.job.name, cluster.peers.any());
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.await_rows(servers().target, "1a");
    let mut peers = PeerGroup::new("standby");
    let standby = peers.add("standby", "dc1", &[]);
    let mirror = format!("cluster mirror --from {} --with-passwords", primary.data_dir().display());
    assert!(
        try_run(primary, &format!("{mirror} --once"))
            .unwrap_err()
            .contains("a peer of the same cluster")
    );
    assert_eq!(
        run(standby, &format!("{mirror} --once --exclude {}", &job[..3]))["records"],
        json!({})
    );

    let mut agent = standby
        .command(&mirror.split(' ').collect::<Vec<_>>())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    TestCluster::await_job(standby, job, "it is mirrored", |status| status["state"] == "stopped");
    run(primary, &format!("set {job} apply.group_transactions=5"));
    TestCluster::await_job(standby, job, "the change is mirrored", |status| status["version"] == 2);
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert!(
        run(standby, &format!("show {job}"))["text"]
            .as_str()
            .unwrap()
            .contains("group_transactions = 5")
    );

    // The first cluster is cut off, not dead. A new copy would bring row 1 back.
    primary.signal("STOP");
    cluster.on_target(&["DELETE FROM {}.t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
    run(standby, &format!("stop {job}"));
    assert_eq!(run(standby, &format!("resume {job}"))["target"]["ended_owner"], "one");
    cluster.await_rows(servers().target, "2b");
    primary.signal("CONT");
    cluster.await_state("failed");
    assert_eq!(run(standby, &format!("{mirror} --once"))["records"][job], "kept");
    run(primary, &format!("purge {job} --yes"));
    assert_eq!(run(standby, &format!("{mirror} --once"))["records"][job], "kept");
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'c')"]);
    cluster.await_rows(servers().target, "2b,3c");
}

#[test]
#[ignore = "needs MySQL"]
fn mirrored_job_without_a_position_resumes_after_a_resync() {
    let cluster = TestCluster::streaming("mirrorlost", &["t"]);
    let (job, primary) = (&cluster.job.name, cluster.peers.any());
    cluster.cli(&["stop", job, "--fence"]);
    let mut peers = PeerGroup::new("standby");
    let standby = peers.add("standby", "dc1", &[]);
    run(
        standby,
        &format!(
            "cluster mirror --from {} --with-passwords --once",
            primary.data_dir().display()
        ),
    );
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.on_target(&[
        &format!("DROP SCHEMA {}", cluster.schema.meta),
        "INSERT INTO {}.t VALUES (9, 'x')",
    ]);
    assert!(
        try_run(standby, &format!("resume {job}"))
            .unwrap_err()
            .contains("peer resync")
    );
    run(standby, &format!("resync {job} --yes"));
    run(standby, &format!("resume {job}"));
    cluster.await_rows(servers().target, "1a");
}
