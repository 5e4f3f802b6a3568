//! The public HTTP API as golden tables. Users' scripts depend on every row: add rows, but do not change them.
//!
//! A request is written as `METHOD TARGET BODY`. `TEXT` stands for the content of a file, and `UUID` for a server's UUID.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use serde_json::Value;

use crate::commands::Command;
use crate::commands::cluster::elect::Elect;
use crate::commands::cluster::snapshot::SnapshotAction;
use crate::commands::error::CommandError;
use crate::commands::http_request::HttpRequest;
use crate::commands::syntax::{ClusterCommand, CommandSyntax};

/// Each row has a command line, the request that it sends, and its arguments in the audit log if it is audited.
const SENT: &str = include_str!("../../tests/golden/http-sent.txt");

/// Each row has a request that the command line never sends but other clients may, and the equivalent command line.
const ACCEPTED: &str = include_str!("../../tests/golden/http-accepted.txt");

/// Requests that get the status 400.
const REFUSED: &str = include_str!("../../tests/golden/http-refused.txt");

const OPENAPI: &str = include_str!("../../docs/reference/openapi.json");

#[derive(Parser)]
#[allow(clippy::large_enum_variant, reason = "one value exists at a time")]
#[command(no_binary_name = true)]
enum CommandLine {
    #[command(flatten)]
    Peer(CommandSyntax),
    #[command(subcommand)]
    Cluster(ClusterCommand),
}

fn rows(table: &str) -> impl Iterator<Item = Vec<String>> {
    let expand = |cell: &str| {
        let cell = cell.trim().replace("\\n", "\n");
        cell.replace("UUID", "3e11fa47-71ca-11e1-9e33-c80aa9429562")
    };
    table.trim().lines().map(move |row| row.split('|').map(expand).collect())
}

/// Parses a command line, and fills in the file's text as if the file had been read.
fn typed(line: &str) -> Command {
    let mut command: Command = match CommandLine::try_parse_from(line.split(' ')).expect(line) {
        CommandLine::Peer(command) => command.into(),
        CommandLine::Cluster(command) => command.into(),
    };
    if let Some(file) = command.job_text() {
        file.text = "TEXT".into();
    }
    if let Command::Snapshot(snapshot) = &mut command
        && let SnapshotAction::Restore(restore) = &mut snapshot.action
    {
        restore.text = "TEXT".into();
    }
    command
}

/// Clears the options that only the command line handles.
fn without_local_options(mut command: Command) -> Command {
    if let Some(file) = command.job_text() {
        file.from.clear();
    }
    match &mut command {
        Command::Submit(submit) => (submit.wait, submit.timeout) = (false, Duration::ZERO),
        Command::Purge(purge) => purge.yes = false,
        Command::Resync(resync) => {
            resync.yes = false;
            resync.timeout = Duration::ZERO;
        }
        Command::Elect(elect) => {
            *elect = Elect {
                name: elect.name.clone(),
                step: elect.step.clone(),
                ..Elect::default()
            }
        }
        Command::Snapshot(snapshot) => match &mut snapshot.action {
            SnapshotAction::Save(save) => save.path = PathBuf::new(),
            SnapshotAction::Restore(restore) => restore.file = PathBuf::new(),
            _ => {}
        },
        _ => {}
    }
    command
}

