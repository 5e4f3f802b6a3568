//! How a job reaches one database or broker: its address, login and TLS settings.

use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::serialization::choice::choice;

/// Prefix of a group's name in `host` and in the job table.
pub const GROUP_PREFIX: &str = "group:";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseSpec {
    pub host: String,
    pub port: u16,
    pub user: String,
    /// The password, or the name of a secret that the task's peer resolves.
    pub password: Secret,
    pub tls: TlsMode,
    /// Certificates of the CA as PEM text.
    pub tls_ca: Option<String>,
    /// Pinned SHA-256 fingerprint of the server's certificate, in lowercase hex. A match is sufficient proof of the server's
    /// identity. `None` if the job pins no certificate.
    pub tls_certificate: Option<String>,
    /// Set by `binlog = false` on a source. The job then reads no binary log, so its copy is exact only if nothing writes to the
    /// tables.
    pub ignores_binlog: bool,
}

/// Formats a database's address as it is written in constraints.
pub fn address(database: &DatabaseSpec) -> String {
    if database.group().is_some() {
        return database.host.clone();
    }
    format_address(&database.host, database.port)
}

/// Returns `HOST:PORT`, with an IPv6 address in brackets.
pub fn format_address(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        return format!("[{host}]:{port}");
    }
    format!("{host}:{port}")
}

/// The inverse of [`format_address`]. It does not check the host.
pub fn split_address(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
}

/// Whether two lists of servers share an address, and so belong to one site.
pub fn have_common_server(some: &[DatabaseSpec], others: &[DatabaseSpec]) -> bool {
    let is_listed = |one: &DatabaseSpec| {
        others
            .iter()
            .any(|other| one.host.eq_ignore_ascii_case(&other.host) && one.port == other.port)
    };
    some.iter().any(is_listed)
}

pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<core::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

impl DatabaseSpec {
    /// Whether this is another machine that may be reached without TLS.
    pub(crate) fn allows_plain_text(&self) -> bool {
        matches!(self.tls, TlsMode::Preferred | TlsMode::Disabled) && !is_loopback(&self.host)
    }

    /// Returns the secret that holds a Kafka sink's `client_certificate`. Such a sink has a secret, but no user.
    pub fn certificate_secret(&self) -> Option<&str> {
        match &self.password {
            Secret::Named(name) if self.user.is_empty() => Some(name),
            _ => None,
        }
    }

    /// Returns the name of the database group that `host` refers to; `None` if `host` is an ordinary host name.
    pub fn group(&self) -> Option<&str> {
        self.host.strip_prefix(GROUP_PREFIX)
    }

    /// Returns a copy with the same credentials and a different host and port.
    #[must_use]
    pub fn at(&self, (host, port): &(String, u16)) -> Self {
        Self {
            host: host.clone(),
            port: *port,
            ..self.clone()
        }
    }
}

/// Placeholder for a password in job files that a peer returns. Submitting the placeholder keeps the job's current password.
pub const REDACTED: &str = "<redacted>";

/// A password, or the name of a secret that the task's peer resolves. `Debug` prints `***`.
#[derive(Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize)]
pub enum Secret {
    /// Name of a secret. Each machine restricts the databases to which the secret may be sent (`peer_flow::login::secrets`).
    #[serde(rename = "secret")]
    Named(String),
    /// The login of the user who runs a command such as `peer copy`. It cannot be serialized, so no job or request can contain it.
    #[serde(skip)]
    CommandLine(Box<CommandLineLogin>),
    #[default]
    #[serde(untagged)]
    Text(String),
}

#[derive(Clone, PartialEq, Eq)]
pub struct CommandLineLogin {
    pub password: String,
    /// The fingerprints of the RSA keys that the user has accepted for a server without TLS.
    pub public_keys: Vec<String>,
    /// A Unix socket that is used instead of the host and port.
    pub socket: Option<std::path::PathBuf>,
    pub allows_cleartext: bool,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

choice! {
    /// `tls` of a job file.
    pub enum TlsMode {
        /// Uses TLS if the server supports it, without verifying the certificate.
        #[default]
        Preferred = "preferred",
        Disabled = "disabled",
        /// Requires TLS, without verifying the certificate.
        Required = "required",
        /// Requires TLS and a certificate that chains to `ca`.
        VerifyCa = "verify-ca",
        /// Like `VerifyCa`, and the certificate must also match the host name.
        VerifyIdentity = "verify-identity",
    }
}

/// Whether the job's TLS settings verify the server's identity.
pub fn verifies_identity(spec: &DatabaseSpec) -> bool {
    spec.tls_certificate.is_some() || matches!(spec.tls, TlsMode::VerifyCa | TlsMode::VerifyIdentity)
}
