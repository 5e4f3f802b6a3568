//! The steps of one seed: a few rounds, each of which ends with a comparison of all targets.

mod accidents;
mod backup;
mod commands;
mod database;
mod extra_tables;
mod foreign;
mod neighbor;
mod schema_changes;
mod stop;
mod writes;

use peer_replication::stream::TransactionSet;

use crate::combinations::operator::Operator;
use crate::combinations::oracle::{Comparison, OWN};
use crate::combinations::site::{Site, Sites};
use crate::combinations::topology::{Job, Kind, Table, Topology};
use crate::combinations::{Failure, Outcome, variable};
use crate::support::random::Random;
use database::Databases;

const ROUNDS: usize = 3;
const STEPS_PER_ROUND: u64 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Several rounds with steps of all kinds, next to a `neighbor`.
    Mixed,
    /// The one round of `stop`.
    DuringStop,
}

pub struct Scenario<'a> {
    mode: Mode,
    db: Databases<'a>,
    operator: Operator,
    /// Silent damage that the operator must repair at the end of the round.
    damage: Option<accidents::Damage>,
    /// Whether a target has lost its meta schema in this round.
    has_lost_progress: bool,
}

impl<'a> Scenario<'a> {
    pub fn new(seed: u64, mode: Mode, sites: &'a Sites) -> Self {
        let mut random = Random(seed);
        let topology = Topology::draw(seed, &mut random);
        sites.use_mariadb(topology.mariadb_site());
        Self {
            mode,
            db: Databases::new(topology, sites, random),
            operator: Operator::new(),
            damage: None,
            has_lost_progress: false,
        }
    }

    pub fn run(&mut self) -> Outcome {
        self.start()?;
        if self.mode == Mode::DuringStop {
            stop::run(self)?;
            return self.compare();
        }
        for round in 0..ROUNDS {
            self.operator.begin_round();
            if round == 1 && self.db.topology.restores_target() {
                backup::restore_target(self)?;
            } else {
                self.run_round()?;
            }
            self.compare()?;
        }
        Ok(())
    }

    fn start(&mut self) -> Outcome {
        self.db.create_tables();
        if self.mode == Mode::Mixed {
            neighbor::start(self)?;
        }
        for (index, job) in self.db.topology.jobs().into_iter().enumerate() {
            self.operator.run(&["submit", &self.job_file(job)])?;
            if index == 0 {
                self.db.write_some();
            }
            if job.target == Site::A {
                // This job starts at the end of the binary log, so it would miss an earlier mark.
                self.operator.drive(job, |status| status["state"] == "streaming")?;
            }
            self.await_job(job)?;
        }
        // Rows that are deleted before they are copied never reach an archive.
        self.db.mark_gap();
        self.compare()
    }

    fn run_round(&mut self) -> Outcome {
        let accident_step = self.db.random.below(STEPS_PER_ROUND + 1);
        for step in 0..STEPS_PER_ROUND {
            self.db.write_some();
            if step == accident_step {
                accidents::cause(self)?;
            } else if self.db.random.below(2) == 0 {
                schema_changes::make(self)?;
            } else {
                commands::run(self)?;
            }
        }
        self.db.write_some();
        self.settle()?;
        if let Some(damage) = self.damage.take() {
            accidents::repair(self, damage)?;
            self.settle()?;
        }
        self.excuse_missed_column_changes();
        if accident_step < STEPS_PER_ROUND && self.operator.may_have_skipped {
            self.db.mark_gap();
        }
        Ok(())
    }

    fn excuse_missed_column_changes(&mut self) {
        let has_lost_progress = std::mem::take(&mut self.has_lost_progress);
        let topology = &self.db.topology;
        for (table, model) in &mut self.db.models {
            let keeps_lost_columns =
                topology.keeps_history(*table) || topology.is_merged() || topology.on_drop_column() == "pause";
            if has_lost_progress || self.operator.has_resynced && keeps_lost_columns {
                model.missed_columns.append(&mut model.changed_columns);
            }
        }
    }

    /// Waits until every job has applied everything. The repair of one job can stop another.
    fn settle(&mut self) -> Outcome {
        if self.mode == Mode::Mixed {
            neighbor::await_new_row(self)?;
        }
        let jobs = self.db.topology.jobs();
        loop {
            let stops = self.operator.stops.len();
            jobs.iter().try_for_each(|job| self.await_job(*job))?;
            if jobs.len() == 1 || self.operator.stops.len() == stops {
                return Ok(());
            }
        }
    }

