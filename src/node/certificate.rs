//! Loads the certificate that cluster.toml specifies for non-loopback listeners, and renews it while the peer runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::alert::PeerHealth;
use peer_replication::diagnostic::Diagnostic;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::config::cluster::Config;
use crate::transport::https::HttpsCertificate;
use crate::transport::key::ClusterKey;

/// Interval at which the certificate files are reloaded. Certificates are renewed weeks before they expire, so this need not be
/// short.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Loads the configured certificate files. If there are none, issues a certificate from the cluster's CA for this peer's host
/// names and addresses.
pub(super) fn load(config: &Config, key: &ClusterKey) -> Result<Arc<HttpsCertificate>, Diagnostic> {
    if let Some((certificate, private_key)) = &config.access.certificate {
        return HttpsCertificate::from_files(certificate, private_key);
    }
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let mut names: BTreeSet<String> = [config.name.clone(), host.trim().to_owned(), "localhost".to_owned()].into();
    names.retain(|name| !name.is_empty());
    let addresses = [Some(config.listen_http), Some(config.listen_admin), config.advertise_peer];
    let addresses = addresses.into_iter().flatten().map(|address| address.ip());
    names.extend(addresses.filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string()));
    HttpsCertificate::from_cluster(key, names.into_iter().collect())
}

/// Periodically reloads the certificate so that renewals take effect, and publishes its expiry time in `health`. Runs until
/// stopped.
pub(super) async fn renew(certificate: Arc<HttpsCertificate>, health: watch::Sender<PeerHealth>, stop: CancellationToken) {
    let report_end = || health.send_modify(|health| health.certificate_end_ms = certificate.end_ms());
    report_end();
    while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
        match certificate.reload() {
            Ok(true) => info!("now serving the renewed certificate"),
            Ok(false) => {}
            Err(error) => {
                warn!(%error, "cannot reload the certificate; still serving the previous certificate")
            }
        }
        report_end();
    }
}
