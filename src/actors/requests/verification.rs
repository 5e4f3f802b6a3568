//! Comparisons of a job's two sides: run on the peer of its sink, asked for through any peer.
//!
//! The report is kept in the target every few seconds, so that a comparison goes on where it was when the job or the command comes back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::row_settlement::settle_rows;
use crate::core::alert::verdict::VerifyVerdict;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{JobId, JobName, NodeId};
use crate::core::job::record::{HoldKind, JobRecord};
use crate::core::job::register::Register;
use crate::core::job::spec::{DatabaseSpec, JobSpec, Task};
use crate::core::job::status::SinkStatus;
use crate::core::placement::reach::address;
use crate::core::placement::summary::Placed;
use crate::core::scope::selection::EmptyRules;
use crate::core::stream::progress::CopyRow;
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::verify::question::{RowsAnswer, RowsQuestion};
use crate::core::verify::report::{Repair, TableResult, VerifyOrder, VerifyReport};
use crate::flow::error::FlowError;
use crate::flow::sink::verify_feed::Applied;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::sink::ownership::store::{Ownership, ReportKind};
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::schema::tables;
use crate::mysql::source::session;
use crate::mysql::verify::comparison::{self, AppliedNow, AskSource, IsCopiedAgain, VerifyArgs};
use crate::mysql::verify::digester_pool::DigesterPool;
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// How long the peer of the sink may take to answer; below what a command waits (10 s).
const ANSWER_TIME_MAX: Duration = Duration::from_secs(8);
/// How long the source's side may take for one question.
const DIGEST_TIME_MAX: Duration = Duration::from_secs(300);
/// How often a report is kept in the target: what is compared again after an interruption.
const KEEP_EVERY: Duration = Duration::from_secs(5);

pub(super) const NOT_HERE: FlowError = FlowError::Ended {
    while_: "both sides were compared: the job does not run here any more",
};

/// The comparisons that run on this peer, or ran last. Clones share them.
#[derive(Clone, Default)]
pub struct Verifications {
    reports: Arc<Mutex<BTreeMap<JobId, Comparison>>>,
    /// Held while one is started: two requests at once start one comparison.
    starting: Arc<tokio::sync::Mutex<()>>,
    digesters: DigesterPool,
}

struct Comparison {
    report: watch::Receiver<VerifyReport>,
    stop: CancellationToken,
}

impl Comparison {
    fn is_running(&self) -> bool {
        let report = self.report.borrow();
        !report.is_done && report.reason.is_none() && self.report.has_changed().is_ok()
    }

    /// Returns the whole report once it has ended, and only its progress before that.
    fn current_report(&self) -> VerifyReport {
        let so_far = self.report.borrow().clone();
        if self.is_running() {
            return so_far.of_progress();
        }
        self.report.borrow().clone()
    }
}

impl Verifications {
    /// Starts a comparison, or returns the report of the one that runs or ran last: from the peer of the job's sink, wherever that is.
    ///
    /// # Errors
    /// Nobody runs the job's sink, or its peer refuses.
    pub async fn ask(
        &self,
        peer: &PeerHandle,
        record: &JobRecord,
        order: Option<VerifyOrder>,
    ) -> Result<Option<VerifyReport>, Fault> {
        let claim = record.claim.as_ref().filter(|claim| !claim.is_released);
        if claim.is_none() && order.is_none() && !is_finished(record) {
            // The target has the last report, whoever compared.
            return self.answer_here(peer, record, order).await;
        }
        let owner = match is_finished(record) {
            true => finished_owner(peer, record),
            false => claim.map(|claim| claim.owner.clone()),
        };
        let owner = &owner.ok_or_else(|| not_running(&record.name))?;
        if peer.me().is_self(owner) {
            return self.answer_here(peer, record, order).await;
        }
        let question = Request::Verify {
            job: record.name.clone(),
            order: Json::new(order),
        };
        let address = peer.me().address_of(owner).ok_or_else(|| not_running(&record.name))?;
        match timeout(ANSWER_TIME_MAX, peer.me().endpoint().ask(address, &question)).await {
            Ok(Ok(Response::Verified { report })) => Ok(report.into_inner()),
            Ok(Ok(Response::Refused { fault })) => Err(fault.into_inner()),
            _ => Err(not_running(&record.name)),
        }
    }

