//! The life of a job across a partition: operations on both sides, then the merge, then what every peer makes of it.
//!
//! One test per row of the table of scenarios that people come with; the laws themselves are in `peer_cluster::job_table::merge`.

use peer::commands::inspect::history::{ConcurrentView, JobHistoryView};
use peer::config::job::parse_settings;
use peer_cluster::job_table::merge::{EffectiveState, PAST_MAX, effective, hash, merge};
use peer_cluster::job_table::operations::{self, Actor, OperationError, WriteResult};
use peer_cluster::job_table::versions::{PAST_SPEC_BYTES_MAX, VersionError};
use peer_cluster::job_table::{Claim, HoldKind, JobRecord};
use peer_replication::ids::{Epoch, Incarnation, JobInstanceId, JobName, NodeId};
use peer_replication::text::parse_rate;
use serde_json::{Value, json};

/// One side of the partition: its copy of the record, and the operator there.
#[derive(Clone)]
struct Side {
    record: Option<JobRecord>,
    actor: Actor,
}

impl Side {
    fn new(id: &str) -> Self {
        let actor = Actor {
            id: id.into(),
            next: 1,
            author: format!("person at {id}"),
            at: "2026-01-01T00:00:00Z".into(),
        };
        Self { record: None, actor }
    }

    fn record(&self) -> &JobRecord {
        self.record.as_ref().unwrap()
    }

    /// The clock of this side shows this second.
    fn at(&mut self, second: u32) -> &mut Self {
        self.actor.at = format!("2026-01-01T00:00:{second:02}Z");
        self
    }

    fn take(&mut self, written: Result<WriteResult, OperationError>) -> &mut Self {
        if let WriteResult::Changed(record) = written.unwrap() {
            self.record = Some(record);
        }
        self
    }

    fn submit(&mut self, spec: Value, instance: &str) -> &mut Self {
        let name = JobName("orders".into());
        let written = operations::submit(
            self.record.as_ref(),
            &name,
            spec,
            JobInstanceId(instance.into()),
            &mut self.actor,
        );
        self.take(written)
    }

    fn edit(&mut self, spec: Value) -> &mut Self {
        let written = operations::edit(self.record.as_ref().unwrap(), spec, None, &mut self.actor);
        self.take(written)
    }

    fn set(&mut self, settings: &[&str]) -> Result<&mut Self, OperationError> {
        let words: Vec<String> = settings.iter().map(|word| (*word).to_owned()).collect();
        let settings = parse_settings(&words).unwrap();
        let written = operations::set(self.record.as_ref().unwrap(), &settings, &mut self.actor)?;
        Ok(self.take(Ok(written)))
    }

    fn revert(&mut self, version: u64) -> Result<&mut Self, OperationError> {
        let written = operations::revert(self.record.as_ref().unwrap(), version, &mut self.actor)?;
        Ok(self.take(Ok(written)))
    }

    fn stop(&mut self) -> &mut Self {
        let record = operations::hold(self.record.as_ref().unwrap(), HoldKind::Stop, "", &mut self.actor);
        self.take(record.map(WriteResult::Changed))
    }

    fn start(&mut self) -> &mut Self {
        let record = operations::release(self.record.as_ref().unwrap(), &mut self.actor);
        self.take(record.map(WriteResult::Changed))
    }

    fn purge(&mut self) -> &mut Self {
        let record = operations::purge(self.record.as_ref().unwrap(), &mut self.actor);
        self.take(record.map(WriteResult::Changed))
    }

    /// This side won the fence with `epoch` and runs the spec in force.
    fn own(&mut self, epoch: u64) -> &mut Self {
        let record = self.record();
        let EffectiveState::Run(run) = effective(record) else {
            panic!("nothing to run")
        };
        let claim = Claim {
            incarnation: record.incarnation,
            epoch: Epoch(epoch),
            owner: NodeId(self.actor.id.clone()),
            instance: record.instance().clone(),
            spec: run.dot,
            ..Claim::default()
        };
        self.record = Some(operations::claim(record, claim));
        self
    }
}

/// Two sides that know the same job, version 1, and cannot hear each other any more.
fn partitioned() -> (Side, Side) {
    let mut a = Side::new("a");
    a.submit(spec("m1", 0), "11");
    let b = Side {
        record: a.record.clone(),
        ..Side::new("b")
    };
    (a, b)
}

