//! Accepts streams from other peers and dispatches each by its kind.
//!
//! The transport delivers each stream once it has accepted the stream's hello message. Streams are dispatched to gossip, the job
//! table, `tasks` or the handlers in `requests`. This is a plain task without state. It serves at most `STREAMS_MAX` streams at
//! once; gossip has its own limit.

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::access::Introducer;
use peer_cluster::check::guard_context;
use peer_cluster::membership::member::find;
use peer_flow::error::FlowError;
use peer_mysql::connector::credentials;
use peer_mysql::stages::{MysqlSource, prerequisites};
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode};
use peer_replication::ids::{JobId, JobName, NodeId};
use peer_replication::job::{JobSpec, SourceStatus, Task};
use peer_replication::scope::TableLimits;
use peer_replication::stream::Progress;
use peer_replication::wire::{Json, WireError};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::peer_context::PeerContext;
use crate::actors::requests::{check_request, health, job_tables, login_secrets, privileged, remote_server, target_state};
use crate::actors::source::task::SourceArgs;
use crate::actors::tasks::message::{SubscriptionId, TasksMsg};
use crate::actors::verify::runs;
use crate::gossip::{Departure, table_sync};
use crate::telemetry::job_log;
use crate::transport::accept::IncomingStream;
use crate::transport::endpoint::IncomingStreams;
use crate::transport::error::TransportError;
use crate::transport::message::{Request, Response, SourceToSink, StreamKind, Subscribe};
use crate::transport::rate_limit::RateLimit;
use crate::transport::stream::Stream;

/// Maximum number of streams served concurrently. An estimate, well above what a peer with the default capacity needs.
const STREAMS_MAX: usize = 512;

/// How long a peer may take to send its request on a stream that it opened.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Control streams without a request for this long are closed.
const CONTROL_IDLE_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn run(incoming: &mut IncomingStreams, own: PeerHandle, stop: CancellationToken) {
    let own = Arc::new(own);
    let served = TaskTracker::new();
    let places = Arc::new(Semaphore::new(STREAMS_MAX));
    loop {
        let arrived = tokio::select! {
            () = stop.cancelled() => break,
            arrived = incoming.recv() => match arrived {
                Some(arrived) => arrived,
                None => break,
            },
        };
        if arrived.kind == StreamKind::Gossip {
            own.me().membership().feed(arrived);
            continue;
        }
        let Ok(place) = places.clone().try_acquire_owned() else {
            warn!(peer = %arrived.peer, "stream refused: too many are open");
            continue;
        };
        let own = own.clone();
        let stop = stop.clone();
        served.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = serve(arrived, &own) => {}
            }
            drop(place);
        });
    }
    served.close();
    served.wait().await;
}

async fn serve(arrived: IncomingStream, own: &PeerHandle) {
    let peer = arrived.peer.clone();
    // A member could otherwise hide its name from the audit log by padding its certificate chain.
    let Some(key) = arrived.stream.introducer() else {
        return warn!(%peer, "stream refused: its certificates do not identify a key");
    };
    match arrived.kind {
        StreamKind::Gossip => {}
        StreamKind::TableSync => {
            if let Err(error) = table_sync::serve(arrived, own.jobs()).await {
                debug!(%peer, error = %error.one_line(), "table exchange ended early");
            }
        }
        StreamKind::Subscribe => subscribe(arrived.stream, &key, own).await,
        StreamKind::Control => control(arrived.stream, &key, own).await,
    }
}

