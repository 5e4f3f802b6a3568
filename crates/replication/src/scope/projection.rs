//! Converts the rows and changes of a mapped table to their form on the target.
//!
//! Used by `peer_mysql::stages::projector`, after the interleaver, which sees whole source rows. The projection removes unselected
//! columns, rows that the filter rejects, and the operations (insert, update or delete) that the job skips. A row that starts
//! to match the filter is inserted on the target, and a row that stops matching is deleted. A change that affects only
//! unselected columns is dropped. The projection also applies masks and fills the added columns.

use std::borrow::Cow;

use peer_schema::filter::RowFilter;
use peer_schema::row::constant::encode;
use peer_schema::row::image::{PartialRow, bitmap};
use peer_schema::row::{Change, Row, RowError, RowLayout};
use peer_schema::table::target_table::added_column;
use peer_schema::table::{
    ColumnRole, DeletedRows, RowKind, SourceTable, TableAttributes, TargetColumn, TargetRole, timestamp_bytes,
};

use crate::contract::repeats_cascades;
use crate::scope::masking::{ColumnMask, MaskKeys};

/// A change that cannot be converted for the target. No part of its transaction may be emitted, and an operator must intervene.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    #[error(transparent)]
    Row(#[from] RowError),
    /// The row image lacks a column that the filter needs.
    #[error("a row image without column `{column}`, which the filter needs")]
    Lacks { column: String },
    /// The target would have to repeat the source's foreign key cascade, but its table differs from the source's.
    #[error(
        "a change that cascaded through foreign keys; the source does not log cascaded changes, and the target cannot \
         reproduce the cascade because the job filters or transforms the table"
    )]
    Cascades,
    /// A row starts to match the filter, but its row image is incomplete.
    #[error("an update that makes a row match the filter, but whose row image does not contain all columns")]
    Enters,
}

/// The transformations for one table: its row filter, its column selection, and the operations (insert, update or delete)
/// that are skipped.
#[derive(Clone, Debug)]
pub struct Projection {
    source: RowLayout,
    target: RowLayout,
    /// `None` if all columns are replicated unchanged and in their original order.
    columns: Option<Vec<ProjectedColumn>>,
    repeats_cascades: bool,
    /// The ordinals of the key, if a row whose key is updated stays behind as a deleted row. Otherwise empty.
    marked_key: Vec<usize>,
    filter: Option<RowFilter>,
    skip: Vec<RowKind>,
}

/// Where a target column gets its value.
#[derive(Clone, Debug)]
enum ProjectedColumn {
    /// The column with this ordinal on the source.
    Source(usize),
    Masked(usize, ColumnMask),
    /// Canonical bytes; `None` for NULL.
    Constant(Option<Vec<u8>>),
    CommitTime,
}

impl ProjectedColumn {
    fn new(column: TargetColumn<'_>, table: &SourceTable, keys: &MaskKeys) -> Result<Self, String> {
        Ok(match column {
            TargetColumn::Replicated(mapped) => {
                let name = &table.columns[mapped.at].name;
                let Some(mask) = table.transforms().mask_of(name) else {
                    return Ok(Self::Source(mapped.at));
                };
                let definition = table.definition.column(name).ok_or("a masked column has no definition")?;
                Self::Masked(mapped.at, ColumnMask::new(mask, definition, keys)?)
            }
            TargetColumn::Added {
                role: ColumnRole::CommitTime,
                ..
            } => Self::CommitTime,
            TargetColumn::Added { name, constant, .. } => {
                Self::Constant(constant.and_then(|value| encode(&added_column(name, constant), &value.to_string())))
            }
        })
    }

    fn source(&self) -> Option<usize> {
        match self {
            Self::Source(at) | Self::Masked(at, _) => Some(*at),
            Self::Constant(_) | Self::CommitTime => None,
        }
    }
}

impl Projection {
    /// Returns a table's projection; `None` if its rows are replicated unchanged. `keys` must have the keys of the table's masks.
    ///
    /// # Errors
    /// The filter or a mask is not valid for the table.
    pub fn new(table: &SourceTable, keys: &MaskKeys) -> Result<Option<Self>, String> {
        let Some(map) = &table.map else { return Ok(None) };
        let is_same = !map.transforms.changes_columns()
            && (map.columns.is_empty() || map.columns.iter().map(|mapped| mapped.at).eq(0..table.columns.len()));
        if is_same && map.skip.is_empty() && map.filter.is_none() {
            return Ok(None);
        }
        let marks_old_keys = TableAttributes::from_rule(table, TargetRole::Replica).surplus_rows() == DeletedRows::Marked;
        let columns = map.target_columns().map(|column| ProjectedColumn::new(column, table, keys));
        Ok(Some(Self {
            source: RowLayout::new(table),
            target: RowLayout::new(&table.on_target()),
            columns: (!is_same).then(|| columns.collect()).transpose()?,
            repeats_cascades: repeats_cascades(table),
            marked_key: table
                .key
                .as_ref()
                .filter(|_| marks_old_keys)
                .map(|key| key.columns.clone())
                .unwrap_or_default(),
            filter: map.filter.as_ref().map(|text| RowFilter::new(text, table)).transpose()?,
            skip: map.skip.clone(),
        }))
    }

