//! The servers that a transaction passed through before it reached the job's source.
//!
//! `peer` records the origin in `peer_meta.progress` with each transaction that it applies, so the origin also appears in the
//! target's binary log. Another job that reads this log extracts the origin (`peer_mysql::source::binlog::origin_mark`), and its
//! sink appends that job's source server. Two-way replication depends on this: a transaction must not return to a server that
//! it has already passed through.
//!
//! DDL is not committed with a progress row, so it carries its origin in the statement text (docs/algorithms/two-way.md#ddl).

use std::fmt;

use peer_schema::stable_hash::hex256;
use serde::{Deserialize, Serialize};

use crate::stream::transaction_set::TransactionId;

/// Maximum number of servers in an origin: as many as fit in the column of `peer_meta.progress` that stores it.
const DATABASES_MAX: usize = 27;
/// Prefix of the SQL comment that carries the origin at the start of a DDL statement.
const COMMENT: &str = "/* peer:origin=";
/// Name prefix of the marker tables, which carry the origin of a `DROP TABLE` as extra table names in the statement.
pub const MARKER_TABLE: &str = "origin_";

/// The length of a signing key in hex digits. It is limited by the space left in a marker table's name, which has at most 64
/// characters.
const KEY_DIGITS: usize = 12;

/// The `server_uuid`s of the servers, starting with the server on which the transaction was originally written. Empty if an
/// application wrote the transaction on the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub struct Origin {
    servers: Vec<String>,
    /// The key that authenticates an origin embedded in the text of a DDL statement. Empty for the origin of row changes.
    key: String,
}

impl Origin {
    /// Parses the text form of an [`Origin`]. `None` if the text is not a list of `server_uuid`s.
    pub fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::default());
        }
        let is_uuid = |uuid: &str| uuid.len() == 36 && uuid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let all: Vec<String> = text.split(',').map(str::to_owned).collect();
        all.iter().all(|uuid| is_uuid(uuid)).then_some(Self {
            servers: all,
            key: String::new(),
        })
    }

    /// Whether an application wrote the transaction on the source.
    pub fn is_local(&self) -> bool {
        self.servers.is_empty()
    }

    /// Whether the transaction has passed through this server.
    pub fn contains(&self, server_uuid: &str) -> bool {
        self.servers.iter().any(|uuid| uuid == server_uuid)
    }

    /// Returns the key with which an instance of a job signs its statements. Only readers of the meta schema can compute it.
    pub fn key_of(instance: &str) -> String {
        hex256(instance.as_bytes())[..KEY_DIGITS].to_owned()
    }

    #[must_use]
    pub fn signed(self, key: &str) -> Self {
        Self {
            key: key.to_owned(),
            ..self
        }
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    /// Reads the origin that the text of a DDL statement claims. The caller must check its key.
    pub fn from_statement(text: &str) -> Option<Self> {
        if let Some(rest) = text.trim_start().strip_prefix(COMMENT) {
            let (servers, key) = rest.split_once(" */")?.0.split_once(" key=")?;
            return Some(Self::parse(servers)?.signed(key));
        }
        if !text.starts_with("DROP") {
            return None;
        }
        let markers: Vec<_> = text
            .split('`')
            .filter_map(|name| name.strip_prefix(MARKER_TABLE)?.split_once('_'))
            .collect();
        let key = markers.first()?.1.get(..KEY_DIGITS)?;
        let servers: Vec<_> = markers.iter().map(|(server, _)| *server).collect();
        Some(Self::parse(&servers.join(","))?.signed(key))
    }

    /// Returns the SQL comment that carries this origin, to be prepended to a statement.
    pub fn comment(&self) -> String {
        format!("{COMMENT}{self} key={} */ ", self.key)
    }

    /// Returns the names of the marker tables for a `DROP TABLE`. The names include the connection ID, so that two jobs never
    /// drop each other's marker tables.
    pub fn marker_tables(&self, connection_id: u32) -> Vec<String> {
        let name = |uuid| format!("{MARKER_TABLE}{uuid}_{}{connection_id:x}", self.key);
        self.servers.iter().map(name).collect()
    }

    /// Adds the server that assigned the transaction's GTID. That server differs from the job's source if the transaction arrived
    /// by native replication.
    #[must_use]
    pub fn with_gtid_server(&self, gtid: &TransactionId) -> Self {
        self.through(&gtid.source.server_uuid().unwrap_or_default())
    }

    /// Returns the origin to record on the target for this transaction, which was read from the given source.
    #[must_use]
    pub fn through(&self, source_uuid: &str) -> Self {
        let mut all = self.servers.clone();
        // Validate strictly, because origins come from other peers and are embedded in SQL comments and table names.
        let is_plain =
            (1..=36).contains(&source_uuid.len()) && source_uuid.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if is_plain && !self.contains(source_uuid) {
            all.push(source_uuid.to_owned());
        }
        let forgotten = all.len().saturating_sub(DATABASES_MAX);
        Self {
            servers: all.split_off(forgotten),
            key: self.key.clone(),
        }
    }
}

impl From<Vec<String>> for Origin {
    fn from(servers: Vec<String>) -> Self {
        servers.iter().fold(Self::default(), |origin, server| origin.through(server))
    }
}

impl From<Origin> for Vec<String> {
    fn from(origin: Origin) -> Self {
        origin.servers
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.servers.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uuid(number: usize) -> String {
        format!("11111111-1111-1111-1111-{number:012}")
    }

    #[test]
    fn servers_are_added_once_and_round_trip() {
        let first = Origin::default().through(&uuid(1));
        let second = first.through(&uuid(2)).through(&uuid(1));
        assert_eq!(second.to_string(), format!("{},{}", uuid(1), uuid(2)));
        assert_eq!(Origin::parse(&second.to_string()), Some(second.clone()));
        assert!(second.contains(&uuid(1)) && second.contains(&uuid(2)) && !second.contains(&uuid(3)));
        assert!(Origin::default().is_local() && !first.is_local());
    }

    #[test]
    fn reads_origin_from_comment_or_marker_tables() {
        let origin = Origin::default().through(&uuid(1)).through(&uuid(2));
        let origin = origin.signed(&Origin::key_of("instance"));
        let altered = format!("{}ALTER TABLE t ADD c INT", origin.comment());
        assert_eq!(Origin::from_statement(&altered), Some(origin.clone()));
        let along: Vec<String> = origin.marker_tables(7).iter().map(|name| format!("`m`.`{name}`")).collect();
        let dropped = format!("DROP TABLE `s`.`t`,{} /* generated by server */", along.join(","));
        assert_eq!(Origin::from_statement(&dropped), Some(origin));
        for own in [
            "DROP TABLE `s`.`t`",
            "/* peer:origin= */ DROP TABLE t",
            "ALTER TABLE `origin_of_goods` ADD c INT",
        ] {
            assert!(Origin::from_statement(own).is_none_or(|origin| origin.is_local()), "{own}");
        }
    }

    #[test]
    fn malformed_origin_is_rejected() {
        assert_eq!(Origin::parse(""), Some(Origin::default()));
        assert_eq!(Origin::parse("a,b"), None);
    }

    #[test]
    fn text_length_is_bounded() {
        let origin = (0..99).fold(Origin::default(), |origin, number| origin.through(&uuid(number)));
        assert!(origin.to_string().len() <= 1024 && origin.contains(&uuid(98)));
    }
}
