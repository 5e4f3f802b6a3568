//! Builds a table's `TableMap` from the rule that selected it, and rejects a rule that does not match the table's definition.
//!
//! Called by the source task when a job starts (`mysql::source::tables`), and again after each schema change.

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::filter::row_filter::RowFilter;
use crate::core::scope::selection::{SelectedTable, TableRule};
use crate::core::scope::selector::TableSelector;
use crate::core::sql::name::is_same_name;
use crate::core::table::mapping::{MappedColumn, TableMap, definition};
use crate::core::table::schema::{TableName, TableSchema};

/// Returns a table's mapping; `None` if the table is replicated unchanged.
///
/// # Errors
/// Returns a fault for each column that does not exist, is required but not selected, or has a duplicate target name.
pub(crate) fn map_of(
    table: &TableSchema,
    chosen: &SelectedTable,
    wanted: &TableSelector,
) -> Result<Option<TableMap>, Vec<Fault>> {
    map_without(table, chosen, wanted, &[])
}

/// Like `map_of`, but omits the given columns.
///
/// # Errors
/// Same as `map_of`.
pub(crate) fn map_without(
    table: &TableSchema,
    chosen: &SelectedTable,
    wanted: &TableSelector,
    left_out: &[String],
) -> Result<Option<TableMap>, Vec<Fault>> {
    let mut faults = Vec::new();
    let columns = columns(table, chosen, left_out, &mut faults);
    faults.extend(check_disjoint(table, &columns, chosen));
    let parents = table.definition.parents().into_iter().cloned().collect::<Vec<_>>();
    let on_target = |parent: &TableName| {
        Some((
            parent.clone(),
            wanted.parent_on_target(chosen, parent).filter(|_| columns.is_empty())?,
        ))
    };
    let map = TableMap {
        parents: parents.iter().filter_map(on_target).collect(),
        to: chosen.to.clone(),
        columns,
        filter: chosen.rule.as_ref().and_then(|rule| rule.filter.clone()),
        skip: wanted.selection.skip.clone(),
        merge: chosen.rule.as_ref().is_some_and(|rule| rule.merge),
        left_out: left_out.to_vec(),
        plain_columns: plain_columns(table, chosen),
    };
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
    }
    if faults.is_empty() { Ok(Some(map)) } else { Err(faults) }
}

/// Returns the table with the mapping from the job's rules. A table that no rule selects gets no mapping.
///
/// # Errors
/// Same as `map_of`.
pub(crate) fn with_map(mut table: TableSchema, wanted: &TableSelector, left_out: &[String]) -> Result<TableSchema, Vec<Fault>> {
    let map = wanted
        .choice(&table.name)
        .map(|chosen| map_without(&table, &chosen, wanted, left_out));
    table.map = map.transpose()?.flatten().map(Box::new);
    Ok(table)
}

/// Returns the target's columns; empty if the target has all of the source's columns, because the rule neither lists nor renames
/// columns and `left_out` is empty.
fn columns(table: &TableSchema, chosen: &SelectedTable, left_out: &[String], faults: &mut Vec<Fault>) -> Vec<MappedColumn> {
    let is_said = |rule: &&TableRule| !rule.columns.is_empty() || !rule.to.columns.is_empty() || !left_out.is_empty();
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
/// columns can be dropped.
fn plain_columns(table: &TableSchema, chosen: &SelectedTable) -> Vec<String> {
    let named = chosen.rule.iter().flat_map(|rule| &rule.to.plain_columns);
    named
        .filter_map(|name| Some(table.columns[ordinal(table, name)?].name.clone()))
        .collect()
}

/// Validates the mapping. Returns a fault for each of these: an omitted key column, an invalid filter, and a selected column
/// whose definition refers to an omitted column.
fn validate(table: &TableSchema, map: &TableMap) -> Vec<Fault> {
    let is_chosen = |at: &usize| map.columns.is_empty() || map.columns.iter().any(|mapped| mapped.at == *at);
    let key = table.key.as_ref().map_or(&[][..], |key| &key.columns);
    let missing = key.iter().filter(|at| !is_chosen(at));
    let mut faults: Vec<Fault> = missing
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
        faults.push(Fault::new(
            ErrorCode::InvalidRowFilter,
            format!("`where` filter of table {}", table.name),
            reason,
            "a condition on the row's columns (see docs/guides/row-filters.md)",
            "correct `where` in the table's [[tables]] entry",
        ));
    }
    if let Err(reason) = definition(table, Some(map)) {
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
fn check_disjoint(table: &TableSchema, columns: &[MappedColumn], chosen: &SelectedTable) -> Vec<Fault> {
    let name_of = |at: &usize| {
        let mapped = columns.iter().find(|mapped| mapped.at == *at);
        mapped.map_or(&table.columns[*at].name, |mapped| &mapped.name).to_lowercase()
    };
    let key: Vec<String> = table.key.iter().flat_map(|key| key.columns.iter().map(name_of)).collect();
    let is_loose = |column: &&String| !key.contains(column);
    let fault = |column: &String| {
        Fault::new(
            ErrorCode::TargetTableCollision,
            format!("table {} on the target", chosen.to),
            format!(
                "several source tables; the rows of {} are distinguished by `{column}`, but this column is not part of the \
                 table's key",
                table.name
            ),
            "a key column that distinguishes the source tables, because their rows could otherwise have the same key",
            "restrict the range of a key column with `where`. If you know that the keys never overlap, set merge = true in each \
             table's [[tables]] entry instead",
        )
    };
    chosen.apart.iter().filter(is_loose).map(fault).collect()
}

fn ordinal(table: &TableSchema, name: &str) -> Option<usize> {
    table.columns.iter().position(|column| is_same_name(&column.name, name))
}

fn column_names(table: &TableSchema) -> String {
    let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    format!("names from this list: {}", names.join(", "))
}

fn mapping_fault(table: &TableSchema, found: String, expected: &str) -> Fault {
    Fault::new(
        ErrorCode::InvalidColumnSelection,
        format!("columns of table {}", table.name),
        found,
        expected,
        "correct `columns` and `to.columns` in the table's [[tables]] entry",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::scope::selection::{NamePattern, Renaming, TablePattern, TableRule};
    use crate::core::table::schema::{Column, ColumnKind, TableName};

    fn table() -> TableSchema {
        let column = |name| Column::new(name, ColumnKind::INT);
        let columns = ["id", "total", "note"].map(column).into();
        TableSchema {
            definition: crate::core::table::schema::parsed(
                "CREATE TABLE `orders` (\n  `id` int NOT NULL,\n  `total` int,\n  `note` int,\n  PRIMARY KEY (`id`),\n  \
                         KEY `n` (`note`)\n) ENGINE=InnoDB",
            ),
            ..TableSchema::new(TableName::new("shop", "orders"), columns, 1)
        }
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
            crate::core::table::schema::parsed("CREATE TABLE `orders` (`amount` int, `id` int NOT NULL, PRIMARY KEY (`id`))")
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
