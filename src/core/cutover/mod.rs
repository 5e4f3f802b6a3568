//! A cut-over: applications move from the source of a job to its target (docs/switch.md).

pub mod server_order;
pub mod state;
pub mod way_back;