fn spec(target: &str, rate: u64) -> Value {
    let mut document = json!({"name": "orders", "sink": {"host": target}, "apply": {"group_transactions": 10_000}});
    if rate > 0 {
        document["link"] = json!({"rate": format!("{rate} B/s")});
    }
    document
}

/// The partition heals: whoever hears whom first, and however often, both sides hold the same record.
fn heal(a: &mut Side, b: &mut Side) -> EffectiveState {
    let joined = merge(a.record(), b.record());
    let other = merge(b.record(), a.record());
    assert_eq!(hash(&joined), hash(&other), "both sides agree");
    assert_eq!(
        hash(&merge(&joined, b.record())),
        hash(&joined),
        "hearing twice changes nothing"
    );
    a.record = Some(joined);
    b.record = Some(other);
    effective(a.record())
}

fn run_of(effective: EffectiveState) -> (String, u64, bool) {
    match effective {
        EffectiveState::Run(run) => (
            run.spec["sink"]["host"].as_str().unwrap().to_owned(),
            run.spec["link"]["rate"].as_str().map_or(0, |rate| parse_rate(rate).unwrap()),
            run.is_conflict,
        ),
        other => panic!("expected a running job, found {other:?}"),
    }
}

fn hold_of(effective: EffectiveState) -> HoldKind {
    match effective {
        EffectiveState::Held(held) => held.kind,
        other => panic!("expected a held job, found {other:?}"),
    }
}

#[test]
fn stop_wins_over_concurrent_starts() {
    let (mut a, mut b) = partitioned();
    a.stop();
    for _ in 0..5 {
        b.start();
    }
    assert_eq!(hold_of(heal(&mut a, &mut b)), HoldKind::Stop);
    b.start();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
}

#[test]
fn stop_followed_by_start_merges_as_running() {
    let (mut a, mut b) = partitioned();
    b.own(1);
    a.stop().start();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
}

#[test]
fn concurrent_stop_and_edit_both_apply() {
    let (mut a, mut b) = partitioned();
    a.stop();
    b.edit(spec("m2", 0));
    assert_eq!(hold_of(heal(&mut a, &mut b)), HoldKind::Stop);
    a.start();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m2".into(), 0, false));
}

#[test]
fn later_of_two_tuning_edits_wins_and_the_conflict_is_shown() {
    let (mut a, mut b) = partitioned();
    a.at(30).set(&["link.rate=9 MB/s"]).unwrap();
    // Two edits here make a larger version there; the later clock still decides, not the busier side.
    b.at(10).set(&["link.rate=4 MB/s"]).unwrap();
    b.at(20).set(&["link.rate=5 MB/s"]).unwrap();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 9_000_000, true));
    let shown = ConcurrentView::all_of(a.record());
    assert_eq!(shown.len(), 2, "both are kept");
    let chosen: Vec<_> = shown.iter().filter(|version| version.in_force).collect();
    assert_eq!(chosen.len(), 1);
    assert_eq!(chosen[0].by.as_deref(), Some("person at a"));
    let other = shown.iter().find(|version| !version.in_force).unwrap();
    assert_eq!(other.changes, ["link.rate: 9 MB/s -> 5 MB/s"]);
    b.at(40).set(&["link.rate=7 MB/s"]).unwrap();
    assert_eq!(
        run_of(heal(&mut a, &mut b)),
        ("m1".into(), 7_000_000, false),
        "one more edit settles it"
    );
    assert!(ConcurrentView::all_of(a.record()).is_empty());
}

#[test]
fn simultaneous_tuning_edits_have_a_deterministic_winner() {
    let (mut a, mut b) = partitioned();
    a.at(10).set(&["link.rate=1 MB/s"]).unwrap();
    b.at(10).set(&["link.rate=2 MB/s"]).unwrap();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 2_000_000, true));
}

