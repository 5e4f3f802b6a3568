//! Where a subscription begins: the tables, the position, and whether this server can go on from there (docs/algorithms/copy.md).
//!
//! Used by `source_flow` before its stages start. Reads only.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::core::check::circular;
use crate::core::check::finding::Severity;
use crate::core::check::guard_context::GuardContext;
use crate::core::check::overlap::Own;
use crate::core::job::skip::SKIPS_MAX;
use crate::core::job::spec::{JobSpec, StartPoint};
use crate::core::job::status::TablesRead;
use crate::core::stream::catalog::Catalog;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::item::{CopyPlan, Item, TxnPart};
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::stream::progress::{CopyRow, Progress};
use crate::core::stream::progress_edit::Resumption;
use crate::core::table::schema::{SchemaId, TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::preflight;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat::parse_set;
use crate::mysql::source::binlog::history::LoggedHistory;
use crate::mysql::source::binlog::prepared_search::is_xa_used;
use crate::mysql::source::binlog::reader::ReaderOptions;
use crate::mysql::source::binlog::{extent, history, origin_mark, start_position};
use crate::mysql::source::chunks::chunk_reader::binlog_end;
use crate::mysql::source::schema::definitions::{self, Definitions};
use crate::mysql::source::schema::inspect;
use crate::mysql::source::schema::tables;
use crate::mysql::stages::prepared_start;
use crate::mysql::stages::relay;
use crate::store::relay_log::RelayLog;

/// How long a server may take to catch up with what the target has (docs/algorithms/fenced-commit.md#identity).
const OWN_PATIENCE: Duration = Duration::from_secs(10);
/// How long it may take if it lacks only transactions of other servers.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a job in the other direction may take to end: a stop takes 5 s.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Where to begin, and the items to send first.
#[derive(Debug)]
pub(crate) struct Start {
    pub source_uuid: String,
    /// All tables; `SchemaId` n is element n.
    pub tables: Arc<Vec<TableSchema>>,
    pub catalog: Catalog,
    /// What the target has of the tables to be copied.
    pub copy: Vec<CopyRow>,
    /// Where the stream begins: behind transactions that the target has, or that are older than the copy.
    pub position: Position,
    /// The same place as a file and offset. It is only a hint: it may be empty, or refer to another server.
    pub hint: BinlogPosition,
    /// Transactions that an operator ordered to leave out.
    pub skips: GtidSet,
    /// `Table`s, then `Start` for a job without progress, `Reset`s for copies that cannot go on.
    pub items: Vec<Item>,
    /// The copy begins when the stream is here: `P0` of docs/algorithms/xa.md#start. `None` if nothing was prepared at the start, or it is past.
    pub copy_from: Option<BinlogPosition>,
    /// `server_uuid` of the target.
    pub target_uuid: String,
    /// `TxnPart::acknowledged` where the stream begins.
    pub acknowledged: Option<GtidSet>,
}

impl Start {
    /// Moves the start to the position after a schema change. Returns the tables that have a new name or a new definition.
    pub(crate) fn resume(&mut self, resumption: Resumption) -> Vec<TableSchema> {
        let changed = resumption.tables.changed().map(|(_, table)| table.clone()).collect();
        resumption.tables.apply(Arc::make_mut(&mut self.tables));
        (self.position, self.copy, self.catalog) = (resumption.executed, resumption.copy, resumption.catalog);
        self.hint = resumption.position;
        self.acknowledged = resumption.acknowledged.or(self.acknowledged.take());
        changed
    }
}

/// Where transactions may be found that the server lacks.
#[derive(Debug)]
pub(crate) struct SourceHistory {
    /// Another server may take its place.
    pub may_fail_over: bool,
    /// This peer's relay log; `None` if the job has none.
    pub relay: Option<RelayLog>,
    /// The identity under which the job reads the binary log.
    pub reader: ReaderOptions,
}

impl SourceHistory {
    async fn logged<'a>(&self, session: &mut Session, spec: &'a JobSpec) -> Result<LoggedHistory<'a>, Error> {
        Ok(LoggedHistory {
            database: &spec.source.endpoint,
            reader: self.reader.clone(),
            extent: extent::query(session).await?,
        })
    }
}

