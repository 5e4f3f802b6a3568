//! A cluster that answers from a script.

use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use peer::commands::access::audit::AuditView;
use peer::commands::access::token::TokensView;
use peer::commands::arguments::JobText;
use peer::commands::cluster::drain::PeerChangeView;
use peer::commands::error::CommandError;
use peer::commands::inspect::conflicts::ConflictsView;
use peer::commands::inspect::explain::ExplainView;
use peer::commands::inspect::history::{EventView, JobHistoryView};
use peer::commands::inspect::jobs::{JobLine, JobsView, OwnerView};
use peer::commands::inspect::members::{MemberStatus, MemberView, MembersView};
use peer::commands::inspect::status::StatusView;
use peer::commands::inspect::verify::VerifyView;
use peer::commands::inspect::version::VersionView;
use peer::commands::job::check::CheckView;
use peer::commands::job::grants::GrantsView;
use peer::commands::job::job_or_text::JobOrText;
use peer::commands::job::plan::{DifferenceView, PlanResult, PlanView, TableDigestView};
use peer::commands::job::resync::ResyncView;
use peer::commands::job::submit::{Submit, SubmitResult, SubmitView};
use peer::commands::job_change::ChangeView;
use peer::commands::placement::{PlacementSummaryView, PlacementView};
use peer::commands::target::TargetView;
use peer::commands::{Command, CommandResponse, CommandRunner, ResponseFuture};
use peer::config::job::parse_job;
use peer::config::job::parse_settings;
use peer_cluster::access::{AuditEntry, Caller, Role, TokenRefusal};
use peer_cluster::health::evaluation::JobHealth;
use peer_cluster::health::{Desired, JobPhase};
use peer_cluster::membership::member::TaskCounts;
use peer_cluster::placement::VerdictTotals;
use peer_cluster::supervision::Readiness;
use peer_replication::apply::{Conflict, ConflictList, RowDisplay, SourceChange};
use peer_replication::check::finding::Check;
use peer_replication::check::{CheckLine, Checks};
use peer_replication::diagnostic::{Diagnostic, Diagnostics, Disposition, ErrorCode, Severity, Side};
use peer_replication::ids::{Epoch, JobName};
use peer_replication::job::{ErrorReport, SinkStatus, TableCopyState, TableProgress};
use peer_replication::text::JobPattern;

/// Knows one job, `orders`, which copies until it was asked about `polls` times and then is in `end`.
pub struct ScriptedCluster {
    polls: AtomicU32,
    end: JobPhase,
    /// What was written to the audit.
    pub audit: Arc<Mutex<Vec<AuditEntry>>>,
    /// How long each command takes.
    pub command_time: Duration,
    /// Tokens that are not valid any more.
    pub removed: Arc<Mutex<Vec<String>>>,
}

impl ScriptedCluster {
    pub fn new(polls: u32, end: JobPhase) -> Self {
        Self {
            polls: AtomicU32::new(polls),
            end,
            audit: Arc::default(),
            command_time: Duration::ZERO,
            removed: Arc::default(),
        }
    }
}

fn known<T>(job: &JobName, value: T) -> Result<T, CommandError> {
    if job.0 == "orders" {
        Ok(value)
    } else {
        Err(CommandError::unknown_job(&job.0))
    }
}

fn change(job: &JobName, action: &str, desired: Option<Desired>) -> Result<ChangeView, CommandError> {
    let view = ChangeView {
        name: job.0.clone(),
        incarnation: 1,
        action: action.to_owned(),
        desired,
        changed: true,
        target: None,
    };
    known(job, view)
}

fn target(forgot: bool) -> TargetView {
    TargetView {
        endpoint: "172.100.9.2:3306".to_owned(),
        ended_epoch: (!forgot).then_some(7),
        ended_owner: (!forgot).then(|| "bj-1".to_owned()),
        forgot,
    }
}

fn remark() -> CheckLine {
    CheckLine {
        side: Side::Cluster,
        peer: "sh-1".to_owned(),
        finding: Check::new(ErrorCode::SourceReachability, "peers that reach the source").finding(
            Severity::Warn,
            "sh-1 only",
            "two peers",
            "start one",
        ),
    }
}

