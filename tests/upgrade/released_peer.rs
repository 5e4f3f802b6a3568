//! A peer that starts on the data directory of an archive, with the name, key and address that it had.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use serde_json::Value;

use crate::support::guard;
use crate::support::peers::binary_under_test;
use crate::support::wait::{Pending, try_until, until};
use crate::upgrade::archive::Archive;

const SIGKILL: i32 = 9;

pub struct ReleasedPeer {
    name: &'static str,
    folder: PathBuf,
    binary: PathBuf,
    /// `None` once the peer is to stay down.
    process: Arc<Mutex<Option<Child>>>,
    restarting: Option<JoinHandle<()>>,
}

/// Returns the command that starts the peer.
pub fn start_command(archive: &Archive, name: &str, binary: &Path) -> Command {
    let mut command = command_of(binary, &archive.folder);
    let (site, key) = match name {
        "sh-1" => ("shanghai", "cluster.key".to_owned()),
        _ => ("beijing", format!("{name}.key")),
    };
    match name {
        "sh-1" => command.arg("start"),
        _ => command.args(["join", "--seed", &format!("127.0.0.1:{}", archive.port("sh-1"))]),
    };
    command.args(["--name", name, "--datacenter", site, "--key-file", &key, "--data-dir"]);
    command.arg(archive.folder.join(name));
    command.args([
        "--listen",
        &format!("127.0.0.1:{}", archive.port(name)),
        "--admin",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
    ]);
    // A job of the first release read its password from this variable.
    command.env("READER_PASSWORD", "fixture-password");
    command
}

fn command_of(binary: &Path, folder: &Path) -> Command {
    let mut command = Command::new(binary);
    command
        .current_dir(folder)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap());
    command.env("HOME", folder).stdin(Stdio::null());
    command
}

/// Returns the names of the points at which peers have been killed.
pub fn crash_points() -> Vec<String> {
    let names = fs::read_dir(guard::folder().join("crash-points")).unwrap();
    names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

impl ReleasedPeer {
    /// Starts the build under test. It is killed at each step of an upgrade, and started again.
    pub fn start_with_kills(archive: &Archive, name: &'static str) -> Self {
        let points = guard::folder().join("crash-points");
        fs::create_dir_all(&points).unwrap();
        let mut command = start_command(archive, name, &binary_under_test());
        command.env("PEER_TEST_CRASH_POINTS", points);
        Self::run(archive, name, command)
    }

    pub fn start(archive: &Archive, name: &'static str, binary: &Path) -> Self {
        Self::run(archive, name, start_command(archive, name, binary))
    }

    fn run(archive: &Archive, name: &'static str, mut command: Command) -> Self {
        let log = File::options()
            .create(true)
            .append(true)
            .open(archive.folder.join(format!("{name}.log")));
        command.stdout(Stdio::null()).stderr(log.unwrap());
        let binary = command.get_program().into();
        let mut spawn = move || {
            let child = command.spawn().unwrap();
            fs::write(guard::folder().join(format!("{name}.pid")), child.id().to_string()).unwrap();
            child
        };
        let process = Arc::new(Mutex::new(Some(spawn())));
        let watched = Arc::clone(&process);
        let restarting = std::thread::spawn(move || {
            let mut has_ended = || {
                let mut process = watched.lock().unwrap();
                let Some(child) = process.as_mut() else { return Some(()) };
                if child.try_wait().unwrap()?.signal() != Some(SIGKILL) {
                    return Some(());
                }
                *child = spawn();
                None
            };
            // The peer may run for longer than one deadline.
            while try_until("the peer is stopped", &mut has_ended).is_err() {}
        });
        let peer = Self {
            name,
            folder: archive.folder.clone(),
            binary,
            process,
            restarting: Some(restarting),
        };
        until(&format!("{name} responds"), || {
            assert!(!peer.has_exited(), "{name} has exited");
            peer.try_json(&["members"]).ok()
        });
        peer
    }

    pub fn has_exited(&self) -> bool {
        self.restarting.as_ref().is_none_or(JoinHandle::is_finished)
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.join(format!("{}.log", self.name))).unwrap()
    }

    /// Runs a command on this peer's machine.
    pub fn cli(&self, args: &[&str]) -> Output {
        let mut command = command_of(&self.binary, &self.folder);
        command
            .env("PEER_DATA_DIR", self.folder.join(self.name))
            .args(args)
            .output()
            .unwrap()
    }

    pub fn try_json(&self, args: &[&str]) -> Result<Value, String> {
        let output = self.cli(&[args, &["--json"]].concat());
        let parsed = serde_json::from_slice(&output.stdout)
            .ok()
            .filter(|_| output.status.success());
        parsed.ok_or_else(|| format!("peer {}: {}", args.join(" "), printed(&output)))
    }

    pub fn json(&self, args: &[&str]) -> Value {
        self.try_json(args).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits for a status. It fails at once if the job fails.
    pub fn await_status(&self, job: &str, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        until(&format!("{job} {what}"), || {
            let status = self.try_json(&["status", job]).map_err(Pending::seen)?;
            if is_wanted(&status) {
                return Ok(status);
            }
            assert_ne!(status["state"], "failed", "{:#}", status["problem"]);
            // So many kills in a row look like a job that crashes its peers. A restart is the advice for that.
            if status["problem"].to_string().contains("start delayed") {
                drop(self.cli(&["restart", job]));
            }
            Err(Pending::job(&status))
        })
    }
}

pub fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

impl Drop for ReleasedPeer {
    fn drop(&mut self) {
        if let Some(mut child) = self.process.lock().unwrap().take() {
            drop((child.kill(), child.wait()));
        }
        drop(self.restarting.take().map(JoinHandle::join));
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().filter(|line| !line.contains(" INFO ")).collect();
            eprintln!(
                "--- {} ---\n{}",
                self.name,
                lines[lines.len().saturating_sub(25)..].join("\n")
            );
        }
    }
}
