//! The settings of the session in which the source ran a statement.

use serde::{Deserialize, Serialize};

use crate::definition::server::ServerVersion;
use crate::sql::token::ParseMode;

/// The client collation that is assumed if the binlog event names none: utf8mb4_0900_ai_ci. It is only a fallback, because
/// servers log the actual collation with every DDL statement.
const CLIENT_COLLATION: u16 = 255;

/// Bits of `sql_mode`, as the binary log records it.
pub mod sql_mode {
    pub(crate) const REAL_AS_FLOAT: u64 = 1;
    pub(crate) const PIPES_AS_CONCAT: u64 = 1 << 1;
    pub(crate) const ORACLE: u64 = 1 << 9;
    pub(crate) const MAXDB: u64 = 1 << 12;
    pub const NO_AUTO_VALUE_ON_ZERO: u64 = 1 << 19;
    pub const STRICT_TRANS_TABLES: u64 = 1 << 21;
    pub const STRICT_ALL_TABLES: u64 = 1 << 22;
    pub const ALLOW_INVALID_DATES: u64 = 1 << 25;
    pub(crate) const HIGH_NOT_PRECEDENCE: u64 = 1 << 29;
    pub(crate) const PAD_CHAR_TO_FULL_LENGTH: u64 = 1 << 31;
    /// MySQL only.
    pub const TIME_TRUNCATE_FRACTIONAL: u64 = 1 << 32;
    /// MariaDB only.
    pub(crate) const EMPTY_STRING_IS_NULL: u64 = 1 << 32;
    /// MariaDB only.
    pub const TIME_ROUND_FRACTIONAL: u64 = 1 << 34;
}

/// The session settings that determined how the source interpreted a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DdlSession {
    pub server: ServerVersion,
    /// Default schema; empty if there is none.
    pub default_schema: String,
    /// `sql_mode` as a number.
    pub sql_mode: u64,
    /// Numbers of the collations of `character_set_client`, `collation_connection` and `collation_server`.
    pub collations: Option<[u16; 3]>,
    /// Numbers of the collations that replace the default collations of their character sets: MySQL's
    /// `default_collation_for_utf8mb4`, or MariaDB's `character_set_collations`.
    #[serde(skip)]
    pub default_collations: Vec<u16>,
    /// The statement's timestamp in microseconds since the Unix epoch. If the statement adds a column that defaults to
    /// `CURRENT_TIMESTAMP`, existing rows get this value.
    pub timestamp_us: u64,
    /// `time_zone`, if the statement depends on it. Another server may not know a named zone, so the source task replaces it with
    /// its UTC offset at `timestamp_us`.
    pub time_zone: Option<String>,
    /// Whether the UTC offset of the original zone changes over time, so that `time_zone` is right only for `timestamp_us`.
    pub has_varying_offset: bool,
    /// The UTC offset in seconds at each date literal of the statement. Set only if the offset varies.
    #[serde(skip)]
    pub literal_offsets: Vec<(String, i64)>,
    /// `explicit_defaults_for_timestamp`, when the statement defines a TIMESTAMP column.
    #[serde(skip)]
    pub explicit_timestamps: Option<bool>,
    /// `lc_time_names` as a number; `None` if it is en_US.
    pub time_names: Option<u16>,
    /// `auto_increment_increment` and `auto_increment_offset`; `None` if both are 1.
    pub auto_increment: Option<[u16; 2]>,
    /// `foreign_key_checks` was off.
    pub ignores_foreign_keys: bool,
}

impl DdlSession {
    pub fn parse_mode(&self) -> ParseMode {
        ParseMode {
            sql_mode: self.sql_mode,
            client_collation: self.collations.map_or(CLIENT_COLLATION, |collations| collations[0]),
        }
    }

    /// Whether any of these `sql_mode` bits is set.
    pub fn has_mode(&self, bits: u64) -> bool {
        self.sql_mode & bits != 0
    }

    /// Whether the server drops surplus fractional seconds instead of rounding them.
    pub(crate) fn truncates_fractions(&self) -> bool {
        if self.server.is_mariadb() {
            !self.has_mode(sql_mode::TIME_ROUND_FRACTIONAL)
        } else {
            self.has_mode(sql_mode::TIME_TRUNCATE_FRACTIONAL)
        }
    }

    /// Returns the UTC offset in seconds of a local time in the statement; `None` if it is unknown.
    pub(crate) fn offset_at(&self, literal: &str) -> Option<i64> {
        if self.has_varying_offset {
            let found = self.literal_offsets.iter().find(|(text, _)| text == literal);
            return found.map(|(_, offset)| *offset);
        }
        self.time_zone.as_deref().map_or(Some(0), offset_seconds)
    }
}

/// Parses a UTC offset such as `+08:00`.
pub(crate) fn offset_seconds(time_zone: &str) -> Option<i64> {
    let (hours, minutes) = time_zone.strip_prefix(['+', '-'])?.split_once(':')?;
    let seconds = i64::from(hours.parse::<u8>().ok()?) * 3600 + i64::from(minutes.parse::<u8>().ok()?) * 60;
    Some(if time_zone.starts_with('-') { -seconds } else { seconds })
}
