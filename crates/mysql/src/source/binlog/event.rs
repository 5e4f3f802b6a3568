//! Raw binlog events: header, checksum, body by type.
//!
//! `dump_feed` frames the events, and `mysql_common` parses headers and GTIDs. Statements are decoded here, table maps in
//! `table_map`, and rows in `rows_event`. All lengths are checked.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use mysql_common::binlog::BinlogCtx;
use mysql_common::binlog::consts::{BinlogChecksumAlg, BinlogVersion};
use mysql_common::binlog::events::{BinlogEventFooter, BinlogEventHeader, FormatDescriptionEvent, GtidEvent};
use mysql_common::io::ParseBuf;
use peer_replication::diagnostic::redactable::Redactable;
use peer_schema::sql::token::{ParseMode, digest_text};

use crate::source::binlog::byte_cursor::ByteCursor;
use crate::source::binlog::query_session;

/// Maximum size of an event, compressed or not. It is the upper bound of `max_allowed_packet`.
pub(crate) const EVENT_BYTES_MAX: usize = 1 << 30;

/// Type numbers of binlog events (mysql: `libs/mysql/binlog/event/binlog_event.h`).
pub(crate) mod kind {
    pub(crate) const QUERY: u8 = 2;
    pub(crate) const STOP: u8 = 3;
    pub(crate) const ROTATE: u8 = 4;
    pub(crate) const INTVAR: u8 = 5;
    pub(crate) const RAND: u8 = 13;
    pub(crate) const USER_VAR: u8 = 14;
    pub(crate) const FORMAT_DESCRIPTION: u8 = 15;
    pub(crate) const XID: u8 = 16;
    pub(crate) const BEGIN_LOAD_QUERY: u8 = 17;
    pub(crate) const EXECUTE_LOAD_QUERY: u8 = 18;
    pub(crate) const TABLE_MAP: u8 = 19;
    pub(crate) const WRITE_ROWS_V1: u8 = 23;
    pub(crate) const UPDATE_ROWS_V1: u8 = 24;
    pub(crate) const DELETE_ROWS_V1: u8 = 25;
    pub(crate) const INCIDENT: u8 = 26;
    pub(crate) const HEARTBEAT: u8 = 27;
    pub(crate) const IGNORABLE: u8 = 28;
    pub(crate) const ROWS_QUERY: u8 = 29;
    pub(crate) const WRITE_ROWS: u8 = 30;
    pub(crate) const UPDATE_ROWS: u8 = 31;
    pub(crate) const DELETE_ROWS: u8 = 32;
    pub(crate) const GTID: u8 = 33;
    pub(crate) const ANONYMOUS_GTID: u8 = 34;
    pub(crate) const PREVIOUS_GTIDS: u8 = 35;
    pub(crate) const TRANSACTION_CONTEXT: u8 = 36;
    pub(crate) const VIEW_CHANGE: u8 = 37;
    pub(crate) const XA_PREPARE: u8 = 38;
    pub(crate) const PARTIAL_UPDATE_ROWS: u8 = 39;
    pub(crate) const TRANSACTION_PAYLOAD: u8 = 40;
    pub(crate) const HEARTBEAT_V2: u8 = 41;
    pub(crate) const TAGGED_GTID: u8 = 42;
    // Event types that only MariaDB has.
    pub(crate) const ANNOTATE_ROWS: u8 = 160;
    pub(crate) const BINLOG_CHECKPOINT: u8 = 161;
    pub(crate) const MARIADB_GTID: u8 = 162;
    pub(crate) const GTID_LIST: u8 = 163;
    pub(crate) const START_ENCRYPTION: u8 = 164;
    pub(crate) const QUERY_COMPRESSED: u8 = 165;
    pub(crate) const WRITE_ROWS_COMPRESSED: u8 = 166;
    pub(crate) const DELETE_ROWS_COMPRESSED: u8 = 168;
}