async fn subscribe(mut stream: Stream, key: &Introducer, own: &PeerHandle) {
    let peer = stream.peer().clone();
    let request = match timeout(REQUEST_TIMEOUT, stream.recv::<Subscribe>()).await {
        Ok(Ok(request)) => request,
        Ok(Err(error)) => return warn!(%peer, %error, "cannot read the subscription request"),
        Err(_) => return warn!(%peer, "no subscription request received"),
    };
    let spec = request.spec.into_inner();
    let progress = request.progress.into_inner();
    let admitted = admit(own, &request.job, &spec, &progress).await;
    let auditor = own.clone();
    let sender = peer.clone();
    let job = request.job.clone();
    let refusal = admitted.clone().err();
    let audited = privileged::audit(&auditor, &sender, key, "subscribe", job, refusal.as_ref());
    if let Err(fault) = admitted {
        let report = Json::new(FlowError::from(fault).report(own.now_rfc3339()));
        drop(
            stream
                .send(&SourceToSink::Failed {
                    report,
                    disposition: Disposition::Replace,
                })
                .await,
        );
        drop(stream.finish().await);
        return audited.await;
    }
    let subscription = SubscriptionId {
        incarnation: request.incarnation,
        epoch: request.epoch,
        src_epoch: request.src_epoch,
        job: request.job.clone(),
    };
    let (status_in, status) = watch::channel(SourceStatus::default());
    let clock = own.me().clock().clone();
    let job = JobId::new(request.job, request.incarnation);
    let table = own.jobs().clone();
    let guarded = spec.clone();
    let guard = Arc::new(move || {
        let resolve = |job| table.primaries().resolve_job(job);
        guard_context(&guarded, table.view().records().map(AsRef::as_ref), resolve)
    });
    let source = MysqlSource {
        relay: spec.source.relay_bytes.map(|_| own.me().relays().log_of(&job)),
        cluster_id: own.me().cluster_id().clone(),
        sources: own.me().sources().clone(),
        guard,
        spill: own.me().spill().clone(),
    };
    let flow = SourceArgs {
        source: Box::new(source),
        job,
        rates: rates(spec.link.rate_bytes, shared_rate(&mut stream, &request.sink, own.me())),
        spec,
        progress,
        window_bytes: request.window_bytes,
        stream,
        budget_bytes: usize::try_from(own.me().window_bytes()).unwrap_or(usize::MAX),
        wall: Arc::new(move || clock.now_rfc3339()),
        status: status_in,
    };
    // The send fails only if the `tasks` actor has stopped, which means that the peer is shutting down.
    let _ = own.tasks().cast(TasksMsg::Subscribe {
        subscription,
        flow: Box::new(flow),
        status,
    });
    audited.await;
}

/// Checks that a subscription is for a job in this peer's job table, with that job's source login and current rules.
async fn admit(own: &PeerHandle, job: &JobName, spec: &JobSpec, progress: &Progress) -> Result<(), Diagnostic> {
    privileged::known_job(own, job).await?;
    let requested = TableLimits::of(progress.next_scope.as_deref().unwrap_or(&spec.scope()));
    let is_same = |known: JobSpec| {
        known.source.servers() == spec.source.servers()
            && known.publishes_statements() == spec.publishes_statements()
            && TableLimits::of(&known.scope()) == requested
    };
    if !privileged::has_version(own, job, is_same).await {
        let found = format!(
            "peer {} has a version of the job with a different source or different tables",
            own.name()
        );
        return Err(Diagnostic::new(
            ErrorCode::NoPeerForDatabase,
            format!("job {job}"),
            found,
            "the same version of the job on all peers",
            Action::nothing("The peers exchange the new version within seconds."),
        ));
    }
    credentials::permit(own.me().connector(), spec, Task::Source).map_err(|error| error.diagnostic())
}

/// Configures the stream's connection for the link to the sink's datacenter. Returns the rate limit shared by all jobs that send
/// to that datacenter.
fn shared_rate(stream: &mut Stream, sink: &NodeId, me: &PeerContext) -> Option<RateLimit> {
    let roster = me.roster().borrow().clone();
    find(&roster, sink).and_then(|member| me.link_rates().attach(stream, &member.datacenter))
}

/// Returns a job's rate limits. The job's own limit is always first, even if unlimited, because rate changes from the sink are
/// applied to the first entry.
fn rates(own: u64, shared: Option<RateLimit>) -> Vec<RateLimit> {
    [RateLimit::new(own)].into_iter().chain(shared).collect()
}

async fn control(mut stream: Stream, key: &Introducer, own: &PeerHandle) {
    while let Ok(received) = timeout(CONTROL_IDLE_MAX, stream.recv::<Request>()).await {
        let response = match received {
            Ok(request) => handle_audited(request, stream.peer(), key, own).await,
            Err(TransportError::Wire {
                source: WireError::Malformed { reason, .. },
                ..
            }) => unsupported_request(own.name(), &reason),
            Err(_) => return,
        };
        if stream.send(&response).await.is_err() {
            return;
        }
    }
}

