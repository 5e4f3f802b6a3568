//! Sessions on a source. Its users come first: whatever happens to this peer, none of their statements waits for one of ours for long.
//!
//! Every session on a source is opened here. A statement of ours gives up its place in the queue for a table after a second, and the
//! server ends one whose answer nobody takes. Statements that may run for longer are watched by `waiting_users`.

use crate::core::job::spec::DatabaseSpec;
use crate::mysql::error::Error;
use crate::mysql::session::Session;

/// With autocommit no statement leaves a metadata lock behind, whatever the server's own default. A peer that is frozen or unreachable in the
/// middle of an answer holds the table of that answer for `net_write_timeout` seconds. MySQL 8.0.33 can crash when it moves a condition into a
/// union of constants, which is how a server is asked about values.
const CONSIDERATE: &str = "SET SESSION autocommit = 1, completion_type = 'NO_CHAIN', lock_wait_timeout = 1, net_write_timeout = 1 \
     /*!80022 , optimizer_switch = 'derived_condition_pushdown=off' */";

/// Connects for queries whose answers are small.
///
/// # Errors
/// As `Session::connect`.
pub async fn connect(spec: &DatabaseSpec) -> Result<Session, Error> {
    let mut session = Session::connect(spec).await?;
    prepare(&mut session).await?;
    Ok(session)
}

/// Connects for queries that answer with rows of the user's tables, each as large as a row can be.
///
/// # Errors
/// As `Session::connect`.
pub async fn connect_for_rows(spec: &DatabaseSpec) -> Result<Session, Error> {
    let mut session = Session::connect_for_rows(spec).await?;
    prepare(&mut session).await?;
    Ok(session)
}

pub async fn prepare(session: &mut Session) -> Result<(), Error> {
    session.execute(CONSIDERATE).await.map(drop)
}

/// Whether the rows that foreign keys change are missing from the binary log: before 9.6, and with native foreign keys.
pub(crate) async fn has_unlogged_cascades(session: &mut Session) -> Result<bool, Error> {
    let native = session
        .first::<(String, String)>("SHOW GLOBAL VARIABLES LIKE 'innodb_native_foreign_keys'")
        .await?;
    Ok(native.is_none_or(|(_, value)| value != "OFF"))
}
