//! Gossip over real endpoints: who is there, who is gone, and what the others know.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use chitchat::{ChitchatId, Serializable};
use gossip_node::{Network, Node};
use peer::gossip::keys::{Profile, TASK_BYTES_MAX, VALUE_BYTES_MAX};
use peer::gossip::membership::GOSSIP_INTERVAL;
use peer::gossip::{Departure, Fact, Membership, MembershipConfig, TaskFact};
use peer::transport::message::{GossipPacket, StreamKind};
use peer_cluster::job_table::TaskBrief;
use peer_cluster::membership::member::{Member, MemberState, TaskCounts};
use peer_replication::ids::{Epoch, Generation, JobName};
use peer_replication::job::Task;

use crate::support::gossip_node;
use crate::support::wait::{until_async, until_ready};

/// Starts peers `a`, `b`, … that all know the first two as seeds, and waits until each sees all.
async fn cluster(network: &Network, dir: &Path, count: u8) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for n in 0..count {
        let name = char::from(b'a' + n).to_string();
        let seeds: Vec<_> = nodes.iter().take(2).map(Node::address).collect();
        nodes.push(network.start(&name, &dir.join(&name), &seeds, None).await);
    }
    for node in &nodes {
        node.until_alive(nodes.len()).await;
    }
    nodes
}

async fn stop(nodes: Vec<Node>) {
    for node in nodes {
        node.kill().await;
    }
}

