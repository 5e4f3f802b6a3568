//! A round in which the first job stops, and its source goes on with migrations, restarts and crashes. One `peer resync JOB` must then
//! make the targets equal without another stop of that job.

use crate::combinations::Outcome;
use crate::combinations::scenario::extra_tables::ExtraTables;
use crate::combinations::scenario::{Scenario, accidents, commands, schema_changes};
use crate::combinations::site::{Shutdown, Site};
use crate::combinations::topology::{Job, Kind};
use crate::support::wait::until;

const JOB: Job = Job::FIRST;
const EVENTS_BEFORE_REQUEST: usize = 4;
const EVENTS_AFTER_REQUEST: usize = 3;

struct StopRound<'a, 'b> {
    scenario: &'a mut Scenario<'b>,
    tables: ExtraTables,
    /// Whether the backlog has something that no job can apply. Otherwise an archive must receive all of it.
    has_obstacle: bool,
}

pub fn run(scenario: &mut Scenario<'_>) -> Outcome {
    scenario.db.is_second_site_writing = false;
    let mut tables = ExtraTables::default();
    tables.create(&mut scenario.db);
    scenario.settle()?;
    let round = StopRound {
        scenario,
        tables,
        has_obstacle: false,
    };
    round.run()
}

impl StopRound<'_, '_> {
    fn run(mut self) -> Outcome {
        self.stop_job()?;
        for _ in 0..EVENTS_BEFORE_REQUEST {
            self.cause_event(true)?;
        }
        // Without a pause, the later events race with the resynchronization.
        let is_paused = self.scenario.db.random.below(3) > 0;
        if is_paused {
            self.scenario.operator().run(&["pause", JOB.name])?;
        }
        commands::resync(self.scenario, JOB, None)?;
        for _ in 0..EVENTS_AFTER_REQUEST {
            self.cause_event(is_paused)?;
        }
        self.scenario.operator.repaired_job = Some(JOB.name);
        self.scenario.operator.has_resynced = self.has_obstacle;
        self.scenario.settle()?;
        if self.has_obstacle {
            self.scenario.db.mark_gap();
        }
        self.scenario.excuse_missed_column_changes();
        self.tables.compare(&mut self.scenario.db, self.has_obstacle)
    }

    fn stop_job(&mut self) -> Outcome {
        let scenario = &mut *self.scenario;
        let table = self.tables.draw(&mut scenario.db);
        match scenario.db.random.below(8) {
            0 => return scenario.operator().run(&["stop", JOB.name, "--fence"]),
            1 => {
                self.has_obstacle = true;
                accidents::write_in_statement_format(scenario);
            }
            2 => {
                self.has_obstacle = true;
                accidents::purge_logs(scenario, JOB)?;
            }
            3 | 4 => {
                accidents::run_on_target(scenario, &format!("DROP TABLE {table}"));
                let statement = scenario.db.pick(&["ALTER TABLE {} ADD KEY (w)", "UPDATE {} SET w = w + 1"]);
                scenario.db.run(Site::A, &statement.replace("{}", &table));
            }
            _ => {
                accidents::run_on_target(scenario, &format!("DELETE FROM {table}"));
                scenario.db.run(Site::A, &format!("UPDATE {table} SET w = w + 1"));
            }
        }
        let operator = scenario.operator();
        let code = until("the job stops", || {
            operator.status(JOB).ok()?["failure"]["code"].as_str().map(str::to_owned)
        });
        operator.note(&format!("-- {} has stopped with {code}", JOB.name));
        operator.stops.push(code);
        Ok(())
    }

    /// Obstacles are drawn only where the resynchronization may skip them (docs/algorithms/resync.md#backlog).
    fn cause_event(&mut self, is_stopped: bool) -> Outcome {
        let db = &mut self.scenario.db;
        let may_obstruct = is_stopped && db.topology.is_mirror();
        // A job refuses to rename or drop a table that other shards may write to.
        let is_shared = db.topology.is_merged() || db.topology.has_origin();
        match db.random.below(12) {
            0 => db.restart(Site::A, Shutdown::Orderly),
            1 => db.restart(Site::A, Shutdown::Crash),
            2 | 3 if may_obstruct || !is_shared => {
                self.has_obstacle |= is_shared;
                self.tables.rename(db);
            }
            4 if !is_shared => self.tables.drop_one(db),
            5 if !is_shared && db.topology.kind != Kind::Archive => self.tables.swap(db),
            6 if may_obstruct => {
                self.has_obstacle = true;
                accidents::write_in_statement_format(self.scenario);
            }
            7 => self.tables.alter(db),
            8 | 9 => schema_changes::make(self.scenario)?,
            _ => self.tables.create(db),
        }
        self.tables.write(&mut self.scenario.db);
        self.scenario.db.write_some();
        Ok(())
    }
}
