//! What the generator knows about the source's tables: a rough parse of SHOW CREATE TABLE.

use crate::differential::trial::Trial;

#[derive(Clone, Debug)]
pub struct Column {
    /// As a statement spells it: quoted only if necessary.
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

    /// MariaDB prints JSON as a text type with a check.
    pub fn is_json(&self) -> bool {
        self.data_type == "json" || self.definition.contains("json_valid(")
    }

    /// Whether the column was created for a foreign key. Such names are `r` and a number.
    pub fn is_reference(&self) -> bool {
        self.name.strip_prefix('r').is_some_and(|rest| rest.parse::<u64>().is_ok())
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
        let names: Vec<_> = line.split('`').skip(1).step_by(2).map(spelled).collect();
        if let Some((_, definition)) = line.strip_prefix('`').and_then(|rest| rest.split_once("` ")) {
            let data_type = definition.split(' ').next().unwrap();
            self.columns.push(Column {
                name: names[0].clone(),
                // MySQL 5.7 and MariaDB print a display width.
                data_type: data_type
                    .split_once("int(")
                    .map_or(data_type.to_owned(), |(size, _)| format!("{size}int")),
                definition: definition.to_owned(),
            });
            return;
        }
        match line.split(' ').collect::<Vec<_>>()[..] {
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
    ///
    /// A primary key whose name starts with `k` is not a number, and is therefore not used.
    pub fn key(&self) -> &Column {
        let first = self.primary_key.first().filter(|name| !name.starts_with('k'));
        let name = first.map_or("id", String::as_str);
        self.columns
            .iter()
            .find(|column| column.name == name)
            .unwrap_or(&self.columns[0])
    }

    /// Whether the primary key begins with `key()`.
    pub fn has_numeric_primary_key(&self) -> bool {
        self.primary_key.first() == Some(&self.key().name)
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

/// Quotes a name unless it is a word or the placeholder of a schema.
fn spelled(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "_{}".contains(c));
    if is_plain && !name.starts_with(|c: char| c.is_ascii_digit()) {
        name.to_owned()
    } else {
        format!("`{name}`")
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
