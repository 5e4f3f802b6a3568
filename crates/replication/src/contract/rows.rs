//! The rows, columns and indexes of a target table that a job owns.

use peer_schema::definition::compare::{Likeness, have_same_partitions, index_likeness, matching_check};
use peer_schema::definition::{ChangeIntent, Index, TableChange, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::sql::name::has_name;
use peer_schema::table::compatibility::can_store;
use peer_schema::table::{Column, ColumnRole, ResyncCommand, RowKind, RowProvenance, TableKind, TableSchema, TargetRole};

use crate::contract::decision::{Reaction, TableEvent, Tenancy};

/// Returns the SQL condition for the rows that the job may have written to `current`, the real table; `None` if that table lacks
/// a column of the boundary. The rows of an earlier rule are left to any of `shards` that has taken them over.
pub fn owned_rows<'a>(
    table: &TableSchema,
    current: &TableDefinition,
    shards: impl Iterator<Item = &'a TableSchema>,
) -> Option<String> {
    let sql = |table: &TableSchema, boundary: Option<&str>| {
        let Some(boundary) = boundary else {
            return Some("TRUE".to_owned());
        };
        let filter = RowFilter::new(boundary, &table.live_target_definition()).ok()?;
        let has_columns = filter.columns_at().all(|at| current.column(&filter.name_of(at)).is_some());
        has_columns.then(|| format!("({})", filter.sql()))
    };
    let contract = table.contract();
    let own = sql(table, contract.boundary())?;
    let former = contract.history().former_conditions.iter();
    let former: Vec<String> = former.filter_map(|condition| sql(table, condition.as_deref())).collect();
    if former.is_empty() {
        return Some(own);
    }
    let outside = |shard: &TableSchema| sql(shard, shard.contract().boundary()).map(|taken| format!(" AND {taken} IS NOT TRUE"));
    let unclaimed: String = shards.filter_map(outside).collect();
    Some(format!("({own} OR ({}){unclaimed})", former.join(" OR ")))
}

/// Returns what a resynchronization does with a row within the boundary that the source lacks.
pub fn surplus_reaction(table: &TableSchema) -> Reaction {
    let contract = table.contract();
    match (
        Tenancy::exclusive(contract.kind()).decide(TableEvent::SurplusRow),
        contract.history().provenance,
    ) {
        (Reaction::Apply | Reaction::Mark, RowProvenance::Unconfirmed) => Reaction::Stop,
        (reaction, _) => reaction,
    }
}

/// Whether the table's rule lets the target repeat a cascade. The target cannot give the affected rows a commit time.
pub fn repeats_cascades(table: &TableSchema) -> bool {
    Tenancy::exclusive(TableKind::from_rule(table, TargetRole::Replica)).decide(TableEvent::Cascade) == Reaction::Apply
        && table
            .transforms()
            .added_columns()
            .all(|(_, role, _)| role != ColumnRole::CommitTime)
}

/// Whether a row outside the boundary can have the key of one of the source's rows, and yet belong to someone else. In two-way
/// replication, such a row is a version of the same row.
pub fn is_bounded_by_condition(table: &TableSchema) -> bool {
    let contract = table.contract();
    contract.boundary().is_some() && contract.target() == TargetRole::Replica && table.transforms().origin_filter().is_none()
}

/// Whether only its key shows that a row is the job's, because the table is shared with writers that have no boundary.
pub fn owns_rows_by_key(table: &TableSchema) -> bool {
    let contract = table.contract();
    contract.history().provenance == RowProvenance::Mixed && contract.target() == TargetRole::Replica
}

/// Whether a resynchronization must stop at a row outside the boundary that has the key of one of the source's rows.
pub fn protects_outside_rows(table: &TableSchema) -> bool {
    is_bounded_by_condition(table) && table.state.resync_command != Some(ResyncCommand::Explicit)
}

/// Returns the first kind of change that the job skips, and that a resynchronization would apply after all.
pub fn skipped_writes(table: &TableSchema) -> Option<RowKind> {
    table.map.as_ref()?.skip.iter().copied().find(|kind| *kind != RowKind::Delete)
}

/// Returns the event if a change affects what identifies the job's rows. The tables are results of
/// `TableSchema::live_target_definition`, and `intent` has the columns that the target renames.
pub fn key_event(before: &TableSchema, after: &TableSchema, intent: &ChangeIntent, is_safe: bool) -> Option<TableEvent> {
    let old_key = before.key_names();
    let has_same_key = old_key
        .iter()
        .map(|name| intent.new_column_name(name).to_lowercase())
        .eq(after.key_names());
    if is_safe {
        return (!has_same_key).then_some(TableEvent::RedefineKey);
    }
    (!has_same_key || !keeps_identity(before, after, intent)).then_some(TableEvent::RewriteKey)
}

