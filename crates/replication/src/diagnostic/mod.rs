//! Errors as users see them: stable codes, faults with their fixes, and text that hides row values.

pub(crate) mod disposition;
pub(crate) mod error_code;
pub(crate) mod fault;
pub mod nearest_name;
pub mod redactable;

pub use disposition::Disposition;
pub use error_code::{ErrorCode, ParseErrorCodeError};
pub use fault::{Fault, Faults};
