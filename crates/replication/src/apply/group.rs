//! Collects whole source transactions, in order, into groups. Each group becomes one target transaction
//! (docs/algorithms/fenced-commit.md).
//!
//! Fed by a sink's applier. This module decides when a group is full, and `apply::net_effect` folds the group's changes to
//! each table. It generates no SQL.

use std::sync::Arc;

use peer_schema::row::Change;
use peer_schema::table::{SchemaId, TargetTable};

use crate::apply::change_tally::ChangeTally;
use crate::apply::group_tables::GroupTables;
use crate::apply::net_effect::{FoldError, NetEffect, TableEffect};
use crate::apply::soft_delete::mark_deleted;
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::fingerprint::Fingerprint;
use crate::stream::item::TxnPart;
use crate::stream::origin::Origin;
use crate::stream::transaction_set::TransactionSet;

/// The maximum number of row changes in a group that is applied alone. A transaction with more changes is applied in parts.
const GROUP_CHANGES_MAX: u64 = 4_000;

/// The estimated memory overhead of a change in bytes, excluding its row images but including its share of the net-effect
/// data structures.
const CHANGE_OVERHEAD_BYTES: u64 = 192;

/// The maximum number of row changes in one part of a large transaction. Smaller parts would not release locks sooner,
/// because the transaction holds them until it ends. Two parts are in memory at a time: one is built while the server
/// executes the other.
const PART_CHANGES_MAX: u64 = 10_000;

/// The limits at which a group is full. A group exceeds them by at most one transaction part.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    pub transactions: u64,
    /// Bytes of row images.
    pub bytes: u64,
}

/// What one target transaction does.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// One effect per table, in the order in which the tables were first changed. New effects start after each cascading change.
    pub tables: Vec<TableEffect>,
    /// The pushed parts in source order, for replaying the transactions one by one after a conflict. The rows are shared.
    pub parts: Vec<TxnPart>,
    /// The GTIDs that this group commits. Empty for any part of a large transaction except the last.
    pub added: TransactionSet,
    /// A fingerprint of the last transactions in `added`.
    pub fingerprint: Fingerprint,
    /// The binlog position on the source at which the group's last transaction ends.
    pub position: BinlogPosition,
    /// The commit time of the group's last transaction on the source, in microseconds since the Unix epoch.
    pub commit_us: u64,
    /// The origin of the group's transactions. All transactions in a group have the same origin.
    pub origin: Origin,
    /// The `TxnPart::acknowledged` value of the group's last transaction.
    pub acknowledged: Option<Arc<TransactionSet>>,
    /// The number of source transactions that end in this group.
    pub transactions: u64,
    /// Row changes before folding.
    pub changes: u64,
    /// The same changes, by table and operation.
    pub tally: ChangeTally,
    /// Bytes of row images before folding.
    pub bytes: u64,
}

impl Group {
    /// Returns the approximate bytes of memory that the group holds.
    pub fn weight(&self) -> u64 {
        self.bytes + self.changes * CHANGE_OVERHEAD_BYTES
    }

    /// Whether the group has no rows to write, so that only the job's progress must be updated. In two-way replication, this is
    /// false even if the group's changes cancel each other out, because they may still have to override a concurrent change on
    /// the target.
    pub fn is_progress_only(&self) -> bool {
        self.tables.iter().all(TableEffect::is_empty) && (self.acknowledged.is_none() || self.changes == 0)
    }

    /// Returns the group's original, unfolded changes, each paired with the transaction part that contains it.
    pub fn changes_in_order(&self) -> impl Iterator<Item = (&TxnPart, &Change)> {
        self.parts
            .iter()
            .flat_map(|part| part.changes.iter().map(move |change| (part, change)))
    }

    /// Returns the GTIDs of the group's transactions that had nothing to write. They advance the job's progress but have no
    /// entry in `parts`.
    pub fn empty_transactions(&self) -> TransactionSet {
        let mut own = TransactionSet::default();
        for part in &self.parts {
            own.add(&part.gtid);
            if let Some(prepared) = &part.prepared {
                own.add(prepared);
            }
        }
        self.added.subtract(&own)
    }
}

/// Collects parts until the caller takes the group.
#[derive(Debug)]
pub struct Grouper {
    limits: GroupLimits,
    tables: GroupTables,
    effect: NetEffect,
    group: Group,
    /// The number of parts whose effect is already in `group.tables`.
    closed_parts: usize,
    is_inside: bool,
}

impl Grouper {
    pub fn new(limits: GroupLimits) -> Self {
        Self {
            limits,
            tables: GroupTables::default(),
            effect: NetEffect::default(),
            group: Group::default(),
            closed_parts: 0,
            is_inside: false,
        }
    }

    /// Defines a table for the parts that follow.
    pub fn set_table(&mut self, id: SchemaId, table: TargetTable) {
        self.tables.set(id, table);
    }

    /// Removes the tables whose ID is `len` or higher. Call only between groups.
    pub fn truncate_tables(&mut self, len: usize) {
        self.tables.truncate(len);
    }

