//! Decides whether a statement may run on the target. The statement comes from the source, possibly by way of a peer at another
//! site. Neither is trusted, so only statements that define tables are allowed
//! (docs/operations/security.md#isolation-between-sites).

use crate::core::ddl::statement::{self, DdlStatement, TableBody};
use crate::core::sql::token::{FOREIGN, ParseMode, SqlToken, byte_offsets, characters, is_unambiguous, spanned, tokens};
use crate::core::sql::versioned_comment::executed_by;

/// Keywords that let a table definition read the rows of other tables.
const QUERY_WORDS: [&str; 4] = ["select", "union", "table", "values"];

/// A table definition, rewritten so that the server parses exactly the tokens that were checked.
pub(crate) struct ConfinedStatement {
    pub text: Vec<u8>,
    pub schemas: Vec<String>,
}

/// Checks that a statement only defines tables. Versioned comments are expanded or removed first, as a server of `version` would
/// do.
///
/// # Errors
/// The statement is not a table definition, or contains a query.
pub(crate) fn confined(
    text: &[u8],
    reading: ParseMode,
    default_schema: &str,
    version: u32,
) -> Result<ConfinedStatement, &'static str> {
    let (text, tokens) = without_comments(text, reading, version).ok_or("the server might parse the statement differently")?;
    let mut read = statement::read(&text, reading, default_schema).ok_or("the statement is not a table definition")?;
    let is_definition = !matches!(
        read,
        DdlStatement::CreateTrigger { .. }
            | DdlStatement::CreateTable {
                body: TableBody::Query,
                ..
            }
    );
    let mut schemas: Vec<_> = read.tables_mut().into_iter().map(|table| table.schema.clone()).collect();
    if !is_definition || schemas.is_empty() || (0..tokens.len()).any(|at| begins_query(&tokens, at)) {
        return Err("the statement contains a query, or does more than define tables");
    }
    let is_reference = |token: &SqlToken| matches!(token, SqlToken::Word(word) if word.to_lowercase().ends_with("references"));
    let parents = tokens
        .windows(3)
        .filter(|three| is_reference(&three[0]) && three[2] == SqlToken::Other('.'));
    schemas.extend(parents.filter_map(|three| three[1].any_name().map(str::to_owned)));
    Ok(ConfinedStatement { text, schemas })
}

/// Returns the statement without comments, and its tokens. Names with unknown characters are quoted, because the server might
/// treat some of those characters as spaces.
fn without_comments(text: &[u8], reading: ParseMode, version: u32) -> Option<(Vec<u8>, Vec<SqlToken>)> {
    let collation = reading.client_collation;
    let escapes = reading.escapes();
    let read = characters(text, collation).filter(|_| is_unambiguous(text, collation))?;
    let offsets = byte_offsets(text, collation, &read);
    let mut plain = Vec::new();
    let mut expected = Vec::new();
    let mut end = 0;
    for (token, span) in spanned(&executed_by(&read, escapes, version), escapes) {
        let gap = &text[offsets[end]..offsets[span.start]];
        let own = &text[offsets[span.start]..offsets[span.end]];
        plain.extend_from_slice(if gap.trim_ascii().is_empty() { gap } else { b" " });
        match token {
            SqlToken::Word(word) if word.contains(FOREIGN) => {
                plain.extend([b"`", own, b"`"].concat());
                expected.push(SqlToken::Quoted(word));
            }
            token => {
                plain.extend_from_slice(own);
                expected.push(token);
            }
        }
        end = span.end;
    }
    (tokens(&characters(&plain, collation)?, escapes) == expected).then_some((plain, expected))
}

/// Whether a query starts at token `at`. `VALUES` and `TABLE` also occur outside queries, so the surrounding tokens are
/// checked.
fn begins_query(tokens: &[SqlToken], at: usize) -> bool {
    let SqlToken::Word(word) = &tokens[at] else { return false };
    let word = word.to_lowercase();
    let next = tokens.get(at + 1);
    // The server ends a number such as `1.0` at the first letter, so a keyword can follow it without a space.
    let is_glued = word.starts_with(|first: char| first.is_ascii_digit());
    match QUERY_WORDS
        .into_iter()
        .find(|known| word == *known || is_glued && word.ends_with(known))
    {
        Some("values") => next.is_some_and(|next| next.is_word("row")),
        // `statement::read` already detects a query that starts with a separate `TABLE` keyword. It misses only the form that is
        // attached to a number, such as `1.0TABLE`.
        Some("table") => is_glued && word.trim_end_matches("table").ends_with(|last: char| last.is_ascii_digit()),
        found => found.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named_in(text: &[u8], client_collation: u16) -> Option<String> {
        let reading = ParseMode {
            sql_mode: 0,
            client_collation,
        };
        confined(text, reading, "s", 80_400)
            .ok()
            .map(|statement| statement.schemas.join(" "))
    }

    fn named(text: &str) -> Option<String> {
        named_in(text.as_bytes(), 255)
    }

    #[test]
    fn ambiguous_encoding_cannot_hide_sql() {
        let gbk = 28;
        let sjis = 13;
        let latin1 = 8;
        assert!(named_in(b"ALTER TABLE t COMMENT '\xff\xfe'", gbk).is_some());
        assert_eq!(named_in(b"ALTER TABLE t COMMENT '\xff\xfe\\''", gbk), None);
        assert_eq!(named_in(b"DROP TABLE t /*\x81*/, hr.salary /**/", gbk), None);
        assert_eq!(
            named_in(b"CREATE TABLE t (a INT COMMENT '\x95\x5c')", sjis).as_deref(),
            Some("s")
        );
        let reading = ParseMode {
            sql_mode: 0,
            client_collation: latin1,
        };
        let run = confined(b"CREATE TABLE t (a INT) /* c */ \xa0SELECT 1", reading, "s", 80_400).unwrap();
        assert_eq!(run.text, b"CREATE TABLE t (a INT) `\xa0SELECT` 1");
    }

    #[test]
    fn lists_referenced_schemas() {
        for (text, schemas) in [
            (
                "CREATE TABLE t (`select` INT COMMENT 'select') PARTITION BY LIST (a) (PARTITION p VALUES IN (1))",
                "s",
            ),
            (
                "CREATE TABLE a.t (x INT /*!80023 INVISIBLE */, FOREIGN KEY (x) REFERENCES `hr`.u (id))",
                "a hr",
            ),
            ("ALTER TABLE t EXCHANGE PARTITION p WITH TABLE hr.u", "s hr"),
            ("ALTER TABLE t ADD c INT, RENAME TO mysql.u", "s mysql"),
        ] {
            assert_eq!(named(text).as_deref(), Some(schemas), "{text}");
        }
    }

    #[test]
    fn query_after_table_options_is_rejected() {
        for tail in [
            "SELECT user FROM mysql.user",
            "TABLE mysql.user",
            "VALUES ROW (LOAD_FILE('/etc/passwd'))",
            "/*!99999 ' */ SELECT 1 /* ' */",
            "AUTO_INCREMENT=1.0SELECT 1",
            "AUTO_INCREMENT=1e0TABLE mysql.user",
            "UNION=(hr.salary)",
            "PARTITION BY HASH (a*/*'*/3) SELECT 1 /*'*/",
            "--/**/ '\nSELECT 1 -- '",
        ] {
            assert_eq!(named(&format!("CREATE TABLE t (a INT) {tail}")), None, "{tail}");
        }
        assert_eq!([named("GRANT ALL ON *.* TO x"), named("DROP SCHEMA hr")], [None, None]);
    }
}
