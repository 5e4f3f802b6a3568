//! Schema changes that roll over two shards, in a model of the target.

use peer_schema::definition::compare::differences;
use peer_schema::definition::{ChangeIntent, StatementContext, TableDefinition};
use peer_schema::sql::name::TableName;
use peer_schema::table::{DeletedRows, OwnedRows, TableAttributes, TargetRole};

use super::reconciliation::{ExpectedTable, OtherShard, Reconciliation};
use super::rules::{Occupancy, Tenancy};

fn run(before: Option<&TableDefinition>, sql: &str) -> (TableDefinition, ChangeIntent) {
    let context = StatementContext {
        text: sql.as_bytes(),
        session: &Default::default(),
        table: &TableName::new("shop", "t"),
        schema_collation: &Default::default(),
        current_indexes: &[],
    };
    match before {
        Some(before) => before.alter(context).unwrap(),
        None => (TableDefinition::create(context).unwrap(), ChangeIntent::default()),
    }
}

fn table(columns: &str) -> TableDefinition {
    run(None, &format!("CREATE TABLE t (id INT PRIMARY KEY, {columns})")).0
}

struct Shards {
    target: TableDefinition,
    shards: [OtherShard; 2],
}

impl Shards {
    fn new(columns: &str) -> Self {
        let shard = OtherShard {
            who: "a shard".into(),
            attributes: TableAttributes {
                deleted_rows: DeletedRows::Removed,
                owned_rows: OwnedRows::ByOrigin,
                target: TargetRole::Replica,
            },
            definition: table(columns),
            retired_columns: Vec::new(),
        };
        Self {
            target: table(columns),
            shards: [shard.clone(), shard],
        }
    }

    fn alter(&mut self, at: usize, clauses: &str) -> Option<ExpectedTable> {
        let shard = &self.shards[at];
        let (wanted, intent) = run(Some(&shard.definition), &format!("ALTER TABLE t {clauses}"));
        let reconciliation = Reconciliation {
            tenancy: Tenancy {
                attributes: shard.attributes,
                occupancy: Occupancy::Shards,
            },
            current: &self.target,
            recorded: Some(&shard.definition),
            wanted: &wanted,
            intent: Some(&intent),
            shards: std::slice::from_ref(&self.shards[1 - at]),
            retired_columns: &shard.retired_columns,
            protected_columns: &[],
            may_narrow: true,
        };
        let expected = reconciliation.expected().ok()?;
        self.target = expected.after.clone();
        self.shards[at].definition = wanted;
        self.shards[at].retired_columns = expected.retired_columns.clone();
        Some(expected)
    }
}

#[test]
fn target_accepts_both_definitions_until_the_last_shard_has_changed() {
    for (first, clauses, between) in [
        ("a INT", "ADD b INT NOT NULL FIRST", "a INT, b INT NOT NULL DEFAULT 0"),
        ("a INT NOT NULL", "DROP a", "a INT"),
        ("a INT", "MODIFY a BIGINT", "a BIGINT"),
        ("a BIGINT", "MODIFY a INT NOT NULL", "a BIGINT"),
        ("a INT", "CHANGE a b INT", "a INT, b INT"),
        ("a INT, KEY k (a)", "CHANGE a b INT", "a INT, b INT, KEY k (a)"),
        ("a INT, UNIQUE k (a)", "CHANGE a b INT", "a INT, b INT"),
        ("a INT", "ADD KEY k (a)", "a INT, KEY k (a)"),
        ("a INT, KEY k (a)", "DROP KEY k", "a INT, KEY k (a)"),
        ("a INT", "ADD UNIQUE k (a)", "a INT"),
        ("a INT, UNIQUE k (a)", "DROP KEY k", "a INT"),
        ("a INT", "ADD g INT AS (a + 1), ADD UNIQUE (g)", "a INT, g INT AS (a + 1)"),
    ] {
        let mut shards = Shards::new(first);
        assert_eq!(
            differences(&table(between), &shards.alter(0, clauses).unwrap().after),
            [],
            "{clauses}"
        );
        shards.alter(1, clauses).unwrap();
        assert_eq!(differences(&shards.shards[0].definition, &shards.target), [], "{clauses}");
    }
}

