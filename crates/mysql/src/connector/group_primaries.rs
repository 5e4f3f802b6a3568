//! Resolves `group:NAME` to the server that a login connects to.
//!
//! The job table publishes the groups here, and every login resolves them like a host name. So a job's text does not change when
//! a group switches.

use std::collections::BTreeMap;

use peer_replication::job::JobSpec;
use peer_replication::job::database::DatabaseSpec;
use tokio::sync::watch;

use crate::error::Error;

/// Host and port of each group's primary, by group name.
type Primaries = BTreeMap<String, (String, u16)>;

/// The database groups that a peer knows. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct GroupPrimaries(watch::Sender<Primaries>);

impl GroupPrimaries {
    /// Replaces all groups.
    pub fn publish(&self, new: Primaries) {
        self.0.send_if_modified(|known| std::mem::replace(known, new) != *known);
    }

    /// Returns `spec` with its database group, if it names one, replaced by that group's primary.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if this peer does not know the group.
    pub(crate) fn resolve(&self, spec: &DatabaseSpec) -> Result<DatabaseSpec, Error> {
        let Some(group) = spec.group() else { return Ok(spec.clone()) };
        let primary = self.0.borrow().get(group).map(|primary| spec.at(primary));
        primary.ok_or_else(|| Error::unreachable(spec.host.clone(), "this peer does not know a database group of that name"))
    }

    /// Returns the job with each database group replaced by its current primary. The result can be compared with jobs that
    /// name the same servers by address.
    pub fn resolve_job(&self, mut job: JobSpec) -> JobSpec {
        for database in [&mut job.source.endpoint, job.sink.endpoint_mut()] {
            if let Ok(primary) = self.resolve(database) {
                *database = primary;
            }
        }
        job
    }

    /// Waits until `spec` no longer resolves to `current`. Never returns if `spec` does not name a group.
    pub(crate) async fn changed(&self, spec: &DatabaseSpec, current: &DatabaseSpec) {
        let mut primaries = self.0.subscribe();
        while self.resolve(spec).is_ok_and(|now| now == *current) {
            primaries.changed().await.expect("`self` holds the sender");
        }
    }
}
