//! The producer of one transactional id.
//!
//! Created by `cluster`. A transaction has ended only when its commit or abort marker is in each of its partitions
//! (docs/algorithms/kafka.md#hanging).

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use krafka::__private::kafka_metadata;
use krafka::__private::protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey};
use krafka::admin::{AdminClient, TopicPartition};
use krafka::error::ErrorCode;
use krafka::interceptor::{InterceptorResult, ProducerInterceptor, RecordContext};
use krafka::producer::{RecordMetadata, TransactionState, TransactionalProducer};
use krafka::{CloseOptions, Compression, Headers, Kafka, KrafkaError, Record};
use peer_replication::backoff::Backoff;
use tokio::time::sleep;

use crate::client::call::{CALL_TIMEOUT, CLOSE_TIMEOUT, RETRY_DELAY, with_topic, within};
use crate::client::error::ClientError;
use crate::state::hanging::HangingTransaction;

/// `send` blocks when this many bytes of records are unacknowledged. This allows one full batch for each of 16 partitions.
const BUFFER_BYTES: usize = 16 * BATCH_BYTES_MAX;
/// Maximum buffer size in bytes. The buffer must fit at least one record, so it is enlarged for topics that allow very large
/// records.
const BUFFER_BYTES_MAX: usize = 4 * BUFFER_BYTES;
/// Maximum batch size in bytes, equal to Kafka's default limit. Batches should be large, because each partition has only one
/// batch in flight.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Initial delay between polls of a partition for a transaction marker. It doubles up to `MARKER_DELAY_MAX`.
const MARKER_DELAY_MIN: Duration = Duration::from_millis(1);
/// Maximum delay between polls for a transaction marker (an estimate).
const MARKER_DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct ProducerSettings {
    /// Kafka's `transactional.id`, which only one producer can hold at a time.
    pub transactional_id: String,
    /// `none`, `lz4`, `snappy`, `gzip` or `zstd`.
    pub compression: &'static str,
    /// The age at which the broker aborts a transaction.
    pub transaction_timeout: Duration,
    /// The smallest `max.message.bytes` among the topics. Batches are kept within this size, unless a single record is larger.
    pub record_bytes_max: usize,
}

impl ProducerSettings {
    /// Returns the size of the largest record that the producer has room for.
    pub(crate) fn largest_record_bytes(&self) -> usize {
        self.record_bytes_max
            .clamp(BUFFER_BYTES - BATCH_BYTES_MAX, BUFFER_BYTES_MAX - BATCH_BYTES_MAX)
    }
}

/// A transactional producer that writes one transaction at a time.
///
/// The first failure is permanent: every later call returns it, so a transaction with a missing record is never committed. The
/// producer never reclaims the transactional id from a newer producer. Dropping it aborts the open transaction, if the broker
/// responds promptly, and closes its tasks and connections.
#[derive(Debug)]
pub struct KafkaProducer {
    producer: Arc<TransactionalProducer>,
    kafka: Kafka,
    admin: AdminClient,
    /// The partitions of the open transaction, each with its topic.
    partitions: BTreeSet<(u32, Arc<str>)>,
    failure: Arc<FirstFailure>,
}

impl KafkaProducer {
    /// Queues a record, and begins a transaction if none is open. Waits while the buffer is full.
    /// Records of one partition keep their order. A refusal by the broker is returned by a later call.
    pub async fn send(
        &mut self,
        topic: &Arc<str>,
        partition: u32,
        key: Option<Bytes>,
        value: Option<Bytes>,
        headers: Vec<(&'static str, Bytes)>,
    ) -> Result<(), ClientError> {
        self.track_partition(topic, partition)?;
        let mut record = Record::new(&**topic, Bytes::new()).partition(partition.cast_signed());
        record.key = key;
        record.value = value;
        record.headers = headers
            .into_iter()
            .map(|(name, value)| (name.to_owned(), Some(value)))
            .collect();
        self.failure
            .record("send a record", Box::pin(self.producer.enqueue(record)).await.map(drop))
    }

    /// Adds partitions to the transaction without sending records, so that they receive only the marker. Adds either all of them
    /// or none, and requires the `Write` permission.
    pub async fn add_partitions(&mut self, partitions: &[(Arc<str>, u32)]) -> Result<(), ClientError> {
        let producer = &self.producer;
        let mut request =
            AddPartitionsToTxnRequest::new(producer.transactional_id(), producer.producer_id(), producer.producer_epoch());
        for (topic, partition) in partitions {
            self.track_partition(topic, *partition)?;
            request = request.add_partition(&**topic, partition.cast_signed());
        }
        let outcome = within(CALL_TIMEOUT, self.send_to_coordinator(&request)).await;
        self.failure.record("add partitions to a transaction", outcome)
    }

    /// Commits the open transaction, if there is one. After a failure, the caller must read the topic to learn whether it was
    /// committed.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.end("commit the transaction", Arc::clone(&self.producer).commit()).await
    }

