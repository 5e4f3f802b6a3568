//! The head of a transaction in a batch: the `TxnPart` fields that every transaction has, without the row data.
//!
//! Used by `batch`, which encodes the rows separately. Fields are identified by their position on the wire, so their order and
//! types must never change.

use std::sync::Arc;

use bincode::{Decode, Encode};
use peer_schema::row::Change;

use crate::stream::binlog_position::BinlogPosition;
use crate::stream::item::TxnPart;
use crate::stream::log_details::{LogAuthor, LogDetails, RowLocation};
use crate::stream::origin::Origin;
use crate::stream::transaction_set::{PositionError, SourceId, TransactionId};

#[derive(Debug, Encode, Decode)]
pub(crate) struct GtidHead {
    source: SourceHead,
    number: u64,
    padding: (u64, u64),
}

#[derive(Debug, Encode, Decode)]
enum SourceHead {
    Server([u8; 16], String),
    Domain(u32, u32),
    Log(String),
}

impl GtidHead {
    pub(crate) fn new(gtid: &TransactionId) -> Self {
        let TransactionId { source, number, padding } = gtid.clone();
        let source = match source {
            SourceId::Server { uuid, tag } => SourceHead::Server(uuid, tag),
            SourceId::Domain { domain, server_id } => SourceHead::Domain(domain, server_id),
            SourceId::Log(name) => SourceHead::Log(name),
        };
        Self { source, number, padding }
    }

    /// Validates the GTID. An invalid GTID would be stored in the job's progress and make that progress unreadable.
    pub(crate) fn into_gtid(self) -> Result<TransactionId, PositionError> {
        let Self { source, number, padding } = self;
        let source = match source {
            SourceHead::Server(uuid, tag) => SourceId::Server { uuid, tag },
            SourceHead::Domain(domain, server_id) => SourceId::Domain { domain, server_id },
            SourceHead::Log(name) => SourceId::Log(name),
        };
        TransactionId { source, number, padding }.validated()
    }
}

/// A transaction or a part of one.
#[derive(Debug, Encode, Decode)]
pub(crate) struct TxnHead {
    gtid: GtidHead,
    is_first: bool,
    is_last: bool,
    commit_us: u64,
    file: String,
    offset: u64,
    pub changes: Vec<ChangeHead>,
}

impl TxnHead {
    pub(crate) fn new(part: &TxnPart, changes: Vec<ChangeHead>) -> Self {
        Self {
            gtid: GtidHead::new(&part.gtid),
            is_first: part.is_first,
            is_last: part.is_last,
            commit_us: part.commit_us,
            file: part.position.file.clone(),
            offset: part.position.offset,
            changes,
        }
    }

    /// Builds the part from this head and its separately decoded changes.
    pub(crate) fn into_part(self, changes: Vec<Change>, prepared: Option<TransactionId>) -> Result<TxnPart, PositionError> {
        Ok(TxnPart {
            gtid: self.gtid.into_gtid()?,
            is_first: self.is_first,
            is_last: self.is_last,
            commit_us: self.commit_us,
            position: BinlogPosition::new(self.file, self.offset),
            changes,
            prepared,
            origin: Origin::default(),
            acknowledged: None,
            details: None,
        })
    }
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct DetailsHead {
    server_id: u32,
    thread: u32,
    xid: Option<u64>,
    statements: Vec<StatementHead>,
}

/// A statement's text, which is sent only once, and the offset and index of each of its rows.
#[derive(Debug, Encode, Decode)]
struct StatementHead {
    query: Option<String>,
    rows: Vec<(u64, u32)>,
}

impl DetailsHead {
    pub(crate) fn new(details: &LogDetails) -> Self {
        let statement = |places: &[RowLocation]| StatementHead {
            query: places[0].query.as_deref().map(str::to_owned),
            rows: places.iter().map(|place| (place.offset, place.row)).collect(),
        };
        Self {
            server_id: details.author.server_id,
            thread: details.author.thread,
            xid: details.xid,
            statements: details.statements().map(statement).collect(),
        }
    }

    pub(crate) fn into_details(self) -> LogDetails {
        let places = self.statements.into_iter().flat_map(|statement| {
            let query: Option<Arc<str>> = statement.query.map(Arc::from);
            statement.rows.into_iter().map(move |(offset, row)| RowLocation {
                offset,
                row,
                query: query.clone(),
            })
        });
        LogDetails {
            author: LogAuthor {
                server_id: self.server_id,
                thread: self.thread,
            },
            xid: self.xid,
            places: places.collect(),
        }
    }
}

/// A change: its table and the lengths of its rows.
#[derive(Debug, Encode, Decode)]
pub(crate) enum ChangeHead {
    Insert {
        table: u32,
        after: u32,
    },
    Update {
        table: u32,
        before: u32,
        after: u32,
    },
    Delete {
        table: u32,
        before: u32,
    },
    Partial {
        table: u32,
        before: ImageHead,
        after: Option<ImageHead>,
    },
    /// A delete that triggers a cascade. Each kind of cascading change has its own variant, because a recursive variant would let
    /// hostile input control the decoder's recursion depth.
    CascadeDelete {
        table: u32,
        before: u32,
    },
    CascadeUpdate {
        table: u32,
        before: u32,
        after: u32,
    },
    CascadePartial {
        table: u32,
        before: ImageHead,
        after: Option<ImageHead>,
    },
}

/// A partial row image: the bitmap of the columns present, and the length of the row.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ImageHead {
    pub present: Vec<u8>,
    pub row: u32,
}
