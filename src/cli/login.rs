//! Logs the user of the command line in to a MySQL server: finds the password, and remembers the server's certificate, as ssh does.
//!
//! Anyone may have written a job file. A server that such a file names is used with the user's password or operating system
//! identity only after the user has accepted it, and a server in `known_servers` is verified whatever TLS settings the file has.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::PathBuf;

use nix::unistd::{User, geteuid};
use peer_flow::login::secrets;
use peer_mysql::connector::{Connector, Database};
use peer_mysql::error::Error;
use peer_mysql::error::error_fix::PRINT_KEY_FINGERPRINT;
use peer_mysql::protocol::authentication::Identity;
use peer_mysql::protocol::login::server_certificate;
use peer_mysql::server::local_server::{listens_at, local_addresses};
use peer_mysql::session::Session;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::{CommandLineLogin, DatabaseSpec, Secret, TlsMode, is_loopback};

use crate::cli::database_url::{ChosenBy, DatabaseUrl, UrlKind};
use crate::cli::known_servers::{KnownServers, pin};
use crate::cli::option_files;
use crate::cli::output;
use crate::commands::error::CommandError;
use crate::telemetry::terminal;

/// Stands for the certificate of a server without TLS in `accepted_servers`.
const PLAIN_TEXT: &str = "plain-text";
const ER_ACCESS_DENIED: u16 = 1045;
const ER_ACCESS_DENIED_NO_PASSWORD: u16 = 1698;

/// Logs in to the server in `url`. `side` is `source` or `target`.
///
/// # Errors
/// The server is unreachable, presents a different certificate than last time, is not accepted, or refuses the account.
pub(super) async fn log_in(connector: &Connector, url: &DatabaseUrl, side: &str) -> Result<(Database, Session), CommandError> {
    if url.uses_socket {
        return log_in_through_socket(connector, url, side).await;
    }
    let (user, stored) = stored_account(url, side)?;
    let local = match stored {
        None if url.chosen_by != ChosenBy::User => passwordless_socket(connector, url, &user).await,
        _ => None,
    };
    let known = KnownServers::certificates();
    let has_own_settings = url.chosen_by == ChosenBy::User || url.password.is_some();
    let (certificate, is_new) = match (&url.certificate, url.tls) {
        (Some(given), _) if has_own_settings => (Some(given.clone()), false),
        (None, Some(TlsMode::Disabled | TlsMode::VerifyCa | TlsMode::VerifyIdentity)) if has_own_settings => (None, false),
        // A job file cannot turn off TLS for a server whose certificate the user knows.
        (None, Some(TlsMode::Disabled)) if matches!(known.check(&url.address(), None), Ok(true)) => (None, false),
        _ => {
            let shown = match &local {
                Some(local) => local.certificate.clone(),
                None => server_certificate(&url.host, url.port)
                    .await
                    .map_err(|error| CommandError::failed(error.diagnostic()))?,
            };
            let is_new = known.check(&url.address(), shown.as_deref())?;
            if is_new && shown.is_some() {
                KnownServers::keys().require_unknown(&url.address())?;
            }
            if let Some(given) = url.certificate.as_ref().filter(|given| Some(*given) != shown.as_ref()) {
                let repair = "correct `certificate` in the job file";
                return Err(known.impersonation(&url.address(), shown.as_deref(), &format!("sha256:{given}"), repair));
            }
            (shown, is_new)
        }
    };
    if let Some(digits) = certificate.as_ref().filter(|_| is_new) {
        terminal::eprint_line(&format!(
            "First connection to {}. Its certificate is\n  sha256:{digits}",
            url.address()
        ));
    }
    // Knowing a server's certificate is not consent, because the user may have logged in there with another password.
    let accepted = KnownServers::accepted();
    if certificate.is_none() {
        confirm_plain_text(url)?;
    } else if is_new && url.chosen_by == ChosenBy::User {
        confirm_certificate(url)?;
    }
    let was_accepted = certificate
        .as_ref()
        .is_some_and(|digits| accepted.contains(&url.address(), &pin(digits)));
    let mut is_accepted = was_accepted || url.chosen_by != ChosenBy::JobFile { is_trusted: false };
    if !is_accepted && !has_own_settings && io::stdin().is_terminal() {
        is_accepted = output::is_confirmed(&format!(
            "The job's {side} is {}. Log in with your credentials?",
            url.address()
        ));
        if !is_accepted {
            return Err(not_accepted(url));
        }
    }
    let socket = local.map(|local| local.path);
    let password = match stored {
        None if socket.is_none() => ask_password(url, &user, side)?,
        stored => stored.unwrap_or_default(),
    };
    if !is_accepted && !has_own_settings && (socket.is_some() || !password.is_empty()) {
        return Err(not_accepted(url));
    }
    let verified = DatabaseUrl {
        certificate,
        socket,
        ..url.clone()
    };
    let account = || connector.database(&database_at(&verified, &user, password.clone()));
    let mut database = account();
    let mut session = Session::connect(&database).await;
    if let Err(Error::UnprovenServer {
        public_key: Some(digits),
        ..
    }) = &session
    {
        accept_key(url, digits, is_accepted)?;
        database = account();
        session = Session::connect(&database).await;
    }
    let session = session.map_err(|error| login_failure(&error, url, side))?;
    if let Some(digits) = database.tls_certificate.as_ref().filter(|_| is_new && is_accepted) {
        terminal::eprint_line(&match known.add(&url.address(), &pin(digits)) {
            Ok(()) => format!("  It is now remembered in {}.", known.file.display()),
            Err(error) => format!("  It cannot be remembered in {}: {error}", known.file.display()),
        });
    }
    let is_consent = is_accepted && !was_accepted && url.chosen_by != ChosenBy::User;
    if let Some(digits) = database.tls_certificate.as_ref().filter(|_| is_consent)
        && let Err(error) = accepted.add(&url.address(), &pin(digits))
    {
        terminal::eprint_line(&format!(
            "Your consent cannot be remembered in {}: {error}",
            accepted.file.display()
        ));
    }
    Ok((database, session))
}

