//! Compares measurements with their thresholds, and opens and resolves incidents.
//!
//! Its only state is how long each condition has held. When another peer takes over the evaluation, it reads the incidents from
//! the job table and starts these timers from zero.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peer_replication::diagnostic::ErrorCode;

use crate::alert::incident::Incident;
use crate::alert::rule::AlertRule;
use crate::alert::settings::AlertPolicy;
use crate::alert::subject::AlertSubject;

/// How long a condition must be clear before its incident resolves, indexed by the number of relapses. Longer delays suppress
/// flapping but report the resolution later. The values are guesses.
const RESOLVE_AFTER_MS: [u64; 4] = [5_000, 60_000, 600_000, 3_600_000];

/// What was measured for one rule of one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertReading {
    /// The condition holds, with its error code if there is one. The threshold is how long the condition may last.
    Present(Option<ErrorCode>),
    /// A value in milliseconds that should stay below the threshold.
    Level(u64),
    /// A remaining time in milliseconds that should stay above the threshold.
    TimeLeft(u64),
    /// The value cannot be measured now, so an incident is neither opened nor resolved.
    Unknown,
}

impl AlertReading {
    /// Whether the reading violates the threshold. An open incident resolves only once the value clears the threshold by a
    /// margin, so that a value near the threshold does not cause flapping.
    fn is_violation(&self, threshold_ms: u64, is_open: bool) -> bool {
        let margin_ms = if is_open { threshold_ms / 5 } else { 0 };
        match self {
            Self::Present(_) => true,
            Self::Level(ms) => *ms > threshold_ms - margin_ms,
            Self::TimeLeft(ms) => *ms <= threshold_ms.saturating_add(margin_ms),
            Self::Unknown => is_open,
        }
    }
}

/// All readings taken at one moment. A subject and rule without a reading count as healthy.
pub type AlertReadings = BTreeMap<(AlertSubject, AlertRule), AlertReading>;

#[derive(Debug, Default)]
pub struct AlertEvaluator {
    seen: BTreeMap<(AlertSubject, AlertRule), Seen>,
}

#[derive(Debug)]
struct Seen {
    first: Duration,
    last: Duration,
}

impl AlertEvaluator {
    /// Returns the newly opened and resolved incidents, which the caller must write to the job table. `known` holds the incidents
    /// already stored there, and a change is returned on every call until `known` reflects it. `now` is monotonic, and `wall_ms`
    /// is used only for timestamps.
    pub fn evaluate(
        &mut self,
        readings: &AlertReadings,
        known: &[Incident],
        policy: &AlertPolicy,
        now: Duration,
        wall_ms: u64,
    ) -> Vec<Incident> {
        let known: BTreeMap<_, _> = known
            .iter()
            .map(|known| ((known.subject.clone(), known.rule), known))
            .collect();
        let mut before = std::mem::take(&mut self.seen);
        let keys: BTreeSet<_> = readings.keys().chain(known.keys()).chain(before.keys()).cloned().collect();
        let mut changes = Vec::new();
        for key in keys {
            let (subject, rule) = &key;
            let last = known.get(&key).copied();
            let open = last.filter(|last| last.is_open());
            let measured = readings.get(&key).zip(policy.threshold_ms(subject, *rule));
            let trouble = measured.filter(|(reading, threshold_ms)| reading.is_violation(*threshold_ms, open.is_some()));
            let begun = (trouble.is_some() || open.is_some()).then_some(Seen { first: now, last: now });
            let Some(mut seen) = before.remove(&key).or(begun) else {
                continue;
            };
            if let Some((reading, threshold_ms)) = trouble {
                seen.last = now;
                let (wait_ms, code) = match reading {
                    AlertReading::Present(code) => (threshold_ms, *code),
                    _ => (0, None),
                };
                if open.is_none() && now - seen.first >= Duration::from_millis(wait_ms) {
                    let summary = rule.describe(subject, threshold_ms, code);
                    changes.push(Incident::open(subject.clone(), *rule, summary, last, wall_ms));
                }
            } else if now - seen.last >= resolve_after(*rule, policy.threshold_ms(subject, *rule), open) {
                let Some(open) = open else { continue };
                changes.push(open.resolved(wall_ms));
                seen.first = now;
            }
            self.seen.insert(key, seen);
        }
        changes
    }
}

