//! The tables of a job as its reader sees them: those it decodes, and those that the job wants although they are not there yet.
//!
//! Made by `mysql::stages::source_flow` from the target's progress. `table_map` asks it about each table map, the assembler about each statement. Names are
//! in the server's own spelling; whether the server folds them to lower case (`lower_case_table_names`) is known here too.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;

use crate::core::ddl::ddl_plan::{self, TableRole};
use crate::core::ddl::scope::{ReplicatedNames, Touch, changes_rows};
use crate::core::ddl::statement::{self, DdlStatement};
use crate::core::row::cascade::referenced;
use crate::core::row::layout::RowLayout;
use crate::core::scope::selection::Chosen;
use crate::core::scope::wanted::Wanted;
use crate::core::sql::token::Reading;
use crate::core::sql::versioned_comment;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::progress::CopyRow;
use crate::core::stream::schema_change::{Ddl, DdlKind, DdlSession, DdlStep};
use crate::core::table::schema::{Column, SchemaId, TableName, TableSchema};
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
    /// It may give a schema with tables of the job another default character set.
    Schema(String),
    /// It may concern a replicated table and cannot be carried out.
    Refused(Touch),
}

impl Scope {
    pub fn new(tables: Vec<(SchemaId, TableSchema)>) -> Self {
        Self::of(tables, &[], None)
    }

    /// The scope of these tables in a job that selects `wanted`. `copy` tells which of them were inspected after the job began.
    pub fn of(tables: Vec<(SchemaId, TableSchema)>, copy: &[CopyRow], wanted: Option<Wanted>) -> Self {
        let mut names_known = wanted.as_ref().map(|wanted| wanted.exact.clone()).unwrap_or_default();
        let mut schemas: HashMap<String, HashMap<String, Arc<ScopeTable>>> = HashMap::new();
        let of = |(_, schema): &(SchemaId, TableSchema)| referenced(schema, tables.iter().map(|(_, schema)| schema));
        let referenced: Vec<_> = tables.iter().map(of).collect();
        for ((id, schema), referenced) in tables.into_iter().zip(referenced) {
            let name = schema.name.clone();
            if !names_known.contains(&name) {
                names_known.push(name.clone());
            }
            let row = copy.iter().find(|row| row.table == name);
            let since = row.map(|row| row.since.clone()).unwrap_or_default();
            let table = Arc::new(ScopeTable {
                referenced,
                ..ScopeTable::new(id, schema, since)
            });
            schemas.entry(name.schema).or_default().insert(name.table, table);
        }
        Self {
            names: ReplicatedNames::new(&names_known),
            schemas,
            wanted,
            names_known,
            is_folding: false,
            version: 0,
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

    /// A statement as the server executed it: comments for its version are part of it.
    pub(crate) fn executed<'a>(&self, text: &'a [u8], reading: Reading) -> Cow<'a, [u8]> {
        match std::str::from_utf8(text) {
            Ok(text) if text.contains("/*!") => {
                Cow::Owned(versioned_comment::executed_by(text, reading.escapes(), self.version).into_bytes())
            }
            _ => Cow::Borrowed(text),
        }
    }

    pub(crate) fn find(&self, schema: &[u8], table: &[u8]) -> Option<&Arc<ScopeTable>> {
        // Names in table maps are UTF-8; one that is not cannot be in scope.
        let schema = std::str::from_utf8(schema).ok()?;
        self.schemas.get(schema)?.get(std::str::from_utf8(table).ok()?)
    }

