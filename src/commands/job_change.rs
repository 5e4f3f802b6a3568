//! What the commands that change a job share: they find its record, make the change, and report the result.
//!
//! Used by `holds`, `purge`, `skip`, `submit`, `set` and `revert`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::{JobTableChange, JobTableError};
use crate::commands::AnswerText;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::target::TargetView;
use crate::core::cutover::state::{Cutover, CutoverPhase, obstacle};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::health::summary::Desired;
use crate::core::ids::JobName;
use crate::core::job::operations::OperationError;
use crate::core::job::record::JobRecord;

/// Finds a job that is not purged.
///
/// # Errors
/// `Unknown` if there is none.
pub fn living_job(peer: &PeerHandle, name: &JobName) -> Result<Arc<JobRecord>, CommandError> {
    let table = peer.jobs().view();
    let found = table.get(name).filter(|record| record.is_alive()).cloned();
    found.ok_or_else(|| no_such_job(peer, name))
}

/// Refuses to change or forget a job whose cut-over is running: its source may be read-only, with nobody left to open it.
///
/// # Errors
/// It is running, and not stuck for want of a server after its decision or an `--abort`.
pub fn refuse_during_switch(record: &JobRecord) -> Result<(), CommandError> {
    if Cutover::all(record).all(|cutover| !cutover.phase.is_running() || cutover.is_stuck(record)) {
        return Ok(());
    }
    let fix = format!("wait for its end, or `peer switch {} --abort`", record.name);
    Err(CommandError::exists(obstacle(
        &record.name,
        "it is running",
        "a job that is not being switched",
        fix,
    )))
}

/// Refuses to resume a job after its cut-over.
///
/// # Errors
/// The cut-over is committed.
pub fn refuse_after_switch(record: &JobRecord) -> Result<(), CommandError> {
    if Cutover::current(record).is_none_or(|cutover| cutover.phase < CutoverPhase::Committed) {
        return Ok(());
    }
    Err(CommandError::exists(obstacle(
        &record.name,
        "the job was switched, and applications write to its target now",
        "a job that stays stopped",
        "return with `peer switch` of the failback job, or purge this job",
    )))
}

/// The error about a name that no job has, with the one that was probably meant.
pub fn no_such_job(peer: &PeerHandle, name: &JobName) -> CommandError {
    let table = peer.jobs().view();
    let living = table
        .records()
        .filter(|record| record.is_alive() && peer.caller().covers(&record.name));
    CommandError::unknown_job(&name.0).or_meant(&name.0, living.map(|record| record.name.0.as_str()))
}

/// Changes a job and gives the change to the other peers. `action` and `desired` are what the answer reports about it.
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
    let old = living_job(peer, name)?;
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

pub fn table_error(name: &JobName, error: JobTableError) -> CommandError {
    match error {
        JobTableError::Refused(OperationError::Absent) => CommandError::unknown_job(&name.0),
        JobTableError::Refused(error @ OperationError::Undecided { .. }) => CommandError::exists(Fault::new(
            ErrorCode::ConcurrentJobVersions,
            format!("job {name}"),
            error.to_string(),
            "one version, or versions that differ in `link` and `apply` only",
            format!("see `peer status {name}`, then `peer submit --update` the one that is meant"),
        )),
        JobTableError::Refused(OperationError::Version(error)) => CommandError::exists(Fault::new(
            ErrorCode::VersionNotRevertible,
            format!("job {name}"),
            error.to_string(),
            "a version that is kept, with one content",
            format!("see `peer history {name}`, or `peer submit --update` the text you want"),
        )),
        JobTableError::Refused(error) => CommandError::exists(Fault::new(
            ErrorCode::JobVersionChanged,
            format!("job {name}"),
            error.to_string(),
            "the job as it was read",
            format!("read `peer status {name}` and repeat the command if you still want it"),
        )),
        JobTableError::Store(error) => CommandError::new(CommandErrorKind::NotReady, error.fault()),
        JobTableError::Busy => CommandError::not_ready("job table", "too many changes are waiting for the disk"),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeView {
    pub name: String,
    pub incarnation: u64,
    pub action: String,
    /// What the job is meant to do now; `None` if the command does not change that, or the job is gone.
    pub desired: Option<Desired>,
    /// False if it was so already.
    pub changed: bool,
    /// What `stop --fence` or `purge --target` did in the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<TargetView>,
}

impl AnswerText for ChangeView {
    fn text(&self, _: u16) -> String {
        let done = match self.action.as_str() {
            "pause" => "paused",
            "resume" => "resumed",
            "stop" => "stopped",
            "restart" => "restarted",
            "purge" => "purged",
            "resolve" => "resumed with that decision",
            "skip" if self.changed => {
                "skips that transaction when it comes; `peer resume` goes on with a paused job, `peer restart` with a failed one"
            }
            "skip" => "ordered to skip that transaction",
            other => other,
        };
        let already = if self.changed { "" } else { " already" };
        let target = self.target.as_ref().map_or_else(String::new, TargetView::text);
        let name = &self.name;
        let means = match self.desired {
            Some(Desired::Pause) => format!(": a break in its work; `peer resume {name}` goes on where it stopped"),
            Some(Desired::Stop) => format!(": it is out of use until `peer resume {name}`, which goes on where it stopped"),
            Some(Desired::Run) => ": it is meant to run".to_owned(),
            None => String::new(),
        };
        format!("{name}{already} {done}{means}\n{target}")
    }
}
