//! What a comparison needs from the peer that runs it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use peer_flow::error::FlowError;
use peer_flow::sink::Applied;
use peer_replication::verify::{DigestOptions, DigestedTable, RowsRequest, RowsResponse, VerifyReport};
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tokio::sync::watch;

use crate::connector::Database;
use crate::verify::digester_pool::DigesterPool;
use crate::verify::export::ExportWriter;

/// Sends a request about one table to the peer that reads the source.
pub type QuerySource =
    Arc<dyn Fn(DigestedTable, RowsRequest) -> BoxFuture<'static, Result<RowsResponse, FlowError>> + Send + Sync>;

/// Returns a channel with the transactions of the source that are applied; `None` if the job does not run on this peer.
pub type GetApplied = Arc<dyn Fn() -> Option<watch::Receiver<Applied>> + Send + Sync>;

/// Returns whether the job has started to copy a table again since the comparison began. The two sides need not be equal during
/// that copy.
pub type IsRecopied = Arc<dyn Fn(TableName) -> BoxFuture<'static, Result<bool, FlowError>> + Send + Sync>;

/// Waits until a table is copied.
pub type AwaitCopy = Arc<dyn Fn(TableName) -> BoxFuture<'static, ()> + Send + Sync>;

#[derive(Clone)]
pub struct VerifyArgs {
    /// The tables, in report order. Tables that the report marks as done or excluded are skipped.
    pub tables: Vec<Arc<SourceTable>>,
    pub target: Database,
    pub digesters: DigesterPool,
    pub query_source: QuerySource,
    pub applied: GetApplied,
    pub is_copied_again: IsRecopied,
    /// `None` unless the comparison runs during the copy.
    pub await_copy: Option<AwaitCopy>,
    /// The indexes of the tables that are first compared in batches, because they are expected to be small.
    pub small_tables: Vec<usize>,
    /// The results so far, and the position at which to resume.
    pub report: watch::Sender<VerifyReport>,
    /// Receives every differing row, if the caller has asked for that.
    pub export: Option<ExportWriter>,
}

impl VerifyArgs {
    pub(super) fn digest_options(&self) -> DigestOptions {
        DigestOptions {
            uses_checksums: self.report.borrow().order.copy_run.is_some(),
            ..DigestOptions::default()
        }
    }
}
