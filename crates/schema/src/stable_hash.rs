//! The project's hash for values that must be identical across builds, peers and versions: SHA-256.
//!
//! Ranking, job table digests and stable ids use this hash, never `std::hash`, whose values may change with the compiler. It is
//! too slow for per-row work.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// Returns 64 bits of SHA-256 over the parts. Each part is preceded by its length, so ("ab","c") and ("a","bc") differ.
pub fn hash64(parts: &[&[u8]]) -> u64 {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let digest = hasher.finalize();
    let first: [u8; 8] = digest[..8].try_into().expect("a SHA-256 digest has 32 bytes");
    u64::from_be_bytes(first)
}

/// Returns SHA-256 of the bytes as 64 lower-case hex digits.
pub fn hex256(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}

/// Derives a UUID from the SHA-256 hash of the bytes. It has version 8 ("custom") of RFC 9562.
pub fn uuid_of(bytes: &[u8]) -> String {
    let digits = hex256(bytes);
    format!(
        "{}-{}-8{}-a{}-{}",
        &digits[..8],
        &digits[8..12],
        &digits[13..16],
        &digits[17..20],
        &digits[20..32]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_input_matches_known_digest() {
        assert_eq!(
            hex256(b""),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        );
    }

    #[test]
    fn part_boundaries_affect_hash() {
        assert_ne!(hash64(&[b"ab", b"c"]), hash64(&[b"a", b"bc"]));
    }

    #[test]
    fn hash_is_stable_across_builds() {
        assert_eq!(hash64(&[b"orders", b"sink", b"bj-1"]), GOLDEN);
    }

    /// Computed once with another SHA-256 implementation: three length-prefixed parts, first eight bytes, big endian.
    const GOLDEN: u64 = 0x4ea5_d8ba_f2f4_47e3;
}
