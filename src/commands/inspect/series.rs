//! `status --series` and `--lags`: `--series` shows the last hour of one job, and its JSON also the last day. `--lags` shows the
//! lag of all jobs per minute, for an hour.
//!
//! Both are served from the memory of the peer that receives the command (`actors::timelines`). The web page draws its charts
//! from them.

use std::collections::BTreeMap;

use peer_cluster::health::timeline::{DAY_STEP, STEP, STEPS_PER_MINUTE, peaks};
use peer_replication::ids::JobName;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::ResponseText;
use crate::commands::error::CommandError;
use crate::commands::job_change::live_job;
use crate::commands::text::{count, duration_ms, or_unknown, table};

/// Minutes per line in the text output, chosen so that an hour fits on a screen.
const MINUTES_PER_LINE: usize = 3;

/// Answer of `status --series`. The lists are equally long and begin with the oldest sample; `None` is a missing sample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesView {
    /// The peer's wall clock. The newest sample was taken less than one sampling interval before this time.
    now_ms: u64,
    step_ms: u64,
    /// How far behind the target was.
    lag_ms: Vec<Option<u64>>,
    /// Rows written to the target.
    rows_per_s: Vec<Option<u64>>,
    /// The peaks of the last 24 hours.
    #[serde(default)]
    day: DaySeries,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct DaySeries {
    step_ms: u64,
    lag_ms: Vec<Option<u64>>,
    rows_per_s: Vec<Option<u64>>,
}

impl SeriesView {
    pub(crate) fn new(peer: &PeerHandle, job: &JobName) -> Result<Self, CommandError> {
        let record = live_job(peer, job)?;
        let timeline = peer.timelines().get(&record);
        Ok(Self {
            now_ms: peer.wall_ms(),
            step_ms: STEP.as_secs() * 1000,
            lag_ms: timeline.hour().lags_ms(),
            rows_per_s: timeline.hour().rows_per_s(),
            day: DaySeries {
                step_ms: DAY_STEP.as_secs() * 1000,
                lag_ms: timeline.day().lags_ms(),
                rows_per_s: timeline.day().rows_per_s(),
            },
        })
    }
}

impl ResponseText for SeriesView {
    fn text(&self, width: u16) -> String {
        let by_line = |values| peaks(values, MINUTES_PER_LINE * STEPS_PER_MINUTE).into_iter().rev();
        let lines = by_line(&self.lag_ms).zip(by_line(&self.rows_per_s)).enumerate();
        let rows = lines.map(|(line, (lag_ms, rows))| {
            let minutes = format!("{}-{}", line * MINUTES_PER_LINE, (line + 1) * MINUTES_PER_LINE);
            vec![minutes, lag_text(lag_ms), or_unknown(rows.map(count).as_deref())]
        });
        table(&["MINUTES AGO", "PEAK LAG", "PEAK ROWS/S"], rows, width)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagsView {
    /// Each job's peak lag per minute, oldest first, for at most 60 minutes.
    lag_ms: BTreeMap<String, Vec<Option<u64>>>,
}

impl LagsView {
    pub(crate) fn new(peer: &PeerHandle) -> Self {
        let table = peer.jobs().view();
        let living = table.visible_to(peer.caller());
        let lags = living.map(|record| {
            (
                record.name.0.clone(),
                peaks(&peer.timelines().get(record).hour().lags_ms(), STEPS_PER_MINUTE),
            )
        });
        Self { lag_ms: lags.collect() }
    }
}

impl ResponseText for LagsView {
    fn text(&self, width: u16) -> String {
        let rows = self.lag_ms.iter().map(|(job, lags)| {
            let peak = |minutes| lag_text(peaks(lags, minutes).pop().flatten());
            vec![job.clone(), peak(1), peak(5), peak(15), peak(60)]
        });
        table(&["JOB", "LAST MINUTE", "5 MINUTES", "15 MINUTES", "HOUR"], rows, width)
    }
}

fn lag_text(lag_ms: Option<u64>) -> String {
    or_unknown(lag_ms.map(duration_ms).as_deref())
}
