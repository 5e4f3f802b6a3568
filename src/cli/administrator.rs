//! An administrator's login to one of a job's servers, for the commands that need more than the job's account may do. The password goes
//! only to the database, never to a peer.

use itertools::Itertools;
use peer_flow::login::secrets::{SecretError, SecretStore};
use peer_mysql::connector::statement_echo::StatementEcho;
use peer_mysql::connector::{Connector, Database};
use peer_mysql::cutover;
use peer_mysql::cutover::takeover::ServerAccess;
use peer_mysql::session::Session;
use peer_mysql::topology;
use peer_replication::check::GrantStatement;
use peer_replication::cutover::{ServerCommand, ServerReply};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::JobName;
use peer_replication::job::database::{DatabaseSpec, Secret, address};
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::AccountName;
use peer_replication::secret::SecretUse;
use peer_replication::topology::Purpose;
use peer_schema::printable::one_line;
use peer_schema::quote;

use crate::cli::client::{Client, PeerFlags};
use crate::cli::database_url::DatabaseUrl;
use crate::cli::login;
use crate::cli::secret::peer_store;
use crate::commands::arguments::{AdminLogin, read_job};
use crate::commands::error::CommandError;
use crate::commands::inspect::show::Show;
use crate::telemetry::terminal;

pub(super) struct Administrator<'a> {
    spec: &'a JobSpec,
    task: Task,
    database: Database,
}

/// Returns `source` or `target`.
pub(super) fn side_of(task: Task) -> &'static str {
    match task {
        Task::Source => "source",
        Task::Sink => "target",
    }
}

/// Returns a job of the cluster, without its passwords.
pub(super) fn job_spec(client: &Client, job: &JobName) -> Result<JobSpec, CommandError> {
    read_job(&client.run(&Show { job: job.clone() })?.text)?.single("this command")
}

/// Logs in as an administrator to the server of a job's `task`, which is at `server`. `site_password` is the password that another
/// server of the same site has accepted.
pub(super) async fn log_in(
    connector: &Connector,
    server: &DatabaseSpec,
    task: Task,
    admin: &AdminLogin,
    site_password: Option<String>,
) -> Result<(Database, Session), CommandError> {
    let mut url = DatabaseUrl {
        user: admin.admin_user.clone(),
        site_password,
        ..DatabaseUrl::from_database(server, &admin.trust_server)
    };
    url.user = login::named_user(&url)?.or(Some("root".to_owned()));
    login::log_in(connector, &url, side_of(task)).await
}

impl<'a> Administrator<'a> {
    /// `server` is the host and port of the job's source or target. The statements are printed like the steps in `log`.
    pub(super) async fn log_in(
        spec: &'a JobSpec,
        task: Task,
        server: &(String, u16),
        admin: &AdminLogin,
        log: &StepLog,
    ) -> Result<Self, CommandError> {
        let connector = Connector::for_command().with_echo(StatementEcho::new(spec.sink.meta_schema(), log.print));
        let (database, session) = log_in(&connector, &spec.database(task).at(server), task, admin, None).await?;
        session.close().await;
        Ok(Self { spec, task, database })
    }

    /// Like `log_in`, with a login that has been tried.
    pub(super) fn new(spec: &'a JobSpec, task: Task, login: &DatabaseSpec, log: &StepLog) -> Self {
        let connector = Connector::for_command().with_echo(StatementEcho::new(spec.sink.meta_schema(), log.print));
        let database = connector.database(login);
        Self { spec, task, database }
    }

    pub(super) fn database(&self) -> &Database {
        &self.database
    }

    pub(super) async fn connect(&self) -> Result<Session, CommandError> {
        Session::connect(&self.database).await.map_err(CommandError::failed)
    }

    /// Runs the grants that apply to this server for every account with the user name of the job's own.
    pub(super) async fn grant(&self, account: &str, statements: &[GrantStatement]) -> Result<(), CommandError> {
        let mut session = self.connect().await?;
        let purpose = Purpose::write(&self.spec.name, self.spec.sink.meta_schema());
        topology::require(&mut session, &purpose)
            .await
            .map_err(CommandError::failed)?;
        let server = session.flavor().server();
        let user = &self.spec.database(self.task).user;
        // On MySQL 5.7 and MariaDB, GRANT would create a missing account, without a password.
        let sql = format!(
            "SELECT host FROM mysql.user WHERE user = {} AND host <> ''",
            quote::text(user)
        );
        for host in session.rows::<String>(sql).await.map_err(CommandError::failed)? {
            let grantee = AccountName::new(user, host).quoted(server);
            let applicable = statements.iter().filter(|statement| statement.is_for(server.into()));
            let grants = applicable.filter_map(|statement| Some(format!("{}{grantee}", statement.sql.strip_suffix(account)?)));
            for sql in grants.unique() {
                session.execute(&sql).await.map_err(CommandError::failed)?;
            }
        }
        session.close().await;
        Ok(())
    }

    /// Allows more uses of the job's secret for this server on this machine. Returns a sentence for the operator, unless the password is
    /// in the job's definition.
    pub(super) fn allow_secret(&self, peer: &PeerFlags, uses: &[SecretUse]) -> Option<String> {
        let Secret::Named(name) = &self.spec.database(self.task).password else {
            return None;
        };
        let listed = uses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let command = format!("`peer secret allow {} --use {listed}`", one_line(name));
        let allowed = peer_store(peer)
            .ok()
            .map(|store| allow_for(&store, name, self.database.spec(), uses));
        Some(match allowed {
            Some(Ok(())) => format!("Ran {command} on this machine. Run it on the other peers that store the secret."),
            _ => format!("Run {command} on the peers that store the secret."),
        })
    }
}

/// A job's definition comes from the cluster, so it must not be able to widen the secret of another server.
fn allow_for(store: &SecretStore, name: &str, server: &DatabaseSpec, uses: &[SecretUse]) -> Result<(), SecretError> {
    store.password(name, &address(server), |name| std::env::var(name).ok())?;
    store.allow(name, uses, &[]).map(drop)
}

impl ServerAccess for Administrator<'_> {
    async fn run(&mut self, order: &ServerCommand) -> Result<ServerReply, Diagnostic> {
        let reply = cutover::run_command(&self.database, self.spec, self.task, order, true).await;
        reply.map_err(|error| error.diagnostic())
    }
}

/// Prints each step of a command when it is done, and keeps them for the JSON result.
pub(super) struct StepLog {
    print: fn(&str),
    pub steps: Vec<String>,
}

impl StepLog {
    pub(super) fn new(is_json: bool) -> Self {
        Self {
            print: if is_json {
                terminal::eprint_line
            } else {
                terminal::print_line
            },
            steps: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, step: impl Into<String>) {
        let step = step.into();
        (self.print)(&step);
        self.steps.push(step);
    }

    pub(super) fn extend(&mut self, steps: impl IntoIterator<Item = String>) {
        for step in steps {
            self.add(step);
        }
    }
}
