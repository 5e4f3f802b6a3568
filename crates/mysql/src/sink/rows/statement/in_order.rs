//! Changes that run one by one, in source order: changes to keyless tables, changes with partial images, and changes that
//! cascade.
//!
//! This is the part of `statement` for changes that are not folded. A row is found by its key, or by all of its known columns.
//! Partial JSON updates are converted to calls of the JSON functions that produced them on the source: JSON_REPLACE, JSON_INSERT
//! or JSON_ARRAY_INSERT, and JSON_REMOVE. If the target stores JSON as text, they are applied to the before image instead,
//! because its functions would not produce the text that MySQL prints.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;

use itertools::Itertools;
use peer_replication::apply::{RowCheck, TableEffect};
use peer_schema::definition::TableDefinition;
use peer_schema::json::diff::{self, JsonOperation};
use peer_schema::quote;
use peer_schema::row::image::{JSON_CHANGES, PartialRow};
use peer_schema::row::{Change, Row, ValueError};
use peer_schema::sql::name::is_same_name;
use peer_schema::table::ColumnKind;

use crate::error::Error;
use crate::sink::rows::literal;
use crate::sink::rows::statement::{ANY_COUNT, CheckedStatement, TableSql};
use crate::sink::rows::statement_template::with_ignore;

impl TableSql {
    /// Appends the statements for one change, without its cascade.
    pub(crate) fn in_order(&self, change: &Change, check: RowCheck, statements: &mut Vec<CheckedStatement>) -> Result<(), Error> {
        match change {
            Change::Insert { after, .. } => statements.push(self.insert_one(after)?),
            Change::Delete { before, .. } => statements.push(self.delete_one(before, &self.row_condition(before, check)?)?),
            Change::Update { before, after, .. } if self.may_look_unchanged(before, after)? => {
                statements.push(self.delete_one(before, &self.row_condition(before, check)?)?);
                statements.push(self.insert_one(after)?);
            }
            Change::Update { before, after, .. } => {
                if self.tuple(before, &self.written)? != self.tuple(after, &self.written)? {
                    statements.push(self.overwrite(before, after, check)?);
                }
            }
            Change::Cascade(change) => self.in_order(change, check, statements)?,
            Change::Partial { before, after, .. } => self.partial(before, after.as_ref(), check, statements)?,
        }
        Ok(())
    }

    /// Applies a change with partial images. Deletes the row if there is no after image, and otherwise sets the columns in the
    /// after image.
    pub(crate) fn partial(
        &self,
        before: &PartialRow,
        after: Option<&PartialRow>,
        check: RowCheck,
        statements: &mut Vec<CheckedStatement>,
    ) -> Result<(), Error> {
        let row = self.image_condition(before, check)?;
        let Some(after) = after else {
            statements.push(self.delete_one(&before.row, &row)?);
            return Ok(());
        };
        let set = self.known_assignments(before, after)?;
        if !set.is_empty() {
            let mut update = self.update_one(&before.row, &row, &set, &after.row)?;
            if after.has_extra_columns(&self.table.layout) && !self.changes_json(before, after)? {
                update.expected = ANY_COUNT;
            }
            statements.push(update);
        }
        Ok(())
    }

    /// Appends the statements for a folded change. A full after image is written as a delete and an insert, because it may
    /// equal the old row, and an UPDATE would then report no affected row.
    pub(crate) fn folded(
        &self,
        before: &PartialRow,
        after: Option<&PartialRow>,
        check: RowCheck,
        statements: &mut Vec<CheckedStatement>,
    ) -> Result<(), Error> {
        match after {
            Some(after) if (0..self.quoted.len()).all(|at| after.has(at)) => {
                self.partial(before, None, check, statements)?;
                statements.push(self.insert_one(&after.row)?);
                Ok(())
            }
            after => self.partial(before, after, check, statements),
        }
    }

    /// Sets every column of one row.
    pub(crate) fn overwrite(&self, before: &Row, after: &Row, check: RowCheck) -> Result<CheckedStatement, Error> {
        let set = self.assignments(after)?;
        let row = self.row_condition(before, check)?;
        self.update_one(before, &row, &set, after)
    }

    /// Returns the statement that compares a row with the before image of a change. `None` for an insert, and for a keyless
    /// table, where the change itself already matches the row on all columns.
    pub(crate) fn check_image(&self, change: &Change) -> Result<Option<CheckedStatement>, Error> {
        let Some(before) = change.images().0.filter(|_| self.table.schema.key.is_some()) else {
            return Ok(None);
        };
        let condition = match change.plain() {
            Change::Partial { before, .. } => self.image_condition(before, RowCheck::Image)?,
            _ => self.row_condition(before, RowCheck::Image)?,
        };
        Ok(Some(self.require(&[condition], "lock")))
    }

