//! A rate limit that can be shared and can be changed at run time. It limits either a single job or several senders, such as all
//! jobs that send to one datacenter.
//!
//! It wraps `peer_replication::link::TokenBucket` in a lock and does the waiting. Bytes are charged when they are sent, which
//! may overdraw the bucket. A sender waits until that debt is paid off, and only then decides what to send. Data that accumulates
//! during the wait is therefore sent in one frame. Senders get their turns in call order, and a new rate applies to waiting
//! senders immediately.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use peer_replication::link::TokenBucket;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::Instant;

/// A shared rate limit; clones share the budget.
#[derive(Clone, Debug)]
pub struct RateLimit {
    bucket: Arc<Mutex<TokenBucket>>,
    rate: Arc<watch::Sender<u64>>,
    line: Arc<tokio::sync::Mutex<()>>,
    started_at: Instant,
}

/// Permission to send one frame. The next sender's turn comes once the permit is dropped and the charged bytes are paid off.
#[derive(Debug)]
pub struct SendPermit {
    _first_in_line: Option<OwnedMutexGuard<()>>,
}

impl RateLimit {
    /// A limit of `rate` bytes per second; 0: unlimited.
    pub fn new(rate: u64) -> Self {
        Self {
            bucket: Arc::new(Mutex::new(TokenBucket::from_rate(rate))),
            rate: Arc::new(watch::Sender::new(rate)),
            line: Arc::default(),
            started_at: Instant::now(),
        }
    }

    /// Bytes per second; 0: unlimited.
    pub fn rate(&self) -> u64 {
        *self.rate.borrow()
    }

    /// Changes the rate now, for waiting senders too.
    pub fn set_rate(&self, rate: u64) {
        let now = self.now();
        self.bucket.lock().set_rate(rate, now);
        self.rate.send_if_modified(|known| std::mem::replace(known, rate) != rate);
    }

    /// Waits until all earlier charges are paid off. Cancel-safe, but the caller loses its place in the queue.
    pub async fn acquire(&self) -> SendPermit {
        if self.rate() == 0 {
            return SendPermit { _first_in_line: None };
        }
        let first = Arc::clone(&self.line).lock_owned().await;
        let mut rate = self.rate.subscribe();
        loop {
            let wait = self.bucket.lock().wait(self.now());
            if wait.is_zero() {
                return SendPermit {
                    _first_in_line: Some(first),
                };
            }
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                // `changed` cannot fail, because `self` owns the sender.
                _ = rate.changed() => {}
            }
        }
    }

    /// Charges bytes that are being sent now, whether or not the caller holds a permit.
    pub fn charge(&self, bytes: u64) {
        let now = self.now();
        let _paid_by_the_next_turn = self.bucket.lock().take(bytes, now);
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn send(limit: &RateLimit, frames: u64, bytes: u64) {
        for _ in 0..frames {
            let turn = limit.acquire().await;
            limit.charge(bytes);
            drop(turn);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn two_senders_share_one_rate() {
        let limit = RateLimit::new(10_000);
        let started = Instant::now();
        tokio::join!(send(&limit, 10, 1000), send(&limit, 10, 1000));
        limit.acquire().await;
        let took = started.elapsed().as_millis();
        assert!((1900..=2100).contains(&took), "20 kB at 10 kB/s took {took} ms");
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_sender_notices_a_new_rate() {
        let limit = RateLimit::new(1000);
        let started = Instant::now();
        limit.charge(100_000);
        let other = limit.clone();
        let waiting = tokio::spawn(async move { drop(other.acquire().await) });
        tokio::time::sleep(Duration::from_secs(1)).await;
        limit.set_rate(1_000_000);
        waiting.await.expect("joined");
        assert!(started.elapsed() < Duration::from_secs(2), "took {:?}", started.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn unlimited_never_waits() {
        let limit = RateLimit::new(0);
        let started = Instant::now();
        limit.charge(u64::MAX);
        limit.acquire().await;
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
