//! What `/metrics` of real peers says of a job that did something, and what a real Prometheus makes of it.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;

use peer_flow::metrics::{COUNTERS, GAUGES, SCRAPE_GAUGES, TABLE_CHANGES};
use regex::Regex;
use serde_json::Value;
use support::cluster::TestCluster;
use support::metrics::scrape;
use support::peers::{TestPeer, peer_command};
use support::programs::{Daemon, program};
use support::wait::until;
use tempfile::TempDir;

use crate::support;

#[test]
#[ignore = "needs MySQL"]
fn every_pipeline_stage_updates_its_metrics() {
    let cluster = TestCluster::builder("metrics").tables(&["t"]).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one'), (2, 'two'), (3, 'three')"]);
    let mut cluster = cluster;
    cluster.peers.add("one", "dc1", &[]);
    cluster.start_job();
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (4, 'four'), (5, 'five')",
        "DELETE FROM {}.t WHERE id = 1",
    ]);
    cluster.await_equal();
    cluster.await_status("caught up", |status| status["caught_up"] == true);

    let (source, sink) = (
        format!("task=\"{}/source\"", cluster.job.name),
        format!("task=\"{}/sink\"", cluster.job.name),
    );
    let job = format!("replication=\"{}\"", cluster.job.name);
    let streaming = format!("{job},state=\"streaming\"");
    let version = format!("version=\"{}\"", env!("CARGO_PKG_VERSION"));
    let least = [
        ("peer_reader_transactions_total", source.as_str(), 2.0),
        ("peer_reader_rows_total", &source, 3.0),
        ("peer_reader_bytes_total", &source, 10.0),
        ("peer_copy_chunks_total", &source, 1.0),
        ("peer_copy_rows_total", &source, 3.0),
        ("peer_sender_batches_total", &source, 3.0),
        ("peer_sender_raw_bytes_total", &source, 100.0),
        ("peer_sender_bytes_total", &source, 100.0),
        ("peer_receiver_bytes_total", &sink, 100.0),
        ("peer_applier_transactions_total", &sink, 2.0),
        ("peer_applier_groups_total", &sink, 3.0),
        ("peer_applier_rows_total", &sink, 6.0),
        ("peer_applier_rows_one_by_one_total", &sink, 0.0),
        ("peer_applier_lag_seconds", &sink, 0.0),
        ("peer_copy_applied_rows", &sink, 3.0),
        ("peer_copy_pending_tables", &sink, 0.0),
        ("peer_binlog_time_left_seconds", &source, 1.0),
        ("peer_job_state", &streaming, 1.0),
        ("peer_job_version", &job, 1.0),
        ("peer_build_info", &version, 1.0),
        ("peer_membership_peers_count", "state=\"alive\"", 1.0),
        ("peer_table_jobs_count", "state=\"streaming\"", 1.0),
        ("peer_health_jobs_count", "health=\"ok\"", 1.0),
    ];
    let peer = cluster.peers.any();
    for (name, label, at_least) in least {
        // The sink's are published five times a second.
        until(&format!("{name}{{{label}}} is at least {at_least}"), || {
            let found = scrape(peer).get(&format!("{name}{{{label}}}")).copied()?;
            (found >= at_least).then_some(())
        });
    }
    let all = scrape(peer);
    assert_eq!(
        all["peer_table_jobs_count{state=\"failed\"}"], 0.0,
        "a state without jobs reads 0"
    );
    let labels: BTreeSet<&str> = all
        .keys()
        .filter_map(|series| series.split_once('{'))
        .map(|(_, labels)| labels)
        .collect();
    assert!(
        labels.len() <= 2 + 9 + 5 + 4 + 3 + 3,
        "labels are jobs, tasks, states, reasons, health and the version only: {labels:?}"
    );

    cluster.job_command("pause");
    until("the lag of a job that stands still rises", || {
        (scrape(peer)[&format!("peer_applier_lag_seconds{{{sink}}}")] > 2.0).then_some(())
    });
    let states: Vec<_> = scrape(peer)
        .into_keys()
        .filter(|series| series.starts_with("peer_job_state"))
        .collect();
    assert_eq!(states, [format!("peer_job_state{{{job},state=\"paused\"}}")]);
}

struct Prometheus {
    _process: Daemon,
    address: String,
    _folder: TempDir,
}

