//! What a job remembers about its topics, and which of their keys it may delete (docs/algorithms/reconciliation.md#ownership).

use std::collections::{BTreeMap, BTreeSet};

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::kafka::{KafkaSink, RecordSpec, ValueModes};
use peer_schema::sql::name::TableName;
use peer_schema::table::{RowKind, SourceTable};
use serde::{Deserialize, Serialize};

use crate::format::encoder::Encoder;
use crate::format::row_owner::RowOwner;

/// The length of a list in status.
const LISTED_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    pub topics: BTreeMap<String, TopicState>,
    pub removed: Vec<RemovedTable>,
    pub dormant: Vec<DormantTable>,
    /// The options with which the topics' records were written; `None` if the job is new, or began before format 7.
    pub encoding: Option<RecordSpec>,
    /// The UUID of the server on which the job started; `None` if the job is new, or began before format 8.
    pub source: Option<String>,
    /// The GTID of the last statement at which `on_ddl` paused the job, and the number of restarts at that time.
    pub paused: Option<(String, u64)>,
}

/// Distinguishes a topic from an earlier one with the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicId(pub [u64; 2]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicState {
    pub id: TopicId,
    /// Whether the topic had records before the job's first, and no operator has declared them to be the job's, or whether another
    /// job has written the rows outside a table's filter.
    pub has_foreign_records: bool,
    /// Whether the job has skipped a `TRUNCATE` or a `DROP` in order to keep the topic's rows.
    pub keeps_rows: bool,
    pub accepts_missing_deletes: bool,
    /// Whether the job wrote the topic before format 7, when it did not reconcile, and no operator has requested that since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
}

/// A table that was dropped or renamed, and whose keys are still in its topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedTable {
    pub owner: RowOwner,
    pub rule: RuleFacts,
    /// See `TableForm::key`.
    pub key: Option<String>,
    /// See `TopicRepair` for these two.
    pub is_requested: bool,
    pub is_stale: bool,
}

impl RemovedTable {
    /// `records` are the options with which the table was published.
    pub(crate) fn new(records: &RecordSpec, table: &SourceTable) -> Self {
        let unknown_key = |_| table.key.as_ref().map(|_| String::new());
        Self {
            owner: RowOwner::new(records, table),
            rule: RuleFacts::of(table),
            key: Encoder::form_of(records, table).map_or_else(unknown_key, |form| form.key),
            is_requested: false,
            is_stale: false,
        }
    }
}

/// A table that has left the job, or that a purged job has published. Its keys stay in its topic, and concern the job again when its
/// rules select the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DormantTable {
    /// The table's name on the source; `None` if it was already gone.
    pub source: Option<TableName>,
    pub rows: RemovedTable,
}

/// What a table's rule says about the rows of its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RuleFacts {
    pub is_merged: bool,
    pub has_filter: bool,
    pub skips_deletes: bool,
}

impl RuleFacts {
    pub(crate) fn of(table: &SourceTable) -> Self {
        table.map.as_ref().map_or_else(Self::default, |map| Self {
            is_merged: map.merge,
            has_filter: map.filter.is_some(),
            skips_deletes: map.skip.contains(&RowKind::Delete),
        })
    }
}

/// What becomes of a key that names a table, and that the source does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SurplusKeys {
    Deleted,
    /// The job was told to keep deleted rows.
    Kept,
    /// The key may be older than the job, and is deleted only after `peer resync`.
    Unconfirmed,
    /// The key may belong to another writer.
    Shared,
    /// The key may belong to a former writer, because the job cannot evaluate the table's filter on a record.
    Unattributed,
}

impl Ledger {
    pub(crate) fn topic(&self, name: &str) -> TopicState {
        self.topics.get(name).copied().unwrap_or_default()
    }

    /// `has_other_writer` says whether another table, of this job or another, has records with the same name.
    pub(crate) fn surplus_keys(&self, owner: &RowOwner, rule: RuleFacts, has_other_writer: bool) -> SurplusKeys {
        let topic = self.topic(&owner.topic);
        if rule.skips_deletes || topic.keeps_rows {
            SurplusKeys::Kept
        } else if !owner.origin.is_empty() {
            SurplusKeys::Deleted
        } else if rule.is_merged || has_other_writer {
            SurplusKeys::Shared
        } else if topic.has_foreign_records && rule.has_filter {
            SurplusKeys::Unattributed
        } else if topic.has_foreign_records {
            SurplusKeys::Unconfirmed
        } else {
            SurplusKeys::Deleted
        }
    }

