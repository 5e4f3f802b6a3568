//! The client side of the authentication plugins (docs/operations/logins.md).
//!
//! Most plugins prove knowledge of the password without revealing it. `sha256_password` and `mysql_clear_password` always ask for
//! the actual password, and `caching_sha2_password` does so when the account is not in the server's cache. The password is sent only
//! to a server whose identity is verified, or encrypted with a pinned key, so an impostor cannot learn it.

use std::time::Duration;

use crate::protocol::public_key::ServerKey;
use mysql_common::packets::parse_parsec_salt;
use mysql_common::scramble::{create_response_for_ed25519, create_response_for_parsec, scramble_native, scramble_sha256};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_schema::printable::{one_line, shortened};
use tokio::time::timeout;

use crate::error::Error;
use crate::protocol::packet_socket::PacketSocket;

const OK: u8 = 0;
const MORE_DATA: u8 = 1;
const SWITCH_PLUGIN: u8 = 0xfe;
/// The two results of `caching_sha2_password`'s cache lookup.
const FAST_AUTHENTICATION: u8 = 3;
const FULL_AUTHENTICATION: u8 = 4;
/// What each of the two plugins takes as a request for the server's RSA key.
const CACHING_SHA2_KEY_REQUEST: u8 = 2;
const SHA256_KEY_REQUEST: u8 = 1;
/// A MariaDB account may list several plugins, which the server tries in turn.
const PACKETS_MAX: usize = 16;
/// The server chooses the number of PBKDF2 iterations, by default 1,024. This many take about a second of processor time.
const PARSEC_ITERATIONS_MAX: u32 = 1 << 20;
/// PAM delays a refusal by about 2 s.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the server is verified to be the one that the job names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// Verified by the server's certificate.
    Proven,
    /// Reached through a Unix socket that this machine's owner has chosen.
    Socket {
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
    },
    /// Not verified: any server could be answering at the address.
    Unproven {
        /// SHA-256 of the server's certificate; `None` without TLS.
        certificate: Option<String>,
        /// Name of the secret in which to pin the certificate; `None` if it must be pinned in the job.
        secret: Option<String>,
    },
}

pub(crate) struct Authentication<'a> {
    pub(crate) address: &'a str,
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
    pub(crate) identity: &'a Identity,
    pub(crate) allows_cleartext: bool,
    /// See `ServerTrust::public_keys`.
    pub(crate) public_keys: &'a [String],
}

enum Reply {
    Send(Vec<u8>),
    /// Request the account's salt, and then sign this nonce.
    Parsec([u8; 32]),
    /// Request the server's RSA key with this byte, and then send the password encrypted.
    Encrypt(u8),
    Decline(Error),
}

