//! Alerts: which trouble becomes an incident, and who is told of it when (docs/alerts.md).
//!
//! Settings, incidents and receipts are registers of the job table. `commands::alerting` measures and sends.

pub mod delivery;
pub mod evaluator;
pub mod health;
pub mod incident;
pub mod notification;
pub mod rule;
pub mod settings;
pub mod subject;
pub mod verdict;
