//! A firewall in front of one peer. It forwards TCP, as `ssh -L` does, and drops UDP on the same port until that is allowed.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::peers::unused_address;
use super::relay::Relay;

pub struct Firewall {
    /// What others must take for the peer's address.
    pub front: SocketAddr,
    udp: Relay,
    connections: Arc<Mutex<JoinSet<std::io::Result<()>>>>,
    _accepting: AbortOnDropHandle<()>,
}

impl Firewall {
    pub async fn start(to: SocketAddr) -> Self {
        Self::start_at(unused_address(), to).await
    }

    pub async fn start_at(front: SocketAddr, to: SocketAddr) -> Self {
        let udp = Relay::start_cut(front, to);
        let listener = TcpListener::bind(front).await.unwrap();
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let accepted = Arc::clone(&connections);
        let accepting = tokio::spawn(async move {
            while let Ok((outer, _)) = listener.accept().await {
                accepted.lock().unwrap().spawn(forward(outer, to));
            }
        });
        Self {
            front,
            udp,
            connections,
            _accepting: AbortOnDropHandle::new(accepting),
        }
    }

    pub fn allow_udp(&self, is_allowed: bool) {
        self.udp.set_cut(!is_allowed);
    }

    pub async fn close_connections(&self) {
        let mut connections = std::mem::take(&mut *self.connections.lock().unwrap());
        connections.shutdown().await;
    }
}

async fn forward(mut outer: TcpStream, to: SocketAddr) -> std::io::Result<()> {
    let mut inner = TcpStream::connect(to).await?;
    outer.set_nodelay(true)?;
    inner.set_nodelay(true)?;
    copy_bidirectional(&mut outer, &mut inner).await.map(drop)
}
