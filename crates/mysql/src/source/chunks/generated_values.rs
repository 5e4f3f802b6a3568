//! Has a MariaDB source compute the generated values that it omitted from row images, if the target stores them in ordinary columns.
//!
//! The reader leaves NULL in their place, so every NULL in such a column is computed again. The expressions are assigned to local
//! variables of the columns' types, because an assignment rounds, converts and truncates exactly as a column does. CAST does not.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};
use peer_schema::quote::identifier;
use peer_schema::row::{Row, RowLayout};
use peer_schema::table::{ColumnKind, SourceTable, add_inputs};

use crate::error::Error;
use crate::schema::canonical::encode_value;
use crate::session::CALL_TIMEOUT;
use crate::source::chunks::filter_oracle::{FilterOracle, constant};

/// Size at which a statement takes no more rows. Far below the default `max_allowed_packet`.
const STATEMENT_BYTES: usize = 256 << 10;

/// Replaces the NULLs in the `wanted` columns, which must be computable, with the values of their expressions.
///
/// # Errors
/// A row does not match the table's definition, or the query failed.
pub(crate) async fn fill(
    oracle: &mut FilterOracle,
    table: &SourceTable,
    wanted: &[usize],
    rows: Vec<&mut Row>,
) -> Result<(), Error> {
    let bad_row = |error| Error::bad_row(&table.name, error);
    let (layout, mut rows) = (RowLayout::new(table), rows.into_iter().peekable());
    let mut inputs = BTreeSet::new();
    for at in wanted {
        add_inputs(table, *at, &mut inputs);
    }
    // A generated column can refer to any ordinary column, but only to earlier generated columns.
    let inputs = inputs
        .into_iter()
        .sorted_by_key(|at| table.columns[*at].is_generated)
        .collect_vec();
    let name = |at: &usize| identifier(&table.columns[*at].name);
    while rows.peek().is_some() {
        let (mut sql, mut batch) = (String::from("BEGIN NOT ATOMIC "), Vec::new());
        for at in &inputs {
            let column = &table.columns[*at];
            let text = column.charset.iter().zip(&column.collation);
            let text: String = text
                .map(|(charset, collation)| format!(" CHARSET {charset} COLLATE {collation}"))
                .collect();
            let _ = write!(
                sql,
                "DECLARE {} {}{text}; ",
                name(at),
                table.definition.columns[*at].type_sql()
            );
        }
        while let Some(row) = rows.next_if(|_| batch.is_empty() || sql.len() < STATEMENT_BYTES) {
            let values = layout.values(row).map_err(bad_row)?;
            if wanted.iter().all(|at| values[*at].is_some()) {
                continue;
            }
            for at in &inputs {
                let value = match (&table.definition.columns[*at].generated, values[*at]) {
                    (Some(generated), None) => generated.expression.to_string(),
                    (_, value) => constant(&table.columns[*at], value)?,
                };
                let _ = write!(sql, "SET {} = ({value}); ", name(at));
            }
            let _ = write!(sql, "SELECT {}; ", wanted.iter().map(name).join(", "));
            batch.push(row);
        }
        if batch.is_empty() {
            break;
        }
        let session = oracle.session().await?;
        let count = batch.len();
        let query = async move |conn: &mut Conn| {
            let (mut result, mut answers) = (conn.query_iter(sql + "END").await?, Vec::new());
            for _ in 0..count {
                answers.extend(
                    result
                        .collect::<mysql_async::Row>()
                        .await?
                        .into_iter()
                        .map(mysql_async::Row::unwrap),
                );
            }
            result.drop_result().await.map(|()| answers)
        };
        let answers = session
            .with_timeout(CALL_TIMEOUT, "a query for generated values", query)
            .await?;
        if answers.len() != count {
            return Err(session.unexpected(format!("{} rows", answers.len()), format!("{count} rows of generated values")));
        }
        for (row, answer) in batch.into_iter().zip(answers) {
            let computed = wanted
                .iter()
                .zip(answer)
                .map(|(at, value)| encode(&table.columns[*at].kind, value));
            let computed: Vec<_> = computed
                .try_collect()
                .map_err(|kind| Error::bad_row(&table.name, format!("expected {kind}")))?;
            let mut values = layout.values(row).map_err(bad_row)?;
            for (at, value) in wanted.iter().zip(&computed) {
                values[*at] = values[*at].or(value.as_deref());
            }
            *row = layout.build(&values).map_err(bad_row)?;
        }
    }
    Ok(())
}

/// Returns the canonical bytes of a value from the text protocol; the error names what was expected.
fn encode(kind: &ColumnKind, value: Value) -> Result<Option<Vec<u8>>, &'static str> {
    let value = match (kind, value) {
        (_, Value::NULL) => return Ok(None),
        (ColumnKind::Int { unsigned: true, .. }, text) => Value::UInt(mysql_async::from_value_opt(text).or(Err("an integer"))?),
        (ColumnKind::Int { .. }, text) => Value::Int(mysql_async::from_value_opt(text).or(Err("an integer"))?),
        (_, value) => value,
    };
    let mut bytes = Vec::new();
    encode_value(kind, &value, &mut bytes).map(|()| Some(bytes))
}
