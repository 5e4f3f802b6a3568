//! Splits a statement into tokens. Handles quotes, comments, versioned comments and client character sets, but no grammar.
//!
//! Used by `peer_replication::ddl::scope` and `peer_replication::ddl::statement` on text from the binlog. It terminates on any
//! input and never panics.

use std::ops::Range;

/// `sql_mode` bit: `"` quotes names.
const ANSI_QUOTES: u64 = 1 << 2;
/// `sql_mode` bit: `\` in a string is a character like any other.
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
const DIGESTED_BYTES_MAX: usize = 4096;
/// Placeholder for a non-ASCII character that cannot be decoded here.
pub const FOREIGN: char = '\u{fffd}';

/// The session settings with which the source parsed a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseMode {
    /// The session's `sql_mode` as recorded in the binary log.
    pub sql_mode: u64,
    /// Collation id of `character_set_client`.
    pub client_collation: u16,
}

impl ParseMode {
    /// Whether `"` quotes identifiers rather than strings.
    pub(crate) fn has_ansi_quotes(self) -> bool {
        self.sql_mode & ANSI_QUOTES != 0
    }

    /// Returns the quotes within which `\` is an escape character.
    pub fn escapes(self) -> Escapes {
        match (self.sql_mode & NO_BACKSLASH_ESCAPES == 0, self.has_ansi_quotes()) {
            (false, _) => Escapes::Nowhere,
            (true, true) => Escapes::SingleQuoted,
            (true, false) => Escapes::Strings,
        }
    }
}

/// The quotes within which `\` escapes the next character. With the wrong setting, a tokenizer would end a quoted name too early
/// and parse the rest as SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escapes {
    /// Within `'` and `"`, which both quote strings by default.
    Strings,
    /// Only within `'`, because `"` quotes identifiers under `ANSI_QUOTES`.
    SingleQuoted,
    /// Nowhere, under `NO_BACKSLASH_ESCAPES`.
    Nowhere,
}

impl Escapes {
    /// Every setting that a session can have.
    pub const ALL: [Self; 3] = [Self::Strings, Self::SingleQuoted, Self::Nowhere];

    pub(crate) fn apply_in(self, quote: char) -> bool {
        match self {
            Self::Strings => quote != '`',
            Self::SingleQuoted => quote == '\'',
            Self::Nowhere => false,
        }
    }
}

/// A token of a statement, with its text as written. Comments and whitespace produce no tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SqlToken {
    Word(String),
    /// An identifier in backticks.
    Quoted(String),
    /// Text in double quotes: a string, or an identifier under `ANSI_QUOTES`.
    DoubleQuoted(String),
    /// A string in single quotes.
    Text,
    Other(char),
}

impl SqlToken {
    /// Returns the token's text if it can be an identifier in some `sql_mode`.
    pub fn any_name(&self) -> Option<&str> {
        match self {
            Self::Word(name) | Self::Quoted(name) | Self::DoubleQuoted(name) => Some(name),
            Self::Text | Self::Other(_) => None,
        }
    }

    /// Whether the token is the unquoted keyword `word`, ignoring case.
    pub fn is_word(&self, word: &str) -> bool {
        matches!(self, Self::Word(found) if found.eq_ignore_ascii_case(word))
    }
}

/// How a character set groups bytes above 0x7f into characters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    /// Each byte is one character.
    Single,
    /// A byte at or above this value starts a two-byte character, whose second byte may be in the ASCII range.
    Double(u8),
    /// Like `Double`, but only 0x81 to 0x9f and 0xe0 to 0xfc start a two-byte character.
    ShiftJis,
    /// Like `Double(0x81)`, but a character has four bytes if its second byte is a digit.
    Gb18030,
    /// Characters have two bytes, or three if the first is 0x8f. None of the bytes is in the ASCII range.
    Ujis,
}

