//! What a peer tells without being asked. It stands beside the commands because it judges jobs by what `peer jobs` shows.
//!
//! ```text
//! readings ──▶ monitor (one peer) ──▶ incidents in the job table ──▶ notifier (one for each receiver) ──▶ channel
//!                                      receipts in the job table ◀──────┘
//! ```
//!
//! The decisions are in `core::alert`.

mod channel;
mod connection;
pub(crate) mod monitor;
pub(crate) mod notifier;
mod readings;
mod smtp;
