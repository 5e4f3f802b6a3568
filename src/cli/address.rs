//! Finds the peer that a command is sent to: `--address`, or else the socket of a local peer, or else the default port.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::config::access::SOCKET_NAME;
use crate::node;
use crate::node::flags::NodeFlags;

/// The HTTP port when an address names none.
const PORT_DEFAULT: u16 = 7422;
pub(crate) const PACKAGE_FOLDER: &str = "/var/lib/peer";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAddress {
    Socket {
        path: PathBuf,
        /// Whether the socket's folder was chosen by the user or by root. If not, the folder was only found by searching, and may
        /// belong to an untrusted user.
        is_named: bool,
    },
    Tcp {
        /// A name or an address, in brackets for IPv6.
        host: String,
        port: u16,
        /// Whether to use HTTPS.
        is_tls: bool,
    },
}

impl PeerAddress {
    /// Parses `--address`. `unix:PATH` or a plain path names a socket or a peer's data folder.
    /// `HOST[:PORT]` uses HTTPS unless the host is this machine; the prefix `http://` or `https://` overrides that.
    pub fn parse(text: &str) -> Self {
        let (rest, is_tls) = match (text.strip_prefix("http://"), text.strip_prefix("https://")) {
            (Some(rest), _) => (rest, Some(false)),
            (_, Some(rest)) => (rest, Some(true)),
            _ => (text, None),
        };
        let path = text
            .strip_prefix("unix:")
            .or((is_tls.is_none() && text.contains('/')).then_some(text));
        if let Some(path) = path {
            let path = PathBuf::from(path);
            let path = if path.is_dir() { path.join(SOCKET_NAME) } else { path };
            return Self::Socket { path, is_named: true };
        }
        let bare = rest.trim_end_matches('/');
        let named = bare
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty() && (!host.contains(':') || host.ends_with(']')));
        let named = named.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = named.unwrap_or((bare, PORT_DEFAULT));
        Self::Tcp {
            host: host.to_owned(),
            port,
            is_tls: is_tls.unwrap_or_else(|| !is_loopback(host)),
        }
    }

    /// Returns the addresses to try if the user named no peer. The first is the data folder configured through `PEER_CONFIG` and
    /// `PEER_DATA_DIR`; without those, it is the folder that `peer start` would create here. The second is the data folder of an
    /// installed package, and the last is the default port.
    pub fn defaults() -> Vec<Self> {
        let here = node::read_config(&NodeFlags::default()).ok().map(|config| config.socket());
        let is_named = is_peer_configured();
        // Treat the package's folder as named, so that its owner is trusted. Its parent folder belongs to root, so only root can
        // have chosen that owner.
        let package = Path::new(PACKAGE_FOLDER).join(SOCKET_NAME);
        let sockets = here.map(|path| (path, is_named)).into_iter().chain([(package, true)]);
        let sockets = sockets.filter(|(path, _)| path.exists());
        let sockets = sockets.map(|(path, is_named)| Self::Socket { path, is_named });
        sockets.chain([Self::parse("127.0.0.1")]).collect()
    }

    /// Whether traffic to this address can be read in transit.
    pub fn is_insecure(&self) -> bool {
        matches!(self, Self::Tcp { host, is_tls: false, .. } if !is_loopback(host))
    }

    pub fn is_plaintext(&self) -> bool {
        matches!(self, Self::Tcp { is_tls: false, .. })
    }

    pub fn host(&self) -> String {
        match self {
            Self::Socket { .. } => "localhost".to_owned(),
            Self::Tcp { host, port, .. } => format!("{host}:{port}"),
        }
    }
}

impl std::fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Socket { path, .. } => write!(f, "{}", path.display()),
            Self::Tcp {
                host,
                port,
                is_tls: true,
            } => write!(f, "https://{host}:{port}"),
            Self::Tcp { host, port, .. } => write!(f, "{host}:{port}"),
        }
    }
}

/// Whether the environment names the configuration or the data folder of a local peer.
pub(super) fn is_peer_configured() -> bool {
    ["PEER_CONFIG", "PEER_DATA_DIR"]
        .iter()
        .any(|name| std::env::var_os(name).is_some())
}

fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_scheme_and_port() {
        let cases = [
            ("10.0.0.1", "https://10.0.0.1:7422"),
            ("http://10.0.0.1:80/", "10.0.0.1:80"),
            ("[::1]", "[::1]:7422"),
            ("[::1]:9", "[::1]:9"),
            ("localhost:9", "localhost:9"),
            ("https://db7", "https://db7:7422"),
            ("db7:1", "https://db7:1"),
            ("unix:/x/peer.sock", "/x/peer.sock"),
            ("./x.sock", "./x.sock"),
        ];
        for (given, expected) in cases {
            assert_eq!(PeerAddress::parse(given).to_string(), expected);
        }
        let folder = tempfile::tempdir().expect("a folder");
        let named = PeerAddress::parse(&folder.path().display().to_string());
        assert_eq!(named.to_string(), folder.path().join("peer.sock").display().to_string());
        assert!(PeerAddress::parse("http://db7").is_insecure());
        assert!(!PeerAddress::parse("127.0.0.1").is_insecure());
    }
}
