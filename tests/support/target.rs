//! A target as tests of the fence and of apply need it: one small table, rows made by hand, owners by name.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::FutureExt;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_flow::sink::Sink;
use peer_mysql::connector::{Connector, Database};
use peer_mysql::error::Error;
use peer_mysql::sink::start_over::WriteHalt;
use peer_mysql::sink::writer::Work;
use peer_mysql::sink::{Target, TargetServers, TargetSpec};
use peer_replication::apply::{Group, GroupLimits, Grouper};
use peer_replication::ids::{ClusterId, Epoch, Generation, Incarnation, JobId, JobInstanceId, JobName, NodeId, Seq};
use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode};
use peer_replication::job::{JobSpec, MysqlSink};
use peer_replication::ownership::AcquireRequest;
use peer_replication::stream::{BinlogPosition, CopyPlan, Origin, Position, Progress, TransactionId, TransactionSet, TxnPart};
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, SchemaId, SourceTable, TableSchema};

use super::job::job_spec;
use super::schema::TestSchema;
use super::servers::{Server, servers};
use super::wait::until_async;

pub const SOURCE_UUID: &str = "00000000-0000-0000-0000-000000000001";

/// Returns the sink of a job that writes to MySQL.
pub fn mysql_sink(spec: &JobSpec) -> MysqlSink {
    spec.sink.as_mysql().expect("a job into MySQL").clone()
}

/// Returns a target whose connections are shared with no other owner, as if each owner ran on a peer of its own.
pub fn unshared(sink: &MysqlSink) -> TargetSpec {
    let job = JobId::new(JobName("unshared".into()), Incarnation(1));
    let servers = TargetServers::new(Connector::for_command());
    let target = servers.target(sink, &job).now_or_never();
    target.expect("a single server is not probed").expect("it is chosen")
}

/// A login as root, for what is no job's.
pub fn database(server: Server) -> DatabaseSpec {
    DatabaseSpec {
        host: "127.0.0.1".into(),
        port: server.port,
        user: "root".into(),
        password: Secret::Text(String::new()),
        tls: TlsMode::Preferred,
        tls_ca: None,
        tls_certificate: None,
        ignores_binlog: false,
    }
}

/// Gives the database a connector of its own, so that no test depends on what another has learned about a port.
pub fn with_connector(spec: &DatabaseSpec) -> Database {
    Connector::for_command().database(spec)
}

/// A job on a target with a table `t(id INT PRIMARY KEY, v INT)`.
pub struct TargetFixture {
    pub schema: TestSchema,
    pub sink: MysqlSink,
    pub job: JobId,
}

impl TargetFixture {
    pub async fn new(word: &str) -> Self {
        let schema = TestSchema::new(word).await;
        let sink = mysql_sink(&job_spec(&schema, &["t"]));
        let job = JobId {
            name: JobName("orders".into()),
            incarnation: Incarnation(1),
        };
        Self { schema, sink, job }
    }

    pub fn request(&self, owner: &str) -> AcquireRequest {
        AcquireRequest {
            job: self.job.clone(),
            cluster_id: ClusterId("c".repeat(64)),
            instance: JobInstanceId("1".repeat(32)),
            owner: NodeId(owner.into()),
            owner_name: format!("{owner}.example"),
            generation: Generation(1),
            epoch_seen: Epoch(0),
            protection: Duration::ZERO,
        }
    }

    pub async fn acquire(&self, owner: &str) -> Target {
        Target::acquire(&unshared(&self.sink), self.request(owner))
            .await
            .expect("acquired")
    }

    /// Acquired and started, without a copy.
    pub async fn started(&self, owner: &str) -> Target {
        self.started_with(owner, self.table(), &[]).await
    }

    /// Acquired and started, with a copy of the table to come.
    pub async fn copying(&self, owner: &str) -> Target {
        self.started_with(owner, self.table(), &[copy_plan(SchemaId(0))]).await
    }

    /// Acquired and started with this definition of the table.
    pub async fn started_with(&self, owner: &str, table: SourceTable, copy: &[CopyPlan]) -> Target {
        let mut target = self.acquire(owner).await;
        let started = target
            .start(first_progress(gtids("1-10"), SOURCE_UUID, vec![table]), copy)
            .await;
        started.expect("started");
        target
    }

    pub fn table(&self) -> SourceTable {
        let kind = ColumnKind::Int {
            bytes: 4,
            unsigned: false,
        };
        let id = Column {
            is_nullable: false,
            ..Column::new("id", kind.clone())
        };
        let create_sql = "CREATE TABLE `t` (\n  `id` int NOT NULL,\n  `v` int DEFAULT NULL,\n  PRIMARY KEY (`id`)\n) ENGINE=InnoDB AUTO_INCREMENT=7";
        SourceTable::from(TableSchema {
            definition: peer_schema::definition::TableDefinition::parse(create_sql, "")
                .unwrap()
                .into(),
            ..TableSchema::new(TableName::new(&self.schema.base, "t"), vec![id, Column::new("v", kind)], 1)
        })
    }

    /// One transaction with these changes.
    pub fn group(&self, number: u64, changes: Vec<Change>) -> Group {
        fold(&[self.table()], vec![part(number, changes)])
    }

    /// Another client with an open transaction that has executed this statement; `S.` stands for the schema.
    pub async fn open_transaction(&self, statement: &str) -> Conn {
        let mut conn = servers().target.conn().await;
        conn.query_drop("BEGIN").await.expect("begun");
        let sql = statement.replace("S.", &format!("{}.", self.schema.base));
        conn.query_drop(sql).await.expect("executed");
        conn
    }

