//! Prepared XA transactions at the start of a job: their GTIDs are in the executed set while their rows are nowhere (docs/algorithms/copy.md).
//!
//! Used by `source_start`. Most end within moments, and the start waits for that. One that stays is left out of the set that the job begins
//! with: the server then sends it again, as it does after a restart, and its rows arrive with its XA COMMIT. Only when the binlog no longer
//! shows which one it is, the job waits for its end. One that is prepared after the start is in the stream and needs nothing of this.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::position::BinlogPosition;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::prepared_search::{self, XA_RECOVER_REFUSED, is_xa_used};
use crate::mysql::source::binlog::xid::Xid;
use crate::mysql::source::chunks::chunk_reader::binlog_end;

/// How long prepared transactions are given to end by themselves: those of applications last milliseconds (guess).
pub const PATIENCE: Duration = Duration::from_secs(5);
/// Time between two checks of them. Also longer than the server takes from the moment an XA PREPARE is in the executed set to the one
/// where XA RECOVER shows it: the prepare of the engine, one write to disk.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Waits until the transactions that were prepared when the executed set was read, before this call, have ended, or are known by their
/// GTIDs, which are returned: the job must not begin with these. What is then the end of the binlog is where the copy may begin;
/// `None` if no transaction was or is prepared.
///
/// # Errors
/// `Waiting` for one that does not end and is not found; or they cannot be listed.
pub async fn settle(session: &mut Session) -> Result<(Option<BinlogPosition>, GtidSet), Error> {
    let deadline = Instant::now() + PATIENCE;
    let mut open = open(session).await?;
    if open.is_empty() && !is_xa_used(session).await? {
        return Ok((None, GtidSet::default()));
    }
    let mut left_out = GtidSet::default();
    while !open.is_empty() {
        if Instant::now() >= deadline {
            left_out = known(session, &open).await?;
            break;
        }
        sleep(CHECK_EVERY).await;
        let now = list(session).await?;
        open.retain(|xid| now.contains(xid));
    }
    Ok((Some(binlog_end(session).await?), left_out))
}

/// Waits as `settle` does, for a job without a copy: until a moment when no transaction is prepared.
///
/// # Errors
/// As `settle`.
pub async fn await_none(session: &mut Session) -> Result<GtidSet, Error> {
    let deadline = Instant::now() + PATIENCE;
    let mut open = open(session).await?;
    while !open.is_empty() {
        if Instant::now() >= deadline {
            return known(session, &open).await;
        }
        sleep(CHECK_EVERY).await;
        open = list(session).await?;
    }
    Ok(GtidSet::default())
}

/// Transactions that are prepared now; among them are those that were when the executed set was read, before this call, and
/// have not ended.
///
/// # Errors
/// They cannot be listed.
pub async fn open(session: &mut Session) -> Result<Vec<Xid>, Error> {
    if is_xa_used(session).await? {
        sleep(CHECK_EVERY).await;
    }
    list(session).await
}

/// Without the right to list them there are none where XA was not used since the server started. One that is older than that shows by its
/// XA COMMIT in the stream, which ends the job with a text instead of leaving its rows out.
async fn list(session: &mut Session) -> Result<Vec<Xid>, Error> {
    let rows = match session.rows::<(i64, i64, i64, Vec<u8>)>("XA RECOVER").await {
        Err(error) if error.server_code() == Some(XA_RECOVER_REFUSED) => {
            return match is_xa_used(session).await? {
                true => Err(hidden(session.address())),
                false => Ok(Vec::new()),
            };
        }
        rows => rows?,
    };
    rows.iter()
        .map(|(format, global_bytes, _, data)| {
            Xid::of_recover(*format, *global_bytes, data)
                .ok_or_else(|| session.unexpected("a damaged row of XA RECOVER", "formatID, lengths and data"))
        })
        .collect()
}

/// The GTIDs of transactions that do not end.
///
/// # Errors
/// `Waiting`: the binlog no longer has them.
pub async fn known(session: &mut Session, open: &[Xid]) -> Result<GtidSet, Error> {
    if let Some(found) = prepared_search::find(session, open).await? {
        return Ok(found);
    }
    let names: Vec<String> = open.iter().map(|xid| format!("`{xid}`")).collect();
    let ends: Vec<String> = open.iter().map(|xid| format!("XA ROLLBACK {xid}")).collect();
    Err(Error::Waiting {
        object: session.address().to_owned(),
        found: format!("prepared XA transactions {}", names.join(", ")),
        expected: "XA COMMIT or XA ROLLBACK of each: the newest binlog files do not hold their rows, which are not visible yet"
            .into(),
        fix: format!("{}; -- or XA COMMIT, as their transaction manager knows", ends.join("; ")),
    })
}

/// The server hides the missing privilege behind a text about damaged data.
fn hidden(address: &str) -> Error {
    Error::Unsuitable {
        object: address.to_owned(),
        found: "prepared XA transactions are not visible to this account, and applications use XA here".into(),
        expected: "XA_RECOVER_ADMIN: rows of a transaction that is open when the job begins would be missing".into(),
        fix: "GRANT XA_RECOVER_ADMIN ON *.* to the account of the source".into(),
    }
}
