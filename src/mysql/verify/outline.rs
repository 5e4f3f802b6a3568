//! Reads the outline of a table: its columns, indexes and constraints, normalized so that two servers can be compared.

use std::sync::LazyLock;

use regex::Regex;

use crate::core::ddl::rewrite::dialect;
use crate::core::table::foreign_key::ForeignKey;
use crate::core::table::schema::TableName;
use crate::core::verify::outline::{OutlinePart, PartKind, TableOutline};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// Matches spellings that differ between versions and sessions but mean the same: display widths, introducers and the alias
/// `utf8`.
static SPELLING: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?<keep>int|year)\(\d+\)|_(?:utf8mb[34]|utf8|latin1|ascii|binary|gbk)(?<quote>\\?')|(?<utf8>utf8)mb3")
        .expect("a valid pattern")
});

pub(super) async fn read(session: &mut Session, table: &TableName) -> Result<TableOutline, Error> {
    let schema = quote::text(&table.schema);
    let name = quote::text(&table.table);
    let of_table = format!("TABLE_SCHEMA = {schema} AND TABLE_NAME = {name}");
    let flavor = session.flavor();
    let columns = format!(
        "SELECT COLUMN_NAME, COLUMN_TYPE, COLLATION_NAME, IS_NULLABLE = 'NO', CONVERT({} USING utf8mb4), EXTRA, \
         NULLIF(CONVERT(GENERATION_EXPRESSION USING utf8mb4), '') FROM information_schema.COLUMNS WHERE {of_table} ORDER BY ORDINAL_POSITION",
        flavor.column_default()
    );
    let indexes = format!(
        "SELECT CASE WHEN INDEX_NAME = 'PRIMARY' THEN 'PRIMARY KEY' WHEN NOT MAX(NON_UNIQUE) THEN 'UNIQUE KEY' \
         WHEN MAX(INDEX_TYPE) IN ('FULLTEXT', 'SPATIAL') THEN CONCAT(MAX(INDEX_TYPE), ' KEY') ELSE 'KEY' END, \
         GROUP_CONCAT(COLUMN_NAME ORDER BY SEQ_IN_INDEX SEPARATOR 0x00), \
         GROUP_CONCAT(CONCAT_WS(' ', CONCAT('prefix ', SUB_PART), IF(COLLATION = 'D', 'DESC', NULL) \
         /*!80013 , CONCAT('AS ', CONVERT(EXPRESSION USING utf8mb4)) */) ORDER BY SEQ_IN_INDEX) \
         FROM information_schema.STATISTICS WHERE {of_table} GROUP BY INDEX_NAME"
    );
    session
        .set(&["information_schema_stats_expiry = 0", "group_concat_max_len = 1000000"])
        .await?;
    let mut outline = TableOutline {
        parts: session.rows(columns).await?.into_iter().map(column_part).collect(),
        omits_zero_fractions: !flavor.has_json_table(),
        next_id: None,
    };
    let rows = session.rows::<(String, Option<String>, Vec<u8>)>(indexes).await?;
    outline
        .parts
        .extend(rows.into_iter().map(|(head, columns, tail)| part(head, columns, &tail)));
    if outline.parts.is_empty() {
        return Ok(outline);
    }
    // Parse constraints from `SHOW CREATE TABLE`, because `information_schema` hides them from an account that may only read the
    // table.
    let printed = session
        .first::<(Vec<u8>, Vec<u8>)>(format!("SHOW CREATE TABLE {}", quote::table(table)))
        .await?;
    let printed = String::from_utf8_lossy(&printed.unwrap_or_default().1).into_owned();
    for key in ForeignKey::all(&printed, &table.schema) {
        let parent = if key.parent.schema == table.schema {
            key.parent.table
        } else {
            format!("{}.{}", key.parent.schema, key.parent.table)
        };
        let tail = format!(
            "REFERENCES {parent} ({}) ON DELETE {} ON UPDATE {}",
            key.parent_columns.join(","),
            key.on_delete,
            key.on_update
        );
        outline
            .parts
            .push(part("FOREIGN KEY".to_owned(), Some(key.columns.join("\0")), tail.as_bytes()));
    }
    for line in printed.lines() {
        let check = line
            .strip_prefix("  CONSTRAINT `")
            .and_then(|rest| rest.split_once("` CHECK "));
        // MariaDB prints a column's CHECK constraint at the end of the column definition.
        let check = check.or_else(|| {
            line.rsplit_once(" CHECK ").filter(|(head, clause)| {
                line.starts_with("  `") && clause.starts_with('(') && head.matches('\'').count() % 2 == 0
            })
        });
        outline
            .parts
            .extend(check.map(|(_, clause)| part("CHECK".to_owned(), None, expression(clause.trim_end_matches(',')).as_bytes())));
    }
    let sql = format!("SELECT AUTO_INCREMENT FROM information_schema.TABLES WHERE {of_table}");
    outline.next_id = session.first(sql).await?.flatten();
    Ok(outline)
}

