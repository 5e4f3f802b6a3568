//! An application on site B that writes to the jobs' tables, and the stops that protect its rows.

use crate::combinations::oracle::check_foreign_rows;
use crate::combinations::scenario::Scenario;
use crate::combinations::scenario::database::Databases;
use crate::combinations::site::Site;
use crate::combinations::topology::{Job, Table};
use crate::combinations::{Failure, Outcome};

/// Adds a row to each table, and records its values. No filter accepts `v = 0`.
pub fn write_rows(db: &mut Databases<'_>) {
    if !db.topology.has_foreign_rows() {
        return;
    }
    for table in db.topology.tables() {
        let name = table.name();
        let id = Site::B.first_id() + db.next_number();
        let columns = db.model(*table).known_columns.clone();
        let texts = columns
            .iter()
            .filter(|column| ["site", "name", "note"].contains(&column.as_str()));
        let mut assignments: Vec<String> = texts.map(|column| format!("{column} = 'foreign'")).collect();
        assignments.push(format!("id = {id}, v = 0"));
        db.run(Site::B, &format!("INSERT INTO {name} SET {}", assignments.join(", ")));
        let mut rows = db
            .session(Site::B)
            .try_rows(&format!("SELECT {} FROM {name} WHERE id = {id}", columns.join(", ")))
            .unwrap();
        db.model(*table)
            .foreign
            .insert(id, columns.into_iter().zip(rows.remove(0)).collect());
    }
}

/// Runs the SQL of a stop, provided that the decision table calls for that stop: a conversion in an archive or among other rows, or
/// a new key among other rows.
pub fn follow_sql_advice(scenario: &mut Scenario<'_>, job: Job, error: String) -> Outcome {
    let db = &mut scenario.db;
    let has_foreign_rows = db.topology.has_foreign_rows();
    let has_archive = db.topology.tables().iter().any(|table| db.topology.keeps_history(*table));
    let converts = error.contains("MODIFY `at`") && (has_foreign_rows || has_archive || scenario.has_lost_progress);
    let sets_aside = error.contains("RENAME TABLE") && error.contains("`names`") && has_foreign_rows;
    if !converts && !sets_aside {
        return Err(Failure::DeadEnd(error));
    }
    if sets_aside {
        check_foreign_rows(
            db.sessions.get_mut(&job.target).unwrap(),
            Table::Names,
            &db.models[&Table::Names],
        )?;
        db.model(Table::Names).drop_on_target();
    }
    let statements = scenario.operator.suggested_sql(job);
    for sql in &statements {
        db.run(job.target, sql);
    }
    if let Some(schema) = statements[0].strip_prefix("CREATE SCHEMA IF NOT EXISTS ") {
        db.run(job.target, &format!("DROP SCHEMA {schema}"));
    }
    scenario.operator().continue_after_sql(job)
}
