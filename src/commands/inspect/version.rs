//! `version`: the version and identity of a peer. The command line reports its own version without a peer.

use clap::Args;
use peer_cluster::access::Role;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::text::or_unknown;
use crate::commands::{PeerCommand, ResponseText};

/// Show the version of this program
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Version;

impl PeerCommand for Version {
    type Answer = VersionView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/version").lenient()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Cluster)
    }

    async fn run(self, peer: &PeerHandle) -> Result<VersionView, CommandError> {
        let secrets_dir = std::path::absolute(peer.me().connector().secrets().folder()).ok();
        Ok(VersionView {
            secrets_dir: secrets_dir
                .filter(|_| peer.caller().has_role(Role::Admin))
                .map(|path| path.display().to_string()),
            name: Some(peer.name().to_owned()),
            id: Some(peer.node().0.clone()),
            cluster: Some(peer.me().cluster_name().to_owned()),
            ..VersionView::local()
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionView {
    pub version: String,
    /// Name of the peer that answers; `None` if no peer was asked.
    pub name: Option<String>,
    pub id: Option<String>,
    pub cluster: Option<String>,
    /// Where the peer keeps its secrets; absent unless the caller is an admin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets_dir: Option<String>,
}

impl VersionView {
    /// Returns this program's version, without asking a peer.
    pub fn local() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            name: None,
            id: None,
            cluster: None,
            secrets_dir: None,
        }
    }
}

impl ResponseText for VersionView {
    fn text(&self, _: u16) -> String {
        match &self.name {
            Some(name) => format!(
                "peer {} on {name}, cluster {}\n",
                self.version,
                or_unknown(self.cluster.as_deref())
            ),
            None => format!("peer {}\n", self.version),
        }
    }
}
