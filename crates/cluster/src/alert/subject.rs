//! The subject that an incident, a threshold or a mute applies to.

use peer_replication::ids::JobName;
use peer_replication::text::JobPattern;
use serde::{Deserialize, Serialize};

/// A subject is written as `*`, `orders`, `peer:bj-1`, `token:ci` or `profile:batch`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(from = "String", into = "String")]
pub enum AlertSubject {
    #[strum(to_string = "*")]
    Cluster,
    #[strum(transparent)]
    Job(JobName),
    /// One peer, by its name.
    #[strum(to_string = "peer:{0}")]
    Peer(String),
    /// One token, by its name.
    #[strum(to_string = "token:{0}")]
    Token(String),
    /// Everything that uses this profile.
    #[strum(to_string = "profile:{0}")]
    Profile(String),
}

impl AlertSubject {
    /// Whether the subject is visible to a caller who is restricted to `jobs`.
    pub fn is_within(&self, jobs: &JobPattern) -> bool {
        match self {
            Self::Job(job) => jobs.covers(job),
            _ => jobs.is_everything(),
        }
    }
}

impl From<String> for AlertSubject {
    fn from(text: String) -> Self {
        match text.split_once(':') {
            Some(("peer", name)) => Self::Peer(name.to_owned()),
            Some(("token", name)) => Self::Token(name.to_owned()),
            Some(("profile", name)) => Self::Profile(name.to_owned()),
            _ if text == "*" => Self::Cluster,
            _ => Self::Job(JobName(text)),
        }
    }
}

impl From<AlertSubject> for String {
    fn from(subject: AlertSubject) -> Self {
        subject.to_string()
    }
}