    pub(crate) fn accepts_missing_deletes(&self, sink: &KafkaSink, topic: &str) -> bool {
        sink.is_stdout || sink.lists_missing_deletes(topic) || self.topic(topic).accepts_missing_deletes
    }

    /// Whether the topic of a job that has started may have missed an event before format 7.
    pub(crate) fn is_unchecked(&self, topic: &str) -> bool {
        self.encoding.is_none() || self.topic(topic).is_unchecked
    }

    /// Remembers the topics that the job's definition lists, and gives up their stale deletes.
    pub(crate) fn record_acceptances(&mut self, sink: &KafkaSink) {
        for name in &sink.missing_deletes {
            if let Some(topic) = self.topics.get_mut(name) {
                topic.accepts_missing_deletes = true;
            }
        }
        self.removed
            .retain(|table| !table.is_stale || !sink.lists_missing_deletes(&table.owner.topic));
    }

    /// Records that an operator has asked to delete the keys of all removed tables, including those in `further`. The request says
    /// nothing about the rows outside a filter, which a removed table or another table of the topics in `filtered` may have.
    pub(crate) fn confirm_removals(&mut self, further: &mut [RemovedTable], mut filtered: BTreeSet<String>) {
        let with_filter = self.removed.iter().chain(&*further).filter(|table| table.rule.has_filter);
        filtered.extend(with_filter.map(|table| table.owner.topic.clone()));
        for table in self.removed.iter_mut().chain(further) {
            (table.is_requested, table.is_stale) = (true, false);
            if let Some(topic) = self.topics.get_mut(&table.owner.topic) {
                topic.has_foreign_records &= filtered.contains(&table.owner.topic);
            }
        }
    }

    /// Records that the job has skipped a statement that would have deleted the topic's keys.
    pub(crate) fn keep_rows(&mut self, topic: &str) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.keeps_rows = true;
        }
    }

    /// Returns the first removed tables whose keys are being deleted.
    pub(crate) fn pending_removals(&self) -> Vec<String> {
        let pending = self.removed.iter().filter(|table| !table.is_stale);
        pending.map(|table| table.owner.table.to_string()).take(LISTED_MAX).collect()
    }

    /// Returns the topics that status lists as lacking deletes.
    pub(crate) fn exceptions(&self, sink: &KafkaSink) -> Vec<String> {
        if sink.lists_missing_deletes("*") {
            return vec!["*".to_owned()];
        }
        let excepted = self
            .topics
            .iter()
            .filter(|(_, topic)| topic.keeps_rows || topic.accepts_missing_deletes);
        excepted.map(|(name, _)| name.clone()).take(LISTED_MAX).collect()
    }

    /// Returns the job's options, with each mode that they leave open as the topics' consumers know it.
    pub(crate) fn resolve(&self, wanted: &RecordSpec, is_new_job: bool) -> RecordSpec {
        let options = &wanted.debezium;
        let recorded = self.encoding.as_ref().map(|recorded| &recorded.debezium);
        let modes = match recorded {
            None if !is_new_job => ValueModes::default(),
            // A purged job leaves its encoding behind, because it also leaves its records.
            Some(recorded) if !is_new_job || (recorded.schemas, recorded.compat) == (options.schemas, options.compat) => {
                recorded.modes()
            }
            _ => options.modes(),
        };
        let mut resolved = wanted.clone();
        resolved.debezium.keep_modes(modes);
        resolved
    }
}

/// Why the job cannot publish every delete that a topic's consumers need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DeleteObstacle {
    #[error("records of the topic have expired, so the job does not know all keys that consumers have")]
    Expired,
    #[error("the job's user lacks the Read permission, so the job does not know which keys consumers have")]
    Unreadable,
    #[error("the topic has records without a key that identifies a row")]
    NoKey,
    #[error("other writers' records have the same table name, so the job does not know which keys are its own")]
    Shared,
    #[error("the topic has records that the job has not written, so it does not know which keys are its own")]
    ForeignRecords,
    #[error("the topic has rows of the table in another format, which the job can neither replace nor delete")]
    OtherFormat,
}

