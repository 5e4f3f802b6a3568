//! `peer secret set`, `allow`, `limit`, `trust` and `list`: the database passwords stored on this machine.
//!
//! These commands use only local files and contact no peer, so access depends on write permission for the folder, not on network
//! access. A password is read from the terminal without echo, or from standard input; it is never printed.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use itertools::Itertools;
use peer_flow::login::ServerTrust;
use peer_flow::login::secrets::{self, ListedSecret, NewPassword, SecretError, SecretStore, parse_endpoint};
use peer_flow::text_file::{TextError, TextReader, credential};
use peer_replication::job::Task;
use peer_replication::job::database::address;
use peer_replication::scope::{AllowedSchemas, TableLimits};
use peer_replication::secret::{AccessRequest, SecretPolicy, SecretUse};

use crate::cli::address::is_peer_configured;
use crate::cli::client::{Client, PeerFlags};
use crate::cli::input::read_job_file;
use crate::cli::secret_trust::{CaFlags, TrustFlags, absolute, current_pins, more_pins};
use crate::commands::error::CommandError;
use crate::config::job::parse_job;
use crate::node;
use crate::node::flags::NodeFlags;
use crate::telemetry::terminal;

const PACKAGE_CONFIG: &str = "/etc/peer/cluster.toml";

/// What can be done with secrets.
#[derive(Clone, Debug, Subcommand)]
pub enum SecretCommand {
    /// Store a password on this machine, for the given databases only; the password is read from a prompt or from standard input
    #[command(after_help = "Example: peer secret set orders-src --for 172.100.9.1:3306 --use read")]
    #[command(group(ArgGroup::new("passwordless").args(["client_cert", "socket"]).multiple(true)))]
    Set {
        /// The name by which jobs refer to the secret: password = { secret = "NAME" }
        name: String,
        /// A database that the password may be sent to, written as in the job file; may be repeated
        #[arg(long = "for", required = true, value_name = "HOST:PORT")]
        endpoints: Vec<String>,
        /// The allowed uses: read (a source), write (a target), switch, objects, accounts, mask (the key of a hash) [default: read, or the current setting]
        #[arg(long = "use", value_name = "USE", value_delimiter = ',')]
        uses: Vec<SecretUse>,
        /// Allow only this schema (a trailing * is a wildcard); may be repeated [default: all, or the current setting]
        #[arg(long = "schema", value_name = "SCHEMA")]
        schemas: Vec<String>,
        /// Approve the account and the schemas of this job file, and allow only those in addition to --use and --schema
        #[arg(long, value_name = "FILE")]
        job: Option<PathBuf>,
        #[command(flatten)]
        trust: Box<TrustFlags>,
        /// A file that contains the password, instead of a prompt
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// A client certificate in PEM format, for REQUIRE X509 or for Kafka with mutual TLS [default: none, or the current setting]
        #[arg(long, value_name = "FILE", requires = "client_key")]
        client_cert: Option<PathBuf>,
        /// The private key of that certificate
        #[arg(long, value_name = "FILE", requires = "client_cert")]
        client_key: Option<PathBuf>,
        /// Store no password, for a socket login or for Kafka brokers that need only the client certificate
        #[arg(long, requires = "passwordless", conflicts_with = "password_file")]
        no_password: bool,
        /// Where the peer is.
        #[command(flatten)]
        place: SecretLocation,
    },
    /// Allow more uses, schemas or databases for a secret; to replace the lists, use `set`
    #[command(after_help = "Example: peer secret allow orders-src --use write,switch")]
    Allow {
        /// Name of the secret
        name: String,
        /// read, write, switch, objects, accounts or mask
        #[arg(
            long = "use",
            value_name = "USE",
            value_delimiter = ',',
            required_unless_present_any = ["schemas", "endpoints"]
        )]
        uses: Vec<SecretUse>,
        /// A schema to add, if the secret is limited to certain schemas; may be repeated
        #[arg(long = "schema", value_name = "SCHEMA")]
        schemas: Vec<String>,
        /// Another database that the password may be sent to; the certificate that it presents now is trusted; may be repeated
        #[arg(long = "for", value_name = "HOST:PORT")]
        endpoints: Vec<String>,
        /// Where the peer is.
        #[command(flatten)]
        place: SecretLocation,
    },
    /// Limit a source's secret to the tables, columns, rows and masks of a job file
    #[command(after_help = "Example: peer secret limit orders-src --to orders.toml")]
    Limit {
        /// Name of the secret
        name: String,
        /// The job file whose rules replace the current limits
        #[arg(long, value_name = "FILE", required_unless_present = "remove")]
        to: Option<PathBuf>,
        /// Remove the limits
        #[arg(long, conflicts_with = "to")]
        remove: bool,
        /// Where the peer is.
        #[command(flatten)]
        place: SecretLocation,
    },
    /// Trust the certificates that a secret's databases present now, or the CA that issues them
    #[command(after_help = "Example: peer secret trust orders-src")]
    Trust {
        /// Name of the secret
        name: String,
        /// Keep the trusted certificates, and add those of these servers behind a proxy [default: the secret's databases]
        #[arg(long, value_name = "HOST:PORT", num_args = 0.., conflicts_with = "server_ca")]
        add: Option<Vec<String>>,
        #[command(flatten)]
        ca: CaFlags,
        /// Where the peer is.
        #[command(flatten)]
        place: SecretLocation,
    },
    /// List the secrets on this machine and their databases, without the passwords
    List {
        /// Where the peer is.
        #[command(flatten)]
        place: SecretLocation,
    },
}

