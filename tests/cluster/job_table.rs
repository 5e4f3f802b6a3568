//! The exchange of the job table over real endpoints: pushed at once, repaired after an absence, many at a time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use gossip_node::{Network, Node};
use peer::gossip::table_exchange;
use peer::gossip::table_sync::{BadRecord, RECORD_BYTES_MAX, SharedJobTable, compare, push};
use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::{hash, merge, table_hash};
use peer_cluster::ownership::FirstSync;
use peer_replication::ids::{Incarnation, JobName};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::support::gossip_node;
use crate::support::wait::{Pending, until_async};

/// A job table in memory, merged by the law of the real one.
#[derive(Default)]
struct MemoryTable {
    /// Each record with its hash. The real table caches them too: an exchange gives up on a peer that computes for ten seconds.
    records: Mutex<BTreeMap<JobName, (JobRecord, String)>>,
    refused: Mutex<Vec<BadRecord>>,
    /// How long it takes to make one message of records durable.
    merge_time: Duration,
}

impl MemoryTable {
    fn submit(&self, name: &str, note: &str) -> Vec<u8> {
        let mut record = record(name);
        record.extra.insert("note".into(), note.into());
        self.join(record.clone());
        serde_json::to_vec(&record).unwrap()
    }

    fn join(&self, record: JobRecord) {
        let mut records = self.records.lock().unwrap();
        let merged = merge(records.get(&record.name).map_or(&record, |(mine, _)| mine), &record);
        let hash = hash(&merged);
        records.insert(record.name, (merged, hash));
    }

    fn len(&self) -> usize {
        self.records.lock().unwrap().len()
    }
}

impl SharedJobTable for MemoryTable {
    fn root_hash(&self) -> String {
        let hashes = self.hashes();
        table_hash(hashes.iter().map(|(name, hash)| (name, hash.as_str())))
    }

    fn hashes(&self) -> Vec<(JobName, String)> {
        let records = self.records.lock().unwrap();
        records.iter().map(|(name, (_, hash))| (name.clone(), hash.clone())).collect()
    }

    fn records(&self, names: &[JobName]) -> Vec<Vec<u8>> {
        let records = self.records.lock().unwrap();
        let known = names.iter().filter_map(|name| records.get(name));
        known.map(|(record, _)| serde_json::to_vec(record).unwrap()).collect()
    }

    fn merge(&self, all: Vec<Vec<u8>>) -> BoxFuture<'_, Vec<BadRecord>> {
        Box::pin(async move {
            tokio::time::sleep(self.merge_time).await;
            let mut refused = Vec::new();
            for bytes in all {
                match serde_json::from_slice(&bytes) {
                    Ok(record) => self.join(record),
                    Err(error) => refused.push(BadRecord {
                        name: None,
                        reason: error.to_string(),
                    }),
                }
            }
            self.refused.lock().unwrap().extend(refused.clone());
            refused
        })
    }
}

fn record(name: &str) -> JobRecord {
    JobRecord {
        name: JobName(name.into()),
        incarnation: Incarnation(1),
        ..JobRecord::default()
    }
}

/// A peer with its table and the task that keeps it equal to the others'.
struct Member {
    node: Node,
    table: Arc<MemoryTable>,
    _exchange: AbortOnDropHandle<()>,
}

impl Member {
    /// Waits until the table has so many records.
    async fn until_records(&self, count: usize) {
        until_async(&format!("{} has {count} records", self.node.name), async || {
            match self.table.len() {
                found if found < count => Err(Pending::seen(found)),
                _ => Ok(()),
            }
        })
        .await;
    }
}

async fn start(network: &Network, dir: &Path, name: &str, seeds: &[&Member]) -> Member {
    let table = Arc::new(MemoryTable::default());
    let seeds: Vec<_> = seeds.iter().map(|member| member.node.address()).collect();
    let node = network.start(name, &dir.join(name), &seeds, Some(table.clone())).await;
    let exchange = table_exchange::run(
        node.membership.clone(),
        node.endpoint.clone(),
        table.clone(),
        !seeds.is_empty(),
        watch::channel(FirstSync::default()).0,
        CancellationToken::new(),
    );
    Member {
        node,
        table,
        _exchange: AbortOnDropHandle::new(tokio::spawn(exchange)),
    }
}

async fn start_all(network: &Network, dir: &Path, count: usize) -> Vec<Member> {
    let mut members: Vec<Member> = Vec::new();
    for n in 0..count {
        let seeds: Vec<&Member> = members.iter().take(2).collect();
        members.push(start(network, dir, &format!("p{n}"), &seeds).await);
    }
    for member in &members {
        member.node.until_alive(count).await;
    }
    members
}

