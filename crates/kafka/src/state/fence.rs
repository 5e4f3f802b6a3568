//! The `fence` record in a job's meta topic, and the rules for replacing it (docs/algorithms/kafka.md#takeover).
//!
//! The broker already prevents a superseded owner from committing. This record also prevents that owner from reacquiring the
//! job, and prevents other jobs from using the topic.

use std::time::Duration;

use peer_replication::formats;
use peer_replication::ids::{ClusterId, Epoch, Generation, Incarnation, JobId, JobInstanceId, JobName, NodeId, SourceEpoch};
use peer_replication::ownership::{AcquireRequest, DEATH_AFTER_MAX, FenceRow};
use peer_replication::text::wall_time::rfc3339;
use serde::{Deserialize, Serialize};

/// Who owns the job. The fields mean the same as in [`FenceRow`], and are stored under the column names of `peer_meta.fence`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceRecord {
    /// The format of the whole topic.
    format: u64,
    /// A peer of format 5 ignores `format`, but stops if the record has no field `job`. It would otherwise delete the ledger, and
    /// write values in its own default encoding.
    #[serde(rename = "job_name")]
    job: JobName,
    incarnation: Incarnation,
    cluster_id: ClusterId,
    #[serde(rename = "job_instance_id")]
    instance: JobInstanceId,
    epoch: Epoch,
    #[serde(rename = "owner_id")]
    owner: Option<NodeId>,
    owner_name: String,
    #[serde(rename = "owner_generation")]
    generation: Generation,
    #[serde(rename = "source_epoch")]
    src_epoch: SourceEpoch,
    #[serde(rename = "source_peer_id")]
    source: Option<NodeId>,
    /// When the epoch began, in Unix milliseconds by the owner's clock.
    #[serde(rename = "acquired_at_ms")]
    since_ms: u64,
    /// When the owner last committed progress; `None` if it has not committed yet. This value is stored in the progress
    /// record, not in the fence record.
    #[serde(skip)]
    committed_ms: Option<u64>,
    /// Number of consecutive previous owners that died shortly after acquiring the job.
    #[serde(rename = "consecutive_crashes")]
    deaths: u32,
    /// Whether the job was purged. The record is kept so that a peer that is unaware of the purge does not restart the job.
    is_purged: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FenceRefusal {
    /// The job was purged from this topic.
    Purged,
    /// The topic belongs to this other job.
    OtherJob(JobName),
    /// The topic belongs to another cluster, or to another job with the same name; the message says which.
    Foreign(String),
    /// The job was fenced out or resubmitted, or another peer has just acquired it.
    Superseded {
        /// The highest epoch that the requesting peer had seen.
        seen: Epoch,
        found: Epoch,
    },
}

impl FenceRecord {
    /// Returns the new fence for a peer that acquires the job. `found` is the stored fence.
    ///
    /// # Errors
    /// The peer may not acquire the job.
    pub(crate) fn acquired(found: Option<&Self>, request: &AcquireRequest, now_ms: u64) -> Result<Self, FenceRefusal> {
        let own = match found {
            Some(found) if found.belongs_to(request) => Some(found),
            Some(found) => found.require_free_for(request).map(|()| None)?,
            None => None,
        };
        match own {
            Some(own) if own.is_purged => return Err(FenceRefusal::Purged),
            Some(own) if own.excludes(request, now_ms) => {
                return Err(FenceRefusal::Superseded {
                    seen: request.epoch_seen,
                    found: own.epoch,
                });
            }
            _ => {}
        }
        Ok(Self {
            format: formats::META_TOPIC,
            job: request.job.name.clone(),
            incarnation: request.job.incarnation,
            cluster_id: request.cluster_id.clone(),
            instance: request.instance.clone(),
            epoch: Epoch(own.map_or(0, |own| own.epoch.0).max(request.epoch_seen.0) + 1),
            owner: Some(request.owner.clone()),
            owner_name: request.owner_name.clone(),
            generation: request.generation,
            src_epoch: own.map_or(SourceEpoch(0), |own| own.src_epoch),
            source: None,
            since_ms: now_ms,
            committed_ms: None,
            deaths: own.map_or(0, |own| own.crashes_after_takeover(request, now_ms)),
            is_purged: false,
        })
    }

