//! `where` on real servers: the same rows in copy and stream, and the evaluator against the server as its oracle.
//!
//! The walk-through "one source split over two targets" of docs/guides/tutorials.md is a story here.

use mysql_async::prelude::Queryable;
use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_mysql::session::session_settings::SessionPurpose;
use peer_mysql::source::chunks::{ChunkReader, FilterOracle, FilterQuery, KeyRange, ReadOutcome};
use peer_schema::filter::RowFilter;
use peer_schema::row::Row;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};
use support::cluster::TestCluster;
use support::servers::{self, Dialect, Server, servers};
use support::target::database;

use crate::support;
use crate::support::target::with_connector;

fn submit(cluster: &TestCluster, name: &str, target: Server, start: &str, filter: &str) {
    submit_with(cluster, name, target, start, filter, &[]);
}

fn submit_with(cluster: &TestCluster, name: &str, target: Server, start: &str, filter: &str, flags: &[&str]) {
    cluster.submit_other(name, (cluster.source, target), start, &format!("where = \"{filter}\""), flags);
}

#[test]
#[ignore = "needs MySQL"]
fn update_moves_a_row_between_two_filtered_targets() {
    let mut cluster = TestCluster::builder("split").build();
    let (low, high) = (servers().target, servers::start("second-target", &[]));
    cluster.on_source(&["CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20))"]);
    let begin = cluster
        .text(&cluster.source, "SELECT @@GLOBAL.gtid_executed")
        .replace('\n', "");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (9, 'b'), (10, 'c'), (11, 'd')"]);
    cluster.peers.add("one", "dc1", &[]);
    let start = format!("{{ gtid = \"{begin}\" }}");
    submit(&cluster, "low", low, &start, "id < 10");
    submit(&cluster, "high", high, &start, "id >= 10");
    cluster.await_job_state("low", "streaming");
    cluster.await_job_state("high", "streaming");
    cluster.await_rows(low, "1a,9b");
    cluster.await_rows(high, "10c,11d");
    cluster.on_source(&[
        "UPDATE {}.t SET id = 20 WHERE id = 9",
        "UPDATE {}.t SET id = 2, v = 'D' WHERE id = 11",
        "UPDATE {}.t SET v = 'A' WHERE id = 1",
        "DELETE FROM {}.t WHERE id = 10",
    ]);
    cluster.await_rows(low, "1A,2D");
    cluster.await_rows(high, "20b");
    cluster.peers.kill_all();
    cluster.on_source(&["UPDATE {}.t SET id = 30 - id", "INSERT INTO {}.t VALUES (3, 'e'), (40, 'f')"]);
    cluster.peers.restart_all();
    cluster.await_rows(low, "3e");
    cluster.await_rows(high, "10b,28D,29A,40f");
}

#[test]
#[ignore = "needs MySQL"]
fn copy_and_stream_agree_on_collation_dependent_filters() {
    let cluster = TestCluster::builder("texts").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20))",
        "INSERT INTO {}.t VALUES (1, 'äpfel'), (2, 'APFEL'), (3, 'birne'), (4, NULL), (5, 'Äpfel ')",
    ]);
    submit(
        &cluster,
        "texts",
        servers().target,
        "\"snapshot\"",
        "v = 'Apfel' OR UPPER(v) LIKE '%Ü%'",
    );
    cluster.await_job_state("texts", "streaming");
    cluster.await_rows(servers().target, "1äpfel,2APFEL");
    cluster.on_source(&[
        "UPDATE {}.t SET v = 'ÄPFEL' WHERE id IN (3, 4)",
        "UPDATE {}.t SET v = 'kürbis' WHERE id = 2",
        "UPDATE {}.t SET v = NULL WHERE id = 1",
        "INSERT INTO {}.t VALUES (6, 'gemüse'), (7, 'salat')",
    ]);
    cluster.await_rows(servers().target, "2kürbis,3ÄPFEL,4ÄPFEL,6gemüse");
}

