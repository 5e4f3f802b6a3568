//! Finds the XA PREPARE of transactions that wait for their end, in the binlog of before a job's start.
//!
//! Used by `mysql::stages::prepared_start`. A job that leaves these transactions out of the set it begins with gets them from the server again, rows
//! and all, as after any restart; so it can begin beside them. Reads whole binlog files with SHOW BINLOG EVENTS, the newest first.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::start_position::{EVENTS_NOT_SHOWN, FIRST_EVENT, PAGE_EVENTS, page};
use crate::mysql::source::binlog::xid::Xid;

/// What XA RECOVER answers without XA_RECOVER_ADMIN.
pub(crate) const XA_RECOVER_REFUSED: u16 = 1401;
/// Bytes of binlog that are searched, beyond the newest file. Trades jobs that begin beside old transactions against work on the source
/// (guess: some ten seconds of one core).
const SEARCH_BYTES_MAX: u64 = 256 << 20;

/// The server and the transactions of the last search that found nothing. A job that waits for them asks again and again, and what is not in
/// the newest files will not come there.
static NOT_FOUND: Mutex<Option<(String, Vec<String>)>> = Mutex::new(None);

/// Statements about XA were run since the server started.
pub(crate) async fn is_xa_used(session: &mut Session) -> Result<bool, Error> {
    let counts: Vec<(String, u64)> = session.rows("SHOW GLOBAL STATUS LIKE 'Com\\_xa\\_%'").await?;
    Ok(counts.iter().any(|(name, count)| name != "Com_xa_recover" && *count > 0))
}

/// The GTIDs of these transactions; `None` if the XA PREPARE of one is not in the newest part of the binlog.
pub(crate) async fn find(session: &mut Session, open: &[Xid]) -> Result<Option<GtidSet>, Error> {
    let mut missing: BTreeMap<String, Option<Gtid>> = open.iter().map(|xid| (format!("XA PREPARE {xid}"), None)).collect();
    let question = (session.server_uuid().to_owned(), missing.keys().cloned().collect::<Vec<_>>());
    if *NOT_FOUND.lock().unwrap_or_else(PoisonError::into_inner) == Some(question.clone()) {
        return Ok(None);
    }
    let mut found = GtidSet::default();
    let files = session.rows::<mysql_async::Row>("SHOW BINARY LOGS").await?;
    let mut bytes = 0;
    for file in files.iter().rev() {
        let (Some(name), Some(size)) = (file.get::<String, _>(0), file.get::<u64, _>(1)) else {
            break;
        };
        bytes += size;
        if missing.is_empty() || (bytes > SEARCH_BYTES_MAX && bytes > size) {
            break;
        }
        match search_file(session, &name, &mut missing).await {
            // A name may have been used again behind the event that is not shown, so older files do not answer either.
            Err(error) if error.server_code() == Some(EVENTS_NOT_SHOWN) => break,
            other => other?,
        }
        missing.retain(|_, gtid| match gtid.take() {
            Some(gtid) => !found.add(&gtid),
            None => true,
        });
    }
    if missing.is_empty() {
        return Ok(Some(found));
    }
    *NOT_FOUND.lock().unwrap_or_else(PoisonError::into_inner) = Some(question);
    Ok(None)
}

/// Notes the last XA PREPARE of each name: names are used again.
async fn search_file(session: &mut Session, file: &str, wanted: &mut BTreeMap<String, Option<Gtid>>) -> Result<(), Error> {
    let (mut from, mut current) = (FIRST_EVENT, None);
    loop {
        let events = page(session, file, from).await?;
        let is_last = (events.len() as u64) < PAGE_EVENTS;
        for event in events {
            from = event.end;
            if event.is_gtid() {
                current = event.info.split('\'').nth(1).and_then(|text| Gtid::parse(text).ok());
            } else if let Some(place) = wanted.get_mut(&event.info) {
                place.clone_from(&current);
            }
        }
        if is_last {
            return Ok(());
        }
    }
}
