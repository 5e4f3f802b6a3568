//! The job's tables on the target: how the rows of each table are written and checked.
//!
//! `target` holds this, and rebuilds it after a takeover and after each schema change. Rows are sent as row events if the target
//! table has the source's columns, and otherwise as SQL. If the server rejects events
//! but accepts the same rows as SQL, the rest of the stream uses SQL wherever that has the same result (`rows::row_events`).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use itertools::Itertools;
use peer_replication::apply::cascade::CascadeKeys;
use peer_replication::apply::{
    ConflictPolicy, Group, GroupLimits, GroupTables, Grouper, NetEffect, OnConflict, RowCheck, TableEffect,
};
use peer_replication::contract::protects_outside_rows;
use peer_replication::ddl::DdlPolicy;
use peer_replication::job::{ExistingTable, MysqlSink};
use peer_replication::planner::TargetSettings;
use peer_replication::scope::{AllowedSchemas, ProtectedSchemas};
use peer_replication::stream::{Progress, RebuildPhase, ScopeChange, TxnPart};
use peer_schema::definition::TableDefinition;
use peer_schema::row::{Change, MinimalImages, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, RowHistory, SchemaId, SourceTable, TableAttributes, TargetTable};
use tracing::warn;

use crate::error::Error;
use crate::flavor::Flavor;
use crate::schema::inspect::{self, TABLES_PER_BATCH, UniqueIndexNames};
use crate::sink::owner::Owner;
use crate::sink::rows::apply_session::ApplySession;
use crate::sink::rows::generated_check::{GeneratedCheck, SIZE_CHECK};
use crate::sink::rows::rebuild_sql::RebuildSql;
use crate::sink::rows::row_events::{RowEvents, is_row_event};
use crate::sink::rows::statement::{CheckedStatement, DISJUNCTS_MAX, StatementLimits, TableSql};
use crate::sink::start_over::WriteHalt;
use crate::sink::tables::triggers;
use crate::source::chunks::chunk_reader::filter_sql;

/// Minimum number of rows that a table must have in a group for row events to be used. Fewer rows are sent as SQL, because SQL
/// statements can share a packet and row events cannot.
pub(crate) const GROUP_ROWS_MIN: usize = 16;
/// A value for `rows_min` that restricts row events to changes that SQL cannot replicate.
pub(crate) const PREFER_SQL: usize = usize::MAX;

/// Number of queries between two heartbeats. Each query covers [`TABLES_PER_BATCH`] tables.
const CHUNKS_PER_HEARTBEAT: usize = 5;

/// Limits for `fold`. They are unbounded, because `fold` handles a single transaction that has already fitted in a group.
const ANY_SIZE: GroupLimits = GroupLimits {
    transactions: u64::MAX,
    bytes: u64::MAX,
};

#[derive(Clone, Debug)]
pub(crate) struct WritableTable {
    pub sql: Arc<TableSql>,
    /// `None` if rows of this table go as SQL.
    pub events: Option<Arc<RowEvents>>,
    /// `None` if the target is known to compute the source's values for all generated columns.
    pub generated: Option<Arc<GeneratedCheck>>,
    /// Whether the job accepts `Risk::GeneratedValues`.
    pub accepts_other_values: bool,
    /// LOAD DATA has stored every row of this table's chunks so far.
    pub is_loadable: bool,
    pub attributes: TableAttributes,
    /// The keys of all tables of the job.
    pub cascade_keys: Arc<CascadeKeys>,
    /// While the table is resynchronized: the condition for the rows outside its boundary. The source may change a row that the
    /// target does not have yet, and whose key belongs to one of those.
    pub outside_rows: Option<Arc<str>>,
    /// Set while the table is being rebuilt. Every write must then be repeated in the rebuilt table.
    pub rebuild: Option<Arc<RebuildSql>>,
}