/// Like `key_event`, for changes that the job has not seen.
pub fn missed_key_event(before: &TableSchema, after: &TableSchema) -> Option<TableEvent> {
    let intent = ChangeIntent::default();
    key_event(before, after, &intent, keeps_identity(before, after, &intent))
}

/// Whether the columns of the old key and of the boundary keep their values.
fn keeps_identity(before: &TableSchema, after: &TableSchema, intent: &ChangeIntent) -> bool {
    let boundary = before
        .contract()
        .boundary()
        .and_then(|boundary| RowFilter::new(boundary, before).ok());
    let key = before.key.iter().flat_map(|key| key.columns.iter().copied());
    let mut identifying = key.chain(boundary.iter().flat_map(RowFilter::columns_at));
    identifying.all(|at| keeps_values(before, at, after, intent))
}

/// Returns why a source table's `where` may select other rows after a change; `None` if it selects the same.
pub fn changed_filter(before: &TableSchema, after: &TableSchema, intent: &ChangeIntent) -> Option<String> {
    let filter = RowFilter::new(before.map.as_ref()?.filter.as_ref()?, before).ok()?;
    let is_changed = |at: &usize| {
        let old = &before.columns[*at];
        let is_required = after
            .definition
            .column(&old.name)
            .is_none_or(|new| old.is_nullable && !new.is_nullable);
        is_required || !intent.supplies(&old.name, &old.name) || !keeps_values(before, *at, after, intent)
    };
    let changed = filter.columns_at().find(is_changed)?;
    Some(format!(
        "column `{}`, which `where` uses, has changed",
        before.columns[changed].name
    ))
}

/// Whether the column with the ordinal `at` in `before` still has the same values, which compare in the same way.
fn keeps_values(before: &TableSchema, at: usize, after: &TableSchema, intent: &ChangeIntent) -> bool {
    let is_numbered =
        |table: &TableSchema, name: &str| table.definition.column(name).is_some_and(|column| column.is_auto_increment);
    let old = &before.columns[at];
    after
        .columns
        .iter()
        .find(|new| intent.supplies(&old.name, &new.name))
        .is_some_and(|new| {
            can_store(&new.kind, &old.kind)
                && new.collation == old.collation
                && (is_numbered(before, &old.name) || !is_numbered(after, &new.name))
        })
}

/// Whether the real table `current` has the key of `wanted`, with the same columns and types.
pub fn has_key_of(current: &TableDefinition, wanted: &TableDefinition) -> bool {
    let key = |table: &TableDefinition| -> Vec<Column> {
        let names = table.row_key().into_iter().flat_map(Index::columns);
        names.filter_map(|name| table.column(name)).map(Column::from).collect()
    };
    key(current) == key(wanted)
}

/// The names of what only the target has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignParts {
    pub columns: Vec<String>,
    pub indexes: Vec<String>,
    /// Describes one such part of any kind. None of them is certain to fit a staging table.
    pub lost_by_staging: Option<String>,
}

impl ForeignParts {
    /// `current` is the target table's real definition. `given` holds the definitions that the job has given it, or is about to.
    pub fn new(table: &TableSchema, current: &TableDefinition, given: &[&TableDefinition]) -> Self {
        let contract = table.contract();
        let is_foreign = |name: &String| {
            !has_name(&contract.history().retired_columns, name) && given.iter().all(|given| given.column(name).is_none())
        };
        let columns: Vec<String> = current
            .columns
            .iter()
            .map(|column| column.name.clone())
            .filter(is_foreign)
            .collect();
        // A name is no evidence for a unique key, because the target may have given it to a key of its own.
        let is_given = |index: &&Index| {
            let is_alike = |own: &Index| index_likeness(own, index) != Likeness::Different;
            given[0]
                .index(&index.name)
                .is_some_and(|own| own.is_unique() || !index.is_unique())
                || given.iter().flat_map(|given| &given.indexes).any(is_alike)
        };
        let indexes: Vec<String> = current
            .indexes
            .iter()
            .filter(|index| !is_given(index))
            .map(|index| index.name.clone())
            .collect();
        let is_partitioned = current.partitioning.is_some() && !given.iter().any(|given| have_same_partitions(given, current));
        // An online schema change may have changed the name and the parent of one of the job's keys.
        let given_keys = || given.iter().flat_map(|given| &given.foreign_keys);
        let keys = current
            .foreign_keys
            .iter()
            .filter(|key| !given_keys().any(|own| own.name == key.name || own.columns == key.columns));
        let checks = current
            .checks
            .iter()
            .filter(|check| given.iter().all(|given| matching_check(check, &given.checks).is_none()));
        let option = current
            .options
            .iter()
            .find(|(name, value)| given.iter().all(|given| given.options.get(name) != Some(value)));
        let mut constraints = keys.map(|key| &key.name).chain(checks.map(|check| &check.name));

        Self {
            lost_by_staging: columns
                .first()
                .map(|name| format!("column `{name}`"))
                .or(constraints.next().map(|name| format!("constraint `{name}`")))
                .or(indexes.first().map(|name| format!("index `{name}`")))
                .or(option.map(|(name, _)| format!("the {name} option")))
                .or(is_partitioned.then(|| "the partitioning".into())),
            indexes,
            columns,
        }
    }

