//! Accidents on a source or a target. A job must either survive them, or stop with commands that repair the damage.

use crate::combinations::Outcome;
use crate::combinations::scenario::{Scenario, commands, schema_changes, writes};
use crate::combinations::site::{self, Site};
use crate::combinations::topology::{Job, Kind, Table};
use crate::support::accounts;
use crate::support::wait::until;

/// Damage to a table on site B. No job notices it unless a change hits it.
#[derive(Clone, Copy)]
pub struct Damage {
    table: Table,
    is_dropped: bool,
}

pub fn cause(scenario: &mut Scenario<'_>) -> Outcome {
    scenario.quiesce_second_site()?;
    let kind = scenario.db.topology.kind;
    let job = if kind == Kind::Pair {
        scenario.db.topology.jobs()[0]
    } else {
        scenario.draw_job()
    };
    match scenario.db.random.below(9) {
        0 => return purge_logs(scenario, job),
        1 => reset_source(scenario, job),
        2 => return restore_source(scenario),
        3 => lose_progress(scenario, job),
        4 => return drop_target_table(scenario),
        5 => write_in_statement_format(scenario),
        6 if !matches!(kind, Kind::Pair | Kind::Shards) => return alter_without_logging(scenario),
        _ => return damage_target_rows(scenario),
    }
    Ok(())
}

/// Does what an operator would do who knows of the damage.
pub fn repair(scenario: &mut Scenario<'_>, damage: Damage) -> Outcome {
    let topology = &scenario.db.topology;
    let can_verify = !damage.is_dropped && !matches!(topology.kind, Kind::Archive | Kind::Shards | Kind::Pair);
    for job in topology.jobs().into_iter().filter(|job| job.target == Site::B) {
        if scenario.db.random.below(2) == 0 && can_verify {
            commands::verify_and_repair(scenario, job);
        } else {
            commands::resync(scenario, job, Some(damage.table))?;
        }
    }
    Ok(())
}

pub fn purge_logs(scenario: &mut Scenario<'_>, job: Job) -> Outcome {
    if scenario.db.topology.kind == Kind::Chain {
        // The middle site gets new transactions only while the first job runs.
        scenario.settle()?;
        scenario.operator().run(&["pause", job.name])?;
        scenario.db.write_some();
        if job.source == Site::B {
            scenario.await_job(scenario.db.topology.jobs()[0])?;
        }
    }
    scenario.operator().kill_peer();
    scenario.db.write_some();
    scenario.db.journal.push(format!("{:?}: purge all binary logs", job.source));
    let session = scenario.db.session(job.source);
    // A file is kept until the server has noticed that its reader is gone.
    until("the logs are purged", || {
        session.run("FLUSH LOCAL BINARY LOGS");
        let newest = session.column("SHOW BINARY LOGS").pop().unwrap();
        session.run(&format!("PURGE BINARY LOGS TO '{newest}'"));
        (session.column("SHOW BINARY LOGS").len() == 1).then_some(())
    });
    scenario.operator().start_peer();
    Ok(())
}

fn reset_source(scenario: &mut Scenario<'_>, job: Job) {
    scenario.operator().kill_peer();
    scenario.db.write_some();
    scenario
        .db
        .journal
        .push(format!("{:?}: reset the binary logs and GTIDs", job.source));
    site::reset_binary_logs(scenario.db.session(job.source));
    scenario.db.write_some();
    scenario.operator().start_peer();
}

/// Restores a logical backup of site A, after the jobs have applied later transactions. Their GTIDs are then used again.
fn restore_source(scenario: &mut Scenario<'_>) -> Outcome {
    let db = &mut scenario.db;
    let tables = db.topology.tables();
    let (history, setting) = if db.sites.is_mariadb(Site::A) {
        ("gtid_binlog_state", "gtid_binlog_state")
    } else {
        ("gtid_executed", "gtid_purged")
    };
    let executed = db.session(Site::A).value(&format!("SELECT @@GLOBAL.{history}"));
    db.run_unlogged(Site::A, "DROP DATABASE IF EXISTS backup; CREATE DATABASE backup");
    let mut backups = Vec::new();
    for table in tables {
        db.run_unlogged(
            Site::A,
            &format!("CREATE TABLE backup.{0} AS SELECT * FROM {0}", table.name()),
        );
        backups.push(db.model(*table).rows.clone());
    }
    db.write_some();
    scenario.settle()?;

    scenario.operator().kill_peer();
    let db = &mut scenario.db;
    let is_archive = db.topology.skips_deletes();
    db.run(Site::A, "SET foreign_key_checks = 0");
    for (table, mut backup) in tables.iter().zip(backups) {
        db.run_unlogged(
            Site::A,
            &format!("DELETE FROM {0}; INSERT INTO {0} SELECT * FROM backup.{0}", table.name()),
        );
        let model = db.model(*table);
        backup.retain(|id, _| Site::of_id(*id) == Site::A);
        backup.extend(model.rows.iter().filter(|(id, _)| Site::of_id(**id) != Site::A));
        model.restore(backup, is_archive);
    }
    site::reset_binary_logs(db.session(Site::A));
    db.run(
        Site::A,
        &format!("SET foreign_key_checks = 1, GLOBAL {setting} = '{executed}'"),
    );
    db.write_some();
    scenario.operator().start_peer();
    Ok(())
}

