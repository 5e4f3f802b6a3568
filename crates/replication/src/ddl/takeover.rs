//! Whether an interrupted schema change must still be run, has completed, or has an unknown outcome (docs/algorithms/ddl.md).
//!
//! The planner passes in the journal of earlier attempts and the table's current definition. Definitions
//! are compared by hash. Apart from the job, only an operator is expected to change the table, either to fix the cause of a
//! rejected statement or to apply the change by hand.

use std::collections::HashSet;

use peer_schema::definition::{IndexOrigin, ServerVersion, TableChange, TableDefinition};
use peer_schema::stable_hash::hex256;

use crate::diagnostic::redactable::Redactable;

/// Returns the hash by which the journal recognizes a definition. The AUTO_INCREMENT counter and the server's version are not part of it.
pub fn definition_hash(definition: &TableDefinition) -> String {
    hex256(stable_text(definition).as_bytes())[..60].to_owned()
}

fn stable_text(definition: &TableDefinition) -> String {
    String::from(TableDefinition {
        counter: None,
        server: ServerVersion::default(),
        ..definition.clone()
    })
}

/// Returns `has_effect` for [`verdict`], for a begun change of only names, comments or options.
///
/// A different hash does not prove that such a change has run: an operator may have changed something else, and a hash from before
/// an upgrade may differ although the table does not. If `current` has neither the old nor the new form of any changed line, the
/// change is repeated, unless it renames something, because a second exchange of names would undo the first.
pub(crate) fn wording_effect(change: TableChange<'_>, current: &TableDefinition) -> Option<bool> {
    let [before, after, current] = [change.before, change.after, current].map(comparable_lines);
    let (added, removed) = (&after - &before, &before - &after);
    let renames = !change.intent.renamed_columns.is_empty() || !change.intent.renamed_indexes.is_empty();
    if !added.is_disjoint(&current) {
        Some(true)
    } else if renames && !added.is_empty() && removed.is_disjoint(&current) {
        Some(false)
    } else {
        None
    }
}

/// Returns the lines of a definition, without what differs between a modelled table and one that a server has printed.
fn comparable_lines(definition: &TableDefinition) -> HashSet<String> {
    let mut table = definition.clone();
    for index in &mut table.indexes {
        index.origin = IndexOrigin::User;
    }
    for column in &mut table.columns {
        column.states_collation = true;
    }
    let text = stable_text(&table);
    text.lines().map(|line| line.trim_end_matches(',').to_owned()).collect()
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
    /// The target does not show whether an interrupted statement has run. The approval says that the table now has its effect.
    Outcome,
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

/// A schema change that was started but not marked as done, or a resynchronization that waits for an approval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// Empty for a resynchronization.
    pub gtid: String,
    pub statement: Redactable,
    pub attempt: Attempt,
}

impl JournalEntry {
    /// `request` is the version of the job that asks for the resynchronization.
    pub(crate) fn of_resync(request: u64, restarts: u64) -> Self {
        Self {
            gtid: String::new(),
            statement: "".into(),
            attempt: Attempt::Asked {
                reasons: vec![(ApprovalReason::Plan, restarts)],
                before: request.to_string(),
            },
        }
    }

    pub(crate) fn is_of_statement(&self) -> bool {
        !self.gtid.is_empty()
    }

    pub(crate) fn is_of_resync(&self, request: u64) -> bool {
        !self.is_of_statement() && matches!(&self.attempt, Attempt::Asked { before, .. } if *before == request.to_string())
    }
}

impl Attempt {
    /// Whether the journal records the intent to run the statement.
    pub fn is_begun(&self) -> bool {
        matches!(self, Self::Begun { .. })
    }

    /// Whether the job has reported this reason to an operator.
    pub(crate) fn has_asked(&self, reason: ApprovalReason) -> bool {
        matches!(self, Self::Asked { reasons, .. } if reasons.iter().any(|(reported, _)| *reported == reason))
    }

    /// Whether an operator has restarted the job since it reported this reason. `restarts` is the current number of restarts. A
    /// statement that was already started counts as approved.
    pub(crate) fn is_approved(&self, reason: ApprovalReason, restarts: u64) -> bool {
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
    use peer_schema::definition::ChangeIntent;

    use super::TakeoverDecision::{Done, Run, Unclear};
    use super::*;

    fn table(parts: &str, options: &str) -> TableDefinition {
        let sql = format!("CREATE TABLE t (a int, b int, {parts}) ENGINE=InnoDB {options} DEFAULT CHARSET=latin1");
        TableDefinition::from_server(&sql, "s", ServerVersion::default()).expect("parses")
    }

    #[test]
    fn new_comment_is_set_again_unless_the_table_has_it() {
        let change = TableChange {
            before: &table("KEY x (a)", ""),
            after: &table("KEY x (a)", "COMMENT='new'"),
            intent: &ChangeIntent::default(),
        };
        let effect = |parts, options| wording_effect(change, &table(parts, options));
        assert_eq!(effect("KEY x (a), KEY z (b)", "AUTO_INCREMENT=7 COMMENT='new'"), Some(true));
        assert_eq!(effect("KEY x (a), KEY z (b)", ""), None);
        assert_eq!(effect("KEY x (a)", "COMMENT='other'"), None);
    }

    #[test]
    fn exchange_of_names_is_run_only_on_a_table_with_the_old_ones() {
        let change = TableChange {
            before: &table("KEY x (a), KEY y (b)", ""),
            after: &table("KEY y (a), KEY x (b)", ""),
            intent: &ChangeIntent {
                renamed_indexes: vec![("x".into(), "y".into()), ("y".into(), "x".into())],
                ..ChangeIntent::default()
            },
        };
        let effect = |parts| {
            let mut current = table(parts, "");
            for index in &mut current.indexes {
                index.origin = IndexOrigin::Unknown;
            }
            wording_effect(change, &current)
        };
        assert_eq!(effect("KEY y (a), KEY x (b), KEY z (a, b)"), Some(true));
        assert_eq!(effect("KEY x (a), KEY y (b), KEY z (a, b)"), None);
        assert_eq!(effect("KEY y (a, b), KEY x (b, a)"), Some(false));
    }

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
