//! Binlog metadata of a transaction: who wrote it, and the location of each row.
//!
//! Only a sink that publishes this metadata requests it; Kafka's record formats have fields for it. It is read by
//! `peer_mysql::source::binlog::details`, joined with the changes by `peer_mysql::stages::interleaver`, and sent in `TxnPart::details`.

use std::sync::Arc;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct LogAuthor {
    /// `server_id` of the server that originally executed the transaction.
    pub server_id: u32,
    /// The connection id on that server.
    pub thread: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowLocation {
    /// The file offset of the rows event that contains the row. For a compressed or XA transaction, this is the offset of the
    /// event that commits the transaction.
    pub offset: u64,
    /// The index of the row in that event, from 0.
    pub row: u32,
    /// The statement that changed the row. `None` if the server does not log statements, or the job does not request them.
    pub query: Option<Arc<str>>,
}

impl RowLocation {
    pub fn query_bytes(&self) -> usize {
        self.query.as_deref().map_or(0, str::len)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDetails {
    pub author: LogAuthor,
    /// The number in the transaction's XID event. `None` if there is no such event, or it has not been read yet.
    pub xid: Option<u64>,
    /// One element for each change of the part.
    pub places: Vec<RowLocation>,
}

impl LogDetails {
    /// Returns the row locations, grouped into one slice per statement.
    pub(crate) fn statements(&self) -> impl Iterator<Item = &[RowLocation]> {
        self.places
            .chunk_by(|one, next| one.query.as_ref().map(Arc::as_ptr) == next.query.as_ref().map(Arc::as_ptr))
    }

    /// Removes and returns the details of the first `changes` changes.
    #[must_use]
    pub fn take_front(&mut self, changes: usize) -> Self {
        Self {
            places: self.places.drain(..changes).collect(),
            ..*self
        }
    }
}
