//! Shortens a statement that exceeds the packet limit, by sending its long values to the server first, in pieces.
//!
//! `apply_session` uses this. A hex literal doubles the size of a value, so a BLOB that fitted in a packet on the source may not
//! fit on the target. The pieces are concatenated in user variables. A variable holds at most `max_allowed_packet` bytes, so a
//! larger value stays in the statement.

/// A literal with at least this many hex digits is taken out of the statement. The exact threshold does not matter.
const LONG_DIGITS: usize = 1 << 20;
/// Maximum bytes of a value per piece. In hex, that is a packet of 8 MiB.
const PIECE_BYTES: usize = 4 << 20;

/// A statement with its long values removed, plus the statements that send those values. The latter must run first, each in its
/// own packet.
#[derive(Debug, Default)]
pub(crate) struct SpilledStatement {
    pub before: Vec<String>,
    pub sql: String,
    pub after: String,
}

/// Takes the long values out of a statement.
pub(crate) fn spill(sql: &str, packet_bytes_max: usize) -> SpilledStatement {
    let mut spilled = SpilledStatement::default();
    let piece_digits = 2 * PIECE_BYTES.min(packet_bytes_max / 4);
    let mut rest = sql;
    let mut variables = 0;
    while let Some((head, digits, tail)) = long_value(rest, packet_bytes_max) {
        let variable = format!("@peer_value_{variables}");
        variables += 1;
        let mut known = format!("SET {variable} = ");
        for piece in digits.as_bytes().chunks(piece_digits) {
            let piece = std::str::from_utf8(piece).unwrap_or_default();
            spilled.before.push(format!(
                "{known}x'{piece}'{}",
                if known.contains("CONCAT") { ")" } else { "" }
            ));
            known = format!("SET {variable} = CONCAT({variable}, ");
        }
        match introducer(head) {
            Some((head, charset)) => {
                spilled.sql.push_str(head);
                spilled.sql.push_str(&format!("CONVERT({variable} USING {charset})"));
            }
            None => {
                spilled.sql.push_str(head);
                spilled.sql.push_str(&variable);
            }
        }
        spilled.after.push_str(if spilled.after.is_empty() { "SET " } else { ", " });
        spilled.after.push_str(&format!("{variable} = NULL"));
        rest = tail;
    }
    spilled.sql.push_str(rest);
    spilled
}

/// Finds the first long hex literal. Returns the text before the literal, the hex digits, and the text after the literal.
/// Generated string literals never contain a quote, so `x'` either starts a hex literal or ends a string such as `'box'`. The end
/// of a string is never followed by a hex digit.
fn long_value(sql: &str, packet_bytes_max: usize) -> Option<(&str, &str, &str)> {
    let mut from = 0;
    while let Some(found) = sql[from..].find("x'") {
        let start = from + found + 2;
        let length = sql[start..].find('\'')?;
        let is_hex = sql[start..].starts_with(|first: char| first.is_ascii_hexdigit());
        if is_hex && length >= LONG_DIGITS && length / 2 < packet_bytes_max {
            return Some((&sql[..start - 2], &sql[start..start + length], &sql[start + length + 1..]));
        }
        from = start;
    }
    None
}

/// Returns the text before an introducer such as `_utf8mb4 `, and the character set.
fn introducer(head: &str) -> Option<(&str, &str)> {
    let word = head.strip_suffix(' ')?;
    let at = word
        .rfind(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .map_or(0, |at| at + 1);
    let charset = word[at..].strip_prefix('_')?;
    Some((&word[..at], charset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_move_into_user_variables() {
        let blob = "ab".repeat(5 << 20);
        let text = "cd".repeat(1 << 20);
        let sql = format!("INSERT INTO t VALUES (1,x'{blob}',_gbk x'{text}','x',x'ab')");
        let spilled = spill(&sql, 64 << 20);
        let expected = "INSERT INTO t VALUES (1,@peer_value_0,CONVERT(@peer_value_1 USING gbk),'x',x'ab')";
        assert_eq!(spilled.sql, expected);
        let heads: Vec<&str> = spilled.before.iter().map(|sql| sql.split('\'').next().unwrap()).collect();
        let more = "SET @peer_value_0 = CONCAT(@peer_value_0, x";
        assert_eq!(heads, ["SET @peer_value_0 = x", more, "SET @peer_value_1 = x"]);
        assert!(spilled.before[1].ends_with("')"), "the call is closed");
        assert_eq!(spilled.after, "SET @peer_value_0 = NULL, @peer_value_1 = NULL");
    }

    #[test]
    fn string_ending_in_x_is_not_hex_literal() {
        let numbers = "CAST(4294967296 AS SIGNED),".repeat(1 << 16);
        let blob = "ab".repeat(1 << 20);
        let sql = format!("INSERT INTO t VALUES ('x',JSON_ARRAY({numbers}1),x'{blob}')");
        let expected = format!("INSERT INTO t VALUES ('x',JSON_ARRAY({numbers}1),@peer_value_0)");
        assert!(spill(&sql, 64 << 20).sql == expected);
    }

    #[test]
    fn value_too_large_for_variable_stays_inline() {
        let sql = format!("INSERT INTO t VALUES (x'{}')", "ab".repeat(3 << 20));
        assert_eq!(spill(&sql, 2 << 20).sql, sql);
    }
}
