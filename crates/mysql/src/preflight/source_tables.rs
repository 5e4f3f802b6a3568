//! Checks a job's tables on the source. Determines whether each selected table can be replicated, and which
//! related objects will not be replicated.
//!
//! The facts about each table are sent to the target's side (`TableFacts`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peer_replication::apply::KEYLESS_ROWS_MAX;
use peer_replication::check::TableFacts;
use peer_replication::check::finding::Check;
use peer_replication::cutover::failback::can_keep_objects;
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode, Severity, Side};
use peer_replication::job::{JobSpec, StartPoint};
use peer_replication::objects::{ItemKind, ObjectNeed, ObjectSelector};
use peer_replication::scope::{SelectedTable, map_of};
use peer_replication::text::format_time;
use peer_schema::definition::TableDefinition;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, SourceTable, TableAttributes};

use crate::connector::credentials;
use crate::error::Error;
use crate::error::suggested_sql::{ADD_KEY_NOTE, add_key};
use crate::preflight::access::{grant, inconclusive, refused};
use crate::preflight::scan_time::estimate_scan_time;
use crate::preflight::selection::suggest_table;
use crate::preflight::settings::global;
use crate::schema::cascades;
use crate::schema::inspect::{self, TABLES_PER_BATCH};
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::chunks::lock_privilege::{LOCKS, check_engine_locks};
use crate::source::tables;

#[derive(Debug, Default)]
pub(super) struct ReadableTables {
    /// All source tables that the job selects.
    pub chosen: Vec<TableName>,
    pub usable: Vec<TableFacts>,
    /// The tables whose definition specifies a directory on the source's disk.
    placed: Vec<String>,
    /// The tables that do not use InnoDB.
    other_engines: Vec<TableName>,
    /// Foreign key relations, as pairs of child table and parent table.
    parents: Vec<(TableName, TableName)>,
    /// The source definitions of the tables that have generated columns.
    pub generated: Vec<SourceTable>,
}

/// Reads the job's tables on the source, and adds a finding for each.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    grants: &Grants,
    chosen: &[SelectedTable],
    findings: &mut Vec<Diagnostic>,
) -> Result<ReadableTables, Error> {
    let mut tables = ReadableTables {
        chosen: chosen.iter().map(|table| table.name.clone()).collect(),
        ..ReadableTables::default()
    };
    let mut readable = BTreeMap::new();
    let collations = inspect::collations(session, &tables.chosen).await?;
    let schema_collations = tables::schema_collations(session).await?;
    let mut schemas = Vec::new();
    let wanted = spec.scope().selector();
    for (at, table) in chosen.iter().enumerate() {
        // `check_table` finds a table still open on the server only if few others were opened since its definition was read.
        if at % TABLES_PER_BATCH == 0 {
            let names: Vec<TableName> = chosen[at..]
                .iter()
                .take(TABLES_PER_BATCH)
                .map(|table| table.name.clone())
                .collect();
            readable = inspect::readable(session, &names).await?;
        }
        let known = readable.remove(&table.name);
        let Some(mut schema) = check_table(session, spec, &table.name, known, grants, findings).await? else {
            // If the job no longer selects the table, a migration has just dropped or renamed it. That is not a problem, so
            // remove the finding.
            if tables::chosen(session, spec)
                .await?
                .is_ok_and(|now| now.iter().all(|other| other.name != table.name))
            {
                findings.pop();
                tables.chosen.retain(|name| *name != table.name);
            }
            continue;
        };
        if !spec.sink.replays_cascades() {
            findings.extend(cascades::unpublished(&schema, spec).filter(|_| schema.has_unlogged_cascades()));
            schema.cascades.clear();
        }
        if let Some(warning) = other_engine(&schema) {
            findings.push(warning);
            tables.other_engines.push(schema.name.clone());
        }
        findings.extend(cascade_into_archive(&schema, spec));
        tables.parents.extend(
            schema
                .definition
                .parents()
                .into_iter()
                .map(|parent| (schema.name.clone(), parent.clone())),
        );
        if schema.definition.options.get("DATA DIRECTORY").is_some() {
            tables.placed.push(schema.name.to_string());
        }
        match map_of(&schema, table, &wanted) {
            Ok(map) => {
                schema.map = map.map(Box::new);
                schema.schema_collation = schema_collations.get(&schema.name.schema).cloned();
                let mut facts = facts(&schema, spec, collations.get(&table.name).cloned().flatten());
                if !facts.has_key && schema.columns.iter().any(|column| column.is_generated) {
                    let sql = format!(
                        "SELECT 1 FROM {} LIMIT {KEYLESS_ROWS_MAX}, 1",
                        quote::base_table(&schema.name)
                    );
                    facts.is_too_large_to_compare = session.exists(sql).await?;
                }
                tables.usable.push(facts);
                schemas.push(schema);
            }
            Err(faults) => findings.extend(faults),
        }
    }
    let unlogged = schemas.iter().filter(|table| table.has_unlogged_cascades());
    for error in cascades::unsupported(unlogged, &schemas, |name| wanted.choice(name).is_some()) {
        let object = format!("table {} of the source", error.diagnostic().object);
        findings.push(refused(Check::new(ErrorCode::SourceTable, &object), &error, error.fix()));
    }
    findings.extend(check_limits(session, spec, &schemas).await?);
    schemas.retain(|schema| schema.columns.iter().any(|column| column.is_generated));
    tables.generated = schemas;
    Ok(tables)
}

