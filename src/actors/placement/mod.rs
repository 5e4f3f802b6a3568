//! Who runs what: one nomination per job, fed by gossip and the job table.

pub mod job_nomination;
pub mod owner_search;
pub mod placement_actor;
pub mod reach;