impl WritableTable {
    /// Returns the statements for one effect. An effect with fewer than `rows_min` rows is sent as SQL, unless SQL's affected-row
    /// counts could not verify it or the table requires row events.
    pub(crate) fn statements(
        &self,
        effect: &TableEffect,
        rows_min: usize,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        // An effect ends with its cascading changes, because any other change after them begins a new effect.
        let Some(first) = effect.in_order.iter().position(|change| matches!(change, Change::Cascade(_))) else {
            return self.own_statements(effect, rows_min, limits, check);
        };
        let mut earlier = effect.clone();
        let cascading = earlier.in_order.split_off(first);
        let mut statements = self.own_statements(&earlier, rows_min, limits, check)?;
        let can_combine = self.cascade_keys.can_combine_deletes(effect.table);
        let is_delete = |change: &Change| change.images().1.is_none();
        for changes in cascading.chunk_by(|one, next| can_combine && is_delete(one) && is_delete(next)) {
            let parents = TableEffect {
                in_order: changes.to_vec(),
                ..TableEffect::new(effect.table)
            };
            let own = self.own_statements(&parents, rows_min, limits, check)?;
            let keys = Arc::clone(&self.cascade_keys);
            statements.push(CheckedStatement::cascade(self.sql.table(), keys, parents.in_order, own.len()));
            statements.extend(own);
        }
        Ok(statements)
    }

    /// Like `statements`, but leaves the cascades to the caller.
    pub(crate) fn own_statements(
        &self,
        effect: &TableEffect,
        rows_min: usize,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut statements = self.writes(effect, rows_min, limits, check)?;
        let has_sql_delete = statements
            .iter()
            .any(|statement| statement.operation == "delete" && !is_row_event(statement));
        if self.sql.has_swaps(effect)? || has_sql_delete && self.sql.reinserted_row(effect)?.is_some() {
            statements.insert(0, self.sql.forbid_foreign_columns());
        }
        statements.extend(self.generated_comparisons(effect, limits)?);
        Ok(statements)
    }

    /// Returns the statements that must follow any write of this effect.
    pub(crate) fn generated_comparisons(
        &self,
        effect: &TableEffect,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let Some(generated) = &self.generated else {
            return Ok(Vec::new());
        };
        let mut statements = generated.comparisons(&self.sql, effect, limits)?;
        if !statements.is_empty() && self.sql.table().schema.key.is_none() && !self.accepts_other_values {
            statements.insert(0, self.sql.forbid_more_rows(SIZE_CHECK));
        }
        Ok(statements)
    }

    fn writes(
        &self,
        effect: &TableEffect,
        rows_min: usize,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let Some(events) = &self.events else {
            return self.sql.effect(effect, limits, check);
        };
        let is_wanted = events.are_required() || (events.are_preferred() && self.benefits_from_events(effect, rows_min)?);
        let folded = if is_wanted && (check == RowCheck::Key || effect.partials.is_empty()) {
            events.statements(effect, limits)?
        } else {
            None
        };
        let mut statements = match folded {
            Some(folded) => {
                let mut statements = self.sql.check_images(effect, limits, check)?;
                statements.extend(folded);
                statements
            }
            None => self.sql.folded_rows(effect, limits, check)?,
        };
        statements.extend(events.in_order(&effect.in_order, is_wanted, limits, check)?);
        Ok(statements)
    }

    /// Returns statements that fail if the effect would update or delete one of `outside_rows`.
    fn boundary_checks(&self, effect: &TableEffect) -> Result<Vec<CheckedStatement>, Error> {
        let Some(outside) = &self.outside_rows else {
            return Ok(Vec::new());
        };
        let updated = effect.updates.iter().map(|(before, _)| before);
        let partial = effect.partials.iter().map(|(before, _)| &before.row);
        let ordered = effect.in_order.iter().filter_map(|change| change.images().0);
        let rows = effect.deletes.iter().chain(updated).chain(partial).chain(ordered);
        let keys: Vec<String> = rows.map(|row| self.sql.key_condition(row)).collect::<Result<_, _>>()?;
        let check = |keys: &[String]| {
            self.sql
                .forbid(&[format!("({}) AND {outside}", keys.join(" OR "))], "boundary check")
        };
        Ok(keys.chunks(DISJUNCTS_MAX).map(check).collect())
    }

