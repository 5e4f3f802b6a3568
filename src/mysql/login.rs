//! The one login to a MySQL server: TCP, TLS as the job asks for it, and the proof of the password.
//!
//! The binlog dump uses the connection itself, `driver_login` hands it to the driver. `caching_sha2_password` and
//! `mysql_native_password` prove a password without showing it, except that the first asks for the password itself when the server has
//! forgotten the account, as after each restart. Only a server whose identity is proven gets that answer, so that nobody who stands
//! in for it learns the password.

use std::time::Duration;

use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::core::job::spec::{DatabaseSpec, Secret, TlsMode};
use crate::mysql::credentials::Credentials;
use crate::mysql::error::Error;
use crate::mysql::packet_socket::PacketSocket;
use crate::mysql::tls;

/// utf8mb4_general_ci: every server knows it.
const COLLATION: u8 = 45;
/// When an idle connection is probed.
const KEEPALIVE: Duration = Duration::from_secs(10);
const INSPECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// Whether the server is known to be the one that the job means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// By its certificate.
    Proven,
    /// Whoever answers at the address.
    Unproven {
        /// SHA-256 of the certificate that it showed; `None` without TLS.
        certificate: Option<String>,
        /// The secret that would have to know this certificate; `None` if the job would.
        secret: Option<String>,
    },
}

pub(super) struct ClientTerms {
    pub(super) capabilities: CapabilityFlags,
    pub(super) packet_bytes_max: u32,
}

pub(super) struct Greeted<'a> {
    spec: &'a DatabaseSpec,
    packets: PacketSocket,
    greeting: Vec<u8>,
}

/// A connection on which commands may follow.
pub(super) struct LoggedIn {
    pub(super) packets: PacketSocket,
    /// The packet with which the server let the account in.
    pub(super) ok: Vec<u8>,
    pub(super) identity: Identity,
}

impl<'a> Greeted<'a> {
    /// Connects and reads the greeting.
    pub(super) async fn connect(spec: &'a DatabaseSpec) -> Result<Self, Error> {
        let address = format!("{}:{}", spec.host, spec.port);
        let unreachable = |error: std::io::Error| Error::Unreachable {
            address: address.clone(),
            reason: error.to_string(),
        };
        let tcp = TcpStream::connect((spec.host.as_str(), spec.port))
            .await
            .map_err(unreachable)?;
        tcp.set_nodelay(true).map_err(unreachable)?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
        SockRef::from(&tcp).set_tcp_keepalive(&keepalive).map_err(unreachable)?;
        let mut packets = PacketSocket::new(tcp, address);
        let greeting = packets.answer("connect").await?;
        Ok(Self { spec, packets, greeting })
    }

    pub(super) fn greeting(&self) -> &[u8] {
        &self.greeting
    }

    /// Changes to TLS, proves the password and waits until the account is let in.
    pub(super) async fn log_in(self, credentials: &Credentials, terms: ClientTerms) -> Result<LoggedIn, Error> {
        let Self {
            spec,
            mut packets,
            greeting,
        } = self;
        let greeting: HandshakePacket<'_> = ParseBuf(&greeting)
            .parse(())
            .map_err(|_| packets.lost("no greeting of a MySQL server"))?;
        let offered = greeting.capabilities();
        let mut capabilities = terms.capabilities & offered;
        capabilities.remove(CapabilityFlags::CLIENT_SSL);
        let mut certificate = None;
        let is_offered = offered.contains(CapabilityFlags::CLIENT_SSL);
        if credentials.is_pinned() && is_offered || tls::is_used(spec, is_offered)? {
            capabilities.insert(CapabilityFlags::CLIENT_SSL);
            let client = tls::client(spec)?;
            let request = SslRequest::new(capabilities, terms.packet_bytes_max, COLLATION);
            packets.write(&serialized(&request)).await?;
            certificate = packets.secure(client, &spec.host).await?;
        }
        let identity = if capabilities.contains(CapabilityFlags::CLIENT_SSL) && credentials.prove(spec, certificate.as_deref()) {
            Identity::Proven
        } else {
            Identity::Unproven {
                certificate,
                secret: match &spec.password {
                    Secret::Named(name) => Some(name.clone()),
                    _ => None,
                },
            }
        };
        if let Identity::Unproven {
            certificate,
            secret: Some(secret),
        } = &identity
            && credentials.is_pinned()
        {
            let address = packets.address().to_owned();
            // An anonymous login is refused in good order. A broken handshake would count towards `max_connect_errors`.
            let anonymous = HandshakeResponse::new(
                None::<&[u8]>,
                (8, 0, 0),
                Some(&b"peer-refuses-certificate"[..]),
                None::<Vec<u8>>,
                Some(AuthPlugin::CachingSha2Password),
                capabilities,
                None,
                terms.packet_bytes_max,
            );
            packets.write(&serialized(&anonymous)).await?;
            let refusal = authenticate(&mut packets, spec, "", &identity);
            drop(timeout(Duration::from_secs(1), refusal).await);
            return Err(Error::PinMismatch {
                address,
                certificate: certificate.clone(),
                secret: secret.clone(),
            });
        }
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
        let ok = authenticate(&mut packets, spec, &credentials.password, &identity).await?;
        Ok(LoggedIn { packets, ok, identity })
    }
}

