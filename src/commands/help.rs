//! The help texts of the command line and of the shell, made from the arguments that clap reads.
//!
//! The overview has one line per command. What clap refuses in the shell becomes an error like any other here.

use std::error::Error;
use std::fmt::Write;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Command};

use crate::commands::error::CommandError;

/// Columns of the left side of the overview.
const FORM_WIDTH: usize = 20;
/// Columns in front of a title in the margin.
const TITLE_COLUMN: usize = 72;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HelpTitles {
    /// On a line of its own.
    Above,
    /// Behind the group's first command, so that more commands fit on one screen.
    InMargin,
}

/// The commands in groups, each with what it does. Names are those of `root`'s subcommands, in any case. `file` is how a job's text is named:
/// `FILE`, or `<<EOF` in the shell.
pub(crate) fn overview(root: &Command, groups: &[(&str, &[&str])], file: &str, titles: HelpTitles) -> String {
    let mut text = String::new();
    for group in groups.chunk_by(|one, next| one.0 == next.0) {
        let mut title = Some(group[0].0);
        for name in group.iter().flat_map(|(_, names)| *names) {
            let command = root.find_subcommand(name.to_lowercase()).expect("the groups name commands");
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let line = format!("  {:<FORM_WIDTH$}  {about}", form(command, file));
            let _ = match title.take() {
                Some(title) if titles == HelpTitles::Above => writeln!(text, "{title}\n{line}"),
                Some(title) => writeln!(text, "{line:<TITLE_COLUMN$} [{title}]"),
                None => writeln!(text, "{line}"),
            };
        }
    }
    text
}

/// How a command is written, with what it cannot do without: `revert JOB VERSION`.
fn form(command: &Command, file: &str) -> String {
    let mut form = command.get_name().to_owned();
    for argument in command.get_positionals() {
        let name = value_name(argument);
        let more = if matches!(argument.get_action(), ArgAction::Append) {
            "..."
        } else {
            ""
        };
        let _ = match argument.is_required_set() {
            true => write!(form, " {name}{more}"),
            false => write!(form, " [{name}]"),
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

/// Everything about one command: its arguments, flags and an example.
///
/// # Errors
/// There is no such command.
pub(crate) fn details(mut root: Command, name: &str) -> Result<String, CommandError> {
    root.build();
    if root.find_subcommand(name).is_none() {
        return Err(no_such_command(name, &root));
    }
    let command = root.find_subcommand_mut(name).expect("it was found a moment ago");
    Ok(format!("{}\n", command.render_long_help()))
}

/// The error about a word that is no command of `root` in this version, with the one that was probably meant.
pub(crate) fn no_such_command(name: &str, root: &Command) -> CommandError {
    let what = format!("`{name}`");
    let error = CommandError::usage(&what, "no such command", "a command", "`help` lists the commands");
    error.or_meant(name, root.get_subcommands().map(Command::get_name))
}

/// What clap refuses about a command, in the form of all other errors. `file` is that of [`overview`].
pub(crate) fn usage_error(error: &clap::Error, command: &Command, file: &str) -> CommandError {
    if let Some(own) = own_error(error) {
        return own;
    }
    let found = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::MissingRequiredArgument, Some(missing)) => {
            let missing = missing.to_string().replace(['<', '>'], "");
            format!("no {}", missing.replace("FILE", file))
        }
        _ => {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            first.trim_start_matches("error: ").to_owned()
        }
    };
    let name = command.get_name();
    CommandError::usage(
        &format!("`{name}`"),
        &found,
        &format!("`{}`", form(command, file)),
        &format!("type `help {name}` for its flags and an example"),
    )
}

/// The error of an argument that was read by one of our own functions; `None` if clap found the fault itself.
pub(crate) fn own_error(error: &clap::Error) -> Option<CommandError> {
    error.source()?.downcast_ref::<CommandError>().cloned()
}
