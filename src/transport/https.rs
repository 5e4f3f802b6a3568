//! TLS of the HTTP and shell listeners off loopback: the certificate that they show, and how the command line believes it.
//!
//! Made by `node` and `cli`. The certificate is one of the cluster's own CA, or the files that cluster.toml names. Clients show none: a token says
//! who they are. Every certificate of a cluster's CA is also valid for `cluster.peer`, so that a client need not know under which names and
//! addresses a peer is reached.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use crate::core::stable_hash::hex256;
use crate::transport::key::{ClusterKey, KeyError};
use crate::transport::tls::SERVER_NAME;

/// What the listeners speak inside TLS.
const PROTOCOL: &[u8] = b"http/1.1";

#[derive(Debug)]
enum Issuer {
    /// The cluster's CA signs one for these names and addresses.
    Cluster(Vec<String>),
    /// Files: the certificate with its chain, and its private key.
    Files(PathBuf, PathBuf),
}

/// The certificate that the listeners show. It changes while they are open.
#[derive(Debug)]
pub struct HttpsCertificate {
    issuer: Issuer,
    shown: RwLock<Arc<CertifiedKey>>,
}

impl HttpsCertificate {
    /// Lets the cluster's CA sign one for these names and addresses.
    ///
    /// # Errors
    /// [`KeyError::Make`] if a name cannot stand in a certificate.
    pub fn of_cluster(key: &ClusterKey, names: Vec<String>) -> Result<Arc<Self>, KeyError> {
        let shown = RwLock::new(signed(key, &names)?);
        let issuer = Issuer::Cluster(names);
        Ok(Arc::new(Self { issuer, shown }))
    }

    /// Reads it from files.
    ///
    /// # Errors
    /// [`KeyError`] names the file and what is wrong with it.
    pub fn of_files(certificate: &Path, private_key: &Path) -> Result<Arc<Self>, KeyError> {
        let shown = RwLock::new(read(certificate, private_key)?);
        let issuer = Issuer::Files(certificate.to_owned(), private_key.to_owned());
        Ok(Arc::new(Self { issuer, shown }))
    }

    /// Shows one of a rotated key from now on.
    ///
    /// # Errors
    /// As [`HttpsCertificate::of_cluster`]; the old one stays.
    pub fn take_up(&self, key: &ClusterKey) -> Result<(), KeyError> {
        if let Issuer::Cluster(names) = &self.issuer {
            self.show(signed(key, names)?);
        }
        Ok(())
    }

    /// Reads the files again: certificates are renewed while a peer runs. Returns whether another one is shown now.
    ///
    /// # Errors
    /// As [`HttpsCertificate::of_files`]; the old one stays.
    pub fn read_again(&self) -> Result<bool, KeyError> {
        let Issuer::Files(certificate, private_key) = &self.issuer else {
            return Ok(false);
        };
        let next = read(certificate, private_key)?;
        let is_new = next.cert != self.shown().cert;
        if is_new {
            self.show(next);
        }
        Ok(is_new)
    }

    /// Returns when it expires, in milliseconds since 1970; `None` if that cannot be read.
    pub fn end_ms(&self) -> Option<u64> {
        let shown = self.shown();
        let (_, parsed) = x509_parser::parse_x509_certificate(shown.cert.first()?).ok()?;
        u64::try_from(parsed.validity().not_after.timestamp() * 1000).ok()
    }

    /// TLS for a listener that shows it.
    ///
    /// # Errors
    /// [`KeyError::Make`] if the library has no such TLS.
    pub fn server_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, KeyError> {
        let config =
            ServerConfig::builder_with_provider(Arc::new(ring::default_provider())).with_safe_default_protocol_versions();
        let config = config.map_err(|error| unmade(&error))?;
        let mut config = config
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>);
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Arc::new(config))
    }

    fn shown(&self) -> Arc<CertifiedKey> {
        self.shown.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn show(&self, next: Arc<CertifiedKey>) {
        *self.shown.write().unwrap_or_else(PoisonError::into_inner) = next;
    }
}

impl ResolvesServerCert for HttpsCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }
}

fn unmade(error: &dyn std::fmt::Display) -> KeyError {
    KeyError::Make {
        what: "certificate for HTTPS",
        reason: error.to_string(),
    }
}

fn signed(key: &ClusterKey, names: &[String]) -> Result<Arc<CertifiedKey>, KeyError> {
    let mut all = vec![SERVER_NAME.to_owned()];
    all.extend(names.iter().cloned());
    let leaf = key.https_leaf(all)?;
    // With its CA, so that a client can pin that.
    let chain = [leaf.chain, vec![leaf.authority]].concat();
    let certified = CertifiedKey::from_der(chain, leaf.private_key, &ring::default_provider());
    certified.map(Arc::new).map_err(|error| unmade(&error))
}

fn read(certificate: &Path, private_key: &Path) -> Result<Arc<CertifiedKey>, KeyError> {
    let unusable = |path: &Path, reason: String| KeyError::Unusable {
        path: path.to_owned(),
        reason,
    };
    let chain = certificates_in(certificate)?;
    let key = PrivateKeyDer::from_pem_file(private_key).map_err(|error| unusable(private_key, error.to_string()))?;
    let certified = CertifiedKey::from_der(chain, key, &ring::default_provider());
    certified
        .map(Arc::new)
        .map_err(|error| unusable(private_key, format!("not the key of the certificate: {error}")))
}

