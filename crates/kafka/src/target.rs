//! A Kafka cluster as the target of a job, driven by `actors::sink::task`.
//!
//! Combines the connection, the job's `owner`, and one `applier` per stream.

use std::convert::Infallible;
use std::time::Duration;

use async_trait::async_trait;
use peer_flow::error::FlowError;
use peer_flow::sink::{ApplyJob, ItemReceiver, Sink, SinkMeter, SinkReporter, StallSource, StreamEnd};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::ids::{Epoch, JobId, NodeId, SourceEpoch};
use peer_replication::job::JobSpec;
use peer_replication::job::kafka::KafkaSink;
use peer_replication::ownership::AcquireRequest;
use peer_replication::stream::Progress;
use tokio_util::sync::CancellationToken;

use crate::applier::KafkaApplier;
use crate::client::cluster::KafkaClient;
use crate::client::error::ClientError;
use crate::connection::KafkaConnector;
use crate::error::KafkaError;
use crate::meta_topic::MetaWriter;
use crate::owner::FencedWriter;
use crate::ownership::KafkaOwnership;
use crate::round::Round;

/// Delay after the producer is fenced, before the fence is read again. A new owner needs up to 1.4 s (measured) to abort the open
/// transaction before it can write its epoch. Without this delay, the two owners would keep fencing each other.
const FENCED_DELAY: Duration = Duration::from_secs(3);

/// The job's cluster, while this peer owns the job.
#[derive(Debug)]
pub struct KafkaTarget {
    sink: KafkaSink,
    /// `None` if the records go to standard output.
    client: Option<KafkaClient>,
    owner: FencedWriter,
    round: Option<Round>,
}

impl KafkaTarget {
    fn new(mut sink: KafkaSink, client: Option<KafkaClient>, owner: FencedWriter) -> Self {
        sink.records = owner.ledger().resolve(&sink.records, owner.progress().is_fresh());
        Self {
            sink,
            client,
            owner,
            round: None,
        }
    }
}

#[async_trait]
impl Sink for KafkaTarget {
    type Spec = KafkaConnector;
    type Ownership = KafkaOwnership;

    fn ownership(connector: &KafkaConnector) -> KafkaOwnership {
        KafkaOwnership::new(connector.clone())
    }

    /// Checks nothing. The topics depend on the source's tables, so they are checked later, once the tables are known and before
    /// anything is written.
    async fn precheck(_: &KafkaConnector, _: &JobSpec) -> Result<Vec<Diagnostic>, FlowError> {
        Ok(Vec::new())
    }

    /// Never returns. Every request has a timeout and even an idle owner commits, so `apply` fails if the cluster is unreachable.
    async fn unreachable(_: &KafkaConnector, _: &SinkMeter) -> FlowError {
        std::future::pending().await
    }

    /// Periodically checks for deleted topics, because the producer silently retries a deleted topic until delivery times out.
    async fn diagnose(connector: &KafkaConnector, _: &JobId, meter: &SinkMeter) -> Infallible {
        loop {
            tokio::time::sleep(DIAGNOSE_INTERVAL).await;
            let deleted = if meter.is_waiting_for_target() && !connector.sink().is_stdout {
                deleted_topic(connector).await.ok().flatten()
            } else {
                None
            };
            let cause = deleted.map(|topic| {
                let sentence = format!("the topic `{topic}` has been deleted from the Kafka cluster");
                let fix = Action::manual("create the topic again").then(Remedy::ResyncKeepingPosition);
                Diagnostic::stating(ErrorCode::KafkaTopic, "Kafka", sentence, fix)
            });
            meter.set_cause(StallSource::Target, cause);
        }
    }

    async fn acquire(connector: &KafkaConnector, request: AcquireRequest) -> Result<Self, FlowError> {
        let sink = connector.sink().clone();
        if sink.is_stdout {
            let owner = FencedWriter::from_writer(MetaWriter::for_stdout(), request).await?;
            return Ok(Self::new(sink, None, owner));
        }
        let client = connector.connect().await?;
        let owner = pause_if_fenced(FencedWriter::acquire(&client, &sink, request).await).await?;
        Ok(Self::new(sink, Some(client), owner))
    }

    fn epoch(&self) -> Epoch {
        self.owner.fence().epoch()
    }

    fn server_id(&self) -> &str {
        self.client.as_ref().map_or("stdout", KafkaClient::cluster_id)
    }

    fn progress(&self) -> &Progress {
        self.owner.progress()
    }

    fn previous_crashes(&self) -> u32 {
        self.owner.fence().crash_count()
    }

    async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, FlowError> {
        pause_if_fenced(self.owner.record_source(source).await).await
    }

    async fn apply(
        &mut self,
        job: &ApplyJob,
        items: ItemReceiver,
        report: &SinkReporter,
        stop: &CancellationToken,
    ) -> Result<StreamEnd, FlowError> {
        let applier = KafkaApplier::open(
            self.client.as_ref(),
            &self.sink,
            &mut self.owner,
            &mut self.round,
            job,
            report,
        )
        .await?;
        pause_if_fenced(Box::pin(applier.run(items, stop)).await)
            .await?
            .ok_or(FlowError::Completed)
    }

    async fn idle(&mut self, _: &SinkMeter) -> Result<(), FlowError> {
        Ok(())
    }

    async fn release(self) -> Result<(), FlowError> {
        match self.owner.release().await {
            // Another peer has already acquired the job.
            Err(KafkaError::Client(ClientError::Fenced(_))) => Ok(()),
            released => Ok(released?),
        }
    }

    async fn close(self) {
        if let Some(client) = self.client {
            client.close().await;
        }
    }
}

async fn pause_if_fenced<T>(outcome: Result<T, KafkaError>) -> Result<T, FlowError> {
    if matches!(outcome, Err(KafkaError::Client(ClientError::Fenced(_)))) {
        tokio::time::sleep(FENCED_DELAY).await;
    }
    Ok(outcome?)
}

const DIAGNOSE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns a topic that the job has written to and that no longer exists.
async fn deleted_topic(connector: &KafkaConnector) -> Result<Option<String>, KafkaError> {
    let sink = connector.sink();
    let client = connector.connect().await?;
    let mut written: Vec<_> = crate::meta_topic::read(&client, sink)
        .await?
        .partitions()
        .into_keys()
        .collect();
    written.push(sink.meta_topic.clone());
    let found = client.describe_topics(&written).await?;
    Ok(written.into_iter().find(|topic| !found.contains_key(topic)))
}
