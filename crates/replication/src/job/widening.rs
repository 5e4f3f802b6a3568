//! What a version of a job sends that the previous version did not (promise P26). Plans, confirmations and the history list it first.

use peer_schema::table::RowKind;

use crate::diagnostic::{Action, Diagnostic, ErrorCode};
use crate::job::database::address;
use crate::job::risk::Risk;
use crate::job::spec::JobSpec;
use crate::scope::{ALL_TABLES, TableLimits};

/// Describes what `new` sends to its target beyond `old`. For a new job, that is only noted if it selects every table.
pub fn newly_sent(old: Option<&JobSpec>, new: &JobSpec) -> Vec<String> {
    let Some(old) = old else {
        let everything = "every table of every schema, because the job has no [[tables]] rule";
        return Vec::from_iter((!has_rules(new)).then(|| everything.to_owned()));
    };
    let mut sent = TableLimits::of(&old.scope()).additions(&TableLimits::of(&new.scope()));
    let is_unskipped = |kind: &&RowKind| !new.selection.skip.contains(kind);
    for kind in old.selection.skip.iter().filter(is_unskipped) {
        let changes = match kind {
            RowKind::Insert => "inserts",
            RowKind::Update => "updates",
            RowKind::Delete => "deletes",
        };
        sent.push(format!("{changes}, which were skipped"));
    }
    let is_enabled = |is_set: fn(&JobSpec) -> bool| is_set(new) && !is_set(old);
    let options = [
        (is_enabled(JobSpec::publishes_statements), "the text of each statement"),
        (is_enabled(JobSpec::keeps_objects), "views and stored programs"),
        (is_enabled(JobSpec::keeps_accounts), "accounts, with their password hashes"),
    ];
    sent.extend(
        options
            .into_iter()
            .filter(|(is_new, _)| *is_new)
            .map(|(_, what)| what.to_owned()),
    );
    let user = &old.source.endpoint.user;
    if old.accepts(Risk::HiddenTables) && *user != new.source.endpoint.user {
        sent.push(format!("tables that the account `{user}` cannot see"));
    }
    let targets = |spec: &JobSpec| match spec.sink.as_mysql() {
        Some(sink) => sink.servers().iter().map(address).collect(),
        None => vec![address(spec.sink.endpoint())],
    };
    let known = targets(old);
    let added = targets(new).into_iter().filter(|target| !known.contains(target));
    sent.extend(added.map(|target| format!("all of its tables to {target}")));
    sent
}

/// Refuses an update that removes the last table rule. That reads as narrowing the job, but a job without rules selects every table.
pub fn last_rule_fault(old: &JobSpec, new: &JobSpec) -> Option<Diagnostic> {
    (has_rules(old) && !has_rules(new)).then(|| {
        Diagnostic::new(
            ErrorCode::IncompatibleUpdate,
            format!("job {}", new.name),
            "the update removes the last [[tables]] rule, so every table of every schema would leave the source's site",
            "at least one rule",
            Action::edit_job("to replicate every table, write a [[tables]] rule with schema = \"/.*/\"")
                .note(format!("To replicate none, run `peer stop {}` instead.", new.name)),
        )
    })
}

/// Refuses an update that stops accepting hidden tables while the target may lack some. A table that becomes visible is copied only by
/// a resynchronization. `version` is that of `old`, a job that has started.
pub fn hidden_tables_fault(old: &JobSpec, version: u64, new: &JobSpec) -> Option<Diagnostic> {
    let is_resynchronized = old.resyncs.get(ALL_TABLES) == Some(&version) && old.source.endpoint.user == new.source.endpoint.user;
    (old.accepts(Risk::HiddenTables) && !new.accepts(Risk::HiddenTables) && !is_resynchronized).then(|| {
        Diagnostic::new(
            ErrorCode::IncompatibleUpdate,
            format!("job {}", new.name),
            "the update removes hidden-tables from `accept`, but the target may lack those tables",
            "a resynchronization of all tables just before this update",
            Action::manual("let the job's account see all tables")
                .then(Action::job_command("resync", &[]))
                .note("Then remove the risk in an update that keeps the account.")
                .for_job(&new.name),
        )
    })
}

fn has_rules(spec: &JobSpec) -> bool {
    !spec.tables.is_empty() || !spec.selection.rules.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::spec;

    fn job(rules: &[&str]) -> JobSpec {
        let mut job = spec("crm");
        job.tables.clear();
        job.selection.rules = rules.iter().map(|rule| toml::from_str(rule).unwrap()).collect();
        job
    }

    const CRM: &str = "schema = 'crm'";
    const LEADS: &str = "schema = 'crm'\ntable = 'leads'";
    const SOME_LEADS: &str = "schema = 'crm'\ntable = 'leads'\nwhere = 'id > 1'\ncolumns = ['id', 'name']";

    #[test]
    fn lists_new_tables_rows_and_columns() {
        let sent = |old: &[&str], new: &[&str]| newly_sent(Some(&job(old)), &job(new));
        assert_eq!(sent(&[LEADS], &[CRM]), ["tables that match crm.*"]);
        let working = "schema = 'crm'\ntable = '_leads_old'";
        assert_eq!(sent(&[CRM], &[working, CRM]), ["table crm._leads_old"]);
        assert_eq!(sent(&["schema = 'hr'"], &["schema = 'hr'", LEADS]), ["table crm.leads"]);
        assert_eq!(
            sent(&[SOME_LEADS, CRM], &[CRM]),
            ["rows of crm.leads for which `id > 1` is not true", "all columns of crm.leads"]
        );
        assert_eq!(sent(&[SOME_LEADS, CRM], &[CRM, SOME_LEADS]).len(), 2);
        assert_eq!(
            sent(&[SOME_LEADS], &[&SOME_LEADS.replace("'name'", "'card'")]),
            ["column `card` of crm.leads"]
        );
        assert_eq!(
            sent(&[&format!("{LEADS}\nmask = {{ card = 'null' }}")], &[LEADS]),
            ["column `card` of crm.leads without its present mask"]
        );
    }

    #[test]
    fn narrowing_sends_nothing_new() {
        for (old, new) in [
            (&[CRM][..], &[LEADS][..]),
            (&[CRM], &[SOME_LEADS, CRM]),
            (&[], &[CRM]),
            (&[], &["schema = '/crm_.*/'"]),
            (
                &[LEADS, "schema = 'crm'\nwhere = 'id > 5'", "schema = 'hr'"],
                &[LEADS, "schema = 'crm'\nwhere = 'id > 5'"],
            ),
        ] {
            assert_eq!(newly_sent(Some(&job(old)), &job(new)), [""; 0], "{old:?} {new:?}");
        }
    }

    #[test]
    fn removed_exclude_is_listed() {
        let mut old = job(&[CRM]);
        old.selection.excludes = vec![job(&[LEADS]).selection.rules[0].which.clone()];
        assert_eq!(newly_sent(Some(&old), &job(&[CRM])), ["table crm.leads, which was excluded"]);
        assert_eq!(newly_sent(Some(&old), &job(&["schema = 'hr'"])), ["tables that match hr.*"]);
    }

    #[test]
    fn only_an_explicit_rule_widens_a_job_to_everything() {
        assert!(last_rule_fault(&job(&[LEADS]), &job(&[])).is_some());
        assert!(last_rule_fault(&job(&[LEADS]), &job(&["schema = '/.*/'"])).is_none());
        assert!(last_rule_fault(&job(&[]), &job(&[])).is_none());
    }
}
