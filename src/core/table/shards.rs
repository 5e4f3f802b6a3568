//! Applies a rolling schema change across the shards that are merged into one target table (docs/algorithms/ddl.md#shards).
//!
//! The shards change one at a time and in any order, so the target's table must accept the rows of all of them. Only the
//! parts that the statement changed are examined, so the computation is idempotent.

use crate::core::schema::TableDefinition;
use crate::core::schema::change::{ChangeIntent, TableChange};
use crate::core::schema::column::ColumnDefinition;
use crate::core::schema::compare::{Likeness, column_likeness, index_likeness, matching_check};
use crate::core::schema::index::{Index, IndexKind};
use crate::core::sql::name::{has_name, is_same_name, quoted};
use crate::core::table::compatibility::can_store;
use crate::core::table::schema::Column;

/// Describes the entry of `ShardChange::others` that stands for the rows of former shards. It has every column of the target.
pub(crate) const FORMER_SHARD: &str = "a shard that has left its job";

/// A schema change on one shard. All definitions are translated for the target, and use its names.
pub(crate) struct ShardChange<'a> {
    /// The merged table as it is now.
    pub target: &'a TableDefinition,
    pub change: TableChange<'a>,
    /// The other shards, each with its description for messages.
    pub others: &'a [(String, TableDefinition)],
    /// This shard's `TableState::retired_columns`.
    pub retired_columns: &'a [String],
    /// Whether an operator has accepted contradictions between the shards. If so, the target keeps its current definition of each
    /// column on which the shards disagree.
    pub is_accepted: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MergedTable {
    pub definition: TableDefinition,
    /// How `definition` comes from the current target table.
    pub intent: ChangeIntent,
    /// The new value of `TableState::retired_columns` for the shard.
    pub retired_columns: Vec<String>,
    /// A column in which the shard's existing rows may have other values on the target than on the source.
    pub stale_column: Option<String>,
}

/// A conflict between two shards: no definition of the target table suits both.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ShardConflict {
    /// Describes this shard's change and the other shard's conflicting definition.
    pub reason: String,
}

/// Returns the definition that the target's table needs after the change.
///
/// # Errors
/// The change contradicts the definition of another shard.
pub(crate) fn merge(shard: &ShardChange<'_>) -> Result<MergedTable, ShardConflict> {
    let mut merger = ShardMerger {
        shard,
        merged: MergedTable {
            definition: shard.target.clone(),
            intent: ChangeIntent {
                repartitions: shard.change.intent.repartitions,
                ..ChangeIntent::default()
            },
            retired_columns: shard.retired_columns.to_vec(),
            stale_column: None,
        },
    };
    merger.drop_columns();
    for column in &shard.change.after.columns {
        match merger.merge_column(column) {
            Err(_) if shard.is_accepted => merger.merged.stale_column = Some(column.name.clone()),
            merged => merged?,
        }
    }
    merger.merge_keys();
    Ok(merger.finish())
}

struct ShardMerger<'a> {
    shard: &'a ShardChange<'a>,
    merged: MergedTable,
}

impl<'a> ShardMerger<'a> {
    /// Returns the other shards that have a column with this name, each with its definition of the column.
    fn holders(&self, name: &str) -> Vec<(&'a str, &'a ColumnDefinition)> {
        let others = self.shard.others.iter();
        others
            .filter_map(|(who, other)| Some((who.as_str(), other.column(name)?)))
            .collect()
    }

    /// Whether a shard that is still replicated has a column with this name.
    fn is_replicated(&self, name: &str) -> bool {
        self.holders(name).iter().any(|(who, _)| *who != FORMER_SHARD)
    }

    /// Whether another shard has a column that the target has already renamed. Any column that the shard lacks may hold its values.
    fn has_pending_rename(&self) -> bool {
        let mut columns = self.shard.others.iter().flat_map(|(_, other)| &other.columns);
        columns.any(|column| self.shard.target.column(&column.name).is_none() && self.is_replicated(&column.name))
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.merged
            .definition
            .columns
            .iter()
            .position(|column| is_same_name(&column.name, name))
    }

