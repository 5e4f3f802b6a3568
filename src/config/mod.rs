//! Parses and validates the configuration files.

pub(crate) mod access;
pub mod cluster;
pub(crate) mod cluster_rules;
mod document;
mod fault_list;
pub mod flags;
mod identifier;
pub mod job;
mod job_ddl;
pub(crate) mod job_endpoint;
mod job_format;
mod job_kafka;
mod job_placement;
mod job_policy;
pub mod job_set;
mod job_tables;
mod job_transforms;
mod job_verify;
pub(crate) mod link_limits;
pub(crate) mod receivers;
