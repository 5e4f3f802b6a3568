//! A second kind of sink behind the real flow: it writes each row as a line of JSON to a file, with no database anywhere.
//!
//! It proves where the flow ends (`peer_flow::sink`): grouping, connections, SQL and indexes are the MySQL sink's own. The source is
//! scripted and speaks the real protocol over a real link.

use std::io::Write as _;
use std::path::PathBuf;

use async_trait::async_trait;
use peer::config::job::parse_job;
use peer_flow::byte_channel::SizedItem;
use peer_flow::error::FlowError;
use peer_flow::sink::{ApplyJob, Committed, ItemReceiver, OwnershipStore, Sink, SinkMeter, SinkReporter, StreamEnd};
use peer_mysql::error::Error;
use peer_replication::apply::{ConflictList, TargetInspection};
use peer_replication::diagnostic::{Diagnostic, Disposition, ErrorCode};
use peer_replication::ids::{ClusterId, Epoch, Generation, JobId, JobInstanceId, NodeId, SourceEpoch};
use peer_replication::job::{JobSpec, SinkPhase};
use peer_replication::ownership::{AcquireRequest, EvictedOwner, FenceRow};
use peer_replication::stream::{
    BinlogPosition, Chunk, CopyPlan, CopyRow, Item, Origin, Progress, TransactionId, TransactionSet, TxnPart,
};
use peer_schema::row::{Change, Row, RowLayout};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, SchemaId, SourceTable, TableSchema};
use serde_json::{Value, json};
use support::sink::SinkHarness;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::support;

const UUID: &str = "01010101-0101-0101-0101-010101010101";

/// The files of a job: `fence` has the epoch of its owner, `lines` the rows, each commit ended by a line with its progress.
#[derive(Clone, Debug)]
struct Files {
    folder: PathBuf,
}

impl Files {
    fn of(folder: &TempDir) -> Self {
        Self {
            folder: folder.path().to_owned(),
        }
    }

    fn epoch(&self) -> Option<Epoch> {
        let text = std::fs::read_to_string(self.folder.join("fence")).ok()?;
        text.parse().ok().map(Epoch)
    }

    fn lines(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.folder.join("lines")).unwrap_or_default();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The rows in the file, in their order.
    fn rows(&self) -> Vec<(String, Value)> {
        let lines = self.lines().into_iter().filter(|line| line["progress"].is_null());
        lines
            .map(|line| (line["change"].as_str().unwrap().to_owned(), line["row"].clone()))
            .collect()
    }

    fn progress(&self) -> Progress {
        let progress = self.lines().pop().map(|last| last["progress"].clone());
        progress.map(|last| serde_json::from_value(last).unwrap()).unwrap_or_default()
    }

    fn append(&self, lines: &[Value]) {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let file = std::fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(self.folder.join("lines"));
        file.unwrap().write_all(text.as_bytes()).unwrap();
    }
}

#[async_trait]
impl OwnershipStore for Files {
    type Error = FlowError;

    async fn inspect(&self, job: &JobId) -> Result<Option<FenceRow>, FlowError> {
        Ok(self.epoch().map(|epoch| FenceRow {
            cluster_id: ClusterId("c".into()),
            instance: JobInstanceId(job.name.0.clone()),
            epoch,
            owner: None,
            owner_name: String::new(),
            generation: Generation(1),
            src_epoch: SourceEpoch(0),
            source: None,
            since: String::new(),
            quiet: None,
        }))
    }

    async fn inspect_progress(&self, _: &JobId) -> Result<TargetInspection, FlowError> {
        Ok(TargetInspection {
            executed: self.progress().executed.gtids().clone(),
            list: ConflictList::default(),
        })
    }

    async fn earlier_incarnations(&self, _: &AcquireRequest) -> Result<Vec<(JobId, JobInstanceId)>, FlowError> {
        Ok(Vec::new())
    }

    async fn fence_out(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, FlowError> {
        let Some(before) = self.inspect(&request.job).await? else {
            return Ok(None);
        };
        let epoch = Epoch(before.epoch.0 + 1);
        std::fs::write(self.folder.join("fence"), epoch.to_string()).unwrap();
        let target_uuid = "files".into();
        Ok(Some(EvictedOwner {
            before,
            epoch,
            target_uuid,
        }))
    }

    async fn adopt(&self, _: &AcquireRequest) -> Result<Option<EvictedOwner>, FlowError> {
        Ok(None)
    }

    async fn purge(&self, _: &AcquireRequest) -> Result<bool, FlowError> {
        Ok(std::fs::remove_file(self.folder.join("fence")).is_ok())
    }
}

/// Commits each transaction by itself: there is nothing to gain from groups.
struct JsonLines {
    files: Files,
    epoch: Epoch,
    progress: Progress,
    /// Lines of the transaction that has not ended.
    open: Vec<Value>,
}

impl JsonLines {
    fn commit(&mut self, report: &SinkReporter, added: &TransactionSet, rows: usize) -> Result<(), FlowError> {
        match self.files.epoch() {
            Some(found) if found == self.epoch => {}
            found => return Err(Error::FenceLost { held: self.epoch, found }.into()),
        }
        self.progress.seq = self.progress.seq.next();
        self.progress.executed.union(added);
        let mut lines = std::mem::take(&mut self.open);
        lines.push(json!({ "progress": self.progress }));
        self.files.append(&lines);
        report.meter().committed(Committed {
            seq: self.progress.seq,
            added,
            durable: &self.progress.executed,
            transactions: usize::from(!added.is_empty()),
            rows: rows as u64,
            position: None,
        });
        Ok(())
    }

