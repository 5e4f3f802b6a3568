//! The problem that status reports while a topic waits for `peer resync` (docs/errors/PEER1514.md).

use itertools::Itertools;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::kafka::KafkaSink;
use peer_replication::stream::Progress;
use peer_schema::table::SourceTable;

use crate::state::ledger::Ledger;

const NAMED_MAX: usize = 20;

/// Returns why the job is not up to date; `None` if no table is stale.
pub(crate) fn stale_tables(sink: &KafkaSink, progress: &Progress, ledger: &Ledger) -> Option<Diagnostic> {
    let topic_of = |table: &SourceTable| sink.records.topic.render(&sink.records.topic_prefix, table.target_name());
    let unchecked = progress.tables.iter().filter(|table| ledger.is_unchecked(&topic_of(table)));
    let unchecked = unchecked.map(|table| &table.name).collect_vec();
    let given_up = progress.copy.iter().filter(|row| row.reconciliation.is_stale);
    let present = given_up.map(|row| &row.table).chain(unchecked.iter().copied());
    let present: Vec<String> = present.map(ToString::to_string).unique().collect();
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
    let (reason, alternative) = if !unchecked.is_empty() {
        (
            "The repair needs your consent, because the job published no rows for a TRUNCATE, a swap or an ALTER TABLE before its upgrade",
            " The job pauses for topics with expired or keyless records, unless `missing_deletes` lists them.",
        )
    } else {
        (
            "The repair needs your consent, because the job has not followed all of these rows, or they exceed `auto_resync_rows`",
            "",
        )
    };
    let names = present.iter().chain(&removed).take(NAMED_MAX).join(", ");
    let sentence = format!("consumers may have outdated rows of {names}{more}. {reason}");
    let fix = Action::job_command("resync", &options).note(format!(
        "This publishes the rows that differ, and deletes the keys that the source lacks.{alternative}"
    ));
    Some(Diagnostic::stating(ErrorCode::KafkaStaleTable, "Kafka", sentence, fix))
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_with_key;
    use serde_json::json;

    use super::*;

    #[test]
    fn topic_from_before_format_7_is_stale_even_if_it_may_miss_deletes() {
        let is_stale = |has_encoding: bool, is_unchecked, accepted: &[&str]| {
            let sink: KafkaSink =
                serde_json::from_value(json!({"meta_topic": "m", "topic_prefix": "p", "missing_deletes": accepted})).unwrap();
            let mut ledger = Ledger {
                encoding: has_encoding.then(|| sink.records.clone()),
                ..Ledger::default()
            };
            ledger.topics.entry("p.s.t".into()).or_default().is_unchecked = is_unchecked;
            let progress = Progress {
                tables: vec![table_with_key().into()],
                ..Progress::default()
            };
            stale_tables(&sink, &progress, &ledger).is_some()
        };
        assert!(is_stale(false, false, &[]));
        assert!(!is_stale(true, false, &[]));
        assert!(is_stale(true, true, &["p.s.t"]));
    }
}
