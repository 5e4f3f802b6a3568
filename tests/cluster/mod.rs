//! Membership, the job table, placement and ownership.

mod announced_restart;
mod drain;
mod elect;
mod fencing;
mod job_table;
mod maintenance;
mod many_jobs;
mod membership;
mod misconfiguration;
mod nat;
mod nomination_sim;
mod reachability;
mod state_snapshot;
mod store;
mod supervision;
