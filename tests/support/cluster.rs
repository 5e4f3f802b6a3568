//! One job between the two servers with real peers, for scenario tests: submit, inject a fault, check, repair.

use std::fmt::{Debug, Display};
use std::sync::atomic::{AtomicU32, Ordering};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::Value;
use tokio::runtime::{Handle, Runtime};

use super::accounts;
use super::broker::Broker;
use super::builder::ClusterBuilder;
use super::compare::{assert_equal, difference};
use super::guard;
use super::job::JobFile;
use super::peers::{PeerGroup, TestPeer};
use super::relay::Relay;
use super::schema::TestSchema;
use super::servers::{Server, servers};
use super::wait::{Pending, deadline, has_applied, until};

/// Returns a number that is unique within this process.
pub(super) fn next_id() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A lock on a table, released when dropped.
pub struct LockGuard {
    conn: Option<Conn>,
    runtime: Handle,
}

impl LockGuard {
    /// Ends the transaction with one more statement.
    pub fn commit(mut self, sql: &str) {
        let conn = self.conn.as_mut().expect("not dropped yet");
        self.runtime.block_on(conn.query_drop(format!("{sql}; COMMIT"))).expect(sql);
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        let conn = self.conn.take().expect("dropped once");
        let _ = self.runtime.block_on(conn.disconnect());
    }
}

/// Real peers, a schema and a job. Fields drop in declaration order, so the peers exit before the schema is dropped.
pub struct TestCluster {
    pub peers: PeerGroup,
    pub schema: TestSchema,
    pub job: JobFile,
    pub source: Server,
    pub runtime: Runtime,
    /// The source, the target and any further server. The methods in `sites` refer to them by index.
    pub servers: Vec<Server>,
    /// The relay in front of each site's peer, if the link between the sites can be cut.
    pub links: Vec<Relay>,
    pub(super) broker: Option<Broker>,
    pub(super) tables: Vec<String>,
}

impl TestCluster {
    /// `name` is the name of the job, and part of the name of its schema.
    pub fn builder(name: &str) -> ClusterBuilder {
        ClusterBuilder::new(name)
    }

    /// Shorthand for the most common setup: one peer, and a streaming job over these tables.
    pub fn streaming(name: &str, tables: &[&str]) -> Self {
        Self::builder(name).tables(tables).one_peer().start()
    }

    /// Submits the job and waits until it streams.
    pub fn start_job(&self) {
        self.submit();
        self.await_state("streaming");
    }

    /// Starts an unrelated job with its sink on this peer, and waits until that job has streamed a row.
    ///
    /// This is a barrier for asserting that something did not happen: the peer has had the opportunity to start the main job too.
    pub fn await_control_job(&self, sink_peer: &str) {
        let name = format!("control{}", next_id());
        self.on_source(&[&format!("CREATE TABLE {{}}.{name} (id INT PRIMARY KEY)")]);
        let job = JobFile {
            source_site: None,
            sink_site: None,
            extra: format!("[[sink.constraint]]\nattribute = \"${{node.unique.name}}\"\nvalue = \"{sink_peer}\"\n"),
            ..JobFile::new(&name)
        };
        self.cli(&["submit", &self.write_job(&job, &[&name])]);
        self.await_job_state(&name, "streaming");
        self.on_source(&[&format!("INSERT INTO {{}}.{name} VALUES (1)")]);
        until("the control job has streamed a row", || {
            (self.target_number(&format!("SELECT COUNT(*) FROM {{}}.{name}")) == 1).then_some(())
        });
    }

    /// Runs statements; `{}` in them is the schema.
    pub fn on_source(&self, statements: &[&str]) {
        self.run(&self.source, statements);
    }

    pub fn on_target(&self, statements: &[&str]) {
        self.run(&servers().target, statements);
    }

    pub fn run(&self, server: &Server, statements: &[&str]) {
        let statements: Vec<String> = statements.iter().map(|sql| self.expand(sql)).collect();
        let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
        self.runtime.block_on(server.run(&statements));
    }

    pub fn expand(&self, sql: &str) -> String {
        sql.replace("{}", &self.schema.base)
    }

