//! Which of the servers in `hosts` a job reads (docs/failover.md).
//!
//! `mysql::source::replica_set` asks the servers and acts on the choice. Whether the chosen one has all that the target has is checked afterwards, by
//! `mysql::stages::source_start`.

use std::cmp::Reverse;

use crate::core::stream::gtid_set::GtidSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerState {
    /// `host:port`.
    pub address: String,
    /// `read_only` is off.
    pub is_writable: bool,
    /// `gtid_executed`.
    pub executed: GtidSet,
}

/// Two servers take writes. Even the one that is further may be the wrong one: an old primary comes back with transactions that nobody else has.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SplitBrain<'a>(pub &'a ServerState, pub &'a ServerState);

/// Returns the server to read: the writable one, else the first of those that are furthest. `None` if there is none.
///
/// # Errors
/// See [`SplitBrain`].
pub(crate) fn choose(servers: &[ServerState]) -> Result<Option<&ServerState>, SplitBrain<'_>> {
    let Some(best) = servers
        .iter()
        .min_by_key(|server| Reverse((server.is_writable, server.executed.count())))
    else {
        return Ok(None);
    };
    let rival = servers
        .iter()
        .find(|server| server.is_writable && server.address != best.address);
    rival.map_or(Ok(Some(best)), |rival| Err(SplitBrain(best, rival)))
}

impl ServerState {
    /// Whether a job should leave this server for the one that was chosen a while ago. Comparing with an older answer keeps it from hopping between
    /// servers that overtake each other.
    pub(crate) fn is_superseded_by(&self, chosen_before: &Self) -> bool {
        let is_behind = self.executed.count() < chosen_before.executed.count();
        self.address != chosen_before.address
            && if self.is_writable == chosen_before.is_writable {
                is_behind
            } else {
                chosen_before.is_writable
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(address: &str, is_writable: bool, executed: &str) -> ServerState {
        ServerState {
            address: address.into(),
            is_writable,
            executed: GtidSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{executed}")).expect("a set"),
        }
    }

    #[test]
    fn the_primary_is_read_and_else_the_server_that_is_furthest() {
        for (servers, expected) in [
            ([server("a", false, "1-9"), server("b", true, "1-5")], "b"),
            ([server("a", false, "1-5"), server("b", false, "1-9")], "b"),
            ([server("a", false, "1-5"), server("b", false, "1-5")], "a"),
        ] {
            assert_eq!(
                choose(&servers).expect("no split brain").expect("one").address,
                expected,
                "{servers:?}"
            );
        }
        assert!(choose(&[server("a", true, "1-5"), server("b", true, "1-6")]).is_err());
    }

    #[test]
    fn a_job_leaves_a_server_that_turned_read_only_or_fell_behind_and_no_other() {
        let primary = server("b", true, "1-5");
        assert!(server("a", false, "1-9").is_superseded_by(&primary));
        assert!(server("a", false, "1-4").is_superseded_by(&server("b", false, "1-5")));
        assert!(!server("a", true, "1-5").is_superseded_by(&primary));
        assert!(!server("b", false, "1-5").is_superseded_by(&primary));
        assert!(!primary.is_superseded_by(&server("a", false, "1-9")));
    }
}
