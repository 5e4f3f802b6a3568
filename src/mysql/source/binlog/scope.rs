//! The tables of a job as its reader sees them: those it decodes, and those that the job wants although they are not there yet.
//!
//! Made by `mysql::stages::source_flow` from the target's progress. `table_map` asks it about each table map, the assembler about each statement. Names are
//! in the server's own spelling; whether the server folds them to lower case (`lower_case_table_names`) is known here too.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;

use crate::core::ddl::ddl_plan::{self, DdlPosition, TableRole};
use crate::core::ddl::rewrite::{self, IgnoredKeys};
use crate::core::ddl::scope::{ReplicatedNames, Touch, changes_rows};
use crate::core::ddl::statement::{self, DdlStatement, TableBody};
use crate::core::row::cascade::referenced;
use crate::core::row::layout::RowLayout;
use crate::core::scope::selection::Chosen;
use crate::core::scope::wanted::Wanted;
use crate::core::sql::token::Reading;
use crate::core::sql::versioned_comment;
use crate::core::stream::catalog::Catalog;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::progress::CopyRow;
use crate::core::stream::schema_change::{Ddl, DdlKind, DdlSession, DdlStep};
use crate::core::table::foreign_key;
use crate::core::table::reshape::name_after;
use crate::core::table::schema::{Column, SchemaId, TableName, TableSchema};
use crate::mysql::source::binlog::ghost_rows::{GHOST, GhostRows};
use crate::mysql::source::binlog::query_session::updated_schemas;

/// The tables that a reader decodes. Rows of all others are skipped.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    schemas: HashMap<String, HashMap<String, Arc<ScopeTable>>>,
    /// What the job selects. `None` if only the tables that are there count.
    wanted: Option<Wanted>,
    /// The names of the tables that are there, and of those that the job names one by one.
    names_known: Vec<TableName>,
    names: ReplicatedNames,
    /// The server takes names in any case.
    is_folding: bool,
    /// The server's version as a number; 0 if it is not known.
    version: u32,
    has_unlogged_cascades: bool,
    catalog: Catalog,
    ghost_rows: GhostRows,
}

#[derive(Debug)]
pub(crate) struct ScopeTable {
    pub id: SchemaId,
    pub schema: TableSchema,
    pub layout: RowLayout,
    /// What each column becomes when an INSERT leaves it out.
    pub left_out: Vec<LeftOut>,
    /// The table was inspected after these transactions: what they did to it is ignored.
    pub since: GtidSet,
    /// Columns by which the engine cascades to other tables. `None` if it does not.
    pub referenced: Option<BTreeSet<usize>>,
}

/// What a column becomes that an INSERT leaves out, when the image leaves it out too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeftOut {
    Null,
    Value(Vec<u8>),
    Unknown,
}

