//! Text from others as a terminal and a log may have it.
//!
//! Names, statements and errors of a database may hold any character. An escape sequence would act on the terminal of whoever looks, and a line
//! feed in a log makes a line that nobody wrote. Used by the shell, `telemetry` and where names become text.

use std::borrow::Cow;

/// The text without control characters other than line feeds and tabs; `�` stands in their place.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    let is_harmful = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if text.chars().any(is_harmful) {
        Cow::Owned(text.replace(is_harmful, "\u{fffd}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// The text in one line, with all control characters written out: `\\n` for a line feed.
pub(crate) fn one_line(text: &str) -> Cow<'_, str> {
    if !text.chars().any(char::is_control) {
        return Cow::Borrowed(text);
    }
    let written_out = |c: char| match c.is_control() {
        true => c.escape_default().to_string(),
        false => c.to_string(),
    };
    Cow::Owned(text.chars().map(written_out).collect())
}

/// Returns at most `chars_max` characters of the text; the last is `…` if some are left out.
pub(crate) fn shortened(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{kept}…")
}

/// Returns the first names of a list with commas between them, and how many more there are.
pub(crate) fn some_of(names: &[String]) -> String {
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
    fn what_would_act_on_a_terminal_is_gone_and_what_would_begin_a_line_is_written_out() {
        assert_eq!(printable("a\x1b[2Jb\r\nc\td"), "a\u{fffd}[2Jb\u{fffd}\nc\td");
        assert_eq!(one_line("orders\n2026 ERROR"), "orders\\n2026 ERROR");
        assert!(matches!(one_line("客户 é"), Cow::Borrowed(_)));
    }
}
