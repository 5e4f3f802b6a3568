//! The audit record of a command that changes something or was refused.
//!
//! Written by the peer that received the command, and replicated to the other peers by `actors::access`. Texts are truncated to
//! bound the size of an entry.

use std::collections::BTreeMap;

use peer_replication::ids::{JobName, NodeId};
use peer_replication::serialization::is_default;
use peer_replication::text::is_label;
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};

use crate::access::caller::Caller;

const TEXT_CHARS_MAX: usize = 300;
/// Lists that other peers relay are accepted up to this number, and a peer's own lists up to twice this number. `AuditSeen` is
/// sent together with the token table, so an unlimited number of lists would stop the removal of a token from propagating.
const LISTS_MAX: usize = 1000;
/// Suffix appended to a peer's id to name its list of refused or failed commands. Peer ids never contain a slash.
pub const REFUSED: &str = "/refused";
/// Suffix appended to a peer's id to name its list of requests from other peers.
pub const PEER_REQUESTS: &str = "/peers";

/// The sequence number of the newest known entry in each audit list. A peer records successful commands in a list under its own
/// id, and refused or failed commands in a separate list.
pub type AuditSeen = BTreeMap<NodeId, u64>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// When the command was received, by the receiving peer's clock, as RFC 3339 UTC.
    pub at: String,
    pub peer: String,
    /// The user's name, or `token NAME`; empty for an unidentified caller.
    pub who: String,
    pub from: String,
    /// The command's name, such as `pause`.
    pub command: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub arguments: String,
    /// The job that the command applied to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobName>,
    /// The value of `--reason`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The error code and message if the command was refused or failed; empty if it succeeded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
    /// Number of refusals before this entry that were not logged because of rate limiting.
    #[serde(default, skip_serializing_if = "is_default")]
    pub left_out: u64,
    /// Whether another peer sent the request. Such entries go to a separate list, so that they cannot push users' commands out of
    /// the log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_peer: bool,
}

impl AuditEntry {
    pub fn new(caller: &Caller, command: &str, arguments: &str, reason: &str) -> Self {
        Self {
            who: truncate(caller.name()),
            from: truncate(caller.origin()),
            command: command.to_owned(),
            arguments: truncate(arguments),
            reason: truncate(reason),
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
            refused: truncate(why),
            ..self
        }
    }

    /// Returns the entry as it is stored and shown, whoever wrote it: each text is one short line, and the job's name is valid.
    #[must_use]
    pub fn normalized(mut self) -> Self {
        for text in [
            &mut self.at,
            &mut self.peer,
            &mut self.who,
            &mut self.from,
            &mut self.command,
            &mut self.arguments,
            &mut self.reason,
            &mut self.refused,
        ] {
            *text = truncate(text);
        }
        self.job = self.job.filter(JobName::is_valid);
        self
    }

    /// Whether the entry records a user's successful command, rather than a refusal or a request from another peer.
    pub fn is_user_change(&self) -> bool {
        self.refused.is_empty() && !self.is_of_peer
    }

    /// Whether `caller` may read this entry. A caller who is restricted to some jobs sees only the entries for those jobs.
    pub fn is_visible_to(&self, caller: &Caller) -> bool {
        match &self.job {
            Some(job) => caller.covers(job),
            None => caller.jobs().is_everything(),
        }
    }
}

/// An entry as it is stored and replicated. The entries of each list are numbered consecutively.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Identifies the audit list, which belongs to the peer that wrote the entry.
    pub node: NodeId,
    pub number: u64,
    pub entry: AuditEntry,
}

impl AuditRecord {
    /// Returns the id of the peer that the list belongs to; `None` if no peer can have such a list.
    pub fn author(&self) -> Option<&str> {
        let list = self.node.0.as_str();
        let id = [REFUSED, PEER_REQUESTS].iter().find_map(|suffix| list.strip_suffix(suffix));
        Some(id.unwrap_or(list)).filter(|id| is_label(id))
    }
}

/// Returns the records from `sender` that may be stored by a peer that already has the lists in `seen`.
pub fn admit_records(mut records: Vec<AuditRecord>, sender: &NodeId, mut seen: AuditSeen) -> Vec<AuditRecord> {
    records.retain(|record| {
        let Some(author) = record.author() else { return false };
        let lists_max = if author == sender.0 { 2 * LISTS_MAX } else { LISTS_MAX };
        if seen.len() < lists_max {
            seen.entry(record.node.clone()).or_default();
        }
        seen.contains_key(&record.node)
    });
    records
}

fn truncate(text: &str) -> String {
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
    fn entry_is_truncated_to_one_line() {
        let caller = Caller::user("anna", None, "the socket");
        let entry = AuditEntry::new(&caller, "set", &"x".repeat(5000), "one\ntwo");
        assert_eq!(entry.arguments.chars().count(), TEXT_CHARS_MAX + 1);
        assert_eq!(entry.reason, "one\\ntwo");
    }

    #[test]
    fn member_cannot_add_invalid_or_unlimited_lists() {
        let relayed = (0..5000).map(|number| format!("n{number}/peers"));
        let lists = ["a b".to_owned(), "n/other".to_owned()].into_iter().chain(relayed);
        let records = lists.chain(["sender".to_owned()]).map(|list| AuditRecord {
            node: NodeId(list),
            number: 1,
            entry: AuditEntry::default(),
        });
        let admitted = admit_records(records.collect(), &NodeId("sender".into()), AuditSeen::new());
        assert_eq!(admitted.len(), LISTS_MAX + 1);
        assert_eq!(
            [admitted[0].author(), admitted[LISTS_MAX].author()],
            [Some("n0"), Some("sender")]
        );
    }

    #[test]
    fn refusals_and_peer_requests_are_not_user_changes() {
        let mut entry = AuditEntry::new(&Caller::user("anna", None, "the socket"), "verify", "", "");
        assert!(entry.is_user_change());
        assert!(!entry.clone().refused("PEER2202").is_user_change());
        entry.is_of_peer = true;
        assert!(!entry.is_user_change());
    }
}
