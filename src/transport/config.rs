//! The settings of a peer's QUIC endpoint.

use std::net::SocketAddr;

use peer_cluster::access::RevocationList;
use peer_replication::ids::NodeId;
use peer_replication::link::Congestion;
use peer_replication::wire::WIRE_VERSION;

use crate::transport::key::ClusterKey;

/// Default of `limits.memory`.
const MEMORY_BYTES: u64 = 64 << 20;

#[derive(Clone, Debug)]
pub struct EndpointConfig {
    /// Address to bind, for both UDP and TCP. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The address at which other peers reach this one, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    pub node_id: NodeId,
    pub key: ClusterKey,
    /// The cluster's name. Peers with a different cluster name are refused.
    pub cluster_name: String,
    /// The wire version to use. It differs from [`WIRE_VERSION`] only in tests.
    pub wire_version: u32,
    /// Initial congestion control of a connection, used until `Stream::set_congestion` selects the algorithm configured for the
    /// link.
    pub congestion: Congestion,
    /// Rate of the fastest link in bytes per second; 0 if unknown.
    pub link_rate: u64,
    /// The value of `limits.memory`. The QUIC windows are fractions of it.
    pub memory_bytes: u64,
    /// The revoked peers at startup, which are refused from the first packet on.
    pub revoked: RevocationList,
}

impl EndpointConfig {
    /// Returns a configuration that uses this build's wire version and advertises the listen address.
    pub fn new(listen: SocketAddr, node_id: NodeId, key: ClusterKey, cluster_name: impl Into<String>) -> Self {
        let cluster_name = cluster_name.into();
        Self {
            listen,
            advertise: None,
            node_id,
            key,
            cluster_name,
            wire_version: WIRE_VERSION,
            congestion: Congestion::default(),
            link_rate: 0,
            memory_bytes: MEMORY_BYTES,
            revoked: RevocationList::default(),
        }
    }
}
