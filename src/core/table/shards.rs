//! Applies a rolling schema change across the shards that are merged into one target table (docs/algorithms/ddl.md#shards).
//!
//! The shards change one at a time and in any order, so the target's table must accept the rows of all of them. Only the
//! parts that the statement changed are examined, so the computation is idempotent.

use crate::core::table::compatibility::can_store;
use crate::core::table::definition::{Columns, identifier_bytes, quoted, renamed};
use crate::core::table::difference::{ColumnOutcome, Definition};
use crate::core::table::mapping::is_same;
use crate::core::table::schema::{Column, ColumnKind, TableSchema};

/// A schema change on one shard. All definitions use the target's table and column names.
pub(crate) struct ShardChange<'a> {
    /// The merged table as it is now.
    pub target: &'a TableSchema,
    pub before: &'a TableSchema,
    pub after: &'a TableSchema,
    /// For each column of `after`, the corresponding column of `before`.
    pub columns: &'a [ColumnOutcome],
    /// The other shards, each with its description for messages.
    pub others: &'a [(String, TableSchema)],
    /// Whether an operator has accepted contradictions between the shards. If so, the target keeps its current definition of each
    /// column on which the shards disagree.
    pub is_accepted: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MergedTable {
    pub create_sql: String,
    /// For each column of `create_sql`, the corresponding column of the current target table.
    pub columns: Vec<ColumnOutcome>,
    /// The new value of `TableState::retired_columns` for the shard.
    pub retired_columns: Vec<String>,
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
pub(crate) fn merge(change: &ShardChange<'_>) -> Result<MergedTable, ShardConflict> {
    let target = parse(change.target)?;
    let unchanged = |(name, line): &(String, &str)| {
        (
            ColumnOutcome {
                before: Some(name.clone()),
                name: name.clone(),
            },
            (*line).to_owned(),
        )
    };
    let mut interleaver = ShardMerger {
        change,
        columns: target.columns.iter().map(unchanged).collect(),
        retired: change.before.state.retired_columns.clone(),
        before: parse(change.before)?,
        after: parse(change.after)?,
        target,
    };
    interleaver.drop_columns();
    for (outcome, column) in change.columns.iter().zip(&change.after.columns) {
        match interleaver.merge_column(outcome, column) {
            Err(_) if change.is_accepted => {}
            merged => merged?,
        }
    }
    Ok(interleaver.finish())
}

fn parse(table: &TableSchema) -> Result<Definition<'_>, ShardConflict> {
    Definition::new(&table.create_sql).map_err(|reason| ShardConflict { reason })
}

struct ShardMerger<'a> {
    change: &'a ShardChange<'a>,
    target: Definition<'a>,
    before: Definition<'a>,
    after: Definition<'a>,
    /// The columns of the result, each with the text after its name.
    columns: Vec<(ColumnOutcome, String)>,
    retired: Vec<String>,
}