fn next_version() -> SubmitView {
    SubmitView {
        newly_sent: Vec::new(),
        name: "orders".to_owned(),
        incarnation: 1,
        version: 3,
        result: SubmitResult::Updated,
        seen_by: 2,
        peers: 3,
        adopted_epoch: None,
        needs_restart: false,
        needs_consent: false,
        reverse: None,
        warnings: Vec::new(),
    }
}

fn peer_change(name: &str, action: &str) -> Result<PeerChangeView, CommandError> {
    if name != "bj-1" && name != "sh-1" {
        return Err(CommandError::unknown_peer(name));
    }
    Ok(PeerChangeView {
        name: name.to_owned(),
        id: format!("id-of-{name}"),
        action: action.to_owned(),
        changed: true,
        stranded_jobs: Vec::new(),
    })
}

fn owner(peer: &str) -> OwnerView {
    OwnerView {
        peer: Some(peer.to_owned()),
    }
}

fn orders() -> StatusView {
    let mut view = StatusView::unmeasured("orders", 1, 2, Desired::Run);
    (view.state, view.lag_ms) = (JobPhase::Copying, Some(1_250));
    view.source.peer = Some("sh-1".to_owned());
    view.source.endpoint = Some("172.100.9.1:3306".to_owned());
    view.sink.peer = Some("bj-1".to_owned());
    view.sink.endpoint = Some("172.100.9.2:3306".to_owned());
    view.fill_from_sink(&SinkStatus {
        epoch: Epoch(3),
        applied: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140".to_owned(),
        binlog_file: "binlog.000003".to_owned(),
        binlog_pos: 157,
        rows_per_s: 12_345.0,
        copy_rows_per_s: Some(12_345.0),
        tables: vec![
            TableProgress {
                resync: None,
                schema: "shop".into(),
                table: "orders".into(),
                state: TableCopyState::Copying,
                rows: 50_000,
                rows_estimate: Some(200_000),
            },
            TableProgress {
                resync: None,
                schema: "shop".into(),
                table: "items".into(),
                state: TableCopyState::Done,
                rows: 7,
                rows_estimate: Some(9),
            },
        ],
        ..SinkStatus::default()
    });
    view.errors.push(ErrorReport::new(
        "2026-01-02T03:04:05Z".to_owned(),
        Disposition::Retry,
        Diagnostic::stating(
            ErrorCode::DatabaseUnreachable,
            "job",
            "the target did not answer within 5 s, and this sentence is long enough to need a second line",
            "start it",
        ),
    ));
    view.placement.push(PlacementView {
        task: "sink".to_owned(),
        peer: "sh-1".to_owned(),
        verdict: "excluded".to_owned(),
        rule: Some("${node.datacenter} = beijing".to_owned()),
        score: None,
        affinity: None,
        spread: None,
    });
    view
}

/// A text with `other` changes the rate, one with `moved` the source, any other nothing.
fn planned(text: &str) -> PlanView {
    let difference = |path: &str, impact: &str| DifferenceView {
        path: path.to_owned(),
        text: format!("{path}: 0 -> 1"),
        impact: impact.to_owned(),
        note: "a note".to_owned(),
    };
    let fault = || {
        Diagnostic::new(
            ErrorCode::IncompatibleUpdate,
            "job orders",
            "sink.host: b -> c",
            "a job that is not running",
            "peer stop orders first",
        )
    };
    let (result, differences, faults) = if text.contains("moved") {
        (PlanResult::Refused, vec![difference("sink.host", "refused")], vec![fault()])
    } else if text.contains("other") {
        (PlanResult::Update, vec![difference("link.rate", "restart")], Vec::new())
    } else {
        (PlanResult::Unchanged, Vec::new(), Vec::new())
    };
    PlanView {
        newly_sent: Vec::new(),
        reverse: None,
        name: "orders".to_owned(),
        as_seen_by: "sh-1".to_owned(),
        result,
        version: Some(2),
        running: true,
        differences,
        placement: orders().placement,
        placement_summary: vec![PlacementSummaryView {
            task: "sink".to_owned(),
            chosen: Some("bj-1".to_owned()),
            score: Some(0.5),
            running: Some("bj-1".to_owned()),
            why: "runs it, and is the best".to_owned(),
            totals: VerdictTotals {
                eligible: 1,
                excluded: 1,
                ..VerdictTotals::default()
            },
        }],
        table: TableDigestView {
            digest: "0123456789abcdef".to_owned(),
            agree: 2,
            peers: 3,
        },
        tables: None,
        tables_faults: Vec::new(),
        other_jobs: Vec::new(),
        weakened_masks: Vec::new(),
        faults,
    }
}

