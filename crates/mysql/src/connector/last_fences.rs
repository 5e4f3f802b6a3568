//! Lets every login ask the job table where the jobs of a target last took their fences. A former primary that is the only server
//! to answer cannot be recognized otherwise.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use peer_replication::ids::JobName;
use peer_replication::topology::{LastFence, Purpose, WritingJob};

type Lookup = Box<dyn Fn(&JobName) -> BTreeMap<JobName, LastFence> + Send + Sync>;

/// Clones share the lookup. A command that logs in by itself has none.
#[derive(Clone, Default)]
pub struct LastFences(Arc<OnceLock<Lookup>>);

impl LastFences {
    /// Only the first call has an effect.
    pub fn provide(&self, lookup: impl Fn(&JobName) -> BTreeMap<JobName, LastFence> + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(lookup));
    }

    /// Returns the purpose with which to choose a job's target.
    pub fn purpose(&self, job: &JobName, meta_schema: &str) -> Purpose {
        Purpose::Write(self.writer(job, meta_schema))
    }

    pub(crate) fn writer(&self, job: &JobName, meta_schema: &str) -> WritingJob {
        WritingJob {
            last: self.0.get().map_or_default(|lookup| lookup(job)),
            ..WritingJob::new(job, meta_schema)
        }
    }
}

impl fmt::Debug for LastFences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LastFences")
    }
}
