//! The default congestion control: it reacts to queueing delay and to heavy loss, and ignores random loss
//! (docs/algorithms/congestion.md).
//!
//! Used by `link_control`. The window changes once per epoch, which lasts two round trips. While other traffic keeps the queue
//! full, the window is at least as large as Cubic's would be.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

const PACKET_BYTES: f64 = 1_400.0;
const WINDOW_MIN: f64 = 4.0 * PACKET_BYTES;
const WINDOW_INITIAL: f64 = 24.0 * PACKET_BYTES;
/// The queueing delay to maintain is this fraction of the base round trip, within `QUEUE_BOUNDS`.
const QUEUE_FRACTION: f64 = 0.1;
/// Bounds of the target queueing delay, in seconds. Timers and schedulers alone cause delays below the lower bound.
const QUEUE_BOUNDS: (f64, f64) = (0.004, 0.025);
/// Relative growth of the window in the first epoch without queueing delay. It doubles with each further such epoch, up to
/// `GROWTH_MAX`.
const GROWTH_FIRST: f64 = 0.125;
const GROWTH_MAX: f64 = 1.0;
const GROWTH_AFTER_LOSS: f64 = 0.03;
/// Loss rate above which the link counts as congested.
const LOSS_MAX: f64 = 0.05;
/// Minimum bytes in a sample before the loss rate is evaluated.
const LOSS_SAMPLE_BYTES: u64 = 150_000;
/// The factor of a multiplicative decrease, as in Cubic.
const DECREASE: f64 = 0.7;
const PROBE_INTERVAL: Duration = Duration::from_millis(2_500);
/// Minimum round trips between two probes.
const PROBE_ROUND_TRIPS: u32 = 24;
/// The fraction of the bandwidth-delay product that is in flight during a probe.
const PROBE_GAIN: f64 = 0.9;
/// The base round trip is the minimum over this many probe intervals. Older samples expire, so that a change to a longer route is
/// noticed.
const BASE_INTERVALS: usize = 4;

#[derive(Clone, Debug)]
pub(super) struct AdaptiveWindow {
    /// Bytes in flight that maintain the target delay.
    window: f64,
    growth: f64,
    floor: WindowFloor,
    /// The temporarily reduced window during a probe, which is an epoch that tests whether the queue drains. `None` outside a
    /// probe.
    probe: Option<f64>,
    probed_at: Instant,
    /// Minimum round trip of each recent probe interval, the current one first.
    minimums: VecDeque<Duration>,
    epoch: Epoch,
    loss: LossSample,
    mtu: u16,
}

/// The lower bound of the window. Without it, flows that back off only on loss would starve this flow.
#[derive(Clone, Debug)]
enum WindowFloor {
    /// The last probe drained the queue.
    Fixed(f64),
    /// Other traffic keeps the queue full, so Cubic sets the bound.
    Competing(Box<Cubic>),
}

#[derive(Clone, Debug)]
struct Epoch {
    began: Instant,
    acked: u64,
    /// Minimum round trip of the packets that were sent after the window had taken effect.
    round_trip: Duration,
}

#[derive(Clone, Debug)]
struct LossSample {
    /// Start of the sample. Losses of earlier packets have already caused a decrease.
    since: Instant,
    acked: u64,
    lost: u64,
}

impl Epoch {
    fn new(began: Instant) -> Self {
        Self {
            began,
            acked: 0,
            round_trip: Duration::MAX,
        }
    }
}

impl AdaptiveWindow {
    pub(super) fn new(now: Instant, mtu: u16) -> Self {
        Self {
            window: WINDOW_INITIAL,
            growth: GROWTH_MAX,
            floor: WindowFloor::Fixed(0.0),
            probe: None,
            probed_at: now,
            minimums: [Duration::MAX].into(),
            epoch: Epoch::new(now),
            loss: LossSample {
                since: now,
                acked: 0,
                lost: 0,
            },
            mtu,
        }
    }

