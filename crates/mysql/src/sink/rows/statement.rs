//! Converts net effects into multi-row SQL statements, each with its expected number of affected rows
//! (docs/algorithms/fenced-commit.md#counts).
//!
//! Used by `target_tables` for a folded group, and for the rows of a chunk. Inserts and updates never share a statement, because
//! the affected-row count could not distinguish a missing row from an inserted row. Deletes force the key's index, because the
//! optimizer would choose a table scan when statistics are stale after a bulk load. Generated columns are never written.

use std::borrow::Cow;
use std::sync::Arc;

use peer_replication::apply::cascade::CascadeKeys;
use peer_replication::apply::{GroupTable, KEYLESS_ROWS_MAX, RowCheck, TableEffect};
use peer_schema::json::stored_text;
use peer_schema::quote;
use peer_schema::row::{Change, Row, ValueError};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnKind, ColumnRole};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::sink::rows::statement_template::{RowSyntax, StatementTemplate, delete_template, lock_template, with_ignore};
use crate::sink::rows::{json_literal, literal, text_literal};

mod in_order;

/// Maximum rows per statement. In measurements, a higher limit did not speed up the copy, and ordinary rows reach the byte limit
/// first.
pub const STATEMENT_ROWS_MAX: usize = 5_000;

/// Maximum number of row conditions that one statement joins with `OR`. The server tests every row that it finds against every
/// condition, so the cost is quadratic: 5,000 conditions took a second.
pub(crate) const DISJUNCTS_MAX: usize = 100;

/// ENUM error values after which a statement takes no more rows. The protocol counts at most 65,535 warnings.
const EMPTY_ENUMS_MAX: usize = 1_000;
/// Maximum literals in a statement with IGNORE whose character set may be deprecated. Each raises a warning, which is recognized as
/// harmless only if the baseline's `max_error_count` lets the server list it.
const DEPRECATED_LITERALS_MAX: usize = 60;
/// Accepts any number of affected rows.
pub(crate) const ANY_COUNT: u64 = u64::MAX;

#[derive(Clone, Copy, Debug)]
pub struct StatementLimits {
    pub rows: usize,
    /// Maximum bytes of a statement, which may be exceeded by one row.
    pub bytes: usize,
}

impl StatementLimits {
    /// Returns limits of one row per statement, used to find the row at which a group failed.
    #[must_use]
    pub(crate) fn row_by_row(self) -> Self {
        Self { rows: 1, ..self }
    }
}

#[derive(Clone, Debug)]
pub struct CheckedStatement {
    pub sql: String,
    /// The expected number of affected rows, or `ANY_COUNT`.
    pub expected: u64,
    /// The table that the statement applies to.
    pub table: Arc<GroupTable>,
    /// `delete`, `update` or `insert`, for error texts.
    pub operation: &'static str,
    /// The row's key, if the statement affects exactly one row.
    pub key: Option<String>,
    /// The number of ENUM error values that the statement stores. If there are any, it has IGNORE, and raises one warning for each.
    /// Any further warning, except about deprecated syntax, is an error that IGNORE has hidden.
    pub empty_enums: usize,
    /// If set, the statement has this LIMIT, and must be repeated until it affects fewer rows.
    pub(crate) row_limit: Option<u64>,
    /// If set, this entry has no SQL of its own. It announces a cascade, whose statements depend on the rows that it finds.
    pub(crate) cascade: Option<Arc<CascadingChanges>>,
}

/// One update, or several deletes from one table, whose cascade must be repeated.
#[derive(Debug)]
pub(crate) struct CascadingChanges {
    keys: Arc<CascadeKeys>,
    changes: Vec<Change>,
    statements: usize,
}

impl CascadingChanges {
    pub(super) fn keys(&self) -> &CascadeKeys {
        &self.keys
    }

    pub(super) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns how many of the following statements write the changes themselves.
    pub(super) fn statements(&self) -> usize {
        self.statements
    }
}

