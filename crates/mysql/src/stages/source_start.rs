//! Determines where a subscription begins: the tables, the position, and whether this server can continue from there
//! (docs/algorithms/copy.md).
//!
//! Used by `source_flow` before its stages start. Reads only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use peer_flow::disk::RelayLog;
use peer_flow::error::FlowError;
use peer_replication::check::overlap::JobTableInfo;
use peer_replication::check::{GuardContext, circular};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy, Severity, Side};
use peer_replication::job::skip::SKIPS_MAX;
use peer_replication::job::{DefinitionProgress, JobSpec, StartPoint, Task};
use peer_replication::stream::{
    BinlogPosition, Catalog, CopyPlan, CopyRow, Item, NewPosition, Position, PositionForm, Progress, Replacement, Resumption,
    ScopeChange, TransactionSet, TxnPart,
};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::preflight;
use crate::schema::inspect;
use crate::session::Session;
use crate::source::binlog::dump_connection::ReaderOptions;
use crate::source::binlog::history::{self, LoggedHistory};
use crate::source::binlog::positions::{self, binlog_end};
use crate::source::binlog::prepared_search::{PreparedSearch, is_xa_used};
use crate::source::binlog::{extent, listing, origin_mark, start_definitions, start_position};
use crate::source::definitions::{self, Definitions};
use crate::source::tables;
use crate::stages::{prepared_start, relay};

/// Time allowed for the server to catch up if the target has transactions that originated on this server but are not in its
/// executed set (docs/algorithms/fenced-commit.md#identity).
const OWN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for the server to catch up with the target if all the transactions that it lacks originated on other servers.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a job that replicates in the opposite direction to stop. Stopping a job takes 5 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Where to begin, and the items to send first.
#[derive(Debug)]
pub(crate) struct Start {
    pub flavor: Flavor,
    pub source_uuid: String,
    /// All tables; `SchemaId` n is element n.
    pub tables: Arc<Vec<SourceTable>>,
    pub catalog: Catalog,
    /// The target's copy progress for each table.
    pub copy: Vec<CopyRow>,
    /// The transactions that precede the stream. Each of them is either already applied on the target or older than the copy.
    pub position: Position,
    /// `position` as a binlog file and offset. It is only a hint, because it may be empty or refer to another server.
    pub hint: BinlogPosition,
    /// Transactions that an operator asked to skip.
    pub skips: TransactionSet,
    /// The items to send first, starting with the `Table` items. A job without progress then sends `Start`. Any other job sends a
    /// `Reset` for each table whose copy cannot resume.
    pub items: Vec<Item>,
    /// The position that the stream must reach before the copy begins (`P0` in docs/algorithms/xa.md#start). `None` if no XA
    /// transaction was prepared at the start, or the position has been passed.
    pub copy_from: Option<BinlogPosition>,
    /// `server_uuid` of the target.
    pub target_uuid: String,
    /// The value of `TxnPart::acknowledged` at the start of the stream.
    pub acknowledged: Option<TransactionSet>,
}

impl Start {
    /// Moves the start to the position after a schema change. Returns the tables that have a new name or a new definition.
    pub(crate) fn resume(&mut self, resumption: Resumption) -> Vec<SourceTable> {
        let changed = resumption.tables.changed().map(|(_, table)| table.clone()).collect();
        resumption.tables.apply(Arc::make_mut(&mut self.tables));
        (self.position, self.copy, self.catalog) = (resumption.executed, resumption.copy, resumption.catalog);
        self.hint = resumption.position;
        self.acknowledged = resumption.acknowledged.or(self.acknowledged.take());
        changed
    }
}

/// How to read the source's history, and where else to look for transactions that the server lacks.
#[derive(Debug)]
pub(crate) struct SourceHistory {
    /// Whether the job may fail over to another server.
    pub may_fail_over: bool,
    /// This peer's relay log; `None` if the job has none.
    pub relay: Option<RelayLog>,
    /// The identity under which the job reads the binary log.
    pub reader: ReaderOptions,
    pub prepared_search: PreparedSearch,
}

