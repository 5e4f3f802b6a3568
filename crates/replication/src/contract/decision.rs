//! The decision table. `docs/reference/table-kinds.md` and the tests in `tests/contracts/` are generated from it.

use peer_schema::table::{TableKind, TableSchema};

/// Who else has rows in a target table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum Occupancy {
    Exclusive,
    /// Other source tables, of this job or another, account for all other rows.
    Shards,
    /// Some rows come from no current source table. There may be other shards too.
    ForeignRows,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum TableEvent {
    /// An `ALTER TABLE` that is known to give the same rows on both servers. The events for its parts apply too.
    SafeChange,
    /// Any other `ALTER TABLE`, including many changes by gh-ost and pt-online-schema-change.
    UnsafeChange,
    /// gh-ost or pt-online-schema-change fills its ghost table. The events for the change itself apply at the swap.
    OnlineChange,
    /// A column gets a smaller type, or becomes `NOT NULL`.
    NarrowColumn,
    /// A column gets a type that is neither wider nor narrower.
    ConvertColumn,
    RenameColumn,
    DropColumn,
    /// A column is gone, and the job has not seen a statement that discards its values.
    LoseColumn,
    /// A safe change gives the key other columns.
    RedefineKey,
    /// An unsafe change affects the columns that identify the job's rows: those of the key, or of the boundary.
    RewriteKey,
    /// `DROP PARTITION` or `TRUNCATE PARTITION`.
    DropPartition,
    ExchangePartition,
    Truncate,
    DropTable,
    RenameTable,
    /// A foreign key cascades, and the source does not log the rows.
    Cascade,
    /// An `UPDATE` or `REPLACE` removes the row with one key, and writes a row with another.
    UpdateKey,
    /// A resynchronization finds a row within the boundary that the source lacks.
    SurplusRow,
    /// An update of the job excludes rows that the job has written.
    NarrowRule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// The target does what the source did.
    Apply,
    /// Only the rows within the boundary are deleted.
    Confine,
    /// The rows are marked as deleted.
    Mark,
    /// The target keeps what it has.
    Skip,
    Resync,
    /// A staging table replaces the table.
    Stage,
    /// The target fills a table with the new definition from its own rows, while it continues to apply changes.
    Rebuild,
    Stop,
}

/// A row of the decision table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenancy {
    pub kind: TableKind,
    pub occupancy: Occupancy,
}

impl Tenancy {
    /// Returns the row for a table without other writers. It serves for any table if the event does not depend on them.
    pub fn exclusive(kind: TableKind) -> Self {
        Self {
            kind,
            occupancy: Occupancy::Exclusive,
        }
    }

    pub fn new(table: &TableSchema, occupancy: Occupancy) -> Self {
        Self {
            kind: table.contract().kind(),
            occupancy,
        }
    }

