//! Checks whether a job can be switched, and collects notes for the operator (`peer switch --check`). Read-only.

use std::collections::BTreeSet;
use std::time::Duration;

use peer_cluster::cutover::{Cutover, CutoverOptions, TargetSetting, switch_refused};
use peer_replication::check::overlap::JobTableInfo;
use peer_replication::cutover::failback::{failback, is_reversible};
use peer_replication::cutover::restoration::RestorationReport;
use peer_replication::cutover::{ServerCommand, ServerReply, ServerSurvey};
use peer_replication::diagnostic::{Action, Diagnostics, ErrorCode, Severity, Side};
use peer_replication::ids::JobName;
use peer_replication::job::database::format_address;
use peer_replication::job::{JobSpec, Risk, SinkPhase, SinkStatus, StartPoint, TableCopyState, Task};
use peer_replication::objects::{
    DEFINITION_PREFIX, InstallStage, Inventory, ItemFilter, ItemKind, ItemOutcome, ObjectKind, ObjectSelector, ServerObject,
    format_items,
};
use peer_replication::scope::SelectedTable;
use peer_replication::scope::selection::choose_one;
use peer_replication::stream::{PositionForm, TransactionSet};
use peer_replication::topology::ServerProbe;
use peer_schema::printable::{abbreviated_list, one_line};
use peer_schema::sql::name::TableName;

use crate::actors::cutover::other_jobs::{AffectedJob, other_jobs, uses};
use crate::actors::cutover::preparation::{ServerPair, require_verified};
use crate::actors::cutover::restoration::require_restorable;
use crate::actors::handle::PeerHandle;
use crate::actors::requests::check::check_job;
use crate::actors::requests::remote_server::RemoteServer;
use crate::actors::requests::table_plan::job_tables;

/// Errors that are ignored when the failback job is checked, because they disappear once the forward job is switched: the replication loop
/// that the two jobs would form, and a source that is still read-only from an earlier switch.
const IGNORED_CHECKS: [ErrorCode; 2] = [ErrorCode::ReplicationLoop, ErrorCode::TargetReadOnly];

/// An XA transaction that has been prepared for longer than this is not expected to commit soon.
const PREPARED_MS_MAX: u64 = 1000;

/// The check tries the rows of tables whose restoration takes at most this long, because a command waits for it.
const TRIAL_TIME_MAX: Duration = Duration::from_secs(30);

/// The result of the readiness checks.
pub(crate) struct SwitchCheck {
    /// The cut-over's initial state. Notes for the operator are in its `steps`.
    pub cutover: Cutover,
    /// Everything that prevents it from starting.
    pub faults: Diagnostics,
    /// The variables whose change would remove some of the faults.
    pub target_settings: Vec<TargetSetting>,
}

/// A job that keeps objects is always switched with them, but with its accounts only if it keeps those too or `options` asks for objects.
pub(crate) async fn check(peer: &PeerHandle, spec: &JobSpec, options: CutoverOptions) -> SwitchCheck {
    let cutover = Cutover {
        has_accounts: options.objects || spec.keeps_accounts(),
        options: CutoverOptions {
            objects: options.objects || spec.keeps_objects(),
            ..options
        },
        driver: peer.node().clone(),
        initiator: peer.node().clone(),
        spec: Some(Box::new(spec.clone())),
        source: (spec.source.endpoint.host.clone(), spec.source.endpoint.port),
        ..Cutover::default()
    };
    let mut readiness = Readiness {
        peer,
        spec,
        cutover,
        faults: Diagnostics::default(),
        target_settings: Vec::new(),
        migrated: Vec::new(),
        restoration: RestorationReport::default(),
        leaves_events: false,
    };
    readiness.check_job().await;
    if readiness.faults.is_empty() {
        readiness.check_servers().await;
    }
    if readiness.faults.is_empty() {
        readiness.check_restoration().await;
    }
    if readiness.faults.is_empty() && !readiness.cutover.options.no_failback {
        readiness.check_failback().await;
    }
    SwitchCheck {
        cutover: readiness.cutover,
        faults: readiness.faults,
        target_settings: readiness.target_settings,
    }
}

/// Returns the status of a job's sink, or `None` unless the sink has copied all tables and is streaming.
pub(super) async fn streaming_status(peer: &PeerHandle, job: &JobName) -> Option<SinkStatus> {
    let owner = peer.record(job)?.claim.as_ref()?.owner.clone();
    let sink = peer.reports().ask(job, &owner).await?.sink?;
    (sink.phase == SinkPhase::Streaming && sink.tables.iter().all(|table| table.state == TableCopyState::Done)).then_some(sink)
}

