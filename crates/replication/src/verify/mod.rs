//! Verifying that a job's source and target have the same rows: the queries, their answers, and the conclusions.

pub(crate) mod continuous;
mod digested_table;
pub mod outline;
mod recent_changes;
mod report;
mod request;
mod suspects;
mod table_verdict;
mod verdict;

pub use continuous::{ContinuousReport, ContinuousSpec, ContinuousState, KnownResults, PassProgress, PassResult};
pub use digested_table::{DigestOptions, DigestedTable};
pub use recent_changes::{RecentChanges, source_keys};
pub use report::{
    ColumnDifference, ExtraRows, ListedDifference, NAMED, NAMED_MAX, REPAIR_SESSION, Repair, TableResult, VerifyReport,
    VerifyRequest,
};
pub use request::{
    KEYS_MAX, ROWS_MAX, RangeDigest, RowDigest, RowsDigest, RowsRequest, RowsResponse, TableSummary, query_timeout,
};
pub use suspects::{DifferenceKind, RowDifference, Suspects};
pub use table_verdict::{DatedVerdict, LastVerdict, NewNames};
pub use verdict::Verdict;