    fn insert_one(&self, after: &Row) -> Result<CheckedStatement, Error> {
        let empty_enums = self.empty_enums(after)?;
        let head = with_ignore(&self.insert.head, empty_enums > 0);
        let insert = self.single_row(format!("{head}{}", self.tuple(after, &self.written)?), "insert", after)?;
        Ok(CheckedStatement { empty_enums, ..insert })
    }

    fn delete_one(&self, before: &Row, condition: &str) -> Result<CheckedStatement, Error> {
        let sql = format!("DELETE FROM {} WHERE {condition} LIMIT 1", self.name);
        self.single_row(sql, "delete", before)
    }

    fn update_one(&self, before: &Row, condition: &str, set: &str, after: &Row) -> Result<CheckedStatement, Error> {
        let empty_enums = self.empty_enums(after)?;
        let verb = with_ignore("UPDATE", empty_enums > 0);
        let sql = format!("{verb} {} SET {set} WHERE {condition} LIMIT 1", self.name);
        let update = self.single_row(sql, "update", before)?;
        Ok(CheckedStatement { empty_enums, ..update })
    }

    fn single_row(&self, sql: String, operation: &'static str, row: &Row) -> Result<CheckedStatement, Error> {
        Ok(CheckedStatement {
            sql,
            expected: 1,
            table: Arc::clone(&self.table),
            operation,
            key: Some(self.key_text(row)?),
            empty_enums: 0,
            row_limit: None,
            cascade: None,
        })
    }

    /// The condition that finds a row.
    fn row_condition(&self, row: &Row, check: RowCheck) -> Result<String, Error> {
        match (self.table.schema.key.is_some(), check) {
            (true, RowCheck::Key) => self.key_condition(row),
            (true, RowCheck::Image) => Ok(format!("{} AND {}", self.key_condition(row)?, self.exact_condition(row)?)),
            (false, _) => self.exact_condition(row),
        }
    }

    /// Returns the condition that finds a row by its known columns.
    pub(crate) fn image_condition(&self, image: &PartialRow, check: RowCheck) -> Result<String, Error> {
        if self.table.schema.key.is_none() || check == RowCheck::Key {
            return self.row_condition(&image.row, check);
        }
        let mut condition = self.key_condition(&image.row)?;
        let known: Vec<usize> = self.compared().filter(|at| image.has(*at)).collect();
        let push = |sql: &mut String, at: usize, raw: Option<&[u8]>| {
            sql.push_str(" AND ");
            self.push_exact_match(sql, at, raw)
        };
        self.write_columns(&image.row, &known, "", &mut condition, push)?;
        Ok(condition)
    }

    /// Returns the assignments for the known columns. Unknown TIMESTAMP and DATETIME columns are assigned to themselves, so that
    /// `ON UPDATE CURRENT_TIMESTAMP` does not change them. The result is empty if no writable column is known.
    fn known_assignments(&self, before: &PartialRow, after: &PartialRow) -> Result<String, Error> {
        let mut set = String::new();
        let mut kept = String::new();
        let values = self.split(&after.row)?;
        for at in self.written.iter().copied() {
            let name = &self.quoted[at];
            let column = &self.table.schema.columns[at];
            if !after.has(at) {
                if matches!(column.kind, ColumnKind::Timestamp { .. } | ColumnKind::DateTime { .. }) {
                    let _ = write!(kept, ", {name} = {name}");
                }
                continue;
            }
            let separator = if set.is_empty() { "" } else { ", " };
            let _ = write!(set, "{separator}{name} = ");
            let pushed = match values[at] {
                Some([JSON_CHANGES, changes @ ..]) if self.is_json_text(at) => {
                    let document = self.split(&before.row)?[at].filter(|_| before.has(at));
                    let document = document.ok_or_else(|| self.missing_document(at))?;
                    diff::apply(document, changes).and_then(|document| self.push_literal(&mut set, at, Some(&document)))
                }
                Some([JSON_CHANGES, changes @ ..]) if matches!(column.kind, ColumnKind::Json) => {
                    self.push_json_changes(&mut set, at, changes)
                }
                value => self.push_literal(&mut set, at, value),
            };
            pushed.map_err(|error| self.bad_row(format!("column {name}: {error}")))?;
        }
        if !set.is_empty() {
            set.push_str(&kept);
        }
        Ok(set)
    }

