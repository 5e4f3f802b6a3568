//! Lets a test start its cluster only while the processors have room for it.
//!
//! Many tests run at a time because most of them wait. When too many are busy at once, none ends sooner, and some run into their time limits.

use std::fs::{self, File};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Runnable threads for each processor, above which no further cluster starts. It is enough to keep the processors busy.
const RUNNABLE_MAX: usize = 3;
/// Polls in a row that must find room. They also give the test that was let in before the time to become busy.
const CALM_POLLS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// After this time a test starts anyway, since the load may be somebody else's.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Waits until the machine has room. The tests of all programs pass one after the other.
pub fn wait_for_room() {
    let start = Instant::now();
    // Any file that all test programs know serves as their lock.
    let turn = File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/admission.rs")).expect("this file exists");
    turn.lock().expect("the file can be locked");
    let mut calm_polls = 0;
    while calm_polls < CALM_POLLS && start.elapsed() < WAIT_MAX {
        sleep(POLL_INTERVAL);
        calm_polls = if is_crowded() { 0 } else { calm_polls + 1 };
    }
}

fn is_crowded() -> bool {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let processors = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
    let runnable = stat
        .lines()
        .find_map(|line| line.strip_prefix("procs_running ")?.parse::<usize>().ok());
    runnable.is_some_and(|runnable| runnable > RUNNABLE_MAX * processors)
}
