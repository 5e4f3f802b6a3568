//! Opens `data_dir/peer.redb`: one process at a time, checked as a whole, refused when damaged or too new.
//!
//! Fed by `node` (folder and a fresh id for a first start), read by gossip (identity) and the job table (records).
//! Every call that writes waits for the disk: call it from a blocking thread, not from an async task.
//! Does not repair: a crash is rolled back by redb itself, anything worse is the reader's decision.

use std::any::Any;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use redb::{Builder, Database, DatabaseError, ReadableDatabase, StorageError, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::{info, warn};

use crate::core::ids::{ClusterId, Generation, NodeId};
use crate::store::error::StoreError;
use crate::store::identity;

pub const FILE_NAME: &str = "peer.redb";

/// The only format that this program reads and writes. Grows when a table changes its meaning.
const FORMAT: u64 = 1;
const FORMAT_KEY: &str = "format_version";

/// Bytes of redb's page cache: thousands of job records are a few MiB, its default is 1 GiB.
const CACHE_BYTES: usize = 16 << 20;

/// Counters: `format_version`, `generation`; `draining` is 0 or 1.
pub(super) const NUMBERS: TableDefinition<'static, &str, u64> = TableDefinition::new("numbers");
/// Texts: `node_id`, `cluster_id`; `known_peers` are addresses with spaces between; `tokens` is JSON.
pub(super) const TEXTS: TableDefinition<'static, &str, &str> = TableDefinition::new("texts");

/// The open store. Clones share it; the file is free for another process when the last clone is gone.
#[derive(Clone)]
pub struct Store {
    /// `None` only while it is opened again.
    database: Arc<RwLock<Option<Database>>>,
    path: Arc<PathBuf>,
    node_id: NodeId,
    generation: Generation,
}

impl Store {
    /// Opens the store in `dir`, makes both if they are not there, and counts this start. `new_id` is asked for an identity
    /// only when there is none yet. A refusal changes nothing in an existing file.
    pub fn open(dir: &Path, new_id: impl FnOnce() -> NodeId) -> Result<Self, StoreError> {
        make_folder(dir)?;
        let path = dir.join(FILE_NAME);
        make_private_file(&path)?;
        let database = open_checked(&path)?;
        check_format(&database, &path)?;
        let (node_id, generation) = write(&database, &path, |txn| {
            txn.open_table(NUMBERS)?.insert(FORMAT_KEY, FORMAT)?;
            crate::store::job_store::create_tables(txn)?;
            crate::store::access_store::create_tables(txn)?;
            identity::count_start(txn, new_id)
        })?;
        Ok(Self {
            database: Arc::new(RwLock::new(Some(database))),
            path: Arc::new(path),
            node_id,
            generation,
        })
    }

    pub fn identity(&self) -> (NodeId, Generation) {
        (self.node_id.clone(), self.generation)
    }

    /// Raises the generation to the wall clock, so that it also grows after the folder was restored from a backup.
    pub fn started_at(self, wall_s: u64) -> Result<Self, StoreError> {
        let generation = self.write(|txn| identity::set_generation(txn, self.generation.max(Generation(wall_s))))?;
        Ok(Self { generation, ..self })
    }

    /// Makes the next start that of a new peer, which keeps the jobs and tokens.
    pub fn forget_identity(&self) -> Result<(), StoreError> {
        self.write(identity::forget_node_id)
    }

    /// Returns whether this peer gives its tasks away.
    pub fn is_draining(&self) -> Result<bool, StoreError> {
        self.read(identity::is_draining)
    }

    /// Stores whether this peer gives its tasks away; returns false if it was so already.
    pub fn set_draining(&self, is_draining: bool) -> Result<bool, StoreError> {
        self.write(|txn| identity::set_draining(txn, is_draining))
    }

    /// Returns the addresses of the peers that were members when this one ended; empty for a cluster of one.
    pub fn known_peers(&self) -> Result<Vec<String>, StoreError> {
        self.read(identity::known_peers)
    }

    pub fn set_known_peers(&self, addresses: &[String]) -> Result<(), StoreError> {
        self.write(|txn| identity::set_known_peers(txn, addresses))
    }

    /// Returns the cluster whose jobs this store holds: the one of the first start, `asking` if this is it.
    pub fn cluster_of(&self, asking: &ClusterId) -> Result<ClusterId, StoreError> {
        self.write(|txn| identity::cluster_of(txn, asking))
    }

    /// Returns a JSON document among the texts; the default if it is missing or not readable.
    pub(super) fn document<T: DeserializeOwned + Default>(&self, key: &str) -> Result<T, StoreError> {
        let json = self.read(|txn| Ok(txn.open_table(TEXTS)?.get(key)?.map(|text| text.value().to_owned())))?;
        Ok(json.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default())
    }

    /// Stores such a document; durable when it returns.
    pub(super) fn set_document(&self, key: &str, document: &impl Serialize) -> Result<(), StoreError> {
        let json = serde_json::to_string(document).expect("a map with text keys serializes");
        self.write(|txn| {
            txn.open_table(TEXTS)?.insert(key, json.as_str())?;
            Ok(())
        })
    }

    /// Runs `work` in one durable transaction.
    pub(super) fn write<T>(&self, work: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>) -> Result<T, StoreError> {
        let written = match &*self.opened() {
            Some(database) => write(database, &self.path, work),
            None => Err(self.closed()),
        };
        if written.is_err() {
            self.open_again();
        }
        written
    }

    fn opened(&self) -> RwLockReadGuard<'_, Option<Database>> {
        self.database.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn closed(&self) -> StoreError {
        StoreError::Write {
            path: (*self.path).clone(),
            reason: "it could not be opened again after an error of the disk".into(),
        }
    }

    /// A database that met an error of the disk, such as a full one, refuses every write until it is opened again.
    fn open_again(&self) {
        let is_well = |database: &Database| database.begin_write().is_ok_and(|txn| txn.abort().is_ok());
        if self.opened().as_ref().is_some_and(is_well) {
            return;
        }
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        // The file is locked as long as the old one is there.
        *database = None;
        match open_checked(&self.path) {
            Ok(opened) => {
                info!(path = %self.path.display(), "opened the job table again after an error of the disk");
                *database = Some(opened);
            }
            Err(error) => warn!(%error, "the job table cannot be opened after an error of the disk; the next change tries again"),
        }
    }

    /// Runs `work` on a consistent view.
    pub(super) fn read<T>(&self, work: impl FnOnce(&redb::ReadTransaction) -> Result<T, redb::Error>) -> Result<T, StoreError> {
        let opened = self.opened();
        let Some(database) = &*opened else { return Err(self.closed()) };
        let txn = database.begin_read().map_err(redb::Error::from);
        txn.and_then(|txn| work(&txn)).map_err(|error| match error {
            redb::Error::Io(error) => failed("read", &self.path, &error),
            error => damaged(&self.path, error),
        })
    }
}

fn write<T>(
    database: &Database,
    path: &Path,
    work: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>,
) -> Result<T, StoreError> {
    let run = || -> Result<T, redb::Error> {
        let txn = database.begin_write()?;
        let value = work(&txn)?;
        // redb's default durability: the commit is on the disk when this returns.
        txn.commit()?;
        Ok(value)
    };
    run().map_err(|error| StoreError::Write {
        path: path.to_owned(),
        reason: error.to_string(),
    })
}

pub(super) fn make_folder(dir: &Path) -> Result<(), StoreError> {
    // Job records hold passwords, so a new folder is the owner's alone. An existing one keeps its mode.
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| failed("make", dir, &error))
}