    pub async fn answer(&self, peer: &PeerHandle, job: &JobName, order: Option<VerifyOrder>) -> Response {
        let record = peer.jobs().view().get(job).cloned();
        let answered = match record {
            Some(record) => self.answer_here(peer, &record, order).await,
            None => Err(not_running(job)),
        };
        match answered {
            Ok(report) => Response::Verified {
                report: Json::new(report),
            },
            Err(fault) => Response::Refused { fault: Json::new(fault) },
        }
    }

    pub(super) fn digesters(&self) -> DigesterPool {
        self.digesters.clone()
    }

    /// Answers another peer about rows of a source.
    ///
    /// # Errors
    /// This machine's secret does not allow the question.
    pub async fn digest_rows(
        &self,
        peer: &PeerHandle,
        spec: &JobSpec,
        server: &(String, u16),
        table: &TableSchema,
        rows: &RowsQuestion,
    ) -> Result<Response, Fault> {
        Ok(match self.answer_about_source(spec, server, table, rows).await {
            Ok(answer) => Response::RowsDigested {
                answer: Json::new(answer),
            },
            Err(error) if error.code() == ErrorCode::SecretUseForbidden => return Err(error.fault()),
            Err(error) => Response::Examined {
                report: Json::new(Some(FlowError::from(error).report(peer.wall_text()))),
            },
        })
    }

    async fn answer_about_source(
        &self,
        spec: &JobSpec,
        server: &(String, u16),
        table: &TableSchema,
        rows: &RowsQuestion,
    ) -> Result<RowsAnswer, Error> {
        let server = spec.source.endpoint.at(server);
        credentials::permit(spec, Task::Source)?;
        credentials::permit_schemas(&server, [table.name.schema.as_str()])?;
        if *rows != RowsQuestion::TableNames {
            return self.digesters.answer(&server, table, rows).await;
        }
        let mut session = session::connect(&server).await?;
        let chosen = tables::chosen(&mut session, spec, EmptyRules::Accepted)
            .await?
            .map_err(tables::first)?;
        let executed = heartbeat::read(&mut session).await?.executed;
        session.close().await;
        Ok(RowsAnswer {
            tables: chosen.into_iter().map(|table| table.name).collect(),
            executed,
            ..RowsAnswer::default()
        })
    }

    async fn answer_here(
        &self,
        peer: &PeerHandle,
        record: &JobRecord,
        order: Option<VerifyOrder>,
    ) -> Result<Option<VerifyReport>, Fault> {
        let job = record.job_id();
        let spec = spec_of(record)?;
        credentials::permit(&spec, Task::Sink).map_err(|error| error.fault())?;
        match order {
            Some(order) => self.start(peer, job, &spec, order).await.map(Some),
            None => {
                let known = self.lock().get(&job).map(Comparison::current_report);
                match known {
                    Some(report) => Ok(Some(report)),
                    None => Ok(read_report(&Ownership::of(spec.require_mysql("`peer verify`")?), &job)
                        .await?
                        .map(interrupted)),
                }
            }
        }
    }

