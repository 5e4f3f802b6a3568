//! Access to a job's fence and progress in Kafka for peers that do not own the job: inspecting, fencing out, adopting and
//! purging.
//!
//! Called by placement, and for `stop --fence`, `submit --adopt` and `purge`. Each call opens a new connection. Every change
//! evicts the owner first, and no topic is ever deleted.

use async_trait::async_trait;
use peer_flow::sink::OwnershipStore;
use peer_replication::apply::TargetInspection;
use peer_replication::ids::{JobId, JobInstanceId};
use peer_replication::ownership::{AcquireRequest, EvictedOwner, FenceRow};

use crate::connection::KafkaConnector;
use crate::error::KafkaError;
use crate::meta_topic::{self, MetaWriter, now_ms};
use crate::state::fence::{FenceRecord, FenceRefusal};
use crate::state::meta::{MetaContent, fence_record};

/// Returns the replacement for a stored fence; `None` leaves it unchanged.
type FenceChange<'a> = &'a (dyn Fn(&FenceRecord) -> Result<Option<FenceRecord>, FenceRefusal> + Sync);

/// The meta topic of one job.
#[derive(Clone, Debug)]
pub struct KafkaOwnership {
    connector: KafkaConnector,
}

impl KafkaOwnership {
    pub fn new(connector: KafkaConnector) -> Self {
        Self { connector }
    }

    /// Returns the meta topic's fence and content; `None` unless they belong to a job with this name.
    async fn read(&self, job: &JobId) -> Result<Option<(FenceRecord, MetaContent)>, KafkaError> {
        if self.connector.sink().is_stdout {
            return Ok(None);
        }
        let content = meta_topic::read(&self.connector.connect().await?, self.connector.sink()).await?;
        Ok(content
            .fence()?
            .filter(|fence| fence.has_progress_of(&job.name))
            .map(|fence| (fence, content)))
    }

    /// Like `replace`, but refuses a fence that another cluster or job instance is using.
    async fn replace_own(
        &self,
        request: &AcquireRequest,
        change: impl Fn(&FenceRecord) -> FenceRecord + Sync,
    ) -> Result<Option<EvictedOwner>, KafkaError> {
        let change = |fence: &FenceRecord| {
            if fence.belongs_to(request) {
                Ok(Some(change(fence)))
            } else {
                fence.require_free_for(request).map(|()| None)
            }
        };
        self.replace(&request.job, &change).await
    }

    /// Evicts the owner and replaces the fence. `change` is evaluated twice: before the eviction, to avoid evicting an owner
    /// needlessly, and again afterwards, when no other producer can modify the fence.
    async fn replace(&self, job: &JobId, change: FenceChange<'_>) -> Result<Option<EvictedOwner>, KafkaError> {
        let decide = |content: &MetaContent| -> Result<_, KafkaError> {
            let Some(before) = content.fence()?.filter(|fence| fence.has_progress_of(&job.name)) else {
                return Ok(None);
            };
            Ok(change(&before)?.map(|after| (before, after)))
        };
        if self.connector.sink().is_stdout {
            return Ok(None);
        }
        let client = self.connector.connect().await?;
        let seen = meta_topic::read(&client, self.connector.sink()).await?;
        if decide(&seen)?.is_none() {
            return Ok(None);
        }
        let mut writer = MetaWriter::take_over(&client, self.connector.sink(), &seen).await?;
        let Some((before, after)) = decide(writer.content())? else {
            return Ok(None);
        };
        let mut records = vec![fence_record(&after)];
        if after.is_purged() {
            records.extend(writer.content().tombstones());
        }
        writer.commit(records).await?;
        Ok(Some(EvictedOwner {
            before: before.row(now_ms()),
            epoch: after.epoch(),
            target_uuid: client.cluster_id().to_owned(),
        }))
    }
}

#[async_trait]
impl OwnershipStore for KafkaOwnership {
    type Error = KafkaError;

    async fn inspect(&self, job: &JobId) -> Result<Option<FenceRow>, KafkaError> {
        Ok(self
            .read(job)
            .await?
            .filter(|(fence, _)| fence.job() == *job)
            .map(|(fence, _)| fence.row(now_ms())))
    }

    async fn inspect_progress(&self, job: &JobId) -> Result<TargetInspection, KafkaError> {
        let own = self.read(job).await?.filter(|(fence, _)| fence.job() == *job);
        let (progress, _) = own.map(|(_, content)| content).unwrap_or_default().progress()?;
        Ok(TargetInspection {
            executed: progress.executed.gtids().clone(),
            ..TargetInspection::default()
        })
    }

    async fn earlier_incarnations(&self, request: &AcquireRequest) -> Result<Vec<(JobId, JobInstanceId)>, KafkaError> {
        let found = self
            .read(&request.job)
            .await?
            .map(|(fence, _)| (fence.job(), fence.row(now_ms())));
        let earlier =
            found.filter(|(job, row)| job.incarnation < request.job.incarnation && row.cluster_id == request.cluster_id);
        Ok(earlier.map(|(job, row)| (job, row.instance)).into_iter().collect::<Vec<_>>())
    }

    async fn fence_out(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, KafkaError> {
        self.replace_own(request, |fence| fence.fenced_out(request)).await
    }

    async fn adopt(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, KafkaError> {
        self.replace(&request.job, &|fence| {
            Ok((!fence.belongs_to(request)).then(|| fence.adopted(request)))
        })
        .await
    }

    async fn purge(&self, request: &AcquireRequest) -> Result<bool, KafkaError> {
        Ok(self.replace_own(request, FenceRecord::purged).await?.is_some())
    }
}
