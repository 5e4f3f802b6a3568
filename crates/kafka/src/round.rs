//! One round of reconciliation: the tables that were marked when it began, their fold, and the task that reads their topics in the
//! background (docs/algorithms/reconciliation.md#steps).
//!
//! A round outlives the streams of its owner, because every schema change ends a stream. `applier::reconciliation` drives it, and
//! does all the writing.

use std::collections::BTreeMap;

use peer_flow::disk::SpillFolder;
use peer_replication::job::kafka::RecordFormat;
use peer_replication::stream::{RowEffect, TopicRepair};
use peer_schema::sql::name::TableName;
use peer_schema::table::RowKind;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::cluster::KafkaClient;
use crate::client::partition_reader::TopicExtent;
use crate::error::KafkaError;
use crate::fold::{FoldState, FoldedKeys, FoundRow, FoundRows, RowMatch, TopicFold};
use crate::format::row_owner::RowOwner;
use crate::state::ledger::SurplusKeys;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Loading,
    /// The keys that no row can match any more are deleted. That comes first, because a consumer that parses keys may take an old
    /// and a new key for the same.
    Retiring,
    Comparing,
    Sweeping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundMemberState {
    Open,
    /// All rows of the source have been compared.
    Compared,
    /// The round has nothing more to do with it.
    Left,
}

/// A table that takes part in a round. Its index is also that of its owner in the fold.
#[derive(Debug)]
pub(crate) struct RoundMember {
    /// The table's name on the source; `None` if it was dropped or renamed.
    pub table: Option<TableName>,
    pub owner: RowOwner,
    pub plan: TopicRepair,
    pub surplus: SurplusKeys,
    /// The kinds of change that the table's rule skips.
    pub skipped: Vec<RowKind>,
    /// Whether `partition_columns` can move a row to another partition.
    pub has_moving_rows: bool,
    pub state: RoundMemberState,
}

impl RoundMember {
    /// Whether a row of the source is published.
    pub(crate) fn publishes(&self, found: RowMatch) -> bool {
        let is_wanted = |kind| self.plan.is_requested || !self.skipped.contains(&kind);
        match found {
            RowMatch::Equal => false,
            RowMatch::Missing => !self.plan.is_partial && is_wanted(RowKind::Insert),
            RowMatch::Different | RowMatch::Shortened => is_wanted(RowKind::Update),
        }
    }

    /// Whether a row that is published in another partition is deleted in its old one.
    pub(crate) fn vacates_partitions(&self) -> bool {
        self.has_moving_rows && matches!(self.surplus, SurplusKeys::Deleted | SurplusKeys::Unconfirmed)
    }

    /// Whether the member's unmatched keys are deleted in this phase.
    pub(crate) fn is_swept_in(&self, phase: Phase) -> bool {
        let is_retired = self.table.is_none() || self.plan.effect == RowEffect::Keys;
        let is_due = match phase {
            Phase::Retiring => self.state == RoundMemberState::Open && is_retired,
            Phase::Sweeping => self.state == RoundMemberState::Compared,
            Phase::Loading | Phase::Comparing => false,
        };
        is_due && self.surplus == SurplusKeys::Deleted
    }
}

#[derive(Debug)]
pub(crate) enum RoundEvent {
    /// These rows are to be deleted, unless they have changed meanwhile.
    Surplus(Vec<FoundRow>),
    /// The background task of the current phase has ended.
    Read(Result<(), KafkaError>),
}

#[derive(Debug)]
pub(crate) struct Round {
    pub members: Vec<RoundMember>,
    pub fold: TopicFold,
    pub phase: Phase,
    /// Holds at most one task, which ends when the round is dropped.
    reading: JoinSet<Result<(), KafkaError>>,
    surplus: Option<mpsc::Receiver<FoundRows>>,
    /// The number of calls to `next_topic`.
    turn: usize,
}

impl Round {
    /// Starts to load the topics in `extents`. `keys_max` limits the size of the members that nobody has requested.
    pub(crate) fn begin(
        client: Option<KafkaClient>,
        format: RecordFormat,
        members: Vec<RoundMember>,
        extents: BTreeMap<String, TopicExtent>,
        keys_max: u64,
        spill: SpillFolder,
    ) -> Result<Self, KafkaError> {
        let limited = |member: &RoundMember| {
            (
                member.owner.clone(),
                if member.plan.is_requested { u64::MAX } else { keys_max },
            )
        };
        let fold = TopicFold::new(
            client,
            FoldedKeys::new(format, members.iter().map(limited).collect(), spill)?,
            extents,
        );
        let mut reading = JoinSet::new();
        let loading = fold.clone();
        reading.spawn(async move { loading.load().await });
        Ok(Self {
            members,
            fold,
            phase: Phase::Loading,
            reading,
            surplus: None,
            turn: 0,
        })
    }

    /// Enters a phase that deletes keys, and starts to look for their records.
    pub(crate) fn sweep(&mut self, phase: Phase) {
        self.phase = phase;
        let owners: Vec<usize> = self.swept().map(|(index, _)| index).collect();
        let (sender, receiver) = mpsc::channel(1);
        let fold = self.fold.clone();
        self.reading
            .spawn(async move { fold.find_rows(&owners, &[FoldState::Unmatched], sender).await });
        self.surplus = Some(receiver);
    }

    /// Returns the members whose keys the current phase deletes, with their indexes.
    pub(crate) fn swept(&self) -> impl Iterator<Item = (usize, &RoundMember)> {
        self.members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.is_swept_in(self.phase))
    }

    /// Returns the index of a table that waits for its chunks.
    pub(crate) fn comparing(&self, table: &TableName) -> Option<usize> {
        let is_open = |member: &RoundMember| member.state == RoundMemberState::Open && member.table.as_ref() == Some(table);
        self.members
            .iter()
            .position(is_open)
            .filter(|_| self.phase == Phase::Comparing)
    }

    /// Returns the topics of the remaining members in turn.
    pub(crate) fn next_topic(&mut self) -> Option<String> {
        self.turn += 1;
        let remaining = self.members.iter().filter(|member| member.state != RoundMemberState::Left);
        let index = self.turn.checked_rem(remaining.clone().count())?;
        remaining.map(|member| member.owner.topic.clone()).nth(index)
    }

    pub(crate) fn has_open_members(&self) -> bool {
        self.members.iter().any(|member| member.state == RoundMemberState::Open)
    }

    /// Waits for the background task; for ever if there is none. Cancel-safe.
    pub(crate) async fn next_event(&mut self) -> RoundEvent {
        if let Some(surplus) = &mut self.surplus
            && let Some(FoundRows(rows)) = surplus.recv().await
        {
            return RoundEvent::Surplus(rows);
        }
        match self.reading.join_next().await {
            Some(Ok(result)) => RoundEvent::Read(result),
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => std::future::pending().await,
        }
    }
}
