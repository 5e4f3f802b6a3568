//! Prepared XA transactions at the start of a job: their GTIDs are in the executed set, but their rows are not visible yet
//! (docs/algorithms/copy.md).
//!
//! `source_start` uses this. Most such transactions end within moments, and the start waits for that. One that stays is left out
//! of the job's initial GTID set, so the server sends it again and its rows arrive with its XA COMMIT. The job waits for its end
//! only if the binlog no longer shows its GTID. A transaction that is prepared after the start is in the stream anyway.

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
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
/// Time between two checks. It must be longer than the delay between an XA PREPARE entering the executed set and XA RECOVER
/// showing it, which is one write to disk.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Waits for the transactions that were prepared when the caller read the executed set. Returns the binlog position at which the
/// copy may begin (`None` if no transaction was or is prepared), and the GTIDs of those that did not end, which must be left out
/// of the job's initial set.
///
/// # Errors
/// `Waiting` for one that does not end and is not found; or they cannot be listed.
pub(crate) async fn settle(session: &mut Session) -> Result<(Option<BinlogPosition>, GtidSet), Error> {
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
pub(crate) async fn await_none(session: &mut Session) -> Result<GtidSet, Error> {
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

/// Returns the transactions that are prepared now. They include all that were prepared when the caller read the executed set and
/// have not ended since.
///
/// # Errors
/// They cannot be listed.
pub(crate) async fn open(session: &mut Session) -> Result<Vec<Xid>, Error> {
    if is_xa_used(session).await? {
        sleep(CHECK_EVERY).await;
    }
    list(session).await
}

/// Lists the prepared transactions. Without the privilege for that, the list counts as empty if XA was not used since the server
/// started. An older transaction then shows by its XA COMMIT in the stream, which ends the job with an error instead of losing
/// its rows.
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
pub(crate) async fn known(session: &mut Session, open: &[Xid]) -> Result<GtidSet, Error> {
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
