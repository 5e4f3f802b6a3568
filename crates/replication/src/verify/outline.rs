//! Compares the definition of a source table, as the job maps it, with that of the target table.

use peer_schema::definition::compare::{
    DefinitionDifference, Discrepancy, Likeness, TablePart, column_likeness, differences, matching_check,
};
use peer_schema::definition::{
    ColumnDefinition, DataType, ServerVersion, TableDefinition, doubtful_columns, for_target, is_doubtful_check,
};
use peer_schema::sql::name::{has_name, is_same_name};
use peer_schema::table::compatibility::{column_difference, keep_wider_columns};
use peer_schema::table::{Column, ColumnRole, SourceTable, TableAttributes};
use serde::{Deserialize, Serialize};

/// A table as a server has it now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOutline {
    /// `None` if the table does not exist.
    pub definition: Option<TableDefinition>,
    pub server: ServerVersion,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutlineComparison {
    pub differences: Vec<String>,
    /// Harmless differences, and parts that were not compared.
    pub notes: Vec<String>,
    /// Whether the target has columns that the source lacks. Their values are not compared.
    pub has_extra_columns: bool,
    /// Whether a column of the target may have values that the source's column cannot. Those are read as the source's type.
    pub has_retyped_columns: bool,
    /// Why the definitions could not be compared at all.
    pub failure: Option<String>,
}

/// `table` is the job's table, which supplies the mapping.
pub fn compare(table: &SourceTable, source: &TableOutline, target: &TableOutline) -> OutlineComparison {
    let mut found = OutlineComparison::default();
    let (Some(own), Some(actual)) = (&source.definition, &target.definition) else {
        let side = if source.definition.is_none() { "source" } else { "target" };
        found.differences.push(format!("the table is missing on the {side}"));
        return found;
    };
    // The mapping refers to the columns of the job's definition, which may be older than the source's.
    let mut now = table.clone();
    now.definition = own.clone().into();
    let mapped = match now.mapped_definition(table.map.as_deref()) {
        Ok(mapped) => mapped,
        Err(reason) => {
            return OutlineComparison {
                failure: Some(format!("the expected definition is unknown, because {reason}")),
                ..found
            };
        }
    };
    let mut expected = for_target(&mapped, &table.target_name().table, target.server);
    // The job disables such a check if it rejects a row of the source.
    for check in expected
        .table
        .checks
        .iter_mut()
        .filter(|check| check.is_enforced && is_doubtful_check(&check.expression, &mapped, target.server))
    {
        check.is_enforced = matching_check(check, &actual.checks).is_none_or(|(at, _)| actual.checks[at].is_enforced);
        expected
            .notes
            .extend((!check.is_enforced).then(|| format!("CHECK ({}) is not enforced", check.expression)));
    }
    if may_have_other_rows(table) {
        let exact = expected.table.clone();
        keep_wider_columns(&mut expected.table, actual, |name| Some(name.to_owned()));
        // The rows of a writer that lacks a column depend on its default.
        for column in &mut expected.table.columns {
            if let Some(own) = actual.column(&column.name) {
                if own.is_nullable && column.is_auto_increment {
                    column.is_auto_increment = false;
                    column.allow_null();
                }
                column.default.clone_from(&own.default);
                column.has_on_update = own.has_on_update;
            }
        }
        let pairs = expected.table.columns.iter().zip(&exact.columns);
        let wider = pairs.filter(|(own, exact)| column_likeness(own, exact) == Likeness::Different);
        expected
            .notes
            .extend(wider.map(|(column, _)| format!("column `{}` also accepts rows that the source table lacks", column.name)));
    }
    let expected_columns = Column::all(&expected.table);
    found.has_retyped_columns = Column::all(actual).iter().filter(|own| !own.is_generated).any(|own| {
        let expected = expected_columns.iter().find(|column| is_same_name(&column.name, &own.name));
        expected.is_some_and(|expected| column_difference(own, expected).is_some())
    });
    let left_out = table.map.as_ref().map_or(&[][..], |map| &map.left_out);
    let skipped = |name| format!("not compared: column `{name}`, which is not replicated because `on_ddl` has skipped it");
    found.notes.extend(left_out.iter().map(skipped));
    for difference in differences(&expected.table, actual) {
        let is_extra_column = (difference.kind, difference.part) == (Discrepancy::Extra, TablePart::Column);
        found.has_extra_columns |= is_extra_column;
        if is_extra_column && has_name(left_out, &difference.name) {
            continue;
        }
        let list = if is_harmless(&difference, table) {
            &mut found.notes
        } else {
            &mut found.differences
        };
        list.push(difference.text);
    }
    let computed = doubtful_columns(&mapped, target.server)
        .into_iter()
        .filter(|column| !column.is_stored());
    found
        .notes
        .extend(computed.map(|column| format!("not compared: the values of the virtual column `{}`", column.name)));
    let times = (table.transforms().added_columns()).filter(|(_, role, _)| *role == ColumnRole::CommitTime);
    found
        .notes
        .extend(times.map(|(name, ..)| format!("not compared: the commit time in column `{name}`")));
    if source.server.omits_zero_fractions() != target.server.omits_zero_fractions() {
        let documents = mapped.columns.iter().filter(|column| column.data_type == DataType::Json);
        let note =
            |column: &ColumnDefinition| format!("not compared: a trailing `.0` in the values inside column `{}`", column.name);
        found.notes.extend(documents.map(note));
    }
    let plain = table.plain_columns().into_iter();
    found
        .notes
        .extend(plain.map(|name| format!("column `{name}` is generated on the source, and ordinary on the target")));
    found
        .notes
        .extend(expected.notes.into_iter().map(|note| format!("on the target, {note}")));
    found.notes.extend(
        expected
            .missing
            .into_iter()
            .map(|feature| format!("not compared: {feature}, which {} cannot have", target.server)),
    );
    if actual.columns.iter().any(|column| column.is_auto_increment) && actual.counter < own.counter {
        let [source, target] = [own, actual].map(|table| table.counter.unwrap_or(1));
        found.notes.push(format!(
            "AUTO_INCREMENT is {source} on the source and {target} on the target; `peer switch` raises it"
        ));
    }
    found
}

