//! Waits for a seed at startup, and checks the addresses that operators have configured.
//!
//! Gossip contacts the seeds indefinitely. This module only decides when `join` reports that it is ready, which is after one seed
//! responds or after 10 s. Errors that retrying cannot fix make the startup fail: an `advertise.peer` that cannot be dialed, or a
//! rejected key, cluster name or wire version. A peer without `advertise.peer` need not accept connections.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use peer_cluster::membership::LinkPath;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{error, info, warn};

use crate::actors::peer_context::PeerContext;
use crate::transport::error::TransportError;
use crate::transport::message::{Request, Response, StreamKind};
use crate::transport::stream::Stream;

/// How long `join` waits for a seed to respond. After that, it reports ready anyway.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two rounds over all seeds.
const ROUND_DELAY: Duration = Duration::from_millis(300);
/// Timeout for a member to connect back to this peer's advertised address. The member's own attempt times out after 5 s.
const CALL_BACK_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_CHECK_AFTER: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// Pause between two attempts to contact a seed that was never reached.
const UNREACHED_INTERVAL: Duration = Duration::from_secs(3);

/// Returns once one seed has answered or the time is up.
///
/// # Errors
/// A member rejected this peer, or either peer cannot be dialed at its configured address.
pub(crate) async fn await_member(me: &PeerContext, seeds: &[String]) -> Result<(), Diagnostic> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut is_silent = false;
    while Instant::now() < deadline {
        for seed in seeds {
            match timeout_at(deadline, connect(me, seed)).await {
                Ok(Ok(Some(stream))) => return check_addresses(me, seed, stream).await,
                Ok(Err(error @ (TransportError::KeyMismatch { .. } | TransportError::Refused { .. }))) => {
                    return Err(error.diagnostic());
                }
                Ok(Err(error)) => {
                    is_silent = true;
                    info!(%seed, %error, "seed did not answer");
                }
                Ok(Ok(None)) | Err(_) => {}
            }
        }
        sleep(ROUND_DELAY).await;
    }
    let seeds = seeds.join(", ");
    if is_silent {
        warn!(
            seeds,
            "no member answered within 10 s, so this peer is running alone and will keep trying its seeds. If the seed is running, a \
             firewall is probably blocking both UDP and TCP: open the seed's port for one of them, or set HTTPS_PROXY"
        );
    } else {
        warn!(
            seeds,
            "no seed resolves to the address of another peer, so this peer is running alone and will keep trying its seeds"
        );
    }
    Ok(())
}

/// Tries each seed until it is reached, then periodically rechecks the advertised addresses and logs any problems.
pub(crate) async fn watch_addresses(me: PeerContext, seeds: Vec<String>) {
    join_all(seeds.iter().map(|seed| watch_seed(&me, seed))).await;
    // Reached only without seeds. The supervisor would restart a loop that returns.
    std::future::pending().await
}

async fn watch_seed(me: &PeerContext, seed: &str) {
    // Only records the contact, in case the seed stops before the first check.
    tokio::join!(connect(me, seed).map(drop), sleep(FIRST_CHECK_AFTER));
    loop {
        if let Ok(Some(stream)) = connect(me, seed).await
            && let Err(fault) = check_addresses(me, seed, stream).await
        {
            error!(error = %fault, "this peer and its seed cannot form a cluster");
        }
        let is_unreached = me.unreached_seeds().iter().any(|unreached| unreached.seed == seed);
        sleep(if is_unreached { UNREACHED_INTERVAL } else { CHECK_INTERVAL }).await;
    }
}

/// Connects to a seed, and records the outcome for `status`. Returns `None` if the seed does not resolve, or is this peer itself.
async fn connect(me: &PeerContext, seed: &str) -> Result<Option<Stream>, TransportError> {
    let endpoint = me.endpoint();
    let mut addresses: Vec<SocketAddr> = lookup_host(seed).await.map_or_else(|_| Vec::new(), Iterator::collect);
    // A peer that listens on IPv4 cannot dial IPv6. That error is worth reporting only if there is no other address.
    if endpoint.local_addr().is_ipv4() && addresses.iter().any(SocketAddr::is_ipv4) {
        addresses.retain(SocketAddr::is_ipv4);
    }
    if addresses.is_empty() {
        me.record_seed_contact(seed, Err("the host name does not resolve".to_owned()));
        return Ok(None);
    }
    let mut outcome = Ok(None);
    for address in addresses.into_iter().filter(|address| *address != endpoint.advertise_addr()) {
        match endpoint.open(address, StreamKind::Control).await {
            Ok(stream) if stream.peer() == endpoint.node_id() => {}
            Ok(stream) => {
                me.record_seed_contact(seed, Ok(()));
                return Ok(Some(stream));
            }
            Err(error) => {
                let reason = endpoint
                    .tcp_failure(address)
                    .map(|failure| format!("UDP: no answer; {failure}"));
                me.record_seed_contact(seed, Err(reason.unwrap_or_else(|| error.to_string())));
                outcome = Err(error);
            }
        }
    }
    if outcome.is_ok() {
        me.record_seed_contact(seed, Ok(()));
    }
    outcome
}

/// Returns whether a seed was reached through a local TCP forwarder, such as `ssh -L`. Its own address is then not expected to
/// be reachable from here.
fn is_forwarded(me: &PeerContext, stream: &Stream) -> bool {
    let address = SocketAddr::new(stream.addr().ip().to_canonical(), stream.addr().port());
    address.ip().is_loopback() && me.endpoint().path(address) == Some(LinkPath::Tcp)
}

/// Checks that this peer and the seed can dial each other's `advertise.peer`, where it is set. A seed that does not respond is
/// inconclusive, and is not an error.
async fn check_addresses(me: &PeerContext, seed: &str, mut stream: Stream) -> Result<(), Diagnostic> {
    let own = me.configured_address().map(|own| own.to_string()).unwrap_or_default();
    let call_back = async {
        stream.send(&Request::CallBack { address: own.clone() }).await?;
        stream.recv::<Response>().await
    };
    let Ok(Ok(Response::CalledBack { is_reached, address })) = timeout(CALL_BACK_TIMEOUT, call_back).await else {
        return Ok(());
    };
    let (found, peer) = if !own.is_empty() && !is_reached {
        (format!("the member at {seed} cannot reach this peer at {own}"), "this peer")
    } else if !address.is_empty() && !is_forwarded(me, &stream) && !me.endpoint().reaches(stream.peer(), &address).await {
        (
            format!("the member at {seed} advertises {address}, but cannot be reached at that address from this peer"),
            "that member",
        )
    } else {
        return Ok(());
    };
    let fix = format!(
        "start {peer} with an --advertise address that the other peers can reach, and open that port. If {peer} is behind NAT \
         and only dials out, omit --advertise"
    );
    Err(Diagnostic::new(
        ErrorCode::AdvertisedAddressUnreachable,
        "advertised address",
        found,
        "",
        fix,
    ))
}
