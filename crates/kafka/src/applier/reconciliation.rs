//! Drives a round of reconciliation between the items of the stream, and publishes what it finds
//! (docs/algorithms/reconciliation.md#steps).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools;
use peer_replication::job::Risk;
use peer_replication::stream::{Chunk, CopyRow, Progress, RowEffect, TopicRepair};
use peer_schema::row::Row;
use peer_schema::table::SchemaId;
use tracing::{info, warn};

use super::{KafkaApplier, ROWS_PER_BATCH};
use crate::client::error::ClientError;
use crate::client::partition_reader::TopicExtent;
use crate::error::KafkaError;
use crate::fold::{FoldState, FoundRow};
use crate::format::encoder::Encoder;
use crate::format::error::FormatError;
use crate::format::record::{ChunkPosition, RecordSource};
use crate::format::row_owner::RowOwner;
use crate::format::stored::{self, Deletion, RecordContent, deletion};
use crate::meta_topic::now_us;
use crate::record_writer::RecordWriter;
use crate::round::{Phase, Round, RoundEvent, RoundMember, RoundMemberState};
use crate::state::ledger::{DeleteObstacle, Ledger, SurplusKeys};
use crate::state::table_changes::copy_of;
use crate::state::writers::TopicWriters;

/// A round takes several topics only up to this number of records.
const ROUND_RECORDS_MAX: i64 = 10_000_000;

pub(super) struct Reconciler<'r, 'a> {
    pub applier: &'r mut KafkaApplier<'a>,
}

impl Reconciler<'_, '_> {
    /// Does what the start of a stream has left to do: follows the job's definition, and begins or continues a round.
    pub(super) async fn review(&mut self) -> Result<(), KafkaError> {
        // The rest of a partly committed transaction must arrive with the same changes, and an update may remove an obstacle.
        let progress = self.applier.owner.progress();
        if !self.applier.needs_review || self.applier.deferred_error.is_some() || !progress.unfinished.is_empty() {
            return Ok(());
        }
        self.applier.follow_definition().await?;
        if self.applier.is_outdated || self.applier.job.has_pending_scope(self.applier.owner.progress()) {
            return Ok(());
        }
        self.applier.needs_review = false;
        self.applier
            .round
            .take_if(|round| round.members.iter().all(|member| member.state == RoundMemberState::Left));
        match self.applier.round {
            Some(_) => self.end_comparison_if_due(),
            None => self.begin_round().await?,
        }
        Ok(())
    }

    pub(super) async fn advance_round(&mut self, event: RoundEvent) -> Result<(), KafkaError> {
        self.commit_open_transaction().await?;
        match event {
            RoundEvent::Surplus(rows) => self.delete(rows).await,
            RoundEvent::Read(Err(error)) => Err(error),
            RoundEvent::Read(Ok(())) if self.current_round().phase == Phase::Loading => self.end_loading().await,
            RoundEvent::Read(Ok(())) => self.end_sweep().await,
        }
    }

    /// Publishes the rows of a chunk that the topic lacks.
    pub(super) async fn compare_chunk(&mut self, chunk: &Chunk, mut copy: CopyRow) -> Result<(), KafkaError> {
        // A source task of an earlier release does not defer chunks. It sends them again in a later stream.
        let Some(index) = self.applier.round.as_ref().and_then(|round| round.comparing(&copy.table)) else {
            return Ok(());
        };
        self.commit_open_transaction().await?;
        copy.rows += chunk.rows.len() as u64;
        if !copy.reconciliation.is_requested && copy.rows > self.applier.sink.auto_resync_rows {
            return self.release(|member, _| (member == index).then_some(Outcome::Stale)).await;
        }
        let round = self.current_round();
        round.fold.catch_up(&round.members[index].owner.topic).await?;
        let position = self.applier.owner.progress().position.clone();
        let source = RecordSource::at(&position, now_us());
        for rows in chunk.rows.chunks(ROWS_PER_BATCH) {
            for (row, vacated) in self.differing_rows(index, chunk.table, rows)? {
                let row = std::slice::from_ref(row);
                self.applier
                    .publisher
                    .encode(|encoder, out| encoder.chunk(chunk.table, row, ChunkPosition::default(), &source, out))?;
                if let Some(partition) = vacated {
                    self.vacate(index, partition, &source).await?;
                }
                copy.resync.written += 1;
                self.applier.group.rows += 1;
            }
            self.applier.send().await?;
        }
        copy.cursor.clone_from(&chunk.high);
        copy.reconciliation.is_deferred = chunk.is_last;
        if chunk.is_last {
            self.current_round().members[index].state = RoundMemberState::Compared;
        }
        self.applier.commit_copies(&[copy]).await?;
        self.end_comparison_if_due();
        Ok(())
    }

