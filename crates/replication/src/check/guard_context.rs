//! What the loop guard of one job needs to know about the other jobs (docs/algorithms/two-way.md#sites).

#[derive(Clone, Debug, Default)]
pub struct GuardContext {
    /// The jobs whose marks this job reads: those with a loop guard and the same meta schema.
    pub jobs: Vec<String>,
    /// The `server_uuid`s under which this job's target may appear in a transaction's origin. They include servers that were the
    /// target before a failover.
    pub target_site: Vec<String>,
}
