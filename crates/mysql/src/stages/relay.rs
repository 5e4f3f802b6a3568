//! The relay log of a job: records the source's binlog independently of the stream, and replays the parts that the source has
//! purged.
//!
//! `actors::binlog_watch` records the log even while the job is not running, and `source_flow` replays it. They share nothing but
//! the files.

use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_flow::disk::{FRAME_BYTES, RelayLog, RelaySegment, SegmentFile};
use peer_flow::error::FlowError;
use peer_replication::job::database::address;
use peer_replication::stream::TransactionSet;
use tokio::sync::mpsc;
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::connector::Database;
use crate::error::Error;
use crate::flavor::Flavor;
use crate::source::binlog::delivery::{Delivery, DeliveryReceiver};
use crate::source::binlog::dump_connection::ReaderOptions;
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::extent;
use crate::source::binlog::history::{self, LoggedHistory};
use crate::source::binlog::recording::{DumpPlayer, unreadable};
use crate::source::binlog::router::Interest;
use crate::source::binlog::subscription::ReplayedEvents;
use crate::source::session::{self, check_server};
use crate::stages::shared_source::SharedSources;

/// Maximum segment size in bytes, reduced to an eighth of the log's limit if that is smaller. Only whole segments are
/// deleted, and each segment begins with a binlog dump of its own, which then merges with that of the jobs.
const SEGMENT_BYTES: u64 = 64 << 20;
/// Interval at which recorded events are synced to disk.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Generous estimates of the disk space needed per frame and per index, in addition to the recorded binlog bytes.
const FRAME_OVERHEAD: u64 = 64;
const INDEX_BYTES: u64 = 16 << 10;
/// Number of replayed events queued for the reader. It is small because a single event may hold a very large row.
const EVENTS_AHEAD: usize = 4;

/// Returns the transactions in `applied`, plus the unbroken run of later transactions in the relay log. Segments recorded from
/// other servers are ignored, because a binlog position is valid only on its own server.
///
/// # Errors
/// The relay log cannot be read.
pub fn coverage(log: &RelayLog, server_uuid: &str, applied: &TransactionSet) -> Result<TransactionSet, Error> {
    let mut reached = applied.clone();
    for segment in segments(log)? {
        if follows(&segment, server_uuid, &reached) {
            reached.union(&segment.gtids);
        }
    }
    Ok(reached)
}

fn segments(log: &RelayLog) -> Result<Vec<RelaySegment>, Error> {
    block_in_place(|| log.segments()).map_err(|error| {
        Error::unsuitable(
            "the job's relay log",
            error.to_string(),
            "a relay log that this version of peer can read",
            "move the folder of that file out of data_dir; the job then needs the source's own binary log",
        )
    })
}

/// Checks that the source's history still matches the transactions that the relay log recorded after `applied`.
pub(crate) async fn verify(log: &RelayLog, history: &LoggedHistory, applied: &TransactionSet) -> Result<(), Error> {
    let is_needed =
        |segment: &RelaySegment| segment.server_uuid == history.extent.server_uuid && !segment.gtids.is_subset_of(applied);
    match segments(log)?.into_iter().rfind(is_needed) {
        Some(last) if !last.gtids.is_subset_of(&history.extent.executed) => Err(history::changed(
            &address(&history.database),
            "it lacks transactions that are in the job's relay log",
        )),
        Some(last) => history.verify(&last.fingerprint).await,
        None => Ok(()),
    }
}

fn follows(segment: &RelaySegment, server_uuid: &str, received: &TransactionSet) -> bool {
    segment.server_uuid == server_uuid && segment.from.is_subset_of(received) && !segment.gtids.is_subset_of(received)
}

