//! The congestion control of one connection, whose algorithm can be changed while the connection lives.
//!
//! quinn creates the controller before the other end is known. A stream's user chooses the algorithm later
//! (`actors::tasks::link_rates`), through the stream's `send_window`.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use peer_replication::link::Congestion;
use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

use crate::transport::adaptive_window::AdaptiveWindow;
use crate::transport::rate_cap::RateCap;

/// Factory for congestion controllers that start with this algorithm.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkControls(pub Congestion);

impl ControllerFactory for LinkControls {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(LinkControl {
            algorithm: Arc::new(Mutex::new(self.0)),
            write_lock: Arc::default(),
            adaptive: AdaptiveWindow::new(now, mtu),
            cubic: Cubic::new(Arc::new(CubicConfig::default()), now, mtu),
            capped: RateCap::new(now),
        })
    }
}

/// A congestion controller that forwards events only to the currently chosen algorithm.
#[derive(Clone, Debug)]
pub(super) struct LinkControl {
    /// The chosen algorithm. It is shared between clones, because quinn gives access only to a clone of a connection's
    /// controller.
    algorithm: Arc<Mutex<Congestion>>,
    /// The lock of `send_window`. It is kept here because quinn stores no other value for a connection.
    write_lock: Arc<Mutex<()>>,
    adaptive: AdaptiveWindow,
    cubic: Cubic,
    capped: RateCap,
}

impl LinkControl {
    /// Returns a clone of a connection's controller. Calling `choose` on the clone also affects the connection.
    pub(crate) fn of(connection: &Connection) -> Box<Self> {
        let state = connection.congestion_state().into_any();
        state.downcast().expect("`quic` gives every connection this control")
    }

    pub(crate) fn choose(&self, algorithm: Congestion) {
        *self.algorithm.lock() = algorithm;
    }

    pub(crate) fn write_lock(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.write_lock)
    }

    fn algorithm(&self) -> Congestion {
        *self.algorithm.lock()
    }
}

impl Controller for LinkControl {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_app_limited: bool, rtt: &RttEstimator) {
        match self.algorithm() {
            Congestion::Adaptive => self.adaptive.on_ack(now, sent, bytes, is_app_limited, rtt),
            Congestion::Cubic => self.cubic.on_ack(now, sent, bytes, is_app_limited, rtt),
            Congestion::Capped(_) => self.capped.on_ack(now, bytes, rtt),
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        match self.algorithm() {
            Congestion::Adaptive => self.adaptive.on_congestion_event(now, sent, is_persistent, lost_bytes),
            Congestion::Cubic => self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes),
            Congestion::Capped(_) => self.capped.on_loss(now, is_persistent, lost_bytes),
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.adaptive.on_mtu_update(mtu);
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        match self.algorithm() {
            Congestion::Adaptive => self.adaptive.window(),
            Congestion::Cubic => self.cubic.window(),
            Congestion::Capped(rate) => self.capped.window(rate),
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

    fn new_controller(algorithm: Congestion) -> Box<dyn Controller> {
        Arc::new(LinkControls(algorithm)).build(Instant::now(), MTU)
    }

    /// Clones and downcasts a controller, as `LinkControl::of` does with the state that quinn returns.
    fn downcast_control(control: &dyn Controller) -> Box<LinkControl> {
        control.clone_box().into_any().downcast().expect("is ours")
    }

    fn report_loss(control: &mut dyn Controller) {
        let now = Instant::now();
        control.on_congestion_event(now, now, false, u64::from(MTU));
    }

    #[test]
    fn algorithm_changes_on_live_connection() {
        let mut control = new_controller(Congestion::Cubic);
        let cubic = control.window();
        report_loss(&mut *control);
        let cut = control.window();
        assert!(cut < cubic, "Cubic gives way at one loss: {cut} after {cubic}");

        downcast_control(&*control).choose(Congestion::Capped(10_000_000));
        let capped = control.window();
        report_loss(&mut *control);
        assert!(capped > cubic, "{capped} after {cubic}");
        assert_eq!(control.window(), capped, "a rate does not give way at one loss");

        downcast_control(&*control).choose(Congestion::Cubic);
        assert_eq!(control.window(), cut, "Cubic goes on where it was");
    }

    #[test]
    fn algorithm_is_per_connection() {
        let one = new_controller(Congestion::Cubic);
        let other = new_controller(Congestion::Cubic);
        let before = other.window();
        downcast_control(&*one).choose(Congestion::Capped(10_000_000));
        assert_eq!(other.window(), before);
        assert!(one.window() > before);
        assert_eq!(new_controller(Congestion::Capped(10_000_000)).window(), one.window());
    }
}