    /// Aborts the open transaction, if there is one. Its records are delivered first, so success proves that the broker
    /// accepts them.
    pub async fn abort(&mut self) -> Result<(), ClientError> {
        self.end("abort the transaction", Arc::clone(&self.producer).abort()).await
    }

    /// Returns whether a transaction has begun and is not known to have ended.
    pub(crate) fn is_open(&self) -> bool {
        self.producer.state() != TransactionState::Ready
    }

    /// Returns whether the cluster gives each transaction a producer epoch of its own, as Kafka 4.0 does (KIP-890).
    pub(crate) fn has_epoch_per_transaction(&self) -> bool {
        self.producer.transaction_version().is_v2()
    }

    pub(super) async fn start(kafka: Kafka, settings: ProducerSettings) -> krafka::Result<Self> {
        let failure = Arc::new(FirstFailure::default());
        let batch_bytes = settings.record_bytes_max.clamp(1, BATCH_BYTES_MAX);
        let producer = kafka
            .producer()
            .compression(codec(settings.compression)?)
            // Leave some headroom, because compression slightly enlarges incompressible data.
            .batch_size(batch_bytes - batch_bytes / 16)
            .buffer_memory(settings.largest_record_bytes() + BATCH_BYTES_MAX)
            .transaction_timeout(settings.transaction_timeout)
            .delivery_timeout(CALL_TIMEOUT)
            .max_block(CALL_TIMEOUT)
            .retry_backoff(RETRY_DELAY)
            .metrics_push(false)
            .interceptor(Arc::clone(&failure))
            .build_transactional(settings.transactional_id)
            .await?;
        Ok(Self {
            producer: Arc::new(producer),
            admin: kafka.admin().default_api_timeout(CALL_TIMEOUT).retry_backoff(RETRY_DELAY),
            kafka,
            partitions: BTreeSet::new(),
            failure,
        })
    }

    /// Returns the transactions that earlier producers with the same transactional id left open in these partitions.
    pub(super) async fn find_hanging(&self, partitions: Vec<TopicPartition>) -> krafka::Result<Vec<HangingTransaction>> {
        self.open_transactions(partitions, self.producer.producer_id(), self.producer.producer_epoch() - 1)
            .await
    }

    /// Records that the transaction includes this partition, and begins a transaction if none is open.
    fn track_partition(&mut self, topic: &Arc<str>, partition: u32) -> Result<(), ClientError> {
        self.failure.check()?;
        if !self.is_open() {
            self.failure.record("begin a transaction", self.producer.begin())?;
        }
        self.partitions.insert((partition, Arc::clone(topic)));
        Ok(())
    }

