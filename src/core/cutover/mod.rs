//! A cut-over: applications move from the source of a job to its target (docs/switch.md).

pub(crate) mod server_order;
pub(crate) mod state;
pub(crate) mod way_back;
