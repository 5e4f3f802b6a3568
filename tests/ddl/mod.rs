//! Schema changes.

mod corpus;
mod crash_recovery;
mod event_costs;
mod exact_definitions;
mod mapped_tables;
mod older_target;
mod online_tools;
mod rebuild;
mod session_settings;
mod shards;
mod statement_text;
mod statements;
