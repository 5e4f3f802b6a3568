//! The steps of a cut-over that read or change both servers before the decision to switch: comparing their data, and copying
//! schema objects and `AUTO_INCREMENT` counters to the target.

use std::collections::BTreeMap;

use peer_cluster::cutover::{Cutover, switch_refused};
use peer_replication::cutover::{
    Inventory, ItemName, ItemOutcome, ItemResult, ObjectDefinition, ObjectKind, ServerCommand, ServerObject, definition_result,
};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::{JobSpec, Task};
use peer_replication::redactable;
use peer_replication::verify::{Verdict, VerifyReport, VerifyRequest};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::actors::verify::runs;

/// The source and the target of a cut-over, as the readiness check found them.
pub(super) struct ServerPair<'a> {
    pub source: RemoteServer<'a>,
    pub target: RemoteServer<'a>,
    spec: &'a JobSpec,
    schemas: Vec<String>,
    definers: Vec<String>,
}

impl<'a> ServerPair<'a> {
    pub(super) fn new(peer: &'a PeerHandle, spec: &'a JobSpec, cutover: &Cutover) -> Self {
        Self {
            source: RemoteServer::new(peer, spec, Task::Source).at(&cutover.source),
            target: RemoteServer::new(peer, spec, Task::Sink).at(&cutover.target),
            spec,
            schemas: cutover.schemas.clone(),
            definers: cutover.definers.clone(),
        }
    }

    /// Compares the objects that the target already has, and records them in the inventory.
    pub(super) async fn compare_objects(
        &mut self,
        objects: &[ServerObject],
        inventory: &mut Inventory,
    ) -> Result<(), Diagnostic> {
        for object in objects {
            let result = match self.compare_object(object).await {
                Err(fault) if is_transient(&fault) => return Err(fault),
                Err(fault) => Err(format!("it cannot be compared ({})", fault.code)),
                Ok(result) => result,
            };
            inventory.record(&object.into(), result);
        }
        Ok(())
    }

    async fn compare_object(&mut self, object: &ServerObject) -> Result<ItemResult, Diagnostic> {
        let unreadable = || Err("its definition cannot be read".to_owned());
        if object.kind == ObjectKind::User {
            let show = ServerCommand::ShowAccount(object.clone(), self.schemas.clone());
            let (source, target) = tokio::try_join!(self.source.ask(&show), self.target.ask(&show))?;
            let accounts = source.account.zip(target.account);
            return Ok(accounts.map_or_else(unreadable, |(source, target)| source.verify(&target)));
        }
        // After an earlier switch in the other direction, it is the source that remembers the copy.
        let is_same = is_copy(object, &mut self.source, &mut self.target).await?
            || is_copy(object, &mut self.target, &mut self.source).await?;
        Ok(definition_result(is_same))
    }

    /// Refuses the switch if an item has failed, and names all such items.
    pub(super) fn require_verified(&self, inventory: &Inventory) -> Result<(), Diagnostic> {
        let failed = inventory.with_outcome(ItemOutcome::Failed).next();
        let Some(first) = failed else { return Ok(()) };
        Err(switch_refused(
            &self.spec.name,
            inventory.details(ItemOutcome::Failed).join(" "),
            "objects and accounts that are the same on both sides",
            format!(
                "correct them on the target, or accept a difference, as with --exclude '{}'",
                first.name.pattern()
            ),
        ))
    }

    /// Creates the objects on the target, and records them in the inventory. For a trigger, it only tests that the target would
    /// accept it. Objects can depend on each other, so failed objects are retried until a round creates nothing new.
    ///
    /// # Errors
    /// The first error of that last round.
    pub(super) async fn copy_objects(&mut self, objects: &[ServerObject], inventory: &mut Inventory) -> Result<(), Diagnostic> {
        let mut left: Vec<&ServerObject> = objects.iter().collect();
        while !left.is_empty() {
            let mut failed = Vec::new();
            for object in &left {
                match self.copy_object(object, object.kind == ObjectKind::Trigger).await {
                    Ok(result) => inventory.record(&(*object).into(), result),
                    Err(fault) => failed.push((*object, fault)),
                }
            }
            if failed.len() == left.len() {
                return Err(failed.swap_remove(0).1);
            }
            left = failed.into_iter().map(|(object, _)| object).collect();
        }
        Ok(())
    }

