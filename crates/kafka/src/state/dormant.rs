//! The ledger's rules for tables that have left rows in a topic, but that the job does not publish at present.

use std::collections::BTreeSet;

use peer_replication::job::kafka::RecordSpec;
use peer_replication::stream::Progress;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::format::row_owner::RowOwner;
use crate::state::ledger::{DormantTable, Ledger, RemovedTable};

impl Ledger {
    /// Returns the removed or dormant table that has left these rows in its topic.
    pub(crate) fn earlier_rows(&self, owner: &RowOwner) -> Option<&RemovedTable> {
        let mut tables = self.removed.iter().chain(self.dormant.iter().map(|table| &table.rows));
        tables.find(|table| table.owner.has_same_rows(owner))
    }

    /// Takes the ledger over from a purged job with the tables `former`, for a new job that begins at `first`.
    pub(crate) fn succeed(&mut self, former: &[SourceTable], records: RecordSpec, first: &Progress) {
        let recorded = self.encoding.replace(records.clone()).unwrap_or(records);
        self.make_dormant(&recorded, former);
        let removed = self.removed.drain(..);
        self.dormant.extend(removed.map(|rows| DormantTable { source: None, rows }));
        // After a failover, the new source has the transactions of the old one.
        let is_same_source = |uuid: String| {
            let mut origins = first.executed.gtids().sources();
            uuid == first.source_uuid || origins.any(|(origin, _)| origin.server_uuid().as_ref() == Some(&uuid))
        };
        let has_same_source = self.source.replace(first.source_uuid.clone()).is_none_or(is_same_source);
        let archives = self.dormant.iter().filter(|table| table.rows.rule.skips_deletes);
        let archives: BTreeSet<&String> = archives.map(|table| &table.rows.owner.topic).collect();
        for (name, topic) in &mut self.topics {
            topic.has_foreign_records |= !has_same_source || archives.contains(name);
            // The new job reconciles the rows of its predecessor.
            topic.is_unchecked = false;
        }
    }

    /// Remembers tables that were published with the options `records`, and no longer are.
    pub(crate) fn make_dormant<'a>(&mut self, records: &RecordSpec, tables: impl IntoIterator<Item = &'a SourceTable>) {
        self.dormant.extend(tables.into_iter().map(|table| DormantTable {
            source: Some(table.name.clone()),
            rows: RemovedTable::new(records, table),
        }));
    }

    /// Forgets the dormant tables whose rows are those of one of `tables`. Takes out and returns those that the job would publish in
    /// the same topic if they still existed. They are stale, because the job has not seen why they are gone.
    pub(crate) fn wake_dormant(
        &mut self,
        records: &RecordSpec,
        tables: &[SourceTable],
        is_selected: impl Fn(&TableName) -> bool,
    ) -> Vec<RemovedTable> {
        let owners: Vec<RowOwner> = tables.iter().map(|table| RowOwner::new(records, table)).collect();
        self.dormant
            .retain(|table| !owners.iter().any(|owner| owner.has_same_rows(&table.rows.owner)));
        let is_missing = |table: &mut DormantTable| {
            let owner = &table.rows.owner;
            table.source.as_ref().is_none_or(&is_selected)
                && owner.topic == records.topic.render(&records.topic_prefix, &owner.table)
        };
        let stale = |table: DormantTable| RemovedTable {
            is_requested: false,
            is_stale: true,
            ..table.rows
        };
        self.dormant.extract_if(.., is_missing).map(stale).collect()
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::stream::TransactionSet;
    use peer_schema::fixtures::table_with_key;

    use super::*;
    use crate::state::ledger::TopicState;

    #[test]
    fn successor_owns_the_keys_of_the_same_source_unless_they_were_an_archive() {
        const OLD: &str = "00000000-0000-0000-0000-000000000001";
        const NEW: &str = "00000000-0000-0000-0000-000000000002";
        let is_foreign = |source: &str, origin: &str, skips_deletes| {
            let mut rows = RemovedTable::new(&RecordSpec::new("p"), &table_with_key().into());
            rows.rule.skips_deletes = skips_deletes;
            let mut ledger = Ledger {
                topics: [("p.s.t".to_owned(), TopicState::default())].into(),
                dormant: vec![DormantTable { source: None, rows }],
                source: Some(OLD.into()),
                ..Ledger::default()
            };
            let mut first = Progress {
                source_uuid: source.into(),
                ..Progress::default()
            };
            first
                .executed
                .union(&TransactionSet::parse(&format!("{origin}:1-5")).unwrap());
            ledger.succeed(&[], RecordSpec::new("p"), &first);
            ledger.topic("p.s.t").has_foreign_records
        };
        assert!(!is_foreign(OLD, OLD, false));
        assert!(!is_foreign(NEW, OLD, false));
        assert!(is_foreign(NEW, NEW, false));
        assert!(is_foreign(OLD, OLD, true));
    }
}
