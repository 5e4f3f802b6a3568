//! Reads a job's progress from the meta tables, and builds the statements that update it inside a group.
//!
//! `committed_progress` reads once, after the fence is acquired; from then on, it updates its in-memory state together with the
//! tables. The statements are never executed here, because they must commit with the group's rows.

use data_encoding::HEXLOWER;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId, Seq};
use peer_replication::stream::{
    BinlogPosition, CopyRow, ExistingRowsAction, PositionError, Progress, ProgressEdit, ResyncCounts, TransactionSet,
};
use peer_schema::quote;
use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_condition, job_values};
use crate::source::binlog::positions::parse_set;

/// Maximum total size of one job's table definitions: enough for about 50,000 tables, assuming 10 KiB each.
pub(super) const DEFINITIONS_BYTES_MAX: usize = 512 << 20;

/// Reads progress with a locking read, after the fence is acquired. Inserts the row with commit number 0 if it is missing.
pub(crate) async fn read(session: &mut Session, meta: &Meta, job: &JobId, epoch: Epoch) -> Result<Progress, Error> {
    type Columns = (u64, String, String, String, u64, String);
    // Two owners may insert the first row concurrently. The newer epoch wins, and the other owner's commits are rejected.
    let sql = format!(
        "INSERT INTO {} (job, incarnation, commit_seq, epoch, gtid_set, source_uuid, binlog_file, binlog_pos, origin, source_commit_us) \
         VALUES ({}, 0, {epoch}, '', '', '', 0, '', 0) ON DUPLICATE KEY UPDATE epoch = GREATEST(epoch, VALUES(epoch))",
        meta.table("progress"),
        job_values(job)
    );
    session.execute(sql).await?;
    let sql = format!(
        "SELECT commit_seq, gtid_set, source_uuid, binlog_file, binlog_pos, fingerprint FROM {} FOR UPDATE",
        meta.job_rows("progress", job)
    );
    let row: Option<Columns> = session.first(sql).await?;
    let (seq, executed, source_uuid, file, offset, fingerprint) =
        row.ok_or_else(|| session.unexpected("no progress", "the row inserted a moment ago"))?;
    let executed =
        TransactionSet::parse(&executed).map_err(|error| session.unexpected(error.to_string(), "a GTID set in progress"))?;
    let sql = format!("SELECT gtid_set FROM {}", meta.job_rows("acknowledged", job));
    let acknowledged = session.first::<String>(sql).await?;
    Ok(Progress {
        acknowledged: acknowledged.map(|text| parse_set(session, &text)).transpose()?,
        seq: Seq(seq),
        executed: executed.into(),
        fingerprint: fingerprint
            .parse()
            .map_err(|error: PositionError| session.unexpected(error.to_string(), "a fingerprint in progress"))?,
        source_uuid,
        position: BinlogPosition { file, offset },
        copy: read_copy(session, meta, job).await?,
        tables: read_tables(session, meta, job).await?,
        scope: read_json(session, meta, job, "scope").await?,
        catalog: read_json(session, meta, job, "catalog").await?.unwrap_or_default(),
        next_scope: None,
        skips_backlog: false,
        skips: TransactionSet::default(),
        target_uuid: String::new(),
        unfinished: TransactionSet::default(),
    })
}

/// Returns the statement that stores `Progress::acknowledged`.
pub(crate) fn acknowledged_statement(meta: &Meta, job: &JobId, acknowledged: Option<&TransactionSet>) -> String {
    let table = meta.table("acknowledged");
    match acknowledged {
        Some(set) => format!(
            "REPLACE INTO {table} VALUES ({}, {})",
            job_values(job),
            quote::text(&set.to_string())
        ),
        None => format!("DELETE FROM {table} WHERE {}", job_condition(job)),
    }
}

/// Reads the job's row of the table `scope` or `catalog`; `None` if it has none yet.
pub(crate) async fn read_json<T: DeserializeOwned>(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    table: &str,
) -> Result<Option<T>, Error> {
    let sql = format!("SELECT definition FROM {}", meta.job_rows(table, job));
    let Some(text) = session.first::<String>(sql).await? else {
        return Ok(None);
    };
    let read = serde_json::from_str(&text).map(Some);
    read.map_err(|error| session.unexpected(error.to_string(), format!("the {table} of a job as JSON")))
}

