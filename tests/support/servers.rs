//! The MySQL servers of the tests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use peer_replication::stream::TransactionSet;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::wait::until_async;
use super::{guard, hostile_settings};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    pub port: u16,
}

/// Servers of one dialect print the same definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    MySql57,
    /// 8.0 and later.
    MySql,
    MariaDb,
}

pub struct Servers {
    pub source: Server,
    pub target: Server,
}

/// The flag that the source of a job with masks needs.
pub const LOG_COLUMN_NAMES: &str = "--binlog-row-metadata=FULL";

/// The flags of every server. On few cores, a thread that spins or hands its log to another thread only delays the thread that it waits
/// for. The doublewrite buffer protects against a power failure, which no test causes.
const FRUGAL_FLAGS: [&str; 3] = [
    "--innodb-sync-spin-loops=0",
    "--loose-innodb-log-writer-threads=OFF",
    "--skip-innodb-doublewrite",
];

static SERVERS: OnceLock<Servers> = OnceLock::new();

/// Makes `servers` return two private servers of these series, named `source` and `target`. It must come before that function's first call.
pub fn use_pair(source: &str, target: &str) {
    use_pair_with((source, &[]), target);
}

/// The same with flags for the source.
pub fn use_pair_with((source, flags): (&str, &[&str]), target: &str) {
    let pair = std::thread::scope(|scope| {
        let source = scope.spawn(|| start_series_as(source, Role::Source, "source", flags));
        let target = start_series_as(target, Role::Target, "target", &[]);
        Servers {
            source: source.join().expect("it starts"),
            target,
        }
    });
    assert!(SERVERS.set(pair).is_ok(), "the test has its servers already");
}

/// Returns the servers of this test's group in `.config/nextest.toml`, or those of `PEER_TEST_SOURCE` and `PEER_TEST_TARGET` (HOST:PORT).
pub fn servers() -> &'static Servers {
    SERVERS.get_or_init(|| {
        std::thread::scope(|scope| {
            let source = scope.spawn(|| from_env("PEER_TEST_SOURCE").unwrap_or_else(|| shared(Role::Source)));
            let target = from_env("PEER_TEST_TARGET").unwrap_or_else(|| shared(Role::Target));
            Servers {
                source: source.join().expect("it starts"),
                target,
            }
        })
    })
}

fn shared(role: Role) -> Server {
    const FLAGS: &[&str] = &[
        // A server reads its current binary log from the beginning whenever a stream starts.
        "--max-binlog-size=1M",
        "--max-connections=2000",
    ];
    let group = std::env::var("NEXTEST_TEST_GROUP").unwrap_or_default();
    let name = format!("mysql-{}-{}", group.trim_start_matches('@'), role.word());
    let mut flags = FLAGS.to_vec();
    if group == "masks" {
        flags.push(LOG_COLUMN_NAMES);
    }
    let (_, port) = guard::shared_server(&name, |folder| launch(&["--as", role.word()], folder, &flags).port);
    Server { port }
}

/// Which end of a job a server is for: the two differ in version, time zone and settings (`scripts/mysql --as`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Source,
    Target,
}

impl Role {
    fn word(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
        }
    }
}

/// Starts a private server of the target's series with ordinary settings. It ends with the test.
pub fn start(name: &str, flags: &[&str]) -> Server {
    launch(&[], &folder_of(name), flags)
}

/// Starts a private server of a series, such as `8.0`.
pub fn start_series(series: &str, name: &str, flags: &[&str]) -> Server {
    launch(&["--server", series], &folder_of(name), flags)
}

/// Starts a private server with the version and the settings of a role.
pub fn start_as(role: Role, name: &str, flags: &[&str]) -> Server {
    launch(&["--as", role.word()], &folder_of(name), flags)
}

/// Starts a private server of a series with the settings of a role.
pub fn start_series_as(series: &str, role: Role, name: &str, flags: &[&str]) -> Server {
    launch(&["--server", series, "--as", role.word()], &folder_of(name), flags)
}

