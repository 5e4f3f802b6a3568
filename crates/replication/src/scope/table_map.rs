//! Builds a table's `TableMap` from the rule that selected it, and rejects a rule that does not match the table's definition.
//!
//! Called by the source task when a job starts (`peer_mysql::source::tables`), and again after each schema change.

use std::collections::BTreeMap;

use peer_schema::definition::{ColumnDefinition, Index, IndexKind, Partitioning};
use peer_schema::filter::RowFilter;
use peer_schema::sql::name::{TableName, has_name, is_same_name};
use peer_schema::table::{ColumnRole, MappedColumn, Mask, OnDelete, RowKind, SourceTable, TableMap, Transforms, combined_masks};

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic};
use crate::scope::masking::{ColumnMask, MaskKeys};
use crate::scope::matcher::Matcher;
use crate::scope::rule::{SelectedTable, TableRule};
use crate::scope::selection::blame_former_masks;
use crate::scope::selector::TableSelector;

/// Returns a table's mapping; `None` if the table is replicated unchanged.
///
/// # Errors
/// Returns a fault for each column that does not exist, is required but not selected, or has a duplicate target name.
pub fn map_of(table: &SourceTable, chosen: &SelectedTable, wanted: &TableSelector) -> Result<Option<TableMap>, Vec<Diagnostic>> {
    map_without(table, chosen, wanted, &[])
}

/// Like `map_of`, but omits the given columns.
///
/// # Errors
/// Same as `map_of`.
pub(crate) fn map_without(
    table: &SourceTable,
    chosen: &SelectedTable,
    wanted: &TableSelector,
    left_out: &[String],
) -> Result<Option<TableMap>, Vec<Diagnostic>> {
    let (Some(former), Some(rule)) = (wanted.selection.former_masks(chosen), &chosen.rule) else {
        return map_by_rule(table, chosen, wanted, left_out);
    };
    // The table is somewhere between the definitions for which the two rules were written. It may lack a column that only one of
    // them masks, and a column may already have the type that only its new mask fits.
    let mut rule = rule.clone();
    let mut kept = BTreeMap::new();
    let is_former = |name: &str| former.keys().any(|old| is_same_name(old, name));
    (rule.transforms.mask).retain(|name, _| is_former(name) || ordinal(table, name).is_some());
    for (name, mask) in &former {
        let Some(column) = table.definition.column(name) else {
            continue;
        };
        if rule.transforms.mask_of(name).is_none() || mask_fault(table, column, mask).is_none() {
            kept.insert(name.clone(), mask.clone());
        }
    }
    rule.transforms.mask = combined_masks(kept, rule.transforms.mask);
    let chosen = SelectedTable {
        rule: Some(rule),
        ..chosen.clone()
    };
    map_by_rule(table, &chosen, wanted, left_out).map_err(|faults| faults.into_iter().map(blame_former_masks).collect())
}

/// Whether the map's filter reads a column that the target lacks, or has under another name or masked.
pub fn hides_filter(map: &TableMap, table: &SourceTable) -> bool {
    let is_hidden = |at: usize| {
        let name = &table.columns[at].name;
        map.transforms.mask_of(name).is_some()
            || !map.columns.is_empty() && !map.columns.iter().any(|mapped| mapped.at == at && mapped.name == *name)
    };
    let bound = map.filter.as_ref().and_then(|filter| RowFilter::new(filter, table).ok());
    bound.is_some_and(|filter| filter.columns_at().any(is_hidden))
}

