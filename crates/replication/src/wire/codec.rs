//! Bounded encoding and decoding of values, with a two-byte prefix.
//!
//! Used by `message` and by `batch`. The layout is the codec id, the schema version, and the value in bincode's standard form. A
//! different encoder needs a new codec id. Enum variants are numbered by position, so enums on the wire are append-only. Framing and
//! checksums are in `frame`, and compression is in `compress`.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::error::DecodeError;
use bincode::{BorrowDecode, Decode, Encode};
use bytes::Bytes;

use crate::wire::error::WireError;

/// Maximum memory, in bytes, that a decoded value may allocate. Rows are not copied, and do not count. It is four times the largest
/// frame, because elements can be larger in memory than on the wire. Without a limit, one hostile frame of 28 bytes aborts the
/// process (measured, November 2026).
const MEMORY_MAX: usize = 64 * 1024 * 1024;

/// bincode 2, standard configuration.
const CODEC_ID: u8 = 1;

/// Never changes, because `Hello` carries it. A change to the layout of a value increments `WIRE_VERSION`.
const SCHEMA_VERSION: u8 = 1;

pub const PREFIX_BYTES: usize = 2;

const CONFIG: Configuration<LittleEndian, Varint, Limit<MEMORY_MAX>> = bincode::config::standard().with_limit::<MEMORY_MAX>();

/// Encodes a value after the two-byte prefix.
pub fn encode<T: Encode + ?Sized>(value: &T) -> Vec<u8> {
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
    decode_with("a message", bytes, limit, |value| bincode::decode_from_slice(value, CONFIG))
}

/// Like [`decode`], for a value that contains rows. The rows are slices of `bytes`.
pub(super) fn decode_shared<T>(what: &'static str, bytes: &Bytes, limit: usize) -> Result<T, WireError>
where
    T: for<'de> BorrowDecode<'de, Bytes>,
{
    decode_with(what, bytes, limit, |value| {
        bincode::borrow_decode_from_slice_with_context(value, CONFIG, bytes.clone())
    })
}

/// `decode_value` receives the bytes after the prefix, and returns the value and the number of bytes that it consumed.
fn decode_with<T>(
    what: &'static str,
    bytes: &[u8],
    limit: usize,
    decode_value: impl FnOnce(&[u8]) -> Result<(T, usize), DecodeError>,
) -> Result<T, WireError> {
    WireError::check_length(what, bytes.len(), limit)?;
    let [codec, schema, rest @ ..] = bytes else {
        return Err(WireError::truncated(what, bytes.len(), PREFIX_BYTES));
    };
    WireError::check_version("codec", *codec, CODEC_ID)?;
    WireError::check_version("schema", *schema, SCHEMA_VERSION)?;
    let (value, consumed) = decode_value(rest).map_err(|error| match error {
        DecodeError::OtherString(reason) => WireError::malformed(what, reason),
        error => WireError::malformed(what, error),
    })?;
    if consumed != rest.len() {
        return Err(WireError::Trailing {
            what,
            consumed: PREFIX_BYTES + consumed,
            found: bytes.len(),
        });
    }
    Ok(value)
}

/// Returns the error of a `Decode` implementation for a value that fails validation.
pub(super) fn invalid(reason: impl ToString) -> DecodeError {
    DecodeError::OtherString(reason.to_string())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::diagnostic::disposition::Disposition;
    use crate::ids::JobName;

    const LIMIT: usize = 1024;

    #[test]
    fn encoding_matches_golden_bytes() {
        assert_eq!(encode(&(7_u64, "ab".to_owned())), [1, 1, 7, 2, b'a', b'b']);
        assert_eq!(encode(&JobName("j".to_owned())), [1, 1, 1, b'j']);
        assert_eq!(encode(&Disposition::Superseded), [1, 1, 4]);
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
