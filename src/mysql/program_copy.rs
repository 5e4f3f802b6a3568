//! Copies the views, routines, triggers and events of one schema for `peer copy`, and reports each object that is not copied.

use std::collections::BTreeMap;

use regex::{NoExpand, Regex};
use serde::Serialize;

use crate::core::cutover::server_command::{ObjectDefinition, ObjectKind, QUOTED_NAME};
use crate::core::job::spec::DatabaseSpec;
use crate::mysql::error::Error;
use crate::mysql::grants::{self, Grants};
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::session as source_session;
use crate::mysql::stored_programs::{self, ListedProgram};

/// Error code when the account may not name another account as definer.
const NEEDS_GLOBAL_PRIVILEGE: u16 = 1227;
/// Error code when the account may not create a trigger or function because binary logging is enabled.
const NEEDS_SUPER_WITH_BINLOG: u16 = 1419;

#[derive(Debug, Default, Serialize)]
pub(crate) struct CopiedPrograms {
    /// Each object that was created, with a remark if it differs from the source's.
    pub created: Vec<String>,
    /// Each object or kind of object that was not created, with the reason.
    pub skipped: Vec<String>,
    /// Each object that exists in the target's schema but is not visible on the source. Such objects are left in place.
    pub only_on_target: Vec<String>,
}

/// One schema of a server.
#[derive(Clone, Copy)]
pub(crate) struct SchemaOnServer<'a> {
    pub database: &'a DatabaseSpec,
    pub schema: &'a str,
}

/// Keeps a program from running with more privileges on the target than on the source, unless the user has consented.
struct DefinerCheck {
    source: Session,
    allows_stronger: bool,
    /// The account used on the target.
    own: String,
    /// The result of `compare` for each pair of definers, on the source and on the target.
    compared: BTreeMap<(String, String), Option<String>>,
}

impl DefinerCheck {
    /// Returns why the definer `to` on the target needs consent; `None` if it is no stronger than `from` on the source.
    async fn compare(&mut self, target: &mut Session, from: &str, to: &str) -> Result<Option<String>, Error> {
        let pair = (from.to_owned(), to.to_owned());
        if let Some(known) = self.compared.get(&pair) {
            return Ok(known.clone());
        }
        let gained = async {
            let on_source = grants::of_definer(&mut self.source, from).await?;
            Ok::<_, Error>(grants::of_definer(target, to).await?.gained_over(&on_source))
        };
        let risk = match gained.await {
            Ok(gained) => gained.map(|gained| format!("its definer {to} has more privileges on the target: {gained}")),
            Err(error) if error.is_connection_gone() => return Err(error),
            Err(_) => Some(format!(
                "the privileges of its definer {to} cannot be compared, which needs SELECT on `mysql`.* on both servers"
            )),
        };
        self.compared.insert(pair, risk.clone());
        Ok(risk)
    }

    /// Returns the outcome for a program with this risk; `None` if the program may be created.
    fn refusal(&self, risk: Option<&str>) -> Option<ProgramOutcome> {
        let risk = risk.filter(|_| !self.allows_stronger)?;
        Some(ProgramOutcome::Skipped(format!(
            "{risk}; to create it all the same, review its code and add --allow-stronger-definers"
        )))
    }
}

enum ProgramOutcome {
    /// Holds the remarks for the report.
    Created(Vec<String>),
    /// Holds the reason.
    Skipped(String),
}

