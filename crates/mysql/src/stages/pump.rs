//! Pulls events from the reader and passes them to the interleave stage in batches. Rows of XA transactions are held here until
//! their transaction ends.
//!
//! Started by `source_flow`. It makes no decisions: the reader decides which rows are held, and when they are released.

use futures_util::FutureExt;
use peer_flow::byte_channel::ByteSender;
use peer_flow::disk::SpillFolder;
use peer_flow::error::FlowError;
use peer_flow::source::ReaderSeries;
use peer_replication::stream::{ReaderEvent, TransactionId};
use peer_schema::row::memory_bytes;
use peer_schema::table::SchemaId;

use crate::stages::change_reader::ChangeReader;
use crate::stages::xa_spill::{Replay, XaSpill};

/// Maximum events per batch. Events that are already available are batched, so that the interleave stage wakes up only once for them.
const EVENTS_PER_BATCH: usize = 256;
const EVENT_BYTES_PER_BATCH: u64 = 256 << 10;
/// Overhead charged per event in the queue, in addition to the bytes of its rows.
const EVENT_BYTES: u64 = 64;

/// Moves events from a reader to the interleave stage.
pub(crate) struct Pump {
    series: ReaderSeries,
    spill: XaSpill,
    out: ByteSender<Vec<ReaderEvent>>,
    /// The next batch for the interleave stage, and its size in bytes.
    ready: Vec<ReaderEvent>,
    ready_bytes: u64,
    /// The GTID of the most recent `Begin` event.
    begun: Option<TransactionId>,
}

impl Pump {
    pub(crate) fn new(series: ReaderSeries, spill: SpillFolder, out: ByteSender<Vec<ReaderEvent>>) -> Self {
        Self {
            series,
            spill: XaSpill::new(spill),
            out,
            ready: Vec::new(),
            ready_bytes: 0,
            begun: None,
        }
    }

    /// Forwards events to the interleave stage until a schema change arrives, because the reader's table definitions are then out of
    /// date.
    ///
    /// # Errors
    /// The interleave stage has ended, or the reader failed. If the reader failed, all earlier events have been forwarded.
    pub(crate) async fn run(&mut self, reader: &mut impl ChangeReader) -> Result<(), FlowError> {
        loop {
            let mut next = Some(reader.next().await);
            while let Some(event) = next {
                match event {
                    Ok(event) => {
                        let is_end = matches!(event, ReaderEvent::Ddl(_));
                        self.push(event).await?;
                        if is_end {
                            return self.flush().await;
                        }
                    }
                    Err(error) => {
                        self.flush().await?;
                        return Err(error.into());
                    }
                }
                let is_full = self.ready.len() >= EVENTS_PER_BATCH || self.ready_bytes >= EVENT_BYTES_PER_BATCH;
                next = if is_full { None } else { reader.next().now_or_never() };
            }
            self.flush().await?;
        }
    }

    pub(crate) fn into_sender(self) -> ByteSender<Vec<ReaderEvent>> {
        self.out
    }

    async fn push(&mut self, event: ReaderEvent) -> Result<(), FlowError> {
        match event {
            ReaderEvent::Held { gtid, changes } => {
                // Count held XA rows towards the batch size, so that earlier events are not delayed until the end of a large
                // transaction.
                self.ready_bytes += memory_bytes(&changes);
                return Box::pin(self.spill.put(&gtid, changes)).await;
            }
            ReaderEvent::Release { gtid, covered } => {
                self.flush().await?;
                let replay = Box::pin(self.spill.take(&gtid)).await?;
                return Box::pin(self.release(replay, &covered)).await;
            }
            ReaderEvent::Begin { ref gtid, .. } => self.begun = Some(gtid.clone()),
            ReaderEvent::Prepared { .. } => {
                if let Some(gtid) = &self.begun {
                    Box::pin(self.spill.prepared(gtid)).await?;
                }
            }
            ReaderEvent::Resolved { ref prepared, .. } => self.spill.forget(prepared),
            _ => {}
        }
        self.add(event);
        Ok(())
    }

    async fn release(&mut self, mut replay: Replay, covered: &[SchemaId]) -> Result<(), FlowError> {
        while let Some(mut changes) = replay.next().await? {
            changes.retain(|change| !covered.contains(&change.table()));
            if !changes.is_empty() {
                let bytes = memory_bytes(&changes);
                self.add(ReaderEvent::Changes { changes, bytes });
                self.flush().await?;
            }
        }
        Ok(())
    }

    fn add(&mut self, event: ReaderEvent) {
        self.ready_bytes += EVENT_BYTES
            + match &event {
                ReaderEvent::Changes { bytes, .. } => *bytes,
                ReaderEvent::RowsAt(_, place) => place.query_bytes() as u64,
                _ => 0,
            };
        self.ready.push(event);
    }

    async fn flush(&mut self) -> Result<(), FlowError> {
        if self.ready.is_empty() {
            return Ok(());
        }
        let events = std::mem::take(&mut self.ready);
        let bytes = std::mem::take(&mut self.ready_bytes);
        self.series.read(&events);
        Ok(self.out.send(events, usize::try_from(bytes).unwrap_or(usize::MAX)).await?)
    }
}