/// Finds the route of a request, as the listener does, and reads the command.
fn receive(text: &str) -> (HttpRequest, Result<Command, CommandError>) {
    let mut words = text.splitn(3, ' ');
    let [method, target, body] = [(); 3].map(|()| words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let found = Command::routes().into_iter().find_map(|(route, read)| {
        let name = route
            .path
            .split('/')
            .zip(path.split('/'))
            .find(|(part, _)| part.starts_with('{'));
        let name = name.map_or("", |(_, name)| name);
        let request = HttpRequest {
            route,
            name: name.into(),
            query: query.into(),
            body: body.into(),
        };
        (route.to_string().replace("NAME", name) == format!("{method} {path}")).then_some((request, read))
    });
    let (request, read) = found.expect(text);
    let command = read(&request);
    (request, command)
}

/// Normalizes a request, so that the order of JSON fields and of query parameters does not affect comparisons.
fn canonical(text: &str) -> String {
    let mut words: Vec<&str> = text.split(['&', ' ']).collect();
    if words.iter().all(|word| word.contains('=')) {
        words.sort_unstable();
    }
    serde_json::from_str::<Value>(text).map_or_else(|_| words.join(" "), |json| json.to_string())
}

fn parts(request: &HttpRequest) -> [String; 3] {
    let target = request.target();
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let body = String::from_utf8_lossy(&request.body);
    [
        format!("{:?} {path}", request.route.method),
        canonical(query),
        canonical(&body),
    ]
}

#[test]
fn commands_map_to_requests_and_audit_records() {
    for row in rows(SENT) {
        let sent = typed(&row[0]);
        let (request, received) = receive(&row[1]);
        assert_eq!(parts(&sent.to_request()), parts(&request), "{row:?}");
        let received = received.expect(&row[1]);
        let audited = received.access().is_change().then(|| canonical(&received.arguments()));
        assert_eq!(audited, row.get(2).map(|arguments| canonical(arguments)), "{row:?}");
        assert_eq!(without_local_options(received), without_local_options(sent), "{row:?}");
    }
}

#[test]
fn every_route_is_in_the_table() {
    let covered: Vec<_> = rows(SENT).map(|row| receive(&row[1]).0.route).collect();
    for (route, _) in Command::routes() {
        assert!(covered.contains(&route), "{route}");
    }
}

#[test]
fn http_defaults_match_cli_defaults() {
    for row in rows(ACCEPTED) {
        let received = without_local_options(receive(&row[0]).1.expect(&row[0]));
        assert_eq!(received, without_local_options(typed(&row[1])), "{row:?}");
    }
}

#[test]
fn invalid_unknown_and_local_parameters_are_refused() {
    for row in rows(REFUSED) {
        assert_eq!(receive(&row[0]).1.expect_err(&row[0]).kind.status(), 400, "{row:?}");
    }
}

#[test]
fn holds_precondition_is_passed_to_command() {
    for action in ["resume", "restart"] {
        let (_, command) = receive(&format!("POST /v1/jobs/orders/{action}?expect_holds=0123"));
        assert!(
            format!("{command:?}").contains(r#"expect_holds: Some("0123")"#),
            "{command:?}"
        );
    }
}

#[test]
fn openapi_matches_served_routes() {
    let others = ["GET /metrics", "GET /metrics/tables", "GET /v1/health", "GET /v1/ready"].map(str::to_owned);
    let routes = Command::routes().into_iter();
    let routes = routes.map(|(route, _)| format!("{} {}", route.method, route.path));
    let served: BTreeSet<_> = routes.chain(others).collect();
    let openapi: Value = serde_json::from_str(OPENAPI).expect("JSON");
    let mut described = BTreeSet::new();
    for (path, item) in openapi["paths"].as_object().expect("paths") {
        let methods = item.as_object().expect(path).keys();
        described.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let differing: Vec<_> = served.symmetric_difference(&described).collect();
    assert!(differing.is_empty(), "update docs/reference/openapi.json: {differing:?}");
}

#[test]
fn openapi_covers_all_cli_parameters() {
    let openapi: Value = serde_json::from_str(OPENAPI).expect("JSON");
    for row in rows(SENT) {
        let request = receive(&row[1]).0;
        let operation = &openapi["paths"][request.route.path][request.route.method.as_str().to_lowercase()];
        for (name, _) in request.query.split('&').filter_map(|pair| pair.split_once('=')) {
            let mut parameters = operation["parameters"].as_array().into_iter().flatten();
            assert!(parameters.any(|known| known["name"] == name), "`{name}` of {row:?}");
        }
        let body = &operation["requestBody"];
        assert!(request.body.is_empty() || body.is_object(), "the body of {row:?}");
        if let Ok(Value::Object(fields)) = serde_json::from_slice(&request.body) {
            let known = &body["content"]["application/json"]["schema"]["properties"];
            assert!(fields.keys().all(|name| known[name].is_object()), "a field of {row:?}");
        }
    }
}

#[test]
fn switch_polling_sends_its_id() {
    let Command::Switch(switch) = typed("switch orders") else {
        panic!("not a switch");
    };
    assert_eq!(HttpRequest::new(&switch.poll_command("abc")).query, "id=abc");
}