    /// Sets the tables whose partial images are folded from now on. Call only between groups.
    pub fn set_folded(&mut self, folded: &[SchemaId]) {
        self.tables.set_folded(folded);
    }

    /// Sets the limits, which also apply to what has already been collected.
    pub fn set_limits(&mut self, limits: GroupLimits) {
        self.limits = limits;
    }

    pub fn tables(&self) -> &GroupTables {
        &self.tables
    }

    /// Adds the next transaction part. After an error, the collected group is invalid and the caller must drop it.
    pub fn push(&mut self, mut part: TxnPart) -> Result<(), FoldError> {
        debug_assert_ne!(part.is_first, self.is_inside, "parts of one transaction follow each other");
        for change in &mut part.changes {
            self.group.tally.count(change, part.commit_us);
            if change.images().1.is_none()
                && let Some(table) = self.tables.get(change.table())
            {
                mark_deleted(change, table, part.commit_us).map_err(|reason| FoldError::BadRow {
                    table: table.schema.name.clone(),
                    reason,
                })?;
            }
            self.group.changes += 1;
            self.group.bytes += change_bytes(change);
        }
        match self.fold(&part) {
            // A transaction that originated on another server may not continue from the row state that earlier changes in this
            // group left, because the loop guard may have skipped a transaction in between. Such a change cannot be folded, so
            // start a new net effect instead of failing.
            Err(_) if part.is_first && !part.origin.is_local() => self.start_new_effect(&part)?,
            folded => folded?,
        }
        self.is_inside = !part.is_last;
        if part.is_last {
            self.group.added.add(&part.gtid);
            self.group.fingerprint.record(&part.gtid, part.commit_us);
            if let Some(prepared) = &part.prepared {
                self.group.added.add(prepared);
            }
            self.group.transactions += 1;
        }
        self.group.position.clone_from(&part.position);
        self.group.commit_us = part.commit_us;
        self.group.acknowledged.clone_from(&part.acknowledged);
        if !part.changes.is_empty() {
            self.group.origin.clone_from(&part.origin);
        }
        self.group.parts.push(part);
        Ok(())
    }

    fn fold(&mut self, part: &TxnPart) -> Result<(), FoldError> {
        part.changes
            .iter()
            .try_for_each(|change| self.effect.push(&self.tables, self.tables.canonicalize(change.clone())))
    }

    /// Finishes the current net effect just before `part` and starts a new net effect with `part`. The current net effect is
    /// rebuilt from the earlier parts, because the failed fold has left some of `part`'s changes in it.
    fn start_new_effect(&mut self, part: &TxnPart) -> Result<(), FoldError> {
        self.effect = NetEffect::default();
        let parts = std::mem::take(&mut self.group.parts);
        parts[self.closed_parts..].iter().try_for_each(|earlier| self.fold(earlier))?;
        self.group.tables.extend(std::mem::take(&mut self.effect).finish());
        (self.closed_parts, self.group.parts) = (parts.len(), parts);
        self.fold(part)
    }

    /// Whether a transaction has started and its last part has not arrived, so that `take` would split it.
    pub fn is_inside_transaction(&self) -> bool {
        self.is_inside
    }

    /// Returns the number of row changes that have been collected.
    pub fn changes(&self) -> u64 {
        self.group.changes
    }

    /// Nothing was pushed since the last `take`.
    pub fn is_empty(&self) -> bool {
        self.group.transactions == 0 && self.group.changes == 0 && !self.is_inside
    }

    /// Whether the transaction that starts with this part may join the group. The target records one origin per commit, so all
    /// rows in a group must have the same origin. A transaction without rows may join any group.
    pub fn accepts(&self, first: &TxnPart) -> bool {
        let has_no_rows = first.is_last && first.changes.is_empty();
        has_no_rows || self.group.changes == 0 || self.group.origin == first.origin
    }

    pub fn is_full(&self) -> bool {
        self.is_at_limit() || self.group.changes >= GROUP_CHANGES_MAX
    }

    /// Like `is_full`, but limits the group's memory to `weight` (see [`Group::weight`]) instead of limiting its number of
    /// changes. Used for groups that are applied in parallel, which may be larger than a group that is applied alone.
    pub fn is_full_at(&self, weight: u64) -> bool {
        self.is_at_limit() || self.group.weight() >= weight
    }

    fn is_at_limit(&self) -> bool {
        self.group.transactions >= self.limits.transactions || self.group.bytes >= self.limits.bytes
    }

    /// Whether a part of a large transaction has reached a limit. Its byte limit is half of a group's, because two parts are in
    /// memory at a time.
    pub fn is_part_full(&self) -> bool {
        self.group.bytes >= self.limits.bytes / 2 || self.group.changes >= PART_CHANGES_MAX
    }

    /// Discards everything collected, including an incomplete transaction.
    pub fn abandon(&mut self) {
        self.group = Group::default();
        self.effect = NetEffect::default();
        (self.closed_parts, self.is_inside) = (0, false);
    }

