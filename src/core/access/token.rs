//! The tokens of a cluster, as a table that any two peers can merge.
//!
//! Stored and exchanged by `actors::access`. Only a token's digest is stored, and the digest does not reveal the token's 256
//! random bits. A removed token's record stays as a tombstone, so that another peer's copy of the table cannot bring the token
//! back.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use serde::{Deserialize, Serialize};

use crate::core::access::job_pattern::JobPattern;
use crate::core::access::role::Role;
use crate::core::stable_hash::hex256;

/// Prefix of every token, so that people and secret scanners can recognize one.
pub const TOKEN_PREFIX: &str = "peer_";
/// Maximum number of tokens, including removed ones. Peers exchange the whole table in one message of at most 1 MiB, and an entry
/// takes 300 to 600 bytes.
pub const TOKENS_MAX: usize = 1000;
/// Records from other peers are accepted only up to this table size. The table then always fits in one message, so a hostile
/// member cannot stop removals from propagating.
const TABLE_BYTES_MAX: usize = 700 << 10;
const REMOVED_BYTES_MAX: usize = 500;
/// Seconds for which an expired token stays listed and its name stays reserved. This far exceeds any clock skew, so every peer
/// considers the token expired before any peer drops its record.
const ENDED_KEPT_MAX: u64 = 24 * 3600;

/// The metadata of one token. The secret itself is not stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenRecord {
    /// When two records of the same token are merged, the greater one by the derived ordering wins. This must therefore stay the
    /// first field, so that a removal wins.
    is_removed: bool,
    name: String,
    pub role: Role,
    #[serde(default, skip_serializing_if = "JobPattern::is_everything")]
    pub jobs: JobPattern,
    /// Expiry time in seconds since 1970, checked against the clock of the peer that receives the request; `None` if it never
    /// expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// The user who created or removed the token.
    pub author: String,
    /// When the token was created or removed, as RFC 3339 text.
    pub at: String,
}

impl TokenRecord {
    /// Returns the record's size in a message, including its digest.
    fn bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len()) + 70
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewToken {
    pub role: Role,
    pub jobs: JobPattern,
    /// See [`TokenRecord::expires_at`].
    pub expires_at: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The name is in use. Its token must be removed explicitly, because replacing it would silently lock out its users.
    #[error("a token with this name already exists")]
    Exists,
    /// The token never existed, or has been removed.
    #[error("no such token")]
    Absent,
    #[error("the limit of {TOKENS_MAX} tokens has been reached (removed tokens count too)")]
    Full,
}

/// Why a presented token is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenRefusal {
    /// The token was not issued by this cluster, or has been removed.
    Unknown,
    /// This peer has just started, and does not yet know which tokens were removed while it was down.
    NotYetKnown,
    Expired {
        name: String,
    },
}

/// Token records, keyed by the hex SHA-256 of the token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TokenTable(BTreeMap<String, TokenRecord>);

impl TokenTable {
    /// Looks up a presented token.
    ///
    /// # Errors
    /// The token is unknown, or has expired at `now` (seconds since 1970).
    pub fn find(&self, token: &str, now: u64) -> Result<(&str, &TokenRecord), TokenRefusal> {
        let record = self.0.get(&hex256(token.as_bytes())).filter(|record| !record.is_removed);
        let record = record.ok_or(TokenRefusal::Unknown)?;
        let name = record.name.as_str();
        if record.expires_at.is_some_and(|end| now >= end) {
            return Err(TokenRefusal::Expired { name: name.to_owned() });
        }
        Ok((name, record))
    }

    /// Adds a token under an unused name.
    ///
    /// # Errors
    /// [`TokenError::Exists`] or [`TokenError::Full`].
    pub fn add(&mut self, name: &str, token: &str, new: NewToken, author: &str, at: &str) -> Result<(), TokenError> {
        if self.active().any(|(known, _)| known == name) {
            return Err(TokenError::Exists);
        }
        if self.0.len() >= TOKENS_MAX {
            return Err(TokenError::Full);
        }
        let record = TokenRecord {
            is_removed: false,
            name: name.to_owned(),
            role: new.role,
            jobs: new.jobs,
            expires_at: new.expires_at,
            author: author.to_owned(),
            at: at.to_owned(),
        };
        self.0.insert(hex256(token.as_bytes()), record);
        Ok(())
    }

