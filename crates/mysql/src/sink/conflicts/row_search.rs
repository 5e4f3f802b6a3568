//! Finds and locks the rows of a target table that conflict with a change.

use std::time::Duration;

use mysql_async::Value;
use mysql_async::prelude::Queryable;
use peer_replication::apply::RowDisplay;
use peer_schema::quote;
use peer_schema::row::{Change, Row};

use crate::error::Error;
use crate::schema::canonical::{self, RowEncoder};
use crate::session::Session;
use crate::sink::conflicts::row_display::{display, unreadable};
use crate::sink::owner::Owner;
use crate::sink::rows::statement::TableSql;

/// Maximum number of conflicting rows that are shown. There can be several, because a row can conflict with a different row on
/// each unique key.
const FOUND_MAX: usize = 3;
/// Time limit for finding the conflicting rows. The search scans the table if there is no usable index.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(60);

struct UniqueKeySearch {
    name: String,
    /// Whether the source's rows are unique in this key too.
    is_implied: bool,
    /// The condition for the rows that have the new row's value; `None` if that value is NULL or unknown.
    condition: Option<String>,
}

pub(super) struct BlockingRows {
    /// The target row that has the change's key, and whether that row is identical to the source's before image.
    pub own: Option<(RowDisplay, bool)>,
    /// Other rows that share a unique value with the new row.
    pub duplicates: Vec<RowDisplay>,
    /// Whether one of `duplicates` has the key of the new row.
    pub is_key_taken: bool,
    /// The SQL condition that finds `duplicates`; `None` if no unique value is known.
    pub duplicate_condition: Option<String>,
}

pub(super) struct RowSearch<'a> {
    session: &'a mut Session,
    owner: &'a Owner,
    sql: &'a TableSql,
}

impl<'a> RowSearch<'a> {
    pub(super) fn new(session: &'a mut Session, owner: &'a Owner, sql: &'a TableSql) -> Self {
        Self { session, owner, sql }
    }

    pub(super) async fn has_row(&mut self, condition: &str) -> Result<bool, Error> {
        let sql = format!(
            "SELECT 1 FROM {} WHERE {condition} LIMIT 1 FOR UPDATE",
            quote::base_table(self.sql.name())
        );
        let found = self.session.exists(sql).await;
        found.map_err(|error| error.with_table(self.sql.name()))
    }

    /// Whether the target already has exactly the row that an insert or update produces. False for keyless tables and
    /// partial images, where this cannot be determined.
    pub(super) async fn has_result(&mut self, change: &Change) -> Result<bool, Error> {
        let is_known = self.sql.has_key() && !matches!(change.plain(), Change::Partial { .. });
        let (true, (before, Some(after))) = (is_known, change.images()) else {
            return Ok(false);
        };
        let keys = before.into_iter().chain([after]).map(|row| self.sql.key_condition(row));
        let keys: Vec<String> = keys.collect::<Result<_, _>>()?;
        let found = self
            .select(&format!("({})", keys.join(" OR ")), &self.sql.exact_condition(after)?)
            .await?;
        Ok(matches!(found[..], [(_, true)]))
    }

    /// Whether the row that `condition` selects is identical to one of `rows`. `exists` says whether such a row exists.
    pub(super) async fn matches_any(&mut self, condition: &str, exists: bool, rows: &[Option<Row>]) -> Result<bool, Error> {
        let images: Vec<String> = rows
            .iter()
            .flatten()
            .map(|row| self.sql.exact_condition(row))
            .collect::<Result<_, _>>()?;
        if !exists || images.is_empty() {
            return Ok(!exists && rows.contains(&None));
        }
        let sql = format!(
            "SELECT 1 FROM {} WHERE {condition} AND ({})",
            quote::base_table(self.sql.name()),
            images.join(" OR ")
        );
        self.session.exists(sql).await
    }

    pub(super) async fn find_blocking_rows(
        &mut self,
        before: Option<&Row>,
        after: Option<&Row>,
        exactly: &str,
    ) -> Result<BlockingRows, Error> {
        let own = match before {
            Some(before) if self.sql.has_key() => {
                let key = self.sql.key_condition(before)?;
                self.select(&key, exactly).await?.into_iter().next()
            }
            _ => None,
        };
        let mut duplicate_condition = match after {
            Some(after) => self.duplicate_condition(after).await?,
            None => None,
        };
        if let (Some(condition), Some(before)) = (&mut duplicate_condition, before)
            && self.sql.has_key()
        {
            *condition = format!("({condition}) AND NOT {}", self.sql.key_condition(before)?);
        }
        let same_key = match after.filter(|_| self.sql.has_key()) {
            Some(after) => self.sql.key_condition(after)?,
            None => "FALSE".to_owned(),
        };
        let duplicates = match &duplicate_condition {
            Some(condition) => self.select(condition, &same_key).await?,
            None => Vec::new(),
        };
        Ok(BlockingRows {
            own,
            is_key_taken: duplicates.iter().any(|(_, has_same_key)| *has_same_key),
            duplicates: duplicates.into_iter().map(|(image, _)| image).collect(),
            duplicate_condition,
        })
    }

