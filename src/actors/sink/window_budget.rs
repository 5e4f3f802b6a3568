//! A memory budget, shared by all jobs on a peer, from which their flow control windows grow.
//!
//! It is created once per peer from `limits.memory`. `actors::sink::receiver` draws on it when the initial window is too small to
//! keep its link busy, and returns its share when the stream ends.

use std::sync::Arc;

use parking_lot::Mutex;

/// The remaining bytes of the budget, shared by all clones.
#[derive(Clone, Debug)]
pub struct WindowBudget {
    left: Arc<Mutex<u64>>,
}

/// One stream's share of the budget, which is returned on drop.
#[derive(Debug)]
pub struct WindowShare {
    budget: WindowBudget,
    bytes: u64,
}

impl WindowBudget {
    pub fn new(bytes: u64) -> Self {
        let left = Arc::new(Mutex::new(bytes));
        Self { left }
    }

    /// Creates an empty share for one stream.
    pub fn share(&self) -> WindowShare {
        WindowShare {
            budget: self.clone(),
            bytes: 0,
        }
    }
}

impl WindowShare {
    /// Takes up to `bytes` from the budget, and returns the number of bytes taken.
    pub fn take(&mut self, bytes: u64) -> u64 {
        let mut left = self.budget.left.lock();
        let taken = bytes.min(*left);
        *left -= taken;
        self.bytes += taken;
        taken
    }
}

impl Drop for WindowShare {
    fn drop(&mut self) {
        *self.budget.left.lock() += self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_share_budget_and_release_on_drop() {
        let budget = WindowBudget::new(10);
        let mut first = budget.share();
        let mut second = budget.share();
        assert_eq!((first.take(6), second.take(6), first.take(6)), (6, 4, 0));
        drop(first);
        assert_eq!(second.take(9), 6);
        drop(second);
        assert_eq!(budget.share().take(99), 10);
    }
}
