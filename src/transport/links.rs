//! The outgoing connections of this peer, one per address.
//!
//! Used by `endpoint`. Concurrent callers for the same address share one connection attempt, and a dead connection is
//! replaced at its next use. To bound memory, addresses without a live connection are removed whenever a new address is
//! added.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use quinn::Connection;

use crate::transport::error::TransportError;
use crate::transport::handshakes::Handshakes;
use crate::transport::verifier::SERVER_NAME;

/// The connection to one address. The lock is held while connecting, so others wait for the same attempt.
type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// Outgoing connections by address.
#[derive(Debug)]
pub(crate) struct Links {
    slots: Mutex<HashMap<SocketAddr, Slot>>,
    handshakes: Handshakes,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub connection: Connection,
    /// True if the connection was opened for an earlier stream, and may have died unnoticed.
    pub is_reused: bool,
}

impl Links {
    /// Creates an empty set. `handshakes` is notified of each address that presents the cluster key.
    pub(crate) fn new(handshakes: Handshakes) -> Self {
        Self {
            slots: Mutex::default(),
            handshakes,
        }
    }

    /// Returns the live connection to an address, and connects if there is none.
    ///
    /// # Errors
    /// The connection attempt failed. The caller must apply a timeout.
    pub(crate) async fn get(
        &self,
        endpoint: &quinn::Endpoint,
        client: &quinn::ClientConfig,
        addr: SocketAddr,
    ) -> Result<Link, TransportError> {
        let slot = self.slot(addr);
        let mut held = slot.lock().await;
        if let Some(connection) = held.as_ref().filter(|connection| connection.close_reason().is_none()) {
            return Ok(Link {
                connection: connection.clone(),
                is_reused: true,
            });
        }
        *held = None;
        let connecting = endpoint
            .connect_with(client.clone(), addr, SERVER_NAME)
            .map_err(|error| match error {
                quinn::ConnectError::EndpointStopping => TransportError::ShutDown,
                other => TransportError::lost(addr, other),
            })?;
        let connection = connecting
            .await
            .map_err(|error| TransportError::from_connection(addr, &error))?;
        self.handshakes.reached(addr);
        *held = Some(connection.clone());
        Ok(Link {
            connection,
            is_reused: false,
        })
    }

    /// Makes the next stream use a new connection. Existing streams keep the old connection, because it may only be slow.
    pub(crate) fn forget(&self, addr: SocketAddr) {
        self.lock().remove(&addr);
    }

    fn slot(&self, addr: SocketAddr) -> Slot {
        let mut slots = self.lock();
        if let Some(slot) = slots.get(&addr) {
            return slot.clone();
        }
        slots.retain(|_, slot| is_used(slot));
        slots.entry(addr).or_default().clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<SocketAddr, Slot>> {
        // Poisoning can be ignored, because a panic between operations leaves the map consistent.
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_used(slot: &Slot) -> bool {
    let is_awaited = Arc::strong_count(slot) > 1;
    let is_live = |held: &Option<Connection>| held.as_ref().is_some_and(|it| it.close_reason().is_none());
    is_awaited || slot.try_lock().is_ok_and(|held| is_live(&held))
}
