//! Compresses and decompresses batch bodies, with strict size checks.
//!
//! Used by `batch`. A packed body starts with a codec byte. An uncompressed body follows it directly. For a compressed body, the
//! original length follows as a `u32`, and then an LZ4 block or a Zstandard frame. Compression is skipped if it saves too little.
//! The original length is checked against the frame limit before anything is allocated, and the block must yield exactly that
//! many bytes.

use bytes::Bytes;
use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};

use crate::job::spec::Compression;
use crate::wire::error::WireError;
use crate::wire::frame::DATA_BYTES_MAX;

/// Codec byte for an uncompressed body.
const NONE: u8 = 0;
/// Codec byte: original length u32 little endian, then one LZ4 block.
const LZ4: u8 = 1;

/// Codec byte: original length u32 little endian, then one Zstandard frame.
const ZSTD: u8 = 2;
/// On row images, higher levels take twice the time and save nothing.
const ZSTD_LEVEL: i32 = 1;

/// Size of the header that precedes the compressed data, in bytes.
const HEADER_BYTES: usize = 5;

/// Minimum size of a body that is worth compressing. A single transaction of 578 bytes shrinks by 10 % at best (measured,
/// November 2026), and each attempt has to clear the compressor's hash table.
const WORTH_BYTES_MIN: usize = 1024;

/// Maximum compression ratio of LZ4. In its format, one length byte represents at most 255 bytes.
const RATIO_MAX: usize = 255;

/// Compresses successive bodies, reusing its table and scratch space. There is one per stream. It uses 16 KiB plus scratch space
/// for the largest body, at most [`DATA_BYTES_MAX`] plus overhead.
pub struct Compressor {
    table: CompressTable,
    scratch: Vec<u8>,
    /// Created on first use; it holds about 1 MiB.
    zstd: Option<zstd::bulk::Compressor<'static>>,
}

impl Default for Compressor {
    fn default() -> Self {
        Self {
            table: CompressTable::large(),
            scratch: Vec::new(),
            zstd: None,
        }
    }
}

impl Compressor {
    /// Packs a body. Bodies larger than [`DATA_BYTES_MAX`] are left uncompressed, and do not fit in a single frame.
    pub fn pack(&mut self, body: &[u8], compression: Compression) -> Bytes {
        let is_worth_trying = (WORTH_BYTES_MIN..=DATA_BYTES_MAX).contains(&body.len());
        let compressed = match compression {
            Compression::Lz4 if is_worth_trying => self.lz4(body).map(|length| (LZ4, length)),
            Compression::Zstd if is_worth_trying => self.zstd(body).map(|length| (ZSTD, length)),
            _ => None,
        };
        match compressed.zip(u32::try_from(body.len()).ok()) {
            Some(((codec, length), original)) if length + HEADER_BYTES <= body.len() - body.len() / 8 => {
                [&[codec], &original.to_le_bytes()[..], &self.scratch[..length]]
                    .concat()
                    .into()
            }
            _ => [&[NONE], body].concat().into(),
        }
    }

    /// Compresses into the scratch space, and returns the length.
    fn lz4(&mut self, body: &[u8]) -> Option<usize> {
        self.reserve(get_maximum_output_size(body.len()));
        compress_into_with_table(body, &mut self.scratch, &mut self.table).ok()
    }

    /// Like `lz4`, but uses Zstandard. Returns `None` if the result does not fit in the scratch space.
    fn zstd(&mut self, body: &[u8]) -> Option<usize> {
        self.reserve(body.len());
        if self.zstd.is_none() {
            self.zstd = zstd::bulk::Compressor::new(ZSTD_LEVEL).ok();
        }
        self.zstd.as_mut()?.compress_to_buffer(body, &mut self.scratch[..]).ok()
    }

    fn reserve(&mut self, bytes: usize) {
        if self.scratch.len() < bytes {
            self.scratch.resize(bytes, 0);
        }
    }
}

/// Unpacks the output of [`Compressor::pack`]. An uncompressed body is returned as a slice of the input.
///
/// # Errors
/// [`WireError`] if the codec is unknown, the original length exceeds the frame limit, or the block is damaged. No input causes a
/// panic.
pub fn unpack(mut packed: Bytes) -> Result<Bytes, WireError> {
    match packed.first() {
        None => Err(WireError::truncated("a packed body", 0, 1)),
        Some(&NONE) => Ok(packed.split_off(1)),
        Some(&(LZ4 | ZSTD)) => decompress(&packed).map(Bytes::from),
        Some(&found) => Err(WireError::Version {
            what: "compression",
            found,
            expected: LZ4,
        }),
    }
}

