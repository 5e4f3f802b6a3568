//! The session on which a schema change runs. It is registered like every writing session, and a job has only one such session at
//! a time.
//!
//! The fence cannot stop a running DDL statement, so a newer owner kills the session. Acquiring
//! the job's user lock then proves that no session of an older owner is still running. Every statement is
//! printed by `peer` itself, and may name only tables in the schemas that the session's credentials allow.

use std::time::Duration;

use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::JobId;
use peer_replication::planner::TableAlteration;
use peer_replication::scope::selection::SYSTEM_SCHEMAS;
use peer_replication::scope::shadow_schema;
use peer_schema::definition::{ChangeIntent, ColumnDefault, DdlSession, TableChange, TableDefinition};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hex256;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::session::Session;
use crate::session::session_settings::{ACCEPT_ANY_DEFINITION, SessionPurpose};
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::registered_session;

/// Error code when another table in the schema has a check of the same name, which MariaDB allows and MySQL does not.
pub(super) const CHECK_NAME_TAKEN: u16 = 3822;
/// `ER_BINLOG_UNSAFE_SYSTEM_FUNCTION`.
const UNSAFE_SYSTEM_FUNCTION: u16 = 1674;
/// Maximum wait for an older session of the job to end after it was killed.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for one statement, enough to rebuild a table of terabytes. A dead server is detected much earlier, when the
/// connection fails.
pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Number of attempts for a statement that is blocked by another session's lock on the table. Each attempt waits 10 s.
const LOCK_ATTEMPTS: u32 = 6;
/// Pause between two tries to take the job's user lock.
const CLEAR_DELAY: Duration = Duration::from_millis(100);

/// Sets the session up for peer's own statements.
pub(crate) async fn prepare(session: &mut Session) -> Result<(), Error> {
    session.configure(SessionPurpose::SchemaChange).await?;
    relax_checks(session).await
}

/// Configures the session to accept any table definition that the source has. It must not write rows until its strict mode is restored.
pub(crate) async fn relax_checks(session: &mut Session) -> Result<(), Error> {
    session.ensure_settings(ACCEPT_ANY_DEFINITION).await
}

/// Runs one DDL statement with peer's own settings, however long it takes, and retries after a lock wait timeout. `tables` lists
/// every table that the statement names.
pub(crate) async fn statement(session: &mut Session, sql: &str, tables: &[&TableName]) -> Result<(), Error> {
    if let Some(table) = tables.iter().find(|table| !may_define_in(session, &table.schema)) {
        let excerpt = Redactable::sensitive(sql.chars().take(200).collect::<String>());
        return Err(Error::refused(Diagnostic::new(
            ErrorCode::StatementForbidden,
            "target",
            excerpt.map(|excerpt| {
                format!(
                    "the statement `{excerpt}` was not run, because it names the schema `{}`, which the job may not change",
                    table.schema
                )
            }),
            "",
            Action::manual("if the statement is legitimate, allow its schema with `peer secret allow`")
                .note("Otherwise, the source or a peer has been compromised."),
        )));
    }
    let mut tries = 0;
    loop {
        tries += 1;
        match session.execute_one(sql.as_bytes(), STATEMENT_TIMEOUT).await {
            Err(error) if error.is_lock_conflict() && tries < LOCK_ATTEMPTS && session.repeats_lock_waits() => {}
            outcome => return outcome,
        }
    }
}

/// Runs `ALTER TABLE` with these clauses, which must not name another table.
pub(crate) async fn alter(session: &mut Session, table: &TableName, clauses: &str) -> Result<(), Error> {
    statement(session, &format!("ALTER TABLE {} {clauses}", quote::table(table)), &[table]).await
}

fn may_define_in(session: &Session, schema: &str) -> bool {
    let own = schema.strip_suffix(&shadow_schema("")).unwrap_or(schema);
    session.allowed_schemas().allows_meta(own) && !SYSTEM_SCHEMAS.iter().any(|system| system.eq_ignore_ascii_case(schema))
}

