//! `cluster databases`: the servers that jobs use, and the secrets with which a new job could log in.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use clap::Args;
use futures_util::future::join_all;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::membership::member::find;
use peer_replication::job::database::{Secret, address};
use peer_replication::job::{JobSpec, SinkSpec, Task};
use peer_replication::secret::LoginSecret;
use peer_schema::printable::one_line;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::login_secrets;
use crate::commands::authorization::{Access, AccessScope, check_all_jobs};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::text::{or_unknown, table};
use crate::commands::{PeerCommand, ResponseText};

/// Maximum number of peers that are asked for their secrets.
const PEERS_MAX: usize = 64;
/// The keys of `[source]` and `[sink]` that another job must repeat to use the same database (`known_databases`), besides `password`.
const LOGIN_KEYS: [&str; 9] = [
    "host",
    "port",
    "hosts",
    "user",
    "tls",
    "ca",
    "certificate",
    "binlog",
    "meta_schema",
];

/// List the database servers that jobs use
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer cluster databases --secrets")]
#[serde(deny_unknown_fields)]
pub struct Databases {
    /// Also list each site's stored secrets, without their passwords; only for admins
    #[arg(long)]
    #[serde(default)]
    secrets: bool,
}

impl PeerCommand for Databases {
    type Answer = DatabasesView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/databases").query()];

    fn access(&self) -> Access<'_> {
        if self.secrets {
            Access::probe(Role::Admin, AccessScope::Cluster)
        } else {
            Access::read(Role::Viewer, AccessScope::Jobs)
        }
    }

    async fn run(self, peer: &PeerHandle) -> Result<DatabasesView, CommandError> {
        let mut view = DatabasesView {
            servers: servers(peer).await,
            ..DatabasesView::default()
        };
        if self.secrets {
            check_all_jobs(peer.caller(), "the secrets of all jobs")?;
            view.add_secrets(peer).await;
        }
        Ok(view)
    }
}

async fn servers(peer: &PeerHandle) -> Vec<ServerView> {
    let roster = peer.view().roster;
    let table = peer.jobs().view();
    let mut servers: BTreeMap<(String, &str), Vec<ServerUse>> = BTreeMap::new();
    for record in table.visible_to(peer.caller()) {
        let Some(spec) = record.job_spec() else { continue };
        let claim = record.claim.as_ref();
        for task in [Task::Source, Task::Sink] {
            let (kind, databases, node) = match (task, &spec.sink.kind) {
                (Task::Source, _) => ("mysql", spec.source.servers(), claim.and_then(|claim| claim.source.as_ref())),
                (Task::Sink, SinkSpec::Kafka(sink)) => ("kafka", sink.brokers(), claim.map(|claim| &claim.owner)),
                (Task::Sink, sink) => ("mysql", sink.servers(), claim.map(|claim| &claim.owner)),
            };
            let usage = ServerUse {
                job: spec.name.0.clone(),
                side: if task == Task::Source { "source" } else { "target" }.to_owned(),
                site: node
                    .and_then(|node| find(&roster, node))
                    .map(|member| member.datacenter.clone()),
                login: login_keys(&spec, task),
            };
            for database in databases {
                servers.entry((address(&database), kind)).or_default().push(usage.clone());
            }
        }
        // Yield regularly, so that listing a thousand jobs does not block replication on this thread.
        tokio::task::coop::consume_budget().await;
    }
    let server = |((address, kind), jobs): ((String, &str), _)| ServerView {
        address,
        kind: kind.to_owned(),
        jobs,
    };
    servers.into_iter().map(server).collect()
}

/// Returns `None` unless the job logs in to MySQL with a stored secret.
fn login_keys(spec: &JobSpec, task: Task) -> Option<Map<String, Value>> {
    let Secret::Named(secret) = &spec.database(task).password else {
        return None;
    };
    if task == Task::Sink && spec.sink.as_mysql().is_none() {
        return None;
    }
    let section = serde_json::to_value(spec).ok()?[task.as_str()].take();
    let values = LOGIN_KEYS.iter().map(|key| ((*key).to_owned(), section[key].clone()));
    let mut keys: Map<String, Value> = values.filter(|(_, value)| !value.is_null()).collect();
    keys.insert("password".to_owned(), json!({ "secret": secret }));
    Some(keys)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabasesView {
    /// The servers of the jobs that the caller may see, sorted by address.
    servers: Vec<ServerView>,
    /// The secrets by datacenter; empty without `--secrets`.
    secrets: BTreeMap<String, BTreeSet<LoginSecret>>,
    /// The peers whose secrets are missing from the list.
    unreachable: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ServerView {
    /// `HOST:PORT`, or `group:NAME`.
    address: String,
    /// `mysql` or `kafka`.
    kind: String,
    jobs: Vec<ServerUse>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ServerUse {
    job: String,
    /// `source` or `target`.
    side: String,
    /// The datacenter in which the task runs or last ran; `None` if it never has.
    site: Option<String>,
    /// The keys of the job file that name the server and the account; `None` unless it is a MySQL account with a stored secret.
    login: Option<Map<String, Value>>,
}

impl DatabasesView {
    async fn add_secrets(&mut self, peer: &PeerHandle) {
        let roster = peer.view().roster;
        let live: Vec<_> = roster.iter().filter(|member| member.is_live()).collect();
        let answers = join_all(
            live.iter()
                .take(PEERS_MAX)
                .map(|member| login_secrets::ask(peer.me(), member)),
        )
        .await;
        let mut answers = answers.into_iter();
        for member in live {
            match answers.next().flatten() {
                Some(secrets) => self.secrets.entry(member.datacenter.clone()).or_default().extend(secrets),
                None => self.unreachable.push(member.name.clone()),
            }
        }
    }
}

impl ResponseText for DatabasesView {
    fn text(&self, width: u16) -> String {
        let printable = |cells: Vec<String>| cells.iter().map(|cell| one_line(cell).into_owned()).collect();
        let servers = self.servers.iter().map(|server| {
            let jobs = |side: &str| {
                let names = server.jobs.iter().filter(|usage| usage.side == side).map(|usage| &usage.job);
                or_unknown(Some(names.format(", ").to_string().as_str()).filter(|names| !names.is_empty()))
            };
            let sites = server.jobs.iter().filter_map(|usage| usage.site.as_ref()).unique().join(", ");
            vec![
                server.address.clone(),
                server.kind.clone(),
                sites,
                jobs("source"),
                jobs("target"),
            ]
        });
        let mut text = table(
            &["SERVER", "KIND", "SITE", "SOURCE OF", "TARGET OF"],
            servers.map(printable),
            width,
        );
        let secrets = self.secrets.iter().flat_map(|(site, secrets)| {
            let row = |secret: &LoginSecret| {
                vec![
                    site.clone(),
                    secret.name.clone(),
                    secret.uses.iter().join(", "),
                    secret.endpoints.join(", "),
                ]
            };
            secrets.iter().map(row)
        });
        if !self.secrets.is_empty() {
            let _ = write!(
                text,
                "\n{}",
                table(&["SITE", "SECRET", "USES", "FOR"], secrets.map(printable), width)
            );
        }
        if !self.unreachable.is_empty() {
            let _ = writeln!(
                text,
                "The secrets on {} could not be listed; run `peer secret list` there.",
                self.unreachable.join(", ")
            );
        }
        text
    }
}
