//! The congestion control of one connection: Cubic, or the rate of its link, and it may be told another while it lives.
//!
//! quinn makes one for every connection, as `quic` says, before anybody knows who is at the other end; once a stream's user does, it
//! tells the stream, whose `send_window` tells this. Not here: how a rate is kept (`rate_cap`), which one (`actors::tasks::link_rates`).

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

use crate::transport::rate_cap::RateCap;

#[derive(Clone, Copy, Debug)]
pub(super) struct LinkControls {
    /// The rate that connections begin with; 0: Cubic.
    pub rate: u64,
}

impl ControllerFactory for LinkControls {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(LinkControl {
            rate: Arc::new(AtomicU64::new(self.rate)),
            cubic: Cubic::new(Arc::new(CubicConfig::default()), now, mtu),
            capped: RateCap::new(now),
        })
    }
}

/// The state of one connection. Only what is in force is fed: the other one begins, or goes on, as on a new connection.
#[derive(Clone, Debug)]
pub(super) struct LinkControl {
    /// Bytes per second to keep in flight; 0: Cubic decides. Clones share it, and quinn hands out only clones. A number of its own,
    /// so its order with other memory does not matter.
    rate: Arc<AtomicU64>,
    cubic: Cubic,
    capped: RateCap,
}

impl LinkControl {
    /// A copy of a connection's state as it is now; the rate is the connection's own.
    pub(crate) fn of(connection: &Connection) -> Box<Self> {
        let state = connection.congestion_state().into_any();
        state.downcast().expect("`quic` gives every connection this control")
    }

    /// Keeps this rate from now on; 0: Cubic decides.
    pub(crate) fn keep(&self, rate: u64) {
        self.rate.store(rate, Ordering::Relaxed);
    }

    fn rate(&self) -> u64 {
        self.rate.load(Ordering::Relaxed)
    }
}

impl Controller for LinkControl {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_app_limited: bool, rtt: &RttEstimator) {
        match self.rate() {
            0 => self.cubic.on_ack(now, sent, bytes, is_app_limited, rtt),
            _ => self.capped.on_ack(now, bytes, rtt),
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        match self.rate() {
            0 => self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes),
            _ => self.capped.on_loss(now, is_persistent, lost_bytes),
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        match self.rate() {
            0 => self.cubic.window(),
            rate => self.capped.window(rate),
        }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MTU: u16 = 1200;

    fn begins_with(rate: u64) -> Box<dyn Controller> {
        Arc::new(LinkControls { rate }).build(Instant::now(), MTU)
    }

    /// What `LinkControl::of` does with the state that quinn hands out.
    fn handed_out(control: &dyn Controller) -> Box<LinkControl> {
        control.clone_box().into_any().downcast().expect("is ours")
    }

    fn lose(control: &mut dyn Controller) {
        let now = Instant::now();
        control.on_congestion_event(now, now, false, u64::from(MTU));
    }

    #[test]
    fn a_live_connection_is_switched_through_what_quinn_hands_out() {
        let mut control = begins_with(0);
        let cubic = control.window();
        lose(&mut *control);
        let cut = control.window();
        assert!(cut < cubic, "Cubic gives way at one loss: {cut} after {cubic}");

        handed_out(&*control).keep(10_000_000);
        let capped = control.window();
        lose(&mut *control);
        assert!(capped > cubic, "{capped} after {cubic}");
        assert_eq!(control.window(), capped, "a rate does not give way at one loss");

        handed_out(&*control).keep(0);
        assert_eq!(control.window(), cut, "Cubic goes on where it was");
    }

    #[test]
    fn connections_are_switched_one_by_one() {
        let (one, other) = (begins_with(0), begins_with(0));
        let before = other.window();
        handed_out(&*one).keep(10_000_000);
        assert_eq!(other.window(), before);
        assert!(one.window() > before);
        assert_eq!(begins_with(10_000_000).window(), one.window());
    }
}
