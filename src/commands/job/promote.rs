//! `promote`: makes a job's target the primary without its source (docs/guides/losing-a-site.md).
//!
//! The steps on the target need an administrator's login, which no peer has, so `cli::promote` runs them. This command decides whether
//! they may run, and records their beginning and their end in the job table.

use std::time::Duration;

use clap::Args;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::cutover::promotion::{object_notes, omissions, require_applied_rules, require_compared, source_hazard};
use peer_cluster::cutover::{Cutover, CutoverPhase, StandbyReport, promotion_refused, switch_refused};
use peer_cluster::job_table::JobRecord;
use peer_replication::cutover::failback::is_reversible;
use peer_replication::cutover::{ServerCommand, StandbyState};
use peer_replication::diagnostic::{Action, Diagnostic, Diagnostics, ErrorCode};
use peer_replication::ids::{JobId, JobInstanceId, JobName};
use peer_replication::job::database::format_address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::SealKey;
use peer_replication::stream::TransactionSet;
use peer_replication::text::wall_time::parse_rfc3339;
use peer_schema::printable::abbreviated_list;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::actors::cutover::other_jobs::parallel_jobs;
use crate::actors::cutover::standby::require_stored;
use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::commands::arguments::{AdminLogin, job_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::{change_job, live_job};
use crate::commands::target::parse_stored_spec;
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};

/// How long the source may take to answer before it counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

const HELP: &str = "\
Example: peer promote orders --check && peer promote orders

Run it in the target's site. It logs in to the target as an administrator, with
the password from PEER_TARGET_PASSWORD, ~/.my.cnf or a prompt. After an
interruption, run it again. While the source is in use, run `peer switch` instead.";

/// Take over: make the target the primary without its source
///
/// Fences the job for good, creates the stored triggers, events and accounts, and makes the target writable. Whatever the job had not
/// applied yet is missing; `peer rejoin` saves that when the old source is back.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(default, deny_unknown_fields)]
pub struct Promote {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// Only check whether the target could take over now
    #[arg(long)]
    pub check: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "check")]
    #[serde(skip)]
    pub yes: bool,
    /// Create objects even if their definer may have more privileges on the target
    #[arg(long)]
    #[serde(skip)]
    pub allow_stronger_definers: bool,
    /// Take over without what matches KIND:SCHEMA.NAME, account:USER@HOST or definition:SCHEMA.TABLE; may be repeated
    #[arg(long, value_name = "PATTERN")]
    #[serde(skip)]
    pub exclude: Vec<String>,
    /// Take over without any of the stored objects
    #[arg(long)]
    #[serde(skip)]
    pub no_objects: bool,
    #[command(flatten)]
    #[serde(skip)]
    pub admin: AdminLogin,
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<PromotionStep>,
}

/// What the command line asks of the peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionStep {
    /// Returns the state, and changes nothing. Refused while the source accepts writes.
    Plan,
    /// Stops the job for good, unless the stored objects are no longer those that were checked. See `SealKey::version`.
    Begin { objects_version: Option<String> },
    /// Records that the target is open, and has the source's transactions up to this position.
    Finish(TransactionSet),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromoteView {
    pub name: String,
    /// `host:port` of the source and of the target.
    pub source: String,
    pub target: String,
    /// `committed` once the job is stopped for good, and `done` once the target is open; `None` before the promotion.
    pub phase: Option<CutoverPhase>,
    /// The findings and completed steps, one sentence each.
    pub steps: Vec<String>,
    /// Why the target could not take over.
    pub faults: Vec<Diagnostic>,
    /// What the command line needs for its steps; absent unless it has asked for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PromotionPlan>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionPlan {
    pub job: JobId,
    pub instance: JobInstanceId,
    /// `CutoverParams::id`; empty before the promotion has begun.
    pub id: String,
    pub target: (String, u16),
    pub objects_key: Option<SealKey>,
    /// See `promotion::completeness`; `None` if the job has stored no objects.
    pub caught_up_ms: Option<u64>,
    /// See `promotion::omissions`.
    pub omissions: Vec<String>,
    /// What an operator must know about the source before the promotion; empty if it was not probed.
    pub warning: String,
}

