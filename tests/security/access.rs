//! Who may ask real peers: the socket, tokens on all peers, TLS off loopback, and the audit of all of them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::support::cluster::TestCluster;
use crate::support::job::JobFile;
use crate::support::peers::{PeerGroup, TestPeer, peer_command};
use crate::support::servers::servers;
use crate::support::wait::{deadline, until};

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Runs the command line with a token, from anywhere but the peer's own socket.
fn with_token(address: &str, token: &str, args: &[&str]) -> Output {
    let mut command = peer_command();
    command.args(["--address", address]).args(args).env("PEER_TOKEN", token);
    command.output().expect("the command runs")
}

#[test]
#[ignore = "starts real peers"]
fn tokens_and_audit_are_cluster_wide_and_remote_access_uses_tls() {
    let mut peers = PeerGroup::new("access");
    peers.add("sh-1", "shanghai", &[]);
    peers.add("bj-1", "beijing", &["--http", "0.0.0.0:0"]);
    let key = peers.key_file().display().to_string();
    let far = peers.peer("bj-1").run_field("http").replace("0.0.0.0", "https://127.0.0.1");
    let near = peers.peer("sh-1");
    let near_http = near.run_field("http");
    until("both peers know each other", || {
        let members = near.json(&["members"]).ok()?;
        (members["members"].as_array()?.len() == 2).then_some(())
    });

    let made = near.cli(&[
        "token",
        "add",
        "ci",
        "--role",
        "operator",
        "--jobs",
        "shop-*",
        "--reason",
        "the build",
    ]);
    assert!(made.status.success(), "{}", text(&made));
    let token = String::from_utf8(made.stdout).unwrap().trim().to_owned();
    assert!(token.starts_with("peer_") && token.len() == 69, "{token}");

    // Known at once on the other peer, over TLS that the cluster's key proves.
    let seen = with_token(&far, &token, &["jobs", "--ca", &key]);
    assert!(seen.status.success(), "{}", text(&seen));
    let unproven = with_token(&far, &token, &["jobs"]);
    assert!(text(&unproven).contains("PEER2208"), "{}", text(&unproven));
    let refused = with_token(&far, &token, &["node", "drain", "sh-1", "--ca", &key]);
    assert!(
        text(&refused).contains("token ci from 127.0.0.1, whose role is operator"),
        "{}",
        text(&refused)
    );
    let outside = with_token(&near_http, &token, &["pause", "orders"]);
    assert!(text(&outside).contains("PEER2203"), "{}", text(&outside));

    // The audit of one peer has what the other was asked.
    let audit = near.json(&["cluster", "audit"]).unwrap();
    let all = audit["entries"].as_array().unwrap();
    let commands: Vec<_> = all.iter().filter(|entry| entry["is_of_peer"] != true).collect();
    let entries: Vec<String> = commands
        .iter()
        .map(|entry| format!("{} {} {}", entry["peer"], entry["who"], entry["command"]).replace('"', ""))
        .collect();
    assert_eq!(entries[1..], ["bj-1 token ci drain", "sh-1 token ci pause"], "{audit}");
    assert!(entries[0].starts_with("sh-1 ") && entries[0].ends_with(" token"), "{audit}");
    assert_eq!(commands[0]["reason"], "the build");

    let removed = near.cli(&["token", "remove", "ci"]);
    assert!(removed.status.success(), "{}", text(&removed));
    let late = with_token(&far, &token, &["jobs", "--ca", &key]);
    assert!(text(&late).contains("PEER2204"), "{}", text(&late));

    // What one peer was asked is still known when it is gone.
    peers.peer_mut("bj-1").kill();
    let near = peers.peer("sh-1");
    let audit = near.json(&["cluster", "audit"]).unwrap();
    assert!(
        audit.to_string().contains("bj-1 token ci") || audit.to_string().contains("\"peer\":\"bj-1\""),
        "{audit}"
    );

    // A peer that is down has not heard of a removal. Whoever removes a token is told.
    until("bj-1 is taken for dead", || {
        let members = near.json(&["members"]).ok()?;
        let gone = members["members"]
            .as_array()?
            .iter()
            .find(|member| member["name"] == "bj-1")?;
        (gone["state"] == "dead").then_some(())
    });
    let kept = String::from_utf8(near.cli(&["token", "add", "kept", "--role", "viewer"]).stdout).unwrap();
    near.cli(&["token", "add", "late", "--role", "viewer"]);
    let removed = near.cli(&["token", "remove", "late"]);
    assert!(
        text(&removed).contains("they do not answer: bj-1") && text(&removed).contains("still valid there"),
        "{}",
        text(&removed)
    );
    // For the same reason a peer that was just started waits for another one before it takes any.
    peers.peer_mut("sh-1").restart(None);
    let early = with_token(&peers.peer("sh-1").run_field("http"), kept.trim(), &["jobs"]);
    assert!(text(&early).contains("PEER1052"), "{}", text(&early));
}

