//! Folders whose processes are stopped when the test or the test run ends, however it ends (`scripts/lib/test-cleanup`).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

/// The folder of this test process.
pub fn folder() -> &'static Path {
    static GUARD: OnceLock<(PathBuf, Child)> = OnceLock::new();
    &GUARD.get_or_init(start_guard).0
}

fn start_guard() -> (PathBuf, Child) {
    let folder = tempfile::Builder::new()
        .prefix("peer-t")
        .tempdir()
        .expect("temporary folder")
        .keep();
    let child = Command::new("setsid")
        .arg(script("lib/test-cleanup"))
        .arg(&folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the guard starts");
    (folder, child)
}

/// Returns the folder and the port of a server that all tests of the run share. The first caller runs `start`, and the others wait for it.
pub fn shared_server(name: &str, start: impl FnOnce(&Path) -> u16) -> (PathBuf, u16) {
    let run = std::env::var_os("PEER_TEST_RUN_FOLDER").map_or_else(|| folder().to_owned(), PathBuf::from);
    let (server, port_file) = (run.join(name), run.join(format!("port-of-{name}")));
    let lock = File::create(run.join(format!("lock-of-{name}"))).expect("a lock file");
    lock.lock().expect("the file can be locked");
    if !port_file.exists() {
        std::fs::write(&port_file, start(&server).to_string()).expect("the port is written");
    }
    let port = std::fs::read_to_string(port_file).expect("the port is read");
    (server, port.parse().expect("a port"))
}

/// Replaces the folder `to` with a copy of `from`.
pub fn copy_folder(from: &Path, to: &Path) {
    drop(std::fs::remove_dir_all(to));
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .expect("cp runs")
            .success()
    );
}

pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(name)
}