/// Which peer of this machine is meant, as for `start`.
#[derive(Clone, Debug, Default, Args)]
pub struct SecretLocation {
    /// The peer's cluster.toml
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The peer's data folder
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: Option<PathBuf>,
}

/// Runs a `secret` subcommand.
///
/// # Errors
/// The arguments are invalid, or a file or a database cannot be read.
pub(crate) fn run(command: &SecretCommand, is_json: bool) -> Result<(), CommandError> {
    match command {
        SecretCommand::Set {
            name,
            endpoints,
            uses,
            schemas,
            job,
            trust,
            password_file,
            client_cert,
            client_key,
            no_password,
            place,
        } => {
            let store = store(place)?;
            let client_files = client_cert
                .iter()
                .chain(client_key)
                .map(std::path::absolute)
                .collect::<Result<Vec<_>, _>>();
            let client_files = client_files.unwrap_or_default();
            secrets::read_pem(&client_files).map_err(|error| refuse(name, &error))?;
            let endpoints = endpoints.iter().map(|text| endpoint(text)).collect::<Result<Vec<_>, _>>()?;
            let password = match password_file {
                Some(path) => {
                    secrets::read_password_file(path).map_err(|error| refuse(name, &error))?;
                    NewPassword::File(absolute(path)?)
                }
                None if *no_password => NewPassword::Text(String::new()),
                None => NewPassword::Text(read_password(name)?),
            };
            // Keep the existing uses and schemas unless new ones are given, so that changing the password does not widen what the
            // secret allows.
            let before = store
                .list()
                .into_iter()
                .flatten()
                .find(|secret| secret.name == *name)
                .unwrap_or_default();
            if before.problem.is_some() {
                // Overwriting a file that cannot be read would discard its pins and limits.
                store.endpoints(name).map_err(|error| refuse(name, &error))?;
            }
            let trust = if *uses == [SecretUse::Mask] {
                ServerTrust::default()
            } else {
                trust.resolve(name, &endpoints, &before)?
            };
            let before = before.policy;
            if before.uses().contains(&SecretUse::Mask) {
                require_same_key(&store, name, &password)?;
            }
            let uses = if uses.is_empty() {
                before.uses().iter().copied().collect::<Vec<_>>()
            } else {
                uses.clone()
            };
            let schemas = if schemas.is_empty() {
                before.schemas().clone()
            } else {
                AllowedSchemas::new(schemas.clone())
            };
            let mut policy = SecretPolicy::new(uses, schemas)
                .with_jobs(before.jobs().clone())
                .with_limits(before.limits().cloned());
            if let Some(file) = job {
                policy = read_request(file, name)?
                    .record(Some(&policy), &[])
                    .map_err(CommandError::invalid)?;
            }
            let written = store.set(name, &endpoints, &trust, &policy, password);
            let written = written.and_then(|file| {
                if client_files.is_empty() {
                    Ok(file)
                } else {
                    store.set_client_certificate(name, &client_files)
                }
            });
            let file = written.map_err(|error| refuse(name, &error))?;
            terminal::eprint_line(&format!("The secret allows {policy}."));
            let key = if *no_password && trust.socket.is_none() {
                "client_certificate"
            } else if policy.uses().iter().eq([&SecretUse::Mask]) {
                "hash"
            } else {
                "password"
            };
            print_result(name, key, &endpoints, &trust.certificates, &file, is_json);
            Ok(())
        }
        SecretCommand::Allow {
            name,
            uses,
            schemas,
            endpoints,
            place,
        } => {
            let store = store(place)?;
            if !endpoints.is_empty() {
                let endpoints = endpoints.iter().map(|text| endpoint(text)).collect::<Result<Vec<_>, _>>()?;
                add_endpoints(&store, name, &endpoints)?;
            }
            let policy = store.allow(name, uses, schemas).map_err(|error| refuse(name, &error))?;
            print_policy(&policy, is_json);
            Ok(())
        }
        SecretCommand::Limit { name, to, place, .. } => {
            let limits = to.as_deref().map(read_limits).transpose()?;
            let policy = store(place)?.limit(name, limits).map_err(|error| refuse(name, &error))?;
            print_policy(&policy, is_json);
            Ok(())
        }
        SecretCommand::Trust {
            name,
            add: Some(servers),
            place,
            ..
        } => {
            let store = store(place)?;
            let endpoints = store.endpoints(name).map_err(|error| refuse(name, &error))?;
            let servers = servers.iter().map(|text| endpoint(text)).collect::<Result<Vec<_>, _>>()?;
            let pins = more_pins(&listed(&store, name)?, if servers.is_empty() { &endpoints } else { &servers })?;
            let file = store.extend(name, &[], &pins).map_err(|error| refuse(name, &error))?;
            print_result(
                name,
                "password",
                &endpoints,
                &listed(&store, name)?.trust.certificates,
                &file,
                is_json,
            );
            Ok(())
        }
        SecretCommand::Trust { name, ca, place, .. } => {
            let store = store(place)?;
            let endpoints = store.endpoints(name).map_err(|error| refuse(name, &error))?;
            let pins = match ca.resolve(&endpoints)? {
                None => current_pins(&listed(&store, name)?, &endpoints)?,
                ca => ServerTrust {
                    ca,
                    ..ServerTrust::default()
                },
            };
            let file = store.trust(name, &pins).map_err(|error| refuse(name, &error))?;
            print_result(name, "password", &endpoints, &pins.certificates, &file, is_json);
            Ok(())
        }
        SecretCommand::List { place } => {
            let store = store(place)?;
            let secrets = store.list().map_err(|error| refuse("all", &error))?;
            if is_json {
                terminal::print_line(&serde_json::json!({ "folder": store.folder(), "secrets": secrets }).to_string());
            } else {
                terminal::eprint_line(&format!("{} in {}", secrets.len(), store.folder().display()));
                secrets.iter().for_each(|secret| terminal::print_line(&line(secret)));
            }
            Ok(())
        }
    }
}

