//! `peer rejoin`: the steps on the old source, which run with an administrator's login, and the files that they write
//! (docs/algorithms/promotion.md#rejoin).

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use itertools::Itertools;
use peer_cluster::cutover::rejoin_refused;
use peer_mysql::cutover::rejoin::{SavedTransactions, count_prepared_transactions, hand_over_programs, save_transactions};
use peer_mysql::cutover::takeover::{ServerAccess, read_objects};
use peer_replication::check::JobGrants;
use peer_replication::cutover::failback::failback;
use peer_replication::cutover::{CutoverParams, ServerCommand};
use peer_replication::diagnostic::{Action, Diagnostic};
use peer_replication::job::database::format_address;
use peer_replication::job::{JobSpec, StartPoint, Task};
use peer_replication::objects::{ObjectKind, ObjectSet};
use peer_replication::secret::SecretUse;
use peer_replication::stream::TransactionSet;
use peer_replication::verify::{Repair, VerifyReport};
use peer_schema::printable::abbreviated_list;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;

use crate::cli::administrator::{Administrator, StepLog, job_spec};
use crate::cli::approval::Approval;
use crate::cli::client::{Client, PeerFlags};
use crate::cli::resync::export;
use crate::cli::runtime::command_runtime;
use crate::cli::watch;
use crate::commands::error::CommandError;
use crate::commands::inspect::verify::Verify;
use crate::commands::job::rejoin::{Rejoin, RejoinStep, RejoinView};
use crate::commands::job::submit::{SubmitResult, SubmitView};
use crate::commands::text::plural;
use crate::telemetry::terminal;

/// How long the command follows the failback job's resynchronization. The job continues without it.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

struct Return<'a> {
    command: &'a Rejoin,
    spec: &'a JobSpec,
    client: &'a Client,
    runtime: Runtime,
    plan: RejoinView,
    log: StepLog,
    files: Vec<PathBuf>,
    /// Whether the old source is known to allow a switch only while the applications are stopped.
    needs_quiet: bool,
}

pub(super) fn run(command: &Rejoin, peer: &PeerFlags, is_json: bool) -> Result<u8, CommandError> {
    let client = Client::new(peer)?;
    let spec = job_spec(&client, &command.job)?;
    let mut run = Return {
        plan: client.run(&with_step(command, RejoinStep::Plan))?,
        command,
        spec: &spec,
        client: &client,
        runtime: command_runtime()?,
        log: StepLog::new(is_json),
        files: Vec::new(),
        needs_quiet: false,
    };
    let position = match run.plan.rejoined_at.clone() {
        Some(position) => position,
        None => run.save(peer)?,
    };
    let finished = client.run(&with_step(command, RejoinStep::Finish(position)))?;
    let back = &finished.failback;
    run.log.add(format!(
        "The failback job {back} is making the old source equal to the new primary."
    ));
    if is_json {
        let result = serde_json::json!({ "name": finished.name, "failback": back, "files": run.files, "steps": run.log.steps });
        terminal::print_line(&result.to_string());
        return Ok(0);
    }
    let submitted = SubmitView {
        name: back.0.clone(),
        incarnation: finished.failback_incarnation,
        version: 1,
        result: SubmitResult::Unchanged,
        ..SubmitView::default()
    };
    let quiet = if run.needs_quiet { " --wait-for-quiet" } else { "" };
    let switch = format!("peer switch {back}{quiet}");
    watch::follow(&client, &submitted, FOLLOW_TIMEOUT, false, |_| {
        Ok(format!(
            "The old source follows the new primary. To return the applications, run `{switch} --prepare=source` in the other site, and \
             then `{switch} --prepare=target` and `{switch}` here."
        ))
    })
}

fn with_step(command: &Rejoin, step: RejoinStep) -> Rejoin {
    Rejoin {
        step: Some(step),
        ..command.clone()
    }
}

