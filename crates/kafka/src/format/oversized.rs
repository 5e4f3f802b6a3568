//! Shrinks a row's record to fit its topic's size limit (docs/reference/kafka-formats.md#oversized-rows).
//!
//! The row is shortened before it is written, so that the record stays valid in its format and under its schema.

use peer_replication::job::kafka::Oversized;
use peer_schema::row::ValueError;

use crate::format::envelope::{DataEvent, DataOperation};
use crate::format::json_writer::JsonWriter;
use crate::format::record::{OMITTED_HEADER, Record, RecordSource, TRUNCATED_HEADER};
use crate::format::table::RawValues;

/// Values up to this size in bytes are never shortened. This covers every number, date, time and point.
const KEPT_BYTES: usize = 32;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Truncation {
    value_bytes_max: usize,
    keeps_beginnings: bool,
}

impl Truncation {
    /// Returns the shortening attempts that a policy allows, least lossy first. The first attempt omits only the SQL statement.
    pub(crate) fn attempts(policy: Oversized, record_bytes_max: usize) -> impl Iterator<Item = Self> {
        let keeps_beginnings = policy == Oversized::Truncate;
        let next = move |bytes: &usize| {
            let shorter = if keeps_beginnings { bytes / 4 * 3 } else { 0 };
            (*bytes > KEPT_BYTES).then_some(shorter.min(record_bytes_max).max(KEPT_BYTES))
        };
        std::iter::successors((policy != Oversized::Fail).then_some(usize::MAX), next).map(move |value_bytes_max| Self {
            value_bytes_max,
            keeps_beginnings,
        })
    }

    /// Shortens the event, encodes it with `encode`, and lists the shortened columns in a header.
    pub(crate) fn apply(
        self,
        event: &DataEvent<'_>,
        encode: impl FnOnce(&DataEvent<'_>) -> Result<Record, ValueError>,
    ) -> Result<Record, ValueError> {
        let before = event.updated_from().map(|before| self.shorten(event, before));
        let mut record = encode(&DataEvent {
            operation: before
                .as_ref()
                .map_or(event.operation, |before| DataOperation::Update { before }),
            row: &self.shorten(event, event.row),
            source: &RecordSource {
                query: None,
                ..*event.source
            },
            ..*event
        })?;
        let rows = [event.row, event.updated_from().unwrap_or(event.row)];
        let shortened = (0..event.row.len()).filter(|at| rows.iter().any(|row| self.is_too_long(event, row, *at)));
        let mut names = JsonWriter::default();
        names.array(shortened.map(|at| event.table.columns()[at].name()));
        let header = if self.keeps_beginnings {
            TRUNCATED_HEADER
        } else {
            OMITTED_HEADER
        };
        record.headers.push((header, names.into_bytes()));
        Ok(record)
    }

    fn is_too_long(self, event: &DataEvent<'_>, row: &RawValues<'_>, at: usize) -> bool {
        row[at].is_some_and(|raw| raw.len() > self.value_bytes_max) && event.table.routing_columns().all(|kept| kept != at)
    }

    fn shorten<'a>(self, event: &DataEvent<'_>, row: &RawValues<'a>) -> Vec<Option<&'a [u8]>> {
        let value = |at: usize| {
            if !self.is_too_long(event, row, at) {
                return row[at];
            }
            let column = &event.table.columns()[at];
            let beginning = column
                .truncate(row[at]?, self.value_bytes_max)
                .filter(|_| self.keeps_beginnings);
            beginning.or((!column.is_nullable()).then_some(&[]))
        };
        (0..row.len()).map(value).collect()
    }
}
