//! The one place that knows how MySQL 5.7, later MySQL and MariaDB differ (docs/reference/servers.md).
//!
//! A `Session` finds its server's flavor at login. Other modules ask the flavor for SQL or for a capability, and never
//! compare versions.

use std::fmt;

use itertools::Itertools;
use peer_replication::diagnostic::Action;
use peer_replication::stream::{PositionForm, TransactionSet};
use peer_schema::definition::{DdlSession, Family, IndexKind, ServerVersion, SqlCollation, sql_mode};
use peer_schema::sql::token::ParseMode;
use peer_schema::sql::versioned_comment;
use peer_schema::table::{Column, ColumnKind, TableSchema};

use crate::flavor::hosting::Hosting;

pub(crate) mod hosting;

pub(crate) const SUPPORTED: &str = "MySQL 5.7 or later, or MariaDB 10.6 or later";
pub(crate) const NEWEST_TESTED: &str = "MySQL 9.7 or MariaDB 11.8";
/// Collation ID of `utf8mb4_general_ci`, which every server supports.
pub(crate) const UTF8MB4_GENERAL_CI: u16 = 45;
const UTF8MB4_0900_AI_CI: u16 = 255;
/// Servers that speak the MySQL protocol but have no compatible binary log.
const MYSQL_EMULATORS: [&str; 5] = ["tidb", "oceanbase", "vitess", "doris", "clickhouse"];
/// Error codes for a statement that exceeded the limit set by `Flavor::time_limited`.
pub(crate) const TIME_LIMIT_EXCEEDED: [u16; 2] = [3024, 1969];
/// Errors that `Flavor::failing_expression` raises.
pub(crate) const FAILING_EXPRESSION: [u16; 2] = [3141, 1242];
/// A kind and version of server. The default is a self-managed MySQL 8.0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flavor {
    server: ServerVersion,
    hosting: Hosting,
}

/// The name and series: `MariaDB 10.11`.
impl fmt::Display for Flavor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}

/// Identity.
impl Flavor {
    /// Reads `VERSION()`; `None` if the server is not supported.
    pub(crate) fn new(version: &str) -> Option<Self> {
        let text = version.to_lowercase();
        let family = if text.contains("mariadb") {
            Family::MariaDb
        } else {
            Family::MySql
        };
        let version = versioned_comment::number(&text)?;
        let is_supported = match family {
            Family::MySql => version >= 50_709 && !MYSQL_EMULATORS.iter().any(|name| text.contains(name)),
            Family::MariaDb => version >= 100_600,
        };
        is_supported.then_some(Self {
            server: ServerVersion { family, number: version },
            hosting: Hosting::SelfManaged,
        })
    }

    #[must_use]
    pub(crate) fn hosted(self, hosting: Hosting) -> Self {
        Self { hosting, ..self }
    }

    pub(crate) fn hosting(self) -> Hosting {
        self.hosting
    }

    pub fn server(self) -> ServerVersion {
        self.server
    }

    /// Whether the server's release series is later than `NEWEST_TESTED`.
    pub(crate) fn is_newer_than_tested(self) -> bool {
        self.server.is_mysql_at_least(90_800) || self.server.is_mariadb_at_least(110_900)
    }

    fn is_mysql_5_7(self) -> bool {
        !self.server.is_mariadb() && self.server.number < 80_000
    }

    pub(crate) fn is_same_family(self, other: Self) -> bool {
        self.server.family == other.server.family
    }

    /// Whether this server is an earlier release series of the same product as `other`.
    pub(crate) fn is_older_than(self, other: Self) -> bool {
        self.is_same_family(other) && self.server.number / 100 < other.server.number / 100
    }
}

