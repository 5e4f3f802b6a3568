//! A plan in the making. It answers questions about the target as it will be after the steps so far.

use std::borrow::Cow;
use std::collections::HashMap;

use peer_schema::definition::TableDefinition;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use peer_schema::table::reshape::name_after;

use crate::contract::RowSet;
use crate::ddl::takeover::JournalEntry;
use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Diagnostic, ErrorCode};
use crate::ids::JobId;
use crate::planner::facts::{FoundTable, MaybeRead, Question, Refusal, RowProbe, TargetFacts};
use crate::planner::plan::{Halt, PlanNote, Planned, TargetPlan, TargetSettings};
use crate::planner::step::Step;

/// Something that happens to the job's tables.
pub trait PlannerEvent {
    /// What the job must record afterwards.
    type Outcome;

    #[doc(hidden)]
    fn draft(&self, draft: &mut Draft<'_>) -> Result<Self::Outcome, Halt>;
}

/// Decides what happens to the target's tables.
///
/// # Errors
/// A fact is missing, or the job must stop.
pub fn plan<E: PlannerEvent>(settings: &TargetSettings, event: &E, facts: &TargetFacts) -> Result<TargetPlan<E::Outcome>, Halt> {
    let mut draft = Draft {
        settings,
        facts,
        steps: Vec::new(),
        notes: Vec::new(),
        pending: HashMap::new(),
        renames: Vec::new(),
    };
    let outcome = event.draft(&mut draft)?;
    Ok(TargetPlan {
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
    /// What the steps so far have renamed, in order.
    renames: Vec<(TableName, TableName)>,
}

#[derive(Clone, Debug)]
enum PendingTable {
    Gone,
    Created(TableDefinition),
    /// The table that the facts know by this name, and its new definition if it has been altered.
    Stored(TableName, Option<TableDefinition>),
}

impl PendingTable {
    fn definition_mut(&mut self) -> Option<&mut TableDefinition> {
        match self {
            Self::Created(definition) | Self::Stored(_, Some(definition)) => Some(definition),
            Self::Gone | Self::Stored(_, None) => None,
        }
    }
}

impl<'a> Draft<'a> {
    pub(super) fn journal(&self) -> Planned<Option<&JournalEntry>> {
        Ok(self.facts.journal.as_ref().ok_or(Question::Journal)?.as_ref())
    }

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
                    self.rename(from, to);
                }
            }
            _ => {}
        }
        self.steps.push(step);
        Ok(())
    }

    /// The server updates the foreign keys that refer to a renamed table, and the names that it has derived from the table's.
    fn rename(&mut self, from: &TableName, to: &TableName) {
        let mut moved = self.state(from).into_owned();
        if let Some(definition) = moved.definition_mut() {
            definition.rename_constraints(&from.table, &to.table);
        }
        self.pending.insert(from.clone(), PendingTable::Gone);
        self.pending.insert(to.clone(), moved);
        for definition in self.pending.values_mut().filter_map(PendingTable::definition_mut) {
            definition.map_parents(|parent| Some(if parent == from { to } else { parent }.clone()));
        }
        self.renames.push((from.clone(), to.clone()));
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
        read: impl FnOnce(&'a FoundTable) -> MaybeRead<T>,
        question: impl FnOnce(TableName) -> Question,
    ) -> Planned<T> {
        let answer = self.facts.table(name).and_then(read);
        answer.ok_or_else(|| question(name.clone()).into())
    }

    /// Whether a table or a view has this name.
    pub(super) fn exists(&self, name: &TableName) -> Planned<bool> {
        let has_definition = |table: &FoundTable| matches!(table.definition, Some(Some(_))).then_some(true);
        match &*self.state(name) {
            PendingTable::Gone => Ok(false),
            PendingTable::Created(_) => Ok(true),
            PendingTable::Stored(name, _) => self.fact(name, |table| table.exists.or(has_definition(table)), Question::Exists),
        }
    }

    /// Whether a table has this name, and not a view.
    pub(super) fn has_table(&self, name: &TableName) -> Planned<bool> {
        let is_view = match &*self.state(name) {
            PendingTable::Stored(name, _) => self.facts.table(name).is_some_and(|table| table.is_view),
            PendingTable::Gone | PendingTable::Created(_) => false,
        };
        Ok(self.exists(name)? && !is_view)
    }

    /// Returns `None` if there is no such table.
    pub(super) fn definition(&self, name: &TableName) -> Planned<Option<TableDefinition>> {
        let read = |table: &FoundTable| match table.exists {
            Some(false) => Some(None),
            _ => table.definition.clone(),
        };
        match self.state(name).into_owned() {
            PendingTable::Gone => Ok(None),
            PendingTable::Created(definition) | PendingTable::Stored(_, Some(definition)) => Ok(Some(definition)),
            PendingTable::Stored(stored, None) => Ok(self.fact(&stored, read, Question::Definition)?.map(|mut definition| {
                definition.rename_constraints(&stored.table, &name.table);
                definition.map_parents(|parent| Some(name_after(parent, &self.renames)));
                definition
            })),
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

    /// Returns the rows that the table has now, and that will be among `rows` once the steps so far have run.
    fn before_steps(&self, name: &TableName, mut rows: RowSet) -> RowSet {
        let mut name = name;
        for step in self.steps.iter().rev() {
            match step {
                Step::DeleteRows { table, rows: deleted } if table == name => rows = rows.and(deleted.clone().complement()),
                Step::MarkRows {
                    table,
                    rows: marked,
                    columns,
                    ..
                } if table == name => rows = rows.before_marking(marked, columns),
                Step::Truncate(table) | Step::Empty(table) if table == name => return RowSet::Empty,
                Step::Rename(pairs) => {
                    name = pairs
                        .iter()
                        .rfold(name, |name, (from, to)| if name == to { from } else { name })
                }
                _ => {}
            }
        }
        rows
    }

    fn search(&self, name: &TableName, rows: RowSet, includes_uncommitted: bool) -> Planned<bool> {
        let rows = self.before_steps(name, rows);
        let PendingTable::Stored(name, _) = &*self.state(name) else {
            return Ok(false);
        };
        let search = RowProbe {
            rows,
            includes_uncommitted,
        };
        let read = |table: &FoundTable| Some(table.searches.iter().find(|(done, _)| *done == search)?.1);
        self.fact(name, read, |name| Question::Search(name, search.clone()))
    }

    pub(super) fn row_count(&self, name: &TableName) -> Planned<u64> {
        self.fact(name, |table| table.row_count, Question::RowCount)
    }

    pub(super) fn checksum(&self, name: &TableName) -> Planned<u64> {
        self.fact(name, |table| table.checksum, Question::Checksum)
    }

    pub(super) fn writers_of_other_jobs(&self, name: &TableName) -> Planned<&'a [(JobId, SourceTable)]> {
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