fn listed(store: &SecretStore, name: &str) -> Result<ListedSecret, CommandError> {
    // Unlike the list, this says why a secret is missing or unusable.
    store.endpoints(name).map_err(|error| refuse(name, &error))?;
    let all = store.list().map_err(|error| refuse(name, &error))?;
    Ok(all.into_iter().find(|secret| secret.name == name).unwrap_or_default())
}

/// Binds a secret to more databases. Their certificates are pinned only if the secret recognizes its servers that way.
fn add_endpoints(store: &SecretStore, name: &str, endpoints: &[String]) -> Result<(), CommandError> {
    let secret = listed(store, name)?;
    let trust = &secret.trust;
    let mut pins = ServerTrust::default();
    if trust.socket.is_some() || !trust.certificates.is_empty() || trust.has_only_keys() {
        for endpoint in endpoints.iter().filter(|endpoint| !secret.endpoints.contains(endpoint)) {
            let more = more_pins(&secret, std::slice::from_ref(endpoint))?;
            pins.certificates.extend(more.certificates);
            pins.public_keys.extend(more.public_keys);
        }
    }
    store.extend(name, endpoints, &pins).map_err(|error| refuse(name, &error))?;
    terminal::eprint_line(&format!("The secret is for {}.", listed(store, name)?.endpoints.join(", ")));
    Ok(())
}

