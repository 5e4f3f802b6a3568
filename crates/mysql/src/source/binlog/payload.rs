//! Decompresses a compressed transaction as its bytes arrive.
//!
//! Part of `dump_feed`. It holds one decompressed event and the zstd window (2 MiB at the server's default level), never the
//! whole transaction. The last event is held back until the checksum is verified, because the transaction may still turn out to
//! be corrupt.

use bytes::{Buf, BytesMut};
use mysql_common::binlog::events::BinlogEventHeader;
use zstd::stream::raw::{Decoder, InBuffer, Operation, OutBuffer};

use crate::source::binlog::event::{CorruptEvent, EVENT_BYTES_MAX, Event, PayloadFields, payload_fields};

/// Bytes inflated at once.
const STEP_BYTES: usize = 64 << 10;
/// Maximum bytes before the payload: three numbers with their types and lengths.
const FIELDS_BYTES_MAX: usize = 64;
/// The two algorithm codes of `binlog_transaction_compression`.
const ZSTD: u64 = 0;
const PLAIN: u64 = 255;

pub(crate) struct Payload {
    end: u64,
    checksum: Option<crc32fast::Hasher>,
    /// Number of event bytes not yet consumed, excluding the checksum.
    event_left: u64,
    inflater: Option<Inflater>,
    last: Option<Event>,
    is_over: bool,
}

impl Payload {
    /// Starts decoding after the event's header.
    pub(crate) fn begin(header: &[u8], has_checksum: bool) -> Result<Self, CorruptEvent> {
        const WRONG: CorruptEvent = CorruptEvent("the header of a compressed transaction");
        let number = |at: usize| -> Result<u32, CorruptEvent> {
            let bytes = header.get(at..at + 4).ok_or(WRONG)?;
            Ok(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
        };
        let size = u64::from(number(9)?);
        let end = u64::from(number(13)?);
        let other = BinlogEventHeader::LEN as u64 + if has_checksum { 4 } else { 0 };
        let checksum = has_checksum.then(|| {
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(header);
            hasher
        });
        Ok(Self {
            end,
            checksum,
            event_left: size.checked_sub(other).ok_or(WRONG)?,
            inflater: None,
            last: None,
            is_over: false,
        })
    }

    /// Returns the offset in the binlog file at which the transaction ends.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Decompressed bytes that have not been delivered.
    #[cfg(test)]
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.inflater.as_ref().map_or(0, |inflater| inflater.plain.len())
    }

    /// Whether all events of the transaction have been returned.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_over
    }

    /// Returns the next event of the transaction; `None` if more bytes are needed or no events are left.
    pub(crate) fn step(&mut self, content: &mut BytesMut) -> Result<Option<Event>, CorruptEvent> {
        if self.inflater.is_none() && !self.open(content)? {
            return Ok(None);
        }
        if self.last.is_none() {
            let Some(event) = self.inflate(content)? else {
                return Ok(None);
            };
            let Some(inflater) = &self.inflater else { return Ok(None) };
            if inflater.left > 0 {
                return Ok(Some(event));
            }
            self.last = Some(event);
        }
        self.close(content)
    }

    /// Reads the payload's header fields. Returns false if more bytes are needed.
    fn open(&mut self, content: &mut BytesMut) -> Result<bool, CorruptEvent> {
        let Some(fields) = payload_fields(content)? else {
            return if content.len() < FIELDS_BYTES_MAX {
                Ok(false)
            } else {
                Err(CorruptEvent("transaction payload event"))
            };
        };
        let taken = content.split_to(fields.bytes);
        self.consume(&taken)?;
        if fields.payload != self.event_left || fields.inflated == 0 {
            return Err(CorruptEvent(
                "a compressed transaction that does not match its declared length",
            ));
        }
        self.inflater = Some(Inflater::new(&fields)?);
        Ok(true)
    }

    fn consume(&mut self, bytes: &[u8]) -> Result<(), CorruptEvent> {
        const WRONG: CorruptEvent = CorruptEvent("a compressed transaction that is longer than its declared length");
        self.event_left = self.event_left.checked_sub(bytes.len() as u64).ok_or(WRONG)?;
        if let Some(hasher) = &mut self.checksum {
            hasher.update(bytes);
        }
        Ok(())
    }

    fn inflate(&mut self, content: &mut BytesMut) -> Result<Option<Event>, CorruptEvent> {
        loop {
            let Some(inflater) = &mut self.inflater else { return Ok(None) };
            if let Some(event) = inflater.event()? {
                return Ok(Some(event));
            }
            let offered = usize::try_from(self.event_left).unwrap_or(usize::MAX).min(content.len());
            let (taken, made) = inflater.run(&content[..offered])?;
            let taken = content.split_to(taken);
            self.consume(&taken)?;
            if taken.is_empty() && made == 0 {
                return if offered == 0 && self.event_left > 0 {
                    Ok(None)
                } else {
                    Err(CorruptEvent("a compressed transaction that cannot be decompressed"))
                };
            }
        }
    }

    /// Consumes the bytes after the compressed data, verifies the checksum, and returns the last event.
    fn close(&mut self, content: &mut BytesMut) -> Result<Option<Event>, CorruptEvent> {
        let rest = usize::try_from(self.event_left).unwrap_or(usize::MAX).min(content.len());
        let taken = content.split_to(rest);
        self.consume(&taken)?;
        if self.event_left > 0 {
            return Ok(None);
        }
        if let Some(hasher) = self.checksum.clone() {
            let Some(found) = content.first_chunk::<4>() else {
                return Ok(None);
            };
            if u32::from_le_bytes(*found) != hasher.finalize() {
                return Err(CorruptEvent("checksum does not match"));
            }
            content.advance(4);
        }
        self.is_over = true;
        Ok(self.last.take())
    }
}

