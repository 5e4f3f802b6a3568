//! Which secrets a machine holds, and what they may be used for. No password appears here.

pub mod secret_inventory;
pub mod secret_policy;
