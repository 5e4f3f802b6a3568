//! The steps of a cut-over and their order (docs/algorithms/cutover.md). `actors::cutover::driver` carries them out.
//!
//! Every step can be repeated, and two peers may work on one cut-over at once. A failure before the decision aborts the cut-over.
//! After the decision, the cut-over cannot be rolled back, so each step is retried until it succeeds.

use peer_replication::stream::TransactionSet;

use crate::cutover::state::{CutoverOptions, CutoverPhase};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutoverStep {
    /// Does all slow work that can be done while applications are still writing.
    Prepare,
    /// Waits for the operator's `--exec-before`.
    AwaitHook,
    Hold,
    /// Waits until the target has applied these transactions or, with `--wait-for-quiet`, until writes to the tables have
    /// stopped.
    Drain(TransactionSet),
    Commit(TransactionSet),
    /// Asks the source for its decision, and aborts the cut-over if there is none yet. This also reveals the result of a commit
    /// whose response was lost.
    Conclude,
    /// Waits for the target to apply any writes that privileged accounts made while the decision was being recorded.
    DrainLate,
    Retire,
    StartFailback,
    Open,
    AwaitFailback,
    /// Publishes a new phase in the job table. `Holding` is published before writes are blocked, so that a peer that takes over
    /// knows that it may have to unblock them.
    Enter(CutoverPhase),
    End,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    Done,
    /// The step may or may not have taken effect.
    Failed,
    /// The source's response: its decision, if any, and its executed GTID set.
    Source(Option<bool>, TransactionSet),
}

impl CutoverStep {
    /// Returns the first step of a phase.
    pub fn of(phase: CutoverPhase) -> Self {
        match phase {
            CutoverPhase::Preparing => Self::Prepare,
            CutoverPhase::Ready => Self::AwaitHook,
            CutoverPhase::Holding => Self::Hold,
            CutoverPhase::Committed => Self::DrainLate,
            CutoverPhase::Opened => Self::AwaitFailback,
            CutoverPhase::Refused | CutoverPhase::Aborted | CutoverPhase::Done | CutoverPhase::Abandoned => Self::End,
        }
    }

    #[must_use]
    pub fn next(self, outcome: StepOutcome, options: &CutoverOptions) -> Self {
        use StepOutcome::{Failed, Source};
        match (self, outcome) {
            (Self::Prepare | Self::AwaitHook, Failed) => Self::Enter(CutoverPhase::Refused),
            (Self::Prepare, _) if options.has_hook => Self::Enter(CutoverPhase::Ready),
            (Self::Prepare | Self::AwaitHook, _) => Self::Enter(CutoverPhase::Holding),
            (Self::Hold, Source(None, executed)) => Self::Drain(executed),
            (Self::Hold | Self::Commit(_), _) | (Self::Drain(_), Failed) => Self::Conclude,
            (Self::Drain(executed), _) => Self::Commit(executed),
            (Self::Conclude, Source(Some(true), _)) => Self::Enter(CutoverPhase::Committed),
            (Self::Conclude, Source(Some(false), _)) => Self::Enter(CutoverPhase::Aborted),
            (step @ Self::Conclude, _) | (step, Failed) => step,
            (Self::DrainLate, _) => Self::Retire,
            (Self::Retire, _) if !options.no_failback => Self::StartFailback,
            (Self::Retire | Self::StartFailback, _) => Self::Open,
            (Self::Open, _) => Self::Enter(CutoverPhase::Opened),
            (Self::AwaitFailback, _) => Self::Enter(CutoverPhase::Done),
            (Self::Enter(phase), _) => Self::of(phase),
            (Self::End, _) => Self::End,
        }
    }

    /// Whether `--abort` can interrupt this step.
    pub fn is_abortable(&self) -> bool {
        matches!(self, Self::Prepare | Self::AwaitHook) || self.is_timed()
    }

    /// Whether `--timeout` applies to this step.
    pub fn is_timed(&self) -> bool {
        matches!(self, Self::Hold | Self::Drain(_) | Self::Commit(_))
    }
}
