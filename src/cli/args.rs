//! The syntax of the command line: the commands that a peer runs, and those that this program runs locally.
//!
//! Parsed by clap and executed by `run`. Each peer command defines its arguments in its own file (`commands`). A usage error
//! exits with code 2.

use std::path::PathBuf;

use clap::{Arg, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;

use crate::cli::client::PeerFlags;
use crate::cli::convert::Convert;
use crate::cli::copy::CopyCommand;
use crate::cli::init::Init;
use crate::cli::keygen::Keygen;
use crate::cli::mirror::Mirror;
use crate::cli::secret::SecretCommand;
use crate::cli::shell::ShellArgs;
use crate::commands::help;
use crate::commands::syntax::{ClusterCommand, CommandSyntax};
use crate::node::flags::NodeFlags;

const HELP_HEADER: &str = "\
peer replicates MySQL. To begin: `peer copy`, or `peer start` and `peer init`.

Usage: peer COMMAND [OPTIONS]
";

const HELP_FOOTER: &str = "\
Exit codes: 0 done, 1 refused or failed, 2 usage error, 3 no peer answered.
";

/// Returns the definition of the command line, with its help texts.
pub fn definition() -> clap::Command {
    let root = Cli::command();
    let overview = format!("{HELP_HEADER}\n{}{HELP_FOOTER}", help::overview(&root));
    let globals: Vec<Arg> = root.get_arguments().cloned().collect();
    hide_unused_options(root, &globals).override_help(overview)
}

/// Global options may stand before the command, so every command accepts them. Its help shows only those that it uses.
fn hide_unused_options(command: clap::Command, globals: &[Arg]) -> clap::Command {
    let name = command.get_name().to_owned();
    let unused = globals.iter().filter(|option| !uses_option(&name, option.get_id().as_str()));
    command
        .args(unused.map(|option| option.clone().hide(true)))
        .mut_subcommands(|subcommand| hide_unused_options(subcommand, globals))
}

/// `command` is the last word of a command's name. An option that is hidden for a noun is also hidden for its subcommands.
fn uses_option(command: &str, option: &str) -> bool {
    match command {
        "start" | "join" | "completions" | "help" => false,
        // These need no peer.
        "copy" | "init" | "convert" | "keygen" | "secret" | "explain" | "version" | "inspect" => option == "json",
        // These are not recorded in the audit log.
        "status" | "jobs" | "members" | "show" | "history" | "conflicts" | "wait" | "check" | "plan" | "grants" | "audit"
        | "list" => option != "reason",
        "shell" => option != "json" && option != "reason",
        _ => true,
    }
}

/// `peer …`
#[derive(Clone, Debug, Parser)]
#[command(name = "peer", version, disable_help_subcommand = true, subcommand_required = true)]
pub struct Cli {
    /// Print one JSON object on standard output instead of text
    #[arg(long, global = true, display_order = 100)]
    pub json: bool,
    /// Which peer to ask, and as whom.
    #[command(flatten)]
    pub peer: PeerFlags,
    /// What to do.
    #[command(subcommand)]
    pub command: CliCommand,
}

/// The subcommands.
#[derive(Clone, Debug, Subcommand)]
pub enum CliCommand {
    /// A command that a peer runs.
    #[command(flatten)]
    Peer(CommandSyntax),
    Copy(CopyCommand),
    Init(Init),
    Convert(Convert),
    /// Audit log, snapshots, standby clusters and leader election
    #[command(subcommand)]
    Cluster(CliClusterCommand),
    /// Create the key that lets peers trust each other
    Keygen(Keygen),
    /// Start the first peer of a cluster, in the foreground
    #[command(after_help = "Example: peer start --name sh-1 --datacenter shanghai --data-dir data/sh-1")]
    Start(NodeFlags),
    /// Start a peer and join through any member
    #[command(after_help = "Example: peer join --seed 10.0.0.1:7420 --name bj-1 --datacenter beijing --key-file cluster.key")]
    Join {
        /// The address of a member; may be repeated. Adds to `seeds` in cluster.toml
        #[arg(long = "seed", value_name = "HOST[:PORT]")]
        seeds: Vec<String>,
        /// The remaining options for running a peer.
        #[command(flatten)]
        flags: NodeFlags,
    },
    /// Manage the database passwords on this machine
    Secret {
        /// What to do with them.
        #[command(subcommand)]
        command: SecretCommand,
    },
    /// Open an interactive shell on a peer
    Shell(ShellArgs),
    /// Print a completion script
    #[command(after_help = "Example: peer completions bash > /etc/bash_completion.d/peer")]
    Completions {
        /// The shell to print the script for
        shell: Shell,
        /// Print the job names instead. The completion script calls this
        #[arg(long, hide = true)]
        jobs: bool,
    },
    /// Show a command's options and an example
    Help {
        /// A command, optionally followed by its subcommand
        command: Vec<String>,
        /// Write the man pages of all commands into this folder instead. The packages are built with this
        #[arg(long, hide = true, value_name = "FOLDER", conflicts_with = "command")]
        man_pages: Option<PathBuf>,
    },
    /// Any other word.
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Clone, Debug, Subcommand)]
pub enum CliClusterCommand {
    #[command(flatten)]
    Peer(ClusterCommand),
    Mirror(Mirror),
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::commands::Command;

