//! Expectations come from MySQL 8.0.33 and 9.7.4. `tests/ddl/interpreter.rs` compares more statements with running servers.

use super::*;
use crate::core::table::definition::definition_lines;
use crate::core::table::schema::ColumnKind;

const COLLATION: &str = "utf8mb4_0900_ai_ci";

fn create(text: &str) -> Result<TableSchema> {
    created(&TableName::new("s", "t"), text.as_bytes(), &DdlSession::default(), COLLATION)
}

fn alter(before: &TableSchema, clauses: &str) -> Result<TableSchema> {
    altered(
        before,
        format!("ALTER TABLE s.t {clauses}").as_bytes(),
        &DdlSession::default(),
        COLLATION,
    )
}

fn table(elements: &str) -> TableSchema {
    create(&format!("CREATE TABLE t ({elements})")).unwrap()
}

fn lines(table: &TableSchema) -> Vec<&str> {
    definition_lines(&table.create_sql).into_iter().map(str::trim_start).collect()
}

fn key(table: &TableSchema) -> Option<(&str, &[usize])> {
    table.key.as_ref().map(|key| (key.index.as_str(), &key.columns[..]))
}

#[test]
fn column_definitions_match_server_output() {
    for (written, printed) in [
        ("BOOL DEFAULT TRUE", "tinyint(1) DEFAULT '1'"),
        ("INT(5) ZEROFILL DEFAULT 3", "int(5) unsigned zerofill DEFAULT '00003'"),
        ("INTEGER(11) DEFAULT -1.5", "int DEFAULT '-2'"),
        ("SERIAL", "bigint unsigned NOT NULL AUTO_INCREMENT"),
        ("FIXED(6,2) DEFAULT 9.995", "decimal(6,2) DEFAULT '10.00'"),
        ("FLOAT(24) DEFAULT 1.23456789", "float DEFAULT '1.23457'"),
        ("FLOAT(25) DEFAULT 1e15", "double DEFAULT '1e15'"),
        ("BIT(4) DEFAULT 5", "bit(4) DEFAULT b'101'"),
        ("TIME(2) DEFAULT '1:2'", "time(2) DEFAULT '01:02:00.00'"),
        (
            "DATETIME(3) DEFAULT '2020-1-2'",
            "datetime(3) DEFAULT '2020-01-02 00:00:00.000'",
        ),
        (
            "TIMESTAMP ON UPDATE NOW()",
            "timestamp NULL DEFAULT NULL ON UPDATE CURRENT_TIMESTAMP",
        ),
        ("BINARY(3) DEFAULT 'a'", r"binary(3) DEFAULT 'a\0\0'"),
        (
            "CHAR(4) DEFAULT '😀' COMMENT 'it''s'",
            "char(4) DEFAULT 0xF09F9880 COMMENT 'it''s'",
        ),
        (
            "NCHAR(2) BINARY NOT NULL",
            "char(2) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin NOT NULL",
        ),
        ("VARCHAR(3) CHARSET binary", "varbinary(3) DEFAULT NULL"),
        ("TEXT(63)", "tinytext"),
        ("TEXT(64)", "text"),
        ("LONG VARBINARY", "mediumblob"),
        ("SET('a ', 'b') DEFAULT 'B,a'", "set('a','b') DEFAULT 'a,b'"),
    ] {
        let table = table(&format!("c {written}"));
        assert_eq!(lines(&table)[0], format!("`c` {printed}"));
        assert_eq!(alter(&table, "FORCE").unwrap(), table, "{written}");
    }
}

#[test]
fn clauses_match_old_names_and_positions_match_new_names() {
    let before = table("a INT, b INT, c INT, PRIMARY KEY (b, a)");
    let after = alter(
        &before,
        "ADD d INT AFTER e, CHANGE a b INT, RENAME COLUMN b TO a, CHANGE c e INT FIRST",
    )
    .unwrap();
    let names: Vec<_> = after.columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(names, ["e", "b", "a", "d"]);
    assert_eq!(key(&after), Some(("PRIMARY", &[2, 1][..])));
    assert!(!after.columns[1].is_nullable);
}

#[test]
fn row_key_follows_generated_index_names() {
    let before = table("a INT NOT NULL, b INT NOT NULL, KEY (a), UNIQUE (a, b), UNIQUE (b)");
    assert_eq!(
        (key(&before), before.has_secondary_unique),
        (Some(("a_2", &[0, 1][..])), true)
    );
    let after = alter(&before, "DROP CONSTRAINT a_2").unwrap();
    assert_eq!((key(&after), after.has_secondary_unique), (Some(("b", &[1][..])), false));
    assert_eq!(key(&alter(&before, "DROP b").unwrap()), Some(("a_2", &[0][..])));
}

