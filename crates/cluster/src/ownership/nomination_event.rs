//! The events, effects and phases of `ownership::nomination`.
//!
//! `actors::placement::placement_actor` feeds the events and runs the effects. `Nomination::advance` defines their
//! meaning.

use std::time::Duration;

use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, NodeId};
use peer_replication::job::Policy;

use crate::job_table::record::Claim;
use crate::ownership::first_sync::FirstSync;

#[expect(clippy::large_enum_variant, reason = "events are handled one by one, never stored")]
#[derive(Clone, Debug, PartialEq)]
pub enum NominationEvent {
    /// Time has passed. Sent at least once per `nomination::TICK`.
    Tick,
    /// The roster, the ranking or the liveness of the last owner changed.
    RosterChanged {
        /// This peer's rank, where 0 is the highest. `None` if this peer is not eligible to run the sink.
        rank: Option<u32>,
        /// No other peer is eligible to run the sink, so there is no peer to yield to.
        is_only: bool,
        /// Whether the last owner (of the claim) is alive in the roster; false without an owner.
        is_owner_alive: bool,
        /// The other peers that are alive in the roster.
        live: Vec<NodeId>,
    },
    JobChanged {
        /// The job has no active hold and is not purged.
        runs: bool,
        /// Changes whenever a running task must restart: with the spec, the restart counter or the incarnation.
        revision: u64,
    },
    /// The job has begun a new run (`RunId`), which need not restart its tasks. The job table ignores failures of earlier runs.
    RunChanged,
    /// The failure policy to use from now on. It is sent before every event that reports the end of a task, and triggers no
    /// action itself.
    PolicySeen {
        policy: Policy,
        /// The number of moves, by all peers together, that currently count toward the limit.
        moves: u32,
    },
    ClaimSeen(Claim),
    /// The sink flow has the fence.
    AcquireWon(Epoch),
    /// The sink flow ended, whether or not it had acquired the fence.
    TaskEnded(Disposition, Redactable),
    /// Direct evidence that the owner is alive: an answered ping, a heartbeat, or progress on the target.
    OwnerSeen {
        /// How much longer the evidence remains valid: `PROTECTION` if the owner just answered, and less if the evidence is
        /// older.
        lasts: Duration,
    },
    /// The last owner announced an immediate restart. Reported repeatedly, but counted once.
    OwnerRestarts,
    /// This peer's own gossip tick was delayed.
    GossipLate {
        /// The delay in milliseconds.
        late_ms: u64,
    },
    /// Whether the job table is as recent as those of the other peers. Sent once for each change.
    FirstSync(FirstSync),
    /// Gossip delivered a new heartbeat from the given peer.
    PeerHeartbeat(NodeId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NominationEffect {
    /// Start the sink, which acquires the fence with an epoch greater than `above`.
    StartSink {
        /// Highest epoch in any claim seen.
        above: Epoch,
    },
    StopSink,
    /// Find out whether the sink has an owner. Ping the last owner (`None` if it is unknown), and check the target for
    /// another owner's commits and heartbeats. If either check finds an owner, the result arrives as `OwnerSeen`.
    ProbeOwner(Option<NodeId>),
    /// Publish this peer's claim as released, so that other peers need not wait.
    ReleaseClaim,
    /// Record in the job's record that this peer gave up the sink, and why. Emitted only if the job limits its moves.
    CountMove(Redactable),
    /// Publish the reason why the task is not running on this peer.
    PublishReason(Redactable),
    /// Mark the job as failed (the `failed` hold), with this error message.
    MarkFailed(Redactable),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NominationPhase {
    /// Not a candidate now.
    #[default]
    Idle,
    /// This peer has been a candidate since the given time.
    Waiting {
        since: Duration,
        /// The random part of the wait, drawn once.
        jitter: Duration,
    },
    /// This peer is looking for the vanished or unknown owner until the given time.
    Pinging { until: Duration },
    /// The sink flow was started. `epoch` is `None` until the flow has acquired the fence.
    Running { since: Duration, epoch: Option<Epoch> },
    /// The sink flow was told to stop and has not ended.
    Stopping,
}