/// Remembers the RSA key of a server without TLS, unless the user knows another key or a certificate at its address.
fn accept_key(url: &DatabaseUrl, digits: &str, is_accepted: bool) -> Result<(), CommandError> {
    let address = url.address();
    let known = KnownServers::keys();
    if !is_accepted {
        return Err(not_accepted(url));
    }
    KnownServers::certificates().check(&address, None)?;
    known.check(&address, Some(digits))?;
    terminal::eprint_line(&format!(
        "{address} has no TLS, and asks for the password. Its RSA key is\n  sha256:{digits}"
    ));
    if io::stdin().is_terminal() && !output::is_confirmed("Trust this key?") {
        return Err(CommandError::failed(Diagnostic::new(
            ErrorCode::ServerNotAccepted,
            format!("server {address}"),
            "you have not trusted its key, so no password was sent",
            "",
            format!("compare it with what {PRINT_KEY_FINGERPRINT}, and run the command again"),
        )));
    }
    let file = known.file.display().to_string();
    let added = known.add(&address, &pin(digits));
    added.map_err(|error| CommandError::local(&file, &error.to_string(), "", "make the file writable"))?;
    terminal::eprint_line(&format!("  It is now remembered in {file}."));
    Ok(())
}

/// Asks on a terminal whether the certificate that was just printed is the server's.
fn confirm_certificate(url: &DatabaseUrl) -> Result<(), CommandError> {
    if !io::stdin().is_terminal() || output::is_confirmed("Trust this certificate?") {
        return Ok(());
    }
    Err(CommandError::failed(Diagnostic::new(
        ErrorCode::ServerNotAccepted,
        format!("server {}", url.address()),
        "you have not trusted its certificate, so no password was sent",
        "",
        "compare the fingerprint with that of server-cert.pem in the server's data directory, and run the command again",
    )))
}

