//! Checks what already exists on the target: tables with the same names as the job's tables, their rows and triggers, foreign
//! keys that reference them, and other jobs that write to them.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_replication::check::finding::Check;
use peer_replication::check::overlap::{self, Certainty, JobTableInfo, OverlappingTable};
use peer_replication::check::{CheckRequest, SourceFacts, TableFacts};
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode, Severity};
use peer_replication::job::{ExistingTable, JobSpec, MysqlSink, Risk, StartPoint};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, SourceTable, TableSchema, compatibility};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::preflight::access::{inconclusive, refused};
use crate::preflight::other_jobs;
use crate::preflight::settings::global;
use crate::preflight::source_tables::list;
use crate::preflight::source_values::check_generated_values;
use crate::schema::inspect::{self, TABLES_PER_BATCH};
use crate::schema::storage_engine::non_innodb_engine;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::sink::tables::facts::has_rows_where;
use crate::sink::tables::triggers::triggers;

/// Maximum table size for an exact row count. Larger tables are not counted, because a check must finish within seconds.
const COUNTED_ROWS_MAX: u64 = 1_000_000;

/// Checks the tables that the job would write to. `begun` lists the tables in which the job already has rows, as lower-case
/// `SOURCE TARGET`.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    sink: &MysqlSink,
    source: &SourceFacts,
    grants: &Grants,
    begun: &BTreeSet<String>,
    question: &CheckRequest,
) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    let mut present = Vec::new();
    let own = source.job_tables(spec);
    let mut writers = other_jobs::on_target(session, spec, &own).await?;
    let names: Vec<TableName> = source.tables.iter().map(|table| table.target.clone()).collect();
    let found = inspect::collations(session, &names).await?;
    let names: Vec<TableName> = found.keys().cloned().collect();
    let mut readable = inspect::readable(session, &names).await?;
    for table in &source.tables {
        let name = &table.target;
        if spec.source.start != StartPoint::SnapshotOnly {
            let kept = readable.get(name).filter(|_| sink.existing_table != ExistingTable::Drop);
            let expected = expected_table(table, kept.map_or(&[], |kept| &kept.columns), session.flavor());
            findings.extend(Flavor::new(&source.server.version).and_then(|flavor| check_generated_values(&expected, flavor)));
        }
        if !found.contains_key(name) {
            let object = format!("table {name} on the target");
            findings.push(
                Check::new(ErrorCode::TargetTable, &object).ok(format!("does not exist, will be created ({})", table.kind)),
            );
            continue;
        }
        present.push(name.clone());
        let is_begun = begun.contains(&format!("{} {name}", table.source).to_lowercase());
        let may_have_rows = is_begun || is_shared(&own, begun, &writers, table);
        // A table that is added to a running job is copied, whatever the job's start position.
        let is_copied = matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly) || !begun.is_empty();
        let must_be_empty = is_copied && !may_have_rows;
        let existing = must_be_empty.then_some(sink.existing_table);
        let finding = check_table(session, table, readable.remove(name), existing, is_begun)
            .await?
            .with_table(name);
        findings.push(if is_begun { for_existing_table(finding) } else { finding });
    }
    writers.extend_from_slice(&question.writers);
    findings.extend(check_triggers(session, &present, sink.drop_triggers).await?);
    findings.extend(check_trigger_privilege(source, grants));
    findings.extend(check_children(session, &question.spec, &present, grants).await?);
    findings.extend(overlap::findings(&own, &writers, &question.visible));
    findings.extend(check_key_rule(session, source).await?);
    Ok(findings)
}

/// Refuses an existing table whose rows would not commit and roll back together with the job's progress.
async fn require_innodb(session: &mut Session, name: &TableName) -> Result<(), Error> {
    let Some(engine) = non_innodb_engine(session, name).await? else {
        return Ok(());
    };
    Err(Error::unsuitable(
        format!("table {name} on the target"),
        format!("engine {engine}"),
        "engine InnoDB",
        Action::convert_to_innodb(name),
    ))
}

