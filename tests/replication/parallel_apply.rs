//! Groups that run in parallel and depend on each other in every way (docs/algorithms/fenced-commit.md#parallel).

use crate::support::cluster::TestCluster;
use crate::support::random::Random;

const TABLES: [&str; 6] = [
    "CREATE TABLE {}.plain (k INT PRIMARY KEY, v INT)",
    "CREATE TABLE {}.uniq (k INT PRIMARY KEY, v INT UNIQUE)",
    "CREATE TABLE {}.words (k VARCHAR(9) COLLATE utf8mb4_general_ci PRIMARY KEY, v INT)",
    "CREATE TABLE {}.bag (k INT, v INT)",
    "CREATE TABLE {}.parent (k INT AUTO_INCREMENT PRIMARY KEY, v INT)",
    "CREATE TABLE {}.child (k INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES {}.parent (k) ON DELETE CASCADE)",
];

fn statement(random: &mut Random) -> String {
    let table = [
        "plain", "plain", "plain", "uniq", "uniq", "words", "words", "bag", "parent", "child",
    ][random.below(10) as usize];
    let mut key = || match (table, random.below(40) + 1) {
        ("words", number) => format!("'{}{}'", ["a", "A"][number as usize % 2], number / 2),
        (_, number) => number.to_string(),
    };
    let (key, other, value) = (key(), key(), random.below(40) + 1);
    match random.below(10) {
        0..4 => format!("INSERT IGNORE INTO {{}}.{table} VALUES ({key}, {value})"),
        4..7 => format!("UPDATE IGNORE {{}}.{table} SET v = {value} WHERE k = {key}"),
        7 => format!("UPDATE IGNORE {{}}.{table} SET k = {other} WHERE k = {key}"),
        _ => format!("DELETE FROM {{}}.{table} WHERE k = {key}"),
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p2_backlog_of_dependent_transactions_is_applied_correctly() {
    let mut cluster = TestCluster::builder("parallel").tables(&["t"]).one_peer().build();
    cluster.job.extra = "[link]\ncompression = \"zstd\"\n[apply]\ngroup_transactions = 3\n".into();
    cluster.on_source(&TABLES);
    cluster.cli(&["submit", &cluster.edited_file(&[("table = \"t\"\n", "")])]);
    cluster.await_state("streaming");
    cluster.job_command("stop");
    cluster.await_state("stopped");
    let mut random = Random(33);
    let backlog: Vec<String> = (0..3000).map(|_| statement(&mut random)).collect();
    cluster.on_source(&[&backlog.join(";")]);
    cluster.job_command("resume");
    cluster.await_same_schema();
    assert!(cluster.status()["failure"].is_null());
}
