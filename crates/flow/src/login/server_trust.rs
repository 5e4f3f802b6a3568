//! The part of a secret that says how its server is reached and recognized. Only the machine's owner can set it, because a job's
//! author could use the same settings to obtain the password or the peer's operating system identity (promise P13).

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A login must meet every condition that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ServerTrust {
    /// SHA-256 fingerprints in hex. If there are any, the server must present one of these certificates.
    pub certificates: Vec<String>,
    /// SHA-256 fingerprints in hex of the RSA keys with which the password may be encrypted on a connection without TLS.
    pub public_keys: Vec<String>,
    pub ca: Option<TrustedCa>,
    pub socket: Option<SocketLogin>,
    /// Whether `mysql_clear_password` may be used over verified TLS.
    pub cleartext: bool,
}

impl ServerTrust {
    pub fn pinning(certificates: impl IntoIterator<Item = String>) -> Self {
        Self {
            certificates: certificates.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Whether the secret is for servers without TLS, which a certificate would lock out.
    pub fn has_only_keys(&self) -> bool {
        !self.public_keys.is_empty() && !self.checks_certificate()
    }

    pub fn checks_certificate(&self) -> bool {
        !self.certificates.is_empty() || self.ca.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrustedCa {
    /// One or more CA certificates as PEM. The file is read at each login.
    pub file: PathBuf,
    /// The name for which the server's certificate must be valid; `None` means the endpoint's host.
    pub server_name: Option<String>,
}

/// A Unix socket that is used instead of the endpoint's TCP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SocketLogin {
    pub path: PathBuf,
    /// The only account that a job may name. Unlike a password, a socket may give access to several accounts.
    pub user: String,
}
