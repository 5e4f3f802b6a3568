//! TLS for database connections: whether a job uses it, and how the server's identity is verified.
//!
//! `preferred` and `required` accept any certificate: they encrypt, but do not prevent a man-in-the-middle attack. `verify-ca`
//! checks the issuer (MySQL's own certificates name no host), and `verify-identity` also checks the host. A pinned certificate
//! needs no further check.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use peer_flow::login::{CertificatePolicy, CertificateVerifier, NameCheck, UnpinnedCertificate, crypto_provider};
use peer_replication::diagnostic::Action;
use peer_replication::job::database::{DatabaseSpec, TlsMode};
use rustls::client::danger::ServerCertVerifier;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use crate::error::Error;
use crate::error::error_fix::pin_fix;

const SET_CA: &str = "set `ca` to the PEM certificate of the CA that signed the server's certificate";

/// The address of each server that has offered TLS to this peer. It grows by one entry per database that a job uses. Clones share
/// the entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsOffers(Arc<Mutex<BTreeSet<String>>>);

impl TlsOffers {
    /// Decides whether a connection switches to TLS. `preferred` allows an unencrypted connection only if the server has never
    /// offered TLS to this peer. Otherwise an attacker could strip the offer and read all later traffic.
    pub(crate) fn is_used(&self, spec: &DatabaseSpec, address: &str, is_offered: bool) -> Result<bool, Error> {
        let address = address.to_owned();
        let mut offered = self.0.lock();
        match spec.tls {
            TlsMode::Disabled => Ok(false),
            _ if is_offered => {
                offered.insert(address);
                Ok(true)
            }
            TlsMode::Preferred if !offered.contains(&address) => Ok(false),
            TlsMode::Preferred => Err(Error::TlsWithdrawn { address }),
            _ => Err(Error::Tls {
                address,
                reason: "the server does not offer TLS".to_owned(),
                fix: Action::manual("enable TLS on the server").note(
                    "To accept plain text instead, add \"plain-text\" to `accept` in a job file without `tls`, or pass \
                     --accept plain-text to `peer submit` or `peer cluster elect`.",
                ),
            }),
        }
    }
}

/// Checks that one of `roots` has issued the first certificate of `chain` for `name`, and that the certificate is valid now.
/// The error is the reason why not.
pub(crate) fn verify_issuer(chain: &[CertificateDer<'_>], roots: RootCertStore, name: &str) -> Result<(), String> {
    let (certificate, intermediates) = chain.split_first().ok_or("the server does not offer TLS")?;
    let name = ServerName::try_from(name).map_err(|error| error.to_string())?;
    CertificateVerifier::new(CertificatePolicy::Signed(roots, NameCheck::Host), None)
        .verify_server_cert(certificate, intermediates, &name, &[], UnixTime::now())
        .map(drop)
        .map_err(|error| error.to_string())
}

/// Builds the TLS client configuration. `identity` is a client certificate with its private key, as PEM.
pub(crate) fn client(spec: &DatabaseSpec, identity: Option<&str>) -> Result<Arc<ClientConfig>, Error> {
    let impossible = |reason: String, fix: Action| Error::Tls {
        address: format!("{}:{}", spec.host, spec.port),
        reason,
        fix,
    };
    let provider = crypto_provider();
    let roots = || roots(spec.tls_ca.as_deref()).map_err(|reason| impossible(reason, Action::edit_job(SET_CA)));
    let policy = match (&spec.tls_certificate, spec.tls) {
        (Some(pinned), _) => CertificatePolicy::Pinned(pinned.clone()),
        (None, TlsMode::Disabled | TlsMode::Preferred | TlsMode::Required) => CertificatePolicy::Any,
        (None, TlsMode::VerifyCa) => CertificatePolicy::Signed(roots()?, NameCheck::Any),
        (None, TlsMode::VerifyIdentity) => CertificatePolicy::Signed(roots()?, NameCheck::Host),
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| impossible(error.to_string(), "report this as a bug".into()))?
        .dangerous()
        .with_custom_certificate_verifier(CertificateVerifier::new(policy, None));
    let Some(pem) = identity.map(str::as_bytes) else {
        return Ok(Arc::new(config.with_no_client_auth()));
    };
    let unusable = |error: &dyn std::fmt::Display| {
        impossible(
            format!("the client certificate cannot be used: {error}"),
            "give the secret a client certificate and its matching key, in PEM format".into(),
        )
    };
    let chain = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(&error))?;
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|error| unusable(&error))?;
    config
        .with_client_auth_cert(chain, key)
        .map(Arc::new)
        .map_err(|error| unusable(&error))
}

/// Explains why the TLS handshake with `address` has failed.
pub(crate) fn handshake_error(address: &str, error: &std::io::Error) -> Error {
    let failed = |reason: String, fix: Action| Error::Tls {
        address: address.to_owned(),
        reason,
        fix,
    };
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if let Some(rustls::Error::Other(other)) = cause
        && let Some(unpinned) = other.0.downcast_ref::<UnpinnedCertificate>()
    {
        return failed(unpinned.to_string(), pin_fix(Some(&unpinned.fingerprint), None));
    }
    let fix = match cause {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            Action::edit_job(SET_CA)
        }
        Some(rustls::Error::InvalidCertificate(_)) => "install a current certificate for this host name on the server".into(),
        // A proxy without a server closes the connection at any time.
        None if error.kind() != std::io::ErrorKind::InvalidData => {
            return Error::lost(address, format!("during the TLS handshake: {error}"));
        }
        _ => Action::manual("on the server, allow TLS 1.3, or TLS 1.2 with an ECDHE cipher such as ECDHE-RSA-AES128-GCM-SHA256")
            .note("If its build has neither, set tls = \"disabled\" in the job file, or add ?tls=disabled to the URL."),
    };
    failed(error.to_string(), fix)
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
    if roots.is_empty() {
        return Err("`ca` contains no certificate".to_owned());
    }
    Ok(roots)
}
