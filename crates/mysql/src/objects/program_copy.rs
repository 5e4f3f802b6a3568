//! Copies views, routines, triggers and events between two sessions, for `peer copy`. An existing object is never replaced.

use std::collections::BTreeMap;

use peer_replication::cutover::{ItemName, ItemResult, ObjectDefinition, ObjectKind, QUOTED_NAME, definition_result};
use peer_replication::scope::META_SCHEMA_DEFAULT;
use peer_schema::quote;
use regex::Regex;

use crate::error::Error;
use crate::grants;
use crate::objects::programs::{self, ListedProgram, with_definer};
use crate::session::Session;

/// Error code when the account may not name another account as definer.
const NEEDS_GLOBAL_PRIVILEGE: u16 = 1227;
/// Error code when the account may not create a trigger or function because binary logging is enabled.
const NEEDS_SUPER_WITH_BINLOG: u16 = 1419;

pub struct ProgramCopier<'a> {
    source: &'a mut Session,
    target: &'a mut Session,
    /// The target's schema, if it has another name than the source's.
    renamed: Option<&'a str>,
    /// Whether a program may run with more privileges on the target than on the source.
    allows_stronger_definers: bool,
    /// The account used on the target.
    own: String,
    /// The result of `compare_definers` for each pair of definers, on the source and on the target.
    compared: BTreeMap<(String, String), Option<String>>,
}

impl<'a> ProgramCopier<'a> {
    pub async fn new(
        source: &'a mut Session,
        target: &'a mut Session,
        renamed: Option<&'a str>,
        allows_stronger_definers: bool,
    ) -> Result<Self, Error> {
        Ok(Self {
            own: target.first("SELECT CURRENT_USER()").await?.unwrap_or_default(),
            source,
            target,
            renamed,
            allows_stronger_definers,
            compared: BTreeMap::new(),
        })
    }

    /// Creates the programs on the target.
    ///
    /// # Errors
    /// A server is unreachable. An object that a server refuses is only reported.
    pub async fn copy(&mut self, programs: &[&ListedProgram]) -> Result<Vec<(ItemName, ItemResult)>, Error> {
        let mut results = Vec::new();
        let mut pending = Vec::new();
        for program in programs {
            match self.read(program).await? {
                Ok(definition) => pending.push((*program, definition, String::new())),
                Err(reason) => results.push((program.item(), Err(reason))),
            }
        }
        // A view may depend on another view or a function, so each pass retries the objects that the previous pass could not
        // create.
        loop {
            let count = pending.len();
            for (program, definition, _) in std::mem::take(&mut pending) {
                match self.create(program, definition.clone()).await {
                    Ok(result) => results.push((program.item(), result)),
                    Err(error) if error.is_connection_gone() => return Err(error),
                    Err(error) => pending.push((program, definition, reason(&error))),
                }
            }
            if pending.len() == count {
                break;
            }
        }
        results.extend(pending.into_iter().map(|(program, _, reason)| (program.item(), Err(reason))));
        Ok(results)
    }

    /// Whether the target's object of this name, which must exist, has the program's definition.
    pub async fn is_copied(&mut self, program: &ListedProgram) -> Result<bool, Error> {
        let Ok(definition) = self.read(program).await? else {
            return Ok(false);
        };
        programs::is_same(self.target, META_SCHEMA_DEFAULT, &definition).await
    }

    /// Drops a trigger that `copy` has created.
    pub async fn drop_trigger(&mut self, trigger: &ItemName) -> Result<(), Error> {
        let name = quote::qualified(self.renamed.unwrap_or(&trigger.schema), &trigger.name);
        self.target.execute(format!("DROP TRIGGER IF EXISTS {name}")).await.map(drop)
    }

    /// Returns the program's definition for the target, or why it has none.
    async fn read(&mut self, program: &ListedProgram) -> Result<Result<ObjectDefinition, String>, Error> {
        let schema = &program.object.scope;
        Ok(match programs::show(self.source, &program.object).await {
            Ok(definition) if self.renamed.is_some() && names_schema(&definition.statement, schema) => Err(format!(
                "its definition refers to the schema `{schema}`, which has a different name on the target"
            )),
            Ok(definition) => Ok(with_schema(definition, self.renamed.unwrap_or(schema))),
            Err(error) if error.is_connection_gone() => return Err(error),
            Err(error) if error.is_missing_privilege() => Err("the account on the source may not read its definition".into()),
            Err(_) => Err("its definition is hidden from the account, or has a literal that is not UTF-8".into()),
        })
    }

