//! The argument of `check`, `plan` and `grants`, which take a job's name or a job file.

use peer_replication::ids::JobName;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::{JobText, ParsedJob, job_name};
use crate::commands::authorization::AccessScope;
use crate::commands::error::CommandError;
use crate::commands::job_change::live_job;
use crate::commands::target::parse_stored_spec;

/// The name of an existing job, or the text of a job file that need not have been submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOrText {
    #[serde(rename = "job")]
    Name(JobName),
    #[serde(rename = "text")]
    Text(JobText),
}

impl JobOrText {
    pub(super) fn from_argument(word: &str) -> Result<Self, CommandError> {
        // A job name cannot contain these characters, so the word refers to a file or to standard input.
        if word == "-" || word.contains(['.', '/', '<']) {
            return Ok(Self::Text(JobText::from_argument(word)));
        }
        job_name(word).map(Self::Name)
    }

    /// A caller with access to a stored job may use its databases. Those of a text have yet to be checked.
    pub(super) fn access_scope(&self) -> AccessScope<'_> {
        match self {
            Self::Name(job) => AccessScope::Job(job),
            Self::Text(_) => AccessScope::Text,
        }
    }

    pub(super) fn text_mut(&mut self) -> Option<&mut JobText> {
        match self {
            Self::Name(_) => None,
            Self::Text(text) => Some(text),
        }
    }

    pub(super) async fn parse(self, peer: &PeerHandle) -> Result<ParsedJob, CommandError> {
        match self {
            Self::Name(name) => parse_stored_spec(&*live_job(peer, &name)?).map(ParsedJob::new),
            Self::Text(text) => text.parse().await,
        }
    }
}
