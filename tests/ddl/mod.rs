//! Schema changes.

mod crash_recovery;
mod exact_definitions;
mod interpreter;
mod mapped_tables;
mod online_tools;
mod session_settings;
mod shards;
mod statement_text;
mod statements;
