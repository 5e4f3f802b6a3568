//! The decisions of a cluster that has no leader. This crate does no I/O, reads no clock and draws no random numbers; the actors
//! of the `peer` program supply the facts, and carry out the results.
//!
//! Every peer holds a copy of the [`job_table`]. Copies converge because records can be merged in any order:
//!
//! ```
//! use peer_cluster::job_table::JobRecord;
//! use peer_cluster::job_table::merge::merge;
//!
//! let here = JobRecord::default();
//! let restarted_elsewhere = JobRecord { restart: 1, ..here.clone() };
//! assert_eq!(merge(&here, &restarted_elsewhere), merge(&restarted_elsewhere, &here));
//! assert_eq!(merge(&here, &restarted_elsewhere).restart, 1);
//! ```
//!
//! From that table and the [`membership`], each peer computes the same [`placement`]. [`ownership`] tells the highest-ranked peer
//! when to take a job over. Peers may disagree for a while, which is safe because the fence in the target admits only one of them.
//!
//! - [`health`] judges each job, and [`alert`] turns that into incidents and notifications.
//! - [`access`] has roles, tokens and the audit log. [`record_admission`] validates records from other peers.
//! - [`job_log`] keeps the recent log lines of each job.
//! - [`cutover`] is the state machine of `peer switch`.
//! - [`snapshot`] and [`mirror`] copy the cluster's own state.
//! - [`election`] elects leaders for users' programs. Jobs do not use it.

#![warn(unreachable_pub)]

pub mod access;
pub mod alert;
pub mod check;
pub mod cutover;
pub mod election;
#[doc(hidden)]
pub mod fixtures;
pub mod health;
pub mod job_log;
pub mod job_table;
pub mod membership;
pub mod mirror;
pub mod ownership;
pub mod placement;
pub mod record_admission;
pub mod snapshot;
pub mod supervision;