    /// What a statement with these status variables is to the job: it defines tables, changes rows in statement format, or does
    /// something else.
    pub(crate) fn meaning(&self, text: &[u8], status: &[u8], session: &DdlSession, gtid: &Gtid) -> Meaning {
        let Some(statement) = statement::read(text, session.reading(), &session.default_schema) else {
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
        let has_rows = matches!(statement, DdlStatement::CreateTable(_)) && text.trim_ascii_end().ends_with(b"START TRANSACTION");
        let statement = self.by_key(statement.with_names(&|name| self.spelled(name)));
        if let DdlStatement::AlterDatabase(schema) = &statement {
            return self.schema_of_job(schema).map_or(Meaning::Elsewhere, Meaning::Schema);
        }
        let kind = statement.kind();
        let known: Vec<TableName> = self.tables().map(|table| table.schema.name.clone()).collect();
        let steps = ddl_plan::steps(statement, &known, &|name| self.role(&self.spelled(name.clone()), gtid));
        let steps = self.possible(steps);
        match (steps.is_empty(), has_rows) {
            (false, _) => Meaning::Steps(kind, steps),
            (true, true) => Meaning::ElsewhereWithRows,
            (true, false) => Meaning::Elsewhere,
        }
    }

    /// A schema that has tables of the job, as the server spells it.
    fn schema_of_job(&self, schema: &str) -> Option<String> {
        let is_it = |known: &&String| *known == schema || self.is_folding && known.to_lowercase() == schema.to_lowercase();
        self.schemas.keys().find(is_it).cloned()
    }

    /// The statement with regard to the table's key: without one the target would give the rows other numbers, so they are copied again.
    fn by_key(&self, statement: DdlStatement) -> DdlStatement {
        match statement {
            DdlStatement::NumberRows { table, .. } if self.is_keyless(&table) => DdlStatement::ReplaceRows(vec![table]),
            other => other,
        }
    }

    /// The table to which a statement gives another definition, as it is before.
    pub(crate) fn executed_table(&self, ddl: &Ddl) -> Option<&TableSchema> {
        let Some(DdlStep::Execute { table }) = ddl.steps.first() else {
            return None;
        };
        Some(&self.find(table.schema.as_bytes(), table.table.as_bytes())?.schema)
    }

    fn is_keyless(&self, name: &TableName) -> bool {
        let table = self.find(name.schema.as_bytes(), name.table.as_bytes());
        table.is_some_and(|table| table.schema.key.is_none())
    }

    pub(crate) fn choice(&self, name: &TableName) -> Option<Chosen> {
        self.wanted.as_ref()?.choice(name)
    }

    /// The steps that are possible: tables that change between rules by which their rows are others come anew.
    fn possible(&self, steps: Vec<DdlStep>) -> Vec<DdlStep> {
        let way = |name: &TableName| self.choice(name).map(|chosen| chosen.way());
        let Some(DdlStep::Rename { pairs, moved }) = steps.first() else {
            return steps;
        };
        if moved
            .iter()
            .all(|(from, to)| to.as_ref().is_none_or(|to| way(from) == way(to)))
        {
            return steps;
        }
        let last = |before: &TableName| {
            let follow = |name: TableName, (from, to): &(TableName, TableName)| if name == *from { to.clone() } else { name };
            pairs.iter().fold(before.clone(), follow)
        };
        let (staying, leaving): (Vec<_>, Vec<_>) = moved.iter().cloned().partition(|(_, to)| to.is_some());
        let mut possible = Vec::new();
        if !leaving.is_empty() {
            possible.push(DdlStep::Rename {
                pairs: leaving.iter().map(|(from, _)| (from.clone(), last(from))).collect(),
                moved: leaving,
            });
        }
        possible.extend(staying.iter().map(|(from, _)| DdlStep::Drop { table: from.clone() }));
        let comes = |to: TableName| DdlStep::Replace { table: to, by: None };
        possible.extend(staying.into_iter().filter_map(|(_, to)| to).map(comes));
        possible.extend(steps.iter().skip(1).cloned());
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
        match self.find(name.schema.as_bytes(), name.table.as_bytes()) {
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
        let execute = Meaning::Steps(DdlKind::AlterTable, vec![DdlStep::Execute { table: name("t") }]);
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
    fn rows_of_a_table_without_a_key_are_copied_again_when_the_server_numbers_them() {
        let text = "ALTER TABLE t MODIFY id INT AUTO_INCREMENT, ADD PRIMARY KEY (id)";
        let execute = Meaning::Steps(DdlKind::AlterTable, vec![DdlStep::Execute { table: name("t") }]);
        assert_eq!(meaning(&scope(), text, 9), execute, "by its key");
        let keyless = TableSchema {
            key: None,
            ..table_of(vec![ColumnKind::Year], 1)
        };
        let replace = DdlStep::Replace {
            table: name("t"),
            by: None,
        };
        let scope = Scope::new(vec![(SchemaId(0), keyless)]);
        assert_eq!(meaning(&scope, text, 9), Meaning::Steps(DdlKind::AlterTable, vec![replace]));
    }

    #[test]
    fn the_defaults_of_a_schema_matter_when_it_has_tables_of_the_job() {
        let schema = Meaning::Schema("s".into());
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
        assert_eq!(all, steps(DdlKind::DropDatabase));
        assert_eq!(meaning(&scope(), "DROP DATABASE S", 9), Meaning::Elsewhere);
    }

    #[test]
    fn a_column_that_is_called_like_a_table_of_the_job_is_none() {
        assert_eq!(meaning(&scope(), "ALTER TABLE x ADD COLUMN t INT", 9), Meaning::Elsewhere);
    }
}
