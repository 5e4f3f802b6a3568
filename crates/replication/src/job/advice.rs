//! Chooses the one action that is recommended for a diagnostic, given the situation of its job.
//!
//! The narrowest remedy is preferred: a retry to a resynchronization, and one table to all. An action that can delete data says so.

use peer_schema::sql::name::TableName;

use crate::diagnostic::action::{Action, ActionParts, ActionStep, Remedy, Side};
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::message::{Diagnostic, Severity};
use crate::job::database::Secret;
use crate::job::kafka::{KafkaSink, commands};
use crate::job::secret_advice;
use crate::job::spec::JobSpec;
use crate::job::{SinkSpec, Task};
use crate::redactable;
use crate::scope::selection::source_names;

/// The warning for every kind of resynchronization.
pub const REPLACES_ROWS: &str = "This overwrites or deletes target rows that differ from the source.";

#[derive(Clone, Copy, Debug)]
pub enum Situation<'a> {
    Job {
        spec: &'a JobSpec,
        standstill: Standstill,
        /// Whether an operator has paused or stopped the job.
        is_held: bool,
    },
    /// A run of `peer copy`, whose user has neither a cluster nor a job file.
    Copy { has_mysql_target: bool },
}

/// How a job has reacted to its error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standstill {
    Retrying,
    /// It has paused itself at a conflict or a schema change.
    Paused,
    Failed,
}

/// Returns the diagnostic with its complete action. The commands from an earlier call are replaced.
pub fn advise(mut diagnostic: Diagnostic, situation: Situation<'_>) -> Diagnostic {
    let mut action = ActionParts {
        continuation: Vec::new(),
        effect: String::new(),
        ..diagnostic.fix.parts().clone()
    };
    diagnostic.fix = match situation {
        Situation::Job {
            spec,
            standstill,
            is_held,
        } => {
            if let SinkSpec::Kafka(sink) = &*spec.sink {
                add_kafka_commands(&mut action, &diagnostic, sink);
            }
            continue_job(&mut action, &diagnostic, spec, standstill, is_held);
            Action::new(action).on(side(&diagnostic)).for_job(&spec.name)
        }
        Situation::Copy { has_mysql_target } => {
            diagnostic.subjects.source_peer = None;
            diagnostic.subjects.sink_peer = None;
            Action::new(continue_copy(action, &diagnostic, has_mysql_target))
        }
    };
    diagnostic
}

fn side(diagnostic: &Diagnostic) -> Side {
    match diagnostic.subjects.source_peer {
        Some(_) => Side::Source,
        None => Side::Target,
    }
}

/// Replaces an instruction with Kafka's commands, for the errors that are detected where the job's settings are unknown.
fn add_kafka_commands(action: &mut ActionParts, diagnostic: &Diagnostic, sink: &KafkaSink) {
    let (instruction, lines) = match (diagnostic.code, action.remedy) {
        (ErrorCode::KafkaNotAuthorized, _) => ("", commands::acl_commands(sink)),
        (ErrorCode::KafkaMetaTopic, Some(Remedy::Resync)) => (
            "check that only this job uses the topic",
            vec![commands::delete_meta_topic(sink)],
        ),
        _ => return,
    };
    action.instruction = instruction.into();
    action.steps = lines.into_iter().map(|line| ActionStep::Shell { line }).collect();
}

