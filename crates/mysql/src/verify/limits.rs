//! The limits on reading a table for a comparison, and the errors for exceeding them.

use std::time::Duration;

use peer_replication::diagnostic::Action;
use peer_schema::table::TableSchema;

use crate::error::Error;
use crate::source::chunks::chunk_reader::ChunkReader;

/// How long reads may keep backing off for other users of a table before the request fails.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause after a read has backed off for other users (an estimate).
pub(super) const YIELD_DELAY: Duration = Duration::from_millis(200);

/// Maximum groups of identical rows listed for a keyless table, so that the answer fits in one message.
pub(super) const GROUPS_MAX: usize = 8000;

pub(super) const BUCKET_DIGITS: usize = 3;

pub(super) fn yield_timeout(reader: &ChunkReader) -> Error {
    Error::timed_out(
        reader.address(),
        "a verify query, which repeatedly yielded to other sessions that use the table",
        WAIT_TIMEOUT,
    )
}

pub(super) fn too_many_differences(table: &TableSchema) -> Error {
    Error::unsuitable(
        format!("table {}", table.name),
        "too many differences to list for a table without a key",
        "a key to identify the differing rows",
        Action::job_command("resync", &["--table", &table.name.to_string()]),
    )
}
