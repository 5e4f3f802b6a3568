//! Job health: the single place that determines what is wrong with a job (docs/reference/status.md#health).
//!
//! `summary` collects the facts and `evaluation::evaluate` judges them. Status, jobs, the overview, metrics and alerts only render the result.

pub mod evaluation;
mod observed_lags;
mod stages;
pub(crate) mod summary;
pub mod table_list;
pub mod timeline;

#[cfg(test)]
mod evaluation_tests;

pub use observed_lags::ObservedLags;
pub use stages::{Bottleneck, JobStages};
pub use summary::{Desired, JobPhase, JobSummary};
