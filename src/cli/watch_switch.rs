//! Follows a cut-over to its end, and prints each step when it is done: the loop of `peer switch`.

use std::time::{Duration, Instant};

use crate::cli::client::Client;
use crate::commands::error::CommandError;
use crate::commands::job::switch::{Switch, SwitchView};
use crate::core::cutover::state::obstacle;
use crate::core::ids::JobName;
use crate::telemetry::terminal;

/// Between two questions. Whoever moves the applications waits for these lines.
const POLL: Duration = Duration::from_millis(50);
/// How long the peer may be away, as for a restart.
const AWAY_MAX: Duration = Duration::from_secs(60);

/// Returns the switch as it has ended. Steps go to stdout, or to stderr if stdout is for JSON.
///
/// # Errors
/// The peer stays away. The switch goes on without it.
pub(crate) fn follow(client: &Client, switch: &Switch, mut view: SwitchView, is_json: bool) -> Result<SwitchView, CommandError> {
    let (mut printed, mut waited_for, mut seen_at) = (Vec::new(), Vec::new(), Instant::now());
    let asked = view.options.clone();
    loop {
        let print = if is_json { terminal::talk_line } else { terminal::line };
        view.steps
            .iter()
            .filter(|step| !printed.contains(*step))
            .for_each(|step| print(step));
        if !view.is_running() {
            if view.options != asked {
                let found = "somebody else began one with other options at the same time, and that one was carried out";
                view.faults.push(obstacle(
                    &JobName(view.name.clone()),
                    found,
                    "one switch at a time",
                    "read its steps above",
                ));
            }
            return Ok(view);
        }
        if view.faults != waited_for {
            view.faults
                .iter()
                .for_each(|fault| terminal::talk_line(&format!("waiting: {fault}")));
        }
        (printed, waited_for) = (view.steps.clone(), view.faults.clone());
        std::thread::sleep(POLL);
        match client.run(&switch.shown()) {
            Ok(next) => (view, seen_at) = (next, Instant::now()),
            Err(error) if error.kind.may_pass() && seen_at.elapsed() < AWAY_MAX => {}
            Err(error) => {
                terminal::talk_line(&format!(
                    "The switch goes on. Ask another peer: peer switch {} --show --address …",
                    view.name
                ));
                return Err(error);
            }
        }
    }
}