impl<'a> ShardMerger<'a> {
    /// Returns the other shards that have a column with this name, each with its definition of the column.
    fn holders(&self, name: &str) -> Vec<(&'a (String, TableSchema), &'a Column)> {
        let others = self.change.others.iter();
        others.filter_map(|other| Some((other, column_of(&other.1, name)?))).collect()
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|(column, _)| is_same(&column.name, name))
    }

    fn drop_columns(&mut self) {
        for column in &self.change.before.columns {
            let is_kept = self
                .change
                .columns
                .iter()
                .any(|outcome| outcome.before.as_ref() == Some(&column.name));
            let Some(at) = self.position(&column.name).filter(|_| !is_kept) else {
                continue;
            };
            if self.holders(&column.name).is_empty() {
                self.columns.remove(at);
            } else {
                self.columns[at].1 = without_auto_update(&with_default(&self.columns[at].1, column));
                self.retired.push(column.name.clone());
            }
        }
    }

    fn merge_column(&mut self, outcome: &ColumnOutcome, column: &Column) -> Result<(), ShardConflict> {
        let name = &column.name;
        let line = self.after.column(name).unwrap_or_default();
        let was_retired = self.retired.iter().any(|retired| is_same(retired, name));
        self.retired.retain(|retired| !is_same(retired, name));
        if let Some(old) = outcome.before.as_ref().filter(|old| *old != name)
            && let Some(at) = self.position(old)
        {
            if self.position(name).is_some_and(|other| other != at) {
                return Err(self.contradiction(name, &format!("renames {} to", quoted(old))));
            }
            self.columns[at].0.name.clone_from(name);
        }
        let holders = self.holders(name);
        let is_everywhere = holders.len() == self.change.others.len();
        let own_line = if is_everywhere {
            line.to_owned()
        } else {
            without_auto_update(&with_default(line, column))
        };
        let Some(at) = self.position(name) else {
            self.columns.push((
                ColumnOutcome {
                    before: None,
                    name: name.clone(),
                },
                own_line,
            ));
            return Ok(());
        };
        let fill = fill_clause(line);
        // The target filled this column for all existing rows when the first shard added it. Check whether this shard would fill
        // its own rows with different values.
        let is_filled_otherwise = || {
            let is_other =
                |other: &TableSchema| parse(other).is_ok_and(|other| other.column(name).map(fill_clause) != Some(fill));
            let is_volatile = ["DEFAULT CURRENT_TIMESTAMP", "DEFAULT ("]
                .iter()
                .any(|start| fill.starts_with(start));
            holders.iter().any(|((_, other), _)| is_volatile || is_other(other))
        };
        match &outcome.before {
            Some(old) if self.before.column(old) == Some(line) => return Ok(()),
            // In both cases, this shard's existing rows would have different values on the target than on the source.
            None if was_retired && !holders.is_empty() => return Err(self.contradiction(name, "drops and re-adds")),
            None if is_filled_otherwise() => return Err(self.contradiction(name, &format!("adds as `{line}`"))),
            // Reject a new default while some shards lack the column, because their rows would get that default on the target.
            // Also reject a new expression for a generated column, because it would apply to the rows of all shards.
            Some(old)
                if (!is_everywhere || column.is_generated)
                    && self.before.column(old).map(fill_clause) != Some(fill)
                    && self.target.column(old).map(fill_clause) != Some(fill) =>
            {
                return Err(self.contradiction(name, &format!("defines as `{line}`")));
            }
            _ => {}
        }
        if holders.iter().all(|(_, other)| accepts(column, other)) {
            self.columns[at].1 = own_line;
        } else if !column_of(self.change.target, name).is_some_and(|target| accepts(target, column)) {
            return Err(self.contradiction(name, &format!("defines as `{line}`")));
        }
        Ok(())
    }

    fn contradiction(&self, name: &str, action: &str) -> ShardConflict {
        let other = self.holders(name).first().map(|((who, other), column)| {
            let line = parse(other).ok().and_then(|other| other.column(&column.name));
            format!("{who} defines it as `{}`", line.unwrap_or_default())
        });
        let lacking = self.change.others.first().map(|(who, _)| format!("{who} does not have it"));
        let other = other.or(lacking).unwrap_or_default();
        ShardConflict {
            reason: format!("{action} column {}, while {other}", quoted(name)),
        }
    }

    /// Returns the index and constraint lines of the merged table. An index is added when the first shard adds it, and
    /// dropped when the last shard drops it. A constraint is enforced only while every shard has it.
    fn keys(&self) -> Vec<String> {
        let pairs = self
            .columns
            .iter()
            .filter_map(|(column, _)| Some((column.before.as_deref()?, column.name.as_str())));
        let names = Columns {
            all: Vec::new(),
            chosen: pairs.collect(),
        };
        let current = |line: &&str| renamed(line, &names).unwrap_or_else(|_| (*line).to_owned());
        let mut keys: Vec<String> = self.target.others.iter().map(current).collect();
        let before: Vec<String> = self.before.others.iter().map(current).collect();
        let others: Vec<Definition<'_>> = self.change.others.iter().filter_map(|(_, other)| parse(other).ok()).collect();
        let shards_with = |line: &str| others.iter().filter(|other| other.others.contains(&line)).count();
        let is_constraint = |line: &str| {
            ["UNIQUE ", "CONSTRAINT ", "PRIMARY "]
                .iter()
                .any(|kind| line.starts_with(kind))
        };
        for old in before.iter().filter(|old| !self.after.others.contains(&old.as_str())) {
            keys.retain(|key| key != old || (!is_constraint(old) && shards_with(old) > 0));
        }
        for new in self.after.others.iter().filter(|new| !before.iter().any(|old| old == **new)) {
            let is_due = !is_constraint(new) || new.starts_with("PRIMARY ") || shards_with(new) == others.len();
            if is_due && !keys.iter().any(|key| key_name(key) == key_name(new)) {
                keys.push((*new).to_owned());
            }
        }
        keys
    }

    fn finish(mut self) -> MergedTable {
        // Reorder the columns only when all shards have the same order, because another job may be writing row events, which
        // address columns by position.
        let own = &self.change.after.columns;
        let has_same_names = |other: &TableSchema| {
            other
                .columns
                .iter()
                .map(|column| &column.name)
                .eq(own.iter().map(|column| &column.name))
        };
        if self.change.others.iter().all(|(_, other)| has_same_names(other)) {
            self.columns
                .sort_by_key(|(column, _)| own.iter().position(|own| own.name == column.name).unwrap_or(usize::MAX));
        }
        let changed = |before: &'a str, after: &'a str, target: &'a str| if before == after { target } else { after };
        let options = changed(self.before.options, self.after.options, self.target.options);
        let partitions = changed(self.before.partitions, self.after.partitions, self.target.partitions);
        let columns = self
            .columns
            .iter()
            .map(|(column, line)| format!("{} {line}", quoted(&column.name)));
        let lines: Vec<String> = columns.chain(self.keys()).collect();
        let create_sql = format!(
            "CREATE TABLE {} (\n  {}\n) {options}\n{partitions}",
            quoted(&self.change.target.name.table),
            lines.join(",\n  ")
        );
        MergedTable {
            create_sql: create_sql.trim_end().to_owned(),
            columns: self.columns.into_iter().map(|(column, _)| column).collect(),
            retired_columns: self.retired,
        }
    }
}

