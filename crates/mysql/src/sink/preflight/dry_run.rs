//! Checks, before the job exists, that the target accepts the tables that the job will create.
//!
//! `sink::ddl::dry_run` creates and drops empty tables, and this module turns the results into findings with fixes. It
//! also checks what an empty table cannot show: privileges on the real schemas, constraint names that are already taken, and
//! values that depend on the time zone.

use std::collections::BTreeSet;
use std::time::Duration;

use itertools::Itertools;
use peer_replication::check::finding::Check;
use peer_replication::check::{SourceFacts, TableFacts};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::{JobSpec, Risk};
use peer_replication::redactable;
use peer_replication::scope::shadow_schema;
use peer_schema::definition::{
    ServerVersion, TableDefinition, doubtful_columns, for_target, unportable_columns, unreliable_columns,
};
use peer_schema::quote;
use peer_schema::sql::name::{TableName, is_same_name};
use peer_schema::table::{TableSchema, TargetTable};

use crate::error::Error;
use crate::error::error_fix::suggested_fix;
use crate::preflight::access::grant;
use crate::preflight::source_tables::list;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::sink::ddl::dry_run::{DryRunResult, RejectedTable, dry_run};
use crate::sink::ownership::meta::Meta;
use crate::sink::rows::generated_check::{NEEDS_KEY, too_large_to_compare};

/// Time allowed for creating tables. Dropping them takes about as long, and the whole check of the target may take 12 s
/// (`actors::requests::check`).
const TIMEOUT: Duration = Duration::from_secs(4);

/// Privileges that `dry_run` needs on the scratch schema.
const SCRATCH_PRIVILEGES: &str = "CREATE, ALTER, INDEX, DROP, REFERENCES";

/// Checks the tables that do not exist on the target yet.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    source: &SourceFacts,
    grants: &Grants,
) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    findings.extend(check_time_zones(&source.tables));
    let present = existing_tables(session, &source.tables).await?;
    findings.extend(check_translations(source, &present, session.flavor().server()));
    let server = session.flavor().server();
    findings.extend(source.tables.iter().filter_map(|table| check_uncompared(table, spec, server)));
    let missing: Vec<&TableFacts> = source
        .tables
        .iter()
        .filter(|table| !present.contains(&table.target))
        // The first shard creates a merged table.
        .unique_by(|table| &table.target)
        .collect();
    if missing.is_empty() {
        findings.push(Check::new(ErrorCode::DefinitionRejected, OBJECT).ok("the target has every table"));
        return Ok(findings);
    }
    findings.extend(check_privileges(&missing, grants));
    findings.extend(check_names(session, &missing).await?);
    let schemas: Vec<TargetTable> = missing.iter().filter_map(|table| schema_of(table)).collect();
    let meta = Meta::new(spec.sink.meta_schema());
    let target = session.database().clone();
    match dry_run(&target, &meta, &schemas, TIMEOUT).await {
        Ok(mut answers) => {
            // Count the tables whose definitions were too long to send to this peer as untried.
            answers.untried += missing.len() - schemas.len();
            findings.extend(findings_of(&answers, &schemas, missing.len()));
        }
        Err(error) if error.is_connection_gone() => return Err(error),
        Err(error) => findings.push(dry_run_skipped(&error, spec, grants)),
    }
    Ok(findings)
}

const OBJECT: &str = "definitions on the target";

fn findings_of(answers: &DryRunResult, schemas: &[TargetTable], tables: usize) -> Vec<Diagnostic> {
    let mut findings: Vec<Diagnostic> = answers
        .refused
        .iter()
        .map(|refused| refusal(refused, &schemas[refused.at].name))
        .collect();
    if answers.untried > 0 {
        findings.push(Check::new(ErrorCode::DefinitionsNotTried, OBJECT).warn(
            format!(
                "not tested: {} of {tables} tables, because there are too many for one check",
                answers.untried
            ),
            "a test of each definition, by creating and dropping an empty table",
            "check a subset of the tables with a separate job file; the job creates all tables when it starts",
        ));
    }
    if answers.taken > 0 {
        let found = format!(
            "tested by creating and dropping an empty table: {} of {tables} tables",
            answers.taken
        );
        findings.push(Check::new(ErrorCode::DefinitionRejected, OBJECT).ok(found));
    }
    findings
}

fn refusal(refused: &RejectedTable, name: &TableName) -> Diagnostic {
    let (mut found, fix) = match &refused.error {
        Error::Server { code, message, .. } => (
            redactable!("error {code}: {}", message),
            suggested_fix(*code, message, Some(name)),
        ),
        Error::Unsuitable(refusal) => (refusal.found.clone(), refusal.fix.clone()),
        other => (other.message(), other.fix()),
    };
    if refused.others > 0 {
        let others = refused.others;
        found = redactable!("{} (and {others} similar tables)", found);
    }
    let object = format!("test creation of table {name} on the target");
    Check::new(ErrorCode::DefinitionRejected, &object).fail(found, "a definition that the server accepts", fix)
}

