//! A plan in the making. It answers questions about the target as it will be after the steps so far.

use std::borrow::Cow;
use std::collections::HashMap;

use peer_schema::definition::TableDefinition;
use peer_schema::sql::name::TableName;
use peer_schema::table::TableSchema;

use crate::contract::RowSet;
use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Diagnostic, ErrorCode};
use crate::ids::JobId;
use crate::planner::facts::{Fact, ObservedTable, Question, Refusal, RowSearch, TargetFacts};
use crate::planner::plan::{Halt, Plan, PlanNote, Planned, TargetSettings};
use crate::planner::step::Step;

/// Something that happens to the job's tables.
pub trait Event {
    /// What the job must record afterwards.
    type Outcome;

    #[doc(hidden)]
    fn draft(&self, draft: &mut Draft<'_>) -> Result<Self::Outcome, Halt>;
}

/// Decides what happens to the target's tables.
///
/// # Errors
/// A fact is missing, or the job must stop.
pub fn plan<E: Event>(settings: &TargetSettings, event: &E, facts: &TargetFacts) -> Result<Plan<E::Outcome>, Halt> {
    let mut draft = Draft {
        settings,
        facts,
        steps: Vec::new(),
        notes: Vec::new(),
        pending: HashMap::new(),
    };
    let outcome = event.draft(&mut draft)?;
    Ok(Plan {
        steps: draft.steps,
        notes: draft.notes,
        outcome,
    })
}

#[derive(Debug)]
pub struct Draft<'a> {
    pub(super) settings: &'a TargetSettings,
    pub(super) facts: &'a TargetFacts,
    steps: Vec<Step>,
    notes: Vec<PlanNote>,
    /// The tables that the steps so far have changed.
    pending: HashMap<TableName, PendingTable>,
}

#[derive(Clone, Debug)]
enum PendingTable {
    Gone,
    Created(TableDefinition),
    /// The table that the facts know by this name, and its new definition if it has been altered.
    Stored(TableName, Option<TableDefinition>),
}

impl<'a> Draft<'a> {
    /// Appends a step, unless it would change a table that the job may not write to.
    pub(super) fn push(&mut self, step: Step) -> Planned<()> {
        for table in step.tables() {
            self.require_writable(table)?;
        }
        match &step {
            Step::DropTable(table) => {
                self.pending.insert(table.clone(), PendingTable::Gone);
            }
            Step::CreateTable { table, .. } => {
                let created = PendingTable::Created(table.translated(self.settings.server));
                self.pending.insert(table.name.clone(), created);
            }
            Step::Alter(alteration) => {
                let altered = match self.state(&alteration.table).into_owned() {
                    PendingTable::Stored(name, _) => PendingTable::Stored(name, Some(alteration.after.clone())),
                    PendingTable::Gone | PendingTable::Created(_) => PendingTable::Created(alteration.after.clone()),
                };
                self.pending.insert(alteration.table.clone(), altered);
            }
            Step::Rename(pairs) => {
                for (from, to) in pairs {
                    let moved = self.state(from).into_owned();
                    self.pending.insert(from.clone(), PendingTable::Gone);
                    self.pending.insert(to.clone(), moved);
                }
            }
            _ => {}
        }
        self.steps.push(step);
        Ok(())
    }

    pub(super) fn require_writable(&self, table: &TableName) -> Planned<()> {
        let refusal = |violation| Diagnostic {
            code: ErrorCode::Unsuitable,
            ..violation
        };
        Ok(self.settings.protected.check_writable(table).map_err(refusal)?)
    }

    pub(super) fn inform(&mut self, table: &TableName, message: &'static str, reason: Option<Redactable>) {
        self.notes.push(PlanNote {
            is_warning: false,
            table: Some(table.clone()),
            message,
            reason,
        });
    }

    pub(super) fn warn(&mut self, table: Option<&TableName>, message: &'static str, reason: Option<Redactable>) {
        self.notes.push(PlanNote {
            is_warning: true,
            table: table.cloned(),
            message,
            reason,
        });
    }

