//! Commits the events that change a job's tables: its start, an update, a request to resynchronize, and a schema change.
//!
//! The commit of an event also marks the tables that it has changed without logging rows, so a crash cannot separate the two.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::time::Duration;

use itertools::Itertools;
use peer_replication::ddl::DdlAction;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::job::backlog::UpdateGap;
use peer_replication::job::{JobSpec, Risk};
use peer_replication::redactable;
use peer_replication::stream::{CopyPlan, CopyRow, Ddl, DdlKind, DdlResolution, DdlStep, Progress, ScopeChange, TransactionId};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable, TableKind};
use tokio::time::Instant;
use tracing::info;

use super::KafkaApplier;
use crate::error::KafkaError;
use crate::format::encoder::Encoder;
use crate::format::error::FormatError;
use crate::format::record::{RecordSource, SchemaEvent};
use crate::format::row_owner::RowOwner;
use crate::inherited::{has_open_encoding, require_continuity};
use crate::meta_topic::now_us;
use crate::owner::FencedWriter;
use crate::publisher::Publisher;
use crate::round::RoundMemberState;
use crate::state::event_plan::{EventFacts, EventPlan};
use crate::state::ledger::{Ledger, RuleFacts, SurplusKeys, TopicState};
use crate::state::schedule::{ChangeCause, Treatment};
use crate::state::stale::stale_tables;
use crate::state::table_changes::{Before, EventOutcome, affected_tables, table_of};
use crate::state::writers::TopicWriters;
use crate::topics::{WrittenTopic, WrittenTopics};

/// Interval at which the job checks that its topics are still the same. A job with many topics waits `CHECK_TIME_PER_TOPIC` longer
/// for each, so that the checks take a small part of its time.
const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(3);
const CHECK_TIME_PER_TOPIC: Duration = Duration::from_millis(2);

/// Returns what the job knows about the topics to which it writes.
pub(super) fn written_topics(owner: &FencedWriter, spec: &JobSpec) -> WrittenTopics {
    let known = |(name, partitions): (String, u32)| {
        let written = WrittenTopic {
            id: owner.ledger().topics.get(&name).map(|topic| topic.id),
            partitions: (!spec.accepts(Risk::MovedKeys)).then_some(partitions),
        };
        (name, written)
    };
    owner.partitions().into_iter().map(known).collect()
}