    fn help_of(command: &str) -> String {
        let line = format!("peer {command} --help");
        definition()
            .try_get_matches_from(line.split_whitespace())
            .expect_err("help")
            .to_string()
    }

    #[test]
    fn help_lists_every_command_once_under_a_heading() {
        let text = help_of("");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        let headings: Vec<&str> = text.lines().filter(|line| line.ends_with(':')).collect();
        assert_eq!(headings[0], "Common commands:");
        assert!(text.split("\n\n").all(|section| section.lines().count() <= 10), "{text}");
        assert!(text.lines().count() <= 62, "{text}");
        for command in definition().get_subcommands() {
            assert_eq!(text.matches(&format!("\n  {} ", command.get_name())).count(), 1, "{command}");
        }
    }

    #[test]
    fn help_shows_only_the_options_that_apply() {
        let all = ["--json", "--address", "--token-file", "--ca ", "--peer-user", "--reason"];
        for (command, count) in [
            ("start", 0),
            ("copy", 1),
            ("secret list", 1),
            ("cluster snapshot inspect", 1),
            ("status", 5),
            ("node drain", 6),
            ("alerts mute", 6),
        ] {
            let text = help_of(command);
            let shown: Vec<&str> = all.into_iter().filter(|option| text.contains(option)).collect();
            assert_eq!(shown, all[..count], "{text}");
        }
    }

    #[test]
    fn status_rejects_conflicting_options() {
        for options in ["--watch", "--series", "--lags --watch", "a --lags", "a --watch --series"] {
            assert!(
                Cli::try_parse_from(format!("peer status {options}").split(' ')).is_err(),
                "{options}"
            );
        }
    }

    #[test]
    fn arguments_are_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn global_flags_work_in_any_position() {
        for words in [["peer", "--json", "status", "orders"], ["peer", "status", "orders", "--json"]] {
            assert!(Cli::try_parse_from(words).expect("good").json);
        }
    }

    #[test]
    fn join_accepts_zero_or_more_seeds() {
        assert!(Cli::try_parse_from(["peer", "join", "--config", "cluster.toml"]).is_ok());
        let cli = Cli::try_parse_from(["peer", "join", "--seed", "a", "--seed", "b:1", "--meta", "rack=r1"]).expect("good");
        let CliCommand::Join { seeds, flags } = cli.command else {
            panic!("not a join")
        };
        assert_eq!(seeds, ["a", "b:1"]);
        assert_eq!(flags.meta, [("rack".to_owned(), "r1".to_owned())]);
    }

    #[test]
    fn wait_timeout_accepts_units() {
        let cli = Cli::try_parse_from(["peer", "submit", "f", "--wait", "--timeout", "90s"]).expect("good");
        let CliCommand::Peer(CommandSyntax::Plain(Command::Submit(flags))) = cli.command else {
            panic!("not a submit")
        };
        assert_eq!(flags.timeout, Duration::from_secs(90));
        assert!(Cli::try_parse_from(["peer", "submit", "f", "--wait", "--timeout", "soon"]).is_err());
    }
}
