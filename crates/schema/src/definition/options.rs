//! The options of a table, column, index or partition that affect only storage or documentation.

use crate::definition::cursor::{Cursor, unescaped};
use crate::definition::literal::quoted_text;
use crate::definition::server::ServerVersion;
use crate::definition::{Result, unsupported};
use crate::sql::name::quoted;

/// The servers that accept an option for an InnoDB table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Support {
    All,
    /// MySQL from this version on.
    MySql(u32),
    MariaDb,
    /// The option belongs to another engine, or refers to the files of one host.
    Never,
}

/// The name of each known option, the value that resets it, and the servers that accept it. Options are printed in this order.
const KNOWN: [(&str, &str, Support); 32] = [
    ("USING", "", Support::All),
    ("WITH PARSER", "", Support::All),
    ("STORAGE", "DEFAULT", Support::MySql(0)),
    ("COLUMN_FORMAT", "DEFAULT", Support::MySql(0)),
    ("TABLESPACE", "`innodb_file_per_table`", Support::MySql(0)),
    ("AUTOEXTEND_SIZE", "0", Support::MySql(80_023)),
    ("MIN_ROWS", "0", Support::All),
    ("MAX_ROWS", "0", Support::All),
    ("AVG_ROW_LENGTH", "0", Support::All),
    ("PACK_KEYS", "DEFAULT", Support::All),
    ("STATS_PERSISTENT", "DEFAULT", Support::All),
    ("STATS_AUTO_RECALC", "DEFAULT", Support::All),
    ("STATS_SAMPLE_PAGES", "DEFAULT", Support::All),
    ("CHECKSUM", "0", Support::All),
    ("PAGE_CHECKSUM", "DEFAULT", Support::Never),
    ("DELAY_KEY_WRITE", "0", Support::All),
    ("ROW_FORMAT", "DEFAULT", Support::All),
    ("TRANSACTIONAL", "DEFAULT", Support::Never),
    ("KEY_BLOCK_SIZE", "0", Support::All),
    ("COMPRESSION", "''", Support::MySql(0)),
    ("ENCRYPTION", "'N'", Support::MySql(0)),
    ("COMMENT", "''", Support::All),
    ("ENGINE_ATTRIBUTE", "''", Support::MySql(80_021)),
    ("SECONDARY_ENGINE", "NULL", Support::Never),
    ("SECONDARY_ENGINE_ATTRIBUTE", "''", Support::MySql(80_021)),
    ("REF_SYSTEM_ID", "0", Support::MariaDb),
    ("NODEGROUP", "", Support::Never),
    ("CONNECTION", "''", Support::Never),
    ("PASSWORD", "''", Support::Never),
    ("INSERT_METHOD", "NO", Support::Never),
    ("DATA DIRECTORY", "''", Support::Never),
    ("INDEX DIRECTORY", "''", Support::Never),
];

/// The shortest limit for a comment, in characters. Outside strict mode, a server truncates longer ones.
const COMMENT_MAX: usize = 1024;

/// The name and the value of each option, both as SQL. A name in backquotes is an attribute that a MariaDB engine defines. These
/// come last, in the order in which they were set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options(Vec<(String, String)>);

fn known(name: &str) -> Option<(usize, &'static str, Support)> {
    let at = KNOWN.iter().position(|option| option.0 == name)?;
    Some((at, KNOWN[at].1, KNOWN[at].2))
}

fn reset_value(name: &str) -> &'static str {
    known(name).map_or("DEFAULT", |(_, reset, _)| reset)
}