/// Creates the source's programs on the target, without replacing existing ones. `is_following` means that a job still writes to
/// the target. In that case triggers and events on the target would repeat changes that are already replicated from the source.
///
/// # Errors
/// A server is unreachable. An object that a server refuses is only reported.
pub(crate) async fn copy_programs(
    from: SchemaOnServer<'_>,
    to: SchemaOnServer<'_>,
    is_following: bool,
    allows_stronger_definers: bool,
) -> Result<CopiedPrograms, Error> {
    let mut source = source_session::connect(from.database).await?;
    let mut target = Session::connect(to.database).await?;
    // With this default schema, `SHOW CREATE VIEW` omits the schema name.
    source
        .execute(format!("SET NAMES utf8mb4; USE {}", quote::identifier(from.schema)))
        .await?;
    let mut report = CopiedPrograms {
        skipped: invisible_kinds(&Grants::read(&mut source).await?, from.schema),
        ..CopiedPrograms::default()
    };
    let mut pending = Vec::new();
    let programs = stored_programs::list(&mut source, &format!("= {}", quote::text(from.schema))).await?;
    for ListedProgram { object, .. } in stored_programs::list(&mut target, &format!("= {}", quote::text(to.schema))).await? {
        if !programs
            .iter()
            .any(|program| program.object.kind == object.kind && program.object.name == object.name)
        {
            report.only_on_target.push(object.to_string());
        }
    }
    for program in programs {
        if is_following && matches!(program.object.kind, ObjectKind::Trigger | ObjectKind::Event) {
            report.skipped.push(format!(
                "{}: it would repeat changes that are already replicated; to create it, run the command a final time without \
                 --follow",
                program.object
            ));
            continue;
        }
        match stored_programs::show(&mut source, &program.object).await {
            Ok(definition) if from.schema != to.schema && names_schema(&definition.statement, from.schema) => {
                report.skipped.push(format!(
                    "{}: its definition refers to the schema `{}`, which has a different name on the target",
                    program.object, from.schema
                ));
            }
            Ok(definition) => pending.push((program, with_schema(definition, to.schema), String::new())),
            Err(error) if error.is_connection_gone() => return Err(error),
            Err(error) if error.is_missing_privilege() => report.skipped.push(format!(
                "{}: the account on the source may not read its definition",
                program.object
            )),
            Err(_) => report.skipped.push(format!(
                "{}: its definition is hidden from the account, or has a literal that is not UTF-8",
                program.object
            )),
        }
    }
    let mut definers = DefinerCheck {
        source,
        allows_stronger: allows_stronger_definers,
        own: current_user(&mut target).await?,
        compared: BTreeMap::new(),
    };
    // A view may depend on another view or a function, so each pass retries the objects that the previous pass could not
    // create.
    loop {
        let count = pending.len();
        for (program, definition, _) in std::mem::take(&mut pending) {
            let object = &definition.object;
            match create(&mut target, &program, definition.clone(), &mut definers).await {
                Ok(ProgramOutcome::Created(remarks)) if remarks.is_empty() => report.created.push(object.to_string()),
                Ok(ProgramOutcome::Created(remarks)) => report.created.push(format!("{object} ({})", remarks.join("; "))),
                Ok(ProgramOutcome::Skipped(reason)) => report.skipped.push(format!("{object}: {reason}")),
                Err(error) if error.is_connection_gone() => return Err(error),
                Err(error) => pending.push((program, definition, reason(&error))),
            }
        }
        if pending.len() == count {
            break;
        }
    }
    report.skipped.extend(
        pending
            .iter()
            .map(|(program, _, reason)| format!("{}: {reason}", program.object)),
    );
    definers.source.close().await;
    target.close().await;
    Ok(report)
}

/// Returns a checksum of the names and types of all columns in a schema. Most DDL statements change this checksum.
///
/// # Errors
/// The server is not reached.
pub(crate) async fn columns_checksum(of: SchemaOnServer<'_>) -> Result<Option<String>, Error> {
    let mut session = source_session::connect(of.database).await?;
    let sql = format!(
        "SELECT CAST(COALESCE(SUM(CRC32(CONCAT_WS(' ', HEX(TABLE_NAME), HEX(COLUMN_NAME), HEX(COLUMN_TYPE)))), 0) AS CHAR) \
         FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {}",
        quote::text(of.schema)
    );
    let checksum = session.first(sql).await?;
    session.close().await;
    Ok(checksum)
}

