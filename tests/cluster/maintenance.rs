//! What is done to a cluster while its jobs run: the key is rotated, peers are upgraded one after another, strangers flood a port. No job
//! may notice.

use crate::support;

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::crypto::rustls::QuicClientConfig;
use rustls::crypto::ring;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use support::compare::assert_equal;
use support::job::JobFile;
use support::job_bed::JobBed;
use support::peers::{TestCluster, TestPeer, peer_command};
use support::schema::TestSchema;
use support::servers::servers;
use support::traffic::Traffic;
use support::wait::until;
use tokio::task::block_in_place;

/// Guess: many times what a step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

fn status(peer: &TestPeer, job: &str) -> Value {
    peer.status(job).unwrap_or_else(|error| panic!("status: {error}"))
}

/// Who has the sink, under which epoch, and the same of the source. Another start of a task would change it.
fn owners(peer: &TestPeer, job: &str) -> Value {
    let status = status(peer, job);
    let of = |task: &str| serde_json::json!([status[task]["peer"], status[task]["epoch"]]);
    serde_json::json!({ "sink": of("sink"), "source": of("source") })
}

fn await_streaming(peer: &TestPeer, job: &str) {
    JobBed::await_job(peer, job, "the job streams", |status| status["state"] == "streaming");
}

/// A job over one table with a few rows, streaming.
async fn streaming(cluster: &TestCluster, word: &str, sink_site: Option<&'static str>) -> TestSchema {
    let schema = TestSchema::new(word).await;
    let create = format!(
        "CREATE TABLE {}.t (id BIGINT AUTO_INCREMENT PRIMARY KEY, v DOUBLE)",
        schema.base
    );
    let insert = format!("INSERT INTO {}.t (v) VALUES (1), (2)", schema.base);
    servers().source.run(&[&create, &insert]).await;
    let file = support::guard::folder().join(format!("{}.toml", schema.base));
    let job = JobFile {
        sink_site,
        ..JobFile::new(&schema.base)
    };
    std::fs::write(&file, job.text(&schema, &["t"])).unwrap();
    block_in_place(|| {
        let asked = cluster.any();
        asked.json(&["submit", &file.display().to_string()]).unwrap();
        await_streaming(asked, &schema.base);
    });
    schema
}