/// Returns the encoding for a collation id from `information_schema.COLLATIONS`; `None` if the id is unknown or clients cannot
/// use its character set.
fn encoding_of(collation: u16) -> Option<Encoding> {
    Some(match collation {
        33 | 45 | 46 | 76 | 83 | 192..=247 | 255..=323 => Encoding::Utf8,
        // MariaDB-specific collations of utf8mb3 and utf8mb4. The next arm handles MariaDB's NO PAD variants of other collations,
        // whose id is the base collation's id plus 1024.
        576..=578 | 608..=610 | 2048..=2559 => Encoding::Utf8,
        1025..=1279 => return encoding_of(collation - 1024),
        28 | 87 => Encoding::Double(0x81),
        1 | 84 | 24 | 86 | 19 | 85 => Encoding::Double(0xa1),
        13 | 88 | 95 | 96 => Encoding::ShiftJis,
        248..=250 => Encoding::Gb18030,
        12 | 91 | 97 | 98 => Encoding::Ujis,
        35 | 54..=56 | 60..=62 | 90 | 101..=191 => return None,
        2..=99 => Encoding::Single,
        _ => return None,
    })
}

/// Decodes a statement. Non-ASCII characters become `FOREIGN` unless the client used UTF-8. Returns `None` if the character set
/// is unknown or the text is not valid in it.
pub fn characters(text: &[u8], client_collation: u16) -> Option<String> {
    if text.is_ascii() {
        return std::str::from_utf8(text).ok().map(str::to_owned);
    }
    let bytes = encoding_of(client_collation)?;
    if bytes == Encoding::Utf8 {
        return std::str::from_utf8(text).ok().map(str::to_owned);
    }
    let mut found = String::with_capacity(text.len());
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        let length = length(bytes, *byte, text.get(at + 1).copied());
        if byte.is_ascii() {
            found.push(char::from(*byte));
        } else {
            found.push(FOREIGN);
        }
        at += length;
    }
    (at == text.len()).then_some(found)
}

/// Returns the length in bytes of the character that starts with `first`.
fn length(bytes: Encoding, first: u8, second: Option<u8>) -> usize {
    match bytes {
        _ if first.is_ascii() => 1,
        Encoding::Utf8 | Encoding::Single => 1,
        Encoding::Double(from) => 1 + usize::from(first >= from),
        Encoding::ShiftJis => 1 + usize::from(matches!(first, 0x81..=0x9f | 0xe0..=0xfc)),
        Encoding::Gb18030 if second.is_some_and(|second| second.is_ascii_digit()) => 4,
        Encoding::Gb18030 => 1 + usize::from(first >= 0x81),
        Encoding::Ujis => 2 + usize::from(first == 0x8f),
    }
}

pub fn tokens(text: &str, escapes: Escapes) -> Vec<SqlToken> {
    spanned(text, escapes).into_iter().map(|(token, _)| token).collect()
}

/// Returns the tokens of a statement, each with its byte range in `text`, including quotes.
pub fn spanned(text: &str, escapes: Escapes) -> Vec<(SqlToken, Range<usize>)> {
    let mut found = Vec::new();
    let mut open_comments = 0;
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let from = text.len() - rest.len();
        let after = &rest[c.len_utf8()..];
        let mut push = |token, after: &str| found.push((token, from..text.len() - after.len()));
        rest = match c {
            _ if is_space(c) => after,
            '#' => skip_line(after),
            '-' if is_line_comment(rest) => skip_line(after),
            '/' if rest.starts_with("/*") => match versioned(rest) {
                Some((_, content)) => {
                    open_comments += 1;
                    content
                }
                None => rest[2..].split_once("*/").map_or("", |parts| parts.1),
            },
            // The end of a versioned comment, whose content was read as part of the statement.
            '*' if open_comments > 0 && rest.starts_with("*/") => {
                open_comments -= 1;
                &rest[2..]
            }
            '\'' | '"' | '`' => {
                let (content, after) = quoted(after, c, escapes.apply_in(c));
                let token = match c {
                    '\'' => SqlToken::Text,
                    '"' => SqlToken::DoubleQuoted(content),
                    _ => SqlToken::Quoted(content),
                };
                push(token, after);
                after
            }
            _ if is_word(c) => {
                let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
                push(SqlToken::Word(rest[..end].to_owned()), &rest[end..]);
                &rest[end..]
            }
            _ => {
                push(SqlToken::Other(c), after);
                after
            }
        };
    }
    found
}

