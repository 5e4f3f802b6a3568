//! Which features of a table definition each family and version of server has.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Family {
    #[default]
    MySql,
    MariaDb,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerVersion {
    pub family: Family,
    /// The version as a number, such as 80402 for 8.4.2.
    pub number: u32,
}

/// MySQL 8.0.
impl Default for ServerVersion {
    fn default() -> Self {
        Self::mysql(80_033)
    }
}

/// The name and series: `MariaDB 10.11`.
impl fmt::Display for ServerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.is_mariadb() { "MariaDB" } else { "MySQL" };
        write!(f, "{name} {}.{}", self.number / 10_000, self.number / 100 % 100)
    }
}

impl ServerVersion {
    pub const fn mysql(number: u32) -> Self {
        Self {
            family: Family::MySql,
            number,
        }
    }

    pub const fn mariadb(number: u32) -> Self {
        Self {
            family: Family::MariaDb,
            number,
        }
    }

    /// Whether the server prints the JSON number 1.0 as `1`, as MySQL 5.7 does.
    pub fn omits_zero_fractions(self) -> bool {
        !self.is_mariadb() && !self.is_mysql_at_least(80_000)
    }

    pub fn is_mariadb(self) -> bool {
        self.family == Family::MariaDb
    }

    pub fn is_mysql_at_least(self, number: u32) -> bool {
        !self.is_mariadb() && self.number >= number
    }

    pub fn is_mariadb_at_least(self, number: u32) -> bool {
        self.is_mariadb() && self.number >= number
    }

    /// Whether both servers convert values and print expressions by the same rules. That holds within one release series, and
    /// among all versions of MySQL from 8.0 on.
    pub fn is_like(self, other: Self) -> bool {
        let is_same_series = self.family == other.family && self.number / 100 == other.number / 100;
        is_same_series || self.is_mysql_at_least(80_000) && other.is_mysql_at_least(80_000)
    }

    /// MySQL before 8.0.16 parses `CHECK` and then ignores it.
    pub(crate) fn has_checks(self) -> bool {
        self.is_mariadb() || self.number >= 80_016
    }

    pub(crate) fn has_default_expressions(self) -> bool {
        self.is_mariadb() || self.number >= 80_013
    }

    /// Older servers parse `DESC` in an index and then ignore it.
    pub(crate) fn has_descending_indexes(self) -> bool {
        self.is_mysql_at_least(80_000) || self.is_mariadb_at_least(100_800)
    }

    pub(crate) fn has_invisible_columns(self) -> bool {
        self.is_mariadb() || self.number >= 80_023
    }

    /// Whether the server has `RENAME COLUMN` and invisible indexes.
    pub fn is_after_mysql_5_7(self) -> bool {
        self.is_mariadb() || self.number >= 80_000
    }

    /// MySQL before 9.0 parses `REFERENCES` in a column definition and then ignores it.
    pub(crate) fn has_inline_references(self) -> bool {
        self.is_mariadb() || self.number >= 90_000
    }

    /// Whether `EXCHANGE PARTITION` accepts `WITHOUT VALIDATION`.
    pub fn has_unvalidated_exchange(self) -> bool {
        !self.is_mariadb() || self.number >= 110_400
    }

    pub(crate) fn has_vectors(self) -> bool {
        self.is_mysql_at_least(90_000) || self.is_mariadb_at_least(110_700)
    }

    /// Names the order in which this server sorts a key column. Two columns are known to sort alike only if the names are equal.
    pub fn sort_order(self, data_type: &str, collation: Option<&str>) -> String {
        const IN_BOTH_FAMILIES: [&str; 8] = [
            "ascii_bin",
            "ascii_general_ci",
            "latin1_bin",
            "latin1_swedish_ci",
            "utf8mb3_bin",
            "utf8mb3_general_ci",
            "utf8mb4_bin",
            "utf8mb4_general_ci",
        ];
        match (data_type, collation) {
            ("binary" | "varbinary" | "inet4" | "inet6", _) => "bytes".to_owned(),
            // Key ranges compare these by number, whatever the collation of their labels.
            ("enum" | "set", _) => "numbers".to_owned(),
            (_, Some(collation)) if IN_BOTH_FAMILIES.contains(&collation) => collation.to_owned(),
            (_, Some(collation)) => format!("{collation} of {:?}", self.family),
            // This includes MariaDB's UUID, whose order has changed between versions.
            (_, None) => format!("{data_type} of {self}"),
        }
    }
}