fn map_by_rule(
    table: &SourceTable,
    chosen: &SelectedTable,
    wanted: &TableSelector,
    left_out: &[String],
) -> Result<Option<TableMap>, Vec<Diagnostic>> {
    let mut faults = Vec::new();
    let columns = columns(table, chosen, left_out, &mut faults);
    faults.extend(check_disjoint(table, &columns, chosen));
    let parents = table.definition.parents().into_iter().cloned().collect::<Vec<_>>();
    // A table with other columns gets only the foreign keys that the sink needs to repeat cascades.
    let on_target = |parent: &TableName| {
        let keys = table.definition.foreign_keys.iter();
        let keys = keys.filter(|key| key.parent == *parent && (columns.is_empty() || key.cascades()));
        let targets: Option<Vec<TableName>> = keys.map(|key| wanted.parent_on_target(chosen, key)).collect();
        Some((parent.clone(), targets?.pop()?))
    };
    let mut transforms = transforms(table, chosen, &mut faults);
    faults.extend(hidden_masks(table, chosen, wanted));
    let mut skip = wanted.selection.skip.clone();
    if transforms.on_delete == OnDelete::Skip {
        transforms.on_delete = OnDelete::Apply;
        skip.extend((!skip.contains(&RowKind::Delete)).then_some(RowKind::Delete));
    }
    let mut map = TableMap {
        is_filter_hidden: false,
        parents: parents.iter().filter_map(on_target).collect(),
        to: chosen.to.clone(),
        columns,
        filter: chosen.rule.as_ref().and_then(|rule| rule.filter.clone()),
        skip,
        merge: chosen.rule.as_ref().is_some_and(|rule| rule.merge),
        left_out: left_out.to_vec(),
        plain_columns: plain_columns(table, chosen),
        transforms,
    };
    map.is_filter_hidden = hides_filter(&map, table);
    let is_as_it_is = map.to == table.name
        && map.columns.is_empty()
        && map.filter.is_none()
        && map.skip.is_empty()
        && !map.merge
        && map.plain_columns.is_empty()
        && parents.iter().all(|parent| map.parent(parent) == Some(parent));
    if is_as_it_is && faults.is_empty() {
        return Ok(None);
    }
    if faults.is_empty() {
        faults.extend(validate(table, &map));
        faults.extend(validate_transforms(table, &map));
    }
    if faults.is_empty() { Ok(Some(map)) } else { Err(faults) }
}

/// Returns the table with the mapping from the job's rules. A table that no rule selects gets no mapping.
///
/// # Errors
/// Same as `map_of`.
pub fn with_map(mut table: SourceTable, wanted: &TableSelector, left_out: &[String]) -> Result<SourceTable, Vec<Diagnostic>> {
    let map = wanted
        .choice(&table.name)
        .map(|chosen| map_without(&table, &chosen, wanted, left_out));
    table.map = map.transpose()?.flatten().map(Box::new);
    Ok(table)
}

/// Returns the replicated columns; empty if the rule neither lists, renames nor transforms columns and `left_out` is empty.
fn columns(table: &SourceTable, chosen: &SelectedTable, left_out: &[String], faults: &mut Vec<Diagnostic>) -> Vec<MappedColumn> {
    let is_said = |rule: &&TableRule| {
        !rule.columns.is_empty() || !rule.to.columns.is_empty() || rule.transforms.changes_columns() || !left_out.is_empty()
    };
    let Some(rule) = chosen.rule.as_ref().filter(is_said) else {
        return Vec::new();
    };
    let mut named: Vec<usize> = Vec::new();
    for name in &rule.columns {
        match ordinal(table, name) {
            Some(at) if named.contains(&at) => faults.push(mapping_fault(
                table,
                format!("column `{name}` is listed twice"),
                "each column listed once",
            )),
            Some(at) => named.push(at),
            None => faults.push(mapping_fault(table, format!("no column `{name}`"), &column_names(table))),
        }
    }
    if rule.columns.is_empty() {
        let travels = |at: &usize| !left_out.iter().any(|name| is_same_name(name, &table.columns[*at].name));
        named.extend((0..table.columns.len()).filter(travels));
    }
    for old in rule.to.columns.keys() {
        if !ordinal(table, old).is_some_and(|at| named.contains(&at)) {
            faults.push(mapping_fault(
                table,
                format!("a new name for `{old}`, which is not among the selected columns"),
                &column_names(table),
            ));
        }
    }
    let new_name = |at: usize| {
        let old = &table.columns[at].name;
        let renamed = rule.to.columns.iter().find(|(name, _)| is_same_name(name, old));
        renamed.map_or_else(|| old.clone(), |(_, new)| new.clone())
    };
    let columns: Vec<MappedColumn> = named.into_iter().map(|at| MappedColumn { at, name: new_name(at) }).collect();
    for (at, column) in columns.iter().enumerate() {
        if columns[..at].iter().any(|other| is_same_name(&other.name, &column.name)) {
            faults.push(mapping_fault(
                table,
                format!("two columns named `{}` on the target", column.name),
                "unique column names",
            ));
        }
    }
    columns
}

/// Returns the rule's `plain_columns` that exist in the table. Missing ones are ignored, because a rule can cover many tables and
/// columns can be dropped. A masked generated column is plain too, because the target would otherwise compute its real value.
fn plain_columns(table: &SourceTable, chosen: &SelectedTable) -> Vec<String> {
    let named = chosen.rule.iter().flat_map(|rule| &rule.to.plain_columns);
    let masked = chosen.rule.iter().flat_map(|rule| rule.transforms.mask.keys());
    let masked = masked.filter(|name| ordinal(table, name).is_some_and(|at| table.columns[at].is_generated));
    (named.chain(masked))
        .filter_map(|name| Some(table.columns[ordinal(table, name)?].name.clone()))
        .collect()
}

