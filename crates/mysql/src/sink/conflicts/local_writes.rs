//! Tracks local writes on the target that the source has not received yet (docs/algorithms/two-way.md#concurrent-changes).
//!
//! If the job has a `reverse_job`, `resolver` keeps one tracker per stream. A task follows the target's binary log from the
//! position that the source has acknowledged. Nothing is stored durably: the next stream reads that part of the log again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use peer_flow::byte_channel::channel;
use peer_flow::error::FlowError;
use peer_flow::join::unwrap_join;
use peer_flow::sink::ApplyJob;
use peer_flow::source::ReaderSeries;
use peer_replication::apply::concurrent::{KeyChange, Resolution, RowVersion, resolve};
use peer_replication::apply::{Group, GroupTable, GroupTables, OnConflict, RowCheck, TableEffect};
use peer_replication::stream::{
    BinlogPosition, Origin, PositionForm, ReaderEvent, SourceId, TransactionId, TransactionSet, TxnPart, is_at_or_after,
};
use peer_schema::row::key::key_of;
use peer_schema::row::{Change, Key, Row, cascade};
use peer_schema::table::{SchemaId, SourceTable, TableSchema};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::session::Session;
use crate::sink::conflicts::row_versions::RowVersions;
use crate::sink::owner::Owner;
use crate::sink::rows::statement::{CheckedStatement, StatementLimits};
use crate::sink::target_tables::{PREFER_SQL, TargetTables, unknown_table};
use crate::source::binlog::dump_connection::ReaderOptions;
use crate::source::binlog::positions::{self, binlog_end};
use crate::source::binlog::reader::BinlogReader;
use crate::source::binlog::scope::Scope;
use crate::stages::pump::Pump;

/// Heartbeat interval of the target's binlog dump. It is short, because after a log rotation the next commit must wait for a
/// heartbeat to learn where the log ends.
const HEARTBEAT: Duration = Duration::from_millis(100);
/// Maximum wait for the target's binlog while user rows are locked. It equals the job's own lock wait timeout.
const LOCKED_WAIT_MAX: Duration = Duration::from_secs(2);
/// Limits of the queue of events waiting to be recorded, in bytes and in batches.
const QUEUE_BYTES: usize = 1 << 20;
const QUEUE_BATCHES: usize = 64;

/// Changes made locally on the target, up to the point to which its binary log has been read.
#[derive(Debug)]
pub(crate) struct LocalWrites {
    journal: Arc<Mutex<Journal>>,
    read: watch::Receiver<BinlogPosition>,
    /// The task that reads the binlog; `None` once its error has been returned.
    following: Option<AbortOnDropHandle<Result<Infallible, FlowError>>>,
    newest_column: Option<String>,
    /// See `FollowStart`.
    gap: Option<TransactionSet>,
}

/// Where to begin reading the target's binary log.
pub(crate) struct FollowStart {
    after: TransactionSet,
    /// The acknowledged set, if the log cannot be read from there because it was purged or the target was restored. `after` is then the
    /// end of the log, and earlier changes are unknown.
    gap: Option<TransactionSet>,
}

impl FollowStart {
    /// `reverse_position` is what the reverse job had applied when the stream began.
    ///
    /// # Errors
    /// The log has a gap that the reverse job has passed. That job has then resolved concurrent changes that this job cannot see. If it
    /// is stuck in the gap instead, its resynchronization will make the sites equal.
    pub(crate) async fn find(
        owner: &mut Owner,
        acknowledged: &TransactionSet,
        reverse_position: Option<&TransactionSet>,
    ) -> Result<Self, Error> {
        let executed = positions::executed(&mut *owner.control().await?, PositionForm::Gtids).await?;
        let purged = positions::purged(&mut *owner.control().await?, PositionForm::Gtids).await?;
        let is_readable = |applied: &TransactionSet| {
            let is_own = |(source, _): (&SourceId, _)| source.server_uuid().as_deref() == Some(owner.server_uuid());
            purged.is_subset_of(applied) && !applied.subtract(&executed).sources().any(is_own)
        };
        if is_readable(acknowledged) {
            return Ok(Self {
                after: acknowledged.clone(),
                gap: None,
            });
        }
        if reverse_position.is_none_or(|applied| !is_readable(applied) && acknowledged.is_subset_of(applied)) {
            return Ok(Self {
                after: executed,
                gap: Some(acknowledged.clone()),
            });
        }
        let missing = "changes at the target's site that may conflict with those of the job";
        Err(log_gap_error(owner, missing.to_owned()))
    }
}