impl PeerCommand for Promote {
    type Answer = PromoteView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/promotion").json()];
    const TIMEOUT: Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        let job = AccessScope::Job(&self.job);
        match self.step {
            None if self.check => Access::probe(Role::Operator, job),
            Some(PromotionStep::Plan) => Access::probe(Role::Admin, job),
            _ => Access::write(Role::Admin, job),
        }
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if self.check { Ok(()) } else { Err(needs_login()) }
    }

    async fn run(self, peer: &PeerHandle) -> Result<PromoteView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let spec = peer.jobs().primaries().resolve_job(parse_stored_spec(&record)?);
        require_standby(&spec, &record).map_err(CommandError::invalid)?;
        let begun = Cutover::promotion(&record);
        let mut promotion = begun.clone().unwrap_or_else(|| new_promotion(peer, &record, &spec));
        if self.step.is_some() && promotion.phase != CutoverPhase::Done {
            let is_list = spec.sink.servers().len() > 1;
            let read = ServerCommand::ReadProgress(record.job_id());
            match RemoteServer::new(peer, &spec, Task::Sink).ask(&read).await {
                Ok(primary) => promotion.target = primary.address,
                // The target is open, and that must be recorded.
                Err(_) if matches!(self.step, Some(PromotionStep::Finish(_))) => {}
                Err(fault) if is_list || fault.code == ErrorCode::NoPrimary => return Err(CommandError::failed(fault)),
                // The administrator's login may work although the job's does not.
                Err(_) => {}
            }
        }
        let mut warning = String::new();
        match (&self.step, &begun) {
            (None, _) if !self.check => return Err(needs_login()),
            (None, _) => return Ok(check(peer, &record, &spec, &promotion, begun.is_some()).await),
            (Some(PromotionStep::Plan), None) if self.check => require_current(&record, &spec).map_err(CommandError::failed)?,
            (Some(PromotionStep::Plan), None) => {
                warning = probe_source(peer, &spec, &record).await?;
                require_no_parallel_job(peer, &spec).map_err(CommandError::exists)?;
            }
            (Some(PromotionStep::Plan), _) => {}
            (Some(PromotionStep::Begin { objects_version }), _) => {
                if begun.is_none() {
                    if promotion.objects_key.as_ref().map(SealKey::version) != *objects_version {
                        let found = "the job has stored newer objects since they were checked";
                        return Err(CommandError::exists(promotion_refused(&self.job, found, Action::rerun(&[]))));
                    }
                    publish(peer, &record, &promotion).await?;
                }
                // The peer that drives such a switch may return with the old site.
                for mut switch in promotion.superseded_switches(&record) {
                    let rejoin = Action::job_command("rejoin", &[]).note("Run this in the old site.");
                    switch.fault = Some(switch_refused(&self.job, "the target was promoted meanwhile", "", rejoin));
                    publish(peer, &record, &switch.abandoned()).await?;
                }
                if !record.has_cutover_hold() {
                    let reason = format!("promoted {}", address(&promotion.target));
                    change_job(peer, &self.job, JobTableChange::Retire(reason), "promote", None).await?;
                }
            }
            (Some(PromotionStep::Finish(_)), None) => {
                let fault = promotion_refused(&self.job, "the promotion has not begun", Action::job_command("promote", &[]));
                return Err(CommandError::exists(fault));
            }
            (Some(PromotionStep::Finish(position)), Some(_)) if promotion.phase != CutoverPhase::Done => {
                promotion.phase = CutoverPhase::Done;
                promotion.closed_at = position.clone();
                promotion.steps.push(format!("Promoted {}.", address(&promotion.target)));
                publish(peer, &record, &promotion).await?;
            }
            (Some(PromotionStep::Finish(_)), Some(_)) => {}
        }
        let has_begun = begun.is_some() || matches!(self.step, Some(PromotionStep::Begin { .. }));
        let mut view = PromoteView::new(&record, &promotion, has_begun);
        view.steps = notes(peer, &record, &spec);
        view.plan = Some(PromotionPlan {
            job: record.job_id(),
            instance: record.instance().clone(),
            id: if has_begun { promotion.id } else { String::new() },
            target: promotion.target,
            objects_key: promotion.objects_key,
            caught_up_ms: StandbyReport::with_objects(&record).and_then(|report| parse_rfc3339(&report.read_at)),
            omissions: omissions(&record, &spec),
            warning,
        });
        Ok(view)
    }
}

fn needs_login() -> CommandError {
    CommandError::usage(
        "`promote`",
        "a promotion needs an administrator's login on the target, which no peer has",
        "the command line",
        "run `peer promote JOB`",
    )
}

