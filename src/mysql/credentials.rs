//! Which password a login to a database may use, and for what.
//!
//! `node` says once where this process keeps its secrets (`config::secrets`); every login asks here, with the address that it is for.
//! A process has one such place, as it has one environment, so it is not carried through every layer between.

use std::sync::OnceLock;

use crate::config::secrets::{self, KnownPassword, SecretError, SecretStore, shell_word};
use crate::core::access::secret_policy::{SecretPolicy, SecretUse};
use crate::core::job::spec::{DatabaseSpec, JobSpec, Secret, Task, TlsMode};
use crate::core::scope::allowed_schemas::AllowedSchemas;
use crate::mysql::error::Error;
use crate::mysql::{group_primaries, tls};

static STORE: OnceLock<SecretStore> = OnceLock::new();

/// Names the place of this process's secrets. Later calls change nothing.
pub(crate) fn keep_in(store: SecretStore) {
    drop(STORE.set(store));
}

pub(crate) struct Credentials {
    /// The password; empty if the account has none.
    pub(crate) password: String,
    /// SHA-256 of the certificates that a secret pins; `None` if the password is in the job, whose text then proves the server.
    certificates: Option<Vec<String>>,
    pub(crate) schemas: AllowedSchemas,
}

impl Credentials {
    /// Whether the secret may be used only with servers that show one of its certificates.
    pub(crate) fn is_pinned(&self) -> bool {
        self.certificates.as_ref().is_some_and(|pinned| !pinned.is_empty())
    }

    /// True if a server that shows this certificate, in a connection that the job's own conditions allow, may hear the password itself.
    pub(crate) fn prove(&self, spec: &DatabaseSpec, shown: Option<&str>) -> bool {
        match &self.certificates {
            None => tls::proves_identity(spec),
            Some(pinned) if self.is_pinned() => shown.is_some_and(|shown| pinned.iter().any(|one| one == shown)),
            // Public authorities vouch for the host that the secret is bound to, unless the job's text replaces them.
            Some(_) => spec.tls == TlsMode::VerifyIdentity && spec.tls_ca.is_none() && spec.tls_certificate.is_none(),
        }
    }
}

/// The password for a login at this endpoint, read again each time. No error holds it.
pub(crate) fn credentials_of(spec: &DatabaseSpec) -> Result<Credentials, Error> {
    Ok(match &spec.password {
        Secret::Named(name) => {
            let known = find(spec, name)?;
            Credentials {
                schemas: known.policy.schemas().clone(),
                password: known.text,
                certificates: Some(known.certificates),
            }
        }
        Secret::Text(text) => Credentials {
            password: text.clone(),
            certificates: None,
            schemas: AllowedSchemas::default(),
        },
    })
}

/// Fails unless this machine allows its secret to serve one side of a job. Everything that acts on a job's text asks here first.
pub(crate) fn permit(spec: &JobSpec, task: Task) -> Result<(), Error> {
    let database = spec.database(task);
    let forbidden = permit_use(database, SecretUse::of(task))?.and_then(|policy| policy.forbidden_schema(spec, task));
    forbidden.map_or(Ok(()), |schema| Err(forbidden_schema(database, &schema)))
}

/// Fails unless the secret allows these schemas, whose names another peer has sent.
pub(crate) fn permit_schemas<'a>(database: &DatabaseSpec, schemas: impl IntoIterator<Item = &'a str>) -> Result<(), Error> {
    let allowed = credentials_of(&group_primaries::resolve(database)?)?.schemas;
    let forbidden = schemas.into_iter().find(|schema| !allowed.allows(schema));
    forbidden.map_or(Ok(()), |schema| Err(forbidden_schema(database, schema)))
}

/// Fails unless the secret allows this use. Returns its policy; `None` if the password is in the job.
pub(crate) fn permit_use(database: &DatabaseSpec, wanted: SecretUse) -> Result<Option<SecretPolicy>, Error> {
    let Secret::Named(name) = &database.password else {
        return Ok(None);
    };
    let policy = find(&group_primaries::resolve(database)?, name)?.policy;
    match policy.uses().contains(&wanted) {
        true => Ok(Some(policy)),
        false => Err(forbidden(database, wanted.to_string(), format!("--use {wanted}"))),
    }
}

pub(crate) fn forbidden_schema(database: &DatabaseSpec, schema: &str) -> Error {
    forbidden(
        database,
        format!("the schema `{schema}`"),
        format!("--schema {}", shell_word(schema)),
    )
}

fn forbidden(database: &DatabaseSpec, wanted: String, option: String) -> Error {
    let name = match &database.password {
        Secret::Named(name) => name.clone(),
        Secret::Text(_) => String::new(),
    };
    let known = group_primaries::resolve(database).and_then(|database| find(&database, &name));
    let allowed = known.map(|known| known.policy.to_string()).unwrap_or_default();
    secret_error(
        database,
        SecretError::Forbidden {
            name,
            allowed,
            wanted,
            option,
        },
    )
}

fn find(database: &DatabaseSpec, name: &str) -> Result<KnownPassword, Error> {
    let nowhere = SecretStore::new("secrets".into(), String::new());
    let (store, endpoint) = (
        STORE.get().unwrap_or(&nowhere),
        secrets::endpoint(&database.host, database.port),
    );
    let known = store.password(name, &endpoint, |variable| std::env::var(variable).ok());
    known.map_err(|reason| secret_error(database, reason))
}

fn secret_error(database: &DatabaseSpec, reason: SecretError) -> Error {
    Error::Secret {
        address: format!("{}:{}", database.host, database.port),
        user: database.user.clone(),
        reason: Box::new(reason),
    }
}
