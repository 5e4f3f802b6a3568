//! This peer as a member: its gossip settings, and the facts that it publishes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::Generation;
use tokio::sync::Notify;

use crate::gossip::keys::{self, Fact, Profile};

/// This peer's gossip settings and seeds. The id and address come from the endpoint, because a peer publishes only under the id
/// in its certificate.
#[derive(Clone, Debug)]
pub struct MembershipConfig {
    /// A number that increases each time this peer starts.
    pub generation: Generation,
    /// The published facts that do not change while this peer runs.
    pub profile: Profile,
    pub capacity: u32,
    /// `host:port` of the peers to contact. This peer's own address and unresolvable names are harmless.
    pub seeds: Vec<String>,
    /// Peers with a different cluster name are rejected. This guards against misconfiguration; the name is not a secret.
    pub cluster_name: String,
    /// Usually `membership::GOSSIP_INTERVAL`.
    pub interval: Duration,
}

/// The facts that this peer publishes. They outlive a restart of the library.
#[derive(Debug, Default)]
pub(super) struct LocalFacts {
    pairs: Mutex<BTreeMap<String, String>>,
    /// Wakes the task that passes the facts to the gossip library.
    pub(super) changed: Notify,
}

impl LocalFacts {
    pub(super) fn set(&self, fact: &Fact) -> Result<(), Diagnostic> {
        let (key, value) = fact.encode();
        self.edit(|pairs| {
            pairs.insert(key, value);
        })
    }

    /// Applies `change` to the facts, unless the result would exceed the gossip limits.
    pub(super) fn edit(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) -> Result<(), Diagnostic> {
        let mut pairs = self.pairs.lock();
        let mut edited = pairs.clone();
        change(&mut edited);
        if edited == *pairs {
            return Ok(());
        }
        for (key, value) in &edited {
            keys::check(key, value)?;
        }
        keys::check_total(&edited)?;
        *pairs = edited;
        drop(pairs);
        self.changed.notify_one();
        Ok(())
    }

    pub(super) fn pairs(&self) -> BTreeMap<String, String> {
        self.pairs.lock().clone()
    }
}
