//! The steps of a cut-over that read or change both servers before the decision to switch: comparing their data, and copying
//! schema objects and `AUTO_INCREMENT` counters to the target.

use std::collections::BTreeMap;

use crate::actors::handle::PeerHandle;
use crate::actors::requests::remote_server::RemoteServer;
use crate::core::cutover::server_command::{ObjectDefinition, ObjectKind, ServerCommand, ServerObject};
use crate::core::cutover::state::{Cutover, switch_refused};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::job::spec::{JobSpec, Task};
use crate::core::redactable::redactable;
use crate::core::verify::report::{VerifyReport, VerifyRequest};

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

    /// Creates the objects on the target. For a trigger, it only tests that the target would accept it. Objects can depend on
    /// each other, so failed objects are retried until a round creates nothing new. Returns the objects that could not be
    /// created, and the first error.
    pub(super) async fn copy_objects(&mut self, mut left: Vec<ServerObject>) -> (Vec<ServerObject>, Result<(), Fault>) {
        while !left.is_empty() {
            let mut failed = Vec::new();
            for object in &left {
                let is_trial = object.kind == ObjectKind::Trigger;
                failed.extend(
                    self.copy_object(object, is_trial)
                        .await
                        .err()
                        .map(|fault| (object.clone(), fault)),
                );
            }
            if failed.len() == left.len() {
                return (left, Err(failed.swap_remove(0).1));
            }
            left = failed.into_iter().map(|(object, _)| object).collect();
        }
        (left, Ok(()))
    }

    pub(super) async fn copy_object(&mut self, object: &ServerObject, is_trial: bool) -> Result<(), Fault> {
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
                            "",
                        ));
                    }
                    shown.definition.map(if is_trial {
                        ServerCommand::TryTrigger
                    } else {
                        ServerCommand::Create
                    })
                }
            };
            self.target.ask(&order.unwrap_or(ServerCommand::Inspect)).await.map(drop)
        };
        carried.await.map_err(|fault| {
            let fix = match fault.code {
                ErrorCode::LockConflict => "end the target transaction that is using this object's table; to find it, query \
                     information_schema.INNODB_TRX on the target"
                    .into(),
                ErrorCode::MissingPrivilege => format!("run `peer grants {} --switch --objects --apply`", self.spec.name).into(),
                ErrorCode::SecretUseForbidden => fault.fix.clone(),
                _ if fault.found.to_string().contains("answered error 1419") => {
                    "run SET GLOBAL log_bin_trust_function_creators = ON on the target and leave it on during the switch. \
                     Alternatively, create the object on the target manually"
                        .into()
                }
                _ => "either correct the object on the source or create the object on the target manually. If the object is an \
                account, also create its grants"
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

    /// Raises the target's `AUTO_INCREMENT` counters to the source's values, so that the target does not reuse the ids of deleted
    /// or rolled-back rows.
    pub(super) async fn copy_counters(&mut self) -> Result<(), Fault> {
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

/// Runs `peer verify`, continuing even if the sink moves to another peer. Returns the report if no differences were found.
pub(super) async fn compare(
    peer: &PeerHandle,
    spec: &JobSpec,
    number: u32,
    definitions_only: bool,
) -> Result<VerifyReport, Fault> {
    let whole = VerifyRequest {
        one_of: 1,
        cutover: Some(number),
        definitions_only,
        ..VerifyRequest::default()
    };
    let job = &spec.name;
    let report = peer.verifications().complete(peer, job, whole).await?;
    let definition = report
        .tables
        .iter()
        .find_map(|table| Some(format!("{}: {}", table.source, table.definition_differences.first()?).into()));
    let failure = report
        .reason
        .clone()
        .or(definition)
        .or_else(|| report.tables.iter().find_map(|table| table.failure.clone()));
    match failure.or((report.differences() > 0).then(|| format!("{} rows differ", report.differences()).into())) {
        None => Ok(report),
        Some(found) => {
            let fix = format!(
                "run `peer verify {job} --show` for details. Correct table definitions on the target, and repair rows with \
                 `--repair apply`"
            );
            Err(switch_refused(
                job,
                found,
                "identical tables on the source and the target",
                fix,
            ))
        }
    }
}
