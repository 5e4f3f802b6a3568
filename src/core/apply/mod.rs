//! Turns source transactions into target transactions: grouping, net effects, dependencies between groups, and conflicts.

pub(crate) mod bisector;
pub(crate) mod commit_sizes;
pub(crate) mod concurrency;
pub(crate) mod concurrent;
pub mod conflict;
pub(crate) mod dependencies;
pub mod group;
pub mod group_tables;
pub(crate) mod net_effect;
pub(crate) mod row_by_row;
pub(crate) mod soft_delete;
pub(crate) mod writer_limit;
