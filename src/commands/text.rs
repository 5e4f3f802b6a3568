//! Text layout for answers: labelled lines, tables that fit a terminal, and numbers with units.
//!
//! Used by every command whose answer is longer than a sentence, and by the command line while it waits. Exact numbers are in the
//! JSON.

use std::fmt::Write;

use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};
use peer_replication::diagnostic::{Action, ActionLine};

/// Default output width, which fits every terminal.
pub(crate) const WIDTH_DEFAULT: u16 = 80;
pub(crate) const LABEL_WIDTH: usize = 10;
/// Maximum entries of a list in the text output; the JSON has all of them.
pub(crate) const LIST_MAX: usize = 10;
pub(crate) const UNKNOWN: &str = "-";

pub(crate) fn or_unknown(text: Option<&str>) -> String {
    match text {
        Some(text) if !text.is_empty() => text.to_owned(),
        _ => UNKNOWN.to_owned(),
    }
}

/// `None` for an empty text.
pub(crate) fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

pub(crate) fn write_field(text: &mut String, label: &str, words: &str) {
    let _ = writeln!(text, "{label:<LABEL_WIDTH$}{words}");
}

/// Appends text, wrapped at word boundaries, with continuation lines aligned under the first line's text.
pub(crate) fn write_wrapped(text: &mut String, label: &str, words: &str, width: u16) {
    let room = usize::from(width).saturating_sub(LABEL_WIDTH).max(20);
    let mut label = label;
    for row in wrapped(words, room) {
        write_field(text, std::mem::take(&mut label), &row);
    }
}

/// Adds a labelled list of names, or `none`.
pub(crate) fn write_names<'a>(text: &mut String, label: &str, names: impl IntoIterator<Item = &'a String>, width: u16) {
    let list = names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    write_wrapped(text, label, if list.is_empty() { "none" } else { &list }, width);
}

/// Wraps text at word boundaries into lines of at most `room` characters, where possible. Returns at least one line.
pub(crate) fn wrapped(text: &str, room: usize) -> Vec<String> {
    let mut rows = vec![String::new()];
    for word in text.split_whitespace() {
        let row = rows.last_mut().expect("one row at least");
        if !row.is_empty() && row.chars().count() + 1 + word.chars().count() > room {
            rows.push(word.to_owned());
            continue;
        }
        if !row.is_empty() {
            row.push(' ');
        }
        row.push_str(word);
    }
    rows
}

/// Lays out `rows` below `header` within `width` columns; long cells wrap. The result ends with a newline.
pub(crate) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>, width: u16) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(width);
    table.set_header(header);
    table.add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let mut text = table.trim_fmt();
    text.push('\n');
    text
}

/// Formats a count: `950`, `12.3k`, `4.6M`, `780G`.
pub(crate) fn count(number: u64) -> String {
    scaled(number as f64, 1000.0, &["", "k", "M", "G", "T"])
}

/// Formats a count and a noun that has a regular plural: `1 row`, `12.3k rows`.
pub(crate) fn plural(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// Formats a size: `512 B`, `256 KiB`, `1.5 MiB`.
pub(crate) fn bytes(number: u64) -> String {
    scaled(number as f64, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB"])
}

/// Formats a rate: `0 rows/s`, `12.3k rows/s`.
pub(crate) fn rate(rows_per_s: f64) -> String {
    format!("{} rows/s", scaled(rows_per_s.max(0.0), 1000.0, &["", "k", "M", "G", "T"]))
}

/// Formats a duration: `12 ms`, `1.2 s`, `3 min 5 s`, `2 h 10 min`, `3 d 4 h`.
pub(crate) fn duration_ms(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..=9 => format!("{seconds}.{} s", ms % 1000 / 100),
        10..=59 => format!("{seconds} s"),
        60..=3_599 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..=86_399 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// Formats a number in the largest unit that keeps it at 1 or more, with at most one decimal place, and none from 100 up.
fn scaled(number: f64, base: f64, units: &[&str]) -> String {
    let mut number = number;
    let mut at = 0;
    // Compare the rounded value, so that 999.96k is not shown as 1000k.
    while number.round() >= base && at + 1 < units.len() {
        number /= base;
        at += 1;
    }
    let unit = units[at];
    if number < 100.0 && (at > 0 || number.fract() > 0.05) {
        format!("{number:.1}{unit}")
    } else {
        format!("{number:.0}{unit}")
    }
}

/// Adds an action after `head`, and indents its further lines as far. Commands are not wrapped, so that they can be pasted.
pub(crate) fn write_action(text: &mut String, head: &str, action: &Action, width: u16) {
    let margin = head.chars().count();
    let room = usize::from(width).saturating_sub(margin).max(20);
    let rows = action.lines().into_iter().flat_map(|line| match line {
        ActionLine::Prose(words) => wrapped(&words, room),
        ActionLine::Command(command) => vec![command],
    });
    let mut head = head;
    for row in rows {
        let _ = writeln!(text, "{:margin$}{row}", std::mem::take(&mut head));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_cell_wraps() {
        let rows = vec![
            vec!["a".to_owned(), "word ".repeat(40)],
            vec!["b".to_owned(), "x".repeat(200)],
        ];
        let text = table(&["K", "V"], rows, 80);
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn formats_numbers_with_units() {
        let counts = [0, 950, 1_000, 12_345, 999_999, 4_560_000].map(count);
        assert_eq!(counts, ["0", "950", "1.0k", "12.3k", "1.0M", "4.6M"]);
        assert_eq!([512, 262_144, 1_572_864].map(bytes), ["512 B", "256 KiB", "1.5 MiB"]);
        assert_eq!(rate(12_345.0), "12.3k rows/s");
        assert_eq!(rate(0.0), "0 rows/s");
    }

    #[test]
    fn formats_durations_with_units() {
        let read = [12, 1_250, 12_345, 185_000, 7_800_000, 273_600_000].map(duration_ms);
        assert_eq!(read, ["12 ms", "1.2 s", "12 s", "3 min 5 s", "2 h 10 min", "3 d 4 h"]);
    }
}
