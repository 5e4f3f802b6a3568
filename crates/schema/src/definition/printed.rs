//! Turns the bytes of `SHOW CREATE TABLE` into text that the parser accepts.
//!
//! With `character_set_results = binary` the server prints each literal of an expression in the character set of its introducer.

use data_encoding::HEXUPPER;

/// Returns the definition with all non-UTF-8 literals converted to hexadecimal notation. Returns `None` if invalid UTF-8
/// occurs outside a literal.
pub fn escape_non_utf8(printed: &[u8]) -> Option<String> {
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
            (b'\\', Some(next)) if quote == b'\'' => (unescape(*next), 2),
            (byte, Some(next)) if byte == quote && *next == quote => (quote, 2),
            (byte, _) if byte == quote => return Some((content, at + 1)),
            (byte, _) => (byte, 1),
        };
        content.push(byte);
        at += length;
    }
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'Z' => 0x1a,
        b'0' => 0,
        b'n' => b'\n',
        b'r' => b'\r',
        other => other,
    }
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
}