/// SHA-256 of the certificate that a server shows, in hex; `None` if it offers no TLS. Ends before any login.
///
/// # Errors
/// The server is not reached, or is none of MySQL.
pub async fn shown_certificate(host: &str, port: u16) -> Result<Option<String>, Error> {
    let spec = DatabaseSpec {
        host: host.to_owned(),
        port,
        user: String::new(),
        password: Secret::Text(String::new()),
        tls: TlsMode::Preferred,
        tls_ca: None,
        tls_certificate: None,
    };
    let inspection = async {
        let server = Greeted::connect(&spec).await?;
        let mut packets = server.packets;
        let greeting: HandshakePacket<'_> = ParseBuf(&server.greeting)
            .parse(())
            .map_err(|_| packets.lost("no greeting of a MySQL server"))?;
        if !greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
            return Ok(None);
        }
        let capabilities =
            CapabilityFlags::CLIENT_PROTOCOL_41 | CapabilityFlags::CLIENT_SECURE_CONNECTION | CapabilityFlags::CLIENT_SSL;
        packets
            .write(&serialized(&SslRequest::new(capabilities, 1 << 24, COLLATION)))
            .await?;
        let shown = packets.secure(tls::client(&spec)?, host).await?;
        packets.close().await;
        Ok(shown)
    };
    let late = Error::Unreachable {
        address: format!("{host}:{port}"),
        reason: format!("no answer within {} s", INSPECTION_TIME_MAX.as_secs()),
    };
    timeout(INSPECTION_TIME_MAX, inspection).await.unwrap_or(Err(late))
}

/// Follows the server until it is satisfied; returns its last packet.
async fn authenticate(
    packets: &mut PacketSocket,
    spec: &DatabaseSpec,
    password: &str,
    identity: &Identity,
) -> Result<Vec<u8>, Error> {
    loop {
        let packet = packets.answer("connect").await?;
        match packet.first_chunk() {
            Some([0, _]) => return Ok(packet),
            // The server knows the proof.
            Some([1, 3]) => {}
            // The server needs the password itself.
            Some([1, 4]) => match identity {
                Identity::Unproven { certificate, secret } if !password.is_empty() => {
                    // A client that hangs up here counts as a broken one, and a server blocks the whole machine for a hundred of those
                    // (`max_connect_errors`). An empty password is refused in order.
                    packets.write(&[0]).await?;
                    drop(packets.answer("connect").await);
                    return Err(Error::UnprovenServer {
                        address: packets.address().to_owned(),
                        user: spec.user.clone(),
                        certificate: certificate.clone(),
                        secret: secret.clone(),
                    });
                }
                _ => packets.write(&[password.as_bytes(), &[0]].concat()).await?,
            },
            Some([0xfe, _]) => {
                let request: AuthSwitchRequest<'_> = ParseBuf(&packet)
                    .parse(())
                    .map_err(|_| packets.lost("no request for another proof"))?;
                let plugin = match request.auth_plugin() {
                    AuthPlugin::CachingSha2Password => AuthPlugin::CachingSha2Password,
                    AuthPlugin::MysqlNativePassword => AuthPlugin::MysqlNativePassword,
                    other => {
                        // So does a server that does not know the user: it names any plugin, and refuses whatever comes.
                        let name = String::from_utf8_lossy(other.as_bytes()).into_owned();
                        packets.write(&[0]).await?;
                        packets.answer("connect").await?;
                        return Err(packets.lost(&format!("the user's authentication `{name}` is not known")));
                    }
                };
                let proof = plugin.gen_data(Some(password), request.plugin_data());
                packets.write(proof.as_deref().unwrap_or_default()).await?;
            }
            _ => return Err(packets.lost("an answer to the proof that is not known")),
        }
    }
}

/// A packet's body.
pub(super) fn serialized(value: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.serialize(&mut bytes);
    bytes
}