#[test]
fn conflicting_target_edits_keep_the_running_spec() {
    let (mut a, mut b) = partitioned();
    a.at(10).edit(spec("m2", 0)).own(2);
    b.at(20).edit(spec("m3", 0));
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m2".into(), 0, true));
    assert_eq!(ConcurrentView::all_of(b.record()).len(), 2);
    let refused = b.set(&["link.rate=1 MB/s"]).err();
    assert_eq!(
        refused,
        Some(OperationError::Undecided { count: 2 }),
        "a rate does not decide the target"
    );
    b.edit(spec("m3", 0));
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m3".into(), 0, false));
}

#[test]
fn conflicting_target_edits_hold_a_job_that_is_not_running() {
    let (mut a, mut b) = partitioned();
    a.edit(spec("m2", 0));
    b.edit(spec("m3", 0));
    assert_eq!(hold_of(heal(&mut a, &mut b)), HoldKind::Arbitration);
    assert!(ConcurrentView::all_of(a.record()).iter().all(|version| !version.in_force));
    a.edit(spec("m2", 0));
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m2".into(), 0, false));
}

#[test]
fn concurrent_rate_and_target_edits_keep_the_running_target() {
    let (mut a, mut b) = partitioned();
    a.own(1);
    // The owner has not started the new version when the sides meet: its claim names the version before.
    a.set(&["link.rate=9 MB/s"]).unwrap();
    b.edit(spec("m2", 0));
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 9_000_000, true));
}

#[test]
fn conflicting_submits_of_one_name_hold_the_job() {
    let (mut a, mut b) = (Side::new("a"), Side::new("b"));
    a.submit(spec("m1", 0), "11");
    b.submit(spec("m2", 0), "22");
    assert_eq!(hold_of(heal(&mut a, &mut b)), HoldKind::Arbitration);
    assert_eq!(a.record().spec.len(), 2);
}

#[test]
fn identical_submits_of_one_name_merge_silently() {
    let (mut a, mut b) = (Side::new("a"), Side::new("b"));
    a.submit(spec("m1", 0), "11");
    b.submit(spec("m1", 0), "22");
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
    assert!(ConcurrentView::all_of(a.record()).is_empty());
    assert_eq!(a.record().instance(), b.record().instance());
}

#[test]
fn purge_wins_over_concurrent_edit_or_stop() {
    for act in [|b: &mut Side| _ = b.edit(spec("m2", 0)), |b: &mut Side| _ = b.stop()] {
        let (mut a, mut b) = partitioned();
        a.purge();
        act(&mut b);
        assert_eq!(heal(&mut a, &mut b), EffectiveState::Absent);
        b.submit(spec("m1", 0), "33");
        assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
        assert_eq!(
            (a.record().incarnation, a.record().instance()),
            (Incarnation(3), &JobInstanceId("33".into()))
        );
        assert!(a.record().past.is_empty(), "no text of the old instance is left");
    }
}

#[test]
fn concurrent_resubmits_after_purge_merge_like_two_submits() {
    let (mut a, mut b) = partitioned();
    a.purge().submit(spec("m1", 0), "33");
    b.purge().submit(spec("m2", 0), "22");
    assert_eq!(hold_of(heal(&mut a, &mut b)), HoldKind::Arbitration);
    assert_eq!(a.record().incarnation, Incarnation(3));
    let (mut a, mut b) = partitioned();
    a.purge().submit(spec("m1", 0), "33");
    b.purge().submit(spec("m1", 0), "22");
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
}

#[test]
fn takeover_during_a_partition_keeps_its_epoch_after_healing() {
    let (mut a, mut b) = partitioned();
    b.own(1);
    a.record = Some(merge(a.record(), b.record()));
    // B runs on in its own eyes; A wins the next epoch at the target.
    a.own(2);
    heal(&mut a, &mut b);
    let claim = b.record().claim.as_ref().unwrap();
    assert_eq!((claim.epoch, &claim.owner), (Epoch(2), &NodeId("a".into())));
}

#[test]
fn higher_epoch_wins_after_concurrent_takeovers() {
    let (mut a, mut b) = partitioned();
    a.own(4);
    b.own(5);
    heal(&mut a, &mut b);
    let claim = a.record().claim.as_ref().unwrap();
    assert_eq!((claim.epoch, &claim.owner), (Epoch(5), &NodeId("b".into())));
}

