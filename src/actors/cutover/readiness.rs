//! Checks whether a job can be switched, and collects notes for the operator (`peer switch --check`). Read-only.

use std::collections::BTreeSet;

use peer_cluster::cutover::{Cutover, CutoverOptions, switch_refused};
use peer_replication::check::overlap::JobTableInfo;
use peer_replication::cutover::failback::{failback, failback_name, is_reversible};
use peer_replication::cutover::{
    Inventory, ItemFilter, ItemKind, ItemName, ItemOutcome, ObjectKind, ServerCommand, ServerObject, ServerReply, ServerSurvey,
};
use peer_replication::diagnostic::{Action, Diagnostics, ErrorCode, Side};
use peer_replication::ids::JobName;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::{JobSpec, SinkPhase, SinkStatus, StartPoint, TableCopyState, Task};
use peer_replication::scope::SelectedTable;
use peer_replication::scope::selection::choose_one;
use peer_replication::stream::{PositionForm, TransactionSet};
use peer_schema::printable::{abbreviated_list, one_line};
use peer_schema::sql::name::TableName;

use crate::actors::handle::PeerHandle;
use crate::actors::requests::check::check_job;
use crate::actors::requests::remote_server::RemoteServer;
use crate::actors::requests::table_plan::job_tables;

/// Errors that are ignored when the failback job is checked, because they disappear once the forward job is switched. One is the
/// replication loop that the two jobs would form. The other is a source that is still read-only from an earlier switch.
const IGNORED_CHECKS: [ErrorCode; 2] = [ErrorCode::ReplicationLoop, ErrorCode::TargetReadOnly];

/// An XA transaction that has been prepared for longer than this is not expected to commit soon.
const PREPARED_MS_MAX: u64 = 1000;

/// Runs the readiness checks. Returns the cut-over's initial state and all faults that prevent it from starting. Notes for the
/// operator are recorded in the state's `steps`.
pub(crate) async fn check(peer: &PeerHandle, spec: &JobSpec, options: CutoverOptions) -> (Cutover, Diagnostics) {
    let cutover = Cutover {
        options,
        driver: peer.node().clone(),
        initiator: peer.node().clone(),
        spec: Some(Box::new(spec.clone())),
        ..Cutover::default()
    };
    let mut readiness = Readiness {
        peer,
        spec,
        cutover,
        faults: Diagnostics::default(),
    };
    readiness.check_job().await;
    if readiness.faults.is_empty() {
        readiness.check_servers().await;
    }
    if readiness.faults.is_empty() && !readiness.cutover.options.no_failback {
        readiness.check_failback().await;
    }
    (readiness.cutover, readiness.faults)
}

/// Returns the status of a job's sink, or `None` unless the sink has copied all tables and is streaming.
pub(super) async fn streaming_status(peer: &PeerHandle, job: &JobName) -> Option<SinkStatus> {
    let owner = peer.record(job)?.claim.as_ref()?.owner.clone();
    let sink = peer.reports().ask(job, &owner).await?.sink?;
    (sink.phase == SinkPhase::Streaming && sink.tables.iter().all(|table| table.state == TableCopyState::Done)).then_some(sink)
}

pub(super) fn failback_of(spec: &JobSpec, cutover: &Cutover, start: StartPoint) -> JobSpec {
    let mut back = failback(spec, start);
    let Some(sink) = back.sink.as_mysql_mut() else { return back };
    sink.drop_triggers = cutover.options.objects;
    if !spec.source.standbys.is_empty() {
        sink.endpoint = sink.endpoint.at(&cutover.source);
    }
    if let [first, standbys @ ..] = &cutover.target_hosts[..] {
        (back.source.endpoint, back.source.standbys) = (back.source.endpoint.at(first), standbys.to_vec());
    }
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
}

