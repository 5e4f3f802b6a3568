//! When a peer tries to become the owner of a job's sink, keeps trying, or stops (docs/algorithms/ownership.md).
//!
//! `actors::placement::placement_actor` keeps one `Nomination` per job, feeds it events and runs its effects. Gossip decides
//! which peer tries, and the fence on the target decides which peer may write. A peer with an outdated view may therefore lose a
//! race for the fence, but never writes a wrong row. Time is the caller's monotonic clock.
//!
//! Phases: Idle → Waiting → (Pinging →) Running → Idle, and Running → Stopping → Idle. Every `StartSink` is followed by
//! exactly one `TaskEnded`; `StopSink` requests that the task end. Phases change nowhere else.

use std::time::Duration;

use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, NodeId};

use crate::job_table::record::Claim;
use crate::ownership::announced_restart::AnnouncedRestart;
use crate::ownership::first_sync::FirstSync;
use crate::ownership::nomination_event::{NominationEffect, NominationEvent, NominationPhase};
use crate::ownership::nomination_pause::NominationPause;
use crate::ownership::retry::{Retry, RetryAction, RetryStatus};

/// How long a vanished owner must show no sign of life before its sink is taken over (docs/algorithms/ownership.md).
pub const PROTECTION: Duration = Duration::from_secs(3);
/// The delay added for each position in the ranking, so that the highest-ranked candidate is usually the only peer that
/// tries.
pub(crate) const STAGGER: Duration = Duration::from_secs(1);
/// Upper bound of the random part of a wait. It is less than `STAGGER`, so a higher-ranked peer always has the shorter wait.
pub(crate) const JITTER: Duration = Duration::from_millis(300);
/// How long an owner has to answer a direct ping before another peer takes over. The value is a guess: twice a round trip between
/// sites.
pub const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the actor must feed `Tick`.
pub const TICK: Duration = Duration::from_millis(250);
/// If a gossip tick or a `Tick` is delayed by more than this, the process was suspended and its view is stale.
pub(crate) const LATE: Duration = Duration::from_secs(2);

const _: () = assert!(JITTER.as_millis() < STAGGER.as_millis() && TICK.as_millis() < LATE.as_millis());

/// One job's sink as this peer sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nomination {
    me: NodeId,
    phase: NominationPhase,
    rank: Option<u32>,
    is_only: bool,
    live: Vec<NodeId>,
    has_roster: bool,
    has_job: bool,
    runs: bool,
    revision: u64,
    claim: Option<Claim>,
    is_owner_alive: bool,
    /// When the owner last showed a sign of life. Also updated when this peer infers that a newer owner exists.
    sign_at: Duration,
    restart: AnnouncedRestart,
    /// Whether this peer lost the fence to an owner whose claim has not arrived yet.
    is_owner_unknown: bool,
    /// Whether the job table has been synchronized since startup. If not, the claim may date from the previous run of this
    /// process.
    first_sync: FirstSync,
    /// A Fatal error was reported; nothing starts until the job changes.
    is_failed: bool,
    retry: Retry,
    hold: Option<NominationPause>,
    ticked_at: Option<Duration>,
}

impl Nomination {
    pub fn new(me: NodeId) -> Self {
        Self { me, ..Self::default() }
    }

    pub fn phase(&self) -> NominationPhase {
        self.phase
    }

    /// True from `StartSink` to the end of the task.
    pub fn is_active(&self) -> bool {
        matches!(self.phase, NominationPhase::Running { .. } | NominationPhase::Stopping)
    }

    /// Returns the name of the owner that is expected to return from an announced restart.
    pub fn restarting_owner(&self, now: Duration) -> Option<&str> {
        let claim = self.claim.as_ref().filter(|_| now < self.restart.until());
        claim
            .filter(|_| self.has_other_owner())
            .map(|claim| claim.owner_name.as_str())
    }

    /// Returns the job's retry state after failures on this peer. `None` if the job may not run here, another peer owns it, or
    /// nothing failed.
    pub fn retry_status(&self, now: Duration) -> Option<RetryStatus> {
        let is_elsewhere = self.has_other_owner() && self.is_owner_alive;
        let is_here = self.runs && !self.is_failed && self.rank.is_some() && !is_elsewhere;
        self.retry.status(now, self.is_only).filter(|_| is_here)
    }

