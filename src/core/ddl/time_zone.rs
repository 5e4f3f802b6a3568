//! The parts of a statement that depend on the session's time zone, for zones whose UTC offset changes over time.
//!
//! Used by `mysql::source::binlog::system_zone`, which queries the source for the offsets. The zone is replaced with a fixed
//! offset, which every server accepts. The zone itself may be unusable on the target, whose host may be in another zone and whose
//! time zone tables may be empty. A single offset is sufficient if it applies to every point in time that the statement mentions.

use std::ops::Range;

use crate::core::ddl::statement::clauses;
use crate::core::sql::token::{ParseMode, SqlToken, byte_range, characters, spanned};
use crate::core::table::schema::{ColumnKind, TableSchema};

/// Functions that return the current time in the session's time zone.
const PRESENT: [&str; 9] = [
    "now",
    "current_timestamp",
    "localtime",
    "localtimestamp",
    "sysdate",
    "curdate",
    "current_date",
    "curtime",
    "current_time",
];
/// Minimum number of digits in a date literal. Forms such as `70-1-1` are ignored as unrealistic in a table definition.
const DATE_DIGITS: usize = 6;

/// How a statement depends on its session's time zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ZoneUse {
    /// Whether the statement converts stored values using the zone, in which case no single offset is correct for all rows.
    pub converts_rows: bool,
    /// Whether the statement uses the current time.
    pub uses_present: bool,
    /// String and numeric literals that may be points in time in the session's zone.
    pub moments: Vec<TimeLiteral>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TimeLiteral {
    /// The literal as written, without quotes. It contains only digits and date punctuation.
    pub text: String,
    /// Byte range of the enclosing `UNIX_TIMESTAMP('…')` call, which can be replaced with a zone-independent number; `None` if
    /// the literal is not in such a call.
    pub call: Option<Range<usize>>,
}

impl ZoneUse {
    /// Analyses a statement on `table`. Returns `None` if its text cannot be decoded.
    pub(crate) fn new(text: &[u8], reading: ParseMode, table: &TableSchema) -> Option<Self> {
        let read = characters(text, reading.client_collation)?;
        let spanned = spanned(&read, reading.escapes());
        let tokens: Vec<SqlToken> = spanned.iter().map(|(token, _)| token.clone()).collect();
        let is_word = |at: usize, word: &str| tokens.get(at).is_some_and(|token| token.is_word(word));
        let is_sign = |at: usize, sign: char| tokens.get(at) == Some(&SqlToken::Other(sign));
        let moment = |(at, (token, span)): (usize, &(SqlToken, Range<usize>))| {
            let written = match token {
                SqlToken::Text | SqlToken::DoubleQuoted(_) => read.get(span.start + 1..span.end - 1)?,
                SqlToken::Word(word) => word,
                SqlToken::Quoted(_) | SqlToken::Other(_) => return None,
            };
            let is_call = at >= 2 && is_word(at - 2, "unix_timestamp") && is_sign(at - 1, '(') && is_sign(at + 1, ')');
            let call = is_call.then(|| {
                let characters = spanned[at - 2].1.start..spanned[at + 1].1.end;
                byte_range(text, reading.client_collation, &read, characters)
            });
            is_date(written).then(|| TimeLiteral {
                text: written.to_owned(),
                call,
            })
        };
        Some(Self {
            converts_rows: clauses(&tokens).into_iter().any(|clause| converts(clause, table)),
            uses_present: PRESENT.iter().any(|word| tokens.iter().any(|token| token.is_word(word))),
            moments: spanned.iter().enumerate().filter_map(moment).collect(),
        })
    }
}

/// Whether `text` could be a date: it has enough digits, and otherwise only date punctuation.
fn is_date(text: &str) -> bool {
    let is_sign = |c: char| c.is_ascii_digit() || matches!(c, '-' | ':' | '.' | '/' | ' ' | 'T' | '+');
    text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(is_sign)
        && text.chars().filter(char::is_ascii_digit).count() >= DATE_DIGITS
}

