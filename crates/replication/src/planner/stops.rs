//! The diagnostics that several parts of the planner, or the executor of a resynchronization, have in common.

use peer_schema::definition::{ServerVersion, for_target};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TargetTable};

use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use crate::redactable;

pub(super) fn unsuitable(
    table: &TableName,
    found: impl Into<Redactable>,
    expected: impl Into<String>,
    fix: impl Into<Action>,
) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::Unsuitable,
        format!("table {table} on the target"),
        found,
        expected,
        fix,
    )
}

/// Returns a diagnostic whose sentence has the source's statement as its subject, and `outcome` as its predicate.
pub fn schema_change_diagnostic(
    code: ErrorCode,
    gtid: &str,
    statement: &Redactable,
    outcome: &Redactable,
    fix: impl Into<Action>,
) -> Diagnostic {
    let sentence = redactable!("transaction {gtid} on the source, `{}`, {}", statement, outcome);
    Diagnostic::stating(code, format!("transaction {gtid}"), sentence, fix).with_transaction(gtid)
}

/// # Errors
/// The target table has a feature for which the server has no equivalent.
pub fn require_features(table: &TargetTable, server: ServerVersion) -> Result<(), Diagnostic> {
    let missing = for_target(&table.definition, &table.name.table, server).missing;
    if missing.is_empty() {
        return Ok(());
    }
    Err(unsuitable(
        &table.name,
        Redactable::sensitive(format!("{server} has no equivalent of {}", missing.join(", or of "))),
        "a definition that the target can express",
        "create the table on the target yourself without this feature",
    ))
}

/// The rows that a resynchronization deletes or overwrites only if an operator has asked for it.
#[derive(Clone, Copy, Debug)]
pub enum ProtectedRows {
    /// Surplus rows in a table whose provenance is unconfirmed.
    Unconfirmed,
    /// Rows that a wider boundary would newly cover.
    Gained,
    /// Differing rows in a keyless table that has columns of its own.
    Irreplaceable,
    /// Rows that the source has lost in a schema change or a skipped part of the log, in a table that has columns of its own.
    WithForeignValues,
    /// Rows outside the boundary that have the keys of source rows.
    Outside,
}

impl ProtectedRows {
    pub fn diagnostic(self, table: &TableName) -> Diagnostic {
        let (found, expected, note) = match self {
            Self::Unconfirmed => (
                "rows that the source lacks, and that the job has archived or may not have written",
                "only the job's rows, because the table must be resynchronized",
                "Only merge = true in the table's rule keeps these rows.",
            ),
            Self::Gained => (
                "rows that match only the new `where`, and that the job may not have written",
                "only the job's rows within its `where`",
                "To keep these rows, undo the update or set merge = true.",
            ),
            Self::Irreplaceable => (
                "differing rows without a key, whose replacement would discard the columns that only the target has",
                "a key, by which the rows can be updated in place",
                "First save the values of those columns.",
            ),
            Self::WithForeignValues => (
                "rows whose keys the source lacks after a schema change or a gap in the log, and whose deletion would discard the columns that only the target has",
                "the same keys as before",
                "First save those columns of all rows.",
            ),
            Self::Outside => (
                "rows outside the job's `where` that have the keys of source rows",
                "other keys in rows that the job may not have written",
                "To keep those rows, first change their keys.",
            ),
        };
        unsuitable(table, found, expected, Action::from(Remedy::ResyncTable).note(note)).with_table(table)
    }
}

/// Returns the stop for a resynchronization that skips a part of the log, in a job that keeps dropped tables. The rows of a new table
/// would overwrite those of a dropped one with its name. Unless the journal `can_record_approval`, the operator must edit the job.
pub fn missed_drop_diagnostic(can_record_approval: bool) -> Diagnostic {
    let fix = if can_record_approval {
        Action::from(Remedy::Approve)
            .note("First save any such table on the target, because the job makes it equal to the new one.")
    } else {
        Action::edit_job("save any such target table, and let `on_ddl` apply drop-table and drop-database")
            .then(Remedy::Resync)
            .note("Restore `on_ddl` afterward.")
    };
    Diagnostic::new(
        ErrorCode::Unsuitable,
        "the resynchronization",
        "a skipped part of the log, in which the source may have dropped a table and created it again",
        "no such table, because `on_ddl` keeps the rows of dropped tables",
        fix,
    )
}

/// Returns the diagnostic for a source table that has a `Notice::LostRows`.
pub fn lost_rows_diagnostic(table: &SourceTable) -> Diagnostic {
    let found = format!("that it was dropped, and created again without the rows of {}", table.name);
    unsuitable(table.target_name(), found, "the rows of every shard", Remedy::ResyncTable).with_table(table.target_name())
}
