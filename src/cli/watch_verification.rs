//! Follows a comparison until it ends: the loop of `peer verify`.
//!
//! The peer that runs the job's sink does the comparison. If the sink moves, the comparison is requested again and resumes.
//! Ctrl-C ends the wait, and also stops a repair.

use std::ops::ControlFlow;
use std::time::Duration;

use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::verify::Repair;
use tokio::time::Instant;

use crate::cli::client::Client;
use crate::cli::poll::{poll, until_interrupted};
use crate::cli::runtime::command_runtime;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::verify::Verify;
use crate::telemetry::terminal;

pub(super) const POLL: Duration = Duration::from_millis(300);
pub(super) const LINE_INTERVAL: Duration = Duration::from_secs(2);
/// How long to keep waiting while the job has no sink. The limit allows time for another peer to take over the job.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the comparison that `verify` started has ended.
///
/// # Errors
/// Ctrl-C (130), or nobody runs the job's sink for a minute.
pub(crate) fn follow(client: &Client, verify: &Verify) -> Result<(), CommandError> {
    let mut running_at = Instant::now();
    let mut line_at = Instant::now();
    let mut must_resume = false;
    let watch = poll(POLL, UNREACHABLE_TIMEOUT, async || {
        // After a transient error, only poll the status. The comparison may have finished in the meantime, and repeating the
        // request would restart it.
        let request = if std::mem::take(&mut must_resume) {
            verify.clone()
        } else {
            verify.poll_command()
        };
        let (_, view) = client.fetch(&request).await?;
        if view.is_running() {
            running_at = Instant::now();
            if line_at.elapsed() >= LINE_INTERVAL {
                terminal::eprint_line(&view.progress());
                line_at = Instant::now();
            }
        } else if (view.has_lost_sink() || view.report.is_none()) && running_at.elapsed() < UNREACHABLE_TIMEOUT {
            // The comparing peer has stopped, or the sink has moved. Repeat the request, so that the sink's new owner resumes the
            // comparison.
            must_resume = true;
        } else {
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    });
    let outcome = command_runtime()?.block_on(until_interrupted(watch));
    outcome.unwrap_or_else(|| Err(interrupted(client, verify)))
}

/// Handles Ctrl-C: stops a repair, but lets a read-only comparison continue. Returns an error that says which happened.
fn interrupted(client: &Client, verify: &Verify) -> CommandError {
    let job = &verify.job;
    let (found, fix) = if verify.repair == Repair::Apply && client.run(&verify.stop_command()).is_ok() {
        (
            "interrupted by Ctrl-C; the comparison is stopped, but a resynchronization that has begun continues".to_owned(),
            "run the same command to continue the repair".to_owned(),
        )
    } else {
        (
            "interrupted by Ctrl-C; the comparison continues".to_owned(),
            format!("run `peer verify {job} --show` to see the comparison's progress, or `--stop` to stop it"),
        )
    };
    let fault = Diagnostic::new(
        ErrorCode::VerifyWaitAborted,
        format!("comparison of job {job}"),
        found,
        "a finished comparison",
        fix,
    );
    CommandError::new(CommandErrorKind::Interrupted, fault)
}
