//! A change from one definition of a table to another, and the `ALTER TABLE` that makes it on a target.
//!
//! The statement is computed from three definitions: the two of the change, and the one that the target's table really has. It
//! touches only what the change touches, so columns and indexes that exist only on the target are kept.

use itertools::Itertools;

use crate::definition::column::{ColumnDefault, ColumnDefinition};
use crate::definition::compare::{self, DefinitionDifference, Discrepancy, Likeness, TablePart};
use crate::definition::index::{Index, IndexKind};
use crate::definition::intent::ChangeIntent;
use crate::definition::server::{Family, ServerVersion};
use crate::definition::table::TableDefinition;
use crate::sql::name::{TableName, has_name, is_same_name, quoted};

#[derive(Clone, Copy, Debug)]
pub struct TableChange<'a> {
    pub before: &'a TableDefinition,
    pub after: &'a TableDefinition,
    pub intent: &'a ChangeIntent,
}

impl<'a> TableChange<'a> {
    /// Returns the old column that supplies the values of the column that is now called `name`; `None` if the column is new.
    pub fn origin(&self, name: &str) -> Option<&'a ColumnDefinition> {
        self.before.columns.iter().find(|old| self.intent.supplies(&old.name, name))
    }

    /// Whether the change shows in a comparison of definitions. A change of names, comments or options does not.
    pub fn is_detectable(&self) -> bool {
        !self.unmet(self.before).is_empty()
    }

    /// Returns the parts of the change that the table `current` does not show.
    pub fn unmet(&self, current: &TableDefinition) -> Vec<DefinitionDifference> {
        let touched = compare::differences(self.after, self.before);
        let mut found = compare::differences(self.after, current);
        // A column that is only renamed keeps any other type that it has on the target.
        let is_kept = |name: &str| {
            self.origin(name)
                .zip(self.after.column(name))
                .is_some_and(|(old, new)| compare::column_likeness(old, new) == Likeness::Same)
        };
        found.retain(|own| (own.part, own.kind) != (TablePart::Column, Discrepancy::Changed) || !is_kept(&own.name));
        found.retain(|own| {
            own.kind != Discrepancy::Undecided
                && touched
                    .iter()
                    .any(|other| other.part == own.part && is_same_name(&other.name, &own.name))
        });
        found
    }

    /// Returns the statement that makes the change in the table `name`, whose definition is `current`; `None` if there is nothing to
    /// do. Both definitions of the change must be translated for `server`.
    pub fn statement(&self, name: &TableName, current: &TableDefinition, server: ServerVersion) -> Option<String> {
        let clauses = self.clauses(name, current, server)?;
        Some(format!("ALTER TABLE {} {clauses}", name.quoted()))
    }

    /// Like `statement`, but returns only the text after the table's name.
    pub fn clauses(&self, name: &TableName, current: &TableDefinition, server: ServerVersion) -> Option<String> {
        let kept = self.carried_over(name, server);
        let mut clauses = self.constraint_clauses(&kept, current, server.family);
        clauses.extend(self.column_clauses(&kept, current, server));
        clauses.extend(self.index_clauses(&kept, current, server.family));
        if self.after.period != kept.period {
            clauses.extend(
                kept.period
                    .iter()
                    .map(|period| format!("DROP PERIOD FOR {}", quoted(&period.name))),
            );
            clauses.extend(self.after.period.iter().map(|period| format!("ADD {}", period.sql())));
        }
        if self.after.collation != self.before.collation {
            clauses.push(self.after.collation_sql());
        }
        clauses.extend(self.intent.counter.map(|next| format!("AUTO_INCREMENT={next}")));
        let options = self.after.options.changes_since(&self.before.options).sql('=');
        clauses.extend(options.strip_prefix(' ').map(str::to_owned));
        clauses.extend(self.intent.rebuilds.then(|| "FORCE".into()));
        let partitions = self.partition_clause(&kept, clauses.is_empty());
        let text = [clauses.join(", ")]
            .into_iter()
            .chain(partitions)
            .filter(|text| !text.is_empty())
            .join(" ");
        Some(text).filter(|text| !text.is_empty())
    }

    /// Returns what becomes of the old definition without any clause for its indexes and constraints: the server itself follows the
    /// renamed and dropped columns. MySQL does not follow them into expressions.
    fn carried_over(&self, name: &TableName, server: ServerVersion) -> TableDefinition {
        let mut kept = self.before.clone();
        let is_kept = |old: &str| {
            self.origin(self.intent.new_column_name(old))
                .is_some_and(|origin| origin.name == old)
        };
        let survives = |old: &str| is_kept(old) && self.after.column(self.intent.new_column_name(old)).is_some();
        kept.columns.retain(|column| survives(&column.name));
        for index in &mut kept.indexes {
            // A key part stays if its column is dropped and added again with the same type.
            let type_in = |table: &'a TableDefinition, name: &str| table.column(name).map(|column| &column.data_type);
            let stays =
                |old: &str| survives(old) || self.origin(old).is_none() && type_in(self.after, old) == type_in(self.before, old);
            // MariaDB refuses to drop a part of a unique key.
            let is_rebuilt = |old: &str| {
                !stays(old)
                    && (index.is_unique() && server.is_mariadb()
                        || self.after.column(old).is_some() && self.origin(old).is_none())
            };
            let is_dropped = has_name(&self.intent.dropped_indexes, &index.name) || index.columns().any(is_rebuilt);
            index.parts.retain(|part| !is_dropped && part.column().is_none_or(stays));
        }
        kept.rename_columns(&|old| Some(self.intent.new_column_name(old).to_owned()), server.is_mariadb());
        kept.rename_parent_columns(name, self.intent);
        let mut columns = self.after.columns.clone();
        for index in &mut kept.indexes {
            let was_whole = index.whole_columns().is_some();
            let is_bound = index.bind(&mut columns, self.after.key_bytes_max(), server).is_ok();
            // Only MariaDB reliably shortens an index whose column has outgrown it.
            if !is_bound || was_whole && index.whole_columns().is_none() && !server.is_mariadb() {
                index.parts.clear();
            }
        }
        kept
    }

    fn column_clauses(&self, kept: &TableDefinition, current: &TableDefinition, server: ServerVersion) -> Vec<String> {
        let origins: Vec<_> = self.after.columns.iter().map(|column| self.origin(&column.name)).collect();
        let is_dropped = |old: &&ColumnDefinition| !origins.iter().flatten().any(|origin| origin.name == old.name);
        let dropped = self
            .before
            .columns
            .iter()
            .filter(is_dropped)
            .filter(|old| current.column(&old.name).is_some());
        let mut clauses: Vec<String> = dropped.map(|old| format!("DROP COLUMN {}", quoted(&old.name))).collect();
        let places = origins.iter().map(|origin| {
            self.before
                .columns
                .iter()
                .position(|old| Some(&old.name) == origin.map(|own| &own.name))
        });
        let stays = longest_increasing(&places.collect::<Vec<_>>());
        let collation = if self.after.collation == self.before.collation {
            &current.collation
        } else {
            &self.after.collation
        };
        for (at, new) in self.after.columns.iter().enumerate() {
            let position = match at.checked_sub(1) {
                _ if stays[at] || origins[at..].iter().all(Option::is_none) => String::new(),
                None => " FIRST".into(),
                Some(previous) => format!(" AFTER {}", quoted(&self.after.columns[previous].name)),
            };
            let (Some(origin), Some(old)) = (origins[at], kept.column(&new.name)) else {
                clauses.push(format!("ADD COLUMN {}{position}", new.sql(collation, server.family)));
                continue;
            };
            // If the column was changed on the target, it keeps that definition until the source changes its meaning.
            let own = current
                .column(&origin.name)
                .filter(|own| compare::column_likeness(origin, own) == Likeness::Different);
            let own = own.filter(|_| compare::column_likeness(old, new) == Likeness::Same);
            let is_unchanged = old == new || own.is_some();
            let is_renamed = origin.name != new.name;
            let (old_name, name) = (quoted(&origin.name), quoted(&new.name));
            let has_other_default = ColumnDefinition {
                default: new.default.clone(),
                ..old.clone()
            } == *new
                && can_alter_default(old, new, server);
            if position.is_empty() && is_unchanged && (!is_renamed || server.is_after_mysql_5_7()) {
                clauses.extend(is_renamed.then(|| format!("RENAME COLUMN {old_name} TO {name}")));
            } else if position.is_empty() && has_other_default && !is_renamed {
                let action = new
                    .default_sql()
                    .map_or("DROP DEFAULT".into(), |default| format!("SET DEFAULT {default}"));
                clauses.push(format!("ALTER COLUMN {name} {action}"));
            } else {
                let attributes = own.unwrap_or(new).attributes_sql(collation, server.family);
                clauses.push(format!("CHANGE COLUMN {old_name} {name} {attributes}{position}"));
            }
        }
        clauses
    }

    fn index_clauses(&self, kept: &TableDefinition, current: &TableDefinition, family: Family) -> Vec<String> {
        let mut clauses = Vec::new();
        let mut survivors = Vec::new();
        let mut remaining: Vec<&Index> = current.indexes.iter().collect();
        for (original, old) in self.before.indexes.iter().zip(&kept.indexes) {
            let renamed = self.intent.renamed_indexes.iter().find(|(from, _)| *from == old.name);
            let is_same = |new: &&Index| {
                // MariaDB switches a unique key to a hash by itself.
                (new.kind, &new.parts) == (old.kind, &old.parts) && (new.options == old.options || new.is_hash() != old.is_hash())
            };
            let new = self.after.index(renamed.map_or(&old.name, |(_, name)| name)).filter(is_same);
            survivors.extend(new.map(|new| &new.name));
            let is_alias =
                |own: &&Index| self.before.index(&own.name).is_none() && compare::index_likeness(original, own) == Likeness::Same;
            let Some(own) = current.index(&old.name).or_else(|| remaining.iter().copied().find(is_alias)) else {
                continue;
            };
            let name = quoted(&own.name);
            match new {
                None if own.kind == IndexKind::Primary => clauses.push("DROP PRIMARY KEY".into()),
                None => clauses.push(format!("DROP KEY {name}")),
                Some(new) if new.name != old.name => clauses.push(format!("RENAME KEY {name} TO {}", quoted(&new.name))),
                Some(new) if new.is_invisible != old.is_invisible => {
                    clauses.push(format!("ALTER INDEX {name} {}", new.visibility_sql(family)))
                }
                Some(_) => {}
            }
            remaining.retain(|other| other.name != own.name);
        }
        let exists = |new: &Index| {
            remaining
                .iter()
                .any(|own| is_same_name(&own.name, &new.name) && compare::index_likeness(new, own) == Likeness::Same)
        };
        let added = self
            .after
            .indexes
            .iter()
            .filter(|new| !survivors.contains(&&new.name) && !exists(new));
        clauses.extend(added.map(|new| format!("ADD {}", new.sql(family))));
        clauses
    }

    /// Returns the clauses for foreign keys and checks. The target may have given them other names than the source.
    fn constraint_clauses(&self, kept: &TableDefinition, current: &TableDefinition, family: Family) -> Vec<String> {
        let mut clauses = Vec::new();
        for (original, old) in self.before.foreign_keys.iter().zip(&kept.foreign_keys) {
            let keys = current
                .foreign_keys
                .iter()
                .filter(|own| own.is_equivalent(original) || is_same_name(&own.name, &old.name));
            let own = keys.min_by_key(|own| (!own.is_equivalent(original), !is_same_name(&own.name, &old.name)));
            let own = own.filter(|_| !self.after.foreign_keys.contains(old));
            clauses.extend(own.map(|own| format!("DROP FOREIGN KEY {}", quoted(&own.name))));
        }
        let keyword = if family == Family::MariaDb { "CONSTRAINT" } else { "CHECK" };
        for (original, old) in self
            .before
            .checks
            .iter()
            .zip(&kept.checks)
            .filter(|(_, old)| !self.after.checks.contains(old))
        {
            let own = compare::matching_check(original, &current.checks).map(|(at, _)| &current.checks[at]);
            let is_other =
                |name: &str| !is_same_name(name, &old.name) && self.after.checks.iter().any(|new| is_same_name(&new.name, name));
            clauses.extend(
                own.filter(|own| !is_other(&own.name))
                    .map(|own| format!("DROP {keyword} {}", quoted(&own.name))),
            );
        }
        let keys = self.after.foreign_keys.iter().filter(|new| !kept.foreign_keys.contains(new));
        clauses.extend(keys.map(|new| format!("ADD {}", new.sql(""))));
        let checks = self.after.checks.iter().filter(|new| !kept.checks.contains(new));
        clauses.extend(checks.map(|new| format!("ADD {}", new.sql())));
        clauses
    }

    /// Returns the clause for the partitions. Only one that repartitions the whole table can follow other clauses.
    fn partition_clause(&self, kept: &TableDefinition, is_alone: bool) -> Option<String> {
        let removals = [
            ("DROP", &self.intent.dropped_partitions),
            ("TRUNCATE", &self.intent.truncated_partitions),
        ];
        if let Some((verb, names)) = removals.into_iter().find(|(_, names)| !names.is_empty()) {
            return Some(format!(
                "{verb} PARTITION {}",
                names.iter().map(|name| quoted(name)).join(", ")
            ));
        }
        match (&kept.partitioning, &self.after.partitioning) {
            (old, new) if old == new => None,
            (_, None) => Some("REMOVE PARTITIONING".into()),
            (old, Some(new)) => {
                let old = old.as_ref().filter(|_| is_alone && !self.intent.repartitions);
                Some(old.and_then(|old| new.maintenance_sql(old)).unwrap_or_else(|| new.sql()))
            }
        }
    }
}

