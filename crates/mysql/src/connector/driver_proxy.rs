//! Connects the driver to a server to which `login` has already authenticated, so that the driver never holds a password that it
//! could leak.
//!
//! The driver sends the actual password to any server that asks for it, and has no option to prevent that. The driver is
//! therefore pointed at a local socket that only this process can use. `login` authenticates with the real server, and from then
//! on bytes are forwarded unchanged in both directions. The driver gets the server's own greeting and the server gets the
//! driver's own capabilities, so both agree on the protocol. `session` uses this for every connection
//! (docs/decisions/0020-secrets.md).

use std::time::Duration;

use mysql_async::{Conn, OptsBuilder};
use mysql_common::constants::CapabilityFlags;
use peer_flow::login::credentials::Credentials;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::connector::Database;
use crate::error::Error;
use crate::protocol::authentication::Identity;
use crate::protocol::login::{ClientOptions, PendingLogin};
use crate::protocol::packet_socket::{PacketSocket, Socket};
use crate::protocol::response_guard::{ResponseBudget, ResponseGuard};

/// Buffer size for each direction of each connection.
const PASS_BYTES: usize = 64 << 10;
/// Limit on the size of the responses to the queries that the driver sends when it connects.
const FIRST_ANSWERS_BYTES_MAX: usize = 1 << 20;
/// Time allowed to forward the last bytes of a closing connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle of the task that forwards bytes between the driver and the server. Dropping the handle stops the task.
#[derive(Debug)]
pub(crate) struct DriverProxy {
    identity: Option<Identity>,
    greeted_as: String,
    budget: ResponseBudget,
    loans: mpsc::Sender<Loan>,
}

/// A request for the server's socket. The connection is closed unless the borrower returns it.
struct Loan {
    lend: oneshot::Sender<Box<dyn Socket>>,
    returned: oneshot::Receiver<Box<dyn Socket>>,
}

impl DriverProxy {
    /// Lets `work` talk to the server directly. The driver must be idle.
    pub(crate) async fn bypass<T>(
        &self,
        address: &str,
        work: impl AsyncFnOnce(&mut PacketSocket) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (lend, lent) = oneshot::channel();
        let (give_back, returned) = oneshot::channel();
        drop(self.loans.send(Loan { lend, returned }).await);
        let socket = lent.await.map_err(|_| Error::lost(address, "connection closed"))?;
        let mut packets = PacketSocket::from_boxed(socket, address.to_owned());
        let outcome = work(&mut packets).await;
        if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
            drop(give_back.send(packets.into_socket()));
        }
        outcome
    }

    /// The version in the greeting.
    pub(crate) fn greeted_as(&self) -> &str {
        &self.greeted_as
    }

    /// Limits the bytes that the server may send until this is called again. Exceeding the limit closes the connection.
    pub(crate) fn limit_response(&self, bytes: usize) {
        self.budget.set(bytes);
    }

    /// Whether the server's identity is verified; `None` for a login over TCP without a password.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }
}

/// Connects the driver. The outer `Result` carries errors from `login`, and the inner one carries errors from the driver.
pub(crate) async fn connect(
    spec: &Database,
    credentials: &Credentials,
    options: OptsBuilder,
) -> Result<(mysql_async::Result<Conn>, DriverProxy), Error> {
    let no_socket = |error: std::io::Error| {
        Error::unreachable(
            format!("{}:{}", spec.host, spec.port),
            format!("cannot create a local socket for the driver: {error}"),
        )
    };
    // An abstract socket name leaves no file behind, even if this process crashes.
    let name = format!("\0peer-{:016x}", rand::random::<u64>());
    let listener = UnixListener::bind(&name).map_err(no_socket)?;
    let options = options.socket(Some(name)).pass(None::<String>);
    let entering = async {
        let driver = accept_own(listener).await.map_err(no_socket)?;
        start_proxy(spec, credentials, driver).await
    };
    // If the login fails, the driver's socket is closed, so `Conn::new` fails too and the join cannot hang.
    let (entered, conn) = tokio::join!(entering, Conn::new(options));
    Ok((conn, entered?))
}

/// Accepts the first connection that comes from this process. Connections from other local processes are refused.
async fn accept_own(listener: UnixListener) -> std::io::Result<UnixStream> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid().and_then(|pid| u32::try_from(pid).ok()) == Some(std::process::id()) {
            return Ok(stream);
        }
    }
}

async fn start_proxy(spec: &Database, credentials: &Credentials, driver: UnixStream) -> Result<DriverProxy, Error> {
    let server = PendingLogin::connect(spec, credentials.socket()).await?;
    let mut driver = PacketSocket::new(driver, "the driver".into());
    driver.write(server.greeting()).await?;
    let response = driver.read().await?;
    let Some(&[a, b, c, d, e, f, g, h]) = response.first_chunk() else {
        return Err(driver.lost("invalid handshake response"));
    };
    let terms = ClientOptions {
        capabilities: CapabilityFlags::from_bits_truncate(u32::from_le_bytes([a, b, c, d])),
        packet_bytes_max: u32::from_le_bytes([e, f, g, h]),
    };
    let entered = server.log_in(credentials, spec.connector().tls_offers(), terms).await?;
    driver.write(&entered.ok).await?;
    let (loans, requested) = mpsc::channel(1);
    let budget = ResponseBudget::default();
    budget.set(FIRST_ANSWERS_BYTES_MAX);
    let guard = ResponseGuard::new(budget.clone());
    // The task ends at most `CLOSE_TIMEOUT` after the `DriverProxy` is dropped.
    tokio::spawn(forward(driver.into_socket(), entered.packets.into_socket(), guard, requested));
    Ok(DriverProxy {
        identity: (!credentials.password.is_empty() || credentials.socket().is_some()).then_some(entered.identity),
        greeted_as: entered.version,
        budget,
        loans,
    })
}

/// Forwards bytes in both directions until one side closes or the `DriverProxy` is dropped.
async fn forward(
    mut driver: Box<dyn Socket>,
    mut server: Box<dyn Socket>,
    mut guard: ResponseGuard,
    mut loans: mpsc::Receiver<Loan>,
) {
    loop {
        let (from_driver, to_driver) = tokio::io::split(&mut driver);
        let (from_server, to_server) = tokio::io::split(&mut server);
        let requested = async {
            let loan = loans.recv().await;
            if loan.is_none() {
                // Leave time for the driver's `COM_QUIT`, which it sends from a separate task.
                sleep(CLOSE_TIMEOUT).await;
            }
            loan
        };
        let loan = tokio::select! {
            () = copy(from_driver, to_server, |_| true) => None,
            () = copy(from_server, to_driver, |bytes| guard.admits(bytes)) => None,
            loan = requested => loan,
        };
        let Some(Loan { lend, returned }) = loan else { return };
        drop(lend.send(server));
        let Ok(socket) = returned.await else { return };
        server = socket;
    }
}

/// Forwards bytes in one direction until either end is closed. An error is treated as a close, which the other side notices.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, mut admits: impl FnMut(&[u8]) -> bool) {
    let mut buffer = vec![0; PASS_BYTES];
    while let Ok(size @ 1..) = from.read(&mut buffer).await {
        if !admits(&buffer[..size]) {
            tracing::warn!("a connection was closed, because the server's answer is malformed or too large");
            break;
        }
        let written = to.write_all(&buffer[..size]).await;
        if written.is_err() || to.flush().await.is_err() {
            break;
        }
    }
    drop(timeout(CLOSE_TIMEOUT, to.shutdown()).await);
}
