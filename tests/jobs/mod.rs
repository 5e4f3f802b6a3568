//! Operating a job: its lifecycle, updates, retries and recovery from errors.

mod lifecycle;
mod live_updates;
mod promises;
mod retry;
mod start_positions;

mod table_selection;
mod target_commands;
