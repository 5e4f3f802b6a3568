//! The steps of `peer copy`, and what it prints. Only the result is written to standard output. If the target is `-`, the records
//! are written there instead.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use itertools::Itertools;
use peer_cluster::health::JobPhase;
use peer_mysql::connector::Database;
use peer_mysql::sink::tables::triggers::Trigger;
use peer_mysql::source::binlog::positions::executed_in_every_form;
use peer_mysql::source::session;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::JobSpec;
use peer_replication::job::advice::{Situation, advise};
use peer_replication::objects::{ItemKind, ItemOutcome, UNLISTED};
use peer_replication::verify::{TableResult, Verdict, VerifyReport};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cli::copy::CopyCommand;
use crate::cli::copy::job::{AcceptedJob, JobChoice, start_over};
use crate::cli::copy::objects::ObjectCopier;
use crate::cli::copy::report::{self, CopyResult};
use crate::cli::copy::scope::CopyScope;
use crate::cli::database_url::UrlKind;
use crate::cli::progress::ProgressDisplay;
use crate::cli::watch;
use crate::commands::ResponseText;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::status::StatusView;
use crate::commands::inspect::verify::{VerifyView, describe_result};
use crate::commands::job::check;
use crate::commands::text::{WIDTH_DEFAULT, duration_ms, plural, wrapped};
use crate::node::embedded::EmbeddedPeer;
use crate::telemetry::terminal;

const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum time for which a source is observed if it was written just before the copy. Without it, a small copy could end between
/// two writes of a running application.
const OBSERVATION: Duration = Duration::from_millis(1100);

/// The two ends of a copy.
pub(super) struct CopyEnds {
    pub source: Database,
    /// `None` unless the target is a MySQL server.
    pub target: Option<Database>,
    pub kind: UrlKind,
    /// What is copied, for messages: the name of the schema, or the server.
    pub subject: String,
}

pub(super) struct CopyRun<'a> {
    peer: &'a EmbeddedPeer,
    flags: &'a CopyCommand,
    ends: CopyEnds,
    scope: CopyScope,
    result: CopyResult,
    is_json: bool,
    progress: ProgressDisplay,
    began: Instant,
    /// The triggers that an earlier run has created. They would fire for the copied rows, so they are dropped and created again.
    copied_triggers: Vec<Trigger>,
    /// Whether the target may have changed.
    has_begun: bool,
}

impl<'a> CopyRun<'a> {
    pub(super) fn new(peer: &'a EmbeddedPeer, flags: &'a CopyCommand, ends: CopyEnds, scope: CopyScope, is_json: bool) -> Self {
        Self {
            peer,
            flags,
            ends,
            scope,
            result: CopyResult::default(),
            is_json,
            progress: ProgressDisplay::new(),
            began: Instant::now(),
            copied_triggers: Vec::new(),
            has_begun: false,
        }
    }

    /// Runs the copy. `choice` is `None` if there is no table to copy.
    pub(super) async fn copy(&mut self, choice: Option<JobChoice>) -> Result<(), CommandError> {
        let job = match choice {
            Some(choice) => Some(self.accept(choice).await?),
            None => None,
        };
        self.announce();
        if self.flags.dry_run {
            let inventory = &self.scope.inventory;
            let text = format!("{}Nothing was copied, because of --dry-run.", report::plan_text(inventory));
            self.print(&text, &json!({ "binlog": self.result.uses_binlog, "inventory": inventory }));
            return match self.scope.missing_privileges.clone() {
                _ if inventory.has_failed() => Err(self.failure()),
                Some(missing) => Err(CommandError::failed(missing.fault)),
                None => Ok(()),
            };
        }
        self.has_begun = true;
        let triggers = std::mem::take(&mut self.copied_triggers);
        if let Some(mut objects) = self.objects().await? {
            objects.drop_triggers(&triggers).await.map_err(CommandError::failed)?;
            objects.create_schemas().await.map_err(CommandError::failed)?;
            objects.close().await;
        }
        if let Some(job) = &job {
            job.submit(self.peer).await?;
            self.copy_tables(job).await?;
        }
        let spec = job.as_ref().map(|job| &job.spec);
        if self.ends.target.is_some() {
            self.finish(spec).await?;
        } else {
            let text = format!(
                "{} is copied. The records were not compared with the source.",
                self.ends.subject
            );
            self.print(&text, &json!({ "binlog": self.result.uses_binlog }));
            if self.scope.inventory.has_failed() {
                return Err(self.failure());
            }
        }
        match spec {
            Some(spec) if self.flags.follow => {
                self.print_message("Following changes until Ctrl-C.");
                self.watch(spec, std::future::pending(), |_| false)
                    .await
                    .map(drop::<Option<Infallible>>)
            }
            Some(spec) => self.peer.forget_progress(spec).await,
            None => Ok(()),
        }
    }

