//! Resolves versioned comments such as `/*!90700 … */` in the way that the source did.
//!
//! Used by `peer_mysql::source::binlog::statement` with the source's version, before a statement is parsed or executed. The target
//! may have a different version, but must do what the source did. (When a current server skips a versioned comment, it
//! replaces the `!` with a space in its binlog. Older servers leave the comment unchanged.) Removed text is replaced with
//! spaces, so that offsets are preserved.

use crate::sql::token::{Escapes, is_line_comment, quoted};

/// Every server since MySQL 8.0 executes versioned comments up to this version number.
const VERSION_ALWAYS: u32 = 80_000;
/// First version that accepts a six-digit version number, if whitespace follows it. Older servers treat the sixth digit as
/// content: `5 + /*!800009 - */ 3` is 11 on 8.0.33 and 8 on 9.7.4 (both tested).
const SIX_DIGITS_SINCE: u32 = 80_100;

/// Converts a version string to a number, such as `9.7.4-commercial` to 90704; `None` if it has a different format.
pub fn number(version: &str) -> Option<u32> {
    let numbers = version.split(|c: char| !c.is_ascii_digit()).take(3);
    let numbers: Vec<u32> = numbers.map_while(|part| part.parse().ok()).collect();
    let [major, minor, patch] = numbers[..] else { return None };
    Some(major * 10_000 + minor * 100 + patch)
}

/// Whether the text has a versioned comment that some supported servers execute and others skip, or one whose end is unknown.
pub fn depends_on_version(text: &str, escapes: Escapes) -> bool {
    // A skipped comment can contain another comment, and an ordinary one cannot. MySQL 5.7 logs both in the same form.
    let may_nest = |(at, _): (usize, &str)| {
        let content = text[at + 2..].trim_start_matches('M');
        let is_disabled = content.strip_prefix(' ').is_some_and(|rest| digits(rest, 0).0 > 0);
        is_disabled
            && content
                .find("/*")
                .is_some_and(|inner| content.find("*/").is_none_or(|end| inner < end))
    };
    text.match_indices("/*").any(may_nest) || text.contains("/*!") && executed_by(text, escapes, VERSION_ALWAYS) != text
}

/// Returns the text that a server of `version` would execute, padded with spaces to its original length. Comments that this
/// version executes are unwrapped, and those for newer versions are blanked out. Comments that all supported servers execute
/// identically are kept.
pub fn executed_by(text: &str, escapes: Escapes, version: u32) -> String {
    executed(text, escapes, Some(version))
}

/// Like `executed_by`, but for MariaDB's binary log, which also has `/*M! … */`. The server has already disabled the comments
/// that it skipped.
pub fn executed_by_mariadb(text: &str, escapes: Escapes) -> String {
    executed(text, escapes, None)
}

fn executed(text: &str, escapes: Escapes, mysql_version: Option<u32>) -> String {
    let mut out = text.as_bytes().to_vec();
    // One entry per open versioned comment, which is true if that comment's delimiters are being replaced with spaces.
    let mut open = Vec::new();
    let mut at = 0;
    while let Some(c) = text[at..].chars().next() {
        let rest = &text[at..];
        let next = match c {
            '#' => line_end(text, at),
            '-' if is_line_comment(rest) => line_end(text, at),
            '\'' | '"' | '`' => text.len() - quoted(&rest[1..], c, escapes.apply_in(c)).1.len(),
            '/' if mysql_version.is_none() && (rest.starts_with("/*!") || rest.starts_with("/*M!")) => {
                let content = rest.split_once('!').map_or("", |(_, content)| content);
                let digits = content.bytes().take(6).take_while(u8::is_ascii_digit).count();
                let end = text.len() - content.len() + if digits < 5 { 0 } else { digits };
                open.push(true);
                out[at..end].fill(b' ');
                end
            }
            '/' if rest.starts_with("/*!") => {
                let version = mysql_version.unwrap_or_default();
                let (digits, is_read_otherwise) = digits(&rest[3..], version);
                let number: u32 = rest[3..3 + digits].parse().unwrap_or(0);
                if number > version.max(VERSION_ALWAYS) {
                    let end = skipped(text, at + 3);
                    out[at..end].fill(b' ');
                    end
                } else {
                    let goes = number > VERSION_ALWAYS || is_read_otherwise;
                    open.push(goes);
                    if goes {
                        out[at..at + 3 + digits].fill(b' ');
                    }
                    at + 3 + digits
                }
            }
            '/' if rest.starts_with("/*") => rest[2..].find("*/").map_or(text.len(), |end| at + 2 + end + 2),
            '*' if rest.starts_with("*/") => {
                if open.pop() == Some(true) {
                    out[at..at + 2].fill(b' ');
                }
                at + 2
            }
            _ => at + c.len_utf8(),
        };
        at = next;
    }
    // Only whole characters were blanked out, so the text is still valid UTF-8.
    String::from_utf8(out).unwrap_or_else(|_| text.to_owned())
}

