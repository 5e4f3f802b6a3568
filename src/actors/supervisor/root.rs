//! The root actor, and the child actor in which each of its loops runs.

use std::collections::HashMap;

use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, ActorStatus, SupervisionEvent};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info};

#[cfg(debug_assertions)]
use crate::actors::supervisor::fault_injection;
use peer_cluster::supervision::{ComponentState, FailureStreak, PeerStage, Readiness};
use peer_flow::metrics::COMPONENT_FAILURES;

type StartLoop = Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>;

/// The kind of work that a component runs. Only a `Loop` can be restarted.
pub(super) enum Supervised {
    Loop(StartLoop),
    Once(BoxFuture<'static, ()>),
    Actor(ActorCell),
}

pub(super) enum RootMsg {
    Add(String, Supervised),
    /// Restarts a failed component. Sent when its restart delay has elapsed.
    Restart(String, StartLoop, FailureStreak),
    Enter(PeerStage),
}

struct Child {
    name: String,
    restart: Option<StartLoop>,
    failures: FailureStreak,
    started_at: Instant,
}

pub(super) struct RootState {
    myself: ActorRef<RootMsg>,
    children: HashMap<ActorId, Child>,
    readiness: watch::Sender<Readiness>,
}

impl RootState {
    async fn start(&mut self, name: String, supervised: Supervised, failures: FailureStreak) -> Result<(), ActorProcessingErr> {
        if self.is_stopping() {
            self.set(&name, ComponentState::Stopped);
            return Ok(());
        }
        let (actor, restart, state) = match supervised {
            Supervised::Loop(mut start) => (self.spawn(&name, start()).await?, Some(start), ComponentState::Starting),
            Supervised::Once(work) => (self.spawn(&name, work).await?, None, ComponentState::Starting),
            Supervised::Actor(actor) => {
                actor.link(self.myself.get_cell());
                #[cfg(debug_assertions)]
                fault_injection::kill_on_request(&name, actor.clone());
                (actor, None, ComponentState::Running)
            }
        };
        self.set(&name, state);
        let child = Child {
            name,
            restart,
            failures,
            started_at: Instant::now(),
        };
        self.children.insert(actor.get_id(), child);
        // An actor that ended before it was linked sends no supervision event, so check for that case here.
        if state == ComponentState::Running && actor.get_status() >= ActorStatus::Stopping {
            self.ended(&actor, "it ended");
        }
        Ok(())
    }

    async fn spawn(&mut self, name: &str, work: BoxFuture<'static, ()>) -> Result<ActorCell, ActorProcessingErr> {
        #[cfg(debug_assertions)]
        let work = fault_injection::fail_on_request(name, work);
        let (actor, _) = Actor::spawn_linked(Some(name.to_owned()), LoopActor, (), self.myself.get_cell()).await?;
        actor.cast(work).map_err(|_| "a new actor rejected its start message")?;
        Ok(actor.get_cell())
    }

    fn ended(&mut self, actor: &ActorCell, reason: &str) {
        let Some(mut child) = self.children.remove(&actor.get_id()) else {
            return;
        };
        if self.is_stopping() {
            return self.set(&child.name, ComponentState::Stopped);
        }
        COMPONENT_FAILURES.with_label(&child.name).increment(1);
        let delay = child.failures.record(child.restart.is_some(), child.started_at.elapsed());
        let Some((delay, start)) = delay.zip(child.restart) else {
            error!(
                component = child.name,
                reason, "a component failed and will not be restarted; the peer is shutting down"
            );
            return self.set(&child.name, ComponentState::Failed);
        };
        error!(
            component = child.name,
            reason,
            ?delay,
            "a component failed and will be restarted"
        );
        self.set(&child.name, ComponentState::Restarting);
        let root = self.myself.clone();
        tokio::spawn(async move {
            sleep(delay).await;
            #[cfg(debug_assertions)]
            fault_injection::restarts_released().await;
            info!(component = child.name, "restarting a component");
            let _ = root.cast(RootMsg::Restart(child.name, start, child.failures));
        });
    }

    fn is_stopping(&self) -> bool {
        self.readiness.borrow().stage() == PeerStage::Stopping
    }

    fn set(&self, name: &str, state: ComponentState) {
        self.readiness.send_modify(|readiness| readiness.set(name, state));
    }
}

pub(super) struct Root;

impl Actor for Root {
    type Msg = RootMsg;
    type State = RootState;
    type Arguments = watch::Sender<Readiness>;

    async fn pre_start(&self, myself: ActorRef<RootMsg>, readiness: Self::Arguments) -> Result<RootState, ActorProcessingErr> {
        Ok(RootState {
            myself,
            children: HashMap::new(),
            readiness,
        })
    }

    async fn handle(&self, _: ActorRef<RootMsg>, msg: RootMsg, state: &mut RootState) -> Result<(), ActorProcessingErr> {
        match msg {
            RootMsg::Add(name, supervised) => state.start(name, supervised, FailureStreak::default()).await?,
            RootMsg::Restart(name, start, failures) => state.start(name, Supervised::Loop(start), failures).await?,
            RootMsg::Enter(stage) => state.readiness.send_modify(|readiness| readiness.enter(stage)),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<RootMsg>,
        event: SupervisionEvent,
        state: &mut RootState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorStarted(actor) => {
                if let Some(child) = state.children.get(&actor.get_id()) {
                    state.set(&child.name, ComponentState::Running);
                }
            }
            // Do not report the panic message, because it may contain row data. The panic hook has already logged the location.
            SupervisionEvent::ActorFailed(actor, _) => state.ended(&actor, "it panicked"),
            SupervisionEvent::ActorTerminated(actor, ..) => state.ended(&actor, "it ended"),
            _ => {}
        }
        Ok(())
    }
}

/// An actor that runs a single future and stops when the future completes.
struct LoopActor;

impl Actor for LoopActor {
    type Msg = BoxFuture<'static, ()>;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, myself: ActorRef<Self::Msg>, work: Self::Msg, (): &mut ()) -> Result<(), ActorProcessingErr> {
        work.await;
        myself.stop(None);
        Ok(())
    }
}
