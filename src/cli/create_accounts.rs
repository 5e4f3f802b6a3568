//! `peer grants --apply`: creates a job's accounts on the primaries with random passwords, and stores those as secrets of the peer on this machine.
//! Each secret records the account and the schemas that the administrator has thereby approved.
//!
//! Every statement is printed before it runs. The administrator's password goes only to the database. An existing account is never given a new password.

use std::path::PathBuf;

use peer_flow::login::ServerTrust;
use peer_flow::login::secrets::{NewPassword, SecretError, SecretStore};
use peer_mysql::connector::Connector;
use peer_mysql::protocol::login::{issued_certificate, server_public_key};
use peer_mysql::session::Session;
use peer_replication::check::{AccountGrants, GrantRequirement, JobGrants};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::database::CommandLineLogin;
use peer_replication::job::database::{DatabaseSpec, Secret, address};
use peer_replication::job::{JobSpec, Task};
use peer_replication::secret::{AccessRequest, SecretPolicy, SecretUse};
use peer_schema::printable::one_line;
use peer_schema::quote;
use rand::distr::{Alphanumeric, SampleString};
use serde_json::json;

use crate::cli::approval::Approval;
use crate::cli::client::PeerFlags;
use crate::cli::runtime::command_runtime;
use crate::cli::secret::peer_store;
use crate::cli::secret_binding::{self, SecretBinding};
use crate::cli::site_login::SiteLogin;
use crate::commands::error::CommandError;
use crate::commands::job::grants::PrintGrants;
use crate::commands::job::job_or_text::JobOrText;
use crate::config::job::host_and_port;
use crate::telemetry::terminal;
use peer_mysql::server::grants::Grants;

/// One account that is about to be created.
struct NewAccount<'a> {
    secret: &'a str,
    grants: AccountGrants,
    /// A session on the primary.
    admin: Session,
    binding: SecretBinding,
    /// The account's password, if this machine already stores one.
    password: Option<String>,
    exists: bool,
    /// What the secret allows afterwards.
    policy: SecretPolicy,
    /// Whether the secret must also allow `switch`, to read accounts or to create objects.
    handles_objects: bool,
}

/// Creates the job's accounts. `sides` is `both`, `source` or `target`. Nothing is changed until every server has been checked.
pub(super) fn run(
    spec: &JobSpec,
    sides: &str,
    options: &PrintGrants,
    peer: &PeerFlags,
    is_json: bool,
) -> Result<(), CommandError> {
    let store = peer_store(peer)?;
    if options.objects && !spec.keeps_objects() {
        let found = "the job keeps no objects";
        return Err(CommandError::usage("--objects", found, "", "set objects = true under [sink]"));
    }
    let JobGrants { source, target } = JobGrants::new(spec);
    let mut optional = Vec::new();
    optional.extend(options.row_events.then_some(GrantRequirement::RowEvents));
    optional.extend(options.objects.then_some(GrantRequirement::Objects));
    let mut planned = Vec::new();
    for (task, side, grants) in [(Task::Source, "source", source), (Task::Sink, "target", target)] {
        if !["both", side].contains(&sides) {
            continue;
        }
        if task == Task::Sink && spec.sink.as_mysql().is_none() {
            terminal::eprint_line("Kafka has no account to create; `peer grants` prints the ACLs that the job needs.");
        } else {
            let statements = grants.to_apply(&optional).map_err(CommandError::invalid)?;
            if matches!(options.job, JobOrText::Name(_)) {
                let server = spec.database(task);
                let mut shown: Vec<String> = statements.iter().map(|statement| statement.sql.clone()).collect();
                let others = spec.servers(task).into_iter().skip(1);
                shown.extend(others.map(|other| format!("-- The password may also be sent to {}", address(&other))));
                Approval::new(spec, task, &(server.host.clone(), server.port)).ask(&options.admin, &shown)?;
            }
            planned.push(((task, side), grants, statements));
        }
    }
    command_runtime()?.block_on(async {
        let connector = Connector::for_command();
        let mut accounts = Vec::new();
        for (side, grants, statements) in planned {
            let account = NewAccount::check(&connector, spec, side, grants, options, &store).await?;
            let server = account.admin.flavor().server().into();
            let applicable = statements.into_iter().filter(|statement| statement.is_for(server));
            let statements: Vec<String> = applicable.map(|statement| statement.sql).collect();
            accounts.push((account, statements));
        }
        let mut created = Vec::new();
        for (account, statements) in accounts {
            let name = account.grants.account.clone();
            let address = address(account.admin.database());
            let print = if is_json {
                terminal::eprint_line
            } else {
                terminal::print_line
            };
            print(&format!("-- On {}:", one_line(&address)));
            if !account.exists {
                print(&format!(
                    "-- CREATE USER {} IDENTIFIED BY <a random password>;",
                    one_line(&name)
                ));
            }
            for sql in &statements {
                print(&format!("{};", one_line(sql)));
            }
            let file = account.create(&store, &statements).await?;
            terminal::eprint_line(&format!(
                "Account {name} on {address} is ready. Its password is in {}.",
                file.display()
            ));
            created.push(json!({ "account": name, "address": address, "file": file, "grants": statements }));
        }
        terminal::eprint_line("If other peers in the same site will use an account, copy its file to them.");
        if is_json {
            terminal::print_line(&json!({ "accounts": created }).to_string());
        }
        Ok(())
    })
}

