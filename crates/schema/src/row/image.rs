//! Row images that hold some of the columns only (`binlog_row_image` MINIMAL or NOBLOB, `binlog_row_value_options` PARTIAL_JSON).
//!
//! Created by `peer_mysql::source::binlog::rows_event` when an image cannot be completed. Such images are sent unchanged and applied
//! row by row. A column that an update's image omits is unchanged. A JSON column may hold a partial update instead of the
//! document, which `json::diff` reads.

use bytes::Bytes;

use crate::row::layout::{Row, RowError, RowLayout, is_set};

/// The first byte of a JSON value that holds a partial update instead of a document. No document begins with this byte.
pub const JSON_CHANGES: u8 = 0xFD;

/// A row of which some columns are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialRow {
    /// All columns; NULL where the column is not known.
    pub row: Row,
    /// A bitmap with one bit per column, least significant bit first, that marks the known columns. One extra bit after the
    /// last column is set if the change also assigned columns that the job does not replicate.
    pub present: Bytes,
}

pub fn bitmap(columns: usize, is_in: impl Fn(usize) -> bool) -> Bytes {
    let mut bits = vec![0; columns.div_ceil(8)];
    (0..columns)
        .filter(|at| is_in(*at))
        .for_each(|at| bits[at / 8] |= 1 << (at % 8));
    bits.into()
}

impl PartialRow {
    pub fn has(&self, column: usize) -> bool {
        is_set(&self.present, column)
    }

    /// Whether the change also assigned columns that the job does not replicate. If so, the replicated columns may be unchanged.
    pub fn has_extra_columns(&self, layout: &RowLayout) -> bool {
        self.has(layout.columns())
    }

    /// Copies the image into its own allocation.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self {
            row: self.row.detached(),
            present: Bytes::copy_from_slice(&self.present),
        }
    }

    /// Returns the row `below` with this image's columns overwriting its own.
    ///
    /// # Errors
    /// A row does not match the layout.
    pub fn overlay(&self, below: &Row, layout: &RowLayout) -> Result<Row, RowError> {
        let mut values = layout.values(below)?;
        let known = layout.values(&self.row)?;
        let columns = values.iter_mut().zip(known).enumerate();
        columns.for_each(|(at, (value, known))| {
            if self.has(at) {
                *value = known;
            }
        });
        layout.build(&values)
    }

    /// Merges two images. The columns of this image take precedence.
    ///
    /// # Errors
    /// A row does not match the layout.
    pub fn combine(&self, below: &Self, layout: &RowLayout) -> Result<Self, RowError> {
        Ok(Self {
            row: self.overlay(&below.row, layout)?,
            present: bitmap(layout.columns(), |at| self.has(at) || below.has(at)),
        })
    }

    /// Whether the image contains a partial JSON update, in which case it cannot be merged into a row.
    ///
    /// # Errors
    /// The row does not match the layout.
    pub fn has_json_changes(&self, layout: &RowLayout) -> Result<bool, RowError> {
        let values = layout.values(&self.row)?;
        let is_changes = |at: usize| layout.is_json(at) && values[at].is_some_and(|value| value.first() == Some(&JSON_CHANGES));
        Ok((0..values.len()).any(is_changes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::table_of;
    use crate::table::schema::ColumnKind;

    fn layout() -> RowLayout {
        let int = || ColumnKind::TINYINT_UNSIGNED;
        RowLayout::new(&table_of(vec![int(), int(), ColumnKind::Json], 1))
    }

    fn row(values: [Option<&[u8]>; 3]) -> Row {
        layout().build(&values).unwrap()
    }

    fn image(present: u8, values: [Option<&[u8]>; 3]) -> PartialRow {
        PartialRow {
            row: row(values),
            present: vec![present].into(),
        }
    }

    #[test]
    fn overlay_replaces_present_columns_including_null() {
        let below = row([Some(&[1]), Some(&[2]), Some(b"x")]);
        let over = image(0b110, [None, None, Some(b"y")]);
        assert_eq!(over.overlay(&below, &layout()), Ok(row([Some(&[1]), None, Some(b"y")])));
    }

    #[test]
    fn combined_image_prefers_newer_values() {
        let lower = image(0b011, [Some(&[1]), Some(&[2]), None]);
        let upper = image(0b110, [None, Some(&[3]), Some(b"z")]);
        let joined = upper.combine(&lower, &layout()).unwrap();
        assert_eq!(joined, image(0b111, [Some(&[1]), Some(&[3]), Some(b"z")]));
    }

    #[test]
    fn json_diff_is_not_treated_as_document() {
        assert_eq!(
            image(0b100, [None, None, Some(&[0xFD, 0])]).has_json_changes(&layout()),
            Ok(true)
        );
        assert_eq!(
            image(0b100, [None, None, Some(&[4, 0])]).has_json_changes(&layout()),
            Ok(false)
        );
    }
}
