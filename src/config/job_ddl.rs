//! `[sink] on_ddl`: one policy for all schema changes, or one per kind.
//!
//! Called by `config::job`. A table rename cannot be skipped, because later rows would then have no well-defined target table.
//! Schema changes can also be skipped by listing them in `[filter] skip`.

use itertools::Itertools;
use peer_replication::ddl::{DdlAction, DdlPolicy};
use peer_replication::stream::DdlKind;
use strum::VariantArray;

use crate::config::document::{Section, lookup_choice};
use crate::config::fault_list::{FaultList, Located};

const ACTIONS: [(&str, DdlAction); 3] = [
    ("apply", DdlAction::Apply),
    ("pause", DdlAction::Pause),
    ("skip", DdlAction::Skip),
];
/// The actions that are valid for every kind of statement.
const COMMON_ACTIONS: [(&str, DdlAction); 2] = [ACTIONS[0], ACTIONS[1]];
const EXAMPLE: &str = "{ drop-column = \"pause\" }";

pub(crate) fn on_ddl(sink: &Section<'_, '_>, faults: &mut FaultList) -> DdlPolicy {
    let mut policy = DdlPolicy::default();
    let Some(node) = sink.node("on_ddl") else { return policy };
    if node.get_ref().as_table().is_none() {
        if node.get_ref().as_str() != Some("skip") {
            policy.default = sink.choice("on_ddl", &COMMON_ACTIONS, faults).unwrap_or_default();
        } else if let Some(found) = sink.text("on_ddl", "apply", faults) {
            refuse_skip(&found, faults);
        }
        return policy;
    }
    for (word, found) in sink.text_map("on_ddl", EXAMPLE, faults).unwrap_or_default() {
        let fix = format!("on_ddl = {{ {word} = \"pause\" }}");
        let Ok(kind) = word.parse::<DdlKind>() else {
            let words = DdlKind::VARIANTS.iter().map(|kind| kind.as_str()).join(", ");
            faults.value(&found, &format!("a policy for `{word}`"), &format!("one of {words}"), EXAMPLE);
            continue;
        };
        match lookup_choice(&found.value, &ACTIONS) {
            None if kind.can_be_skipped() => faults.invalid_text(&found, "one of apply, pause, skip", &fix),
            None => faults.invalid_text(&found, "one of apply, pause", &fix),
            Some(DdlAction::Skip) if !kind.can_be_skipped() => refuse_skip(&found, faults),
            Some(action) => drop(policy.kinds.insert(kind, action)),
        }
    }
    policy
}

/// Adds the DDL kinds listed in `filter.skip` to the policy. They are equivalent to `skip` in `on_ddl`.
pub(crate) fn skip(policy: &mut DdlPolicy, kinds: Vec<(DdlKind, Located<String>)>, faults: &mut FaultList) {
    for (kind, found) in kinds {
        let said = policy.kinds.get(&kind).copied();
        if !kind.can_be_skipped() {
            refuse_skip(&found, faults);
        } else if said.is_some_and(|said| said != DdlAction::Skip) {
            let expected = format!(
                "a single policy for {}, but the sink's `on_ddl` already sets a different policy",
                kind.as_str()
            );
            faults.invalid_text(&found, &expected, "skip = [\"dml.delete\"]");
        } else {
            policy.kinds.insert(kind, DdlAction::Skip);
        }
    }
}

fn refuse_skip(found: &Located<String>, faults: &mut FaultList) {
    faults.value(
        found,
        "`skip` for a schema change that moves rows to another table",
        "apply or pause; to skip schema changes, list each kind separately (rename-table cannot be skipped)",
        "on_ddl = { drop-table = \"skip\" }",
    );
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