/// Makes the empty file with mode 0600 before the database writes into it, and the name durable.
fn make_private_file(path: &Path) -> Result<(), StoreError> {
    let made = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    match made {
        Ok(file) => {
            file.sync_all().map_err(|error| failed("write", path, &error))?;
            sync_folder(path)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(failed("make", path, &error)),
    }
}

/// Makes the names in a file's folder durable.
pub(super) fn sync_folder(path: &Path) -> Result<(), StoreError> {
    let folder = path.parent().unwrap_or(Path::new("."));
    let synced = fs::File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(|error| failed("write", folder, &error))
}

pub(super) fn failed(operation: &'static str, path: &Path, error: &io::Error) -> StoreError {
    StoreError::Io {
        operation,
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

fn damaged(path: &Path, reason: impl ToString) -> StoreError {
    StoreError::Damaged {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// Reads the whole file against its checksums. redb may panic on bytes it never wrote (its documentation says so), which is
/// damage like any other.
fn open_checked(path: &Path) -> Result<Database, StoreError> {
    let open = || {
        Builder::new()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create(path)
    };
    match catch_unwind(AssertUnwindSafe(open)) {
        Ok(Ok(database)) => Ok(database),
        Ok(Err(error)) => Err(refusal(path, error)),
        Err(panic) => Err(damaged(path, panic_text(panic.as_ref()))),
    }
}

fn refusal(path: &Path, error: DatabaseError) -> StoreError {
    match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => StoreError::InUse { path: path.to_owned() },
        DatabaseError::Storage(StorageError::Io(error)) if !is_damage(error.kind()) => failed("open", path, &error),
        error => damaged(path, error),
    }
}

/// redb reports a wrong file header and a file that ends early as errors of the system.
fn is_damage(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("the check of the file failed")
        .to_owned()
}

/// Refuses a file of another format before anything is written. A file that has tables but names no format counts as format 0.
fn check_format(database: &Database, path: &Path) -> Result<(), StoreError> {
    let found = || -> Result<Option<u64>, redb::Error> {
        let txn = database.begin_read()?;
        match txn.open_table(NUMBERS) {
            Ok(table) => Ok(Some(table.get(FORMAT_KEY)?.map_or(0, |value| value.value()))),
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    };
    match found().map_err(|error| damaged(path, error))? {
        Some(found) if found != FORMAT => Err(StoreError::UnknownFormat {
            path: path.to_owned(),
            found,
            expected: FORMAT,
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_another_format_or_without_one_is_refused() {
        for format in [None, Some(FORMAT + 1)] {
            let dir = tempfile::tempdir().expect("a folder");
            let open = || Store::open(dir.path(), || NodeId("n".into()));
            let changed = open().expect("a new store").write(|txn| {
                let mut numbers = txn.open_table(NUMBERS)?;
                match format {
                    Some(format) => numbers.insert(FORMAT_KEY, format)?,
                    None => numbers.remove(FORMAT_KEY)?,
                };
                Ok(())
            });
            changed.expect("is written");
            let refusal = open().map(drop).expect_err("is refused");
            assert!(
                matches!(refusal, StoreError::UnknownFormat { found, .. } if found == format.unwrap_or(0)),
                "{refusal}"
            );
        }
    }
}
