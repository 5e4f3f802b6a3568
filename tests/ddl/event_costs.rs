//! An event costs the same, however many other tables and jobs the servers have.

use crate::support::cluster::TestCluster;
use crate::support::servers::{self, Server};
use crate::support::wait::until;

const JOB: &str = "costs";
/// Anything that is done for each table adds at least this much, which is more than the statements that are sent on a timer.
const TABLES: u64 = 200;

/// The jobs' statements on the source and on the target, and the rows that have been read from their recorded definitions.
fn counters(cluster: &TestCluster, target: Server) -> [u64; 3] {
    const STATEMENTS: &str = "SELECT SUM(count_star) FROM performance_schema.events_statements_summary_by_user_by_event_name \
                              WHERE user <> 'root'";
    const DEFINITIONS: &str = "SELECT SUM(count_read) FROM performance_schema.table_io_waits_summary_by_table \
                               WHERE object_name = 'table_definition'";
    let queries = [(cluster.source, STATEMENTS), (target, STATEMENTS), (target, DEFINITIONS)];
    queries.map(|(server, sql)| cluster.runtime.block_on(server.number(sql)))
}

fn await_table(cluster: &TestCluster, target: Server, table: &str) {
    let sql = format!("SELECT table_name FROM information_schema.tables WHERE table_schema = '{{}}' AND table_name = '{table}'");
    until("the target has the table", || {
        (cluster.text(&target, &sql) == table).then_some(())
    });
}

/// Returns the cost of an `ALTER TABLE`, a `TRUNCATE` and the resynchronization of one table.
fn cost(cluster: &TestCluster, target: Server, round: u32) -> [u64; 3] {
    let before = counters(cluster, target);
    cluster.on_source(&[
        &format!("ALTER TABLE {{}}.t ADD c{round} INT"),
        "TRUNCATE {}.t",
        &format!("INSERT INTO {{}}.t (id, v) VALUES ({round}, 'a')"),
    ]);
    cluster.await_rows(target, &format!("{round}a"));
    cluster.run(&target, &["DELETE FROM {}.t"]);
    cluster.cli(&["resync", JOB, "--table", &cluster.expand("{}.t"), "--yes"]);
    cluster.await_rows(target, &format!("{round}a"));
    cluster.await_job_state(JOB, "streaming");
    let after = counters(cluster, target);
    std::array::from_fn(|counter| after[counter] - before[counter])
}

fn create_tables(cluster: &TestCluster, prefix: &str) {
    for number in 1..=TABLES {
        cluster.on_source(&[&format!("CREATE TABLE {{}}.{prefix}{number} (id INT PRIMARY KEY)")]);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn statements_of_an_event_do_not_grow_with_other_tables_or_jobs() {
    let flags = ["--performance-schema=ON"];
    let target = servers::start("costs_target", &flags);
    let builder = TestCluster::builder(JOB).tables(&["t"]).private_source(&flags);
    let cluster = builder.extra_server(target).one_peer().build();
    let submit = |job: &str, rule: &str, prefix: &str| {
        let rules = cluster.expand(&format!("{rule}\n[[tables]]\nschema = \"{{}}\"\ntable = \"/{prefix}.*/\""));
        cluster.submit_other(job, (cluster.source, target), "\"snapshot\"", &rules, &[]);
        cluster.await_job_state(job, "streaming");
    };
    cluster.on_source(&["CREATE TABLE {}.own (id INT PRIMARY KEY)"]);
    // With an origin, each schema change asks who else writes to the table.
    submit(JOB, "add = { site = { value = 1, origin = true } }", "own");
    let alone = cost(&cluster, target, 1);

    create_tables(&cluster, "other");
    submit("neighbor", "to = { table = \"u\" }", "other");
    cluster.cli(&["pause", "neighbor"]);
    cluster.await_job_state("neighbor", "paused");
    let with_job = cost(&cluster, target, 2);

    create_tables(&cluster, "own");
    await_table(&cluster, target, &format!("own{TABLES}"));
    let with_tables = cost(&cluster, target, 3);

    let report = format!("alone {alone:?}, with another job {with_job:?}, with more tables {with_tables:?}");
    println!("{report}");
    assert!((0..3).all(|counter| with_job[counter] < alone[counter] + TABLES), "{report}");
    assert!(
        (0..2).all(|counter| with_tables[counter] < alone[counter] + TABLES),
        "{report}"
    );
}