    fn drop_columns(&mut self) {
        let change = self.shard.change;
        for old in change
            .before
            .columns
            .iter()
            .filter(|old| has_name(&change.intent.dropped_columns, &old.name))
        {
            let Some(at) = self.position(&old.name) else { continue };
            if self.holders(&old.name).is_empty() && !self.has_pending_rename() {
                let dropped = self.merged.definition.columns.remove(at);
                self.merged.intent.dropped_columns.push(dropped.name);
            } else {
                self.retire(at);
            }
        }
    }

    /// Keeps a column of the target that this shard no longer writes.
    fn retire(&mut self, at: usize) {
        let table = &mut self.merged.definition;
        table.columns[at] = table.columns[at].omissible(table.server.family);
        self.merged.retired_columns.push(table.columns[at].name.clone());
    }

    fn merge_column(&mut self, column: &ColumnDefinition) -> Result<(), ShardConflict> {
        let name = &column.name;
        let old = self.shard.change.origin(name);
        let was_retired = has_name(&self.merged.retired_columns, name);
        self.merged.retired_columns.retain(|retired| !is_same_name(retired, name));
        if let Some(old) = old.filter(|old| old.name != *name)
            && let Some(at) = self.position(&old.name)
        {
            if self.position(name).is_none_or(|other| other == at) {
                self.merged.intent.rename_column(&old.name, name);
                self.merged
                    .definition
                    .rename_columns(&|own| is_same_name(own, &old.name).then(|| name.clone()), true);
            } else if !self.is_replicated(name) || self.shard.change.after.column(&old.name).is_some() {
                return Err(self.contradiction(name, &format!("renames {} to", quoted(&old.name))));
            } else {
                // Another shard has renamed the column, and a resynchronization has since restored the old name for this one.
                self.retire(at);
                self.merged.stale_column = Some(name.clone());
            }
        }
        let holders = self.holders(name);
        let is_everywhere = holders.len() == self.shard.others.len();
        let own = if is_everywhere {
            column.clone()
        } else {
            column.omissible(self.shard.target.server.family)
        };
        let Some(at) = self.position(name) else {
            // Another shard has renamed the column.
            if old == Some(column) {
                return Ok(());
            }
            if self.is_replicated(name) {
                return Err(self.contradiction(name, "defines the renamed"));
            }
            self.merged.definition.columns.push(own);
            return Ok(());
        };
        let current = &self.merged.definition.columns[at];
        // The target filled this column for all existing rows when the first shard added it.
        let is_filled_otherwise = holders.iter().any(|(_, other)| !fills_alike(column, other));
        let declared = self.describe(column);
        match old {
            Some(old)
                if ColumnDefinition {
                    name: name.clone(),
                    ..old.clone()
                } == *column =>
            {
                return Ok(());
            }
            // In both cases, this shard's existing rows would have different values on the target than on the source.
            None if was_retired && !holders.is_empty() => return Err(self.contradiction(name, "drops and re-adds")),
            None if is_filled_otherwise => return Err(self.contradiction(name, &format!("adds as `{declared}`"))),
            // Reject a new default while some shards lack the column, because their rows would get that default on the target.
            // Also reject a new expression for a generated column, because it would apply to the rows of all shards.
            Some(old)
                if (!is_everywhere || column.generated.is_some())
                    && !fills_alike(column, old)
                    && !fills_alike(column, current) =>
            {
                return Err(self.contradiction(name, &format!("defines as `{declared}`")));
            }
            None if was_retired => self.merged.stale_column = Some(name.clone()),
            _ => {}
        }
        if holders.iter().all(|(_, other)| accepts(column, other)) {
            self.merged.definition.columns[at] = own;
        } else if !accepts(current, column) {
            return Err(self.contradiction(name, &format!("defines as `{declared}`")));
        }
        Ok(())
    }

