//! Identifiers, each with its own type so that they cannot be confused.
//!
//! Plain data, created by `config`, `store` and the fence.

use std::fmt;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A peer's identity, as opposed to its name. It is generated randomly with the peer's store, kept in `data_dir`, and bound to
/// the peer's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct NodeId(pub String);

/// The number of times that a peer's store has been opened. It increases at each start, and serves as the gossip generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(pub u64);

/// A job's name, `[A-Za-z0-9][A-Za-z0-9_-]{0,63}` (checked by `config`).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct JobName(pub String);

/// The number of times that a job name has been created or purged (its causal length). The count is odd while the job exists, and
/// becomes even when the job is purged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// Identifies a job by its name and incarnation. It is the key of every row in `peer_meta`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobId {
    pub name: JobName,
    pub incarnation: Incarnation,
}

impl JobId {
    pub fn new(name: JobName, incarnation: Incarnation) -> Self {
        Self { name, incarnation }
    }
}

/// The fencing token for writes to the target. The fence row issues a higher epoch to each new owner
/// (docs/algorithms/fenced-commit.md).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// Sequence number of a source task among those that one sink owner has started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct SourceEpoch(pub u64);

/// Sequence number of a group committed on the target. Each commit advances `progress.seq` with a compare-and-set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
pub struct Seq(pub u64);

impl Seq {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// SHA-256 of the first CA certificate in `cluster.key`, as 64 hex digits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub String);

/// 128 random bits, as 32 hex digits, generated for each incarnation. They distinguish two jobs that have the same name and
/// incarnation (docs/algorithms/fenced-commit.md).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobInstanceId(pub String);

macro_rules! display_inner {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    )*};
}

display_inner!(
    NodeId,
    Generation,
    JobName,
    Incarnation,
    Epoch,
    SourceEpoch,
    Seq,
    ClusterId,
    JobInstanceId
);

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.name, self.incarnation)
    }
}

impl JobName {
    /// Whether the name matches `[A-Za-z0-9][A-Za-z0-9_-]{0,63}`. Other records in the job table, such as database groups,
    /// deliberately have names that do not match.
    pub fn is_valid(&self) -> bool {
        let is_head = |c: char| c.is_ascii_alphanumeric();
        self.0.len() <= 64 && self.0.starts_with(is_head) && self.0.chars().all(|c| is_head(c) || c == '_' || c == '-')
    }
}
