//! The tables that an INSERT, REPLACE, UPDATE or DELETE in statement format reads and writes, according to its text.
//!
//! Used by `peer_mysql::source::binlog::hidden_writes`. Conservative: a statement that may call a stored function is not
//! analysed, and a word that may be a table counts as one. Views, triggers and cascades do not appear in the text; the caller
//! must rule them out.

use std::collections::BTreeSet;

use peer_schema::sql::name::TableName;
use peer_schema::sql::token::{FOREIGN, SqlToken};

/// Reserved words that may precede `(`.
const KEYWORDS: &str = "all and as between binary by case char character decimal distinct div else except exists force from group having in \
    index interval intersect join key like mod not on or over partition regexp row select then union using values when where xor";
/// Built-in functions, which take precedence over stored functions of the same name.
const FUNCTIONS: &str = "abs adddate addtime ascii avg bin bin_to_uuid bit_and bit_count bit_or bit_xor cast ceil ceiling char_length \
    coalesce concat concat_ws conv convert convert_tz count crc32 curdate current_date current_time current_timestamp curtime date date_add \
    date_format date_sub datediff datetime day dayofmonth dayofweek dayofyear dense_rank elt exp extract field find_in_set first_value floor \
    format from_base64 from_days from_unixtime greatest group_concat hex hour if ifnull inet_aton inet_ntoa instr isnull json_array \
    json_arrayagg json_contains json_extract json_length json_object json_objectagg json_set json_unquote lag last_day last_insert_id \
    last_value lcase lead least left length ln locate log lower lpad ltrim max md5 mid min minute month name_const now nullif pow power \
    quarter rand rank regexp_like regexp_replace regexp_substr repeat replace reverse right round row_number rpad rtrim second sha1 sha2 \
    sign sqrt std stddev str_to_date strcmp subdate substr substring substring_index sum time time_to_sec timediff timestamp timestampadd \
    timestampdiff to_base64 to_days trim truncate ucase unhex unix_timestamp upper utc_date utc_timestamp uuid_to_bin variance week weekday \
    year yearweek";