    /// Waits until the job says that it is up to date. A position alone would prove nothing after a reset of the source, so a new
    /// row must also have arrived.
    fn await_job(&mut self, job: Job) -> Outcome {
        match self.drive_to_mark(job) {
            Err(Failure::DeadEnd(error)) if !self.operator.suggested_sql(job).is_empty() => {
                foreign::follow_sql_advice(self, job, error)?;
                self.await_job(job)
            }
            // A job that has not seen a statement cannot tell where a new column's values come from, and asks for a list of columns.
            Err(Failure::DeadEnd(error))
                if error.contains("PEER1126") && self.operator.has_resynced && self.db.topology.listed_columns.is_empty() =>
            {
                self.operator.stops.push("a list of columns".into());
                for table in self.db.topology.tables() {
                    let columns = self
                        .db
                        .session(job.source)
                        .column(&format!("SHOW COLUMNS FROM {}", table.name()));
                    self.db.topology.listed_columns.insert(*table, columns);
                }
                self.operator.run(&["submit", &self.job_file(job), "--update"])?;
                self.operator.run(&["restart", job.name])?;
                self.await_job(job)?;
                self.db.topology.listed_columns.clear();
                self.db.mark_gap();
                self.operator.run(&["submit", &self.job_file(job), "--update"])?;
                self.drive_to_mark(job)
            }
            outcome => outcome,
        }
    }

    fn drive_to_mark(&mut self, job: Job) -> Outcome {
        self.flush_journal();
        let (mark, executed) = self.db.write_mark(job.source);
        self.operator.drive(job, |status| {
            let applied = TransactionSet::parse(status["position"]["applied"].as_str().unwrap_or_default()).unwrap();
            let is_copied = status["copy"]["tables_done"] == status["copy"]["tables"];
            status["state"] == "streaming" && is_copied && executed.is_subset_of(&applied) && self.db.has_mark(job.target, mark)
        })
    }

    /// In a pair, waits for the writes of the second site, which then writes nothing until the end of the round. Schema changes
    /// require that (docs/guides/two-way.md), and a resynchronization after an accident could otherwise choose no winner.
    fn quiesce_second_site(&mut self) -> Outcome {
        if std::mem::take(&mut self.db.is_second_site_writing) {
            self.settle()?;
        }
        Ok(())
    }

    fn compare(&mut self) -> Outcome {
        let db = &mut self.db;
        for (table, model) in &mut db.models {
            // An approval names only the first of the columns that it discards.
            if self
                .operator
                .discarded_columns
                .iter()
                .any(|name| model.known_columns.contains(name))
            {
                model.known_columns.clear();
            }
            for target in db.topology.targets() {
                let comparison = Comparison {
                    topology: &db.topology,
                    sessions: &mut db.sessions,
                    model,
                    table: *table,
                    target: *target,
                };
                let (leftovers, archived) = comparison.run()?;
                model.confirm(leftovers);
                model.archived = archived;
            }
            model.known_columns = db
                .sessions
                .get_mut(&Site::B)
                .unwrap()
                .column(&format!("SHOW COLUMNS FROM {}", table.name()));
        }
        foreign::write_rows(db);
        if db.models[&Table::Names].is_wider {
            db.run(Site::B, &format!("UPDATE names SET {OWN} = id"));
        }
        db.is_second_site_writing = db.topology.kind == Kind::Pair;
        Ok(())
    }

    fn job_file(&self, job: Job) -> String {
        let path = self.operator.peers.key_file().with_file_name(format!("{}.toml", job.name));
        std::fs::write(&path, self.db.topology.job_file(job, self.db.sites)).unwrap();
        path.display().to_string()
    }

    fn draw_job(&mut self) -> Job {
        self.db.pick(&self.db.topology.jobs())
    }

    /// Returns the operator, whose journal then includes the statements so far.
    fn operator(&mut self) -> &mut Operator {
        self.flush_journal();
        &mut self.operator
    }

    fn flush_journal(&mut self) {
        self.operator.journal.append(&mut self.db.journal);
    }

    /// Returns the topology and the steps so far, and the peer's log if it was requested.
    pub fn report(&mut self) -> String {
        self.flush_journal();
        for (site, session) in &mut self.db.sessions {
            for file in session.column("SHOW BINARY LOGS") {
                let events = session.records::<6>(&format!("SHOW BINLOG EVENTS IN '{file}'"));
                let alterations = events
                    .iter()
                    .map(|[.., text]| text)
                    .filter(|text| text.contains("ALTER TABLE"));
                self.operator
                    .journal
                    .extend(alterations.map(|sql| format!("-- logged on {site:?}: {sql}")));
            }
        }
        let log = variable("LOG")
            .map(|_| self.operator.peers.members[0].log())
            .unwrap_or_default();
        format!("  {:?}\n  {}\n{log}", self.db.topology, self.operator.journal.join("\n  "))
    }

    /// Cleans the servers for the next seed, and returns the error codes of the stops.
    pub fn finish(mut self) -> Vec<String> {
        self.operator.peers.kill_all();
        self.db.clean_up();
        self.operator.stops
    }
}