    /// Returns the collected changes, folded, and empties the grouper. If called in the middle of a large transaction, it
    /// returns one piece of that transaction. Only the group that holds the last piece carries the transaction's GTID.
    #[must_use]
    pub fn take(&mut self) -> Group {
        let mut group = std::mem::take(&mut self.group);
        group.tables.extend(std::mem::take(&mut self.effect).finish());
        self.closed_parts = 0;
        group
    }
}

fn change_bytes(change: &Change) -> u64 {
    change.rows().map(|row| row.0.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_with_key;

    use super::*;
    use crate::apply::net_effect::tests::insert;
    use crate::stream::transaction_set::TransactionId;

    fn part(number: u64, is_first: bool, is_last: bool, ids: &[i32]) -> TxnPart {
        let gtid = TransactionId::parse(&format!("00000000-0000-0000-0000-000000000001:{number}")).unwrap();
        let changes = ids.iter().map(|id| insert(*id, 1)).collect();
        TxnPart {
            is_first,
            is_last,
            commit_us: number,
            ..TxnPart::whole(gtid, changes)
        }
    }

    fn grouper() -> Grouper {
        let mut grouper = Grouper::new(GroupLimits {
            transactions: 2,
            bytes: 1 << 20,
        });
        grouper.set_table(SchemaId(0), table_with_key().into());
        grouper
    }

    #[test]
    fn group_fills_to_limit_and_resets_on_take() {
        let mut grouper = grouper();
        grouper.push(part(1, true, true, &[1])).unwrap();
        assert!(!grouper.is_full());
        grouper.push(part(2, true, true, &[2])).unwrap();
        assert!(grouper.is_full());
        let group = grouper.take();
        assert_eq!((group.transactions, group.changes, group.commit_us), (2, 2, 2));
        assert_eq!(group.added.to_string(), "00000000-0000-0000-0000-000000000001:1-2");
        assert!(grouper.is_empty() && !grouper.is_full());
    }

    #[test]
    fn loop_guard_allows_duplicate_insert() {
        let mut grouper = grouper();
        let origin = Origin::default().through("a-server");
        for (number, ids) in [(1, &[1][..]), (2, &[2, 1]), (3, &[3]), (4, &[1])] {
            grouper
                .push(TxnPart {
                    origin: origin.clone(),
                    ..part(number, true, true, ids)
                })
                .unwrap();
        }
        assert_eq!(
            grouper
                .take()
                .tables
                .iter()
                .map(|effect| effect.inserts.len())
                .collect::<Vec<_>>(),
            [1, 3, 1]
        );
    }

    #[test]
    fn only_last_part_adds_gtid() {
        let mut grouper = grouper();
        grouper.push(part(1, true, false, &[1])).unwrap();
        assert!(grouper.is_inside_transaction());
        assert!(grouper.take().added.is_empty());
        grouper.push(part(1, false, true, &[2])).unwrap();
        assert!(!grouper.is_inside_transaction());
        assert_eq!(grouper.take().added.count(), 1);
    }

    #[test]
    fn xa_commit_adds_both_gtids() {
        let mut grouper = grouper();
        let prepared = part(3, true, true, &[]).gtid;
        let of = |is_first, is_last, id| TxnPart {
            prepared: Some(prepared.clone()),
            ..part(9, is_first, is_last, &[id])
        };
        grouper.push(of(true, false, 1)).unwrap();
        assert!(grouper.take().added.is_empty());
        grouper.push(of(false, true, 2)).unwrap();
        assert_eq!(grouper.take().added.to_string(), "00000000-0000-0000-0000-000000000001:3:9");
    }

    #[test]
    fn empty_transactions_exclude_xa_gtids() {
        let mut grouper = grouper();
        grouper
            .push(TxnPart {
                prepared: Some(part(3, true, true, &[]).gtid),
                ..part(9, true, true, &[1])
            })
            .unwrap();
        let mut group = grouper.take();
        group.added.add(&part(5, true, true, &[]).gtid);
        assert_eq!(
            group.empty_transactions().to_string(),
            "00000000-0000-0000-0000-000000000001:5"
        );
    }

    #[test]
    fn group_rows_share_one_origin() {
        let relayed = |number, ids: &[i32]| TxnPart {
            origin: Origin::default().through("11111111-1111-1111-1111-111111111111"),
            ..part(number, true, true, ids)
        };
        let mut grouper = grouper();
        for first in [
            part(1, true, true, &[]),
            relayed(2, &[1]),
            part(3, true, true, &[]),
            relayed(4, &[2]),
        ] {
            assert!(grouper.accepts(&first), "{first:?}");
            grouper.push(first).unwrap();
        }
        assert!(
            !grouper.accepts(&part(5, true, true, &[3])),
            "local rows begin a group of their own"
        );
        let begins = TxnPart {
            is_last: false,
            ..part(5, true, true, &[])
        };
        assert!(!grouper.accepts(&begins), "its rows may still come");
        assert_eq!(grouper.take().origin, relayed(4, &[]).origin);
    }

    #[test]
    fn transaction_without_changes_is_progress_only() {
        let mut grouper = grouper();
        grouper.push(part(1, true, true, &[])).unwrap();
        assert!(!grouper.is_empty());
        assert!(grouper.take().is_progress_only());
    }
}
