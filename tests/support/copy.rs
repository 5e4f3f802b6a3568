//! One table on the source, and the parts of the copy driven by hand: the test decides when a chunk opens, is read and closes.
//! The sink is a map that applies items as strictly as the real one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer::config::job::parse_job;
use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_mysql::source::binlog::positions::binlog_end;
use peer_mysql::source::binlog::{BinlogReader, ReaderOptions, Scope, heartbeat};
use peer_mysql::source::chunks::{ChunkReader, KeyRange, ReadOutcome, ScanRequest};
use peer_mysql::stages::Interleaver;
use peer_replication::copy::ReadRows;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::stream::{Chunk, CopyRow, Item, PositionForm, ReaderEvent, TransactionSet, is_at_or_after};
use peer_schema::row::key::key_of;
use peer_schema::row::{Change, Key, Row, RowLayout};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};

use super::accounts;
use super::job::JobFile;
use super::schema::TestSchema;
use super::servers::{Server, servers};
use super::target::with_connector;
use super::wait::until_ready;

pub const TABLE: SchemaId = SchemaId(0);
const BYTES_MAX: u64 = 64 << 20;

/// What a target would hold.
pub struct Sink {
    table: SourceTable,
    layout: RowLayout,
    pub by_key: BTreeMap<Key, Row>,
    pub bag: BTreeMap<Vec<u8>, u64>,
    pub passed: TransactionSet,
    pub is_done: bool,
}

impl Sink {
    pub fn new(table: &SourceTable, passed: TransactionSet) -> Self {
        let layout = RowLayout::new(table);
        Self {
            table: table.clone(),
            layout,
            by_key: BTreeMap::new(),
            bag: BTreeMap::new(),
            passed,
            is_done: false,
        }
    }

    pub fn apply(&mut self, item: Item) {
        match item {
            Item::Txn(part) => {
                part.changes.into_iter().for_each(|change| self.change(change));
                if part.is_last {
                    assert!(self.passed.add(&part.gtid), "{} came twice", part.gtid);
                }
            }
            Item::Chunk(Chunk { rows, is_last, .. }) => {
                rows.into_iter().for_each(|row| self.insert(row));
                self.is_done |= is_last;
            }
            _ => {}
        }
    }

    /// A row of the source itself, for comparing.
    pub fn put(&mut self, row: Row) {
        self.insert(row);
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Insert { after, .. } => self.insert(after),
            Change::Delete { before, .. } => self.delete(&before),
            Change::Update { before, after, .. } => {
                self.delete(&before);
                self.insert(after);
            }
            Change::Partial { .. } => panic!("the source logs whole rows"),
            Change::Cascade(_) => panic!("the source logs what it cascades"),
        }
    }

    fn insert(&mut self, row: Row) {
        match key_of(&self.table, &self.layout, &row).expect("the row fits") {
            Some(key) => {
                let old = self.by_key.insert(key.clone(), row);
                assert_eq!(old, None, "key {key:?} was there already");
            }
            None => *self.bag.entry(row.0.to_vec()).or_default() += 1,
        }
    }

    fn delete(&mut self, row: &Row) {
        match key_of(&self.table, &self.layout, row).expect("the row fits") {
            Some(key) => assert_eq!(self.by_key.remove(&key).as_ref(), Some(row), "key {key:?} holds another row"),
            None => {
                let count = self.bag.get_mut(row.0.as_ref()).expect("the row is there");
                *count -= 1;
                if *count == 0 {
                    self.bag.remove(row.0.as_ref());
                }
            }
        }
    }
}

pub struct CopyFixture {
    pub schema: TestSchema,
    pub full_name: String,
    pub source: DatabaseSpec,
    pub conn: Conn,
    pub table: SourceTable,
    pub interleaver: Interleaver,
    pub reader: BinlogReader,
    pub chunks: ChunkReader,
    pub sink: Sink,
    range: Option<KeyRange>,
}

impl CopyFixture {
    /// A table of these columns and rows; the copy begins behind them.
    pub async fn new(word: &str, columns: &str, rows: &[&str]) -> Self {
        Self::on(servers().source, word, columns, rows).await
    }