    /// Returns the rows that a member publishes, each with the partition, if any, that it must leave.
    fn differing_rows<'c>(
        &mut self,
        index: usize,
        table: SchemaId,
        rows: &'c [Row],
    ) -> Result<Vec<(&'c Row, Option<u32>)>, KafkaError> {
        let KafkaApplier {
            round,
            publisher,
            job,
            sink,
            ..
        } = &mut *self.applier;
        let round = round.as_ref().expect("only a round has chunks");
        let (member, mut keys) = (&round.members[index], round.fold.keys());
        let hasher = keys.hasher();
        let summaries = publisher.summarize(table, rows, |row| (hasher.bare_row(&member.owner, row), row.partition_hash))?;
        let mut differing = Vec::new();
        for (row, ((id, digest), hash)) in rows.iter().zip(summaries) {
            let found = keys.compare(id, digest)?;
            let topic = &member.owner.topic;
            let other_partition = keys.partition(id)?.filter(|old| *old != publisher.partition_of(topic, hash));
            if other_partition.is_some() && !job.spec.accepts(Risk::MovedKeys) {
                return Err(FormatError::MisplacedKeys { topic: topic.clone() }.diagnostic(sink).into());
            }
            if member.publishes(found) {
                differing.push((row, other_partition.filter(|_| member.vacates_partitions())));
            }
        }
        Ok(differing)
    }

    /// Deletes the row that was queued last in the partition where a member's topic has it now.
    async fn vacate(&mut self, index: usize, partition: u32, source: &RecordSource<'_>) -> Result<(), KafkaError> {
        let record = self.applier.publisher.last_queued().expect("a copied row has a record");
        let (key, value) = (record.key.clone(), record.value.clone().unwrap_or_default());
        let change = stored::read(self.applier.sink.records.format, key.as_deref(), Some(&value)).pop();
        let Some(RecordContent::Row { row, .. }) = change.map(|change| change.content) else {
            return Ok(());
        };
        let delete = deletion(&self.applier.sink.records, &value, row.get(), source);
        let topic = self.current_round().members[index].owner.topic.as_str().into();
        send_deletion(self.applier.owner.producer(), &topic, partition, key, delete).await
    }

    /// Folds the newest records of one topic, so that no chunk has to wait for much.
    pub(super) async fn refresh_fold(&mut self) -> Result<(), KafkaError> {
        let loaded = self.applier.round.as_mut().filter(|round| round.phase != Phase::Loading);
        let Some(topic) = loaded.and_then(Round::next_topic) else {
            return Ok(());
        };
        self.commit_open_transaction().await?;
        self.current_round().fold.catch_up(&topic).await
    }

    fn current_round(&mut self) -> &mut Round {
        self.applier.round.as_mut().expect("only a round has events and chunks")
    }

    /// The fold can catch up only with committed records.
    async fn commit_open_transaction(&mut self) -> Result<(), KafkaError> {
        if self.applier.owner.producer().is_open() {
            self.applier.commit_group().await
        } else {
            self.applier.close_group().await
        }
    }

    async fn begin_round(&mut self) -> Result<(), KafkaError> {
        let mut members = self.marked_tables();
        if members.is_empty() {
            return Ok(());
        }
        self.commit_open_transaction().await?;
        let mut extents = self.readable_extents(members.iter()).await?;
        let postponed = postponed_topics(&extents);
        extents.retain(|topic, _| !postponed.contains(topic));
        members.retain(|member| !postponed.contains(&member.owner.topic));
        info!(tables = members.len(), "reconciliation started");
        let (format, limit) = (self.applier.sink.records.format, self.applier.sink.auto_resync_rows);
        *self.applier.round = Some(Round::begin(
            self.applier.client.cloned(),
            format,
            members,
            extents,
            limit,
            self.applier.job.spill.clone(),
        )?);
        Ok(())
    }

    /// Returns the extents of the members' topics that the job can read.
    ///
    /// # Errors
    /// The job may not find every key that a member's consumers have, and has not accepted that.
    async fn readable_extents(
        &self,
        members: impl Iterator<Item = &RoundMember> + Clone,
    ) -> Result<BTreeMap<String, TopicExtent>, KafkaError> {
        let topics: Vec<String> = members.clone().map(|member| member.owner.topic.clone()).unique().collect();
        let (facts, mut extents) = match self.applier.client {
            Some(client) => (client.describe_topics(&topics).await?, client.extents(&topics).await?),
            None => Default::default(),
        };
        let ledger = self.applier.owner.ledger();
        // The topic of a dropped table may have been deleted since.
        extents.retain(|topic, _| facts.get(topic).is_some_and(|found| found.id == ledger.topic(topic).id));
        for member in members {
            let topic = &member.owner.topic;
            let Some(extent) = extents.get(topic) else { continue };
            if let Some(obstacle) = obstacle(member, extent, facts[topic].is_readable)
                && !ledger.accepts_missing_deletes(self.applier.sink, topic)
            {
                return Err(obstacle.diagnostic(&member.owner).into());
            }
        }
        extents.retain(|topic, _| facts[topic].is_readable);
        Ok(extents)
    }

    /// Returns the members of the next round.
    fn marked_tables(&self) -> Vec<RoundMember> {
        let (progress, ledger) = (self.applier.owner.progress(), self.applier.owner.ledger());
        let marked = progress.copy.iter().filter(|row| row.needs_fold());
        let marked: BTreeMap<_, _> = marked.map(|row| (&row.table, row.reconciliation)).collect();
        let removed: Vec<_> = ledger.removed.iter().filter(|table| !table.is_stale).collect();
        if marked.is_empty() && removed.is_empty() {
            return Vec::new();
        }
        let writers = TopicWriters::new(&progress.tables, self.applier.job.other_writers.of(&self.applier.job.spec));
        let present = progress.tables.iter().filter_map(|table| {
            let plan = *marked.get(&table.name)?;
            let owner = RowOwner::new(&self.applier.sink.records, table);
            Some(RoundMember {
                table: Some(table.name.clone()),
                plan,
                surplus: writers.surplus_keys(ledger, &owner, table),
                skipped: table.map.as_ref().map(|map| map.skip.clone()).unwrap_or_default(),
                has_moving_rows: Encoder::form_of(&self.applier.sink.records, table)
                    .is_ok_and(|form| !form.partition_columns.is_empty()),
                state: RoundMemberState::Open,
                owner,
            })
        });
        let absent = removed.into_iter().map(|table| RoundMember {
            table: None,
            owner: table.owner.clone(),
            plan: TopicRepair {
                is_requested: table.is_requested,
                ..TopicRepair::default()
            },
            surplus: ledger.surplus_keys(&table.owner, table.rule, writers.has_other_writer(&table.owner.table, 0)),
            skipped: Vec::new(),
            has_moving_rows: false,
            state: RoundMemberState::Open,
        });
        present.chain(absent).collect()
    }

    async fn end_loading(&mut self) -> Result<(), KafkaError> {
        let round = self.applier.round.as_ref().expect("only a round has events");
        // Records may have expired before they were read.
        let open = round
            .members
            .iter()
            .filter(|member| member.state == RoundMemberState::Open)
            .collect_vec();
        self.readable_extents(open.iter().copied()).await?;
        let ledger = self.applier.owner.ledger();
        for (index, member) in round.members.iter().enumerate() {
            if member.state == RoundMemberState::Open
                && round.fold.keys().has_other_format(index)
                && !ledger.accepts_missing_deletes(self.applier.sink, &member.owner.topic)
            {
                return Err(DeleteObstacle::OtherFormat.diagnostic(&member.owner).into());
            }
        }
        let given_up = given_up(round);
        if !given_up.is_empty() {
            self.release(|index, _| given_up.contains(&index).then_some(Outcome::Stale))
                .await?;
        }
        self.current_round().sweep(Phase::Retiring);
        Ok(())
    }

    fn end_comparison_if_due(&mut self) {
        if let Some(round) = self
            .applier
            .round
            .as_mut()
            .filter(|round| round.phase == Phase::Comparing && !round.has_open_members())
        {
            round.sweep(Phase::Sweeping);
        }
    }

    async fn delete(&mut self, rows: Vec<FoundRow>) -> Result<(), KafkaError> {
        let round = self.applier.round.as_ref().expect("only a round has events");
        let Some(first) = rows.first() else { return Ok(()) };
        let topic: Arc<str> = round.members[first.owner].owner.topic.as_str().into();
        round.fold.catch_up(&topic).await?;
        let position = self.applier.owner.progress().position.clone();
        let source = RecordSource::at(&position, now_us());
        let mut deleted = BTreeMap::<usize, u64>::new();
        for FoundRow {
            id,
            owner,
            partition,
            record,
            row,
        } in rows
        {
            if !round.members[owner].is_swept_in(round.phase) || round.fold.keys().state(id)? != Some(FoldState::Unmatched) {
                continue;
            }
            round.fold.keys().set_state(id, FoldState::Deleted)?;
            let delete = deletion(
                &self.applier.sink.records,
                record.value.as_deref().unwrap_or_default(),
                &row,
                &source,
            );
            send_deletion(self.applier.owner.producer(), &topic, partition, record.key, delete).await?;
            *deleted.entry(owner).or_default() += 1;
        }
        self.applier.group.rows += deleted.values().sum::<u64>();
        let counted = |(owner, count): (usize, u64)| {
            let mut copy = copy_of(self.applier.owner.progress(), round.members[owner].table.as_ref()?)?.clone();
            copy.resync.deleted += count;
            Some(copy)
        };
        let copies: Vec<CopyRow> = deleted.into_iter().filter_map(counted).collect();
        self.applier.commit_copies(&copies).await
    }

    async fn end_sweep(&mut self) -> Result<(), KafkaError> {
        let round = self.applier.round.as_ref().expect("only a round has events");
        for (index, member) in round.swept() {
            let remaining = || round.fold.keys().count(index, FoldState::Unmatched);
            // Compaction may have removed a record that the stream has replaced since.
            if remaining() > 0 {
                round.fold.catch_up(&member.owner.topic).await?;
            }
            // Keys whose records have expired stay, if the job may miss deletes.
            let has_expired = |extent: &TopicExtent| extent.iter().any(|offsets| offsets.start > 0);
            if remaining() > 0
                && !self
                    .readable_extents(std::iter::once(member))
                    .await?
                    .values()
                    .any(has_expired)
            {
                let problem = format!(
                    "records of the topic `{}` disappeared while it was being reconciled",
                    member.owner.topic
                );
                return Err(ClientError::Uncertain(problem.into()).into());
            }
        }
        if round.phase == Phase::Retiring {
            return self.begin_comparison().await;
        }
        if let Some(client) = self.applier.client {
            self.applier
                .publisher
                .check_topics(
                    client,
                    &super::tables::written_topics(self.applier.owner, &self.applier.job.spec),
                )
                .await?;
        }
        self.release(|_, _| Some(Outcome::Finished)).await?;
        *self.applier.round = None;
        info!("reconciliation finished");
        Ok(())
    }

    async fn begin_comparison(&mut self) -> Result<(), KafkaError> {
        let fold = self.current_round().fold.clone();
        // If missing rows are not published, the source has nothing to add to a topic without keys.
        let is_finished = |index: usize, member: &RoundMember| {
            member.table.is_none() || member.plan.is_partial && fold.keys().count(index, FoldState::Unmatched) == 0
        };
        let mut progress = self.applier.owner.progress().clone();
        let mut ledger = self.applier.owner.ledger().clone();
        let round = self.current_round();
        settle(round, &mut progress, &mut ledger, |index, member| {
            is_finished(index, member).then_some(Outcome::Finished)
        });
        round.phase = Phase::Comparing;
        for row in &mut progress.copy {
            let Some(index) = round.comparing(&row.table) else { continue };
            (row.cursor, row.rows, row.reconciliation.is_deferred) = (None, 0, false);
            if !row.needs_fold() {
                round.members[index].state = RoundMemberState::Left;
            }
        }
        self.applier.round.take_if(|round| !round.has_open_members());
        self.applier.is_outdated = true;
        self.applier.commit_tables(progress, ledger).await
    }

    /// Commits that members leave the round with these outcomes.
    async fn release(&mut self, outcome: impl Fn(usize, &RoundMember) -> Option<Outcome>) -> Result<(), KafkaError> {
        let mut progress = self.applier.owner.progress().clone();
        let mut ledger = self.applier.owner.ledger().clone();
        settle(self.current_round(), &mut progress, &mut ledger, outcome);
        self.applier.is_outdated = true;
        self.applier.commit_tables(progress, ledger).await
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Finished,
    Stale,
}