/// Checks that an existing table is suitable for the job. `known` is the table's definition, if it was already read in bulk.
/// `existing` says how the job handles rows that exist before the copy. It is `None` if the table does not have to be empty.
/// `is_begun` means that the job already writes to the table.
async fn check_table(
    session: &mut Session,
    table: &TableFacts,
    known: Option<SourceTable>,
    existing: Option<ExistingTable>,
    is_begun: bool,
) -> Result<Diagnostic, Error> {
    let name = &table.target;
    let object = format!("table {name} on the target");
    let check = Check::new(ErrorCode::TargetTable, &object);
    let read = match (require_innodb(session, name).await, known) {
        (Err(error), _) => Err(error),
        (Ok(()), Some(schema)) => Ok(vec![schema]),
        (Ok(()), None) => inspect::tables(session, std::slice::from_ref(name)).await,
    };
    let schemas = match read {
        Ok(schemas) => schemas,
        Err(error) if error.disposition() == Disposition::Fatal => {
            return Ok(refused(check, &error, error.fix()));
        }
        Err(error) => return Err(error),
    };
    if existing == Some(ExistingTable::Drop) {
        let consequence = "the table will be dropped and recreated with the source's definition";
        return data_loss_warning(session, name, check, consequence).await;
    }
    if existing == Some(ExistingTable::Sync) {
        let consequence = "the table will be made equal to the source, which deletes the rows that the source lacks, unless the job keeps deleted rows";
        return data_loss_warning(session, name, check, consequence).await;
    }
    let away = Action::rename_to_backup(name);
    let different = differences(table, &schemas[0], session.flavor());
    if !different.is_empty() {
        let fix = if is_begun {
            Action::nothing(
                "The job adapts the table if this update or its backlog changes the columns. Otherwise, run `peer resync`.",
            )
        } else {
            away.note("If the table has other writers, alter it to match the source's definition instead.")
        };
        return Ok(check.fail(
            list(&different),
            format!(
                "the same columns and key as {} (wider column types are allowed)",
                table.source
            ),
            fix,
        ));
    }
    if existing.is_none() || !has_rows_where(session, name, "TRUE").await? {
        return Ok(check.ok(format!("exists, with a compatible definition ({})", table.kind)));
    }
    let consequence = match existing {
        Some(ExistingTable::Truncate) => "they will be deleted before the copy",
        Some(ExistingTable::Merge) if table.has_unlogged_cascades => {
            let expected = "an empty table, because the source does not log which rows a cascade changes";
            return Ok(check.fail("existing rows and a cascading foreign key", expected, away));
        }
        Some(ExistingTable::Merge) if table.has_key => "they are kept, unless the source has a row with the same key",
        Some(ExistingTable::Merge) => {
            let expected = "a table that has a key or is empty, because existing_table = \"merge\" matches rows by key";
            let fix = away;
            return Ok(check.fail("existing rows and no key", expected, fix));
        }
        _ => {
            return Ok(check.fail(
                "existing rows",
                "a table that is empty or does not exist, because the table is about to be copied",
                away.note("A backup of the source table can stay if the job sets existing_table = \"sync\"."),
            ));
        }
    };
    data_loss_warning(session, name, check, consequence).await
}

/// Returns a warning that describes what the job is configured to do with the table's existing rows.
async fn data_loss_warning(
    session: &mut Session,
    name: &TableName,
    check: Check<'_>,
    consequence: &str,
) -> Result<Diagnostic, Error> {
    let estimate = inspect::row_estimates(session, std::slice::from_ref(name)).await?;
    let rows = match estimate.first().copied().flatten() {
        Some(estimate) if estimate > COUNTED_ROWS_MAX => format!("about {estimate}"),
        _ => {
            let sql = format!("SELECT COUNT(*) FROM {}", quote::base_table(name));
            let counted = session.first::<u64>(sql).await?;
            counted.unwrap_or(0).to_string()
        }
    };
    let found = format!("{rows} existing rows: {consequence} (existing_table)");
    let fix = format!("first back up any rows of {name} that you need");
    let expected = "only rows that are no longer needed";
    Ok(check.warn(found, expected, fix))
}

/// Adjusts a finding for a table that the job already writes to. Such a table may have a different definition, because it is
/// adapted when its replicated columns change.
fn for_existing_table(finding: Diagnostic) -> Diagnostic {
    if finding.severity < Severity::Fail {
        return finding;
    }
    Diagnostic {
        severity: Severity::Warn,
        ..finding
    }
}

/// Returns whether other writers may have rows in the table. That is the case if the job declares the table as shared, if the job
/// maps another source table to it, or if another job writes to it. A separate check for overlapping jobs reports whether that is
/// allowed.
fn is_shared(own: &[JobTableInfo], begun: &BTreeSet<String>, writers: &[OverlappingTable], table: &TableFacts) -> bool {
    let is_merged = |own: &JobTableInfo| own.source == table.source && (own.is_merged || own.rows.has_origin());
    let target = table.target.to_string().to_lowercase();
    let has_rows_there = |own: &JobTableInfo| begun.contains(&format!("{} {target}", own.source).to_lowercase());
    let writes = |writer: &OverlappingTable| writer.certainty == Certainty::Writes && writer.target.to_lowercase() == target;
    own.iter().any(|own| is_merged(own) || has_rows_there(own)) || writers.iter().any(writes)
}

/// Returns the table with the plain columns that the job will choose, given the columns that the target already has.
fn expected_table(wanted: &TableFacts, existing: &[Column], flavor: Flavor) -> SourceTable {
    let mut table = SourceTable::from(TableSchema::clone(&wanted.on_target()));
    table.choose_plain_columns(flavor.server());
    table.keep_generated(existing);
    table
}

/// Returns how the table differs from the source table.
fn differences(wanted: &TableFacts, found: &SourceTable, flavor: Flavor) -> Vec<String> {
    let table = expected_table(wanted, &found.columns, flavor);
    let columns = compatibility::stored_columns(&table.on_target().columns, flavor.server());
    let existing = compatibility::in_required_order(found.columns.clone(), &columns, wanted.kind);
    let mut mismatches = compatibility::column_differences(&columns, &existing, &found.definition.required_columns());
    mismatches.extend(compatibility::rounding_differences(&table.definition, &found.definition));
    if !mismatches.is_empty() {
        return mismatches;
    }
    if wanted.has_key && found.key.is_none() {
        return vec!["no primary key".to_owned()];
    }
    // The name of the key is known only from the definition.
    let key = compatibility::key_difference(&table, &found.definition).filter(|_| wanted.definition.is_some());
    key.into_iter().collect()
}