#[test]
#[ignore = "needs MySQL"]
fn filter_that_does_not_match_the_columns_is_refused() {
    let cluster = TestCluster::builder("unfit").one_peer().build();
    cluster.on_source(&["CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(20))"]);
    // The check of a submit says the same; here the task does.
    let unfit = |name, filter| submit_with(&cluster, name, servers().target, "\"snapshot\"", filter, &["--no-check"]);
    unfit("unfit", "id = '5' OR w = 1");
    let status = cluster.await_job_state("unfit", "failed").to_string();
    assert!(status.contains("PEER1124") && status.contains("no column `w`"), "{status}");
    unfit("types", "id = '5'");
    let status = cluster.await_job_state("types", "failed").to_string();
    assert!(status.contains("cannot compare a number with a string"), "{status}");
}

// --- the server as oracle

/// Small numbers that look random; the same seed gives the same run.
struct Generator(u64);

impl Generator {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % sides
    }

    fn pick<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.roll(all.len())]
    }
}

const COLUMNS: &str = "id INT PRIMARY KEY, i INT, u BIGINT UNSIGNED, n TINYINT, d DECIMAL(10,2), w DECIMAL(40,10), f FLOAT, g DOUBLE, \
    a VARCHAR(20) COLLATE utf8mb4_0900_ai_ci, b VARCHAR(20) COLLATE utf8mb4_bin, c CHAR(10) CHARACTER SET latin1, \
    k VARCHAR(20) COLLATE utf8mb4_general_ci, z VARCHAR(20) COLLATE utf8mb4_0900_as_cs, s VARCHAR(20) CHARACTER SET sjis, \
    o VARCHAR(20) COLLATE utf8mb4_unicode_ci, t DATE, dt DATETIME(3), ts TIMESTAMP NULL, x VARBINARY(8), y BINARY(3), \
    e ENUM('new', 'Paid', 'ü'), yr YEAR, tm TIME, j JSON, bi BIT(9), st SET('a', 'B', 'z9', 'ü'), le ENUM('a', 'B', 'é') CHARACTER SET latin1, \
    li SET('a', 'A ') COLLATE utf8mb4_bin, tf TIME(3), zf INT(5) UNSIGNED ZEROFILL";

const NUMBERS: [&str; 14] = [
    "NULL", "0", "1", "-1", "2", "5", "7", "10", "100", "-100", "127", "2.5", "0.5", "-0.01",
];
const TEXTS: [&str; 19] = [
    "NULL", "''", "'a'", "'A'", "'ab'", "'AB'", "'b'", "'a '", "' a'", "'a_b'", "'a-b'", "'Z'", "'z9'", "'10'", "'9'", "'ä'",
    "'Ä'", "'a%'", "'ß'",
];
const DATES: [&str; 6] = [
    "NULL",
    "'2024-02-29'",
    "'2024-02-29 12:30:00'",
    "'1999-12-31 23:59:59.5'",
    "'2026-01-01'",
    "'1970-01-02'",
];
/// Rows may have these too; a filter may not.
const ZERO_DATES: [&str; 9] = [
    "NULL",
    "'2024-02-29'",
    "'2024-02-29 12:30:00'",
    "'1999-12-31 23:59:59.5'",
    "'2026-01-01'",
    "'1970-01-02'",
    "'0000-00-00'",
    "'2024-00-10'",
    "'2024-02-31'",
];
const TIMES: [&str; 6] = [
    "'10:00:00'",
    "'-01:00:00'",
    "'100:00:01'",
    "'10:00:00.5'",
    "'-00:00:00.001'",
    "'838:59:59'",
];
const DOCUMENTS: [&str; 18] = [
    "NULL",
    "'null'",
    "'{\"a\": 1}'",
    "'{\"a\": \"x\"}'",
    "'{\"a\": \"X \"}'",
    "'{\"a\": \"1\"}'",
    "'{\"a\": null}'",
    "'{\"a\": [\"x\", 2.5, {\"b c\": \"ü\\\\\"\"}]}'",
    "'[\"x\", 1]'",
    "'\"x\"'",
    "'{\"a\": true, \"b\": [[1], {}]}'",
    "JSON_OBJECT('a', DATE'2024-02-29')",
    "JSON_OBJECT('a', TIME'-10:00:00.5')",
    "JSON_OBJECT('a', 1.50)",
    "JSON_OBJECT('a', 1e20)",
    "JSON_OBJECT('a', 1e0)",
    "JSON_OBJECT('a', x'00FF')",
    "JSON_OBJECT('a', CAST(18446744073709551615 AS UNSIGNED))",
];
const PATHS: [&str; 9] = [
    "$.a",
    "$",
    "$[0]",
    "$.a[0]",
    "$.a[1]",
    "$.a[2].\"b c\"",
    "$.b",
    "$.b[0][0]",
    "$.a[2]",
];
const BYTES: [&str; 6] = ["NULL", "x''", "x'00'", "x'61'", "x'6162'", "x'ff'"];

