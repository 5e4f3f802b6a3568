//! Decides what a new primary needs to be whole (docs/algorithms/cutover.md#restoring-tables).
//!
//! While a job is the only writer, it may store a generated column as an ordinary one, disable a check, or postpone a key. Applications
//! need all of them back. `peer_mysql::cutover::restoration` runs the statements.

use std::fmt;
use std::time::Duration;

use itertools::Itertools;
use peer_schema::definition::compare::matching_check;
use peer_schema::definition::{
    ChangeIntent, CheckConstraint, ColumnDefinition, Index, IndexKind, Options, ServerVersion, TableChange, TableDefinition,
    Unsupported, for_target,
};
use peer_schema::printable::{abbreviated_list, one_line};
use peer_schema::quote;
use peer_schema::sql::name::{TableName, is_same_name};
use peer_schema::table::SourceTable;
use serde::{Deserialize, Serialize};

use crate::copy::unbuilt_indexes;
use crate::objects::DEFINITION_PREFIX;
use crate::text::glob::matches_glob;

/// The column of a trial table that holds the present values of a generated column.
const PRESENT_VALUE: &str = "#present";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorationStage {
    /// Changes nothing. The rows are tried only while the estimated duration stays within this time.
    Check { rows_within: Duration },
    /// Alters the tables. The job must be fenced for good.
    Takeover,
}

/// Something that the source's table has, and the target's lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelaxedPart {
    /// The column as it must become.
    Generated(ColumnDefinition),
    /// The target's check, which is not enforced.
    Check(CheckConstraint),
    Index(Index),
    /// No statement can restore it.
    Lost {
        part: String,
        reason: String,
    },
}

impl fmt::Display for RelaxedPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Generated(column) => write!(f, "generated column `{}`", column.name),
            Self::Check(check) => write!(f, "check `{}`", check.name),
            Self::Index(index) if index.is_unique() => write!(f, "unique key `{}`", index.name),
            Self::Index(index) => write!(f, "index `{}`", index.name),
            Self::Lost { part, .. } => f.write_str(part),
        }
    }
}

/// Whether `relaxed_parts` can find anything, whatever the target's table is like.
pub fn may_be_relaxed(table: &SourceTable, lacks_indexes: bool, server: ServerVersion) -> bool {
    let definition = &table.definition;
    lacks_indexes
        || table.state.is_staged
        || !table.plain_columns().is_empty()
        || has_checks(definition)
        || definition.server != server && !for_target(definition, &table.name.table, server).missing.is_empty()
}

fn has_checks(table: &TableDefinition) -> bool {
    !table.checks.is_empty() || table.columns.iter().any(|column| column.check.is_some())
}

/// Returns what the job has relaxed in the target's table, whose definition is `actual`.
pub fn relaxed_parts(table: &SourceTable, lacks_indexes: bool, actual: &TableDefinition) -> Vec<RelaxedPart> {
    let server = actual.server;
    let mapped = table.mapped_definition(table.map.as_deref()).unwrap_or_default();
    let wanted = for_target(&mapped, &table.target_name().table, server).table;
    let plain = table.plain_columns().into_iter().unique();
    let mut parts: Vec<_> = plain
        .filter_map(|name| generated_part(table, &name, &wanted, actual))
        .collect();
    for check in wanted.checks.iter().filter(|check| check.is_enforced) {
        let own = matching_check(check, &actual.checks).map(|(index, _)| &actual.checks[index]);
        parts.extend(own.filter(|own| !own.is_enforced).cloned().map(RelaxedPart::Check));
    }
    if table.state.is_staged {
        parts.push(RelaxedPart::Lost {
            part: "the latest rows and the constraints".to_owned(),
            reason: "the job has not swapped in its staging table".to_owned(),
        });
    } else if lacks_indexes {
        parts.extend(unbuilt_indexes(&wanted, actual).into_iter().cloned().map(RelaxedPart::Index));
    }
    let lost = |part| RelaxedPart::Lost {
        part,
        reason: format!("{server} has no equivalent"),
    };
    if !has_checks(&wanted) {
        let of_columns = mapped.columns.iter().filter(|column| column.check.is_some());
        parts.extend(of_columns.map(|column| lost(format!("the check of column `{}`", column.name))));
        let enforced = mapped.checks.iter().filter(|check| check.is_enforced);
        parts.extend(enforced.map(|check| lost(format!("check `{}`", check.name))));
    }
    let is_left_out = |key: &&Index| key.is_unique() && wanted.index(&key.name).is_none() && actual.index(&key.name).is_none();
    let keys = mapped.indexes.iter().filter(is_left_out);
    parts.extend(keys.map(|key| lost(format!("unique key `{}`", key.name))));
    parts
}

