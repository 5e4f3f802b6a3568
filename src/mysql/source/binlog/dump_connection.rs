//! The connection of a binlog dump, from the login to its events. The driver's own stream is not used, because it inflates a compressed
//! transaction as a whole in memory.
//!
//! Used by `reader`, behind a `Session` of the same user: what that could not reach is not tried here. Speaks what a dump needs:
//! statements without a result, and events. `next` is cancel-safe.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mysql_common::constants::CapabilityFlags;
use mysql_common::packets::binlog_request::BinlogRequest;
use mysql_common::packets::{ComRegisterSlave, Sid};
use tokio::time::Instant;

use crate::core::job::spec::DatabaseSpec;
use crate::mysql::credentials::credentials_of;
use crate::mysql::error::{Error, REGISTER};
use crate::mysql::login::{ClientTerms, Greeted, serialized};
use crate::mysql::packet_socket::PacketSocket;
use crate::mysql::source::binlog::dump_feed::{Delivered, DumpFeed};

/// The largest packet MySQL can send.
const PACKET_BYTES_MAX: u32 = 1 << 30;
/// What is read from the socket at once.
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
        let terms = ClientTerms {
            capabilities: CapabilityFlags::CLIENT_PROTOCOL_41
                | CapabilityFlags::CLIENT_SECURE_CONNECTION
                | CapabilityFlags::CLIENT_LONG_PASSWORD
                | CapabilityFlags::CLIENT_TRANSACTIONS
                | CapabilityFlags::CLIENT_PLUGIN_AUTH,
            packet_bytes_max: PACKET_BYTES_MAX,
        };
        let credentials = credentials_of(spec)?;
        let entered = Greeted::connect(spec).await?.log_in(&credentials, terms).await?;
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

    /// Asks for everything that is not in `received`, as the replica `server_id`. What the server says to that comes with `next`.
    pub(crate) async fn dump(&mut self, server_id: u32, received: Vec<Sid<'static>>) -> Result<(), Error> {
        self.execute("SET @master_binlog_checksum='ALL'").await?;
        self.packets.command(&serialized(&ComRegisterSlave::new(server_id))).await?;
        self.ok(REGISTER).await?;
        let request = BinlogRequest::new(server_id).with_use_gtid(true).with_sids(received);
        self.packets.command(&serialized(&request.as_cmd())).await
    }

    /// The next event. Cancel-safe: a dropped call loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Delivered, Error> {
        self.next_with(|_| ()).await
    }

    /// Returns how many of the received bytes lie behind the last event.
    pub(crate) fn unread(&self) -> usize {
        self.feed.unread()
    }

    /// As `next`, and `copy` gets all bytes as they are received.
    pub(crate) async fn next_with(&mut self, mut copy: impl FnMut(&[u8])) -> Result<Delivered, Error> {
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

    /// When the last bytes came, whether they completed an event or not.
    pub(crate) fn heard_at(&self) -> Instant {
        self.heard_at
    }

    /// Ends the connection. Errors of that are ignored.
    pub(crate) async fn close(self) {
        self.packets.close().await;
    }

    async fn ok(&mut self, operation: &'static str) -> Result<(), Error> {
        match self.packets.answer(operation).await?.first() {
            Some(0) => Ok(()),
            _ => Err(self.packets.lost(&format!("an answer to {operation} that is not known"))),
        }
    }
}
