//! Prints the statements that a switch runs, or a command with an administrator's login, before they run.

use peer_schema::printable::one_line;
use peer_schema::sql::name::quoted;

/// The beginnings of the statements that change nothing outside their session.
const SESSION_ONLY: [&str; 11] = [
    "SET ",
    "USE ",
    "SELECT ",
    "SHOW ",
    "DO ",
    "PREPARE ",
    "DEALLOCATE ",
    "START TRANSACTION",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
];
const SERVER_SETTINGS: [&str; 2] = ["SET GLOBAL ", "SET PERSIST "];

#[derive(Clone, Debug)]
pub struct StatementEcho {
    print: fn(&str),
    /// The quoted name of the meta schema, whose bookkeeping is not printed.
    meta_schema: String,
}

impl StatementEcho {
    pub fn new(meta_schema: &str, print: fn(&str)) -> Self {
        Self {
            print,
            meta_schema: quoted(meta_schema).to_string(),
        }
    }

    pub(crate) fn print(&self, sql: &str) {
        if self.is_shown(sql) {
            (self.print)(&format!("{};", one_line(sql)));
        }
    }

    fn is_shown(&self, sql: &str) -> bool {
        let begins_with = |statement: &str, words: &[&str]| words.iter().any(|word| statement.starts_with(word));
        let is_hidden = |statement: &str| {
            let first_name = statement.find('`').map(|start| &statement[start..]);
            let is_bookkeeping = first_name.is_some_and(|name| name.starts_with(&self.meta_schema))
                && !begins_with(statement, &["GRANT ", "CREATE DEFINER", "CREATE USER"]);
            is_bookkeeping || begins_with(statement, &SESSION_ONLY) && !begins_with(statement, &SERVER_SETTINGS)
        };
        !sql.split(';').map(str::trim).all(is_hidden)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_all_but_session_settings_and_bookkeeping() {
        let echo = StatementEcho::new("peer_meta", |_| {});
        for sql in [
            "GRANT SELECT ON `peer_meta`.* TO `a`@`%`",
            "SET PERSIST read_only = OFF",
            "SET SESSION foreign_key_checks = 0; DROP TRIGGER `shop`.`t`",
            "KILL 5",
        ] {
            assert!(echo.is_shown(sql), "{sql}");
        }
        for sql in ["SET NAMES utf8mb4; USE `shop`", "UPDATE `peer_meta`.`fence` SET epoch = 2"] {
            assert!(!echo.is_shown(sql), "{sql}");
        }
    }
}