impl CommandRunner for ScriptedCluster {
    fn run(&self, _: &Caller, command: Command) -> ResponseFuture<'_> {
        Box::pin(async move {
            if !self.command_time.is_zero() {
                tokio::time::sleep(self.command_time).await;
            }
            self.answer(command)
        })
    }

    /// Knows the tokens `viewer`, `operator`, `admin`, and `shop`, an admin's for some jobs.
    fn find_token(&self, token: &str, origin: &str) -> Result<Caller, TokenRefusal> {
        if self.removed.lock().unwrap().iter().any(|removed| removed == token) {
            return Err(TokenRefusal::Unknown);
        }
        let jobs = JobPattern::parse(if token == "shop" { "shop-*" } else { "*" }).unwrap();
        let role = if token == "shop" {
            Some(Role::Admin)
        } else {
            token.parse::<Role>().ok()
        };
        let role = role.ok_or(TokenRefusal::Unknown)?;
        Ok(Caller::token(token, role, jobs, origin))
    }

    fn write_audit(&self, entry: AuditEntry, _: bool) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        self.audit.lock().unwrap().push(entry);
        Box::pin(std::future::ready(()))
    }

    fn readiness(&self) -> Readiness {
        Readiness::default()
    }
}

impl ScriptedCluster {
    fn answer(&self, command: Command) -> Result<CommandResponse, CommandError> {
        Ok(match command {
            Command::Members(_) => CommandResponse::Members(members()),
            Command::Jobs(_) => CommandResponse::Jobs(jobs()),
            Command::Overview(_)
            | Command::Show(_)
            | Command::Tables(_)
            | Command::Logs(_)
            | Command::Browse(_)
            | Command::Databases(_) => {
                return Err(CommandError::not_ready("`overview`", "it is not scripted"));
            }
            Command::Status(status) => CommandResponse::Status(known(&status.job, self.status())?),
            Command::Submit(submit) => CommandResponse::Submit(submitted(&submit)?),
            Command::Set(set) => {
                parse_settings(&set.settings).map_err(CommandError::invalid)?;
                CommandResponse::Set(known(&set.job, next_version())?)
            }
            Command::Revert(revert) => CommandResponse::Revert(known(&revert.job, next_version())?),
            Command::Resync(resync) => CommandResponse::Resync(ResyncView {
                job: known(&resync.job, next_version())?,
                tables: Vec::new(),
                needs_resume: false,
            }),
            Command::History(history) => CommandResponse::History(known(&history.job, history_of_orders())?),
            Command::Conflicts(conflicts) => CommandResponse::Conflicts(known(&conflicts.job, conflicts_of_orders())?),
            Command::Verify(verify) => CommandResponse::Verify(known(&verify.job, VerifyView::new("orders".to_owned(), None))?),
            Command::Plan(plan) => CommandResponse::Plan(planned(job_text(&plan.job)?)),
            Command::Check(check) => CommandResponse::Check(CheckView {
                all: check.all,
                ..checked(job_text(&check.job)?)
            }),
            Command::Grants(grants) => CommandResponse::Grants(granted(&grants.job)?),
            Command::Pause(pause) => CommandResponse::Pause(change(&pause.job, "pause", Some(Desired::Pause))?),
            Command::Resume(resume) => CommandResponse::Resume(change(&resume.job, "resume", Some(Desired::Run))?),
            Command::Restart(restart) => CommandResponse::Restart(change(&restart.job, "restart", Some(Desired::Run))?),
            Command::Resolve(resolve) => CommandResponse::Resolve(change(&resolve.job, "resolve", None)?),
            Command::Skip(skip) => CommandResponse::Skip(change(&skip.job, "skip", None)?),
            Command::Stop(stop) => CommandResponse::Stop(ChangeView {
                target: stop.fence.then(|| target(false)),
                ..change(&stop.job, "stop", Some(Desired::Stop))?
            }),
            Command::Purge(purge) => CommandResponse::Purge(ChangeView {
                target: purge.target.then(|| target(true)),
                ..change(&purge.job, "purge", None)?
            }),
            Command::Drain(drain) => CommandResponse::Drain(peer_change(&drain.peer, "drain")?),
            Command::Undrain(undrain) => CommandResponse::Undrain(peer_change(&undrain.peer, "undrain")?),
            Command::Leave(leave) => {
                let action = if leave.restart { "leave_for_restart" } else { "leave" };
                CommandResponse::Leave(peer_change(leave.peer.as_deref().unwrap_or("sh-1"), action)?)
            }
            Command::Wait(_)
            | Command::Move(_)
            | Command::Switch(_)
            | Command::Group(_)
            | Command::Elect(_)
            | Command::Promote(_)
            | Command::Rejoin(_) => {
                return Err(CommandError::not_ready("`wait`", "it is not scripted"));
            }
            Command::Alerts(_) | Command::Log(_) | Command::Snapshot(_) => {
                return Err(CommandError::not_ready("`alerts`", "it is not scripted"));
            }
            Command::Revoke(_) => CommandResponse::Revoke(Default::default()),
            Command::Forget(forget) => CommandResponse::Forget(peer_change(&forget.peer, "forget")?),
            Command::Explain(explain) => CommandResponse::Explain(ExplainView::new(&explain.code)?),
            Command::Token(_) => CommandResponse::Token(TokensView::default()),
            Command::Audit(_) => CommandResponse::Audit(AuditView {
                entries: self.audit.lock().unwrap().clone(),
                silent: Vec::new(),
            }),
            Command::Version(_) => CommandResponse::Version(VersionView {
                version: "0.1.0".to_owned(),
                name: Some("sh-1".to_owned()),
                id: Some("id-of-sh-1".to_owned()),
                cluster: Some("default".to_owned()),
                secrets_dir: None,
            }),
        })
    }

