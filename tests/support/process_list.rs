//! The sessions on a server.
//!
//! Tests never query `information_schema.PROCESSLIST`: on MySQL 9.7, that fails whenever another test's statement contains an emoji
//! or a binary string.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_mysql::server::activity::Process;

use super::servers::Server;
use super::wait::until_async;

pub fn awaits_semisync_ack(process: &Process) -> bool {
    process.state.starts_with("Waiting for semi-sync ACK")
}

impl Server {
    /// Returns the connection IDs of the sessions that match.
    pub async fn sessions(self, matches: impl Fn(&Process) -> bool) -> Vec<u64> {
        let mut conn = self.conn().await;
        let rows: Vec<Process> = conn.query("SHOW FULL PROCESSLIST").await.expect("the server answers");
        conn.disconnect().await.expect("disconnects");
        assert!(!rows.is_empty(), "the process list lacks even this session");
        rows.into_iter().filter(matches).map(|process| process.id).collect()
    }

    /// Returns the connection IDs of the sessions whose statement contains `text` and is waiting for a table's metadata lock.
    pub async fn metadata_lock_waiters(self, text: &str) -> Vec<u64> {
        self.sessions(|process| process.state == "Waiting for table metadata lock" && process.statement.contains(text))
            .await
    }

    /// Leaves a transaction running a statement that utf8mb3 cannot represent. Use it only on a private server.
    /// Returns the connection ID.
    pub async fn start_statement_with_emoji(self) -> u64 {
        self.start_statement_with_emoji_on(self.conn().await).await
    }

    /// The same on a given connection, instead of as root.
    pub async fn start_statement_with_emoji_on(self, mut conn: Conn) -> u64 {
        let id = u64::from(conn.id());
        conn.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await.unwrap();
        tokio::spawn(async move {
            conn.query_drop(&b"DO '\xF0\x9F\x98\x80', _binary'\xFF', SLEEP(3600)"[..])
                .await
        });
        until_async("the statement runs", || async {
            self.sessions(|process| process.id == id && process.state == "User sleep")
                .await
                .pop()
        })
        .await
    }
}
