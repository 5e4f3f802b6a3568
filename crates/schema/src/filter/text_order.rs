//! Compares two strings, where that is possible without the server (docs/algorithms/copy.md).
//!
//! Used by `filter::evaluate`. All other cases return `None`, and the server decides with its own collations.

use std::cmp::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Collation {
    /// Compares bytes; a prefix sorts before the longer string.
    Bytes,
    /// Compares code points, with the shorter string padded with spaces (`PAD SPACE`).
    PaddedBytes,
    /// Case-insensitive. Only ASCII text is compared locally.
    AsciiCaseInsensitive,
    /// Only the server can compare strings in this collation.
    Unknown,
}

/// Collations that sort ASCII digits and letters as `0 … 9 A … Z`, ignoring case, with no contractions or expansions among them.
/// `tests/filters/rows.rs` checks this against the server.
const CASE_INSENSITIVE: [&str; 10] = [
    "utf8mb4_0900_ai_ci",
    "utf8mb4_general_ci",
    "utf8mb4_unicode_ci",
    "utf8mb4_unicode_520_ci",
    "utf8mb3_general_ci",
    "utf8mb3_unicode_ci",
    "utf8_general_ci",
    "latin1_swedish_ci",
    "latin1_general_ci",
    "ascii_general_ci",
];

impl Collation {
    pub(crate) fn named(name: &str) -> Self {
        match name {
            "binary" | "utf8mb4_0900_bin" => Self::Bytes,
            "utf8mb4_bin" | "utf8mb3_bin" | "utf8_bin" | "latin1_bin" | "ascii_bin" => Self::PaddedBytes,
            _ if CASE_INSENSITIVE.contains(&name) => Self::AsciiCaseInsensitive,
            _ => Self::Unknown,
        }
    }

    /// Compares two strings; `None` if the server must compare them.
    pub(crate) fn compare(self, a: &[u8], b: &[u8]) -> Option<TextOrder> {
        match self {
            Self::Bytes => Some(TextOrder::Order(a.cmp(b))),
            // Trimming trailing spaces is equivalent to padding with spaces only if there are no control characters, which sort
            // before a space.
            Self::PaddedBytes if is_plain(a) && is_plain(b) => Some(TextOrder::Order(trimmed(a).cmp(trimmed(b)))),
            Self::AsciiCaseInsensitive if is_alphanumeric(a) && is_alphanumeric(b) => {
                Some(TextOrder::Order(a.to_ascii_lowercase().cmp(&b.to_ascii_lowercase())))
            }
            Self::AsciiCaseInsensitive if is_visible(a) && is_visible(b) => {
                if a.eq_ignore_ascii_case(b) {
                    Some(TextOrder::Order(Ordering::Equal))
                } else {
                    Some(TextOrder::Different)
                }
            }
            Self::PaddedBytes | Self::AsciiCaseInsensitive | Self::Unknown => None,
        }
    }

    /// Evaluates `text LIKE pattern`; `None` if the server must evaluate it.
    pub(crate) fn like(self, text: &[u8], pattern: &[u8]) -> Option<bool> {
        let is_known = match self {
            Self::Bytes | Self::PaddedBytes => text.is_ascii() && pattern.is_ascii(),
            Self::AsciiCaseInsensitive => text.iter().all(is_graphic_or_space) && pattern.iter().all(is_graphic_or_space),
            Self::Unknown => false,
        };
        let fold = |byte: u8| match self {
            Self::AsciiCaseInsensitive => byte.to_ascii_lowercase(),
            _ => byte,
        };
        is_known.then(|| matches(&parts(pattern), text, &fold))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextOrder {
    Order(Ordering),
    /// The strings differ, but only the server knows their order.
    Different,
}

fn is_graphic_or_space(byte: &u8) -> bool {
    byte.is_ascii_graphic() || *byte == b' '
}

fn is_plain(text: &[u8]) -> bool {
    text.iter().all(|byte| *byte >= b' ')
}

fn is_alphanumeric(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_alphanumeric)
}

fn is_visible(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

fn trimmed(text: &[u8]) -> &[u8] {
    let length = text.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1);
    &text[..length]
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    One(u8),
    Any,
    Many,
}

/// Parses a `LIKE` pattern. A backslash escapes the next character; a trailing backslash is literal.
fn parts(pattern: &[u8]) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut bytes = pattern.iter().copied();
    while let Some(byte) = bytes.next() {
        parts.push(match byte {
            b'%' => Part::Many,
            b'_' => Part::Any,
            b'\\' => Part::One(bytes.next().unwrap_or(b'\\')),
            other => Part::One(other),
        });
    }
    parts
}

/// Matches text against a `LIKE` pattern. Backtracks only to the last `%`, so it is linear in practice and quadratic at worst.
fn matches(parts: &[Part], text: &[u8], fold: &impl Fn(u8) -> u8) -> bool {
    let mut part_at = 0;
    let mut text_at = 0;
    let mut retry: Option<(usize, usize)> = None;
    while text_at < text.len() {
        let is_fit = match parts.get(part_at) {
            Some(Part::Many) => {
                retry = Some((part_at + 1, text_at));
                part_at += 1;
                continue;
            }
            Some(Part::Any) => true,
            Some(Part::One(byte)) => fold(*byte) == fold(text[text_at]),
            None => false,
        };
        if is_fit {
            (part_at, text_at) = (part_at + 1, text_at + 1);
            continue;
        }
        let Some((after, from)) = retry else {
            return false;
        };
        retry = Some((after, from + 1));
        (part_at, text_at) = (after, from + 1);
    }
    parts[part_at..].iter().all(|part| *part == Part::Many)
}
