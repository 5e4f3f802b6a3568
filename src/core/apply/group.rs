//! Collects whole transactions, in order, into the groups that become one target transaction each (docs/algorithms/fenced-commit.md).
//!
//! Fed by the applier of a sink. Decides when a group is full; what a group does to each table is
//! folded by `core::apply::net_effect`. Knows no SQL.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use crate::core::apply::net_effect::{FoldError, NetEffect, TableEffect};
use crate::core::row::change::{Change, Row};
use crate::core::row::layout::{RowError, RowLayout};
use crate::core::row::row_counter::counted_column;
use crate::core::stream::fingerprint::Fingerprint;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::item::TxnPart;
use crate::core::stream::origin::Origin;
use crate::core::stream::position::BinlogPosition;
use crate::core::table::definition::{definition_lines, quoted};
use crate::core::table::schema::{SchemaId, TableName, TableSchema};

/// Rows in one group: bounds how long its locks are held; beyond some hundred rows a larger group gains little
/// (measured: from 100 to 1000 rows it no longer pays).
pub const GROUP_CHANGES_MAX: u64 = 4_000;

/// The same for a part of a large transaction, whose locks are held to its end anyway. Two of them are in memory: one is made while
/// the server works at the other.
const PART_CHANGES_MAX: u64 = 10_000;

/// A table as groups need it: its definition and the layout of its rows. Shared, never changed.
#[derive(Debug)]
pub struct GroupTable {
    pub schema: TableSchema,
    pub layout: RowLayout,
    /// The column that the server numbers; `None` if there is none.
    pub counted: Option<usize>,
    /// The columns on which secondary unique keys depend.
    unique: Vec<usize>,
}

impl GroupTable {
    pub fn new(schema: TableSchema) -> Self {
        Self {
            layout: RowLayout::new(&schema),
            counted: counted_column(&schema),
            unique: unique_columns(&schema),
            schema,
        }
    }

    /// Returns whether an update changes a value of a secondary unique key, so that its order among other updates matters.
    pub(crate) fn changes_unique_value(&self, before: &Row, after: &Row) -> Result<bool, RowError> {
        if self.unique.is_empty() {
            return Ok(false);
        }
        let (mut old, mut new) = (Vec::new(), Vec::new());
        self.layout.split(&before.0, &mut old)?;
        self.layout.split(&after.0, &mut new)?;
        Ok(self.unique.iter().any(|at| old[*at] != new[*at]))
    }
}

/// Returns all columns if a unique key is missing from the definition (only the target has it) or covers a generated column.
fn unique_columns(table: &TableSchema) -> Vec<usize> {
    if !table.has_secondary_unique {
        return Vec::new();
    }
    let mut keys = definition_lines(&table.create_sql);
    keys.retain(|line| line.starts_with("  UNIQUE KEY ") || line.starts_with("  PRIMARY KEY "));
    let all = 0..table.columns.len();
    let is_listed = |at: &usize| keys.iter().any(|key| key.contains(&quoted(&table.columns[*at].name)));
    let listed: Vec<usize> = all.clone().filter(is_listed).collect();
    let is_known = keys.len() > 1 && !listed.iter().any(|at| table.columns[*at].is_generated);
    if is_known { listed } else { all.collect() }
}

#[derive(Clone, Debug, Default)]
pub struct GroupTables {
    all: HashMap<SchemaId, Arc<GroupTable>>,
    /// Those that are one table with a lower number: several of the source in one of the target.
    ones: HashMap<SchemaId, SchemaId>,
    by_name: HashMap<TableName, BTreeSet<SchemaId>>,
    /// Those whose images that lack columns are folded: the target takes them as row events.
    folded: HashSet<SchemaId>,
}

impl GroupTables {
    /// Names a table from now on.
    pub fn set(&mut self, id: SchemaId, schema: TableSchema) {
        let is_replaced = self.remove(id);
        let name = schema.name.clone();
        self.by_name.entry(name.clone()).or_default().insert(id);
        self.all.insert(id, Arc::new(GroupTable::new(schema)));
        self.link(&name, if is_replaced { SchemaId(0) } else { id });
    }

