//! No dead ends (P14): each test stops a job or a command, carries out the fix on the screen, and ends with equal tables.
//!
//! The test whose name begins with `peerNNNN_` supplies the example on that code's page. `project::stopping_codes` requires one for each
//! code that can stop a job.

mod cluster;
mod copy;
mod job_file;
mod kafka;
pub mod page_example;
pub mod printed_fix;
mod scope;
mod secrets;
mod settings;
mod source;
mod target;

use printed_fix::PrintedFix;

use crate::support::builder::ClusterBuilder;
use crate::support::cluster::TestCluster;

fn screen(cluster: &TestCluster, arguments: &[&str]) -> String {
    String::from_utf8(cluster.peers.any().cli(arguments).stdout).unwrap()
}

/// One peer, and a job for the table `t`.
fn orders() -> ClusterBuilder {
    TestCluster::builder("orders").tables(&["t"]).one_peer()
}

/// Builds the cluster, and inserts the row 1 on the source.
fn filled(builder: ClusterBuilder) -> TestCluster {
    let cluster = builder.build();
    cluster.on_source(&["INSERT INTO {}.t (id, v) VALUES (1, '1')"]);
    cluster
}

/// Starts the job, and waits until the row 1 is on both servers.
fn streaming(builder: ClusterBuilder) -> TestCluster {
    let cluster = filled(builder);
    cluster.start_job();
    cluster.await_equal();
    cluster
}

/// Submits a job that must be refused with this code.
fn refused(cluster: &TestCluster, file: &str, code: &str) -> PrintedFix {
    PrintedFix::of_failure(cluster, &cluster.peers.any().cli(&["submit", file]), code)
}

/// Carries out the fix of a refusal, and submits the same file again.
fn resubmit(cluster: &TestCluster, file: &str, fix: &PrintedFix) {
    fix.paste(cluster);
    cluster.start_job_from(file);
    cluster.await_equal();
}

/// Writes the job's file with these additional lines in the entry of its last table.
fn with_rule(cluster: &TestCluster, lines: &str) -> String {
    cluster.edited_file(&[("[sink]", &format!("{}\n[sink]", cluster.expand(lines)))])
}
