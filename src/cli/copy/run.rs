//! The steps of `peer copy`, and what it prints. Only the result is written to standard output. If the target is `-`, the records
//! are written there instead.

use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cli::copy::CopyCommand;
use crate::cli::database_url::UrlKind;
use crate::cli::init::NewJob;
use crate::cli::poll::poll;
use crate::cli::progress::ProgressDisplay;
use crate::cli::watch;
use crate::commands::arguments::JobText;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::status::{Status, StatusView};
use crate::commands::inspect::verify::{Verify, VerifyView};
use crate::commands::job::check;
use crate::commands::job::holds::Stop;
use crate::commands::job::submit::Submit;
use crate::commands::text::{WIDTH_DEFAULT, duration_ms, plural, wrapped};
use crate::commands::{Command, CommandResponse, ResponseText};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::health::summary::JobPhase;
use crate::core::job::spec::JobSpec;
use crate::core::verify::report::VerifyReport;
use crate::mysql::program_copy::{CopiedPrograms, SchemaOnServer, columns_checksum, copy_programs};
use crate::node::embedded::EmbeddedPeer;
use crate::telemetry::terminal;

const POLL: Duration = Duration::from_millis(200);
/// How long to wait before checking whether the source is still being written to. It is longer than the source's heartbeat
/// interval, so by then the job knows about all earlier commits.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(1500);

pub(super) struct CopyRun<'a> {
    peer: &'a EmbeddedPeer,
    flags: &'a CopyCommand,
    is_json: bool,
    progress: ProgressDisplay,
    /// Whether the job was accepted. If it was, the target may have changed.
    has_begun: bool,
}

impl<'a> CopyRun<'a> {
    pub(super) fn new(peer: &'a EmbeddedPeer, flags: &'a CopyCommand, is_json: bool) -> Self {
        Self {
            peer,
            flags,
            is_json,
            progress: ProgressDisplay::new(),
            has_begun: false,
        }
    }

    /// Runs the copy, and returns the exit code. It uses the job `logged`, which reads the binary log. If that is not possible,
    /// it falls back to `unlogged`, which does not need the log.
    pub(super) async fn copy(&mut self, logged: &NewJob<'_>, unlogged: &NewJob<'_>) -> Result<u8, CommandError> {
        let began = Instant::now();
        let spec = self.submit(logged.spec()?, unlogged.spec()?).await?;
        self.has_begun = true;
        let StatusView { copy, totals, .. } = self.watch(&spec, logged.schema(), is_current).await?;
        // A job that has ended reports no counts.
        let counts = copy
            .rows
            .zip(copy.tables)
            .map(|(rows, tables)| format!("{} in {}", plural(rows, "row"), plural(tables, "table")));
        self.print_message(&format!(
            "Copied {} ({}).",
            counts.as_deref().unwrap_or("all tables"),
            duration_ms(began.elapsed().as_millis() as u64)
        ));
        let mut result = json!({ "binlog": !spec.source.endpoint.ignores_binlog });
        let mut verdict = format!(
            "{} is copied. The records were not compared with the source.",
            logged.schema()
        );
        let mut is_still_written = false;
        if spec.sink.as_mysql().is_some() {
            let source = SchemaOnServer {
                database: &spec.source.endpoint,
                schema: logged.schema(),
            };
            let columns = || async move {
                columns_checksum(source)
                    .await
                    .map_err(|error| CommandError::failed(error.fault()))
            };
            let columns_before = columns().await?;
            let comparison = self.compare(&spec, logged.schema()).await?;
            let is_equal = comparison.report.as_ref().is_some_and(VerifyReport::proves_equal) && comparison.refusal().is_none();
            (result["equal"], result["comparison"]) = (is_equal.into(), json!(comparison.report));
            if !is_equal {
                self.print(logged.target.kind, comparison.text(WIDTH_DEFAULT).trim_end(), &result);
                return Err(not_equal(&spec));
            }
            verdict = format!(
                "{} is equal on both sides: {} compared.",
                logged.schema(),
                plural(comparison.report.as_ref().map_or(0, VerifyReport::rows), "row")
            );
            if !self.flags.follow && !spec.source.endpoint.ignores_binlog {
                sleep(HEARTBEAT_WAIT).await;
                is_still_written = self.watch(&spec, logged.schema(), is_current).await?.totals.rows != totals.rows
                    || columns().await? != columns_before;
                result["source_still_written"] = is_still_written.into();
            }
            if is_still_written {
                verdict = format!(
                    "{} is copied and showed no difference. However, the source is still being written to, and later changes are \
                     not copied. To copy those changes, drop the target's triggers and run the command again.",
                    logged.schema()
                );
            }
            let programs = self.copy_programs(&spec, logged).await?;
            if !programs.skipped.is_empty() {
                verdict.push_str(" See above for the objects that were not created.");
            }
            if !programs.only_on_target.is_empty() {
                verdict.push_str(&format!(" Only the target has: {}.", programs.only_on_target.join(", ")));
            }
            result["objects"] = json!(programs);
        }
        if !self.flags.follow && !is_still_written {
            self.peer
                .run(Command::Stop(Stop {
                    job: spec.name.clone(),
                    ..Stop::default()
                }))
                .await?;
            self.peer.forget_progress(&spec).await?;
        }
        self.print(logged.target.kind, &verdict, &result);
        if self.flags.follow {
            self.print_message("Following changes until Ctrl-C.");
            self.watch(&spec, logged.schema(), |_| false).await?;
        }
        Ok(0)
    }