    /// Returns those of `columns` that hold data, which excludes generated columns and a generated invisible primary key.
    pub fn stored_columns(&self, current: &TableDefinition) -> impl Iterator<Item = &String> {
        self.columns.iter().filter(|name| {
            current
                .column(name)
                .is_some_and(|own| own.generated.is_none() && !(own.is_auto_increment && own.is_invisible))
        })
    }

    /// Returns a unique key of the target that `change` would replace, or from which it would remove a column. The rest of that key
    /// could reject the source's rows.
    pub fn broken_unique_key<'a>(&self, current: &'a TableDefinition, change: TableChange<'_>) -> Option<&'a Index> {
        let is_removed = |name: &str| {
            has_name(&change.intent.dropped_columns, name)
                || change.before.column(name).is_some() && change.after.column(change.intent.new_column_name(name)).is_none()
        };
        let mut own = current.indexes.iter().filter(|index| self.indexes.contains(&index.name));
        let is_replaced = |name: &str| {
            change
                .after
                .index(name)
                .is_some_and(|new| !new.is_unique() && change.before.index(name).is_none_or(Index::is_unique))
        };
        own.find(|index| index.is_unique() && (index.columns().any(is_removed) || is_replaced(&index.name)))
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::parsed;
    use peer_schema::sql::name::TableName;
    use peer_schema::table::RowHistory;

    use super::*;
    use crate::scope::TableSelector;
    use crate::scope::table_map::with_map;

    fn table(parts: &str, rule: &str) -> TableSchema {
        let sql = format!("CREATE TABLE t (id int NOT NULL, {parts}, PRIMARY KEY (id)) DEFAULT CHARSET=latin1");
        let mut wanted = TableSelector::default();
        wanted.selection.rules = vec![toml::from_str(&format!("schema = 's'\n{rule}")).unwrap()];
        let table = TableSchema::defined(TableName::new("s", "t"), (*parsed(&sql)).clone());
        let mut table = with_map(table, &wanted, &[]).unwrap();
        table.set_contract(TargetRole::Replica, RowHistory::default());
        table
    }

    #[test]
    fn surplus_rows_are_removed_only_on_evidence() {
        use Reaction::{Apply, Mark, Skip, Stop};
        for (rule, expected) in [
            ("", [Apply, Stop, Skip]),
            ("where = 'v < 9'", [Apply, Stop, Skip]),
            ("on_delete = { set = 'gone' }", [Mark, Stop, Skip]),
            ("on_delete = 'skip'", [Skip; 3]),
            ("merge = true", [Skip; 3]),
        ] {
            let mut table = table("v int", rule);
            let actual = [RowProvenance::Own, RowProvenance::Unconfirmed, RowProvenance::Mixed].map(|provenance| {
                table.amend_contract(|history| history.provenance = provenance);
                surplus_reaction(&table)
            });
            assert_eq!(actual, expected, "{rule}");
        }
    }

    #[test]
    fn slice_owns_nothing_in_a_table_without_its_column() {
        let slice = table("v int", "where = 'v < 9'");
        assert!(owned_rows(&slice, &slice.definition, [].iter()).unwrap().contains("`v`"));
        assert_eq!(owned_rows(&slice, &table("w int", "").definition, [].iter()), None);
    }

    #[test]
    fn only_a_wider_boundary_column_keeps_the_identity_of_rows() {
        let slice = |column| table(column, "where = 'v < 9'").live_target_definition().into_owned();
        assert_eq!(missed_key_event(&slice("v int"), &slice("v bigint")), None);
        assert_eq!(
            missed_key_event(&slice("v int"), &slice("v tinyint")),
            Some(TableEvent::RewriteKey)
        );
    }

    #[test]
    fn renamed_foreign_key_is_not_foreign() {
        let key = |name: &str, column: &str| format!("CONSTRAINT {name} FOREIGN KEY ({column}) REFERENCES p (id)");
        let own = table(&format!("v int, {}", key("f", "v")), "");
        let current = table(&format!("v int, {}, {}", key("_f", "v"), key("g", "id")), "");
        let foreign = ForeignParts::new(&own, &current.definition, &[&own.definition]);
        assert_eq!(foreign.lost_by_staging.unwrap(), "constraint `g`");
    }
}
