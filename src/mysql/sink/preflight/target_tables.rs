//! What is on the target already: tables of the same names, rows in them, triggers, foreign keys from elsewhere, other jobs.

use std::collections::BTreeSet;

use crate::core::check::finding::{Finding, Severity};
use crate::core::check::overlap::{self, Certainty, OverlappingTable, Own};
use crate::core::check::report::{SourceFacts, TableFacts};
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::{ExistingTable, JobSpec, MysqlSink, StartPoint};
use crate::core::table::fit;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::preflight::access::{refused, unseen};
use crate::mysql::preflight::other_jobs;
use crate::mysql::preflight::settings::global;
use crate::mysql::preflight::source_tables::list;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::tables::create::require_innodb;
use crate::mysql::source::schema::inspect::{self, TABLES_AT_ONCE};
use crate::mysql::suggested_sql::move_aside;

/// More rows are not counted: a check has some seconds.
const COUNTED_ROWS_MAX: u64 = 1_000_000;

/// The checks of the tables that the job would write. `begun`: those where the job has rows already, `SOURCE TARGET` in lower case; `of_cluster`: what the job table knows
/// of other jobs.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    sink: &MysqlSink,
    source: &SourceFacts,
    grants: &Grants,
    begun: &BTreeSet<String>,
    of_cluster: &[OverlappingTable],
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let mut there = Vec::new();
    let own = source.own(spec);
    let mut writers = other_jobs::on_target(session, spec, &own).await?;
    let names: Vec<TableName> = source.tables.iter().map(|table| table.target.clone()).collect();
    let found = inspect::collations(session, &names).await?;
    let names: Vec<TableName> = found.keys().cloned().collect();
    let mut readable = inspect::readable(session, &names).await?;
    for table in &source.tables {
        let name = &table.target;
        if !found.contains_key(name) {
            let object = format!("table {name} of the target");
            findings.push(Finding::ok(ErrorCode::TargetTable, object, "not there, it will be made"));
            continue;
        }
        there.push(name);
        let is_begun = begun.contains(&format!("{} {name}", table.source).to_lowercase());
        let may_have_rows = is_begun || is_shared(&own, begun, &writers, table);
        // A table that comes into a job that runs is copied, wherever that one began.
        let is_copied = matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly) || !begun.is_empty();
        let must_be_empty = is_copied && !may_have_rows;
        let existing = must_be_empty.then_some(sink.existing_table);
        let finding = check_table(session, table, readable.remove(name), existing).await?;
        findings.push(if is_begun { of_own_table(finding) } else { finding });
    }
    writers.extend_from_slice(of_cluster);
    findings.extend(check_triggers(session, &there, sink.drop_triggers).await?);
    findings.extend(check_trigger_right(source, grants));
    findings.extend(check_children(session, &there, grants).await?);
    findings.extend(overlap::findings(&own, &writers));
    findings.extend(check_key_rule(session, source).await?);
    Ok(findings)
}

/// The table is as the job needs it, or what is wrong with it; `known` if it was read with the others. `existing`: what the job does with rows
/// that are there before the copy, `None` if they may stay.
async fn check_table(
    session: &mut Session,
    table: &TableFacts,
    known: Option<TableSchema>,
    existing: Option<ExistingTable>,
) -> Result<Finding, Error> {
    let name = &table.target;
    let object = format!("table {name} of the target");
    let read = match (require_innodb(session, name).await, known) {
        (Err(error), _) => Err(error),
        (Ok(()), Some(schema)) => Ok(vec![schema]),
        (Ok(()), None) => inspect::tables(session, std::slice::from_ref(name)).await,
    };
    let schemas = match read {
        Ok(schemas) => schemas,
        Err(error) if error.disposition() == Disposition::Fatal => {
            return Ok(refused(ErrorCode::TargetTable, &object, &error, error.fix()));
        }
        Err(error) => return Err(error),
    };
    let needed = inspect::needed_columns(session, name).await?;
    let different = schemas
        .first()
        .map(|schema| differences(table, schema, &needed))
        .unwrap_or_default();
    if existing == Some(ExistingTable::Drop) {
        return thrown_away(session, name, object, "the table is dropped and made as the source has it").await;
    }
    let away = move_aside(name);
    if !different.is_empty() {
        return Ok(Finding::bad(
            Severity::Fail,
            ErrorCode::TargetTable,
            object,
            list(&different),
            format!("the columns and the key of {}, or wider ones", table.source),
            format!("{away}; -- it is made anew; or alter it to the source's definition"),
        ));
    }
    let sql = format!("SELECT 1 FROM {} LIMIT 1", quote::table(name));
    if let Some(existing) = existing
        && session.first::<u8>(sql).await?.is_some()
    {
        match existing {
            ExistingTable::Empty | ExistingTable::Drop => {}
            ExistingTable::Truncate => return thrown_away(session, name, object, "they are deleted before the copy").await,
            ExistingTable::Merge if !table.has_key => {
                let (found, expected) = (
                    "rows in it, and no key",
                    "a key or an empty table, for existing_table = \"merge\"",
                );
                let fix = format!("{away}; -- or give the source's table a primary key");
                return Ok(Finding::bad(
                    Severity::Fail,
                    ErrorCode::TargetTable,
                    object,
                    found,
                    expected,
                    fix,
                ));
            }
            ExistingTable::Merge => {
                return thrown_away(
                    session,
                    name,
                    object,
                    "they stay, unless the source has a row with the same key",
                )
                .await;
            }
        }
        return Ok(Finding::bad(
            Severity::Fail,
            ErrorCode::TargetTable,
            object,
            "rows in it",
            "no table, or an empty one: it is about to be copied",
            format!("{away}; -- or TRUNCATE TABLE it, or start = \"now\" when it equals the source"),
        ));
    }
    Ok(Finding::ok(ErrorCode::TargetTable, object, "there, and of the same form"))
}