/// Checks the job against the limits of its secret, and that the binary log can authenticate the columns that are hidden.
async fn check_limits(session: &mut Session, spec: &JobSpec, tables: &[SourceTable]) -> Result<Vec<Diagnostic>, Error> {
    let limits = credentials::secret_limits(session.connector(), spec)?;
    let mut faults: Vec<Diagnostic> = tables
        .iter()
        .filter_map(|table| limits.as_ref()?.check(table).err())
        .collect();
    let is_limited = limits.is_some_and(|limits| tables.iter().any(|table| limits.needs_logged_names(&table.name)));
    let (expected, alternative) = if spec.scope().has_masks() && !session.ignores_binlog() {
        (
            "FULL, so that no other site can misname a masked column",
            Action::edit_job("omit the masked columns with `columns` instead"),
        )
    } else if is_limited {
        (
            "FULL, because the source's secret limits columns or rows",
            Action::manual("limit the secret to a job file without `mask`, `columns` and `where`"),
        )
    } else {
        return Ok(faults);
    };
    let setting = global(session, "binlog_row_metadata").await?;
    let fix = match setting.as_deref() {
        Some("FULL") => return Ok(faults),
        Some(_) => session.flavor().advice("binlog_row_metadata", "'FULL'").on(Side::Source),
        None => alternative,
    };
    let found = setting.unwrap_or_else(|| "a server without this setting".to_owned());
    faults.push(Check::new(ErrorCode::ColumnNamesNotLogged, "binlog_row_metadata").fail(found, expected, fix));
    Ok(faults)
}

/// A cascade would reach the rows that a skipped `TRUNCATE` has saved.
fn cascade_into_archive(table: &SourceTable, spec: &JobSpec) -> Option<Diagnostic> {
    let object = format!("table {} of the source", table.name);
    (table.has_unlogged_cascades() && spec.sink.as_mysql()?.skips_truncate()).then(|| {
        Check::new(ErrorCode::SourceTable, &object).fail(
            "a cascading foreign key, in a job that skips TRUNCATE",
            "only the source's rows on the target, because the source does not log which rows a cascade changes",
            Action::edit_job("set truncate = \"pause\" in `on_ddl` instead"),
        )
    })
}

/// Returns the warning that a table has no consistent reads; `None` for InnoDB.
fn other_engine(table: &SourceTable) -> Option<Diagnostic> {
    let engine = table.definition.engine.as_ref()?;
    let object = format!("table {} of the source", table.name);
    let check = Check::new(ErrorCode::SourceEngine, &object);
    Some(check.warn(
        format!("engine {engine}: writes are blocked while the copy reads a chunk"),
        "InnoDB (on a MySQL target, the table uses InnoDB in any case)",
        Action::convert_to_innodb(&table.name).on(Side::Source),
    ))
}

fn facts(table: &SourceTable, spec: &JobSpec, collation: Option<String>) -> TableFacts {
    let on_target = table.on_target();
    TableFacts {
        source: table.name.clone(),
        target: table.target_name().clone(),
        kind: TableAttributes::from_rule(table, spec.target_role()).kind(),
        columns: on_target.columns.clone(),
        collation,
        schema_collation: table.schema_collation.clone(),
        has_key: on_target.key.is_some(),
        is_too_large_to_compare: false,
        has_unlogged_cascades: table.has_unlogged_cascades(),
        key: on_target.key_names(),
        definition: Some(TableDefinition {
            counter: None,
            ..TableDefinition::clone(&on_target.definition)
        }),
    }
}