pub(crate) fn failback_of(spec: &JobSpec, cutover: &Cutover, start: StartPoint) -> JobSpec {
    let mut back = failback(spec, start);
    let Some(sink) = back.sink.as_mysql_mut() else { return back };
    sink.drop_triggers = cutover.options.objects;
    back
}

/// Formats the first few objects as a list for use in a message.
pub(super) fn format_objects<'a>(objects: impl IntoIterator<Item = &'a ServerObject>) -> String {
    abbreviated_list(&objects.into_iter().map(ToString::to_string).collect::<Vec<_>>())
}

/// Returns how the job would replicate a new table of this schema; `None` unless it selects the whole schema.
fn any_table(spec: &JobSpec, schema: &str) -> Option<SelectedTable> {
    choose_one(&spec.tables, &spec.selection, &TableName::new(schema, "any table"))
}

struct Readiness<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    cutover: Cutover,
    faults: Diagnostics,
    target_settings: Vec<TargetSetting>,
    /// The objects that the switch creates on the target.
    migrated: Vec<ServerObject>,
    restoration: RestorationReport,
    /// Whether an event stays enabled on the source.
    leaves_events: bool,
}

/// A lock that is persisted on one member of a group would outlast the switch, which opens whichever member is the primary then.
fn lock_scope(server: &ServerSurvey) -> &'static str {
    if server.forgets_settings || server.is_group_member {
        "GLOBAL"
    } else {
        "PERSIST"
    }
}

