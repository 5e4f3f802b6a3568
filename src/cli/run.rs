//! Runs one command and returns its exit code.
//!
//! Called by `main`; reaches a peer through `client`. Data goes to stdout, and messages go to stderr.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Instant;

use clap::FromArgMatches;
use peer_replication::diagnostic::redactable::Audience;

use crate::cli::administrator::job_spec;
use crate::cli::args::{Cli, CliClusterCommand, CliCommand, definition};
use crate::cli::client::Client;
use crate::cli::input::read_file;
use crate::cli::output::{is_confirmed, print_view};
use crate::cli::secret;
use crate::cli::{
    completions, create_accounts, elect, logs, man_pages, prepare_switch, promote, rejoin, resync, snapshot, watch, watch_job,
    watch_switch, watch_verification,
};
use crate::commands::access::token::TokensView;
use crate::commands::arguments::read_job;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::inspect::explain::ExplainView;
use crate::commands::inspect::version::VersionView;
use crate::commands::job::grants::PrintGrants;
use crate::commands::job::job_or_text::JobOrText;
use crate::commands::job::switch::Switch;
use crate::commands::syntax::{CommandSyntax, StatusArgs};
use crate::commands::text::WIDTH_DEFAULT;
use crate::commands::{Command, CommandResponse, ResponseText, help};
use crate::node::{self, Mode};
use crate::telemetry::terminal;

pub fn main() -> ExitCode {
    let arguments = definition().try_get_matches();
    let cli = match arguments.and_then(|arguments| Cli::from_arg_matches(&arguments)) {
        Ok(cli) => cli,
        Err(error) => match help::parser_error(&error) {
            // Search the raw arguments for `--json`, because it may come after the argument that clap rejected.
            Some(own) => return failed(&own, std::env::args().any(|word| word == "--json")),
            None => error.exit(),
        },
    };
    match run(&cli) {
        Ok(code) => ExitCode::from(code),
        // Show local errors without redaction, because they come from the user's own database login. Errors from a peer have
        // already been redacted as needed.
        Err(error) => failed(&error.rendered(Audience::Operator), cli.json),
    }
}

fn failed(error: &CommandError, is_json: bool) -> ExitCode {
    if is_json {
        terminal::print_line(&serde_json::to_string(error).expect("strings always serialize"));
    } else {
        terminal::eprint_line(&error.to_string());
    }
    ExitCode::from(error.kind.exit_code())
}

fn run(cli: &Cli) -> Result<u8, CommandError> {
    match &cli.command {
        CliCommand::Peer(CommandSyntax::Status(StatusArgs {
            job: Some(job),
            watch: true,
            ..
        })) => return watch_job::follow(&Client::new(&cli.peer)?, job, cli.json),
        CliCommand::Peer(command) => return run_peer_command(cli, command.clone().into()),
        CliCommand::Cluster(CliClusterCommand::Peer(command)) => return run_peer_command(cli, command.clone().into()),
        CliCommand::Cluster(CliClusterCommand::Mirror(mirror)) => mirror.run(&cli.peer, cli.json)?,
        CliCommand::Copy(copy) => return copy.run(cli.json),
        CliCommand::Init(init) => init.run(cli.json)?,
        CliCommand::Convert(convert) => convert.run(cli.json)?,
        CliCommand::Shell(shell) => shell.run(&Client::new(&cli.peer)?)?,
        CliCommand::Secret { command } => secret::run(command, cli.json)?,
        CliCommand::Keygen(keygen) => keygen.run(cli.json)?,
        CliCommand::Start(flags) => node::run(&Mode::Start, flags)?,
        CliCommand::Join { seeds, flags } => node::run(&Mode::Join { seeds: seeds.clone() }, flags)?,
        CliCommand::Completions { jobs: true, .. } => terminal::print(&completions::job_names(&Client::new(&cli.peer)?)?),
        CliCommand::Completions { shell, .. } => terminal::print(&completions::script(*shell)),
        CliCommand::Help {
            man_pages: Some(folder), ..
        } => man_pages::write(folder)?,
        CliCommand::Help { command, .. } if command.is_empty() => terminal::print(&definition().render_help().to_string()),
        CliCommand::Help { command, .. } => terminal::print(&help::details(definition(), command)?),
        CliCommand::Other(words) => {
            let word = words.first().map(String::as_str).unwrap_or_default();
            return Err(help::no_such_command(word, &definition()));
        }
    }
    Ok(0)
}

/// Sends a command to the peer, unless some or all of its work is done in this process.
fn run_peer_command(cli: &Cli, command: Command) -> Result<u8, CommandError> {
    match &command {
        Command::Version(_) => print_view(&VersionView::local(), cli.json),
        Command::Explain(explain) => print_view(&ExplainView::new(&explain.code)?, cli.json),
        Command::Elect(election) => return elect::run(&Client::new(&cli.peer)?, election, cli.json),
        Command::Snapshot(command) => snapshot::run(&Client::new(&cli.peer)?, command, cli.json)?,
        Command::Grants(grants @ PrintGrants { apply: Some(sides), .. }) => {
            let spec = match grants.job.clone() {
                JobOrText::Name(job) => job_spec(&Client::new(&cli.peer)?, &job)?,
                JobOrText::Text(mut file) => {
                    read_file(&mut file)?;
                    read_job(&file.text)?.with_default_tls().single("`grants`")?
                }
            };
            create_accounts::run(&spec, sides, grants, &cli.peer, cli.json)?;
        }
        Command::Logs(request) => logs::run(&Client::new(&cli.peer)?, request, cli.json)?,
        Command::Promote(promotion) => promote::run(promotion, &cli.peer, cli.json)?,
        Command::Rejoin(request) => return rejoin::run(request, &cli.peer, cli.json),
        Command::Switch(
            switch @ Switch {
                prepare: Some(sides), ..
            },
        ) => {
            if let Some(view) = prepare_switch::run(switch, sides, &cli.peer, cli.json)? {
                print_view(&view, cli.json);
                return Ok(exit_code(&view));
            }
        }
        Command::Resync(request) if request.dry_run => {
            return resync::preview(&Client::new(&cli.peer)?, request, cli.json).map(|view| exit_code(&view));
        }
        _ => return ask(&Client::new(&cli.peer)?, command, cli.json),
    }
    Ok(0)
}

