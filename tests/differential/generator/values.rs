//! Scenarios in which servers disagree about values: type changes over awkward rows, and keys that depend on a collation.

use super::Generator;
use super::capabilities::Capability;
use crate::support::servers::Dialect;

/// A column's type, its values, and the types that it may be changed to.
type Conversion = (&'static str, &'static [&'static str], &'static [&'static str]);

const CONVERSIONS: &[Conversion] = &[
    (
        "DATETIME(6)",
        &[
            "'2025-12-31 23:59:59.7'",
            "'2024-02-29 12:00:00.4995'",
            "'2024-01-01 00:00:00.5'",
            "NULL",
        ],
        &[
            "DATETIME",
            "DATETIME(3)",
            "DATE",
            "TIME",
            "VARCHAR(30)",
            "BIGINT",
            "TIMESTAMP NULL",
        ],
    ),
    (
        "TIME(3)",
        &["'23:59:59.999'", "'-00:00:00.5'", "'838:59:58.5'"],
        &["TIME", "TIME(1)", "VARCHAR(20)", "INT"],
    ),
    // The hours that daylight saving time skips and repeats.
    (
        "DATETIME",
        &[
            "'2024-03-31 02:30:00'",
            "'2024-10-27 02:30:00'",
            "'2024-07-01 12:00:00'",
            "'1960-01-01 00:00:00'",
            "NULL",
        ],
        &["TIMESTAMP NULL", "DATETIME NOT NULL"],
    ),
    (
        "TIMESTAMP(1) NULL",
        &[
            "'2024-03-31 01:59:59.9'",
            "'2024-10-27 02:30:00'",
            "'2024-07-01 12:00:00'",
            "NULL",
        ],
        &[
            "DATETIME(1)",
            "TIMESTAMP NULL",
            "TIMESTAMP(1) NOT NULL DEFAULT '2020-01-01 00:00:00'",
            "VARCHAR(30)",
        ],
    ),
    (
        "FLOAT",
        &["0.1", "16777217", "1e-10", "3.4e38", "2.5", "-0.5"],
        &["DOUBLE", "VARCHAR(30)", "DECIMAL(12,4)", "INT"],
    ),
    (
        "DOUBLE",
        &["0.30000000000000004", "1e15", "1e300", "2.5", "1.005", "123456789.125"],
        &["FLOAT", "VARCHAR(30)", "VARCHAR(6)", "DECIMAL(10,2)", "BIGINT"],
    ),
    (
        "DECIMAL(20,6)",
        &["0.5", "-2.5", "99999999999999.999999", "1.005"],
        &["DECIMAL(6,2)", "DECIMAL(22,7)", "FLOAT", "DOUBLE", "INT", "VARCHAR(30)"],
    ),
    (
        "VARCHAR(30)",
        &["'1e3'", "' 12 '", "'1.5'", "'12abc'", "''", "'0.1'", "'2024-1-2'", "NULL"],
        &[
            "INT",
            "DOUBLE",
            "DECIMAL(8,1)",
            "DATE",
            "CHAR(30)",
            "VARCHAR(2)",
            "BINARY(8)",
            "VARCHAR(30) NOT NULL",
        ],
    ),
    (
        "BIGINT",
        &["-1", "300", "4294967296", "69", "NULL"],
        &[
            "TINYINT",
            "INT UNSIGNED",
            "BIGINT UNSIGNED",
            "BIGINT NOT NULL",
            "BIGINT NOT NULL DEFAULT 5",
            "YEAR",
            "FLOAT",
        ],
    ),
    (
        "VARCHAR(20) CHARACTER SET utf8mb4",
        &["'groß'", "'€'", "'😀'", "'日本'", "'x '"],
        &[
            "VARCHAR(20) CHARACTER SET latin1",
            "VARCHAR(20) CHARACTER SET utf8mb3",
            "VARCHAR(20) CHARACTER SET ascii",
            "VARBINARY(20)",
        ],
    ),
    (
        "VARBINARY(20)",
        &["x'ff'", "x'c3a9'", "x'6100'", "x'81'"],
        &[
            "VARCHAR(20) CHARACTER SET latin1",
            "VARCHAR(20) CHARACTER SET utf8mb4",
            "BINARY(4)",
        ],
    ),
    (
        "ENUM('a','b','c')",
        &["'a'", "'b'", "'c'", "NULL"],
        &[
            "ENUM('c','a','b')",
            "ENUM('a','b','c','d')",
            "ENUM('a','c','x')",
            "ENUM('A','B','C') NOT NULL",
            "SET('c','b','a')",
            "INT",
        ],
    ),
    (
        "SET('a','b','c')",
        &["'a,c'", "'b'", "''", "'a,b,c'"],
        &[
            "SET('c','b','a')",
            "SET('a','b','c','d')",
            "SET('a','x','c')",
            "VARCHAR(20)",
            "INT",
        ],
    ),
];

impl Generator<'_, '_> {
    /// Adds a column, fills it with awkward values, and changes its type outside strict mode.
    pub(super) fn convert_column(&mut self) -> Option<()> {
        let table = self.table(|_| true)?;
        let (name, key) = (&table.name, &table.key().name);
        let (old_type, values, new_types) = *self.pick(CONVERSIONS)?;
        let column = self.fresh("c");
        let new_type = self.one_of(new_types);
        let cases: Vec<_> = values
            .iter()
            .enumerate()
            .map(|(at, value)| format!("WHEN {at} THEN {value}"))
            .collect();
        let zone = self.one_of(&["'Europe/Berlin'", "'Europe/Berlin'", "@zone"]);
        self.trial.run("SET @zone = @@time_zone");
        self.trial.append(&format!("SET sql_mode = '', time_zone = {zone}"));
        self.append_all(&[
            format!("ALTER TABLE {name} ADD {column} {old_type}"),
            format!(
                "UPDATE {name} SET {column} = CASE {key} % {} {} END",
                cases.len(),
                cases.join(" ")
            ),
            format!("ALTER TABLE {name} MODIFY {column} {new_type}"),
        ]);
        self.trial.append("SET sql_mode = DEFAULT, time_zone = @zone");
        self.refresh();
        Some(())
    }

    /// Creates a table whose primary key the servers may compare or sort differently.
    pub(super) fn create_with_odd_key(&mut self) -> Option<()> {
        let name = self.free_name();
        let key = self.fresh("k");
        let key_type = match self.source {
            Dialect::MariaDb => self.one_of(&["UUID", "INET6", "VARCHAR(20)"]),
            _ => "VARCHAR(20)",
        };
        let sql = format!("CREATE TABLE {name} (id INT, {key} {key_type} PRIMARY KEY) CHARSET utf8mb4");
        self.ddl(&sql).then_some(())?;
        let sql = self.insert(&self.named(&name)?, 14);
        self.trial.run(&sql);
        if key_type.starts_with("VARCHAR") {
            let second = if self.target_has(Capability::NoPadCollation) {
                "x "
            } else {
                "y"
            };
            // The source keeps those that its collation distinguishes.
            let rows = ["🍣", "🍺", "x", second, "X"].map(|text| format!("({}, '{text}')", self.new_id()));
            self.trial
                .run(&format!("INSERT IGNORE INTO {name} VALUES {}", rows.join(", ")));
        }
        Some(())
    }

    /// Creates children whose foreign key equals their parent's key only under the collation, and changes the parents.
    pub(super) fn cascade_over_strings(&mut self) -> Option<()> {
        let parent = self.free_name_in("{a}");
        let key = self.fresh("k");
        let options = self.one_of(&["", " CHARSET utf8mb4", " CHARSET latin1", " COLLATE utf8mb4_bin"]);
        self.ddl(&format!(
            "CREATE TABLE {parent} (id INT, {key} VARCHAR(20) PRIMARY KEY){options}"
        ))
        .then_some(())?;
        let child = self.free_name_in("{a}");
        let column = self.fresh("r");
        self.ddl(&format!(
            "CREATE TABLE {child} (id INT PRIMARY KEY, {column} VARCHAR(20), \
             FOREIGN KEY ({column}) REFERENCES {parent} ({key}) ON DELETE CASCADE ON UPDATE CASCADE){options}"
        ));
        let parents = ["x", "e", "z"].map(|text| format!("({}, '{text}')", self.new_id()));
        let children = ["x", "x ", "X", "e ", "é", "z"].map(|text| format!("({}, '{text}')", self.new_id()));
        self.trial.run(&format!("INSERT INTO {parent} VALUES {}", parents.join(", ")));
        self.trial
            .run(&format!("INSERT IGNORE INTO {child} VALUES {}", children.join(", ")));
        self.trial.run(&format!("DELETE FROM {parent} WHERE {key} = 'x'"));
        self.trial.run(&format!("UPDATE {parent} SET {key} = 'f' WHERE {key} = 'e'"));
        Some(())
    }
}