/// Returns the table's definition if the table can be replicated. `known` is the definition, if it was already read in bulk.
async fn check_table(
    session: &mut Session,
    spec: &JobSpec,
    name: &TableName,
    known: Option<SourceTable>,
    grants: &Grants,
    findings: &mut Vec<Diagnostic>,
) -> Result<Option<SourceTable>, Error> {
    let object = format!("table {name} of the source");
    let check = Check::new(ErrorCode::SourceTable, &object);
    let right = grant("SELECT", &quote::table(name), grants);
    let read = match known {
        Some(table) => Ok(vec![table]),
        None => inspect::tables(session, std::slice::from_ref(name)).await,
    };
    let mut tables = match read {
        Ok(tables) => tables,
        Err(error) if error.disposition() == Disposition::Fatal => {
            findings.push(match suggest_table(session, name).await? {
                Some(meant) => refused(check, &error, format!("did you mean {meant}?")),
                // A table that the account may not read looks the same as a missing table.
                None if !grants.has_on_table("SELECT", name) => {
                    refused(check, &error, right.note("First check the spelling of the name."))
                }
                None => refused(check, &error, error.fix()).with_table(name),
            });
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let sql = format!("SELECT 1 FROM {} LIMIT 0", quote::base_table(name));
    let reading = session.first::<u8>(sql).await;
    match reading {
        Ok(_) => {}
        Err(error) if error.disposition() == Disposition::Fatal => {
            findings.push(refused(check, &error, right.clone()));
            return Ok(None);
        }
        Err(error) => return Err(error),
    }
    let table = tables.pop();
    findings.push(match table.as_ref().and_then(|table| table.key.as_ref()) {
        Some(key) => check.ok(format!("key {}", key.index)),
        None => {
            let wait = estimate_scan_time(session, spec, name).await?;
            keyless(name, table.as_ref().map_or(&[], |table| &table.columns), wait, check)
        }
    });
    Ok(table)
}

fn keyless(name: &TableName, columns: &[Column], wait: Duration, check: Check<'_>) -> Diagnostic {
    let found = if wait.is_zero() {
        "no key".to_owned()
    } else {
        format!(
            "no key, so all changes of the job wait for roughly {} whenever the table is copied or resynchronized",
            format_time(wait)
        )
    };
    let fix = Action::sql(add_key(name, columns)).note(ADD_KEY_NOTE);
    let expected = "a primary key, or a unique key of NOT NULL columns; otherwise the table is copied as a single chunk and the \
        copy cannot be resumed";
    check.warn(found, expected, fix).into_advice()
}

/// Checks for the LOCK TABLES privilege, which is needed to copy a table that does not use InnoDB, or a keyless table that keeps
/// changing.
pub(super) fn check_locks(spec: &JobSpec, tables: &ReadableTables, grants: &Grants) -> Diagnostic {
    let is_copied = matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly);
    if is_copied
        && !spec.source.endpoint.ignores_binlog
        && let Some(refusal) = check_engine_locks(&tables.other_engines, grants)
    {
        return refusal;
    }
    let lacking: Vec<&TableName> = tables
        .usable
        .iter()
        .filter(|table| !table.has_key && !grants.has("LOCK TABLES", &table.source.schema))
        .map(|table| &table.source)
        .collect();
    let Some(first) = lacking.first() else {
        return LOCKS.ok("granted, or not needed");
    };
    let names: Vec<String> = lacking.iter().map(ToString::to_string).collect();
    LOCKS.warn(
        format!("not granted for these tables without a key: {}", list(&names)),
        "the privilege to lock a table without a key, in case it changes during the copy",
        grant("LOCK TABLES", &grants.scope(&first.schema), grants),
    )
}

/// Returns the schemas of `tables` as a list for `IN (…)`; `None` if there are no tables.
pub(super) fn schema_list(tables: &[TableName]) -> Option<String> {
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let quoted: Vec<String> = schemas.into_iter().map(quote::text).collect();
    (!quoted.is_empty()).then(|| quoted.join(", "))
}

/// Reports the views and stored programs that the job leaves behind. The rows that they write are replicated in any case.
pub(super) async fn check_programs(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[TableName],
    grants: &Grants,
) -> Result<Vec<Diagnostic>, Error> {
    let check = Check::new(ErrorCode::SourcePrograms, "views and stored programs of the source");
    let Some(schemas) = schema_list(tables) else {
        return Ok(Vec::new());
    };
    if spec.keeps_objects() {
        if credentials::permit_objects(session.connector(), spec).is_err() {
            return Ok(vec![check.warn(
                "the secret limits what may be sent, so the job may not read them",
                "a secret without limits for objects = true",
                Action::edit_job("set objects = false under [sink]"),
            )]);
        }
        return Ok(vec![check_object_privileges(check, spec, tables, grants)]);
    }
    let sql = format!(
        "SELECT TRIGGER_SCHEMA, TRIGGER_NAME, EVENT_OBJECT_TABLE FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA IN ({schemas})"
    );
    let triggers = session.rows::<(String, String, String)>(sql).await?;
    let of_job = |(schema, _, table): &&(String, String, String)| {
        tables.iter().any(|known| known.schema == *schema && known.table == *table)
    };
    let triggers = triggers
        .iter()
        .filter(of_job)
        .map(|(schema, name, _)| format!("trigger {schema}.{name}"));
    let sql = format!("SELECT EVENT_SCHEMA, EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA IN ({schemas})");
    let events = session.rows::<(String, String)>(sql).await?;
    let events = events.iter().map(|(schema, name)| format!("event {schema}.{name}"));
    let sql = format!(
        "SELECT 'view', TABLE_SCHEMA, TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA IN ({schemas}) \
         UNION ALL SELECT LOWER(ROUTINE_TYPE), ROUTINE_SCHEMA, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA IN ({schemas})"
    );
    let others = session.rows::<(String, String, String)>(sql).await?;
    let selector = ObjectSelector::new(spec);
    let others = others.iter().filter(|(_, schema, _)| selector.has_whole_schema(schema));
    let others = others.map(|(kind, schema, name)| format!("{kind} {schema}.{name}"));
    let found: Vec<String> = triggers.chain(events).chain(others).collect();
    if found.is_empty() {
        return Ok(vec![match grants.missing_grants(&["TRIGGER", "EVENT"], tables) {
            None => check.ok("none"),
            Some(fix) => inconclusive(
                check,
                Severity::Warn,
                "the triggers and events, which are not created on the target",
                fix,
            )
            .into_advice(),
        }]);
    }
    Ok(vec![check.warn(
        list(&found),
        "no views or stored programs, because the job does not create them on the target (it does replicate the rows that they write)",
        if can_keep_objects(spec) {
            Action::edit_job("set objects = true under [sink]")
        } else {
            "save their definitions with SHOW CREATE, so that you can create them when the target becomes the primary".into()
        },
    )])
}

fn check_object_privileges(check: Check<'_>, spec: &JobSpec, tables: &[TableName], grants: &Grants) -> Diagnostic {
    let accounts = spec.keeps_accounts().then_some(ItemKind::Account);
    let needs = ObjectNeed::PROGRAM_KINDS
        .into_iter()
        .chain(accounts)
        .flat_map(ObjectNeed::to_read);
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let missing = schemas
        .iter()
        .flat_map(|schema| grants.missing_for(needs.clone().copied(), schema));
    let missing: BTreeSet<(&str, String)> = missing.collect();
    if missing.is_empty() {
        return check.ok("the job keeps them on the target");
    }
    check.warn(
        "the account may not read all of them, so the target could not take over",
        "the privileges for objects = true",
        missing
            .iter()
            .map(|(privilege, scope)| grant(privilege, scope, grants))
            .collect::<Action>(),
    )
}

/// Reports foreign keys whose parent table is not in the job, and so is not updated on the target.
pub(super) fn check_parents(tables: &ReadableTables) -> Diagnostic {
    let check = Check::new(ErrorCode::ParentTableNotInJob, "foreign keys of the source");
    let outside: Vec<_> = tables
        .parents
        .iter()
        .filter(|(_, parent)| !tables.chosen.contains(parent))
        .collect();
    if outside.is_empty() {
        return check.ok("every parent table is in the job");
    }
    let fix = "add the parent tables to the job's [[tables]], or fill them on the target in another way";
    let found: Vec<_> = outside
        .iter()
        .map(|(child, parent)| format!("{child} refers to {parent}"))
        .collect();
    let expected = "parent tables in the job: otherwise rows on the target may refer to missing parent rows";
    check.warn(list(&found), expected, fix)
}

/// Reports table options that name a directory on the source's disk.
pub(super) fn check_directories(tables: &ReadableTables) -> Diagnostic {
    let check = Check::new(ErrorCode::TableLocation, "files of the source's tables");
    if tables.placed.is_empty() {
        return check.ok("in the server's data directory");
    }
    check.warn(
        format!("{} with DATA DIRECTORY", list(&tables.placed)),
        "tables in the server's data directory, which is where the job creates them on the target",
        "to keep a table in another directory, create it on the target yourself before the job starts",
    )
}

/// Joins the first few items, and appends the number of remaining items.
pub(crate) fn list(found: &[String]) -> String {
    const SHOWN_MAX: usize = 8;
    let mut text = found.iter().take(SHOWN_MAX).cloned().collect::<Vec<_>>().join(", ");
    if found.len() > SHOWN_MAX {
        text.push_str(&format!(" and {} more", found.len() - SHOWN_MAX));
    }
    text
}
