//! Connects the command line to a peer over any transport, and verifies that a trusted user runs that peer.
//!
//! Jobs contain passwords, and tokens are equally sensitive. While a peer is down, any user can take over its port or create a
//! folder with a socket. Passwords and tokens are therefore sent only to a local process with a trusted owner. Root and the
//! caller are trusted, and so is any user whom one of them has designated.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::{Uid, User, geteuid};
use peer_flow::login::secrets::fingerprint;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::api::socket_owner::{self, OwnSocket};
use crate::cli::address::{PACKAGE_FOLDER, PeerAddress};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::node;
use crate::node::flags::NodeFlags;
use crate::transport::https::{Proof, certificates_in, client_config};

/// Connection timeout. It is long enough for a peer that is reached through a tunnel.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// How long to wait for the peer to accept the connection. The user who runs the peer cannot be determined until it does.
const ACCEPT_MAX: Duration = Duration::from_secs(1);

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// What the command line trusts when it connects to a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trust {
    /// Whether any local user may answer. True if the request contains no secrets and changes nothing.
    pub trusts_any_peer: bool,
    /// The value of `--ca`: a certificate file, or `sha256:…`. If `None`, the cluster key is used, provided that this machine has
    /// it.
    pub ca: Option<String>,
    /// `--peer-user`: who runs the peer on this machine when it is neither root nor the caller.
    pub peer_user: Option<String>,
}

/// Connects to a peer and verifies its identity.
///
/// # Errors
/// No peer answers (exit 3), or the other end cannot be verified as a trusted peer.
pub(crate) async fn connect(address: &PeerAddress, trust: &Trust) -> Result<Box<dyn Duplex>, CommandError> {
    let silent = |error: &io::Error| no_peer(address, &error.to_string());
    match address {
        PeerAddress::Socket { path, is_named } => {
            let stream = UnixStream::connect(path).await.map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => no_peer(
                    address,
                    "permission denied: only root, the socket's owner and members of its group may use the socket",
                ),
                _ => silent(&error),
            })?;
            let owner = stream.peer_cred().map_err(|error| silent(&error))?.uid();
            let folder = path.parent().filter(|_| *is_named);
            check_owner(address, owner, folder, trust)?;
            Ok(Box::new(stream))
        }
        PeerAddress::Tcp { host, port, is_tls } => {
            let target = (host.trim_start_matches('[').trim_end_matches(']'), *port);
            let late = || io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
            let connected = timeout(CONNECT_MAX, TcpStream::connect(target)).await;
            let stream = connected.unwrap_or_else(|_| Err(late())).map_err(|error| silent(&error))?;
            if *is_tls {
                return encrypt(address, target.0, stream, trust).await;
            }
            let own = stream.local_addr();
            let other = stream.peer_addr();
            let own = own.map_err(|error| silent(&error))?;
            let other = other.map_err(|error| silent(&error))?;
            let is_here = other.ip().to_canonical().is_loopback() && socket_owner::is_supported();
            if is_here && !trust.trusts_any_peer {
                let socket = OwnSocket::new(&stream, own, other).map_err(|error| silent(&error))?;
                let owner = acceptor(&socket).await;
                let owner = owner.ok_or_else(|| no_peer(address, "the port is open, but no process accepts the connection"))?;
                check_owner(address, owner, Some(Path::new(PACKAGE_FOLDER)), trust)?;
            }
            Ok(Box::new(stream))
        }
    }
}

/// Returns the uid of the process that accepted the connection; `None` if it was not accepted in time.
async fn acceptor(socket: &OwnSocket) -> Option<u32> {
    let deadline = Instant::now() + ACCEPT_MAX;
    loop {
        let owner = socket.remote_uid();
        if owner.is_some() || Instant::now() >= deadline {
            return owner;
        }
        sleep(Duration::from_millis(2)).await;
    }
}

async fn encrypt(address: &PeerAddress, host: &str, stream: TcpStream, trust: &Trust) -> Result<Box<dyn Duplex>, CommandError> {
    let proof = proof(trust)?;
    let config = client_config(&proof).map_err(CommandError::failed)?;
    let name = ServerName::try_from(host.to_owned()).map_err(|error| no_peer(address, &error.to_string()))?;
    let shaken = timeout(CONNECT_MAX, TlsConnector::from(Arc::clone(&config)).connect(name, stream)).await;
    match shaken {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        Ok(Err(error)) if error.get_ref().is_some_and(is_unverified) => Err(unverified(address, &error, &proof)),
        Ok(Err(error)) => Err(no_peer(address, &format!("the TLS handshake failed: {error}"))),
        Err(_) => Err(no_peer(address, "the TLS handshake timed out")),
    }
}

