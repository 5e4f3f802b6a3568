//! Reads the outline of a table from `information_schema`.

use std::sync::LazyLock;

use regex::Regex;

use crate::core::table::schema::TableName;
use crate::core::verify::outline::{OutlinePart, PartKind, TableOutline};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// What differs between versions and sessions without a difference in meaning: display widths, introducers and the alias `utf8`.
static SPELLING: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?<keep>int)\(\d+\)|_(?:utf8mb[34]|utf8|latin1|ascii|binary|gbk)(?<quote>\\?')|(?<utf8>utf8)mb3")
        .expect("a valid pattern")
});

pub(super) async fn read(session: &mut Session, table: &TableName) -> Result<TableOutline, Error> {
    let (schema, name) = (quote::text(&table.schema), quote::text(&table.table));
    let of_table = format!("TABLE_SCHEMA = {schema} AND TABLE_NAME = {name}");
    let columns = format!(
        "SELECT 'column', COLUMN_NAME, CONCAT_WS(' ', COLUMN_TYPE, COLLATION_NAME, IF(IS_NULLABLE = 'NO', 'NOT NULL', NULL), \
         CONCAT('DEFAULT ', CONVERT(COLUMN_DEFAULT USING utf8mb4)), NULLIF(EXTRA, ''), \
         CONCAT('AS ', NULLIF(CONVERT(GENERATION_EXPRESSION USING utf8mb4), ''))) \
         FROM information_schema.COLUMNS WHERE {of_table} ORDER BY ORDINAL_POSITION"
    );
    let indexes = format!(
        "SELECT CASE WHEN INDEX_NAME = 'PRIMARY' THEN 'PRIMARY KEY' WHEN NOT MAX(NON_UNIQUE) THEN 'UNIQUE KEY' \
         WHEN MAX(INDEX_TYPE) IN ('FULLTEXT', 'SPATIAL') THEN CONCAT(MAX(INDEX_TYPE), ' KEY') ELSE 'KEY' END, \
         GROUP_CONCAT(COLUMN_NAME ORDER BY SEQ_IN_INDEX SEPARATOR 0x00), \
         GROUP_CONCAT(CONCAT_WS(' ', CONCAT('prefix ', SUB_PART), IF(COLLATION = 'D', 'DESC', NULL) \
         /*!80013 , CONCAT('AS ', CONVERT(EXPRESSION USING utf8mb4)) */) ORDER BY SEQ_IN_INDEX) \
         FROM information_schema.STATISTICS WHERE {of_table} GROUP BY INDEX_NAME"
    );
    let foreign_keys = format!(
        "SELECT 'FOREIGN KEY', GROUP_CONCAT(COLUMN_NAME ORDER BY ORDINAL_POSITION SEPARATOR 0x00), \
         REPLACE(CONCAT('REFERENCES ', MAX(IF(k.REFERENCED_TABLE_SCHEMA = k.TABLE_SCHEMA, '', CONCAT(k.REFERENCED_TABLE_SCHEMA, '.'))), \
         MAX(k.REFERENCED_TABLE_NAME), ' (', GROUP_CONCAT(REFERENCED_COLUMN_NAME ORDER BY ORDINAL_POSITION), \
         ') ON DELETE ', MAX(DELETE_RULE), ' ON UPDATE ', MAX(UPDATE_RULE)), 'NO ACTION', 'RESTRICT') \
         FROM information_schema.KEY_COLUMN_USAGE k JOIN information_schema.REFERENTIAL_CONSTRAINTS r USING (CONSTRAINT_NAME) \
         WHERE k.TABLE_SCHEMA = {schema} AND k.TABLE_NAME = {name} AND k.REFERENCED_TABLE_NAME IS NOT NULL \
         AND r.CONSTRAINT_SCHEMA = {schema} AND r.TABLE_NAME = {name} GROUP BY CONSTRAINT_NAME"
    );
    let mut outline = TableOutline::default();
    session
        .execute("SET SESSION information_schema_stats_expiry = 0, group_concat_max_len = 1000000")
        .await?;
    for sql in [columns, indexes, foreign_keys] {
        let rows = session.rows::<(String, Option<String>, Vec<u8>)>(sql).await?;
        outline
            .parts
            .extend(rows.into_iter().map(|(head, columns, tail)| part(head, columns, &tail)));
    }
    if outline.parts.is_empty() {
        return Ok(outline);
    }
    // `CHECK_CONSTRAINTS` shows nothing to an account that may only read the table.
    let printed = session
        .first::<(Vec<u8>, Vec<u8>)>(format!("SHOW CREATE TABLE {}", quote::table(table)))
        .await?;
    for line in String::from_utf8_lossy(&printed.unwrap_or_default().1).lines() {
        let check = line
            .strip_prefix("  CONSTRAINT `")
            .and_then(|rest| rest.split_once("` CHECK "));
        outline
            .parts
            .extend(check.map(|(_, clause)| part("CHECK".to_owned(), None, clause.as_bytes())));
    }
    let sql = format!("SELECT AUTO_INCREMENT FROM information_schema.TABLES WHERE {of_table}");
    outline.next_id = session.first(sql).await?.flatten();
    Ok(outline)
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
