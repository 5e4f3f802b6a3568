//! Whether a group's pages are read before it writes them, and in which order it then writes its rows
//! (docs/algorithms/fenced-commit.md#read-ahead).
//!
//! Used by `peer_mysql::sink::writer::read_ahead`. Pure: the caller passes a monotonic time.

use std::time::Duration;

use peer_schema::row::key::{KeyOrder, compare, key_of};
use peer_schema::row::{Change, Row, RowError};

use crate::apply::group_tables::GroupTable;
use crate::apply::net_effect::TableEffect;

/// The rows that one connection reads at a time, and that a probe reads. The pages of all slices that have been read but not written
/// must fit in the old part of the smallest buffer pool.
pub const SLICE_ROWS: usize = 32;
/// A smaller group is not worth a probe.
const PROBED_ROWS_MIN: u64 = 256;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a probe is at least this many times its duration.
const PROBE_PAUSE_FACTOR: u32 = 20;
/// The disk counts as slow if it adds this much to the probe, which is the time that it takes to write the probe's rows in memory.
const PROBE_DELAY_MIN: Duration = Duration::from_micros(50 * SLICE_ROWS as u64);
/// A probe may happen to find its rows in memory, so it takes this many in a row to end the read-ahead.
const FAST_PROBES_MAX: u32 = 2;

/// The result of looking up a sample of a group's rows twice.
#[derive(Clone, Copy, Debug)]
pub struct DiskProbe {
    pub first: Duration,
    /// The same lookups, now that their pages are in memory.
    pub second: Duration,
    /// The pages that the whole server has read from disk during the first lookups.
    pub pages_read: u64,
}

impl DiskProbe {
    /// A delay alone may be due to a busy processor, and reads alone to other clients. Lookups that are slow in memory have a bad plan.
    fn is_slow(self) -> bool {
        self.first >= self.second + PROBE_DELAY_MIN.max(self.second) && self.pages_read >= SLICE_ROWS as u64 / 8
    }
}

/// What the recent probes say about the target.
#[derive(Debug, Default)]
pub struct DiskWatch {
    probe_due_at: Duration,
    /// The number of fast probes that it takes until the target no longer counts as waiting for its disk.
    credit: u32,
}

impl DiskWatch {
    pub fn waits_for_disk(&self) -> bool {
        self.credit > 0
    }

    /// Whether a group with this many row changes should be probed.
    pub fn is_probe_due(&self, now: Duration, changes: u64) -> bool {
        changes >= PROBED_ROWS_MIN && now >= self.probe_due_at
    }

    /// Records a probe that lasted from `began` until `now`. `probe` is `None` if the rows could not be looked up.
    pub fn record(&mut self, began: Duration, now: Duration, probe: Option<DiskProbe>) {
        self.probe_due_at = now + PROBE_INTERVAL.max(now.saturating_sub(began) * PROBE_PAUSE_FACTOR);
        self.credit = if probe.is_some_and(DiskProbe::is_slow) {
            FAST_PROBES_MAX
        } else {
            self.credit.saturating_sub(1)
        };
    }
}

/// Returns about `SLICE_ROWS` changes that are spread evenly over the effect. The result is only for reading.
pub fn sample(effect: &TableEffect) -> TableEffect {
    fn every<T: Clone>(items: &[T], step: usize) -> Vec<T> {
        items.iter().step_by(step).cloned().collect()
    }
    let step = (effect.rows() + effect.in_order.len()).div_ceil(SLICE_ROWS).max(1);
    TableEffect {
        deletes: every(&effect.deletes, step),
        updates: every(&effect.updates, step),
        inserts: every(&effect.inserts, step),
        partials: every(&effect.partials, step),
        in_order: every(&effect.in_order, step),
        ..TableEffect::new(effect.table)
    }
}

/// One element of an effect.
enum Write {
    Delete(Row),
    Update((Row, Row)),
    Partial(usize),
    Insert(Row),
    InOrder(Change),
}

