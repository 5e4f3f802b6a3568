//! The events that a source reader produces: transactions, their changes, and the reader's position.
//!
//! Produced by each `peer_mysql::stages::change_reader::ChangeReader`, and merged with the copy by `peer_mysql::stages::interleaver`.

use peer_schema::row::Change;
use peer_schema::table::SchemaId;

use crate::stream::binlog_position::BinlogPosition;
use crate::stream::log_details::{LogAuthor, RowLocation};
use crate::stream::origin::Origin;
use crate::stream::schema_change::Ddl;
use crate::stream::transaction_set::{TransactionId, TransactionSet};

/// One event of a source's stream, in stream order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReaderEvent {
    Begin {
        gtid: TransactionId,
        /// Original commit time, microseconds since the epoch.
        commit_us: u64,
    },
    /// The servers that the open transaction passed through before this source. Sent after the transaction's changes. If a
    /// job with a loop guard wrote the transaction, it is also sent before the changes. Not sent if an application wrote the
    /// changes.
    Origin(Origin),
    /// The open transaction was written by the job's `reverse_job`. The set contains the target's transactions that this
    /// source has applied, up to and including this transaction.
    Acknowledged(TransactionSet),
    /// Who wrote the following changes, and the binlog location of the first change. Sent only for a sink that publishes these
    /// details.
    RowsAt(LogAuthor, RowLocation),
    /// The XID with which the open transaction is about to commit. Sent only for a sink that publishes log details.
    Xid(u64),
    /// A statement of the open transaction. Sent only by a reader that observes.
    Statement {
        /// Bytes that are not UTF-8 are replaced.
        text: String,
        default_schema: String,
        /// Whether an application ran the statement, and it may have changed tables in scope.
        affects_tables: bool,
    },
    /// The next changes of the open transaction; never empty. A MySQL reader sends one batch per rows event. An event is at
    /// most 8 KiB, unless a single row is larger or the server's `binlog_row_event_max_size` was raised.
    Changes {
        /// Changes of tables in scope.
        changes: Vec<Change>,
        /// The memory size of `changes` in bytes, computed once so that later stages can reuse it.
        bytes: u64,
    },
    /// The next changes of an open XA transaction. They are held until `Release` announces its commit.
    Held {
        gtid: TransactionId,
        /// The changes to tables in scope.
        changes: Vec<Change>,
    },
    /// Moves all changes that were `Held` for an XA transaction into the open transaction. The open transaction is the
    /// `XA COMMIT`, or the XA transaction itself if it commits with `ONE PHASE`.
    Release {
        /// The GTID of the transaction that contains the `XA START`.
        gtid: TransactionId,
        /// Tables whose definition was read from the source after the open transaction committed. Changes to these tables are
        /// skipped.
        covered: Vec<SchemaId>,
    },
    /// The open transaction ends. If no `Changes` preceded this event, the transaction changed nothing in scope.
    Commit {
        /// The binlog position at which the transaction ends.
        position: BinlogPosition,
    },
    /// The open transaction ends with XA PREPARE. Its changes are delivered when it commits. Chunks may open and close after this
    /// event.
    Prepared {
        /// The binlog position at which the transaction ends.
        position: BinlogPosition,
        /// The XID, in the form that XA COMMIT accepts.
        xid: String,
    },
    /// Like `Commit`, but for a transaction that commits or rolls back a prepared XA transaction. For a commit, a `Release`
    /// event precedes this event.
    Resolved {
        /// The binlog position at which the transaction ends.
        position: BinlogPosition,
        /// The transaction that was `Prepared`.
        prepared: TransactionId,
    },
    /// The open transaction is this schema change; no `Commit` follows. Later events cannot be decoded with the previous schemas.
    Ddl(Box<Ddl>),
    /// All events up to this position have been delivered. Sent only between transactions, on a heartbeat or a log rotation.
    Position { position: BinlogPosition },
}
