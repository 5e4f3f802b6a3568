//! docs/algorithms/copy.md where the server itself is in the way: a commit held by semi-synchronous replication, foreign keys that are
//! not logged, an address that leads to another server while a chunk is open, and an interrupted query.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use mysql_async::prelude::Queryable;
use peer_mysql::error::Error;
use peer_mysql::schema::inspect;
use peer_mysql::server::activity::Process;
use peer_mysql::session::Session;
use peer_mysql::source::chunks::{ChunkReader, KeyRange, ReadOutcome};
use peer_mysql::stages::ChunkTasks;
use peer_schema::sql::name::TableName;
use support::copy::{CopyFixture, scan_request};
use support::process_list::awaits_semisync_ack;
use support::servers::{Server, servers, start};
use support::target::database;
use support::wait::until_async;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support;
use crate::support::target::with_connector;

const KEYED: &str = "id INT PRIMARY KEY, v INT";
const ROWS: &str = "(5,0),(10,0),(15,0),(20,0),(25,0)";

/// A server whose commits wait, when told to, between binlog and engine for an acknowledgement that never comes.
async fn semisync_server() -> Server {
    let server = start("held", &["--loose-innodb-native-foreign-keys=ON", "--sync-binlog=1"]);
    server
        .run(&[
            "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
            "SET GLOBAL rpl_semi_sync_source_wait_point = 'AFTER_SYNC'",
            "SET GLOBAL rpl_semi_sync_source_timeout = 600000",
            "SET GLOBAL rpl_semi_sync_source_wait_no_replica = ON",
        ])
        .await;
    server
}

/// Runs a statement that does not return before `release`.
async fn start_delayed_commit(server: Server, statement: String, tasks: &mut JoinSet<()>) {
    server.run(&["SET GLOBAL rpl_semi_sync_source_enabled = ON"]).await;
    tasks.spawn(async move { server.run(&[&statement]).await });
    until_async("a commit that waits for its acknowledgement", || async {
        (server.sessions(awaits_semisync_ack).await.len() == 1).then_some(())
    })
    .await;
}

