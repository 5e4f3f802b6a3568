//! The hash that Kafka's Java client uses to choose a partition. Using the same hash matters, because a consumer that joins
//! two topics expects equal keys in matching partitions.

/// Returns the hash of a key. The key's partition is this hash modulo the partition count.
pub(crate) fn partition_hash(key: &[u8]) -> u32 {
    murmur2(key) & 0x7fff_ffff
}

/// MurmurHash2 of 32 bits, with Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(SEED ^ bytes.len() as u32, |hash, word| {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash.wrapping_mul(FACTOR) ^ (mixed ^ mixed >> 24).wrapping_mul(FACTOR)
    });
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_java_client() {
        let keys = [r#"{"id":1}"#, r#"{"id":2}"#, "", "k", "foobar", "abc"];
        let java = [
            -56_768_732,
            -1_705_675_864,
            275_646_681,
            -1_567_496_736,
            -790_332_482,
            479_470_107,
        ];
        assert_eq!(
            keys.map(|key| partition_hash(key.as_bytes()).cast_signed()),
            java.map(|hash| hash & i32::MAX)
        );
    }
}