impl<'a> NewAccount<'a> {
    async fn check(
        connector: &Connector,
        spec: &'a JobSpec,
        (task, side): (Task, &str),
        grants: AccountGrants,
        options: &PrintGrants,
        store: &SecretStore,
    ) -> Result<Self, CommandError> {
        let database = spec.database(task);
        let refuse =
            |found: &str, fix: &str| CommandError::local(&format!("account {} on the {side}", grants.account), found, "", fix);
        let Secret::Named(secret) = &database.password else {
            return Err(refuse(
                "the job does not name a secret for its password",
                &format!("write password = {{ secret = \"{}-{side}\" }}", spec.name),
            ));
        };
        if database.group().is_some() {
            return Err(refuse(
                "a database group",
                "run the output of `peer grants` on the group's primary",
            ));
        }
        if spec.source.endpoint.password == spec.sink.endpoint().password {
            return Err(refuse(
                "one secret for both databases",
                "use separate secrets for the source and the target",
            ));
        }
        let servers = spec.servers(task);
        let known = servers
            .iter()
            .map(|server| store.password(secret, &address(server), |name| std::env::var(name).ok()));
        let (password, trust, earlier) = match known.reduce(Result::or).expect("a job names a server") {
            Ok(known) => (Some(known.text), known.trust, Some(known.policy)),
            Err(SecretError::Missing { .. }) => (None, ServerTrust::default(), None),
            Err(error) => return Err(CommandError::failed(error.fault(format!("secret `{secret}`")))),
        };
        if trust.socket.is_some() || password.as_deref() == Some("") {
            return Err(refuse(
                &format!("the secret `{secret}` has no password for logins over TCP"),
                "name a new secret in the job, or run the output of `peer grants` for the existing account",
            ));
        }
        let is_bound = |server: &DatabaseSpec| {
            store
                .password(secret, &address(server), |name| std::env::var(name).ok())
                .is_ok()
        };
        // A job from the job table has been approved with its addresses.
        if password.is_some() && !matches!(options.job, JobOrText::Name(_)) {
            for server in servers.iter().filter(|server| !is_bound(server)) {
                secret_binding::confirm_address(secret, server, &options.admin)?;
            }
        }
        let site = SiteLogin::open(connector, spec, task, &servers, &options.admin).await.map_err(|mut error| {
            let fix = "if this machine reaches only one database, use --apply=source or --apply=target; --admin-user names the administrator";
            error.faults.push(Diagnostic::new(ErrorCode::LocalFailure, "nothing was changed", "", "", fix));
            error
        })?;
        for server in &site.servers {
            if !is_verified(&server.database, &trust, is_bound(&server.database)).await? {
                return Err(refuse(
                    &format!(
                        "{} was not verified by a certificate or key of the secret `{secret}`, so that password was not sent",
                        server.probe.address
                    ),
                    &format!("if the server's certificate was replaced, run `peer secret trust {secret}`"),
                ));
            }
        }
        let mut binding = SecretBinding::new(&servers, &site, secret).await;
        if password.is_some() && trust.certificates.is_empty() {
            binding.certificates.clear();
        }
        // The password of an existing secret goes to another key only after `peer secret trust`, or with an approved address.
        if password.is_some() && servers.iter().all(&is_bound) || trust.checks_certificate() {
            binding.public_keys.clear();
        }
        // The stored password goes only to a server of the job.
        let login = site.servers[site.primary().unwrap_or_default()].database.clone();
        let mut admin = primary_session(connector, spec, task, site, options).await?;
        let sql = format!("SELECT host FROM mysql.user WHERE user = {}", quote::text(&database.user));
        let hosts = admin.rows::<String>(sql).await.map_err(failed)?;
        let exists = !hosts.is_empty();
        if exists && password.is_none() {
            let fix = format!(
                "name another `user` in the job, or the secret with which another job logs in as this user. If you know the \
                 password, store it with `peer secret set {secret} --for {} --use {}`",
                grants.address,
                SecretUse::of(task)
            );
            return Err(refuse(
                "the user already exists, and a new password would lock out its current clients",
                &fix,
            ));
        }
        // On MySQL 5.7 and MariaDB, GRANT would create the missing account, without a password.
        if exists && !hosts.iter().any(|host| host == "%") {
            return Err(refuse(
                "the user already exists, but only for other hosts than `%`",
                "name another `user` in the job, or run the output of `peer grants` for the existing account",
            ));
        }
        let mut in_use = Vec::new();
        if let Some(password) = password.clone().filter(|_| exists) {
            let account = CommandLineLogin {
                password,
                public_keys: [&trust.public_keys[..], &binding.public_keys].concat(),
                socket: None,
                allows_cleartext: false,
            };
            let own = DatabaseSpec {
                user: database.user.clone(),
                password: Secret::CommandLine(Box::new(account)),
                ..login.spec().clone()
            };
            let fix = "name another `user` in the job, or store this user's password with `peer secret set`";
            let mut session = Session::connect(&connector.database(&own)).await.map_err(|_| {
                refuse(
                    &format!("the user already exists, and its password does not match the secret `{secret}`"),
                    fix,
                )
            })?;
            in_use = Grants::read(&mut session).await.map_err(failed)?.readable_schemas();
            session.close().await;
        }
        Ok(Self {
            policy: AccessRequest::new(spec, task, grants.address.clone())
                .record(earlier.as_ref(), &in_use)
                .map_err(CommandError::invalid)?,
            secret,
            grants,
            admin,
            binding,
            password,
            exists,
            handles_objects: match task {
                Task::Source => spec.keeps_accounts(),
                Task::Sink => options.objects,
            },
        })
    }

