//! Checks that this machine's secrets permit what a job or a request wants to do with them.

use itertools::Itertools;
use peer_flow::login::credentials::{UnusableSecret, find_secret};
use peer_flow::login::secrets::{self, KnownPassword, SecretError};
use peer_replication::job::database::Secret;
use peer_replication::job::{JobSpec, Task};
use peer_replication::scope::{MaskKeys, SecretLimits, SourcePolicy, TableLimits};
use peer_replication::secret::{SecretPolicy, SecretUse};
use peer_schema::table::SourceTable;

use crate::connector::{Connector, Database};
use crate::error::Error;

/// Fails unless this machine's secret may be used for the given side of the job. Call it before acting on a job's definition.
pub fn permit(connector: &Connector, spec: &JobSpec, task: Task) -> Result<(), Error> {
    let database = &connector.database(spec.database(task));
    let forbidden = permit_use(database, SecretUse::of(task))?.and_then(|policy| policy.forbidden_schema(spec, task));
    forbidden.map_or(Ok(()), |schema| Err(forbidden_schema(database, &schema)))?;
    if task == Task::Source {
        for name in spec.selection.mask_secrets() {
            mask_key(database, name)?;
        }
        if spec.publishes_statements()
            && let Some(limits) = secret_limits(connector, spec)?
        {
            return Err(Error::refused(limits.refuse_statements()));
        }
    }
    Ok(())
}

/// Fails if the secret for the job's source limits what may be sent, because the text of a program may reveal anything.
pub fn permit_objects(connector: &Connector, spec: &JobSpec) -> Result<(), Error> {
    if secret_limits(connector, spec)?.is_none() {
        return Ok(());
    }
    Err(Error::unsuitable(
        "the views and stored programs of the source",
        "a secret that limits the tables, columns or rows that may be sent",
        "a secret without such limits",
        "remove `objects = true` from the job, and switch without --objects",
    ))
}

/// Returns the limits of the secret for the job's source; `None` if it has none, or if the password is in the job definition.
pub(crate) fn secret_limits(connector: &Connector, spec: &JobSpec) -> Result<Option<SecretLimits>, Error> {
    let source = connector.database(spec.database(Task::Source));
    let Secret::Named(name) = &source.password else {
        return Ok(None);
    };
    let limits = permit_use(&source, SecretUse::Read)?.and_then(|policy| policy.limits().cloned());
    Ok(limits.map(|limits| SecretLimits::new(name.clone(), limits)))
}

/// Returns what this machine may send for a job. `spec` must have the job's current rules.
pub fn source_policy(connector: &Connector, spec: &JobSpec) -> Result<SourcePolicy, Error> {
    Ok(SourcePolicy::new(
        TableLimits::of(&spec.scope()),
        secret_limits(connector, spec)?,
    ))
}

/// Returns the keys of these tables' masks. Fails unless each key may be used for the schemas of its tables.
pub(crate) fn mask_keys<'a>(source: &Database, tables: impl IntoIterator<Item = &'a SourceTable>) -> Result<MaskKeys, Error> {
    let uses = (tables.into_iter()).flat_map(|table| table.transforms().secrets().map(|name| (name, table.name.schema.as_str())));
    let mut keys = MaskKeys::default();
    for (name, schemas) in uses.into_group_map() {
        let known = mask_key(source, name)?;
        if let Some(schema) = schemas.into_iter().find(|schema| !known.policy.schemas().allows(schema)) {
            let error = SecretError::forbidden_schema(name, &known.policy, schema);
            return Err(UnusableSecret::new(source, error).into());
        }
        keys.insert(name, &known.text);
    }
    Ok(keys)
}

/// Returns a secret that is bound to `source` and may be used as the key of a mask.
fn mask_key(source: &Database, name: &str) -> Result<KnownPassword, Error> {
    let source = source.resolve()?;
    let (reason, is_defined) = match find_secret(source.connector().secrets(), &source, name) {
        Ok(known) if !known.policy.uses().contains(&SecretUse::Mask) => (format!("it allows only {}", known.policy), true),
        Ok(known) => match secrets::check_mask_key(&known.text) {
            Ok(()) => return Ok(known),
            Err(reason) => (reason, true),
        },
        Err(UnusableSecret { reason, .. }) if matches!(*reason, SecretError::NotFor { .. }) => {
            ("it is bound to another server".to_owned(), true)
        }
        Err(UnusableSecret { reason, .. }) if matches!(*reason, SecretError::Missing { .. }) => {
            ("this peer has no such secret".to_owned(), false)
        }
        Err(error) => return Err(error.into()),
    };
    let error = SecretError::NoMaskKey {
        name: name.to_owned(),
        endpoint: secrets::endpoint(&source.host, source.port),
        reason,
        is_defined,
    };
    Err(UnusableSecret::new(&source, error).into())
}

/// Records in each table the keys with which this peer would hash its values.
pub(crate) fn record_mask_keys(source: &Database, tables: &mut [SourceTable]) -> Result<(), Error> {
    let keys = mask_keys(source, &*tables)?;
    for table in tables {
        table.mask_fingerprint = keys.fingerprint(table);
    }
    Ok(())
}

/// Fails unless the secret allows access to these schemas. Use it for schema names that arrive in a request from another peer.
pub fn permit_schemas<'a>(database: &Database, schemas: impl IntoIterator<Item = &'a str>) -> Result<(), Error> {
    let allowed = database.resolve()?.credentials()?.schemas;
    let forbidden = schemas.into_iter().find(|schema| !allowed.allows(schema));
    forbidden.map_or(Ok(()), |schema| Err(forbidden_schema(database, schema)))
}

/// Returns the secret's policy, or `None` if the password is in the job definition. Fails if the secret does not allow this use.
pub fn permit_use(database: &Database, wanted: SecretUse) -> Result<Option<SecretPolicy>, Error> {
    let Secret::Named(name) = &database.password else {
        return Ok(None);
    };
    let secret = find_secret(database.connector().secrets(), database.resolve()?.spec(), name);
    let policy = secret.map_err(|error| error.needed_for(wanted))?.policy;
    if policy.uses().contains(&wanted) {
        Ok(Some(policy))
    } else {
        Err(forbidden_use(database, wanted))
    }
}

/// Whether the login allows a use that a list of schemas cannot confine. A login without a secret does.
pub(crate) fn allows_unconfined(database: &Database, wanted: SecretUse) -> Result<bool, Error> {
    Ok(secret_policy(database)?.is_none_or(|policy| policy.allows_unconfined(wanted)))
}

pub fn forbidden_schema(database: &Database, schema: &str) -> Error {
    forbidden(database, |name, policy| SecretError::forbidden_schema(name, policy, schema))
}

pub(crate) fn forbidden_use(database: &Database, wanted: SecretUse) -> Error {
    forbidden(database, |name, policy| SecretError::forbidden_use(name, policy, wanted))
}

fn forbidden(database: &Database, error: impl FnOnce(&str, &SecretPolicy) -> SecretError) -> Error {
    let name = match &database.password {
        Secret::Named(name) => name,
        Secret::Text(_) | Secret::CommandLine(_) => "",
    };
    match secret_policy(database) {
        Ok(policy) => UnusableSecret::new(database, error(name, &policy.unwrap_or_default())).into(),
        Err(unusable) => unusable,
    }
}

fn secret_policy(database: &Database) -> Result<Option<SecretPolicy>, Error> {
    let Secret::Named(name) = &database.password else {
        return Ok(None);
    };
    Ok(Some(
        find_secret(database.connector().secrets(), database.resolve()?.spec(), name)?.policy,
    ))
}
