//! The fields of a rows event that precede its rows.

use peer_schema::row::{RowError, is_set};

use crate::source::binlog::byte_cursor::ByteCursor;
use crate::source::binlog::event::{CorruptEvent, kind};
use crate::source::binlog::scope::ScopeTable;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RowsError {
    /// The event's header is truncated.
    #[error(transparent)]
    Damaged(#[from] CorruptEvent),
    #[error("damaged row: {0}")]
    Row(#[from] RowError),
    /// The image lacks columns that are needed to determine the change.
    #[error("{0}")]
    Incomplete(String),
}

pub(crate) struct RowsHead<'a> {
    /// Columns of the first image of each change.
    pub present: &'a [u8],
    /// Columns of the second image; equal to `present` if there is only one image.
    pub present_after: &'a [u8],
    /// JSON values may be partial updates.
    pub is_partial_json: bool,
    pub rows: &'a [u8],
}

impl<'a> RowsHead<'a> {
    pub(super) fn read(event_kind: u8, body: &'a [u8], table: &ScopeTable) -> Result<Self, RowsError> {
        const WRONG: CorruptEvent = CorruptEvent("rows event");
        let is_partial_json = event_kind == kind::PARTIAL_UPDATE_ROWS;
        let mut cursor = ByteCursor::new(body);
        // Skip the table ID and the flags.
        cursor.skip(8).ok_or(WRONG)?;
        if is_partial_json || matches!(event_kind, kind::WRITE_ROWS | kind::UPDATE_ROWS | kind::DELETE_ROWS) {
            // Skip the extra row information, whose length includes the length field itself.
            let extra = cursor.uint(2).ok_or(WRONG)?;
            cursor.skip(extra.checked_sub(2).ok_or(WRONG)?).ok_or(WRONG)?;
        }
        let columns = cursor.packed().ok_or(WRONG)?;
        // Reject a column count of zero too. Such rows have zero length, so the loop that reads the rows would never end.
        if columns != table.layout.columns() || columns == 0 {
            return Err(WRONG.into());
        }
        let present = cursor.take(columns.div_ceil(8)).ok_or(WRONG)?;
        let is_update = is_partial_json || matches!(event_kind, kind::UPDATE_ROWS | kind::UPDATE_ROWS_V1);
        let present_after = if is_update {
            cursor.take(columns.div_ceil(8)).ok_or(WRONG)?
        } else {
            present
        };
        Ok(Self {
            present,
            present_after,
            is_partial_json,
            rows: cursor.rest(),
        })
    }

    pub(super) fn is_full(&self, table: &ScopeTable) -> bool {
        let all = |bits: &[u8]| (0..table.layout.columns()).all(|at| is_set(bits, at));
        !self.is_partial_json && all(self.present) && all(self.present_after)
    }
}
