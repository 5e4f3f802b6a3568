//! The options of `peer secret` that say how a secret's server is reached and recognized.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use peer_flow::login::secrets::{ListedSecret, fingerprint, read_ca};
use peer_flow::login::{ServerTrust, SocketLogin, TrustedCa};
use peer_mysql::error::error_fix::PRINT_KEY_FINGERPRINT;
use peer_mysql::protocol::login::{issued_certificate, server_certificate, server_public_key};

use crate::cli::runtime::command_runtime;
use crate::commands::error::CommandError;
use crate::config::job::host_and_port;
use crate::telemetry::terminal;

#[derive(Clone, Debug, Args)]
pub struct TrustFlags {
    /// The server's certificate fingerprint, sha256:… [default: the pinned one, or the one that a new server presents]
    #[arg(long = "certificate", value_name = "SHA256", conflicts_with = "server_ca")]
    certificates: Vec<String>,
    #[command(flatten)]
    ca: CaFlags,
    /// Connect through this Unix socket, as the operating system user who runs the peer
    #[arg(long, value_name = "PATH", requires = "socket_user", conflicts_with_all = ["server_ca", "certificates", "cleartext"])]
    socket: Option<PathBuf>,
    /// The only database account that may be used through the socket
    #[arg(long, value_name = "USER", requires = "socket")]
    socket_user: Option<String>,
    /// Allow mysql_clear_password over verified TLS, for PAM, LDAP and cloud tokens [default: false, or the current setting]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cleartext: Option<bool>,
}

impl TrustFlags {
    /// `before` is the secret that is being replaced, or the default. Its settings are kept unless a flag replaces them, so that
    /// changing a password does not change who may receive it.
    pub(super) fn resolve(&self, name: &str, endpoints: &[String], before: &ListedSecret) -> Result<ServerTrust, CommandError> {
        let has_same_endpoints = before.endpoints == endpoints;
        let mut trust = ServerTrust::default();
        if let (Some(path), Some(user)) = (&self.socket, &self.socket_user) {
            if endpoints.len() > 1 {
                return Err(CommandError::usage(
                    "--socket",
                    "several endpoints",
                    "",
                    "store one secret for each server",
                ));
            }
            trust.socket = Some(SocketLogin {
                path: absolute(path)?,
                user: user.clone(),
            });
        } else if let Some(ca) = self.ca.resolve(endpoints)? {
            trust.ca = Some(ca);
        } else if !self.certificates.is_empty() {
            trust.certificates = self
                .certificates
                .iter()
                .map(|text| certificate(text))
                .collect::<Result<_, _>>()?;
        } else if before.trust.socket.is_some() && has_same_endpoints {
            trust = before.trust.clone();
        } else if before.trust.ca.is_some() {
            trust.ca.clone_from(&before.trust.ca);
        } else if before.trust.has_only_keys() && endpoints.iter().any(|endpoint| before.endpoints.contains(endpoint)) {
            trust.public_keys.clone_from(&before.trust.public_keys);
            terminal::eprint_line(&format!(
                "The pinned RSA keys are kept. To change them, run `peer secret trust {name}`."
            ));
        } else if before.trust.certificates.is_empty() {
            trust = fetch_pins(endpoints, name)?;
        } else if has_same_endpoints {
            trust.certificates.clone_from(&before.trust.certificates);
            terminal::eprint_line("The pinned certificates are kept. To replace them, pass --certificate.");
        } else {
            trust.certificates = rebind_pins(name, endpoints, before)?;
        }
        trust.cleartext = self.cleartext.unwrap_or(before.trust.cleartext && has_same_endpoints);
        Ok(trust)
    }
}

#[derive(Clone, Debug, Args)]
pub struct CaFlags {
    /// Accept every certificate that a CA in this PEM file issues for the MySQL server's host name
    #[arg(long, value_name = "FILE")]
    server_ca: Option<PathBuf>,
    /// The host name in those certificates [default: the host of each endpoint]
    #[arg(long, value_name = "HOST", requires = "server_ca")]
    server_name: Option<String>,
}

