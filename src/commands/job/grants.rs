//! `grants`: the SQL that creates a job's two accounts with minimal privileges. No database is contacted.

use std::fmt::Write;

use clap::Args;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_replication::check::{AccountGrants, GrantRequirement, JobGrants};
use peer_replication::job::JobSpec;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::{AdminLogin, JobText};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job::job_or_text::JobOrText;
use crate::commands::{PeerCommand, ResponseText};

const HELP: &str = "\
Examples: peer grants orders        peer grants orders.toml --apply

An argument that contains a dot or a slash, or is `-`, is read as a file.
Replace <password> and run each part on its database. Statements that are
commented out are not always needed.
With two sites, run --apply=source in one and --apply=target in the other.";

/// Print the SQL for a job's two accounts
///
/// The accounts get only the privileges that they need.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(deny_unknown_fields)]
pub struct PrintGrants {
    /// Name of a job, or a job file; - reads standard input. In the shell, type <<EOF, then the text, then a line EOF
    #[arg(value_name = "JOB|FILE", value_parser = JobOrText::from_argument)]
    #[serde(flatten)]
    pub job: JobOrText,
    /// Print the additional privileges that `peer switch` needs instead; `peer switch JOB --prepare` grants them
    #[arg(long, conflicts_with = "apply")]
    #[serde(default)]
    pub switch: bool,
    /// Create the accounts with random passwords, and store those as secrets of this machine's peer
    #[arg(long, value_name = "SIDE", num_args = 0..=1, require_equals = true, default_missing_value = "both", value_parser = ["both", "source", "target"])]
    #[serde(skip)]
    pub apply: Option<String>,
    /// On MariaDB, also allow row events; they are faster, but the account can then write to every schema
    #[arg(long, requires = "apply")]
    #[serde(skip)]
    pub row_events: bool,
    /// Also let the job create views and routines on the target before a takeover; its account can then act as any other
    #[arg(long, requires = "apply")]
    #[serde(skip)]
    pub objects: bool,
    /// If the source is a replica: its primary, on which the account is created instead
    #[arg(long, requires = "apply", value_name = "HOST:PORT")]
    #[serde(skip)]
    pub primary: Option<String>,
    #[command(flatten)]
    #[serde(skip)]
    pub admin: AdminLogin,
}

impl PeerCommand for PrintGrants {
    type Answer = GrantsView;

    const ROUTES: &'static [Route] = &[
        Route::get("/v1/jobs/{job}/grants").query(),
        Route::post("/v1/grants").text_body("text").query(),
    ];

    fn access(&self) -> Access<'_> {
        match &self.job {
            JobOrText::Name(job) => Access::read(Role::Viewer, AccessScope::Job(job)),
            // The databases in the text are not contacted, so the viewer role is enough.
            JobOrText::Text(_) => Access::read(Role::Viewer, AccessScope::Jobs),
        }
    }

    fn job_text(&mut self) -> Option<&mut JobText> {
        self.job.text_mut()
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        match self.apply {
            Some(_) => Err(CommandError::usage(
                "`grants --apply`",
                "the admin shell cannot store secrets",
                "the command line",
                "run `peer grants FILE --apply`",
            )),
            None => Ok(()),
        }
    }

    async fn run(self, peer: &PeerHandle) -> Result<GrantsView, CommandError> {
        let spec = self.job.parse(peer).await?.single("`grants`")?;
        // Reject names with control characters. In the printed SQL, a line break in a name could end a comment or a `mysql`
        // client command, and inject a statement.
        let printed = serde_json::to_value(JobGrants::new(&spec)).unwrap_or_default();
        if has_control_character(&printed) {
            let fix = "write these grants by hand, or rename the schema";
            return Err(CommandError::usage(
                "grants",
                "a name with a control character",
                "names that are safe to print as SQL",
                fix,
            ));
        }
        if self.switch {
            spec.require_mysql("`peer switch`").map_err(CommandError::invalid)?;
            return Ok(GrantsView {
                grants: JobGrants::for_switch(&spec),
                name: spec.name.0,
            });
        }
        Ok(GrantsView::new(&spec))
    }
}

fn has_control_character(value: &serde_json::Value) -> bool {
    match value {
        serde_json::Value::String(text) => text.contains(char::is_control),
        serde_json::Value::Array(items) => items.iter().any(has_control_character),
        serde_json::Value::Object(fields) => fields.values().any(has_control_character),
        _ => false,
    }
}

/// Answer of `grants`: the SQL that creates a job's two accounts. It contains no password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantsView {
    pub name: String,
    /// Flattened into the fields `source` and `target`.
    #[serde(flatten)]
    pub grants: JobGrants,
}

impl GrantsView {
    pub fn new(spec: &JobSpec) -> Self {
        Self {
            name: spec.name.0.clone(),
            grants: JobGrants::new(spec),
        }
    }
}

impl ResponseText for GrantsView {
    /// Renders the statements for both databases, each preceded by its purpose. Optional statements are commented out.
    fn text(&self, _: u16) -> String {
        let mut text = String::new();
        for (side, account) in [("source", &self.grants.source), ("target", &self.grants.target)] {
            let _ = writeln!(text, "-- On the {side} of {}, {}:", self.name, account.address);
            for need in [
                GrantRequirement::Always,
                GrantRequirement::Unconfined,
                GrantRequirement::RowEvents,
                GrantRequirement::Objects,
                GrantRequirement::Sometimes,
                GrantRequirement::CheckOnly,
            ] {
                write_statements(&mut text, account, need);
            }
            if side == "source" {
                text.push('\n');
            }
        }
        text
    }
}

fn write_statements(text: &mut String, account: &AccountGrants, need: GrantRequirement) {
    let about_check = if need == GrantRequirement::CheckOnly {
        "`peer check` "
    } else {
        ""
    };
    let mut reason = "";
    for statement in account.statements.iter().filter(|statement| statement.need == need) {
        if statement.reason != reason {
            reason = &statement.reason;
            let _ = writeln!(text, "-- {about_check}{reason}:");
        }
        let sql = &statement.sql;
        let _ = match &statement.servers[..] {
            [] if need == GrantRequirement::Always => writeln!(text, "{sql};"),
            [] => writeln!(text, "-- {sql};"),
            servers => writeln!(text, "-- {sql}; -- only on {}", servers.iter().join(" and ")),
        };
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;

    use super::*;

    #[test]
    fn optional_grants_are_commented_out() {
        let text = GrantsView::new(&spec("orders")).text(80);
        assert!(text.starts_with("-- On the source of orders, "), "{text}");
        assert!(
            text.contains("\nGRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "),
            "{text}"
        );
        assert!(
            text.contains("\n-- only where applications use XA transactions:\n-- GRANT USAGE /*!80000 , XA_RECOVER_ADMIN */ /*M! , PROCESS */ ON *.* TO "),
            "{text}"
        );
    }
}