async fn create(
    target: &mut Session,
    program: &ListedProgram,
    mut definition: ObjectDefinition,
    definers: &mut DefinerCheck,
) -> Result<ProgramOutcome, Error> {
    let own = &definers.own.clone();
    target
        .execute(format!(
            "SET NAMES utf8mb4; SET SESSION sql_mode = ''; USE {}",
            quote::identifier(&definition.object.scope)
        ))
        .await?;
    if stored_programs::find(target, &definition.object).await?.is_some() {
        let text = stored_programs::show(target, &definition.object).await?.statement;
        let is_same = with_definer(&text, own) == with_definer(&definition.statement, own);
        return Ok(if is_same {
            ProgramOutcome::Created(vec!["it was already there".to_owned()])
        } else {
            let reason = "the target has a different definition under this name; to copy the source's definition, drop the \
                object on the target first";
            ProgramOutcome::Skipped(reason.to_owned())
        });
    }
    let definer = definition.definer();
    let user = |account: &str| account.rsplit_once('@').map(|(user, _)| user.to_owned());
    let new_definer = if user(&definer) == user(own) { own } else { &definer };
    let risk = definers.compare(target, &definer, new_definer).await?;
    if let Some(refusal) = definers.refusal(risk.as_deref()) {
        return Ok(refusal);
    }
    let mut remarks: Vec<String> = risk.into_iter().collect();
    // Even with consent, the copying account never runs the code of an ordinary user.
    let is_replaceable =
        user(&definer).as_deref() == Some("root") || !program.runs_as_definer && program.object.kind != ObjectKind::Event;
    let keeps_definer = new_definer != own
        && match stored_programs::create(target, &definition).await {
            Err(error) if error.server_code() == Some(NEEDS_GLOBAL_PRIVILEGE) && is_replaceable => {
                let risk = format!("{own} would become its definer, because that account may not name {definer} as a definer");
                if let Some(refusal) = definers.refusal(Some(&risk)) {
                    return Ok(refusal);
                }
                false
            }
            created => created.map(|()| true)?,
        };
    if !keeps_definer {
        definition.statement = with_definer(&definition.statement, own);
        stored_programs::create(target, &definition).await?;
        remarks.extend((*own != definer).then(|| format!("its definer is {own} instead of {definer}")));
    } else if lacks_account(target, &definer).await {
        remarks.push(format!(
            "its definer {definer} does not exist on the target, so the object cannot be used until you create that account"
        ));
    }
    if program.object.kind == ObjectKind::Event && program.runs_as_definer {
        remarks.push("disabled; enable it with ALTER EVENT when the target becomes the primary".to_owned());
    }
    Ok(ProgramOutcome::Created(remarks))
}

async fn current_user(session: &mut Session) -> Result<String, Error> {
    Ok(session.first("SELECT CURRENT_USER()").await?.unwrap_or_default())
}

/// Returns whether the account is known not to exist. Returns false if `mysql.user` cannot be read.
async fn lacks_account(session: &mut Session, account: &str) -> bool {
    let sql = format!(
        "SELECT COUNT(*) FROM mysql.user WHERE CONCAT(user, '@', host) = {}",
        quote::text(account)
    );
    matches!(session.first::<u64>(sql).await, Ok(Some(0)))
}

/// Replaces the definer in the output of SHOW CREATE. Under `ANSI_QUOTES` the original definer is in double quotes. The
/// replacement uses backticks, which are valid in every mode.
fn with_definer(statement: &str, account: &str) -> String {
    let (user, host) = account.rsplit_once('@').unwrap_or((account, ""));
    let clause = format!("DEFINER={}@{}", quote::identifier(user), quote::identifier(host));
    let definer = Regex::new(&format!("DEFINER={QUOTED_NAME}@{QUOTED_NAME}")).expect("the pattern is constant");
    definer.replace(statement, NoExpand(&clause)).into_owned()
}

fn reason(error: &Error) -> String {
    match error.server_code() {
        Some(NEEDS_SUPER_WITH_BINLOG) => {
            "the account on the target needs SUPER, or the target needs log_bin_trust_function_creators = ON".to_owned()
        }
        _ => error.message().reveal().to_owned(),
    }
}

fn with_schema(mut definition: ObjectDefinition, schema: &str) -> ObjectDefinition {
    schema.clone_into(&mut definition.object.scope);
    if let Some(table) = &mut definition.object.table {
        schema.clone_into(&mut table.schema);
    }
    definition
}

/// Whether a statement uses this schema as a qualifier. String literals are searched too, because they may contain dynamic SQL. A
/// table with the same name as the schema also matches, which errs on the safe side.
fn names_schema(statement: &str, schema: &str) -> bool {
    let name = regex::escape(schema);
    Regex::new(&format!(r#"(?i)(?:\A|[^\w$]){name}[`"]?\s*(?:\.|/\*)"#)).map_or(true, |qualified| qualified.is_match(statement))
}

/// Returns the kinds of object that the account lacks the privilege to see. The server omits them silently instead of failing
/// the query.
fn invisible_kinds(grants: &Grants, schema: &str) -> Vec<String> {
    let sees_routines = grants.has_global("SELECT")
        || ["SHOW_ROUTINE", "EXECUTE", "ALTER ROUTINE", "CREATE ROUTINE"]
            .iter()
            .any(|privilege| grants.has(privilege, schema));
    let kinds = [
        ("triggers", "TRIGGER", grants.has("TRIGGER", schema)),
        ("events", "EVENT", grants.has("EVENT", schema)),
        ("routines", "EXECUTE", sees_routines),
    ];
    let hidden = kinds.into_iter().filter(|(.., is_visible)| !is_visible);
    hidden
        .map(|(kind, privilege, _)| {
            format!("{kind}, if there are any: the account on the source lacks the {privilege} privilege to see them")
        })
        .collect()
}
