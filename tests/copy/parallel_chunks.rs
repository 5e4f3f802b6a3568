//! Chunks that execute beside each other on a real target: committed in order, by the owner only, with their progress or not at all.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_flow::sink::Sink;
use peer_mysql::error::Error;
use peer_mysql::sink::writer::Work;
use peer_replication::apply::Group;
use peer_replication::ids::Seq;
use peer_replication::stream::Chunk;
use peer_schema::row::Key;
use peer_schema::table::SchemaId;
use support::servers::servers;
use support::target::{TargetFixture, await_uncommitted_value, complete, gtids, mismatch, row, submit};

use crate::support;

fn key(id: i32) -> Key {
    Key(vec![id.to_le_bytes().to_vec()])
}

/// Rows with the keys behind `low` up to `high`.
fn chunk(low: i32, high: i32) -> Chunk {
    Chunk {
        table: SchemaId(0),
        low: (low > 0).then(|| key(low)),
        high: Some(key(high)),
        rows: (low + 1..=high).map(|id| row(id, id)).collect(),
        is_last: false,
    }
}

/// Another client that has inserted the row of this id and may take it back.
async fn holder(fixture: &TargetFixture, id: i32) -> Conn {
    fixture.open_transaction(&format!("INSERT INTO S.t VALUES ({id}, 0)")).await
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn parallel_chunks_commit_in_order() {
    let fixture = TargetFixture::new("chunks").await;
    let mut target = fixture.copying("a").await;
    let mut blocked = holder(&fixture, 5).await;
    let empty = Group {
        added: gtids("11").gtids().clone(),
        ..Group::default()
    };
    submit(&mut target, Work::Chunks(vec![chunk(0, 6_000)], Some(empty))).await;
    submit(&mut target, Work::Chunks(vec![chunk(6_000, 6_002)], None)).await;
    await_uncommitted_value(&fixture, 6_002, 6_002).await;
    assert!(fixture.rows().await.is_empty(), "the later chunk is executed and waits");
    blocked.query_drop("ROLLBACK").await.expect("unlocked");
    assert_eq!(complete(&mut target).await.expect("committed"), (2, Seq(3)));
    assert_eq!(fixture.rows().await.len(), 6_002);
    target.close().await;

    let next = fixture.acquire("b").await;
    let copied = &next.progress().copy[0];
    assert_eq!(
        (copied.rows, copied.cursor.clone(), copied.is_done),
        (6_002, Some(key(6_002)), false)
    );
    assert_eq!(next.progress().executed, gtids("1-11"));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn chunk_of_a_replaced_owner_never_commits() {
    let fixture = TargetFixture::new("chunks_fence").await;
    let mut target = fixture.copying("a").await;
    submit(&mut target, Work::Chunks(vec![chunk(0, 10)], None)).await;
    complete(&mut target).await.expect("committed");
    fixture.take_epoch().await;
    // On the connection that is open already.
    submit(&mut target, Work::Chunks(vec![chunk(10, 20)], None)).await;
    let error = complete(&mut target).await.expect_err("lost");
    assert!(matches!(error, Error::FenceLost { .. }), "{error:?}");
    assert_eq!(fixture.rows().await.len(), 10);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn takeover_aborts_chunks_in_flight() {
    let fixture = TargetFixture::new("chunks_owner").await;
    let mut target = fixture.copying("a").await;
    let mut blocked = holder(&fixture, 11).await;
    submit(&mut target, Work::Chunks(vec![chunk(0, 11)], None)).await;
    await_uncommitted_value(&fixture, 10, 10).await;
    let mut next = fixture.acquire("b").await;
    complete(&mut target)
        .await
        .expect_err("the earlier owner has no connection any more");
    blocked.query_drop("ROLLBACK").await.expect("unlocked");
    // Its locks are gone with it: nothing is in the way of the same rows.
    next.apply_chunk(&chunk(0, 11)).await.expect("applied");
    assert_eq!(fixture.rows().await.len(), 11);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn rejected_chunk_rolls_back_and_conflicts_on_serial_retry() {
    let fixture = TargetFixture::new("chunks_refused").await;
    let mut target = fixture.copying("a").await;
    let stray = format!("INSERT INTO {}.t VALUES (7, 700)", fixture.schema.base);
    servers().target.run(&[&stray]).await;
    submit(&mut target, Work::Chunks(vec![chunk(0, 10)], None)).await;
    submit(&mut target, Work::Chunks(vec![chunk(10, 20)], None)).await;
    let error = complete(&mut target).await.expect_err("a conflict");
    assert_eq!(mismatch(&error).1, "(7)");
    assert_eq!(fixture.rows().await, [(7, 700)].into(), "nothing of either chunk is left");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn connections_are_reused_and_closed_when_idle() {
    let fixture = TargetFixture::new("chunks_end").await;
    let mut target = fixture.copying("a").await;
    let before = fixture.sessions().await;
    for at in 0..3 {
        submit(&mut target, Work::Chunks(vec![chunk(at * 10, at * 10 + 10)], None)).await;
        complete(&mut target).await.expect("committed");
    }
    assert_eq!(fixture.sessions().await, before + 1);
    // An idle connection is closed after 5 s. A longer pause has the same result.
    tokio::time::sleep(std::time::Duration::from_millis(5_100)).await;
    target.maintain(true).await.expect("alive");
    assert_eq!(fixture.sessions().await, before);
}
