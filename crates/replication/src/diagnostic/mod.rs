//! Errors as users see them: stable codes, faults with their fixes, and text that hides row values.

pub mod disposition;
pub mod error_code;
pub mod fault;
pub mod nearest_name;
pub mod redactable;