fn continue_job(action: &mut ActionParts, diagnostic: &Diagnostic, spec: &JobSpec, standstill: Standstill, is_held: bool) {
    let subjects = &diagnostic.subjects;
    // A resynchronization also ends the standstill.
    let mut is_released = false;
    match action.remedy {
        None if matches!(action.steps.last(), Some(ActionStep::Job { .. })) => return,
        Some(remedy @ (Remedy::Resync | Remedy::ResyncKeepingPosition | Remedy::ResyncTable)) => {
            let table = subjects.table.as_ref().filter(|_| remedy == Remedy::ResyncTable);
            let sources = table.map(|target| match &subjects.source_table {
                Some(source) => vec![source.clone()],
                None => source_names(&spec.tables, &spec.selection, target),
            });
            action.continuation.push(resync(spec, sources.as_deref().unwrap_or_default()));
            action.effect = resync_effect(spec, diagnostic.code, remedy == Remedy::Resync);
            // A pattern hides which source tables write to that table.
            if sources.is_some_and(|sources| sources.is_empty()) {
                action.effect.push_str(" Without --table, it affects every table.");
            }
            is_released = true;
        }
        Some(Remedy::Skip) => {
            let gtid = subjects.transaction.as_deref().unwrap_or("GTID");
            action
                .continuation
                .push(ActionStep::job("skip", &[gtid, "--reason", &diagnostic.code.to_string()]));
            action.effect = "The transaction is never applied.".to_owned();
        }
        Some(Remedy::Approve) => action.effect = "This applies the statement, which may delete data on the target.".to_owned(),
        Some(Remedy::Password) => set_password(action, spec, side(diagnostic)),
        Some(Remedy::Automatic) if standstill != Standstill::Retrying => action.note.clear(),
        Some(Remedy::Automatic | Remedy::Confirm | Remedy::Unknown) | None => {}
    }
    if standstill == Standstill::Failed && !is_released {
        action.continuation.push(ActionStep::job("restart", &[]));
    }
    if is_held || (standstill == Standstill::Paused && !is_released) {
        action.continuation.push(ActionStep::job("resume", &[]));
    }
}

/// No `sources` stand for all tables.
fn resync(spec: &JobSpec, sources: &[TableName]) -> ActionStep {
    let names: Vec<String> = sources.iter().map(ToString::to_string).collect();
    let mut options: Vec<&str> = names.iter().flat_map(|name| ["--table", name.as_str()]).collect();
    if spec.has_loop_guard() {
        options.extend(["--wins", "source"]);
    }
    options.push("--yes");
    ActionStep::job("resync", &options)
}

fn resync_effect(spec: &JobSpec, code: ErrorCode, skips_backlog: bool) -> String {
    let Some(sink) = spec.sink.as_mysql() else {
        let skipping = if skips_backlog { "skips the backlog, " } else { "" };
        return format!("This {skipping}publishes the rows that differ, and deletes the keys that the source lacks.");
    };
    match (&sink.reverse_job, code) {
        (_, ErrorCode::TargetTableMissing) => "This creates the table and copies its rows again.".to_owned(),
        (Some(job), _) => {
            format!("This discards the target's differing rows. To keep them, first run `peer resync {job} --wins source`.")
        }
        (None, _) if skips_backlog => "This skips the backlog, and overwrites or deletes target rows that differ.".to_owned(),
        (None, _) => REPLACES_ROWS.to_owned(),
    }
}

fn set_password(action: &mut ActionParts, spec: &JobSpec, side: Side) {
    let task = if side == Side::Source { Task::Source } else { Task::Sink };
    let database = spec.database(task);
    let user = &database.user;
    if let Secret::Named(name) = &database.password {
        let line = secret_advice::set_command(name, &secret_advice::task_addresses(spec, task), &[]);
        action.instruction = format!("on each machine that has the secret, have the current password of `{user}` ready").into();
        action.continuation.push(ActionStep::Shell { line });
        if action.note.is_empty() && (task == Task::Source || spec.sink.as_mysql().is_some()) {
            action.effect = format!(
                "If the account was dropped, run `peer grants {} --apply={}` instead.",
                spec.name,
                side.as_str()
            );
        }
    } else {
        action.instruction = format!("enter the current password of `{user}` in the job file").into();
        action.continuation.push(ActionStep::Update);
    }
}

