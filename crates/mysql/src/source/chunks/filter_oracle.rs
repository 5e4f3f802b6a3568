//! Asks the source server whether rows pass a filter, when `peer_schema::filter::row_filter` cannot decide (docs/algorithms/copy.md).
//!
//! Used by `stages::projector`. The values of the filter's columns are sent as a derived table of constants with the
//! original types and collations, so the server evaluates the filter exactly as on the real table. Results go into a bounded
//! cache, because a few values account for most rows.

use std::collections::HashMap;
use std::fmt::Write as _;

use peer_schema::filter::{RowFilter, set_text};
use peer_schema::quote;
use peer_schema::row::Value;
use peer_schema::table::{Column, ColumnKind, SchemaId};

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;
use crate::source::chunks::key_literal;
use crate::source::session;

/// Maximum rows per query.
const ROWS_MAX: usize = 200;
/// Maximum cached results before the cache is cleared. At about 100 bytes each, this is a few megabytes (guess).
const ANSWERS_MAX: usize = 20_000;

/// The values of a filter's columns in one row, as canonical bytes.
pub(crate) type Constants = Vec<Option<Vec<u8>>>;

#[derive(Debug)]
pub struct FilterQuery<'a> {
    pub table: SchemaId,
    pub filter: &'a RowFilter,
    pub constants: Constants,
}

/// A connection that evaluates filters, opened on first use.
#[derive(Debug)]
pub struct FilterOracle {
    spec: Database,
    session: Option<Session>,
    answers: HashMap<(SchemaId, Constants), bool>,
}

impl FilterOracle {
    pub fn new(spec: Database) -> Self {
        Self {
            spec,
            session: None,
            answers: HashMap::new(),
        }
    }

    /// Returns the cached result, if there is one.
    pub fn cached(&self, table: SchemaId, constants: Constants) -> Option<bool> {
        self.answers.get(&(table, constants)).copied()
    }

    /// Evaluates the filter for the rows whose result is not cached yet. Afterwards, `cached` returns a result for each of
    /// `questions`.
    ///
    /// # Errors
    /// The server is unreachable, or the filter's arithmetic overflows on these values.
    pub async fn evaluate(&mut self, mut questions: Vec<FilterQuery<'_>>) -> Result<(), Error> {
        if self.answers.len() + questions.len() > ANSWERS_MAX {
            self.answers.clear();
        }
        questions.retain(|question| !self.answers.contains_key(&(question.table, question.constants.clone())));
        questions.sort_by_key(|question| question.table);
        let mut rest = &questions[..];
        while let Some(first) = rest.first() {
            let of_table = rest.iter().take_while(|question| question.table == first.table).count();
            let (batch, later) = rest.split_at(of_table.min(ROWS_MAX));
            let sql = statement(first.filter, batch)?;
            let passed: Vec<usize> = self.session().await?.rows(sql).await?;
            for (at, question) in batch.iter().enumerate() {
                let is_passed = passed.contains(&at);
                self.answers.insert((question.table, question.constants.clone()), is_passed);
            }
            rest = later;
        }
        Ok(())
    }

    pub(crate) fn close_idle(&mut self) {
        session::close_if_idle(&mut self.session);
    }

    pub(super) async fn session(&mut self) -> Result<&mut Session, Error> {
        if self.session.is_none() {
            let mut session = session::connect_for_rows(&self.spec).await?;
            session.configure(SessionPurpose::ReadRows).await?;
            self.session = Some(session);
        }
        Ok(self.session.as_mut().expect("just made"))
    }
}

/// Returns `SELECT row FROM (constants) WHERE filter`. A final row of NULLs ensures that the derived table is always a union,
/// which the server materializes. The constants then behave like columns, including their collation coercibility.
fn statement(filter: &RowFilter, batch: &[FilterQuery<'_>]) -> Result<String, Error> {
    let mut sql = String::from("SELECT `peer row` FROM (");
    for (at, question) in batch.iter().enumerate() {
        let _ = write!(sql, "SELECT {at} AS `peer row`");
        for (column, value) in filter.columns().zip(&question.constants) {
            let _ = write!(
                sql,
                ", {} AS {}",
                constant(column, value.as_deref())?,
                quote::identifier(&column.name)
            );
        }
        sql.push_str(" UNION ALL ");
    }
    sql.push_str("SELECT -1");
    filter.columns().for_each(|_| sql.push_str(", NULL"));
    let _ = write!(sql, ") AS t WHERE `peer row` >= 0 AND {}", filter.sql_over_constants());
    Ok(sql)
}

/// A value as a constant of the column's type.
pub(super) fn constant(column: &Column, raw: Option<&[u8]>) -> Result<String, Error> {
    let Some(raw) = raw else { return Ok("NULL".into()) };
    let value = Value::decode(&column.kind, raw).map_err(|error| Error::bad_row(format!("column `{}`", column.name), error))?;
    Ok(match (value, &column.kind) {
        (Value::Int(value), _) => format!("CAST({value} AS SIGNED)"),
        (Value::UInt(value) | Value::Bit(value), _) => format!("CAST({value} AS UNSIGNED)"),
        (Value::Decimal(text), ColumnKind::Decimal { precision, scale }) => {
            format!("CAST('{text}' AS DECIMAL({precision}, {scale}))")
        }
        (Value::Decimal(text), _) => text,
        // A literal with an exponent is a DOUBLE, to which the server also widens a FLOAT. MySQL 5.7 cannot cast to either type.
        (Value::Float(value), _) => format!("{:e}", f64::from(value)),
        (Value::Double(value), _) => format!("{value:e}"),
        // A plain number compares like a YEAR here. The two differ only when compared with a one- or two-digit number, which the
        // server would expand to a year, and filters never contain such a comparison.
        (Value::Year(year), _) => format!("CAST({year} AS UNSIGNED)"),
        (Value::Date(date), _) => format!("CAST('{}' AS DATE)", quote::date(date)),
        (Value::DateTime(at), _) => format!("CAST('{}' AS DATETIME(6))", quote::date_time(at, 6)),
        (Value::Timestamp { seconds: 0, .. }, _) => "CAST('0000-00-00 00:00:00' AS DATETIME(6))".into(),
        (Value::Timestamp { seconds, micros }, _) => format!("CAST(FROM_UNIXTIME({seconds}.{micros:06}) AS DATETIME(6))"),
        (Value::Time(time), _) => format!("CAST('{}' AS TIME(6))", quote::time(time, 6)),
        (Value::Text(bytes), _) => key_literal::text(column, bytes),
        (Value::Enum(index), ColumnKind::Enum { members }) => {
            let label = usize::from(index).checked_sub(1).and_then(|at| members.get(at));
            label_text(column, label.map_or("", String::as_str))
        }
        (Value::Set(bits), ColumnKind::Set { members }) => label_text(column, &set_text(members, bits)),
        (Value::Bytes(bytes), ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. }) => {
            format!("CAST({} AS BINARY)", quote::hex(&bytes))
        }
        // A filter can only test these types for NULL, so any non-NULL constant will do.
        (Value::Bytes(_) | Value::Json(_) | Value::Enum(_) | Value::Set(_), _) => "1".into(),
    })
}

/// The text of an ENUM or SET under the column's own character set and collation.
fn label_text(column: &Column, label: &str) -> String {
    let label = quote::hex(label.as_bytes());
    match (&column.charset, &column.collation) {
        (Some(charset), Some(collation)) => format!("CONVERT(_utf8mb4 {label} USING {charset}) COLLATE {collation}"),
        _ => format!("_utf8mb4 {label}"),
    }
}
