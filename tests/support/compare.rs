//! What "equal" means: the same multiset of rows, every column equal byte for byte, and the same definition.
//!
//! FLOAT and DOUBLE by their bits, ENUM and SET by number and label, JSON as a typed tree (its text and the type of each scalar),
//! TIMESTAMP in UTC, invisible columns and generated invisible keys included; `SHOW CREATE TABLE` apart from AUTO_INCREMENT.
//! Between dialects only the `outline` of the definition is compared. MySQL 5.7 shows the types of fewer JSON scalars.

use std::collections::HashMap;
use std::sync::LazyLock;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};
use regex::Regex;

use super::servers::{Dialect, Server};

/// So that bytes come as they are stored, of every column there is.
const SESSION: &str = "SET character_set_results = NULL, time_zone = '+00:00', group_concat_max_len = 1 << 30, sql_mode = '' \
                       /*!80030 , show_gipk_in_create_table_and_information_schema = ON */";
/// Above so many bytes of text the types inside a JSON document are not looked at: the server needs minutes for it.
const TYPED_JSON_BYTES_MAX: u32 = 2 << 20;

async fn session(server: &Server) -> Conn {
    let mut conn = server.conn().await;
    conn.query_drop(SESSION).await.expect("session");
    conn
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

fn text(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// Columns of a table with the expressions that show their exact bytes.
async fn columns(conn: &mut Conn, schema: &str, table: &str, has_5_7: bool) -> Vec<String> {
    let query = format!(
        "SELECT CONVERT(column_name USING utf8mb4), data_type FROM information_schema.columns \
         WHERE table_schema = {} AND table_name = _utf8mb4 {} ORDER BY ordinal_position",
        text(schema),
        text(table)
    );
    let columns: Vec<(String, String)> = conn.query(query).await.expect("columns");
    let exact = |(name, kind): &(String, String)| {
        let name = format!("{}.{}", quoted(table), quoted(name));
        match kind.as_str() {
            "enum" | "set" => vec![format!("CAST({name} AS UNSIGNED)"), name],
            "uuid" | "inet6" => vec![format!("CAST({name} AS BINARY(16))")],
            "inet4" => vec![format!("CAST({name} AS BINARY(4))")],
            // MySQL 5.7 prints the double 1.0 as `1`, and has no JSON_TABLE.
            "json" if has_5_7 => {
                let text = [",", "]", "}"].iter().fold(format!("CONCAT({name}, ',')"), |text, end| {
                    format!("REPLACE({text}, '.0{end}', '{end}')")
                });
                let types = [name.clone(), format!("JSON_EXTRACT({name}, '$.*')")]
                    .into_iter()
                    .flat_map(|list| (0..6).map(move |n| format!("JSON_TYPE(JSON_EXTRACT({list}, '$[{n}]'))")));
                types.chain([text]).collect()
            }
            "json" => {
                let types = format!(
                    "IF(LENGTH({name}) > {TYPED_JSON_BYTES_MAX}, JSON_TYPE({name}), (SELECT GROUP_CONCAT(JSON_TYPE(v) ORDER BY n) \
                     FROM JSON_TABLE({name}, '$**[0]' COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) leaves))"
                );
                vec![name, types]
            }
            _ => vec![name],
        }
    };
    columns.iter().flat_map(exact).collect()
}

/// One value as bytes that only the same value has.
fn exact(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(bytes),
        Value::Float(float) => Some(format!("{float:?} {:08x}", float.to_bits()).into_bytes()),
        Value::Double(double) => Some(format!("{double:?} {:016x}", double.to_bits()).into_bytes()),
        other => Some(other.as_sql(true).into_bytes()),
    }
}

/// Every row as the bytes of its columns, with how often it is there.
async fn rows(server: &Server, schema: &str, table: &str, has_5_7: bool) -> Result<HashMap<Vec<Option<Vec<u8>>>, i64>, String> {
    let mut conn = session(server).await;
    let columns = columns(&mut conn, schema, table, has_5_7).await;
    if columns.is_empty() {
        return Err("the table is not there".into());
    }
    let query = format!("SELECT {} FROM {}.{}", columns.join(", "), quoted(schema), quoted(table));
    // The binary protocol: the text of a FLOAT has six digits.
    let rows: Vec<Row> = conn.exec(&query, ()).await.map_err(|error| format!("{query}: {error}"))?;
    conn.disconnect().await.expect("disconnects");
    let mut counts = HashMap::new();
    for row in rows {
        *counts.entry(row.unwrap().into_iter().map(exact).collect()).or_insert(0) += 1;
    }
    Ok(counts)
}

/// Text, or hex when it is none.
fn shown(value: Option<&[u8]>) -> String {
    const SHOWN_MAX: usize = 300;
    let Some(bytes) = value else { return "NULL".into() };
    let cut = &bytes[..bytes.len().min(SHOWN_MAX)];
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => text.chars().take(SHOWN_MAX).collect(),
        _ => format!("x'{}'", cut.iter().map(|byte| format!("{byte:02x}")).collect::<String>()),
    }
}

