//! What an operator does to a job without being asked, and kills. None of it may change what the targets end up with.

use crate::combinations::Outcome;
use crate::combinations::scenario::Scenario;
use crate::combinations::site::Site;
use crate::combinations::topology::{Job, Kind, Table};

pub fn run(scenario: &mut Scenario<'_>) -> Outcome {
    let job = scenario.draw_job();
    let table = scenario.db.draw_table();
    let choice = scenario.db.random.below(9);
    // After an accident, the two jobs of a pair must be repaired in order: the site that was damaged must not win.
    if scenario.db.topology.kind == Kind::Pair && !scenario.db.is_second_site_writing && job.source == Site::B {
        return Ok(());
    }
    match choice {
        // The job stays paused until the tester next waits for it.
        0 => scenario.operator().run(&["pause", job.name]),
        1 => {
            scenario.operator().run(&["pause", job.name])?;
            scenario.db.write_some();
            resync(scenario, job, Some(table))?;
            scenario.operator().run(&["resume", job.name])
        }
        2 => scenario.operator().run(&["restart", job.name]),
        3 => resync(scenario, job, Some(table)),
        4 => resync(scenario, job, None),
        5 => {
            scenario.settle()?;
            scenario.db.write_some();
            verify_and_repair(scenario, job);
            Ok(())
        }
        6 => {
            scenario.db.topology.revision += 1;
            let file = scenario.job_file(job);
            scenario.operator().run(&["submit", &file, "--update"])
        }
        _ => {
            scenario.operator().kill_peer();
            scenario.db.write_some();
            scenario.operator().start_peer();
            Ok(())
        }
    }
}

pub fn resync(scenario: &mut Scenario<'_>, job: Job, table: Option<Table>) -> Outcome {
    let topology = &scenario.db.topology;
    let table = table.map(|table| format!("{}.{}", topology.schema(job.source), table.name()));
    let mut arguments = vec!["resync", job.name, "--yes"];
    if let Some(table) = &table {
        arguments.extend(["--table", table]);
    }
    if topology.kind == Kind::Pair {
        arguments.extend(["--wins", "source"]);
    }
    scenario.operator().run(&arguments)
}

/// The command exits with 1 if it finds differences or leaves out a table, so the oracle judges it by its effect alone.
pub fn verify_and_repair(scenario: &mut Scenario<'_>, job: Job) {
    if let Err(refusal) = scenario.operator().run(&["verify", job.name, "--repair", "apply"]) {
        let output = refusal.to_string().replace('\n', " ");
        scenario.operator().note(&format!("-- {output:.400}"));
    }
}
