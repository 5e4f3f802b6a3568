//! Which tables have changes that are applied one by one instead of in multi-row statements, and why.
//!
//! Pure. `peer_flow::sink::meter` reports every applied group, and the result appears as `row_by_row` in a job's status. To add a
//! reason, add a variant of [`Reason`] with its text, and a line in `reason_of`.

use std::collections::BTreeMap;
use std::time::Duration;

use itertools::Itertools;
use peer_schema::row::Change;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

use crate::apply::group::Group;
use crate::apply::group_tables::{GroupTable, GroupTables};

/// Why a change was applied on its own. Existing variants must not be renamed or removed, because they appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The table has no key that tells its rows apart.
    NoKey,
    /// The source's row images lack columns, or contain a partial JSON update instead of the document.
    PartialImages,
    /// The change makes the target's engine change rows of other tables.
    Cascades,
    /// A reason that only a newer version knows.
    #[serde(other)]
    Unknown,
}

impl Reason {
    /// The reason and its remedy, for the status.
    pub const fn text(self) -> &'static str {
        match self {
            Self::NoKey => {
                "the table has no primary key and no unique key on NOT NULL columns; add a key on both source and target"
            }
            Self::PartialImages => {
                "row images are incomplete (binlog_row_image MINIMAL or NOBLOB, binlog_row_value_options PARTIAL_JSON) and \
                 cannot be applied as row events; row events require the REPLICATION_APPLIER privilege, identical columns on \
                 source and target, and a table with only one unique key"
            }
            Self::Cascades => {
                "a foreign key with CASCADE or SET NULL references the table, and the source does not log the changes to child \
                 rows"
            }
            Self::Unknown => "the reason is unknown to this version of peer",
        }
    }
}

/// Statistics for one table and one reason: the changes that were applied one by one since the sink task started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowByRow {
    /// Database on the target.
    pub schema: String,
    /// Table on the target.
    pub table: String,
    pub reason: Reason,
    /// A description of the reason, and how to remove it.
    pub why: String,
    pub rows: u64,
    /// Milliseconds since the most recent of these changes was committed.
    pub last_ago_ms: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    rows: u64,
    at: Duration,
}

/// Counts row-by-row changes, with at most one entry per table and reason.
#[derive(Debug, Default)]
pub struct RowByRowLog(BTreeMap<(TableName, Reason), Seen>);

impl RowByRowLog {
    /// Records an applied group, or a part of a large transaction. `tables` are the tables that its changes refer to.
    pub fn record(&mut self, group: &Group, tables: &GroupTables, now: Duration) {
        for effect in group.tables.iter().filter(|effect| !effect.in_order.is_empty()) {
            let Some(table) = tables.get(effect.table) else { continue };
            let reasons = effect
                .in_order
                .iter()
                .filter_map(|change| reason_of(change, &effect.in_order[0], table));
            for (rows, reason) in reasons.dedup_with_count() {
                let seen = self.0.entry((table.schema.name.clone(), reason)).or_default();
                seen.rows += rows as u64;
                seen.at = now;
            }
        }
    }

    /// Returns all entries, most rows first.
    pub fn report(&self, now: Duration) -> Vec<RowByRow> {
        let line = |((name, reason), seen): (&(TableName, Reason), &Seen)| RowByRow {
            schema: name.schema.clone(),
            table: name.table.clone(),
            reason: *reason,
            why: reason.text().to_owned(),
            rows: seen.rows,
            last_ago_ms: u64::try_from(now.saturating_sub(seen.at).as_millis()).unwrap_or(u64::MAX),
        };
        self.0
            .iter()
            .map(line)
            .sorted_by_key(|line| std::cmp::Reverse(line.rows))
            .collect()
    }
}

/// Returns why `change` is applied individually, if it is. `first` is the change that forced the table into source order. Returns
/// `None` if the only cause is an update of a key or unique value, because such changes keep their order but are still sent in
/// batches.
fn reason_of(change: &Change, first: &Change, table: &GroupTable) -> Option<Reason> {
    match (change, first) {
        (Change::Cascade(_), _) => Some(Reason::Cascades),
        _ if table.schema.key.is_none() => Some(Reason::NoKey),
        (Change::Partial { .. }, _) | (_, Change::Partial { .. }) => Some(Reason::PartialImages),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::row::image::PartialRow;
    use peer_schema::table::{SchemaId, TableSchema, TargetTable};

    use super::*;
    use crate::apply::group::{GroupLimits, Grouper};
    use crate::stream::item::TxnPart;
    use crate::stream::transaction_set::TransactionId;

    /// Returns a grouper with two tables: table 0 (`s.t`) has a key, and table 1 (`s.log`) is keyless.
    fn grouper() -> Grouper {
        let mut grouper = Grouper::new(GroupLimits {
            transactions: 9,
            bytes: 1 << 20,
        });
        grouper.set_table(SchemaId(0), table_with_key().into());
        let mut log = TargetTable::from(TableSchema {
            key: None,
            ..table_with_key()
        });
        log.name.table = "log".into();
        grouper.set_table(SchemaId(1), log);
        grouper
    }

    fn insert(table: u32, id: i32) -> Change {
        Change::Insert {
            table: SchemaId(table),
            after: row(id, 1),
        }
    }

    fn reported(changes: Vec<Change>) -> Vec<(String, Reason, u64)> {
        let mut grouper = grouper();
        let gtid = TransactionId::parse("00000000-0000-0000-0000-000000000001:1").unwrap();
        grouper.push(TxnPart::whole(gtid, changes)).unwrap();
        let group = grouper.take();
        let mut log = RowByRowLog::default();
        log.record(&group, grouper.tables(), Duration::from_secs(1));
        let report = log.report(Duration::from_secs(4));
        assert!(report.iter().all(|line| line.last_ago_ms == 3000), "{report:?}");
        report.into_iter().map(|line| (line.table, line.reason, line.rows)).collect()
    }

    #[test]
    fn folded_table_is_not_reported() {
        assert_eq!(reported(vec![insert(0, 1), insert(0, 2)]), []);
    }

    #[test]
    fn keyless_table_is_reported_with_row_count() {
        assert_eq!(reported(vec![insert(1, 1), insert(1, 1)]), [], "inserts are batched");
        let delete = Change::Delete {
            table: SchemaId(1),
            before: row(1, 1),
        };
        let found = reported(vec![delete, insert(0, 1), insert(1, 1)]);
        assert_eq!(found, [("log".into(), Reason::NoKey, 2)]);
    }

    #[test]
    fn reasons_are_separate_and_sorted_by_rows() {
        let partial = Change::Partial {
            table: SchemaId(0),
            before: PartialRow {
                row: row(1, 0),
                present: vec![1].into(),
            },
            after: None,
        };
        let cascade = Change::Cascade(Box::new(Change::Delete {
            table: SchemaId(0),
            before: row(9, 9),
        }));
        let found = reported(vec![partial, insert(0, 3), cascade]);
        assert_eq!(
            found,
            [("t".into(), Reason::PartialImages, 2), ("t".into(), Reason::Cascades, 1)]
        );
    }

    #[test]
    fn unknown_reason_deserializes() {
        let found: Reason = serde_json::from_str("\"differs\"").unwrap();
        assert_eq!(found, Reason::Unknown);
        assert_eq!(serde_json::to_string(&Reason::NoKey).unwrap(), "\"no_key\"");
    }
}
