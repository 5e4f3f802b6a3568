//! The planner's input besides the facts, and its results.

use std::collections::BTreeSet;
use std::fmt;

use itertools::Itertools;
use peer_schema::definition::ServerVersion;
use peer_schema::sql::name::TableName;
use peer_schema::table::{RowHistory, TargetRole};

use crate::ddl::DdlPolicy;
use crate::ddl::takeover::JournalEntry;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::redactable::Redactable;
use crate::ids::JobId;
use crate::job::ExistingTable;
use crate::planner::facts::Question;
use crate::planner::step::Step;
use crate::scope::ProtectedSchemas;

/// The job and its target.
#[derive(Clone, Debug)]
pub struct TargetSettings {
    pub job: JobId,
    pub server: ServerVersion,
    pub role: TargetRole,
    pub on_ddl: DdlPolicy,
    pub existing_table: ExistingTable,
    /// What the job's settings say about rows that it finds on the target.
    pub existing_rows: RowHistory,
    pub protected: ProtectedSchemas,
}

impl TargetSettings {
    /// Returns the default settings, which suffice for an event without steps.
    pub fn new(job: JobId, server: ServerVersion, role: TargetRole) -> Self {
        Self {
            job,
            server,
            role,
            on_ddl: DdlPolicy::default(),
            existing_table: ExistingTable::default(),
            existing_rows: RowHistory::default(),
            protected: ProtectedSchemas::default(),
        }
    }
}

#[derive(Debug)]
pub struct TargetPlan<T> {
    pub steps: Vec<Step>,
    pub notes: Vec<PlanNote>,
    /// What the job must record once the steps have run.
    pub outcome: T,
}

/// A line for the job's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanNote {
    pub is_warning: bool,
    pub table: Option<TableName>,
    pub message: &'static str,
    pub reason: Option<Redactable>,
}

impl<T> TargetPlan<T> {
    /// Returns the steps that remain if the plan replaces one that has failed after the steps `done`.
    pub fn steps_after(&self, done: &[Step]) -> &[Step] {
        let common = self.steps.iter().zip(done).take_while(|(step, done)| step == done).count();
        &self.steps[common..]
    }
}

impl<T> fmt::Display for TargetPlan<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, step) in (1..).zip(&self.steps) {
            writeln!(f, "{number}. {step}")?;
            let destroyed = step.destroys();
            if !destroyed.is_empty() {
                writeln!(f, "   destroys {}", destroyed.iter().format(", "))?;
            }
        }
        for note in &self.notes {
            let table = note.table.as_ref().map(|table| format!("{table}: ")).unwrap_or_default();
            let reason = note.reason.as_ref().map(|reason| format!(" ({})", reason.reveal()));
            writeln!(f, "{table}{}{}", note.message, reason.unwrap_or_default())?;
        }
        Ok(())
    }
}

/// Why there is no plan.
#[derive(Debug)]
pub enum Halt {
    /// Answer these questions, and plan again.
    Ask(BTreeSet<Question>),
    /// The job stops. Nothing has to be undone.
    Stop(Box<Diagnostic>),
    /// The job stops until an operator approves the statement. `entry` must first be committed to the journal.
    Pause {
        diagnostic: Box<Diagnostic>,
        entry: JournalEntry,
    },
}

pub(super) type Planned<T> = Result<T, Halt>;

impl From<Question> for Halt {
    fn from(question: Question) -> Self {
        Self::Ask(BTreeSet::from([question]))
    }
}

impl From<Diagnostic> for Halt {
    fn from(diagnostic: Diagnostic) -> Self {
        Self::Stop(Box::new(diagnostic))
    }
}

/// Collects independent results, and asks all their questions at once. A stop counts only if no earlier result is still open.
pub(super) fn gather<T>(results: impl IntoIterator<Item = Planned<T>>) -> Planned<Vec<T>> {
    let mut values = Vec::new();
    let mut open = BTreeSet::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(Halt::Ask(questions)) => open.extend(questions),
            Err(stop) if open.is_empty() => return Err(stop),
            Err(_) => break,
        }
    }
    if open.is_empty() { Ok(values) } else { Err(Halt::Ask(open)) }
}
