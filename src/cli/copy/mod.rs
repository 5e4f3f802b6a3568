//! `peer copy`: copies a schema or a whole server in one process (docs/guides/copy.md).
//!
//! The command lists everything in scope (`scope`), and has an ordinary job copy the tables, on a peer inside this process (`job`). It
//! copies the other objects itself (`objects`). The job's progress is stored on the target, so a second run can resume without any
//! local state.

mod job;
mod objects;
mod report;
mod run;
mod scope;

use clap::Args;
use peer_flow::login::ServerTrust;
use peer_flow::login::secrets::KnownPassword;
use peer_mysql::connector::{Connector, Database};
use peer_mysql::session::Session;
use peer_mysql::source::session;
use peer_replication::ids::JobName;
use peer_replication::job::{JobSpec, Risk, RiskList, StartPoint};
use peer_replication::objects::{ItemFilter, ItemPattern};
use peer_replication::scope::AllowedSchemas;
use peer_replication::secret::{SecretPolicy, SecretUse};
use peer_schema::stable_hash::hash64;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::copy::job::{EarlierRun, JobChoice, UNLOGGED_SUFFIX};
use crate::cli::copy::run::{CopyEnds, CopyRun};
use crate::cli::copy::scope::{CopyScope, job_pattern};
use crate::cli::database_url::{DatabaseUrl, UrlKind};
use crate::cli::init::{NewJob, print_job};
use crate::cli::login;
use crate::commands::error::CommandError;
use crate::node::embedded::EmbeddedPeer;

const HELP: &str = "\
Examples: peer copy mysql://me@old/shop mysql://me@new/shop
          peer copy mysql://me@old mysql://me@new --users --exclude 'tmp_*'

Copies and compares the tables, then creates the views, routines, triggers and
events. Exit code 0 means that all of them are verified, and that the source was
not written meanwhile. Run it again to resume an interrupted copy.
A PATTERN is [KIND:]SCHEMA[.NAME], or [KIND:]NAME if the URL names a schema.
It may contain * and ?. Examples: shop.log_*, trigger:*, account:web@%.
A password is read from the URL, PEER_SOURCE_PASSWORD or PEER_TARGET_PASSWORD,
MYSQL_PWD, ~/.my.cnf, or a prompt. The host localhost without a port means the
Unix socket; ?socket=PATH selects another one. No cluster is needed.";

/// Copy a schema or a server, without a cluster
#[derive(Clone, Debug, Args)]
// A recommended action may repeat an option that the user has already given.
#[command(after_help = HELP, args_override_self = true)]
pub struct CopyCommand {
    /// mysql://USER@HOST[:PORT][/SCHEMA]; without a schema, all user schemas
    source: String,
    /// A MySQL URL, kafka://HOST[:PORT]/TOPIC_PREFIX, or - for JSON lines
    target: String,
    /// Copy only what matches; may be repeated
    #[arg(long, value_name = "PATTERN")]
    include: Vec<String>,
    /// Leave out what matches; may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Also copy accounts, roles and grants; they are printed first
    #[arg(long)]
    users: bool,
    /// Only check the servers, and report what would be copied
    #[arg(long, conflicts_with = "print_job")]
    dry_run: bool,
    /// Keep replicating changes after the copy, until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// What to do with a target table that has rows [default: refuse]
    #[arg(long, value_name = "ACTION", value_parser = ["sync", "truncate", "drop"])]
    existing_table: Option<String>,
    /// Discard the progress of an interrupted copy
    #[arg(long)]
    restart: bool,
    /// Create programs even if their definer may have more privileges on the target, and accounts that are administrators
    #[arg(long)]
    allow_stronger_definers: bool,
    /// Accept these risks, separated by commas; a refusal names the risk
    #[arg(long, value_name = "RISKS")]
    accept: Option<RiskList>,
    /// Format of the records for Kafka or standard output
    #[arg(long, value_parser = ["debezium-json", "canal-json", "maxwell-json"], hide_possible_values = true)]
    format: Option<String>,
    /// Only print the equivalent job file for a cluster
    #[arg(long)]
    print_job: bool,
}

