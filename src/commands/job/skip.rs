//! `skip`: skips one source transaction that cannot or must not be applied.

use clap::Args;
use peer_cluster::access::Role;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::skip::REASON_CHARS_MAX;
use peer_replication::stream::{TransactionId, TransactionSet};
use serde::{Deserialize, Deserializer, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::commands::PeerCommand;
use crate::commands::arguments::{job_name, parse_field};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::inspect::conflicts::inspect_target;
use crate::commands::job_change::{ChangeView, change_job, live_job};

const HELP: &str = "\
Example: peer skip orders 3e11fa47-71ca-11e1-9e33-c80aa9429562:7 --reason \"known bad\"

None of the transaction's rows is applied, and its GTID counts as executed. The
skip is recorded in the job's history and in `peer conflicts`. A schema change
that later rows depend on cannot be skipped. Afterwards, run `peer resume` or
`peer restart` to continue the job.";

/// Skip one transaction of the source
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(deny_unknown_fields)]
pub struct SkipTransaction {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// The transaction as `peer status` names it: UUID:NUMBER, DOMAIN-SERVER-NUMBER or FILE:OFFSET
    #[arg(value_parser = one_gtid)]
    #[serde(deserialize_with = "read_one_gtid")]
    pub gtid: TransactionId,
    /// The reason to record in the job's history
    #[arg(long, value_name = "TEXT", value_parser = reason_text)]
    #[serde(deserialize_with = "read_reason_text")]
    pub reason: String,
}

impl PeerCommand for SkipTransaction {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/skip").json().lenient()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    fn audit_arguments(&self) -> Option<String> {
        Some(format!("{}, because: {}", self.gtid, self.reason))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let record = live_job(peer, &self.job)?;
        if inspect_target(peer, &record).await?.executed.contains(&self.gtid) {
            return Err(CommandError::exists(Diagnostic::new(
                ErrorCode::TransactionAlreadyApplied,
                format!("transaction {}", self.gtid),
                "the transaction was already applied on the target, or skipped",
                "a transaction that has not been applied yet",
                format!(
                    "`peer status {}` shows the job's position and what the job is waiting for",
                    self.job
                ),
            )));
        }
        // The restart that follows the skip would approve the statement that the operator has meant to skip.
        let pending = record.consent_request().and_then(|stop| stop.subjects.transaction.as_ref());
        if let Some(pending) = pending.filter(|pending| **pending != self.gtid.to_string()) {
            return Err(CommandError::usage(
                "GTID",
                &format!("`{}`", self.gtid),
                &format!("{pending}, at which the job waits for your decision"),
                &format!("first follow the fix that `peer status {}` prints", self.job),
            ));
        }
        let skip = JobTableChange::Skip(self.gtid, self.reason);
        change_job(peer, &self.job, skip, "skip", None).await
    }
}

fn reason_text(reason: &str) -> Result<String, CommandError> {
    let reason = reason.trim();
    let found = match reason.chars().count() {
        0 => "none".to_owned(),
        count if count > REASON_CHARS_MAX => format!("{count} characters"),
        _ => return Ok(reason.to_owned()),
    };
    Err(CommandError::usage(
        "reason",
        &found,
        &format!("a text of at most {REASON_CHARS_MAX} characters"),
        "give a short reason, which `peer history` will show",
    ))
}

fn read_reason_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    parse_field(deserializer, reason_text)
}

/// Parses the id of exactly one transaction.
fn one_gtid(text: &str) -> Result<TransactionId, CommandError> {
    TransactionId::parse(text.trim()).map_err(|error| {
        let found = match TransactionSet::parse(text) {
            Ok(set) if set.count() != 1 => format!("`{text}`, {} transactions", set.count()),
            _ => error.to_string(),
        };
        let fix = "peer skip orders 3e11fa47-71ca-11e1-9e33-c80aa9429562:7 --reason \"known bad\"";
        CommandError::usage(
            "GTID",
            &found,
            "a single transaction, in the form that `peer status` shows",
            fix,
        )
    })
}

fn read_one_gtid<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TransactionId, D::Error> {
    parse_field(deserializer, one_gtid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    #[test]
    fn skip_requires_one_transaction_and_reason() {
        let gtid = one_gtid(&format!("{}:7", UUID.to_uppercase())).expect("one transaction");
        assert_eq!(gtid.to_string(), format!("{UUID}:7"));
        for (gtid, found) in [
            ("7", "7"),
            ("x:1-2", "hexadecimal digits"),
            (&format!("{UUID}:1-3"), "3 transactions"),
            (&format!("{UUID}:0"), "0"),
        ] {
            let refused = one_gtid(gtid).expect_err(gtid);
            assert!(refused.to_string().contains(found), "{gtid}: {refused}");
        }
        assert_eq!(reason_text(" known ").expect("a reason"), "known");
        assert!(reason_text(" ").is_err() && reason_text(&"x".repeat(300)).is_err());
    }
}
