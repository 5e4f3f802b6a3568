//! Watches the old source of a switched job. The failback job must be able to write there, so the server is only set to
//! `read_only`, and privileged accounts can still write.

use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_replication::cutover::SourceViolation;
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::scope::TableSelector;
use peer_replication::stream::{BinlogPosition, TransactionId, TransactionSet};
use peer_replication::topology::ServerProbe;
use peer_schema::sql::name::TableName;
use tokio::time::{sleep, timeout};

use crate::connector::Connector;
use crate::error::Error;
use crate::source::binlog::dump_connection::{ReaderOptions, open_dump};
use crate::source::binlog::dump_feed::FeedItem;
use crate::source::binlog::event::{Query, Verb, kind};
use crate::source::binlog::marks::{Mark, TransactionHead};
use crate::source::binlog::positions;
use crate::source::binlog::table_map::table_of;
use crate::source::session;
use crate::topology::ServerSet;
use crate::{connector::credentials, meta::meta_schema};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for the binlog dump, which sends a heartbeat every second.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Waits until a source server accepts application writes again, for example after a restart or a failover.
pub async fn reopened(connector: &Connector, spec: &JobSpec, uses_offline_mode: bool) -> SourceViolation {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Ok(Some(server)) = writable_server(connector, spec, uses_offline_mode).await {
            let text = format!("The old source {server} accepts writes from applications again.");
            return SourceViolation { is_write: false, text };
        }
    }
}

async fn writable_server(connector: &Connector, spec: &JobSpec, uses_offline_mode: bool) -> Result<Option<String>, Error> {
    credentials::permit(connector, spec, Task::Source)?;
    let mut servers = ServerSet::source(connector, &spec.source);
    // A member that restarts outside its group is writable, although it is never chosen.
    if let Some(open) = servers
        .probe_all()
        .await
        .answered
        .into_iter()
        .find(ServerProbe::accepts_writes)
    {
        return Ok(Some(open.address));
    }
    let server = servers.choose().await?;
    let mut session = session::connect(&server).await?;
    let [offline, super_read_only] = ["offline_mode", "super_read_only"].map(|name| session.flavor().global_or_off(name));
    let sql = format!("SELECT @@GLOBAL.read_only, {offline} OR {super_read_only}");
    let (is_read_only, stops_definers) = session.first::<(bool, bool)>(sql).await?.unwrap_or_default();
    session.close().await;
    Ok((!is_read_only || uses_offline_mode && !stops_definers).then(|| address(&server)))
}

/// Follows the old source's binlog from `reader.from` until it finds a transaction that changes rows of the job's tables and was
/// not written by a replication job. `reader.from` advances as transactions are read.
///
/// # Errors
/// The server cannot be read. The call can be retried.
pub fn foreign_write<'a>(
    connector: &'a Connector,
    spec: &'a JobSpec,
    old_source: &'a (String, u16),
    reader: &'a mut ReaderOptions,
) -> BoxFuture<'a, Result<SourceViolation, Error>> {
    Box::pin(async move {
        credentials::permit(connector, spec, Task::Source)?;
        let server = connector.database(&spec.database(Task::Source).at(old_source));
        let wanted = spec.scope().selector();
        let mut session = session::connect(&server).await?;
        let flavor = session.flavor();
        reader
            .from
            .union(&positions::purged(&mut session, flavor.form_of(&reader.from)).await?);
        session.close().await;
        let mut dump = open_dump(&server, flavor, reader).await?;
        let mut marks = reader.marks(flavor);
        let mut open = None;
        let lost = || Error::lost(address(&server), "the binlog dump has ended");
        loop {
            let (mark, event) = match timeout(SILENCE_MAX, dump.next()).await.map_err(|_| lost())?? {
                FeedItem::Event(event) => (marks.read(&event).map_err(|_| lost())?, event),
                FeedItem::Inner(event, _) => (Mark::None, event),
                FeedItem::End => return Err(lost()),
            };
            if let Mark::Begin(head) = mark {
                open = Some(WatchedTransaction::new(*head));
            }
            match (event.header().event_type_raw(), &mut open) {
                (kind::TABLE_MAP, Some(open)) => open.record_table(table_of(event.data()), spec, &wanted),
                (last @ (kind::XID | kind::XA_PREPARE | kind::QUERY), _) => {
                    let ended = open.take_if(|open| last != kind::QUERY || !open.record_statement(event.data(), &wanted));
                    if let Some(breach) = ended.and_then(|ended| ended.verdict(&mut reader.from, marks.position())) {
                        return Ok(breach);
                    }
                }
                _ => {}
            }
        }
    })
}

struct WatchedTransaction {
    gtid: TransactionId,
    is_in_body: bool,
    /// The name of the first replicated table or schema that the transaction wrote to.
    written: Option<String>,
    has_mark: bool,
}

impl WatchedTransaction {
    fn new(head: TransactionHead) -> Self {
        Self {
            gtid: head.gtid,
            is_in_body: head.is_in_body,
            written: None,
            has_mark: false,
        }
    }

    fn record_table(&mut self, table: Option<TableName>, spec: &JobSpec, wanted: &TableSelector) {
        match table {
            Some(table) if table.schema == spec.sink.meta_schema() => self.has_mark |= meta_schema::is_own_table(&table.table),
            Some(table) if self.written.is_none() && wanted.choice(&table).is_some() => self.written = Some(table.to_string()),
            _ => {}
        }
    }

    /// Returns whether the transaction continues after this statement.
    fn record_statement(&mut self, body: &[u8], wanted: &TableSelector) -> bool {
        let Ok(query) = Query::read(body) else { return false };
        match Verb::of(query.text) {
            Verb::Commit | Verb::Rollback => return false,
            Verb::Begin | Verb::Xa => self.is_in_body = true,
            Verb::Other if self.is_in_body && wanted.has_schema(&query.schema) => self.written = Some(query.schema.into_owned()),
            _ => {}
        }
        self.is_in_body
    }

    fn verdict(mut self, read: &mut TransactionSet, end: &BinlogPosition) -> Option<SourceViolation> {
        self.gtid.end_at(end);
        read.add(&self.gtid);
        let written = self.written.filter(|_| !self.has_mark)?;
        let text = format!(
            "Transaction {} changed {written} on the old source after the switch, and is missing on the new primary.",
            self.gtid
        );
        Some(SourceViolation { is_write: true, text })
    }
}
