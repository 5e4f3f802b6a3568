//! The statements with which a cascade finds and changes the rows of one table.

use std::collections::BTreeSet;

use itertools::Itertools;
use mysql_async::Value;
use peer_replication::apply::GroupTable;
use peer_replication::apply::cascade::NewValues;
use peer_schema::definition::{DataType, Index};
use peer_schema::quote;
use peer_schema::row::Row;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::schema::canonical;
use crate::sink::rows::generated_zone::GeneratedZone;
use crate::sink::rows::literal;
use crate::sink::rows::statement::DISJUNCTS_MAX;

/// Maximum rows that one statement changes, so that a cascade of any size does not time out.
pub(super) const ROWS_PER_WRITE: u64 = 50_000;
/// Maximum bytes of the rows in a page, and of the values in a condition.
const PAGE_BYTES: usize = 128 << 10;
/// Maximum values after `IN`. From 1,000 on, MariaDB turns the list into a subquery.
const LIST_VALUES_MAX: usize = 500;

pub(super) struct ChildSql<'a> {
    table: &'a GroupTable,
    flavor: Flavor,
    zone: Option<GeneratedZone>,
}

impl<'a> ChildSql<'a> {
    pub(super) fn new(table: &'a GroupTable, flavor: Flavor) -> Self {
        let zone = GeneratedZone::new(table).filter(|_| !has_functional_index(table));
        Self { table, flavor, zone }
    }

    pub(super) fn name(&self) -> &TableName {
        &self.table.schema.name
    }

    /// Returns the names of the stored generated columns that depend on the time zone.
    pub(super) fn zoned_columns(&self) -> impl Iterator<Item = &str> {
        let zoned = self.table.schema.definition.zoned_columns();
        zoned.filter(|column| column.is_stored()).map(|column| column.name.as_str())
    }

    pub(super) fn key_columns(&self) -> &[usize] {
        self.table.schema.key.as_ref().map_or(&[], |key| &key.columns)
    }

    fn column(&self, at: usize) -> &Column {
        &self.table.schema.columns[at]
    }

    fn quoted(&self, at: usize) -> String {
        quote::identifier(&self.column(at).name)
    }

