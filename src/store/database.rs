//! Opens `data_dir/peer.redb`. Only one process can open it. The whole file is checked, and is rejected if it is damaged or has
//! another format. `upgrade` converts an older one first.
//!
//! `node` supplies the directory, and a new id for the first start. Gossip reads the identity, and the job table reads the
//! records. Every write waits for the disk, so call it from a blocking thread, not an async task. Nothing is repaired here: redb
//! rolls back after a crash, and worse damage is left to the caller.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use peer_flow::disk::StoreError;
use peer_flow::disk::files::{create_dir, failed, sync_folder};
use peer_replication::formats;
use peer_replication::ids::{ClusterId, Generation, NodeId};
use peer_upgrade::Unreadable;
use peer_upgrade::data_dir::{self, FORMAT_KEY};
use redb::{Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, StorageError, WriteTransaction};
use serde::Serialize;
use serde_json::Value;
use tempfile::NamedTempFile;
use tracing::{info, warn};

use crate::store::identity::{self, NUMBERS, TEXTS};

pub const FILE_NAME: &str = "peer.redb";

/// Size of redb's page cache. Thousands of job records take only a few MiB, whereas redb's default is 1 GiB.
const CACHE_BYTES: usize = 16 << 20;

/// A handle to the open store. Clones share it, and the file lock is released when the last clone is dropped.
#[derive(Clone)]
pub struct Store {
    /// `None` only while the database is being reopened.
    database: Arc<RwLock<Option<Database>>>,
    path: Arc<PathBuf>,
    node_id: NodeId,
    generation: Generation,
}