/// What the job does, as it says, with the rows that are there.
async fn thrown_away(session: &mut Session, name: &TableName, object: String, consequence: &str) -> Result<Finding, Error> {
    let estimate = inspect::row_estimates(session, std::slice::from_ref(name)).await?;
    let rows = match estimate.first().copied().flatten() {
        Some(estimate) if estimate > COUNTED_ROWS_MAX => format!("about {estimate}"),
        _ => {
            let counted = session
                .first::<u64>(format!("SELECT COUNT(*) FROM {}", quote::table(name)))
                .await?;
            counted.unwrap_or(0).to_string()
        }
    };
    let found = format!("{rows} rows in it: {consequence} (existing_table)");
    let fix = format!("keep what you need of it first: {}", move_aside(name));
    let expected = "rows that nobody needs";
    Ok(Finding::bad(
        Severity::Warn,
        ErrorCode::TargetTable,
        object,
        found,
        expected,
        fix,
    ))
}

/// A table that the job writes already may be of another form: when the job is to have other columns of it, it is made anew.
fn of_own_table(finding: Finding) -> Finding {
    if finding.severity < Severity::Fail {
        return finding;
    }
    Finding {
        severity: Severity::Warn,
        expected: format!(
            "{}, unless the job is about to get other columns of it: then it is made anew",
            finding.expected
        ),
        ..finding
    }
}

/// Others may have rows in it: the job says so, or another table of it or another job writes there. Whether that may be is told with the other jobs.
fn is_shared(own: &[Own], begun: &BTreeSet<String>, writers: &[OverlappingTable], table: &TableFacts) -> bool {
    let is_merged = |own: &Own| own.source == table.source && own.is_merged;
    let target = table.target.to_string().to_lowercase();
    let has_rows_there = |own: &Own| begun.contains(&format!("{} {target}", own.source).to_lowercase());
    let writes = |writer: &OverlappingTable| writer.certainty == Certainty::Writes && writer.target.to_lowercase() == target;
    own.iter().any(|own| is_merged(own) || has_rows_there(own)) || writers.iter().any(writes)
}

/// What the table has otherwise than the source.
fn differences(wanted: &TableFacts, found: &TableSchema, needed: &[String]) -> Vec<String> {
    let mut mismatches = fit::column_differences(&wanted.columns, &found.columns, needed);
    if mismatches.is_empty() && wanted.has_key && found.key.is_none() {
        mismatches.push("no primary key".to_owned());
    }
    mismatches
}

/// The condition for rows about any of these tables, whose names stand in these columns.
fn any_of(names: &[&TableName], schema: &str, table: &str) -> String {
    let one = |name: &&TableName| {
        format!(
            "{schema} = {} AND {table} = {}",
            quote::text(&name.schema),
            quote::text(&name.table)
        )
    };
    names.iter().map(one).collect::<Vec<_>>().join(" OR ")
}

