//! A job that asks for a peer that reaches its target waits, says why, and starts by itself on the first peer that does.
//!
//! All peers of the test are on one machine; what one of them lacks is the password, which it takes from its environment.

use crate::support;

use std::time::Duration;

use serde_json::Value;
use support::accounts;
use support::cluster::TestCluster;
use support::peers::TestPeer;
use support::servers::servers;
use support::wait::until;

const JOB: &str = "reach";
const VARIABLE: &str = "PEER_SECRET_REACH";

fn status_when(peer: &TestPeer, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until(what, Duration::from_secs(30), || {
        peer.status(JOB).ok().filter(|status| is_so(status))
    })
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
    cluster.cli(&["submit", &file]);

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
