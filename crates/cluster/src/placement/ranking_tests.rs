//! Tests of eligibility, ranking order, and the reasons given for ineligible peers.

use peer_replication::fixtures::{constraint, spec};
use peer_replication::job::database::Secret;
use peer_replication::secret::SecretInventory;

use super::*;
use crate::fixtures::member;
use crate::membership::member::TaskCounts;

fn rules(ranking: &Ranking) -> Vec<(&str, Outcome, &str)> {
    ranking
        .verdicts
        .iter()
        .map(|v| (v.name.as_str(), v.verdict, v.rule.as_str()))
        .collect()
}

#[test]
fn first_failing_rule_is_reported_for_each_peer() {
    let mut roster = vec![
        member("ok", "beijing"),
        member("dead", "beijing"),
        member("gone", "beijing"),
        member("drains", "x"),
    ];
    roster.extend([member("far", "paris"), member("other", "shanghai"), member("full", "beijing")]);
    roster[1].state = MemberState::Dead;
    roster[2].state = MemberState::Left;
    roster[3].is_draining = true;
    roster[6].tasks = TaskCounts { source: 4, sink: 4 };
    let mut spec = spec("orders");
    spec.datacenters = vec!["bei*".into(), "shang?ai".into()];
    let ranking = rank(&spec, Task::Sink, &roster);
    let expected = [
        ("ok", Outcome::Eligible, ""),
        ("dead", Outcome::Dead, "no heartbeat"),
        ("gone", Outcome::Dead, "peer has left"),
        ("drains", Outcome::Draining, "accepts no new tasks"),
        ("far", Outcome::Excluded, "datacenter `paris` is not among bei*, shang?ai"),
        ("other", Outcome::Excluded, "${node.datacenter} = beijing"),
        ("full", Outcome::Full, "peer is running 8 of at most 8 tasks"),
    ];
    assert_eq!(rules(&ranking), expected);
    assert_eq!(ranking.rank_of(&NodeId("id-ok".into())), Some(0));
    assert_eq!(ranking.rank_of(&NodeId("id-far".into())), None);
}

#[test]
fn unplaced_reason_lists_rule_for_each_peer() {
    let mut roster = vec![member("a", "beijing"), member("b", "beijing"), member("c", "beijing")];
    roster[2].state = MemberState::Dead;
    assert_eq!(
        rank(&spec("orders"), Task::Source, &roster).unplaced_reason(Task::Source),
        "no peer is eligible to run the source task: a excluded (${node.datacenter} = shanghai), \
         b excluded (${node.datacenter} = shanghai), c dead (no heartbeat)"
    );
    let crowd: Vec<Member> = (0..30).map(|n| member(&format!("p{n}"), "beijing")).collect();
    let told = rank(&spec("orders"), Task::Source, &crowd).unplaced_reason(Task::Source);
    assert!(told.ends_with(", and 10 more"), "{told}");
    let nobody = Ranking::default().unplaced_reason(Task::Sink);
    assert_eq!(nobody, "no peer is eligible to run the sink task: no peers are known");
}

#[test]
fn constraint_applies_only_to_its_task() {
    let roster = [member("sh", "shanghai"), member("bj", "beijing")];
    let names = |task| {
        rank(&spec("orders"), task, &roster)
            .eligible
            .into_iter()
            .map(|(id, _)| id.0)
            .collect::<Vec<_>>()
    };
    assert_eq!(names(Task::Source), ["id-sh"]);
    assert_eq!(names(Task::Sink), ["id-bj"]);
}

#[test]
fn order_of_the_roster_does_not_matter() {
    let mut roster: Vec<Member> = (0..9).map(|n| member(&format!("p{n}"), "beijing")).collect();
    let one = rank(&spec("orders"), Task::Sink, &roster).eligible;
    roster.reverse();
    assert_eq!(rank(&spec("orders"), Task::Sink, &roster).eligible, one);
}

#[test]
fn departing_peer_moves_only_its_tasks() {
    let all: Vec<Member> = (0..5).map(|n| member(&format!("p{n}"), "beijing")).collect();
    for job in 0..200 {
        let spec = spec(&format!("job{job}"));
        let before = rank(&spec, Task::Sink, &all).eligible[0].0.clone();
        let after = rank(&spec, Task::Sink, &all[1..]).eligible[0].0.clone();
        assert!(
            before == all[0].id || before == after,
            "job{job} moved from {before} to {after}"
        );
    }
}

