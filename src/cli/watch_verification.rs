//! Follows a comparison until it has ended: the loop of `peer verify`.
//!
//! The peer of the job's sink compares. When that moves, the comparison is asked for again and goes on where it was. Ctrl-C ends the wait, and a
//! repair too.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cli::client::Client;
use crate::cli::runtime::command_runtime;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::verify::{Verify, VerifyView};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::verify::report::Repair;
use crate::telemetry::terminal;

const POLL: Duration = Duration::from_millis(300);
const LINE_EVERY: Duration = Duration::from_secs(2);
/// How long the job may be without a sink: longer than a takeover takes.
const AWAY_MAX: Duration = Duration::from_secs(60);

/// Waits until the comparison that `verify` started has ended.
///
/// # Errors
/// Ctrl-C (130), or nobody runs the job's sink for a minute.
pub(crate) fn follow(client: &Client, verify: &Verify) -> Result<(), CommandError> {
    command_runtime()?.block_on(async {
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err(interrupted(client, verify).await),
            ended = until_ended(client, verify) => ended,
        }
    })
}

async fn until_ended(client: &Client, verify: &Verify) -> Result<(), CommandError> {
    let (mut seen_at, mut line_at) = (Instant::now(), Instant::now());
    let mut next = verify.shown();
    loop {
        sleep(POLL).await;
        match ask(client, next).await {
            Ok(view) if view.is_running() => {
                seen_at = Instant::now();
                if line_at.elapsed() >= LINE_EVERY {
                    terminal::talk_line(&view.progress());
                    line_at = Instant::now();
                }
                next = verify.shown();
            }
            // Its peer has ended, or the sink has moved: whoever has it now goes on.
            Ok(view) if (view.has_lost_sink() || view.report.is_none()) && seen_at.elapsed() < AWAY_MAX => next = verify.clone(),
            Ok(_) => return Ok(()),
            Err(error) if seen_at.elapsed() >= AWAY_MAX || !error.kind.may_pass() => return Err(error),
            // It may have ended meanwhile: an order would begin it anew.
            Err(_) => next = verify.shown(),
        }
    }
}

async fn ask(client: &Client, verify: Verify) -> Result<VerifyView, CommandError> {
    let client = client.clone();
    let asked = tokio::task::spawn_blocking(move || client.run(&verify));
    asked.await.expect("asking does not panic")
}

/// Ends what writes, and says what goes on.
async fn interrupted(client: &Client, verify: &Verify) -> CommandError {
    let job = &verify.job;
    let (found, fix) = if verify.repair == Repair::Apply && ask(client, verify.stopped()).await.is_ok() {
        (
            "Ctrl-C; the repair is stopped".to_owned(),
            "the same command goes on with it".to_owned(),
        )
    } else {
        (
            "Ctrl-C; the comparison goes on".to_owned(),
            format!("`peer verify {job} --show` tells how far it is, `--stop` ends it"),
        )
    };
    let fault = Fault::new(
        ErrorCode::VerifyWaitAborted,
        format!("comparison of job {job}"),
        found,
        "its end",
        fix,
    );
    CommandError::new(CommandErrorKind::Interrupted, fault)
}
