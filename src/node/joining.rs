//! Checks that a peer and its seeds reach each other at the addresses that they advertise.
//!
//! Gossip calls the seeds for ever. This decides when `join` reports ready: after one answer, or after 10 s. A refused key, cluster
//! name or wire version ends the start, and so does an advertised address that does not work, because no retry can fix them.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{error, info, warn};

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::transport::endpoint::Endpoint;
use crate::transport::error::TransportError;
use crate::transport::stream::Stream;
use crate::wire::message::{Request, Response, StreamKind};

/// How long `join` waits for a member before it is ready alone.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two rounds over all seeds.
const ROUND_DELAY: Duration = Duration::from_millis(300);
/// A member gives up a call after 5 s.
const CALL_BACK_TIME_MAX: Duration = Duration::from_secs(10);
const FIRST_CHECK_AFTER: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_secs(300);

/// Returns once one seed has answered or the time is up.
///
/// # Errors
/// A member has refused this peer, or one of the two is not reachable at its advertised address.
pub(crate) async fn await_member(endpoint: &Endpoint, seeds: &[String]) -> Result<(), Fault> {
    let deadline = Instant::now() + WAIT_MAX;
    while Instant::now() < deadline {
        for seed in seeds {
            match timeout_at(deadline, connect(endpoint, seed)).await {
                Ok(Ok(Some(stream))) => return check_addresses(endpoint, seed, stream).await,
                Ok(Err(error @ (TransportError::KeyMismatch { .. } | TransportError::Refused { .. }))) => {
                    return Err(error.fault());
                }
                Ok(Err(error)) => info!(%seed, %error, "seed did not answer"),
                Ok(Ok(None)) | Err(_) => {}
            }
        }
        sleep(ROUND_DELAY).await;
    }
    warn!(
        seeds = seeds.join(", "),
        "no member answered within 10 s; this peer works alone and goes on calling its seeds"
    );
    Ok(())
}

/// Repeats the check of the addresses for as long as the peer runs, and logs what is wrong.
pub(crate) async fn watch_addresses(endpoint: Endpoint, seeds: Vec<String>) {
    sleep(FIRST_CHECK_AFTER).await;
    loop {
        for seed in &seeds {
            if let Ok(Some(stream)) = connect(&endpoint, seed).await
                && let Err(fault) = check_addresses(&endpoint, seed, stream).await
            {
                error!(error = %fault, "this peer and its seed cannot form a cluster");
            }
        }
        sleep(CHECK_EVERY).await;
    }
}

/// Returns `None` if the seed has no address, or is this peer itself.
async fn connect(endpoint: &Endpoint, seed: &str) -> Result<Option<Stream>, TransportError> {
    let addresses: Vec<SocketAddr> = lookup_host(seed).await.map_or_else(|_| Vec::new(), Iterator::collect);
    let mut outcome = Ok(None);
    for address in addresses.into_iter().filter(|address| *address != endpoint.advertise_addr()) {
        match endpoint.open(address, StreamKind::Control).await {
            Ok(stream) if stream.peer() == endpoint.node_id() => {}
            Ok(stream) => return Ok(Some(stream)),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// A seed that does not answer the request proves nothing.
async fn check_addresses(endpoint: &Endpoint, seed: &str, mut stream: Stream) -> Result<(), Fault> {
    let own = endpoint.advertise_addr().to_string();
    let asking = async {
        stream.send(&Request::CallBack { address: own.clone() }).await?;
        stream.recv::<Response>().await
    };
    let Ok(Ok(Response::CalledBack { is_reached, address })) = timeout(CALL_BACK_TIME_MAX, asking).await else {
        return Ok(());
    };
    let (found, peer) = if !is_reached {
        (format!("the member at {seed} cannot reach this peer at {own}"), "this peer")
    } else if !endpoint.reaches(stream.peer(), &address).await {
        (
            format!("the member at {seed} advertises {address}, which does not lead to it from here"),
            "that member",
        )
    } else {
        return Ok(());
    };
    let fix =
        format!("start {peer} with --advertise HOST:PORT, an address that the other peers can reach, and open that UDP port");
    Err(Fault::new(
        ErrorCode::AdvertisedAddressUnreachable,
        "advertised address",
        found,
        "",
        fix,
    ))
}
