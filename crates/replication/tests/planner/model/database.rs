//! A server whose tables hold only integers. It fails with MySQL's error numbers.

use std::collections::{BTreeMap, HashSet};

use itertools::Itertools;
use peer_replication::ddl::statement::{self, DdlStatement, TableBody};
use peer_schema::definition::{
    ChangeIntent, ColumnDefault, ColumnDefinition, DataType, DdlSession, Sign, StatementContext, TableDefinition, sql_mode,
};
use peer_schema::sql::name::TableName;

use super::super::scenario::{Row, Snapshot, Statement};

pub const SCHEMA: &str = "shop";
pub const DUPLICATE_KEY: u16 = 1062;
pub const NO_SUCH_TABLE: u16 = 1146;
const TABLE_EXISTS: u16 = 1050;
const NO_SUCH_COLUMN: u16 = 1054;
const WRONG_NAME: u16 = 1060;
const OUT_OF_RANGE: u16 = 1264;
const NO_DEFAULT: u16 = 1364;
const OTHER_LAYOUT: u16 = 1736;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    pub definition: TableDefinition,
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, Default)]
pub struct Database {
    pub tables: BTreeMap<TableName, Table>,
}

pub fn qualified(table: &str) -> TableName {
    TableName::new(SCHEMA, table)
}

pub fn session() -> DdlSession {
    DdlSession {
        default_schema: SCHEMA.into(),
        sql_mode: sql_mode::STRICT_ALL_TABLES,
        ..DdlSession::default()
    }
}

/// Returns the definition that a statement gives a table that had the definition `before`.
pub fn define(sql: &str, table: &TableName, before: Option<&TableDefinition>) -> Result<(TableDefinition, ChangeIntent), u16> {
    let context = StatementContext {
        text: sql.as_bytes(),
        session: &session(),
        table,
        schema_collation: &Default::default(),
        current_indexes: &[],
    };
    let defined = match before {
        Some(before) => before.alter(context),
        None => TableDefinition::create(context).map(|definition| (definition, ChangeIntent::default())),
    };
    defined.map_err(|_| NO_SUCH_COLUMN)
}

pub fn default_value(column: &ColumnDefinition) -> Option<i64> {
    match &column.default {
        Some(ColumnDefault::Literal(literal)) => literal.text().parse().ok(),
        _ => None,
    }
}

impl Table {
    pub fn snapshot(&self) -> Snapshot {
        let mut rows = self.rows.clone();
        rows.sort_by_key(|row| row["id"]);
        Snapshot {
            columns: self.definition.columns.iter().map(|column| column.name.clone()).collect(),
            rows,
        }
    }

    /// Omitted columns get their defaults. `None` stands for NULL.
    pub fn insert(&mut self, values: &[(String, Option<i64>)]) -> Result<(), u16> {
        let defaults = self
            .definition
            .columns
            .iter()
            .filter_map(|column| Some((column.name.clone(), default_value(column)?)));
        self.rows.push(defaults.collect());
        self.update(self.rows.len() - 1, values)
            .inspect_err(|_| drop(self.rows.pop()))
    }

    pub fn update(&mut self, position: usize, values: &[(String, Option<i64>)]) -> Result<(), u16> {
        let mut row = self.rows[position].clone();
        for (column, value) in values {
            self.definition.column(column).ok_or(NO_SUCH_COLUMN)?;
            match value {
                Some(value) => row.insert(column.clone(), *value),
                None => row.remove(column),
            };
        }
        fit(&mut row, &self.definition, true)?;
        let old = std::mem::replace(&mut self.rows[position], row);
        self.require_unique().inspect_err(|_| self.rows[position] = old)
    }

    fn require_unique(&self) -> Result<(), u16> {
        for index in self.definition.indexes.iter().filter(|index| index.is_unique()) {
            let mut seen = HashSet::new();
            let mut keys = self
                .rows
                .iter()
                .filter_map(|row| index.columns().map(|column| row.get(column)).collect::<Option<Vec<_>>>());
            if !keys.all(|key| seen.insert(key)) {
                return Err(DUPLICATE_KEY);
            }
        }
        Ok(())
    }

    /// Only the partition `even` is ever emptied.
    pub fn alter(&mut self, sql: &str, name: &TableName, is_strict: bool) -> Result<(), u16> {
        let (definition, intent) = define(sql, name, Some(&self.definition))?;
        let indexes = &self.definition.indexes;
        let has_dropped_index = |name: &String| indexes.iter().any(|index| index.name == *name);
        if !definition.columns.iter().map(|column| &column.name).all_unique()
            || !definition.indexes.iter().map(|index| &index.name).all_unique()
            || !intent.dropped_indexes.iter().all(has_dropped_index)
        {
            return Err(WRONG_NAME);
        }
        let mut rows = Vec::new();
        for old in self.rows.iter().filter(|row| !intent.removes_rows() || row["id"] % 2 == 1) {
            let value = |column: &ColumnDefinition| match self
                .definition
                .columns
                .iter()
                .find(|old| intent.supplies(&old.name, &column.name))
            {
                Some(origin) => old.get(&origin.name).copied(),
                None => default_value(column).or((!column.is_nullable).then_some(0)),
            };
            let mut row = definition
                .columns
                .iter()
                .filter_map(|column| Some((column.name.clone(), value(column)?)))
                .collect();
            fit(&mut row, &definition, is_strict)?;
            rows.push(row);
        }
        let altered = Self { definition, rows };
        altered.require_unique()?;
        *self = altered;
        Ok(())
    }
}