fn column_of<'a>(table: &'a TableSchema, name: &str) -> Option<&'a Column> {
    table.columns.iter().find(|column| is_same(&column.name, name))
}

/// Whether `wide` can store every value of `narrow`.
fn accepts(wide: &Column, narrow: &Column) -> bool {
    can_store(&wide.kind, &narrow.kind)
        && (wide.is_nullable || !narrow.is_nullable)
        && (wide.charset == narrow.charset || wide.charset.as_deref() == Some("utf8mb4"))
}

/// Returns the quoted name of an index or a constraint, or an empty text for the primary key.
fn key_name(line: &str) -> &str {
    let name = line
        .find('`')
        .filter(|_| !line.starts_with("PRIMARY "))
        .map_or("", |at| &line[at..]);
    &name[..identifier_bytes(name).unwrap_or(0)]
}

/// Returns the clause of a column's definition that gives existing rows their values; empty if it has none.
fn fill_clause(line: &str) -> &str {
    let attributes = line.split(" COMMENT '").next().unwrap_or(line);
    let start = attributes.find("GENERATED ALWAYS AS").or_else(|| attributes.find("DEFAULT "));
    start.map_or("", |at| &attributes[at..])
}

/// Removes the `ON UPDATE` clause, so that the target does not set the timestamp in rows from shards that lack the column.
fn without_auto_update(line: &str) -> String {
    match line.split_once(" ON UPDATE CURRENT_TIMESTAMP") {
        Some((head, tail)) => format!("{head}{}", &tail[tail.find(' ').unwrap_or(tail.len())..]),
        None => line.to_owned(),
    }
}

/// Adds an explicit default, so that an `INSERT` can omit the column. The default is the value that the server gives existing
/// rows when it adds the column.
fn with_default(line: &str, column: &Column) -> String {
    use ColumnKind as K;
    let attributes = line.split(" COMMENT '").next().unwrap_or(line);
    if column.is_nullable || column.is_generated || attributes.contains(" DEFAULT ") || attributes.contains(" AUTO_INCREMENT") {
        return line.to_owned();
    }
    let attribute = match &column.kind {
        K::Char { .. } | K::VarChar { .. } | K::Binary { .. } | K::VarBinary { .. } | K::Set { .. } => {
            "NOT NULL DEFAULT ''".to_owned()
        }
        K::Text { .. } | K::Blob { .. } => "NOT NULL DEFAULT ('')".to_owned(),
        K::Json => "NOT NULL DEFAULT ('null')".to_owned(),
        K::Enum { members } => {
            let first = members.first().map_or("", String::as_str);
            format!("NOT NULL DEFAULT '{}'", first.replace('\\', "\\\\").replace('\'', "''"))
        }
        K::Geometry | K::Vector => "NULL".to_owned(),
        _ => "NOT NULL DEFAULT 0".to_owned(),
    };
    let (head, tail) = attributes.rsplit_once("NOT NULL").unwrap_or((attributes, ""));
    format!("{head}{attribute}{tail}{}", &line[attributes.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ddl::interpreter;
    use crate::core::stream::schema_change::DdlSession;
    use crate::core::table::schema::TableName;

    fn created(sql: &str) -> TableSchema {
        let name = TableName::new("shop", "t");
        interpreter::created(&name, sql.as_bytes(), &DdlSession::default(), "utf8mb4_0900_ai_ci").unwrap()
    }

    fn table(columns: &str) -> TableSchema {
        created(&format!("CREATE TABLE t (id INT PRIMARY KEY{columns})"))
    }

    /// Changes the shards one after the other, and returns the target's table after each change.
    fn roll(first: &str, changes: &[(usize, &str)]) -> Result<Vec<TableSchema>, ShardConflict> {
        let mut shards = [table(first), table(first)];
        let mut targets = vec![table(first)];
        for &(shard, columns) in changes {
            let before = &shards[shard];
            let mut after = table(columns);
            let outcome = |column: &Column| ColumnOutcome {
                before: column_of(before, &column.name).map(|column| column.name.clone()),
                name: column.name.clone(),
            };
            let merged = merge(&ShardChange {
                target: &targets[targets.len() - 1],
                before,
                after: &after,
                columns: &after.columns.iter().map(outcome).collect::<Vec<_>>(),
                others: &[("the other shard".into(), shards[1 - shard].clone())],
                is_accepted: false,
            })?;
            targets.push(created(&merged.create_sql));
            after.state.retired_columns = merged.retired_columns;
            shards[shard] = after;
        }
        Ok(targets.split_off(1))
    }

    #[track_caller]
    fn assert_rolls(from: &str, to: &str, between: &str) {
        for order in [[0, 1], [1, 0]] {
            let found = roll(from, &order.map(|shard| (shard, to))).unwrap();
            let found: Vec<String> = found.into_iter().map(|table| table.create_sql).collect();
            assert_eq!(found, [table(between).create_sql, table(to).create_sql]);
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
            ("", [(0, ", a INT DEFAULT (RAND())"), (1, ", a INT DEFAULT (RAND())")]),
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
