//! The recent past of one job: its lag and speed every five seconds for an hour, their peaks for a day, and how long it has been late
//! or stalled.
//!
//! `actors::timelines` records samples from gossip, and `health` and `peer status` read them. Times are monotonic.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::Duration;

/// Time between two samples.
pub const STEP: Duration = Duration::from_secs(5);
pub const STEPS_PER_MINUTE: usize = 60 / STEP.as_secs() as usize;
/// The time that one peak of the last day covers.
pub const DAY_STEP: Duration = Duration::from_secs(120);
/// Number of points in a series, which takes 8 KB: an hour of `STEP`, or a day of `DAY_STEP`.
const POINTS_MAX: usize = 720;
/// Number of steps over which the lag trend is computed. More steps give a steadier but slower trend (a guess).
const TREND_STEPS: usize = 6;

#[derive(Clone, Copy, Debug, Default)]
pub struct JobSample {
    /// `None` if it is not known.
    pub lag_ms: Option<u64>,
    /// `None` if no sink runs.
    pub rows_per_s: Option<u64>,
    /// Whether the lag is high enough for the job to count as behind.
    pub is_behind: bool,
    /// Whether the job is supposed to run but is making no progress.
    pub is_stalled: bool,
}

/// Equally spaced points, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Series {
    points: VecDeque<Point>,
    /// Number of the step after the newest point.
    next_step: u64,
}

impl Series {
    /// Missed steps, for example while the process was frozen, stay empty. Samples within one step are merged into their peak.
    fn record(&mut self, step: u64, sample: JobSample) {
        let missed = (self.next_step..step).take(if self.points.is_empty() { 0 } else { POINTS_MAX });
        let new_points = missed.count() + usize::from(step >= self.next_step);
        for _ in 0..new_points {
            if self.points.len() == POINTS_MAX {
                self.points.pop_front();
            }
            self.points.push_back(Point::default());
        }
        if let Some(point) = self.points.back_mut() {
            point.lag_ms = point.lag_ms.max(sample.lag_ms.map(pack));
            point.rows_per_s = point.rows_per_s.max(sample.rows_per_s.map(pack));
        }
        self.next_step = self.next_step.max(step + 1);
    }

    pub fn lags_ms(&self) -> Vec<Option<u64>> {
        self.points.iter().map(|point| point.lag_ms.map(unpack)).collect()
    }

    pub fn rows_per_s(&self) -> Vec<Option<u64>> {
        self.points.iter().map(|point| point.rows_per_s.map(unpack)).collect()
    }
}

#[derive(Clone, Debug, Default)]
pub struct Timeline {
    hour: Series,
    day: Series,
    behind_since: Option<Duration>,
    stalled_since: Option<Duration>,
}

impl Timeline {
    pub fn record(&mut self, now: Duration, sample: JobSample) {
        self.hour.record(now.as_secs() / STEP.as_secs(), sample);
        self.day.record(now.as_secs() / DAY_STEP.as_secs(), sample);
        self.behind_since = sample.is_behind.then(|| self.behind_since.unwrap_or(now));
        self.stalled_since = sample.is_stalled.then(|| self.stalled_since.unwrap_or(now));
    }

    /// Returns one point per [`STEP`].
    pub fn hour(&self) -> &Series {
        &self.hour
    }

    /// Returns one point per [`DAY_STEP`].
    pub fn day(&self) -> &Series {
        &self.day
    }

    /// Returns the recent growth of the lag, in milliseconds per second; `None` with fewer than two lag samples.
    pub fn lag_trend(&self) -> Option<i64> {
        let recent = self.hour.points.iter().rev().take(TREND_STEPS + 1);
        let mut lags = recent.map_while(|point| Some(i64::from(point.lag_ms?.get())));
        let newest = lags.next()?;
        let (steps, oldest) = (1..).zip(lags).last()?;
        Some((newest - oldest) / (steps * STEP.as_secs().cast_signed()))
    }

    /// Returns for how long the job has been clearly behind; `None` if it is not.
    pub(crate) fn lagging_duration(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.behind_since?))
    }

    /// Returns for how long the job has been stalled; `None` if it is not.
    pub(crate) fn stalled_for(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.stalled_since?))
    }
}

/// Downsamples `values` to the maximum of each group of `steps` values. Groups are aligned to the end, so the first may be
/// partial.
pub fn peaks(values: &[Option<u64>], steps: usize) -> Vec<Option<u64>> {
    values
        .rchunks(steps)
        .rev()
        .map(|group| group.iter().flatten().max().copied())
        .collect()
}

/// A compact sample. Each value is stored plus one, so that a point takes 8 bytes instead of 32. Size matters because every peer
/// keeps the timelines of all jobs.
#[derive(Clone, Copy, Debug, Default)]
struct Point {
    lag_ms: Option<NonZeroU32>,
    rows_per_s: Option<NonZeroU32>,
}

fn pack(number: u64) -> NonZeroU32 {
    NonZeroU32::MIN.saturating_add(u32::try_from(number).unwrap_or(u32::MAX))
}

fn unpack(packed: NonZeroU32) -> u64 {
    u64::from(packed.get() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(ms: u64) -> JobSample {
        JobSample {
            lag_ms: Some(ms),
            ..JobSample::default()
        }
    }

    fn timeline(lags_ms: impl IntoIterator<Item = u64>) -> Timeline {
        let mut timeline = Timeline::default();
        (0..)
            .zip(lags_ms)
            .for_each(|(step, ms)| timeline.record(STEP * step, lag(ms)));
        timeline
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        assert_eq!(timeline(0..1000).hour().lags_ms(), (280..1000).map(Some).collect::<Vec<_>>());
    }

    #[test]
    fn peak_of_a_few_seconds_is_kept_for_a_day() {
        let lags = |hours: u64| {
            timeline((0..hours * 720).map(|step| if step == 100 { 9000 } else { 1 }))
                .day()
                .lags_ms()
        };
        assert_eq!((lags(24).len(), lags(24)[4]), (720, Some(9000)));
        assert_eq!(lags(25), [Some(1); 720]);
    }

    #[test]
    fn missing_samples_are_reported_as_unknown() {
        let mut timeline = timeline([0]);
        timeline.record(STEP * 3, lag(7));
        timeline.record(STEP * 3, lag(8));
        assert_eq!(timeline.hour().lags_ms(), [Some(0), None, None, Some(8)]);
        assert_eq!(timeline.lag_trend(), None);
    }

    #[test]
    fn trend_is_lag_growth_per_second() {
        let growing = timeline([5_000, 10_000, 15_000]);
        let falling = timeline([90_000, 15_000]);
        assert_eq!((growing.lag_trend(), falling.lag_trend()), (Some(1000), Some(-15_000)));
    }

    #[test]
    fn tracks_stall_duration() {
        let mut timeline = Timeline::default();
        let lasted = [(0, true), (1, true), (2, false)].map(|(step, is_stalled)| {
            timeline.record(STEP * step, JobSample { is_stalled, ..lag(0) });
            timeline.stalled_for(STEP * step)
        });
        assert_eq!(lasted, [Some(Duration::ZERO), Some(STEP), None]);
    }

    #[test]
    fn peaks_are_grouped_from_the_newest_value() {
        assert_eq!(peaks(&[Some(1), None, None, Some(9), Some(2)], 2), [Some(1), None, Some(9)]);
    }
}