impl CaFlags {
    /// Returns `None` without `--server-ca`. Fails if the file is unusable, or if the CA does not verify a server that is reachable.
    pub(super) fn resolve(&self, endpoints: &[String]) -> Result<Option<TrustedCa>, CommandError> {
        let Some(file) = &self.server_ca else { return Ok(None) };
        read_ca(file).map_err(|error| CommandError::failed(error.fault("--server-ca")))?;
        let ca = TrustedCa {
            file: absolute(file)?,
            server_name: self.server_name.clone(),
        };
        let runtime = command_runtime()?;
        for (host, port) in endpoints.iter().filter_map(|endpoint| host_and_port(endpoint)) {
            match runtime.block_on(issued_certificate(&host, port, Some(&ca))) {
                Ok(_) => terminal::eprint_line(&format!("{host}:{port} presents a valid certificate from this CA.")),
                Err(error) if error.is_connection_gone() => terminal::eprint_line(&format!("The CA was not tested: {error}")),
                Err(error) => {
                    let mut fault = error.diagnostic();
                    fault.fix =
                        "check --server-ca, and pass one of the certificate's subject alternative names as --server-name".into();
                    return Err(CommandError::failed(fault));
                }
            }
        }
        Ok(Some(ca))
    }
}

/// Returns the pins of a secret whose endpoints change. Only a new endpoint is trusted on first use.
///
/// # Errors
/// A remaining endpoint presents none of the old pins. A secret does not record which pin belongs to which endpoint, so keeping them
/// all would trust a removed server.
fn rebind_pins(name: &str, endpoints: &[String], before: &ListedSecret) -> Result<Vec<String>, CommandError> {
    let (known, new): (Vec<_>, Vec<_>) = endpoints
        .iter()
        .cloned()
        .partition(|endpoint| before.endpoints.contains(endpoint));
    let runtime = command_runtime()?;
    let mut pins = BTreeSet::new();
    for endpoint in &known {
        let presented =
            host_and_port(endpoint).and_then(|(host, port)| runtime.block_on(server_certificate(&host, port)).ok()?);
        let Some(pin) = presented.filter(|pin| before.trust.certificates.contains(pin)) else {
            return Err(CommandError::local(
                &format!("secret `{name}`"),
                &format!("{endpoint} did not present a pinned certificate"),
                "",
                "repeat the command with --certificate sha256:… for each fingerprint; `peer secret list --json` shows the current ones",
            ));
        };
        pins.insert(pin);
    }
    pins.extend(fetch_pins(&new, name)?.certificates);
    Ok(pins.into_iter().collect())
}

/// Returns the certificates or keys of `servers`, which an existing secret is to trust too.
///
/// # Errors
/// The secret recognizes its servers in another way, or none of the servers presents either.
pub(super) fn more_pins(secret: &ListedSecret, servers: &[String]) -> Result<ServerTrust, CommandError> {
    let refuse = |found: &str, fix: &str| CommandError::local(&format!("secret `{}`", secret.name), found, "", fix);
    if secret.trust.socket.is_some() {
        return Err(refuse("it logs in through a socket", "store one secret for each server"));
    }
    if secret.trust.ca.is_some() {
        return Err(refuse(
            "it trusts a CA instead of single certificates",
            "give the server a certificate from that CA",
        ));
    }
    if !secret.trust.has_only_keys() {
        return current_pins(secret, servers);
    }
    let (runtime, mut pins) = (command_runtime()?, ServerTrust::default());
    for (server, (host, port)) in servers.iter().filter_map(|server| Some((server, host_and_port(server)?))) {
        let digits = runtime.block_on(server_public_key(&host, port));
        terminal::eprint_line(&match &digits {
            Some(_) => describe_key(server, digits.as_deref()),
            None => format!("{server} is down, or presents no RSA key"),
        });
        pins.public_keys.extend(digits);
    }
    if pins.public_keys.is_empty() {
        let found = format!("no RSA key from {}, so nothing was changed", servers.join(", "));
        return Err(refuse(&found, "run the command when the server is reachable"));
    }
    Ok(pins)
}