    /// Returns how many rows with these columns fit in a page. Values other than strings are assumed to take 16 bytes.
    pub(super) fn page_rows<'c>(&self, columns: impl IntoIterator<Item = &'c usize>) -> usize {
        let bytes = |at: &usize| match self.column(*at).kind {
            ColumnKind::Char { bytes_max } | ColumnKind::VarChar { bytes_max } | ColumnKind::VarBinary { bytes_max } => bytes_max,
            ColumnKind::Binary { bytes } => bytes,
            ColumnKind::Text { .. } | ColumnKind::Blob { .. } => u32::MAX,
            _ => 16,
        };
        let row_bytes = columns.into_iter().map(bytes).fold(0, u32::saturating_add) as usize;
        (PAGE_BYTES / row_bytes.max(16)).max(1)
    }

    /// Returns conditions that together match the rows in which `columns` equal one of the tuples, in the source's collations.
    pub(super) fn conditions(&self, columns: &[usize], tuples: &[Vec<Vec<u8>>]) -> Result<Vec<String>, Error> {
        let tuples_max = self.page_rows(columns);
        if let [at] = *columns
            && !tuples.iter().any(|tuple| self.needs_exact_match(at, &tuple[0]))
        {
            let list = |some: &[Vec<Vec<u8>>]| {
                let values: Vec<String> = some.iter().map(|tuple| self.comparand(at, &tuple[0])).try_collect()?;
                Ok(format!("{} IN ({})", self.quoted(at), values.join(",")))
            };
            return tuples.chunks(tuples_max.min(LIST_VALUES_MAX)).map(list).collect();
        }
        let equality = |tuple: &Vec<Vec<u8>>| all_of(columns.iter().zip(tuple).map(|(at, value)| self.equality(*at, value)));
        any_of(tuples.iter().map(equality), tuples_max)
    }

    /// Returns conditions that together match these rows. Without a key, they match all rows that are identical in `columns`.
    pub(super) fn row_conditions(&self, rows: &[Row], columns: &BTreeSet<usize>) -> Result<Vec<String>, Error> {
        let rows = rows.iter().map(|row| self.table.layout.values(row));
        let rows: Vec<Vec<Option<&[u8]>>> = rows.try_collect().map_err(|error| Error::bad_row(self.name(), error))?;
        let key = self.key_columns();
        if key.is_empty() {
            let identity = |row: &Vec<Option<&[u8]>>| all_of(columns.iter().map(|at| self.exact_match(*at, row[*at])));
            return any_of(rows.iter().map(identity), self.page_rows(columns));
        }
        let key_values = |row: &Vec<Option<&[u8]>>| key.iter().map(|at| row[*at].unwrap_or_default().to_vec()).collect();
        self.conditions(key, &rows.iter().map(key_values).collect::<Vec<_>>())
    }

    /// Excludes the rows that already have the new values. After a change of case, they would still match `condition`.
    pub(super) fn without_updated_rows(&self, condition: String, new_values: Option<&NewValues>) -> Result<String, Error> {
        let Some(new_values) = new_values.filter(|values| values.values().all(Option::is_some)) else {
            return Ok(condition);
        };
        let is_updated = all_of(new_values.iter().map(|(at, value)| self.exact_match(*at, value.as_deref())))?;
        Ok(format!("{condition} AND NOT ({is_updated})"))
    }

    pub(super) fn any_row(&self, condition: &str) -> String {
        format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", quote::base_table(self.name()))
    }

    pub(super) fn select(&self, columns: &BTreeSet<usize>, condition: &str, limit: usize) -> String {
        let expression = |at: &usize| match self.column(*at).kind {
            // The session would convert text to its own character set.
            ColumnKind::Char { .. } | ColumnKind::VarChar { .. } | ColumnKind::Text { .. } => {
                format!("CAST({} AS BINARY)", self.quoted(*at))
            }
            _ => canonical::select_expression(self.column(*at), self.flavor),
        };
        let list = columns.iter().map(expression).join(", ");
        format!(
            "SELECT {list} FROM {} WHERE {condition} LIMIT {limit} FOR UPDATE",
            quote::base_table(self.name())
        )
    }

    /// Converts a result of `select`.
    pub(super) fn decode(&self, columns: &BTreeSet<usize>, values: &[Value]) -> Result<Row, Error> {
        let schema = &self.table.schema;
        let mut all = vec![Value::NULL; schema.columns.len()];
        for (at, value) in columns.iter().zip(values) {
            all[*at] = value.clone();
        }
        if !canonical::is_lossless(schema, &all) {
            return Err(Error::bad_row(
                self.name(),
                "a key on the target does not fit the source's type",
            ));
        }
        let row = canonical::RowEncoder::new(schema).encode(&all);
        row.map_err(|error| Error::bad_row(self.name(), error))
    }

    /// Returns the UPDATE that assigns `new_values`, or else the DELETE.
    pub(super) fn write(&self, condition: &str, new_values: Option<&NewValues>) -> Result<String, Error> {
        let table = quote::table(self.name());
        let Some(new_values) = new_values else {
            return Ok(format!("DELETE FROM {table} WHERE {condition} LIMIT {ROWS_PER_WRITE}"));
        };
        let mut assignments = Vec::new();
        for (at, column) in self.table.schema.columns.iter().enumerate() {
            let name = self.quoted(at);
            if let Some(value) = new_values.get(&at) {
                assignments.push(format!("{name} = {}", self.literal(at, value.as_deref())?));
            } else if !column.is_generated && matches!(column.kind, ColumnKind::Timestamp { .. } | ColumnKind::DateTime { .. }) {
                // A cascade does not fire ON UPDATE CURRENT_TIMESTAMP.
                assignments.push(format!("{name} = {name}"));
            }
        }
        let assignments = assignments.join(", ");
        Ok(format!(
            "UPDATE {table} SET {assignments} WHERE {condition} LIMIT {ROWS_PER_WRITE}"
        ))
    }

    /// Whether strict mode could reject a write: the table has expressions, or an ENUM gets its error value.
    pub(super) fn needs_lenient_mode(&self, new_values: Option<&NewValues>) -> bool {
        let is_empty_enum = |(at, value): (&usize, &Option<Vec<u8>>)| {
            matches!(self.column(*at).kind, ColumnKind::Enum { .. })
                && value.as_ref().is_some_and(|value| value.iter().all(|byte| *byte == 0))
        };
        self.table.schema.columns.iter().any(|column| column.is_generated)
            || has_functional_index(self.table)
            || new_values.into_iter().flatten().any(is_empty_enum)
    }

    /// Returns the condition that the session's time zone reproduces a row's stored generated values, and the offsets to try. Returns
    /// `None` if the time zone does not matter.
    pub(super) fn zone_search(&self) -> Option<(String, Vec<i32>)> {
        let offsets = [vec![0], self.zone.as_ref()?.candidates()].concat();
        let mut comparisons = Vec::new();
        for column in self
            .table
            .schema
            .definition
            .zoned_columns()
            .filter(|column| column.is_stored())
        {
            let mut expression = column.generated.as_ref()?.expression.clone();
            expression.adapt_to(self.flavor.server());
            let value = match column.data_type {
                DataType::Date => format!("CAST({expression} AS DATE)"),
                DataType::Time(fsp) => format!("CAST({expression} AS TIME({fsp}))"),
                DataType::DateTime(fsp) => format!("CAST({expression} AS DATETIME({fsp}))"),
                _ => format!("({expression})"),
            };
            comparisons.push(format!("{} <=> {value}", quote::identifier(&column.name)));
        }
        Some((comparisons.join(" AND "), offsets))
    }

    /// Whether the literals of this column may be read in a time zone other than UTC.
    fn is_zoned(&self, at: usize) -> bool {
        self.zone.is_some() && matches!(self.column(at).kind, ColumnKind::Timestamp { .. })
    }

    fn literal(&self, at: usize, value: Option<&[u8]>) -> Result<String, Error> {
        let mut sql = String::new();
        literal::push(&mut sql, self.column(at), value).map_err(|error| Error::bad_row(self.name(), error))?;
        // The zero TIMESTAMP cannot be converted, and is the same in every time zone.
        if self.is_zoned(at) && value.is_some_and(|value| value.iter().any(|byte| *byte != 0)) {
            return Ok(format!("CONVERT_TZ({sql}, '+00:00', @@session.time_zone)"));
        }
        Ok(sql)
    }

    /// Returns a literal that is compared as on the source. A table that existed before the job may have another collation.
    fn comparand(&self, at: usize, value: &[u8]) -> Result<String, Error> {
        let column = self.column(at);
        let (Some(charset), Some(collation)) = (&column.charset, &column.collation) else {
            return self.literal(at, Some(value));
        };
        let mut sql = format!("_{charset} ");
        quote::push_hex(&mut sql, value);
        Ok(format!("{sql} COLLATE {}", self.flavor.collation(collation)))
    }

    /// Whether a plain comparison with the literal could miss this value.
    fn needs_exact_match(&self, at: usize, value: &[u8]) -> bool {
        let column = self.column(at);
        matches!(column.kind, ColumnKind::Enum { .. } | ColumnKind::Set { .. })
            || self.flavor.rejects_legacy_values() && column.is_legacy_value(value)
    }

    fn equality(&self, at: usize, value: &[u8]) -> Result<String, Error> {
        if self.needs_exact_match(at, value) {
            return self.exact_match(at, Some(value));
        }
        Ok(format!("{} = {}", self.quoted(at), self.comparand(at, value)?))
    }

    fn exact_match(&self, at: usize, value: Option<&[u8]>) -> Result<String, Error> {
        if self.is_zoned(at) {
            return Ok(format!("{} <=> {}", self.quoted(at), self.literal(at, value)?));
        }
        let mut sql = String::new();
        literal::push_exact_match(&mut sql, self.column(at), &self.quoted(at), value, self.flavor)
            .map_err(|error| Error::bad_row(self.name(), error))?;
        Ok(sql)
    }
}

fn has_functional_index(table: &GroupTable) -> bool {
    table.schema.definition.indexes.iter().any(Index::is_functional)
}

fn all_of(conditions: impl Iterator<Item = Result<String, Error>>) -> Result<String, Error> {
    Ok(conditions.collect::<Result<Vec<_>, _>>()?.join(" AND "))
}

/// Joins conditions with `OR`, in groups of at most `group_max`.
fn any_of(conditions: impl Iterator<Item = Result<String, Error>>, group_max: usize) -> Result<Vec<String>, Error> {
    let conditions = conditions.collect::<Result<Vec<_>, _>>()?;
    let groups = conditions.chunks(group_max.min(DISJUNCTS_MAX));
    Ok(groups.map(|group| format!("({})", group.join(" OR "))).collect())
}
