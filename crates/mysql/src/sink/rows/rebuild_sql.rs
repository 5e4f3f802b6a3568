//! The statements that copy rows from a live table into its rebuilt table (docs/algorithms/ddl.md#rebuild).
//!
//! Each copy first deletes what it is about to insert, so it can be repeated.

use std::collections::HashSet;
use std::sync::Arc;

use itertools::Itertools;
use peer_replication::apply::TableEffect;
use peer_schema::quote;
use peer_schema::row::key::key_of;
use peer_schema::row::{Change, Row, RowError};
use peer_schema::table::target_table::rebuilt_name;

use crate::error::Error;
use crate::sink::rows::statement::{ANY_COUNT, CheckedStatement, StatementLimits, TableSql};
use crate::sink::rows::statement_template::{by_key, on_index};
use crate::sink::start_over::{StartOver, WriteHalt};
use crate::source::chunks::chunk_reader::KeyRange;
use crate::source::chunks::key_range;

#[derive(Debug)]
pub(crate) struct RebuildSql {
    live: Arc<TableSql>,
    /// The two statements, each up to the table that it searches.
    verbs: [String; 2],
}

impl RebuildSql {
    pub(crate) fn new(live: Arc<TableSql>, columns: &[String]) -> Self {
        let rebuilt = quote::table(&rebuilt_name(live.name()));
        let columns = columns.iter().map(|name| quote::identifier(name)).join(",");
        let verbs = [
            format!("DELETE FROM {rebuilt} USING {rebuilt}"),
            format!(
                "INSERT INTO {rebuilt} ({columns}) SELECT {columns} FROM {}",
                live.quoted_name()
            ),
        ];
        Self { live, verbs }
    }

    /// Returns the statements that copy a range of keys.
    pub(crate) fn range(&self, range: &KeyRange) -> Result<[String; 2], Error> {
        let table = &self.live.table().schema;
        let key = table.key.as_ref().ok_or_else(|| self.live.bad_row("no key".into()))?;
        let condition = key_range::condition(table, key, range.low.as_ref(), range.high.as_ref())?;
        Ok(self
            .verbs
            .each_ref()
            .map(|verb| format!("{} {condition}", on_index(table, verb))))
    }

    /// Returns the statements that copy the rows of `effect`. They must follow its own statements, in the same transaction.
    pub(crate) fn effect(&self, effect: &TableEffect, limits: StatementLimits) -> Result<Vec<CheckedStatement>, WriteHalt> {
        let rows = self
            .changed_keys(effect)
            .map_err(|error| self.live.bad_row(error.to_string()))?;
        let table = &self.live.table().schema;
        let key = table.key.iter().flat_map(|key| &key.columns);
        // No comparison finds a row with such a key, and the statements below have no row count that would reveal it.
        for row in rows.iter().filter(|_| self.live.flavor().rejects_legacy_values()) {
            let values = self.live.split(row)?;
            let is_legacy = |at: &usize| values[*at].is_some_and(|value| table.columns[*at].is_legacy_value(value));
            if key.clone().any(is_legacy) {
                return Err(StartOver::RebuildFailed(table.name.clone()).into());
            }
        }
        let key_list = key.map(|at| self.live.quoted_column(*at)).join(",");
        let mut statements = Vec::new();
        for verb in &self.verbs {
            let template = by_key(table, "rebuild", verb, &key_list);
            statements.extend(self.live.rows(rows.iter(), limits, &template)?);
        }
        for statement in &mut statements {
            statement.expected = ANY_COUNT;
        }
        Ok(statements)
    }

    /// Returns one row for each old or new key of the effect.
    fn changed_keys(&self, effect: &TableEffect) -> Result<Vec<Row>, RowError> {
        let table = self.live.table();
        let updated = effect.updates.iter().map(|(before, _)| before);
        let partial = effect.partials.iter().map(|(before, _)| &before.row);
        let folded = effect.deletes.iter().chain(updated).chain(partial).chain(&effect.inserts);
        let mut rows: Vec<Row> = folded.cloned().collect();
        for change in &effect.in_order {
            match change.plain() {
                Change::Partial {
                    before,
                    after: Some(after),
                    ..
                } => rows.extend([before.row.clone(), after.overlay(&before.row, &table.layout)?]),
                whole => rows.extend(whole.rows().cloned()),
            }
        }
        let mut keys = HashSet::new();
        let mut distinct = Vec::new();
        for row in rows {
            if keys.insert(key_of(&table.schema, &table.layout, &row)?) {
                distinct.push(row);
            }
        }
        Ok(distinct)
    }
}