    /// Lets MySQL's own replication follow `primary`, and waits until it has caught up.
    pub fn replicate(&self, replica: Server, primary: Server) {
        let source = format!(
            "SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1",
            primary.port
        );
        self.run(
            &replica,
            &[
                "STOP REPLICA",
                &format!("CHANGE REPLICATION SOURCE TO {source}"),
                "START REPLICA",
            ],
        );
        let wait = format!(
            "SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', {})",
            self.runtime.block_on(primary.executed()),
            deadline().as_secs()
        );
        assert_eq!(self.runtime.block_on(replica.number(&wait)), 0, "the replica catches up");
    }

    /// Purges every transaction from the binary log of a private source.
    pub fn purge_source_logs(&self) {
        self.on_source(&["FLUSH BINARY LOGS"]);
        let (last, _) = self.runtime.block_on(self.source.log_end());
        // A file is kept until the server has noticed that its reader has moved on or is gone.
        until("the log is purged", || {
            self.on_source(&[&format!("PURGE BINARY LOGS TO '{last}'")]);
            let first = self.runtime.block_on(async {
                let row: Option<mysql_async::Row> = self.source.conn().await.query_first("SHOW BINARY LOGS").await.ok()?;
                row?.get::<String, _>(0)
            });
            first.filter(|first| *first == last)
        });
    }

    /// One number from the target.
    pub fn target_number(&self, sql: &str) -> u64 {
        self.runtime.block_on(servers().target.number(&self.expand(sql)))
    }

    /// Returns the connection IDs of the target's sessions whose statement contains `text` and is waiting for a metadata lock.
    pub fn target_lock_waiters(&self, text: &str) -> Vec<u64> {
        self.runtime
            .block_on(servers().target.metadata_lock_waiters(&self.expand(text)))
    }

    /// One text from a server; empty when there is none.
    pub fn text(&self, server: &Server, sql: &str) -> String {
        let sql = self.expand(sql);
        self.runtime.block_on(async {
            let mut conn = server.conn().await;
            let found: Option<Option<String>> = conn.query_first(&sql).await.expect(&sql);
            conn.disconnect().await.expect("disconnects");
            found.flatten().unwrap_or_default()
        })
    }

    /// One text from the source.
    pub fn source_text(&self, sql: &str) -> String {
        let asking = async {
            let mut conn = self.source.conn().await;
            let found = conn.query_first(sql).await.expect(sql);
            conn.disconnect().await.expect("disconnects");
            found.expect(sql)
        };
        self.runtime.block_on(asking)
    }

    /// Locks a table of the target until dropped.
    pub fn lock_on_target(&self, table: &str) -> LockGuard {
        self.locked(&format!("LOCK TABLES {{}}.{table} WRITE"))
    }

    /// Reads a table of the target in a transaction that is open until dropped: rows are written beside it, definitions wait.
    pub fn read_on_target(&self, table: &str) -> LockGuard {
        self.locked(&format!("BEGIN; SELECT id FROM {{}}.{table} LIMIT 1"))
    }

    /// Runs statements on the target in a session that lasts until dropped.
    pub fn locked(&self, sql: &str) -> LockGuard {
        let locking = async {
            let mut conn = servers().target.conn().await;
            let sql = self.expand(sql);
            conn.query_drop(&sql).await.expect(&sql);
            conn
        };
        LockGuard {
            conn: Some(self.runtime.block_on(locking)),
            runtime: self.runtime.handle().clone(),
        }
    }

    /// Writes job.toml and returns its path.
    pub fn file(&self) -> String {
        let tables: Vec<&str> = self.tables.iter().map(String::as_str).collect();
        self.file_of(&tables)
    }

    /// The same with only some of the tables.
    pub fn file_of(&self, tables: &[&str]) -> String {
        self.write_job(&self.job, tables)
    }

    /// Writes the file of any job over these tables of the schema, and returns its path.
    pub fn write_job(&self, job: &JobFile, tables: &[&str]) -> String {
        let path = guard::folder().join(format!("{}-{}.toml", self.schema.base, job.name));
        let text = job.text(&self.schema, tables);
        std::fs::write(&path, accounts::at_server(&text, servers().source, self.source)).expect("job file");
        path.display().to_string()
    }