impl CheckedStatement {
    /// Creates the entry that precedes the `statements` that write these changes.
    pub(crate) fn cascade(table: &Arc<GroupTable>, keys: Arc<CascadeKeys>, changes: Vec<Change>, statements: usize) -> Self {
        Self {
            cascade: Some(Arc::new(CascadingChanges {
                keys,
                changes,
                statements,
            })),
            ..Self::new(String::new(), ANY_COUNT, table, "cascade")
        }
    }

    /// Creates a statement that affects any number of rows, at most `row_limit` of them at a time.
    pub(super) fn repeated(sql: String, row_limit: u64, table: &Arc<GroupTable>, operation: &'static str) -> Self {
        Self {
            row_limit: Some(row_limit),
            ..Self::new(sql, ANY_COUNT, table, operation)
        }
    }

    /// Creates a statement that is not attributed to a single row.
    pub(crate) fn new(sql: String, expected: u64, table: &Arc<GroupTable>, operation: &'static str) -> Self {
        Self {
            sql,
            expected,
            table: Arc::clone(table),
            operation,
            key: None,
            empty_enums: 0,
            row_limit: None,
            cascade: None,
        }
    }
}

/// Builds the statements of one table. Created once for each table definition.
#[derive(Clone, Debug)]
pub struct TableSql {
    table: Arc<GroupTable>,
    name: String,
    quoted: Vec<String>,
    /// Indexes of the columns that are written; the server computes the others.
    written: Vec<usize>,
    delete: StatementTemplate,
    lock_keys: StatementTemplate,
    lock_images: StatementTemplate,
    insert: StatementTemplate,
    update: StatementTemplate,
    has_json: bool,
    enums: Vec<usize>,
    flavor: Flavor,
}

impl TableSql {
    pub fn new(table: Arc<GroupTable>) -> Self {
        let schema = &table.schema;
        let name = quote::table(&schema.name);
        let quoted: Vec<String> = schema.columns.iter().map(|column| quote::identifier(&column.name)).collect();
        let written: Vec<usize> = (0..quoted.len()).filter(|at| !schema.columns[*at].is_generated).collect();
        let list = |columns: &[usize]| {
            let names = columns.iter().map(|at| quoted[*at].clone());
            names.collect::<Vec<_>>().join(",")
        };
        let key_columns = schema.key.as_ref().map_or(&[][..], |key| &key.columns);
        // Temporal columns in the key must be assigned even though the key does not change. Otherwise `ON UPDATE
        // CURRENT_TIMESTAMP` would overwrite them.
        let is_moment = |at: &usize| {
            matches!(
                schema.columns[*at].kind,
                ColumnKind::Timestamp { .. } | ColumnKind::DateTime { .. }
            )
        };
        let assignments = written.iter().filter(|at| !key_columns.contains(at) || is_moment(at));
        // Use `VALUES(column)`, which all servers support. A row alias would require 8.0.19 or later.
        let assignments: Vec<String> = assignments.map(|at| format!("{0}=VALUES({0})", quoted[*at])).collect();
        let head = format!("INSERT INTO {name} ({}) VALUES ", list(&written));
        let insert = StatementTemplate {
            operation: "insert",
            head,
            separator: ",",
            tail: String::new(),
            count: 1,
            row: RowSyntax::Whole,
        };
        let update = StatementTemplate {
            operation: "update",
            tail: format!(" ON DUPLICATE KEY UPDATE {}", assignments.join(",")),
            count: 2,
            ..insert.clone()
        };
        let has_json = schema.columns.iter().any(|column| matches!(column.kind, ColumnKind::Json));
        let is_enum = |at: &usize| matches!(schema.columns[*at].kind, ColumnKind::Enum { .. });
        Self {
            delete: delete_template(schema, &name, &list(key_columns)),
            lock_keys: lock_template(schema, &name, &list(key_columns), RowCheck::Key),
            lock_images: lock_template(schema, &name, &list(key_columns), RowCheck::Image),
            insert,
            update,
            has_json,
            flavor: Flavor::default(),
            enums: written.iter().copied().filter(is_enum).collect(),
            name,
            quoted,
            written,
            table,
        }
    }

