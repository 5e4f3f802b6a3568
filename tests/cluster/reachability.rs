//! A job runs only on peers that can log in to its databases. Until there is one, the job waits and says why.
//!
//! All peers of the test are on one machine; what one of them lacks is the password, which it takes from its environment.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;
use support::accounts;
use support::cluster::TestCluster;
use support::peers::{TestPeer, peer_command};
use support::servers::{Server, servers};
use support::wait::until;

use crate::support;

const JOB: &str = "reach";
const VARIABLE: &str = "PEER_SECRET_REACH";

fn status_when(peer: &TestPeer, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(what, || peer.status(JOB).ok().filter(|status| is_so(status)))
}

#[test]
#[ignore = "needs MySQL"]
fn job_waits_for_a_peer_that_can_reach_its_target() {
    let mut cluster = TestCluster::builder(JOB)
        .tables(&["t"])
        .columns("id BIGINT PRIMARY KEY, v INT")
        .two_sites(1, 1)
        .build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 1)"]);
    let rule = format!("${{attr.reach.127.0.0.1:{}}}", servers().target.port);
    cluster.job.source_site = None;
    cluster.job.sink_site = None;
    cluster.job.extra = format!("[[sink.constraint]]\nattribute = \"{rule}\"\nis_set = true\n");
    let named = format!("user = \"{}\"\npassword = {{ secret = \"reach\" }}\n", accounts::TARGET);
    let endpoint = format!("127.0.0.1:{}", servers().target.port);
    let file = cluster.rewritten_file(|text| accounts::with_login(text, accounts::TARGET, &named));
    cluster.cli(&["submit", &file, "--allow-missing"]);

    let peers = &mut cluster.peers;
    let told = status_when(peers.any(), "it says why it runs nowhere", |status| {
        status["state"] == "unplaced"
    });
    let reason = told["reason"].as_str().expect("a reason");
    for peer in ["sh-1", "bj-1"] {
        assert!(reason.contains(&format!("{peer} excluded ({rule}")), "{reason}");
    }

    peers.add_with_env(
        "bj-2",
        "beijing",
        &[
            (VARIABLE, accounts::PASSWORD),
            (&format!("{VARIABLE}_FOR"), &endpoint),
            (&format!("{VARIABLE}_USES"), "read,write"),
            // A failed GRANT in another test empties the server's authentication cache.
            (
                &format!("{VARIABLE}_CERTIFICATE"),
                &format!("sha256:{}", servers().target.certificate()),
            ),
        ],
    );
    let streams = |status: &Value| status["state"] == "streaming" && status["caught_up"] == true;
    let status = status_when(peers.any(), "it starts by itself", streams);
    assert_eq!(status["sink"]["peer"], "bj-2", "{status:#}");

    // The own claim outlives the process, and so does what it reached: nothing moves, nothing waits for a try.
    let seed = peers.any().run_field("peer");
    let epoch = status["sink"]["epoch"].as_u64().expect("an epoch");
    peers.peer_mut("bj-2").json(&["node", "leave", "--restart"]).unwrap();
    assert!(peers.peer_mut("bj-2").await_exit().success());
    peers.peer_mut("bj-2").restart(Some(&seed));
    let status = status_when(peers.any(), "it goes on", streams);
    let after = (status["sink"]["peer"].as_str(), status["sink"]["epoch"].as_u64());
    assert_eq!(after, (Some("bj-2"), Some(epoch + 1)));
    assert_eq!(cluster.runtime.block_on(cluster.difference("t")), None);
}

