//! One exchange of job records with one peer: a push of what changed, or a comparison that repairs both tables.
//!
//! `table_exchange` starts comparisons, and the job table starts pushes. The remote side runs `serve`, which `actors::incoming`
//! calls for each table sync stream. This module treats records as bytes; `SharedJobTable` parses and merges them. Merging is
//! idempotent and commutative, so repeated, lost and reordered exchanges do no harm.
//!
//! In a comparison, A sends `Root`, and B replies `Done` if the tables are equal, or else `Hashes`. A then sends `Want`,
//! `Records`…, `Done`, and B replies `Records`…, `Done`. In a push, A sends `Records`…, `Done`, and B replies `Done`. Apart from
//! keepalives of a few bytes, only one side sends at a time, so flow control cannot deadlock. Long lists of hashes and names are
//! split, so the message size does not limit the table size.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::{JobName, NodeId};
use tokio::time::timeout;

use crate::transport::accept::IncomingStream;
use crate::transport::endpoint::Endpoint;
use crate::transport::links::Destination;
use crate::transport::message::{StreamKind, TableSync};
use crate::transport::stream::Stream;

/// Maximum size of one record. Submitting a larger one fails, and a larger one from another peer is skipped and reported.
pub const RECORD_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of job names in one table, including purged jobs. It bounds the memory that a faulty peer can make this peer
/// use (about 200 MB of names and hashes). The value is an estimate, far above what operators and scripts submit.
pub const RECORDS_MAX: usize = 1_000_000;
/// Maximum number of job names in one message. With their hashes, that is about 1.3 MB.
const NAMES_PER_MESSAGE: usize = 10_000;
/// Number of records serialized at a time. It bounds the memory needed to send a large table.
const RECORDS_PER_BATCH: usize = 500;
/// Maximum number of peers that are pushed to concurrently.
pub const FAN_OUT_MAX: usize = 16;
/// Target size of a message of records. Even with one maximum-size record added, it is far below the 16 MiB limit of a data
/// frame.
const MESSAGE_BYTES: usize = 2 * 1024 * 1024;
/// Timeout for one message, including the time that the other peer spends merging.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

const _: () = assert!(MESSAGE_BYTES + RECORD_BYTES_MAX < peer_replication::wire::DATA_BYTES_MAX);

/// The interface that the table exchange needs from the job table.
pub trait SharedJobTable: Send + Sync {
    fn root_hash(&self) -> String;
    fn hashes(&self) -> Vec<(JobName, String)>;
    /// Returns the serialized records with these names. Unknown names are skipped.
    fn records(&self, names: &[JobName]) -> Vec<Vec<u8>>;
    /// Merges records into the table and waits until they are durable. Returns the records that were rejected.
    fn merge(&self, records: Vec<Vec<u8>>) -> BoxFuture<'_, Vec<BadRecord>>;
}

/// A rejected record. The other records in its message were merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadRecord {
    /// The job's name, if it could be parsed.
    pub name: Option<JobName>,
    pub reason: String,
}

impl fmt::Display for BadRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "record of job `{name}` refused: {}", self.reason),
            None => write!(f, "job record refused: {}", self.reason),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncStats {
    /// Records merged into this table.
    pub received: usize,
    pub sent: usize,
    pub refused: Vec<BadRecord>,
}

/// Sends records to all of `peers`, up to `FAN_OUT_MAX` at a time. Returns the peers that failed, with their errors; a later
/// comparison repairs those tables.
pub async fn push(endpoint: &Endpoint, peers: &[Destination], records: &[Vec<u8>]) -> Vec<(Destination, Diagnostic)> {
    let pushes: Vec<_> = peers.iter().map(|to| push_or_log(endpoint, to.clone(), records)).collect();
    let failed = stream::iter(pushes).buffer_unordered(FAN_OUT_MAX);
    failed.filter_map(|failed| async { failed }).collect().await
}

