//! P18: neither a writer on the target, nor a hostile member, nor an operator can make the source's site send more.

use std::net::SocketAddr;

use data_encoding::HEXLOWER;
use peer::config::job::parse_job;
use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::Endpoint;
use peer::transport::key::ClusterKey;
use peer::transport::message::{Message, Request, Response, SinkToSource, SourceToSink, StreamKind, Subscribe};
use peer_replication::ids::{Epoch, Incarnation, NodeId, Seq, SourceEpoch};
use peer_replication::job::JobSpec;
use peer_replication::stream::{CopyRow, Item, Progress, ProgressEdit, Resumption, TransactionSet};
use peer_replication::verify::RowsRequest;
use peer_replication::wire::{DATA, Json, decode_batch};
use peer_schema::table::SourceTable;
use serde_json::{Value, json};

use crate::advice::printed_fix::PrintedFix;
use crate::support::accounts::{self, PASSWORD, SOURCE};
use crate::support::builder::ClusterBuilder;
use crate::support::cluster::TestCluster;
use crate::support::peers::peer_command;
use crate::support::servers::{LOG_COLUMN_NAMES, servers};
use crate::support::wait::{until, until_ready};

const MARKER: &str = "P18MARKER";
/// Occurs in the values that may be sent.
const CONTROL: &str = "P18CONTROL";
const PLAIN: &str = "[[tables]]\nschema = \"{}\"\ntable = \"t\"\n";
const MASKED: &str =
    "[[tables]]\nschema = \"{}\"\ntable = \"t\"\ncolumns = [\"id\", \"note\", \"email\"]\nmask = { email = { keep_last = 1 } }\n";

/// Creates the table `t`, whose `email` the job masks, and the unselected table `payroll`.
fn masked_job(builder: ClusterBuilder) -> TestCluster {
    let mut cluster = builder.build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, note VARCHAR(20), email VARCHAR(20))",
        "CREATE TABLE {}.payroll LIKE {}.t",
    ]);
    insert(&cluster, 1);
    cluster.job.extra = cluster.expand(MASKED);
    cluster
}

fn insert(cluster: &TestCluster, id: u32) {
    cluster.on_source(&[
        &format!("INSERT INTO {{}}.payroll VALUES ({id}, '{MARKER}', '{MARKER}')"),
        &format!("INSERT INTO {{}}.t (id, note, email) VALUES ({id}, '{CONTROL}', 'x{MARKER}')"),
    ]);
}

fn pause(cluster: &TestCluster) {
    cluster.job_command("pause");
    cluster.await_status("the sink has ended", |status| {
        status["state"] == "paused" && status["sink"]["peer"].is_null()
    });
}

fn await_masked_rows(cluster: &TestCluster, count: u64) {
    let sql = format!("SELECT COUNT(*) FROM {{}}.t WHERE note = '{CONTROL}' AND email = '*********R'");
    until("masked rows", || (cluster.target_number(&sql) == count).then_some(()));
}

fn stored_table(cluster: &TestCluster) -> SourceTable {
    let sql = format!(
        "SELECT definition FROM {}.table_definition WHERE table_name = 't'",
        cluster.schema.meta
    );
    serde_json::from_str(&cluster.text(&servers().target, &sql)).unwrap()
}

fn forged(table: &SourceTable, edit: impl FnOnce(&mut SourceTable)) -> SourceTable {
    let mut table = table.clone();
    edit(&mut table);
    table
}

fn without_mask(table: &SourceTable, name: &str) -> SourceTable {
    forged(table, |table| {
        table.map = None;
        table.name.table = name.to_owned();
    })
}

/// The mask stays on `email`, but that name moves to the other column.
fn with_exchanged_names(table: &SourceTable) -> SourceTable {
    forged(table, |table| {
        table.columns.swap(1, 2);
        table.definition_mut().columns.swap(1, 2);
    })
}

/// Replaces the job's only stored definition.
fn store(cluster: &TestCluster, table: &SourceTable) {
    let hex = HEXLOWER.encode(&serde_json::to_vec(table).unwrap());
    cluster.on_target(&[&format!(
        "UPDATE {}.table_definition SET definition = _utf8mb4 x'{hex}'",
        cluster.schema.meta
    )]);
}

