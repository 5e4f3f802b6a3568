//! `data_dir/run.json`: the addresses of the running peer, for commands on the same machine.
//!
//! `node` writes it once all listeners are open, and removes it on a clean exit. A crash leaves the file behind. If nothing
//! responds at the addresses in the file, the command line therefore reports that the peer is not running. The file is not used
//! as a lock on the directory.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use peer_flow::disk::StoreError;
use peer_flow::disk::files::{failed, sync_folder};
use serde::{Deserialize, Serialize};

pub(crate) const RUN_FILE_NAME: &str = "run.json";

/// A running peer and its addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunFile {
    pub pid: u32,
    pub name: String,
    /// Address of its QUIC endpoint.
    pub peer: String,
    pub admin: String,
    pub http: String,
    /// `None` if Nomad's API is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nomad: Option<String>,
}

impl RunFile {
    /// Writes the file into `dir` atomically, so that a reader never sees a partial file.
    pub fn write(&self, dir: &Path) -> Result<(), StoreError> {
        let path = dir.join(RUN_FILE_NAME);
        let draft = dir.join(format!("{RUN_FILE_NAME}.{}", self.pid));
        let bytes = serde_json::to_vec_pretty(self).expect("strings and a number always serialize");
        let written = write_durable(&draft, &bytes).and_then(|()| fs::rename(&draft, &path));
        if let Err(error) = written {
            // Best effort: the temporary file may not exist, and the original error is the one to report.
            let _ = fs::remove_file(&draft);
            return Err(failed("write", &path, &error));
        }
        sync_folder(&path)
    }

    /// Removes the file from `dir`. A missing file is not an error.
    pub fn remove(dir: &Path) -> Result<(), StoreError> {
        let path = dir.join(RUN_FILE_NAME);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", &path, &error)),
            _ => Ok(()),
        }
    }
}

fn write_durable(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}
