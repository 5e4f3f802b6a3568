//! The parts of `peer resync` that run in the command line: `--wait` and `--dry-run`.

pub(super) mod export;
mod report;

use std::collections::BTreeSet;
use std::time::Duration;

use peer_replication::diagnostic::Diagnostics;

use crate::cli::client::Client;
use crate::cli::output::print_view;
use crate::cli::{watch, watch_verification};
use crate::commands::error::CommandError;
use crate::commands::inspect::status::StatusView;
use crate::commands::inspect::verify::VerifyView;
use crate::commands::job::resync::{Resync, ResyncView, unknown_table};
use crate::telemetry::terminal;

/// Follows a resynchronization to its end, and returns the exit code. The request is part of the job's scope, and a job counts as
/// streaming only when its sink reports that scope as copied, so no earlier status can end the wait.
pub(super) fn follow(client: &Client, requested: &ResyncView, limit: Duration, is_json: bool) -> Result<u8, CommandError> {
    terminal::eprint_line(&requested.headline());
    watch::follow(client, &requested.job, limit, is_json, |status| {
        require_tables(status, &requested.tables)?;
        Ok(report::summary(status, &requested.tables))
    })
}

/// The request was checked only against the job's patterns, which also match a misspelled name. Nothing is checked if the status
/// lists no tables, and the summary then says so.
fn require_tables(status: &StatusView, requested: &[String]) -> Result<(), CommandError> {
    if status.copy.tables_detail.is_empty() {
        return Ok(());
    }
    let reported: BTreeSet<String> = status.copy.tables_detail.iter().map(report::source_name).collect();
    let missing = requested.iter().filter(|name| !reported.contains(*name));
    let diagnostics = Diagnostics(missing.map(|name| unknown_table(&status.name, name)).collect());
    diagnostics.or(()).map_err(CommandError::failed)
}

/// Compares both sides, and prints what `resync` would change.
pub(super) fn preview(client: &Client, resync: &Resync, is_json: bool) -> Result<VerifyView, CommandError> {
    let verify = resync.preview();
    let view = if let Some(path) = &resync.output {
        export::run(client, verify, path)?
    } else {
        client.run(&verify)?;
        watch_verification::follow(client, &verify)?;
        client.run(&verify.poll_command())?
    };
    if is_json {
        print_view(&view, is_json);
    } else {
        terminal::print(&report::preview(&view, resync.output.as_deref()));
    }
    Ok(view)
}
