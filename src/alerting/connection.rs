//! Connections to a receiver's server, loading of the receiver's secret, and delivery errors.
//!
//! The secret file and the CA file are read on each use, so they can be replaced while the peer runs.

use std::io;
use std::process::ExitStatus;
use std::sync::Arc;

use peer_flow::login::secrets::{SecretError, read_password_file};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::config::receivers::{ReceiverServer, ReceiverTls};

/// Why a delivery failed. No variant contains a URL or response text, because either may include a credential.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("cannot reach the receiver: {0}")]
    Io(#[from] io::Error),
    #[error("the receiver timed out")]
    Late(#[from] tokio::time::error::Elapsed),
    #[error("`secret_file`: {0}; {fix}", fix = .0.fix())]
    Secret(#[from] SecretError),
    #[error("cannot read `ca` as PEM certificates: {0}")]
    Authorities(#[from] rustls_pki_types::pem::Error),
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("cannot build a valid request from `url`, `headers` and the secret: {0}")]
    Request(#[from] ureq::http::Error),
    #[error("the HTTP request failed: {0}")]
    Http(ureq::Error),
    #[error("the request or the response is not valid HTTP")]
    Protocol,
    #[error("the environment variable {0} is not an http or https URL")]
    Proxy(&'static str),
    #[error("the server rejected {step} with {code}")]
    Refused { step: &'static str, code: String },
    #[error("the command failed with {0}")]
    Exit(ExitStatus),
}

pub(super) type ReceiverStream = Either<TcpStream, TlsStream<TcpStream>>;

/// Connects to the server, and starts TLS immediately if the server uses implicit TLS.
pub(super) async fn connect(server: &ReceiverServer) -> Result<ReceiverStream, DeliveryError> {
    let stream = Either::Left(TcpStream::connect((server.host.as_str(), server.port)).await?);
    match server.tls {
        ReceiverTls::Implicit => encrypt(server, stream).await,
        ReceiverTls::None | ReceiverTls::StartTls => Ok(stream),
    }
}

/// Upgrades the stream to TLS, and verifies the server's host name.
pub(super) async fn encrypt(server: &ReceiverServer, stream: ReceiverStream) -> Result<ReceiverStream, DeliveryError> {
    let Either::Left(clear) = stream else { return Ok(stream) };
    let mut roots = RootCertStore::empty();
    match &server.ca {
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        Some(file) => {
            for certificate in CertificateDer::pem_file_iter(file)? {
                roots.add(certificate?)?;
            }
        }
    }
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from(server.host.clone()).map_err(io::Error::other)?;
    Ok(Either::Right(
        TlsConnector::from(Arc::new(config)).connect(name, clear).await?,
    ))
}

/// Returns the server's secret, which is empty if it has none.
pub(super) fn secret_of(server: &ReceiverServer) -> Result<String, SecretError> {
    server.secret_file.as_deref().map_or(Ok(String::new()), read_password_file)
}
