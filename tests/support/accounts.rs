//! The accounts of the jobs under test: they have a password, and exactly the rights that the product prints for their job (`peer grants`).
//!
//! Root is for the tests' own statements. A job file gets its accounts on its way to a peer (`TestPeer::cli`), a spec without one by
//! `granted`. What `peer grants` marks as needed by `peer check` alone is left out.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Mutex;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use peer::config::job::parse_job;
use peer_replication::check::{AccountGrants, GrantRequirement, JobGrants};
use peer_replication::job::JobSpec;
use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode};

use super::servers::{Dialect, Server};

/// The account of the tests' jobs on every source.
pub const SOURCE: &str = "job_source";
/// The account of the tests' jobs on every target.
pub const TARGET: &str = "job_target";
/// Their password.
pub const PASSWORD: &str = "a password's \"quotes\"";

/// How one of the tests' accounts logs in at a server, as lines of job.toml.
pub fn login(server: Server, user: &str) -> String {
    login_with(server, user, PASSWORD)
}

/// The same for any account. The server's certificate is named because it asks for the password itself at the first login.
pub fn login_with(server: Server, user: &str, password: &str) -> String {
    let tls = tls_line(server);
    format!("user = \"{user}\"\npassword = '''{password}'''\n{tls}\n")
}

/// The MySQL 5.7 test server has no TLS.
fn tls_line(server: Server) -> String {
    if server.series().starts_with("5.7") {
        "tls = \"preferred\"".to_owned()
    } else {
        format!("certificate = \"sha256:{}\"", server.certificate())
    }
}

/// The text of a job file with another login in place of the first one of this account.
pub fn with_login(text: &str, user: &str, other: &str) -> String {
    let start = text.find(&format!("user = \"{user}\"\n"));
    let start = start.unwrap_or_else(|| panic!("{user} does not log in: {text}"));
    let end = text[start..].match_indices('\n').nth(2).expect("three lines").0;
    format!("{}{other}{}", &text[..start], &text[start + end + 1..])
}

/// The text of a job file with another server in place of one: its port, and what proves who it is.
pub fn at_server(text: &str, one: Server, other: Server) -> String {
    let (head, tail) = text.split_once(&format!("port = {}\n", one.port)).expect("a port");
    let tail = tail.replacen(&tls_line(one), &tls_line(other), 1);
    format!("{head}port = {}\n{tail}", other.port)
}

/// The text of a job file with `hosts` in place of its source. Every server of a series has a certificate of the same CA.
pub fn with_standby(text: &str, source: Server, standby: Server) -> String {
    let one = format!("host = \"127.0.0.1\"\nport = {}\n", source.port);
    let both = format!("hosts = [\"127.0.0.1:{}\", \"127.0.0.1:{}\"]\n", source.port, standby.port);
    let ca = std::fs::read_to_string(format!("{}/ca.pem", source.data_folder())).expect("MySQL made one");
    let trust = format!("tls = \"verify-ca\"\nca = '''{}'''", ca.trim_end_matches('\0'));
    text.replace(&one, &both).replace(&tls_line(source), &trust)
}

/// Gives a job's accounts their rights, where they are those of the tests.
pub fn grant_for_job(spec: &JobSpec) {
    let grants = JobGrants::new(spec);
    let sources = spec.source.servers();
    let sources = sources.iter().map(|server| (server, &grants.source));
    for (endpoint, account) in sources.chain([(spec.sink.endpoint(), &grants.target)]) {
        if endpoint.user == SOURCE || endpoint.user == TARGET {
            run(endpoint, account);
        }
    }
}

/// The same for the first argument that is a job file; a text with faults is the peer's to refuse.
pub fn grant_for_job_file(args: &[&str]) {
    let file = args
        .iter()
        .find(|arg| Path::new(arg).extension().is_some_and(|end| end == "toml"));
    let text = file.and_then(|path| std::fs::read_to_string(path).ok());
    if let Some(spec) = text.and_then(|text| parse_job(&text).ok()) {
        grant_for_job(&spec);
    }
}

