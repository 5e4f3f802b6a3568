//! Converts the rows and changes of a mapped table to their form on the target.
//!
//! Used by `mysql::stages::projector`, after the interleaver, which sees whole source rows. The projection removes unselected
//! columns, rows that the filter rejects, and the operations (insert, update or delete) that the job skips. A row that starts
//! to match the filter is inserted on the target, and a row that stops matching is deleted. A change that affects only
//! unselected columns is dropped.

use crate::core::filter::row_filter::RowFilter;
use crate::core::row::change::{Change, Row};
use crate::core::row::image::{PartialRow, bitmap};
use crate::core::row::layout::{RowError, RowLayout};
use crate::core::table::mapping::RowKind;
use crate::core::table::schema::TableSchema;

/// A change that cannot be converted for the target. No part of its transaction may be emitted, and an operator must intervene.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProjectionError {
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
pub(crate) struct Projection {
    source: RowLayout,
    target: RowLayout,
    /// The source ordinal of each target column, in target order. `None` if all columns are replicated in their original
    /// order.
    columns: Option<Vec<usize>>,
    filter: Option<RowFilter>,
    skip: Vec<RowKind>,
}

impl Projection {
    /// Returns a table's projection; `None` if its rows are replicated unchanged.
    ///
    /// # Errors
    /// The filter is not valid for the table.
    pub(crate) fn new(table: &TableSchema) -> Result<Option<Self>, String> {
        let Some(map) = &table.map else { return Ok(None) };
        let columns: Vec<usize> = map.columns.iter().map(|mapped| mapped.at).collect();
        let is_same = columns.is_empty() || columns.iter().copied().eq(0..table.columns.len());
        if is_same && map.skip.is_empty() && map.filter.is_none() {
            return Ok(None);
        }
        Ok(Some(Self {
            source: RowLayout::new(table),
            target: RowLayout::new(&table.on_target()),
            columns: (!is_same).then_some(columns),
            filter: map.filter.as_ref().map(|text| RowFilter::new(text, table)).transpose()?,
            skip: map.skip.clone(),
        }))
    }

    /// The filter of the table. `None` if all rows pass.
    pub(crate) fn filter(&self) -> Option<&RowFilter> {
        self.filter.as_ref()
    }

    /// Converts a copied row to the target's columns. The caller has already applied the filter.
    ///
    /// # Errors
    /// The row does not match the table's definition.
    pub(crate) fn row(&self, row: Row) -> Result<Row, RowError> {
        let Some(columns) = &self.columns else {
            return Ok(row);
        };
        let values = self.source.values(&row)?;
        let chosen: Vec<Option<&[u8]>> = columns.iter().map(|at| values[*at]).collect();
        self.target.build(&chosen)
    }

    /// Converts a partial row image to the target's columns.
    fn image(&self, image: PartialRow) -> Result<PartialRow, RowError> {
        let Some(columns) = &self.columns else {
            return Ok(image);
        };
        let is_omitted = |at: &usize| image.has(*at) && !columns.contains(at);
        let has_more = (0..self.source.columns()).any(|at| is_omitted(&at));
        let present = bitmap(columns.len() + 1, |at| columns.get(at).map_or(has_more, |at| image.has(*at)));
        let row = self.row(image.row)?;
        Ok(PartialRow { row, present })
    }

    /// Returns the rows of a change that the filter must evaluate; empty if there is no filter. A row built from a partial image
    /// is valid only in the columns that the filter uses.
    ///
    /// # Errors
    /// A row does not match the table's definition, or lacks a column that the filter uses.
    pub(crate) fn rows_to_filter(&self, change: &Change) -> Result<Vec<Row>, ProjectionError> {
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

    /// Converts a streamed change for the target; `None` if the change is dropped. `passes` reports which rows pass the filter.
    ///
    /// # Errors
    /// A row does not match the table's definition, or lacks required columns.
    pub(crate) fn change(
        &self,
        change: Change,
        passes: impl Fn(&Row) -> Result<bool, RowError>,
    ) -> Result<Option<Change>, ProjectionError> {
        if matches!(change, Change::Cascade(_)) {
            return Err(ProjectionError::Cascades);
        }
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
        Ok(match change {
            Change::Insert { .. } if is_skipped(RowKind::Insert) => None,
            Change::Update { .. } if is_skipped(RowKind::Update) => None,
            Change::Delete { .. } if is_skipped(RowKind::Delete) => None,
            Change::Insert { table, after } => Some(Change::Insert {
                table,
                after: self.row(after)?,
            }),
            Change::Delete { table, before } => Some(Change::Delete {
                table,
                before: self.row(before)?,
            }),
            Change::Update { table, before, after } => {
                let before = self.row(before)?;
                let after = self.row(after)?;
                (before != after).then_some(Change::Update { table, before, after })
            }
            Change::Cascade(_) => return Err(ProjectionError::Cascades),
            Change::Partial { after: None, .. } if is_skipped(RowKind::Delete) => None,
            Change::Partial { after: Some(_), .. } if is_skipped(RowKind::Update) => None,
            Change::Partial { table, before, after } => {
                let after = after.map(|after| self.image(after)).transpose()?;
                let is_nothing = |after: &PartialRow| (0..self.target.columns()).all(|at| !after.has(at));
                let is_nothing = after.as_ref().is_some_and(is_nothing);
                let before = self.image(before)?;
                (!is_nothing).then_some(Change::Partial { table, before, after })
            }
        })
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