    fn benefits_from_events(&self, effect: &TableEffect, rows_min: usize) -> Result<bool, Error> {
        if rows_min == PREFER_SQL {
            return Ok(false);
        }
        let mut gains = effect.rows() + effect.in_order.len() >= rows_min || effect.is_uncountable;
        for (before, after) in &effect.updates {
            gains = gains || self.sql.may_look_unchanged(before, after)?;
        }
        Ok(gains)
    }

    /// Returns the statements that insert copied rows. `rows_min` has the same meaning as in `statements`.
    pub(crate) fn insert(
        &self,
        id: SchemaId,
        rows: &[Row],
        rows_min: usize,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let effect = TableEffect {
            inserts: rows.to_vec(),
            ..TableEffect::new(id)
        };
        self.statements(&effect, rows_min, limits, RowCheck::Key)
    }

    pub(crate) fn prefers_row_events(&self) -> bool {
        self.events.as_ref().is_some_and(|events| events.are_preferred())
    }

    pub(crate) fn needs_row_events(&self) -> bool {
        self.events.as_ref().is_some_and(|events| events.are_required())
    }
}

/// The tables by their number in the stream.
#[derive(Debug, Default)]
pub struct TargetTables {
    tables: Vec<Option<WritableTable>>,
    /// The same tables, for refolding the transactions of a group that had a conflict.
    folding: GroupTables,
    policy: ConflictPolicy,
    protected: ProtectedSchemas,
    drops_triggers: bool,
    existing_table: ExistingTable,
    existing_rows: RowHistory,
    on_ddl: DdlPolicy,
    /// See `WritableTable::accepts_other_values`.
    accepts_other_values: bool,
    /// Whether the source task has been told which tables need only minimal images.
    is_minimal_known: bool,
    /// Some images in transit may be minimal.
    may_be_minimal: bool,
    needs_full_images: bool,
    /// Whether the last stream has ended with a change of scope, which gives no reason to examine the other tables again.
    are_row_events_known: bool,
}

/// What the real tables may have otherwise than the source's.
struct Peculiarities {
    unique_keys: UniqueIndexNames,
    /// Only those of the tables with stored generated columns.
    definitions: BTreeMap<TableName, TableDefinition>,
}

impl Peculiarities {
    async fn read(owner: &mut Owner, tables: Vec<TargetTable>) -> Result<Self, Error> {
        let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
        let computes =
            |table: &&TargetTable| (0..table.columns.len()).any(|at| table.columns[at].is_generated && table.is_stored(at));
        let computing: Vec<TableName> = tables
            .iter()
            .filter(computes)
            .map(|table| table.name.clone())
            .unique()
            .collect();
        let mut session = owner.control().await?;
        let unique_keys = inspect::unique_index_names(&mut session, &names).await?;
        let definitions = if computing.is_empty() {
            BTreeMap::new()
        } else {
            inspect::known_definitions(&mut session, &computing).await?
        };
        Ok(Self {
            unique_keys,
            definitions,
        })
    }
}

impl TargetTables {
    pub(crate) fn new(protected: ProtectedSchemas, spec: &MysqlSink) -> Self {
        Self {
            protected,
            drops_triggers: spec.drop_triggers,
            existing_table: spec.existing_table,
            existing_rows: spec.history_of_existing_rows(),
            on_ddl: spec.on_ddl.clone(),
            is_minimal_known: true,
            ..Self::default()
        }
    }

    pub(crate) fn settings(&self, owner: &Owner) -> TargetSettings {
        TargetSettings {
            on_ddl: self.on_ddl.clone(),
            existing_table: self.existing_table,
            existing_rows: self.existing_rows.clone(),
            protected: self.protected.clone(),
            ..owner.default_settings()
        }
    }

    pub(crate) fn drops_triggers(&self) -> bool {
        self.drops_triggers
    }

    /// Adopts the settings of a stream.
    pub(crate) fn set_spec(&mut self, spec: &MysqlSink) {
        self.existing_table = spec.existing_table;
        self.existing_rows = spec.history_of_existing_rows();
        self.on_ddl = spec.on_ddl.clone();
    }

    /// Sets whether the job accepts `Risk::GeneratedValues`.
    pub(crate) fn accept_other_values(&mut self, is_accepted: bool) {
        if self.accepts_other_values == is_accepted {
            return;
        }
        self.accepts_other_values = is_accepted;
        for table in self.tables.iter_mut().flatten() {
            table.accepts_other_values = is_accepted;
        }
        self.link_cascades();
    }

