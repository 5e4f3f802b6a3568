//! `peer cluster elect`: one program at a time, the oldest candidate first, each with a greater token.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use crate::support::cluster::TestCluster;
use crate::support::guard;
use crate::support::peers::{PeerGroup, peer_command};
use crate::support::wait::until;

/// A run of `peer cluster elect` with its output in a file; killed when dropped.
struct Candidate(Child, PathBuf);

impl Candidate {
    fn start(command: &mut Command, name: &str) -> Self {
        let path = guard::folder().join(format!("elect-{name}"));
        let file = File::create(&path).unwrap();
        Self(command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap(), path)
    }

    /// Returns when the candidate is in the queue. Its program runs only if that of no other one still has the lock.
    fn for_lock(mut command: Command, lock: &str, name: &str) -> Self {
        command
            .args(["--ttl", "6s", "--value", name, "--", "flock", "-n"])
            .arg(guard::folder().join(lock));
        let run = Self::start(
            command.args(["sh", "-c", "echo runs with $PEER_FENCING_TOKEN; timeout 600 sleep 600; true"]),
            name,
        );
        run.await_output("lead");
        run
    }

    fn await_output(&self, words: &str) {
        until(words, || fs::read_to_string(&self.1).unwrap().contains(words).then_some(()));
    }

    fn await_exit_code(&mut self) -> Option<i32> {
        until("it ends", || self.0.try_wait().unwrap()).code()
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
#[ignore = "starts real peers"]
fn oldest_candidate_leads_while_a_majority_is_alive() {
    let mut peers = PeerGroup::in_two_sites("elect", 1, 2);
    let candidate =
        |at: usize, name| Candidate::for_lock(peers.members[at].command(&["cluster", "elect", "cron"]), "by-peers", name);
    let (first, mut second, mut third) = (candidate(0, "first"), candidate(1, "second"), candidate(2, "third"));
    let observer = Candidate::start(
        &mut peers.members[2].command(&["cluster", "elect", "cron", "--observe"]),
        "observer",
    );
    observer.await_output("first leads with token 1");
    first.await_output("runs with 1");
    drop(first);
    second.await_output("runs with 2");
    peers.members[1].kill();
    third.await_output("runs with 3");
    assert_eq!(second.await_exit_code(), Some(1));
    observer.await_output("third leads with token 3");
    peers.members[0].kill();
    assert_eq!(third.await_exit_code(), Some(1));
    peers.restart_all();
    let last = peers
        .any()
        .cli(&["cluster", "elect", "cron", "--", "sh", "-c", "exit $PEER_FENCING_TOKEN"]);
    assert_eq!(last.status.code(), Some(4));
}

#[test]
#[ignore = "needs MySQL"]
fn database_election_exposes_a_fencing_token() {
    let cluster = TestCluster::builder("elect_table").build();
    let candidate = |name| {
        let mut command = peer_command();
        command.args([
            "cluster",
            "elect",
            "cron",
            "--database",
            &format!("root@127.0.0.1:{}/{}", cluster.source.port, cluster.schema.base),
        ]);
        Candidate::for_lock(command, "by-table", name)
    };
    let (mut old, new) = (candidate("old"), candidate("new"));
    old.await_output("runs with 1");
    Command::new("sh")
        .args(["-c", &format!("kill {}", old.0.id())])
        .status()
        .unwrap();
    assert_eq!(old.await_exit_code(), Some(143));
    new.await_output("runs with 2");
    assert_eq!(
        cluster.text(&cluster.source, "SELECT CONCAT(token, value) FROM {}.peer_leader"),
        "2new"
    );
}