fn assert_withheld(cluster: &TestCluster, flaw: &str) {
    let leaked = format!(
        "SELECT COUNT(*) FROM (SELECT * FROM {{}}.t UNION SELECT * FROM {{}}.payroll) sent WHERE CONCAT(note, email) LIKE '%{MARKER}%'"
    );
    cluster.await_status(flaw, |status| {
        assert_eq!(cluster.target_number(&leaked), 0, "{flaw}");
        status["state"] == "failed" && status["failure"]["text"].to_string().contains(flaw)
    });
}

fn file_with_secret(cluster: &TestCluster) -> String {
    let login = format!("user = \"{SOURCE}\"\npassword = {{ secret = \"src\" }}\n");
    cluster.rewritten_file(|text| accounts::with_login(text, SOURCE, &login))
}

/// Gives a peer the source's secret, limited to the job's current rules. Returns the job's file.
fn limit_secret(cluster: &TestCluster, peer: &str) -> String {
    let peer = cluster.peers.peer(peer);
    let file = file_with_secret(cluster);
    peer.set_secret("src", cluster.source, "read", PASSWORD);
    peer.run_in_shell(&format!("peer secret limit src --to {file}"), "");
    // A change of the password must keep the limits.
    peer.set_secret("src", cluster.source, "read", PASSWORD);
    file
}

#[test]
#[ignore = "needs MySQL"]
fn peer1129_forged_definitions_on_the_target_are_withheld_and_replaced() {
    let cluster = masked_job(TestCluster::builder("orders").one_peer());
    cluster.start_job();
    pause(&cluster);
    let table = stored_table(&cluster);
    cluster.on_target(&["CREATE TABLE {}.payroll LIKE {}.t"]);
    insert(&cluster, 2);
    store(&cluster, &without_mask(&table, "payroll"));
    cluster.job_command("resume");
    assert_withheld(&cluster, "that the job does not select");

    store(&cluster, &with_exchanged_names(&table));
    cluster.job_command("restart");
    assert_withheld(&cluster, "column `note`, expected column `email`");

    store(&cluster, &without_mask(&table, "t"));
    let reset = format!(
        "UPDATE {}.copy SET state = 'copying', last_key = '', rows_copied = 0",
        cluster.schema.meta
    );
    cluster.on_target(&["DELETE FROM {}.t", &reset]);
    cluster.job_command("restart");
    assert_withheld(&cluster, "`email` without its mask");
    PrintedFix::await_for(&cluster, "PEER1129").recover(&cluster);
    await_masked_rows(&cluster, 2);
}

#[test]
#[ignore = "needs MySQL"]
fn p18_forged_former_mask_does_not_apply_to_the_backlog() {
    let mut cluster = masked_job(TestCluster::builder("forgedscope").one_peer());
    // The target keeps what the backlog has sent.
    cluster.job.extra.push_str("on_delete = \"skip\"\n");
    cluster.start_job();
    pause(&cluster);
    insert(&cluster, 2);
    cluster.on_source(&["DELETE FROM {}.t WHERE id = 2"]);
    for table in ["scope", "table_definition"] {
        let weaker = r#"REPLACE(definition, '"keep_last":1', '"keep_last":9')"#;
        cluster.on_target(&[&format!("UPDATE {}.{table} SET definition = {weaker}", cluster.schema.meta)]);
    }
    cluster.job_command("resume");
    await_masked_rows(&cluster, 2);
}

#[test]
#[ignore = "needs MySQL"]
fn p18_forged_names_do_not_apply_to_a_log_without_names() {
    let cluster = masked_job(TestCluster::builder("unnamed").private_source(&[LOG_COLUMN_NAMES]).one_peer());
    cluster.start_job();
    pause(&cluster);
    cluster.on_source(&["SET GLOBAL binlog_row_metadata = MINIMAL"]);
    insert(&cluster, 2);
    cluster.on_source(&["ALTER TABLE {}.t ADD KEY (note)"]);
    cluster.on_target(&["CREATE TABLE {}.payroll LIKE {}.t"]);
    store(&cluster, &with_exchanged_names(&stored_table(&cluster)));
    cluster.job_command("resume");
    assert_withheld(&cluster, "without column names");
}

