//! `where`: which rows of a table are replicated.
//!
//! A filter is compiled once per table: by preflight for validation, and by `peer_replication::scope::projection` for use. For each row,
//! it either returns a result or reports that the server must evaluate the row (`peer_mysql::source::chunks::filter_oracle`). The
//! copy applies the same filter as a SQL condition when it reads chunks.

use crate::filter::collation;
use crate::filter::evaluate::{self, Truth, Val, truth};
use crate::filter::expr::Expr;
use crate::filter::input::{Input, Inputs};
use crate::filter::parse::parse;
use crate::filter::type_check::check;
use crate::filter::value_type::ValueType;
use crate::row::layout::{Row, RowError, RowLayout};
use crate::sql::name::quoted;
use crate::table::schema::{Column, TableSchema};

/// Maximum length of a filter in bytes (an estimate).
pub const FILTER_BYTES_MAX: usize = 16 << 10;

/// A filter, bound to the columns of one table.
#[derive(Clone, Debug)]
pub struct RowFilter {
    expr: Expr,
    layout: RowLayout,
    inputs: Vec<Input>,
    forms: Vec<ValueType>,
}

impl RowFilter {
    /// Binds a filter to a table.
    ///
    /// # Errors
    /// The filter has a syntax error, references a missing column, or contains an ambiguous comparison.
    pub fn new(text: &str, table: &TableSchema) -> Result<Self, String> {
        let parsed = parse(text).map_err(|error| error.to_string())?;
        let mut expr = parsed.expr;
        let mut inputs = Inputs::new(&parsed.names, table)?;
        inputs.check_null_tests(&mut expr, false)?;
        inputs.bind(&mut expr)?;
        let inputs = inputs.all;
        let classes: Vec<_> = inputs.iter().map(Input::class).collect();
        check(&expr, &classes)?;
        let collations: Vec<_> = inputs.iter().map(|input| input.constant.collation.as_deref()).collect();
        collation::check(&expr, &collations)?;
        Ok(Self {
            expr,
            layout: RowLayout::new(table),
            forms: inputs.iter().map(Input::form).collect(),
            inputs,
        })
    }

    pub fn sql(&self) -> String {
        let names: Vec<String> = self.inputs.iter().map(Input::sql).collect();
        self.expr.sql(&names)
    }

    /// Returns the condition as SQL for evaluating a single row on the server. Instead of the table's columns, it refers to the
    /// names that `columns` returns, and `constants` supplies their values.
    pub fn sql_over_constants(&self) -> String {
        let names: Vec<String> = self.columns().map(|column| quoted(&column.name)).collect();
        self.expr.sql(&names)
    }

    /// Returns a uniquely named column definition for each of the `constants`, in the same order.
    pub fn columns(&self) -> impl Iterator<Item = &Column> {
        self.inputs.iter().map(|input| &input.constant)
    }

    /// Returns the ordinals of the columns that the filter references.
    pub fn columns_at(&self) -> impl Iterator<Item = usize> {
        self.inputs.iter().map(|input| input.at)
    }

    pub fn name_of(&self, at: usize) -> String {
        let input = self.inputs.iter().find(|input| input.at == at);
        input.map(|input| input.name.clone()).unwrap_or_default()
    }

    /// Returns whether the row passes the filter; `None` if the server must evaluate it.
    ///
    /// # Errors
    /// The row does not match the table's definition.
    pub fn evaluate(&self, row: &Row) -> Result<Option<bool>, RowError> {
        let raw = self.layout.values(row)?;
        let values: Vec<Val<'_>> = self.inputs.iter().map(|input| input.value(raw[input.at])).collect();
        let row = evaluate::FilterRow {
            values: &values,
            forms: &self.forms,
        };
        Ok(match truth(&self.expr, row) {
            Truth::True => Some(true),
            Truth::False | Truth::Null => Some(false),
            Truth::Unknown => None,
        })
    }

    /// Returns the filter's inputs for one row, as canonical bytes in the order of `columns`.
    ///
    /// # Errors
    /// The row does not match the table's definition.
    pub fn constants(&self, row: &Row) -> Result<Vec<Option<Vec<u8>>>, RowError> {
        let raw = self.layout.values(row)?;
        Ok(self.inputs.iter().map(|input| input.constant(raw[input.at])).collect())
    }
}
