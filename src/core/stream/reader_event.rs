//! What a reader of a source gives: transactions, their changes, and how far it is.
//!
//! Given by each `mysql::stages::change_reader::ChangeReader`, merged with the copy by `mysql::stages::merger`.

use crate::core::row::change::Change;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::log_details::{LogAuthor, RowPlace};
use crate::core::stream::origin::Origin;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::schema_change::Ddl;
use crate::core::table::schema::SchemaId;

/// One piece of the stream of a source, in its order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReaderEvent {
    Begin {
        gtid: Gtid,
        /// The largest `sequence_number` it depends on, within its binlog file.
        last_committed: i64,
        /// Its own number within its binlog file.
        sequence_number: i64,
        /// Original commit time, microseconds since the epoch.
        commit_us: u64,
    },
    /// Where the open transaction was before it came to this source. It comes after the changes, and also before them if a job with a loop
    /// guard wrote them. It does not come if an application wrote them.
    Origin(Origin),
    /// The open transaction is one of the job's `reverse_job`, with which this source has these transactions of the target.
    Acknowledged(GtidSet),
    /// Who wrote the changes that come next, and where the first of them stands. It comes only for a sink that publishes this.
    RowsAt(LogAuthor, RowPlace),
    /// The number with which the open transaction is about to commit, for the same sink.
    Xid(u64),
    /// The next changes of the open transaction. There is at least one. A reader of MySQL gives those of one rows event, 8 KiB unless a row
    /// is larger or the server's `binlog_row_event_max_size` is.
    Changes {
        /// Changes of tables in scope.
        changes: Vec<Change>,
        /// Their size in memory, which is counted once, here.
        bytes: u64,
    },
    /// The next changes of the open transaction, an XA transaction: they wait for its end, which `Release` begins.
    Held {
        gtid: Gtid,
        /// As those of `Changes`.
        changes: Vec<Change>,
    },
    /// All changes that were `Held` for this transaction belong to the open one now, which is it itself (ONE PHASE) or its XA COMMIT.
    Release {
        /// The transaction with XA START.
        gtid: Gtid,
        /// Tables that were inspected after the open transaction: their changes are left out.
        covered: Vec<SchemaId>,
    },
    /// The open transaction ends. Without `Changes` before, nothing in it concerns the scope.
    Commit {
        /// Its end.
        position: BinlogPosition,
    },
    /// The open transaction ends as a prepared one: its changes come when it is committed. Chunks may open and close behind it.
    Prepared {
        /// Its end.
        position: BinlogPosition,
        /// Its name, as XA COMMIT takes it.
        xid: String,
    },
    /// As `Commit`, of a transaction that commits what was prepared (then behind its `Release`) or rolls it back.
    Resolved {
        /// Its end.
        position: BinlogPosition,
        /// The transaction that was `Prepared`.
        prepared: Gtid,
    },
    /// The open transaction is this schema change; there is no `Commit`. What follows cannot be read with the schemas of before.
    Ddl(Box<Ddl>),
    /// Everything up to here was delivered. It comes between transactions only, from heartbeats and rotations.
    Position { position: BinlogPosition },
}