    /// The filter of the table. `None` if all rows pass.
    pub fn filter(&self) -> Option<&RowFilter> {
        self.filter.as_ref()
    }

    /// Converts a row to the target's columns. The caller has already applied the filter. `commit_us` is in microseconds since the Unix
    /// epoch; it is `None` for a before image, whose commit time is unknown.
    ///
    /// # Errors
    /// The row does not match the table's definition.
    pub fn row(&self, row: Row, commit_us: Option<u64>) -> Result<Row, RowError> {
        match &self.columns {
            Some(columns) => self.build(columns, &self.values(columns, &row)?, commit_us),
            None => Ok(row),
        }
    }

    /// Returns the target's values, with NULL for the commit time.
    fn values<'a>(&self, columns: &'a [ProjectedColumn], row: &'a Row) -> Result<Vec<Option<Cow<'a, [u8]>>>, RowError> {
        let values = self.source.values(row)?;
        let value = |column: &'a ProjectedColumn| match column {
            ProjectedColumn::Source(at) => values[*at].map(Cow::Borrowed),
            ProjectedColumn::Masked(at, mask) => mask.apply(values[*at]),
            ProjectedColumn::Constant(bytes) => bytes.as_deref().map(Cow::Borrowed),
            ProjectedColumn::CommitTime => None,
        };
        Ok(columns.iter().map(value).collect())
    }

    fn build(
        &self,
        columns: &[ProjectedColumn],
        values: &[Option<Cow<'_, [u8]>>],
        commit_us: Option<u64>,
    ) -> Result<Row, RowError> {
        let time = commit_us.map(timestamp_bytes);
        let values = columns.iter().zip(values).map(|(column, value)| match column {
            ProjectedColumn::CommitTime => time.as_ref().map(|time| &time[..]),
            _ => value.as_deref(),
        });
        self.target.build(&values.collect::<Vec<_>>())
    }

    /// Converts the images of an update; `None` if it changes nothing on the target.
    fn update(&self, before: Row, after: Row, commit_us: u64) -> Result<Option<(Row, Row)>, RowError> {
        let Some(columns) = &self.columns else {
            return Ok((before != after).then_some((before, after)));
        };
        let old = self.values(columns, &before)?;
        let new = self.values(columns, &after)?;
        if old == new {
            return Ok(None);
        }
        Ok(Some((
            self.build(columns, &old, None)?,
            self.build(columns, &new, Some(commit_us))?,
        )))
    }

    /// Converts a partial row image to the target's columns. `commit_us` is `None` for a before image.
    fn image(&self, image: PartialRow, commit_us: Option<u64>) -> Result<PartialRow, RowError> {
        let Some(columns) = &self.columns else {
            return Ok(image);
        };
        // A mask may give the old and the new value the same result, so the target's row may not change.
        let is_sent = |at: usize| (columns.iter()).any(|column| matches!(column, ProjectedColumn::Source(own) if *own == at));
        let has_more = (0..self.source.columns()).any(|at| image.has(at) && !is_sent(at));
        let present = bitmap(columns.len() + 1, |at| match columns.get(at) {
            Some(ProjectedColumn::Source(at) | ProjectedColumn::Masked(at, _)) => image.has(*at),
            Some(ProjectedColumn::Constant(_)) => commit_us.is_none(),
            Some(ProjectedColumn::CommitTime) => commit_us.is_some(),
            None => has_more,
        });
        let row = self.row(image.row, commit_us)?;
        Ok(PartialRow { row, present })
    }

    /// Whether an after image has a column that the target gets.
    fn has_replicated_column(&self, image: &PartialRow) -> bool {
        match &self.columns {
            Some(columns) => columns.iter().filter_map(ProjectedColumn::source).any(|at| image.has(at)),
            None => (0..self.source.columns()).any(|at| image.has(at)),
        }
    }

    /// Returns the rows of a change that the filter must evaluate; empty if there is no filter. A row built from a partial image
    /// is valid only in the columns that the filter uses.
    ///
    /// # Errors
    /// A row does not match the table's definition, or lacks a column that the filter uses.
    pub fn rows_to_filter(&self, change: &Change) -> Result<Vec<Row>, ProjectionError> {
        let Some(filter) = &self.filter else {
            return Ok(Vec::new());
        };
        let Change::Partial { before, after, .. } = change else {
            return Ok(change.rows().cloned().collect());
        };
        if let Some(column) = filter.columns_at().find(|at| !before.has(*at)) {
            let column = filter.name_of(column);
            return Err(ProjectionError::Lacks { column });
        }
        let after = after
            .as_ref()
            .map(|after| after.overlay(&before.row, &self.source))
            .transpose()?;
        Ok(std::iter::once(before.row.clone()).chain(after).collect())
    }

    /// In a table with soft deletes, turns an update of the key into an insert, and returns the delete that precedes it. The source
    /// logs a `REPLACE` through another unique key as such an update.
    ///
    /// # Errors
    /// A row does not match the table's definition.
    pub fn split_key_update(&self, change: &mut Change) -> Result<Option<Change>, RowError> {
        if self.marked_key.is_empty() || self.skip.contains(&RowKind::Update) {
            return Ok(None);
        }
        let table = change.table();
        let (old, new, delete) = match &*change {
            Change::Update { before, after, .. } => (
                before,
                after,
                Change::Delete {
                    table,
                    before: before.clone(),
                },
            ),
            // A `REPLACE` logs every column of its new row.
            Change::Partial {
                before,
                after: Some(after),
                ..
            } if (0..self.source.columns()).all(|at| after.has(at)) => (
                &before.row,
                &after.row,
                Change::Partial {
                    table,
                    before: before.clone(),
                    after: None,
                },
            ),
            _ => return Ok(None),
        };
        let old_values = self.source.values(old)?;
        let new_values = self.source.values(new)?;
        if self.marked_key.iter().all(|at| old_values[*at] == new_values[*at]) {
            return Ok(None);
        }
        *change = Change::Insert {
            table,
            after: new.clone(),
        };
        Ok(Some(delete))
    }

    /// Converts a streamed change for the target; `None` if the change is dropped. `passes` reports which rows pass the filter.
    ///
    /// # Errors
    /// A row does not match the table's definition, or lacks required columns.
    pub fn change(
        &self,
        change: Change,
        commit_us: u64,
        passes: impl Fn(&Row) -> Result<bool, RowError>,
    ) -> Result<Option<Change>, ProjectionError> {
        let (change, is_cascade) = match change {
            Change::Cascade(change) if self.repeats_cascades => (*change, true),
            Change::Cascade(_) => return Err(ProjectionError::Cascades),
            change => (change, false),
        };
        let judged = self.rows_to_filter(&change)?;
        let passing = judged.iter().map(passes).collect::<Result<Vec<bool>, RowError>>()?;
        let (old, new) = match passing[..] {
            [] => (true, true),
            [one] => (one, one),
            [old, new, ..] => (old, new),
        };
        let Some(change) = filtered(change, old, new)? else {
            return Ok(None);
        };
        let is_skipped = |kind| self.skip.contains(&kind);
        let projected = match change {
            Change::Insert { .. } if is_skipped(RowKind::Insert) => None,
            Change::Update { .. } if is_skipped(RowKind::Update) => None,
            Change::Delete { .. } if is_skipped(RowKind::Delete) => None,
            Change::Insert { table, after } => Some(Change::Insert {
                table,
                after: self.row(after, Some(commit_us))?,
            }),
            Change::Delete { table, before } => Some(Change::Delete {
                table,
                before: self.row(before, None)?,
            }),
            Change::Update { table, before, after } => {
                let images = self.update(before, after, commit_us)?;
                images.map(|(before, after)| Change::Update { table, before, after })
            }
            Change::Cascade(_) => return Err(ProjectionError::Cascades),
            Change::Partial { after: None, .. } if is_skipped(RowKind::Delete) => None,
            Change::Partial { after: Some(_), .. } if is_skipped(RowKind::Update) => None,
            Change::Partial { after: Some(after), .. } if !self.has_replicated_column(&after) => None,
            Change::Partial { table, before, after } => Some(Change::Partial {
                table,
                before: self.image(before, None)?,
                after: after.map(|after| self.image(after, Some(commit_us))).transpose()?,
            }),
        };
        Ok(projected.map(|change| {
            if is_cascade {
                Change::Cascade(Box::new(change))
            } else {
                change
            }
        }))
    }
}

/// Returns the change to apply, given whether its `old` and `new` rows pass the filter.
fn filtered(change: Change, old: bool, new: bool) -> Result<Option<Change>, ProjectionError> {
    Ok(match (old, new, change) {
        (true, true, change) => Some(change),
        (false, false, _) => None,
        (true, false, Change::Update { table, before, .. }) => Some(Change::Delete { table, before }),
        (false, true, Change::Update { table, after, .. }) => Some(Change::Insert { table, after }),
        (true, false, Change::Partial { table, before, .. }) => Some(Change::Partial {
            table,
            before,
            after: None,
        }),
        (false, true, Change::Partial { .. }) => return Err(ProjectionError::Enters),
        (_, _, Change::Cascade(_)) => return Err(ProjectionError::Cascades),
        // Unreachable in practice: an insert or a delete has only one row, so `old` and `new` are equal.
        (_, _, Change::Insert { .. } | Change::Delete { .. }) => None,
    })
}