/// Returns the beginning of a statement without comments, and with `?` for each value, like `DIGEST_TEXT` in the Performance Schema.
/// A statement that cannot be decoded is cut at its first non-ASCII byte, after which its quotes cannot be paired reliably.
pub fn digest_text(statement: &[u8], mode: ParseMode) -> String {
    let beginning = &statement[..statement.len().min(DIGESTED_BYTES_MAX)];
    let ascii_prefix = || beginning.iter().copied().take_while(u8::is_ascii).map(char::from).collect();
    let text = characters(beginning, mode.client_collation).unwrap_or_else(ascii_prefix);
    let mut digest = String::new();
    let mut previous_end = 0;
    for (token, span) in spanned(&text, mode.escapes()) {
        let is_syntax = match token {
            SqlToken::Word(word) => !word.starts_with(|c: char| c.is_ascii_digit()),
            SqlToken::Quoted(_) | SqlToken::Other(_) => true,
            SqlToken::DoubleQuoted(_) => mode.has_ansi_quotes(),
            SqlToken::Text => false,
        };
        if span.start > previous_end && !digest.is_empty() {
            digest.push(' ');
        }
        previous_end = span.end;
        digest.push_str(if is_syntax { &text[span] } else { "?" });
    }
    digest
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$' || c > '\u{7f}'
}

pub(crate) fn is_line_comment(rest: &str) -> bool {
    rest.strip_prefix("--")
        .is_some_and(|after| after.is_empty() || after.starts_with(|c: char| is_space(c) || c.is_ascii_control()))
}

/// Whether the server treats `c` as whitespace. The server treats U+00A0 and other Unicode spaces as letters. Treating them
/// as whitespace here could cause part of a statement to be mistaken for a comment.
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

fn skip_line(rest: &str) -> &str {
    rest.split_once('\n').map_or("", |parts| parts.1)
}

/// If `rest` starts with a versioned comment such as `/*!50100 … */`, returns its version number and the text after the number.
fn versioned(rest: &str) -> Option<(&str, &str)> {
    let content = rest.strip_prefix("/*!")?;
    let digits = content.find(|c: char| !c.is_ascii_digit()).unwrap_or(content.len());
    Some(content.split_at(if digits < 5 { 0 } else { digits }))
}

