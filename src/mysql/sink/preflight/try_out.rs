//! What the target says of the tables that the job will make there, asked before there is a job.
//!
//! `mysql::sink::ddl::try_out` makes them empty and drops them; here its answers become findings, each with a way out. Beside them stands
//! what no empty table can tell: rights on the real schemas, names of constraints that others have, and values that depend on the time zone.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::check::finding::{Finding, Severity};
use crate::core::check::report::{SourceFacts, TableFacts};
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::JobSpec;
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::table::definition;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::error_fix::way_out;
use crate::mysql::grants::Grants;
use crate::mysql::preflight::access::grant;
use crate::mysql::preflight::source_tables::list;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::try_out::{Answers, Refused, try_out};
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::create::zoned_columns;

/// How long tables may be made. A check of the target may take 12 s in all (`actors::requests::check`), and dropping them takes about as long.
const TIME_MAX: Duration = Duration::from_secs(4);

/// What `try_out` needs on the schema of empty tables.
const SCRATCH_PRIVILEGES: &str = "CREATE, ALTER, INDEX, DROP, REFERENCES";

/// The checks of the tables that are not on the target yet.
pub(super) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    source: &SourceFacts,
    grants: &Grants,
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    findings.extend(zoned(&source.tables));
    let there = tables_there(session, &source.tables).await?;
    let missing: Vec<&TableFacts> = source.tables.iter().filter(|table| !there.contains(&table.target)).collect();
    if missing.is_empty() {
        findings.push(Finding::ok(
            ErrorCode::DefinitionRejected,
            OBJECT,
            "the target has every table",
        ));
        return Ok(findings);
    }
    findings.extend(check_rights(&missing, grants));
    findings.extend(check_names(session, &missing).await?);
    let schemas: Vec<TableSchema> = missing.iter().filter_map(|table| schema_of(table)).collect();
    let meta = Meta::new(spec.sink.meta_schema());
    match try_out(spec.sink.endpoint(), &meta, &schemas, TIME_MAX).await {
        Ok(mut answers) => {
            // Their definitions were too long to be told.
            answers.untried += missing.len() - schemas.len();
            findings.extend(findings_of(&answers, &schemas, missing.len()));
        }
        Err(error) if error.is_connection_gone() => return Err(error),
        Err(error) => findings.push(not_tried(&error, spec, grants)),
    }
    Ok(findings)
}

const OBJECT: &str = "definitions on the target";

fn findings_of(answers: &Answers, schemas: &[TableSchema], tables: usize) -> Vec<Finding> {
    let mut findings: Vec<Finding> = answers
        .refused
        .iter()
        .map(|refused| refusal(refused, &schemas[refused.at].name))
        .collect();
    if answers.untried > 0 {
        findings.push(Finding::bad(
            Severity::Warn,
            ErrorCode::DefinitionsNotTried,
            OBJECT,
            format!(
                "not tried: {} of {tables} tables, which are too many for one check",
                answers.untried
            ),
            "an empty table of each definition, made and dropped",
            "check a part of the tables with a file of its own; the job makes all of them when it starts",
        ));
    }
    if answers.taken > 0 {
        let found = format!("made empty there and dropped: {} of {tables} tables", answers.taken);
        findings.push(Finding::ok(ErrorCode::DefinitionRejected, OBJECT, found));
    }
    findings
}

fn refusal(refused: &Refused, name: &TableName) -> Finding {
    let (mut found, fix) = match &refused.error {
        Error::Server { code, message, .. } => (
            redactable!("error {code}: {}", message),
            message.map(|message| way_out(*code, message, Some(name))),
        ),
        other => (other.message(), other.fix()),
    };
    if refused.others > 0 {
        found = found.map(|found| format!("{found} (and {} tables like it)", refused.others));
    }
    let object = format!("table {name}, made empty on the target");
    Finding::bad(
        Severity::Fail,
        ErrorCode::DefinitionRejected,
        object,
        found,
        "a definition that the server takes",
        fix,
    )
}

fn not_tried(error: &Error, spec: &JobSpec, grants: &Grants) -> Finding {
    let schema = shadow_schema(spec.sink.meta_schema());
    let fix = match error {
        Error::Server { .. } => grant(SCRATCH_PRIVILEGES, &grants.scope(&schema), grants).into(),
        other => other.fix(),
    };
    let expected = "an empty table of each definition, made there and dropped: else the job may fail on one when it starts";
    Finding::bad(
        Severity::Warn,
        ErrorCode::DefinitionsNotTried,
        OBJECT,
        redactable!("not tried: {}", error.message()),
        expected,
        fix,
    )
}

/// The table as `create` gets it when the job starts; `None`: its definition was too long to be told.
fn schema_of(table: &TableFacts) -> Option<TableSchema> {
    Some(TableSchema {
        create_sql: table.definition.clone()?,
        schema_collation: table.schema_collation.clone(),
        ..TableSchema::new(table.target.clone(), table.columns.clone(), 0)
    })
}

/// In one question for each schema, not for each table.
async fn tables_there(session: &mut Session, tables: &[TableFacts]) -> Result<BTreeSet<TableName>, Error> {
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.target.schema.as_str()).collect();
    let mut there = BTreeSet::new();
    for schema in schemas {
        let sql = format!(
            "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
            quote::text(schema)
        );
        let names = session.rows::<String>(sql).await?;
        there.extend(names.into_iter().map(|table| TableName {
            schema: schema.to_owned(),
            table,
        }));
    }
    Ok(there)
}

