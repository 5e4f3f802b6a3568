//! Views, routines, triggers and events: lists them, reads their definitions on one server and creates them on another.
//!
//! An object keeps its definer. Existing objects are never replaced.

use std::sync::LazyLock;

use itertools::Itertools;
use peer_replication::cutover::{ItemName, ObjectDefinition, ObjectKind, QUOTED_NAME, ServerObject};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::sql::token::{Escapes, SqlToken, spanned};
use peer_schema::stable_hash::hex256;
use regex::{NoExpand, Regex};
use serde::Serialize;

use crate::error::Error;
use crate::flavor::Flavor;
use crate::objects::copied;
use crate::session::{CALL_TIMEOUT, Session, text_of};

/// The columns of SHOW CREATE output that hold session variables. These variables affect the meaning of the object's definition.
const SETTINGS: [&str; 3] = ["sql_mode", "time_zone", "collation_connection"];

/// SQL modes of MySQL 5.7 that later servers refuse. Removing a combination mode such as ORACLE is safe, because the server also
/// lists its component modes.
const REMOVED_MODES: [&str; 11] = [
    "NO_AUTO_CREATE_USER",
    "NO_FIELD_OPTIONS",
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
    "DB2",
    "MAXDB",
    "MSSQL",
    "MYSQL323",
    "MYSQL40",
    "ORACLE",
    "POSTGRESQL",
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ListedProgram {
    pub object: ServerObject,
    pub definer: String,
    /// False for SQL SECURITY INVOKER, and for an event that is disabled.
    pub runs_as_definer: bool,
    pub body: String,
    /// A text that changes with the rest of the definition.
    revision: String,
}

impl ListedProgram {
    pub fn item(&self) -> ItemName {
        ItemName::from(&self.object)
    }
}

/// Returns a digest that changes when one of the programs is redefined, enabled or disabled.
pub(crate) fn digest<'a>(programs: impl IntoIterator<Item = &'a ListedProgram>) -> String {
    let sorted: Vec<_> = programs.into_iter().sorted().collect();
    hex256(&serde_json::to_vec(&sorted).expect("texts can be serialized"))
}

/// Lists the programs whose schema meets `condition`, such as `= 'shop'`, in the order in which they must be created.
pub async fn list(session: &mut Session, condition: &str) -> Result<Vec<ListedProgram>, Error> {
    use ObjectKind::{Event, Function, Procedure, Trigger, View};
    let mut programs = Vec::new();
    for kind in [Function, Procedure, View, Event, Trigger] {
        programs.extend(list_kind(session, kind, condition, "IS NOT NULL").await?);
    }
    Ok(programs)
}

/// `schema` and `name` are conditions, as in `list`.
async fn list_kind(session: &mut Session, kind: ObjectKind, schema: &str, name: &str) -> Result<Vec<ListedProgram>, Error> {
    let query = match kind {
        ObjectKind::User => return Ok(Vec::new()),
        ObjectKind::Function | ObjectKind::Procedure => format!(
            "ROUTINE_SCHEMA, ROUTINE_NAME, NULL, DEFINER, SECURITY_TYPE = 'DEFINER', ROUTINE_DEFINITION, \
             CONCAT(CREATED, LAST_ALTERED) FROM information_schema.ROUTINES \
             WHERE ROUTINE_TYPE = '{}' AND ROUTINE_SCHEMA {schema} AND ROUTINE_NAME {name}",
            kind.to_string().to_uppercase()
        ),
        ObjectKind::View => format!(
            "TABLE_SCHEMA, TABLE_NAME, NULL, DEFINER, SECURITY_TYPE = 'DEFINER', VIEW_DEFINITION, CONCAT(CHECK_OPTION, SECURITY_TYPE) \
             FROM information_schema.VIEWS WHERE TABLE_SCHEMA {schema} AND TABLE_NAME {name}"
        ),
        ObjectKind::Event => format!(
            "EVENT_SCHEMA, EVENT_NAME, NULL, DEFINER, STATUS = 'ENABLED', EVENT_DEFINITION, \
             CONCAT_WS(' ', EXECUTE_AT, INTERVAL_VALUE, INTERVAL_FIELD, STARTS, ENDS) FROM information_schema.EVENTS \
             WHERE EVENT_SCHEMA {schema} AND EVENT_NAME {name}"
        ),
        ObjectKind::Trigger => format!(
            "TRIGGER_SCHEMA, TRIGGER_NAME, EVENT_OBJECT_TABLE, DEFINER, 1, ACTION_STATEMENT, CONCAT(CREATED) \
             FROM information_schema.TRIGGERS \
             WHERE EVENT_OBJECT_SCHEMA {schema} AND TRIGGER_NAME {name} ORDER BY ACTION_ORDER"
        ),
    };
    type Columns = (
        String,
        String,
        Option<String>,
        Option<String>,
        Option<bool>,
        Option<Vec<u8>>,
        Option<String>,
    );
    let program = |(scope, name, table, definer, runs_as_definer, body, revision): Columns| ListedProgram {
        object: ServerObject {
            kind,
            table: table.map(|table| TableName::new(&scope, table)),
            scope,
            name,
        },
        definer: definer.unwrap_or_default(),
        runs_as_definer: runs_as_definer != Some(false),
        body: String::from_utf8_lossy(&body.unwrap_or_default()).into_owned(),
        revision: revision.unwrap_or_default(),
    };
    Ok(session
        .rows(format!("SELECT {query}"))
        .await?
        .into_iter()
        .map(program)
        .collect())
}