#[test]
#[ignore = "needs MySQL"]
fn masked_column_may_move_in_the_backlog() {
    let cluster = masked_job(TestCluster::builder("reordered").one_peer());
    cluster.start_job();
    pause(&cluster);
    insert(&cluster, 2);
    cluster.on_source(&["ALTER TABLE {}.t MODIFY email VARCHAR(20) AFTER id"]);
    insert(&cluster, 3);
    cluster.job_command("resume");
    await_masked_rows(&cluster, 3);
}

/// A member that speaks the protocol itself, and searches everything that it receives for the marker.
struct Intruder {
    endpoint: Endpoint,
    victim: SocketAddr,
    spec: JobSpec,
    epoch: u64,
}

impl Intruder {
    /// Returns `CONTROL` once a permitted row arrives, or else the error. A schema change is answered with the tables of `resumed`.
    async fn subscribe(&mut self, progress: &Progress, resumed: &Progress) -> String {
        self.epoch += 1;
        let stream = self.endpoint.open(self.victim, StreamKind::Subscribe).await.unwrap();
        let (mut requests, mut frames) = stream.split();
        let subscribe = Subscribe {
            job: self.spec.name.clone(),
            incarnation: Incarnation(1),
            epoch: Epoch(self.epoch),
            src_epoch: SourceEpoch(1),
            sink: NodeId("intruder".into()),
            spec: Json::new(self.spec.clone()),
            progress: Json::new(progress.clone()),
            window_bytes: 1 << 20,
        };
        requests.send(&subscribe).await.unwrap();
        let receiving = async {
            loop {
                let frame = frames.recv_frame().await.unwrap().expect("a stream ends with its error");
                if frame.kind != DATA {
                    if let SourceToSink::Failed { report, .. } = SourceToSink::from_frame(&frame).unwrap() {
                        return without_marker(json!(*report).to_string());
                    }
                    continue;
                }
                let items = decode_batch(frame.body).unwrap();
                let encoded = peer_replication::wire::codec::encode(&items);
                if without_marker(String::from_utf8_lossy(&encoded).into_owned()).contains(CONTROL) {
                    return CONTROL.to_owned();
                }
                if matches!(items.last(), Some(Item::Ddl(_))) {
                    let resumption = Resumption::new(resumed, ProgressEdit::between(progress, resumed).tables);
                    requests.send(&SinkToSource::Resume(Json::new(resumption))).await.unwrap();
                }
            }
        };
        until_ready("a row or an error", receiving).await
    }

    /// Asks for all rows of a table, and returns the response as text.
    async fn read_rows(&self, table: &SourceTable) -> String {
        let request = Request::DigestRows {
            job: self.spec.name.clone(),
            server: ("127.0.0.1".into(), self.spec.source.endpoint.port),
            table: Json::new(forged(table, |table| table.key = None).into()),
            rows: Json::new(RowsRequest::Contents(Vec::new())),
        };
        without_marker(match self.endpoint.request(self.victim, &request).await.unwrap() {
            Response::RowsDigested(rows) => {
                String::from_utf8_lossy(&HEXLOWER.decode(rows.contents.concat().as_bytes()).unwrap()).into_owned()
            }
            Response::Examined(report) => json!(*report).to_string(),
            other => panic!("{other:?}"),
        })
    }
}

fn without_marker(text: String) -> String {
    assert!(!text.contains(MARKER), "{text}");
    text
}

