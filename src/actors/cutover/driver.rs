//! Carries out the steps of one cut-over, in the order that `core::cutover::machine` gives (docs/algorithms/cutover.md).
//!
//! It may be dropped at any moment, and another one may run concurrently on another peer.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::actors::cutover::preparation::{SINK_TIME_MAX, ServerPair, compare};
use crate::actors::cutover::readiness::{failback_of, listed, streaming};
use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::core::cutover::failback::failback_name;
use crate::core::cutover::machine::{CutoverStep, StepOutcome};
use crate::core::cutover::server_order::{ObjectKind, ServerAnswer, ServerOrder};
use crate::core::cutover::state::{Cutover, CutoverAbort, CutoverPhase, CutoverProceed, obstacle};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{JobId, JobName};
use crate::core::job::record::{HoldKind, JobRecord};
use crate::core::job::register::Register;
use crate::core::job::spec::{JobSpec, StartPoint, Task};
use crate::core::job::status::SinkStatus;
use crate::core::stream::gtid_set::GtidSet;

/// Time between two checks of something that applications wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Pause before a step that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The lag at which writes are held: applications wait about as long.
const LAG_MS_MAX: u64 = 1000;
/// A comparison that took no longer is made again while the writes are held: half of the 2 s that a cut-over aims at.
const HELD_COMPARISON_MAX: Duration = Duration::from_secs(1);
/// How long no row must change for `--wait-for-quiet`.
const QUIET: Duration = Duration::from_secs(2);
/// How long `--exec-before` may take.
const HOOK_TIME_MAX: Duration = Duration::from_secs(300);

