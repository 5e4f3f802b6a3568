//! The statements that list, read, create and drop one server's views, routines, triggers and events.

use itertools::Itertools;
use peer_replication::objects::{AccountName, ItemName, ObjectKind, Program, ProgramContext, ServerObject};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hex256;
use serde::Serialize;

use crate::error::Error;
use crate::objects::view_guard;
use crate::schema::base_table::HeldLocks;
use crate::session::{CALL_TIMEOUT, Session, text_of};

/// The settings under which definitions are read, and `peer`'s own statements run.
pub(super) const PLAIN_CONTEXT: &str = "SET NAMES utf8mb4; SET SESSION sql_mode = '', time_zone = '+00:00'";
/// The errors of `SHOW CREATE` for a missing schema, view, routine, trigger and event, and for a table in place of a view.
const NO_SUCH_PROGRAM: [u16; 6] = [1049, 1146, 1305, 1360, 1539, 1347];
/// The warning for a view whose tables, columns or functions no longer exist.
const INVALID_VIEW: u16 = 1356;
/// The error for a view whose definer does not exist, or that uses such a view.
pub(super) const NO_SUCH_DEFINER: u16 = 1449;
/// What an account gets instead if it may not know which accounts exist.
const DEFINER_DENIED: u16 = 1045;
const HIDDEN: &str = "the account may not read its definition";
/// The server reports this only if the text parses as a single statement.
const NOT_PREPARABLE: Option<u16> = Some(1295);

