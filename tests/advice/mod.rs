//! No dead ends (P14): each test stops a job, runs the commands on the screen of `peer status`, and ends with equal tables.

mod source;
mod target;

use std::time::Duration;

use crate::support::cluster::TestCluster;
use crate::support::servers::servers;

const LIMIT: Duration = Duration::from_secs(60);

/// The lines of the `fix` that `peer status` has printed.
struct PrintedFix(Vec<String>);

impl PrintedFix {
    /// Waits until the status explains this error, and checks the length of its headline and its fix.
    fn await_for(cluster: &TestCluster, code: &str) -> Self {
        let status = cluster.await_status(code, |status| status["problem"]["code"] == code);
        assert!(status["headline"].as_str().unwrap().split(' ').count() <= 25, "{status:#}");
        let screen = screen(cluster, &["status", &cluster.job.name]);
        let (top, _) = screen.split_once("\n\n").expect(&screen);
        println!("{top}");
        let (_, fix) = top.split_once("\nfix ").expect(top);
        let lines: Vec<String> = fix.lines().map(|line| line.trim().to_owned()).collect();
        let prose = lines
            .iter()
            .filter(|line| !line.starts_with("peer ") && !line.contains("; -- on the "));
        assert!(prose.flat_map(|line| line.split(' ')).count() <= 30, "{top}");
        Self(lines)
    }

    /// Checks the instruction that the test is about to carry out.
    fn saying(self, words: &str) -> Self {
        assert!(self.0.join(" ").contains(words), "{:#?}", self.0);
        self
    }

    /// Pastes each statement and command, and waits until the job has caught up and the tables are equal.
    fn run(self, cluster: &TestCluster) {
        for line in &self.0 {
            if line.ends_with("; -- on the source") {
                cluster.on_source(&[line]);
            } else if line.ends_with("; -- on the target") {
                cluster.run(&servers().target, &[line]);
            } else if let Some(arguments) = line.strip_prefix("peer ") {
                let words = shlex::split(arguments).expect(line);
                cluster.cli(&words.iter().map(String::as_str).collect::<Vec<_>>());
            }
        }
        cluster.await_status("the job has recovered", |status| {
            status["caught_up"] == true && status["errors"][0].is_null()
        });
        cluster.await_equal(LIMIT);
    }
}

fn screen(cluster: &TestCluster, arguments: &[&str]) -> String {
    String::from_utf8(cluster.peers.any().cli(arguments).stdout).unwrap()
}

/// A streaming job whose table `t` has the row 1 on both servers.
fn streaming(name: &str) -> TestCluster {
    let cluster = TestCluster::streaming(name, &["t"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, '1')"]);
    cluster.await_equal(LIMIT);
    cluster
}
