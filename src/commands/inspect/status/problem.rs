//! The one problem that `status` explains: the first that applies from an ordered list of conditions.

use peer_cluster::health::JobPhase;
use peer_cluster::health::evaluation::{ComparisonState, JobSituation};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, Diagnostics, ErrorCode, Side};
use peer_replication::ids::JobName;
use peer_replication::job::advice::REPLACES_ROWS;
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::redactable;
use peer_replication::topology::is_urgent;
use serde::{Deserialize, Serialize};

use crate::commands::inspect::explain::title;
use crate::commands::inspect::status::{PromotionState, StatusView};
use crate::commands::text::{LABEL_WIDTH, write_action, write_wrapped};
use crate::commands::time_format::span;

/// Why a job is not simply running, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// `None` if the cause is not an error.
    pub code: Option<ErrorCode>,
    /// The end of the headline; empty if the job's state says it all.
    pub cause: String,
    /// May be empty.
    pub detail: Redactable,
    /// `host:port` of a database, if the problem lies with that server as a whole, so that other jobs may share it.
    pub server: Option<String>,
    #[serde(flatten)]
    pub fix: Action,
}

impl Problem {
    fn new(cause: impl Into<String>, detail: impl Into<Redactable>, fix: impl Into<Action>) -> Self {
        Self {
            code: None,
            cause: cause.into(),
            detail: detail.into(),
            server: None,
            fix: fix.into(),
        }
    }

    fn coded(code: ErrorCode, detail: impl Into<Redactable>, fix: impl Into<Action>) -> Self {
        Self {
            code: Some(code),
            ..Self::new(title(code).unwrap_or("an error has occurred"), detail, fix)
        }
    }

    /// Names `hosts` if a job's only address has led to a server of the wrong role for so long that no proxy seems to follow the primary.
    pub(super) fn suggest_hosts(&mut self, spec: &JobSpec, stalled_ms: Option<u64>) {
        const PATIENCE_MS: u64 = 60_000;
        if self.code != Some(ErrorCode::NoPrimary) || stalled_ms < Some(PATIENCE_MS) {
            return;
        }
        let is_only_server = |task| matches!(&spec.servers(task)[..], [only] if Some(address(only)) == self.server);
        let table = if is_only_server(Task::Source) {
            "[source]"
        } else if is_only_server(Task::Sink) {
            "[sink]"
        } else {
            return;
        };
        let hint = format!(
            "To follow a failover, list all servers of the site in `hosts` under {table}; `peer explain {}` has the steps.",
            ErrorCode::NoPrimary
        );
        self.fix = std::mem::take(&mut self.fix).note(hint);
    }

    /// Appends the lines that follow the headline.
    pub(crate) fn write(&self, text: &mut String, width: u16) {
        self.write_detail(text, width);
        self.write_fix(text, width);
    }

    pub(crate) fn write_detail(&self, text: &mut String, width: u16) {
        match self.code {
            Some(code) => write_wrapped(text, "detail", &format!("{} [{code}]", self.detail), width),
            None if self.detail.is_empty() => {}
            None => write_wrapped(text, "detail", &self.detail, width),
        }
    }

    pub(crate) fn write_fix(&self, text: &mut String, width: u16) {
        write_action(text, &format!("{:LABEL_WIDTH$}", "fix"), &self.fix, width);
    }
}

impl From<&Diagnostic> for Problem {
    fn from(diagnostic: &Diagnostic) -> Self {
        let subjects = &diagnostic.subjects;
        let is_server_wide = subjects.table.is_none() && subjects.transaction.is_none();
        Self {
            server: subjects.server.clone().filter(|_| is_server_wide),
            ..Self::coded(diagnostic.code, diagnostic.one_line(), diagnostic.fix.clone())
        }
    }
}

impl From<&Diagnostics> for Problem {
    /// Privileges are checked for each schema, and the job needs all of their grants.
    fn from(diagnostics: &Diagnostics) -> Self {
        let mut problem = Self::from(diagnostics.primary());
        for other in diagnostics
            .0
            .iter()
            .skip(1)
            .filter(|other| other.code == ErrorCode::TargetPrivileges)
        {
            problem.fix = problem.fix.then(other.fix.clone());
        }
        problem
    }
}

/// Returns the most urgent problem. `stall` is the reason why the job is blocked or cannot be placed.
pub(super) fn find(view: &StatusView, stall: Option<&Diagnostic>) -> Option<Problem> {
    let is_behind = view.holds.is_empty() && !view.health.caught_up;
    let may_be_locked = view.sink.work.waits_for.is_some() && view.health.purge_in_ms != Some(0);
    let mut problem = promoted(view)
        .or_else(|| switched(view))
        .or_else(|| stopped_by_itself(view))
        .or_else(|| without_peer(view, stall))
        .or_else(|| failing(view, stall).filter(|_| is_behind))
        .or_else(|| locked(view).filter(|_| is_behind))
        .or_else(|| busy(view).filter(|_| is_behind && may_be_locked))
        .or_else(|| binlog_at_risk(view))
        .or_else(|| busy(view).filter(|_| is_behind))
        .or_else(|| slow(view))
        .or_else(|| view.stale.as_ref().map(Problem::from))
        .or_else(|| site_warning(view, is_urgent))
        .or_else(|| differing(view))
        .or_else(|| site_warning(view, |code| code == ErrorCode::RowsInherited))
        .or_else(|| held_by_operator(view))
        .or_else(|| switching(view))
        .or_else(|| unable_to_take_over(view))
        .or_else(|| alerting(view))
        .or_else(|| waiting_to_start(view))
        .or_else(|| site_warning(view, |_| true))?;
    problem.fix = problem.fix.for_job(&JobName(view.name.clone()));
    Some(problem)
}

