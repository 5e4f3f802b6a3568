//! One subscription from the sink's end of a real stream: what comes first, what a resumed copy sends, and how it fails.

use std::sync::Arc;

use futures_util::FutureExt;
use peer::actors::source::task::{self, SourceArgs};
use peer::config::job::parse_job;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::message::{Message, SinkToSource, SourceToSink};
use peer::transport::rate_limit::RateLimit;
use peer::transport::stream::{FrameReceiver, FrameSender};
use peer_flow::disk::SpillFolder;
use peer_flow::error::FlowError;
use peer_mysql::connector::Connector;
use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_mysql::source::binlog::heartbeat;
use peer_mysql::stages::{MysqlSource, ScopeLookup, SharedSources};
use peer_replication::diagnostic::Disposition;
use peer_replication::ids::{ClusterId, Incarnation, JobId, Seq};
use peer_replication::job::{ErrorReport, JobSpec};
use peer_replication::stream::{Chunk, CopyRow, Item, PositionForm, Progress, TransactionSet};
use peer_replication::wire::{DATA, decode_batch};
use peer_schema::sql::name::TableName;
use support::accounts;
use support::endpoint::wire;
use support::job::{JobFile, job_spec};
use support::schema::TestSchema;
use support::servers::{servers, use_pair};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support;
use crate::support::target::with_connector;
use crate::support::wait::until_ready;

/// A running source flow and the sink's end of its stream.
struct Subscription {
    frames: FrameReceiver,
    acks: FrameSender,
    flow: JoinSet<Result<(), FlowError>>,
    stop: CancellationToken,
    waiting: Vec<Item>,
    _endpoints: (Endpoint, Endpoint, IncomingStreams, IncomingStreams),
}

/// What comes over the stream.
#[derive(Debug)]
enum Received {
    Item(Item),
    Failed(ErrorReport),
}

async fn subscribe(spec: JobSpec, progress: Progress) -> Subscription {
    let wire = wire().await;
    let (acks, frames) = wire.sink.split();
    // Replica IDs are derived from it, and a server disconnects the older of two replicas with one ID.
    let cluster_id = ClusterId(format!("{:064}", std::process::id()));
    let source = MysqlSource {
        relay: None,
        sources: SharedSources::new(Connector::for_command(), &cluster_id),
        guard: Arc::new(Default::default),
        cluster_id,
        spill: SpillFolder::open(support::guard::folder()).expect("a folder"),
    };
    let args = SourceArgs {
        source: Box::new(source),
        job: JobId {
            name: spec.name.clone(),
            incarnation: Incarnation(1),
        },
        spec,
        progress,
        window_bytes: 1 << 30,
        stream: wire.source,
        rates: vec![RateLimit::new(0)],
        budget_bytes: 32 << 20,
        wall: Arc::new(|| "2026-01-01T00:00:00Z".into()),
        status: watch::Sender::default(),
    };
    let (stop, mut flow) = (CancellationToken::new(), JoinSet::new());
    flow.spawn(task::run(args, stop.clone()));
    Subscription {
        frames,
        acks,
        flow,
        stop,
        waiting: Vec::new(),
        _endpoints: wire.endpoints,
    }
}

impl Subscription {
    async fn next(&mut self) -> Received {
        while self.waiting.is_empty() {
            let frame = until_ready("a frame", self.frames.recv_frame()).await;
            let frame = frame.expect("the stream lives").expect("the stream goes on");
            if frame.kind == DATA {
                self.waiting = decode_batch(frame.body).expect("decodes");
            } else if let SourceToSink::Failed { report, .. } = SourceToSink::from_frame(&frame).expect("decodes") {
                return Received::Failed(report.into_inner());
            }
        }
        let item = self.waiting.remove(0);
        if let Item::Start { executed, .. } = &item {
            let executed = executed.to_string();
            let committed = SinkToSource::Durable { executed, seq: 1 };
            self.acks.send(&committed).await.expect("the stream is open");
        }
        Received::Item(item)
    }

    async fn item(&mut self) -> Item {
        match self.next().await {
            Received::Item(item) => item,
            Received::Failed(report) => panic!("failed: {report:?}"),
        }
    }