pub(crate) async fn find(session: &mut Session, object: &ServerObject) -> Result<Option<ListedProgram>, Error> {
    let [schema, name] = [&object.scope, &object.name].map(|value| format!("= {}", quote::text(value)));
    let programs = list_kind(session, object.kind, &schema, &name).await?;
    Ok(programs.into_iter().find(|program| program.object == *object))
}

/// Reads a definition with its schema as the default, so that `SHOW CREATE VIEW` omits the schema's name.
pub(crate) async fn show(session: &mut Session, object: &ServerObject) -> Result<ObjectDefinition, Error> {
    let at: usize = match object.kind {
        ObjectKind::User => return Err(session.unexpected(object.to_string(), "a stored program")),
        ObjectKind::View => 1,
        ObjectKind::Function | ObjectKind::Procedure | ObjectKind::Trigger => 2,
        ObjectKind::Event => 3,
    };
    let schema = quote::identifier(&object.scope);
    session
        .execute(format!("SET NAMES utf8mb4; SET SESSION sql_mode = ''; USE {schema}"))
        .await?;
    let sql = format!("SHOW CREATE {} {}", object.kind, quoted(object));
    let row: Option<mysql_async::Row> = session.first(sql).await?;
    let Some((mut statement, row)) = row.and_then(|row| Some((row.get_opt::<String, _>(at)?.ok()?, row))) else {
        return Err(session.unexpected(format!("no definition of {object}"), "a definition in UTF-8"));
    };
    if has_converted_literal(&statement) {
        return Err(session.unexpected(format!("a binary or non-UTF-8 literal in {object}"), "a definition in UTF-8"));
    }
    if object.kind == ObjectKind::Event {
        let head = format!("EVENT {} ON SCHEDULE", quote::identifier(&object.name));
        let (names, rest) = statement.split_at(statement.find(&head).map_or(0, |at| at + head.len()));
        statement = names.to_owned() + &rest.replacen("PRESERVE ENABLE", "PRESERVE DISABLE", 1);
    }
    if let Some(table) = object.table.as_ref().filter(|_| !creates(object, &statement)) {
        statement = normalize_trigger_header(&statement, &object.name, &table.table).unwrap_or(statement);
    }
    let portable = |value: String| value.split(',').filter(|mode| !REMOVED_MODES.contains(mode)).join(",");
    let settings = SETTINGS
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), portable(text_of(&row, name)?))))
        .collect();
    Ok(ObjectDefinition {
        object: object.clone(),
        settings,
        statement,
    })
}

/// Whether the statement has a non-ASCII literal with an introducer such as `_latin1`. The server converts the whole definition to
/// UTF-8, which changes the bytes of that literal.
fn has_converted_literal(statement: &str) -> bool {
    let tokens = spanned(statement, Escapes::Strings);
    tokens.windows(2).any(|pair| match pair {
        [(SqlToken::Word(introducer), _), (SqlToken::Text, span)] => {
            introducer.starts_with('_') && !introducer.starts_with("_utf8") && !statement[span.clone()].is_ascii()
        }
        _ => false,
    })
}

/// Replaces each collation that the server lacks with its nearest equivalent, as in table definitions.
fn with_known_collations(statement: &str, flavor: Flavor) -> String {
    let mut translated = statement.to_owned();
    for pair in spanned(statement, Escapes::Strings).windows(2).rev() {
        if let [(keyword, _), (SqlToken::Word(name), span)] = pair
            && keyword.is_word("COLLATE")
        {
            translated.replace_range(span.clone(), &flavor.collation(name));
        }
    }
    translated
}

