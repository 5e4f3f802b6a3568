//! An incident: one rule that fires, or fired last, for one subject.
//!
//! Subject and rule name its record in the job table, so peers that both open it have opened the same one, and trouble that returns takes no more room.

use serde::{Deserialize, Serialize};

use crate::core::alert::rule::AlertRule;
use crate::core::alert::subject::AlertSubject;
use crate::core::ids::JobName;
use crate::core::job::register::Register;

/// How long a resolved incident is listed, and is offered to a receiver that missed it. A day covers the last night.
const RECENT_MS: u64 = 24 * 3_600_000;
/// Trouble that returns within this time is a relapse. A guess.
const RELAPSE_MS: u64 = 3_600_000;

/// It is open, then resolved, and may be opened anew. Times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub subject: AlertSubject,
    pub rule: AlertRule,
    /// What is wrong and what to do.
    pub summary: String,
    pub opened_ms: u64,
    /// When it was over; `None` if it is open.
    pub resolved_ms: Option<u64>,
    /// How often in a row it came back within an hour of its end.
    pub relapses: u8,
}

impl Incident {
    /// Opens an incident. It supersedes `last`, even if that was written by a clock that is ahead.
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

    /// Whether it is open, or was so within the last day.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        self.resolved_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) < RECENT_MS)
    }

    /// Returns the name of its record, which no job can have.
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

/// Stands beside an incident whose subject an operator has given up, as `peer forget` does.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IncidentDismissal {
    opened_ms: u64,
}

impl IncidentDismissal {
    /// Returns the dismissal of this incident, which does not cover a later one.
    pub(crate) fn new(incident: &Incident) -> Self {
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
