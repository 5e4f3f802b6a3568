//! The head of a transaction in a batch: everything of a `TxnPart` but its rows and its origin.
//!
//! Used by `batch`, which keeps the rows apart. The fields are numbered by their place on the wire: they never change.

use std::sync::Arc;

use bincode::{Decode, Encode};

use crate::core::row::change::Change;
use crate::core::stream::gtid_set::{Gtid, GtidError, SourceId};
use crate::core::stream::item::TxnPart;
use crate::core::stream::log_details::{LogAuthor, LogDetails, RowPlace};
use crate::core::stream::origin::Origin;
use crate::core::stream::position::BinlogPosition;
use crate::wire::batch::ChangeHead;

#[derive(Debug, Encode, Decode)]
pub(super) struct GtidHead {
    uuid: [u8; 16],
    tag: String,
    number: u64,
}

impl GtidHead {
    pub(crate) fn of(gtid: &Gtid) -> Self {
        Self {
            uuid: gtid.source.uuid,
            tag: gtid.source.tag.clone(),
            number: gtid.number,
        }
    }

    /// An invalid GTID would be stored with the progress, which nobody could read again.
    pub(crate) fn into_gtid(self) -> Result<Gtid, GtidError> {
        let source = SourceId {
            uuid: self.uuid,
            tag: self.tag,
        };
        Gtid {
            source,
            number: self.number,
        }
        .validated()
    }
}

/// A transaction or a part of one.
#[derive(Debug, Encode, Decode)]
pub(super) struct TxnHead {
    gtid: GtidHead,
    is_first: bool,
    is_last: bool,
    last_committed: i64,
    sequence_number: i64,
    commit_us: u64,
    file: String,
    offset: u64,
    pub changes: Vec<ChangeHead>,
}

impl TxnHead {
    pub(crate) fn of(part: &TxnPart, changes: Vec<ChangeHead>) -> Self {
        Self {
            gtid: GtidHead::of(&part.gtid),
            is_first: part.is_first,
            is_last: part.is_last,
            last_committed: part.last_committed,
            sequence_number: part.sequence_number,
            commit_us: part.commit_us,
            file: part.position.file.clone(),
            offset: part.position.offset,
            changes,
        }
    }

    /// The part, with the changes that were read apart.
    pub(crate) fn into_part(self, changes: Vec<Change>, prepared: Option<Gtid>) -> Result<TxnPart, GtidError> {
        Ok(TxnPart {
            gtid: self.gtid.into_gtid()?,
            is_first: self.is_first,
            is_last: self.is_last,
            last_committed: self.last_committed,
            sequence_number: self.sequence_number,
            commit_us: self.commit_us,
            position: BinlogPosition {
                file: self.file,
                offset: self.offset,
            },
            changes,
            prepared,
            origin: Origin::default(),
            acknowledged: None,
            details: None,
        })
    }
}

#[derive(Debug, Encode, Decode)]
pub(super) struct DetailsHead {
    server_id: u32,
    thread: u32,
    xid: Option<u64>,
    statements: Vec<StatementHead>,
}

/// A statement's text, which travels once, with offset and index of each of its rows.
#[derive(Debug, Encode, Decode)]
struct StatementHead {
    query: Option<String>,
    rows: Vec<(u64, u32)>,
}

impl DetailsHead {
    pub(crate) fn of(details: &LogDetails) -> Self {
        let statement = |places: &[RowPlace]| StatementHead {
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
            statement.rows.into_iter().map(move |(offset, row)| RowPlace {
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
