//! The rules that give the reaction to each event (docs/algorithms/contracts.md#rules).
//!
//! `docs/reference/table-kinds.md` is generated from them, and `tests/contracts/` runs each cell of that page on real servers.

use peer_schema::table::{DeletedRows, OwnedRows, SourceTable, TableAttributes, TargetRole};

/// Who else has rows in a target table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum Occupancy {
    Exclusive,
    /// Other source tables, of this job or another, account for all other rows.
    Shards,
    /// Some rows come from no current source table. There may be other shards too.
    ForeignRows,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum TableEvent {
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
pub(super) enum Reaction {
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

/// A target table as far as the rules are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tenancy {
    pub attributes: TableAttributes,
    pub occupancy: Occupancy,
}

impl Tenancy {
    pub(super) fn new(table: &SourceTable, occupancy: Occupancy) -> Self {
        Self {
            attributes: TableAttributes::of(table),
            occupancy,
        }
    }

    pub(super) fn has_other_rows(self) -> bool {
        self.occupancy != Occupancy::Exclusive
    }

    fn is_two_way(self) -> bool {
        self.attributes.target == TargetRole::Active
    }

    /// Whether the table keeps rows that the source has deleted, and so cannot restore.
    pub(super) fn has_history(self) -> bool {
        self.attributes.deleted_rows != DeletedRows::Removed
    }

    /// Whether someone else may write rows that no condition tells from the job's. The other site of a two-way job writes any row, but
    /// only those that flow back are also the job's.
    fn has_indistinct_rows(self) -> bool {
        match self.attributes.owned_rows {
            OwnedRows::ByKey => true,
            OwnedRows::All => self.has_other_rows(),
            OwnedRows::Subset => self.has_other_rows() || self.is_two_way(),
            OwnedRows::ByCondition | OwnedRows::ByOrigin => self.is_two_way(),
        }
    }

    /// Whether the job may treat the table as a whole. An origin column reserves it for other shards, even if none has come yet.
    fn is_sole_writer(self) -> bool {
        !self.has_other_rows() && !self.has_indistinct_rows() && self.attributes.owned_rows != OwnedRows::ByOrigin
    }

    /// Whether the source could restore every row. Only such a table gets the source's statements unchanged.
    pub(super) fn is_restorable(self) -> bool {
        self.is_sole_writer() && !self.has_history()
    }

    /// Whether the table has exactly the source's rows, so that it can be counted or numbered like the source's.
    pub(super) fn has_source_rows(self) -> bool {
        self.attributes.mirrors_source() && !self.has_other_rows()
    }

    /// Whether a new copy may take the table's place. It would miss what another site writes in the meantime.
    pub(super) fn is_replaceable(self) -> bool {
        self.is_restorable() && !self.is_two_way()
    }

    pub(super) fn decide(self, event: TableEvent) -> Reaction {
        use Reaction::{Apply, Confine, Mark, Rebuild, Resync, Skip, Stage, Stop};
        use TableEvent as E;
        if self.attributes.target == TargetRole::Kafka {
            return self.decide_for_topic(event);
        }
        let has_foreign_rows = self.occupancy == Occupancy::ForeignRows;
        let on_surplus = match self.attributes.surplus_rows() {
            DeletedRows::Removed => Apply,
            DeletedRows::Marked => Mark,
            DeletedRows::Kept => Skip,
        };
        #[expect(clippy::match_same_arms, reason = "the arms are grouped by rule")]
        match event {
            // 1. What is not known to give the source's rows is compared with them.
            E::SafeChange => Apply,
            E::UnsafeChange => Resync,
            E::OnlineChange if self.has_source_rows() && self.is_replaceable() => Rebuild,
            E::OnlineChange if self.is_two_way() => Apply,
            E::ExchangePartition | E::Cascade if self.has_source_rows() => Apply,
            E::OnlineChange | E::ExchangePartition => Resync,
            E::Cascade => Stop,

            // 2. Values that the source cannot restore are discarded only by an explicit DROP COLUMN in a table without other rows.
            E::DropColumn if !self.has_other_rows() => Apply,
            E::NarrowColumn | E::DropColumn | E::LoseColumn if has_foreign_rows || self.has_history() => Skip,
            E::DropColumn if self.attributes.owned_rows == OwnedRows::ByKey => Skip,
            E::LoseColumn if self.has_indistinct_rows() => Skip,
            E::NarrowColumn | E::DropColumn | E::LoseColumn => Apply,

            // 3. The rows of others keep their values, their column names, their keys and their table.
            E::RenameColumn if self.has_other_rows() => Resync,
            E::ConvertColumn | E::RedefineKey | E::RewriteKey | E::RenameTable if self.has_other_rows() => Stop,
            E::ConvertColumn | E::RenameColumn => Apply,

            // 4. A deleted row cannot get a new key, and a new key of the source's rows may collide with it.
            E::RedefineKey if self.attributes.deleted_rows == DeletedRows::Marked => Stop,
            E::RedefineKey if self.has_history() && self.attributes.owned_rows == OwnedRows::ByKey => Stop,
            E::RedefineKey => Apply,
            E::RewriteKey if self.has_history() || self.has_indistinct_rows() => Stop,
            E::RewriteKey if self.is_replaceable() => Stage,
            E::RewriteKey => Resync,

            // 5. A statement removes only the job's rows, as a delete would. If they cannot be told from others, the job stops.
            E::DropPartition if self.has_history() && on_surplus == Skip => Skip,
            E::DropPartition | E::Truncate | E::DropTable | E::RenameTable if self.has_indistinct_rows() => Stop,
            E::DropPartition if self.is_restorable() => Apply,
            E::DropPartition => Resync,
            E::Truncate | E::DropTable | E::UpdateKey if on_surplus == Mark => Mark,
            E::Truncate | E::DropTable if !self.is_sole_writer() => Confine,
            E::Truncate | E::DropTable | E::RenameTable | E::UpdateKey => Apply,
            // The delete would flow back.
            E::NarrowRule if self.is_two_way() => Stop,
            E::SurplusRow | E::NarrowRule => on_surplus,
        }
    }

    /// A topic has no definition to protect, and whatever may change its rows is followed by a reconciliation. That cannot remove
    /// records if the topic has other writers, because the job cannot tell its keys from theirs.
    fn decide_for_topic(self, event: TableEvent) -> Reaction {
        use TableEvent as E;
        match event {
            E::UpdateKey | E::RenameTable => Reaction::Apply,
            E::SafeChange | E::NarrowColumn | E::ConvertColumn | E::RenameColumn | E::DropColumn => Reaction::Resync,
            _ if event == E::Cascade || self.has_other_rows() => Reaction::Stop,
            E::SurplusRow | E::NarrowRule => Reaction::Apply,
            _ => Reaction::Resync,
        }
    }
}