    fn state(&self, name: &TableName) -> Cow<'_, PendingTable> {
        let unchanged = || Cow::Owned(PendingTable::Stored(name.clone(), None));
        self.pending.get(name).map_or_else(unchanged, Cow::Borrowed)
    }

    fn fact<T>(
        &self,
        name: &TableName,
        read: impl FnOnce(&'a ObservedTable) -> Fact<T>,
        question: impl FnOnce(TableName) -> Question,
    ) -> Planned<T> {
        let answer = self.facts.table(name).and_then(read);
        answer.ok_or_else(|| question(name.clone()).into())
    }

    /// Whether a table or a view has this name.
    pub(super) fn exists(&self, name: &TableName) -> Planned<bool> {
        let has_definition = |table: &ObservedTable| matches!(table.definition, Some(Some(_))).then_some(true);
        match &*self.state(name) {
            PendingTable::Gone => Ok(false),
            PendingTable::Created(_) => Ok(true),
            PendingTable::Stored(name, _) => self.fact(name, |table| table.exists.or(has_definition(table)), Question::Exists),
        }
    }

    /// Returns `None` if there is no such table.
    pub(super) fn definition(&self, name: &TableName) -> Planned<Option<TableDefinition>> {
        let read = |table: &ObservedTable| match table.exists {
            Some(false) => Some(None),
            _ => table.definition.clone(),
        };
        match self.state(name).into_owned() {
            PendingTable::Gone => Ok(None),
            PendingTable::Created(definition) | PendingTable::Stored(_, Some(definition)) => Ok(Some(definition)),
            PendingTable::Stored(name, None) => self.fact(&name, read, Question::Definition),
        }
    }

    /// Searches the committed rows, which may take long.
    pub(super) fn has_rows(&self, name: &TableName, rows: RowSet) -> Planned<bool> {
        self.search(name, rows, false)
    }

    /// Like `has_rows`, but also finds uncommitted rows.
    pub(super) fn may_have_rows(&self, name: &TableName, rows: RowSet) -> Planned<bool> {
        self.search(name, rows, true)
    }

    fn search(&self, name: &TableName, rows: RowSet, includes_uncommitted: bool) -> Planned<bool> {
        let PendingTable::Stored(name, _) = &*self.state(name) else {
            return Ok(false);
        };
        let search = RowSearch {
            rows,
            includes_uncommitted,
        };
        let read = |table: &ObservedTable| Some(table.searches.iter().find(|(done, _)| *done == search)?.1);
        self.fact(name, read, |name| Question::Search(name, search.clone()))
    }

    pub(super) fn row_count(&self, name: &TableName) -> Planned<u64> {
        self.fact(name, |table| table.row_count, Question::RowCount)
    }

    pub(super) fn checksum(&self, name: &TableName) -> Planned<u64> {
        self.fact(name, |table| table.checksum, Question::Checksum)
    }

    pub(super) fn writers_of_other_jobs(&self, name: &TableName) -> Planned<&'a [(JobId, TableSchema)]> {
        self.fact(name, |table| table.writers.as_deref(), Question::Writers)
    }

    /// Lets one job at a time change a merged table. The next one derives the table's definition from this job's record.
    pub(super) fn lock(&self, name: &TableName) -> Planned<()> {
        self.fact(name, |table| table.is_locked.then_some(()), Question::Lock)
    }

    pub(super) fn is_known_as_shared(&self, name: &TableName) -> Planned<bool> {
        let is_forgotten = self
            .steps
            .iter()
            .any(|step| matches!(step, Step::ForgetSharing(table) if table == name));
        let shared = self.facts.shared_tables.as_ref().ok_or(Question::SharedTables)?;
        Ok(shared.contains(name) && !is_forgotten)
    }

    pub(super) fn is_created_in_parallel(&self, name: &TableName) -> bool {
        self.facts.table(name).is_some_and(|table| table.is_created)
    }

    pub(super) fn refusals(&self, name: &TableName) -> &'a [Refusal] {
        self.facts.table(name).map_or(&[], |table| &table.refusals)
    }
}