fn address((host, port): &(String, u16)) -> String {
    format_address(host, *port)
}

/// Refuses a job whose target cannot replace its source.
fn require_standby(spec: &JobSpec, record: &JobRecord) -> Result<(), Diagnostic> {
    spec.require_mysql("`peer promote`")?;
    let is_switched = |cutover: Cutover| !cutover.is_promotion && cutover.phase >= CutoverPhase::Committed;
    let (found, fix): (_, Action) = if spec.has_loop_guard() {
        (
            "the job has a loop guard",
            Action::nothing("Its target already accepts writes."),
        )
    } else if !is_reversible(spec) {
        let fix =
            Action::job_command("stop", &["--fence"]).note("This ends the job's writes, if you want to use the target as it is.");
        (
            "the job filters, renames, merges or transforms data, so its target is not a copy of its source",
            fix,
        )
    } else if Cutover::current(record).is_some_and(is_switched) {
        (
            "a switch of the job is already committed",
            Action::job_command("switch", &["--show"]),
        )
    } else {
        return Ok(());
    };
    Err(promotion_refused(&spec.name, found, fix))
}

fn new_promotion(peer: &PeerHandle, record: &JobRecord, spec: &JobSpec) -> Cutover {
    let [source, target] = [Task::Source, Task::Sink].map(|task| spec.database(task));
    let mut promotion = Cutover {
        is_promotion: true,
        phase: CutoverPhase::Committed,
        initiator: peer.node().clone(),
        source: (source.host.clone(), source.port),
        target: (target.host.clone(), target.port),
        objects_key: StandbyReport::of_job(record, spec).and_then(|report| report.key),
        ..Cutover::default()
    };
    promotion.assign_to(record, rand::random());
    promotion
}

async fn publish(peer: &PeerHandle, record: &JobRecord, cutover: &Cutover) -> Result<(), CommandError> {
    let write = JobTableChange::Register(cutover.publication(record.incarnation));
    change_job(peer, &record.name, write, "promote", None).await.map(drop)
}

/// Returns what an operator must know about the source.
///
/// # Errors
/// The source, or the primary from which it replicates, may accept writes.
async fn probe_source(peer: &PeerHandle, spec: &JobSpec, record: &JobRecord) -> Result<String, CommandError> {
    let servers = spec.source.servers();
    let source = servers
        .iter()
        .map(|server| format_address(&server.host, server.port))
        .join(" or ");
    let probed = timeout(PROBE_TIMEOUT, RemoteServer::new(peer, spec, Task::Source).inspect()).await;
    let reason = match probed {
        Ok(Ok(reply)) if reply.is_writable => {
            let fix = Action::job_command("switch", &[]).note(format!(
                "A switch loses no write. To promote all the same, first make {} read-only.",
                address(&reply.address)
            ));
            let found = format!("the source {} is reachable and accepts writes", address(&reply.address));
            return Err(CommandError::exists(promotion_refused(&record.name, found, fix)));
        }
        Ok(Ok(reply)) => {
            return source_hazard(&record.name, &address(&reply.address), reply.probe.as_ref()).map_err(CommandError::exists);
        }
        Ok(Err(fault)) if fault.code == ErrorCode::NoPrimary => {
            return Ok(format!(
                "The source has {}. If a member that no peer reaches is the primary, both sites will accept writes.",
                fault.found
            ));
        }
        Ok(Err(fault)) if is_transient(&fault) || fault.code.is_secret_error() => fault.found.to_string(),
        Ok(Err(fault)) => {
            let found = format!("the source {source} answers, and may accept writes: {}", fault.found);
            let fix = format!("shut {source} down, or correct that error and run `peer switch`");
            return Err(CommandError::exists(promotion_refused(&record.name, found, fix)));
        }
        Err(_) => format!("no answer within {} s", PROBE_TIMEOUT.as_secs()),
    };
    Ok(format!(
        "No peer can reach the source {source} ({reason}). A cut link looks the same as a lost site, and so does a dead peer: if \
         applications still write to the source, both servers will accept writes."
    ))
}

/// Refuses a job that cannot read or store its objects any more.
fn require_current(record: &JobRecord, spec: &JobSpec) -> Result<(), Diagnostic> {
    let stale = StandbyReport::of_job(record, spec).filter(|report| report.is_stale);
    stale.and_then(|report| report.obstacle).map_or(Ok(()), |obstacle| {
        let found = format!("the job cannot keep its objects current: {obstacle}");
        Err(promotion_refused(
            &record.name,
            found,
            "correct that error; the job tries again by itself",
        ))
    })
}

