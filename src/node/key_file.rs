//! Takes up another cluster key while the peer runs: `peer keygen --rotate` on one machine, a copy to the others, no restart.
//!
//! Started by `parts`. Looks at the file again and again, because a copy, a mounted secret and an editor replace it in different ways.
//! Live connections stay; whoever connects from then on shows and asks for the new certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::actors::peer_context::PeerContext;
use crate::gossip::keys::Fact;
use crate::transport::https::HttpsCertificate;
use crate::transport::key::{ClusterKey, KeyError};

/// Time between two looks. A changed file must look the same twice: the first may show half a copy.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the endpoint's certificates as the file has them until stopped; `key` is the one in force.
pub(super) async fn watch(
    path: PathBuf,
    key: &mut ClusterKey,
    me: PeerContext,
    certificate: Arc<HttpsCertificate>,
    stop: CancellationToken,
) {
    publish(key, &me);
    let (mut before, mut judged, mut is_unreadable) = (Vec::new(), Vec::new(), false);
    while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
        let now = match tokio::fs::read(&path).await {
            Ok(now) => now,
            Err(error) => {
                // A file that is gone for a moment is being replaced; without one the peer goes on with the key that it has.
                if !is_unreadable && error.kind() != std::io::ErrorKind::NotFound {
                    error!(path = %path.display(), %error, "the key file cannot be read, this peer goes on with the key it has");
                    is_unreadable = true;
                }
                continue;
            }
        };
        is_unreadable = false;
        if now != before {
            before = now;
            continue;
        }
        if now == judged {
            continue;
        }
        match take_up(&now, &path, key, &me, &certificate) {
            Ok(Some(next)) => {
                info!(key = %next.fingerprint(), before = %key.fingerprint(), "took up the changed key file");
                publish(&next, &me);
                *key = next;
            }
            Ok(None) => {}
            Err(error) => {
                error!(error = %error.fault(), "the changed key file was not taken up, this peer goes on with the key it has")
            }
        }
        judged = now;
    }
}

fn publish(key: &ClusterKey, me: &PeerContext) {
    me.publish(&Fact::ClusterKey(key.fingerprint()));
    me.publish(&Fact::HasPeerKey(key.peer_name().is_some()));
}

/// Puts the key of a changed file into force and returns it; `None` if it is the same key as before.
fn take_up(
    text: &[u8],
    path: &Path,
    key: &ClusterKey,
    me: &PeerContext,
    certificate: &HttpsCertificate,
) -> Result<Option<ClusterKey>, KeyError> {
    let next = ClusterKey::parse(text, path)?;
    if next.is_same_file(key) {
        return Ok(None);
    }
    if next.cluster_id() != *me.cluster_id() {
        return Err(KeyError::OtherCluster {
            path: path.to_owned(),
            found: next.cluster_id(),
            own: me.cluster_id().clone(),
        });
    }
    next.check_owner(me.name())?;
    me.endpoint().take_up(&next)?;
    certificate.take_up(&next)?;
    Ok(Some(next))
}