    /// Returns the number of moves that counted toward the limit at the last failure.
    pub fn moves(&self) -> u32 {
        self.retry.moves()
    }

    fn epoch_seen(&self) -> Epoch {
        self.claim.as_ref().map_or(Epoch(0), |claim| claim.epoch)
    }

    fn owns_claim(&self) -> bool {
        self.claim
            .as_ref()
            .is_some_and(|claim| claim.owner == self.me && !claim.is_released)
    }

    /// Whether another peer, alive or not, is known to own the sink.
    fn has_other_owner(&self) -> bool {
        self.is_owner_unknown
            || self
                .claim
                .as_ref()
                .is_some_and(|claim| claim.owner != self.me && !claim.is_released)
    }

    /// Processes one event. The caller draws a new `random` value for each call.
    pub fn advance(&mut self, event: NominationEvent, now: Duration, random: u64) -> Vec<NominationEffect> {
        let mut effects = Vec::new();
        self.handle(event, now, random, &mut effects);
        self.decide(now, random, &mut effects);
        effects
    }

    fn handle(&mut self, event: NominationEvent, now: Duration, random: u64, effects: &mut Vec<NominationEffect>) {
        match event {
            NominationEvent::Tick => self.tick(now),
            NominationEvent::RosterChanged {
                rank,
                is_only,
                is_owner_alive,
                live,
            } => {
                // `sign_at` is not reset when the owner is declared dead. `PeerHeartbeat` keeps it current while the owner is
                // alive, so the silence before that declaration already counts toward `PROTECTION`.
                if is_owner_alive && !self.is_owner_alive {
                    self.sign_at = self.sign_at.max(now);
                }
                if is_owner_alive {
                    self.restart.end();
                }
                (self.rank, self.is_only, self.is_owner_alive, self.live) = (rank, is_only, is_owner_alive, live);
                self.has_roster = true;
            }
            NominationEvent::JobChanged { runs, revision } => self.job_changed(runs, revision, effects),
            NominationEvent::RunChanged => self.is_failed = false,
            NominationEvent::PolicySeen { policy, moves } => self.retry.set_policy(policy, moves),
            NominationEvent::ClaimSeen(claim) => self.claim_seen(claim, now, effects),
            NominationEvent::AcquireWon(epoch) => {
                if let NominationPhase::Running { since, .. } = self.phase {
                    self.phase = NominationPhase::Running {
                        since,
                        epoch: Some(epoch),
                    };
                    self.is_owner_unknown = false;
                }
            }
            NominationEvent::TaskEnded(disposition, text) => {
                self.on_task_ended(disposition, text, now, random, effects);
            }
            NominationEvent::OwnerRestarts if self.restart.announce(now) => self.mark_owner_alive(now),
            NominationEvent::OwnerSeen { lasts } => self.mark_owner_alive((now + lasts).saturating_sub(PROTECTION)),
            NominationEvent::GossipLate { late_ms } if Duration::from_millis(late_ms) > LATE => self.on_suspension(now),
            NominationEvent::GossipLate { .. } | NominationEvent::OwnerRestarts => {}
            NominationEvent::PeerHeartbeat(id) => self.on_heartbeat(&id, now),
            NominationEvent::FirstSync(first_sync) => {
                self.first_sync = first_sync;
                // Another peer may have taken the sink since the claim on disk was written. Only the target can tell.
                let may_be_old = first_sync == FirstSync::Missed && self.claim.is_some();
                self.is_owner_unknown = may_be_old && !self.is_active();
            }
        }
    }

    fn tick(&mut self, now: Duration) {
        if self.ticked_at.is_some_and(|at| now.saturating_sub(at) > LATE + TICK) {
            self.on_suspension(now);
        }
        self.ticked_at = Some(now);
        self.hold.take_if(|hold| hold.is_over(now));
    }

    /// Handles a suspension of this process. Having heard nothing during that time does not mean that other peers are down.
    fn on_suspension(&mut self, now: Duration) {
        self.hold = Some(NominationPause::new(&self.live, now));
        self.mark_owner_alive(now);
    }