fn reason(view: &StatusView) -> Redactable {
    view.reason.clone().unwrap_or_default()
}

fn promoted(view: &StatusView) -> Option<Problem> {
    if view.awaits_rejoin {
        let fix = "run `peer rejoin` for the promoted job again, in the old site";
        return Some(Problem::new("the old source has not rejoined yet", reason(view), fix));
    }
    let rejoin = Action::job_command("rejoin", &[]);
    Some(match (view.promotion?, &view.source_breach) {
        (PromotionState::Unfinished, _) => Problem::new("the promotion is unfinished", "", Action::job_command("promote", &[])),
        (PromotionState::Promoted, _) => Problem::new("", "", rejoin.note("Run this in the old site when it is back.")),
        (PromotionState::SourceReturned, detail) => Problem::coded(
            ErrorCode::OldSourceReturned,
            detail.clone().unwrap_or_default(),
            rejoin.note("Run this in the old site."),
        ),
        (PromotionState::Rejoined, Some(_)) => return None,
        (PromotionState::Rejoined, None) => Problem::new("", "", Action::nothing("The old source has rejoined.")),
    })
}

fn site_warning(view: &StatusView, is_wanted: fn(ErrorCode) -> bool) -> Option<Problem> {
    view.warnings
        .iter()
        .find(|warning| is_wanted(warning.code))
        .map(Problem::from)
}

fn unable_to_take_over(view: &StatusView) -> Option<Problem> {
    let fix = Action::job_command("promote", &["--check"]).note("This lists every obstacle.");
    Some(Problem::coded(
        ErrorCode::StandbyIncomplete,
        view.takeover_obstacle.as_ref()?,
        fix,
    ))
}

fn switched(view: &StatusView) -> Option<Problem> {
    let show = Action::job_command("switch", &["--show"]);
    if let Some(breach) = &view.source_breach {
        let fix = Action::sql("SET GLOBAL read_only = ON")
            .on(Side::Source)
            .note("If that server has become the primary, purge this job instead. `peer explain PEER2072` says how to recover the writes.");
        return Some(Problem::coded(ErrorCode::ClosedSourceWritten, breach, fix));
    }
    let is_retired = view.health.situation == JobSituation::Stopped && view.switched_to.is_some();
    is_retired.then(|| {
        Problem::new(
            alert_cause(view),
            "",
            show.note("This names the failback job. Do not resume this one."),
        )
    })
}

fn stopped_by_itself(view: &StatusView) -> Option<Problem> {
    if let Some(failure) = &view.failure {
        // The job's record has only an abridged copy.
        let error = view
            .errors
            .iter()
            .find(|error| error.is_same(&failure.error))
            .unwrap_or(&failure.error);
        return (view.health.situation != JobSituation::Done).then(|| (&error.diagnostics).into());
    }
    match view.health.situation {
        JobSituation::Failed => Some(Problem::new(
            "its task could not run",
            reason(view),
            Action::job_command("restart", &[]),
        )),
        JobSituation::Held => Some(Problem::coded(
            ErrorCode::ConcurrentJobVersions,
            reason(view),
            Action::edit_job("choose the correct version of the job file"),
        )),
        _ => None,
    }
}

fn without_peer(view: &StatusView, stall: Option<&Diagnostic>) -> Option<Problem> {
    if view.sink.reason_code == Some(ErrorCode::TaskPeersUnreachable) {
        let fix = "start the peers that are down, and let UDP or TCP pass between the sites";
        return Some(Problem::coded(ErrorCode::TaskPeersUnreachable, reason(view), fix));
    }
    let fix = "remove the stated reason for one of the peers, such as a missing secret";
    (view.health.situation == JobSituation::Unplaced).then(|| match stall {
        Some(cause) => cause.into(),
        None => Problem::new("no peer is eligible to run it", reason(view), fix),
    })
}

fn failing(view: &StatusView, stall: Option<&Diagnostic>) -> Option<Problem> {
    let retried = view.retries.first().map(|retry| &retry.error);
    let error = retried.or(view.errors.first().filter(|_| view.health.stall.is_some()));
    stall
        .map(Problem::from)
        .or_else(|| error.map(|error| (&error.diagnostics).into()))
}

