//! The tokens of a cluster, as a table that any two peers can merge.
//!
//! Stored and exchanged by `actors::access`. Only a token's digest is stored, and the digest does not reveal the token's 256
//! random bits. A removed token's record stays as a tombstone, so that another peer's copy of the table cannot bring the token
//! back. A token is dropped when one of the keys that introduced it is revoked (docs/decisions/0021-access-control.md).
//!
//! A tombstone keeps its token's provenance. Once that has a revoked key, the tombstone counts toward no limit and is kept only
//! while there is room. It may be one of a flood, or the only record that an honest token was removed.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::text::{JobPattern, Label};
use peer_schema::stable_hash::hex256;
use serde::{Deserialize, Serialize};

use crate::access::provenance::Provenance;
use crate::access::revocation::RevocationList;
use crate::access::role::Role;
use crate::access::valid_entries;

/// Prefix of every token, so that people and secret scanners can recognize one.
pub const TOKEN_PREFIX: &str = "peer_";
/// Maximum number of tokens, including removed ones, up to which a command can add one.
pub(crate) const TOKENS_MAX: usize = 1000;
/// Peers exchange the whole table in one message of at most 1 MiB. The table never exceeds this size, so a hostile member cannot
/// stop removals from propagating.
const TABLE_BYTES_MAX: usize = 700 << 10;
/// Enough for `token NAME@PEER` with the longest names.
const NOTE_BYTES_MAX: usize = 140;
/// Seconds for which an expired token stays listed and its name stays reserved. This far exceeds any clock skew, so every peer
/// considers the token expired before any peer drops its record.
const ENDED_KEPT_MAX: u64 = 24 * 3600;

/// The metadata of one token. The secret itself is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    is_removed: bool,
    name: Label,
    pub role: Role,
    #[serde(default, skip_serializing_if = "JobPattern::is_everything")]
    pub jobs: JobPattern,
    /// Expiry time in seconds since 1970, checked against the clock of the peer that receives the request; `None` if it never
    /// expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// The user who created or removed the token, as claimed by the peer that did so.
    pub author: TokenNote,
    /// When the token was created or removed, as RFC 3339 text.
    pub at: TokenNote,
    #[serde(default, skip_serializing_if = "Provenance::is_local")]
    pub via: Provenance,
}

impl TokenRecord {
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Returns the most space that the record and its digest can take in a message, even after the token is removed.
    fn bytes(&self) -> usize {
        const SYNTAX_AND_DIGEST_BYTES: usize = 200;
        let variable = serde_json::to_vec(&(&self.name, &self.jobs, &self.via)).map_or(0, |json| json.len());
        SYNTAX_AND_DIGEST_BYTES + 2 * NOTE_BYTES_MAX + variable
    }

    fn mark_removed(&mut self, author: TokenNote, at: TokenNote) {
        self.is_removed = true;
        self.jobs = JobPattern::default();
        self.author = author;
        self.at = at;
    }
}

/// A short text that is only displayed. It has no characters that JSON would escape or that act on a terminal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String")]
pub struct TokenNote(String);

