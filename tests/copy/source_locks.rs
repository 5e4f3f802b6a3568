//! The users of a source come first: no statement of theirs waits for a job, whatever they do to their tables and whatever state the job is in.
//!
//! Promise P12 limits a lock wait to a second. `limit_lock_waits` measures it against a control session on the same server.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_mysql::schema::inspect;
use peer_mysql::server::activity::Process;
use peer_mysql::session::Session;
use peer_mysql::source::chunks::{ChunkReader, KeyRange, ReadOutcome, ScanRequest};
use peer_mysql::source::session;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use support::cluster::TestCluster;
use support::copy::scan_request;
use support::schema::TestSchema;
use support::servers::{Server, servers};
use support::target::database;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::support;
use crate::support::target::with_connector;
use crate::support::wait::{Pending, deadline, until, until_async, until_ready};

/// The longest lock wait that a job may cause, in seconds.
const WAIT_MAX_SECONDS: u32 = 1;
/// Tables that are only altered and written: the more there are, the longer a job looks at them when it starts.
const ALTERED: usize = 60;
/// The rounds of the application's writer, about 10 ms each, that every start of the job is exposed to.
const EXPOSURE_ROUNDS: u64 = 400;
/// One step of the control session.
const STEP_MS: u32 = 50;

/// Opens a session of the application. It takes no row locks to read, so only a job can make it wait for one, and fail.
async fn user_session(server: Server) -> Conn {
    let mut conn = server.conn().await;
    let settings = format!("SET SESSION innodb_lock_wait_timeout = {WAIT_MAX_SECONDS}, transaction_isolation = 'READ-COMMITTED'");
    conn.query_drop(settings).await.unwrap();
    conn
}

/// Panics when a statement of these sessions has waited for a table for `seconds`, and never returns otherwise.
///
/// The time is counted in the steps of a control session, which sleeps on the server and needs no lock. A busy machine delays that
/// session as it delays the job's own probes. A step does not count while one of the sessions is slowly executing, and may hold the lock.
async fn limit_lock_waits(server: Server, sessions: Vec<u64>, seconds: u32) {
    let is_waiting = |process: &Process| {
        process.state.starts_with("Waiting for") && ["lock", "flush"].iter().any(|end| process.state.ends_with(end))
    };
    let mut control = server.conn().await;
    // The statements of the previous step, and the number of steps for which each has waited.
    let mut previous: HashMap<(u64, String), u32> = HashMap::new();
    loop {
        let mut processes: Vec<Process> = control.query("SHOW FULL PROCESSLIST").await.unwrap();
        processes.retain(|process| sessions.contains(&process.id) && !process.statement.is_empty());
        let key = |process: &Process| (process.id, process.statement.clone());
        let is_executing = processes
            .iter()
            .any(|process| !is_waiting(process) && previous.contains_key(&key(process)));
        let mut current = HashMap::new();
        for process in &processes {
            let earlier = previous.get(&key(process)).copied().unwrap_or(0);
            let steps = earlier + u32::from(is_waiting(process) && !is_executing);
            assert!(
                steps * STEP_MS < seconds * 1000,
                "waited for {seconds} s: {}",
                process.statement
            );
            current.insert(key(process), steps);
        }
        previous = current;
        control.query_drop(format!("DO SLEEP({STEP_MS} / 1000)")).await.unwrap();
    }
}

/// An application that changes its tables and their definitions without end.
struct Application {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    workers: Vec<JoinHandle<()>>,
    control: JoinHandle<()>,
}

/// One session of it.
struct Worker {
    conn: Conn,
    base: String,
    stop: Arc<AtomicBool>,
}

