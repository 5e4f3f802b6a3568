//! What `stop --fence`, `purge --target` and `submit --adopt` share: they act in a job's target from the peer that was asked.
//!
//! The steps are in `actors::requests::target_commands`, their order in the commands' files.

use serde::{Deserialize, Serialize};

use crate::actors::requests::target_commands::OrderError;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::job_change::table_error;
use crate::core::error_code::ErrorCode;
use crate::core::fault::{Fault, Faults};
use crate::core::ids::JobName;
use crate::core::job::record::JobRecord;
use crate::core::job::spec::{JobSpec, SinkSpec};
use crate::core::redactable::redactable;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetView {
    /// `host:port`.
    pub endpoint: String,
    /// The epoch that ended; `None` if the job never wrote there, or all it wrote is forgotten.
    pub ended_epoch: Option<u64>,
    /// Name of the peer that owned it; `None` if none did.
    pub ended_owner: Option<String>,
    /// The job's progress was deleted; its tables stay.
    pub forgot: bool,
}

impl TargetView {
    pub(super) fn text(&self) -> String {
        let what = match (self.forgot, self.ended_epoch) {
            (true, _) => "the job's progress is forgotten; its tables stay there with all their rows".to_owned(),
            (false, None) => "it has no progress there".to_owned(),
            (false, Some(epoch)) => {
                let owner = self
                    .ended_owner
                    .as_ref()
                    .map_or_else(|| "nobody".to_owned(), |name| format!("`{name}`"));
                format!("epoch {epoch} of {owner} is ended, nothing of it commits any more")
            }
        };
        format!("target {}: {what}\n", self.endpoint)
    }
}

/// The newest text of a job.
///
/// # Errors
/// It was written by a newer version, and this one does not read it.
pub(super) fn readable_spec(record: &JobRecord) -> Result<JobSpec, CommandError> {
    let spec = record.newest_spec().map(|(_, entry)| entry.spec.clone()).unwrap_or_default();
    serde_json::from_value::<JobSpec>(spec).map_err(|error| {
        CommandError::invalid(Fault::new(
            ErrorCode::TargetCommandFailed,
            format!("job {}", record.name),
            format!("a text this version does not read: {error}"),
            "a job whose target is known",
            "ask a peer of the version that took the job",
        ))
    })
}

/// `host:port` of a target.
pub(super) fn endpoint(sink: &SinkSpec) -> String {
    format!("{}:{}", sink.endpoint().host, sink.endpoint().port)
}

/// The error when the target was not reached or refused: which state is left, and whom to ask next.
pub(super) fn not_done(
    job: &JobName,
    sink: &SinkSpec,
    left: &str,
    (command, flag): (&str, &str),
    error: OrderError,
) -> CommandError {
    let error = match error {
        OrderError::Target(fault) => fault,
        OrderError::Table(error) => return table_error(job, error),
    };
    let about = if command == "submit" { "FILE" } else { &job.0 };
    let fault = Fault::new(
        ErrorCode::TargetCommandFailed,
        format!("job {job}"),
        redactable!("{left}: {}", error.found),
        format!("the target {} reached from the asked peer", endpoint(sink)),
        format!("ask another peer: `peer {command} {about} {flag} --address HOST:PORT`"),
    );
    CommandError::new(CommandErrorKind::NotReady, Faults(vec![fault, error]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::placement::ranking::tests::spec;

    #[test]
    fn an_order_that_did_not_reach_the_target_says_what_is_left_and_whom_to_ask() {
        let sink = spec("orders").sink.kind;
        let unreachable = crate::mysql::error::Error::Unreachable {
            address: "db:3306".into(),
            reason: "no route".into(),
        };
        let error = OrderError::Target(unreachable.fault());
        let refusal = not_done(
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
        assert!(first.fix.contains("peer stop orders --fence --address"), "{first}");
        assert_eq!(refusal.faults.0[1].code, ErrorCode::DatabaseUnreachable);
        assert_eq!(refusal.kind.status(), 503);
    }
}
