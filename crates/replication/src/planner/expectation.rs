//! Checks the definition that a target table really has.

use itertools::Itertools;
use peer_schema::definition::compare::{DefinitionDifference, Discrepancy, TablePart, differences};
use peer_schema::definition::{ChangeIntent, ServerVersion, TableChange, TableDefinition};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, SourceTable, compatibility};

use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, ErrorCode};
use crate::planner::stops::{schema_change_diagnostic, unsuitable};
use crate::redactable;
use crate::stream::Ddl;

/// Maximum characters of a definition shown in an error.
const SHOWN_MAX: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a step holds it in a box")]
pub enum Expectation {
    Created {
        cause: CitedStatement,
        definition: TableDefinition,
    },
    /// Only the parts that the change touches are compared.
    Changed {
        cause: CitedStatement,
        before: TableDefinition,
        after: TableDefinition,
        intent: ChangeIntent,
    },
    /// The table can store the rows of `table`. If it cannot, `fix` is the advice.
    Suitable { table: SourceTable, fix: Action },
}

/// The source's statement, for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CitedStatement {
    gtid: String,
    statement: Redactable,
}

impl CitedStatement {
    pub(super) fn new(ddl: &Ddl) -> Self {
        Self {
            gtid: ddl.gtid.to_string(),
            statement: ddl.excerpt(),
        }
    }

    /// Returns the error for a table whose definition is not the one that the statement should have given it.
    pub(super) fn unexpected_definition(
        &self,
        table: &TableName,
        differences: &[DefinitionDifference],
        expected: &TableDefinition,
    ) -> Diagnostic {
        let shown = |text: String| {
            let line = text.lines().map(str::trim).join(" ");
            Redactable::sensitive(line.chars().take(SHOWN_MAX).collect::<String>())
        };
        let found = shown(differences.iter().map(|difference| &difference.text).join("; "));
        let outcome = redactable!("was started, but table {table} on the target matches neither the old nor the new definition");
        let fix = format!("change {table} on the target to either the expected or the previous definition");
        schema_change_diagnostic(ErrorCode::DdlFailed, &self.gtid, &self.statement, &outcome, fix).with_detail(redactable!(
            "{}; expected {}",
            found,
            shown(expected.show(table))
        ))
    }
}

impl Expectation {
    /// Returns the differences that do not change which rows the table stores.
    ///
    /// # Errors
    /// There is another difference.
    pub fn check(&self, name: &TableName, found: &TableDefinition, server: ServerVersion) -> Result<Vec<String>, Diagnostic> {
        let (cause, expected, differences) = match self {
            Self::Created { cause, definition } => (cause, definition, differences(definition, found)),
            Self::Changed {
                cause,
                before,
                after,
                intent,
            } => (cause, after, TableChange { before, after, intent }.unmet(found)),
            Self::Suitable { table, fix } => return require_suitable(table, found, server, Some(fix)).map(|()| Vec::new()),
        };
        let certain = || {
            differences
                .iter()
                .filter(|difference| difference.kind != Discrepancy::Undecided)
        };
        if certain().any(|difference| {
            matches!(
                difference.part,
                TablePart::Column | TablePart::UniqueKey | TablePart::ForeignKey
            )
        }) {
            return Err(cause.unexpected_definition(name, &differences, expected));
        }
        Ok(certain().map(|difference| difference.text.clone()).collect())
    }
}

/// Checks that the existing table `found` can store the rows of `table`, and commits them together with the job's progress. Only the
/// columns and the key are compared, because whoever created it may have omitted features that the server does not support.
pub(super) fn require_suitable(
    table: &SourceTable,
    found: &TableDefinition,
    server: ServerVersion,
    fix: Option<&Action>,
) -> Result<(), Diagnostic> {
    let name = table.target_name();
    if let Some(engine) = &found.engine {
        let fix = Action::convert_to_innodb(name);
        return Err(unsuitable(name, format!("engine {engine}"), "engine InnoDB", fix));
    }
    let mismatches = mismatches(table, found, server);
    if mismatches.is_empty() {
        return Ok(());
    }
    Err(unsuitable(
        name,
        mismatches.join(", "),
        "the same columns and key as the source table (wider column types are allowed)",
        fix.cloned().unwrap_or_else(|| ALTER_TO_MATCH.into()),
    ))
}

pub(super) const ALTER_TO_MATCH: &str = "alter the table on the target to match the source's definition";

/// Returns how the columns and the key of `found` differ from what `table` needs.
pub(super) fn mismatches(source: &SourceTable, found: &TableDefinition, server: ServerVersion) -> Vec<String> {
    let table = &source.live_target_definition();
    let wanted = compatibility::stored_columns(&table.columns, server);
    let columns = compatibility::in_required_order(Column::all(found), &wanted, source.contract().kind());
    let mut mismatches = compatibility::column_differences(&wanted, &columns, &found.required_columns());
    mismatches.extend(compatibility::rounding_differences(&table.definition, found));
    mismatches.extend(compatibility::key_difference(table, found));
    mismatches
}