    #[rustfmt::skip]
    #[expect(clippy::match_same_arms, reason = "the arms are grouped by event")]
    pub fn decide(self, event: TableEvent) -> Reaction {
        use Occupancy::{Exclusive, ForeignRows, Shards};
        use Reaction::{Apply, Confine, Mark, Rebuild, Resync, Skip, Stage, Stop};
        use TableEvent as E;
        use TableKind::{
            Archive, ConditionSlice, Mirror, OriginSlice, PartialMirror, Shared, SharedArchive, SoftDeleteArchive, Topic, TwoWay,
            TwoWaySlice,
        };
        match (event, self.kind, self.occupancy) {
            // The records of old rows lack the default of a new column.
            (E::SafeChange, Topic, _) => Resync,
            (E::SafeChange, _, _) => Apply,
            (E::UnsafeChange | E::OnlineChange, Topic, Shards | ForeignRows) => Stop,
            (E::UnsafeChange, _, _) => Resync,
            // The new table receives only the job's own writes.
            (E::OnlineChange, Mirror, Exclusive) => Rebuild,
            // Without a `reverse_job`, a resynchronization could overwrite the other site's changes.
            (E::OnlineChange, TwoWay | TwoWaySlice, Exclusive | Shards) | (E::OnlineChange, Shared | SharedArchive, Exclusive) => Apply,
            // No row count can show that the tool has omitted no row.
            (E::OnlineChange, _, _) => Resync,

            // A topic has no definition to protect, and every statement that may change its rows is followed by a reconciliation.
            (E::UpdateKey | E::RenameTable, Topic, _) | (E::SurplusRow | E::NarrowRule, Topic, Exclusive) => Apply,
            (E::NarrowColumn | E::ConvertColumn | E::RenameColumn | E::DropColumn, Topic, _) => Resync,
            // The job cannot tell its keys from those of the other writers.
            (E::Cascade, Topic, _) | (_, Topic, Shards | ForeignRows) => Stop,
            (_, Topic, Exclusive) => Resync,

            (E::NarrowColumn | E::DropColumn | E::LoseColumn, _, ForeignRows) => Skip,
            (E::DropColumn, _, Exclusive) => Apply,
            (E::NarrowColumn | E::DropColumn | E::LoseColumn, Archive | SoftDeleteArchive | SharedArchive, _) => Skip,
            (E::NarrowColumn | E::DropColumn, Shared, _) => Apply,
            (E::LoseColumn, Shared | TwoWaySlice, _) => Skip,
            (
                E::NarrowColumn | E::DropColumn | E::LoseColumn,
                Mirror | PartialMirror | ConditionSlice | OriginSlice | TwoWay | TwoWaySlice,
                Exclusive | Shards,
            ) => Apply,

            (E::ConvertColumn | E::RenameColumn, _, Exclusive) => Apply,
            (E::RenameColumn, _, Shards | ForeignRows) => Resync,
            (E::ConvertColumn | E::RedefineKey | E::RewriteKey | E::RenameTable, _, Shards | ForeignRows) => Stop,

            (E::RedefineKey, Mirror | PartialMirror | ConditionSlice | OriginSlice | Archive, Exclusive) => Apply,
            (E::RedefineKey, TwoWay | TwoWaySlice | Shared, Exclusive) => Apply,
            (E::RedefineKey, SoftDeleteArchive | SharedArchive, Exclusive) => Stop,
            (E::RewriteKey, Mirror | PartialMirror | ConditionSlice, Exclusive) => Stage,
            (E::RewriteKey, OriginSlice | TwoWay, Exclusive) => Resync,
            (E::RewriteKey, Archive | SoftDeleteArchive | Shared | SharedArchive | TwoWaySlice, Exclusive) => Stop,

            (E::DropPartition, Archive | SharedArchive, _) => Skip,
            (E::DropPartition | E::Truncate | E::DropTable | E::RenameTable, Shared | SharedArchive | TwoWaySlice, _) => Stop,
            (
                E::DropPartition | E::Truncate | E::DropTable | E::RenameTable,
                Mirror | PartialMirror | ConditionSlice | Archive | TwoWay,
                Exclusive,
            ) => Apply,
            (E::DropPartition | E::Truncate | E::DropTable, Mirror | PartialMirror | TwoWay, Shards | ForeignRows) => Stop,
            (E::DropPartition, ConditionSlice | OriginSlice | SoftDeleteArchive, _) => Resync,
            (E::Truncate | E::DropTable, ConditionSlice | OriginSlice | Archive, _) => Confine,
            (E::RenameTable, OriginSlice | SoftDeleteArchive, Exclusive) => Apply,

            (E::ExchangePartition | E::Cascade, Mirror | TwoWay, Exclusive) => Apply,
            (E::ExchangePartition, _, _) => Resync,
            (E::Cascade, _, _) => Stop,

            (E::Truncate | E::DropTable | E::UpdateKey | E::SurplusRow | E::NarrowRule, SoftDeleteArchive, _) => Mark,
            (E::UpdateKey, _, _) => Apply,
            // A shared table is without other rows only in two-way replication.
            (E::NarrowRule, TwoWay | TwoWaySlice, _) | (E::NarrowRule, Shared | SharedArchive, Exclusive) => Stop,
            (E::SurplusRow | E::NarrowRule, Archive | Shared | SharedArchive, _) => Skip,
            (E::SurplusRow | E::NarrowRule, Mirror | PartialMirror | ConditionSlice | OriginSlice | TwoWay | TwoWaySlice, _) => Apply,
        }
    }

    /// Whether the table holds nothing but the current rows of its source table. Only then does it get the source's statements
    /// unchanged.
    pub fn is_replica(self) -> bool {
        self.decide(TableEvent::DropPartition) == Reaction::Apply
    }
}

#[cfg(test)]
mod tests {
    use itertools::iproduct;
    use strum::VariantArray;

    use super::*;

    #[test]
    fn nothing_that_discards_data_is_applied_over_foreign_rows() {
        use TableEvent as E;
        let harmless = [E::SafeChange, E::UpdateKey, E::SurplusRow, E::NarrowRule];
        for (&kind, &event) in iproduct!(TableKind::VARIANTS, TableEvent::VARIANTS) {
            let reaction = Tenancy {
                kind,
                occupancy: Occupancy::ForeignRows,
            }
            .decide(event);
            let is_exempt = kind == TableKind::Topic || harmless.contains(&event);
            assert!(
                is_exempt || !matches!(reaction, Reaction::Apply | Reaction::Stage),
                "{kind}, {event:?}"
            );
        }
    }

    #[test]
    fn reaction_to_a_row_does_not_depend_on_other_writers() {
        let events = [TableEvent::UpdateKey, TableEvent::SurplusRow];
        // A Kafka sink does not ask this table. It pauses if a surplus key may be another writer's.
        let kinds = TableKind::VARIANTS.iter().filter(|kind| **kind != TableKind::Topic);
        for (&kind, &occupancy, event) in iproduct!(kinds, Occupancy::VARIANTS, events) {
            assert_eq!(
                Tenancy { kind, occupancy }.decide(event),
                Tenancy::exclusive(kind).decide(event)
            );
        }
    }
}