impl TokenNote {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for TokenNote {
    fn from(text: String) -> Self {
        let text = &text[..text.floor_char_boundary(NOTE_BYTES_MAX)];
        Self(text.replace(|c: char| c.is_control() || c == '"' || c == '\\', "?"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewToken {
    pub role: Role,
    pub jobs: JobPattern,
    /// See [`TokenRecord::expires_at`].
    pub expires_at: Option<u64>,
    /// The provenance of the caller who creates the token.
    pub via: Provenance,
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
pub struct TokenTable(#[serde(deserialize_with = "valid_entries::deserialize")] BTreeMap<Label, TokenRecord>);

impl TokenTable {
    /// Looks up a presented token.
    ///
    /// # Errors
    /// The token is unknown, was introduced by a revoked peer, or has expired at `now` (seconds since 1970).
    pub fn find(&self, token: &str, revoked: &RevocationList, now: u64) -> Result<&TokenRecord, TokenRefusal> {
        let record = self.0.get(&digest_of(token));
        let record = record.filter(|record| !record.is_removed && !revoked.taints(&record.via));
        let record = record.ok_or(TokenRefusal::Unknown)?;
        if record.expires_at.is_some_and(|end| now >= end) {
            let name = record.name.to_string();
            return Err(TokenRefusal::Expired { name });
        }
        Ok(record)
    }

    /// Adds a token under an unused name.
    ///
    /// # Errors
    /// [`TokenError::Exists`] or [`TokenError::Full`].
    pub fn add(
        &mut self,
        name: &Label,
        token: &str,
        new: NewToken,
        author: &str,
        at: &str,
        revoked: &RevocationList,
    ) -> Result<(), TokenError> {
        if self.active().any(|(known, _)| known == name.as_str()) {
            return Err(TokenError::Exists);
        }
        let record = TokenRecord {
            is_removed: false,
            name: name.clone(),
            role: new.role,
            jobs: new.jobs,
            expires_at: new.expires_at,
            author: author.to_owned().into(),
            at: at.to_owned().into(),
            via: new.via,
        };
        if self.untainted(revoked).count() >= TOKENS_MAX || record.bytes() > self.room(revoked) {
            return Err(TokenError::Full);
        }
        self.0.insert(digest_of(token), record);
        self.evict_tainted(revoked);
        Ok(())
    }

    /// Removes all tokens with this name. There may be several, because each side of a network partition may have added one.
    ///
    /// # Errors
    /// [`TokenError::Absent`].
    pub fn remove(&mut self, name: &Label, author: &str, at: &str) -> Result<(), TokenError> {
        let mut outcome = Err(TokenError::Absent);
        for record in self
            .0
            .values_mut()
            .filter(|record| record.name == *name && !record.is_removed)
        {
            record.mark_removed(author.to_owned().into(), at.to_owned().into());
            outcome = Ok(());
        }
        outcome
    }

    /// Drops the tokens that revoked peers introduced, and returns them.
    ///
    /// No tombstone is left, so a token that the revoked peer only relayed can be received again from another peer.
    pub fn drop_revoked(&mut self, revoked: &RevocationList) -> Vec<TokenRecord> {
        let dropped = self
            .0
            .extract_if(.., |_, record| !record.is_removed && revoked.taints(&record.via));
        dropped.map(|(_, record)| record).collect()
    }

    /// Drops the records of tokens that expired long before `now`, whether removed or not. Returns whether any were dropped.
    pub fn prune_expired(&mut self, now: u64) -> bool {
        let before = self.0.len();
        let is_kept = |record: &TokenRecord| record.expires_at.is_none_or(|end| now < end.saturating_add(ENDED_KEPT_MAX));
        self.0.retain(|_, record| is_kept(record));
        self.0.len() < before
    }

    /// Merges a table that `sender` has supplied, and returns the tokens that are new to this peer.
    pub fn merge(&mut self, mut theirs: Self, sender: &Provenance, revoked: &RevocationList, now: u64) -> Vec<TokenRecord> {
        self.prune_expired(now);
        theirs.prune_expired(now);
        let mut room = self.room(revoked);
        let mut arrived = Vec::new();
        for (digest, record) in theirs.0 {
            if let Some(mine) = self.0.get_mut(&digest).filter(|mine| !revoked.taints(&mine.via)) {
                // For a token that is already known, accept only a removal. Keep the local name and expiry, so that the other
                // peer cannot hide the token under another name or have its tombstone dropped early.
                if record.is_removed && (!mine.is_removed || (&mine.author, &mine.at) < (&record.author, &record.at)) {
                    mine.mark_removed(record.author, record.at);
                }
            } else if let Some(via) = record.via.followed_by(sender).filter(|via| !revoked.taints(via)) {
                let mut record = TokenRecord { via, ..record };
                // This copy replaces one that came through a revoked peer, but does not undo its removal.
                if let Some(tombstone) = self.0.get(&digest).filter(|mine| mine.is_removed) {
                    record.mark_removed(tombstone.author.clone(), tombstone.at.clone());
                }
                let Some(left) = room.checked_sub(record.bytes()) else {
                    continue;
                };
                room = left;
                if !record.is_removed {
                    arrived.push(record.clone());
                }
                self.0.insert(digest, record);
            }
        }
        self.evict_tainted(revoked);
        arrived
    }

    /// Returns whether `theirs` has a valid token that a merge has left out, for lack of room in the table or in its provenance.
    pub fn lacks_any_of(&self, theirs: &Self, revoked: &RevocationList, now: u64) -> bool {
        let is_valid = |record: &TokenRecord| {
            !record.is_removed && !revoked.taints(&record.via) && record.expires_at.is_none_or(|end| now < end)
        };
        theirs
            .0
            .iter()
            .any(|(digest, record)| is_valid(record) && !self.0.contains_key(digest))
    }

    /// Merges a snapshot's tokens, skipping those whose names are already known here. Returns the names of the restored tokens.
    ///
    /// # Errors
    ///
    /// [`TokenError::Full`].
    pub fn restore(
        &mut self,
        saved: &Self,
        caller: &Provenance,
        revoked: &RevocationList,
        now: u64,
    ) -> Result<BTreeSet<String>, TokenError> {
        let mut lost = saved.clone();
        let names: BTreeSet<&Label> = self.untainted(revoked).map(|(_, known)| &known.name).collect();
        lost.0
            .retain(|digest, saved| !self.0.contains_key(digest) && !names.contains(&saved.name) && !revoked.taints(&saved.via));
        if self.untainted(revoked).count() + lost.0.len() > TOKENS_MAX {
            return Err(TokenError::Full);
        }
        let restored = self.merge(lost, caller, revoked, now);
        Ok(restored.iter().map(|record| record.name.to_string()).collect())
    }

    /// The tokens that were not removed, by name.
    pub fn active(&self) -> impl Iterator<Item = (&str, &TokenRecord)> {
        let living = self.0.values().filter(|record| !record.is_removed);
        living.map(|record| (record.name(), record)).sorted_by_key(|(name, _)| *name)
    }

    /// Returns a digest that is equal on all peers that have the same records, however the records reached them.
    pub fn root_hash(&self, revoked: &RevocationList) -> String {
        let shared = self
            .untainted(revoked)
            .map(|(digest, record)| (digest, record.is_removed, &record.author, &record.at));
        hex256(&serde_json::to_vec(&shared.collect_vec()).expect("texts and flags serialize"))
    }

    /// The records that have not passed through a revoked peer. Other peers accept no others.
    fn untainted(&self, revoked: &RevocationList) -> impl Iterator<Item = (&Label, &TokenRecord)> {
        self.0.iter().filter(|(_, record)| !revoked.taints(&record.via))
    }

    /// Returns the bytes that are free, or that `evict_tainted` can free.
    fn room(&self, revoked: &RevocationList) -> usize {
        TABLE_BYTES_MAX.saturating_sub(self.untainted(revoked).map(|(_, record)| record.bytes()).sum())
    }

    /// Drops records that came through revoked peers until the table fits in a message.
    fn evict_tainted(&mut self, revoked: &RevocationList) {
        let mut bytes: usize = self.0.values().map(TokenRecord::bytes).sum();
        self.0.retain(|_, record| {
            let is_evicted = bytes > TABLE_BYTES_MAX && revoked.taints(&record.via);
            if is_evicted {
                bytes -= record.bytes();
            }
            !is_evicted
        });
    }
}

fn digest_of(token: &str) -> Label {
    Label::parse(&hex256(token.as_bytes())).expect("64 hexadecimal digits are a label")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::access::provenance::Introducer;

    fn new(role: Role) -> NewToken {
        NewToken {
            role,
            jobs: JobPattern::default(),
            expires_at: Some(100),
            via: Provenance::default(),
        }
    }

    fn label(text: &str) -> Label {
        Label::parse(text).expect("a label")
    }

    fn add(table: &mut TokenTable, name: &str, token: &str, role: Role) -> Result<(), TokenError> {
        table.add(&label(name), token, new(role), "anna", "t", &RevocationList::default())
    }

    fn find<'a>(table: &'a TokenTable, token: &str, now: u64) -> Result<&'a TokenRecord, TokenRefusal> {
        table.find(token, &RevocationList::default(), now)
    }

    fn key(name: &str) -> Provenance {
        Introducer::Key(label(name)).into()
    }

    /// Returns whether the table has changed.
    fn merge(table: &mut TokenTable, theirs: TokenTable, now: u64) -> bool {
        let before = table.clone();
        table.merge(theirs, &key("other"), &RevocationList::default(), now);
        *table != before
    }

    #[test]
    fn token_that_a_revoked_peer_only_relayed_returns_from_its_creator() {
        let mut creator = TokenTable::default();
        add(&mut creator, "ci", "peer_1", Role::Admin).expect("is new");
        let mut revoked = RevocationList::default();
        let mut joined = TokenTable::default();
        joined.merge(creator.clone(), &key("lost"), &revoked, 0);
        revoked.revoke("id", label("lost"), &[], &Provenance::default());
        assert_eq!(joined.drop_revoked(&revoked).len(), 1);
        joined.merge(creator.clone(), &key("creator"), &revoked, 0);
        assert!(joined.find("peer_1", &revoked, 0).is_ok());
        assert_eq!(joined.root_hash(&revoked), creator.root_hash(&revoked));
    }

    fn revocation_of(name: &str) -> RevocationList {
        let mut revoked = RevocationList::default();
        revoked.revoke("id", label(name), &[], &Provenance::default());
        revoked
    }

    #[test]
    fn removed_tokens_of_a_revoked_peer_leave_room_for_new_ones() {
        let mut honest = TokenTable::default();
        add(&mut honest, "ci", "peer_1", Role::Admin).expect("is new");
        let record = honest.0.values().next().expect("was added");
        let flood = (0..2 * TOKENS_MAX).map(|number| {
            let name = label("planted");
            (digest_of(&number.to_string()), TokenRecord { name, ..record.clone() })
        });
        let mut table = TokenTable::default();
        table.merge(TokenTable(flood.collect()), &key("lost"), &RevocationList::default(), 0);
        table.remove(&label("planted"), "anna", "t").expect("was there");
        let revoked = revocation_of("lost");
        table.drop_revoked(&revoked);

        let mut adding = table.clone();
        assert_eq!(
            adding.add(&label("ci"), "peer_1", new(Role::Admin), "anna", "t", &revoked),
            Ok(())
        );
        let mut merging = table.clone();
        merging.merge(honest.clone(), &key("honest"), &revoked, 0);
        let mut restoring = table;
        restoring
            .restore(&honest, &Provenance::default(), &revoked, 0)
            .expect("has room");
        for table in [adding, merging, restoring] {
            assert!(table.find("peer_1", &revoked, 0).is_ok());
            assert!(table.0.values().map(TokenRecord::bytes).sum::<usize>() <= TABLE_BYTES_MAX);
            assert_eq!(table.root_hash(&revoked), honest.root_hash(&revoked));
        }
    }

    #[test]
    fn removal_outlasts_the_revocation_of_the_peer_that_relayed_the_token() {
        let mut away = TokenTable::default();
        add(&mut away, "ci", "peer_1", Role::Admin).expect("is new");
        let mut here = TokenTable::default();
        here.merge(away.clone(), &key("lost"), &RevocationList::default(), 0);
        here.remove(&label("ci"), "ben", "u").expect("was there");
        let revoked = revocation_of("lost");
        here.drop_revoked(&revoked);
        let stale = away.clone();
        away.merge(here.clone(), &key("here"), &revoked, 0);
        here.merge(stale, &key("away"), &revoked, 0);
        assert_eq!(here.active().chain(away.active()).count(), 0);
        assert_eq!(here.root_hash(&revoked), away.root_hash(&revoked));
    }

    #[test]
    fn token_is_valid_until_it_expires_or_is_removed() {
        let mut table = TokenTable::default();
        add(&mut table, "ci", "peer_1", Role::Operator).expect("is new");
        let record = find(&table, "peer_1", 99).expect("is valid");
        assert_eq!((record.name(), record.role), ("ci", Role::Operator));
        assert_eq!(find(&table, "peer_2", 99), Err(TokenRefusal::Unknown));
        assert_eq!(find(&table, "peer_1", 100), Err(TokenRefusal::Expired { name: "ci".into() }));
        let again = add(&mut table, "ci", "peer_2", Role::Viewer);
        assert_eq!(again, Err(TokenError::Exists));
        table.remove(&label("ci"), "anna", "t").expect("was there");
        assert_eq!(find(&table, "peer_1", 0), Err(TokenRefusal::Unknown));
        assert_eq!(table.remove(&label("ci"), "anna", "t"), Err(TokenError::Absent));
        assert!(!serde_json::to_string(&table).expect("serializes").contains("peer_1"));
    }

    #[test]
    fn removal_wins_every_merge() {
        let mut here = TokenTable::default();
        add(&mut here, "ci", "peer_1", Role::Admin).expect("is new");
        let mut forged = here.clone();
        forged
            .0
            .values_mut()
            .for_each(|record| (record.name, record.at, record.expires_at) = (label("z"), "9999".to_owned().into(), None));
        merge(&mut here, forged.clone(), 0);
        here.remove(&label("ci"), "anna", "t")
            .expect("is still listed under its name");
        merge(&mut here, forged, 0);
        assert_eq!(find(&here, "peer_1", 0), Err(TokenRefusal::Unknown));
    }

    #[test]
    fn stale_peer_cannot_resurrect_removed_token() {
        let mut here = TokenTable::default();
        add(&mut here, "ci", "peer_1", Role::Admin).expect("is new");
        let away = here.clone();
        here.remove(&label("ci"), "anna", "t").expect("was there");
        assert!(!merge(&mut here, away, 0));
        assert_eq!(here.active().count(), 0);
        add(&mut here, "ci", "peer_2", Role::Admin).expect("the name is free");
        assert!(find(&here, "peer_2", 0).is_ok());
    }

    #[test]
    fn name_is_reusable_one_day_after_expiry() {
        let mut here = TokenTable::default();
        let mut away = TokenTable::default();
        for (name, token) in [("deploy-1", "peer_1"), ("deploy-2", "peer_2")] {
            add(&mut here, name, token, Role::Viewer).expect("is new");
        }
        merge(&mut away, here.clone(), 0);
        here.remove(&label("deploy-2"), "anna", "t").expect("was there");
        assert!(!here.prune_expired(100 + ENDED_KEPT_MAX - 1));
        assert!(here.prune_expired(100 + ENDED_KEPT_MAX));
        assert_eq!(here, TokenTable::default());
        assert!(
            !merge(&mut here, away, 100 + ENDED_KEPT_MAX),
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
                table.remove(&label(&name), "a", &text)
            } else {
                add(&mut table, &name, &format!("{name}-{text}"), Role::Viewer)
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
                    merge(&mut all, tables[at].clone(), 0);
                }
                all.root_hash(&RevocationList::default())
            };
            prop_assert_eq!(joined([0, 1, 2, 0]), joined([2, 0, 1, 1]));
        }
    }
}