    /// Creates the account, and returns the path of its secret.
    /// The secret is stored first, so that an interrupted run can be repeated.
    async fn create(mut self, store: &SecretStore, statements: &[String]) -> Result<PathBuf, CommandError> {
        // The suffix makes the password meet the requirements of MySQL's `validate_password` component.
        let password = self
            .password
            .clone()
            .unwrap_or_else(|| Alphanumeric.sample_string(&mut rand::rng(), 28) + "-9aZ");
        let refused = |error: SecretError| CommandError::failed(error.fault(format!("secret `{}`", self.secret)));
        let file = store.folder().join(format!("{}.toml", self.secret));
        if self.password.is_none() {
            let password = NewPassword::Text(password.clone());
            store
                .set(
                    self.secret,
                    &self.binding.endpoints,
                    &self.binding.pins(),
                    &self.policy,
                    password,
                )
                .map_err(refused)?;
        }
        if file.exists() {
            store
                .extend(self.secret, &self.binding.endpoints, &self.binding.pins())
                .map_err(refused)?;
            store.record(self.secret, &self.policy).map_err(refused)?;
            self.binding.announce();
            let uses = Vec::from_iter(self.handles_objects.then_some(SecretUse::Switch));
            let policy = store.allow(self.secret, &uses, &[]).map_err(refused)?;
            terminal::eprint_line(&format!("The secret `{}` allows {policy}.", self.secret));
        } else {
            terminal::eprint_line(&format!(
                "The secret `{}` is in the environment. Set its _USES, _SCHEMAS and _JOBS variables so that it allows {}{}.",
                self.secret,
                self.policy,
                if self.handles_objects { ", and the use switch" } else { "" }
            ));
        }
        if !self.exists {
            self.admin
                .execute(format!(
                    "CREATE USER {} IDENTIFIED BY '{}'",
                    self.grants.account,
                    password.replace('\\', "\\\\").replace('\'', "''")
                ))
                .await
                .map_err(failed)?;
        }
        for sql in statements {
            self.admin.execute(sql).await.map_err(failed)?;
        }
        self.admin.close().await;
        Ok(file)
    }
}

