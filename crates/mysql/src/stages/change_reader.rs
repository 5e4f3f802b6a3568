//! The interface between the data path and the different kinds of source.
//!
//! `stages::pump` pulls from a reader. Tests of the data path replay a list.

use std::future::Future;
use std::time::Duration;

use peer_flow::error::FlowError;
use peer_flow::timer::ticker;
use peer_replication::stream::ReaderEvent;
use thiserror::Error;
use tokio::time::Interval;

use crate::source::binlog::positions::END_OF_NO_LOG;
use crate::source::binlog::reader::BinlogReader;

/// Reads the changes of one source in order, starting at a given position.
pub(crate) trait ChangeReader {
    /// Waits for the next piece of the stream. Cancel-safe: a dropped call loses nothing. After an error the reader is unusable,
    /// and a new one starts after the last applied transaction.
    fn next(&mut self) -> impl Future<Output = Result<ReaderEvent, SourceError>> + Send;
}

#[derive(Debug, Error)]
pub(crate) enum SourceError {
    /// A MySQL server failed, or has something that cannot be replicated.
    #[error(transparent)]
    MySql(#[from] crate::error::Error),
}

impl From<SourceError> for FlowError {
    fn from(SourceError::MySql(error): SourceError) -> Self {
        error.into()
    }
}

impl ChangeReader for BinlogReader {
    async fn next(&mut self) -> Result<ReaderEvent, SourceError> {
        Ok(Self::next(self).await?)
    }
}

/// The reader for a job with `binlog = false`. It only ever reports that nothing has changed.
pub(crate) struct IdleSource(Interval);

impl IdleSource {
    pub(crate) fn new(heartbeat: Duration) -> Self {
        Self(ticker(heartbeat))
    }
}

impl ChangeReader for IdleSource {
    async fn next(&mut self) -> Result<ReaderEvent, SourceError> {
        self.0.tick().await;
        Ok(ReaderEvent::Position { position: END_OF_NO_LOG })
    }
}

#[cfg(test)]
mod tests {
    //! Tests the source's data path without a database. A list replaces the binlog.

    use std::collections::VecDeque;

    use peer_flow::byte_channel::channel;
    use peer_flow::disk::SpillFolder;
    use peer_flow::source::{CopySeries, Outgoing, ReaderSeries};
    use peer_replication::fixtures::spec;
    use peer_replication::resync::HeldChunks;
    use peer_replication::stream::{BinlogPosition, Item, TransactionId, TransactionSet, TxnPart};
    use peer_schema::row::{Change, Row, memory_bytes};
    use peer_schema::table::SchemaId;
    use tokio::sync::watch;
    use tokio::task::JoinSet;

    use super::*;
    use crate::connector::Connector;
    use crate::source::session::SpareSession;
    use crate::stages::chunk_tasks::ChunkTasks;
    use crate::stages::image_minimizer::ImageMinimizer;
    use crate::stages::interleave_stage::{self, InterleaveArgs};
    use crate::stages::interleaver::Interleaver;
    use crate::stages::projector::Projector;
    use crate::stages::pump::Pump;

    /// A reader that returns the listed events and then fails.
    struct ListReader(VecDeque<ReaderEvent>);

    impl ChangeReader for ListReader {
        async fn next(&mut self) -> Result<ReaderEvent, SourceError> {
            let lost = || crate::error::Error::Lost {
                address: "list".into(),
                reason: "it is over".into(),
            };
            Ok(self.0.pop_front().ok_or_else(lost)?)
        }
    }