impl Readiness<'_> {
    fn refuse(&mut self, found: &str, expected: &str, fix: impl Into<Action>) {
        let job = &self.spec.name;
        let fix = fix.into().at(Side::Target, &self.cutover.target_address());
        self.faults.push(switch_refused(job, found, expected, fix));
    }

    fn preparation(&self) -> Action {
        let objects = (self.cutover.has_accounts && !self.spec.keeps_accounts()).then_some("--objects");
        Action::job_command("switch", &["--prepare"].into_iter().chain(objects).collect::<Vec<_>>())
    }

    /// Says how to take back the privileges that the accounts needed only for the switch. It has one step per line.
    fn revocation_note(&self, source: &ServerSurvey, target: &ServerSurvey) -> String {
        let when = if self.cutover.options.no_failback {
            "Purge the job"
        } else {
            "When you no longer need to switch back, purge both jobs"
        };
        let revoke = |survey: &ServerSurvey, (host, port): &(String, u16)| {
            format!(
                "  REVOKE ALL PRIVILEGES, GRANT OPTION FROM {}; -- on {host}:{port}",
                one_line(&survey.account)
            )
        };
        format!(
            "The job's accounts have administrative privileges. {when}, and unless something else uses the accounts, run:\n{}\n{}",
            revoke(source, &self.cutover.source),
            revoke(target, &self.cutover.target)
        )
    }

    async fn check_job(&mut self) {
        let options = self.cutover.options.clone();
        let sink = streaming_status(self.peer, &self.spec.name).await;
        if let Some(prepared) = sink
            .as_ref()
            .and_then(|sink| sink.details.prepared.as_ref())
            .filter(|prepared| prepared.age_ms > PREPARED_MS_MAX)
        {
            self.refuse(
                &format!("prepared XA transaction {} on the source", prepared.xid),
                "no prepared XA transactions, because they cannot be committed while the switch blocks writes",
                format!(
                    "on {}, end the transaction with XA COMMIT or XA ROLLBACK",
                    self.cutover.source_address()
                ),
            );
        }
        let applied = sink.as_ref().and_then(|sink| TransactionSet::parse(&sink.applied).ok());
        self.cutover.has_file_position = applied.and_then(|applied| applied.form()) == Some(PositionForm::File);
        if sink.is_none() {
            self.refuse(
                "the job is not streaming",
                "a running job that has copied all its tables",
                Action::job_command("status", &[]),
            );
        }
        if self.spec.has_loop_guard() {
            self.refuse(
                "the job has a loop guard",
                "a one-way job",
                "no switch is needed, because both sites already accept writes. Stop the application, run `peer wait`, and \
                 start the application at the other site",
            );
        }
        if !is_reversible(self.spec) && (options.objects || !options.no_failback) {
            self.refuse(
                "the job filters, renames, merges or transforms data, so the source's rows cannot be restored from the target's",
                "a job that keeps the tables identical on the source and the target",
                "switch with --no-failback and without --objects",
            );
        }
    }

    async fn check_servers(&mut self) {
        let peer = self.peer;
        let spec = self.spec;
        let tables = job_tables(peer.me(), spec).await;
        let mut schemas: BTreeSet<String> = tables.iter().map(|table| table.source.schema.clone()).collect();
        if schemas.is_empty() {
            return self.refuse(
                "cannot list the job's tables on the source",
                "a reachable source",
                Action::job_command("status", &[]),
            );
        }
        let mut targets: BTreeSet<_> = tables.iter().map(|table| table.target.schema.clone()).collect();
        let survey =
            |task, schemas| async move { RemoteServer::new(peer, spec, task).ask(&ServerCommand::Survey(schemas)).await };
        // The job may also select schemas that have no table, but only views or routines.
        let listed = survey(Task::Source, Vec::new()).await.map(|reply| reply.survey.schemas);
        for chosen in listed.iter().flatten().filter_map(|schema| any_table(spec, schema)) {
            schemas.insert(chosen.name.schema);
            targets.insert(chosen.to.schema);
        }
        self.cutover.schemas = schemas.into_iter().collect();
        // The digest precedes the survey, so that it reveals every change that the survey misses.
        if self.cutover.options.objects {
            match RemoteServer::new(peer, spec, Task::Source)
                .ask(&self.cutover.digest_command())
                .await
            {
                Ok(reply) => self.cutover.source_digest = reply.programs_digest,
                Err(fault) => return self.faults.push(fault),
            }
        }
        match tokio::join!(
            survey(Task::Source, self.cutover.schemas.clone()),
            survey(Task::Sink, targets.into_iter().collect::<Vec<_>>())
        ) {
            (Ok(source), Ok(target)) => {
                self.cutover.was_source_writable = source.is_writable;
                self.cutover.was_target_read_only = !target.is_writable;
                self.cutover.source = source.address.clone();
                self.cutover.target = target.address.clone();
                self.cutover.closing_note = self.revocation_note(&source.survey, &target.survey);
                self.check_flavors(&source.survey, &target.survey);
                self.check_privileges(&source, &target);
                self.check_writers(&source, &target);
                self.check_objects(&source.survey, &target.survey, &tables);
                self.check_tables(&source.survey, &target.survey, &tables);
                self.check_fences(&source, &target);
                if self.cutover.options.objects && source.survey.sees_all && target.survey.sees_all {
                    self.check_migration(&source.survey, &target.survey).await;
                }
            }
            (source, target) => self.faults.0.extend(source.err().into_iter().chain(target.err())),
        }
    }

    fn check_flavors(&mut self, source: &ServerSurvey, target: &ServerSurvey) {
        let options = self.cutover.options.clone();
        let limited = source.limited_flavor.as_ref().or(target.limited_flavor.as_ref());
        if let Some(flavor) = limited.filter(|_| !options.wait_for_quiet) {
            self.refuse(
                &format!("one of the servers is {flavor}, which has no super_read_only"),
                "MySQL on both sides, which is required to hold writes",
                Action::manual("stop the applications").then(Action::rerun(&["--wait-for-quiet"])),
            );
        } else if source.forgets_settings && !options.wait_for_quiet {
            self.cutover.steps.push(format!(
                "Note: {} does not support SET PERSIST. Add read_only to its my.cnf after the switch; otherwise a \
                 restart will make it writable again and raise an alert.",
                self.cutover.source_address()
            ));
        }
    }

    fn check_privileges(&mut self, source: &ServerReply, target: &ServerReply) {
        let options = self.cutover.options.clone();
        for (side, server, is_held) in [("source", source, !options.wait_for_quiet), ("target", target, false)] {
            let needs = [
                ("see all accounts, routines, triggers and events", !server.survey.sees_all),
                (
                    "change read_only",
                    (is_held || !server.is_writable) && !server.survey.may_hold,
                ),
            ];
            let lacking: Vec<&str> = needs.into_iter().filter_map(|(need, lacks)| lacks.then_some(need)).collect();
            if !lacking.is_empty() {
                let found = format!("the job's account on the {side} is not allowed to {}", lacking.join(", nor "));
                self.refuse(&found, "the privileges required for a switch", self.preparation());
            }
        }
    }

    /// Checks for other writers that could change either server during or after the switch.
    fn check_writers(&mut self, source: &ServerReply, target: &ServerReply) {
        if source.survey.is_replica {
            self.refuse(
                "the source is a replica or a secondary, and read_only does not stop replicated writes",
                "the primary",
                if source.survey.is_group_member {
                    Action::edit_job("list all members of the group in `hosts`")
                } else {
                    let source = self.cutover.source_address();
                    format!("stop writes on the primary, then run STOP REPLICA and RESET REPLICA ALL on {source}").into()
                },
            );
        }
        let table = self.peer.jobs().view();
        let mut earlier = table
            .records()
            .filter(|record| record.is_alive() && Cutover::is_retired(record))
            .filter_map(|record| Cutover::current(record));
        if !source.is_writable
            && !self.cutover.options.wait_for_quiet
            && earlier.any(|other| other.source == source.address && other.target != target.address)
        {
            self.refuse(
                "another switch has moved writes from this job's source to another server",
                "a single server that accepts writes",
                "switch the other job back first; if the two jobs replicate different tables, switch this job with \
                 --wait-for-quiet",
            );
        }
        let others = self.check_other_jobs(source, target);
        let options = &self.cutover.options;
        let steps = &mut self.cutover.steps;
        if !options.wait_for_quiet {
            let jobs = if others.is_empty() {
                String::new()
            } else {
                format!(" These jobs also use that server: {}.", abbreviated_list(&others))
            };
            steps.push(format!(
                "Note: the whole source server becomes read-only, with all its schemas.{jobs}"
            ));
        }
    }

    /// Rejects the switch if an account, routine or event could still write to a server that the switch relies on being read-only
    /// (docs/guides/cutover.md#writes-that-bypass-read_only).
    fn check_fences(&mut self, source: &ServerReply, target: &ServerReply) {
        let options = self.cutover.options.clone();
        if options.wait_for_quiet {
            return self.cutover.steps.push(
                "Note: nothing prevents applications from writing to either server. A later write to the source raises an \
                 alert."
                    .to_owned(),
            );
        }
        if target.is_writable {
            self.require_read_only(target);
        }
        if source.probe.as_ref().is_some_and(ServerProbe::has_galera_peers) {
            self.refuse(
                "read_only on the source would not stop the other nodes of its Galera cluster",
                "a source that stays read-only",
                Action::manual("stop the applications").then(Action::rerun(&["--wait-for-quiet"])),
            );
        } else if source.survey.is_group_member {
            let note = "Note: an election in the source's group makes its new primary writable again, which raises an alert.";
            self.cutover.steps.push(note.to_owned());
        } else if source.survey.ignores_persisted {
            self.refuse(
                "a restart with persisted_globals_load = OFF would make the source writable again",
                "a source that stays read-only",
                Action::manual("stop the applications").then(Action::rerun(&["--wait-for-quiet"])),
            );
        }
        // Objects that can bypass `read_only` on the source matter only with a failback job, or if they are copied to the target.
        // Without a failback job, the source stays `super_read_only`, which blocks all writers.
        let has_failback = !options.no_failback;
        let moved = self.cutover.events.clone();
        let on_source = source.survey.unfenced.iter().filter(|object| {
            has_failback && !moved.contains(object) || self.migrated.contains(object) && object.kind != ObjectKind::Event
        });
        let unfenced: BTreeSet<_> = on_source.chain(&target.survey.unfenced).cloned().collect();
        let (events, routines): (Vec<ServerObject>, Vec<ServerObject>) =
            unfenced.into_iter().partition(|object| object.kind == ObjectKind::Event);
        if !events.is_empty() {
            self.refuse(
                &format!("{} can write despite read_only", format_objects(&events)),
                "no event whose definer has SUPER or CONNECTION_ADMIN",
                format!("disable the event with ALTER EVENT on {}", self.server_with(&events, target)),
            );
        }
        self.check_offline_mode(source, target, &routines);
        for (side, ServerReply { survey, address, .. }) in [("source", source), ("target", target)]
            .into_iter()
            .skip(usize::from(!has_failback))
        {
            if !survey.connected.is_empty() {
                let found = format!(
                    "read_only does not stop {}, connected to the {side}",
                    abbreviated_list(&survey.connected)
                );
                self.refuse(
                    &found,
                    "no connected account that can write to these schemas despite read_only (because it has SUPER or \
                     CONNECTION_ADMIN)",
                    format!("close those sessions on {}", format_address(&address.0, address.1)),
                );
            }
        }
        if has_failback && !source.survey.privileged.is_empty() {
            let accounts = abbreviated_list(&source.survey.privileged);
            self.cutover.steps.push(format!(
                "Note: {accounts} can still write despite read_only. A write to the old source raises an alert."
            ));
        }
    }

    /// Names the server that has these unfenced objects, or the target if both have some.
    fn server_with(&self, objects: &[ServerObject], target: &ServerReply) -> String {
        if objects.iter().any(|object| target.survey.unfenced.contains(object)) {
            self.cutover.target_address()
        } else {
            self.cutover.source_address()
        }
    }

    /// Only `offline_mode` keeps applications from `routines`, which can write despite `read_only`. The switch uses it if the target does.
    fn check_offline_mode(&mut self, source: &ServerReply, target: &ServerReply, routines: &[ServerObject]) {
        const UNSAFE: &str =
            "They may run until the switch itself. offline_mode is no alternative, because it can hang MySQL before 8.0.15.";
        let is_safe = source.survey.has_safe_offline_mode && target.survey.has_safe_offline_mode;
        let stop_applications = Action::manual("stop the applications").then(Action::rerun(&["--wait-for-quiet"]));
        self.cutover.uses_offline_mode = target.is_offline && is_safe;
        if self.cutover.uses_offline_mode {
            self.cutover.steps.push(
                "Note: the source will be in offline_mode, as the target is now. That disconnects its applications and replicas."
                    .to_owned(),
            );
        } else if !routines.is_empty() {
            let stopped = self.restricted_jobs(target, &[Task::Source, Task::Sink]);
            let fix = if !is_safe {
                stop_applications.note(UNSAFE)
            } else if [Task::Source, Task::Sink]
                .iter()
                .any(|task| self.spec.servers(*task).len() > 1)
            {
                stop_applications.note("offline_mode is no alternative, because it would disconnect the replicas in `hosts`.")
            } else if stopped.is_empty() {
                self.target_settings.push(TargetSetting::OfflineMode);
                Action::sql(format!("SET {} offline_mode = ON", lock_scope(&target.survey)))
                    .on(Side::Target)
                    .note(format!(
                        "The switch then also puts {} in offline_mode.",
                        self.cutover.source_address()
                    ))
            } else {
                stop_applications.note(format!("offline_mode would stop these jobs: {}.", abbreviated_list(&stopped)))
            };
            self.refuse(
                &format!("any account can bypass read_only by using {}", format_objects(routines)),
                "definers that have neither SUPER nor CONNECTION_ADMIN",
                fix,
            );
        }
    }

    /// Returns the other jobs that use the target for one of these tasks, with an account that is subject to `read_only` and `offline_mode`.
    fn restricted_jobs(&self, target: &ServerReply, tasks: &[Task]) -> Vec<String> {
        let is_restricted = |other: &JobSpec| {
            let is_exempt = |task| target.survey.unrestricted_users.contains(&other.database(task).user);
            tasks
                .iter()
                .any(|task| uses(other, *task, &target.address) && !is_exempt(*task))
        };
        let others = other_jobs(self.peer, &self.spec.name).into_iter();
        let restricted = others.filter(|other| target.survey.sees_all && is_restricted(&other.spec));
        restricted.map(|other| other.name).collect()
    }

    /// Refuses a writable target. It does not advise `read_only` while that would stop another job.
    fn require_read_only(&mut self, target: &ServerReply) {
        let expected = "a target that rejects application writes until the switch opens it";
        let stopped = self.restricted_jobs(target, &[Task::Sink]);
        if !stopped.is_empty() {
            let found = format!(
                "the target is writable, and read_only would stop these jobs: {}",
                abbreviated_list(&stopped)
            );
            let fix = Action::manual(format!(
                "on {}, grant those jobs' accounts CONNECTION_ADMIN, or SUPER on MySQL 5.7",
                self.cutover.target_address()
            ))
            .note("Or stop the applications, and switch with --wait-for-quiet.");
            return self.refuse(&found, expected, fix);
        }
        let scope = lock_scope(&target.survey);
        self.target_settings.push(TargetSetting::ReadOnly);
        self.refuse(
            "the target is writable",
            expected,
            Action::sql(format!("SET {scope} read_only = ON"))
                .on(Side::Target)
                .note("The job can still write to it."),
        );
    }

    /// Checks that the target has all tables of the job's schemas, because the applications need them after the switch.
    fn check_tables(&mut self, source: &ServerSurvey, target: &ServerSurvey, tables: &[JobTableInfo]) {
        let own: BTreeSet<_> = tables.iter().map(|own| &own.source).collect();
        let others = source.tables.iter().filter(|table| !own.contains(table));
        let (stale, missing): (Vec<_>, Vec<_>) = others
            .partition(|table| target.tables.contains(table) || self.cutover.options.wait_for_quiet || !is_reversible(self.spec));
        let names = |tables: Vec<&TableName>| abbreviated_list(&tables.iter().map(ToString::to_string).collect::<Vec<_>>());
        if !stale.is_empty() {
            self.cutover
                .steps
                .push(format!("Note: this job does not replicate {}.", names(stale)));
        }
        if !missing.is_empty() {
            let fix = Action::edit_job("add the tables to the job file");
            self.refuse(
                &format!("the target is missing {}", names(missing)),
                "a target that has every table in the job's schemas",
                fix,
            );
        }
        let selector = ObjectSelector::new(self.spec);
        let is_extra = |table: &&TableName| selector.has_table(table) && !own.contains(table) && !source.tables.contains(table);
        let extra: Vec<_> = target.tables.iter().filter(is_extra).collect();
        if !extra.is_empty() && !self.cutover.options.no_failback && is_reversible(self.spec) {
            self.refuse(
                &format!(
                    "only the target has {}, whose rows the failback job would not copy",
                    names(extra)
                ),
                "the same tables on both sides",
                format!(
                    "on {}, drop their foreign keys, and move these tables to another schema with RENAME TABLE",
                    self.cutover.target_address()
                ),
            );
        }
    }

    /// Finds everything that would keep an object from being created or verified.
    async fn check_migration(&mut self, source: &ServerSurvey, target: &ServerSurvey) {
        // Triggers and events are moved after the decision, when a missing privilege would leave both servers closed to writes.
        let has_triggers = source.objects.iter().any(|object| object.kind == ObjectKind::Trigger);
        let drops_triggers = has_triggers && !self.cutover.options.no_failback;
        let moves_events = !self.cutover.events.is_empty();
        for (side, survey, is_needed) in [
            ("source", source, moves_events || drops_triggers),
            ("target", target, moves_events),
        ] {
            if is_needed && !survey.may_define {
                let found = format!("the job's account on the {side} is not allowed to change the objects of other definers");
                return self.refuse(&found, "the privileges required for --objects", self.preparation());
            }
        }
        let mut servers = ServerPair::new(self.peer, self.spec, &self.cutover);
        let (objects, report) = match servers.migrate(&self.cutover, InstallStage::Check).await {
            Ok(checked) => checked,
            Err(fault) => return self.faults.push(fault),
        };
        let new_accounts = objects
            .accounts
            .iter()
            .filter(|account| report.inventory.is_pending(&account.item()));
        for account in new_accounts {
            let privileges = account.privileges().describe();
            self.cutover.steps.push(format!(
                "The account {} gets only these privileges: {privileges}.",
                account.name()
            ));
        }
        self.cutover.steps.extend(report.inventory.details(ItemOutcome::Verified));
        self.check_exclusions(&report.inventory);
        self.target_settings.extend(
            report
                .needs_trusted_creators
                .then_some(TargetSetting::LogBinTrustFunctionCreators),
        );
        self.faults
            .0
            .extend(require_verified(&self.spec.name, &self.cutover, &report).err());
    }

    /// Rejects the switch if it conflicts with another job that reads or writes the source. Returns the names of all jobs that do
    /// so, with a placeholder for each job that the caller may not see.
    fn check_other_jobs(&mut self, source: &ServerReply, target: &ServerReply) -> Vec<String> {
        let mut names = Vec::new();
        for job in other_jobs(self.peer, &self.spec.name) {
            let AffectedJob {
                name,
                spec: other,
                is_switching,
                ..
            } = job;
            let reads_source = uses(&other, Task::Source, &source.address);
            let writes = |server: &ServerReply| uses(&other, Task::Sink, &server.address);
            if !(reads_source || writes(source)) {
                continue;
            }
            if is_switching {
                self.refuse(
                    &format!("job {name} is being switched"),
                    "only one switch at a time on each server",
                    "wait for that switch to finish",
                );
            } else if reads_source && writes(target) && !other.has_loop_guard() && !self.cutover.options.wait_for_quiet {
                let expected = "only one job between the two servers; otherwise the target would accept writes before the other \
                    job's failback job exists";
                self.refuse(
                    &format!("job {name} has the same source and target"),
                    expected,
                    "stop the applications, and switch each job with --wait-for-quiet",
                );
            }
            names.push(name);
        }
        names
    }

    /// Rejects a pattern of `--exclude` that matches nothing, and the exclusion of a trigger that would be lost.
    fn check_exclusions(&mut self, all: &Inventory) {
        let filter = ItemFilter::excluding(&self.cutover.options.exclude);
        for pattern in filter.unmatched(all) {
            let found = format!(
                "the pattern `{}` matches nothing that the switch would copy",
                one_line(pattern)
            );
            self.refuse(&found, "KIND:SCHEMA.NAME or account:USER@HOST", "correct --exclude");
        }
        let names = all.items().iter().map(|item| &item.name);
        let excluded: Vec<_> = names.filter(|name| !filter.selects(name, None)).collect();
        if !excluded.is_empty() {
            self.cutover
                .steps
                .push(format!("Excluded: {}.", format_items(excluded.iter().copied())));
        }
        let trigger = excluded.iter().find(|name| name.kind == ItemKind::Trigger);
        if let Some(trigger) = trigger.filter(|_| !self.cutover.options.no_failback) {
            self.refuse(
                &format!("{trigger} is excluded, but the failback job would drop it on the source"),
                "no trigger on a table that the failback job writes",
                format!(
                    "drop the trigger on {} yourself, or switch with --no-failback",
                    self.cutover.source_address()
                ),
            );
        }
    }

    /// Says what the target lacks, and decides which events move.
    fn check_objects(&mut self, source: &ServerSurvey, target: &ServerSurvey, tables: &[JobTableInfo]) {
        let filter = ItemFilter::excluding(&self.cutover.options.exclude);
        let selector = ObjectSelector::new(self.spec);
        let is_needed = |object: &&ServerObject| match &object.table {
            Some(table) => tables.iter().any(|own| own.source == *table),
            None if object.kind == ObjectKind::User => source.active.contains(object),
            None => selector.selects(object),
        };
        let is_missing = |object: &&ServerObject| filter.selects(&(*object).into(), None) && !target.objects.contains(object);
        let mut missing: Vec<ServerObject> = source.objects.iter().filter(is_needed).filter(is_missing).cloned().collect();
        missing.sort_by_key(|object| object.kind);
        let events = self.moved_events(source, target, &missing);
        if target.sees_all {
            self.note_missing(&missing);
            let is_left = |object: &&ServerObject| {
                let is_application = object.kind == ObjectKind::User && object.name != self.spec.source.endpoint.user;
                is_application && !target.objects.contains(object) && !is_needed(object)
            };
            let left = format_objects(source.objects.iter().filter(is_left));
            if !left.is_empty() {
                self.cutover.steps.push(format!(
                    "Note: a switch does not create roles, administrators or accounts without privileges on the job's schemas. The target \
                     lacks {left}."
                ));
            }
        }
        let writing = format_objects(
            missing
                .iter()
                .filter(|object| object.kind == ObjectKind::Trigger)
                .chain(&events),
        );
        if self.cutover.options.objects {
            self.migrated = missing;
            self.cutover.events = events;
            let is_extra = |object: &&ServerObject| object.kind != ObjectKind::User && !source.objects.contains(object);
            let extra = format_objects(target.objects.iter().filter(is_extra));
            if !extra.is_empty() {
                self.cutover.steps.push(format!("Note: only the target has {extra}."));
            }
        } else if !self
            .cutover
            .options
            .exclude
            .iter()
            .all(|pattern| pattern.starts_with(DEFINITION_PREFIX))
        {
            self.refuse(
                "--exclude for a switch that copies no objects",
                "",
                Action::rerun(&["--objects"]),
            );
        } else if !self.cutover.options.no_failback && !writing.is_empty() {
            self.refuse(
                &format!("the source has {writing}"),
                "no writer on the old source other than the failback job",
                Action::rerun(&["--objects"]).note(format!("This moves them to {}.", self.cutover.target_address())),
            );
        }
    }

    /// An event may access any table of its schema, so it is moved to the target only if the job replicates the whole schema.
    fn moved_events(&mut self, source: &ServerSurvey, target: &ServerSurvey, missing: &[ServerObject]) -> Vec<ServerObject> {
        let mut events = Vec::new();
        for event in source.active.iter().filter(|object| object.kind == ObjectKind::Event) {
            let reason = if any_table(self.spec, &event.scope).is_none() {
                "the job replicates only part of its schema"
            } else if !missing.contains(event) && !target.objects.contains(event) {
                "it is excluded"
            } else {
                events.push(event.clone());
                continue;
            };
            self.leaves_events = true;
            self.cutover
                .steps
                .push(format!("Note: {event} keeps running on the source, because {reason}."));
        }
        events
    }

    /// Adds one step for each account, and one for each kind of program.
    fn note_missing(&mut self, missing: &[ServerObject]) {
        for group in missing.chunk_by(|one, next| one.kind == next.kind && one.kind != ObjectKind::User) {
            let is_created = match group[0].kind {
                ObjectKind::User => self.cutover.has_accounts,
                _ => self.cutover.options.objects,
            };
            let hint = if is_created { "" } else { " (--objects creates it)" };
            self.cutover
                .steps
                .push(format!("The target is missing {}{hint}.", format_objects(group)));
        }
    }

    async fn check_failback(&mut self) {
        let back = failback_of(self.spec, &self.cutover, StartPoint::Now);
        if self
            .peer
            .record(&back.name)
            .is_some_and(|record| record.is_alive() && !Cutover::is_retired(&record))
        {
            return self.refuse(
                &format!("a job named {} already exists", back.name),
                "an unused name for the failback job",
                self.without_failback(),
            );
        }
        let (old, new) = (self.cutover.source_address(), self.cutover.target_address());
        for line in check_job(self.peer, &back, false).await.0 {
            let fault = line.finding;
            // The old source's table is compared with one that the switch has yet to restore.
            let is_restored = fault.code == ErrorCode::TargetTable
                && fault
                    .subjects
                    .table
                    .as_ref()
                    .is_some_and(|table| self.restoration.restores(table));
            let is_disabled = fault.code == ErrorCode::TargetEvents && !self.leaves_events;
            if fault.severity != Severity::Fail || IGNORED_CHECKS.contains(&fault.code) || is_restored || is_disabled {
                continue;
            }
            // The usual fix moves the target's table away, but this one is in use.
            let is_conversion = |table: &TableName| fault.fix == Action::convert_to_innodb(table);
            let fix = if fault.code == ErrorCode::TargetTable && !fault.subjects.table.as_ref().is_some_and(is_conversion) {
                self.without_failback()
            } else if fault.code == ErrorCode::GeneratedFromTimestamp {
                Risk::GeneratedValues.or_accept(self.without_failback())
            } else {
                fault.fix.clone().on(line.side).at(Side::Source, &new).at(Side::Target, &old)
            };
            let detail = format!(
                "{} of the failback job {}, whose source is {new} and whose target is {old}",
                fault.code, back.name
            );
            self.faults
                .push(switch_refused(&self.spec.name, fault.one_line(), "", fix).with_detail(detail));
        }
    }

    fn without_failback(&self) -> Action {
        let note = format!("{} then receives no further changes.", self.cutover.source_address());
        Action::rerun(&["--no-failback"]).note(note)
    }

    async fn check_restoration(&mut self) {
        let Some(record) = self.peer.record(&self.spec.name) else {
            return self.refuse("the job was purged", "a running job", Action::shell("peer jobs"));
        };
        let mut target = RemoteServer::new(self.peer, self.spec, Task::Sink).at(&self.cutover.target);
        match require_restorable(&mut target, &record.job_id(), &self.cutover, TRIAL_TIME_MAX).await {
            Ok(report) => self.restoration = report,
            Err(fault) => return self.faults.push(fault),
        }
        let address = self.cutover.target_address();
        if let Some(parts) = self.restoration.restored() {
            let seconds = self.restoration.duration.as_secs() + 1;
            self.cutover.steps.push(format!(
                "To be restored on {address}, while neither server accepts writes for about {seconds} s: {parts}."
            ));
        }
        self.cutover.steps.extend(self.restoration.warnings(&address));
    }
}
