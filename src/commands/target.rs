//! Shared by `stop --fence`, `purge --target` and `submit --adopt`, which act on a job's target from the peer that receives the
//! command.
//!
//! The steps are in `actors::requests::target_commands`, and each command's file defines their order.

use itertools::Itertools;
use peer_cluster::job_table::JobRecord;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::MysqlSink;
use peer_replication::job::document::from_document;
use peer_replication::job::{JobSpec, SinkSpec};
use peer_replication::redactable;
use serde::{Deserialize, Serialize};

use crate::actors::requests::target_commands::TargetCommandError;
use crate::commands::error::{CommandError, CommandErrorKind, table_error};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetView {
    /// `host:port`.
    pub endpoint: String,
    /// The epoch that was fenced; `None` if the job never wrote to the target, or its progress was deleted.
    pub ended_epoch: Option<u64>,
    /// Name of the peer that owned the fenced epoch; `None` if no peer did.
    pub ended_owner: Option<String>,
    /// Whether the job's progress was deleted. Its tables are kept.
    pub forgot: bool,
}

impl TargetView {
    pub(super) fn text(&self) -> String {
        let what = match (self.forgot, self.ended_epoch) {
            (true, _) => "the job's progress is deleted; its tables are kept with all their rows".to_owned(),
            (false, None) => "the job has no progress on this target".to_owned(),
            (false, Some(epoch)) => {
                let owner = self
                    .ended_owner
                    .as_ref()
                    .map_or_else(|| "nobody".to_owned(), |name| format!("`{name}`"));
                format!("epoch {epoch} of {owner} is fenced and can no longer commit")
            }
        };
        format!("target {}: {what}\n", self.endpoint)
    }
}

/// Parses the newest version of a job.
///
/// # Errors
/// The job was written by a newer release of `peer`, and this release cannot parse it.
pub(super) fn parse_stored_spec(record: &JobRecord) -> Result<JobSpec, CommandError> {
    let spec = record.newest_spec().map(|(_, entry)| entry.spec.clone()).unwrap_or_default();
    from_document(&spec).map_err(|error| CommandError::invalid(error.diagnostic(&record.name)))
}

/// `host:port` of a target, or of each server in its `hosts`, with commas between them.
pub(super) fn endpoint(sink: &SinkSpec) -> String {
    let servers = sink
        .as_mysql()
        .map_or_else(|| vec![sink.endpoint().clone()], MysqlSink::servers);
    servers
        .iter()
        .map(|server| format!("{}:{}", server.host, server.port))
        .join(",")
}

/// Builds the error for a target that is unreachable or rejects the request. The error describes the job's resulting state, and
/// suggests which peer to try next.
pub(super) fn target_error(
    job: &JobName,
    sink: &SinkSpec,
    left: &str,
    (command, flag): (&str, &str),
    error: TargetCommandError,
) -> CommandError {
    let error = match error {
        // Every peer would get this refusal, so do not suggest another one.
        TargetCommandError::Target(fault) if fault.code == ErrorCode::ForeignProgress => {
            return CommandError::exists(Diagnostic {
                object: format!("job {job}"),
                found: redactable!("{left}: {}", fault.found),
                ..fault
            });
        }
        TargetCommandError::Target(fault) => fault,
        TargetCommandError::Table(error) => return table_error(job, error),
    };
    let about = if command == "submit" { "FILE" } else { &job.0 };
    let fault = Diagnostic::new(
        ErrorCode::TargetCommandFailed,
        format!("job {job}"),
        redactable!("{left}: {}", error.found),
        format!(
            "a connection from the peer that received the command to the target {}",
            endpoint(sink)
        ),
        format!(
            "ask another peer: `{} --address HOST:PORT`",
            format!("peer {command} {about} {flag}").trim_end()
        ),
    );
    CommandError::new(CommandErrorKind::NotReady, Diagnostics(vec![fault, error]))
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;

    use super::*;

    #[test]
    fn unreachable_target_error_explains_next_step() {
        let sink = spec("orders").sink.kind;
        let unreachable = peer_mysql::error::Error::Unreachable {
            address: "db:3306".into(),
            reason: "no route".into(),
        };
        let error = TargetCommandError::Target(unreachable.diagnostic());
        let refusal = target_error(
            &JobName("orders".into()),
            &sink,
            "the job is held",
            ("stop", "--fence"),
            error,
        );
        let first = &refusal.faults.0[0];
        assert!(
            first.found.contains("the job is held") && first.found.contains("no route"),
            "{first}"
        );
        assert!(first.fix.sentence().contains("peer stop orders --fence --address"), "{first}");
        assert_eq!(refusal.faults.0[1].code, ErrorCode::DatabaseUnreachable);
        assert_eq!(refusal.kind.status(), 503);
    }
}