impl SourceHistory {
    async fn logged(&self, session: &mut Session, spec: &JobSpec, position: &Position) -> Result<LoggedHistory, Error> {
        Ok(LoggedHistory {
            database: session.connector().database(spec.database(Task::Source)),
            reader: self.reader.clone(),
            flavor: session.flavor(),
            extent: extent::query(session, position.gtids()).await?,
        })
    }
}

/// Finds where to begin: at the target's progress, or at the current position for a job without progress. `tables_read` receives
/// the number of tables read.
///
/// # Errors
/// The server lacks transactions, tables or binlogs the job needs, or cannot be reached.
pub(crate) async fn prepare(
    session: &mut Session,
    spec: &JobSpec,
    mut progress: Progress,
    source: &SourceHistory,
    tables_read: &watch::Sender<Option<DefinitionProgress>>,
) -> Result<Start, Error> {
    let target_uuid = std::mem::take(&mut progress.target_uuid);
    let acknowledged = progress.acknowledged.clone();
    let mut start = if progress.is_fresh() {
        begin(session, spec, source, tables_read).await?
    } else {
        resume_from_progress(session, spec, progress, source).await?
    };
    start.target_uuid = target_uuid;
    start.acknowledged = None;
    if let Some(job) = spec.sink.as_mysql().and_then(|sink| sink.reverse_job.as_ref()) {
        let current = origin_mark::read_progress(session, spec.sink.meta_schema(), job).await?;
        start.items.splice(..0, current.clone().map(Item::ReversePosition));
        // The reverse job's current progress may be ahead of where it was when the stream's first transactions committed. Two
        // writes to the same row may then not be recognized as concurrent, but they are still detected as an ordinary row conflict.
        start.acknowledged = acknowledged.or(current);
    }
    Ok(start)
}

/// Returns the change of scope with which a job continues from the source's current position, and resynchronizes all tables. `spec`
/// has the new scope, and `known` are the job's tables so far.
///
/// # Errors
/// Same as `prepare`.
pub(crate) async fn restart(
    session: &mut Session,
    spec: &JobSpec,
    known: &[TableName],
    source: &SourceHistory,
    tables_read: &watch::Sender<Option<DefinitionProgress>>,
) -> Result<ScopeChange, Error> {
    preflight::omitted_tables::require_visible(session, spec).await?;
    let mut start = begin(session, &spec.with_copy(), source, tables_read).await?;
    let Some(Item::Start { fingerprint, .. }) = start.items.pop() else {
        unreachable!("the start is the last of the first items");
    };
    let replacement = |(table, row): (&SourceTable, CopyRow)| Replacement {
        table: table.clone(),
        since: TransactionSet::default(),
        rows_estimate: row.rows_estimate,
    };
    let present: BTreeSet<&TableName> = start.tables.iter().map(|table| &table.name).collect();
    Ok(ScopeChange {
        scope: spec.scope(),
        leaving: known.iter().filter(|name| !present.contains(name)).cloned().collect(),
        copied: start.tables.iter().zip(start.copy).map(replacement).collect(),
        collations: BTreeMap::new(),
        restart: Some(NewPosition {
            executed: start.position,
            fingerprint,
            source_uuid: start.source_uuid,
            catalog: start.catalog,
        }),
    })
}

