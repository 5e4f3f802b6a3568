//! `rejoin`: lets the old source of a promotion follow the new primary (docs/guides/losing-a-site.md#rejoin).
//!
//! `cli::rejoin` runs the steps on the old source and writes the files. This command submits the failback job with a hold that only its
//! last step lifts, so that nothing is overwritten before it is saved.

use std::path::PathBuf;

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::cutover::{Cutover, CutoverPhase, OldSource, rejoin_refused};
use peer_cluster::job_table::{JobRecord, Register};
use peer_replication::cutover::ServerCommand;
use peer_replication::cutover::failback::failback_name;
use peer_replication::diagnostic::Action;
use peer_replication::ids::{JobId, JobInstanceId, JobName};
use peer_replication::job::document::to_document;
use peer_replication::job::{StartPoint, Task};
use peer_replication::stream::TransactionSet;
use serde::{Deserialize, Serialize};

use crate::actors::cutover::readiness::failback_of;
use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::remote_server::RemoteServer;
use crate::commands::arguments::{AdminLogin, job_name};
use crate::commands::authorization::{Access, AccessScope, check_job};
use crate::commands::error::{CommandError, table_error};
use crate::commands::http_request::Route;
use crate::commands::job_change::{change_job, live_job};
use crate::commands::target::parse_stored_spec;
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};

const HELP: &str = "\
Example: peer rejoin orders --output /var/backups

Run it in the old source's site. It logs in to the old source as an administrator,
with the password from PEER_SOURCE_PASSWORD, ~/.my.cnf or a prompt. It never
overwrites a file. After an interruption, run it again.";

/// Let the old source follow the target that was promoted
///
/// Makes the old source read-only, and saves the transactions, rows and programs that only it has to files. Then a failback job makes it
/// equal to the new primary by difference, and keeps it current.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(default, deny_unknown_fields)]
pub struct Rejoin {
    /// Name of the job that was promoted
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// The directory for the files [default: the current directory]
    #[arg(long, value_name = "DIRECTORY")]
    #[serde(skip)]
    pub output: Option<PathBuf>,
    #[command(flatten)]
    #[serde(skip)]
    pub admin: AdminLogin,
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<RejoinStep>,
}

/// What the command line asks of the peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejoinStep {
    /// Returns the state, and changes nothing.
    Plan,
    /// Submits the failback job with its hold.
    Begin,
    /// Records that everything up to this position of the old source is saved, and lets the failback job run.
    Finish(TransactionSet),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejoinView {
    pub name: String,
    pub failback: JobName,
    /// `CutoverParams::id` of the promotion.
    pub id: String,
    pub job: JobId,
    pub instance: JobInstanceId,
    /// Host and port of the old source.
    pub source: (String, u16),
    /// The old source's transactions that the new primary has.
    pub position: TransactionSet,
    /// See `OldSource::rejoined_at`.
    pub rejoined_at: Option<TransactionSet>,
    /// The failback job's incarnation; 0 before it is submitted.
    pub failback_incarnation: u64,
}

