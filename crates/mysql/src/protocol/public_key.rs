//! The RSA key with which a MySQL server lets a client encrypt its password on a connection without TLS.
//!
//! A pinned key keeps the password from an impostor. Unlike a certificate, it protects nothing else.

use mysql_common::crypto::der::parse_pub_key_pkcs8;
use mysql_common::crypto::rsa::{GetRandom, Pkcs1OaepPadding, PublicKey};
use peer_schema::stable_hash::hex256;
use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject;

/// What OAEP with SHA-1 takes of a block.
const PADDING_BYTES: usize = 42;

pub(crate) struct ServerKey(SubjectPublicKeyInfoDer<'static>);

impl ServerKey {
    pub(crate) fn from_pem(pem: &[u8]) -> Option<Self> {
        SubjectPublicKeyInfoDer::from_pem_slice(pem).ok().map(Self)
    }

    /// SHA-256 in hex.
    pub(crate) fn fingerprint(&self) -> String {
        hex256(&self.0)
    }

    /// Returns `None` if the password is too long for the key, or the key is malformed.
    pub(crate) async fn encrypt(self, password: &str, nonce: &[u8]) -> Option<Vec<u8>> {
        let text = password.bytes().chain([0]);
        let block: Vec<u8> = text.zip(nonce.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
        // The parser panics on a malformed key.
        let encrypting = tokio::task::spawn_blocking(move || {
            let (modulus, exponent) = parse_pub_key_pkcs8(&self.0);
            let key = PublicKey::new(modulus, exponent);
            (block.len() + PADDING_BYTES <= key.num_octets()).then(|| key.encrypt_block(block, Pkcs1OaepPadding::new(GetRandom)))
        });
        encrypting.await.ok()?
    }
}
