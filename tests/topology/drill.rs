//! Two sites with a peer each, and the job `shop` between them, set up with nothing but the README's commands.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use serde_json::Value;
use tempfile::TempDir;

use super::site::{Site, block_on, connect, sql, try_sql};
use crate::advice::page_example::check_example;
use crate::support::cluster::TestCluster;
use crate::support::peers::PeerGroup;
use crate::support::random::Random;
use crate::support::wait::{Pending, until};

pub const OLD: usize = 0;
pub const NEW: usize = 1;
pub const CHECKSUM: &str = "SELECT CONCAT(COUNT(*), ' ', BIT_XOR(CRC32(CONCAT_WS(',', id, item, quantity)))) FROM shop.orders";

pub struct Drill {
    pub peers: PeerGroup,
    pub source: Site,
    pub target: Site,
    pub home: TempDir,
}

fn start_peers(name: &str) -> PeerGroup {
    let mut peers = PeerGroup::new(name);
    peers.add("old", "old", &[]);
    peers.add("new", "new", &[]);
    peers.await_members(2);
    peers
}

impl Drill {
    /// Creates the schema and the job's file.
    pub fn new(name: &str, source: Site, target: Site) -> Self {
        let peers = start_peers(name);
        sql(
            source.primary(),
            "CREATE DATABASE shop; CREATE TABLE shop.orders (id BIGINT PRIMARY KEY, item VARCHAR(40), quantity INT, KEY (item)); \
             INSERT INTO shop.orders VALUES (-1, 'copied', 0)",
        );
        let drill = Self {
            peers,
            source,
            target,
            home: TempDir::new().unwrap(),
        };
        let [from, to] = [&drill.source, &drill.target].map(|site| format!("mysql://{}/shop", site.hosts()));
        drill.run(OLD, &["init", &from, &to]);
        drill
    }

    pub fn start(name: &str, source: Site, target: Site) -> Self {
        let drill = Self::new(name, source, target);
        drill.grant();
        drill.submit();
        drill
    }

    /// Kills the peers, and gives their secrets to those of a new cluster.
    pub fn replace_cluster(&mut self, name: &str) {
        self.peers.kill_all();
        let peers = start_peers(name);
        for (lost, new) in self.peers.members.iter().zip(&peers.members) {
            std::fs::rename(lost.data_dir().join("secrets"), new.data_dir().join("secrets")).unwrap();
        }
        self.peers = peers;
    }

    pub fn grant(&self) {
        self.run(OLD, &["grants", "shop.toml", "--apply=source"]);
        self.run(NEW, &["grants", "shop.toml", "--apply=target"]);
    }

    pub fn submit(&self) {
        // The accounts have to reach the replicas, and the news of the secrets the other peer.
        until("the check passes on every server", || {
            match self.try_run(OLD, &["check", "shop.toml"]) {
                Ok(text) if !text.contains("warn PEER2065") => Ok(()),
                other => Err(Pending::seen(other.is_ok())),
            }
        });
        self.run(OLD, &["submit", "shop.toml", "--wait"]);
    }

    pub fn edit_job(&self, edit: impl FnOnce(String) -> String) {
        let path = self.home.path().join("shop.toml");
        std::fs::write(&path, edit(std::fs::read_to_string(&path).unwrap())).unwrap();
    }

    /// Returns whether the command has succeeded, and both outputs.
    fn screen(&self, site: usize, args: &[&str]) -> (bool, String) {
        let mut command = self.peers.members[site].command(args);
        command.current_dir(&self.home).env("HOME", self.home.path());
        let output = command.env_remove("XDG_CONFIG_HOME").stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("$ peer {}\n{text}", args.join(" "));
        (output.status.success(), text)
    }

    /// Returns both outputs, without line breaks.
    pub fn try_run(&self, site: usize, args: &[&str]) -> Result<String, String> {
        let (has_succeeded, text) = self.screen(site, args);
        let text = text.split_whitespace().join(" ");
        if has_succeeded { Ok(text) } else { Err(text) }
    }

