//! Recognizes transactions that `peer` itself applied. Each of them changes `peer_meta.progress`, and that change records the
//! transaction's origin (`peer_replication::stream::origin`).
//!
//! Only the table in the job's own meta schema counts. Any user can create a table with the same name and columns in another schema.

use std::sync::{Arc, LazyLock};

use peer_replication::ids::JobName;
use peer_replication::stream::{Origin, TransactionSet};
use peer_schema::quote;
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, SchemaId, SourceTable, TableSchema};
use peer_upgrade::meta_schema::FORMER_PROGRESS_COLUMNS;

use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::positions::parse_set;
use crate::source::binlog::rows_event;
use crate::source::binlog::scope::ScopeTable;

/// The placeholder ID shared by all progress tables. It is never assigned to a replicated table.
pub(crate) const PROGRESS: SchemaId = SchemaId(u32::MAX);
pub(crate) const TABLE_NAME: &[u8] = b"progress";
const GTID_SET_AT: usize = 5;
const ORIGIN_AT: usize = 9;

const COLUMNS: usize = 13;

/// The table as `sink::ownership::meta` creates it, and as it was before an upgrade that the reader has yet to reach.
pub(crate) static PROGRESS_TABLES: LazyLock<[Arc<ScopeTable>; 2]> =
    LazyLock::new(|| [COLUMNS, FORMER_PROGRESS_COLUMNS].map(progress_table));

fn progress_table(column_count: usize) -> Arc<ScopeTable> {
    let int = |bytes| ColumnKind::Int { bytes, unsigned: true };
    let text = |bytes_max| ColumnKind::VarChar { bytes_max };
    let columns: [_; COLUMNS] = [
        ("job", text(64)),
        ("incarnation", int(8)),
        ("sentinel_key", int(1)),
        ("commit_seq", int(8)),
        ("epoch", int(8)),
        ("gtid_set", ColumnKind::Text { length_bytes: 3 }),
        ("source_uuid", text(1020)),
        ("binlog_file", text(1020)),
        ("binlog_pos", int(8)),
        ("origin", text(1024)),
        ("source_commit_us", int(8)),
        ("updated_at", ColumnKind::Timestamp { fsp: 6 }),
        ("fingerprint", text(512)),
    ];
    let columns = columns
        .into_iter()
        .take(column_count)
        .map(|(name, kind)| Column::new(name, kind));
    let schema = SourceTable::from(TableSchema::new(
        TableName::new("peer_meta", "progress"),
        columns.collect(),
        2,
    ));
    Arc::new(ScopeTable::new(PROGRESS, schema, Default::default()))
}

/// The changes that one row event makes to a progress table.
pub(crate) struct ProgressChanges {
    table: &'static ScopeTable,
    changes: Vec<Change>,
}

impl ProgressChanges {
    /// The event's column count selects the table. Returns `None` if the event cannot be decoded.
    pub(crate) fn decode(event_kind: u8, body: &[u8]) -> Option<Self> {
        PROGRESS_TABLES.iter().find_map(|table| {
            let changes = rows_event::changes(event_kind, body, table).ok()?;
            Some(Self { table, changes })
        })
    }

    pub(crate) fn is_insert(&self) -> bool {
        matches!(self.changes[..], [Change::Insert { .. }])
    }

    /// Returns the transaction origin recorded in these changes, if any.
    pub(crate) fn origin(&self) -> Option<Origin> {
        Origin::parse(self.text_at(self.changes.last()?.images().1?, ORIGIN_AT)?)
    }

    /// Returns the transactions that `job` has applied according to these changes; `None` if they do not update its progress row.
    pub(crate) fn progress_of(&self, job: &JobName) -> Option<TransactionSet> {
        let (before, after) = self.changes.last()?.images();
        let after = after.filter(|_| before.and_then(|row| self.text_at(row, 0)) == Some(&job.0))?;
        TransactionSet::parse(self.text_at(after, GTID_SET_AT)?)
            .ok()
            .filter(|applied| !applied.is_empty())
    }

    /// Returns a column of the row as text. Returns `None` if the value is NULL or a minimal image omits the column.
    fn text_at<'a>(&self, row: &'a Row, at: usize) -> Option<&'a str> {
        let values = self.table.layout.values(row).ok()?;
        std::str::from_utf8((*values.get(at)?)?).ok()
    }
}

/// Reads the transactions that `job` has applied from the progress table; `None` if the job has not started.
pub(crate) async fn read_progress(
    session: &mut Session,
    meta_schema: &str,
    job: &JobName,
) -> Result<Option<TransactionSet>, Error> {
    const NO_SUCH_TABLE: [Option<u16>; 2] = [Some(1146), Some(1049)];
    const NO_SUCH_COLUMN: u16 = 1054;
    let table = quote::qualified(meta_schema, "progress");
    let job = quote::text(&job.0);
    let sql = format!("SELECT gtid_set FROM {table} WHERE job = {job} AND commit_seq > 0 ORDER BY incarnation DESC");
    match session.first::<String>(sql).await {
        Err(error) if error.server_code() == Some(NO_SUCH_COLUMN) => Err(Error::blocked(
            format!("schema {meta_schema} on the source"),
            "its upgrade, because an older version of peer has created it",
            "a meta schema in the current format",
            "resume the reverse job, which upgrades the schema",
        )),
        Err(error) if NO_SUCH_TABLE.contains(&error.server_code()) => Ok(None),
        found => found?.map(|text| parse_set(session, &text)).transpose(),
    }
}
