//! Creates and syncs the directories under `data_dir`.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::{fs, io};

use crate::disk::error::StoreError;

pub fn create_dir(dir: &Path) -> Result<(), StoreError> {
    // Job records contain passwords, so a new directory is accessible only to its owner. An existing directory keeps its mode.
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| failed("make", dir, &error))
}

/// Syncs the directory that contains `path`, so that newly created or renamed files survive a crash.
pub fn sync_folder(path: &Path) -> Result<(), StoreError> {
    let folder = path.parent().unwrap_or(Path::new("."));
    let synced = fs::File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(|error| failed("write", folder, &error))
}

pub fn failed(operation: &'static str, path: &Path, error: &io::Error) -> StoreError {
    StoreError::Io {
        operation,
        path: path.to_owned(),
        reason: error.to_string(),
    }
}
