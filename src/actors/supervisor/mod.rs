//! The root of the supervision tree. Every long-lived loop and actor of a peer is one of its components.
//!
//! When a component panics or returns, the failure is logged and counted, and `peer_cluster::supervision` decides whether to restart it.
//! If it cannot be restarted, `node` shuts the peer down with an error. Source and sink tasks are supervised by the `tasks` actor
//! instead, so their failures never reach the root.

#[cfg(debug_assertions)]
mod fault_injection;
mod root;

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use peer_cluster::supervision::{ComponentState, PeerStage, Readiness};
use peer_flow::metrics::COMPONENT_FAILURES;
use peer_replication::ids::JobName;
use ractor::{Actor, ActorCell, ActorRef, SpawnErr};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::actors::supervisor::root::{Root, RootMsg, Supervised};

#[derive(Clone)]
pub(crate) struct Supervisor {
    root: ActorRef<RootMsg>,
    readiness: watch::Receiver<Readiness>,
}

impl Supervisor {
    pub(crate) async fn start() -> Result<Self, SpawnErr> {
        let (sender, readiness) = watch::channel(Readiness::default());
        let (root, _) = Actor::spawn(None, Root, sender).await?;
        Ok(Self { root, readiness })
    }

    /// Runs the loop that `start` returns, and calls `start` again for each restart.
    pub(crate) fn run<F>(&self, name: &str, mut start: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add(name, Supervised::Loop(Box::new(move || start().boxed())));
    }

    /// Shuts the peer down when `ended` completes. Use this for a thread or task that was started elsewhere and cannot be
    /// restarted.
    pub(crate) fn monitor(&self, name: &str, ended: impl Future<Output = ()> + Send + 'static) {
        self.add(name, Supervised::Once(ended.boxed()));
    }

    /// Makes a running actor a child of the root. The peer shuts down if the actor stops.
    pub(crate) fn adopt(&self, name: &str, actor: ActorCell) {
        self.add(name, Supervised::Actor(actor));
    }

    fn add(&self, name: &str, supervised: Supervised) {
        // A send error means that the root actor has stopped, which `failure` reports.
        let _ = self.root.cast(RootMsg::Add(name.to_owned(), supervised));
    }

    /// Moves the peer to `stage`. Returns once the stage is in effect and all components added so far have started.
    pub(crate) async fn enter(&self, stage: PeerStage) {
        let _ = self.root.cast(RootMsg::Enter(stage));
        let is_entered = |now: &Readiness| now.stage() == stage && now.find(ComponentState::Starting).is_none();
        let _ = self.readiness.clone().wait_for(is_entered).await;
    }

    pub(crate) fn readiness(&self) -> Readiness {
        self.readiness.borrow().clone()
    }

    /// Waits until a component has failed permanently, and returns its name.
    pub(crate) async fn failure(&self) -> String {
        let mut readiness = self.readiness.clone();
        let failed = readiness.wait_for(|now| now.find(ComponentState::Failed).is_some()).await;
        let name = failed.as_ref().ok().and_then(|now| now.find(ComponentState::Failed));
        name.unwrap_or("supervisor").to_owned()
    }
}

/// Spawns the work that a component does for one job. A panic is logged and counted, and the component restarts the work.
/// The peer stays ready, because its other jobs are not affected.
pub(crate) fn spawn_for_job(
    component: &'static str,
    job: JobName,
    work: impl Future<Output = ()> + Send + 'static,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        if AssertUnwindSafe(work).catch_unwind().await.is_err() {
            COMPONENT_FAILURES.with_label(component).increment(1);
            tracing::error!(component, %job, "a background task of a job panicked and will be restarted");
        }
    }))
}