impl Worker {
    async fn run(&mut self, sql: &str) {
        let sql = sql.replace("{}", &self.base);
        self.conn
            .query_drop(&sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    async fn continues_after(&self, pause_ms: u64) -> bool {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        !self.stop.load(Ordering::Relaxed)
    }
}

async fn swap(mut worker: Worker) {
    while worker.continues_after(700).await {
        worker.run("CREATE TABLE {}.live_new LIKE {}.live").await;
        worker.run("INSERT INTO {}.live_new SELECT * FROM {}.live").await;
        worker
            .run("RENAME TABLE {}.live TO {}.live_old, {}.live_new TO {}.live")
            .await;
        worker.run("DROP TABLE {}.live_old").await;
    }
}

async fn alter(mut worker: Worker) {
    let mut number = 0;
    while worker.continues_after(400).await {
        number += 1;
        let table = number % ALTERED;
        worker
            .run(&format!("ALTER TABLE {{}}.a{table} ADD COLUMN c{number} INT"))
            .await;
    }
}

async fn truncate(mut worker: Worker) {
    while worker.continues_after(900).await {
        worker.run("TRUNCATE TABLE {}.emptied").await;
        worker.run("INSERT INTO {}.emptied VALUES (1, 'a'), (2, 'b')").await;
    }
}

async fn write(mut worker: Worker, rounds: Arc<AtomicU64>) {
    for number in 0.. {
        if !worker.continues_after(10).await {
            return;
        }
        rounds.fetch_add(1, Ordering::Relaxed);
        let (id, table) = (number % 500, number % ALTERED);
        worker
            .run(&format!("REPLACE INTO {{}}.live (id, v) VALUES ({id}, '{number}')"))
            .await;
        worker
            .run(&format!("REPLACE INTO {{}}.a{table} (id, v) VALUES ({id}, '{number}')"))
            .await;
        worker
            .run(&format!("INSERT INTO {{}}.keyless VALUES ({id}, '{number}')"))
            .await;
    }
}

async fn read(mut worker: Worker) {
    for number in 0.. {
        if !worker.continues_after(20).await {
            return;
        }
        worker.run("SELECT COUNT(*) FROM {}.live").await;
        worker.run(&format!("SELECT COUNT(*) FROM {{}}.a{}", number % ALTERED)).await;
    }
}

impl Application {
    async fn start(server: Server, base: &str) -> Self {
        let (stop, rounds) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let mut sessions = Vec::new();
        let mut worker = async || {
            let conn = user_session(server).await;
            sessions.push(conn.id().into());
            Worker {
                conn,
                base: base.to_owned(),
                stop: stop.clone(),
            }
        };
        let workers = vec![
            tokio::spawn(swap(worker().await)),
            tokio::spawn(alter(worker().await)),
            tokio::spawn(truncate(worker().await)),
            tokio::spawn(write(worker().await, rounds.clone())),
            tokio::spawn(read(worker().await)),
        ];
        let control = tokio::spawn(limit_lock_waits(server, sessions, WAIT_MAX_SECONDS));
        Self {
            stop,
            rounds,
            workers,
            control,
        }
    }

    fn await_rounds(&self, more: u64) {
        let wanted = self.rounds.load(Ordering::Relaxed) + more;
        until("the application writes", || {
            assert!(!self.control.is_finished(), "a statement of the application waited too long");
            assert!(
                !self.workers.iter().any(JoinHandle::is_finished),
                "a statement of the application failed"
            );
            match self.rounds.load(Ordering::Relaxed) {
                rounds if rounds < wanted => Err(Pending::seen(rounds)),
                _ => Ok(()),
            }
        });
    }

    async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for worker in self.workers {
            until_ready("the application ends", worker)
                .await
                .expect("a statement of the application failed");
        }
        assert!(!self.control.is_finished(), "a statement of the application waited too long");
        self.control.abort();
    }
}

/// Removes the job and everything that it made.
fn purge_job(cluster: &TestCluster) {
    cluster.job_command("stop");
    cluster.await_state("stopped");
    cluster.cli(&["purge", &cluster.job.name, "--yes"]);
    cluster.on_target(&["DROP DATABASE IF EXISTS {}"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p12_job_never_blocks_application_writes_or_ddl() {
    let altered: Vec<&'static str> = (0..ALTERED).map(|table| &*format!("a{table}").leak()).collect();
    let tables = [&["live", "emptied"], &altered[..]].concat();
    let cluster = TestCluster::builder("users").tables(&tables).one_peer().build();
    cluster.on_source(&["CREATE TABLE {}.keyless (id INT, v TEXT)"]);
    let in_job = [&tables[..], &["keyless"]].concat();
    let (source, base) = (cluster.source, cluster.schema.base.clone());
    // Not the cluster's own runtime: the application goes on while the cluster waits.
    let users = Runtime::new().unwrap();

    let application = users.block_on(Application::start(source, &base));
    for round in 0..3 {
        if round > 0 {
            purge_job(&cluster);
        }
        cluster.submit_tables(&in_job);
        // The copy yields to the application, so it may not finish while the application runs.
        cluster.await_progress("the job is copying or streaming", |status| {
            status["state"] == "copying" || status["state"] == "streaming"
        });
        application.await_rounds(EXPOSURE_ROUNDS);
    }
    users.block_on(application.end());

    cluster.await_equal();
    let keyless = cluster.runtime.block_on(cluster.difference("keyless"));
    assert_eq!(keyless, None);
}

/// Runs a user's statement, which must not wait for a lock longer than `seconds`.
async fn run_within(seconds: u32, sql: &str) {
    let mut conn = user_session(servers().source).await;
    let control = limit_lock_waits(servers().source, vec![conn.id().into()], seconds);
    tokio::select! {
        outcome = conn.query_drop(sql) => outcome.unwrap_or_else(|error| panic!("{sql}: {error}")),
        () = control => unreachable!("the control ends only with a panic"),
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
#[should_panic = "waited for 1 s: INSERT"]
async fn control_session_detects_a_long_lock_wait() {
    let schema = TestSchema::new("control").await;
    let table = keyless_table(&schema).await.name.clone();
    let mut holder = servers().source.conn().await;
    // The server ends the idle session, so that the schema can be dropped.
    let locking = format!("SET SESSION wait_timeout = 10; LOCK TABLES {table} READ");
    holder.query_drop(locking).await.unwrap();
    run_within(WAIT_MAX_SECONDS, &format!("INSERT INTO {table} VALUES (1)")).await;
}

/// What a job finds out about a table.
async fn definition(name: &TableName) -> SourceTable {
    let mut session = session::connect(&with_connector(&database(servers().source))).await.unwrap();
    let tables = inspect::tables(&mut session, std::slice::from_ref(name)).await;
    tables.unwrap().remove(0)
}

/// An empty table without a key.
async fn keyless_table(schema: &TestSchema) -> SourceTable {
    let name = TableName::new(&schema.base, "bag");
    servers().source.run(&[&format!("CREATE TABLE {name} (id INT)")]).await;
    definition(&name).await
}

/// A table whose rows take some 20 ms each to read.
async fn slow_table(schema: &TestSchema, columns: &str) -> TableName {
    let name = TableName::new(&schema.base, "slow");
    let slow = "x CHAR(128) AS (SHA2(REPEAT(id, 8000000), 512)) VIRTUAL";
    let source = servers().source;
    let create = format!("CREATE TABLE {name} ({columns})");
    let numbers = "WITH RECURSIVE n AS (SELECT 1 AS id UNION ALL SELECT id + 1 FROM n WHERE id < 400)";
    source
        .run(&[
            &create,
            &format!("INSERT INTO {name} (id) {numbers} SELECT id FROM n"),
            // Behind the rows: the binary log would have its values.
            &format!("ALTER TABLE {name} ADD {slow}"),
        ])
        .await;
    name
}

/// Renames a table while `reading` reads it for seconds, and returns the outcome of the read.
async fn rename_during<T>(name: &TableName, reading: impl Future<Output = T>) -> T {
    let renaming = async {
        // Only a statement that computes the slow column takes this long.
        let is_read = |process: &Process| {
            process.statement.starts_with("SELECT")
                && process.statement.contains(&*name.schema)
                && process.statement.contains("`x`")
                && process.seconds >= 1
        };
        until_async("the table is being read", async || {
            servers().source.sessions(is_read).await.pop()
        })
        .await;
        run_within(WAIT_MAX_SECONDS, &format!("RENAME TABLE {name} TO {name}_old")).await
    };
    tokio::join!(renaming, reading).1
}

async fn scan_of(table: &SourceTable) -> ScanRequest {
    let source = database(servers().source);
    let session = Session::connect(&with_connector(&source)).await.unwrap();
    scan_request(source, session.server_uuid(), table)
}

/// Returns the number of rows that a scan delivers; `None` if it ends before its last piece.
async fn scanned_rows(request: ScanRequest) -> Option<usize> {
    let (sender, mut receiver) = mpsc::channel(1);
    let counting = async move {
        let mut rows = 0;
        loop {
            if let ReadOutcome::Piece(piece) = receiver.recv().await? {
                rows += piece.rows.len();
                if piece.is_last {
                    return Some(rows);
                }
            }
        }
    };
    let (ended, rows) = tokio::join!(request.run(sender), counting);
    assert!(
        ended.as_ref().err().is_none_or(|error| error.is_connection_gone()),
        "{ended:?}"
    );
    rows
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn slow_chunk_read_yields_to_a_waiting_statement() {
    let schema = TestSchema::new("slowread").await;
    let name = slow_table(&schema, "id INT PRIMARY KEY").await;
    let table = definition(&name).await;
    let mut reader = ChunkReader::open(&with_connector(&database(servers().source))).await.unwrap();
    let outcome = rename_during(&name, reader.read(&table, &KeyRange::default(), 1 << 30)).await;
    assert_eq!(outcome.unwrap(), ReadOutcome::TooLarge, "fewer rows are read next time");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn scan_yields_to_a_waiting_statement() {
    let schema = TestSchema::new("slowscan").await;
    let name = slow_table(&schema, "id INT").await;
    let request = scan_of(&definition(&name).await).await;
    assert_eq!(rename_during(&name, scanned_rows(request)).await, None);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn writers_do_not_queue_behind_a_pending_table_lock() {
    let schema = TestSchema::new("longwriter").await;
    let bag = keyless_table(&schema).await;
    let table = &bag.name;
    let mut writer = servers().source.conn().await;
    writer
        .query_drop(format!("BEGIN; INSERT INTO {table} VALUES (1)"))
        .await
        .unwrap();
    let request = scan_of(&bag).await;
    let has_ended = Cell::new(false);
    let scanning = async {
        let rows = scanned_rows(request).await;
        has_ended.set(true);
        rows
    };
    // The request for the lock is pending only briefly, so writes go on during the whole scan. They take their lock, but add no row.
    let writing = async {
        while !has_ended.get() {
            run_within(
                WAIT_MAX_SECONDS,
                &format!("INSERT INTO {table} SELECT 2 FROM DUAL WHERE FALSE"),
            )
            .await;
        }
    };
    let ((), rows) = tokio::join!(writing, scanning);
    writer.query_drop("COMMIT").await.unwrap();
    assert!(rows <= Some(0), "the open transaction's row was read");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn frozen_peer_loses_its_table_lock() {
    let schema = TestSchema::new("frozenlock").await;
    let source = servers().source;
    let bag = keyless_table(&schema).await;
    let holds_lock = |process: &Process| process.state == "User sleep" && process.statement.starts_with("SELECT SLEEP(GREATEST(");
    // The reader is not polled from the moment at which it has the lock. If the lock ends before it is seen, another scan begins.
    let _frozen = until_async("a scan holds the lock", async || {
        let mut reading = Box::pin(scanned_rows(scan_of(&bag).await));
        while source.sessions(holds_lock).await.is_empty() {
            let step = std::future::poll_fn(|context| Poll::Ready(reading.as_mut().poll(context)));
            if step.await.is_ready() {
                return None;
            }
        }
        Some(reading)
    })
    .await;
    run_within(WAIT_MAX_SECONDS, &format!("INSERT INTO {} VALUES (1)", bag.name)).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn scan_of_a_frozen_peer_ends_only_when_a_statement_waits_for_its_table() {
    let schema = TestSchema::new("frozenscan").await;
    let name = TableName::new(&schema.base, "big");
    let source = servers().source;
    let rows = "SELECT REPEAT('x', 100000) FROM information_schema.COLUMNS LIMIT 500";
    source
        .run(&[
            &format!("CREATE TABLE {name} (v LONGTEXT)"),
            &format!("INSERT INTO {name} {rows}"),
        ])
        .await;
    let request = scan_of(&definition(&name).await).await;
    let (sender, mut receiver) = mpsc::channel(1);
    let mut scanning = Box::pin(request.run(sender));
    tokio::select! {
        ended = &mut scanning => panic!("{ended:?}"),
        view = receiver.recv() => assert!(matches!(view, Some(ReadOutcome::View(_))), "{view:?}"),
    }
    // The scan is not polled again. It must outlast the timeout that ends the read of a chunk.
    let is_scan = |process: &Process| process.statement.contains(&format!("FROM `{}`.`big` USE INDEX", schema.base));
    until_async("the scan has waited for 3 s", async || {
        source
            .sessions(|process| is_scan(process) && process.seconds >= 3)
            .await
            .pop()
    })
    .await;
    run_within(WAIT_MAX_SECONDS + 1, &format!("ALTER TABLE {name} ADD COLUMN w INT")).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn peer_that_stops_reading_results_releases_the_table() {
    let schema = TestSchema::new("frozen").await;
    let table = format!("{}.big", schema.base);
    let source = servers().source;
    let rows = "SELECT REPEAT('x', 100000) FROM information_schema.COLUMNS LIMIT 500";
    source
        .run(&[
            &format!("CREATE TABLE {table} (v LONGTEXT)"),
            &format!("INSERT INTO {table} {rows}"),
        ])
        .await;
    let mut frozen = session::connect_for_rows(&with_connector(&database(source))).await.unwrap();
    // The first row is taken, the others fill the buffers between the two.
    let unread = frozen.with_timeout(deadline(), "a read", async |conn| {
        conn.query_iter(format!("SELECT v FROM {table}")).await.map(drop)
    });
    unread.await.unwrap();
    // The server notices a frozen client after a second of silence.
    run_within(WAIT_MAX_SECONDS + 1, &format!("ALTER TABLE {table} ADD COLUMN w INT")).await;
}

/// The most memory that this process had, in MiB.
fn peak_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn oversized_server_response_does_not_exhaust_memory() {
    let source = servers().source;
    let before = peak_mib();
    let rows = "SELECT REPEAT('x', 1048576) FROM information_schema.COLUMNS LIMIT 900";
    let mut session = Session::connect(&with_connector(&database(source))).await.unwrap();
    let error = session.rows::<String>(rows).await.unwrap_err();
    println!("many rows: {error}");
    let packet = source.number("SELECT @@GLOBAL.max_allowed_packet").await;
    source.run(&["SET GLOBAL max_allowed_packet = 1073741824"]).await;
    let mut session = Session::connect(&with_connector(&database(source))).await.unwrap();
    source.run(&[&format!("SET GLOBAL max_allowed_packet = {packet}")]).await;
    let error = session.first::<String>("SELECT REPEAT('x', 943718400)").await.unwrap_err();
    println!("one row: {error}");
    let added = peak_mib() - before;
    println!("memory: {added} MiB more");
    assert!(added < 400, "{added} MiB more");
}
