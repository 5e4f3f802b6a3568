//! Computes the definition that a target table needs for the rows of all its writers (docs/algorithms/contracts.md#definition).
//!
//! All definitions here are translated for the target, and use its names.

use peer_schema::definition::compare::{Likeness, column_likeness, have_same_partitions, index_likeness, matching_check};
use peer_schema::definition::{
    ChangeIntent, CheckConstraint, ColumnDefault, ColumnDefinition, DataType, ForeignKey, Index, IndexKind, TableChange,
    TableDefinition,
};
use peer_schema::sql::name::{has_name, is_helper_table, is_same_name};
use peer_schema::table::compatibility::{can_store, column_difference, keep_wider_columns, rounds_floats, stores_or_rejects};
use peer_schema::table::{Column, TableAttributes};

use crate::planner::rules::{Occupancy, Reaction, TableEvent, Tenancy};

/// Another source table of the same target table.
#[derive(Clone, Debug)]
pub(super) struct OtherShard {
    /// A description for messages.
    pub who: String,
    pub attributes: TableAttributes,
    pub definition: TableDefinition,
    pub retired_columns: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Reconciliation<'a> {
    pub tenancy: Tenancy,
    /// The definition that the table really has.
    pub current: &'a TableDefinition,
    /// The source table's recorded definition, whose parts the job owns; `None` for a table that is new to the job.
    pub recorded: Option<&'a TableDefinition>,
    /// The source table's new definition.
    pub wanted: &'a TableDefinition,
    /// What the statement between the two has done. Only the parts that it changes are examined. `None` if the job has not seen a
    /// statement, in which case all parts are, and the table must then be resynchronized.
    pub intent: Option<&'a ChangeIntent>,
    pub shards: &'a [OtherShard],
    /// See `RowHistory::retired_columns`.
    pub retired_columns: &'a [String],
    /// The columns that `on_ddl` does not let the job drop. They become the target's own.
    pub protected_columns: &'a [String],
    /// False if the table may have stale values that a narrower column would reject.
    pub may_narrow: bool,
}

/// The change that gives a table its expected definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExpectedTable {
    pub before: TableDefinition,
    pub after: TableDefinition,
    pub intent: ChangeIntent,
    /// The new value of `RowHistory::retired_columns`.
    pub retired_columns: Vec<String>,
    /// The columns in which the job's rows may have other values than on the source.
    pub stale_columns: Vec<String>,
    /// The columns that only the target had, and that the source now has too.
    pub claimed_columns: Vec<String>,
    /// The columns that another shard added first. They are stale too, unless they still have their default in all of the job's rows.
    pub adopted_columns: Vec<String>,
}

impl ExpectedTable {
    pub(super) fn change(&self) -> TableChange<'_> {
        TableChange {
            before: &self.before,
            after: &self.after,
            intent: &self.intent,
        }
    }
}

/// A column that cannot store the source's values unless the values of other rows are converted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ColumnConflict {
    pub current: ColumnDefinition,
    /// The definition that an operator can give the column.
    pub wanted: ColumnDefinition,
    /// A shard that has the column.
    pub shard: Option<String>,
}

impl ColumnConflict {
    /// Gives the column the name that it has until the statement has run.
    fn before(mut self: Box<Self>, intent: &ChangeIntent) -> Box<Self> {
        if let Some((old, _)) = intent
            .renamed_columns
            .iter()
            .find(|(_, new)| is_same_name(new, &self.current.name))
        {
            self.current.name.clone_from(old);
            self.wanted.name.clone_from(old);
        }
        self
    }
}

impl<'a> Reconciliation<'a> {
    /// # Errors
    /// The decision table does not permit the conversion of a column.
    pub(super) fn expected(&self) -> Result<ExpectedTable, Box<ColumnConflict>> {
        let mut table = ExpectedTable {
            before: self.current.clone(),
            after: self.current.clone(),
            intent: ChangeIntent::default(),
            retired_columns: self.retired_columns.to_vec(),
            stale_columns: Vec::new(),
            claimed_columns: Vec::new(),
            adopted_columns: Vec::new(),
        };
        table.intent.renamed_columns = self.renames();
        self.remove_columns(&mut table);
        let new_name = |old: &str| Some(table.intent.new_column_name(old).to_owned());
        let mut recorded = self.recorded.cloned().unwrap_or_default();
        recorded.rename_columns(&new_name, true);
        table.after.rename_columns(&new_name, true);
        self.define_columns(&mut table)
            .map_err(|conflict| conflict.before(&table.intent))?;
        self.order_columns(&mut table.after);
        self.define_indexes(&recorded, &mut table.after);
        self.define_constraints(&recorded, &mut table.after);
        self.define_options(&mut table);
        table
            .retired_columns
            .retain(|name| self.wanted.column(name).is_none() && table.after.column(name).is_some());
        Ok(table)
    }