impl KafkaApplier<'_> {
    pub(super) async fn start(&mut self, mut first: Progress, copy: &[CopyPlan]) -> Result<(), KafkaError> {
        first.tables = std::mem::take(&mut self.first_tables);
        let begun = |plan: &CopyPlan| {
            let table = first.tables.get(plan.table.0 as usize)?;
            Some(CopyRow::started(table.name.clone(), plan.rows_estimate))
        };
        first.copy = copy
            .iter()
            .map(begun)
            .collect::<Option<_>>()
            .ok_or_else(|| KafkaError::out_of_order("a start"))?;
        first.scope = Some(Box::new(self.job.spec.scope()));
        self.open_publisher(&first.tables, &WrittenTopics::new(), &self.job.spec.accept)
            .await?;
        self.check_inherited_topics(&first).await?;
        let former = self.owner.stored_tables()?;
        let mut ledger = self.owner.ledger().clone();
        ledger.succeed(&former, self.sink.records.clone(), &first);
        let mut ledger = self.with_topics(ledger, |_| false).await?;
        let before = Before {
            ledger: &ledger,
            ..self.before()
        };
        let mut changes = before.after_start(first, &former);
        self.wake_dormant(&mut changes, &mut ledger);
        // Only `peer resync` restarts a job that has lost its meta topic, and that command declares the records to be the job's.
        if !self.job.spec.resyncs.is_empty() {
            self.require_known_encoding(&changes.progress.tables, &ledger)?;
            self.confirm_topics(&mut ledger, &changes.progress, |_| true);
        }
        let planned = self.plan(changes, ledger).await?;
        // The source task has begun a plain copy of each table.
        self.is_outdated = planned
            .treated
            .iter()
            .any(|(_, treatment)| matches!(treatment, Treatment::Reconcile(_)));
        self.begin_tables(planned, |_| true).await
    }

    pub(super) async fn change_scope(&mut self, change: &ScopeChange) -> Result<(), KafkaError> {
        self.close_group().await?;
        if let Some(gap) = UpdateGap::all(change, self.owner.progress()).first() {
            return Err(gap.error("records that consumers can get only from the binary log").into());
        }
        if change.restart.is_some() {
            self.owner.abandon_split_transactions();
        }
        let mut changes = self.before().after_scope_change(change);
        let requested = changes.changed.iter().filter(|each| each.cause == ChangeCause::Requested);
        let requested: BTreeSet<TableName> = requested.map(|each| each.table.clone()).collect();
        let unrequested = changes
            .progress
            .tables
            .iter()
            .filter(|table| !requested.contains(&table.name));
        let continued: BTreeSet<String> = unrequested.map(|table| self.topic_of(table)).collect();
        // A topic may have been replaced if all of its rows are published again.
        let mut written = written_topics(self.owner, &self.job.spec);
        let is_requested = |topic: &str| !requested.is_empty() && !continued.contains(topic);
        if let Some(client) = self.client {
            let names: Vec<String> = written.keys().filter(|topic| is_requested(topic)).cloned().collect();
            for (name, (id, _)) in client.identify_topics(&names).await? {
                if let Some(topic) = written.get_mut(&name).filter(|topic| topic.id != Some(id)) {
                    (topic.id, topic.partitions) = (None, None);
                }
            }
        }
        self.open_publisher(&changes.progress.tables, &written, &self.job.spec.accept)
            .await?;
        let mut ledger = self
            .with_topics(self.owner.ledger().clone(), |topic| written.contains_key(topic))
            .await?;
        self.confirm_topics(&mut ledger, &changes.progress, is_requested);
        let has_left = |table: &&SourceTable| change.leaving.contains(&table.name) && !change.abandons(&table.name);
        ledger.make_dormant(&self.sink.records, self.owner.progress().tables.iter().filter(has_left));
        self.wake_dormant(&mut changes, &mut ledger);
        if self
            .owner
            .progress()
            .scope
            .as_ref()
            .is_some_and(|scope| scope.open_request(&change.scope).is_some())
        {
            ledger.confirm_removals(&mut changes.removed, self.filtered_topics(&changes.progress));
        }
        let planned = self.plan(changes, ledger).await?;
        let before = self.owner.progress();
        let is_redefined = |table: &&SourceTable| {
            change.affects(&table.name)
                && table_of(before, &table.name).is_none_or(|old| old.on_target().columns != table.on_target().columns)
        };
        let redefined: BTreeSet<_> = planned
            .progress
            .tables
            .iter()
            .filter(is_redefined)
            .map(|table| table.name.clone())
            .collect();
        self.is_outdated = true;
        self.begin_tables(planned, |table| redefined.contains(&table.name)).await
    }

    /// Applies a schema change. A change that is skipped is not published. In that case a created table is not added to the job, and
    /// a truncated or dropped table keeps its keys, but an altered table still gets its new definition.
    pub(super) async fn change_schema(&mut self, mut ddl: Ddl) -> Result<(), KafkaError> {
        self.close_group().await?;
        let is_skipped = self.is_skipped(&ddl).await?;
        if is_skipped {
            ddl.skip_creation();
        }
        let wanted = self.job.spec.scope().selector();
        let mut changes = self
            .before()
            .after_ddl(&ddl, &wanted)
            .map_err(|mut faults| faults.swap_remove(0))?;
        let mut tables = changes.progress.tables.clone();
        let remaining: BTreeSet<_> = changes.progress.tables.iter().map(|table| &table.name).collect();
        tables.extend(
            self.owner
                .progress()
                .tables
                .iter()
                .filter(|table| !remaining.contains(&table.name))
                .cloned(),
        );
        // A table may be dropped and later recreated, and its topic deleted in between. Forget the topics that are no longer in
        // use, so that their absence is not an error.
        let mut written = written_topics(self.owner, &self.job.spec);
        if self.deferred_error.is_none() {
            written.retain(|topic, _| self.publisher.identities().contains_key(topic));
        }
        // A table that is gone shares no key with its successor. It is included only for the records about the statement.
        let mut accepted = self.job.spec.accept.clone();
        if tables.len() > remaining.len() {
            let present = changes.progress.tables.iter().map(|table| table.on_target()).collect_vec();
            let exact = Encoder::new(&self.sink.records, &present).and_then(|encoder| encoder.exact(&accepted));
            accepted.extend(exact.is_ok().then_some(Risk::SharedKeys));
        }
        self.open_publisher(&tables, &written, &accepted).await?;
        let mut ledger = self
            .with_topics(self.owner.ledger().clone(), |topic| written.contains_key(topic))
            .await?;
        if is_skipped && matches!(ddl.kind, DdlKind::Truncate | DdlKind::DropTable | DdlKind::DropDatabase) {
            changes.keep_removed_rows(&mut ledger);
            for truncated in changes.changed.drain(..) {
                if let Some(table) = table_of(&changes.progress, &truncated.table) {
                    ledger.keep_rows(&self.topic_of(table));
                }
            }
        }
        let planned = self.plan(changes, ledger).await?;
        let source = RecordSource::from_schema_change(&ddl, now_us());
        if !ddl.is_preparatory() && !is_skipped {
            self.encode_schema_change(&ddl, &planned.progress, &source)?;
        }
        self.encode_replacements(&planned, &source)?;
        if !ddl.has_rows() {
            self.group.gtids.add(&ddl.gtid);
            (self.group.transactions, self.group.position) = (1, Some(ddl.position.clone()));
        }
        self.report.meter().schema_changed(&ddl);
        self.is_outdated = true;
        self.commit_planned(planned).await?;
        info!(gtid = %ddl.gtid, "schema changed");
        Ok(())
    }

    /// Records what has changed in the job's definition since the last stream, and marks the tables whose encoding has changed.
    pub(super) async fn follow_definition(&mut self) -> Result<(), KafkaError> {
        self.close_group().await?;
        // Before format 7, nothing was recorded. Only a job without a copy is likely to have taken its topics over.
        let has_copy = self.job_has_copy();
        let mut ledger = self.with_topics(self.owner.ledger().clone(), |_| has_copy).await?;
        for topic in self.newly_shared_topics() {
            info!(topic, "another job writes to the topic too");
            ledger
                .topics
                .entry(topic)
                .and_modify(|topic| topic.has_foreign_records = true);
        }
        // A job that ends with its copy promises nothing about later events.
        if ledger.encoding.is_none() && !self.job.ends_with_copy(self.owner.progress()) {
            ledger.topics.values_mut().for_each(|topic| topic.is_unchecked = true);
        }
        ledger.source = Some(self.owner.progress().source_uuid.clone());
        let recorded = ledger.encoding.replace(self.sink.records.clone());
        let recorded = recorded.unwrap_or_else(|| self.sink.records.clone());
        if ledger == *self.owner.ledger() {
            return Ok(());
        }
        let changes = self.before().after_encoding_change(&recorded);
        let planned = self.plan(changes, ledger).await?;
        self.is_outdated |= !planned.treated.is_empty();
        let position = planned.progress.position.clone();
        self.encode_replacements(&planned, &RecordSource::at(&position, now_us()))?;
        self.commit_planned(planned).await
    }

    /// Fails if a topic was replaced while the job was writing to it, which the producer does not notice.
    pub(super) async fn check_topics(&mut self) -> Result<(), KafkaError> {
        let interval = TOPIC_CHECK_INTERVAL + CHECK_TIME_PER_TOPIC * self.publisher.identities().len() as u32;
        let Some(client) = self.client.filter(|_| self.topics_checked_at.elapsed() >= interval) else {
            return Ok(());
        };
        self.topics_checked_at = Instant::now();
        if self.job.has_pending_scope(self.owner.progress()) {
            return Ok(());
        }
        self.needs_review |= !self.newly_shared_topics().is_empty();
        // No row need ever arrive, and the job must not be called up to date meanwhile.
        let is_waiting =
            self.owner.progress().copy.iter().any(CopyRow::is_reconciling) || !self.owner.ledger().removed.is_empty();
        let is_due = |error: &mut KafkaError| is_waiting || error.diagnostic().code == ErrorCode::KafkaTopic;
        if let Some(error) = self.deferred_error.take_if(is_due) {
            return Err(error);
        }
        self.publisher
            .check_topics(client, &written_topics(self.owner, &self.job.spec))
            .await
    }

    /// Commits progress with changed tables or copies, together with the queued records.
    pub(super) async fn commit_tables(&mut self, next: Progress, ledger: Ledger) -> Result<(), KafkaError> {
        self.send().await?;
        let mut partitions = self.owner.partitions();
        if self.deferred_error.is_none() {
            // A takeover must still look for hanging transactions in the topics whose keys are being deleted.
            let emptied: BTreeSet<_> = ledger.removed.iter().map(|table| &table.owner.topic).collect();
            partitions.retain(|topic, _| emptied.contains(topic));
            partitions.extend(
                self.publisher
                    .identities()
                    .iter()
                    .map(|(topic, (_, count))| (topic.clone(), *count)),
            );
        }
        self.owner.commit_tables(next, &partitions, ledger).await?;
        let progress = self.owner.progress();
        self.report_tables();
        self.report.meter().started(progress.executed.gtids(), &progress.copy);
        self.report_commit();
        Ok(())
    }

    pub(super) fn report_tables(&self) {
        let (meter, progress, ledger) = (self.report.meter(), self.owner.progress(), self.owner.ledger());
        meter.set_topics(
            ledger.pending_removals(),
            stale_tables(self.sink, progress, ledger),
            ledger.exceptions(self.sink),
        );
        meter.scope(progress.scope.as_deref());
        meter.set_tables(&progress.tables, |_| TableKind::Topic);
    }

    /// Adds the dormant tables that the job's new rules miss to the removed ones, and applies `on_ddl` to all of those.
    fn wake_dormant(&self, changes: &mut EventOutcome, ledger: &mut Ledger) {
        let wanted = changes.progress.scope.as_ref().map(|scope| scope.selector());
        let is_selected = |name: &TableName| wanted.as_ref().is_some_and(|wanted| wanted.choice(name).is_some());
        let missing = ledger.wake_dormant(&self.sink.records, &changes.progress.tables, is_selected);
        changes.removed.extend(missing);
        if self.sink.on_ddl.action(DdlKind::DropTable) == DdlAction::Skip {
            changes.keep_removed_rows(ledger);
        }
    }

    /// Returns whether a statement is skipped.
    ///
    /// # Errors
    /// The statement waits for an operator.
    async fn is_skipped(&mut self, ddl: &Ddl) -> Result<bool, KafkaError> {
        let gtid = ddl.gtid.to_string();
        if self.job.skips.contains_key(&gtid) {
            return Ok(true);
        }
        // The job skips the table's changes up to its current definition. A reconciliation replaces them only for current rows.
        if let Some(DdlResolution::Unknown(name)) = &ddl.resolution
            && table_of(self.owner.progress(), name)
                .is_some_and(|table| table.map.as_ref().is_some_and(|map| !map.skip.is_empty()))
        {
            return Err(unknown_definition(&ddl.gtid, name).into());
        }
        let action = if ddl.is_preparatory() {
            DdlAction::Apply
        } else {
            self.sink.on_ddl.action(ddl.kind)
        };
        let paused_at = self.owner.ledger().paused.as_ref().filter(|(paused, _)| *paused == gtid);
        let restarts_then = paused_at.map(|(_, restarts)| *restarts);
        if action != DdlAction::Pause || restarts_then.is_some_and(|restarts| self.job.restarts > restarts) {
            return Ok(action == DdlAction::Skip);
        }
        let ledger = Ledger {
            paused: Some((gtid.clone(), restarts_then.unwrap_or(self.job.restarts))),
            ..self.owner.ledger().clone()
        };
        self.commit_tables(self.owner.progress().clone(), ledger).await?;
        let kind = ddl.kind.as_str();
        let problem = redactable!("`{}` waits: `on_ddl` pauses for {kind}", ddl.excerpt());
        let waiting = Diagnostic::new(
            ErrorCode::DdlPaused,
            format!("schema change {gtid}"),
            problem,
            "",
            Remedy::Approve,
        );
        Err(waiting.with_transaction(&gtid).into())
    }

    fn before(&self) -> Before<'_> {
        Before {
            progress: self.owner.progress(),
            ledger: self.owner.ledger(),
            records: &self.sink.records,
        }
    }

    fn topic_of(&self, table: &SourceTable) -> String {
        RowOwner::new(&self.sink.records, table).topic
    }

    fn filtered_topics(&self, progress: &Progress) -> BTreeSet<String> {
        let filtered = progress.tables.iter().filter(|table| RuleFacts::of(table).has_filter);
        filtered.map(|table| self.topic_of(table)).collect()
    }

    /// Returns the topics of filtered tables that another job has begun to write. Its rows will outlive that job.
    fn newly_shared_topics(&self) -> Vec<String> {
        let is_shared = LazyCell::new(|| self.job.other_writers.of(&self.job.spec));
        let filtered = self
            .owner
            .progress()
            .tables
            .iter()
            .filter(|table| RuleFacts::of(table).has_filter);
        let topics = filtered.map(|table| (table, self.topic_of(table)));
        topics
            .filter(|(table, topic)| !self.owner.ledger().topic(topic).has_foreign_records && is_shared(table.target_name()))
            .map(|(_, topic)| topic)
            .collect()
    }

    /// Fails if a table that starts without a copy cannot continue another writer's records.
    async fn check_inherited_topics(&self, first: &Progress) -> Result<(), KafkaError> {
        let Some(client) = self.client else { return Ok(()) };
        let copied: BTreeSet<_> = first.copy.iter().map(|row| &row.table).collect();
        let is_known = |topic: &String| {
            let recorded = self.owner.ledger().topics.get(topic).map(|topic| topic.id);
            recorded == self.publisher.identities().get(topic).map(|(id, _)| *id)
        };
        let is_inherited = |table: &&SourceTable| !copied.contains(&table.name) && !is_known(&self.topic_of(table));
        let tables = first.tables.iter().filter(is_inherited).collect_vec();
        require_continuity(client, &self.job.spec, self.sink, &tables, FormatError::diagnostic_at_start).await
    }

    /// Fails if the job has lost the record of its encoding, and its definition leaves open how these tables were written.
    fn require_known_encoding(&self, tables: &[SourceTable], ledger: &Ledger) -> Result<(), KafkaError> {
        let is_open = |table: &&SourceTable| {
            ledger.topic(&self.topic_of(table)).has_foreign_records
                && has_open_encoding(&self.job.spec, &self.sink.records, table)
        };
        let Some(table) = tables.iter().find(is_open).filter(|_| self.owner.ledger().encoding.is_none()) else {
            return Ok(());
        };
        let fix = Action::edit_job("set `decimal`, `unsigned` and `time` in [sink.debezium] as consumers expect them");
        let problem = format!("it no longer says how the values of {} were encoded", table.name);
        Err(KafkaError::refused(ErrorCode::KafkaMetaTopic, "meta topic", &problem, fix))
    }

    fn job_has_copy(&self) -> bool {
        self.job.spec.source.start.has_copy()
    }

    async fn open_publisher(
        &mut self,
        tables: &[SourceTable],
        written: &WrittenTopics,
        accepted: &[Risk],
    ) -> Result<(), KafkaError> {
        self.publisher = Publisher::open(self.client, self.sink, tables, written, accepted).await?;
        self.deferred_error = None;
        Ok(())
    }

    /// Returns which of these topics have ever had a record.
    async fn used_topics(&self, topics: Vec<String>) -> Result<BTreeSet<String>, KafkaError> {
        let Some(client) = self.client else {
            return Ok(topics.into_iter().filter(|_| !self.owner.progress().is_fresh()).collect());
        };
        let extents = client.extents(&topics).await?;
        let used = extents
            .into_iter()
            .filter(|(_, extent)| extent.iter().any(|offsets| offsets.end > 0));
        Ok(used.map(|(topic, _)| topic).collect())
    }

    /// Returns `ledger` with all of the publisher's topics. A topic that is new to it has another writer's records, if any, unless
    /// `is_own` says otherwise.
    async fn with_topics(&self, mut ledger: Ledger, is_own: impl Fn(&str) -> bool) -> Result<Ledger, KafkaError> {
        let identities = self.publisher.identities().iter();
        let new: Vec<_> = identities
            .filter(|(name, (id, _))| ledger.topics.get(*name).is_none_or(|known| known.id != *id))
            .collect();
        let unknown = new.iter().map(|(name, _)| (*name).clone()).filter(|name| !is_own(name));
        let used = self.used_topics(unknown.collect()).await?;
        for (name, (id, _)) in new {
            ledger.removed.retain(|table| table.owner.topic != *name);
            ledger.dormant.retain(|table| table.rows.owner.topic != *name);
            let state = TopicState {
                id: *id,
                has_foreign_records: used.contains(name),
                keeps_rows: false,
                ..ledger.topic(name)
            };
            ledger.topics.insert(name.clone(), state);
        }
        ledger.record_acceptances(self.sink);
        Ok(ledger)
    }

    /// Records that an operator has asked to make these topics equal to their tables.
    fn confirm_topics(&self, ledger: &mut Ledger, progress: &Progress, is_requested: impl Fn(&str) -> bool) {
        let kinds = [DdlKind::Truncate, DdlKind::DropTable, DdlKind::DropDatabase];
        let keeps_rows = kinds.iter().any(|kind| self.sink.on_ddl.action(*kind) == DdlAction::Skip);
        // The request says nothing about the rows outside a filter.
        let filtered = self.filtered_topics(progress);
        let in_use = |name: &String| self.publisher.identities().contains_key(name);
        for (name, topic) in ledger
            .topics
            .iter_mut()
            .filter(|(name, _)| is_requested(name) && in_use(name))
        {
            topic.has_foreign_records &= filtered.contains(name);
            topic.keeps_rows &= keeps_rows;
            topic.is_unchecked = false;
        }
    }

    /// Reads the facts that the plan of an event needs, and makes it.
    async fn plan(&self, outcome: EventOutcome, ledger: Ledger) -> Result<EventPlan, KafkaError> {
        let facts = EventFacts {
            sink: self.sink,
            accepted: &self.job.spec.accept,
            job_has_copy: self.job_has_copy(),
            written_topics: self.owner.partitions().into_keys().collect(),
            used_topics: self.used_topics(outcome.topics(&self.sink.records)).await?,
        };
        Ok(facts.plan(outcome, ledger, self.job.other_writers.of(&self.job.spec))?)
    }

    /// Commits progress that adds or redefines tables, together with the records that describe those and all that are copied.
    async fn begin_tables(&mut self, planned: EventPlan, is_redefined: impl Fn(&SourceTable) -> bool) -> Result<(), KafkaError> {
        let redefined = (0..).zip(&planned.progress.tables).filter(|(_, table)| is_redefined(table));
        let copied = planned
            .treated
            .iter()
            .filter(|(_, treatment)| matches!(treatment, Treatment::Copy | Treatment::Replace));
        let described: BTreeSet<SchemaId> = redefined
            .map(|(id, _)| SchemaId(id))
            .chain(copied.map(|(id, _)| *id))
            .collect();
        let position = planned.progress.position.clone();
        let source = RecordSource::at(&position, now_us());
        self.publisher
            .encode(|encoder, out| encoder.copy_begins(&Vec::from_iter(described), &source, out))?;
        self.encode_replacements(&planned, &source)?;
        self.commit_planned(planned).await
    }

    async fn commit_planned(&mut self, planned: EventPlan) -> Result<(), KafkaError> {
        let EventPlan {
            progress,
            ledger,
            treated,
        } = planned;
        let restarted: BTreeSet<_> = treated.iter().map(|(id, _)| &progress.tables[id.0 as usize].name).collect();
        let continued = progress
            .copy
            .iter()
            .filter(|row| row.is_reconciling() && !restarted.contains(&row.table));
        let continued: BTreeSet<_> = continued.map(|row| &row.table).collect();
        // What the round has compared says nothing about a table that has changed again.
        for member in self.round.iter_mut().flat_map(|round| &mut round.members) {
            let is_valid = match &member.table {
                Some(name) => continued.contains(name),
                None => ledger.removed.iter().any(|table| table.owner == member.owner),
            };
            if !is_valid || ledger.topic(&member.owner.topic).keeps_rows && member.surplus != SurplusKeys::Kept {
                member.state = RoundMemberState::Left;
            }
        }
        self.commit_tables(progress, ledger).await
    }

    /// When a table without a key is copied again, its rows do not replace the earlier records, so a truncate record comes first.
    fn encode_replacements(&mut self, planned: &EventPlan, source: &RecordSource<'_>) -> Result<(), KafkaError> {
        for (id, _) in planned
            .treated
            .iter()
            .filter(|(_, treatment)| *treatment == Treatment::Replace)
        {
            self.publisher.encode(|encoder, out| encoder.revoke(*id, source, out))?;
        }
        Ok(())
    }

    fn encode_schema_change(&mut self, ddl: &Ddl, next: &Progress, source: &RecordSource<'_>) -> Result<(), KafkaError> {
        let concerned = affected_tables(ddl, self.owner.progress(), next);
        let tables: Vec<_> = concerned
            .iter()
            .map(|(before, after)| (before.as_ref(), after.as_ref()))
            .collect();
        let of_table = tables
            .iter()
            .find_map(|(before, after)| after.or(*before))
            .map(|table| &table.name.schema);
        let altered = ddl.steps.iter().find_map(|step| match step {
            DdlStep::AlterSchema { schema, .. } => Some(schema),
            _ => None,
        });
        let event = SchemaEvent {
            sql: &String::from_utf8_lossy(&ddl.statement),
            database: of_table.or(altered).unwrap_or(&ddl.session.default_schema),
            kind: ddl.kind,
            tables: &tables,
        };
        self.publisher
            .encode(|encoder, out| encoder.schema_change(&event, source, out))?;
        // A truncate record would also affect the other shards of the table.
        if let [DdlStep::Truncate { table: name }] = &ddl.steps[..]
            && let Some((id, table)) = (0..).zip(&next.tables).find(|(_, table)| table.name == *name)
            && !RuleFacts::of(table).is_merged
            && table.transforms().origin().next().is_none()
            && !TopicWriters::new(&next.tables, self.job.other_writers.of(&self.job.spec))
                .has_other_writer(table.target_name(), 1)
        {
            self.publisher
                .encode(|encoder, out| encoder.truncate(SchemaId(id), source, out))?;
        }
        Ok(())
    }
}

fn unknown_definition(gtid: &TransactionId, table: &TableName) -> Diagnostic {
    let problem = format!("the statement that alters {table} cannot be parsed, so the table's new columns are unknown");
    let fix = Action::from(Remedy::Skip).note("Consumers then get the table's current rows, but not its changes up to now.");
    Diagnostic::new(
        ErrorCode::KafkaDdlResultUnknown,
        format!("schema change {gtid}"),
        problem,
        "",
        fix,
    )
    .with_transaction(&gtid.to_string())
}
