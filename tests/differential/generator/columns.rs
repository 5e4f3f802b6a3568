//! Column definitions, and the clauses of ALTER TABLE.

use super::Generator;
use super::capabilities::Capability;
use crate::differential::catalog::{Column, Table};
use crate::support::servers::Dialect;

impl Generator<'_, '_> {
    /// A short text for a default, a label or an expression.
    pub(super) fn word(&mut self) -> &'static str {
        // MySQL 5.7 and MariaDB print an emoji in a definition as `?` (docs/reference/limits.md).
        self.word_with(self.source == self.target)
    }

    pub(super) fn word_with(&mut self, allows_emoji: bool) -> &'static str {
        if self.sometimes("emoji", 15) && allows_emoji {
            self.one_of(&["😀", "👍x"])
        } else {
            self.one_of(&["x", "groß", "it''s", "é"])
        }
    }

    pub(super) fn charset(&mut self) -> &'static str {
        // A conversion to a narrower character set in an online schema change replaces characters without row events.
        let charsets = [
            "utf8mb4",
            "utf8mb4 COLLATE utf8mb4_bin",
            "utf8mb4 COLLATE utf8mb4_unicode_ci",
            "latin1",
            "utf8mb3",
        ];
        self.one_of(&charsets[..if self.options.kafka { 3 } else { 5 }])
    }

    pub(super) fn column_type(&mut self) -> String {
        match self.random.below(21) {
            16..20 if self.has("dialect") => self.dialect_type().to_owned(),
            20 if self.has("volatile") => self.volatile_type().to_owned(),
            0 => "BIGINT".to_owned(),
            1 => "INT NOT NULL DEFAULT 7".to_owned(),
            2 | 3 => "VARCHAR(20)".to_owned(),
            4 => format!("VARCHAR(20) NOT NULL DEFAULT '{}'", self.word()),
            5 if self.has("charset") => format!("VARCHAR(20) CHARACTER SET {}", self.charset()),
            6 => format!("ENUM('a','b','{}')", self.word()),
            7 => format!("SET('a','b','{}')", self.word()),
            8 if self.has("json") => "JSON".to_owned(),
            9 => "DECIMAL(10,2)".to_owned(),
            10 | 11 if self.has("timestamp") => self
                .one_of(&["TIMESTAMP NULL", "TIMESTAMP NULL", "TIMESTAMP DEFAULT '2024-01-01 03:00:00'"])
                .to_owned(),
            12 => self
                .one_of(&["DATETIME(3)", "TEXT", "VARBINARY(20)", "INT UNSIGNED"])
                .to_owned(),
            _ => "INT".to_owned(),
        }
    }

    /// The type and expression of a column that is generated from `base`.
    pub(super) fn generated_type(&mut self, base: &str, base_type: &str) -> Option<String> {
        let stored = if self.source == Dialect::MariaDb && self.chance(50) {
            "PERSISTENT"
        } else {
            "STORED"
        };
        let storage = self.one_of(&[stored, "VIRTUAL"]);
        Some(match base_type.split([' ', '(']).next()?.to_lowercase().as_str() {
            "int" | "bigint" if self.chance(50) => format!("BIGINT AS ({base} * 2 + 1) {storage}"),
            "int" | "bigint" => format!("VARCHAR(9) AS (IF({base} % 2 = 0, '{}', '-')) {storage}", self.word()),
            "varchar" => format!("VARCHAR(90) AS (CONCAT({base}, '{}')) {storage}", self.word()),
            // MariaDB does not always log the values from which a job learns the time zone (docs/reference/limits.md).
            "timestamp" if self.source != Dialect::MariaDb => format!("DATE AS (DATE({base})) STORED"),
            "json" if self.source != Dialect::MySql57 && self.target_has(Capability::JsonValueFunction) && self.chance(40) => {
                let path = if self.sometimes("json-boolean", 30) { "$.b" } else { "$.n" };
                format!("VARCHAR(90) AS (JSON_VALUE({base}, '{path}')) {stored}")
            }
            "json" if self.source == Dialect::MariaDb || self.chance(40) => {
                format!("VARCHAR(90) AS (JSON_UNQUOTE(JSON_EXTRACT({base}, '$.w[0]'))) {stored}")
            }
            "json" => format!("VARCHAR(90) AS ({base} ->> '$.n') {storage}"),
            _ => return None,
        })
    }

    pub(super) fn check(&mut self, column: &str) -> String {
        let name = if self.chance(50) {
            self.fresh("CONSTRAINT ck") + " "
        } else {
            String::new()
        };
        // Whether a number's text can be compared with a literal depends on the family's rules for collations.
        if self.source == self.target && self.chance(70) {
            format!("{name}CHECK (CONCAT({column}) <> 'no {}')", self.word())
        } else {
            format!("{name}CHECK (LENGTH({column}) >= 0 AND LENGTH({column}) <= 999)")
        }
    }

    /// Picks a column that a check or a generated column may refer to.
    pub(super) fn operand<'t>(&mut self, table: &'t Table) -> Option<&'t Column> {
        let allows_keys = self.target_has(Capability::ExpressionOnKey);
        let is_key = |column: &Column| {
            column.name == table.key().name || column.is_reference() || column.definition.contains("AUTO_INCREMENT")
        };
        self.pick(table.writable_columns().filter(|column| allows_keys || !is_key(column)))
    }

    pub(super) fn alter_table(&mut self) -> Option<()> {
        let table = self.table(|_| true)?;
        let count = if self.chance(30) { 2 + self.random.below(2) } else { 1 };
        let mut clauses: Vec<_> = (0..count).filter_map(|_| self.clause(&table)).collect();
        if self.sometimes("rename", 6) {
            clauses.push(format!("RENAME TO {}", self.free_name()));
        }
        let sql = match self.random.below(20) {
            0 => format!(
                "CREATE INDEX {} ON {} ({})",
                self.fresh("ix"),
                table.name,
                self.indexable(&table)?
            ),
            1 => format!("DROP INDEX {} ON {}", self.pick(&table.indexes)?, table.name),
            _ if clauses.is_empty() => return None,
            _ => format!("ALTER TABLE {} {}", self.spelled(&table), clauses.join(", ")),
        };
        self.ddl(&sql);
        Some(())
    }

    /// The name of a table, sometimes relying on the default schema.
    fn spelled(&mut self, table: &Table) -> String {
        if table.schema() == "{a}" && self.chance(40) {
            format!("`{}`", table.bare_name())
        } else {
            table.name.clone()
        }
    }

    pub(super) fn clause(&mut self, table: &Table) -> Option<String> {
        let column = self.pick(table.columns.iter().filter(|column| column.name != table.key().name));
        Some(match self.random.below(26) {
            0..5 => format!(
                "ADD COLUMN {} {}{}{}",
                self.column_name(),
                if self.sometimes("volatile", 12) {
                    self.volatile_type().to_owned()
                } else {
                    self.column_type()
                },
                self.comment(),
                self.position(table)
            ),
            5..7 if self.has("generated") => {
                let base = self.operand(table)?;
                let base_type = if base.is_json() { "json" } else { &base.data_type };
                let definition = self.generated_type(&base.name, base_type)?;
                format!(
                    "ADD COLUMN {} {definition}{}{}",
                    self.fresh("g"),
                    self.comment(),
                    self.position(table)
                )
            }
            7..10 => format!("DROP COLUMN {}", column?.name),
            10..12 => format!(
                "MODIFY {} {}{}",
                column?.name,
                self.changed_type(column?)?,
                self.position(table)
            ),
            12 => format!(
                "CHANGE COLUMN {} {} {}",
                column?.name,
                self.column_name(),
                self.changed_type(column?)?
            ),
            13 => format!("RENAME COLUMN {} TO {}", column?.name, self.fresh("c")),
            14 if self.sometimes("primary-key", 30) => format!("RENAME COLUMN {} TO {}", table.key().name, self.fresh("id")),
            14 => format!("MODIFY {} BIGINT NOT NULL", table.key().name),
            15 => format!("ADD INDEX ({}){}", self.indexable(table)?, self.comment()),
            16 if self.has("unique") => format!("ADD UNIQUE KEY {} ({})", self.fresh("uq"), self.indexable(table)?),
            17 if self.chance(50) => format!("DROP INDEX {}", self.pick(&table.indexes)?),
            17 => format!("RENAME INDEX {} TO {}", self.pick(&table.indexes)?, self.fresh("ix")),
            18 | 19 if self.has("primary-key") => self.primary_key_clause(table)?,
            20 if self.has("auto-increment") => match table.primary_key[..] {
                [] => format!("ADD COLUMN {} INT AUTO_INCREMENT PRIMARY KEY FIRST", self.fresh("id")),
                _ if self.chance(50) => format!("ADD COLUMN {} INT AUTO_INCREMENT UNIQUE", self.fresh("c")),
                _ => format!("MODIFY {} {} AUTO_INCREMENT", table.key().name, table.key().data_type),
            },
            21 if self.has("charset") => format!("CONVERT TO CHARACTER SET {}", self.charset()),
            22 if self.has("charset") => format!("DEFAULT CHARACTER SET {}", self.charset()),
            23 if self.has("check") && self.target_has(Capability::Check) => match self.pick(&table.checks) {
                Some(check) if self.source == Dialect::MariaDb => format!("DROP CONSTRAINT {check}"),
                Some(check) => format!("DROP CHECK {check}"),
                None => {
                    let operand = self.operand(table)?;
                    format!("ADD {}", self.check(&operand.name))
                }
            },
            24 if column?.data_type.starts_with("varchar") => format!("ALTER {} SET DEFAULT '{}'", column?.name, self.word()),
            25 => self
                .one_of(&["FORCE", "ENGINE = InnoDB", "COMMENT = 'größer'", "ROW_FORMAT = COMPACT"])
                .to_owned(),
            _ => return None,
        })
    }

    fn primary_key_clause(&mut self, table: &Table) -> Option<String> {
        let key = &table.key().name;
        if table.primary_key.is_empty() {
            return Some(format!("ADD PRIMARY KEY ({key})"));
        }
        if self.sometimes("keyless", 40) {
            return Some("DROP PRIMARY KEY".to_owned());
        }
        let second = self.pick(
            table
                .writable_columns()
                .filter(|column| column.is_integer() && column.name != *key),
        )?;
        Some(format!("DROP PRIMARY KEY, ADD PRIMARY KEY ({key}, {})", second.name))
    }

    pub(super) fn changed_type(&mut self, column: &Column) -> Option<String> {
        let changes_values = self.chance(30);
        Some(match column.data_type.split('(').next()? {
            _ if column.is_generated() => return None,
            "int" if changes_values => self.one_of(&["VARCHAR(20)", "DECIMAL(12,1)"]).to_owned(),
            "int" | "bigint" => "BIGINT".to_owned(),
            "varchar" if changes_values && self.has("charset") => format!("VARCHAR(30) CHARACTER SET {}", self.charset()),
            // MariaDB would turn a unique key on the column into a hash of the whole text.
            "varchar" if self.source == Dialect::MariaDb && !self.target_has(Capability::LongUniqueKey) => {
                "VARCHAR(40)".to_owned()
            }
            "varchar" => self.one_of(&["VARCHAR(40)", "VARCHAR(300)", "TEXT"]).to_owned(),
            "enum" => "VARCHAR(20)".to_owned(),
            "decimal" if changes_values => "DECIMAL(12,1)".to_owned(),
            "timestamp" if changes_values => "DATETIME".to_owned(),
            "datetime" if changes_values && self.has("timestamp") => "TIMESTAMP NULL".to_owned(),
            _ if column.definition.contains('?') => return None,
            _ => column.definition.clone(),
        })
    }

    fn position(&mut self, table: &Table) -> String {
        match self.random.below(5) {
            0 => " FIRST".to_owned(),
            1 => format!(" AFTER {}", self.pick(&table.columns).unwrap().name),
            _ => String::new(),
        }
    }

    pub(super) fn indexable(&mut self, table: &Table) -> Option<String> {
        let is_indexable = |column: &&Column| !column.data_type.ends_with("text") && column.data_type != "json";
        Some(self.pick(table.columns.iter().filter(is_indexable))?.name.clone())
    }

    fn latin1_operand<'t>(&self, table: &'t Table) -> &'t str {
        if self.target_has(Capability::ExpressionOnKey) {
            &table.key().name
        } else {
            "'!'"
        }
    }

    pub(super) fn latin1_client(&mut self) -> Option<()> {
        let (table, column) = (self.table(|_| true)?, self.fresh("c"));
        let definition = match self.random.below(3) {
            0 if self.has("generated") => format!("VARCHAR(90) AS (CONCAT('groß', {})) STORED", self.latin1_operand(&table)),
            1 => "ENUM('a','b','groß') DEFAULT 'groß'".to_owned(),
            _ => "VARCHAR(20) DEFAULT 'groß'".to_owned(),
        };
        let sql = if self.chance(50) {
            format!("ALTER TABLE {} ADD COLUMN {column} {definition}", table.name)
        } else {
            format!(
                "CREATE TABLE {} (id INT PRIMARY KEY, {column} {definition})",
                self.free_name()
            )
        };
        self.trial.run("SET NAMES latin1");
        self.trial.append(&sql);
        self.trial.append("SET NAMES utf8mb4");
        self.refresh();
        Some(())
    }
}