    fn status(&self) -> StatusView {
        let mut view = orders();
        let left = self
            .polls
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
        if left.is_err() {
            view.state = self.end;
        }
        view
    }
}

fn members() -> MembersView {
    let member = |name: &str, datacenter: &str, is_self| MemberView {
        name: name.to_owned(),
        id: format!("id-of-{name}"),
        state: MemberStatus::Alive,
        datacenter: datacenter.to_owned(),
        class: String::new(),
        meta: [("rack".to_owned(), "r1".to_owned())].into(),
        version: Some("0.1.0".to_owned()),
        cluster_key: None,
        peer_key: false,
        address: Some("203.0.113.7:7420".to_owned()),
        path: None,
        dials_out_only: false,
        unreachable: Vec::new(),
        admin: None,
        http: None,
        tasks: TaskCounts { source: 1, sink: 0 },
        is_self,
    };
    MembersView {
        unreached_seeds: Vec::new(),
        revoked: Default::default(),
        cluster: "default".to_owned(),
        as_seen_by: "sh-1".to_owned(),
        members: vec![member("sh-1", "shanghai", true), member("bj-1", "beijing", false)],
    }
}

fn jobs() -> JobsView {
    let line = JobLine {
        name: "orders".to_owned(),
        state: JobPhase::Copying,
        desired: Desired::Run,
        incarnation: 1,
        version: 2,
        source: owner("sh-1"),
        sink: owner("bj-1"),
        lag_ms: Some(1_250),
        rows_per_s: Some(12_345.0),
        error: None,
        verify: None,
        health: JobHealth::default(),
    };
    JobsView { jobs: vec![line] }
}

