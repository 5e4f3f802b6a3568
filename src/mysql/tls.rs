//! TLS to a database as a job asks for it: whether, and how the server proves that it is the right one.
//!
//! `preferred` and `required` take any certificate: they encrypt, but who stands between could be the server. `verify-ca` checks who signed
//! it (MySQL's own certificates name no host), `verify-identity` the host as well, and a pinned certificate proves itself.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::core::job::spec::{DatabaseSpec, TlsMode};
use crate::core::stable_hash::hex256;
use crate::mysql::error::Error;

/// Endpoints that offered TLS to this process, one short text for each database of its jobs.
static OFFERED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Decides whether a connection goes on in TLS. `preferred` does without it only at a server that never offered it to this process:
/// whoever can strike out the offer on the way could read everything behind it.
pub(super) fn is_used(spec: &DatabaseSpec, is_offered: bool) -> Result<bool, Error> {
    let address = format!("{}:{}", spec.host, spec.port);
    let mut offered = OFFERED.lock().unwrap_or_else(PoisonError::into_inner);
    match spec.tls {
        TlsMode::Disabled => Ok(false),
        _ if is_offered => {
            offered.insert(address);
            Ok(true)
        }
        TlsMode::Preferred if !offered.contains(&address) => Ok(false),
        TlsMode::Preferred => Err(Error::TlsWithdrawn { address }),
        _ => Err(Error::TlsNotOffered { address }),
    }
}

/// True if a login as this job asks for it only succeeds at the server that it means.
pub(super) fn proves_identity(spec: &DatabaseSpec) -> bool {
    spec.tls_certificate.is_some() || matches!(spec.tls, TlsMode::VerifyCa | TlsMode::VerifyIdentity)
}

pub(super) fn client(spec: &DatabaseSpec) -> Result<Arc<ClientConfig>, Error> {
    let impossible = |reason: String| Error::Tls {
        address: format!("{}:{}", spec.host, spec.port),
        reason,
    };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let proof = match (&spec.tls_certificate, spec.tls) {
        (Some(pinned), _) => Proof::Pinned(pinned.clone()),
        (None, TlsMode::Disabled | TlsMode::Preferred | TlsMode::Required) => Proof::None,
        (None, TlsMode::VerifyCa | TlsMode::VerifyIdentity) => {
            let roots = Arc::new(roots(spec.tls_ca.as_deref()).map_err(impossible)?);
            let verifier = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider));
            Proof::Signed {
                verifier: verifier.build().map_err(|error| impossible(error.to_string()))?,
                names_host: spec.tls == TlsMode::VerifyIdentity,
            }
        }
    };
    let algorithms = provider.signature_verification_algorithms;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| impossible(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { algorithms, proof }))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

fn roots(pem: Option<&str>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let Some(pem) = pem else {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        return Ok(roots);
    };
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|error| format!("`ca` cannot be read: {error}"))?;
        roots.add(certificate).map_err(|error| format!("`ca`: {error}"))?;
    }
    Ok(roots)
}

#[derive(Debug)]
enum Proof {
    /// Nothing: the connection is encrypted, no more.
    None,
    /// It is this one, by its SHA-256 in hex.
    Pinned(String),
    /// One of the authorities signed it.
    Signed {
        verifier: Arc<WebPkiServerVerifier>,
        /// It must name the host as well.
        names_host: bool,
    },
}

#[derive(Debug)]
struct Verifier {
    algorithms: WebPkiSupportedAlgorithms,
    proof: Proof,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match &self.proof {
            Proof::None => Ok(ServerCertVerified::assertion()),
            Proof::Pinned(pinned) if *pinned == hex256(end_entity) => Ok(ServerCertVerified::assertion()),
            Proof::Pinned(_) => Err(rustls::Error::General(format!(
                "the server shows another certificate than the job's, sha256:{}",
                hex256(end_entity)
            ))),
            Proof::Signed { verifier, names_host } => {
                let verified = verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
                match verified {
                    // The name is looked at last: everything else is right.
                    Err(rustls::Error::InvalidCertificate(
                        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
                    )) if !names_host => Ok(ServerCertVerified::assertion()),
                    verified => verified,
                }
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
