//! The bincode encoding of rows, changes and table definitions, where it cannot be derived.
//!
//! Rows are decoded without copying. The decoder's context must be the buffer that it reads, and each row is a slice of that buffer.

use bincode::de::read::BorrowReader;
use bincode::de::{BorrowDecoder, Decoder};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{BorrowDecode, Decode, Encode, impl_borrow_decode};
use bytes::Bytes;

use crate::row::image::PartialRow;
use crate::row::{Change, Row};
use crate::table::SourceTable;

/// Decodes a byte string as a slice of the context. It allocates nothing, so it does not count against the decoder's memory limit.
fn decode_slice<'de>(decoder: &mut impl BorrowDecoder<'de, Context = Bytes>) -> Result<Bytes, DecodeError> {
    let length = usize::decode(decoder)?;
    let slice = decoder.borrow_reader().take_bytes(length)?;
    Ok(decoder.context().slice_ref(slice))
}

impl Encode for Row {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0[..].encode(encoder)
    }
}

impl<'de> BorrowDecode<'de, Bytes> for Row {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Bytes>>(decoder: &mut D) -> Result<Self, DecodeError> {
        decode_slice(decoder).map(Self)
    }
}

impl Encode for PartialRow {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.row, &self.present[..]).encode(encoder)
    }
}

impl<'de> BorrowDecode<'de, Bytes> for PartialRow {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Bytes>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Ok(Self {
            row: Row::borrow_decode(decoder)?,
            present: decode_slice(decoder)?,
        })
    }
}

/// The position of `Change::Cascade` among the variants.
const CASCADE_TAG: u32 = 4;

/// Reads the derived encoding. A derived decoder would recurse for each `Cascade`, as deeply as hostile input demands.
impl<'de> BorrowDecode<'de, Bytes> for Change {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Bytes>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let tag = u32::decode(decoder)?;
        if tag != CASCADE_TAG {
            return decode_plain_change(tag, decoder);
        }
        match decode_plain_change(u32::decode(decoder)?, decoder)? {
            // A row filter can turn a cascading update into an insert, which never cascades.
            insert @ Self::Insert { .. } => Ok(insert),
            change => Ok(Self::Cascade(Box::new(change))),
        }
    }
}

fn decode_plain_change<'de>(tag: u32, decoder: &mut impl BorrowDecoder<'de, Context = Bytes>) -> Result<Change, DecodeError> {
    match tag {
        0 => BorrowDecode::borrow_decode(decoder).map(|(table, after)| Change::Insert { table, after }),
        1 => BorrowDecode::borrow_decode(decoder).map(|(table, before, after)| Change::Update { table, before, after }),
        2 => BorrowDecode::borrow_decode(decoder).map(|(table, before)| Change::Delete { table, before }),
        3 => BorrowDecode::borrow_decode(decoder).map(|(table, before, after)| Change::Partial { table, before, after }),
        CASCADE_TAG => Err(DecodeError::OtherString("a cascade within a cascade".into())),
        _ => Err(DecodeError::OtherString(format!("unknown kind of change {tag}"))),
    }
}

/// A table is encoded as its JSON text, which is validated when it is deserialized.
impl Encode for SourceTable {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let text = serde_json::to_string(self).map_err(|error| EncodeError::OtherString(error.to_string()))?;
        text.encode(encoder)
    }
}

impl<Context> Decode<Context> for SourceTable {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        serde_json::from_str(&String::decode(decoder)?).map_err(|error| DecodeError::OtherString(error.to_string()))
    }
}

impl_borrow_decode!(SourceTable);
