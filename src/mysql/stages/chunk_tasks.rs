//! Reads chunks concurrently with the stream. Background tasks find the end of the next chunk and read the open chunk. Each task
//! has its own connection.
//!
//! Driven by `interleave_stage`. Only `core::copy` knows the state of a chunk; this module only tracks which tables have a running
//! task. The job limits how many tables are read at once, each with one chunk and one connection. The tasks are owned by this
//! module and end with it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::core::copy::row_bag::KEYLESS_READ_MAX;
use crate::core::copy::table_copy::CopyTable;
use crate::core::disposition::Disposition;
use crate::core::job::spec::{CopySpec, DatabaseSpec};
use crate::core::row::change::Key;
use crate::core::stream::position::{BinlogPosition, is_at_or_after};
use crate::core::table::schema::SchemaId;
use crate::flow::join::unwrap_join;
use crate::mysql::error::Error;
use crate::mysql::source::binlog::positions::binlog_end;
use crate::mysql::source::chunks::chunk_reader::{ChunkReader, ReadOutcome};
use crate::mysql::source::session::{self, check_server};
use crate::mysql::stages::chunk_errors::RETRIES_MAX;
use crate::mysql::stages::interleaver::Interleaver;

/// Maximum bytes of a chunk when it is read. It may grow beyond this later, as the stream folds changes into it.
const CHUNK_READ_MAX: u64 = 8 << 20;
/// Pause before a table is read again after concurrent changes invalidated its chunk. It is multiplied by the number of retries.
const RETRY_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug)]
enum ReadResult {
    /// The upper key of the next chunk. `None` if it goes to the end of the table.
    Bound(Option<Key>),
    Read(ReadOutcome),
}

#[derive(Debug)]
struct FinishedRead {
    table: SchemaId,
    reader: ChunkReader,
    answer: ReadResult,
}

#[derive(Debug)]
struct FailedRead {
    error: Box<Error>,
    /// The binlog position right after the failure. If a schema change caused the failure, that change appears before this
    /// position. `None` if a schema change cannot be the cause.
    explained_by: Option<BinlogPosition>,
}

#[derive(Debug)]
pub struct ChunkTasks {
    spec: DatabaseSpec,
    source_uuid: String,
    copy_spec: CopySpec,
    /// The tables that have a running task. A table stays in this set from the search for a chunk's end until the read finishes,
    /// even if the chunk is discarded earlier.
    busy: BTreeSet<SchemaId>,
    /// Upper keys of the chunks that are ready to be opened.
    bounds: Vec<(SchemaId, Option<Key>)>,
    idle: Vec<ChunkReader>,
    running: JoinSet<Result<FinishedRead, FailedRead>>,
    /// Failures that may have been caused by a schema change. A failure becomes an error if the stream reaches the failure's
    /// position without seeing a schema change.
    doubts: Vec<(BinlogPosition, Error)>,
}

