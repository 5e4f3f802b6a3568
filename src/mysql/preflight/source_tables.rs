//! The tables of a job on its source: which they are, whether each can go its way, and what does not go with it.
//!
//! What it finds of each table is told to the target's side (`TableFacts`).

use std::collections::BTreeSet;

use crate::core::check::finding::{Finding, Severity};
use crate::core::check::grants::pattern_scopes;
use crate::core::check::report::TableFacts;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Faults;
use crate::core::job::spec::JobSpec;
use crate::core::nearest_name::nearest;
use crate::core::redactable::redactable;
use crate::core::row::cascade::beyond_the_server;
use crate::core::scope::selection::{Chosen, EmptyRules};
use crate::core::scope::table_map::map_of;
use crate::core::table::definition::{as_innodb, engine, without_counter};
use crate::core::table::schema::{Column, TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::preflight::access::{grant, refused, unseen};
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::schema::cascades;
use crate::mysql::source::schema::inspect;
use crate::mysql::source::schema::tables;
use crate::mysql::suggested_sql::add_key;

/// Names among which a misspelt one is looked for.
const NAMES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct ReadableTables {
    /// On the source, every one that the job chooses.
    pub chosen: Vec<TableName>,
    pub usable: Vec<TableFacts>,
    /// Those of them whose definition names a folder.
    placed: Vec<String>,
    /// Those with generated columns, as they are on the source.
    pub generated: Vec<TableSchema>,
    /// As in `SourceFacts`.
    pub deep_cascade: Option<TableName>,
}

/// A finding for each table, and for whatever is wrong with the choice.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    grants: &Grants,
    findings: &mut Vec<Finding>,
) -> Result<ReadableTables, Error> {
    let chosen = match tables::chosen(session, spec, EmptyRules::Refused).await? {
        Ok(chosen) => chosen,
        Err(Faults(faults)) => {
            findings.extend(faults.into_iter().map(Finding::of_fault));
            return Ok(ReadableTables::default());
        }
    };
    let mut tables = ReadableTables {
        chosen: chosen.iter().map(|table| table.name.clone()).collect(),
        ..ReadableTables::default()
    };
    let mut readable = inspect::readable(session, &tables.chosen).await?;
    let collations = inspect::collations(session, &tables.chosen).await?;
    let schema_collations = tables::schema_collations(session).await?;
    let (mut schemas, wanted) = (Vec::new(), spec.scope().wanted());
    for table in &chosen {
        let known = readable.remove(&table.name);
        let Some(mut schema) = check_table(session, &table.name, known, grants, findings).await? else {
            // A pattern matched the table, and a migration has dropped or renamed it since.
            if tables::chosen(session, spec, EmptyRules::Accepted)
                .await?
                .is_ok_and(|now| now.iter().all(|other| other.name != table.name))
            {
                findings.pop();
                tables.chosen.retain(|name| *name != table.name);
            }
            continue;
        };
        if !spec.sink.repeats_cascades() {
            findings.extend(unlogged_cascade(&schema));
            schema.cascades.clear();
        }
        findings.extend(other_engine(&schema));
        if is_placed(&as_innodb(&schema.create_sql)) {
            tables.placed.push(schema.name.to_string());
        }
        match map_of(&schema, table, &wanted) {
            Ok(map) => {
                schema.map = map.map(Box::new);
                schema.schema_collation = schema_collations.get(&schema.name.schema).cloned();
                tables
                    .usable
                    .push(facts(&schema, table, collations.get(&table.name).cloned().flatten()));
                schemas.push(schema);
            }
            Err(faults) => findings.extend(faults.into_iter().map(Finding::of_fault)),
        }
    }
    for error in cascades::unfit(session, &schemas, |name| wanted.choice(name).is_some()).await? {
        let object = format!("table {} of the source", error.fault().object);
        findings.push(refused(ErrorCode::SourceTable, &object, &error, error.fix()));
    }
    tables.deep_cascade = beyond_the_server(&schemas).map(|table| table.on_target().name.clone());
    schemas.retain(|schema| schema.columns.iter().any(|column| column.is_generated));
    tables.generated = schemas;
    Ok(tables)
}

