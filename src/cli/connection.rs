//! A connection of the command line with a peer, over whichever way, once it is known that a peer of the right owner is there.
//!
//! Jobs hold passwords, and a token is one. While a peer is down any user may take its port or make a folder with a socket. So before one of
//! them is sent on this machine, whoever answers must be root, the caller, or an owner whom root or the caller chose.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::{Uid, User, geteuid};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::api::socket_owner::{self, OwnSocket};
use crate::cli::address::{PACKAGE_FOLDER, PeerAddress};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::config::secrets::fingerprint;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::node;
use crate::node::flags::NodeFlags;
use crate::transport::https::{Proof, certificates_in, client_config};

/// A peer on the same machine connects at once; one behind a tunnel within this.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// How long a peer may take to accept, which is when its user is known.
const ACCEPT_MAX: Duration = Duration::from_secs(1);

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// What the command line believes of whom it connects to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trust {
    /// Nothing secret goes there and nothing is to be done, so that it does not matter much which user of this machine answers.
    pub is_anybody_fine: bool,
    /// `--ca`: a file with certificates, or `sha256:…`; `None` for the cluster's key, if this machine has it.
    pub ca: Option<String>,
    /// `--peer-user`: who runs the peer on this machine when it is neither root nor the caller.
    pub peer_user: Option<String>,
}

/// Connects.
///
/// # Errors
/// Nobody answers (exit 3), or it is not certain that it is a peer that may be trusted.
pub(crate) async fn connect(address: &PeerAddress, trust: &Trust) -> Result<Box<dyn Duplex>, CommandError> {
    let silent = |error: &io::Error| no_peer(address, &error.to_string());
    match address {
        PeerAddress::Socket { path, is_named } => {
            let stream = UnixStream::connect(path).await.map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => no_peer(address, "you may not use it: only root, its owner and its group may"),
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
            let (own, other) = (stream.local_addr(), stream.peer_addr());
            let (own, other) = (own.map_err(|error| silent(&error))?, other.map_err(|error| silent(&error))?);
            let is_here = other.ip().to_canonical().is_loopback() && socket_owner::is_known_here();
            if is_here && !trust.is_anybody_fine {
                let socket = OwnSocket::of(&stream, own, other).map_err(|error| silent(&error))?;
                let owner = acceptor(&socket).await;
                let owner = owner.ok_or_else(|| no_peer(address, "the port is open, but no process takes the connection"))?;
                check_owner(address, owner, Some(Path::new(PACKAGE_FOLDER)), trust)?;
            }
            Ok(Box::new(stream))
        }
    }
}

/// The user who accepted the connection; `None` if nobody did in time.
async fn acceptor(socket: &OwnSocket) -> Option<u32> {
    let deadline = Instant::now() + ACCEPT_MAX;
    loop {
        let owner = socket.other_user();
        if owner.is_some() || Instant::now() >= deadline {
            return owner;
        }
        sleep(Duration::from_millis(2)).await;
    }
}

async fn encrypt(address: &PeerAddress, host: &str, stream: TcpStream, trust: &Trust) -> Result<Box<dyn Duplex>, CommandError> {
    let proof = proof(trust)?;
    let config = client_config(&proof).map_err(|error| CommandError::failed(error.fault()))?;
    let name = ServerName::try_from(host.to_owned()).map_err(|error| no_peer(address, &error.to_string()))?;
    let shaken = timeout(CONNECT_MAX, TlsConnector::from(Arc::clone(&config)).connect(name, stream)).await;
    match shaken {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        Ok(Err(error)) if error.get_ref().is_some_and(is_unproven) => Err(unproven(address, &error, &proof)),
        Ok(Err(error)) => Err(no_peer(address, &format!("no TLS there: {error}"))),
        Err(_) => Err(no_peer(address, "no TLS in time")),
    }
}

fn is_unproven(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    matches!(
        error.downcast_ref::<rustls::Error>(),
        Some(rustls::Error::InvalidCertificate(_))
    )
}

/// What proves a peer elsewhere: `--ca`, else the cluster's key where this machine has it, else what browsers believe.
fn proof(trust: &Trust) -> Result<Proof, CommandError> {
    let unusable = |error: crate::transport::key::KeyError| CommandError::failed(error.fault());
    if let Some(ca) = &trust.ca {
        if let Some(pinned) = fingerprint(ca) {
            return Ok(Proof::Fingerprint(pinned));
        }
        return certificates_in(Path::new(ca)).map(Proof::Authorities).map_err(unusable);
    }
    let here = node::read_config(&NodeFlags::default()).ok().map(|config| config.key_file);
    // Anybody may have put a key into the folder where the caller happens to be, or a link to a file of root's.
    let is_own = |path: &PathBuf| std::fs::symlink_metadata(path).is_ok_and(|file| [0, geteuid().as_raw()].contains(&file.uid()));
    let package = PathBuf::from(PACKAGE_FOLDER).join("cluster.key");
    let found = here
        .filter(is_own)
        .into_iter()
        .chain([package])
        .find_map(|path| certificates_in(&path).ok());
    Ok(found.map_or(Proof::Public, Proof::Authorities))
}

/// Refuses to say anything to a user of this machine whom nobody chose. `folder`: its owner counts as chosen.
fn check_owner(address: &PeerAddress, owner: u32, folder: Option<&Path>, trust: &Trust) -> Result<(), CommandError> {
    if trust.is_anybody_fine {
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
    let found = format!("user {} answers", user.map_or_else(|| owner.to_string(), |user| user.name));
    let fault = Fault::new(
        ErrorCode::ForeignLocalListener,
        format!("peer at {address}"),
        found,
        "a peer run by root or by you: any user may take the port of a peer that is down, and would read passwords and tokens",
        "name the peer's data folder, --address FOLDER, or the user who runs the peer, --peer-user NAME",
    );
    Err(CommandError::failed(fault))
}

fn unproven(address: &PeerAddress, error: &io::Error, proof: &Proof) -> CommandError {
    let believed = match proof {
        Proof::Authorities(_) => "a certificate of the CA that was given or found here",
        Proof::Fingerprint(_) => "the certificate that was pinned",
        Proof::Public => "a certificate that browsers believe, since neither --ca nor the cluster's key is here",
    };
    let fix = "name what proves it: --ca FILE with the cluster's certificate (`peer keygen --certificates` on a peer prints it), or \
               --ca sha256:… with its fingerprint";
    let fault = Fault::new(
        ErrorCode::UnprovenPeer,
        format!("certificate of {address}"),
        error.to_string(),
        believed,
        fix,
    );
    CommandError::failed(fault)
}

pub(crate) fn no_peer(address: &PeerAddress, found: &str) -> CommandError {
    let fix = "start one with `peer start`, or name another with --address or PEER_ADDRESS";
    let what = format!("peer at {address}");
    CommandError::new(
        CommandErrorKind::NoPeer,
        Fault::new(ErrorCode::NoPeerAnswers, what, found, "a peer that answers", fix),
    )
}