    async fn start(&self, peer: &PeerHandle, job: JobId, spec: &JobSpec, order: VerifyOrder) -> Result<VerifyReport, Fault> {
        let _starting = self.starting.lock().await;
        let running = self
            .lock()
            .get(&job)
            .filter(|known| known.is_running())
            .map(|known| (known.report.borrow().clone(), known.stop.clone()));
        if let Some((report, stop)) = running {
            if order.stop {
                stop.cancel();
            } else if report.order != order {
                return Err(is_running(&job.name));
            }
            return Ok(report);
        }
        if order.stop {
            return Err(not_running(&job.name));
        }
        let sink = spec.require_mysql("`peer verify`")?;
        let target = Ownership::of(sink);
        let (tables, copy) = target.tables(&job).await.map_err(|error| error.fault())?;
        let is_finished = peer.jobs().view().get(&job.name).is_some_and(|record| is_finished(record));
        if tables.is_empty() || !is_comparable(peer, &job.name).await {
            return Err(not_running(&job.name));
        }
        if is_finished && order.repair == Repair::Apply {
            let fix = "use `--repair dry` and run its statements, or copy again";
            return Err(Fault::new(
                ErrorCode::VerifyUnavailable,
                format!("repair of job {}", job.name),
                "a finished copy, which no longer owns the target",
                "a job that runs",
                fix,
            ));
        }
        credentials::permit(spec, Task::Sink).map_err(|error| error.fault())?;
        let before = read_report(&target, &job).await?;
        let (tables, report) = begin(peer, tables, &copy, order, before)?;
        let (sender, receiver) = watch::channel(report.clone());
        let stop = CancellationToken::new();
        let comparison = Comparison {
            report: receiver,
            stop: stop.clone(),
        };
        self.lock().insert(job.clone(), comparison);
        let ask_source = self.ask_source(peer, spec);
        let args = VerifyArgs {
            tables,
            target: spec.sink.endpoint().clone(),
            digesters: self.digesters.clone(),
            settle: settle_rows(peer, &job, sink, ask_source.clone()),
            ask_source,
            applied: if is_finished {
                Arc::new(|| {
                    Some(Applied {
                        is_final: true,
                        ..Applied::default()
                    })
                })
            } else {
                applied(peer, &job)
            },
            is_copied_again: copies(&target, &job, copy),
            report: sender.clone(),
        };
        info!(job = %job, tables = report.tables.len(), "comparison of both sides started");
        let (known, peer) = (self.clone(), peer.clone());
        tokio::spawn(async move {
            let ended = sender.subscribe();
            if run(peer.clone(), &job, args, target, sender, stop).await {
                // The target has its report, and whoever asks reads it there.
                known.lock().retain(|_, comparison| !comparison.report.same_channel(&ended));
            }
            publish_verdict(&peer, &job, &ended).await;
        });
        Ok(report)
    }

    /// The way to the source: through the first peer that may run the source task and can log in.
    pub(super) fn ask_source(&self, peer: &PeerHandle, spec: &JobSpec) -> AskSource {
        let (peer, spec, known) = (peer.clone(), Arc::new(spec.clone()), self.clone());
        Arc::new(move |table, rows| {
            let (peer, spec, known) = (peer.clone(), Arc::clone(&spec), known.clone());
            Box::pin(async move {
                let server = streamed_server(&peer, &spec).await.ok_or(FlowError::Ended {
                    while_: "both sides were compared: the job is changing to another server of its source",
                })?;
                let mut outcome = Err(FlowError::Ended {
                    while_: "both sides were compared: no peer may run the source",
                });
                for source in source_peers(&peer, &spec) {
                    outcome = known
                        .ask_peer(&peer, &source, &spec, (server.host.clone(), server.port), &table, &rows)
                        .await;
                    if !outcome
                        .as_ref()
                        .is_err_and(|error| error.disposition() == Disposition::Replace)
                    {
                        break;
                    }
                }
                outcome
            })
        })
    }

