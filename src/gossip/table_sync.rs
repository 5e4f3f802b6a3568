//! One exchange of job records with one peer: a push of what changed, or a comparison that repairs both tables.
//!
//! `table_exchange` calls the comparison and the job table calls the push. The other side is `serve`, which `actors::incoming`
//! calls for each stream of this kind. Records are bytes here; the `SharedJobTable` interprets and merges them. A merge is a
//! join, so repeated, lost and reordered exchanges do no harm.
//!
//! Comparison, A calls B: A `Root`; B `Done` when equal, else `Hashes`; A `Want`, `Records`…, `Done`; B `Records`…, `Done`.
//! Push: A `Records`…, `Done`; B `Done`. Only one side sends at a time, so full windows cannot block each other.
//! Long lists of hashes and wanted names go in parts, so the length of a message does not bound the length of a table.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use tokio::time::timeout;

use crate::core::ids::{JobName, NodeId};
use crate::gossip::error::GossipError;
use crate::transport::endpoint::{Endpoint, IncomingStream};
use crate::transport::stream::Stream;
use crate::wire::message::{StreamKind, TableSync};

/// Most bytes of one record. Submit refuses a larger one; one that arrives is skipped and reported.
pub const RECORD_BYTES_MAX: usize = 256 * 1024;
/// Most job names in one table, purged ones included. Bounds the memory that a faulty peer can make this one use (about 200 MB of
/// names and hashes); a guess, far above what operators and scripts submit.
pub const RECORDS_MAX: usize = 1_000_000;
/// Names in one message, with or without their hashes: about 1.3 MB.
const NAMES_PER_MESSAGE: usize = 10_000;
/// Records that are turned into bytes at a time; bounds the memory of sending a long table.
const RECORDS_AT_ONCE: usize = 500;
/// Peers that are pushed to at the same time.
pub const FAN_OUT_MAX: usize = 16;
/// Bytes of records put into one message; with the largest record far below the 16 MiB of a data frame.
const MESSAGE_BYTES: usize = 2 * 1024 * 1024;
/// Longest wait for one message, merges at the other side included.
const STEP_WITHIN: Duration = Duration::from_secs(10);

const _: () = assert!(MESSAGE_BYTES + RECORD_BYTES_MAX < crate::wire::frame::DATA_BYTES_MAX);

/// The job table, as an exchange sees it. Implemented by its owner.
pub trait SharedJobTable: Send + Sync {
    fn root_hash(&self) -> String;
    fn hashes(&self) -> Vec<(JobName, String)>;
    /// The records of these names, as bytes; names that it does not have are skipped.
    fn records(&self, names: &[JobName]) -> Vec<Vec<u8>>;
    /// Joins records into the table, durable when it answers, and names those it had to refuse.
    fn merge(&self, records: Vec<Vec<u8>>) -> BoxFuture<'_, Vec<BadRecord>>;
}

/// A record that was refused. The rest of its message was merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadRecord {
    /// The job, when that much could be read.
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
pub struct Synced {
    /// Records merged into this table.
    pub received: usize,
    pub sent: usize,
    pub refused: Vec<BadRecord>,
}

/// Sends records to all of `addrs`, a few at a time, and returns who did not take them; the comparison repairs that later.
pub async fn push(endpoint: &Endpoint, addrs: &[SocketAddr], records: &[Vec<u8>]) -> Vec<(SocketAddr, GossipError)> {
    let pushes: Vec<_> = addrs.iter().map(|addr| push_or_say(endpoint, *addr, records)).collect();
    let failed = stream::iter(pushes).buffer_unordered(FAN_OUT_MAX);
    failed.filter_map(|failed| async { failed }).collect().await
}

async fn push_or_say(endpoint: &Endpoint, addr: SocketAddr, records: &[Vec<u8>]) -> Option<(SocketAddr, GossipError)> {
    push_one(endpoint, addr, records).await.err().map(|error| (addr, error))
}