/// Requires consent before a command reaches another machine without TLS. Consent on a terminal is remembered.
pub(super) fn confirm_plain_text(url: &DatabaseUrl) -> Result<(), CommandError> {
    let address = url.address();
    let accepted = KnownServers::accepted();
    let (is_decided, option) = match url.chosen_by {
        ChosenBy::User => (url.tls.is_some(), "?tls=disabled to the URL".to_owned()),
        // The other modes fail without TLS.
        ChosenBy::JobFile { is_trusted } => (
            is_trusted || !matches!(url.tls, Some(TlsMode::Preferred | TlsMode::Disabled)),
            format!("--trust-server {}", secrets::shell_word(&address)),
        ),
    };
    if is_decided || is_loopback(&url.host) || accepted.contains(&address, PLAIN_TEXT) {
        return Ok(());
    }
    let question = format!("The connection to {address} has no TLS. Send the data over the network unencrypted?");
    if io::stdin().is_terminal() && output::is_confirmed(&question) {
        return accepted.add(&address, PLAIN_TEXT).map_err(|error| {
            let file = accepted.file.display().to_string();
            CommandError::local(
                &file,
                &error.to_string(),
                "",
                &format!("make the file writable, or add {option}"),
            )
        });
    }
    Err(CommandError::failed(Diagnostic::new(
        ErrorCode::UnencryptedConnection,
        format!("server {address}"),
        "a connection without TLS, so nothing was sent",
        "",
        format!("use TLS, or add {option} to accept plain text"),
    )))
}

/// Asks for a password only if the server does not accept the operating system user. It never falls back to TCP, where a different
/// server may be listening.
async fn log_in_through_socket(
    connector: &Connector,
    url: &DatabaseUrl,
    side: &str,
) -> Result<(Database, Session), CommandError> {
    let system_user = || Some(User::from_uid(geteuid()).ok()??.name);
    let url = &DatabaseUrl {
        socket: Some(url.socket.clone().unwrap_or_else(option_files::socket)),
        user: named_user(url)?.or_else(system_user),
        ..url.clone()
    };
    let (user, stored) = stored_account(url, side)?;
    let can_ask = stored.is_none() && io::stdin().is_terminal();
    let mut database = connector.database(&database_at(url, &user, stored.unwrap_or_default()));
    let mut session = Session::connect(&database).await;
    if can_ask && session.as_ref().is_err_and(is_access_denied) {
        database = connector.database(&database_at(url, &user, ask_password(url, &user, side)?));
        session = Session::connect(&database).await;
    }
    Ok((database, session.map_err(|error| login_failure(&error, url, side))?))
}

struct LocalSocket {
    path: PathBuf,
    /// SHA-256 of the certificate that the server presents there; `None` without TLS.
    certificate: Option<String>,
}

/// Returns this machine's default socket, if it belongs to the server at `url` and `user` needs no password there.
async fn passwordless_socket(connector: &Connector, url: &DatabaseUrl, user: &str) -> Option<LocalSocket> {
    let addresses = local_addresses(&url.host).await?;
    let path = option_files::socket();
    let local = DatabaseUrl {
        socket: Some(path.clone()),
        tls: None,
        certificate: None,
        ..url.clone()
    };
    let database = connector.database(&database_at(&local, user, String::new()));
    let mut session = Session::connect(&database).await.ok()?;
    let is_same_server = listens_at(&mut session, &addresses, url.port).await.unwrap_or(false);
    let identity = session.identity().cloned();
    session.close().await;
    match identity? {
        Identity::Socket { certificate } if is_same_server => Some(LocalSocket { path, certificate }),
        _ => None,
    }
}

fn database_at(url: &DatabaseUrl, user: &str, password: String) -> DatabaseSpec {
    DatabaseSpec {
        host: url.host.clone(),
        port: url.port,
        user: user.to_owned(),
        password: Secret::CommandLine(Box::new(CommandLineLogin {
            password,
            public_keys: KnownServers::keys().fingerprints(&url.address()),
            socket: url.socket.clone(),
            allows_cleartext: url.allows_cleartext,
        })),
        tls: if url.certificate.is_some() {
            TlsMode::Required
        } else {
            url.tls.unwrap_or_default()
        },
        tls_ca: url.ca.clone(),
        tls_certificate: url.certificate.clone(),
        ignores_binlog: false,
    }
}

fn is_access_denied(error: &Error) -> bool {
    matches!(error.server_code(), Some(ER_ACCESS_DENIED | ER_ACCESS_DENIED_NO_PASSWORD))
}