/// Returns what a job file asks of the server for which it names the secret `name`.
fn read_request(file: &Path, name: &str) -> Result<AccessRequest, CommandError> {
    let spec = parse_job(&read_job_file(file)?).map_err(CommandError::invalid)?;
    let request = |task| AccessRequest::new(&spec, task, address(spec.database(task)));
    let requests = [Task::Source, Task::Sink].map(request).into_iter();
    requests
        .filter(|request| request.secret() == Some(name))
        .exactly_one()
        .map_err(|_| {
            CommandError::local(
                &file.display().to_string(),
                &format!("a job that does not name the secret `{name}` for exactly one of its servers"),
                "",
                "give the source and the target a secret each",
            )
        })
}

fn read_limits(file: &Path) -> Result<TableLimits, CommandError> {
    let text = read_job_file(file)?;
    let limits = TableLimits::of(&parse_job(&text).map_err(CommandError::invalid)?.scope());
    if limits.allows_unused_names() {
        return Err(CommandError::local(
            &file.display().to_string(),
            "rules that would allow a masked table or column under a new name",
            "limits that still hold after a rename on the source",
            "name each table in [[tables]], and list the `columns` of those with masks",
        ));
    }
    Ok(limits)
}

fn print_policy(policy: &SecretPolicy, is_json: bool) {
    terminal::print_line(&if is_json {
        serde_json::json!(policy).to_string()
    } else {
        format!("The secret allows {policy}.")
    });
}

/// Refuses to overwrite the key of a hash, because nothing could restore it.
fn require_same_key(store: &SecretStore, name: &str, new: &NewPassword) -> Result<(), CommandError> {
    let endpoints = store.endpoints(name).unwrap_or_default();
    let old = endpoints
        .iter()
        .find_map(|endpoint| store.password(name, endpoint, |_| None).ok());
    let new = match new {
        NewPassword::Text(text) => text.clone(),
        NewPassword::File(path) => secrets::read_password_file(path).map_err(|error| refuse(name, &error))?,
    };
    if old.is_some_and(|old| old.text == new) {
        return Ok(());
    }
    Err(CommandError::local(
        &format!("secret `{name}`"),
        "another key, with which jobs may have hashed their rows",
        "a new name, or the same key",
        &format!(
            "to change the key, move {} to a backup, repeat the command, and run `peer resync JOB`",
            store.folder().join(format!("{name}.toml")).display()
        ),
    ))
}

/// `key` is the setting of a job file that refers to the secret.
fn print_result(name: &str, key: &str, endpoints: &[String], certificates: &[String], file: &Path, is_json: bool) {
    if is_json {
        let summary = serde_json::json!({ "name": name, "endpoints": endpoints, "certificates": certificates, "file": file });
        return terminal::print_line(&summary.to_string());
    }
    terminal::print_line(&file.display().to_string());
    terminal::eprint_line(&format!(
        "for {}; in the job: {key} = {{ secret = \"{name}\" }}",
        endpoints.join(", ")
    ));
}

