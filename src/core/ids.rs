//! Names and numbers that identify things, each its own type so that two of them cannot be swapped.
//!
//! Pure data. Made by config, store and the fence; compared everywhere.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A peer's identity: random, made with its store, kept in data_dir, bound to its certificate. Not its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub String);

/// How often a peer's store was opened; grows at each start. The gossip generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(pub u64);

/// A job's name, `[a-z0-9][a-z0-9_-]{0,63}` (checked by `config`).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobName(pub String);

/// The causal length of a job name: odd while the job lives, even once purged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// Which job it is: the name, and the incarnation of that name. The key of every row in `peer_meta`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobId {
    pub name: JobName,
    pub incarnation: Incarnation,
}

/// Who may write into the target: issued by the fence row, grows with every owner (docs/algorithms/fenced-commit.md).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// Numbers the source tasks that one sink owner starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SourceEpoch(pub u64);

/// Number of a group committed in the target: the compare-and-set of `progress.seq`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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

/// 128 random bits made with an incarnation, as 32 hex digits: tells two jobs of one name apart (docs/algorithms/fenced-commit.md).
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
    /// Whether it matches `[a-z0-9][a-z0-9_-]{0,63}`. Other records of the job table have other names.
    pub fn is_valid(&self) -> bool {
        let is_head = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        self.0.len() <= 64 && self.0.starts_with(is_head) && self.0.chars().all(|c| is_head(c) || c == '_' || c == '-')
    }
}
