//! Turns the outcome of an event into what the job commits with it: which tables are copied, reconciled or stale, and whose keys
//! are deleted (docs/algorithms/reconciliation.md).
//!
//! `table_changes` computes the outcome, `schedule` decides about a single table, and `applier::tables` reads the facts and commits
//! the plan.

use std::collections::{BTreeMap, BTreeSet};

use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::Risk;
use peer_replication::job::kafka::KafkaSink;
use peer_replication::stream::Progress;
use peer_schema::sql::name::TableName;
use peer_schema::table::SchemaId;

use crate::format::row_owner::RowOwner;
use crate::state::ledger::{DeleteObstacle, Ledger, RemovedTable, SurplusKeys};
use crate::state::schedule::{ChangeCause, TopicCircumstances, Treatment, UnloggedChange};
use crate::state::table_changes::{EventOutcome, copy_of};
use crate::state::writers::TopicWriters;

/// The result of an event, ready to be committed.
#[derive(Debug)]
pub(crate) struct EventPlan {
    pub progress: Progress,
    pub ledger: Ledger,
    /// The tables whose copies begin again, and how.
    pub treated: Vec<(SchemaId, Treatment)>,
}

/// What the plan needs to know about the job and its topics.
#[derive(Debug)]
pub(crate) struct EventFacts<'a> {
    pub sink: &'a KafkaSink,
    pub accepted: &'a [Risk],
    pub job_has_copy: bool,
    /// The topics to which the job was writing before the event.
    pub written_topics: BTreeSet<String>,
    /// Those of the event's topics that have ever had a record.
    pub used_topics: BTreeSet<String>,
}

