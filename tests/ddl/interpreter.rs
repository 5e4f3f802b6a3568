//! Compares `core::ddl::interpreter` with the definitions that MySQL produces for the same statements.

use crate::support;

use mysql_async::prelude::Queryable;
use peer::core::ddl::interpreter;
use peer::core::stream::schema_change::DdlSession;
use peer::core::table::schema::{TableName, TableSchema};
use peer::mysql::schema::inspect;
use peer::mysql::session::Session;
use support::schema::TestSchema;
use support::servers::servers;
use support::target::database;

const COLLATION: &str = "utf8mb4_0900_ai_ci";

const DEFAULT_SESSION: &str = r#"
    CREATE TABLE t (a TINYINT(1), b TINYINT(1) UNSIGNED, c INT(5) ZEROFILL DEFAULT 3, d BIGINT ZEROFILL, e INTEGER(11) SIGNED DEFAULT -1.5, f BOOL DEFAULT TRUE)
    ALTER TABLE t ADD (g INT1, h INT2, i INT3, j MIDDLEINT UNSIGNED, k INT4 DEFAULT '007', l INT8 DEFAULT 0x10, m SERIAL)
    ALTER TABLE t ADD n DEC, ADD o NUMERIC(5) DEFAULT 1e2, ADD p FIXED(6,2) ZEROFILL DEFAULT 9.995, ADD q DECIMAL(65,30) DEFAULT -.5
    ALTER TABLE t ADD r FLOAT(24) DEFAULT 1.23456789, ADD s FLOAT(25) DEFAULT 1e15, ADD u REAL(5,2) DEFAULT 1, ADD v DOUBLE PRECISION DEFAULT 1.5e-7
    ALTER TABLE t ADD w FLOAT4 UNSIGNED, ADD x FLOAT8, ADD y BIT DEFAULT 1, ADD z BIT(12) DEFAULT b'0101'

    CREATE TABLE t (a DATE DEFAULT '20-1-2', b TIME(2) DEFAULT '-1 1:2:3.456', c DATETIME(3) DEFAULT 20200102, d YEAR(4) DEFAULT 5, e TIMESTAMP)
    ALTER TABLE t ADD f TIMESTAMP(6) NOT NULL DEFAULT NOW(6) ON UPDATE LOCALTIME(6), ADD g DATETIME DEFAULT '2020-12-31 23:59:59.6'
    ALTER TABLE t ADD h JSON, ADD i POINT NOT NULL SRID 4326, ADD j GEOMETRYCOLLECTION, ADD SPATIAL (i), ADD k DATE DEFAULT (CURRENT_DATE)

    CREATE TABLE t (a CHAR, b CHARACTER VARYING(4) DEFAULT 1.50, c NCHAR(2), d NATIONAL CHAR VARYING(4), e NVARCHAR(5) BINARY, f NCHAR VARCHAR(6))
    ALTER TABLE t ADD g CHAR(3) ASCII BINARY, ADD h CHAR(3) UNICODE, ADD i CHAR(3) BYTE, ADD j VARCHAR(3) CHARACTER SET binary, ADD k TEXT CHARSET binary
    ALTER TABLE t ADD l LONG, ADD m LONG VARBINARY, ADD n LONG VARCHAR CHARSET latin1, ADD o TEXT(63), ADD p TEXT(64), ADD q BLOB(65536), ADD r BLOB(0)
    ALTER TABLE t ADD s BINARY(3) DEFAULT 'a', ADD u VARBINARY(4) DEFAULT x'ff00', ADD v CHAR(4) DEFAULT '😀', ADD w CHAR(9) DEFAULT _utf8mb4'a''\n' "\\ "
    ALTER TABLE t ADD x CHAR(3) CHARSET utf8 COLLATE utf8_bin, ADD y CHAR(3) NOT NULL COLLATE latin1_german1_ci COMMENT 'it''s 😀'
    ALTER TABLE t CONVERT TO CHARACTER SET latin1, DROP v
    ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci, ADD z TEXT CHARSET latin1
    ALTER TABLE t CONVERT TO CHARSET latin1, MODIFY o TEXT, COLLATE latin1_bin
    ALTER TABLE t DEFAULT CHARSET = gbk, MODIFY a CHAR(2), COMMENT 'new'
    ALTER TABLE t CONVERT TO CHARACTER SET DEFAULT
    ALTER TABLE t CONVERT TO CHARACTER SET binary

    CREATE TABLE t (a ENUM('x ', 'it''s', 'a\\b', 'é,') NOT NULL DEFAULT 'X', b SET('a', 'b', 'c') DEFAULT 'c,a', c ENUM('a ') CHARSET binary) CHARSET latin1
    ALTER TABLE t ADD d ENUM('中', '文') CHARSET gbk, ALTER a DROP DEFAULT, ALTER COLUMN b SET DEFAULT '', ALTER c SET INVISIBLE

    CREATE TABLE t (a INT, b INT, c INT, PRIMARY KEY (B, a), UNIQUE (c), KEY (c), UNIQUE (c, a))
    ALTER TABLE t CHANGE a b INT, CHANGE b a BIGINT
    ALTER TABLE t RENAME COLUMN a TO c, RENAME COLUMN c TO a
    ALTER TABLE t ADD d INT AFTER e, CHANGE b e BIGINT AFTER a, ADD f INT FIRST
    ALTER TABLE t DROP c
    ALTER TABLE t DROP PRIMARY KEY
    ALTER TABLE t MODIFY a INT NOT NULL
    ALTER TABLE t ALTER INDEX c_3 INVISIBLE, RENAME INDEX c TO z, RENAME KEY c_2 TO c
    ALTER TABLE t DROP CONSTRAINT c_3
    DROP INDEX z ON t ALGORITHM = COPY
    CREATE UNIQUE INDEX u USING BTREE ON t (e DESC) COMMENT 'c' LOCK = NONE
    ALTER TABLE t DROP e, ADD e BIGINT UNSIGNED NOT NULL

    CREATE TABLE t (a VARCHAR(10) NOT NULL, b TEXT NOT NULL, c INT AS (LENGTH(a)) STORED NOT NULL, UNIQUE (a(5)), UNIQUE (b(9)), UNIQUE ((c + 1)), FULLTEXT (b))
    ALTER TABLE t MODIFY a VARCHAR(5) NOT NULL
    ALTER TABLE t MODIFY a VARCHAR(20) NOT NULL, ADD INDEX ((c * 2)), ADD d INT GENERATED ALWAYS AS (c - -1) VIRTUAL INVISIBLE
    ALTER TABLE t DROP INDEX a, DROP KEY functional_index, MODIFY b CHAR(4) NOT NULL
    ALTER TABLE t ADD CONSTRAINT A UNIQUE (c), ADD CONSTRAINT positive CHECK (c > 0) NOT ENFORCED
    ALTER TABLE t ALTER CHECK positive ENFORCED, ENGINE = InnoDB ROW_FORMAT = DYNAMIC, FORCE, ALGORITHM = COPY
    ALTER TABLE t DROP CONSTRAINT positive

    CREATE TABLE t (id INT KEY, p INT NOT NULL, q INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE, CONSTRAINT fk FOREIGN KEY (q) REFERENCES parent (id))
    ALTER TABLE t ADD UNIQUE (p)
    ALTER TABLE t DROP FOREIGN KEY fk, DROP PRIMARY KEY

    CREATE TABLE IF NOT EXISTS t (id INT SERIAL DEFAULT VALUE, /* a, */ `a``b` INT CHECK (`a``b` > 0), `primary` INT UNIQUE KEY) AUTO_INCREMENT = 5, COMMENT = 'x'
    ALTER TABLE t DROP `primary`, ADD comment INT PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10))
    ALTER TABLE t ADD PARTITION (PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN MAXVALUE)
    ALTER TABLE t DROP PARTITION p0, p1
    ALTER TABLE t ADD first INT FIRST REMOVE PARTITIONING
    ALTER TABLE t DISABLE KEYS, ORDER BY id, comment

    CREATE TABLE t (a CHAR(3) BINARY COLLATE utf8mb4_general_ci, b CHAR(3) CHARSET latin1 BINARY COLLATE latin1_german1_ci)
    ALTER TABLE t CONVERT TO CHARSET latin1, ADD c CHAR(2) BINARY, ADD d CHAR(2) CHARSET gbk BINARY
    ALTER TABLE t COLLATE latin1_bin CHARSET latin1, ADD e CHAR(1)
    ALTER TABLE t COLLATE latin1_danish_ci, CONVERT TO CHARSET latin1
    ALTER TABLE t ADD f TEXT

    CREATE TABLE t (a TINYTEXT NOT NULL, b VARCHAR(10) NOT NULL, UNIQUE (a(255)), UNIQUE (b)) CHARSET latin1
    ALTER TABLE t CONVERT TO CHARSET utf8mb4
    ALTER TABLE t DROP b, ADD b VARCHAR(20) NOT NULL
    ALTER TABLE t MODIFY b INT NOT NULL

    CREATE TABLE t (a INT AUTO_INCREMENT NULL UNIQUE, b TEXT NOT NULL DEFAULT '', c TIMESTAMP DEFAULT '2020-01-01 10:00:00+02:00')
    ALTER TABLE t ADD d TIME DEFAULT 10203, ADD e YEAR DEFAULT '0', ADD f DOUBLE DEFAULT - 1, ADD g BIT(8) DEFAULT 'a'
    ALTER TABLE t ALTER d DROP DEFAULT, RENAME TO t
    ALTER TABLE t ADD FULLTEXT KEY f (b) WITH PARSER ngram, STATS_PERSISTENT = DEFAULT
    ALTER TABLE t DROP b

    CREATE TABLE t (a INT, b DATE, PRIMARY KEY (a, b)) PARTITION BY RANGE COLUMNS (b) (PARTITION q VALUES LESS THAN (MAXVALUE))
    ALTER TABLE t REORGANIZE PARTITION q INTO (PARTITION r VALUES LESS THAN ('2021-01-01'), PARTITION q VALUES LESS THAN (MAXVALUE))
    ALTER TABLE t TRUNCATE PARTITION ALL
    ALTER TABLE t ADD j JSON DEFAULT (JSON_ARRAY(1)), ADD g VARCHAR(9) COLLATE utf8mb4_bin AS (j->>'$.a')
    ALTER TABLE t ALTER j SET DEFAULT (JSON_OBJECT()), ADD `é x` INT, ADD É2 INT NOT NULL
    ALTER TABLE t MODIFY `É X` BIGINT, DROP é2

    CREATE TABLE t (type INT, KEY type (type), status ENUM('a') NOT NULL, date DATE, text TEXT, UNIQUE (status), CONSTRAINT PRIMARY KEY (date))
    ALTER TABLE t CHANGE COLUMN text text LONGTEXT AFTER type, DROP COLUMN date RESTRICT