/// `name` is a plain column's name on the source. Returns `None` if the target lacks the column, or already generates it.
fn generated_part(table: &SourceTable, name: &str, relaxed: &TableDefinition, actual: &TableDefinition) -> Option<RelaxedPart> {
    let mut whole = table.clone();
    whole.state.plain_columns.retain(|other| !is_same_name(other, name));
    if let Some(map) = &mut whole.map {
        map.plain_columns.retain(|other| !is_same_name(other, name));
    }
    let whole = match whole.mapped_definition(whole.map.as_deref()) {
        Ok(mapped) => for_target(&mapped, &table.target_name().table, actual.server).table,
        Err(Unsupported(reason)) => {
            let part = format!("generated column `{name}`");
            return Some(RelaxedPart::Lost { part, reason });
        }
    };
    let is_relaxed = |column: &&ColumnDefinition| {
        column.generated.is_some() && relaxed.column(&column.name).is_some_and(|own| own.generated.is_none())
    };
    let column = whole.columns.iter().find(is_relaxed)?;
    let own = actual.column(&column.name).filter(|own| own.generated.is_none())?;
    Some(RelaxedPart::Generated(ColumnDefinition {
        generated: column.generated.clone(),
        is_nullable: column.is_nullable,
        default: None,
        ..own.clone()
    }))
}

/// Returns the clauses of the `ALTER TABLE` that restores these parts; `None` if there are none.
pub fn restoring_clauses(name: &TableName, actual: &TableDefinition, parts: &[RelaxedPart]) -> Option<String> {
    let mut after = actual.clone();
    let mut intent = ChangeIntent::default();
    for part in parts {
        match part {
            RelaxedPart::Generated(column) => {
                for own in after.columns.iter_mut().filter(|own| own.name == column.name) {
                    own.clone_from(column);
                }
                // No server makes an existing column virtual.
                intent
                    .dropped_columns
                    .extend((!column.is_stored()).then(|| column.name.clone()));
            }
            RelaxedPart::Check(check) => {
                for own in after.checks.iter_mut().filter(|own| own.name == check.name) {
                    own.is_enforced = true;
                }
            }
            RelaxedPart::Index(index) => {
                after.indexes.retain(|own| !is_same_name(&own.name, &index.name));
                after.indexes.push(index.clone());
            }
            RelaxedPart::Lost { .. } => {}
        }
    }
    let change = TableChange {
        before: actual,
        after: &after,
        intent: &intent,
    };
    change.clauses(name, actual, actual.server).filter(|_| after != *actual)
}

/// Returns the definition without what a temporary table cannot have.
pub fn empty_copy(actual: &TableDefinition) -> TableDefinition {
    let mut copy = TableDefinition {
        foreign_keys: Vec::new(),
        partitioning: None,
        period: None,
        options: Options::default(),
        ..actual.clone()
    };
    copy.indexes
        .retain(|index| index.is_unique() || index.kind == IndexKind::Plain);
    copy.omit_sequence_defaults();
    copy
}

/// A temporary table that has one relaxed part, and only the columns that it needs. The server itself then shows whether the part holds
/// for the rows.
#[derive(Debug)]
pub struct RowTrial {
    pub definition: TableDefinition,
    /// The stored generated column that must keep its values.
    compared: Option<String>,
}

impl RowTrial {
    /// Returns `None` for a part that no row can violate.
    pub fn new(part: &RelaxedPart, actual: &TableDefinition) -> Option<Self> {
        let operands: Vec<&str> = match part {
            RelaxedPart::Generated(column) => column.generated.as_ref()?.expression.columns().collect(),
            RelaxedPart::Check(check) => check.expression.columns().collect(),
            RelaxedPart::Index(key) if key.is_functional() => actual.columns.iter().map(|column| column.name.as_str()).collect(),
            RelaxedPart::Index(key) if key.is_unique() => key.columns().collect(),
            RelaxedPart::Index(_) | RelaxedPart::Lost { .. } => return None,
        };
        let is_needed = |(index, column): &(usize, &ColumnDefinition)| {
            operands.iter().any(|name| is_same_name(name, &column.name)) || operands.is_empty() && *index == 0
        };
        let needed = actual.columns.iter().enumerate().filter(is_needed);
        let mut definition = TableDefinition {
            server: actual.server,
            collation: actual.collation.clone(),
            columns: needed.map(|(_, column)| holder(column, &column.name)).collect(),
            ..TableDefinition::default()
        };
        let mut compared = None;
        match part {
            RelaxedPart::Generated(column) => {
                let mut computed = holder(column, &column.name);
                computed.generated.clone_from(&column.generated);
                computed.generated.as_mut()?.is_stored = true;
                definition.columns.retain(|own| own.name != column.name);
                definition.columns.extend([holder(column, PRESENT_VALUE), computed]);
                compared = Some(column.name.clone());
            }
            RelaxedPart::Check(check) => definition.checks.push(CheckConstraint {
                is_enforced: true,
                ..check.clone()
            }),
            RelaxedPart::Index(key) => definition.indexes.push(key.clone()),
            RelaxedPart::Lost { .. } => {}
        }
        Some(Self { definition, compared })
    }

