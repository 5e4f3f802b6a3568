//! Helpers for the commands that change a job: find its record, make the change, and report the result.
//!
//! Used by `holds`, `purge`, `skip`, `submit`, `set` and `revert`.

use std::sync::Arc;

use peer_cluster::cutover::{Cutover, CutoverPhase, promotion_refused, switch_refused};
use peer_cluster::health::Desired;
use peer_cluster::job_table::JobRecord;
use peer_cluster::membership::member::require_link;
use peer_replication::cutover::failback::failback_name;
use peer_replication::diagnostic::Action;
use peer_replication::ids::JobName;
use peer_replication::job::Task;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::commands::ResponseText;
use crate::commands::error::{CommandError, table_error};
use crate::commands::target::TargetView;

/// Finds a job that is not purged.
///
/// # Errors
/// `Unknown` if there is none.
pub fn live_job(peer: &PeerHandle, name: &JobName) -> Result<Arc<JobRecord>, CommandError> {
    let table = peer.jobs().view();
    let found = table.get(name).filter(|record| record.is_alive()).cloned();
    found.ok_or_else(|| no_such_job(peer, name))
}

/// Refuses a command that needs an answer from the peers of the job's `tasks`, if this peer has no direct link to one of them.
pub(crate) fn require_links(peer: &PeerHandle, record: &JobRecord, tasks: &[Task]) -> Result<(), CommandError> {
    let roster = peer.view().roster;
    let mut needed = tasks.iter().filter_map(|task| record.claim.as_ref()?.peer_of(*task));
    needed
        .try_for_each(|id| require_link(&roster, id))
        .map_err(CommandError::failed)
}

/// Refuses to change or purge a job during its cut-over. Otherwise the source could be left read-only, with no switch left to
/// make it writable again.
///
/// # Errors
/// A switch is running.
/// The exception is a switch that is already committed or aborted, but stuck on an error, such as an unreachable server.
pub fn refuse_during_switch(record: &JobRecord) -> Result<(), CommandError> {
    if Cutover::all(record).all(|cutover| !cutover.phase.is_running() || cutover.is_stuck(record)) {
        return Ok(());
    }
    let fix = format!("wait for the switch to finish, or run `peer switch {} --abort`", record.name);
    Err(CommandError::exists(switch_refused(
        &record.name,
        "a switch is in progress",
        "a job that is not being switched",
        fix,
    )))
}

/// Refuses to resume a job after its cut-over, or a failback job before `peer rejoin` has saved what it would overwrite.
///
/// # Errors
/// The cut-over is committed, or the rejoin is unfinished.
pub fn refuse_after_switch(record: &JobRecord) -> Result<(), CommandError> {
    if Cutover::promotion(record).is_some() {
        let fix = Action::job_command("rejoin", &[]).note("This lets the old source follow the new primary.");
        let found = "the job's target was promoted, so the job never runs again";
        return Err(CommandError::exists(promotion_refused(&record.name, found, fix)));
    }
    if Cutover::awaits_rejoin(record) {
        let found = "what only the old source has is not saved yet, and the failback job would overwrite it";
        let promoted = failback_name(&record.name);
        return Err(CommandError::exists(promotion_refused(
            &promoted,
            found,
            Action::job_command("rejoin", &[]),
        )));
    }
    if Cutover::current(record).is_none_or(|cutover| cutover.phase < CutoverPhase::Committed) {
        return Ok(());
    }
    Err(CommandError::exists(switch_refused(
        &record.name,
        "the job was switched, and applications write to its target now",
        "a switched job to remain stopped",
        "to fail back, run `peer switch` on the failback job; otherwise, purge this job",
    )))
}

/// Returns the error for an unknown job, and suggests the most similar job name.
pub fn no_such_job(peer: &PeerHandle, name: &JobName) -> CommandError {
    let table = peer.jobs().view();
    let living = table.visible_to(peer.caller());
    CommandError::unknown_job(&name.0).with_suggestion(&name.0, living.map(|record| record.name.0.as_str()))
}

/// Changes a job and broadcasts the change to the other peers. `action` and `desired` are reported in the answer.
///
/// # Errors
/// There is no such job, or the job table refused the change.
pub async fn change_job(
    peer: &PeerHandle,
    name: &JobName,
    change: JobTableChange,
    action: &str,
    desired: Option<Desired>,
) -> Result<ChangeView, CommandError> {
    let old = live_job(peer, name)?;
    let changed = peer.jobs().change(name, change).await;
    let (record, changed) = changed.map_err(|error| table_error(name, error))?;
    peer.jobs().broadcast(&record).await;
    Ok(ChangeView {
        name: name.0.clone(),
        incarnation: old.incarnation.0,
        action: action.to_owned(),
        desired,
        changed,
        target: None,
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeView {
    pub name: String,
    pub incarnation: u64,
    pub action: String,
    /// The job's new desired state; `None` if the command does not change it, or the job was purged.
    pub desired: Option<Desired>,
    /// False if the job was already in the requested state.
    pub changed: bool,
    /// What `stop --fence` or `purge --target` did in the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<TargetView>,
}

impl ResponseText for ChangeView {
    fn text(&self, _: u16) -> String {
        let done = match self.action.as_str() {
            "pause" => "paused",
            "resume" => "resumed",
            "stop" => "stopped",
            "restart" => "restarted",
            "purge" => "purged",
            "resolve" => "resumed with that decision",
            "skip" if self.changed => {
                "will skip that transaction; to continue, run `peer resume` if the job is paused, or `peer restart` if it has \
                 failed"
            }
            "skip" => "set to skip that transaction",
            other => other,
        };
        let already = if self.changed { "" } else { " already" };
        let target = self.target.as_ref().map_or_else(String::new, TargetView::text);
        let name = &self.name;
        let means = match self.desired {
            Some(Desired::Pause) => format!(": run `peer resume {name}` to continue from where it stopped"),
            Some(Desired::Stop) => format!(
                ": it stays stopped until you run `peer resume {name}`, which continues from \
                 where it stopped"
            ),
            Some(Desired::Run) => ": it is set to run".to_owned(),
            None => String::new(),
        };
        format!("{name}{already} {done}{means}\n{target}")
    }
}