/// Header flag: a reader that does not know this event type may skip it.
pub(crate) const FLAG_IGNORABLE: u16 = 0x80;
/// Header flag of a format description: the file is still open. The checksum is computed as if it were closed.
const FLAG_IN_USE: u8 = 0x01;
/// Offset of the flags in the header.
const FLAGS_AT: usize = 17;
const CHECKSUM_BYTES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("damaged binlog event: {0}")]
pub(crate) struct CorruptEvent(pub &'static str);

/// An undecoded event. Clones share its bytes.
///
/// The event type of `mysql_common` needs several allocations, which are expensive when another thread frees them.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    header: BinlogEventHeader,
    /// The header, the body and the checksum.
    bytes: Arc<[u8]>,
    has_checksum: bool,
}

impl Event {
    /// Copies exactly one event. `has_checksum` is the setting of its file; a format description declares its own.
    ///
    /// # Errors
    /// The length differs from that in the header, or the checksum algorithm is unknown.
    pub(crate) fn read(bytes: &[u8], mut has_checksum: bool) -> Result<Self, CorruptEvent> {
        const WRONG: CorruptEvent = CorruptEvent("an event that does not match its declared length");
        let header: BinlogEventHeader = ParseBuf(bytes).parse(()).map_err(|_| WRONG)?;
        if header.event_type_raw() == kind::FORMAT_DESCRIPTION {
            let footer = BinlogEventFooter::read(&bytes[BinlogEventHeader::LEN..]).map_err(|_| WRONG)?;
            let algorithm = footer
                .get_checksum_alg()
                .map_err(|_| CorruptEvent("unknown checksum algorithm"))?;
            has_checksum = algorithm == Some(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32);
        }
        let length_min = BinlogEventHeader::LEN + if has_checksum { CHECKSUM_BYTES } else { 0 };
        if header.event_size() as usize != bytes.len() || bytes.len() < length_min {
            return Err(WRONG);
        }
        Ok(Self {
            header,
            bytes: bytes.into(),
            has_checksum,
        })
    }

    pub(crate) fn header(&self) -> BinlogEventHeader {
        self.header
    }

    /// Returns one of the numbers in [`kind`].
    pub(crate) fn kind(&self) -> u8 {
        self.header.event_type_raw()
    }

    pub(crate) fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// Returns the bytes between the header and the checksum.
    pub(crate) fn data(&self) -> &[u8] {
        &self.bytes[BinlogEventHeader::LEN..self.bytes.len() - if self.has_checksum { CHECKSUM_BYTES } else { 0 }]
    }

    pub(crate) fn verify_checksum(&self) -> Result<(), CorruptEvent> {
        let Some((covered, found)) = self.bytes.split_last_chunk().filter(|_| self.has_checksum) else {
            return Ok(());
        };
        let expected = if self.header.flags_raw() & u16::from(FLAG_IN_USE) == 0 {
            crc32fast::hash(covered)
        } else {
            let mut closed = covered.to_vec();
            closed[FLAGS_AT] &= !FLAG_IN_USE;
            crc32fast::hash(&closed)
        };
        (u32::from_le_bytes(*found) == expected)
            .then_some(())
            .ok_or(CorruptEvent("checksum does not match"))
    }

    /// Parses a GTID event of MySQL, whether plain, tagged or anonymous. Returns `None` if it is damaged.
    pub(crate) fn gtid(&self) -> Option<GtidEvent> {
        // The parser requires a format description, but does not read it.
        static FORMAT: LazyLock<FormatDescriptionEvent<'static>> =
            LazyLock::new(|| FormatDescriptionEvent::new(BinlogVersion::Version4));
        let mut body = ParseBuf(self.data());
        let context = BinlogCtx::new(BinlogEventHeader::LEN + body.len(), &FORMAT, self.kind());
        body.parse(context).ok().filter(|_| body.is_empty())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Query<'a> {
    /// Default schema of the session.
    pub schema: Cow<'a, str>,
    /// Status variables: `query_session` reads them.
    pub status: &'a [u8],
    /// The statement failed after doing part of its work. MySQL 5.7 logs such statements.
    pub has_failed: bool,
    /// The text in the session's character set.
    pub text: &'a [u8],
}

impl<'a> Query<'a> {
    pub(crate) fn read(body: &'a [u8]) -> Result<Self, CorruptEvent> {
        Self::read_with_offset(body, 0)
    }

