//! The events that only MariaDB writes (mariadb: `sql/log_event.h`): its GTID event, and compressed statements and rows.

use std::io::Read;

use flate2::read::ZlibDecoder;
use peer_replication::stream::{SourceId, TransactionId, TransactionSet};

use crate::source::binlog::byte_cursor::ByteCursor;
use crate::source::binlog::event::{CorruptEvent, EVENT_BYTES_MAX, Query, kind};
use crate::source::binlog::xid::Xid;

const STANDALONE: usize = 0x01;
const HAS_COMMIT_ID: usize = 0x02;
const PREPARED_XA: usize = 0x40;
const COMPLETED_XA: usize = 0x80;
/// Extra flags. With `binlog_alter_two_phase` an ALTER TABLE is logged when it starts, and again when it commits or rolls back.
const START_ALTER: usize = 0x02;
const ROLLBACK_ALTER: usize = 0x08;

/// A MariaDB GTID event, which describes its transaction and replaces `BEGIN` and `XA START`.
#[derive(Debug)]
pub(super) struct GtidEvent {
    pub gtid: TransactionId,
    /// The transaction is a single statement, with no event that ends it.
    pub is_standalone: bool,
    /// The XID, if the event starts an XA transaction.
    pub xid: Option<Xid>,
    /// Whether the transaction's statement must be ignored, because it only starts or rolls back a two-phase `ALTER TABLE`.
    pub is_void: bool,
}

impl GtidEvent {
    pub(super) fn read(body: &[u8], server_id: u32) -> Option<Self> {
        let mut cursor = ByteCursor::new(body);
        let number = cursor.uint(8)? as u64;
        let domain = u32::try_from(cursor.uint(4)?).ok()?;
        let flags = cursor.uint(1)?;
        if flags & HAS_COMMIT_ID != 0 {
            cursor.skip(8)?;
        }
        let mut xid = None;
        if flags & (PREPARED_XA | COMPLETED_XA) != 0 {
            let format = cursor.uint(4)?;
            let global_bytes = cursor.uint(1)?;
            let branch_bytes = cursor.uint(1)?;
            let data = cursor.take(global_bytes + branch_bytes)?;
            xid = Some(Xid::from_recover(
                i64::try_from(format).ok()?,
                i64::try_from(global_bytes).ok()?,
                data,
            )?);
        }
        Some(Self {
            gtid: TransactionId::new(SourceId::Domain { domain, server_id }, number)
                .validated()
                .ok()?,
            is_standalone: flags & (STANDALONE | COMPLETED_XA) != 0,
            xid: xid.filter(|_| flags & PREPARED_XA != 0),
            is_void: cursor
                .uint(1)
                .is_some_and(|extra| extra & (START_ALTER | ROLLBACK_ALTER) != 0),
        })
    }
}

/// Reads a `Gtid_list` event, which lists the most recent earlier transaction for each combination of server and domain.
pub(super) fn parse_gtid_list(body: &[u8]) -> Option<TransactionSet> {
    const COUNT_MASK: usize = (1 << 28) - 1;
    let mut cursor = ByteCursor::new(body);
    let mut set = TransactionSet::default();
    for _ in 0..cursor.uint(4)? & COUNT_MASK {
        let domain = u32::try_from(cursor.uint(4)?).ok()?;
        let server_id = u32::try_from(cursor.uint(4)?).ok()?;
        let last = TransactionId::new(SourceId::Domain { domain, server_id }, cursor.uint(8)? as u64)
            .validated()
            .ok()?;
        set.add_interval(&last.source, 1, last.number);
    }
    Some(set)
}

/// Decompresses an event, and returns the type and body that it would have without `log_bin_compress`.
pub(super) fn inflated(event_kind: u8, body: &[u8]) -> Result<(u8, Vec<u8>), CorruptEvent> {
    const WRONG: CorruptEvent = CorruptEvent("compressed event");
    let (plain_kind, compressed) = match event_kind {
        kind::QUERY_COMPRESSED => (kind::QUERY, Query::read(body)?.text),
        _ => {
            let plain_kind = event_kind - kind::WRITE_ROWS_COMPRESSED + kind::WRITE_ROWS_V1;
            let mut cursor = ByteCursor::new(body);
            let columns = cursor.skip(8).and_then(|()| cursor.packed()).ok_or(WRONG)?;
            let bitmaps = if plain_kind == kind::UPDATE_ROWS_V1 { 2 } else { 1 };
            cursor.skip(bitmaps * columns.div_ceil(8)).ok_or(WRONG)?;
            (plain_kind, cursor.rest())
        }
    };
    // The low bits of the first byte give the size of a big-endian length field, which is followed by a zlib stream.
    let (first, rest) = compressed.split_first().ok_or(WRONG)?;
    let (length, stream) = rest.split_at_checked(usize::from(first & 0x07)).ok_or(WRONG)?;
    let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    let mut plain = body[..body.len() - compressed.len()].to_vec();
    match ZlibDecoder::new(stream)
        .take(length.min(EVENT_BYTES_MAX) as u64)
        .read_to_end(&mut plain)
    {
        Ok(read) if read == length => Ok((plain_kind, plain)),
        _ => Err(WRONG),
    }
}
