//! `browse`: tests the two logins of a job file, and lists the source's tables. The web page's form for a new job uses it.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use peer_cluster::access::Role;
use peer_replication::check::{CatalogEntry, SourceCatalog};
use peer_replication::diagnostic::{Diagnostic, Diagnostics};
use peer_replication::job::Task;
use peer_replication::job::database::address;
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::browse::browse;
use crate::actors::requests::missing_secrets::missing_for_task;
use crate::commands::arguments::JobText;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::text::{bytes, count, plural, table};
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};

/// Test a job's two logins, and list the source's tables
///
/// Lists every table that the source's account and secret allow, whatever the job selects. Sizes are the server's estimates.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer browse orders.toml")]
pub struct Browse {
    #[command(flatten)]
    pub text: JobText,
}

impl PeerCommand for Browse {
    type Answer = BrowseView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/browse").text_body("text")];
    const TIMEOUT: Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        Access::probe(Role::Operator, AccessScope::Text)
    }

    fn job_text(&mut self) -> Option<&mut JobText> {
        Some(&mut self.text)
    }

    async fn run(self, peer: &PeerHandle) -> Result<BrowseView, CommandError> {
        let spec = self.text.parse().await?.single("`browse`")?;
        let log_in = async |task| {
            let missing = missing_for_task(peer, &spec, task).await.into_iter().next();
            let outcome = match missing {
                // Unlike `submit`, this command has no option to accept a missing secret.
                Some(fault) => Err(Diagnostic {
                    expected: "an existing secret".into(),
                    ..fault
                }),
                None => browse(peer.me(), &spec, task).await,
            };
            let login = LoginView {
                endpoint: address(spec.database(task)),
                peer: outcome.as_ref().ok().map(|(name, _)| name.clone()),
                fault: outcome.as_ref().err().cloned(),
            };
            (login, outcome.ok().and_then(|(_, catalog)| catalog))
        };
        let ((source, catalog), (target, _)) = tokio::join!(log_in(Task::Source), log_in(Task::Sink));
        Ok(BrowseView {
            source,
            target,
            catalog: catalog.unwrap_or_default(),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrowseView {
    source: LoginView,
    target: LoginView,
    /// Empty if the login to the source failed.
    #[serde(flatten)]
    catalog: SourceCatalog,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LoginView {
    endpoint: String,
    /// The peer that logged in; `None` if none could.
    peer: Option<String>,
    /// Why no peer could log in.
    fault: Option<Diagnostic>,
}

impl ResponseText for BrowseView {
    fn text(&self, width: u16) -> String {
        let mut text = String::new();
        for (side, login) in [("source", &self.source), ("target", &self.target)] {
            if let Some(peer) = &login.peer {
                let _ = writeln!(text, "Peer {peer} logged in to the {side} {}.", login.endpoint);
            }
        }
        let row = |name: String, entry: &CatalogEntry| vec![one_line(&name).into_owned(), count(entry.rows), bytes(entry.bytes)];
        let mut rows = Vec::new();
        for schema in &self.catalog.schemas {
            let name = &schema.total.name;
            rows.push(row(
                format!("{name} ({})", plural(schema.table_count as u64, "table")),
                &schema.total,
            ));
            rows.extend(
                schema
                    .tables
                    .iter()
                    .map(|table| row(format!("  {name}.{}", table.name), table)),
            );
        }
        if !rows.is_empty() {
            let _ = write!(text, "\n{}", table(&["NAME", "ROWS", "SIZE"], rows, width));
        } else if self.source.peer.is_some() {
            text.push_str("The source's account can see no table that its secret allows.\n");
        }
        if self.catalog.omitted_schemas > 0 {
            let _ = writeln!(text, "{} further schemas are not listed.", self.catalog.omitted_schemas);
        }
        text
    }

    fn refusal(&self) -> Option<Diagnostics> {
        let faults: Vec<Diagnostic> = [&self.source, &self.target]
            .iter()
            .filter_map(|login| login.fault.clone())
            .collect();
        Diagnostics(faults).or(()).err()
    }
}