/// The certificates of a PEM file, which may hold a private key, too.
///
/// # Errors
/// [`KeyError`]: it is not readable or has none.
pub fn certificates_in(path: &Path) -> Result<Vec<CertificateDer<'static>>, KeyError> {
    let unusable = |reason: String| KeyError::Unusable {
        path: path.to_owned(),
        reason,
    };
    let certificates = CertificateDer::pem_file_iter(path).map_err(|error| unusable(error.to_string()))?;
    let certificates: Vec<_> = certificates
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(error.to_string()))?;
    if certificates.is_empty() {
        return Err(unusable("no certificate in PEM form".to_owned()));
    }
    Ok(certificates)
}

#[derive(Clone, Debug)]
pub enum Proof {
    /// Certificates of these CAs: the cluster's, or a company's.
    Authorities(Vec<CertificateDer<'static>>),
    /// A certificate whose SHA-256 is this, in lower-case hex: the peer's own, or its CA's.
    Fingerprint(String),
    /// What browsers believe.
    Public,
}

/// TLS for a client that believes this.
///
/// # Errors
/// [`KeyError::Make`] if a CA cannot be used.
pub fn client_config(proof: &Proof) -> Result<Arc<ClientConfig>, KeyError> {
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let config = config.map_err(|error| unmade(&error))?;
    let mut config = match proof {
        Proof::Public => {
            let roots = webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect::<RootCertStore>();
            config.with_root_certificates(roots)
        }
        proof => {
            let verifier = PeerVerifier {
                proof: proof.clone(),
                provider,
            };
            config.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
    }
    .with_no_client_auth();
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

/// Believes certificates of chosen CAs for the name that was asked or for `cluster.peer`, and pinned ones for any name.
#[derive(Debug)]
struct PeerVerifier {
    proof: Proof,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authorities = match &self.proof {
            Proof::Authorities(authorities) => authorities.clone(),
            Proof::Fingerprint(pinned) if hex256(end_entity) == *pinned => return Ok(ServerCertVerified::assertion()),
            Proof::Fingerprint(pinned) => {
                let shown = intermediates.iter().filter(|certificate| hex256(certificate) == *pinned);
                shown.map(|certificate| certificate.clone().into_owned()).collect()
            }
            Proof::Public => Vec::new(),
        };
        let mut roots = RootCertStore::empty();
        let (usable, _) = roots.add_parsable_certificates(authorities);
        if usable == 0 {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider)).build();
        let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
        let verify = |name: &ServerName<'_>| verifier.verify_server_cert(end_entity, intermediates, name, ocsp_response, now);
        let of_cluster = ServerName::try_from(SERVER_NAME).expect("the constant is a DNS name");
        verify(server_name).or_else(|error| verify(&of_cluster).map_err(|_| error))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify(shown: &CertifiedKey, name: &str, proof: Proof) -> Result<ServerCertVerified, Error> {
        let verifier = PeerVerifier {
            proof,
            provider: Arc::new(ring::default_provider()),
        };
        let name = ServerName::try_from(name.to_owned()).expect("a name");
        verifier.verify_server_cert(&shown.cert[0], &shown.cert[1..], &name, &[], UnixTime::now())
    }

    #[test]
    fn a_peer_is_believed_by_its_clusters_ca_or_by_a_pinned_certificate() {
        let (key, other) = (ClusterKey::generate().expect("a key"), ClusterKey::generate().expect("a key"));
        let certificate = HttpsCertificate::of_cluster(&key, vec!["db7".into(), "10.0.0.7".into()]).expect("a certificate");
        let shown = certificate.shown();
        let of = |key: &ClusterKey| Proof::Authorities(key.authorities().to_vec());
        for name in ["db7", "10.0.0.7", "a-name-in-front-of-it.example"] {
            verify(&shown, name, of(&key)).expect(name);
            assert!(verify(&shown, name, of(&other)).is_err(), "{name}");
            for pinned in &shown.cert {
                verify(&shown, name, Proof::Fingerprint(hex256(pinned))).expect(name);
            }
            assert!(verify(&shown, name, Proof::Fingerprint(hex256(b"x"))).is_err(), "{name}");
        }
        // A copy of the CA from before a rotation is still good, and one that was made after it.
        let rotated = key.rotated().expect("a key");
        certificate.take_up(&rotated).expect("is taken up");
        verify(&certificate.shown(), "db7", of(&key)).expect("an old copy");
        verify(&certificate.shown(), "db7", of(&rotated)).expect("a new copy");
        assert!(!rotated.certificates().contains("PRIVATE"));
        assert_eq!(rotated.certificates().matches("BEGIN CERTIFICATE").count(), 2);
        certificate.take_up(&other).expect("is taken up");
        assert!(verify(&certificate.shown(), "db7", of(&key)).is_err());
        certificate.server_config().expect("a configuration");
    }

    #[test]
    fn a_certificate_from_files_is_read_again_when_it_was_renewed() {
        let folder = tempfile::tempdir().expect("a folder");
        let [certificate, private_key] = ["c.pem", "k.pem"].map(|name| folder.path().join(name));
        let renew = || {
            let made = rcgen::generate_simple_self_signed(vec!["db7".into()]).expect("a certificate");
            std::fs::write(&certificate, made.cert.pem()).expect("is written");
            std::fs::write(&private_key, made.signing_key.serialize_pem()).expect("is written");
        };
        renew();
        let shown = HttpsCertificate::of_files(&certificate, &private_key).expect("is read");
        assert!(!shown.read_again().expect("is read"));
        renew();
        assert!(shown.read_again().expect("is read"));
        std::fs::write(&certificate, "nothing").expect("is written");
        assert!(shown.read_again().is_err());
    }
}