    fn describe(&self, column: &ColumnDefinition) -> String {
        column.attributes_sql(&self.shard.target.collation, self.shard.target.server.family)
    }

    fn contradiction(&self, name: &str, action: &str) -> ShardConflict {
        let other = self
            .holders(name)
            .first()
            .map(|(who, column)| format!("{who} defines it as `{}`", self.describe(column)));
        let lacking = self.shard.others.first().map(|(who, _)| format!("{who} does not have it"));
        ShardConflict {
            reason: format!(
                "{action} column {}, while {}",
                quoted(name),
                other.or(lacking).unwrap_or_default()
            ),
        }
    }

    /// An index is added when the first shard adds it, and dropped when the last shard drops it. A constraint is enforced only while
    /// every shard has it.
    fn merge_keys(&mut self) {
        let TableChange { before, after, intent } = self.shard.change;
        let mut before = before.clone();
        before.rename_columns(&|name| Some(intent.new_column_name(name).to_owned()), true);
        let others = || self.shard.others.iter().map(|(_, other)| other);
        let table = &mut self.merged.definition;
        let has_index = |table: &TableDefinition, index: &Index| {
            table
                .index(&index.name)
                .is_some_and(|own| index_likeness(own, index) != Likeness::Different)
        };
        for old in before.indexes.iter().filter(|old| !has_index(after, old)) {
            if has_index(table, old) && (old.is_unique() || !others().any(|other| has_index(other, old))) {
                table.indexes.retain(|own| !is_same_name(&own.name, &old.name));
            }
        }
        for new in after.indexes.iter().filter(|new| !has_index(&before, new)) {
            if table.index(&new.name).is_none() && (new.kind != IndexKind::Unique || others().all(|other| has_index(other, new)))
            {
                table.indexes.push(new.clone());
            }
        }
        let has_key = |table: &TableDefinition, key: &_| table.foreign_keys.iter().any(|own| own.is_equivalent(key));
        table.foreign_keys.retain(|own| has_key(after, own) || !has_key(&before, own));
        for new in after
            .foreign_keys
            .iter()
            .filter(|new| !has_key(&before, new) && others().all(|other| has_key(other, new)))
        {
            table.foreign_keys.extend((!has_key(table, new)).then(|| new.clone()));
        }
        let has_check = |table: &TableDefinition, check: &_| {
            matching_check(check, &table.checks).is_some_and(|found| found.1 != Likeness::Different)
        };
        table.checks.retain(|own| has_check(after, own) || !has_check(&before, own));
        for new in after
            .checks
            .iter()
            .filter(|new| !has_check(&before, new) && others().all(|other| has_check(other, new)))
        {
            table.checks.extend((!has_check(table, new)).then(|| new.clone()));
        }
    }

    fn finish(mut self) -> MergedTable {
        let TableChange { before, after, .. } = self.shard.change;
        let table = &mut self.merged.definition;
        // Reorder the columns only when all shards have the same order, because another job may be writing row events, which
        // address columns by position.
        let names = |table: &TableDefinition| table.columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>();
        let order = names(after);
        if self.shard.others.iter().all(|(_, other)| names(other) == order) {
            table
                .columns
                .sort_by_key(|column| order.iter().position(|name| *name == column.name).unwrap_or(usize::MAX));
        }
        if (&before.collation, &before.options) != (&after.collation, &after.options) {
            table.collation.clone_from(&after.collation);
            table.options.clone_from(&after.options);
        }
        if before.partitioning != after.partitioning && !table.has_partitions_of(after) {
            table.partitioning.clone_from(&after.partitioning);
        }
        self.merged
    }
}

