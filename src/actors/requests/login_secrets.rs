//! Lists the secrets that a new job could log in with, for `peer cluster databases --secrets`.
//!
//! Only names, endpoints and uses leave a machine. The keys of masks, and secrets in environment variables, are not listed.

use std::time::Duration;

use peer_cluster::membership::member::Member;
use peer_flow::join::unwrap_join;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::secret::{LoginSecret, SecretUse};
use tokio::task::spawn_blocking;

use crate::actors::peer_context::PeerContext;
use crate::transport::message::{Request, Response};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns `None` if the member does not respond, or cannot read its secrets folder.
pub(crate) async fn ask(me: &PeerContext, member: &Member) -> Option<Vec<LoginSecret>> {
    if member.is_self {
        return local_secrets(me).await.ok();
    }
    match me.request(&member.id, &Request::ListSecrets, RESPONSE_TIMEOUT).await? {
        Response::SecretsListed(secrets) => Some(secrets.into_inner()),
        _ => None,
    }
}

/// Secrets that cannot be used are omitted; `peer secret list` says why.
///
/// # Errors
/// The secrets folder cannot be read.
pub(crate) async fn local_secrets(me: &PeerContext) -> Result<Vec<LoginSecret>, Diagnostic> {
    let store = me.connector().secrets().clone();
    let listed = unwrap_join(spawn_blocking(move || store.list()).await).map_err(|error| error.fault("the secrets folder"))?;
    let usable = listed.into_iter().filter(|secret| secret.problem.is_none());
    let logins = usable.map(|secret| LoginSecret {
        uses: [SecretUse::Read, SecretUse::Write]
            .into_iter()
            .filter(|usage| secret.policy.uses().contains(usage))
            .collect(),
        name: secret.name,
        endpoints: secret.endpoints,
    });
    Ok(logins.filter(|secret| !secret.uses.is_empty()).collect())
}