/// Rewrites the header of a trigger definition as MySQL 8.0 prints it. MySQL 5.7 keeps the author's original text.
fn normalize_trigger_header(statement: &str, name: &str, table: &str) -> Option<String> {
    static HEAD: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(?is)^(CREATE DEFINER=`(?:[^`]|``)*`@`(?:[^`]|``)*`).*?\b((?:BEFORE|AFTER))\s+(INSERT|UPDATE|DELETE)\b.*?\bFOR\s+EACH\s+ROW\b";
        Regex::new(pattern).expect("a valid pattern")
    });
    let (head, [definer, timing, event]) = HEAD.captures(statement)?.extract();
    let name = quote::identifier(name);
    let table = quote::identifier(table);
    let when = format!("{timing} {event}").to_uppercase();
    Some(format!(
        "{definer} TRIGGER {name} {when} ON {table} FOR EACH ROW{}",
        &statement[head.len()..]
    ))
}

/// Creates a program, and records it in `meta_schema` for `is_same`.
pub(crate) async fn create(session: &mut Session, meta_schema: &str, definition: &ObjectDefinition) -> Result<(), Error> {
    run_in(session, &definition.object.scope, definition).await?;
    match text_pair(session, definition).await {
        Ok(Some(digest)) => copied::record(session, meta_schema, &digest).await,
        Err(error) if error.is_connection_gone() => Err(error),
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Whether the server's program of this name, which must exist, has this definition or was created from it. The definer may differ.
pub(crate) async fn is_same(session: &mut Session, meta_schema: &str, definition: &ObjectDefinition) -> Result<bool, Error> {
    Ok(match text_pair(session, definition).await? {
        Some(digest) => copied::is_recorded(session, meta_schema, &digest).await,
        None => true,
    })
}

/// Returns a digest of the definition together with the server's; `None` if both have the same text.
async fn text_pair(session: &mut Session, definition: &ObjectDefinition) -> Result<Option<String>, Error> {
    let object = &definition.object;
    let text = |definition: &ObjectDefinition| {
        // The collation depends on the client that has created the object.
        let settings = definition.settings.iter().filter(|(name, _)| name != "collation_connection");
        format!(
            "{}\0{}",
            settings.map(|(_, value)| value).join("\0"),
            with_definer(&definition.statement, "")
        )
    };
    let wanted = text(definition);
    let found = text(&show(session, object).await?);
    Ok((found != wanted).then(|| hex256(format!("{object}\0{wanted}\0{found}").as_bytes())))
}

/// Replaces the definer in the output of SHOW CREATE. Under `ANSI_QUOTES` the original definer is in double quotes. The
/// replacement uses backticks, which are valid in every mode.
pub(super) fn with_definer(statement: &str, account: &str) -> String {
    static DEFINER: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(&format!("DEFINER={QUOTED_NAME}@{QUOTED_NAME}")).expect("a valid pattern"));
    let (user, host) = account.rsplit_once('@').unwrap_or((account, ""));
    let clause = format!("DEFINER={}@{}", quote::identifier(user), quote::identifier(host));
    DEFINER.replace(statement, NoExpand(&clause)).into_owned()
}

/// Tests whether the server accepts a trigger, by creating it on an empty copy of its table in `trial_schema`. The real trigger
/// is created only after the switch can no longer be aborted, which is too late to discover a problem.
pub(crate) async fn try_trigger(session: &mut Session, trial_schema: &str, definition: &ObjectDefinition) -> Result<(), Error> {
    let Some(table) = definition
        .object
        .table
        .as_ref()
        .filter(|table| table.schema == definition.object.scope)
    else {
        return Ok(());
    };
    // Check that the table can be locked. Otherwise a forgotten open transaction on the table would block the switch later, at a
    // point when neither server accepts writes.
    session
        .execute(format!("LOCK TABLES {} WRITE; UNLOCK TABLES", quote::table(table)))
        .await?;
    let schema = quote::identifier(trial_schema);
    let copy = quote::qualified(trial_schema, &table.table);
    let sql = format!("SET SESSION sql_log_bin = 0; CREATE SCHEMA IF NOT EXISTS {schema}; DROP TABLE IF EXISTS {copy}");
    session.execute(sql).await?;
    let trial = async {
        let sql = format!("CREATE TABLE {copy} LIKE {}", quote::table(table));
        session.execute(sql).await?;
        run_in(session, trial_schema, definition).await
    };
    let outcome = trial.await;
    outcome.and(session.execute(format!("DROP SCHEMA {schema}")).await.map(drop))
}

/// Whether `statement` begins with the `CREATE` clause for exactly this object, as `SHOW CREATE` prints it.
fn creates(object: &ServerObject, statement: &str) -> bool {
    let name = |name: &str| {
        format!(
            "(?:{}|{})",
            regex::escape(&quote::identifier(name)),
            regex::escape(&format!("\"{}\"", name.replace('"', "\"\"")))
        )
    };
    let head = format!(
        r"\ACREATE (?:ALGORITHM=[A-Z]+ )?DEFINER={QUOTED_NAME}@{QUOTED_NAME} (?:SQL SECURITY [A-Z]+ )?{} (?:{}\.)?{}(?:\(| +[(A-Za-z])",
        object.kind.to_string().to_uppercase(),
        name(&object.scope),
        name(&object.name)
    );
    object.kind != ObjectKind::User && Regex::new(&head).is_ok_and(|head| head.is_match(statement))
}

async fn run_in(session: &mut Session, schema: &str, definition: &ObjectDefinition) -> Result<(), Error> {
    let ObjectDefinition {
        object,
        settings,
        statement,
    } = definition;
    if !creates(object, statement) || settings.iter().any(|(name, _)| !SETTINGS.contains(&name.as_str())) {
        return Err(session.unexpected("a different kind of statement", format!("the definition of {object}")));
    }
    let flavor = session.flavor();
    let statement = &with_known_collations(statement, flavor);
    let sql = format!("USE {}; SET SESSION sql_mode = ''", quote::identifier(schema));
    session.execute(sql).await?;
    for (name, value) in settings {
        let value = if name == "collation_connection" {
            &flavor.collation(value)
        } else {
            value
        };
        let sql = format!("SET SESSION {name} = {}", quote::text(value));
        session.execute(sql).await?;
    }
    // The text is user-supplied, and `SHOW CREATE` can turn it into several statements, because it converts one Shift JIS
    // character into a backslash. To rule that out, prepare the statement first. The server reports `NOT_PREPARABLE` only if the
    // text parses as a single statement.
    const NOT_PREPARABLE: Option<u16> = Some(1295);
    match session.execute_one(statement.as_bytes(), CALL_TIMEOUT).await {
        Err(error) if error.server_code() == NOT_PREPARABLE => session.execute(statement).await.map(drop),
        outcome => outcome,
    }
}

/// Enables or disables each event that exists. `ALTER EVENT` must repeat the definer, or this account would become the
/// definer.
pub(crate) async fn set_events(session: &mut Session, events: &[ServerObject], enable: bool) -> Result<(), Error> {
    for event in events.iter().filter(|event| event.kind == ObjectKind::Event) {
        let found = find(session, event).await?;
        if let Some((user, host)) = found.as_ref().and_then(|program| program.definer.rsplit_once('@')) {
            let user = quote::identifier(user);
            let host = quote::identifier(host);
            let status = if enable { "ENABLE" } else { "DISABLE" };
            let sql = format!("ALTER DEFINER = {user}@{host} EVENT {} {status}", quoted(event));
            session.execute(sql).await?;
        }
    }
    Ok(())
}

fn quoted(object: &ServerObject) -> String {
    quote::qualified(&object.scope, &object.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn underscore_inside_a_string_is_not_an_introducer() {
        assert!(!has_converted_literal("select (`a` = '_price') AS `é`, 'é'"));
        assert!(has_converted_literal("select _latin1'é'"));
    }

    #[test]
    fn accepts_only_create_of_named_object() {
        let object = ServerObject {
            kind: ObjectKind::Procedure,
            scope: "shop".into(),
            name: "p".into(),
            table: None,
        };
        assert!(creates(&object, "CREATE DEFINER=`a`@`%` PROCEDURE `p`() DO 1"));
        for other in [
            "DROP SCHEMA hr",
            "CREATE DEFINER=`a`@`%` PROCEDURE `p` .`q`() DO 1",
            "CREATE DEFINER=`a`@`%` EVENT `p` ON SCHEDULE",
        ] {
            assert!(!creates(&object, other), "{other}");
        }
    }
}
