//! Job health: the single place that determines what is wrong with a job (docs/reference/status.md#health).
//!
//! `summary` collects the facts and `evaluation::evaluate` judges them. Status, jobs, the overview, metrics and alerts only render the result.

pub mod evaluation;
pub mod observed_lags;
pub mod stages;
pub mod summary;
pub mod timeline;

#[cfg(test)]
mod evaluation_tests;
