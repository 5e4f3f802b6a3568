//! Finds what the source would not tell a job: changes that are logged under another table's name, and misprinted definitions.

use std::collections::BTreeSet;

use peer_replication::check::TableFacts;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::{JobSpec, Risk};
use peer_schema::definition::{ColumnDefinition, TableDefinition};
use peer_schema::printable::abbreviated_list;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::schema::base_table;
use crate::schema::labels;
use crate::session::Session;

pub(super) async fn check(session: &mut Session, spec: &JobSpec, tables: &[TableFacts]) -> Result<Vec<Diagnostic>, Error> {
    let defined = tables
        .iter()
        .filter_map(|table| Some((&table.source, table.definition.as_ref()?)));
    let defined: Vec<_> = defined.collect();
    let merges = check_merge_tables(session, spec, &defined).await?;
    let misprints = check_printed_text(session, spec, &defined).await?;
    Ok(merges.into_iter().chain(misprints).collect())
}

/// A write through a MERGE table is logged under that table's name, not under that of the MyISAM table that it changes.
async fn check_merge_tables(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[(&TableName, &TableDefinition)],
) -> Result<Option<Diagnostic>, Error> {
    if spec.source.endpoint.ignores_binlog {
        return Ok(None);
    }
    let is_myisam = |table: &TableDefinition| {
        table
            .engine
            .as_ref()
            .is_some_and(|engine| engine.eq_ignore_ascii_case("MyISAM"))
    };
    let myisam = tables.iter().filter(|(_, table)| is_myisam(table));
    let schemas: BTreeSet<&str> = myisam.map(|(name, _)| name.schema.as_str()).collect();
    let mut merges: Vec<String> = Vec::new();
    for schema in schemas {
        let names = base_table::names_in(session, schema).await?;
        let select =
            "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.TABLES WHERE ENGINE = 'MRG_MYISAM' AND";
        merges.extend(base_table::describe_each(session, &names, select).await?);
    }
    Ok((!merges.is_empty()).then(|| {
        Check::new(ErrorCode::SourceEngine, "MERGE tables of the source").risk(
            spec,
            Risk::MergeTables,
            abbreviated_list(&merges),
            "none beside the job's MyISAM tables, because a write through a MERGE table is not replicated",
            "replace each with a view or a partitioned table",
        )
    }))
}

/// Finds the defaults in which the server may have printed `?` for a character. The target's table is created from that text.
/// Expressions are exact, because definitions are read as binary results.
async fn check_printed_text(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[(&TableName, &TableDefinition)],
) -> Result<Option<Diagnostic>, Error> {
    let flavor = session.flavor();
    if flavor.prints_every_character() || !spec.sink.executes_ddl() {
        return Ok(None);
    }
    let mut doubtful = Vec::new();
    for (name, table) in tables {
        let mut is_exact = true;
        for column in &table.columns {
            is_exact &= has_exact_default(session, name, column).await?;
        }
        if !is_exact {
            doubtful.push(name.to_string());
        }
    }
    Ok((!doubtful.is_empty()).then(|| {
        Check::new(ErrorCode::SourceTable, "definitions of the source").risk(
            spec,
            Risk::MisprintedDefinitions,
            format!(
                "a `?` in a default of {}; it may represent an emoji, because {flavor} prints emoji as `?`",
                abbreviated_list(&doubtful)
            ),
            "definitions that the server prints exactly",
            "if it represents an emoji, change the definition, or create the table on the target first and accept the risk",
        )
    }))
}

/// The server can confirm the default of a `NOT NULL` column only if the table has a row.
async fn has_exact_default(session: &mut Session, table: &TableName, column: &ColumnDefinition) -> Result<bool, Error> {
    let Some(printed) = column.literal_default().map(|literal| literal.text()) else {
        return Ok(true);
    };
    if !printed.contains('?') || !labels::may_have_supplementary_characters(column) {
        return Ok(true);
    }
    let default = format!("CONVERT(DEFAULT({}) USING utf8mb4)", quote::identifier(&column.name));
    let table = quote::base_table(table);
    let sql = if column.is_nullable {
        // COUNT guarantees a result row.
        format!("SELECT {default}, COUNT(*) FROM {table} WHERE FALSE")
    } else {
        format!("SELECT {default}, 1 FROM {table} LIMIT 1")
    };
    let row: Option<(Option<String>, u64)> = session.first(sql).await?;
    Ok(row.is_some_and(|(actual, _)| actual == Some(printed)))
}
