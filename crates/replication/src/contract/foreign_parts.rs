//! The columns, indexes and constraints of a target table that the job does not own.

use peer_schema::definition::compare::{Likeness, have_same_partitions, index_likeness, matching_check};
use peer_schema::definition::{Index, TableChange, TableDefinition};
use peer_schema::sql::name::has_name;
use peer_schema::table::SourceTable;

/// The names of what only the target has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ForeignParts {
    pub columns: Vec<String>,
    pub indexes: Vec<String>,
    /// Describes one such part of any kind. None of them is certain to fit a staging table.
    pub lost_by_staging: Option<String>,
}

impl ForeignParts {
    /// `current` is the target table's real definition. `given` holds the definitions that the job has given it, or is about to.
    pub(crate) fn new(table: &SourceTable, current: &TableDefinition, given: &[&TableDefinition]) -> Self {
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
    pub(crate) fn stored_columns(&self, current: &TableDefinition) -> impl Iterator<Item = &String> {
        self.columns.iter().filter(|name| {
            current
                .column(name)
                .is_some_and(|own| own.generated.is_none() && !(own.is_auto_increment && own.is_invisible))
        })
    }

    /// Returns a unique key of the target that `change` would replace, or from which it would remove a column. The rest of that key
    /// could reject the source's rows.
    pub(crate) fn broken_unique_key<'a>(&self, current: &'a TableDefinition, change: TableChange<'_>) -> Option<&'a Index> {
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
    use super::*;
    use crate::fixtures::ruled_table as table;

    #[test]
    fn renamed_foreign_key_is_not_foreign() {
        let key = |name: &str, column: &str| format!("CONSTRAINT {name} FOREIGN KEY ({column}) REFERENCES p (id)");
        let own = table(&format!("v int, {}", key("f", "v")), "");
        let current = table(&format!("v int, {}, {}", key("_f", "v"), key("g", "id")), "");
        let foreign = ForeignParts::new(&own, &current.definition, &[&own.definition]);
        assert_eq!(foreign.lost_by_staging.unwrap(), "constraint `g`");
    }
}