/// Checks for triggers on the target. Changes made by the source's triggers are replicated as rows, so a trigger on the target
/// would repeat those changes.
async fn check_triggers(session: &mut Session, present: &[TableName], are_dropped: bool) -> Result<Vec<Diagnostic>, Error> {
    let check = Check::new(ErrorCode::TargetTriggers, "triggers on the target");
    let found = triggers(session, present).await?;
    if found.is_empty() {
        return Ok(vec![check.ok("none on the job's tables")]);
    }
    let names: Vec<String> = found.iter().map(|one| format!("{}.{}", one.table.schema, one.name)).collect();
    let drops: Action = found
        .iter()
        .map(|one| format!("DROP TRIGGER {}", one.quoted()))
        .map(Action::sql)
        .collect();
    let (severity, expected) = if are_dropped {
        (
            Severity::Warn,
            "none: the job drops them and saves their definitions (drop_triggers)",
        )
    } else {
        (
            Severity::Fail,
            "no triggers, because the rows that the source's triggers write are already replicated",
        )
    };
    Ok(vec![check.finding(severity, list(&names), expected, drops)])
}

/// Checks the TRIGGER privilege. The job keeps checking for triggers while it runs, so it also needs the privilege on tables that
/// do not exist yet.
fn check_trigger_privilege(source: &SourceFacts, grants: &Grants) -> Option<Diagnostic> {
    let tables: Vec<TableName> = source.tables.iter().map(|table| table.target.clone()).collect();
    let fix = grants.missing_grants(&["TRIGGER"], &tables)?;
    let hidden = "triggers, because a trigger on the target would duplicate the rows that are replicated from the source's \
        triggers";
    Some(inconclusive(
        Check::new(ErrorCode::TargetTriggers, "triggers on the target"),
        Severity::Fail,
        hidden,
        fix,
    ))
}

/// Checks for tables outside the job that have foreign keys to the job's tables. The job neither checks these foreign keys nor
/// performs their cascades.
async fn check_children(
    session: &mut Session,
    spec: &JobSpec,
    present: &[TableName],
    grants: &Grants,
) -> Result<Vec<Diagnostic>, Error> {
    let check = Check::new(ErrorCode::ExternalForeignKeys, "foreign keys on the target");
    let mut found = Vec::new();
    for some in present.chunks(TABLES_PER_BATCH) {
        let parent = |name: &TableName| {
            let schema = quote::text(&name.schema);
            format!(
                "UNIQUE_CONSTRAINT_SCHEMA = {schema} AND REFERENCED_TABLE_NAME = {}",
                quote::text(&name.table)
            )
        };
        let sql = format!(
            "SELECT CONSTRAINT_SCHEMA, TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE {}",
            some.iter().map(parent).join(" OR ")
        );
        let children = session.rows::<(String, String)>(sql).await?;
        let is_outside =
            |(schema, table): &(String, String)| !present.iter().any(|known| known.schema == *schema && known.table == *table);
        found.extend(children.into_iter().filter(is_outside));
    }
    if found.is_empty() {
        let found = if grants.has_global("SELECT") {
            "none from tables outside the job"
        } else {
            "none from tables that this account can see"
        };
        return Ok(vec![check.ok(found)]);
    }
    let names: Vec<String> = found.iter().map(|(schema, table)| format!("{schema}.{table}")).collect();
    Ok(vec![check.risk(
        spec,
        Risk::OrphanedRows,
        format!("{} refer to tables of the job", list(&names)),
        "no references from tables outside the job, because rows in those tables may be orphaned",
        "if the source has these tables, add them to the job",
    )])
}

/// Checks for keyless tables on a server that requires or generates primary keys.
async fn check_key_rule(session: &mut Session, source: &SourceFacts) -> Result<Vec<Diagnostic>, Error> {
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
            "sql_require_primary_key = OFF, or a primary key on every table; otherwise the server refuses to create the table",
        ),
        (
            "sql_generate_invisible_primary_key",
            Severity::Warn,
            "sql_generate_invisible_primary_key = OFF, or a primary key on every table; otherwise the server generates a primary \
             key that the source does not have",
        ),
    ] {
        let object = format!("{name} on the target");
        let check = Check::new(ErrorCode::TargetRequiresPrimaryKey, &object);
        let is_on = global(session, name).await?.as_deref() == Some("ON");
        findings.push(if is_on && !keyless.is_empty() {
            let found = format!("ON, and no key in {}", list(&keyless));
            let fix = session.flavor().advice(name, "OFF");
            check.finding(severity, found, effect, fix)
        } else {
            check.ok(if is_on { "ON, and every table has a key" } else { "OFF" })
        });
    }
    Ok(findings)
}