/// Whether `ALTER COLUMN` can replace the default. Servers restrict it for BLOB types and for defaults that are computed.
fn can_alter_default(old: &ColumnDefinition, new: &ColumnDefinition, server: ServerVersion) -> bool {
    let is_computed =
        |column: &ColumnDefinition| matches!(column.default, Some(ColumnDefault::Clock | ColumnDefault::Expression(_)));
    match new.default {
        // MariaDB would also remove ON UPDATE.
        _ if new.has_on_update && server.is_mariadb() => false,
        None => !new.data_type.is_blob() || server.is_after_mysql_5_7(),
        Some(_) => !new.data_type.is_blob() && !is_computed(old) && !is_computed(new),
    }
}

/// Marks the members of a longest increasing subsequence. These columns keep their places, and the others are moved around them.
fn longest_increasing(places: &[Option<usize>]) -> Vec<bool> {
    // `ends[n]` is the index of the smallest last member of a subsequence of `n + 1` members.
    let mut ends: Vec<usize> = Vec::new();
    let mut previous = vec![None; places.len()];
    for at in (0..places.len()).filter(|at| places[*at].is_some()) {
        let length = ends.partition_point(|end| places[*end] < places[at]);
        previous[at] = length.checked_sub(1).map(|last| ends[last]);
        ends.splice(length..(length + 1).min(ends.len()), [at]);
    }
    let mut is_member = vec![false; places.len()];
    std::iter::successors(ends.last().copied(), |at| previous[*at]).for_each(|at| is_member[at] = true);
    is_member
}
