//! `show`: prints a job's current text, which can be edited and submitted again.

use clap::Args;
use peer_cluster::access::Role;
use peer_replication::ids::JobName;
use peer_replication::job::job_file::JobFile;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::live_job;
use crate::commands::target::parse_stored_spec;
use crate::commands::{PeerCommand, ResponseText};

/// Print a job's current job file
///
/// A password is printed as <redacted>. Submitting that text keeps the password.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer show orders > orders.toml")]
pub struct Show {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
}

impl PeerCommand for Show {
    type Answer = JobFileView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs/{job}/text").lenient()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<JobFileView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let spec = peer
            .view()
            .summary(&record)
            .spec
            .map_or_else(|| parse_stored_spec(&record), Ok)?;
        Ok(JobFileView {
            name: self.job.0,
            version: record.version(),
            text: JobFile::new(&spec).render().0,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobFileView {
    pub name: String,
    pub version: u64,
    /// The job file, in TOML.
    pub text: String,
}

impl ResponseText for JobFileView {
    fn text(&self, _: u16) -> String {
        let version = self.version;
        let text = &self.text;
        format!("# Version {version}. To change it: peer submit FILE --update --expect-version {version}\n{text}")
    }
}
