//! Problems as users see them: a [`Diagnostic`] has a stable code, one sentence and at most one [`Action`].
//!
//! The code that detects a problem describes it and says what must be repaired. `job::advice` then adds the commands that fit the job's
//! situation. Alternatives and background belong on the code's page in `docs/errors`.

pub(crate) mod action;
pub(crate) mod disposition;
pub(crate) mod error_code;
pub(crate) mod message;
pub mod nearest_name;
pub mod redactable;

pub(crate) use action::backup_name;
pub use action::{Action, ActionLine, Remedy, Side};
pub use disposition::Disposition;
pub use error_code::ErrorCode;
pub use message::{Diagnostic, Diagnostics, Severity};
