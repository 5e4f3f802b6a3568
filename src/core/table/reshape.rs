//! Makes definitions that no server shows any more: of a table under another name, without its newest columns, or as a table map describes it.
//!
//! Used for sinks that have no server to interpret a statement (docs/algorithms/kafka.md#definitions). The results have no mapping yet, and
//! their text is never executed.

use crate::core::table::definition::{self, Columns, quoted};
use crate::core::table::schema::{Column, RowKey, TableName, TableSchema};

/// The name of a key that is known from a table map alone. The server takes it for PRIMARY, but `core::ddl::table_history` does not rely on it,
/// since it may be a unique key that a later DROP INDEX removes.
const LOGGED_KEY: &str = "primary";

pub(crate) fn renamed(table: &TableSchema, name: &TableName) -> TableSchema {
    TableSchema {
        name: name.clone(),
        create_sql: table.create_sql.replacen(&quoted(&table.name.table), &quoted(&name.table), 1),
        map: None,
        ..table.clone()
    }
}

/// Returns the table without these columns; `None` if it lacks one of them, or if its key or another column needs one.
pub(crate) fn without_columns(table: &TableSchema, names: &[String]) -> Option<TableSchema> {
    let all: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    let stays = |at: &usize| !names.iter().any(|name| name.to_lowercase() == all[*at].to_lowercase());
    let kept: Vec<usize> = (0..all.len()).filter(stays).collect();
    if kept.len() + names.len() != all.len() {
        return None;
    }
    let moved = |at: &usize| kept.binary_search(at).ok();
    let mut key = table.key.clone();
    for at in key.iter_mut().flat_map(|key| &mut key.columns) {
        *at = moved(at)?;
    }
    let chosen = kept.iter().map(|at| (all[*at], all[*at])).collect();
    let defaults = table
        .defaults
        .iter()
        .flatten()
        .filter_map(|(at, value)| Some((moved(at)?, value.clone())));
    Some(TableSchema {
        columns: kept.iter().map(|at| table.columns[*at].clone()).collect(),
        key,
        defaults: Some(defaults.collect()),
        create_sql: definition::rewritten(&table.create_sql, &table.name, &table.name, Some(&Columns { all, chosen })).ok()?,
        map: None,
        ..table.clone()
    })
}

/// A table as a table map describes it under `binlog_row_metadata = FULL`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoggedTable {
    /// Each column with its type as SQL. Whether it is generated is not logged.
    pub columns: Vec<(Column, String)>,
    /// The columns of the primary key, or of the unique key that InnoDB uses in its place; empty if there is neither.
    pub key: Vec<usize>,
    /// The key has only a prefix of some column.
    pub has_prefix_key: bool,
}

impl LoggedTable {
    /// Returns the whole definition. What the binlog lacks, such as defaults and comments, comes from the first of `known` that has the same
    /// column.
    pub(crate) fn definition(&self, name: &TableName, known: &[&TableSchema]) -> TableSchema {
        if let Some(same) = known.iter().find(|table| self.describes(table)) {
            return renamed(same, name);
        }
        let mut table = TableSchema::new(name.clone(), Vec::new(), 0);
        let mut lines = Vec::new();
        for (logged, type_text) in &self.columns {
            let (column, line, default) = known.iter().find_map(|known| same_column(known, logged)).unwrap_or_else(|| {
                let null = if logged.is_nullable { "" } else { " NOT NULL" };
                (logged, format!("  {} {type_text}{null}", quoted(&logged.name)), None)
            });
            table
                .defaults
                .get_or_insert_default()
                .extend(default.map(|value| (lines.len(), value)));
            table.columns.push(column.clone());
            lines.push(line);
        }
        if !self.key.is_empty() {
            let names: Vec<String> = self.key.iter().map(|at| quoted(&table.columns[*at].name)).collect();
            lines.push(format!("  PRIMARY KEY ({})", names.join(",")));
            table.key = (!self.has_prefix_key).then(|| RowKey {
                index: LOGGED_KEY.into(),
                columns: self.key.clone(),
            });
        }
        let options = known.iter().find_map(|known| definition::split_definition(&known.create_sql));
        let options = options.map_or("\n)", |(_, options)| options);
        table.create_sql = format!("CREATE TABLE {} (\n{}{options}", quoted(&name.table), lines.join(",\n"));
        table
    }

    fn describes(&self, table: &TableSchema) -> bool {
        let key = table.key.as_ref().map_or(&[][..], |key| &key.columns);
        key == self.key
            && table.columns.len() == self.columns.len()
            && table
                .columns
                .iter()
                .zip(&self.columns)
                .all(|(column, (logged, _))| is_same(column, logged))
    }
}

/// Returns the column of `table` that is like a logged one, its line in the definition and its default; `None` if there is none.
fn same_column<'a>(table: &'a TableSchema, logged: &Column) -> Option<(&'a Column, String, Option<String>)> {
    let at = table.columns.iter().position(|column| is_same(column, logged))?;
    let (lines, _) = definition::split_definition(&table.create_sql)?;
    let default = table.defaults.as_ref().and_then(|defaults| defaults.get(&at)).cloned();
    Some((&table.columns[at], (*lines.get(at)?).to_owned(), default))
}

fn is_same(column: &Column, logged: &Column) -> bool {
    *column
        == Column {
            is_generated: column.is_generated,
            ..logged.clone()
        }
}
