//! What people ask of a job's target, with real peers: shut it while the owner is frozen, adopt what another cluster left,
//! forget it.

use serde_json::Value;
use support::builder::ClusterBuilder;
use support::cluster::TestCluster;
use support::compare::assert_equal;
use support::peers::{PeerGroup, TestPeer};
use support::servers::servers;
use support::traffic::Traffic;
use support::wait::{has_applied, until};

use crate::support;

const JOB: &str = "orders";
/// Rows are compared that show one that came twice.
const TABLES: [&str; 2] = ["t", "keyless"];

/// Builds the cluster with the tables `TABLES` and twenty rows in each.
fn with_tables(builder: ClusterBuilder) -> TestCluster {
    let cluster = builder.tables(&["t"]).columns(Traffic::COLUMNS).build();
    cluster.on_source(&["CREATE TABLE {}.keyless (v INT)"]);
    insert(&cluster, 20);
    cluster
}

fn insert(cluster: &TestCluster, rows: usize) {
    cluster.on_source(&["INSERT INTO {}.t (v) VALUES (RAND())", "INSERT INTO {}.keyless VALUES (7)"].repeat(rows));
}

fn status(peer: &TestPeer) -> Value {
    peer.status(JOB).unwrap_or_else(|e| panic!("status: {e}"))
}

fn await_state(peer: &TestPeer, state: &str) -> Value {
    until(&format!("{} says {state}", peer.name), || {
        Some(status(peer)).filter(|status| status["state"] == state)
    })
}

fn await_equal(peer: &TestPeer, cluster: &TestCluster) {
    let executed = cluster.runtime.block_on(servers().source.executed());
    until("the target has everything", || {
        has_applied(&status(peer), &executed).then_some(())
    });
    cluster.runtime.block_on(assert_equal(
        &servers().source,
        &servers().target,
        &cluster.schema.base,
        &TABLES,
    ));
}

/// Rows of the job in all tables of peer's own schema.
fn meta_rows(cluster: &TestCluster) -> u64 {
    let tables = [
        "progress",
        "session",
        "copy",
        "table_definition",
        "ddl_journal",
        "conflict",
        "heartbeat",
        "fence",
    ];
    let counts = tables.map(|table| format!("(SELECT COUNT(*) FROM {}.{table} WHERE job = '{JOB}')", cluster.schema.meta));
    cluster.target_number(&format!("SELECT {}", counts.join(" + ")))
}

fn newest(cluster: &TestCluster) -> u64 {
    let sql = format!("SELECT COALESCE(MAX(id), 0) FROM {}.t", cluster.schema.base);
    cluster.target_number(&sql)
}

