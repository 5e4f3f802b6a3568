//! Collects from the job table what the checks for circular replication need to know about the other jobs.

use peer_replication::check::GuardContext;
use peer_replication::check::circular::{OtherJob, finding, likely_tables, rings, sources};
use peer_replication::diagnostic::{Diagnostic, Severity};
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::database::have_common_server;
use peer_replication::job::document::has_loop_guard;
use peer_replication::job::{JobSpec, target_servers};
use serde::Deserialize;
use serde_json::Value;

use crate::job_table::merge::{EffectiveState, effective};
use crate::job_table::record::JobRecord;

/// The jobs that might form a ring with a job that is about to start. Collecting them from the job table is cheap. It is a
/// separate step so that the slow check (`refusal`) can run elsewhere, without the job table.
#[derive(Clone, Debug, Default)]
pub struct PrecedingJobs {
    /// The stored specs of the jobs that take precedence; empty if none of them writes to this job's source, which rules out a
    /// ring.
    specs: Vec<Value>,
}

impl PrecedingJobs {
    /// Collects the jobs that take precedence over this one. If two jobs form a ring, the one that is already running wins. If
    /// both or neither are running, the first by name wins.
    pub fn new<'a>(record: &JobRecord, spec: &JobSpec, table: impl Iterator<Item = &'a JobRecord>) -> Self {
        let is_running = |record: &JobRecord| record.claim.as_ref().is_some_and(|claim| !claim.is_released);
        let goes_first = |other: &&JobRecord| match (is_running(other), is_running(record)) {
            (true, false) => true,
            (false, true) => false,
            _ => other.name < record.name,
        };
        let others = table
            .filter(|other| other.name != record.name && other.is_alive() && matches!(effective(other), EffectiveState::Run(_)));
        let specs: Vec<&Value> = others
            .filter(goes_first)
            .filter_map(|other| Some(&other.newest_spec()?.1.spec))
            .collect();
        let home = sources(spec);
        let writes_home = |spec: &&Value| {
            target_servers(spec)
                .iter()
                .any(|target| home.contains(&(target.host.to_lowercase(), target.port)))
        };
        let is_alone = !specs.iter().any(writes_home);
        Self {
            specs: if is_alone {
                Vec::new()
            } else {
                specs.into_iter().cloned().collect()
            },
        }
    }

    /// Returns why the job must not start; `None` if it may. Compiles the patterns of all rivals, which may take seconds.
    pub fn refusal(&self, spec: &JobSpec) -> Option<Diagnostic> {
        let specs = self.specs.iter().filter_map(|text| JobSpec::deserialize(text).ok());
        let others: Vec<OtherJob> = specs
            .filter(|spec| spec.selection.compile().is_ok())
            .map(|spec| OtherJob { spec, is_wanted: true })
            .collect();
        let own = likely_tables(spec, &others);
        let finding = finding(spec, &rings(spec, &own, &others));
        (finding.severity == Severity::Fail).then_some(finding)
    }
}

/// Returns the job that a record describes; `None` if it is purged, or this version cannot read its spec.
pub fn other_job(record: &JobRecord) -> Option<OtherJob> {
    let (_, entry) = record.newest_spec().filter(|_| record.is_alive())?;
    let spec = JobSpec::deserialize(&entry.spec).ok();
    Some(OtherJob {
        // Ignore a job whose patterns are too large to compile, because no peer can run it.
        spec: spec.filter(|spec| spec.selection.compile().is_ok())?,
        is_wanted: matches!(effective(record), EffectiveState::Run(_)),
    })
}

/// Whether `other` reads from the target of `own`. If a job uses one address at both ends, such as `localhost`, that address
/// refers to different servers and does not count as a match.
fn reads_target_of(other: &JobSpec, own: &JobSpec) -> bool {
    let is_target = |servers: Vec<DatabaseSpec>| have_common_server(&servers, &own.sink.servers());
    let reads = |job: &JobSpec| is_target(job.source.servers());
    let is_paired = own
        .sink
        .as_mysql()
        .is_some_and(|sink| sink.reverse_job.as_ref() == Some(&other.name));
    is_paired || reads(other) && !reads(own) && !is_target(other.sink.servers())
}

/// Builds the context from the job table. `resolve` replaces each database group in a job's spec with that group's primary.
pub fn guard_context<'a>(
    spec: &JobSpec,
    table: impl Iterator<Item = &'a JobRecord>,
    resolve: impl Fn(JobSpec) -> JobSpec,
) -> GuardContext {
    let has_guard = |record: &&JobRecord| {
        let newest = record.newest_spec().filter(|_| record.is_alive());
        newest.is_some_and(|(_, entry)| has_loop_guard(&entry.spec))
    };
    let own = resolve(spec.clone());
    let mut context = GuardContext::default();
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

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;
    use peer_replication::ids::Incarnation;
    use peer_replication::job::document::to_document;
    use peer_schema::sql::name::TableName;

    use super::*;
    use crate::job_table::record::{Dot, SpecEntry};

    fn job(name: &str, source: &str, target: &str) -> (JobRecord, JobSpec) {
        let mut spec = spec(name);
        spec.source.endpoint.host = source.into();
        spec.sink.endpoint_mut().host = target.into();
        spec.tables = vec![TableName::new("shop", "orders")];
        let entry = SpecEntry {
            spec: to_document(&spec),
            ..SpecEntry::default()
        };
        let record = JobRecord {
            name: spec.name.clone(),
            incarnation: Incarnation(1),
            spec: [(Dot::default(), entry)].into(),
            ..JobRecord::default()
        };
        (record, spec)
    }

    #[test]
    fn second_job_of_an_unguarded_ring_is_refused() {
        for (east, west) in [("db1", "db2"), ("group:east", "group:west")] {
            let (first, first_spec) = job("a", east, west);
            let (second, second_spec) = job("b", west, east);
            let refusal = |record, spec| PrecedingJobs::new(record, spec, [&first, &second].into_iter()).refusal(spec);
            assert!(refusal(&first, &first_spec).is_none(), "{east}");
            assert!(refusal(&second, &second_spec).is_some(), "{east}");
        }
    }
}
