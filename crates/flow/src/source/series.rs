//! The counters of a source task for `/metrics`.
//!
//! Each task obtains its counter handles once, and the pump, the interleave stage and the sender increment them. Counters outlive the
//! task, so that rates survive a restart. The sink's counters are in `sink::series`.

use metrics::Counter;
use peer_replication::job::SenderWaitTimes;
use peer_replication::stream::{Chunk, ReaderEvent};

use crate::metrics::{
    COPY_CHUNKS, COPY_ROWS, GaugeGuard, READER_BYTES, READER_ROWS, READER_TRANSACTIONS, SENDER_BATCHES, SENDER_BYTES,
    SENDER_CREDIT_WAIT, SENDER_LINK_WAIT, SENDER_QUEUE, SENDER_RATE_WAIT, SENDER_RAW_BYTES, SecondsCounter,
};

pub struct ReaderSeries {
    transactions: Counter,
    rows: Counter,
    bytes: Counter,
}

impl ReaderSeries {
    pub fn new(task: &str) -> Self {
        Self {
            transactions: READER_TRANSACTIONS.with_label(task),
            rows: READER_ROWS.with_label(task),
            bytes: READER_BYTES.with_label(task),
        }
    }

    pub fn read(&self, events: &[ReaderEvent]) {
        let mut transactions = 0;
        let mut rows = 0;
        let mut row_bytes = 0;
        for event in events {
            match event {
                ReaderEvent::Changes { changes, bytes } => {
                    rows += changes.len() as u64;
                    row_bytes += bytes;
                }
                ReaderEvent::Commit { .. } | ReaderEvent::Resolved { .. } | ReaderEvent::Ddl(_) => transactions += 1,
                ReaderEvent::Begin { .. }
                | ReaderEvent::Origin(_)
                | ReaderEvent::Acknowledged(_)
                | ReaderEvent::RowsAt(..)
                | ReaderEvent::Xid(_)
                | ReaderEvent::Statement { .. }
                | ReaderEvent::Held { .. }
                | ReaderEvent::Release { .. }
                | ReaderEvent::Prepared { .. }
                | ReaderEvent::Position { .. } => {}
            }
        }
        self.transactions.increment(transactions);
        self.rows.increment(rows);
        self.bytes.increment(row_bytes);
    }
}

pub struct CopySeries {
    chunks: Counter,
    rows: Counter,
}

impl CopySeries {
    pub fn new(task: &str) -> Self {
        Self {
            chunks: COPY_CHUNKS.with_label(task),
            rows: COPY_ROWS.with_label(task),
        }
    }

    pub fn closed(&self, chunk: &Chunk) {
        self.chunks.increment(1);
        self.rows.increment(chunk.rows.len() as u64);
    }
}

pub struct SenderSeries {
    batches: Counter,
    bytes_raw: Counter,
    bytes_wire: Counter,
}

impl SenderSeries {
    pub fn new(task: &str) -> Self {
        Self {
            batches: SENDER_BATCHES.with_label(task),
            bytes_raw: SENDER_RAW_BYTES.with_label(task),
            bytes_wire: SENDER_BYTES.with_label(task),
        }
    }

    /// Records a sent batch, with its sizes before and after compression.
    pub fn sent(&self, bytes_raw: u64, bytes_wire: u64) {
        self.batches.increment(1);
        self.bytes_raw.increment(bytes_raw);
        self.bytes_wire.increment(bytes_wire);
    }
}

pub struct SenderWaitSeries {
    queue: GaugeGuard,
    credit: SecondsCounter,
    rate: SecondsCounter,
    link: SecondsCounter,
}

impl SenderWaitSeries {
    pub fn new(task: &str) -> Self {
        Self {
            queue: SENDER_QUEUE.with_label(task),
            credit: SENDER_CREDIT_WAIT.with_label(task).into(),
            rate: SENDER_RATE_WAIT.with_label(task).into(),
            link: SENDER_LINK_WAIT.with_label(task).into(),
        }
    }

    /// Adds the increase since the last call to the counters.
    pub fn update(&mut self, waits: SenderWaitTimes) {
        self.queue.set(waits.queue_bytes as f64);
        self.credit.update(waits.credit.total_ms);
        self.rate.update(waits.rate.total_ms);
        self.link.update(waits.link.total_ms);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use peer_replication::stream::BinlogPosition;
    use peer_schema::row::{Change, Row};
    use peer_schema::table::SchemaId;

    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn each_stage_updates_its_counters() {
        let row = || Row(Bytes::from_static(b"row"));
        let table = SchemaId(0);
        let changes = vec![
            Change::Insert { table, after: row() },
            Change::Delete { table, before: row() },
        ];
        let events = [
            ReaderEvent::Changes { changes, bytes: 102 },
            ReaderEvent::Commit {
                position: BinlogPosition::default(),
            },
        ];
        let chunk = Chunk {
            table,
            low: None,
            high: None,
            rows: vec![row(); 3],
            is_last: true,
        };
        let (recorder, rendered) = Metrics::detached();
        metrics::with_local_recorder(&recorder, || {
            ReaderSeries::new("t").read(&events);
            CopySeries::new("t").closed(&chunk);
            SenderSeries::new("t").sent(100, 40);
        });
        let text = rendered.render();
        for line in [
            "peer_reader_transactions_total{task=\"t\"} 1",
            "peer_reader_rows_total{task=\"t\"} 2",
            "peer_reader_bytes_total{task=\"t\"} 102",
            "peer_copy_chunks_total{task=\"t\"} 1",
            "peer_copy_rows_total{task=\"t\"} 3",
            "peer_sender_batches_total{task=\"t\"} 1",
            "peer_sender_raw_bytes_total{task=\"t\"} 100",
            "peer_sender_bytes_total{task=\"t\"} 40",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }
}