impl Store {
    /// Opens the store in `dir`, creating both if necessary, and increments the generation. `new_id` is called only if the store
    /// has no identity yet. If an existing file is rejected, it is left unchanged.
    pub fn open(dir: &Path, new_id: impl FnOnce() -> NodeId) -> Result<Self, StoreError> {
        create_dir(dir)?;
        let path = dir.join(FILE_NAME);
        create_if_missing(&path)?;
        let database = open_checked(&path)?;
        if !is_current(&database, &path)? {
            let reason = "it has an older format, and has not been upgraded".to_owned();
            return Err(StoreError::UnknownFormat { path, reason });
        }
        let (node_id, generation) = write(&database, &path, |txn| {
            txn.open_table(NUMBERS)?.insert(FORMAT_KEY, formats::STORE)?;
            crate::store::job_store::create_tables(txn)?;
            crate::store::access_store::create_tables(txn)?;
            identity::next_generation(txn, new_id)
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

    /// Raises the generation to at least the wall clock in seconds, so that it still increases after `data_dir` is restored from
    /// a backup.
    pub fn started_at(self, wall_s: u64) -> Result<Self, StoreError> {
        let generation = self.write(|txn| identity::set_generation(txn, self.generation.max(Generation(wall_s))))?;
        Ok(Self { generation, ..self })
    }

    /// Deletes the node id, so that the peer gets a new identity at its next start. Jobs and tokens are kept.
    pub fn forget_identity(&self) -> Result<(), StoreError> {
        self.write(identity::forget_node_id)
    }

    /// Returns whether this peer is draining.
    pub fn is_draining(&self) -> Result<bool, StoreError> {
        self.read(identity::is_draining)
    }

    /// Stores whether this peer is draining. Returns false if the state is unchanged.
    pub fn set_draining(&self, is_draining: bool) -> Result<bool, StoreError> {
        self.write(|txn| identity::set_draining(txn, is_draining))
    }

    /// Returns the addresses that the other members had when this peer last stopped. Empty for a single-peer cluster.
    pub fn known_peers(&self) -> Result<Vec<String>, StoreError> {
        self.read(identity::known_peers)
    }

    pub fn set_known_peers(&self, addresses: &[String]) -> Result<(), StoreError> {
        self.write(|txn| identity::set_known_peers(txn, addresses))
    }

    /// Returns the id of the cluster that this store belongs to. On the first start, stores and returns `asking`.
    pub fn cluster_of(&self, asking: &ClusterId) -> Result<ClusterId, StoreError> {
        self.write(|txn| identity::cluster_of(txn, asking))
    }

    /// Reads a JSON document from the `TEXTS` table, and converts it with `read`. Returns the default only if it is missing.
    pub(super) fn document<T: Default>(
        &self,
        key: &str,
        read: impl FnOnce(Value) -> Result<T, Unreadable>,
    ) -> Result<T, StoreError> {
        let Some(text) = self.read(|txn| Ok(txn.open_table(TEXTS)?.get(key)?.map(|text| text.value().to_owned())))? else {
            return Ok(T::default());
        };
        let json = serde_json::from_str(&text).map_err(|error| Unreadable::json(format!("`{key}`"), &error));
        json.and_then(read).map_err(|error| self.unreadable(error))
    }

    pub(super) fn unreadable(&self, error: Unreadable) -> StoreError {
        unreadable(&self.path, error)
    }

    /// Durably stores a JSON document in the `TEXTS` table.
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
            self.reopen();
        }
        written
    }

    fn opened(&self) -> RwLockReadGuard<'_, Option<Database>> {
        self.database.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn closed(&self) -> StoreError {
        StoreError::Write {
            path: (*self.path).clone(),
            reason: "the file could not be reopened after a disk error".into(),
        }
    }

    /// Reopens the database if necessary. After an I/O error, such as a full disk, redb rejects all writes until it is reopened.
    fn reopen(&self) {
        let is_well = |database: &Database| database.begin_write().is_ok_and(|txn| txn.abort().is_ok());
        if self.opened().as_ref().is_some_and(is_well) {
            return;
        }
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        // Drop the old handle first, because it holds the file lock.
        *database = None;
        match open_checked(&self.path) {
            Ok(opened) => {
                info!(path = %self.path.display(), "reopened the job table after a disk error");
                *database = Some(opened);
            }
            Err(error) => warn!(%error, "cannot reopen the job table after a disk error; retrying at the next change"),
        }
    }

    /// Runs `work` in a read transaction, which sees a consistent snapshot.
    pub(super) fn read<T>(&self, work: impl FnOnce(&redb::ReadTransaction) -> Result<T, redb::Error>) -> Result<T, StoreError> {
        let opened = self.opened();
        let Some(database) = &*opened else { return Err(self.closed()) };
        let txn = database.begin_read().map_err(redb::Error::from);
        txn.and_then(|txn| work(&txn)).map_err(|error| match error {
            redb::Error::Io(error) => failed("read", &self.path, &error),
            error => corrupt(&self.path, error),
        })
    }

    /// Returns the key that encrypts this peer's relay logs, which is generated on first use.
    pub fn relay_key(&self) -> Result<[u8; 32], StoreError> {
        const DOCUMENT: &str = "relay_key";
        let read = |json| serde_json::from_value(json).map_err(|error| Unreadable::json("the key of the relay logs", &error));
        if let Some(key) = self.document(DOCUMENT, read)? {
            return Ok(key);
        }
        let key = rand::random();
        self.set_document(DOCUMENT, &key)?;
        Ok(key)
    }
}

pub(super) fn write<T>(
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

/// Creates a database with mode 0600 unless the file exists. It gets its name only when it is complete, so an empty file is damage.
fn create_if_missing(path: &Path) -> Result<(), StoreError> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    let cannot_make = |error| failed("make", path, &error);
    let draft = NamedTempFile::new_in(path.with_file_name(".")).map_err(cannot_make)?;
    drop(Builder::new().create(draft.path()).map_err(|error| refusal(path, error))?);
    match draft.persist_noclobber(path) {
        Ok(_) => sync_folder(path),
        Err(refused) if refused.error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(refused) => Err(cannot_make(refused.error)),
    }
}

pub(super) fn corrupt(path: &Path, reason: impl ToString) -> StoreError {
    StoreError::Damaged {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// Opens the database and verifies the checksums of the whole file. According to its documentation, redb may panic on corrupt
/// data; such a panic is reported as a damaged file.
pub(super) fn open_checked(path: &Path) -> Result<Database, StoreError> {
    let open = || {
        Builder::new()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .open(path)
    };
    match catch_unwind(AssertUnwindSafe(open)) {
        Ok(Ok(database)) => Ok(database),
        Ok(Err(error)) => Err(refusal(path, error)),
        Err(panic) => Err(corrupt(path, panic_text(panic.as_ref()))),
    }
}

fn refusal(path: &Path, error: DatabaseError) -> StoreError {
    match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => StoreError::InUse { path: path.to_owned() },
        DatabaseError::Storage(StorageError::Io(error)) if !is_corruption(error.kind()) => failed("open", path, &error),
        error => corrupt(path, error),
    }
}

/// Returns whether an I/O error means that the file is damaged. redb reports a bad header or a truncated file as I/O errors.
fn is_corruption(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("the integrity check failed")
        .to_owned()
}

pub(super) fn unreadable(path: &Path, error: Unreadable) -> StoreError {
    StoreError::UnknownFormat {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

/// Whether the file is new or has the current format. It fails if no upgrade can give it that format.
pub(super) fn is_current(database: &Database, path: &Path) -> Result<bool, StoreError> {
    let read = || numbers(&database.begin_read()?);
    data_dir::is_current(&read().map_err(|error| corrupt(path, error))?).map_err(|error| unreadable(path, error))
}

/// Returns the table `NUMBERS`, which is missing in a new file.
pub(super) fn numbers(txn: &redb::ReadTransaction) -> Result<BTreeMap<String, u64>, redb::Error> {
    let table = match txn.open_table(NUMBERS) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(BTreeMap::new()),
        table => table?,
    };
    let mut numbers = BTreeMap::new();
    for entry in table.iter()? {
        let (key, number) = entry?;
        numbers.insert(key.value().to_owned(), number.value());
    }
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_or_missing_format_is_rejected() {
        for format in [None, Some(1), Some(formats::STORE + 1)] {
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
            assert!(matches!(refusal, StoreError::UnknownFormat { .. }), "{refusal}");
        }
    }
}
