//! The problem that status reports while a job has given up a reconciliation (docs/errors/PEER1514.md).

use itertools::Itertools;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::stream::Progress;

use crate::state::ledger::Ledger;

const NAMED_MAX: usize = 20;

/// Returns why the job is not up to date; `None` if no table is stale.
pub(crate) fn stale_tables(progress: &Progress, ledger: &Ledger) -> Option<Diagnostic> {
    let present = progress.copy.iter().filter(|row| row.reconciliation.is_stale);
    let present: Vec<String> = present.map(|row| row.table.to_string()).collect();
    let removed = ledger.removed.iter().filter(|table| table.is_stale);
    let removed: Vec<String> = removed
        .map(|table| format!("the former table {}", table.owner.table))
        .collect();
    let count = present.len() + removed.len();
    if count == 0 {
        return None;
    }
    let mut options: Vec<&str> = Vec::new();
    // Only a request for all tables reaches those that no longer exist.
    if removed.is_empty() && count <= NAMED_MAX {
        options.extend(present.iter().flat_map(|name| ["--table", name]));
    }
    options.push("--yes");
    let more = if count > NAMED_MAX { " and others" } else { "" };
    let sentence = format!(
        "consumers may have outdated rows of {}{more}. The repair needs your consent, because the job has not followed \
         all of these rows, or they exceed `auto_resync_rows`",
        present.iter().chain(&removed).take(NAMED_MAX).join(", ")
    );
    let fix = Action::job_command("resync", &options)
        .note("This publishes the rows that differ, and deletes the keys that the source lacks.");
    Some(Diagnostic::stating(ErrorCode::KafkaStaleTable, "Kafka", sentence, fix))
}