fn lose_progress(scenario: &mut Scenario<'_>, job: Job) {
    scenario.operator().kill_peer();
    let sql = format!("DROP DATABASE {}", scenario.db.topology.meta_schema());
    scenario.db.run_unlogged(job.target, &sql);
    scenario.has_lost_progress = true;
    scenario.db.write_some();
    scenario.operator().start_peer();
}

pub fn write_in_statement_format(scenario: &mut Scenario<'_>) {
    let db = &mut scenario.db;
    // Without this privilege, the neighbor would ask for it, to rule out a trigger.
    db.run_unlogged(
        Site::A,
        &format!("GRANT TRIGGER ON {}.* TO {}", db.topology.schema(Site::A), accounts::SOURCE),
    );
    let table = db.draw_table();
    let sql = writes::insert(db, Site::A, table);
    db.run(
        Site::A,
        &format!("SET binlog_format = STATEMENT; {sql}; SET binlog_format = ROW"),
    );
}

fn alter_without_logging(scenario: &mut Scenario<'_>) -> Outcome {
    // A job that has yet to read the table's definition would see the new column too early, which is a different accident.
    scenario.settle()?;
    let db = &mut scenario.db;
    let table = db.draw_table();
    let clause = schema_changes::add_column(db, table, "INT NOT NULL DEFAULT 9");
    db.run_unlogged(Site::A, &format!("ALTER TABLE {} {clause}", table.name()));
    let sql = writes::insert(db, Site::A, table);
    db.run(Site::A, &sql);
    Ok(())
}

fn drop_target_table(scenario: &mut Scenario<'_>) -> Outcome {
    scenario.settle()?;
    let table = scenario.db.draw_table();
    let sql = format!(
        "SET foreign_key_checks = 0; DROP TABLE {}; SET foreign_key_checks = 1",
        table.name()
    );
    run_on_target(scenario, &sql);
    scenario.db.model(table).drop_on_target();
    scenario.damage = Some(Damage { table, is_dropped: true });
    Ok(())
}

fn damage_target_rows(scenario: &mut Scenario<'_>) -> Outcome {
    scenario.settle()?;
    let table = scenario.db.draw_table();
    let name = table.name();
    let mut statements = Vec::new();
    for _ in 0..6 {
        let db = &mut scenario.db;
        let site = db.draw_writer();
        let Some(id) = db.draw_row(site, table) else { continue };
        db.model(table).damage_on_target(id);
        statements.push(match db.random.below(3) {
            0 => format!("DELETE FROM {name} WHERE id = {id} LIMIT 1"),
            // The row is now both missing and extra, and holds on to its unique values.
            1 if db.topology.owns_all_rows() => format!("UPDATE {name} SET id = id + 50000 WHERE id = {id}"),
            // A multiple of every filter's modulus. A row outside the filter would be a foreign row.
            _ => format!("UPDATE {name} SET v = v + 1441440 WHERE id = {id}"),
        });
    }
    statements.insert(0, "SET foreign_key_checks = 0".into());
    statements.push("SET foreign_key_checks = 1".into());
    run_on_target(scenario, &statements.join("; "));
    scenario.damage = Some(Damage {
        table,
        is_dropped: false,
    });
    Ok(())
}

/// In a pair, a logged statement would be an ordinary write. In a chain, it must be logged for the next job to follow.
pub fn run_on_target(scenario: &mut Scenario<'_>, sql: &str) {
    if scenario.db.topology.kind == Kind::Pair {
        scenario.db.run_unlogged(Site::B, sql);
    } else {
        scenario.db.run(Site::B, sql);
    }
}