/// Sessions and administration.
impl Flavor {
    /// Whether this server has the given system variable. Only variables that some supported servers lack are checked.
    pub(crate) fn has_variable(self, name: &str) -> bool {
        match name {
            "server_uuid" | "gtid_mode" | "gtid_next" | "rbr_exec_mode" | "super_read_only" | "offline_mode"
            | "old_alter_table" => !self.server.is_mariadb(),
            "persisted_globals_load" => self.server.is_mysql_at_least(80_000),
            "binlog_expire_logs_seconds" => !self.is_mysql_5_7(),
            "binlog_expire_logs_auto_purge" => self.server.is_mysql_at_least(80_029),
            "explicit_defaults_for_timestamp" => !self.server.is_mariadb() || self.server.number >= 100_609,
            "check_constraint_checks" | "old" => self.server.is_mariadb(),
            "transaction_isolation" => self.server.is_mysql_at_least(50_720) || self.server.is_mariadb_at_least(110_101),
            "tx_isolation" => !self.has_variable("transaction_isolation"),
            _ => true,
        }
    }

    /// Whether only an account with `SUPER` may assign this session variable, even its current value.
    pub(crate) fn needs_super_to_set(self, name: &str) -> bool {
        self.is_mysql_5_7() && name == "explicit_defaults_for_timestamp"
    }

    /// Returns one `SET SESSION` statement for assignments such as `autocommit = 1`. Variables that the server lacks are
    /// skipped.
    pub(crate) fn session_settings<S: AsRef<str>>(self, assignments: &[S]) -> String {
        let is_known = |assignment: &&str| self.has_variable(assignment.split(' ').next().unwrap_or_default());
        format!(
            "SET SESSION {}",
            assignments.iter().map(S::as_ref).filter(is_known).join(", ")
        )
    }

    /// Returns an SQL expression for a boolean global variable, or 0 if the server lacks the variable.
    pub(crate) fn global_or_off(self, name: &str) -> String {
        if self.has_variable(name) {
            format!("@@GLOBAL.{name}")
        } else {
            "0".to_owned()
        }
    }

    /// Whether `SET PERSIST` exists.
    pub fn can_persist(self) -> bool {
        self.has_variable("persisted_globals_load")
    }

    /// Whether `offline_mode` can be turned on safely. An earlier server may deadlock permanently if any session runs `SHOW VARIABLES`
    /// at that moment (MySQL bug 28761869).
    pub(crate) fn has_safe_offline_mode(self) -> bool {
        self.server.is_mysql_at_least(80_015)
    }

    /// Returns instructions for an operator to set a global variable so that the value survives a restart.
    pub(crate) fn advice(self, name: &str, value: impl fmt::Display) -> Action {
        match self.hosting.advice(name, &value.to_string()) {
            Some(advice) => Action::manual(advice),
            None if self.can_persist() => Action::sql(format!("SET PERSIST {name} = {value}")),
            None => Action::sql(format!("SET GLOBAL {name} = {value} /* and in my.cnf */")),
        }
    }

    /// Returns a `SELECT` that the server aborts after `ms` milliseconds. `rest` is the text after the `SELECT` keyword.
    pub(crate) fn time_limited(self, ms: u32, rest: &str) -> String {
        match self.server.family {
            Family::MySql => format!("SELECT /*+ MAX_EXECUTION_TIME({ms}) */ {rest}"),
            Family::MariaDb => format!(
                "SET STATEMENT max_statement_time = {}.{:03} FOR SELECT {rest}",
                ms / 1000,
                ms % 1000
            ),
        }
    }