fn continue_copy(mut action: ActionParts, diagnostic: &Diagnostic, has_mysql_target: bool) -> ActionParts {
    let edits_job = action.steps.contains(&ActionStep::Update);
    let needs_cluster = edits_job || action.steps.iter().any(|step| matches!(step, ActionStep::Job { .. }));
    if needs_cluster {
        let is_required = edits_job && diagnostic.severity == Severity::Fail;
        let instruction = action.instruction;
        action = ActionParts::default();
        if is_required {
            action.instruction = redactable!("no option helps; in the file that --print-job prints, {}", instruction);
        }
    }
    if diagnostic.severity < Severity::Fail || matches!(action.steps.last(), Some(ActionStep::Rerun { .. })) {
        return action;
    }
    let rerun = |action: ActionParts, options: &[&str], effect: &str| ActionParts {
        continuation: vec![ActionStep::rerun(options)],
        effect: effect.to_owned(),
        ..action
    };
    if let (ErrorCode::SourceTable, Some(table)) = (diagnostic.code, &diagnostic.subjects.table) {
        return rerun(
            ActionParts::default(),
            &["--exclude", &table.to_string()],
            "That table is then not copied.",
        );
    }
    if edits_job {
        return action;
    }
    match action.remedy {
        _ if diagnostic.code == ErrorCode::TargetTable => {
            action.note.clear();
            rerun(action, &[], "Existing rows are overwritten only with --existing-table.")
        }
        Some(Remedy::Automatic) => rerun(ActionParts::default(), &[], ""),
        Some(Remedy::Password) => {
            action.instruction = "check the user and the password".into();
            rerun(action, &[], "")
        }
        None if !needs_cluster => rerun(action, &[], ""),
        _ if has_mysql_target => rerun(action, &["--restart", "--existing-table", "sync"], REPLACES_ROWS),
        _ => rerun(action, &["--restart"], "This writes all rows again."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::spec;

    fn error(fix: impl Into<Action>) -> Diagnostic {
        Diagnostic::new(ErrorCode::NotReplicable, "table t", "a change", "", fix)
    }

    fn advised(fix: impl Into<Action>, standstill: Standstill, is_held: bool) -> Diagnostic {
        let spec = &spec("orders");
        advise(
            error(fix),
            Situation::Job {
                spec,
                standstill,
                is_held,
            },
        )
    }

    #[test]
    fn continuation_depends_on_how_the_job_stopped() {
        for (standstill, is_held, expected) in [
            (Standstill::Retrying, false, "make room"),
            (Standstill::Paused, false, "make room, then run `peer resume orders`"),
            (Standstill::Failed, false, "make room, then run `peer restart orders`"),
            (
                Standstill::Failed,
                true,
                "make room, then run `peer restart orders`, then `peer resume orders`",
            ),
        ] {
            let action = advised("make room", standstill, is_held).fix;
            assert_eq!(action.sentence(), expected);
            assert!(action.unattended_commands().is_empty());
        }
    }

    #[test]
    fn resync_is_one_command_and_warns_of_deletion() {
        for standstill in [Standstill::Paused, Standstill::Failed] {
            let action = advised(Remedy::Resync, standstill, false).fix;
            assert_eq!(action.unattended_commands(), [["resync", "orders", "--yes"]]);
            assert!(action.sentence().contains("deletes"));
        }
    }

    #[test]
    fn failed_job_is_never_said_to_need_nothing() {
        let action = |standstill| advised(Action::nothing("It is retried."), standstill, false).fix.sentence();
        assert_eq!(action(Standstill::Retrying), "No action needed. It is retried.");
        assert_eq!(action(Standstill::Failed), "run `peer restart orders`");
    }

    #[test]
    fn copy_is_not_given_the_commands_of_a_cluster() {
        let remedies = [
            Remedy::Approve,
            Remedy::Password,
            Remedy::Resync,
            Remedy::ResyncTable,
            Remedy::Skip,
        ]
        .map(Action::from);
        for fix in remedies.into_iter().chain([Action::job_command("purge", &[])]) {
            let stop = advised(fix, Standstill::Failed, true);
            let sentence = advise(stop, Situation::Copy { has_mysql_target: true }).fix.sentence();
            assert!(
                sentence.contains("the same command") && !sentence.contains("peer") && !sentence.contains("job"),
                "{sentence}"
            );
        }
    }
}
