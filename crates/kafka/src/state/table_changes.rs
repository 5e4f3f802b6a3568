//! Computes a Kafka job's progress after a schema change, a change of scope or a change of the encoding, and finds the tables
//! whose topics then differ from them.
//!
//! Used by `applier::tables`. `event_plan` decides what is done about them.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::ddl::DdlOutcome;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::kafka::RecordSpec;
use peer_replication::scope::TableSelector;
use peer_replication::stream::{
    CopyRow, Ddl, DdlStep, ExistingRowsAction, Progress, Replacement, RowEffect, ScopeChange, key_differs,
};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TargetTable};

use crate::format::encoder::Encoder;
use crate::format::error::FormatError;
use crate::format::form::TableForm;
use crate::format::row_owner::RowOwner;
use crate::state::ledger::{Ledger, RemovedTable};
use crate::state::row_effect;
use crate::state::schedule::{ChangeCause, UnloggedChange};

#[derive(Debug)]
pub(crate) struct EventOutcome {
    pub progress: Progress,
    pub changed: Vec<UnloggedChange>,
    pub removed: Vec<RemovedTable>,
}

impl EventOutcome {
    /// Returns the topics of the changed and the removed tables.
    pub(crate) fn topics(&self, records: &RecordSpec) -> Vec<String> {
        let names: BTreeSet<_> = self.changed.iter().map(|change| &change.table).collect();
        let changed = self.progress.tables.iter().filter(|table| names.contains(&table.name));
        let changed = changed.map(|table| RowOwner::new(records, table).topic);
        let removed = self.removed.iter().map(|table| table.owner.topic.clone());
        changed.chain(removed).unique().collect()
    }

    /// Leaves the keys of the removed tables in their topics.
    pub(crate) fn keep_removed_rows(&mut self, ledger: &mut Ledger) {
        for table in self.removed.drain(..) {
            ledger.keep_rows(&table.owner.topic);
        }
    }
}

/// The state from which the changes begin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Before<'a> {
    pub progress: &'a Progress,
    pub ledger: &'a Ledger,
    pub records: &'a RecordSpec,
}

/// A table that exists after a statement, and that the statement has touched.
#[derive(Debug)]
struct Touched {
    /// Its name before the statement; `None` if its definition does not come from one of the job's tables.
    from: Option<TableName>,
    to: TableName,
    /// `None` if the statement has left the table's rows as they are, or has created it.
    change: Option<(ChangeCause, RowEffect)>,
}

