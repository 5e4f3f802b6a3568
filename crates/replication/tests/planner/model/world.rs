//! The model as a testbed.

use std::collections::BTreeMap;

use peer_replication::diagnostic::{ActionLine, Diagnostic, ErrorCode, Remedy};
use peer_replication::scope::ALL_TABLES;

use super::super::scenario::{Setup, Snapshot, Statement, Stop, Testbed, short_name};
use super::database::{SCHEMA, qualified};
use super::executor::{Crashes, Interruption, Target};
use super::sink::Sink;
use super::source::{Source, gtid};

pub struct World {
    source: Source,
    target: Target,
    sinks: Vec<Sink>,
    /// Whether the operator has taken a table away from its writers.
    has_moved_table: bool,
    /// The table that the last stop's fix names with `--table`.
    named_table: Option<String>,
}

impl World {
    pub fn new(crashes: Crashes) -> Self {
        Self {
            source: Source::default(),
            target: Target::new(crashes),
            sinks: Vec::new(),
            has_moved_table: false,
            named_table: None,
        }
    }

    /// Returns the statements, plans and stops so far.
    pub fn history(&self) -> String {
        self.target.history.concat()
    }

    /// Runs the first job up to its next crash.
    pub fn run_until_crash(&mut self) {
        let outcome = self.sinks[0].run(&self.source, &mut self.target, true);
        assert!(matches!(outcome, Err(Interruption::Crash)), "{}", self.history());
    }

    /// Runs a statement on the target just before the next swap, too late for the planner to see its effect.
    pub fn write_late(&mut self, statement: Statement) {
        self.target.late_write = Some(statement);
    }

    fn stop(&mut self, job: usize, diagnostic: &Diagnostic) -> Stop {
        let is_damage = [ErrorCode::RowConflict, ErrorCode::TargetTableMissing].contains(&diagnostic.code);
        assert!(self.has_moved_table || !is_damage, "{}", diagnostic.one_line().reveal());
        self.named_table = diagnostic.subjects.source_table.as_ref().map(ToString::to_string);
        let text = format!(
            "job{job}: {}; {} {}",
            diagnostic.one_line().reveal(),
            diagnostic.fix.sentence().reveal(),
            self.named_table.as_deref().unwrap_or_default()
        );
        self.target.history.push(format!("stop of {text}\n"));
        let sql = diagnostic.fix.lines().into_iter().filter_map(|line| match line {
            ActionLine::Command(command) => Some(command.split_once(';')?.0.to_owned()),
            ActionLine::Prose(_) => None,
        });
        Stop {
            job,
            text,
            sql: sql.collect(),
            remedy: diagnostic.fix.remedy(),
        }
    }
}

impl Testbed for World {
    fn on_source(&mut self, statement: &Statement) -> bool {
        let is_executed = self.source.execute(statement);
        if let (Statement::Ddl(sql), true) = (statement, is_executed) {
            self.target.history.push(format!("source: {sql}\n"));
        }
        is_executed
    }

    fn on_target(&mut self, statement: &Statement) -> bool {
        self.target.history.push(format!("target: {statement:?}\n"));
        self.target.database.execute(statement).is_ok()
    }

    fn submit(&mut self, setup: &Setup) {
        for (number, rules) in setup.rules(SCHEMA).iter().enumerate() {
            if number == self.sinks.len() {
                self.sinks.push(Sink::new(number, setup));
            }
            self.sinks[number].update(setup, rules);
        }
    }

    fn request_resync(&mut self) {
        self.sinks[0].request_resync(ALL_TABLES, false);
    }

    fn hold(&mut self) {}

    fn purge_log(&mut self) {
        self.source.purged = self.source.log.len();
    }

    fn settle(&mut self, completes_copies: bool) -> Option<Stop> {
        // One job can leave a notice for a job that has already caught up.
        for job in (0..self.sinks.len()).chain(0..self.sinks.len() - 1) {
            loop {
                match self.sinks[job].run(&self.source, &mut self.target, completes_copies) {
                    Ok(()) => break,
                    Err(Interruption::Crash) => {}
                    Err(Interruption::Stop(diagnostic)) => return Some(self.stop(job, &diagnostic)),
                }
            }
        }
        None
    }

    fn follow(&mut self, stop: &Stop) {
        for sql in &stop.sql {
            self.has_moved_table |= sql.starts_with("RENAME");
            assert!(
                self.on_target(&Statement::Ddl(sql.clone())),
                "the target refuses the fix `{sql}`"
            );
        }
        let sink = &mut self.sinks[stop.job];
        match stop.remedy {
            None | Some(Remedy::Approve | Remedy::Confirm) => sink.restarts += 1,
            Some(Remedy::Skip) => drop(sink.skipped.insert(gtid(sink.position))),
            Some(Remedy::Resync) => sink.request_resync(ALL_TABLES, true),
            Some(Remedy::ResyncTable | Remedy::ResyncKeepingPosition) => {
                sink.request_resync(self.named_table.as_deref().unwrap_or(ALL_TABLES), false)
            }
            Some(other) => panic!("no sequence can cause {other:?}"),
        }
    }

    fn source_table(&mut self, name: &str) -> Option<Snapshot> {
        Some(self.source.database.tables.get(&qualified(name))?.snapshot())
    }

    fn target_tables(&mut self) -> BTreeMap<String, Snapshot> {
        let tables = self.target.database.tables.iter();
        let tables = tables.map(|(name, table)| (short_name(SCHEMA, &name.schema, &name.table), table.snapshot()));
        tables.collect()
    }
}
