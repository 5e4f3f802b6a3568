//! What peers ask each other: question and answer side by side.

pub mod check;
pub mod continuous_verification;
pub mod elections;
pub mod health;
pub mod job_overlap;
pub mod job_report;
pub mod remote_server;
mod row_settlement;
pub mod table_plan;
pub mod target_commands;
pub mod target_state;
pub mod verification;