    /// Writes the job's file with the text that `rewrite` returns, and returns its path.
    pub fn rewritten_file(&self, rewrite: impl FnOnce(&str) -> String) -> String {
        let file = self.file();
        let text = std::fs::read_to_string(&file).expect("job file");
        std::fs::write(&file, rewrite(&text)).expect("job file");
        file
    }

    /// Submits through any peer. The test may create the tables later.
    pub fn submit(&self) -> Value {
        self.cli(&["submit", &self.file(), "--allow-missing"])
    }

    /// The same without the check, for what the tasks shall refuse.
    pub fn submit_unchecked(&self) -> Value {
        self.cli(&["submit", &self.file(), "--no-check"])
    }

    /// The same with only some of the tables.
    pub fn submit_tables(&self, tables: &[&str]) -> Value {
        self.cli(&["submit", &self.file_of(tables), "--allow-missing"])
    }

    /// Submits another job over table `t`, which begins at `start`. `rule` is one more line of its table.
    pub fn submit_other(&self, name: &str, (source, target): (Server, Server), start: &str, rule: &str, flags: &[&str]) {
        let (base, meta) = (&self.schema.base, &self.schema.meta);
        let end = |server: Server, user: &str| {
            let login = accounts::login(server, user);
            format!("host = \"127.0.0.1\"\nport = {}\n{login}", server.port)
        };
        let job = format!(
            "name = \"{name}\"\n[source]\n{}start = {start}\n[sink]\n{}meta_schema = \"{meta}\"\n\
             [[tables]]\nschema = \"{base}\"\ntable = \"t\"\n{rule}\n",
            end(source, accounts::SOURCE),
            end(target, accounts::TARGET)
        );
        let path = guard::folder().join(format!("{base}-{name}.toml"));
        std::fs::write(&path, job).expect("job file");
        self.cli(&[&["submit", path.to_str().expect("UTF-8")], flags].concat());
    }