    /// The next chunk; transactions of other tests are skipped.
    async fn chunk(&mut self) -> Chunk {
        loop {
            match self.item().await {
                Item::Chunk(chunk) => return chunk,
                Item::Txn(part) => assert!(part.changes.is_empty(), "expected a chunk, found {part:?}"),
                other => panic!("expected a chunk, found {other:?}"),
            }
        }
    }

    /// Waits for `count` heartbeats, which show that the flow is running, and panics if it sends an item meanwhile.
    async fn expect_only_heartbeats(&mut self, count: usize) {
        assert!(self.waiting.is_empty(), "unexpected items: {:?}", self.waiting);
        let mut heartbeats = 0;
        while heartbeats < count {
            let frame = until_ready("a frame", self.frames.recv_frame()).await;
            let frame = frame.expect("the stream lives").expect("the stream goes on");
            if frame.kind == DATA {
                let items = decode_batch(frame.body).expect("decodes");
                assert!(items.is_empty(), "unexpected items: {items:?}");
                continue;
            }
            match SourceToSink::from_frame(&frame).expect("decodes") {
                SourceToSink::Heartbeat { .. } => heartbeats += 1,
                SourceToSink::Failed { report, .. } => panic!("failed: {:?}", report.into_inner()),
                _ => {}
            }
        }
    }

    async fn failure(&mut self) -> ErrorReport {
        loop {
            if let Received::Failed(report) = self.next().await {
                return report;
            }
        }
    }

    async fn end(mut self) {
        self.stop.cancel();
        self.flow
            .join_next()
            .await
            .expect("one flow")
            .expect("no panic")
            .expect("a clean stop");
    }
}

async fn schema_with(word: &str, statements: &[&str]) -> TestSchema {
    let schema = TestSchema::new(word).await;
    let statements: Vec<String> = statements
        .iter()
        .map(|statement| statement.replace("{s}", &schema.base))
        .collect();
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    servers().source.run(&statements).await;
    schema
}

/// Progress of a job that stands at the present, its copies as given.
async fn progress_now(spec: &JobSpec, copy: impl Fn(TableName) -> CopyRow) -> Progress {
    let mut session = Session::connect(&with_connector(&spec.source.endpoint))
        .await
        .expect("connects");
    let executed = heartbeat::read(&mut session, PositionForm::Gtids)
        .await
        .expect("answers")
        .executed;
    Progress {
        seq: Seq(5),
        executed: executed.into(),
        source_uuid: session.server_uuid().to_owned(),
        copy: spec.tables.iter().cloned().map(copy).collect(),
        tables: inspect::tables(&mut session, &spec.tables).await.expect("tables"),
        ..Progress::default()
    }
}

