//! `peer resync --dry-run --output FILE`: writes every differing row to a file while the comparison runs.
//!
//! The peer sends each part only once, so a failed request is not repeated. The file gets its name only when it is complete,
//! because an operator may rely on it as the last copy of these rows.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::Path;

use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

use crate::cli::client::Client;
use crate::cli::poll::until_interrupted;
use crate::cli::runtime::command_runtime;
use crate::cli::watch_verification::{LINE_INTERVAL, POLL};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::verify::{Verify, VerifyView};
use crate::commands::text::plural;
use crate::telemetry::terminal;

/// Runs the comparison to its end. Only the caller can read the new file.
pub(in crate::cli) fn run(client: &Client, mut verify: Verify, path: &Path) -> Result<VerifyView, CommandError> {
    verify.export = Some(rand::random());
    let runtime = command_runtime()?;
    let draft = create_draft(path).map_err(|error| unwritable(path, &error))?;
    client.run(&verify)?;
    let interrupted = || {
        CommandError::new(
            CommandErrorKind::Interrupted,
            incomplete(path, "interrupted by Ctrl-C".into()),
        )
    };
    runtime
        .block_on(until_interrupted(download(client, &verify, draft, path)))
        .unwrap_or_else(|| Err(interrupted()))
        .inspect_err(|_| stop_comparison(client, &verify))
}

/// Stops the job's running comparison, which an interrupted command may have left behind, and waits until it has ended.
pub(in crate::cli) fn end_abandoned(client: &Client, verify: &Verify) -> Result<(), CommandError> {
    while client.run(&verify.poll_command())?.is_running() {
        drop(client.run(&verify.stop_command()));
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Creates a file with mode 0600 next to `path`, which must not exist.
pub(in crate::cli) fn create_draft(path: &Path) -> io::Result<NamedTempFile> {
    if path.symlink_metadata().is_ok() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file already exists"));
    }
    let (folder, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidFilename)?;
    tempfile::Builder::new().prefix(name).suffix(".partial").tempfile_in(folder)
}

/// Durably renames the draft, unless `path` has been created in the meantime.
pub(in crate::cli) fn publish(draft: NamedTempFile, path: &Path) -> io::Result<()> {
    draft.as_file().sync_all()?;
    draft.persist_noclobber(path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

async fn download(client: &Client, verify: &Verify, mut draft: NamedTempFile, path: &Path) -> Result<VerifyView, CommandError> {
    let fetch = Verify {
        fetch: true,
        ..verify.clone()
    };
    let mut line_at = Instant::now();
    loop {
        let (_, mut view) = client.fetch(&fetch).await?;
        let Some(report) = view.report.as_mut().filter(|report| report.order.export == verify.export) else {
            return Err(CommandError::failed(incomplete(
                path,
                "the comparison is no longer running".into(),
            )));
        };
        if let Some(reason) = report.reason.take() {
            return Err(CommandError::failed(incomplete(path, reason)));
        }
        let text = std::mem::take(&mut report.exported);
        draft.write_all(text.as_bytes()).map_err(|error| unwritable(path, &error))?;
        if report.is_done {
            publish(draft, path).map_err(|error| unwritable(path, &error))?;
            warn_of_missing_values(path).map_err(|error| unwritable(path, &error))?;
            return Ok(view);
        }
        if line_at.elapsed() >= LINE_INTERVAL {
            terminal::eprint_line(&view.progress());
            line_at = Instant::now();
        }
        if text.is_empty() {
            sleep(POLL).await;
        }
    }
}

/// Returns the source table of each row of which the file has only the key, such as a row that is too large for a message between peers.
pub(in crate::cli) fn unread_rows(path: &Path) -> io::Result<Vec<String>> {
    let mut tables = Vec::new();
    for row in serde_json::Deserializer::from_reader(BufReader::new(File::open(path)?)).into_iter::<Value>() {
        let row = row?;
        if row["source"].is_null() && row["target"].is_null() {
            tables.push(row["table"].as_str().unwrap_or_default().to_owned());
        }
    }
    Ok(tables)
}

fn warn_of_missing_values(path: &Path) -> io::Result<()> {
    let unread = unread_rows(path)?.len() as u64;
    if unread > 0 {
        terminal::eprint_line(&format!(
            "Warning: the file lacks the values of {} that could not be read; see its `error` fields.",
            plural(unread, "row")
        ));
    }
    Ok(())
}

/// Stops the export's comparison, but no other. Errors are ignored, because it also ends by itself when nobody fetches its rows.
fn stop_comparison(client: &Client, verify: &Verify) {
    if let Ok(view) = client.run(&verify.poll_command())
        && view.report.is_some_and(|report| report.order.export == verify.export)
    {
        drop(client.run(&verify.stop_command()));
    }
}

fn incomplete(path: &Path, reason: Redactable) -> Diagnostic {
    let object = format!("export to `{}`", path.display());
    Diagnostic::new(
        ErrorCode::VerifyWaitAborted,
        object,
        reason,
        "a finished comparison",
        "run the command again",
    )
}

pub(in crate::cli) fn unwritable(path: &Path, error: &io::Error) -> CommandError {
    let object = format!("file `{}`", path.display());
    CommandError::local(
        &object,
        &error.to_string(),
        "a new file in a writable directory",
        "pass another path to --output",
    )
}
