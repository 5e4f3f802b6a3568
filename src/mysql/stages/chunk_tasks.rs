//! Reads chunks beside the stream: looks for the end of the next one, and reads the one that is open, each in a task with a connection.
//!
//! Driven by `merge_stage`. What state a chunk is in is known to `core::copy` alone; here is only noted which tables a task is busy with. At most as
//! many tables as the job says are read at once, each with one chunk, on as many connections; the tasks are owned here and end with it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::core::copy::copy_state::is_at_or_after;
use crate::core::copy::row_bag::KEYLESS_READ_MAX;
use crate::core::copy::table_copy::CopyTable;
use crate::core::disposition::Disposition;
use crate::core::job::spec::{DatabaseSpec, SnapshotSpec};
use crate::core::row::change::Key;
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::table::schema::SchemaId;
use crate::flow::join::joined;
use crate::mysql::error::Error;
use crate::mysql::source::chunks::chunk_reader::{ChunkReader, ReadOutcome, Waited, binlog_end, check_server};
use crate::mysql::source::session;
use crate::mysql::stages::chunk_errors::RETRIES_MAX;
use crate::mysql::stages::merger::Merger;

/// Maximum bytes of a chunk when it is read. It may grow beyond this later, as the stream folds changes into it.
const CHUNK_READ_MAX: u64 = 8 << 20;
/// How many waits of 10 s the server gets to make logged transactions visible, before the flow is retried.
const WAITS_MAX: u32 = 6;
/// Pause before a table is read again after concurrent changes invalidated its chunk. It is multiplied by the number of retries.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
enum ReadAnswer {
    /// The upper key of the next chunk. `None` if it goes to the end of the table.
    Bound(Option<Key>),
    Read(ReadOutcome),
}

#[derive(Debug)]
struct FinishedRead {
    table: SchemaId,
    reader: ChunkReader,
    answer: ReadAnswer,
}

#[derive(Debug)]
struct FailedRead {
    error: Box<Error>,
    /// The end of the binlog after the failure: a schema change that explains it must lie before this. `None` if no schema change
    /// can.
    explained_by: Option<BinlogPosition>,
}

#[derive(Debug)]
pub struct ChunkTasks {
    spec: DatabaseSpec,
    source_uuid: String,
    snapshot: SnapshotSpec,
    /// Tables from the search for a chunk's end until the read has ended, even if the chunk is discarded before.
    busy: BTreeSet<SchemaId>,
    /// Upper keys that were found, of chunks that are to be opened.
    bounds: Vec<(SchemaId, Option<Key>)>,
    idle: Vec<ChunkReader>,
    running: JoinSet<Result<FinishedRead, FailedRead>>,
    /// Failures that a schema change may explain. Each becomes an error if the stream reaches its position without one.
    doubts: Vec<(BinlogPosition, Error)>,
}

impl ChunkTasks {
    pub fn new(spec: DatabaseSpec, source_uuid: String) -> Self {
        Self {
            spec,
            source_uuid,
            snapshot: SnapshotSpec::default(),
            busy: BTreeSet::new(),
            bounds: Vec::new(),
            idle: Vec::new(),
            running: JoinSet::new(),
            doubts: Vec::new(),
        }
    }

    #[must_use]
    pub fn reading_as(self, snapshot: SnapshotSpec) -> Self {
        Self { snapshot, ..self }
    }

    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Advances the copy: searches for the end of the next chunks, and opens and reads those whose end was found. Call it only
    /// between two transactions.
    pub fn start(&mut self, merger: &mut Merger) {
        let copy = merger.copy();
        let tables_max = usize::try_from(self.snapshot.parallel).unwrap_or(usize::MAX);
        let is_active = |id, table: &CopyTable| table.is_open() || self.busy.contains(&id);
        let active = copy.tables().filter(|(id, table)| is_active(*id, table)).count();
        let next: Vec<(SchemaId, &CopyTable)> = copy
            .tables()
            .filter(|(id, table)| !table.is_done() && !is_active(*id, table) && !copy.is_held(*id))
            .take(tables_max.saturating_sub(active))
            .collect();
        for (id, table) in next {
            self.busy.insert(id);
            self.find_bound(id, table);
        }
        for (id, high) in std::mem::take(&mut self.bounds) {
            self.read(id, high, merger);
        }
    }

