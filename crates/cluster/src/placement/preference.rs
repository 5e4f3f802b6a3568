//! How well a peer matches a job's preferences: affinities first, then spreads.
//!
//! Used by `placement::ranking`, which orders equally preferred peers by rendezvous hash. Preferences never exclude a peer.
//! Scores use exact integer arithmetic, and the relative order of two peers does not depend on idle peers. A membership change
//! alone therefore never reorders the other peers.

use std::collections::BTreeMap;

use peer_replication::ids::NodeId;
use peer_replication::job::{Constraint, JobSpec, Spread, Task};

use crate::membership::member::{Attributes, Member};
use crate::placement::constraint::{CONSTRAINTS_MAX, Rule, compile};

/// Scores are reported in thousandths.
const THOUSAND: i64 = 1000;

/// How well one peer matches the preferences; greater is better. `affinity` and `spread` are for display, in thousandths
/// from -1000 to 1000.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Preference {
    /// Sum of the weights of the matching affinities.
    affinity_points: i64,
    /// Weighted sum of the remaining room in each spread, multiplied by the number of tasks in the cluster.
    spread_points: i64,
    /// Sum of the matching weights divided by the sum of all weights; `None` if there are no affinities.
    pub affinity: Option<i32>,
    /// Weighted mean of the spread scores; `None` if there are no spreads.
    pub spread: Option<i32>,
}

/// The compiled preferences of one task, with the task counts of the current roster.
#[derive(Debug)]
pub(crate) struct Scorer {
    /// Each affinity's rule and weight. The rule is `None` if only a newer version can compile it; such a rule matches no peer.
    affinities: Vec<(Option<Rule>, i64)>,
    spreads: Vec<SpreadCounts>,
    /// Number of tasks on all live peers, including the task being placed.
    tasks: i64,
}

/// One spread rule, with the number of running tasks for each value of its attribute.
#[derive(Debug)]
struct SpreadCounts {
    value: Option<Rule>,
    spread: Spread,
    used: BTreeMap<String, i64>,
}

impl Scorer {
    /// Compiles the job-level and task-level preferences. `running` is the peer that currently runs the task; the task is
    /// excluded from that peer's count.
    pub(crate) fn new(spec: &JobSpec, task: Task, roster: &[Member], running: Option<&NodeId>) -> Self {
        let own = match task {
            Task::Source => &spec.source.preferences,
            Task::Sink => &spec.sink.preferences,
        };
        // `config` enforces `CONSTRAINTS_MAX`, but apply the limit again, because jobs also arrive from other peers and from
        // snapshots.
        let of_job = &spec.preferences;
        let affinities = of_job.affinities.iter().take(CONSTRAINTS_MAX);
        let affinities = affinities.chain(own.affinities.iter().take(CONSTRAINTS_MAX));
        let spreads = of_job.spreads.iter().take(CONSTRAINTS_MAX);
        let spreads: Vec<&Spread> = spreads.chain(own.spreads.iter().take(CONSTRAINTS_MAX)).collect();
        let counted: Vec<(Attributes, i64)> = if spreads.is_empty() {
            Vec::new()
        } else {
            roster
                .iter()
                .filter(|member| member.is_live())
                .map(|member| (member.attributes(), other_tasks(member, running)))
                .collect()
        };
        Self {
            affinities: affinities
                .map(|wish| (compile(&wish.test).ok(), i64::from(wish.weight)))
                .collect(),
            tasks: counted.iter().map(|(_, tasks)| tasks).sum::<i64>() + 1,
            spreads: spreads
                .into_iter()
                .map(|spread| SpreadCounts::new(spread, &counted))
                .collect(),
        }
    }

    /// Scores a peer with these attributes.
    pub(crate) fn score(&self, attributes: &Attributes) -> Preference {
        let matches = |rule: &Option<Rule>| rule.as_ref().is_some_and(|rule| rule.matches(attributes));
        let matching = self.affinities.iter().filter(|(rule, _)| matches(rule));
        let affinity_points = matching.map(|(_, weight)| weight).sum();
        let weights: i64 = self.affinities.iter().map(|(_, weight)| weight.abs()).sum();
        let spread_points = self
            .spreads
            .iter()
            .map(|shares| i64::from(shares.spread.weight) * shares.headroom(attributes, self.tasks))
            .sum();
        let shares: i64 = self.spreads.iter().map(|shares| i64::from(shares.spread.weight)).sum();
        Preference {
            affinity_points,
            spread_points,
            affinity: thousandths(affinity_points.saturating_mul(THOUSAND), weights),
            spread: thousandths(spread_points, shares.saturating_mul(self.tasks)),
        }
    }
}

fn other_tasks(member: &Member, running: Option<&NodeId>) -> i64 {
    let tasks = i64::from(member.tasks.total());
    if running == Some(&member.id) {
        (tasks - 1).max(0)
    } else {
        tasks
    }
}

/// Returns `points / whole`, clamped to ±1000; `None` if `whole` is 0. The caller has already scaled `points` by 1000.
fn thousandths(points: i64, whole: i64) -> Option<i32> {
    let part = points.checked_div(whole)?.clamp(-THOUSAND, THOUSAND);
    i32::try_from(part).ok()
}

impl SpreadCounts {
    fn new(spread: &Spread, counted: &[(Attributes, i64)]) -> Self {
        // Resolve the spread's attribute in the same way as the left operand of a constraint.
        let left = Constraint {
            attribute: spread.attribute.clone(),
            operator: "is_set".into(),
            value: String::new(),
        };
        let mut shares = Self {
            value: compile(&left).ok(),
            spread: spread.clone(),
            used: BTreeMap::new(),
        };
        for (attributes, tasks) in counted {
            if let Some(value) = shares.value_of(attributes) {
                *shares.used.entry(value).or_default() += tasks;
            }
        }
        shares
    }

    /// Returns a peer's bucket, which is its value of the spread attribute. If the spread lists target percentages, all unlisted
    /// values share one bucket, the empty string.
    fn value_of(&self, attributes: &Attributes) -> Option<String> {
        let value = self.value.as_ref()?.left_operand(attributes)?;
        let targets = &self.spread.targets;
        let is_rest = !targets.is_empty() && targets.iter().all(|target| target.value != value);
        Some(if is_rest { String::new() } else { value.to_owned() })
    }

    /// Returns how much room is left in a peer's bucket, multiplied by 1000 × `tasks`. Before scaling, 1 means that the bucket is
    /// empty, and -1 means that it is full or that the peer lacks the attribute.
    fn headroom(&self, attributes: &Attributes, tasks: i64) -> i64 {
        let least = -tasks * THOUSAND;
        let Some(value) = self.value_of(attributes) else {
            return least;
        };
        let used = self.used.get(&value).copied().unwrap_or_default();
        if self.spread.targets.is_empty() {
            return (tasks - 2 * used) * THOUSAND;
        }
        match self.target_percent(&value) {
            0 => least,
            // (desired - (used + 1)) / desired, with desired = percent of all tasks.
            percent => (tasks * THOUSAND - (used + 1) * 100 * THOUSAND / percent).max(least),
        }
    }

    fn target_percent(&self, value: &str) -> i64 {
        let targets = &self.spread.targets;
        let percent_sum: i64 = targets.iter().map(|target| i64::from(target.percent)).sum();
        match targets.iter().find(|target| target.value == value) {
            Some(target) => i64::from(target.percent),
            None => (100 - percent_sum).max(0),
        }
    }
}

#[cfg(test)]
#[path = "preference_tests.rs"]
mod tests;
