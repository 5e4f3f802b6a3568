//! Upgrades `data_dir` to the current formats before the store is opened (docs/algorithms/upgrade.md#data-directory).
//!
//! `peer_upgrade::data_dir` decides what changes. The store is replaced last, in one transaction, so a peer that dies earlier
//! repeats every step at its next start. The store's file lock keeps a running peer of any version out.

use std::fs;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use peer_flow::crash_point;
use peer_flow::disk::StoreError;
use peer_flow::disk::files::{failed, sync_folder};
use peer_flow::login::ServerTrust;
use peer_flow::login::secrets::{NewPassword, SecretError, SecretStore, read_password_file};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::formats;
use peer_replication::scope::AllowedSchemas;
use peer_replication::secret::{SecretPolicy, SecretUse};
use peer_upgrade::data_dir::{self, FORMER_STORE_TABLES, PasswordLocation, SecretUpgrade, StoreContents};
use redb::{Database, ReadableDatabase, ReadableTable, TableHandle, WriteTransaction};
use tracing::{info, warn};

use crate::store::database::{self, FILE_NAME};
use crate::store::identity::{NUMBERS, TEXTS};
use crate::store::job_store::JOBS;

/// Does nothing if the directory is new or current.
///
/// # Errors
/// The store cannot be read completely, in which case nothing was changed, or a file cannot be written.
pub fn upgrade_data_dir(dir: &Path, secrets: &SecretStore) -> Result<(), Diagnostic> {
    let path = dir.join(FILE_NAME);
    if !path.exists() {
        return Ok(());
    }
    let database = database::open_checked(&path).map_err(|error| error.diagnostic())?;
    upgrade(&database, &path, secrets).map_err(|error| match error {
        UpgradeError::Store(error) => error.diagnostic(),
        UpgradeError::Secret(error) => error.fault("the upgrade of a secret"),
    })
}

#[derive(Debug, thiserror::Error)]
enum UpgradeError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Secret(#[from] SecretError),
}

fn upgrade(database: &Database, path: &Path, secrets: &SecretStore) -> Result<(), UpgradeError> {
    if database::is_current(database, path)? {
        return Ok(());
    }
    let contents = read_contents(database).map_err(|error| database::corrupt(path, error))?;
    let plan = data_dir::plan(contents).map_err(|error| database::unreadable(path, error))?;
    let backup = back_up(path)?;
    crash_point::pass("upgrade-backup");
    for (name, upgrade) in &plan.secrets {
        upgrade_secret(secrets, name, upgrade)?;
        crash_point::pass(&format!("upgrade-secret-{name}"));
    }
    upgrade_relay_logs(&path.with_file_name("relay"))?;
    crash_point::pass("upgrade-relay-logs");
    database::write(database, path, |txn| replace_contents(txn, &plan.store))?;
    crash_point::pass("upgrade-store");
    info!(backup = %backup.display(), "upgraded data_dir");
    Ok(())
}

fn read_contents(database: &Database) -> Result<StoreContents, redb::Error> {
    let txn = database.begin_read()?;
    let mut contents = StoreContents {
        numbers: database::numbers(&txn)?,
        tables: txn.list_tables()?.map(|table| table.name().to_owned()).collect(),
        ..StoreContents::default()
    };
    for entry in txn.open_table(TEXTS)?.iter()? {
        let (key, text) = entry?;
        contents.texts.insert(key.value().to_owned(), text.value().to_owned());
    }
    for entry in txn.open_table(JOBS)?.iter()? {
        let (name, record) = entry?;
        contents.jobs.insert(name.value().to_owned(), record.value().to_vec());
    }
    Ok(contents)
}

