//! XA transactions that are prepared and wait for XA COMMIT or XA ROLLBACK (docs/algorithms/xa.md). Their rows wait in `stages::xa_spill`.
//!
//! Owned by the assembler, which reports each XA statement to it. This state is not persisted: the GTID of an XA PREPARE enters
//! the target's position only together with the GTID of its XA COMMIT or XA ROLLBACK, so the server resends a prepared
//! transaction after any restart.

use std::collections::BTreeMap;

use peer_replication::stream::{BinlogPosition, TransactionId, is_at_or_after};

use crate::source::binlog::xid::Xid;

#[derive(Debug, Default)]
pub(crate) struct PreparedTransactions {
    waiting: BTreeMap<Xid, TransactionId>,
    /// The position up to which the copy includes the rows of all committed XA transactions; `None` if this stream starts no
    /// copy.
    copied_until: Option<BinlogPosition>,
}

impl PreparedTransactions {
    /// Records that the copy includes the rows of every XA transaction that was committed up to this position. An XA COMMIT in
    /// that range is then accepted even if its XA PREPARE precedes the stream.
    pub(crate) fn set_copied_until(&mut self, position: Option<BinlogPosition>) {
        self.copied_until = position;
    }

    /// Adds a prepared transaction. Returns false if a transaction with that XID is already prepared.
    pub(crate) fn insert(&mut self, xid: Xid, gtid: TransactionId) -> bool {
        self.waiting.insert(xid, gtid).is_none()
    }

    /// Removes a transaction when it commits or rolls back, and returns its GTID. Returns `None` if it was prepared before the
    /// stream began.
    pub(crate) fn remove(&mut self, xid: &Xid) -> Option<TransactionId> {
        self.waiting.remove(xid)
    }

    /// Whether the copy includes the rows of a transaction whose XA COMMIT ends at `end`, although its XA PREPARE was never
    /// read.
    pub(crate) fn is_copied(&self, end: &BinlogPosition) -> bool {
        self.copied_until.as_ref().is_some_and(|until| is_at_or_after(until, end))
    }
}
