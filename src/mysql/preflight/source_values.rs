//! Values of generated columns that the source's server once made with a warning, or never made: a column that was added as VIRTUAL is not
//! looked at. The target accepts such a row as a row event, but its strict mode refuses it as SQL.
//!
//! Looks at some rows at both ends of the primary key, which takes a millisecond for each column; a value further inside is told when it is met.

use mysql_async::prelude::Queryable;

use crate::core::check::finding::{Finding, Severity};
use crate::core::error_code::ErrorCode;
use crate::core::table::definition;
use crate::core::table::schema::{ColumnKind, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::preflight::settings::global;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// Rows at each end. Trades what is found against the source's time (guess).
const ROWS: usize = 500;
/// Longest look at one column, milliseconds; the server ends it.
const TIME_MAX_MS: u64 = 500;

/// A finding for each generated column whose values a strict server would refuse.
pub(super) async fn check(session: &mut Session, tables: &[TableSchema]) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    findings.extend(check_images(session, tables).await?);
    for table in tables {
        let is_made = |name: &str| !table.map.as_ref().is_some_and(|map| map.is_plain(name));
        let columns = table
            .columns
            .iter()
            .filter(|column| column.is_generated && is_made(&column.name));
        for column in columns {
            let Some(expression) = definition::generated_from(&table.create_sql, &column.name) else {
                continue;
            };
            // What the column's own type makes of the value shows only in a conversion.
            let value = match column.kind {
                ColumnKind::Int { .. } | ColumnKind::Decimal { .. } | ColumnKind::Float | ColumnKind::Double => {
                    format!("({expression}) + 0")
                }
                _ => expression.to_owned(),
            };
            if let Some(code) = warning(session, table, &value).await? {
                findings.push(Finding::bad(
                    Severity::Warn,
                    ErrorCode::GeneratedColumnFails,
                    format!("generated column `{}` of {}", column.name, table.name),
                    format!("rows from which it cannot be made without a warning ({code})"),
                    "rows without a warning, unless the target accepts row events from the job's account (REPLICATION_APPLIER)",
                    format!(
                        "to = {{ plain_columns = [\"{}\"] }} in the [[tables]] of {}: the target gets the source's values in a plain column",
                        column.name, table.name
                    ),
                ));
            }
        }
    }
    Ok(findings)
}

/// What a generated column is after a change is known only from an image that has it.
async fn check_images(session: &mut Session, tables: &[TableSchema]) -> Result<Option<Finding>, Error> {
    let has_plain = |table: &&TableSchema| table.map.as_ref().is_some_and(|map| !map.plain_columns.is_empty());
    let Some(table) = tables.iter().find(has_plain) else {
        return Ok(None);
    };
    let found = global(session, "binlog_row_image").await?.unwrap_or_default();
    Ok((found != "FULL").then(|| {
        Finding::bad(
            Severity::Fail,
            ErrorCode::PlainColumnsNeedFullRows,
            format!("plain_columns of {}", table.name),
            format!("binlog_row_image = {found} on the source"),
            "FULL: the values of generated columns come from whole rows",
            "SET PERSIST binlog_row_image = FULL; -- on the source, whose sessions log so from their next connection on",
        )
    }))
}

/// The number of a warning that comes with these values; `None`: there is none, or they cannot be asked for.
async fn warning(session: &mut Session, table: &TableSchema, value: &str) -> Result<Option<u16>, Error> {
    let key = table.key.iter().flat_map(|key| &key.columns);
    let key: Vec<String> = key.map(|at| quote::identifier(&table.columns[*at].name)).collect();
    let mut orders = vec![String::new()];
    if !key.is_empty() {
        orders.push(format!("ORDER BY {} DESC", key.join(" DESC, ")));
    }
    for order in orders {
        let sql = format!(
            "SELECT /*+ MAX_EXECUTION_TIME({TIME_MAX_MS}) */ COUNT(v) FROM (SELECT {value} AS v FROM {} {order} LIMIT {ROWS}) AS some",
            quote::table(&table.name)
        );
        // The expression is the server's text: prepared, it can be nothing but a part of this one statement.
        let limit = std::time::Duration::from_secs(5);
        let asked = session
            .within(limit, "a look at generated values", async |conn| {
                conn.exec_drop(sql, ()).await
            })
            .await;
        match asked {
            Err(error) if error.is_connection_gone() || error.server_code().is_none() => return Err(error),
            Err(_) => return Ok(None),
            Ok(()) => {}
        }
        let warning = session.first::<(String, u16, String)>("SHOW WARNINGS LIMIT 1").await?;
        if let Some((_, code, _)) = warning.filter(|(level, ..)| level == "Warning") {
            return Ok(Some(code));
        }
    }
    Ok(None)
}