#[test]
fn tasks_spread_by_capacity() {
    let mut roster = vec![member("small", "beijing"), member("large", "beijing")];
    roster[1].capacity = 24;
    let first = |job: u32| rank(&spec(&format!("job{job}")), Task::Sink, &roster).eligible[0].0.clone();
    let large = (0..400).filter(|job| first(*job).0 == "id-large").count();
    assert!((250..350).contains(&large), "expected about 300 of 400, found {large}");
}

#[test]
fn recently_failed_peer_ranks_last() {
    let roster: Vec<Member> = (0..3).map(|n| member(&format!("p{n}"), "beijing")).collect();
    let best = rank(&spec("orders"), Task::Sink, &roster).eligible[0].0.clone();
    let avoid = [best.clone()];
    let ranking = rank_with(
        &spec("orders"),
        Task::Sink,
        &roster,
        RankContext {
            avoid: &avoid,
            ..RankContext::default()
        },
    );
    assert_eq!(ranking.rank_of(&best), Some(2));
}

#[test]
fn full_peer_keeps_its_running_task() {
    let mut full = member("bj", "beijing");
    full.tasks = TaskCounts { source: 0, sink: 8 };
    let running = full.id.clone();
    let context = RankContext {
        running: Some(&running),
        ..RankContext::default()
    };
    assert_eq!(
        rank_with(&spec("orders"), Task::Sink, &[full.clone()], context).rank_of(&running),
        Some(0)
    );
    assert_eq!(rank(&spec("orders"), Task::Sink, &[full]).rank_of(&running), None);
}

#[test]
fn globs_match_the_whole_name() {
    let cases = [
        ("*", "", true),
        ("bei*", "beijing", true),
        ("*jing", "beijing", true),
        ("b?i*g", "beijing", true),
    ];
    for (glob, text, expected) in cases {
        assert_eq!(matches_glob(glob, text), expected, "{glob} {text}");
    }
    for (glob, text) in [("bei", "beijing"), ("?", ""), ("*x", "beijing"), ("Bei*", "beijing")] {
        assert!(!matches_glob(glob, text), "{glob} {text}");
    }
}

fn distinct(operator: &str, attribute: &str) -> Constraint {
    Constraint {
        attribute: attribute.into(),
        operator: operator.into(),
        value: String::new(),
    }
}

fn spec_with_rule(rule: Constraint) -> JobSpec {
    let mut spec = spec("orders");
    spec.source.constraints.clear();
    spec.sink.constraints.clear();
    spec.constraints = vec![rule];
    spec
}

#[test]
fn distinct_hosts_separates_source_and_sink() {
    let roster = [member("a", "beijing"), member("b", "beijing")];
    let beside = |other| RankContext {
        other,
        ..RankContext::default()
    };
    let spec = spec_with_rule(distinct("distinct_hosts", ""));
    let ranking = rank_with(&spec, Task::Source, &roster, beside(Some(&roster[0])));
    let expected = [
        ("a", Outcome::Excluded, "distinct_hosts: the other task is on a"),
        ("b", Outcome::Eligible, ""),
    ];
    assert_eq!(rules(&ranking), expected);
    assert_eq!(rank_with(&spec, Task::Source, &roster, beside(None)).eligible.len(), 2);
}

#[test]
fn distinct_property_requires_different_values() {
    let mut roster = [
        member("a", "beijing"),
        member("b", "beijing"),
        member("c", "beijing"),
        member("d", "beijing"),
    ];
    for (at, rack) in [(0, "r1"), (1, "r1"), (2, "r2")] {
        roster[at].meta.insert("rack".into(), rack.into());
    }
    // The constraint applies to both tasks even if only the sink declares it.
    let mut spec = spec_with_rule(distinct("distinct_property", "${meta.rack}"));
    std::mem::swap(&mut spec.constraints, &mut spec.sink.constraints);
    let other = RankContext {
        other: Some(&roster[0]),
        ..RankContext::default()
    };
    let source = rank_with(&spec, Task::Source, &roster, other);
    let beside = "${meta.rack} distinct_property: the other task is on a";
    let expected = [
        ("a", Outcome::Excluded, beside),
        ("b", Outcome::Excluded, beside),
        ("c", Outcome::Eligible, ""),
        ("d", Outcome::Excluded, "${meta.rack} distinct_property"),
    ];
    assert_eq!(rules(&source), expected);
    assert_eq!(rank(&spec, Task::Sink, &roster).eligible.len(), 3);
    assert!(
        rank(&spec, Task::Sink, &roster[..2]).eligible.is_empty(),
        "one rack is not enough"
    );
    spec.sink.constraints[0].value = "2".into();
    assert_eq!(rank(&spec, Task::Sink, &roster[..2]).eligible.len(), 2, "two may share");
}

