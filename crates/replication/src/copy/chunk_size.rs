//! How many rows the next chunk of a table has.
//!
//! `copy::table_copy` passes in the measurements of the last chunk. A chunk should be large enough that its round trips
//! are negligible, and small enough that few concurrent changes must be buffered for it. Pure: the caller passes the time.

use std::time::Duration;

/// The number of rows in the first chunk, typically a few hundred KiB (a guess). Later chunks are sized from measurements.
const ROWS_START: u64 = 1000;
/// The maximum number of rows in a chunk (a guess). Each chunk is written to the target in one transaction.
const ROWS_MAX: u64 = 50_000;
/// Target duration of a chunk's read. This is short enough that the chunk's read view does not delay InnoDB's purge on the
/// source.
const TARGET_DURATION: Duration = Duration::from_millis(200);
/// Target size of a chunk in bytes. The link's credit window must hold several chunks, or reading, sending and applying cannot
/// overlap.
pub const TARGET_BYTES: u64 = 1 << 20;

/// A chunk is divided only into parts that take at least this long to read, because each part costs several round trips.
const PART_DURATION_MIN: Duration = Duration::from_millis(10);
/// The fewest rows of a part. A chunk that is too large must not be divided, because each part may exceed its limit by one row.
const PART_ROWS_MIN: u64 = 250;

/// Returns the number of connections that read a chunk of `rows` rows, which is between 1 and `connections`. `work` is the time that
/// the parts of the table's last chunk took together.
pub fn chunk_parts(rows: u64, work: Duration, connections: usize) -> usize {
    let by_time = work.as_micros() / PART_DURATION_MIN.as_micros();
    let parts = by_time.min(u128::from(rows / PART_ROWS_MIN));
    usize::try_from(parts).unwrap_or(usize::MAX).min(connections).max(1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkSize {
    rows: u64,
}

impl Default for ChunkSize {
    fn default() -> Self {
        Self { rows: ROWS_START }
    }
}

impl ChunkSize {
    /// Rows to read, at least 1.
    pub fn rows(self) -> u64 {
        self.rows
    }

    /// Returns the size of the next chunk, given the last chunk's row count, byte count and read time. The size at most
    /// doubles, and a slow read at most halves it.
    ///
    /// Slow reads alone never reduce the size below that of the first chunk. With so few rows, most of the time is spent on round
    /// trips. On a busy or distant server, a smaller chunk would be just as slow, so the size would keep shrinking until it
    /// reached a single row.
    #[must_use]
    pub fn after(self, rows: u64, bytes: u64, took: Duration) -> Self {
        let by_time = if took.is_zero() {
            self.rows.saturating_mul(2)
        } else {
            let scaled = u128::from(self.rows) * TARGET_DURATION.as_micros() / took.as_micros().max(1);
            u64::try_from(scaled)
                .unwrap_or(u64::MAX)
                .clamp(self.rows / 2, self.rows.saturating_mul(2))
        };
        let row_bytes = bytes.checked_div(rows).unwrap_or(1).max(1);
        Self {
            rows: by_time
                .max(self.rows.min(ROWS_START))
                .min(TARGET_BYTES / row_bytes)
                .clamp(1, ROWS_MAX),
        }
    }

    /// The size after a chunk that was far too large.
    #[must_use]
    pub fn halved(self) -> Self {
        Self {
            rows: (self.rows / 2).max(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_chunks_with_many_rows_are_divided() {
        let parts = |rows, ms, connections| chunk_parts(rows, Duration::from_millis(ms), connections);
        assert_eq!([parts(5000, 200, 4), parts(5000, 25, 4), parts(500, 200, 4)], [4, 2, 2]);
        assert_eq!([parts(5000, 5, 4), parts(100, 200, 4), parts(5000, 200, 0)], [1; 3]);
    }

    #[test]
    fn chunk_size_adapts_to_read_time() {
        let start = ChunkSize::default();
        assert_eq!(start.after(1000, 100_000, Duration::from_millis(10)).rows(), 2000);
        assert_eq!(
            ChunkSize { rows: 8000 }.after(8000, 800_000, Duration::from_secs(5)).rows(),
            4000
        );
        assert_eq!(start.after(1000, 100_000, Duration::from_millis(200)).rows(), 1000);
    }

    #[test]
    fn slow_server_does_not_shrink_chunks_to_one_row() {
        let next = |size: ChunkSize, _| size.after(size.rows(), 100 * size.rows(), Duration::from_millis(400));
        assert_eq!((0..20).fold(ChunkSize::default(), next).rows(), ROWS_START);
    }

    #[test]
    fn wide_rows_make_small_chunks() {
        let size = ChunkSize::default().after(1000, 1000 << 18, Duration::from_millis(200));
        assert_eq!(size.rows(), 4);
        assert_eq!(size.after(1, 64 << 20, Duration::from_millis(200)).rows(), 1);
        assert_eq!(ChunkSize { rows: 1 }.halved().rows(), 1);
    }
}