/// Returns the error response for a request that this version cannot parse, because it comes from a newer version. The frame
/// itself was complete, so the stream remains usable for further requests.
fn unsupported_request(peer: &str, reason: &str) -> Response {
    let fault = Diagnostic::new(
        ErrorCode::UnknownPeerRequest,
        format!("peer {peer}"),
        format!("a request that the peer cannot read: {reason}"),
        "a request that the peer's version supports",
        "upgrade that peer, and try again",
    );
    Response::Refused(Json::new(fault))
}

async fn handle_audited(request: Request, sender: &NodeId, key: &Introducer, own: &PeerHandle) -> Response {
    let described = privileged::audit_subject(&request);
    let response = handle_request(request, sender, key, own)
        .await
        .unwrap_or_else(|fault| Response::Refused(Json::new(fault)));
    if let Some((action, job)) = described {
        let refusal = match &response {
            Response::Refused(fault) => Some(&**fault),
            _ => None,
        };
        privileged::audit(own, sender, key, action, job, refusal).await;
    }
    response
}

async fn handle_request(request: Request, sender: &NodeId, key: &Introducer, own: &PeerHandle) -> Result<Response, Diagnostic> {
    Ok(match request {
        Request::Ping => Response::Pong,
        Request::CallBack { address } => Response::CalledBack {
            is_reached: own.me().endpoint().reaches(sender, &address).await,
            address: own.me().configured_address().map(|own| own.to_string()).unwrap_or_default(),
        },
        Request::Version => Response::Version {
            version: env!("CARGO_PKG_VERSION").to_owned(),
        },
        Request::ExamineSource(spec) => {
            let examined = prerequisites::precheck_source(own.me().connector(), &spec).await;
            let report = examined.err().map(|error| error.report(own.now_rfc3339()));
            Response::Examined(Json::new(report))
        }
        Request::PlanTables(spec) => {
            Response::TablesPlanned(Json::new(prerequisites::plan_tables(own.me().connector(), &spec).await))
        }
        Request::Check(question) => {
            Response::Checked(Json::new(check_request::handle_check(own.me(), question.into_inner()).await))
        }
        Request::InspectTarget { job } => {
            let (record, spec) = privileged::known_job(own, &job).await?;
            Response::TargetSeen(Json::new(target_state::inspect_locally(own.me(), &record, &spec).await?))
        }
        Request::DigestRows {
            job,
            server,
            table,
            rows,
        } => {
            let (_, spec) = privileged::known_job(own, &job).await?;
            runs::digest_rows(own, &spec, &server, &table, &rows).await?
        }
        Request::Verify { job, order } => runs::answer(own, &job, order.into_inner()).await?,
        Request::ShareAccess { tokens, seen } => own.access().answer(tokens.into_inner(), &seen, sender, key).await?,
        Request::ShareRevocations(list) => own.access().handle_revocations(list.into_inner(), key).await,
        Request::OrderServer {
            job,
            is_source,
            server,
            order,
        } => {
            let task = if is_source { Task::Source } else { Task::Sink };
            let answer = remote_server::answer(own, &job, task, server.as_ref(), &order).await?;
            Response::ServerOrdered(Json::new(answer))
        }
        Request::Vote { election, proposal } => own.elections().answer(election, proposal.into_inner()).await?,
        Request::Health => Response::Health(Json::new(health::local_health(own))),
        Request::Drain { is_draining } => Response::Drained {
            is_changed: own.drain().set(is_draining).await?,
        },
        Request::Leave { is_restart } => Response::Leaves {
            is_changed: own.drain().leave(Departure::of(is_restart)),
        },
        Request::ListTables { job, query } => Response::TablesListed(Json::new(job_tables::local_tables(own, &job, &query))),
        Request::ReadLog {
            job,
            incarnation,
            after_us,
            count,
        } => Response::LogRead(Json::new(job_log::read(
            &JobId::new(job, incarnation),
            after_us,
            count as usize,
        ))),
        Request::ListSecrets => Response::SecretsListed(Json::new(login_secrets::local_secrets(own.me()).await?)),
        Request::Status { job } => Response::Status(Json::new(own.reports().answer(&job).await?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_rate_change_keeps_shared_limit() {
        let shared = RateLimit::new(1000);
        let rates = rates(0, Some(shared.clone()));
        // Simulate the sender applying a rate change from the sink.
        rates[0].set_rate(5);
        assert_eq!((shared.rate(), rates.len()), (1000, 2));
    }
}