/// What differs, at most four rows of it; None when both are equal.
pub async fn difference(source: &Server, target: &Server, schema: &str, table: &str) -> Option<String> {
    let has_5_7 = [source.dialect().await, target.dialect().await].contains(&Dialect::MySql57);
    let mut counts = match rows(source, schema, table, has_5_7).await {
        Ok(rows) => rows,
        Err(error) => return Some(format!("{schema}.{table} on the source: {error}")),
    };
    let total: i64 = counts.values().sum();
    let found = match rows(target, schema, table, has_5_7).await {
        Ok(rows) => rows,
        Err(error) => return Some(format!("{schema}.{table} on the target: {error}")),
    };
    for (row, count) in found {
        *counts.entry(row).or_insert(0) -= count;
    }
    counts.retain(|_, count| *count != 0);
    if counts.is_empty() {
        return None;
    }
    let show = |row: &[Option<Vec<u8>>]| {
        row.iter()
            .map(|value| shown(value.as_deref()))
            .collect::<Vec<_>>()
            .join(" | ")
    };
    let mut lines: Vec<String> = counts.iter().map(|(row, count)| format!("{} {count:+}", show(row))).collect();
    lines.sort();
    lines.truncate(4);
    Some(format!(
        "{schema}.{table}: {} of {total} rows differ (+ source only, - target only):\n{}",
        counts.len(),
        lines.join("\n")
    ))
}

/// All labels of each ENUM and SET column whose printed type has a `?`, which may represent any character outside utf8mb3.
async fn hidden_labels(conn: &mut Conn, schema: &str, table: &str) -> Vec<String> {
    let query = format!(
        "SELECT column_name, data_type = 'set', CHAR_LENGTH(column_type) FROM information_schema.columns WHERE table_schema = {} \
         AND table_name = {} AND data_type IN ('enum', 'set') AND column_type LIKE '%?%' ORDER BY ordinal_position",
        text(schema),
        text(table)
    );
    let mut found = Vec::new();
    for (column, is_set, most) in conn.query::<(String, bool, u64), _>(query).await.expect("columns") {
        let values: Vec<String> = if is_set {
            vec!["(~0)".into()]
        } else {
            (1..=most).map(|number| format!("({number})")).collect()
        };
        let scratch = format!("{}.labels_of_test", quoted(schema));
        let fill = format!(
            "DROP TEMPORARY TABLE IF EXISTS {scratch}; CREATE TEMPORARY TABLE {scratch} SELECT {} AS c FROM {}.{} LIMIT 0; \
             INSERT INTO {scratch} VALUES {}",
            quoted(&column),
            quoted(schema),
            quoted(table),
            values.join(", ")
        );
        let read = format!("SELECT GROUP_CONCAT(CONVERT(c USING utf8mb4) ORDER BY c + 0) FROM {scratch} WHERE c + 0 <> 0");
        // The job may alter or drop the table meanwhile.
        let labels: Option<Option<String>> = match conn.query_drop(fill).await {
            Ok(()) => conn.query_first(read).await.unwrap_or(None),
            Err(_) => None,
        };
        found.push(format!("\nlabels of {column}: {labels:?}"));
    }
    found
}

/// `SHOW CREATE TABLE` without the counter of its rows, and the labels that it hides.
async fn definition(server: &Server, schema: &str, table: &str) -> String {
    let mut conn = session(server).await;
    let query = format!("SHOW CREATE TABLE {}.{}", quoted(schema), quoted(table));
    let found: Option<(Value, Value)> = conn.query_first(query).await.unwrap_or(None);
    let labels = hidden_labels(&mut conn, schema, table).await;
    conn.disconnect().await.expect("disconnects");
    let Some((_, Value::Bytes(sql))) = found else {
        return "no table".into();
    };
    // Literals of expressions have the bytes of their own character set.
    let escaped = |chunk: std::str::Utf8Chunk<'_>| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii());
    let sql: String = sql.utf8_chunks().map(escaped).chain(labels).collect();
    let Some((before, counter)) = sql.rsplit_once(" AUTO_INCREMENT=") else {
        return sql;
    };
    format!("{before}{}", counter.trim_start_matches(|c: char| c.is_ascii_digit()))
}