/// Fails if another job, possibly in another cluster, would replicate these tables back to this source. Retries for
/// `STOP_TIMEOUT` first, in case that job is being stopped. A job that takes precedence retries twice as long, so that only one
/// of two jobs that wait for each other fails.
///
/// # Errors
/// There is such a job, or the server cannot be asked.
pub(crate) async fn check_circular(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[SourceTable],
    target_uuid: &str,
    guard: &(dyn Fn() -> GuardContext + Sync),
) -> Result<(), FlowError> {
    let began = Instant::now();
    let (names, own): (Vec<TableName>, Vec<JobTableInfo>) = tables
        .iter()
        .map(|table| (table.name.clone(), JobTableInfo::from_table(table)))
        .unzip();
    loop {
        let upstream = preflight::upstream(session, &names, Some(target_uuid)).await?;
        let finding = circular::finding(spec, &circular::rings_with(spec, &own, &upstream, target_uuid, &guard().jobs));
        if finding.severity < Severity::Fail {
            return Ok(());
        }
        let has_precedence = circular::takes_precedence(&spec.name.0, session.server_uuid(), &upstream);
        if began.elapsed() >= STOP_TIMEOUT * if has_precedence { 2 } else { 1 } {
            return Err(FlowError::from(finding.clone()));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn resume_from_progress(
    session: &mut Session,
    spec: &JobSpec,
    mut progress: Progress,
    source: &SourceHistory,
) -> Result<Start, Error> {
    let form = session.flavor().form_of(progress.executed.gtids());
    check_form(session, spec, &progress, form).await?;
    check_history(session, &progress, form, source.may_fail_over).await?;
    let logged = source.logged(session, spec, &progress.executed).await?;
    logged.verify(&progress.fingerprint).await?;
    let skipped = skip_purged(&mut progress, &logged.extent.purged);
    if let Some(log) = source
        .relay
        .as_ref()
        .filter(|_| !logged.extent.purged.is_subset_of(progress.executed.gtids()))
    {
        relay::verify(log, &logged, progress.executed.gtids()).await?;
    }
    check_retained(session, progress.executed.gtids(), source.relay.as_ref()).await?;
    // Otherwise an operator or the relay log accounts for the transactions that follow the job's position.
    if skipped.is_empty() && logged.extent.purged.is_subset_of(progress.executed.gtids()) {
        logged.require_continuity(session, &progress.fingerprint).await?;
    }
    let mut items = table_items(&progress.tables);
    items.extend(resets(&progress.tables, &progress.copy));
    items.extend(skipped);
    // The original `copy_from` is not stored. No chunk has reached the target yet, so the copy can safely wait for the current
    // binlog position instead.
    let copy_from = if is_untouched(&progress.copy) && is_xa_used(session).await? {
        Some(binlog_end(session).await?)
    } else {
        None
    };
    Ok(Start {
        flavor: session.flavor(),
        source_uuid: session.server_uuid().to_owned(),
        tables: Arc::new(progress.tables),
        catalog: progress.catalog,
        copy: progress.copy,
        position: progress.executed,
        hint: progress.position,
        skips: progress.skips,
        items,
        copy_from,
        target_uuid: String::new(),
        acknowledged: None,
    })
}

/// Advances `progress` past skipped transactions that the server has purged, and returns an empty transaction for each of them.
fn skip_purged(progress: &mut Progress, purged: &TransactionSet) -> Vec<Item> {
    let unsendable = progress.skips.subtract(&progress.skips.subtract(purged));
    progress.executed.union(&unsendable);
    let empty = |gtid| TxnPart {
        position: progress.position.clone(),
        acknowledged: progress.acknowledged.clone().map(Arc::new),
        ..TxnPart::whole(gtid, Vec::new())
    };
    unsendable.iter().take(SKIPS_MAX).map(empty).map(Item::Txn).collect()
}

/// Whether the job has a copy and none of its chunks has reached the target.
fn is_untouched(copy: &[CopyRow]) -> bool {
    let is_untouched = |row: &CopyRow| !row.is_done && row.cursor.is_none() && row.rows == 0;
    !copy.is_empty() && copy.iter().all(is_untouched)
}

/// Returns a reset for each keyless table that was partly copied, so that its copy begins again. A table whose
/// copy has not begun is not reset, because it has no rows from this job but may have rows from other writers.
fn resets(tables: &[SourceTable], copy: &[CopyRow]) -> Vec<Item> {
    let begun = copy.iter().filter(|row| !row.is_done && row.rows > 0);
    let keyless = begun.filter_map(|row| keyless(tables, row));
    keyless.map(|table| Item::Reset { table }).collect()
}

/// Returns the table of a copy row if that table is keyless, in which case its copy cannot be resumed.
fn keyless(tables: &[SourceTable], row: &CopyRow) -> Option<SchemaId> {
    let at = tables
        .iter()
        .position(|table| table.name == row.table && table.key.is_none())?;
    Some(schema_id(at))
}

async fn begin(
    session: &mut Session,
    spec: &JobSpec,
    source: &SourceHistory,
    tables_read: &watch::Sender<Option<DefinitionProgress>>,
) -> Result<Start, Error> {
    let is_copied = matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly);
    let Definitions { executed, tables } = if spec.source.start.is_explicit() {
        explicit_start(session, spec, source).await?
    } else {
        current_definitions(session, spec, &source.prepared_search, is_copied, tables_read).await?
    };
    let (copy, copy_from, executed) = if is_copied {
        let copy = copy_rows(session, &tables).await?;
        let (copy_from, prepared) = prepared_start::await_prepared(session, &source.prepared_search).await?;
        (copy, copy_from, executed.subtract(&prepared))
    } else {
        (Vec::new(), None, executed)
    };
    let source_uuid = session.server_uuid().to_owned();
    let position = Position::from(executed);
    let catalog = Catalog::new(tables::selected_schema_collations(session, spec).await?);
    let mut items = table_items(&tables);
    items.push(Item::Start {
        catalog: catalog.clone(),
        executed: position.clone(),
        fingerprint: source
            .logged(session, spec, &position)
            .await?
            .fingerprint(position.gtids())
            .await?,
        source_uuid: source_uuid.clone(),
        copy: copy.iter().enumerate().map(plan).collect(),
    });
    Ok(Start {
        flavor: session.flavor(),
        source_uuid,
        tables: Arc::new(tables),
        catalog,
        copy,
        position,
        hint: BinlogPosition::default(),
        skips: TransactionSet::default(),
        items,
        copy_from,
        target_uuid: String::new(),
        acknowledged: None,
    })
}

/// Returns the initial GTID set `G0` and the table definitions as of `G0`. The definitions reflect all earlier schema changes,
/// and later changes arrive in the stream. A job without a copy first waits for prepared XA transactions to end, and excludes
/// from `G0` any that stay prepared.
async fn current_definitions(
    session: &mut Session,
    spec: &JobSpec,
    search: &PreparedSearch,
    is_copied: bool,
    tables_read: &watch::Sender<Option<DefinitionProgress>>,
) -> Result<Definitions, Error> {
    let deadline = Instant::now() + prepared_start::WAIT_TIMEOUT;
    loop {
        let found = definitions::read_all(session, spec, tables_read).await?;
        let open = if is_copied {
            Vec::new()
        } else {
            prepared_start::open(session).await?
        };
        if open.is_empty() {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            let prepared = prepared_start::find_gtids(session, search, &open).await?;
            return Ok(Definitions {
                executed: found.executed.subtract(&prepared),
                ..found
            });
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the start position that the job specifies, and the tables that existed there. The server must still have the binlog
/// after that position.
async fn explicit_start(session: &mut Session, spec: &JobSpec, source: &SourceHistory) -> Result<Definitions, Error> {
    let database = &session.connector().database(spec.database(Task::Source));
    let reader = &source.reader;
    let prepared = prepared_start::await_none(session, &source.prepared_search).await?;
    let start = start_position::resolve(session, &spec.source.start, database, reader).await?;
    check_purged(session, &start).await?;
    let tables = tables::resolved(session, spec).await?;
    let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
    let existed = start_definitions::check(session, spec, database, reader, &start, &names).await?;
    Ok(Definitions {
        tables: tables
            .into_iter()
            .zip(existed)
            .filter_map(|(table, existed)| existed.then_some(table))
            .collect(),
        executed: start.subtract(&prepared),
    })
}

/// Returns the initial copy progress: every table, with nothing copied yet.
async fn copy_rows(session: &mut Session, tables: &[SourceTable]) -> Result<Vec<CopyRow>, Error> {
    let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
    let estimates = inspect::row_estimates(session, &names).await?;
    let row = |(name, rows_estimate)| CopyRow::started(name, rows_estimate);
    Ok(names.into_iter().zip(estimates).map(row).collect())
}

fn plan((at, row): (usize, &CopyRow)) -> CopyPlan {
    CopyPlan {
        table: schema_id(at),
        rows_estimate: row.rows_estimate,
    }
}

fn table_items(tables: &[SourceTable]) -> Vec<Item> {
    tables
        .iter()
        .enumerate()
        .map(|(at, table)| Item::Table {
            id: schema_id(at),
            table: table.clone(),
        })
        .collect()
}

/// Converts an index in the table list to a `SchemaId`.
pub(crate) fn schema_id(at: usize) -> SchemaId {
    SchemaId(u32::try_from(at).expect("a job has fewer than 2^32 tables"))
}

/// Checks that the server supports the form of the job's position. A file position is valid only on the server that wrote the
/// file.
async fn check_form(session: &mut Session, spec: &JobSpec, progress: &Progress, form: PositionForm) -> Result<(), Error> {
    let flavor = session.flavor();
    let position = progress.executed.gtids();
    let mut evidence = (form != flavor.gtid_form()
        && (form != PositionForm::File || progress.source_uuid != session.server_uuid()))
    .then(|| {
        format!(
            "the job's position {position} belongs to server {}, but this server is {flavor} {}",
            progress.source_uuid,
            session.server_uuid()
        )
    });
    let end = position
        .sources()
        .find_map(|(log, intervals)| log.binlog_position(intervals.last()?.1 + 1));
    if let Some(end) = end.filter(|_| evidence.is_none()) {
        let files = listing::files(session).await?;
        let short = files.iter().find(|(name, size)| *name == end.file && *size < end.offset);
        evidence =
            short.map(|(name, size)| format!("its file {name} ends at {size}, but the job has read it up to {}", end.offset));
    }
    if let Some(evidence) = evidence {
        return Err(history::changed(session.address(), &evidence));
    }
    let lacking = preflight::check_gtid_features(spec, flavor, form);
    if lacking.severity == Severity::Fail {
        return Err(Error::refused(lacking.clone()));
    }
    Ok(())
}

/// Checks that the server has executed every transaction that the target has applied.
async fn check_history(session: &mut Session, progress: &Progress, form: PositionForm, may_fail_over: bool) -> Result<(), Error> {
    // A copy that ignores the binary log has no position whose history could differ.
    let is_same_server = progress.source_uuid == session.server_uuid() || session.ignores_binlog();
    let has_fingerprint = progress.fingerprint.iter().next().is_some();
    // MariaDB's GTIDs do not identify a server, because unrelated servers often have the same domain and server ID.
    let is_anonymous = progress.executed.gtids().is_empty() || (form == PositionForm::Domains && !has_fingerprint);
    if is_anonymous && !may_fail_over && !is_same_server {
        let evidence = format!(
            "the job started on server {}, and has applied no transaction that could confirm that the current server has the \
             same history",
            progress.source_uuid
        );
        return Err(history::changed(session.address(), &evidence));
    }
    let began = Instant::now();
    loop {
        let executed = positions::executed(session, form).await?;
        let mut missing = progress.executed.gtids().subtract(&executed);
        // MariaDB can delete a domain whose transactions are all purged. The fingerprint distinguishes that from a reset.
        if is_same_server && has_fingerprint {
            missing = missing.without_domains_absent_from(&executed);
        }
        if missing.is_empty() {
            return Ok(());
        }
        if may_fail_over && began.elapsed() >= CHECK_INTERVAL {
            // Return a retryable error, so that the job keeps trying. This server may catch up, or another server may come back.
            return Err(Error::failover(
                format!("{} lacks {} that the job has applied", session.address(), missing.describe()),
                Action::manual("wait until you are sure that these transactions will never arrive there")
                    .then(Remedy::ResyncKeepingPosition),
            ));
        }
        // A server cannot catch up on transactions that it originated. If it lacks some, its binlog was reset or it was restored
        // from a backup. The only exception is the most recent transactions, which may reach the target just before the server
        // marks them as executed.
        let is_own = missing
            .sources()
            .any(|(source, _)| source.server_uuid().is_none_or(|uuid| uuid == session.server_uuid()));
        if began.elapsed() >= if is_own { OWN_TIMEOUT } else { WAIT_TIMEOUT } {
            let evidence = format!("it lacks {} that the job has applied", missing.describe());
            return Err(history::changed(session.address(), &evidence));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Checks that the server or the relay log still has every transaction that the target lacks.
async fn check_retained(session: &mut Session, applied: &TransactionSet, log: Option<&RelayLog>) -> Result<(), Error> {
    let Some(log) = log else {
        return check_purged(session, applied).await;
    };
    let reached = relay::coverage(log, session.server_uuid(), applied)?;
    check_purged(session, &reached).await.map_err(|error| match error {
        Error::BinlogPurged { .. } => Error::failover(
            format!("{error}, and the relay log on this peer lacks those transactions"),
            Action::manual("start the peer that previously ran the source task, and check that the error persists")
                .then(Remedy::ResyncKeepingPosition),
        ),
        other => other,
    })
}

/// Checks that the server has not purged any transaction that the target lacks.
async fn check_purged(session: &mut Session, applied: &TransactionSet) -> Result<(), Error> {
    if !positions::unlogged(session, applied).await?.is_empty() {
        let fix = Action::sql("SET GLOBAL gtid_slave_pos = ''").on(Side::Source);
        return Err(Error::refused(Diagnostic::stating(
            ErrorCode::UnloggedReplication,
            format!("database {}", session.address()),
            "the source has replicated transactions without logging them, because log_slave_updates is OFF",
            fix.then(Remedy::ResyncKeepingPosition),
        )));
    }
    let purged = positions::purged(session, session.flavor().form_of(applied))
        .await?
        .subtract(applied);
    if purged.is_empty() {
        return Ok(());
    }
    Err(Error::BinlogPurged {
        address: session.address().to_owned(),
        missing: purged.describe(),
    })
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::{ColumnKind, TableSchema};

    use super::*;

    #[test]
    fn only_partly_copied_keyless_table_restarts() {
        let keyed = SourceTable::from(TableSchema {
            name: TableName::new("s", "keyed"),
            ..table_of(vec![ColumnKind::Year], 1)
        });
        let keyless = |name: &str| {
            SourceTable::from(TableSchema {
                name: TableName::new("s", name),
                key: None,
                ..TableSchema::clone(&keyed)
            })
        };
        let tables = [keyed.clone(), keyless("untouched"), keyless("begun"), keyless("done")];
        let row = |name: &str, rows, is_done| CopyRow {
            rows,
            is_done,
            ..CopyRow::started(TableName::new("s", name), None)
        };
        let copy = [
            row("keyed", 5, false),
            row("untouched", 0, false),
            row("begun", 5, false),
            row("done", 5, true),
        ];
        let found = resets(&tables, &copy);
        assert!(matches!(found.as_slice(), [Item::Reset { table: SchemaId(2) }]), "{found:?}");
    }
}