    /// Adapts the statements to a server other than MySQL 8.0.
    #[must_use]
    pub(crate) fn on_server(self, flavor: Flavor) -> Self {
        Self { flavor, ..self }
    }

    pub(super) fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Whether this is a JSON column that the server stores as text.
    pub(super) fn is_json_text(&self, at: usize) -> bool {
        self.table.layout.is_json(at) && !self.flavor.has_json_type()
    }

    /// Appends the literal for a value of a column.
    fn push_literal(&self, sql: &mut String, at: usize, raw: Option<&[u8]>) -> Result<(), ValueError> {
        match raw {
            Some(raw) if self.is_json_text(at) => {
                text_literal::push_text(sql, Some("utf8mb4"), stored_text::of(raw)?.as_bytes());
                Ok(())
            }
            _ => literal::push(sql, &self.table.schema.columns[at], raw),
        }
    }

    /// Appends a condition that holds for exactly this value of a column.
    pub(super) fn push_exact_match(&self, sql: &mut String, at: usize, raw: Option<&[u8]>) -> Result<(), ValueError> {
        literal::push_exact_match(sql, &self.table.schema.columns[at], &self.quoted[at], raw, self.flavor)
    }

    pub(crate) fn name(&self) -> &TableName {
        &self.table.schema.name
    }

    /// Returns the table with its row layout.
    pub(crate) fn table(&self) -> &Arc<GroupTable> {
        &self.table
    }

    pub(crate) fn has_key(&self) -> bool {
        self.table.schema.key.is_some()
    }

    pub(crate) fn quoted_name(&self) -> &str {
        &self.name
    }

    /// Returns the indexes of the columns that are written; the server computes the others.
    pub(crate) fn written(&self) -> &[usize] {
        &self.written
    }

    /// Returns the indexes of the written columns whose values a before image has.
    fn compared(&self) -> impl Iterator<Item = usize> {
        self.written.iter().copied().filter(|at| self.table.schema.is_compared(*at))
    }

    /// Returns the condition for a row that has the key of `row` and is marked as deleted; `None` if the table cannot have one.
    pub(crate) fn deleted_row_condition(&self, row: &Row) -> Result<Option<String>, Error> {
        let schema = &self.table.schema;
        let column = schema.column_with(ColumnRole::DeletedAt).filter(|_| schema.key.is_some());
        let condition = |at: usize| Ok(format!("{} AND {} IS NOT NULL", self.key_condition(row)?, self.quoted[at]));
        column.map(condition).transpose()
    }

    /// The name of a column as SQL.
    pub(crate) fn quoted_column(&self, at: usize) -> &str {
        &self.quoted[at]
    }

    /// Returns one value of a row as SQL; `None` if it is NULL.
    pub(crate) fn value(&self, row: &Row, at: usize) -> Result<Option<String>, Error> {
        if self.split(row)?[at].is_none() {
            return Ok(None);
        }
        let tuple = self.tuple(row, &[at])?;
        Ok(Some(tuple))
    }

    /// Returns all statements of an effect, in execution order. With `RowCheck::Image`, an existing row matches only if all
    /// its columns equal the source's before image.
    pub fn effect(&self, effect: &TableEffect, limits: StatementLimits, check: RowCheck) -> Result<Vec<CheckedStatement>, Error> {
        let mut statements = self.folded_rows(effect, limits, check)?;
        for change in &effect.in_order {
            self.in_order(change, check, &mut statements)?;
        }
        Ok(statements)
    }

