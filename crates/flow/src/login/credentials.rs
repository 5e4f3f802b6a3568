//! Looks up the password and the trust settings for a login to a database or a broker.

use std::collections::BTreeMap;
use std::path::Path;

use peer_replication::diagnostic::Diagnostic;
use peer_replication::diagnostic::nearest_name::nearest;
use peer_replication::job::database::{self, DatabaseSpec, Secret, TlsMode};
use peer_replication::scope::AllowedSchemas;
use peer_replication::secret::{SecretInventory, SecretUse};

use crate::login::secrets::{self, KnownPassword, SecretError, SecretStore};
use crate::login::server_trust::{ServerTrust, SocketLogin};

/// Returns the secrets that this process holds now; `None` if they cannot be listed.
pub fn inventory(store: &SecretStore) -> Option<SecretInventory> {
    let environment = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    store.inventory(&environment.collect()).ok()
}

pub struct Credentials {
    /// The password; empty if the account has none.
    pub password: String,
    pub trust: ServerTrust,
    pub schemas: AllowedSchemas,
    /// A client certificate with its private key, as PEM.
    pub client_identity: Option<String>,
}

impl Credentials {
    /// Whether the secret identifies its server, by a certificate, a CA or a socket.
    pub fn is_pinned(&self) -> bool {
        self.trust.checks_certificate() || self.trust.socket.is_some()
    }

    pub fn socket(&self) -> Option<&Path> {
        self.trust.socket.as_ref().map(|socket| socket.path.as_path())
    }

    /// Whether the actual password may be sent to a server that presents this certificate, on a connection that meets the job's
    /// own TLS settings. A secret's CA is checked separately, by `tls::verify_issuer`.
    pub fn trusts(&self, spec: &DatabaseSpec, shown: Option<&str>) -> bool {
        match spec.password {
            Secret::Text(_) | Secret::CommandLine(_) => database::verifies_identity(spec),
            Secret::Named(_) if self.is_pinned() => {
                shown.is_some_and(|shown| self.trust.certificates.iter().any(|one| one == shown))
            }
            // The secret pins no certificate, so a public CA must verify the host. A CA or certificate named in the job is not
            // trusted here, because the job's author could use it to have the password sent to a server that they control.
            Secret::Named(_) => spec.tls == TlsMode::VerifyIdentity && spec.tls_ca.is_none() && spec.tls_certificate.is_none(),
        }
    }
}

/// Returns the credentials for a login at this endpoint. The secret is reread on every call, and the password never appears in an
/// error.
pub fn credentials_of(store: &SecretStore, spec: &DatabaseSpec) -> Result<Credentials, UnusableSecret> {
    Ok(match &spec.password {
        Secret::Named(name) => {
            let known = find_secret(store, spec, name)?;
            if known.policy.uses().iter().eq([&SecretUse::Mask]) {
                let error = SecretError::Forbidden {
                    name: name.clone(),
                    allowed: known.policy.to_string(),
                    wanted: "logging in".into(),
                    option: "--use read".into(),
                };
                return Err(UnusableSecret::new(spec, error));
            }
            let socket_user = known.trust.socket.as_ref().map(|socket| socket.user.as_str());
            if let Some(allowed) = socket_user
                .into_iter()
                .chain(known.policy.user_other_than(&spec.user))
                .find(|user| *user != spec.user)
            {
                let error = SecretError::OtherUser {
                    name: name.clone(),
                    allowed: allowed.to_owned(),
                };
                return Err(UnusableSecret::new(spec, error));
            }
            Credentials {
                schemas: known.policy.schemas().clone(),
                password: known.text,
                client_identity: known.client_identity,
                trust: known.trust,
            }
        }
        Secret::CommandLine(login) => Credentials {
            password: login.password.clone(),
            trust: ServerTrust {
                socket: login.socket.clone().map(|path| SocketLogin {
                    path,
                    user: spec.user.clone(),
                }),
                cleartext: login.allows_cleartext,
                public_keys: login.public_keys.clone(),
                ..ServerTrust::default()
            },
            client_identity: None,
            schemas: AllowedSchemas::default(),
        },
        Secret::Text(text) => Credentials {
            password: text.clone(),
            trust: ServerTrust::default(),
            client_identity: None,
            schemas: AllowedSchemas::default(),
        },
    })
}

pub fn find_secret(store: &SecretStore, database: &DatabaseSpec, name: &str) -> Result<KnownPassword, UnusableSecret> {
    let endpoint = secrets::endpoint(&database.host, database.port);
    let known = store.password(name, &endpoint, |variable| std::env::var(variable).ok());
    known.map_err(|reason| UnusableSecret::new(database, reason))
}

/// Returns those of `names` that are not defined, each with the most similar name of a secret that is bound to `database`.
pub fn undefined_secrets<'a>(
    store: &SecretStore,
    database: &DatabaseSpec,
    names: impl Iterator<Item = &'a str>,
) -> BTreeMap<String, Option<String>> {
    let variables = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let mut bound = store.candidate_names(variables);
    bound.retain(|name| find_secret(store, database, name).is_ok());
    let similar = |name| nearest(name, bound.iter().map(String::as_str)).map(str::to_owned);
    let is_missing = |error: UnusableSecret| matches!(*error.reason, SecretError::Missing { .. });
    names
        .filter(|name| find_secret(store, database, name).is_err_and(is_missing))
        .map(|name| (name.to_owned(), similar(name)))
        .collect()
}

/// This peer has no password that it is allowed to send to a database. Another peer may have such a password.
#[derive(Clone, Debug, thiserror::Error)]
#[error("no {} at `{address}`: {reason}", reason.purpose(user))]
pub struct UnusableSecret {
    /// `host:port`.
    pub address: String,
    pub user: String,
    pub reason: Box<SecretError>,
}

impl UnusableSecret {
    pub fn new(database: &DatabaseSpec, reason: SecretError) -> Self {
        Self {
            address: format!("{}:{}", database.host, database.port),
            user: database.user.clone(),
            reason: Box::new(reason),
        }
    }

    /// Makes the fix for a missing secret create one that allows this use.
    #[must_use]
    pub fn needed_for(mut self, usage: SecretUse) -> Self {
        if let SecretError::Missing { wanted, .. } = &mut *self.reason {
            *wanted = Some(usage);
        }
        self
    }

    pub fn diagnostic(&self) -> Diagnostic {
        Diagnostic::stating(
            self.reason.code(),
            format!("database {}", self.address),
            self.to_string(),
            self.reason.fix(),
        )
        .with_server(&self.address)
    }
}
