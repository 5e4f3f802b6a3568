//! Connects the driver to a server on which `login` has proved the password already, so that the driver never has one to give away.
//!
//! The driver answers whoever asks for the password itself, and it offers no switch for that. It can connect to a local socket, though:
//! behind one that only this process can use, `login` speaks with the server, and from then on bytes pass both ways as they are. The
//! driver gets the server's own greeting and the server the driver's own terms, so both speak the same dialect.
//! `session` uses it for every connection (docs/decisions/secrets.md has the cost).

use std::time::Duration;

use mysql_async::{Conn, OptsBuilder};
use mysql_common::constants::CapabilityFlags;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::core::job::spec::DatabaseSpec;
use crate::mysql::answer_guard::{AnswerBudget, AnswerGuard};
use crate::mysql::credentials::Credentials;
use crate::mysql::error::Error;
use crate::mysql::login::{ClientTerms, Greeted, Identity};
use crate::mysql::packet_socket::{PacketSocket, Socket};

/// Bytes that pass at once, in each direction of each connection.
const PASS_BYTES: usize = 64 << 10;
/// What the server may answer to the driver's own first queries.
const FIRST_ANSWERS_BYTES_MAX: usize = 1 << 20;
/// How long the last bytes of a connection that is closed may take.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// Keeps the bytes passing; they end when this is dropped.
#[derive(Debug)]
pub(super) struct Passage {
    identity: Option<Identity>,
    budget: AnswerBudget,
    _is_used: oneshot::Sender<()>,
}

impl Passage {
    /// Ends the connection if the server sends more than this before the next call.
    pub(super) fn limit_answer(&self, bytes: usize) {
        self.budget.set(bytes);
    }

    /// Whether the server behind it is the right one; `None` if the login needed no password.
    pub(super) fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }
}

/// Connects; the outer error is ours, the inner one the driver's.
pub(super) async fn connect(
    spec: &DatabaseSpec,
    credentials: &Credentials,
    options: OptsBuilder,
) -> Result<(mysql_async::Result<Conn>, Passage), Error> {
    let no_socket = |error: std::io::Error| Error::Unreachable {
        address: format!("{}:{}", spec.host, spec.port),
        reason: format!("no local socket for the driver: {error}"),
    };
    // An abstract name leaves no file behind, whatever happens to this process.
    let name = format!("\0peer-{:016x}", rand::random::<u64>());
    let listener = UnixListener::bind(&name).map_err(no_socket)?;
    let options = options.socket(Some(name)).pass(None::<String>);
    let entering = async {
        let driver = accept_own(listener).await.map_err(no_socket)?;
        enter(spec, credentials, driver).await
    };
    // When the login fails, the driver finds its socket closed and ends too.
    let (entered, conn) = tokio::join!(entering, Conn::new(options));
    Ok((conn, entered?))
}

/// The first connection that comes from this very process; for anybody else on this machine the listener is closed.
async fn accept_own(listener: UnixListener) -> std::io::Result<UnixStream> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid().and_then(|pid| u32::try_from(pid).ok()) == Some(std::process::id()) {
            return Ok(stream);
        }
    }
}

async fn enter(spec: &DatabaseSpec, credentials: &Credentials, driver: UnixStream) -> Result<Passage, Error> {
    let server = Greeted::connect(spec).await?;
    let mut driver = PacketSocket::new(driver, "the driver".into());
    driver.write(server.greeting()).await?;
    let response = driver.read().await?;
    let Some(&[a, b, c, d, e, f, g, h]) = response.first_chunk() else {
        return Err(driver.lost("no answer to the greeting"));
    };
    let terms = ClientTerms {
        capabilities: CapabilityFlags::from_bits_truncate(u32::from_le_bytes([a, b, c, d])),
        packet_bytes_max: u32::from_le_bytes([e, f, g, h]),
    };
    let entered = server.log_in(credentials, terms).await?;
    driver.write(&entered.ok).await?;
    let (is_used, is_over) = oneshot::channel();
    let budget = AnswerBudget::default();
    budget.set(FIRST_ANSWERS_BYTES_MAX);
    let guard = AnswerGuard::new(budget.clone());
    // The task is bound to the passage: it ends at most `CLOSE_LIMIT` after it.
    tokio::spawn(pass(driver.into_socket(), entered.packets.into_socket(), guard, is_over));
    Ok(Passage {
        identity: (!credentials.password.is_empty()).then_some(entered.identity),
        budget,
        _is_used: is_used,
    })
}

/// Passes bytes both ways until one side closes, or the passage is dropped.
async fn pass(driver: Box<dyn Socket>, server: Box<dyn Socket>, mut guard: AnswerGuard, is_over: oneshot::Receiver<()>) {
    let (from_driver, to_driver) = tokio::io::split(driver);
    let (from_server, to_server) = tokio::io::split(server);
    let dropped = async {
        drop(is_over.await);
        // The driver says good-bye on a task of its own.
        sleep(CLOSE_LIMIT).await;
    };
    tokio::select! {
        () = copy(from_driver, to_server, |_| true) => {}
        () = copy(from_server, to_driver, |bytes| guard.admits(bytes)) => {}
        () = dropped => {}
    }
}

/// Passes bytes one way until either end is closed. An error ends it like a closed end: the other side sees that.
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
    drop(timeout(CLOSE_LIMIT, to.shutdown()).await);
}