/// Returns the rule's transforms for this table, with the table's spelling of the masked columns. A masked column that is missing is
/// always a fault, because it may have been renamed.
fn transforms(table: &SourceTable, chosen: &SelectedTable, faults: &mut Vec<Diagnostic>) -> Transforms {
    let Some(rule) = &chosen.rule else {
        return Transforms::default();
    };
    let mut transforms = rule.transforms.for_table(&table.name);
    for (name, mask) in std::mem::take(&mut transforms.mask) {
        let found = match ordinal(table, &name) {
            None => format!("a mask for `{name}`, but no such column"),
            Some(at) if transforms.mask.insert(table.columns[at].name.clone(), mask).is_some() => {
                format!("two masks for `{name}`")
            }
            Some(_) => continue,
        };
        faults.push(transform_fault(table, found, &column_names(table)));
    }
    transforms
}

/// Returns a fault for each column that the table's rule would send although a later rule that also matches the table masks it.
fn hidden_masks(table: &SourceTable, chosen: &SelectedTable, wanted: &TableSelector) -> Vec<Diagnostic> {
    let Some(own) = &chosen.rule else { return Vec::new() };
    let matches = |rule: &&TableRule| Matcher::new(&rule.which).is_ok_and(|matcher| matcher.captures(&table.name).is_some());
    let masking = wanted.selection.rules.iter().filter(|rule| !rule.transforms.mask.is_empty());
    let is_sent = |name: &&String| {
        ordinal(table, name).is_some()
            && (own.columns.is_empty() || has_name(&own.columns, name))
            && own.transforms.mask_of(name).is_none()
    };
    let fault = |rule: &TableRule, name: &String| Diagnostic {
        fix: "move the entry with the mask before the other one, because the first matching entry applies".into(),
        ..transform_fault(
            table,
            format!(
                "a mask for `{name}` in the entry for {}, but the entry for {} applies",
                rule.which, own.which
            ),
            "masks in the first entry that matches the table",
        )
    };
    (masking.filter(matches))
        .flat_map(|rule| rule.transforms.mask.keys().filter(is_sent).map(move |name| fault(rule, name)))
        .collect()
}

/// Returns a fault for each mask or added column that does not fit the table.
fn validate_transforms(table: &SourceTable, map: &TableMap) -> Vec<Diagnostic> {
    let mut faults = Vec::new();
    let is_sent = |name: &str| {
        map.columns
            .iter()
            .any(|mapped| is_same_name(&table.columns[mapped.at].name, name))
    };
    let masked = (table.definition.columns.iter()).filter_map(|column| Some((column, map.transforms.mask_of(&column.name)?)));
    for (column, mask) in masked {
        let name = &column.name;
        let mut derived = table.definition.derived_columns(name).into_iter();
        if let Some(other) = derived.find(|other| is_sent(other) && map.transforms.mask_of(other).is_none()) {
            let found = format!("column `{other}`, which is computed from the masked column `{name}`");
            let expected = "a mask for that column too, or a `columns` list without it";
            faults.push(transform_fault(table, found, expected));
        }
        faults.extend(mask_fault(table, column, mask).filter(|_| is_sent(name)));
    }
    if map.transforms.deleted_at().is_some() && (map.merge || map.skip.contains(&RowKind::Delete)) {
        let found = "a soft delete together with `merge` or skipped deletes".to_owned();
        faults.push(transform_fault(
            table,
            found,
            "every deleted row to be marked; shards need an origin column for that",
        ));
    }
    let mut names: Vec<&str> = map.columns.iter().map(|mapped| mapped.name.as_str()).collect();
    for (name, role, _) in map.transforms.added_columns() {
        if names.iter().any(|other| is_same_name(other, name)) {
            let found = format!("an added column `{name}`, but the table already has a column with that name");
            faults.push(transform_fault(table, found, "a name that only the target has"));
        }
        if role == ColumnRole::CommitTime && table.key.is_none() {
            let found = format!("the commit time in `{name}`, but the table has no key");
            faults.push(transform_fault(
                table,
                found,
                "a key, because a row is otherwise found by all its values",
            ));
        }
        names.push(name);
    }
    faults
}