    /// Returns an expression that raises an error when evaluated, in any `sql_mode`. The MySQL variant avoids a subquery, which
    /// would cost 0.1 ms even when not evaluated.
    pub(crate) fn failing_expression(self) -> &'static str {
        if self.server.is_mariadb() {
            "(SELECT 1 UNION SELECT 2)"
        } else {
            "JSON_LENGTH('rows')"
        }
    }

    /// Returns the statement that lists replication channels.
    pub(crate) fn replica_status(self) -> &'static str {
        match self.server.family {
            Family::MariaDb => "SHOW ALL SLAVES STATUS",
            Family::MySql if self.server.number < 80_100 => "SHOW SLAVE STATUS",
            Family::MySql => "SHOW REPLICA STATUS",
        }
    }

    /// The statement that lists the server's replicas with their UUIDs; `None` if this flavor has no replica UUIDs.
    pub(crate) fn replica_list(self) -> Option<&'static str> {
        (!self.server.is_mariadb()).then_some(if self.server.number < 80_022 {
            "SHOW SLAVE HOSTS"
        } else {
            "SHOW REPLICAS"
        })
    }

    /// Whether `information_schema` is answered from indexed tables. Otherwise a query opens every table of a schema, unless it names
    /// one table.
    pub(crate) fn has_data_dictionary(self) -> bool {
        self.server.is_mysql_at_least(80_000)
    }

    /// Whether describing or creating a view can run the functions that it calls, with the session's privileges.
    pub(crate) fn evaluates_described_views(self) -> bool {
        self.server.is_mariadb()
    }

    /// Returns a table of `information_schema` that has `TABLE_ROWS` and `DATA_LENGTH`, and opens no view. It may have several rows for
    /// one table.
    pub(crate) fn table_statistics(self) -> &'static str {
        if self.evaluates_described_views() {
            "PARTITIONS"
        } else {
            "TABLES"
        }
    }

    /// Whether `performance_schema` shows who holds row locks and metadata locks.
    pub(crate) fn has_lock_tables(self) -> bool {
        self.server.is_mysql_at_least(80_000)
    }
}

/// Accounts.
impl Flavor {
    /// Whether the server has MySQL 8.0 roles and dynamic privileges, such as `CONNECTION_ADMIN` and `SHOW_ROUTINE`.
    pub(crate) fn has_dynamic_privileges(self) -> bool {
        self.server.is_mysql_at_least(80_000)
    }

    /// Returns this server's name for a MySQL 8.0 privilege; `None` if the privilege is not needed on this server.
    pub(crate) fn privilege(self, name: &str) -> Option<&str> {
        match name {
            _ if self.has_dynamic_privileges() => Some(name),
            "XA_RECOVER_ADMIN" | "SHOW_ROUTINE" | "SYSTEM_USER" => None,
            "REPLICATION CLIENT" if self.server.is_mariadb() => Some("BINLOG MONITOR"),
            "CONNECTION_ADMIN" if self.server.is_mariadb() => Some("READ_ONLY ADMIN"),
            "CONNECTION_ADMIN" | "SYSTEM_VARIABLES_ADMIN" | "SET_USER_ID" => Some("SUPER"),
            _ => Some(name),
        }
    }

    /// Returns a query with the columns `user, host, role_user, role_host`. It pairs each account with itself and with every
    /// role that the account can activate.
    pub(crate) fn held_roles(self) -> &'static str {
        match self.server.family {
            Family::MySql if self.is_mysql_5_7() => "SELECT user, host, user AS role_user, host AS role_host FROM mysql.user",
            Family::MySql => {
                "WITH RECURSIVE held (user, host, role_user, role_host) AS (SELECT user, host, user, host FROM mysql.user \
                 UNION SELECT u.user, u.host, r.user, r.host FROM mysql.user u JOIN mysql.user r ON r.user <> '' AND FIND_IN_SET(r.user, \
                 REGEXP_REPLACE(CONVERT(@@GLOBAL.mandatory_roles USING utf8mb4), '@[^,]*|[`\\'\" ]', '') COLLATE utf8mb4_bin) \
                 UNION SELECT user, host, from_user, from_host FROM mysql.role_edges JOIN held ON (to_user, to_host) = (role_user, role_host)) \
                 SELECT * FROM held"
            }
            Family::MariaDb => {
                "WITH RECURSIVE held (user, host, role_user, role_host) AS (SELECT user, host, user, host FROM mysql.user \
                 UNION SELECT held.user, held.host, m.role, '' FROM mysql.roles_mapping m JOIN held ON (m.user, m.host) = (role_user, role_host)) \
                 SELECT * FROM held"
            }
        }
    }
}

/// Stored values.
impl Flavor {
    /// Whether an index may fail to find a malformed string or a TIMESTAMP after 2038.
    pub(crate) fn rejects_legacy_values(self) -> bool {
        !self.server.is_mariadb()
    }
}

