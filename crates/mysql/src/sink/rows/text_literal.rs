//! Writes text in any character set as an SQL literal.

use std::fmt::Write as _;

use peer_schema::quote::push_hex;

/// Character sets that encode printable ASCII characters with the same bytes as ASCII.
const ASCII_COMPATIBLE: [&str; 4] = ["utf8mb4", "utf8mb3", "latin1", "ascii"];

/// Appends a string literal: `'text'` for plain ASCII, otherwise `_charset x'…'`.
pub(super) fn push_text(sql: &mut String, charset: Option<&str>, bytes: &[u8]) {
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) && *byte != b'\\' && *byte != b'\'';
    match charset {
        Some(charset) if ASCII_COMPATIBLE.contains(&charset) && bytes.iter().all(is_plain) => {
            sql.push('\'');
            sql.push_str(std::str::from_utf8(bytes).expect("printable ASCII is UTF-8"));
            sql.push('\'');
        }
        Some(charset) => {
            let _ = write!(sql, "_{charset} ");
            push_hex(sql, bytes);
        }
        None => push_hex(sql, bytes),
    }
}
