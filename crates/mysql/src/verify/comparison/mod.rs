//! Compares the rows of a job's source and target while both are being written to.
//!
//! `actors::verify::runs` runs this on the peer of the job's sink. Both servers digest the same key ranges, so rows are
//! not transferred. A range whose digests differ is compared again in smaller parts once the target has caught up, and finally
//! row by row (`peer_replication::verify::suspects`). The comparison yields to other users of both databases, and writes nothing.
//! `differences` reports the rows that it finds.
//!
//! Ranges require that both servers sort the key alike. Otherwise each side lists its keys, and the other side looks them up.

mod args;
mod catch_up;
mod differences;
mod key_text;
mod ranges;
mod tables;

pub use args::{AwaitCopy, GetApplied, IsRecopied, QuerySource, VerifyArgs};
pub use catch_up::await_applied;
pub use key_text::key_text;
pub use tables::{compare_keys, run};