    /// Locks and returns the rows that match `condition`. Each row is paired with a flag that says whether it also matches
    /// `exactly`.
    pub(super) async fn select(&mut self, condition: &str, exactly: &str) -> Result<Vec<(RowDisplay, bool)>, Error> {
        let table = std::sync::Arc::clone(self.sql.table());
        let sql = format!(
            "SELECT {}, ({exactly}) FROM {} WHERE {condition} LIMIT {FOUND_MAX} FOR UPDATE",
            canonical::select_list(&table.schema, self.session.flavor()),
            quote::base_table(self.sql.name())
        );
        let found = stored_values(self.session, sql).await?;
        let mut encoder = RowEncoder::new(&table.schema);
        let image = |mut values: Vec<Value>| {
            let is_exact = matches!(values.pop(), Some(Value::Int(1) | Value::UInt(1)));
            match encoder.encode(&values) {
                Ok(row) => (display(&table, &row), is_exact),
                Err(error) => (unreadable(&error.to_string()), is_exact),
            }
        };
        Ok(found.into_iter().map(image).collect())
    }

    /// Returns the condition for rows that have one of the new row's unique values. Functional keys are ignored.
    pub(super) async fn duplicate_condition(&mut self, after: &Row) -> Result<Option<String>, Error> {
        let conditions: Vec<String> = self
            .unique_keys(after)
            .await?
            .into_iter()
            .filter_map(|key| key.condition)
            .collect();
        Ok((!conditions.is_empty()).then(|| format!("({})", conditions.join(" OR "))))
    }

    /// Returns a unique key that only the target has, if it rejects the new row because of a row that the source's keys would permit.
    pub(super) async fn rejecting_foreign_index(
        &mut self,
        before: Option<&Row>,
        after: &Row,
        is_duplicate: bool,
    ) -> Result<Option<String>, Error> {
        let (implied, foreign): (Vec<_>, Vec<_>) = self.unique_keys(after).await?.into_iter().partition(|key| key.is_implied);
        let conditions = implied.into_iter().filter_map(|key| key.condition);
        let displaced = conditions.chain(["FALSE".to_owned()]).collect::<Vec<_>>().join(" OR ");
        let own = match before.filter(|_| self.sql.has_key()) {
            Some(before) => self.sql.key_condition(before)?,
            None => "FALSE".to_owned(),
        };
        let mut unsearchable = None;
        for key in foreign {
            match key.condition {
                Some(condition)
                    if self
                        .has_row(&format!("{condition} AND ({displaced} OR {own}) IS NOT TRUE"))
                        .await? =>
                {
                    return Ok(Some(key.name));
                }
                None if is_duplicate && !self.has_row(&format!("({displaced}) AND NOT {own}")).await? => {
                    unsearchable = Some(key.name)
                }
                _ => {}
            }
        }
        Ok(unsearchable)
    }

    /// Returns the unique keys that the target has now.
    async fn unique_keys(&mut self, after: &Row) -> Result<Vec<UniqueKeySearch>, Error> {
        let schema = &self.sql.table().schema;
        let sql = format!(
            "SELECT index_name, column_name, sub_part FROM information_schema.statistics WHERE {} \
             AND non_unique = 0 ORDER BY index_name, seq_in_index",
            quote::table_condition(&schema.name)
        );
        let parts: Vec<(String, Option<String>, Option<u64>)> = self.owner.control().await?.rows(sql).await?;
        let mut keys = Vec::new();
        for key in parts.chunk_by(|one, other| one.0 == other.0) {
            let conditions = key.iter().map(|(_, column, prefix)| match column {
                Some(column) => self.equals(after, column, *prefix),
                None => Ok(None),
            });
            let conditions: Option<Vec<String>> = conditions.collect::<Result<_, Error>>()?;
            let name = &key[0].0;
            let is_covered = |own: &str| {
                key.iter()
                    .any(|(_, column, prefix)| column.as_deref() == Some(own) && prefix.is_none())
            };
            let mut unique = schema.definition.indexes.iter().filter(|index| index.is_unique());
            keys.push(UniqueKeySearch {
                is_implied: unique.any(|own| own.name == *name || !own.is_functional() && own.columns().all(is_covered)),
                name: name.clone(),
                condition: conditions.map(|conditions| format!("({})", conditions.join(" AND "))),
            });
        }
        Ok(keys)
    }

    /// Returns the condition that compares one column of a unique key in the same way as the server. Returns `None` if the source
    /// does not have the column, or if the value is NULL, which never clashes.
    fn equals(&self, row: &Row, column: &str, prefix: Option<u64>) -> Result<Option<String>, Error> {
        let columns = &self.sql.table().schema.columns;
        let same_name = |at: &usize| columns[*at].name.to_lowercase() == column.to_lowercase();
        let Some(at) = (0..columns.len()).find(same_name) else {
            return Ok(None);
        };
        let Some(value) = self.sql.value(row, at)? else {
            return Ok(None);
        };
        let name = self.sql.quoted_column(at);
        Ok(Some(match prefix {
            None => format!("{name} = {value}"),
            Some(length) => format!("LEFT({name}, {length}) = LEFT({value}, {length})"),
        }))
    }
}

/// Runs a query whose columns begin with `canonical::select_list`.
pub(super) async fn stored_values(session: &mut Session, sql: String) -> Result<Vec<Vec<Value>>, Error> {
    // Read strings without conversion, because row images hold the stored bytes.
    session.execute("SET SESSION character_set_results = NULL").await?;
    let rows = session
        .with_timeout(INSPECTION_TIMEOUT, "the search for the conflicting row", async |conn| {
            conn.exec(sql, ()).await
        })
        .await;
    if !rows.as_ref().is_err_and(Error::is_connection_gone) {
        session.execute("SET SESSION character_set_results = utf8mb4").await?;
    }
    Ok(rows?.into_iter().map(mysql_async::Row::unwrap).collect())
}
