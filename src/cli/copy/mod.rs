//! `peer copy`: copies a schema in one process (docs/guides/copy.md).
//!
//! The command submits an ordinary job to a peer inside this process, and controls the job with ordinary commands. The progress
//! is stored on the target under the job's name. That name is derived from the source server and both schemas, so a second run
//! can resume without any local state.

mod run;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::copy::run::CopyRun;
use crate::cli::database_url::{DatabaseUrl, UrlKind};
use crate::cli::init::{NewJob, print_job};
use crate::cli::login;
use crate::commands::error::CommandError;
use crate::config::secrets::KnownPassword;
use crate::core::access::secret_policy::{SecretPolicy, SecretUse};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobName;
use crate::core::job::spec::{Secret, StartPoint};
use crate::core::scope::allowed_schemas::AllowedSchemas;
use crate::core::scope::selection::needs_exact_name;
use crate::core::stable_hash::hash64;
use crate::core::table::schema::TableName;
use crate::mysql::source::tables;
use crate::node::embedded::EmbeddedPeer;

const HELP: &str = "\
Example: peer copy mysql://me@old/shop mysql://me@new/shop

Checks both servers, copies the tables, compares both sides, and creates the
views, routines, triggers and events. Run it again to resume an interrupted copy.
A password is read from the URL, PEER_SOURCE_PASSWORD or PEER_TARGET_PASSWORD,
MYSQL_PWD, ~/.my.cnf, or a prompt. No cluster is needed.";

/// Copy a schema in one step, without a cluster
#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct CopyCommand {
    /// mysql://USER@HOST[:PORT]/SCHEMA
    source: String,
    /// A MySQL URL, kafka://HOST[:PORT]/TOPIC_PREFIX, or - for JSON lines
    target: String,
    /// Keep replicating changes after the copy, until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// What to do with a target table that has rows [default: refuse]
    #[arg(long, value_name = "ACTION", value_parser = ["sync", "truncate", "drop"])]
    existing_table: Option<String>,
    /// Discard the progress of an interrupted copy
    #[arg(long)]
    restart: bool,
    /// Create views and stored programs even if their definer may have more privileges on the target
    #[arg(long)]
    allow_stronger_definers: bool,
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
        let is_mysql = target.kind == UrlKind::Mysql;
        let inapplicable = if is_mysql {
            self.format.as_ref().map(|_| "--format")
        } else {
            self.existing_table.as_ref().map(|_| "--existing-table")
        };
        if let Some(flag) = inapplicable {
            return Err(CommandError::usage(
                flag,
                "a flag that does not apply to this kind of target",
                "",
                "remove the flag",
            ));
        }
        if self.restart && is_mysql && self.existing_table.is_none() {
            return Err(CommandError::usage(
                "--restart",
                "--existing-table is missing; it specifies what to do with the rows that are already copied",
                "",
                "add --existing-table drop",
            ));
        }
        if self.print_job {
            print_job(&self.job(&source, &target).text_for_cluster()?, is_json);
            return Ok(0);
        }
        let runtime = tokio::runtime::Runtime::new()
            .map_err(|error| CommandError::local("runtime", &error.to_string(), "", "check the system's resource limits"))?;
        let outcome = runtime.block_on(Box::pin(self.copy(source, target, is_json)));
        // Do not wait for the tasks, because a write to standard output blocks for as long as the reader is stalled.
        runtime.shutdown_background();
        outcome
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
        let (source_password, source_uuid, tool_tables) = connect_url(&mut source, "source").await?;
        let (target_password, target_uuid, _) = connect_url(&mut target, "target").await?;
        if source_uuid == target_uuid {
            return Err(CommandError::usage(
                "target",
                "the target is the source server itself, or a clone with the same server_uuid",
                "",
                "copy to another server",
            ));
        }
        let [logged, unlogged] = [false, true].map(|ignores_binlog| {
            let job = self.job(&source, &target);
            let identity = hash64(&[
                source_uuid.as_bytes(),
                job.schema().as_bytes(),
                job.target_name().as_bytes(),
                &[u8::from(ignores_binlog)],
            ]);
            // Even without `--follow`, the job follows the binlog until it has caught up, so that a resumed copy includes the
            // changes made while it was interrupted. A copy to standard output cannot be resumed, so it does not need this.
            let follows = !ignores_binlog && (self.follow || target.kind != UrlKind::Stdout);
            let start = if follows {
                StartPoint::Snapshot
            } else {
                StartPoint::SnapshotOnly
            };
            NewJob {
                name: JobName(format!("copy-{identity:016x}")),
                start,
                ignores_binlog,
                named_tables: &tool_tables,
                ..job
            }
        });
        let secrets = [&logged, &unlogged].map(|job| {
            [
                (job.secret("source"), source_password.clone()),
                (job.secret("target"), target_password.clone()),
            ]
        });
        let peer = EmbeddedPeer::start(secrets.concat()).await?;
        let mut run = CopyRun::new(&peer, self, is_json);
        let outcome = tokio::select! {
            biased;
            () = interrupted() => None,
            outcome = run.copy(&logged, &unlogged) => Some(outcome),
        };
        let outcome = run.end(outcome, target.kind);
        tokio::select! {
            () = peer.stop() => {}
            () = interrupted() => {}
        }
        outcome
    }
}

/// Logs in to the server, and adds the user name to `url`. Returns the password, the server's UUID (MySQL only), and the source
/// tables that a job skips unless it names them explicitly.
async fn connect_url(url: &mut DatabaseUrl, side: &str) -> Result<(KnownPassword, String, Vec<String>), CommandError> {
    let policy = SecretPolicy::new([SecretUse::Read, SecretUse::Write], AllowedSchemas::default());
    let mut password = KnownPassword {
        text: String::new(),
        certificates: Vec::new(),
        policy,
        client_identity: None,
    };
    if url.kind != UrlKind::Mysql {
        if url.user.is_some() {
            password.text = login::account(url, side)?.1;
        }
        return Ok((password, String::new(), Vec::new()));
    }
    let (database, mut session) = login::log_in(url, side).await?;
    let schema = url.path.as_deref().unwrap_or_default();
    let mut tool_tables = match side {
        "source" => tables::tables_in_schema(&mut session, schema)
            .await
            .map_err(|error| CommandError::failed(error.fault()))?,
        _ => Vec::new(),
    };
    if side == "source" && tool_tables.is_empty() {
        let found = format!(
            "the schema does not exist, has no tables, or `{}` lacks SELECT on the whole schema",
            database.user
        );
        return Err(CommandError::failed(Fault::new(
            ErrorCode::NoTableSelected,
            format!("schema `{schema}` of the source"),
            found,
            "",
            "check the schema name and the account's SELECT privilege",
        )));
    }
    tool_tables.retain(|table| needs_exact_name(&TableName::new(schema, table)));
    let uuid = session.server_uuid().to_owned();
    session.close().await;
    if let Secret::Text(text) = database.password {
        password.text = text;
    }
    (url.user, password.certificates) = (Some(database.user), database.tls_certificate.into_iter().collect::<Vec<_>>());
    Ok((password, uuid, tool_tables))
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
