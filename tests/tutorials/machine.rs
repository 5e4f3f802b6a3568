//! One of the reader's machines: a home directory, a shell, and at most one peer.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use itertools::Itertools;
use regex::Regex;
use serde_json::Value;

use super::page::Step;
use crate::support::guard;
use crate::support::peers::binary_under_test;
use crate::support::programs::Daemon;
use crate::support::servers::Server;
use crate::support::wait::until;

pub struct Machine {
    pub home: PathBuf,
    /// Runs before each command, because each has a shell of its own.
    profile: String,
    substitutions: Vec<(String, String)>,
    peer: Option<Daemon>,
}

impl Machine {
    /// `hosts` maps the page's host names to servers.
    pub fn new(name: &str, hosts: &[(&str, Server)]) -> Self {
        let home = guard::folder().join(name);
        fs::create_dir_all(home.join("bin")).unwrap();
        symlink(binary_under_test().canonicalize().unwrap(), home.join("bin/peer")).unwrap();
        let mut machine = Self {
            home,
            profile: "exec 2>&1; PATH=$HOME/bin:$PATH\n".to_owned(),
            substitutions: Vec::new(),
            peer: None,
        };
        for (host, Server { port }) in hosts {
            machine.substitute(&format!("@{host}"), &format!("@127.0.0.1:{port}"));
            machine.substitute(&format!("//{host}"), &format!("//127.0.0.1:{port}"));
            machine.substitute(&format!("-h {host}"), &format!("-h 127.0.0.1 -P {port}"));
            machine.substitute(&format!("\"{host}\""), &format!("\"127.0.0.1\"\nport = {port}"));
        }
        machine
    }

    /// Replaces text in all later commands, files and documented output.
    pub fn substitute(&mut self, documented: &str, actual: &str) {
        self.substitutions.push((documented.to_owned(), actual.to_owned()));
    }

    pub fn add_to_profile(&mut self, line: &str) {
        self.profile.extend([line, "\n"]);
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.home.join(file), self.expand(text)).unwrap();
    }

    pub fn copy_to(&self, other: &Self, file: &str) {
        let path = self.home.join(file);
        fs::copy(&path, other.home.join(path.file_name().unwrap())).expect(file);
    }

    /// Runs a command, which must succeed and print what the page shows. Returns its output.
    pub fn run(&self, step: &Step) -> String {
        let output = self.output(step);
        let documented = self.expand(&step.output);
        assert!(contains_lines(&output, &documented), "{step} did not print:\n{documented}");
        output
    }

    /// Repeats a command until it prints what the page shows.
    pub fn await_output(&self, step: &Step) {
        let documented = self.expand(&step.output);
        until(&format!("{step} prints:\n{documented}"), || {
            contains_lines(&self.output(step), &documented).then_some(())
        });
    }

    /// Runs `peer start` or `peer join` in the background. Returns the peer's address once it is ready.
    pub fn start_peer(&mut self, command: &str, data_dir: &str) -> String {
        let log = File::create(self.home.join("log")).unwrap();
        // The guard recognizes the process by the full path in its command line.
        let child = self.shell(&format!("exec ~/bin/{command}")).stdout(log).spawn().unwrap();
        let Daemon(child) = self.peer.insert(Daemon(child));
        fs::write(self.home.with_extension("pid"), child.id().to_string()).unwrap();
        until(&format!("`{command}` is ready"), || {
            assert_eq!(child.try_wait().unwrap(), None, "`{command}` exited");
            let run_file = fs::read(self.home.join(data_dir).join("run.json")).ok()?;
            let addresses: Value = serde_json::from_slice(&run_file).ok()?;
            addresses["peer"].as_str().map(str::to_owned)
        })
    }

    /// Waits until gossip has brought news of another peer, which takes less time than a reader needs to type the next command.
    pub fn await_member(&self, name: &str) {
        self.await_success(&format!("peer members | grep '^{name} .* alive'"));
    }

    /// Repeats a command that is not on the page until it succeeds.
    pub fn await_success(&self, line: &str) {
        until(&format!("`{line}` succeeds"), || {
            self.shell(line).output().unwrap().status.success().then_some(())
        });
    }

    pub fn kill_peer(&mut self) {
        self.peer = None;
        fs::remove_file(self.home.join("data/run.json")).unwrap();
    }

    fn output(&self, step: &Step) -> String {
        eprintln!("running {step}");
        let output = self.shell(&step.text).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        eprintln!("{text}");
        assert!(output.status.success(), "{step} failed with {}", output.status);
        text
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("bash");
        command
            .args(["-euo", "pipefail", "-c", &self.expand(&format!("{}{line}", self.profile))])
            .current_dir(&self.home)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", &self.home)
            .envs(["PEER_LISTEN", "PEER_ADMIN", "PEER_HTTP"].map(|name| (name, "127.0.0.1:0")))
            .stdin(Stdio::null());
        command
    }

    fn expand(&self, text: &str) -> String {
        let substitutions = self.substitutions.iter();
        substitutions.fold(text.to_owned(), |text, (documented, actual)| text.replace(documented, actual))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(log) = fs::read_to_string(self.home.join("log"))
        {
            eprintln!("--- {} ---\n{log}", self.home.display());
        }
    }
}

/// Whether `output` has the documented lines, in order. Column widths, the lag and lines of `…` are ignored.
fn contains_lines(output: &str, documented: &str) -> bool {
    let lag = Regex::new(", lag .*").unwrap();
    let normalize = |line: &str| lag.replace(line, "").split_whitespace().join(" ");
    let mut actual = output.lines().map(normalize);
    let mut expected = documented.lines().filter(|line| *line != "…").map(normalize);
    expected.all(|expected| actual.any(|line| line == expected))
}
