//! `peer copy` of a real application's schema: that of Debian's `mediawiki` package. `scripts/suites/differential --matrix` runs
//! it on every pair.

use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;

use crate::differential::contents::Contents;
use crate::differential::session::{SOURCE, Session, TARGET};
use crate::support::peers::peer_command;
use crate::support::programs::tool;
use crate::support::servers::Server;

const SCHEMA: &str = "wiki";

#[test]
#[ignore = "needs MySQL and Debian's mediawiki package"]
fn mediawiki_schema_is_copied_and_verified() {
    let mut source = Session::open(*SOURCE);
    create_tables(&mut source);
    insert_rows(&mut source);
    let home = TempDir::new().unwrap();
    let url = |server: Server| format!("mysql://root@127.0.0.1:{}/{SCHEMA}", server.port);
    let output = peer_command()
        .env_remove("PEER_LOG")
        .env_remove("XDG_CONFIG_HOME")
        .env("HOME", home.path())
        .stdin(Stdio::null())
        .args(["copy", &url(*SOURCE), &url(*TARGET), "--json"])
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}{stdout}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap()["equal"], true, "{stdout}");
    let schemas = [("{a}", SCHEMA.to_owned())];
    let actual = Contents::read(&mut Session::open(*TARGET), &schemas);
    assert_eq!(Contents::read(&mut source, &schemas).difference(&actual), None);
}

fn create_tables(source: &mut Session) {
    let script = std::fs::read_to_string(tool(&["mediawiki-schema"])).unwrap();
    source.run(&format!("CREATE DATABASE {SCHEMA}; USE {SCHEMA}"));
    for statement in script.split(";\n").filter(|statement| !statement.trim().is_empty()) {
        source.run(statement);
    }
}

/// Gives each table one row of defaults and three rows of small numbers, which every type accepts outside strict mode.
fn insert_rows(source: &mut Session) {
    let tables = source.tables(SCHEMA);
    assert!(tables.len() > 50, "the schema has only these tables: {tables:?}");
    for table in tables {
        let columns = source.column(&format!("SHOW COLUMNS FROM `{table}`")).len();
        let rows = ["DEFAULT", "2", "3", "4"].map(|value| format!("({})", vec![value; columns].join(", ")));
        source.run(&format!("INSERT IGNORE INTO `{table}` VALUES {}", rows.join(", ")));
    }
}