/// Returns the error for local changes that the target's binary log no longer has. `missing` describes them.
pub(super) fn log_gap_error(owner: &mut Owner, missing: String) -> Error {
    Error::BinlogPurged {
        address: owner.address(),
        missing,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Any,
    /// A change whose rows the binary log does not show: a cascade or a statement.
    Unlogged,
}

pub(crate) struct ResolvedChange {
    pub resolution: Resolution,
    /// Whether both changes are [whole](KeyChange::is_whole).
    pub are_whole: bool,
    /// The winning row; `None` if the row is to be deleted.
    pub winner: Option<Row>,
    /// The values that the row with this key may currently have, according to the binlog and the open transaction.
    pub expected: Vec<Option<Row>>,
}

impl LocalWrites {
    /// Starts reading the target's binary log.
    pub(crate) async fn follow(
        job: &ApplyJob,
        owner: &Owner,
        tables: &GroupTables,
        start: FollowStart,
        source_uuid: &str,
    ) -> Result<Self, Error> {
        let sink = job.spec.require_mysql("reverse_job").map_err(Error::unsuitable_because)?;
        let options = ReaderOptions::for_job(&job.cluster_id, owner.job(), 0, start.after, HEARTBEAT);
        // The target is the source of this log.
        let schemas = tables
            .in_order()
            .into_iter()
            .map(|(id, table)| (id, SourceTable::from(TableSchema::clone(&table.schema))));
        let mut reader = BinlogReader::open(owner.database(), options, Scope::of(schemas.collect(), &[], None))
            .await?
            .with_origin_schema(&sink.meta_schema)
            .observing();
        let journal = Journal {
            versions: RowVersions::new(job.spill.clone()),
            applied: RowVersions::new(job.spill.clone()),
            new_parents: RowVersions::new(job.spill.clone()),
            tables: tables.clone(),
            source_uuid: source_uuid.to_owned(),
            last_changes: HashMap::new(),
            last_cascades: HashMap::new(),
            last_statement: None,
            referenced: referenced_columns(tables),
            open: None,
        };
        let journal = Arc::new(Mutex::new(journal));
        let (position, read) = watch::channel(BinlogPosition::default());
        let (out, mut events) = channel(QUEUE_BYTES, QUEUE_BATCHES);
        let mut pump = Pump::new(
            ReaderSeries::new(&format!("{}/sink", owner.job().name)),
            job.spill.clone(),
            out,
        );
        let shared = Arc::clone(&journal);
        let noting = async move {
            while let Some(batch) = events.recv().await {
                let mut journal = Arc::clone(&shared).lock_owned().await;
                let position = position.clone();
                unwrap_join(
                    spawn_blocking(move || {
                        batch
                            .into_item()
                            .into_iter()
                            .try_for_each(|event| journal.record(event, &position))
                    })
                    .await,
                )?;
            }
            Ok(())
        };
        let following = tokio::spawn(async move {
            tokio::try_join!(pump.run(&mut reader), noting)?;
            Err(FlowError::Ended("the target's own changes were being read"))
        });
        Ok(Self {
            journal,
            read,
            following: Some(AbortOnDropHandle::new(following)),
            newest_column: sink.newest_column.clone(),
            gap: start.gap,
        })
    }

    /// Returns the acknowledged set after which the log could not be read; `None` if all changes in transit are known.
    pub(crate) fn gap(&self) -> Option<&TransactionSet> {
        self.gap.as_ref()
    }

    /// Returns a future that completes when the binlog has been read up to its current end, or reading has failed.
    pub(crate) async fn caught_up(&self, control: &mut Session) -> Result<impl Future<Output = bool> + use<>, Error> {
        let end = binlog_end(control).await?;
        let mut read = self.read.clone();
        Ok(async move { read.wait_for(|read| is_at_or_after(read, &end)).await.is_ok() })
    }

    /// Waits until every change committed before this call has been read. For rows that the caller has locked, all changes are
    /// then known.
    pub(crate) async fn catch_up(&mut self, control: &mut Session) -> Result<(), Error> {
        let is_read = timeout(LOCKED_WAIT_MAX, self.caught_up(control).await?).await;
        if is_read == Ok(true) {
            return Ok(());
        }
        let Some(following) = self.following.take_if(|_| is_read.is_ok()) else {
            return Err(Error::timed_out(
                control.address(),
                "the dump of its own binlog",
                LOCKED_WAIT_MAX,
            ));
        };
        let Err(error) = unwrap_join(following.await);
        Err(as_target_error(error))
    }

    /// Whether any row in this group was also changed on the target before the source knew about that change.
    pub(crate) async fn collides(&self, group: &Group) -> Result<bool, Error> {
        let journal = self.journal.lock().await;
        for (part, change) in group.changes_in_order() {
            if journal.is_concurrent(part.acknowledged.as_deref(), change)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the row that `change` affects was also changed on the target before the source knew about that change.
    pub(crate) async fn is_concurrent(&self, acknowledged: Option<&TransactionSet>, change: &Change) -> Result<bool, Error> {
        self.journal.lock().await.is_concurrent(acknowledged, change)
    }

    /// Whether the table may have a local change of this kind that is not in `acknowledged`.
    pub(crate) async fn has_change_in_transit(&self, table: SchemaId, kind: ChangeKind, acknowledged: &TransactionSet) -> bool {
        let journal = self.journal.lock().await;
        let logged = journal.last_changes.get(&table).filter(|_| kind == ChangeKind::Any);
        let mut changes = logged
            .into_iter()
            .chain(journal.last_cascades.get(&table))
            .chain(&journal.last_statement);
        changes.any(|gtid| !acknowledged.contains(gtid))
    }

    /// Whether a local change that is not in `acknowledged` may have given this row the values that its children reference.
    pub(super) async fn is_new_parent(&self, table: SchemaId, row: &Row, acknowledged: &TransactionSet) -> Result<bool, Error> {
        let journal = self.journal.lock().await;
        let parent = table_of(&journal.tables, table)?;
        let key = key_of(&parent.schema, &parent.layout, row).map_err(|error| Error::bad_row(&parent.schema.name, error))?;
        let Some(key) = key else { return Ok(true) };
        let version = journal.new_parents.get(table, &key).map_err(as_target_error)?;
        Ok(version.is_some_and(|version| !acknowledged.contains(&version.gtid)))
    }

    /// Resolves a conflict between a change in `part` and a concurrent local write. Returns `None` if the source had already
    /// received all of the target's changes to the row.
    pub(crate) async fn resolve(
        &self,
        policy: OnConflict,
        part: &TxnPart,
        table: SchemaId,
        change: &KeyChange,
    ) -> Result<Option<ResolvedChange>, Error> {
        let journal = self.journal.lock().await;
        let Some(local) = journal.concurrent(part.acknowledged.as_deref(), table, &change.key)? else {
            return Ok(None);
        };
        let incoming = RowVersion {
            gtid: part.gtid.clone(),
            commit_us: part.commit_us,
            row: change.after.clone(),
            is_whole: change.is_whole,
        };
        let resolution = resolve(
            policy,
            self.newest_column.as_deref(),
            table_of(&journal.tables, table)?,
            &incoming,
            &local,
        );
        let applied = journal
            .applied
            .get(table, &change.key)
            .map_err(as_target_error)?
            .filter(|applied| applied.gtid == local.gtid);
        let expected = [local.row.clone(), change.before.clone()]
            .into_iter()
            .chain(applied.map(|applied| applied.row))
            .collect();
        let winner = if resolution.outcome == OnConflict::TargetWins {
            local.row
        } else {
            incoming.row
        };
        Ok(Some(ResolvedChange {
            resolution,
            are_whole: local.is_whole && change.is_whole,
            winner,
            expected,
        }))
    }

    /// Discards the local changes in `acknowledged`. The source already has them, so they cannot be concurrent with any source
    /// transaction that is still to arrive.
    pub(crate) async fn forget(&self, acknowledged: &TransactionSet) {
        let mut journal = self.journal.lock().await;
        journal.versions.forget(acknowledged);
        journal.applied.forget(acknowledged);
        journal.new_parents.forget(acknowledged);
    }
}

/// Returns statements that lock the rows for which a group's changes have no net effect. The group's own statements lock all its
/// other rows.
pub(crate) fn lock_statements(
    group: &Group,
    tables: &TargetTables,
    limits: StatementLimits,
) -> Result<Vec<CheckedStatement>, Error> {
    let mut net: BTreeMap<(SchemaId, Key), (KeyChange, Option<Row>)> = BTreeMap::new();
    for (_, change) in group.changes_in_order() {
        for touched in key_changes(tables.folding(), change)? {
            let after = touched.after.clone();
            net.entry((change.table(), touched.key.clone())).or_insert((touched, None)).1 = after;
        }
    }
    net.retain(|_, (first, last)| first.is_whole && first.before == *last);
    let keys: Vec<_> = net.into_iter().map(|((table, _), (first, _))| (table, first)).collect();
    lock_keys(&keys, tables, limits, RowCheck::Image)
}

/// Returns statements that lock the given keys. Each key is paired with its first change. The statements fail if a row is
/// unexpectedly missing or present.
///
/// `keys` must be sorted by table. A missing row is locked by inserting and deleting it, because a gap lock would block inserts
/// by other sessions.
pub(crate) fn lock_keys(
    keys: &[(SchemaId, KeyChange)],
    tables: &TargetTables,
    limits: StatementLimits,
    check: RowCheck,
) -> Result<Vec<CheckedStatement>, Error> {
    let mut statements = Vec::new();
    for keys in keys.chunk_by(|a, b| a.0 == b.0) {
        let id = keys[0].0;
        let table = tables.get(keys[0].0)?;
        let mut present = Vec::new();
        let mut missing = Vec::new();
        for (_, first) in keys {
            match &first.before {
                None if first.is_whole => missing.push(first.row().clone()),
                before => present.push(before.as_ref().unwrap_or_else(|| first.row())),
            }
        }
        statements.extend(table.sql.lock(present.into_iter(), limits, check)?);
        // Handle one row at a time, because rows that existed at different times on the source may share a unique value.
        let at_once = if table.sql.table().schema.has_secondary_unique && check == RowCheck::Image {
            1
        } else {
            limits.rows
        };
        for rows in missing.chunks(at_once) {
            statements.extend(table.insert(id, rows, PREFER_SQL, limits)?);
            let effect = TableEffect {
                deletes: rows.to_vec(),
                ..TableEffect::new(id)
            };
            statements.extend(table.statements(&effect, PREFER_SQL, limits, RowCheck::Key)?);
        }
    }
    Ok(statements)
}

/// Returns the effect of a change on each key that it touches.
pub(crate) fn key_changes(tables: &GroupTables, change: &Change) -> Result<Vec<KeyChange>, Error> {
    let table = table_of(tables, change.table())?;
    KeyChange::all_of(table, change).map_err(|error| Error::bad_row(&table.schema.name, error))
}

fn table_of(tables: &GroupTables, id: SchemaId) -> Result<&GroupTable, Error> {
    tables.get(id).map(AsRef::as_ref).ok_or_else(|| unknown_table(id))
}

/// Returns, for each table from which changes can cascade, the referenced columns and the tables that a cascade can reach.
fn referenced_columns(tables: &GroupTables) -> HashMap<SchemaId, (BTreeSet<usize>, Vec<SchemaId>)> {
    let tables = tables.in_order();
    let children: Vec<_> = tables.iter().filter(|(_, table)| !table.schema.cascades.is_empty()).collect();
    let entry = |(id, parent): &(SchemaId, Arc<GroupTable>)| {
        let columns = cascade::referenced(&parent.schema, children.iter().map(|(_, child)| &*child.schema))?;
        let mut parents = vec![&parent.schema.name];
        let mut reached = Vec::new();
        while let Some(name) = parents.pop() {
            for (id, child) in &children {
                if !reached.contains(id) && child.schema.cascades.iter().any(|cascade| cascade.parent == *name) {
                    reached.push(*id);
                    parents.push(&child.schema.name);
                }
            }
        }
        Some((*id, (columns, reached)))
    };
    tables.iter().filter_map(entry).collect()
}

/// Converts an error of the binlog reader into a target error. Errors that do not come from the server, such as a full disk,
/// become retryable, so that the stream restarts.
fn as_target_error(error: FlowError) -> Error {
    let reason = error.to_string();
    if matches!(error, FlowError::Store(_)) {
        return Error::blocked(
            "the spill file with the changes that the other site does not have yet",
            format!("the spill file to become usable: {reason}"),
            "enough space for these changes",
            "free up disk space in data_dir or raise limits.spill, and make sure that the reverse job is running",
        );
    }
    if let FlowError::Database(failure) = error
        && let Ok(error) = failure.cause.downcast()
    {
        return *error;
    }
    Error::lost("the binlog of the target", reason)
}

/// The row versions read from the target's binlog so far.
#[derive(Debug)]
struct Journal {
    versions: RowVersions,
    /// The replicated rows that have since overwritten entries of `versions` on the target. Each row is stored under the GTID of
    /// the version that it replaced.
    applied: RowVersions,
    /// The local transactions that gave rows the values that cascading keys reference. The rows themselves are omitted.
    new_parents: RowVersions,
    /// The last local transaction that changed each table.
    last_changes: HashMap<SchemaId, TransactionId>,
    /// The last local transaction that may have cascaded to each table.
    last_cascades: HashMap<SchemaId, TransactionId>,
    /// The last local statement that may have changed any table.
    last_statement: Option<TransactionId>,
    /// See `referenced_columns`.
    referenced: HashMap<SchemaId, (BTreeSet<usize>, Vec<SchemaId>)>,
    tables: GroupTables,
    source_uuid: String,
    /// The GTID and commit time of the transaction that is being read; `None` if that transaction was replicated from the source
    /// rather than written locally.
    open: Option<(TransactionId, u64)>,
}

impl Journal {
    fn record(&mut self, event: ReaderEvent, read: &watch::Sender<BinlogPosition>) -> Result<(), FlowError> {
        match event {
            ReaderEvent::Begin { gtid, commit_us, .. } => {
                self.open = (!Origin::default().with_gtid_server(&gtid).contains(&self.source_uuid)).then_some((gtid, commit_us));
            }
            ReaderEvent::Origin(origin) if origin.contains(&self.source_uuid) => self.open = None,
            ReaderEvent::Statement {
                affects_tables: true, ..
            } => {
                if let Some((gtid, _)) = &self.open {
                    self.last_statement = Some(gtid.clone());
                }
            }
            ReaderEvent::Changes { changes, .. } => changes.iter().try_for_each(|change| self.record_change(change))?,
            ReaderEvent::Commit { position }
            | ReaderEvent::Prepared { position, .. }
            | ReaderEvent::Resolved { position, .. }
            | ReaderEvent::Position { position } => {
                read.send_replace(position);
            }
            _ => {}
        }
        Ok(())
    }

    fn record_change(&mut self, change: &Change) -> Result<(), FlowError> {
        let table = change.table();
        let keys = key_changes(&self.tables, change)?;
        if let Some((gtid, commit_us)) = &self.open {
            self.last_changes.insert(table, gtid.clone());
            if let Some((columns, reached)) = self.referenced.get(&table) {
                let is_cascading = cascade::is_cascading(change, columns, &table_of(&self.tables, table)?.layout).unwrap_or(true);
                if is_cascading {
                    self.last_cascades.extend(reached.iter().map(|child| (*child, gtid.clone())));
                }
                if let Some(new) = keys
                    .iter()
                    .find(|key| key.after.is_some() && (is_cascading || key.before.is_none()))
                {
                    let version = RowVersion {
                        gtid: gtid.clone(),
                        commit_us: *commit_us,
                        row: None,
                        is_whole: false,
                    };
                    self.new_parents.put(table, &new.key, &version)?;
                }
            }
        }
        for KeyChange {
            key,
            after: row,
            is_whole,
            ..
        } in keys
        {
            if let Some((gtid, commit_us)) = self.open.clone() {
                self.versions.put(
                    table,
                    &key,
                    &RowVersion {
                        gtid,
                        commit_us,
                        row,
                        is_whole,
                    },
                )?;
            } else if let Some(local) = self.versions.get(table, &key)? {
                self.applied.put(table, &key, &RowVersion { row, ..local })?;
            }
        }
        Ok(())
    }

    fn is_concurrent(&self, acknowledged: Option<&TransactionSet>, change: &Change) -> Result<bool, Error> {
        for touched in key_changes(&self.tables, change)? {
            if self.concurrent(acknowledged, change.table(), &touched.key)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the target's latest version of a row. Returns `None` if the source has acknowledged that version.
    fn concurrent(&self, acknowledged: Option<&TransactionSet>, table: SchemaId, key: &Key) -> Result<Option<RowVersion>, Error> {
        let last = self.versions.get(table, key).map_err(as_target_error)?;
        Ok(last.filter(|last| acknowledged.is_some_and(|known| !known.contains(&last.gtid))))
    }
}