    pub(super) async fn copy_object(&mut self, object: &ServerObject, is_trial: bool) -> Result<ItemResult, Diagnostic> {
        let carried = async {
            let order = match object.kind {
                ObjectKind::User => {
                    let shown = self
                        .source
                        .ask(&ServerCommand::ShowAccount(object.clone(), self.schemas.clone()))
                        .await?;
                    shown.account.map(ServerCommand::CreateAccount)
                }
                _ => {
                    let shown = self.source.ask(&ServerCommand::Show(object.clone())).await?;
                    let definer = shown.definition.as_ref().map(ObjectDefinition::definer);
                    if definer.is_some_and(|definer| !self.definers.contains(&definer)) {
                        return Err(switch_refused(
                            &self.spec.name,
                            "its definer has changed since the check",
                            "",
                            Action::rerun(&[]),
                        ));
                    }
                    shown.definition.map(if is_trial {
                        ServerCommand::TryTrigger
                    } else {
                        ServerCommand::Create
                    })
                }
            };
            let Some(order) = order else {
                return Ok(Err("its definition cannot be read".to_owned()));
            };
            let reply = self.target.ask(&order).await?;
            let is_same = reply.has_same_definition || !matches!(order, ServerCommand::Create(_));
            Ok(definition_result(is_same))
        };
        carried.await.map_err(|fault| {
            let fix = match fault.code {
                ErrorCode::LockConflict => "end the target transaction that is using this object's table; to find it, query \
                     information_schema.INNODB_TRX on the target"
                    .into(),
                ErrorCode::MissingPrivilege => Action::job_command("grants", &["--switch", "--objects", "--apply"]),
                ErrorCode::SecretUseForbidden => fault.fix.clone(),
                ErrorCode::UntrustedCreator => fault.fix.clone().note("Leave it on during the switch."),
                // The job would fail if the target had a trigger.
                _ if object.kind == ObjectKind::Trigger => "correct the trigger on the source".into(),
                _ => format!(
                    "create the object on the target manually, with its grants if it is an account, and add --exclude '{}'",
                    ItemName::from(object).pattern()
                )
                .into(),
            };
            switch_refused(
                &self.spec.name,
                redactable!("{object}: {}", fault.found),
                "an object that the target accepts",
                fix,
            )
        })
    }

    /// Refuses the switch if the stored programs of a server are no longer those that were copied and compared.
    pub(super) async fn require_same_programs(&mut self, cutover: &Cutover) -> Result<(), Diagnostic> {
        if !cutover.options.objects {
            return Ok(());
        }
        let command = cutover.digest_command();
        let (source, target) = tokio::try_join!(self.source.ask(&command), self.target.ask(&command))?;
        let side = if source.programs_digest != cutover.source_digest {
            "source"
        } else if target.programs_digest != cutover.target_digest {
            "target"
        } else {
            return Ok(());
        };
        Err(switch_refused(
            &self.spec.name,
            format!("a view, routine, trigger or event has changed on the {side} since the switch began"),
            "no deployment during a switch, and no event that is enabled, disabled or runs for the last time",
            "make the same change on the other server if necessary, and run the switch again; if an application keeps \
             changing some objects, leave them out with --exclude",
        ))
    }

    /// Raises the target's `AUTO_INCREMENT` counters to the source's values, so that the target does not reuse the ids of deleted
    /// or rolled-back rows.
    pub(super) async fn copy_counters(&mut self) -> Result<(), Diagnostic> {
        let order = ServerCommand::ReadCounters(self.schemas.clone());
        let wanted = self.spec.scope().selector();
        let source = self.source.ask(&order).await?.counters.into_iter();
        let source: Vec<_> = source
            .filter_map(|(table, next)| Some((wanted.choice(&table)?.to, next)))
            .collect();
        let mut schemas: Vec<_> = source.iter().map(|(table, _)| table.schema.clone()).collect();
        schemas.dedup();
        if schemas.is_empty() {
            return Ok(());
        }
        let target: BTreeMap<_, _> = self
            .target
            .ask(&ServerCommand::ReadCounters(schemas))
            .await?
            .counters
            .into_iter()
            .collect();
        let lower: Vec<_> = source
            .into_iter()
            .filter(|(table, next)| target.get(table).is_some_and(|found| found < next))
            .collect();
        if !lower.is_empty() {
            self.target.ask(&ServerCommand::RaiseCounters(lower)).await?;
        }
        Ok(())
    }
}

/// Whether the program on the server `copy` has the definition of the one on `original`, or was created from it.
async fn is_copy(
    object: &ServerObject,
    original: &mut RemoteServer<'_>,
    copy: &mut RemoteServer<'_>,
) -> Result<bool, Diagnostic> {
    let Some(definition) = original.ask(&ServerCommand::Show(object.clone())).await?.definition else {
        return Ok(false);
    };
    Ok(copy.ask(&ServerCommand::Compare(definition)).await?.has_same_definition)
}

/// Runs `peer verify`, continuing even if the sink moves to another peer. Returns the report if its verdict is "equal".
pub(super) async fn compare(
    peer: &PeerHandle,
    spec: &JobSpec,
    number: u32,
    definitions_only: bool,
) -> Result<VerifyReport, Diagnostic> {
    let whole = VerifyRequest {
        one_of: 1,
        cutover: Some(number),
        definitions_only,
        ..VerifyRequest::default()
    };
    let job = &spec.name;
    let report = runs::complete(peer, job, whole).await?;
    let details = format!("run `peer verify {job} --show` for details");
    let (found, fix) = match Verdict::of_report(&report) {
        Verdict::Equal => return Ok(report),
        Verdict::Different => {
            let definition = report
                .tables
                .iter()
                .find_map(|table| Some(format!("{}: {}", table.source, table.definition_differences.first()?)));
            (
                definition
                    .unwrap_or_else(|| format!("{} rows differ", report.differences()))
                    .into(),
                format!("{details}. Correct table definitions on the target, and repair rows with `--repair apply`"),
            )
        }
        Verdict::NotCompared => {
            let table = report.tables_with(Verdict::NotCompared).next();
            let name = table.map_or("the job", |table| &table.source);
            (
                report
                    .reason
                    .clone()
                    .unwrap_or_else(|| format!("{name} could not be compared completely").into()),
                format!("{details}. To switch without comparing rows, add `--no-verify`"),
            )
        }
    };
    Err(switch_refused(
        job,
        found,
        "identical tables on the source and the target",
        fix,
    ))
}
