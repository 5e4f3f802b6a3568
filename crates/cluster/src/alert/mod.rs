//! Alerts: which problems become incidents, and who is notified when (docs/monitoring/alerts.md).
//!
//! Settings, incidents and receipts are registers of the job table. `alerting` measures and sends.

pub mod delivery;
pub mod evaluator;
pub mod health;
pub mod incident;
pub mod notification;
pub mod open_findings;
pub mod rule;
pub mod settings;
pub mod subject;