    /// Returns the statements for an effect's folded rows, excluding the changes in `in_order`.
    pub(crate) fn folded_rows(
        &self,
        effect: &TableEffect,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut statements = self.check_images(effect, limits, check)?;
        let effect = self.without_swaps(effect)?;
        // Deletes go before inserts, because a deleted key and an inserted key may differ in bytes but be equal in the column's
        // collation.
        let (gone, kept): (Vec<_>, Vec<_>) = effect.partials.iter().partition(|(_, after)| after.is_none());
        for (before, after) in gone {
            self.folded(before, after.as_ref(), check, &mut statements)?;
        }
        let mut updated = Vec::new();
        let mut replaced = Vec::new();
        let mut overwritten = Vec::new();
        for (before, after) in &effect.updates {
            if self.may_look_unchanged(before, after)? {
                replaced.push(after)
            } else if self.empty_enums(after)? > 0 {
                // The warnings of a multi-row update cannot be counted, because some servers also warn about its syntax.
                overwritten.push(self.overwrite(before, after, RowCheck::Key)?)
            } else {
                updated.push(after)
            }
        }
        statements.extend(self.rows(effect.deletes.iter().chain(replaced.iter().copied()), limits, &self.delete)?);
        self.advance_counter(&effect, limits, &mut statements)?;
        if self.table.schema.has_secondary_unique && check == RowCheck::Key {
            // Lock the rows first to prove that they exist. If a row were missing, ON DUPLICATE KEY UPDATE could overwrite
            // another row with the same unique value.
            statements.extend(self.lock(updated.iter().copied(), limits, check)?);
        }
        statements.extend(self.rows(updated.into_iter(), limits, &self.update)?);
        statements.extend(overwritten);
        statements.extend(self.insert(replaced.into_iter().chain(&effect.inserts), limits)?);
        for (before, after) in kept {
            self.folded(before, after.as_ref(), check, &mut statements)?;
        }
        Ok(statements)
    }

    /// Returns the statements that compare the folded rows with their before images; none for `RowCheck::Key`.
    pub(crate) fn check_images(
        &self,
        effect: &TableEffect,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let befores = effect.deletes.iter().chain(effect.updates.iter().map(|(before, _)| before));
        match check {
            RowCheck::Key => Ok(Vec::new()),
            RowCheck::Image => self.lock(befores, limits, check),
        }
    }