#[test]
#[ignore = "needs MySQL"]
fn p4_fenced_owner_writes_nothing_after_it_unfreezes() {
    let cluster = with_tables(TestCluster::builder(JOB).two_sites(1, 2));
    cluster.submit_tables(&TABLES);
    await_state(cluster.peers.any(), "streaming");
    let traffic = cluster.runtime.block_on(Traffic::start(&cluster.schema));
    cluster.runtime.block_on(traffic.await_new_row());
    let owner = status(cluster.peers.any())["sink"]["peer"].as_str().unwrap().to_owned();
    let frozen = cluster.peers.peer(&owner);
    let other = cluster
        .peers
        .members
        .iter()
        .find(|peer| peer.name != owner && peer.name.starts_with("bj"))
        .unwrap();
    frozen.signal("STOP");
    let told = other.json(&["stop", JOB, "--fence"]);
    let fenced_at = newest(&cluster);
    let told = told.unwrap_or_else(|error| {
        frozen.signal("CONT");
        panic!("stop --fence: {error}")
    });
    assert_eq!(told["target"]["ended_owner"], owner.as_str(), "{told:#}");
    let newest_on_source = || {
        cluster
            .runtime
            .block_on(cluster.source.number(&cluster.expand("SELECT MAX(id) FROM {}.t")))
    };
    let written = newest_on_source();
    until("rows written after the fence pile up for the frozen owner", || {
        (newest_on_source() >= written + 20).then_some(())
    });
    frozen.signal("CONT");
    until("the woken owner has ended its task", || {
        let log = frozen.log();
        let woken = log.rsplit("sink task started").next()?;
        ["sink task lost the fence", "sink task ended"]
            .iter()
            .any(|end| woken.contains(end))
            .then_some(())
    });
    for peer in &cluster.peers.members {
        await_state(peer, "stopped");
    }
    assert_eq!(newest(&cluster), fenced_at, "no row after the fence");
    let errors: Vec<String> = frozen
        .log()
        .lines()
        .filter(|line| line.contains("ERROR"))
        .map(str::to_owned)
        .collect();
    assert!(errors.is_empty(), "it stops quietly: {errors:#?}");
    cluster.runtime.block_on(traffic.end());
    cluster.cli(&["resume", JOB]);
    await_state(cluster.peers.any(), "streaming");
    await_equal(cluster.peers.any(), &cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn p4_adopting_another_clusters_progress_fences_its_owner() {
    let cluster = with_tables(TestCluster::builder(JOB).peer("their-1", "here"));
    let path = &cluster.file_of(&TABLES);
    let mut ours = PeerGroup::new("ours");
    ours.add("our-1", "here", &[]);
    let (their, our) = (cluster.peers.any(), ours.any());
    their.json(&["submit", path]).unwrap();
    await_state(their, "streaming");
    await_equal(their, &cluster);

    our.json(&["submit", path, "--no-check"]).unwrap();
    let failed = await_state(our, "failed");
    let reason = failed["reason"].as_str().unwrap();
    for told in ["PEER1316", "another cluster", "their-1"] {
        assert!(reason.contains(told), "{told}: {reason}");
    }
    assert!(failed["failure"]["fix"].to_string().contains("--adopt"), "{failed:#}");
    insert(&cluster, 20);
    await_equal(their, &cluster);
    assert_eq!(status(their)["sink"]["epoch"], 1, "who only asked took nothing");

    insert(&cluster, 20);
    let adopted = our.json(&["submit", path, "--adopt"]).unwrap();
    assert_eq!(adopted["adopted_epoch"], 1, "{adopted}");
    await_state(our, "streaming");
    insert(&cluster, 20);
    await_equal(our, &cluster);
    let status = status(our);
    assert!(
        status["totals"]["rows"].as_u64() <= Some(80),
        "it did not copy again: {status:#}"
    );
    // The old owner finds that it is not its progress any more, says so, and leaves it alone.
    let left = await_state(their, "failed");
    assert!(left["reason"].as_str().unwrap().contains("our-1"), "{left:#}");
}

/// Starts the job in `cluster`, and lets a second cluster with the same key take it over.
fn taken_over(cluster: &TestCluster) -> PeerGroup {
    let path = &cluster.file_of(&TABLES);
    let old = cluster.peers.any();
    old.json(&["submit", path]).unwrap();
    await_state(old, "streaming");
    let mut standby = PeerGroup::new("standby");
    let key = cluster.peers.key_file();
    let new = standby.add("standby", "here", &["--key-file", key.to_str().unwrap()]);
    new.json(&["submit", path, "--adopt"]).unwrap();
    await_state(new, "streaming");
    await_state(old, "failed");
    standby
}

#[test]
#[ignore = "needs MySQL"]
fn p4_old_cluster_cannot_delete_the_progress_of_its_successor() {
    let cluster = with_tables(TestCluster::builder(JOB).one_peer());
    let standby = taken_over(&cluster);
    let old = cluster.peers.any();
    let epoch = status(standby.any())["sink"]["epoch"].clone();
    let fix = status(old)["failure"]["fix"].to_string();
    for command in [&["purge", JOB, "--target", "--yes"][..], &["stop", JOB, "--fence"]] {
        let refusal = old.json(command).unwrap_err();
        assert!(refusal.contains("PEER1316") && !refusal.contains("--address"), "{refusal}");
    }
    assert!(
        fix.contains("`peer purge orders --yes`") && !fix.contains("--target"),
        "{fix}"
    );
    old.json(&["purge", JOB, "--yes"]).unwrap();
    until("the old owner has looked at the target", || {
        old.log()
            .contains("the progress on the target belongs to another job")
            .then_some(())
    });
    insert(&cluster, 5);
    await_equal(standby.any(), &cluster);
    assert_eq!(status(standby.any())["sink"]["epoch"], epoch);
}

#[test]
#[ignore = "needs MySQL"]
fn abandoned_progress_can_be_purged_after_it_is_adopted() {
    let cluster = with_tables(TestCluster::builder(JOB).one_peer());
    taken_over(&cluster).kill_all();
    cluster.job_command("stop");
    cluster.cli(&["submit", &cluster.file_of(&TABLES), "--adopt"]);
    cluster.cli(&["purge", JOB, "--target", "--yes"]);
    assert_eq!(meta_rows(&cluster), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn target_purge_removes_metadata_and_keeps_rows() {
    let cluster = with_tables(TestCluster::builder(JOB).one_peer());
    let path = &cluster.file_of(&TABLES);
    let peer = cluster.peers.any();
    peer.json(&["submit", path]).unwrap();
    await_state(peer, "streaming");
    await_equal(peer, &cluster);
    assert!(meta_rows(&cluster) > 0);
    peer.json(&["purge", JOB, "--target", "--yes"]).unwrap();
    assert_eq!(meta_rows(&cluster), 0);
    cluster.runtime.block_on(assert_equal(
        &servers().source,
        &servers().target,
        &cluster.schema.base,
        &TABLES,
    ));

    // Its tables are empty again: the next one copies all, and goes on.
    for table in TABLES {
        cluster.on_target(&[&format!("TRUNCATE {}.{table}", cluster.schema.base)]);
    }
    let again = peer.json(&["submit", path]).unwrap();
    assert_eq!((&again["result"], &again["incarnation"]), (&"accepted".into(), &3.into()));
    await_state(peer, "streaming");
    insert(&cluster, 5);
    await_equal(peer, &cluster);
    assert_eq!(status(peer)["sink"]["epoch"], 1, "nothing of the old instance is left");

    // Left by an incarnation whose purge did not reach the target.
    let left = format!(
        "INSERT INTO {0}.fence (job, incarnation, cluster_id, job_instance_id, epoch, owner_id, owner_name, owner_generation, \
         source_epoch, source_peer_id, acquired_at) SELECT job, 1, cluster_id, job_instance_id, 1, 'gone', 'gone', 1, 1, '', acquired_at FROM {0}.fence",
        cluster.schema.meta
    );
    cluster.on_target(&[&left]);
    peer.json(&["purge", JOB, "--target", "--yes"]).unwrap();
    assert_eq!(meta_rows(&cluster), 0, "earlier incarnations go too");
}