/// Starts a private target on which each page read and each sync takes a millisecond longer.
pub fn start_with_slow_disk(name: &str, flags: &[&str]) -> Server {
    let library = guard::folder().join(format!("{name}.so"));
    let mut compiler = Command::new("cc");
    compiler
        .args(["-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(guard::script("lib/slow-disk.c"));
    assert!(compiler.arg("-ldl").status().expect("a C compiler is installed").success());
    let mut command = Command::new(guard::script("mysql"));
    command.env("LD_PRELOAD", library).args(["--as", Role::Target.word()]);
    launch_with(command, &folder_of(name), flags)
}

/// Stops a private server, lets `change` work on its data directory, and starts it again on the same port.
pub fn while_stopped(name: &str, change: impl FnOnce(&Path)) {
    stop(name);
    change(&folder_of(name).join("data"));
    start_again(name, &[]);
}

/// Starts a stopped private server on its port. Unless `flags` is empty, it replaces the earlier flags.
pub fn start_again(name: &str, flags: &[&str]) {
    launch(&[], &folder_of(name), flags);
}

pub fn stop(name: &str) {
    let folder = folder_of(name);
    assert!(
        Command::new(guard::script("mysql"))
            .arg("stop")
            .arg(&folder)
            .status()
            .expect("scripts/mysql runs")
            .success()
    );
}

/// Like `start_series`, on a port that other flags must name.
pub fn start_series_on(series: &str, name: &str, port: u16, flags: &[&str]) -> Server {
    let mut command = Command::new(guard::script("mysql"));
    command.args(["--server", series, "start"]).arg(folder_of(name));
    command
        .args(["--port", &port.to_string(), "--"])
        .args(FRUGAL_FLAGS)
        .args(flags);
    run_start(command)
}

pub fn folder_of(name: &str) -> PathBuf {
    guard::folder().join(format!("mysql-{name}"))
}

fn launch(kind: &[&str], folder: &Path, flags: &[&str]) -> Server {
    let mut command = Command::new(guard::script("mysql"));
    command.args(kind);
    launch_with(command, folder, flags)
}

fn launch_with(mut command: Command, folder: &Path, flags: &[&str]) -> Server {
    command.arg("start").arg(folder);
    // A restart without flags keeps the earlier ones.
    if !flags.is_empty() || !folder.join("flags").exists() {
        command.arg("--").args(FRUGAL_FLAGS).args(flags);
    }
    run_start(command)
}

fn run_start(mut command: Command) -> Server {
    let output = command.output().expect("scripts/mysql runs");
    let talk = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "scripts/mysql start failed: {talk}");
    eprintln!("{talk}");
    let port = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .expect("scripts/mysql prints the port");
    Server { port }
}

fn from_env(name: &str) -> Option<Server> {
    let address = std::env::var(name).ok()?;
    let port = address
        .rsplit(':')
        .next()?
        .parse()
        .unwrap_or_else(|_| panic!("{name}={address}: expected HOST:PORT"));
    Some(Server { port })
}

impl Server {
    /// A session as root without a default schema.
    pub async fn conn(&self) -> Conn {
        let opts = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.port)
            .user(Some("root"))
            .prefer_socket(false)
            .wait_timeout(Some(28_800))
            .init(Vec::from_iter(hostile_settings::session_reset(*self)))
            .max_allowed_packet(Some(1 << 30));
        Conn::new(opts)
            .await
            .unwrap_or_else(|e| panic!("no session on port {}: {e}", self.port))
    }

    /// Whether it lacks what MySQL 9 brought: VECTOR, and tags in GTIDs.
    pub async fn is_before_9(&self) -> bool {
        self.dialect().await != Dialect::MySql || self.number("SELECT CAST(VERSION() AS UNSIGNED)").await < 9
    }

    /// The result is cached, because every table comparison needs it and each query opens a connection.
    pub async fn dialect(&self) -> Dialect {
        static KNOWN: Mutex<BTreeMap<u16, Dialect>> = Mutex::new(BTreeMap::new());
        let known = KNOWN.lock().expect("not poisoned").get(&self.port).copied();
        if let Some(dialect) = known {
            return dialect;
        }
        let dialect = match self.number("SELECT CAST(LEFT(VERSION(), 2) AS DECIMAL)").await {
            5 => Dialect::MySql57,
            10.. => Dialect::MariaDb,
            _ => Dialect::MySql,
        };
        KNOWN.lock().expect("not poisoned").insert(self.port, dialect);
        dialect
    }

    /// Its name for `scripts/mysql --server`; empty if it was started without one.
    pub fn series(self) -> String {
        static KNOWN: Mutex<BTreeMap<u16, String>> = Mutex::new(BTreeMap::new());
        let read = || std::fs::read_to_string(format!("{}/../series", self.data_folder())).unwrap_or_default();
        KNOWN
            .lock()
            .expect("nobody panics with it")
            .entry(self.port)
            .or_insert_with(read)
            .trim()
            .to_owned()
    }

    /// The file and offset at which its binary log ends.
    pub async fn log_end(&self) -> (String, u64) {
        let mut conn = self.conn().await;
        let files: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await.expect("it has a binary log");
        conn.disconnect().await.expect("disconnects");
        let last = files.last().expect("a file");
        (last.get(0).expect("a name"), last.get(1).expect("a size"))
    }

    /// A statement in the words that it and the target know: a VECTOR is its text where there are none.
    pub async fn adapt_sql(&self, sql: &str) -> String {
        if sql.contains("VECTOR(") && (self.is_before_9().await || servers().target.is_before_9().await) {
            return sql.replace("TO_VECTOR(", "(").replace("VECTOR(3)", "VARBINARY(20)");
        }
        sql.to_owned()
    }

    /// Runs statements one by one.
    pub async fn run(&self, statements: &[&str]) {
        let mut conn = self.conn().await;
        for statement in statements {
            conn.query_drop(*statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        conn.disconnect().await.expect("disconnects");
    }

    /// Everything it has executed, in the form that a new job would use.
    pub async fn executed(&self) -> TransactionSet {
        let mut conn = self.conn().await;
        let sql = "SELECT /*M! @@gtid_binlog_state */ /*!50700 IF(@@gtid_mode = 'ON', @@GLOBAL.gtid_executed, NULL) */";
        let found: Option<Option<String>> = conn.query_first(sql).await.expect("a set");
        conn.disconnect().await.expect("disconnects");
        let text = match found.expect("a row") {
            Some(text) => text,
            None => {
                let (file, offset) = self.log_end().await;
                format!("{file}:{offset}")
            }
        };
        TransactionSet::parse(&text).expect("a set")
    }

    /// What proves this server: the digits in `certificate = "sha256:DIGITS"` of a job. An account with a password needs it, since the
    /// server asks for the password itself at the first login.
    pub fn certificate(self) -> String {
        static KNOWN: Mutex<BTreeMap<u16, String>> = Mutex::new(BTreeMap::new());
        let known = KNOWN.lock().expect("nobody panics with it").get(&self.port).cloned();
        known.unwrap_or_else(|| {
            let folder = self.data_folder();
            let pem = std::fs::read(format!("{folder}/server-cert.pem")).expect("MySQL made one");
            let certificate = CertificateDer::from_pem_slice(&pem).expect("a certificate");
            let digits = peer_schema::stable_hash::hex256(&certificate);
            KNOWN.lock().expect("nobody panics with it").insert(self.port, digits.clone());
            digits
        })
    }

    /// Where it keeps its data. Works inside of a runtime and outside.
    pub fn data_folder(self) -> String {
        let ask = async move {
            let mut conn = self.conn().await;
            let folder: Option<String> = conn.query_first("SELECT @@datadir").await.expect("a folder");
            conn.disconnect().await.expect("disconnects");
            folder.expect("a row")
        };
        let asked = std::thread::spawn(|| tokio::runtime::Runtime::new().expect("a runtime").block_on(ask));
        asked.join().expect("is answered")
    }

    /// Ends a server that the test has started, with SIGKILL.
    pub fn kill(self) {
        let pid = std::fs::read_to_string(format!("{}/mysqld.pid", self.data_folder())).expect("it runs");
        assert!(
            Command::new("kill")
                .args(["-KILL", pid.trim()])
                .status()
                .expect("kill runs")
                .success()
        );
    }

    /// A counter of `SHOW GLOBAL STATUS`.
    pub async fn status(&self, name: &str) -> u64 {
        let row = self
            .conn()
            .await
            .query_first(format!("SHOW GLOBAL STATUS LIKE '{name}'"))
            .await;
        let (_, value): (String, u64) = row.expect("the server answers").expect("the server has this counter");
        value
    }

    /// Turns on the general query log for `await_queries`. Use it only on a private server.
    pub async fn log_queries(&self) {
        self.run(&["SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = ON"])
            .await;
    }

    /// Waits until accounts other than root have sent `count` statements that match a regular expression, ignoring case.
    pub async fn await_queries(&self, pattern: &str, count: u64) {
        let sql = format!(
            "SELECT COUNT(*) FROM mysql.general_log WHERE user_host NOT LIKE 'root%' \
             AND CONVERT(argument USING latin1) REGEXP '{pattern}'"
        );
        until_async(&format!("{count} statements match {pattern}"), || async {
            (self.number(&sql).await >= count).then_some(())
        })
        .await;
    }

    /// One number.
    pub async fn number(&self, query: &str) -> u64 {
        let mut conn = self.conn().await;
        let found: Option<u64> = conn.query_first(query).await.unwrap_or_else(|e| panic!("{query}: {e}"));
        conn.disconnect().await.expect("disconnects");
        found.unwrap_or_else(|| panic!("{query}: no row"))
    }
}

/// Makes both servers writable again when it is dropped.
pub struct RestoreWritable;

impl Drop for RestoreWritable {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        for server in [servers().source, servers().target] {
            runtime.block_on(server.run(&["SET GLOBAL read_only = OFF, offline_mode = OFF", "RESET PERSIST"]));
        }
    }
}
