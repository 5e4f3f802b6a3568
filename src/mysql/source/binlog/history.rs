//! Checks that a server has the history that a job has applied (docs/algorithms/evidence.md#history).

use std::time::Duration;

use mysql_common::binlog::events::GtidEvent;
use tokio::time::timeout;
use tracing::info;

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::job::spec::DatabaseSpec;
use crate::core::placement::reach::address;
use crate::core::stream::fingerprint::Fingerprint;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::retention::BinlogExtent;
use crate::core::wall_time::rfc3339;
use crate::mysql::error::Error;
use crate::mysql::source::binlog::dump_connection::DumpConnection;
use crate::mysql::source::binlog::dump_feed::Delivered;
use crate::mysql::source::binlog::event::{self, Query, Verb, kind};
use crate::mysql::source::binlog::reader::{ReaderOptions, explain, open_dump};

/// The server scans at most one binlog file for a transaction.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(60);

/// One server, and the identity under which its binary log is read.
pub(crate) struct LoggedHistory<'a> {
    pub database: &'a DatabaseSpec,
    pub reader: ReaderOptions,
    pub extent: BinlogExtent,
}

struct LoggedTransaction {
    /// `None` if it was replicated from a server that logs no commit times, so that each replica has a different one.
    commit_us: Option<u64>,
    is_empty: bool,
}

impl LoggedHistory<'_> {
    /// Returns the fingerprint of a job that begins after `start`. Purged transactions are not part of it.
    pub(crate) async fn fingerprint(&self, start: &GtidSet) -> Result<Fingerprint, Error> {
        let (mut fingerprint, logged) = (Fingerprint::default(), start.subtract(&self.extent.purged));
        let mut last = Vec::from_iter(logged.sources().filter_map(|(source, intervals)| {
            let (source, number) = (source.clone(), intervals.last()?.1);
            Some(Gtid { source, number })
        }));
        last.sort_by_key(|gtid| gtid.source.to_string().starts_with(&self.extent.server_uuid));
        if let Some(gtid) = last.pop() {
            fingerprint.record(&gtid, self.find(&gtid).await?.commit_us.unwrap_or(0));
        }
        Ok(fingerprint)
    }

    /// Compares the transactions of a fingerprint with those that the server has under the same GTIDs.
    ///
    /// # Errors
    /// [`ErrorCode::HistoryChanged`] if one of them differs.
    pub(crate) async fn verify(&self, fingerprint: &Fingerprint) -> Result<(), Error> {
        for (gtid, applied_us) in fingerprint.iter() {
            if self.extent.purged.contains(gtid) {
                info!(%gtid, "the source has purged this applied transaction, so only its GTID was checked");
                continue;
            }
            let found = self.find(gtid).await?;
            // An operator gives up a transaction that a failover has lost by committing its GTID empty.
            let is_given_up = found.is_empty && !gtid.source.to_string().starts_with(&self.extent.server_uuid);
            if let Some(found_us) = found.commit_us.filter(|us| *us != applied_us && !is_given_up) {
                let (applied, found) = (rfc3339(applied_us / 1000), rfc3339(found_us / 1000));
                let found =
                    format!("its transaction {gtid} was committed at {found}, but the one that the job applied at {applied}");
                return Err(changed(&address(self.database), &found));
            }
        }
        Ok(())
    }

    async fn find(&self, gtid: &Gtid) -> Result<LoggedTransaction, Error> {
        let mut wanted = GtidSet::default();
        wanted.add(gtid);
        let options = ReaderOptions {
            from: self.extent.executed.subtract(&wanted),
            ..self.reader.clone()
        };
        let mut dump = open_dump(self.database, &options).await?;
        let found = timeout(SEARCH_TIME_MAX, self.read(&mut dump, gtid)).await;
        dump.close().await;
        found.unwrap_or_else(|_| Err(self.not_found(gtid)))
    }

    async fn read(&self, dump: &mut DumpConnection, gtid: &Gtid) -> Result<LoggedTransaction, Error> {
        let mut found = None;
        loop {
            let (Delivered::Event(event) | Delivered::Inner(event, _)) = dump.next().await.map_err(explain)? else {
                return Err(self.not_found(gtid));
            };
            let event_kind = event.header().event_type_raw();
            if let Some(commit_us) = found {
                let query = Query::read(event.data()).ok().filter(|_| event_kind == kind::QUERY);
                let verb = query.map(|query| Verb::of(query.text));
                if verb != Some(Verb::Begin) {
                    let is_empty = verb == Some(Verb::Commit);
                    // Each member of a replication group gives a view change its own commit time.
                    let commit_us = Option::filter(commit_us, |_| event_kind != kind::VIEW_CHANGE);
                    return Ok(LoggedTransaction { commit_us, is_empty });
                }
            } else if matches!(event_kind, kind::GTID | kind::TAGGED_GTID)
                && event::transaction_head(&event).is_ok_and(|head| head.gtid == *gtid)
            {
                let head = event.read_event::<GtidEvent>().map_err(|_| self.not_found(gtid))?;
                found = Some(Some(head.original_commit_timestamp()).filter(|us| *us > 0));
            }
        }
    }

    fn not_found(&self, gtid: &Gtid) -> Error {
        Error::Lost {
            address: address(self.database),
            reason: format!("the binlog dump did not deliver transaction {gtid}"),
        }
    }
}

/// Returns the error for a source whose history is not the one that the job has applied. `evidence` says how that is known.
pub(crate) fn changed(address: &str, evidence: &str) -> Error {
    Error::refused(Fault::new(
        ErrorCode::HistoryChanged,
        format!("source {address}"),
        format!("the source was restored, reset or replaced: {evidence}"),
        "",
        "the target may hold rows that the source has lost, so save what you need first. Then point the job at a server with the \
         original history and run `peer restart JOB`; or copy again: run `peer purge JOB`, and submit the job with existing_table = \"truncate\" under [sink]",
    ))
}
