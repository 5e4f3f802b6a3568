//! Bounded encoding and decoding of small values, with a two-byte prefix. This is the only module that calls bincode.
//!
//! Used by `message` and by `batch` (for headers only; rows are sent raw). The layout is the codec id, the schema version, and
//! the value in bincode's standard form. A different encoder needs a new codec id. Enum variants are numbered by position, so
//! enums on the wire are append-only. Framing and checksums are in `frame`, and compression is in `compress`.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::de::{Decode, Decoder};
use bincode::enc::{Encode, Encoder};
use bincode::error::{DecodeError, EncodeError};

use crate::diagnostic::disposition::Disposition;
use crate::ids::{Epoch, Incarnation, JobName, NodeId, Seq, SourceEpoch};
use crate::wire::error::WireError;

/// Maximum memory, in bytes, that a decoded value may allocate. It is four times the largest frame, because elements can be
/// larger in memory than on the wire. Without a limit, one hostile frame of 28 bytes aborts the process (measured, November
/// 2026).
const MEMORY_MAX: usize = 64 * 1024 * 1024;

/// bincode 2, standard configuration.
const CODEC_ID: u8 = 1;

/// Incremented when the layout of a value changes, except when an enum variant is appended.
const SCHEMA_VERSION: u8 = 1;

pub const PREFIX_BYTES: usize = 2;

const CONFIG: Configuration<LittleEndian, Varint, Limit<MEMORY_MAX>> = bincode::config::standard().with_limit::<MEMORY_MAX>();

/// Encodes a value after the two-byte prefix.
pub fn encode<T: Encode>(value: &T) -> Vec<u8> {
    let mut bytes = vec![CODEC_ID, SCHEMA_VERSION];
    bincode::encode_into_std_write(value, &mut bytes, CONFIG)
        .expect("a Vec takes every byte, wire types hold no locks or clocks, and JSON has only text keys");
    bytes
}

/// Decodes the output of [`encode`]. Rejects input longer than `limit`, a wrong prefix, and trailing bytes.
///
/// # Errors
/// A [`WireError`] that identifies the problem. No input causes a panic.
pub fn decode<T: Decode<()>>(bytes: &[u8], limit: usize) -> Result<T, WireError> {
    let (value, consumed) = decode_front(bytes, limit)?;
    if consumed != bytes.len() {
        return Err(WireError::Trailing {
            what: "a message",
            consumed,
            found: bytes.len(),
        });
    }
    Ok(value)
}

/// Decodes a value at the start of `bytes`, such as a header before a raw body, and returns how many bytes it consumed. `limit`
/// applies only to the whole input.
///
/// # Errors
/// As [`decode`], except that trailing bytes are allowed.
pub(crate) fn decode_front<T: Decode<()>>(bytes: &[u8], limit: usize) -> Result<(T, usize), WireError> {
    WireError::check_length("a message", bytes.len(), limit)?;
    let [codec, schema, rest @ ..] = bytes else {
        return Err(WireError::truncated("a message", bytes.len(), PREFIX_BYTES));
    };
    WireError::check_version("codec", *codec, CODEC_ID)?;
    WireError::check_version("schema", *schema, SCHEMA_VERSION)?;
    let (value, consumed) = bincode::decode_from_slice(rest, CONFIG).map_err(|error| WireError::malformed("a message", error))?;
    Ok((value, consumed + PREFIX_BYTES))
}

/// The newtypes of `ids` are encoded as their inner values.
macro_rules! encode_inner {
    ($($name:ident),*) => {$(
        impl Encode for $name {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                self.0.encode(encoder)
            }
        }
        impl<Context> Decode<Context> for $name {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
                Ok(Self(Decode::decode(decoder)?))
            }
        }
        bincode::impl_borrow_decode!($name);
    )*};
}

encode_inner!(NodeId, JobName, Incarnation, Epoch, SourceEpoch, Seq);

/// New entries must be appended, because their indexes are sent on the wire.
const DISPOSITIONS: [Disposition; 5] = [
    Disposition::Retry,
    Disposition::Replace,
    Disposition::Fatal,
    Disposition::Superseded,
    Disposition::Unavailable,
];

impl Encode for Disposition {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let number: u8 = match self {
            Self::Retry => 0,
            Self::Replace => 1,
            Self::Fatal => 2,
            Self::Superseded => 3,
            Self::Unavailable => 4,
        };
        number.encode(encoder)
    }
}

impl<Context> Decode<Context> for Disposition {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let number = u8::decode(decoder)?;
        let known = DISPOSITIONS.get(usize::from(number)).copied();
        known.ok_or_else(|| DecodeError::OtherString(format!("disposition is {number}, expected 0 to 3")))
    }
}
bincode::impl_borrow_decode!(Disposition);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: usize = 1024;

    #[test]
    fn encoding_matches_golden_bytes() {
        assert_eq!(encode(&(7_u64, "ab".to_owned())), [1, 1, 7, 2, b'a', b'b']);
        assert_eq!(encode(&JobName("j".to_owned())), [1, 1, 1, b'j']);
        assert_eq!(encode(&Disposition::Superseded), [1, 1, 3]);
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        let mut bytes = encode(&5_u32);
        bytes.push(0);
        assert_eq!(
            decode::<u32>(&bytes, LIMIT),
            Err(WireError::Trailing {
                what: "a message",
                consumed: 3,
                found: 4
            })
        );
        assert_eq!(decode_front::<u32>(&bytes, LIMIT), Ok((5, 3)));
    }

    #[test]
    fn huge_length_is_rejected() {
        let mut bytes = vec![CODEC_ID, SCHEMA_VERSION, 253];
        bytes.extend_from_slice(&u64::MAX.to_le_bytes());
        assert!(matches!(decode::<Vec<u64>>(&bytes, LIMIT), Err(WireError::Malformed { .. })));
    }

    #[test]
    fn oversized_input_is_rejected_before_decoding() {
        let bytes = encode(&vec![0_u8; 100]);
        assert!(matches!(
            decode::<Vec<u8>>(&bytes, 50),
            Err(WireError::TooLong { max: 50, .. })
        ));
    }

    #[test]
    fn reports_codec_or_schema_mismatch() {
        assert!(matches!(
            decode::<u8>(&[2, 1, 0], LIMIT),
            Err(WireError::Version {
                what: "codec",
                found: 2,
                ..
            })
        ));
        assert!(matches!(
            decode::<u8>(&[1, 9, 0], LIMIT),
            Err(WireError::Version {
                what: "schema",
                found: 9,
                ..
            })
        ));
    }

    proptest! {
        #[test]
        fn encoding_round_trips(value: (u64, String, Vec<Option<i32>>, bool)) {
            prop_assert_eq!(decode::<(u64, String, Vec<Option<i32>>, bool)>(&encode(&value), usize::MAX), Ok(value));
        }

        #[test]
        fn random_bytes_never_panic(mut bytes: Vec<u8>) {
            let _ = decode::<Vec<(String, Vec<u8>)>>(&bytes, LIMIT);
            bytes.splice(0..0, [CODEC_ID, SCHEMA_VERSION]);
            let _ = decode::<Vec<(String, Vec<u8>)>>(&bytes, LIMIT);
            let _ = decode::<Disposition>(&bytes, LIMIT);
        }
    }
}
