//! The meta schema of a target: the fence, the progress, the registered sessions and the conflict log (docs/algorithms/fenced-commit.md).

pub mod conflict_store;
pub(crate) mod fence;
pub(crate) mod fence_row;
pub(crate) mod fence_server;
pub(crate) mod heartbeats;
pub(crate) mod inherited_rows;
pub(crate) mod journal;
pub(crate) mod meta;
pub(crate) mod notices;
pub(crate) mod progress_commit;
pub(crate) mod progress_store;
pub(crate) mod registered_session;
pub(crate) mod store;
pub(crate) mod upgrade;

pub use meta::Meta;
pub use store::{Ownership, ReportKind};
