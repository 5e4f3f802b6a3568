//! The fold of topics: the last row of each key, as a consumer has it (docs/algorithms/reconciliation.md#steps).
//!
//! `keys` holds the fold and decides what each record does to it. This module reads the topics into it. It reads only committed
//! records, so the fold stays true whatever happens to the job's open transaction.

mod hasher;
mod keys;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

pub(crate) use hasher::{KeyId, RecordHasher};
pub(crate) use keys::{FoldState, FoldedKeys, FoundRow, RowMatch};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::client::cluster::KafkaClient;
use crate::client::partition_reader::TopicExtent;
use crate::error::KafkaError;

/// A batch of rows from one partition.
#[derive(Debug)]
pub struct FoundRows(pub(crate) Vec<FoundRow>);

/// Clones share the fold.
#[derive(Clone, Debug)]
pub(crate) struct TopicFold {
    client: Option<KafkaClient>,
    keys: Arc<Mutex<FoldedKeys>>,
    /// The offsets of each topic when the fold began. Later records are **fresh**.
    loaded: Arc<BTreeMap<String, TopicExtent>>,
    /// The offset in each partition up to which the fold has read.
    read: Arc<Mutex<BTreeMap<String, Vec<i64>>>>,
}

impl TopicFold {
    /// Returns an empty fold of the topics in `extents`. Without a client, there must be none.
    pub(crate) fn new(client: Option<KafkaClient>, keys: FoldedKeys, extents: BTreeMap<String, TopicExtent>) -> Self {
        let ends = |(topic, extent): (&String, &TopicExtent)| (topic.clone(), extent.iter().map(|offsets| offsets.end).collect());
        Self {
            client,
            keys: Arc::new(Mutex::new(keys)),
            read: Arc::new(Mutex::new(extents.iter().map(ends).collect())),
            loaded: Arc::new(extents),
        }
    }

    pub(crate) fn keys(&self) -> MutexGuard<'_, FoldedKeys> {
        self.keys.lock()
    }

    /// Folds the records that existed when the fold began, and then most of the fresh ones.
    pub(crate) async fn load(&self) -> Result<(), KafkaError> {
        for (topic, extent) in self.loaded.iter() {
            for (partition, offsets) in (0..).zip(extent) {
                self.fold(topic, partition, offsets.clone(), false).await?;
            }
            self.catch_up(topic).await?;
        }
        Ok(())
    }

    /// Folds a topic's fresh records, including all that were acknowledged before the call. It waits for open transactions, so the
    /// caller must have none.
    pub(crate) async fn catch_up(&self, topic: &str) -> Result<(), KafkaError> {
        let (Some(client), Some(read)) = (&self.client, self.read.lock().get(topic).cloned()) else {
            return Ok(());
        };
        let extent = client.extents(&[topic.to_owned()]).await?.remove(topic).unwrap_or_default();
        for ((partition, offsets), start) in (0..).zip(&extent).zip(read.into_iter().chain(std::iter::repeat(0))) {
            self.fold(topic, partition, start..offsets.end, true).await?;
        }
        self.read
            .lock()
            .insert(topic.to_owned(), extent.iter().map(|offsets| offsets.end).collect());
        Ok(())
    }

    /// Reads the topics of these owners again, and sends the last record of each of their keys that has one of these states. A key
    /// may come several times, and its state may have changed by the time that it is received.
    pub(crate) async fn find_rows(
        &self,
        owners: &[usize],
        states: &'static [FoldState],
        found: mpsc::Sender<FoundRows>,
    ) -> Result<(), KafkaError> {
        let Some(client) = &self.client else { return Ok(()) };
        let owners: Arc<[usize]> = owners.into();
        for (topic, extent) in self.loaded.iter() {
            for (partition, offsets) in (0..).zip(extent).filter(|(_, offsets)| !offsets.is_empty()) {
                if found.is_closed() || !self.keys().has_keys(topic, &owners, states) {
                    break;
                }
                let mut reader = client.read_partition(topic, partition, offsets.clone()).await?;
                while !found.is_closed()
                    && let Some(records) = reader.next().await?
                {
                    let (topic, owners) = (topic.clone(), Arc::clone(&owners));
                    let rows = self
                        .with_keys(move |keys| keys.find_rows(&topic, partition, &records, &owners, states))
                        .await?;
                    if !rows.is_empty() && found.send(FoundRows(rows)).await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    async fn fold(&self, topic: &str, partition: u32, offsets: Range<i64>, is_fresh: bool) -> Result<(), KafkaError> {
        let Some(client) = self.client.as_ref().filter(|_| !offsets.is_empty()) else {
            return Ok(());
        };
        let mut reader = client.read_partition(topic, partition, offsets).await?;
        let mut fetched = reader.next().await?;
        while !self.keys().is_abandoned(topic)
            && let Some(records) = fetched
        {
            let topic = topic.to_owned();
            let folding = self.with_keys(move |keys| keys.fold(&topic, partition, &records, is_fresh));
            let (folded, next) = tokio::join!(folding, reader.next());
            folded?;
            fetched = next?;
        }
        Ok(())
    }

    /// Runs work that parses records and may block on the disk.
    async fn with_keys<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut FoldedKeys) -> Result<T, KafkaError> + Send + 'static,
    ) -> Result<T, KafkaError> {
        let keys = Arc::clone(&self.keys);
        match tokio::task::spawn_blocking(move || work(&mut keys.lock())).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}
