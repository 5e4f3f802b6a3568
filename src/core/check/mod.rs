//! What is examined before a job runs (`peer check`, `peer plan`, `peer grants`): its tables, its rights, and other jobs in its way.

pub mod circular;
pub mod cluster;
pub mod finding;
pub mod grants;
pub mod overlap;
pub mod report;
pub mod table_plan;