/// Returns why a replicated column cannot have this mask; `None` if it can.
fn mask_fault(table: &SourceTable, column: &ColumnDefinition, mask: &Mask) -> Option<Diagnostic> {
    let name = &column.name;
    let has_it = |index: &&Index| index.columns().any(|own| own == name);
    let unique = (table.definition.indexes.iter()).find(|index| index.is_unique() && has_it(index));
    let is_primary = |index: &Index| index.kind == IndexKind::Primary && has_it(&index);
    let mut partitioning = table.definition.partitioning.iter().flat_map(Partitioning::expressions);
    let (found, expected) = if has_name(&table.key_names(), name) || table.definition.indexes.iter().any(is_primary) {
        (
            format!("a mask for `{name}`, which is part of the key"),
            "an unmasked key, because key values travel with the progress of a copy",
        )
    } else if let Err(expected) = ColumnMask::new(mask, column, &MaskKeys::default()) {
        let null = if column.is_nullable { "" } else { " NOT NULL" };
        (
            format!("a mask that does not fit `{name}` {}{null}", column.type_sql()),
            expected,
        )
    } else if let (Some(index), Mask::Value(_) | Mask::KeepLast(_)) = (unique, mask) {
        (
            format!(
                "a mask that gives `{name}` duplicate values in the unique key `{}`",
                index.name
            ),
            "`hash` or \"null\" for a column of a unique key",
        )
    } else if partitioning.any(|expression| expression.columns().any(|own| is_same_name(own, name))) {
        (
            format!("a mask for `{name}`, by which the table is partitioned"),
            "unmasked partitioning columns",
        )
    } else {
        return None;
    };
    Some(transform_fault(table, found, expected))
}

fn transform_fault(table: &SourceTable, found: String, expected: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::InvalidTransform,
        format!("columns of table {}", table.name),
        found,
        expected,
        Action::edit_job("correct `add`, `mask` or `on_delete` in the table's [[tables]] entry"),
    )
}

/// Validates the mapping. Returns a fault for each of these: an omitted key column, an invalid filter, and a selected column
/// whose definition refers to an omitted column.
fn validate(table: &SourceTable, map: &TableMap) -> Vec<Diagnostic> {
    let is_chosen = |at: &usize| map.columns.is_empty() || map.columns.iter().any(|mapped| mapped.at == *at);
    let key = table.key.as_ref().map_or(&[][..], |key| &key.columns);
    let missing = key.iter().filter(|at| !is_chosen(at));
    let mut faults: Vec<Diagnostic> = missing
        .map(|at| {
            let found = format!(
                "a column list without `{}`, which is part of the key",
                table.columns[*at].name
            );
            mapping_fault(
                table,
                found,
                "every column of the key, which is needed to find rows on the target",
            )
        })
        .collect();
    if let Some(filter) = &map.filter
        && let Err(reason) = RowFilter::new(filter, table)
    {
        faults.push(Diagnostic::new(
            ErrorCode::InvalidRowFilter,
            format!("`where` filter of table {}", table.name),
            reason,
            "a condition on the row's columns (see docs/guides/row-filters.md)",
            Action::edit_job("correct `where` in the table's [[tables]] entry"),
        ));
    }
    if let Err(reason) = table.mapped_definition(Some(map)) {
        faults.push(mapping_fault(
            table,
            reason.0,
            "columns whose definitions refer only to selected columns",
        ));
    }
    faults
}

/// Returns a fault for each `apart` column that is not part of the key, because two merged tables could then produce the same
/// key.
fn check_disjoint(table: &SourceTable, columns: &[MappedColumn], chosen: &SelectedTable) -> Vec<Diagnostic> {
    let name_of = |at: &usize| {
        let mapped = columns.iter().find(|mapped| mapped.at == *at);
        mapped.map_or(&table.columns[*at].name, |mapped| &mapped.name).to_lowercase()
    };
    let key: Vec<String> = table.key.iter().flat_map(|key| key.columns.iter().map(name_of)).collect();
    let is_loose = |column: &&String| !key.contains(column);
    let fault = |column: &String| {
        Diagnostic::new(
            ErrorCode::TargetTableCollision,
            format!("table {} on the target", chosen.to),
            format!(
                "several source tables; the rows of {} are distinguished by `{column}`, but this column is not part of the \
                 table's key",
                table.name
            ),
            "a key column that distinguishes the source tables, because their rows could otherwise have the same key",
            Action::edit_job("restrict the range of a key column with `where`")
                .note("If the keys never overlap, merge = true suffices."),
        )
    };
    chosen.apart.iter().filter(is_loose).map(fault).collect()
}

fn ordinal(table: &SourceTable, name: &str) -> Option<usize> {
    table.columns.iter().position(|column| is_same_name(&column.name, name))
}

fn column_names(table: &SourceTable) -> String {
    let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    format!("names from this list: {}", names.join(", "))
}