impl CopyCommand {
    /// Returns the exit code.
    pub(super) fn run(&self, is_json: bool) -> Result<u8, CommandError> {
        let (source, target) = DatabaseUrl::pair(&self.source, &self.target)?;
        if [&source, &target]
            .iter()
            .any(|url| url.kind == UrlKind::Mysql && !url.others.is_empty())
        {
            let fix = "name the primary or a proxy, or write a job with `peer init`";
            return Err(CommandError::usage("URL", "several hosts", "one server for a copy", fix));
        }
        self.check_flags(&source, &target)?;
        if self.print_job {
            let mut job = self.job(&source, &target);
            let filter = self.filter(source.path.as_deref());
            let job_pattern = |pattern: &ItemPattern| job_pattern(pattern, source.path.as_deref());
            job.tables.excludes = filter.excludes.iter().filter_map(job_pattern).collect();
            if !filter.includes.is_empty() {
                job.tables.rules = filter.includes.iter().filter_map(job_pattern).collect();
                if job.tables.rules.is_empty() {
                    let found = "no pattern selects tables, and a job copies nothing else";
                    return Err(CommandError::usage("--include", found, "", "name the tables"));
                }
            }
            print_job(&job.text_for_cluster()?, is_json);
            return Ok(0);
        }
        let runtime = tokio::runtime::Runtime::new()
            .map_err(|error| CommandError::local("runtime", &error.to_string(), "", "check the system's resource limits"))?;
        let outcome = runtime.block_on(Box::pin(self.copy(source, target, is_json)));
        // Do not wait for the tasks, because a write to standard output blocks for as long as the reader is stalled.
        runtime.shutdown_background();
        outcome
    }

    fn check_flags(&self, source: &DatabaseUrl, target: &DatabaseUrl) -> Result<(), CommandError> {
        let is_mysql = target.kind == UrlKind::Mysql;
        let is_renamed = target
            .path
            .as_ref()
            .is_some_and(|schema| Some(schema) != source.path.as_ref());
        let inapplicable = [
            ("--format", is_mysql && self.format.is_some()),
            ("--existing-table", !is_mysql && self.existing_table.is_some()),
            ("--users", !is_mysql && self.users),
        ];
        let (flag, found, fix) = if let Some((flag, _)) = inapplicable.into_iter().find(|(_, is_given)| *is_given) {
            (flag, "a flag that does not apply to this kind of target", "remove the flag")
        } else if self.restart && is_mysql && self.existing_table.is_none() {
            let found = "--existing-table is missing; it specifies what to do with the rows that are already copied";
            ("--restart", found, "add --existing-table sync")
        } else if !self.users && self.include.iter().any(|pattern| pattern.starts_with("account:")) {
            ("--include", "accounts are copied only on request", "add --users")
        } else if self.users && is_renamed {
            let found = "the schema has another name on the target, but the grants name the source's";
            ("--users", found, "keep the schema's name, or create the accounts yourself")
        } else {
            return Ok(());
        };
        Err(CommandError::usage(flag, found, "", fix))
    }

    fn filter(&self, schema: Option<&str>) -> ItemFilter {
        let patterns = |texts: &[String]| texts.iter().map(|text| ItemPattern::new(text, schema)).collect();
        ItemFilter {
            includes: patterns(&self.include),
            excludes: patterns(&self.exclude),
        }
    }

