//! Prepared XA transactions at the start of a job: their GTIDs are in the executed set, but their rows are not visible yet
//! (docs/algorithms/copy.md).
//!
//! `source_start` uses this. Most such transactions end within moments, and the job waits briefly for that before it starts. A
//! transaction that stays prepared is excluded from the job's initial GTID set, so the server sends it again and its rows arrive
//! with its XA COMMIT. The job waits for such a transaction to end only if its GTID is no longer in the binlog. A transaction
//! that is prepared after the start is in the stream anyway.

use std::time::Duration;

use peer_replication::stream::{BinlogPosition, TransactionSet};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::error::suggested_sql::end_prepared;
use crate::session::Session;
use crate::source::binlog::positions::binlog_end;
use crate::source::binlog::prepared_search::{PreparedSearch, XA_RECOVER_REFUSED, is_xa_used};
use crate::source::binlog::xid::Xid;

/// How long to wait for prepared transactions to end. Applications are assumed to keep a transaction prepared for only
/// milliseconds.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks. An XA PREPARE enters the executed set slightly before XA RECOVER shows it. The interval must be
/// longer than that delay, which is one disk write.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Waits for the transactions that were prepared when the caller read the executed set. Returns two values. The first is the
/// binlog position at which the copy may begin, or `None` if there were no prepared transactions at any point. The second holds
/// the GTIDs of the transactions that are still prepared, which must be excluded from the job's initial GTID set.
///
/// # Errors
/// `Blocked` if a transaction neither ends nor is found in the binlog; or the transactions cannot be listed.
pub(crate) async fn await_prepared(
    session: &mut Session,
    search: &PreparedSearch,
) -> Result<(Option<BinlogPosition>, TransactionSet), Error> {
    if session.ignores_binlog() {
        return Ok((None, TransactionSet::default()));
    }
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut open = open(session).await?;
    if open.is_empty() && !is_xa_used(session).await? {
        return Ok((None, TransactionSet::default()));
    }
    let mut left_out = TransactionSet::default();
    while !open.is_empty() {
        if Instant::now() >= deadline {
            left_out = find_gtids(session, search, &open).await?;
            break;
        }
        sleep(CHECK_INTERVAL).await;
        let now = list(session).await?;
        open.retain(|xid| now.contains(xid));
    }
    Ok((Some(binlog_end(session).await?), left_out))
}

/// Waits like `await_prepared`, but until no transaction is prepared. Used for jobs without a copy.
///
/// # Errors
/// Same as `await_prepared`.
pub(crate) async fn await_none(session: &mut Session, search: &PreparedSearch) -> Result<TransactionSet, Error> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut open = open(session).await?;
    while !open.is_empty() {
        if Instant::now() >= deadline {
            return find_gtids(session, search, &open).await;
        }
        sleep(CHECK_INTERVAL).await;
        open = list(session).await?;
    }
    Ok(TransactionSet::default())
}

/// Returns the transactions that are prepared now. They include all that were prepared when the caller read the executed set and
/// have not ended since.
///
/// # Errors
/// They cannot be listed.
pub(crate) async fn open(session: &mut Session) -> Result<Vec<Xid>, Error> {
    if is_xa_used(session).await? {
        sleep(CHECK_INTERVAL).await;
    }
    list(session).await
}

/// Lists the prepared transactions. If the account lacks the privilege and XA has not been used since the server started, the
/// list is assumed to be empty. If a transaction from before the server's start does commit later, the job fails, so that its
/// rows are not silently lost.
async fn list(session: &mut Session) -> Result<Vec<Xid>, Error> {
    let rows = match session.rows::<(i64, i64, i64, Vec<u8>)>("XA RECOVER").await {
        Err(error) if error.server_code() == Some(XA_RECOVER_REFUSED) => {
            return if is_xa_used(session).await? {
                Err(missing_privilege(session.address()))
            } else {
                Ok(Vec::new())
            };
        }
        rows => rows?,
    };
    rows.iter()
        .map(|(format, global_bytes, _, data)| {
            Xid::from_recover(*format, *global_bytes, data)
                .ok_or_else(|| session.unexpected("a damaged row of XA RECOVER", "formatID, lengths and data"))
        })
        .collect()
}

/// Finds the GTIDs of the prepared transactions `open` in the binlog.
///
/// # Errors
/// `Blocked` if the binlog no longer contains them.
pub(crate) async fn find_gtids(session: &mut Session, search: &PreparedSearch, open: &[Xid]) -> Result<TransactionSet, Error> {
    if let Some(found) = search.find(session, open).await? {
        return Ok(found);
    }
    let names: Vec<String> = open.iter().map(|xid| format!("`{xid}`")).collect();
    let xids: Vec<String> = open.iter().map(ToString::to_string).collect();
    Err(Error::blocked(
        session.address().to_owned(),
        format!("prepared XA transactions {}", names.join(", ")),
        "XA COMMIT or XA ROLLBACK for each of these transactions, because their rows are neither visible to the copy \
            nor in the newest binlog files",
        end_prepared(&xids),
    ))
}

/// Returns the error for a missing `XA RECOVER` privilege. The server's own message misleadingly suggests damaged data.
fn missing_privilege(address: &str) -> Error {
    Error::unsuitable(
        address.to_owned(),
        "prepared XA transactions are not visible to this account, and applications use XA on this server",
        "the XA_RECOVER_ADMIN privilege; without this privilege, the job would miss the rows of any XA transaction \
            that is open when the job starts",
        "GRANT XA_RECOVER_ADMIN ON *.* to the source account",
    )
}
