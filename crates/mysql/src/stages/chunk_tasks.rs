//! Reads chunks concurrently with the stream. Background tasks find the end of the next chunk and read the open chunk. Each task
//! has its own connection.
//!
//! Driven by `interleave_stage`. Only `peer_replication::copy` knows the state of a chunk; this module only tracks which tables
//! have a running task. Each table has one chunk at a time. The job limits the number of connections, and those that no other table
//! needs read parts of the same chunk. The tasks are owned by this module and end with it.

use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools;
use peer_flow::error::FlowError;
use peer_flow::join::unwrap_join;
use peer_replication::copy::{CopyState, CopyTable, ReadRows, chunk_parts};
use peer_replication::diagnostic::Disposition;
use peer_replication::job::CopySpec;
use peer_replication::stream::{BinlogPosition, Position, is_at_or_after};
use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::connector::Database;
use crate::error::Error;
use crate::source::binlog::positions::binlog_end;
use crate::source::chunks::chunk_reader::{ChunkReader, KeyRange, ReadOutcome};
use crate::source::chunks::scan::ScanRequest;
use crate::source::clearance::{Clearance, Withheld};
use crate::source::session::{self, check_server};
use crate::stages::interleaver::Interleaver;

/// Maximum bytes of a chunk when it is read. It may grow beyond this later, as the stream folds changes into it.
const CHUNK_READ_MAX: u64 = 8 << 20;
/// Pause before a table is read again after concurrent changes invalidated its chunk. It is multiplied by the number of retries.
const RETRY_DELAY: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);

/// The keys that delimit the next chunk of a table.
#[derive(Debug, Default)]
struct ChunkBounds {
    /// The upper keys of all parts but the last.
    inner: Vec<Key>,
    /// `None` if the chunk goes to the end of the table.
    high: Option<Key>,
}

#[derive(Debug)]
enum ReadResult {
    Bounds(ChunkBounds),
    /// With the time that the parts took together.
    Read(ReadOutcome, Duration),
    /// The server has refused a connection for a divided chunk.
    Refused,
}

#[derive(Debug)]
struct FinishedRead {
    table: SchemaId,
    /// Empty after a scan, which has its own connections.
    readers: Vec<ChunkReader>,
    answer: ReadResult,
}

#[derive(Debug)]
struct FailedRead {
    table: SchemaId,
    error: Box<Error>,
    /// The binlog position right after the failure. If a schema change caused the failure, that change appears before this
    /// position. `None` if a schema change cannot be the cause.
    explained_by: Option<BinlogPosition>,
}

#[derive(Debug)]
pub struct ChunkTasks {
    spec: Database,
    source_uuid: String,
    copy_spec: CopySpec,
    /// The tables that have a running task, each with the number of its chunk's parts. A table stays here from the search for a chunk's
    /// end until the read finishes, even if the chunk is discarded earlier.
    busy: BTreeMap<SchemaId, usize>,
    /// How long the parts of each table's last chunk took together.
    work: BTreeMap<SchemaId, Duration>,
    /// False once the server has refused a connection for a part.
    divides_chunks: bool,
    /// The chunks that are ready to be opened.
    bounds: Vec<(SchemaId, ChunkBounds)>,
    /// The view and the pieces of each open scan. Dropping a receiver ends the scan.
    scans: BTreeMap<SchemaId, mpsc::Receiver<ReadOutcome>>,
    idle: Vec<ChunkReader>,
    running: JoinSet<Result<FinishedRead, FailedRead>>,
    /// Failures that may have been caused by a schema change. A failure becomes an error if the stream reaches the failure's
    /// position without seeing a schema change.
    doubts: Vec<(BinlogPosition, Error)>,
    /// These tables are never queried, because even the error or the duration of a forged query can reveal a value.
    withheld: BTreeMap<TableName, Withheld>,
}

