//! A job resumes as soon as its server does.
//!
//! `OUTAGE_ROUNDS` (default 1) repeats each kind of outage, and `OUTAGE_SECONDS` (default 0) prolongs it. With `--no-capture`, the tests
//! print how long each recovery took. With several rounds, which need a quiet machine, each must take less than 10 s.

use std::process::Command;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::control_clock::ControlClock;
use crate::support::servers::{self, Server, servers};
use crate::support::wait::until;

#[derive(Clone, Copy, Debug)]
enum Outage {
    OfflineMode,
    ReadOnly,
    LockedAccount,
    NoConnections,
    Shutdown,
    Crash,
    Freeze,
}

struct Side {
    /// The name of the private server.
    name: &'static str,
    server: Server,
    user: &'static str,
}

impl Side {
    /// Runs `meanwhile` during an outage. The server is back when this returns.
    fn during(&self, cluster: &TestCluster, outage: Outage, meanwhile: impl FnOnce()) {
        let account = |state| format!("ALTER USER {} ACCOUNT {state}", self.user);
        let global = |name, values: [u32; 2]| values.map(|value| format!("SET GLOBAL {name} = {value}"));
        let [begin, end] = match outage {
            Outage::OfflineMode => global("offline_mode", [1, 0]),
            Outage::ReadOnly => global("read_only", [1, 0]),
            Outage::NoConnections => global("max_connections", [1, 200]),
            Outage::LockedAccount => ["LOCK", "UNLOCK"].map(account),
            Outage::Shutdown => return servers::while_stopped(self.name, |_| meanwhile()),
            Outage::Crash => {
                self.server.kill();
                return servers::while_stopped(self.name, |_| meanwhile());
            }
            Outage::Freeze => {
                let pid = std::fs::read_to_string(format!("{}/mysqld.pid", self.server.data_folder())).unwrap();
                let signal = |name| assert!(Command::new("kill").args([name, pid.trim()]).status().unwrap().success());
                signal("-STOP");
                meanwhile();
                return signal("-CONT");
            }
        };
        let mut admin = cluster.runtime.block_on(self.server.conn());
        cluster.runtime.block_on(async {
            admin.query_drop(begin).await.unwrap();
            let sessions: Vec<mysql_async::Row> = admin.query("SHOW PROCESSLIST").await.unwrap();
            for session in sessions
                .iter()
                .filter(|row| row.get::<String, _>("User").unwrap() == self.user)
            {
                // The session may have ended already.
                let _ = admin
                    .query_drop(format!("KILL {}", session.get::<u64, _>("Id").unwrap()))
                    .await;
            }
        });
        meanwhile();
        cluster.runtime.block_on(admin.query_drop(end)).unwrap();
        cluster.runtime.block_on(admin.disconnect()).unwrap();
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

fn assert_resumes_after(side: &Side, outages: &[Outage]) {
    let mut cluster = TestCluster::builder("outages").tables(&["t"]).one_peer().build();
    // The job would fail if it had to move even once.
    cluster.job.extra = "[reschedule]\nattempts = 0\n".into();
    cluster.start_job();
    // This privilege would let the job ignore several of the outages.
    cluster.on_target(&[&format!("REVOKE CONNECTION_ADMIN ON *.* FROM {}", accounts::TARGET)]);
    let mut rows = 0;
    for outage in outages {
        for _ in 0..setting("OUTAGE_ROUNDS", 1) {
            cluster.await_progress("the job is up to date", |status| {
                status["caught_up"] == true && status["reason"].is_null()
            });
            side.during(&cluster, *outage, || {
                let end = Instant::now() + Duration::from_secs(setting("OUTAGE_SECONDS", 0));
                cluster.await_progress(&format!("{outage:?} is reported"), |status| {
                    status["reason"].is_string() && status["errors"][0]["class"] == "unavailable"
                });
                std::thread::sleep(end.saturating_duration_since(Instant::now()));
            });
            let back_at = ControlClock::start();
            rows += 1;
            cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES ({rows}, '')")]);
            until(&format!("a row arrives after {outage:?}"), || {
                (cluster.target_number("SELECT COUNT(*) FROM {}.t") == rows).then_some(())
            });
            assert!(
                setting("OUTAGE_ROUNDS", 1) == 1 || back_at.elapsed() < Duration::from_secs(10),
                "slow after {outage:?}"
            );
            println!(
                "{outage:?} of the {}: a row arrived after {:.1?}",
                side.name,
                back_at.elapsed()
            );
        }
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p3_job_outlasts_every_outage_of_its_target() {
    use Outage::*;
    servers::use_pair("8.0", "8.4");
    let target = Side {
        name: "target",
        server: servers().target,
        user: accounts::TARGET,
    };
    assert_resumes_after(
        &target,
        &[OfflineMode, ReadOnly, LockedAccount, NoConnections, Shutdown, Crash, Freeze],
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p3_job_outlasts_every_outage_of_its_source() {
    use Outage::*;
    servers::use_pair("8.0", "8.4");
    let source = Side {
        name: "source",
        server: servers().source,
        user: accounts::SOURCE,
    };
    assert_resumes_after(&source, &[OfflineMode, LockedAccount, NoConnections, Shutdown, Crash, Freeze]);
}
