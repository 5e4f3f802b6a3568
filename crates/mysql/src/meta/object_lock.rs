//! The user locks that keep the installer of a job's objects from acting on what another session is changing
//! (docs/algorithms/objects.md#locks).

use std::time::Duration;

use peer_replication::ids::JobName;
use peer_schema::stable_hash::hex256;

use crate::error::Error;
use crate::session::Session;

/// Enough for a run that creates thousands of objects, and less than `session::CALL_TIMEOUT`.
const LOCK_WAIT: Duration = Duration::from_secs(50);

/// A session that needs both locks takes them in this order.
#[derive(Clone, Copy, Debug, strum::Display)]
pub(crate) enum ObjectLock {
    /// Protects what tables and programs share: the default collations of the job's schemas, and the names of tables and views.
    Schemas,
    /// Protects the objects and their records. It is a separate lock so that a promotion never waits for the sink of a lost site.
    Installer,
}

impl ObjectLock {
    /// A name has at most 64 characters, and another cluster may run a job of the same name with its own meta schema.
    pub(crate) fn name(self, meta_schema: &str, job: &JobName) -> String {
        hex256(format!("objects\n{self}\n{meta_schema}\n{job}").as_bytes())[..60].to_owned()
    }

    /// Takes the lock until the session releases it or ends.
    ///
    /// # Errors
    /// Another session has held it for `LOCK_WAIT`. That error is transient.
    pub(crate) async fn acquire(self, session: &mut Session, meta_schema: &str, job: &JobName) -> Result<(), Error> {
        if session.get_lock(&self.name(meta_schema, job), LOCK_WAIT).await? {
            return Ok(());
        }
        Err(Error::blocked(
            session.address(),
            "another session that is changing the job's schemas, views or stored programs",
            "that session to finish",
            "wait, and repeat the command if you ran one; a job continues by itself",
        ))
    }
}