fn login_failure(error: &Error, url: &DatabaseUrl, side: &str) -> CommandError {
    let fix = match error.server_code() {
        Some(ER_ACCESS_DENIED) => format!(
            "check the user and the password, which is read from the URL, {}, MYSQL_PWD, ~/.my.cnf or a prompt",
            variable(side)
        )
        .into(),
        Some(ER_ACCESS_DENIED_NO_PASSWORD) => {
            "if the account logs in through the Unix socket, run the command as the operating system user of that name, with `localhost` and no port or password"
                .into()
        }
        None if url.uses_socket && error.is_connection_gone() => {
            "`localhost` means the server's Unix socket: add ?socket=PATH for another path, or write 127.0.0.1 for TCP".into()
        }
        _ => error.fix(),
    };
    CommandError::failed(Diagnostic {
        fix,
        ..error.diagnostic()
    })
}

fn not_accepted(url: &DatabaseUrl) -> CommandError {
    let address = url.address();
    CommandError::failed(Diagnostic::new(
        ErrorCode::ServerNotAccepted,
        format!("server {address}"),
        "the job names a server that you have not accepted, so no password was sent",
        "",
        format!(
            "if you want to log in to this server, add --trust-server {}",
            secrets::shell_word(&address)
        ),
    ))
}

/// Returns the user and the password, which is empty if none is found and there is no terminal to ask on.
pub(super) fn account(url: &DatabaseUrl, side: &str) -> Result<(String, String), CommandError> {
    let (user, stored) = stored_account(url, side)?;
    let password = stored.map_or_else(|| ask_password(url, &user, side), Ok)?;
    Ok((user, password))
}

/// Returns the user, and the password if the URL, the environment or ~/.my.cnf has one.
fn stored_account(url: &DatabaseUrl, side: &str) -> Result<(String, Option<String>), CommandError> {
    let from_environment = |name: &str| std::env::var(name).ok();
    let is_mysql = url.kind == UrlKind::Mysql;
    let Some(user) = named_user(url)? else {
        let fix = format!(
            "name the account, as in mysql://USER@{}/…, or set `user` under [client] in ~/.my.cnf",
            url.address()
        );
        return Err(CommandError::usage(&format!("user of the {side}"), "nothing", "", &fix));
    };
    let given = url.password.clone().or_else(|| url.site_password.clone());
    let found = given.or_else(|| from_environment(&variable(side)));
    match found.or_else(|| from_environment("MYSQL_PWD").filter(|_| is_mysql)) {
        None => Ok((user, options_for(url)?.remove("password"))),
        found => Ok((user, found)),
    }
}

/// Returns an empty password if there is no terminal.
fn ask_password(url: &DatabaseUrl, user: &str, side: &str) -> Result<String, CommandError> {
    if !io::stdin().is_terminal() {
        return Ok(String::new());
    }
    let terminal = console::Term::stderr();
    let typed = terminal
        .write_str(&format!("Password for {user}@{}: ", url.address()))
        .and_then(|()| terminal.read_secure_line());
    typed.map_err(|error| CommandError::local("password", &error.to_string(), "", &format!("set {}", variable(side))))
}

/// The user that the URL names, or else the one that ~/.my.cnf names for this server.
pub(super) fn named_user(url: &DatabaseUrl) -> Result<Option<String>, CommandError> {
    match &url.user {
        Some(user) => Ok(Some(user.clone())),
        None => Ok(options_for(url)?.remove("user")),
    }
}

/// Returns the client options from `~/.my.cnf`.
/// They are ignored if they are for a different server or account, so that their password is not sent to this server.
fn options_for(url: &DatabaseUrl) -> Result<BTreeMap<String, String>, CommandError> {
    if url.kind != UrlKind::Mysql {
        return Ok(BTreeMap::new());
    }
    let options = option_files::user_options()?;
    let differs = |key: &str, own: Option<&str>| options.get(key).zip(own).is_some_and(|(written, own)| written != own);
    let applies = !differs("host", Some(&url.host)) && !differs("user", url.user.as_deref());
    Ok(if applies { options } else { BTreeMap::new() })
}

fn variable(side: &str) -> String {
    format!("PEER_{}_PASSWORD", side.to_uppercase())
}
