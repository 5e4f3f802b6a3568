//! Runs a schema change of the source on the target exactly once, even if the owner crashes partway through
//! (docs/algorithms/ddl.md).

use peer_replication::diagnostic::Disposition;
use peer_replication::ids::Seq;
use peer_replication::planner::{DdlRequest, SchemaChange, TargetSettings, plan};
use peer_replication::redactable;
use peer_replication::stream::{Ddl, DdlStep, ListEdit, Progress};
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::error::Error;
use crate::error::error_fix::schema_change_fix;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::committer::Committer;
use crate::sink::ddl::runner::PlanRunner;
use crate::sink::ownership::journal::{self, Marker};

/// The errors for a statement on a missing table: no such file (MySQL 5.7), no such schema, and no such table.
const TABLE_NOT_FOUND: [u16; 3] = [1017, 1049, 1146];

/// Commits the new definitions and the GTID afterwards. Returns the number of that commit, and the changes to the list of tables. All
/// earlier groups must be committed.
pub(crate) async fn run(
    ddl: &Ddl,
    request: &DdlRequest,
    settings: TargetSettings,
    committer: &mut Committer,
) -> Result<(Seq, ListEdit<SourceTable>), Error> {
    let mut runner = PlanRunner::open(committer, settings).await?;
    if committer.owner().has_loop_guard() {
        let origin = ddl.origin.through(&committer.committed().get().source_uuid);
        runner
            .executor
            .session()
            .set_origin(origin.signed(committer.owner().origin().key()));
    }
    let running = runner.run(committer, |settings, progress, facts| {
        plan(settings, &SchemaChange { progress, ddl, request }, facts)
    });
    let edit = match running.await {
        Ok(edit) => edit,
        Err(error) => return Err(explain(error, ddl, committer.committed().get(), runner.executor.session()).await?),
    };
    let tables = edit.tables.clone();
    let mut next = committer.committed().next();
    next.edit = Some(Box::new(edit));
    if !ddl.has_rows() {
        next.executed.add(&ddl.gtid);
        next.fingerprint.record(&ddl.gtid, ddl.commit_us);
        next.position.clone_from(&ddl.position);
    }
    let owner = committer.owner();
    let marker = Marker::new(owner.meta(), owner.job());
    let done = journal::done_statements(owner.meta(), owner.job());
    let is_journaled = matches!(&runner.facts().journal, Some(Some(entry)) if entry.gtid == ddl.gtid.to_string());
    let seq = committer
        .commit(if is_journaled { &done } else { &[] }, next, ddl.commit_us)
        .await?;
    if is_journaled && ddl.steps.iter().any(|step| matches!(step, DdlStep::Rename { .. })) {
        marker.remove(runner.executor.session()).await?;
    }
    runner.close(committer).await?;
    Ok((seq, tables))
}

/// Converts the target's refusal of a statement into an error that includes both the source's statement and the server's message.
async fn explain(error: Error, ddl: &Ddl, progress: &Progress, session: &mut Session) -> Result<Error, Error> {
    let (Error::Server { code, message, .. }, Disposition::Fatal) = (&error, error.disposition()) else {
        return Ok(error);
    };
    let mut missing_table = None;
    if TABLE_NOT_FOUND.contains(code) {
        let names: Vec<&TableName> = ddl.steps.iter().flat_map(DdlStep::tables).collect();
        let affected = progress.tables.iter().filter(|table| names.contains(&&table.name));
        let targets: Vec<TableName> = affected.map(|table| table.target_name().clone()).collect();
        let existing = inspect::collations(session, &targets).await?;
        missing_table = targets.into_iter().find(|target| !existing.contains_key(target));
    }
    Ok(Error::DdlFailed {
        gtid: ddl.gtid.to_string(),
        statement: ddl.excerpt(),
        reason: redactable!("error {code}: {}", message),
        missing_table: missing_table.map(Box::new),
        fix: schema_change_fix(*code, message),
    })
}
