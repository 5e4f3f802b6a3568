//! Which databases a transaction was in before the source it is read from.
//!
//! `peer` notes it in `peer_meta.progress` with each transaction that it applies, so it stands in the target's binary log too. The reader of another
//! job finds it there (`mysql::source::binlog::origin_mark`) and hands it on to its sink, which adds the source. Two jobs in opposite directions need
//! it: a transaction must not return to a database that it has been in.
//!
//! DDL has no progress row beside it, and carries its origin in its text (docs/algorithms/two-way.md#ddl).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::stream::gtid_set::{Gtid, SourceId};

/// Databases that are remembered: as many as the column holds.
const DATABASES_MAX: usize = 27;
/// Begins the comment at the front of a statement.
const COMMENT: &str = "/* peer:origin=";
/// Begins the names of the marker tables in a DROP TABLE.
const MARKER_TABLE: &str = "origin_";

/// The `server_uuid`s of these databases, the one where the transaction was written first of all in front. Empty if an application wrote it on
/// the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin(Vec<String>);

impl Origin {
    /// Reads what [`Origin`] writes as text. `None` if that is no list of `server_uuid`s.
    pub fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::default());
        }
        let is_uuid = |uuid: &str| uuid.len() == 36 && uuid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let all: Vec<String> = text.split(',').map(str::to_owned).collect();
        all.iter().all(|uuid| is_uuid(uuid)).then_some(Self(all))
    }

    /// An application wrote the transaction on the source.
    pub fn is_local(&self) -> bool {
        self.0.is_empty()
    }

    /// The transaction was in this database.
    pub fn contains(&self, server_uuid: &str) -> bool {
        self.0.iter().any(|uuid| uuid == server_uuid)
    }

    /// Reads the origin in the text of a DDL statement. `None` if peer did not write it.
    pub fn of_statement(text: &str) -> Option<Self> {
        if let Some(rest) = text.trim_start().strip_prefix(COMMENT) {
            return Self::parse(rest.split_once(" */")?.0);
        }
        if !text.starts_with("DROP") {
            return None;
        }
        let names = text
            .split('`')
            .filter_map(|name| Some(name.strip_prefix(MARKER_TABLE)?.split_once('_')?.0));
        let passed: Vec<&str> = names.collect();
        Self::parse(&passed.join(",")).filter(|origin| !origin.is_local())
    }

    /// The comment for the front of a statement.
    pub fn comment(&self) -> String {
        format!("{COMMENT}{self} */ ")
    }

    /// Returns the names of the marker tables for a DROP TABLE. With the connection's id in them, two jobs do not drop each other's.
    pub fn marker_tables(&self, connection_id: u32) -> Vec<String> {
        self.0
            .iter()
            .map(|uuid| format!("{MARKER_TABLE}{uuid}_{connection_id}"))
            .collect()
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
        let mut all = self.0.clone();
        if !source_uuid.is_empty() && !self.contains(source_uuid) {
            all.push(source_uuid.to_owned());
        }
        let forgotten = all.len().saturating_sub(DATABASES_MAX);
        Self(all.split_off(forgotten))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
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
