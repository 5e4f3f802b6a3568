//! The relay log of a job: records the source's binlog beside the stream, and plays it back where the source has purged it.
//!
//! `actors::binlog_watch` records, whether or not the job runs; `source_flow` plays back. They share nothing but the files.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::block_in_place;
use tokio::time::Instant;

use crate::core::job::spec::DatabaseSpec;
use crate::core::placement::reach::address;
use crate::core::stream::gtid_set::GtidSet;
use crate::flow::error::FlowError;
use crate::mysql::error::Error;
use crate::mysql::source::binlog::extent;
use crate::mysql::source::binlog::history::{self, LoggedHistory};
use crate::mysql::source::binlog::reader::{ReaderOptions, ReplayedEvents, open_dump};
use crate::mysql::source::binlog::recording::{DumpPlayer, DumpRecorder, Replayed, unreadable};
use crate::store::relay_log::{FRAME_BYTES, RelayLog, RelaySegment};

/// Bytes after which a segment ends, or an eighth of the limit. Only whole segments are deleted, and each one is a new dump.
const SEGMENT_BYTES: u64 = 64 << 20;
/// How often what was recorded is made durable.
const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// What a frame and an index need on the disk beside the dump's own bytes, generously.
const FRAME_OVERHEAD: u64 = 64;
const INDEX_BYTES: u64 = 16 << 10;
/// Events that wait for the reader. One may be as large as a row.
const EVENTS_AHEAD: usize = 4;

/// Returns `applied` plus all transactions that follow it in the relay log without a gap. Segments of other servers do not count,
/// because a binlog position is valid only on its own server.
pub(crate) fn reach(log: &RelayLog, server_uuid: &str, applied: &GtidSet) -> GtidSet {
    let mut reached = applied.clone();
    for segment in block_in_place(|| log.segments()) {
        if follows(&segment, server_uuid, &reached) {
            reached.union(&segment.gtids);
        }
    }
    reached
}

/// Checks that the source still has the history that was recorded after `applied`.
pub(crate) async fn verify(log: &RelayLog, history: &LoggedHistory<'_>, applied: &GtidSet) -> Result<(), Error> {
    let is_needed =
        |segment: &RelaySegment| segment.server_uuid == history.extent.server_uuid && !segment.gtids.is_subset_of(applied);
    match block_in_place(|| log.segments()).into_iter().rfind(is_needed) {
        Some(last) if !last.gtids.is_subset_of(&history.extent.executed) => Err(history::changed(
            &address(history.database),
            "it lacks transactions of the job's relay log",
        )),
        Some(last) => history.verify(&last.fingerprint).await,
        None => Ok(()),
    }
}

fn follows(segment: &RelaySegment, server_uuid: &str, received: &GtidSet) -> bool {
    segment.server_uuid == server_uuid && segment.from.is_subset_of(received) && !segment.gtids.is_subset_of(received)
}

/// Deletes what the target has, which is `options.from`, and records one more segment. Returns false if it stopped because the log is full.
///
/// # Errors
/// The source or the disk failed. What was committed of the segment stays.
pub(crate) async fn record(
    log: &RelayLog,
    bytes_max: u64,
    database: &DatabaseSpec,
    mut options: ReaderOptions,
) -> Result<bool, FlowError> {
    let history = LoggedHistory {
        database,
        reader: options.clone(),
        extent: extent::read(database).await?,
    };
    verify(log, &history, &options.from).await?;
    let server_uuid = history.extent.server_uuid;
    let (old, from) = (block_in_place(|| log.segments()), reach(log, &server_uuid, &options.from));
    let mut segment = RelaySegment {
        number: old.last().map_or(1, |last| last.number + 1),
        server_uuid,
        from,
        ..RelaySegment::default()
    };
    // The new index is written before old ones are deleted: after a restart, the oldest index gives the job's position.
    let mut file = block_in_place(|| log.create(&segment))?;
    block_in_place(|| {
        old.iter()
            .filter(|old| old.gtids.is_subset_of(&options.from))
            .for_each(|old| log.remove(old))
    });
    let room = bytes_max.saturating_sub(block_in_place(|| log.disk_bytes()) + INDEX_BYTES);
    options.from = segment.from.clone();
    let mut recorder = DumpRecorder::open(database, &options).await?;
    let (mut pending, mut written, mut committed) = (Vec::new(), 0, (Instant::now(), 0));
    loop {
        if let Some(((gtid, commit_us), end)) = recorder.receive(&mut pending).await? {
            segment.gtids.add(&gtid);
            segment.fingerprint.record(&gtid, commit_us);
            segment.bytes = end;
        }
        let total = written + pending.len() as u64 + pending.len().div_ceil(FRAME_BYTES) as u64 * FRAME_OVERHEAD;
        if total > room {
            return Ok(false);
        }
        let is_over = recorder.is_between() && total >= SEGMENT_BYTES.min(bytes_max / 8);
        let is_due = is_over || segment.bytes > committed.1 && committed.0.elapsed() >= COMMIT_EVERY;
        if is_due || pending.len() >= FRAME_BYTES {
            block_in_place(|| file.append(&std::mem::take(&mut pending)))?;
            written = total;
        }
        if is_due {
            block_in_place(|| file.commit(&segment))?;
            committed = (Instant::now(), segment.bytes);
        }
        if is_over {
            return Ok(true);
        }
    }
}

/// Returns the events after `options.from`: from the relay log as long as the source has purged them, then from the source. The
/// task ends when the receiver is dropped.
pub(crate) fn replay(log: RelayLog, database: DatabaseSpec, options: ReaderOptions) -> ReplayedEvents {
    let (out, events) = mpsc::channel(EVENTS_AHEAD);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = out.closed() => {}
            last = play(&log, &database, options, &out) => drop(out.send(last).await),
        }
    });
    events
}

async fn play(
    log: &RelayLog,
    database: &DatabaseSpec,
    mut options: ReaderOptions,
    out: &mpsc::Sender<Result<Replayed, Error>>,
) -> Result<Replayed, Error> {
    loop {
        let source = extent::read(database).await?;
        if source.purged.is_subset_of(&options.from) {
            return Ok(Replayed::Live(Box::new(open_dump(database, &options).await?)));
        }
        let next = block_in_place(|| log.segments())
            .into_iter()
            .find(|segment| follows(segment, &source.server_uuid, &options.from));
        let segment = next.ok_or_else(|| unreadable(format!("it lacks {}", source.purged.subtract(&options.from))))?;
        let mut file = block_in_place(|| log.open(&segment)).map_err(unreadable)?;
        let mut player = DumpPlayer::new(&mut options.from);
        while let Some(bytes) = block_in_place(|| file.read(&segment)).map_err(unreadable)? {
            player.push(&bytes);
            while let Some(event) = player.pop()? {
                out.send(Ok(Replayed::Event(event))).await.map_err(unreadable)?;
            }
        }
        if !segment.gtids.is_subset_of(&options.from) {
            return Err(unreadable(format!("segment {} has less than its index says", segment.number)));
        }
    }
}
