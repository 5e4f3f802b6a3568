//! Chooses the job that copies the tables: a new one or that of an earlier run, and with or without the binary log.

use std::collections::HashSet;

use peer_mysql::error::Error;
use peer_mysql::meta::meta_schema::TARGET_NAME;
use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_replication::check::CheckLine;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::JobSpec;
use peer_replication::job::advice::{REPLACES_ROWS, Situation, advise};
use peer_replication::scope::META_SCHEMA_DEFAULT;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::cli::copy::CopyCommand;
use crate::cli::copy::scope::CopyScope;
use crate::commands::Command;
use crate::commands::arguments::JobText;
use crate::commands::error::CommandError;
use crate::commands::job::submit::Submit;
use crate::node::embedded::EmbeddedPeer;

/// Ends the name of a job that does not use the binary log.
pub(super) const UNLOGGED_SUFFIX: &str = "-unlogged";

pub(super) fn start_over() -> Action {
    Action::rerun(&["--restart", "--existing-table", "sync"]).note(REPLACES_ROWS)
}

/// An unfinished run that has copied some of the same tables. It may have had other options, or another name for the source.
#[derive(Debug)]
pub(super) struct EarlierRun {
    /// The name of its job, without `UNLOGGED_SUFFIX`.
    pub name: String,
    /// Whether some of its tables were dropped on the target, so that it cannot resume.
    lacks_tables: bool,
    /// Whether the target still has any of its tables.
    has_tables: bool,
}

impl EarlierRun {
    pub(super) async fn find(target: &mut Session, scope: &CopyScope) -> Result<Option<Self>, Error> {
        let sql = format!(
            "SELECT job, {TARGET_NAME} FROM {} WHERE job REGEXP '^copy-[0-9a-f]{{16}}({UNLOGGED_SUFFIX})?$' ORDER BY job",
            quote::qualified(META_SCHEMA_DEFAULT, "table_definition")
        );
        let recorded: Vec<(String, String)> = match target.rows(sql).await {
            Err(error) if error.is_connection_gone() => return Err(error),
            // The target has no meta schema, or the job's check reports the problem.
            rows => rows.unwrap_or_default(),
        };
        let names = scope
            .tables()
            .map(|table| scope.target_table(&table.name.schema, &table.name.table));
        let tables: Vec<TableName> = names.collect();
        let in_scope: HashSet<String> = tables.iter().map(ToString::to_string).collect();
        let Some((job, _)) = recorded.iter().find(|(_, table)| in_scope.contains(table)) else {
            return Ok(None);
        };
        let own: HashSet<&String> = recorded
            .iter()
            .filter(|(other, _)| other == job)
            .map(|(_, table)| table)
            .collect();
        let existing = inspect::collations(target, &tables).await?;
        let own: Vec<_> = tables.iter().filter(|table| own.contains(&table.to_string())).collect();
        Ok(Some(Self {
            name: job.trim_end_matches(UNLOGGED_SUFFIX).to_owned(),
            lacks_tables: !own.iter().all(|table| existing.contains_key(table)),
            has_tables: own.iter().any(|table| existing.contains_key(table)),
        }))
    }
}

pub(super) struct JobChoice {
    /// Reads the binary log, so that the source may be written during the copy.
    pub logged: JobSpec,
    /// The fallback if the binary log cannot be used.
    pub unlogged: JobSpec,
    pub earlier: Option<EarlierRun>,
    /// Whether the target's triggers will be dropped before the job starts.
    pub ignores_triggers: bool,
}

/// A job that has passed its checks.
pub(super) struct AcceptedJob {
    pub spec: JobSpec,
    pub is_resumed: bool,
    pub warnings: Vec<CheckLine>,
    /// Sentences for the user.
    pub notes: Vec<String>,
}

