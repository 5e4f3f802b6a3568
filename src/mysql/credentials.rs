//! Decides which password a database login may use, and for what purpose.
//!
//! `node` registers the location of this process's secrets once (`config::secrets`), and every login looks its password up here
//! by address. The location is global to the process, like its environment, so it is not passed through every layer.

use std::path::Path;
use std::sync::OnceLock;

use itertools::Itertools;

use crate::config::secrets::{self, KnownPassword, SecretError, SecretStore, shell_word};
use crate::config::server_trust::{ServerTrust, SocketLogin};
use crate::core::access::secret_policy::{SecretPolicy, SecretUse};
use crate::core::job::database::{DatabaseSpec, Secret, TlsMode};
use crate::core::job::spec::{JobSpec, Task};
use crate::core::scope::allowed_schemas::AllowedSchemas;
use crate::core::scope::masking::MaskKeys;
use crate::core::secret_inventory::SecretInventory;
use crate::core::table::schema::TableSchema;
use crate::mysql::error::Error;
use crate::mysql::{group_primaries, tls};

/// A shorter key could be guessed from a value and its hash.
const MASK_KEY_BYTES_MIN: usize = 16;

static STORE: OnceLock<SecretStore> = OnceLock::new();

/// Sets the location of this process's secrets. Later calls have no effect.
pub(crate) fn set_store(store: SecretStore) {
    drop(STORE.set(store));
}

/// Returns the secrets that this process holds now; `None` if they cannot be listed.
pub(crate) fn inventory() -> Option<SecretInventory> {
    let environment = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    STORE.get()?.inventory(&environment.collect()).ok()
}

pub(crate) struct Credentials {
    /// The password; empty if the account has none.
    pub(crate) password: String,
    pub(crate) trust: ServerTrust,
    pub(crate) schemas: AllowedSchemas,
    /// A client certificate with its private key, as PEM.
    pub(crate) client_identity: Option<String>,
}

impl Credentials {
    /// Whether the secret identifies its server, by a certificate, a CA or a socket.
    pub(crate) fn is_pinned(&self) -> bool {
        self.trust.checks_certificate() || self.trust.socket.is_some()
    }

    pub(super) fn socket(&self) -> Option<&Path> {
        self.trust.socket.as_ref().map(|socket| socket.path.as_path())
    }

