//! Takes one cut-over from the phase that the job table has to its end (docs/algorithms/cutover.md).
//!
//! It may be dropped at any moment, and another may run beside it on another peer: every step can be repeated. Before the decision a fault
//! gives the cut-over up. After it there is no way but forward, so each step is tried until it succeeds.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::actors::cutover::readiness::{listed, streaming, way_back_of};
use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::core::cutover::server_order::{CutoverTerms, ObjectDefinition, ObjectKind, ServerAnswer, ServerObject, ServerOrder};
use crate::core::cutover::state::{Cutover, CutoverAbort, CutoverPhase, obstacle};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{JobId, JobInstanceId, JobName};
use crate::core::job::record::JobRecord;
use crate::core::job::register::Register;
use crate::core::job::spec::{JobSpec, StartPoint, Task};
use crate::core::job::status::SinkStatus;
use crate::core::redactable::redactable;
use crate::core::stable_hash::hex256;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::verify::report::VerifyOrder;

/// Time between two looks at something that applications wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Pause before a step that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The lag at which writes are held: applications wait about as long.
const LAG_MS_MAX: u64 = 1000;
/// A comparison that took no longer is made again while the writes are held: half of the 2 s that a cut-over aims at.
const HELD_COMPARISON_MAX: Duration = Duration::from_secs(1);
/// How long no row must change for `--wait-for-quiet`.
const QUIET: Duration = Duration::from_secs(2);
/// How long a job may take to get a sink: longer than a takeover.
const SINK_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) async fn drive(peer: PeerHandle, record: Arc<JobRecord>) {
    let (Some(spec), Some(state)) = (record.job_spec(), Cutover::of(&record)) else {
        return;
    };
    let mut driver = Driver {
        source: RemoteServer::new(&peer, &spec, Task::Source).at(&state.source),
        target: RemoteServer::new(&peer, &spec, Task::Sink).at(&state.target),
        terms: CutoverTerms {
            id: format!("{}/{}/{}", record.name, record.instance().0, state.number),
            meta_schema: spec.sink.meta_schema().to_owned(),
            holds_writes: !state.options.wait_for_quiet,
            has_way_back: !state.options.no_way_back,
            events: state.events.clone(),
        },
        peer: &peer,
        record: &record,
        spec: &spec,
        state,
        is_comparison_quick: false,
        given_up: None,
    };
    if !peer.me().is_self(&driver.state.driver) {
        driver.state.driver = peer.node().clone();
        driver.note(format!("Peer {} goes on with the switch.", peer.name())).await;
    }
    while driver.state.phase.is_running() {
        if let Err(fault) = driver.advance().await {
            driver.report_wait(fault).await;
            sleep(RETRY_PAUSE).await;
        }
    }
}

struct Driver<'a> {
    peer: &'a PeerHandle,
    record: &'a JobRecord,
    spec: &'a JobSpec,
    state: Cutover,
    terms: CutoverTerms,
    source: RemoteServer<'a>,
    target: RemoteServer<'a>,
    is_comparison_quick: bool,
    /// Why the held writes are to be let go again; `None` if they are not.
    given_up: Option<Fault>,
}

