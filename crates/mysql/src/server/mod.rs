//! Questions to one server about itself: its sessions, grants, load and address.

pub mod activity;
pub(crate) mod address_check;
pub mod expiry;
pub mod grants;
pub mod local_server;
pub(crate) mod server_load;
