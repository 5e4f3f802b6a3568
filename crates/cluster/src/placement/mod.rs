//! Which peers are eligible to run a task, in which order, and why the others are not.

pub mod attribute_name;
pub mod constraint;
pub mod explanation;
pub mod preference;
pub mod ranking;
pub mod reach;
pub mod summary;
pub mod version_constraint;
