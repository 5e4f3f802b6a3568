//! The two tables of a meta schema that concern objects (docs/algorithms/objects.md). Both are created when first needed.
//!
//! `installed_object` records what `peer` has created. Two servers may print one definition differently, so a record pairs the digest
//! of the source's definition with that of the target's. `stored_object` holds a job's objects for a takeover.

use std::collections::BTreeMap;

use peer_replication::ids::{JobId, JobName};
use peer_replication::objects::{ItemKind, ItemName};
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::meta::object_lock::ObjectLock;
use crate::session::Session;

const INSTALLED: &str = "installed_object";
const INSTALLED_DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, \
    kind VARCHAR(16) CHARACTER SET ascii NOT NULL, schema_name VARCHAR(64) NOT NULL, object_name VARCHAR(400) NOT NULL, \
    source_digest VARCHAR(64) NOT NULL, target_digest VARCHAR(64) NOT NULL, PRIMARY KEY (job, kind, schema_name, object_name)) \
    ENGINE=InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin ROW_FORMAT=DYNAMIC";
const STORED: &str = "stored_object";
const STORED_DEFINITION: &str = "(job VARCHAR(64) NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, version CHAR(32) NOT NULL, \
    part INT UNSIGNED NOT NULL, stored_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, content TEXT NOT NULL, \
    PRIMARY KEY (job, incarnation, version, part)) ENGINE=InnoDB CHARACTER SET ascii COLLATE ascii_bin";
/// The size of a row of `stored_object`, which fits a small `max_allowed_packet`.
const PART_BYTES: usize = 48 << 10;
/// An unused version is kept for this long, because its key may still be on its way through the job table.
const KEPT_MINUTES: u32 = 1;
/// Error codes for a missing table and a missing schema.
const NO_SUCH_TABLE: [u16; 2] = [1146, 1049];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectRecord {
    pub source_digest: String,
    /// Empty from just before the object is created until it is complete.
    pub target_digest: String,
}

/// The rows of `installed_object`, as one job or `peer copy` sees them.
pub(crate) struct ObjectRecords {
    table: String,
    /// Empty for `peer copy`.
    job: String,
    /// By item, and then by job.
    records: BTreeMap<ItemName, BTreeMap<String, ObjectRecord>>,
    has_table: bool,
}

impl ObjectRecords {
    /// Finds no records if the account may not read them.
    pub(crate) async fn read(session: &mut Session, meta_schema: &str, job: Option<&JobName>) -> Result<Self, Error> {
        type Columns = (String, String, String, String, String, String);
        let table = quote::qualified(meta_schema, INSTALLED);
        let sql = format!("SELECT job, kind, schema_name, object_name, source_digest, target_digest FROM {table}");
        let rows = match session.rows::<Columns>(sql).await {
            Err(error) if is_missing_table(&error) || error.is_missing_privilege() => None,
            rows => Some(rows?),
        };
        let mut records = Self {
            table,
            job: job.map(|name| name.0.clone()).unwrap_or_default(),
            records: BTreeMap::new(),
            has_table: rows.is_some(),
        };
        for (job, kind, schema, name, source_digest, target_digest) in rows.unwrap_or_default() {
            let Ok(kind) = kind.parse() else { continue };
            let record = ObjectRecord {
                source_digest,
                target_digest,
            };
            let item = ItemName::new(kind, &schema, &name);
            records.records.entry(item).or_default().insert(job, record);
        }
        Ok(records)
    }

    pub(crate) fn has_table(&self) -> bool {
        self.has_table
    }

    pub(crate) fn own(&self, item: &ItemName) -> Option<&ObjectRecord> {
        self.records.get(item)?.get(&self.job)
    }

    pub(crate) fn own_items(&self) -> Vec<ItemName> {
        self.records.keys().filter(|item| self.own(item).is_some()).cloned().collect()
    }

    /// Returns the digests of the definitions from which any job or copy has created the object with this digest.
    pub(crate) fn originals(&self, item: &ItemName, digest: &str) -> Vec<String> {
        let records = self.records.get(item).into_iter().flat_map(BTreeMap::values);
        let matching = records.filter(|record| record.target_digest == digest);
        matching.map(|record| record.source_digest.clone()).collect()
    }

    /// Requires the meta schema.
    pub(crate) async fn save(&mut self, session: &mut Session, item: &ItemName, record: ObjectRecord) -> Result<(), Error> {
        if self.own(item) == Some(&record) {
            return Ok(());
        }
        if !self.has_table {
            let sql = format!("CREATE TABLE IF NOT EXISTS {} {INSTALLED_DEFINITION}", self.table);
            session.execute(sql).await?;
            self.has_table = true;
        }
        let digests = [&record.source_digest, &record.target_digest].map(|digest| quote::text(digest));
        let sql = format!(
            "REPLACE INTO {} VALUES ({}, {})",
            self.table,
            self.key(item),
            digests.join(", ")
        );
        session.execute(sql).await?;
        self.records.entry(item.clone()).or_default().insert(self.job.clone(), record);
        Ok(())
    }