fn dry_run_skipped(error: &Error, spec: &JobSpec, grants: &Grants) -> Diagnostic {
    let schema = shadow_schema(spec.sink.meta_schema());
    let fix = match error {
        Error::Server { .. } => grant(SCRATCH_PRIVILEGES, &grants.scope(&schema), grants),
        other => other.fix(),
    };
    let expected = "a test of each definition, by creating and dropping an empty table: otherwise the job may fail when it \
                    starts";
    Check::new(ErrorCode::DefinitionsNotTried, OBJECT).warn(redactable!("not tested: {}", error.message()), expected, fix)
}

/// Returns the table as `create` receives it when the job starts; `None` if its definition was too long to send from the peer
/// that checked the source.
fn schema_of(table: &TableFacts) -> Option<TargetTable> {
    Some(TargetTable::from(TableSchema {
        definition: table.definition.clone()?.into(),
        schema_collation: table.schema_collation.clone(),
        ..TableSchema::new(table.target.clone(), table.columns.clone(), 0)
    }))
}

/// Returns the tables that already exist in the job's target schemas. Uses one query per schema, not per table.
async fn existing_tables(session: &mut Session, tables: &[TableFacts]) -> Result<BTreeSet<TableName>, Error> {
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.target.schema.as_str()).collect();
    let mut present = BTreeSet::new();
    for schema in schemas {
        let sql = format!(
            "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
            quote::text(schema)
        );
        let names = session.rows::<String>(sql).await?;
        present.extend(names.into_iter().map(|table| TableName::new(schema, table)));
    }
    Ok(present)
}

/// The parents of a table's foreign keys, on the target.
fn parents(table: &TableFacts) -> impl Iterator<Item = TableName> + '_ {
    table.definition.iter().flat_map(TableDefinition::parents).cloned()
}

/// Checks the privileges on the job's target schemas, because creating the trial tables tests only the privileges on the scratch
/// schema.
fn check_privileges(missing: &[&TableFacts], grants: &Grants) -> Vec<Diagnostic> {
    let lacking = |privilege: &'static str, tables: &mut dyn Iterator<Item = TableName>| {
        let lacking: BTreeSet<TableName> = tables.filter(|table| !grants.has_on_table(privilege, table)).collect();
        let names: Vec<String> = lacking.iter().map(ToString::to_string).collect();
        let schemas: BTreeSet<&str> = lacking.iter().map(|table| table.schema.as_str()).collect();
        let grants: Action = schemas
            .into_iter()
            .map(|schema| grant(privilege, &grants.scope(schema), grants))
            .collect();
        let (found, expected) = match privilege {
            "CREATE" => (
                "the account cannot create",
                "the CREATE privilege, because the job creates these tables",
            ),
            _ => (
                "the account cannot create foreign keys that refer to",
                "the REFERENCES privilege, because the job creates tables with foreign keys to these tables",
            ),
        };
        (!names.is_empty()).then(|| {
            let object = format!("privilege {privilege} on the target");
            Check::new(ErrorCode::CreateTablePrivilege, &object).fail(format!("{found} {}", list(&names)), expected, grants)
        })
    };
    let create = lacking("CREATE", &mut missing.iter().map(|table| table.target.clone()));
    let references = lacking("REFERENCES", &mut missing.iter().flat_map(|table| parents(table)));
    create.into_iter().chain(references).collect()
}

/// Checks for foreign key names that are already taken. They are unique per schema, and a renamed table keeps those that a user chose.
async fn check_names(session: &mut Session, missing: &[&TableFacts]) -> Result<Vec<Diagnostic>, Error> {
    let mut findings = Vec::new();
    let schemas: BTreeSet<&str> = missing.iter().map(|table| table.target.schema.as_str()).collect();
    for schema in schemas {
        let sql = format!(
            "SELECT CONSTRAINT_NAME, TABLE_NAME FROM information_schema.TABLE_CONSTRAINTS \
             WHERE CONSTRAINT_SCHEMA = {} AND CONSTRAINT_TYPE = 'FOREIGN KEY'",
            quote::text(schema)
        );
        let taken = session.rows::<(String, String)>(sql).await?;
        for table in missing.iter().filter(|table| table.target.schema == schema) {
            let keys = || table.definition.iter().flat_map(|definition| &definition.foreign_keys);
            for (name, other) in taken
                .iter()
                .filter(|(name, _)| keys().any(|key| is_same_name(&key.name, name)))
            {
                let object = format!("constraint `{name}` of {}", table.target);
                let check = Check::new(ErrorCode::ConstraintNameTaken, &object);
                findings.push(check.fail(
                    format!("table {schema}.{other} on the target has a constraint with the same name"),
                    "a name that is unique in the schema",
                    Action::sql(format!(
                        "ALTER TABLE {} DROP FOREIGN KEY {}",
                        quote::qualified(schema, other),
                        quote::identifier(name)
                    )),
                ));
            }
        }
    }
    Ok(findings)
}