    /// How many connections of the sink are registered in the target.
    pub async fn sessions(&self) -> u64 {
        let registered = format!("SELECT COUNT(*) FROM {}.session", self.schema.meta);
        servers().target.number(&registered).await
    }

    pub async fn meta(&self, statement: &str) {
        servers().target.run(&[&statement.replace("META", &self.schema.meta)]).await;
    }

    /// What a takeover does first: the older owner's sessions still live.
    pub async fn take_epoch(&self) {
        self.meta("UPDATE META.fence SET epoch = epoch + 1").await;
        self.meta("UPDATE META.progress SET epoch = epoch + 1 WHERE job <> ''").await;
    }

    /// `id → v` of the table on the target.
    pub async fn rows(&self) -> HashMap<i32, i32> {
        let mut conn = servers().target.conn().await;
        let rows: Vec<(i32, i32)> = conn
            .query(format!("SELECT id, v FROM {}.t", self.schema.base))
            .await
            .expect("rows");
        conn.disconnect().await.expect("disconnects");
        rows.into_iter().collect()
    }
}

/// Starts a group or a chunk, which executes beside those before it.
pub async fn submit(target: &mut Target, work: Work) {
    target.submit(work).await.expect("submitted");
}

/// Returns the error behind a halt, which must have one.
pub fn failure(halt: WriteHalt) -> Error {
    match halt {
        WriteHalt::Failed(error) => error,
        WriteHalt::StartOver(reason) => panic!("the sink starts over: {reason}"),
    }
}

/// Waits for everything that is in flight, and returns how many groups or chunks that was, with the number of the last commit.
pub async fn complete(target: &mut Target) -> Result<(usize, Seq), Error> {
    let mut count = 0;
    while !target.queue().is_empty() {
        target.queue_mut().ended().await;
        count += target.completed().await.map_err(failure)?.len();
    }
    Ok((count, target.progress().seq))
}

pub fn gtids(interval: &str) -> Position {
    TransactionSet::parse(&format!("{SOURCE_UUID}:{interval}"))
        .expect("a set")
        .into()
}

/// One group of these parts.
pub fn fold(tables: &[SourceTable], parts: Vec<TxnPart>) -> Group {
    fold_some(tables, parts, &[])
}

/// The same, with images that lack columns folded for the tables `folded`.
pub fn fold_some(tables: &[SourceTable], parts: Vec<TxnPart>, folded: &[SchemaId]) -> Group {
    let mut grouper = Grouper::new(GroupLimits {
        transactions: 1 << 30,
        bytes: 1 << 30,
    });
    for (id, table) in (0..).map(SchemaId).zip(tables) {
        grouper.set_table(id, table.on_target());
    }
    grouper.set_folded(folded);
    for part in parts {
        grouper.push(part).expect("folds");
    }
    grouper.take()
}

/// How a table is announced whose rows are to be copied.
pub fn copy_plan(table: SchemaId) -> CopyPlan {
    CopyPlan {
        table,
        rows_estimate: None,
    }
}

pub fn part(number: u64, changes: Vec<Change>) -> TxnPart {
    TxnPart {
        acknowledged: None,
        details: None,
        gtid: TransactionId::parse(&format!("{SOURCE_UUID}:{number}")).expect("a GTID"),
        is_first: true,
        is_last: true,
        prepared: None,
        origin: Origin::default(),
        commit_us: number,
        position: BinlogPosition {
            file: "binlog.000001".into(),
            offset: number,
        },
        changes,
    }
}

pub fn row(id: i32, value: i32) -> Row {
    let mut bytes = vec![0];
    bytes.extend(id.to_le_bytes());
    bytes.extend(value.to_le_bytes());
    Row(bytes.into())
}

pub fn insert(id: i32, value: i32) -> Change {
    Change::Insert {
        table: SchemaId(0),
        after: row(id, value),
    }
}

pub fn update(id: i32, before: i32, after: i32) -> Change {
    Change::Update {
        table: SchemaId(0),
        before: row(id, before),
        after: row(id, after),
    }
}

pub fn delete(id: i32, value: i32) -> Change {
    Change::Delete {
        table: SchemaId(0),
        before: row(id, value),
    }
}

/// The value of row `id` as a reader of uncommitted changes sees it.
pub async fn read_uncommitted(fixture: &TargetFixture, id: i32) -> Option<i32> {
    let mut conn = servers().target.conn().await;
    conn.query_drop("SET SESSION transaction_isolation = 'READ-UNCOMMITTED'")
        .await
        .unwrap();
    let sql = format!("SELECT v FROM {}.t WHERE id = {id}", fixture.schema.base);
    let value = conn.query_first(sql).await.unwrap();
    conn.disconnect().await.unwrap();
    value
}

pub async fn await_uncommitted_value(fixture: &TargetFixture, id: i32, value: i32) {
    until_async(&format!("row {id} becomes {value}"), async || {
        (read_uncommitted(fixture, id).await == Some(value)).then_some(())
    })
    .await;
}

/// What the source did and how the row does not fit, `update (missing)`, and its key.
pub fn mismatch(error: &Error) -> (String, &str) {
    match error {
        Error::RowMismatch { row, .. } => (format!("{} ({})", row.operation, row.kind.as_str()), row.key.reveal()),
        other => panic!("expected a row mismatch, found {other:?}"),
    }
}

/// The progress with which a job begins.
pub fn first_progress(executed: Position, source_uuid: &str, tables: Vec<SourceTable>) -> Progress {
    Progress {
        executed,
        source_uuid: source_uuid.to_owned(),
        tables,
        scope: Some(Box::default()),
        ..Progress::default()
    }
}
