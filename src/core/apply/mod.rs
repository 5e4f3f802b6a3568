//! From source transactions to target transactions: groups, net effects, dependencies, conflicts.

pub mod commit_sizes;
pub mod concurrent;
pub mod conflict;
pub mod dependencies;
pub mod group;
pub mod net_effect;
pub mod row_by_row;