    /// The same on another server than the shared source.
    pub async fn on(server: Server, word: &str, columns: &str, rows: &[&str]) -> Self {
        let schema = TestSchema::new(word).await;
        let full_name = format!("{}.t", schema.base);
        let mut conn = server.conn().await;
        conn.query_drop(format!("CREATE DATABASE IF NOT EXISTS {}", schema.base))
            .await
            .expect("creates the schema");
        conn.query_drop(format!("CREATE TABLE {full_name} ({columns})"))
            .await
            .expect("creates the table");
        for values in rows {
            conn.query_drop(format!("INSERT INTO {full_name} VALUES {values}"))
                .await
                .unwrap_or_else(|e| panic!("{values}: {e}"));
        }
        let text = JobFile::new("copy").text(&schema, &["t"]);
        let mut spec = parse_job(&text).expect("a valid job");
        spec.source.endpoint = accounts::endpoint(server, accounts::SOURCE);
        accounts::grant_for_job(&spec);
        let source = spec.source.endpoint;
        let mut session = Session::connect(&with_connector(&source)).await.expect("connects");
        let name = TableName::new(&schema.base, "t");
        let table = inspect::tables(&mut session, &[name])
            .await
            .expect("the table is there")
            .remove(0);
        let start = heartbeat::read(&mut session, PositionForm::Gtids)
            .await
            .expect("answers")
            .executed;
        let copy = [CopyRow::started(table.name.clone(), None)];
        Self {
            interleaver: Interleaver::new(
                &with_connector(&source),
                std::slice::from_ref(&table),
                &copy,
                start.clone().into(),
            ),
            reader: open_reader(&source, &table, start.clone()).await,
            chunks: ChunkReader::open(&with_connector(&source)).await.expect("connects"),
            sink: Sink::new(&table, start),
            range: None,
            schema,
            full_name,
            source,
            conn,
            table,
        }
    }

    /// Runs a statement; `{t}` is the table.
    pub async fn write(&mut self, statement: &str) {
        let statement = statement.replace("{t}", &self.full_name);
        self.conn
            .query_drop(&statement)
            .await
            .unwrap_or_else(|e| panic!("{statement}: {e}"));
    }

    /// Finds the bound `rows` keys on and opens the chunk.
    pub async fn open(&mut self, rows: u64) {
        let copied = self.interleaver.copy().table(TABLE).expect("in the copy").cursor().cloned();
        let high = self
            .chunks
            .bound(&self.table, copied.as_ref(), rows)
            .await
            .expect("finds a bound");
        self.range = Some(self.interleaver.open(TABLE, high));
    }

    fn range(&self) -> KeyRange {
        self.range.clone().expect("a chunk is open")
    }

    /// Waits for W0, reads the open chunk and takes its high mark.
    pub async fn read(&mut self) {
        let range = self.range();
        self.await_visibility().await;
        let outcome = self.chunks.read(&self.table, &range, BYTES_MAX).await.expect("reads");
        assert!(matches!(outcome, ReadOutcome::Rows(_)), "expected rows, found {outcome:?}");
        self.interleaver.accept_read_outcome(TABLE, outcome);
    }

    pub async fn await_visibility(&mut self) {
        let waited = self.chunks.wait_for(self.interleaver.processed()).await;
        waited.expect("the source has executed what it streamed");
    }

    /// Makes the following reads see the table as it is now.
    pub async fn begin_read_view(&mut self) {
        let beginning = self.chunks.session().execute("START TRANSACTION WITH CONSISTENT SNAPSHOT");
        beginning.await.expect("opens a view");
    }

    /// The same in steps: the view is opened, `meanwhile` runs, then rows and mark are read.
    pub async fn read_with_writes(&mut self, meanwhile: &[&str]) {
        use peer_mysql::source::chunks::Selected;
        self.await_visibility().await;
        self.begin_read_view().await;
        for statement in meanwhile {
            self.write(statement).await;
        }
        let range = self.range();
        let selected = self.chunks.select_range(&self.table, &range, BYTES_MAX).await.expect("reads");
        let Selected::Rows(rows) = selected else {
            panic!("expected rows, found {selected:?}")
        };
        self.chunks.session().execute("COMMIT").await.expect("closes the view");
        let high_mark = self.chunks.high_mark().await.expect("a mark");
        let read = ReadRows {
            rows,
            high_mark,
            ..ReadRows::default()
        };
        self.interleaver.accept_read_outcome(TABLE, ReadOutcome::Rows(read));
    }

    /// Forgets the open chunk, as after a read that was of no use.
    pub fn discard(&mut self) {
        self.interleaver.accept_read_outcome(TABLE, ReadOutcome::Discarded);
        assert!(!self.close());
    }

