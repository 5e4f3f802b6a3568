//! The modelled target: it answers the planner's questions, and executes its steps.

use std::collections::{BTreeMap, HashSet};

use peer_replication::ddl::takeover::{Attempt, JournalEntry};
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_replication::ids::JobId;
use peer_replication::planner::{Halt, Notice, PlannerEvent, Question, Refusal, Step, TargetFacts, TargetSettings, plan};
use peer_replication::stream::Progress;
use peer_schema::definition::sql_mode;
use peer_schema::sql::name::TableName;
use peer_schema::table::target_table::{retired_name, staging_name};

use super::super::scenario::Statement;
use super::condition::contains;
use super::database::{Database, NO_SUCH_TABLE};
use crate::support::random::Random;

/// A job's rows in the meta schema.
#[derive(Debug, Default)]
pub struct JobRecord {
    pub progress: Progress,
    pub journal: Option<JournalEntry>,
    is_renamed: bool,
    shared_tables: HashSet<TableName>,
    pub lost_tables: HashSet<TableName>,
}

pub enum Crashes {
    Never,
    /// After each step that the event has not run before.
    AfterEachStep,
    /// After some of those steps.
    Sometimes(Random),
}

#[derive(Debug)]
pub enum Interruption {
    Crash,
    Stop(Diagnostic),
}

pub struct Target {
    pub database: Database,
    pub jobs: BTreeMap<JobId, JobRecord>,
    crashes: Crashes,
    /// The steps since the last commit.
    executed: Vec<Step>,
    /// The plans and stops so far.
    pub history: Vec<String>,
    /// What an application does between the planner's last question and the swap of a staging table.
    pub late_write: Option<Statement>,
}

enum Failure {
    Server(u16),
    Unexpected(Diagnostic),
}

impl Target {
    pub fn new(crashes: Crashes) -> Self {
        Self {
            database: Database::default(),
            jobs: BTreeMap::new(),
            crashes,
            executed: Vec::new(),
            history: Vec::new(),
            late_write: None,
        }
    }

    pub fn record(&mut self, job: &JobId) -> &mut JobRecord {
        self.jobs.entry(job.clone()).or_default()
    }

    /// Returns the progress, for a commit that ends an event.
    pub fn commit(&mut self, job: &JobId) -> &mut Progress {
        self.executed.clear();
        &mut self.record(job).progress
    }

    pub fn run<E: PlannerEvent>(
        &mut self,
        settings: &TargetSettings,
        event: &E,
        facts: &mut TargetFacts,
    ) -> Result<E::Outcome, Interruption> {
        let mut done = Vec::new();
        let mut refused: Option<(Step, Failure)> = None;
        loop {
            let plan = match plan(settings, event, facts) {
                Ok(plan) => plan,
                Err(Halt::Ask(questions)) => {
                    for question in &questions {
                        self.answer(&settings.job, question, facts)?;
                    }
                    continue;
                }
                Err(Halt::Stop(diagnostic)) => return Err(Interruption::Stop(*diagnostic)),
                Err(Halt::Pause { diagnostic, entry }) => {
                    // Otherwise, `peer resync --table` would restart the job, and so give the consent.
                    assert!(
                        diagnostic.fix.remedy().is_some_and(Remedy::is_consent),
                        "{}",
                        diagnostic.one_line().reveal()
                    );
                    self.record(&settings.job).journal = Some(entry);
                    return Err(Interruption::Stop(*diagnostic));
                }
            };
            self.history.extend(Some(plan.to_string()).filter(|text| !text.is_empty()));
            let steps = plan.steps_after(&done).to_vec();
            done.truncate(plan.steps.len() - steps.len());
            if let Some((step, failure)) = refused.take()
                && steps.first() == Some(&step)
            {
                return Err(self.give_up(&settings.job, &step, failure));
            }
            for step in steps {
                let Err(failure) = self.execute_honestly(settings, &step) else {
                    self.maybe_crash(&step)?;
                    done.push(step);
                    continue;
                };
                match (&step, &failure) {
                    (Step::Alter(alteration), Failure::Server(code)) => facts
                        .table_mut(&alteration.table)
                        .refusals
                        .push(Refusal::Statement(Some(*code))),
                    (Step::ExchangePartition { table, .. }, Failure::Server(code)) => {
                        facts.table_mut(table).refusals.push(Refusal::Statement(Some(*code)))
                    }
                    (Step::Expect { table, .. }, _) => facts.table_mut(table).refusals.push(Refusal::Definition),
                    _ => return Err(self.give_up(&settings.job, &step, failure)),
                }
                refused = Some((step, failure));
                break;
            }
            if refused.is_none() {
                facts.outdate(&plan.steps);
                return Ok(plan.outcome);
            }
        }
    }