/// Takes the job's user lock. If a session of an older owner still holds the lock, that session is killed.
pub(crate) async fn lock(session: &mut Session, control: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    // User locks are server-wide, and another cluster may run a job of the same name with its own meta schema.
    let name = &hex256(format!("ddl\n{}\n{job}", meta.schema()).as_bytes())[..60];
    let deadline = Instant::now() + CLEAR_TIMEOUT;
    while !session.get_lock(name, Duration::ZERO).await? {
        if Instant::now() >= deadline {
            return Err(Error::timed_out(
                session.address(),
                "the request to kill the previous owner's schema change",
                CLEAR_TIMEOUT,
            ));
        }
        if let Some(conn_id) = control.lock_holder(name).await? {
            registered_session::kill(control, conn_id).await?;
        }
        sleep(CLEAR_DELAY).await;
    }
    Ok(())
}

/// Runs `Step::Alter`.
pub(crate) async fn apply(session: &mut Session, alteration: &TableAlteration) -> Result<(), Error> {
    let TableAlteration {
        table,
        intent,
        session: source,
        ..
    } = alteration;
    let [mut before, mut after, current] =
        [&alteration.before, &alteration.after, &alteration.current].map(|table| table.in_zone_of(source));
    let mut has_prefixed_checks = false;
    loop {
        let change = TableChange {
            before: &before,
            after: &after,
            intent,
        };
        let outcome = if alteration.is_resynced {
            alter_before_resync(session, table, change, &current, source).await
        } else {
            alter_as(session, table, change, &current, source).await
        };
        match outcome {
            Err(error) if error.server_code() == Some(CHECK_NAME_TAKEN) && !has_prefixed_checks => {}
            outcome => return outcome,
        }
        before.prefix_checks(&table.table);
        after.prefix_checks(&table.table);
        has_prefixed_checks = true;
    }
}

/// Like `alter_as`, for a table that is resynchronized afterwards. MySQL refuses to fill a new column from a nondeterministic
/// default, so such a column is added first, and gets its default in a second statement.
async fn alter_before_resync(
    session: &mut Session,
    name: &TableName,
    change: TableChange<'_>,
    current: &TableDefinition,
    source: &DdlSession,
) -> Result<(), Error> {
    match alter_as(session, name, change, current, source).await {
        Err(error) if error.server_code() == Some(UNSAFE_SYSTEM_FUNCTION) => {}
        outcome => return outcome,
    }
    let mut unfilled = change.after.clone();
    for column in &mut unfilled.columns {
        if change.origin(&column.name).is_none() && matches!(column.default, Some(ColumnDefault::Expression(_))) {
            column.default = None;
        }
    }
    let addition = TableChange {
        after: &unfilled,
        ..change
    };
    alter_as(session, name, addition, current, source).await?;
    let defaults = TableChange {
        before: &unfilled,
        after: change.after,
        intent: &ChangeIntent::default(),
    };
    alter_as(session, name, defaults, &unfilled, source).await
}

/// Makes `change` in the table `name`, whose definition is `current`. The statement runs under those settings of a source's session
/// that determine the values of existing rows.
async fn alter_as(
    session: &mut Session,
    name: &TableName,
    change: TableChange<'_>,
    current: &TableDefinition,
    source: &DdlSession,
) -> Result<(), Error> {
    let Some(sql) = change.statement(name, current, session.flavor().server()) else {
        return Ok(());
    };
    let is_new = |table: &&TableName| !change.before.references().any(|old| old == *table);
    let tables: Vec<&TableName> = change.after.references().filter(is_new).chain([name]).collect();
    let mut settings = vec![
        format!(
            "timestamp = {}.{:06}",
            source.timestamp_us / 1_000_000,
            source.timestamp_us % 1_000_000
        ),
        format!("sql_mode = {}", source.sql_mode & session.flavor().mode_bits()),
    ];
    settings.extend(
        source
            .time_zone
            .as_ref()
            .map(|zone| format!("time_zone = {}", quote::text(zone))),
    );
    settings.extend(source.time_names.map(|number| format!("lc_time_names = {number}")));
    if let Some([increment, offset]) = source.auto_increment {
        settings.push(format!("auto_increment_increment = {increment}"));
        settings.push(format!("auto_increment_offset = {offset}"));
    }
    session.set(&settings).await?;
    let outcome = statement(session, &sql, &tables).await;
    if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
        prepare(session).await?;
    }
    outcome
}
