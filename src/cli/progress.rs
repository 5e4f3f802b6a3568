//! Shows a job's progress on stderr while the user waits: bars on a terminal, otherwise a line every 5 s.
//!
//! `watch` passes in each status. There is one bar for the whole copy and one for each table being copied, at most ten.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use peer_cluster::health::JobPhase;
use peer_replication::job::{TableCopyState, TableProgress};
use peer_schema::printable::shortened;

use crate::commands::inspect::status::{CopyView, StatusView};
use crate::commands::text;
use crate::telemetry::terminal;

/// Maximum number of table bars shown at once; more would not fit on a screen.
const TABLE_BARS_MAX: usize = 10;
/// Maximum characters of a table name, so that the name, bar and row count fit in 80 columns.
const NAME_CHARS_MAX: usize = 32;
/// Interval between lines when the output is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) enum ProgressDisplay {
    Bars(Box<Bars>),
    Lines(Lines),
}

impl ProgressDisplay {
    /// Creates a display that uses bars if stderr is a terminal, and plain lines otherwise.
    pub(crate) fn new() -> Self {
        if std::io::stderr().is_terminal() {
            Self::Bars(Box::new(Bars::new()))
        } else {
            Self::Lines(Lines::default())
        }
    }

    pub(crate) fn show(&mut self, view: &StatusView) {
        match self {
            Self::Bars(bars) => bars.show(view),
            Self::Lines(lines) => lines.show(view),
        }
    }

    /// Shows the progress of a step that has no bars.
    pub(crate) fn show_step(&mut self, text: &str) {
        match self {
            Self::Bars(bars) => {
                std::mem::take(&mut bars.tables)
                    .values()
                    .for_each(ProgressBar::finish_and_clear);
                bars.total.set_message(text.to_owned());
            }
            Self::Lines(Lines {
                last_printed: Some((_, at)),
            }) if at.elapsed() >= LINE_INTERVAL => {
                *at = Instant::now();
                terminal::eprint_line(text);
            }
            Self::Lines(_) => {}
        }
    }

    /// Hides the bars while `print` writes to the terminal.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        match self {
            Self::Bars(bars) => bars.all.suspend(print),
            Self::Lines(_) => print(),
        }
    }

    /// Prints a permanent message, which the bars do not overwrite.
    pub(crate) fn println(&self, text: &str) {
        self.suspend(|| terminal::eprint_line(text));
    }

    pub(crate) fn finish(&self) {
        if let Self::Bars(bars) = self {
            bars.all.clear().unwrap_or_default();
        }
    }
}

pub(crate) struct Bars {
    all: MultiProgress,
    total: ProgressBar,
    tables: BTreeMap<String, ProgressBar>,
}

impl Bars {
    fn new() -> Self {
        let all = MultiProgress::new();
        // Truncate the message to the terminal's width, because a line that wraps cannot be redrawn.
        let style = ProgressStyle::with_template("{spinner} {wide_msg}").expect("the template is valid");
        let total = all.add(ProgressBar::new_spinner().with_style(style));
        total.enable_steady_tick(Duration::from_millis(100));
        Self {
            all,
            total,
            tables: BTreeMap::new(),
        }
    }

    fn show(&mut self, view: &StatusView) {
        self.total.set_message(summary(view));
        let open = view
            .copy
            .tables_detail
            .iter()
            .filter(|table| table.state == TableCopyState::Copying || table.state == TableCopyState::Resyncing && table.rows > 0)
            .take(TABLE_BARS_MAX);
        let open: BTreeMap<String, &TableProgress> = open
            .map(|table| (format!("{}.{}", table.schema, table.table), table))
            .collect();
        self.tables.retain(|name, bar| {
            let stays = open.contains_key(name);
            if !stays {
                bar.finish_and_clear();
                self.all.remove(bar);
            }
            stays
        });
        for (name, table) in open {
            let bar = self
                .tables
                .entry(name.clone())
                .or_insert_with(|| self.all.add(table_bar(&name)));
            // Without an estimate the bar stays empty; an estimate that was too low grows with the rows.
            match table.rows_estimate {
                Some(estimate) => bar.set_length(estimate.max(table.rows)),
                None => bar.unset_length(),
            }
            bar.set_position(table.rows);
            bar.set_message(rows_of(table));
        }
    }
}

/// Creates a table's bar, which fits in 80 columns. It shows no time left: the tables share the bandwidth, so a per-table
/// estimate would contradict the estimate for the whole copy.
fn table_bar(name: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("  {prefix:<32} [{bar:16}] {wide_msg}")
        .expect("the template is valid")
        .progress_chars("=> ");
    // Start without a length, because a length of 0 would briefly be drawn as a full bar.
    ProgressBar::no_length()
        .with_style(style)
        .with_prefix(shortened(name, NAME_CHARS_MAX))
}