#[test]
#[ignore = "needs MySQL"]
fn p18_hostile_member_gets_nothing_beyond_the_limits_of_the_secret() {
    let builder = TestCluster::builder("limited").private_source(&[LOG_COLUMN_NAMES]);
    let mut cluster = masked_job(builder.two_sites(1, 1));
    cluster.on_source(&["CREATE VIEW {}.view_t AS SELECT * FROM {}.t"]);
    cluster.job.extra +=
        &cluster.expand("[[tables]]\nschema = \"{}\"\ntable = \"/view_.*/\"\ncolumns = [\"id\", \"note\", \"email\"]\n");
    cluster.cli(&["submit", &limit_secret(&cluster, "sh-1"), "--allow-missing"]);
    cluster.await_state("streaming");
    insert(&cluster, 2);
    await_masked_rows(&cluster, 2);
    cluster.job_command("verify");
    let table = stored_table(&cluster);

    // A member can rewrite the job as an admin can.
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\n");
    let file = file_with_secret(&cluster);
    assert!(cluster.refusal(&["submit", "--update", &file]).contains("PEER1128"));
    cluster.cli(&["submit", "--update", "--no-check", &file]);
    cluster.await_failure("PEER1128");
    cluster.peers.peer_mut("bj-1").kill();
    cluster.job_command("restart");

    let position = || TransactionSet::parse(&cluster.source_text("SELECT @@gtid_executed")).unwrap();
    let before_unnamed = position();
    cluster.on_source(&["SET GLOBAL binlog_row_metadata = MINIMAL"]);
    insert(&cluster, 3);
    cluster.on_source(&["SET GLOBAL binlog_row_metadata = FULL"]);
    let before_rows = position();
    insert(&cluster, 4);
    let before_create = position();
    cluster.on_source(&["CREATE TABLE {}.view_new (id INT PRIMARY KEY)"]);
    let end = position();
    let source_uuid = cluster.source_text("SELECT @@server_uuid");
    let streaming = |table: &SourceTable, executed: &TransactionSet| Progress {
        seq: Seq(1),
        executed: executed.clone().into(),
        source_uuid: source_uuid.clone(),
        tables: vec![table.clone()],
        ..Progress::default()
    };
    let copying = |table: &SourceTable| Progress {
        copy: vec![CopyRow::started(table.name.clone(), None)],
        ..streaming(table, &end)
    };
    let filtered = |filter: &str| forged(&table, |table| table.map.as_mut().unwrap().filter = Some(filter.into()));
    let unmasked = without_mask(&table, "t");
    let unselected = without_mask(&table, "payroll");
    let exchanged = with_exchanged_names(&table);
    let probing = filtered("email LIKE 'x%'");
    let keyed = forged(&table, |table| table.key.as_mut().unwrap().columns = vec![2]);
    let keyed_view = without_mask(&table, "view_t");
    let view = forged(&keyed_view, |table| table.key = None);

    cluster.runtime.block_on(async {
        let key = ClusterKey::load(cluster.peers.peer_key("intruder").as_ref()).unwrap();
        let config = EndpointConfig::new("127.0.0.1:0".parse().unwrap(), NodeId("intruder".into()), key, "default");
        let (endpoint, _streams) = Endpoint::bind(config).unwrap();
        let mut intruder = Intruder {
            endpoint,
            victim: cluster.peers.peer("sh-1").run_field("peer").parse().unwrap(),
            spec: parse_job(&std::fs::read_to_string(&file).unwrap()).unwrap(),
            epoch: 100,
        };
        for (attack, progress, expected) in [
            ("honest stream", streaming(&table, &before_rows), CONTROL),
            ("honest copy", copying(&table), CONTROL),
            ("fresh start", Progress::default(), "PEER1128"),
            ("unmasked stream", streaming(&unmasked, &before_rows), "PEER1128"),
            ("unmasked copy", copying(&unmasked), "PEER1128"),
            ("unselected stream", streaming(&unselected, &before_rows), "PEER1128"),
            ("unselected copy", copying(&unselected), "PEER1128"),
            ("exchanged names", streaming(&exchanged, &before_rows), "column `note`"),
            (
                "log without names",
                streaming(&exchanged, &before_unnamed),
                "without column names",
            ),
            ("filter", copying(&probing), "PEER1128"),
            ("key", copying(&keyed), "PEER1128"),
            ("view", copying(&view), "PEER1129"),
            ("view with a key", copying(&keyed_view), "PEER1129"),
            ("resumption", streaming(&table, &before_create), "PEER1128"),
        ] {
            println!("{attack}");
            let outcome = intruder.subscribe(&progress, &streaming(&unmasked, &before_rows)).await;
            assert!(outcome.contains(expected), "{attack}: {outcome}");
        }
        for (table, expected) in [
            (&table, CONTROL),
            (&unmasked, "PEER1128"),
            (&unselected, "PEER1128"),
            (&probing, "PEER1128"),
            (&exchanged, "PEER1129"),
            (&view, "PEER1129"),
        ] {
            let outcome = intruder.read_rows(table).await;
            assert!(outcome.contains(expected), "{expected}: {outcome}");
        }
        intruder.spec.selection.rules[0].filter = Some("id > 0".into());
        let outcome = intruder.subscribe(&Progress::default(), &Progress::default()).await;
        assert!(outcome.contains("different tables"), "{outcome}");
    });
}

