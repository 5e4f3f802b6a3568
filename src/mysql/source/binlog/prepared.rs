//! XA transactions that are prepared and wait for XA COMMIT or XA ROLLBACK (docs/algorithms/xa.md). Their rows wait in `mysql::stages::xa_spill`.
//!
//! Owned by the assembler, which tells it of each XA statement. Nothing of it is stored elsewhere: the GTID of an XA PREPARE enters the target's
//! position together with that of its end, so the server sends a transaction that waits again after any restart.

use std::collections::BTreeMap;

use crate::core::copy::copy_state::is_at_or_after;
use crate::core::stream::gtid_set::Gtid;
use crate::core::stream::position::BinlogPosition;
use crate::mysql::source::binlog::xid::Xid;

#[derive(Debug, Default)]
pub(crate) struct PreparedTransactions {
    waiting: BTreeMap<Xid, Gtid>,
    /// The copy shows the rows of every XA transaction that was committed up to here. `None` if no copy begins with this stream.
    copied_until: Option<BinlogPosition>,
}

impl PreparedTransactions {
    /// From now on the copy stands for transactions that end up to this position and were prepared before the stream began.
    pub(crate) fn set_copied_until(&mut self, position: Option<BinlogPosition>) {
        self.copied_until = position;
    }

    /// Adds a transaction that was prepared. Returns false if one of that name waits already.
    pub(crate) fn insert(&mut self, xid: Xid, gtid: Gtid) -> bool {
        self.waiting.insert(xid, gtid).is_none()
    }

    /// Removes a transaction that ends. `None` if it was prepared before the stream began.
    pub(crate) fn remove(&mut self, xid: &Xid) -> Option<Gtid> {
        self.waiting.remove(xid)
    }

    /// The copy has the rows of a transaction whose XA COMMIT ends here, although its XA PREPARE was never read.
    pub(crate) fn is_copied(&self, end: &BinlogPosition) -> bool {
        self.copied_until.as_ref().is_some_and(|until| is_at_or_after(until, end))
    }
}
