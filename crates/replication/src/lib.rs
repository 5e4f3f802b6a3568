//! The decisions of one replication job. This crate does no I/O, reads no clock and draws no random numbers: its callers supply
//! the facts, and carry out the results.
//!
//! A job is a [`job::JobSpec`]. Its source produces one ordered stream of [`stream::Item`]s, and its sink commits them together
//! with a [`stream::Progress`]. After a crash, that progress alone says what is left to do:
//!
//! ```
//! use peer_replication::stream::TransactionSet;
//!
//! let on_source = TransactionSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-120")?;
//! let on_target = TransactionSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-100")?;
//! assert_eq!(on_source.subtract(&on_target).transactions(), Some(20));
//! # Ok::<(), peer_replication::stream::PositionError>(())
//! ```
//!
//! | Question | Module |
//! |---|---|
//! | May the job start, and which privileges does it need? | [`check`], [`secret`] |
//! | Which server of a site does it use? | [`topology`] |
//! | Which tables, columns and rows does it replicate? | [`scope`] |
//! | How are copied rows merged with concurrent changes? | [`copy`], and [`resync`] for a table that already has rows |
//! | What does it own in a target table, and what happens to that table? | [`contract`], [`planner`] |
//! | What does a schema change mean for the target? | [`ddl`] |
//! | How are items encoded, and how fast may they be sent? | [`wire`], [`link`] |
//! | Who may write, and which transactions may be combined or run in parallel? | [`ownership`], [`apply`] |
//! | Are both sides equal? | [`verify`] |
//! | Which views, stored programs and accounts does the target need? | [`objects`] |
//! | May applications move to the target? | [`cutover`] |
//!
//! Every error that a user sees has a code from [`diagnostic`]. The algorithms are described in `docs/algorithms`.

#![warn(unreachable_pub)]

pub mod apply;
pub mod backoff;
pub mod check;
pub mod contract;
pub mod copy;
pub mod cutover;
pub mod ddl;
pub mod diagnostic;
#[doc(hidden)]
pub mod fixtures;
pub mod formats;
pub mod ids;
pub mod job;
pub mod link;
pub mod objects;
pub mod ownership;
pub mod planner;
pub mod resync;
pub mod scope;
pub mod secret;
pub mod serialization;
pub mod stream;
pub mod text;
pub mod topology;
pub mod verify;
pub mod wire;