/// Sets the secret of one side on one peer, as an operator would, and returns the job's login for it.
fn set_secret(peer: &TestPeer, name: &str, user: &str, server: Server, flags: &[&str]) -> String {
    let mut command = peer_command();
    command
        .args(["secret", "set", name, "--use", "read", "--use", "write"])
        .args(flags);
    command.args(["--for", &format!("127.0.0.1:{}", server.port)]);
    command.args(["--certificate", &format!("sha256:{}", server.certificate())]);
    let password = peer.data_dir().join(format!("{name}.password"));
    std::fs::write(&password, accounts::PASSWORD).unwrap();
    std::fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
    let output = command
        .arg("--password-file")
        .arg(password)
        .arg("--data-dir")
        .arg(peer.data_dir())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    format!("user = \"{user}\"\npassword = {{ secret = \"{name}\" }}\n")
}

/// The second job borrows sessions that logged in before the change.
#[test]
#[ignore = "needs MySQL"]
fn p13_new_job_follows_a_changed_secret() {
    let cluster = TestCluster::builder("resecret").tables(&["t"]).one_peer().build();
    let allow = |schema: &str| {
        let flags = ["--schema", schema, "--schema", &cluster.schema.meta];
        set_secret(cluster.peers.any(), "shop", accounts::TARGET, servers().target, &flags)
    };
    let login = allow(&cluster.expand("{}"));
    cluster.start_job_from(&cluster.rewritten_file(|text| accounts::with_login(text, accounts::TARGET, &login)));
    allow(&cluster.expand("{}*"));
    let second = cluster.rewritten_file(|text| {
        let text = accounts::with_login(text, accounts::TARGET, &login).replace("name = \"resecret\"", "name = \"second\"");
        text.replace("[sink]", &cluster.expand("to = { schema = \"{}_b\" }\n[sink]"))
    });
    cluster.cli(&["submit", &second]);
    cluster.await_job_state("second", "streaming");
}

#[test]
#[ignore = "needs MySQL"]
fn secrets_keep_tasks_in_their_sites_and_a_cut_is_reported_as_a_cut() {
    let cluster = TestCluster::builder("sites").tables(&["t"]).peer_per_site().build();
    let near_source = cluster.peers.peer("site0");
    let near_target = cluster.peers.peer("site1");
    let source = set_secret(near_source, "shop-source", accounts::SOURCE, cluster.source, &[]);
    let target = set_secret(near_target, "shop-target", accounts::TARGET, servers().target, &[]);
    let file = cluster.rewritten_file(|text| {
        let text = accounts::with_login(text, accounts::SOURCE, &source);
        accounts::with_login(&text, accounts::TARGET, &target)
    });
    cluster.start_job_from(&file);
    let status = cluster.status();
    assert_eq!([&status["source"]["peer"], &status["sink"]["peer"]], ["site0", "site1"]);
    let rows = status["placement"].as_array().unwrap();
    let excluded: Vec<&Value> = rows
        .iter()
        .filter(|row| row["verdict"] == "excluded")
        .map(|row| &row["rule"])
        .collect();
    assert_eq!(
        excluded,
        ["missing secret shop-source", "missing secret shop-target"],
        "{status:#}"
    );

    cluster.set_cut(true);
    for (peer, other) in [(near_source, "site1"), (near_target, "site0")] {
        let is_reported = |status: &Value| {
            status["reason"]
                .as_str()
                .is_some_and(|reason| reason.contains("the link is cut"))
        };
        let status = cluster.await_status_on(peer, "the cut is reported", is_reported);
        let reason = status["reason"].as_str().unwrap();
        assert!(reason.contains(&format!("cannot reach {other}")), "{reason}");
        assert!(!status["errors"].to_string().contains("PEER2082"), "{status:#}");
    }
    let check = near_target.json(&["check", &file]).expect_err("the source cannot be checked");
    assert!(
        check.contains("the link is cut") && !check.contains("PEER2082 secret `shop-source`"),
        "{check}"
    );

    cluster.set_cut(false);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'after the cut')"]);
    cluster.await_equal();

    let drained = near_target.json(&["node", "drain", "site1"]).unwrap();
    assert_eq!(drained["stranded_jobs"][0], cluster.job.name, "{drained}");
}
