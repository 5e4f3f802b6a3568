//! The session on which a schema change runs: registered like every writer, and the only one of its job.
//!
//! `owner` and `ddl_run` use it. The fence cannot stop a running DDL statement, so a newer owner kills the session, and the job's
//! user lock proves that no session of an older owner still works. The session is set up to parse the statement as the source's
//! did.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::core::ddl::confinement;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobId;
use crate::core::redactable::Redactable;
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::scope::selection::SYSTEM_SCHEMAS;
use crate::core::sql::versioned_comment;
use crate::core::stable_hash::hex256;
use crate::core::stream::schema_change::DdlSession;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::registered_session;

/// How the session is while it runs peer's own statements. Whatever `become_source` sets has its value here, so that nothing of one statement reaches the next.
const OWN_SETTINGS: &str = "SET SESSION sql_quote_show_create = ON, autocommit = 1, foreign_key_checks = 0, lock_wait_timeout = 10, innodb_lock_wait_timeout = 10, \
    wait_timeout = 3600, time_zone = '+00:00', timestamp = DEFAULT, explicit_defaults_for_timestamp = ON, lc_time_names = 'en_US', \
    auto_increment_increment = 1, auto_increment_offset = 1, collation_server = DEFAULT, default_storage_engine = InnoDB, \
    default_collation_for_utf8mb4 = DEFAULT; SET NAMES utf8mb4";
/// Without strictness, which refuses an ENUM with one label twice and some defaults.
const LOOSE: &str = "SET SESSION sql_mode = 'NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'";
/// Variables that make a server refuse, extend or hide parts of a definition, each with the value that turns this off: the source
/// has accepted the definition already. Older servers lack some of them.
const TAKES_ALL: [(&str, &str); 5] = [
    ("sql_require_primary_key", "OFF"),
    ("sql_generate_invisible_primary_key", "OFF"),
    ("show_gipk_in_create_table_and_information_schema", "ON"),
    ("innodb_strict_mode", "OFF"),
    ("restrict_fk_on_non_standard_key", "OFF"),
];
/// The account lacks a privilege, here SESSION_VARIABLES_ADMIN.
const ACCESS_DENIED: u16 = 1227;
/// How long an older session of the job may take to go after it was ended.
const CLEAR_LIMIT: Duration = Duration::from_secs(30);
/// Longest run of one statement: a table of terabytes that is built anew. A dead server is noticed by the connection, not by this.
pub(crate) const STATEMENT_LIMIT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Times a statement is tried that waits for somebody's lock on the table, 10 s each.
const LOCK_TRIES: u32 = 6;
/// Pause between two tries to take the job's user lock.
const CLEAR_PAUSE: Duration = Duration::from_millis(100);
/// `sql_mode` bits that servers from 8.0 on know; older ones wrote more. ANSI is left out: it would turn on bits that the text was not read with.
const MODE_BITS: u64 = 0x1_eff8_00ef;

/// Sets the session up for peer's own statements.
pub(crate) async fn prepare(session: &mut Session) -> Result<(), Error> {
    session.execute(OWN_SETTINGS).await?;
    take_all_definitions(session).await
}

/// Lets the session make whatever table the source has. Most of these variables need a privilege to be set, so only those with another
/// value are; without the privilege they stay, and the server refuses the definitions that need them, and no others.
pub(crate) async fn take_all_definitions(session: &mut Session) -> Result<(), Error> {
    session.execute(LOOSE).await?;
    let names: Vec<String> = TAKES_ALL.iter().map(|(name, _)| quote::text(name)).collect();
    let sql = format!("SHOW SESSION VARIABLES WHERE Variable_name IN ({})", names.join(", "));
    let found: Vec<(String, String)> = session.rows(sql).await?;
    for (name, wanted) in TAKES_ALL {
        if !found.iter().any(|(known, value)| known == name && value != wanted) {
            continue;
        }
        match session.execute(format!("SET SESSION {name} = {wanted}")).await {
            Err(error) if error.server_code() == Some(ACCESS_DENIED) => {}
            outcome => drop(outcome?),
        }
    }
    Ok(())
}

/// Runs one definition under peer's own settings, however long it takes; what waits for a lock is tried again.
pub(crate) async fn statement(session: &mut Session, text: &[u8]) -> Result<(), Error> {
    statement_of(session, text, &DdlSession::default()).await
}

/// Returns the text to run, or refuses one that does more than define tables in the schemas that the session's secret allows.
fn confine(session: &Session, text: &[u8], source: &DdlSession) -> Result<Vec<u8>, Error> {
    let version = versioned_comment::number(session.version()).unwrap_or_default();
    let found = match confinement::confined(text, source.reading(), &source.default_schema, version) {
        Err(reason) => reason.to_owned(),
        Ok(statement) => match statement.schemas.iter().find(|schema| !may_define_in(session, schema)) {
            Some(schema) => format!("it names the schema `{schema}`, which the job may not change"),
            None => return Ok(statement.text),
        },
    };
    let excerpt = Redactable::sensitive(String::from_utf8_lossy(&text[..text.len().min(200)]));
    Err(Error::refused(Fault::new(
        ErrorCode::StatementForbidden,
        "target",
        excerpt.map(|excerpt| format!("the statement `{excerpt}` was not run, because {found}")),
        "",
        "if you know the statement, add its schema with `peer secret allow` and run `peer restart JOB`. Otherwise the source or a peer is compromised",
    )))
}