async fn push_or_log(endpoint: &Endpoint, to: Destination, records: &[Vec<u8>]) -> Option<(Destination, Diagnostic)> {
    push_one(endpoint, to.clone(), records).await.err().map(|error| (to, error))
}

async fn push_one(endpoint: &Endpoint, to: Destination, records: &[Vec<u8>]) -> Result<(), Diagnostic> {
    let mut stream = endpoint.open(to, StreamKind::TableSync).await?;
    send_records(&mut stream, records).await?;
    send(&mut stream, &TableSync::Done).await?;
    match receive(&mut stream).await? {
        TableSync::Done => Ok(()),
        other => Err(unexpected(&other, "Done")),
    }
}

/// Compares tables with another peer, and repairs both.
pub async fn compare(endpoint: &Endpoint, to: Destination, table: &dyn SharedJobTable) -> Result<SyncStats, Diagnostic> {
    let mut stream = endpoint.open(to, StreamKind::TableSync).await?;
    let root = TableSync::Root { hash: table.root_hash() };
    send(&mut stream, &root).await?;
    let Some(theirs) = receive_hashes(&mut stream).await? else {
        return Ok(SyncStats::default());
    };
    let Difference { want, give } = difference(&table.hashes(), &theirs)?;
    let part = |names| TableSync::WantPart { names };
    let last = |names| TableSync::Want { names };
    send_list(&mut stream, want, part, last).await?;
    let sent = send_named(&mut stream, table, &give).await?;
    send(&mut stream, &TableSync::Done).await?;
    let mut synced = SyncStats {
        sent,
        ..SyncStats::default()
    };
    merge_until_done(&mut stream, table, &mut synced).await?;
    stream.finish().await?;
    Ok(synced)
}

/// Serves a `TableSync` stream that another peer opened for a comparison or a push.
pub async fn serve(incoming: IncomingStream, table: &dyn SharedJobTable) -> Result<SyncStats, Diagnostic> {
    let IncomingStream { peer, mut stream, .. } = incoming;
    let mut synced = SyncStats::default();
    match receive(&mut stream).await? {
        TableSync::Root { hash } if hash == table.root_hash() => {}
        TableSync::Root { .. } => synced = serve_difference(&mut stream, table).await?,
        TableSync::Records { records } => {
            merge_batch(table, records, &mut synced).await?;
            merge_until_done(&mut stream, table, &mut synced).await?;
        }
        TableSync::Done => {}
        other => return Err(unexpected(&other, "Root or Records")),
    }
    report(&peer, &synced);
    send(&mut stream, &TableSync::Done).await?;
    stream.finish().await?;
    Ok(synced)
}

async fn serve_difference(stream: &mut Stream, table: &dyn SharedJobTable) -> Result<SyncStats, Diagnostic> {
    let records = table.hashes();
    check_length(records.len())?;
    let part = |records| TableSync::HashesPart { records };
    let last = |records| TableSync::Hashes { records };
    send_list(stream, records, part, last).await?;
    let names = receive_wanted(stream).await?;
    let mut synced = SyncStats::default();
    while let Some(records) = receive_batch(stream).await? {
        merge_batch(table, records, &mut synced).await?;
        // The stream buffers many batches, so the other peer may already be waiting for the reply. An empty batch restarts its
        // timeout, which then covers the merge of one batch instead of all.
        send(stream, &TableSync::Records { records: Vec::new() }).await?;
    }
    // The records sent back may already include the changes that were just received. That is harmless, because merging gives the
    // same result on both sides.
    synced.sent = send_named(stream, table, &names).await?;
    Ok(synced)
}

/// Sends a list in messages of bounded length. The final message, which may be empty, uses a different variant to mark the end.
async fn send_list<T>(
    stream: &mut Stream,
    mut list: Vec<T>,
    part: impl Fn(Vec<T>) -> TableSync,
    last: impl Fn(Vec<T>) -> TableSync,
) -> Result<(), Diagnostic> {
    while list.len() > NAMES_PER_MESSAGE {
        let rest = list.split_off(NAMES_PER_MESSAGE);
        send(stream, &part(list)).await?;
        list = rest;
    }
    send(stream, &last(list)).await
}

