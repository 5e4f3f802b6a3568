//! Peers' endpoints for QUIC, without the peers.

use std::net::{Ipv4Addr, SocketAddr};

use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::key::ClusterKey;
use peer::transport::message::StreamKind;
use peer::transport::stream::Stream;
use peer_replication::ids::NodeId;

/// An endpoint on a free port, in the cluster of this key.
pub fn bind(key: &ClusterKey, name: &str) -> (Endpoint, IncomingStreams) {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Endpoint::bind(EndpointConfig::new(any, NodeId(name.into()), key.clone(), "test")).expect("a free port")
}

/// The two ends of a subscription's stream, and the endpoints, which must live as long as it does.
pub struct Wire {
    pub source: Stream,
    pub sink: Stream,
    pub endpoints: (Endpoint, Endpoint, IncomingStreams, IncomingStreams),
}

pub async fn wire() -> Wire {
    let key = ClusterKey::generate().expect("random numbers");
    let ((source, mut at_source), (sink, at_sink)) = (bind(&key, "source"), bind(&key, "sink"));
    let (opened, accepted) = tokio::join!(sink.open(source.local_addr(), StreamKind::Subscribe), at_source.recv());
    Wire {
        source: accepted.expect("a stream").stream,
        sink: opened.expect("accepted"),
        endpoints: (source, sink, at_source, at_sink),
    }
}
