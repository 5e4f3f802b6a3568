//! A round in which site B returns to an older backup, which includes the jobs' progress.

use crate::combinations::Outcome;
use crate::combinations::scenario::{Scenario, commands, schema_changes};
use crate::combinations::site::Site;
use crate::differential::session::Session;

pub fn restore_target(scenario: &mut Scenario<'_>) -> Outcome {
    scenario.operator().kill_peer();
    let topology = &scenario.db.topology;
    let schemas = ["neighbor".to_owned(), topology.meta_schema(), topology.schema(Site::B)];
    let restoration = back_up(scenario.db.session(Site::B), &schemas);
    // An operator's later decisions about these tables are undone too.
    let foreign: Vec<_> = scenario.db.models.values().map(|model| model.foreign.clone()).collect();
    scenario.operator().start_peer();

    scenario.db.write_some();
    schema_changes::make(scenario)?;
    commands::run(scenario)?;
    scenario.db.write_some();
    scenario.settle()?;

    scenario.operator().kill_peer();
    scenario.operator().note("B: restore the backup");
    for sql in restoration {
        scenario.db.session(Site::B).run(&sql);
    }
    for (model, foreign) in scenario.db.models.values_mut().zip(foreign) {
        model.foreign = foreign;
    }
    scenario.operator.answered.clear();
    scenario.db.write_some();
    scenario.operator().start_peer();
    scenario.settle()?;
    scenario.excuse_missed_column_changes();
    if scenario.operator.may_have_skipped {
        scenario.db.mark_gap();
    }
    Ok(())
}

/// Copies the schemas, and returns the statements that restore them and select the last one.
fn back_up(session: &mut Session, schemas: &[String]) -> Vec<String> {
    session.run("DROP DATABASE IF EXISTS backup; CREATE DATABASE backup");
    let mut statements = vec!["SET foreign_key_checks = 0".to_owned()];
    for schema in schemas {
        statements.push(format!("DROP DATABASE {schema}; CREATE DATABASE {schema}; USE {schema}"));
        for table in session.tables(schema) {
            let name = format!("{schema}.`{table}`");
            let copy = format!("backup.{schema}_{table}");
            let columns = session
                .column(&format!(
                    "SELECT CONCAT('`', column_name, '`') FROM information_schema.columns \
                     WHERE table_schema = '{schema}' AND table_name = '{table}' AND extra NOT LIKE '% GENERATED%'"
                ))
                .join(", ");
            session.run(&format!(
                "CREATE TABLE {copy} LIKE {name}; INSERT INTO {copy} ({columns}) SELECT {columns} FROM {name}"
            ));
            statements.push(session.definition(&name).unwrap());
            statements.push(format!("INSERT INTO {name} ({columns}) SELECT {columns} FROM {copy}"));
        }
    }
    statements.push("SET foreign_key_checks = 1".to_owned());
    statements
}
