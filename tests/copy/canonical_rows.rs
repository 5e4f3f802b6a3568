//! A row of a SELECT has exactly the bytes of the same row in the binlog: else keys of chunk and stream would not meet.

use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_mysql::source::chunks::{KeyRange, ReadOutcome};
use peer_schema::json::text;
use peer_schema::json::tree::{self, JsonTree};
use peer_schema::row::RowLayout;
use peer_schema::row::key::{KeyOrder, compare, key_of};
use support::copy::CopyFixture;
use support::servers::servers;

use crate::support;
use crate::support::target::with_connector;

/// Inserts rows, reads them from the stream (the table is told to be copied already) and by a chunk.
async fn assert_same_images(word: &str, columns: &str, rows: &[&str]) {
    let mut fixture = CopyFixture::new(word, columns, &[]).await;
    fixture.open(1).await;
    fixture.read().await;
    fixture.follow().await;
    assert!(fixture.close(), "an empty table is copied at once");
    for values in rows {
        fixture
            .write(&format!("SET sql_mode = ''; INSERT INTO {{t}} VALUES {values}"))
            .await;
    }
    fixture.follow().await;
    let selected = fixture.source_rows().await;
    assert_eq!(fixture.sink.by_key.len(), rows.len(), "rows in the stream");
    for (key, streamed) in &fixture.sink.by_key {
        assert_eq!(selected.by_key.get(key), Some(streamed), "row {key:?}");
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn integers_bits_and_years_match_the_binlog() {
    let columns = "id INT PRIMARY KEY, a TINYINT, b SMALLINT UNSIGNED, c MEDIUMINT, d MEDIUMINT UNSIGNED, e BIGINT, f BIGINT UNSIGNED, \
                   g BIT(1), h BIT(17), i BIT(64), j YEAR";
    let rows = [
        "(1, -128, 65535, -8388608, 16777215, -9223372036854775808, 18446744073709551615, b'1', b'10000000000000001', ~0, 2155)",
        "(2, 127, 0, -1, 0, 9223372036854775807, 0, b'0', 0, 1, 0)",
        "(3, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
        "(-4, 0, 1, 8388607, 1, -1, 1, 1, 255, 256, 1901)",
    ];
    assert_same_images("ints", columns, &rows).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn decimals_and_floats_match_the_binlog() {
    let columns =
        "id DECIMAL(20,4) PRIMARY KEY, a DECIMAL(65,30), b DECIMAL(5,0), c DECIMAL(9,9), d FLOAT, e DOUBLE, f DECIMAL(18,9)";
    let rows = [
        "(1.5, 12345678901234567890123456789012345.123456789012345678901234567890, 99999, 0.123456789, 16777216, 0.1, 1.1)",
        "(-1.5, -0.000000000000000000000000000001, -99999, -0.999999999, 1234567.875, -1e300, -123456789.000000001)",
        "(0, 0, 0, 0, 0, 0, 0)",
        "(-9999999999999999.9999, NULL, NULL, NULL, 1e-38, 5e-324, NULL)",
    ];
    assert_same_images("decs", columns, &rows).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn temporal_values_match_the_binlog() {
    let columns = "id DATETIME(3) PRIMARY KEY, a DATE, b TIME, c TIME(1), d TIME(2), e TIME(4), f TIME(6), g DATETIME, h DATETIME(1), \
                   i DATETIME(6), j TIMESTAMP NULL, k TIMESTAMP(2) NULL, l TIMESTAMP(6) NULL";
    let rows = [
        "('2024-02-29 23:59:59.999', '9999-12-31', '-838:59:59', '-00:00:01.5', '-00:00:01.55', '-12:34:56.7891', '-838:59:58.999999', \
         '1000-01-01', '2000-01-01 00:00:00.9', '9999-12-31 23:59:59.999999', '2038-01-19 03:14:07', '1970-01-02 00:00:00.12', \
         '2001-09-09 01:46:40.000001')",
        "('0000-00-00', '0000-00-00', '00:00:00', 0, 0, 0, 0, '0000-00-00', '2020-00-00', '2020-01-00', '0000-00-00', \
         '0000-00-00', '0000-00-00')",
        "('2000-01-01', '2020-02-00', '838:59:59', '12:00:00.1', '12:00:00.01', '00:00:00.0001', '-00:00:00.000001', NULL, NULL, NULL, \
         NULL, NULL, NULL)",
    ];
    assert_same_images("times", columns, &rows).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn text_and_binary_values_match_the_binlog() {
    let columns = "id VARCHAR(40) COLLATE utf8mb4_0900_ai_ci PRIMARY KEY, a CHAR(10) CHARACTER SET latin1, b CHAR(200) CHARACTER SET utf8mb4, \
                   c BINARY(8), d VARBINARY(300), e VARCHAR(300), f TINYTEXT, g TEXT, h MEDIUMTEXT, i LONGBLOB, j TINYBLOB, \
                   k CHAR(5) CHARACTER SET utf16, l VARCHAR(20) CHARACTER SET gbk, m BINARY(3)";
    let long = "REPEAT('ö', 200)";
    let rows = [
        format!(
            "('Ä', 'abc  ', 'ä  ', x'6100620000000000', x'0000', {long}, 'x', {long}, {long}, REPEAT('y', 70000), x'00', 'ab ', '中文', x'000000')"
        ),
        "('b ', '', '', '', '', '', '', '', '', '', '', '', '', '')".to_owned(),
        "('n', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)".to_owned(),
    ];
    let rows: Vec<&str> = rows.iter().map(String::as_str).collect();
    assert_same_images("texts", columns, &rows).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn sets_geometry_and_generated_columns_match_the_binlog() {
    let many: Vec<String> = (0..300).map(|n| format!("'m{n}'")).collect();
    let wide: Vec<String> = (0..64).map(|n| format!("'s{n}'")).collect();
    let columns = format!(
        "id BINARY(16) PRIMARY KEY, a ENUM('a','b''c','ü'), b ENUM({}), c SET('x','y','z'), d SET({}), e GEOMETRY, f POINT SRID 4326, \
         g VECTOR(3), h INT INVISIBLE, i INT AS (h + 1) VIRTUAL, j VARCHAR(20) AS (CONCAT('v', h)) STORED, k SET('1','2','3','4','5','6','7','8','9')",
        many.join(","),
        wide.join(",")
    );
    // One of the two may have no VECTOR.
    let is_old = servers().target.is_before_9().await;
    let newest = if is_old { servers().source } else { servers().target };
    let mut fixture = CopyFixture::on(newest, "sets", &columns, &[]).await;
    fixture.open(1).await;
    fixture.read().await;
    fixture.follow().await;
    assert!(fixture.close(), "an empty table is copied at once");
    let list = "INSERT INTO {t} (id, a, b, c, d, e, f, g, h, k) VALUES";
    fixture.write("SET sql_mode = ''").await;
    fixture
        .write(&format!(
            "{list} (x'01020000000000000000000000000000', 'b''c', 'm299', 'x,z', ~0, ST_GeomFromText('LINESTRING(0 0,1 1)'), \
         ST_GeomFromText('POINT(1 2)', 4326), TO_VECTOR('[1,2,-3.5]'), 7, '9,1')"
        ))
        .await;
    fixture
        .write(&format!(
            "{list} (x'00', 'none', 'm0', '', 1 << 63, NULL, NULL, NULL, NULL, NULL)"
        ))
        .await;
    fixture.follow().await;
    let selected = fixture.source_rows().await;
    assert_eq!(fixture.sink.by_key, selected.by_key);
    assert_eq!(selected.by_key.len(), 2);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn generated_invisible_primary_key_is_used_as_the_key() {
    let mut fixture = CopyFixture::new("gipk", "a INT", &[]).await;
    fixture.write("DROP TABLE {t}").await;
    fixture.write("SET sql_generate_invisible_primary_key = ON").await;
    fixture.write("CREATE TABLE {t} (a INT)").await;
    let mut session = peer_mysql::session::Session::connect(&with_connector(&fixture.source))
        .await
        .expect("connects");
    let tables = peer_mysql::schema::inspect::tables(&mut session, &[fixture.table.name.clone()])
        .await
        .expect("a table");
    let names: Vec<_> = tables[0].columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(names, ["my_row_id", "a"]);
    assert_eq!(tables[0].key.as_ref().map(|key| key.columns.clone()), Some(vec![0]));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn table_definition_is_independent_of_sql_mode() {
    let fixture = CopyFixture::new("ansi", "id INT PRIMARY KEY, v TIMESTAMP NULL", &[]).await;
    let mut session = Session::connect(&with_connector(&fixture.source)).await.expect("connects");
    session
        .execute("SET SESSION sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES', sql_quote_show_create = OFF")
        .await
        .expect("sets");
    let tables = inspect::tables(&mut session, std::slice::from_ref(&fixture.table.name)).await;
    assert_eq!(tables.expect("a table")[0].definition, fixture.table.definition);
}

/// The values of a key column come in the order of its index; Rust must find each below the next.
async fn assert_same_order(kind: &str, values: &[&str]) {
    let mut fixture = CopyFixture::new("order", &format!("k {kind} PRIMARY KEY, v INT"), &[]).await;
    fixture.write("SET sql_mode = ''").await;
    for value in values {
        fixture.write(&format!("INSERT INTO {{t}} VALUES ({value}, 0)")).await;
    }
    assert_eq!(KeyOrder::of(&fixture.table), KeyOrder::Rust, "{kind}");
    let range = KeyRange { low: None, high: None };
    let outcome = fixture.chunks.read(&fixture.table, &range, 1 << 20).await.expect("reads");
    let ReadOutcome::Rows(read) = outcome else {
        panic!("expected rows, found {outcome:?}")
    };
    let layout = RowLayout::new(&fixture.table);
    let keys: Vec<_> = read
        .rows
        .iter()
        .map(|row| key_of(&fixture.table, &layout, row).expect("fits").expect("keyed"))
        .collect();
    assert_eq!(keys.len(), values.len(), "{kind}");
    for pair in keys.windows(2) {
        assert!(compare(&fixture.table, &pair[0], &pair[1]).is_lt(), "{kind}: {pair:?}");
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn numeric_keys_sort_as_on_the_server() {
    assert_same_order("TINYINT", &["-128", "-1", "0", "1", "127"]).await;
    assert_same_order("MEDIUMINT", &["-8388608", "-256", "-1", "0", "255", "256", "8388607"]).await;
    assert_same_order("MEDIUMINT UNSIGNED", &["0", "255", "256", "65536", "16777215"]).await;
    assert_same_order("BIGINT", &["-9223372036854775808", "-257", "0", "256", "9223372036854775807"]).await;
    assert_same_order(
        "BIGINT UNSIGNED",
        &["0", "256", "9223372036854775808", "18446744073709551615"],
    )
    .await;
    assert_same_order(
        "DECIMAL(20,10)",
        &[
            "-9999999999.9",
            "-10.5",
            "-10",
            "-1.0000000001",
            "-1",
            "-0.0000000001",
            "0",
            "0.0000000001",
            "0.5",
            "9",
            "10",
            "1000000000",
        ],
    )
    .await;
    assert_same_order("DECIMAL(3,3)", &["-0.999", "-0.001", "0", "0.001", "0.01", "0.999"]).await;
    assert_same_order("BIT(1)", &["0", "1"]).await;
    assert_same_order("BIT(64)", &["0", "1", "256", "9223372036854775808", "18446744073709551615"]).await;
    assert_same_order("YEAR", &["0", "1901", "1999", "2000", "2155"]).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn temporal_and_binary_keys_sort_as_on_the_server() {
    for fsp in [0, 2, 4, 6] {
        let times = [
            "'-838:59:59'",
            "'-01:00:00'",
            "'-00:00:02'",
            "'-00:00:01'",
            "'00:00:00'",
            "'00:00:01'",
            "'838:59:59'",
        ];
        let parts = [
            "'-00:00:01.99'",
            "'-00:00:01.5'",
            "'-00:00:01.01'",
            "'-00:00:00.01'",
            "'00:00:00.01'",
            "'00:00:00.99'",
        ];
        let values = if fsp == 0 {
            times.to_vec()
        } else {
            [&times[..], &parts[..]].concat()
        };
        assert_same_order(&format!("TIME({fsp})"), &values).await;
        let mut moments = vec![
            "'0000-00-00'",
            "'1000-01-01'",
            "'2020-00-00'",
            "'2020-01-01'",
            "'9999-12-31 23:59:59'",
        ];
        let mut stamps = vec![
            "'0000-00-00'",
            "'1970-01-02'",
            "'2001-09-09 01:46:40'",
            "'2038-01-19 00:00:00'",
        ];
        if fsp > 0 {
            moments.extend(["'2020-01-01 00:00:00.01'", "'2020-01-01 00:00:00.99'"]);
            stamps.extend(["'2001-09-09 01:46:40.01'", "'2001-09-09 01:46:40.99'"]);
        }
        assert_same_order(&format!("DATETIME({fsp})"), &moments).await;
        assert_same_order(&format!("TIMESTAMP({fsp})"), &stamps).await;
    }
    assert_same_order(
        "DATE",
        &[
            "'0000-00-00'",
            "'0001-01-01'",
            "'2020-00-00'",
            "'2020-01-31'",
            "'2020-02-01'",
            "'9999-12-31'",
        ],
    )
    .await;
    assert_same_order(
        "BINARY(4)",
        &["x''", "x'00000001'", "x'01'", "x'0100FF'", "x'FF'", "x'FFFFFFFF'"],
    )
    .await;
    assert_same_order("VARBINARY(4)", &["x''", "x'00'", "x'0000'", "x'01'", "x'0100'", "x'FF'"]).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn typed_json_values_match_the_binlog() {
    let rows = [
        r#"(1, '{"b": [1, null, -70000, 5000000000, 18446744073709551615, 1.5, 1e300, 1e15, 0.00001], "a": "ü\\n", "": {}}')"#,
        "(2, JSON_ARRAY(CAST(5 AS UNSIGNED), CAST(70000 AS UNSIGNED), TRUE, FALSE, DATE'2024-02-29', TIME'-12:34:56.7', \
         TIMESTAMP'2024-02-29 01:02:03.4', x'00ff', REPEAT(x'61', 200), '2024-02-29', 'base64:type15:AA=='))",
        "(3, NULL)",
        "(4, 'null')",
        "(5, '[]')",
        "(6, CAST(CAST(7 AS UNSIGNED) AS JSON))",
        "(7, JSON_OBJECT('k', REPEAT('x', 70000), 'l', JSON_ARRAY(CAST(70000 AS UNSIGNED), -70000, 1, REPEAT('y', 65530))))",
        "(8, JSON_ARRAY(JSON_ARRAY(), JSON_ARRAY(JSON_ARRAY(1, 2), 3), JSON_OBJECT('a', JSON_ARRAY(JSON_OBJECT()))))",
        // Large ones, whose types come in another order.
        "(9, CAST(CONCAT('[', REPEAT('{\"a\\\\\"]\": [1, 2.5, {\"b\": [\"x\", null, [[]]]}], \"c\": {\"d\": true, \"e\": {}}, \"k\": -1}, ', 3000), \
         '[[1, [2]], \"3\"], 70000]') AS JSON))",
        "(10, JSON_OBJECT('x', REPEAT('x', 70000), 'y', JSON_OBJECT('d', DATE'2024-02-29', 'a', JSON_ARRAY(1.50, x'00', JSON_OBJECT('t', TIME'01:00:00')))))",
        "(11, JSON_QUOTE(REPEAT('|', 70000)))",
        "(12, JSON_ARRAY(JSON_OBJECT(), REPEAT('|\"', 70000)))",
    ];
    assert_same_images("json", "id INT PRIMARY KEY, j JSON", &rows).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn normalized_json_decimals_match_the_binlog() {
    let mut fixture = CopyFixture::new(
        "jsondec",
        "id INT PRIMARY KEY, j JSON, d DECIMAL(20,3)",
        &["(1, JSON_ARRAY(1.10, CAST(5 AS DECIMAL(3,0)), -0.5), 12.5)"],
    )
    .await;
    fixture.write("UPDATE {t} SET j = JSON_ARRAY_APPEND(j, '$', d)").await;
    let rows = fixture.source_rows().await;
    let row = rows.by_key.values().next().expect("a row");
    let layout = RowLayout::new(&fixture.table);
    let mut values = Vec::new();
    layout.split(&row.0, &mut values).expect("fits");
    let document = values[1].expect("a document");
    assert_eq!(tree::normal_form(document).expect("sound"), document);
    let tree = JsonTree::decode(document).expect("sound");
    assert_eq!(tree.to_text().expect("sound"), "[1.10, 5, -0.5, 12.500]");
    assert_eq!(text::type_codes(&tree), "mmmm");
}