pub(super) async fn drive(peer: PeerHandle, job: JobName, state: Cutover) {
    let Some(spec) = state.spec.clone().filter(|spec| spec.name == job) else {
        return;
    };
    let (mut step, servers) = (CutoverStep::of(state.phase), ServerPair::new(&peer, &spec, &state));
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
        driver.note(format!("Peer {} continues the switch.", peer.name())).await;
    }
    while step != CutoverStep::End {
        let outcome = match driver.perform_in_time(&step).await {
            Ok(outcome) => outcome,
            Err(fault) if step.is_abortable() => {
                driver.failure = Some(fault);
                StepOutcome::Failed
            }
            Err(fault) => {
                driver.report_wait(fault).await;
                sleep(RETRY_PAUSE).await;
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
    /// What the cut-over ends with, unless it succeeds.
    failure: Option<Fault>,
}

impl Driver<'_> {
    async fn perform_in_time(&mut self, step: &CutoverStep) -> Result<StepOutcome, Fault> {
        let (peer, job, number, timeout_ms) = (self.peer, &self.spec.name, self.state.number, self.state.options.timeout_ms);
        let left = Duration::from_millis(timeout_ms.saturating_sub(self.held_ms()));
        let late = match self.state.options.wait_for_quiet {
            true => self.fault(
                &format!("the tables were still written, or held by an open transaction, after {timeout_ms} ms"),
                "stopped applications",
            ),
            false => self.fault(
                &format!("the target did not get the last write within {timeout_ms} ms"),
                "a job that keeps up",
            ),
        };
        tokio::select! {
            biased;
            () = await_register(peer, job, CutoverAbort(number)), if step.is_abortable() => Err(obstacle(job, "an operator aborted it", "", "switch again when you are ready")),
            () = sleep(left), if step.is_timed() => Err(late),
            outcome = Box::pin(self.perform(step)) => outcome,
        }
    }

    async fn perform(&mut self, step: &CutoverStep) -> Result<StepOutcome, Fault> {
        let of_source = |answer: ServerAnswer| StepOutcome::Source(answer.is_committed, answer.executed);
        let terms = self.state.terms();
        if matches!(step, CutoverStep::Retire | CutoverStep::StartFailback | CutoverStep::Open) {
            self.expect_drained_target().await?;
        }
        match step {
            CutoverStep::Prepare => self.prepare().await?,
            CutoverStep::AwaitHook => {
                let proceeds = await_register(self.peer, &self.spec.name, CutoverProceed(self.state.number));
                timeout(HOOK_TIME_MAX, proceeds)
                    .await
                    .map_err(|_| self.fault("--exec-before did not finish", "a hook that succeeds"))?;
            }
            CutoverStep::Hold => return self.hold().await.map(of_source),
            CutoverStep::Drain(executed) => self.drain(executed).await?,
            CutoverStep::Commit(drained) => {
                self.state.drained = Some(drained.clone()).filter(|_| terms.holds_writes);
                return self
                    .order_source(&ServerOrder::Commit(terms, drained.clone()))
                    .await
                    .map(of_source);
            }
            CutoverStep::Conclude => {
                let answer = self.servers.source.ask(&ServerOrder::Abort(terms)).await?;
                if answer.is_committed.is_none() {
                    return Err(self.fault(
                        "another switch holds the writes of its source",
                        "one switch of a server at a time",
                    ));
                }
                self.state.closed_at = answer.executed.clone();
                self.state.has_lost_source =
                    answer.is_committed == Some(false) && self.state.was_source_writable && !answer.is_writable;
                return Ok(of_source(answer));
            }
            CutoverStep::DrainLate => self.drain_late().await?,
            CutoverStep::Retire => self.retire().await?,
            CutoverStep::StartFailback => self.start_failback().await?,
            CutoverStep::Open => drop(self.servers.target.ask(&ServerOrder::Open(terms)).await?),
            CutoverStep::AwaitFailback => self.await_failback().await,
            CutoverStep::Enter(phase) => self.enter(*phase).await,
            CutoverStep::End => {}
        }
        Ok(StepOutcome::Done)
    }

    async fn prepare(&mut self) -> Result<(), Fault> {
        // First, so that an object which the target refuses is not found only after hours of comparing.
        let (left, carried) = self.servers.carry_all(self.state.missing.clone()).await;
        let created = listed(
            self.state
                .missing
                .iter()
                .filter(|object| object.kind != ObjectKind::Trigger && !left.contains(object)),
        );
        if !created.is_empty() {
            self.note(format!("Created on the target: {created}.")).await;
        }
        carried?;
        self.note("Comparing both sides while they are in use.".to_owned()).await;
        let began = Instant::now();
        self.compare("").await?;
        self.is_comparison_quick = began.elapsed() < HELD_COMPARISON_MAX && !self.state.options.no_verify;
        for server in [&mut self.servers.source, &mut self.servers.target] {
            server.ask(&ServerOrder::Prepare(self.state.terms())).await?;
        }
        let is_near = |sink: &SinkStatus| sink.reason.is_none() && sink.lag_ms.is_some_and(|lag| lag <= LAG_MS_MAX);
        timeout(SINK_TIME_MAX, self.await_sink(&self.spec.name, is_near))
            .await
            .map_err(|_| self.fault("its lag stays above a second", "a job that is up to date"))??;
        self.expect_server(Task::Source, &self.state.source).await.map(drop)
    }

    /// Fails unless the server answers, and is still as it was checked: it may have failed over or restarted since the cut-over began.
    /// Returns what it has executed.
    async fn expect_server(&self, task: Task, expected: &(String, u16)) -> Result<GtidSet, Fault> {
        let found = RemoteServer::new(self.peer, self.spec, task).inspect().await?;
        let is_open = found.is_writable && self.state.was_target_read_only || !found.is_offline && self.state.uses_offline_mode;
        if task == Task::Sink && is_open {
            let fix = format!(
                "close it again with SET PERSIST; `peer verify {}` finds what applications wrote meanwhile",
                self.spec.name
            );
            return Err(obstacle(
                &self.spec.name,
                "the target has become writable, as after a restart",
                "a target that stays closed until it is opened",
                fix,
            ));
        }
        match found.address == *expected {
            true => Ok(found.executed),
            false => Err(self.fault(
                &format!("{} has taken over from {}", shown(&found.address), shown(expected)),
                "the servers that were checked",
            )),
        }
    }

    async fn compare(&mut self, when: &str) -> Result<(), Fault> {
        let report = compare(self.peer, self.spec, self.state.number, self.state.options.no_verify).await?;
        let unsettled: u64 = report.tables.iter().map(|table| table.unsettled).sum();
        let skipped = report.tables.iter().filter(|table| table.left_out.is_some()).count();
        self.note(match (report.rows(), unsettled, skipped) {
            _ if self.state.options.no_verify => "Compared the definitions, and no rows.".to_owned(),
            (rows, 0, 0) => format!("Compared the definitions and {rows} rows{when}: no difference."),
            (rows, ..) => format!(
                "Compared {rows} rows{when}, but not {unsettled} rows that kept changing and {skipped} merged or filtered tables."
            ),
        })
        .await;
        Ok(())
    }

    async fn hold(&mut self) -> Result<ServerAnswer, Fault> {
        self.order_source(&ServerOrder::Hold(self.state.terms()))
            .await
            .map_err(|fault| match fault.code {
                ErrorCode::LockConflict => obstacle(
                    &self.spec.name,
                    "the writes could not be held within a second",
                    "no long write and no LOCK TABLES on the source",
                    "switch when it has ended",
                ),
                _ => fault,
            })
    }

    async fn drain(&mut self, executed: &GtidSet) -> Result<(), Fault> {
        if self.state.options.wait_for_quiet {
            self.note("Waiting until applications stop writing to the job's tables.".to_owned())
                .await;
            self.await_quiet().await?;
        } else {
            self.note(format!("Writes are held on {}.", shown(&self.state.source))).await;
            // Nobody can commit a prepared transaction on a read-only server, so waiting for it is of no use.
            let sink = self
                .await_sink(&self.spec.name, |sink| {
                    has_applied(sink, executed) || sink.prepared.is_some() && sink.caught_up
                })
                .await?;
            if !has_applied(&sink, executed) {
                return Err(self.fault("a prepared XA transaction on the source", "none"));
            }
            self.note(format!(
                "The target has the last transaction after {} ms: {executed}.",
                self.held_ms()
            ))
            .await;
            if self.is_comparison_quick {
                match timeout(HELD_COMPARISON_MAX, self.compare(" again, at rest")).await {
                    Ok(compared) => compared?,
                    Err(_) => {
                        self.note("Did not wait for a second comparison, which took too long.".to_owned())
                            .await
                    }
                }
            }
        }
        self.servers.carry_counters().await?;
        // A failover tool may have promoted a replica because the source became read-only.
        let primary = RemoteServer::new(self.peer, self.spec, Task::Source).inspect().await;
        if let Some(other) = primary
            .ok()
            .filter(|found| found.is_writable && found.address != self.state.source)
        {
            let found = format!("{} has taken over from {}", shown(&other.address), shown(&self.state.source));
            return Err(self.fault(&found, "the servers that were checked"));
        }
        self.state.target_executed = self.expect_server(Task::Sink, &self.state.target).await?;
        self.store().await;
        Ok(())
    }

    /// The target's address may lead to a lagging replica by now, or the target may have lost transactions in a crash.
    async fn expect_drained_target(&mut self) -> Result<(), Fault> {
        let missing = self
            .state
            .target_executed
            .subtract(&self.servers.target.inspect().await?.executed);
        if missing.is_empty() {
            return Ok(());
        }
        let fix = format!(
            "let it catch up, and the switch continues; or open the source, which has every write, and run `peer purge {}`",
            self.spec.name
        );
        Err(obstacle(
            &self.spec.name,
            format!("the target no longer has {missing}"),
            "the server that has the last writes",
            fix,
        ))
    }

    /// Returns when no transaction holds a table of the job for writing, the target has all that the source had then, and that has
    /// brought no row for a while.
    async fn await_quiet(&mut self) -> Result<(), Fault> {
        let (mut written, mut since) = (None, Instant::now());
        loop {
            let asked_at = Instant::now();
            let source = self
                .order_source(&ServerOrder::FindWriters(self.state.schemas.clone()))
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

    /// An operator who cannot get the job going stops or purges it, and so accepts the loss. Otherwise the step is retried.
    async fn drain_late(&mut self) -> Result<(), Fault> {
        let is_retired = || {
            self.record()
                .is_some_and(|record| record.holds.values().any(|hold| hold.is_cutover))
        };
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
                    "see `peer status {job}` and get the job going; `peer stop {job}` opens the target without those writes"
                );
                return Err(obstacle(
                    job,
                    "the target lacks the last writes of the source, and the job is paused or has failed",
                    "",
                    fix,
                ));
            }
            let fix = "compare the two servers, and carry over what is missing";
            self.failure = Some(obstacle(
                &self.spec.name,
                "it is done, but the job ended before it had the last writes of the source",
                "",
                fix,
            ));
        }
        Ok(())
    }

    /// Stops the job, and gives the target the triggers that it must not have while the job runs.
    async fn retire(&mut self) -> Result<(), Fault> {
        let job = &self.spec.name;
        if self
            .failback()
            .is_some_and(|back| back.instance == self.state.failback_instance())
        {
            return Ok(());
        }
        if self
            .record()
            .is_some_and(|record| !record.holds.values().any(|hold| hold.is_cutover))
        {
            self.change(
                job,
                JobTableChange::Retire(format!("switched to {}", shown(&self.state.target))),
            )
            .await?;
        }
        let id = JobId {
            name: job.clone(),
            incarnation: self.state.incarnation,
        };
        self.servers
            .target
            .ask(&ServerOrder::Retire(id, self.state.instance.clone()))
            .await?;
        let triggers = Vec::from_iter(
            self.state
                .missing
                .iter()
                .filter(|object| object.kind == ObjectKind::Trigger)
                .cloned(),
        );
        for trigger in &triggers {
            self.servers.carry(trigger, false).await?;
        }
        if !triggers.is_empty() {
            self.note(format!("Created on the target: {}.", listed(&triggers))).await;
        }
        Ok(())
    }

    async fn start_failback(&mut self) -> Result<(), Fault> {
        let (name, instance) = (failback_name(&self.spec.name), self.state.failback_instance());
        let known = self.failback();
        if known.as_ref().is_some_and(|back| back.instance == instance) {
            return Ok(());
        }
        let start = self
            .servers
            .target
            .ask(&ServerOrder::MarkStart(self.state.terms()))
            .await?
            .executed;
        match known {
            Some(earlier) if Cutover::has_retired(&earlier) => self.change(&name, JobTableChange::Purge).await?,
            Some(_) => {
                self.note(format!(
                    "Another job has taken the name {name}. Submit the failback job yourself, to start after {start}."
                ))
                .await;
                return Ok(());
            }
            None => {}
        }
        let spec = serde_json::json!(failback_of(self.spec, &self.state, StartPoint::Gtid(start)));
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
                timeout(SINK_TIME_MAX, self.await_sink(&back, |sink| sink.reason.is_none())).await,
                Ok(Ok(_))
            );
        if !self.state.options.no_failback && !streams {
            let (found, expected) = (
                "it is done, but the failback job does not stream",
                "an old source that follows the new one",
            );
            self.failure = Some(obstacle(
                &self.spec.name,
                found,
                expected,
                format!("see `peer status {back}`"),
            ));
        }
    }

    /// Returns only when the phase is on disk and pushed to the other peers.
    async fn enter(&mut self, phase: CutoverPhase) {
        let (source, target, back) = (
            shown(&self.state.source),
            shown(&self.state.target),
            failback_name(&self.spec.name),
        );
        let step = match phase {
            CutoverPhase::Ready => "Waiting for --exec-before.".to_owned(),
            CutoverPhase::Holding => {
                self.state.held_at_ms = self.peer.wall_ms();
                "The job is up to date.".to_owned()
            }
            CutoverPhase::Refused => "Gave up. No write was held, and the job continues.".to_owned(),
            CutoverPhase::Aborted => {
                let unexplained = self.fault(
                    "the source did not stay read-only, or another switch came first",
                    "writes that stay held",
                );
                self.failure.get_or_insert(unexplained);
                format!("Gave up. This switch has left {source} as it was.{}", self.end_hold())
            }
            CutoverPhase::Committed => {
                self.failure = None;
                let state = if self.state.options.wait_for_quiet {
                    "is quiet, and you must keep it so"
                } else {
                    "stays read-only"
                };
                format!("Decided: {source} {state}.")
            }
            CutoverPhase::Opened => {
                let events = Some(listed(&self.state.events)).filter(|events| !events.is_empty());
                self.state
                    .steps
                    .extend(events.map(|events| format!("Disabled on the source and enabled on the target: {events}.")));
                format!("Opened {target}: send the applications there.{}", self.end_hold())
            }
            _ if self.failure.is_some() => "The switch has ended with a fault.".to_owned(),
            _ if self.state.options.no_failback => {
                format!("Job {} is stopped, and no failback job was submitted.", self.spec.name)
            }
            _ => format!("The failback job streams. To go back, run `peer switch {back}`."),
        };
        (self.state.phase, self.state.fault) = (phase, self.failure.clone());
        self.note(step).await;
    }

    /// The job that is being switched; `None` if it was purged.
    fn record(&self) -> Option<Arc<JobRecord>> {
        self.peer
            .jobs()
            .view()
            .get(&self.spec.name)
            .filter(|record| record.incarnation == self.state.incarnation)
            .cloned()
    }

    fn failback(&self) -> Option<Arc<JobRecord>> {
        self.peer
            .jobs()
            .view()
            .get(&failback_name(&self.spec.name))
            .filter(|record| record.is_alive())
            .cloned()
    }

    /// Waits until a job streams with such a status. It fails as soon as the job is held or purged.
    async fn await_sink(&self, job: &JobName, is_wanted: impl Fn(&SinkStatus) -> bool) -> Result<SinkStatus, Fault> {
        let current = || {
            if *job == self.spec.name {
                self.record()
            } else {
                self.failback()
            }
        };
        while current().is_some_and(|record| record.holds.is_empty()) {
            if let Some(sink) = streaming(self.peer, job).await.filter(&is_wanted) {
                return Ok(sink);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(self.fault("the job was paused, stopped or purged, or has failed", "a job that runs"))
    }

    /// Gives an order until the source answers it. The caller bounds the time.
    async fn order_source(&mut self, order: &ServerOrder) -> Result<ServerAnswer, Fault> {
        loop {
            match self.servers.source.ask(order).await {
                Err(fault) if is_transient(&fault) => sleep(RETRY_PAUSE).await,
                answer => return answer,
            }
        }
    }

    fn held_ms(&self) -> u64 {
        self.peer.wall_ms().saturating_sub(self.state.held_at_ms)
    }

    /// Records how long writes were held, and returns the sentence about it.
    fn end_hold(&mut self) -> String {
        self.state.held_ms = (!self.state.options.wait_for_quiet).then(|| self.held_ms());
        self.state
            .held_ms
            .map(|ms| format!(" Writes were held for {ms} ms."))
            .unwrap_or_default()
    }

    fn fault(&self, found: &str, expected: &str) -> Fault {
        obstacle(
            &self.spec.name,
            found,
            expected,
            format!("see `peer status {}`, and switch again", self.spec.name),
        )
    }

    async fn note(&mut self, step: String) {
        if !self.state.steps.contains(&step) {
            info!(job = %self.spec.name, %step, "switch went on");
            self.state.steps.push(step);
        }
        self.store().await;
    }

    async fn report_wait(&mut self, fault: Fault) {
        if self.state.fault.as_ref() != Some(&fault) {
            warn!(job = %self.spec.name, error = %fault, "switch cannot go on, and tries again");
            self.state.fault = Some(fault);
            self.store().await;
        }
    }

    async fn store(&mut self) {
        self.state.revision = self.state.revision.saturating_add(1);
        loop {
            let incarnation = self.peer.jobs().view().get(&self.spec.name).map(|record| record.incarnation);
            let change = JobTableChange::Register(self.state.publication(incarnation.unwrap_or_default()));
            if self.change(&self.spec.name, change).await.is_ok() {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn change(&self, job: &JobName, change: JobTableChange) -> Result<(), Fault> {
        let changed = self.peer.jobs().change(job, change).await;
        let refused = |error| {
            obstacle(
                &self.spec.name,
                format!("job {job}: {error}"),
                "a job table that takes the change",
                "see `peer jobs`",
            )
        };
        self.peer.jobs().broadcast(&changed.map_err(refused)?.0).await;
        Ok(())
    }
}

fn has_applied(sink: &SinkStatus, wanted: &GtidSet) -> bool {
    GtidSet::parse(&sink.applied).is_ok_and(|applied| wanted.is_subset_of(&applied))
}

/// Returns when a job's record has this value.
async fn await_register<R: Register + PartialEq>(peer: &PeerHandle, job: &JobName, value: R) {
    let (mut table, wanted) = (peer.jobs().watch(), Some(value));
    if table
        .wait_for(|table| table.get(job).and_then(|record| R::of(record)) == wanted)
        .await
        .is_err()
    {
        // This peer is ending, and another one continues.
        std::future::pending::<()>().await;
    }
}

fn shown((host, port): &(String, u16)) -> String {
    format!("{host}:{port}")
}
