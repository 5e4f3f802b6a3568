//! Tests that need no server. tests/ddl/corpus compares the model with real ones.

use super::change::TableChange;
use super::collation::SqlCollation;
use super::compare::{Discrepancy, differences};
use super::safety::{Circumstances, row_risk, unportable_columns};
use super::server::ServerVersion;
use super::session::{DdlSession, sql_mode};
use super::translate::for_target;
use super::{Result, StatementContext, TableDefinition};
use crate::sql::name::TableName;

const MYSQL_5_7: ServerVersion = ServerVersion::mysql(50_744);
const MYSQL: ServerVersion = ServerVersion::mysql(80_402);
const MARIADB: ServerVersion = ServerVersion::mariadb(110_803);

fn session(server: ServerVersion) -> DdlSession {
    DdlSession {
        server,
        sql_mode: sql_mode::STRICT_TRANS_TABLES,
        ..DdlSession::default()
    }
}

fn with_context<T>(server: ServerVersion, sql: &str, action: impl FnOnce(StatementContext<'_>) -> T) -> T {
    action(StatementContext {
        text: sql.as_bytes(),
        session: &session(server),
        table: &TableName::new("s", "t"),
        schema_collation: &SqlCollation::named("utf8mb4_bin").unwrap(),
        current_indexes: &[],
    })
}

fn create(server: ServerVersion, elements: &str) -> Result<TableDefinition> {
    with_context(server, &format!("CREATE TABLE t ({elements})"), TableDefinition::create)
}

fn risk(source: ServerVersion, before: &TableDefinition, sql: &str, target: ServerVersion) -> Result<Option<String>> {
    let (after, intent) = with_context(source, sql, |context| before.alter(context))?;
    let change = TableChange {
        before,
        after: &after,
        intent: &intent,
    };
    change.statement(&TableName::new("s", "t"), before, source);
    let circumstances = Circumstances {
        session: &session(source),
        target,
        is_by_tool: false,
        has_all_rows: true,
        may_keep_wider_columns: false,
        plain_columns: &[],
        omitted_columns: &[],
    };
    Ok(row_risk(change, circumstances))
}

#[test]
fn only_listed_changes_are_safe() {
    let before = create(
        MARIADB,
        "id INT PRIMARY KEY, n INT, d DECIMAL(6,2), s VARCHAR(9), f FLOAT, at DATETIME(3)",
    )
    .unwrap();
    // Whether the change is safe on a like server, and on one of the other family.
    for (clause, expected) in [
        ("TABLE t ADD x INT DEFAULT 5, ADD KEY (n), DROP f", [true, true]),
        ("TABLE t MODIFY n BIGINT, MODIFY s TEXT, MODIFY d DECIMAL(9,3)", [true, true]),
        ("TABLE t MODIFY n TINYINT NOT NULL", [true, true]),
        ("TABLE t ADD x INT DEFAULT (n + 1)", [true, true]),
        ("TABLE t ADD UNIQUE (n)", [true, true]),
        ("TABLE t MODIFY at DATETIME", [true, false]),
        ("TABLE t MODIFY f VARCHAR(30)", [true, false]),
        ("TABLE t MODIFY d DECIMAL(6,1)", [true, false]),
        ("TABLE t ADD x INT AUTO_INCREMENT UNIQUE", [true, false]),
        ("TABLE t ADD x JSON NOT NULL", [true, false]),
        ("TABLE t ADD x CHAR(36) DEFAULT (UUID())", [false, false]),
        ("TABLE t ADD x INT DEFAULT (unheard_of(n))", [false, false]),
        ("IGNORE TABLE t ADD UNIQUE (n)", [false, false]),
        ("IGNORE TABLE t MODIFY n TINYINT", [false, false]),
        ("IGNORE TABLE t ADD UNIQUE (id, n)", [true, true]),
    ] {
        let is_safe = |target| risk(MARIADB, &before, &format!("ALTER {clause}"), target).unwrap().is_none();
        assert_eq!([MARIADB, MYSQL].map(is_safe), expected, "{clause}");
    }
}

#[test]
fn generated_columns_cross_families_only_with_listed_functions() {
    for (column, is_portable) in [
        ("INT AS (n * 2 + 1)", true),
        ("TEXT AS (CONCAT(s, '-', n))", true),
        ("DECIMAL(9,4) AS (n / 3)", false),
        ("TEXT AS (CONCAT(f))", false),
        ("DOUBLE AS (n + 1)", false),
        ("TEXT AS (j->>'$.a')", false),
    ] {
        let table = create(MYSQL, &format!("n INT, s VARCHAR(9), f FLOAT, j JSON, g {column} STORED")).unwrap();
        assert_eq!(unportable_columns(&table, MARIADB).is_empty(), is_portable, "{column}");
        assert!(unportable_columns(&table, MYSQL_5_7).is_empty());
    }
}

#[test]
fn generated_columns_cross_from_mysql_5_7_only_with_listed_functions_and_ascii_literals() {
    for column in ["INT AS (s REGEXP 'a')", "TEXT AS (CONCAT(s, 'é'))", "TEXT AS (b & b)"] {
        let table = create(MYSQL_5_7, &format!("s VARCHAR(9), b BINARY(2), g {column} STORED")).unwrap();
        let stored = TableDefinition::try_from(String::from(table)).unwrap();
        assert_eq!(unportable_columns(&stored, MYSQL), ["g"], "{column}");
        assert!(unportable_columns(&stored, MYSQL_5_7).is_empty());
    }
}

#[test]
fn expressions_are_compared_by_meaning() {
    use Discrepancy::{Changed, Undecided};
    for (own, other, expected) in [
        ("a >= 0 AND a <= 5", "((`a` >= 0) and (`A` <= 5))", None),
        ("a + b * 2 != 1", "(a + (b * 2)) <> 1", None),
        ("LCASE(a) = 'x'", "lower(a) = _utf8mb4'x'", None),
        ("a BETWEEN 1 AND 2 AND b", "(a between 1 and 2) and b", None),
        (
            "DATE(a) > DATE_ADD(b, INTERVAL 1 DAY)",
            "cast(a as date) > (b + interval 1 day)",
            None,
        ),
        ("MOD(a + 1, 2) = 0", "(a + 1) % 2 = 0", None),
        ("a > 0", "a > 1", Some(Changed)),
        ("a > 0", "a >= 0", Some(Changed)),
        ("a > 0", "b > 0", Some(Changed)),
        ("(a + b) * 2 > 0", "a + b * 2 > 0", Some(Undecided)),
        ("NOT (a = 1)", "a <> 1", Some(Undecided)),
    ] {
        let [expected_table, found] = [own, other].map(|check| create(MYSQL, &format!("a INT, b INT, CHECK ({check})")).unwrap());
        assert_eq!(
            differences(&expected_table, &found).first().map(|own| own.kind),
            expected,
            "{own}"
        );
    }
}

#[test]
fn hostile_definitions_are_refused() {
    let nested = format!("(a INT AS {}1{})", "(".repeat(50_000), ")".repeat(50_000));
    let arrows = format!("(a INT AS (a {}))", "-> ".repeat(50_000));
    for body in [
        "(a INT) VALUES (other.f())",
        "(a INT) SELECT 1",
        "(a INT) /*!50000 SELECT 1 */",
        "(a INT) /*M! AS SELECT 1 */",
        "(a INT); DROP TABLE u",
        "LIKE mysql.user",
        "(a INT DEFAULT (other.f()))",
        "(a INT DEFAULT (`f`()))",
        "(a INT DEFAULT ((SELECT 1)))",
        "(a INT DEFAULT (@a))",
        "(a INT DEFAULT (SETVAL(s, 1)))",
        "(a INT) ENGINE=`InnoDB SELECT 1`",
        "(a INT) COLLATE=`utf8mb4_bin SELECT 1`",
        "(a INT) ROW_FORMAT=`DYNAMIC SELECT 1`",
        "(a INT) UNION=(mysql.user)",
        "(a `INT) SELECT 1`)",
        "(a INT(4000000000) ZEROFILL DEFAULT 1)",
        &nested,
        &arrows,
    ] {
        assert!(
            TableDefinition::parse(&format!("CREATE TABLE t {body}"), "s").is_err(),
            "{body:.60}"
        );
    }
}

#[test]
fn translation_removes_access_to_files_and_other_servers() {
    let text = "CREATE TABLE t (a INT) ENGINE=CONNECT CONNECTION='x' DATA DIRECTORY='/etc' `file_name`='/etc/passwd'";
    let table = for_target(&TableDefinition::parse(text, "s").unwrap(), "t", MARIADB).table;
    assert_eq!((table.engine, table.options), Default::default());
}

#[test]
fn long_chains_of_operators_do_not_overflow_the_stack() {
    for operator in ["NOT ", "- ", "a + ", "a = NOT "] {
        let table = create(MYSQL, &format!("a INT, CHECK ({}a)", operator.repeat(5_000))).unwrap();
        assert_eq!(differences(&table, &table), []);
    }
}

/// Replaces each word of the hand-written statements with another word of the same statement.
#[test]
fn damaged_statements_never_panic() {
    let mut before = TableDefinition::default();
    for line in include_str!("../../../../tests/ddl/corpus/statements.sql").lines() {
        let words: Vec<&str> = line.split_inclusive([' ', '(', ')', ',']).collect();
        for at in 2..words.len() {
            let mut damaged = words.clone();
            damaged[at] = words[at * 7 % words.len()];
            let sql = damaged.concat();
            let server = [MYSQL, MARIADB, MYSQL_5_7][at % 3];
            risk(server, &before, &sql, MYSQL).ok();
            if let Ok(table) = with_context(server, &sql, TableDefinition::create) {
                for_target(&table, "t", MARIADB)
                    .table
                    .create_statement(&TableName::new("s", "t"));
            }
        }
        before = with_context(MYSQL, line, TableDefinition::create).unwrap_or(before);
    }
}
