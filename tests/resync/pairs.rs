//! In a two-way pair, the site that the operator names wins, and changes that are on their way survive.

use super::{alter_online, await_up_to_date, resync, unique_keys};
use crate::support::cluster::TestCluster;

fn start_pair(sites: TestCluster) -> TestCluster {
    for (from, start) in [(0, "snapshot"), (1, "now")] {
        let sink = format!("loop = \"guard\"\nreverse_job = \"{}-{from}\"", 1 - from);
        sites.start_job_from(&sites.site_job_file_with((from, &format!("start = \"{start}\"")), (1 - from, &sink), ""));
    }
    sites
}

#[test]
#[ignore = "needs MySQL"]
fn pair_keeps_writes_in_transit_and_follows_an_unsafe_change() {
    let sites = start_pair(TestCluster::builder("resyncpair").site_tables().one_peer().build());
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'c')"]);
    sites.settle();
    sites.cli(&["stop", "1-0", "--fence"]);
    sites.on_site(
        1,
        &[
            "UPDATE {}.t SET v = 'new' WHERE id = 1",
            "DELETE FROM {}.t WHERE id = 2",
            "INSERT INTO {}.t VALUES (5, 'e')",
            "SET sql_log_bin = 0",
            "UPDATE {}.t SET v = 'stale' WHERE id = 3",
            "INSERT INTO {}.t VALUES (6, 'stale')",
        ],
    );
    sites.assert_refused(&["resync", "0-1", "--yes"], "--wins source");
    resync(&sites, "0-1", &["--wins", "source"]);
    sites.await_rows(sites.servers[1], "1new,3c,4c,5e");
    sites.cli(&["resume", "1-0"]);
    sites.settle();

    alter_online(&sites, 0, "ADD UNIQUE (v(5))");
    sites.await_rows(sites.servers[1], "1new,3c,5e");
    sites.settle();
    assert_eq!(unique_keys(&sites), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn cascade_or_truncate_in_transit_is_not_undone() {
    let sites = TestCluster::builder("resynctransit").site_tables().one_peer().build();
    sites.on_source(&[
        "CREATE TABLE {}.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.t (id) ON DELETE CASCADE)",
        "INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')",
        "INSERT INTO {}.child VALUES (1), (2)",
    ]);
    let sites = start_pair(sites);
    for (change, rows) in [("DELETE FROM {}.t WHERE id = 1", 1), ("TRUNCATE {}.child", 0)] {
        sites.cli(&["stop", "0-1", "--fence"]);
        sites.on_site(0, &[change]);
        sites.cli(&["resync", "1-0", "--wins", "source", "--yes"]);
        // The job need not wait on a server that logs its cascades.
        TestCluster::await_job(sites.peers.any(), "1-0", "the job has compared the table", |status| {
            status["caught_up"] == true || status.to_string().contains("to reach the source")
        });
        sites.cli(&["resume", "0-1"]);
        await_up_to_date(&sites, "1-0");
        assert_eq!(sites.settled_row_count("child"), rows);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn orphan_that_is_still_equal_on_both_sites_gets_the_cascade_in_transit() {
    let sites = TestCluster::builder("resyncorphan").site_tables().one_peer().build();
    sites.on_source(&[
        "CREATE TABLE {}.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.t (id) ON DELETE CASCADE)",
        "INSERT INTO {}.t VALUES (1, 'a')",
    ]);
    let sites = start_pair(sites);
    sites.cli(&["stop", "0-1", "--fence"]);
    sites.on_site(0, &["DELETE FROM {}.t WHERE id = 1"]);
    sites.on_site(1, &["INSERT INTO {}.child VALUES (1)"]);
    sites.await_job_state("1-0", "failed");
    sites.cli(&["resync", "1-0", "--wins", "source", "--yes"]);
    TestCluster::await_job(sites.peers.any(), "1-0", "the job has compared the table", |status| {
        status["caught_up"] == true || status.to_string().contains("to reach the source")
    });
    sites.cli(&["resume", "0-1"]);
    await_up_to_date(&sites, "1-0");
    assert_eq!(sites.settled_row_count("child"), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn purged_log_of_one_site_stops_only_the_job_that_reads_it() {
    let sites = start_pair(
        TestCluster::builder("resyncgap")
            .site_tables()
            .private_source(&[])
            .one_peer()
            .build(),
    );
    sites.settle();
    for job in ["0-1", "1-0"] {
        sites.cli(&["stop", job, "--fence"]);
    }
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    sites.purge_source_logs();
    sites.on_site(1, &["INSERT INTO {}.t VALUES (2, 'b')"]);
    for job in ["0-1", "1-0"] {
        sites.cli(&["resume", job]);
    }
    sites.await_rows(sites.servers[0], "1a,2b");
    let failure = sites.await_job_state("0-1", "failed")["failure"].to_string();
    assert!(failure.contains("peer resync 1-0 --wins source"), "{failure}");

    // The first command names the winner.
    let lock = sites.lock_on_target("t");
    sites.cli(&["resync", "0-1", "--wins", "source", "--yes"]);
    sites.assert_refused(
        &["resync", "1-0", "--wins", "source", "--yes"],
        "one resynchronization at a time",
    );
    drop(lock);
    sites.await_rows(sites.servers[1], "1a,2b");
    sites.settle();
}

#[test]
#[ignore = "needs MySQL"]
fn schema_change_does_not_overwrite_rows_that_the_reverse_job_has_missed() {
    let sites = start_pair(
        TestCluster::builder("resyncunasked")
            .site_tables()
            .private_source(&[])
            .one_peer()
            .build(),
    );
    sites.settle();
    sites.cli(&["stop", "0-1", "--fence"]);
    sites.cli(&["stop", "1-0", "--fence"]);
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    sites.purge_source_logs();
    alter_online(&sites, 1, "ADD UNIQUE (v(5))");
    sites.cli(&["resume", "1-0"]);
    let failure = sites.await_job_state("1-0", "failed")["failure"].to_string();
    assert!(failure.contains("first run `peer resync 0-1 --wins source`"), "{failure}");

    sites.cli(&["resync", "0-1", "--wins", "source", "--yes"]);
    sites.cli(&["resume", "0-1"]);
    await_up_to_date(&sites, "0-1");
    resync(&sites, "1-0", &["--wins", "source"]);
    sites.settle();
    sites.await_rows(sites.servers[0], "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn job_stops_if_its_target_has_purged_changes_that_the_reverse_job_has_resolved() {
    let sites = start_pair(
        TestCluster::builder("resyncpassed")
            .site_tables()
            .private_source(&[])
            .one_peer()
            .build(),
    );
    sites.settle();
    sites.cli(&["stop", "1-0", "--fence"]);
    sites.on_site(1, &["INSERT INTO {}.t VALUES (2, 'b')"]);
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a')"]);
    sites.await_rows(sites.servers[1], "1a,2b");
    sites.purge_source_logs();
    sites.cli(&["resume", "1-0"]);
    let failure = sites.await_job_state("1-0", "failed")["failure"].to_string();
    assert!(failure.contains("peer resync 1-0 --wins source"), "{failure}");
    resync(&sites, "1-0", &["--wins", "source"]);
    sites.await_rows(sites.servers[0], "1a,2b");
}

#[test]
#[ignore = "needs MySQL"]
fn restored_site_gets_its_rows_back_from_the_other() {
    let sites = start_pair(
        TestCluster::builder("resyncrestored")
            .site_tables()
            .private_source(&[])
            .one_peer()
            .build(),
    );
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a')", "INSERT INTO {}.bag VALUES (1, 'a')"]);
    sites.settle();
    for job in ["0-1", "1-0"] {
        sites.cli(&["stop", job, "--fence"]);
    }
    let reset = sites.runtime.block_on(sites.source.adapt_sql("RESET BINARY LOGS AND GTIDS"));
    sites.on_site(0, &["DELETE FROM {}.t", "DELETE FROM {}.bag", &reset]);
    for job in ["0-1", "1-0"] {
        sites.cli(&["resume", job]);
    }
    sites.await_job_state("0-1", "failed");
    for job in ["1-0", "0-1"] {
        resync(&sites, job, &["--wins", "source"]);
    }
    assert_eq!(sites.settled_row_count("bag"), 1);
    sites.await_rows(sites.servers[0], "1a");
}