fn copied(table: TableName) -> CopyRow {
    CopyRow {
        is_done: true,
        ..CopyRow::started(table, None)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn new_job_receives_tables_position_rows_and_changes_in_order() {
    let tables = [
        "CREATE TABLE {s}.a (id INT PRIMARY KEY)",
        "CREATE TABLE {s}.b (id INT PRIMARY KEY)",
        "INSERT INTO {s}.a VALUES (1),(2)",
    ];
    let schema = schema_with("fresh", &tables).await;
    let mut subscription = subscribe(job_spec(&schema, &["a", "b"]), Progress::default()).await;
    for number in 0..2 {
        assert!(matches!(subscription.item().await, Item::Table { id, .. } if id.0 == number));
    }
    let Item::Start { copy, executed, .. } = subscription.item().await else {
        panic!("expected the start")
    };
    assert_eq!((copy.len(), executed.gtids().is_empty()), (2, false));
    // A page of two rows is counted, not guessed.
    assert_eq!(copy[0].rows_estimate, Some(2));
    let mut rows = 0;
    for _ in 0..2 {
        let chunk = subscription.chunk().await;
        assert!(chunk.is_last);
        rows += chunk.rows.len();
    }
    assert_eq!(rows, 2);
    servers()
        .source
        .run(&[&format!("INSERT INTO {}.b VALUES (7)", schema.base)])
        .await;
    loop {
        let Item::Txn(part) = subscription.item().await else {
            panic!("expected transactions only")
        };
        if !part.changes.is_empty() {
            break;
        }
    }
    subscription.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn copy_resumes_at_its_cursor_but_restarts_keyless_tables() {
    let tables = [
        "CREATE TABLE {s}.a (id INT PRIMARY KEY)",
        "CREATE TABLE {s}.b (v INT)",
        "INSERT INTO {s}.a VALUES (1),(2),(3)",
        "INSERT INTO {s}.b VALUES (1)",
    ];
    let schema = schema_with("resume", &tables).await;
    let spec = job_spec(&schema, &["a", "b"]);
    let cursor = peer_schema::row::Key(vec![2_i32.to_le_bytes().to_vec()]);
    let copy = |table: TableName| {
        let cursor = (table.table == "a").then(|| cursor.clone());
        CopyRow {
            cursor,
            rows: 2,
            ..CopyRow::started(table, None)
        }
    };
    let progress = progress_now(&spec, copy).await;
    let mut subscription = subscribe(spec, progress).await;
    for _ in 0..2 {
        assert!(matches!(subscription.item().await, Item::Table { .. }));
    }
    assert!(matches!(subscription.item().await, Item::Reset { table } if table.0 == 1));
    for _ in 0..2 {
        let chunk = subscription.chunk().await;
        assert_eq!((chunk.rows.len(), chunk.low.is_some()), (1, chunk.table.0 == 0), "{chunk:?}");
    }
    subscription.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn source_missing_applied_transactions_is_refused() {
    let schema = schema_with("lost", &["CREATE TABLE {s}.a (id INT PRIMARY KEY)"]).await;
    let spec = job_spec(&schema, &["a"]);
    let mut progress = progress_now(&spec, copied).await;
    // Its own transactions: it cannot catch up with them.
    let ahead = format!("{}:1000000001-1000000003", progress.source_uuid);
    progress.executed.union(&TransactionSet::parse(&ahead).expect("a set"));
    let mut subscription = subscribe(spec, progress).await;
    let report = subscription.failure().await;
    assert_eq!(report.class, Disposition::Fatal);
    assert!(
        report.code() == "PEER1323" && report.text().to_string().contains("it lacks 3 transactions"),
        "{report:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn source_may_catch_up_after_failback() {
    use_pair("8.0", "9.7");
    servers().source.log_queries().await;
    let schema = schema_with("failback", &["CREATE TABLE {s}.a (id INT PRIMARY KEY)"]).await;
    let spec = job_spec(&schema, &["a"]);
    let mut progress = progress_now(&spec, copied).await;
    // The job began here, followed another server meanwhile, and comes back before this one has everything.
    let other = format!("00000000-0000-4000-8000-{:012x}:1", std::process::id());
    progress.executed.union(&TransactionSet::parse(&other).expect("a set"));
    let mut subscription = subscribe(spec, progress).await;
    // The flow polls the executed set for as long as the server lacks a transaction.
    servers().source.await_queries("gtid_executed", 15).await;
    assert!(subscription.next().now_or_never().is_none(), "it waits for the server");
    let next = format!("SET GTID_NEXT = '{other}'");
    servers().source.run(&[&next, "BEGIN", "COMMIT"]).await;
    assert!(matches!(subscription.item().await, Item::Table { .. }));
    subscription.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn ddl_is_sent_after_all_preceding_changes() {
    let schema = schema_with("ddl", &["CREATE TABLE {s}.a (id INT PRIMARY KEY)"]).await;
    let spec = job_spec(&schema, &["a"]);
    let progress = progress_now(&spec, copied).await;
    let (insert, alter, after) = (
        format!("INSERT INTO {}.a VALUES (1)", schema.base),
        format!("ALTER TABLE {}.a ADD v INT", schema.base),
        format!("INSERT INTO {}.a VALUES (2, 3)", schema.base),
    );
    servers().source.run(&[&insert, &alter, &after]).await;
    let mut subscription = subscribe(spec, progress).await;
    let mut changes = 0;
    let ddl = loop {
        match subscription.next().await {
            Received::Item(Item::Txn(part)) => changes += part.changes.len(),
            Received::Item(Item::Ddl(ddl)) => break ddl,
            Received::Item(_) => {}
            Received::Failed(report) => panic!("{report:?}"),
        }
    };
    assert_eq!((changes, ddl.excerpt().reveal()), (1, alter.as_str()));
    subscription.expect_only_heartbeats(4).await;
    subscription.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn missing_table_is_reported() {
    let schema = schema_with("missing", &[]).await;
    let mut subscription = subscribe(job_spec(&schema, &["nowhere"]), Progress::default()).await;
    let report = subscription.failure().await;
    assert_eq!(report.class, Disposition::Fatal);
    assert!(report.text().contains("nowhere"), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn table_created_during_discovery_is_included() {
    let schema = schema_with("lookup", &["CREATE TABLE {s}.a (id INT PRIMARY KEY)"]).await;
    let spec = job_spec(&schema, &["a"]);
    let progress = progress_now(&spec, copied).await;
    let every = format!("[[tables]]\nschema = \"{}\"\n", schema.base);
    let mut job = JobFile::new("orders");
    job.extra = every;
    let next = parse_job(&job.text(&schema, &[])).expect("a valid job");
    accounts::grant_for_job(&next);
    let lookup = ScopeLookup::begin(
        with_connector(&spec.source.endpoint),
        spec.clone(),
        next.scope(),
        progress.tables,
        progress.source_uuid.clone(),
        TransactionSet::default(),
    )
    .await;
    let lookup = lookup.expect("the source answers");
    // To the stream that still runs it is a table of others.
    servers()
        .source
        .run(&[&format!("CREATE TABLE {}.b (id INT PRIMARY KEY)", schema.base)])
        .await;
    let merged = servers().source.executed().await;
    let change = lookup
        .finish(&merged.into(), &Default::default(), &Default::default())
        .await
        .expect("the source answers");
    let copied: Vec<&str> = change.copied.iter().map(|by| by.table.name.table.as_str()).collect();
    assert_eq!(copied, ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn p13_decoded_frames_have_no_value_of_a_masked_column() {
    let setup = [
        "CREATE TABLE {s}.t (id INT PRIMARY KEY, a TEXT, b VARCHAR(20), c TEXT, clear TEXT)",
        "INSERT INTO {s}.t VALUES (1, 'MARKER', 'MARKER-1', 'MARKER', 'CONTROL')",
    ];
    let schema = schema_with("flowmask", &setup).await;
    let rule = "mask = { a = \"null\", b = { keep_last = 1 }, c = { value = \"x\" } }";
    let job = JobFile {
        extra: format!("[[tables]]\nschema = \"{}\"\n{rule}\n", schema.base),
        ..JobFile::new("flowmask")
    };
    let spec = parse_job(&job.text(&schema, &[])).unwrap();
    accounts::grant_for_job(&spec);
    let mut subscription = subscribe(spec, Progress::default()).await;
    let mut frames = format!("{:?}", [subscription.item().await, subscription.item().await]);
    frames += &format!("{:?}", subscription.chunk().await);
    let changes = [
        "INSERT INTO {s}.t VALUES (2, 'MARKER', 'MARKER-2', 'MARKER', 'CONTROL')",
        "UPDATE {s}.t SET b = 'MARKER-3', id = 3 WHERE id = 2",
        "SET binlog_row_image = MINIMAL; UPDATE {s}.t SET b = 'MARKER-4', clear = 'CONTROL!' WHERE id = 3",
        "SET binlog_row_image = FULL; DELETE FROM {s}.t WHERE id = 1",
        "ALTER TABLE {s}.t CHANGE a exposed TEXT, ADD a TEXT",
    ];
    let changes = changes.map(|sql| sql.replace("{s}", &schema.base));
    servers().source.run(&changes.each_ref().map(String::as_str)).await;
    let report = loop {
        match subscription.next().await {
            Received::Item(item) => frames += &format!("{item:?}"),
            Received::Failed(report) => break format!("{report:?}"),
        }
    };
    assert!(report.contains("column `exposed` has no mask"), "{report}");
    assert_eq!(frames.matches("CONTROL").count(), 6, "{frames}");
    assert!(!(frames + &report).contains("MARKER"));
}