    pub(crate) fn set_allowed_schemas(&mut self, allowed: AllowedSchemas) {
        self.protected = self.protected.clone().limited_to(allowed);
    }

    pub(crate) fn protected(&self) -> &ProtectedSchemas {
        &self.protected
    }

    /// Registers all tables again, from their source definitions.
    pub(crate) async fn register_all(&mut self, owner: &mut Owner, tables: &[SourceTable]) -> Result<(), Error> {
        self.tables.clear();
        self.folding.truncate(0);
        let found = Peculiarities::read(owner, tables.iter().map(SourceTable::on_target).collect()).await?;
        for (id, table) in (0..).map(SchemaId).zip(tables) {
            self.insert(id, table, &found, owner.flavor())?;
        }
        self.link_cascades();
        triggers::warn_if_hidden(owner, &self.names()).await?;
        self.check_triggers(owner).await
    }

    /// Follows a change of scope from the tables `before` to `after`, in which the remaining ones keep their order.
    pub(crate) async fn follow_scope(
        &mut self,
        owner: &mut Owner,
        session: &mut ApplySession,
        (before, after): (&[TableName], &[SourceTable]),
        change: &ScopeChange,
    ) -> Result<(), Error> {
        if change.restart.is_some() {
            return self.register_all(owner, after).await;
        }
        if !change.leaving.is_empty() {
            let leaving: HashSet<&TableName> = change.leaving.iter().collect();
            let old = std::mem::take(&mut self.tables).into_iter().zip(before);
            self.tables = old
                .filter(|(_, name)| !leaving.contains(name))
                .map(|(table, _)| table)
                .collect();
            self.folding.truncate(0);
            for (id, table) in (0..).map(SchemaId).zip(&self.tables) {
                if let Some(table) = table {
                    self.folding.set(id, table.sql.table().schema.clone());
                }
            }
        }
        let copied: HashSet<&TableName> = change.copied.iter().map(|by| &by.table.name).collect();
        let changed: Vec<usize> = after.iter().positions(|table| copied.contains(&table.name)).collect();
        self.refresh(owner, session, after, &changed).await?;
        self.are_row_events_known = true;
        Ok(())
    }

    /// Registers the tables at these indexes again, and any that share a target table with them.
    pub(crate) async fn refresh(
        &mut self,
        owner: &mut Owner,
        session: &mut ApplySession,
        tables: &[SourceTable],
        changed: &[usize],
    ) -> Result<(), Error> {
        self.is_minimal_known = false;
        self.tables.truncate(tables.len());
        self.folding.truncate(tables.len());
        let targets: HashSet<&TableName> = changed.iter().map(|at| tables[*at].target_name()).collect();
        let changed: Vec<(SchemaId, &SourceTable)> = (0..)
            .map(SchemaId)
            .zip(tables)
            .filter(|(_, table)| targets.contains(table.target_name()))
            .collect();
        for (number, some) in changed.chunks(TABLES_PER_BATCH).enumerate() {
            if number % CHUNKS_PER_HEARTBEAT == CHUNKS_PER_HEARTBEAT - 1 {
                owner.send_heartbeat();
            }
            let names: Vec<TableName> = some.iter().map(|(_, table)| table.on_target().name.clone()).collect();
            let found = Peculiarities::read(owner, some.iter().map(|(_, table)| table.on_target()).collect()).await?;
            for (id, table) in some {
                self.insert(*id, table, &found, owner.flavor())?;
            }
            if session.accepts_row_events().await? {
                let ids: Vec<SchemaId> = some.iter().map(|(id, _)| *id).collect();
                self.enable_row_events(owner, &ids).await?;
            }
            triggers::check(owner, &names, self.drops_triggers).await?;
        }
        self.link_cascades();
        Ok(())
    }