/// Deletes the segments that the target has applied (`options.from`), and records one more segment. Returns false if
/// recording stopped because the log is full.
///
/// # Errors
/// The source or the disk failed. The committed part of the segment is kept.
pub fn record<'a>(
    log: &'a RelayLog,
    bytes_max: u64,
    sources: &'a SharedSources,
    database: &'a Database,
    options: ReaderOptions,
) -> BoxFuture<'a, Result<bool, FlowError>> {
    Box::pin(async move {
        let history = LoggedHistory {
            database: database.clone(),
            flavor: Flavor::default(),
            reader: options.clone(),
            extent: extent::read(database, &options.from).await?,
        };
        verify(log, &history, &options.from).await?;
        let server_uuid = history.extent.server_uuid;
        let old = segments(log)?;
        let from = coverage(log, &server_uuid, &options.from)?;
        let segment = RelaySegment {
            number: old.last().map_or(1, |last| last.number + 1),
            server_uuid,
            from,
            ..RelaySegment::default()
        };
        // Write the new segment's index before deleting the old segments, so that at least one index always exists. After a restart,
        // the job's position is read from the oldest index.
        let file = block_in_place(|| log.create(&segment))?;
        block_in_place(|| reclaim_space(log, &old, &options.from));
        let room = bytes_max.saturating_sub(block_in_place(|| log.disk_bytes()) + INDEX_BYTES);
        let session = session::connect(database).await?;
        check_server(session.address(), session.server_uuid(), &segment.server_uuid)?;
        let source = sources.join(database, &session, session.flavor().gtid_form());
        session.close().await;
        let dump = source.dumps().subscribe(segment.from.clone(), Interest::Bytes).await?;
        tokio::select! {
            written = write_segment(dump, file, segment, SEGMENT_BYTES.min(bytes_max / 8), room) => written,
            error = source.failed() => Err(error.into()),
        }
    })
}

fn reclaim_space(log: &RelayLog, segments: &[RelaySegment], applied: &TransactionSet) {
    for segment in segments {
        if segment.gtids.is_subset_of(applied) {
            log.remove(segment);
        } else if let Err(error) = log.trim(segment) {
            warn!(%error, "cannot free the unused end of a relay log segment");
        }
    }
}

/// Writes a dump until a transaction ends after `segment_bytes`. Returns false if it needs more than `room` bytes on disk.
async fn write_segment(
    mut dump: DeliveryReceiver,
    mut file: SegmentFile,
    mut segment: RelaySegment,
    segment_bytes: u64,
    room: u64,
) -> Result<bool, FlowError> {
    let mut pending = Vec::new();
    let mut received = 0;
    let mut written = 0;
    let mut committed = (Instant::now(), 0);
    loop {
        let is_over = match timeout(COMMIT_INTERVAL, dump.recv()).await {
            Err(_) => false,
            Ok(Some(Delivery::Bytes(bytes))) => {
                received += bytes.len() as u64;
                pending.extend(bytes);
                false
            }
            Ok(Some(Delivery::Ended(gtid, commit_us))) => {
                segment.gtids.add(&gtid);
                segment.fingerprint.record(&gtid, commit_us);
                segment.bytes = received;
                received >= segment_bytes
            }
            Ok(Some(Delivery::Failed(error))) => return Err((*error).into()),
            // The next segment continues on a dump of its own.
            Ok(Some(Delivery::Detached(_) | Delivery::Entry(_)) | None) => true,
        };
        let total = written + pending.len() as u64 + pending.len().div_ceil(FRAME_BYTES) as u64 * FRAME_OVERHEAD;
        if total > room {
            return Ok(false);
        }
        let is_due = is_over || segment.bytes > committed.1 && committed.0.elapsed() >= COMMIT_INTERVAL;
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

/// Returns the events after `from` that the source has purged. The background task ends when the receiver is dropped.
pub(crate) fn replay(log: RelayLog, database: Database, from: TransactionSet) -> ReplayedEvents {
    let (out, events) = mpsc::channel(EVENTS_AHEAD);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = out.closed() => {}
            last = play(&log, &database, from, &out) => drop(out.send(last).await),
        }
    });
    events
}

async fn play(
    log: &RelayLog,
    database: &Database,
    mut from: TransactionSet,
    out: &mpsc::Sender<Result<FeedItem, Error>>,
) -> Result<FeedItem, Error> {
    loop {
        let source = extent::read(database, &from).await?;
        if source.purged.is_subset_of(&from) {
            return Ok(FeedItem::End);
        }
        let next = segments(log)?
            .into_iter()
            .find(|segment| follows(segment, &source.server_uuid, &from));
        let segment = next.ok_or_else(|| unreadable(format!("it lacks {}", source.purged.subtract(&from))))?;
        let mut file = block_in_place(|| log.open(&segment)).map_err(unreadable)?;
        let mut player = DumpPlayer::new(&mut from);
        while let Some(bytes) = block_in_place(|| file.read(&segment)).map_err(unreadable)? {
            player.push(&bytes);
            while let Some(event) = player.pop()? {
                out.send(Ok(event)).await.map_err(unreadable)?;
            }
        }
        if !segment.gtids.is_subset_of(&from) {
            return Err(unreadable(format!(
                "segment {} is shorter than its index indicates",
                segment.number
            )));
        }
    }
}
