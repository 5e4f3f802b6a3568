//! Groups that execute beside each other on a real target: they commit in order, or nothing of those behind a failure stays.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_flow::sink::Sink;
use peer_mysql::sink::Target;
use peer_mysql::sink::writer::Work;
use peer_replication::ids::Seq;
use peer_schema::row::Change;
use support::target::{
    TargetFixture, await_uncommitted_value, complete, delete, fold, gtids, insert, mismatch, part, read_uncommitted, submit,
    update,
};

use crate::support;

fn group(fixture: &TargetFixture, number: u64, changes: Vec<Change>) -> Work {
    Work::Group(fold(&[fixture.table()], vec![part(number, changes)]))
}

/// Another client that holds the row of this id.
async fn holder(fixture: &TargetFixture, id: i32) -> Conn {
    fixture
        .open_transaction(&format!("SELECT * FROM S.t WHERE id = {id} FOR UPDATE"))
        .await
}

/// A target with the rows 1 and 2 and two groups in flight that update one each. The first waits for the client that is returned too, the
/// second has been executed.
async fn second_ran_first(fixture: &TargetFixture) -> (Target, Conn) {
    let mut target = fixture.started("a").await;
    target
        .apply_group(&fixture.group(11, vec![insert(1, 0), insert(2, 0)]))
        .await
        .unwrap();
    let blocked = holder(fixture, 1).await;
    submit(&mut target, group(fixture, 12, vec![update(1, 0, 1)])).await;
    submit(&mut target, group(fixture, 13, vec![update(2, 0, 1)])).await;
    await_uncommitted_value(fixture, 2, 1).await;
    (target, blocked)
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn p2_parallel_groups_commit_in_source_order() {
    let fixture = TargetFixture::new("beside").await;
    let (mut target, mut blocked) = second_ran_first(&fixture).await;
    assert_eq!(
        fixture.rows().await,
        [(1, 0), (2, 0)].into(),
        "the later one has run and waits"
    );
    blocked.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(complete(&mut target).await.unwrap(), (2, Seq(4)));
    assert_eq!(fixture.rows().await, [(1, 1), (2, 1)].into());
    assert_eq!(target.progress().executed, gtids("1-13"));
    target.release().await.unwrap();
    assert_eq!(fixture.acquire("b").await.progress().executed, gtids("1-13"));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn dependent_groups_produce_the_source_state() {
    let fixture = TargetFixture::new("chain").await;
    let mut target = fixture.started("a").await;
    target
        .apply_group(&fixture.group(11, vec![insert(1, 0), insert(2, 0)]))
        .await
        .unwrap();
    for step in 0..60 {
        while !target.queue().has_room() {
            target.queue_mut().ended().await;
            assert_eq!(target.completed().await.unwrap().len(), 1, "nothing is applied twice");
        }
        let number = 12 + u64::try_from(step).unwrap();
        let changes = match step % 3 {
            0 => vec![update(1, step, step + 1), delete(2, 0)],
            1 => vec![update(1, step, step + 1), insert(2, step)],
            _ => vec![update(1, step, step + 1), update(2, step - 1, 0)],
        };
        submit(&mut target, group(&fixture, number, changes)).await;
    }
    complete(&mut target).await.unwrap();
    assert_eq!(fixture.rows().await, [(1, 60), (2, 0)].into());
    assert_eq!((target.progress().seq, target.conflicts()), (Seq(62), 0));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn p1_missing_row_aborts_its_group_and_all_later_ones() {
    let fixture = TargetFixture::new("missing").await;
    let mut target = fixture.started("a").await;
    submit(&mut target, group(&fixture, 11, vec![insert(1, 1)])).await;
    submit(&mut target, group(&fixture, 12, vec![update(9, 0, 1)])).await;
    submit(&mut target, group(&fixture, 13, vec![insert(3, 3)])).await;
    let error = complete(&mut target).await.expect_err("refused");
    assert_eq!(mismatch(&error), ("update (missing)".to_owned(), "(9)"));
    assert_eq!(fixture.rows().await, [(1, 1)].into());
    assert_eq!(fixture.acquire("b").await.progress().executed, gtids("1-11"));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn p1_only_dependent_rows_wait_for_the_previous_group() {
    let fixture = TargetFixture::new("early").await;
    let mut target = fixture.started("a").await;
    target.apply_group(&fixture.group(11, vec![insert(1, 0)])).await.unwrap();
    let mut blocked = holder(&fixture, 1).await;
    submit(&mut target, group(&fixture, 12, vec![update(1, 0, 1), insert(5, 5)])).await;
    submit(&mut target, group(&fixture, 13, vec![update(5, 5, 6), insert(8, 8)])).await;
    submit(&mut target, group(&fixture, 14, vec![update(5, 6, 7)])).await;
    await_uncommitted_value(&fixture, 8, 8).await;
    blocked.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(complete(&mut target).await.unwrap(), (3, Seq(5)));
    assert_eq!(fixture.rows().await, [(1, 1), (5, 7), (8, 8)].into());
    assert_eq!(target.conflicts(), 0);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn p4_takeover_aborts_groups_in_flight() {
    let fixture = TargetFixture::new("fenced").await;
    let (mut target, mut blocked) = second_ran_first(&fixture).await;
    let newer = fixture.acquire("b").await;
    complete(&mut target).await.expect_err("it is not the owner any more");
    blocked.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(newer.progress().executed, gtids("1-11"));
    assert_eq!(fixture.rows().await, [(1, 0), (2, 0)].into());
    assert_eq!(read_uncommitted(&fixture, 2).await, Some(0), "nothing of it is left");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn idle_connections_are_closed() {
    let fixture = TargetFixture::new("idle").await;
    let mut target = fixture.started("a").await;
    submit(&mut target, group(&fixture, 11, vec![insert(1, 1)])).await;
    submit(&mut target, group(&fixture, 12, vec![insert(2, 1)])).await;
    complete(&mut target).await.unwrap();
    assert_eq!(fixture.sessions().await, 3);
    // An idle connection is closed after 5 s. A longer pause has the same result.
    tokio::time::sleep(Duration::from_millis(5_100)).await;
    target.maintain(true).await.unwrap();
    assert_eq!(fixture.sessions().await, 1);
    submit(&mut target, group(&fixture, 13, vec![insert(3, 1)])).await;
    assert_eq!(complete(&mut target).await.unwrap(), (1, Seq(4)));
}