/// Percona's loadable hash functions, which pt-table-checksum prefers. A loadable function cannot write to tables.
const CHECKSUM_FUNCTIONS: &str = "fnv_64 fnv1a_64 murmur_hash";
/// Words between the verb and the first table.
const MODIFIERS: &str = "low_priority high_priority delayed quick ignore into";
/// Reserved words that end a list of tables.
const AFTER_TABLES: &str = "where group having window order limit union set update";
/// Prefixes of pt-table-checksum's statements, with the table name, string literals and numbers removed.
const CHECKSUM_STATEMENTS: [&str; 4] = [
    "replace into ( db , tbl , chunk , chunk_index , lower_boundary , upper_boundary , this_cnt , this_crc ) select ",
    "update set chunk_time = , master_crc = , master_cnt = where db = and tbl = and chunk = ;",
    "update set chunk_time = , source_crc = , source_cnt = where db = and tbl = and chunk = ;",
    "delete from where db = and tbl = ;",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowStatement {
    /// The tables that may be written. For a multi-table `UPDATE` or `DELETE`, this is every joined table.
    pub written: BTreeSet<TableName>,
    pub read: BTreeSet<TableName>,
    /// Whether the statement may update or delete rows, and could therefore trigger foreign key cascades.
    pub may_cascade: bool,
    /// Whether pt-table-checksum sent the statement. The tool reads only base tables and writes only its own table.
    pub is_checksum: bool,
}

/// The state of the scan at one depth of parentheses.
#[derive(Clone, Copy, Default)]
struct Level {
    /// Whether the tables at this depth are only read, not written.
    is_read: bool,
    /// Whether `FROM` introduces tables at this depth. It does not in `EXTRACT(DAY FROM …)`, for example.
    has_from: bool,
    /// Whether the scan is inside a table list, where a comma introduces another table.
    is_in_list: bool,
}

/// Analyses an `INSERT`, `REPLACE`, `UPDATE` or `DELETE`. Returns `None` for any other statement, and for one that may call a
/// stored function or cannot be parsed.
pub fn analyse(tokens: &[SqlToken], default_schema: &str) -> Option<RowStatement> {
    let (verb, rest) = tokens.split_first()?;
    if !is_any(verb, "insert replace update delete") {
        return None;
    }
    let mut rest = &rest[rest.iter().take_while(|token| is_any(token, MODIFIERS)).count()..];
    let mut statement = RowStatement {
        may_cascade: !verb.is_word("insert") || rest.iter().any(|token| token.is_word("update")),
        is_checksum: is_checksum(tokens),
        ..RowStatement::default()
    };
    if is_any(verb, "insert replace") {
        let (table, length) = table_name(rest, default_schema)?;
        statement.written.insert(table);
        rest = &rest[length..];
    }
    statement.scan(verb, rest, default_schema)?;
    (!statement.written.is_empty()).then_some(statement)
}

impl RowStatement {
    /// Collects the tables named in `tokens`, which start after the verb or, for `INSERT` and `REPLACE`, after the target table.
    fn scan(&mut self, verb: &SqlToken, tokens: &[SqlToken], default_schema: &str) -> Option<()> {
        let mut is_table_next = verb.is_word("update");
        let mut level = Level {
            is_read: is_any(verb, "insert replace"),
            has_from: true,
            is_in_list: is_table_next,
        };
        let mut outer = Vec::new();
        let mut at = 0;
        while let Some(token) = tokens.get(at) {
            let previous = tokens[..at].last();
            let is_qualified = previous == Some(&SqlToken::Other('.'));
            // `t.where` is a column, and `FOR ORDER BY` is part of an index hint.
            let is = |words| !is_qualified && !previous.is_some_and(|token| token.is_word("for")) && is_any(token, words);
            let is_call = tokens.get(at + 1) == Some(&SqlToken::Other('(')) && token.any_name().is_some();
            let was_table_next = std::mem::take(&mut is_table_next);
            match token {
                SqlToken::Other('(') => {
                    outer.push(level);
                    (level.has_from, level.is_in_list, is_table_next) = (false, was_table_next, was_table_next);
                }
                SqlToken::Other(')') => level = outer.pop()?,
                SqlToken::Other(',') => is_table_next = level.is_in_list,
                _ if is("select") => (level.is_read, level.has_from, level.is_in_list) = (true, true, false),
                _ if is("table") => (level.is_read, is_table_next) = (true, true),
                _ if was_table_next && is("dual") => {}
                _ if was_table_next => {
                    let (table, length) = table_name(&tokens[at..], default_schema)?;
                    let tables = if level.is_read { &mut self.read } else { &mut self.written };
                    tables.insert(table);
                    at += length - 1;
                }
                _ if is("from") && level.has_from => (level.is_in_list, is_table_next) = (true, true),
                _ if is("join straight_join") => is_table_next = level.is_in_list,
                _ if is("using") && verb.is_word("delete") && outer.is_empty() => return None,
                _ if is_call && (is_qualified || !self.is_built_in(token)) => return None,
                _ if is(AFTER_TABLES) => level.is_in_list = false,
                _ => {}
            }
            at += 1;
        }
        Some(())
    }

    fn is_built_in(&self, name: &SqlToken) -> bool {
        is_any(name, KEYWORDS) || is_any(name, FUNCTIONS) || (self.is_checksum && is_any(name, CHECKSUM_FUNCTIONS))
    }
}

/// Parses the table name at the start of `tokens`, and returns it with its length in tokens.
fn table_name(tokens: &[SqlToken], default_schema: &str) -> Option<(TableName, usize)> {
    let name = |token: &SqlToken| token.any_name().filter(|name| !name.contains(FOREIGN)).map(str::to_owned);
    match tokens {
        [schema, SqlToken::Other('.'), table, ..] => Some((TableName::new(name(schema)?, name(table)?), 3)),
        [table, ..] => Some((TableName::new(default_schema, name(table)?), 1)),
        [] => None,
    }
}

fn is_checksum(tokens: &[SqlToken]) -> bool {
    let word = |token: &SqlToken| match token {
        SqlToken::Word(word) if !word.starts_with(|c: char| c.is_ascii_digit()) && word != "NULL" => Some(word.to_lowercase()),
        SqlToken::Other(c) if *c != '.' => Some(c.to_string()),
        _ => None,
    };
    let shape = format!("{} ;", tokens.iter().filter_map(word).take(32).collect::<Vec<_>>().join(" "));
    CHECKSUM_STATEMENTS.iter().any(|known| shape.starts_with(known))
}

fn is_any(token: &SqlToken, words: &str) -> bool {
    matches!(token, SqlToken::Word(_)) && words.split(' ').any(|word| token.is_word(word))
}

#[cfg(test)]
mod tests {
    use peer_schema::sql::token::{Escapes, tokens};

    use super::*;

    /// Returns the statement's tables, formatted as `written < read`.
    fn tables(text: &str) -> Option<String> {
        let statement = analyse(&tokens(text, Escapes::Strings), "d")?;
        let list = |tables: &BTreeSet<TableName>| tables.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        Some(format!("{} < {}", list(&statement.written), list(&statement.read)))
    }

    #[test]
    fn distinguishes_written_from_read_tables() {
        for (text, expected) in [
            (
                "INSERT INTO o.x (a, b) SELECT COUNT(*), EXTRACT(DAY FROM c) FROM s.t GROUP BY a, b",
                "o.x < s.t",
            ),
            (
                "REPLACE x SELECT 1 FROM a FORCE INDEX FOR ORDER BY (i), (b, c) JOIN e ON e.where, f",
                "d.x < d.a d.b d.c d.e d.f",
            ),
            (
                "INSERT x SELECT * FROM (SELECT a, b FROM t) y, v ON DUPLICATE KEY UPDATE a = 1, b = 2",
                "d.x < d.t d.v",
            ),
            ("INSERT INTO x TABLE s.t", "d.x < s.t"),
            ("UPDATE x SET a = (SELECT MAX(a) FROM s.t), b = 2", "d.x < s.t"),
            ("UPDATE x JOIN s.t USING (id) SET x.a = 1", "d.x s.t < "),
            ("DELETE FROM x WHERE a IN (SELECT a FROM s.t)", "d.x < s.t"),
        ] {
            assert_eq!(tables(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn possible_stored_function_call_is_not_analyzed() {
        for text in [
            "INSERT INTO x SELECT f(a) FROM t",
            "INSERT INTO x VALUES (o.concat(1))",
            "UPDATE x SET a = `f` (1)",
            "DELETE FROM x USING x, t",
            "SELECT o.f(1)",
        ] {
            assert_eq!(tables(text), None, "{text}");
        }
    }
}