    /// Whether the actual password may be sent to a server that presents this certificate, on a connection that meets the job's
    /// own TLS settings. A secret's CA is checked separately, by `tls::verify_issuer`.
    pub(crate) fn trusts(&self, spec: &DatabaseSpec, shown: Option<&str>) -> bool {
        match spec.password {
            Secret::Text(_) | Secret::CommandLine(_) => tls::verifies_identity(spec),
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
pub(crate) fn credentials_of(spec: &DatabaseSpec) -> Result<Credentials, Error> {
    Ok(match &spec.password {
        Secret::Named(name) => {
            let known = find(spec, name)?;
            if known.policy.uses().iter().eq([&SecretUse::Mask]) {
                return Err(forbidden(spec, "logging in".into(), "--use read".into()));
            }
            if let Some(socket) = known.trust.socket.as_ref().filter(|socket| socket.user != spec.user) {
                let error = SecretError::OtherSocketUser {
                    name: name.clone(),
                    allowed: socket.user.clone(),
                };
                return Err(secret_error(spec, error));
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

/// Fails unless this machine's secret may be used for the given side of the job. Call it before acting on a job's definition.
pub(crate) fn permit(spec: &JobSpec, task: Task) -> Result<(), Error> {
    let database = spec.database(task);
    let forbidden = permit_use(database, SecretUse::of(task))?.and_then(|policy| policy.forbidden_schema(spec, task));
    forbidden.map_or(Ok(()), |schema| Err(forbidden_schema(database, &schema)))?;
    if task == Task::Source {
        for name in spec.selection.mask_secrets() {
            mask_key(database, name)?;
        }
    }
    Ok(())
}

/// Returns the keys of these tables' masks. Fails unless each key may be used for the schemas of its tables.
pub(crate) fn mask_keys<'a>(source: &DatabaseSpec, tables: impl IntoIterator<Item = &'a TableSchema>) -> Result<MaskKeys, Error> {
    let uses = (tables.into_iter()).flat_map(|table| table.transforms().secrets().map(|name| (name, table.name.schema.as_str())));
    let mut keys = MaskKeys::default();
    for (name, schemas) in uses.into_group_map() {
        let known = mask_key(source, name)?;
        if let Some(schema) = schemas.into_iter().find(|schema| !known.policy.schemas().allows(schema)) {
            let error = SecretError::Forbidden {
                name: name.to_owned(),
                allowed: known.policy.to_string(),
                wanted: format!("the schema `{schema}`"),
                option: format!("--schema {}", shell_word(schema)),
            };
            return Err(secret_error(source, error));
        }
        keys.insert(name, &known.text);
    }
    Ok(keys)
}

/// Returns a secret that is bound to `source` and may be used as the key of a mask.
fn mask_key(source: &DatabaseSpec, name: &str) -> Result<KnownPassword, Error> {
    let source = group_primaries::resolve(source)?;
    let (reason, is_defined) = match find(&source, name) {
        Ok(known) if !known.policy.uses().contains(&SecretUse::Mask) => (format!("it allows only {}", known.policy), true),
        Ok(known) if known.text.len() < MASK_KEY_BYTES_MIN => {
            (format!("it has fewer than {MASK_KEY_BYTES_MIN} characters"), true)
        }
        Err(Error::Secret { reason, .. }) if matches!(*reason, SecretError::NotFor { .. }) => {
            ("it is bound to another server".to_owned(), true)
        }
        Err(Error::Secret { reason, .. }) if matches!(*reason, SecretError::Missing { .. }) => {
            ("this peer has no such secret".to_owned(), false)
        }
        found => return found,
    };
    let error = SecretError::NoMaskKey {
        name: name.to_owned(),
        endpoint: secrets::endpoint(&source.host, source.port),
        reason,
        is_defined,
    };
    Err(secret_error(&source, error))
}

/// Records in each table the keys with which this peer would hash its values.
pub(crate) fn record_mask_keys(source: &DatabaseSpec, tables: &mut [TableSchema]) -> Result<(), Error> {
    let keys = mask_keys(source, &*tables)?;
    for table in tables {
        table.mask_fingerprint = keys.fingerprint(table);
    }
    Ok(())
}

/// Fails unless the secret allows access to these schemas. Use it for schema names that arrive in a request from another peer.
pub(crate) fn permit_schemas<'a>(database: &DatabaseSpec, schemas: impl IntoIterator<Item = &'a str>) -> Result<(), Error> {
    let allowed = credentials_of(&group_primaries::resolve(database)?)?.schemas;
    let forbidden = schemas.into_iter().find(|schema| !allowed.allows(schema));
    forbidden.map_or(Ok(()), |schema| Err(forbidden_schema(database, schema)))
}

/// Returns the secret's policy, or `None` if the password is in the job definition. Fails if the secret does not allow this use.
pub(crate) fn permit_use(database: &DatabaseSpec, wanted: SecretUse) -> Result<Option<SecretPolicy>, Error> {
    let Secret::Named(name) = &database.password else {
        return Ok(None);
    };
    let policy = find(&group_primaries::resolve(database)?, name)?.policy;
    if policy.uses().contains(&wanted) {
        Ok(Some(policy))
    } else {
        Err(forbidden(database, wanted.to_string(), format!("--use {wanted}")))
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
        Secret::Text(_) | Secret::CommandLine(_) => String::new(),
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
    let store = STORE.get().unwrap_or(&nowhere);
    let endpoint = secrets::endpoint(&database.host, database.port);
    let known = store.password(name, &endpoint, |variable| std::env::var(variable).ok());
    known.map_err(|reason| secret_error(database, reason))
}

pub(super) fn secret_error(database: &DatabaseSpec, reason: SecretError) -> Error {
    Error::Secret {
        address: format!("{}:{}", database.host, database.port),
        user: database.user.clone(),
        reason: Box::new(reason),
    }
}
