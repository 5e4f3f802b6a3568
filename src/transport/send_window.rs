//! Keeps what one connection buffers for sending in step with its congestion window, and that in step with the rate of its link.
//!
//! Part of every stream's sending half, which asks before each write. Several streams of a connection come to the same numbers.

use quinn::Connection;
use quinn::congestion::Controller;

use crate::core::link::window::send_window;
use crate::transport::link_control::LinkControl;

/// Bytes buffered at least, before the congestion window has opened: two batches.
const SEND_WINDOW_MIN: u64 = 512 * 1024;
/// A change below this part is not worth the connection's lock.
const CHANGE_MIN_PART: u64 = 8;

/// What was last set.
#[derive(Debug)]
pub(super) struct SendWindow {
    connection: Connection,
    bytes: u64,
    bytes_max: u64,
    /// What [`LinkControl`] is to keep; None: nobody told this stream.
    kept_rate: Option<u64>,
}

impl SendWindow {
    pub(crate) fn new(connection: Connection, bytes_max: u64) -> Self {
        Self {
            connection,
            bytes: 0,
            bytes_max,
            kept_rate: None,
        }
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Makes the connection keep this rate; 0: Cubic decides.
    pub(crate) fn keep_rate(&mut self, rate: u64) {
        self.kept_rate = Some(rate);
        self.follow();
    }

    /// Takes the congestion window of now.
    pub(crate) fn follow(&mut self) {
        let control = LinkControl::of(&self.connection);
        // Told each time: when the other side's address changes, quinn makes a new control.
        if let Some(rate) = self.kept_rate {
            control.keep(rate);
        }
        let wanted = send_window(control.window(), (SEND_WINDOW_MIN, self.bytes_max));
        if wanted.abs_diff(self.bytes) > self.bytes / CHANGE_MIN_PART {
            self.connection.set_send_window(wanted);
            self.bytes = wanted;
        }
    }
}
