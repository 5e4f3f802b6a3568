//! The forms in which an [`ObjectSet`] travels between peers and is stored on a target.
//!
//! Every job's account can read and write the meta schema, but an administrator creates what is stored there. So the stored form is
//! encrypted and authenticated, with a key that only the job table has (docs/algorithms/objects.md#storage).

use data_encoding::BASE64;
use peer_schema::stable_hash::hex256;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use crate::objects::set::ObjectSet;
use crate::wire::CONTROL_BYTES_MAX;

/// The size of the compressed objects. In Base64, they leave a quarter of a message between peers for its other fields.
const PACKED_BYTES_MAX: usize = CONTROL_BYTES_MAX * 9 / 16;
const UNPACKED_BYTES_MAX: usize = 32 << 20;
const ZSTD_LEVEL: i32 = 9;

/// An [`ObjectSet`] as compressed JSON in Base64. It has no `Debug` output, because it may hold password hashes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedObjects(String);

impl std::fmt::Debug for PackedObjects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes of objects", self.0.len())
    }
}

impl PackedObjects {
    /// Returns `None` if the objects are too large for one message.
    pub fn new(objects: &ObjectSet) -> Option<Self> {
        let json = serde_json::to_vec(objects).ok()?;
        let compressed = zstd::bulk::compress(&json, ZSTD_LEVEL).ok()?;
        let fits = compressed.len() <= PACKED_BYTES_MAX && json.len() <= UNPACKED_BYTES_MAX;
        fits.then(|| Self(BASE64.encode(&compressed)))
    }

    /// Returns `None` if the text is malformed.
    pub fn unpack(&self) -> Option<ObjectSet> {
        let compressed = BASE64.decode(self.0.as_bytes()).ok()?;
        serde_json::from_slice(&zstd::bulk::decompress(&compressed, UNPACKED_BYTES_MAX).ok()?).ok()
    }
}

/// The key of one stored version of a job's objects, as 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealKey(String);

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "key of version {}", self.version())
    }
}

impl SealKey {
    /// Encrypts the objects with a new key, and returns the key and the ciphertext in Base64. `entropy` must have at least 128 random
    /// bits and must never be used again, because the nonce is constant.
    pub fn seal(objects: &PackedObjects, entropy: &str) -> (Self, String) {
        let key = Self(hex256(entropy.as_bytes()));
        let mut bytes = BASE64.decode(objects.0.as_bytes()).unwrap_or_default();
        key.cipher()
            .and_then(|cipher| cipher.seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes).ok())
            .expect("the key has 32 bytes, and the objects are far below the cipher's limit");
        (key, BASE64.encode(&bytes))
    }

    /// Returns `None` unless `sealed` is exactly what `seal` returned with this key.
    pub fn open(&self, sealed: &str) -> Option<PackedObjects> {
        let mut bytes = BASE64.decode(sealed.as_bytes()).ok()?;
        let plain = self.cipher()?.open_in_place(nonce(), Aad::empty(), &mut bytes).ok()?;
        Some(PackedObjects(BASE64.encode(plain)))
    }

    /// Returns 32 hexadecimal digits that name the stored version without revealing the key.
    pub fn version(&self) -> String {
        hex256(self.0.as_bytes())[..32].to_owned()
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        let bytes = data_encoding::HEXLOWER.decode(self.0.as_bytes()).ok()?;
        UnboundKey::new(&CHACHA20_POLY1305, &bytes).ok().map(LessSafeKey::new)
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_objects_open_only_unchanged_and_with_their_own_key() {
        let packed = PackedObjects::new(&ObjectSet::default()).unwrap();
        let (key, sealed) = SealKey::seal(&packed, "one");
        assert_eq!(
            key.open(&sealed).and_then(|opened| opened.unpack()),
            Some(ObjectSet::default())
        );
        let (_, forged) = SealKey::seal(&packed, "another");
        assert_eq!(key.open(&forged), None);
        assert_eq!(key.open(&sealed[4..]), None);
    }
}