/// Divides an effect without cascades into slices that give the same result if they are written one after the other. If the rows are
/// independent, the slices follow the key, so that each page is visited once.
///
/// # Errors
/// A row does not match the table's layout.
pub fn slices(mut effect: TableEffect, table: &GroupTable) -> Result<Vec<TableEffect>, RowError> {
    let blank = TableEffect {
        is_uncountable: effect.is_uncountable,
        ..TableEffect::new(effect.table)
    };
    let partials = std::mem::take(&mut effect.partials);
    let pack = |writes: Vec<Write>| {
        let mut slices: Vec<TableEffect> = Vec::new();
        for (at, write) in writes.into_iter().enumerate() {
            if at % SLICE_ROWS == 0 {
                slices.push(blank.clone());
            }
            let slice = slices.last_mut().expect("one has been pushed");
            match write {
                Write::Delete(row) => slice.deletes.push(row),
                Write::Update(rows) => slice.updates.push(rows),
                Write::Partial(at) => slice.partials.push(partials[at].clone()),
                Write::Insert(row) => slice.inserts.push(row),
                Write::InOrder(change) => slice.in_order.push(change),
            }
        }
        slices
    };
    // These must be written together, after all deletes and before all inserts: updates that may swap unique values, and the row that
    // only advances the counter.
    let mut middle = TableEffect {
        passing: effect.passing,
        ..blank.clone()
    };
    let mut before: Vec<Write> = effect.deletes.into_iter().map(Write::Delete).collect();
    let (removing, changing): (Vec<_>, Vec<_>) = (0..partials.len()).partition(|at| partials[*at].1.is_none());
    before.extend(removing.into_iter().chain(changing).map(Write::Partial));
    for update in effect.updates {
        if table.changes_unique_value(&update.0, &update.1)? {
            middle.updates.push(update);
        } else {
            before.push(Write::Update(update));
        }
    }
    let mut after: Vec<Write> = effect.inserts.into_iter().map(Write::Insert).collect();
    let schema = &table.schema;
    if schema.key.is_some() && !schema.has_secondary_unique && KeyOrder::of(schema) == KeyOrder::Rust {
        let keyed = before.drain(..).chain(after.drain(..)).map(|write| {
            let row = match &write {
                Write::Delete(row) | Write::Update((row, _)) | Write::Insert(row) => row,
                Write::Partial(at) => &partials[*at].0.row,
                Write::InOrder(_) => unreachable!("none has been added yet"),
            };
            Ok((key_of(schema, &table.layout, row)?.expect("the table has a key"), write))
        });
        let mut keyed = keyed.collect::<Result<Vec<_>, RowError>>()?;
        keyed.sort_by(|(one, _), (other, _)| compare(schema, one, other));
        before = keyed.into_iter().map(|(_, write)| write).collect();
    }
    let mut slices = pack(before);
    slices.extend(Some(middle).filter(|middle| !middle.is_empty()));
    slices.extend(pack(after));
    slices.extend(pack(effect.in_order.into_iter().map(Write::InOrder).collect()));
    Ok(slices)
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::table::{SchemaId, TableSchema, TargetTable};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn probe(first_ms: u64, pages_read: u64) -> Option<DiskProbe> {
        Some(DiskProbe {
            first: Duration::from_millis(first_ms),
            second: Duration::from_millis(1),
            pages_read,
        })
    }

    #[test]
    fn target_waits_for_its_disk_only_if_lookups_are_slow_and_read_pages() {
        for (probe, expected) in [
            (probe(30, 30), true),
            (probe(30, 0), false),
            (probe(1, 30), false),
            (None, false),
        ] {
            let mut watch = DiskWatch::default();
            watch.record(SECOND, SECOND, probe);
            assert_eq!(watch.waits_for_disk(), expected, "{probe:?}");
        }
    }

    #[test]
    fn read_ahead_survives_one_fast_probe() {
        let mut watch = DiskWatch::default();
        watch.record(SECOND, SECOND, probe(30, 30));
        assert!(!watch.is_probe_due(SECOND * 3 / 2, 1000) && !watch.is_probe_due(SECOND * 2, 10));
        assert!(watch.is_probe_due(SECOND * 2, 1000));
        watch.record(SECOND * 2, SECOND * 2, probe(1, 0));
        assert!(watch.waits_for_disk());
        watch.record(SECOND * 3, SECOND * 3, probe(1, 0));
        assert!(!watch.waits_for_disk());
    }

    /// Deletes the keys 0, 3, 6 and so on, updates 1, 4, 7, and inserts 2, 5, 8.
    fn mixed_effect() -> TableEffect {
        let keys = |first| (first..96).step_by(3);
        TableEffect {
            deletes: keys(0).map(|id| row(id, 0)).collect(),
            updates: keys(1).map(|id| (row(id, 0), row(id, id))).collect(),
            inserts: keys(2).map(|id| row(id, 0)).collect(),
            ..TableEffect::new(SchemaId(0))
        }
    }

    #[test]
    fn independent_rows_are_sliced_by_key() {
        let slices = slices(mixed_effect(), &GroupTable::new(table_with_key().into())).unwrap();
        assert_eq!(slices.iter().map(TableEffect::rows).collect::<Vec<_>>(), [SLICE_ROWS; 3]);
        assert_eq!(slices[1].inserts[0], row(32, 0));
        assert_eq!(slices[1].deletes[0], row(33, 0));
        assert_eq!(slices[1].updates.last().unwrap().0, row(61, 0));
    }

    #[test]
    fn unique_values_are_freed_before_they_are_taken() {
        let table = GroupTable::new(TargetTable::from(TableSchema {
            has_secondary_unique: true,
            ..table_with_key()
        }));
        let mut effect = mixed_effect();
        effect.updates.extend((100..200).map(|id| (row(id, 0), row(id, id))));
        effect.in_order.push(Change::Delete {
            table: effect.table,
            before: row(2, 0),
        });
        let slices = slices(effect, &table).unwrap();
        let sizes = |slice: &TableEffect| {
            [
                slice.deletes.len(),
                slice.updates.len(),
                slice.inserts.len(),
                slice.in_order.len(),
            ]
        };
        assert_eq!(
            slices.iter().map(sizes).collect::<Vec<_>>(),
            [[32, 0, 0, 0], [0, 132, 0, 0], [0, 0, 32, 0], [0, 0, 0, 1]]
        );
    }

    #[test]
    fn sample_covers_the_whole_effect() {
        let sample = sample(&mixed_effect());
        assert!(sample.rows().abs_diff(SLICE_ROWS) <= 3);
        assert_eq!(sample.inserts.last(), Some(&row(92, 0)));
    }
}