/// Describes the columns that the source has dropped or redefined since the job's position, after which the rows cannot be compared.
pub fn unapplied_changes(table: &SourceTable, source: &TableOutline) -> Vec<String> {
    let Some(now) = &source.definition else { return Vec::new() };
    let omitted = table.omitted_columns();
    let describe = |old: &ColumnDefinition| {
        let change = match now.column(&old.name) {
            None => "dropped",
            Some(new) if new.data_type.without_width() != old.data_type.without_width() => "changed the type of",
            Some(_) => return None,
        };
        Some(format!(
            "the source has {change} column `{}`, so the rows are not compared; a resynchronization does the same on the target if \
             the job owns all rows",
            old.name
        ))
    };
    let replicated = table
        .definition
        .columns
        .iter()
        .filter(|column| !omitted.contains(&column.name));
    replicated.filter_map(describe).collect()
}

/// Whether the target still stores and accepts exactly the source's rows, or the difference is not certain.
fn is_harmless(difference: &DefinitionDifference, table: &SourceTable) -> bool {
    match (difference.kind, difference.part) {
        (Discrepancy::Undecided, _)
        | (_, TablePart::Partitioning)
        | (Discrepancy::Extra, TablePart::Column | TablePart::Index) => true,
        // The job drops a foreign key whose parent it does not replicate, and other shards may have other constraints.
        (_, TablePart::ForeignKey) => table.map.is_some(),
        (_, TablePart::Check | TablePart::ColumnOrder) => may_have_other_rows(table),
        _ => false,
    }
}

fn may_have_other_rows(table: &SourceTable) -> bool {
    !TableAttributes::of(table).excludes_other_writers()
}