#[test]
fn sink_placement_leaves_peer_for_source() {
    let roster = [member("sh", "shanghai"), member("bj", "beijing")];
    let mut spec = spec_with_rule(distinct("distinct_hosts", ""));
    spec.source.constraints = vec![constraint("${node.datacenter}", "shanghai")];
    let ranking = rank(&spec, Task::Sink, &roster);
    let expected = [
        (
            "sh",
            Outcome::Excluded,
            "distinct_hosts: no peer would remain for the source task",
        ),
        ("bj", Outcome::Eligible, ""),
    ];
    assert_eq!(rules(&ranking), expected);
    assert!(rank(&spec, Task::Sink, &roster[..1]).eligible.is_empty());
    let mut elsewhere = [member("bj", "beijing"), member("drains", "beijing")];
    elsewhere[1].is_draining = true;
    assert!(
        rank(&spec, Task::Sink, &elsewhere).eligible.is_empty(),
        "who drains is bound too"
    );
    elsewhere[1].datacenter = "shanghai".into();
    assert_eq!(rank(&spec, Task::Sink, &elsewhere).rank_of(&elsewhere[0].id), Some(0));
}

#[test]
fn sink_is_excluded_only_if_valid_pair_exists() {
    let mut roster = [member("a", "shanghai"), member("b", "shanghai"), member("c", "beijing")];
    let mut spec = spec_with_rule(distinct("distinct_hosts", ""));
    spec.source.constraints = vec![constraint("${node.datacenter}", "shanghai")];
    roster[1].state = MemberState::Dead;
    let running = roster[0].id.clone();
    let now = RankContext {
        running: Some(&running),
        ..RankContext::default()
    };
    assert_eq!(
        rank_with(&spec, Task::Sink, &roster[..2], now).rank_of(&running),
        Some(0),
        "nobody else can"
    );
    let all = rank_with(&spec, Task::Sink, &roster, now);
    assert_eq!((all.rank_of(&running), all.rank_of(&roster[2].id)), (None, Some(0)));
}

#[test]
fn first_distinct_hosts_rule_wins() {
    let roster = [member("a", "beijing")];
    let off = Constraint {
        value: "false".into(),
        ..distinct("distinct_hosts", "")
    };
    let mut spec = spec_with_rule(off);
    spec.sink.constraints.push(distinct("distinct_hosts", ""));
    assert_eq!(rank(&spec, Task::Sink, &roster).eligible.len(), 1);
}

#[test]
fn tickets_match_splitmix64_vectors() {
    let drawn: Vec<u64> = (1..=3).map(|n| ticket(1_234_567, n)).collect();
    assert_eq!(
        drawn,
        [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423
        ]
    );
}

/// Returns a job without constraints, whose servers are `source:3306` and `target:3306`.
fn spec_with_secrets(source: &str, target: &str) -> JobSpec {
    let mut spec = spec("orders");
    spec.source.constraints.clear();
    spec.sink.constraints.clear();
    spec.source.endpoint.host = "source".into();
    spec.source.endpoint.password = Secret::Named(source.into());
    spec.sink.endpoint_mut().host = "target".into();
    spec.sink.endpoint_mut().password = Secret::Named(target.into());
    spec
}

fn holder(name: &str, secret: &str, address: &str) -> Member {
    let mut secrets = SecretInventory::default();
    secrets.insert(secret, [address.to_owned()]);
    Member {
        secrets: Some(secrets),
        ..member(name, "dc1")
    }
}

fn eligible(ranking: &Ranking) -> Vec<&str> {
    ranking.eligible.iter().map(|(id, _)| id.0.as_str()).sorted().collect()
}

