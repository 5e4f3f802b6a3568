//! The alert rules: their names, their default thresholds, and the sentences that tell of them.
//!
//! A sentence is made of names, a threshold and an error's code. The text of an error is never used, because it may quote a row.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::core::alert::subject::AlertSubject;
use crate::core::error_code::ErrorCode;
use crate::core::size::show_time;
use crate::core::stream::retention;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertRule {
    Lag,
    /// A job has work and writes nothing.
    Stalled,
    Failed,
    Conflict,
    /// A schema change or concurrent edits wait for a decision.
    Held,
    Paused,
    /// No peer may run a job.
    Unplaced,
    /// A verification found rows that differ, or cannot compare a table.
    Verify,
    /// The source may purge binlog that a job needs.
    Binlog,
    /// A peer is dead, or is not back from its restart.
    PeerGone,
    /// A certificate, a password or a token expires.
    Expiry,
    ClockSkew,
    Test,
    /// The old source of a switched job is writable, or was written.
    OldSource,
}

/// Each rule with its name and its default threshold. The thresholds outlast a takeover or a restart, and leave time to act; they are guesses.
const RULES: [(AlertRule, &str, u64); 14] = [
    (AlertRule::Lag, "lag", 5 * MINUTE_MS),
    (AlertRule::Stalled, "stalled", 5 * MINUTE_MS),
    (AlertRule::Failed, "failed", 0),
    (AlertRule::Conflict, "conflict", 0),
    (AlertRule::Held, "held", 0),
    (AlertRule::Paused, "paused", HOUR_MS),
    (AlertRule::Unplaced, "unplaced", MINUTE_MS),
    (AlertRule::Verify, "verify", 0),
    (AlertRule::Binlog, "binlog", retention::WARNING_MS.0),
    (AlertRule::PeerGone, "peer_gone", MINUTE_MS),
    (AlertRule::Expiry, "expiry", 14 * 24 * HOUR_MS),
    (AlertRule::ClockSkew, "clock_skew", 5_000),
    (AlertRule::Test, "test", 0),
    (AlertRule::OldSource, "old_source", 0),
];

impl AlertRule {
    pub fn parse(name: &str) -> Option<Self> {
        RULES.iter().find(|row| row.1 == name).map(|row| row.0)
    }

    /// Returns what a refusal of another name expects.
    pub fn expected() -> String {
        format!("one of {}", RULES.map(|row| row.1).join(", "))
    }

    pub fn as_str(self) -> &'static str {
        RULES[self as usize].1
    }

    /// Returns the threshold that holds unless an operator sets another one.
    pub fn default_ms(self) -> u64 {
        RULES[self as usize].2
    }

    /// Returns its place when several are due: what loses data or explains other trouble, then what stops a job, then the rest.
    pub fn priority(self) -> u8 {
        match self {
            Self::Binlog | Self::PeerGone | Self::OldSource => 0,
            Self::Failed | Self::Conflict | Self::Held | Self::Unplaced | Self::Stalled => 1,
            Self::Verify | Self::Lag => 2,
            Self::Paused | Self::Expiry | Self::ClockSkew | Self::Test => 3,
        }
    }

    /// Returns what is wrong and what to do. `code` is that of the error behind it.
    pub fn describe(self, subject: &AlertSubject, threshold_ms: u64, code: Option<ErrorCode>) -> String {
        let time = show_time(Duration::from_millis(threshold_ms));
        let trouble = match self {
            Self::Lag => format!("is more than {time} behind its source"),
            Self::Stalled => format!("has made no progress, or has kept failing, for more than {time}"),
            Self::Failed => "has failed".to_owned(),
            Self::Conflict => "is paused by a row that does not fit".to_owned(),
            Self::Held => "waits for an operator's decision".to_owned(),
            Self::Paused => format!("has been paused for more than {time}"),
            Self::Unplaced => "has no peer that may run it".to_owned(),
            Self::Verify => "has rows that differ between source and target, or tables that cannot be compared".to_owned(),
            Self::Binlog => format!("needs binlog that its source has purged, or may purge within {time}"),
            Self::OldSource => "was switched, but its old source is writable or has been written".to_owned(),
            Self::PeerGone => "does not answer".to_owned(),
            Self::Expiry if matches!(subject, AlertSubject::Token(_)) => format!("expires within {time}"),
            Self::Expiry if matches!(subject, AlertSubject::Job(_)) => {
                format!("uses a database certificate or password that expires within {time}")
            }
            Self::Expiry => format!("has a certificate that expires within {time}"),
            Self::ClockSkew => format!("has a clock that is more than {time} off"),
            Self::Test => return "This is a test of the alert receivers. No action needed.".to_owned(),
        };
        let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
        format!("{subject} {trouble}{code}. {}.", self.advice(subject))
    }

    fn advice(self, subject: &AlertSubject) -> String {
        match (self, subject) {
            (Self::Conflict, job) => format!("Run `peer conflicts {job}`"),
            (Self::Verify, job) => format!("Run `peer verify {job}`"),
            (Self::PeerGone, AlertSubject::Peer(name)) => format!("Start it again, or run `peer forget {name}`"),
            (Self::Expiry, AlertSubject::Token(name)) => format!("Replace it, then run `peer token remove {name}`"),
            (Self::Expiry, AlertSubject::Job(_)) => {
                "Check `Ssl_server_not_after` and the job's account on source and target".to_owned()
            }
            (Self::Expiry, _) => "Renew the file that `access.certificate` names".to_owned(),
            (Self::ClockSkew, _) => "Check the time service of the machines".to_owned(),
            (_, job) => format!("Run `peer status {job}`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_one_name_and_its_default_is_documented() {
        for (rule, name, default_ms) in RULES {
            assert_eq!(serde_json::json!(rule), rule.as_str());
            let row = format!("| `{name}` | {} |", show_time(Duration::from_millis(default_ms)));
            assert!(include_str!("../../../docs/alerts.md").contains(&row), "{row}");
        }
    }
}
