//! Which server a login to `group:NAME` goes to.
//!
//! The job table publishes the groups here, and every login asks, as it asks the system for the address of a host name. So a job's text stays the same
//! when a group switches.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use tokio::sync::watch;

use crate::core::job::database_group::DatabaseGroup;
use crate::core::job::spec::{DatabaseSpec, JobSpec};
use crate::mysql::error::Error;

/// Host and port by the name of the group.
type Primaries = BTreeMap<String, (String, u16)>;

static PRIMARIES: LazyLock<watch::Sender<Primaries>> = LazyLock::new(watch::Sender::default);

/// Replaces all groups of this process.
pub(crate) fn publish(groups: impl Iterator<Item = DatabaseGroup>) {
    let new: Primaries = groups
        .filter_map(|group| Some((group.name.clone(), group.primary_address()?.clone())))
        .collect();
    PRIMARIES.send_if_modified(|known| std::mem::replace(known, new) != *known);
}

/// Returns the login with the primary in place of its group, if it names one.
///
/// # Errors
/// [`Error::Unreachable`] if this peer does not know the group.
pub(crate) fn resolve(spec: &DatabaseSpec) -> Result<DatabaseSpec, Error> {
    let Some(group) = spec.group() else { return Ok(spec.clone()) };
    let primary = PRIMARIES.borrow().get(group).map(|primary| spec.at(primary));
    primary.ok_or_else(|| Error::Unreachable {
        address: spec.host.clone(),
        reason: "this peer knows no such group".into(),
    })
}

/// Returns the job with the present primaries in place of its groups, to compare it with jobs that name the same servers by their addresses.
pub(crate) fn with_primaries(mut job: JobSpec) -> JobSpec {
    for database in [&mut job.source.endpoint, job.sink.endpoint_mut()] {
        if let Ok(primary) = resolve(database) {
            *database = primary;
        }
    }
    job
}

/// Returns when `spec` no longer resolves to `current`, which is never unless it names a group.
pub(crate) async fn switched(spec: &DatabaseSpec, current: &DatabaseSpec) {
    let mut primaries = PRIMARIES.subscribe();
    while resolve(spec).is_ok_and(|now| now == *current) {
        primaries.changed().await.expect("the sender is never dropped");
    }
}
