//! What the loop guard of one job needs to know about the other jobs (docs/algorithms/two-way.md#sites).

use crate::core::job::database::DatabaseSpec;
use crate::core::job::record::JobRecord;
use crate::core::job::spec::JobSpec;

#[derive(Clone, Debug, Default)]
pub struct GuardContext {
    /// The jobs whose marks this job reads: those with a loop guard and the same meta schema.
    pub jobs: Vec<String>,
    /// The `server_uuid`s under which this job's target may appear in a transaction's origin. They include servers that were the
    /// target before a failover.
    pub target_site: Vec<String>,
}

impl GuardContext {
    /// Builds the context from the job table. `resolve` replaces each database group in a job's spec with that group's primary.
    pub fn new<'a>(spec: &JobSpec, table: impl Iterator<Item = &'a JobRecord>, resolve: impl Fn(JobSpec) -> JobSpec) -> Self {
        let has_guard = |record: &&JobRecord| {
            let newest = record.newest_spec().filter(|_| record.is_alive());
            newest.is_some_and(|(_, entry)| entry.spec["sink"]["loop_guard"] == true)
        };
        let own = resolve(spec.clone());
        let mut context = Self::default();
        for record in table.filter(has_guard) {
            let other = record.job_spec().map(&resolve);
            let Some(other) = other.filter(|other| other.sink.meta_schema() == own.sink.meta_schema()) else {
                continue;
            };
            context.jobs.push(record.name.0.clone());
            match record.claim.as_ref().and_then(|claim| claim.began.as_deref()) {
                Some(began) if other.name == own.name => context.target_site.push(began.target_uuid.clone()),
                Some(began) if reads_target_of(&other, &own) => context.target_site.push(began.source_uuid.clone()),
                _ => {}
            }
        }
        context
    }
}

/// Whether `other` reads from the target of `own`. If a job uses one address at both ends, such as `localhost`, that address
/// refers to different servers and does not count as a match.
fn reads_target_of(other: &JobSpec, own: &JobSpec) -> bool {
    let target = own.sink.endpoint();
    let is_target = |server: &DatabaseSpec| server.host.eq_ignore_ascii_case(&target.host) && server.port == target.port;
    let reads = |job: &JobSpec| job.source.servers().iter().any(is_target);
    let is_paired = own
        .sink
        .as_mysql()
        .is_some_and(|sink| sink.reverse_job.as_ref() == Some(&other.name));
    is_paired || reads(other) && !reads(own) && !is_target(other.sink.endpoint())
}