    /// Returns the bytes that may be in flight.
    pub(super) fn window(&self) -> u64 {
        self.probe.unwrap_or_else(|| self.steady_window()).max(WINDOW_MIN) as u64
    }

    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, is_app_limited: bool, rtt: &RttEstimator) {
        if let WindowFloor::Competing(cubic) = &mut self.floor {
            cubic.on_ack(now, sent, bytes, is_app_limited, rtt);
        }
        let round_trip = now.saturating_duration_since(sent);
        self.minimums[0] = self.minimums[0].min(round_trip);
        self.epoch.acked += bytes;
        if sent >= self.loss.since {
            self.loss.acked += bytes;
        }
        let sent_after = sent.saturating_duration_since(self.epoch.began);
        if sent_after >= rtt.get() / 2 {
            self.epoch.round_trip = self.epoch.round_trip.min(round_trip);
        }
        if sent_after >= rtt.get() {
            self.end_epoch(now, rtt.get());
        }
    }

    /// `lost_bytes` is 0 for an explicit congestion notification.
    pub(super) fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        if let WindowFloor::Competing(cubic) = &mut self.floor {
            cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
        if is_persistent {
            *self = Self::new(now, self.mtu);
            self.window = WINDOW_MIN;
        } else if sent >= self.loss.since {
            self.loss.lost += lost_bytes;
            if lost_bytes == 0 || self.loss.lost as f64 > LOSS_MAX * self.loss_sample_bytes() {
                self.decrease(now);
            }
        }
    }

    pub(super) fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
    }

    fn steady_window(&self) -> f64 {
        self.window.max(match &self.floor {
            WindowFloor::Fixed(bytes) => *bytes,
            WindowFloor::Competing(cubic) => cubic.window() as f64,
        })
    }

    fn loss_sample_bytes(&self) -> f64 {
        (self.loss.acked + self.loss.lost).max(LOSS_SAMPLE_BYTES).max(self.window()) as f64
    }

    fn decrease(&mut self, now: Instant) {
        self.window = WINDOW_MIN.max(self.window * DECREASE);
        self.limit_floor(self.window);
        self.growth = GROWTH_AFTER_LOSS;
        self.epoch = Epoch::new(now);
        (self.loss.since, self.loss.acked, self.loss.lost) = (now, 0, 0);
    }

    fn limit_floor(&mut self, bytes_max: f64) {
        if let WindowFloor::Fixed(bytes) = &mut self.floor {
            *bytes = bytes.min(bytes_max);
        }
    }

    fn end_epoch(&mut self, now: Instant, smoothed: Duration) {
        let epoch = std::mem::replace(&mut self.epoch, Epoch::new(now));
        if self.loss.acked >= LOSS_SAMPLE_BYTES {
            (self.loss.acked, self.loss.lost) = (0, 0);
        }
        let base = self.minimums.iter().min().unwrap_or(&epoch.round_trip).as_secs_f64();
        let round_trip = epoch.round_trip.as_secs_f64();
        let window = self.steady_window();
        // The second term allows each flow a few extra packets in the queue. That favours flows with small windows, so that
        // competing flows converge to equal shares.
        let target = (base * QUEUE_FRACTION).clamp(QUEUE_BOUNDS.0, QUEUE_BOUNDS.1) + round_trip * WINDOW_MIN / window;
        let is_drained = round_trip < base + target / 4.0;
        let correction = (base + target) / round_trip.max(f64::EPSILON);
        let in_flight = epoch.acked as f64 * smoothed.div_duration_f64(now - epoch.began);
        // If the application does not fill the window, the measured delay says nothing about the window's size.
        let is_used = in_flight >= self.window() as f64 / 2.0;
        if let Some(probed) = self.probe.take() {
            self.end_probe(now, is_drained, probed / PROBE_GAIN);
        } else if is_used && is_drained {
            self.window = window * (1.0 + self.growth);
            self.growth = GROWTH_MAX.min(self.growth * 2.0);
        } else if is_used {
            self.window = WINDOW_MIN.max(self.window * correction.clamp(0.5, 1.0 + GROWTH_FIRST));
            self.growth = GROWTH_FIRST;
        } else if round_trip > base + target && in_flight > WINDOW_INITIAL {
            // There is still a queue, although the window is not full. Shrink the window to the bytes in flight, so that it
            // starts to limit the sender.
            self.window = self.window.min(in_flight);
            self.limit_floor(in_flight);
        }
        if now - self.probed_at >= PROBE_INTERVAL.max(smoothed * PROBE_ROUND_TRIPS) {
            self.probed_at = now;
            self.minimums.push_front(epoch.round_trip);
            self.minimums.truncate(BASE_INTERVALS);
            self.probe = is_used.then(|| window * PROBE_GAIN * base / round_trip.max(f64::EPSILON));
        }
    }

    /// Ends a probe. `product` is this flow's rate before the probe, multiplied by the base round trip.
    fn end_probe(&mut self, now: Instant, is_drained: bool, product: f64) {
        if is_drained {
            self.window = self.window.max(product);
            self.floor = WindowFloor::Fixed(self.window * DECREASE);
        } else if matches!(self.floor, WindowFloor::Fixed(_)) {
            let mut config = CubicConfig::default();
            config.initial_window((self.steady_window() / DECREASE) as u64);
            let mut cubic = Cubic::new(Arc::new(config), now, self.mtu);
            // Report a congestion event, so that Cubic leaves slow start at the current window.
            cubic.on_congestion_event(now, now, false, 0);
            self.floor = WindowFloor::Competing(Box::new(cubic));
        }
    }
}