type ColumnFields = (
    String,
    Vec<u8>,
    Option<String>,
    bool,
    Option<Vec<u8>>,
    String,
    Option<Vec<u8>>,
);

/// Describes a column in MySQL 8.0 terms. A MariaDB column is described as the MySQL column that it is translated to.
fn column_part((name, kind, collation, is_required, default, extra, generation): ColumnFields) -> OutlinePart {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    let mut kind = text(kind);
    let mut default = default.map(text);
    if let Some((_, bytes)) = dialect::BINARY_TYPES.iter().find(|(name, _)| *name == kind) {
        default = default.map(|value| dialect::binary_default(&kind, &value).unwrap_or(value));
        kind = format!("binary({bytes})");
    }
    // MySQL shows a binary default only up to its first zero byte.
    if let Some(hex) = default
        .as_mut()
        .filter(|value| value.starts_with("0x") && kind.starts_with("binary"))
    {
        hex.truncate(
            hex.as_bytes()
                .chunks(2)
                .position(|pair| pair == b"00")
                .map_or(hex.len(), |at| at * 2),
        );
    }
    let is_expression =
        |value: &str| extra.contains("DEFAULT_GENERATED") || value.ends_with(')') || value.starts_with("CURRENT_TIMESTAMP");
    let extra = extra
        .replace("DEFAULT_GENERATED", "")
        .replace("current_timestamp", "CURRENT_TIMESTAMP")
        .replace("()", "")
        .replace(',', "");
    let words = [
        Some(kind),
        collation.map(|name| dialect::mysql_collation(&name).unwrap_or(name)),
        is_required.then(|| "NOT NULL".to_owned()),
        default.map(|value| format!("DEFAULT {}", if is_expression(&value) { expression(&value) } else { value })),
        Some(extra.trim().to_owned()).filter(|extra| !extra.is_empty()),
        generation.map(|value| format!("AS {}", expression(&text(value)))),
    ];
    part(
        "column".to_owned(),
        Some(name),
        words.into_iter().flatten().collect::<Vec<_>>().join(" ").as_bytes(),
    )
}

/// Normalizes the parts of an expression that servers print differently: outer parentheses, escaped quotes, and the name of
/// the current-time function.
fn expression(text: &str) -> String {
    let mut text = text;
    while let Some(inner) = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        let mut depth = 0;
        let closes_early = inner.bytes().any(|byte| {
            depth += i32::from(byte == b'(') - i32::from(byte == b')');
            depth < 0
        });
        if closes_early {
            break;
        }
        text = inner;
    }
    let text = SPELLING.replace_all(text, "$keep$quote$utf8").replace("\\'", "'");
    let text = text
        .replace("current_timestamp", "CURRENT_TIMESTAMP")
        .replace("CURRENT_TIMESTAMP()", "CURRENT_TIMESTAMP");
    // MySQL prints a literal default of a TEXT column as an expression.
    text.strip_prefix('\'')
        .and_then(|rest| rest.strip_suffix('\''))
        .filter(|inner| !inner.contains('\''))
        .map_or_else(|| text.clone(), str::to_owned)
}

fn part(head: String, columns: Option<String>, tail: &[u8]) -> OutlinePart {
    let tail = SPELLING
        .replace_all(String::from_utf8_lossy(tail).trim_end_matches(','), "$keep$quote$utf8")
        .into_owned();
    let kind = match head.as_str() {
        "column" => PartKind::Column,
        "FOREIGN KEY" | "CHECK" => PartKind::Expression,
        _ if tail.contains("AS ") => PartKind::Expression,
        "PRIMARY KEY" | "UNIQUE KEY" => PartKind::Unique,
        _ => PartKind::Index,
    };
    let columns = columns
        .iter()
        .flat_map(|names| names.split('\0'))
        .map(str::to_owned)
        .collect();
    OutlinePart {
        kind,
        head,
        columns,
        tail,
    }
}
