//! P13: what somebody can do who has the key of one site and the source code, or an ordinary account.

use std::time::Duration;

use peer::config::job::parse_job;
use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::Endpoint;
use peer::transport::key::ClusterKey;
use peer::transport::message::{Request, Response, SourceToSink, StreamKind, Subscribe};
use peer_replication::ids::{Epoch, Incarnation, JobName, NodeId, SourceEpoch};
use peer_replication::stream::Progress;
use peer_replication::wire::Json;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, SourceTable, TableSchema};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::fake_server::RewritingProxy;
use crate::support::servers::servers;
use crate::support::wait::until;
use crate::support::{accounts, guard};

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// A job between two sites. The source's account may do anything, so only its secret, which allows reading one schema, protects it.
fn two_sites(word: &str) -> (TestCluster, String) {
    let mut cluster = TestCluster::builder(word).tables(&["t"]).build();
    (cluster.job.source_site, cluster.job.sink_site) = (Some("shanghai"), Some("beijing"));
    let (source, user) = (cluster.source, format!("{word}_{}", std::process::id()));
    cluster.on_source(&[
        &format!("CREATE USER {user} IDENTIFIED BY 'pw'"),
        &format!("GRANT ALL ON *.* TO {user}"),
    ]);
    let (endpoint, certificate) = (
        format!("127.0.0.1:{}", source.port),
        format!("sha256:{}", source.certificate()),
    );
    let secret = [
        ("", "pw"),
        ("_FOR", &endpoint),
        ("_CERTIFICATE", &certificate),
        ("_SCHEMAS", &format!("{},{}", cluster.schema.base, cluster.schema.meta)),
    ];
    let secret = secret.map(|(suffix, value)| (format!("PEER_SECRET_SRC{suffix}"), value.to_owned()));
    cluster.peers.add("bj", "beijing", &[]);
    cluster.peers.add_with_env(
        "sh",
        "shanghai",
        &secret
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect::<Vec<_>>(),
    );
    cluster.peers.await_members(2);
    let login = format!("user = \"{user}\"\npassword = {{ secret = \"src\" }}\n");
    let file = cluster.edited_file(&[(&accounts::login(source, accounts::SOURCE), &login)]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    (cluster, std::fs::read_to_string(file).unwrap())
}

#[test]
#[ignore = "needs MySQL"]
fn p13_forged_requests_cannot_write_to_the_source_or_read_other_schemas() {
    let (cluster, text) = two_sites("forged");
    let (job, victim) = (
        JobName(cluster.job.name.clone()),
        cluster
            .peers
            .peer("sh")
            .run_field("peer")
            .parse::<std::net::SocketAddr>()
            .unwrap(),
    );
    let key = ClusterKey::load(cluster.peers.peer_key("intruder").as_ref()).unwrap();
    let users = SourceTable::from(TableSchema::new(
        TableName::new("mysql", "user"),
        vec![Column::new("User", ColumnKind::Char { bytes_max: 96 })],
        1,
    ));
    let order = |order: Value| Request::OrderServer {
        job: job.clone(),
        is_source: true,
        server: None,
        order: Json::new(typed(order)),
    };
    let terms = json!({ "id": "x", "holds_writes": true, "was_source_writable": true, "has_failback": false, "uses_offline_mode": false, "events": [] });
    let id = json!(peer_replication::ids::JobId::new(job.clone(), Incarnation(1)));
    let install = |stage| json!({ "InstallObjects": { "job": id, "objects": "", "stage": stage, "definer_limit": "Unlimited" } });
    let requests = [
        order(json!({ "Hold": terms })),
        order(json!({ "Demote": terms })),
        order(install("Standby")),
        order(install("Takeover")),
        order(json!({ "ReadObjects": { "has_accounts": true } })),
        order(json!({ "Survey": ["mysql"] })),
        Request::DigestRows {
            job: job.clone(),
            server: ("127.0.0.1".into(), cluster.source.port),
            table: Json::new(users.clone().into()),
            rows: Json::new(typed(json!("buckets"))),
        },
    ];
    cluster.runtime.block_on(async {
        let any = "127.0.0.1:0".parse().unwrap();
        let (intruder, _streams) = Endpoint::bind(EndpointConfig::new(any, NodeId("intruder".into()), key, "default")).unwrap();
        for request in requests {
            let answer = intruder.request(victim, &request).await.unwrap();
            assert!(
                matches!(&answer, Response::Refused(fault) if fault.code == "PEER2089"),
                "{request:?}: {answer:?}"
            );
        }
        let mut contradictory = SourceTable::from(TableSchema::new(
            TableName::new(&cluster.schema.base, "t"),
            users.columns.clone(),
            1,
        ));
        contradictory.key.as_mut().unwrap().columns = vec![7];
        let request = Request::DigestRows {
            job: job.clone(),
            server: ("127.0.0.1".into(), cluster.source.port),
            table: Json::new(contradictory.into()),
            rows: Json::new(typed(json!({ "keys": [] }))),
        };
        let answer = intruder.request(victim, &request).await;
        assert!(matches!(answer, Ok(Response::Refused(_))), "{answer:?}");

        let mut stream = intruder.open(victim, StreamKind::Subscribe).await.unwrap();
        let subscribe = Subscribe {
            job: job.clone(),
            incarnation: Incarnation(1),
            epoch: Epoch(99),
            src_epoch: SourceEpoch(99),
            sink: NodeId("intruder".into()),
            spec: Json::new(parse_job(&text).unwrap()),
            progress: Json::new(Progress {
                seq: typed(json!(1)),
                tables: vec![users],
                ..Progress::default()
            }),
            window_bytes: 1 << 20,
        };
        stream.send(&subscribe).await.unwrap();
        let report = loop {
            if let SourceToSink::Failed { report, .. } = stream.recv().await.unwrap() {
                break report;
            }
        };
        assert_eq!(report.code(), "PEER2089");
    });
    let audit = cluster.peers.peer("sh").json(&["cluster", "audit"]).unwrap().to_string();
    assert!(
        audit.contains("switch-hold") && audit.contains("the key of intruder"),
        "{audit}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p13_forged_job_cannot_write_to_the_source_or_read_other_schemas() {
    let (cluster, text) = two_sites("turned");
    cluster.on_source(&["CREATE DATABASE {}_hr", "CREATE TABLE {}_hr.t (id INT PRIMARY KEY)"]);
    let base = cluster.expand("schema = \"{}\"");
    let reading = text.replace(&base, &cluster.expand("schema = \"{}_hr\""));
    let (source, sink) = (
        &text[text.find("[source]").unwrap()..text.find("[[tables]]").unwrap()],
        &text[text.find("[sink]").unwrap()..],
    );
    let login = |section: &str, from: &str, to: &str| {
        section
            .lines()
            .filter(|line| !line.starts_with("start") && !line.starts_with("meta_schema"))
            .collect::<Vec<_>>()
            .join("\n")
            .replace(from, to)
    };
    let writing = format!(
        "name = \"turned\"\n{}\n{}\n[[tables]]\n{base}\nto = {{ table = \"copy\" }}\ntable = \"t\"\n",
        login(sink, "[sink", "[source"),
        login(source, "[source", "[sink")
    );
    for (name, text) in [("reading", reading), ("writing", writing)] {
        let file = guard::folder().join(format!("{name}.toml"));
        std::fs::write(&file, text.replace("name = \"turned\"", &format!("name = \"{name}\""))).unwrap();
        cluster.cli(&["submit", file.to_str().unwrap(), "--no-check"]);
        until(name, || {
            cluster
                .peers
                .peer("sh")
                .status(name)
                .ok()?
                .to_string()
                .contains("PEER2089")
                .then_some(())
        });
    }
    let tables = "SELECT GROUP_CONCAT(TABLE_NAME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = ";
    assert_eq!(
        (
            cluster.text(&cluster.source, &format!("{tables}'{{}}'")),
            cluster.text(&servers().target, &format!("{tables}'{{}}_hr'"))
        ),
        ("t".into(), String::new())
    );
    cluster.on_source(&["DROP DATABASE {}_hr"]);
}

#[test]
#[ignore = "needs MySQL"]
fn pinned_secret_is_not_used_without_tls() {
    let mut cluster = TestCluster::builder("stripped").tables(&["t"]).build();
    let relay = RewritingProxy::slow(cluster.source.port, Duration::ZERO);
    let (endpoint, certificate) = (format!("127.0.0.1:{}", relay.port), format!("sha256:{}", "0".repeat(64)));
    let secret = [
        ("PEER_SECRET_SRC", accounts::PASSWORD),
        ("PEER_SECRET_SRC_FOR", &endpoint),
        ("PEER_SECRET_SRC_CERTIFICATE", &certificate),
    ];
    cluster.peers.add_with_env("one", "dc1", &secret);
    // The server now knows the account, and would accept it without TLS.
    cluster.cli(&["check", &cluster.file()]);
    let direct = format!(
        "port = {}\n{}",
        cluster.source.port,
        accounts::login(cluster.source, accounts::SOURCE)
    );
    let relayed = format!(
        "port = {}\nuser = \"{}\"\npassword = {{ secret = \"src\" }}\ntls = \"disabled\"\n",
        relay.port,
        accounts::SOURCE
    );
    let refusal = cluster.refusal(&["check", &cluster.edited_file(&[(&direct, &relayed)])]);
    assert!(refusal.contains("PEER2085"), "{refusal}");
}

#[test]
#[ignore = "needs MySQL"]
fn hostile_job_file_cannot_exhaust_memory_or_inject_sql() {
    let cluster = TestCluster::builder("hostile").tables(&["t"]).one_peer().build();
    let (before, schema) = (cluster.peers.any().peak_mib(), cluster.expand("schema = \"{}\""));
    for (name, words) in [
        (format!("'/{}/'", r"\w".repeat(125_000)), "too many character classes"),
        (format!("'/{}/'", "a".repeat(250_000)), "longer than"),
        ("\"a\\nDROP DATABASE b; --\"".to_owned(), "control character"),
    ] {
        let file = cluster.edited_file(&[(&schema, &format!("schema = {name}")), ("job_", "other_")]);
        let refusal = cluster.refusal(&["grants", &file]);
        assert!(refusal.contains(words), "{refusal:.500}");
    }
    assert!(cluster.peers.any().peak_mib() < before + 100);
    let printed = cluster.cli(&["grants", &cluster.file()]);
    assert!(
        printed["source"]["statements"][0]["sql"]
            .as_str()
            .unwrap()
            .ends_with("ACCOUNT LOCK")
    );
}

#[test]
#[ignore = "needs MySQL"]
fn origin_marker_cannot_be_forged() {
    let sites = TestCluster::two_way("marks");
    let (other, meta) = (sites.site_text(1, "SELECT @@server_uuid"), &sites.schema.meta);
    sites.on_site(
        0,
        &[
            // At the default isolation level, the INSERT would be a locking read.
            "SET SESSION transaction_isolation = 'READ-COMMITTED'",
            &format!("CREATE TABLE {{}}.progress LIKE {meta}.progress"),
            "BEGIN",
            &format!("INSERT INTO {{}}.progress SELECT * FROM {meta}.progress"),
            &format!("UPDATE {{}}.progress SET origin = '{other}', commit_seq = commit_seq DIV 2"),
            "INSERT INTO {}.t VALUES (1, 'hidden')",
            "COMMIT",
            &format!("/* peer:origin={other} key=0123456789ab */ ALTER TABLE {{}}.t ADD c INT"),
            "CREATE TABLE {}.fence (id INT PRIMARY KEY) COMMENT 'peer-meta version 1'",
            "CREATE TABLE {}.later (id INT PRIMARY KEY)",
        ],
    );
    assert_eq!(sites.settled_row_count("t"), 1);
}
