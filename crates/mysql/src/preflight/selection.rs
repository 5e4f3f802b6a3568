//! Checks which tables a job selects on the source, and suggests the nearest name for a rule that matches none.
//!
//! A suggestion names only what the job's account can see and its secret allows, which `peer plan` would show too.

use peer_replication::check::OnMissingTables;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::nearest_name::nearest;
use peer_replication::diagnostic::{Action, Diagnostic, Diagnostics, ErrorCode};
use peer_replication::job::{JobSpec, StartPoint};
use peer_replication::scope::selection::{SYSTEM_SCHEMAS, unused_rules};
use peer_replication::scope::{MistakenExclude, NamePattern, SelectedTable, TablePattern, mistaken_excludes};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use tokio::task::spawn_blocking;

use crate::error::Error;
use crate::preflight::omitted_tables::{HiddenScopes, check_working_names};
use crate::schema::inspect;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::tables;

/// Maximum number of tables searched for a spelling suggestion.
const NAMES_MAX: usize = 10_000;

/// Returns the tables that the job selects, and adds a finding for each problem with the selection.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    grants: &Grants,
    on_missing: OnMissingTables,
    findings: &mut Vec<Diagnostic>,
) -> Result<Vec<SelectedTable>, Error> {
    let mut selected = tables::chosen(session, spec).await?;
    if selected.is_err() && spec.source.start == StartPoint::SnapshotOnly {
        // Select as a streaming job does, so that an unmatched rule is refused below, with the nearest name.
        let mut streaming = spec.clone();
        streaming.source.start = StartPoint::Snapshot;
        selected = tables::chosen(session, &streaming).await?;
    }
    let chosen = match selected {
        Ok(chosen) => chosen,
        Err(Diagnostics(faults)) => {
            findings.extend(faults);
            return Ok(Vec::new());
        }
    };
    let hidden = HiddenScopes::read(session, spec, grants).await?.finding(grants);
    for pattern in unused_rules(&spec.tables, &spec.selection, &chosen) {
        // If the name is misspelled, a later rule may send the table without its masks.
        let has_masks = (spec.selection.rules.iter()).any(|rule| rule.which == pattern && !rule.transforms.mask.is_empty());
        let rule = UnmatchedRule::read(session, pattern, &chosen).await?;
        let is_refused = on_missing == OnMissingTables::Fail && (chosen.is_empty() || rule.is_schema_missing || has_masks);
        findings.push(rule.finding(spec, hidden.as_ref(), is_refused));
    }
    findings.extend(hidden);
    findings.push(check_working_names(session, spec).await?);
    if !spec.selection.excludes.is_empty() {
        findings.extend(check_excludes(session, spec, &chosen, on_missing).await?);
    }
    Ok(chosen)
}

/// Reports each exclude that seems to mean a table that a pattern selects.
async fn check_excludes(
    session: &mut Session,
    spec: &JobSpec,
    chosen: &[SelectedTable],
    on_missing: OnMissingTables,
) -> Result<Vec<Diagnostic>, Error> {
    let folds_names = inspect::folds_names(session).await?;
    let rows: Vec<(String, String)> = session
        .rows("SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES")
        .await?;
    let existing: Vec<TableName> = rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect();
    let excludes = spec.selection.excludes.clone();
    let is_matched = |table: &&SelectedTable| table.rule.as_ref().is_some_and(|rule| !rule.which.is_exact());
    let names: Vec<TableName> = chosen.iter().filter(is_matched).map(|table| table.name.clone()).collect();
    let searching = spawn_blocking(move || mistaken_excludes(&excludes, &existing, &names, folds_names));
    let finding = |mistake: MistakenExclude| {
        let object = format!("[[exclude]] {}", mistake.exclude);
        let check = Check::new(ErrorCode::NoTableSelected, &object);
        let found = format!("no match for the similar name {}, which would be replicated", mistake.meant);
        let fix = Action::edit_job("correct the name in [[exclude]]");
        if mistake.is_miscased {
            check.fail(found, "a name or a /regular expression/ in the server's lettercase", fix)
        } else if on_missing == OnMissingTables::Fail {
            check.fail(
                found,
                "a name or a /regular expression/ that matches, or --allow-missing for a later table",
                fix,
            )
        } else {
            check.warn(found, "a name or a /regular expression/ that matches", fix)
        }
    };
    let missed = searching.await.expect("matching names does not panic");
    Ok(missed.into_iter().map(finding).collect())
}