/// Receives the other peer's job names and hashes. Returns `None` if both tables are equal.
async fn receive_hashes(stream: &mut Stream) -> Result<Option<Vec<(JobName, String)>>, Diagnostic> {
    let mut all = Vec::new();
    loop {
        let (records, is_last) = match receive(stream).await? {
            TableSync::Done if all.is_empty() => return Ok(None),
            TableSync::Hashes { records } => (records, true),
            TableSync::HashesPart { records } => (records, false),
            other => return Err(unexpected(&other, "Hashes or Done")),
        };
        all.extend(records);
        check_length(all.len())?;
        if is_last {
            return Ok(Some(all));
        }
    }
}

async fn receive_wanted(stream: &mut Stream) -> Result<Vec<JobName>, Diagnostic> {
    let mut all = Vec::new();
    loop {
        let (names, is_last) = match receive(stream).await? {
            TableSync::Want { names } => (names, true),
            TableSync::WantPart { names } => (names, false),
            other => return Err(unexpected(&other, "Want")),
        };
        all.extend(names);
        check_length(all.len())?;
        if is_last {
            return Ok(all);
        }
    }
}

/// Sends the records with these names in batches, and returns the number sent.
async fn send_named(stream: &mut Stream, table: &dyn SharedJobTable, names: &[JobName]) -> Result<usize, Diagnostic> {
    let mut sent = 0;
    for names in names.chunks(RECORDS_PER_BATCH) {
        sent += send_records(stream, &table.records(names)).await?;
    }
    Ok(sent)
}

pub(super) fn report(peer: &NodeId, synced: &SyncStats) {
    for bad in &synced.refused {
        tracing::warn!(%peer, error = %bad, "refused a job record from another peer");
    }
    if synced.received + synced.sent > 0 {
        tracing::debug!(%peer, rows = synced.received, "job tables synchronized");
    }
}

/// Sends records in messages of bounded size, and returns the number sent.
async fn send_records(stream: &mut Stream, records: &[Vec<u8>]) -> Result<usize, Diagnostic> {
    let mut sent = 0;
    let mut batch: Vec<Vec<u8>> = Vec::new();
    let mut batch_bytes = 0;
    for record in records {
        if record.len() > RECORD_BYTES_MAX {
            tracing::warn!(bytes = record.len(), "job record is too large to send");
            continue;
        }
        if batch_bytes + record.len() > MESSAGE_BYTES {
            let records = std::mem::take(&mut batch);
            send(stream, &TableSync::Records { records }).await?;
            batch_bytes = 0;
        }
        batch_bytes += record.len();
        batch.push(record.clone());
        sent += 1;
    }
    if !batch.is_empty() {
        send(stream, &TableSync::Records { records: batch }).await?;
    }
    Ok(sent)
}

async fn merge_until_done(stream: &mut Stream, table: &dyn SharedJobTable, synced: &mut SyncStats) -> Result<(), Diagnostic> {
    while let Some(records) = receive_batch(stream).await? {
        merge_batch(table, records, synced).await?;
    }
    Ok(())
}

/// Receives the next batch of records, skipping keepalives. Returns `None` after the last batch.
async fn receive_batch(stream: &mut Stream) -> Result<Option<Vec<Vec<u8>>>, Diagnostic> {
    loop {
        match receive(stream).await? {
            TableSync::Records { records } if records.is_empty() => {}
            TableSync::Records { records } => return Ok(Some(records)),
            TableSync::Done => return Ok(None),
            other => return Err(unexpected(&other, "Records or Done")),
        }
    }
}