fn locked(view: &StatusView) -> Option<Problem> {
    let wait = view.sink.work.waits_for.as_ref()?;
    let holder = wait.holder.as_ref()?;
    let certainty = if holder.is_certain { "" } else { ", probably" };
    Some(Problem::new(
        format!(
            "the target is waiting for a lock{certainty} held by session {}",
            holder.session
        ),
        format!(
            "that session of {} has been {} for {}",
            holder.account,
            holder.state,
            span(holder.for_ms)
        ),
        Action::sql(&wait.fix)
            .on(Side::Target)
            .note("This rolls back the session's transaction, so let it finish if you can."),
    ))
}

fn binlog_at_risk(view: &StatusView) -> Option<Problem> {
    let time = match view.health.purge_in_ms? {
        0 => {
            let fix = Action::job_command("resync", &[])
                .then(resume(view).unwrap_or_default())
                .note(REPLACES_ROWS);
            return Some(Problem::coded(
                ErrorCode::BinlogPurged,
                "the job cannot continue from its position",
                fix,
            ));
        }
        1..60_000 => "at any moment".to_owned(),
        ms => format!("in {}", span(ms)),
    };
    let fix = resume(view).unwrap_or_else(|| "keep the binary logs on the source for longer".into());
    Some(Problem::new(
        "the source may purge binary logs that it needs",
        format!("they may expire {time}"),
        fix,
    ))
}

fn busy(view: &StatusView) -> Option<Problem> {
    let work = view.sink.work.now.as_ref().filter(|_| view.state.has_started())?;
    let time = span(work.for_ms);
    if work.is_statement {
        let detail = redactable!("{} has been running on the target for {time}", work.what);
        return Some(Problem::new(
            "a schema change is running on the target",
            detail,
            Action::nothing("Later changes are applied when it finishes."),
        ));
    }
    let detail = redactable!("the target has been {} for {time}", work.what);
    Some(match &view.sink.work.waits_for {
        // The job's account cannot see the locks, so the target may merely be slow.
        Some(_) => Problem::new(
            "the target may be waiting for a lock",
            detail,
            Action::manual(
                "only if information_schema.INNODB_TRX or SHOW PROCESSLIST on the target shows the job waiting for a lock, \
                 end the session that holds it",
            )
            .note("This rolls back that session's transaction."),
        ),
        None => Problem::new("the target is slow to commit", detail, "check the target's load and disk"),
    })
}

fn slow(view: &StatusView) -> Option<Problem> {
    match view.health.situation {
        JobSituation::Stuck => Some(Problem::new(
            "it is making no progress",
            reason(view),
            "make sure that the job's peers are running",
        )),
        JobSituation::Late => Some(match view.stages.and_then(|stages| stages.slowest) {
            Some(stage) => Problem::new(format!("the bottleneck is {}", stage.text()), "", ""),
            None => Problem::new("it has a backlog", "", ""),
        }),
        _ => None,
    }
}

/// A copy or a resynchronization in progress may remove the differences, so they are not reported during one.
fn differing(view: &StatusView) -> Option<Problem> {
    let cause = match view
        .health
        .comparison
        .filter(|_| view.state != JobPhase::Copying && resume(view).is_none())?
    {
        ComparisonState::Differs => "source and target differ",
        ComparisonState::Incomplete => "some tables could not be compared",
        ComparisonState::Pending => return None,
    };
    let verify = Action::job_command("verify", &[]);
    let is_inherited = view.warnings.iter().any(|warning| warning.code == ErrorCode::RowsInherited);
    if is_inherited && view.health.comparison == Some(ComparisonState::Differs) {
        let note = "The first lists the rows, and the second repairs them. Then rebuild each replica that already had them.";
        let fix = verify.then(Action::job_command("resync", &[])).note(note);
        return Some(Problem {
            code: Some(ErrorCode::RowsInherited),
            ..Problem::new(cause, "the target has failed over to a former replica", fix)
        });
    }
    Some(Problem::new(cause, "", verify.note("This lists the tables and rows.")))
}

fn resume(view: &StatusView) -> Option<Action> {
    matches!(view.health.situation, JobSituation::Paused | JobSituation::Stopped).then(|| Action::job_command("resume", &[]))
}

fn held_by_operator(view: &StatusView) -> Option<Problem> {
    Some(Problem::new(
        alert_cause(view),
        reason(view),
        resume(view)?.note("The job continues from where it stopped."),
    ))
}

fn switching(view: &StatusView) -> Option<Problem> {
    view.switch?
        .is_running()
        .then(|| Problem::new("a switch is in progress", "", Action::job_command("switch", &["--show"])))
}

fn alerting(view: &StatusView) -> Option<Problem> {
    view.health
        .alert
        .map(|_| Problem::new(alert_cause(view), "", Action::shell("peer alerts")))
}

fn waiting_to_start(view: &StatusView) -> Option<Problem> {
    let reason = view.reason.as_ref().filter(|_| view.state == JobPhase::Starting)?;
    Some(Problem::new("", reason, ""))
}

fn alert_cause(view: &StatusView) -> String {
    view.health
        .alert
        .map(|rule| format!("its `{}` alert is open", rule.as_str()))
        .unwrap_or_default()
}
