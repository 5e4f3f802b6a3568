//! Which databases a transaction was in before the source it is read from.
//!
//! `peer` notes it in `peer_meta.progress` with each transaction that it applies, so it stands in the target's binary log too. The reader of another
//! job finds it there (`mysql::source::binlog::origin_mark`) and hands it on to its sink, which adds the source. Two jobs in opposite directions need
//! it: a transaction must not return to a database that it has been in.
//!
//! DDL has no progress row beside it, and carries its origin in its text (docs/algorithms/two-way.md#ddl).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::stable_hash::hex256;
use crate::core::stream::gtid_set::{Gtid, SourceId};

/// Databases that are remembered: as many as the column holds.
const DATABASES_MAX: usize = 27;
/// Begins the comment at the front of a statement.
const COMMENT: &str = "/* peer:origin=";
/// Begins the names of the marker tables in a DROP TABLE.
pub(crate) const MARKER_TABLE: &str = "origin_";

/// Hex digits of a key: what is left of the 64 characters in the name of a marker table.
const KEY_DIGITS: usize = 12;

/// The `server_uuid`s of these databases, the one where the transaction was written first of all in front. Empty if an application wrote it on
/// the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub struct Origin {
    servers: Vec<String>,
    /// Signs the origin in the text of a statement; empty for the origin of rows.
    key: String,
}

impl Origin {
    /// Reads what [`Origin`] writes as text. `None` if that is no list of `server_uuid`s.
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

    /// An application wrote the transaction on the source.
    pub fn is_local(&self) -> bool {
        self.servers.is_empty()
    }

    /// The transaction was in this database.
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
    pub fn of_statement(text: &str) -> Option<Self> {
        if let Some(rest) = text.trim_start().strip_prefix(COMMENT) {
            let (servers, key) = rest.split_once(" */")?.0.split_once(" key=")?;
            return Some(Self::parse(servers)?.signed(key));
        }
        if !text.starts_with("DROP") {
            return None;
        }
        let markers = Vec::from_iter(
            text.split('`')
                .filter_map(|name| name.strip_prefix(MARKER_TABLE)?.split_once('_')),
        );
        let key = markers.first()?.1.get(..KEY_DIGITS)?;
        let servers = Vec::from_iter(markers.iter().map(|(server, _)| *server));
        Some(Self::parse(&servers.join(","))?.signed(key))
    }

    /// The comment for the front of a statement.
    pub fn comment(&self) -> String {
        format!("{COMMENT}{self} key={} */ ", self.key)
    }

    /// Returns the names of the marker tables for a DROP TABLE. With the connection's id in them, two jobs do not drop each other's.
    pub fn marker_tables(&self, connection_id: u32) -> Vec<String> {
        let name = |uuid| format!("{MARKER_TABLE}{uuid}_{}{connection_id:x}", self.key);
        self.servers.iter().map(name).collect()
    }

    /// Adds the server that gave a transaction its GTID. That is not the one where it is read if MySQL's own replication brought it there.
    #[must_use]
    pub fn with_gtid_server(&self, gtid: &Gtid) -> Self {
        let server = SourceId {
            tag: String::new(),
            ..gtid.source.clone()
        };
        self.through(&server.to_string())
    }

    /// The origin of what is written elsewhere with this transaction, which was read from this source.
    #[must_use]
    pub fn through(&self, source_uuid: &str) -> Self {
        let mut all = self.servers.clone();
        // Origins come from other peers, and go into SQL comments and the names of tables.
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
    fn each_database_that_a_transaction_passes_is_added_once_and_read_back() {
        let first = Origin::default().through(&uuid(1));
        let second = first.through(&uuid(2)).through(&uuid(1));
        assert_eq!(second.to_string(), format!("{},{}", uuid(1), uuid(2)));
        assert_eq!(Origin::parse(&second.to_string()), Some(second.clone()));
        assert!(second.contains(&uuid(1)) && second.contains(&uuid(2)) && !second.contains(&uuid(3)));
        assert!(Origin::default().is_local() && !first.is_local());
    }

    #[test]
    fn a_statement_says_where_it_was_by_a_comment_or_by_marker_tables() {
        let origin = Origin::default().through(&uuid(1)).through(&uuid(2));
        let origin = origin.signed(&Origin::key_of("instance"));
        let altered = format!("{}ALTER TABLE t ADD c INT", origin.comment());
        assert_eq!(Origin::of_statement(&altered), Some(origin.clone()));
        let along: Vec<String> = origin.marker_tables(7).iter().map(|name| format!("`m`.`{name}`")).collect();
        let dropped = format!("DROP TABLE `s`.`t`,{} /* generated by server */", along.join(","));
        assert_eq!(Origin::of_statement(&dropped), Some(origin));
        for own in [
            "DROP TABLE `s`.`t`",
            "/* peer:origin= */ DROP TABLE t",
            "ALTER TABLE `origin_of_goods` ADD c INT",
        ] {
            assert!(Origin::of_statement(own).is_none_or(|origin| origin.is_local()), "{own}");
        }
    }

    #[test]
    fn what_is_no_list_of_servers_is_not_read() {
        assert_eq!(Origin::parse(""), Some(Origin::default()));
        assert_eq!(Origin::parse("a,b"), None);
    }

    #[test]
    fn the_text_fits_its_column_however_many_databases_were_passed() {
        let origin = (0..99).fold(Origin::default(), |origin, number| origin.through(&uuid(number)));
        assert!(origin.to_string().len() <= 1024 && origin.contains(&uuid(98)));
    }
}
