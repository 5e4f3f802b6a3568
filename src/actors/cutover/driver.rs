//! Executes the steps of one cut-over, in the order that `peer_cluster::cutover::machine` prescribes (docs/algorithms/cutover.md).
//!
//! A driver may be dropped at any moment, and a second driver may run concurrently on another peer.

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::cutover::{Cutover, CutoverAbort, CutoverApproval, CutoverPhase, CutoverStep, StepOutcome, switch_refused};
use peer_cluster::job_table::{HoldKind, JobRecord, Register};
use peer_mysql::cutover::takeover::{install_objects, load_objects, restore_tables, retire_job, store_objects};
use peer_replication::cutover::failback::failback_name;
use peer_replication::cutover::restoration::RestorationStage;
use peer_replication::cutover::{ServerCommand, ServerReply};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{JobId, JobName};
use peer_replication::job::document::to_document;
use peer_replication::job::{JobSpec, SinkStatus, StartPoint, Task};
use peer_replication::objects::{InstallReport, InstallStage, ItemOutcome, format_items};
use peer_replication::stream::{PositionForm, TransactionSet};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::actors::cutover::preparation::{ServerPair, compare, require_verified};
use crate::actors::cutover::readiness::{failback_of, format_objects, streaming_status};
use crate::actors::cutover::restoration::require_restorable;
use crate::actors::cutover::standby::keys_in_use;
use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::actors::verify::runs::SINK_TIMEOUT;

/// Interval at which the sink's status is polled. It is short because applications may be blocked from writing during the wait.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Delay before a failed step is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The cut-over blocks writes only once the replication lag is at most this value. Applications cannot write until the target has
/// caught up, so a larger lag would mean a longer outage.
const LAG_MS_MAX: u64 = 1000;
/// If the first comparison of the source and the target took less than this, it is repeated while writes are blocked. The value
/// is half of the 2 s write pause that a cut-over aims for.
const HELD_COMPARISON_MAX: Duration = Duration::from_secs(1);
/// With `--wait-for-quiet`, the source counts as quiet once no row of the job's tables has changed for this long.
const QUIET: Duration = Duration::from_secs(2);
/// How long `--exec-before` may take.
const HOOK_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn drive(peer: PeerHandle, job: JobName, state: Cutover) {
    let Some(spec) = state.spec.clone().filter(|spec| spec.name == job) else {
        return;
    };
    let mut step = CutoverStep::of(state.phase);
    let servers = ServerPair::new(&peer, &spec, &state);
    let mut driver = Driver {
        peer: &peer,
        spec: &spec,
        state,
        servers,
        is_comparison_quick: false,
        failure: None,
    };
    if !peer.me().is_self(&driver.state.driver) {
        driver.state.driver = peer.node().clone();
        driver.note(format!("Peer {} is continuing the switch.", peer.name())).await;
    }
    while step != CutoverStep::End {
        let outcome = match driver.perform_with_timeout(&step).await {
            Ok(outcome) => outcome,
            Err(fault) if step.is_abortable() => {
                driver.failure = Some(fault);
                StepOutcome::Failed
            }
            Err(fault) => {
                driver.report_wait(fault).await;
                sleep(RETRY_DELAY).await;
                StepOutcome::Failed
            }
        };
        step = step.next(outcome, &driver.state.options);
    }
}

struct Driver<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    state: Cutover,
    servers: ServerPair<'a>,
    is_comparison_quick: bool,
    /// The error to report if the cut-over does not succeed.
    failure: Option<Diagnostic>,
}