/// The parents of a table's foreign keys, on the target.
fn parents(table: &TableFacts) -> impl Iterator<Item = TableName> + '_ {
    let found = table.definition.as_deref().map(definition::parents).unwrap_or_default();
    found.into_iter().map(|(schema, parent)| TableName {
        schema: schema.unwrap_or_else(|| table.target.schema.clone()),
        table: parent,
    })
}

/// The real tables are made in the job's schemas, not in peer's.
fn check_rights(missing: &[&TableFacts], grants: &Grants) -> Vec<Finding> {
    let lacking = |privilege: &'static str, tables: &mut dyn Iterator<Item = TableName>| {
        let lacking: BTreeSet<TableName> = tables.filter(|table| !grants.has_on_table(privilege, table)).collect();
        let names: Vec<String> = lacking.iter().map(ToString::to_string).collect();
        let schemas: BTreeSet<&str> = lacking.iter().map(|table| table.schema.as_str()).collect();
        let grants: Vec<String> = schemas
            .into_iter()
            .map(|schema| grant(privilege, &grants.scope(schema), grants))
            .collect();
        let (found, expected) = match privilege {
            "CREATE" => ("the account may not make", "CREATE: the job makes these tables"),
            _ => (
                "the account may not let foreign keys refer to",
                "REFERENCES: the job makes tables with foreign keys to these",
            ),
        };
        (!names.is_empty()).then(|| {
            let object = format!("privilege {privilege} on the target");
            Finding::bad(
                Severity::Fail,
                ErrorCode::CreateTablePrivilege,
                object,
                format!("{found} {}", list(&names)),
                expected,
                grants.join("; "),
            )
        })
    };
    let create = lacking("CREATE", &mut missing.iter().map(|table| table.target.clone()));
    let references = lacking("REFERENCES", &mut missing.iter().flat_map(|table| parents(table)));
    create.into_iter().chain(references).collect()
}

/// Names of foreign keys and checks are names of the whole schema: a table that was renamed away keeps them.
async fn check_names(session: &mut Session, missing: &[&TableFacts]) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let schemas: BTreeSet<&str> = missing.iter().map(|table| table.target.schema.as_str()).collect();
    for schema in schemas {
        let sql = format!(
            "SELECT CONSTRAINT_NAME, TABLE_NAME, CONSTRAINT_TYPE FROM information_schema.TABLE_CONSTRAINTS \
             WHERE CONSTRAINT_SCHEMA = {} AND CONSTRAINT_TYPE IN ('FOREIGN KEY', 'CHECK')",
            quote::text(schema)
        );
        let taken = session.rows::<(String, String, String)>(sql).await?;
        for table in missing
            .iter()
            .filter(|table| table.target.schema == schema && !taken.is_empty())
        {
            let names = table.definition.as_deref().map(definition::constraints).unwrap_or_default();
            for (name, other, kind) in taken
                .iter()
                .filter(|(name, ..)| names.iter().any(|own| own.to_lowercase() == name.to_lowercase()))
            {
                let word = if kind == "CHECK" { "CHECK" } else { "FOREIGN KEY" };
                findings.push(Finding::bad(
                    Severity::Fail,
                    ErrorCode::ConstraintNameTaken,
                    format!("constraint `{name}` of {}", table.target),
                    format!("table {schema}.{other} of the target has one of that name"),
                    "a name of its own in the schema",
                    format!(
                        "ALTER TABLE {} DROP {word} {}; -- or drop the table, if it is an old copy",
                        quote::qualified(schema, other),
                        quote::identifier(name)
                    ),
                ));
            }
        }
    }
    Ok(findings)
}

/// The text of a TIMESTAMP depends on the time zone of the session, and the job writes in UTC: a check may reject a row there
/// (`tables::zoned_checks`), and generated values may differ.
fn zoned(tables: &[TableFacts]) -> Vec<Finding> {
    let (mut checks, mut columns, mut enforced, mut plain) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for table in tables {
        let definition = table.definition.as_deref().unwrap_or_default();
        for one in definition::speaking_of(definition, &zoned_columns(&table.columns)) {
            if one.is_check {
                checks.push(format!("`{}` of {}", one.name, table.target));
                let (table, check) = (quote::table(&table.target), quote::identifier(&one.name));
                enforced.push(format!("ALTER TABLE {table} ALTER CHECK {check} ENFORCED"));
            } else {
                columns.push(format!("`{}` of {}", one.name, table.target));
                plain.push(format!(
                    "to = {{ plain_columns = [\"{}\"] }} in the [[tables]] of {}",
                    one.name, table.source
                ));
            }
        }
    }
    let mut findings = Vec::new();
    if !checks.is_empty() {
        findings.push(Finding::bad(
            Severity::Warn,
            ErrorCode::TimestampCheckNotEnforced,
            "checks of TIMESTAMP columns",
            format!("{}: altered to NOT ENFORCED on the target as soon as it rejects a row", list(&checks)),
            "checks without a TIMESTAMP: what they say depends on the time zone of who writes, and the rows have passed them on the source",
            format!("-- on the day the target takes over: {}", enforced.join("; ")),
        ));
    }
    if !columns.is_empty() {
        findings.push(Finding::bad(
            Severity::Warn,
            ErrorCode::GeneratedFromTimestamp,
            "columns generated from a TIMESTAMP",
            list(&columns),
            "the source's values: the target makes them anew, in UTC",
            plain.join("; "),
        ));
    }
    findings
}
