//! Checks that a server has the role that a job needs on its side.

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Severity};
use peer_replication::topology::WritingJob;
use peer_replication::topology::{Purpose, ServerProbe, choose, source_warning, target_warnings};

use crate::error::Error;
use crate::session::Session;
use crate::topology;

/// Adds the finding, and returns the server's probe; `None` if the role is wrong, so that no advice to change this server follows.
pub(crate) async fn check(
    session: &mut Session,
    purpose: &Purpose,
    side: &str,
    findings: &mut Vec<Diagnostic>,
) -> Result<Option<ServerProbe>, Error> {
    let site = topology::probe(session, purpose).await?.into();
    let object = format!("role of the {side}");
    match choose(&site, purpose) {
        Ok(server) => {
            let warning = match purpose {
                Purpose::Read => source_warning(server),
                Purpose::Write(WritingJob { job, meta_schema, .. }) => {
                    // For a writable server outside a group, the check of its channels mentions the grant.
                    let is_plain = server.accepts_writes() && !server.is_in_group();
                    let mut warnings = target_warnings(server, &site, job, meta_schema).into_iter();
                    warnings.find(|warning| !is_plain || warning.code != ErrorCode::RoleUnknown)
                }
            };
            findings.push(match warning {
                Some(warning) => Diagnostic {
                    severity: Severity::Warn,
                    object,
                    ..warning
                },
                None => Check::new(ErrorCode::NoPrimary, &object).ok(server.role().to_string()),
            });
            Ok(Some(server.clone()))
        }
        Err(refusal) => {
            findings.push(Diagnostic { object, ..refusal });
            Ok(None)
        }
    }
}