/// The result of reading an object by its name.
pub(crate) enum Lookup<T> {
    Found(Box<T>),
    Missing,
    Unreadable(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ListedProgram {
    pub object: ServerObject,
    pub definer: String,
    /// False for SQL SECURITY INVOKER, and for an event that is disabled.
    pub runs_as_definer: bool,
    /// See `Program::is_unsafe_for_binlog`.
    pub is_unsafe_for_binlog: bool,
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
             CONCAT(CREATED, LAST_ALTERED), ROUTINE_TYPE = 'FUNCTION' AND IS_DETERMINISTIC = 'NO' \
             AND SQL_DATA_ACCESS NOT IN ('NO SQL', 'READS SQL DATA') FROM information_schema.ROUTINES \
             WHERE ROUTINE_TYPE = '{}' AND ROUTINE_SCHEMA {schema} AND ROUTINE_NAME {name}",
            kind.to_string().to_uppercase()
        ),
        ObjectKind::View => format!(
            "TABLE_SCHEMA, TABLE_NAME, NULL, DEFINER, SECURITY_TYPE = 'DEFINER', VIEW_DEFINITION, CONCAT(CHECK_OPTION, SECURITY_TYPE), 0 \
             FROM information_schema.VIEWS WHERE TABLE_SCHEMA {schema} AND TABLE_NAME {name}"
        ),
        ObjectKind::Event => format!(
            "EVENT_SCHEMA, EVENT_NAME, NULL, DEFINER, STATUS = 'ENABLED', EVENT_DEFINITION, \
             CONCAT_WS(' ', EXECUTE_AT, INTERVAL_VALUE, INTERVAL_FIELD, STARTS, ENDS), 0 FROM information_schema.EVENTS \
             WHERE EVENT_SCHEMA {schema} AND EVENT_NAME {name}"
        ),
        ObjectKind::Trigger => format!(
            "TRIGGER_SCHEMA, TRIGGER_NAME, EVENT_OBJECT_TABLE, DEFINER, 1, ACTION_STATEMENT, CONCAT(CREATED), 0 \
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
        Option<bool>,
    );
    let program = |(scope, name, table, definer, runs_as_definer, body, revision, is_unsafe): Columns| ListedProgram {
        object: ServerObject {
            kind,
            table: table.map(|table| TableName::new(&scope, table)),
            scope,
            name,
        },
        definer: definer.unwrap_or_default(),
        runs_as_definer: runs_as_definer != Some(false),
        is_unsafe_for_binlog: is_unsafe == Some(true),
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

async fn find(session: &mut Session, object: &ServerObject) -> Result<Option<ListedProgram>, Error> {
    let [schema, name] = [&object.scope, &object.name].map(|value| format!("= {}", quote::text(value)));
    let mut programs = list_kind(session, object.kind, &schema, &name).await?;
    // The server may have compared the names without regard to case.
    programs.sort_by_key(|program| program.object.name == object.name);
    Ok(programs.pop())
}

/// Reads a program with its schema as the default, so that `SHOW CREATE VIEW` omits the schema's name.
///
/// # Errors
/// The connection is gone, or a lock wait has timed out.
pub(crate) async fn read(session: &mut Session, object: &ServerObject) -> Result<Lookup<Program>, Error> {
    let shown = if object.kind == ObjectKind::View && session.flavor().evaluates_described_views() {
        let locks = HeldLocks::begin(session).await?;
        let shown = Box::pin(show_harmless_view(session, object)).await;
        locks.release(session, shown).await
    } else {
        show(session, object).await
    };
    match shown {
        Err(error) if error.server_code().is_some_and(|code| NO_SUCH_PROGRAM.contains(&code)) => Ok(Lookup::Missing),
        Err(error) if error.is_connection_gone() || error.is_lock_conflict() => Err(error),
        // The server checks the privilege first, but lists a view or an event for an account that may only select from it.
        Err(error) if error.is_missing_privilege() => Ok(match find(session, object).await? {
            Some(_) => Lookup::Unreadable(HIDDEN.to_owned()),
            None => Lookup::Missing,
        }),
        Err(error) => Ok(Lookup::Unreadable(error.message().reveal().to_owned())),
        Ok(Ok(program)) => Ok(Lookup::Found(Box::new(program))),
        Ok(Err(reason)) => Ok(Lookup::Unreadable(reason)),
    }
}

/// Like `show`, unless the server would run a function with this session's privileges. It needs an open transaction.
async fn show_harmless_view(session: &mut Session, view: &ServerObject) -> Result<Result<Program, String>, Error> {
    let query = format!("SELECT 1 FROM {}", view.quoted());
    match view_guard::lock(session, &query).await {
        Err(error) if error.server_code() == Some(INVALID_VIEW) => return unopened_view(session, view, true).await,
        Err(error) if matches!(error.server_code(), Some(NO_SUCH_DEFINER | DEFINER_DENIED)) => {
            return unopened_view(session, view, false).await;
        }
        locked => locked?,
    }
    match view_guard::danger(session, &view.scope, &query).await? {
        Some(reason) => Ok(Err(reason)),
        None => show(session, view).await,
    }
}

/// Reads a MariaDB view that cannot be locked from `information_schema`, which qualifies every name and omits the character sets of
/// literals.
async fn unopened_view(session: &mut Session, view: &ServerObject, is_invalid: bool) -> Result<Result<Program, String>, Error> {
    let sql = format!(
        "SELECT ALGORITHM, DEFINER, SECURITY_TYPE, VIEW_DEFINITION, CHECK_OPTION, COLLATION_CONNECTION FROM information_schema.VIEWS \
         WHERE {} AND VIEW_DEFINITION <> ''",
        quote::table_condition(&TableName::new(&view.scope, &view.name))
    );
    let found = session.first::<(String, String, String, String, String, String)>(sql).await?;
    let Some((algorithm, definer, security, query, check, collation_connection)) = found else {
        return Ok(Err(HIDDEN.to_owned()));
    };
    let server = session.flavor().server();
    let definer = AccountName::parse(&definer).quoted(server);
    let check = match check.as_str() {
        "NONE" => String::new(),
        scope => format!(" WITH {scope} CHECK OPTION"),
    };
    let statement = format!(
        "CREATE ALGORITHM={algorithm} DEFINER={definer} SQL SECURITY {security} VIEW {} AS {query}{check}",
        view.quoted()
    );
    let context = ProgramContext {
        collation_connection,
        ..ProgramContext::default()
    };
    let mut parsed = Program::parse(view.clone(), &statement, &context, server);
    if let Ok(program) = &mut parsed {
        program.is_invalid = is_invalid;
    }
    Ok(parsed)
}

async fn show(session: &mut Session, object: &ServerObject) -> Result<Result<Program, String>, Error> {
    let at: usize = match object.kind {
        ObjectKind::User => return Err(session.unexpected(object.to_string(), "a stored program")),
        ObjectKind::View => 1,
        ObjectKind::Function | ObjectKind::Procedure | ObjectKind::Trigger => 2,
        ObjectKind::Event => 3,
    };
    let schema = quote::identifier(&object.scope);
    session.execute(format!("{PLAIN_CONTEXT}; USE {schema}")).await?;
    let sql = format!("SHOW CREATE {} {}", object.kind, object.quoted());
    let row: Option<mysql_async::Row> = session.first(sql).await?;
    let Some((bytes, row)) = row.and_then(|row| Some((row.get_opt::<Vec<u8>, _>(at)?.ok()?, row))) else {
        return Ok(Err(HIDDEN.to_owned()));
    };
    let Ok(statement) = String::from_utf8(bytes) else {
        return Ok(Err("it has a literal that is not UTF-8".to_owned()));
    };
    let mut object = object.clone();
    let mut is_invalid = false;
    if object.kind == ObjectKind::View {
        let warnings = session.rows::<(String, u16, Vec<u8>)>("SHOW WARNINGS").await?;
        is_invalid = warnings.iter().any(|(_, code, _)| *code == INVALID_VIEW);
    } else if object.kind == ObjectKind::Trigger {
        object.table = find(session, &object).await?.and_then(|listed| listed.object.table);
    }
    let context = ProgramContext {
        sql_mode: text_of(&row, "sql_mode").unwrap_or_default(),
        collation_connection: text_of(&row, "collation_connection").unwrap_or_default(),
        database_collation: text_of(&row, "Database Collation"),
        time_zone: text_of(&row, "time_zone"),
    };
    let mut parsed = Program::parse(object, &statement, &context, session.flavor().server());
    if let Ok(program) = &mut parsed {
        program.is_invalid = is_invalid;
    }
    Ok(parsed)
}

async fn enter_context(session: &mut Session, program: &Program) -> Result<(), Error> {
    let context = program.context();
    let sql = format!(
        "USE {}; SET SESSION collation_connection = {}, time_zone = {}, sql_mode = {}",
        quote::identifier(&program.object().scope),
        quote::text(&context.collation_connection),
        quote::text(context.time_zone.as_deref().unwrap_or("+00:00")),
        quote::text(&context.sql_mode)
    );
    session.execute(sql).await.map(drop)
}

/// Returns a second session that keeps a new view harmless until it is closed, if the server evaluates a view while it creates one.
/// The creating session cannot hold those locks itself, because `CREATE VIEW` commits first.
///
/// # Errors
/// `Unsuitable` if the server would run a function with this session's privileges.
async fn guard_new_view(session: &mut Session, program: &Program) -> Result<Option<Session>, Error> {
    let Some(query) = program.view_query().filter(|_| session.flavor().evaluates_described_views()) else {
        return Ok(None);
    };
    let mut guard = Session::connect(session.database()).await?;
    let checking = async {
        enter_context(&mut guard, program).await?;
        guard
            .execute("SET SESSION lock_wait_timeout = 1, wait_timeout = 120; START TRANSACTION")
            .await?;
        view_guard::lock(&mut guard, query).await?;
        guard.execute(PLAIN_CONTEXT).await?;
        view_guard::danger(&mut guard, &program.object().scope, query).await
    };
    let error = match checking.await {
        Ok(None) => return Ok(Some(guard)),
        Ok(Some(reason)) => Error::unsuitable(program.object().to_string(), reason, "", "create the view yourself"),
        Err(error) => error,
    };
    guard.close().await;
    Err(error)
}

/// Has the server parse a program's `CREATE` statement under the program's context, without running it.
pub(super) async fn parse(session: &mut Session, program: &Program, statement: &str) -> Result<(), Error> {
    let guard = Box::pin(guard_new_view(session, program)).await?;
    let sql = format!(
        "SET @peer_statement = {}; PREPARE peer_statement FROM @peer_statement; DEALLOCATE PREPARE peer_statement",
        quote::hex(statement.as_bytes())
    );
    let parsed = async {
        enter_context(session, program).await?;
        match session.execute(sql).await {
            Err(error) if error.server_code() == NOT_PREPARABLE => Ok(()),
            outcome => outcome.map(drop),
        }
    };
    let parsed = parsed.await;
    if let Some(guard) = guard {
        guard.close().await;
    }
    parsed.and(session.execute(PLAIN_CONTEXT).await.map(drop))
}

/// Creates a program under its context. `replaces` says that the server has one of this name.
pub(super) async fn create(session: &mut Session, program: &Program, replaces: bool) -> Result<(), Error> {
    let object = program.object();
    let statement = program.create_statement(session.flavor().server(), replaces);
    let statement = &statement.map_err(|reason| session.unexpected(reason, format!("the definition of {object}")))?;
    let guard = Box::pin(guard_new_view(session, program)).await?;
    if replaces && object.kind != ObjectKind::View {
        remove(session, object).await?;
    }
    let created = async {
        enter_context(session, program).await?;
        // The body is user-supplied, and `SHOW CREATE` can turn it into several statements, because it converts one Shift JIS
        // character into a backslash. To rule that out, prepare the statement first.
        match session.execute_one(statement.as_bytes(), CALL_TIMEOUT).await {
            Err(error) if error.server_code() == NOT_PREPARABLE => session.execute_shown_as(statement, None).await.map(drop),
            outcome => outcome,
        }
    };
    let created = created.await;
    if let Some(guard) = guard {
        guard.close().await;
    }
    created.and(session.execute(PLAIN_CONTEXT).await.map(drop))
}

pub(crate) async fn remove(session: &mut Session, object: &ServerObject) -> Result<(), Error> {
    let sql = format!("DROP {} IF EXISTS {}", object.kind, object.quoted());
    session.execute(sql).await.map(drop)
}

/// Enables or disables each event that exists. `ALTER EVENT` gives an event the session's account and character sets, so those are first
/// taken from the event.
pub(crate) async fn set_events(session: &mut Session, events: &[ServerObject], enable: bool) -> Result<(), Error> {
    for event in events.iter().filter(|event| event.kind == ObjectKind::Event) {
        let sql = format!(
            "SELECT DEFINER, CHARACTER_SET_CLIENT, COLLATION_CONNECTION FROM information_schema.EVENTS \
             WHERE EVENT_SCHEMA = {} AND EVENT_NAME = {}",
            quote::text(&event.scope),
            quote::text(&event.name)
        );
        let Some((definer, charset, collation)) = session.first::<(String, String, String)>(sql).await? else {
            continue;
        };
        let definer = AccountName::parse(&definer).quoted(session.flavor().server());
        let status = if enable { "ENABLE" } else { "DISABLE" };
        let statement = format!("ALTER DEFINER = {definer} EVENT {} {status}", event.quoted());
        // The statement is sent as UTF-8.
        let charset = if statement.is_ascii() { &charset } else { "utf8mb4" };
        let context = format!(
            "SET SESSION character_set_client = {}, collation_connection = {}",
            quote::text(charset),
            quote::text(&collation)
        );
        session.execute(context).await?;
        let altered = session.execute(statement).await;
        altered.and(session.execute("SET NAMES utf8mb4").await)?;
    }
    Ok(())
}