/// A login with the tests' account of this name.
pub fn endpoint(server: Server, user: &str) -> DatabaseSpec {
    DatabaseSpec {
        host: "127.0.0.1".into(),
        port: server.port,
        user: user.into(),
        password: Secret::Text(PASSWORD.into()),
        tls: TlsMode::Required,
        tls_ca: None,
        tls_certificate: Some(server.certificate()),
        ignores_binlog: false,
    }
}

/// A session of the tests' account of this name, for what its jobs would do.
pub async fn conn(server: Server, user: &str) -> Conn {
    let opts = OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(server.port)
        .user(Some(user))
        .pass(Some(PASSWORD))
        .prefer_socket(false)
        .ssl_opts(
            (server.dialect().await != Dialect::MySql57).then(|| SslOpts::default().with_danger_accept_invalid_certs(true)),
        );
    Conn::new(opts).await.unwrap_or_else(|e| panic!("no session of {user}: {e}"))
}

/// Runs each statement once on each server. They are kept out of the binlog, which tests read.
fn run(endpoint: &DatabaseSpec, account: &AccountGrants) {
    static DONE: Mutex<Option<HashSet<(u16, String)>>> = Mutex::new(None);
    let mut done = DONE.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let done = done.get_or_insert_default();
    let wanted = account.with_password(PASSWORD).into_iter();
    let statements: Vec<String> = wanted
        .filter(|statement| statement.need != GrantRequirement::CheckOnly)
        .map(|statement| statement.sql)
        .filter(|sql| !done.contains(&(endpoint.port, sql.clone())))
        .collect();
    if statements.is_empty() {
        return;
    }
    // A test may name a server that is not there.
    if std::net::TcpStream::connect(("127.0.0.1", endpoint.port)).is_err() {
        return;
    }
    let server = Server { port: endpoint.port };
    let ran = std::thread::scope(|scope| scope.spawn(|| run_all(server, &statements)).join());
    done.extend(
        ran.expect("the accounts are made")
            .into_iter()
            .map(|sql| (endpoint.port, sql)),
    );
}

/// Runs what `peer grants --json` has printed on the source and the target, except what only `--objects` needs.
pub fn run_printed_grants(printed: &serde_json::Value, servers: [Server; 2]) {
    for (side, server) in ["source", "target"].into_iter().zip(servers) {
        let statements = printed[side]["statements"].as_array().expect("statements").iter();
        let wanted = statements.filter(|statement| !statement["reason"].to_string().contains("only for --objects"));
        run_all(
            server,
            &wanted
                .filter_map(|statement| Some(statement["sql"].as_str()?.to_owned()))
                .collect::<Vec<_>>(),
        );
    }
}

/// Whether a DBA would run this statement of `peer grants` on a self-managed server, after reading the comment above it.
pub fn applies_to(sql: &str, dialect: Dialect) -> bool {
    !sql.contains("mysql.rds_") && (dialect == Dialect::MySql57 || !sql.starts_with("GRANT SUPER "))
}

/// Returns those that were done. The caller may be inside a runtime, so this has one of its own.
fn run_all(server: Server, statements: &[String]) -> Vec<String> {
    /// No such table: a job may name one that comes later. Whoever runs it grants the right then.
    const NO_SUCH_TABLE: u16 = 1146;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let mut conn = server.conn().await;
        conn.query_drop("SET SESSION sql_log_bin = 0").await.expect("root may");
        let (mut done, dialect) = (Vec::new(), server.dialect().await);
        for sql in statements {
            match conn.query_drop(if applies_to(sql, dialect) { sql } else { "DO 0" }).await {
                Ok(()) => done.push(sql.clone()),
                Err(mysql_async::Error::Server(error)) if error.code == NO_SUCH_TABLE => {}
                Err(error) => panic!("{sql}: {error}"),
            }
        }
        conn.disconnect().await.expect("disconnects");
        done
    })
}