    /// The transactions that a sink receives from a source with these events, part by part.
    async fn received(events: Vec<ReaderEvent>) -> Vec<TxnPart> {
        let is_end = |event: &&ReaderEvent| matches!(event, ReaderEvent::Commit { .. } | ReaderEvent::Resolved { .. });
        let mut missing = events.iter().filter(is_end).count();
        let spec = spec("list");
        let source = Connector::for_command().database(&spec.source.endpoint);

        let (events_out, events_in) = channel(1 << 20, 100);
        let (out, mut items) = channel(1 << 20, 100);
        let (_heartbeats, heartbeat) = watch::channel(Default::default());
        let prepared = watch::Sender::new(TransactionSet::default());
        let mut stages = JoinSet::new();
        let interleaver = Interleaver::new(&source, &[], &[], TransactionSet::default().into());
        let merging = interleave_stage::run(InterleaveArgs {
            catalog: Default::default(),
            unfinished: Default::default(),
            urgency: Default::default(),
            tasks: ChunkTasks::new(source.clone(), String::new()),
            interleaver,
            projector: Projector::new(source.clone(), &[]).unwrap(),
            held: HeldChunks::default(),
            answers: watch::Sender::default(),
            minimal: ImageMinimizer::new(&[], watch::Sender::default().subscribe()),
            series: CopySeries::new("list"),
            events: events_in,
            heartbeats: heartbeat,
            prepared,
            out,
            copy_held: watch::Sender::default().subscribe(),
            view: watch::Sender::default(),
            spec,
            source,
            spare_session: SpareSession::default(),
            source_uuid: String::new(),
            copy_from: None,
            tables: Default::default(),
            next_scope: watch::Sender::default().subscribe(),
        });
        stages.spawn(async { merging.await.map(|never| match never {}) });

        let folder = tempfile::tempdir().unwrap();
        let mut pump = Pump::new(
            ReaderSeries::new("list"),
            SpillFolder::open(folder.path()).unwrap(),
            events_out,
        );
        let mut reader = ListReader(events.into());
        let reading = async {
            let ended = pump.run(&mut reader).await.unwrap_err();
            assert!(ended.to_string().contains("it is over"), "{ended}");
        };
        let mut parts = Vec::new();
        let receiving = async {
            while missing > 0 {
                match items.recv().await.unwrap().into_item() {
                    Outgoing::Item(Item::Txn(part)) => {
                        missing -= usize::from(part.is_last);
                        parts.push(part);
                    }
                    other => panic!("{other:?}"),
                }
            }
        };
        tokio::join!(reading, receiving);
        parts
    }

    fn gtid(number: u64) -> TransactionId {
        TransactionId::parse(&format!("11111111-1111-1111-1111-111111111111:{number}")).unwrap()
    }

    fn begin(number: u64) -> ReaderEvent {
        ReaderEvent::Begin {
            gtid: gtid(number),
            commit_us: number,
        }
    }

    fn rows(first: u8, bytes: usize) -> Vec<Change> {
        let insert = |byte: u8| Change::Insert {
            table: SchemaId(0),
            after: Row(vec![byte; bytes].into()),
        };
        (first..first + 10).map(insert).collect()
    }

    fn changes(first: u8, bytes: usize) -> ReaderEvent {
        let changes = rows(first, bytes);
        let bytes = memory_bytes(&changes);
        ReaderEvent::Changes { changes, bytes }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn large_transaction_streams_in_parts_until_error() {
        let position = BinlogPosition::default;
        let large = (0..20).map(|at| changes(10 * at, 30_000));
        let events = [begin(1)].into_iter().chain(large);
        let small = [begin(2), changes(0, 5), ReaderEvent::Commit { position: position() }];
        let events = events.chain([ReaderEvent::Commit { position: position() }]).chain(small);
        let parts = received(events.collect()).await;
        let (first, second): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| part.gtid == gtid(1));
        assert!(first.len() > 4, "6 MB in {} parts", first.len());
        let is_end = |at: usize, part: &TxnPart| part.is_first == (at == 0) && part.is_last == (at == first.len() - 1);
        assert!(first.iter().enumerate().all(|(at, part)| is_end(at, part)));
        let expected: Vec<Change> = (0..20).flat_map(|at| rows(10 * at, 30_000)).collect();
        assert!(first.into_iter().flat_map(|part| part.changes).eq(expected));
        assert_eq!(second.len(), 1);
        assert_eq!(second[0].changes, rows(0, 5));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_of_an_xa_transaction_arrive_with_its_commit() {
        let position = BinlogPosition::default;
        let parts = received(vec![
            begin(1),
            ReaderEvent::Held {
                gtid: gtid(1),
                changes: rows(0, 5),
            },
            ReaderEvent::Prepared {
                position: position(),
                xid: "X'61',X'',1".into(),
            },
            begin(2),
            changes(10, 5),
            ReaderEvent::Commit { position: position() },
            begin(3),
            ReaderEvent::Release {
                gtid: gtid(1),
                covered: Vec::new(),
            },
            ReaderEvent::Resolved {
                position: position(),
                prepared: gtid(1),
            },
        ]);
        let parts = parts.await;
        let found: Vec<_> = parts
            .into_iter()
            .map(|part| (part.gtid, part.prepared, part.changes))
            .collect();
        assert_eq!(found, [(gtid(2), None, rows(10, 5)), (gtid(3), Some(gtid(1)), rows(0, 5))]);
    }
}