#[test]
#[ignore = "needs MySQL"]
fn peer1128_new_limits_stop_a_running_job_until_they_allow_it() {
    let mut cluster = masked_job(TestCluster::builder("orders").one_peer());
    cluster.peers.any().set_secret("src", cluster.source, "read", PASSWORD);
    cluster.cli(&["submit", &file_with_secret(&cluster), "--allow-missing"]);
    cluster.await_state("streaming");
    cluster.job.extra = cluster.expand(&PLAIN.replace("\"t\"", "\"other\""));
    limit_secret(&cluster, "one");
    let mut rows = 1;
    until("the new limits apply", || {
        rows += 1;
        insert(&cluster, rows);
        (cluster.status()["state"] == "failed").then_some(())
    });
    cluster.job.extra = cluster.expand(PLAIN);
    PrintedFix::await_for(&cluster, "PEER1128")
        .edit("may leave", file_with_secret(&cluster))
        .recover(&cluster);
    await_masked_rows(&cluster, rows.into());
}

#[test]
#[ignore = "needs MySQL"]
fn peer1130_column_names_are_logged() {
    let cluster = masked_job(TestCluster::builder("orders").private_source(&[]).one_peer());
    let submit = ["submit", &cluster.file(), "--allow-missing"];
    PrintedFix::of_failure(&cluster, &cluster.peers.any().cli(&submit), "PEER1130").paste(&cluster);
    cluster.cli(&submit);
    cluster.await_state("streaming");
    insert(&cluster, 2);
    await_masked_rows(&cluster, 2);
}

#[test]
#[ignore = "needs MySQL"]
fn p18_only_an_admin_weakens_a_mask_and_the_plan_and_audit_name_it() {
    let mut cluster = masked_job(TestCluster::builder("weakened").one_peer());
    cluster.start_job();
    let token = cluster.cli(&["token", "add", "ci", "--role", "operator"]);
    let address = cluster.peers.any().run_field("http");
    let refusal = |args: &[&str]| {
        let mut command = peer_command();
        command.args(["--address", &address]).args(args);
        let output = command.env("PEER_TOKEN", token["token"].as_str().unwrap()).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    let name = cluster.job.name.clone();
    for (job, rules, change) in [
        (
            name.as_str(),
            format!("{MASKED}where = \"email LIKE 'x%'\"\n"),
            "tested by `where`",
        ),
        ("second", format!("{PLAIN}to = {{ table = \"clear\" }}\n"), "without its mask"),
        ("second", PLAIN.replace("\"t\"", "\"payroll\""), "null"),
        (&name, PLAIN.replace("\"t\"", "\"payroll\""), "null"),
        (&name, MASKED.replace('1', "2"), "another mask"),
    ] {
        cluster.job.name = job.to_owned();
        cluster.job.extra = cluster.expand(&rules);
        assert!(
            refusal(&["submit", "--update", &cluster.file()]).contains("PEER2202"),
            "{rules}"
        );
        let plan: Value = cluster.cli(&["plan", &cluster.file()]);
        assert!(plan["weakened_masks"].to_string().contains(change), "{plan:#}");
    }
    cluster.cli(&["submit", "--update", &cluster.file()]);
    let audit = cluster.cli(&["cluster", "audit"]).to_string();
    assert!(audit.contains("weaken-mask"), "{audit}");
    assert!(refusal(&["purge", &name, "--yes"]).contains("PEER2202"));
    assert!(refusal(&["revert", &name, "1"]).contains("PEER2202"));
    assert!(refusal(&["resync", &name, "--yes"]).contains("PEER2202"));
    pause(&cluster);
    assert!(refusal(&["verify", &name, "--repair", "dry"]).contains("PEER2202"));
}
