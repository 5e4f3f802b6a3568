//! Runs the golden SQL on a server and keeps what peer's readers make of it: definitions, copied rows and changes.
//!
//! The SQL runs in a schema of its own, which is called `g` in everything that is kept.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_mysql::source::binlog::{BinlogReader, ReaderOptions, Scope};
use peer_mysql::source::chunks::{ChunkReader, KeyRange, ReadOutcome};
use peer_replication::ddl::statement::{self, DdlStatement};
use peer_replication::stream::{DdlKind, ReaderEvent};
use peer_schema::definition::DdlSession;
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};

use super::file::FOLDER;
use crate::support::servers::{Server, servers};
use crate::support::target::{database, with_connector};
use crate::support::wait::until_ready;

/// The scripts that run before the copy, with `@o = 0`.
pub const BEFORE_COPY: [&str; 3] = ["1-tables", "2-rows", "5-vector"];
/// The scripts that run after it, with `@o = 100`.
pub const STREAMED: [&str; 5] = ["2-rows", "5-vector", "3-changes", "4-ddl", "6-done"];

/// Returns the statements of a script, each with the comments before it. No literal in the scripts has a semicolon.
pub fn statements(script: &str) -> Vec<String> {
    let text = std::fs::read_to_string(format!("{FOLDER}/sql/{script}.sql")).unwrap();
    let all = text.trim().split_terminator(';').map(|sql| sql.trim().to_owned());
    // No job has the schema `g2`.
    all.filter(|sql| !sql.contains(" g2")).collect()
}

/// Returns a statement with another schema in place of `g`.
pub fn in_schema(sql: &str, schema: &str) -> String {
    let renamed = |sql: String, word| sql.replace(&format!("{word} g"), &format!("{word} {schema}"));
    ["USE", "DATABASE", "EXISTS"].into_iter().fold(sql.to_owned(), renamed)
}

pub async fn server_with_vectors() -> Server {
    let is_old = servers().target.is_before_9().await;
    if is_old { servers().source } else { servers().target }
}

pub type CopiedTable = (SourceTable, Vec<Row>);

pub enum Step {
    Transaction {
        tables: Vec<SourceTable>,
        statements: Vec<(String, Vec<Change>)>,
    },
    Ddl {
        sql: String,
        kind: DdlKind,
        tables: Vec<(Option<SourceTable>, Option<SourceTable>)>,
    },
    Copy(Box<CopiedTable>),
}

pub struct Input {
    pub copy: Vec<CopiedTable>,
    /// Each step with the script that caused it.
    pub stream: Vec<(&'static str, Step)>,
}

impl Input {
    pub async fn record() -> Self {
        let mut recorder = Recorder::connect().await;
        let copy = recorder.fill_and_copy().await;
        recorder.execute("SET @o = 100").await;
        let mut stream = Vec::new();
        for script in STREAMED {
            for sql in statements(script) {
                stream.extend(recorder.stream(sql).await.into_iter().map(|step| (script, step)));
            }
        }
        recorder.execute("DROP DATABASE g").await;
        Self { copy, stream }
    }
}

struct Recorder {
    server: Server,
    schema: String,
    writer: Conn,
    session: Session,
    tables: Vec<SourceTable>,
    /// `None` if definitions have changed since it was opened.
    reader: Option<BinlogReader>,
    is_in_transaction: bool,
    /// The statements of the open transaction that changed rows.
    unread: Vec<String>,
}

impl Recorder {
    async fn connect() -> Self {
        let server = server_with_vectors().await;
        Self {
            server,
            schema: format!("golden_{}", std::process::id()),
            writer: server.conn().await,
            session: Session::connect(&with_connector(&database(server))).await.unwrap(),
            tables: Vec::new(),
            reader: None,
            is_in_transaction: false,
            unread: Vec::new(),
        }
    }

    async fn execute(&mut self, sql: &str) {
        let sql = in_schema(sql, &self.schema);
        self.writer.query_drop(&sql).await.expect(&sql);
    }

    async fn fill_and_copy(&mut self) -> Vec<CopiedTable> {
        self.execute("SET @o = 0").await;
        for sql in BEFORE_COPY.into_iter().flat_map(statements) {
            self.execute(&sql).await;
        }
        let names = self
            .writer
            .query_map("SHOW TABLES", |name: String| TableName::new(&self.schema, name))
            .await
            .unwrap();
        self.tables = inspect::tables(&mut self.session, &names).await.unwrap();
        self.copy(&self.tables).await
    }

