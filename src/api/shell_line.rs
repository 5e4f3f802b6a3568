//! Splits one line of the shell into words, and parses them with the same clap arguments as the command line.
//!
//! Used by the shell and by `peer shell`, which must know where a job's text ends.

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};

use crate::commands::arguments::JobText;
use crate::commands::error::CommandError;
use crate::commands::syntax::{ClusterCommand, CommandSyntax};
use crate::commands::{Command, help};

/// Options whose value extends to the end of the line, with or without quotes.
const FREE_TEXT: &[&str] = &["--reason"];

/// Marks that the text of a job follows.
const TEXT_FOLLOWS: &str = "<<EOF";

/// What `help` prints below the commands.
const HELP_MORE: &str = "Everywhere:
  COMMAND --json        Print one JSON object instead of text
  COMMAND --reason TEXT Record a reason in the audit log
  <<EOF                 Enter a job file, ending with the line EOF
";

/// One line of the shell.
#[derive(Debug, Parser)]
#[command(name = "", no_binary_name = true, disable_help_subcommand = true)]
pub(crate) struct ShellLine {
    /// The reason to record in the audit log
    #[arg(long, global = true, value_name = "TEXT")]
    pub reason: Option<String>,
    /// What it asks for.
    #[command(subcommand)]
    pub request: ShellRequest,
}

impl ShellLine {
    fn plain(request: ShellRequest) -> Self {
        Self { reason: None, request }
    }
}

/// What a line asks for.
#[derive(Clone, Debug, PartialEq, Subcommand)]
pub(crate) enum ShellRequest {
    /// A command of the peer.
    #[command(flatten)]
    Run(CommandSyntax),
    /// Show the audit log, with `cluster audit`
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Log in with a token
    Auth {
        /// The token that `peer token add` printed
        token: String,
    },
    /// Enable changes, with the code shown in the greeting
    ///
    /// This proves that the client is not a program that was tricked into connecting.
    Hello {
        /// The word from the greeting
        word: String,
    },
    /// List the commands, or show a command's flags
    #[command(alias = "?")]
    Help {
        /// The command to describe
        command: Vec<String>,
    },
    /// Close the connection (exit does the same)
    #[command(alias = "exit")]
    Quit,
}

/// Returns the terminator of the here-document that this line starts, even if the line is invalid; `None` if it starts none.
pub(crate) fn heredoc_terminator(line: &str) -> Option<String> {
    // `<< EOF` with a space is invalid, but the user will still send the job's text after it.
    let line = line.replace("<< ", "<<");
    let words = with_free_text(words(&line));
    words
        .iter()
        .find_map(|word| JobText::from_argument(word).end_line().map(str::to_owned))
}

/// Whether the answer to this line is to be JSON.
pub(crate) fn is_json(line: &str) -> bool {
    words(line).iter().any(|word| word == "--json")
}

/// Reads one line; `None` if it is empty or a comment.
///
/// # Errors
/// The line is not a valid shell command. The error shows the correct usage.
pub(crate) fn read(line: &str) -> Result<Option<ShellLine>, CommandError> {
    let mut words = words(line);
    words.retain(|word| word != "--json");
    let words = with_free_text(words);
    let Some(name) = words.iter().find(|word| !word.starts_with('-')) else {
        return match words.first().map(String::as_str) {
            None => Ok(None),
            Some("-h" | "--help") => Ok(Some(ShellLine::plain(ShellRequest::Help { command: Vec::new() }))),
            Some(flag) => Err(help::no_such_command(flag, &ShellLine::command())),
        };
    };
    let read = match ShellLine::try_parse_from(&words) {
        Ok(read) => read,
        Err(error) => {
            let root = ShellLine::command();
            let (path, command) = find_command(&root, &words);
            if path.is_empty() {
                return Err(help::no_such_command(name, &root));
            }
            if error.kind() != ErrorKind::DisplayHelp {
                return Err(help::usage_error(&error, &path.join(" "), command, TEXT_FOLLOWS));
            }
            ShellLine::plain(ShellRequest::Help { command: path })
        }
    };
    let mut command: Command = match read.request.clone() {
        ShellRequest::Run(CommandSyntax::Status(status)) if status.watch => {
            let fix = "run `peer status JOB --watch` in a terminal";
            return Err(CommandError::usage("`status`", "--watch in the shell", "`status JOB`", fix));
        }
        ShellRequest::Run(command) => command.into(),
        ShellRequest::Cluster(command) => command.into(),
        _ => return Ok(Some(read)),
    };
    command.check_for_shell()?;
    check_text(name, &mut command)?;
    Ok(Some(read))
}