async fn release(server: Server, tasks: &mut JoinSet<()>) {
    server.run(&["SET GLOBAL rpl_semi_sync_source_enabled = OFF"]).await;
    while let Some(done) = tasks.join_next().await {
        done.expect("the held statement ends well");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn copy_handles_delayed_commits_and_unlogged_cascades() {
    let server = semisync_server().await;
    chunk_waits_for_a_delayed_commit(server).await;
    delayed_commit_is_merged_into_the_chunk(server).await;
    delayed_commit_invalidates_a_keyless_chunk(server).await;
    unlogged_cascades_are_detected(server).await;
}

/// In the stream and not visible. The merger drops it, so the chunk must not be read before it is visible.
async fn chunk_waits_for_a_delayed_commit(server: Server) {
    let mut fixture = CopyFixture::on(server, "t3", KEYED, &[ROWS]).await;
    let mut held = JoinSet::new();
    start_delayed_commit(server, format!("INSERT INTO {} VALUES (12, 7)", fixture.full_name), &mut held).await;
    // The dump delivers it before it is committed; the key is in no chunk yet: dropped.
    fixture.follow().await;
    fixture.open(1000).await;
    let early = fixture.source_rows().await;
    assert_eq!(early.by_key.len(), 5, "read without the wait, the row is missing");
    {
        let mut waiting = std::pin::pin!(fixture.await_visibility());
        let is_blocked = |process: &Process| process.statement.starts_with("SELECT WAIT_FOR_EXECUTED") && process.seconds > 0;
        let blocked = until_async("the reader waits on the server", || async {
            server.sessions(is_blocked).await.pop()
        });
        tokio::select! {
            () = &mut waiting => panic!("the wait ended before the transaction was visible"),
            _ = blocked => {}
        }
        release(server, &mut held).await;
        waiting.await;
    }
    fixture.read().await;
    fixture.follow().await;
    assert!(fixture.close(), "the stream is at the mark");
    assert_eq!(fixture.sink.by_key.len(), 6);
    fixture.finish().await;
}

/// In the binlog before the mark, committed in the engine after the view. The fold must carry it.
async fn delayed_commit_is_merged_into_the_chunk(server: Server) {
    let mut fixture = CopyFixture::on(server, "t1", KEYED, &[ROWS]).await;
    fixture.open(1000).await;
    fixture.await_visibility().await;
    let mut held = JoinSet::new();
    let statement = format!("UPDATE {} SET v = 7 WHERE id = 10", fixture.full_name);
    start_delayed_commit(server, statement, &mut held).await;
    // Rows, then the mark: the view does not show the update, the binlog's end is behind it.
    fixture.read().await;
    assert!(!fixture.close(), "the stream has not shown what is before the mark");
    fixture.follow().await;
    assert!(fixture.close(), "the stream is at the mark");
    let seven = fixture
        .sink
        .by_key
        .values()
        .filter(|row| row.0.ends_with(&7_i32.to_le_bytes()))
        .count();
    assert_eq!(seven, 1, "the chunk holds the update that its view did not show");
    release(server, &mut held).await;
    fixture.finish().await;
}

/// The same without a key: the rows do not show an event before the mark, so they are of no use.
async fn delayed_commit_invalidates_a_keyless_chunk(server: Server) {
    let mut fixture = CopyFixture::on(server, "t1bag", "a INT, v INT", &[ROWS]).await;
    fixture.open(1000).await;
    fixture.await_visibility().await;
    let mut held = JoinSet::new();
    start_delayed_commit(server, format!("INSERT INTO {} VALUES (10, 7)", fixture.full_name), &mut held).await;
    assert!(!fixture.scan().await, "an event before the mark is not in the rows");
    release(server, &mut held).await;
    fixture.finish().await;
}

/// The mark is the head of a file in which nothing follows: only a heartbeat can reach it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn chunk_closes_across_a_binlog_rotation() {
    let mut fixture = CopyFixture::new("rotated", KEYED, &[ROWS]).await;
    fixture.open(2).await;
    fixture
        .read_with_writes(&["UPDATE {t} SET v = 7 WHERE id = 10", "FLUSH BINARY LOGS"])
        .await;
    fixture.follow().await;
    assert!(fixture.close(), "the stream is at the mark");
    fixture.write("UPDATE {t} SET v = 8").await;
    fixture.finish().await;
}

/// The server runs with native foreign keys, as every server before 9.6 does.
async fn unlogged_cascades_are_detected(server: Server) {
    server
        .run(&[
            "CREATE DATABASE family",
            "CREATE TABLE family.parent (id INT PRIMARY KEY)",
            "CREATE TABLE family.child (id INT PRIMARY KEY, p INT, CONSTRAINT c1 FOREIGN KEY (p) REFERENCES family.parent (id) ON DELETE CASCADE)",
            "CREATE TABLE family.strict_child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES family.parent (id))",
        ])
        .await;
    let mut session = Session::connect(&with_connector(&database(server))).await.expect("connects");
    let name = |table: &str| TableName::new("family", table);
    let names = ["child", "parent", "strict_child"].map(name);
    let tables = inspect::tables(&mut session, &names).await.expect("tables");
    let unlogged: Vec<Vec<&str>> = tables
        .iter()
        .map(|table| {
            table
                .cascades
                .iter()
                .filter(|key| key.is_unlogged)
                .map(|key| key.constraint.as_str())
                .collect()
        })
        .collect();
    assert_eq!(unlogged, [vec!["c1"], vec![], vec![]], "nothing cascades into the other two");
}

/// An address that leads to one server, later to another. Connections that are open stay where they are.
struct Proxy {
    addr: SocketAddr,
    leads_to: Arc<AtomicU16>,
    _accepting: JoinSet<()>,
}

impl Proxy {
    async fn to(server: Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("bound");
        let leads_to = Arc::new(AtomicU16::new(server.port));
        let target = Arc::clone(&leads_to);
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((mut client, _)) = listener.accept().await {
                let port = target.load(Ordering::SeqCst);
                open.spawn(async move {
                    let mut server = TcpStream::connect(("127.0.0.1", port)).await.expect("the server listens");
                    drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
                });
            }
        });
        Self {
            addr,
            leads_to,
            _accepting: accepting,
        }
    }

    fn switch(&self, server: Server) {
        self.leads_to.store(server.port, Ordering::SeqCst);
    }
}

/// The fixture with its chunk connection through a proxy that led to the source and leads to the target now.
async fn switched_mid_chunk(word: &str, columns: &str, rows: &[&str]) -> (CopyFixture, Proxy) {
    let proxy = Proxy::to(servers().source).await;
    let behind = Server { port: proxy.addr.port() };
    let mut fixture = CopyFixture::on(behind, word, columns, rows).await;
    // The same table with another row: what must never be read.
    servers()
        .target
        .run(&[
            &format!("CREATE DATABASE {}", fixture.schema.base),
            &format!("CREATE TABLE {} ({columns})", fixture.full_name),
            &format!("INSERT INTO {} VALUES (1, 'other')", fixture.full_name),
        ])
        .await;
    fixture.open(1000).await;
    fixture.await_visibility().await;
    proxy.switch(servers().target);
    (fixture, proxy)
}