struct UnmatchedRule {
    pattern: TablePattern,
    is_schema_missing: bool,
    /// The schema or table with the most similar name, unless the job already selects it.
    similar: Option<String>,
}

impl UnmatchedRule {
    async fn read(session: &mut Session, pattern: TablePattern, chosen: &[SelectedTable]) -> Result<Self, Error> {
        let mut is_schema_missing = false;
        let mut similar = None;
        if let NamePattern::Exact(schema) = &pattern.schema {
            let mut schemas: Vec<String> = session.rows("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA").await?;
            schemas.retain(|name| session.allowed_schemas().allows(name));
            is_schema_missing = !schemas.contains(schema);
            if let Some(NamePattern::Exact(table)) = &pattern.table {
                let meant = suggest_table(session, &TableName::new(schema, table)).await?;
                let unselected = meant.filter(|name| chosen.iter().all(|table| table.name != *name));
                similar = unselected.map(|name| name.to_string());
            } else if is_schema_missing {
                schemas.retain(|name| !SYSTEM_SCHEMAS.contains(&name.as_str()));
                let meant = nearest(schema, schemas.iter().map(String::as_str));
                let unselected = meant.filter(|name| chosen.iter().all(|table| table.name.schema != *name));
                similar = unselected.map(str::to_owned);
            }
        }
        Ok(Self {
            pattern,
            is_schema_missing,
            similar,
        })
    }

    fn finding(&self, spec: &JobSpec, hidden: Option<&Diagnostic>, is_refused: bool) -> Diagnostic {
        let object = format!("tables {} of the source", self.pattern);
        let check = Check::new(ErrorCode::NoTableSelected, &object);
        let suggestion = self.similar.as_ref().map(|name| format!("did you mean `{name}`?"));
        // Matching tables may exist, but be invisible to the account because it lacks a privilege.
        if let Some(hidden) = hidden.filter(|_| !self.pattern.is_exact()) {
            let fix = suggestion.map_or_else(|| hidden.fix.clone(), Into::into);
            return check.fail(
                "none that the account can see",
                "at least one table, and SELECT on its schema",
                fix,
            );
        }
        let found = if self.is_schema_missing {
            "no matching table, because the schema does not exist"
        } else {
            "no matching table (either none exists yet, or all matching tables are excluded)"
        };
        let fix = suggestion.unwrap_or_else(|| "check the names in [[tables]] and [[exclude]]".to_owned());
        if spec.source.start == StartPoint::SnapshotOnly {
            check.fail(found, "at least one table", fix)
        } else if is_refused {
            check.fail(found, "at least one table, or --allow-missing if it is created later", fix)
        } else {
            check.warn(found, "at least one table; a table is replicated once it is created", fix)
        }
    }
}

/// Suggests a table that the user may have meant by a nonexistent name: either a similarly named table in the same schema, or a
/// table of the same name in a similarly named schema.
pub(super) async fn suggest_table(session: &mut Session, name: &TableName) -> Result<Option<TableName>, Error> {
    let tables = format!(
        "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} LIMIT {NAMES_MAX}",
        quote::text(&name.schema)
    );
    let schemas = format!(
        "SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE TABLE_NAME = {} LIMIT {NAMES_MAX}",
        quote::text(&name.table)
    );
    let tables: Vec<String> = session.rows(tables).await?;
    if tables.contains(&name.table) {
        return Ok(None);
    }
    if let Some(table) = nearest(&name.table, tables.iter().map(String::as_str)) {
        return Ok(Some(TableName::new(&name.schema, table)));
    }
    let mut schemas: Vec<String> = session.rows(schemas).await?;
    schemas.retain(|schema| session.allowed_schemas().allows(schema));
    let schema = nearest(&name.schema, schemas.iter().map(String::as_str));
    Ok(schema.map(|schema| TableName::new(schema, &name.table)))
}
