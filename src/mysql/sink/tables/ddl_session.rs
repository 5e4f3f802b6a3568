//! The session on which a schema change runs. It is registered like every writing session, and a job has only one such session at
//! a time.
//!
//! `owner` and `ddl::run` use it. The fence cannot stop a running DDL statement, so a newer owner kills the session. Acquiring
//! the job's user lock then proves that no session of an older owner is still running. The session is configured to parse the
//! statement in the same way as the original session on the source.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::core::ddl::confinement;
use crate::core::ddl::interpreter::collation_name;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobId;
use crate::core::redactable::Redactable;
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::scope::selection::SYSTEM_SCHEMAS;
use crate::core::stable_hash::hex256;
use crate::core::stream::schema_change::DdlSession;
use crate::mysql::error::Error;
use crate::mysql::flavor::{Flavor, UTF8MB4_GENERAL_CI};
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::ownership::registered_session;

/// The session settings for peer's own statements. They include everything that `apply_source_settings` sets, so that no setting leaks
/// from one statement to the next.
const OWN_SETTINGS: [&str; 16] = [
    "sql_quote_show_create = ON",
    "autocommit = 1",
    "foreign_key_checks = 0",
    "lock_wait_timeout = 10",
    "innodb_lock_wait_timeout = 10",
    "wait_timeout = 3600",
    "time_zone = '+00:00'",
    "timestamp = DEFAULT",
    "explicit_defaults_for_timestamp = ON",
    "lc_time_names = 'en_US'",
    "auto_increment_increment = 1",
    "auto_increment_offset = 1",
    "collation_server = DEFAULT",
    "default_storage_engine = InnoDB",
    "default_collation_for_utf8mb4 = DEFAULT",
    "character_set_collations = ''",
];
/// A non-strict `sql_mode`, because strict mode refuses duplicate ENUM labels and some defaults.
const LOOSE: &str = "SET SESSION sql_mode = 'NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'";
/// Variables that make a server reject, extend or hide parts of a table definition. Each is paired with the value that disables
/// this behaviour, because the source has already accepted the definition. Older servers lack some of these variables.
const RELAXED_SETTINGS: [(&str, &str); 6] = [
    // Otherwise MariaDB 11 gives a character set without a `COLLATE` clause a different collation than the source did.
    ("character_set_collations", "''"),
    ("sql_require_primary_key", "OFF"),
    ("sql_generate_invisible_primary_key", "OFF"),
    ("show_gipk_in_create_table_and_information_schema", "ON"),
    ("innodb_strict_mode", "OFF"),
    ("restrict_fk_on_non_standard_key", "OFF"),
];
/// The account lacks a privilege, here SESSION_VARIABLES_ADMIN.
const ACCESS_DENIED: u16 = 1227;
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
    let settings = session.flavor().session_settings(&OWN_SETTINGS);
    session.execute(format!("{settings}; SET NAMES utf8mb4")).await?;
    relax_checks(session).await
}

/// Configures the session to accept any table definition that the source has. Most of these variables require a privilege, so a
/// variable is set only if its value differs. If the privilege is missing, the variable stays unchanged, and the server rejects
/// only the definitions that depend on it.
pub(crate) async fn relax_checks(session: &mut Session) -> Result<(), Error> {
    session.execute(LOOSE).await?;
    let names: Vec<String> = RELAXED_SETTINGS.iter().map(|(name, _)| quote::text(name)).collect();
    let sql = format!("SHOW SESSION VARIABLES WHERE Variable_name IN ({})", names.join(", "));
    let found: Vec<(String, String)> = session.rows(sql).await?;
    for (name, wanted) in RELAXED_SETTINGS {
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

/// Runs one DDL statement with peer's own settings, however long it takes, and retries after a lock wait timeout.
pub(crate) async fn statement(session: &mut Session, text: &[u8]) -> Result<(), Error> {
    // The definition may come from any kind of server, so set `is_mariadb` to have MariaDB syntax translated too.
    statement_of(
        session,
        text,
        &DdlSession {
            is_mariadb: true,
            ..DdlSession::default()
        },
    )
    .await
}

/// Returns the statement text to run. Fails unless the statement only defines tables, and only in schemas that the session's
/// credentials may be used for (`peer secret allow`).
fn confine(session: &Session, text: &[u8], source: &DdlSession) -> Result<Vec<u8>, Error> {
    let flavor = session.flavor();
    let reading = source.parse_mode();
    let text = &flavor.translated(text, reading, source.is_mariadb);
    let version = flavor.comment_version();
    let found = match confinement::confined(text, reading, &source.default_schema, version) {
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
        "if the statement is legitimate, allow its schema with `peer secret allow` and run `peer restart JOB`. Otherwise, the \
         source or a peer has been compromised",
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
        match session.execute_one(text, STATEMENT_TIMEOUT).await {
            Err(error) if error.is_lock_conflict() && tries < LOCK_ATTEMPTS => {}
            outcome => return outcome,
        }
    }
}

/// Takes the job's user lock. If a session of an older owner still holds the lock, that session is killed.
pub(crate) async fn lock(session: &mut Session, control: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    // User locks are server-wide, and another cluster may run a job of the same name with its own meta schema.
    let name = quote::text(&hex256(format!("ddl\n{}\n{job}", meta.schema()).as_bytes())[..60]);
    let deadline = Instant::now() + CLEAR_TIMEOUT;
    loop {
        let taken: Option<Option<i64>> = session.first(format!("SELECT GET_LOCK({name}, 0)")).await?;
        if taken.flatten() == Some(1) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Error::timed_out(
                session.address(),
                "the request to kill the previous owner's schema change",
                CLEAR_TIMEOUT,
            ));
        }
        let holder: Option<Option<u64>> = control.first(format!("SELECT IS_USED_LOCK({name})")).await?;
        if let Some(conn_id) = holder.flatten() {
            registered_session::kill(control, conn_id).await?;
        }
        sleep(CLEAR_DELAY).await;
    }
}