    /// Returns the statement that copies the rows of `table` into the trial table `scratch`.
    pub fn insert(&self, table: &TableName, scratch: &TableName) -> String {
        let written = self.definition.columns.iter().filter(|column| column.generated.is_none());
        let origin = |name: &str| match &self.compared {
            Some(column) if name == PRESENT_VALUE => quote::identifier(column),
            _ => quote::identifier(name),
        };
        format!(
            "INSERT INTO {} ({}) SELECT {} FROM {}",
            quote::table(scratch),
            written.clone().map(|column| quote::identifier(&column.name)).join(", "),
            written.map(|column| origin(&column.name)).join(", "),
            quote::base_table(table)
        )
    }

    /// Returns a query for the number of rows in which a generated column would get another value.
    pub fn count_changed(&self, scratch: &TableName) -> String {
        let Some(column) = &self.compared else {
            return "SELECT 0".to_owned();
        };
        let [new, old] = [column, PRESENT_VALUE].map(quote::identifier);
        format!(
            "SELECT COUNT(*) FROM {} WHERE NOT ({new} <=> {old} AND CAST({new} AS BINARY) <=> CAST({old} AS BINARY))",
            quote::table(scratch)
        )
    }
}

/// Returns an ordinary column that can hold the values of `column`.
fn holder(column: &ColumnDefinition, name: &str) -> ColumnDefinition {
    ColumnDefinition {
        name: name.to_owned(),
        is_nullable: true,
        default: None,
        has_on_update: false,
        is_auto_increment: false,
        generated: None,
        is_invisible: false,
        check: None,
        ..column.clone()
    }
}

/// Estimates how long the trials and the `ALTER TABLE` of one table take. `bytes` includes its indexes.
pub fn rebuild_time(rows: u64, bytes: u64) -> Duration {
    const ROWS_PER_MS: u64 = 25;
    const BYTES_PER_MS: u64 = 10_000;
    Duration::from_millis((rows / ROWS_PER_MS).max(bytes / BYTES_PER_MS))
}

