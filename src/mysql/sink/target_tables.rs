//! The job's tables in the target: how the rows of each are written, and how they are checked.
//!
//! `writer` keeps this, and rebuilds it after a takeover and after each schema change. Rows go as row events if the target's
//! table has the source's columns, else as SQL. That is checked once per stream: if somebody alters a target table in between,
//! events write to the wrong columns, as on MySQL's own replica. If the server refuses events whose rows fit as SQL, the rest of
//! the stream goes as SQL wherever that has the same result (`rows::row_events`).

use std::collections::HashSet;
use std::sync::Arc;

use tracing::warn;

use crate::core::apply::conflict::{ConflictPolicy, OnConflict, RowCheck};
use crate::core::apply::group::{Group, GroupLimits, GroupTables, Grouper};
use crate::core::apply::net_effect::{NetEffect, TableEffect};
use crate::core::row::change::{Change, Row};
use crate::core::row::minimal_image::MinimalImages;
use crate::core::scope::protected_schemas::ProtectedSchemas;
use crate::core::stream::item::TxnPart;
use crate::core::table::schema::{SchemaId, TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::sink::owner::Owner;
use crate::mysql::sink::rows::apply_session::ApplySession;
use crate::mysql::sink::rows::row_events::{RowEvents, is_row_event};
use crate::mysql::sink::rows::statement::{CheckedStatement, StatementLimits, TableSql};
use crate::mysql::sink::tables::triggers;
use crate::mysql::source::schema::inspect::{self, TABLES_AT_ONCE, UniqueIndexNames};

/// A table with fewer rows in a group goes as SQL, which can share a packet with the COMMIT. Row events cannot.
pub(crate) const GROUP_ROWS_MIN: usize = 16;
/// As a minimum of rows: only those changes go as row events for which SQL is no substitute.
pub(crate) const PREFER_SQL: usize = usize::MAX;

/// Questions about [`TABLES_AT_ONCE`] tables between two heartbeats.
const CHUNKS_PER_HEARTBEAT: usize = 5;

/// No limit: what is folded again is one transaction that fitted a group.
const ANY_SIZE: GroupLimits = GroupLimits {
    transactions: u64::MAX,
    bytes: u64::MAX,
};

#[derive(Clone, Debug)]
pub(crate) struct TargetTable {
    pub sql: Arc<TableSql>,
    /// `None` if rows of this table go as SQL.
    pub events: Option<Arc<RowEvents>>,
    /// The server took all rows of its chunks by LOAD DATA so far.
    pub is_loadable: bool,
}

impl TargetTable {
    /// The statements of one effect; fewer than `rows_min` rows go as SQL when their counts tell enough.
    pub(crate) fn statements(
        &self,
        effect: &TableEffect,
        rows_min: usize,
        limits: StatementLimits,
        check: RowCheck,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let Some(events) = &self.events else {
            return self.sql.effect(effect, limits, check);
        };
        let is_wanted = events.are_necessary() || (events.are_preferred() && self.gains_from_events(effect, rows_min)?);
        let folded = match is_wanted && (check == RowCheck::Key || effect.partials.is_empty()) {
            true => events.statements(effect, limits)?,
            false => None,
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
        if let Some(zone) = events.zone().filter(|_| statements.iter().any(is_row_event)) {
            statements.extend(zone.comparisons(&self.sql, effect, limits)?);
        }
        Ok(statements)
    }

    fn gains_from_events(&self, effect: &TableEffect, rows_min: usize) -> Result<bool, Error> {
        if rows_min == PREFER_SQL {
            return Ok(false);
        }
        let mut gains = effect.rows() + effect.in_order.len() >= rows_min || effect.is_uncountable;
        for (before, after) in &effect.updates {
            gains = gains || self.sql.may_look_unchanged(before, after)?;
        }
        Ok(gains)
    }

    /// The statements that insert rows of the copy.
    pub(crate) fn insert(&self, id: SchemaId, rows: &[Row], limits: StatementLimits) -> Result<Vec<CheckedStatement>, Error> {
        let effect = TableEffect {
            inserts: rows.to_vec(),
            ..TableEffect::new(id)
        };
        self.statements(&effect, PREFER_SQL, limits, RowCheck::Key)
    }

    pub(crate) fn needs_row_events(&self) -> bool {
        self.events.as_ref().is_some_and(|events| events.are_necessary())
    }
}

/// The tables by their number in the stream.
#[derive(Debug)]
pub struct TargetTables {
    tables: Vec<Option<TargetTable>>,
    /// The same tables, for folding again what did not fit.
    folding: GroupTables,
    policy: ConflictPolicy,
    protected: ProtectedSchemas,
    drops_triggers: bool,
    /// The source knows of which tables minimal images are enough.
    is_minimal_known: bool,
    /// Some of the images that are on their way may be minimal ones.
    may_be_minimal: bool,
    needs_whole_images: bool,
}

impl TargetTables {
    pub(crate) fn new(protected: ProtectedSchemas, drops_triggers: bool) -> Self {
        Self {
            tables: Vec::new(),
            folding: GroupTables::default(),
            policy: ConflictPolicy::default(),
            protected,
            drops_triggers,
            is_minimal_known: true,
            may_be_minimal: false,
            needs_whole_images: false,
        }
    }

    pub(crate) fn protected(&self) -> &ProtectedSchemas {
        &self.protected
    }

    /// Names the tables anew, by their definitions on the source.
    pub(crate) async fn name_all(&mut self, owner: &mut Owner, tables: &[TableSchema]) -> Result<(), Error> {
        self.tables.clear();
        self.folding.truncate(0);
        let names: Vec<TableName> = tables.iter().map(|table| table.on_target().name.clone()).collect();
        let unique = inspect::unique_index_names(owner.control(), &names).await?;
        for (id, table) in (0..).map(SchemaId).zip(tables) {
            self.take(id, table, &unique)?;
        }
        triggers::warn_if_hidden(owner, &self.names()).await?;
        self.check_triggers(owner).await
    }

    /// Names the tables with these indexes again, and those that share a table of the target with them.
    pub(crate) async fn refresh(
        &mut self,
        owner: &mut Owner,
        session: &mut ApplySession,
        tables: &[TableSchema],
        changed: &[usize],
    ) -> Result<(), Error> {
        self.is_minimal_known = false;
        self.tables.truncate(tables.len());
        self.folding.truncate(tables.len());
        let targets: HashSet<&TableName> = changed.iter().map(|at| tables[*at].target_name()).collect();
        let changed: Vec<(SchemaId, &TableSchema)> = (0..)
            .map(SchemaId)
            .zip(tables)
            .filter(|(_, table)| targets.contains(table.target_name()))
            .collect();
        for some in changed.chunks(TABLES_AT_ONCE) {
            let names: Vec<TableName> = some.iter().map(|(_, table)| table.on_target().name.clone()).collect();
            let unique = inspect::unique_index_names(owner.control(), &names).await?;
            for (id, table) in some {
                self.take(*id, table, &unique)?;
            }
            if session.takes_row_events().await? {
                let ids: Vec<SchemaId> = some.iter().map(|(id, _)| *id).collect();
                self.enable_row_events(owner, &ids).await?;
            }
            triggers::check(owner, &names, self.drops_triggers).await?;
        }
        Ok(())
    }

    /// Names a table for the groups that follow.
    pub(crate) async fn name(&mut self, owner: &mut Owner, id: SchemaId, table: &TableSchema) -> Result<(), Error> {
        let name = table.on_target().name.clone();
        let unique = inspect::unique_index_names(owner.control(), &[name]).await?;
        self.take(id, table, &unique)
    }

    /// `unique` has the unique keys of the target's table, whatever the source has.
    fn take(&mut self, id: SchemaId, table: &TableSchema, unique: &UniqueIndexNames) -> Result<(), Error> {
        let mut table = table.on_target().into_owned();
        self.protected.allow(&table.name).map_err(Error::unsuitable)?;
        let used = table.key.as_ref().map(|key| &key.index);
        table.has_secondary_unique |= unique.of(&table.name).any(|index| Some(index) != used);
        let at = id.0 as usize;
        if self.tables.len() <= at {
            self.tables.resize(at + 1, None);
        }
        self.folding.set(id, table);
        self.tables[at] = self.folding.get(id).cloned().map(|table| TargetTable {
            sql: Arc::new(TableSql::new(table)),
            events: None,
            is_loadable: true,
        });
        Ok(())
    }

    fn names(&self) -> Vec<TableName> {
        self.tables.iter().flatten().map(|table| table.sql.name().clone()).collect()
    }

    /// Drops triggers that somebody made on these tables, or fails because of them.
    pub(crate) async fn check_triggers(&self, owner: &mut Owner) -> Result<(), Error> {
        triggers::check(owner, &self.names(), self.drops_triggers).await
    }

    pub(crate) fn get(&self, id: SchemaId) -> Result<&TargetTable, Error> {
        let table = self.tables.get(id.0 as usize).and_then(Option::as_ref);
        table.ok_or_else(|| unknown_table(id))
    }

    /// LOAD DATA did not take all rows of this table as they are: its chunks go as INSERTs from now on.
    pub(crate) fn avoid_load(&mut self, id: SchemaId) {
        if let Some(Some(table)) = self.tables.get_mut(id.0 as usize) {
            table.is_loadable = false;
        }
    }

    /// How rows are checked, and what is done with those that do not fit.
    pub(crate) fn policy(&self) -> ConflictPolicy {
        self.policy
    }

    /// How rows are checked from now on, and what is done with those that do not fit.
    pub fn set_policy(&mut self, policy: ConflictPolicy) {
        self.is_minimal_known &= self.policy == policy;
        // Minimal images that are on their way cannot be compared.
        self.needs_whole_images |= self.may_be_minimal && policy.check == RowCheck::Image;
        self.policy = policy;
    }

    /// The statements of a group; of a table with fewer than `rows_min` rows in it as SQL.
    pub(crate) fn statements(
        &self,
        group: &Group,
        rows_min: usize,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut statements = Vec::new();
        for effect in &group.tables {
            let table = self.get(effect.table)?;
            statements.extend(table.statements(effect, rows_min, limits, self.policy.check)?);
        }
        Ok(statements)
    }

    /// Folds some changes of one transaction, and returns their statements.
    pub(crate) fn batch_statements<'a>(
        &self,
        changes: impl Iterator<Item = &'a Change>,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut effect = NetEffect::default();
        for change in changes {
            let pushed = effect.push(&self.folding, self.folding.as_one(change.clone()));
            pushed.map_err(|error| Error::bad_row(format!("table {}", change.table().0), error))?;
        }
        let group = Group {
            tables: effect.finish(),
            ..Group::default()
        };
        self.statements(&group, PREFER_SQL, limits)
    }

    /// Returns whether a cascade of this group cannot go as a row event.
    pub(crate) fn has_sql_cascade(&self, group: &Group) -> Result<bool, Error> {
        let changes = group.tables.iter().flat_map(|effect| &effect.in_order);
        for change in changes.filter(|change| matches!(change, Change::Cascade(_))) {
            match &self.get(change.table())?.events {
                Some(events) if events.can_express(change)? => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    pub(crate) fn folding(&self) -> &GroupTables {
        &self.folding
    }

    /// Folds one transaction of a group that did not fit.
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

    /// Several tables of the source go into one that this group writes: the source's numbers do not tell what depends on what.
    pub(crate) fn has_merged(&self, group: &Group) -> bool {
        let is_merged = |id| {
            let map = self.folding.get(id).and_then(|table| table.schema.map.as_ref());
            map.is_some_and(|map| map.merge)
        };
        group.tables.iter().any(|effect| is_merged(effect.table))
    }

    /// Finds out which tables take row events.
    ///
    /// # Errors
    /// The connection is gone.
    pub(crate) async fn find_row_event_tables(&mut self, owner: &mut Owner, session: &mut ApplySession) -> Result<(), Error> {
        self.give_up_row_events();
        if !session.takes_row_events().await? {
            return Ok(());
        }
        let ids: Vec<SchemaId> = (0..).map(SchemaId).take(self.tables.len()).collect();
        for (number, some) in ids.chunks(TABLES_AT_ONCE).enumerate() {
            if number % CHUNKS_PER_HEARTBEAT == CHUNKS_PER_HEARTBEAT - 1 {
                owner.send_heartbeat().await?;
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
        let columns = inspect::known_columns(owner.control(), &names).await?;
        for id in ids {
            if let Some(Some(table)) = self.tables.get_mut(id.0 as usize) {
                let found = columns.get(table.sql.name()).map_or(&[][..], Vec::as_slice);
                table.events = RowEvents::for_columns(&table.sql, found).map(Arc::new);
            }
        }
        Ok(())
    }

    pub(crate) fn has_row_events(&self) -> bool {
        self.tables.iter().flatten().any(|table| table.events.is_some())
    }

    /// All rows go as SQL from now on.
    pub(crate) fn give_up_row_events(&mut self) {
        self.tables.iter_mut().flatten().for_each(|table| table.events = None);
        self.is_minimal_known = false;
    }

    /// The server refused events whose rows fit as SQL.
    pub(crate) fn row_events_were_refused(&mut self, owner: &Owner) {
        let is_preferred = |table: &TargetTable| table.events.as_ref().is_some_and(|events| events.are_preferred());
        if !self.tables.iter().flatten().any(is_preferred) {
            return;
        }
        warn!(job = %owner.job().name, "the target refused row events whose rows fit as SQL: this stream now prefers SQL");
        for events in self.tables.iter_mut().flatten().filter_map(|table| table.events.as_mut()) {
            *events = Arc::new(events.only_where_necessary());
        }
        self.is_minimal_known = false;
    }

    /// The tables of which the key and the changed columns are enough; `None` if the source knows them already. There are none while rows are
    /// compared, or rows that do not fit are put in place: that takes whole rows.
    pub fn minimal_change(&mut self) -> Option<Vec<SchemaId>> {
        if std::mem::replace(&mut self.is_minimal_known, true) {
            return None;
        }
        let tables = self.minimal_tables();
        self.may_be_minimal |= !tables.is_empty();
        Some(tables)
    }

    fn minimal_tables(&self) -> Vec<SchemaId> {
        if self.needs_whole_images || self.policy.check != RowCheck::Key || self.policy.on_conflict != OnConflict::Pause {
            return Vec::new();
        }
        let takes_images = |table: &TargetTable| {
            let events = table.events.as_ref();
            events.is_some_and(|events| events.takes_images() && MinimalImages::of(&events.table().schema).is_some())
        };
        let tables = (0..).map(SchemaId).zip(&self.tables);
        tables
            .filter(|(_, table)| table.as_ref().is_some_and(takes_images))
            .map(|(id, _)| id)
            .collect()
    }

    /// Minimal images that came must come again as whole ones: they do not fit, or rows are to be compared from now on.
    pub fn needs_whole_images(&self) -> bool {
        self.needs_whole_images
    }

    /// Asks for whole images after this group did not fit. This happens only once, because the source itself may log minimal
    /// images.
    pub(crate) fn ask_for_whole_images(&mut self, group: &Group) -> bool {
        let mut changes = group.parts.iter().flat_map(|part| &part.changes);
        let is_asked = self.may_be_minimal && !self.needs_whole_images;
        let is_wanted = is_asked && changes.any(|change| matches!(change, Change::Partial { .. }));
        self.needs_whole_images |= is_wanted;
        is_wanted
    }
}

pub(crate) fn unknown_table(id: SchemaId) -> Error {
    Error::bad_row(format!("table {}", id.0), "expected a table named before, found none")
}
