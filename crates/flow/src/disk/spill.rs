//! `data_dir/spill`: anonymous temporary files for data that does not fit in memory.
//!
//! `node` opens the directory, and flows use it. Each file is unlinked right after creation, so the system frees it when it is
//! closed or the process dies. Files left by a crash between those two steps are removed at the next start. No other process
//! reads them.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::error::StoreError;
use crate::disk::files::{create_dir, failed};

pub(crate) const SPILL_FOLDER_NAME: &str = "spill";

/// The directory in which spill files are created. Clones share it.
#[derive(Clone, Debug)]
pub struct SpillFolder {
    path: PathBuf,
    made: Arc<AtomicU64>,
    map_bytes_max: u64,
}

impl SpillFolder {
    /// Creates the spill directory in `dir`, and empties it. Call this once, from the process that has the store in `dir` open.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let path = dir.join(SPILL_FOLDER_NAME);
        create_dir(&path)?;
        let left = fs::read_dir(&path).map_err(|error| failed("read", &path, &error))?;
        for entry in left {
            let file = entry.map_err(|error| failed("read", &path, &error))?.path();
            fs::remove_file(&file).map_err(|error| failed("remove", &file, &error))?;
        }
        Ok(Self {
            path,
            made: Arc::default(),
            map_bytes_max: u64::MAX,
        })
    }

    /// Sets the maximum file size of each `SpillMap` and `SpillTable`, in bytes.
    #[must_use]
    pub fn limited_to(self, map_bytes_max: u64) -> Self {
        Self { map_bytes_max, ..self }
    }

    pub(crate) fn map_bytes_max(&self) -> u64 {
        self.map_bytes_max
    }

    /// Creates an anonymous read-write file, which no other process can open.
    pub fn file(&self) -> Result<File, StoreError> {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(number.to_string());
        let made = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        let file = made.map_err(|error| failed("make", &path, &error))?;
        fs::remove_file(&path).map_err(|error| failed("remove", &path, &error))?;
        Ok(file)
    }

    pub fn explain(&self, operation: &'static str, error: &std::io::Error) -> StoreError {
        failed(operation, &self.path, error)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek, Write};

    use super::*;

    #[test]
    fn spill_files_are_anonymous_and_cleared_at_startup() {
        let dir = tempfile::tempdir().unwrap();
        let spill = SpillFolder::open(dir.path()).unwrap();
        let mut file = spill.file().unwrap();
        file.write_all(b"rows").unwrap();
        file.rewind().unwrap();
        let mut found = String::new();
        file.read_to_string(&mut found).unwrap();
        assert_eq!(found, "rows");
        let folder = dir.path().join(SPILL_FOLDER_NAME);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
        fs::write(folder.join("0"), b"left by a crash").unwrap();
        SpillFolder::open(dir.path()).unwrap();
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    }
}
