//! Seed addresses. IP addresses are used as given, and host names are resolved periodically.
//!
//! Used by `membership`. The library can resolve names too, but it blocks on them at startup and then waits a minute, so a slow
//! name service would silence the peer. A name that does not resolve blocks nothing, and is retried later.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Interval at which all seed host names are resolved.
const RESOLVE_PERIOD: Duration = Duration::from_secs(10);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses used per host name. A name for a whole site may resolve to several.
const PER_NAME_MAX: usize = 16;

pub(crate) fn parse(seeds: &[String]) -> (Vec<SocketAddr>, Vec<String>) {
    let mut addresses = Vec::new();
    let mut names = Vec::new();
    for seed in seeds {
        match seed.parse() {
            Ok(address) => addresses.push(address),
            Err(_) => names.push(seed.clone()),
        }
    }
    (addresses, names)
}

/// Resolves `names` until cancelled and publishes their addresses when they change.
pub(crate) async fn resolve(names: Vec<String>, resolved: watch::Sender<Vec<SocketAddr>>, cancel: CancellationToken) {
    if names.is_empty() {
        return cancel.cancelled().await;
    }
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            addresses = lookup_all(&names) => {
                resolved.send_if_modified(|current| {
                    let is_new = *current != addresses;
                    current.clone_from(&addresses);
                    is_new
                });
            }
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            () = sleep(RESOLVE_PERIOD) => {}
        }
    }
}

async fn lookup_all(names: &[String]) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for name in names {
        match timeout(RESOLVE_TIMEOUT, lookup_host(name.as_str())).await {
            Ok(Ok(found)) => addresses.extend(found.take(PER_NAME_MAX)),
            Ok(Err(error)) => tracing::warn!(address = name, %error, "cannot resolve seed name"),
            Err(_) => tracing::warn!(address = name, "timed out resolving seed name"),
        }
    }
    addresses.sort();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_distinguished() {
        let seeds = ["10.0.0.1:7700", "[::1]:7700", "bj-1.example:7700"].map(str::to_owned);
        let (addresses, names) = parse(&seeds);
        assert_eq!(addresses.len(), 2);
        assert_eq!(names, ["bj-1.example:7700"]);
    }

    #[tokio::test]
    async fn resolves_host_names() {
        let (sender, mut receiver) = watch::channel(Vec::new());
        let cancel = CancellationToken::new();
        let task = tokio::spawn(resolve(vec!["localhost:7700".into()], sender, cancel.clone()));
        receiver.changed().await.unwrap();
        assert!(receiver.borrow().iter().all(|address| address.ip().is_loopback()));
        cancel.cancel();
        task.await.unwrap();
    }
}
