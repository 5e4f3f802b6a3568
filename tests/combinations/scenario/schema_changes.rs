//! Schema changes, directly and by pt-online-schema-change. docs/algorithms/ddl.md#safe says which of them are safe.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::combinations::Outcome;
use crate::combinations::scenario::database::Databases;
use crate::combinations::scenario::{Scenario, writes};
use crate::combinations::site::Site;
use crate::combinations::topology::{Kind, Table};
use crate::support::programs::tool;
use crate::support::wait::until;

static ONLINE_TOOL: LazyLock<PathBuf> = LazyLock::new(|| tool(&["pt-online-schema-change"]));

pub fn make(scenario: &mut Scenario<'_>) -> Outcome {
    scenario.quiesce_second_site()?;
    let db = &mut scenario.db;
    let table = db.draw_table();
    let number = db.next_number();
    let kind = db.topology.kind;
    let is_exclusive = matches!(kind, Kind::Plain | Kind::Filtered | Kind::Chain);
    // The tool needs a key.
    let is_online = table != Table::Events && db.random.below(2) == 0;
    let mut choice = db.random.below(8);
    if db.topology.on_drop_column() != "apply" && choice.is_multiple_of(2) {
        choice = 5;
    }
    if choice >= 6 && (is_exclusive || db.topology.skips_truncate()) && table != Table::Items {
        let sql = writes::truncate(db, table);
        db.run(Site::A, &sql);
        return Ok(());
    }
    let clause = match choice {
        0 => add_column(db, table, "INT NOT NULL DEFAULT 7"),
        // Unsafe by the tool, which fills the column at other times than the target would.
        1 | 6 => add_column(db, table, "DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)"),
        // Unsafe by the tool, which discards the rows that violate the key.
        2 | 7 if matches!(table, Table::Items | Table::Parts) => format!("ADD UNIQUE k{number} (v, id)"),
        // Unsafe in a time zone with daylight saving time.
        3 if kind != Kind::Shards => {
            db.model(table).changed_columns.push("at".into());
            let data_type = db.pick(&["TIMESTAMP(6)", "TIMESTAMP", "DATETIME"]);
            let alter = format!("ALTER TABLE {} MODIFY at {data_type} NULL", table.name());
            db.run(
                Site::A,
                &format!("SET time_zone = 'Europe/Berlin'; {alter}; SET time_zone = '+00:00'"),
            );
            return Ok(());
        }
        4 if is_exclusive && table == Table::Names => {
            let key = db.pick(&["id, name", "id", "name, id"]);
            db.run(
                Site::A,
                &format!("ALTER TABLE names DROP PRIMARY KEY, ADD PRIMARY KEY ({key})"),
            );
            return Ok(());
        }
        4 if kind != Kind::Shards => {
            db.model(table).changed_columns.push("note".into());
            format!("MODIFY note VARCHAR({})", db.pick(&[30, 60, 200]))
        }
        _ => match db.added_columns.iter().position(|(owner, _)| *owner == table) {
            Some(at) => {
                let (_, name) = db.added_columns.remove(at);
                db.model(table).changed_columns.push(name.clone());
                format!("DROP {name}")
            }
            None => format!("ADD KEY k{number} (v)"),
        },
    };
    for site in db.topology.origins() {
        if is_online {
            alter_online(db, *site, table, &clause);
        } else {
            db.run(*site, &format!("ALTER TABLE {} {clause}", table.name()));
        }
        db.write_some();
    }
    Ok(())
}

pub fn add_column(db: &mut Databases<'_>, table: Table, definition: &str) -> String {
    let name = format!("c{}", db.next_number());
    let clause = format!("ADD {name} {definition}");
    db.added_columns.push((table, name));
    clause
}

/// Runs the tool, and updates rows while it copies them.
fn alter_online(db: &mut Databases<'_>, site: Site, table: Table, clause: &str) {
    let name = table.name();
    db.journal.push(format!("{site:?}: pt-online-schema-change {name} {clause}"));
    let port = db.sites.server(site).port;
    let mut child = Command::new(&*ONLINE_TOOL)
        .args(["--execute", "--force", "--no-version-check", "--recursion-method=none"])
        .args(["--no-check-unique-key-change", "--no-check-plan", "--no-analyze-before-swap"])
        .args(["--chunk-size=15", "--chunk-size-limit=0", "--sleep=0.03"])
        // The tool reads EXPLAIN, whose default format has changed in MySQL 9.
        .args((!db.sites.is_mariadb(site)).then_some("--set-vars=explain_format=TRADITIONAL"))
        .args(["--alter-foreign-keys-method=rebuild_constraints", "--alter", clause])
        .arg(format!(
            "h=127.0.0.1,P={port},u=root,A=utf8mb4,D={},t={name}",
            db.topology.schema(site)
        ))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    until("the tool has created its triggers", || {
        let has_triggers = db.session(site).column("SHOW TRIGGERS").len() == 3;
        (has_triggers || child.try_wait().unwrap().is_some()).then_some(())
    });
    for _ in 0..4 {
        if let Some(id) = db.draw_row(site, table) {
            let sql = writes::update(db, table, id);
            db.run(site, &sql);
        }
    }
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
