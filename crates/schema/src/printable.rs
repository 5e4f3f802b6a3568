//! Makes untrusted text safe for a terminal or a log.
//!
//! Names, statements and errors from a database may contain any character. An escape sequence would act on the reader's terminal,
//! and a line feed would forge a log line. Used by the shell, by `telemetry`, and wherever names are formatted.

use std::borrow::Cow;

/// Replaces all control characters except line feeds and tabs with `�`.
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_harmful = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if text.chars().any(is_harmful) {
        Cow::Owned(text.replace(is_harmful, "\u{fffd}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Returns the text on one line, with all control characters escaped. For example, a line feed becomes `\n`.
pub fn one_line(text: &str) -> Cow<'_, str> {
    if !text.chars().any(char::is_control) {
        return Cow::Borrowed(text);
    }
    let written_out = |c: char| {
        if c.is_control() {
            c.escape_default().to_string()
        } else {
            c.to_string()
        }
    };
    Cow::Owned(text.chars().map(written_out).collect())
}

/// Truncates the text to at most `chars_max` characters. Truncated text ends with `…`.
pub fn shortened(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{kept}…")
}

/// Joins the first few names with commas, and appends the number of omitted names.
pub fn abbreviated_list(names: &[String]) -> String {
    const SHOWN_MAX: usize = 12;
    match names.split_at_checked(SHOWN_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_removed_or_escaped() {
        assert_eq!(printable("a\x1b[2Jb\r\nc\td"), "a\u{fffd}[2Jb\u{fffd}\nc\td");
        assert_eq!(one_line("orders\n2026 ERROR"), "orders\\n2026 ERROR");
        assert!(matches!(one_line("客户 é"), Cow::Borrowed(_)));
    }
}