fn mapping_fault(table: &SourceTable, found: String, expected: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::InvalidColumnSelection,
        format!("columns of table {}", table.name),
        found,
        expected,
        Action::edit_job("correct `columns` and `to.columns` in the table's [[tables]] entry"),
    )
}

#[cfg(test)]
mod tests {
    use peer_schema::sql::name::TableName;
    use peer_schema::table::{Column, ColumnKind, TableSchema};

    use super::*;
    use crate::scope::pattern::{NamePattern, Renaming, TablePattern};
    use crate::scope::rule::TableRule;

    fn table() -> SourceTable {
        let column = |name| Column::new(name, ColumnKind::INT);
        let columns = ["id", "total", "note"].map(column).into();
        SourceTable::from(TableSchema {
            definition: peer_schema::fixtures::parsed(
                "CREATE TABLE `orders` (\n  `id` int NOT NULL,\n  `total` int,\n  `note` int,\n  PRIMARY KEY (`id`),\n  \
                         KEY `n` (`note`)\n) ENGINE=InnoDB",
            ),
            ..TableSchema::new(TableName::new("shop", "orders"), columns, 1)
        })
    }

    fn map(columns: &[&str], renamed: &[(&str, &str)]) -> Result<Option<TableMap>, String> {
        let table = table();
        let rule = TableRule {
            columns: columns.iter().map(|name| (*name).to_owned()).collect(),
            to: Renaming {
                columns: renamed
                    .iter()
                    .map(|(old, new)| ((*old).to_owned(), (*new).to_owned()))
                    .collect(),
                ..Renaming::default()
            },
            ..TableRule::plain(TablePattern {
                schema: NamePattern::Exact("shop".into()),
                table: None,
            })
        };
        let chosen = SelectedTable {
            name: table.name.clone(),
            to: table.name.clone(),
            rule: Some(rule),
            apart: Vec::new(),
        };
        map_of(&table, &chosen, &TableSelector::default()).map_err(|faults| faults.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn unchanged_table_has_no_mapping() {
        assert_eq!(map(&[], &[]), Ok(None));
    }

    #[test]
    fn selected_columns_are_ordered_and_renamed() {
        let mut table = table();
        table.map = map(&["TOTAL", "id"], &[("total", "amount")]).expect("maps").map(Box::new);
        let target = table.on_target();
        let names: Vec<&str> = target.columns.iter().map(|column| column.name.as_str()).collect();
        assert_eq!(names, ["amount", "id"]);
        assert_eq!(target.key.as_ref().expect("has a key").columns, [1]);
        assert_eq!(
            target.definition,
            peer_schema::fixtures::parsed("CREATE TABLE `orders` (`amount` int, `id` int NOT NULL, PRIMARY KEY (`id`))")
        );
    }

    #[test]
    fn reports_every_invalid_column() {
        let text = map(&["total", "total", "nothing"], &[("note", "x")]).expect_err("refused");
        for word in ["`total` is listed twice", "no column `nothing`", "a new name for `note`"] {
            assert!(text.contains(word), "{word}: {text}");
        }
        let text = map(&["total"], &[]).expect_err("refused");
        assert!(text.contains("without `id`"), "{text}");
        let text = map(&[], &[("total", "ID")]).expect_err("refused");
        assert!(text.contains("two columns"), "{text}");
    }

    #[test]
    fn disjointness_requires_key_column() {
        let table = table();
        let chosen = |column: &str| SelectedTable {
            name: table.name.clone(),
            to: table.name.clone(),
            rule: None,
            apart: vec![column.to_owned()],
        };
        assert_eq!(map_of(&table, &chosen("id"), &TableSelector::default()), Ok(None));
        let faults = map_of(&table, &chosen("total"), &TableSelector::default()).expect_err("refused");
        assert!(faults[0].to_string().contains("not part of the table's key"), "{}", faults[0]);
    }

    #[test]
    fn skipped_columns_are_not_replicated() {
        let mut table = table();
        let chosen = SelectedTable {
            name: table.name.clone(),
            to: table.name.clone(),
            rule: Some(TableRule::plain(TablePattern {
                schema: NamePattern::Exact("shop".into()),
                table: None,
            })),
            apart: Vec::new(),
        };
        let map = map_without(&table, &chosen, &TableSelector::default(), &["TOTAL".to_owned()]).expect("maps");
        table.map = map.map(Box::new);
        let names: Vec<String> = table.on_target().columns.iter().map(|column| column.name.clone()).collect();
        assert_eq!(names, ["id", "note"]);
    }
}