    async fn ask_peer(
        &self,
        peer: &PeerHandle,
        source: &NodeId,
        spec: &JobSpec,
        server: (String, u16),
        table: &TableSchema,
        rows: &RowsQuestion,
    ) -> Result<RowsAnswer, FlowError> {
        let me = peer.me();
        if me.is_self(source) {
            return Ok(self.answer_about_source(spec, &server, table, rows).await?);
        }
        let question = Request::DigestRows {
            job: spec.name.clone(),
            server,
            table: Json::new(table.clone()),
            rows: Json::new(rows.clone()),
        };
        let gone = || FlowError::Ended {
            while_: "both sides were compared: the peer of the source is gone",
        };
        let answered = timeout(
            DIGEST_TIME_MAX,
            me.endpoint().ask(me.address_of(source).ok_or_else(gone)?, &question),
        )
        .await;
        match answered.map_err(|_| FlowError::Silent { limit: DIGEST_TIME_MAX })?? {
            Response::RowsDigested { answer } => Ok(answer.into_inner()),
            Response::Examined { report } => Err(report.into_inner().map_or_else(gone, |report| FlowError::Reported {
                peer: source.clone(),
                report: Box::new(report),
            })),
            Response::Refused { fault } => Err(fault.into_inner().into()),
            _ => Err(gone()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, Comparison>> {
        // A panic while it was held leaves whole entries.
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the peers that may read the source, beginning with the one that has run the source task.
fn source_peers(peer: &PeerHandle, spec: &JobSpec) -> Vec<NodeId> {
    let last = peer
        .jobs()
        .view()
        .get(&spec.name)
        .and_then(|record| record.claim.as_ref()?.source.clone());
    let mut eligible = Placed::of(spec, &peer.view().roster, None, None).source.eligible;
    eligible.sort_by_key(|(id, _)| Some(id) != last.as_ref());
    eligible.into_iter().map(|(id, _)| id).collect()
}

/// Whether the job was a copy without a stream, and is done.
fn is_finished(record: &JobRecord) -> bool {
    record.holds.values().any(|hold| hold.kind == HoldKind::Done)
}

/// Returns the peer that compares a finished copy: its last owner, or else the best one for its sink.
fn finished_owner(peer: &PeerHandle, record: &JobRecord) -> Option<NodeId> {
    let view = peer.view();
    let best = || {
        Some(
            Placed::of(&record.job_spec()?, &view.roster, None, None)
                .sink
                .eligible
                .first()?
                .0
                .clone(),
        )
    };
    Some(record.claim.as_ref()?.owner.clone())
        .filter(|owner| view.is_live(owner))
        .or_else(best)
}

async fn is_comparable(peer: &PeerHandle, job: &JobName) -> bool {
    peer.jobs().view().get(job).is_some_and(|record| is_finished(record)) || sink_status(peer, job).await.is_some()
}

/// Compares the tables, and then lists those that the job selects on the source and has not created on the target.
async fn compare_all(args: VerifyArgs, target: &Ownership, job: &JobId) -> Result<(), FlowError> {
    let (ask_source, applied, report, first) = (
        args.ask_source.clone(),
        args.applied.clone(),
        args.report.clone(),
        args.tables.first().cloned(),
    );
    comparison::run(args).await?;
    let Some(first) = first.filter(|_| report.borrow().order.tables.is_empty()) else {
        return Ok(());
    };
    let unknown = async |selected: Vec<TableName>| {
        let known = BTreeSet::from_iter(target.tables(job).await?.0.into_iter().map(|table| table.name));
        Ok::<_, FlowError>(Vec::from_iter(selected.into_iter().filter(|name| !known.contains(name))))
    };
    let selected = ask_source(first, RowsQuestion::TableNames).await?;
    let mut missing = unknown(selected.tables).await?;
    if !missing.is_empty() {
        comparison::await_applied(&applied, &selected.executed).await?;
        missing = unknown(missing).await?;
    }
    report.send_modify(|report| {
        report.tables.extend(missing.iter().map(|name| TableResult {
            source: name.to_string(),
            target: name.to_string(),
            definition_differences: vec!["the job selects the table, but has not created it on the target".to_owned()],
            is_done: true,
            ..TableResult::default()
        }));
    });
    Ok(())
}

/// Returns the server of `hosts` that the job's stream reads, since another one may be behind the target; `None` if it reads none at the moment.
async fn streamed_server(peer: &PeerHandle, spec: &JobSpec) -> Option<DatabaseSpec> {
    if spec.source.standbys.is_empty() || peer.jobs().view().get(&spec.name).is_some_and(|record| is_finished(record)) {
        return Some(spec.source.endpoint.clone());
    }
    let sink = sink_status(peer, &spec.name).await.filter(|sink| sink.reason.is_none())?;
    let read = peer.reports().ask(&spec.name, &sink.source?).await?.source?.server?;
    spec.source.servers().into_iter().find(|server| address(server) == read)
}

/// The job's tables in their order, and the report with which a comparison begins or goes on.
pub(super) fn begin(
    peer: &PeerHandle,
    tables: Vec<TableSchema>,
    copy: &[CopyRow],
    order: VerifyOrder,
    before: Option<VerifyReport>,
) -> Result<(Vec<Arc<TableSchema>>, VerifyReport), Fault> {
    if let Some(unknown) = order
        .tables
        .iter()
        .find(|name| !tables.iter().any(|table| table.name == **name))
    {
        return Err(Fault::new(
            ErrorCode::UnknownTable,
            format!("table {unknown}"),
            "no table of the job",
            "the name of a table on the source, as `peer plan` shows it",
            "correct --table, or leave it out to compare all tables",
        ));
    }
    let is_chosen = |table: &TableSchema| order.tables.is_empty() || order.tables.contains(&table.name);
    let tables: Vec<Arc<TableSchema>> = tables.into_iter().filter(is_chosen).map(Arc::new).collect();
    let resumed = before.filter(|before| !before.is_done && before.order == order);
    let results = tables.iter().map(|table| {
        let name = table.name.to_string();
        let known = resumed
            .iter()
            .flat_map(|before| &before.tables)
            .find(|known| known.source == name);
        let is_copied = copy
            .iter()
            .all(|row| row.table != table.name || row.is_done && !row.lacks_indexes);
        TableResult {
            target: table.on_target().name.to_string(),
            left_out: left_out(table, is_copied).map(str::to_owned),
            source: name,
            failure: None,
            ..known.cloned().unwrap_or_default()
        }
    });
    let report = VerifyReport {
        peer: peer.name().to_owned(),
        tables: results.collect(),
        started_at: resumed
            .as_ref()
            .map_or_else(|| peer.wall_text(), |before| before.started_at.clone()),
        order,
        ..VerifyReport::default()
    };
    Ok((tables, report))
}

/// Why the rows of a table need not be equal. `None` if they must be.
fn left_out(table: &TableSchema, is_copied: bool) -> Option<&'static str> {
    let map = table.map.as_ref();
    if !is_copied {
        Some("it is still being copied")
    } else if map.is_some_and(|map| map.merge) {
        Some("other tables are written into the same one (merge)")
    } else if map.is_some_and(|map| !map.skip.is_empty()) {
        Some("the job leaves out kinds of changes (filter.skip)")
    } else {
        None
    }
}

/// Returns whether the target has the report at the end.
async fn run(
    peer: PeerHandle,
    job: &JobId,
    args: VerifyArgs,
    target: Ownership,
    report: watch::Sender<VerifyReport>,
    stop: CancellationToken,
) -> bool {
    // One that goes on after an interruption has read its first rows at some earlier time.
    let started_at = (report.borrow().rows() == 0).then(Instant::now);
    let mut comparing = std::pin::pin!(compare_all(args, &target, job));
    let mut ticks = interval(KEEP_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let ended = loop {
        tokio::select! {
            ended = &mut comparing => break ended,
            () = stop.cancelled() => break Err(FlowError::Ended { while_: "both sides were compared: an operator stopped it" }),
            _ = ticks.tick() => {}
        }
        if !is_comparable(&peer, &job.name).await {
            break Err(NOT_HERE);
        }
        report.send_modify(|report| report.seen_at = Some(peer.wall_text()));
        let so_far = report.borrow().clone();
        store_report(&target, job, &so_far).await;
    };
    let has_lost_sink = ended.is_err() && !is_comparable(&peer, &job.name).await;
    let last = VerifyReport {
        seen_at: Some(peer.wall_text()),
        has_lost_sink,
        is_done: ended.is_ok(),
        reason: ended.as_ref().err().map(FlowError::message),
        ..report.borrow().clone()
    };
    if let (Some(feed), Some(started_at)) = (peer.me().verify_feeds().of(job), started_at)
        && last.proves_equal()
    {
        feed.offer_proof(last.clone(), started_at);
    }
    let (rows, differences) = (last.rows(), last.differences());
    // Whoever sees the end may start the next comparison, which reads this report from the target.
    let is_kept = store_report(&target, job, &last).await;
    report.send_replace(last);
    match ended {
        Ok(()) => info!(job = %job, rows, differences, "both sides are compared"),
        Err(error) => warn!(job = %job, rows, differences, %error, "comparison ended early; `peer verify` goes on from here"),
    }
    is_kept
}

/// Tells the alerts what a comparison found.
async fn publish_verdict(peer: &PeerHandle, job: &JobId, report: &watch::Receiver<VerifyReport>) {
    let last = peer.jobs().view().get(&job.name).and_then(|record| VerifyVerdict::of(record));
    let Some(verdict) = last.unwrap_or_default().after(&report.borrow()) else {
        return;
    };
    if let Err(error) = peer.jobs().publish(&job.name, verdict.write(job.incarnation)).await {
        warn!(job = %job, %error, "the result of the comparison did not reach the alerts");
    }
}

/// Returns whether the target took it.
async fn store_report(target: &Ownership, job: &JobId, report: &VerifyReport) -> bool {
    let text = serde_json::to_string(report).expect("a report has only text keys");
    let kept = target.keep_report(job, ReportKind::Asked, &text).await;
    if let Err(error) = &kept {
        warn!(job = %job, %error, "the report of the comparison was not kept in the target");
    }
    kept.is_ok()
}

async fn read_report(target: &Ownership, job: &JobId) -> Result<Option<VerifyReport>, Fault> {
    let text = target.report(job, ReportKind::Asked).await.map_err(|error| error.fault())?;
    // One of another version is no report.
    Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
}

/// A report that nobody goes on with.
fn interrupted(mut report: VerifyReport) -> VerifyReport {
    if !report.is_done && report.reason.is_none() {
        report.reason = Some(format!("peer {}, which compared, has ended", report.peer).into());
        report.has_lost_sink = true;
    }
    report
}

pub(super) fn applied(peer: &PeerHandle, job: &JobId) -> AppliedNow {
    let (feeds, job) = (peer.me().verify_feeds().clone(), job.clone());
    Arc::new(move || feeds.of(&job).map(|feed| feed.applied()))
}

/// Tells a copy from an earlier one of the same table. `before` is what was there when the comparison began.
pub(super) fn copies(target: &Ownership, job: &JobId, before: Vec<CopyRow>) -> IsCopiedAgain {
    let (target, job, before) = (target.clone(), job.clone(), Arc::new(before));
    Arc::new(move |table: TableName| {
        let (target, job, before) = (target.clone(), job.clone(), before.clone());
        Box::pin(async move {
            let now = target.copy_of(&job, &table).await?;
            let before = before.iter().find(|row| row.table == table);
            let is_of_same =
                |now: &CopyRow| before.is_some_and(|before| before.is_done == now.is_done && before.since == now.since);
            Ok(now.is_some_and(|now| !is_of_same(&now)))
        })
    })
}

/// Returns how far the job's sink on this peer is; `None` if none runs here.
pub(super) async fn sink_status(peer: &PeerHandle, job: &JobName) -> Option<SinkStatus> {
    peer.reports().ask(job, peer.node()).await?.sink
}

pub(super) fn spec_of(record: &JobRecord) -> Result<JobSpec, Fault> {
    let text = record.newest_spec().map(|(_, entry)| entry.spec.clone()).unwrap_or_default();
    serde_json::from_value(text).map_err(|error| {
        Fault::new(
            ErrorCode::VerifyUnavailable,
            format!("job {}", record.name),
            format!("a text that this version does not read: {error}"),
            "a job that this peer can run",
            "update this peer",
        )
    })
}

fn not_running(job: &JobName) -> Fault {
    Fault::new(
        ErrorCode::VerifyUnavailable,
        format!("comparison of job {job}"),
        "the job does not stream: it is paused, stopped or starting, or it has failed",
        "a job that runs: both sides are compared at the same position",
        format!(
            "see `peer status {job}`, and ask again when it streams. If it has paused at a conflict, run `peer resolve {job} --keep source`"
        ),
    )
}

fn is_running(job: &JobName) -> Fault {
    Fault::new(
        ErrorCode::VerifyAlreadyRunning,
        format!("comparison of job {job}"),
        "another comparison of it runs, with other flags",
        "one comparison of a job at a time",
        format!("`peer verify {job} --show` tells how far it is, `--stop` ends it"),
    )
}