/// Whether a server passes the checks of an existing secret. The certificate of a server that the secret is about to gain is one that
/// the administrator has just accepted.
async fn is_verified(server: &DatabaseSpec, trust: &ServerTrust, is_bound: bool) -> Result<bool, CommandError> {
    if trust.has_only_keys() && is_bound {
        let key = server_public_key(&server.host, server.port).await;
        return Ok(key.is_some_and(|key| trust.public_keys.contains(&key)));
    }
    let shown = &server.tls_certificate;
    if let Some(ca) = &trust.ca {
        let issued = issued_certificate(&server.host, server.port, Some(ca)).await;
        if issued.map_err(|error| CommandError::failed(error.diagnostic()))? != *shown {
            return Ok(false);
        }
    }
    Ok(trust.certificates.is_empty()
        || shown
            .as_ref()
            .is_some_and(|shown| !is_bound || trust.certificates.contains(shown)))
}

/// Returns a session on the server from which the account reaches all of the task's servers.
async fn primary_session(
    connector: &Connector,
    spec: &JobSpec,
    task: Task,
    mut site: SiteLogin,
    options: &PrintGrants,
) -> Result<Session, CommandError> {
    if let Some(named) = options.primary.as_ref().filter(|_| task == Task::Source) {
        let usage = || {
            CommandError::usage(
                "--primary",
                &format!("`{}`", one_line(named)),
                "HOST:PORT",
                "--primary db1:3306",
            )
        };
        let server = DatabaseSpec {
            tls_certificate: None,
            ..spec.database(task).at(&host_and_port(named).ok_or_else(usage)?)
        };
        let mut primary = SiteLogin::open(connector, spec, task, &[server], &options.admin).await?;
        let index = primary.top().map_err(CommandError::failed)?;
        let probe = &primary.servers[index].probe;
        if let Some(other) = site.servers.iter().find(|server| !server.probe.is_fed_by(probe)) {
            let found = format!("{} does not replicate directly from {}", other.probe.address, probe.address);
            let fix = "name its primary; in a chain of replicas, run the output of `peer grants` on the first server";
            return Err(CommandError::usage("--primary", &found, "", fix));
        }
        return Ok(primary.servers.swap_remove(index).session);
    }
    let upstream = site.servers.iter().find_map(|server| server.probe.upstream());
    let index = site.top().map_err(|refusal| {
        let fix = match upstream.filter(|_| task == Task::Source) {
            Some(upstream) => Action::rerun(&["--primary", upstream])
                .note("This creates the account on the primary. Created on a replica, it would be an errant transaction."),
            None => refusal.fix.clone(),
        };
        CommandError::failed(Diagnostic { fix, ..refusal }.with_detail("nothing was changed"))
    })?;
    Ok(site.servers.swap_remove(index).session)
}

fn failed(error: peer_mysql::error::Error) -> CommandError {
    CommandError::failed(Diagnostic {
        fix: "use an administrator who has CREATE USER and GRANT OPTION, and run the command again".into(),
        ..error.diagnostic()
    })
}