    /// Whether the contracts of all writers permit a change.
    fn applies(&self, event: TableEvent) -> bool {
        let mut writers = self
            .shards
            .iter()
            .map(|shard| shard.attributes)
            .chain([self.tenancy.attributes]);
        writers.all(|attributes| {
            Tenancy {
                attributes,
                ..self.tenancy
            }
            .decide(event)
                == Reaction::Apply
        })
    }

    fn is_dropped(&self, name: &str) -> bool {
        self.intent.is_some_and(|intent| has_name(&intent.dropped_columns, name))
    }

    /// Returns the other shards' definitions of a column.
    fn shard_columns(&self, name: &str) -> Vec<&'a ColumnDefinition> {
        self.shards.iter().filter_map(|shard| shard.definition.column(name)).collect()
    }

    fn all_shards(&self, predicate: impl Fn(&TableDefinition) -> bool) -> bool {
        self.shards.iter().all(|shard| predicate(&shard.definition))
    }

    /// Returns the renames that the target repeats, which are either all of the statement's, or none.
    fn renames(&self) -> Vec<(String, String)> {
        let renames = self.intent.map_or(&[][..], |intent| &intent.renamed_columns);
        let is_free = |name: &str| {
            self.current.column(name).is_none() || self.is_dropped(name) || renames.iter().any(|(old, _)| is_same_name(old, name))
        };
        let are_possible = renames
            .iter()
            .all(|(old, new)| self.current.column(old).is_some() && is_free(new));
        if are_possible && self.applies(TableEvent::RenameColumn) {
            renames.to_vec()
        } else {
            Vec::new()
        }
    }

    fn remove_columns(&self, table: &mut ExpectedTable) {
        for own in &self.current.columns {
            let name = &own.name;
            let is_recorded = self.recorded.is_some_and(|recorded| recorded.column(name).is_some());
            let is_shared = !self.shard_columns(name).is_empty();
            let event = match self.wanted.column(table.intent.new_column_name(name)) {
                _ if self.is_dropped(name) => TableEvent::DropColumn,
                None if is_recorded || is_shared => TableEvent::LoseColumn,
                _ => continue,
            };
            let is_protected = has_name(self.protected_columns, name);
            if !is_shared && !is_protected && (self.applies(event) || own.generated.is_some()) {
                drop_column(&mut table.after, name);
                table.intent.dropped_columns.push(name.clone());
                continue;
            }
            if let Some(column) = table.after.columns.iter_mut().find(|column| column.name == *name) {
                column.has_on_update = false;
                if column.default.is_none() {
                    column.allow_null();
                }
                // After DROP DEFAULT, an insert cannot omit even a nullable column.
                if column.is_nullable && column.generated.is_none() {
                    column.default.get_or_insert(ColumnDefault::Null);
                }
            }
            if is_recorded && !is_protected {
                table.retired_columns.push(name.clone());
            }
        }
    }

    fn define_columns(&self, table: &mut ExpectedTable) -> Result<(), Box<ColumnConflict>> {
        let mut widened = self.wanted.clone();
        keep_wider_columns(&mut widened, &table.after, |name| Some(name.to_owned()));
        let unseen = ChangeIntent::default();
        let intent = self.intent.unwrap_or(&unseen);
        let has_common_order = self.has_common_order();
        let mut next_position = 0;
        for (wanted, widened) in self.wanted.columns.iter().zip(&widened.columns) {
            let name = &wanted.name;
            let mut recorded = self.recorded.iter().flat_map(|recorded| &recorded.columns);
            let predecessor = recorded.find(|old| intent.supplies(&old.name, name));
            // The predecessor, if the target has its values under this name.
            let old = predecessor.filter(|old| table.intent.supplies(&old.name, name));
            let is_untouched = self.intent.is_some()
                && old.is_some_and(|old| {
                    ColumnDefinition {
                        name: name.clone(),
                        ..old.clone()
                    } == *wanted
                });
            let columns = &mut table.after.columns;
            let Some(at) = columns.iter().position(|own| is_same_name(&own.name, name)) else {
                let at = if has_common_order { next_position } else { columns.len() };
                let column = self.new_column(wanted);
                if predecessor.is_some() || column.default != wanted.default && !self.fills_alike(wanted, &column) {
                    table.stale_columns.push(name.clone());
                }
                columns.insert(at, column);
                next_position = at + 1;
                continue;
            };
            next_position = at + 1;
            // A column that has stayed wider may be too long for a new index.
            let mut new_indexes = self
                .wanted
                .indexes
                .iter()
                .filter(|index| self.current.index(&index.name).is_none());
            if is_untouched
                && !(stores(&columns[at], wanted)
                    && !stores(widened, &columns[at])
                    && new_indexes.any(|index| index.columns().any(|own| own == name)))
            {
                continue;
            }
            let own = &columns[at];
            let was_written =
                has_name(&table.retired_columns, name) || self.recorded.is_some_and(|old| old.column(name).is_some());
            let is_shared = !self.shard_columns(name).is_empty();
            let is_stale = match old {
                Some(old) => !stores(own, old),
                None => predecessor.is_some() || was_written || !is_shared || !self.fills_alike(wanted, own),
            };
            if old.is_none()
                && !was_written
                && !is_shared
                && !self.shards.iter().any(|shard| has_name(&shard.retired_columns, name))
            {
                table.claimed_columns.push(name.clone());
            }
            if is_stale {
                table.stale_columns.push(name.clone());
            } else if old.is_none() {
                table.adopted_columns.push(name.clone());
            }
            let narrows = self.may_narrow && !is_stale && self.applies(TableEvent::NarrowColumn);
            let is_redefined = old.is_some_and(|old| column_likeness(old, wanted) == Likeness::Different);
            let is_usable = column_difference(&wanted.into(), &own.into()).is_none() && !rounds_floats(own, wanted);
            let mut column = if self.intent.is_none() && !is_redefined && is_usable {
                own.clone()
            } else if self.tenancy.is_restorable() {
                wanted.clone()
            } else {
                self.shared_column(own, wanted, if narrows { wanted } else { widened }, is_redefined)?
            };
            if self.is_in_key(name) {
                column.is_nullable = false;
                column.default.take_if(|default| *default == ColumnDefault::Null);
            }
            if self.intent.is_some() || column_likeness(own, &column) == Likeness::Different {
                columns[at] = column;
            }
        }
        Ok(())
    }

    fn is_in_key(&self, name: &str) -> bool {
        self.wanted
            .row_key()
            .is_some_and(|key| key.columns().any(|own| is_same_name(own, name)))
    }

    /// Returns a column that keeps NULL in the rows that are not the source's, where `AUTO_INCREMENT` would invent a number.
    fn unnumbered(&self, wanted: &ColumnDefinition) -> ColumnDefinition {
        let mut column = wanted.clone();
        let has_only_source_rows = !self.tenancy.has_history() && !self.tenancy.has_other_rows();
        if column.is_auto_increment && !has_only_source_rows && !self.is_in_key(&column.name) {
            column.is_auto_increment = false;
            column.allow_null();
        }
        column
    }

    /// Returns a column that the inserts of other writers can omit.
    fn new_column(&self, wanted: &ColumnDefinition) -> ColumnDefinition {
        let wanted = &self.unnumbered(wanted);
        if self.tenancy.occupancy == Occupancy::Exclusive || self.is_in_key(&wanted.name) || wanted.generated.is_some() {
            return wanted.clone();
        }
        let mut column = wanted.clone();
        let mut unique = self.wanted.indexes.iter().filter(|index| index.is_unique());
        // A default would give all rows of the other writers the same value.
        if unique.any(|index| index.columns().any(|name| name == wanted.name)) {
            column.default = column.is_nullable.then_some(ColumnDefault::Null);
            column.allow_null();
        }
        column.omissible(self.current.server.family)
    }

    /// Returns the definition of the existing column `own` in a table that has other rows too. `preferred` is `wanted`, or a wider form.
    fn shared_column(
        &self,
        own: &ColumnDefinition,
        wanted: &ColumnDefinition,
        preferred: &ColumnDefinition,
        is_redefined: bool,
    ) -> Result<ColumnDefinition, Box<ColumnConflict>> {
        let others = self.shard_columns(&wanted.name);
        let is_widened = stores(wanted, own);
        let is_converted = !is_widened && !stores(own, wanted) || is_redefined && self.recollates_shared_key(own, wanted);
        let is_too_narrow = !is_widened && !is_converted && !others.iter().all(|other| stores(preferred, other));
        let mut column = if is_too_narrow { own.clone() } else { preferred.clone() };
        if own.is_nullable {
            column = self.unnumbered(&column);
        }
        // The rows of a writer that omits the column have its default, which therefore must not change.
        let is_omitted =
            others.len() < self.shards.len() || self.tenancy.occupancy == Occupancy::ForeignRows && column.default.is_none();
        if is_omitted && !is_converted && column.generated.is_none() && own.data_type.is_blob() == column.data_type.is_blob() {
            column.default.clone_from(&own.default);
            column.has_on_update = own.has_on_update;
        } else if is_omitted {
            column.allow_null();
        }
        if wanted.is_nullable || others.iter().any(|other| other.is_nullable) || is_omitted && own.is_nullable {
            column.allow_null();
        }
        let with_expression = ColumnDefinition {
            generated: wanted.generated.clone(),
            ..own.clone()
        };
        // A stored column keeps its values when it becomes an ordinary one.
        let becomes_plain = self.tenancy.occupancy == Occupancy::Shards
            && own.generated.as_ref().is_some_and(|generated| generated.is_stored)
            && others.iter().chain([&wanted]).all(|column| column.generated.is_none());
        let is_recomputed = !becomes_plain && column_likeness(own, &with_expression) == Likeness::Different;
        let may_convert = is_redefined && self.applies(TableEvent::ConvertColumn);
        let has_irreplaceable_values = self.tenancy.has_history() || self.tenancy.occupancy == Occupancy::ForeignRows;
        let is_lossy = has_irreplaceable_values && loses_values(own, &column);
        if (is_converted || is_recomputed) && !may_convert || is_lossy {
            let shard = self
                .shards
                .iter()
                .find(|shard| shard.definition.column(&wanted.name).is_some());
            return Err(Box::new(ColumnConflict {
                current: own.clone(),
                wanted: column,
                shard: shard.map(|shard| shard.who.clone()),
            }));
        }
        Ok(column)
    }

    /// Whether a unique key would compare the values of another shard by a collation under which they may not be distinct.
    fn recollates_shared_key(&self, own: &ColumnDefinition, wanted: &ColumnDefinition) -> bool {
        let collation = |column: &ColumnDefinition| Column::from(column).collation;
        let mut unique = self.current.indexes.iter().filter(|index| index.is_unique());
        collation(own) != collation(wanted)
            && unique.any(|index| index.columns().any(|name| is_same_name(name, &own.name)))
            && (self.shard_columns(&own.name).iter()).any(|other| collation(other) != collation(wanted))
    }

    /// Whether adding `wanted` gives the existing rows the values that they got from the default of `own`.
    fn fills_alike(&self, wanted: &ColumnDefinition, own: &ColumnDefinition) -> bool {
        let filled = wanted.omissible(self.current.server.family);
        let filled_as_own = ColumnDefinition {
            default: own.default.clone(),
            ..filled.clone()
        };
        !wanted.has_volatile_default() && column_likeness(&filled, &filled_as_own) == Likeness::Same
    }

    /// Columns move only when all shards agree, because another job may be writing row events, which address them by position.
    fn has_common_order(&self) -> bool {
        self.all_shards(|shard| {
            shard
                .columns
                .iter()
                .map(|own| &own.name)
                .eq(self.wanted.columns.iter().map(|own| &own.name))
        })
    }

    fn order_columns(&self, table: &mut TableDefinition) {
        if !self.has_common_order() {
            return;
        }
        let ordered: Vec<_> = self
            .wanted
            .columns
            .iter()
            .filter_map(|column| table.column(&column.name).cloned())
            .collect();
        let places = table.columns.iter_mut().filter(|own| self.wanted.column(&own.name).is_some());
        for (place, column) in places.zip(ordered) {
            *place = column;
        }
    }

    /// An index exists while any shard has it, and a unique key while every shard has it.
    fn define_indexes(&self, recorded: &TableDefinition, table: &mut TableDefinition) {
        let is_alike = |one: &Index, other: &Index| index_likeness(one, other) != Likeness::Different;
        let has = |table: &TableDefinition, index: &Index| table.index(&index.name).is_some_and(|own| is_alike(own, index));
        let is_unused = |index: &Index| self.all_shards(|shard| !has(shard, index));
        let is_agreed = |index: &Index| self.all_shards(|shard| shard.indexes.iter().any(|own| is_alike(own, index)));
        table.indexes.retain(|own| {
            let is_removed = recorded.index(&own.name).is_some() && self.wanted.index(&own.name).is_none();
            let is_replaced = self.wanted.index(&own.name).is_some_and(|new| {
                !is_alike(own, new) && (self.intent.is_none() || recorded.index(&own.name).is_some_and(|old| !is_alike(old, new)))
            });
            !(is_removed || is_replaced) || own.kind != IndexKind::Unique && !is_unused(own)
        });
        // The unique keys that a resynchronization defers are built together.
        let is_missing = |index: &&Index| index.kind == IndexKind::Unique && !has(table, index);
        let adds_unique = self.wanted.indexes.iter().filter(is_missing).all(is_agreed);
        for new in &self.wanted.indexes {
            let is_unique = new.kind == IndexKind::Unique;
            // A statement does not restore an index that the target has dropped.
            let is_declined = self.intent.is_some() && has(recorded, new) && !has(self.current, new);
            let is_due = !is_declined || is_unique && !self.shards.is_empty();
            let is_alias = |own: &Index| self.wanted.index(&own.name).is_none() && is_alike(own, new) && is_unused(own);
            let has_alias = self.wanted.row_key() != Some(new) && table.indexes.iter().any(is_alias);
            match table.indexes.iter_mut().find(|own| is_same_name(&own.name, &new.name)) {
                Some(own)
                    if recorded
                        .index(&new.name)
                        .is_some_and(|old| old.is_invisible != new.is_invisible) =>
                {
                    own.is_invisible = new.is_invisible
                }
                None if is_due && !has_alias && (adds_unique || !is_unique) => table.indexes.push(new.clone()),
                _ => {}
            }
        }
    }

    /// A foreign key or a check exists while every shard has it. One that the target has lost is restored only if no other rows can
    /// violate it.
    fn define_constraints(&self, recorded: &TableDefinition, table: &mut TableDefinition) {
        let restores = self.intent.is_none() && self.tenancy.is_restorable();
        let has_key = |table: &TableDefinition, key: &ForeignKey| table.foreign_keys.iter().any(|own| own.is_equivalent(key));
        let has_key_name = |table: &TableDefinition, key: &ForeignKey| table.foreign_keys.iter().any(|own| own.name == key.name);
        // During an online schema change of the parent, the job's key refers to the tool's table, and the record of that may be lost.
        let is_leftover = |key: &ForeignKey| {
            is_helper_table(&key.parent.table) && self.wanted.foreign_keys.iter().any(|new| new.columns == key.columns)
        };
        let is_owned = |key: &ForeignKey| has_key(recorded, key) || has_key_name(recorded, key) || is_leftover(key);
        let is_unaffected = |own: &ForeignKey| {
            let mut keys = self.wanted.foreign_keys.iter();
            self.intent.is_some() && keys.any(|new| new.name == own.name && has_key(recorded, new))
        };
        let is_outdated = |own: &mut ForeignKey| !has_key(self.wanted, own) && is_owned(own) && !is_unaffected(own);
        let outdated: Vec<ForeignKey> = table.foreign_keys.extract_if(.., is_outdated).collect();
        for new in &self.wanted.foreign_keys {
            // A key follows its parent if an operator sets that aside, so the table has not lost it.
            let has_moved = outdated.iter().any(|own| own.name == new.name);
            if (restores || has_moved || !has_key(recorded, new))
                && !has_key(table, new)
                && self.all_shards(|shard| has_key(shard, new))
            {
                table.foreign_keys.push(new.clone());
            }
        }
        let has_check = |table: &TableDefinition, check: &CheckConstraint| {
            matching_check(check, &table.checks).is_some_and(|(_, likeness)| likeness != Likeness::Different)
        };
        for old in recorded.checks.iter().filter(|old| !has_check(self.wanted, old)) {
            if let Some((at, _)) = matching_check(old, &table.checks) {
                table.checks.remove(at);
            }
        }
        for new in &self.wanted.checks {
            let is_due = restores || self.recorded.is_some() && !has_check(recorded, new);
            if is_due && matching_check(new, &table.checks).is_none() && self.all_shards(|shard| has_check(shard, new)) {
                table.checks.push(new.clone());
            }
        }
    }

    fn define_options(&self, table: &mut ExpectedTable) {
        let Some(recorded) = self.recorded else { return };
        let wanted = self.wanted;
        if (&recorded.collation, &recorded.options, &recorded.period) != (&wanted.collation, &wanted.options, &wanted.period) {
            table.before.options.clone_from(&recorded.options);
            table.after.options.clone_from(&wanted.options);
            table.after.collation.clone_from(&wanted.collation);
            table.after.period.clone_from(&wanted.period);
        }
        let is_examined = self.intent.is_some() || self.tenancy.is_restorable();
        let partitions = self.current.partitioning.as_ref().zip(wanted.partitioning.as_ref());
        let differs =
            !have_same_partitions(self.current, wanted) || partitions.is_some_and(|(own, new)| new.lists_more_than(own));
        let is_addition = self.shards.is_empty()
            && wanted
                .partitioning
                .as_ref()
                .zip(recorded.partitioning.as_ref())
                .is_some_and(|(new, old)| new.extends(old));
        let discards_rows =
            !self.tenancy.is_restorable() && !is_addition && partitions.is_some_and(|(own, new)| own.lists_more_than(new));
        if is_examined && recorded.partitioning != wanted.partitioning && differs && !discards_rows {
            table.after.partitioning.clone_from(&wanted.partitioning);
            table.intent.repartitions = self.intent.is_none_or(|intent| intent.repartitions);
            // The target may have kept partitions that the source has dropped.
            if self.intent.is_some() && self.shards.is_empty() {
                table.before.partitioning.clone_from(&recorded.partitioning);
            }
        }
    }
}