/// Refuses to open a server to which another job would apply the old source's writes as soon as the link is repaired.
fn require_no_parallel_job(peer: &PeerHandle, spec: &JobSpec) -> Result<(), Diagnostic> {
    let others = parallel_jobs(peer, spec);
    let stops = others.iter().map(|name| Action::shell(format!("peer stop {name} --fence")));
    let Some(stops) = stops.reduce(Action::then) else {
        return Ok(());
    };
    let found = format!(
        "these jobs would keep applying the old source's writes to the new primary: {}",
        abbreviated_list(&others)
    );
    let fix = stops.then(Action::rerun(&[])).note("Then promote each of those jobs too.");
    Err(promotion_refused(&spec.name, found, fix))
}

/// Returns what an operator must know although nothing is wrong.
fn notes(peer: &PeerHandle, record: &JobRecord, spec: &JobSpec) -> Vec<String> {
    let mut notes = object_notes(record, spec);
    let others = parallel_jobs(peer, spec);
    if !others.is_empty() {
        notes.push(format!(
            "Note: before a promotion, stop the other jobs between the two servers, and promote them afterwards: {}.",
            abbreviated_list(&others)
        ));
    }
    notes
}

/// Checks as much as the job's own account can.
async fn check(peer: &PeerHandle, record: &JobRecord, spec: &JobSpec, promotion: &Cutover, has_begun: bool) -> PromoteView {
    let mut view = PromoteView::new(record, promotion, has_begun);
    let job = record.job_id();
    let mut target = RemoteServer::new(peer, spec, Task::Sink);
    let checked = async {
        let reply = target.ask(&ServerCommand::ReadProgress(job.clone())).await?;
        view.target = address(&reply.address);
        let state = require_progress(reply.standby, &job.name, record.instance())?;
        require_applied_rules(&state, spec)?;
        if let Some((table, reason)) = state.obstacles().first() {
            return Err(promotion_refused(
                &job.name,
                format!("{table}: {reason}"),
                Action::job_command("status", &[]),
            ));
        }
        require_compared(&state, &job.name)?;
        if spec.keeps_objects() {
            let key = promotion.objects_key.as_ref().ok_or_else(|| no_stored_objects(&job.name))?;
            require_stored(&mut target, &job, key).await?;
        }
        let obstacle = StandbyReport::of_job(record, spec).and_then(|report| report.obstacle);
        obstacle.map_or(Ok(()), |found| {
            Err(promotion_refused(
                &job.name,
                found,
                Action::job_command("promote", &["--check"]),
            ))
        })
    };
    view.faults.extend(checked.await.err());
    view.steps = notes(peer, record, spec);
    if view.faults.is_empty() {
        view.steps.push(format!(
            "The job's account finds no obstacle on {}. Only the command line also checks what needs an administrator's login.",
            view.target
        ));
    }
    view
}

/// Refuses a target that this instance of the job has never written to.
pub(crate) fn require_progress(
    state: Option<StandbyState>,
    job: &JobName,
    instance: &JobInstanceId,
) -> Result<StandbyState, Diagnostic> {
    let refusal = || {
        promotion_refused(
            job,
            "the target has no progress of this job",
            Action::job_command("status", &[]),
        )
    };
    state.filter(|state| state.instance == *instance).ok_or_else(refusal)
}

pub(crate) fn no_stored_objects(job: &JobName) -> Diagnostic {
    let fix = Action::job_command("promote", &["--no-objects"])
        .note("This takes over without them. If the source is reachable, wait instead.");
    promotion_refused(
        job,
        "the job has not stored its views, stored programs and accounts on the target",
        fix,
    )
}

impl PromoteView {
    fn new(record: &JobRecord, promotion: &Cutover, has_begun: bool) -> Self {
        Self {
            name: record.name.0.clone(),
            source: address(&promotion.source),
            target: address(&promotion.target),
            phase: has_begun.then_some(promotion.phase),
            ..Self::default()
        }
    }
}

impl ResponseText for PromoteView {
    fn text(&self, _: u16) -> String {
        self.steps.iter().flat_map(|step| [step, "\n"]).collect()
    }

    fn refusal(&self) -> Option<Diagnostics> {
        Diagnostics(self.faults.clone()).or(()).err()
    }
}
