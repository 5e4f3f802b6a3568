//! Finds generated column values that raise a warning when computed. The source may have ignored the warning, or may never have
//! computed the value, because adding a VIRTUAL column does not validate existing rows. The target accepts such a row as a row
//! event, but in strict mode refuses it as SQL.
//!
//! The check samples rows at both ends of the primary key, which takes a millisecond per column. A bad value outside the sample
//! is reported only when the job reaches it.

use mysql_async::prelude::Queryable;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Side};
use peer_schema::definition::Generated;
use peer_schema::quote;
use peer_schema::table::{Column, ColumnKind, SourceTable, is_computable};

use crate::error::Error;
use crate::error::error_fix::{GENERATE_ON_TARGET, store_plainly};
use crate::flavor::Flavor;
use crate::preflight::settings::global;
use crate::session::Session;

/// Rows sampled at each end of the key range. A trade-off between coverage and load on the source (an estimate).
const ROWS: usize = 500;
/// Time limit per column in milliseconds, enforced by the server.
const TIME_MAX_MS: u32 = 500;

/// A finding for each generated column whose values a strict server would refuse.
pub(super) async fn check(session: &mut Session, tables: &[SourceTable], is_streamed: bool) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    findings.extend(check_images(session, tables).await?);
    for table in tables {
        findings.extend(check_generated_values(table, session.flavor()).filter(|_| is_streamed));
        let is_made = |name: &str| !table.is_plain(name);
        let columns = table
            .columns
            .iter()
            .filter(|column| column.is_generated && is_made(&column.name));
        for column in columns {
            let Some(Generated { expression, .. }) = table.definition.column(&column.name).and_then(|own| own.generated.as_ref())
            else {
                continue;
            };
            // For a numeric column, force a conversion to a number. Otherwise a non-numeric result would raise no warning.
            let value = match column.kind {
                ColumnKind::Int { .. } | ColumnKind::Decimal { .. } | ColumnKind::Float | ColumnKind::Double => {
                    format!("({expression}) + 0")
                }
                _ => expression.to_string(),
            };
            if let Some(code) = warning(session, table, &value).await? {
                let object = format!("generated column `{}` of {}", column.name, table.name);
                let check = Check::new(ErrorCode::GeneratedColumnFails, &object);
                findings.push(check.warn(
                    format!("rows for which computing the column raises a warning ({code})"),
                    "rows that raise no warning; the job stops at such a row unless the target accepts row events from its account \
                     (REPLICATION_APPLIER)",
                    store_plainly(&column.name.as_str().into(), &table.name.to_string()),
                ));
            }
        }
    }
    Ok(findings)
}

/// Checks that a job can obtain the generated values that the target does not compute. `source` is the source server.
pub(crate) fn check_generated_values(table: &SourceTable, source: Flavor) -> Option<Diagnostic> {
    let is_lacking =
        |(at, column): &(usize, &Column)| column.is_generated && table.is_plain(&column.name) && !is_computable(table, *at);
    let (_, column) = table
        .columns
        .iter()
        .enumerate()
        .find(is_lacking)
        .filter(|_| source.omits_generated_in_updates())?;
    let object = format!("generated column `{}` of {}", column.name, table.name);
    Some(Check::new(ErrorCode::PlainColumnsNeedFullRows, &object).fail(
        format!("an ordinary column on the target, but {source} does not log its value in an UPDATE"),
        "a column that the target computes, or whose values are in the binary log",
        GENERATE_ON_TARGET,
    ))
}

/// Checks that the source logs full row images if the job uses `plain_columns`. The value of such a generated column is taken
/// from the row image, so the image must include it.
async fn check_images(session: &mut Session, tables: &[SourceTable]) -> Result<Option<Diagnostic>, Error> {
    let has_plain = |table: &&SourceTable| table.map.as_ref().is_some_and(|map| !map.plain_columns.is_empty());
    let Some(table) = tables.iter().find(has_plain) else {
        return Ok(None);
    };
    let found = global(session, "binlog_row_image").await?.unwrap_or_default();
    Ok((found != "FULL").then(|| {
        let object = format!("plain_columns of {}", table.name);
        Check::new(ErrorCode::PlainColumnsNeedFullRows, &object).fail(
            format!("binlog_row_image = {found} on the source"),
            "FULL, because the values of generated columns are taken from full row images",
            session
                .flavor()
                .advice("binlog_row_image", "FULL")
                .on(Side::Source)
                .note("Clients must reconnect for this to take effect."),
        )
    }))
}

/// Evaluates `value` for the sampled rows and returns the code of a warning; `None` if there is no warning or the query
/// cannot run.
async fn warning(session: &mut Session, table: &SourceTable, value: &str) -> Result<Option<u16>, Error> {
    let key = table.key.iter().flat_map(|key| &key.columns);
    let key: Vec<String> = key.map(|at| quote::identifier(&table.columns[*at].name)).collect();
    let mut orders = vec![String::new()];
    if !key.is_empty() {
        orders.push(format!("ORDER BY {} DESC", key.join(" DESC, ")));
    }
    for order in orders {
        let sql = format!(
            "COUNT(v) FROM (SELECT {value} AS v FROM {} {order} LIMIT {ROWS}) AS some",
            quote::base_table(&table.name)
        );
        let sql = session.flavor().time_limited(TIME_MAX_MS, &sql);
        // The expression comes from the server, so use a prepared statement to keep it from injecting further statements.
        let limit = std::time::Duration::from_secs(5);
        let asked = session
            .with_timeout(limit, "a check of generated column values", async |conn| {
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
