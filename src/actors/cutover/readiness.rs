//! Whether a job can be switched, and what its operator should know first (`peer switch --check`). It changes nothing.

use std::collections::BTreeSet;

use crate::actors::handle::PeerHandle;
use crate::actors::requests::check::check_job;
use crate::actors::requests::remote_server::RemoteServer;
use crate::actors::requests::table_plan::job_tables;
use crate::core::check::overlap::Own;
use crate::core::cutover::server_order::{ObjectKind, ServerAnswer, ServerObject, ServerOrder, Survey};
use crate::core::cutover::state::{Cutover, CutoverOptions, obstacle};
use crate::core::cutover::way_back::{is_reversible, way_back};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Faults;
use crate::core::ids::JobName;
use crate::core::job::register::Register;
use crate::core::job::spec::{DatabaseSpec, JobSpec, StartPoint, Task};
use crate::core::job::status::{SinkPhase, SinkStatus};
use crate::core::printable::some_of;
use crate::core::scope::selection::choose_one;
use crate::core::table::schema::TableName;
use crate::mysql::group_primaries::with_primaries;

/// What the way back is refused for only as long as the job itself runs: the ring, and a source that an earlier switch left read-only.
const IGNORED_CHECKS: [ErrorCode; 2] = [ErrorCode::ReplicationLoop, ErrorCode::TargetReadOnly];

/// Returns the cut-over as it would begin, with what was found as its first steps, and everything that stands in its way.
pub(crate) async fn check(peer: &PeerHandle, spec: &JobSpec, options: CutoverOptions) -> (Cutover, Faults) {
    let cutover = Cutover {
        options,
        driver: peer.node().clone(),
        ..Cutover::default()
    };
    let mut readiness = Readiness {
        peer,
        spec,
        cutover,
        faults: Faults::default(),
    };
    readiness.check_job().await;
    if readiness.faults.is_empty() {
        readiness.check_servers().await;
    }
    if readiness.faults.is_empty() && !readiness.cutover.options.no_way_back {
        readiness.check_way_back().await;
    }
    (readiness.cutover, readiness.faults)
}

/// Returns the status of a job's sink; `None` unless it has copied all tables and follows its source.
pub(super) async fn streaming(peer: &PeerHandle, job: &JobName) -> Option<SinkStatus> {
    let owner = peer.jobs().view().get(job)?.claim.as_ref()?.owner.clone();
    let sink = peer.reports().ask(job, &owner).await?.sink?;
    (sink.phase == SinkPhase::Streaming && sink.tables.iter().all(|table| table.state == "done")).then_some(sink)
}

pub(super) fn way_back_of(spec: &JobSpec, cutover: &Cutover, start: StartPoint) -> JobSpec {
    let mut back = way_back(spec, start);
    let Some(sink) = back.sink.as_mysql_mut() else { return back };
    sink.drop_triggers = cutover.options.objects;
    if !spec.source.standbys.is_empty() {
        sink.endpoint = sink.endpoint.at(&cutover.source);
    }
    back
}

/// Returns the first of some objects, for a sentence.
pub(super) fn listed<'a>(objects: impl IntoIterator<Item = &'a ServerObject>) -> String {
    some_of(&Vec::from_iter(objects.into_iter().map(ToString::to_string)))
}

struct Readiness<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    cutover: Cutover,
    faults: Faults,
}