    /// Sets `WritableTable::outside_rows` and `WritableTable::rebuild`. Call it after tables have been registered, after a resynchronization
    /// has ended, and after a rebuild has begun or ended.
    pub(crate) fn follow_progress(&mut self, progress: &Progress) {
        let stale: HashSet<&TableName> = progress
            .copy
            .iter()
            .filter(|row| row.is_resyncing())
            .map(|row| &row.table)
            .collect();
        let protecting = progress
            .tables
            .iter()
            .filter(|table| stale.contains(&table.name) && table.key.is_some() && protects_outside_rows(table));
        let targets = protecting.map(SourceTable::target_name).unique();
        let conditions: HashMap<_, Arc<str>> = targets
            .map(|target| (target, outside_rows(&progress.tables, target).into()))
            .collect();
        for table in self.tables.iter_mut().flatten() {
            table.outside_rows = conditions.get(table.sql.name()).cloned();
            let mut rebuilds = progress.catalog.rebuilds().iter();
            table.rebuild = rebuilds
                .find(|rebuild| rebuild.target == *table.sql.name() && rebuild.phase != RebuildPhase::Unusable)
                .map(|rebuild| Arc::new(RebuildSql::new(Arc::clone(&table.sql), &rebuild.columns)));
        }
    }

    /// Registers a table for the groups that follow.
    pub(crate) async fn name(&mut self, owner: &mut Owner, id: SchemaId, table: &SourceTable) -> Result<(), Error> {
        let found = Peculiarities::read(owner, vec![table.on_target()]).await?;
        self.insert(id, table, &found, owner.flavor())?;
        self.link_cascades();
        Ok(())
    }

    /// Derives the cascading keys again, after tables have been added, changed or removed.
    fn link_cascades(&mut self) {
        let attributes = (0..)
            .map(SchemaId)
            .zip(&self.tables)
            .filter_map(|(id, table)| Some((id, table.as_ref()?.attributes)));
        let keys =
            Arc::new(CascadeKeys::new(&self.folding, attributes.collect()).accepting_other_values(self.accepts_other_values));
        for table in self.tables.iter_mut().flatten() {
            table.cascade_keys = Arc::clone(&keys);
        }
    }

    fn insert(&mut self, id: SchemaId, table: &SourceTable, found: &Peculiarities, flavor: Flavor) -> Result<(), Error> {
        let attributes = TableAttributes::of(table);
        let mut table = table.on_target();
        self.protected
            .check_writable(&table.name)
            .map_err(Error::unsuitable_because)?;
        let used = table.key.as_ref().map(|key| &key.index);
        table.has_secondary_unique |= found
            .unique_keys
            .get(&table.name)
            .into_iter()
            .flatten()
            .any(|index| Some(index) != used);
        let at = id.0 as usize;
        if self.tables.len() <= at {
            self.tables.resize(at + 1, None);
        }
        let generated = GeneratedCheck::new(&table, found.definitions.get(&table.name), flavor.server()).map(Arc::new);
        self.folding.set(id, table);
        self.tables[at] = self.folding.get(id).cloned().map(|table| WritableTable {
            sql: Arc::new(TableSql::new(table).on_server(flavor)),
            events: None,
            is_loadable: generated.is_none(),
            generated,
            accepts_other_values: self.accepts_other_values,
            attributes,
            cascade_keys: Arc::default(),
            outside_rows: None,
            rebuild: None,
        });
        Ok(())
    }

    fn names(&self) -> Vec<TableName> {
        self.tables.iter().flatten().map(|table| table.sql.name().clone()).collect()
    }

    /// Checks for triggers that were created on these tables. Depending on the job's settings, either drops them or fails.
    pub(crate) async fn check_triggers(&self, owner: &mut Owner) -> Result<(), Error> {
        triggers::check(owner, &self.names(), self.drops_triggers).await
    }

    pub(crate) fn get(&self, id: SchemaId) -> Result<&WritableTable, Error> {
        let table = self.tables.get(id.0 as usize).and_then(Option::as_ref);
        table.ok_or_else(|| unknown_table(id))
    }

    /// Switches this table's chunks to INSERT, after LOAD DATA did not store every row exactly.
    pub(crate) fn disable_load_data(&mut self, id: SchemaId) {
        if let Some(Some(table)) = self.tables.get_mut(id.0 as usize) {
            table.is_loadable = false;
        }
    }