impl Driver<'_> {
    /// Does the work of the present phase. After an error it is to be done again.
    async fn advance(&mut self) -> Result<(), Fault> {
        let aborted = aborted(self.peer, &self.record.name, self.state.number);
        match self.state.phase {
            CutoverPhase::Preparing => {
                let prepared = tokio::select! { biased; fault = aborted => Err(fault), prepared = self.prepare() => prepared };
                self.state.held_at_ms = self.peer.wall_ms();
                match prepared {
                    Ok(()) => {
                        self.enter(CutoverPhase::Holding, "The job is up to date.".to_owned(), None)
                            .await
                    }
                    Err(fault) => {
                        self.enter(
                            CutoverPhase::Refused,
                            "Gave up. No write was held, and the job goes on.".to_owned(),
                            Some(fault),
                        )
                        .await
                    }
                }
            }
            CutoverPhase::Holding => {
                if self.given_up.is_none() {
                    self.given_up = tokio::select! { biased; fault = aborted => Some(fault), drained = self.drain_in_time() => drained.err() };
                }
                self.conclude().await?;
            }
            CutoverPhase::Committed => self.open().await?,
            CutoverPhase::Opened => self.await_way_back().await,
            CutoverPhase::Refused | CutoverPhase::Aborted | CutoverPhase::Done => {}
        }
        Ok(())
    }

    /// Everything that takes long and can be done while applications write.
    async fn prepare(&mut self) -> Result<(), Fault> {
        // First, so that an object which the target refuses is not found only after hours of comparing.
        self.carry_objects().await?;
        if !self.state.options.no_verify {
            self.note("Comparing both sides while they are in use.".to_owned()).await;
            let began = Instant::now();
            self.compare("").await?;
            self.is_comparison_quick = began.elapsed() < HELD_COMPARISON_MAX;
        }
        for server in [&mut self.source, &mut self.target] {
            server.ask(&ServerOrder::Prepare(self.terms.clone())).await?;
        }
        let is_near = |sink: &SinkStatus| sink.reason.is_none() && sink.lag_ms.is_some_and(|lag| lag <= LAG_MS_MAX);
        timeout(SINK_TIME_MAX, self.await_sink(&self.record.name, is_near))
            .await
            .map_err(|_| self.fault("it stays more than a second behind", "a job that is up to date"))??;
        self.expect_server(Task::Source, &self.state.source).await
    }

    /// Fails unless the server answers, and is still as it was checked: it may have failed over or restarted since the cut-over began.
    async fn expect_server(&self, task: Task, expected: &(String, u16)) -> Result<(), Fault> {
        let ServerAnswer {
            address: found,
            is_writable,
            ..
        } = RemoteServer::new(self.peer, self.spec, task).inspect().await?;
        if task == Task::Sink && is_writable && self.state.was_target_read_only {
            let fix = format!(
                "run SET PERSIST read_only = ON there; `peer verify {}` finds what applications wrote meanwhile",
                self.record.name
            );
            return Err(obstacle(
                &self.record.name,
                "the target has become writable, as after a restart",
                "a target that stays read-only until it is opened",
                fix,
            ));
        }
        if found == *expected {
            return Ok(());
        }
        Err(self.fault(
            &format!("{} has taken over from {}", shown(&found), shown(expected)),
            "the servers that were checked",
        ))
    }

    /// Runs `peer verify`, through changes of the sink's peer too.
    async fn compare(&mut self, when: &str) -> Result<(), Fault> {
        let whole = VerifyOrder {
            one_of: 1,
            cutover: Some(self.state.number),
            ..VerifyOrder::default()
        };
        let (mut order, mut seen_at) = (Some(whole.clone()), Instant::now());
        let report = loop {
            let record = self.peer.jobs().view().get(&self.record.name).cloned().unwrap_or_default();
            match self.peer.verifications().ask(self.peer, &record, order.take()).await {
                Ok(Some(report)) if report.is_done || report.reason.is_some() && !report.has_lost_sink => break report,
                Ok(Some(report)) if report.reason.is_none() => seen_at = Instant::now(),
                Err(fault) if seen_at.elapsed() > SINK_TIME_MAX => return Err(fault),
                _ => order = Some(whole.clone()),
            }
            sleep(2 * POLL_INTERVAL).await;
        };
        let failure = report
            .reason
            .as_ref()
            .or(report.tables.iter().find_map(|table| table.failure.as_ref()));
        if let Some(found) = failure
            .cloned()
            .or((report.differences() > 0).then(|| format!("{} rows differ", report.differences()).into()))
        {
            let job = &self.record.name;
            return Err(obstacle(
                job,
                found,
                "equal rows on both sides",
                format!("`peer verify {job} --show` tells more, and `--repair apply` mends rows"),
            ));
        }
        let unsettled: u64 = report.tables.iter().map(|table| table.unsettled).sum();
        let left_out = report.tables.iter().filter(|table| table.left_out.is_some()).count();
        let except = if (unsettled, left_out) == (0, 0) {
            String::new()
        } else {
            format!(" Not compared: {unsettled} rows that kept changing, {left_out} merged or filtered tables.")
        };
        self.note(format!("Compared {} rows{when}: no difference.{except}", report.rows()))
            .await;
        Ok(())
    }

    /// Makes the missing objects, and tries the triggers. Objects depend on each other, so those that fail are tried again as long as others succeed.
    async fn carry_objects(&mut self) -> Result<(), Fault> {
        let (mut left, mut outcome) = (self.state.missing.clone(), Ok(()));
        while !left.is_empty() && outcome.is_ok() {
            let mut failed = Vec::new();
            for object in &left {
                let order = if object.kind == ObjectKind::Trigger {
                    ServerOrder::TryTrigger
                } else {
                    ServerOrder::Create
                };
                failed.extend(self.carry(object, order).await.err().map(|fault| (object.clone(), fault)));
            }
            if failed.len() == left.len() {
                outcome = Err(failed[0].1.clone());
            }
            left = failed.into_iter().map(|(object, _)| object).collect();
        }
        let made = listed(
            self.state
                .missing
                .iter()
                .filter(|object| object.kind != ObjectKind::Trigger && !left.contains(object)),
        );
        if !made.is_empty() {
            self.note(format!("Made on the target: {made}.")).await;
        }
        outcome
    }

    async fn carry(&mut self, object: &ServerObject, order: fn(ObjectDefinition) -> ServerOrder) -> Result<(), Fault> {
        let job = &self.record.name;
        let explain = |fault: Fault| {
            let fix = match fault.code {
                ErrorCode::LockConflict => {
                    "end the transaction that uses its table on the target: see information_schema.INNODB_TRX there"
                }
                _ => "correct it on the source, or make it on the target by hand, an account with its grants",
            };
            obstacle(
                job,
                redactable!("{object}: {}", fault.found),
                "an object that the target takes",
                fix,
            )
        };
        if let Some(definition) = self
            .source
            .ask(&ServerOrder::Show(object.clone()))
            .await
            .map_err(explain)?
            .definition
        {
            self.target.ask(&order(definition)).await.map_err(explain)?;
        }
        Ok(())
    }

    async fn drain_in_time(&mut self) -> Result<(), Fault> {
        let late = self.fault(
            &format!(
                "the target did not get the last write within {} ms",
                self.state.options.timeout_ms
            ),
            "a job that keeps up, and no prepared XA transaction",
        );
        let left_ms = self
            .state
            .options
            .timeout_ms
            .checked_sub(self.held_ms())
            .ok_or_else(|| late.clone())?;
        timeout(Duration::from_millis(left_ms), self.drain())
            .await
            .unwrap_or(Err(late))
    }

    /// Holds the writes, waits until the target has the last of them, and asks the source to commit.
    async fn drain(&mut self) -> Result<(), Fault> {
        let held = self
            .order_source(&ServerOrder::Hold(self.terms.clone()))
            .await
            .map_err(|fault| match fault.code {
                ErrorCode::LockConflict => obstacle(
                    &self.record.name,
                    "the writes could not be held within a second",
                    "no long write and no LOCK TABLES on the source",
                    "switch when it has ended",
                ),
                _ => fault,
            })?;
        if held.is_committed.is_some() {
            return Ok(());
        }
        if self.terms.holds_writes {
            self.note(format!("Writes are held on {}.", shown(&self.state.source))).await;
            self.await_applied(&held.executed).await?;
            self.note(format!(
                "The target has the last transaction after {} ms: {}.",
                self.held_ms(),
                held.executed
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
        } else {
            self.note("Waiting until applications stop writing to the job's tables.".to_owned())
                .await;
            self.await_quiet().await?;
        }
        self.expect_server(Task::Sink, &self.state.target).await?;
        self.order_source(&ServerOrder::Commit(self.terms.clone(), held.executed))
            .await
            .map(drop)
    }

    /// Returns when the target has all that the source had a moment ago, and that has brought no row for a while.
    async fn await_quiet(&mut self) -> Result<(), Fault> {
        let (mut written, mut since) = (None, Instant::now());
        loop {
            let asked_at = Instant::now();
            let executed = self.order_source(&ServerOrder::Inspect).await?.executed;
            let sink = self.await_applied(&executed).await?;
            let now = Some((sink.epoch, sink.totals.rows));
            if now != written {
                (written, since) = (now, Instant::now());
            } else if asked_at >= since + QUIET {
                return Ok(());
            }
            sleep(QUIET / 10).await;
        }
    }

    /// Aborts unless the source has decided, and follows its decision. This also tells what became of a commit whose answer was lost.
    async fn conclude(&mut self) -> Result<(), Fault> {
        let source = shown(&self.state.source);
        if self.source.ask(&ServerOrder::Abort(self.terms.clone())).await?.is_committed == Some(true) {
            let state = if self.terms.holds_writes {
                "stays read-only"
            } else {
                "is quiet, and it is for you to keep it so"
            };
            self.enter(CutoverPhase::Committed, format!("Decided: {source} {state}."), None)
                .await;
            return Ok(());
        }
        let fault = self.given_up.take().unwrap_or_else(|| {
            self.fault(
                "the source did not stay read-only, or another peer gave up",
                "writes that stay held",
            )
        });
        let held = self.end_hold();
        self.enter(
            CutoverPhase::Aborted,
            format!("Gave up. {source} is as it was, and the job goes on.{held}"),
            Some(fault),
        )
        .await;
        Ok(())
    }

    async fn open(&mut self) -> Result<(), Fault> {
        let instance = self.way_back_instance();
        let name = way_back_of(self.spec, &self.state, StartPoint::Now).name;
        let known = self.peer.jobs().view().get(&name).filter(|record| record.is_alive()).cloned();
        if known.as_ref().is_none_or(|record| record.instance != instance) {
            self.stop_job().await?;
            if self.terms.has_way_back {
                if known.is_some_and(|record| Cutover::has_retired(&record)) {
                    self.change(&name, JobTableChange::Purge).await?;
                }
                self.submit_way_back(instance).await?;
            }
        }
        self.target.ask(&ServerOrder::Open(self.terms.clone())).await?;
        let held = self.end_hold();
        if !self.terms.events.is_empty() {
            self.note(format!(
                "Disabled on the source and enabled on the target: {}.",
                listed(&self.terms.events)
            ))
            .await;
        }
        self.enter(
            CutoverPhase::Opened,
            format!("Opened {}: send the applications there.{held}", shown(&self.state.target)),
            None,
        )
        .await;
        Ok(())
    }

    /// The source's row makes the id unique, and two drivers submit the same instance.
    fn way_back_instance(&self) -> JobInstanceId {
        JobInstanceId(hex256(self.terms.id.as_bytes())[..32].to_owned())
    }

    fn is_name_taken(&self, back: &JobName) -> bool {
        self.peer
            .jobs()
            .view()
            .get(back)
            .is_some_and(|record| record.is_alive() && record.instance != self.way_back_instance())
    }

    /// Stops the job, and gives the target the triggers that it must not have while the job runs.
    async fn stop_job(&mut self) -> Result<(), Fault> {
        let (job, reason) = (&self.record.name, format!("switched to {}", shown(&self.state.target)));
        if !self
            .peer
            .jobs()
            .view()
            .get(job)
            .is_some_and(|record| record.holds.values().any(|hold| hold.is_cutover))
        {
            self.drain_late_writes().await;
            self.change(job, JobTableChange::Retire(reason)).await?;
        }
        let id = JobId {
            name: job.clone(),
            incarnation: self.record.incarnation,
        };
        self.target
            .ask(&ServerOrder::Retire(self.terms.clone(), id, self.record.instance().clone()))
            .await?;
        let triggers: Vec<ServerObject> = self
            .state
            .missing
            .iter()
            .filter(|object| object.kind == ObjectKind::Trigger)
            .cloned()
            .collect();
        if triggers.is_empty() {
            return Ok(());
        }
        for trigger in &triggers {
            self.carry(trigger, ServerOrder::Create).await?;
        }
        self.note(format!("Made on the target: {}.", listed(&triggers))).await;
        Ok(())
    }

    /// Privileged accounts could write while the decision was recorded. Without a way back they no longer can, so the target can get all of it.
    async fn drain_late_writes(&mut self) {
        if self.terms.has_way_back || !self.terms.holds_writes {
            return;
        }
        let limit = Duration::from_millis(self.state.options.timeout_ms);
        let drained = async {
            let executed = self.source.inspect().await?.executed;
            self.await_applied(&executed).await
        };
        if !matches!(timeout(limit, drained).await, Ok(Ok(_))) {
            self.note("Warning: what privileged accounts wrote during the decision may be missing on the target.".to_owned())
                .await;
        }
    }

    async fn submit_way_back(&mut self, instance: JobInstanceId) -> Result<(), Fault> {
        let start = self.target.ask(&ServerOrder::MarkStart(self.terms.clone())).await?.executed;
        let back = way_back_of(self.spec, &self.state, StartPoint::Gtid(start.clone()));
        if self.is_name_taken(&back.name) {
            self.note(format!(
                "Another job has taken the name {}. Submit the way back yourself, to start after {start}.",
                back.name
            ))
            .await;
            return Ok(());
        }
        self.change(
            &back.name,
            JobTableChange::Submit {
                spec: serde_json::json!(back),
                instance,
                update: false,
                expect_version: None,
            },
        )
        .await?;
        self.note(format!(
            "Stopped job {}, and submitted the way back as job {}.",
            self.record.name, back.name
        ))
        .await;
        Ok(())
    }

    async fn await_way_back(&mut self) {
        let back = way_back_of(self.spec, &self.state, StartPoint::Now).name;
        if !self.terms.has_way_back {
            return self
                .enter(
                    CutoverPhase::Done,
                    format!("Job {} is stopped, and there is no way back.", self.record.name),
                    None,
                )
                .await;
        }
        if !self.is_name_taken(&back)
            && let Ok(Ok(_)) = timeout(SINK_TIME_MAX, self.await_sink(&back, |sink| sink.reason.is_none())).await
        {
            return self
                .enter(
                    CutoverPhase::Done,
                    format!("The way back streams. To go back, run `peer switch {back}`."),
                    None,
                )
                .await;
        }
        let fault = obstacle(
            &self.record.name,
            "it is done, but the way back does not stream",
            "an old source that follows the new one",
            format!("see `peer status {back}`"),
        );
        self.enter(
            CutoverPhase::Done,
            "The way back does not stream yet.".to_owned(),
            Some(fault),
        )
        .await;
    }

    async fn await_applied(&self, wanted: &GtidSet) -> Result<SinkStatus, Fault> {
        self.await_sink(&self.record.name, |sink| {
            GtidSet::parse(&sink.applied).is_ok_and(|applied| wanted.is_subset_of(&applied))
        })
        .await
    }

    /// Waits until a job streams with such a status. It fails as soon as the job is held.
    async fn await_sink(&self, job: &JobName, is_wanted: impl Fn(&SinkStatus) -> bool) -> Result<SinkStatus, Fault> {
        while self.peer.jobs().view().get(job).is_some_and(|record| record.holds.is_empty()) {
            if let Some(sink) = streaming(self.peer, job).await.filter(&is_wanted) {
                return Ok(sink);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(self.fault("the job was paused or stopped, or has failed", "a job that runs"))
    }

    /// Gives an order until the source answers it. The caller bounds the time.
    async fn order_source(&mut self, order: &ServerOrder) -> Result<ServerAnswer, Fault> {
        loop {
            match self.source.ask(order).await {
                Err(fault) if is_transient(&fault) => sleep(RETRY_PAUSE).await,
                answer => return answer,
            }
        }
    }

    fn held_ms(&self) -> u64 {
        self.peer.wall_ms().saturating_sub(self.state.held_at_ms)
    }

    /// Notes how long writes were held, and returns the sentence about it.
    fn end_hold(&mut self) -> String {
        self.state.held_ms = self.terms.holds_writes.then(|| self.held_ms());
        self.state
            .held_ms
            .map(|ms| format!(" Writes were held for {ms} ms."))
            .unwrap_or_default()
    }

    fn fault(&self, found: &str, expected: &str) -> Fault {
        obstacle(
            &self.record.name,
            found,
            expected,
            format!("see `peer status {}`, and switch again", self.record.name),
        )
    }

    /// Goes on to a phase only when that is on disk and pushed: whoever takes over must know that writes may be held.
    async fn enter(&mut self, phase: CutoverPhase, step: String, fault: Option<Fault>) {
        (self.state.phase, self.state.fault) = (phase, fault);
        self.note(step).await;
    }

    async fn note(&mut self, step: String) {
        if !self.state.steps.contains(&step) {
            info!(job = %self.record.name, %step, "switch went on");
            self.state.steps.push(step);
        }
        self.store().await;
    }

    async fn report_wait(&mut self, fault: Fault) {
        if self.state.fault.as_ref() != Some(&fault) {
            warn!(job = %self.record.name, error = %fault, "switch cannot go on, and tries again");
            self.state.fault = Some(fault);
            self.store().await;
        }
    }

    async fn store(&mut self) {
        self.state.revision += 1;
        while self
            .change(
                &self.record.name,
                JobTableChange::Register(self.state.write(self.record.incarnation)),
            )
            .await
            .is_err()
        {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn change(&self, job: &JobName, change: JobTableChange) -> Result<(), Fault> {
        let changed = self.peer.jobs().change(job, change).await;
        let (record, _) = changed.map_err(|error| {
            obstacle(
                &self.record.name,
                format!("job {job}: {error}"),
                "a job table that takes the change",
                "see `peer jobs`",
            )
        })?;
        self.peer.jobs().broadcast(&record).await;
        Ok(())
    }
}

/// Returns when an operator has asked to give the cut-over up.
async fn aborted(peer: &PeerHandle, job: &JobName, number: u16) -> Fault {
    let mut table = peer.jobs().watch();
    if table
        .wait_for(|table| table.get(job).and_then(|record| CutoverAbort::of(record)) == Some(CutoverAbort(number)))
        .await
        .is_err()
    {
        // This peer is ending, and another one goes on.
        return std::future::pending().await;
    }
    obstacle(job, "an operator aborted it", "", "switch again when you are ready")
}

fn shown((host, port): &(String, u16)) -> String {
    format!("{host}:{port}")
}
