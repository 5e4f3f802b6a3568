//! Whether an interrupted schema change must still be run, has completed, or has an unknown outcome (docs/algorithms/ddl.md).
//!
//! `peer_mysql::sink::ddl::alteration` passes in the journal of earlier attempts and the table's current definition. Definitions
//! are compared by hash. Apart from the job, only an operator is expected to change the table, either to fix the cause of a
//! rejected statement or to apply the change by hand.

use peer_schema::definition::{ServerVersion, TableDefinition};
use peer_schema::stable_hash::hex256;

/// Returns the hash by which the journal recognizes a definition. The AUTO_INCREMENT counter and the server's version are not part of it.
pub fn definition_hash(definition: &TableDefinition) -> String {
    let text = String::from(TableDefinition {
        counter: None,
        server: ServerVersion::default(),
        ..definition.clone()
    });
    hex256(text.as_bytes())[..60].to_owned()
}

/// A reason for which a statement needs an operator's approval. An approval covers only the reasons that the operator was shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum ApprovalReason {
    /// `on_ddl` says `pause`.
    Policy,
    /// An operator has asked to skip the statement, but later rows depend on it.
    Skip,
    /// The target has no equivalent of a feature.
    Feature,
    /// The plan may discard data or leave different rows.
    Plan,
}

/// The state of the statement in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attempt {
    None,
    /// The job is waiting for an operator's approval; the statement has not run.
    Asked {
        /// Each reason that the job has reported, with the number of restarts that had been requested at that time.
        reasons: Vec<(ApprovalReason, u64)>,
        before: String,
    },
    /// The statement may have run, or may still have been running when the job's owner died.
    Begun {
        before: String,
    },
    /// The target rejected the statement, so it had no effect.
    Refused {
        before: String,
    },
}

impl Attempt {
    /// Whether the journal records the intent to run the statement.
    pub fn is_begun(&self) -> bool {
        matches!(self, Self::Begun { .. })
    }

    /// Whether an operator has restarted the job since it reported this reason. `restarts` is the current number of restarts. A
    /// statement that was already started counts as approved.
    pub fn is_approved(&self, reason: ApprovalReason, restarts: u64) -> bool {
        match self {
            Self::Asked { reasons, .. } => reasons.iter().any(|(reported, then)| *reported == reason && restarts > *then),
            attempt => attempt.is_begun(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverDecision {
    Run,
    /// The statement has run, or an operator made the change by hand.
    Done,
    /// The table matches neither the old nor the expected definition.
    Unclear,
}

/// Decides how to continue, given the journal's `attempt` and the table's current definition `now`. `has_effect` is whether that
/// definition shows the statement's effect. It is `None` for a statement without a visible effect, which is safe to repeat.
pub fn verdict(attempt: &Attempt, now: &str, has_effect: Option<bool>) -> TakeoverDecision {
    let (Attempt::Asked { before, .. } | Attempt::Begun { before } | Attempt::Refused { before }) = attempt else {
        return TakeoverDecision::Run;
    };
    match has_effect.filter(|_| before != now) {
        Some(true) => TakeoverDecision::Done,
        Some(false) if attempt.is_begun() => TakeoverDecision::Unclear,
        _ => TakeoverDecision::Run,
    }
}

#[cfg(test)]
mod tests {
    use super::TakeoverDecision::{Done, Run, Unclear};
    use super::*;

    #[test]
    fn statement_counts_as_done_only_if_the_definition_changed_and_shows_it() {
        let begun = Attempt::Begun { before: "a".into() };
        let refused = Attempt::Refused { before: "a".into() };
        for (attempt, now, has_effect, expected) in [
            (&Attempt::None, "b", Some(true), Run),
            (&begun, "a", Some(true), Run),
            (&begun, "b", Some(true), Done),
            (&begun, "b", Some(false), Unclear),
            (&begun, "b", None, Run),
            (&refused, "b", Some(true), Done),
            (&refused, "b", Some(false), Run),
        ] {
            assert_eq!(
                verdict(attempt, now, has_effect),
                expected,
                "{attempt:?} {now} {has_effect:?}"
            );
        }
    }
}
