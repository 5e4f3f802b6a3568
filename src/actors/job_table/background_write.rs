//! What this peer itself writes into the job table while nobody waits for it: claims, moves, and the holds of failed jobs.
//!
//! Added by `tasks` and `placement` through `JobTable`, taken by the writer before each order. Nothing is lost while the process
//! lives: a full queue before the disk does not matter, and what the disk refuses is put back. Bounded: per job the newest claim, the
//! last failure, and as many moves as its record keeps.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::core::ids::JobName;
use crate::core::job::failure::{Cause, Move, merge_moves};
use crate::core::job::merge::claim_order;
use crate::core::job::record::Claim;
use crate::core::redactable::Redactable;

#[derive(Clone, Debug, PartialEq)]
pub enum BackgroundWrite {
    /// This peer won the fence, chose a source, took up a new text or released.
    Claim(Box<Claim>),
    /// This peer gave the sink up for others.
    Moved(Box<Move>),
    /// The job failed on this peer and waits for an operator.
    Failed {
        reason: Redactable,
        cause: Box<Cause>,
        /// This peer's name.
        author: String,
        /// Wall clock for people, RFC 3339 UTC.
        at: String,
    },
}

#[derive(Debug, Default)]
struct OfJob {
    claim: Option<Box<Claim>>,
    moves: Vec<Move>,
    failure: Option<BackgroundWrite>,
}

/// Everything that waits to be written. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackgroundWrites(Arc<Mutex<BTreeMap<JobName, OfJob>>>);

impl BackgroundWrites {
    /// Adds a write; it replaces an older claim or failure of the job.
    pub(crate) fn add(&self, job: JobName, write: BackgroundWrite) {
        let mut all = self.lock();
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

    /// Adds again what could not be written, unless something newer of its kind came meanwhile.
    pub(crate) fn put_back(&self, job: JobName, write: BackgroundWrite) {
        let has_failure = self.lock().get(&job).is_some_and(|of_job| of_job.failure.is_some());
        if !(has_failure && matches!(write, BackgroundWrite::Failed { .. })) {
            self.add(job, write);
        }
    }

    /// Takes everything that is to be written: of each job the claim first, the failure last.
    pub(crate) fn take(&self) -> Vec<(JobName, BackgroundWrite)> {
        let all = std::mem::take(&mut *self.lock());
        let in_order = |(job, of_job): (JobName, OfJob)| {
            let claim = of_job.claim.map(BackgroundWrite::Claim).into_iter();
            let moves = of_job.moves.into_iter().map(|made| BackgroundWrite::Moved(Box::new(made)));
            let all = claim.chain(moves).chain(of_job.failure);
            all.map(|write| (job.clone(), write)).collect::<Vec<_>>()
        };
        all.into_iter().flat_map(in_order).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobName, OfJob>> {
        // A panic while it was held leaves whole entries.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::error_code::ErrorCode;
    use crate::core::ids::{Epoch, NodeId};
    use crate::core::job::failure::{MOVES_MAX, RunId};
    use crate::core::job::status::ErrorReport;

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
    fn of_each_job_the_newest_claim_and_the_last_failure_are_kept() {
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
    fn every_move_is_kept_as_long_as_the_record_keeps_it() {
        let writes = BackgroundWrites::default();
        for at_ms in 0..100 {
            writes.add(job("a"), moved(at_ms));
        }
        writes.put_back(job("a"), moved(99));
        let taken = writes.take();
        assert_eq!((taken.len(), &taken[0]), (MOVES_MAX, &(job("a"), moved(99))));
    }

    #[test]
    fn what_is_put_back_does_not_replace_what_came_meanwhile() {
        let writes = BackgroundWrites::default();
        writes.add(job("a"), failed("second"));
        writes.put_back(job("a"), failed("first"));
        writes.add(job("a"), claim(2, false));
        writes.put_back(job("a"), claim(1, true));
        assert_eq!(writes.take(), [(job("a"), claim(2, false)), (job("a"), failed("second"))]);
        writes.put_back(job("a"), failed("third"));
        assert_eq!(writes.take(), [(job("a"), failed("third"))]);
    }
}