fn rows_of(table: &TableProgress) -> String {
    let rows = text::count(table.rows);
    // Hide the estimate once the copied rows exceed it.
    let estimate = table.rows_estimate.filter(|estimate| *estimate >= table.rows);
    estimate.map_or_else(
        || format!("{rows} rows"),
        |n| format!("{rows} of about {} rows", text::count(n)),
    )
}

/// Progress as plain log lines, printed when the state changes and every 5 s.
#[derive(Default)]
pub(crate) struct Lines {
    last_printed: Option<(JobPhase, Instant)>,
}

impl Lines {
    fn show(&mut self, view: &StatusView) {
        let is_due = self
            .last_printed
            .is_none_or(|(state, at)| state != view.state || state != JobPhase::Streaming && at.elapsed() >= LINE_INTERVAL);
        if is_due {
            self.last_printed = Some((view.state, Instant::now()));
            terminal::eprint_line(&summary(view));
        }
    }
}

fn summary(view: &StatusView) -> String {
    let is_resyncing = view
        .copy
        .tables_detail
        .iter()
        .any(|table| table.state == TableCopyState::Resyncing);
    let activity = match view.state {
        JobPhase::Copying if is_resyncing => "resynchronizing",
        state => state.as_str(),
    };
    let mut text = format!("{}: {activity}", view.name);
    if let Some(reason) = &view.reason {
        text.push_str(&format!(", {reason}"));
    }
    if view.state == JobPhase::Copying {
        text.push_str(&copied(&view.copy));
    }
    if let Some(ms) = view.lag_ms.filter(|_| view.state.follows_source()) {
        text.push_str(&format!(", lag {}", text::duration_ms(ms)));
    }
    text
}

fn copied(copy: &CopyView) -> String {
    let (Some(done), Some(tables), Some(rows)) = (copy.tables_done, copy.tables, copy.rows) else {
        return String::new();
    };
    let of = copy
        .rows_estimate
        .map(|n| format!(" of about {}", text::count(n)))
        .unwrap_or_default();
    let left = copy
        .eta_ms
        .filter(|_| done < tables)
        .map(|ms| format!(", about {} left", text::duration_ms(ms)))
        .unwrap_or_default();
    format!(", {done} of {tables} tables, {}{of} rows{left}", text::count(rows))
}

#[cfg(test)]
mod tests {
    use peer_cluster::health::Desired;

    use super::*;

    fn copying() -> StatusView {
        let table = |name: &str, rows| TableProgress {
            resync: None,
            schema: "shop".into(),
            table: name.into(),
            state: TableCopyState::Copying,
            rows,
            rows_estimate: Some(200),
        };
        let mut view = StatusView {
            state: JobPhase::Copying,
            ..StatusView::unmeasured("orders", 1, 1, Desired::Run)
        };
        view.copy = CopyView {
            tables_done: Some(0),
            tables: Some(2),
            rows: Some(100),
            rows_estimate: Some(400),
            eta_ms: Some(1_500),
            tables_detail: vec![table("a", 60), table("b", 40)],
            ..CopyView::default()
        };
        view
    }

    #[test]
    fn line_shows_tables_rows_and_eta() {
        assert_eq!(
            summary(&copying()),
            "orders: copying, 0 of 2 tables, 100 of about 400 rows, about 1.5 s left"
        );
    }

    #[test]
    fn bar_shows_estimate_only_while_plausible() {
        let mut table = copying().copy.tables_detail[0].clone();
        assert_eq!(rows_of(&table), "60 of about 200 rows");
        table.rows = 201;
        assert_eq!(rows_of(&table), "201 rows");
        assert_eq!(shortened(&"n".repeat(40), NAME_CHARS_MAX).chars().count(), NAME_CHARS_MAX);
    }

    #[test]
    fn bar_is_shown_while_table_is_copying() {
        let mut bars = Bars::new();
        bars.show(&copying());
        assert_eq!(bars.tables.keys().collect::<Vec<_>>(), ["shop.a", "shop.b"]);
        let mut view = copying();
        view.copy.tables_detail[0].state = TableCopyState::Done;
        view.copy.tables_detail[1].rows = 250;
        bars.show(&view);
        assert_eq!(bars.tables.keys().collect::<Vec<_>>(), ["shop.b"]);
        assert_eq!(
            bars.tables["shop.b"].length(),
            Some(250),
            "an estimate never stays below the rows"
        );
    }
}