impl Authentication<'_> {
    /// Runs the exchange that follows the handshake response, and returns the server's OK packet. `nonce` is that of the greeting.
    pub(crate) async fn run(&self, packets: &mut PacketSocket, mut nonce: Vec<u8>) -> Result<Vec<u8>, Error> {
        let mut packet = packets.read_response("connect").await?;
        for _ in 0..PACKETS_MAX {
            let reply = match packet.as_slice() {
                [OK, _, ..] => return Ok(packet),
                [MORE_DATA, FAST_AUTHENTICATION] => {
                    packet = packets.read_response("connect").await?;
                    continue;
                }
                [MORE_DATA, FULL_AUTHENTICATION] => self.actual_password(CACHING_SHA2_KEY_REQUEST),
                [SWITCH_PLUGIN] => self.unsupported("mysql_old_password"),
                [SWITCH_PLUGIN, request @ ..] => {
                    nonce = request.split(|byte| *byte == 0).nth(1).unwrap_or_default().to_vec();
                    self.switch_plugin(request)
                }
                _ => return Err(packets.lost("the server sent an unexpected response during authentication")),
            };
            let response = match reply {
                Reply::Send(response) => Ok(response),
                Reply::Parsec(nonce) => Ok(self.parsec_signature(packets, nonce).await?),
                Reply::Encrypt(request) => {
                    packets.write(&[request]).await?;
                    // A server without a key takes the request for a wrong password, as does one that a proxy reaches over TLS.
                    let answer = packets.read().await?;
                    let key = answer.strip_prefix(&[MORE_DATA]).and_then(ServerKey::from_pem);
                    self.encrypted_password(key.ok_or_else(|| self.unproven(None))?, &nonce).await
                }
                Reply::Decline(reason) => Err(reason),
            };
            packet = match response {
                Ok(response) => {
                    packets.write(&response).await?;
                    packets.read_response("connect").await?
                }
                Err(reason) => timeout(REFUSAL_TIMEOUT, decline(packets))
                    .await
                    .ok()
                    .flatten()
                    .ok_or(reason)?,
            };
        }
        Err(packets.lost("the server did not finish the authentication"))
    }

    /// `request` is the plugin's name, a zero byte and a nonce. `AuthSwitchRequest` is not used, because it removes a trailing zero
    /// byte even from MariaDB's binary nonces, which would fail one login in 256.
    fn switch_plugin(&self, request: &[u8]) -> Reply {
        let mut parts = request.splitn(2, |byte| *byte == 0);
        let plugin = String::from_utf8_lossy(parts.next().unwrap_or_default());
        let nonce = parts.next().unwrap_or_default();
        let text_nonce = nonce.strip_suffix(&[0]).unwrap_or(nonce);
        let password = self.password.as_bytes();
        match &*plugin {
            "mysql_native_password" => Reply::Send(scramble_native(text_nonce, password).map_or_else(Vec::new, Vec::from)),
            "caching_sha2_password" => Reply::Send(scramble_sha256(text_nonce, password).map_or_else(Vec::new, Vec::from)),
            "client_ed25519" => Reply::Send(create_response_for_ed25519(password, nonce).into()),
            "parsec" => nonce.try_into().map_or_else(|_| self.unsupported(&plugin), Reply::Parsec),
            // The server checks the operating system user, and ignores the response.
            "auth_socket" => Reply::Send(Vec::new()),
            "sha256_password" if matches!(self.identity, Identity::Socket { certificate: None }) => {
                self.refusal(&plugin, "needs TLS even on a Unix socket", "enable TLS on the server")
            }
            "sha256_password" => self.actual_password(SHA256_KEY_REQUEST),
            "mysql_clear_password" if self.allows_cleartext && *self.identity == Identity::Proven => self.plain_password(),
            "mysql_clear_password" => self.refusal(
                &plugin,
                "is used only on request, and only over verified TLS",
                "store the password with `peer secret set NAME --for HOST:PORT --cleartext` while the server offers TLS; \
                 in the URL of a copy, add ?cleartext=true&certificate=sha256:…",
            ),
            "dialog" => self.refusal(
                &plugin,
                "is not supported",
                "start the server with pam_use_cleartext_plugin, or use an account with another plugin",
            ),
            _ => self.unsupported(&plugin),
        }
    }

    fn actual_password(&self, key_request: u8) -> Reply {
        match self.identity {
            Identity::Proven | Identity::Socket { .. } => self.plain_password(),
            Identity::Unproven { .. } if self.password.is_empty() => self.plain_password(),
            Identity::Unproven { certificate: None, .. } => Reply::Encrypt(key_request),
            Identity::Unproven { .. } => Reply::Decline(self.unproven(None)),
        }
    }

    fn plain_password(&self) -> Reply {
        Reply::Send([self.password.as_bytes(), &[0]].concat())
    }

    async fn encrypted_password(&self, key: ServerKey, nonce: &[u8]) -> Result<Vec<u8>, Error> {
        let fingerprint = key.fingerprint();
        if !self.public_keys.contains(&fingerprint) {
            return Err(self.unproven(Some(fingerprint)));
        }
        key.encrypt(self.password, nonce).await.ok_or_else(|| {
            let found = format!(
                "the password of `{}` does not fit the RSA key of `{}`",
                self.user, self.address
            );
            let object = format!("database {}", self.address);
            let fix = "enable TLS on the server, or use a password of at most 213 bytes";
            Error::refused(Diagnostic::new(ErrorCode::LoginRefused, object, found, "", fix))
        })
    }

    fn unproven(&self, public_key: Option<String>) -> Error {
        let (certificate, secret) = match self.identity {
            Identity::Unproven { certificate, secret } => (certificate.clone(), secret.clone()),
            Identity::Proven | Identity::Socket { .. } => (None, None),
        };
        Error::UnprovenServer {
            address: self.address.into(),
            user: self.user.into(),
            certificate,
            public_key: public_key.map(Into::into),
            secret,
        }
    }

    async fn parsec_signature(&self, packets: &mut PacketSocket, nonce: [u8; 32]) -> Result<Vec<u8>, Error> {
        packets.write(&[]).await?;
        let packet = packets.read_response("connect").await?;
        // Only some versions of MariaDB send the prefix.
        let parameters = parse_parsec_salt(packet.strip_prefix(&[MORE_DATA]).unwrap_or(&packet));
        let Some((iterations @ ..=PARSEC_ITERATIONS_MAX, &salt)) = parameters else {
            return Err(packets.lost("the `parsec` plugin sent an invalid salt, or asked for too many iterations"));
        };
        let password = self.password.to_owned();
        let signing =
            tokio::task::spawn_blocking(move || create_response_for_parsec(password.as_bytes(), &nonce, iterations, &salt));
        signing.await.map(Vec::from).map_err(|error| packets.lost(&error.to_string()))
    }

    fn unsupported(&self, plugin: &str) -> Reply {
        let fix = "use an account with one of the plugins in docs/operations/logins.md";
        self.refusal(plugin, "is not supported", fix)
    }

    fn refusal(&self, plugin: &str, restriction: &str, fix: &str) -> Reply {
        let found = format!(
            "`{}` asks `{}` for the authentication plugin `{}`, which {restriction}",
            self.address,
            self.user,
            one_line(&shortened(plugin, 64))
        );
        let object = format!("database {}", self.address);
        Reply::Decline(Error::refused(Diagnostic::new(
            ErrorCode::LoginRefused,
            object,
            found,
            "",
            fix,
        )))
    }
}