    fn on_heartbeat(&mut self, id: &NodeId, now: Duration) {
        if self.claim.as_ref().is_some_and(|claim| claim.owner == *id) {
            self.sign_at = self.sign_at.max(now);
        }
        if let Some(hold) = &mut self.hold {
            hold.count_heartbeat(id);
        }
        self.hold.take_if(|hold| hold.is_answered());
    }

    /// Records that the owner was alive at `at`, and cancels any ongoing search for the owner.
    fn mark_owner_alive(&mut self, at: Duration) {
        self.sign_at = self.sign_at.max(at);
        if matches!(self.phase, NominationPhase::Pinging { .. }) {
            self.phase = NominationPhase::Idle;
        }
    }

    fn job_changed(&mut self, runs: bool, revision: u64, effects: &mut Vec<NominationEffect>) {
        let is_new = revision != self.revision;
        (self.has_job, self.runs, self.revision) = (true, runs, revision);
        if is_new || !runs {
            self.is_failed = false;
            self.retry.reset();
        }
        if is_new && matches!(self.phase, NominationPhase::Running { .. }) {
            self.stop(effects);
        }
    }

    fn claim_seen(&mut self, claim: Claim, now: Duration, effects: &mut Vec<NominationEffect>) {
        let order = |claim: &Claim| (claim.incarnation, claim.epoch, claim.is_released, claim.src_epoch);
        if self.claim.as_ref().is_some_and(|known| order(known) >= order(&claim)) {
            return;
        }
        let is_other = claim.owner != self.me;
        let is_new_epoch = claim.epoch > self.epoch_seen();
        self.claim = Some(claim);
        self.is_owner_unknown = false;
        if is_new_epoch {
            self.restart.end();
        }
        if !is_other {
            return;
        }
        if is_new_epoch {
            self.sign_at = self.sign_at.max(now);
        }
        match self.phase {
            // A newer epoch exists, so this peer's next commit would fail.
            NominationPhase::Running { epoch: Some(epoch), .. } if self.epoch_seen() > epoch => self.stop(effects),
            // Another peer acquired the fence first. If this peer's sink kept going, it would only take the fence away from
            // that peer.
            NominationPhase::Running { epoch: None, .. } if is_new_epoch && self.has_other_owner() => self.stop(effects),
            NominationPhase::Waiting { .. } | NominationPhase::Pinging { .. } if is_new_epoch => {
                self.phase = NominationPhase::Idle
            }
            _ => {}
        }
    }

    /// Releases this peer's claim, unless it is already released.
    fn release(&mut self, effects: &mut Vec<NominationEffect>) {
        if self.owns_claim() {
            effects.push(NominationEffect::ReleaseClaim);
        }
        if let Some(claim) = self.claim.as_mut().filter(|claim| claim.owner == self.me) {
            claim.is_released = true;
        }
    }

    fn stop(&mut self, effects: &mut Vec<NominationEffect>) {
        self.phase = NominationPhase::Stopping;
        effects.push(NominationEffect::StopSink);
    }

    fn on_task_ended(
        &mut self,
        disposition: Disposition,
        text: Redactable,
        now: Duration,
        random: u64,
        effects: &mut Vec<NominationEffect>,
    ) {
        // If the phase is `Stopping`, the task was asked to end, so its outcome is ignored.
        let NominationPhase::Running { since, epoch } = std::mem::take(&mut self.phase) else {
            return;
        };
        if epoch.is_some() {
            self.retry.record_uptime(now.saturating_sub(since));
        }
        match disposition {
            Disposition::Superseded => {
                // The new owner's claim may not have arrived yet, so treat that owner as alive for the `PROTECTION` period.
                self.is_owner_unknown = epoch.map_or(!self.has_other_owner(), |epoch| self.epoch_seen() <= epoch);
                self.sign_at = self.sign_at.max(now);
                return;
            }
            Disposition::Fatal => return self.fail(text, effects),
            Disposition::Unavailable => {
                // The server may be unavailable only to this peer.
                self.release(effects);
                self.retry.record_outage(now, random);
                return effects.push(NominationEffect::PublishReason(text));
            }
            Disposition::Retry | Disposition::Replace => {}
        }
        match self.retry.record_failure(disposition == Disposition::Retry, now, random) {
            RetryAction::Again(_) => {}
            RetryAction::Move(_) => {
                self.release(effects);
                if self.retry.has_limit() {
                    effects.push(NominationEffect::CountMove(text.clone()));
                }
            }
            RetryAction::Fail => return self.fail(text.map(|text| self.retry.failure_message(text)), effects),
        }
        effects.push(NominationEffect::PublishReason(text));
    }