    /// Returns statements that lock rows without writing them. Their row count check fails if a row is missing. With
    /// `RowCheck::Image`, it also fails if a row differs.
    pub(crate) fn lock<'a>(
        &self,
        rows: impl Iterator<Item = &'a Row>,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let form = match check {
            RowCheck::Key => &self.lock_keys,
            RowCheck::Image => &self.lock_images,
        };
        Ok(self.rows(rows, limits, form)?.into_iter().map(locking).collect())
    }

    /// Returns a statement that locks one row per condition. Each condition must include the key. The row count check fails if a
    /// row is not found.
    pub(crate) fn require(&self, conditions: &[String], operation: &'static str) -> CheckedStatement {
        locking(CheckedStatement::new(
            format!("{}{}", self.lock_images.head, conditions.join(" OR ")),
            conditions.len() as u64,
            &self.table,
            operation,
        ))
    }

    /// Returns a statement that fails its row count check if any row matches one of the conditions. In a keyless table, it
    /// reads only the first `KEYLESS_ROWS_MAX` rows.
    pub(crate) fn forbid(&self, conditions: &[String], operation: &'static str) -> CheckedStatement {
        let head = match self.table.schema.key {
            Some(_) => self.lock_images.head.clone(),
            None => {
                let columns = self.quoted.join(",");
                let name = &self.name;
                format!("SELECT COUNT(*) INTO @peer_rows FROM (SELECT {columns} FROM {name} LIMIT {KEYLESS_ROWS_MAX}) t WHERE ")
            }
        };
        locking(CheckedStatement::new(
            format!("{head}{}", conditions.join(" OR ")),
            0,
            &self.table,
            operation,
        ))
    }

    /// Returns a statement that fails its row count check if the table has more than `KEYLESS_ROWS_MAX` rows.
    pub(crate) fn forbid_more_rows(&self, operation: &'static str) -> CheckedStatement {
        let name = &self.name;
        let sql = format!("SELECT COUNT(*) INTO @peer_rows FROM (SELECT 1 FROM {name} LIMIT {KEYLESS_ROWS_MAX}, 1) t");
        locking(CheckedStatement::new(sql, 0, &self.table, operation))
    }

    /// Rewrites folded updates as deletes and inserts if they may swap unique values, because every execution order of such
    /// updates may hit a duplicate key. Such swaps can result from a delete followed by an insert on the source, from a repair,
    /// or from a unique key that exists only on the target.
    pub(crate) fn without_swaps<'a>(&self, effect: &'a TableEffect) -> Result<Cow<'a, TableEffect>, Error> {
        let mut swapping = Vec::new();
        let mut kept = Vec::new();
        for update in &effect.updates {
            match self.table.changes_unique_value(&update.0, &update.1) {
                Ok(true) => swapping.push(update),
                Ok(false) => kept.push(update),
                Err(error) => return Err(self.bad_row(error.to_string())),
            }
        }
        if swapping.len() < 2 {
            return Ok(Cow::Borrowed(effect));
        }
        let mut effect = effect.clone();
        effect.updates = kept.into_iter().cloned().collect();
        effect.deletes.extend(swapping.iter().map(|(before, _)| before.clone()));
        effect.inserts.extend(swapping.iter().map(|(_, after)| after.clone()));
        Ok(Cow::Owned(effect))
    }

    /// Returns whether the update changes only JSON values, in a way that the server may not detect, such as from 1 to 1.0. An
    /// UPDATE would then leave the row unchanged.
    pub(crate) fn may_look_unchanged(&self, before: &Row, after: &Row) -> Result<bool, Error> {
        if !self.has_json {
            return Ok(false);
        }
        let old = self.split(before)?;
        let new = self.split(after)?;
        let (json, others): (Vec<usize>, Vec<usize>) = self.written.iter().partition(|at| self.table.layout.is_json(**at));
        let may_be_equal = |at: &usize| match (old[*at], new[*at]) {
            (Some(old), Some(new)) if self.is_json_text(*at) => stored_text::of(old) == stored_text::of(new),
            (Some(old), Some(new)) => old == new || json_literal::may_be_equal(old, new),
            (old, new) => old == new,
        };
        Ok(others.iter().all(|at| old[*at] == new[*at]) && json.iter().all(may_be_equal))
    }

    /// Inserts and deletes a row that the source both inserted and deleted within the group, so that its auto-increment value is
    /// used up on the target too. If another row now has one of that row's unique values, the insert fails and the group is
    /// applied row by row.
    fn advance_counter(
        &self,
        effect: &TableEffect,
        limits: StatementLimits,
        statements: &mut Vec<CheckedStatement>,
    ) -> Result<(), Error> {
        statements.extend(self.rows(effect.passing.iter(), limits, &self.insert)?);
        statements.extend(self.rows(effect.passing.iter(), limits, &self.delete)?);
        Ok(())
    }

    /// Returns plain, strict inserts, which fail if a row already exists.
    pub fn insert<'a>(
        &self,
        rows: impl Iterator<Item = &'a Row>,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        self.rows(rows, limits, &self.insert)
    }

    pub(super) fn rows<'a>(
        &self,
        rows: impl Iterator<Item = &'a Row>,
        limits: StatementLimits,
        form: &StatementTemplate,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut statements = Vec::new();
        let mut sql = String::new();
        let mut in_statement = 0;
        let mut key = None;
        let mut empty_enums = 0;
        let rows_max = match form.row {
            RowSyntax::Whole | RowSyntax::Key => limits.rows,
            RowSyntax::KeyCondition | RowSyntax::Image => limits.rows.min(DISJUNCTS_MAX),
        };
        let charsets = self
            .table
            .schema
            .columns
            .iter()
            .filter_map(|column| column.charset.as_deref());
        let deprecated_per_row = charsets
            .filter(|charset| !["utf8mb4", "latin1", "ascii"].contains(charset))
            .count();
        let mut close = |sql: &mut String, in_statement: &mut usize, key: Option<String>, empty_enums: usize| {
            if *in_statement > 0 {
                sql.push_str(&form.tail);
                statements.push(CheckedStatement {
                    sql: std::mem::take(sql),
                    expected: form.count * *in_statement as u64,
                    table: Arc::clone(&self.table),
                    operation: form.operation,
                    key,
                    empty_enums,
                    row_limit: None,
                    cascade: None,
                });
                *in_statement = 0;
            }
        };
        for row in rows {
            let text = match form.row {
                RowSyntax::Whole => self.tuple(row, &self.written)?,
                RowSyntax::Key => self.tuple(row, self.key_columns())?,
                RowSyntax::KeyCondition => self.key_condition(row)?,
                // Include the key condition, so that the server finds the row through the index.
                RowSyntax::Image => format!("({} AND {})", self.key_condition(row)?, self.exact_condition(row)?),
            };
            let empty_in_row = match form.row {
                RowSyntax::Whole => self.empty_enums(row)?,
                RowSyntax::Key | RowSyntax::KeyCondition | RowSyntax::Image => 0,
            };
            let is_ignored = empty_in_row > 0;
            let is_full = in_statement >= rows_max
                || sql.len() + text.len() + form.tail.len() > limits.bytes
                || empty_enums >= EMPTY_ENUMS_MAX
                || is_ignored && (in_statement + 1) * deprecated_per_row > DEPRECATED_LITERALS_MAX;
            if is_full || is_ignored != (empty_enums > 0) {
                close(&mut sql, &mut in_statement, key.take(), std::mem::take(&mut empty_enums));
            }
            empty_enums += empty_in_row;
            match in_statement {
                0 => sql.push_str(&with_ignore(&form.head, is_ignored)),
                _ => sql.push_str(form.separator),
            }
            sql.push_str(&text);
            in_statement += 1;
            if limits.rows == 1 {
                key = Some(self.key_text(row)?);
            }
        }
        close(&mut sql, &mut in_statement, key.take(), empty_enums);
        Ok(statements)
    }

    /// Counts the ENUM error values (number 0) of a row, which only a non-strict session can have written.
    fn empty_enums(&self, row: &Row) -> Result<usize, Error> {
        if self.enums.is_empty() {
            return Ok(0);
        }
        let values = self.split(row)?;
        let is_empty = |at: &&usize| values[**at].is_some_and(|raw| raw.iter().all(|byte| *byte == 0));
        Ok(self.enums.iter().filter(is_empty).count())
    }

    /// Formats the given columns of a row as an SQL tuple, such as `(1,'a')`.
    pub(crate) fn tuple(&self, row: &Row, columns: &[usize]) -> Result<String, Error> {
        let mut sql = String::with_capacity(row.0.len() * 2 + 16);
        sql.push('(');
        self.write_columns(row, columns, ",", &mut sql, |sql, at, raw| self.push_literal(sql, at, raw))?;
        sql.push(')');
        Ok(sql)
    }

    pub(crate) fn assignments(&self, row: &Row) -> Result<String, Error> {
        let mut sql = String::new();
        self.write_columns(row, &self.written, ", ", &mut sql, |sql, at, raw| {
            sql.push_str(&self.quoted[at]);
            sql.push_str(" = ");
            self.push_literal(sql, at, raw)
        })?;
        Ok(sql)
    }

    pub(crate) fn exact_condition(&self, row: &Row) -> Result<String, Error> {
        let mut sql = String::new();
        let compared: Vec<usize> = self.compared().collect();
        self.write_columns(row, &compared, " AND ", &mut sql, |sql, at, raw| {
            self.push_exact_match(sql, at, raw)
        })?;
        Ok(sql)
    }

    /// Like `key_condition`, but does not match a key that is equal only in the target's collation.
    pub(crate) fn exact_key_condition(&self, row: &Row) -> Result<String, Error> {
        let mut sql = String::new();
        self.write_columns(row, self.key_columns(), " AND ", &mut sql, |sql, at, raw| {
            self.push_exact_match(sql, at, raw)
        })?;
        Ok(sql)
    }

    /// Returns the condition on a row's key, such as `(a = 1 AND b = 'x')`.
    pub(crate) fn key_condition(&self, row: &Row) -> Result<String, Error> {
        let mut sql = String::from("(");
        self.write_columns(row, self.key_columns(), " AND ", &mut sql, |sql, at, raw| {
            let column = &self.table.schema.columns[at];
            if self.flavor.rejects_legacy_values() && raw.is_some_and(|raw| column.is_legacy_value(raw)) {
                return self.push_exact_match(sql, at, raw);
            }
            sql.push_str(&literal::comparand(&column.kind, &self.quoted[at]));
            sql.push_str(" = ");
            literal::push(sql, column, raw)
        })?;
        sql.push(')');
        Ok(sql)
    }

    /// Returns the row's key for error messages. For a keyless table, returns the first values of the row.
    pub(crate) fn key_text(&self, row: &Row) -> Result<String, Error> {
        let columns = if self.table.schema.key.is_some() {
            self.key_columns()
        } else {
            &self.written
        };
        let mut text = self.tuple(row, columns)?;
        if let Some((cut, _)) = text.char_indices().nth(200) {
            text.truncate(cut);
            text.push('…');
        }
        Ok(text)
    }

    /// Returns the key with its column names, for display and as a condition: `id = 17` or `(a, b) = (1, 2)`. For a keyless
    /// table, returns the first values of the row.
    pub(crate) fn key_equation(&self, row: &Row) -> Result<String, Error> {
        let text = self.key_text(row)?;
        let columns = self.key_columns().iter();
        let names: Vec<&str> = columns.map(|at| self.table.schema.columns[*at].name.as_str()).collect();
        Ok(match names.as_slice() {
            [] => text,
            [name] => format!("{name} = {}", text.trim_start_matches('(').trim_end_matches(')')),
            names => format!("({}) = {text}", names.join(", ")),
        })
    }

    fn key_columns(&self) -> &[usize] {
        self.table.schema.key.as_ref().map_or(&[], |key| &key.columns)
    }

    /// Appends the output of `write` for each of these columns to `sql`, with `separator` between them.
    pub(crate) fn write_columns(
        &self,
        row: &Row,
        columns: &[usize],
        separator: &str,
        sql: &mut String,
        mut write: impl FnMut(&mut String, usize, Option<&[u8]>) -> Result<(), ValueError>,
    ) -> Result<(), Error> {
        let values = self.split(row)?;
        for (number, at) in columns.iter().enumerate() {
            if number > 0 {
                sql.push_str(separator);
            }
            write(sql, *at, values[*at]).map_err(|error| self.bad_row(format!("column {}: {error}", self.quoted[*at])))?;
        }
        Ok(())
    }

    pub(crate) fn split<'a>(&self, row: &'a Row) -> Result<Vec<Option<&'a [u8]>>, Error> {
        self.table.layout.values(row).map_err(|error| self.bad_row(error.to_string()))
    }

    pub(crate) fn bad_row(&self, reason: String) -> Error {
        Error::bad_row(&self.table.schema.name, reason)
    }
}

