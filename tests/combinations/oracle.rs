//! Compares a target table with the model and with its sources, by plain SELECTs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use itertools::{EitherOrBoth, Itertools};

use crate::combinations::model::{Leftover, TableModel};
use crate::combinations::site::Site;
use crate::combinations::topology::{Table, Topology};
use crate::combinations::{Failure, Outcome};
use crate::differential::session::{Session, TextRow};

/// The name of the column and of the index that only a wider target has. The tester sets the column to the row's id.
pub const OWN: &str = "own";

/// The columns that transforms add.
const ADDED: [&str; 3] = ["site", "changed_at", "deleted_at"];

pub struct Comparison<'a> {
    pub topology: &'a Topology,
    pub sessions: &'a mut BTreeMap<Site, Session>,
    pub model: &'a TableModel,
    pub table: Table,
    pub target: Site,
}

impl Comparison<'_> {
    /// Returns the `v` of each row that only the target has, by id, and the result of `check_archived_rows`.
    pub fn run(mut self) -> Outcome<(BTreeMap<u64, u64>, BTreeSet<u64>)> {
        check_foreign_rows(self.sessions.get_mut(&self.target).unwrap(), self.table, self.model)?;
        let columns = self.compare_definitions()?;
        let leftovers = self.compare_with_model()?;
        self.compare_with_sources(&columns, &leftovers)?;
        if self.model.is_wider {
            self.check_own_column()?;
        }
        Ok((leftovers, self.check_archived_rows()?))
    }

    /// Checks that no row of a soft-delete archive has disappeared, and returns the ids that it has now.
    fn check_archived_rows(&mut self) -> Outcome<BTreeSet<u64>> {
        if !self.topology.marks_deletes(self.table) {
            return Ok(BTreeSet::new());
        }
        let sql = format!("SELECT id FROM {}", self.table.name());
        let all = self
            .session(self.target)
            .column(&sql)
            .iter()
            .map(|id| id.parse().unwrap())
            .collect();
        match self.model.archived.difference(&all).next() {
            Some(id) => Err(Failure::Loss(
                self.describe(format!("row {id} is gone instead of being marked")),
            )),
            None => Ok(all),
        }
    }

    /// Returns the condition for the target's rows that are neither foreign nor marked as deleted.
    fn live_rows(&self) -> String {
        let unmarked = if self.topology.marks_deletes(self.table) {
            "deleted_at IS NULL"
        } else {
            "TRUE"
        };
        format!(
            "{unmarked} AND id NOT IN ({})",
            self.model.foreign.keys().chain(&[0]).join(", ")
        )
    }

    /// Returns the names of the replicated columns.
    fn compare_definitions(&mut self) -> Outcome<Vec<String>> {
        let mut expected = self.definition(Site::A);
        if let Some(columns) = self.topology.columns(self.table) {
            expected.retain(|[kind, name, _]| kind != "column" || columns.contains(&name.as_str()));
        }
        // A table with other columns has only the foreign keys that cascade (docs/guides/tables.md).
        if self.topology.masks_note(self.table) {
            expected.retain(|[.., rule]| rule != "RESTRICT");
        }
        for [kind, name, parts] in &mut expected {
            if kind == "unique" && self.topology.has_origin() {
                parts.insert_str(0, "site,");
            } else if kind == "unique" && name != "PRIMARY" && self.topology.marks_deletes(self.table) {
                *kind = "index".into();
            }
        }
        let (own, mut actual): (Vec<_>, Vec<_>) = self.definition(self.target).into_iter().partition(|[_, name, _]| name == OWN);
        if self.model.is_wider && own.len() != 2 {
            return Err(Failure::Loss(
                self.describe(format!("its own column or index is gone: {own:?}")),
            ));
        }
        let must_keep_columns = self.topology.on_drop_column() == "skip";
        let has_column = |lines: &[[String; 3]], name: &String| lines.iter().any(|line| line[0] == "column" && line[1] == *name);
        if must_keep_columns
            && let Some(name) = self
                .model
                .known_columns
                .iter()
                .find(|name| *name != OWN && !has_column(&actual, name))
        {
            return Err(Failure::Loss(
                self.describe(format!("column {name} is gone despite `on_ddl`")),
            ));
        }
        // The rows of a shared table cannot be told apart, so its shards narrow a column for all. They never drop one.
        let has_foreign_rows = !self.model.foreign.is_empty() && !self.topology.is_merged();
        let may_stay = |name: &String| has_foreign_rows || self.model.missed_columns.contains(name);
        for line in &mut expected {
            if self.topology.keeps_history(self.table) || may_stay(&line[1]) {
                allow_wider(line, &actual);
            }
        }
        actual.retain(|[kind, name, _]| {
            kind != "column"
                || has_column(&expected, name)
                || !(must_keep_columns || self.topology.is_merged() || may_stay(name) || ADDED.contains(&name.as_str()))
        });
        self.require_equal("definition", expected.clone(), actual)?;
        let columns = expected.into_iter().filter(|[kind, ..]| kind == "column");
        Ok(columns.map(|[_, name, _]| name).collect())
    }

    /// Lists the kind, name and description of each column, index and foreign key.
    fn definition(&mut self, site: Site) -> Vec<[String; 3]> {
        let table = format!("table_name = '{}'", self.table.name());
        let queries = [
            format!(
                "SELECT 'column', column_name, CONCAT_WS(' ', data_type, character_maximum_length, datetime_precision, is_nullable) \
                 FROM information_schema.columns WHERE table_schema = DATABASE() AND {table}"
            ),
            format!(
                "SELECT IF(MIN(non_unique), 'index', 'unique'), index_name, GROUP_CONCAT(column_name ORDER BY seq_in_index) \
                 FROM information_schema.statistics WHERE table_schema = DATABASE() AND {table} GROUP BY index_name"
            ),
            format!(
                "SELECT 'foreign key', referenced_table_name, REPLACE(delete_rule, 'NO ACTION', 'RESTRICT') \
                 FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE() AND {table} \
                 AND constraint_name <> '{OWN}'"
            ),
        ];
        queries.iter().flat_map(|sql| self.session(site).records(sql)).collect()
    }

    fn compare_with_model(&mut self) -> Outcome<BTreeMap<u64, u64>> {
        let leftovers = self.model.leftovers(self.topology);
        let (kept, actual): (Vec<_>, Vec<_>) = self.pairs("v").into_iter().partition(|(id, _)| leftovers.contains_key(id));
        let kept: BTreeMap<u64, u64> = kept.into_iter().collect();
        for (id, leftover) in &leftovers {
            let found = kept.get(id);
            if let Leftover::Required(v) = leftover
                && found.is_none_or(|found| v.is_some_and(|v| v != *found))
            {
                let problem = format!("row {id} must be kept with v = {v:?}, but has v = {found:?}");
                return Err(Failure::Loss(self.describe(problem)));
            }
        }
        let modulus = self.topology.filter_modulus();
        let rows = self.model.rows.iter();
        let selected = rows.filter(|(_, row)| modulus.is_none_or(|modulus| row.v % modulus != 0));
        let expected = selected.flat_map(|(id, row)| std::iter::repeat_n((*id, row.v), row.copies));
        self.require_equal("(id, v)", expected.collect(), actual)?;
        Ok(kept)
    }

    /// Compares all replicated columns, which the model does not track.
    fn compare_with_sources(&mut self, columns: &[String], leftovers: &BTreeMap<u64, u64>) -> Outcome {
        let select = format!("SELECT {} FROM {}", columns.join(", "), self.table.name());
        let masks_note = self.topology.masks_note(self.table);
        let masked = if masks_note {
            select.replace("note", "CONCAT(REPEAT('*', CHAR_LENGTH(note) - 2), RIGHT(note, 2))")
        } else {
            select.clone()
        };
        let has_origin = self.topology.has_origin();
        let with_origin = |sql: &str, site: &str| {
            if has_origin {
                sql.replace("SELECT", &format!("SELECT {site},"))
            } else {
                sql.to_owned()
            }
        };
        let filter = self
            .topology
            .filter_modulus()
            .map(|modulus| format!(" WHERE v % {modulus} <> 0"));
        let mut expected: Vec<TextRow> = Vec::new();
        for site in self.topology.origins() {
            let sql = with_origin(&masked, &format!("'{site:?}'")) + filter.as_deref().unwrap_or_default();
            expected.extend(self.session(*site).try_rows(&sql).unwrap());
        }
        let sql = format!(
            "{} WHERE id NOT IN ({}) AND {}",
            with_origin(&select, "site"),
            leftovers.keys().chain(&[0]).join(", "),
            self.live_rows()
        );
        let actual = self.session(self.target).try_rows(&sql).unwrap();
        self.require_equal(&format!("({})", columns.join(", ")), expected, actual)
    }

    fn check_own_column(&mut self) -> Outcome {
        let mut lost = self.pairs(OWN);
        lost.retain(|(id, own)| self.model.is_confirmed(*id) && own != id);
        if lost.is_empty() {
            return Ok(());
        }
        Err(Failure::Loss(self.describe(format!("(id, {OWN}) was reset in {lost:?}"))))
    }

    /// Reads the id and one more column of each row of the target.
    fn pairs(&mut self, column: &str) -> Vec<(u64, u64)> {
        let sql = format!("SELECT id, {column} FROM {} WHERE {}", self.table.name(), self.live_rows());
        let rows = self.session(self.target).records(&sql).into_iter();
        rows.map(|[id, value]| (id.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    fn require_equal<T: Ord + Debug>(&self, what: &str, mut expected: Vec<T>, mut actual: Vec<T>) -> Outcome {
        expected.sort();
        actual.sort();
        if expected == actual {
            return Ok(());
        }
        let differences = expected
            .iter()
            .merge_join_by(&actual, Ord::cmp)
            .filter(|pair| !pair.is_both());
        let (missing, extra): (Vec<_>, Vec<_>) = differences.take(8).map(EitherOrBoth::left_and_right).unzip();
        let [missing, extra] = [missing, extra].map(|items| items.into_iter().flatten().collect_vec());
        let problem = format!("{what}: missing {missing:?}, extra {extra:?}").replace("Some", "");
        Err(Failure::Difference(self.describe(problem)))
    }

    fn describe(&self, problem: impl std::fmt::Display) -> String {
        format!("{} on {:?}: {problem}", self.table.name(), self.target)
    }

    fn session(&mut self, site: Site) -> &mut Session {
        self.sessions.get_mut(&site).unwrap()
    }
}

/// Lets a column keep a greater length or precision than it has on the source.
fn allow_wider(expected: &mut [String; 3], actual: &[[String; 3]]) {
    let parse = |[_, _, description]: &[String; 3]| {
        let (data_type, size, nullability) = description.split(' ').collect_tuple()?;
        Some((size.parse::<u32>().ok()?, format!("{data_type} {nullability}")))
    };
    let Some(found) = actual.iter().find(|found| found[..2] == expected[..2]) else {
        return;
    };
    if parse(found)
        .zip(parse(expected))
        .is_some_and(|(found, wanted)| found.0 > wanted.0 && found.1 == wanted.1)
    {
        expected.clone_from(found);
    }
}

/// Checks that the rows of the target's own application still have their values.
pub fn check_foreign_rows(target: &mut Session, table: Table, model: &TableModel) -> Outcome {
    for (id, values) in &model.foreign {
        let actual = target.try_rows(&format!(
            "SELECT {} FROM {} WHERE id = {id}",
            values.keys().join(", "),
            table.name()
        ));
        if actual.as_ref().ok() != Some(&vec![values.values().cloned().collect()]) {
            return Err(Failure::Loss(format!(
                "a foreign row of {table:?} was {values:?}, and is {actual:?}"
            )));
        }
    }
    Ok(())
}