fn random_row(dice: &mut Generator, id: usize) -> String {
    let mut values = vec![id.to_string()];
    let unsigned = ["NULL", "0", "1", "5", "10", "18446744073709551615", "9223372036854775808"];
    values.push(dice.pick(&NUMBERS[..11]).to_owned());
    values.push(dice.pick(&unsigned).to_owned());
    values.push(dice.pick(&NUMBERS[..11]).to_owned());
    for _ in 0..4 {
        values.push(dice.pick(&NUMBERS).to_owned());
    }
    for _ in 0..7 {
        values.push(dice.pick(&TEXTS).to_owned());
    }
    // sjis has no umlauts.
    values[13] = dice.pick(&TEXTS[..15]).to_owned();
    for _ in 0..3 {
        values.push(dice.pick(&ZERO_DATES).to_owned());
    }
    values.push(dice.pick(&BYTES).to_owned());
    values.push(dice.pick(&BYTES).to_owned());
    values.push(dice.pick(&["NULL", "'new'", "'paid'", "'ü'"]).to_owned());
    values.push(dice.pick(&["NULL", "1999", "2005", "0"]).to_owned());
    values.push(dice.pick(&["NULL", "'10:00:00'", "'-01:00:00'", "'100:00:01'"]).to_owned());
    values.push(dice.pick(&DOCUMENTS).to_owned());
    values.push(dice.pick(&["NULL", "0", "5", "511"]).to_owned());
    values.push(dice.pick(&["NULL", "''", "'a'", "'a,B'", "'z9,ü'", "'B,z9'"]).to_owned());
    values.push(dice.pick(&["NULL", "'a'", "'B'", "'é'"]).to_owned());
    values.push(dice.pick(&["NULL", "''", "'a'", "'A'", "'a,A'"]).to_owned());
    values.push(if dice.roll(5) == 0 {
        "NULL".into()
    } else {
        dice.pick(&TIMES).to_owned()
    });
    values.push(dice.pick(&["NULL", "0", "7", "99999", "4294967295"]).to_owned());
    format!("({})", values.join(", "))
}

fn number(dice: &mut Generator, depth: usize) -> String {
    match dice.roll(if depth == 0 { 6 } else { 16 }) {
        0 | 1 => dice.pick(&["i", "u", "n", "`d`", "w", "bi", "zf"]).to_owned(),
        2 => dice.pick(&["f", "g"]).to_owned(),
        3 | 4 => dice.pick(&NUMBERS).to_owned(),
        5 => dice.pick(&["1e1", "18446744073709551615", "2.50", "TRUE", "99"]).to_owned(),
        6 | 7 => format!(
            "({} {} {})",
            number(dice, depth - 1),
            dice.pick(&["+", "-", "*", "/", "DIV", "%", "MOD"]),
            number(dice, depth - 1)
        ),
        8 => format!("COALESCE({}, {})", number(dice, 0), number(dice, 0)),
        9 => format!(
            "{}({})",
            dice.pick(&["ABS", "FLOOR", "CEIL", "CEILING", "ROUND", "SIGN"]),
            number(dice, depth - 1)
        ),
        10 => format!(
            "{}({}, {})",
            dice.pick(&["NULLIF", "GREATEST", "LEAST", "MOD", "IFNULL"]),
            number(dice, 0),
            number(dice, 0)
        ),
        11 => format!("IF({}, {}, {})", condition(dice, 0), number(dice, 0), number(dice, 0)),
        12 => format!(
            "CASE {} WHEN {} THEN {} WHEN {} THEN {} ELSE {} END",
            number(dice, 0),
            number(dice, 0),
            number(dice, 0),
            number(dice, 0),
            number(dice, 0),
            number(dice, 0)
        ),
        13 => match dice.roll(4) {
            0 => format!(
                "CRC32({})",
                dice.pick(&["i", "u", "n", "a", "b", "s", "x", "y", "e", "st", "LOWER(a)"])
            ),
            1 => format!(
                "(CRC32({}) % {})",
                dice.pick(&["id", "u", "i", "b"]),
                dice.pick(&["4", "i", "0", "-3"])
            ),
            2 => format!(
                "FIND_IN_SET('{}', {})",
                dice.pick(&["a", "b", "Z9"]),
                dice.pick(&["st", "st", "a", "b"])
            ),
            _ => format!("FIND_IN_SET({}, 'a,ab,B,ä')", dice.pick(&["a", "b", "e", "li", "k"])),
        },
        14 => format!(
            "{}({})",
            dice.pick(&[
                "YEAR",
                "MONTH",
                "DAY",
                "DAYOFMONTH",
                "QUARTER",
                "HOUR",
                "MINUTE",
                "SECOND",
                "DAYOFWEEK",
                "DAYOFYEAR"
            ]),
            dice.pick(&["t", "dt", "ts", "COALESCE(t, dt)"])
        ),
        _ => format!(
            "{}({})",
            dice.pick(&["LENGTH", "CHAR_LENGTH"]),
            dice.pick(&["a", "b", "c", "s", "e", "st", "le", "TRIM(a)"])
        ),
    }
}