    /// Returns how rows are checked and how conflicts are handled.
    pub(crate) fn policy(&self) -> ConflictPolicy {
        self.policy
    }

    /// Sets how rows are checked and how conflicts are handled from now on.
    pub fn set_policy(&mut self, policy: ConflictPolicy) {
        self.is_minimal_known &= self.policy == policy;
        // Minimal images that are already in transit cannot be compared.
        self.needs_full_images |= self.may_be_minimal && policy.check == RowCheck::Image;
        self.policy = policy;
    }

    /// Returns the statements for a group. A table with fewer than `rows_min` rows in the group is written as SQL.
    pub(crate) fn statements(
        &self,
        group: &Group,
        rows_min: usize,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, WriteHalt> {
        group_statements(&group.tables, |id| self.get(id), rows_min, limits, self.policy.check)
    }

    /// Folds some changes of one transaction, and returns their statements.
    pub(crate) fn batch_statements<'a>(
        &self,
        changes: impl Iterator<Item = &'a Change>,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, WriteHalt> {
        let mut effect = NetEffect::default();
        for change in changes {
            let pushed = effect.push(&self.folding, self.folding.canonicalize(change.clone()));
            pushed.map_err(|error| Error::bad_row(format!("table {}", change.table().0), error))?;
        }
        let group = Group {
            tables: effect.finish(),
            ..Group::default()
        };
        self.statements(&group, PREFER_SQL, limits)
    }

    pub(crate) fn folding(&self) -> &GroupTables {
        &self.folding
    }

    /// Folds some transactions of a group that had a conflict.
    pub(crate) fn fold(&self, parts: &[TxnPart]) -> Result<Group, Error> {
        let mut grouper = Grouper::new(ANY_SIZE);
        for (id, table) in self.folding.in_order() {
            grouper.set_table(id, table.schema.clone());
        }
        for part in parts {
            grouper
                .push(part.clone())
                .map_err(|error| Error::bad_row(format!("transaction {}", part.gtid), error))?;
        }
        Ok(grouper.take())
    }

    /// Determines which tables can be written with row events.
    ///
    /// # Errors
    /// The connection is gone.
    pub(crate) async fn find_row_event_tables(&mut self, owner: &mut Owner, session: &mut ApplySession) -> Result<(), Error> {
        if std::mem::take(&mut self.are_row_events_known) {
            self.is_minimal_known = false;
            return Ok(());
        }
        self.disable_row_events();
        if !session.accepts_row_events().await? {
            return Ok(());
        }
        let ids: Vec<SchemaId> = (0..).map(SchemaId).take(self.tables.len()).collect();
        for (number, some) in ids.chunks(TABLES_PER_BATCH).enumerate() {
            if number % CHUNKS_PER_HEARTBEAT == CHUNKS_PER_HEARTBEAT - 1 {
                owner.send_heartbeat();
            }
            self.enable_row_events(owner, some).await?;
        }
        Ok(())
    }

    async fn enable_row_events(&mut self, owner: &mut Owner, ids: &[SchemaId]) -> Result<(), Error> {
        let names: Vec<TableName> = ids
            .iter()
            .filter_map(|id| Some(self.get(*id).ok()?.sql.name().clone()))
            .collect();
        let definitions = inspect::known_definitions(&mut *owner.control().await?, &names).await?;
        let migrating = inspect::with_tool_triggers(&mut *owner.control().await?, &names.iter().collect::<Vec<_>>()).await?;
        for id in ids {
            if let Some(Some(table)) = self.tables.get_mut(id.0 as usize) {
                let found = definitions.get(table.sql.name()).map(Column::all).unwrap_or_default();
                let events = RowEvents::for_columns(&table.sql, &found);
                table.events = events.filter(|_| !migrating.contains(&table.sql.name())).map(Arc::new);
            }
        }
        Ok(())
    }

    pub(crate) fn has_row_events(&self) -> bool {
        self.tables.iter().flatten().any(|table| table.events.is_some())
    }

    /// Switches all tables from row events to SQL.
    pub(crate) fn disable_row_events(&mut self) {
        self.tables.iter_mut().flatten().for_each(|table| table.events = None);
        self.is_minimal_known = false;
    }

