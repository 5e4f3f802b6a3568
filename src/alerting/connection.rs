//! The connection to a receiver's server, its secret, and what can go wrong with a delivery.
//!
//! The files of the secret and the CA are read each time, so they can be replaced while the peer runs.

use std::io;
use std::process::ExitStatus;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::config::receivers::{ReceiverServer, ReceiverTls};
use crate::config::secrets::{SecretError, read_password_file};

/// Why a notification is still due. No variant holds a URL or the text of an answer, since either may contain a credential.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("the receiver was not reached: {0}")]
    Io(#[from] io::Error),
    #[error("the receiver did not finish in time")]
    Late(#[from] tokio::time::error::Elapsed),
    #[error("`secret_file`: {0}; {fix}", fix = .0.fix())]
    Secret(#[from] SecretError),
    #[error("`ca` cannot be read as certificates in PEM form: {0}")]
    Authorities(#[from] rustls_pki_types::pem::Error),
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
    #[error("`url`, `headers` and the secret make no valid request: {0}")]
    Request(#[from] hyper::http::Error),
    #[error("the HTTP request failed: {0}")]
    Http(#[from] hyper::Error),
    #[error("the server answered {step} with {code}, which is no success")]
    Refused { step: &'static str, code: String },
    #[error("the command ended with {0}, expected 0")]
    Exit(ExitStatus),
}

pub(super) type ReceiverStream = Either<TcpStream, TlsStream<TcpStream>>;

/// Connects, with TLS if that begins with the connection.
pub(super) async fn connect(server: &ReceiverServer) -> Result<ReceiverStream, DeliveryError> {
    let stream = Either::Left(TcpStream::connect((server.host.as_str(), server.port)).await?);
    match server.tls {
        ReceiverTls::Implicit => encrypt(server, stream).await,
        ReceiverTls::None | ReceiverTls::StartTls => Ok(stream),
    }
}

/// Begins TLS, in which the server must prove its name.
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