/// Warns about what applications would find changed in the tables on a server of another family or version.
fn check_translations(source: &SourceFacts, present: &BTreeSet<TableName>, server: ServerVersion) -> Option<Diagnostic> {
    let mut changes = Vec::new();
    let mut collations = BTreeSet::new();
    for (name, definition) in source
        .tables
        .iter()
        .filter_map(|table| Some((&table.target, table.definition.as_ref()?)))
    {
        let plain = unportable_columns(definition, server);
        let generated = definition.columns.iter().filter_map(|column| {
            let effect = if plain.contains(&column.name) && !present.contains(name) {
                "becomes an ordinary column"
            } else if doubtful_columns(definition, server).contains(&column) {
                if column.is_stored() {
                    "stops the job if it gets other values than on the source"
                } else {
                    "is computed by another version when it is read"
                }
            } else {
                return None;
            };
            Some(format!("the generated column `{}` {effect}", column.name))
        });
        let notes = generated.chain(for_target(definition, &name.table, server).notes).join("; ");
        changes.extend((!notes.is_empty()).then(|| format!("{name} ({notes})")));
        let used = definition.columns.iter().filter_map(|column| column.collation.as_ref());
        collations.extend(
            used.filter(|own| own.nearest_on(server) != **own)
                .map(|own| format!("{own} becomes {}", own.nearest_on(server))),
        );
    }
    changes.extend(collations);
    (!changes.is_empty()).then(|| {
        Check::new(ErrorCode::DefinitionTranslated, &format!("definitions on {server}")).warn(
            list(&changes),
            "the source's definitions. Applications may notice these changes after a switch",
            "before you switch applications to the target, review these tables there; a switch restores their generated columns",
        )
    })
}

/// Refuses generated values that may differ in a table whose rows the job cannot find again to compare them.
fn check_uncompared(table: &TableFacts, spec: &JobSpec, server: ServerVersion) -> Option<Diagnostic> {
    let definition = table.definition.as_ref().filter(|_| table.is_too_large_to_compare)?;
    let plain = unportable_columns(definition, server);
    let mut columns = unreliable_columns(definition, server);
    columns.retain(|column| !plain.contains(&column.name));
    if columns.is_empty() {
        return None;
    }
    let names = columns.iter().map(|column| format!("{:?}", column.name)).join(", ");
    let object = format!("generated columns of {}", table.source);
    Some(Check::new(ErrorCode::GeneratedFromTimestamp, &object).risk(
        spec,
        Risk::GeneratedValues,
        too_large_to_compare(&names),
        NEEDS_KEY,
        Action::edit_job(format!("set to.plain_columns = [{names}] in the table's [[tables]] entry")),
    ))
}

/// Warns about expressions that depend on the time zone. The text of a TIMESTAMP depends on the session's time zone, and the job
/// writes in UTC. A CHECK constraint may therefore reject a row on the target (`tables::doubtful_checks`), and a generated value may
/// stop the job (`rows::generated_check`).
fn check_time_zones(tables: &[TableFacts]) -> Vec<Diagnostic> {
    let mut checks = Vec::new();
    let mut columns = Vec::new();
    for table in tables {
        let Some(definition) = &table.definition else { continue };
        for check in definition
            .checks
            .iter()
            .filter(|check| definition.is_zoned(&check.expression))
        {
            checks.push(format!("`{}` of {}", check.name, table.target));
        }
        for column in definition.zoned_columns().filter(|column| column.is_stored()) {
            columns.push(format!("`{}` of {}", column.name, table.target));
        }
    }
    let mut findings = Vec::new();
    if !checks.is_empty() {
        let check = Check::new(ErrorCode::TimestampCheckNotEnforced, "CHECK constraints on TIMESTAMP columns");
        findings.push(check.warn(
            format!(
                "{}: each constraint is altered to NOT ENFORCED on the target as soon as it rejects a row",
                list(&checks)
            ),
            "no CHECK constraints on TIMESTAMP columns, because the result of such a check depends on the session time zone, and \
             the rows have already passed the check on the source",
            Action::nothing("A switch or a promotion enforces them again."),
        ));
    }
    if !columns.is_empty() {
        let check = Check::new(ErrorCode::GeneratedFromTimestamp, "columns generated from a TIMESTAMP");
        findings.push(check.warn(
            list(&columns),
            "values that the target can reproduce; the job compares them with the source's, and stops at one that differs",
            Action::nothing("If the job stops, its error names the fix."),
        ));
    }
    findings
}