    fn job<'a>(&'a self, source: &'a DatabaseUrl, target: &'a DatabaseUrl) -> NewJob<'a> {
        NewJob {
            start: if self.follow {
                StartPoint::Snapshot
            } else {
                StartPoint::SnapshotOnly
            },
            existing_table: self.existing_table.as_deref(),
            format: self.format.as_deref(),
            ..NewJob::new(source, target)
        }
    }

    async fn copy(&self, mut source: DatabaseUrl, mut target: DatabaseUrl, is_json: bool) -> Result<u8, CommandError> {
        let connector = Connector::for_command();
        let (source_password, from) = connect_url(&connector, &mut source, "source").await?;
        let (target_password, mut to) = connect_url(&connector, &mut target, "target").await?;
        let (source_database, mut source_session) = from.expect("a source is a MySQL server");
        let mut target_session = to.as_mut().map(|(_, session)| session);
        if target_session
            .as_ref()
            .is_some_and(|session| session.server_uuid() == source_session.server_uuid())
        {
            return Err(CommandError::usage(
                "target",
                "the target is the source server itself, or a clone with the same server_uuid",
                "",
                "copy to another server",
            ));
        }
        // A job tells its servers apart by their addresses. Behind a socket, the address is only a label.
        if source.address() == target.address() {
            for (url, label) in [(&mut source, "source-socket"), (&mut target, "target-socket")] {
                if url.uses_socket {
                    url.host = label.to_owned();
                }
            }
        }
        session::prepare(&mut source_session).await.map_err(CommandError::failed)?;
        let job = self.job(&source, &target);
        let schema = source.path.as_deref();
        let scope = CopyScope::read(
            self,
            schema,
            job.renamed_schema(),
            &mut source_session,
            target_session.as_deref_mut(),
        )
        .await?;
        let earlier = match target_session {
            Some(session) => EarlierRun::find(session, &scope).await.map_err(CommandError::failed)?,
            None => None,
        };
        let identity = format!(
            "{:?}",
            (
                source_session.server_uuid(),
                schema,
                &target.path,
                &self.include,
                &self.exclude
            )
        );
        let name = earlier.as_ref().map_or_else(
            || format!("copy-{:016x}", hash64(&[identity.as_bytes()])),
            |earlier| earlier.name.clone(),
        );
        source_session.close().await;
        let mut ends = CopyEnds {
            source: source_database,
            target: None,
            kind: target.kind,
            subject: schema.unwrap_or("The server").to_owned(),
        };
        if let Some((database, session)) = to {
            session.close().await;
            ends.target = Some(database);
        }
        let [logged, unlogged] = self.jobs(job, &name, &scope);
        let secrets = [&logged, &unlogged].into_iter().flat_map(|job| {
            [
                (job.secret("source"), source_password.clone()),
                (job.secret("target"), target_password.clone()),
            ]
        });
        let choice = match scope.tables().next() {
            None if self.follow => return Err(CommandError::usage("--follow", "no table is selected", "", "remove the flag")),
            None => None,
            Some(_) => Some(JobChoice {
                logged: self.with_accepted_risks(logged.spec()?),
                unlogged: self.with_accepted_risks(unlogged.spec()?),
                earlier,
                ignores_triggers: false,
            }),
        };
        let peer = EmbeddedPeer::start(&connector, secrets.collect()).await?;
        let mut run = CopyRun::new(&peer, self, ends, scope, is_json);
        let outcome = tokio::select! {
            biased;
            () = interrupted() => None,
            outcome = Box::pin(run.copy(choice)) => Some(outcome),
        };
        let outcome = run.end(outcome);
        tokio::select! {
            () = peer.stop() => {}
            () = interrupted() => {}
        }
        outcome
    }

    /// A copy that ends compares every row, which reveals what the target's events and generated columns have changed.
    fn with_accepted_risks(&self, mut spec: JobSpec) -> JobSpec {
        if !self.follow {
            spec.add_accepted(&[Risk::TargetEvents, Risk::GeneratedValues]);
        }
        if let Some(risks) = &self.accept {
            spec.add_accepted(&risks.0);
        }
        spec
    }

    /// Returns the job that reads the binary log, and the one that does not.
    fn jobs<'a>(&self, job: NewJob<'a>, name: &str, scope: &CopyScope) -> [NewJob<'a>; 2] {
        // Even without `--follow`, the job follows the binlog until it has caught up, so that a resumed copy includes the changes
        // made while it was interrupted. A copy to standard output cannot be resumed, so it does not need this.
        let follows = self.follow || job.target.kind != UrlKind::Stdout;
        let logged = NewJob {
            name: JobName(name.to_owned()),
            start: if follows {
                StartPoint::Snapshot
            } else {
                StartPoint::SnapshotOnly
            },
            tables: scope.table_choice(job.source.path.as_deref()),
            ..job
        };
        let unlogged = NewJob {
            name: JobName(format!("{name}{UNLOGGED_SUFFIX}")),
            start: StartPoint::SnapshotOnly,
            ignores_binlog: true,
            ..logged.clone()
        };
        [logged, unlogged]
    }
}

/// Logs in to the server, and adds the user name to `url`. Returns the password, and the login and session of a MySQL server.
async fn connect_url(
    connector: &Connector,
    url: &mut DatabaseUrl,
    side: &str,
) -> Result<(KnownPassword, Option<(Database, Session)>), CommandError> {
    let policy = SecretPolicy::new([SecretUse::Read, SecretUse::Write], AllowedSchemas::default());
    let mut password = KnownPassword {
        text: String::new(),
        trust: ServerTrust::default(),
        policy,
        client_identity: None,
    };
    if url.kind != UrlKind::Mysql {
        if url.user.is_some() {
            password.text = login::account(url, side)?.1;
        } else if url.kind == UrlKind::Kafka {
            login::confirm_plain_text(url)?;
        }
        return Ok((password, None));
    }
    let (database, session) = login::log_in(connector, url, side).await?;
    let credentials = database
        .credentials()
        .map_err(|error| CommandError::failed(error.diagnostic()))?;
    password.text = credentials.password;
    password.trust = credentials.trust;
    password.trust.certificates.extend(database.tls_certificate.clone());
    url.user = Some(database.user.clone());
    Ok((password, Some((database, session))))
}

async fn interrupted() {
    match [SignalKind::interrupt(), SignalKind::terminate()].map(signal) {
        [Ok(mut interrupt), Ok(mut terminate)] => tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        },
        _ => std::future::pending().await,
    }
}