impl Before<'_> {
    /// # Errors
    /// The rule for the new name of a table does not match its columns.
    pub(crate) fn after_ddl(self, ddl: &Ddl, wanted: &TableSelector) -> Result<EventOutcome, Vec<Diagnostic>> {
        let before = self.progress;
        let mut outcome = DdlOutcome::begin(before, ddl, wanted);
        let mut touched = Vec::new();
        for step in &ddl.steps {
            self.apply(step, ddl, &mut outcome, wanted, &mut touched)?;
        }
        let mut progress = before.clone();
        outcome.finish(before).apply(&mut progress);
        if !ddl.has_rows() {
            progress.executed.add(&ddl.gtid);
            progress.fingerprint.record(&ddl.gtid, ddl.commit_us);
            progress.position.clone_from(&ddl.position);
        }
        let vacated = ddl
            .steps
            .iter()
            .filter(|step| matches!(step, DdlStep::Drop { .. } | DdlStep::Replace { .. } | DdlStep::Rename { .. }));
        let vacated: Vec<_> = vacated
            .flat_map(DdlStep::tables)
            .filter_map(|name| table_of(before, name))
            .collect();
        let present: Vec<_> = touched
            .iter()
            .filter_map(|each| Some((each, table_of(&progress, &each.to)?)))
            .collect();
        let is_gone = |old: &&&SourceTable| !present.iter().any(|(_, new)| self.have_same_rows(old, new));
        Ok(EventOutcome {
            changed: present
                .iter()
                .filter_map(|(each, new)| self.change_of(each, new, &vacated))
                .collect(),
            removed: vacated
                .iter()
                .filter(is_gone)
                .map(|old| RemovedTable::new(self.records, old))
                .collect(),
            progress,
        })
    }

    /// Returns the changes for an update of the job's tables, or a request to resynchronize some.
    pub(crate) fn after_scope_change(self, change: &ScopeChange) -> EventOutcome {
        let before = self.progress;
        let begun = |by: &Replacement| CopyRow {
            since: by.since.clone(),
            ..CopyRow::started(by.table.name.clone(), by.rows_estimate)
        };
        let changed = |by: &Replacement| {
            let name = &by.table.name;
            let old = table_of(before, name).filter(|old| self.have_same_rows(old, &by.table));
            let is_requested =
                change.restart.is_some() || before.scope.as_ref().is_some_and(|scope| scope.is_older(&change.scope, name));
            let cause = match old {
                None => ChangeCause::Joined,
                Some(_) if is_requested => ChangeCause::Requested,
                Some(_) => ChangeCause::Updated,
            };
            let earlier = old.and_then(|_| copy_of(before, name));
            self.change(&by.table, old, earlier, cause, RowEffect::Rows)
        };
        let abandoned = before.tables.iter().filter(|table| change.abandons(&table.name));
        let moved = change.copied.iter().filter_map(|by| {
            let old = table_of(before, &by.table.name).filter(|old| !self.have_same_rows(old, &by.table))?;
            Some(RemovedTable {
                is_requested: true,
                ..RemovedTable::new(self.records, old)
            })
        });
        EventOutcome {
            progress: change.progress_after(before.clone(), change.copied.iter().map(begun).collect()),
            changed: change.copied.iter().map(changed).collect(),
            removed: abandoned
                .map(|table| RemovedTable::new(self.records, table))
                .chain(moved)
                .collect(),
        }
    }

    /// Returns the changes for a new job with this progress. `former` are the definitions of a purged predecessor.
    pub(crate) fn after_start(self, progress: Progress, former: &[SourceTable]) -> EventOutcome {
        let former: BTreeMap<_, _> = former.iter().map(|table| (&table.name, table)).collect();
        let copied: BTreeSet<_> = progress.copy.iter().map(|row| &row.table).collect();
        let change = |table: &SourceTable| {
            let cause = if copied.contains(&table.name) {
                ChangeCause::Joined
            } else if self.earlier_rows(table).is_some_and(|rows| rows.key.is_some()) {
                // The job has no copy, and the predecessor's rows have missed the changes before its start.
                ChangeCause::Statement
            } else {
                return None;
            };
            let old = former.get(&table.name).filter(|old| self.have_same_rows(old, table));
            Some(UnloggedChange {
                fault: old.and_then(|old| changed_meaning(&self.form(old)?, &self.form(table)?, table)),
                ..self.change(table, None, None, cause, RowEffect::Rows)
            })
        };
        EventOutcome {
            changed: progress.tables.iter().filter_map(change).collect(),
            removed: Vec::new(),
            progress,
        }
    }

    /// Returns the changes for a job whose topics were written with the options `recorded`.
    pub(crate) fn after_encoding_change(self, recorded: &RecordSpec) -> EventOutcome {
        let changed = |table: &SourceTable| {
            let new = self.form(table)?;
            let Ok(old) = Encoder::form_of(recorded, table) else {
                let earlier = copy_of(self.progress, &table.name);
                return Some(self.change(table, Some(table), earlier, ChangeCause::Updated, RowEffect::Keys));
            };
            let mut different = old
                .columns
                .iter()
                .zip(&new.columns)
                .filter(|(old, new)| old != new)
                .peekable();
            let is_moved = old.partition_columns != new.partition_columns;
            let effect = if old.key != new.key || is_moved {
                RowEffect::Keys
            } else if different.peek().is_none() {
                return None;
            } else if different.any(|(old, _)| new.key_columns.contains(&old.name)) {
                RowEffect::Rows
            } else {
                RowEffect::Values
            };
            Some(UnloggedChange {
                table: table.name.clone(),
                cause: ChangeCause::Updated,
                effect,
                earlier: copy_of(self.progress, &table.name).cloned(),
                has_key: new.key.is_some(),
                had_key: old.key.is_some(),
                fault: (is_moved && old.key == new.key).then(|| FormatError::MovedKeys {
                    table: table.target_name().clone(),
                }),
            })
        };
        EventOutcome {
            progress: self.progress.clone(),
            changed: self.progress.tables.iter().filter_map(changed).collect(),
            removed: Vec::new(),
        }
    }

    fn apply(
        self,
        step: &DdlStep,
        ddl: &Ddl,
        outcome: &mut DdlOutcome,
        wanted: &TableSelector,
        touched: &mut Vec<Touched>,
    ) -> Result<(), Vec<Diagnostic>> {
        const OTHER_ROWS: Option<(ChangeCause, RowEffect)> = Some((ChangeCause::Statement, RowEffect::Rows));
        let in_place = |name: &TableName, change| Touched {
            from: Some(name.clone()),
            to: name.clone(),
            change,
        };
        match (step, ddl.resolved_table().cloned()) {
            (DdlStep::Create { table: name, .. }, Some(table)) => {
                outcome.put(table);
                touched.push(Touched {
                    from: None,
                    ..in_place(name, None)
                });
            }
            (DdlStep::Execute { table: name, .. }, Some(new)) => {
                let is_half_copied = outcome.copy(name).is_some_and(|row| !row.is_done && row.cursor.is_some());
                let key = self.form(&new).map(|form| form.key_columns).unwrap_or_default();
                let change = outcome.table(name).and_then(|old| {
                    let loses_cursor = is_half_copied && key_differs(old, &new);
                    let restart = loses_cursor.then_some((ChangeCause::Statement, RowEffect::Values));
                    row_effect::of_alteration(old, &new, ddl, &key).or(restart)
                });
                touched.push(in_place(name, change));
                outcome.invalidate_ghosts(name);
                outcome.put(new);
            }
            // The tool may have dropped or rewritten rows, whatever the change was.
            (DdlStep::Swap { table: name, ghost }, Some(new)) => {
                let key = self.form(&new).map(|form| form.key_columns).unwrap_or_default();
                let change = outcome.table(name).map(|old| row_effect::of_rewrite(old, &new, &key));
                touched.push(in_place(name, change.or(OTHER_ROWS)));
                outcome.invalidate_ghosts(name);
                outcome.put(new);
                outcome.forget_ghost(ghost);
            }
            (DdlStep::Exchange { .. } | DdlStep::Recopy { .. }, _) => {
                touched.extend(step.tables().into_iter().map(|name| in_place(name, OTHER_ROWS)));
            }
            (DdlStep::Truncate { table }, _) => {
                touched.push(in_place(table, Some((ChangeCause::Truncated, RowEffect::Rows))));
                outcome.invalidate_ghosts(table);
            }
            (DdlStep::Rename { pairs, moved }, _) => {
                outcome.rename(pairs, moved, wanted)?;
                let mut renamed = Vec::new();
                for (from, to) in moved {
                    let earlier = touched.extract_if(.., |each| each.to == *from).last();
                    let earlier = earlier.unwrap_or_else(|| in_place(from, None));
                    renamed.extend(to.clone().map(|to| Touched { to, ..earlier }));
                }
                touched.extend(renamed);
            }
            (DdlStep::Replace { table, by: Some(by) }, _) => {
                outcome.replace(by, ExistingRowsAction::None);
                touched.retain(|each| each.to != *table);
                touched.push(Touched {
                    from: None,
                    ..in_place(table, OTHER_ROWS)
                });
            }
            (DdlStep::Drop { table }, _) => outcome.remove(table),
            (DdlStep::Replace { table, by: None }, _) => outcome.remove_vanished(table),
            (DdlStep::AlterSchema { schema, collation }, _) => outcome.set_collation(schema, collation),
            (DdlStep::Catalog(change), _) => outcome.note(change, ddl),
            (DdlStep::Repoint { .. }, _) | (DdlStep::Create { .. } | DdlStep::Execute { .. } | DdlStep::Swap { .. }, None) => {}
        }
        Ok(())
    }

    /// Returns how the table `new` differs from what its topic holds. `vacated` are the tables that have lost their names.
    fn change_of(self, touched: &Touched, new: &SourceTable, vacated: &[&SourceTable]) -> Option<UnloggedChange> {
        let origin = touched.from.as_ref().and_then(|name| table_of(self.progress, name));
        let stayed = origin.filter(|old| self.have_same_rows(old, new));
        let replaced = vacated.iter().copied().find(|old| self.have_same_rows(old, new));
        let earlier = origin.or(replaced).and_then(|old| copy_of(self.progress, &old.name));
        let (cause, effect) = match (stayed, touched.change) {
            (Some(old), change) => {
                let forms = self.form(old).zip(self.form(new));
                let of_forms = forms.map_or(Some(RowEffect::Keys), |(old, new)| row_effect::of_forms(&old, &new));
                let effect = change.map(|(_, effect)| effect).max(of_forms)?;
                (change.map_or(ChangeCause::Statement, |(cause, _)| cause), effect)
            }
            (None, _) if origin.is_some() => (ChangeCause::Moved, RowEffect::Rows),
            (None, _) if replaced.is_some() || self.earlier_rows(new).is_some() => (ChangeCause::Statement, RowEffect::Rows),
            (None, Some(_)) => (ChangeCause::Joined, RowEffect::Rows),
            (None, None) => (ChangeCause::Created, RowEffect::Rows),
        };
        Some(self.change(new, stayed.or(replaced), earlier, cause, effect))
    }

    /// `old` is the definition with which the table's records in the topic were written, if the job has it.
    fn change(
        self,
        new: &SourceTable,
        old: Option<&SourceTable>,
        earlier: Option<&CopyRow>,
        cause: ChangeCause,
        effect: RowEffect,
    ) -> UnloggedChange {
        let new_form = self.form(new);
        let old_form = old.and_then(|old| self.form(old));
        let new_key = new_form.as_ref().and_then(|form| form.key.as_ref());
        let earlier_rows = self.earlier_rows(new);
        let has_rejoined = cause == ChangeCause::Joined && new_key.is_some() && earlier_rows.is_some();
        let (is_rekeyed, had_key) = match (&old_form, old, earlier_rows) {
            (Some(form), _, _) => (form.key.as_ref() != new_key, form.key.is_some()),
            // The options name a column by the name that it has only now.
            (None, Some(old), _) => (true, old.key.is_some()),
            (None, None, Some(rows)) => (rows.key.as_ref() != new_key, rows.key.is_some()),
            (None, None, None) => (false, true),
        };
        UnloggedChange {
            table: new.name.clone(),
            cause: if has_rejoined { ChangeCause::Rejoined } else { cause },
            effect: if is_rekeyed { RowEffect::Keys } else { effect },
            earlier: earlier.cloned(),
            has_key: new_key.is_some(),
            had_key,
            fault: old_form
                .as_ref()
                .zip(new_form.as_ref())
                .and_then(|(old, form)| changed_meaning(old, form, new)),
        }
    }

    /// Returns the removed or dormant table whose rows the topic has under this table's name.
    fn earlier_rows(&self, table: &SourceTable) -> Option<&RemovedTable> {
        self.ledger.earlier_rows(&RowOwner::new(self.records, table))
    }

    fn have_same_rows(self, one: &SourceTable, other: &SourceTable) -> bool {
        one.target_name() == other.target_name()
            && RowOwner::new(self.records, one).has_same_rows(&RowOwner::new(self.records, other))
    }

    fn form(self, table: &SourceTable) -> Option<TableForm> {
        Encoder::form_of(self.records, table).ok()
    }
}

