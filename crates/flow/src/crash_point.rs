//! Lets tests kill a peer at an exact point of a procedure that must survive a kill. It does nothing in a release build.
//!
//! `PEER_TEST_CRASH_POINTS` names a folder. The first process that passes a point creates a file with its name there, and dies.
//! A test therefore covers every point by restarting the peer until it survives.

use std::fs::File;
use std::path::Path;

use nix::sys::signal::{Signal, raise};

pub fn pass(name: &str) {
    if cfg!(debug_assertions)
        && let Some(folder) = std::env::var_os("PEER_TEST_CRASH_POINTS")
        && File::create_new(Path::new(&folder).join(name)).is_ok()
    {
        raise(Signal::SIGKILL).expect("a process may signal itself");
    }
}