    /// Sends the request to the transaction coordinator. The library sends this request only along with a record, and does not
    /// expose the coordinator, so every broker is tried. The request is idempotent.
    async fn send_to_coordinator(&self, request: &AddPartitionsToTxnRequest) -> krafka::Result<()> {
        let metadata = kafka_metadata(&self.kafka);
        loop {
            for broker in metadata.brokers() {
                let Ok(connection) = metadata.get_broker_connection(broker.id()).await else {
                    continue;
                };
                // Use version 3, because later versions of this request are reserved for brokers.
                let sending = connection.send_request(ApiKey::AddPartitionsToTxn, 3, |body| request.encode_v3(body));
                let Ok(mut answer) = sending.await else { continue };
                let topics = AddPartitionsToTxnResponse::decode_v3(&mut answer)?.results;
                let mut codes = topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .map(|partition| partition.error_code);
                match codes.find(|code| !code.is_ok()) {
                    None => return Ok(()),
                    Some(
                        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress | ErrorCode::ConcurrentTransactions,
                    ) => {}
                    Some(code) => return Err(KrafkaError::broker(code, "the transaction coordinator rejected the request")),
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Ends the transaction. Flushes all records, runs `decision` (the commit or abort) only if the broker accepted them, and
    /// then waits for the transaction markers.
    async fn end(&mut self, action: &str, decision: impl Future<Output = krafka::Result<()>>) -> Result<(), ClientError> {
        self.failure.check()?;
        if !self.is_open() {
            return Ok(());
        }
        self.failure
            .record(action, within(CALL_TIMEOUT, self.producer.flush()).await)?;
        // Save the producer's id and epoch first, because ending a transaction may change them.
        let id = self.producer.producer_id();
        let epoch = self.producer.producer_epoch();
        self.failure.record(action, within(CALL_TIMEOUT, decision).await)?;
        let outcome = within(CALL_TIMEOUT, self.await_markers(id, epoch)).await;
        self.failure
            .record("find the transaction's marker in all its partitions", outcome)
    }

    /// Waits until every partition has the transaction's marker. If one were missing, the next transaction's marker would also
    /// commit or abort this transaction's records.
    async fn await_markers(&mut self, id: i64, epoch: i16) -> krafka::Result<()> {
        let place = |(partition, topic): &(u32, Arc<str>)| TopicPartition::new(&**topic, partition.cast_signed());
        let mut pause = MARKER_DELAY_MIN;
        while !self
            .open_transactions(self.partitions.iter().map(place).collect(), id, epoch)
            .await?
            .is_empty()
        {
            sleep(pause).await;
            pause = Backoff::doubling(MARKER_DELAY_MIN, MARKER_DELAY_MAX).after(pause);
        }
        self.partitions.clear();
        Ok(())
    }

    /// Asks the leaders of these partitions for the open transactions of a producer id, up to this epoch.
    async fn open_transactions(
        &self,
        partitions: Vec<TopicPartition>,
        id: i64,
        epoch: i16,
    ) -> krafka::Result<Vec<HangingTransaction>> {
        let mut open = Vec::new();
        for (place, states) in self.admin.describe_producers(partitions, Default::default()).await? {
            let states = states.map_err(|error| with_topic(&place.topic, error))?;
            if let Some(state) = states
                .iter()
                .find(|state| state.producer_id == id && state.producer_epoch <= epoch.into())
                && let Some(start_offset) = state.current_transaction_start_offset
            {
                open.push(HangingTransaction {
                    topic: place.topic,
                    partition: place.partition.cast_unsigned(),
                    start_offset,
                    producer_epoch: state.producer_epoch,
                });
            }
        }
        Ok(open)
    }
}

impl Drop for KafkaProducer {
    /// Closes the producer in the background, because the library would otherwise keep sending buffered records. The task cannot
    /// be awaited here, but has a timeout.
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let producer = Arc::clone(&self.producer);
            runtime.spawn(async move { producer.close_with(CloseOptions::new().timeout(CLOSE_TIMEOUT)).await });
        }
    }
}

/// A producer's first failure. It is kept because the library's later errors do not include the original cause.
#[derive(Debug, Default)]
struct FirstFailure(OnceLock<ClientError>);

impl FirstFailure {
    fn check(&self) -> Result<(), ClientError> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }

    fn record(&self, action: &str, outcome: krafka::Result<()>) -> Result<(), ClientError> {
        if let Err(error) = outcome {
            self.0.get_or_init(|| ClientError::in_transaction(action, &error));
        }
        self.check()
    }
}

impl ProducerInterceptor for FirstFailure {
    fn on_acknowledgement(
        &self,
        topic: &str,
        _partition: i32,
        outcome: Result<&RecordMetadata, &KrafkaError>,
        _headers: &Headers,
        _context: &mut RecordContext,
    ) -> InterceptorResult {
        if let Err(error) = outcome {
            self.0
                .get_or_init(|| ClientError::in_transaction(&format!("write to the topic `{topic}`"), error));
        }
        Ok(())
    }
}

fn codec(name: &str) -> krafka::Result<Compression> {
    match name {
        "none" => Ok(Compression::None),
        "lz4" => Ok(Compression::Lz4),
        "snappy" => Ok(Compression::Snappy),
        "gzip" => Ok(Compression::Gzip),
        "zstd" => Ok(Compression::Zstd),
        other => Err(KrafkaError::config(format!(
            "the compression is `{other}`, expected `none`, `lz4`, `snappy`, `gzip` or `zstd`"
        ))),
    }
}
