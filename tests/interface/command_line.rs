//! Commands and options, from the model that the program parses its arguments with.

use clap::{Arg, ArgAction, Command, FromArgMatches};
use peer::cli::args::{Cli, CliCommand, definition};

use super::facts::{Facts, breaks};
use super::release::{assert_all_keep, assert_all_lines_hold};

#[test]
fn commands_and_options_are_kept() {
    assert_all_keep("commands.txt", &facts_of(definition()));
}

/// The model does not show which values and combinations of options are accepted.
#[test]
fn documented_command_lines_still_parse() {
    assert_all_lines_hold("command-lines.txt", |line| {
        let matches = definition().try_get_matches_from(shlex::split(line).unwrap());
        match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
            Ok(cli) if matches!(cli.command, CliCommand::Other(_)) => Err("no such command".to_owned()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    });
}

#[test]
fn renamed_option_is_a_break_unless_an_alias_remains() {
    let breaks_after = |change: fn(Arg) -> Arg| {
        let changed = definition().mut_subcommand("purge", |purge| purge.mut_arg("yes", change));
        breaks(&facts_of(definition()), &facts_of(changed))
    };
    assert_eq!(breaks_after(|yes| yes.long("force")), ["peer purge --yes"]);
    assert_eq!(breaks_after(|yes| yes.required(true)), ["peer purge: requires --yes"]);
    assert!(breaks_after(|yes| yes.long("force").alias("yes")).is_empty());
}

fn facts_of(mut root: Command) -> Facts {
    root.build();
    let mut facts = Facts::new();
    describe_command("peer", &root, &mut facts);
    facts
}

fn describe_command(path: &str, command: &Command, facts: &mut Facts) {
    facts.insert(path.to_owned());
    if command.is_subcommand_required_set() {
        facts.insert(format!("{path}: requires a subcommand"));
    }
    let is_inherited = |argument: &Arg| path != "peer" && (argument.is_global_set() || argument.get_id() == "help");
    for argument in command.get_arguments().filter(|argument| !is_inherited(argument)) {
        let names = names(argument);
        if argument.is_required_set() {
            facts.insert(format!("{path}: requires {}", names[0]));
        }
        for name in names {
            facts.insert(format!("{path} {name}"));
            facts.extend(
                properties(argument)
                    .iter()
                    .map(|property| format!("{path} {name}: {property}")),
            );
        }
    }
    // clap adds a subcommand `help` to each noun, with a copy of the noun's subcommands.
    for subcommand in command
        .get_subcommands()
        .filter(|sub| path == "peer" || sub.get_name() != "help")
    {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            describe_command(&format!("{path} {name}"), subcommand, facts);
        }
    }
}

/// A positional argument is named by its position, as in `<1>`.
fn names(argument: &Arg) -> Vec<String> {
    let long = argument
        .get_long()
        .into_iter()
        .chain(argument.get_all_aliases().unwrap_or_default());
    let short = argument.get_short().into_iter();
    let short = short.chain(argument.get_all_short_aliases().unwrap_or_default());
    let mut names: Vec<String> = long.map(|name| format!("--{name}")).collect();
    names.extend(short.map(|letter| format!("-{letter}")));
    names.extend(argument.get_index().map(|index| format!("<{index}>")));
    names
}

fn properties(argument: &Arg) -> Vec<String> {
    let values = argument.get_num_args().unwrap();
    let traits = [
        (argument.is_global_set(), "global"),
        (values.min_values() == 0 && !argument.is_positional(), "flag"),
        (values.takes_values() && !argument.is_positional(), "takes a value"),
        (matches!(argument.get_action(), ArgAction::Append), "repeatable"),
        (argument.is_require_equals_set(), "requires ="),
    ];
    let present = traits.into_iter().filter(|(is_present, _)| *is_present);
    let mut properties: Vec<String> = present.map(|(_, name)| name.to_owned()).collect();
    properties.extend(argument.get_env().map(|name| format!("variable {}", name.display())));
    properties.extend(argument.get_value_delimiter().map(|mark| format!("split at {mark}")));
    if values.takes_values() {
        let defaults = argument.get_default_values().iter();
        properties.extend(defaults.map(|value| format!("default \"{}\"", value.display())));
        for choice in argument.get_possible_values() {
            properties.extend(choice.get_name_and_aliases().map(|name| format!("value {name}")));
        }
    }
    properties
}