/// Removes a column, and its parts of the indexes, as a server does.
fn drop_column(table: &mut TableDefinition, name: &str) {
    table.columns.retain(|column| column.name != name);
    for index in &mut table.indexes {
        index
            .parts
            .retain(|part| part.column().is_none_or(|own| !is_same_name(own, name)));
    }
    table.indexes.retain(|index| !index.parts.is_empty());
}

/// Whether converting a column may round or replace its values, without an error even in strict mode.
fn loses_values(own: &ColumnDefinition, new: &ColumnDefinition) -> bool {
    let is_exact = match (&own.data_type, &new.data_type) {
        // The server silently drops trailing spaces that do not fit, and counts characters, whereas a `ColumnKind` has bytes.
        (DataType::VarChar(length), DataType::VarChar(new_length)) => new_length >= length,
        (DataType::Enum(_) | DataType::Set(_), DataType::VarChar(_) | DataType::Text(_)) => true,
        _ => stores_or_rejects(&Column::from(new).kind, &Column::from(own).kind) && !rounds_floats(new, own),
    };
    match (&own.generated, &new.generated) {
        (None, None) => !is_exact,
        (None, Some(_)) => true,
        (Some(generated), None) => generated.is_stored && !is_exact,
        (Some(_), Some(_)) => false,
    }
}

/// Whether the type of `wide` can store every value of the type of `narrow`.
fn stores(wide: &ColumnDefinition, narrow: &ColumnDefinition) -> bool {
    // As with DECIMAL, another scale is a conversion.
    if rounds_floats(wide, narrow) || rounds_floats(narrow, wide) {
        return false;
    }
    let [wide, narrow] = [wide, narrow].map(Column::from);
    can_store(&wide.kind, &narrow.kind) && (wide.charset == narrow.charset || wide.charset.as_deref() == Some("utf8mb4"))
}
