//! Counts the changes of a source transaction that may be committed in parts (docs/algorithms/kafka.md#large).
//!
//! Used by `applier`. The job's tables and filters do not change until such a transaction ends, so a restarted stream
//! delivers the same changes. The counts therefore tell the sink how many changes to skip as already committed.

use std::collections::BTreeMap;

use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};

#[derive(Debug, Default)]
pub(crate) struct ChangeCounts(BTreeMap<SchemaId, Count>);

#[derive(Debug, Default)]
struct Count {
    seen: u64,
    committed_before: u64,
}

impl ChangeCounts {
    /// Returns the initial counts for a transaction. `committed` is the number of changes per table that were committed
    /// before the stream restarted.
    pub(crate) fn resuming(committed: &[(TableName, u64)], tables: &[SourceTable]) -> Self {
        let count = |(name, changes): &(TableName, u64)| {
            let (id, _) = (0..).zip(tables).find(|(_, table)| table.name == *name)?;
            Some((
                SchemaId(id),
                Count {
                    seen: 0,
                    committed_before: *changes,
                },
            ))
        };
        Self(committed.iter().filter_map(count).collect())
    }

    /// Counts the table's next change. Returns false if that change was already committed before the stream restarted.
    pub(crate) fn is_next_new(&mut self, table: SchemaId) -> bool {
        let count = self.0.entry(table).or_default();
        count.seen += 1;
        count.seen > count.committed_before
    }

    pub(crate) fn seen(&self) -> u64 {
        self.0.values().map(|count| count.seen).sum()
    }

    /// Returns how many of each table's changes have been written, including those written before the stream restarted.
    pub(crate) fn written(&self, tables: &[SourceTable]) -> Vec<(TableName, u64)> {
        let named = |(id, count): (&SchemaId, &Count)| {
            Some((
                tables.get(id.0 as usize)?.name.clone(),
                count.seen.max(count.committed_before),
            ))
        };
        self.0.iter().filter_map(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peer_schema::table::TableSchema;

    #[test]
    fn resumed_transaction_skips_committed_changes() {
        let tables = ["a", "b"].map(|name| SourceTable::from(TableSchema::new(TableName::new("s", name), Vec::new(), 0)));
        let committed = [(TableName::new("s", "gone"), 5), (tables[1].name.clone(), 2)];
        let mut counts = ChangeCounts::resuming(&committed, &tables);
        assert!(!counts.is_next_new(SchemaId(1)));
        assert_eq!(counts.written(&tables), committed[1..]);
        assert_eq!([0, 1, 1].map(|id| counts.is_next_new(SchemaId(id))), [true, false, true]);
    }
}