/// Returns the text up to the closing quote, with doubled quotes unescaped, and the remaining input.
pub(crate) fn quoted(rest: &str, quote: char, has_escapes: bool) -> (String, &str) {
    let mut content = String::new();
    let mut chars = rest.char_indices();
    while let Some((at, c)) = chars.next() {
        if c == '\\' && has_escapes {
            content.extend(chars.next().map(|escaped| escaped.1));
        } else if c == quote {
            if rest[at + 1..].starts_with(quote) {
                chars.next();
                content.push(quote);
            } else {
                return (content, &rest[at + 1..]);
            }
        } else {
            content.push(c);
        }
    }
    (content, "")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn digest_has_no_values() {
        const UTF8: u16 = 255;
        const GBK: u16 = 28;
        let cases: [(&[u8], u64, u16, &str); 7] = [
            (
                b"/* a */ UPDATE `t` SET v = 'a\\'b',\n n = -1.5e3 # c",
                0,
                UTF8,
                "UPDATE `t` SET v = ?, n = -?.?",
            ),
            (b"SELECT f(0xab, x'cd', \"e\")", 0, UTF8, "SELECT f(?, x?, ?)"),
            (b"SELECT \"f\"('a')", ANSI_QUOTES, UTF8, "SELECT \"f\"(?)"),
            (b"SELECT f('a\\', 'b')", NO_BACKSLASH_ESCAPES, UTF8, "SELECT f(?, ?)"),
            (b"SELECT f('\xbf\\', 'b')", 0, GBK, "SELECT f(?, ?)"),
            (b"SELECT f(_binary'\xbf\\', 'b')", 0, UTF8, "SELECT f(_binary?"),
            (b"SELECT f('unterminated", 0, UTF8, "SELECT f(?"),
        ];
        for (statement, sql_mode, client_collation, expected) in cases {
            let mode = ParseMode {
                sql_mode,
                client_collation,
            };
            assert_eq!(digest_text(statement, mode), expected);
        }
    }

    #[test]
    fn multibyte_trail_byte_is_not_quote() {
        // 0xb0 0x60 is one character of GBK; 0x83 0x5c ("ソ") one of Shift-JIS.
        let gbk = characters(b"ALTER TABLE `\xb0\x60x` COMMENT '\xb0\x5c'", 28).unwrap();
        assert_eq!(gbk, format!("ALTER TABLE `{FOREIGN}x` COMMENT '{FOREIGN}'"));
        assert_eq!(characters(b"'\x83\x5c'", 13).unwrap(), format!("'{FOREIGN}'"));
        assert_eq!(characters(b"'\x81\x30\x89\x37'", 248).unwrap(), format!("'{FOREIGN}'"));
        assert_eq!(characters(b"caf\xe9 `x`", 8).unwrap(), format!("caf{FOREIGN} `x`"));
    }

    #[test]
    fn unknown_or_invalid_encoding_is_rejected() {
        assert_eq!(characters(b"x\xb0", 28), None, "half a character");
        assert_eq!(characters(b"\xff", 255), None, "not UTF-8");
        assert_eq!(characters(b"\xff", 4000), None, "unknown");
        assert_eq!(characters(b"plain", 4000).as_deref(), Some("plain"));
    }

    #[test]
    fn double_quoted_name_is_lexed_as_on_source() {
        let reading = |sql_mode| ParseMode {
            sql_mode,
            client_collation: 255,
        };
        let text = r#"ALTER TABLE "t\" EXCHANGE PARTITION p WITH TABLE other.t -- " FORCE"#;
        let names = tokens(text, reading(ANSI_QUOTES).escapes());
        assert_eq!(names[2], SqlToken::DoubleQuoted("t\\".into()));
        assert!(names[3].is_word("exchange"));
        assert_eq!(tokens(text, reading(0).escapes()).len(), 4, "one string, and FORCE");
        assert_eq!(reading(ANSI_QUOTES | NO_BACKSLASH_ESCAPES).escapes(), Escapes::Nowhere);
    }

    #[test]
    fn unicode_space_is_identifier_character() {
        let found = tokens("a --\u{a0}b, RENAME TO c -- d", Escapes::Strings);
        assert!(found.iter().any(|token| token.is_word("rename")), "{found:?}");
        assert!(!found.iter().any(|token| token.is_word("d")), "{found:?}");
    }

    proptest! {
        #[test]
        fn lexer_terminates_on_arbitrary_bytes(text in prop::collection::vec(any::<u8>(), 0..60), collation in 0..400u16) {
            if let Some(text) = characters(&text, collation) {
                let _ = Escapes::ALL.map(|escapes| tokens(&text, escapes));
            }
        }

        #[test]
        fn backquoted_name_round_trips(name in "[^\\x00]{1,12}") {
            let text = format!("`{}`", name.replace('`', "``"));
            prop_assert_eq!(tokens(&text, Escapes::Strings), vec![SqlToken::Quoted(name)]);
        }
    }
}
