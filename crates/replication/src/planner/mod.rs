//! Decides what happens to a target table (docs/algorithms/planner.md).
//!
//! [`plan`] turns a [`PlannerEvent`] and the [`TargetFacts`] into a list of [`Step`]s. It starts without facts, and asks for those that it
//! needs. The caller reads them, plans again, runs the steps in order, and commits the outcome.
//!
//! | Event | When |
//! |---|---|
//! | [`TableSetChange`] | The job starts or is updated, or an operator runs `peer resync` |
//! | [`SchemaChange`], [`RebuildStart`] | The source runs a statement, or begins an online schema change |
//! | [`Clearing`], [`StagingStart`], [`CopyRestart`], [`StagingEnd`] | A table's copy begins, begins again, or ends |
//! | [`RowComparison`], [`KeyCollision`], [`ContractReview`] | Another part of the job needs to know a table's writers |
//!
//! A step can fail in two ways. If the server refuses it for good, the caller adds that [`Refusal`] to the facts and plans again; a
//! plan that repeats the step has no alternative. If the peer crashes, the next owner plans from the facts that it finds.

mod admission;
mod copy_events;
mod draft;
mod expectation;
mod facts;
mod plan;
mod reconciliation;
#[cfg(test)]
mod reconciliation_tests;
mod resync;
mod row_identity;
mod rules;
#[cfg(test)]
mod rules_tests;
mod safeguards;
mod schema_change;
mod skipped_columns;
mod step;
mod stops;
mod surveys;
mod table_set;
mod writers;

pub use copy_events::{Clearing, CopyRestart, StagingEnd, StagingStart};
pub use draft::{PlannerEvent, plan};
pub use expectation::Expectation;
pub use facts::{Question, Refusal, RowProbe, TargetFacts};
pub use plan::{Halt, PlanNote, TargetPlan, TargetSettings};
pub use schema_change::{DdlMode, DdlRequest, RebuildStart, SchemaChange};
pub use step::{Notice, RowGuard, Step, TableAlteration};
pub use stops::{ProtectedRows, lost_rows_diagnostic, missed_drop_diagnostic, require_features, schema_change_diagnostic};
pub use surveys::{ContractReview, KeyCollision, RepairLimits, RowComparison};
pub use table_set::TableSetChange;
