//! Each refusal of docs/algorithms/fenced-commit.md against a real server: whoever is not the newest owner, at the right number, commits nothing.

use std::time::Duration;

use peer_flow::sink::{OwnershipStore, Sink};
use peer_mysql::connector::Connector;
use peer_mysql::error::Error;
use peer_mysql::sink::Target;
use peer_mysql::sink::ownership::Ownership;
use peer_replication::apply::Group;
use peer_replication::diagnostic::Disposition;
use peer_replication::ids::{Epoch, Incarnation, JobId, JobInstanceId, NodeId, Seq, SourceEpoch};
use peer_schema::table::{RowHistory, TargetRole};
use support::accounts;
use support::servers::servers;
use support::target::{TargetFixture, delete, gtids, insert, mismatch, unshared, update};

use crate::support;
use crate::support::control_clock::within;
use crate::support::target::failure;

fn ownership_of(fixture: &TargetFixture) -> Ownership {
    Ownership::new(&Connector::for_command(), &fixture.sink)
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn each_new_owner_gets_a_higher_epoch() {
    let fixture = TargetFixture::new("epoch").await;
    let first = fixture.acquire("a").await;
    assert_eq!(first.epoch(), Epoch(1));
    first.close().await;
    assert_eq!(fixture.acquire("b").await.epoch(), Epoch(2));
    let mut request = fixture.request("c");
    request.epoch_seen = Epoch(40);
    let third = Target::acquire(&unshared(&fixture.sink), request).await.expect("acquired");
    assert_eq!(third.epoch(), Epoch(41));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn race_loser_does_not_take_the_fence_from_the_winner() {
    let fixture = TargetFixture::new("race").await;
    let acquire = |peer, seen| {
        let mut request = fixture.request(peer);
        (request.epoch_seen, request.protection) = (Epoch(seen), Duration::from_secs(600));
        let target = unshared(&fixture.sink);
        async move { Target::acquire(&target, request).await }
    };
    let mut winner = fixture.started("a").await;
    let lost = acquire("b", 0).await.map(drop).expect_err("it came second");
    assert_eq!(lost.disposition(), Disposition::Superseded);
    winner
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .expect("it still owns the job");
    acquire("a", 0).await.expect("the owner may connect again");
    acquire("b", 2)
        .await
        .expect("a peer that knows of the owner takes over on purpose");
    fixture
        .meta("UPDATE META.fence SET acquired_at = acquired_at - INTERVAL 1 HOUR")
        .await;
    acquire("c", 0).await.expect("the protection ends");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn meta_schema_version_mismatch_is_refused() {
    let fixture = TargetFixture::new("meta_version").await;
    fixture.acquire("a").await.close().await;
    fixture
        .meta("ALTER TABLE META.fence COMMENT 'peer-meta version 99', RENAME COLUMN owner_id TO holder")
        .await;
    let acquired = Target::acquire(&unshared(&fixture.sink), fixture.request("b"))
        .await
        .map(drop);
    let inspected = ownership_of(&fixture).inspect(&fixture.job).await.map(drop);
    for refusal in [acquired, inspected] {
        assert!(
            matches!(&refusal, Err(Error::Unsuitable(refusal)) if refusal.found.contains("peer-meta version 99")),
            "{refusal:?}"
        );
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn wrong_epoch_commits_nothing() {
    let fixture = TargetFixture::new("wrong_epoch").await;
    let mut target = fixture.started("a").await;
    fixture.take_epoch().await;
    let error = target
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .map_err(failure)
        .expect_err("lost");
    assert!(
        matches!(
            error,
            Error::FenceLost {
                held: Epoch(1),
                found: Some(Epoch(2))
            }
        ),
        "{error:?}"
    );
    assert_eq!(error.disposition(), Disposition::Superseded);
    assert!(fixture.rows().await.is_empty());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn takeover_writes_its_epoch_to_the_progress_row() {
    let fixture = TargetFixture::new("epoch_in_both").await;
    drop(fixture.started("a").await);
    let new = fixture.acquire("b").await;
    let found = format!("SELECT epoch FROM {}.progress WHERE job <> ''", fixture.schema.meta);
    assert_eq!(servers().target.number(&found).await, new.epoch().0);
    assert!(ownership_of(&fixture).fence_out(&fixture.request("c")).await.is_ok());
    assert_eq!(servers().target.number(&found).await, new.epoch().0 + 1, "stop --fence");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn wrong_sequence_commits_nothing() {
    let fixture = TargetFixture::new("wrong_seq").await;
    let mut target = fixture.started("a").await;
    fixture.meta("UPDATE META.progress SET commit_seq = 7 WHERE job <> ''").await;
    let error = target
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .map_err(failure)
        .expect_err("refused");
    assert!(matches!(error, Error::WrongPredecessor { .. }), "{error:?}");
    assert_eq!(error.disposition(), Disposition::Retry);
    assert!(fixture.rows().await.is_empty());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn purged_job_commits_nothing() {
    let fixture = TargetFixture::new("no_fence").await;
    let mut target = fixture.started("a").await;
    fixture.meta("DELETE FROM META.progress WHERE job <> ''").await;
    fixture.meta("DELETE FROM META.fence").await;
    let error = target
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .map_err(failure)
        .expect_err("refused");
    assert!(matches!(error, Error::FenceLost { found: None, .. }), "{error:?}");
    assert!(fixture.rows().await.is_empty());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn commit_never_recreates_a_missing_progress_row() {
    let fixture = TargetFixture::new("no_progress").await;
    let mut target = fixture.started("a").await;
    fixture.meta("DELETE FROM META.progress WHERE job <> ''").await;
    let error = target
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .map_err(failure)
        .expect_err("refused");
    assert!(matches!(error, Error::WrongPredecessor { .. }), "{error:?}");
    assert!(fixture.rows().await.is_empty());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn row_count_mismatch_rolls_back_and_reports_the_key() {
    let fixture = TargetFixture::new("count").await;
    let mut target = fixture.started("a").await;
    let seq = target
        .apply_group(&fixture.group(11, vec![insert(1, 1), insert(2, 1)]))
        .await
        .expect("applied");
    assert_eq!(seq, Seq(2));
    for (change, found) in [
        (delete(3, 1), "delete"),
        (update(4, 1, 2), "update"),
        (insert(2, 5), "insert"),
    ] {
        let error = target
            .apply_group(&fixture.group(12, vec![update(1, 1, 9), change]))
            .await
            .map_err(failure)
            .expect_err("refused");
        let (expectation, key) = mismatch(&error);
        assert!(expectation.starts_with(found), "{expectation}");
        assert!(["(2)", "(3)", "(4)"].contains(&key), "{key}");
        assert_eq!(fixture.rows().await, [(1, 1), (2, 1)].into());
    }
    assert_eq!(
        target
            .apply_group(&fixture.group(12, vec![update(1, 1, 2)]))
            .await
            .expect("applied"),
        Seq(6),
        "each record of a conflict is a commit of its own"
    );
    assert_eq!(fixture.rows().await, [(1, 2), (2, 1)].into());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn already_applied_update_is_a_row_count_mismatch() {
    let fixture = TargetFixture::new("unchanged").await;
    let mut target = fixture.started("a").await;
    target
        .apply_group(&fixture.group(11, vec![insert(1, 2)]))
        .await
        .expect("applied");
    let error = target
        .apply_group(&fixture.group(12, vec![update(1, 1, 2)]))
        .await
        .map_err(failure)
        .expect_err("refused");
    assert_eq!(mismatch(&error).1, "(1)");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn wrong_row_count_prevents_the_commit_of_the_whole_group() {
    let fixture = TargetFixture::new("guard").await;
    let mut target = fixture.started("a").await;
    let error = target
        .apply_group(&fixture.group(11, vec![insert(1, 1), delete(2, 2)]))
        .await
        .map_err(failure)
        .expect_err("refused");
    assert!(mismatch(&error).0.starts_with("delete"));
    assert!(fixture.rows().await.is_empty(), "the insert beside it is not committed");
    let number = servers()
        .target
        .number(&format!(
            "SELECT commit_seq FROM {}.progress WHERE job <> ''",
            fixture.schema.meta
        ))
        .await;
    assert_eq!(number, 2, "the record of the conflict, and nothing else");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn progress_shows_what_committed_after_a_killed_connection() {
    let fixture = TargetFixture::new("killed").await;
    let mut target = fixture.started("a").await;
    let server = servers().target;
    let mut blocker = server.conn().await;
    let lock = format!(
        "BEGIN; SELECT epoch FROM {}.progress WHERE job <> '' FOR UPDATE",
        fixture.schema.meta
    );
    mysql_async::prelude::Queryable::query_drop(&mut blocker, lock)
        .await
        .expect("locked");
    let group = fixture.group(11, vec![insert(1, 1)]);
    let turn = tokio::spawn(async move { target.apply_group(&group).await });
    let victim = server
        .number(&format!("SELECT connection_id FROM {}.session", fixture.schema.meta))
        .await;
    support::wait::until_async("the turn to wait for progress", || async {
        server
            .sessions(|process| process.id == victim && process.command == "Query")
            .await
            .pop()
    })
    .await;
    server.run(&[&format!("KILL {victim}")]).await;
    let error = turn.await.expect("no panic").map_err(failure).expect_err("killed");
    assert!(error.is_connection_gone(), "{error:?}");
    assert_eq!(error.disposition(), Disposition::Retry);
    drop(blocker);
    let mut again = fixture.acquire("a").await;
    assert_eq!(again.progress().seq, Seq(1));
    assert_eq!(
        again
            .apply_group(&fixture.group(11, vec![insert(1, 1)]))
            .await
            .expect("applied"),
        Seq(2)
    );
    assert_eq!(fixture.rows().await, [(1, 1)].into());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn takeover_kills_an_old_session_that_holds_locks() {
    let fixture = TargetFixture::new("takeover").await;
    let mut old = fixture.started("a").await;
    old.apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .expect("applied");
    old.large().begin().await.expect("begun");
    old.large()
        .submit(fixture.group(12, vec![update(1, 1, 2)]).into())
        .await
        .expect("a part");
    old.large().complete().await.expect("it has run");
    let mut new = within(Duration::from_secs(10), "the takeover", fixture.acquire("b")).await;
    new.apply_group(&fixture.group(12, vec![update(1, 1, 3)]))
        .await
        .expect("the lock is gone");
    let error = old
        .large()
        .commit(fixture.group(12, vec![]).into())
        .await
        .map_err(failure)
        .expect_err("ended");
    assert!(error.is_connection_gone(), "{error:?}");
    assert_eq!(fixture.rows().await, [(1, 3)].into());
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn takeover_is_not_blocked_by_a_locked_progress_row() {
    let fixture = TargetFixture::new("holds_fence").await;
    let old = fixture.started("a").await;
    // The old owner's session stops between its turn statement and its COMMIT.
    let victim = servers()
        .target
        .number(&format!("SELECT connection_id FROM {}.session", fixture.schema.meta))
        .await;
    let mut stuck = accounts::conn(servers().target, accounts::TARGET).await;
    let lock = format!(
        "BEGIN; SELECT epoch FROM {0}.fence FOR SHARE; DO GET_LOCK('stuck', 0); UPDATE {0}.session SET connection_id = {1}",
        fixture.schema.meta, victim
    );
    mysql_async::prelude::Queryable::query_drop(&mut stuck, lock)
        .await
        .expect("locked");
    mysql_async::prelude::Queryable::query_drop(&mut stuck, "COMMIT")
        .await
        .expect("committed");
    let name = "registered_as_stuck";
    let statements = [
        format!("DO GET_LOCK('{name}', 0)"),
        format!(
            "UPDATE {}.session SET connection_id = {}, lock_name = '{name}' LIMIT 1",
            fixture.schema.meta,
            stuck.id()
        ),
        format!(
            "BEGIN; SELECT epoch FROM {}.progress WHERE job <> '' FOR UPDATE",
            fixture.schema.meta
        ),
    ];
    for statement in statements {
        mysql_async::prelude::Queryable::query_drop(&mut stuck, statement)
            .await
            .expect("holds progress");
    }
    let new = fixture.acquire("b").await;
    assert_eq!(new.epoch(), Epoch(2));
    drop(old);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn only_the_newest_of_racing_owners_commits() {
    let fixture = TargetFixture::new("race").await;
    fixture.started("first").await.release().await.expect("released");
    let racing = ["a", "b", "c", "d"].map(|owner| {
        let (sink, request) = (fixture.sink.clone(), fixture.request(owner));
        tokio::spawn(async move { Target::acquire(&unshared(&sink), request).await })
    });
    let mut owners = Vec::new();
    for racer in racing {
        // An owner that was overtaken while it connected is told so or cut off; both are right.
        match racer.await.expect("no panic") {
            Ok(target) => owners.push(target),
            Err(error) => assert!(
                matches!(error.disposition(), Disposition::Superseded | Disposition::Retry),
                "{error:?}"
            ),
        }
    }
    let newest = ownership_of(&fixture)
        .inspect(&fixture.job)
        .await
        .expect("read")
        .expect("a row")
        .epoch;
    let mut committed = Vec::new();
    for mut target in owners {
        if target.apply_group(&fixture.group(11, vec![insert(1, 1)])).await.is_ok() {
            committed.push(target.epoch());
        }
    }
    assert_eq!(committed, [newest]);
    assert_eq!(newest, Epoch(5));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn race_for_a_new_target_leaves_one_owner_without_errors() {
    let fixture = TargetFixture::new("fresh").await;
    for round in 1..=8 {
        let racing = ["a", "b", "c", "d"].map(|owner| {
            let (sink, mut request) = (fixture.sink.clone(), fixture.request(owner));
            request.job.incarnation = Incarnation(round);
            tokio::spawn(async move { Target::acquire(&unshared(&sink), request).await })
        });
        for racer in racing {
            if let Err(error) = racer.await.expect("no panic") {
                assert!(
                    matches!(error.disposition(), Disposition::Superseded | Disposition::Retry),
                    "{error:?}"
                );
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn progress_of_another_cluster_or_instance_is_refused() {
    let fixture = TargetFixture::new("foreign").await;
    fixture.started("a").await.release().await.expect("released");
    let mut other_cluster = fixture.request("b");
    other_cluster.cluster_id = peer_replication::ids::ClusterId("d".repeat(64));
    let mut other_instance = fixture.request("b");
    other_instance.instance = JobInstanceId("2".repeat(32));
    for request in [other_cluster, other_instance] {
        let purged = ownership_of(&fixture).purge(&request).await;
        assert!(matches!(purged, Err(Error::ForeignProgress { .. })), "{purged:?}");
        let error = Target::acquire(&unshared(&fixture.sink), request).await.expect_err("refused");
        let text = error.to_string();
        assert!(matches!(error, Error::ForeignProgress { .. }), "{error:?}");
        assert!(
            text.contains("the progress of job `orders` on the target belongs to another "),
            "{text}"
        );
        assert_eq!(error.disposition(), Disposition::Fatal);
    }
    let row = ownership_of(&fixture)
        .inspect(&fixture.job)
        .await
        .expect("read")
        .expect("a row");
    assert_eq!(row.epoch, Epoch(1), "a refusal takes nothing over");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn released_job_has_no_owner_and_keeps_its_epoch() {
    let fixture = TargetFixture::new("release").await;
    let mut target = fixture.started("a").await;
    target.committer().owner().send_heartbeat();
    for number in 1..=3 {
        let source = target.record_source(&NodeId("far".into())).await;
        assert_eq!(source.expect("recorded"), SourceEpoch(number));
    }
    target.maintain(true).await.expect("still owned");
    let row = target.committer().owner().fence().await.expect("read").expect("a row");
    assert_eq!((row.owner, row.owner_name.as_str()), (Some(NodeId("a".into())), "a.example"));
    assert_eq!((row.src_epoch, row.source), (SourceEpoch(3), Some(NodeId("far".into()))));
    assert!(row.quiet.expect("a time") < Duration::from_secs(30));
    target.release().await.expect("released");
    let row = ownership_of(&fixture)
        .inspect(&fixture.job)
        .await
        .expect("read")
        .expect("a row");
    assert_eq!((row.owner, row.epoch), (None, Epoch(1)));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn new_owner_reads_the_previous_owners_progress() {
    let fixture = TargetFixture::new("resume").await;
    let mut target = fixture.started("a").await;
    target
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .expect("applied");
    let empty = Group {
        added: gtids("12-15").gtids().clone(),
        ..Group::default()
    };
    target.apply_group(&empty).await.expect("applied");
    target.close().await;
    let progress = fixture.acquire("b").await.progress().clone();
    assert_eq!((progress.seq, progress.executed), (Seq(3), gtids("1-15")));
    let mut table = fixture.table();
    table.set_contract(TargetRole::Replica, RowHistory::default());
    assert_eq!(
        (progress.source_uuid.as_str(), progress.tables),
        (support::target::SOURCE_UUID, vec![table])
    );
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn purge_fences_the_owner_and_removes_only_its_job() {
    let fixture = TargetFixture::new("purge").await;
    let mut target = fixture.started("a").await;
    let other = JobId {
        incarnation: Incarnation(3),
        ..fixture.job.clone()
    };
    let mut request = fixture.request("a");
    request.job = other.clone();
    let survivor = Target::acquire(&unshared(&fixture.sink), request).await.expect("acquired");
    assert!(ownership_of(&fixture).purge(&fixture.request("b")).await.expect("purged"));
    assert!(
        !ownership_of(&fixture)
            .purge(&fixture.request("b"))
            .await
            .expect("nothing left")
    );
    assert!(target.apply_group(&fixture.group(11, vec![insert(1, 1)])).await.is_err());
    assert!(fixture.rows().await.is_empty());
    assert_eq!(ownership_of(&fixture).inspect(&fixture.job).await.expect("read"), None);
    assert!(ownership_of(&fixture).inspect(&other).await.expect("read").is_some());
    survivor.close().await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn earlier_incarnations_exclude_newer_ones_and_other_clusters() {
    let fixture = TargetFixture::new("earlier").await;
    let asked = |incarnation| {
        let mut request = fixture.request("a");
        request.job.incarnation = Incarnation(incarnation);
        request
    };
    assert_eq!(
        ownership_of(&fixture).earlier_incarnations(&asked(9)).await.expect("reached"),
        [],
        "no schema yet"
    );
    for (incarnation, cluster) in [(1, "c"), (3, "d"), (5, "c"), (7, "c")] {
        let mut request = asked(incarnation);
        request.cluster_id = peer_replication::ids::ClusterId(cluster.repeat(64));
        Target::acquire(&unshared(&fixture.sink), request)
            .await
            .expect("acquired")
            .close()
            .await;
    }
    let found = ownership_of(&fixture).earlier_incarnations(&asked(7)).await.expect("reached");
    let incarnations: Vec<u64> = found.iter().map(|(job, _)| job.incarnation.0).collect();
    assert_eq!(incarnations, [1, 5], "not the one asked about, and none of another cluster");
    assert!(found.iter().all(|(_, instance)| *instance == fixture.request("a").instance));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn missing_create_privilege_is_a_fatal_error() {
    let fixture = TargetFixture::new("grant").await;
    let user = format!("u{}", std::process::id());
    servers()
        .target
        .run(&[&format!("CREATE USER IF NOT EXISTS {user} IDENTIFIED BY 'pw'")])
        .await;
    let mut sink = fixture.sink.clone();
    sink.endpoint.user.clone_from(&user);
    sink.endpoint.tls = peer_replication::job::database::TlsMode::Required;
    sink.endpoint.tls_certificate = Some(servers().target.certificate());
    sink.endpoint.password = peer_replication::job::database::Secret::Text("pw".into());
    let error = Target::acquire(&unshared(&sink), fixture.request("a"))
        .await
        .expect_err("refused");
    sink.endpoint.password = peer_replication::job::database::Secret::Text("other".into());
    let wrong = Target::acquire(&unshared(&sink), fixture.request("a"))
        .await
        .expect_err("refused");
    servers().target.run(&[&format!("DROP USER {user}")]).await;
    // Which grants exactly is what preflight tells before.
    assert_eq!(
        (error.code().to_string().as_str(), error.disposition()),
        ("PEER1305", Disposition::Fatal)
    );
    assert!(error.fix().sentence().contains("grant"), "{error:?}");
    assert_eq!(
        (wrong.code().to_string().as_str(), wrong.disposition()),
        ("PEER1304", Disposition::Replace)
    );
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn closed_fence_rejects_owners_unaware_of_the_stop() {
    let fixture = TargetFixture::new("shut").await;
    let nobody = ownership_of(&fixture)
        .fence_out(&fixture.request("asked"))
        .await
        .expect("reached");
    assert_eq!(nobody, None, "nobody ever wrote");
    let mut owner = fixture.started("a").await;
    owner
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .expect("applied");
    let ended = ownership_of(&fixture)
        .fence_out(&fixture.request("asked"))
        .await
        .expect("reached")
        .expect("a row");
    assert_eq!((ended.before.epoch, ended.epoch), (Epoch(1), Epoch(2)));
    assert_eq!(ended.before.owner, Some(NodeId("a".into())));
    owner
        .apply_group(&fixture.group(12, vec![insert(2, 1)]))
        .await
        .expect_err("its epoch is over");
    // The owner that did not hear of the stop comes back with what it knows: its own epoch.
    let mut deaf = fixture.request("a");
    deaf.epoch_seen = Epoch(1);
    let error = Target::acquire(&unshared(&fixture.sink), deaf).await.expect_err("kept out");
    assert!(matches!(error, Error::FencedOut { epoch: Epoch(2), .. }), "{error:?}");
    assert_eq!(error.disposition(), Disposition::Superseded);
    assert_eq!(fixture.rows().await, [(1, 1)].into());
    let mut heard = fixture.request("b");
    heard.epoch_seen = Epoch(2);
    let next = Target::acquire(&unshared(&fixture.sink), heard)
        .await
        .expect("after a resume");
    assert_eq!(next.epoch(), Epoch(3));
    assert_eq!(next.progress().seq, Seq(2));
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn adoption_keeps_progress_and_fences_the_old_owner() {
    let fixture = TargetFixture::new("adopt").await;
    let mut theirs = fixture.started("a").await;
    theirs
        .apply_group(&fixture.group(11, vec![insert(1, 1)]))
        .await
        .expect("applied");
    let mut ours = fixture.request("b");
    ours.cluster_id = peer_replication::ids::ClusterId("d".repeat(64));
    ours.instance = JobInstanceId("2".repeat(32));
    let foreign = ownership_of(&fixture).fence_out(&ours).await.expect_err("not ours to stop");
    assert!(matches!(foreign, Error::ForeignProgress { .. }), "{foreign:?}");
    let ended = ownership_of(&fixture).adopt(&ours).await.expect("reached").expect("a row");
    assert_eq!((ended.before.epoch, ended.epoch), (Epoch(1), Epoch(2)));
    assert_eq!(
        ownership_of(&fixture).adopt(&ours).await.expect("reached"),
        None,
        "it is ours now"
    );
    theirs
        .apply_group(&fixture.group(12, vec![insert(2, 1)]))
        .await
        .expect_err("its epoch is over");
    let mut target = Target::acquire(&unshared(&fixture.sink), ours).await.expect("adopted");
    assert_eq!((target.epoch(), target.progress().seq), (Epoch(3), Seq(2)));
    target
        .apply_group(&fixture.group(12, vec![insert(3, 1)]))
        .await
        .expect("goes on");
    assert_eq!(fixture.rows().await, [(1, 1), (3, 1)].into());
    let back = Target::acquire(&unshared(&fixture.sink), fixture.request("a"))
        .await
        .expect_err("foreign now");
    assert!(matches!(back, Error::ForeignProgress { .. }), "{back:?}");
}