impl Return<'_> {
    /// Saves everything that only the old source has, and returns that server's position.
    fn save(&mut self, peer: &PeerFlags) -> Result<TransactionSet, CommandError> {
        let admin = &self.command.admin;
        Approval::new(self.spec, Task::Source, &self.plan.source).require(peer, admin)?;
        let logging_in = Administrator::log_in(self.spec, Task::Source, &self.plan.source, admin, &self.log);
        let mut source = self.runtime.block_on(logging_in)?;
        let transactions = self.unused_path("transactions.jsonl");
        if transactions != self.path(1, "transactions.jsonl") {
            self.log
                .add("Note: keep the files of the earlier runs too. They may have what this run no longer finds.");
        }
        let draft = export::create_draft(&transactions).map_err(|error| export::unwritable(&transactions, &error))?;
        let ClosedSource {
            objects,
            tables,
            note,
            needs_quiet,
        } = self
            .runtime
            .block_on(close(&mut source, self.spec, &self.plan))
            .map_err(CommandError::failed)?;
        let (host, port) = &self.plan.source;
        self.log.add(format!(
            "Made {} read-only, with all its schemas.",
            format_address(host, *port)
        ));
        self.log.extend(note);
        if !self.spec.source.standbys.is_empty() {
            self.log
                .add("Note: only this server is searched. A former primary that has crashed may have transactions of its own.");
        }
        self.needs_quiet = needs_quiet;
        self.require_no_prepared_transaction(&source)?;
        let saved = self.save_transactions(&source, draft, transactions)?;
        self.save_programs(&objects)?;
        self.runtime.block_on(prepare(&source, self.spec, &objects))?;
        self.log
            .add("Granted the job's account the privileges to write to it, dropped its triggers and disabled its events.");
        self.log.extend(source.allow_secret(peer, &[SecretUse::Write]));
        self.client.run(&with_step(self.command, RejoinStep::Begin))?;
        self.save_rows(&tables)?;
        // An account that `read_only` does not stop may have written in the meantime.
        let mut discarded = std::io::sink();
        let later = save_transactions(source.database(), self.spec, &saved.end, &mut discarded);
        let later = self.runtime.block_on(later).map_err(CommandError::failed)?;
        if later.row_changes + later.table_statements > 0 {
            let fix = Action::manual("stop the client that writes to it").then(Action::rerun(&[]));
            return Err(self.refusal("the old source is still being written to, despite read_only", fix));
        }
        if let Some(gap) = later.gap {
            let found = format!("cannot tell whether the old source was written to in the meantime: {gap}");
            return Err(self.refusal(&found, Action::rerun(&[])));
        }
        Ok(later.end)
    }

    /// No comparison sees the rows of a prepared XA transaction, and its commit would change them after everything was saved.
    fn require_no_prepared_transaction(&self, source: &Administrator<'_>) -> Result<(), CommandError> {
        let counting = count_prepared_transactions(source.database());
        match self.runtime.block_on(counting).map_err(CommandError::failed)? {
            0 => Ok(()),
            count => {
                let fix = Action::manual(format!(
                    "on {}, end each transaction that XA RECOVER lists, with XA COMMIT or XA ROLLBACK",
                    format_address(&self.plan.source.0, self.plan.source.1)
                ));
                let found = format!("it has {}", plural(count, "prepared XA transaction"));
                Err(self.refusal(&found, fix.then(Action::rerun(&[]))))
            }
        }
    }

    fn save_transactions(
        &mut self,
        source: &Administrator<'_>,
        draft: NamedTempFile,
        path: PathBuf,
    ) -> Result<SavedTransactions, CommandError> {
        let mut out = BufWriter::new(draft);
        let saving = save_transactions(source.database(), self.spec, &self.plan.position, &mut out);
        let saved = self.runtime.block_on(saving).map_err(CommandError::failed)?;
        let draft = out.into_inner().map_err(std::io::IntoInnerError::into_error);
        (draft.and_then(|draft| export::publish(draft, &path))).map_err(|error| export::unwritable(&path, &error))?;
        self.log.add(format!(
            "Saved {} that never arrived, with {}, to {}.",
            plural(saved.transactions, "transaction"),
            plural(saved.row_changes, "row change"),
            path.display()
        ));
        if let Some(gap) = &saved.gap {
            self.log.add(format!(
                "Note: that file is incomplete: {gap}. The differing rows are saved too."
            ));
        } else if saved.statements > 0 {
            self.log.add(
                "Note: that file also has statements. If one has altered, renamed or dropped a table, the file may lack that table's \
                 earlier changes.",
            );
        }
        self.files.push(path);
        Ok(saved)
    }

    fn save_programs(&mut self, objects: &ObjectSet) -> Result<(), CommandError> {
        for (item, reason) in &objects.unreadable {
            self.log.add(format!("Note: {item} could not be saved: {reason}."));
        }
        if objects.programs.is_empty() {
            return Ok(());
        }
        let path = self.unused_path("programs.jsonl");
        let write = || {
            let mut draft = export::create_draft(&path)?;
            for program in &objects.programs {
                writeln!(draft, "{}", serde_json::to_string(&program.saved(objects.server))?)?;
            }
            export::publish(draft, &path)
        };
        write().map_err(|error| export::unwritable(&path, &error))?;
        self.log
            .add(format!("Saved its views and stored programs to {}.", path.display()));
        self.files.push(path);
        Ok(())
    }

    /// Saves the old source's version of every row that the failback job would change or delete. Only this finds unlogged writes.
    fn save_rows(&mut self, tables: &[TableName]) -> Result<(), CommandError> {
        let path = self.unused_path("rows.jsonl");
        let verify = Verify {
            job: self.plan.failback.clone(),
            sample: 1,
            repair: Repair::Dry,
            ..Verify::default()
        };
        export::end_abandoned(self.client, &verify)?;
        let report = export::run(self.client, verify, &path)?.report.unwrap_or_default();
        let rows = plural(report.differences(), "differing row");
        self.log.add(format!(
            "Saved {rows} to {}; `target` is the old source's version.",
            path.display()
        ));
        let unread = export::unread_rows(&path).map_err(|error| export::unwritable(&path, &error))?;
        self.files.push(path);
        let unsaved = unsaved_tables(&report, &unread, tables);
        if unsaved.is_empty() {
            let names = tables.iter().map(ToString::to_string);
            let own: Vec<String> = names
                .filter(|name| report.tables.iter().all(|table| table.target != *name))
                .collect();
            if !own.is_empty() {
                self.log.add(format!(
                    "Note: the failback job leaves {} alone. Their rows may refer to rows that it deletes or replaces.",
                    abbreviated_list(&own)
                ));
            }
            return Ok(());
        }
        let names: Vec<String> = unsaved.iter().map(ToString::to_string).collect();
        let found = format!(
            "some rows of {} cannot be compared, so the files may lack or misstate their values",
            abbreviated_list(&names)
        );
        // A table that is only renamed would keep its foreign keys to the job's tables, and theirs to it.
        let tables = unsaved.iter().map(|table| quote::table(table)).join(", ");
        let drop = Action::sql(format!("SET foreign_key_checks = 0; DROP TABLE {tables}"));
        let address = format_address(&self.plan.source.0, self.plan.source.1);
        let fix = Action::manual(format!("on the old source {address}, save these tables, as with mysqldump")).then(drop);
        Err(self.refusal(
            &found,
            fix.then(Action::rerun(&[])).note("The failback job then copies them again."),
        ))
    }

    /// Returns `JOB-name` for the first run, and `JOB-2-name` for the second.
    fn path(&self, run: u32, name: &str) -> PathBuf {
        let directory = self.command.output.as_deref().unwrap_or(Path::new("."));
        match run {
            1 => directory.join(format!("{}-{name}", self.spec.name)),
            _ => directory.join(format!("{}-{run}-{name}", self.spec.name)),
        }
    }

    fn unused_path(&self, name: &str) -> PathBuf {
        let mut paths = (1..u32::MAX).map(|run| self.path(run, name));
        paths.find(|path| path.symlink_metadata().is_err()).unwrap_or_default()
    }

    fn refusal(&self, found: &str, fix: Action) -> CommandError {
        CommandError::failed(rejoin_refused(&self.spec.name, found, fix).with_detail("no row of the old source was changed"))
    }
}

