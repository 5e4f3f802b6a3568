//! `[access]` of cluster.toml: which local users may use a peer, and which certificate it presents on non-loopback addresses.

use std::path::PathBuf;

use peer_cluster::access::Role;

/// Name of the Unix socket in `data_dir`.
pub(crate) const SOCKET_NAME: &str = "peer.sock";

/// The `[access]` section. Its values are validated, but the group and the files may not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// The system group whose members may use the peer; `None` if only root and the peer's own user may.
    pub group: Option<String>,
    pub group_role: Role,
    /// Whether callers on loopback TCP are identified as local users, and so need no token.
    pub is_loopback_trusted: bool,
    /// Certificate and private key for listeners on non-loopback addresses; `None` if the cluster's CA issues the certificate.
    pub certificate: Option<(PathBuf, PathBuf)>,
}