async fn push_one(endpoint: &Endpoint, addr: SocketAddr, records: &[Vec<u8>]) -> Result<(), GossipError> {
    let mut stream = endpoint.open(addr, StreamKind::TableSync).await?;
    // Another peer may advertise an address that leads here, such as 127.0.0.1.
    if stream.peer() == endpoint.node_id() {
        return Err(GossipError::Protocol {
            found: "this peer itself",
            expected: "another peer",
        });
    }
    send_records(&mut stream, records).await?;
    send(&mut stream, &TableSync::Done).await?;
    match receive(&mut stream).await? {
        TableSync::Done => Ok(()),
        other => Err(unexpected(&other, "Done")),
    }
}

/// Compares tables with the peer at `addr` and repairs both.
pub async fn compare(endpoint: &Endpoint, addr: SocketAddr, table: &dyn SharedJobTable) -> Result<Synced, GossipError> {
    let mut stream = endpoint.open(addr, StreamKind::TableSync).await?;
    let root = TableSync::Root { hash: table.root_hash() };
    send(&mut stream, &root).await?;
    let Some(theirs) = receive_hashes(&mut stream).await? else {
        return Ok(Synced::default());
    };
    let Difference { want, give } = difference(&table.hashes(), &theirs)?;
    let (part, last) = (|names| TableSync::WantPart { names }, |names| TableSync::Want { names });
    send_list(&mut stream, want, part, last).await?;
    let sent = send_named(&mut stream, table, &give).await?;
    send(&mut stream, &TableSync::Done).await?;
    let mut synced = receive_records(&mut stream, table, None).await?;
    synced.sent = sent;
    stream.finish().await?;
    Ok(synced)
}

/// Answers the peer that opened a stream of kind TableSync, either form.
pub async fn serve(incoming: IncomingStream, table: &dyn SharedJobTable) -> Result<Synced, GossipError> {
    let IncomingStream { peer, mut stream, .. } = incoming;
    let synced = match receive(&mut stream).await? {
        TableSync::Root { hash } if hash == table.root_hash() => Synced::default(),
        TableSync::Root { .. } => serve_difference(&mut stream, table).await?,
        first @ (TableSync::Records { .. } | TableSync::Done) => receive_records(&mut stream, table, Some(first)).await?,
        other => return Err(unexpected(&other, "Root or Records")),
    };
    report(&peer, &synced);
    send(&mut stream, &TableSync::Done).await?;
    stream.finish().await?;
    Ok(synced)
}

async fn serve_difference(stream: &mut Stream, table: &dyn SharedJobTable) -> Result<Synced, GossipError> {
    let records = table.hashes();
    check_length(records.len())?;
    let (part, last) = (
        |records| TableSync::HashesPart { records },
        |records| TableSync::Hashes { records },
    );
    send_list(stream, records, part, last).await?;
    let names = receive_wanted(stream).await?;
    let mut synced = receive_records(stream, table, None).await?;
    // This includes records that were just merged. That is harmless, because both sides join to the same result.
    synced.sent = send_named(stream, table, &names).await?;
    Ok(synced)
}

/// Sends a list in messages of bounded length; the last one, which may be empty, has the other form.
async fn send_list<T>(
    stream: &mut Stream,
    mut list: Vec<T>,
    part: impl Fn(Vec<T>) -> TableSync,
    last: impl Fn(Vec<T>) -> TableSync,
) -> Result<(), GossipError> {
    while list.len() > NAMES_PER_MESSAGE {
        let rest = list.split_off(NAMES_PER_MESSAGE);
        send(stream, &part(list)).await?;
        list = rest;
    }
    send(stream, &last(list)).await
}