impl ChunkTasks {
    pub fn new(spec: DatabaseSpec, source_uuid: String) -> Self {
        Self {
            spec,
            source_uuid,
            copy_spec: CopySpec::default(),
            busy: BTreeSet::new(),
            bounds: Vec::new(),
            idle: Vec::new(),
            running: JoinSet::new(),
            doubts: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_copy_spec(self, copy_spec: CopySpec) -> Self {
        Self { copy_spec, ..self }
    }

    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Advances the copy. Starts searching for the end of each table's next chunk, and opens and reads the chunks whose end is
    /// known. Call it only between transactions.
    pub fn start(&mut self, interleaver: &mut Interleaver) {
        let copy = interleaver.copy();
        let tables_max = usize::try_from(self.copy_spec.parallel).unwrap_or(usize::MAX);
        let is_active = |id, table: &CopyTable| table.is_open() || self.busy.contains(&id);
        let active = copy.tables().filter(|(id, table)| is_active(*id, table)).count();
        let next: Vec<(SchemaId, &CopyTable)> = copy
            .tables()
            .filter(|(id, table)| table.has_unread_rows() && !is_active(*id, table) && !copy.is_held(*id))
            .take(tables_max.saturating_sub(active))
            .collect();
        for (id, table) in next {
            self.busy.insert(id);
            self.find_bound(id, table);
        }
        for (id, high) in std::mem::take(&mut self.bounds) {
            self.read(id, high, interleaver);
        }
    }

    fn find_bound(&mut self, id: SchemaId, table: &CopyTable) {
        if table.schema().key.is_none() {
            self.bounds.push((id, None));
            return;
        }
        let schema = table.schema().clone();
        let low = table.cursor().cloned();
        let rows = table.chunk_rows(self.copy_spec.chunk_rows);
        let reader = self.reader();
        let thread_limit = self.copy_spec.max_threads_running;
        self.spawn(async move {
            let mut reader = reader.open().await?;
            reader.yield_to_load(thread_limit).await?;
            let bound = reader.bound(&schema, low.as_ref(), rows).await?;
            Ok(FinishedRead {
                table: id,
                reader,
                answer: ReadResult::Bound(bound),
            })
        });
    }

    /// Opens the chunk that ends at `high`. The chunk is read once all transactions that the stream has already passed are
    /// visible on the server.
    fn read(&mut self, id: SchemaId, high: Option<Key>, interleaver: &mut Interleaver) {
        let range = interleaver.open(id, high);
        let table = interleaver.copy().table(id).expect("it was open a moment ago");
        let visible = table.required_position(interleaver.processed());
        let schema = table.schema().clone();
        let retries = table.retries();
        let reader = self.reader();
        self.spawn(async move {
            tokio::time::sleep(RETRY_DELAY * retries).await;
            let mut reader = reader.open().await?;
            reader.wait_for(&visible).await?;
            let outcome = match schema.key {
                Some(_) => reader.read(&schema, &range, CHUNK_READ_MAX).await?,
                None => {
                    let is_locked = retries >= RETRIES_MAX / 2;
                    reader.read_keyless(&schema, KEYLESS_READ_MAX, is_locked).await?
                }
            };
            Ok(FinishedRead {
                table: id,
                reader,
                answer: ReadResult::Read(outcome),
            })
        });
    }

    /// Waits for the next task to end, or forever if none is running. If the task read a chunk, returns the result, even if the
    /// chunk has been discarded meanwhile. Otherwise returns `None`.
    ///
    /// # Errors
    /// A connection failed, or leads to a different server.
    pub async fn next(&mut self) -> Result<Option<(SchemaId, ReadOutcome)>, Error> {
        let Some(ended) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        // Tasks are cancelled only when `self` is dropped. A task's panic is propagated here.
        let done = match unwrap_join(ended) {
            Ok(done) => done,
            Err(FailedRead {
                error,
                explained_by: Some(position),
            }) => {
                // Leave the table marked as busy, so that no further chunk of it is read.
                self.doubts.push((position, *error));
                return Ok(None);
            }
            Err(failed) => return Err(*failed.error),
        };
        self.idle.push(done.reader);
        match done.answer {
            ReadResult::Bound(high) => {
                self.bounds.push((done.table, high));
                Ok(None)
            }
            ReadResult::Read(outcome) => {
                self.busy.remove(&done.table);
                Ok(Some((done.table, outcome)))
            }
        }
    }

    /// Records that the stream has reached `at` without a schema change.
    ///
    /// # Errors
    /// Returns an earlier read failure once it is clear that no schema change caused it.
    pub fn check_failed_reads(&mut self, at: &BinlogPosition) -> Result<(), Error> {
        match self.doubts.iter().position(|(position, _)| is_at_or_after(at, position)) {
            Some(index) => Err(self.doubts.swap_remove(index).1),
            None => Ok(()),
        }
    }

    fn spawn(&mut self, work: impl Future<Output = Result<FinishedRead, Error>> + Send + 'static) {
        let spec = self.spec.clone();
        self.running.spawn(async move {
            match work.await {
                Ok(done) => Ok(done),
                Err(error) => Err(FailedRead {
                    explained_by: binlog_end_after(&error, &spec).await,
                    error: Box::new(error),
                }),
            }
        });
    }

    fn reader(&mut self) -> LazyReader {
        match self.idle.pop() {
            Some(reader) => LazyReader::Open(Box::new(reader)),
            None => LazyReader::Closed {
                spec: self.spec.clone(),
                source_uuid: self.source_uuid.clone(),
            },
        }
    }
}

/// An open connection, or the parameters for opening one inside a task.
enum LazyReader {
    Open(Box<ChunkReader>),
    Closed { spec: DatabaseSpec, source_uuid: String },
}

impl LazyReader {
    async fn open(self) -> Result<ChunkReader, Error> {
        match self {
            Self::Open(reader) => Ok(*reader),
            Self::Closed { spec, source_uuid } => {
                let reader = ChunkReader::open(&spec).await?;
                check_server(reader.address(), reader.server_uuid(), &source_uuid)?;
                Ok(reader)
            }
        }
    }
}

/// Returns the current end of the binlog if the error is permanent, because a schema change before that position may explain the
/// error. Returns `None` for a transient error.
async fn binlog_end_after(error: &Error, spec: &DatabaseSpec) -> Option<BinlogPosition> {
    if error.disposition() != Disposition::Fatal {
        return None;
    }
    let mut session = session::connect(spec).await.ok()?;
    let end = binlog_end(&mut session).await.ok();
    session.close().await;
    end
}