/// Returns the tables of which the old source may have values that are in neither file.
fn unsaved_tables<'a>(report: &VerifyReport, unread: &[String], existing: &'a [TableName]) -> Vec<&'a TableName> {
    let unsaved = report.tables.iter().filter(|table| {
        !table.is_complete() || table.has_extra_columns || table.has_retyped_columns || unread.contains(&table.source)
    });
    unsaved
        .filter_map(|table| existing.iter().find(|name| name.to_string() == table.target))
        .collect()
}

struct ClosedSource {
    objects: ObjectSet,
    tables: Vec<TableName>,
    /// What the operator must know about routines that can write despite `read_only`; `None` if there are none.
    note: Option<String>,
    needs_quiet: bool,
}

/// Closes the old source to applications.
async fn close(source: &mut Administrator<'_>, spec: &JobSpec, plan: &RejoinView) -> Result<ClosedSource, Diagnostic> {
    let job = &plan.job.name;
    let address = format_address(&plan.source.0, plan.source.1);
    // A host name or a proxy is often pointed to the new primary after a promotion.
    let progress = source.run(&ServerCommand::ReadProgress(plan.job.clone())).await?.standby;
    if progress.is_some_and(|state| state.instance == plan.instance) {
        let found = format!("{address} now leads to the new primary");
        let fix = Action::manual("make that address lead to the old source again, on this machine and on the old site's peers");
        return Err(rejoin_refused(job, found, fix.then(Action::rerun(&[]))));
    }
    let (mut objects, _) = read_objects(source, spec.keeps_accounts()).await?;
    objects
        .accounts
        .retain(|account| account.name().user != spec.source.endpoint.user);
    let survey = source
        .run(&ServerCommand::Survey(objects.schemas.keys().cloned().collect()))
        .await?
        .survey;
    if survey.is_replica {
        let found = "the old source is a replica or a secondary, and read_only does not stop replicated writes";
        let fix = if survey.is_group_member {
            format!("make {address} the primary of its group")
        } else {
            format!("run STOP REPLICA and RESET REPLICA ALL on {address}")
        };
        return Err(rejoin_refused(job, found, fix));
    }
    let unreadable = objects
        .unreadable
        .iter()
        .find(|(item, _)| item.kind == ObjectKind::Trigger.into());
    if let Some((trigger, reason)) = unreadable {
        let found = format!("{trigger} cannot be saved: {reason}");
        return Err(rejoin_refused(
            job,
            found,
            format!("save and drop the trigger on {address} yourself"),
        ));
    }
    let has_unfenced_routines = survey.unfenced.iter().any(|object| object.kind != ObjectKind::Event);
    let terms = CutoverParams {
        id: plan.id.clone(),
        events: objects.enabled_events(),
        uses_offline_mode: has_unfenced_routines && survey.has_safe_offline_mode,
        ..CutoverParams::default()
    };
    let note = if terms.uses_offline_mode {
        "Turned on offline_mode, because an administrator's routine could write despite read_only."
    } else {
        "Note: an administrator's routine can still write despite read_only, and the failback job may overwrite such a write before \
         it is saved. Make sure that no application can connect to this server."
    };
    source.run(&ServerCommand::Rejoin(terms)).await?;
    Ok(ClosedSource {
        needs_quiet: survey.limited_flavor.is_some() || has_unfenced_routines && !survey.has_safe_offline_mode,
        objects,
        tables: survey.tables,
        note: has_unfenced_routines.then(|| note.to_owned()),
    })
}

/// Makes the old source a target for the failback job.
async fn prepare(source: &Administrator<'_>, spec: &JobSpec, objects: &ObjectSet) -> Result<(), CommandError> {
    let grants = JobGrants::for_failback(spec).source;
    source
        .grant(&grants.account, &grants.to_apply(&[]).map_err(CommandError::invalid)?)
        .await?;
    let mut session = source.connect().await?;
    let back = failback(spec, StartPoint::Snapshot);
    hand_over_programs(&mut session, &back, objects)
        .await
        .map_err(CommandError::failed)?;
    session.close().await;
    Ok(())
}
