//! `peer logs`: prints a job's log lines on standard output, and what is missing from them on standard error.

use std::ops::ControlFlow;
use std::time::Duration;

use peer_cluster::job_log::LINES_MAX;

use crate::cli::client::Client;
use crate::cli::output::print_view;
use crate::cli::poll::{poll, until_interrupted};
use crate::cli::runtime::command_runtime;
use crate::commands::error::CommandError;
use crate::commands::inspect::logs::{Logs, LogsView};
use crate::telemetry::terminal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long `--follow` waits for a peer that restarts.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// With `--follow` and `--json`, each line of the output is one answer.
pub(super) fn run(client: &Client, logs: &Logs, is_json: bool) -> Result<(), CommandError> {
    let mut last = client.run(logs)?;
    print(&last, &LogsView::default(), is_json);
    if !logs.follow {
        return Ok(());
    }
    let following = poll(POLL_INTERVAL, OUTAGE_MAX, async || {
        let next = Logs {
            lines: Some(LINES_MAX as u64),
            after: Some(last.cursor.clone()),
            ..logs.clone()
        };
        let (_, view) = client.fetch(&next).await?;
        if view.has_gap {
            terminal::eprint_line("Some lines are missing here, because they were logged faster than they could be read.");
        }
        if !view.lines.is_empty() || view.unreachable != last.unreachable {
            print(&view, &last, is_json);
        }
        last = view;
        Ok(ControlFlow::Continue(()))
    });
    command_runtime()?.block_on(until_interrupted(following)).unwrap_or(Ok(()))
}

fn print(view: &LogsView, previous: &LogsView, is_json: bool) {
    if is_json {
        return print_view(view, is_json);
    }
    terminal::print(&view.lines_text());
    if let Some(note) = view.unreachable_note().filter(|_| view.unreachable != previous.unreachable) {
        terminal::eprint_line(&note);
    }
}
