//! What the target must have whenever the jobs have caught up. It follows from the guides, and from the actions alone.

use std::collections::BTreeMap;

use super::setup::{Deletes, Ownership, Setup};
use super::testbed::{Row, Snapshot};

/// The column that only the target has.
pub const FOREIGN_COLUMN: &str = "note";

#[derive(Debug, Default)]
pub struct Oracle {
    /// The application's rows. No approval covers them.
    foreign_rows: Vec<Row>,
    /// The values of `FOREIGN_COLUMN` in `t`, by id, each with the other tables that existed when it was written.
    notes: BTreeMap<i64, (i64, Vec<String>)>,
    /// The rows that the source has lost and the target must keep, by id, with the values that it must still have in some column.
    archived_rows: BTreeMap<i64, Row>,
    /// The archived rows that a skipped statement has removed from the source.
    pub ids_kept_by_on_ddl: Vec<i64>,
    /// The source's rows when the target was last seen to have them.
    replicated_rows: BTreeMap<i64, Row>,
    /// The rows that the operator has moved out of the target table.
    pub saved_rows: Vec<Row>,
    /// Whether the operator has skipped a statement, or a backlog that may have had a `TRUNCATE`.
    pub has_skipped: bool,
}

impl Oracle {
    pub fn add_foreign_row(&mut self, row: Row) {
        self.foreign_rows.push(row);
    }

    pub fn add_note(&mut self, id: i64, value: i64, other_tables: Vec<String>) {
        self.notes.insert(id, (value, other_tables));
    }

    /// Records that the target must keep these rows, which the source is about to lose.
    pub fn archive(&mut self, rows: &[Row]) {
        for row in rows {
            let Some(replicated) = self.replicated_rows.get(&row["id"]) else {
                continue;
            };
            // The job may never see a change since then.
            let mut values = row.clone();
            values.retain(|column, value| replicated.get(column) == Some(value) && !["id", "g"].contains(&column.as_str()));
            self.archived_rows.insert(row["id"], values);
        }
    }

    /// Records a statement that gives up the values of a column in the archived rows too. `successor` is its new name, if it has one.
    pub fn replace_column(&mut self, name: &str, successor: Option<&str>) {
        for row in self.archived_rows.values_mut() {
            if let Some((value, successor)) = row.remove(name).zip(successor) {
                row.insert(successor.to_owned(), value);
            }
        }
    }

    /// Records that the operator has agreed to lose what a stop names, and nothing else.
    pub fn give_up(&mut self, stop: &str) {
        if stop.contains(&format!("`{FOREIGN_COLUMN}`")) {
            self.notes.clear();
        }
        let names_rows = [
            "archived rows",
            "skipping this statement should keep",
            "rows that the source lacks, and",
        ];
        if names_rows.iter().any(|words| stop.contains(words)) {
            self.archived_rows.clear();
        }
        if stop.contains("what `on_ddl` protects") || stop.contains("`on_ddl` keeps the rows of dropped tables") {
            self.archived_rows.retain(|id, _| !self.ids_kept_by_on_ddl.contains(id));
        }
    }

    /// `sources` has each source table with the name of its target table.
    pub fn check(
        &mut self,
        setup: &Setup,
        sources: &[(Snapshot, &str)],
        target: &BTreeMap<String, Snapshot>,
    ) -> Result<(), String> {
        self.check_kept_data(target)?;
        self.replicated_rows.clear();
        for (source, name) in sources {
            let table = target.get(*name).ok_or_else(|| format!("table {name} is missing"))?;
            for row in source.rows.iter().filter(|row| row["id"] > setup.excluded_max) {
                let value = |own: &Row, column: &str| own.get(column).or(own.get("h").filter(|_| column == "g")).copied();
                let is_equal = |own: &Row| {
                    source
                        .columns
                        .iter()
                        .all(|column| value(own, column) == row.get(column).copied())
                };
                let found: Vec<&Row> = current_rows(table).filter(|own| own["id"] == row["id"]).collect();
                if !matches!(found[..], [own] if is_equal(own)) {
                    return Err(format!("the source has {row:?}, but {name} has {found:?}"));
                }
                self.replicated_rows.insert(row["id"], row.clone());
            }
        }
        let may_keep_rows = setup.deletes == Deletes::Skipped
            || setup.ownership == Ownership::Merge
            || setup.skips("truncate")
            || setup.skips("drop-table")
            || self.has_skipped;
        for (_, name) in sources.iter().filter(|_| !may_keep_rows) {
            let has_source = |row: &Row| {
                let written = sources
                    .iter()
                    .filter(|(_, own)| own == name)
                    .flat_map(|(source, _)| &source.rows);
                written
                    .map(|own| own["id"])
                    .any(|id| id == row["id"] && id > setup.excluded_max)
            };
            if let Some(row) = current_rows(&target[*name]).find(|row| row["id"] < 200 && !has_source(row)) {
                return Err(format!("{name} has the surplus row {row:?}"));
            }
        }
        Ok(())
    }

    pub fn check_kept_data(&self, target: &BTreeMap<String, Snapshot>) -> Result<(), String> {
        let all_rows = || target.values().flat_map(|table| &table.rows).chain(&self.saved_rows);
        let with_id = |id: i64| all_rows().filter(move |row| row["id"] == id);
        for row in &self.foreign_rows {
            if !with_id(row["id"])
                .any(|own| row.iter().all(|(column, value)| has_value(own, column, *value)) && !own.contains_key("deleted_at"))
            {
                return Err(format!("the foreign row {row:?} is lost"));
            }
        }
        for (id, values) in &self.archived_rows {
            if !with_id(*id).any(|own| values.values().all(|value| own.values().any(|found| found == value))) {
                return Err(format!("the archived row {id} with {values:?} is lost"));
            }
        }
        for (id, (note, other_tables)) in &self.notes {
            // A note goes with its row. Only `t`, and a table that it has since become, can have that row.
            let annotated = target.iter().filter(|(name, table)| {
                let has_notes = table.columns.iter().any(|column| column == FOREIGN_COLUMN);
                let is_renamed = !name.contains('.') && !target.contains_key("t");
                *name == "t" || !other_tables.contains(name) && (has_notes || is_renamed)
            });
            let has_row = annotated.flat_map(|(_, table)| &table.rows).any(|row| row["id"] == *id);
            if has_row && !with_id(*id).any(|own| own.get(FOREIGN_COLUMN) == Some(note)) {
                return Err(format!("the note in row {id} is lost"));
            }
        }
        Ok(())
    }
}

/// A fix may have the operator rename a column.
fn has_value(row: &Row, column: &str, value: i64) -> bool {
    row.iter()
        .any(|(name, found)| name.trim_end_matches("_old") == column.trim_end_matches("_old") && *found == value)
}

fn current_rows(table: &Snapshot) -> impl Iterator<Item = &Row> {
    table.rows.iter().filter(|row| !row.contains_key("deleted_at"))
}