pub(crate) async fn read_copy(session: &mut Session, meta: &Meta, job: &JobId) -> Result<Vec<CopyRow>, Error> {
    let sql = format!(
        "SELECT schema_name, table_name, last_key, rows_copied, rows_estimate, state, existing_rows, start_gtid_set, rows_written, \
         rows_deleted, rows_left FROM {} ORDER BY ordinal",
        meta.job_rows("copy", job)
    );
    type Columns = (
        String,
        String,
        String,
        u64,
        Option<u64>,
        String,
        String,
        String,
        u64,
        u64,
        u64,
    );
    let rows: Vec<Columns> = session.rows(sql).await?;
    rows.into_iter()
        .map(
            |(schema, table, cursor, rows, rows_estimate, state, old_rows, since, written, deleted, left)| {
                let cursor = parse_key(&cursor)
                    .map_err(|found| session.unexpected(Redactable::sensitive(found), "a key in copy.last_key"))?;
                Ok(CopyRow {
                    table: TableName { schema, table },
                    cursor,
                    rows,
                    rows_estimate,
                    resync: ResyncCounts { written, deleted, left },
                    reconciliation: Default::default(),
                    is_done: is_copied(&state),
                    lacks_indexes: matches!(state.as_str(), "copying_unindexed" | "indexing"),
                    since: TransactionSet::parse(&since)
                        .map_err(|error| session.unexpected(error.to_string(), "a GTID set in copy.start_gtid_set"))?,
                    old_rows: parse_old_rows(&old_rows)
                        .ok_or_else(|| session.unexpected(old_rows, "a known value in copy.existing_rows"))?,
                })
            },
        )
        .collect()
}

/// Whether this copy state means that all rows of the table are on the target.
fn is_copied(state: &str) -> bool {
    matches!(state, "indexing" | "done")
}

pub(crate) async fn read_tables(session: &mut Session, meta: &Meta, job: &JobId) -> Result<Vec<SourceTable>, Error> {
    let job_rows = meta.job_rows("table_definition", job);
    let sql = format!("SELECT definition FROM {job_rows} ORDER BY ordinal");
    let definitions: Vec<String> = session.rows_up_to(DEFINITIONS_BYTES_MAX, sql).await?;
    definitions.iter().map(|text| parse_definition(session, text)).collect()
}

pub(super) fn parse_definition(session: &Session, text: &str) -> Result<SourceTable, Error> {
    serde_json::from_str(text).map_err(|error| session.unexpected(error.to_string(), "a table's definition as JSON"))
}

/// The value of `copy.existing_rows`.
fn format_old_rows(old_rows: ExistingRowsAction) -> &'static str {
    match old_rows {
        ExistingRowsAction::None => "none",
        ExistingRowsAction::Emptied => "truncate",
        ExistingRowsAction::Dropped => "drop",
        ExistingRowsAction::Compared | ExistingRowsAction::Published => "merge",
    }
}

fn parse_old_rows(text: &str) -> Option<ExistingRowsAction> {
    let all = [
        ExistingRowsAction::None,
        ExistingRowsAction::Emptied,
        ExistingRowsAction::Dropped,
        ExistingRowsAction::Compared,
    ];
    all.into_iter().find(|old_rows| format_old_rows(*old_rows) == text)
}

/// Writes the job's row of the table `scope` or `catalog`.
pub(crate) fn json_statement(meta: &Meta, job: &JobId, table: &str, value: &impl Serialize) -> String {
    let definition = serde_json::to_string(value).expect("these values have only text and number keys");
    format!(
        "INSERT INTO {} (job, incarnation, definition) VALUES ({}, {}) ON DUPLICATE KEY UPDATE definition = VALUES(definition)",
        meta.table(table),
        job_values(job),
        quote::text(&definition)
    )
}

/// Returns the upsert of a copy row, which affects 1 row on insert and 2 on update.
pub(crate) fn copy_statement(meta: &Meta, job: &JobId, ordinal: usize, row: &CopyRow) -> String {
    let estimate = row.rows_estimate.map_or_else(|| "NULL".to_owned(), |rows| rows.to_string());
    let ResyncCounts { written, deleted, left } = row.resync;
    let state = match (row.is_done, row.lacks_indexes) {
        (false, false) => "copying",
        (false, true) => "copying_unindexed",
        (true, true) => "indexing",
        (true, false) => "done",
    };
    format!(
        "INSERT INTO {} (job, incarnation, schema_name, table_name, state, existing_rows, start_gtid_set, last_key, rows_copied, \
         rows_estimate, ordinal, rows_written, rows_deleted, rows_left) VALUES ({}, {}, {}, '{state}', '{}', {}, {}, {}, {estimate}, \
        {ordinal}, {written}, {deleted}, {left}) ON DUPLICATE KEY UPDATE state = VALUES(state), existing_rows = VALUES(existing_rows), \
        last_key = VALUES(last_key), rows_copied = VALUES(rows_copied), rows_written = {written}, rows_deleted = {deleted}, rows_left = {left}",
        meta.table("copy"),
        job_values(job),
        quote::text(&row.table.schema),
        quote::text(&row.table.table),
        format_old_rows(row.old_rows),
        quote::text(&row.since.to_string()),
        quote::text(&format_key(row.cursor.as_ref())),
        row.rows
    )
}