#[test]
fn shard_is_stale_unless_its_rows_already_have_the_right_values() {
    for (first, second, is_stale) in [
        ("ADD b INT", "ADD b INT", false),
        ("ADD b INT NOT NULL", "ADD b INT NOT NULL", false),
        ("ADD b INT DEFAULT 1", "ADD b INT DEFAULT 2", true),
        ("ADD b INT", "ADD b INT NOT NULL", true),
        ("ADD b DATETIME DEFAULT NOW()", "ADD b DATETIME DEFAULT NOW()", true),
        ("ADD b INT", "CHANGE a b INT", true),
        ("ADD b INT", "DROP a, ADD a INT", true),
    ] {
        let mut shards = Shards::new("a INT");
        assert!(shards.alter(0, first).unwrap().stale_columns.is_empty());
        assert_eq!(
            !shards.alter(1, second).unwrap().stale_columns.is_empty(),
            is_stale,
            "{first}; {second}"
        );
    }
}

#[test]
fn values_of_another_shard_are_never_converted() {
    assert_eq!(Shards::new("a DECIMAL(9, 4)").alter(0, "MODIFY a DECIMAL(9, 2)"), None);
}

#[test]
fn old_column_stays_if_any_shard_is_an_archive() {
    let mut shards = Shards::new("a INT");
    shards.shards[0].attributes.deleted_rows = DeletedRows::Kept;
    shards.alter(0, "CHANGE a b INT").unwrap();
    assert_eq!(shards.alter(1, "CHANGE a b INT").unwrap().retired_columns, ["a"]);
}

#[test]
fn another_scale_of_a_float_is_a_conversion() {
    assert!(Shards::new("v DOUBLE").alter(0, "MODIFY v DOUBLE(8, 1)").is_none());
    assert!(Shards::new("v FLOAT(8, 1)").alter(0, "MODIFY v FLOAT(8, 3)").is_none());
}

#[test]
fn unique_column_of_several_shards_is_not_given_another_collation() {
    let recollate = "MODIFY a VARCHAR(9) CHARSET latin1 COLLATE latin1_swedish_ci";
    let column = "a VARCHAR(9) CHARSET latin1 COLLATE latin1_bin";
    assert!(Shards::new(column).alter(0, recollate).is_some());
    assert!(Shards::new(&format!("{column} UNIQUE")).alter(0, recollate).is_none());
}

#[test]
fn archive_is_converted_only_if_its_values_stay_exact() {
    for (before, after, is_exact) in [
        ("INT", "VARCHAR(9)", true),
        ("INT", "INT UNSIGNED", true),
        ("DECIMAL(8, 1)", "DECIMAL(8, 3)", true),
        ("VARCHAR(9) CHARSET utf8mb4", "VARCHAR(9) CHARSET latin1", true),
        ("DECIMAL(8, 3)", "DECIMAL(8, 1)", false),
        ("DECIMAL(8, 3)", "INT", false),
        ("VARCHAR(9)", "INT", false),
        ("ENUM('a', 'b')", "VARCHAR(9)", true),
        ("VARCHAR(9)", "ENUM('a', 'b')", false),
        ("VARCHAR(9)", "SET('a', 'b')", false),
        ("VARCHAR(9)", "CHAR(20)", false),
        ("TEXT CHARSET utf8mb4", "VARCHAR(3) CHARSET latin1", false),
        ("VARCHAR(9) CHARSET latin1", "VARCHAR(3) CHARSET utf8mb4", false),
        ("ENUM('a', 'c')", "ENUM('a', 'C', 'd')", false),
        ("DOUBLE", "FLOAT", false),
        ("DATETIME(6)", "DATETIME", false),
        ("DATETIME", "DATE", false),
        ("INT", "INT AS (id * 2) STORED", false),
        ("DECIMAL(8, 3) AS (id / 3) STORED", "DECIMAL(8, 3)", true),
        ("DECIMAL(8, 3) AS (id / 3) STORED", "DECIMAL(6, 1)", false),
    ] {
        let current = table(&format!("a {before}"));
        let (wanted, intent) = run(Some(&current), &format!("ALTER TABLE t MODIFY a {after}"));
        let reconciliation = Reconciliation {
            tenancy: Tenancy {
                attributes: TableAttributes {
                    deleted_rows: DeletedRows::Kept,
                    owned_rows: OwnedRows::All,
                    target: TargetRole::Replica,
                },
                occupancy: Occupancy::Exclusive,
            },
            current: &current,
            recorded: Some(&current),
            wanted: &wanted,
            intent: Some(&intent),
            shards: &[],
            retired_columns: &[],
            protected_columns: &[],
            may_narrow: true,
        };
        assert_eq!(reconciliation.expected().is_ok(), is_exact, "{before} to {after}");
    }
}