    fn fail(&mut self, text: Redactable, effects: &mut Vec<NominationEffect>) {
        self.is_failed = true;
        effects.push(NominationEffect::MarkFailed(text));
    }

    fn decide(&mut self, now: Duration, random: u64, effects: &mut Vec<NominationEffect>) {
        let may_run = self.runs && !self.is_failed && self.rank.is_some();
        match self.phase {
            NominationPhase::Stopping => {}
            NominationPhase::Running { .. } if may_run => {}
            NominationPhase::Running { .. } => {
                if self.runs {
                    effects.push(NominationEffect::PublishReason(
                        "this peer is no longer eligible to run the task".into(),
                    ));
                }
                self.stop(effects);
            }
            _ if !may_run => {
                self.phase = NominationPhase::Idle;
                // This peer may no longer run the sink, so release its claim to spare the next owner a wait. Do so only after
                // both the roster and the job's record have arrived, because `may_run` is always false before then.
                if self.has_roster && self.has_job && !self.is_failed {
                    self.release(effects);
                }
            }
            // Wait for the first synchronization. Until then, the claim comes from disk and the roster may lack the sink's
            // current owner.
            _ if self.first_sync == FirstSync::Awaited => self.phase = NominationPhase::Idle,
            // The roster shows whether the owner named in the claim is alive, but says nothing about an owner whose claim
            // never arrived.
            _ if self.has_other_owner() && self.is_owner_alive && !self.is_owner_unknown => self.phase = NominationPhase::Idle,
            NominationPhase::Idle => {
                let jitter_ms = u64::try_from(JITTER.as_millis()).expect("a constant below a second");
                self.phase = NominationPhase::Waiting {
                    since: now,
                    jitter: Duration::from_millis(random % jitter_ms),
                };
                self.run_due_timers(now, effects);
            }
            NominationPhase::Waiting { .. } => self.run_due_timers(now, effects),
            NominationPhase::Pinging { until } if now >= until && self.hold.is_none() => self.start(now, effects),
            NominationPhase::Pinging { .. } => {}
        }
    }

    fn run_due_timers(&mut self, now: Duration, effects: &mut Vec<NominationEffect>) {
        let NominationPhase::Waiting { since, jitter } = self.phase else {
            return;
        };
        let turn = STAGGER.saturating_mul(self.rank.unwrap_or(u32::MAX)) + jitter;
        let due = if self.has_other_owner() {
            self.restart.until().max(self.sign_at + PROTECTION) + turn
        } else if self.owns_claim() {
            // This peer owned the sink before a failure or a restart, so it resumes without waiting for its turn.
            Duration::ZERO
        } else {
            since + if self.is_only { Duration::ZERO } else { turn }
        };
        if now < due.max(self.retry.not_before(self.is_only)) || self.hold.is_some() {
            return;
        }
        if !self.has_other_owner() {
            return self.start(now, effects);
        }
        let known = self.claim.as_ref().filter(|_| !self.is_owner_unknown);
        effects.push(NominationEffect::ProbeOwner(known.map(|claim| claim.owner.clone())));
        self.phase = NominationPhase::Pinging {
            until: now + PING_TIMEOUT,
        };
    }

    fn start(&mut self, now: Duration, effects: &mut Vec<NominationEffect>) {
        self.phase = NominationPhase::Running { since: now, epoch: None };
        effects.push(NominationEffect::StartSink {
            above: self.epoch_seen(),
        });
    }
}

#[cfg(test)]
#[path = "nomination_tests.rs"]
mod tests;
