//! The help texts of the command line and of the shell, generated from the clap arguments.
//!
//! The overview has one line per command. This module also converts clap's errors in the shell to ordinary command errors.

use std::error::Error;
use std::fmt::Write;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Command};

use crate::commands::error::CommandError;

/// Width of the overview's left column, which shows each command's name.
const NAME_WIDTH: usize = 11;

/// The headings of the overview, and the commands under each. The daily commands come first.
const SECTIONS: &[(&str, &str)] = &[
    ("Common commands", "copy submit status jobs members pause resume verify"),
    ("Prepare a job", "init convert grants browse check plan"),
    (
        "Change a job or the primary",
        "set revert restart move stop purge switch promote rejoin",
    ),
    (
        "Inspect and repair a job",
        "show logs history wait conflicts resolve skip resync",
    ),
    ("Run a cluster", "keygen start join node cluster alerts group secret token"),
    ("Other commands", "explain shell completions version hello auth help quit"),
];

/// Lists the subcommands of `root` under their headings.
pub(crate) fn overview(root: &Command) -> String {
    let mut text = String::new();
    for (heading, names) in SECTIONS {
        let _ = writeln!(text, "{heading}:");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {:<NAME_WIDTH$}  {about}", command.get_name());
        }
        text.push('\n');
    }
    text
}

/// A command's synopsis with its required arguments: `revert JOB VERSION`.
fn synopsis(name: &str, command: &Command, file: &str) -> String {
    let mut form = name.to_owned();
    if command.is_subcommand_required_set() {
        form.push_str(" COMMAND");
    }
    for argument in command.get_positionals() {
        let name = value_name(argument);
        let more = if matches!(argument.get_action(), ArgAction::Append) {
            "..."
        } else {
            ""
        };
        let _ = if argument.is_required_set() {
            write!(form, " {name}{more}")
        } else {
            write!(form, " [{name}]")
        };
    }
    for option in command.get_opts().filter(|option| option.is_required_set()) {
        let _ = write!(form, " --{} {}", option.get_long().unwrap_or_default(), value_name(option));
    }
    form.replace("FILE", file)
}

fn value_name(argument: &Arg) -> String {
    let names = argument.get_value_names().and_then(<[_]>::first);
    names.map_or_else(|| argument.get_id().as_str().to_uppercase(), ToString::to_string)
}

/// Returns the full help of one command: its arguments, flags and an example.
/// `path` names the command and its subcommands: `secret set`.
///
/// # Errors
/// There is no such command.
pub(crate) fn details(mut root: Command, path: &[impl AsRef<str>]) -> Result<String, CommandError> {
    root.build();
    let mut command = root;
    for name in path.iter().map(AsRef::as_ref) {
        let found = command.find_subcommand(name).cloned();
        command = found.ok_or_else(|| no_such_command(name, &command))?;
    }
    Ok(format!("{}\n", command.render_long_help()))
}

/// Returns the error for an unknown subcommand of `root`, and suggests the most similar command.
pub(crate) fn no_such_command(name: &str, root: &Command) -> CommandError {
    let what = format!("`{name}`");
    if let Some(noun) = root.get_subcommands().find(|noun| noun.find_subcommand(name).is_some()) {
        let fix = format!("did you mean `{} {name}`?", noun.get_name());
        return CommandError::usage(&what, "no such command", "a command", &fix);
    }
    let error = CommandError::usage(&what, "no such command", "a command", "`help` lists the commands");
    error.with_suggestion(name, root.get_subcommands().map(Command::get_name))
}

/// Converts a clap error to a `CommandError`. `name` includes the command's noun, and `file` is the placeholder for a job file.
pub(crate) fn usage_error(error: &clap::Error, name: &str, command: &Command, file: &str) -> CommandError {
    if let Some(own) = parser_error(error) {
        return own;
    }
    let found = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::MissingRequiredArgument, Some(missing)) => {
            let missing = missing.to_string().replace(['<', '>'], "");
            format!("no {}", missing.replace("FILE", file))
        }
        (ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, _) => "no COMMAND".to_owned(),
        _ => {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            first.trim_start_matches("error: ").to_owned()
        }
    };
    CommandError::usage(
        &format!("`{name}`"),
        &found,
        &format!("`{}`", synopsis(name, command, file)),
        &format!("type `help {name}` for its flags and an example"),
    )
}

/// Extracts the error that one of our value parsers returned; `None` if clap itself rejected the argument.
pub(crate) fn parser_error(error: &clap::Error) -> Option<CommandError> {
    error.source()?.downcast_ref::<CommandError>().cloned()
}
