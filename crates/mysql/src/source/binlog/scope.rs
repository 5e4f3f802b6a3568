//! The reader's view of a job's tables: those that it decodes, and those that the job selects but that do not exist yet.
//!
//! `stages::source_flow` builds it from the target's progress. `table_map` consults it for each table map, and the
//! assembler for each statement. Names are spelled as on the server, and the scope knows whether the server folds them to
//! lowercase (`lower_case_table_names`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::slice;
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use itertools::Itertools;
use peer_replication::ddl::online_change::has_gh_ost_comment;
use peer_replication::ddl::statement::{self, DdlStatement, TableBody};
use peer_replication::ddl::{DdlPosition, ReplicatedNames, TableImpact, TableRole, changes_rows, ddl_plan};
use peer_replication::scope::{SelectedTable, TableSelector, base_tables, is_working_table};
use peer_replication::stream::{Catalog, CopyRow, Ddl, DdlKind, DdlStep, TransactionId, TransactionSet};
use peer_schema::definition::{ColumnDefinition, DdlSession, ForeignKey};
use peer_schema::row::RowLayout;
use peer_schema::row::cascade::referenced;
use peer_schema::sql::name::TableName;
use peer_schema::sql::token::ParseMode;
use peer_schema::table::reshape::name_after;
use peer_schema::table::{Cascade, Column, ColumnKind, SchemaId, SourceTable, is_computable};

use crate::flavor::Flavor;
use crate::schema::cascades;
use crate::source::binlog::event::Query;
use crate::source::binlog::ghost_rows::{GHOST, GhostRows};
use crate::source::binlog::query_session::{self, updated_schemas};
use crate::source::working_tables::NamedTables;

/// The name of the columns that exist only in the binary log. No real column has an empty name.
pub(super) const HIDDEN_COLUMN: &str = "";

/// The tables that a reader decodes. Rows of all others are skipped.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    schemas: HashMap<String, HashMap<String, Arc<ScopeTable>>>,
    /// The tables that have a cascading foreign key.
    children: Vec<Arc<ScopeTable>>,
    /// What the job selects. `None` if only existing tables count.
    wanted: Option<TableSelector>,
    /// The names of the existing tables, plus the table names that the job lists explicitly.
    names_known: Vec<TableName>,
    names: ReplicatedNames,
    /// The server compares names case-insensitively.
    is_folding: bool,
    pub(super) flavor: Flavor,
    /// The server's global `explicit_defaults_for_timestamp`.
    has_explicit_timestamps: bool,
    has_unlogged_cascades: bool,
    /// Whether the sink is a database. A database computes generated columns itself, so row images may omit their values.
    pub(super) is_for_database: bool,
    catalog: Catalog,
    ghost_rows: GhostRows,
    logged_names: BTreeMap<TableName, LoggedNames>,
}

/// How the column names in a table map authenticate the definition of a table that is sent only in part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoggedNames {
    /// They must match if the server logs them.
    Compared,
    Required,
}

#[derive(Debug)]
pub(crate) struct ScopeTable {
    pub id: SchemaId,
    pub schema: SourceTable,
    pub layout: RowLayout,
    /// What each column becomes when an INSERT leaves it out.
    pub left_out: Vec<OmittedValue>,
    /// The transactions that had been executed when the table's definition was read. Their changes to this table are ignored.
    pub since: TransactionSet,
    /// The columns that cascading foreign keys of other tables reference; `None` if there are no such keys.
    pub referenced: Option<BTreeSet<usize>>,
    /// How many of the last columns of `schema` exist only in the binary log.
    pub hidden_columns: usize,
    /// Columns that are set to NULL if the row image omits them. Their values are either never read, or are computed later
    /// (`generated_values`).
    pub optional: Vec<usize>,
}

/// The value of a column that both an INSERT and its row image omit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OmittedValue {
    Null,
    Value(Vec<u8>),
    Unknown,
}