fn replace_contents(txn: &WriteTransaction, contents: &StoreContents) -> Result<(), redb::Error> {
    for table in txn.list_tables()?.filter(|table| FORMER_STORE_TABLES.contains(&table.name())) {
        txn.delete_table(table)?;
    }
    txn.delete_table(NUMBERS)?;
    let mut numbers = txn.open_table(NUMBERS)?;
    for (key, number) in &contents.numbers {
        numbers.insert(key.as_str(), number)?;
    }
    let mut texts = txn.open_table(TEXTS)?;
    for (key, text) in &contents.texts {
        texts.insert(key.as_str(), text.as_str())?;
    }
    let mut jobs = txn.open_table(JOBS)?;
    for (name, record) in &contents.jobs {
        jobs.insert(name.as_str(), record.as_slice())?;
    }
    Ok(())
}

/// Copies a file that has not been changed yet to `NAME.before-FORMAT`, and returns that path.
fn back_up(path: &Path) -> Result<PathBuf, StoreError> {
    let backup = path.with_added_extension(format!("before-{}", formats::STORE));
    let content = fs::read(path).map_err(|error| failed("read", path, &error))?;
    replace_file(&backup, &content)?;
    Ok(backup)
}

fn replace_file(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let draft = path.with_added_extension("new");
    let write = || {
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&draft)?;
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
        std::io::Write::write_all(&mut file, content)?;
        file.sync_all()?;
        fs::rename(&draft, path)
    };
    // A partial draft would keep a full disk full.
    let written = write().inspect_err(|_| drop(fs::remove_file(&draft)));
    written.map_err(|error| failed("write", path, &error))?;
    sync_folder(path)
}

/// A secret that this machine does not have is left to the machines that run the task.
fn upgrade_secret(secrets: &SecretStore, name: &str, upgrade: &SecretUpgrade) -> Result<(), UpgradeError> {
    let existing = secrets.list()?.into_iter().find(|secret| secret.name == name);
    match (upgrade, existing) {
        (SecretUpgrade::AllowWriting, Some(secret)) if !secret.policy.uses().contains(&SecretUse::Write) => {
            // The folder may be read-only. The job then says which use it lacks.
            if let Err(error) = secrets.allow(name, &[SecretUse::Write], &[]) {
                warn!(secret = name, %error, "cannot upgrade a secret; allow it to write with `peer secret allow`");
            }
        }
        (
            SecretUpgrade::Create {
                endpoint,
                allowed,
                password,
            },
            None,
        ) => {
            let Some(password) = local_password(password) else {
                warn!(
                    "cannot read a job's password from {password:?}; if this machine may run the task, \
                     run `peer secret set {name} --for {endpoint} --use {allowed}` with this peer's --config or --data-dir"
                );
                return Ok(());
            };
            if let NewPassword::File(path) = &password
                && let Err(error) = read_password_file(path)
            {
                warn!(secret = name, %error, "a job cannot use its password file until this is fixed");
            }
            let policy = SecretPolicy::new([*allowed], AllowedSchemas::default());
            secrets.set(
                name,
                std::slice::from_ref(endpoint),
                &ServerTrust::default(),
                &policy,
                password,
            )?;
            info!(secret = name, "created a secret for a job's password");
        }
        (SecretUpgrade::AllowWriting | SecretUpgrade::Create { .. }, _) => {}
    }
    Ok(())
}

fn local_password(location: &PasswordLocation) -> Option<NewPassword> {
    match location {
        PasswordLocation::Env(variable) => std::env::var(variable).ok().map(NewPassword::Text),
        PasswordLocation::File(path) => {
            let path = std::path::absolute(path).ok()?;
            path.exists().then_some(NewPassword::File(path))
        }
    }
}

/// An index that cannot be converted is left as it is, and stops only its job.
fn upgrade_relay_logs(folder: &Path) -> Result<(), StoreError> {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = entries(folder).flat_map(|log| entries(&log));
    for index in files.filter(|file| file.extension().is_some_and(|extension| extension == "json")) {
        let stored = fs::read(&index).map_err(|error| failed("read", &index, &error))?;
        if let Ok(converted) = data_dir::relay_index(&stored) {
            replace_file(&index, &converted)?;
        }
    }
    Ok(())
}
