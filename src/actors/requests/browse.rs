//! Logs in to one database of a job through a peer that could run its task, for `peer browse`.

use peer_cluster::membership::member::name_of;
use peer_cluster::placement::{Candidates, database_peers};
use peer_replication::check::{CheckPart, CheckRequest, SourceCatalog};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};

use crate::actors::peer_context::PeerContext;
use crate::actors::requests::check_request::{INSPECTION_TIMEOUT, ask};

/// Number of peers that try in turn, so that the last one still ends within the command's time limit.
const ATTEMPTS_MAX: usize = 2;

/// Returns the name of the peer that logged in, and for a source its tables.
///
/// # Errors
/// No peer may run the task, or the error of the first peer if none could log in.
pub(crate) async fn browse(me: &PeerContext, spec: &JobSpec, task: Task) -> Result<(String, Option<SourceCatalog>), Diagnostic> {
    let roster = me.roster().borrow().clone();
    let no_peer = |found: String| {
        Diagnostic::new(
            ErrorCode::NoPeerForDatabase,
            format!("database {}", address(spec.database(task))),
            found,
            "a peer in the database's site that has the secret",
            "check `peer members`; a secret that was just stored is known after a few seconds",
        )
    };
    let peers = database_peers(spec, task, &roster, Candidates::NotExcluded, &[]).map_err(no_peer)?;
    let request = CheckRequest::new(CheckPart::Browse(task), spec);
    let mut faults = Vec::new();
    for peer in peers.iter().take(ATTEMPTS_MAX) {
        let name = name_of(&roster, peer);
        match ask(me, peer, &request, INSPECTION_TIMEOUT)
            .await
            .map(|response| response.report)
        {
            Ok(report) => match report.source_lost.or(report.target_lost) {
                None => return Ok((name, report.catalog)),
                Some(failure) if failure.is_refused => return Err(failure.fault),
                Some(failure) => faults.push(failure.fault),
            },
            Err(reason) => faults.push(no_peer(format!("peer {name}: {reason}"))),
        }
    }
    Err(faults.swap_remove(0))
}