impl EventFacts<'_> {
    /// Decides how each changed table catches up.
    ///
    /// # Errors
    /// Consumers would keep rows that no delete can reach, or misread the new records.
    pub(crate) fn plan(
        &self,
        outcome: EventOutcome,
        mut ledger: Ledger,
        is_written_by_other_job: impl Fn(&TableName) -> bool,
    ) -> Result<EventPlan, Diagnostic> {
        let mut progress = outcome.progress;
        for table in outcome.removed {
            self.record_removal(table, &mut ledger)?;
        }
        let ids: BTreeMap<&TableName, usize> = progress.tables.iter().map(|table| &table.name).zip(0..).collect();
        let writers = TopicWriters::new(&progress.tables, is_written_by_other_job);
        let mut treated = Vec::new();
        let mut copies = BTreeMap::new();
        for change in outcome.changed {
            let index = ids[&change.table];
            let owner = RowOwner::new(&self.sink.records, &progress.tables[index]);
            let surplus = writers.surplus_keys(&ledger, &owner, &progress.tables[index]);
            let treatment = self.treatment(&change, &owner, surplus, &ledger)?;
            if matches!(treatment, Treatment::Reconcile(_)) && surplus != SurplusKeys::Shared {
                ledger.removed.retain(|table| !table.owner.has_same_rows(&owner));
            }
            if let Some(copy) = treatment.apply(&change.table, copy_of(&progress, &change.table)) {
                treated.push((SchemaId(index as u32), treatment));
                copies.insert(change.table, copy);
            }
        }
        for copy in &mut progress.copy {
            if let Some(new) = copies.remove(&copy.table) {
                *copy = new;
            }
        }
        progress.copy.extend(copies.into_values());
        Ok(EventPlan {
            progress,
            ledger,
            treated,
        })
    }

    fn record_removal(&self, table: RemovedTable, ledger: &mut Ledger) -> Result<(), Diagnostic> {
        let topic = &table.owner.topic;
        if self.sink.is_stdout || !self.used_topics.contains(topic) {
            return Ok(());
        }
        let is_accepted = ledger.accepts_missing_deletes(self.sink, topic);
        if ledger.surplus_keys(&table.owner, table.rule, false) == SurplusKeys::Kept {
            ledger.keep_rows(topic);
        } else if table.key.is_none() && !is_accepted {
            return Err(DeleteObstacle::NoKey.diagnostic(&table.owner));
        } else if table.key.is_some() {
            ledger.removed.push(table);
        }
        Ok(())
    }

    fn treatment(
        &self,
        change: &UnloggedChange,
        owner: &RowOwner,
        surplus: SurplusKeys,
        ledger: &Ledger,
    ) -> Result<Treatment, Diagnostic> {
        let topic = &owner.topic;
        // A topic that the job is writing has no rows of a table that is only now created, unless they were there before.
        let has_only_own_records = self.written_topics.contains(topic) && !ledger.topic(topic).has_foreign_records;
        if change.cause == ChangeCause::Created && has_only_own_records {
            return Ok(Treatment::Nothing);
        }
        let on = TopicCircumstances {
            job_has_copy: self.job_has_copy,
            has_records: self.used_topics.contains(topic),
            // Standard output has no keys to delete.
            keeps_rows: surplus == SurplusKeys::Kept || self.sink.is_stdout,
            is_shared: surplus == SurplusKeys::Shared,
        };
        if let Some(fault) = &change.fault
            && on.has_records
            && !self.accepted.contains(&fault.risk())
        {
            return Err(fault.diagnostic(self.sink));
        }
        if change.strands_rows(on) && !ledger.accepts_missing_deletes(self.sink, topic) {
            return Err(DeleteObstacle::NoKey.diagnostic(owner));
        }
        Ok(change.treatment(on))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::job::kafka::RecordSpec;
    use peer_replication::stream::{CopyRow, RowEffect};
    use peer_schema::fixtures::table_of;
    use peer_schema::table::{ColumnKind, SourceTable, TableSchema};
    use serde_json::json;

    use super::*;
    use crate::state::table_changes::Before;

    static SINK: LazyLock<KafkaSink> =
        LazyLock::new(|| serde_json::from_value(json!({"meta_topic": "m", "topic_prefix": "p"})).unwrap());

    fn facts(used_topics: BTreeSet<String>) -> EventFacts<'static> {
        EventFacts {
            sink: &SINK,
            accepted: &[],
            job_has_copy: true,
            written_topics: BTreeSet::new(),
            used_topics,
        }
    }

    /// Returns a table whose key consists of its first `key_columns` columns.
    fn table(name: &str, key_columns: usize) -> SourceTable {
        SourceTable::from(TableSchema {
            name: TableName::new("s", name),
            ..table_of(vec![ColumnKind::TINYINT_UNSIGNED; 2], key_columns)
        })
    }

    /// Plans the start of a job with `tables` that selects everything but `s.unselected`. Its purged predecessor has published
    /// `former` with the options `recorded`.
    fn start(
        tables: &[SourceTable],
        former: &[SourceTable],
        recorded: &RecordSpec,
        has_copy: bool,
    ) -> Result<EventPlan, Diagnostic> {
        let first = Progress {
            tables: tables.to_vec(),
            copy: tables
                .iter()
                .filter(|_| has_copy)
                .map(|table| CopyRow::started(table.name.clone(), None))
                .collect(),
            ..Progress::default()
        };
        let mut ledger = Ledger {
            encoding: Some(recorded.clone()),
            ..Ledger::default()
        };
        ledger.succeed(former, SINK.records.clone(), &first);
        let before = Before {
            progress: &Progress::default(),
            ledger: &ledger,
            records: &SINK.records,
        };
        let mut outcome = before.after_start(first, former);
        outcome.removed = ledger.wake_dormant(&SINK.records, tables, |name| name.table != "unselected");
        let used = former.iter().map(|table| RowOwner::new(recorded, table).topic);
        let mut facts = facts(used.collect());
        facts.job_has_copy = has_copy;
        facts.plan(outcome, ledger, |_| false)
    }

    fn effects(plan: &EventPlan) -> Vec<Option<RowEffect>> {
        let effect = |copy: &CopyRow| copy.is_reconciling().then_some(copy.reconciliation.effect);
        plan.progress.copy.iter().map(effect).collect()
    }

    #[test]
    fn new_job_reconciles_only_the_topics_that_have_records() {
        let tables = [table("same", 1), table("rekeyed", 2), table("new", 1)];
        let plan = start(&tables, &[table("same", 1), table("rekeyed", 1)], &RecordSpec::new("p"), true).unwrap();
        assert_eq!(effects(&plan), [Some(RowEffect::Rows), Some(RowEffect::Keys), None]);
        assert_eq!(plan.ledger.removed, []);
    }

    #[test]
    fn table_that_vanished_after_a_purge_is_stale_if_the_new_job_would_publish_it() {
        let former = [table("dropped", 1), table("unselected", 1)];
        let removed = |prefix| start(&[], &former, &RecordSpec::new(prefix), true).unwrap().ledger.removed;
        let [dropped] = &removed("p")[..] else {
            panic!("{:?}", removed("p"))
        };
        assert_eq!((dropped.owner.topic.as_str(), dropped.is_stale), ("p.s.dropped", true));
        assert_eq!(removed("other"), []);
    }

    #[test]
    fn successor_without_a_copy_reconciles_only_what_its_predecessor_has_published() {
        let tables = [table("same", 1), table("rekeyed", 2), table("keyless", 0), table("new", 1)];
        let former = [table("same", 1), table("rekeyed", 1), table("keyless", 0)];
        let plan = start(&tables, &former, &RecordSpec::new("p"), false).unwrap();
        let marks = plan.progress.copy.iter().map(|copy| {
            let repair = copy.reconciliation;
            (copy.table.table.as_str(), repair.is_partial, repair.is_stale)
        });
        assert_eq!(marks.collect::<Vec<_>>(), [("rekeyed", true, true), ("same", true, false)]);
    }

    #[test]
    fn table_that_the_new_job_would_not_publish_stays_dormant() {
        let plan = start(
            &[table("t", 1)],
            &[table("t", 1), table("unselected", 1)],
            &RecordSpec::new("p"),
            true,
        )
        .unwrap();
        let dormant: Vec<_> = plan
            .ledger
            .dormant
            .iter()
            .map(|table| table.rows.owner.topic.as_str())
            .collect();
        assert_eq!(dormant, ["p.s.unselected"]);
    }

    #[test]
    fn created_table_is_reconciled_unless_the_job_wrote_all_records_of_its_topic() {
        let treated = |is_written: bool, has_foreign_records| {
            let mut facts = facts(["p.s.t".to_owned()].into());
            facts.written_topics.extend(is_written.then(|| "p.s.t".to_owned()));
            let mut ledger = Ledger::default();
            ledger.topics.entry("p.s.t".into()).or_default().has_foreign_records = has_foreign_records;
            let outcome = EventOutcome {
                progress: Progress {
                    tables: vec![table("t", 1)],
                    ..Progress::default()
                },
                changed: vec![UnloggedChange {
                    table: TableName::new("s", "t"),
                    cause: ChangeCause::Created,
                    effect: RowEffect::Rows,
                    earlier: None,
                    has_key: true,
                    had_key: true,
                    fault: None,
                }],
                removed: Vec::new(),
            };
            facts.plan(outcome, ledger, |_| false).unwrap().treated.len()
        };
        assert_eq!([treated(true, false), treated(true, true), treated(false, false)], [0, 1, 1]);
    }

    #[test]
    fn records_without_a_key_pause_the_successor() {
        for tables in [&[][..], &[table("t", 1)]] {
            let refusal = start(tables, &[table("t", 0)], &RecordSpec::new("p"), true).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::KafkaMissingDeletes);
        }
    }
}