#[test]
fn renewed_claim_wins_the_merge_and_can_be_released() {
    let (mut a, mut b) = partitioned();
    a.own(2);
    heal(&mut a, &mut b);
    let old = a.record().claim.clone().unwrap();
    assert!(
        !serde_json::to_string(a.record()).unwrap().contains("rewrites"),
        "stored as before"
    );
    let rewritten_claim = Claim {
        // Smaller as text than the dot before it.
        spec: "A:1".to_owned().try_into().unwrap(),
        rewrites: 1,
        ..old.clone()
    };
    a.record = Some(operations::claim(a.record(), rewritten_claim.clone()));
    heal(&mut a, &mut b);
    assert_eq!(
        (&a.record().claim, &b.record().claim),
        (&Some(rewritten_claim.clone()), &Some(rewritten_claim))
    );
    let released = Claim {
        is_released: true,
        ..old
    };
    b.record = Some(operations::claim(b.record(), released));
    heal(&mut a, &mut b);
    assert!(a.record().claim.as_ref().unwrap().is_released);
}

#[test]
fn set_creates_a_version_and_records_its_author() {
    let (mut a, _) = partitioned();
    a.set(&["link.rate=10 MB/s", "apply.group_transactions=5"]).unwrap();
    let view = JobHistoryView::new(a.record());
    assert_eq!((view.version, view.events.len()), (Some(2), 2));
    let set = &view.events[0];
    assert_eq!((set.what.as_str(), set.by.as_deref()), ("set", Some("person at a")));
    assert_eq!(set.note.as_deref(), Some("link.rate = 10 MB/s, apply.group_transactions = 5"));
    let changes = ["apply.group_transactions: 10000 -> 5", "link.rate: 0 -> 10 MB/s"];
    assert_eq!(set.changes.as_deref(), Some(&changes.map(str::to_owned)[..]));
    assert!(set.in_force && set.kept);
    assert!(!view.events[1].in_force && view.events[1].kept);
    let again = a.clone().set(&["link.rate=10 MB/s"]).unwrap().record().version();
    assert_eq!(again, 2, "the same value is no new version");
}

#[test]
fn revert_writes_an_earlier_spec_as_a_new_version() {
    let (mut a, mut b) = partitioned();
    a.edit(spec("m2", 3));
    a.revert(1).unwrap();
    assert_eq!(a.record().version(), 3);
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
    b.revert(2).unwrap();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m2".into(), 3, false));
    assert_eq!(
        JobHistoryView::new(a.record()).events[0].note.as_deref(),
        Some("to version 2")
    );
}

#[test]
fn revert_to_an_ambiguous_version_is_refused() {
    let (mut a, mut b) = partitioned();
    a.edit(spec("m2", 0));
    b.edit(spec("m3", 0));
    heal(&mut a, &mut b);
    let expected = VersionError::Ambiguous { version: 2, count: 2 };
    assert_eq!(a.revert(2).err(), Some(OperationError::Version(expected)));
    a.revert(1).unwrap();
    assert_eq!(run_of(heal(&mut a, &mut b)), ("m1".into(), 0, false));
}

#[test]
fn history_keeps_the_last_six_versions() {
    let (mut a, mut b) = partitioned();
    for rate in 1..=9 {
        a.edit(spec("m1", rate));
    }
    for rate in 101..=103 {
        b.edit(spec("m1", rate));
    }
    heal(&mut a, &mut b);
    assert_eq!(b.record().past.len(), PAST_MAX);
    let kept: Vec<u64> = b.record().past.iter().map(|past| past.version).collect();
    assert_eq!(kept, [9, 8, 7, 6, 5, 4], "the newest of both, and version 4 of B still lives");
    let error = b.revert(2).err();
    let kept = vec![4, 5, 6, 7, 8, 9, 10];
    assert_eq!(
        error,
        Some(OperationError::Version(VersionError::NotKept { wanted: 2, kept }))
    );
}

#[test]
fn history_omits_oversized_job_files() {
    let (mut a, _) = partitioned();
    let mut huge = spec("m1", 0);
    huge["tables"] = json!("x".repeat(PAST_SPEC_BYTES_MAX));
    a.edit(huge);
    a.edit(spec("m2", 0));
    assert!(a.revert(2).is_err());
    assert!(a.revert(1).is_ok());
}
