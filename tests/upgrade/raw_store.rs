//! Reads and edits `peer.redb` without the code under test.

use std::collections::BTreeMap;
use std::path::Path;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::upgrade::archive::Archive;

const NUMBERS: TableDefinition<'static, &str, u64> = TableDefinition::new("numbers");
const TEXTS: TableDefinition<'static, &str, &str> = TableDefinition::new("texts");
const JOBS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("jobs");

/// Returns the entries of a store, except the generation, which counts every attempt to start.
pub fn logical_contents(store: &Path) -> BTreeMap<String, String> {
    let database = Database::open(store).unwrap();
    let txn = database.begin_read().unwrap();
    let mut contents = BTreeMap::new();
    for (key, number) in txn.open_table(NUMBERS).unwrap().iter().unwrap().map(Result::unwrap) {
        contents.insert(key.value().to_owned(), number.value().to_string());
    }
    for (key, text) in txn.open_table(TEXTS).unwrap().iter().unwrap().map(Result::unwrap) {
        contents.insert(key.value().to_owned(), text.value().to_owned());
    }
    for (name, record) in txn.open_table(JOBS).unwrap().iter().unwrap().map(Result::unwrap) {
        contents.insert(
            format!("job {}", name.value()),
            String::from_utf8(record.value().to_vec()).unwrap(),
        );
    }
    contents.remove("generation");
    contents
}

/// Replaces a text in an entry of the store of `sh-1`. `key` is as in `logical_contents`.
pub fn edit_store(archive: &Archive, key: &str, old: &str, new: &str) {
    let store = archive.folder.join("sh-1/peer.redb");
    let before = logical_contents(&store).remove(key).unwrap();
    assert!(before.contains(old), "{before}");
    let after = before.replace(old, new);
    let database = Database::open(store).unwrap();
    let txn = database.begin_write().unwrap();
    match (key.strip_prefix("job "), after.parse::<u64>()) {
        (Some(job), _) => drop(txn.open_table(JOBS).unwrap().insert(job, after.as_bytes()).unwrap()),
        (None, Ok(number)) => drop(txn.open_table(NUMBERS).unwrap().insert(key, number).unwrap()),
        (None, Err(_)) => drop(txn.open_table(TEXTS).unwrap().insert(key, after.as_str()).unwrap()),
    }
    txn.commit().unwrap();
}
