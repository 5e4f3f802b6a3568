//! Reads the settings of a secret that is defined by environment variables.

use std::collections::BTreeMap;
use std::path::Path;

use peer_replication::scope::TableLimits;
use peer_replication::secret::JobAccess;

use crate::login::secrets::error::{SecretError, unusable};
use crate::login::secrets::syntax::fingerprint;
use crate::login::server_trust::{ServerTrust, SocketLogin, TrustedCa};

pub(super) fn jobs_from_environment(
    prefix: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, JobAccess>, SecretError> {
    let name = format!("{prefix}_JOBS");
    let example = "orders = { user = \"…\", schemas = [\"…\"] }";
    toml::from_str(&variable(&name).unwrap_or_default())
        .map_err(|_| unusable(Path::new(&name), "the variable is invalid", example))
}

pub(super) fn limits_from_environment(
    prefix: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<TableLimits>, SecretError> {
    let name = format!("{prefix}_LIMITS");
    let limits = variable(&name).map(|text| toml::from_str(&text)).transpose();
    limits.map_err(|_| {
        unusable(
            Path::new(&name),
            "the variable is invalid",
            "tables = [{ schema = \"…\", table = \"…\" }]",
        )
    })
}

/// Reads the variables that begin with `prefix`, the name of the password's variable.
pub(super) fn trust_from_environment(
    prefix: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<ServerTrust, SecretError> {
    let value = |suffix: &str| variable(&format!("{prefix}{suffix}")).filter(|value| !value.is_empty());
    let invalid = |suffix: &str, fix: &str| {
        unusable(
            Path::new(&format!("{prefix}{suffix}")),
            "the variable is missing or invalid",
            fix,
        )
    };
    let fingerprints = |suffix: &str| {
        let digits = value(suffix).map_or(Some(Vec::new()), |list| {
            list.split(',').map(|one| fingerprint(one.trim())).collect()
        });
        digits.ok_or_else(|| invalid(suffix, "list fingerprints of the form sha256:…"))
    };
    let socket = match value("_SOCKET") {
        Some(path) => Some(SocketLogin {
            path: path.into(),
            user: value("_SOCKET_USER")
                .ok_or_else(|| invalid("_SOCKET_USER", "set it to the account that may use the socket"))?,
        }),
        None => None,
    };
    Ok(ServerTrust {
        certificates: fingerprints("_CERTIFICATE")?,
        public_keys: fingerprints("_PUBLIC_KEY")?,
        ca: value("_CA_FILE").map(|file| TrustedCa {
            file: file.into(),
            server_name: value("_SERVER_NAME"),
        }),
        socket,
        cleartext: value("_CLEARTEXT").as_deref() == Some("true"),
    })
}