impl PeerCommand for Rejoin {
    type Answer = RejoinView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/rejoin").json()];
    const TIMEOUT: std::time::Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        let job = AccessScope::Job(&self.job);
        match self.step {
            Some(RejoinStep::Plan) => Access::probe(Role::Admin, job),
            _ => Access::write(Role::Admin, job),
        }
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        Err(needs_login())
    }

    async fn run(self, peer: &PeerHandle) -> Result<RejoinView, CommandError> {
        let step = self.step.ok_or_else(needs_login)?;
        let record = live_job(peer, &self.job)?;
        let back = failback_name(&self.job);
        check_job(peer.caller(), &back)?;
        let refuse = |found: &str, fix: Action| CommandError::exists(rejoin_refused(&self.job, found, fix));
        let promotion = match Cutover::promotion(&record) {
            Some(promotion) if promotion.phase == CutoverPhase::Done => promotion,
            Some(_) => return Err(refuse("the promotion is unfinished", Action::job_command("promote", &[]))),
            None => {
                let fix =
                    Action::shell("peer members").note("If the job was promoted, this peer has yet to hear from the other site.");
                return Err(refuse("the job was not promoted", fix));
            }
        };
        let existing = peer.record(&back).filter(|other| other.is_alive());
        let is_own = |other: &JobRecord| *other.instance() == promotion.failback_instance();
        if existing
            .as_deref()
            .is_some_and(|other| !is_own(other) && !Cutover::is_retired(other))
        {
            let fix = Action::shell(format!("peer purge {back}"));
            return Err(refuse(&format!("a job named {back} already exists"), fix));
        }
        let failback = existing.clone().filter(|other| is_own(other));
        // Until the hold is lifted, an interrupted run saves again, because the old source may have been written to since.
        let is_held = failback.as_deref().is_some_and(Cutover::awaits_rejoin);
        let old_source = OldSource::of(&record).unwrap_or_default();
        let mut rejoined_at = old_source.rejoined_at.filter(|_| !is_held);
        match (step, failback) {
            (RejoinStep::Plan, _) if rejoined_at.is_none() => require_both_sites(peer, &record, &promotion).await?,
            (RejoinStep::Begin, None) if rejoined_at.is_none() => {
                if existing.is_some() {
                    change_job(peer, &back, JobTableChange::Purge, "rejoin", None).await?;
                }
                submit_failback(peer, &record, &promotion).await?;
            }
            (RejoinStep::Finish(position), Some(_)) if is_held => {
                rejoined_at = Some(position);
                let rejoined = OldSource {
                    revision: old_source.revision.saturating_add(1),
                    is_writable: false,
                    rejoined_at: rejoined_at.clone(),
                };
                let write = JobTableChange::Register(rejoined.write(record.incarnation));
                change_job(peer, &self.job, write, "rejoin", None).await?;
                change_job(peer, &back, JobTableChange::Release, "rejoin", None).await?;
            }
            (RejoinStep::Finish(_), None) => {
                let fix = Action::manual(format!(
                    "submit a job from {} with existing_table = \"sync\"",
                    promotion.target.0
                ));
                return Err(refuse(&format!("the failback job {back} was purged"), fix));
            }
            _ => {}
        }
        let failback = peer.record(&back).filter(|other| other.is_alive() && is_own(other));
        Ok(RejoinView {
            name: self.job.0,
            failback: back,
            failback_incarnation: failback.map_or(0, |record| record.incarnation.0),
            id: promotion.id,
            job: record.job_id(),
            instance: promotion.instance,
            source: promotion.source,
            position: promotion.closed_at,
            rejoined_at,
        })
    }
}

/// Refuses to close the old source while it is unclear which server that is, or while it could not follow the new primary.
async fn require_both_sites(peer: &PeerHandle, record: &JobRecord, promotion: &Cutover) -> Result<(), CommandError> {
    let spec = parse_stored_spec(record)?;
    let refuse = |found: &str, fix: Action| Err(CommandError::exists(rejoin_refused(&record.name, found, fix)));
    let has_several_servers = !spec.source.standbys.is_empty() || spec.source.endpoint.group().is_some();
    if has_several_servers && OldSource::of(record).is_none() {
        let fix = Action::job_command("status", &[])
            .note("Wait until it says that the old source is back. The job's secret must be valid for each of its servers.");
        return refuse("no peer has found the primary of the old site yet", fix);
    }
    let mut primary = RemoteServer::new(peer, &spec, Task::Sink);
    if spec.sink.servers().len() == 1 {
        primary = primary.at(&promotion.target);
    }
    let reply = primary.ask(&ServerCommand::ReadProgress(record.job_id())).await;
    if reply
        .map_err(CommandError::failed)?
        .standby
        .is_some_and(|state| !state.logs_rows)
    {
        let fix = Action::manual(format!(
            "turn on the binary log of {}, with binlog_format = ROW",
            promotion.target_address()
        ))
        .then(Action::rerun(&[]));
        return refuse("the new primary has no binary log in row format for it to follow", fix);
    }
    Ok(())
}

async fn submit_failback(peer: &PeerHandle, record: &JobRecord, promotion: &Cutover) -> Result<(), CommandError> {
    let spec = failback_of(&parse_stored_spec(record)?, promotion, StartPoint::Snapshot).for_recovery();
    let submit = JobTableChange::Submit {
        spec: to_document(&spec),
        instance: promotion.failback_instance(),
        update: false,
        expect_version: None,
    };
    let reason = format!(
        "waiting for `peer rejoin {}` to save what only the old source has",
        record.name
    );
    let changed = peer
        .jobs()
        .change(&spec.name, JobTableChange::ThenRetire(Box::new(submit), reason))
        .await;
    let (submitted, _) = changed.map_err(|error| table_error(&spec.name, error))?;
    peer.jobs().broadcast(&submitted).await;
    Ok(())
}

fn needs_login() -> CommandError {
    CommandError::usage(
        "`rejoin`",
        "it needs an administrator's login on the old source, which no peer has",
        "the command line",
        "run `peer rejoin JOB`",
    )
}

impl ResponseText for RejoinView {
    fn text(&self, _: u16) -> String {
        match self.rejoined_at {
            Some(_) => format!("The failback job of {} is {}.\n", self.name, self.failback),
            None => format!("The old source of {} has not rejoined yet.\n", self.name),
        }
    }
}
