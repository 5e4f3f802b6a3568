//! Applies a rolling schema change across the shards that are merged into one target table (docs/algorithms/ddl.md#shards).
//!
//! The shards change one at a time and in any order, so the target's table must accept the rows of all of them. Only the
//! parts that the statement changed are examined, so the computation is idempotent.

use crate::definition::TableDefinition;
use crate::definition::change::TableChange;
use crate::definition::column::ColumnDefinition;
use crate::definition::compare::{Likeness, column_likeness, have_same_partitions, index_likeness, matching_check};
use crate::definition::index::{Index, IndexKind};
use crate::definition::intent::ChangeIntent;
use crate::sql::name::{has_name, is_same_name, quoted};
use crate::table::compatibility::can_store;
use crate::table::schema::Column;

/// Another source table of the merged table.
pub struct OtherShard {
    /// The shard's description for messages.
    pub who: String,
    pub definition: TableDefinition,
    /// The shard's `TableState::retired_columns`.
    pub retired_columns: Vec<String>,
    /// Whether the entry stands for the rows of shards that have left their jobs. It then has every column of the target.
    pub is_former: bool,
}

/// A schema change on one shard. All definitions are translated for the target, and use its names.
pub struct ShardChange<'a> {
    /// The merged table as it is now.
    pub target: &'a TableDefinition,
    pub change: TableChange<'a>,
    pub others: &'a [OtherShard],
    /// This shard's `TableState::retired_columns`.
    pub retired_columns: &'a [String],
    /// Whether an operator has accepted contradictions between the shards. If so, the target keeps its current definition of each
    /// column on which the shards disagree.
    pub is_accepted: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct MergedTable {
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
pub struct ShardConflict {
    /// Describes this shard's change and the other shard's conflicting definition.
    pub reason: String,
}

/// Returns the definition that the target's table needs after the change.
///
/// # Errors
/// The change contradicts the definition of another shard.
pub fn merge(shard: &ShardChange<'_>) -> Result<MergedTable, ShardConflict> {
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

/// Pairs each column of a shard that the target lacks, because another shard has renamed it, with its name on the target. This
/// relies on the order: a renamed column keeps its position, and the target adds columns at the end. The name is `None` if a retired
/// column makes the order ambiguous.
fn pending_renames<'a>(
    shard: &'a TableDefinition,
    retired: &[String],
    target: &'a TableDefinition,
) -> Vec<(&'a str, Option<&'a str>)> {
    let mut renamed = unmatched_columns(target, shard)
        .take_while(|name| !has_name(retired, name))
        .fuse();
    unmatched_columns(shard, target).map(|name| (name, renamed.next())).collect()
}

/// Returns the names of the columns of `table` that `other` lacks.
fn unmatched_columns<'a>(table: &'a TableDefinition, other: &'a TableDefinition) -> impl Iterator<Item = &'a str> {
    let names = table.columns.iter().map(|column| column.name.as_str());
    names.filter(|name| other.column(name).is_none())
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
            .filter_map(|other| Some((other.who.as_str(), other.definition.column(name)?)))
            .collect()
    }

    /// Whether a shard that is still replicated has a column with this name.
    fn is_replicated(&self, name: &str) -> bool {
        (self.shard.others.iter()).any(|other| !other.is_former && other.definition.column(name).is_some())
    }

    /// Whether another shard has a column that the target has already renamed. Any column that the shard lacks may hold its values.
    fn has_pending_rename(&self) -> bool {
        let mut others = self.shard.others.iter().filter(|other| !other.is_former);
        others.any(|other| unmatched_columns(&other.definition, self.shard.target).next().is_some())
    }

    /// Whether another shard still uses `name` for other values than those in the target's column `current`.
    fn is_taken(&self, name: &str, current: &str) -> bool {
        let mut others = self.shard.others.iter().filter(|other| !other.is_former);
        others.any(|other| {
            let renames = pending_renames(&other.definition, &other.retired_columns, self.shard.target);
            !is_same_name(name, current)
                && other.definition.column(name).is_some()
                && !renames
                    .iter()
                    .any(|(from, to)| is_same_name(from, name) && to.is_some_and(|to| is_same_name(to, current)))
        })
    }

    /// Whether the target's column `name`, which is new to this shard, is known to hold the values of its column `old`, or no values
    /// if `old` is `None`. That is in doubt while the shard lags behind another shard's rename.
    fn has_expected_values(&self, name: &str, old: Option<&ColumnDefinition>) -> bool {
        let ShardChange { target, change, .. } = self.shard;
        let renames = pending_renames(change.before, self.shard.retired_columns, target);
        if let Some(old) = old.filter(|old| target.column(&old.name).is_none()) {
            return (renames.iter()).any(|(from, to)| *from == old.name && to.is_some_and(|to| is_same_name(to, name)));
        }
        let unretired = unmatched_columns(target, change.before).filter(|own| !has_name(self.shard.retired_columns, own));
        !unretired.take(renames.len()).any(|renamed| is_same_name(renamed, name))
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
            let Some(at) = self.position(&old.name) else {
                // Another shard has renamed the column, so any column that this shard lacks may hold its values.
                self.retire_unmatched();
                continue;
            };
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

    fn retire_unmatched(&mut self) {
        for name in unmatched_columns(self.shard.target, self.shard.change.before) {
            self.position(name).into_iter().for_each(|at| self.retire(at));
        }
    }

    fn merge_column(&mut self, column: &ColumnDefinition) -> Result<(), ShardConflict> {
        let name = &column.name;
        let old = self.shard.change.origin(name);
        let was_retired = has_name(&self.merged.retired_columns, name);
        self.merged.retired_columns.retain(|retired| !is_same_name(retired, name));
        let is_gained = old.is_none_or(|old| !is_same_name(&old.name, name));
        if is_gained && !self.has_expected_values(name, old) {
            self.retire_unmatched();
            self.merged.retired_columns.retain(|retired| !is_same_name(retired, name));
            self.merged.stale_column = Some(name.clone());
        }
        if let Some(old) = old.filter(|old| old.name != *name)
            && let Some(at) = self.position(&old.name)
        {
            let is_free = self.position(name).is_none_or(|other| other == at);
            let is_dropped_elsewhere = (self.shard.others.iter()).any(|other| has_name(&other.retired_columns, &old.name));
            if is_free && self.is_taken(name, &old.name) {
                return Err(self.contradiction(name, &format!("renames {} to", quoted(&old.name))));
            } else if is_free && is_gained && is_dropped_elsewhere {
                // The values that another shard has dropped must not reappear under the new name.
                self.retire(at);
                self.merged.stale_column = Some(name.clone());
            } else if is_free {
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
        let lacking = self
            .shard
            .others
            .first()
            .map(|other| format!("{} does not have it", other.who));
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
        let others = || self.shard.others.iter().map(|other| &other.definition);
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
        if self.shard.others.iter().all(|other| names(&other.definition) == order) {
            table
                .columns
                .sort_by_key(|column| order.iter().position(|name| *name == column.name).unwrap_or(usize::MAX));
        }
        if (&before.collation, &before.options) != (&after.collation, &after.options) {
            table.collation.clone_from(&after.collation);
            table.options.clone_from(&after.options);
        }
        if before.partitioning != after.partitioning && !have_same_partitions(table, after) {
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
    use crate::definition::StatementContext;
    use crate::sql::name::TableName;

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

    fn other_shard(definition: &TableDefinition, retired_columns: &[String]) -> OtherShard {
        OtherShard {
            who: "the other shard".into(),
            definition: definition.clone(),
            retired_columns: retired_columns.to_vec(),
            is_former: false,
        }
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
                others: &[other_shard(&shards[1 - shard], &retired[1 - shard])],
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

    /// Two shards and their target. A value is a number that identifies the write, and 0 is the default.
    #[derive(Clone)]
    struct Rollout {
        shards: [Vec<(String, u8)>; 2],
        retired: [Vec<String>; 2],
        target: Vec<(String, [u8; 2])>,
        history: Vec<String>,
    }

    impl Rollout {
        /// Both shards start with the columns `a` and `b`.
        fn new() -> Self {
            let columns = vec![("a".to_owned(), 0), ("b".to_owned(), 0)];
            Self {
                target: columns.iter().map(|(name, _)| (name.clone(), [0; 2])).collect(),
                shards: [columns.clone(), columns],
                retired: Default::default(),
                history: Vec::new(),
            }
        }

        fn definition<T>(columns: &[(String, T)]) -> TableDefinition {
            table(&columns.iter().map(|(name, _)| format!(", {name} INT")).collect::<String>())
        }

        /// Adds, drops or renames a column of a shard. Returns `None` if the job pauses or stops.
        fn alter(mut self, shard: usize, from: Option<&str>, to: Option<&str>) -> Option<Self> {
            self.history.push(format!("shard {shard}: {from:?} to {to:?}"));
            let before = Self::definition(&self.shards[shard]);
            let columns = &mut self.shards[shard];
            let mut intent = ChangeIntent::default();
            match (columns.iter().position(|own| Some(&*own.0) == from), to) {
                (None, to) => columns.push((to?.into(), 0)),
                (Some(at), None) => intent.dropped_columns.push(columns.remove(at).0),
                (Some(at), Some(to)) => intent.rename_column(&std::mem::replace(&mut columns[at].0, to.into()), to),
            }
            let merged = merge(&ShardChange {
                target: &Self::definition(&self.target),
                change: TableChange {
                    before: &before,
                    after: &Self::definition(&self.shards[shard]),
                    intent: &intent,
                },
                others: &[other_shard(
                    &Self::definition(&self.shards[1 - shard]),
                    &self.retired[1 - shard],
                )],
                retired_columns: &self.retired[shard],
                is_accepted: false,
            })
            .ok()?;
            let column = |new: &ColumnDefinition| {
                let old = self.target.iter().find(|old| merged.intent.supplies(&old.0, &new.name));
                (new.name.clone(), old.map_or([0; 2], |old| old.1))
            };
            self.target = merged.definition.columns[1..].iter().map(column).collect();
            self.retired[shard] = merged.retired_columns;
            if merged.stale_column.is_some() {
                self.history.push("resync".into());
                self.replicate(shard)?;
            }
            Some(self)
        }

        /// Returns `None` if the target lacks one of the shard's columns, which stops the job.
        fn replicate(&mut self, shard: usize) -> Option<()> {
            for (name, value) in &self.shards[shard] {
                self.target.iter_mut().find(|own| own.0 == *name)?.1[shard] = *value;
            }
            Some(())
        }

        /// Checks the target, and then tries every sequence of up to `depth` more statements.
        fn explore(mut self, depth: u8) {
            for shard in 0..2 {
                for (name, value) in &self.shards[shard] {
                    let found = self.target.iter().find(|own| own.0 == *name);
                    assert!(found.is_none_or(|own| own.1[shard] == *value), "{name}: {:#?}", self.history);
                }
                let mut written = self.clone();
                for (at, column) in (1..).zip(&mut written.shards[shard]) {
                    column.1 = 10 * depth + at;
                }
                if written.replicate(shard).is_some() {
                    self = written;
                }
            }
            for shard in (0..2).filter(|_| depth > 0) {
                let has = |name: &str| self.shards[shard].iter().any(|own| own.0 == name);
                let names = [None, Some("a"), Some("b"), Some("c"), Some("d")];
                for from in names.into_iter().filter(|from| from.is_none_or(has)) {
                    for to in names.into_iter().filter(|to| *to != from && !to.is_some_and(has)) {
                        self.clone()
                            .alter(shard, from, to)
                            .into_iter()
                            .for_each(|next| next.explore(depth - 1));
                    }
                }
            }
        }
    }

    #[test]
    fn p14_no_order_of_column_changes_gives_a_shard_wrong_values() {
        Rollout::new().explore(3);
    }

    #[test]
    fn same_migration_on_each_shard_in_turn_needs_no_resync() {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(Some);
        for migration in [
            [(None, c), (a, d)],
            [(a, d), (None, c)],
            [(a, c), (b, d)],
            [(a, None), (b, c)],
            [(a, c), (c, a)],
        ] {
            let mut steps = (0..2).flat_map(|shard| migration.map(|(from, to)| (shard, from, to)));
            let end = steps.try_fold(Rollout::new(), |rollout, (shard, from, to)| rollout.alter(shard, from, to));
            assert!(end.is_some_and(|end| end.history.len() == 4), "{migration:?}");
        }
    }
}