    fn maybe_crash(&mut self, step: &Step) -> Result<(), Interruption> {
        let is_due = match &mut self.crashes {
            Crashes::Never => false,
            Crashes::AfterEachStep => true,
            Crashes::Sometimes(random) => random.below(3) == 0,
        };
        if !is_due || self.executed.contains(step) {
            return Ok(());
        }
        self.executed.push(step.clone());
        self.history.push(format!("crash after: {step}\n"));
        Err(Interruption::Crash)
    }

    fn give_up(&mut self, job: &JobId, step: &Step, failure: Failure) -> Interruption {
        let code = match failure {
            Failure::Server(code) => code,
            Failure::Unexpected(diagnostic) => return Interruption::Stop(diagnostic),
        };
        if let Some(entry) = self.record(job).journal.as_mut().filter(|_| step.is_journaled())
            && let Attempt::Begun { before } = entry.attempt.clone()
        {
            entry.attempt = Attempt::Refused { before };
        }
        refusal(code, &step.to_string())
    }

    fn answer(&mut self, job: &JobId, question: &Question, facts: &mut TargetFacts) -> Result<(), Interruption> {
        let missing = |code| refusal(code, "read a table");
        match question {
            Question::Lock(table) => facts.lock(table),
            Question::Journal => facts.journal = Some(self.record(job).journal.clone()),
            Question::IsRenamed => facts.is_renamed = Some(self.record(job).is_renamed),
            Question::SharedTables => facts.shared_tables = Some(self.record(job).shared_tables.clone()),
            Question::FoldsNames => facts.folds_names = Some(false),
            Question::Writers(table) => {
                let others = self.jobs.iter().filter(|(other, _)| *other != job);
                let all =
                    others.flat_map(|(other, record)| record.progress.tables.iter().map(move |own| (other.clone(), own.clone())));
                facts.table_mut(table).writers = Some(all.filter(|(_, own)| own.target_name() == table).collect());
            }
            Question::Exists(table) => facts.table_mut(table).exists = Some(self.database.tables.contains_key(table)),
            Question::Definition(table) => {
                facts.table_mut(table).definition = Some(self.database.tables.get(table).map(|table| table.definition.clone()));
            }
            Question::Search(name, search) => {
                let table = &*self.database.table(name).map_err(missing)?;
                let has_rows = table.rows.iter().any(|row| contains(&search.rows, table, row));
                facts.table_mut(name).searches.push((search.clone(), has_rows));
            }
            Question::RowCount(name) => {
                facts.table_mut(name).row_count = Some(self.database.table(name).map_err(missing)?.rows.len() as u64)
            }
            Question::Checksum(name) => {
                let rows = &self.database.table(name).map_err(missing)?.rows;
                facts.table_mut(name).checksum = Some(rows.iter().flat_map(|row| row.values()).sum::<i64>().unsigned_abs());
            }
        }
        Ok(())
    }

    /// Panics if a step that claims to destroy nothing removes a row or a column.
    fn execute_honestly(&mut self, settings: &TargetSettings, step: &Step) -> Result<(), Failure> {
        let cells = |database: &Database| -> usize {
            let visible = database.tables.iter().filter(|(name, _)| !name.table.starts_with('_'));
            visible
                .map(|(_, table)| table.rows.len() * table.definition.columns.len())
                .sum()
        };
        if let Some(write) = self.late_write.take_if(|_| matches!(step, Step::SwapStagingTable { .. })) {
            self.database.execute(&write).unwrap();
        }
        let before = cells(&self.database);
        self.execute(settings, step)?;
        assert!(
            cells(&self.database) >= before || !step.destroys().is_empty(),
            "`{step}` has destroyed data"
        );
        Ok(())
    }

