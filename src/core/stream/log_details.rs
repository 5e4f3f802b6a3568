//! What the binlog says about a transaction beside its rows: who wrote it, and where each row stands.
//!
//! Only a sink that publishes this asks for it: Kafka's record formats have fields for it. It is read by
//! `mysql::source::binlog::details`, joined with the changes by `mysql::stages::merger`, and travels in `TxnPart::details`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogAuthor {
    /// `server_id` of the server that executed it first.
    pub server_id: u32,
    /// The connection id there.
    pub thread: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowPlace {
    /// Offset of its rows event in the file. For a compressed or XA transaction it is an offset of the event that commits it.
    pub offset: u64,
    /// Its index in that event, from 0.
    pub row: u32,
    /// The statement that changed it; `None` if the server does not log that, or the job does not ask for it.
    pub query: Option<Arc<str>>,
}

impl RowPlace {
    pub fn query_bytes(&self) -> usize {
        self.query.as_deref().map_or(0, str::len)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDetails {
    pub author: LogAuthor,
    /// The number in its XID event; `None` if it has none, or if that was not read yet.
    pub xid: Option<u64>,
    /// One element for each change of the part.
    pub places: Vec<RowPlace>,
}

impl LogDetails {
    /// Returns the places in runs of those that one statement changed.
    pub fn statements(&self) -> impl Iterator<Item = &[RowPlace]> {
        self.places
            .chunk_by(|one, next| one.query.as_ref().map(Arc::as_ptr) == next.query.as_ref().map(Arc::as_ptr))
    }

    /// Takes out the details of the first `changes`.
    #[must_use]
    pub fn take_front(&mut self, changes: usize) -> Self {
        Self {
            places: self.places.drain(..changes).collect(),
            ..*self
        }
    }
}
