//! The mark of a transaction that peer applied: its change of `peer_meta.progress`, which says where the transaction was before
//! (`core::stream::origin`).
//!
//! Only the table in the job's own meta schema counts. Any user can create a table with the same name and columns in another schema.

use std::sync::{Arc, LazyLock};

use crate::core::ids::JobName;
use crate::core::row::change::{Change, Row};
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::origin::Origin;
use crate::core::table::schema::{Column, ColumnKind, SchemaId, TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat::parse_set;
use crate::mysql::source::binlog::scope::ScopeTable;

/// Number of each table with progress. No table of a job has it.
pub(crate) const PROGRESS: SchemaId = SchemaId(u32::MAX);
pub(crate) const TABLE_NAME: &[u8] = b"progress";
const GTID_SET_AT: usize = 5;
const ORIGIN_AT: usize = 9;

/// The table as `mysql::sink::ownership::meta` makes it.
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

/// Returns what changes of such a table say of their transaction. `None` if they say nothing.
pub(crate) fn origin_of(changes: &[Change]) -> Option<Origin> {
    Origin::parse(text_at(changes.last()?.images().1?, ORIGIN_AT)?)
}

/// Returns the transactions that a job has applied with these changes; `None` if they are not about its progress.
pub(crate) fn progress_of(job: &JobName, changes: &[Change]) -> Option<GtidSet> {
    let (before, after) = changes.last()?.images();
    let after = after.filter(|_| before.and_then(|row| text_at(row, 0)) == Some(&job.0))?;
    GtidSet::parse(text_at(after, GTID_SET_AT)?)
        .ok()
        .filter(|applied| !applied.is_empty())
}

/// Reads the same from the table as it is now; `None` if that job has not begun.
pub(crate) async fn read_progress(session: &mut Session, meta_schema: &str, job: &JobName) -> Result<Option<GtidSet>, Error> {
    const NO_SUCH_TABLE: [Option<u16>; 2] = [Some(1146), Some(1049)];
    let (table, job) = (quote::qualified(meta_schema, "progress"), quote::text(&job.0));
    match session
        .first::<String>(format!(
            "SELECT gtid_set FROM {table} WHERE job = {job} AND commit_seq > 0 ORDER BY incarnation DESC"
        ))
        .await
    {
        Err(error) if NO_SUCH_TABLE.contains(&error.server_code()) => Ok(None),
        found => found?.map(|text| parse_set(session, &text)).transpose(),
    }
}

/// `None` if the value is NULL, as those are that a minimal image leaves out.
fn text_at(row: &Row, at: usize) -> Option<&str> {
    let mut values = Vec::new();
    PROGRESS_TABLE.layout.split(&row.0, &mut values).ok()?;
    std::str::from_utf8((*values.get(at)?)?).ok()
}
