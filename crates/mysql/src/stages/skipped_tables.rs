//! Tells `peer status` which tables a job skips because they are named like working tables.

use std::convert::Infallible;
use std::sync::Arc;

use peer_replication::scope::TableSelector;
use peer_schema::table::SourceTable;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::stages::shared_source::SharedSource;

/// Bounds the size of a status report.
const REPORTED_MAX: usize = 20;

/// Publishes the names after each poll of the server. `tables` are those that the job replicates.
pub(super) async fn report(
    source: &SharedSource,
    wanted: TableSelector,
    tables: Arc<Vec<SourceTable>>,
    out: &watch::Sender<Vec<String>>,
) -> Infallible {
    if wanted.has_table_patterns() {
        source.list_working_names();
        let mut polled_at = Instant::now();
        // `source_watch` reports a failed poll.
        while let Ok(poll) = source.poll_after(polled_at).await {
            polled_at = poll.began_at;
            let matched = poll.working_names.iter().filter(|name| wanted.matches_working_name(name));
            let skipped = matched.filter(|name| tables.iter().all(|table| table.name != **name));
            out.send_replace(skipped.take(REPORTED_MAX).map(ToString::to_string).collect());
        }
    }
    std::future::pending().await
}