/// The parts of `SHOW CREATE TABLE` that all dialects have in common: each column's name, type, character set and NOT NULL, then
/// the indexes and foreign keys.
pub fn outline(definition: &str) -> Vec<String> {
    fn pattern(text: &str) -> Regex {
        Regex::new(text).expect("a valid pattern")
    }
    static COLUMN: LazyLock<Regex> = LazyLock::new(|| pattern(r"^(`.*?`) (\w+)(\([\d,]+\))?( unsigned)?"));
    static CHARSET: LazyLock<Regex> = LazyLock::new(|| pattern(r" (?:CHARACTER SET |COLLATE |CHARSET=)([a-z0-9]+)"));
    static NOISE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r" ON (DELETE|UPDATE) (RESTRICT|NO ACTION)| DESC\b| KEY_BLOCK_SIZE=\d+| /\*!.*"));
    let charset = |text: &str| {
        CHARSET
            .captures(text)
            .map(|found| found[1].trim_end_matches("mb3").to_owned())
    };
    let default = definition.rsplit_once("\n) ").and_then(|(_, options)| charset(options));
    let (mut columns, mut keys) = (Vec::new(), Vec::new());
    for line in definition.lines().map(|line| line.trim().trim_end_matches(',')) {
        if let Some(column) = COLUMN.captures(line) {
            let part = |number| column.get(number).map_or("", |part| part.as_str());
            let kind = match part(2) {
                "uuid" | "inet6" => "binary(16)".to_owned(),
                "inet4" => "binary(4)".to_owned(),
                "geometrycollection" => "geomcollection".to_owned(),
                kind if kind.ends_with("int") || kind == "year" => kind.to_owned(),
                kind => format!("{kind}{}", part(3)),
            };
            let is_text = ["char", "text", "enum", "set"].iter().any(|word| kind.contains(word));
            let charset = charset(line).or(default.clone()).filter(|_| is_text);
            // MariaDB has no NOT NULL for generated columns.
            let is_required = line.contains(" NOT NULL") && !line.contains(" GENERATED ");
            columns.push(format!("{} {kind}{} {charset:?} {is_required}", part(1), part(4)));
        } else if line.contains("KEY ") {
            keys.push(NOISE.replace_all(line, "").into_owned());
        }
    }
    keys.sort();
    columns.extend(keys);
    columns
}

/// The tables of a schema.
async fn tables(server: &Server, schema: &str) -> Vec<String> {
    let mut conn = session(server).await;
    let query = format!(
        "SELECT CONVERT(table_name USING utf8mb4) FROM information_schema.tables WHERE table_schema = {} AND table_type = 'BASE TABLE'",
        text(schema)
    );
    let mut tables: Vec<String> = conn.query(query).await.expect("tables");
    tables.sort();
    conn.disconnect().await.expect("disconnects");
    tables
}

/// What differs in a whole schema: tables that are on one side only, definitions, rows.
pub async fn schema_difference(source: &Server, target: &Server, schema: &str) -> Option<String> {
    let (there, here) = (tables(source, schema).await, tables(target, schema).await);
    if there != here {
        return Some(format!("{schema}: tables of the source {there:?}, of the target {here:?}"));
    }
    for table in &there {
        let (expected, found) = (
            definition(source, schema, table).await,
            definition(target, schema, table).await,
        );
        let is_same = if source.dialect().await == target.dialect().await {
            expected == found
        } else {
            outline(&expected) == outline(&found)
        };
        if !is_same {
            return Some(format!("source: {expected}\ntarget: {found}"));
        }
        if let Some(difference) = difference(source, target, schema, table).await {
            return Some(difference);
        }
    }
    None
}

/// Fails with the rows that differ.
pub async fn assert_equal(source: &Server, target: &Server, schema: &str, tables: &[&str]) {
    for table in tables {
        if let Some(difference) = difference(source, target, schema, table).await {
            panic!("{difference}");
        }
    }
}
