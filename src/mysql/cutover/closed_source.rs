//! Watches the old source of a switched job. The failback job must write there, so it is only `read_only`, which privileged accounts pass.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::core::cutover::state::{Cutover, SourceBreach};
use crate::core::job::spec::{JobSpec, Task};
use crate::core::placement::reach::address;
use crate::core::scope::wanted::Wanted;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::table::schema::TableName;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::meta_schema;
use crate::mysql::source::binlog::dump_feed::Delivered;
use crate::mysql::source::binlog::event::{self, Query, Verb, kind};
use crate::mysql::source::binlog::extent;
use crate::mysql::source::binlog::reader::{ReaderOptions, open_dump};
use crate::mysql::source::binlog::table_map::table_of;
use crate::mysql::source::replica_set::ReplicaSet;
use crate::mysql::source::session;

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The dump has a heartbeat each second.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Returns when a server of the source accepts the writes of applications again, as after a restart or a failover.
pub(crate) async fn reopened(spec: &JobSpec, cutover: &Cutover) -> SourceBreach {
    loop {
        sleep(CHECK_EVERY).await;
        if let Ok(Some(server)) = writable_server(spec, cutover).await {
            let text = format!("The old source {server} accepts the writes of applications again.");
            return SourceBreach { is_write: false, text };
        }
    }
}

async fn writable_server(spec: &JobSpec, cutover: &Cutover) -> Result<Option<String>, Error> {
    credentials::permit(spec, Task::Source)?;
    let server = ReplicaSet::of(&spec.source).choose().await?;
    let mut session = session::connect(&server).await?;
    let sql = "SELECT @@GLOBAL.read_only, @@GLOBAL.offline_mode OR @@GLOBAL.super_read_only";
    let (is_read_only, stops_definers) = session.first::<(bool, bool)>(sql).await?.unwrap_or_default();
    session.close().await;
    Ok((!is_read_only || cutover.uses_offline_mode && !stops_definers).then(|| address(&server)))
}

/// Returns the first transaction after `reader.from` that changes rows of the job's tables and that no job has written.
/// `reader.from` follows what was read.
///
/// # Errors
/// The server cannot be read. The watch can be repeated.
pub(crate) async fn foreign_write(spec: &JobSpec, cutover: &Cutover, reader: &mut ReaderOptions) -> Result<SourceBreach, Error> {
    credentials::permit(spec, Task::Source)?;
    let (server, wanted) = (spec.source.endpoint.at(&cutover.source), spec.scope().wanted());
    reader.from.union(&extent::read(&server).await?.purged);
    let (mut dump, mut open) = (open_dump(&server, reader).await?, None);
    let lost = || Error::Lost {
        address: address(&server),
        reason: "the binlog dump has ended".into(),
    };
    loop {
        let (Delivered::Event(event) | Delivered::Inner(event, _)) =
            timeout(SILENCE_MAX, dump.next()).await.map_err(|_| lost())??
        else {
            return Err(lost());
        };
        match (event.header().event_type_raw(), &mut open) {
            (kind::GTID | kind::TAGGED_GTID, _) => {
                open = event::transaction_head(&event)
                    .ok()
                    .map(|head| WatchedTransaction::new(head.gtid))
            }
            (kind::TABLE_MAP, Some(open)) => open.note_table(table_of(event.data()), spec, &wanted),
            (last @ (kind::XID | kind::XA_PREPARE | kind::QUERY), _) => {
                let ended = open.take_if(|open| last != kind::QUERY || !open.note_statement(event.data(), &wanted));
                if let Some(breach) = ended.and_then(|ended| ended.verdict(&mut reader.from)) {
                    return Ok(breach);
                }
            }
            _ => {}
        }
    }
}

struct WatchedTransaction {
    gtid: Gtid,
    is_in_body: bool,
    /// The first table or schema of the job that it has written.
    written: Option<String>,
    has_mark: bool,
}

impl WatchedTransaction {
    fn new(gtid: Gtid) -> Self {
        Self {
            gtid,
            is_in_body: false,
            written: None,
            has_mark: false,
        }
    }

    fn note_table(&mut self, table: Option<TableName>, spec: &JobSpec, wanted: &Wanted) {
        match table {
            Some(table) if table.schema == spec.sink.meta_schema() => self.has_mark |= meta_schema::is_own_table(&table.table),
            Some(table) if self.written.is_none() && wanted.choice(&table).is_some() => self.written = Some(table.to_string()),
            _ => {}
        }
    }

    /// Returns whether the transaction continues after this statement.
    fn note_statement(&mut self, body: &[u8], wanted: &Wanted) -> bool {
        let Ok(query) = Query::read(body) else { return false };
        match Verb::of(query.text) {
            Verb::Commit | Verb::Rollback => return false,
            Verb::Begin | Verb::Xa => self.is_in_body = true,
            Verb::Other if self.is_in_body && wanted.has_schema(&query.schema) => self.written = Some(query.schema.into_owned()),
            _ => {}
        }
        self.is_in_body
    }

    fn verdict(self, read: &mut GtidSet) -> Option<SourceBreach> {
        read.add(&self.gtid);
        let written = self.written.filter(|_| !self.has_mark)?;
        let text = format!(
            "Transaction {} changed {written} on the old source after the switch, and the new primary lacks it.",
            self.gtid
        );
        Some(SourceBreach { is_write: true, text })
    }
}