fn decompress(packed: &[u8]) -> Result<Vec<u8>, WireError> {
    let [codec, l0, l1, l2, l3, block @ ..] = packed else {
        return Err(WireError::truncated("a packed body", packed.len(), HEADER_BYTES));
    };
    let original = u32::from_le_bytes([*l0, *l1, *l2, *l3]) as usize;
    WireError::check_length("an unpacked body", original, DATA_BYTES_MAX)?;
    if *codec == LZ4 && original > block.len().saturating_mul(RATIO_MAX) {
        let reason = format!("{} bytes cannot hold {original}", block.len());
        return Err(WireError::Compressed { reason });
    }
    let mut body = vec![0; original];
    let found = match *codec {
        LZ4 => decompress_into(block, &mut body).map_err(|error| error.to_string()),
        _ => zstd::bulk::decompress_to_buffer(block, &mut body[..]).map_err(|error| error.to_string()),
    };
    let found = found.map_err(|reason| WireError::Compressed { reason })?;
    if found != original {
        return Err(WireError::truncated("an unpacked body", found, original));
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lz4_of(body: &[u8]) -> Bytes {
        Compressor::default().pack(body, Compression::Lz4)
    }

    #[test]
    fn repetitive_rows_compress_and_round_trip() {
        let body = b"a row of some table,".repeat(1000);
        let packed = lz4_of(&body);
        assert!(packed[0] == LZ4 && packed.len() < body.len() / 10, "{} bytes", packed.len());
        assert_eq!(unpack(packed), Ok(body.into()));
    }

    #[test]
    fn zstd_beats_lz4_on_digits_and_bounds_output() {
        let digits = (0..5000_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string());
        let body = digits.collect::<String>().into_bytes();
        let packed = Compressor::default().pack(&body, Compression::Zstd);
        assert!(packed.len() < lz4_of(&body).len() * 2 / 3, "{} bytes", packed.len());
        assert_eq!(unpack(packed.clone()), Ok(body.into()));
        let mut understated = packed.to_vec();
        understated[1..5].copy_from_slice(&1000_u32.to_le_bytes());
        assert!(matches!(unpack(understated.into()), Err(WireError::Compressed { .. })));
    }

    #[test]
    fn compressor_is_reusable_across_sizes() {
        let mut compressor = Compressor::default();
        for rows in [1, 100_000, 100, 10_000, 0] {
            let body = b"0123456789abcdef-".repeat(rows);
            assert_eq!(unpack(compressor.pack(&body, Compression::Lz4)), Ok(body.into()));
        }
    }

    #[test]
    fn incompressible_body_is_stored_without_copy() {
        let short = lz4_of(b"short");
        assert_eq!(short[0], NONE);
        assert_eq!(unpack(short.clone()).expect("whole").as_ptr(), short[1..].as_ptr());
        let noise: Vec<u8> = (0..2000_u32)
            .flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes())
            .collect();
        assert_eq!(lz4_of(&noise)[0], NONE);
        assert_eq!(Compressor::default().pack(&[0; 5000], Compression::None)[0], NONE);
    }

    #[test]
    fn excessive_declared_size_is_rejected_before_allocation() {
        let mut claim = vec![LZ4];
        claim.extend_from_slice(&u32::MAX.to_le_bytes());
        assert!(matches!(unpack(claim.into()), Err(WireError::TooLong { .. })));
        let mut claim = vec![LZ4];
        claim.extend_from_slice(&10_000_000_u32.to_le_bytes());
        claim.extend_from_slice(&[0; 100]);
        assert!(matches!(unpack(claim.into()), Err(WireError::Compressed { .. })));
    }

    #[test]
    fn largest_ratio_of_lz4_is_accepted() {
        let body = vec![7; DATA_BYTES_MAX];
        assert_eq!(unpack(lz4_of(&body)), Ok(body.into()));
    }

    #[test]
    fn corrupt_input_never_panics() {
        let packed = lz4_of(&b"some bytes that repeat, ".repeat(60));
        for at in 0..packed.len() {
            for bit in 0..8 {
                let mut damaged = packed.to_vec();
                damaged[at] ^= 1 << bit;
                let _ = unpack(damaged.into());
            }
            let _ = unpack(packed.slice(..at));
        }
    }

    proptest! {
        #[test]
        fn compression_round_trips(body in proptest::collection::vec(0..4_u8, 0..5000)) {
            prop_assert_eq!(unpack(lz4_of(&body)), Ok(body.into()));
        }

        #[test]
        fn random_bytes_never_panic(mut bytes: Vec<u8>, original in 0..10_000_u32, codec in LZ4..=ZSTD) {
            let _ = unpack(bytes.clone().into());
            bytes.splice(0..0, original.to_le_bytes());
            bytes.insert(0, codec);
            let _ = unpack(bytes.into());
        }
    }
}