/// Completes a `SELECT COUNT(*) INTO` statement so that it reports one affected row if the count is as expected, and zero
/// otherwise.
fn locking(count: CheckedStatement) -> CheckedStatement {
    CheckedStatement {
        sql: format!("{} HAVING COUNT(*) = {} FOR UPDATE", count.sql, count.expected),
        expected: 1,
        ..count
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::table::{SchemaId, TableSchema, TargetTable};

    use super::*;

    const LIMITS: StatementLimits = StatementLimits { rows: 2, bytes: 1 << 20 };

    fn effect() -> TableEffect {
        TableEffect {
            table: SchemaId(0),
            deletes: vec![row(1, 1)],
            updates: vec![(row(2, 1), row(2, 2)), (row(3, 1), row(3, 2)), (row(4, 1), row(4, 2))],
            passing: None,
            inserts: vec![row(5, 5)],
            partials: vec![],
            is_uncountable: false,
            in_order: vec![],
        }
    }

    fn statements(table: TargetTable) -> Vec<(String, u64)> {
        let sql = TableSql::new(Arc::new(GroupTable::new(table)));
        let statements = sql.effect(&effect(), LIMITS, RowCheck::Key).unwrap();
        statements
            .into_iter()
            .map(|statement| (statement.sql, statement.expected))
            .collect()
    }

    #[test]
    fn update_assigns_temporal_key_explicitly() {
        let mut table = TargetTable::from(table_with_key());
        table.columns[0].kind = ColumnKind::Timestamp { fsp: 0 };
        let sql = TableSql::new(Arc::new(GroupTable::new(table)));
        assert_eq!(sql.update.tail, " ON DUPLICATE KEY UPDATE `id`=VALUES(`id`),`v`=VALUES(`v`)");
    }

    #[test]
    fn deletes_updates_and_inserts_stay_separate() {
        let found = statements(table_with_key().into());
        let update = |rows: &str| format!("INSERT INTO `s`.`t` (`id`,`v`) VALUES {rows} ON DUPLICATE KEY UPDATE `v`=VALUES(`v`)");
        let expected = [
            (
                "DELETE FROM `s`.`t` USING `s`.`t` FORCE INDEX (`PRIMARY`) WHERE (`id`) IN ((1))".to_owned(),
                1,
            ),
            (update("(2,2),(3,2)"), 4),
            (update("(4,2)"), 2),
            ("INSERT INTO `s`.`t` (`id`,`v`) VALUES (5,5)".to_owned(), 1),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn updates_that_may_swap_unique_values_become_deletes_and_inserts() {
        let found = statements(TargetTable::from(TableSchema {
            has_secondary_unique: true,
            ..table_with_key()
        }));
        let kinds: Vec<_> = found.iter().map(|(sql, expected)| (&sql[..6], *expected)).collect();
        assert_eq!(kinds, [("DELETE", 2), ("DELETE", 2), ("INSERT", 2), ("INSERT", 2)]);
    }

    #[test]
    fn image_check_locks_rows_and_keeps_updates() {
        let sql = TableSql::new(Arc::new(GroupTable::new(table_with_key().into())));
        let found = sql.effect(&effect(), LIMITS, RowCheck::Image).unwrap();
        let row = |id: u8, v: u8| format!("((`id` = {id}) AND `id` <=> {id} AND `v` <=> {v})");
        let expected = format!(
            "SELECT COUNT(*) INTO @peer_rows FROM `s`.`t` FORCE INDEX (`PRIMARY`) WHERE {} OR {} HAVING COUNT(*) = 2 FOR UPDATE",
            row(1, 1),
            row(2, 1)
        );
        assert_eq!((found[0].sql.as_str(), found[0].expected), (expected.as_str(), 1));
        let operations: Vec<_> = found.iter().map(|statement| statement.operation).collect();
        assert_eq!(operations, ["lock", "lock", "delete", "update", "update", "insert"]);
    }

    #[test]
    fn generated_column_is_never_written() {
        let mut table = TargetTable::from(table_with_key());
        table.columns[1].is_generated = true;
        let sql = TableSql::new(Arc::new(GroupTable::new(table)));
        let found = sql.insert([row(1, 1)].iter(), LIMITS).unwrap();
        assert_eq!(found[0].sql, "INSERT INTO `s`.`t` (`id`) VALUES (1)");
    }
}
