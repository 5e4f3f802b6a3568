//! Syntax that only one server family has, and names and comments that look like SQL.

use super::Generator;
use super::capabilities::Capability;
use crate::differential::catalog::Table;
use crate::support::servers::Dialect;

/// Text that misleads a program that searches a definition instead of parsing it.
const FRAGMENTS: &[&str] = &[
    ") STORED",
    " DEFAULT (",
    " REFERENCES t1 (id)",
    " COLLATE x",
    " CHECK (",
    ", KEY (",
    " json",
];

impl Generator<'_, '_> {
    /// The name of a new column, as a statement spells it.
    pub(super) fn column_name(&mut self) -> String {
        if !self.sometimes("odd-names", 15) {
            return self.fresh("c");
        }
        if self.chance(50) {
            return format!("`{}{}`", self.fresh("c"), self.one_of(FRAGMENTS));
        }
        // Another family, or a later version, reserves these words.
        let words: &[&str] = match self.source {
            Dialect::MySql57 => &["rank", "groups", "lead", "system", "offset", "rows"],
            Dialect::MySql => &["offset", "returning", "qualify", "manual"],
            Dialect::MariaDb => &["rank", "groups", "lead", "system"],
        };
        self.one_of(words).to_owned()
    }

    /// A COMMENT attribute, or more often nothing.
    pub(super) fn comment(&mut self) -> String {
        if self.sometimes("odd-names", 12) {
            format!(" COMMENT 'a{}'", self.one_of(FRAGMENTS))
        } else {
            String::new()
        }
    }

