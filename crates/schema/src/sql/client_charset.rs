//! Whether a statement in a client's character set keeps its meaning when converted to UTF-8.
//!
//! Used by `peer_mysql::source::binlog::statement` for statements that define tables. The names in such statements must be read, and
//! only the server knows which characters their bytes represent.

use crate::sql::token::{FOREIGN, ParseMode, SqlToken, characters, spanned};

/// Verbs of statements that define tables.
const VERBS: [&str; 5] = ["create", "alter", "drop", "rename", "truncate"];
/// Whether the server should be asked to convert the statement to UTF-8. That is needed if the statement may define tables
/// and contains characters that cannot be decoded here. It is not done if such a character is in a literal with an
/// introducer, such as `_latin1'…'`, because converting the literal's bytes would change its meaning.
pub fn needs_conversion(text: &[u8], reading: ParseMode) -> bool {
    let Some(read) = characters(text, reading.client_collation) else {
        return false;
    };
    // The text is already ASCII or UTF-8.
    if read.as_bytes() == text {
        return false;
    }
    let tokens = spanned(&read, reading.escapes());
    let is_definition = tokens
        .first()
        .is_some_and(|(token, _)| VERBS.iter().any(|verb| token.is_word(verb)));
    let names_set = |token: &SqlToken| match token {
        SqlToken::Word(word) => word.starts_with('_') || word.eq_ignore_ascii_case("n"),
        _ => false,
    };
    let is_bytes = tokens
        .windows(2)
        .any(|pair| names_set(&pair[0].0) && is_text(&pair[1].0) && read[pair[1].1.clone()].contains(FOREIGN));
    is_definition && !is_bytes
}

fn is_text(token: &SqlToken) -> bool {
    matches!(token, SqlToken::Text | SqlToken::DoubleQuoted(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_converted(text: &[u8], client_collation: u16) -> bool {
        let sql_mode = 0;
        needs_conversion(
            text,
            ParseMode {
                sql_mode,
                client_collation,
            },
        )
    }

    #[test]
    fn only_ddl_with_unknown_characters_needs_conversion() {
        assert!(is_converted(b"ALTER TABLE `\xb0\x60` COMMENT '\xb0\x5c'", 28));
        assert!(is_converted(b"/* x */ drop table caf\xe9", 8));
        assert!(!is_converted(b"ALTER TABLE t ADD c INT", 28), "all of it is known");
        assert!(!is_converted("ALTER TABLE é ADD c INT".as_bytes(), 255), "it is UTF-8");
        assert!(!is_converted("ALTER TABLE é ADD c INT".as_bytes(), 45));
        assert!(!is_converted(b"INSERT INTO t VALUES ('\xb0\x60')", 28), "rows");
        assert!(!is_converted(b"ALTER TABLE t FORCE /* \xb0", 28), "half a character");
    }

    #[test]
    fn literals_with_introducer_are_not_converted() {
        assert!(!is_converted(
            b"ALTER TABLE `\xb0\x60` ALTER c SET DEFAULT _latin1'\xe9\xe9'",
            28
        ));
        assert!(!is_converted(b"ALTER TABLE t ALTER `\xb0\x60` SET DEFAULT N'\xe9\xe9'", 28));
        assert!(is_converted(b"ALTER TABLE `\xb0\x60` ALTER c SET DEFAULT _latin1'e'", 28));
    }
}