/// A text made of others.
fn text_expression(dice: &mut Generator) -> String {
    let column = dice.pick(&["a", "b", "c", "k", "z", "s", "o", "e", "st"]);
    let count = dice.pick(&["0", "1", "2", "-1", "-2", "9", "i", "NULL"]);
    match dice.roll(9) {
        0 => format!("{}({column}, {count})", dice.pick(&["LEFT", "RIGHT", "SUBSTRING", "SUBSTR"])),
        1 => format!("SUBSTRING({column}, {count}, {})", dice.pick(&["1", "0", "2", "n"])),
        2 => format!(
            "{}({column})",
            dice.pick(&["LOWER", "UPPER", "TRIM", "LTRIM", "RTRIM", "LCASE"])
        ),
        3 => format!(
            "{}({}, {})",
            dice.pick(&["COALESCE", "IFNULL", "NULLIF"]),
            dice.pick(&["a", "b", "c"]),
            dice.pick(&TEXTS)
        ),
        4 => format!(
            "IF({}, {}, {})",
            condition(dice, 0),
            dice.pick(&["a", "k"]),
            dice.pick(&TEXTS)
        ),
        5 => format!("CASE WHEN {} THEN {} END", condition(dice, 0), dice.pick(&["b", "c", "'A'"])),
        6 => format!("REPLACE({column}, 'a', 'B')"),
        7 => format!("CONCAT({column}, {})", dice.pick(&TEXTS)),
        _ => column.to_owned(),
    }
}

