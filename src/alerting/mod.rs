//! Opens incidents and notifies receivers. Jobs are judged by `core::health`; `readings` maps that judgement to the alert rules.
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
pub(crate) mod readings;
mod smtp;
