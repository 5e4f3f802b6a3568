//! The only implementation of logging in to a MySQL server: TCP or a Unix socket, TLS, and authentication.
//!
//! The binlog dump uses the connection directly; `driver_proxy` hands it to the driver.

use std::path::Path;
use std::time::Duration;

use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize;
use peer_flow::login::credentials::{Credentials, UnusableSecret};
use peer_flow::login::secrets::read_ca;
use peer_flow::login::{ServerTrust, TrustedCa};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode};
use peer_replication::redactable;
use peer_replication::scope::AllowedSchemas;
use peer_schema::stable_hash::hex256;
use rustls_pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::error::Error;
use crate::protocol::authentication::{Authentication, Identity};
use crate::protocol::packet_socket::PacketSocket;
use crate::protocol::tls::{self, TlsOffers};
use crate::protocol::unix_socket;

/// Collation ID of `utf8mb4_general_ci`, which every server supports.
const COLLATION: u8 = 45;
const ER_ACCESS_DENIED: u16 = 1045;
/// Idle time after which TCP keepalive probes start.
const KEEPALIVE: Duration = Duration::from_secs(10);
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// MySQL Router closes the connection of a client without `CLIENT_PLUGIN_AUTH`.
const INSPECTION_CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_PROTOCOL_41
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH);
/// One made-up account in three gets a plugin without a key.
const KEY_ATTEMPTS_MAX: u32 = 20;

pub(crate) struct ClientOptions {
    pub(crate) capabilities: CapabilityFlags,
    pub(crate) packet_bytes_max: u32,
}

pub(crate) struct PendingLogin<'a> {
    spec: &'a DatabaseSpec,
    packets: PacketSocket,
    greeting: Vec<u8>,
}

/// An authenticated connection, ready for commands.
pub(crate) struct LoggedIn {
    pub(crate) packets: PacketSocket,
    /// The OK packet with which the server accepted the login.
    pub(crate) ok: Vec<u8>,
    pub(crate) identity: Identity,
    /// The version in the greeting.
    pub(crate) version: String,
}

impl<'a> PendingLogin<'a> {
    /// Connects to `socket`, or else to the host and port of `spec`, and reads the greeting.
    pub(crate) async fn connect(spec: &'a DatabaseSpec, socket: Option<&Path>) -> Result<Self, Error> {
        let mut packets = match socket {
            Some(path) => {
                let address = path.display().to_string();
                let stream = unix_socket::connect(path).await;
                PacketSocket::new(stream.map_err(|error| Error::unreachable(address.clone(), error))?, address)
            }
            None => connect_tcp(spec).await?,
        };
        let greeting = packets.read_response("connect").await?;
        Ok(Self { spec, packets, greeting })
    }

    pub(crate) fn greeting(&self) -> &[u8] {
        &self.greeting
    }

    /// Switches to TLS, authenticates, and waits until the login is accepted.
    pub(crate) async fn log_in(
        self,
        credentials: &Credentials,
        offers: &TlsOffers,
        terms: ClientOptions,
    ) -> Result<LoggedIn, Error> {
        let Self {
            spec,
            mut packets,
            greeting,
        } = self;
        let address = packets.address().to_owned();
        let greeting = parse_greeting(&greeting, &packets)?;
        let offered = greeting.capabilities();
        let mut capabilities = terms.capabilities & offered;
        capabilities.remove(CapabilityFlags::CLIENT_SSL);
        let mut chain = Vec::new();
        let is_offered = offered.contains(CapabilityFlags::CLIENT_SSL);
        if credentials.trust.checks_certificate() && is_offered || offers.is_used(spec, &address, is_offered)? {
            capabilities.insert(CapabilityFlags::CLIENT_SSL);
            let client = tls::client(spec, credentials.client_identity.as_deref())?;
            let request = SslRequest::new(capabilities, terms.packet_bytes_max, COLLATION);
            packets.write(&serialized(&request)).await?;
            chain = packets.secure(client, &spec.host).await?;
        }
        let identity = match identify(spec, credentials, &address, &chain) {
            Ok(identity) => identity,
            Err(error) => {
                let terms = ClientOptions { capabilities, ..terms };
                drop(timeout(Duration::from_secs(1), abandon(packets, terms)).await);
                return Err(error);
            }
        };
        let plugin = match greeting.auth_plugin() {
            Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
            _ => AuthPlugin::MysqlNativePassword,
        };
        let mut nonce = greeting.scramble_1_ref().to_vec();
        nonce.extend_from_slice(greeting.scramble_2_ref().unwrap_or_default());
        nonce.resize(20, 0);
        let proof = plugin.gen_data(Some(&credentials.password), &nonce);
        let response = HandshakeResponse::new(
            proof.as_deref(),
            greeting.server_version_parsed().unwrap_or_default(),
            Some(spec.user.as_bytes()),
            None::<Vec<u8>>,
            Some(plugin.clone()),
            capabilities,
            None,
            terms.packet_bytes_max,
        );
        packets.write(&serialized(&response)).await?;
        let authentication = Authentication {
            address: &address,
            user: &spec.user,
            password: &credentials.password,
            identity: &identity,
            allows_cleartext: credentials.trust.cleartext,
            public_keys: &credentials.trust.public_keys,
        };
        let version = greeting.server_version_str().into_owned();
        let mut ok = authentication.run(&mut packets, nonce).await;
        if let Err(Error::Server {
            code: ER_ACCESS_DENIED,
            message,
            ..
        }) = &mut ok
            && version.ends_with("-router")
            && !chain.is_empty()
        {
            *message = redactable!(
                "{}; a correct password is also denied if MySQL Router has server_ssl_mode = DISABLED",
                &*message
            );
        }
        Ok(LoggedIn {
            packets,
            ok: ok?,
            identity,
            version,
        })
    }
}

