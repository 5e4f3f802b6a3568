//! Splits the bytes of a binlog dump into events.
//!
//! `dump_connection` feeds it the bytes from the socket and passes the events to `dumps`. It does no IO and holds one event at a
//! time. A compressed transaction is a single event of any size, so it is decompressed as it arrives instead of being buffered
//! (`payload`).

use bytes::{Buf, BytesMut};
use mysql_common::binlog::events::BinlogEventHeader;

use crate::protocol::packet_socket::ErrorPacket;
use crate::source::binlog::event::{CorruptEvent, EVENT_BYTES_MAX, Event, kind};
use crate::source::binlog::payload::Payload;

/// Maximum size of a packet that is not an event, such as an error message.
const OTHER_BYTES_MAX: usize = 64 << 10;
/// Length and sequence number before each packet.
const PACKET_HEAD: usize = 4;
/// A packet of this length continues in the next packet.
const PACKET_FULL: usize = 0xff_ffff;
const EVENT: u8 = 0;
const ERROR: u8 = 0xff;
/// First byte of the EOF packet that ends a dump. That packet is shorter than 8 bytes.
const END: u8 = 0xfe;
/// Offset of an event's type in its packet.
const TYPE_AT: usize = 1 + 4;
/// Buffer capacity that is retained between events. A rows event is at most 8 KiB unless a single row is larger.
const CONTENT_KEPT_BYTES: usize = 64 * 1024;
/// Bytes of a packet that hold an event's header.
const HEAD_BYTES: usize = 1 + BinlogEventHeader::LEN;

/// What the server sent instead of an event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FeedError {
    #[error("error {}", .0.code)]
    Server(ErrorPacket),
    #[error(transparent)]
    Damaged(#[from] CorruptEvent),
}

#[derive(Debug)]
pub(crate) enum FeedItem {
    Event(Event),
    /// An event inside a compressed transaction that ends at this file offset. The last event is delivered only after the
    /// transaction's checksum is verified.
    Inner(Event, u64),
    End,
}

pub(crate) struct DumpFeed {
    raw: BytesMut,
    /// Payload of the packets taken from `raw`, without their headers: one event, or part of one.
    content: BytesMut,
    /// Bytes of the current packet that are still in `raw` or not yet received.
    packet_left: usize,
    /// Bytes of the current packet that were moved to `content`.
    packet_bytes: usize,
    /// Whether `content` ends exactly at the end of an event's last packet.
    is_whole: bool,
    has_checksum: bool,
    payload: Option<Payload>,
}

impl DumpFeed {
    pub(crate) fn new() -> Self {
        Self {
            raw: BytesMut::new(),
            content: BytesMut::new(),
            packet_left: 0,
            packet_bytes: 0,
            is_whole: false,
            has_checksum: false,
            payload: None,
        }
    }