    /// Forgets the tables from number `len` on.
    pub fn truncate(&mut self, len: usize) {
        let gone: Vec<SchemaId> = self.all.keys().filter(|id| id.0 as usize >= len).copied().collect();
        for id in gone {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: SchemaId) -> bool {
        let Some(old) = self.all.remove(&id) else { return false };
        self.ones.remove(&id);
        let name = &old.schema.name;
        if self
            .by_name
            .get_mut(name)
            .is_some_and(|ids| ids.remove(&id) && ids.is_empty())
        {
            self.by_name.remove(name);
        }
        self.link(name, id);
        true
    }

    /// Updates `ones` for the tables of this name whose numbers are `from` or higher.
    fn link(&mut self, name: &TableName, from: SchemaId) {
        let Some(ids) = self.by_name.get(name) else { return };
        for id in ids.range(from..) {
            let schema = &self.all[id].schema;
            let is_one = |other: &&SchemaId| {
                self.all[*other].schema.columns == schema.columns && self.all[*other].schema.key == schema.key
            };
            match ids.range(..id).find(is_one) {
                Some(one) => self.ones.insert(*id, *one),
                None => self.ones.remove(id),
            };
        }
    }

    /// Of these tables, and no others, images that lack columns are folded from now on.
    pub fn set_folded(&mut self, folded: &[SchemaId]) {
        self.folded = folded.iter().copied().collect();
    }

    /// Images of this table that lack columns are folded.
    pub fn is_folded(&self, id: SchemaId) -> bool {
        self.folded.contains(&id)
    }

    /// The change as one of the table that stands for all that are one: what it does to a key is seen beside what they do.
    pub(crate) fn as_one(&self, mut change: Change) -> Change {
        match &mut change {
            Change::Insert { table, .. }
            | Change::Delete { table, .. }
            | Change::Update { table, .. }
            | Change::Partial { table, .. } => *table = self.ones.get(table).copied().unwrap_or(*table),
            // Its table is in the target as it is on the source, and only it.
            Change::Cascade(_) => {}
        }
        change
    }

    pub fn get(&self, id: SchemaId) -> Option<&Arc<GroupTable>> {
        self.all.get(&id)
    }

    /// All of them, in the order of their numbers.
    pub fn in_order(&self) -> Vec<(SchemaId, Arc<GroupTable>)> {
        let mut all: Vec<_> = self.all.iter().map(|(id, table)| (*id, Arc::clone(table))).collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }
}

/// When a group is full. A group exceeds them by at most one transaction part.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    pub transactions: u64,
    /// Bytes of row images.
    pub bytes: u64,
}

/// What one target transaction does.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// Per table, in the order the tables were first touched, and anew behind each change that cascades.
    pub tables: Vec<TableEffect>,
    /// What was pushed, in the order of the source: the transactions one by one, for when the group does not fit. Rows are shared.
    pub parts: Vec<TxnPart>,
    /// GTIDs that are applied with it; empty for a part of a large transaction that is not the last.
    pub added: GtidSet,
    /// The last transactions of `added`.
    pub fingerprint: Fingerprint,
    /// End of its last transaction in the source's binlog.
    pub position: BinlogPosition,
    /// Commit time of its last transaction on the source, microseconds since the epoch.
    pub commit_us: u64,
    /// Where its transactions were before they came to the source: one group has those of one origin.
    pub origin: Origin,
    /// `TxnPart::acknowledged` of its last transaction.
    pub acknowledged: Option<Arc<GtidSet>>,
    /// Source transactions that end in it.
    pub transactions: u64,
    /// Row changes before folding.
    pub changes: u64,
    /// Bytes of row images before folding.
    pub bytes: u64,
}

impl Group {
    /// Nothing is to be written but progress. In a pair, changes that cancel each other out can still win against the target's own.
    pub fn is_progress_only(&self) -> bool {
        self.tables.iter().all(TableEffect::is_empty) && (self.acknowledged.is_none() || self.changes == 0)
    }

    /// Returns its changes before folding, each with the part of its transaction.
    pub fn changes_in_order(&self) -> impl Iterator<Item = (&TxnPart, &Change)> {
        self.parts
            .iter()
            .flat_map(|part| part.changes.iter().map(move |change| (part, change)))
    }

    /// Returns the transactions that it brings to progress without holding a part of them: they had nothing to write.
    pub fn empty_transactions(&self) -> GtidSet {
        let mut own = GtidSet::default();
        for part in &self.parts {
            own.add(&part.gtid);
            if let Some(prepared) = &part.prepared {
                own.add(prepared);
            }
        }
        self.added.subtract(&own)
    }
}

/// Collects parts until somebody takes the group.
#[derive(Debug)]
pub struct Grouper {
    limits: GroupLimits,
    tables: GroupTables,
    effect: NetEffect,
    group: Group,
    /// How many parts have their effect in `group.tables` already.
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

    /// Names a table for the parts that follow.
    pub fn set_table(&mut self, id: SchemaId, table: TableSchema) {
        self.tables.set(id, table);
    }

    /// Forgets the tables from number `len` on; between two groups.
    pub fn truncate_tables(&mut self, len: usize) {
        self.tables.truncate(len);
    }

    /// Of these tables, and no others, images that lack columns are folded from now on; between two groups.
    pub fn set_folded(&mut self, folded: &[SchemaId]) {
        self.tables.set_folded(folded);
    }

    /// Limits from now on, for what is collected already too.
    pub fn set_limits(&mut self, limits: GroupLimits) {
        self.limits = limits;
    }

    pub fn tables(&self) -> &GroupTables {
        &self.tables
    }