fn describe_key(endpoint: &str, digits: Option<&str>) -> String {
    match digits {
        Some(digits) => {
            format!("{endpoint} presents the RSA key sha256:{digits}\n  compare it with what {PRINT_KEY_FINGERPRINT}")
        }
        None => format!(
            "{endpoint} presents no RSA key: without TLS, an account may log in only while the server has its password cached \
             (docs/operations/secrets.md)"
        ),
    }
}

/// Like `fetch_pins`, but fails if there is nothing to pin. A secret that needs TLS does not come to accept a server without it.
pub(super) fn current_pins(secret: &ListedSecret, servers: &[String]) -> Result<ServerTrust, CommandError> {
    let pins = fetch_pins(servers, &secret.name)?;
    if pins.certificates.is_empty() && (pins.public_keys.is_empty() || secret.trust.checks_certificate()) {
        return Err(CommandError::local(
            &format!("secret `{}`", secret.name),
            &format!("no certificate from {}, so nothing was changed", servers.join(", ")),
            "",
            "run the command when the server is reachable and has TLS",
        ));
    }
    if !pins.certificates.is_empty() && !pins.public_keys.is_empty() {
        return Err(CommandError::local(
            &format!("secret `{}`", secret.name),
            "only some of its servers have TLS, and a certificate would lock out the others, so nothing was changed",
            "",
            "enable TLS on all of them, and run the command again",
        ));
    }
    Ok(pins)
}

/// Returns the certificates that these databases present now, and the RSA keys of those without TLS. The user should verify them, as on
/// a first `ssh` login.
fn fetch_pins(endpoints: &[String], name: &str) -> Result<ServerTrust, CommandError> {
    let runtime = command_runtime()?;
    let (mut certificates, mut public_keys) = (BTreeSet::new(), BTreeSet::new());
    for endpoint in endpoints {
        let (host, port) = endpoint.rsplit_once(':').unwrap_or((endpoint, ""));
        let (host, port) = (
            host.trim_start_matches('[').trim_end_matches(']'),
            port.parse().unwrap_or_default(),
        );
        let shown = runtime.block_on(server_certificate(host, port));
        terminal::eprint_line(&match &shown {
            Ok(Some(digits)) => format!(
                "{endpoint} presents the certificate sha256:{digits}; the secret is used with no other server\n  to verify \
                 it, run `openssl x509 -noout -fingerprint -sha256 -in server-cert.pem` on the database's machine"
            ),
            Ok(None) => {
                let digits = runtime.block_on(server_public_key(host, port));
                public_keys.extend(digits.clone());
                format!("{endpoint} has no TLS\n{}", describe_key(endpoint, digits.as_deref()))
            }
            Err(error) => {
                let error = error.message().reveal().to_owned();
                format!(
                    "{error}\n  the server's certificate is not known yet: run `peer secret trust {name}` when the server is \
                     reachable\n  for a Kafka broker, this failure is expected and harmless (docs/guides/kafka.md)"
                )
            }
        });
        certificates.extend(shown.ok().flatten());
    }
    Ok(ServerTrust {
        public_keys: public_keys.into_iter().collect(),
        ..ServerTrust::pinning(certificates)
    })
}

fn certificate(text: &str) -> Result<String, CommandError> {
    fingerprint(text).ok_or_else(|| {
        CommandError::usage(
            "--certificate",
            &format!("`{text}`"),
            "`sha256:` and 64 hexadecimal digits",
            "--certificate sha256:$(openssl x509 -noout -fingerprint -sha256 -in server-cert.pem | cut -d= -f2)",
        )
    })
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, CommandError> {
    std::path::absolute(path).map_err(|error| {
        CommandError::local(
            &path.display().to_string(),
            &error.to_string(),
            "a path",
            "use an absolute path",
        )
    })
}
