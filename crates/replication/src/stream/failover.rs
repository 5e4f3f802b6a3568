//! Which of the servers in `hosts` a job reads (docs/guides/source-failover.md).
//!
//! `peer_mysql::source::replica_set` queries the servers and acts on the choice. `peer_mysql::stages::source_start` then checks that the
//! chosen server has every transaction that the target has applied.

use std::cmp::Reverse;

use crate::stream::transaction_set::TransactionSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerState {
    /// `host:port`.
    pub address: String,
    /// `read_only` is off.
    pub is_writable: bool,
    /// `gtid_executed`.
    pub executed: TransactionSet,
}

/// The error returned when two servers are writable. Choosing the server with more transactions is not safe, because an old
/// primary can come back with transactions that no other server has.
#[derive(Debug, PartialEq, Eq)]
pub struct SplitBrain<'a>(pub &'a ServerState, pub &'a ServerState);

/// Returns the server to read from: the writable server, or else the server with the most transactions (the first such server
/// in a tie). `None` if there is no server.
///
/// # Errors
/// See [`SplitBrain`].
pub fn choose(servers: &[ServerState]) -> Result<Option<&ServerState>, SplitBrain<'_>> {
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
    /// Whether a job should switch from this server to `chosen_before`, which is the state of the preferred server at an earlier
    /// check. Comparing with that older state prevents flapping between servers that keep overtaking each other.
    pub fn is_superseded_by(&self, chosen_before: &Self) -> bool {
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
            executed: TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{executed}")).expect("a set"),
        }
    }

    #[test]
    fn prefers_primary_then_most_advanced_replica() {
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
    fn fails_over_only_from_read_only_or_lagging_server() {
        let primary = server("b", true, "1-5");
        assert!(server("a", false, "1-9").is_superseded_by(&primary));
        assert!(server("a", false, "1-4").is_superseded_by(&server("b", false, "1-5")));
        assert!(!server("a", true, "1-5").is_superseded_by(&primary));
        assert!(!server("b", false, "1-5").is_superseded_by(&primary));
        assert!(!primary.is_superseded_by(&server("a", false, "1-9")));
    }
}
