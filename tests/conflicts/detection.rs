//! Rows of the target that do not fit, at the target's own seam: found, decided, recorded, once (docs/algorithms/fenced-commit.md#counts).

use std::sync::Arc;

use peer_flow::sink::{Sink, SinkMeter};
use peer_mysql::error::Error;
use peer_mysql::session::Session;
use peer_mysql::sink::Target;
use peer_mysql::sink::ownership::{Meta, conflict_store};
use peer_replication::apply::{Conflict, ConflictList, ConflictPolicy, Group, OnConflict, RowCheck};
use peer_replication::ids::Seq;
use peer_replication::job::skip::{Skip, Skips};
use peer_replication::stream::Chunk;
use peer_schema::row::Change;
use peer_schema::table::{SchemaId, SourceTable, TableSchema};
use support::servers::servers;
use support::target::{SOURCE_UUID, TargetFixture, database, delete, fold, gtids, insert, mismatch, part, row, update};

use crate::support;
use crate::support::target::{failure, with_connector};

async fn records(fixture: &TargetFixture) -> ConflictList {
    let mut session = Session::connect(&with_connector(&database(servers().target)))
        .await
        .expect("connects");
    let list = conflict_store::read(&mut session, &Meta::new(&fixture.schema.meta), &fixture.job).await;
    session.close().await;
    list.expect("records")
}

async fn run(fixture: &TargetFixture, statement: &str) {
    servers()
        .target
        .run(&[&statement.replace("S.", &format!("{}.", fixture.schema.base))])
        .await;
}

fn policy(on_conflict: OnConflict, check: RowCheck) -> ConflictPolicy {
    ConflictPolicy { on_conflict, check }
}

/// A group of one transaction per element, numbered from `first`.
fn group(tables: &[SourceTable], first: u64, transactions: Vec<Vec<Change>>) -> Group {
    let parts = (first..).zip(transactions).map(|(number, changes)| part(number, changes));
    fold(tables, parts.collect())
}

fn summary(conflict: &Conflict) -> (String, String, String) {
    let Conflict { kind, key, decision, .. } = conflict;
    (kind.clone(), key.clone(), decision.clone())
}

fn recorded(kind: &str, key: &str, decision: &str) -> (String, String, String) {
    (kind.into(), key.into(), decision.into())
}

/// A table with rows 1 → 1 and 2 → 2, of which the target's 2 → 2 is 2 → 7 and there is 3 → 3 besides.
async fn altered(word: &str) -> (TargetFixture, Target) {
    let fixture = TargetFixture::new(word).await;
    let mut target = fixture.started("a").await;
    let rows = fixture.group(11, vec![insert(1, 1), insert(2, 2)]);
    target.apply_group(&rows).await.expect("applied");
    run(&fixture, "UPDATE S.t SET v = 7 WHERE id = 2").await;
    run(&fixture, "INSERT INTO S.t VALUES (3, 3)").await;
    (fixture, target)
}