    /// Compares the error `code` of a command with the example on its page.
    pub fn check_page(&self, site: usize, args: &[&str], code: &str) {
        let (_, text) = self.screen(site, args);
        let mut lines = text.lines().skip_while(|line| !line.starts_with(code));
        let heading = lines.next().unwrap_or_else(|| panic!("no {code} in {text}"));
        check_example(
            code,
            &format!("{heading}\n{}", lines.take_while(|line| line.starts_with(' ')).join("\n")),
        );
    }

    #[track_caller]
    pub fn run(&self, site: usize, args: &[&str]) -> String {
        self.try_run(site, args).expect("the command succeeds")
    }

    #[track_caller]
    pub fn assert_refused(&self, site: usize, args: &[&str], words: &str) -> String {
        let text = self.try_run(site, args).expect_err("the command fails");
        assert!(text.contains(words), "{text}");
        text
    }

    pub fn status(&self) -> Value {
        self.peers.members[NEW].status("shop").unwrap()
    }

    pub fn await_status(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        TestCluster::await_job(&self.peers.members[NEW], "shop", what, is_wanted)
    }

    /// Waits until the job's status reports this problem, and returns the problem.
    pub fn await_problem(&self, code: &str) -> Value {
        self.await_status(code, |status| status["problem"]["code"] == code)["problem"].clone()
    }

    pub fn await_healthy(&self) {
        self.await_status("the job is healthy", |status| {
            status["caught_up"] == true && status["problem"].is_null()
        });
    }

    /// Writes a row to the primary of `from`, and returns the query that finds it.
    pub fn mark(from: &Site) -> String {
        static NEXT: AtomicU64 = AtomicU64::new(2);
        let id = NEXT.fetch_add(1, Ordering::Relaxed);
        sql(
            from.primary(),
            &format!("INSERT INTO shop.orders (id, item) VALUES (-{id}, 'mark')"),
        );
        format!("SELECT COUNT(*) FROM shop.orders WHERE id = -{id}")
    }

    /// Waits until a query returns `expected` on the real primary of `to`.
    pub fn await_on(&self, to: &Site, query: &str, expected: &str) {
        until(&format!("{query} returns {expected}"), || {
            match try_sql(to.primary(), query) {
                Ok(found) if found == expected => Ok(()),
                other => Err(Pending::seen(format!("{other:?}")).and(Pending::job(&self.status()))),
            }
        });
    }

    pub fn await_flow(&self) {
        self.await_on(&self.target, &Self::mark(&self.source), "1");
    }

    pub fn await_equal(&self) {
        self.await_on(&self.target, CHECKSUM, &sql(self.source.primary(), CHECKSUM));
    }
}

/// An application that writes to whichever server is a site's primary, and tries again after any error.
pub struct Application {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl Application {
    pub fn start(site: &Site, seed: u64) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let (stop, primary) = (Arc::clone(&is_stopped), Arc::clone(&site.primary_port));
        let writing = async move {
            let (mut random, mut commits) = (Random(seed), 0);
            while !stop.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                let port = primary.load(Ordering::Relaxed);
                let Ok(mut conn) = connect(port).await else { continue };
                // The lock tells a planned switchover that the application is still connected.
                let mut outcome = conn.query_drop("DO GET_LOCK('application', 1)").await;
                outcome = outcome.and(conn.query_drop("USE shop").await);
                let is_primary =
                    async |conn: &mut mysql_async::Conn| conn.query_first("SELECT @@read_only").await.ok() == Some(Some(0));
                while outcome.is_ok()
                    && !stop.load(Ordering::Relaxed)
                    && primary.load(Ordering::Relaxed) == port
                    && is_primary(&mut conn).await
                {
                    let id = random.below(300);
                    let statement = match random.below(4) {
                        0 => format!("DELETE FROM orders WHERE id = {id}"),
                        _ => format!(
                            "INSERT INTO orders VALUES ({id}, 'i{commits}', 1) ON DUPLICATE KEY UPDATE quantity = quantity + 1"
                        ),
                    };
                    outcome = conn.query_drop(statement).await;
                    commits += u64::from(outcome.is_ok());
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                drop(conn.disconnect().await);
            }
            commits
        };
        Self {
            is_stopped,
            thread: std::thread::spawn(|| block_on(writing)),
        }
    }

    pub fn stop(self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        assert!(self.thread.join().unwrap() > 0, "the application has written");
    }
}
