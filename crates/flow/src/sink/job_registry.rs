//! Finds the state that a job's sink shares with other parts of its peer, without keeping that state alive.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use peer_replication::ids::JobId;

/// An entry lasts until the last `Arc` of its value is dropped. Clones refer to the same registry.
#[derive(Debug)]
pub(super) struct JobRegistry<T>(Arc<Mutex<BTreeMap<JobId, Weak<T>>>>);

impl<T> JobRegistry<T> {
    pub(super) fn insert(&self, job: &JobId, value: &Arc<T>) {
        let mut entries = self.0.lock();
        entries.retain(|_, known| known.strong_count() > 0);
        entries.insert(job.clone(), Arc::downgrade(value));
    }

    pub(super) fn get(&self, job: &JobId) -> Option<Arc<T>> {
        self.0.lock().get(job)?.upgrade()
    }

    pub(super) fn jobs(&self) -> Vec<JobId> {
        let entries = self.0.lock();
        let live = entries.iter().filter(|(_, known)| known.strong_count() > 0);
        live.map(|(job, _)| job.clone()).collect()
    }
}

impl<T> Clone for JobRegistry<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for JobRegistry<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}