    /// Checks the job, and prints its warnings.
    async fn accept(&mut self, mut choice: JobChoice) -> Result<AcceptedJob, CommandError> {
        let may_replace = choice.earlier.is_some() || self.flags.existing_table.is_some();
        if may_replace && let Some(mut objects) = self.objects().await? {
            let triggers = objects.copied_triggers().await.map_err(CommandError::failed)?;
            objects.close().await;
            choice.ignores_triggers = !triggers.is_empty();
            self.copied_triggers = triggers;
        }
        let missing = self.scope.missing_privileges.as_ref();
        let is_covered = |code| missing.is_some_and(|missing| missing.covered_checks.contains(&code));
        let mut job = choice.accept(self.peer, self.flags).await.map_err(|mut refusal| {
            refusal.faults.0.retain(|fault| !is_covered(fault.code));
            refusal.faults.0.extend(missing.map(|missing| missing.fault.clone()));
            refusal
        })?;
        job.warnings.retain(|check| !is_covered(check.finding.code));
        self.result.uses_binlog = !job.spec.source.endpoint.ignores_binlog;
        check::lines(&job.warnings, WIDTH_DEFAULT)
            .lines()
            .for_each(|line| self.progress.println(line));
        job.notes.iter().for_each(|note| self.print_message(note));
        Ok(job)
    }

    /// Prints what the user should know before the target is changed.
    fn announce(&mut self) {
        for sentence in self.scope.inventory.details(ItemOutcome::Failed) {
            self.print_message(&sentence);
        }
        // A dry run reports required privileges as its error instead.
        if let Some(missing) = self
            .scope
            .missing_privileges
            .take_if(|missing| !(self.flags.dry_run && missing.are_required))
        {
            self.progress.println(&missing.fault.to_string());
        }
        let scripts = &self.scope.account_scripts;
        if !scripts.is_empty() {
            self.print_message("These accounts are to be created (password hashes are not shown):");
        }
        for script in scripts {
            self.progress.println(script);
        }
    }

    /// Waits until the tables are copied, and compares them unless the source is found to be written.
    async fn copy_tables(&mut self, job: &AcceptedJob) -> Result<(), CommandError> {
        let peer = self.peer;
        let spec = &job.spec;
        // The comparison can begin with the copy only if no schema change has to be replicated.
        let is_compared = self.ends.target.is_some();
        let mut comparison = None;
        if is_compared && self.result.uses_binlog && !job.is_resumed && !self.flags.follow {
            self.watch(spec, peer.await_copy(spec, usize::MAX), |_| false).await?;
            comparison = Some(peer.compare(spec));
            self.watch(spec, peer.await_copy(spec, 0), |_| false).await?;
        } else {
            let is_current = |status: &StatusView| status.state == JobPhase::Done || status.health.caught_up;
            self.watch(spec, std::future::pending::<()>(), is_current).await?;
        }
        let tables = plural(self.scope.tables().count() as u64, "table");
        self.print_message(&format!(
            "Copied {tables} ({}).",
            duration_ms(self.began.elapsed().as_millis() as u64)
        ));
        if !is_compared {
            return Ok(());
        }
        if self.scope.was_written_recently && !self.flags.follow {
            sleep_until(self.began + OBSERVATION).await;
        }
        if self.result.uses_binlog && !self.flags.follow && self.has_replicated_writes(spec).await? {
            self.result.is_source_written = true;
            return Ok(());
        }
        let comparing = comparison.unwrap_or_else(|| peer.compare(spec));
        let report = self
            .watch(spec, comparing, |_| false)
            .await?
            .expect("only the comparison ends the wait");
        self.record_comparison(report.map_err(CommandError::failed)?);
        Ok(())
    }

