//! Which of the configured seeds this process has never reached, and why.
//!
//! `node::joining` records its attempts. A seed that has answered once is a member, whose later failures gossip reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachedSeed {
    /// `HOST:PORT`, as configured.
    pub seed: String,
    /// Why the last attempt failed.
    pub reason: String,
}

#[derive(Debug, Default)]
pub struct SeedContacts(BTreeMap<String, Result<(), String>>);

impl SeedContacts {
    pub fn record(&mut self, seed: &str, outcome: Result<(), String>) {
        if !matches!(self.0.get(seed), Some(Ok(()))) {
            self.0.insert(seed.to_owned(), outcome);
        }
    }

    pub fn unreached(&self) -> Vec<UnreachedSeed> {
        let failures = self.0.iter().filter_map(|(seed, outcome)| {
            Some(UnreachedSeed {
                seed: seed.clone(),
                reason: outcome.clone().err()?,
            })
        });
        failures.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_is_reported_only_until_its_first_answer() {
        let mut contacts = SeedContacts::default();
        contacts.record("a:1", Err("timed out".into()));
        contacts.record("a:1", Err("refused".into()));
        assert_eq!(contacts.unreached()[0].reason, "refused");
        contacts.record("a:1", Ok(()));
        contacts.record("a:1", Err("timed out".into()));
        assert_eq!(contacts.unreached(), []);
    }
}