fn is_unverified(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    matches!(
        error.downcast_ref::<rustls::Error>(),
        Some(rustls::Error::InvalidCertificate(_))
    )
}

/// How a remote peer is verified: `--ca`, or else the cluster key if this machine has it, or else the public CAs.
fn proof(trust: &Trust) -> Result<Proof, CommandError> {
    if let Some(ca) = &trust.ca {
        if let Some(pinned) = fingerprint(ca) {
            return Ok(Proof::Fingerprint(pinned));
        }
        return certificates_in(Path::new(ca))
            .map(Proof::Authorities)
            .map_err(CommandError::failed);
    }
    let here = node::read_config(&NodeFlags::default()).ok().map(|config| config.key_file);
    // Trust only a key file that is owned by root or the caller. Another user could have planted a key in the working directory,
    // or a symlink to one of root's files.
    let is_own = |path: &PathBuf| std::fs::symlink_metadata(path).is_ok_and(|file| [0, geteuid().as_raw()].contains(&file.uid()));
    let package = PathBuf::from(PACKAGE_FOLDER).join("cluster.key");
    let found = here
        .filter(is_own)
        .into_iter()
        .chain([package])
        .find_map(|path| certificates_in(&path).ok());
    Ok(found.map_or(Proof::Public, Proof::Authorities))
}

/// Refuses to send anything to an untrusted local user. The owner of `folder` is trusted.
fn check_owner(address: &PeerAddress, owner: u32, folder: Option<&Path>, trust: &Trust) -> Result<(), CommandError> {
    if trust.trusts_any_peer {
        return Ok(());
    }
    let of_folder = folder
        .and_then(|folder| std::fs::metadata(folder).ok())
        .map(|folder| folder.uid());
    let named = trust.peer_user.as_ref().and_then(|name| User::from_name(name).ok().flatten());
    let chosen = [
        Some(0),
        Some(geteuid().as_raw()),
        of_folder,
        named.map(|user| user.uid.as_raw()),
    ];
    if chosen.contains(&Some(owner)) {
        return Ok(());
    }
    let user = User::from_uid(Uid::from_raw(owner)).ok().flatten();
    let found = format!(
        "the port belongs to user {}",
        user.map_or_else(|| owner.to_string(), |user| user.name)
    );
    let fault = Diagnostic::new(
        ErrorCode::ForeignLocalListener,
        format!("peer at {address}"),
        found,
        "a peer run by root or by you, because any user could take over the port of a stopped peer and read passwords and \
         tokens",
        "give the peer's data folder with --address FOLDER, or the user who runs the peer with --peer-user NAME",
    );
    Err(CommandError::failed(fault))
}

fn unverified(address: &PeerAddress, error: &io::Error, proof: &Proof) -> CommandError {
    let believed = match proof {
        Proof::Authorities(_) => "a certificate signed by the CA that you specified, or by the CA found on this machine",
        Proof::Fingerprint(_) => "the pinned certificate",
        Proof::Public => "a publicly trusted certificate, because --ca is not set and this machine has no cluster key",
    };
    let fix = "use --ca FILE with the cluster's certificate, or --ca sha256:… with its fingerprint. To print the certificate, \
        run `peer keygen --certificates` on a peer";
    let fault = Diagnostic::new(
        ErrorCode::UnprovenPeer,
        format!("certificate of {address}"),
        error.to_string(),
        believed,
        fix,
    );
    CommandError::failed(fault)
}

pub(crate) fn no_peer(address: &PeerAddress, found: &str) -> CommandError {
    let fix = "start a peer with `peer start`. If a peer is already running, set PEER_CONFIG to its configuration file, \
        or give its address with --address or PEER_ADDRESS";
    let what = format!("peer at {address}");
    CommandError::new(
        CommandErrorKind::NoPeer,
        Diagnostic::new(ErrorCode::NoPeerAnswers, what, found, "a peer that answers", fix),
    )
}
