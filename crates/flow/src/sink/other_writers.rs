//! Tells a sink which of its target tables other jobs write too, if the target itself keeps no record of its writers.

use std::fmt;
use std::sync::Arc;

use peer_replication::check::overlap::shares_table;
use peer_replication::job::JobSpec;
use peer_schema::sql::name::TableName;

/// A job, and the identity of its target if it has ever run.
type KnownJob = (JobSpec, Option<String>);

/// Reads the cluster's jobs at each call, because another job may be submitted at any time.
#[derive(Clone)]
pub struct OtherWriters(Arc<dyn Fn() -> Vec<KnownJob> + Send + Sync>);

impl OtherWriters {
    pub fn new(all_jobs: impl Fn() -> Vec<KnownJob> + Send + Sync + 'static) -> Self {
        Self(Arc::new(all_jobs))
    }

    /// Returns a test of whether a job other than `spec` may write a target table.
    pub fn of<'a>(&self, spec: &'a JobSpec) -> impl Fn(&TableName) -> bool + use<'a> {
        let jobs = self.0();
        let own = jobs
            .iter()
            .find(|(job, _)| job.name == spec.name)
            .and_then(|(_, server)| server.clone());
        move |target| {
            let mut others = jobs.iter();
            others.any(|(other, server)| shares_table(spec, other, own.is_some() && *server == own, target))
        }
    }
}

impl fmt::Debug for OtherWriters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OtherWriters")
    }
}