    /// Writes the job's file with every `from` replaced by its `to`, and returns its path.
    pub fn edited_file(&self, edits: &[(&str, &str)]) -> String {
        self.rewritten_file(|text| edits.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to)))
    }

    /// Waits until the job has failed with this error code.
    pub fn await_failure(&self, code: &str) -> Value {
        self.await_status(code, |status| {
            status["state"] == "failed" && status["errors"][0]["code"] == code
        })
    }

    /// Runs the commands that the job's failure suggests.
    pub fn run_suggested_commands(&self) {
        let status = self.await_status("the job stops", |status| status["failure"].is_object());
        let commands: Vec<Vec<String>> = serde_json::from_value(status["failure"]["commands"].clone()).expect("argument lists");
        assert!(!commands.is_empty(), "no commands: {:#}", status["failure"]);
        for arguments in &commands {
            self.cli(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        }
    }

    /// Returns what a command that must fail has printed.
    pub fn refusal(&self, args: &[&str]) -> String {
        self.peers.any().json(args).expect_err("the command fails")
    }

    /// A command about the job, `peer VERB JOB`.
    pub fn job_command(&self, verb: &str) -> Value {
        self.cli(&[verb, &self.job.name])
    }

    /// Runs a command on any peer; `{}` in an argument is the schema. The error contains the command's output.
    pub fn try_cli(&self, args: &[&str]) -> Result<Value, String> {
        let args: Vec<String> = args.iter().map(|arg| self.expand(arg)).collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        self.peers.any().json(&args)
    }

    /// Runs a command that must succeed.
    pub fn cli(&self, args: &[&str]) -> Value {
        self.peers
            .any()
            .json(args)
            .unwrap_or_else(|talk| panic!("peer {}: {talk}", args.join(" ")))
    }

    /// The job as any peer sees it.
    pub fn status(&self) -> Value {
        let status = self.peers.any().status(&self.job.name);
        status.unwrap_or_else(|talk| panic!("peer status: {talk}"))
    }

    /// Waits until a peer sees the job so; fails with the last status.
    pub fn await_status_on(&self, peer: &TestPeer, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        Self::await_job(peer, &self.job.name, what, wanted)
    }

    pub fn await_job(peer: &TestPeer, job: &str, what: &str, mut wanted: impl FnMut(&Value) -> bool) -> Value {
        until(what, || {
            let status = peer.status(job).map_err(Pending::seen)?;
            if wanted(&status) {
                Ok(status)
            } else {
                Err(Pending::job(&status))
            }
        })
    }

    pub fn await_status(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.await_status_on(self.peers.any(), what, wanted)
    }

    /// Like `await_status`, but panics as soon as the job fails.
    pub fn await_progress(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.await_status(what, |status| {
            assert_ne!(status["state"], "failed", "{what}: {status:#}");
            wanted(status)
        })
    }

    /// Waits until the job reports that it has caught up with the source. These tables must then be equal immediately.
    pub fn await_caught_up(&self, tables: &[&str]) {
        let executed = self.runtime.block_on(self.source.executed());
        self.await_progress("the job has caught up", |status| has_applied(status, &executed));
        self.runtime
            .block_on(assert_equal(&self.source, &servers().target, &self.schema.base, tables));
    }

    pub fn await_state(&self, state: &str) -> Value {
        self.await_status(&format!("the job is {state}"), |status| status["state"] == state)
    }

    /// The same of another job.
    pub fn await_job_state(&self, job: &str, state: &str) -> Value {
        let is_so = |status: &Value| status["state"] == state;
        Self::await_job(self.peers.any(), job, &format!("{job} is {state}"), is_so)
    }

    /// Waits until the status names the peer that runs `task` (`source` or `sink`), and returns that name. A sink that has just
    /// taken over reports that it streams before it reports its source.
    pub fn await_task_peer(&self, task: &str) -> String {
        let status = self.await_status(&format!("a peer runs the {task}"), |status| status[task]["peer"].is_string());
        status[task]["peer"].as_str().expect("a name").to_owned()
    }

    /// Waits until table `t` of a server has these rows, `1a,2b` for (1, 'a') and (2, 'b').
    pub fn await_rows(&self, server: Server, expected: &str) {
        let rows = "SELECT IFNULL(GROUP_CONCAT(CONCAT(id, v) ORDER BY id), '') FROM {}.t";
        until(&format!("the rows are {expected}"), || {
            self.expect_equal(&self.text(&server, rows).as_str(), &expected)
        });
    }

    /// Adds the job's progress to what a condition has seen.
    pub fn pending(&self, seen: impl Display) -> Pending {
        let running = self.peers.members.iter().find(|peer| peer.is_running());
        let status = running.and_then(|peer| peer.status_if_prompt(&self.job.name));
        Pending::seen(seen).and(Pending::job(&status.unwrap_or_default()))
    }

    /// A condition for `until` that holds when the two values are equal.
    pub fn expect_equal<T: PartialEq + Debug>(&self, found: &T, expected: &T) -> Result<(), Pending> {
        if found == expected {
            return Ok(());
        }
        Err(self.pending(format!("found: {found:?}\nexpected: {expected:?}")))
    }

    /// Waits until `find_difference` finds none.
    pub fn await_no_difference(&self, mut find_difference: impl AsyncFnMut() -> Option<String>) {
        until("the source and the target are equal", || {
            match self.runtime.block_on(find_difference()) {
                None => Ok(()),
                Some(difference) => Err(self.pending(difference)),
            }
        });
    }

    /// What differs in a table.
    pub async fn difference(&self, table: &str) -> Option<String> {
        difference(&self.source, &servers().target, &self.schema.base, table).await
    }

    /// Waits until the schema has the same tables, definitions and rows on both sides.
    pub fn await_same_schema(&self) {
        self.await_site_equal(&servers().target);
    }

    /// Waits until every table is equal on both sides.
    pub fn await_equal(&self) {
        assert!(!self.tables.is_empty(), "the cluster was built without tables to compare");
        for table in &self.tables {
            self.await_no_difference(async || self.difference(table).await);
        }
    }

    /// Asserts that every table is equal on both sides already.
    pub fn assert_equal(&self) {
        assert!(!self.tables.is_empty(), "the cluster was built without tables to compare");
        for table in &self.tables {
            assert_eq!(self.runtime.block_on(self.difference(table)), None);
        }
    }
}
