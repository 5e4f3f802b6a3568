//! The sessions and open transactions of a server.
//!
//! `information_schema.PROCESSLIST` and `INNODB_TRX` hold statements in utf8mb3. While a listed statement contains an emoji or a
//! binary string, MySQL 9.7 rejects every query of these tables, whichever rows and columns it selects. MySQL 8.4 does not.

use mysql_async::prelude::FromRow;
use mysql_async::{FromRowError, Row};
use peer_replication::diagnostic::Action;

use crate::error::Error;
use crate::session::Session;

const ER_CANNOT_CONVERT_STRING: u16 = 3854;
/// Has the column names of `SHOW PROCESSLIST`.
const SELECT_PROCESSES: &str = "SELECT ID AS Id, USER AS User, HOST AS Host, COMMAND AS Command, TIME AS Time, STATE AS State, \
                                LEFT(INFO, 100) AS Info FROM information_schema.PROCESSLIST";

/// A row of `SHOW PROCESSLIST`. NULL becomes an empty string.
pub struct Process {
    pub id: u64,
    pub user: String,
    /// The client's host, followed by `:PORT` for a TCP connection.
    pub host: String,
    pub command: String,
    /// Time in the current state; 0 if it is unknown or negative.
    pub seconds: u64,
    pub state: String,
    /// May contain row data. The functions of this module return only the first 100 characters.
    pub statement: String,
}

impl FromRow for Process {
    fn from_row_opt(row: Row) -> Result<Self, FromRowError> {
        let text = |column: &str| {
            let bytes: Option<Vec<u8>> = row.get_opt(column)?.ok()?;
            Some(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
        };
        let parse = || {
            Some(Self {
                id: text("Id")?.parse().ok()?,
                user: text("User")?,
                host: text("Host")?,
                command: text("Command")?,
                seconds: text("Time")?.parse().unwrap_or(0),
                state: text("State")?,
                statement: text("Info")?,
            })
        };
        parse().ok_or(FromRowError(row))
    }
}

/// Returns the server's sessions. Without the PROCESS privilege, these are only the account's own.
///
/// `SHOW PROCESSLIST` is the second choice, because with `performance_schema_show_processlist` it silently omits the sessions that
/// the Performance Schema does not track. Use `all_processes` if correctness depends on the absence of a session.
pub(crate) async fn processes(session: &mut Session) -> Result<Vec<Process>, Error> {
    match rows_if_convertible(session, SELECT_PROCESSES).await? {
        Some(processes) => Ok(processes),
        None => session.rows("SHOW PROCESSLIST").await,
    }
}

/// Like `processes`, but fails with `Error::Unsuitable` if the Performance Schema may have omitted a session.
pub async fn all_processes(session: &mut Session) -> Result<Vec<Process>, Error> {
    if let Some(processes) = rows_if_convertible(session, SELECT_PROCESSES).await? {
        return Ok(processes);
    }
    let processes = session.rows("SHOW PROCESSLIST").await?;
    let is_complete = "SELECT NOT @@performance_schema_show_processlist OR EXISTS (SELECT 1 FROM performance_schema.global_status \
                       WHERE VARIABLE_NAME = 'Performance_schema_thread_instances_lost' AND VARIABLE_VALUE = '0')";
    if processes.is_empty() || session.first(is_complete).await? != Some(true) {
        return Err(Error::unsuitable(
            session.address().to_owned(),
            "SHOW PROCESSLIST omits the sessions that the Performance Schema does not track",
            "a list of all sessions",
            Action::sql("SET PERSIST performance_schema_show_processlist = OFF"),
        ));
    }
    Ok(processes)
}

/// A row of `information_schema.INNODB_TRX`.
pub(crate) struct InnodbTransaction {
    /// 0 for a transaction without a session, such as a prepared XA transaction.
    pub connection_id: u64,
    pub awaits_lock: bool,
    pub has_written: bool,
}

/// Returns the open transactions, oldest first; `None` if the server cannot list them at the moment. Requires PROCESS.
pub(crate) async fn transactions(session: &mut Session) -> Result<Option<Vec<InnodbTransaction>>, Error> {
    let sql = "SELECT trx_mysql_thread_id, trx_state = 'LOCK WAIT', trx_rows_modified > 0 FROM information_schema.INNODB_TRX \
               ORDER BY trx_started";
    let transaction = |(connection_id, awaits_lock, has_written)| InnodbTransaction {
        connection_id,
        awaits_lock,
        has_written,
    };
    let rows = rows_if_convertible(session, sql).await?;
    Ok(rows.map(|rows| rows.into_iter().map(transaction).collect()))
}

async fn rows_if_convertible<T: FromRow + Send + 'static>(session: &mut Session, sql: &str) -> Result<Option<Vec<T>>, Error> {
    match session.rows(sql).await {
        Err(error) if error.server_code() == Some(ER_CANNOT_CONVERT_STRING) => Ok(None),
        result => result.map(Some),
    }
}
