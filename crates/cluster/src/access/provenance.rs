//! The keys through which an access record reached this peer (docs/decisions/0021-access-control.md).
//!
//! A peer that receives a record appends the key that authenticated the sender. A member can therefore add other names to a
//! record's provenance, but cannot keep its own name out of it.

use std::fmt;

use peer_replication::text::Label;
use serde::{Deserialize, Serialize};

/// Bounds the size of a record. A record usually passes through one or two peers, and through one more each time that all the
/// peers that have it are replaced.
const INTRODUCERS_MAX: usize = 16;
/// A peer's name cannot contain a colon.
const NODE_PREFIX: &str = "node:";

/// The sender of a record, as its certificates identify it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Introducer {
    /// The name in a peer key.
    Key(Label),
    /// The node ID of a peer that uses the cluster key. Such a peer can choose any ID.
    Node(Label),
}

impl fmt::Display for Introducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(name) => write!(f, "{name}"),
            Self::Node(id) => write!(f, "{NODE_PREFIX}{id}"),
        }
    }
}

impl TryFrom<String> for Introducer {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.strip_prefix(NODE_PREFIX) {
            Some(id) => id.to_owned().try_into().map(Self::Node),
            None => text.try_into().map(Self::Key),
        }
    }
}

impl From<Introducer> for String {
    fn from(introducer: Introducer) -> Self {
        introducer.to_string()
    }
}

/// The introducers of a record, earliest first. Empty if a local user wrote the record on this peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<Introducer>")]
pub struct Provenance(Vec<Introducer>);

impl Provenance {
    pub fn introducers(&self) -> &[Introducer] {
        &self.0
    }

    pub(crate) fn is_local(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the introducers of `later`. Returns `None` if they do not fit; a record that grants access must then be refused.
    pub(crate) fn followed_by(&self, later: &Self) -> Option<Self> {
        self.chain(later).try_into().ok()
    }

    /// Appends the introducers of `later`, and drops the earliest ones if they do not all fit.
    pub(crate) fn ending_with(&self, later: &Self) -> Self {
        let mut all = self.chain(later);
        Self(all.split_off(all.len().saturating_sub(INTRODUCERS_MAX)))
    }

    fn chain(&self, later: &Self) -> Vec<Introducer> {
        let earlier = self.0.iter().filter(|introducer| !later.0.contains(introducer));
        earlier.chain(&later.0).cloned().collect()
    }
}

impl From<Introducer> for Provenance {
    fn from(introducer: Introducer) -> Self {
        Self(vec![introducer])
    }
}

impl TryFrom<Vec<Introducer>> for Provenance {
    type Error = &'static str;

    fn try_from(introducers: Vec<Introducer>) -> Result<Self, Self::Error> {
        if introducers.len() > INTRODUCERS_MAX {
            return Err("too many introducers");
        }
        Ok(Self(introducers))
    }
}