    /// Whether the requesting job created this fence, and therefore owns the progress in the topic.
    pub(crate) fn belongs_to(&self, request: &AcquireRequest) -> bool {
        self.job() == request.job && self.cluster_id == request.cluster_id && self.instance == request.instance
    }

    /// Whether the topic holds the progress of a job with this name that has not been purged.
    pub(crate) fn has_progress_of(&self, job: &JobName) -> bool {
        self.job == *job && !self.is_purged
    }

    pub(crate) fn is_purged(&self) -> bool {
        self.is_purged
    }

    pub(crate) fn job(&self) -> JobId {
        JobId::new(self.job.clone(), self.incarnation)
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(crate) fn crash_count(&self) -> u32 {
        self.deaths
    }

    /// Returns the fence as a `FenceRow`, the form that all sinks share.
    pub(crate) fn row(&self, now_ms: u64) -> FenceRow {
        FenceRow {
            cluster_id: self.cluster_id.clone(),
            instance: self.instance.clone(),
            epoch: self.epoch,
            owner: self.owner.clone(),
            owner_name: self.owner_name.clone(),
            generation: self.generation,
            src_epoch: self.src_epoch,
            source: self.source.clone(),
            since: format!("{:.19}", rfc3339(self.since_ms).replace('T', " ")),
            quiet: Some(between(self.committed_ms.unwrap_or(self.since_ms), now_ms)),
        }
    }

    /// Records that progress was committed at `at_ms`. The time is kept only if `epoch` is the fence's current epoch.
    pub(crate) fn record_commit(&mut self, epoch: Epoch, at_ms: u64) {
        self.committed_ms = (epoch == self.epoch).then_some(at_ms);
    }

    /// Records the peer that runs the next source task, and returns that task's epoch.
    pub(crate) fn record_source(&mut self, source: NodeId) -> SourceEpoch {
        (self.source, self.src_epoch) = (Some(source), SourceEpoch(self.src_epoch.0 + 1));
        self.src_epoch
    }

    #[must_use]
    pub(crate) fn released(&self) -> Self {
        Self {
            owner: None,
            owner_name: String::new(),
            ..self.clone()
        }
    }

    /// Returns the fence after the requesting peer has run `stop --fence`.
    #[must_use]
    pub(crate) fn fenced_out(&self, request: &AcquireRequest) -> Self {
        Self {
            owner_name: format!("stop --fence on {}", request.owner_name),
            ..self.ended()
        }
    }

    /// Returns the fence after the requesting job has adopted the stored progress.
    #[must_use]
    pub(crate) fn adopted(&self, request: &AcquireRequest) -> Self {
        Self {
            incarnation: request.job.incarnation,
            cluster_id: request.cluster_id.clone(),
            instance: request.instance.clone(),
            ..self.ended()
        }
    }

    #[must_use]
    pub(crate) fn purged(&self) -> Self {
        Self {
            is_purged: true,
            ..self.ended()
        }
    }

    fn ended(&self) -> Self {
        Self {
            epoch: Epoch(self.epoch.0 + 1),
            ..self.released()
        }
    }

    /// Checks that the requesting job may start in this topic. The job that previously used the topic must have been purged. An
    /// older incarnation of the same job counts as purged, even if the purge could not reach Kafka to record it.
    ///
    /// # Errors
    /// The topic is not available to the requesting job.
    pub(crate) fn require_free_for(&self, request: &AcquireRequest) -> Result<(), FenceRefusal> {
        let is_same_job = self.cluster_id == request.cluster_id && self.job == request.job.name;
        if is_same_job && self.incarnation > request.job.incarnation && request.epoch_seen > Epoch(0) {
            Err(FenceRefusal::Superseded {
                seen: request.epoch_seen,
                found: self.epoch,
            })
        } else if self.is_purged || is_same_job && self.incarnation < request.job.incarnation {
            Ok(())
        } else if self.job == request.job.name {
            Err(FenceRefusal::Foreign(
                self.row(0).foreign_progress(&self.job, &request.cluster_id),
            ))
        } else {
            Err(FenceRefusal::OtherJob(self.job.clone()))
        }
    }

    fn excludes(&self, request: &AcquireRequest, now_ms: u64) -> bool {
        let is_of_other = self.owner.as_ref().is_some_and(|owner| *owner != request.owner);
        let is_protected = is_of_other && between(self.since_ms, now_ms) < request.protection;
        self.epoch > request.epoch_seen && (is_protected || self.row(now_ms).is_fenced_out())
    }

    fn crashes_after_takeover(&self, request: &AcquireRequest, now_ms: u64) -> u32 {
        match &self.owner {
            Some(_) if self.committed_ms.is_some() => 0,
            // The same process is reconnecting, which does not count as a death.
            Some(owner) if *owner == request.owner && self.generation == request.generation => self.deaths,
            Some(_) if between(self.since_ms, now_ms) < DEATH_AFTER_MAX => self.deaths.saturating_add(1),
            _ => 0,
        }
    }
}

/// Returns the absolute difference, because peers' clocks may be skewed either way. Clocks affect only wait times, never safety.
fn between(one_ms: u64, other_ms: u64) -> Duration {
    Duration::from_millis(one_ms.abs_diff(other_ms))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn request(owner: &str, incarnation: u64, epoch_seen: u64) -> AcquireRequest {
        AcquireRequest {
            job: JobId {
                name: JobName("orders".into()),
                incarnation: Incarnation(incarnation),
            },
            cluster_id: ClusterId("c".into()),
            instance: JobInstanceId("i".into()),
            owner: NodeId(owner.into()),
            owner_name: owner.into(),
            generation: Generation(1),
            epoch_seen: Epoch(epoch_seen),
            protection: Duration::from_secs(3),
        }
    }

    pub(crate) fn first() -> FenceRecord {
        FenceRecord::acquired(None, &request("a", 1, 0), 0).unwrap()
    }

    fn epoch_after(found: &FenceRecord, request: &AcquireRequest, now_ms: u64) -> Result<u64, FenceRefusal> {
        FenceRecord::acquired(Some(found), request, now_ms).map(|fence| fence.epoch.0)
    }

    #[test]
    fn new_owner_is_briefly_protected() {
        assert_eq!(
            epoch_after(&first(), &request("b", 1, 0), 100),
            Err(FenceRefusal::Superseded {
                seen: Epoch(0),
                found: Epoch(1)
            })
        );
        assert_eq!(epoch_after(&first(), &request("b", 1, 1), 100), Ok(2));
        assert_eq!(epoch_after(&first(), &request("b", 1, 0), 4000), Ok(2));
    }

    #[test]
    fn stale_peer_cannot_acquire_after_stop_or_purge() {
        let late = request("a", 1, 1);
        assert!(matches!(
            epoch_after(&first().fenced_out(&late), &late, 9000),
            Err(FenceRefusal::Superseded { .. })
        ));
        assert_eq!(epoch_after(&first().purged(), &late, 9000), Err(FenceRefusal::Purged));
        let next_job = FenceRecord::acquired(Some(&first()), &request("b", 2, 0), 0).unwrap();
        assert_eq!(
            epoch_after(&next_job, &late, 9000),
            Err(FenceRefusal::Superseded {
                seen: Epoch(1),
                found: Epoch(1)
            })
        );
    }

    #[test]
    fn epochs_continue_after_the_topic_was_deleted() {
        assert_eq!(FenceRecord::acquired(None, &request("a", 1, 7), 0).unwrap().epoch, Epoch(8));
    }

    #[test]
    fn other_cluster_must_adopt_or_purge() {
        let other = AcquireRequest {
            cluster_id: ClusterId("other".into()),
            ..request("b", 2, 0)
        };
        assert!(matches!(epoch_after(&first(), &other, 0), Err(FenceRefusal::Foreign(_))));
        assert_eq!(epoch_after(&first().adopted(&other), &other, 0), Ok(3));
        assert_eq!(epoch_after(&first().purged(), &other, 0), Ok(1));
    }

    #[test]
    fn only_owners_without_commits_count_as_crashes() {
        let mut found = first();
        let next = request("b", 1, 1);
        assert_eq!(found.crashes_after_takeover(&next, 5000), 1);
        found.record_commit(Epoch(1), 2000);
        assert_eq!(found.crashes_after_takeover(&next, 5000), 0);
    }
}