    /// Finishes the output and tells the user how to continue. `outcome` is `None` if a signal interrupted the copy.
    pub(super) fn end(self, outcome: Option<Result<u8, CommandError>>, target: UrlKind) -> Result<u8, CommandError> {
        self.progress.finish();
        let next = match target {
            _ if !self.has_begun => "Nothing was changed.",
            UrlKind::Stdout => "The output ends here; a new run starts from the beginning.",
            UrlKind::Mysql if self.flags.follow => {
                "Run the same command to continue, or run it without --follow to finish the copy."
            }
            UrlKind::Mysql | UrlKind::Kafka => "Run the same command to continue.",
        };
        match outcome {
            Some(outcome) => outcome.map_err(|mut error| {
                if self.has_begun && error.faults.0.iter().all(|fault| fault.code != ErrorCode::CopyFailed) {
                    let fix = "correct the cause, then run the same command to continue; to start over, add --restart \
                        --existing-table drop";
                    error.faults.push(Fault::new(
                        ErrorCode::CopyFailed,
                        "the copy is incomplete",
                        "",
                        "",
                        if target == UrlKind::Mysql { fix } else { next },
                    ));
                }
                error
            }),
            None => {
                terminal::eprint_line(&format!("Interrupted. {next}"));
                Ok(CommandErrorKind::Interrupted.exit_code())
            }
        }
    }

    /// Submits `logged`, falling back to `unlogged`, and returns the job that was accepted. An interrupted copy resumes with the
    /// same job that it started with.
    async fn submit(&self, logged: JobSpec, unlogged: JobSpec) -> Result<JobSpec, CommandError> {
        for spec in [&logged, &unlogged] {
            if !self.peer.has_progress(spec).await {
                continue;
            }
            if self.flags.restart {
                self.peer.discard_earlier_run(spec).await?;
                continue;
            }
            if self.flags.follow && spec.source.endpoint.ignores_binlog {
                return Err(CommandError::usage(
                    "--follow",
                    "the interrupted copy was started without using the binary log",
                    "",
                    "finish the copy without --follow, or add --restart",
                ));
            }
            self.print_message("Resuming the copy that an earlier run began.");
            return self.submit_job(spec.clone(), true).await;
        }
        let refusal = match self.submit_job(logged, false).await {
            Err(refusal) if refusal.kind == CommandErrorKind::Invalid && !self.flags.follow => refusal,
            outcome => return outcome,
        };
        let spec = self.submit_job(unlogged, false).await?;
        let cause = refusal
            .faults
            .0
            .first()
            .map(|fault| format!(" ({}: {})", fault.object, fault.found))
            .unwrap_or_default();
        let effect = match spec.sink.as_mysql() {
            Some(_) => "The comparison at the end shows whether the copy is exact.",
            None => "Otherwise, changes made during the copy may be missing, and this is not detected.",
        };
        self.print_message(&format!(
            "The binary log cannot be used{cause}, so the copy is exact only if the source is not being written. {effect}"
        ));
        Ok(spec)
    }

    async fn submit_job(&self, spec: JobSpec, adopt: bool) -> Result<JobSpec, CommandError> {
        let submit = Submit {
            file: JobText::from_spec(spec.clone()),
            adopt,
            ..Submit::default()
        };
        let CommandResponse::Submit(mut submitted) = self.peer.run(Command::Submit(submit)).await.map_err(with_flags)? else {
            unreachable!("a command has its own answer")
        };
        if let Some(unreached) = submitted
            .warnings
            .iter()
            .find(|check| check.finding.id == ErrorCode::TargetReachability)
        {
            return Err(CommandError::failed(Fault {
                fix: "check the URL of the target".into(),
                expected: String::new(),
                ..unreached.finding.fault()
            }));
        }
        let is_irrelevant = |code| match code {
            ErrorCode::CascadesToKafka => !self.flags.follow,
            ErrorCode::LockTablesPrivilege => spec.source.endpoint.ignores_binlog,
            // These findings matter only for a job in a cluster, or are handled by `peer copy` itself.
            ErrorCode::SourceTriggersAndEvents | ErrorCode::BinlogRetention | ErrorCode::ClockSkew => true,
            _ => false,
        };
        submitted.warnings.retain(|check| !is_irrelevant(check.finding.id));
        check::lines(&submitted.warnings, WIDTH_DEFAULT)
            .lines()
            .for_each(|line| self.progress.println(line));
        Ok(spec)
    }