struct Inflater {
    /// `None` if the bytes are not compressed.
    decoder: Option<Decoder<'static>>,
    /// Decompressed bytes that have not been returned yet.
    plain: BytesMut,
    /// Number of uncompressed bytes left to deliver, including those not yet decompressed.
    left: u64,
    step: Box<[u8]>,
}

impl Inflater {
    fn new(fields: &PayloadFields) -> Result<Self, CorruptEvent> {
        let decoder = match fields.algorithm {
            ZSTD => Some(Decoder::new().map_err(|_| CorruptEvent("cannot initialize zstd decompression"))?),
            PLAIN => None,
            _ => return Err(CorruptEvent("an unknown compression algorithm")),
        };
        Ok(Self {
            decoder,
            plain: BytesMut::new(),
            left: fields.inflated,
            step: vec![0; STEP_BYTES].into_boxed_slice(),
        })
    }

    /// Decompresses part of `bytes`. Returns the number of bytes consumed and produced.
    fn run(&mut self, bytes: &[u8]) -> Result<(usize, usize), CorruptEvent> {
        let (taken, made) = match &mut self.decoder {
            Some(decoder) => {
                let mut from = InBuffer::around(bytes);
                let mut to = OutBuffer::around(&mut self.step[..]);
                decoder
                    .run(&mut from, &mut to)
                    .map_err(|_| CorruptEvent("invalid zstd data"))?;
                (from.pos(), to.pos())
            }
            None => {
                let taken = bytes.len().min(STEP_BYTES);
                self.step[..taken].copy_from_slice(&bytes[..taken]);
                (taken, taken)
            }
        };
        self.plain.extend_from_slice(&self.step[..made]);
        if self.plain.len() as u64 > self.left {
            return Err(CorruptEvent(
                "a compressed transaction that contains more data than it declares",
            ));
        }
        Ok((taken, made))
    }

    /// Returns the first decompressed event once it is complete.
    fn event(&mut self) -> Result<Option<Event>, CorruptEvent> {
        const WRONG: CorruptEvent = CorruptEvent("an event in a compressed transaction");
        let Some(size) = self.plain.get(9..13) else { return Ok(None) };
        let size = u32::from_le_bytes([size[0], size[1], size[2], size[3]]) as usize;
        if size < BinlogEventHeader::LEN || size as u64 > self.left {
            return Err(WRONG);
        }
        if size > EVENT_BYTES_MAX {
            return Err(CorruptEvent("an event of more than 1 GiB in a compressed transaction"));
        }
        if self.plain.len() < size {
            return Ok(None);
        }
        let bytes = self.plain.split_to(size);
        self.left -= size as u64;
        Event::read(&bytes, false).map(Some)
    }
}