    async fn copy(&self, tables: &[SourceTable]) -> Vec<CopiedTable> {
        let mut chunks = ChunkReader::open(&with_connector(&database(self.server))).await.unwrap();
        let mut copied = Vec::new();
        for table in tables {
            match chunks
                .read(table, &KeyRange { low: None, high: None }, 1 << 20)
                .await
                .unwrap()
            {
                ReadOutcome::Rows(read) => copied.push((in_g(table), read.rows)),
                other => panic!("expected the rows of {}, found {other:?}", table.name),
            }
        }
        copied
    }

    async fn stream(&mut self, sql: String) -> Vec<Step> {
        let session = DdlSession {
            default_schema: self.schema.clone(),
            ..DdlSession::default()
        };
        if let Some(statement) = statement::read(sql.as_bytes(), &session) {
            self.reader = None;
            self.execute(&sql).await;
            return self.ddl(sql, statement).await;
        }
        if self.reader.is_none() {
            self.reader = Some(self.open_reader().await);
        }
        self.execute(&sql).await;
        self.is_in_transaction = sql.ends_with("BEGIN") || (self.is_in_transaction && sql != "COMMIT");
        self.unread.extend((self.writer.affected_rows() > 0).then_some(sql));
        if self.is_in_transaction || self.unread.is_empty() {
            return Vec::new();
        }
        vec![until_ready("the binlog has the transaction", self.transaction()).await]
    }

    async fn open_reader(&self) -> BinlogReader {
        let options = ReaderOptions {
            server_id: 3_500_000_000 + std::process::id(),
            replica_uuid: format!("00000000-0000-4000-9000-{:012x}", std::process::id()),
            from: self.server.executed().await,
            heartbeat: Duration::from_secs(1),
        };
        let scope = Scope::new((0..).map(SchemaId).zip(self.tables.clone()).collect());
        BinlogReader::open(&with_connector(&database(self.server)), options, scope)
            .await
            .unwrap()
    }

    /// Reads the rows of the `unread` statements, each of which is small enough for one event.
    async fn transaction(&mut self) -> Step {
        let mut statements = Vec::new();
        while !self.unread.is_empty() {
            if let ReaderEvent::Changes { changes, .. } = self.reader.as_mut().unwrap().next().await.unwrap() {
                statements.push((self.unread.remove(0), changes));
            }
        }
        Step::Transaction {
            tables: self.tables.iter().map(in_g).collect(),
            statements,
        }
    }

    async fn ddl(&mut self, sql: String, statement: DdlStatement) -> Vec<Step> {
        let (kind, mut tables) = (statement.kind(), Vec::new());
        for (old, new) in names_before_and_after(statement) {
            let known = self.tables.iter().position(|table| table.name == old);
            if known.is_some() == (kind == DdlKind::CreateTable) {
                // IF EXISTS or IF NOT EXISTS has left the statement without effect.
                return Vec::new();
            }
            let before = known.map(|at| self.tables.remove(at));
            let after = inspect::tables(&mut self.session, new.as_slice()).await.unwrap();
            tables.push((before.as_ref().map(in_g), after.first().map(in_g)));
            self.tables.extend(after);
        }
        let filled = if sql.contains(" SELECT ") {
            self.copy(&self.tables[self.tables.len() - 1..]).await
        } else {
            Vec::new()
        };
        std::iter::once(Step::Ddl { sql, kind, tables })
            .chain(filled.into_iter().map(Box::new).map(Step::Copy))
            .collect()
    }
}

fn names_before_and_after(statement: DdlStatement) -> Vec<(TableName, Option<TableName>)> {
    match statement {
        DdlStatement::CreateTable { table, .. }
        | DdlStatement::AlterTable { table, .. }
        | DdlStatement::CreateIndex(table)
        | DdlStatement::DropIndex(table)
        | DdlStatement::Truncate(table) => vec![(table.clone(), Some(table))],
        DdlStatement::DropTable(tables) => tables.into_iter().map(|table| (table, None)).collect(),
        DdlStatement::RenameTable(pairs) => pairs.into_iter().map(|(old, new)| (old, Some(new))).collect(),
        DdlStatement::AlterDatabase(_) => Vec::new(),
        other => panic!("the golden SQL has no {other:?}"),
    }
}

fn in_g(table: &SourceTable) -> SourceTable {
    let mut table = table.clone();
    table.name.schema = "g".into();
    table.schema_collation = Some("utf8mb4_0900_ai_ci".into());
    table
}
