//! Lists the secrets that a new job could log in with, for `peer cluster databases --secrets`.
//!
//! Only names, endpoints and uses leave a machine. The keys of masks, and secrets in environment variables, are not listed.

use std::time::Duration;

use peer_cluster::membership::member::Member;
use peer_replication::secret::{LoginSecret, SecretUse};
use tokio::task::spawn_blocking;

use crate::actors::peer_context::PeerContext;
use crate::transport::message::{Request, Response};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns `None` if the member does not respond.
pub(crate) async fn ask(me: &PeerContext, member: &Member) -> Option<Vec<LoginSecret>> {
    if member.is_self {
        return Some(local_secrets(me).await);
    }
    match me.request(&member.id, &Request::ListSecrets, RESPONSE_TIMEOUT).await? {
        Response::SecretsListed(secrets) => Some(secrets.into_inner()),
        _ => None,
    }
}

/// Secrets that cannot be used are omitted; `peer secret list` says why.
pub(crate) async fn local_secrets(me: &PeerContext) -> Vec<LoginSecret> {
    let store = me.connector().secrets().clone();
    let Ok(Ok(listed)) = spawn_blocking(move || store.list()).await else {
        return Vec::new();
    };
    let usable = listed.into_iter().filter(|secret| secret.problem.is_none());
    let logins = usable.map(|secret| LoginSecret {
        uses: [SecretUse::Read, SecretUse::Write]
            .into_iter()
            .filter(|usage| secret.policy.uses().contains(usage))
            .collect(),
        name: secret.name,
        endpoints: secret.endpoints,
    });
    logins.filter(|secret| !secret.uses.is_empty()).collect()
}