#[test]
fn peer_without_the_secret_is_excluded_unless_its_secrets_are_unknown() {
    let spec = spec_with_secrets("src", "dst");
    let roster = [
        holder("a", "src", "source:3306"),
        holder("b", "dst", "target:3306"),
        member("c", "dc1"),
    ];
    let ranking = rank(&spec, Task::Source, &roster);
    assert_eq!(eligible(&ranking), ["id-a", "id-c"]);
    assert_eq!(rules(&ranking)[1], ("b", Outcome::Excluded, "missing secret src"));
}

#[test]
fn secrets_of_the_same_name_are_told_apart_by_their_address() {
    let spec = spec_with_secrets("db", "db");
    let roster = [holder("a", "db", "source:3306"), holder("b", "db", "target:3306")];
    assert_eq!(eligible(&rank(&spec, Task::Source, &roster)), ["id-a"]);
    assert_eq!(eligible(&rank(&spec, Task::Sink, &roster)), ["id-b"]);
    let misspelled = [holder("a", "db", "sauce:3306")];
    assert_eq!(
        eligible(&rank(&spec, Task::Source, &misspelled)),
        ["id-a"],
        "the login reports the binding"
    );
}

#[test]
fn unresponsive_holder_of_the_secret_is_reported_as_a_cut_link() {
    let spec = spec_with_secrets("src", "dst");
    let mut roster = [holder("a", "src", "source:3306"), holder("b", "dst", "target:3306")];
    let reason = |roster: &[Member]| rank(&spec, Task::Source, roster).unplaced_reason(Task::Source);
    roster[0].state = MemberState::Dead;
    assert_eq!(
        reason(&roster),
        "cannot reach a to run the source task: the link is cut, or that peer is down"
    );
    roster[0].state = MemberState::Left;
    assert!(
        reason(&roster).contains("b excluded (missing secret src)"),
        "{}",
        reason(&roster)
    );
}

#[test]
fn pair_without_a_direct_link_is_avoided() {
    let spec = spec("orders");
    let mut roster = [
        member("sh-1", "shanghai"),
        member("bj-1", "beijing"),
        member("bj-2", "beijing"),
    ];
    let owner = roster[1].id.clone();
    let running = RankContext {
        running: Some(&owner),
        ..RankContext::default()
    };
    // The report of either side is enough.
    roster[0].unreachable.insert(owner.clone());
    assert_eq!(eligible(&rank_with(&spec, Task::Sink, &roster, running)), ["id-bj-2"]);

    roster[2].unreachable.insert(NodeId("id-sh-1".into()));
    assert_eq!(
        eligible(&rank_with(&spec, Task::Sink, &roster, running)),
        ["id-bj-1"],
        "moving would gain nothing"
    );
    let reason = rank(&spec, Task::Sink, &roster).unplaced_reason(Task::Sink);
    assert!(reason.contains("bj-1 unreachable (no direct link to sh-1"), "{reason}");
    let with_sink = RankContext {
        other: Some(&roster[1]),
        ..RankContext::default()
    };
    assert_eq!(
        rank_with(&spec, Task::Source, &roster, with_sink).unplaced_reason(Task::Source),
        "no peer is eligible to run the source task: sh-1 unreachable (no direct link to bj-1, the peer of the sink task)"
    );
}

#[test]
fn sink_leaves_a_peer_that_reaches_only_a_draining_source_peer() {
    let mut roster = ["sh-1", "sh-2"].map(|name| member(name, "shanghai")).to_vec();
    roster.extend(["bj-1", "bj-2"].map(|name| member(name, "beijing")));
    roster[2].unreachable.insert(NodeId("id-sh-2".into()));
    assert_eq!(eligible(&rank(&spec("orders"), Task::Sink, &roster)), ["id-bj-1", "id-bj-2"]);
    roster[0].is_draining = true;
    assert_eq!(eligible(&rank(&spec("orders"), Task::Sink, &roster)), ["id-bj-2"]);
}

#[test]
fn unresponsive_peer_does_not_hide_a_full_one() {
    let mut roster = [member("bj-1", "beijing"), member("bj-2", "beijing")];
    roster[0].state = MemberState::Dead;
    roster[1].tasks.sink = 8;
    let reason = rank(&spec("orders"), Task::Sink, &roster).unplaced_reason(Task::Sink);
    assert!(
        reason.starts_with("cannot reach bj-1") && reason.contains("; bj-2 full"),
        "{reason}"
    );
}
