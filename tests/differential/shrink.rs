//! Reduces a failing script by delta debugging, within a budget of runs.

use crate::differential::script::{Event, Script, Step};
use crate::differential::trial::{Verdict, Worker};

struct Shrinker<'a> {
    worker: &'a mut Worker,
    script: Script,
    verdict: Verdict,
    runs_left: u64,
}

/// Returns the shortest script found that fails in the same way, and its verdict.
pub fn shrink(worker: &mut Worker, script: &Script, verdict: &Verdict, runs: u64) -> (Script, Verdict) {
    let mut shrinker = Shrinker {
        worker,
        script: script.clone(),
        verdict: verdict.clone(),
        runs_left: runs,
    };
    let is_paused = shrinker.attempt(with_maximum_lag(script));
    let mut size = script.steps.len();
    while shrinker.runs_left > 0 {
        size = size.div_ceil(3);
        if !shrinker.remove_chunks(size, is_paused) && size == 1 {
            break;
        }
    }
    (shrinker.script, shrinker.verdict)
}

/// Replaces the job events: the job finishes its copy, and is then paused until the end. This makes the lag deterministic.
fn with_maximum_lag(script: &Script) -> Script {
    let steps = script.steps.iter().flat_map(|step| match step {
        Step::Job(Event::Submit) => [Event::Submit, Event::Sync, Event::Pause].map(Step::Job).to_vec(),
        Step::Job(_) => Vec::new(),
        Step::Sql(_) => vec![step.clone()],
    });
    Script {
        steps: steps.collect(),
        ..script.clone()
    }
}

impl Shrinker<'_> {
    /// Goes backward, because later steps depend on earlier ones. Returns whether any step was removed.
    fn remove_chunks(&mut self, size: usize, keeps_events: bool) -> bool {
        let is_fixed = |step: &Step| matches!(step, Step::Job(event) if keeps_events || *event == Event::Submit);
        let before = self.script.steps.len();
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(size);
            let mut candidate = self.script.clone();
            let steps = candidate.steps.into_iter().enumerate();
            let kept = steps.filter(|(at, step)| !(start..end).contains(at) || is_fixed(step));
            candidate.steps = kept.map(|(_, step)| step).collect();
            self.attempt(candidate);
            end = start.min(self.script.steps.len());
        }
        self.script.steps.len() < before
    }

    /// Keeps the accepted steps of the candidate if it fails in the same way.
    fn attempt(&mut self, candidate: Script) -> bool {
        if candidate == self.script || self.runs_left == 0 {
            return false;
        }
        self.runs_left -= 1;
        let (accepted, verdict) = self.worker.replay(&candidate);
        let is_reproduced = verdict.failure_kind() == self.verdict.failure_kind();
        if is_reproduced {
            (self.script, self.verdict) = (accepted, verdict);
        }
        is_reproduced
    }
}