fn line(secret: &ListedSecret) -> String {
    let file = secret.password_file.as_ref().map(|path| format!(" from {}", path.display()));
    let problem = secret.problem.as_ref().map(|problem| format!(" NOT USED: {problem}"));
    let proof = match (&secret.trust.socket, &secret.trust.ca) {
        (Some(socket), _) => format!(" (as {} through {})", socket.user, socket.path.display()),
        (None, Some(ca)) => format!(" (CA {})", ca.file.display()),
        (None, None) if !secret.trust.certificates.is_empty() => String::new(),
        (None, None) if !secret.trust.public_keys.is_empty() => " (RSA key, no certificate known)".to_owned(),
        (None, None) => " (no certificate known)".to_owned(),
    };
    let jobs: String = secret
        .policy
        .jobs()
        .keys()
        .map(|job| format!("; approves job {job}"))
        .join("");
    let cleartext = if secret.trust.cleartext { " (clear text allowed)" } else { "" };
    format!(
        "{:<20} for {}{proof}{cleartext}{}: {}{jobs}{}",
        secret.name,
        secret.endpoints.join(", "),
        file.unwrap_or_default(),
        secret.policy,
        problem.unwrap_or_default()
    )
}

fn refuse(name: &str, error: &SecretError) -> CommandError {
    CommandError::failed(error.fault(format!("secret `{name}`")))
}

/// Returns the secret store of the local peer, which is located through the flags, the `PEER_*` variables and cluster.toml.
pub(super) fn store(place: &SecretLocation) -> Result<SecretStore, CommandError> {
    let is_named = place.config.is_some() || place.data_dir.is_some() || is_peer_configured();
    let addressed = std::env::var_os("PEER_ADDRESS")
        .map(PathBuf::from)
        .filter(|folder| !is_named && folder.is_dir());
    let is_packaged = !is_named && addressed.is_none() && !Path::new("data").exists();
    let packaged = Some(PathBuf::from(PACKAGE_CONFIG)).filter(|file| is_packaged && file.exists());
    let flags = NodeFlags {
        config: place.config.clone().or(packaged),
        data_dir: place.data_dir.clone().or(addressed),
        ..NodeFlags::default()
    };
    let config = node::read_config(&flags)?;
    // Fail now: a secret stored in a folder that no peer reads would go unnoticed until a job needs it.
    if !is_named && !config.data_dir.exists() {
        return Err(CommandError::usage(
            "secret",
            &format!("no peer keeps its data in `{}`", config.data_dir.display()),
            "the cluster.toml or data folder of the peer on this machine",
            "set PEER_CONFIG or PEER_DATA_DIR; `peer secret` also takes --config FILE or --data-dir FOLDER",
        ));
    }
    Ok(config.secrets)
}

/// Returns the secrets in the folder that `--address` names, or else those that `peer secret` would use. If that finds no peer, as in
/// another working directory, the running peer is asked for its folder.
pub(super) fn peer_store(peer: &PeerFlags) -> Result<SecretStore, CommandError> {
    let store_in = |data_dir| store(&SecretLocation { config: None, data_dir });
    // clap also fills `address` from PEER_ADDRESS, which must not override PEER_DATA_DIR here.
    let is_from_flag = peer.address != std::env::var("PEER_ADDRESS").ok();
    let folder = peer
        .address
        .as_ref()
        .map(PathBuf::from)
        .filter(|path| is_from_flag && path.is_dir());
    match store_in(folder) {
        Err(error) if !is_peer_configured() => {
            let data_dir = Client::new(peer)?.local_data_dir().ok_or(error)?;
            store_in(Some(data_dir))
        }
        found => found,
    }
}

fn endpoint(text: &str) -> Result<String, CommandError> {
    parse_endpoint(text).ok_or_else(|| {
        CommandError::usage(
            "--for",
            &format!("`{text}`"),
            "the host and port of a database, written as in the job file",
            "--for 10.0.0.9:3306",
        )
    })
}

fn read_password(name: &str) -> Result<String, CommandError> {
    let failed = |error: TextError| {
        CommandError::local(
            &format!("password of `{name}`"),
            &error.to_string(),
            "a password in UTF-8, typed or on standard input",
            "printenv VARIABLE | peer secret set NAME --for HOST:PORT",
        )
    };
    let text = if std::io::stdin().is_terminal() {
        let terminal = console::Term::stderr();
        let asked = terminal.write_str(&format!("password for `{name}`: "));
        asked.and_then(|()| terminal.read_secure_line()).map_err(TextError::from)
    } else {
        TextReader::CREDENTIAL.read_from(std::io::stdin())
    };
    credential(&text.map_err(failed)?).map(str::to_owned).map_err(failed)
}