async fn connect_tcp(spec: &DatabaseSpec) -> Result<PacketSocket, Error> {
    let address = format!("{}:{}", spec.host, spec.port);
    let unreachable = |error: std::io::Error| Error::unreachable(address.clone(), error);
    let tcp = TcpStream::connect((spec.host.as_str(), spec.port))
        .await
        .map_err(unreachable)?;
    tcp.set_nodelay(true).map_err(unreachable)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    SockRef::from(&tcp).set_tcp_keepalive(&keepalive).map_err(unreachable)?;
    Ok(PacketSocket::new(tcp, address))
}

fn parse_greeting<'a>(greeting: &'a [u8], packets: &PacketSocket) -> Result<HandshakePacket<'a>, Error> {
    ParseBuf(greeting)
        .parse(())
        .map_err(|_| packets.lost("the server did not send a valid MySQL handshake"))
}

/// Decides whether the server is verified. `chain` is empty without TLS. Fails if the secret is meant for a different server.
fn identify(
    spec: &DatabaseSpec,
    credentials: &Credentials,
    address: &str,
    chain: &[CertificateDer<'_>],
) -> Result<Identity, Error> {
    let trust = &credentials.trust;
    let certificate = chain.first().map(|certificate| hex256(certificate));
    let secret = match &spec.password {
        Secret::Named(name) => Some(name.clone()),
        Secret::Text(_) | Secret::CommandLine(_) => None,
    };
    let is_trusted = certificate.is_some() && credentials.trusts(spec, certificate.as_deref());
    if !trust.certificates.is_empty() && !is_trusted {
        return Err(Error::PinMismatch {
            address: address.to_owned(),
            certificate,
            secret: secret.unwrap_or_default(),
        });
    }
    if let Some(ca) = &trust.ca {
        require_issuer(spec, ca, chain)?;
    }
    Ok(if is_trusted || trust.ca.is_some() {
        Identity::Proven
    } else if trust.socket.is_some() {
        Identity::Socket { certificate }
    } else {
        Identity::Unproven { certificate, secret }
    })
}

fn require_issuer(spec: &DatabaseSpec, ca: &TrustedCa, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
    let roots = read_ca(&ca.file).map_err(|error| UnusableSecret::new(spec, error))?;
    let name = ca.server_name.as_ref().unwrap_or(&spec.host);
    tls::verify_issuer(chain, roots, name).map_err(|reason| {
        Error::refused(Diagnostic::new(
            ErrorCode::UnprovenServer,
            format!("database {}:{}", spec.host, spec.port),
            format!("the server has no valid certificate for `{name}` from the secret's CA: {reason}"),
            "",
            format!("install a certificate for `{name}` from that CA on the server"),
        ))
    })
}

/// Logs in with a dummy user name and no password, which the server refuses cleanly. Aborting the handshake instead would count
/// towards `max_connect_errors`.
async fn abandon(mut packets: PacketSocket, terms: ClientOptions) -> Result<(), Error> {
    let anonymous = Authentication {
        address: "",
        user: "peer-refuses-certificate",
        password: "",
        identity: &Identity::Unproven {
            certificate: None,
            secret: None,
        },
        allows_cleartext: false,
        public_keys: &[],
    };
    let response = HandshakeResponse::new(
        None::<&[u8]>,
        (8, 0, 0),
        Some(anonymous.user.as_bytes()),
        None::<Vec<u8>>,
        Some(AuthPlugin::CachingSha2Password),
        terms.capabilities,
        None,
        terms.packet_bytes_max,
    );
    packets.write(&serialized(&response)).await?;
    anonymous.run(&mut packets, Vec::new()).await.map(drop)
}

/// Returns the SHA-256 of a server's certificate in hex; `None` if the server offers no TLS. Does not log in.
///
/// # Errors
/// The server cannot be reached, or is not a MySQL server.
pub async fn server_certificate(host: &str, port: u16) -> Result<Option<String>, Error> {
    issued_certificate(host, port, None).await
}

/// Like `server_certificate`, but also fails if `ca` is given and has not issued the certificate for this server.
pub async fn issued_certificate(host: &str, port: u16, ca: Option<&TrustedCa>) -> Result<Option<String>, Error> {
    let spec = anonymous_at(host, port);
    let inspection = async {
        let server = PendingLogin::connect(&spec, None).await?;
        let mut packets = server.packets;
        let greeting = parse_greeting(&server.greeting, &packets)?;
        if !greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
            return Ok(Vec::new());
        }
        let capabilities = INSPECTION_CAPABILITIES | CapabilityFlags::CLIENT_SSL;
        packets
            .write(&serialized(&SslRequest::new(capabilities, 1 << 24, COLLATION)))
            .await?;
        let shown = packets.secure(tls::client(&spec, None)?, host).await?;
        packets.close().await;
        Ok(shown)
    };
    let late = Error::unreachable(
        format!("{host}:{port}"),
        format!("no answer within {} s", INSPECTION_TIMEOUT.as_secs()),
    );
    let chain = timeout(INSPECTION_TIMEOUT, inspection).await.unwrap_or(Err(late))?;
    if let Some(ca) = ca {
        require_issuer(&spec, ca, &chain)?;
    }
    Ok(chain.first().map(|certificate| hex256(certificate)))
}