    /// Reads the body of an EXECUTE_LOAD_QUERY event: LOAD DATA in statement format.
    pub(crate) fn read_load(body: &'a [u8]) -> Result<Self, CorruptEvent> {
        // Skip the file ID, the position of the file name in the text, and the duplicate handling mode.
        Self::read_with_offset(body, 13)
    }

    /// Reads a statement whose fixed header is followed by the given number of extra bytes.
    fn read_with_offset(body: &'a [u8], more: usize) -> Result<Self, CorruptEvent> {
        const WRONG: CorruptEvent = CorruptEvent("query event");
        let mut cursor = ByteCursor::new(body);
        cursor.skip(8).ok_or(WRONG)?;
        let schema_bytes = cursor.uint(1).ok_or(WRONG)?;
        let error_code = cursor.uint(2).ok_or(WRONG)?;
        let status_bytes = cursor.uint(2).ok_or(WRONG)?;
        cursor.skip(more).ok_or(WRONG)?;
        let status = cursor.take(status_bytes).ok_or(WRONG)?;
        let schema = cursor.take(schema_bytes).ok_or(WRONG)?;
        cursor.skip(1).ok_or(WRONG)?;
        Ok(Self {
            schema: String::from_utf8_lossy(schema),
            status,
            has_failed: error_code != 0,
            text: cursor.rest(),
        })
    }

    /// The text for an error; see [`digest`].
    pub(crate) fn digest(&self) -> Redactable {
        digest(self.text, query_session::read(self.status, &self.schema, 0).parse_mode())
    }
}

/// Returns a statement as an error shows it: at most 200 characters, and without values, which may belong to tables or columns
/// that must not leave the site (P13).
pub(crate) fn digest(statement: &[u8], mode: ParseMode) -> Redactable {
    Redactable::sensitive(digest_text(statement, mode).chars().take(200).collect::<String>())
}

/// The statements that begin or end a transaction, in the form in which the server logs them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Begin,
    Commit,
    Rollback,
    RollbackTo,
    Savepoint,
    Xa,
    Other,
}

impl Verb {
    pub(crate) fn of(statement: &[u8]) -> Self {
        let starts = |word: &str| {
            statement
                .get(..word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
        };
        match statement.len() {
            5 if starts("BEGIN") => Self::Begin,
            6 if starts("COMMIT") => Self::Commit,
            8 if starts("ROLLBACK") => Self::Rollback,
            _ if starts("ROLLBACK TO ") => Self::RollbackTo,
            _ if starts("SAVEPOINT ") => Self::Savepoint,
            _ if starts("XA ") => Self::Xa,
            _ => Self::Other,
        }
    }
}

/// Whether a statement is the `CREATE TABLE` that MySQL 8.0.21 and later log before the rows of `CREATE TABLE … SELECT`.
pub(crate) fn is_followed_by_rows(statement: &[u8]) -> bool {
    statement.starts_with(b"CREATE TABLE ") && statement.ends_with(b" START TRANSACTION")
}

/// Position and file name of a Rotate event.
pub(crate) fn rotation(body: &[u8]) -> Result<(u64, String), CorruptEvent> {
    let mut cursor = ByteCursor::new(body);
    let offset = cursor.uint(8).ok_or(CorruptEvent("rotate event"))?;
    Ok((offset as u64, String::from_utf8_lossy(cursor.rest()).into_owned()))
}

/// The fields that precede a compressed transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PayloadFields {
    pub bytes: usize,
    /// Size of the payload that follows the fields, in bytes.
    pub payload: u64,
    /// Uncompressed size of the payload's events, in bytes.
    pub inflated: u64,
    /// As in `binlog_transaction_compression`: 0 is zstd, 255 none.
    pub algorithm: u64,
}

