//! `set`: creates a new version of a job with changed settings.

use clap::Args;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_replication::ids::JobName;
use peer_replication::job::update_plan::settable_keys;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::commands::PeerCommand;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job::submit::{SubmitView, check_references, next_version};
use crate::commands::job_change::live_job;
use crate::commands::target::parse_stored_spec;
use crate::config::job::parse_settings;

/// Change settings of a running job
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = example_and_keys())]
pub struct Set {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// The settings to change
    #[arg(required = true, value_name = "KEY=VALUE")]
    #[serde(serialize_with = "write_lines", deserialize_with = "read_lines")]
    pub settings: Vec<String>,
}

fn example_and_keys() -> String {
    let keys = settable_keys().sorted().join("\n  ");
    format!("Example: peer set orders link.rate=\"10 MB/s\" apply.group_transactions=500\n\nKeys:\n  {keys}")
}

fn write_lines<S: Serializer>(settings: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&settings.join("\n"))
}

fn read_lines<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let settings: Vec<String> = text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
    if settings.is_empty() {
        return Err(D::Error::custom("nothing to set, expected one KEY=VALUE per line"));
    }
    Ok(settings)
}

impl PeerCommand for Set {
    type Answer = SubmitView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/set").text_body("settings").lenient()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    /// Keeps the values out of the audit log if the settings are invalid: a rejected value may be a password, and viewers can
    /// read the log.
    fn audit_arguments(&self) -> Option<String> {
        let keys = self
            .settings
            .iter()
            .filter_map(|setting| Some(format!("{}=…", setting.split_once('=')?.0)));
        parse_settings(&self.settings)
            .is_err()
            .then(|| keys.collect::<Vec<_>>().join(" "))
    }

    async fn run(self, peer: &PeerHandle) -> Result<SubmitView, CommandError> {
        let settings = parse_settings(&self.settings).map_err(CommandError::invalid)?;
        let record = live_job(peer, &self.job)?;
        if let Some(setting) = settings.iter().find(|setting| setting.needs_mysql_target()) {
            parse_stored_spec(&record)?
                .require_mysql(&format!("`{setting}`"))
                .map_err(CommandError::invalid)?;
        }
        if let Some((_, newest)) = record.newest_spec() {
            let mut next = newest.spec.clone();
            settings.iter().for_each(|setting| setting.apply_to(&mut next));
            check_references(peer, &next)?;
        }
        next_version(peer, &self.job, JobTableChange::Set(settings)).await
    }
}
