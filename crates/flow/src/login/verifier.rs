//! Verifies a server's certificate, for connections to other peers, to a peer's HTTPS listener and to databases.
//!
//! Under every policy, the server must also prove in the handshake that it has the certificate's private key.

use std::sync::Arc;

use peer_schema::stable_hash::hex256;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;

use crate::login::crypto_provider;

/// Server name (SNI) that a peer sends to other peers. Every HTTPS certificate from a cluster's CA is also valid for it.
pub const SERVER_NAME: &str = "cluster.peer";

/// Which certificates are accepted. Fingerprints are SHA-256, in lower-case hex.
#[derive(Debug)]
pub enum CertificatePolicy {
    /// Any certificate: the connection is only encrypted.
    Any,
    /// Only the certificate with this fingerprint.
    Pinned(String),
    /// The certificate with this fingerprint, or one that it has signed and that passes [`NameCheck::HostOrCluster`].
    PinnedOrIssuer(String),
    /// A certificate that one of these CAs has signed.
    Signed(RootCertStore, NameCheck),
}

/// Why [`CertificatePolicy::Pinned`] has rejected a server.
#[derive(Debug, thiserror::Error)]
#[error("the server presented the certificate sha256:{fingerprint}, which is not the one that the job pins")]
pub struct UnpinnedCertificate {
    pub fingerprint: String,
}

/// The name for which a signed certificate must be valid.
#[derive(Clone, Copy, Debug)]
pub enum NameCheck {
    Any,
    Host,
    /// The host, or [`SERVER_NAME`].
    HostOrCluster,
}

#[derive(Debug)]
pub struct CertificateVerifier {
    policy: CertificatePolicy,
    root_hints: Option<Vec<DistinguishedName>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CertificateVerifier {
    /// `root_hints` are the names of CAs to announce, so that a server with several certificates can choose one.
    pub fn new(policy: CertificatePolicy, root_hints: Option<Vec<DistinguishedName>>) -> Arc<Self> {
        Arc::new(Self {
            policy,
            root_hints,
            algorithms: crypto_provider().signature_verification_algorithms,
        })
    }
}

/// Unlike rustls, this also reads a version 1 certificate, which `openssl x509 -req` produces without extensions.
fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki.raw.into())
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify_signed = |roots: &RootCertStore, name_check: NameCheck| {
            let certificate = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, self.algorithms.all)?;
            let cluster = ServerName::try_from(SERVER_NAME).expect("the constant is a DNS name");
            match name_check {
                NameCheck::Any => Ok(()),
                NameCheck::HostOrCluster if verify_server_name(&certificate, &cluster).is_ok() => Ok(()),
                NameCheck::Host | NameCheck::HostOrCluster => verify_server_name(&certificate, server_name),
            }
        };
        let verified = match &self.policy {
            CertificatePolicy::Any => Ok(()),
            CertificatePolicy::Pinned(pinned) | CertificatePolicy::PinnedOrIssuer(pinned) if *pinned == hex256(end_entity) => {
                Ok(())
            }
            CertificatePolicy::Pinned(_) => {
                let fingerprint = hex256(end_entity);
                Err(OtherError(Arc::new(UnpinnedCertificate { fingerprint })).into())
            }
            CertificatePolicy::PinnedOrIssuer(pinned) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(intermediates.iter().filter(|issuer| hex256(issuer) == *pinned).cloned());
                verify_signed(&roots, NameCheck::HostOrCluster)
            }
            CertificatePolicy::Signed(roots, name_check) => verify_signed(roots, *name_check),
        };
        verified.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not name the curve, so it can stand for several algorithms.
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.root_hints.as_deref()
    }
}
