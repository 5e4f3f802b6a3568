//! What of a statement depends on the time zone of its session, for zones whose offset from UTC changes in the course of the years.
//!
//! Used by `mysql::source::binlog::system_zone`, which asks the source for the offsets. A target cannot be told "the zone of the source's host", and
//! may lack the tables of named zones, but every server knows offsets: one will do when all moments that the statement names have the same.

use std::ops::Range;

use crate::core::ddl::statement::clauses;
use crate::core::sql::token::{Reading, SqlToken, bytes_of_characters, characters, spanned};
use crate::core::table::schema::{ColumnKind, TableSchema};

/// Functions that give the present in the session's zone.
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
/// Fewest digits of a date, `70-1-1` aside, which nobody writes into a definition.
const DATE_DIGITS: usize = 6;

/// What a statement takes from its session's zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ZoneUse {
    /// Stored values become other ones by it: no single offset is right for all rows.
    pub converts_rows: bool,
    /// It takes the present in that zone.
    pub uses_present: bool,
    /// Texts and numbers that may be moments in that zone.
    pub moments: Vec<Moment>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// As written, without quotes: digits and signs of a date.
    pub text: String,
    /// The bytes of `UNIX_TIMESTAMP('…')` around it: a number in their place depends on no zone. `None` if it stands elsewhere.
    pub call: Option<Range<usize>>,
}

impl ZoneUse {
    /// Reads a statement about this table; `None` if its characters are not known here.
    pub(crate) fn of(text: &[u8], reading: Reading, table: &TableSchema) -> Option<Self> {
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
                bytes_of_characters(text, reading.client_collation, &read, characters)
            });
            is_date(written).then(|| Moment {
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

/// Only signs that stand in dates, and enough digits.
fn is_date(text: &str) -> bool {
    let is_sign = |c: char| c.is_ascii_digit() || matches!(c, '-' | ':' | '.' | '/' | ' ' | 'T' | '+');
    text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(is_sign)
        && text.chars().filter(char::is_ascii_digit).count() >= DATE_DIGITS
}

/// A clause of ALTER TABLE that makes a TIMESTAMP of another type or another type of a TIMESTAMP, or stores what it computes from one.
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

/// An offset as `time_zone` takes it; `None` if it has seconds.
pub(crate) fn offset_text(seconds: i64) -> Option<String> {
    let minutes = seconds.abs() / 60;
    let sign = if seconds < 0 { '-' } else { '+' };
    (seconds % 60 == 0).then(|| format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;

    /// A table whose column `a` is a DATETIME and whose column `b` is a TIMESTAMP.
    fn use_of(text: &str) -> ZoneUse {
        let mut table = table_of(vec![ColumnKind::DateTime { fsp: 0 }, ColumnKind::Timestamp { fsp: 0 }], 1);
        table.columns[0].name = "a".into();
        table.columns[1].name = "b".into();
        let plain = Reading {
            sql_mode: 0,
            client_collation: 255,
        };
        ZoneUse::of(text.as_bytes(), plain, &table).unwrap()
    }

    #[test]
    fn only_values_that_come_from_or_go_to_a_timestamp_are_converted() {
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
    fn moments_are_found_where_they_stand() {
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
    fn an_offset_is_written_as_servers_take_it() {
        let texts = [28_800, -18_000, 0, 19_800, -1_800].map(|seconds| offset_text(seconds).unwrap());
        assert_eq!(texts, ["+08:00", "-05:00", "+00:00", "+05:30", "-00:30"]);
        assert_eq!(offset_text(-2_670), None);
    }
}
