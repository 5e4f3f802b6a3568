//! The alert rules: their names, default thresholds and messages.
//!
//! A message contains only names, a threshold and an error code. It never includes an error's text, which may contain row values.

use std::time::Duration;

use peer_replication::diagnostic::ErrorCode;
use peer_replication::stream::retention;
use peer_replication::text::format_time;
use serde::{Deserialize, Serialize};

use crate::alert::subject::AlertSubject;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertRule {
    Lag,
    /// A job has pending work but writes nothing.
    Stalled,
    Failed,
    Conflict,
    /// A job is waiting for an operator's decision on a schema change or on concurrent edits.
    Held,
    Paused,
    /// No peer is eligible to run a job.
    Unplaced,
    /// A verification found rows that differ, or cannot compare a table.
    Verify,
    /// The source may purge binlog that a job needs.
    Binlog,
    /// A peer is dead, or has not returned from a restart.
    PeerGone,
    /// A certificate, password or token is about to expire.
    Expiry,
    ClockSkew,
    Test,
    /// The old source of a switched job is writable or has been written to, or that of a promoted job is back.
    OldSource,
    /// The target of a job with `objects = true` could not take over.
    Standby,
    /// A failover has made a standby writable, or has left a former primary with transactions of its own.
    TargetFailover,
    /// The source is a replica that does not receive or apply its primary's transactions.
    SourceReplica,
}

/// Each rule with its name and default threshold. The thresholds are guesses. They are meant to keep a routine takeover or
/// restart from raising an alert, and still leave an operator time to act.
const RULES: [(AlertRule, &str, u64); 17] = [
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
    (AlertRule::Standby, "standby", 5 * MINUTE_MS),
    (AlertRule::TargetFailover, "target_failover", 0),
    (AlertRule::SourceReplica, "source_replica", MINUTE_MS),
];

impl AlertRule {
    pub fn parse(name: &str) -> Option<Self> {
        RULES.iter().find(|row| row.1 == name).map(|row| row.0)
    }

    /// Lists the valid rule names, for the error about an unknown name.
    pub fn expected() -> String {
        format!("one of {}", RULES.map(|row| row.1).join(", "))
    }

    pub fn as_str(self) -> &'static str {
        RULES[self as usize].1
    }

    /// Returns the threshold that applies unless an operator overrides it.
    pub fn default_ms(self) -> u64 {
        RULES[self as usize].2
    }

    /// Returns the rule's delivery priority. Rules that indicate data loss or explain other alerts come first, then those that
    /// stop a job, then the rest.
    pub fn priority(self) -> u8 {
        match self {
            Self::Binlog | Self::PeerGone | Self::OldSource => 0,
            Self::Failed | Self::Conflict | Self::Held | Self::Unplaced | Self::Stalled => 1,
            Self::Verify | Self::Lag | Self::Standby | Self::TargetFailover | Self::SourceReplica => 2,
            Self::Paused | Self::Expiry | Self::ClockSkew | Self::Test => 3,
        }
    }

    /// Says what is wrong. `code` is the code of the underlying error.
    pub fn describe(self, subject: &AlertSubject, threshold_ms: u64, code: Option<ErrorCode>) -> String {
        let time = format_time(Duration::from_millis(threshold_ms));
        let trouble = match self {
            Self::Lag => format!("is more than {time} behind its source"),
            Self::Stalled => format!("has made no progress, or has kept failing, for more than {time}"),
            Self::Failed => "has failed".to_owned(),
            Self::Conflict => "is paused by a conflicting row".to_owned(),
            Self::Held => "is waiting for an operator's decision".to_owned(),
            Self::Paused => format!("has been paused for more than {time}"),
            Self::Unplaced => "has no eligible peer to run on".to_owned(),
            Self::Verify => "has rows that differ between source and target, or tables that cannot be compared".to_owned(),
            Self::Binlog => format!("needs binary logs that its source has purged, or may purge within {time}"),
            Self::Standby => format!("has had a target that could not take over for more than {time}"),
            Self::TargetFailover if code == Some(ErrorCode::StandbyOpened) => "has a standby that has become writable".to_owned(),
            Self::TargetFailover => "has a former primary in its target's site that is writable or has diverged".to_owned(),
            Self::SourceReplica => format!("reads a replica that has not been replicating for more than {time}"),
            Self::OldSource if code == Some(ErrorCode::OldSourceReturned) => {
                "was promoted, and its old source is back but does not follow the new primary".to_owned()
            }
            Self::OldSource => "was switched, but its old source is writable or has been written to".to_owned(),
            Self::PeerGone => "is not responding".to_owned(),
            Self::Expiry if matches!(subject, AlertSubject::Token(_)) => format!("expires within {time}"),
            Self::Expiry if matches!(subject, AlertSubject::Job(_)) => {
                format!("uses a database certificate or password that expires within {time}")
            }
            Self::Expiry => format!("has a certificate that expires within {time}"),
            Self::ClockSkew => format!("has a clock that is off by more than {time}"),
            Self::Test => return "This is a test of the alert receivers. No action needed.".to_owned(),
        };
        let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
        format!("{subject} {trouble}{code}.")
    }

    pub(crate) fn advice(self, subject: &AlertSubject) -> String {
        match (self, subject) {
            (Self::Conflict, job) => format!("Run `peer conflicts {job}`"),
            (Self::Standby, job) => format!("Run `peer promote {job} --check`"),
            (Self::Verify, job) => format!("Run `peer verify {job}`"),
            (Self::PeerGone, AlertSubject::Peer(name)) => format!("Restart the peer, or run `peer node forget {name}`"),
            (Self::Expiry, AlertSubject::Token(name)) => format!("Replace the token, then run `peer token remove {name}`"),
            (Self::Expiry, AlertSubject::Job(_)) => {
                "Check `Ssl_server_not_after` and the job's account on source and target".to_owned()
            }
            (Self::Expiry, _) => "Renew the certificate that `access.certificate` refers to".to_owned(),
            (Self::ClockSkew, _) => "Check time synchronization (NTP) on the machines".to_owned(),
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
            let row = format!("| `{name}` | {} |", format_time(Duration::from_millis(default_ms)));
            assert!(include_str!("../../../../docs/monitoring/alerts.md").contains(&row), "{row}");
        }
    }
}