    /// Records that the server rejected row events but accepted the same rows as SQL.
    pub(crate) fn on_row_events_refused(&mut self, owner: &Owner) {
        if !self.tables.iter().flatten().any(WritableTable::prefers_row_events) {
            return;
        }
        warn!(job = %owner.job().name, "the target rejected row events but accepted the same rows as SQL; this stream now \
            prefers SQL");
        for events in self.tables.iter_mut().flatten().filter_map(|table| table.events.as_mut()) {
            *events = Arc::new(events.only_if_required());
        }
        self.is_minimal_known = false;
    }

    /// Returns the tables that need only minimal images, which consist of the key and the changed columns. Returns `None` if the
    /// source task already has the current list. The list is empty if the policy compares rows or overwrites conflicting rows,
    /// because both need full images.
    pub fn minimal_change(&mut self) -> Option<Vec<SchemaId>> {
        if std::mem::replace(&mut self.is_minimal_known, true) {
            return None;
        }
        let tables = self.minimal_tables();
        self.may_be_minimal |= !tables.is_empty();
        Some(tables)
    }

    fn minimal_tables(&self) -> Vec<SchemaId> {
        if self.needs_full_images || self.policy.check != RowCheck::Key || self.policy.on_conflict != OnConflict::Pause {
            return Vec::new();
        }
        let takes_images = |table: &WritableTable| {
            let events = table.events.as_ref();
            events.is_some_and(|events| events.accepts_images() && MinimalImages::new(&events.table().schema).is_some())
        };
        let tables = (0..).map(SchemaId).zip(&self.tables);
        tables
            .filter(|(_, table)| table.as_ref().is_some_and(takes_images))
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns whether minimal images must be resent as full images, because they conflict or the policy now compares rows.
    pub fn needs_full_images(&self) -> bool {
        self.needs_full_images
    }

    /// Requests full images if this conflicting group has partial ones, and returns whether it did. The request is made only
    /// once, because if the source server itself logs minimal images, asking again would not help.
    pub(crate) fn request_full_images(&mut self, group: &Group) -> bool {
        let mut changes = group.parts.iter().flat_map(|part| &part.changes);
        let is_asked = self.may_be_minimal && !self.needs_full_images;
        let is_wanted = is_asked && changes.any(|change| matches!(change, Change::Partial { .. }));
        self.needs_full_images |= is_wanted;
        is_wanted
    }
}

/// Returns the statements for effects that are written in one transaction. See `WritableTable::statements` for `rows_min`.
pub(crate) fn group_statements<'a>(
    effects: &[TableEffect],
    table: impl Fn(SchemaId) -> Result<&'a WritableTable, Error>,
    rows_min: usize,
    limits: StatementLimits,
    check: RowCheck,
) -> Result<Vec<CheckedStatement>, WriteHalt> {
    let Some(first) = effects.first() else { return Ok(Vec::new()) };
    let mut statements = Vec::new();
    for effect in table(first.table)?.cascade_keys.coalesce(effects) {
        let table = table(effect.table)?;
        statements.extend(table.boundary_checks(&effect)?);
        statements.extend(table.statements(&effect, rows_min, limits, check)?);
        if let Some(rebuild) = &table.rebuild {
            statements.extend(rebuild.effect(&effect, limits)?);
        }
    }
    Ok(statements)
}

/// Returns the condition for the rows of `target` that are outside the boundaries of all of the job's `tables`. A boundary that cannot
/// be evaluated, because its column is gone, counts as empty.
pub(crate) fn outside_rows(tables: &[SourceTable], target: &TableName) -> String {
    let shards = tables.iter().filter(|table| table.target_name() == target);
    let inside = shards.map(|shard| filter_sql(&shard.owned_part(shard.contract().widest_boundary().as_deref())));
    let inside = inside
        .map(|condition| condition.unwrap_or_else(|_| "FALSE".into()))
        .join(") OR (");
    format!("(({inside})) IS NOT TRUE")
}

pub(crate) fn unknown_table(id: SchemaId) -> Error {
    Error::bad_row(format!("table {}", id.0), "the stream has not announced this table")
}