impl Readiness<'_> {
    fn refuse(&mut self, found: &str, expected: &str, fix: impl Into<Action>) {
        let job = &self.spec.name;
        self.faults.push(switch_refused(job, found, expected, fix));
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
                "end the transaction with XA COMMIT or XA ROLLBACK",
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
                self.check_flavors(&source.survey, &target.survey);
                self.check_privileges(&source, &target);
                self.check_writers(&source, &target);
                self.check_objects(&source, &target, &tables);
                self.check_tables(&source.survey, &target.survey, &tables);
                self.check_fences(&source, &target);
                self.recover_failback_hosts(&source, &target);
                self.show_accounts().await;
                self.check_definers(&source.survey).await;
                self.cutover.was_source_writable = source.is_writable;
                self.cutover.was_target_read_only = !target.is_writable;
                (self.cutover.source, self.cutover.target) = (source.address, target.address);
            }
            (source, target) => self.faults.0.extend(source.err().into_iter().chain(target.err())),
        }
    }

    fn check_flavors(&mut self, source: &ServerSurvey, target: &ServerSurvey) {
        let options = self.cutover.options.clone();
        let limited = source.limited_flavor.as_ref().or(target.limited_flavor.as_ref());
        if let Some(flavor) = limited.filter(|_| !options.wait_for_quiet || options.objects) {
            self.refuse(
                &format!(
                    "one of the servers is {flavor}, which has no super_read_only and whose accounts and stored programs differ \
                     from MySQL's"
                ),
                "MySQL on both sides, which is required to hold writes and to use --objects",
                "stop the applications and switch with --wait-for-quiet. Create accounts and stored programs on the target \
                 manually; create triggers and events only after the switch",
            );
            self.cutover.options.objects = false;
        } else if source.forgets_settings && !options.wait_for_quiet {
            let note = "Note: the source does not support SET PERSIST. Add read_only to its my.cnf after the switch; otherwise a \
                restart will make the source writable again and raise an alert.";
            self.cutover.steps.push(note.to_owned());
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
                self.refuse(
                    &found,
                    "the privileges required for a switch",
                    Action::job_command("grants", &["--switch", "--apply"]),
                );
            }
        }
    }

    /// Checks for other writers that could change either server during or after the switch.
    fn check_writers(&mut self, source: &ServerReply, target: &ServerReply) {
        if source.survey.is_replica {
            self.refuse(
                "the source is a running replica, and read_only does not stop replicated writes",
                "the primary",
                "stop writes on the primary, then run STOP REPLICA on the source",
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
            let scope = if target.survey.forgets_settings { "GLOBAL" } else { "PERSIST" };
            self.refuse(
                "the target is writable",
                "a target that rejects application writes until the switch opens it",
                Action::sql(format!("SET {scope} read_only = ON"))
                    .on(Side::Target)
                    .note("The job can still write to it."),
            );
        }
        if source.survey.is_group_member || source.survey.ignores_persisted {
            let cause = if source.survey.is_group_member {
                "a Group Replication election"
            } else {
                "a restart with persisted_globals_load = OFF"
            };
            self.refuse(
                &format!("{cause} would make the source writable again"),
                "a source that stays read-only",
                Action::manual("stop the applications").then(Action::rerun(&["--wait-for-quiet"])),
            );
        }
        // Objects that can bypass `read_only` on the source matter only with a failback job, or if they are copied to the target.
        // Without a failback job, the source stays `super_read_only`, which blocks all writers.
        let has_failback = !options.no_failback;
        let moved = self.cutover.events.clone();
        let on_source = source.survey.unfenced.iter().filter(|object| {
            has_failback && !moved.contains(object) || self.cutover.missing.contains(object) && object.kind != ObjectKind::Event
        });
        let unfenced: BTreeSet<_> = on_source.chain(&target.survey.unfenced).cloned().collect();
        let (events, routines): (Vec<ServerObject>, Vec<ServerObject>) =
            unfenced.into_iter().partition(|object| object.kind == ObjectKind::Event);
        if !events.is_empty() {
            self.refuse(
                &format!("{} can write despite read_only", format_objects(&events)),
                "no event whose definer has SUPER or CONNECTION_ADMIN",
                "disable the event with ALTER EVENT",
            );
        }
        self.cutover.uses_offline_mode = target.is_offline;
        if target.is_offline {
            self.cutover.steps.push(
                "Note: the source will be in offline_mode, as the target is now. That disconnects its applications and replicas."
                    .to_owned(),
            );
        } else if !routines.is_empty() {
            let fix = Action::sql("SET PERSIST offline_mode = ON")
                .on(Side::Target)
                .note("The switch then also puts the source in offline_mode.");
            self.refuse(
                &format!("any account can bypass read_only by using {}", format_objects(&routines)),
                "definers that have neither SUPER nor CONNECTION_ADMIN",
                fix,
            );
        }
        for (side, survey) in [("source", &source.survey), ("target", &target.survey)]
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
                    "close those sessions",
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
    }

    /// When switching back, recovers the `hosts` list (primary and standbys) of the server that is now the target. A job stores
    /// only one address for its target, so the list comes from the retired job that had this server as its source.
    fn recover_failback_hosts(&mut self, source: &ServerReply, target: &ServerReply) {
        let earlier = self
            .peer
            .record(&failback_name(&self.spec.name))
            .and_then(|record| record.job_spec());
        let hosts: Vec<_> = earlier
            .iter()
            .flat_map(|job| job.source.servers())
            .map(|server| (server.host, server.port))
            .collect();
        if hosts.len() > 1 && hosts.contains(&target.address) {
            self.cutover.target_hosts = hosts;
        }
        if !self.spec.source.standbys.is_empty() && !self.cutover.options.no_failback {
            let (host, port) = &source.address;
            self.cutover.steps.push(format!(
                "Note: the failback job writes only to {host}:{port}. Switching back restores `hosts`, unless \
                 you purge this job first."
            ));
        }
    }

    async fn show_accounts(&mut self) {
        let mut source = RemoteServer::new(self.peer, self.spec, Task::Source);
        for account in self.cutover.missing.iter().filter(|object| object.kind == ObjectKind::User) {
            match source
                .ask(&ServerCommand::ShowAccount(account.clone(), self.cutover.schemas.clone()))
                .await
            {
                Ok(answer) => self.cutover.steps.extend(
                    answer
                        .account
                        .map(|shown| format!("The {account} gets only these privileges: {}.", shown.describe_privileges())),
                ),
                Err(fault) => return self.faults.push(fault),
            }
        }
    }

    /// Rejects the switch if a copied object would run with more privileges than it has on the source.
    async fn check_definers(&mut self, source: &ServerSurvey) {
        for (definer, objects) in &source.definers {
            let objects = format_objects(objects.iter().filter(|object| self.cutover.missing.contains(object)));
            if objects.is_empty() {
                continue;
            }
            let command = ServerCommand::ShowPrivileges(definer.clone());
            let mut on_source = RemoteServer::new(self.peer, self.spec, Task::Source);
            let mut on_target = RemoteServer::new(self.peer, self.spec, Task::Sink);
            let gained = match tokio::try_join!(on_source.ask(&command), on_target.ask(&command)) {
                Ok((source, target)) => target.privileges.gained_over(&source.privileges),
                Err(fault) => return self.faults.push(fault),
            };
            self.cutover.definers.push(definer.clone());
            let Some(gained) = gained else { continue };
            let found = format!(
                "{}, the definer of {objects}, has more privileges on the target: {gained}",
                one_line(definer)
            );
            if self.cutover.options.allow_stronger_definers {
                self.cutover.steps.push(format!("Note: {found}."));
            } else {
                self.refuse(
                    &found,
                    "definers that are no stronger on the target than on the source",
                    "revoke those privileges on the target, or review the objects' code and add --allow-stronger-definers",
                );
            }
        }
    }

    /// Rejects the switch if it conflicts with another job that reads or writes the source. Returns the names of all jobs that do
    /// so, with a placeholder for each job that the caller may not see.
    fn check_other_jobs(&mut self, source: &ServerReply, target: &ServerReply) -> Vec<String> {
        let is_at = |database: &DatabaseSpec, (host, port): &(String, u16)| {
            database.host.eq_ignore_ascii_case(host) && database.port == *port
        };
        let table = self.peer.jobs().view();
        let mut names = Vec::new();
        for record in table
            .records()
            .filter(|record| record.name != self.spec.name && !Cutover::is_retired(record))
        {
            let Some(other) = record.job_spec().map(|other| self.peer.jobs().primaries().resolve_job(other)) else {
                continue;
            };
            let reads_source = other.source.servers().iter().any(|server| is_at(server, &source.address));
            let writes = |server: &ServerReply| is_at(other.database(Task::Sink), &server.address);
            if other.source.start == StartPoint::SnapshotOnly || !(reads_source || writes(source)) {
                continue;
            }
            let name = if self.peer.caller().covers(&record.name) {
                record.name.0.as_str()
            } else {
                "of another user"
            };
            if Cutover::current(record).is_some_and(|cutover| cutover.phase.is_running()) {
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
            names.push(name.to_owned());
        }
        names
    }

    /// Applies `--exclude` to the objects that the applications need.
    fn take_inventory<'o>(&mut self, needed: impl Iterator<Item = &'o ServerObject>) -> Inventory {
        let filter = ItemFilter::excluding(&self.cutover.options.exclude);
        let inventory = Inventory::of_objects(needed, &filter);
        for pattern in filter.unmatched(&inventory) {
            let found = format!(
                "the pattern `{}` matches nothing that the switch would copy",
                one_line(pattern)
            );
            self.refuse(&found, "KIND:SCHEMA.NAME or account:USER@HOST", "correct --exclude");
        }
        let excluded: Vec<_> = inventory
            .with_outcome(ItemOutcome::Excluded)
            .map(|item| item.name.to_string())
            .collect();
        if !excluded.is_empty() {
            self.cutover.steps.push(format!("Excluded: {}.", abbreviated_list(&excluded)));
        }
        inventory
    }

    /// Rejects the switch if a trigger would be lost, or an event would run only after the switch.
    fn check_activity(&mut self, inventory: &Inventory, source: &ServerSurvey, target: &ServerSurvey) {
        let mut excluded = inventory.with_outcome(ItemOutcome::Excluded).map(|item| &item.name);
        let is_dropped = |name: &&ItemName| name.kind == ItemKind::Trigger && !self.cutover.options.no_failback;
        if let Some(trigger) = excluded.find(is_dropped) {
            self.refuse(
                &format!("{trigger} is excluded, but the failback job would drop it on the source"),
                "no trigger on a table that the failback job writes",
                "drop the trigger on the source yourself, or switch with --no-failback",
            );
        }
        let is_only_on_target = |object: &&ServerObject| {
            object.kind == ObjectKind::Event && inventory.is_pending(&(*object).into()) && !source.active.contains(object)
        };
        let enabled = format_objects(target.active.iter().filter(is_only_on_target));
        if !enabled.is_empty() {
            self.refuse(
                &format!("enabled on the target, but disabled on the source: {enabled}"),
                "the same events before and after the switch",
                "run ALTER EVENT … DISABLE on the target",
            );
        }
    }

    /// Rejects the switch if an object that works on the source would have no definer on the target.
    fn check_definers_exist(&mut self, source: &ServerSurvey, target: &ServerSurvey) {
        let has = |accounts: &[ServerObject], definer: &str| {
            let wanted = ItemName::new(ItemKind::Account, "", definer);
            accounts.iter().any(|account| ItemName::from(account) == wanted)
        };
        let usable = source.definers.iter().filter(|(definer, _)| has(&source.objects, definer));
        let usable: BTreeSet<&ServerObject> = usable.flat_map(|(_, objects)| objects).collect();
        let Cutover { missing, existing, .. } = self.cutover.clone();
        for (survey, migrated) in [(source, &missing), (target, &existing)] {
            for (definer, objects) in &survey.definers {
                let objects = format_objects(
                    objects
                        .iter()
                        .filter(|object| migrated.contains(object) && usable.contains(object)),
                );
                if !objects.is_empty() && !has(&target.objects, definer) && !has(&missing, definer) {
                    self.refuse(
                        &format!(
                            "the target would lack the account {}, which is the definer of {objects}",
                            one_line(definer)
                        ),
                        "definers that exist on the target",
                        "create the account on the target",
                    );
                }
            }
        }
    }

    fn check_objects(&mut self, source: &ServerReply, target: &ServerReply, tables: &[JobTableInfo]) {
        let source = &source.survey;
        let target = &target.survey;
        let is_needed = |object: &&ServerObject| match &object.table {
            Some(table) => tables.iter().any(|own| own.source == *table),
            None => object.kind != ObjectKind::User || source.active.contains(object),
        };
        let needed = source.objects.iter().filter(is_needed);
        let inventory = self.take_inventory(needed.clone());
        let selected = needed.filter(|object| inventory.is_pending(&(*object).into())).cloned();
        let (existing, mut missing): (Vec<_>, Vec<_>) = selected.partition(|object| target.objects.contains(object));
        // A scheduled event may access any table of its schema, so it is moved to the target only if the job replicates the whole
        // schema.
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
            self.cutover
                .steps
                .push(format!("Note: {event} keeps running on the source, because {reason}."));
        }
        missing.sort_by_key(|object| object.kind);
        let is_limited = source.limited_flavor.is_some() || target.limited_flavor.is_some();
        let carried = if self.cutover.options.objects || is_limited {
            ""
        } else {
            " (--objects creates it)"
        };
        self.cutover.steps.extend(
            missing
                .iter()
                .filter(|_| target.sees_all)
                .map(|object| format!("The target is missing {object}{carried}.")),
        );
        let is_left = |object: &&ServerObject| {
            let is_built_in = object.name.starts_with("mysql.");
            object.kind == ObjectKind::User && !is_built_in && !target.objects.contains(object) && !is_needed(object)
        };
        let left = format_objects(source.objects.iter().filter(is_left));
        if target.sees_all && !left.is_empty() {
            self.cutover.steps.push(format!(
                "Note: a switch does not create roles, administrators or accounts without privileges on the job's schemas. The target \
                 lacks {left}."
            ));
        }
        let writing = format_objects(
            missing
                .iter()
                .filter(|object| object.kind == ObjectKind::Trigger)
                .chain(&events),
        );
        if self.cutover.options.objects {
            self.check_activity(&inventory, source, target);
            self.check_plugins(&missing, source, target);
            self.check_object_privileges(&missing, &events, source, target);
            self.cutover.missing = missing;
            self.cutover.existing = existing;
            self.cutover.events = events;
            self.check_definers_exist(source, target);
            let is_extra = |object: &&ServerObject| object.kind != ObjectKind::User && !source.objects.contains(object);
            let extra = format_objects(target.objects.iter().filter(is_extra));
            if !extra.is_empty() {
                self.cutover.steps.push(format!("Note: only the target has {extra}."));
            }
        } else if !self.cutover.options.no_failback && !writing.is_empty() {
            self.refuse(
                &format!("the source has {writing}"),
                "no writer on the old source other than the failback job",
                Action::rerun(&["--objects"]).note("This moves them to the target."),
            );
        }
    }

    /// Checks the privileges for moving triggers and events in advance. The move happens after the decision to switch, and at
    /// that point a missing privilege would leave both servers closed to writes.
    fn check_object_privileges(
        &mut self,
        missing: &[ServerObject],
        events: &[ServerObject],
        source: &ServerSurvey,
        target: &ServerSurvey,
    ) {
        let (accounts, programs): (Vec<_>, Vec<_>) = missing.iter().partition(|object| object.kind == ObjectKind::User);
        let mut changed_on_source = events
            .iter()
            .chain(programs.iter().copied().filter(|object| object.kind == ObjectKind::Trigger));
        let lacking = [
            (
                "create accounts on the target",
                !accounts.is_empty() && !target.may_create_accounts,
            ),
            (
                "set definers on the target",
                programs.len() + events.len() > 0 && !target.may_define,
            ),
            ("set definers on the source", !events.is_empty() && !source.may_define),
            (
                "change objects defined by an administrator",
                changed_on_source.any(|object| source.protected.contains(object))
                    || events.iter().any(|event| target.protected.contains(event)),
            ),
        ];
        for (need, _) in lacking.into_iter().filter(|(_, lacks)| *lacks) {
            self.refuse(
                &format!("the job's account is not allowed to {need}"),
                "the privileges required for --objects",
                Action::job_command("grants", &["--switch", "--objects", "--apply"]),
            );
        }
    }

    /// Checks that the target has the authentication plugins of the accounts to copy. If the target runs a newer MySQL version,
    /// the plugin that it lacks is usually `mysql_native_password`.
    fn check_plugins(&mut self, missing: &[ServerObject], source: &ServerSurvey, target: &ServerSurvey) {
        for (plugin, accounts) in source
            .plugins
            .iter()
            .filter(|(plugin, _)| !target.plugins.contains_key(*plugin))
        {
            let accounts = format_objects(accounts.iter().filter(|account| missing.contains(account)));
            if !accounts.is_empty() {
                self.refuse(
                    &format!("the target does not have the plugin {plugin}, used by {accounts}"),
                    "accounts that can log in on the target",
                    "manually create each of these accounts, with its grants, on the target",
                );
            }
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
                Action::rerun(&["--no-failback"]).note("The old source then receives no further changes."),
            );
        }
        for fault in check_job(self.peer, &back, false).await.failures().0 {
            if !IGNORED_CHECKS.contains(&fault.code) {
                let refusal = switch_refused(&self.spec.name, fault.one_line(), "", fault.fix.clone());
                let detail = format!(
                    "{} of the failback job {}, for which source and target are reversed",
                    fault.code, back.name
                );
                self.faults.push(refusal.with_detail(detail));
            }
        }
    }
}
