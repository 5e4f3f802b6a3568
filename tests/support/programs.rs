//! Third-party programs, which `scripts/lib/install-tool` installs when they are first needed.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::guard;

/// Returns the path of a program. The arguments are its name and, unless it is a system package, its version.
pub fn tool(args: &[&str]) -> PathBuf {
    let output = Command::new(guard::script("lib/install-tool"))
        .args(args)
        .stderr(Stdio::inherit())
        .output()
        .expect("scripts/lib/install-tool runs");
    assert!(output.status.success(), "cannot install {args:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    printed.lines().last().expect("scripts/lib/install-tool prints a path").into()
}

pub fn program(name: &str, version: &str) -> Command {
    Command::new(tool(&[name, version]))
}

/// Kills the process when it is dropped.
pub struct Daemon(pub Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}