/// Whether an `ALTER TABLE` clause converts a column to or from `TIMESTAMP`, or stores a value computed from a `TIMESTAMP`.
fn converts(clause: &[SqlToken], table: &TableSchema) -> bool {
    let is_timestamp = |column: &crate::core::table::schema::Column| matches!(column.kind, ColumnKind::Timestamp { .. });
    let holds = |word: &str| clause.iter().any(|token| token.is_word(word));
    // The first clause begins with ALTER TABLE and the table's name.
    let Some(at) = clause
        .iter()
        .position(|token| ["modify", "change"].iter().any(|word| token.is_word(word)))
    else {
        return holds("stored") && table.columns.iter().any(is_timestamp);
    };
    let at = at + 1 + usize::from(clause.get(at + 1).is_some_and(|token| token.is_word("column")));
    let name = clause.get(at).and_then(SqlToken::any_name).unwrap_or_default().to_lowercase();
    let before = table.columns.iter().find(|column| column.name.to_lowercase() == name);
    let becomes_timestamp = clause[at.min(clause.len())..]
        .iter()
        .skip(1)
        .any(|token| token.is_word("timestamp"));
    before.is_none_or(|column| is_timestamp(column) != becomes_timestamp)
}

/// Formats a UTC offset as a value for `time_zone`; `None` if it is not a whole number of minutes.
pub(crate) fn offset_text(seconds: i64) -> Option<String> {
    let minutes = seconds.abs() / 60;
    let sign = if seconds < 0 { '-' } else { '+' };
    (seconds % 60 == 0).then(|| format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;

    /// Analyses `text` for a table with a `DATETIME` column `a` and a `TIMESTAMP` column `b`.
    fn use_of(text: &str) -> ZoneUse {
        let mut table = table_of(vec![ColumnKind::DateTime { fsp: 0 }, ColumnKind::Timestamp { fsp: 0 }], 1);
        table.columns[0].name = "a".into();
        table.columns[1].name = "b".into();
        let plain = ParseMode {
            sql_mode: 0,
            client_collation: 255,
        };
        ZoneUse::new(text.as_bytes(), plain, &table).unwrap()
    }

    #[test]
    fn detects_timestamp_conversions() {
        for (text, expected) in [
            ("ALTER TABLE t MODIFY a TIMESTAMP NULL", true),
            ("ALTER TABLE t ADD c INT, CHANGE COLUMN `b` x DATETIME", true),
            ("ALTER TABLE t ADD d DATE AS (DATE(b)) STORED", true),
            ("ALTER TABLE t MODIFY a DATETIME(3)", false),
            ("ALTER TABLE t MODIFY COLUMN b TIMESTAMP(6) NOT NULL, ADD c INT", false),
            ("ALTER TABLE t ADD c TIMESTAMP DEFAULT '2020-01-01 00:00:00'", false),
        ] {
            assert_eq!(use_of(text).converts_rows, expected, "{text}");
        }
    }

    #[test]
    fn locates_time_literals() {
        let text =
            "ALTER TABLE t ADD PARTITION (PARTITION p VALUES LESS THAN (UNIX_TIMESTAMP('2026-12-03 00:00:00')) COMMENT '7')";
        let found = use_of(text);
        assert!(!found.uses_present);
        assert_eq!(found.moments.len(), 1);
        assert_eq!(found.moments[0].text, "2026-12-03 00:00:00");
        assert_eq!(
            &text[found.moments[0].call.clone().unwrap()],
            "UNIX_TIMESTAMP('2026-12-03 00:00:00')"
        );
        let found = use_of("ALTER TABLE t ADD c TIMESTAMP DEFAULT 20200101000000, ADD d DATETIME DEFAULT NOW()");
        assert!(found.uses_present);
        assert_eq!(found.moments[0].call, None);
    }

    #[test]
    fn formats_utc_offset_for_server() {
        let texts = [28_800, -18_000, 0, 19_800, -1_800].map(|seconds| offset_text(seconds).unwrap());
        assert_eq!(texts, ["+08:00", "-05:00", "+00:00", "+05:30", "-00:30"]);
        assert_eq!(offset_text(-2_670), None);
    }
}