async fn stop(members: Vec<Member>) {
    for member in members {
        member.node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submitted_record_is_pushed_to_all_peers() {
    let dir = tempfile::tempdir().unwrap();
    let members = start_all(&Network::new(), dir.path(), 5).await;
    let bytes = members[2].table.submit("orders", "first");
    let others = members[2].node.membership.neighbors();
    assert_eq!(others.len(), 4);
    let failed = push(&members[2].node.endpoint, &others, &[bytes]).await;
    assert!(failed.is_empty(), "{failed:?}");
    for member in &members {
        assert_eq!(member.table.len(), 1, "{} has acknowledged the push", member.node.name);
    }
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_peer_exchanges_missed_records() {
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let members = start_all(&network, dir.path(), 3).await;
    network.put(&members[2].node, 1);
    members[0].table.submit("theirs", "while away");
    members[2].table.submit("own", "while away");
    let is_dead = |roster: &[peer_cluster::membership::member::Member]| roster.iter().filter(|peer| peer.is_live()).count() == 1;
    members[2].node.until("both others dead", is_dead).await;
    assert_eq!(members[2].table.len(), 1);
    network.put(&members[2].node, 0);
    let began = Instant::now();
    for member in &members {
        member.until_records(2).await;
    }
    println!("equal after {:?}", began.elapsed());
    let roots: Vec<String> = members.iter().map(|member| member.table.root_hash()).collect();
    assert_eq!(roots[0], roots[1]);
    assert_eq!(roots[1], roots[2]);
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "heavy: thousands of jobs"]
async fn new_peer_receives_a_thousand_records() {
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let mut members = start_all(&network, dir.path(), 2).await;
    for n in 0..1_000 {
        members[0].table.submit(&format!("job-{n}"), &"x".repeat(1_000));
    }
    let began = Instant::now();
    members[1].until_records(1_000).await;
    println!("the old peer has 1,000 records after {:?}", began.elapsed());
    let began = Instant::now();
    members.push(start(&network, dir.path(), "new", &[&members[0]]).await);
    members[2].until_records(1_000).await;
    println!("the new peer has 1,000 records after {:?}", began.elapsed());
    stop(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_record_does_not_block_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let (a, b) = (Arc::new(MemoryTable::default()), Arc::new(MemoryTable::default()));
    let from = network.start("a", &dir.path().join("a"), &[], Some(a.clone())).await;
    let to = network.start("b", &dir.path().join("b"), &[], Some(b.clone())).await;
    let long = a.submit("long", &"x".repeat(RECORD_BYTES_MAX));
    let records = [b"not a record".to_vec(), long, a.submit("good", "")];
    let failed = push(&from.endpoint, &[to.address().into()], &records).await;
    assert!(failed.is_empty(), "{failed:?}");
    assert_eq!(b.len(), 1, "the good one arrived, the long one was not sent");
    assert_eq!(b.refused.lock().unwrap().len(), 1);

    let synced = compare(&to.endpoint, from.address().into(), b.as_ref()).await.unwrap();
    assert_eq!(
        (synced.received, synced.sent),
        (0, 0),
        "the rest differs only by what cannot be sent"
    );
    from.kill().await;
    to.kill().await;
}

/// The caller sends four messages at once. Each is merged within the timeout of 10 s, but together they take longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits longer than the timeout of a table exchange"]
async fn comparison_waits_for_a_peer_that_is_still_merging() {
    const NAMES: usize = 2_000;
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let full = Arc::new(MemoryTable::default());
    for n in 0..NAMES {
        full.join(record(&format!("job-{n}")));
    }
    let slow = Arc::new(MemoryTable {
        merge_time: Duration::from_secs(3),
        ..MemoryTable::default()
    });
    let caller = network.start("full", &dir.path().join("full"), &[], Some(full.clone())).await;
    let callee = network.start("slow", &dir.path().join("slow"), &[], Some(slow.clone())).await;
    let synced = compare(&caller.endpoint, callee.address().into(), full.as_ref()).await;
    assert_eq!((synced.unwrap().sent, slow.len()), (NAMES, NAMES));
    for node in [caller, callee] {
        node.kill().await;
    }
}

/// Purged names stay in the table for ever, so a cluster in which scripts make and purge jobs has many more names than jobs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "heavy: thousands of jobs"]
async fn new_peer_syncs_twenty_thousand_job_names() {
    const NAMES: usize = 20_000;
    let dir = tempfile::tempdir().unwrap();
    let network = Network::new();
    let (old, new) = (Arc::new(MemoryTable::default()), Arc::new(MemoryTable::default()));
    for n in 0..NAMES {
        old.join(record(&format!("job-{n}")));
    }
    let veteran = network.start("old", &dir.path().join("old"), &[], Some(old.clone())).await;
    let newcomer = network.start("new", &dir.path().join("new"), &[], Some(new.clone())).await;
    let began = Instant::now();
    let asked = compare(&newcomer.endpoint, veteran.address().into(), new.as_ref()).await;
    println!("a new peer asked for {NAMES} names: {asked:?} after {:?}", began.elapsed());
    assert_eq!(asked.unwrap().received, NAMES);
    assert_eq!(new.root_hash(), old.root_hash());

    let third = Arc::new(MemoryTable::default());
    let late = network
        .start("late", &dir.path().join("late"), &[], Some(third.clone()))
        .await;
    let told = compare(&veteran.endpoint, late.address().into(), old.as_ref()).await.unwrap();
    assert_eq!(
        (told.sent, third.len()),
        (NAMES, NAMES),
        "and it is told by a peer that calls it"
    );
    for node in [veteran, newcomer, late] {
        node.kill().await;
    }
}
