//! Finds the XA PREPARE events of transactions that are still prepared, in the part of the binlog before a job's start position.
//!
//! Used by `stages::prepared_start`. The job omits these transactions from its initial GTID set, so the server resends
//! them with their rows, just as after a restart. The job therefore need not wait for them to end before it starts. The search
//! reads whole binlog files with SHOW BINLOG EVENTS, newest first.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use peer_replication::stream::{PositionForm, TransactionId, TransactionSet};

use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::listing::{self, EVENTS_NOT_SHOWN, EventListing};
use crate::source::binlog::positions;
use crate::source::binlog::xid::Xid;

/// The error of XA RECOVER without XA_RECOVER_ADMIN.
pub(crate) const XA_RECOVER_REFUSED: u16 = 1401;
/// Maximum total size of the binlog files to search. The newest file is always searched, whatever its size. A higher limit lets
/// jobs start despite older prepared transactions, but costs the source more (guess: about ten seconds of one core).
const SEARCH_BYTES_MAX: u64 = 256 << 20;

/// Whether any XA statement has run since the server started.
pub(crate) async fn is_xa_used(session: &mut Session) -> Result<bool, Error> {
    let counts: Vec<(String, u64)> = session.rows("SHOW GLOBAL STATUS LIKE 'Com\\_xa\\_%'").await?;
    Ok(counts.iter().any(|(name, count)| name != "Com_xa_recover" && *count > 0))
}

/// A server's UUID, and the XA PREPARE statements that are searched for on it.
type Question = (String, Vec<String>);

/// A peer's searches. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct PreparedSearch {
    /// The last unsuccessful search. It is cached because a waiting job retries repeatedly, and searching for the same XA PREPARE
    /// events again would fail again.
    not_found: Arc<Mutex<Option<Question>>>,
}

impl PreparedSearch {
    /// Returns the GTIDs of these prepared transactions; `None` if any of their XA PREPARE events is not in the newest part
    /// of the binlog.
    pub(crate) async fn find(&self, session: &mut Session, open: &[Xid]) -> Result<Option<TransactionSet>, Error> {
        let form = positions::preferred_form(session).await?;
        let mut missing: BTreeMap<String, Option<TransactionId>> =
            open.iter().map(|xid| (format!("XA PREPARE {xid}"), None)).collect();
        let question = (session.server_uuid().to_owned(), missing.keys().cloned().collect::<Vec<_>>());
        if *self.not_found.lock() == Some(question.clone()) {
            return Ok(None);
        }
        let mut found = TransactionSet::default();
        let mut bytes = 0;
        for (name, size) in listing::files(session).await?.into_iter().rev() {
            bytes += size;
            if missing.is_empty() || (bytes > SEARCH_BYTES_MAX && bytes > size) {
                break;
            }
            match search_file(session, &name, form, &mut missing).await {
                // The server cannot show the rest of this file. An XID may have been reused in that part, so a match in an older
                // file would be unreliable.
                Err(error) if error.server_code() == Some(EVENTS_NOT_SHOWN) => break,
                other => other?,
            }
            missing.retain(|_, gtid| gtid.take().is_none_or(|gtid| !found.add(&gtid)));
        }
        if missing.is_empty() {
            return Ok(Some(found));
        }
        *self.not_found.lock() = Some(question);
        Ok(None)
    }
}

/// Records the last XA PREPARE of each XID, because XIDs can be reused.
async fn search_file(
    session: &mut Session,
    file: &str,
    form: PositionForm,
    wanted: &mut BTreeMap<String, Option<TransactionId>>,
) -> Result<(), Error> {
    let mut events = EventListing::for_file(file);
    let mut current = None;
    while !events.is_at_end() {
        for event in events.next_page(session).await? {
            if event.begins_transaction() {
                current = event.transaction(file, form);
            } else if let Some(place) = wanted.get_mut(&*event.info()) {
                place.clone_from(&current);
            }
        }
    }
    Ok(())
}
