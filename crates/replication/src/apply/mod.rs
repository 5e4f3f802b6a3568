//! Turns source transactions into target transactions: grouping, net effects, dependencies between groups, and conflicts.

pub mod bisector;
pub mod commit_sizes;
pub mod concurrency;
pub mod concurrent;
pub mod conflict;
pub mod dependencies;
pub mod group;
pub mod group_tables;
pub mod net_effect;
pub mod row_by_row;
pub mod soft_delete;
pub mod writer_limit;