/// Returns the SHA-256 in hex of the RSA key that a server offers on a connection without TLS; `None` if it offers none.
///
/// The key is part of a login, so this fails some logins with made-up accounts. A server chooses their plugins at random.
pub async fn server_public_key(host: &str, port: u16) -> Option<String> {
    let credentials = Credentials {
        password: "none".to_owned(),
        trust: ServerTrust::default(),
        schemas: AllowedSchemas::default(),
        client_identity: None,
    };
    let inspection = async {
        for attempt in 0..KEY_ATTEMPTS_MAX {
            let spec = DatabaseSpec {
                user: format!("peer-reads-key-{attempt}"),
                tls: TlsMode::Disabled,
                ..anonymous_at(host, port)
            };
            let server = PendingLogin::connect(&spec, None).await.ok()?;
            let greeting = parse_greeting(&server.greeting, &server.packets).ok()?;
            let is_last = greeting.auth_plugin() != Some(AuthPlugin::CachingSha2Password);
            let terms = ClientOptions {
                capabilities: INSPECTION_CAPABILITIES,
                packet_bytes_max: 1 << 24,
            };
            match server.log_in(&credentials, &TlsOffers::default(), terms).await {
                Err(Error::UnprovenServer { public_key, .. }) => return public_key.map(Into::into),
                Err(error) if !is_last && error.server_code().is_some() => {}
                _ => break,
            }
        }
        None
    };
    timeout(INSPECTION_TIMEOUT, inspection).await.ok()?
}

fn anonymous_at(host: &str, port: u16) -> DatabaseSpec {
    DatabaseSpec {
        host: host.to_owned(),
        port,
        user: String::new(),
        password: Secret::Text(String::new()),
        tls: TlsMode::Preferred,
        tls_ca: None,
        tls_certificate: None,
        ignores_binlog: false,
    }
}

/// Serializes a value as a packet body.
pub(crate) fn serialized(value: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.serialize(&mut bytes);
    bytes
}