/// The binary log.
impl Flavor {
    /// The form of the server's own GTIDs.
    pub(crate) fn gtid_form(self) -> PositionForm {
        if self.server.is_mariadb() {
            PositionForm::Domains
        } else {
            PositionForm::Gtids
        }
    }

    /// Returns the form of `position`. A file position is never empty, so an empty position is assumed to be in the server's GTID
    /// form.
    pub(crate) fn form_of(self, position: &TransactionSet) -> PositionForm {
        position.form().unwrap_or(self.gtid_form())
    }

    /// The statement that shows where the binary log ends.
    pub(crate) fn binlog_status(self) -> &'static str {
        if self.server.is_mysql_at_least(80_200) {
            "SHOW BINARY LOG STATUS"
        } else {
            "SHOW MASTER STATUS"
        }
    }

    /// Returns the statement to send before requesting a binlog dump. MariaDB omits its GTIDs unless the client declares
    /// capability 4.
    pub(crate) fn dump_preamble(self) -> &'static str {
        match self.server.family {
            Family::MySql => "SET @master_binlog_checksum = 'ALL'",
            Family::MariaDb => "SET @master_binlog_checksum = 'NONE', @mariadb_slave_capability = 4",
        }
    }

    /// Whether a row image that lacks columns can be completed from the definition's defaults.
    pub(crate) fn has_usable_minimal_images(self) -> bool {
        !self.server.is_mariadb()
    }

    /// Whether even a full row image may lack the generated columns. MariaDB omits them after a REPLACE has deleted a row.
    pub(crate) fn may_omit_generated(self) -> bool {
        self.server.is_mariadb()
    }

    /// Whether no UPDATE is logged with generated values. Observed on MariaDB 11.8, but not on 10.11.
    pub(crate) fn omits_generated_in_updates(self) -> bool {
        self.server.is_mariadb_at_least(110_000)
    }

    /// Whether row events must include generated values, because the server stores them instead of computing them. Newer MariaDB
    /// versions both store and compute them.
    pub(crate) fn needs_generated_in_events(self) -> bool {
        !self.server.is_mysql_at_least(80_000)
    }

    /// Whether a 16-byte column may sort in an order other than its byte order, as MariaDB's UUID type does.
    pub(crate) fn has_uuid_type(self) -> bool {
        self.server.is_mariadb()
    }

    /// Returns the maximum number of hidden BIGINT columns at the end of a row image. They hold the hashes of MariaDB's long
    /// unique keys, or the key that ApsaraDB adds to a keyless table.
    pub(crate) fn hidden_columns_max(self, table: &TableSchema) -> usize {
        let mut indexes = table.definition.indexes.iter();
        match self.server.family {
            Family::MariaDb => indexes.filter(|index| index.is_unique() && index.is_hash()).count(),
            Family::MySql => {
                usize::from(self.hosting == Hosting::Aliyun && indexes.all(|index| index.kind != IndexKind::Primary))
            }
        }
    }
}

/// Definitions and rows.
impl Flavor {
    /// Returns a logged statement as the server executed it. Versioned comments that the server executed are unwrapped, and all
    /// other versioned comments are removed.
    pub(crate) fn executed_text(self, text: &str, reading: ParseMode) -> String {
        match self.server.family {
            Family::MySql => versioned_comment::executed_by(text, reading.escapes(), self.server.number),
            Family::MariaDb => versioned_comment::executed_by_mariadb(text, reading.escapes()),
        }
    }

    /// Fills in the session settings that MySQL 8.0 logs and other servers omit. `flags` is status variable 0 of the query
    /// event, and `explicit_timestamps` is the server's global `explicit_defaults_for_timestamp`.
    pub(crate) fn complete_session(self, session: &mut DdlSession, flags: u32, explicit_timestamps: bool) {
        const MARIADB_EXPLICIT_TIMESTAMPS: u32 = 1 << 24;
        session.server = self.server;
        if self.server.is_mysql_at_least(80_000) {
            if session.default_collations.is_empty() {
                session.default_collations.push(UTF8MB4_0900_AI_CI);
            }
            return;
        }
        let logged = self
            .server
            .is_mariadb_at_least(101_000)
            .then_some(flags & MARIADB_EXPLICIT_TIMESTAMPS != 0);
        session.explicit_timestamps = session.explicit_timestamps.or(logged).or(Some(explicit_timestamps));
    }

