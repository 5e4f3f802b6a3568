//! `[access]` of cluster.toml: who may use a peer from its own machine, and which certificate it shows off loopback.

use std::path::PathBuf;

use crate::core::access::role::Role;

/// Name of the Unix socket in `data_dir`.
pub(crate) const SOCKET_NAME: &str = "peer.sock";

/// The section. Every value is valid, which does not mean that group and files exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// Members of this group of the system may use the peer; `None` if only root and its own user may.
    pub group: Option<String>,
    pub group_role: Role,
    /// Who comes over TCP on loopback is known as a user of this machine, too, and needs no token.
    pub is_loopback_trusted: bool,
    /// Certificate and private key of the listeners off loopback; `None` if the cluster's own CA makes one.
    pub certificate: Option<(PathBuf, PathBuf)>,
}
