//! A source of two servers under MySQL's own replication: the job follows whichever is the primary, and never leaves a transaction out.

use std::time::Duration;

use crate::support::job_bed::JobBed;
use crate::support::servers::{self, Server, servers};

const READ_ONLY: &str = "SET GLOBAL read_only = ON";
const WRITABLE: &str = "SET GLOBAL read_only = OFF";

fn replicate(bed: &JobBed, replica: Server, primary: Server) {
    let source = format!(
        "SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1",
        primary.port
    );
    bed.run(
        &replica,
        &[
            "STOP REPLICA",
            &format!("CHANGE REPLICATION SOURCE TO {source}"),
            "START REPLICA",
        ],
    );
    let wait = format!(
        "SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', 60)",
        bed.runtime.block_on(primary.executed())
    );
    assert_eq!(bed.runtime.block_on(replica.number(&wait)), 0, "the replica catches up");
}

/// Writes a row, and returns the GTIDs of its server with it.
fn insert(bed: &JobBed, server: Server, id: u32) -> String {
    bed.run(&server, &[&format!("INSERT INTO {{}}.t VALUES ({id}, '')")]);
    bed.runtime.block_on(server.executed()).to_string()
}

fn wait(bed: &JobBed, gtids: &str, limit: Duration) -> Result<(), String> {
    let limit = format!("{}ms", limit.as_millis());
    bed.cluster
        .any()
        .json(&["wait", &bed.job.name, "--gtid", gtids, "--timeout", &limit])
        .map(drop)
}

fn assert_arrives(bed: &JobBed, gtids: &str, rows: &str) {
    wait(bed, gtids, Duration::from_secs(90)).unwrap_or_else(|talk| panic!("{talk}\n{:#}", bed.status()));
    assert_eq!(
        bed.text(&servers().target, "SELECT GROUP_CONCAT(id ORDER BY id) FROM {}.t"),
        rows
    );
}

fn await_reason(bed: &JobBed, words: &str) {
    bed.await_status(words, |status| {
        status["headline"].as_str().is_some_and(|text| text.contains(words))
    });
}

#[test]
fn p3_a_job_follows_a_switchover_waits_for_a_lagging_primary_and_a_split_brain_and_outlives_a_server() {
    let mut bed = JobBed::with_own_source("failover", &["t"]);
    let (first, second) = (bed.source, servers::start("standby", &[]));
    replicate(&bed, second, first);
    bed.run(&second, &[READ_ONLY, "STOP REPLICA", "CREATE DATABASE errant"]);
    let file = bed.file();
    let one = format!("host = \"127.0.0.1\"\nport = {}\n", first.port);
    let both = format!("hosts = [\"127.0.0.1:{}\", \"127.0.0.1:{}\"]\n", first.port, second.port);
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(&one, &both)).unwrap();
    let submitted = bed.cluster.add("one", "dc1", &[]).json(&["submit", &file]).unwrap();
    assert!(
        submitted["warnings"].to_string().contains("errant transactions"),
        "{submitted}"
    );
    assert_arrives(&bed, &insert(&bed, first, 1), "1");

    // The replica is promoted before it has the first row.
    bed.run(&first, &[READ_ONLY]);
    bed.run(&second, &[WRITABLE]);
    let promoted = insert(&bed, second, 2);
    await_reason(&bed, "lacks 1 transactions that the job has applied");
    assert!(
        wait(&bed, &promoted, Duration::from_millis(100))
            .unwrap_err()
            .contains("PEER1744")
    );
    bed.run(&first, &[WRITABLE]);
    await_reason(&bed, "take writes; only");
    bed.run(&first, &[READ_ONLY]);
    replicate(&bed, second, first);
    assert_arrives(&bed, &promoted, "1,2");
    bed.await_status("it names the new primary", |status| {
        status["source"]["endpoint"] == format!("127.0.0.1:{}", second.port)
    });
    // The first server lacks the second row, so this fails if it is compared.
    bed.act("verify");

    replicate(&bed, first, second);
    second.kill();
    bed.run(&first, &["STOP REPLICA", WRITABLE]);
    assert_arrives(&bed, &insert(&bed, first, 3), "1,2,3");
}