fn state_of(roster: &[Member], name: &str) -> Vec<MemberState> {
    let named = roster.iter().filter(|member| member.name == name);
    named.map(|member| member.state).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_peers_discover_each_other_and_share_state() {
    let dir = tempfile::tempdir().unwrap();
    let began = Instant::now();
    let nodes = cluster(&Network::new(), dir.path(), 5).await;
    println!("five peers see five peers after {:?}", began.elapsed());

    let task = TaskFact {
        job: JobName("orders".into()),
        kind: Task::Sink,
        brief: Some(TaskBrief {
            epoch: Epoch(3),
            ..TaskBrief::default()
        }),
    };
    let counts = TaskCounts { source: 0, sink: 1 };
    for fact in [Fact::Task(task.clone()), Fact::Tasks(counts), Fact::Draining(true)] {
        nodes[0].membership.set(&fact).unwrap();
    }
    for node in &nodes {
        assert!(node.membership.roster().borrow()[0].is_self, "own entry first");
        let is_told = |roster: &[Member]| roster.iter().any(|m| m.name == "a" && m.is_draining && m.tasks == counts);
        node.until("a's facts", is_told).await;
        let facts = node.membership.facts().borrow().clone();
        assert!(facts.iter().any(|peer| peer.tasks == [task.clone()]), "{facts:?}");
    }
    nodes[0].membership.clear_task(&task.job, task.kind).unwrap();
    let mut facts = nodes[4].membership.facts();
    let is_cleared = facts.wait_for(|all| all.iter().all(|peer| peer.tasks.is_empty()));
    until_ready("the task is cleared", is_cleared).await.unwrap();
    assert!(nodes[4].membership.heartbeats().values().all(|count| *count > 0));
    assert_eq!(nodes[4].membership.neighbors().len(), 4);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_peer_is_declared_dead_and_rejoins_without_a_duplicate() {
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let mut nodes = cluster(&network, dir.path(), 5).await;
    for _ in 0..5 {
        let victim = nodes.remove(1);
        let (name, address) = (victim.name.clone(), victim.address());
        victim.kill().await;
        for node in &nodes {
            let is_dead = |roster: &[Member]| state_of(roster, &name) == [MemberState::Dead];
            node.until(&format!("{name} dead"), is_dead).await;
        }

        let seeds: Vec<_> = nodes.iter().take(2).map(Node::address).collect();
        let again = network.start_at(address, &name, &dir.path().join(&name), &seeds, None).await;
        for node in nodes.iter().chain([&again]) {
            node.until_alive(5).await;
        }
        let roster = nodes[0].membership.roster().borrow().clone();
        let found = roster.iter().find(|member| member.name == name).unwrap();
        assert_eq!(found.generation, again.membership.roster().borrow()[0].generation);
        assert!(found.generation > Generation(1));
        nodes.push(again);
    }
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quick_restart_or_wiped_data_dir_leaves_no_duplicate_member() {
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let mut nodes = cluster(&network, dir.path(), 3).await;
    let seeds = [nodes[0].address()];

    let old = nodes.pop().unwrap();
    let (old_id, address) = (old.endpoint.node_id().clone(), old.address());
    old.kill().await;
    let quick = network.start_at(address, "c", &dir.path().join("c"), &seeds, None).await;
    assert_eq!(*quick.endpoint.node_id(), old_id);
    for node in &nodes {
        let is_second = |roster: &[Member]| {
            let c: Vec<&Member> = roster.iter().filter(|member| member.name == "c").collect();
            c.len() == 1 && c[0].generation == Generation(2) && c[0].state == MemberState::Alive
        };
        node.until("the second start of c", is_second).await;
    }

    quick.kill().await;
    let fresh = network.start("c", &dir.path().join("c-new"), &seeds, None).await;
    assert_ne!(*fresh.endpoint.node_id(), old_id);
    for node in &nodes {
        let is_fresh = |roster: &[Member]| {
            let c: Vec<&Member> = roster.iter().filter(|member| member.name == "c").collect();
            c.len() == 1 && c[0].id == *fresh.endpoint.node_id() && c[0].state == MemberState::Alive
        };
        node.until("only the new c", is_fresh).await;
    }
    nodes.push(fresh);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_leave_is_announced_before_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&Network::new(), dir.path(), 3).await;
    let leaver = nodes.pop().unwrap();
    leaver.membership.leave(Departure::Permanent).await.unwrap();
    leaver.kill().await;
    for node in &nodes {
        let has_left = |roster: &[Member]| state_of(roster, "c") == [MemberState::Left];
        node.until("c left", has_left).await;
    }
    stop(nodes).await;
}

#[tokio::test]
async fn oversized_gossip_value_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = Network::new().start("a", dir.path(), &[], None).await;
    let config = MembershipConfig {
        generation: Generation(1),
        profile: Profile {
            meta: BTreeMap::from([("note".to_owned(), "x".repeat(VALUE_BYTES_MAX))]),
            ..Profile::default()
        },
        capacity: 1,
        seeds: Vec::new(),
        cluster_name: "test".into(),
        interval: GOSSIP_INTERVAL,
    };
    let refused = Membership::start(config, node.endpoint.clone());
    assert!(matches!(&refused.err(), Some(fault) if fault.code == "PEER1651"));

    let brief = |error: String| TaskBrief {
        error: Some(error.into()),
        ..TaskBrief::default()
    };
    let empty_bytes = serde_json::to_string(&brief(String::new())).unwrap().len();
    let task = |n: usize, bytes: usize| {
        Fact::Task(TaskFact {
            job: JobName(format!("job-{n}")),
            kind: Task::Source,
            brief: Some(brief("x".repeat(bytes - empty_bytes))),
        })
    };
    let refused = node.membership.set(&task(0, TASK_BYTES_MAX + 1));
    assert!(matches!(&refused, Err(fault) if fault.code == "PEER1651"), "{refused:?}");
    let total = (0..100).find_map(|n| node.membership.set(&task(n, TASK_BYTES_MAX)).err());
    assert!(
        matches!(&total, Some(fault) if fault.code == "PEER1651" && fault.object.contains("state")),
        "{total:?}"
    );
    node.kill().await;
}

/// A packet that makes the library panic (in debug builds): a digest of more peers than fit its packet size.
fn poison() -> GossipPacket {
    let mut bytes = Vec::new();
    45_139_u16.serialize(&mut bytes); // magic number
    0_u8.serialize(&mut bytes); // version
    0_u8.serialize(&mut bytes); // Syn
    100_u16.serialize(&mut bytes);
    for n in 0..100 {
        ChitchatId::new(format!("{n:01000}"), 1, "127.0.0.1:9".parse().unwrap()).serialize(&mut bytes);
        for _heartbeat_gc_and_version in 0..3 {
            1_u64.serialize(&mut bytes);
        }
    }
    "test".serialize(&mut bytes); // cluster
    GossipPacket { bytes }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a process of its own: replaces the panic hook"]
async fn gossip_survives_a_library_panic() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(&Network::new(), dir.path(), 2).await;
    let panics = Arc::new(AtomicUsize::new(0));
    let (counter, usual) = (Arc::clone(&panics), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        if panic.location().is_some_and(|at| at.file().contains("chitchat-")) {
            counter.fetch_add(1, Ordering::Relaxed);
        } else {
            usual(panic);
        }
    }));
    let mut stream = nodes[1].endpoint.open(nodes[0].address(), StreamKind::Gossip).await.unwrap();
    let heard = nodes[1].membership.heartbeats();
    stream.send(&poison()).await.unwrap();
    // The packet causes a panic only if the library is built with overflow checks, as `scripts/test --long` does.
    if std::env::var_os("PEER_TEST_CHECKED_GOSSIP").is_some() {
        let has_panicked = || async { (panics.load(Ordering::Relaxed) > 0).then_some(()) };
        crate::support::wait::until_async("the library panics", has_panicked).await;
    }
    nodes[0].membership.set(&Fact::Draining(true)).unwrap();
    for node in &nodes {
        let is_told = |roster: &[Member]| {
            let a = roster.iter().find(|member| member.name == "a");
            a.is_some_and(|a| a.is_draining && a.generation == Generation(1) && a.state == MemberState::Alive)
                && roster.len() == 2
        };
        node.until("a draining, in its first generation", is_told).await;
    }
    until_async("the others still hear heartbeats", async || {
        (nodes[1].membership.heartbeats() != heard).then_some(())
    })
    .await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_is_seen_by_both_sides_and_heals() {
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let nodes = cluster(&network, dir.path(), 4).await;
    for node in &nodes[2..] {
        network.put(node, 1);
    }
    for (node, others) in [(&nodes[0], ["c", "d"]), (&nodes[3], ["a", "b"])] {
        let are_dead = |roster: &[Member]| others.iter().all(|name| state_of(roster, name) == [MemberState::Dead]);
        node.until("the other side dead", are_dead).await;
        assert_eq!(node.membership.neighbors().len(), 1, "its own side lives");
    }
    for node in &nodes[2..] {
        network.put(node, 0);
    }
    let began = Instant::now();
    for node in &nodes {
        node.until_alive(4).await;
    }
    println!("healed after {:?}", began.elapsed());
    stop(nodes).await;
}