    fn record_comparison(&mut self, report: VerifyReport) {
        let results: HashMap<&str, &TableResult> = report.tables.iter().map(|result| (result.source.as_str(), result)).collect();
        for item in self.scope.inventory.pending(ItemKind::Table) {
            let outcome = match results.get(format!("{}.{}", item.schema, item.name).as_str()) {
                Some(result) if Verdict::of_table(result, &report.order) == Verdict::Equal => Ok(String::new()),
                Some(result) => Err(describe_result(result, &report.order)),
                None => Err("it was not compared".to_owned()),
            };
            self.scope.inventory.record(&item, outcome);
        }
        if Verdict::of_report(&report) != Verdict::Equal {
            let mut differing = report.clone();
            differing
                .tables
                .retain(|result| Verdict::of_table(result, &report.order) != Verdict::Equal);
            let view = VerifyView::new(self.ends.subject.clone(), Some(differing));
            view.text(WIDTH_DEFAULT)
                .lines()
                .skip(1)
                .dedup()
                .for_each(|line| self.progress.println(line));
        }
        self.result.comparison = Some(report);
    }

    /// Catches up with the source, and returns whether it has changed a table of the copy since this run began.
    async fn has_replicated_writes(&mut self, spec: &JobSpec) -> Result<bool, CommandError> {
        let mut source = session::connect(&self.ends.source).await.map_err(CommandError::failed)?;
        let executed = executed_in_every_form(&mut source).await.map_err(CommandError::failed)?;
        source.close().await;
        if executed == self.scope.executed {
            return Ok(false);
        }
        let applying = self.peer.last_change_up_to(spec, executed);
        let last = self
            .watch(spec, applying, |_| false)
            .await?
            .expect("only the job's progress ends the wait");
        Ok(last?.is_some_and(|gtid| !self.scope.executed.contains(&gtid)))
    }

    async fn is_source_written(&mut self, spec: Option<&JobSpec>) -> Result<bool, CommandError> {
        let mut source = session::connect(&self.ends.source).await.map_err(CommandError::failed)?;
        let has_changed = self.scope.has_changed(&mut source).await.map_err(CommandError::failed)?;
        source.close().await;
        match spec.filter(|_| self.result.uses_binlog && !has_changed) {
            Some(spec) => self.has_replicated_writes(spec).await,
            None => Ok(has_changed),
        }
    }

    /// Copies everything other than tables, and prints the result. With `--follow`, only a table that differs is an error.
    async fn finish(&mut self, spec: Option<&JobSpec>) -> Result<(), CommandError> {
        use ItemKind::{Event, Function, Procedure, View};
        let is_following = self.flags.follow;
        let are_tables_equal = !self.result.is_source_written && !self.has_failed(ItemKind::Table);
        if are_tables_equal && let Some(mut objects) = self.objects().await? {
            let kinds: &[ItemKind] = if is_following {
                &[Function, Procedure, View]
            } else {
                &[Function, Procedure, View, Event]
            };
            objects
                .copy_accounts_and_programs(kinds)
                .await
                .map_err(CommandError::failed)?;
            let only_on_target = objects.only_on_target().await.map_err(CommandError::failed)?;
            objects.close().await;
            self.result.only_on_target = only_on_target;
        }
        if !is_following && !self.result.is_source_written {
            self.result.is_source_written = self.is_source_written(spec).await?;
        }
        if are_tables_equal && !is_following && !self.result.is_source_written {
            // Stop the job before any triggers are created, so that they do not fire for replicated rows.
            if let Some(spec) = spec {
                self.peer.stop_job(spec).await?;
            }
            self.copy_final_objects().await?;
        }
        if !is_following {
            self.scope.inventory.close(if self.result.is_source_written {
                "the source is still being written"
            } else {
                "left for a run in which all tables are equal"
            });
        }
        let inventory = &self.scope.inventory;
        for sentence in [ItemOutcome::Verified, ItemOutcome::Failed]
            .into_iter()
            .flat_map(|outcome| inventory.details(outcome))
        {
            self.print_message(&sentence);
        }
        let mut text = self.result.text(inventory, &self.ends.subject);
        let mut json = self.result.json(inventory);
        if is_following && are_tables_equal {
            text +=
                "\nThe tables showed no difference. Triggers, events and counters are copied by a final run without --follow.";
            json["equal"] = false.into();
        }
        self.print(&text, &json);
        if self.result.is_equal(inventory) || is_following && are_tables_equal {
            Ok(())
        } else {
            Err(self.failure())
        }
    }

