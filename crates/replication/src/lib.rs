//! replication

#![warn(unreachable_pub)]

pub mod apply;
pub mod backoff;
pub mod check;
pub mod copy;
pub mod cutover;
pub mod ddl;
pub mod diagnostic;
#[doc(hidden)]
pub mod fixtures;
pub mod ids;
pub mod job;
pub mod link;
pub mod ownership;
pub mod resync;
pub mod scope;
pub mod secret;
pub mod serialization;
pub mod stream;
pub mod text;
pub mod verify;
pub mod wire;