"#;

const OTHER_SQL_MODE: &str = r#"
    CREATE TABLE "t" ("a""b" REAL, c ENUM('a\', 'b') DEFAULT 'a\', d INT AS ("a""b" + LENGTH('\')))
    ALTER TABLE t ADD "e\" VARCHAR(20000)
"#;

const LEGACY_TIMESTAMPS: &str = r"
    CREATE TABLE t (a TIMESTAMP(2), b TIMESTAMP, c TIMESTAMP NULL, d TIMESTAMP DEFAULT '2020-01-01 00:00:00')
    ALTER TABLE t ADD e TIMESTAMP FIRST, MODIFY c TIMESTAMP
";

const OTHER_UTF8MB4_DEFAULT: &str = r"
    CREATE TABLE t (a CHAR(1), b CHAR(1) CHARSET utf8mb4, c CHAR(1) COLLATE utf8mb4_0900_ai_ci) CHARSET utf8mb4
    ALTER TABLE t COLLATE utf8mb4_0900_ai_ci, ADD d CHAR(1)
    ALTER TABLE t ADD e CHAR(1)
    ALTER TABLE t MODIFY a CHAR(2), ADD f CHAR(1), CHARSET utf8mb4
    ALTER TABLE t CONVERT TO CHARSET utf8mb4
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn interpreted_definitions_match_the_server() {
    compare("sql_mode = ''", DdlSession::default(), DEFAULT_SESSION).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn session_variables_change_the_meaning_of_statements() {
    let session = DdlSession {
        sql_mode: 1 | (1 << 2) | (1 << 20),
        ..DdlSession::default()
    };
    compare(
        "sql_mode = 'REAL_AS_FLOAT,ANSI_QUOTES,NO_BACKSLASH_ESCAPES'",
        session,
        OTHER_SQL_MODE,
    )
    .await;
    let session = DdlSession {
        explicit_timestamps: Some(false),
        time_zone: Some("+08:00".into()),
        ..DdlSession::default()
    };
    compare(
        "sql_mode = '', explicit_defaults_for_timestamp = OFF, time_zone = '+08:00'",
        session,
        LEGACY_TIMESTAMPS,
    )
    .await;
    let session = DdlSession {
        utf8mb4_collation: Some(45),
        ..DdlSession::default()
    };
    compare(
        "default_collation_for_utf8mb4 = utf8mb4_general_ci",
        session,
        OTHER_UTF8MB4_DEFAULT,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn every_server_collation_is_known() {
    for server in [servers().source, servers().target] {
        let mut conn = server.conn().await;
        let collations: Vec<(u16, String)> = conn
            .query("SELECT ID, COLLATION_NAME FROM information_schema.COLLATIONS")
            .await
            .unwrap();
        for (id, name) in collations {
            assert_eq!(interpreter::collation_name(id), Some(name), "collation {id}");
        }
    }
}

/// Runs one statement per line on both servers. Each change is applied to the interpreter's previous result and to the server's.
async fn compare(variables: &str, mut session: DdlSession, script: &str) {
    let schema = TestSchema::new("interpreter").await;
    let name = TableName::new(&schema.base, "t");
    session.default_schema.clone_from(&schema.base);
    for server in [servers().source, servers().target] {
        let mut writer = server.conn().await;
        let mut reader = Session::connect(&database(server)).await.unwrap();
        for sql in [
            // Jobs of other tests read the binlog of the shared servers.
            format!("SET NAMES utf8mb4, sql_log_bin = OFF, explicit_defaults_for_timestamp = ON, {variables}"),
            format!("CREATE DATABASE IF NOT EXISTS {}", schema.base),
            format!("ALTER DATABASE {} COLLATE {COLLATION}", schema.base),
            format!("USE {}", schema.base),
            "CREATE TABLE parent (id INT PRIMARY KEY)".to_owned(),
        ] {
            writer.query_drop(sql).await.unwrap();
        }
        let mut previous: Vec<TableSchema> = Vec::new();
        for sql in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let results: Vec<_> = if sql.starts_with("CREATE TABLE") {
                writer.query_drop("DROP TABLE IF EXISTS t").await.unwrap();
                vec![interpreter::created(&name, sql.as_bytes(), &session, COLLATION)]
            } else {
                let alter = |before: &TableSchema| interpreter::altered(before, sql.as_bytes(), &session, COLLATION);
                previous.iter().map(alter).collect()
            };
            writer.query_drop(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
            let expected = inspect::tables(&mut reader, std::slice::from_ref(&name))
                .await
                .unwrap()
                .remove(0);
            let mut results = results
                .into_iter()
                .map(|result| result.unwrap_or_else(|error| panic!("{sql}: {error}")));
            let own = results.next().unwrap();
            assert_same(&own, &expected, sql);
            results.for_each(|found| assert_same(&found, &expected, sql));
            previous = vec![own, expected];
        }
    }
}

fn assert_same(found: &TableSchema, expected: &TableSchema, sql: &str) {
    assert_eq!(found.columns, expected.columns, "{sql}");
    assert_eq!(found.key, expected.key, "{sql}");
    assert_eq!(found.has_secondary_unique, expected.has_secondary_unique, "{sql}");
    assert_eq!(comparable_lines(found), comparable_lines(expected), "{sql}");
}

/// Returns the column and index lines, sorted, without the parts that the interpreter only approximates.
fn comparable_lines(table: &TableSchema) -> Vec<String> {
    const CUT_AT: [&str; 6] = [" AS (", " DEFAULT (", " ((", " USING ", " /* ", " /*!50100"];
    let comparable = |line: &str| {
        let line = CUT_AT
            .iter()
            .fold(line.trim_end_matches(','), |line, mark| line.split(*mark).next().unwrap());
        let line = line.replace("CHARACTER SET", "COLLATE");
        let mut words = line.split(' ');
        let mut kept = Vec::new();
        while let Some(word) = words.next() {
            if word == "COLLATE" {
                words.next();
            } else {
                kept.push(word);
            }
        }
        kept.join(" ")
    };
    let is_compared = |line: &&str| line.starts_with("  ") && !line.starts_with("  CONSTRAINT");
    let body = table.create_sql.lines().take_while(|line| !line.starts_with(')'));
    let mut lines: Vec<String> = body.filter(is_compared).map(comparable).collect();
    lines.sort();
    lines
}
