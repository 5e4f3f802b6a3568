//! Mutual TLS 1.3 from a cluster key: who may connect and who is believed to be who.
//!
//! Feeds `quic` with the two rustls configurations. Both ends must show a certificate signed by one of the cluster's CAs.
//! The name of a server is not known before the handshake (seeds are addresses), so the verifier checks the chain only
//! and `peer_of` reads the node id from the certificate that was verified.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::core::ids::NodeId;
use crate::transport::error::TransportError;
use crate::transport::key::{ClusterKey, KeyError, Leaf, node_id_in};

/// Application protocol of the handshake: anything else on the port ends before the first stream.
const PROTOCOL: &[u8] = b"peer/1";

/// Name put into the client's handshake. Nobody looks at it: identity is in the certificate.
pub(crate) const SERVER_NAME: &str = "cluster.peer";

pub(crate) struct TlsConfigs {
    pub client: rustls::ClientConfig,
    pub server: rustls::ServerConfig,
}

/// Makes both sides with fresh certificates for this peer.
///
/// # Errors
/// [`KeyError`] when the node id or a CA cannot be used.
pub(crate) fn configs(key: &ClusterKey, node_id: &NodeId) -> Result<TlsConfigs, KeyError> {
    let made = |reason: String| KeyError::Make {
        what: "TLS configuration",
        reason,
    };
    let provider = Arc::new(ring::default_provider());
    let mut roots = RootCertStore::empty();
    for authority in key.authorities() {
        roots.add(authority.clone()).map_err(|error| made(error.to_string()))?;
    }
    let roots = Arc::new(roots);
    let leaves = Arc::new(Leaves::new(key.leaves(node_id)?, &provider).map_err(|error| made(error.to_string()))?);
    let client = client(&provider, &roots, leaves.clone());
    let mut client = client.map_err(|error| made(error.to_string()))?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build();
    let verifier = verifier.map_err(|error| made(error.to_string()))?;
    let server = rustls::ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]);
    let server = server.map_err(|error| made(error.to_string()))?;
    let mut server = server.with_client_cert_verifier(verifier).with_cert_resolver(leaves);
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    server.alpn_protocols = vec![PROTOCOL.to_vec()];
    // Every handshake shows certificates: a resumed one would outlive a rotation of the key.
    client.resumption = Resumption::disabled();
    server.send_tls13_tickets = 0;
    Ok(TlsConfigs { client, server })
}

fn client(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    leaves: Arc<Leaves>,
) -> Result<rustls::ClientConfig, rustls::Error> {
    let verifier = Arc::new(ClusterVerifier {
        roots: roots.clone(),
        subjects: roots.subjects(),
        algorithms: provider.signature_verification_algorithms,
    });
    Ok(rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(leaves))
}

/// This peer's certificates, the newest first, each with the name of the CA that signed it. While a rotation is under way the other end
/// says which CAs it trusts and is shown a certificate of one of them.
#[derive(Debug)]
struct Leaves(Vec<(DistinguishedName, Arc<CertifiedKey>)>);

impl Leaves {
    fn new(leaves: Vec<Leaf>, provider: &CryptoProvider) -> Result<Self, rustls::Error> {
        let signed = leaves.into_iter().map(|leaf| {
            let mut authority = RootCertStore::empty();
            authority.add(leaf.authority)?;
            let name = authority.subjects().remove(0);
            let certified = CertifiedKey::from_der(leaf.chain, leaf.private_key, provider)?;
            Ok((name, Arc::new(certified)))
        });
        Ok(Self(signed.collect::<Result<_, rustls::Error>>()?))
    }

    /// The newest certificate of a trusted CA. An end that trusts none of them is shown the oldest, and reports the mismatch of keys.
    fn trusted_by(&self, authorities: &[&[u8]]) -> Option<Arc<CertifiedKey>> {
        let trusted = self.0.iter().find(|(name, _)| authorities.contains(&name.as_ref()));
        trusted.or(self.0.last()).map(|(_, certified)| certified.clone())
    }
}

impl ResolvesClientCert for Leaves {
    fn resolve(&self, authorities: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.trusted_by(authorities)
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

impl ResolvesServerCert for Leaves {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let authorities = hello.certificate_authorities().unwrap_or_default();
        self.trusted_by(&authorities.iter().map(AsRef::as_ref).collect::<Vec<_>>())
    }
}

/// The node id that the other end proved.
///
/// # Errors
/// [`TransportError::Nameless`] for a certificate that no peer made for itself.
pub(crate) fn peer_of(connection: &quinn::Connection) -> Result<NodeId, TransportError> {
    let addr: SocketAddr = connection.remote_address();
    let node = chain_of(connection).first().and_then(node_id_in);
    node.ok_or(TransportError::Nameless { addr })
}

/// Returns the certificates that the other end showed, its own first.
pub(super) fn chain_of(connection: &quinn::Connection) -> Vec<CertificateDer<'static>> {
    let chain = connection.peer_identity().and_then(|any| any.downcast().ok());
    chain.map_or_else(Vec::new, |chain| *chain)
}

/// Accepts a server whose certificate one of the cluster's CAs signed, whatever its name.
#[derive(Debug)]
struct ClusterVerifier {
    roots: Arc<RootCertStore>,
    /// The names of the roots: the other end chooses its certificate by them.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ClusterVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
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

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        Some(&self.subjects)
    }
}
