//! This peer's background writes to the job table: claims, moves, and the holds of failed jobs.
//!
//! `tasks` and `placement` add them through `JobTable`, and the writer applies them before each batch of requests. No write is
//! lost while the process runs, because background writes bypass the writer's bounded queue and are retried if the disk write
//! fails. Memory use is bounded, because each job keeps only its newest claim, its last failure, and no more moves than a job
//! record can hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use peer_cluster::job_table::merge::{claim_order, merge_moves};
use peer_cluster::job_table::{Cause, Claim, Move};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::JobName;

#[derive(Clone, Debug, PartialEq)]
pub enum BackgroundWrite {
    /// This peer acquired the fence, chose a source peer, applied a new spec version or released the job.
    Claim(Box<Claim>),
    /// This peer gave up the sink so that another peer can try to run it.
    Moved(Box<Move>),
    /// The job failed on this peer and waits for an operator.
    Failed {
        reason: Redactable,
        cause: Box<Cause>,
        /// This peer's name.
        author: String,
        /// Wall-clock time of the failure in RFC 3339 UTC, for display only.
        at: String,
    },
}

#[derive(Debug, Default)]
struct PendingWrites {
    claim: Option<Box<Claim>>,
    moves: Vec<Move>,
    failure: Option<BackgroundWrite>,
}

/// The pending background writes, by job. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackgroundWrites(Arc<Mutex<BTreeMap<JobName, PendingWrites>>>);

impl BackgroundWrites {
    /// Adds a write. A claim replaces the job's pending claim if it is newer, and a failure replaces the pending failure.
    pub(crate) fn add(&self, job: JobName, write: BackgroundWrite) {
        let mut all = self.0.lock();
        let of_job = all.entry(job).or_default();
        match write {
            BackgroundWrite::Claim(claim) => {
                let known = of_job.claim.take().filter(|known| claim_order(known, &claim).is_gt());
                of_job.claim = known.or(Some(claim));
            }
            BackgroundWrite::Moved(made) => of_job.moves = merge_moves(&of_job.moves, &[*made]),
            BackgroundWrite::Failed { .. } => of_job.failure = Some(write),
        }
    }

    /// Requeues a write that failed, unless a newer write of the same kind has been added since.
    pub(crate) fn requeue(&self, job: JobName, write: BackgroundWrite) {
        let has_failure = self.0.lock().get(&job).is_some_and(|of_job| of_job.failure.is_some());
        if !(has_failure && matches!(write, BackgroundWrite::Failed { .. })) {
            self.add(job, write);
        }
    }

    /// Removes and returns all pending writes. For each job, the claim comes first and the failure last.
    pub(crate) fn take(&self) -> Vec<(JobName, BackgroundWrite)> {
        let all = std::mem::take(&mut *self.0.lock());
        let in_order = |(job, of_job): (JobName, PendingWrites)| {
            let claim = of_job.claim.map(BackgroundWrite::Claim).into_iter();
            let moves = of_job.moves.into_iter().map(|made| BackgroundWrite::Moved(Box::new(made)));
            let all = claim.chain(moves).chain(of_job.failure);
            all.map(|write| (job.clone(), write)).collect::<Vec<_>>()
        };
        all.into_iter().flat_map(in_order).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use peer_cluster::job_table::{MOVES_MAX, RunId};
    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::ids::{Epoch, NodeId};
    use peer_replication::job::ErrorReport;

    use super::*;

    fn job(name: &str) -> JobName {
        JobName(name.into())
    }

    fn claim(epoch: u64, is_released: bool) -> BackgroundWrite {
        BackgroundWrite::Claim(Box::new(Claim {
            epoch: Epoch(epoch),
            is_released,
            ..Claim::default()
        }))
    }

    fn moved(at_ms: u64) -> BackgroundWrite {
        BackgroundWrite::Moved(Box::new(Move::new(RunId::default(), NodeId("p".into()), at_ms, "no")))
    }

    fn failed(reason: &str) -> BackgroundWrite {
        let error = ErrorReport::fatal(ErrorCode::Unsuitable, reason, "");
        BackgroundWrite::Failed {
            reason: reason.into(),
            cause: Box::new(Cause::new(RunId::default(), 1, 0, &error)),
            author: "p".into(),
            at: "t".into(),
        }
    }

    #[test]
    fn keeps_newest_claim_and_failure_per_job() {
        let writes = BackgroundWrites::default();
        for epoch in 1..1000 {
            writes.add(job("a"), claim(epoch, false));
            writes.add(job("a"), failed(&epoch.to_string()));
        }
        writes.add(job("a"), claim(999, true));
        writes.add(job("a"), claim(999, false));
        writes.add(job("b"), claim(7, false));
        let expected = [
            (job("a"), claim(999, true)),
            (job("a"), failed("999")),
            (job("b"), claim(7, false)),
        ];
        assert_eq!(writes.take(), expected);
        assert!(writes.is_empty() && writes.take().is_empty());
    }

    #[test]
    fn queued_task_moves_are_bounded() {
        let writes = BackgroundWrites::default();
        for at_ms in 0..100 {
            writes.add(job("a"), moved(at_ms));
        }
        writes.requeue(job("a"), moved(99));
        let taken = writes.take();
        assert_eq!((taken.len(), &taken[0]), (MOVES_MAX, &(job("a"), moved(99))));
    }

    #[test]
    fn requeue_does_not_overwrite_newer_write() {
        let writes = BackgroundWrites::default();
        writes.add(job("a"), failed("second"));
        writes.requeue(job("a"), failed("first"));
        writes.add(job("a"), claim(2, false));
        writes.requeue(job("a"), claim(1, true));
        assert_eq!(writes.take(), [(job("a"), claim(2, false)), (job("a"), failed("second"))]);
        writes.requeue(job("a"), failed("third"));
        assert_eq!(writes.take(), [(job("a"), failed("third"))]);
    }
}