/// Returns the warning that a table has no consistent reads and no crash recovery; `None` for InnoDB.
fn other_engine(table: &TableSchema) -> Option<Finding> {
    let engine = engine(&table.create_sql).filter(|engine| *engine != "InnoDB")?;
    Some(Finding::bad(
        Severity::Warn,
        ErrorCode::SourceEngine,
        format!("table {} of the source", table.name),
        format!(
            "engine {engine}: writers wait while a chunk is read, and a crash or REPAIR TABLE can change rows without logging it"
        ),
        "InnoDB, which a MySQL target uses for this table in any case",
        format!(
            "run `peer verify` after the copy and after a crash of the source, or ALTER TABLE {} ENGINE = InnoDB",
            quote::table(&table.name)
        ),
    ))
}

/// Returns the warning that some changes of a table reach no topic; `None` if the binlog has all of them.
fn unlogged_cascade(table: &TableSchema) -> Option<Finding> {
    let cascade = table.cascades.iter().find(|cascade| cascade.is_unlogged)?;
    Some(Finding::bad(
        Severity::Warn,
        ErrorCode::CascadesToKafka,
        format!("table {} of the source", table.name),
        format!(
            "foreign key `{}` cascades from {}, and the server does not log that: Kafka gets no records of those changes",
            cascade.constraint, cascade.parent
        ),
        "every change in the binlog",
        "let consumers apply the cascade, let the application change the child rows itself, or use MySQL 9.6 or later",
    ))
}

fn facts(table: &TableSchema, chosen: &Chosen, collation: Option<String>) -> TableFacts {
    let on_target = table.on_target();
    TableFacts {
        source: table.name.clone(),
        target: chosen.to.clone(),
        columns: on_target.columns.clone(),
        collation,
        schema_collation: table.schema_collation.clone(),
        has_key: on_target.key.is_some(),
        key: on_target.key_names(),
        definition: Some(without_counter(&on_target.create_sql)),
    }
}