fn may_define_in(session: &Session, schema: &str) -> bool {
    let own = schema.strip_suffix(&shadow_schema("")).unwrap_or(schema);
    session.allowed_schemas().allows_meta(own) && !SYSTEM_SCHEMAS.iter().any(|system| system.eq_ignore_ascii_case(schema))
}

async fn statement_of(session: &mut Session, text: &[u8], source: &DdlSession) -> Result<(), Error> {
    let text = &confine(session, text, source)?;
    let mut tries = 0;
    loop {
        tries += 1;
        match session.execute_one(text, STATEMENT_LIMIT).await {
            Err(error) if error.is_lock_conflict() && tries < LOCK_TRIES => {}
            outcome => return outcome,
        }
    }
}

/// Takes the job's user lock; a session of an older owner that still holds it is ended.
pub(crate) async fn lock(session: &mut Session, control: &mut Session, job: &JobId) -> Result<(), Error> {
    let name = quote::text(&hex256(format!("ddl\n{job}").as_bytes())[..60]);
    let deadline = Instant::now() + CLEAR_LIMIT;
    loop {
        let taken: Option<Option<i64>> = session.first(format!("SELECT GET_LOCK({name}, 0)")).await?;
        if taken.flatten() == Some(1) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Error::TimedOut {
                address: session.address().into(),
                operation: "end the definition change of the earlier owner",
                limit: CLEAR_LIMIT,
            });
        }
        let holder: Option<Option<u64>> = control.first(format!("SELECT IS_USED_LOCK({name})")).await?;
        if let Some(conn_id) = holder.flatten() {
            registered_session::kill(control, conn_id).await?;
        }
        sleep(CLEAR_PAUSE).await;
    }
}

/// Runs a statement under the settings of a source's session, and restores peer's own settings.
pub(crate) async fn run_as(session: &mut Session, text: &[u8], source: &DdlSession) -> Result<(), Error> {
    become_source(session, source).await?;
    let outcome = statement_of(session, text, source).await;
    if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
        prepare(session).await?;
    }
    outcome
}

/// Sets the session up as the source's was; the next text is read in its character set.
async fn become_source(session: &mut Session, source: &DdlSession) -> Result<(), Error> {
    if !source.default_schema.is_empty() && may_define_in(session, &source.default_schema) {
        let found: Option<u32> = session
            .first(format!(
                "SELECT 1 FROM information_schema.schemata WHERE schema_name = {}",
                quote::text(&source.default_schema)
            ))
            .await?;
        // A schema that exists only on the source is not selected: a statement about tables of another schema does not need it.
        if found.is_some() {
            session
                .execute(format!("USE {}", quote::identifier(&source.default_schema)))
                .await?;
        }
    }
    if let Some(collation) = source.utf8mb4_collation {
        let other: Option<String> = session
            .first(format!(
                "SELECT collation_name FROM information_schema.collations WHERE id = {collation} \
                 AND collation_name <> @@default_collation_for_utf8mb4"
            ))
            .await?;
        if let Some(other) = other {
            session
                .execute(format!("SET SESSION default_collation_for_utf8mb4 = {}", quote::text(&other)))
                .await?;
        }
    }
    session.execute(settings(source)).await.map(drop)
}

fn settings(source: &DdlSession) -> String {
    let (seconds, fraction) = (source.timestamp_us / 1_000_000, source.timestamp_us % 1_000_000);
    let mut settings = vec![
        format!("SESSION timestamp = {seconds}.{fraction:06}"),
        format!("SESSION sql_mode = {}", source.sql_mode & MODE_BITS),
        // With it ON, as a target's global value may be, DROP PARTITION copies the table and keeps the rows of the partition.
        "SESSION old_alter_table = OFF".to_owned(),
    ];
    if let Some(zone) = &source.time_zone {
        settings.push(format!("SESSION time_zone = {}", quote::text(zone)));
    }
    if let Some(is_explicit) = source.explicit_timestamps {
        settings.push(format!("SESSION explicit_defaults_for_timestamp = {}", u8::from(is_explicit)));
    }
    if let Some(number) = source.time_names {
        settings.push(format!("SESSION lc_time_names = {number}"));
    }
    if let Some([increment, offset]) = source.auto_increment {
        settings.push(format!("SESSION auto_increment_increment = {increment}"));
        settings.push(format!("SESSION auto_increment_offset = {offset}"));
    }
    if let Some([client, connection, server]) = source.collations {
        settings.push(format!("SESSION collation_connection = {connection}"));
        settings.push(format!("SESSION collation_server = {server}"));
        settings.push(format!("SESSION character_set_client = {client}"));
    }
    format!("SET {}", settings.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_that_newer_servers_do_not_know_are_left_out() {
        let no_auto_create_user = 1 << 28;
        let source = DdlSession {
            sql_mode: no_auto_create_user | 1 << 20 | 1 << 32 | 4,
            timestamp_us: 1_700_000_000_000_042,
            collations: Some([28, 28, 255]),
            explicit_timestamps: Some(false),
            auto_increment: Some([10, 2]),
            ..DdlSession::default()
        };
        let text = settings(&source);
        assert!(text.contains("explicit_defaults_for_timestamp = 0"), "{text}");
        assert!(text.contains("auto_increment_offset = 2"), "{text}");
        assert!(text.contains(&format!("sql_mode = {}", 1u64 << 20 | 1 << 32 | 4)), "{text}");
        assert!(text.contains("timestamp = 1700000000.000042"), "{text}");
        assert!(text.ends_with("character_set_client = 28"), "{text}");
    }
}