impl JobChoice {
    /// Checks the servers, and returns the job to run. An interrupted copy resumes with the job that it started with.
    pub(super) async fn accept(self, peer: &EmbeddedPeer, flags: &CopyCommand) -> Result<AcceptedJob, CommandError> {
        let lacks_tables = self.earlier.as_ref().is_some_and(|earlier| earlier.lacks_tables);
        if lacks_tables && flags.existing_table.is_none() && self.earlier.as_ref().is_some_and(|earlier| earlier.has_tables) {
            let found = "some of its tables were dropped on the target, and others may be in use";
            return Err(CommandError::failed(Diagnostic::new(
                ErrorCode::CopyFailed,
                "an earlier run cannot be resumed",
                found,
                "",
                start_over(),
            )));
        }
        let mut notes = Vec::new();
        for spec in [&self.logged, &self.unlogged] {
            if !peer.has_progress(spec).await {
                continue;
            }
            if (flags.restart || lacks_tables) && !flags.dry_run {
                peer.discard_earlier_run(spec).await?;
                notes.push("The progress of an earlier run is discarded.".to_owned());
                continue;
            }
            if flags.restart || lacks_tables {
                notes.push("A real run would discard the progress of an earlier run.".to_owned());
                return self.check(peer, flags, spec, true, notes).await;
            }
            if flags.follow && spec.source.endpoint.ignores_binlog {
                return Err(CommandError::usage(
                    "--follow",
                    "the interrupted copy was started without using the binary log",
                    "",
                    "finish the copy without --follow, or add --restart",
                ));
            }
            notes.push("Resuming the copy that an earlier run began.".to_owned());
            return self.check(peer, flags, spec, true, notes).await;
        }
        let refusal = match self.check(peer, flags, &self.logged, false, notes.clone()).await {
            Err(refusal) if !flags.follow => refusal,
            outcome => return outcome,
        };
        let cause = refusal.faults.0.first().map(|fault| format!(" ({})", fault.finding()));
        let effect = match self.unlogged.sink.as_mysql() {
            Some(_) => "The comparison at the end shows whether the copy is exact.",
            None => "Otherwise, changes made during the copy may be missing, and this is not detected.",
        };
        notes.push(format!(
            "The binary log cannot be used{}, so the copy is exact only if the source is not being written. {effect}",
            cause.unwrap_or_default()
        ));
        self.check(peer, flags, &self.unlogged, false, notes).await
    }

    async fn check(
        &self,
        peer: &EmbeddedPeer,
        flags: &CopyCommand,
        spec: &JobSpec,
        is_resumed: bool,
        notes: Vec<String>,
    ) -> Result<AcceptedJob, CommandError> {
        let mut checked = spec.clone();
        if let Some(sink) = checked.sink.as_mysql_mut() {
            sink.drop_triggers |= self.ignores_triggers;
        }
        let checks = peer.check(&checked, is_resumed).await;
        let situation = Situation::Copy {
            has_mysql_target: spec.sink.as_mysql().is_some(),
        };
        checks
            .refusals()
            .map(|refusal| advise(refusal, situation))
            .or(())
            .map_err(CommandError::invalid)?;
        let mut warnings = checks.warnings();
        if let Some(unreached) = warnings
            .iter()
            .find(|check| check.finding.code == ErrorCode::TargetReachability)
        {
            return Err(CommandError::failed(Diagnostic {
                fix: "correct the URL of the target".into(),
                expected: String::new(),
                ..unreached.finding.clone()
            }));
        }
        let is_irrelevant = |code| match code {
            ErrorCode::SourceEngine => !flags.follow,
            ErrorCode::TargetTriggers => self.ignores_triggers,
            ErrorCode::LockTablesPrivilege => spec.source.endpoint.ignores_binlog,
            // These findings matter only for a job in a cluster, or are handled by `peer copy` itself.
            ErrorCode::SourcePrograms | ErrorCode::BinlogRetention | ErrorCode::ClockSkew => true,
            _ => false,
        };
        warnings.retain(|check| !is_irrelevant(check.finding.code));
        for check in &mut warnings {
            check.finding = advise(check.finding.clone(), situation);
        }
        Ok(AcceptedJob {
            spec: spec.clone(),
            is_resumed,
            warnings,
            notes,
        })
    }
}

impl AcceptedJob {
    pub(super) async fn submit(&self, peer: &EmbeddedPeer) -> Result<(), CommandError> {
        let submit = Submit {
            file: JobText::from_spec(self.spec.clone()),
            adopt: self.is_resumed,
            no_check: true,
            ..Submit::default()
        };
        peer.run(Command::Submit(submit)).await.map(drop)
    }
}