fn submitted(submit: &Submit) -> Result<SubmitView, CommandError> {
    let text = &readable(&submit.file)?.text;
    if !submit.update && text.contains("other") {
        return Err(CommandError::exists(Diagnostic::new(
            ErrorCode::WireVersionMismatch,
            "job `orders`",
            "another content",
            "the same content",
            "use `--update`",
        )));
    }
    Ok(SubmitView {
        version: submit.expect_version.unwrap_or(1),
        result: if submit.update {
            SubmitResult::Updated
        } else {
            SubmitResult::Accepted
        },
        adopted_epoch: submit.adopt.then_some(4),
        warnings: if submit.no_check || !text.contains("lone") {
            Vec::new()
        } else {
            vec![remark()]
        },
        ..next_version()
    })
}

fn history_of_orders() -> JobHistoryView {
    let event = |version: u64, what: &str, changes: Option<&str>| EventView {
        version,
        at: Some("2026-01-02T03:04:05Z".to_owned()),
        by: Some("sh-1".to_owned()),
        what: what.to_owned(),
        note: None,
        changes: changes.map(|change| vec![change.to_owned()]),
        in_force: version == 2,
        kept: true,
    };
    JobHistoryView {
        name: "orders".to_owned(),
        incarnation: 1,
        version: Some(2),
        errors: Vec::new(),
        events: vec![event(2, "set", Some("link.rate: 0 -> 10 MB/s")), event(1, "submit", None)],
    }
}

fn conflicts_of_orders() -> ConflictsView {
    let image = |v: i32| RowDisplay(vec![("id".to_owned(), 7.into()), ("v".to_owned(), v.into())]);
    let conflict = Conflict {
        number: 1,
        table: "orders".to_owned(),
        kind: "different".to_owned(),
        incoming: SourceChange {
            operation: "update".to_owned(),
            before: Some(image(1)),
            after: Some(image(2)),
        },
        found: vec![image(3)],
        decision: "paused".to_owned(),
        ..Conflict::default()
    };
    ConflictsView {
        name: "orders".to_owned(),
        incarnation: 1,
        list: ConflictList {
            total: 1,
            pruned: 0,
            conflicts: vec![conflict],
        },
    }
}

fn checked(text: &str) -> CheckView {
    let mut checks = Checks::default();
    checks.add(
        Side::Source,
        "sh-1",
        [Check::new(ErrorCode::BinlogDisabled, "log_bin").ok("ON")],
    );
    if text.contains("other") {
        let fix = "SET PERSIST binlog_format = 'ROW'";
        let bad = Check::new(ErrorCode::BinlogFormat, "binlog_format").finding(Severity::Fail, "MIXED", "ROW", fix);
        checks.add(Side::Source, "sh-1", [bad]);
    }
    checks.0.push(remark());
    CheckView::new("orders", "sh-1", checks)
}

fn job_text(job: &JobOrText) -> Result<&str, CommandError> {
    match job {
        JobOrText::Text(file) => Ok(&readable(file)?.text),
        JobOrText::Name(name) => known(name, ""),
    }
}

fn granted(job: &JobOrText) -> Result<GrantsView, CommandError> {
    let text = "name = \"orders\"\n[source]\nhost = \"a\"\nuser = \"repl\"\npassword = \"hunter2\"\n[[tables]]\nschema = \"shop\"\n\
                [sink]\nhost = \"b\"\nuser = \"apply\"\npassword = \"hunter2\"\n";
    let text = match job {
        JobOrText::Text(job) => &job.text,
        JobOrText::Name(name) => known(name, text)?,
    };
    let spec = parse_job(text).map_err(CommandError::invalid)?;
    Ok(GrantsView::new(&spec))
}

/// Refuses a text with `broken` in it, for two faults at once.
fn readable(job: &JobText) -> Result<&JobText, CommandError> {
    let fault = |key: &str| {
        Diagnostic::new(
            ErrorCode::JobFileSyntax,
            format!("`{key}`"),
            "unknown key",
            "a key of job.toml",
            "remove it",
        )
    };
    if job.text.contains("broken") {
        return Err(CommandError::invalid(Diagnostics(vec![fault("a"), fault("b")])));
    }
    Ok(job)
}
