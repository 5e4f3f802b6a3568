//! Reduces row images to the key and the changed columns, like `binlog_row_image = MINIMAL`. This is sufficient for a target
//! that accepts row events.
//!
//! Used at the end of the source task (`peer_mysql::stages::image_minimizer`) for the tables that the sink requested. The earlier stages
//! (copy, filters and mappings) work on whole rows. Inserts, key updates and cascading changes keep their full images.

use crate::row::change::Change;
use crate::row::image::{PartialRow, bitmap};
use crate::row::layout::{RowError, RowLayout};
use crate::table::TargetTable;

/// How the changes of one table are reduced.
#[derive(Clone, Debug)]
pub struct MinimalImages {
    layout: RowLayout,
    key: Vec<usize>,
}

impl MinimalImages {
    /// Returns `None` if the table's changes must keep their full images. This applies to a table with a cascading
    /// foreign key, and to a keyless table, whose rows are matched by all columns. It also applies to a table with secondary
    /// unique keys, because swapping unique values requires deleting and inserting whole rows. Finally, it applies to a table
    /// with a generated column, which not every server logs.
    pub fn new(table: &TargetTable) -> Option<Self> {
        let key = table.key.as_ref()?.columns.clone();
        let is_generated = table.columns.iter().any(|column| column.is_generated);
        let is_whole = table.has_secondary_unique || !table.cascades.is_empty() || is_generated;
        (!is_whole).then(|| Self {
            layout: RowLayout::new(table),
            key,
        })
    }

    /// Returns the change with its images reduced to the required columns.
    ///
    /// # Errors
    /// A row does not match the table's layout.
    pub fn minimize(&self, change: Change) -> Result<Change, RowError> {
        match &change {
            Change::Delete { table, before } => {
                let values = self.layout.values(before)?;
                Ok(Change::Partial {
                    table: *table,
                    before: self.image(&values, |at| self.is_key(at))?,
                    after: None,
                })
            }
            Change::Update { table, before, after } => {
                let columns = self.layout.columns();
                let old = self.layout.values(before)?;
                let new = self.layout.values(after)?;
                let is_changed = |at: usize| old[at] != new[at];
                if self.key.iter().any(|at| is_changed(*at)) || !(0..columns).any(is_changed) {
                    return Ok(change);
                }
                Ok(Change::Partial {
                    table: *table,
                    before: self.image(&old, |at| self.is_key(at))?,
                    after: Some(self.image(&new, is_changed)?),
                })
            }
            Change::Insert { .. } | Change::Partial { .. } | Change::Cascade(_) => Ok(change),
        }
    }

    fn is_key(&self, column: usize) -> bool {
        self.key.contains(&column)
    }

    fn image(&self, values: &[Option<&[u8]>], is_in: impl Fn(usize) -> bool) -> Result<PartialRow, RowError> {
        let known: Vec<Option<&[u8]>> = values
            .iter()
            .enumerate()
            .map(|(at, value)| value.filter(|_| is_in(at)))
            .collect();
        Ok(PartialRow {
            row: self.layout.build(&known)?,
            present: bitmap(values.len(), is_in),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::table_of;
    use crate::row::layout::Row;
    use crate::table::TableSchema;
    use crate::table::schema::{ColumnKind, SchemaId};

    const TABLE: SchemaId = SchemaId(3);

    /// `c0 TINYINT KEY, c1 VARCHAR, c2 TINYINT`.
    fn table() -> TableSchema {
        let int = || ColumnKind::TINYINT_UNSIGNED;
        table_of(vec![int(), ColumnKind::VarBinary { bytes_max: 9 }, int()], 1)
    }

    fn row(values: [Option<&[u8]>; 3]) -> Row {
        RowLayout::new(&table()).build(&values).unwrap()
    }

    fn image(present: u8, values: [Option<&[u8]>; 3]) -> PartialRow {
        PartialRow {
            row: row(values),
            present: vec![present].into(),
        }
    }

    fn cut(change: Change) -> Change {
        MinimalImages::new(&TargetTable::from(table()))
            .unwrap()
            .minimize(change)
            .unwrap()
    }

    fn update(before: [Option<&[u8]>; 3], after: [Option<&[u8]>; 3]) -> Change {
        Change::Update {
            table: TABLE,
            before: row(before),
            after: row(after),
        }
    }

    #[test]
    fn update_keeps_its_key_and_the_columns_that_changed() {
        let found = cut(update([Some(&[1]), Some(b"old"), Some(&[7])], [Some(&[1]), None, Some(&[7])]));
        let expected = Change::Partial {
            table: TABLE,
            before: image(0b001, [Some(&[1]), None, None]),
            after: Some(image(0b010, [None, None, None])),
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn delete_keeps_its_key() {
        let before = row([Some(&[1]), Some(b"old"), None]);
        let expected = Change::Partial {
            table: TABLE,
            before: image(0b001, [Some(&[1]), None, None]),
            after: None,
        };
        assert_eq!(cut(Change::Delete { table: TABLE, before }), expected);
    }

    #[test]
    fn irreducible_change_keeps_full_images() {
        for whole in [
            update([Some(&[1]), None, None], [Some(&[2]), None, None]),
            update([Some(&[1]), None, None], [Some(&[1]), None, None]),
            Change::Insert {
                table: TABLE,
                after: row([Some(&[1]), None, None]),
            },
        ] {
            assert_eq!(cut(whole.clone()), whole);
        }
    }

    #[test]
    fn tables_needing_full_rows_are_not_minimized() {
        let is_cut = |change: &dyn Fn(&mut TableSchema)| {
            let mut table = table();
            change(&mut table);
            MinimalImages::new(&TargetTable::from(table)).is_some()
        };
        assert!(is_cut(&|_| {}));
        assert!(!is_cut(&|table| table.key = None));
        assert!(!is_cut(&|table| table.has_secondary_unique = true));
        assert!(!is_cut(&|table| table.columns[2].is_generated = true));
    }
}