/// The other side's names and hashes; `None` if both tables are equal.
async fn receive_hashes(stream: &mut Stream) -> Result<Option<Vec<(JobName, String)>>, GossipError> {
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

async fn receive_wanted(stream: &mut Stream) -> Result<Vec<JobName>, GossipError> {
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

/// Sends the records of these names, a few at a time, and returns how many.
async fn send_named(stream: &mut Stream, table: &dyn SharedJobTable, names: &[JobName]) -> Result<usize, GossipError> {
    let mut sent = 0;
    for names in names.chunks(RECORDS_AT_ONCE) {
        sent += send_records(stream, &table.records(names)).await?;
    }
    Ok(sent)
}

pub(super) fn report(peer: &NodeId, synced: &Synced) {
    for bad in &synced.refused {
        tracing::warn!(%peer, error = %bad, "job record of another peer refused");
    }
    if synced.received + synced.sent > 0 {
        tracing::debug!(%peer, rows = synced.received, "job tables compared");
    }
}

/// Sends records in messages of bounded size and returns how many.
async fn send_records(stream: &mut Stream, records: &[Vec<u8>]) -> Result<usize, GossipError> {
    let mut sent = 0;
    let mut batch: Vec<Vec<u8>> = Vec::new();
    let mut batch_bytes = 0;
    for record in records {
        if record.len() > RECORD_BYTES_MAX {
            tracing::warn!(bytes = record.len(), "job record too long to be sent");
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

/// Merges messages of records until `Done`, of which `first` may already be here.
async fn receive_records(
    stream: &mut Stream,
    table: &dyn SharedJobTable,
    first: Option<TableSync>,
) -> Result<Synced, GossipError> {
    let mut synced = Synced::default();
    let mut next = first;
    loop {
        let message = match next.take() {
            Some(message) => message,
            None => receive(stream).await?,
        };
        let records = match message {
            TableSync::Done => return Ok(synced),
            TableSync::Records { records } => records,
            other => return Err(unexpected(&other, "Records or Done")),
        };
        synced.received += records.len();
        check_length(synced.received)?;
        let (short, long): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.len() <= RECORD_BYTES_MAX);
        synced.refused.extend(long.iter().map(|record| too_long(record.len())));
        synced.refused.extend(table.merge(short).await);
    }
}

fn too_long(bytes: usize) -> BadRecord {
    BadRecord {
        name: None,
        reason: format!("it has {bytes} bytes, at most {RECORD_BYTES_MAX} are taken"),
    }
}

/// What to ask for and what to give. A record that differs goes both ways.
#[derive(Debug, PartialEq, Eq)]
struct Difference {
    want: Vec<JobName>,
    give: Vec<JobName>,
}

fn difference(mine: &[(JobName, String)], theirs: &[(JobName, String)]) -> Result<Difference, GossipError> {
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

fn check_length(found: usize) -> Result<(), GossipError> {
    if found > RECORDS_MAX {
        return Err(GossipError::TableTooLong {
            found,
            expected: RECORDS_MAX,
        });
    }
    Ok(())
}

fn unexpected(found: &TableSync, expected: &'static str) -> GossipError {
    let found = match found {
        TableSync::Root { .. } => "Root",
        TableSync::Hashes { .. } => "Hashes",
        TableSync::Want { .. } => "Want",
        TableSync::Records { .. } => "Records",
        TableSync::Done => "Done",
        TableSync::HashesPart { .. } => "HashesPart",
        TableSync::WantPart { .. } => "WantPart",
    };
    GossipError::Protocol { found, expected }
}

async fn send(stream: &mut Stream, message: &TableSync) -> Result<(), GossipError> {
    timeout(STEP_WITHIN, stream.send(message)).await.map_err(|_| silent())??;
    Ok(())
}

async fn receive(stream: &mut Stream) -> Result<TableSync, GossipError> {
    Ok(timeout(STEP_WITHIN, stream.recv()).await.map_err(|_| silent())??)
}

fn silent() -> GossipError {
    GossipError::Silent { after: STEP_WITHIN }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(entries: &[(&str, &str)]) -> Vec<(JobName, String)> {
        let entry = |(name, hash): &(&str, &str)| (JobName((*name).to_owned()), (*hash).to_owned());
        entries.iter().map(entry).collect()
    }

    #[test]
    fn what_differs_goes_both_ways_and_what_is_missing_one_way() {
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
    fn a_table_over_the_limit_is_refused() {
        assert!(matches!(check_length(RECORDS_MAX + 1), Err(GossipError::TableTooLong { .. })));
        assert!(check_length(RECORDS_MAX).is_ok());
    }
}