/// What a trigger of the source did is in the rows; a trigger of the target would do it once more.
async fn check_triggers(session: &mut Session, there: &[&TableName], are_dropped: bool) -> Result<Vec<Finding>, Error> {
    let object = "triggers of the target";
    let mut found = Vec::new();
    for some in there.chunks(TABLES_AT_ONCE) {
        let sql = format!(
            "SELECT EVENT_OBJECT_SCHEMA, TRIGGER_NAME FROM information_schema.TRIGGERS WHERE {}",
            any_of(some, "EVENT_OBJECT_SCHEMA", "EVENT_OBJECT_TABLE")
        );
        found.extend(session.rows::<(String, String)>(sql).await?);
    }
    if found.is_empty() {
        return Ok(vec![Finding::ok(
            ErrorCode::TargetTriggers,
            object,
            "none on the job's tables",
        )]);
    }
    let names: Vec<String> = found.iter().map(|(schema, name)| format!("{schema}.{name}")).collect();
    let drops: Vec<String> = found
        .iter()
        .map(|(schema, name)| format!("DROP TRIGGER {}", quote::qualified(schema, name)))
        .collect();
    let (severity, expected) = match are_dropped {
        true => (
            Severity::Warn,
            "none: the job drops them and keeps their texts (drop_triggers)",
        ),
        false => (Severity::Fail, "none: the rows they write come from the source as well"),
    };
    Ok(vec![Finding::bad(
        severity,
        ErrorCode::TargetTriggers,
        object,
        list(&names),
        expected,
        drops.join("; "),
    )])
}

/// Triggers are looked for as long as the job runs, so the right is needed for tables that are not there yet too.
fn check_trigger_right(source: &SourceFacts, grants: &Grants) -> Option<Finding> {
    let tables: Vec<TableName> = source.tables.iter().map(|table| table.target.clone()).collect();
    let fix = grants.lacking(&["TRIGGER"], &tables)?;
    let hidden = "triggers, which would write the rows of the source's triggers a second time";
    Some(unseen(
        Severity::Fail,
        ErrorCode::TargetTriggers,
        "triggers of the target",
        hidden,
        fix,
    ))
}

/// Tables outside of the job that refer to tables of it: the job neither asks nor carries out their rules.
async fn check_children(session: &mut Session, there: &[&TableName], grants: &Grants) -> Result<Vec<Finding>, Error> {
    let object = "foreign keys of the target";
    let mut found = Vec::new();
    for some in there.chunks(TABLES_AT_ONCE) {
        let sql = format!(
            "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, CONSTRAINT_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {}",
            any_of(some, "UNIQUE_CONSTRAINT_SCHEMA", "REFERENCED_TABLE_NAME")
        );
        let children = session.rows::<(String, String, String)>(sql).await?;
        let is_outside = |(schema, table, _): &(String, String, String)| {
            !there.iter().any(|known| known.schema == *schema && known.table == *table)
        };
        found.extend(children.into_iter().filter(is_outside));
    }
    if found.is_empty() {
        let found = match grants.has_global("SELECT") {
            true => "none from outside of the job",
            false => "none from tables that this account sees",
        };
        return Ok(vec![Finding::ok(ErrorCode::ExternalForeignKeys, object, found)]);
    }
    let names: Vec<String> = found.iter().map(|(schema, table, _)| format!("{schema}.{table}")).collect();
    let drops: Vec<String> = found
        .iter()
        .map(|(schema, table, key)| {
            format!(
                "ALTER TABLE {} DROP FOREIGN KEY {}",
                quote::qualified(schema, table),
                quote::identifier(key)
            )
        })
        .collect();
    Ok(vec![Finding::bad(
        Severity::Warn,
        ErrorCode::ExternalForeignKeys,
        object,
        format!("{} refer to tables of the job", list(&names)),
        "no table outside of the job: its rows may be left without their parents",
        drops.join("; "),
    )])
}

/// A server that asks for primary keys, and tables that have none.
async fn check_key_rule(session: &mut Session, source: &SourceFacts) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let keyless: Vec<String> = source
        .tables
        .iter()
        .filter(|table| !table.has_key)
        .map(|table| table.target.to_string())
        .collect();
    for (name, severity, effect) in [
        (
            "sql_require_primary_key",
            Severity::Fail,
            "OFF, or a key: the server refuses to make a table without one",
        ),
        (
            "sql_generate_invisible_primary_key",
            Severity::Warn,
            "OFF, or a key: the server makes one that the source does not have",
        ),
    ] {
        let object = format!("{name} of the target");
        let is_on = global(session, name).await?.as_deref() == Some("ON");
        findings.push(if is_on && !keyless.is_empty() {
            let found = format!("ON, and no key in {}", list(&keyless));
            let fix = format!("SET PERSIST {name} = OFF; -- or give the source's table a primary key");
            Finding::bad(severity, ErrorCode::TargetRequiresPrimaryKey, object, found, effect, fix)
        } else {
            Finding::ok(
                ErrorCode::TargetRequiresPrimaryKey,
                object,
                if is_on { "ON, and every table has a key" } else { "OFF" },
            )
        });
    }
    Ok(findings)
}
