//! A running sink flow with its surroundings in the hands of the test: the source is scripted and speaks the real protocol over a real link.

use std::sync::Arc;

use peer::actors::sink::args::{SinkArgs, SinkEvent, SourcePeer};
use peer::actors::sink::task as sink_task;
use peer::actors::sink::window_budget::WindowBudget;
use peer::transport::accept::IncomingStream;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::key::ClusterKey;
use peer::transport::message::{Request, Response, StreamKind, Subscribe};
use peer::transport::stream::Stream;
use peer_cluster::ownership::PROTECTION;
use peer_flow::disk::SpillFolder;
use peer_flow::error::FlowError;
use peer_flow::sink::Sink;
use peer_replication::ids::{ClusterId, Epoch, Generation, Incarnation, JobId, JobInstanceId, NodeId};
use peer_replication::job::{Compression, JobSpec, SinkStatus};
use peer_replication::ownership::AcquireRequest;
use peer_replication::stream::{Item, Progress};
use peer_replication::wire::{BatchEncoder, DATA, Frame, Json, encode_batch};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::endpoint::bind;
use super::wait::until_ready;

/// A sink flow, and the endpoint at which its source is expected.
pub struct SinkHarness {
    pub args: SinkArgs,
    pub source: Endpoint,
    pub sources: IncomingStreams,
    pub events: mpsc::Receiver<SinkEvent>,
    pub status: watch::Receiver<SinkStatus>,
    pub stop: CancellationToken,
    pub flow: JoinHandle<Result<(), FlowError>>,
}

impl SinkHarness {
    /// Starts the flow of a job. `target_of` returns the settings of its sink.
    pub fn start<S: Sink + Sync + 'static>(spec: JobSpec, target_of: impl FnOnce(&JobSpec) -> S::Spec) -> Self {
        let key = ClusterKey::generate().expect("random numbers");
        let ((source, sources), (endpoint, _)) = (bind(&key, "source"), bind(&key, "sink"));
        let peer = SourcePeer {
            id: NodeId("source".into()),
            name: "source".into(),
            generation: Generation(1),
            addr: source.local_addr(),
        };
        let (events_in, events) = mpsc::channel(100);
        let (status_in, status) = watch::channel(SinkStatus::default());
        let args = SinkArgs {
            spill: SpillFolder::open(super::guard::folder()).expect("a folder"),
            request: AcquireRequest {
                job: JobId {
                    name: spec.name.clone(),
                    incarnation: Incarnation(1),
                },
                owner: NodeId("sink".into()),
                owner_name: "sink".into(),
                generation: Generation(1),
                cluster_id: ClusterId("c".repeat(64)),
                instance: JobInstanceId("1".repeat(32)),
                epoch_seen: Epoch(0),
                protection: PROTECTION,
            },
            live: watch::channel(Arc::new(spec.clone())).1,
            spec,
            lag_before: None,
            restarts: 0,
            event_count: 0,
            skips: Default::default(),
            resolve_request: None,
            committed_before: None,
            last_commit: None,
            other_writers: peer_flow::sink::OtherWriters::new(Vec::new),
            rivals: Default::default(),
            prechecks_source: true,
            endpoint,
            choose_source: Arc::new(move |avoid| {
                if avoid.contains(&peer.id) {
                    Err("nobody".into())
                } else {
                    Ok(peer.clone())
                }
            }),
            leave_source: Arc::new(|_| Box::pin(std::future::pending())),
            events: events_in,
            status: status_in,
            window_bytes: 1 << 20,
            windows: WindowBudget::new(0),
            memory_bytes: 16 << 20,
            verify_feed: Default::default(),
            table_stats: Default::default(),
        };
        let stop = CancellationToken::new();
        let flow = tokio::spawn(sink_task::run::<S>(args.clone(), target_of(&args.spec), stop.clone()));
        Self {
            args,
            source,
            sources,
            events,
            status,
            stop,
            flow,
        }
    }

    /// The next stream to the source's peer.
    async fn incoming(&mut self) -> IncomingStream {
        let incoming = tokio::select! {
            incoming = until_ready("a stream", self.sources.recv()) => incoming,
            ended = &mut self.flow => panic!("the flow ended: {ended:?}"),
        };
        incoming.expect("an endpoint")
    }

    /// The next subscription; before a new job's first one the peer is asked about the source.
    pub async fn subscribed(&mut self) -> Source {
        let mut incoming = self.incoming().await;
        if incoming.kind == StreamKind::Control {
            let answer = Response::Examined(Json::new(None));
            incoming.stream.recv::<Request>().await.expect("a question");
            incoming.stream.send(&answer).await.expect("answered");
            incoming = self.incoming().await;
        }
        let mut stream = incoming.stream;
        let subscribe: Subscribe = until_ready("a subscription", stream.recv()).await.expect("a subscription");
        let progress = Progress::clone(&subscribe.progress);
        Source {
            stream,
            subscribe,
            progress,
        }
    }

    pub async fn until(&mut self, what: &str, is_so: impl FnMut(&SinkStatus) -> bool) -> SinkStatus {
        until_ready(what, self.status.wait_for(is_so))
            .await
            .expect("the flow runs")
            .clone()
    }

    pub async fn until_applied(&mut self, executed: &impl ToString) -> SinkStatus {
        let executed = executed.to_string();
        self.until(&executed, |status| status.applied == executed).await
    }

    /// How the flow ended, by itself or because it was stopped.
    pub async fn ended(&mut self) -> Result<(), FlowError> {
        until_ready("the flow ends", &mut self.flow).await.expect("no panic")
    }

    /// Stops the flow, which must end without an error.
    pub async fn end(&mut self) {
        self.stop.cancel();
        self.ended().await.expect("a clean stop");
    }
}

/// The source's end of a subscription.
pub struct Source {
    pub stream: Stream,
    pub subscribe: Subscribe,
    pub progress: Progress,
}

impl Source {
    pub async fn send(&mut self, items: &[Item]) {
        self.stream.send_frame(batch(items)).await.expect("sent");
    }
}

/// Items as they go over the link.
pub fn batch(items: &[Item]) -> Frame {
    let body = encode_batch(items, Compression::Lz4, &mut BatchEncoder::default()).expect("small");
    Frame { kind: DATA, body }
}