pub(super) fn table_statement(meta: &Meta, job: &JobId, ordinal: usize, version: Seq, table: &SourceTable) -> String {
    let definition = serde_json::to_string(table).expect("a definition has only text keys");
    format!(
        "INSERT INTO {} (job, incarnation, schema_name, table_name, commit_seq, definition, ordinal) \
         VALUES ({}, {}, {}, {version}, {}, {ordinal}) ON DUPLICATE KEY UPDATE definition = VALUES(definition), ordinal = VALUES(ordinal)",
        meta.table("table_definition"),
        job_values(job),
        quote::text(&table.name.schema),
        quote::text(&table.name.table),
        quote::text(&definition)
    )
}

/// Returns the statements that store the edited progress in commit `seq`. `before` is the progress before the edit.
pub(crate) fn edit_statements(meta: &Meta, job: &JobId, seq: Seq, before: &Progress, edit: &ProgressEdit) -> Vec<String> {
    let old_tables = edit.tables.replaced(&before.tables).map(|table| &table.name);
    let old_copies = edit.copy.replaced(&before.copy).map(|row| &row.table);
    let mut statements = Vec::new();
    statements.extend(delete_statement(meta, job, "table_definition", old_tables));
    statements.extend(delete_statement(meta, job, "copy", old_copies));
    for (at, table) in edit.tables.changed() {
        statements.push(table_statement(meta, job, at, seq, table));
    }
    statements.extend(edit.copy.changed().map(|(at, row)| copy_statement(meta, job, at, row)));
    if let Some(catalog) = &edit.catalog {
        statements.push(json_statement(meta, job, "catalog", catalog));
    }
    statements
}

fn delete_statement<'a>(meta: &Meta, job: &JobId, of: &str, tables: impl Iterator<Item = &'a TableName>) -> Option<String> {
    let names: Vec<String> = tables
        .map(|table| format!("({}, {})", quote::text(&table.schema), quote::text(&table.table)))
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "DELETE FROM {} AND (schema_name, table_name) IN ({})",
            meta.job_rows(of, job),
            names.join(", ")
        )
    })
}

/// Returns the statement that updates the heartbeat of an owner that has nothing to commit.
pub(crate) fn heartbeat_statement(meta: &Meta, owners: &[(&JobId, Epoch)]) -> String {
    let row = |(job, epoch): &(&JobId, Epoch)| format!("({}, {epoch}, NOW(6))", job_values(job));
    format!(
        "INSERT INTO {} (job, incarnation, epoch, sent_at) VALUES {} ON DUPLICATE KEY UPDATE \
         sent_at = IF(VALUES(epoch) >= epoch, VALUES(sent_at), sent_at), epoch = GREATEST(epoch, VALUES(epoch))",
        meta.table("heartbeat"),
        owners.iter().map(row).collect::<Vec<_>>().join(", ")
    )
}

/// Formats a key as comma-separated hex values, with the prefix `k`, such as `k68690a,ff`, so that it fits an ASCII column.
/// `None` becomes an empty string.
fn format_key(key: Option<&Key>) -> String {
    let Some(Key(values)) = key else {
        return String::new();
    };
    let values = values.iter().map(|value| HEXLOWER.encode(value));
    format!("k{}", values.collect::<Vec<_>>().join(","))
}

fn parse_key(text: &str) -> Result<Option<Key>, String> {
    let Some(values) = text.strip_prefix('k') else {
        return if text.is_empty() { Ok(None) } else { Err(format!("`{text}`")) };
    };
    let values = values
        .split(',')
        .map(|hex| HEXLOWER.decode(hex.as_bytes()).map_err(|_| format!("`{text}`")));
    values.collect::<Result<Vec<_>, _>>().map(|values| Some(Key(values)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn absent_key_differs_from_empty_key() {
        assert_eq!(parse_key(&format_key(None)), Ok(None));
        let empty = Key(vec![vec![]]);
        assert_eq!(parse_key(&format_key(Some(&empty))), Ok(Some(empty)));
    }

    #[test]
    fn old_rows_mode_round_trips() {
        for known in [
            ExistingRowsAction::None,
            ExistingRowsAction::Emptied,
            ExistingRowsAction::Dropped,
            ExistingRowsAction::Compared,
        ] {
            assert_eq!(parse_old_rows(format_old_rows(known)), Some(known));
        }
        assert_eq!(parse_old_rows("other"), None);
    }

    #[test]
    fn malformed_cursor_is_rejected() {
        assert!(parse_key("12").is_err() && parse_key("kxy").is_err());
    }

    proptest! {
        #[test]
        fn key_text_round_trips(values in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..9), 1..4)) {
            let key = Key(values);
            prop_assert_eq!(parse_key(&format_key(Some(&key))), Ok(Some(key)));
        }
    }
}