fn condition(dice: &mut Generator, depth: usize) -> String {
    let op = dice.pick(&["=", "<", "<=", ">", ">=", "<>", "!=", "<=>"]);
    let column = dice.pick(&["a", "b", "c", "k", "z", "s", "o"]);
    let date = dice.pick(&["t", "dt", "ts"]);
    let bytes = dice.pick(&["x", "y"]);
    match dice.roll(if depth == 0 { 20 } else { 26 }) {
        0 | 1 => format!("{} {op} {}", number(dice, depth), number(dice, depth)),
        2 | 3 => format!("{column} {op} {}", dice.pick(&TEXTS)),
        4 => format!(
            "{column} IN ({}, {}, {})",
            dice.pick(&TEXTS),
            dice.pick(&TEXTS),
            dice.pick(&TEXTS)
        ),
        5 => format!(
            "{column} NOT LIKE {}",
            dice.pick(&["'a%'", "'%B'", "'_'", "'a\\_b'", "'%'", "''", "'Ä%'", "'%a%b%'", "'a '"])
        ),
        6 => format!("{date} {op} {}", dice.pick(&DATES)),
        7 => format!("{bytes} {op} {}", dice.pick(&BYTES)),
        8 => format!(
            "{} IS NOT NULL",
            dice.pick(&["i", "a", "j", "t", "bi", "e", "yr", "(i + 1)", "st", "j->>'$.a'"])
        ),
        9 => format!("{} BETWEEN {} AND {}", number(dice, 0), number(dice, 0), number(dice, 0)),
        10 => format!("{} NOT IN ({}, {})", number(dice, 0), number(dice, 0), number(dice, 0)),
        11 => format!(
            "{} {op} {}",
            dice.pick(&["e", "st", "le", "li"]),
            dice.pick(&["'PAID'", "'a'", "'a,b'", "''", "'A'", "'ü'", "'é'"])
        ),
        12 => format!("{} {op} {}", dice.pick(&["tm", "tf"]), dice.pick(&TIMES)),
        13 => format!("{} {op} {}", text_expression(dice), dice.pick(&TEXTS)),
        14 => match dice.roll(3) {
            0 => format!("{date} NOT IN ({}, {})", dice.pick(&DATES), dice.pick(&DATES)),
            1 => format!("{date} BETWEEN {} AND {}", dice.pick(&DATES), dice.pick(&DATES)),
            _ => format!(
                "COALESCE({date}, {}) {op} {}",
                dice.pick(&["t", "dt", "NULL"]),
                dice.pick(&DATES)
            ),
        },
        15 => match dice.roll(4) {
            0 => format!("yr {op} {}", dice.pick(&["1999", "2005", "2155", "0"])),
            1 => format!("yr NOT IN ({}, 2005)", dice.pick(&["1999", "0", "NULL"])),
            2 => format!("yr BETWEEN 1999 AND {}", dice.pick(&["2005", "2004", "0"])),
            _ => format!(
                "yr {} {} {op} {}",
                dice.pick(&["+", "-", "%", "DIV"]),
                dice.pick(&["1", "3000", "5"]),
                number(dice, 0)
            ),
        },
        16 | 17 => {
            let value = format!("j->>'{}'", dice.pick(&PATHS));
            let texts = [
                "'x'",
                "'X'",
                "'1'",
                "'null'",
                "'2024-02-29'",
                "'1e20'",
                "'1.0'",
                "'1.50'",
                "'2.5'",
                "'true'",
                "'{}'",
            ];
            match dice.roll(4) {
                0 => format!("{value} IN ({}, {})", dice.pick(&texts), dice.pick(&texts)),
                1 => format!(
                    "{value} LIKE {}",
                    dice.pick(&["'%x%'", "'1_'", "'base64%'", "'%ü%'", "'-10:%'", "'[[]'"])
                ),
                _ => format!("{value} {op} {}", dice.pick(&texts)),
            }
        }
        // Two collations in one list, and a NULL of another type among values of which one is chosen.
        18 => format!(
            "{column} IN ({}, {})",
            dice.pick(&["b", "a", "k", "UPPER(b)"]),
            dice.pick(&TEXTS)
        ),
        19 => format!(
            "(COALESCE({}, {}) % 7) {op} {}",
            dice.pick(&["i", "u"]),
            dice.pick(&["g", "w", "i"]),
            dice.roll(7)
        ),
        20 | 21 => format!("{} AND {}", condition(dice, depth - 1), condition(dice, depth - 1)),
        22 | 23 => format!("({} OR {})", condition(dice, depth - 1), condition(dice, depth - 1)),
        24 => format!("({} XOR {})", condition(dice, depth - 1), condition(dice, depth - 1)),
        _ => format!("NOT {}", condition(dice, depth - 1)),
    }
}