/// Returns the fault if consumers would read a column's new values with its old scale or unit.
fn changed_meaning(old: &TableForm, new: &TableForm, table: &SourceTable) -> Option<FormatError> {
    old.columns.iter().find_map(|column| {
        Some(FormatError::ChangedMeaning {
            setting: column.misreading(new.column(&column.name)?)?,
            table: table.target_name().clone(),
            column: column.name.clone(),
        })
    })
}

/// Returns the definitions of each affected table before and after a schema change, in the form that consumers see.
pub(crate) fn affected_tables(ddl: &Ddl, before: &Progress, after: &Progress) -> Vec<(Option<TargetTable>, Option<TargetTable>)> {
    let is_renamed = ddl.steps.iter().any(|step| matches!(step, DdlStep::Rename { .. }));
    let names = ddl.steps.iter().flat_map(|step| match step {
        DdlStep::Rename { moved, .. } => moved.iter().map(|(from, to)| (from, to.as_ref())).collect(),
        DdlStep::Drop { table } => vec![(table, None)],
        DdlStep::Create { table, .. } => vec![(table, Some(table))],
        DdlStep::Execute { .. } if is_renamed => Vec::new(),
        DdlStep::Repoint { .. } | DdlStep::Catalog(_) => Vec::new(),
        step => step.tables().into_iter().map(|table| (table, Some(table))).collect(),
    });
    let shown = |progress, name| table_of(progress, name).map(|table| table.on_target());
    let tables = names.map(|(from, to)| (shown(before, from), to.and_then(|to| shown(after, to))));
    tables.filter(|(before, after)| before.is_some() || after.is_some()).collect()
}

pub(crate) fn table_of<'a>(progress: &'a Progress, name: &TableName) -> Option<&'a SourceTable> {
    progress.tables.iter().find(|table| table.name == *name)
}

pub(crate) fn copy_of<'a>(progress: &'a Progress, name: &TableName) -> Option<&'a CopyRow> {
    progress.copy.iter().find(|row| row.table == *name)
}
