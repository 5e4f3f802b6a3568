//! A source that purges its binlog under a job that stands: the warning before, and the relay log that lets the job go on.

use std::fs;
use std::path::{Path, PathBuf};

use peer_flow::disk::RelaySegment;

use crate::support::cluster::TestCluster;
use crate::support::servers::RestoreWritable;
use crate::support::sites::MANY_ROWS;
use crate::support::wait::until;

/// The server keeps a file for as long as a dump reads it.
fn purge(sites: &TestCluster) {
    until("the binlog is purged", || {
        sites.on_site(
            0,
            &[
                "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS",
                "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY",
            ],
        );
        (sites.site_text(0, "SELECT GTID_SUBSET(@@gtid_executed, @@gtid_purged)") == "1").then_some(())
    });
}

fn contents(folder: &Path) -> Vec<Vec<u8>> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .filter_map(|file| fs::read(file.ok()?.path()).ok())
        .collect()
}

fn await_recorded(sites: &TestCluster) -> PathBuf {
    let folder = sites.peers.any().run_file().with_file_name("relay/0-1.1");
    let executed = sites.runtime.block_on(sites.servers[0].executed());
    let has_all = |index: &Vec<u8>| {
        serde_json::from_slice::<RelaySegment>(index)
            .is_ok_and(|segment| executed.subtract(&segment.from).is_subset_of(&segment.gtids))
    };
    until("the relay log has it all", || {
        contents(&folder).iter().any(has_all).then_some(())
    });
    folder
}

#[test]
#[ignore = "needs MySQL"]
fn p3_job_resumes_from_its_encrypted_size_limited_relay_log() {
    let _restore = RestoreWritable;
    let mut sites = TestCluster::builder("relay").site_tables().one_peer().build();
    sites.start_job_from(&sites.site_job_file_with((0, "relay = \"5 MiB\""), (1, ""), ""));
    sites.on_site(0, &["INSERT INTO {}.bag VALUES (0, 'applied')"]);
    sites.await_site_equal(&sites.servers[1]);
    await_recorded(&sites);
    sites.cli(&["stop", "0-1", "--fence"]);
    sites.on_site(
        0,
        &[
            "XA START 'r'",
            "INSERT INTO {}.t VALUES (1, 'confidential')",
            "XA END 'r'",
            "XA PREPARE 'r'",
        ],
    );
    sites.on_site(0, &[MANY_ROWS]);
    sites.peers.restart_all();
    sites.on_site(
        0,
        &[
            "XA COMMIT 'r'",
            "ALTER TABLE {}.t ADD n INT",
            "SET binlog_transaction_compression = ON",
            "UPDATE {}.t SET n = 1",
        ],
    );
    let folder = await_recorded(&sites);
    assert!(
        contents(&folder)
            .iter()
            .all(|bytes| !String::from_utf8_lossy(bytes).contains("confidential"))
    );
    purge(&sites);
    sites.on_site(0, &["INSERT INTO {}.bag VALUES (0, 'live')"]);
    sites.cli(&["resume", "0-1"]);
    sites.await_site_equal(&sites.servers[1]);

    sites.cli(&["pause", "0-1"]);
    sites.await_job_state("0-1", "paused");
    sites.on_site(0, &[MANY_ROWS, MANY_ROWS]);
    until("the status warns, and says that the relay log is full", || {
        Some(sites.cli(&["status", "0-1"])).filter(|status| {
            status["headline"].to_string().contains("may purge binary logs")
                && status["binlog"]["relay_fault"] == "the relay log is full"
        })
    });
    assert!(contents(&folder).concat().len() <= 5 << 20);
    sites.cli(&["purge", "0-1", "--yes"]);
    until("the relay log is deleted", || (!folder.exists()).then_some(()));
}

/// A kill in the middle of a transaction leaves the same incomplete segment as a full log does.
#[test]
#[ignore = "needs MySQL"]
fn partly_recorded_transaction_does_not_use_up_the_relay_log() {
    let _restore = RestoreWritable;
    let sites = TestCluster::builder("relaytail").site_tables().one_peer().build();
    let job_file = |limit: &str| sites.site_job_file_with((0, &format!("relay = \"{limit}\"")), (1, ""), "");
    sites.start_job_from(&job_file("5 MiB"));
    sites.on_site(0, &["INSERT INTO {}.bag VALUES (0, 'applied')"]);
    sites.await_site_equal(&sites.servers[1]);
    await_recorded(&sites);
    sites.cli(&["stop", "0-1", "--fence"]);
    sites.on_site(0, &["INSERT INTO {}.bag VALUES (0, 'keeps the segment')"]);
    await_recorded(&sites);

    // 6 MB in one transaction.
    sites.on_site(0, &["BEGIN", MANY_ROWS, MANY_ROWS, "COMMIT"]);
    until("the relay log is full", || {
        (sites.cli(&["status", "0-1"])["binlog"]["relay_fault"] == "the relay log is full").then_some(())
    });
    sites.cli(&["submit", "--update", &job_file("8 MiB")]);
    await_recorded(&sites);

    purge(&sites);
    sites.cli(&["resume", "0-1"]);
    sites.await_site_equal(&sites.servers[1]);
}