    fn execute(&mut self, settings: &TargetSettings, step: &Step) -> Result<(), Failure> {
        let database = &mut self.database;
        match step {
            Step::RecordIntent { entry, .. } => {
                let record = self.record(&settings.job);
                (record.journal, record.is_renamed) = (Some(entry.clone()), false);
            }
            Step::Notify { notice, tables } => {
                for (job, table) in tables {
                    match notice {
                        Notice::SharedTable => self.record(job).shared_tables.insert(table.clone()),
                        Notice::LostRows => self.record(job).lost_tables.insert(table.clone()),
                    };
                }
            }
            Step::ForgetSharing(table) => drop(self.record(&settings.job).shared_tables.remove(table)),
            Step::CreateTable { table, .. } => database.create(&table.name, table.translated(settings.server))?,
            Step::CreateStagingTable {
                table, foreign_indexes, ..
            } => {
                let mut definition = table.translated(settings.server);
                let live = database.tables.get(&table.name).map(|live| &live.definition);
                definition
                    .indexes
                    .extend(foreign_indexes.iter().filter_map(|name| live?.index(name)).cloned());
                database.create(&staging_name(&table.name), definition)?;
            }
            Step::Alter(alteration) => {
                let table = database.table(&alteration.table)?;
                if let Some(sql) = alteration
                    .change()
                    .statement(&alteration.table, &alteration.current, settings.server)
                {
                    table.alter(
                        &sql,
                        &alteration.table,
                        alteration.session.has_mode(sql_mode::STRICT_ALL_TABLES),
                    )?;
                }
            }
            Step::Expect { table, expectation } => {
                let found = database
                    .tables
                    .get(table)
                    .map(|table| table.definition.clone())
                    .unwrap_or_default();
                expectation
                    .check(table, &found, settings.server)
                    .map_err(Failure::Unexpected)?;
            }
            Step::ExchangePartition { table, with, .. } => database.exchange_even_rows(table, with)?,
            Step::Rename(pairs) => {
                database.rename(pairs)?;
                self.record(&settings.job).is_renamed = true;
            }
            Step::SwapStagingTable { table, guard } => {
                let retired = retired_name(table);
                if let Some(staging) = database.tables.remove(&staging_name(table))
                    && let Some(old) = database.tables.insert(table.clone(), staging)
                {
                    assert!(database.tables.insert(retired.clone(), old).is_none());
                }
                if let Some((guard, old)) = guard.as_ref().zip(database.tables.get(&retired))
                    && old.rows.iter().any(|row| contains(&guard.rows, old, row))
                {
                    return Err(Failure::Unexpected(guard.stop.clone()));
                }
                database.tables.remove(&retired);
            }
            Step::DropStagingTable(table) => drop(database.tables.remove(&staging_name(table))),
            Step::DropTable(table) => drop(database.tables.remove(table)),
            Step::Truncate(table) | Step::Empty(table) => database.table(table)?.rows.clear(),
            Step::DeleteRows { table, rows } => {
                let table = database.table(table)?;
                let old = table.clone();
                table.rows.retain(|row| !contains(rows, &old, row));
            }
            Step::MarkRows {
                table, rows, columns, ..
            } => {
                let table = database.table(table)?;
                let old = table.clone();
                for row in table.rows.iter_mut().filter(|row| contains(rows, &old, row)) {
                    row.extend(columns.iter().map(|column| (column.clone(), 1)));
                }
            }
            // The model has no views, schemas, counters or constraints.
            Step::DropViews(_)
            | Step::CreateSchema { .. }
            | Step::SetCollation { .. }
            | Step::RaiseCounter { .. }
            | Step::ReleaseConstraints { .. }
            | Step::RestoreConstraints(_)
            | Step::RestoreForeignKey { .. }
            | Step::RepointForeignKey { .. }
            | Step::UpdateReferences { .. } => {}
            Step::CreateInParallel(_) | Step::SwapRebuiltTable(_) => panic!("no sequence can cause `{step}`"),
        }
        Ok(())
    }
}

impl From<u16> for Failure {
    fn from(code: u16) -> Self {
        Self::Server(code)
    }
}

/// Returns the stop for a server's error. Only a missing table has a fix that needs no judgment.
pub fn refusal(code: u16, attempt: &str) -> Interruption {
    let sentence = format!("error {code} in the attempt to {attempt}");
    Interruption::Stop(match code {
        NO_SUCH_TABLE => Diagnostic::stating(ErrorCode::TargetTableMissing, "table", sentence, Remedy::ResyncTable),
        _ => Diagnostic::stating(ErrorCode::StatementRefused, "table", sentence, "remove the cause"),
    })
}