impl ScopeTable {
    pub(crate) fn new(id: SchemaId, schema: SourceTable, since: TransactionSet) -> Self {
        let layout = RowLayout::new(&schema);
        let left_out = |(at, column): (usize, &Column)| match schema.defaults.as_ref().map(|defaults| defaults.get(&at)) {
            Some(Some(hex)) => HEXLOWER_PERMISSIVE
                .decode(hex.as_bytes())
                .map_or(OmittedValue::Unknown, OmittedValue::Value),
            Some(None) if column.is_nullable || column.is_generated => OmittedValue::Null,
            Some(None) | None => OmittedValue::Unknown,
        };
        Self {
            id,
            layout,
            left_out: schema.columns.iter().enumerate().map(left_out).collect(),
            schema,
            since,
            referenced: None,
            hidden_columns: 0,
            optional: Vec::new(),
        }
    }

    /// Returns the table's layout for row images that end with `hidden_columns` hidden BIGINT columns. An image may omit the
    /// hidden columns and any column for which `is_optional` returns true.
    fn as_logged(&self, hidden_columns: usize, is_optional: impl Fn(usize) -> bool) -> Self {
        let mut schema = self.schema.clone();
        let kind = ColumnKind::Int {
            bytes: 8,
            unsigned: true,
        };
        let visible = schema.columns.len();
        schema
            .columns
            .extend(std::iter::repeat_n(Column::new(HIDDEN_COLUMN, kind), hidden_columns));
        let optional: Vec<_> = (0..schema.columns.len())
            .filter(|at| *at >= visible || is_optional(*at))
            .collect();
        let mut table = Self::new(self.id, schema, self.since.clone());
        // Generated columns that are not optional are needed, so a missing value must be an error instead of becoming NULL.
        for (left_out, column) in table.left_out.iter_mut().zip(&table.schema.columns) {
            if column.is_generated {
                *left_out = OmittedValue::Unknown;
            }
        }
        Self {
            referenced: self.referenced.clone(),
            hidden_columns,
            optional,
            ..table
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StatementEffect {
    Elsewhere,
    /// The statement affects no replicated table, but row events follow in the same transaction.
    ElsewhereWithRows,
    /// The statement changes replicated tables, and the target must apply these steps.
    Steps(DdlKind, Vec<DdlStep>),
    /// The statement may affect a replicated table, but cannot be applied.
    Refused(TableImpact),
}

impl Scope {
    pub fn new(tables: Vec<(SchemaId, SourceTable)>) -> Self {
        Self::of(tables, &[], None)
    }

    /// Builds the scope from these tables and the job's table selection `wanted`. `copy` identifies the tables whose definitions
    /// were read after the job began.
    pub(crate) fn of(tables: Vec<(SchemaId, SourceTable)>, copy: &[CopyRow], wanted: Option<TableSelector>) -> Self {
        Self::default().next(
            tables.iter().map(|(id, schema)| (*id, schema)),
            copy,
            wanted,
            Catalog::default(),
        )
    }

    /// Returns the scope after a schema change. The new scope shares the unchanged tables with `self`.
    pub(crate) fn next<'a>(
        &self,
        tables: impl Iterator<Item = (SchemaId, &'a SourceTable)> + Clone,
        copy: &[CopyRow],
        wanted: Option<TableSelector>,
        catalog: Catalog,
    ) -> Self {
        let mut children: HashMap<&TableName, Vec<&SourceTable>> = HashMap::new();
        for (_, child) in tables.clone() {
            for cascade in &child.cascades {
                children.entry(&cascade.parent).or_default().push(child);
            }
        }
        let since: HashMap<&TableName, &TransactionSet> = copy.iter().map(|row| (&row.table, &row.since)).collect();
        let mut names_known = wanted.as_ref().map(|wanted| wanted.exact.clone()).unwrap_or_default();
        let mut schemas: HashMap<String, HashMap<String, Arc<ScopeTable>>> = HashMap::new();
        for (id, schema) in tables {
            let name = schema.name.clone();
            let since = since.get(&name).copied().cloned().unwrap_or_default();
            let referenced = referenced(schema, children.get(&name).into_iter().flatten().map(|child| &*child.schema));
            let is_same = |old: &&Arc<ScopeTable>| {
                old.id == id && old.since == since && old.referenced == referenced && old.schema == *schema
            };
            let unchanged = self.known(&name).filter(is_same).cloned();
            let table = unchanged.unwrap_or_else(|| {
                Arc::new(ScopeTable {
                    referenced,
                    ..ScopeTable::new(id, schema.clone(), since)
                })
            });
            names_known.push(name.clone());
            schemas.entry(name.schema).or_default().insert(name.table, table);
        }
        let is_child = |table: &&Arc<ScopeTable>| table.schema.definition.cascading_keys().next().is_some();
        Self {
            names: ReplicatedNames::new(&names_known),
            children: schemas.values().flat_map(HashMap::values).filter(is_child).cloned().collect(),
            schemas,
            wanted,
            names_known,
            catalog,
            ghost_rows: self.ghost_rows.clone(),
            ..Self::default()
        }
    }

    /// Configures the scope for a server's flavor, `lower_case_table_names` and `explicit_defaults_for_timestamp`.
    #[must_use]
    pub(crate) fn on_server(self, flavor: Flavor, is_folding: bool, has_explicit_timestamps: bool) -> Self {
        Self {
            is_folding,
            flavor,
            has_explicit_timestamps,
            ..self
        }
    }

    #[must_use]
    pub(crate) fn with_logged_names(self, logged_names: BTreeMap<TableName, LoggedNames>) -> Self {
        Self { logged_names, ..self }
    }

    pub(super) fn logged_names(&self, table: &TableName) -> Option<LoggedNames> {
        self.logged_names.get(table).copied()
    }

    /// Sets whether the sink is a database.
    #[must_use]
    pub(crate) fn for_database(self, is_for_database: bool) -> Self {
        Self { is_for_database, ..self }
    }

    /// Returns the table's layout in the row images that follow a table map with the given number of columns.
    pub(super) fn as_logged(&self, table: &Arc<ScopeTable>, logged_columns: usize) -> Arc<ScopeTable> {
        let schema = &table.schema;
        let hidden = Some(logged_columns.saturating_sub(schema.columns.len()));
        let hidden = hidden
            .filter(|hidden| *hidden <= self.flavor.hidden_columns_max(schema))
            .unwrap_or(0);
        let may_omit = self.flavor.may_omit_generated() && schema.columns.iter().any(|column| column.is_generated);
        if hidden == 0 && !may_omit {
            return Arc::clone(table);
        }
        // A stored generated column that depends on the time zone cannot be omitted. The target needs its value to find the time
        // zone in which it was computed.
        let has_zoned = schema.definition.zoned_columns().any(ColumnDefinition::is_stored);
        let is_read = |at: usize| {
            let is_filtered = schema.map.as_ref().is_some_and(|map| map.filter.is_some());
            let is_referenced = table.referenced.as_ref().is_some_and(|columns| columns.contains(&at));
            is_filtered
                || schema.is_plain(&schema.columns[at].name) && (is_referenced || !is_computable(schema, at))
                || schema.key.as_ref().is_some_and(|key| key.columns.contains(&at))
        };
        let is_dispensable = |at: usize| {
            if self.is_for_database {
                !has_zoned
            } else {
                is_computable(schema, at) || schema.omitted_columns().contains(&schema.columns[at].name)
            }
        };
        let is_optional = |at: usize| may_omit && schema.columns[at].is_generated && is_dispensable(at) && !is_read(at);
        Arc::new(table.as_logged(hidden, is_optional))
    }

    /// The session of a statement that was logged at `seconds`.
    pub(super) fn session_of(&self, query: &Query<'_>, seconds: u32) -> DdlSession {
        let mut session = query_session::read(query.status, &query.schema, seconds);
        self.flavor
            .complete_session(&mut session, query_session::flags(query.status), self.has_explicit_timestamps);
        session
    }

    #[must_use]
    pub(crate) fn with_unlogged_cascades(self, has_unlogged_cascades: bool) -> Self {
        Self {
            has_unlogged_cascades,
            ..self
        }
    }

    /// Adds context from the scope to a schema change, such as the row count of a ghost table.
    pub(crate) fn annotate(&self, ddl: &mut Ddl) {
        ddl.ghost_rows = self.ghost_rows.follow(ddl, &self.catalog);
        ddl.has_unlogged_cascades = self.has_unlogged_cascades;
        ddl.schema_collation = ddl
            .defined_table()
            .and_then(|table| self.catalog.collation(&table.schema))
            .map(str::to_owned);
    }

    /// Returns a statement as the server executed it, including the versioned comments that apply to its version.
    pub(crate) fn executed<'a>(&self, text: &'a [u8], reading: ParseMode) -> Cow<'a, [u8]> {
        match std::str::from_utf8(text) {
            Ok(text) if text.contains("/*!") || text.contains("/*M!") => {
                Cow::Owned(self.flavor.executed_text(text, reading).into_bytes())
            }
            _ => Cow::Borrowed(text),
        }
    }

    pub(crate) fn find(&self, schema: &[u8], table: &[u8]) -> Option<&Arc<ScopeTable>> {
        // Names in table maps are UTF-8, so a name that is not valid UTF-8 cannot be in scope.
        let schema = std::str::from_utf8(schema).ok()?;
        self.schemas.get(schema)?.get(std::str::from_utf8(table).ok()?)
    }

    /// Returns the foreign keys through which an unlogged cascade from `table` may reach the job's tables without being repeated
    /// on the target. `covered` is the transaction, if its changes to `table` are ignored because the copy includes them.
    ///
    /// A server that logs its own cascades still omits those of the row events that it applies as a replica.
    /// The job was not checked for that case. On any other server it was, but a parent can still be missing from the job, for
    /// example because its `CREATE TABLE` was skipped.
    pub(super) fn lost_cascades(&self, table: &TableName, covered: Option<&TransactionId>) -> Vec<(TableName, ForeignKey)> {
        let parent = self.known(table);
        if self.has_unlogged_cascades && (parent.is_some() || self.catalog.is_vanished(table)) {
            return Vec::new();
        }
        let is_lost = |child: &SourceTable, key: &ForeignKey| match parent {
            Some(parent) => {
                let is_repeated = |cascade: &Cascade| {
                    cascade.constraint == key.name
                        && cascades::unsupported_reason(child, cascade, slice::from_ref(&parent.schema), |_| true).is_none()
                };
                key.parent == *table && !(covered.is_none() && child.cascades.iter().any(is_repeated))
            }
            None if self.has_unlogged_cascades => key.parent == *table && child.has_unlogged_cascades(),
            // The foreign keys of tables outside the job are unknown, so a cascade may pass from one such table to another.
            None => key.parent.schema == table.schema && self.known(&key.parent).is_none(),
        };
        let mut lost = Vec::new();
        let is_covered = |child: &&Arc<ScopeTable>| covered.is_some_and(|gtid| child.since.contains(gtid));
        for child in self
            .children
            .iter()
            .filter(|child| !is_covered(child))
            .map(|child| &child.schema)
        {
            let keys = child.definition.cascading_keys().filter(|key| is_lost(child, key));
            lost.extend(keys.map(|key| (child.name.clone(), key.clone())));
        }
        lost
    }

    /// Whether row changes of a table may matter to the job, as its own rows or through a cascade.
    pub(super) fn is_affected_by(&self, table: &TableName) -> bool {
        self.known(table).is_some() || self.catalog.ghost(table).is_some() || !self.lost_cascades(table, None).is_empty()
    }

    /// Returns the ghost table with this name, if any. Its rows are counted but not replicated.
    pub(crate) fn find_ghost(&self, schema: &[u8], table: &[u8]) -> Option<ScopeTable> {
        let mut ghosts = self.catalog.ghosts().iter().map(|ghost| &ghost.definition);
        let ghost = ghosts.find(|ghost| ghost.name.schema.as_bytes() == schema && ghost.name.table.as_bytes() == table)?;
        Some(ScopeTable::new(GHOST, ghost.clone(), TransactionSet::default()))
    }

    pub(super) fn is_folding(&self) -> bool {
        self.is_folding
    }

    pub(super) fn ghost_rows(&self) -> &GhostRows {
        &self.ghost_rows
    }

    /// Classifies a statement as a table definition change, a statement-format row change, or something else. `status` holds the
    /// event's status variables.
    pub(crate) fn classify(&self, text: &[u8], status: &[u8], session: &DdlSession, gtid: &TransactionId) -> StatementEffect {
        let Some(mut statement) = statement::read(text, session) else {
            if changes_rows(text) {
                return match self.names.touched_by_rows(updated_schemas(status).as_deref()) {
                    TableImpact::No => StatementEffect::Elsewhere,
                    touch => StatementEffect::Refused(touch),
                };
            }
            return match self.names.touched_by(text, &session.default_schema) {
                TableImpact::No => StatementEffect::Elsewhere,
                touch => StatementEffect::Refused(touch),
            };
        };
        let has_rows = matches!(
            statement,
            DdlStatement::CreateTable {
                body: TableBody::ColumnsAndRows,
                ..
            }
        );
        for name in statement.tables_mut() {
            *name = self.canonical_name(name.clone());
        }
        if let Some(schema) = statement.database_mut() {
            *schema = self.canonical_schema(schema);
        }
        let kind = statement.kind();
        // With `--force-table-names`, the names of gh-ost's tables do not tell their base table.
        let is_by_tool = has_gh_ost_comment(text);
        let base_exists = |base: &TableName| is_by_tool || self.exists(base) && !statement.vacates(base);
        let position = DdlPosition {
            text,
            session,
            catalog: &self.catalog,
            role: &|name| self.role(name, gtid, base_exists),
            is_parent: &|name| {
                self.tables()
                    .any(|table| table.schema.definition.foreign_keys.iter().any(|key| key.parent == *name))
            },
            tables_in: &|schema| self.tables_in(schema),
        };
        let steps = self.applicable_steps(ddl_plan::steps(statement.clone(), &position));
        let kind = match (kind, &steps[..]) {
            // MariaDB's CREATE OR REPLACE TABLE drops the table that has the name.
            (DdlKind::CreateTable, [DdlStep::Replace { table, .. }]) if self.known(table).is_some() => DdlKind::DropTable,
            _ => self.kind_of_swap(&steps).unwrap_or(kind),
        };
        match (steps.is_empty(), has_rows) {
            (false, _) => StatementEffect::Steps(kind, steps),
            (true, true) => StatementEffect::ElsewhereWithRows,
            (true, false) => StatementEffect::Elsewhere,
        }
    }

    /// Returns the new names in a statement that only a pattern matches, and that it may not select because they are those of working
    /// tables. `None` if there is none, or if gh-ost has sent the statement.
    pub(super) fn unselected_working_names(
        &self,
        text: &[u8],
        session: &DdlSession,
        gtid: &TransactionId,
    ) -> Option<NamedTables> {
        let wanted = self.wanted.as_ref().filter(|_| !has_gh_ost_comment(text))?;
        let created = match statement::read(text, session)? {
            DdlStatement::CreateTable { table, .. } => vec![table],
            DdlStatement::AlterTable { renamed, .. } => Vec::from_iter(renamed),
            DdlStatement::RenameTable(pairs) => pairs.into_iter().map(|(_, to)| to).collect(),
            _ => return None,
        };
        let named = created.into_iter().map(|name| self.canonical_name(name));
        // A tool may have shortened a name that tells no base table.
        let is_unselected = |name: &TableName| {
            wanted.matches_working_name(name) && wanted.choice(name).is_none() && !base_tables(name).is_empty()
        };
        let names: Vec<TableName> = named.filter(is_unselected).collect();
        (!names.is_empty()).then(|| NamedTables {
            wanted: wanted.clone(),
            names,
            gtid: gtid.clone(),
        })
    }

    fn canonical_schema(&self, schema: &str) -> String {
        if !self.is_folding {
            return schema.to_owned();
        }
        let folded = schema.to_lowercase();
        self.schemas
            .keys()
            .find(|known| known.to_lowercase() == folded)
            .cloned()
            .unwrap_or(folded)
    }

    fn tables_in(&self, schema: &str) -> Option<Vec<TableName>> {
        let Some(tables) = self.schemas.get(schema) else {
            return self.wanted.as_ref()?.has_schema(schema).then(Vec::new);
        };
        Some(tables.values().map(|table| table.schema.name.clone()).sorted().collect())
    }

    /// Returns the kind of change for a table swap by an online schema change tool, which `on_ddl` treats as an `ALTER
    /// TABLE`.
    fn kind_of_swap(&self, steps: &[DdlStep]) -> Option<DdlKind> {
        let DdlStep::Swap { table, ghost } = steps.last()? else {
            return None;
        };
        let new = &self.catalog.ghost(ghost)?.definition.columns;
        let keeps_columns = self
            .known(table)?
            .schema
            .columns
            .iter()
            .all(|old| new.iter().any(|new| new.name == old.name));
        Some(if keeps_columns {
            DdlKind::AlterTable
        } else {
            DdlKind::DropColumn
        })
    }

    fn known(&self, name: &TableName) -> Option<&Arc<ScopeTable>> {
        self.schemas.get(&name.schema)?.get(&name.table)
    }

    /// Whether a table that the job selects exists on the source at this position.
    fn exists(&self, name: &TableName) -> bool {
        self.known(name).is_some() || self.catalog.is_skipped(name)
    }

    /// Whether a new table with this name would join the job.
    pub(super) fn selects(&self, name: &TableName) -> bool {
        self.selects_if(name, |base| self.exists(base))
    }

    fn selects_if(&self, name: &TableName, base_exists: impl Fn(&TableName) -> bool) -> bool {
        self.choice(name)
            .is_some_and(|chosen| !chosen.may_be_working_table() || !is_working_table(name, base_exists))
    }

    fn choice(&self, name: &TableName) -> Option<SelectedTable> {
        self.wanted.as_ref()?.choice(name)
    }

    /// Returns the steps in a form that can be applied. If a renamed table now matches a rule that selects different rows, the
    /// table is copied again.
    fn applicable_steps(&self, steps: Vec<DdlStep>) -> Vec<DdlStep> {
        let way = |name: &TableName| self.choice(name).map(|chosen| chosen.mapping());
        let Some(DdlStep::Rename { pairs, moved }) = steps.iter().find(|step| matches!(step, DdlStep::Rename { .. })) else {
            return steps;
        };
        if moved
            .iter()
            .all(|(from, to)| to.as_ref().is_none_or(|to| way(from) == way(to)))
        {
            return steps;
        }
        let (staying, leaving): (Vec<_>, Vec<_>) = moved.iter().cloned().partition(|(_, to)| to.is_some());
        let mut possible = Vec::new();
        if !leaving.is_empty() {
            possible.push(DdlStep::Rename {
                pairs: leaving
                    .iter()
                    .map(|(from, _)| (from.clone(), name_after(from, pairs)))
                    .collect(),
                moved: leaving,
            });
        }
        possible.extend(staying.iter().map(|(from, _)| DdlStep::Drop { table: from.clone() }));
        let comes = |to: TableName| DdlStep::Replace { table: to, by: None };
        let mut renamed: Vec<_> = staying.into_iter().filter_map(|(from, to)| Some((from, to?))).collect();
        possible.extend(renamed.iter().map(|(_, to)| comes(to.clone())));
        // Dropping a parent does not take the keys of its children along, as renaming it would.
        let is_parent = |name: &TableName| self.tables().any(|child| child.schema.definition.parents().contains(&name));
        renamed.retain(|(from, to)| from != to && is_parent(from));
        if !renamed.is_empty() {
            possible.push(DdlStep::Repoint { pairs: renamed });
        }
        possible.extend(
            steps
                .iter()
                .filter(|step| !matches!(step, DdlStep::Rename { .. } | DdlStep::Execute { .. }))
                .cloned(),
        );
        possible
    }

    pub(crate) fn tables(&self) -> impl Iterator<Item = &Arc<ScopeTable>> {
        self.schemas.values().flat_map(HashMap::values)
    }

    /// Returns the tables whose definitions were read after this transaction, so that the transaction must not be applied to
    /// them.
    pub(crate) fn covered(&self, gtid: &TransactionId) -> Vec<SchemaId> {
        let tables = self.tables().filter(|table| table.since.contains(gtid));
        tables.map(|table| table.id).collect()
    }

    fn role(&self, name: &TableName, gtid: &TransactionId, base_exists: impl Fn(&TableName) -> bool) -> TableRole {
        match self.known(name) {
            Some(table) if table.since.contains(gtid) => TableRole::Covered,
            Some(_) => TableRole::Known,
            None if self.selects_if(name, base_exists) => TableRole::Missing,
            None => TableRole::Outside,
        }
    }

    /// The name as the server and the job spell it.
    pub(crate) fn canonical_name(&self, name: TableName) -> TableName {
        if !self.is_folding {
            return name;
        }
        let folded = name.folded();
        let known = self.names_known.iter().find(|known| known.folded() == folded);
        known.cloned().unwrap_or(folded)
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::ColumnKind;

    use super::*;

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    /// Returns a scope in which `s.t` exists and was inspected after transaction 5, and `s.m` is selected but does not exist.
    fn scope() -> Scope {
        let table = SourceTable::from(table_of(vec![ColumnKind::Year], 1));
        let row = CopyRow {
            since: TransactionSet::parse("11111111-1111-1111-1111-111111111111:1-5").unwrap(),
            ..CopyRow::started(name("t"), None)
        };
        let wanted = TableSelector {
            exact: vec![name("t"), name("m")],
            ..TableSelector::default()
        };
        Scope::of(vec![(SchemaId(0), table)], &[row], Some(wanted))
    }

    fn statement_effect(scope: &Scope, text: &str, number: u64) -> StatementEffect {
        let gtid = format!("11111111-1111-1111-1111-111111111111:{number}").parse().unwrap();
        let session = DdlSession {
            default_schema: "s".into(),
            ..DdlSession::default()
        };
        scope.classify(text.as_bytes(), &[], &session, &gtid)
    }

    #[test]
    fn ddl_older_than_definition_is_ignored() {
        let execute = StatementEffect::Steps(DdlKind::AlterTable, vec![DdlStep::Execute { table: name("t") }]);
        assert_eq!(
            statement_effect(&scope(), "ALTER TABLE t ADD c INT", 5),
            StatementEffect::Elsewhere
        );
        assert_eq!(statement_effect(&scope(), "ALTER TABLE t ADD c INT", 6), execute);
    }

    #[test]
    fn newly_created_table_is_inspected() {
        let replace = StatementEffect::Steps(
            DdlKind::CreateTable,
            vec![DdlStep::Replace {
                table: name("m"),
                by: None,
            }],
        );
        assert_eq!(statement_effect(&scope(), "CREATE TABLE m LIKE x", 9), replace);
        let made = statement_effect(&scope(), "CREATE TABLE `x` (a INT) START TRANSACTION", 9);
        assert_eq!(made, StatementEffect::ElsewhereWithRows);
    }

    #[test]
    fn schema_defaults_matter_only_for_job_schemas() {
        let schema = StatementEffect::Steps(
            DdlKind::AlterTable,
            vec![DdlStep::AlterSchema {
                schema: "s".into(),
                collation: "latin1_swedish_ci".into(),
            }],
        );
        assert_eq!(statement_effect(&scope(), "ALTER DATABASE CHARACTER SET latin1", 9), schema);
        assert_eq!(statement_effect(&scope(), "CREATE DATABASE x", 9), StatementEffect::Elsewhere);
    }

    #[test]
    fn case_folding_follows_server() {
        let dropped = "DROP TABLE S.T";
        assert_eq!(statement_effect(&scope(), dropped, 9), StatementEffect::Elsewhere);
        let steps = |kind| StatementEffect::Steps(kind, vec![DdlStep::Drop { table: name("t") }]);
        assert_eq!(
            statement_effect(&scope().on_server(Flavor::default(), true, true), dropped, 9),
            steps(DdlKind::DropTable)
        );
        let all = statement_effect(&scope().on_server(Flavor::default(), true, true), "DROP DATABASE S", 9);
        assert!(
            matches!(all, StatementEffect::Steps(DdlKind::DropDatabase, steps) if steps[0] == DdlStep::Drop { table: name("t") })
        );
        assert_eq!(statement_effect(&scope(), "DROP DATABASE S", 9), StatementEffect::Elsewhere);
    }

    #[test]
    fn column_name_is_not_mistaken_for_table() {
        assert_eq!(
            statement_effect(&scope(), "ALTER TABLE x ADD COLUMN t INT", 9),
            StatementEffect::Elsewhere
        );
    }
}
