//! The source server with its binary log, and the source task's work on a statement.

use peer_replication::contract::enters_by_resync;
use peer_replication::ddl::statement;
use peer_replication::ddl::{DdlPosition, TableRole, ddl_plan, online_change};
use peer_replication::scope::{TableSelector, with_map};
use peer_replication::stream::{
    CatalogChange, Ddl, DdlResolution, DdlStep, Progress, Replacement, TransactionId, TransactionSet,
};
use peer_schema::definition::ChangeIntent;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use super::super::scenario::{Row, Statement};
use super::database::{Database, define, qualified, session};

#[derive(Clone, Debug)]
pub enum Logged {
    Ddl(String),
    /// `after` is `None` for a delete.
    Row {
        table: TableName,
        before: Option<Row>,
        after: Option<Row>,
    },
    Filled(u64),
}

#[derive(Debug, Default)]
pub struct Source {
    pub database: Database,
    pub log: Vec<Logged>,
    /// The number of entries that can no longer be read.
    pub purged: usize,
}

pub fn gtid(position: usize) -> TransactionId {
    format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{}", position + 1)
        .parse()
        .unwrap()
}

impl Source {
    pub fn execute(&mut self, statement: &Statement) -> bool {
        let row = |database: &Database, table: &str, id: i64| {
            database
                .tables
                .get(&qualified(table))?
                .rows
                .iter()
                .find(|row| row["id"] == id)
                .cloned()
        };
        let old = self.database.clone();
        if self.database.execute(statement).is_err() {
            self.database = old;
            return false;
        }
        let (table, id) = match statement {
            Statement::Ddl(sql) => {
                self.log.push(Logged::Ddl(sql.clone()));
                return true;
            }
            Statement::Fill { to, .. } => {
                self.log
                    .push(Logged::Filled(self.database.tables[&qualified(to)].rows.len() as u64));
                return true;
            }
            Statement::Insert(table, row) => (table, row["id"]),
            Statement::Update { table, id, .. } | Statement::Delete { table, id } => (table, *id),
        };
        self.log.push(Logged::Row {
            table: qualified(table),
            before: row(&old, table, id),
            after: row(&self.database, table, id),
        });
        true
    }

    pub fn executed(&self) -> TransactionSet {
        (0..self.log.len()).map(gtid).collect()
    }

    /// Returns a table as it is now, under the job's rule.
    pub fn look_up(&self, name: &TableName, wanted: &TableSelector) -> Option<SourceTable> {
        wanted.choice(name)?;
        let table = SourceTable::defined(name.clone(), self.database.tables.get(name)?.definition.clone());
        Some(with_map(table, wanted, &[]).unwrap())
    }

    /// Returns the statement at this position of the log as a sink receives it; `None` if it does not concern the job.
    pub fn schema_change(&self, position: usize, sql: &str, progress: &Progress, wanted: &TableSelector) -> Option<Ddl> {
        let known = |name: &TableName| progress.tables.iter().find(|table| table.name == *name);
        let role = |name: &TableName| match known(name) {
            Some(_)
                if progress
                    .copy
                    .iter()
                    .any(|row| row.table == *name && row.since.contains(&gtid(position))) =>
            {
                TableRole::Covered
            }
            Some(_) => TableRole::Known,
            None if wanted.choice(name).is_some() => TableRole::Missing,
            None => TableRole::Outside,
        };
        let statement = statement::read(sql.as_bytes(), &session()).unwrap();
        let kind = statement.kind();
        let context = DdlPosition {
            text: sql.as_bytes(),
            session: &session(),
            catalog: &progress.catalog,
            role: &role,
            is_parent: &|_| false,
            tables_in: &|_| None,
        };
        let mut ddl = Ddl {
            gtid: gtid(position),
            commit_us: 1,
            position: Default::default(),
            statement: sql.into(),
            session: session(),
            kind,
            steps: ddl_plan::steps(statement, &context),
            executed_text: None,
            schema_collation: None,
            has_unlogged_cascades: false,
            ghost_rows: None,
            intent: ChangeIntent::default(),
            origin: Default::default(),
            author: None,
            resolution: None,
        };
        let mut defined = None;
        for step in &mut ddl.steps {
            let (name, before) = match step {
                DdlStep::Replace { table, by } => {
                    *by = self.replacement(position, table, known(table).is_some(), wanted);
                    continue;
                }
                DdlStep::Swap { table, ghost } => {
                    let ghost = progress.catalog.ghost(ghost).unwrap();
                    ddl.intent = online_change::swap_intent(ghost, known(table).unwrap());
                    ddl.ghost_rows = if let Logged::Filled(rows) = self.log[position - 1] {
                        Some(rows)
                    } else {
                        None
                    };
                    defined = Some(ghost.definition.renamed(table));
                    continue;
                }
                DdlStep::Create { table, like, .. }
                | DdlStep::Catalog(CatalogChange::GhostCreated { ghost: table, like, .. }) => {
                    if let Some(model) = like {
                        defined = Some(SourceTable::defined(
                            table.clone(),
                            known(model).unwrap().definition.create_like(&table.table),
                        ));
                        continue;
                    }
                    (&*table, None)
                }
                DdlStep::Execute { table } => (&*table, known(table)),
                DdlStep::Catalog(CatalogChange::GhostAltered { ghost }) => {
                    (&*ghost, progress.catalog.ghost(ghost).map(|ghost| &ghost.definition))
                }
                _ => continue,
            };
            let (definition, intent) = define(sql, name, before.map(|table| &*table.definition)).unwrap();
            defined = Some(SourceTable::defined(name.clone(), definition));
            ddl.intent = intent;
        }
        ddl.resolution = Some(DdlResolution::Known(defined.map(Box::new)));
        (!ddl.steps.is_empty()).then_some(ddl)
    }

    /// The table has a gap if a later statement may have changed its definition.
    fn replacement(&self, position: usize, name: &TableName, is_known: bool, wanted: &TableSelector) -> Option<Box<Replacement>> {
        let table = self.look_up(name, wanted)?;
        let names_it = |entry: &Logged| matches!(entry, Logged::Ddl(sql) if sql.split([' ', ',']).any(|word| word == name.table));
        let has_gap = !(is_known || enters_by_resync(&table)) || self.log[position + 1..].iter().any(names_it);
        let since = if has_gap {
            self.executed()
        } else {
            TransactionSet::from_iter([gtid(position)])
        };
        Some(Box::new(Replacement {
            table,
            since,
            rows_estimate: None,
        }))
    }
}
