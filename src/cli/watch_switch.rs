//! Follows a cut-over to its end, and prints each step when it is done: the loop of `peer switch`.

use std::ops::ControlFlow;
use std::time::Duration;

use peer_cluster::cutover::{CutoverPhase, switch_refused};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::JobName;

use crate::cli::client::Client;
use crate::cli::poll::poll;
use crate::cli::runtime::command_runtime;
use crate::commands::error::CommandError;
use crate::commands::job::switch::{Switch, SwitchView};
use crate::telemetry::terminal;

/// Polling interval. It is short, because whoever redirects the applications is waiting for this output.
const POLL: Duration = Duration::from_millis(50);
/// How long the peer may be unreachable, for example during a restart.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Follows the switch, and returns its final state. Steps go to stdout, or to stderr if stdout is for JSON.
///
/// # Errors
/// The peer stays unreachable. The switch continues without it.
pub(crate) fn follow(client: &Client, switch: &Switch, begun: SwitchView, is_json: bool) -> Result<SwitchView, CommandError> {
    let id = begun.id.clone();
    let job = begun.name.clone();
    let mut first = Some(begun);
    let mut printed = Vec::new();
    let mut waited_for = Vec::new();
    let mut hook_faults = Vec::new();
    let (mut before, mut after) = switch.hooks();
    let watch = poll(POLL, UNREACHABLE_TIMEOUT, async || {
        let mut view = match first.take() {
            Some(view) => view,
            None => client.fetch(&switch.poll_command(&id)).await?.1,
        };
        let print = if is_json {
            terminal::eprint_line
        } else {
            terminal::print_line
        };
        view.steps
            .iter()
            .filter(|step| !printed.contains(*step))
            .for_each(|step| print(step));
        if let Some(command) = before.take_if(|_| view.phase == Some(CutoverPhase::Ready)) {
            let failed = run_hook("--exec-before", command, &view, &view.source).err();
            // The hook must not run twice, so even a transient error ends the wait.
            if let Err(error) = client.fetch(&switch.after_hook(&id, failed.is_none())).await {
                return Ok(ControlFlow::Break(Err(error)));
            }
            hook_faults.extend(failed);
        }
        if let Some(primary) = &view.primary
            && let Some(command) = after.take()
        {
            hook_faults.extend(run_hook("--exec-after", command, &view, primary).err());
        }
        if !view.is_running() {
            view.faults.splice(..0, hook_faults.drain(..));
            return Ok(ControlFlow::Break(Ok(view)));
        }
        if view.faults != waited_for {
            view.faults
                .iter()
                .for_each(|fault| terminal::eprint_line(&format!("waiting: {fault}")));
        }
        printed = view.steps;
        waited_for = view.faults;
        Ok(ControlFlow::Continue(()))
    });
    command_runtime()?.block_on(watch).inspect_err(|_| {
        terminal::eprint_line(&format!(
            "The switch continues. Follow it on another peer: peer switch {job} --show --address …"
        ));
    })?
}

/// Runs a hook with `sh -c`. Its output goes to standard error, because standard output may be JSON.
fn run_hook(flag: &str, command: &str, view: &SwitchView, primary: &str) -> Result<(), Diagnostic> {
    let variables = [
        ("JOB", view.name.as_str()),
        ("SOURCE", &view.source),
        ("TARGET", &view.target),
        ("PRIMARY", primary),
    ];
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-c", command])
        .envs(variables.map(|(name, value)| (format!("PEER_SWITCH_{name}"), value)));
    let found = match shell.stdout(std::io::stderr()).status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let fix = format!("correct the hook; {primary} is accepting writes");
    Err(switch_refused(
        &JobName(view.name.clone()),
        format!("{flag} failed with {found}"),
        "a hook that succeeds",
        fix,
    ))
}