/// Returns the leading words that name a command, such as `node drain`, and that command.
fn find_command<'a>(mut command: &'a clap::Command, words: &[String]) -> (Vec<String>, &'a clap::Command) {
    let mut path = Vec::new();
    for word in words.iter().filter(|word| !word.starts_with('-')) {
        let Some(subcommand) = command.find_subcommand(word) else {
            break;
        };
        path.push(word.clone());
        command = subcommand;
    }
    (path, command)
}

/// Requires a job's text to be given as a here-document, because the shell cannot read files.
fn check_text(name: &str, command: &mut Command) -> Result<(), CommandError> {
    let Some(text) = command.job_text().filter(|text| text.end_line().is_none()) else {
        return Ok(());
    };
    Err(CommandError::usage(
        &format!("`{name}`"),
        &format!("`{}`; the shell cannot read files, but `peer {name} FILE` can", text.from),
        &format!("`{name} <<EOF`, followed by the text and a line containing only EOF"),
        &format!("type `help {name}` for its flags and an example"),
    ))
}

/// Splits at white space outside double quotes, and drops the quotes. A word that begins with `#` begins a comment.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut is_quoted = false;
    for c in line.chars() {
        match c {
            '"' => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            c if c.is_whitespace() && !is_quoted => words.extend(word.take()),
            '#' if word.is_none() => break,
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

/// Joins all words after a free-text option into a single value, so that users need not quote the text.
fn with_free_text(mut words: Vec<String>) -> Vec<String> {
    if let Some(at) = words.iter().position(|word| FREE_TEXT.contains(&word.as_str())) {
        let text = words[at + 1..].join(" ");
        words[at].push_str(&format!("={text}"));
        words.truncate(at + 1);
    }
    words
}

/// What `help` prints: all commands, or one with its flags.
///
/// # Errors
/// There is no such command.
pub(crate) fn help_text(command: &[String]) -> Result<String, CommandError> {
    if command.is_empty() {
        return Ok(help::overview(&ShellLine::command()) + HELP_MORE);
    }
    help::details(ShellLine::command(), command)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::commands::error::CommandErrorKind;

    fn read_one(text: &str) -> ShellRequest {
        read(text).expect(text).expect("a request").request
    }

    /// Returns the only fault of an invalid line.
    fn refused(text: &str) -> String {
        let error = read(text).expect_err(text);
        assert!(
            matches!(error.kind, CommandErrorKind::Usage | CommandErrorKind::Invalid),
            "{error}"
        );
        error.to_string()
    }

    /// Parses words as a shell line. The command line uses the same arguments, so these tests cover only shell-specific syntax.
    fn typed(words: &[&str]) -> ShellRequest {
        ShellLine::try_parse_from(words).expect("good").request
    }

    #[test]
    fn splits_at_whitespace_outside_quotes() {
        for text in [
            "status orders --json",
            "--json status orders",
            "  status\torders --json\r",
            "status orders # now",
        ] {
            assert_eq!(read_one(text), typed(&["status", "orders"]), "{text}");
        }
        assert!(is_json("status orders --json") && !is_json("status orders"));
        assert_eq!(
            read_one("set orders link.rate=\"10 MB/s\" apply.group_transactions=5"),
            typed(&["set", "orders", "link.rate=10 MB/s", "apply.group_transactions=5"])
        );
        for nothing in ["", "  ", "# a comment", "--json"] {
            assert!(read(nothing).expect(nothing).is_none());
        }
    }

    #[test]
    fn reason_needs_no_quotes() {
        let gtid = "3e11fa47-71ca-11e1-9e33-c80aa9429562:7";
        let expected = typed(&["skip", "orders", gtid, "--reason", "it's known"]);
        for reason in ["it's known", "\"it's known\"", "it's known --json"] {
            assert_eq!(
                read_one(&format!("skip orders {gtid} --reason {reason}")),
                expected,
                "{reason}"
            );
        }
        for bad in [
            format!("skip orders {gtid}"),
            format!("skip orders {gtid} --reason"),
            format!("skip orders {gtid} {gtid} --reason r"),
            format!("skip --reason r orders {gtid}"),
        ] {
            refused(&bad);
        }
    }

    #[test]
    fn wrong_argument_count_shows_usage() {
        for (text, found) in [
            ("pause", "pause JOB"),
            ("pause", "no JOB"),
            ("pause a b", "`b`"),
            ("jobs now", "now"),
            ("set orders", "set JOB KEY=VALUE..."),
            ("revert orders two", "two"),
            ("node drain a/b", "a/b"),
            ("node drain", "node drain PEER"),
            ("node", "node COMMAND"),
            ("drain a", "did you mean `node drain`"),
            ("status orders --watch", "in a terminal"),
            ("hello", "hello WORD"),
            ("purge orders", "--yes"),
            ("purge orders --target", "--yes"),
            ("submit <<EOF --wait", "--wait"),
            ("plan", "no JOB|<<EOF"),
            ("plan <<", "peer plan FILE"),
            ("plan orders.toml", "peer plan FILE"),
            ("grants orders.toml", "peer grants FILE"),
            ("cluster snapshot save a.snap", "cannot read or write files"),
            ("explode", "no such command"),
            ("statsu orders", "did you mean `status`"),
        ] {
            let error = refused(text).replace('\'', "`");
            assert!(error.contains(found), "{text}: {error}");
        }
    }

    #[test]
    fn parses_heredoc_terminator() {
        for text in [
            "submit --update --expect-version 3 <<'EOF'",
            "plan <<\"EOF\" --json",
            "grants <<EOF",
        ] {
            assert_eq!(heredoc_terminator(text).as_deref(), Some("EOF"), "{text}");
        }
        assert_eq!(heredoc_terminator("grants orders"), None);
        assert_eq!(
            heredoc_terminator("submit --updat <<EOF").as_deref(),
            Some("EOF"),
            "a refused line has a text, too"
        );
        assert_eq!(heredoc_terminator("submit << EOF").as_deref(), Some("EOF"));
        assert_eq!(heredoc_terminator("skip orders u:1 --reason see <<this"), None);
    }

    #[test]
    fn all_help_spellings_work() {
        for (text, command) in [("?", None), ("help", None), ("-h", None), ("status -h", Some("status"))] {
            let command = command.into_iter().map(str::to_owned).collect();
            assert_eq!(read_one(text), ShellRequest::Help { command }, "{text}");
        }
        assert_eq!(read_one("exit"), ShellRequest::Quit);
        let text = help_text(&[]).expect("the overview");
        assert!(text.starts_with("Common commands:\n"), "{text}");
        for command in ShellLine::command().get_subcommands() {
            assert!(text.contains(&format!("\n  {} ", command.get_name())), "{command}");
        }
        assert_eq!(read_one("node drain -h"), read_one("help node drain"));
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(
            help_text(&["submit".into()])
                .expect("one command")
                .contains("--expect-version")
        );
        assert!(help_text(&["explode".into()]).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_line_parses_or_fails_with_reason(text in ".{0,200}") {
            if let Err(refusal) = read(&text) {
                prop_assert!(!refusal.faults.0[0].fix.is_empty());
            }
        }
    }
}
