//! The steps of a cut-over that read or change both servers before the decision to switch: comparing their data, and copying
//! schema objects and `AUTO_INCREMENT` counters to the target.

use peer_cluster::cutover::{Cutover, switch_refused};
use peer_mysql::cutover::takeover::{install_objects, raise_counters, read_objects};
use peer_replication::cutover::ServerCommand;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::{JobId, JobName};
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::{InstallReport, InstallStage, ObjectSet};
use peer_replication::verify::{Verdict, VerifyReport, VerifyRequest};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::remote_server::RemoteServer;
use crate::actors::verify::runs;

/// The source and the target of a cut-over, as the readiness check found them.
pub(super) struct ServerPair<'a> {
    pub source: RemoteServer<'a>,
    pub target: RemoteServer<'a>,
    spec: &'a JobSpec,
    schemas: Vec<String>,
}

impl<'a> ServerPair<'a> {
    pub(super) fn new(peer: &'a PeerHandle, spec: &'a JobSpec, cutover: &Cutover) -> Self {
        Self {
            source: RemoteServer::new(peer, spec, Task::Source).at(&cutover.source),
            // After the decision, the switch must open whichever server of `hosts` is the primary by then.
            target: match spec.sink.servers().len() {
                1 => RemoteServer::new(peer, spec, Task::Sink).at(&cutover.target),
                _ => RemoteServer::new(peer, spec, Task::Sink),
            },
            spec,
            schemas: cutover.schemas.clone(),
        }
    }

    /// Reads the objects that the switch migrates, and installs them on the target up to `stage`.
    pub(super) async fn migrate(
        &mut self,
        cutover: &Cutover,
        stage: InstallStage,
    ) -> Result<(ObjectSet, InstallReport), Diagnostic> {
        let (mut objects, _) = read_objects(&mut self.source, cutover.has_accounts).await?;
        objects.exclude(&cutover.options.exclude);
        let job = JobId::new(self.spec.name.clone(), cutover.incarnation);
        let installed = install_objects(&mut self.target, &job, &objects, stage, cutover.options.definer_limit()).await;
        let report = installed.map_err(|fault| match fault.code {
            ErrorCode::LockConflict => switch_refused(
                &self.spec.name,
                fault.one_line(),
                "",
                format!(
                    "on {}, end the transaction that is using this table; to find it, query information_schema.INNODB_TRX",
                    cutover.target_address()
                ),
            ),
            _ => fault,
        })?;
        Ok((objects, report))
    }

    /// Refuses the switch if the stored programs of a server are no longer those that were copied and compared.
    pub(super) async fn require_same_programs(&mut self, cutover: &Cutover) -> Result<(), Diagnostic> {
        if !cutover.options.objects {
            return Ok(());
        }
        let command = cutover.digest_command();
        let (source, target) = tokio::try_join!(self.source.ask(&command), self.target.ask(&command))?;
        let (side, other) = if source.programs_digest != cutover.source_digest {
            ("source", cutover.target_address())
        } else if target.programs_digest != cutover.target_digest {
            ("target", cutover.source_address())
        } else {
            return Ok(());
        };
        Err(switch_refused(
            &self.spec.name,
            format!("a view, routine, trigger or event has changed on the {side} since the switch began"),
            "no deployment during a switch, and no event that is enabled, disabled or runs for the last time",
            format!(
                "make the same change on {other} if necessary, and run the switch again; if an application keeps \
                 changing some objects, leave them out with --exclude"
            ),
        ))
    }

    /// Raises the target's `AUTO_INCREMENT` counters to the source's values, so that the target does not reuse the ids of deleted
    /// or rolled-back rows.
    pub(super) async fn copy_counters(&mut self) -> Result<(), Diagnostic> {
        let order = ServerCommand::ReadCounters(self.schemas.clone());
        let wanted = self.spec.scope().selector();
        let source = self.source.ask(&order).await?.counters.into_iter();
        let counters = source.filter_map(|(table, next)| Some((wanted.choice(&table)?.to, next)));
        raise_counters(&mut self.target, counters.collect()).await.map(drop)
    }
}

/// Refuses the switch if an item has failed, and names all such items.
pub(super) fn require_verified(job: &JobName, cutover: &Cutover, report: &InstallReport) -> Result<(), Diagnostic> {
    let preparation = Action::job_command("switch", &["--prepare", "--objects"]);
    report
        .refusal(Some(preparation), &cutover.target_address())
        .map_or(Ok(()), |(found, fix)| {
            let expected = "objects and accounts that are the same on both sides";
            Err(switch_refused(job, found, expected, fix))
        })
}

/// Runs `peer verify`, continuing even if the sink moves to another peer. Returns the report if its verdict is "equal".
pub(super) async fn compare(peer: &PeerHandle, spec: &JobSpec, cutover: &Cutover) -> Result<VerifyReport, Diagnostic> {
    let whole = VerifyRequest {
        one_of: 1,
        cutover: Some(cutover.number),
        definitions_only: cutover.options.no_verify,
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
                format!(
                    "{details}. Correct table definitions on {}, and repair rows with `--repair apply`",
                    cutover.target_address()
                ),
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
