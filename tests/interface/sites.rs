//! Two sites with a peer each, and a source whose schemas have the names that the examples use.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Output, Stdio};

use mysql_async::prelude::Queryable;
use tokio::runtime::Runtime;

use crate::support::guard;
use crate::support::peers::PeerGroup;
use crate::support::servers::{self, LOG_COLUMN_NAMES, Role, Server};
use crate::support::wait::until;

pub const SHANGHAI: &str = "sh-1";
pub const BEIJING: &str = "bj-1";

const SHOP: &[&str] = &[
    "CREATE DATABASE shop COLLATE utf8mb4_general_ci",
    "CREATE TABLE shop.orders (id INT PRIMARY KEY, region CHAR(2), status ENUM('draft', 'paid'), total DECIMAL(6, 2), \
     updated_at DATETIME(6) NOT NULL DEFAULT NOW(6) ON UPDATE NOW(6))",
    "INSERT INTO shop.orders (id, region, status, total) VALUES (1, 'eu', 'paid', 1), (2, 'us', 'paid', 1), (3, 'eu', 'draft', 1)",
    "CREATE TABLE shop.customers (id INT PRIMARY KEY, name VARCHAR(40), region CHAR(2), email VARCHAR(80), phone VARCHAR(20), \
     birthday DATE, updated_at DATETIME(6) NOT NULL DEFAULT NOW(6) ON UPDATE NOW(6))",
    "INSERT INTO shop.customers VALUES (1, 'Ada', 'eu', 'ada@example.com', '5550123', '1990-01-01', NOW())",
];

pub struct Sites {
    pub peers: PeerGroup,
    pub source: Server,
    pub runtime: Runtime,
    /// The working directory and the home directory of all commands.
    home: PathBuf,
}

impl Sites {
    pub fn start() -> Self {
        Self {
            peers: PeerGroup::in_two_sites("interface", 1, 1),
            source: servers::start_as(Role::Source, "source", &[LOG_COLUMN_NAMES]),
            runtime: Runtime::new().unwrap(),
            home: guard::folder().to_owned(),
        }
    }

    /// Replaces the peers with those of a new cluster, which has no jobs and no secrets.
    pub fn replace_cluster(&mut self) {
        self.peers.kill_all();
        self.peers = PeerGroup::in_two_sites("interface", 1, 1);
    }

    /// Creates `shop.orders` with the ids 1 to 3, and `shop.customers`.
    pub fn create_shop(&self) {
        self.execute(self.source, SHOP);
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.home.join(file), text).unwrap();
    }

    /// Runs `peer LINE` on the machine of a peer.
    pub fn output(&self, peer: &str, line: &str, input: &str) -> Output {
        let peer = self.peers.peer(peer);
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = peer.command(&words);
        command.current_dir(&self.home).env("PEER_DATA_DIR", peer.data_dir());
        command
            .env("HOME", &self.home)
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("PEER_LOG");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    /// Runs a command that must succeed.
    pub fn run(&self, peer: &str, line: &str, input: &str) {
        let output = self.output(peer, line, input);
        let text = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "peer {line}: {}", String::from_utf8_lossy(&text));
    }

    pub fn execute(&self, server: Server, statements: &[&str]) {
        self.runtime.block_on(server.run(statements));
    }

    /// Returns the first column of a query's rows.
    pub fn column(&self, server: Server, query: &str) -> Vec<String> {
        self.runtime.block_on(async {
            let mut connection = server.conn().await;
            let rows = connection.query(query).await.expect(query);
            connection.disconnect().await.unwrap();
            rows
        })
    }

    /// Waits until a query returns these rows.
    pub fn await_rows(&self, server: Server, query: &str, expected: &[&str]) {
        until(&format!("{query} returns {expected:?}"), || {
            (self.column(server, query) == expected).then_some(())
        });
    }
}