    fn find_bound(&mut self, id: SchemaId, table: &CopyTable) {
        if table.schema().key.is_none() {
            self.bounds.push((id, None));
            return;
        }
        let (schema, low, rows) = (
            table.schema().clone(),
            table.cursor().cloned(),
            table.chunk_rows(self.snapshot.chunk_rows),
        );
        let reader = self.reader();
        self.spawn(async move {
            let mut reader = reader.open().await?;
            let bound = reader.bound(&schema, low.as_ref(), rows).await?;
            Ok(FinishedRead {
                table: id,
                reader,
                answer: ReadAnswer::Bound(bound),
            })
        });
    }

    /// Opens the chunk up to `high`, and reads it once the server shows all transactions that the stream has already passed.
    fn read(&mut self, id: SchemaId, high: Option<Key>, merger: &mut Merger) {
        let range = merger.open(id, high);
        let table = merger.copy().table(id).expect("it was open a moment ago");
        let visible = table.visible_first(merger.merged());
        let (schema, retries) = (table.schema().clone(), table.retries());
        let reader = self.reader();
        self.spawn(async move {
            tokio::time::sleep(RETRY_PAUSE * retries).await;
            let mut reader = reader.open().await?;
            wait_until_visible(&mut reader, &visible).await?;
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
                answer: ReadAnswer::Read(outcome),
            })
        });
    }

    /// Waits for the next task to end, for ever while none runs. Returns what came of reading a chunk, which may have been discarded meanwhile.
    ///
    /// # Errors
    /// A connection failed, or shows another server.
    pub async fn next(&mut self) -> Result<Option<(SchemaId, ReadOutcome)>, Error> {
        let Some(ended) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        // A task is only cancelled when this is dropped; a panic in one is a panic here.
        let done = match joined(ended) {
            Ok(done) => done,
            Err(FailedRead {
                error,
                explained_by: Some(position),
            }) => {
                // The table stays busy: nothing more is read of it.
                self.doubts.push((position, *error));
                return Ok(None);
            }
            Err(failed) => return Err(*failed.error),
        };
        self.idle.push(done.reader);
        match done.answer {
            ReadAnswer::Bound(high) => {
                self.bounds.push((done.table, high));
                Ok(None)
            }
            ReadAnswer::Read(outcome) => {
                self.busy.remove(&done.table);
                Ok(Some((done.table, outcome)))
            }
        }
    }

    /// The stream has come to `at` without a schema change.
    ///
    /// # Errors
    /// A failure that nothing explains any more.
    pub fn settle_doubts(&mut self, at: &BinlogPosition) -> Result<(), Error> {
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

/// A connection, or what is needed to make one inside a task.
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

async fn wait_until_visible(reader: &mut ChunkReader, visible: &Position) -> Result<(), Error> {
    for _ in 0..WAITS_MAX {
        if reader.wait_for(visible).await? == Waited::Visible {
            return Ok(());
        }
    }
    Err(Error::TimedOut {
        address: reader.address().to_owned(),
        operation: "the wait for transactions that the stream already showed",
        limit: Duration::from_secs(60),
    })
}

/// Returns the end of the binlog after a failure that the same read would meet again; `None` if another try may succeed.
async fn binlog_end_after(error: &Error, spec: &DatabaseSpec) -> Option<BinlogPosition> {
    if error.disposition() != Disposition::Fatal {
        return None;
    }
    let mut session = session::connect(spec).await.ok()?;
    let end = binlog_end(&mut session).await.ok();
    session.close().await;
    end
}
