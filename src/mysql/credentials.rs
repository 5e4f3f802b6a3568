//! Which password a login to a database may use.
//!
//! `node` says once where this process keeps its secrets (`config::secrets`); every login asks here, with the address that it is for.
//! A process has one such place, as it has one environment, so it is not carried through every layer between.

use std::sync::OnceLock;

use crate::config::secrets::{self, SecretError, SecretStore};
use crate::core::job::spec::{DatabaseSpec, Secret, TlsMode};
use crate::mysql::error::Error;
use crate::mysql::tls;

static STORE: OnceLock<SecretStore> = OnceLock::new();

/// Names the place of this process's secrets. Later calls change nothing.
pub(crate) fn keep_in(store: SecretStore) {
    drop(STORE.set(store));
}

pub(crate) struct Credentials {
    /// The password; empty if the account has none.
    pub(crate) password: String,
    /// SHA-256 of the certificates of those servers that may hear the password itself; `None` if the job's text says who may, because
    /// the password stands there too.
    certificates: Option<Vec<String>>,
}

impl Credentials {
    /// True if a server that shows this certificate, in a connection that the job's own conditions allow, may hear the password itself.
    pub(crate) fn prove(&self, spec: &DatabaseSpec, shown: Option<&str>) -> bool {
        match &self.certificates {
            // Public authorities vouch for the host that the secret is bound to: nothing of that comes from the job's text.
            _ if spec.tls == TlsMode::VerifyIdentity && spec.tls_ca.is_none() => true,
            None => tls::proves_identity(spec),
            Some(known) => shown.is_some_and(|shown| known.iter().any(|one| one == shown)),
        }
    }
}

/// The password for a login at this endpoint, read anew each time. No error holds it.
pub(crate) fn credentials_of(spec: &DatabaseSpec) -> Result<Credentials, Error> {
    let endpoint = secrets::endpoint(&spec.host, spec.port);
    find(&spec.password, &endpoint).map_err(|reason| Error::Secret {
        address: format!("{}:{}", spec.host, spec.port),
        user: spec.user.clone(),
        reason: Box::new(reason),
    })
}

fn find(secret: &Secret, endpoint: &str) -> Result<Credentials, SecretError> {
    match secret {
        Secret::Named(name) => {
            let nowhere = SecretStore::new("secrets".into(), String::new());
            let store = STORE.get().unwrap_or(&nowhere);
            let known = store.password(name, endpoint, |variable| std::env::var(variable).ok())?;
            Ok(Credentials {
                password: known.text,
                certificates: Some(known.certificates),
            })
        }
        Secret::Text(text) => Ok(Credentials {
            password: text.clone(),
            certificates: None,
        }),
    }
}