impl ScopeTable {
    pub(crate) fn new(id: SchemaId, schema: TableSchema, since: GtidSet) -> Self {
        let layout = RowLayout::new(&schema);
        let left_out = |(at, column): (usize, &Column)| match schema.defaults.as_ref().map(|defaults| defaults.get(&at)) {
            Some(Some(hex)) => HEXLOWER_PERMISSIVE
                .decode(hex.as_bytes())
                .map_or(LeftOut::Unknown, LeftOut::Value),
            Some(None) if column.is_nullable || column.is_generated => LeftOut::Null,
            Some(None) | None => LeftOut::Unknown,
        };
        Self {
            id,
            layout,
            left_out: schema.columns.iter().enumerate().map(left_out).collect(),
            schema,
            since,
            referenced: None,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    Elsewhere,
    /// Nothing, but rows follow in its transaction.
    ElsewhereWithRows,
    /// It changes tables of the job: the target must take these steps.
    Steps(DdlKind, Vec<DdlStep>),
    /// It may concern a replicated table and cannot be carried out.
    Refused(Touch),
}

impl Scope {
    pub fn new(tables: Vec<(SchemaId, TableSchema)>) -> Self {
        Self::of(tables, &[], None)
    }

    /// The scope of these tables in a job that selects `wanted`. `copy` tells which of them were inspected after the job began.
    pub fn of(tables: Vec<(SchemaId, TableSchema)>, copy: &[CopyRow], wanted: Option<Wanted>) -> Self {
        Self::default().next(
            tables.iter().map(|(id, schema)| (*id, schema)),
            copy,
            wanted,
            Catalog::default(),
        )
    }

    /// Returns the scope after a schema change. It shares the unchanged tables with this one.
    pub(crate) fn next<'a>(
        &self,
        tables: impl Iterator<Item = (SchemaId, &'a TableSchema)> + Clone,
        copy: &[CopyRow],
        wanted: Option<Wanted>,
        catalog: Catalog,
    ) -> Self {
        let mut children: HashMap<&TableName, Vec<&TableSchema>> = HashMap::new();
        for (_, child) in tables.clone() {
            for cascade in &child.cascades {
                children.entry(&cascade.parent).or_default().push(child);
            }
        }
        let since: HashMap<&TableName, &GtidSet> = copy.iter().map(|row| (&row.table, &row.since)).collect();
        let mut names_known = wanted.as_ref().map(|wanted| wanted.exact.clone()).unwrap_or_default();
        let mut schemas: HashMap<String, HashMap<String, Arc<ScopeTable>>> = HashMap::new();
        for (id, schema) in tables {
            let name = schema.name.clone();
            let since = since.get(&name).copied().cloned().unwrap_or_default();
            let referenced = referenced(schema, children.get(&name).into_iter().flatten().copied());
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
        Self {
            names: ReplicatedNames::new(&names_known),
            schemas,
            wanted,
            names_known,
            catalog,
            ghost_rows: self.ghost_rows.clone(),
            ..Self::default()
        }
    }

    /// The same tables on a server that folds names to lower case, or does not, and has this version.
    #[must_use]
    pub fn on_server(self, is_folding: bool, version: u32) -> Self {
        Self {
            is_folding,
            version,
            ..self
        }
    }

    #[must_use]
    pub(crate) fn with_unlogged_cascades(self, has_unlogged_cascades: bool) -> Self {
        Self {
            has_unlogged_cascades,
            ..self
        }
    }

    /// Adds to a schema change what the scope knows about its surroundings.
    pub(crate) fn annotate(&self, ddl: &mut Ddl) {
        ddl.ghost_rows = self.ghost_rows.follow(ddl, &self.catalog);
        ddl.has_unlogged_cascades = self.has_unlogged_cascades;
        ddl.schema_collation = ddl
            .defined_table()
            .and_then(|table| self.catalog.collation(&table.schema))
            .map(str::to_owned);
    }

    /// A statement as the server executed it: comments for its version are part of it.
    pub(crate) fn executed<'a>(&self, text: &'a [u8], reading: Reading) -> Cow<'a, [u8]> {
        match std::str::from_utf8(text) {
            Ok(text) if text.contains("/*!") => {
                Cow::Owned(versioned_comment::executed_by(text, reading.escapes(), self.version).into_bytes())
            }
            _ => Cow::Borrowed(text),
        }
    }

    /// Servers before 9.0 ignore `REFERENCES` in a column definition.
    pub(crate) fn without_inline_keys(&self, text: &[u8], reading: Reading) -> Vec<u8> {
        match self.version {
            ..90_000 => rewrite::without_ignored_keys(text, reading, IgnoredKeys::Inline),
            _ => text.to_vec(),
        }
    }

    pub(crate) fn find(&self, schema: &[u8], table: &[u8]) -> Option<&Arc<ScopeTable>> {
        // Names in table maps are UTF-8; one that is not cannot be in scope.
        let schema = std::str::from_utf8(schema).ok()?;
        self.schemas.get(schema)?.get(std::str::from_utf8(table).ok()?)
    }

    /// Returns a ghost table, whose rows are only counted.
    pub(crate) fn find_ghost(&self, schema: &[u8], table: &[u8]) -> Option<ScopeTable> {
        let mut ghosts = self.catalog.ghosts().iter().map(|ghost| &ghost.definition);
        let ghost = ghosts.find(|ghost| ghost.name.schema.as_bytes() == schema && ghost.name.table.as_bytes() == table)?;
        Some(ScopeTable::new(GHOST, ghost.clone(), GtidSet::default()))
    }

    pub(super) fn is_folding(&self) -> bool {
        self.is_folding
    }

    pub(super) fn ghost_rows(&self) -> &GhostRows {
        &self.ghost_rows
    }

    /// What a statement with these status variables is to the job: it defines tables, changes rows in statement format, or does
    /// something else.
    pub(crate) fn meaning(&self, text: &[u8], status: &[u8], session: &DdlSession, gtid: &Gtid) -> Meaning {
        let Some(mut statement) = statement::read(text, session.reading(), &session.default_schema) else {
            if changes_rows(text) {
                return match self.names.touched_by_rows(updated_schemas(status).as_deref()) {
                    Touch::No => Meaning::Elsewhere,
                    touch => Meaning::Refused(touch),
                };
            }
            return match self.names.touched_by(text, &session.default_schema) {
                Touch::No => Meaning::Elsewhere,
                touch => Meaning::Refused(touch),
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
            *name = self.spelled(name.clone());
        }
        if let Some(schema) = statement.database_mut() {
            *schema = self.spelled_schema(schema);
        }
        let kind = statement.kind();
        let position = DdlPosition {
            text,
            session,
            catalog: &self.catalog,
            role: &|name| self.role(name, gtid),
            is_parent: &|name| self.tables().any(|table| foreign_key::parents(&table.schema).contains(name)),
            tables_in: &|schema| self.tables_in(schema),
        };
        let steps = self.possible(ddl_plan::steps(statement, &position));
        let kind = self.kind_of_swap(&steps).unwrap_or(kind);
        match (steps.is_empty(), has_rows) {
            (false, _) => Meaning::Steps(kind, steps),
            (true, true) => Meaning::ElsewhereWithRows,
            (true, false) => Meaning::Elsewhere,
        }
    }

    fn spelled_schema(&self, schema: &str) -> String {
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
        let mut names: Vec<TableName> = tables.values().map(|table| table.schema.name.clone()).collect();
        names.sort();
        Some(names)
    }

    /// To `on_ddl`, the swap of an online tool counts as an `ALTER TABLE`.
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

    /// Returns the table or ghost table that a statement alters, as it is before.
    pub(crate) fn altered_table(&self, ddl: &Ddl) -> Option<&TableSchema> {
        let name = ddl.defined_table()?;
        self.known(name)
            .map(|table| &table.schema)
            .or_else(|| Some(&self.catalog.ghost(name)?.definition))
    }

    fn known(&self, name: &TableName) -> Option<&Arc<ScopeTable>> {
        self.schemas.get(&name.schema)?.get(&name.table)
    }

    pub(crate) fn choice(&self, name: &TableName) -> Option<Chosen> {
        self.wanted.as_ref()?.choice(name)
    }

    /// The steps that are possible: tables that change between rules by which their rows are others come anew.
    fn possible(&self, steps: Vec<DdlStep>) -> Vec<DdlStep> {
        let way = |name: &TableName| self.choice(name).map(|chosen| chosen.way());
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
        possible.extend(staying.into_iter().filter_map(|(_, to)| to).map(comes));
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

    /// The tables that were inspected after this transaction, which does not concern them.
    pub(crate) fn covered(&self, gtid: &Gtid) -> Vec<SchemaId> {
        let tables = self.tables().filter(|table| table.since.contains(gtid));
        tables.map(|table| table.id).collect()
    }

    fn role(&self, name: &TableName, gtid: &Gtid) -> TableRole {
        match self.known(name) {
            Some(table) if table.since.contains(gtid) => TableRole::Covered,
            Some(_) => TableRole::Known,
            None if self.choice(name).is_some() => TableRole::Missing,
            None => TableRole::Outside,
        }
    }

    /// The name as the server and the job spell it.
    pub(crate) fn spelled(&self, name: TableName) -> TableName {
        if !self.is_folding {
            return name;
        }
        let fold = |name: &TableName| (name.schema.to_lowercase(), name.table.to_lowercase());
        let folded = fold(&name);
        let known = self.names_known.iter().find(|known| fold(known) == folded);
        known.cloned().unwrap_or(TableName {
            schema: folded.0,
            table: folded.1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;
    use crate::core::stream::schema_change::RowEffect;
    use crate::core::table::schema::ColumnKind;

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    /// `s.t` is there, inspected after transaction 5; `s.m` is wanted.
    fn scope() -> Scope {
        let table = table_of(vec![ColumnKind::Year], 1);
        let row = CopyRow {
            since: GtidSet::parse("11111111-1111-1111-1111-111111111111:1-5").unwrap(),
            ..CopyRow::begun(name("t"), None)
        };
        let wanted = Wanted {
            exact: vec![name("t"), name("m")],
            ..Wanted::default()
        };
        Scope::of(vec![(SchemaId(0), table)], &[row], Some(wanted))
    }

    fn meaning(scope: &Scope, text: &str, number: u64) -> Meaning {
        let gtid = format!("11111111-1111-1111-1111-111111111111:{number}").parse().unwrap();
        let session = DdlSession {
            default_schema: "s".into(),
            ..DdlSession::default()
        };
        scope.meaning(text.as_bytes(), &[], &session, &gtid)
    }

    #[test]
    fn statements_before_a_table_was_inspected_are_ignored() {
        let execute = Meaning::Steps(
            DdlKind::AlterTable,
            vec![DdlStep::Execute {
                table: name("t"),
                rows: RowEffect::Derived,
            }],
        );
        assert_eq!(meaning(&scope(), "ALTER TABLE t ADD c INT", 5), Meaning::Elsewhere);
        assert_eq!(meaning(&scope(), "ALTER TABLE t ADD c INT", 6), execute);
    }

    #[test]
    fn a_wanted_table_that_is_created_is_inspected() {
        let replace = Meaning::Steps(
            DdlKind::CreateTable,
            vec![DdlStep::Replace {
                table: name("m"),
                by: None,
            }],
        );
        assert_eq!(meaning(&scope(), "CREATE TABLE m LIKE x", 9), replace);
        let made = meaning(&scope(), "CREATE TABLE `x` (a INT) START TRANSACTION", 9);
        assert_eq!(made, Meaning::ElsewhereWithRows);
    }

    #[test]
    fn the_defaults_of_a_schema_matter_when_it_has_tables_of_the_job() {
        let schema = Meaning::Steps(
            DdlKind::AlterTable,
            vec![DdlStep::AlterSchema {
                schema: "s".into(),
                collation: "latin1_swedish_ci".into(),
            }],
        );
        assert_eq!(meaning(&scope(), "ALTER DATABASE CHARACTER SET latin1", 9), schema);
        assert_eq!(meaning(&scope(), "CREATE DATABASE x", 9), Meaning::Elsewhere);
    }

    #[test]
    fn names_fold_only_where_the_server_folds_them() {
        let dropped = "DROP TABLE S.T";
        assert_eq!(meaning(&scope(), dropped, 9), Meaning::Elsewhere);
        let steps = |kind| Meaning::Steps(kind, vec![DdlStep::Drop { table: name("t") }]);
        assert_eq!(meaning(&scope().on_server(true, 0), dropped, 9), steps(DdlKind::DropTable));
        let all = meaning(&scope().on_server(true, 0), "DROP DATABASE S", 9);
        assert!(matches!(all, Meaning::Steps(DdlKind::DropDatabase, steps) if steps[0] == DdlStep::Drop { table: name("t") }));
        assert_eq!(meaning(&scope(), "DROP DATABASE S", 9), Meaning::Elsewhere);
    }

    #[test]
    fn a_column_that_is_called_like_a_table_of_the_job_is_none() {
        assert_eq!(meaning(&scope(), "ALTER TABLE x ADD COLUMN t INT", 9), Meaning::Elsewhere);
    }
}
