//! What is kept of a command that changes something, or that was refused.
//!
//! Written by the peer that was asked, copied to the others by `actors::access`. Texts are cut, so that an entry has a bound.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::access::caller::Caller;
use crate::core::ids::{JobName, NodeId};
use crate::core::printable::one_line;

const TEXT_CHARS_MAX: usize = 300;

/// For each list of a peer the number of its newest entry that is known. What was done stands under the peer's id, what was refused or failed in a list
/// of its own.
pub type AuditSeen = BTreeMap<NodeId, u64>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// When, by the clock of the peer that was asked; RFC 3339 UTC.
    pub at: String,
    pub peer: String,
    /// The user's name, or `token NAME`; empty for somebody unknown.
    pub who: String,
    pub from: String,
    /// The command, `pause`.
    pub command: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub arguments: String,
    /// To which job; `None` if it was for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobName>,
    /// `--reason`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The code and what was found if it was refused or failed; empty if it was done.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
    /// How many refusals before this one were only counted, because they came too fast.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub left_out: u64,
    /// Another peer sent the request. Such entries have a list of their own, so that they do not push out those of people.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_peer: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks with a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl AuditEntry {
    pub fn of(caller: &Caller, command: &str, arguments: &str, reason: &str) -> Self {
        Self {
            who: cut(caller.name()),
            from: cut(caller.origin()),
            command: command.to_owned(),
            arguments: cut(arguments),
            reason: cut(reason),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn for_job(self, job: Option<JobName>) -> Self {
        Self { job, ..self }
    }

    #[must_use]
    pub fn refused(self, why: &str) -> Self {
        Self {
            refused: cut(why),
            ..self
        }
    }

    /// Whether this caller may read it. Who is kept to some jobs sees what was done with these.
    pub fn is_for(&self, caller: &Caller) -> bool {
        match &self.job {
            Some(job) => caller.covers(job),
            None => caller.jobs().is_everything(),
        }
    }
}

/// An entry as it is stored and sent: the numbers of one peer have no gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The list of the peer that wrote it.
    pub node: NodeId,
    pub number: u64,
    pub entry: AuditEntry,
}

fn cut(text: &str) -> String {
    let mut cut: String = one_line(text).chars().take(TEXT_CHARS_MAX).collect();
    if cut.len() < text.len() && cut.chars().count() == TEXT_CHARS_MAX {
        cut.push('…');
    }
    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_a_bound_and_no_line_feed() {
        let caller = Caller::user("anna", None, "the socket");
        let entry = AuditEntry::of(&caller, "set", &"x".repeat(5000), "one\ntwo");
        assert_eq!(entry.arguments.chars().count(), TEXT_CHARS_MAX + 1);
        assert_eq!(entry.reason, "one\\ntwo");
    }
}
