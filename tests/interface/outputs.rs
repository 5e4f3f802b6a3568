//! What a real cluster with one job puts out: exit codes, the fields of `--json`, and metrics.
//!
//! `openapi.json` lacks the commands that run without a peer, and cannot tell that an optional field is no longer sent.

use itertools::Itertools;
use peer_flow::metrics::COUNTERS;
use regex::Regex;
use serde_json::Value;

use super::facts::Facts;
use super::release::{RELEASES, assert_all_keep};
use super::sites::{BEIJING, SHANGHAI, Sites};
use crate::support::servers::{self, Role};
use crate::support::wait::until;

/// These run once, in this order, until the job streams. `SOURCE` and `TARGET` stand for the addresses of the servers.
const SETUP: &[&str] = &[
    "version",
    "explain PEER1314",
    "keygen --out new.key",
    "convert job.hcl",
    "copy mysql://root@SOURCE/shop mysql://root@TARGET/shop_copy",
    "init mysql://SOURCE/shop mysql://TARGET/shop",
    "grants shop.toml",
    "grants shop.toml --apply",
    "secret list",
    "check shop.toml --all",
    "submit shop.toml --wait",
    "browse shop.toml",
    "set shop link.rate=20MB/s",
    "verify shop",
    "token add ci --role viewer",
    "group set db --members m1=SOURCE,m2=TARGET --primary m1",
    "alerts set shop lag=1h",
    "cluster snapshot save cluster.snap",
    "cluster snapshot inspect cluster.snap",
    "status absent",
    "absent",
];

/// These are repeated, because some fields appear only after a measurement or a round of gossip.
const QUERIES: &[&str] = &[
    "status",
    "status shop",
    "status shop --tables",
    "jobs",
    "members",
    "show shop",
    "history shop",
    "logs shop",
    "plan shop.toml",
    "conflicts shop",
    "verify shop --show",
    "alerts",
    "token list",
    "group list",
    "cluster audit",
    "cluster databases",
];

const TEARDOWN: &[&str] = &[
    "pause shop",
    "resume shop",
    "stop shop",
    "purge shop --yes",
    "node drain bj-1",
];

/// A scrape has these only after a failure, so the catalogue stands in for it.
const FAILURE_COUNTERS: [&str; 2] = ["peer_component_failures_total", "peer_task_restarts_total"];

#[test]
#[ignore = "needs MySQL"]
fn exit_codes_json_fields_and_metrics_are_kept() {
    let sites = Sites::start();
    let target = servers::start_as(Role::Target, "target", &[]);
    sites.create_shop();
    sites.write("job.hcl", &RELEASES[0].read("examples/dtle.hcl"));
    let observe = |lines: &[&str], facts: &mut Facts| {
        for line in lines {
            let typed = line.replace("SOURCE", &format!("127.0.0.1:{}", sites.source.port));
            let typed = typed.replace("TARGET", &format!("127.0.0.1:{}", target.port));
            describe_command(&sites, line, &typed, facts);
        }
    };
    let (mut outputs, mut metrics) = (Facts::new(), failure_counters());
    observe(SETUP, &mut outputs);
    let mut missing = Vec::new();
    until("the queries and the scrapes have all that was released", || {
        sites.execute(sites.source, &["UPDATE shop.orders SET total = total + 1"]);
        observe(QUERIES, &mut outputs);
        metrics.extend(scrape(&sites));
        let now = missing_facts(&outputs, &metrics);
        if now != missing {
            eprintln!("still missing, unless CHANGELOG.md announces them: {now:#?}");
            missing = now;
        }
        missing.is_empty().then_some(())
    });
    observe(TEARDOWN, &mut outputs);
    sites.peers.peer(BEIJING).signal("KILL");
    until("a command finds no peer", || {
        (sites.output(BEIJING, "members", "").status.code() == Some(3)).then_some(())
    });
    assert_all_keep("outputs.txt", &outputs);
    assert_all_keep("metrics.txt", &metrics);
}

/// Returns the released metrics and fields of queries that have not been seen yet.
fn missing_facts(outputs: &Facts, metrics: &Facts) -> Vec<String> {
    let mut missing = Vec::new();
    for release in RELEASES {
        let mut queried = release.facts("outputs.txt");
        queried.retain(|fact| QUERIES.iter().any(|query| fact.starts_with(&format!("peer {query} --json"))));
        missing.extend(release.unannounced_breaks(&queried, outputs));
        missing.extend(release.unannounced_breaks(&release.facts("metrics.txt"), metrics));
    }
    missing
}

fn describe_command(sites: &Sites, line: &str, typed: &str, facts: &mut Facts) {
    let subject = format!("peer {line} --json");
    let output = sites.output(SHANGHAI, &format!("{typed} --json"), "");
    if !output.status.success() {
        eprintln!("{subject}: {output:?}");
    }
    facts.insert(format!("{subject}: exit code {}", output.status.code().unwrap()));
    for printed in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
        describe_fields(&format!("{subject} "), &printed.expect(&subject), facts);
    }
}

fn describe_fields(path: &str, value: &Value, facts: &mut Facts) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                describe_fields(&format!("{path}.{name}"), field, facts);
            }
        }
        Value::Array(items) => {
            for item in items {
                describe_fields(&format!("{path}[]"), item, facts);
            }
        }
        _ => {}
    }
    if !path.ends_with([' ', ']']) {
        facts.insert(path.to_owned());
    }
}

/// Describes the metrics of both peers. A label's values count only if they are a fixed list.
fn scrape(sites: &Sites) -> Facts {
    let label = Regex::new(r#"(\w+)="([^"]*)""#).unwrap();
    let mut facts = Facts::new();
    for (peer, path) in sites.peers.members.iter().cartesian_product(["metrics", "metrics/tables"]) {
        let mut response = ureq::get(format!("http://{}/{path}", peer.run_field("http"))).call().unwrap();
        for line in response.body_mut().read_to_string().unwrap().lines() {
            if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
                facts.insert(format!("{name}: {kind}"));
            } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
                let labels: Vec<[&str; 2]> = label.captures_iter(labels).map(|found| found.extract().1).collect();
                let keys = labels.iter().map(|[key, _]| key).sorted().join(" ");
                facts.extend([name.to_owned(), format!("{name}: labels {keys}")]);
                let listed = labels
                    .iter()
                    .filter(|[key, _]| name.ends_with("_count") || *key == "operation");
                facts.extend(listed.map(|[key, value]| format!("{name}: {key} {value}")));
            }
        }
    }
    facts
}

fn failure_counters() -> Facts {
    let counters = COUNTERS.iter().filter(|counter| FAILURE_COUNTERS.contains(&counter.name));
    let facts = counters.flat_map(|counter| {
        let (name, label) = (counter.name, counter.label);
        [name.to_owned(), format!("{name}: counter"), format!("{name}: labels {label}")]
    });
    facts.collect()
}