    fn line(&self, change: &str, id: SchemaId, row: &Row) -> Value {
        let table = &self.progress.tables[id.0 as usize];
        let mut values = Vec::new();
        RowLayout::new(table).split(&row.0, &mut values).unwrap();
        let ids: Vec<i32> = values
            .iter()
            .map(|value| i32::from_le_bytes(value.unwrap().try_into().unwrap()))
            .collect();
        json!({ "table": table.name.table, "change": change, "row": ids })
    }

    fn take(&mut self, item: Item, report: &SinkReporter) -> Result<(), FlowError> {
        match item {
            Item::Table { id, table } => match self.progress.tables.get_mut(id.0 as usize) {
                Some(known) => *known = table,
                None => self.progress.tables.push(table),
            },
            Item::Start {
                executed,
                source_uuid,
                copy,
                catalog,
                ..
            } => {
                self.progress.catalog = catalog;
                let row = |plan: &CopyPlan| CopyRow::started(self.progress.tables[plan.table.0 as usize].name.clone(), None);
                self.progress.copy = copy.iter().map(row).collect();
                self.progress.source_uuid = source_uuid;
                report.meter().started(executed.gtids(), &self.progress.copy);
                self.progress.executed = executed;
                self.commit(report, &TransactionSet::default(), 0)?;
            }
            Item::Chunk(chunk) => {
                let lines: Vec<Value> = chunk.rows.iter().map(|row| self.line("copy", chunk.table, row)).collect();
                self.open.extend(lines);
                let copied = &mut self.progress.copy[0];
                copied.rows += chunk.rows.len() as u64;
                copied.is_done = chunk.is_last;
                report.meter().copied(copied);
                self.commit(report, &TransactionSet::default(), chunk.rows.len())?;
            }
            Item::Txn(part) => {
                for change in &part.changes {
                    let line = match change {
                        Change::Insert { table, after } => self.line("insert", *table, after),
                        other => unreachable!("the script inserts, and does not {other:?}"),
                    };
                    self.open.push(line);
                }
                if part.is_last {
                    let mut added = TransactionSet::default();
                    added.add(&part.gtid);
                    self.commit(report, &added, self.open.len())?;
                }
            }
            Item::Resync(_) | Item::Reset { .. } | Item::Ddl(_) | Item::Scope(_) | Item::ReversePosition(_) => {
                let fault = Diagnostic::new(ErrorCode::Unknown(0), "file", item.kind(), "rows", "");
                return Err(FlowError::from(fault));
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Sink for JsonLines {
    type Spec = Files;
    type Ownership = Files;

    fn ownership(spec: &Files) -> Files {
        spec.clone()
    }

    async fn precheck(_: &Files, _: &JobSpec) -> Result<Vec<Diagnostic>, FlowError> {
        Ok(Vec::new())
    }

    async fn unreachable(_: &Files, _: &SinkMeter) -> FlowError {
        std::future::pending().await
    }

    async fn acquire(spec: &Files, request: AcquireRequest) -> Result<Self, FlowError> {
        let files = spec.clone();
        let epoch = Epoch(files.epoch().unwrap_or_default().max(request.epoch_seen).0 + 1);
        std::fs::write(files.folder.join("fence"), epoch.to_string()).unwrap();
        Ok(Self {
            epoch,
            progress: files.progress(),
            files,
            open: Vec::new(),
        })
    }

    fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn server_id(&self) -> &str {
        "files"
    }

    fn progress(&self) -> &Progress {
        &self.progress
    }

    async fn record_source(&mut self, _: &NodeId) -> Result<SourceEpoch, FlowError> {
        Ok(SourceEpoch(1))
    }

    async fn apply(
        &mut self,
        _: &ApplyJob,
        mut items: ItemReceiver,
        report: &SinkReporter,
        stop: &CancellationToken,
    ) -> Result<StreamEnd, FlowError> {
        self.open.clear();
        loop {
            let arrived = tokio::select! {
                () = stop.cancelled() => return Ok(StreamEnd::Stopped),
                arrived = items.recv() => arrived.map(SizedItem::into_item),
            };
            let Some(arrived) = arrived else {
                return Ok(StreamEnd::Drained);
            };
            self.take(arrived.item, report)?;
            report.grant_credit(arrived.credit);
        }
    }

    async fn idle(&mut self, _: &SinkMeter) -> Result<(), FlowError> {
        Ok(())
    }

    async fn release(self) -> Result<(), FlowError> {
        Ok(())
    }

    async fn close(self) {}
}

const JOB: &str = r#"
name = "orders"
[source]
kind = "mysql"
host = "source.invalid"
user = "peer"
password = "secret"
[sink]
kind = "mysql"
host = "target.invalid"
user = "peer"
password = "secret"
[[tables]]
schema = "shop"
table = "orders"
"#;

/// A sink flow that writes into the folder.
fn start(folder: &TempDir) -> SinkHarness {
    SinkHarness::start::<JsonLines>(parse_job(JOB).unwrap(), |_| Files::of(folder))
}

fn set(last: u64) -> TransactionSet {
    TransactionSet::parse(&format!("{UUID}:1-{last}")).unwrap()
}

fn row(id: i32) -> Row {
    RowLayout::new(&table()).build(&[Some(&id.to_le_bytes())]).unwrap()
}

fn table() -> SourceTable {
    let kind = ColumnKind::Int {
        bytes: 4,
        unsigned: false,
    };
    SourceTable::from(TableSchema::new(
        TableName::new("shop", "orders"),
        vec![Column::new("id", kind)],
        1,
    ))
}

/// A part of transaction `number` that inserts a row of that number.
fn part(number: u64, is_first: bool, is_last: bool) -> Item {
    Item::Txn(TxnPart {
        acknowledged: None,
        details: None,
        gtid: TransactionId::parse(&format!("{UUID}:{number}")).unwrap(),
        is_first,
        is_last,
        prepared: None,
        origin: Origin::default(),
        commit_us: number,
        position: BinlogPosition::default(),
        changes: vec![Change::Insert {
            table: SchemaId(0),
            after: row(i32::try_from(number).unwrap()),
        }],
    })
}

/// The beginning of a job: its one table, copied whole with the rows 1 and 2.
fn initial_items() -> [Item; 3] {
    let id = SchemaId(0);
    [
        Item::Table { id, table: table() },
        Item::Start {
            fingerprint: Default::default(),
            executed: set(10).into(),
            catalog: Default::default(),
            source_uuid: UUID.into(),
            copy: vec![CopyPlan {
                table: id,
                rows_estimate: None,
            }],
        },
        Item::Chunk(Chunk {
            table: id,
            low: None,
            high: None,
            rows: vec![row(1), row(2)],
            is_last: true,
        }),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_sink_copies_streams_and_resumes() {
    let folder = tempfile::tempdir().unwrap();
    let mut harness = start(&folder);
    let mut source = harness.subscribed().await;
    assert!(source.progress.is_fresh());
    source.send(&initial_items()).await;
    source.send(&[part(11, true, true), part(12, true, false)]).await;
    assert_eq!(harness.until_applied(&set(11)).await.phase, SinkPhase::Streaming);
    // The stream breaks in the middle of transaction 12, which comes again as a whole.
    drop(source);
    let mut source = harness.subscribed().await;
    assert_eq!(source.progress.executed, set(11).into());
    source.send(&[part(12, true, true)]).await;
    harness.until_applied(&set(12)).await;
    let found = Files::of(&folder).rows();
    let expected = [("copy", 1), ("copy", 2), ("insert", 11), ("insert", 12)];
    assert_eq!(found, expected.map(|(change, id)| (change.to_owned(), json!([id]))));
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_sink_stops_when_fenced() {
    let folder = tempfile::tempdir().unwrap();
    let mut harness = start(&folder);
    let mut source = harness.subscribed().await;
    source.send(&initial_items()).await;
    harness.until_applied(&set(10)).await;
    let request = AcquireRequest {
        job: harness.args.request.job.clone(),
        cluster_id: harness.args.request.cluster_id.clone(),
        instance: harness.args.request.instance.clone(),
        owner: NodeId("other".into()),
        owner_name: "other".into(),
        generation: Generation(1),
        epoch_seen: Epoch(0),
        protection: std::time::Duration::ZERO,
    };
    let files = Files::of(&folder);
    let ended = files.fence_out(&request).await.unwrap().expect("an owner");
    assert_eq!((ended.before.epoch, ended.epoch), (Epoch(1), Epoch(2)));
    source.send(&[part(11, true, true)]).await;
    let error = harness.ended().await.unwrap_err();
    assert_eq!(error.disposition(), Disposition::Superseded, "{error}");
}