    /// Adds the next part. After an error the collected group cannot be trusted and is to be dropped.
    pub fn push(&mut self, part: TxnPart) -> Result<(), FoldError> {
        debug_assert_ne!(part.is_first, self.is_inside, "parts of one transaction follow each other");
        for change in &part.changes {
            self.group.changes += 1;
            self.group.bytes += change_bytes(change);
        }
        match self.fold(&part) {
            // A loop guard leaves transactions out, so after a conflict the changes of a row need not follow each other.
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
            .try_for_each(|change| self.effect.push(&self.tables, self.tables.as_one(change.clone())))
    }

    /// Ends the effect before this part and begins another. The earlier parts are folded again, since this one was folded in part.
    fn start_new_effect(&mut self, part: &TxnPart) -> Result<(), FoldError> {
        self.effect = NetEffect::default();
        let parts = std::mem::take(&mut self.group.parts);
        parts[self.closed_parts..].iter().try_for_each(|earlier| self.fold(earlier))?;
        self.group.tables.extend(std::mem::take(&mut self.effect).finish());
        (self.closed_parts, self.group.parts) = (parts.len(), parts);
        self.fold(part)
    }

    /// A transaction was begun and its last part has not come: `take` would cut it.
    pub fn is_inside_transaction(&self) -> bool {
        self.is_inside
    }

    /// Nothing was pushed since the last `take`.
    pub fn is_empty(&self) -> bool {
        self.group.transactions == 0 && self.group.changes == 0 && !self.is_inside
    }

    /// The transaction that begins with this part may join the group: the target notes one origin with each commit, that of its rows. One without rows
    /// joins any group.
    pub fn takes(&self, first: &TxnPart) -> bool {
        let has_no_rows = first.is_last && first.changes.is_empty();
        has_no_rows || self.group.changes == 0 || self.group.origin == first.origin
    }

    pub fn is_full(&self) -> bool {
        self.group.transactions >= self.limits.transactions
            || self.group.bytes >= self.limits.bytes
            || self.group.changes >= GROUP_CHANGES_MAX
    }

    /// A part of a large transaction has reached a limit: half of a group's, because there are two at a time.
    pub fn is_part_full(&self) -> bool {
        self.group.bytes >= self.limits.bytes / 2 || self.group.changes >= PART_CHANGES_MAX
    }

    pub fn changes(&self) -> u64 {
        self.group.changes
    }

    /// Bytes of row images collected.
    pub fn bytes(&self) -> u64 {
        self.group.bytes
    }

    /// Drops what was collected, a transaction in the middle of it too.
    pub fn abandon(&mut self) {
        self.group = Group::default();
        self.effect = NetEffect::default();
        (self.closed_parts, self.is_inside) = (0, false);
    }

    /// What was collected, folded; the grouper is empty again. In the middle of a transaction this is a piece of a large
    /// one, whose GTID is in the group that holds its last part.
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
    use super::*;
    use crate::core::apply::net_effect::tests::{insert, table_with_key};
    use crate::core::stream::gtid_set::Gtid;

    fn part(number: u64, is_first: bool, is_last: bool, ids: &[i32]) -> TxnPart {
        let gtid = Gtid::parse(&format!("00000000-0000-0000-0000-000000000001:{number}")).unwrap();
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
        grouper.set_table(SchemaId(0), table_with_key());
        grouper
    }

    #[test]
    fn a_group_is_full_at_its_limit_and_empty_after_it_was_taken() {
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
    fn behind_a_loop_guard_a_key_may_be_inserted_twice() {
        let (mut grouper, origin) = (grouper(), Origin::default().through("a-server"));
        for (number, ids) in [(1, &[1][..]), (2, &[2, 1]), (3, &[3]), (4, &[1])] {
            grouper
                .push(TxnPart {
                    origin: origin.clone(),
                    ..part(number, true, true, ids)
                })
                .unwrap();
        }
        assert_eq!(
            Vec::from_iter(grouper.take().tables.iter().map(|effect| effect.inserts.len())),
            [1, 3, 1]
        );
    }

    #[test]
    fn only_the_last_part_brings_its_gtid() {
        let mut grouper = grouper();
        grouper.push(part(1, true, false, &[1])).unwrap();
        assert!(grouper.is_inside_transaction());
        assert!(grouper.take().added.is_empty());
        grouper.push(part(1, false, true, &[2])).unwrap();
        assert!(!grouper.is_inside_transaction());
        assert_eq!(grouper.take().added.count(), 1);
    }

    #[test]
    fn what_ends_a_prepared_transaction_brings_both_gtids_with_its_last_part() {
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
    fn what_was_passed_before_a_group_is_told_apart_from_both_gtids_of_its_transactions() {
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
    fn a_group_has_rows_of_one_origin_and_any_transactions_without_rows() {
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
            assert!(grouper.takes(&first), "{first:?}");
            grouper.push(first).unwrap();
        }
        assert!(
            !grouper.takes(&part(5, true, true, &[3])),
            "local rows begin a group of their own"
        );
        let begins = TxnPart {
            is_last: false,
            ..part(5, true, true, &[])
        };
        assert!(!grouper.takes(&begins), "its rows may still come");
        assert_eq!(grouper.take().origin, relayed(4, &[]).origin);
    }

    #[test]
    fn a_transaction_without_changes_is_progress_only() {
        let mut grouper = grouper();
        grouper.push(part(1, true, true, &[])).unwrap();
        assert!(!grouper.is_empty());
        assert!(grouper.take().is_progress_only());
    }
}
