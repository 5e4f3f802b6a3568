//! The actions that store a job's secrets with `peer secret set`.

use crate::diagnostic::action::{Action, shell_line};
use crate::diagnostic::{Diagnostic, ErrorCode};
use crate::job::database::{DatabaseSpec, Secret, address};
use crate::job::kafka::KafkaSink;
use crate::job::{JobSpec, SinkSpec, Task};

/// Describes a password or a mask key that `task` needs, and that no peer has.
pub fn missing_secret(spec: &JobSpec, task: Task, name: &str) -> Diagnostic {
    let (side, usage) = match task {
        Task::Source => ("source", "read"),
        Task::Sink => ("target", "write"),
    };
    let database = spec.database(task);
    let addresses = task_addresses(spec, task);
    let is_login = matches!(&database.password, Secret::Named(login) if login == name);
    let (code, fix) = match (&*spec.sink, task) {
        _ if !is_login => (ErrorCode::MaskKeyUnusable, create_mask_key(name, &addresses)),
        (SinkSpec::Kafka(sink), Task::Sink) if database.user.is_empty() => {
            (ErrorCode::SecretMissing, store_client_certificate(sink))
        }
        _ => {
            let instruction = format!("on a peer near the {side}, have the password of `{}` ready", database.user);
            let store = Action::shell(set_command(name, &addresses, &["--use", usage]))
                .note("If nobody knows the password, first give the account a new one.");
            (ErrorCode::SecretMissing, Action::manual(instruction).then(store))
        }
    };
    Diagnostic::new(
        code,
        format!("secret `{name}` for the {side}"),
        "no peer has this secret",
        "",
        fix,
    )
}

/// `addresses` are those of the source's servers.
pub fn create_mask_key(name: &str, addresses: &[String]) -> Action {
    let store = set_command(name, addresses, &["--use", "mask"]);
    Action::shell(format!("openssl rand -hex 32 | {store}"))
        .note("Run this once, in the source's site, and only if the key has never existed. All peers there need the same file.")
}

pub fn store_client_certificate(sink: &KafkaSink) -> Action {
    let has_password = !sink.endpoint.user.is_empty();
    let mut options = vec!["--use", "write", "--client-cert", "CERT", "--client-key", "KEY"];
    if !has_password {
        options.push("--no-password");
    }
    let store = |name| {
        Action::shell(set_command(name, &addresses(&sink.brokers()), &options))
            .note("Store a certificate that the brokers trust, on each machine that may run the sink.")
    };
    if let Secret::Named(name) = &sink.endpoint.password {
        return store(name.as_str());
    }
    let key = if has_password { "password" } else { "client_certificate" };
    store("NAME").then(Action::edit_job(format!("set {key} = {{ secret = \"NAME\" }} under [sink]")))
}

pub(super) fn set_command(name: &str, addresses: &[String], options: &[&str]) -> String {
    let mut words = vec!["peer", "secret", "set", name];
    words.extend(addresses.iter().flat_map(|address| ["--for", address.as_str()]));
    words.extend(options);
    shell_line(words)
}

/// Returns every address to which the task's secrets must be bound.
pub(super) fn task_addresses(spec: &JobSpec, task: Task) -> Vec<String> {
    addresses(&spec.servers(task))
}

/// A job does not list the members of a server group, so they get a placeholder.
fn addresses(servers: &[DatabaseSpec]) -> Vec<String> {
    let address_of = |server: &DatabaseSpec| match server.group() {
        Some(_) => "EACH_MEMBER:PORT".to_owned(),
        None => address(server),
    };
    servers.iter().map(address_of).collect()
}
