//! Chunks that go into a real target as LOAD DATA LOCAL: the same bytes arrive, or the chunk goes as INSERTs.

use mysql_async::prelude::Queryable;
use peer_mysql::error::Error;
use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_mysql::sink::Target;
use peer_mysql::sink::writer::Work;
use peer_mysql::source::chunks::{ChunkReader, KeyRange, ReadOutcome};
use peer_replication::stream::{Chunk, TransactionSet};
use peer_schema::sql::name::TableName;
use peer_schema::table::SchemaId;
use support::compare::assert_equal;
use support::servers::servers;
use support::target::{TargetFixture, copy_plan, database, mismatch};

use crate::support;
use crate::support::target::{failure, first_progress, with_connector};

/// A table on the source, made and filled; its copy on the target under way.
struct LoadFixture {
    fixture: TargetFixture,
    target: Target,
    chunk: Chunk,
}

impl LoadFixture {
    async fn of(word: &str, statements: &[&str]) -> Self {
        let fixture = TargetFixture::new(word).await;
        let mut source = servers().source.conn().await;
        let settings = "SET SESSION sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone = '+00:00'";
        source.query_drop(settings).await.expect("settings");
        for statement in statements {
            let sql = statement.replace("S.", &format!("{}.", fixture.schema.base));
            source.query_drop(&sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
        }
        source.disconnect().await.expect("disconnects");

        let mut session = Session::connect(&with_connector(&database(servers().source)))
            .await
            .expect("a session");
        let name = TableName::new(&fixture.schema.base, "t");
        let tables = inspect::tables(&mut session, &[name]).await.expect("tables");
        let mut reader = ChunkReader::open(&with_connector(&database(servers().source)))
            .await
            .expect("a reader");
        let range = KeyRange { low: None, high: None };
        let ReadOutcome::Rows(read) = reader.read(&tables[0], &range, 1 << 30).await.expect("rows") else {
            panic!("the chunk is void");
        };
        let mut target = fixture.acquire("a").await;
        let plan = copy_plan(SchemaId(0));
        let started = target
            .start(
                first_progress(TransactionSet::default().into(), session.server_uuid(), tables),
                &[plan],
            )
            .await;
        started.expect("started");
        let chunk = Chunk {
            table: SchemaId(0),
            low: None,
            high: None,
            rows: read.rows,
            is_last: true,
        };
        Self { fixture, target, chunk }
    }

    /// Submits the chunk and waits for it. Returns the LOAD DATA statements that were begun for it.
    async fn copy(&mut self) -> Result<u64, Error> {
        let before = loads().await;
        let work = Work::Chunks(vec![self.chunk.clone()], None);
        self.target.submit(work).await.expect("submitted");
        self.target.queue_mut().ended().await;
        let completed = self.target.completed().await;
        let begun = loads().await - before;
        completed.map(|_| begun).map_err(failure)
    }

    /// The same for a chunk that arrives as it is.
    async fn assert_copied(&mut self) -> u64 {
        let loads = self.copy().await.expect("committed");
        assert_equal(&servers().source, &servers().target, &self.fixture.schema.base, &["t"]).await;
        loads
    }
}

/// LOAD DATA statements of the target so far.
async fn loads() -> u64 {
    servers().target.status("Com_load").await
}

const KINDS: &str = "CREATE TABLE S.t (id BIGINT UNSIGNED NOT NULL PRIMARY KEY, i1 TINYINT, i2 SMALLINT UNSIGNED, i3 MEDIUMINT, i4 INT, \
    i8 BIGINT, d1 DECIMAL(65,30), d2 DECIMAL(5,0) UNSIGNED, y YEAR, da DATE, t0 TIME, t2 TIME(2), t6 TIME(6), dt0 DATETIME, dt3 DATETIME(3), \
    dt6 DATETIME(6), ts0 TIMESTAMP NULL, ts1 TIMESTAMP(1) NULL, ts6 TIMESTAMP(6) NULL, c CHAR(10), cg CHAR(10) CHARACTER SET gbk, \
    vu VARCHAR(300) CHARACTER SET utf16, vl VARCHAR(9) CHARACTER SET latin1, bi BINARY(16), vb VARBINARY(300), bl MEDIUMBLOB, tx LONGTEXT, \
    tt TINYTEXT CHARACTER SET sjis, gv INT AS (i4 + 1) VIRTUAL, gs INT AS (i4 + 2) STORED, hidden INT INVISIBLE)";
const NAMES: &str = "(id,i1,i2,i3,i4,i8,d1,d2,y,da,t0,t2,t6,dt0,dt3,dt6,ts0,ts1,ts6,c,cg,vu,vl,bi,vb,bl,tx,tt,hidden)";

#[tokio::test]
#[ignore = "needs MySQL"]
async fn load_data_preserves_every_supported_type() {
    let insert = |row: &str| format!("INSERT INTO S.t {NAMES} VALUES ({row})");
    let all_bytes: String = (0..=255u8).map(|byte| format!("{byte:02x}")).collect();
    let greatest = insert(&format!(
        "18446744073709551615, -128, 65535, -8388608, 2147483600, -9223372036854775808, \
         '-12345678901234567890123456789012345.123456789012345678901234567890', 99999, 2155, '9999-12-31', '-838:59:59', '-838:59:58.99', \
         '838:59:58.999999', '9999-12-31 23:59:59', '2024-02-29 01:02:03.004', '1000-01-01 00:00:00.000001', '2038-01-19 03:14:07', \
         '1970-01-01 00:00:01.1', '2025-07-01 12:00:00.123456', 'é\\t', _gbk x'a1a35c', 'a\\n\\\\N\\0💡', '\\\\N ', x'00ff', x'{all_bytes}', \
         x'{all_bytes}{all_bytes}', 'a\\r\\n\\tb\\\\', _sjis x'955c', 7"
    ));
    let nought = insert(
        "0, 0, 0, 0, 0, 0, 0, 0, '0000', '0000-00-00', '00:00:00', '-00:00:00.01', '00:00:00', '0000-00-00 00:00:00', \
         '2020-02-31 00:00:00.000', '0000-00-00 00:00:00.000000', '0000-00-00 00:00:00', '0000-00-00 00:00:00.0', \
         '0000-00-00 00:00:00.000000', '', '', '', 'N', '', '', '', '', '', NULL",
    );
    let nothing = "INSERT INTO S.t (id) VALUES (5)";
    let mut copying = LoadFixture::of("load_kinds", &[KINDS, &greatest, &nought, nothing]).await;
    assert_eq!(copying.assert_copied().await, 1);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn large_chunk_is_split_into_several_statements() {
    let fill = "INSERT INTO S.t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900) \
        SELECT i, REPEAT(i, 3000) FROM n";
    let make = "CREATE TABLE S.t (id INT PRIMARY KEY, v TEXT)";
    let mut copying = LoadFixture::of("load_many", &[make, fill]).await;
    assert!(copying.assert_copied().await > 1);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn unsupported_type_falls_back_to_insert() {
    let make = "CREATE TABLE S.t (id INT PRIMARY KEY, e ENUM('2', '1'), f FLOAT)";
    let mut copying = LoadFixture::of("load_enum", &[make, "INSERT INTO S.t VALUES (1, '1', 0.1), (2, '2', NULL)"]).await;
    assert_eq!(copying.assert_copied().await, 0);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn duplicate_row_is_not_silently_skipped() {
    let make = "CREATE TABLE S.t (id INT PRIMARY KEY, v INT)";
    let mut copying = LoadFixture::of("load_there", &[make, "INSERT INTO S.t VALUES (1, 1), (2, 2)"]).await;
    let stray = format!("INSERT INTO {}.t VALUES (2, 200)", copying.fixture.schema.base);
    servers().target.run(&[&stray]).await;
    let error = copying.copy().await.expect_err("a conflict");
    assert_eq!(mismatch(&error).1, "(2)");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn value_that_load_data_would_alter_falls_back_to_insert() {
    // 1062 on a key of the target's own: LOAD DATA LOCAL would leave the second row out with a warning.
    let make = "CREATE TABLE S.t (id INT PRIMARY KEY, v INT)";
    let mut copying = LoadFixture::of("load_unique", &[make, "INSERT INTO S.t VALUES (1, 1), (2, 1)"]).await;
    let unique = format!("ALTER TABLE {}.t ADD UNIQUE KEY (v)", copying.fixture.schema.base);
    servers().target.run(&[&unique]).await;
    let error = copying.copy().await.expect_err("a conflict");
    assert_eq!(mismatch(&error).1, "(2)");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn text_is_converted_if_the_character_set_changes_during_the_copy() {
    let table = "CREATE TABLE S.t (id INT PRIMARY KEY, v TEXT CHARSET utf8mb4)";
    let mut copying = LoadFixture::of("load_charset", &[table, "INSERT INTO S.t VALUES (1, 'é')"]).await;
    let table = format!("{}.t", copying.fixture.schema.base);
    let mut conn = servers().target.conn().await;
    conn.query_drop(format!("ALTER TABLE {table} MODIFY v TEXT CHARSET latin1"))
        .await
        .expect("altered");
    assert_eq!(copying.copy().await.expect("committed"), 1);
    let stored: Option<String> = conn.query_first(format!("SELECT v FROM {table}")).await.expect("read");
    assert_eq!(stored.as_deref(), Some("é"));
}