    pub(crate) async fn forget(&mut self, session: &mut Session, item: &ItemName) -> Result<(), Error> {
        if self.records.get_mut(item).and_then(|jobs| jobs.remove(&self.job)).is_some() {
            let columns = "job, kind, schema_name, object_name";
            let sql = format!("DELETE FROM {} WHERE ({columns}) = ({})", self.table, self.key(item));
            session.execute(sql).await?;
        }
        Ok(())
    }

    fn key(&self, item: &ItemName) -> String {
        let values = [&self.job, &item.kind.to_string(), &item.schema, &item.name];
        values.map(|value| quote::text(value)).join(", ")
    }
}

/// Drops the job's own views that have the name of one of these new tables. The source has dropped such a view earlier in its log,
/// but objects are reconciled only after the job has applied that part of the log. The job creates no view until the session releases its lock.
pub(crate) async fn drop_replaced_views(
    session: &mut Session,
    meta_schema: &str,
    job: &JobName,
    tables: &[TableName],
) -> Result<(), Error> {
    ObjectLock::Schemas.acquire(session, meta_schema, job).await?;
    let mut records = ObjectRecords::read(session, meta_schema, Some(job)).await?;
    for table in tables {
        let item = ItemName::new(ItemKind::View, &table.schema, &table.table);
        let is_view = format!(
            "SELECT 1 FROM information_schema.VIEWS WHERE {}",
            quote::table_condition(table)
        );
        if records.own(&item).is_some() && session.exists(is_view).await? {
            session.execute(format!("DROP VIEW {}", quote::table(table))).await?;
            records.forget(session, &item).await?;
        }
    }
    Ok(())
}

/// Must precede a change of the schema's default collation, which a running or interrupted installer would otherwise undo when it
/// restores the collation that it has saved. The job creates no program until the session releases its lock.
pub(crate) async fn discard_saved_collation(
    session: &mut Session,
    meta_schema: &str,
    job: &JobName,
    schema: &str,
) -> Result<(), Error> {
    ObjectLock::Schemas.acquire(session, meta_schema, job).await?;
    let mut records = ObjectRecords::read(session, meta_schema, Some(job)).await?;
    records.forget(session, &ItemName::new(ItemKind::Schema, schema, "")).await
}

/// Stores one version in a single transaction, and deletes the old versions that are not in `kept`. Requires the meta schema.
pub(crate) async fn store(
    session: &mut Session,
    meta_schema: &str,
    job: &JobId,
    (version, content): (&str, &str),
    kept: &[String],
) -> Result<(), Error> {
    let table = quote::qualified(meta_schema, STORED);
    let unused = format!(
        "DELETE FROM {} AND version NOT IN ({}) AND stored_at < NOW() - INTERVAL {KEPT_MINUTES} MINUTE",
        stored_rows(meta_schema, job),
        kept.iter().map(|version| quote::text(version) + ", ").collect::<String>() + "''"
    );
    match session.execute(unused).await {
        Err(error) if is_missing_table(&error) => {
            let sql = format!("CREATE TABLE IF NOT EXISTS {table} {STORED_DEFINITION}");
            session.execute(sql).await?
        }
        deleted => deleted?,
    };
    let key = format!("{}, {}, {}", quote::text(&job.name.0), job.incarnation, quote::text(version));
    session.execute("BEGIN").await?;
    for (part, bytes) in content.as_bytes().chunks(PART_BYTES).enumerate() {
        let text = quote::text(&String::from_utf8_lossy(bytes));
        let sql = format!("INSERT IGNORE INTO {table} (job, incarnation, version, part, content) VALUES ({key}, {part}, {text})");
        session.execute(sql).await?;
    }
    session.execute("COMMIT").await.map(drop)
}

/// Returns an empty text if there is no such version.
pub(crate) async fn load(session: &mut Session, meta_schema: &str, job: &JobId, version: &str) -> Result<String, Error> {
    let rows = stored_rows(meta_schema, job);
    let sql = format!(
        "SELECT content FROM {rows} AND version = {} ORDER BY part",
        quote::text(version)
    );
    match session.rows::<String>(sql).await {
        Err(error) if is_missing_table(&error) => Ok(String::new()),
        parts => Ok(parts?.concat()),
    }
}

/// Deletes the job's stored objects. The records stay, so that a new job of the same name can update the objects.
pub(crate) async fn purge(session: &mut Session, meta_schema: &str, job: &JobId) -> Result<(), Error> {
    match session
        .execute(format!("DELETE FROM {}", stored_rows(meta_schema, job)))
        .await
    {
        Err(error) if is_missing_table(&error) => Ok(()),
        deleted => deleted.map(drop),
    }
}

fn stored_rows(meta_schema: &str, job: &JobId) -> String {
    let table = quote::qualified(meta_schema, STORED);
    format!(
        "{table} WHERE job = {} AND incarnation = {}",
        quote::text(&job.name.0),
        job.incarnation
    )
}

fn is_missing_table(error: &Error) -> bool {
    error.server_code().is_some_and(|code| NO_SUCH_TABLE.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_tables_match_golden_file() {
        let golden = include_str!("../../../../tests/golden/v1/peer_meta.sql");
        for (name, definition) in [(INSTALLED, INSTALLED_DEFINITION), (STORED, STORED_DEFINITION)] {
            assert!(golden.contains(&format!("`{name}` {definition};")), "{name}");
        }
    }
}