async fn send_deletion(
    producer: &mut RecordWriter,
    topic: &Arc<str>,
    partition: u32,
    key: Option<Bytes>,
    delete: Deletion,
) -> Result<(), KafkaError> {
    producer
        .send(topic, partition, key.clone(), Some(delete.value), delete.headers.clone())
        .await?;
    if delete.has_tombstone {
        producer.send(topic, partition, key, None, delete.headers).await?;
    }
    Ok(())
}

/// Returns the topics that must wait for a later round, because one fold could not hold the keys of all.
fn postponed_topics(extents: &BTreeMap<String, TopicExtent>) -> BTreeSet<String> {
    let mut taken = 0;
    let is_postponed = |(_, extent): &(&String, &TopicExtent)| {
        let records: i64 = extent.iter().map(|offsets| offsets.end - offsets.start).sum();
        let fits = taken == 0 || taken + records <= ROUND_RECORDS_MAX;
        taken += if fits { records } else { 0 };
        !fits
    };
    extents.iter().filter(is_postponed).map(|(topic, _)| topic.clone()).collect()
}

/// Returns the members whose keys, now loaded, show that the round must leave them to the operator.
fn given_up(round: &Round) -> Vec<usize> {
    let keys = round.fold.keys();
    // Without the old keys' deletes, consumers would have each row twice.
    let keeps_old_keys = |index: usize, member: &RoundMember| {
        member.plan.effect == RowEffect::Keys
            && member.surplus == SurplusKeys::Unconfirmed
            && keys.count(index, FoldState::Unmatched) > 0
    };
    let members = round.members.iter().enumerate();
    members
        .filter(|(index, member)| keys.is_too_large(*index) || keeps_old_keys(*index, member))
        .map(|(index, _)| index)
        .collect()
}