    /// Closes the chunk if its time has come; true: it was emitted.
    pub fn close(&mut self) -> bool {
        let mut items = Vec::new();
        self.interleaver.end_chunks(&mut items).expect("rows fit");
        let is_closed = !items.is_empty();
        items.into_iter().for_each(|item| self.sink.apply(item));
        is_closed
    }

    /// Reads the open chunk by a scan, and follows the stream to its view. Returns false if the scan was discarded.
    pub async fn scan(&mut self) -> bool {
        let request = ScanRequest {
            range: self.range(),
            after: self.interleaver.processed().clone(),
            locked_tables: Vec::new(),
            ..scan_request(self.source.clone(), self.chunks.server_uuid(), &self.table)
        };
        let (sender, mut outcomes) = tokio::sync::mpsc::channel(1);
        let scanning = tokio::spawn(async move { request.run(sender).await });
        self.interleaver
            .accept_read_outcome(TABLE, outcomes.recv().await.expect("a view"));
        self.follow().await;
        self.close();
        let is_open = |fixture: &Self| fixture.interleaver.copy().table(TABLE).expect("in the copy").is_open();
        let is_usable = is_open(self);
        while is_open(self) {
            self.interleaver
                .accept_read_outcome(TABLE, outcomes.recv().await.expect("a piece"));
            self.close();
        }
        drop(outcomes);
        scanning.await.expect("no panic").expect("scans");
        is_usable
    }

    /// Passes everything that is in the binlog now.
    pub async fn follow(&mut self) {
        let mut session = Session::connect(&with_connector(&self.source)).await.expect("connects");
        let end = binlog_end(&mut session).await.expect("a position");
        session.close().await;
        while !self.interleaver.is_at_boundary() || !is_at_or_after(self.interleaver.position(), &end) {
            let event = until_ready("the stream moves", self.reader.next())
                .await
                .expect("the stream lives");
            // Other tests write XA transactions to the same server: of this table they have no rows.
            if matches!(event, ReaderEvent::Held { .. } | ReaderEvent::Release { .. }) {
                continue;
            }
            let mut items = Vec::new();
            self.interleaver.push(event, &mut items).await.expect("merges");
            items.into_iter().for_each(|item| self.sink.apply(item));
        }
    }

    /// One chunk of `rows` keys, opened, read and closed.
    pub async fn copy_chunk(&mut self, rows: u64) {
        self.open(rows).await;
        if self.interleaver.copy().holds_stream() {
            return assert!(self.scan().await, "the scan was discarded");
        }
        self.read().await;
        self.follow().await;
        assert!(self.close(), "the stream is at the mark, the chunk is not closed");
    }

    /// Copies what is left and compares.
    pub async fn finish(mut self) {
        while !self.interleaver.copy().is_done() {
            self.copy_chunk(1000).await;
        }
        self.follow().await;
        let expected = self.source_rows().await;
        assert_eq!(self.sink.by_key, expected.by_key, "target and source differ");
        assert_eq!(self.sink.bag, expected.bag, "target and source differ");
        self.conn.disconnect().await.expect("disconnects");
    }

    /// The table as it is now.
    pub async fn source_rows(&mut self) -> Sink {
        let range = KeyRange { low: None, high: None };
        let outcome = self.chunks.read(&self.table, &range, BYTES_MAX).await.expect("reads");
        let ReadOutcome::Rows(read) = outcome else {
            panic!("expected rows, found {outcome:?}")
        };
        let mut sink = Sink::new(&self.table, TransactionSet::default());
        read.rows.into_iter().for_each(|row| sink.insert(row));
        sink
    }
}

/// Returns a scan of the whole table, which first locks out its writers.
pub fn scan_request(source: DatabaseSpec, source_uuid: &str, table: &SourceTable) -> ScanRequest {
    ScanRequest {
        source: with_connector(&source),
        source_uuid: source_uuid.to_owned(),
        table: table.clone(),
        range: KeyRange::default(),
        after: TransactionSet::default().into(),
        locked_tables: vec![table.name.clone()],
    }
}

pub async fn open_reader(source: &DatabaseSpec, table: &SourceTable, from: TransactionSet) -> BinlogReader {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let id = 1_000_000 + std::process::id() % 100_000 * 100 + number;
    let options = ReaderOptions {
        server_id: id,
        replica_uuid: format!("00000000-0000-4000-8000-{id:012x}"),
        from,
        heartbeat: Duration::from_secs(1),
    };
    BinlogReader::open(&with_connector(source), options, Scope::new(vec![(TABLE, table.clone())]))
        .await
        .expect("opens the dump")
}