/// Returns how long a condition must be clear before its incident resolves. Only `lag` and `stalled` flap and need damping; for
/// example, a job in a crash loop runs for a while between failures.
fn resolve_after(rule: AlertRule, threshold_ms: Option<u64>, open: Option<&Incident>) -> Duration {
    let relapses = open.map_or(0, |open| usize::from(open.relapses));
    let damped_ms = RESOLVE_AFTER_MS[relapses.min(RESOLVE_AFTER_MS.len() - 1)];
    Duration::from_millis(match (rule, threshold_ms) {
        (AlertRule::Stalled, Some(threshold_ms)) => damped_ms.max(threshold_ms / 5),
        (AlertRule::Lag, Some(_)) => damped_ms,
        _ => RESOLVE_AFTER_MS[0],
    })
}

#[cfg(test)]
mod tests {
    use super::AlertReading::{Level, Present, TimeLeft, Unknown};
    use super::*;
    use crate::alert::settings::AlertSettingChange::Threshold;
    use crate::fixtures::{orders, policy};
    use crate::job_table::register::Register;

    const ON: Option<AlertReading> = Some(Present(None));

    /// Returns the seconds at which the incident opens or resolves. The wall clock is frozen, which must not affect the result.
    fn changes(threshold_ms: Option<u64>, mut known: Vec<Incident>, steps: &[(u64, Option<AlertReading>)]) -> Vec<u64> {
        let policy = policy(&[("orders", Threshold(AlertRule::Lag, threshold_ms))]);
        let mut evaluator = AlertEvaluator::default();
        let mut seconds = Vec::new();
        for (second, reading) in steps {
            let readings = AlertReadings::from_iter(reading.clone().map(|reading| ((orders(), AlertRule::Lag), reading)));
            for next in evaluator.evaluate(&readings, &known, &policy, Duration::from_secs(*second), 1) {
                assert!(
                    known
                        .iter()
                        .all(|last| last.version() < next.version() && last.is_open() != next.is_open())
                );
                known = vec![next];
                seconds.push(*second);
            }
        }
        seconds
    }

    fn open() -> Vec<Incident> {
        vec![Incident::open(orders(), AlertRule::Lag, String::new(), None, 9)]
    }

    #[test]
    fn opening_and_resolving_are_debounced() {
        let steps = [
            (0, ON),
            (5, None),
            (10, ON),
            (12, None),
            (19, ON),
            (20, ON),
            (21, ON),
            (25, None),
            (26, None),
        ];
        assert_eq!(changes(Some(10_000), vec![], &steps), [20, 26]);
    }

    #[test]
    fn reopening_is_debounced() {
        let steps = [(0, ON), (10, ON), (15, None), (16, ON), (25, ON)];
        assert_eq!(changes(Some(10_000), vec![], &steps), [10, 15, 25]);
    }

    #[test]
    fn flapping_value_is_one_incident() {
        let levels = [(0, 100), (10, 101), (20, 90), (30, 80), (40, 101)].map(|(at, ms)| (at, Some(Level(ms))));
        assert_eq!(changes(Some(100), vec![], &levels), [10, 30, 40]);
        let times = [(0, 101), (10, 100), (20, 110), (30, 121)].map(|(at, ms)| (at, Some(TimeLeft(ms))));
        assert_eq!(changes(Some(100), vec![], &times), [10, 30]);
    }

    #[test]
    fn unknown_reading_changes_nothing() {
        for known in [vec![], open()] {
            assert!(changes(Some(0), known, &[(0, Some(Unknown)), (60, Some(Unknown))]).is_empty());
        }
    }

    #[test]
    fn incident_stays_open_across_takeover() {
        assert!(changes(Some(60_000), open(), &[(0, None), (1, ON), (30, ON), (90, ON)]).is_empty());
    }

    #[test]
    fn turning_a_rule_off_resolves_its_incident() {
        assert_eq!(changes(None, open(), &[(0, ON), (5, ON), (10, ON)]), [5]);
    }

    #[test]
    fn oscillating_value_is_one_incident() {
        let steps = (0..3_600).step_by(10).map(|at| (at, Some(Level(at % 200))));
        assert_eq!(
            changes(Some(100), vec![], &steps.collect::<Vec<_>>()),
            [110, 200, 310, 450, 510]
        );
    }

    #[test]
    fn crash_looping_job_counts_as_stalled() {
        let mut evaluator = AlertEvaluator::default();
        let policy = policy(&[]);
        let opened = (0..600).find(|second| {
            let stalled = (second % 30 < 10).then(|| ((orders(), AlertRule::Stalled), Present(None)));
            !evaluator
                .evaluate(
                    &AlertReadings::from_iter(stalled),
                    &[],
                    &policy,
                    Duration::from_secs(*second),
                    1,
                )
                .is_empty()
        });
        assert_eq!(opened, Some(300));
    }
}