/// Runs a command on a peer and prints the answer.
fn ask(client: &Client, mut command: Command, is_json: bool) -> Result<u8, CommandError> {
    if let Some(text) = command.job_text() {
        read_file(text)?;
    }
    confirm(&command)?;
    if let Command::Switch(switch) = &mut command {
        switch.announce_hook();
    }
    let (json, answer) = final_response(client, &mut command)?;
    if let (Command::Submit(submit), CommandResponse::Submit(submitted)) = (&command, &answer)
        && submit.wait
    {
        terminal::eprint(&answer.text(WIDTH_DEFAULT));
        let follow = |job| {
            watch::follow(client, job, submit.timeout, is_json, |status| {
                Ok(watch::success_message(status))
            })
        };
        let code = follow(submitted)?;
        return match &submitted.reverse {
            Some(reverse) if code == 0 => follow(reverse),
            _ => Ok(code),
        };
    }
    if let (Command::Resync(request), CommandResponse::Resync(requested)) = (&command, &answer)
        && request.wait
    {
        return resync::follow(client, requested, request.timeout, is_json);
    }
    if let (Command::Verify(verify), CommandResponse::Verify(view)) = (&command, &answer)
        && view.is_running()
        && !verify.show
        && !verify.stop
    {
        watch_verification::follow(client, verify)?;
        return ask(client, Command::Verify(verify.poll_command()), is_json);
    }
    if let (Command::Switch(switch), CommandResponse::Switch(begun)) = (&command, &answer)
        && switch.should_wait()
    {
        let ended = watch_switch::follow(client, switch, begun.clone(), is_json)?;
        if is_json {
            print_view(&ended, is_json);
        }
        return Ok(exit_code(&ended));
    }
    if is_json {
        terminal::print_line(json.trim_end());
    } else if let CommandResponse::Token(TokensView { token: Some(token), .. }) = &answer {
        // Print only the token on stdout, so that `TOKEN=$(peer token add …)` works.
        terminal::print_line(token);
        terminal::eprint(
            &answer
                .text(WIDTH_DEFAULT)
                .lines()
                .skip(1)
                .flat_map(|line| [line, "\n"])
                .collect::<String>(),
        );
    } else {
        terminal::print(&answer.text(WIDTH_DEFAULT));
    }
    // A stopped comparison has no verdict, but the command has done what it was asked to do.
    let is_stop = matches!(&command, Command::Verify(verify) if verify.stop);
    Ok(if is_stop { 0 } else { exit_code(&answer) })
}

/// Returns the exit code for an answer, and prints its faults if it reports a failure.
fn exit_code(answer: &impl ResponseText) -> u8 {
    let Some(refusal) = answer.refusal() else { return 0 };
    if !refusal.is_empty() {
        terminal::eprint_line(&refusal.to_string());
    }
    CommandErrorKind::Failed.exit_code()
}

/// Returns the answer, both as JSON and parsed. A `wait` command is repeated until it finishes or times out.
fn final_response(client: &Client, command: &mut Command) -> Result<(String, CommandResponse), CommandError> {
    loop {
        let asked_at = Instant::now();
        let json = client.request(&command.to_request(), command.time_max())?;
        let answer = command
            .parse_response(&json)
            .map_err(|error| client.not_a_peer(&error.to_string()))?;
        let spent = asked_at.elapsed();
        match (&mut *command, &answer) {
            (Command::Wait(wait), CommandResponse::Wait(view)) if view.is_pending() && spent < wait.timeout => {
                wait.timeout -= spent
            }
            _ => return Ok((json, answer)),
        }
    }
}

/// Asks for confirmation on the terminal before a destructive command, unless `--yes` was given.
fn confirm(command: &Command) -> Result<(), CommandError> {
    let (name, job, question) = match command {
        Command::Purge(purge) if !purge.yes => {
            let question = format!(
                "purge job `{}` and its progress? Its tables on the target are kept.",
                purge.job
            );
            ("purge", &purge.job, question)
        }
        Command::Resync(resync) if !resync.yes => {
            let tables: Vec<String> = resync.tables.iter().map(ToString::to_string).collect();
            let tables = if tables.is_empty() {
                "all tables".to_owned()
            } else {
                tables.join(", ")
            };
            let question = format!("replace the rows of {tables} on the target with those of the source?");
            ("resync", &resync.job, question)
        }
        _ => return Ok(()),
    };
    if !std::io::stdin().is_terminal() {
        return Err(CommandError::usage(
            name,
            "cannot ask for confirmation: standard input is not a terminal",
            &format!("`peer {name} JOB --yes`"),
            "add --yes",
        ));
    }
    if is_confirmed(&question) {
        return Ok(());
    }
    Err(CommandError::local(
        &format!("{name} of `{job}`"),
        "not confirmed; nothing was changed",
        "y",
        "answer y, or add --yes",
    ))
}