    async fn create(&mut self, program: &ListedProgram, mut definition: ObjectDefinition) -> Result<ItemResult, Error> {
        let own = self.own.clone();
        let wanted = with_definer(&definition.statement, &own);
        self.target.execute("SET NAMES utf8mb4; SET SESSION sql_mode = ''").await?;
        if programs::find(self.target, &definition.object).await?.is_some() {
            let is_same = programs::is_same(self.target, META_SCHEMA_DEFAULT, &definition).await?;
            return Ok(definition_result(is_same));
        }
        let definer = definition.definer();
        let user = |account: &str| account.rsplit_once('@').map(|(user, _)| user.to_owned());
        let new_definer = if user(&definer) == user(&own) { &own } else { &definer };
        let risk = self.compare_definers(&definer, new_definer).await?;
        if let Some(refusal) = self.refusal(risk.as_deref()) {
            return Ok(Err(refusal));
        }
        let mut remarks: Vec<String> = risk.into_iter().collect();
        // Even with consent, the copying account never runs the code of an ordinary user.
        let is_replaceable = user(&definer).as_deref() == Some("root") || is_invoker_view(&wanted);
        let keeps_definer = *new_definer != own
            && match programs::create(self.target, META_SCHEMA_DEFAULT, &definition).await {
                Err(error) if error.server_code() == Some(NEEDS_GLOBAL_PRIVILEGE) && is_replaceable => {
                    let risk =
                        format!("{own} would become its definer, because that account may not name {definer} as a definer");
                    if let Some(refusal) = self.refusal(Some(&risk)) {
                        return Ok(Err(refusal));
                    }
                    false
                }
                created => created.map(|()| true)?,
            };
        if !keeps_definer {
            definition.statement = wanted;
            programs::create(self.target, META_SCHEMA_DEFAULT, &definition).await?;
            remarks.extend((own != definer).then(|| format!("its definer is {own} instead of {definer}")));
        } else if lacks_account(self.target, &definer).await {
            remarks.push(format!(
                "its definer {definer} does not exist on the target, so the object cannot be used until you create that account"
            ));
        }
        if program.object.kind == ObjectKind::Event && program.runs_as_definer {
            remarks.push("disabled; enable it with ALTER EVENT when the target becomes the primary".to_owned());
        }
        Ok(Ok(remarks.join("; ")))
    }

    /// Returns why the definer `to` on the target needs consent; `None` if it is no stronger than `from` on the source.
    async fn compare_definers(&mut self, from: &str, to: &str) -> Result<Option<String>, Error> {
        let pair = (from.to_owned(), to.to_owned());
        if let Some(known) = self.compared.get(&pair) {
            return Ok(known.clone());
        }
        let gained = async {
            let on_source = grants::of_definer(self.source, from).await?;
            Ok::<_, Error>(grants::of_definer(self.target, to).await?.gained_over(&on_source))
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

    /// Returns why a program with this risk is not created; `None` if it may be.
    fn refusal(&self, risk: Option<&str>) -> Option<String> {
        let risk = risk.filter(|_| !self.allows_stronger_definers)?;
        Some(format!(
            "{risk}; to create it all the same, review its code and add --allow-stronger-definers"
        ))
    }
}

/// Returns whether the account is known not to exist. Returns false if `mysql.user` cannot be read.
async fn lacks_account(session: &mut Session, account: &str) -> bool {
    let sql = format!(
        "SELECT COUNT(*) FROM mysql.user WHERE CONCAT(user, '@', host) = {}",
        quote::text(account)
    );
    matches!(session.first::<u64>(sql).await, Ok(Some(0)))
}

fn is_invoker_view(statement: &str) -> bool {
    let head = format!(r"\ACREATE ALGORITHM=\w+ DEFINER={QUOTED_NAME}@{QUOTED_NAME} SQL SECURITY INVOKER VIEW ");
    Regex::new(&head).expect("the pattern is constant").is_match(statement)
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