/// Reads the fields at the start of `bytes`; `None` if more bytes are needed.
pub(crate) fn payload_fields(bytes: &[u8]) -> Result<Option<PayloadFields>, CorruptEvent> {
    const END: usize = 0;
    const PAYLOAD_SIZE: usize = 1;
    const ALGORITHM: usize = 2;
    const INFLATED_SIZE: usize = 3;
    let mut cursor = ByteCursor::new(bytes);
    let mut payload = None;
    let mut inflated = None;
    let mut algorithm = None;
    loop {
        let Some(field) = cursor.packed() else { return Ok(None) };
        if field == END {
            break;
        }
        let value = cursor.packed().and_then(|length| cursor.take(length));
        let Some(value) = value else { return Ok(None) };
        let number = ByteCursor::new(value).packed().map(|number| number as u64);
        match field {
            PAYLOAD_SIZE => payload = number,
            ALGORITHM => algorithm = number,
            INFLATED_SIZE => inflated = number,
            _ => {}
        }
    }
    let fields = payload.zip(inflated).zip(algorithm);
    let ((payload, inflated), algorithm) = fields.ok_or(CorruptEvent("transaction payload event"))?;
    Ok(Some(PayloadFields {
        bytes: bytes.len() - cursor.rest().len(),
        payload,
        inflated,
        algorithm,
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Builds a format description of MySQL 8.4 that declares CRC32 checksums.
    fn format_description() -> Vec<u8> {
        let mut bytes = vec![0; 100];
        (bytes[4], bytes[9], bytes[99]) = (kind::FORMAT_DESCRIPTION, 104, 1);
        bytes[21..26].copy_from_slice(b"8.4.0");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    #[test]
    fn checksum_covers_every_bit_except_the_in_use_flag() {
        let intact = format_description();
        assert!(Event::read(&intact, false).unwrap().has_checksum());
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let is_verified =
                Event::read(&bytes, true).is_ok_and(|event| event.has_checksum() && event.verify_checksum().is_ok());
            assert_eq!(is_verified, bit == FLAGS_AT * 8, "bit {bit}");
        }
    }

    #[test]
    fn parses_query_schema_and_text() {
        let body = [&[0; 8][..], &[2, 0, 0, 3, 0], &[9, 9, 9], b"db\0", b"BEGIN"].concat();
        assert_eq!(
            Query::read(&body),
            Ok(Query {
                schema: "db".into(),
                status: &[9, 9, 9],
                has_failed: false,
                text: b"BEGIN"
            })
        );
        assert!(Query::read(&body[..14]).is_err());
    }

    #[test]
    fn reads_payload_sizes_before_decompression() {
        // Fields: size 1 byte = 5, algorithm zstd, uncompressed size 0x0123, end, then the payload.
        let body = [1, 1, 5, 2, 1, 0, 3, 3, 0xfc, 0x23, 0x01, 0, 1, 2, 3, 4, 5];
        let fields = PayloadFields {
            bytes: 12,
            payload: 5,
            inflated: 0x123,
            algorithm: 0,
        };
        assert_eq!(payload_fields(&body), Ok(Some(fields)));
        assert_eq!(payload_fields(&body[..7]), Ok(None));
        assert!(payload_fields(&[1, 1, 5, 0]).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(body in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = Event::read(&body, true);
            let _ = Query::read(&body);
            let _ = Query::read_load(&body);
            let _ = rotation(&body);
            let _ = payload_fields(&body);
        }
    }
}