    /// Maps a collation name from another server to the name of the equivalent collation on this server.
    pub(crate) fn collation(self, name: &str) -> String {
        SqlCollation::named(name).map_or_else(|_| name.to_owned(), |own| own.nearest_on(self.server).to_string())
    }

    /// Returns the mask of logged `sql_mode` bits that this server accepts from a server like it. Modes that change how text is
    /// parsed are excluded, because statements are printed for the default mode.
    pub(crate) fn mode_bits(self) -> u64 {
        let of_fractions = match self.server.family {
            Family::MySql if self.is_mysql_5_7() => 0,
            Family::MySql => sql_mode::TIME_TRUNCATE_FRACTIONAL,
            Family::MariaDb => sql_mode::TIME_ROUND_FRACTIONAL,
        };
        0xcfe8_00e0 | of_fractions
    }

    /// A query for the names of all collations.
    pub(crate) fn collation_list(self) -> &'static str {
        if self.server.is_mariadb_at_least(101_000) {
            "SELECT FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY"
        } else {
            "SELECT COLLATION_NAME FROM information_schema.COLLATIONS"
        }
    }

    /// Whether `SHOW CREATE TABLE` correctly prints characters outside utf8mb3, such as emoji, in literal defaults.
    /// Servers that cannot do so print `?` instead.
    pub(crate) fn prints_every_character(self) -> bool {
        self.server.is_mysql_at_least(80_000)
    }

    /// Whether JSON is a native binary type, rather than an alias of LONGTEXT.
    pub(crate) fn has_json_type(self) -> bool {
        !self.server.is_mariadb()
    }

    /// Whether `JSON_TABLE` can list the scalars of a JSON column. MySQL 5.7 cannot, and it prints the double 1.0 as `1`.
    pub(crate) fn has_json_table(self) -> bool {
        !self.is_mysql_5_7()
    }

    /// Returns the expression that reads a column's stored bytes. MariaDB would show UUID and INET values as text.
    pub(crate) fn stored_value(self, column: &Column, quoted_name: String) -> String {
        match column.kind {
            ColumnKind::Binary { bytes: bytes @ (4 | 16) } if self.server.is_mariadb() => {
                format!("CAST({quoted_name} AS BINARY({bytes}))")
            }
            _ => quoted_name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_supported_versions() {
        let name = |version| Flavor::new(version).map(|flavor| flavor.to_string());
        for (version, expected) in [
            ("5.7.44-log", "MySQL 5.7"),
            ("9.7.4", "MySQL 9.7"),
            ("10.11.6-MariaDB-0+deb12u1", "MariaDB 10.11"),
        ] {
            assert_eq!(name(version).as_deref(), Some(expected));
        }
        for version in ["5.6.51", "10.5.9-MariaDB", "8.0.11-TiDB-v7.5.0", ""] {
            assert_eq!(name(version), None, "{version}");
        }
    }

    #[test]
    fn later_series_is_accepted_as_untested() {
        for (version, expected) in [
            ("9.7.9", false),
            ("26.7.0", true),
            ("11.8.9-MariaDB", false),
            ("12.0.2-MariaDB", true),
        ] {
            assert_eq!(Flavor::new(version).unwrap().is_newer_than_tested(), expected, "{version}");
        }
    }

    #[test]
    fn advice_matches_server_flavor() {
        let advice = |version, hosting| {
            Flavor::new(version)
                .unwrap()
                .hosted(hosting)
                .advice("binlog_format", "'ROW'")
                .sentence()
        };
        assert_eq!(advice("8.4.2", Hosting::SelfManaged), "SET PERSIST binlog_format = 'ROW'");
        assert!(advice("5.7.44", Hosting::SelfManaged).starts_with("SET GLOBAL binlog_format = 'ROW'"));
        assert!(advice("8.0.32", Hosting::Aurora).contains("binlog_format to ROW in the DB cluster parameter group"));
    }
}