async fn merge_batch(table: &dyn SharedJobTable, records: Vec<Vec<u8>>, synced: &mut SyncStats) -> Result<(), Diagnostic> {
    synced.received += records.len();
    check_length(synced.received)?;
    let (short, long): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.len() <= RECORD_BYTES_MAX);
    synced.refused.extend(long.iter().map(|record| too_long(record.len())));
    synced.refused.extend(table.merge(short).await);
    Ok(())
}

fn too_long(bytes: usize) -> BadRecord {
    BadRecord {
        name: None,
        reason: format!("the record is {bytes} bytes, which exceeds the limit of {RECORD_BYTES_MAX}"),
    }
}

/// The records to request from the other peer, and those to send to it. A record that differs is in both lists.
#[derive(Debug, PartialEq, Eq)]
struct Difference {
    want: Vec<JobName>,
    give: Vec<JobName>,
}

fn difference(mine: &[(JobName, String)], theirs: &[(JobName, String)]) -> Result<Difference, Diagnostic> {
    check_length(mine.len())?;
    check_length(theirs.len())?;
    let names_missing = |from: &[(JobName, String)], other: &[(JobName, String)]| {
        let known: BTreeMap<&JobName, &String> = other.iter().map(|(name, hash)| (name, hash)).collect();
        let differs = from.iter().filter(|(name, hash)| known.get(name) != Some(&hash));
        differs.map(|(name, _)| name.clone()).collect()
    };
    Ok(Difference {
        want: names_missing(theirs, mine),
        give: names_missing(mine, theirs),
    })
}

fn check_length(found: usize) -> Result<(), Diagnostic> {
    if found > RECORDS_MAX {
        return Err(Diagnostic::new(
            ErrorCode::JobTableTooLarge,
            "exchange of the job table",
            format!("{found} jobs, including purged jobs"),
            format!("at most {RECORDS_MAX}"),
            "use fewer job names in one cluster",
        ));
    }
    Ok(())
}

fn unexpected(found: &TableSync, expected: &'static str) -> Diagnostic {
    incomplete(found.into(), expected)
}

async fn send(stream: &mut Stream, message: &TableSync) -> Result<(), Diagnostic> {
    timeout(STEP_TIMEOUT, stream.send(message)).await.map_err(|_| timed_out())??;
    Ok(())
}

async fn receive(stream: &mut Stream) -> Result<TableSync, Diagnostic> {
    Ok(timeout(STEP_TIMEOUT, stream.recv()).await.map_err(|_| timed_out())??)
}

fn timed_out() -> Diagnostic {
    incomplete("no answer", &format!("one within {STEP_TIMEOUT:?}"))
}

/// The records that were already merged are kept, and the next exchange transfers the rest.
fn incomplete(found: &str, expected: &str) -> Diagnostic {
    let fix = Action::nothing("The exchange is retried within seconds.");
    Diagnostic::new(
        ErrorCode::TableExchangeIncomplete,
        "exchange of the job table",
        found,
        expected,
        fix,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(entries: &[(&str, &str)]) -> Vec<(JobName, String)> {
        let entry = |(name, hash): &(&str, &str)| (JobName((*name).to_owned()), (*hash).to_owned());
        entries.iter().map(entry).collect()
    }

    #[test]
    fn exchanges_differing_and_missing_records() {
        let mine = table(&[("same", "1"), ("edited", "2"), ("mine", "3")]);
        let theirs = table(&[("edited", "9"), ("same", "1"), ("theirs", "4")]);
        let names = |names: &[&str]| names.iter().map(|name| JobName((*name).to_owned())).collect::<Vec<_>>();
        assert_eq!(
            difference(&mine, &theirs).unwrap(),
            Difference {
                want: names(&["edited", "theirs"]),
                give: names(&["edited", "mine"])
            }
        );
    }

    #[test]
    fn table_over_the_limit_is_refused() {
        assert!(check_length(RECORDS_MAX + 1).is_err_and(|fault| fault.code == "PEER1655"));
        assert!(check_length(RECORDS_MAX).is_ok());
    }
}
