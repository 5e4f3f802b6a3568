//! An incident: the current or most recent firing of one alert rule for one subject.
//!
//! The subject and the rule determine the record's name in the job table. Peers that open the incident concurrently therefore
//! open the same record, and a recurring problem takes no extra space.

use peer_replication::ids::JobName;
use serde::{Deserialize, Serialize};

use crate::alert::rule::AlertRule;
use crate::alert::subject::AlertSubject;
use crate::job_table::register::Register;

/// How long a resolved incident stays listed, and is still sent to a receiver that missed it. A day is long enough for an
/// operator to see in the morning what happened overnight.
const RECENT_MS: u64 = 24 * 3_600_000;
/// An incident that reopens within this time after being resolved counts as a relapse. The value is a guess.
const RELAPSE_MS: u64 = 3_600_000;

/// An incident is opened, then resolved, and may later be reopened. Times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub subject: AlertSubject,
    pub rule: AlertRule,
    /// What is wrong.
    pub summary: String,
    pub opened_ms: u64,
    /// When the incident was resolved; `None` while it is open.
    pub resolved_ms: Option<u64>,
    /// Number of consecutive times that the incident reopened within an hour of being resolved.
    pub relapses: u8,
}

impl Incident {
    /// Opens an incident. It supersedes `last`, even if `last` was written by a peer whose clock is ahead.
    pub fn open(subject: AlertSubject, rule: AlertRule, summary: String, last: Option<&Self>, now_ms: u64) -> Self {
        Self {
            subject,
            rule,
            summary,
            opened_ms: now_ms.max(last.map_or(0, |last| last.version() + 1)),
            resolved_ms: None,
            relapses: last
                .filter(|last| now_ms.saturating_sub(last.version()) < RELAPSE_MS)
                .map_or(0, |last| last.relapses.saturating_add(1)),
        }
    }

    #[must_use]
    pub fn resolved(&self, now_ms: u64) -> Self {
        Self {
            resolved_ms: Some(now_ms.max(self.version().saturating_add(1))),
            ..self.clone()
        }
    }

    pub fn is_open(&self) -> bool {
        self.resolved_ms.is_none()
    }

    /// Returns the summary and, while the incident is open, the recommended action.
    pub fn message(&self) -> String {
        if !self.is_open() || self.rule == AlertRule::Test {
            return self.summary.clone();
        }
        format!("{} {}.", self.summary, self.rule.advice(&self.subject))
    }

    /// Whether the incident is open, or was resolved within the last day.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        self.resolved_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) < RECENT_MS)
    }

    /// Returns the name of the incident's record in the job table. It is never a valid job name.
    pub fn record_name(&self) -> JobName {
        JobName(format!("incident:{}/{}", self.subject, self.rule.as_str()))
    }
}

impl Register for Incident {
    const FIELD: &'static str = "incident";

    fn version(&self) -> u64 {
        self.resolved_ms.unwrap_or(self.opened_ms)
    }
}

/// Marks an incident as dismissed because an operator has abandoned its subject, for example with `peer node forget`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentDismissal {
    opened_ms: u64,
}

impl IncidentDismissal {
    /// Returns a dismissal of this incident. It does not apply if the incident is reopened later.
    pub fn new(incident: &Incident) -> Self {
        Self {
            opened_ms: incident.opened_ms,
        }
    }
}

impl Register for IncidentDismissal {
    const FIELD: &'static str = "dismissal";

    fn version(&self) -> u64 {
        self.opened_ms
    }
}