async fn table(source: Server, dice: &mut Generator, rows: usize) -> (SourceTable, Vec<Row>) {
    let dialect = source.dialect().await;
    let columns = match dialect {
        Dialect::MySql => COLUMNS.to_owned(),
        Dialect::MySql57 => COLUMNS
            .replace("0900_ai_ci", "unicode_520_ci")
            .replace("0900_as_cs", "swedish_ci"),
        Dialect::MariaDb => COLUMNS.replace("0900", "uca1400"),
    };
    let mut conn = source.conn().await;
    conn.query_drop(
        "CREATE DATABASE oracle; SET SESSION sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00' \
         /*M! , check_constraint_checks = 0 */",
    )
    .await
    .unwrap();
    conn.query_drop(format!("CREATE TABLE oracle.t ({columns}) DEFAULT CHARSET utf8mb4"))
        .await
        .unwrap();
    let values: Vec<String> = (0..rows).map(|id| random_row(dice, id)).collect();
    conn.query_drop(format!("INSERT INTO oracle.t VALUES {}", values.join(", ")))
        .await
        .unwrap();
    conn.disconnect().await.unwrap();
    let mut session = Session::connect(&with_connector(&database(source))).await.unwrap();
    let name = TableName::new("oracle", "t");
    let table = inspect::tables(&mut session, &[name]).await.unwrap().remove(0);
    session.close().await;
    let mut reader = ChunkReader::open(&with_connector(&database(source))).await.unwrap();
    let all = KeyRange { low: None, high: None };
    let ReadOutcome::Rows(read) = reader.read(&table, &all, 64 << 20).await.unwrap() else {
        panic!("the rows were not read")
    };
    (table, read.rows)
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn evaluator_agrees_with_mysql_5_7_on_random_filters() {
    assert_evaluator_agrees(servers::start_series("5.7", "oracle", &[])).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn evaluator_agrees_with_mysql_8_0_on_random_filters() {
    assert_evaluator_agrees(servers::start_series("8.0", "oracle", &[])).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn evaluator_agrees_with_mysql_9_7_on_random_filters() {
    assert_evaluator_agrees(servers::start_series("9.7", "oracle", &[])).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn evaluator_agrees_with_mariadb_on_random_filters() {
    assert_evaluator_agrees(servers::start_series("mariadb-11", "oracle", &[])).await;
}

async fn assert_evaluator_agrees(source: Server) {
    const FILTERS: u32 = 600;
    const ROW_COUNT: usize = 150;
    let seed = std::env::var("PEER_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or(20_261_121);
    let mut dice = Generator(seed);
    let (table, rows) = table(source, &mut dice, ROW_COUNT).await;
    let mut session = Session::connect(&with_connector(&database(source))).await.unwrap();
    session.configure(SessionPurpose::ReadRows).await.unwrap();
    let mut oracle = FilterOracle::new(with_connector(&database(source)));
    let (mut accepted, mut alone, mut asked, mut stopped) = (0, 0, 0, 0);
    let mut wrong: Vec<String> = Vec::new();
    while accepted < FILTERS {
        let text = condition(&mut dice, 2);
        let Ok(filter) = RowFilter::new(&text, &table) else { continue };
        accepted += 1;
        let as_written = format!("SELECT id FROM oracle.t WHERE {text}");
        let canonical = format!("SELECT id FROM oracle.t WHERE {}", filter.sql());
        // An overflow ends the statement on either side: nothing to compare.
        let expected = match session.rows::<usize>(canonical.clone()).await {
            Ok(expected) => expected,
            Err(error) => {
                assert_ne!(error.server_code(), Some(1064), "invalid syntax: {canonical}");
                stopped += 1;
                continue;
            }
        };
        let written = session.rows::<usize>(as_written.clone()).await;
        let written = written.unwrap_or_else(|error| panic!("{as_written}: {error}"));
        assert_eq!(written, expected, "seed {seed}: `{text}` is not what `{canonical}` says");
        let unknown = rows.iter().filter(|row| filter.evaluate(row).unwrap().is_none());
        let questions = unknown.map(|row| FilterQuery {
            table: SchemaId(accepted),
            filter: &filter,
            constants: filter.constants(row).unwrap(),
        });
        if let Err(error) = oracle.evaluate(questions.collect()).await {
            wrong.push(format!("`{text}`: {error}"));
            continue;
        }
        for (id, row) in rows.iter().enumerate() {
            let decided = filter.evaluate(row).unwrap();
            match decided {
                Some(_) => alone += 1,
                None => asked += 1,
            }
            let found = decided.or_else(|| oracle.cached(SchemaId(accepted), filter.constants(row).unwrap()));
            let by = if decided.is_some() { "the evaluator" } else { "the constants" };
            if found != Some(expected.contains(&id)) {
                wrong.push(format!("{by} on row {id}: {found:?}, `{text}` as `{canonical}`"));
                break;
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "seed {seed}: {} filters differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    println!("{alone} rows decided alone, {asked} by the server, {stopped} filters that overflow");
    assert!(
        alone > asked,
        "the evaluator leaves too much to the server: {alone} and {asked}"
    );
}
