//! Follows a job live: the loop and the screen of `peer status --watch`.
//!
//! Polls the peer every second. On a terminal, the screen is redrawn in place. Other output gets a line every 5 s, or one line
//! per status with `--json`. Per-table rates are computed here from the difference between two statuses. Watching never affects
//! the job.

use std::collections::VecDeque;
use std::fmt::Write;
use std::ops::ControlFlow;
use std::time::Duration;

use peer_replication::ids::JobName;
use peer_replication::job::{TableCopyState, TableProgress};
use tokio::time::Instant;

use crate::cli::client::Client;
use crate::cli::poll::{poll, until_interrupted};
use crate::cli::runtime::command_runtime;
use crate::commands::error::CommandError;
use crate::commands::inspect::status::{Status, StatusView};
use crate::commands::inspect::status_text::write_headline;
use crate::commands::text::{UNKNOWN, WIDTH_DEFAULT, bytes, count, duration_ms, rate, table};
use crate::commands::time_format::span;
use crate::telemetry::terminal::{self, LiveScreen};

const POLL: Duration = Duration::from_secs(1);
/// Interval between lines when the output is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// A peer that does not answer for this long is considered gone. The limit allows time for the peer to restart.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Number of recent statuses over which rates are computed.
const SAMPLES_MAX: usize = 10;
/// Maximum number of tables shown, starting with those being copied. The limit keeps the output to about 20 lines, because output
/// that is taller than the terminal cannot be redrawn.
const TABLES_MAX: usize = 9;

/// Follows the job until Ctrl-C. Returns the exit code.
///
/// # Errors
/// There is no such job, or no peer answers any more.
pub(crate) fn follow(client: &Client, job: &JobName, is_json: bool) -> Result<u8, CommandError> {
    let mut screen = LiveScreen::stdout().filter(|_| !is_json);
    let mut samples = Samples::default();
    let mut line_at = None;
    let status = Status { job: job.clone() };
    let watch = poll(POLL, SILENCE_MAX, async || {
        let (json, view) = client.fetch(&status).await?;
        let heard_at = Instant::now();
        samples.add(heard_at, &view);
        match &mut screen {
            _ if is_json => terminal::print_line(json.trim_end()),
            Some(screen) => screen.show(&render(&view, &samples, WIDTH_DEFAULT)),
            None if line_at.is_none_or(|at: Instant| at.elapsed() >= LINE_INTERVAL) => {
                line_at = Some(heard_at);
                terminal::print_line(&format!("{} {}", view.headline, speed(&view)));
            }
            None => {}
        }
        Ok(ControlFlow::Continue(()))
    });
    // Ctrl-C is the normal way to stop watching, so exit with success.
    command_runtime()?.block_on(until_interrupted(watch)).unwrap_or(Ok(0))
}

/// The per-table progress from the most recent statuses.
#[derive(Default)]
struct Samples(VecDeque<(Instant, Vec<TableProgress>)>);

impl Samples {
    fn add(&mut self, at: Instant, view: &StatusView) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((at, view.copy.tables_detail.clone()));
    }

    /// Returns a table's rate in rows per second. `None` until two statuses have been received.
    fn rate_of(&self, table: &TableProgress) -> Option<f64> {
        let (from, first) = self.0.front()?;
        let (to, _) = self.0.back()?;
        let seconds = (*to - *from).as_secs_f64();
        let before = first
            .iter()
            .find(|one| one.schema == table.schema && one.table == table.table)?;
        (seconds > 0.0).then(|| table.rows.saturating_sub(before.rows) as f64 / seconds)
    }
}

fn render(view: &StatusView, samples: &Samples, width: u16) -> String {
    let mut text = String::new();
    write_headline(&mut text, &view.headline, view.problem.as_ref(), width);
    let _ = write!(text, "\n{}\n", speed(view));
    if let Some(now) = &view.source.now {
        let _ = writeln!(text, "source: {now}");
    }
    if let Some(work) = &view.sink.work.now {
        let _ = writeln!(text, "target: {}, for {}", work.what, span(work.for_ms));
    }
    let mut open: Vec<&TableProgress> = view
        .copy
        .tables_detail
        .iter()
        .filter(|table| table.state != TableCopyState::Done)
        .collect();
    open.sort_by_key(|table| table.state == TableCopyState::Waiting);
    if !open.is_empty() {
        let rows = open.iter().take(TABLES_MAX).map(|table| row(table, samples.rate_of(table)));
        text.push('\n');
        let header = ["TABLE", "STATE", "ROWS", "OF ABOUT", "DONE", "RATE", "LEFT"];
        text.push_str(&table(&header, rows, width));
        if open.len() > TABLES_MAX {
            let _ = writeln!(text, "and {} more tables", open.len() - TABLES_MAX);
        }
    }
    text.push_str("\nCtrl-C stops watching; the job continues.\n");
    text
}

fn row(table: &TableProgress, rows_per_s: Option<f64>) -> Vec<String> {
    let unknown = || UNKNOWN.to_owned();
    let estimate = table.rows_estimate.map(|estimate| estimate.max(table.rows));
    let left = estimate.map(|estimate| estimate - table.rows).filter(|left| *left > 0);
    let time = left.zip(rows_per_s.filter(|rate| *rate >= 1.0));
    vec![
        format!("{}.{}", table.schema, table.table),
        table.state.as_str().to_owned(),
        count(table.rows),
        estimate.map_or_else(unknown, count),
        estimate
            .filter(|n| *n > 0)
            .map_or_else(unknown, |n| format!("{} %", table.rows * 100 / n)),
        rows_per_s
            .filter(|_| table.state == TableCopyState::Copying)
            .map_or_else(unknown, rate),
        time.map_or_else(unknown, |(left, rate)| span((left as f64 / rate * 1000.0) as u64)),
    ]
}

/// Lag and rates in one line.
fn speed(view: &StatusView) -> String {
    let lag = view.lag_ms.map_or_else(|| "unknown".to_owned(), duration_ms);
    let rows = view.rows_per_s.map(|rows| format!(", {}", rate(rows))).unwrap_or_default();
    let wire = view
        .totals
        .sink
        .map(|sink| format!(", {} received so far", bytes(sink.bytes_wire)));
    format!("lag {lag}{rows}{}", wire.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use peer_cluster::health::{Desired, JobPhase};

    use super::*;

    fn view(rows: u64) -> StatusView {
        let mut view = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        view.state = JobPhase::Copying;
        view.headline = "orders is copying.".into();
        view.copy.tables_detail = vec![TableProgress {
            resync: None,
            schema: "shop".into(),
            table: "orders".into(),
            state: TableCopyState::Copying,
            rows,
            rows_estimate: Some(10_000),
        }];
        view
    }

    #[tokio::test(start_paused = true)]
    async fn table_row_shows_rate_and_eta() {
        let mut samples = Samples::default();
        samples.add(Instant::now(), &view(1_000));
        tokio::time::advance(Duration::from_secs(4)).await;
        samples.add(Instant::now(), &view(5_000));
        let text = render(&view(5_000), &samples, 80);
        let line = text.lines().find(|line| line.starts_with("shop.orders")).expect("the table");
        let cells: Vec<&str> = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
        assert_eq!(
            cells,
            ["shop.orders", "copying", "5.0k", "10.0k", "50 %", "1.0k rows/s", "5 s"],
            "{text}"
        );
        assert!(text.starts_with("orders is copying."), "{text}");
    }
}