/// Outside strict mode, a value that does not fit is adjusted. A FLOAT rounds in any mode.
fn fit(row: &mut Row, definition: &TableDefinition, is_strict: bool) -> Result<(), u16> {
    for column in &definition.columns {
        if let (DataType::Float { is_double: false, .. }, Some(value)) = (&column.data_type, row.get_mut(&column.name)) {
            *value = *value as f32 as i64;
        }
        let DataType::Int { bytes, sign, .. } = column.data_type else {
            continue;
        };
        let max = i64::try_from(u64::MAX >> (64 - 8 * bytes + u8::from(sign == Sign::Signed))).unwrap_or(i64::MAX);
        match row.get(&column.name) {
            Some(value) if *value > max && is_strict => return Err(OUT_OF_RANGE),
            Some(value) if *value > max => row.insert(column.name.clone(), max),
            None if column.is_auto_increment => row.insert(column.name.clone(), row["id"]),
            None if !column.is_nullable && is_strict => return Err(NO_DEFAULT),
            None if !column.is_nullable => row.insert(column.name.clone(), 0),
            _ => None,
        };
    }
    Ok(())
}

impl Database {
    pub fn table(&mut self, name: &TableName) -> Result<&mut Table, u16> {
        self.tables.get_mut(name).ok_or(NO_SUCH_TABLE)
    }

    pub fn create(&mut self, name: &TableName, definition: TableDefinition) -> Result<(), u16> {
        if self.tables.contains_key(name) {
            return Err(TABLE_EXISTS);
        }
        self.tables.insert(
            name.clone(),
            Table {
                definition,
                rows: Vec::new(),
            },
        );
        Ok(())
    }

    pub fn rename(&mut self, pairs: &[(TableName, TableName)]) -> Result<(), u16> {
        let mut tables = self.tables.clone();
        for (from, to) in pairs {
            let table = tables.remove(from).ok_or(NO_SUCH_TABLE)?;
            if tables.insert(to.clone(), table).is_some() {
                return Err(TABLE_EXISTS);
            }
        }
        self.tables = tables;
        Ok(())
    }

    pub fn exchange_even_rows(&mut self, table: &TableName, with: &TableName) -> Result<(), u16> {
        if self.table(table)?.definition.columns.clone() != self.table(with)?.definition.columns {
            return Err(OTHER_LAYOUT);
        }
        let even: Vec<Row> = self.table(table)?.rows.extract_if(.., |row| row["id"] % 2 == 0).collect();
        let others = std::mem::replace(&mut self.table(with)?.rows, even);
        self.table(table)?.rows.extend(others);
        Ok(())
    }

    pub fn execute(&mut self, statement: &Statement) -> Result<(), u16> {
        match statement {
            Statement::Ddl(sql) => self.execute_ddl(sql),
            Statement::Insert(table, row) => {
                let values: Vec<_> = row.iter().map(|(column, value)| (column.clone(), Some(*value))).collect();
                self.table(&qualified(table))?.insert(&values)
            }
            Statement::Update {
                table,
                id,
                column,
                value,
            } => {
                let table = self.table(&qualified(table))?;
                let position = table.rows.iter().position(|row| row["id"] == *id).unwrap();
                table.update(position, &[(column.clone(), Some(*value))])
            }
            Statement::Delete { table, id } => {
                self.table(&qualified(table))?.rows.retain(|row| row["id"] != *id);
                Ok(())
            }
            Statement::Fill { from, to, columns } => {
                for row in self.table(&qualified(from))?.rows.clone() {
                    let values: Vec<_> = columns
                        .iter()
                        .map(|(old, new)| (new.clone(), row.get(old).copied()))
                        .collect();
                    self.table(&qualified(to))?.insert(&values)?;
                }
                Ok(())
            }
        }
    }

    fn execute_ddl(&mut self, sql: &str) -> Result<(), u16> {
        match statement::read(sql.as_bytes(), &session()) {
            Some(DdlStatement::CreateTable {
                table,
                body: TableBody::Like(model),
                ..
            }) => {
                let definition = self.table(&model)?.definition.create_like(&table.table);
                self.create(&table, definition)
            }
            Some(DdlStatement::CreateTable { table, .. }) => self.create(&table, define(sql, &table, None)?.0),
            Some(DdlStatement::AlterTable { table, .. }) => self.table(&table)?.alter(sql, &table, true),
            Some(DdlStatement::ExchangePartition { table, with, .. }) => self.exchange_even_rows(&table, &with),
            Some(DdlStatement::RenameTable(pairs)) => self.rename(&pairs),
            Some(DdlStatement::Truncate(table)) => self.table(&table).map(|table| table.rows.clear()),
            Some(DdlStatement::DropTable(tables)) => self.tables.remove(&tables[0]).map(drop).ok_or(NO_SUCH_TABLE),
            Some(DdlStatement::CreateDatabase { .. }) => Ok(()),
            None if sql.starts_with("SET ") => Ok(()),
            other => panic!("the model does not know `{sql}`: {other:?}"),
        }
    }
}