#[test]
fn unique_key_replaces_the_implicit_index_of_a_foreign_key() {
    let before = table("p INT NOT NULL, FOREIGN KEY (p) REFERENCES parent (id)");
    assert_eq!(key(&alter(&before, "ADD UNIQUE (p)").unwrap()), Some(("p", &[0][..])));
    let create_sql = "CREATE TABLE `t` (\n  `p` int NOT NULL,\n  KEY `p` (`p`),\n  \
                      CONSTRAINT `t_ibfk_1` FOREIGN KEY (`p`) REFERENCES `parent` (`id`)\n) ENGINE=InnoDB DEFAULT CHARSET=latin1";
    let inspected = TableSchema {
        create_sql: create_sql.into(),
        ..before
    };
    assert!(alter(&inspected, "ADD UNIQUE (p)").is_err(), "the name is either p or p_2");
}

#[test]
fn conversion_widens_text_and_skips_binary_columns() {
    let before = create("CREATE TABLE t (a TEXT, b VARCHAR(10), c BLOB) CHARSET latin1").unwrap();
    let after = alter(&before, "CONVERT TO CHARACTER SET utf8mb4").unwrap();
    let kinds: Vec<_> = after.columns.iter().map(|column| column.kind.to_string()).collect();
    assert_eq!(kinds, ["mediumtext", "varchar of 40 bytes", "blob"]);
    assert_eq!(alter(&before, "DEFAULT CHARSET utf8mb4").unwrap().columns, before.columns);
}

#[test]
fn labels_keep_supplementary_characters() {
    let mut before = table("a ENUM('😀', 'b')");
    before.create_sql = before.create_sql.replace('😀', "?");
    let members = vec!["😀".to_owned(), "b".to_owned()];
    assert_eq!(
        alter(&before, "ADD b INT").unwrap().columns[0].kind,
        ColumnKind::Enum { members }
    );
}

#[test]
fn create_like_gets_new_name_and_no_counter() {
    let model = create("CREATE TABLE t (id SERIAL) AUTO_INCREMENT = 5").unwrap();
    let copy = created_like(&TableName::new("s", "u"), &model);
    assert_eq!(
        copy.create_sql,
        model.create_sql.replace("`t`", "`u`").replace(" AUTO_INCREMENT=5", "")
    );
    assert_eq!((copy.columns, copy.key), (model.columns, model.key));
}

#[test]
fn uncertain_statements_are_unsupported() {
    for text in [
        "(a UUID)",
        "(LIKE text)",
        "(a INT) SELECT 1 AS b",
        "(a INT SPARSE)",
        "(a ENUM('中') CHARSET latin1)",
    ] {
        assert!(create(&format!("CREATE TABLE t {text}")).is_err(), "{text}");
    }
    let before = table("a ENUM('é')");
    for clauses in [
        "DROP b",
        "ADD b INT AFTER c",
        "ADD SYSTEM VERSIONING",
        "CONVERT TO CHARSET latin1",
    ] {
        assert!(alter(&before, clauses).is_err(), "{clauses}");
    }
}

#[test]
fn truncated_and_deeply_nested_statements_do_not_panic() {
    let text = "CREATE TABLE t (a ENUM('é\\'') DEFAULT 'é', b DECIMAL(5,2) DEFAULT -1.5e1, c INT AS ((b)), UNIQUE (a, (b + 1)))";
    for end in 0..text.len() {
        assert!(
            created(
                &TableName::new("s", "t"),
                &text.as_bytes()[..end],
                &DdlSession::default(),
                COLLATION
            )
            .is_err()
        );
    }
    table(&format!("a INT AS {}1{}", "(".repeat(50_000), ")".repeat(50_000)));
}

#[test]
fn database_options_yield_a_collation() {
    let session = DdlSession {
        utf8mb4_collation: Some(45),
        ..DdlSession::default()
    };
    for (text, expected) in [
        ("CREATE DATABASE IF NOT EXISTS d", None),
        (
            "CREATE SCHEMA d /*!40100 DEFAULT CHARSET utf8mb4 */ DEFAULT ENCRYPTION='N'",
            Some("utf8mb4_general_ci"),
        ),
        ("ALTER DATABASE CHARACTER SET = 'UTF8'", Some("utf8mb3_general_ci")),
        ("ALTER DATABASE charset COLLATE latin1_bin CHARSET latin1", Some("latin1_bin")),
        ("ALTER DATABASE d READ ONLY = 1", None),
    ] {
        assert_eq!(
            database_collation(text.as_bytes(), &session).unwrap().as_deref(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn resolves_collation_ids() {
    assert_eq!(
        (0..=u16::MAX).filter_map(collation_name).count(),
        286 + 2,
        "those of MySQL, and two of MariaDB"
    );
    let names = [8, 63, 224, 304].map(|id| collation_name(id).unwrap());
    assert_eq!(
        names,
        [
            "latin1_swedish_ci",
            "binary",
            "utf8mb4_unicode_ci",
            "utf8mb4_ja_0900_as_cs_ks"
        ]
    );
}