    /// A column type in the syntax of the source's family.
    pub(super) fn dialect_type(&mut self) -> &'static str {
        let mut types = vec![
            "BINARY(3) DEFAULT 'abc'",
            "BIT(4) DEFAULT b'101'",
            "FLOAT DEFAULT 0.1",
            "BOOL DEFAULT TRUE",
        ];
        match self.source {
            Dialect::MySql57 => types.extend([
                "TIMESTAMP",
                "TIMESTAMP(3)",
                "VARCHAR(20) CHARACTER SET utf8",
                "VARCHAR(20) CHARACTER SET utf8mb4",
                "VARCHAR(20) BINARY",
                "INT(5) UNSIGNED ZEROFILL",
                "DATETIME NOT NULL DEFAULT '0000-00-00 00:00:00'",
            ]),
            Dialect::MySql if self.target_has(Capability::NoPadCollation) => {
                types.extend(["VARCHAR(20) CHARSET utf8mb4", "VARCHAR(20) COLLATE utf8mb4_0900_as_cs"])
            }
            Dialect::MySql => types.push("VARCHAR(20) CHARSET utf8mb4"),
            Dialect::MariaDb => types.extend([
                "UUID",
                "INET6",
                "INET4 DEFAULT '10.0.0.1'",
                "JSON",
                "DATETIME(6) DEFAULT CURRENT_TIMESTAMP",
                "VARCHAR(20) CHARSET utf8mb4",
            ]),
        }
        if self.target_has(Capability::ExpressionDefault) {
            match self.source {
                Dialect::MySql57 => {}
                Dialect::MySql => types.extend(["INT DEFAULT (1 + 2)", "TEXT DEFAULT ('')", "JSON DEFAULT (JSON_ARRAY())"]),
                Dialect::MariaDb => types.extend([
                    "INT DEFAULT abs(-3)",
                    "TEXT DEFAULT \"\"",
                    "VARCHAR(20) DEFAULT concat('a', 'b')",
                ]),
            }
        }
        if self.source != Dialect::MySql57 && self.target_has(Capability::Invisible) {
            types.push("INT INVISIBLE");
        }
        self.one_of(&types)
    }

    /// A column type whose default gives the existing rows values that no other server can compute.
    pub(super) fn volatile_type(&mut self) -> &'static str {
        let mut types = vec![
            "DATETIME(6) DEFAULT NOW(6)",
            "TIMESTAMP(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3) ON UPDATE CURRENT_TIMESTAMP(3)",
        ];
        if self.target_has(Capability::ExpressionDefault) {
            match self.source {
                Dialect::MySql57 => {}
                Dialect::MySql => types.extend(["DATE DEFAULT (CURRENT_DATE)", "BIGINT DEFAULT (UNIX_TIMESTAMP())"]),
                Dialect::MariaDb => types.extend([
                    "UUID DEFAULT UUID()",
                    "CHAR(36) DEFAULT uuid()",
                    "DOUBLE DEFAULT rand()",
                    "DATETIME(6) DEFAULT sysdate(6)",
                    "DATE DEFAULT curdate()",
                ]),
            }
        }
        self.one_of(&types)
    }

    pub(super) fn dialect_statement(&mut self) -> Option<()> {
        let table = self.table(|_| true)?;
        let is_whole_statement = self.chance(35);
        let sql = match self.source {
            Dialect::MySql57 => format!("ALTER TABLE {} {}", table.name, self.mysql_5_7_clause(&table)?),
            Dialect::MySql => format!("ALTER TABLE {} {}", table.name, self.mysql_8_clause(&table)?),
            Dialect::MariaDb if is_whole_statement => self.mariadb_statement(&table)?,
            Dialect::MariaDb => format!("ALTER TABLE {} {}", table.name, self.mariadb_clause(&table)?),
        };
        self.ddl(&sql);
        Some(())
    }

    fn mysql_5_7_clause(&mut self, table: &Table) -> Option<String> {
        let column = self.column_name();
        Some(match self.random.below(6) {
            // The rows violate these checks.
            0 => format!("ADD CHECK ({} < 0)", table.key().name),
            1 => format!("ADD {column} INT DEFAULT 1 CHECK ({column} < 0)"),
            2 => {
                let base = self.operand(table).filter(|base| base.is_integer())?;
                format!("ADD {column} VARCHAR(20) AS (CAST({} AS CHAR))", base.name)
            }
            3 => format!("ADD INDEX ({} DESC)", self.indexable(table)?),
            4 => "CONVERT TO CHARACTER SET utf8".to_owned(),
            _ => format!("ADD {column} {}", self.dialect_type()),
        })
    }

    fn mysql_8_clause(&mut self, table: &Table) -> Option<String> {
        let column = self.pick(table.columns.iter().filter(|column| column.name != table.key().name))?;
        let name = &column.name;
        let visibility = self.one_of(&["INVISIBLE", "INVISIBLE", "VISIBLE"]);
        let has_invisible = self.target_has(Capability::Invisible);
        Some(match self.random.below(10) {
            0 | 1 => format!("RENAME COLUMN {name} TO {}", self.column_name()),
            2 => format!("ADD {} {}, ALGORITHM = INSTANT", self.column_name(), self.dialect_type()),
            3 => format!("DROP {name}, ALGORITHM = INSTANT"),
            4 if has_invisible => format!("ADD INDEX {} ({}) INVISIBLE", self.fresh("ix"), self.indexable(table)?),
            5 if has_invisible => format!("ALTER INDEX {} {visibility}", self.pick(&table.indexes)?),
            6 if has_invisible => format!("ALTER COLUMN {name} SET {visibility}"),
            7 if column.is_integer() && self.target_has(Capability::FunctionalIndex) => format!("ADD INDEX (({name} + 1))"),
            8 if column.is_integer() && self.target_has(Capability::ExpressionDefault) => {
                format!("ALTER {name} SET DEFAULT (2 * 3)")
            }
            _ => format!(
                "ADD ({} {}, {} INT)",
                self.column_name(),
                self.dialect_type(),
                self.fresh("c")
            ),
        })
    }

    fn mariadb_statement(&mut self, table: &Table) -> Option<String> {
        let name = &table.name;
        Some(match self.random.below(8) {
            0 if self.has("drop") => format!(
                "CREATE OR REPLACE TABLE {name} (id INT PRIMARY KEY, {} {})",
                self.column_name(),
                self.dialect_type()
            ),
            1 => format!(
                "CREATE OR REPLACE INDEX {} ON {name} ({})",
                self.index_name(table),
                self.indexable(table)?
            ),
            2 => format!(
                "CREATE INDEX IF NOT EXISTS {} ON {name} ({})",
                self.index_name(table),
                self.indexable(table)?
            ),
            3 => format!("DROP INDEX IF EXISTS {} ON {name}", self.index_name(table)),
            4 if self.has("unique") => format!("ALTER IGNORE TABLE {name} ADD UNIQUE ({})", self.indexable(table)?),
            5 => format!("ALTER ONLINE TABLE {name} ADD {} {}", self.column_name(), self.column_type()),
            _ => {
                let wait = self.one_of(&["WAIT 30", "NOWAIT"]);
                format!("ALTER TABLE IF EXISTS {name} {wait} {}", self.clause(table)?)
            }
        })
    }

    fn mariadb_clause(&mut self, table: &Table) -> Option<String> {
        let other = self.pick(table.columns.iter().filter(|column| column.name != table.key().name))?;
        let new = self.column_name();
        let either = if self.chance(50) { &other.name } else { &new };
        let text = table.columns.iter().find(|column| column.data_type == "text");
        let has_invisible = self.target_has(Capability::Invisible);
        Some(match self.random.below(15) {
            0 => format!("ADD COLUMN IF NOT EXISTS {either} {}", self.column_type()),
            1 => format!(
                "ADD COLUMN IF NOT EXISTS ({either} INT, {} {})",
                self.fresh("c"),
                self.dialect_type()
            ),
            2 => format!("DROP COLUMN IF EXISTS {either}, ADD {} INT", self.fresh("c")),
            3 => format!(
                "CHANGE COLUMN IF EXISTS {either} {} {}",
                self.fresh("c"),
                self.changed_type(other)?
            ),
            4 => format!(
                "ADD INDEX IF NOT EXISTS {} ({})",
                self.index_name(table),
                self.indexable(table)?
            ),
            5 if self.has("unique") => format!("ADD UNIQUE ({}) USING HASH", self.indexable(table)?),
            6 if has_invisible => format!("ADD INDEX {} ({}) IGNORED", self.fresh("ix"), self.indexable(table)?),
            7 if has_invisible => format!("ALTER INDEX {} IGNORED", self.pick(&table.indexes)?),
            8 if text.is_none() => format!("ADD {new} TEXT, ADD INDEX ({new})"),
            8 if self.target_has(Capability::LongUniqueKey) => format!("ADD UNIQUE ({})", text?.name),
            8 => format!("ADD INDEX ({})", text?.name),
            9 if self.target_has(Capability::Check) => format!("ADD {new} INT CHECK ({new} >= 0 AND {new} <= 999999)"),
            10 => format!(
                "DROP CONSTRAINT IF EXISTS {}",
                self.pick(&table.checks).map_or("missing", String::as_str)
            ),
            11 => {
                let key = self.pick(&table.foreign_keys);
                format!("DROP FOREIGN KEY IF EXISTS {}", key.map_or("missing", |key| &key.name))
            }
            12 => format!("RENAME COLUMN IF EXISTS {either} TO {}", self.fresh("c")),
            _ => format!("ADD {new} {}", self.dialect_type()),
        })
    }

    /// The name of an existing index, or a new name.
    fn index_name(&mut self, table: &Table) -> String {
        let existing = self.pick(&table.indexes).filter(|_| self.chance(50));
        existing.cloned().unwrap_or_else(|| self.fresh("ix"))
    }
}