    /// Removes all tokens with this name. There may be several, because each side of a network partition may have added one.
    ///
    /// # Errors
    /// [`TokenError::Absent`].
    pub fn remove(&mut self, name: &str, author: &str, at: &str) -> Result<(), TokenError> {
        let mut outcome = Err(TokenError::Absent);
        for record in self.0.values_mut().filter(|record| record.name == name && !record.is_removed) {
            (record.is_removed, record.jobs) = (true, JobPattern::default());
            (record.author, record.at, outcome) = (author.to_owned(), at.to_owned(), Ok(()));
        }
        outcome
    }

    /// Drops the records of tokens that expired long before `now`, whether removed or not. Returns whether any were dropped.
    pub fn prune_expired(&mut self, now: u64) -> bool {
        let before = self.0.len();
        let is_kept = |record: &TokenRecord| record.expires_at.is_none_or(|end| now < end.saturating_add(ENDED_KEPT_MAX));
        self.0.retain(|_, record| is_kept(record));
        self.0.len() < before
    }

    /// Merges another peer's table into this one, and returns whether anything changed. Merges are commutative and idempotent.
    pub fn merge(&mut self, mut theirs: Self, now: u64) -> bool {
        let mut is_changed = self.prune_expired(now);
        theirs.prune_expired(now);
        let mut room = TABLE_BYTES_MAX.saturating_sub(self.0.values().map(TokenRecord::bytes).sum());
        for (digest, mut record) in theirs.0 {
            let is_newer = match self.0.get(&digest) {
                // For a token that is already known, accept only a removal. Keep the local name and expiry, so that the other
                // peer cannot hide the token under another name or have its tombstone dropped early.
                Some(mine) => {
                    (record.name, record.expires_at) = (mine.name.clone(), mine.expires_at);
                    record.is_removed && *mine < record && record.bytes() <= mine.bytes().max(REMOVED_BYTES_MAX)
                }
                None => {
                    let fits = self.0.len() < 2 * TOKENS_MAX && digest.len() == 64 && record.bytes() <= room;
                    room -= if fits { record.bytes() } else { 0 };
                    fits
                }
            };
            if is_newer {
                self.0.insert(digest, record);
                is_changed = true;
            }
        }
        is_changed
    }

    /// Restores a snapshot's tokens, skipping those whose names are already known here. Returns the names of the restored tokens,
    /// excluding tokens that are marked as removed.
    ///
    /// # Errors
    ///
    /// [`TokenError::Full`].
    pub fn restore(&mut self, saved: &Self) -> Result<BTreeSet<String>, TokenError> {
        let mut lost = saved.clone();
        lost.0
            .retain(|digest, saved| !self.0.contains_key(digest) && self.0.values().all(|known| known.name != saved.name));
        if self.0.len() + lost.0.len() > TOKENS_MAX {
            return Err(TokenError::Full);
        }
        let names = lost.active().map(|(name, _)| name.to_owned()).collect();
        self.0.extend(lost.0);
        Ok(names)
    }

    /// The tokens that were not removed, by name.
    pub fn active(&self) -> impl Iterator<Item = (&str, &TokenRecord)> {
        let living = self.0.values().filter(|record| !record.is_removed);
        living.map(|record| (record.name.as_str(), record)).sorted()
    }

