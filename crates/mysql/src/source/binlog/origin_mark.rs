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
use peer_schema::table::{Column, ColumnKind, SchemaId, TableSchema};

use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::positions::parse_set;
use crate::source::binlog::scope::ScopeTable;

/// The placeholder ID shared by all progress tables. It is never assigned to a replicated table.
pub(crate) const PROGRESS: SchemaId = SchemaId(u32::MAX);
pub(crate) const TABLE_NAME: &[u8] = b"progress";
const GTID_SET_AT: usize = 5;
const ORIGIN_AT: usize = 9;

/// The table as `sink::ownership::meta` creates it.
pub(crate) static PROGRESS_TABLE: LazyLock<Arc<ScopeTable>> = LazyLock::new(|| {
    let int = |bytes| ColumnKind::Int { bytes, unsigned: true };
    let text = |bytes_max| ColumnKind::VarChar { bytes_max };
    let columns = [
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
    let columns = columns.into_iter().map(|(name, kind)| Column::new(name, kind)).collect();
    let schema = TableSchema::new(TableName::new("peer_meta", "progress"), columns, 2);
    Arc::new(ScopeTable::new(PROGRESS, schema, Default::default()))
});

/// Returns the transaction origin recorded in these changes to a progress table, if any.
pub(crate) fn origin_of(changes: &[Change]) -> Option<Origin> {
    Origin::parse(text_at(changes.last()?.images().1?, ORIGIN_AT)?)
}

/// Returns the transactions that `job` has applied according to these changes; `None` if they do not update its progress row.
pub(crate) fn progress_of(job: &JobName, changes: &[Change]) -> Option<TransactionSet> {
    let (before, after) = changes.last()?.images();
    let after = after.filter(|_| before.and_then(|row| text_at(row, 0)) == Some(&job.0))?;
    TransactionSet::parse(text_at(after, GTID_SET_AT)?)
        .ok()
        .filter(|applied| !applied.is_empty())
}

/// Reads the transactions that `job` has applied from the progress table; `None` if the job has not started.
pub(crate) async fn read_progress(
    session: &mut Session,
    meta_schema: &str,
    job: &JobName,
) -> Result<Option<TransactionSet>, Error> {
    const NO_SUCH_TABLE: [Option<u16>; 2] = [Some(1146), Some(1049)];
    let table = quote::qualified(meta_schema, "progress");
    let job = quote::text(&job.0);
    let sql = format!("SELECT gtid_set FROM {table} WHERE job = {job} AND commit_seq > 0 ORDER BY incarnation DESC");
    match session.first::<String>(sql).await {
        Err(error) if NO_SUCH_TABLE.contains(&error.server_code()) => Ok(None),
        found => found?.map(|text| parse_set(session, &text)).transpose(),
    }
}

/// Returns a column of the row as text. Returns `None` if the value is NULL or a minimal image omits the column.
fn text_at(row: &Row, at: usize) -> Option<&str> {
    let values = PROGRESS_TABLE.layout.values(row).ok()?;
    std::str::from_utf8((*values.get(at)?)?).ok()
}