/// Whether `wide` can store every value of `narrow`.
fn accepts(wide: &ColumnDefinition, narrow: &ColumnDefinition) -> bool {
    let [wide, narrow] = [wide, narrow].map(Column::from);
    can_store(&wide.kind, &narrow.kind)
        && (wide.is_nullable || !narrow.is_nullable)
        && (wide.charset == narrow.charset || wide.charset.as_deref() == Some("utf8mb4"))
}

/// Whether both columns have the same default, or the same expression if they are generated.
fn fills_alike(column: &ColumnDefinition, other: &ColumnDefinition) -> bool {
    let filled_as_other = ColumnDefinition {
        default: other.default.clone(),
        has_on_update: other.has_on_update,
        generated: other.generated.clone(),
        ..column.clone()
    };
    column_likeness(column, &filled_as_other) == Likeness::Same
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::schema::StatementContext;
    use crate::core::table::schema::TableName;

    fn table(columns: &str) -> TableDefinition {
        let context = StatementContext {
            text: &format!("CREATE TABLE t (id INT PRIMARY KEY{columns})").into_bytes(),
            session: &Default::default(),
            table: &TableName::new("shop", "t"),
            schema_collation: &Default::default(),
            current_indexes: &[],
        };
        TableDefinition::create(context).unwrap()
    }

    /// Changes the shards one after the other, and returns the target's table after each change.
    fn roll(first: &str, changes: &[(usize, &str)]) -> Result<Vec<TableDefinition>, ShardConflict> {
        let mut shards = [table(first), table(first)];
        let mut retired = [Vec::new(), Vec::new()];
        let mut targets = vec![table(first)];
        for &(shard, columns) in changes {
            let before = &shards[shard];
            let after = table(columns);
            let names = before.columns.iter().map(|column| column.name.clone());
            let intent = ChangeIntent {
                dropped_columns: names.filter(|name| after.column(name).is_none()).collect(),
                ..ChangeIntent::default()
            };
            let merged = merge(&ShardChange {
                target: &targets[targets.len() - 1],
                change: TableChange {
                    before,
                    after: &after,
                    intent: &intent,
                },
                others: &[("the other shard".into(), shards[1 - shard].clone())],
                retired_columns: &retired[shard],
                is_accepted: false,
            })?;
            targets.push(merged.definition);
            retired[shard] = merged.retired_columns;
            shards[shard] = after;
        }
        Ok(targets.split_off(1))
    }

    #[track_caller]
    fn assert_rolls(from: &str, to: &str, between: &str) {
        for order in [[0, 1], [1, 0]] {
            assert_eq!(
                roll(from, &order.map(|shard| (shard, to))).unwrap(),
                [table(between), table(to)]
            );
        }
    }

    #[test]
    fn target_accepts_both_definitions_during_rollout() {
        assert_rolls("", ", a INT NOT NULL", ", a INT NOT NULL DEFAULT 0");
        assert_rolls(", a INT NOT NULL", "", ", a INT NOT NULL DEFAULT 0");
        assert_rolls(", a INT", ", a BIGINT", ", a BIGINT");
        assert_rolls(", a BIGINT", ", a INT", ", a BIGINT");
        assert_rolls(", a INT", ", a INT, KEY (a)", ", a INT, KEY (a)");
        assert_rolls(", a INT", ", a INT, UNIQUE KEY (a)", ", a INT");
        assert_rolls(", a INT, UNIQUE KEY (a)", ", a INT", ", a INT");
    }

    #[test]
    fn contradictory_changes_name_the_other_shard() {
        for (first, changes) in [
            ("", [(0, ", a INT"), (1, ", a DATE")]),
            ("", [(0, ", a INT DEFAULT 1"), (1, ", a INT DEFAULT 2")]),
            ("", [(0, ", a INT AS (id + 1)"), (1, ", a INT AS (id + 2)")]),
            (", a INT", [(0, ""), (0, ", a INT")]),
        ] {
            let reason = roll(first, &changes).unwrap_err().reason;
            assert!(
                reason.contains("column `a`, while the other shard defines it as `int"),
                "{reason}"
            );
        }
    }
}