    async fn copy_final_objects(&mut self) -> Result<(), CommandError> {
        use ItemKind::{Counter, Sequence, Trigger};
        let is_due = self
            .scope
            .inventory
            .with_outcome(ItemOutcome::Pending)
            .any(|item| [Counter, Sequence, Trigger].contains(&item.name.kind));
        if is_due && let Some(mut objects) = self.objects().await? {
            objects.copy_counters().await.map_err(CommandError::failed)?;
            objects.copy_triggers().await.map_err(CommandError::failed)?;
            objects.close().await;
        }
        Ok(())
    }

    fn situation(&self) -> Situation<'static> {
        Situation::Copy {
            has_mysql_target: self.ends.kind == UrlKind::Mysql,
        }
    }

    fn has_failed(&self, kind: ItemKind) -> bool {
        let mut failed = self.scope.inventory.with_outcome(ItemOutcome::Failed);
        failed.any(|item| item.name.kind == kind)
    }

    /// Returns why the copy is incomplete, and what to do.
    fn failure(&self) -> CommandError {
        let (found, fix) = if self.result.is_source_written {
            let next = if self.result.uses_binlog {
                Action::rerun(&[])
            } else {
                start_over()
            };
            (
                "the source is still being written, so the target lacks its latest changes".to_owned(),
                Action::manual("stop the writes on the source").then(next),
            )
        } else if self.has_failed(ItemKind::Table) {
            let fix = match self.flags.existing_table.as_deref() {
                // These keep the target's definitions, which may be what differs.
                Some("sync" | "truncate") => Action::rerun(&["--restart", "--existing-table", "drop"])
                    .note("This drops the target's tables, and copies them again."),
                _ => start_over(),
            };
            (
                "the comparison could not confirm that the tables are identical".to_owned(),
                fix,
            )
        } else {
            let failed: Vec<_> = self.scope.inventory.with_outcome(ItemOutcome::Failed).collect();
            let excludable = failed.iter().filter(|item| item.name.schema != UNLISTED);
            let alternative = match excludable.min_by_key(|item| item.name.kind == ItemKind::Trigger) {
                Some(item) => format!("leave items out, as with --exclude '{}'", item.name.pattern()),
                None => "name each schema with --include".to_owned(),
            };
            (
                format!("{} could not be verified", plural(failed.len() as u64, "item")),
                Action::manual("correct the causes above")
                    .then(Action::rerun(&[]))
                    .note(format!("If you cannot, {alternative}.")),
            )
        };
        let mut error = CommandError::failed(Diagnostic::new(
            ErrorCode::CopyFailed,
            "the copy is incomplete",
            found,
            "",
            fix,
        ));
        if let Some(missing) = &self.scope.missing_privileges {
            error.faults.push(missing.fault.clone());
        }
        error
    }

    /// Finishes the output and tells the user how to continue. `outcome` is `None` if a signal interrupted the copy.
    pub(super) fn end(self, outcome: Option<Result<(), CommandError>>) -> Result<u8, CommandError> {
        let situation = self.situation();
        self.progress.finish();
        let next = match self.ends.kind {
            _ if !self.has_begun => "Nothing was changed.",
            UrlKind::Stdout => "The output ends here; a new run starts from the beginning.",
            UrlKind::Mysql if self.flags.follow => {
                "Run the same command to continue, or run it without --follow to finish the copy."
            }
            UrlKind::Mysql | UrlKind::Kafka => "Run the same command to continue.",
        };
        match outcome {
            Some(Ok(())) => Ok(0),
            Some(Err(mut error)) => {
                error.faults = error.faults.map(as_copy_failure);
                if self.has_begun {
                    error.faults = error.faults.map(|fault| match fault.code {
                        ErrorCode::CopyFailed => fault,
                        _ => advise(fault, situation).with_detail("the copy is incomplete"),
                    });
                }
                Err(error)
            }
            None => {
                terminal::eprint_line(&format!("Interrupted. {next}"));
                Ok(CommandErrorKind::Interrupted.exit_code())
            }
        }
    }

    /// Returns `None` unless the target is a MySQL server.
    async fn objects(&mut self) -> Result<Option<ObjectCopier<'_>>, CommandError> {
        let Some(target) = &self.ends.target else { return Ok(None) };
        let connecting = ObjectCopier::connect(&self.ends.source, target, &mut self.scope);
        connecting.await.map(Some).map_err(CommandError::failed)
    }

    /// Shows the job's progress until `event` returns its value, or until `is_reached` returns true.
    ///
    /// # Errors
    /// The job has failed or paused.
    async fn watch<T>(
        &mut self,
        spec: &JobSpec,
        event: impl Future<Output = T>,
        is_reached: impl Fn(&StatusView) -> bool,
    ) -> Result<Option<T>, CommandError> {
        let mut event = std::pin::pin!(event);
        let mut reported = None;
        loop {
            tokio::select! {
                biased;
                value = &mut event => return Ok(Some(value)),
                () = sleep(STATUS_INTERVAL) => {}
            }
            let mut status = self.peer.status(spec).await?;
            if is_reached(&status) {
                return Ok(None);
            }
            status.name.clone_from(&self.ends.subject);
            let is_running = status.state != JobPhase::Done;
            if let Some(stale) = status
                .problem
                .take_if(|problem| problem.code == Some(ErrorCode::KafkaStaleTable))
            {
                return Err(CommandError::failed(stale_topics_failure(stale.detail)));
            }
            if matches!(status.state, JobPhase::Paused | JobPhase::Held | JobPhase::Failed) {
                return Err(CommandError::failed(watch::stall_faults(&status)));
            }
            if let Some(error) = status
                .errors
                .first()
                .filter(|error| is_running && reported.replace(error.code()) != Some(error.code()))
            {
                let error = advise(error.diagnostics.primary().clone(), self.situation());
                self.print_message(&format!("Retrying after {} {}", error.code, error.one_line()));
            }
            match self
                .peer
                .running_comparison(spec)
                .filter(|_| status.state != JobPhase::Copying)
            {
                None if is_running => self.progress.show(&status),
                None => {}
                report => self.progress.show_step(&VerifyView::new(status.name, report).progress()),
            }
        }
    }

    fn print_message(&self, text: &str) {
        self.progress
            .println(&wrapped(text, usize::from(WIDTH_DEFAULT) - 2).join("\n  "));
    }

    fn print(&self, text: &str, result: &serde_json::Value) {
        let text = if self.is_json { result.to_string() } else { text.to_owned() };
        match self.ends.kind {
            UrlKind::Stdout => self.progress.println(&text),
            UrlKind::Mysql | UrlKind::Kafka => self.progress.suspend(|| terminal::print_line(&text)),
        }
    }
}

/// A stale topic waits for `peer resync`, which a copy does not have.
fn stale_topics_failure(detail: Redactable) -> Diagnostic {
    let fix = Action::manual("copy to another topic prefix");
    Diagnostic::new(ErrorCode::CopyFailed, "the topics differ from the source", detail, "", fix)
}

/// Replaces the errors of the cluster commands that a copy runs internally, because their fixes need a cluster.
fn as_copy_failure(fault: Diagnostic) -> Diagnostic {
    if !matches!(fault.code, ErrorCode::TargetCommandFailed | ErrorCode::VerifyUnavailable) {
        return fault;
    }
    let fix = Action::manual("check that both servers are reachable").then(Action::rerun(&[]));
    Diagnostic::new(ErrorCode::CopyFailed, "the copy is incomplete", fault.found, "", fix)
}