impl Driver<'_> {
    async fn perform_with_timeout(&mut self, step: &CutoverStep) -> Result<StepOutcome, Diagnostic> {
        let peer = self.peer;
        let job = &self.spec.name;
        let number = self.state.number;
        let timeout_ms = self.state.options.timeout_ms;
        let left = Duration::from_millis(timeout_ms.saturating_sub(self.held_ms()));
        let late = if self.state.options.wait_for_quiet {
            self.fault(
                &format!(
                    "after {timeout_ms} ms, the tables were still being written to or were still locked by an open transaction"
                ),
                "no writes from applications or events",
            )
        } else {
            self.fault(
                &format!("the target did not receive the last write within {timeout_ms} ms"),
                "a job that keeps up with its source",
            )
        };
        tokio::select! {
            biased;
            () = await_register(peer, job, CutoverAbort(number)), if step.is_abortable() => Err(switch_refused(job,
                "an operator aborted the switch", "", "run the switch again when you are ready")),
            () = sleep(left), if step.is_timed() => Err(late),
            outcome = Box::pin(self.perform(step)) => outcome,
        }
    }

    async fn perform(&mut self, step: &CutoverStep) -> Result<StepOutcome, Diagnostic> {
        let of_source = |answer: ServerReply| StepOutcome::Source(answer.is_committed, answer.executed);
        let terms = self.state.terms();
        if matches!(step, CutoverStep::Retire | CutoverStep::StartFailback | CutoverStep::Open) {
            self.expect_drained_target().await?;
        }
        match step {
            CutoverStep::Prepare => self.prepare().await?,
            CutoverStep::AwaitHook => {
                let proceeds = await_register(self.peer, &self.spec.name, CutoverApproval(self.state.number));
                timeout(HOOK_TIMEOUT, proceeds)
                    .await
                    .map_err(|_| self.fault("--exec-before did not finish", "a hook that succeeds"))?;
            }
            CutoverStep::Hold => return self.block_writes().await.map(of_source),
            CutoverStep::Drain(executed) => self.drain(executed).await?,
            CutoverStep::Commit(drained) => {
                self.state.drained = terms.holds_writes.then(|| drained.clone());
                return self
                    .send_to_source(&ServerCommand::Commit(terms, drained.clone()))
                    .await
                    .map(of_source);
            }
            CutoverStep::Conclude => {
                let answer = self.query_source(&ServerCommand::Abort(terms)).await?;
                if answer.is_committed.is_none() {
                    return Err(self.fault(
                        "another switch is blocking writes on the source",
                        "only one switch at a time on each server",
                    ));
                }
                self.state.closed_at = answer.executed.clone();
                self.state.has_lost_source =
                    answer.is_committed == Some(false) && self.state.was_source_writable && !answer.is_writable;
                return Ok(of_source(answer));
            }
            CutoverStep::DrainLate => self.drain_late_transactions().await?,
            CutoverStep::Retire => self.retire().await?,
            CutoverStep::StartFailback => self.start_failback().await?,
            CutoverStep::Open => drop(self.servers.target.ask(&ServerCommand::Open(terms)).await?),
            CutoverStep::AwaitFailback => self.await_failback().await,
            CutoverStep::Enter(phase) => self.enter(*phase).await,
            CutoverStep::End => {}
        }
        Ok(StepOutcome::Done)
    }

    /// Creates everything but the triggers, and stores the objects on the target, so that the rest needs the source no more.
    async fn migrate_objects(&mut self) -> Result<(), Diagnostic> {
        let (objects, report) = self.servers.migrate(&self.state, InstallStage::Preparation).await?;
        if !report.dropped.is_empty() {
            let dropped = format_items(&report.dropped);
            self.note(format!("Dropped on the target, as on the source: {dropped}."))
                .await;
        }
        self.note_created(&report).await;
        require_verified(&self.spec.name, &self.state, &report)?;
        self.state.target_digest = self.servers.target.ask(&self.state.digest_command()).await?.programs_digest;
        let kept = self.record().map(|record| keys_in_use(&record)).unwrap_or_default();
        let job = self.job_id();
        let key = store_objects(&mut self.servers.target, &job, &objects, &self.peer.new_id(), &kept).await?;
        self.state.objects_key = Some(key);
        for remark in report.inventory.details(ItemOutcome::Verified) {
            if !self.state.steps.contains(&remark) {
                self.note(remark).await;
            }
        }
        let verified = report.inventory.summary(ItemOutcome::Verified);
        if !verified.is_empty() {
            self.note(format!("Verified on the target: {verified}.")).await;
        }
        Ok(())
    }

    async fn note_created(&mut self, report: &InstallReport) {
        if !report.created.is_empty() {
            self.note(format!("Created on the target: {}.", format_items(&report.created)))
                .await;
        }
    }

    async fn prepare(&mut self) -> Result<(), Diagnostic> {
        // Create the schema objects before comparing the data, which may take hours. That way, the cut-over fails early if the
        // target rejects an object.
        if self.state.options.objects {
            self.migrate_objects().await?;
        }
        self.note("Comparing the source and the target while they are in use.".to_owned())
            .await;
        let began = Instant::now();
        self.compare("").await?;
        self.is_comparison_quick = began.elapsed() < HELD_COMPARISON_MAX && !self.state.options.no_verify;
        // The readiness check has tried only the rows of small tables, and the job may have relaxed more since.
        let job = self.job_id();
        require_restorable(&mut self.servers.target, &job, &self.state, Duration::MAX).await?;
        for server in [&mut self.servers.source, &mut self.servers.target] {
            server.ask(&ServerCommand::Prepare(self.state.terms())).await?;
        }
        let is_near = |sink: &SinkStatus| sink.reason.is_none() && sink.lag_ms.is_some_and(|lag| lag <= LAG_MS_MAX);
        timeout(SINK_TIMEOUT, self.await_sink(&self.spec.name, is_near))
            .await
            .map_err(|_| self.fault("the job's lag stays above one second", "a job that is up to date"))??;
        self.servers.require_same_programs(&self.state).await?;
        self.expect_server(Task::Source, &self.state.source).await.map(drop)
    }

    /// Checks that the server has not failed over since the readiness check. For the target, also checks that it has not become
    /// writable, as it may after a restart. Returns the server's executed transactions.
    async fn expect_server(&self, task: Task, expected: &(String, u16)) -> Result<TransactionSet, Diagnostic> {
        let found = RemoteServer::new(self.peer, self.spec, task).inspect().await?;
        let is_open = found.is_writable && self.state.was_target_read_only || !found.is_offline && self.state.uses_offline_mode;
        if task == Task::Sink && is_open {
            let fix = format!(
                "block writes to {} again with SET PERSIST; then run `peer verify {}` to find any rows that applications \
                 changed while it was writable",
                self.state.target_address(),
                self.spec.name
            );
            return Err(switch_refused(
                &self.spec.name,
                "the target has become writable, possibly after a restart",
                "a target that rejects application writes until the switch opens it",
                fix,
            ));
        }
        if found.address == *expected {
            Ok(found.executed)
        } else {
            Err(self.fault(
                &format!(
                    "{} has taken over from {}",
                    format_address(&found.address),
                    format_address(expected)
                ),
                "the same servers that the switch checked when it started",
            ))
        }
    }

    async fn compare(&mut self, when: &str) -> Result<(), Diagnostic> {
        let report = compare(self.peer, self.spec, &self.state).await?;
        self.note(if self.state.options.no_verify {
            "Compared the table definitions only, not the rows.".to_owned()
        } else {
            format!("Compared the definitions and {} rows{when}: no difference.", report.rows())
        })
        .await;
        Ok(())
    }

    async fn block_writes(&mut self) -> Result<ServerReply, Diagnostic> {
        self.send_to_source(&ServerCommand::Hold(self.state.terms()))
            .await
            .map_err(|fault| match fault.code {
                ErrorCode::LockConflict => switch_refused(
                    &self.spec.name,
                    "writes could not be held within one second",
                    "no long-running writes or LOCK TABLES on the source",
                    "switch again after the write or lock has ended",
                ),
                _ => fault,
            })
    }

    async fn drain(&mut self, executed: &TransactionSet) -> Result<(), Diagnostic> {
        if self.state.options.wait_for_quiet {
            self.note("Waiting until applications stop writing to the job's tables.".to_owned())
                .await;
            self.await_idle().await?;
        } else {
            self.note(format!("Writes are held on {}.", format_address(&self.state.source)))
                .await;
            // Stop waiting if only a prepared XA transaction is outstanding, because it cannot be committed while the source is
            // read-only.
            let sink = self
                .await_sink(&self.spec.name, |sink| {
                    has_applied(sink, executed) || sink.details.prepared.is_some() && sink.caught_up
                })
                .await?;
            if !has_applied(&sink, executed) {
                return Err(self.fault("a prepared XA transaction on the source", "none"));
            }
            self.note(format!(
                "The target applied the last transaction after {} ms: {executed}.",
                self.held_ms()
            ))
            .await;
            if self.is_comparison_quick {
                match timeout(HELD_COMPARISON_MAX, self.compare(" again, at rest")).await {
                    Ok(compared) => compared?,
                    Err(_) => {
                        self.note("Skipped the second comparison because it took too long.".to_owned())
                            .await
                    }
                }
            }
        }
        self.servers.copy_counters().await?;
        self.servers.require_same_programs(&self.state).await?;
        // Check that the source is still the primary. A failover tool may have promoted a replica when the source became
        // read-only.
        let primary = RemoteServer::new(self.peer, self.spec, Task::Source).inspect().await;
        if let Some(other) = primary
            .ok()
            .filter(|found| found.is_writable && found.address != self.state.source)
        {
            let found = format!(
                "{} has taken over from {}",
                format_address(&other.address),
                format_address(&self.state.source)
            );
            return Err(self.fault(&found, "the same servers that the switch checked when it started"));
        }
        let executed = self.expect_server(Task::Sink, &self.state.target).await?;
        self.state.target_executed = self.target_evidence(executed).await?;
        self.store().await;
        Ok(())
    }

    /// Returns a position that proves what the target has applied. This is the target's GTID set or, if GTIDs are not used, the
    /// job's position as stored on the target. The target's own binlog file position is no proof, because it keeps advancing even
    /// after the target has lost transactions.
    async fn target_evidence(&mut self, executed: TransactionSet) -> Result<TransactionSet, Diagnostic> {
        if executed.form().is_some_and(|form| form != PositionForm::File) {
            return Ok(executed);
        }
        Ok(self
            .servers
            .target
            .ask(&ServerCommand::ReadProgress(self.job_id()))
            .await?
            .executed)
    }

    fn job_id(&self) -> JobId {
        JobId::new(self.spec.name.clone(), self.state.incarnation)
    }

    /// Checks that the target still has all transactions that were drained from the source. The target's address may now point to
    /// a lagging replica, or the target may have lost transactions in a crash.
    async fn expect_drained_target(&mut self) -> Result<(), Diagnostic> {
        let ServerReply { executed, address, .. } = self.servers.target.inspect().await?;
        self.state.target = address;
        let found = self.target_evidence(executed).await?;
        let missing = self.state.target_executed.subtract(&found);
        if missing.is_empty() {
            return Ok(());
        }
        let fix = format!(
            "let {} catch up, and the switch will continue. Alternatively, make {}, which has all the data, \
             writable again and run `peer purge {}`",
            self.state.target_address(),
            self.state.source_address(),
            self.spec.name
        );
        Err(switch_refused(
            &self.spec.name,
            format!("the target no longer has {missing}"),
            "a target that has the source's last writes",
            fix,
        ))
    }

    /// Waits until the source is quiet: no transaction is writing to the job's tables, the target has caught up, and no row has
    /// been replicated for `QUIET`.
    async fn await_idle(&mut self) -> Result<(), Diagnostic> {
        let mut written = None;
        let mut since = Instant::now();
        loop {
            let asked_at = Instant::now();
            let source = self
                .send_to_source(&ServerCommand::FindWriters(self.state.schemas.clone()))
                .await?;
            let sink = self
                .await_sink(&self.spec.name, |sink| has_applied(sink, &source.executed))
                .await?;
            let now = Some((sink.epoch, sink.totals.rows));
            if now != written {
                (written, since) = (now, Instant::now());
            } else if asked_at >= since + QUIET && !source.has_writers {
                return Ok(());
            }
            sleep(QUIET / 10).await;
        }
    }

    /// Waits until the target has applied the transactions that the source committed before it was closed to writes. If the job
    /// is paused or has failed, this step fails and is retried. If an operator stops or purges the job instead, the cut-over
    /// continues without those transactions.
    async fn drain_late_transactions(&mut self) -> Result<(), Diagnostic> {
        let is_retired = || self.record().is_some_and(|record| record.has_cutover_hold());
        if self
            .state
            .drained
            .as_ref()
            .is_some_and(|drained| self.state.closed_at.is_subset_of(drained))
            || is_retired()
        {
            return Ok(());
        }
        let drained = self
            .await_sink(&self.spec.name, |sink| has_applied(sink, &self.state.closed_at))
            .await;
        if drained.is_err() && !is_retired() {
            if self
                .record()
                .is_some_and(|record| record.is_alive() && record.holds.values().all(|hold| hold.kind != HoldKind::Stop))
            {
                let job = &self.spec.name;
                let fix = format!(
                    "check `peer status {job}` and get the job running again. Alternatively, run `peer stop {job}` to make {} \
                     writable without the missing writes",
                    self.state.target_address()
                );
                return Err(switch_refused(
                    job,
                    "the target is missing the source's last writes, and the job is paused or has failed",
                    "",
                    fix,
                ));
            }
            let fix = format!(
                "compare the two servers, and copy the missing changes to {}",
                self.state.target_address()
            );
            self.failure = Some(switch_refused(
                &self.spec.name,
                "the switch is complete, but the job ended before applying the source's last writes",
                "",
                fix,
            ));
        }
        Ok(())
    }

    /// Stops the job, and then restores the tables and creates the triggers on the target. Earlier, the job could not have written
    /// to a restored column, and the triggers could have fired for its changes.
    async fn retire(&mut self) -> Result<(), Diagnostic> {
        let job = &self.spec.name;
        if self
            .failback()
            .is_some_and(|back| back.instance == self.state.failback_instance())
        {
            return Ok(());
        }
        if self.record().is_some_and(|record| !record.has_cutover_hold()) {
            self.change(
                job,
                JobTableChange::Retire(format!("switched to {}", format_address(&self.state.target))),
            )
            .await?;
        }
        let id = self.job_id();
        let is_open = retire_job(&mut self.servers.target, &id, &self.state.instance, &self.state.terms()).await?;
        if is_open {
            return Ok(());
        }
        self.restore_tables().await?;
        let Some(key) = self.state.objects_key.clone() else {
            return Ok(());
        };
        let limit = self.state.options.definer_limit();
        let target = &mut self.servers.target;
        let failures = match load_objects(target, &id, &key).await {
            Ok(objects) => {
                let report = install_objects(target, &id, &objects, InstallStage::Takeover, limit).await?;
                self.note_created(&report).await;
                report.inventory.failures()
            }
            Err(fault) if fault.code == ErrorCode::StandbyIncomplete => Some(fault.found.to_string()),
            Err(fault) => return Err(fault),
        };
        // The switch is committed, so the target must be opened in any case.
        if let Some(failures) = failures {
            let fix = format!(
                "create these objects on {} yourself; a failback job saves the triggers of {} in peer_meta.dropped_trigger",
                self.state.target_address(),
                self.state.source_address()
            );
            self.failure = Some(switch_refused(
                job,
                format!("the switch is complete, but: {failures}"),
                "",
                fix,
            ));
        }
        Ok(())
    }

    /// The switch is committed, so a part that can no longer be restored does not keep the target closed.
    async fn restore_tables(&mut self) -> Result<(), Diagnostic> {
        let job = self.job_id();
        let exclude = &self.state.options.exclude;
        let outcome = restore_tables(&mut self.servers.target, &job, RestorationStage::Takeover, exclude).await;
        let target = self.state.target_address();
        let report = match outcome {
            Ok(report) => report,
            Err(fault) if is_transient(&fault) || fault.code == ErrorCode::LockConflict => return Err(fault),
            Err(fault) => {
                let found = format!(
                    "the switch is complete, but the tables of {target} were not restored: {}",
                    fault.one_line()
                );
                let fix = format!("on {target}, alter the tables to match {}", self.state.source_address());
                self.failure = Some(switch_refused(&job.name, found, "", fix));
                return Ok(());
            }
        };
        let restored = report.restored().map(|parts| format!("Restored on {target}: {parts}."));
        for step in restored.into_iter().chain(report.warnings(&target)) {
            self.note(step).await;
        }
        if let Some((_, part)) = report.missing().first() {
            let found = format!("the switch is complete, but {target} lacks {part}");
            let fix = format!(
                "on {target}, correct the rows, and then alter the table to match {}",
                self.state.source_address()
            );
            self.failure = Some(switch_refused(&job.name, found, "", fix));
        }
        Ok(())
    }

    async fn start_failback(&mut self) -> Result<(), Diagnostic> {
        let name = failback_name(&self.spec.name);
        let instance = self.state.failback_instance();
        let known = self.failback();
        if known.as_ref().is_some_and(|back| back.instance == instance) {
            return Ok(());
        }
        let start = self
            .servers
            .target
            .ask(&ServerCommand::MarkStart(self.state.terms()))
            .await?
            .executed;
        match known {
            Some(earlier) if Cutover::is_retired(&earlier) => self.change(&name, JobTableChange::Purge).await?,
            Some(_) => {
                self.note(format!(
                    "Another job already uses the name {name}. Submit the failback job manually, starting after {start}."
                ))
                .await;
                return Ok(());
            }
            None => {}
        }
        let spec = to_document(&failback_of(self.spec, &self.state, StartPoint::Gtid(start)));
        self.change(
            &name,
            JobTableChange::Submit {
                spec,
                instance,
                update: false,
                expect_version: None,
            },
        )
        .await?;
        self.note(format!(
            "Stopped job {}, and submitted the failback job {name}.",
            self.spec.name
        ))
        .await;
        Ok(())
    }

    async fn await_failback(&mut self) {
        let back = failback_name(&self.spec.name);
        let is_submitted = self
            .failback()
            .is_some_and(|back| back.instance == self.state.failback_instance());
        let streams = is_submitted
            && matches!(
                timeout(SINK_TIMEOUT, self.await_sink(&back, |sink| sink.reason.is_none())).await,
                Ok(Ok(_))
            );
        if !self.state.options.no_failback && !streams {
            let found = "the switch is complete, but the failback job is not streaming";
            let expected = "replication from the new source to the old source";
            self.failure = Some(switch_refused(
                &self.spec.name,
                found,
                expected,
                format!("see `peer status {back}`"),
            ));
        }
    }

    /// Enters `phase`. Returns only once the phase is on disk and has been pushed to the other peers.
    async fn enter(&mut self, phase: CutoverPhase) {
        let source = format_address(&self.state.source);
        let target = format_address(&self.state.target);
        let back = failback_name(&self.spec.name);
        let step = match phase {
            CutoverPhase::Ready => "Waiting for --exec-before.".to_owned(),
            CutoverPhase::Holding => {
                self.state.held_at_ms = self.peer.wall_ms();
                "The job is up to date.".to_owned()
            }
            CutoverPhase::Refused => "Switch aborted. No writes were held, and the job continues.".to_owned(),
            CutoverPhase::Aborted => {
                let unexplained = self.fault(
                    "the source did not stay read-only, or another switch started first",
                    "writes held until the switch completes",
                );
                self.failure.get_or_insert(unexplained);
                format!("Switch aborted. {source} was left in its original state.{}", self.end_hold())
            }
            CutoverPhase::Committed => {
                self.failure = None;
                let state = if self.state.options.wait_for_quiet {
                    "is receiving no writes. Keep it that way, with SET GLOBAL read_only = ON if it serves nothing else"
                } else {
                    "stays read-only"
                };
                format!("Decided: {source} {state}.")
            }
            CutoverPhase::Opened => {
                let events = Some(format_objects(&self.state.events)).filter(|events| !events.is_empty());
                self.state
                    .steps
                    .extend(events.map(|events| format!("Disabled on the source and enabled on the target: {events}.")));
                format!("Opened {target}: point the applications to it.{}", self.end_hold())
            }
            _ if self.failure.is_some() => "The switch ended with an error.".to_owned(),
            _ if self.state.options.no_failback => {
                format!("Job {} is stopped, and no failback job was submitted.", self.spec.name)
            }
            _ if self.state.options.wait_for_quiet => {
                format!("The failback job is streaming. To switch back, run `peer switch {back} --wait-for-quiet`.")
            }
            _ => format!("The failback job is streaming. To switch back, run `peer switch {back}`."),
        };
        if phase == CutoverPhase::Done {
            let note = std::mem::take(&mut self.state.closing_note);
            self.state.steps.extend(note.lines().map(str::to_owned));
        }
        (self.state.phase, self.state.fault) = (phase, self.failure.clone());
        self.note(step).await;
    }

    /// Returns the record of the job that is being switched, or `None` if the job was purged.
    fn record(&self) -> Option<Arc<JobRecord>> {
        self.peer
            .record(&self.spec.name)
            .filter(|record| record.incarnation == self.state.incarnation)
    }

    fn failback(&self) -> Option<Arc<JobRecord>> {
        self.peer
            .record(&failback_name(&self.spec.name))
            .filter(|record| record.is_alive())
    }

    /// Waits until a job is streaming and its status satisfies `is_wanted`. Fails as soon as the job is put on hold or purged.
    async fn await_sink(&self, job: &JobName, is_wanted: impl Fn(&SinkStatus) -> bool) -> Result<SinkStatus, Diagnostic> {
        let current = || {
            if *job == self.spec.name {
                self.record()
            } else {
                self.failback()
            }
        };
        while current().is_some_and(|record| record.holds.is_empty()) {
            if let Some(sink) = streaming_status(self.peer, job).await.filter(&is_wanted) {
                return Ok(sink);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(self.fault("the job was paused, stopped or purged, or has failed", "a running job"))
    }

    /// Sends a request to the source, and returns the response with the position in the form that the job uses (GTID set or file
    /// position).
    async fn query_source(&mut self, order: &ServerCommand) -> Result<ServerReply, Diagnostic> {
        let mut answer = self.servers.source.ask(order).await?;
        if self.state.has_file_position {
            if answer.log_end.is_empty() {
                return Err(self.fault(
                    "the source does not report its binary log position",
                    "the REPLICATION CLIENT privilege for the source account",
                ));
            }
            answer.executed = answer.log_end.clone();
        }
        Ok(answer)
    }

    /// Retries a request until the source responds. The caller must apply a timeout.
    async fn send_to_source(&mut self, order: &ServerCommand) -> Result<ServerReply, Diagnostic> {
        loop {
            match self.query_source(order).await {
                Err(fault) if is_transient(&fault) => sleep(RETRY_DELAY).await,
                answer => return answer,
            }
        }
    }

    fn held_ms(&self) -> u64 {
        self.peer.wall_ms().saturating_sub(self.state.held_at_ms)
    }

    /// Records how long writes were blocked, and returns a sentence with that duration for the operator.
    fn end_hold(&mut self) -> String {
        self.state.held_ms = (!self.state.options.wait_for_quiet).then(|| self.held_ms());
        self.state
            .held_ms
            .map(|ms| format!(" Writes were held for {ms} ms."))
            .unwrap_or_default()
    }

    fn fault(&self, found: &str, expected: &str) -> Diagnostic {
        switch_refused(
            &self.spec.name,
            found,
            expected,
            format!("check `peer status {}`, then run the switch again", self.spec.name),
        )
    }

    async fn note(&mut self, step: String) {
        if !self.state.steps.contains(&step) {
            info!(job = %self.spec.name, %step, "switch advanced");
            self.state.steps.push(step);
        }
        self.store().await;
    }

    async fn report_wait(&mut self, fault: Diagnostic) {
        if self.state.fault.as_ref() != Some(&fault) {
            warn!(job = %self.spec.name, error = %fault, "switch cannot continue, retrying");
            self.state.fault = Some(fault);
            self.store().await;
        }
    }

    async fn store(&mut self) {
        self.state.revision = self.state.revision.saturating_add(1);
        loop {
            let incarnation = self.peer.record(&self.spec.name).map(|record| record.incarnation);
            let change = JobTableChange::Register(self.state.publication(incarnation.unwrap_or_default()));
            if self.change(&self.spec.name, change).await.is_ok() {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn change(&self, job: &JobName, change: JobTableChange) -> Result<(), Diagnostic> {
        let changed = self.peer.jobs().change(job, change).await;
        let refused = |error| {
            switch_refused(
                &self.spec.name,
                format!("job {job}: {error}"),
                "a successful update of the job table",
                "see `peer jobs`",
            )
        };
        self.peer.jobs().broadcast(&changed.map_err(refused)?.0).await;
        Ok(())
    }
}

fn has_applied(sink: &SinkStatus, wanted: &TransactionSet) -> bool {
    TransactionSet::parse(&sink.applied).is_ok_and(|applied| wanted.is_subset_of(&applied))
}

/// Waits until register `R` in the job's record equals `value`.
async fn await_register<R: Register + PartialEq>(peer: &PeerHandle, job: &JobName, value: R) {
    let mut table = peer.jobs().watch();
    let wanted = Some(value);
    if table
        .wait_for(|table| table.get(job).and_then(|record| R::of(record)) == wanted)
        .await
        .is_err()
    {
        // This peer is shutting down. Another peer will resume the cut-over.
        std::future::pending::<()>().await;
    }
}

fn format_address((host, port): &(String, u16)) -> String {
    format!("{host}:{port}")
}