#[test]
#[ignore = "starts real peers"]
fn operator_can_submit_only_for_permitted_databases_and_tables() {
    let mut peers = PeerGroup::new("operators");
    peers.add("sh-1", "shanghai", &[]);
    let peer = peers.any();
    let http = peer.run_field("http");
    let folder = tempfile::tempdir().unwrap();
    // Nothing listens there: what is refused is refused before any database is asked.
    let job = |name: &str, password: &str, sink: &str, table: &str| {
        let text = format!(
            "name = \"{name}\"\n[source]\nhost = \"127.0.0.1\"\nport = 1\nuser = \"repl\"\npassword = \"{password}\"\n\
             [sink]\nhost = \"127.0.0.1\"\nport = 2\nuser = \"apply\"\npassword = \"geheim\"\n{sink}\n\
             [[tables]]\nschema = \"shop\"\ntable = \"{table}\"\n"
        );
        let path = folder.path().join(format!("{name}-{password}-{}-{table}.toml", sink.len()));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    for (name, table) in [("shop-1", "items"), ("orders", "orders")] {
        let submitted = peer.cli(&["submit", &job(name, "right", "", table), "--no-check"]);
        assert!(submitted.status.success(), "{}", text(&submitted));
    }
    let made = peer.cli(&["token", "add", "ci", "--role", "operator", "--jobs", "shop-*"]);
    let token = String::from_utf8(made.stdout).unwrap().trim().to_owned();
    let ask = |args: &[&str]| text(&with_token(&http, &token, args));

    // The answer does not tell whether a password is right.
    for guess in ["right", "wrong"] {
        let plan = ask(&["plan", &job("shop-1", guess, "", "items")]);
        assert!(plan.contains("nothing would change"), "{guess}: {plan}");
    }

    // A job's name gives no more access than its file.
    assert!(ask(&["plan", "shop-1"]).contains("nothing would change"));
    for command in ["check", "plan", "grants"] {
        assert!(ask(&[command, "orders"]).contains("PEER2203"), "{command}");
    }
    let viewer = String::from_utf8(peer.cli(&["token", "add", "guest", "--role", "viewer"]).stdout).unwrap();
    assert!(text(&with_token(&http, viewer.trim(), &["check", "orders"])).contains("PEER2202"));

    let from_now = job("shop-3", "right", "", "ledger");
    std::fs::write(
        &from_now,
        std::fs::read_to_string(&from_now)
            .unwrap()
            .replace("[sink]", "start = \"now\"\n[sink]"),
    )
    .unwrap();
    let new = |sink: &str, table: &str| ask(&["submit", &job("shop-2", "right", sink, table)]);
    for (answer, code) in [
        (new("meta_schema = \"pm2\"", "new"), "PEER2205"),
        (new("existing_table = \"drop\"", "new"), "PEER2211"),
        (new("drop_triggers = true", "new"), "PEER2211"),
        (ask(&["submit", &from_now]), "PEER2211"),
        (new("", "orders"), "PEER2211"),
        (ask(&["submit", &job("shop-2", "right", "", "new"), "--no-check"]), "PEER2202"),
    ] {
        assert!(answer.contains(code), "{code}: {answer}");
    }
    let own = new("", "new");
    assert!(!own.contains("PEER22"), "a table of his own is no question of access: {own}");
}

/// Writes a job file for databases that do not exist, and returns its path.
fn job_file(peer: &TestPeer, name: &str, ports: (u16, u16), rest: &str) -> String {
    let login = "host = \"127.0.0.1\"\nuser = \"u\"\npassword = \"geheim\"";
    let (source, sink) = ports;
    let text = format!("name = \"{name}\"\n[source]\n{login}\nport = {source}\n[sink]\n{login}\nport = {sink}\n{rest}");
    let path = peer.log_file().with_file_name(format!("{name}.toml"));
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn new_token(peer: &TestPeer, name: &str, role: &str, jobs: &str) -> String {
    let made = peer.json(&["token", "add", name, "--role", role, "--jobs", jobs]).unwrap();
    made["token"].as_str().unwrap().to_owned()
}

const ORDERS: &str = "[[tables]]\nschema = \"shop\"\ntable = \"orders\"\n";

#[test]
#[ignore = "starts real peers"]
fn operator_cannot_use_an_approved_login_in_another_site() {
    let mut peers = PeerGroup::new("sites");
    let peer = peers.add("sh-1", "shanghai", &[]);
    let in_site = |site: &str| format!("[[source.constraint]]\nattribute = '${{node.datacenter}}'\nvalue = '{site}'\n{ORDERS}");
    let approved = job_file(peer, "shop-1", (1, 2), &in_site("shanghai"));
    peer.json(&["submit", &approved, "--no-check"]).unwrap();
    let token = new_token(peer, "ci", "operator", "shop-*");
    for name in ["shop-1", "shop-2"] {
        let is_refused = |rest: &str| {
            let file = job_file(peer, name, (1, 2), rest);
            text(&with_token(&peer.run_field("http"), &token, &["plan", &file])).contains("PEER2205")
        };
        assert!(!is_refused(&in_site("shanghai")), "{name}");
        assert!(is_refused(&in_site("paris")) && is_refused(ORDERS), "{name}");
    }
}

#[test]
#[ignore = "starts real peers"]
fn removed_token_cannot_complete_a_request() {
    let mut peers = PeerGroup::new("held");
    let peer = peers.add("sh-1", "shanghai", &[]);
    let http = peer.run_field("http");
    let token = new_token(peer, "stolen", "admin", "*");
    let body = r#"{"name":"back","role":"admin"}"#;
    let mut stream = TcpStream::connect(&http).unwrap();
    stream.set_read_timeout(Some(deadline())).unwrap();
    let head = format!(
        "POST /v1/tokens HTTP/1.1\r\nHost: {http}\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).unwrap();
    // The peer asks for the body only after it has accepted the token.
    let mut invitation = [0; 25];
    stream.read_exact(&mut invitation).unwrap();
    assert_eq!(&invitation, b"HTTP/1.1 100 Continue\r\n\r\n");

    peer.json(&["token", "remove", "stolen"]).unwrap();
    stream.write_all(body.as_bytes()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 401");
}

#[test]
#[ignore = "starts real peers"]
fn admin_of_some_jobs_cannot_list_the_tokens() {
    let mut peers = PeerGroup::new("limited");
    let peer = peers.add("sh-1", "shanghai", &[]);
    let token = new_token(peer, "shop", "admin", "shop-*");
    let answer = text(&with_token(&peer.run_field("http"), &token, &["token", "list"]));
    assert!(answer.contains("PEER2203"), "{answer}");
}

#[test]
#[ignore = "starts real peers"]
fn plan_does_not_name_jobs_that_the_token_cannot_access() {
    let mut peers = PeerGroup::new("hidden");
    let peer = peers.add("sh-1", "shanghai", &[]);
    let own = job_file(peer, "shop-1", (1, 2), "[[tables]]\nschema = \"shop\"\ntable = \"items\"\n");
    let rival = job_file(peer, "payroll-rival", (3, 2), ORDERS);
    let ring = job_file(peer, "payroll-ring", (2, 1), ORDERS);
    for file in [own, rival, ring] {
        peer.json(&["submit", &file, "--no-check"]).unwrap();
    }
    let planned = job_file(peer, "shop-2", (1, 2), ORDERS);
    let plan = |token: String| text(&with_token(&peer.run_field("http"), &token, &["plan", &planned, "--json"]));
    let unlimited = plan(new_token(peer, "all", "viewer", "*"));
    assert!(
        unlimited.contains("payroll-rival") && unlimited.contains("payroll-ring"),
        "{unlimited}"
    );
    let limited = plan(new_token(peer, "shop", "viewer", "shop-*"));
    assert!(limited.contains("PEER1826") && !limited.contains("payroll"), "{limited}");
}

#[test]
#[ignore = "starts real peers"]
fn p7_expensive_patterns_are_refused_before_they_are_compiled() {
    let mut peers = PeerGroup::new("patterns");
    let peer = peers.add("sh-1", "shanghai", &[]);
    let token = new_token(peer, "looks", "viewer", "*");
    let expensive = format!("(?i){}", r"\p{Any}".repeat(500));
    let cheap = |number| format!("[[exclude]]\nschema = '/(?i)[a-b][c-d]{number}/'\n");
    for rest in [
        (0..100).map(cheap).collect(),
        format!("[[tables]]\nschema = '/{expensive}/'\n"),
        format!("[[constraint]]\nattribute = '${{node.datacenter}}'\nregexp = '{expensive}'\n"),
        format!("[[affinity]]\nattribute = '${{node.datacenter}}'\nregexp = '{expensive}'\n"),
    ] {
        let file = job_file(peer, "costly", (1, 2), &rest);
        for command in ["grants", "plan"] {
            let answer = text(&with_token(&peer.run_field("http"), &token, &[command, &file]));
            assert!(answer.contains("PEER2104"), "{command}: {answer:.500}");
        }
    }
}

#[test]
#[ignore = "starts real peers"]
fn mirror_works_with_limited_tokens_and_copies_only_their_jobs() {
    let (mut primaries, mut standbys) = (PeerGroup::new("mirror_from"), PeerGroup::new("mirror_to"));
    let (primary, standby) = (primaries.add("one", "dc1", &[]), standbys.add("standby", "dc1", &[]));
    for (name, ports) in [("shop-1", (1, 2)), ("payroll", (3, 4))] {
        primary
            .json(&["submit", &job_file(primary, name, ports, ORDERS), "--no-check"])
            .unwrap();
    }
    let mirror = |from: &str, to: &str, flags: &[&str]| {
        let file = primary.log_file().with_file_name("token");
        std::fs::write(&file, from).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        let (address, file) = (primary.run_field("http"), file.display().to_string());
        let command = ["cluster", "mirror", "--once", "--from", &address, "--from-token-file", &file];
        text(&with_token(&standby.run_field("http"), to, &[&command, flags].concat()))
    };
    let viewer = new_token(primary, "shop", "viewer", "shop-*");
    let admin = new_token(standby, "shop", "admin", "shop-*");
    let answer = mirror(&viewer, &admin, &[]);
    assert!(answer.contains("shop-1: mirrored") && !answer.contains("payroll"), "{answer}");
    let answer = mirror(&viewer, &admin, &["--with-passwords"]);
    assert!(answer.contains("PEER2202"), "{answer}");
    let answer = mirror(&new_token(primary, "all", "viewer", "*"), &admin, &[]);
    assert!(answer.contains("PEER2203"), "{answer}");
    assert_eq!(standby.json(&["jobs"]).unwrap()["jobs"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn operator_cannot_write_to_rows_that_no_job_owns() {
    let cluster = TestCluster::builder("owned").tables(&["t"]).one_peer().start();
    cluster.on_source(&[
        "CREATE TABLE {}.feed LIKE {}.t",
        "CREATE TABLE {}.forged LIKE {}.t",
        "INSERT INTO {}.forged VALUES (100, 'forged')",
    ]);
    cluster.on_target(&[
        "CREATE TABLE {}.payroll LIKE {}.t",
        "INSERT INTO {}.payroll VALUES (100, 'real')",
    ]);
    let peer = cluster.peers.any();
    let token = String::from_utf8(peer.cli(&["token", "add", "ops", "--role", "operator"]).stdout).unwrap();
    let job = |name: &str, table: &str, rule: &str| {
        let job = JobFile {
            source_site: None,
            sink_site: None,
            sink: "on_conflict = \"source-wins\"\n".to_owned(),
            ..JobFile::new(name)
        };
        let file = cluster.write_job(&job, &[table]);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("[sink]", &format!("{rule}\n[sink]"))).unwrap();
        // This gives the job's accounts their privileges.
        cluster.cli(&["grants", &file]);
        file
    };
    let submit = |file: &str, flags: &[&str]| {
        let output = with_token(&peer.run_field("http"), token.trim(), &[&["submit", file], flags].concat());
        if output.status.success() { Ok(()) } else { Err(text(&output)) }
    };
    let assert_refused = |file: &str, flags: &[&str], code: &str| {
        let refusal = submit(file, flags).expect_err(file);
        assert!(refusal.contains(code), "{refusal}");
    };
    let to_payroll = "to = { table = \"payroll\" }";
    let merged = format!("{to_payroll}\nmerge = true");

    assert_refused(&job("plain", "forged", to_payroll), &[], "existing rows");
    assert_refused(&job("merged", "forged", &merged), &[], "PEER2211");
    let shard = format!("{to_payroll}\nadd = {{ site = {{ value = 1, origin = true }} }}");
    assert_refused(&job("shard", "forged", &shard), &[], "PEER2211");
    assert_refused(&job("later", "/later_.*/", &merged), &[], "PEER2211");
    assert_refused(&job("owned", "forged", &merged), &["--update"], "PEER2211");
    assert_refused(&job("adopted", "forged", ""), &["--adopt"], "PEER2202");
    let elsewhere = "[[source.constraint]]\nattribute = '${node.datacenter}'\nvalue = 'paris'";
    assert_refused(&job("elsewhere", "forged", elsewhere), &[], "PEER2205");

    // The rows that an admin's job has found in a table do not become that job's rows.
    cluster.cli(&["submit", &job("feed", "feed", &merged)]);
    cluster.await_job_state("feed", "streaming");
    assert_refused(&job("beside", "forged", to_payroll), &[], "PEER2211");
    assert_refused(&job("feed", "forged", to_payroll), &["--update"], "PEER2211");
    submit(
        &job("feed", "feed", &format!("{merged}\n[link]\nrate = \"1 MB/s\"")),
        &["--update"],
    )
    .unwrap();

    // Two of the operator's jobs may share a table that holds only their rows.
    for (name, table, filter) in [("low", "feed", "id < 100"), ("high", "forged", "id >= 100")] {
        let rule = format!("where = \"{filter}\"\nto = {{ table = \"both\" }}");
        submit(&job(name, table, &rule), &[]).unwrap();
        cluster.await_job_state(name, "streaming");
    }
    assert_eq!(cluster.text(&servers().target, "SELECT v FROM {}.both"), "forged");
    assert_eq!(cluster.text(&servers().target, "SELECT v FROM {}.payroll"), "real");
}

#[test]
#[ignore = "starts real peers"]
fn unix_socket_identifies_the_caller() {
    let mut peers = PeerGroup::new("socket");
    peers.add("sh-1", "shanghai", &[]);
    let peer = peers.peer("sh-1");
    let data = peer.run_file().parent().unwrap().to_owned();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(
        (mode(&data), mode(&data.join("peer.sock"))),
        (0o700, 0o600),
        "no group is let in"
    );
    let run = |args: &[&str]| peer_command().args(args).env("PEER_DATA_DIR", &data).output().expect("runs");
    let members = run(&["members"]);
    assert!(text(&members).contains("sh-1*"), "{}", text(&members));
    let by_folder = peer_command()
        .args(["members", "--address"])
        .arg(&data)
        .output()
        .expect("runs");
    assert!(text(&by_folder).contains("sh-1*"), "{}", text(&by_folder));
    let drained = run(&["node", "drain", "sh-1", "--reason", "new disk"]);
    assert!(drained.status.success(), "{}", text(&drained));
    let user = Command::new("id").arg("-un").output().expect("runs");
    let expected = format!(
        "{} on sh-1 from the socket: drain sh-1\n  reason:  new disk",
        text(&user).trim()
    );
    let audit = run(&["cluster", "audit"]);
    assert!(text(&audit).contains(&expected), "{}", text(&audit));

    let mut shell = peer_command();
    shell.arg("shell").env("PEER_DATA_DIR", &data);
    let script = data.join("script");
    std::fs::write(&script, "members\nnode undrain sh-1\n").unwrap();
    let answered = shell.stdin(std::fs::File::open(&script).unwrap()).output().expect("runs");
    assert!(
        text(&answered).contains("sh-1*") && !text(&answered).contains("PEER"),
        "{}",
        text(&answered)
    );
}

/// Asks HTTP as a user who owns nothing; bash can, wherever the binary under test is.
fn as_nobody(address: &str, request: &str) -> String {
    let (host, port) = address.rsplit_once(':').unwrap();
    let script = format!(
        "exec 3<>/dev/tcp/{host}/{port}; printf '{request}\\r\\nHost: {address}\\r\\nConnection: close\\r\\n\\r\\n' >&3; cat <&3"
    );
    let mut command;
    if nix::unistd::geteuid().is_root() {
        command = Command::new("bash");
        command.uid(65534).gid(65534);
    } else {
        command = Command::new("sudo");
        command.args(["--non-interactive", "--user=nobody", "bash"]);
    }
    command.args(["-c", &script]).current_dir("/");
    text(&command.output().expect("bash runs"))
}

#[test]
#[ignore = "needs root or passwordless sudo"]
fn other_local_user_needs_a_token() {
    let mut peers = PeerGroup::new("nobody");
    peers.add("sh-1", "shanghai", &[]);
    let http = peers.any().run_field("http");
    let refused = as_nobody(&http, "GET /v1/jobs HTTP/1.1");
    assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");
    assert!(
        refused.contains("PEER2201") && refused.contains("from 127.0.0.1, who has no role on this peer"),
        "{refused}"
    );
    assert!(as_nobody(&http, "GET /v1/health HTTP/1.1").starts_with("HTTP/1.1 200"));
    let made = peers.any().cli(&["token", "add", "looks", "--role", "viewer"]);
    let token = String::from_utf8(made.stdout).unwrap();
    let seen = as_nobody(
        &http,
        &format!("GET /v1/jobs HTTP/1.1\\r\\nAuthorization: Bearer {}", token.trim()),
    );
    assert!(seen.starts_with("HTTP/1.1 200"), "{seen}");
}
