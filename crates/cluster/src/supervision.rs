//! The restart policy for the long-lived components of a peer, and when the peer is ready.
//!
//! `actors::supervisor` applies the policy, and `/v1/ready` reports the result (docs/decisions/0022-supervision.md).

use std::collections::BTreeMap;
use std::time::Duration;

use peer_replication::backoff::Backoff;
use serde::Serialize;

/// Delay before the first restart. It doubles with each consecutive failure.
const DELAY_MIN: Duration = Duration::from_millis(200);
/// Maximum number of consecutive restarts of a component. One more failure terminates the peer.
const RESTARTS_MAX: u32 = 5;
/// Earlier failures are forgotten once a component has run for this long. This covers several iterations of the slowest loops,
/// which run every 60 s.
const STABLE_AFTER: Duration = Duration::from_secs(300);

/// The consecutive failures of one component.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailureStreak(u32);

impl FailureStreak {
    /// Records a failure after `uptime`. Returns the delay before the restart, or `None` if the peer must exit.
    pub fn record(&mut self, is_restartable: bool, uptime: Duration) -> Option<Duration> {
        let earlier = if uptime < STABLE_AFTER { self.0 } else { 0 };
        self.0 = earlier.saturating_add(1);
        (is_restartable && earlier < RESTARTS_MAX).then(|| Backoff::doubling(DELAY_MIN, Duration::MAX).delay(earlier))
    }
}

/// The stages in the life of a peer, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerStage {
    #[default]
    Starting,
    Serving,
    /// Tasks are moving to other peers. All components must keep running during the handover.
    HandingOver,
    /// Components are expected to end, and are not restarted.
    Stopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ComponentState {
    Starting,
    Running,
    Restarting,
    /// The component will not be restarted, so the peer exits.
    Failed,
    /// The component stopped as part of the shutdown.
    Stopped,
}

/// The stage of a peer and the state of each of its components. The default is a peer that is starting.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    stage: PeerStage,
    components: BTreeMap<String, ComponentState>,
}

impl Readiness {
    pub fn stage(&self) -> PeerStage {
        self.stage
    }

    pub fn enter(&mut self, stage: PeerStage) {
        self.stage = stage;
    }

    pub fn components(&self) -> &BTreeMap<String, ComponentState> {
        &self.components
    }

    pub fn set(&mut self, component: &str, state: ComponentState) {
        self.components.insert(component.to_owned(), state);
    }

    pub fn find(&self, state: ComponentState) -> Option<&str> {
        let found = self.components.iter().find(|(_, found)| **found == state);
        found.map(|(name, _)| name.as_str())
    }

    /// Returns why the peer is not ready; `None` if it is.
    pub fn reason(&self) -> Option<String> {
        let stage = match self.stage {
            PeerStage::Starting => Some("the peer is starting".to_owned()),
            PeerStage::Serving => None,
            PeerStage::HandingOver | PeerStage::Stopping => Some("the peer is stopping".to_owned()),
        };
        let components = self.components.iter().filter_map(|(name, state)| match state {
            ComponentState::Starting => Some(format!("{name} has not started yet")),
            ComponentState::Restarting => Some(format!("{name} failed and is restarting")),
            ComponentState::Failed => Some(format!("{name} failed")),
            ComponentState::Running | ComponentState::Stopped => None,
        });
        stage
            .into_iter()
            .chain(components)
            .reduce(|all, next| format!("{all}; {next}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_and_sixth_failure_is_fatal() {
        let mut streak = FailureStreak::default();
        let delays = [(); 6].map(|()| streak.record(true, Duration::from_secs(299)).map(|delay| delay.as_millis()));
        assert_eq!(delays, [Some(200), Some(400), Some(800), Some(1600), Some(3200), None]);
    }

    #[test]
    fn stable_run_clears_the_streak() {
        let mut streak = FailureStreak(RESTARTS_MAX);
        assert_eq!(streak.record(true, STABLE_AFTER), Some(DELAY_MIN));
        assert_eq!(streak.record(true, Duration::ZERO), Some(DELAY_MIN * 2));
    }

    #[test]
    fn non_restartable_failure_is_fatal() {
        assert_eq!(FailureStreak::default().record(false, STABLE_AFTER), None);
    }

    #[test]
    fn ready_requires_all_components_running() {
        let mut readiness = Readiness::default();
        readiness.set("a", ComponentState::Starting);
        assert_eq!(readiness.reason().unwrap(), "the peer is starting; a has not started yet");
        readiness.set("a", ComponentState::Running);
        readiness.enter(PeerStage::Serving);
        assert_eq!(readiness.reason(), None);
        readiness.enter(PeerStage::HandingOver);
        assert_eq!(readiness.reason().unwrap(), "the peer is stopping");
        readiness.enter(PeerStage::Serving);
        readiness.set("a", ComponentState::Restarting);
        readiness.set("b", ComponentState::Failed);
        assert_eq!(readiness.reason().unwrap(), "a failed and is restarting; b failed");
    }
}