    /// Returns the buffer that receives bytes from the socket.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.raw
    }

    /// Whether no part of the next event has been consumed.
    pub(crate) fn is_between_events(&self) -> bool {
        self.content.is_empty() && self.packet_left == 0 && self.payload.is_none() && !self.is_whole
    }

    /// The next event. `None` if more bytes are needed.
    pub(crate) fn step(&mut self) -> Result<Option<FeedItem>, FeedError> {
        self.step_copying(None)
    }

    /// Like `step`, but appends the consumed bytes to `copy`. No bytes after the returned event are consumed.
    pub(crate) fn step_copying(&mut self, mut copy: Option<&mut Vec<u8>>) -> Result<Option<FeedItem>, FeedError> {
        loop {
            self.unpack(copy.as_deref_mut());
            if self.payload.is_some() {
                return self.payload_step();
            }
            let is_payload = self.content.len() >= HEAD_BYTES
                && self.content[0] == EVENT
                && self.content[TYPE_AT] == kind::TRANSACTION_PAYLOAD;
            if is_payload {
                let head = self.content.split_to(HEAD_BYTES);
                self.payload = Some(Payload::begin(&head[1..], self.has_checksum)?);
            } else if self.is_whole {
                let mut packet = std::mem::take(&mut self.content);
                self.is_whole = false;
                let delivered = self.packet(&packet).map(Some);
                // Reuse the buffer for the next event, unless this event was large.
                if packet.capacity() <= CONTENT_KEPT_BYTES {
                    packet.clear();
                    self.content = packet;
                }
                return delivered;
            } else if self.is_too_long() {
                return Err(CorruptEvent("an event that is longer than its declared length, or than 1 GiB").into());
            } else {
                return Ok(None);
            }
        }
    }

    /// Returns whether the packet exceeds its size limit. The limit stops a malicious server from exhausting memory with an
    /// endless packet.
    fn is_too_long(&self) -> bool {
        let said = match self.content.get(..HEAD_BYTES) {
            Some(head) if head[0] == EVENT => u32::from_le_bytes([head[10], head[11], head[12], head[13]]) as usize,
            Some(_) => OTHER_BYTES_MAX,
            None => return false,
        };
        self.payload.is_none() && self.content.len() > 1 + said.min(EVENT_BYTES_MAX)
    }

    fn payload_step(&mut self) -> Result<Option<FeedItem>, FeedError> {
        let Some(payload) = &mut self.payload else {
            return Ok(None);
        };
        let event = payload.step(&mut self.content)?;
        let end = payload.end();
        if payload.is_finished() {
            if !self.is_whole || !self.content.is_empty() {
                return Err(CorruptEvent("extra bytes after a compressed transaction").into());
            }
            self.payload = None;
            self.is_whole = false;
        } else if event.is_none() && self.is_whole {
            return Err(CorruptEvent("a truncated compressed transaction").into());
        }
        Ok(event.map(|event| FeedItem::Inner(event, end)))
    }

    /// Moves packet payloads to `content`, up to the end of an event.
    fn unpack(&mut self, mut copy: Option<&mut Vec<u8>>) {
        while !self.is_whole {
            if self.packet_left == 0 {
                let Some((head, _)) = self.raw.split_first_chunk::<PACKET_HEAD>() else {
                    return;
                };
                let length = u32::from_le_bytes([head[0], head[1], head[2], 0]) as usize;
                self.consume(PACKET_HEAD, copy.as_deref_mut());
                // An empty packet ends an event whose last packet was full.
                (self.packet_left, self.is_whole) = (length, length == 0);
                continue;
            }
            let taken = self.packet_left.min(self.raw.len());
            if taken == 0 {
                return;
            }
            self.reserve();
            // Copy instead of using `split_to`, which would create a reference-counted handle for each packet.
            self.content.extend_from_slice(&self.raw[..taken]);
            self.consume(taken, copy.as_deref_mut());
            self.packet_left -= taken;
            self.packet_bytes += taken;
            if self.packet_left == 0 {
                self.is_whole = self.packet_bytes != PACKET_FULL;
                self.packet_bytes = 0;
            }
        }
    }

    fn consume(&mut self, bytes: usize, copy: Option<&mut Vec<u8>>) {
        if let Some(copy) = copy {
            copy.extend_from_slice(&self.raw[..bytes]);
        }
        self.raw.advance(bytes);
    }

    /// Reserves space for the whole event once its header has arrived. Letting the buffer grow by doubling could temporarily need
    /// three times the event's size.
    fn reserve(&mut self) {
        let Some(head) = self.content.get(..HEAD_BYTES) else { return };
        let is_plain = head[0] == EVENT && head[TYPE_AT] != kind::TRANSACTION_PAYLOAD;
        let size = u32::from_le_bytes([head[10], head[11], head[12], head[13]]) as usize;
        let room = (1 + size.min(EVENT_BYTES_MAX)).saturating_sub(self.content.len());
        if is_plain && self.payload.is_none() && self.content.capacity() - self.content.len() < room {
            self.content.reserve(room);
        }
    }

    fn packet(&mut self, packet: &[u8]) -> Result<FeedItem, FeedError> {
        match packet.first() {
            Some(&EVENT) => {
                let event = Event::read(&packet[1..], self.has_checksum)?;
                self.has_checksum = event.has_checksum();
                Ok(FeedItem::Event(event))
            }
            Some(&ERROR) => Err(FeedError::Server(
                ErrorPacket::parse(packet).ok_or(CorruptEvent("an error packet without an error number"))?,
            )),
            Some(&END) if packet.len() < 8 => Ok(FeedItem::End),
            _ => Err(CorruptEvent("a packet that is not part of a binlog dump").into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_over_declared_length_is_rejected() {
        let mut feed = DumpFeed::new();
        let mut event = vec![EVENT; HEAD_BYTES];
        event[TYPE_AT] = 2;
        event[10..14].copy_from_slice(&100_u32.to_le_bytes());
        let full = [&[0xff, 0xff, 0xff, 0][..], &event, &[7; 200]].concat();
        feed.buffer().extend_from_slice(&full);
        assert!(matches!(feed.step(), Err(FeedError::Damaged(_))));
    }

    /// Builds an event as it is stored in the binlog.
    fn event(event_kind: u8, body: &[u8]) -> Vec<u8> {
        let size = u32::try_from(19 + body.len()).unwrap();
        let mut bytes = vec![0, 0, 0, 0, event_kind, 1, 0, 0, 0];
        bytes.extend_from_slice(&size.to_le_bytes());
        bytes.extend_from_slice(&700u32.to_le_bytes());
        bytes.extend_from_slice(&[0; 2]);
        bytes.extend_from_slice(body);
        bytes
    }

    /// Wraps an event in protocol packets.
    fn packets(event: &[u8]) -> Vec<u8> {
        let content = [&[EVENT], event].concat();
        let mut bytes = Vec::new();
        let mut parts = content.chunks(PACKET_FULL).collect::<Vec<_>>();
        if content.len() % PACKET_FULL == 0 {
            parts.push(&[]);
        }
        for (at, part) in parts.into_iter().enumerate() {
            bytes.extend_from_slice(&u32::try_from(part.len()).unwrap().to_le_bytes()[..3]);
            bytes.push(u8::try_from(at % 256).unwrap());
            bytes.extend_from_slice(part);
        }
        bytes
    }

    /// A compressed transaction, with the checksum that the server appends.
    fn compressed(inner: &[Vec<u8>], checksum: Option<u32>) -> Vec<u8> {
        let plain = inner.concat();
        let packed = zstd::encode_all(&plain[..], 3).unwrap();
        let number = |value: usize| [&[0xfe][..], &value.to_le_bytes()].concat();
        let fields = [
            &[2, 1, 0, 1, 9][..],
            &number(packed.len()),
            &[3, 9],
            &number(plain.len()),
            &[0],
        ]
        .concat();
        let footer = if checksum.is_some() { &[0; 4][..] } else { &[] };
        let mut bytes = event(kind::TRANSACTION_PAYLOAD, &[&fields, &packed[..], footer].concat());
        if let Some(damage) = checksum {
            let at = bytes.len() - 4;
            let right = crc32fast::hash(&bytes[..at]) ^ damage;
            bytes[at..].copy_from_slice(&right.to_le_bytes());
        }
        bytes
    }

    /// Feeds `bytes` in pieces of length `piece`, and returns the type and end offset of each delivered event.
    fn delivered(feed: &mut DumpFeed, bytes: &[u8], piece: usize) -> Result<Vec<(u8, u64)>, FeedError> {
        let mut found = Vec::new();
        for piece in bytes.chunks(piece) {
            feed.buffer().extend_from_slice(piece);
            while let Some(delivered) = feed.step()? {
                found.push(match delivered {
                    FeedItem::Event(event) => (event.kind(), 0),
                    FeedItem::Inner(event, end) => (event.kind(), end),
                    FeedItem::End => (0, 0),
                });
            }
        }
        Ok(found)
    }

    fn rows(bytes: usize) -> Vec<u8> {
        event(kind::WRITE_ROWS, &vec![7; bytes])
    }

    #[test]
    fn decoding_is_independent_of_read_boundaries() {
        let inner = [rows(100), rows(300_000), event(kind::XID, &[0; 8])];
        let stream = [
            packets(&event(kind::HEARTBEAT, b"binlog.000007")),
            packets(&compressed(&inner, None)),
            packets(&event(kind::XID, &[1; 8])),
            vec![1, 0, 0, 9, END],
        ]
        .concat();
        let expected = [
            (kind::HEARTBEAT, 0),
            (kind::WRITE_ROWS, 700),
            (kind::WRITE_ROWS, 700),
            (kind::XID, 700),
            (kind::XID, 0),
            (0, 0),
        ];
        for piece in [1, 7, 4096, stream.len()] {
            assert_eq!(delivered(&mut DumpFeed::new(), &stream, piece).unwrap(), expected, "{piece}");
        }
    }

    #[test]
    fn event_may_span_packets() {
        // Including the leading status byte, the first event fills exactly one packet, and the second exactly two.
        for bytes in [PACKET_FULL - 20, 2 * PACKET_FULL - 20, PACKET_FULL] {
            let stream = [packets(&rows(bytes)), packets(&event(kind::XID, &[0; 8]))].concat();
            let found = delivered(&mut DumpFeed::new(), &stream, 1 << 20).unwrap();
            assert_eq!(found, [(kind::WRITE_ROWS, 0), (kind::XID, 0)], "{bytes}");
        }
    }

    #[test]
    fn large_event_buffer_is_sized_and_released() {
        let stream = packets(&rows(5_000_000));
        let mut feed = DumpFeed::new();
        for piece in stream[..stream.len() - 1].chunks(60_000) {
            feed.buffer().extend_from_slice(piece);
            assert!(feed.step().unwrap().is_none());
            assert!(feed.content.capacity() < 5_100_000, "{} bytes", feed.content.capacity());
        }
        feed.buffer().extend_from_slice(&stream[stream.len() - 1..]);
        assert!(matches!(feed.step(), Ok(Some(FeedItem::Event(_)))));
        assert!(feed.content.capacity() <= CONTENT_KEPT_BYTES);
    }

    #[test]
    fn compressed_transaction_is_streamed() {
        let inner: Vec<_> = (0..2_000).map(|_| rows(60_000)).chain([event(kind::XID, &[0; 8])]).collect();
        let stream = packets(&compressed(&inner, None));
        let mut feed = DumpFeed::new();
        feed.buffer().extend_from_slice(&stream);
        let mut count = 0;
        while let Some(FeedItem::Inner(..)) = feed.step().unwrap() {
            count += 1;
            let payload = feed.payload.as_ref().map_or(0, Payload::waiting_bytes);
            assert!(payload < 300_000, "{payload} bytes wait after {count} events");
        }
        assert_eq!(count, 2_001);
    }

    #[test]
    fn oversized_event_in_a_compressed_transaction_is_refused_at_its_header() {
        let mut inner = rows(100);
        inner[9..13].copy_from_slice(&u32::MAX.to_le_bytes());
        let mut bytes = compressed(&[inner], None);
        // The declared size of the decompressed transaction.
        bytes[36..44].copy_from_slice(&u64::from(u32::MAX).to_le_bytes());
        let refusal = CorruptEvent("an event of more than 1 GiB in a compressed transaction");
        assert_eq!(delivered(&mut DumpFeed::new(), &packets(&bytes), 4096), Err(refusal.into()));
    }

    #[test]
    fn compressed_commit_waits_for_checksum() {
        let inner = [rows(100), event(kind::XID, &[0; 8])];
        let of = |damage| {
            let mut feed = DumpFeed::new();
            feed.has_checksum = true;
            let stream = packets(&compressed(&inner, Some(damage)));
            let before = delivered(&mut feed, &stream[..stream.len() - 1], 10).unwrap();
            (before, delivered(&mut feed, &stream[stream.len() - 1..], 1))
        };
        let before = vec![(kind::WRITE_ROWS, 700)];
        assert_eq!(of(0), (before.clone(), Ok(vec![(kind::XID, 700)])));
        assert_eq!(of(1), (before, Err(CorruptEvent("checksum does not match").into())));
    }

    #[test]
    fn corruption_never_yields_wrong_event() {
        let inner = [rows(100), event(kind::XID, &[0; 8])];
        let whole = compressed(&inner, None);
        let mut cut = whole[..whole.len() - 3].to_vec();
        let size = u32::try_from(cut.len()).unwrap();
        cut[9..13].copy_from_slice(&size.to_le_bytes());
        let mut longer = event(kind::XID, &[0; 8]);
        longer.push(0);
        for damaged in [cut, longer, vec![1, 2, 3], Vec::new()] {
            let found = delivered(&mut DumpFeed::new(), &packets(&damaged), 1 << 20);
            assert!(matches!(found, Err(FeedError::Damaged(_))), "{found:?}");
        }
    }

    #[test]
    fn parses_server_error_code_and_text() {
        let body = [&[ERROR, 0xd4, 4][..], b"#HY000purged"].concat();
        let packet = [&[u8::try_from(body.len()).unwrap(), 0, 0, 1], &body[..]].concat();
        let error = delivered(&mut DumpFeed::new(), &packet, 3).unwrap_err();
        let code = 1236;
        let message = "purged".to_owned();
        assert_eq!(error, FeedError::Server(ErrorPacket { code, message }));
    }
}
