//! Which change wins when both sites of a two-way pair change the same row concurrently
//! (docs/algorithms/two-way.md#concurrent-changes).
//!
//! `peer_mysql::sink::conflicts::local_writes` detects such changes. Each site decides independently, with the roles reversed, so
//! every rule here must give the opposite answer when its two arguments are swapped.

use std::cmp::Ordering;

use peer_schema::row::key::{compare_values, is_locally_ordered, key_of};
use peer_schema::row::{Change, Key, Row, RowError};
use peer_schema::table::{Column, SchemaId};

use crate::apply::conflict::OnConflict;
use crate::apply::group_tables::GroupTable;
use crate::stream::transaction_set::TransactionId;

/// The effect of a change on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    pub key: Key,
    /// The row before the change; `None` if the row did not exist.
    pub before: Option<Row>,
    /// The row after the change; `None` if the row no longer exists.
    pub after: Option<Row>,
    /// Whether the row images contain all columns and the change did not cascade. Only then can a conflict with this change be
    /// resolved automatically, by letting one version of the row overwrite the other.
    pub is_whole: bool,
}

impl KeyChange {
    /// Returns one entry per key that the change affects: two if it changes the row's key, and none if the table has no key.
    ///
    /// # Errors
    /// A row does not match the table's layout.
    pub fn all_of(table: &GroupTable, change: &Change) -> Result<Vec<Self>, RowError> {
        let is_whole = !matches!(change, Change::Partial { .. } | Change::Cascade(_));
        let (before, after) = change.images();
        let key = |row: Option<&Row>| row.map_or(Ok(None), |row| key_of(&table.schema, &table.layout, row));
        let old = key(before)?;
        let new = match key(after) {
            // A minimal image omits an unchanged key.
            Err(_) if !is_whole => old.clone(),
            new => new?,
        };
        let parts = if old == new {
            vec![(old, before, after)]
        } else {
            vec![(old, before, None), (new, None, after)]
        };
        let parts = parts.into_iter();
        Ok(parts
            .filter_map(|(key, before, after)| {
                Some(Self {
                    key: key?,
                    before: before.cloned(),
                    after: after.cloned(),
                    is_whole,
                })
            })
            .collect())
    }

    pub fn to_change(&self, table: SchemaId) -> Change {
        let row = self.row().clone();
        match (self.before.clone(), &self.after) {
            (None, _) => Change::Insert { table, after: row },
            (Some(before), None) => Change::Delete { table, before },
            (Some(before), Some(_)) => Change::Update {
                table,
                before,
                after: row,
            },
        }
    }

    pub fn row(&self) -> &Row {
        self.after
            .as_ref()
            .or(self.before.as_ref())
            .expect("the key was read from one of them")
    }
}

/// A row as one transaction left it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowVersion {
    pub gtid: TransactionId,
    /// The commit time on the server that made the change, in microseconds since 1970.
    pub commit_us: u64,
    /// The row; `None` if the transaction deleted it.
    pub row: Option<Row>,
    /// See [`KeyChange::is_whole`].
    pub is_whole: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolution {
    /// `SourceWins`, `TargetWins` or `Pause`.
    pub outcome: OnConflict,
    /// The reason, for the conflict record.
    pub reason: String,
}

/// Decides between the source's and the target's version of a row. `newest_column` is the job's setting.
pub fn resolve(
    policy: OnConflict,
    newest_column: Option<&str>,
    table: &GroupTable,
    source: &RowVersion,
    target: &RowVersion,
) -> Resolution {
    let decided = |outcome, how: &str| Resolution {
        outcome,
        reason: format!(
            "the row was also changed on the target, by transaction {}; {how}",
            target.gtid
        ),
    };
    if !source.is_whole || !target.is_whole {
        return decided(
            OnConflict::Pause,
            "one of the changes cascades or has an incomplete row image",
        );
    }
    if policy != OnConflict::Newest {
        return decided(policy, "resolved by `on_conflict`");
    }
    let by_column = newest_column.and_then(|name| compare_column(table, name, source.row.as_ref()?, target.row.as_ref()?));
    let (order, how) = match (by_column, source.commit_us.cmp(&target.commit_us)) {
        (Some(order @ (Ordering::Less | Ordering::Greater)), _) => (order, "the greater value in `newest_column` wins"),
        (_, Ordering::Equal) => (
            source.gtid.source.cmp(&target.gtid.source),
            "the commit times are equal, so the greater server_uuid wins",
        ),
        (_, order) => (order, "the later commit wins"),
    };
    decided(
        if order.is_gt() {
            OnConflict::SourceWins
        } else {
            OnConflict::TargetWins
        },
        how,
    )
}

/// Whether `column` is the column named by the `newest_column` setting and has a type that can be ordered without a
/// collation.
pub fn is_newest_column(column: &Column, name: &str) -> bool {
    column.name.eq_ignore_ascii_case(name) && is_locally_ordered(&column.kind)
}

/// Compares the two rows by the named column. Returns `None` if the table has no such column or either value is NULL.
fn compare_column(table: &GroupTable, name: &str, left: &Row, right: &Row) -> Option<Ordering> {
    let at = table
        .schema
        .columns
        .iter()
        .position(|column| is_newest_column(column, name))?;
    let lefts = table.layout.values(left).ok()?;
    let rights = table.layout.values(right).ok()?;
    Some(compare_values(&table.schema.columns[at].kind, lefts[at]?, rights[at]?))
}

#[cfg(test)]
mod tests {
    use peer_schema::sql::name::TableName;
    use peer_schema::table::{ColumnKind, TableSchema};
    use proptest::prelude::*;

    use super::*;

    fn winner(source: &RowVersion, target: &RowVersion) -> OnConflict {
        let column = Column::new("stamp", ColumnKind::TINYINT_UNSIGNED);
        let table = GroupTable::new(TableSchema::new(TableName::new("s", "t"), vec![column], 0).into());
        resolve(OnConflict::Newest, Some("Stamp"), &table, source, target).outcome
    }

    fn version(site: u8, commit_us: u64, stamp: Option<u8>) -> RowVersion {
        let gtid = TransactionId::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa942956{site}:1")).expect("a GTID");
        RowVersion {
            gtid,
            commit_us,
            row: stamp.map(|stamp| Row(vec![0, stamp].into())),
            is_whole: true,
        }
    }

    #[test]
    fn newest_column_beats_commit_time_except_for_deletes() {
        assert_eq!(
            winner(&version(1, 5, Some(9)), &version(2, 6, Some(8))),
            OnConflict::SourceWins
        );
        assert_eq!(winner(&version(2, 5, Some(9)), &version(1, 6, None)), OnConflict::TargetWins);
    }

    proptest! {
        #[test]
        fn both_sites_keep_the_same_version(times in [0..2u64, 0..2u64], stamps in [prop::option::of(0..2u8), prop::option::of(0..2u8)]) {
            let (one, other) = (version(1, times[0], stamps[0]), version(2, times[1], stamps[1]));
            prop_assert_ne!(winner(&one, &other), winner(&other, &one));
        }
    }
}
