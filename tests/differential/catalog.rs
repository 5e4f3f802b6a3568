//! What the generator knows about the source's tables: a rough parse of SHOW CREATE TABLE.

use crate::differential::trial::Trial;

#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    /// Such as `varchar(20)`.
    pub data_type: String,
    /// The definition after the name.
    pub definition: String,
}

impl Column {
    pub fn is_integer(&self) -> bool {
        self.data_type.ends_with("int")
    }

    pub fn is_generated(&self) -> bool {
        self.definition.contains("GENERATED ALWAYS")
    }

    pub fn is_nullable(&self) -> bool {
        !self.definition.contains("NOT NULL")
    }
}

#[derive(Clone, Debug)]
pub struct ForeignKey {
    pub name: String,
    pub column: String,
    /// Qualified, like `Table::name`.
    pub parent: String,
    pub parent_column: String,
    /// The ON DELETE and ON UPDATE clauses.
    pub actions: String,
}

#[derive(Clone, Debug, Default)]
pub struct Table {
    /// Qualified with a placeholder, such as `{a}.t1`.
    pub name: String,
    /// SHOW CREATE TABLE, with placeholders for the schemas.
    pub definition: String,
    pub columns: Vec<Column>,
    pub primary_key: Vec<String>,
    pub indexes: Vec<String>,
    /// The first columns of the unique indexes.
    pub unique_columns: Vec<String>,
    pub foreign_keys: Vec<ForeignKey>,
    pub checks: Vec<String>,
    pub partitions: Vec<String>,
}

impl Table {
    pub fn read(trial: &mut Trial<'_>, name: &str) -> Option<Self> {
        let real_name = trial.expand(name);
        let mut definition = trial.reader().definition(&real_name).ok()?;
        for (placeholder, schema) in trial.schemas(false) {
            definition = definition.replace(&schema, placeholder);
        }
        let mut table = Self {
            name: name.to_owned(),
            ..Self::default()
        };
        for line in definition.lines().skip(1) {
            table.parse_line(line.trim().trim_end_matches(','));
        }
        Some(Self { definition, ..table })
    }

    fn parse_line(&mut self, line: &str) {
        let names: Vec<_> = line.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        match line.split(' ').collect::<Vec<_>>()[..] {
            [name, data_type, ..] if name.starts_with('`') => self.columns.push(Column {
                name: names[0].clone(),
                // MySQL 5.7 and MariaDB print a display width.
                data_type: data_type
                    .split_once("int(")
                    .map_or(data_type.to_owned(), |(size, _)| format!("{size}int")),
                definition: line[name.len() + 1..].to_owned(),
            }),
            ["PRIMARY", ..] => self.primary_key = names,
            ["KEY", ..] => self.indexes.push(names[0].clone()),
            ["UNIQUE", ..] => {
                self.indexes.push(names[0].clone());
                self.unique_columns.push(names[1].clone());
            }
            ["CONSTRAINT", _, "CHECK", ..] => self.checks.push(names[0].clone()),
            ["CONSTRAINT", _, "FOREIGN", ..] => self.foreign_keys.push(ForeignKey {
                name: names[0].clone(),
                column: names[1].clone(),
                parent: match &names[2..] {
                    [schema, table, _] => format!("{schema}.{table}"),
                    _ => format!("{}.{}", self.schema(), names[2]),
                },
                parent_column: names[names.len() - 1].clone(),
                actions: line.rsplit(')').next().unwrap().to_owned(),
            }),
            ["(PARTITION" | "PARTITION", name, "VALUES", ..] => self.partitions.push(name.to_owned()),
            _ => {}
        }
    }

    pub fn schema(&self) -> &str {
        self.name.split_once('.').unwrap().0
    }

    pub fn bare_name(&self) -> &str {
        self.name.split_once('.').unwrap().1
    }

    /// The column that statements select rows by: the first of the primary key, or else `id`, or else the first of the table.
    pub fn key(&self) -> &Column {
        let name = self.primary_key.first().map_or("id", String::as_str);
        self.columns
            .iter()
            .find(|column| column.name == name)
            .unwrap_or(&self.columns[0])
    }

    pub fn writable_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.is_generated())
    }

    pub fn is_partitioned(&self) -> bool {
        self.definition.contains("PARTITION BY")
    }

    pub fn foreign_key_on(&self, column: &str) -> Option<&ForeignKey> {
        self.foreign_keys.iter().find(|key| key.column == column)
    }
}

pub fn read_tables(trial: &mut Trial<'_>) -> Vec<Table> {
    let mut tables = Vec::new();
    for (placeholder, schema) in trial.schemas(false) {
        for table in trial.reader().tables(&schema) {
            tables.extend(Table::read(trial, &format!("{placeholder}.{table}")));
        }
    }
    tables
}
