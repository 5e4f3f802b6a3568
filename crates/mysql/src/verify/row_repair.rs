//! Describes how a target row differs from its source, and prints the SQL that would repair it.

use std::sync::Arc;

use peer_replication::apply::{GroupTable, RowCheck, mark_deleted};
use peer_replication::verify::ColumnDifference;
use peer_schema::row::{Change, Row};
use peer_schema::table::{SchemaId, TargetTable};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::sink::conflicts::row_display;
use crate::sink::rows::statement::TableSql;
use crate::unix_us;

/// The current and the expected version of a target row. `None` means that the row is absent.
pub(crate) type RowPair<'a> = (Option<&'a Row>, Option<&'a Row>);

#[derive(Clone, Debug)]
pub(crate) struct RepairSql(TableSql);

impl RepairSql {
    /// `table` is the table as the target has it.
    pub(crate) fn new(table: TargetTable, flavor: Flavor) -> Self {
        Self(TableSql::new(Arc::new(GroupTable::new(table))).on_server(flavor))
    }

    /// Returns the SQL with which an operator can repair one row, after running `peer_replication::verify::REPAIR_SESSION`. The
    /// result is empty if there is nothing to do.
    ///
    /// # Errors
    /// A row does not match the table's definition.
    pub(crate) fn text(&self, (before, after): RowPair<'_>) -> Result<String, Error> {
        let table = SchemaId(0);
        let mut change = match (before.cloned(), after.cloned()) {
            (None, None) => return Ok(String::new()),
            (None, Some(after)) => Change::Insert { table, after },
            (Some(before), None) => Change::Delete { table, before },
            (Some(before), Some(after)) => Change::Update { table, before, after },
        };
        mark_deleted(&mut change, self.0.table(), unix_us()).map_err(|error| Error::bad_row(self.0.name(), error))?;
        let mut statements = Vec::new();
        self.0.in_order(&change, RowCheck::Image, &mut statements)?;
        // A row that is missing may be present but marked as deleted.
        let deleted = after
            .filter(|_| before.is_none())
            .map(|row| self.0.deleted_row_condition(row));
        let removal = (deleted.transpose()?.flatten()).map(|rows| format!("DELETE FROM {} WHERE {rows}", self.0.quoted_name()));
        let texts: Vec<String> = (removal.into_iter())
            .chain(statements.into_iter().map(|statement| statement.sql))
            .collect();
        // Wrap multiple statements in a transaction, so that an operator cannot accidentally apply only the first.
        Ok(match texts[..] {
            [_, _, ..] => format!("START TRANSACTION; {}; COMMIT", texts.join("; ")),
            _ => texts.concat(),
        })
    }

    pub(crate) fn table(&self) -> &GroupTable {
        self.0.table()
    }

    pub(crate) fn differences(&self, (target, source): RowPair<'_>) -> Vec<ColumnDifference> {
        match (source, target) {
            (Some(source), Some(target)) => row_display::differences(self.0.table(), source, target),
            _ => Vec::new(),
        }
    }
}
