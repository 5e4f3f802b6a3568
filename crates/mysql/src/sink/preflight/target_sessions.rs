//! Checks the sessions that the job's previous owner left on the target. A peer that takes the job over kills them first
//! (PROCESSLIST, KILL), which needs no privilege if they belong to the same account.

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::JobSpec;
use peer_schema::quote;

use crate::error::Error;
use crate::preflight::access::grant;
use crate::preflight::source_tables::list;
use crate::server::activity;
use crate::server::grants::Grants;
use crate::session::Session;

/// Privileges that allow killing the sessions of other accounts.
const KILL_PRIVILEGES: [&str; 2] = ["CONNECTION_ADMIN", "SUPER"];

/// Checks that the account can kill the existing sessions.
pub(super) async fn check(session: &mut Session, spec: &JobSpec, grants: &Grants) -> Result<Diagnostic, Error> {
    let check = Check::new(ErrorCode::ForeignSessions, "sessions of the job on the target");
    let foreign = foreign(session, spec).await?;
    if foreign.is_empty() {
        return Ok(check.ok("none from another account"));
    }
    let found = format!(
        "{} from an account other than `{}`",
        list(&foreign),
        spec.sink.endpoint().user
    );
    if KILL_PRIVILEGES.iter().any(|right| grants.has_global(right)) {
        return Ok(check.ok(format!("{found}, which this account can kill")));
    }
    Ok(check.warn(
        found,
        "sessions that all use the job's account, or the privilege to kill other accounts' sessions, because a peer must kill \
         the job's old sessions before it can take over the job",
        grant(KILL_PRIVILEGES[0], "*.*", grants).note("Also grant SYSTEM_USER if the other account has that privilege."),
    ))
}

/// Returns the registered sessions that still exist and belong to another account.
async fn foreign(session: &mut Session, spec: &JobSpec) -> Result<Vec<String>, Error> {
    let sql = format!(
        "SELECT connection_id FROM {} WHERE job = {} AND IS_USED_LOCK(lock_name) = connection_id",
        quote::qualified(spec.sink.meta_schema(), "session"),
        quote::text(&spec.name.0)
    );
    // If the meta tables are missing or unreadable, the job has no sessions.
    let Ok(alive) = session.rows::<u64>(sql).await else {
        return Ok(Vec::new());
    };
    if alive.is_empty() {
        return Ok(Vec::new());
    }
    // An account sees its own sessions without any privilege.
    let processes = activity::processes(session).await?;
    let user = &spec.sink.endpoint().user;
    let is_own = |conn_id: &u64| {
        processes
            .iter()
            .any(|process| process.id == *conn_id && process.user == *user)
    };
    Ok(alive
        .iter()
        .filter(|conn_id| !is_own(conn_id))
        .map(ToString::to_string)
        .collect())
}
