//! The sink's answers to the steps of a resynchronization, on their way to the link and from it.
//!
//! A watch channel holds the answers that nobody has taken yet, so that a sender never waits.

use peer_replication::stream::ResyncAnswer;
use tokio::sync::watch;

/// Removes and returns all answers, without notifying the watchers.
pub fn take_all(queue: &watch::Sender<Vec<ResyncAnswer>>) -> Vec<ResyncAnswer> {
    let mut taken = Vec::new();
    queue.send_if_modified(|answers| {
        taken = std::mem::take(answers);
        false
    });
    taken
}
