//! Confirms under a metadata lock that a name is a table's, for the statements that cannot say so with `quote::base_table`
//! (docs/algorithms/objects.md#views-that-run-code).
//!
//! Every server evaluates a view that a statement reads or writes. MariaDB also evaluates parts of it for `SHOW CREATE TABLE`, for
//! `information_schema.COLUMNS`, and for the statistics in `information_schema.TABLES`, whatever the condition on `TABLE_TYPE` is.

use std::collections::BTreeMap;

use itertools::Itertools;
use mysql_async::prelude::FromRow;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::session::Session;

/// Tables per query, so that their columns stay far below the size limit of a result.
pub(crate) const TABLES_PER_BATCH: usize = 100;
/// Errors for an unknown schema and an unknown table. A view counts as an unknown table.
pub(crate) const NO_SUCH_TABLE: [u16; 2] = [1049, 1146];

/// Keeps the metadata locks of a session's statements until `release`. It leaves an open transaction as it was.
#[must_use]
pub(crate) struct HeldLocks {
    release: &'static str,
}

impl HeldLocks {
    /// Only for MariaDB.
    pub(crate) async fn begin(session: &mut Session) -> Result<Self, Error> {
        let (begin, release) = if session.first("SELECT @@in_transaction").await? == Some(true) {
            (
                "SAVEPOINT peer_locks",
                "ROLLBACK TO SAVEPOINT peer_locks; RELEASE SAVEPOINT peer_locks",
            )
        } else {
            ("START TRANSACTION", "ROLLBACK")
        };
        session.execute(begin).await?;
        Ok(Self { release })
    }

    /// Returns `outcome`, unless only the release has failed.
    pub(crate) async fn release<T>(self, session: &mut Session, outcome: Result<T, Error>) -> Result<T, Error> {
        if outcome.as_ref().is_err_and(Error::is_connection_gone) {
            return outcome;
        }
        let released = session.execute(self.release).await;
        outcome.and_then(|value| released.map(|_| value))
    }
}

/// Returns a statement that takes the metadata lock of a write until the transaction ends, and fails if the name is a view's.
pub(crate) fn write_lock(name: &TableName) -> String {
    format!(
        "SET @peer_lock = (SELECT 1 FROM {} WHERE FALSE FOR UPDATE)",
        quote::base_table(name)
    )
}

/// Returns the tables and sequences of a schema.
pub(crate) async fn names_in(session: &mut Session, schema: &str) -> Result<Vec<TableName>, Error> {
    let sql = format!(
        "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE <> 'VIEW' AND TABLE_SCHEMA = {}",
        quote::text(schema)
    );
    let tables = session.rows::<String>(sql).await?;
    Ok(tables.into_iter().map(|table| TableName::new(schema, table)).collect())
}

/// Runs a query that describes these tables, such as `SHOW CREATE TABLE`.
///
/// # Errors
/// On MariaDB, also if one of them is missing, is a view, or may not be read.
pub(crate) async fn describe<T>(session: &mut Session, names: &[TableName], sql: &str) -> Result<Vec<T>, Error>
where
    T: FromRow + Send + 'static,
{
    if !session.flavor().evaluates_described_views() {
        return session.rows(sql).await;
    }
    let reads = names
        .iter()
        .map(|name| format!("SELECT 1 FROM {} LIMIT 0", quote::base_table(name)))
        .join(";");
    let locks = HeldLocks::begin(session).await?;
    let rows = match session.execute(reads).await {
        Ok(_) => session.rows(sql).await,
        Err(error) => Err(error),
    };
    locks.release(session, rows).await
}

/// Runs `select`, a query of `information_schema` that ends with `WHERE` or `AND`, for each of these tables that `describe` accepts.
pub(crate) async fn describe_each<T>(session: &mut Session, names: &[TableName], select: &str) -> Result<Vec<T>, Error>
where
    T: FromRow + Send + 'static,
{
    let mut rows = Vec::new();
    let mut batches: Vec<&[TableName]> = names.chunks(TABLES_PER_BATCH).rev().collect();
    while let Some(batch) = batches.pop() {
        match describe(session, batch, &format!("{select} {}", tables_condition(batch))).await {
            Ok(found) => rows.extend(found),
            Err(error) if !is_unreadable(&error) => return Err(error),
            Err(_) if batch.len() > 1 => batches.extend(batch.chunks(1).rev()),
            Err(_) => {}
        }
    }
    Ok(rows)
}

fn is_unreadable(error: &Error) -> bool {
    /// The table's engine is not loaded, or has lost the table.
    const BROKEN: [u16; 2] = [1286, 1932];
    let has_code = |codes: [u16; 2]| error.server_code().is_some_and(|code| codes.contains(&code));
    error.is_missing_privilege() || has_code(NO_SUCH_TABLE) || has_code(BROKEN)
}

/// Returns the `information_schema` condition that selects the rows for these tables.
pub(crate) fn tables_condition(names: &[TableName]) -> String {
    let mut by_schema: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for name in names {
        by_schema.entry(&name.schema).or_default().push(quote::text(&name.table));
    }
    let of_schema = |(schema, tables): (&str, Vec<String>)| {
        format!(
            "TABLE_SCHEMA = {} AND TABLE_NAME IN ({})",
            quote::text(schema),
            tables.join(", ")
        )
    };
    // Add an `IN` list of schemas, because with only the `OR` conditions the server scans the tables of all schemas.
    let schemas: Vec<String> = by_schema.keys().map(|schema| quote::text(schema)).collect();
    let conditions: Vec<String> = by_schema.into_iter().map(of_schema).collect();
    format!("(TABLE_SCHEMA IN ({}) AND ({}))", schemas.join(", "), conditions.join(" OR "))
}
