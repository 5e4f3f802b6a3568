//! A plain job from site A to site B that runs beside the jobs of a seed. Those of site A leave its binlog dump at each schema
//! change and pause, and rejoin it afterwards.

use crate::combinations::Outcome;
use crate::combinations::scenario::Scenario;
use crate::combinations::site::Site;
use crate::combinations::topology::Job;

pub fn start(scenario: &mut Scenario<'_>) -> Outcome {
    let session = scenario.db.session(Site::A);
    session.run("CREATE DATABASE neighbor; CREATE TABLE neighbor.marks (id INT AUTO_INCREMENT PRIMARY KEY)");
    let file = scenario.job_file(Job::NEIGHBOR);
    scenario.operator().run(&["submit", &file])?;
    await_new_row(scenario)
}

/// Writes a row, and waits until the target has it and all earlier ones.
pub fn await_new_row(scenario: &mut Scenario<'_>) -> Outcome {
    const IDS: &str = "SELECT GROUP_CONCAT(id ORDER BY id) FROM neighbor.marks";
    scenario.flush_journal();
    let Scenario { db, operator, .. } = scenario;
    db.session(Site::A).run("INSERT INTO neighbor.marks VALUES ()");
    let expected = db.session(Site::A).try_rows(IDS).unwrap();
    // A resynchronization of the neighbor excuses nothing in the tables of the other jobs.
    let excuses = (operator.has_resynced, operator.may_have_skipped);
    operator.drive(Job::NEIGHBOR, |status| {
        status["caught_up"] == true && db.session(Site::B).try_rows(IDS).is_ok_and(|ids| ids == expected)
    })?;
    (operator.has_resynced, operator.may_have_skipped) = excuses;
    Ok(())
}
