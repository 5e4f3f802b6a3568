//! Repairs the output of `SHOW CREATE TABLE` so that it recreates every character when it is sent over a utf8mb4 connection.
//!
//! Used by `mysql::schema::inspect`. With `character_set_results = binary` the server prints each literal of an expression in the
//! character set of its introducer. In ENUM and SET labels it always prints characters outside utf8mb3 as `?`.

use data_encoding::HEXUPPER;

use crate::core::table::definition::{quoted, text_bytes, unescape};
use crate::core::table::schema::{Column, ColumnKind};

/// Returns the definition with all non-UTF-8 literals converted to hexadecimal notation. Returns `None` if invalid UTF-8
/// occurs outside a literal.
pub(crate) fn escape_non_utf8(printed: &[u8]) -> Option<String> {
    let mut sql = Vec::with_capacity(printed.len());
    let mut rest = printed;
    while let Some(at) = rest.iter().position(|byte| b"'`".contains(byte)) {
        let (before, tail) = rest.split_at(at);
        let (content, length) = unquote(tail)?;
        let token = &tail[..length];
        let is_utf8 = std::str::from_utf8(token).is_ok() && introducer(before).is_none_or(|name| name.starts_with(b"_utf8"));
        sql.extend_from_slice(before);
        if token.is_ascii() || is_utf8 || token[0] == b'`' {
            sql.extend_from_slice(token);
        } else {
            let space = if introducer(before).is_some() { " " } else { "" };
            sql.extend_from_slice(format!("{space}0x{}", HEXUPPER.encode(&content)).as_bytes());
        }
        rest = &tail[length..];
    }
    sql.extend_from_slice(rest);
    String::from_utf8(sql).ok()
}

/// The character set introducer, such as `_latin1`, that ends the text.
fn introducer(text: &[u8]) -> Option<&[u8]> {
    let word = text.rsplit(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_').next()?;
    word.starts_with(b"_").then_some(word)
}

/// Returns the unescaped content and the length of the quoted token at the start of `text`. The server escapes each byte
/// separately, regardless of the character set.
fn unquote(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let quote = text[0];
    let mut content = Vec::new();
    let mut at = 1;
    loop {
        let (byte, length) = match (*text.get(at)?, text.get(at + 1)) {
            (b'\\', Some(next)) if quote == b'\'' => (u8::try_from(unescape(char::from(*next))).ok()?, 2),
            (byte, Some(next)) if byte == quote && *next == quote => (quote, 2),
            (byte, _) if byte == quote => return Some((content, at + 1)),
            (byte, _) => (byte, 1),
        };
        content.push(byte);
        at += length;
    }
}

/// Returns an ENUM or SET label as `SHOW CREATE TABLE` prints it, with `?` for each character outside utf8mb3.
pub(crate) fn printed_label(label: &str) -> String {
    label.chars().map(|c| if c.len_utf8() == 4 { '?' } else { c }).collect()
}

/// Whether the definition may contain an ENUM or SET label that lost characters.
pub(crate) fn may_hide_labels(create_sql: &str) -> bool {
    let is_doubtful = |line: &str| line.contains('?') && (line.contains("` enum(") || line.contains("` set("));
    create_sql.lines().any(is_doubtful)
}

/// Returns the definition with the real labels of these columns in place of the printed ones.
pub(crate) fn with_labels(create_sql: &str, columns: &[Column]) -> String {
    let mut sql = create_sql.to_owned();
    for column in columns {
        let (kind, members) = match &column.kind {
            ColumnKind::Enum { members } => ("enum", members),
            ColumnKind::Set { members } => ("set", members),
            _ => continue,
        };
        let head = format!("\n  {} {kind}(", quoted(&column.name));
        let Some(mut at) = sql.find(&head).map(|at| at + head.len()) else {
            continue;
        };
        for label in members {
            let Some(literal) = sql.get(at..).filter(|rest| rest.starts_with('\'')) else {
                break;
            };
            let end = at + text_bytes(literal).unwrap_or(literal.len());
            let exact = restored(&sql[at..end], label);
            sql.replace_range(at..end, &exact);
            at += exact.len() + ",".len();
        }
    }
    sql
}

/// Replaces each `?` in a printed literal with the corresponding character of `label`. The server's escape sequences are left
/// unchanged.
fn restored(literal: &str, label: &str) -> String {
    let mut hidden = label.chars().filter(|c| *c == '?' || c.len_utf8() == 4);
    let restore = |c| if c == '?' { hidden.next().unwrap_or(c) } else { c };
    literal.chars().map(restore).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_of_other_character_sets_become_hexadecimal() {
        let printed =
            b"`a'` (_latin1'\xdf\\'\\n',_latin1'\xc3\x9f',_gbk'\xb0\\\\',_utf8mb4'\xc3\x9f',_latin1'a') COMMENT '\xc3\x9f''s'";
        let expected = "`a'` (_latin1 0xDF270A,_latin1 0xC39F,_gbk 0xB05C,_utf8mb4'ß',_latin1'a') COMMENT 'ß''s'";
        assert_eq!(escape_non_utf8(printed).as_deref(), Some(expected));
        assert_eq!(escape_non_utf8(b"`\xff`"), None);
    }

    #[test]
    fn restores_lost_label_characters() {
        let members = ["a", "😀'?", "👍"].map(str::to_owned).to_vec();
        let sql = "CREATE TABLE `t` (\n  `e` enum('a','?''?','?') COMMENT '?'\n)";
        let exact = with_labels(sql, &[Column::new("e", ColumnKind::Enum { members })]);
        assert_eq!(exact, "CREATE TABLE `t` (\n  `e` enum('a','😀''?','👍') COMMENT '?'\n)");
    }
}