    /// Returns a digest of the table. Equal tables have equal digests.
    pub fn root_hash(&self) -> String {
        hex256(&serde_json::to_vec(self).expect("a table with text keys serializes"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn new(role: Role) -> NewToken {
        NewToken {
            role,
            jobs: JobPattern::default(),
            expires_at: Some(100),
        }
    }

    #[test]
    fn token_is_valid_until_it_expires_or_is_removed() {
        let mut table = TokenTable::default();
        table.add("ci", "peer_1", new(Role::Operator), "anna", "t").expect("is new");
        let (name, record) = table.find("peer_1", 99).expect("is valid");
        assert_eq!((name, record.role), ("ci", Role::Operator));
        assert_eq!(table.find("peer_2", 99), Err(TokenRefusal::Unknown));
        assert_eq!(table.find("peer_1", 100), Err(TokenRefusal::Expired { name: "ci".into() }));
        let again = table.add("ci", "peer_2", new(Role::Viewer), "anna", "t");
        assert_eq!(again, Err(TokenError::Exists));
        table.remove("ci", "anna", "t").expect("was there");
        assert_eq!(table.find("peer_1", 0), Err(TokenRefusal::Unknown));
        assert_eq!(table.remove("ci", "anna", "t"), Err(TokenError::Absent));
        assert!(!serde_json::to_string(&table).expect("serializes").contains("peer_1"));
    }

    #[test]
    fn removal_wins_every_merge() {
        let mut here = TokenTable::default();
        here.add("ci", "peer_1", new(Role::Admin), "anna", "t").expect("is new");
        let mut forged = here.clone();
        forged
            .0
            .values_mut()
            .for_each(|record| (record.name, record.at, record.expires_at) = ("~".into(), "9999".into(), None));
        here.merge(forged.clone(), 0);
        here.remove("ci", "anna", "t").expect("is still listed under its name");
        here.merge(forged, 0);
        assert_eq!(here.find("peer_1", 0), Err(TokenRefusal::Unknown));
    }

    #[test]
    fn stale_peer_cannot_resurrect_removed_token() {
        let mut here = TokenTable::default();
        here.add("ci", "peer_1", new(Role::Admin), "anna", "t").expect("is new");
        let away = here.clone();
        here.remove("ci", "anna", "t").expect("was there");
        assert!(!here.merge(away, 0));
        assert_eq!(here.active().count(), 0);
        here.add("ci", "peer_2", new(Role::Admin), "anna", "t")
            .expect("the name is free");
        assert!(here.find("peer_2", 0).is_ok());
    }

    #[test]
    fn name_is_reusable_one_day_after_expiry() {
        let mut here = TokenTable::default();
        let mut away = TokenTable::default();
        for (name, token) in [("deploy-1", "peer_1"), ("deploy-2", "peer_2")] {
            here.add(name, token, new(Role::Viewer), "anna", "t").expect("is new");
        }
        away.merge(here.clone(), 0);
        here.remove("deploy-2", "anna", "t").expect("was there");
        assert!(!here.prune_expired(100 + ENDED_KEPT_MAX - 1));
        assert!(here.prune_expired(100 + ENDED_KEPT_MAX));
        assert_eq!(here, TokenTable::default());
        assert!(
            !here.merge(away, 100 + ENDED_KEPT_MAX),
            "another peer does not bring them back"
        );
    }

    /// Adds and removes tokens of three names.
    fn table_of(steps: &[(u8, bool)]) -> TokenTable {
        let mut table = TokenTable::default();
        for (at, (name, is_removal)) in steps.iter().enumerate() {
            let name = format!("n{}", name % 3);
            let text = at.to_string();
            // A step that is refused changes nothing.
            let _ = if *is_removal {
                table.remove(&name, "a", &text)
            } else {
                table.add(&name, &format!("{name}-{text}"), new(Role::Viewer), "a", &text)
            };
        }
        table
    }

    proptest! {
        #[test]
        fn merge_is_order_independent(steps in prop::collection::vec(prop::collection::vec((0..3_u8, any::<bool>()), 0..9), 3)) {
            let tables: Vec<TokenTable> = steps.iter().map(|steps| table_of(steps)).collect();
            let joined = |order: [usize; 4]| {
                let mut all = TokenTable::default();
                for at in order {
                    all.merge(tables[at].clone(), 0);
                }
                all.root_hash()
            };
            prop_assert_eq!(joined([0, 1, 2, 0]), joined([2, 0, 1, 1]));
        }
    }
}
