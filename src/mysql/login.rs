//! The only implementation of logging in to a MySQL server: TCP, TLS as the job configures it, and authentication.
//!
//! The binlog dump uses the connection directly; `driver_proxy` hands it to the driver. `caching_sha2_password` and
//! `mysql_native_password` normally authenticate without revealing the password. However, `caching_sha2_password` asks for the
//! actual password when the account is not in the server's cache, for example after a restart. The password is sent only to a
//! server whose identity is verified, so an impostor cannot learn it.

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

/// Collation ID of `utf8mb4_general_ci`, which every server supports.
const COLLATION: u8 = 45;
/// Idle time after which TCP keepalive probes start.
const KEEPALIVE: Duration = Duration::from_secs(10);
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the server is verified to be the one that the job names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// Verified by the server's certificate.
    Proven,
    /// Not verified: any server could be answering at the address.
    Unproven {
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
        /// Name of the secret in which to pin the certificate; `None` if it must be pinned in the job.
        secret: Option<String>,
    },
}

pub(super) struct ClientOptions {
    pub(super) capabilities: CapabilityFlags,
    pub(super) packet_bytes_max: u32,
}

pub(super) struct PendingLogin<'a> {
    spec: &'a DatabaseSpec,
    packets: PacketSocket,
    greeting: Vec<u8>,
}

/// An authenticated connection, ready for commands.
pub(super) struct LoggedIn {
    pub(super) packets: PacketSocket,
    /// The OK packet with which the server accepted the login.
    pub(super) ok: Vec<u8>,
    pub(super) identity: Identity,
}

impl<'a> PendingLogin<'a> {
    /// Connects and reads the greeting.
    pub(super) async fn connect(spec: &'a DatabaseSpec) -> Result<Self, Error> {
        let address = format!("{}:{}", spec.host, spec.port);
        let unreachable = |error: std::io::Error| Error::unreachable(address.clone(), error);
        let tcp = TcpStream::connect((spec.host.as_str(), spec.port))
            .await
            .map_err(unreachable)?;
        tcp.set_nodelay(true).map_err(unreachable)?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
        SockRef::from(&tcp).set_tcp_keepalive(&keepalive).map_err(unreachable)?;
        let mut packets = PacketSocket::new(tcp, address);
        let greeting = packets.read_response("connect").await?;
        Ok(Self { spec, packets, greeting })
    }

    pub(super) fn greeting(&self) -> &[u8] {
        &self.greeting
    }

    /// Switches to TLS, authenticates, and waits until the login is accepted.
    pub(super) async fn log_in(self, credentials: &Credentials, terms: ClientOptions) -> Result<LoggedIn, Error> {
        let Self {
            spec,
            mut packets,
            greeting,
        } = self;
        let greeting: HandshakePacket<'_> = ParseBuf(&greeting)
            .parse(())
            .map_err(|_| packets.lost("the server did not send a valid MySQL handshake"))?;
        let offered = greeting.capabilities();
        let mut capabilities = terms.capabilities & offered;
        capabilities.remove(CapabilityFlags::CLIENT_SSL);
        let mut certificate = None;
        let is_offered = offered.contains(CapabilityFlags::CLIENT_SSL);
        if credentials.is_pinned() && is_offered || tls::is_used(spec, is_offered)? {
            capabilities.insert(CapabilityFlags::CLIENT_SSL);
            let client = tls::client(spec, credentials.client_identity.as_deref())?;
            let request = SslRequest::new(capabilities, terms.packet_bytes_max, COLLATION);
            packets.write(&serialized(&request)).await?;
            certificate = packets.secure(client, &spec.host).await?;
        }
        let identity = if capabilities.contains(CapabilityFlags::CLIENT_SSL) && credentials.trusts(spec, certificate.as_deref()) {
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
            // The certificate is not the pinned one. Log in with a dummy user name and no password, which the server refuses
            // cleanly. Aborting the handshake instead would count towards `max_connect_errors`.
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

/// Returns the SHA-256 of a server's certificate in hex; `None` if the server offers no TLS. Does not log in.
///
/// # Errors
/// The server cannot be reached, or is not a MySQL server.
pub async fn server_certificate(host: &str, port: u16) -> Result<Option<String>, Error> {
    let spec = DatabaseSpec {
        host: host.to_owned(),
        port,
        user: String::new(),
        password: Secret::Text(String::new()),
        tls: TlsMode::Preferred,
        tls_ca: None,
        tls_certificate: None,
        ignores_binlog: false,
    };
    let inspection = async {
        let server = PendingLogin::connect(&spec).await?;
        let mut packets = server.packets;
        let greeting: HandshakePacket<'_> = ParseBuf(&server.greeting)
            .parse(())
            .map_err(|_| packets.lost("the server did not send a valid MySQL handshake"))?;
        if !greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
            return Ok(None);
        }
        let capabilities =
            CapabilityFlags::CLIENT_PROTOCOL_41 | CapabilityFlags::CLIENT_SECURE_CONNECTION | CapabilityFlags::CLIENT_SSL;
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
    timeout(INSPECTION_TIMEOUT, inspection).await.unwrap_or(Err(late))
}

/// Runs the authentication exchange to its end, and returns the server's last packet.
async fn authenticate(
    packets: &mut PacketSocket,
    spec: &DatabaseSpec,
    password: &str,
    identity: &Identity,
) -> Result<Vec<u8>, Error> {
    loop {
        let packet = packets.read_response("connect").await?;
        match packet.first_chunk() {
            Some([0, _]) => return Ok(packet),
            // Fast authentication succeeded: the scramble matched the server's cache.
            Some([1, 3]) => {}
            // Full authentication: the server asks for the actual password.
            Some([1, 4]) => match identity {
                Identity::Unproven { certificate, secret } if !password.is_empty() => {
                    // Send an empty password, which the server refuses cleanly. Disconnecting instead would count as an aborted
                    // connection, and after a hundred of those the server blocks this host (`max_connect_errors`).
                    packets.write(&[0]).await?;
                    drop(packets.read_response("connect").await);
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
                    .map_err(|_| packets.lost("the server sent an invalid authentication switch request"))?;
                let plugin = match request.auth_plugin() {
                    AuthPlugin::CachingSha2Password => AuthPlugin::CachingSha2Password,
                    AuthPlugin::MysqlNativePassword => AuthPlugin::MysqlNativePassword,
                    other => {
                        // For a user that does not exist, the server picks an arbitrary plugin and refuses any response. Send a
                        // dummy response first, so that this case is reported as a refused login rather than an unsupported
                        // plugin.
                        let name = String::from_utf8_lossy(other.as_bytes()).into_owned();
                        packets.write(&[0]).await?;
                        packets.read_response("connect").await?;
                        return Err(packets.lost(&format!("the account's authentication plugin `{name}` is not supported")));
                    }
                };
                let proof = plugin.gen_data(Some(password), request.plugin_data());
                packets.write(proof.as_deref().unwrap_or_default()).await?;
            }
            _ => return Err(packets.lost("the server sent an unexpected response during authentication")),
        }
    }
}

/// Serializes a value as a packet body.
pub(super) fn serialized(value: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.serialize(&mut bytes);
    bytes
}