    fn missing_document(&self, at: usize) -> Error {
        Error::unsuitable(
            format!("column {} of table {}", self.quoted[at], self.name()),
            "a partial JSON update whose row image lacks the old document",
            format!("the whole document, because {} stores JSON as text", self.flavor),
            "set binlog_row_value_options = '' on the source, skip the transaction with `peer skip`, and resynchronize the table",
        )
    }

    /// Appends partial JSON updates as nested function calls, such as `JSON_REMOVE(JSON_REPLACE(j, '$.a', 1), '$.b')`.
    fn push_json_changes(&self, sql: &mut String, at: usize, changes: &[u8]) -> Result<(), ValueError> {
        let diffs = diff::read(changes)?;
        for diff in diffs.iter().rev() {
            sql.push_str(match diff.operation {
                JsonOperation::Replace => "JSON_REPLACE(",
                JsonOperation::Insert if diff.is_element() => "JSON_ARRAY_INSERT(",
                JsonOperation::Insert => "JSON_INSERT(",
                JsonOperation::Remove => "JSON_REMOVE(",
            });
        }
        sql.push_str(&self.quoted[at]);
        for diff in &diffs {
            let _ = write!(sql, ", {}", quote::text(diff.path));
            if diff.operation != JsonOperation::Remove {
                sql.push_str(", ");
                literal::push(sql, &self.table.schema.columns[at], Some(diff.value))?;
            }
            sql.push(')');
        }
        Ok(())
    }
}

/// Keeps the values of columns that only the target has (docs/algorithms/fenced-commit.md#updates).
///
/// Some updates are written as a delete and an insert, which would reset such columns. An operator can add one at any time, so those
/// statements are preceded by a check. If it fails, the changes are applied one by one, in place.
impl TableSql {
    /// Whether an effect may swap unique values, so that both SQL and row events delete and reinsert its rows.
    pub(crate) fn has_swaps(&self, effect: &TableEffect) -> Result<bool, Error> {
        Ok(matches!(self.without_swaps(effect)?, Cow::Owned(_)))
    }

    /// Returns the first update of an effect that SQL writes as a delete and an insert, because the server might see no change.
    pub(crate) fn reinserted_row(&self, effect: &TableEffect) -> Result<Option<Change>, Error> {
        let table = effect.table;
        let ordered = effect.in_order.iter().filter_map(|change| match change.plain() {
            Change::Update { before, after, .. } => Some((before, after)),
            _ => None,
        });
        for (before, after) in effect.updates.iter().map(|(before, after)| (before, after)).chain(ordered) {
            if self.may_look_unchanged(before, after)? {
                return Ok(Some(Change::Update {
                    table,
                    before: before.clone(),
                    after: after.clone(),
                }));
            }
        }
        let mut partials = effect.partials.iter();
        let whole = partials.find(|(_, after)| {
            after
                .as_ref()
                .is_some_and(|after| (0..self.quoted.len()).all(|at| after.has(at)))
        });
        Ok(whole.cloned().map(|(before, after)| Change::Partial { table, before, after }))
    }

    /// Returns a statement that fails its row count check if the table has more columns than the job knows.
    pub(crate) fn forbid_foreign_columns(&self) -> CheckedStatement {
        let sql = format!(
            "SELECT COUNT(*) INTO @peer_rows FROM information_schema.columns WHERE {} HAVING COUNT(*) <= {}",
            quote::table_condition(self.name()),
            self.quoted.len()
        );
        CheckedStatement::new(sql, 1, &self.table, "column check")
    }

    /// Returns the statements that apply a result of `reinserted_row` with an `UPDATE`. `store_json` must follow.
    pub(crate) fn update_in_place(&self, change: &Change, check: RowCheck) -> Result<Vec<CheckedStatement>, Error> {
        let mut updates = Vec::new();
        let row = match change {
            Change::Update { before, after, .. } => {
                updates.push(self.overwrite(before, after, check)?);
                self.row_condition(before, check)?
            }
            Change::Partial { before, after, .. } => {
                self.partial(before, after.as_ref(), check, &mut updates)?;
                self.image_condition(before, check)?
            }
            _ => unreachable!("only updates are reinserted"),
        };
        if self.table.schema.key.is_none() {
            return Ok(updates);
        }
        let uncounted = updates.into_iter().map(|update| CheckedStatement {
            expected: ANY_COUNT,
            ..update
        });
        Ok([self.require(&[row], "lock")].into_iter().chain(uncounted).collect())
    }

    /// Whether an update gives a document a new value, which the server may consider equal to the old one.
    fn changes_json(&self, before: &PartialRow, after: &PartialRow) -> Result<bool, Error> {
        let old = self.split(&before.row)?;
        let new = self.split(&after.row)?;
        let is_changed = |at: &usize| {
            self.table.layout.is_json(*at) && after.has(*at) && new[*at] != Some(&[JSON_CHANGES]) && new[*at] != old[*at]
        };
        Ok(self.has_comparable_json() && self.written.iter().any(is_changed))
    }