/// By its identity, or already by its certificate.
fn is_of_another_server(error: &Error) -> bool {
    error.disposition().is_transient() || error.code() == "PEER1310"
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn server_change_is_detected_after_an_oversized_chunk() {
    let rows = ["(1, REPEAT('x', 100000))", "(2, REPEAT('y', 100000))"];
    let (mut fixture, _proxy) = switched_mid_chunk("wide", "id INT PRIMARY KEY, v LONGTEXT", &rows).await;
    let range = KeyRange { low: None, high: None };
    // The reader gives up the connection in the middle of the rows and makes another: it leads elsewhere now.
    let error = match fixture.chunks.read(&fixture.table, &range, 150_000).await {
        Err(error) => error,
        Ok(ReadOutcome::TooLarge) => panic!("the reader goes on at another server"),
        Ok(other) => panic!("expected an error, found {other:?}"),
    };
    assert!(is_of_another_server(&error), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn server_change_is_detected_before_a_scan() {
    let (fixture, _proxy) = switched_mid_chunk("bagswitch", "id INT, v TEXT", &["(1, 'x')"]).await;
    let request = scan_request(fixture.source.clone(), fixture.chunks.server_uuid(), &fixture.table);
    let (pieces, _receiver) = tokio::sync::mpsc::channel(1);
    let error = request
        .run(pieces)
        .await
        .expect_err("the rows would be from another server than the stream");
    assert!(is_of_another_server(&error), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn server_change_is_detected_on_reconnect() {
    let (mut fixture, _proxy) = switched_mid_chunk("switch", "id INT PRIMARY KEY, v TEXT", &["(1, 'x')", "(2, 'y')"]).await;
    let first = fixture.chunks.server_uuid().to_owned();
    let mut tasks = ChunkTasks::new(with_connector(&fixture.source), first);
    fixture.discard();
    tasks.start(&mut fixture.interleaver);
    let error = tasks
        .next(fixture.interleaver.copy(), true)
        .await
        .expect_err("the connection leads to another server");
    assert!(error.database_error().is_some_and(is_of_another_server), "{error}");
}

/// Interrupts the query for the fixture's rows once, as a shutdown would, unless `reading` ends first.
async fn interrupt<T>(fixture: &CopyFixture, reading: impl Future<Output = T>) -> T {
    let source = servers().source;
    let is_read = |process: &Process| {
        process.command == "Execute"
            && process.statement.contains(&fixture.schema.base)
            && process.statement.contains("JSON_TABLE")
    };
    let mut conn = source.conn().await;
    let killing = async {
        let reader = until_async("the read", || async { source.sessions(is_read).await.pop() }).await;
        // The statement fails if the reader has just finished and disconnected.
        drop(conn.query_drop(format!("KILL QUERY {reader}")).await);
        std::future::pending().await
    };
    tokio::select! {
        outcome = reading => outcome,
        never = killing => never,
    }
}

/// The server may send one more row before the error, without the types of its JSON values. That happens if it is interrupted while it
/// prints a document, so the documents are long, and there are many attempts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn interrupted_read_of_json_is_not_reported_as_a_bad_row() {
    let rows: Vec<String> = (0..100)
        .map(|id| format!("({id}, JSON_ARRAY(REPEAT('x', 500000)))"))
        .collect();
    let fixture = CopyFixture::new("interrupted", "id INT PRIMARY KEY, j JSON", &[&rows.join(", ")]).await;
    let (mut interrupted_chunks, mut interrupted_scans) = (0, 0);
    for _ in 0..20 {
        let mut chunks = ChunkReader::open(&with_connector(&fixture.source)).await.expect("connects");
        match interrupt(&fixture, chunks.read(&fixture.table, &KeyRange::default(), u64::MAX)).await {
            Ok(outcome) => interrupted_chunks += u32::from(outcome == ReadOutcome::TooLarge),
            // A late KILL hits the query for the high mark.
            Err(error) => assert!(error.is_connection_gone(), "{error}"),
        }

        let request = scan_request(fixture.source.clone(), fixture.chunks.server_uuid(), &fixture.table);
        let (pieces, mut receiver) = tokio::sync::mpsc::channel(1);
        let receiving = async move {
            while let Some(outcome) = receiver.recv().await
                && !matches!(outcome, ReadOutcome::Piece(piece) if piece.is_last)
            {}
        };
        if let (Err(error), ()) = interrupt(&fixture, async { tokio::join!(request.run(pieces), receiving) }).await {
            assert!(error.is_connection_gone(), "{error}");
            interrupted_scans += 1;
        }
    }
    println!("interrupted {interrupted_chunks} chunks and {interrupted_scans} scans");
    assert!(interrupted_chunks > 0 && interrupted_scans > 0);
}