    /// Shows the job's progress until `is_reached` returns true.
    async fn watch(
        &mut self,
        spec: &JobSpec,
        schema: &str,
        is_reached: impl Fn(&StatusView) -> bool,
    ) -> Result<StatusView, CommandError> {
        let mut reported = None;
        poll(POLL, Duration::ZERO, async || {
            let CommandResponse::Status(mut status) = self.peer.run(Command::Status(Status { job: spec.name.clone() })).await?
            else {
                unreachable!("a command has its own answer")
            };
            if is_reached(&status) {
                return Ok(ControlFlow::Break(status));
            }
            schema.clone_into(&mut status.name);
            if matches!(status.state, JobPhase::Paused | JobPhase::Held | JobPhase::Failed) {
                return Err(with_flags(CommandError::failed(watch::stall_faults(&status))));
            }
            if let Some(error) = status
                .errors
                .first()
                .filter(|error| reported.replace(error.code) != Some(error.code))
            {
                self.print_message(&format!("Retrying after {} {}", error.code, error.text));
            }
            self.progress.show(&status);
            Ok(ControlFlow::Continue(()))
        })
        .await
    }

    async fn compare(&mut self, spec: &JobSpec, schema: &str) -> Result<VerifyView, CommandError> {
        let start = Verify {
            job: spec.name.clone(),
            sample: 1,
            ..Verify::default()
        };
        let mut next = start.clone();
        poll(POLL, Duration::ZERO, async || {
            let CommandResponse::Verify(mut view) = self.peer.run(Command::Verify(next.clone())).await? else {
                unreachable!("a command has its own answer")
            };
            schema.clone_into(&mut view.name);
            if !view.is_running() {
                return Ok(ControlFlow::Break(view));
            }
            self.progress.show_step(&view.progress());
            next = start.poll_command();
            Ok(ControlFlow::Continue(()))
        })
        .await
    }

    async fn copy_programs(&self, spec: &JobSpec, job: &NewJob<'_>) -> Result<CopiedPrograms, CommandError> {
        if !self.flags.follow {
            // Stop the job before any triggers are created, so that they do not fire for replicated rows.
            self.peer
                .run(Command::Stop(Stop {
                    job: spec.name.clone(),
                    fence: true,
                    hide: false,
                }))
                .await?;
        }
        let from = SchemaOnServer {
            database: &spec.source.endpoint,
            schema: job.schema(),
        };
        let to = SchemaOnServer {
            database: spec.sink.endpoint(),
            schema: job.target_name(),
        };
        let programs = copy_programs(from, to, self.flags.follow, self.flags.allow_stronger_definers)
            .await
            .map_err(|error| CommandError::failed(error.fault()))?;
        for object in &programs.created {
            self.print_message(&format!("Created {object}."));
        }
        for object in &programs.skipped {
            self.print_message(&format!("Not created: {object}."));
        }
        Ok(programs)
    }

    fn print_message(&self, text: &str) {
        self.progress
            .println(&wrapped(text, usize::from(WIDTH_DEFAULT) - 2).join("\n  "));
    }

    fn print(&self, target: UrlKind, text: &str, result: &serde_json::Value) {
        let text = if self.is_json { result.to_string() } else { text.to_owned() };
        match target {
            UrlKind::Stdout => self.progress.println(&text),
            UrlKind::Mysql | UrlKind::Kafka => self.progress.suspend(|| terminal::print_line(&text)),
        }
    }
}

fn is_current(status: &StatusView) -> bool {
    status.state == JobPhase::Done || status.health.caught_up
}

/// Adds the equivalent command-line flag to a fix that refers to a key of the job file.
fn with_flags(mut error: CommandError) -> CommandError {
    if error.faults.0.iter().any(|fault| fault.code == ErrorCode::TargetTable) {
        let fix = "to send only the rows that differ, add --existing-table sync; to replace the tables on the target, add \
            --existing-table drop; to keep their definitions and replace only the rows, add --existing-table truncate";
        error.faults.push(Fault::new(
            ErrorCode::CopyFailed,
            "the target already has some of the tables",
            "",
            "",
            fix,
        ));
    }
    error
}

fn not_equal(spec: &JobSpec) -> CommandError {
    let cause = if spec.source.endpoint.ignores_binlog {
        "stop the writes on the source"
    } else {
        "correct the differences above and run the command again, or make sure that nothing else writes to the target"
    };
    let fix = format!("{cause} and run it with --restart --existing-table sync");
    CommandError::failed(Fault::new(
        ErrorCode::CopyFailed,
        "comparison",
        "the comparison could not confirm that source and target are identical, so no views or stored programs were created",
        "",
        fix,
    ))
}