impl Options {
    /// Parses one option. Returns false if none is next.
    pub(crate) fn parse(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        let synonym = cursor.choice(&[("type", "USING"), ("table_checksum", "CHECKSUM")]);
        let name = match synonym.or_else(|| KNOWN.iter().map(|option| option.0).find(|name| cursor.eat(name))) {
            Some(name) => name.to_owned(),
            None if cursor.peek(1) == "=" && (cursor.is_printed || cursor.session.server.is_mariadb()) => quoted(&cursor.name()?),
            None => return Ok(false),
        };
        cursor.eat("=");
        let is_attribute = known(&name).is_none();
        let value = match name.as_str() {
            _ if cursor.eat("default") => reset_value(&name).to_owned(),
            "TABLESPACE" | "WITH PARSER" => quoted(&cursor.value()?),
            // The data dictionary stores comments in utf8mb3, so 4-byte characters become `?`.
            "COMMENT" => quoted_text(&cursor.string()?.replace(|character: char| character.len_utf8() == 4, "?")),
            "ENCRYPTION" => quoted_text(&cursor.string()?.to_ascii_uppercase()),
            _ if cursor.is_at_string() || is_attribute => quoted_text(&cursor.value()?),
            _ if cursor.is_at_word() && cursor.peek(0).is_ascii() => cursor.name()?.to_ascii_uppercase(),
            _ => return Err(cursor.unexpected()),
        };
        if name == "COMMENT" && !cursor.is_printed && unescaped(&value, true).chars().count() > COMMENT_MAX {
            return unsupported("a comment that the server may have truncated");
        }
        self.set(&name, &value);
        Ok(true)
    }

    /// Sets the options in `changes`, and removes those that it resets.
    pub(crate) fn update(&mut self, changes: Self) {
        for (name, value) in changes.0 {
            self.remove(&name);
            if value != reset_value(&name) || name == "TABLESPACE" {
                self.set(&name, &value);
            }
        }
    }

    /// Returns the options without those that only restate a default.
    pub(crate) fn effective(self) -> Self {
        let mut options = Self::default();
        options.update(self);
        options
    }

    /// Returns the value of an option as SQL.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// Returns the name and the value of each option.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn has_only_comment(&self) -> bool {
        self.0.iter().all(|(name, _)| name == "COMMENT")
    }

    pub fn comment(&self) -> Option<String> {
        self.get("COMMENT").map(|comment| unescaped(comment, true))
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.0.push((name.into(), value.into()));
        self.0.sort_by_key(|(name, _)| known(name).map_or(usize::MAX, |(at, ..)| at));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(own, _)| !own.eq_ignore_ascii_case(name));
    }

    /// Removes the options that `server` does not accept for an InnoDB table. Those that depend on the engine are also removed
    /// unless the table already is InnoDB. A shared tablespace is removed, because the target may not have it.
    pub(crate) fn adapt_to(&mut self, server: ServerVersion, is_innodb: bool) {
        self.0.retain(|(name, value)| match known(name).map(|(.., support)| support) {
            _ if name == "TABLESPACE" && value != reset_value(name) => false,
            _ if !is_innodb && matches!(name.as_str(), "ROW_FORMAT" | "KEY_BLOCK_SIZE") => false,
            Some(Support::All) => true,
            Some(Support::MySql(since)) => server.is_mysql_at_least(since),
            Some(Support::MariaDb) => server.is_mariadb(),
            Some(Support::Never) => false,
            None => server.is_mariadb() && is_innodb,
        });
    }

    /// Returns the options that turn `before` into these.
    pub(crate) fn changes_since(&self, before: &Self) -> Self {
        let mut changes = Self::default();
        for (name, _) in before.0.iter().filter(|(name, _)| self.get(name).is_none()) {
            changes.set(name, reset_value(name));
        }
        for (name, value) in self.0.iter().filter(|option| !before.0.contains(option)) {
            changes.set(name, value);
        }
        changes
    }

    /// Returns the options as SQL, each with a leading space. `separator` stands between a name and its value where either
    /// `=` or a space may be required.
    pub(crate) fn sql(&self, separator: char) -> String {
        let option = |(name, value): &(String, String)| match name.as_str() {
            "USING" | "WITH PARSER" | "STORAGE" | "COLUMN_FORMAT" => format!(" {name} {value}"),
            "COMMENT" => format!(" {name}{separator}{value}"),
            _ => format!(" {name}={value}"),
        };
        self.0.iter().map(option).collect()
    }
}
