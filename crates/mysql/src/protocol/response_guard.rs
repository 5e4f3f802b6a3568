//! Blocks server responses that would make the driver abort the process or exhaust its memory.
//!
//! The driver reserves memory for as many columns as a result set announces, and keeps all their definitions before it validates
//! any of them. `driver_proxy` passes every byte from the server through this guard.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum packet length. A message that fills such a packet continues in the next packet.
const CONTINUED_BYTES: usize = 0xff_ffff;
/// First byte of an 8-byte length-encoded integer. From a real server, only two messages start with this byte: the end of a
/// result set, which is too short to hold such an integer, and a text row whose first value exceeds 16 MiB, which peer never
/// selects.
const LONG_NUMBER: u8 = 0xfe;
/// Memory that the driver uses per packet, in addition to the packet's bytes.
const PACKET_OVERHEAD_BYTES: usize = 32;

/// The number of bytes that the server may still send for the current call. Clones share the same budget.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseBudget(Arc<AtomicUsize>);

impl ResponseBudget {
    pub(crate) fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    fn spend(&self, bytes: usize) -> bool {
        self.0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(bytes))
            .is_ok()
    }
}

#[derive(Debug, Default)]
pub(crate) struct ResponseGuard {
    budget: ResponseBudget,
    header: Vec<u8>,
    payload_left: usize,
    is_continued: bool,
    /// Whether the next byte starts a message that is long enough to hold an 8-byte integer.
    is_at_start: bool,
}

impl ResponseGuard {
    pub(crate) fn new(budget: ResponseBudget) -> Self {
        Self {
            budget,
            ..Self::default()
        }
    }

    /// Inspects the next bytes from the server, and returns whether they may be passed to the driver.
    pub(crate) fn admits(&mut self, mut bytes: &[u8]) -> bool {
        let mut cost = bytes.len();
        while let Some((&first, rest)) = bytes.split_first() {
            if self.payload_left > 0 {
                if std::mem::take(&mut self.is_at_start) && first == LONG_NUMBER {
                    return false;
                }
                let skipped = self.payload_left.min(bytes.len());
                (self.payload_left, bytes) = (self.payload_left - skipped, &bytes[skipped..]);
                continue;
            }
            self.header.push(first);
            bytes = rest;
            if let [low, middle, high, _sequence] = self.header[..] {
                self.payload_left = u32::from_le_bytes([low, middle, high, 0]) as usize;
                self.is_at_start = !self.is_continued && self.payload_left > 8;
                self.is_continued = self.payload_left == CONTINUED_BYTES;
                self.header.clear();
                cost += PACKET_OVERHEAD_BYTES;
            }
        }
        self.budget.spend(cost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(bytes: &[u8], budget_bytes: usize, at_once: usize) -> bool {
        let budget = ResponseBudget::default();
        budget.set(budget_bytes);
        let mut guard = ResponseGuard::new(budget);
        bytes.chunks(at_once).all(|part| guard.admits(part))
    }

    #[test]
    fn huge_column_count_is_rejected_across_reads() {
        let end_of_rows = [7, 0, 0, 1, 0xfe, 0, 0, 2, 0, 0, 0];
        let count = [9, 0, 0, 1, 0xfe, 0, 0, 0, 0, 0, 0, 4, 0];
        for at_once in 1..30 {
            assert!(admits(&end_of_rows, 1000, at_once));
            assert!(!admits(&[&end_of_rows[..], &count].concat(), 1000, at_once));
        }
    }

    #[test]
    fn continuation_packet_may_start_with_any_byte() {
        let row = [
            &[0xff, 0xff, 0xff, 1][..],
            &vec![0; CONTINUED_BYTES],
            &[9, 0, 0, 2],
            &[0xfe; 9],
        ]
        .concat();
        assert!(admits(&row, usize::MAX, 1 << 16));
        assert!(!admits(&row, 1 << 20, 1 << 16));
    }
}