/// The change, what is checked, the kind, the rows when the source wins.
type Case = (Change, RowCheck, &'static str, Vec<(i32, i32)>);

fn cases() -> Vec<Case> {
    let rest = vec![(1, 1), (2, 7), (3, 3)];
    vec![
        (insert(3, 9), RowCheck::Key, "duplicate", vec![(1, 1), (2, 7), (3, 9)]),
        (
            update(5, 1, 9),
            RowCheck::Key,
            "missing",
            vec![(1, 1), (2, 7), (3, 3), (5, 9)],
        ),
        (delete(5, 1), RowCheck::Key, "missing", rest.clone()),
        (update(2, 2, 9), RowCheck::Image, "different", vec![(1, 1), (2, 9), (3, 3)]),
        (delete(2, 2), RowCheck::Image, "different", vec![(1, 1), (3, 3)]),
        (insert(3, 9), RowCheck::Image, "duplicate", vec![(1, 1), (2, 7), (3, 9)]),
        (
            update(5, 1, 9),
            RowCheck::Image,
            "missing",
            vec![(1, 1), (2, 7), (3, 3), (5, 9)],
        ),
    ]
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn pause_policy_reports_each_conflict_kind_and_rolls_back() {
    for (change, check, kind, _) in cases() {
        let (fixture, mut target) = altered("pause").await;
        target.tables().set_policy(policy(OnConflict::Pause, check));
        let before = fixture.rows().await;
        let error = target
            .apply_group(&fixture.group(12, vec![update(1, 1, 8), change]))
            .await
            .map_err(failure)
            .expect_err("a conflict");
        assert!(mismatch(&error).0.ends_with(&format!("({kind})")), "{error}");
        assert!(
            error.to_string().contains(&format!("in transaction {SOURCE_UUID}:12")),
            "{error}"
        );
        assert_eq!(fixture.rows().await, before, "{kind}: nothing of the transaction is there");
        assert_eq!(target.progress().executed, gtids("1-11"), "{kind}");
        let list = records(&fixture).await;
        let [conflict] = list.conflicts.as_slice() else {
            panic!("{list:?}")
        };
        assert_eq!((conflict.kind.as_str(), conflict.decision.as_str()), (kind, "paused"));
        assert_eq!(
            (conflict.gtid.clone(), conflict.binlog_pos),
            (format!("{SOURCE_UUID}:12"), 12)
        );
        assert_eq!(target.conflicts(), 1);
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn source_wins_and_target_wins_resolve_and_record_each_conflict_kind() {
    for wins in [OnConflict::SourceWins, OnConflict::TargetWins] {
        for (change, check, kind, rows) in cases() {
            let (fixture, mut target) = altered("wins").await;
            target.tables().set_policy(policy(wins, check));
            let seq = target
                .apply_group(&fixture.group(12, vec![update(1, 1, 8), change]))
                .await
                .expect("decided");
            assert_eq!((seq, &target.progress().executed), (Seq(3), &gtids("1-12")));
            let mut expected: std::collections::HashMap<i32, i32> = match wins {
                OnConflict::SourceWins => rows.into_iter().collect(),
                _ => [(1, 1), (2, 7), (3, 3)].into(),
            };
            expected.insert(1, 8);
            assert_eq!(fixture.rows().await, expected, "{wins:?} {kind}");
            let list = records(&fixture).await;
            assert_eq!((list.total, list.conflicts.len()), (1, 1));
            assert_eq!(
                (list.conflicts[0].kind.as_str(), list.conflicts[0].decision.as_str()),
                (kind, wins.decision())
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn conflict_record_keeps_both_row_images_in_column_order() {
    let (fixture, mut target) = altered("images").await;
    target.tables().set_policy(policy(OnConflict::SourceWins, RowCheck::Image));
    target
        .apply_group(&fixture.group(12, vec![update(2, 2, 9)]))
        .await
        .expect("decided");
    let conflict = &records(&fixture).await.conflicts[0];
    let image = |id: i32, v: i32| peer_replication::apply::RowDisplay(vec![("id".into(), id.into()), ("v".into(), v.into())]);
    assert_eq!(conflict.incoming.before, Some(image(2, 2)));
    assert_eq!(conflict.incoming.after, Some(image(2, 9)));
    assert_eq!(conflict.found, [image(2, 7)]);
    assert!(conflict.at.ends_with('Z') && conflict.table == "t", "{conflict:?}");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn conflict_in_a_large_group_commits_the_earlier_transactions() {
    let (fixture, mut target) = altered("thousand").await;
    let tables = [fixture.table()];
    let mut transactions: Vec<Vec<Change>> = (100..1100).map(|id| vec![insert(id, 1)]).collect();
    transactions[700].push(delete(77, 1));
    let group = group(&tables, 12, transactions.clone());
    let meter = Arc::new(SinkMeter::default());
    target.committer().set_meter(Arc::clone(&meter));
    let before = target.progress().seq;
    let error = target.apply_group(&group).await.map_err(failure).expect_err("a conflict");
    assert_eq!(mismatch(&error).1, "(77)");
    assert_eq!(target.progress().executed, gtids("1-711"));
    let commits = target.progress().seq.0 - before.0;
    assert!(commits <= 10, "{commits} commits");
    let reported = meter.status().totals;
    assert_eq!((reported.transactions, reported.rows), (700, 700));
    let rows = fixture.rows().await;
    assert!(rows.contains_key(&799) && !rows.contains_key(&800), "{} rows", rows.len());
    target.tables().set_policy(policy(OnConflict::TargetWins, RowCheck::Key));
    let rest = self::group(&tables, 712, transactions[700..].to_vec());
    target.apply_group(&rest).await.expect("decided");
    assert_eq!(target.progress().executed, gtids("1-1011"));
    assert_eq!(fixture.rows().await.len(), 1003);
    let list = records(&fixture).await;
    assert_eq!(summary(&list.conflicts[0]), recorded("missing", "(77)", "target-wins"));
    assert_eq!(
        (list.total, list.conflicts.len()),
        (1, 1),
        "the pause of the same row is not kept beside it"
    );
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn two_conflicts_of_one_transaction_are_both_recorded() {
    let (fixture, mut target) = altered("two").await;
    let changes = vec![insert(3, 9), update(1, 1, 5), delete(6, 6)];
    let error = target
        .apply_group(&fixture.group(12, changes.clone()))
        .await
        .map_err(failure)
        .expect_err("two conflicts");
    assert!(error.to_string().contains("1 more"), "{error}");
    let list = records(&fixture).await;
    let found: Vec<_> = list.conflicts.iter().map(summary).collect();
    assert_eq!(
        found,
        [recorded("missing", "(6)", "paused"), recorded("duplicate", "(3)", "paused")]
    );
    // After a manual repair the transaction applies, and its conflict records are marked as resolved.
    run(&fixture, "DELETE FROM S.t WHERE id = 3").await;
    run(&fixture, "INSERT INTO S.t VALUES (6, 6)").await;
    let mut target = fixture.acquire("b").await;
    target.apply_group(&fixture.group(12, changes)).await.expect("fits now");
    assert_eq!(fixture.rows().await, [(1, 5), (2, 7), (3, 9)].into());
    let list = records(&fixture).await;
    assert!(
        list.conflicts.iter().all(|conflict| conflict.decision == "resolved"),
        "{list:?}"
    );
    assert_eq!((list.total, target.conflicts()), (2, 2));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn retried_conflict_is_recorded_once() {
    let (fixture, _) = altered("again").await;
    for owner in ["b", "c", "d"] {
        let mut target = fixture.acquire(owner).await;
        let error = target.apply_group(&fixture.group(12, vec![delete(9, 9)])).await;
        assert!(error.is_err());
    }
    let list = records(&fixture).await;
    assert_eq!((list.total, list.conflicts.len()), (1, 1), "{list:?}");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn skipped_transaction_is_recorded_with_user_and_reason() {
    let (fixture, mut target) = altered("skip").await;
    target
        .apply_group(&fixture.group(12, vec![delete(9, 9)]))
        .await
        .expect_err("a conflict");
    let skip = Skip {
        at: "t".into(),
        author: "sh-1".into(),
        reason: "it's known".into(),
        ..Skip::default()
    };
    let skips: Skips = [12, 14]
        .map(|number| (format!("{SOURCE_UUID}:{number}"), skip.clone()))
        .into();
    target.committer().set_skips(skips);
    assert!(!target.may_submit_groups(), "the commits of both write a record");
    let empty = group(&[fixture.table()], 12, vec![vec![], vec![insert(4, 4)], vec![]]);
    target.apply_group(&empty).await.expect("applied");
    assert_eq!(target.progress().executed, gtids("1-14"));
    assert!(target.may_submit_groups(), "no record is left to be written");
    let list = records(&fixture).await;
    let found: Vec<_> = list.conflicts.iter().map(summary).collect();
    assert_eq!(
        found,
        [recorded("skip", "", "skipped"), recorded("missing", "(9)", "skipped")]
    );
    assert!(
        list.conflicts
            .iter()
            .all(|conflict| (conflict.author.as_str(), conflict.reason.as_str()) == ("sh-1", "it's known"))
    );
    target
        .apply_group(&fixture.group(15, vec![insert(5, 5)]))
        .await
        .expect("applied");
    assert_eq!(records(&fixture).await.total, 2, "recorded once");
}

/// Two parts of a large transaction, the second of which inserts a row that is there.
async fn submit_large(fixture: &TargetFixture, target: &mut Target) {
    target.large().begin().await.expect("begun");
    for changes in [vec![insert(10, 1)], vec![insert(11, 1), insert(3, 9)]] {
        target
            .large()
            .submit(fixture.group(12, changes).into())
            .await
            .expect("submitted");
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn conflicting_large_transaction_stays_atomic() {
    let (fixture, mut target) = altered("large").await;
    let before = fixture.rows().await;
    submit_large(&fixture, &mut target).await;
    let error = target.large().complete().await.map_err(failure).expect_err("a conflict");
    assert!(mismatch(&error).0.contains("duplicate"), "{error}");
    assert_eq!(fixture.rows().await, before);
    assert_eq!(records(&fixture).await.total, 1);
    target.tables().set_policy(policy(OnConflict::SourceWins, RowCheck::Key));
    submit_large(&fixture, &mut target).await;
    target.large().complete().await.expect("decided");
    target
        .large()
        .commit(fixture.group(12, vec![delete(99, 1)]).into())
        .await
        .expect("committed");
    assert_eq!(fixture.rows().await, [(1, 1), (2, 7), (3, 9), (10, 1), (11, 1)].into());
    let found: Vec<_> = records(&fixture).await.conflicts.iter().map(summary).collect();
    assert_eq!(
        found,
        [
            recorded("missing", "(99)", "source-wins"),
            recorded("duplicate", "(3)", "source-wins")
        ]
    );
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn existing_row_during_the_copy_is_a_conflict() {
    let fixture = TargetFixture::new("copy").await;
    let mut target = fixture.copying("a").await;
    run(&fixture, "INSERT INTO S.t VALUES (2, 9)").await;
    let chunk = Chunk {
        table: SchemaId(0),
        low: None,
        high: None,
        rows: vec![row(1, 1), row(2, 2), row(3, 3)],
        is_last: true,
    };
    let error = target.apply_chunk(&chunk).await.map_err(failure).expect_err("a conflict");
    assert!(error.to_string().ends_with("in the copy"), "{error}");
    assert_eq!(fixture.rows().await, [(2, 9)].into());
    target.tables().set_policy(policy(OnConflict::SourceWins, RowCheck::Key));
    target.apply_chunk(&chunk).await.expect("decided");
    assert_eq!(fixture.rows().await, [(1, 1), (2, 2), (3, 3)].into());
    assert!(target.progress().is_copied());
    let list = records(&fixture).await;
    assert_eq!((list.total, list.conflicts[0].gtid.as_str()), (1, ""));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn keyless_row_without_an_exact_match_counts_as_missing() {
    let fixture = TargetFixture::new("keyless").await;
    let table = SourceTable::from(TableSchema {
        key: None,
        definition: peer_schema::definition::TableDefinition::parse(
            "CREATE TABLE `t` (\n  `id` int NOT NULL,\n  `v` int DEFAULT NULL\n) ENGINE=InnoDB",
            "",
        )
        .unwrap()
        .into(),
        ..TableSchema::clone(&fixture.table())
    });
    let mut target = fixture.started_with("a", table.clone(), &[]).await;
    run(&fixture, "INSERT INTO S.t VALUES (1, 1), (1, 1)").await;
    let group = |number, changes| group(std::slice::from_ref(&table), number, vec![changes]);
    let error = target
        .apply_group(&group(11, vec![delete(1, 1), delete(1, 2)]))
        .await
        .map_err(failure)
        .expect_err("missing");
    assert!(mismatch(&error).0.contains("missing"), "{error}");
    target.tables().set_policy(policy(OnConflict::SourceWins, RowCheck::Key));
    target
        .apply_group(&group(11, vec![delete(1, 1), delete(1, 2), update(4, 4, 5)]))
        .await
        .expect("decided");
    assert_eq!(fixture.rows().await, [(1, 1), (4, 5)].into());
    assert_eq!(records(&fixture).await.conflicts.len(), 2);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn missing_row_with_a_partial_image_pauses_despite_source_wins() {
    let (fixture, mut target) = altered("partial").await;
    target.tables().set_policy(policy(OnConflict::SourceWins, RowCheck::Key));
    let image = |id, v, present: u8| peer_schema::row::image::PartialRow {
        row: row(id, v),
        present: vec![present].into(),
    };
    let partial = |id| Change::Partial {
        table: SchemaId(0),
        before: image(id, 0, 1),
        after: Some(image(0, 5, 2)),
    };
    let error = target
        .apply_group(&fixture.group(12, vec![partial(1), partial(9)]))
        .await
        .map_err(failure)
        .expect_err("cannot be made");
    assert_eq!(mismatch(&error).1, "(9)");
    assert!(error.to_string().contains(&format!("{SOURCE_UUID}:12")), "{error}");
    assert_eq!(fixture.rows().await[&1], 1, "nothing of the transaction is there");
    let found: Vec<_> = records(&fixture).await.conflicts.iter().map(summary).collect();
    assert_eq!(found, [recorded("missing", "(9)", "paused")]);
    target
        .apply_group(&fixture.group(12, vec![partial(1)]))
        .await
        .expect("applied");
    assert_eq!(fixture.rows().await[&1], 5);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn old_conflict_records_are_pruned_but_counted() {
    let (fixture, mut target) = altered("many").await;
    target.tables().set_policy(policy(OnConflict::TargetWins, RowCheck::Key));
    let changes = (1000..1250).map(|id| delete(id, 1)).collect();
    target.apply_group(&fixture.group(12, changes)).await.expect("decided");
    target
        .apply_group(&fixture.group(13, vec![delete(2000, 1)]))
        .await
        .expect("decided");
    let list = records(&fixture).await;
    assert_eq!((list.total, list.pruned, list.conflicts.len()), (251, 151, 100));
    assert_eq!(
        (list.conflicts[0].key.as_str(), list.conflicts[1].key.as_str()),
        ("(2000)", "(1249)")
    );
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn rejected_row_error_names_its_transaction() {
    let (fixture, mut target) = altered("refused").await;
    run(&fixture, "ALTER TABLE S.t ADD CONSTRAINT small CHECK (v < 100)").await;
    let tables = [fixture.table()];
    let error = target
        .apply_group(&group(&tables, 12, vec![vec![insert(20, 1)], vec![insert(21, 500)]]))
        .await
        .map_err(failure)
        .expect_err("refused");
    assert!(
        matches!(&error, Error::InTransaction { gtid, .. } if *gtid == format!("{SOURCE_UUID}:13")),
        "{error}"
    );
    assert_eq!(error.diagnostic().subjects.transaction, Some(format!("{SOURCE_UUID}:13")));
    assert_eq!(target.progress().executed, gtids("1-12"), "what was before it is there");
}
