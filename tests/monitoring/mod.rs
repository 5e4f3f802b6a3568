//! Status, metrics, alerts and logs.

mod alerts;
mod logs;
mod metrics;
mod status;
mod tables;
mod throughput;
