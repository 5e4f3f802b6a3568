//! Checks that an address still leads to the server that a job is connected to (docs/algorithms/evidence.md#address-changes).
//!
//! DNS, a proxy or a blue/green switchover can point an address at a new server while existing connections to the old server stay
//! open. Clones of a server may share its `server_uuid`, so the check uses a user lock instead: an existing session holds the
//! lock, and a new connection that sees the lock must have reached the same server.

use std::time::Duration;

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use tokio::time::sleep;

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a refused login: servers count wrong passwords, and may lock the account for them.
const REFUSED_DELAY: Duration = Duration::from_secs(30);

pub(crate) struct AddressCheck<'a> {
    database: &'a Database,
    lock: String,
    server_uuid: String,
}

impl<'a> AddressCheck<'a> {
    /// Takes the lock in `session`, which must stay connected while the check runs.
    pub(crate) async fn begin(session: &mut Session, database: &'a Database) -> Result<Self, Error> {
        let lock = format!("peer-address-{:016x}", rand::random::<u64>());
        session.get_lock(&lock, Duration::ZERO).await?;
        Ok(Self {
            database,
            lock,
            server_uuid: session.server_uuid().to_owned(),
        })
    }

    /// Waits until the address leads to a different server. While new connections fail, the reason is passed to
    /// `report_doubt`.
    pub(crate) async fn await_server_change(&self, report_doubt: impl Fn(Option<Diagnostic>)) -> Error {
        let mut last_failure: Option<Error> = None;
        loop {
            let is_refused = last_failure
                .as_ref()
                .is_some_and(|error| error.code() == ErrorCode::LoginRefused);
            sleep(if is_refused { REFUSED_DELAY } else { CHECK_INTERVAL }).await;
            match self.other_server().await {
                Ok(Some(error)) => return error,
                Ok(None) => {
                    last_failure = None;
                    report_doubt(None);
                }
                Err(error) => {
                    if last_failure.is_some() || !error.is_connection_gone() {
                        report_doubt(Some(error.diagnostic().with_detail(
                            "new connections fail, so the address may now point to a different server",
                        )));
                    }
                    last_failure = Some(error);
                }
            }
        }
    }

    async fn other_server(&self) -> Result<Option<Error>, Error> {
        let mut session = Session::connect(self.database).await?;
        let is_same = session.lock_holder(&self.lock).await?.is_some();
        let found = match session.server_uuid() {
            uuid if uuid == self.server_uuid => "a server that was restarted or replaced by a clone".to_owned(),
            uuid => format!("server {uuid} instead of {}", self.server_uuid),
        };
        let moved = Error::failover(
            format!("the address {} now points to {found}", session.address()),
            Action::nothing("Replication continues if that server has the same history."),
        );
        session.close().await;
        Ok((!is_same).then_some(moved))
    }
}