/// Answers each prompt with an empty password, and returns the server's request if it goes on to the account's next plugin.
///
/// Disconnecting instead would count as an aborted connection, and after a hundred of those the server blocks this host
/// (`max_connect_errors`).
async fn decline(packets: &mut PacketSocket) -> Option<Vec<u8>> {
    for _ in 0..PACKETS_MAX {
        packets.write(&[0]).await.ok()?;
        let packet = packets.read().await.ok()?;
        match *packet.first()? {
            SWITCH_PLUGIN => return Some(packet),
            MORE_DATA => {}
            _ => break,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &str = "hunter2";

    fn reply(request: &[u8], identity: &Identity, allows_cleartext: bool) -> Reply {
        let authentication = Authentication {
            address: "db:3306",
            user: "repl",
            password: PASSWORD,
            identity,
            allows_cleartext,
            public_keys: &[],
        };
        authentication.switch_plugin(request)
    }

    #[test]
    fn actual_password_is_sent_only_to_a_verified_server() {
        let unproven = Identity::Unproven {
            certificate: Some("ab".repeat(32)),
            secret: None,
        };
        for (plugin, identity, allows_cleartext, expected) in [
            ("sha256_password", &Identity::Proven, false, true),
            ("sha256_password", &unproven, true, false),
            ("mysql_clear_password", &Identity::Proven, true, true),
            ("mysql_clear_password", &Identity::Proven, false, false),
            ("mysql_clear_password", &unproven, true, false),
            ("mysql_clear_password", &Identity::Socket { certificate: None }, true, false),
            ("dialog", &Identity::Proven, true, false),
        ] {
            let is_sent = matches!(reply(plugin.as_bytes(), identity, allows_cleartext), Reply::Send(_));
            assert_eq!(is_sent, expected, "{plugin}, {identity:?}, {allows_cleartext}");
        }
    }

    #[test]
    fn binary_nonce_keeps_a_trailing_zero_byte() {
        let nonce = [0; 32];
        let reply_to = |plugin: &[u8]| reply(&[plugin, &nonce].concat(), &Identity::Proven, false);
        let expected = create_response_for_ed25519(PASSWORD.as_bytes(), &nonce);
        assert!(matches!(reply_to(b"client_ed25519\0"), Reply::Send(signature) if signature == expected));
        assert!(matches!(reply_to(b"parsec\0"), Reply::Parsec(_)));
    }

    #[test]
    fn unknown_plugin_is_named() {
        let reply = reply(b"auth_gssapi_client\0principal", &Identity::Proven, true);
        assert!(matches!(reply, Reply::Decline(error) if error.message().contains("`auth_gssapi_client`")));
    }
}