/// Whether a value of `--exclude` leaves the table's definition as it is.
pub fn is_excluded(patterns: &[String], table: &TableName) -> bool {
    let mut globs = patterns.iter().filter_map(|pattern| pattern.strip_prefix(DEFINITION_PREFIX));
    globs.any(|glob| matches_glob(glob, &table.to_string()))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartOutcome {
    /// At the stage `Check`: nothing is known to prevent it.
    Restored,
    /// The text says why it cannot be restored.
    Missing(String),
    Excluded,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ReportedPart {
    table: TableName,
    part: String,
    outcome: PartOutcome,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorationReport {
    parts: Vec<ReportedPart>,
    /// An estimate of the time that the restored parts take, with their trials.
    pub duration: Duration,
}

impl RestorationReport {
    pub fn record(&mut self, table: &TableName, parts: &[RelaxedPart], outcome: &PartOutcome) {
        self.parts.extend(parts.iter().map(|part| ReportedPart {
            table: table.clone(),
            part: part.to_string(),
            outcome: outcome.clone(),
        }));
    }

    /// Whether the table gets back everything that the job has relaxed in it, and there is such a thing.
    pub fn restores(&self, table: &TableName) -> bool {
        let own = self.parts.iter().filter(|part| part.table == *table);
        own.map(|part| &part.outcome).all_equal_value() == Ok(&PartOutcome::Restored)
    }

    /// Lists the restored parts; `None` if there are none.
    pub fn restored(&self) -> Option<String> {
        let restored = self.parts.iter().filter(|part| part.outcome == PartOutcome::Restored);
        let names: Vec<String> = restored.map(ReportedPart::name).collect();
        (!names.is_empty()).then(|| abbreviated_list(&names))
    }

    /// Returns each part that cannot be restored, as its table and a phrase with the reason.
    pub fn missing(&self) -> Vec<(&TableName, String)> {
        let mut missing = Vec::new();
        for part in &self.parts {
            if let PartOutcome::Missing(reason) = &part.outcome {
                missing.push((&part.table, format!("{} ({})", part.name(), one_line(reason))));
            }
        }
        missing
    }

    /// Returns a sentence for each part that the server at `address` lacks afterwards.
    pub fn warnings(&self, address: &str) -> Vec<String> {
        let excluded = self.parts.iter().filter(|part| part.outcome == PartOutcome::Excluded);
        let excluded = excluded.map(|part| format!("{} (excluded)", part.name()));
        let lacking = self.missing().into_iter().map(|(_, phrase)| phrase).chain(excluded);
        lacking.map(|phrase| format!("Warning: {address} lacks {phrase}.")).collect()
    }

    /// Returns the values of `--exclude` that name a definition in which nothing is relaxed.
    pub fn unmatched<'a>(&self, patterns: &'a [String]) -> Vec<&'a String> {
        let is_used = |pattern: &String| {
            let mut tables = self.parts.iter().map(|part| &part.table);
            tables.any(|table| is_excluded(std::slice::from_ref(pattern), table))
        };
        let own = patterns.iter().filter(|pattern| pattern.starts_with(DEFINITION_PREFIX));
        own.filter(|pattern| !is_used(pattern)).collect()
    }
}

impl ReportedPart {
    fn name(&self) -> String {
        one_line(&format!("{} of {}", self.part, self.table)).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::parsed;

    use super::*;

    fn definition(lines: &str) -> TableDefinition {
        let text = format!("CREATE TABLE `t` (`id` int NOT NULL, `a` int, {lines}) ENGINE=InnoDB");
        TableDefinition::clone(&parsed(&text))
    }

    fn source(lines: &str, plain: &[&str]) -> SourceTable {
        let mut table = SourceTable::defined(TableName::new("s", "t"), definition(lines));
        table.state.plain_columns = plain.iter().map(ToString::to_string).collect();
        table
    }

    fn clauses(table: &SourceTable, lacks_indexes: bool, actual: &TableDefinition) -> Option<String> {
        restoring_clauses(&table.name, actual, &relaxed_parts(table, lacks_indexes, actual))
    }

    #[test]
    fn stored_column_is_changed_and_virtual_column_is_replaced() {
        let table = source("`s` int AS (`a` * 2) STORED, `v` int AS (`a` * 3) VIRTUAL", &["s", "v"]);
        let text = clauses(&table, false, &definition("`s` int, `v` int")).unwrap();
        for clause in [
            "DROP COLUMN `v`",
            "CHANGE COLUMN `s` `s` int GENERATED",
            "ADD COLUMN `v` int GENERATED",
        ] {
            assert!(text.contains(clause), "{text}");
        }
        assert_eq!(clauses(&table, false, &table.definition), None);
    }

    #[test]
    fn only_keys_that_the_job_has_postponed_are_built() {
        let table = source("UNIQUE KEY `u` (`a`)", &[]);
        let actual = definition("KEY `u` (`a`)");
        assert_eq!(
            clauses(&table, true, &actual).unwrap(),
            "DROP KEY `u`, ADD UNIQUE KEY `u` (`a`)"
        );
        assert_eq!(clauses(&table, false, &actual), None);
    }

    #[test]
    fn check_is_enforced_only_if_the_source_enforces_it() {
        let actual = definition("CONSTRAINT `c` CHECK (`a` > 0) NOT ENFORCED");
        let parts = relaxed_parts(&source("CONSTRAINT `c` CHECK (`a` > 0)", &[]), false, &actual);
        assert_eq!(parts.iter().join(", "), "check `c`");
        assert_eq!(
            relaxed_parts(&source("CONSTRAINT `c` CHECK (`a` > 0) NOT ENFORCED", &[]), false, &actual),
            []
        );
    }

    #[test]
    fn exclusion_needs_its_kind() {
        let table = TableName::new("s", "t");
        assert!(is_excluded(&["definition:s.*".to_owned()], &table));
        assert!(!is_excluded(&["s.t".to_owned(), "table:s.t".to_owned()], &table));
    }
}