/// Returns how many leading digits a server of `version` reads as the comment's version number (0, 5 or 6), and whether other
/// server versions read a different count.
fn digits(content: &str, version: u32) -> (usize, bool) {
    let digits = content.bytes().take(6).take_while(u8::is_ascii_digit).count();
    let is_blank = |byte: &u8| byte.is_ascii_whitespace();
    match digits {
        ..=4 => (0, false),
        6 if content.as_bytes().get(6).is_some_and(is_blank) => (if version < SIX_DIGITS_SINCE { 5 } else { 6 }, true),
        _ => (5, false),
    }
}

/// Returns the offset after the end of a skipped comment whose content starts at `from`. Comments may be nested.
fn skipped(text: &str, from: usize) -> usize {
    let mut at = from;
    let mut depth = 1;
    while depth > 0 {
        let rest = &text[at..];
        let Some(found) = rest.find("*/") else { return text.len() };
        match rest.find("/*").filter(|inner| *inner < found) {
            Some(inner) => {
                depth += 1;
                at += inner + 2;
            }
            None => {
                depth -= 1;
                at += found + 2;
            }
        }
    }
    at
}

fn line_end(text: &str, at: usize) -> usize {
    text[at..].find('\n').map_or(text.len(), |end| at + end + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn normalized_text(text: &str, version: u32) -> String {
        let found = executed_by(text, Escapes::Strings, version);
        assert_eq!(found.len(), text.len(), "{text}");
        found.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn unwraps_executed_comments_and_blanks_others() {
        let text = "ALTER TABLE t /*!80023 ADD c INT /* c */ INVISIBLE*/ /*!90700,ADD d INT*//*!99999 , ADD x /* y */ INT */";
        assert_eq!(
            normalized_text(text, 90_704),
            "ALTER TABLE t ADD c INT /* c */ INVISIBLE ,ADD d INT"
        );
        assert_eq!(normalized_text(text, 80_400), "ALTER TABLE t ADD c INT /* c */ INVISIBLE");
        assert_eq!(normalized_text(text, 80_000), "ALTER TABLE t");
        assert_eq!(
            normalized_text("/*!090700 DROP*/ TABLE é /*!100000 x*/", 90_704),
            "DROP TABLE é"
        );
    }

    #[test]
    fn sixth_digit_depends_on_server_version() {
        let text = "5 + /*!800009 - */ 3";
        assert_eq!(normalized_text(text, 80_033), "5 + 9 - 3");
        assert_eq!(normalized_text(text, 90_704), "5 + 3");
        assert!(depends_on_version(text, Escapes::Strings));
        let text = "5 /*!500001 + 1 */";
        assert_eq!(normalized_text(text, 80_033), "5 1 + 1");
        assert_eq!(normalized_text(text, 90_704), "5");
        // Unless whitespace follows the sixth digit, every server reads a five-digit version number.
        assert_eq!(normalized_text("a /*!800331+ 1 */", 90_704), "a 1+ 1");
    }

    #[test]
    fn non_comment_text_is_unchanged() {
        for text in [
            "ALTER TABLE t COMMENT '/*!90700 x*/', ADD `/*!90700 y*/` INT -- /*!90700\n# /*!90700\n, ADD z INT DEFAULT 'a\\'/*!90700 b*/'",
            "DROP /*!40005 TEMPORARY */ TABLE x /*! CASCADE */ /*!123 x */",
            "SELECT /*+ SET_VAR(x=1) */ 1 /* /*!90700 */",
            "a */ b",
        ] {
            assert!(!depends_on_version(text, Escapes::Strings), "{text}");
            assert_eq!(executed_by(text, Escapes::Strings, 90_704), text);
        }
        assert!(depends_on_version(
            "ALTER TABLE x /*!80023 ADD c INT INVISIBLE */",
            Escapes::Strings
        ));
        assert!(
            depends_on_version("ALTER TABLE x COMMENT 'a\\' /*!80023 FORCE */", Escapes::Nowhere),
            "no escape there"
        );
    }

    #[test]
    fn parses_version_number() {
        for (version, expected) in [
            ("9.7.4", Some(90_704)),
            ("8.0.40-31.1", Some(80_040)),
            ("8.4", None),
            ("", None),
        ] {
            assert_eq!(number(version), expected, "{version}");
        }
    }

    proptest! {
        #[test]
        fn output_length_equals_input_length(text in "[-#/*!'\"`\\\\.a-z9é\n ]{0,60}|\\PC{0,40}", escapes in prop::sample::select(Escapes::ALL.to_vec()), version in 80_000..99_999u32) {
            let once = executed_by(&text, escapes, version);
            prop_assert_eq!(once.len(), text.len());
            prop_assert!(version > 80_000 || !depends_on_version(&once, escapes) || once == text || once.contains("/*!"));
        }
    }
}
