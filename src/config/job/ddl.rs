//! Schema changes in `[filter] skip`, which are another way to write `skip` in the sink's `on_ddl`.

use peer_replication::stream::DdlKind;
use serde_json::Value;

use crate::config::fault_list::FaultList;
use crate::config::job::entry::Entry;

/// Returns the kinds of schema change in `filter.skip`, and refuses those for which `on_ddl` names another action.
pub(super) fn skipped_kinds(file: &Entry, faults: &mut FaultList) -> Vec<DdlKind> {
    let actions = file.table("sink").and_then(|sink| sink.table("on_ddl"));
    let skipped = file.table("filter").map_or(&[][..], |filter| filter.items("skip"));
    let mut kinds = Vec::new();
    for text in skipped.iter().filter_map(Entry::as_text) {
        let Some(kind) = parse_kind(&text.value) else { continue };
        let action = actions.and_then(|actions| actions.text(kind.as_str()));
        if action.is_some_and(|action| action.value != "skip") {
            let expected = format!(
                "a single policy for {}, but the sink's `on_ddl` already sets a different policy",
                kind.as_str()
            );
            faults.invalid_text(&text, &expected, "remove this value");
        }
        kinds.push(kind);
    }
    kinds
}

/// Removes the kinds of schema change from `filter.skip`, where a spec has only kinds of row change.
pub(super) fn remove_skipped_kinds(document: &mut Value) {
    if let Some(Value::Array(skipped)) = document.pointer_mut("/filter/skip") {
        skipped.retain(|kind| kind.as_str().and_then(parse_kind).is_none());
    }
}

fn parse_kind(text: &str) -> Option<DdlKind> {
    text.strip_prefix("ddl.")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use peer_replication::ddl::DdlAction;
    use peer_replication::stream::DdlKind;

    use crate::config::job::parse_job;

    const JOB: &str = "name = \"n\"\n[source]\nhost = \"s\"\nuser = \"u\"\n[sink]\nhost = \"t\"\nuser = \"u\"\n";

    #[test]
    fn filter_skip_accepts_ddl_kinds() {
        let text = format!("{JOB}[filter]\nskip = [\"dml.delete\", \"ddl.drop-table\", \"ddl.alter-table\"]\n");
        let job = parse_job(&text).unwrap_or_else(|faults| panic!("{faults}"));
        for (kind, action) in [
            (DdlKind::DropTable, DdlAction::Skip),
            (DdlKind::DropColumn, DdlAction::Skip),
            (DdlKind::Truncate, DdlAction::Apply),
        ] {
            assert_eq!(job.sink.as_mysql().expect("MySQL").on_ddl.action(kind), action, "{kind:?}");
        }
        assert_eq!(job.selection.skip.len(), 1);
    }

    #[test]
    fn unskippable_or_conflicting_kinds_are_rejected() {
        for (policy, skip, word) in [
            ("", "ddl.rename-table", "another table"),
            ("", "ddl.frobnicate", "ddl.drop-table, ddl.truncate"),
            (
                "on_ddl = { truncate = \"pause\" }\n",
                "ddl.truncate",
                "a single policy for truncate",
            ),
        ] {
            let text = format!("{JOB}{policy}[filter]\nskip = [\"{skip}\"]\n");
            let faults = parse_job(&text).expect_err(skip).to_string();
            assert!(faults.contains(word), "{skip}: {faults}");
        }
    }
}