impl Prometheus {
    /// Runs a documented configuration. Only the targets and the intervals are changed.
    fn start(block: &str, peer: &TestPeer, token: &[u8], ca: &[u8]) -> Self {
        let target = format!("targets: ['{}']", peer.run_field("http").replace("0.0.0.0", "127.0.0.1"));
        let block = Regex::new(r"targets: \[.*?\]").unwrap().replace(block, target);
        let config = format!("global: {{ scrape_interval: 1s, evaluation_interval: 200ms }}\n{block}");
        let folder = TempDir::new().unwrap();
        for (name, content) in [
            ("prometheus.yml", config.as_bytes()),
            ("rules.yml", include_str!("../../docs/monitoring/rules.yml").as_bytes()),
            ("peer.token", token),
            ("cluster-ca.pem", ca),
        ] {
            fs::write(folder.path().join(name), content).unwrap();
        }
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let process = program("prometheus", "2.34.0")
            .args(["--web.listen-address", &address, "--log.level", "warn"])
            .current_dir(folder.path())
            .spawn();
        Self {
            _process: Daemon(process.expect("scripts/test installs Prometheus")),
            address,
            _folder: folder,
        }
    }

    fn get(&self, path: &str) -> Option<Value> {
        let mut response = ureq::get(format!("http://{}/api/v1/{path}", self.address)).call().ok()?;
        let mut answer: Value = serde_json::from_str(&response.body_mut().read_to_string().ok()?).ok()?;
        Some(answer["data"].take())
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn documented_prometheus_configuration_scrapes_and_alerts() {
    let mut cluster = TestCluster::builder("scraped").tables(&["t"]).build();
    cluster.peers.add("default", "dc1", &[]);
    cluster.peers.add("remote", "dc1", &["--http", "0.0.0.0:0"]);
    let token = cluster
        .peers
        .any()
        .cli(&["token", "add", "prometheus", "--role", "viewer"])
        .stdout;
    let mut export = peer_command();
    export
        .args(["keygen", "--certificates", "--out"])
        .arg(cluster.peers.key_file());
    let ca = export.output().unwrap().stdout;
    let blocks = include_str!("../../docs/monitoring/README.md").split("```yaml\n").skip(1);
    let blocks: Vec<_> = blocks.map(|rest| rest.split("```").next().unwrap()).collect();
    assert_eq!(blocks.len(), cluster.peers.members.len());
    let pairs = blocks.iter().zip(&cluster.peers.members);
    let servers: Vec<_> = pairs
        .map(|(block, peer)| Prometheus::start(block, peer, &token, &ca))
        .collect();

    cluster.job.sink_site = Some("nowhere");
    cluster.submit_unchecked();
    for server in &servers {
        let alert = until("Prometheus has an alert for the job", || {
            let alerts = server.get("alerts")?;
            let is_unplaced = |alert: &&Value| alert["labels"]["state"] == "unplaced";
            alerts["alerts"].as_array()?.iter().find(is_unplaced).cloned()
        });
        assert_eq!(alert["labels"]["replication"], "scraped");
        assert_eq!(
            alert["annotations"]["summary"],
            "Job scraped is unplaced. See `peer status scraped`."
        );
    }

    let peer = cluster.peers.any();
    let limited = peer
        .cli(&["token", "add", "other", "--role", "viewer", "--jobs", "other"])
        .stdout;
    let bearer = format!("Bearer {}", String::from_utf8_lossy(&limited).trim());
    let request = ureq::get(format!("http://{}/metrics", peer.run_field("http"))).header("authorization", bearer);
    let text = request.call().unwrap().body_mut().read_to_string().unwrap();
    assert!(text.contains("peer_build_info") && !text.contains("scraped"), "{text}");
}

#[test]
fn rules_and_dashboard_use_only_existing_metrics() {
    let pattern = Regex::new("peer_[a-z_]+").unwrap();
    let named = |text: &'static str| pattern.find_iter(text).map(|name| name.as_str()).collect::<BTreeSet<_>>();
    let counters = COUNTERS.iter().map(|series| series.name);
    let mut catalogue: BTreeSet<&str> = counters.chain(GAUGES.iter().map(|series| series.name)).collect();
    catalogue.extend(SCRAPE_GAUGES.iter().chain([&TABLE_CHANGES]).map(|series| series.name));
    assert_eq!(named(include_str!("../../crates/flow/src/metrics.rs")), catalogue);
    for text in [
        include_str!("../../docs/monitoring/rules.yml"),
        include_str!("../../docs/monitoring/dashboard.json"),
    ] {
        let used = named(text);
        assert!(!used.is_empty() && used.is_subset(&catalogue), "{:?}", &used - &catalogue);
    }
}