    /// Whether the table can have a value that `store_json` must write.
    pub(crate) fn has_comparable_json(&self) -> bool {
        self.has_json && self.flavor.has_json_type() && self.table.schema.key.is_some()
    }

    /// Returns the statement that stores the JSON documents of `after` in the row with the key of `keyed`, even if the server
    /// considers them equal to the old ones. `current` is the table's real definition.
    pub(crate) fn store_json(&self, current: &TableDefinition, keyed: &Row, after: &Row) -> Result<String, Error> {
        let values = self.split(after)?;
        let names = current
            .columns
            .iter()
            .filter(|column| column.generated.is_none())
            .map(|column| &column.name);
        let value = |name: &String| {
            let at = self.table.schema.columns.iter().position(|own| is_same_name(&own.name, name));
            match at
                .filter(|at| self.table.layout.is_json(*at))
                .and_then(|at| Some((at, values[at]?)))
            {
                None => Ok(quote::identifier(name)),
                Some((at, [JSON_CHANGES, changes @ ..])) => {
                    let mut sql = String::new();
                    self.push_json_changes(&mut sql, at, changes)
                        .map_err(|error| self.bad_row(error.to_string()))?;
                    Ok(sql)
                }
                Some((at, _)) => self.tuple(after, &[at]),
            }
        };
        Ok(format!(
            "REPLACE INTO {table} ({}) SELECT {} FROM {table} WHERE {}",
            names.clone().map(|name| quote::identifier(name)).join(","),
            names.map(value).collect::<Result<Vec<_>, _>>()?.join(","),
            self.key_condition(keyed)?,
            table = self.name,
        ))
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::apply::GroupTable;
    use peer_schema::fixtures::table_of;
    use peer_schema::row::RowLayout;
    use peer_schema::table::{SchemaId, TargetTable};

    use super::*;

    /// `c0 TINYINT KEY, c1 JSON, c2 DATETIME`.
    fn table() -> TargetTable {
        let int = ColumnKind::TINYINT_UNSIGNED;
        table_of(vec![int, ColumnKind::Json, ColumnKind::DateTime { fsp: 0 }], 1).into()
    }

    fn sql(before: [Option<&[u8]>; 3], present: u8, after: Option<[Option<&[u8]>; 3]>) -> Vec<String> {
        let layout = RowLayout::new(&table());
        let image = |present: u8, values: [Option<&[u8]>; 3]| PartialRow {
            row: layout.build(&values).unwrap(),
            present: vec![present].into(),
        };
        let change = Change::Partial {
            table: SchemaId(0),
            before: image(1, before),
            after: after.map(|after| image(present, after)),
        };
        let mut statements = Vec::new();
        TableSql::new(Arc::new(GroupTable::new(table())))
            .in_order(&change, RowCheck::Key, &mut statements)
            .unwrap();
        statements.into_iter().map(|statement| statement.sql).collect()
    }

    #[test]
    fn partial_update_sets_only_known_columns() {
        let deleted = sql([Some(&[9]), None, None], 0, None);
        assert_eq!(deleted, ["DELETE FROM `s`.`t` WHERE (`c0` = 9) LIMIT 1"]);
        let moved = sql([Some(&[9]), None, None], 0b001, Some([Some(&[8]), None, None]));
        assert_eq!(moved, ["UPDATE `s`.`t` SET `c0` = 8, `c2` = `c2` WHERE (`c0` = 9) LIMIT 1"]);
        assert!(sql([Some(&[9]), None, None], 0, Some([None, None, None])).is_empty());
    }

    #[test]
    fn json_diffs_apply_in_order() {
        let list = [
            &[JSON_CHANGES][..],
            &[2, 3],
            b"$.a",
            &[1, 4],
            b"$[0]",
            &[2, 4, 1],
            &[0, 3],
            b"$.b",
            &[2, 4, 2],
        ]
        .concat();
        let found = sql([Some(&[9]), None, None], 0b010, Some([None, Some(&list), None]));
        let expected = "UPDATE `s`.`t` SET `c1` = JSON_REPLACE(JSON_ARRAY_INSERT(JSON_REMOVE(`c1`, '$.a'), '$[0]', \
                        CAST('true' AS JSON)), '$.b', CAST('false' AS JSON)), `c2` = `c2` WHERE (`c0` = 9) LIMIT 1";
        assert_eq!(found, [expected]);
    }
}
