//! Adjusts a connection's send buffer to its congestion window.
//!
//! The sending half of every stream consults it before each write. All streams of a connection compute the same values.

use std::sync::Arc;

use parking_lot::Mutex;
use peer_replication::link::{Congestion, send_window};
use quinn::Connection;
use quinn::congestion::Controller;

use crate::transport::link_control::LinkControl;

/// Minimum send window in bytes, enough for two batches while the congestion window is still small.
const SEND_WINDOW_MIN: u64 = 512 * 1024;
/// The window is updated only if the change is at least the current size divided by this number, because each update locks the
/// connection.
const CHANGE_MIN_PART: u64 = 8;

/// Bytes by which gossip and requests may exceed the maximum send window. It holds several gossip packets.
const RESERVE_BYTES: u64 = 256 * 1024;

/// A connection's send window, with the size that was last set.
#[derive(Debug)]
pub(super) struct SendWindow {
    connection: Connection,
    /// Shared by all streams of the connection, so that no other stream writes into the reserve.
    write_lock: Arc<Mutex<()>>,
    bytes: u64,
    bytes_max: u64,
    /// The congestion control algorithm configured for this stream's link; `None` if the connection keeps its initial algorithm.
    congestion: Option<Congestion>,
}

impl SendWindow {
    pub(crate) fn new(connection: Connection, bytes_max: u64) -> Self {
        Self {
            write_lock: LinkControl::of(&connection).write_lock(),
            connection,
            bytes: 0,
            bytes_max,
            congestion: None,
        }
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    pub(crate) fn set_congestion(&mut self, congestion: Congestion) {
        self.congestion = Some(congestion);
        self.adjust();
    }

    /// Adjusts the send window to the current congestion window.
    /// Adjusts the window, and calls `write`, which must not block. An urgent write gets a window that rows cannot have filled.
    /// QUIC's priorities order only the data that is already buffered, so it could otherwise lose the race for space indefinitely.
    pub(crate) fn write<T>(&mut self, is_urgent: bool, write: impl FnOnce() -> T) -> T {
        let lock = Arc::clone(&self.write_lock);
        let _writing = lock.lock();
        self.adjust();
        if !is_urgent {
            return write();
        }
        self.connection.set_send_window(self.bytes_max + RESERVE_BYTES);
        let written = write();
        self.connection.set_send_window(self.bytes);
        written
    }

    fn adjust(&mut self) {
        let control = LinkControl::of(&self.connection);
        // Set every time, because quinn creates a new controller when the other side's address changes.
        if let Some(congestion) = self.congestion {
            control.choose(congestion);
        }
        let wanted = send_window(control.window(), (SEND_WINDOW_MIN, self.bytes_max));
        if wanted.abs_diff(self.bytes) > self.bytes / CHANGE_MIN_PART {
            self.connection.set_send_window(wanted);
            self.bytes = wanted;
        }
    }
}