/// Runs a statement under the settings of a source's session, and restores peer's own settings.
pub(crate) async fn run_as(session: &mut Session, text: &[u8], source: &DdlSession) -> Result<(), Error> {
    apply_source_settings(session, &session.flavor().session_for(text, source)).await?;
    let outcome = statement_of(session, text, source).await;
    if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
        prepare(session).await?;
    }
    outcome
}

/// Applies the settings of the original session on the source. The next statement is then parsed in that session's character set.
async fn apply_source_settings(session: &mut Session, source: &DdlSession) -> Result<(), Error> {
    if !source.default_schema.is_empty() && may_define_in(session, &source.default_schema) {
        let found: Option<u32> = session
            .first(format!(
                "SELECT 1 FROM information_schema.schemata WHERE schema_name = {}",
                quote::text(&source.default_schema)
            ))
            .await?;
        // Select the default schema only if it exists on the target. A statement about tables in another schema does not need it.
        if found.is_some() {
            session
                .execute(format!("USE {}", quote::identifier(&source.default_schema)))
                .await?;
        }
    }
    let flavor = session.flavor();
    let utf8mb4_collation = source
        .utf8mb4_collation
        .filter(|_| flavor.has_variable("default_collation_for_utf8mb4"));
    if let Some(collation) = utf8mb4_collation.map(|id| flavor.collation_id(id)) {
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
    session.set(&settings(source, flavor)).await
}

fn settings(source: &DdlSession, flavor: Flavor) -> Vec<String> {
    let seconds = source.timestamp_us / 1_000_000;
    let fraction = source.timestamp_us % 1_000_000;
    let mut settings = vec![
        format!("timestamp = {seconds}.{fraction:06}"),
        format!("sql_mode = {}", source.sql_mode & flavor.mode_bits()),
        // If the target has this ON globally, DROP PARTITION copies the table and keeps the partition's rows.
        "old_alter_table = OFF".to_owned(),
    ];
    if let Some(zone) = &source.time_zone {
        settings.push(format!("time_zone = {}", quote::text(zone)));
    }
    if let Some(is_explicit) = source.explicit_timestamps {
        settings.push(format!("explicit_defaults_for_timestamp = {}", u8::from(is_explicit)));
    }
    if let Some(number) = source.time_names {
        settings.push(format!("lc_time_names = {number}"));
    }
    if let Some([increment, offset]) = source.auto_increment {
        settings.push(format!("auto_increment_increment = {increment}"));
        settings.push(format!("auto_increment_offset = {offset}"));
    }
    if let Some([client, connection, server]) = source.collations {
        settings.push(format!("collation_connection = {}", flavor.collation_id(connection)));
        settings.push(format!("collation_server = {}", flavor.collation_id(server)));
        settings.push(format!("character_set_client = {}", flavor.client_charset_id(client)));
    }
    if source.is_mariadb || source.utf8mb4_collation == Some(UTF8MB4_GENERAL_CI) {
        let names = [source.utf8mb3_collation, source.utf8mb4_collation]
            .into_iter()
            .flatten()
            .filter_map(collation_name);
        let pairs: Vec<_> = names
            .map(|name| format!("{}={name}", name.split('_').next().unwrap_or_default()))
            .collect();
        settings.push(format!("character_set_collations = '{}'", pairs.join(",")));
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn obsolete_sql_modes_are_dropped() {
        let no_auto_create_user = 1 << 28;
        let source = DdlSession {
            sql_mode: no_auto_create_user | 1 << 20 | 1 << 32 | 4,
            timestamp_us: 1_700_000_000_000_042,
            collations: Some([28, 28, 255]),
            explicit_timestamps: Some(false),
            auto_increment: Some([10, 2]),
            ..DdlSession::default()
        };
        let text = settings(&source, Flavor::default()).join(", ");
        assert!(text.contains("explicit_defaults_for_timestamp = 0"), "{text}");
        assert!(text.contains("auto_increment_offset = 2"), "{text}");
        assert!(text.contains(&format!("sql_mode = {}", 1u64 << 20 | 1 << 32 | 4)), "{text}");
        assert!(text.contains("timestamp = 1700000000.000042"), "{text}");
        assert!(text.ends_with("character_set_client = 28"), "{text}");
    }
}