/// Rotates the key file that all peers share and waits until each of them uses the new key.
fn rotate(cluster: &TestCluster) {
    let made = peer_command()
        .args(["keygen", "--rotate", "--json", "--out"])
        .arg(cluster.key_file())
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let made: Value = serde_json::from_slice(&made.stdout).unwrap();
    until("every peer uses the new key", LIMIT, || {
        let members = cluster.any().json(&["members"]).ok()?;
        let keys = members["members"].as_array()?.iter().map(|member| &member["cluster_key"]);
        keys.clone().all(|key| *key == made["fingerprint"]).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_key_is_rotated_twice_in_a_row_and_no_job_notices() {
    let mut cluster = TestCluster::two_sites("rotation");
    let schema = streaming(&cluster, "rotation", Some("beijing")).await;
    let traffic = Traffic::start(&schema).await;
    traffic.await_new_row().await;
    let before = block_in_place(|| owners(cluster.any(), &schema.base));
    block_in_place(|| {
        rotate(&cluster);
        rotate(&cluster);
        // Only the two newest keys are valid now, and whoever has them is let in.
        cluster.add("bj-3", "beijing", &[]);
        cluster.await_members(4);
    });
    traffic.await_new_row().await;
    assert_eq!(
        block_in_place(|| owners(cluster.any(), &schema.base)),
        before,
        "a task was started again"
    );
    // A peer that starts with the rotated file knows its own progress on the target.
    block_in_place(|| {
        let owner = before["sink"][0].as_str().unwrap();
        let seed = cluster
            .peers
            .iter()
            .find(|peer| peer.name != owner)
            .unwrap()
            .run_field("peer");
        cluster.peer_mut(owner).restart(Some(&seed));
        cluster.await_members(4);
        await_streaming(cluster.any(), &schema.base);
    });
    traffic.end().await;
    let count = format!("SELECT COUNT(*) FROM {}.t", schema.base);
    let all = servers().source.number(&count).await;
    support::wait::until_async("every row is on the target", LIMIT, || async {
        (servers().target.number(&count).await == all).then_some(())
    })
    .await;
    assert_equal(&servers().source, &servers().target, &schema.base, &["t"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_moves_a_sink_only_when_its_own_peer_ends() {
    let mut cluster = TestCluster::two_sites("upgrade");
    let schema = streaming(&cluster, "upgrade", None).await;
    let job = &schema.base;
    let sink = |peer: &TestPeer| owners(peer, job)["sink"].clone();
    block_in_place(|| {
        for name in ["sh-1", "bj-1", "bj-2"] {
            let other = cluster.peers.iter().find(|peer| peer.name != name).unwrap().name.clone();
            let before = sink(cluster.peer(&other));
            assert!(cluster.peer_mut(name).terminate().success());
            let moved = until("a peer that stayed has the sink", LIMIT, || {
                let now = sink(cluster.peer(&other));
                // The epoch stands there once the target has been acquired.
                (now[0].is_string() && now[1].is_number() && now[0] != name).then_some(now)
            });
            if before[0] != name {
                assert_eq!(moved, before, "{name} had nothing to do with it");
            }
            // No other peer may read the source.
            if name != "sh-1" {
                await_streaming(cluster.peer(&other), job);
            }
            // The first peer of a cluster is started without a seed.
            let seed = cluster.peer(&other).run_field("peer");
            cluster.peer_mut(name).restart((name != "sh-1").then_some(&seed));
            cluster.await_members(3);
            await_streaming(cluster.peer(&other), job);
            let began = Instant::now();
            while began.elapsed() < Duration::from_secs(5) {
                let now = sink(cluster.peer(&other));
                assert_eq!(now, moved, "{name} came back and took the sink from its healthy owner");
                std::thread::sleep(Duration::from_millis(200));
            }
            println!("{name} was upgraded: sink {before} before, {moved} after");
        }
    });
}

/// The first packets of `count` connections of somebody without a key.
async fn first_packets(count: usize) -> Vec<Vec<u8>> {
    let provider = Arc::new(ring::default_provider());
    let mut tls = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"peer/1".to_vec()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let (stranger, listener) = (
        quinn::Endpoint::client(any).unwrap(),
        tokio::net::UdpSocket::bind(any).await.unwrap(),
    );
    let mut packets = Vec::new();
    let mut buffer = vec![0; 2048];
    while packets.len() < count {
        let connecting = stranger
            .connect_with(config.clone(), listener.local_addr().unwrap(), "cluster.peer")
            .unwrap();
        let length = listener.recv(&mut buffer).await.unwrap();
        packets.push(buffer[..length].to_vec());
        drop(connecting);
    }
    packets
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_strangers_first_packets_keeps_no_member_out_and_stops_no_stream() {
    /// Longer than the failure detector needs to declare a silent peer dead.
    const FLOOD_MIN: Duration = Duration::from_secs(6);
    const PACKETS_PER_MS: usize = 2;
    let mut cluster = TestCluster::two_sites("flood");
    let schema = streaming(&cluster, "flood", Some("beijing")).await;
    let before = block_in_place(|| owners(cluster.any(), &schema.base));
    let owner = before["sink"][0].as_str().unwrap().to_owned();
    let packets = first_packets(3000).await;
    let traffic = Traffic::start(&schema).await;
    let (keep_flooding, flooding) = std::sync::mpsc::channel::<()>();
    let flooded: SocketAddr = cluster.peer(&owner).run_field("peer").parse().unwrap();
    let flood = std::thread::spawn(move || {
        let (socket, began) = (UdpSocket::bind("127.0.0.1:0").unwrap(), Instant::now());
        let mut sent = 0;
        while flooding.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
            let due = began.elapsed().as_millis() as usize * PACKETS_PER_MS;
            while sent < due {
                // A full buffer of the kernel is part of a flood.
                let _ = socket.send_to(&packets[sent % packets.len()], flooded);
                sent += 1;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        sent
    });
    let began = Instant::now();
    block_in_place(|| cluster.add("bj-3", "beijing", &[]));
    while began.elapsed() < FLOOD_MIN {
        traffic.await_new_row().await;
        let members = block_in_place(|| cluster.peer("sh-1").json(&["members"])).unwrap();
        let mut members = members["members"].as_array().unwrap().iter();
        assert_ne!(members.find(|member| member["name"] == *owner).unwrap()["state"], "dead");
    }
    block_in_place(|| cluster.await_members(4));
    traffic.await_new_row().await;
    drop(keep_flooding);
    assert!(flood.join().unwrap() > 0);
    traffic.end().await;
    let after = block_in_place(|| owners(cluster.any(), &schema.base));
    assert_eq!(after, before, "a task was restarted");
}
