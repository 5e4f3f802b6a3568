//! cluster

#![warn(unreachable_pub)]

pub mod access;
pub mod alert;
pub mod check;
pub mod cutover;
pub mod election;
#[doc(hidden)]
pub mod fixtures;
pub mod health;
pub mod job_table;
pub mod membership;
pub mod mirror;
pub mod ownership;
pub mod placement;
pub mod record_admission;
pub mod snapshot;
pub mod supervision;
