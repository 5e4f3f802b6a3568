//! Alerts: which problems become incidents, and who is notified when (docs/monitoring/alerts.md).
//!
//! Settings, incidents and receipts are registers of the job table. `alerting` measures and sends.

pub(crate) mod delivery;
pub(crate) mod evaluator;
pub(crate) mod health;
pub(crate) mod incident;
pub(crate) mod notification;
pub(crate) mod open_findings;
pub(crate) mod rule;
pub(crate) mod settings;
pub(crate) mod subject;