impl Readiness<'_> {
    fn refuse(&mut self, found: &str, expected: &str, fix: &str) {
        let job = &self.spec.name;
        self.faults.push(obstacle(job, found, expected, fix.replace("JOB", &job.0)));
    }

    async fn check_job(&mut self) {
        let options = self.cutover.options.clone();
        if streaming(self.peer, &self.spec.name).await.is_none() {
            self.refuse(
                "it does not stream",
                "a running job that has copied all its tables",
                "see `peer status JOB`",
            );
        }
        if self.spec.has_loop_guard() {
            self.refuse(
                "it has a loop guard",
                "a one-way job",
                "both sites take writes already: stop the application, run `peer wait`, and start it on the other",
            );
        }
        if !is_reversible(self.spec) && (options.objects || !options.no_way_back) {
            self.refuse(
                "it filters, renames or merges",
                "tables that are the same on both sides",
                "switch with --no-way-back and without --objects",
            );
        }
    }

    async fn check_servers(&mut self) {
        let (peer, spec) = (self.peer, self.spec);
        let tables = job_tables(peer.me(), spec).await;
        let schemas: BTreeSet<String> = tables.iter().map(|table| table.source.schema.clone()).collect();
        if schemas.is_empty() {
            return self.refuse(
                "its source does not list its tables",
                "a source that answers",
                "see `peer status JOB`, and try again",
            );
        }
        let order = &ServerOrder::Survey(Vec::from_iter(schemas));
        let survey = |task| async move { RemoteServer::new(peer, spec, task).ask(order).await };
        match tokio::join!(survey(Task::Source), survey(Task::Sink)) {
            (Ok(source), Ok(target)) => {
                self.check_rights(&source, &target);
                self.check_writers(&source, &target);
                self.check_objects(&source, &target, &tables);
                self.cutover.was_target_read_only = !target.is_writable;
                (self.cutover.source, self.cutover.target) = (source.address, target.address);
            }
            (source, target) => self.faults.0.extend(source.err().into_iter().chain(target.err())),
        }
    }

    fn check_rights(&mut self, source: &ServerAnswer, target: &ServerAnswer) {
        let options = self.cutover.options.clone();
        for (side, server, is_held) in [("source", source, !options.wait_for_quiet), ("target", target, false)] {
            let needs = [
                ("see all accounts, routines, triggers and events", !server.survey.sees_all),
                (
                    "change read_only",
                    (is_held || !server.is_writable) && !server.survey.may_hold,
                ),
                ("carry objects", options.objects && !server.survey.may_define),
            ];
            let lacking: Vec<&str> = needs.into_iter().filter_map(|(need, lacks)| lacks.then_some(need)).collect();
            if !lacking.is_empty() {
                let found = format!("its account on the {side} may not {}", lacking.join(", nor "));
                let also = if options.objects {
                    ", and for --objects also the GRANT ALL that is a comment there"
                } else {
                    ""
                };
                self.refuse(
                    &found,
                    "the rights for a switch",
                    &format!("run what `peer grants JOB --switch` prints{also}"),
                );
            }
        }
    }

    /// Who else may write where, during the switch or after it.
    fn check_writers(&mut self, source: &ServerAnswer, target: &ServerAnswer) {
        if source.survey.is_replica {
            self.refuse(
                "its source is a running replica, which read_only does not stop",
                "the primary",
                "stop the writes on the primary, and then STOP REPLICA there",
            );
        }
        let table = self.peer.jobs().view();
        let mut earlier = table
            .records()
            .filter(|record| record.is_alive() && Cutover::has_retired(record))
            .filter_map(|record| Cutover::of(record));
        if !source.is_writable
            && !self.cutover.options.wait_for_quiet
            && earlier.any(|other| other.source == source.address && other.target != target.address)
        {
            self.refuse(
                "another switch has moved the writes of its source to another server",
                "one server that takes the writes",
                "go back first; if the two jobs have different tables, switch this one with --wait-for-quiet",
            );
        }
        let others = self.check_other_jobs(source, target);
        let (options, steps) = (&self.cutover.options, &mut self.cutover.steps);
        if !options.wait_for_quiet {
            let jobs = if others.is_empty() {
                String::new()
            } else {
                format!(" These jobs use it too: {}.", some_of(&others))
            };
            steps.push(format!(
                "Note: the whole source server becomes read-only, with all its schemas.{jobs}"
            ));
        }
        if !options.wait_for_quiet && !options.no_way_back && !source.survey.privileged.is_empty() {
            steps.push(format!(
                "Note: these connected accounts can still write to the old source afterwards: {}.",
                some_of(&source.survey.privileged)
            ));
        }
        if target.is_writable {
            steps.push("Note: the target is not read-only, so keep applications off it until it is opened.".to_owned());
        }
    }

    /// Returns the other jobs that use the source, as far as the caller may know of them.
    fn check_other_jobs(&mut self, source: &ServerAnswer, target: &ServerAnswer) -> Vec<String> {
        let is_at = |database: &DatabaseSpec, (host, port): &(String, u16)| {
            database.host.eq_ignore_ascii_case(host) && database.port == *port
        };
        let (table, mut names) = (self.peer.jobs().view(), Vec::new());
        for record in table
            .records()
            .filter(|record| record.name != self.spec.name && !Cutover::has_retired(record))
        {
            let Some(other) = record.job_spec().map(with_primaries) else {
                continue;
            };
            let reads_source = other.source.servers().iter().any(|server| is_at(server, &source.address));
            let writes = |server: &ServerAnswer| is_at(other.database(Task::Sink), &server.address);
            if other.source.start == StartPoint::SnapshotOnly || !(reads_source || writes(source)) {
                continue;
            }
            let name = if self.peer.caller().covers(&record.name) {
                record.name.0.as_str()
            } else {
                "of somebody else"
            };
            if Cutover::of(record).is_some_and(|cutover| cutover.phase.is_running()) {
                self.refuse(
                    &format!("job {name} is being switched"),
                    "one switch of a server at a time",
                    "wait for its end",
                );
            } else if reads_source && writes(target) && !other.has_loop_guard() && !self.cutover.options.wait_for_quiet {
                let expected = "one job between the two servers: the target would be opened before the other has its way back";
                self.refuse(
                    &format!("job {name} has the same source and target"),
                    expected,
                    "stop the applications, and switch each job with --wait-for-quiet",
                );
            }
            names.push(name.to_owned());
        }
        names
    }

    fn check_objects(&mut self, source: &ServerAnswer, target: &ServerAnswer, tables: &[Own]) {
        let (source, target) = (&source.survey, &target.survey);
        // An event may work on any table of its schema.
        let is_whole =
            |schema: &str| choose_one(&self.spec.tables, &self.spec.selection, &TableName::new(schema, "any table")).is_some();
        let running = source
            .active
            .iter()
            .filter(|object| object.kind == ObjectKind::Event)
            .cloned();
        let (events, staying): (Vec<ServerObject>, Vec<ServerObject>) = running.partition(|event| is_whole(&event.scope));
        self.cutover.steps.extend(
            staying
                .iter()
                .map(|event| format!("Note: {event} keeps running on the source, since the job has only a part of its schema.")),
        );
        let is_needed = |object: &&ServerObject| match &object.table {
            Some(table) => tables.iter().any(|own| own.source == *table),
            None => object.kind != ObjectKind::User || source.active.contains(object),
        };
        let mut missing: Vec<ServerObject> = source
            .objects
            .iter()
            .filter(is_needed)
            .filter(|object| !target.objects.contains(object))
            .cloned()
            .collect();
        missing.sort_by_key(|object| object.kind);
        let carried = if self.cutover.options.objects {
            ""
        } else {
            " (--objects carries it)"
        };
        self.cutover.steps.extend(
            missing
                .iter()
                .filter(|_| target.sees_all)
                .map(|object| format!("The target lacks {object}{carried}.")),
        );
        let writing = listed(
            missing
                .iter()
                .filter(|object| object.kind == ObjectKind::Trigger)
                .chain(&events),
        );
        if self.cutover.options.objects {
            self.check_plugins(&missing, source, target);
            (self.cutover.missing, self.cutover.events) = (missing, events);
        } else if !self.cutover.options.no_way_back && !writing.is_empty() {
            self.refuse(
                &format!("the source has {writing}"),
                "nothing that would write there beside the way back",
                "move them with --objects, or switch with --no-way-back",
            );
        }
    }

    /// The usual obstacle of an upgrade is `mysql_native_password`.
    fn check_plugins(&mut self, missing: &[ServerObject], source: &Survey, target: &Survey) {
        for (plugin, accounts) in source
            .plugins
            .iter()
            .filter(|(plugin, _)| !target.plugins.contains_key(*plugin))
        {
            let accounts = listed(accounts.iter().filter(|account| missing.contains(account)));
            if !accounts.is_empty() {
                self.refuse(
                    &format!("the target lacks the plugin {plugin} of {accounts}"),
                    "accounts that can log in on the target",
                    "run ALTER USER … IDENTIFIED WITH caching_sha2_password BY '…' on the source, or make each account on the target with its grants",
                );
            }
        }
    }

    async fn check_way_back(&mut self) {
        let back = way_back_of(self.spec, &self.cutover, StartPoint::Now);
        if self
            .peer
            .jobs()
            .view()
            .get(&back.name)
            .is_some_and(|record| record.is_alive() && !Cutover::has_retired(record))
        {
            return self.refuse(
                &format!("there is a job {}", back.name),
                "that name for the way back",
                "purge that job, or switch with --no-way-back",
            );
        }
        for mut fault in check_job(self.peer, &back, false).await.refusals().0 {
            if !IGNORED_CHECKS.contains(&fault.code) {
                fault.object = format!("way back {}: {}", back.name, fault.object);
                self.faults.push(fault);
            }
        }
    }
}
