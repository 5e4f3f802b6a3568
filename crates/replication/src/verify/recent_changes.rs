//! The keys of rows that a job changed a moment ago, to be compared again some seconds later.
//!
//! Pure. `peer_flow::sink::verify_feed` reports every applied group, and continuous verification drains the keys. Only as many keys
//! are kept as can be compared in time: if more rows change, every n-th row of a group is sampled.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use peer_schema::row::constant::encode;
use peer_schema::row::key::key_of;
use peer_schema::row::{Change, Key, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::target_table::added_column;
use peer_schema::table::{Constant, SourceTable};

use crate::apply::group::Group;
use crate::apply::group_tables::{GroupTable, GroupTables};
use crate::apply::net_effect::TableEffect;

/// The capacity of the queue, in seconds' worth of keys at the configured rate. If the queue is not drained and fills up, the
/// oldest keys are dropped.
const SECONDS_MAX: u64 = 30;
/// Maximum total bytes of keys, regardless of the rate.
const BYTES_MAX: u64 = 4 << 20;

/// Returns those keys of a target table that have the origin of the source table `table`, as keys of the source.
pub fn source_keys(table: &SourceTable, keys: &[Key]) -> Vec<Key> {
    let encoded = |(name, value): (&str, &Constant)| encode(&added_column(name, Some(value)), &value.to_string());
    let origin: Vec<Vec<u8>> = table.transforms().origin().filter_map(encoded).collect();
    let stripped = keys.iter().filter_map(|key| key.0.strip_prefix(&origin[..]));
    stripped.map(|values| Key(values.to_vec())).collect()
}

/// Rows that wait to be compared again.
#[derive(Debug, Default)]
pub struct RecentChanges {
    /// The queued rows, oldest first.
    waiting: VecDeque<ChangedRow>,
    bytes: u64,
    rows_per_s: u64,
    /// How many more keys the rate allows.
    allowance: f64,
    noted_at: Duration,
    seen: u64,
}

#[derive(Debug)]
struct ChangedRow {
    table: TableName,
    key: Key,
    at: Duration,
}

impl RecentChanges {
    /// Sets the number of rows compared per second. With 0, nothing is recorded.
    pub fn set_rate(&mut self, rows_per_s: u64) {
        self.rows_per_s = rows_per_s;
        if rows_per_s == 0 {
            *self = Self::default();
        }
    }

    /// Returns the total number of changed rows, excluding keyless tables.
    pub fn seen(&self) -> u64 {
        self.seen
    }

    /// Records an applied group, whose tables have their target names.
    pub fn record(&mut self, group: &Group, tables: &GroupTables, now: Duration) {
        if self.rows_per_s == 0 {
            return;
        }
        let rate = self.rows_per_s as f64;
        let elapsed = now.saturating_sub(self.noted_at).as_secs_f64();
        self.allowance = (self.allowance + elapsed * rate).min(rate);
        self.noted_at = now;
        let keyed = group.tables.iter().filter_map(|effect| {
            let table = tables.get(effect.table)?;
            table.schema.key.is_some().then_some((effect, table))
        });
        let keyed: Vec<_> = keyed.collect();
        let rows: usize = keyed.iter().map(|(effect, _)| rows_of(effect).count()).sum();
        self.seen += rows as u64;
        if self.allowance < 1.0 {
            return;
        }
        let step = (rows as f64 / self.allowance).ceil().max(1.0) as usize;
        let all = keyed
            .iter()
            .flat_map(|(effect, table)| rows_of(effect).map(move |row| (*table, row)));
        for (table, row) in all.step_by(step) {
            self.take(table, row, now);
        }
    }

    fn take(&mut self, table: &GroupTable, row: &Row, now: Duration) {
        // A partial row image may lack the key columns, in which case the row is skipped.
        let Ok(Some(key)) = key_of(&table.schema, &table.layout, row) else {
            return;
        };
        self.allowance -= 1.0;
        self.bytes += key.memory_bytes();
        self.waiting.push_back(ChangedRow {
            table: table.schema.name.clone(),
            key,
            at: now,
        });
        while self.waiting.len() as u64 > self.rows_per_s * SECONDS_MAX || self.bytes > BYTES_MAX {
            self.pop();
        }
    }

    fn pop(&mut self) -> Option<ChangedRow> {
        let row = self.waiting.pop_front()?;
        self.bytes -= row.key.memory_bytes();
        Some(row)
    }

    /// Removes and returns the rows that changed at least `delay` ago, grouped by table. A row that changed several times appears
    /// once.
    pub fn due(&mut self, now: Duration, delay: Duration) -> BTreeMap<TableName, Vec<Key>> {
        let mut due: BTreeMap<TableName, BTreeSet<Key>> = BTreeMap::new();
        while self.waiting.front().is_some_and(|row| row.at + delay <= now) {
            if let Some(row) = self.pop() {
                due.entry(row.table).or_default().insert(row.key);
            }
        }
        due.into_iter()
            .map(|(table, keys)| (table, keys.into_iter().collect()))
            .collect()
    }
}

/// Returns the rows that an effect touched, each as either its before image or its after image.
fn rows_of(effect: &TableEffect) -> impl Iterator<Item = &Row> {
    let updated = effect.updates.iter().map(|(_, after)| after);
    let partial = effect.partials.iter().map(|(before, _)| &before.row);
    let is_whole = |change: &&Change| !matches!(change, Change::Partial { .. } | Change::Cascade(_));
    let ordered = effect.in_order.iter().filter(is_whole).flat_map(Change::rows);
    effect
        .deletes
        .iter()
        .chain(updated)
        .chain(&effect.inserts)
        .chain(partial)
        .chain(ordered)
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::table::SchemaId;

    use super::*;

    fn group(first: i32, rows: i32) -> (Group, GroupTables) {
        let mut tables = GroupTables::default();
        tables.set(SchemaId(0), table_with_key().into());
        let effect = TableEffect {
            updates: (first..first + rows).map(|id| (row(id, 1), row(id, 2))).collect(),
            ..TableEffect::new(SchemaId(0))
        };
        let group = Group {
            tables: vec![effect],
            ..Group::default()
        };
        (group, tables)
    }

    fn count(due: &BTreeMap<TableName, Vec<Key>>) -> usize {
        due.values().map(Vec::len).sum()
    }

    #[test]
    fn changed_rows_are_due_once_after_delay() {
        let mut changes = RecentChanges::default();
        changes.set_rate(100);
        let (group, tables) = group(1, 3);
        changes.record(&group, &tables, Duration::from_secs(10));
        changes.record(&group, &tables, Duration::from_secs(11));
        let delay = Duration::from_secs(5);
        assert_eq!(count(&changes.due(Duration::from_secs(14), delay)), 0);
        assert_eq!(count(&changes.due(Duration::from_secs(16), delay)), 3);
        assert_eq!(count(&changes.due(Duration::from_secs(99), delay)), 0);
        assert_eq!(changes.seen(), 6);
    }

    #[test]
    fn large_group_is_sampled_evenly() {
        let mut changes = RecentChanges::default();
        changes.set_rate(10);
        let (group, tables) = group(0, 100);
        for second in 1..=5 {
            changes.record(&group, &tables, Duration::from_secs(second));
        }
        // One second's worth of keys from each group.
        let due = changes.due(Duration::from_secs(1), Duration::ZERO);
        let keys: Vec<u8> = due.values().flatten().map(|key| key.0[0][0]).collect();
        assert_eq!(keys, (0..100).step_by(10).collect::<Vec<u8>>());
        assert_eq!(changes.waiting.len(), 40);
    }

    #[test]
    fn unconsumed_keys_are_bounded() {
        let mut changes = RecentChanges::default();
        changes.set_rate(10);
        let (group, tables) = group(0, 100);
        for second in 1..=500 {
            changes.record(&group, &tables, Duration::from_secs(second));
        }
        assert!(changes.waiting.len() <= 300);
        changes.set_rate(0);
        assert!(changes.waiting.is_empty());
    }
}
