//! A thousand jobs on five real peers. The jobs can run nowhere, so no database is needed.
//!
//! `scripts/suites/faults thousand-jobs` measures how soon they are known and how much processor time they cost.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;
use support::peers::{PeerGroup, TestPeer};
use support::wait::until;

use crate::support;

const JOBS: usize = 1_000;
const PEERS: usize = 5;
/// Requests at a time; a person's script has few.
const CLIENTS: usize = 8;

/// A job that no peer of these clusters may run.
fn job_text(number: usize) -> String {
    let end = |section: &str, start: &str| {
        format!(
            "[{section}]\nkind = \"mysql\"\nhost = \"{section}.example\"\nport = 3306\nuser = \"u\"\npassword = \"\"\n{start}\
             [[{section}.constraint]]\nattribute = \"${{node.datacenter}}\"\nvalue = \"nowhere\"\n\n"
        )
    };
    let (source, sink) = (end("source", "start = \"snapshot\"\n"), end("sink", ""));
    format!("name = \"job-{number}\"\n{source}[[tables]]\nschema = \"s\"\ntable = \"t{number}\"\n\n{sink}")
}

fn start_peers(word: &str) -> PeerGroup {
    let mut peers = PeerGroup::new(word);
    for n in 0..PEERS {
        peers.add(&format!("p{n}"), "here", &[]);
    }
    peers.await_members(PEERS);
    peers
}

/// Does `work` for every job, a few at a time, as people's scripts do.
fn for_each_job(work: impl Fn(&ureq::Agent, usize) + Sync) {
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                let agent: ureq::Agent = ureq::Agent::config_builder().http_status_as_error(false).build().into();
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= JOBS {
                        return;
                    }
                    work(&agent, number);
                }
            });
        }
    });
}

fn url(peer: &TestPeer, path: &str) -> String {
    format!("http://{}/v1/{path}", peer.run_field("http"))
}

fn submit_all(peer: &TestPeer) {
    // Of a thousand jobs at once nobody asks for a look at their databases.
    let jobs = url(peer, "jobs?check=false");
    for_each_job(|agent, number| {
        let mut answer = agent.post(&jobs).send(job_text(number)).expect("an answer");
        let status = answer.status();
        assert_eq!(status, 200, "job {number}: {}", answer.body_mut().read_to_string().unwrap());
    });
}

fn act_on_all(peer: &TestPeer, action: &str) {
    let jobs = url(peer, "jobs");
    for_each_job(|agent, number| {
        let answer = agent.post(format!("{jobs}/job-{number}/{action}")).send_empty();
        assert_eq!(answer.expect("an answer").status(), 200, "{action} of job {number}");
    });
}

/// How many jobs this peer knows with that wish.
fn job_count(peer: &TestPeer, desired: &str) -> usize {
    let text = ureq::get(url(peer, "jobs"))
        .call()
        .unwrap()
        .body_mut()
        .read_to_string()
        .unwrap();
    let jobs: Value = serde_json::from_str(&text).unwrap();
    let jobs = jobs["jobs"].as_array().unwrap();
    jobs.iter().filter(|job| job["desired"] == desired).count()
}

fn await_job_count(peers: &PeerGroup, desired: &str) {
    for peer in peers.members.iter().filter(|peer| peer.is_running()) {
        until(&format!("{} knows all jobs as `{desired}`", peer.name), || {
            (job_count(peer, desired) == JOBS).then_some(())
        });
    }
}

#[test]
#[ignore = "heavy: thousands of jobs"]
fn five_peers_sync_and_stop_a_thousand_jobs_despite_a_dead_peer() {
    let mut peers = start_peers("thousand");
    submit_all(peers.peer("p2"));
    await_job_count(&peers, "run");
    peers.peer_mut("p4").kill();
    act_on_all(peers.peer("p2"), "stop");
    await_job_count(&peers, "stop");
}