impl DeleteObstacle {
    /// Returns the error that pauses the job.
    pub(crate) fn diagnostic(self, owner: &RowOwner) -> Diagnostic {
        let table = &owner.table;
        let instruction = match self {
            Self::NoKey => "let consumers discard their rows of the table",
            _ => "let consumers remove the rows that the source no longer has",
        };
        let resume = Action::job_command("resume", &["--accept-missing-deletes", &owner.topic]);
        let alternative = match self {
            Self::Unreadable => " Or grant Read, and only resume.",
            _ => "",
        };
        Diagnostic::new(
            ErrorCode::KafkaMissingDeletes,
            format!("topic {}", owner.topic),
            format!("consumers may miss deletes for {table}: {self}"),
            "",
            Action::manual(instruction)
                .then(resume)
                .note(format!("The job then never pauses for this topic again.{alternative}")),
        )
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::job::kafka::DecimalMode;
    use peer_schema::fixtures::table_with_key;

    use super::*;

    #[test]
    fn only_keys_that_are_known_to_be_the_jobs_are_deleted() {
        use SurplusKeys::{Deleted, Kept, Shared, Unattributed, Unconfirmed};
        let decide = |has_foreign_records, has_origin: bool, rule, has_other_writer| {
            let owner = RowOwner {
                topic: "t".into(),
                table: TableName::new("s", "t"),
                origin: has_origin.then(|| ("shard".into(), "1".into())).into_iter().collect(),
                commit_times: Vec::new(),
            };
            let mut ledger = Ledger::default();
            ledger.topics.entry("t".into()).or_default().has_foreign_records = has_foreign_records;
            ledger.surplus_keys(&owner, rule, has_other_writer)
        };
        let plain = RuleFacts::default();
        let filtered = RuleFacts {
            has_filter: true,
            ..plain
        };
        assert_eq!(decide(false, false, filtered, false), Deleted);
        assert_eq!(decide(true, true, filtered, true), Deleted);
        assert_eq!(decide(true, false, plain, false), Unconfirmed);
        assert_eq!(decide(true, false, filtered, false), Unattributed);
        assert_eq!(decide(false, false, plain, true), Shared);
        assert_eq!(
            decide(
                false,
                false,
                RuleFacts {
                    is_merged: true,
                    ..plain
                },
                false
            ),
            Shared
        );
        assert_eq!(
            decide(
                false,
                true,
                RuleFacts {
                    skips_deletes: true,
                    ..plain
                },
                false
            ),
            Kept
        );
    }

    #[test]
    fn request_does_not_claim_a_topic_that_has_a_filtered_table() {
        let stays_foreign = |filtered: &[&str]| {
            let mut ledger = Ledger::default();
            ledger.topics.entry("p.s.t".into()).or_default().has_foreign_records = true;
            let removed = RemovedTable::new(&RecordSpec::new("p"), &table_with_key().into());
            ledger.confirm_removals(&mut [removed], filtered.iter().map(ToString::to_string).collect());
            ledger.topic("p.s.t").has_foreign_records
        };
        assert!(stays_foreign(&["p.s.t"]));
        assert!(!stays_foreign(&["p.s.u"]));
    }

    #[test]
    fn job_keeps_the_modes_with_which_it_has_written() {
        let unset = RecordSpec::new("p");
        let decimal = |ledger: &Ledger, spec, is_new| ledger.resolve(spec, is_new).debezium.modes().decimal;
        let mut ledger = Ledger::default();
        assert_eq!(decimal(&ledger, &unset, true), DecimalMode::String);
        assert_eq!(decimal(&ledger, &unset, false), DecimalMode::Precise);
        ledger.encoding = Some(ledger.resolve(&unset, false));
        assert_eq!(decimal(&ledger, &unset, true), DecimalMode::Precise);
        let mut chosen = unset.clone();
        chosen.debezium.decimal = Some(DecimalMode::Double);
        assert_eq!(decimal(&ledger, &chosen, false), DecimalMode::Double);
    }
}
