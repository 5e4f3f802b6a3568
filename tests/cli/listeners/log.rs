//! A peer whose log nobody can write: its reader has gone, does not read, or the disk is full.

use std::fs::{self, File};
use std::process::{Child, Stdio};

use serde_json::Value;

use crate::support::peers::peer_command;
use crate::support::wait::{deadline, try_until};

/// A process that ends with the test.
struct PeerProcess(Child);

impl Drop for PeerProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a peer that logs all it can, does `after` to it once it is ready, and asks it a hundred times how it is.
fn answers(stderr: Stdio, after: impl FnOnce(&mut Child)) -> Result<(), String> {
    let folder = tempfile::tempdir().unwrap();
    let mut command = peer_command();
    let any = "127.0.0.1:0";
    command
        .args(["start", "--name", "mute", "--datacenter", "here"])
        .args(["--listen", any, "--admin", any, "--http", any, "--data-dir"])
        .arg(folder.path())
        .env("PEER_LOG", "trace")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(stderr);
    let mut peer = PeerProcess(command.spawn().unwrap());
    let http = try_until("the peer is ready", || {
        let text = fs::read_to_string(folder.path().join("run.json")).unwrap_or_default();
        if let Ok(run) = serde_json::from_str::<Value>(&text) {
            return Some(Ok(run["http"].as_str().unwrap().to_owned()));
        }
        let status = peer.0.try_wait().unwrap()?;
        Some(Err(format!("it ended before it was ready: {status}")))
    })??;
    after(&mut peer.0);
    let agent: ureq::Agent = ureq::Agent::config_builder().timeout_global(Some(deadline())).build().into();
    for n in 1..=100 {
        let answer = agent.get(format!("http://{http}/v1/members")).call();
        // An answer that was read to its end leaves the connection for the next question.
        let answer = answer.and_then(|answer| answer.into_body().read_to_string());
        let ended = peer.0.try_wait().unwrap();
        if let (Err(error), _) | (Ok(_), Some(error)) =
            (answer.map_err(|error| error.to_string()), ended.map(|it| it.to_string()))
        {
            return Err(format!("question {n}: {error}"));
        }
    }
    Ok(())
}

#[test]
fn unwritable_log_does_not_crash_the_peer() {
    let gone = answers(Stdio::piped(), |peer| drop(peer.stderr.take()));
    println!("the reader of stderr went away: {gone:?}");
    let silent = answers(Stdio::piped(), |_| ());
    println!("the reader of stderr does not read: {silent:?}");
    let full = answers(File::options().write(true).open("/dev/full").unwrap().into(), |_| ());
    println!("the disk is full: {full:?}");
    assert_eq!((gone, silent, full), (Ok(()), Ok(()), Ok(())));
}