/// Takes members out of the round, and records their outcomes.
fn settle(
    round: &mut Round,
    progress: &mut Progress,
    ledger: &mut Ledger,
    outcome: impl Fn(usize, &RoundMember) -> Option<Outcome>,
) {
    for (index, member) in round
        .members
        .iter_mut()
        .enumerate()
        .filter(|(_, member)| member.state != RoundMemberState::Left)
    {
        let Some(outcome) = outcome(index, member) else { continue };
        member.state = RoundMemberState::Left;
        let Some(row) = progress.copy.iter_mut().find(|row| Some(&row.table) == member.table.as_ref()) else {
            let same = ledger.removed.iter_mut().filter(|table| table.owner == member.owner);
            same.for_each(|table| table.is_stale = true);
            ledger
                .removed
                .retain(|table| table.owner != member.owner || outcome == Outcome::Stale);
            continue;
        };
        row.resync.left = round.fold.keys().count(index, FoldState::Unmatched);
        let needs_consent =
            member.surplus == SurplusKeys::Unconfirmed && member.plan.effect > RowEffect::Values && row.resync.left > 0;
        if outcome == Outcome::Stale || needs_consent {
            row.resync.left = 0;
            mark_stale(row);
        } else {
            row.is_done = true;
            row.reconciliation = TopicRepair {
                is_partial: member.plan.is_partial,
                ..TopicRepair::default()
            };
        }
    }
}