/// The table's definition when it can be replicated; `known` if it was read with the others.
async fn check_table(
    session: &mut Session,
    name: &TableName,
    known: Option<TableSchema>,
    grants: &Grants,
    findings: &mut Vec<Finding>,
) -> Result<Option<TableSchema>, Error> {
    let object = format!("table {name} of the source");
    let right = grant("SELECT", &quote::table(name), grants);
    let read = match known {
        Some(table) => Ok(vec![table]),
        None => inspect::tables(session, std::slice::from_ref(name)).await,
    };
    let mut tables = match read {
        Ok(tables) => tables,
        Err(error) if error.disposition() == Disposition::Fatal => {
            let mut fix = error.fix();
            // A table one may not read looks like one that is not there.
            if !grants.has_on_table("SELECT", name) {
                fix = redactable!("correct its name in the job, or {right}");
            }
            if let Some(meant) = meant(session, name).await? {
                fix = redactable!("did you mean {meant}? Else {}", fix);
            }
            findings.push(refused(ErrorCode::SourceTable, &object, &error, fix));
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let reading = session
        .first::<u8>(format!("SELECT 1 FROM {} LIMIT 0", quote::table(name)))
        .await;
    match reading {
        Ok(_) => {}
        Err(error) if error.disposition() == Disposition::Fatal => {
            findings.push(refused(ErrorCode::SourceTable, &object, &error, &right));
            return Ok(None);
        }
        Err(error) => return Err(error),
    }
    let table = tables.pop();
    findings.push(match table.as_ref().and_then(|table| table.key.as_ref()) {
        Some(key) => Finding::ok(ErrorCode::SourceTable, object, format!("key {}", key.index)),
        None => keyless(name, table.as_ref().map_or(&[], |table| &table.columns), object),
    });
    Ok(table)
}

/// The table that was probably meant by a name that no table has: another one of its schema, or one of that name in a schema called alike.
async fn meant(session: &mut Session, name: &TableName) -> Result<Option<TableName>, Error> {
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
    let schemas: Vec<String> = session.rows(schemas).await?;
    let schema = nearest(&name.schema, schemas.iter().map(String::as_str));
    Ok(schema.map(|schema| TableName::new(schema, &name.table)))
}

fn keyless(name: &TableName, columns: &[Column], object: String) -> Finding {
    let fix = add_key(name, columns);
    let expected = "a primary key, or a unique key of NOT NULL columns: without one the copy is one piece and cannot be resumed";
    Finding::bad(Severity::Warn, ErrorCode::SourceTable, object, "no key", expected, fix)
}

/// A keyless table that changes during its copy is read behind a lock.
pub(super) fn check_locks(tables: &ReadableTables, grants: &Grants) -> Finding {
    let object = "LOCK TABLES on the source";
    let lacking: Vec<&TableName> = tables
        .usable
        .iter()
        .filter(|table| !table.has_key && !grants.has("LOCK TABLES", &table.source.schema))
        .map(|table| &table.source)
        .collect();
    let Some(first) = lacking.first() else {
        return Finding::ok(ErrorCode::LockTablesPrivilege, object, "granted, or not needed");
    };
    let names: Vec<String> = lacking.iter().map(ToString::to_string).collect();
    Finding::bad(
        Severity::Warn,
        ErrorCode::LockTablesPrivilege,
        object,
        format!("not granted for {}, without a key", list(&names)),
        "the right to lock a table without a key, should it change while it is copied",
        grant("LOCK TABLES", &grants.scope(&first.schema), grants),
    )
}

/// Schemas of the job's tables, as a list for `IN (…)`; None: the job has none.
pub(super) fn schema_list(tables: &[TableName]) -> Option<String> {
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let quoted: Vec<String> = schemas.into_iter().map(quote::text).collect();
    (!quoted.is_empty()).then(|| quoted.join(", "))
}

/// Triggers and events stay behind: their effects travel as rows.
pub(super) async fn check_programs(session: &mut Session, tables: &[TableName], grants: &Grants) -> Result<Vec<Finding>, Error> {
    let object = "triggers and events of the source";
    let Some(schemas) = schema_list(tables) else {
        return Ok(Vec::new());
    };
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
    let found: Vec<String> = triggers.chain(events).collect();
    if found.is_empty() {
        return Ok(vec![match grants.lacking(&["TRIGGER", "EVENT"], tables) {
            None => Finding::ok(ErrorCode::SourceTriggersAndEvents, object, "none"),
            Some(fix) => unseen(
                Severity::Warn,
                ErrorCode::SourceTriggersAndEvents,
                object,
                "what stays behind when the target takes over",
                fix,
            ),
        }]);
    }
    Ok(vec![Finding::bad(
        Severity::Warn,
        ErrorCode::SourceTriggersAndEvents,
        object,
        list(&found),
        "none: the rows they write are replicated, they themselves are not made on the target",
        "-- for the day the target takes over: keep their definitions (SHOW CREATE TRIGGER, SHOW CREATE EVENT)",
    )])
}

/// Parents that are not in the job stay on the target as they are.
pub(super) async fn check_parents(session: &mut Session, tables: &[TableName]) -> Result<Vec<Finding>, Error> {
    let object = "foreign keys of the source";
    let Some(schemas) = schema_list(tables) else {
        return Ok(Vec::new());
    };
    let sql = format!(
        "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, CONSTRAINT_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME \
         FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA IN ({schemas})"
    );
    type Found = (String, String, String, String, String);
    let keys = session.rows::<Found>(sql).await?;
    let knows = |schema: &str, table: &str| tables.iter().any(|known| known.schema == schema && known.table == table);
    let outside: Vec<&Found> = keys
        .iter()
        .filter(|(schema, table, _, above, parent)| knows(schema, table) && !knows(above, parent))
        .collect();
    if outside.is_empty() {
        return Ok(vec![Finding::ok(
            ErrorCode::ParentTableNotInJob,
            object,
            "every parent table is in the job",
        )]);
    }
    let fix = "add the parent tables to the job's [[tables]], or fill them on the target in another way";
    let found: Vec<String> = outside
        .iter()
        .map(|(schema, table, _, above, parent)| format!("{schema}.{table} refers to {above}.{parent}"))
        .collect();
    let expected = "parent tables in the job: on the target the rows may refer to nothing";
    Ok(vec![Finding::bad(
        Severity::Warn,
        ErrorCode::ParentTableNotInJob,
        object,
        list(&found),
        expected,
        fix,
    )])
}

/// ReadableTables that a pattern of the job would take, if the account saw them.
pub(super) fn check_sight(spec: &JobSpec, grants: &Grants) -> Option<Finding> {
    let hidden = pattern_scopes(spec)
        .into_iter()
        .filter(|scope| !grants.has_scope("SELECT", scope));
    let fixes: Vec<String> = hidden.map(|scope| grant("SELECT", &scope, grants)).collect();
    let hidden = "every table that the job's patterns may mean: the others are left out without a word";
    (!fixes.is_empty()).then(|| {
        unseen(
            Severity::Warn,
            ErrorCode::InvisibleTables,
            "tables under the job's patterns",
            hidden,
            fixes.join("; "),
        )
    })
}

/// ReadableTables that look like those of gh-ost or pt-online-schema-change.
pub(super) async fn check_tool_tables(session: &mut Session, spec: &JobSpec) -> Result<Finding, Error> {
    let object = "tables of online schema changes";
    let left = tables::left_to_tools(session, spec).await?;
    if left.is_empty() {
        return Ok(Finding::ok(
            ErrorCode::OnlineDdlTables,
            object,
            "none under the job's patterns",
        ));
    }
    let names: Vec<String> = left.iter().map(ToString::to_string).collect();
    Ok(Finding::bad(
        Severity::Warn,
        ErrorCode::OnlineDdlTables,
        object,
        format!("{}: a pattern of the job fits, and they stay behind", list(&names)),
        "none, or tables of a change that is going on: what they hold arrives with the rename that ends it",
        "name a table in [[tables]] as it is (schema and table, no pattern) to replicate it all the same; drop what a tool left behind",
    ))
}

/// Options that name a place on the source's disk.
pub(super) fn check_places(tables: &ReadableTables) -> Finding {
    let object = "files of the source's tables";
    if tables.placed.is_empty() {
        return Finding::ok(ErrorCode::TableLocation, object, "where the server keeps its own");
    }
    Finding::bad(
        Severity::Warn,
        ErrorCode::TableLocation,
        object,
        format!("{} with DATA DIRECTORY", list(&tables.placed)),
        "tables that can be made on any server",
        "name the same folder in innodb_directories of the target, or make the table there by hand without it",
    )
}

/// The options of a table, or of its partitions, name a folder. They stand behind the last column or key.
fn is_placed(create_sql: &str) -> bool {
    create_sql
        .rsplit("\n)")
        .next()
        .is_some_and(|options| options.contains("DATA DIRECTORY"))
}

/// The first few, and how many more.
pub(in crate::mysql) fn list(found: &[String]) -> String {
    const SHOWN_MAX: usize = 8;
    let mut text = found.iter().take(SHOWN_MAX).cloned().collect::<Vec<_>>().join(", ");
    if found.len() > SHOWN_MAX {
        text.push_str(&format!(" and {} more", found.len() - SHOWN_MAX));
    }
    text
}
