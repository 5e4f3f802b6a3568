//! The statement that commits a group: fence check, predecessor check, progress and COMMIT in one packet
//! (docs/algorithms/fenced-commit.md).
//!
//! Used by `apply_session`. It fails closed: if the epoch has changed, the fence or progress row is missing, or progress has a
//! different commit number, the statement fails in any sql_mode and the COMMIT after it is not executed.

use std::time::Duration;

use peer_replication::ids::{Epoch, JobId, Seq};
use peer_replication::stream::{BinlogPosition, Origin};
use peer_schema::quote;

use crate::sink::ownership::fence_row::IS_FENCED;
use crate::sink::ownership::meta::{Meta, job_values};

/// Timeout for the server's response to a commit. If it expires, the outcome of the commit is unknown
/// (docs/algorithms/fenced-commit.md).
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The out-of-range error that `NO_NUMBER` raises if the progress row is missing or has an unexpected epoch or commit number.
pub(crate) const REFUSED: u16 = 1690;
/// An expression that overflows in any `sql_mode`, but only when it is evaluated. A scalar subquery that returns two rows would
/// fail too, but costs the server 0.1 ms to prepare even when it is not evaluated.
const NO_NUMBER: &str = "~0 + 1";

#[derive(Clone, Debug)]
pub(crate) struct ProgressCommit {
    pub seq: Seq,
    /// All GTIDs that the target has after this commit, in canonical form.
    pub executed: String,
    /// `Fingerprint` as text.
    pub fingerprint: String,
    /// The server that the GTID set came from.
    pub source_uuid: String,
    /// The servers that the rows passed through before they reached the target.
    pub origin: Origin,
    /// The corresponding binlog position.
    pub position: BinlogPosition,
    /// Commit time of the last transaction on the source.
    pub commit_us: u64,
}

/// The progress statement; `COMMIT` follows it in the same packet.
///
/// The statement does not read the fence row, because a subquery costs the server 0.1 to 0.2 ms. Instead each new owner writes
/// its epoch into the progress row too. If that row is missing, the INSERT collides with the sentinel row (`meta`) and fails the
/// same check.
pub(crate) fn progress_statement(meta: &Meta, job: &JobId, epoch: Epoch, commit: &ProgressCommit) -> String {
    let seq = commit.seq;
    let before = commit.seq.0 - 1;
    let seq_after = if IS_FENCED {
        format!("IF(commit_seq = {before} AND epoch = {epoch}, {seq}, {NO_NUMBER} + commit_seq)")
    } else {
        seq.to_string()
    };
    format!(
        "INSERT INTO {} (job, incarnation, sentinel_key, commit_seq, epoch, gtid_set, source_uuid, binlog_file, binlog_pos, origin, \
         source_commit_us, updated_at, fingerprint) VALUES ({}, 1, {seq}, {epoch}, {}, {}, {}, {}, '{}', {}, NOW(6), {}) \
         ON DUPLICATE KEY UPDATE commit_seq = {seq_after}, epoch = VALUES(epoch), \
         gtid_set = VALUES(gtid_set), source_uuid = VALUES(source_uuid), binlog_file = VALUES(binlog_file), \
         binlog_pos = VALUES(binlog_pos), origin = VALUES(origin), source_commit_us = VALUES(source_commit_us), \
         updated_at = VALUES(updated_at), fingerprint = VALUES(fingerprint)",
        meta.table("progress"),
        job_values(job),
        quote::text(&commit.executed),
        quote::text(&commit.source_uuid),
        quote::text(&commit.position.file),
        commit.position.offset,
        commit.origin,
        commit.commit_us,
        quote::text(&commit.fingerprint),
    )
}

/// Returns statements that write a transaction's origin to the binary log before its rows (docs/algorithms/two-way.md#rows). They
/// insert a progress row and delete it again. The row uses an incarnation number that is unique to the connection and far above
/// any real incarnation, so it causes no lock waits.
pub(crate) fn origin_mark(meta: &Meta, job: &JobId, origin: &Origin) -> String {
    const NUMBER: &str = "(1 << 63 | CONNECTION_ID())";
    let table = meta.table("progress");
    let name = quote::text(&job.name.0);
    format!(
        "INSERT INTO {table} (job, incarnation, commit_seq, epoch, gtid_set, source_uuid, binlog_file, binlog_pos, origin, source_commit_us) \
         VALUES ({name}, {NUMBER}, 0, 0, '', '', '', 0, '{origin}', 0); DELETE FROM {table} WHERE job = {name} AND incarnation = {NUMBER}"
    )
}
