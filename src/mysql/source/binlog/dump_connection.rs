//! The connection of a binlog dump, from the login to its events. The driver's own stream is not used, because it inflates a compressed
//! transaction as a whole in memory.
//!
//! `reader` opens it after a `Session` of the same user has connected successfully. It implements only what a dump needs:
//! statements without a result set, and events. `next` is cancel-safe.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mysql_common::constants::CapabilityFlags;
use mysql_common::packets::binlog_request::BinlogRequest;
use mysql_common::packets::{BinlogDumpFlags, ComRegisterSlave, GnoInterval, Sid, Tag};
use tokio::time::Instant;

use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::position::{DumpStart, FIRST_EVENT};
use crate::core::stream::transaction_set::{SourceId, TransactionSet};
use crate::mysql::credentials::credentials_of;
use crate::mysql::error::{Error, REGISTER};
use crate::mysql::flavor::Flavor;
use crate::mysql::login::{ClientOptions, PendingLogin, serialized};
use crate::mysql::packet_socket::PacketSocket;
use crate::mysql::source::binlog::dump_feed::{DumpFeed, FeedItem};

/// The largest packet MySQL can send.
const PACKET_BYTES_MAX: u32 = 1 << 30;
/// Number of bytes read from the socket at once.
const READ_BYTES: usize = 64 << 10;
const QUERY: u8 = 3;

pub(crate) struct DumpConnection {
    packets: PacketSocket,
    feed: DumpFeed,
    heard_at: Instant,
}

impl std::fmt::Debug for DumpConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DumpConnection")
            .field("address", &self.packets.address())
            .finish_non_exhaustive()
    }
}

impl DumpConnection {
    pub(crate) async fn connect(spec: &DatabaseSpec) -> Result<Self, Error> {
        let terms = ClientOptions {
            capabilities: CapabilityFlags::CLIENT_PROTOCOL_41
                | CapabilityFlags::CLIENT_SECURE_CONNECTION
                | CapabilityFlags::CLIENT_LONG_PASSWORD
                | CapabilityFlags::CLIENT_TRANSACTIONS
                | CapabilityFlags::CLIENT_PLUGIN_AUTH,
            packet_bytes_max: PACKET_BYTES_MAX,
        };
        let credentials = credentials_of(spec)?;
        let entered = PendingLogin::connect(spec).await?.log_in(&credentials, terms).await?;
        Ok(Self {
            packets: entered.packets,
            feed: DumpFeed::new(),
            heard_at: Instant::now(),
        })
    }

    pub(crate) async fn execute(&mut self, sql: &str) -> Result<(), Error> {
        self.packets.command(&[&[QUERY], sql.as_bytes()].concat()).await?;
        self.ok("a statement").await
    }

    /// Requests the binary log from `start` on, as the replica `server_id`. The server's response arrives through `next`.
    pub(crate) async fn dump(&mut self, flavor: Flavor, server_id: u32, start: &DumpStart) -> Result<(), Error> {
        self.execute(flavor.dump_preamble()).await?;
        let request = BinlogRequest::new(server_id);
        let request = match start {
            DumpStart::Gtids(received) => request.with_use_gtid(true).with_sids(sids(received)),
            DumpStart::File(place) => request.with_filename(place.file.as_bytes()).with_pos(place.offset),
            DumpStart::Domains(domains) => {
                let state = domains
                    .iter()
                    .map(|(domain, (server_id, number))| format!("{domain}-{server_id}-{number}"));
                self.execute(&format!(
                    "SET @slave_connect_state = '{}'",
                    state.collect::<Vec<_>>().join(",")
                ))
                .await?;
                // MariaDB gives this flag bit a different meaning: it requests the original statement of each row event
                // (`Annotate_rows`).
                request
                    .with_pos(FIRST_EVENT)
                    .with_flags(BinlogDumpFlags::BINLOG_THROUGH_POSITION)
            }
        };
        self.packets.command(&serialized(&ComRegisterSlave::new(server_id))).await?;
        self.ok(REGISTER).await?;
        self.packets.command(&serialized(&request.as_cmd())).await
    }

    /// The next event. Cancel-safe: a dropped call loses nothing.
    pub(crate) async fn next(&mut self) -> Result<FeedItem, Error> {
        self.next_with(|_| ()).await
    }

    /// Returns the number of bytes received after the last event.
    pub(crate) fn unread(&self) -> usize {
        self.feed.unread()
    }

    /// Like `next`, but also passes all received bytes to `copy`.
    pub(crate) async fn next_with(&mut self, mut copy: impl FnMut(&[u8])) -> Result<FeedItem, Error> {
        loop {
            // The driver's parser panics on some damaged events; that must not end the task.
            let step = catch_unwind(AssertUnwindSafe(|| self.feed.step()));
            let step = step.map_err(|_panic| self.packets.lost("the driver could not read an event"))?;
            if let Some(delivered) = step.map_err(|error| self.packets.explain("the binlog dump", error))? {
                return Ok(delivered);
            }
            let buffer = self.feed.buffer();
            let known = buffer.len();
            buffer.reserve(READ_BYTES);
            if self.packets.read_into(buffer).await? == 0 {
                return Err(self.packets.lost("the server closed the connection"));
            }
            copy(&buffer[known..]);
            self.heard_at = Instant::now();
        }
    }

    /// When bytes were last received, whether or not they completed an event.
    pub(crate) fn last_received_at(&self) -> Instant {
        self.heard_at
    }

    /// Closes the connection, ignoring errors.
    pub(crate) async fn close(self) {
        self.packets.close().await;
    }

    async fn ok(&mut self, operation: &'static str) -> Result<(), Error> {
        match self.packets.read_response(operation).await?.first() {
            Some(0) => Ok(()),
            _ => Err(self.packets.lost(&format!("an unexpected response to {operation}"))),
        }
    }
}

/// Converts the set to the driver's form, in which the end of an interval is exclusive.
fn sids(set: &TransactionSet) -> Vec<Sid<'static>> {
    let sid = |(source, intervals): (&SourceId, &[(u64, u64)])| {
        let SourceId::Server { uuid, tag } = source else { return None };
        let intervals = intervals.iter().map(|(first, last)| GnoInterval::new(*first, last + 1));
        let sid = Sid::new(*uuid).with_intervals(intervals.collect());
        Some(match Tag::new(tag.clone()) {
            Ok(valid) if !tag.is_empty() => sid.with_tag(valid),
            _ => sid,
        })
    };
    set.sources().filter_map(sid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_tags_and_intervals_for_driver() {
        let set = TransactionSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-3:mytag:5").unwrap();
        let text: Vec<_> = sids(&set).iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-3",
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:mytag:5"
            ]
        );
    }
}