/// Finds where to begin: at the target's progress, or for a job without progress at the present. `tables_read` learns how many tables are read.
///
/// # Errors
/// The server lacks transactions, tables or binlogs the job needs, or cannot be reached.
pub(crate) async fn prepare(
    session: &mut Session,
    spec: &JobSpec,
    mut progress: Progress,
    source: &SourceHistory,
    tables_read: &watch::Sender<Option<TablesRead>>,
) -> Result<Start, Error> {
    let target_uuid = std::mem::take(&mut progress.target_uuid);
    let acknowledged = progress.acknowledged.clone();
    let mut start = if progress.is_fresh() {
        begin(session, spec, source, tables_read).await?
    } else {
        go_on(session, spec, progress, source).await?
    };
    start.target_uuid = target_uuid;
    let reverse_job = spec.sink.as_mysql().and_then(|sink| sink.reverse_job.as_ref());
    start.acknowledged = match (reverse_job, acknowledged) {
        (None, _) => None,
        (Some(_), Some(known)) => Some(known),
        // This may be more than the first transactions had seen. A conflict that is missed because of that still shows as a row
        // that does not fit.
        (Some(job), None) => origin_mark::read_progress(session, spec.sink.meta_schema(), job).await?,
    };
    Ok(start)
}

/// Refuses rows that another job, of another cluster perhaps, would bring back here. A job that is being stopped is given the time for that.
///
/// # Errors
/// There is such a job, or the server cannot be asked.
pub(crate) async fn check_circular(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[TableSchema],
    target_uuid: &str,
    guard: &(dyn Fn() -> GuardContext + Sync),
) -> Result<(), Error> {
    let deadline = Instant::now() + STOP_PATIENCE;
    let (names, own): (Vec<TableName>, Vec<Own>) = tables.iter().map(|table| (table.name.clone(), Own::of_table(table))).unzip();
    loop {
        let upstream = preflight::upstream(session, &names, Some(target_uuid)).await?;
        let finding = circular::finding(spec, &circular::rings_with(spec, &own, &upstream, target_uuid, &guard().jobs));
        if finding.severity < Severity::Fail {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Error::Unsuitable {
                object: finding.object,
                found: finding.found,
                expected: finding.expected,
                fix: finding.fix.to_string(),
            });
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn go_on(session: &mut Session, spec: &JobSpec, mut progress: Progress, source: &SourceHistory) -> Result<Start, Error> {
    check_history(session, &progress, source.may_fail_over).await?;
    let logged = source.logged(session, spec).await?;
    logged.verify(&progress.fingerprint).await?;
    let skipped = skip_purged(&mut progress, &logged.extent.purged);
    if let Some(log) = source
        .relay
        .as_ref()
        .filter(|_| !logged.extent.purged.is_subset_of(progress.executed.gtids()))
    {
        relay::verify(log, &logged, progress.executed.gtids()).await?;
    }
    check_kept(session, progress.executed.gtids(), source.relay.as_ref()).await?;
    tables::check_cascades(session, spec, &progress.tables).await?;
    let mut items = table_items(&progress.tables);
    items.extend(resets(&progress.tables, &progress.copy));
    items.extend(skipped);
    // The target has no chunk yet, so the current binlog position is as safe a start for the copy as the original one.
    let copy_from = if is_untouched(&progress.copy) && is_xa_used(session).await? {
        Some(binlog_end(session).await?)
    } else {
        None
    };
    Ok(Start {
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

/// Moves `progress` past the skipped transactions that the server can no longer send, and returns them as empty ones.
fn skip_purged(progress: &mut Progress, purged: &GtidSet) -> Vec<Item> {
    let unsendable = progress.skips.subtract(&progress.skips.subtract(purged));
    progress.executed.union(&unsendable);
    let empty = |gtid| TxnPart {
        position: progress.position.clone(),
        acknowledged: progress.acknowledged.clone().map(Arc::new),
        ..TxnPart::whole(gtid, Vec::new())
    };
    unsendable.iter().take(SKIPS_MAX).map(empty).map(Item::Txn).collect()
}

/// A copy of which no chunk is on the target.
fn is_untouched(copy: &[CopyRow]) -> bool {
    let is_untouched = |row: &CopyRow| !row.is_done && row.cursor.is_none() && row.rows == 0;
    !copy.is_empty() && copy.iter().all(is_untouched)
}

/// Returns a reset for each keyless table that was partly copied: it is emptied and copied again. A table whose copy has not
/// begun is left alone, because it holds no rows of this job but may hold those of others.
fn resets(tables: &[TableSchema], copy: &[CopyRow]) -> Vec<Item> {
    let begun = copy.iter().filter(|row| !row.is_done && row.rows > 0);
    let keyless = begun.filter_map(|row| keyless(tables, row));
    keyless.map(|table| Item::Reset { table }).collect()
}

/// The table of a copy row, when it has no key: its copy is not resumable.
fn keyless(tables: &[TableSchema], row: &CopyRow) -> Option<SchemaId> {
    let at = tables
        .iter()
        .position(|table| table.name == row.table && table.key.is_none())?;
    Some(schema_id(at))
}

async fn begin(
    session: &mut Session,
    spec: &JobSpec,
    source: &SourceHistory,
    tables_read: &watch::Sender<Option<TablesRead>>,
) -> Result<Start, Error> {
    let is_copied = matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly);
    let (executed, tables) = match &spec.source.start {
        StartPoint::Snapshot | StartPoint::SnapshotOnly | StartPoint::Now => {
            let found = definitions_now(session, spec, is_copied, tables_read).await?;
            (found.executed, found.tables)
        }
        StartPoint::Gtid(set) => {
            let prepared = prepared_start::await_none(session).await?;
            let set = given(session, set.clone()).await?.subtract(&prepared);
            (set, tables::resolved(session, spec).await?)
        }
        StartPoint::File(position) => {
            let prepared = prepared_start::await_none(session).await?;
            let set = start_position::executed_before(session, position).await?;
            let set = given(session, set).await?.subtract(&prepared);
            (set, tables::resolved(session, spec).await?)
        }
    };
    let (copy, copy_from, executed) = if is_copied {
        let copy = copy_rows(session, &tables).await?;
        let (copy_from, prepared) = prepared_start::settle(session).await?;
        (copy, copy_from, executed.subtract(&prepared))
    } else {
        (Vec::new(), None, executed)
    };
    let (source_uuid, position) = (session.server_uuid().to_owned(), Position::from(executed));
    let catalog = Catalog::new(tables::wanted_collations(session, spec).await?);
    let mut items = table_items(&tables);
    items.push(Item::Start {
        catalog: catalog.clone(),
        executed: position.clone(),
        fingerprint: source.logged(session, spec).await?.fingerprint(position.gtids()).await?,
        source_uuid: source_uuid.clone(),
        copy: copy.iter().enumerate().map(plan).collect(),
    });
    Ok(Start {
        source_uuid,
        tables: Arc::new(tables),
        catalog,
        copy,
        position,
        hint: BinlogPosition::default(),
        skips: GtidSet::default(),
        items,
        copy_from,
        target_uuid: String::new(),
        acknowledged: None,
    })
}

/// Returns the initial GTID set `G0` and the definitions at `G0`: earlier schema changes are in the definitions, later ones in
/// the stream. A job without a copy waits until no XA transaction is prepared, and leaves those that stay prepared out of `G0`.
async fn definitions_now(
    session: &mut Session,
    spec: &JobSpec,
    is_copied: bool,
    tables_read: &watch::Sender<Option<TablesRead>>,
) -> Result<Definitions, Error> {
    let deadline = Instant::now() + prepared_start::PATIENCE;
    loop {
        let found = definitions::of_job(session, spec, tables_read).await?;
        let open = if is_copied {
            Vec::new()
        } else {
            prepared_start::open(session).await?
        };
        if open.is_empty() {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            let prepared = prepared_start::known(session, &open).await?;
            return Ok(Definitions {
                executed: found.executed.subtract(&prepared),
                ..found
            });
        }
        sleep(CHECK_EVERY).await;
    }
}

/// Checks a GTID set that the job says the target has: the server must have executed it, and must still have the binlog of all
/// the rest.
async fn given(session: &mut Session, set: GtidSet) -> Result<GtidSet, Error> {
    let missing = set.subtract(&executed(session).await?);
    if !missing.is_empty() {
        return Err(Error::Unsuitable {
            object: format!("start of the job at {}", session.address()),
            found: format!(
                "{} transactions that this server has not executed: {missing}",
                missing.count()
            )
            .into(),
            expected: "a part of what it has executed: the others would be skipped when they come".into(),
            fix: "take the set from SELECT @@GLOBAL.gtid_executed of this server, at the time the target was made".into(),
        });
    }
    check_purged(session, &set).await?;
    Ok(set)
}

/// What is to be copied: every table, nothing of it yet.
async fn copy_rows(session: &mut Session, tables: &[TableSchema]) -> Result<Vec<CopyRow>, Error> {
    let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
    let estimates = inspect::row_estimates(session, &names).await?;
    let row = |(name, rows_estimate)| CopyRow::begun(name, rows_estimate);
    Ok(names.into_iter().zip(estimates).map(row).collect())
}

fn plan((at, row): (usize, &CopyRow)) -> CopyPlan {
    CopyPlan {
        table: schema_id(at),
        rows_estimate: row.rows_estimate,
    }
}

fn table_items(tables: &[TableSchema]) -> Vec<Item> {
    tables
        .iter()
        .enumerate()
        .map(|(at, table)| Item::Table {
            id: schema_id(at),
            table: table.clone(),
        })
        .collect()
}

/// The number of the table at this place in the list.
pub(crate) fn schema_id(at: usize) -> SchemaId {
    SchemaId(u32::try_from(at).expect("a job has fewer than 2^32 tables"))
}

async fn executed(session: &mut Session) -> Result<GtidSet, Error> {
    variable(session, "gtid_executed").await
}

async fn variable(session: &mut Session, name: &str) -> Result<GtidSet, Error> {
    let text = session.first::<String>(format!("SELECT @@GLOBAL.{name}")).await?;
    parse_set(session, &text.unwrap_or_default())
}

/// The server must have executed everything the target has.
async fn check_history(session: &mut Session, progress: &Progress, may_fail_over: bool) -> Result<(), Error> {
    if progress.executed.gtids().is_empty() && !may_fail_over && progress.source_uuid != session.server_uuid() {
        let evidence = format!(
            "the job began at server {}, and no transaction links it to this one",
            progress.source_uuid
        );
        return Err(history::changed(session.address(), &evidence));
    }
    let began = Instant::now();
    loop {
        let missing = progress.executed.gtids().subtract(&executed(session).await?);
        if missing.is_empty() {
            return Ok(());
        }
        if may_fail_over && began.elapsed() >= CHECK_EVERY {
            // It may catch up, or another server may come back, however long that takes.
            return Err(Error::Failover {
                found: format!(
                    "{} lacks {} transactions that the job has applied: {missing}",
                    session.address(),
                    missing.count()
                )
                .into(),
                fix: "the job goes on when that server has caught up; if the transactions are lost, see docs/failover.md".into(),
            });
        }
        // A server cannot catch up with its own transactions: if it lacks some, its binlog was reset or a backup was restored.
        // Only the very latest may reach the target before the server counts them as executed.
        let is_own = missing
            .sources()
            .any(|(source, _)| source.to_string().starts_with(session.server_uuid()));
        if began.elapsed() >= if is_own { OWN_PATIENCE } else { PATIENCE } {
            let evidence = format!(
                "it lacks {} transactions that the job has applied: {missing}",
                missing.count()
            );
            return Err(history::changed(session.address(), &evidence));
        }
        sleep(CHECK_EVERY).await;
    }
}

/// The server, or the relay log before it, must still have everything that the target has not.
async fn check_kept(session: &mut Session, applied: &GtidSet, log: Option<&RelayLog>) -> Result<(), Error> {
    let Some(log) = log else {
        return check_purged(session, applied).await;
    };
    let reached = relay::reach(log, session.server_uuid(), applied);
    check_purged(session, &reached).await.map_err(|error| match error {
        Error::Unsuitable { found, fix, .. } => Error::Failover {
            found: format!("{found}, and the relay log on this peer lacks them").into(),
            fix: format!("start the peer that ran the source task before; if its relay log was full, {fix}"),
        },
        other => other,
    })
}

/// The server must still have the binlog of everything that the target has not.
async fn check_purged(session: &mut Session, applied: &GtidSet) -> Result<(), Error> {
    let purged = variable(session, "gtid_purged").await?.subtract(applied);
    if purged.is_empty() {
        return Ok(());
    }
    let skip = match purged.count() <= SKIPS_MAX as u64 {
        true => {
            "if they changed no table of the job, run `peer skip JOB GTID --reason TEXT` for each and then `peer restart JOB`. Otherwise "
        }
        false => "",
    };
    Err(Error::Unsuitable {
        object: session.address().to_owned(),
        found: format!(
            "the binlog of {} transactions is purged, or they were never logged: {purged}",
            purged.count()
        )
        .into(),
        expected: "the binlog of every transaction that is not on the target".into(),
        fix: format!(
            "{skip}copy again: run `peer purge JOB`, and submit the job with existing_table = \"truncate\" under [sink]. Raise binlog_expire_logs_seconds above the longest pause of the job"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;
    use crate::core::table::schema::ColumnKind;

    #[test]
    fn only_a_table_without_a_key_of_which_a_part_was_copied_begins_anew() {
        let keyed = TableSchema {
            name: TableName::new("s", "keyed"),
            ..table_of(vec![ColumnKind::Year], 1)
        };
        let keyless = |name: &str| TableSchema {
            name: TableName::new("s", name),
            key: None,
            ..keyed.clone()
        };
        let tables = [keyed.clone(), keyless("untouched"), keyless("begun"), keyless("done")];
        let row = |name: &str, rows, is_done| CopyRow {
            rows,
            is_done,
            ..CopyRow::begun(TableName::new("s", name), None)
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
