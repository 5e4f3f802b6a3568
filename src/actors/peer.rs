//! The root supervisor: starts the tasks and placement, and ends the peer when one of them or the job table ends.
//!
//! Those three hold no state that is not on disk or in a target, so a peer that lost one ends and is started again by
//! whoever runs it. Tasks and flows below them fail and restart without touching this level.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tracing::{error, info};

use crate::actors::access::exchange::SharedAccess;
use crate::actors::drain::Drain;
use crate::actors::handle::{PeerHandle, PeerHandleArgs};
use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;
use crate::actors::placement::placement_actor::{Placement, PlacementArgs};
use crate::actors::placement_message::PlacementMsg;
use crate::actors::ports::Ports;
use crate::actors::requests::elections::Elections;
use crate::actors::requests::job_report::JobReports;
use crate::actors::tasks::message::TasksMsg;
use crate::actors::tasks::tasks_actor::{Tasks, TasksArgs};
use crate::gossip::Leaving;
use crate::store::database::Store;

/// How long all tasks together may take to finish their current commits and release their fences.
const STOP_TIME_MAX: Duration = Duration::from_secs(6);

/// Messages of the root.
pub(crate) enum PeerMsg {
    /// From `node`: finish the tasks in good order. Answered when nothing runs or the time is up; the root stops.
    Stop {
        /// For a restart the claims stay.
        leaving: Leaving,
        /// Receives the answer.
        reply: RpcReplyPort<()>,
    },
    /// From itself: everything has stopped.
    Stopped(RpcReplyPort<()>),
    /// From itself: the job table takes no changes any more.
    JobTableEnded,
    /// From `node`, once: what the command layer may use.
    Handle(RpcReplyPort<PeerHandle>),
}

/// What it is started with.
pub(crate) struct PeerArgs {
    /// Who this peer is.
    pub me: PeerContext,
    /// Time and randomness.
    pub ports: Ports,
    /// The disk.
    pub store: Arc<Store>,
    /// The job table.
    pub jobs: JobTable,
    /// Tokens and audit.
    pub access: SharedAccess,
}

/// State of the root.
pub(crate) struct PeerState {
    handle: PeerHandle,
    placement: ActorRef<PlacementMsg>,
    is_stopping: bool,
}

/// The root.
pub(crate) struct Peer;

impl Actor for Peer {
    type Msg = PeerMsg;
    type State = PeerState;
    type Arguments = PeerArgs;

    async fn pre_start(&self, myself: ActorRef<PeerMsg>, args: PeerArgs) -> Result<PeerState, ActorProcessingErr> {
        let PeerArgs {
            me,
            ports,
            store,
            jobs,
            access,
        } = args;
        let elections = Elections::new(me.clone(), ports.clone(), store.clone());
        let drain = Drain::new(me.clone(), store);
        // Before placement looks at the roster for the first time.
        drain.restore().await?;
        let (table, root) = (jobs.clone(), myself.clone());
        // Ends with the table's writer, at the latest with this process.
        tokio::spawn(async move {
            table.ended().await;
            let _ = root.cast(PeerMsg::JobTableEnded);
        });
        let cell = || myself.get_cell();
        let tasks = TasksArgs {
            me: me.clone(),
            jobs: jobs.clone(),
        };
        let (tasks, _) = Tasks::spawn_linked(None, Tasks, tasks, cell()).await?;
        let placement = PlacementArgs {
            me: me.clone(),
            ports: ports.clone(),
            jobs: jobs.clone(),
            tasks: tasks.clone(),
        };
        let (placement, _) = Placement::spawn_linked(None, Placement, placement, cell()).await?;
        tasks.cast(TasksMsg::Placement(placement.clone()))?;
        let handle = PeerHandle::new(PeerHandleArgs {
            reports: JobReports::new(me.clone(), tasks.clone(), placement.clone()),
            me,
            jobs,
            drain,
            elections,
            access,
            ports,
            tasks,
        });
        Ok(PeerState {
            handle,
            placement,
            is_stopping: false,
        })
    }

    async fn handle(&self, myself: ActorRef<PeerMsg>, msg: PeerMsg, state: &mut PeerState) -> Result<(), ActorProcessingErr> {
        match msg {
            PeerMsg::Stop { leaving, reply } => {
                state.is_stopping = true;
                state.placement.stop(Some("the peer is stopping".into()));
                let tasks = state.handle.tasks().clone();
                // Owned by the runtime for at most STOP_TIME_MAX; the process ends right after.
                tokio::spawn(async move {
                    let stop_all = |reply| TasksMsg::StopAll { leaving, reply };
                    let _ = tasks.call(stop_all, Some(STOP_TIME_MAX)).await;
                    let _ = myself.cast(PeerMsg::Stopped(reply));
                });
            }
            PeerMsg::Stopped(reply) => {
                let _ = reply.send(());
                myself.stop(None);
            }
            PeerMsg::JobTableEnded if state.is_stopping => {}
            PeerMsg::JobTableEnded => {
                error!("the job table ended, the peer ends");
                myself.stop(Some("the job table ended".into()));
            }
            PeerMsg::Handle(reply) => drop(reply.send(state.handle.clone())),
        }
        Ok(())
    }

    /// Without any one of the three actors this process cannot work. It ends, and the next one starts from what is on disk.
    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<PeerMsg>,
        event: SupervisionEvent,
        state: &mut PeerState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(cell, error) => {
                error!(actor = ?cell.get_id(), %error, "a core actor failed, the peer ends");
                myself.stop(Some("a core actor failed".into()));
            }
            SupervisionEvent::ActorTerminated(cell, _, reason) if !state.is_stopping => {
                error!(actor = ?cell.get_id(), ?reason, "a core actor ended, the peer ends");
                myself.stop(Some("a core actor ended".into()));
            }
            SupervisionEvent::ActorTerminated(..) => info!("a core actor ended"),
            _ => {}
        }
        Ok(())
    }
}
