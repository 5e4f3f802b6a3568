//! Resynchronization in place: what it writes, what it leaves, and the stops that it ends.

mod backlog;
mod command;
mod in_place;
mod ownership;
mod pairs;
mod recovery;

use serde_json::Value;

use crate::support::cluster::TestCluster;

/// Runs `peer resync` for a job, and returns the status once it has ended.
fn resync(cluster: &TestCluster, job: &str, options: &[&str]) -> Value {
    cluster.try_cli(&[&["resync", job, "--yes"], options].concat()).unwrap();
    await_up_to_date(cluster, job)
}

fn await_up_to_date(cluster: &TestCluster, job: &str) -> Value {
    let is_current = |status: &Value| status["state"] == "streaming" && status["caught_up"] == true;
    TestCluster::await_job(cluster.peers.any(), job, "the job is up to date", is_current)
}

/// Returns the rows that were written, deleted and left in a table.
fn counts(status: &Value, table: &str) -> [u64; 3] {
    let tables = status["copy"]["tables_detail"].as_array().unwrap();
    let found = tables.iter().find(|found| found["table"] == table).unwrap();
    ["written", "deleted", "left"].map(|name| found["resync"][name].as_u64().unwrap_or_else(|| panic!("{status:#}")))
}

/// Returns the statement that inserts `row` for each `n` from 1 to `rows`.
fn fill(table: &str, rows: u32, row: &str) -> String {
    format!(
        "INSERT /*+ SET_VAR(cte_max_recursion_depth = 1M) */ INTO {{}}.{table} \
        WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {rows}) SELECT {row} FROM s"
    )
}

/// Alters `t` as gh-ost does, which omits the rows that violate a new unique key.
fn alter_online(cluster: &TestCluster, site: usize, clause: &str) {
    cluster.on_site(
        site,
        &[
            "create /* gh-ost */ table {}._t_gho like {}.t",
            &format!("alter /* gh-ost */ table {{}}._t_gho {clause}"),
            "insert /* gh-ost */ ignore into {}._t_gho select * from {}.t order by id",
            "rename /* gh-ost */ table {}.t to {}._t_del, {}._t_gho to {}.t",
            "drop /* gh-ost */ table {}._t_del",
        ],
    );
}

fn unique_keys(cluster: &TestCluster) -> u64 {
    cluster.target_number(
        "SELECT COUNT(*) FROM information_schema.statistics WHERE table_schema = '{}' AND table_name = 't' AND NOT non_unique",
    )
}