fn mark_stale(row: &mut CopyRow) {
    warn!(table = %row.table, "the table's topic is stale until `peer resync`");
    (row.is_done, row.reconciliation.is_stale) = (true, true);
}

/// Returns why the round may not publish every delete that the member's consumers need.
fn obstacle(member: &RoundMember, extent: &TopicExtent, is_readable: bool) -> Option<DeleteObstacle> {
    // New values need no deletes, and a row whose record is unknown is simply published again, unless the table is partial.
    let needs_all_keys = member.plan.effect > RowEffect::Values || member.plan.is_partial;
    let has_records = extent.iter().any(|offsets| offsets.end > 0);
    match member.surplus {
        _ if !needs_all_keys || !has_records => None,
        SurplusKeys::Kept => None,
        SurplusKeys::Shared if member.plan.effect > RowEffect::Values => Some(DeleteObstacle::Shared),
        SurplusKeys::Unattributed if member.plan.effect > RowEffect::Values => Some(DeleteObstacle::ForeignRecords),
        SurplusKeys::Unconfirmed if member.table.is_none() => Some(DeleteObstacle::ForeignRecords),
        _ if !is_readable => Some(DeleteObstacle::Unreadable),
        _ if extent.iter().any(|offsets| offsets.start > 0) => Some(DeleteObstacle::Expired),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_topic_has_a_round_of_its_own() {
        let postponed = |sizes: &[i64]| {
            let extent = |(number, size): (usize, &i64)| (number.to_string(), vec![0..0, 0..*size * 1_000_000]);
            postponed_topics(&sizes.iter().enumerate().map(extent).collect())
                .into_iter()
                .join(" ")
        };
        assert_eq!(postponed(&[60, 1]), "1");
        assert_eq!(postponed(&[4, 60, 4, 4]), "1 3");
    }
}