impl ChunkTasks {
    pub fn new(spec: Database, source_uuid: String) -> Self {
        Self {
            spec,
            source_uuid,
            copy_spec: CopySpec::default(),
            busy: BTreeMap::new(),
            work: BTreeMap::new(),
            divides_chunks: true,
            bounds: Vec::new(),
            scans: BTreeMap::new(),
            idle: Vec::new(),
            running: JoinSet::new(),
            doubts: Vec::new(),
            withheld: BTreeMap::new(),
        }
    }

    #[must_use]
    pub(crate) fn with_copy_spec(self, copy_spec: CopySpec) -> Self {
        Self { copy_spec, ..self }
    }

    #[must_use]
    pub(crate) fn with_clearance(self, clearance: &Clearance) -> Self {
        Self {
            withheld: clearance.withheld().clone(),
            ..self
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Closes the connections that no task is using.
    pub(crate) fn close_idle(&mut self) {
        for reader in self.idle.drain(..) {
            tokio::spawn(reader.close());
        }
    }

    /// Advances the copy. Starts searching for the end of each table's next chunk, and opens and reads the chunks whose end is
    /// known. Call it only between transactions.
    pub fn start(&mut self, interleaver: &mut Interleaver) {
        let copy = interleaver.copy();
        let connections = usize::try_from(self.copy_spec.parallel).unwrap_or(usize::MAX);
        let is_active = |id, table: &CopyTable| table.is_open() || self.busy.contains_key(&id);
        let active: Vec<_> = copy.tables().filter(|(id, table)| is_active(*id, table)).collect();
        let in_use = active.iter().map(|(id, _)| self.busy.get(id).copied().unwrap_or(1)).sum();
        let mut vacant = connections.saturating_sub(in_use);
        // One scan runs at a time, because it needs four connections. The tables of a cycle must begin together.
        let mut is_scanning = active.iter().any(|(_, table)| table.needs_scan());
        let mut starting = Vec::new();
        for (id, table) in copy.tables().filter(|(_, table)| table.has_unread_rows()) {
            let has_room = table.keeps_restarting() || vacant > 0 && !(is_scanning && table.needs_scan());
            if has_room && !is_active(id, table) && !copy.is_held(id) {
                vacant = vacant.saturating_sub(1);
                is_scanning |= table.needs_scan();
                starting.push((id, table));
            }
        }
        for (id, table) in starting {
            let rows = table.chunk_rows(self.copy_spec.chunk_rows);
            let work = self.work.remove(&id).filter(|_| self.divides_chunks && !table.needs_scan());
            let parts = chunk_parts(rows, work.unwrap_or_default(), vacant + 1);
            vacant -= parts - 1;
            self.busy.insert(id, parts);
            self.find_bounds(id, table, parts, rows / parts as u64);
        }
        let bounded: Vec<SchemaId> = self.bounds.iter().map(|(id, _)| *id).collect();
        let is_ready = |other: &SchemaId| bounded.contains(other) || copy.table(*other).is_some_and(CopyTable::is_open);
        let is_due = |(id, _): &mut (SchemaId, _)| copy.scanned_together(*id).iter().all(is_ready);
        for (id, bounds) in self.bounds.extract_if(.., is_due).collect::<Vec<_>>() {
            self.read(id, bounds, interleaver);
        }
    }

    fn find_bounds(&mut self, id: SchemaId, table: &CopyTable, parts: usize, part_rows: u64) {
        if let Some(error) = self.withheld.get(&table.schema().name).map(Withheld::error) {
            return self.spawn(id, std::future::ready(Err(error)));
        }
        let schema = (!table.is_read_whole()).then(|| table.schema().clone());
        let low = table.cursor().cloned();
        let delay = RETRY_DELAY.saturating_mul(table.retries()).min(RETRY_DELAY_MAX);
        let reader = self.reader();
        let thread_limit = self.copy_spec.max_threads_running;
        self.spawn(id, async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            let mut reader = reader.open().await?;
            reader.yield_to_load(thread_limit).await?;
            let mut bounds = ChunkBounds::default();
            if let Some(schema) = schema {
                bounds.high = reader.bound(&schema, low.as_ref(), part_rows).await?;
                while let Some(end) = bounds.high.take_if(|_| bounds.inner.len() + 1 < parts) {
                    bounds.high = reader.bound(&schema, Some(&end), part_rows).await?;
                    bounds.inner.push(end);
                }
                // The last chunk is not divided, because it reads the table's counter, which must follow the high mark.
                bounds.high = bounds.high.or_else(|| bounds.inner.pop());
            }
            Ok((vec![reader], ReadResult::Bounds(bounds)))
        });
    }

    /// Opens the chunk. The chunk is read once all transactions that the stream has already passed are
    /// visible on the server.
    fn read(&mut self, id: SchemaId, bounds: ChunkBounds, interleaver: &mut Interleaver) {
        let is_read_whole = interleaver.copy().table(id).is_some_and(CopyTable::is_read_whole);
        let range = interleaver.open(id, bounds.high.filter(|_| !is_read_whole));
        let table = interleaver.copy().table(id).expect("it was open a moment ago");
        let after = table.required_position(interleaver.processed());
        let schema = table.schema().clone();
        if table.needs_scan() {
            let is_locked = table.needs_lock() || !interleaver.copy().scanned_together(id).is_empty();
            let request = ScanRequest {
                source: self.spec.clone(),
                source_uuid: self.source_uuid.clone(),
                table: schema,
                range,
                after,
                locked_tables: if is_locked {
                    interleaver.copy().with_ancestors(id)
                } else {
                    Vec::new()
                },
            };
            let (sender, receiver) = mpsc::channel(1);
            self.scans.insert(id, receiver);
            // If the chunk is still open when the scan ends, rows are missing.
            return self.spawn(id, async move {
                Box::pin(request.run(sender)).await?;
                Ok((Vec::new(), ReadResult::Read(ReadOutcome::Discarded, Duration::ZERO)))
            });
        }
        let bytes_max = CHUNK_READ_MAX / (bounds.inner.len() as u64 + 1);
        let keys = [range.low]
            .into_iter()
            .chain(bounds.inner.into_iter().map(Some))
            .chain([range.high]);
        let parts: Vec<_> = keys
            .tuple_windows()
            .map(|(low, high)| {
                read_part(
                    self.reader(),
                    schema.clone(),
                    KeyRange { low, high },
                    after.clone(),
                    bytes_max,
                )
            })
            .collect();
        let is_divided = parts.len() > 1;
        self.spawn(id, async move {
            let tasks = parts
                .into_iter()
                .map(|part| AbortOnDropHandle::new(tokio::spawn(part.in_current_span())));
            let parts: Result<Vec<_>, Error> = join_all(tasks).await.into_iter().map(unwrap_join).collect();
            if is_divided && parts.as_ref().is_err_and(Error::is_connection_limit) {
                return Ok((Vec::new(), ReadResult::Refused));
            }
            let (readers, outcomes) = parts?.into_iter().unzip();
            Ok((readers, combine(outcomes)))
        });
    }

    /// Waits for the next task to end or a scan to deliver what its table awaits, or forever if none is running. Pieces are returned
    /// only if `takes_pieces`. If the task read a chunk, returns the result, even if the chunk has been discarded meanwhile.
    /// Otherwise returns `None`. Cancel-safe.
    ///
    /// # Errors
    /// A connection failed or leads to a different server, or a scan that cannot resume was interrupted. The next stream resets
    /// that table.
    pub async fn next(&mut self, copy: &CopyState, takes_pieces: bool) -> Result<Option<(SchemaId, ReadOutcome)>, FlowError> {
        self.scans.retain(|id, _| copy.table(*id).is_some_and(CopyTable::is_open));
        let scans = &mut self.scans;
        let delivered = std::future::poll_fn(|context| {
            let is_awaited = |table: &CopyTable| table.needs_view() || takes_pieces && table.needs_piece();
            for (id, scan) in scans.iter_mut().filter(|(id, _)| copy.table(**id).is_some_and(is_awaited)) {
                if let Poll::Ready(Some(outcome)) = scan.poll_recv(context) {
                    return Poll::Ready((*id, outcome));
                }
            }
            Poll::Pending
        });
        // Tasks are cancelled only when `self` is dropped. A task's panic is propagated here.
        let ended = tokio::select! {
            delivered = delivered => return Ok(Some(delivered)),
            Some(ended) = self.running.join_next() => unwrap_join(ended),
        };
        let can_resume = |id| !copy.table(id).is_some_and(CopyTable::is_partly_emitted);
        let done = match ended {
            Ok(done) if can_resume(done.table) => done,
            Ok(_) => {
                return Err(FlowError::interrupted(
                    "the read of a table without a key gave way to another session, and must begin again",
                ));
            }
            Err(FailedRead {
                table,
                error,
                explained_by: Some(position),
            }) if can_resume(table) => {
                // Leave the table marked as busy, so that no further chunk of it is read.
                self.doubts.push((position, *error));
                return Ok(Some((table, ReadOutcome::Discarded)));
            }
            Err(failed) => return Err((*failed.error).into()),
        };
        self.idle.extend(done.readers);
        match done.answer {
            ReadResult::Bounds(bounds) => {
                self.bounds.push((done.table, bounds));
                Ok(None)
            }
            ReadResult::Read(outcome, work) => {
                self.work.insert(done.table, work);
                self.busy.remove(&done.table);
                Ok(Some((done.table, outcome)))
            }
            ReadResult::Refused => {
                self.divides_chunks = false;
                self.busy.remove(&done.table);
                Ok(Some((done.table, ReadOutcome::Discarded)))
            }
        }
    }

    /// Records that the stream has reached `at` without a schema change.
    ///
    /// # Errors
    /// Returns an earlier read failure once it is clear that no schema change caused it.
    pub(crate) fn check_failed_reads(&mut self, at: &BinlogPosition) -> Result<(), Error> {
        match self.doubts.iter().position(|(position, _)| is_at_or_after(at, position)) {
            Some(index) => Err(self.doubts.swap_remove(index).1),
            None => Ok(()),
        }
    }

    fn spawn(
        &mut self,
        table: SchemaId,
        work: impl Future<Output = Result<(Vec<ChunkReader>, ReadResult), Error>> + Send + 'static,
    ) {
        let spec = self.spec.clone();
        let work = work.in_current_span();
        self.running.spawn(async move {
            match work.await {
                Ok((readers, answer)) => Ok(FinishedRead { table, readers, answer }),
                Err(error) => Err(FailedRead {
                    table,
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

async fn read_part(
    reader: LazyReader,
    table: SourceTable,
    range: KeyRange,
    after: Position,
    bytes_max: u64,
) -> Result<(ChunkReader, ReadOutcome), Error> {
    let mut reader = reader.open().await?;
    reader.wait_for(&after).await?;
    let outcome = reader.read(&table, &range, bytes_max).await?;
    Ok((reader, outcome))
}

/// Returns the outcome of a chunk from those of its parts, in key order. The parts have different snapshots, which the fold allows
/// because it treats each key separately (docs/algorithms/copy.md#invariant).
fn combine(parts: Vec<ReadOutcome>) -> ReadResult {
    let mut chunk = ReadRows::default();
    let mut work = Duration::ZERO;
    for (at, part) in parts.into_iter().enumerate() {
        let ReadOutcome::Rows(part) = part else {
            return ReadResult::Read(part, Duration::ZERO);
        };
        work += part.took;
        chunk.took = chunk.took.max(part.took);
        chunk.rows.extend(part.rows);
        chunk.next_number = part.next_number;
        if at == 0 || is_at_or_after(&part.high_mark, &chunk.high_mark) {
            chunk.high_mark = part.high_mark;
        }
    }
    ReadResult::Read(ReadOutcome::Rows(chunk), work)
}

/// An open connection, or the parameters for opening one inside a task.
enum LazyReader {
    Open(Box<ChunkReader>),
    Closed { spec: Database, source_uuid: String },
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
async fn binlog_end_after(error: &Error, spec: &Database) -> Option<BinlogPosition> {
    if error.disposition() != Disposition::Fatal {
        return None;
    }
    let mut session = session::connect(spec).await.ok()?;
    let end = binlog_end(&mut session).await.ok();
    session.close().await;
    end
}
