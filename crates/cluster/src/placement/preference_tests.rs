//! Tests that peers are ranked by affinity, then spread, then ticket, and that unrelated peers do not affect the order.

use peer_replication::fixtures::spec;
use peer_replication::job::{Affinity, Preferences, SpreadTarget};
use proptest::prelude::*;

use super::*;
use crate::fixtures::member;
use crate::membership::member::TaskCounts;
use crate::placement::ranking::rank;

fn affinity(attribute: &str, value: &str, weight: i32) -> Affinity {
    let test = Constraint {
        attribute: attribute.into(),
        operator: "=".into(),
        value: value.into(),
    };
    Affinity { test, weight }
}

fn spread(attribute: &str, targets: &[(&str, u32)]) -> Spread {
    let target = |(value, percent): &(&str, u32)| SpreadTarget {
        value: (*value).to_owned(),
        percent: *percent,
    };
    Spread {
        attribute: attribute.into(),
        weight: 50,
        targets: targets.iter().map(target).collect(),
    }
}

/// Returns a job without constraints, whose sink has these preferences.
fn spec_with_preferences(affinities: Vec<Affinity>, spreads: Vec<Spread>) -> JobSpec {
    let mut spec = spec("orders");
    spec.sink.constraints.clear();
    spec.source.constraints.clear();
    spec.sink.preferences = Preferences {
        chosen: None,
        affinities,
        spreads,
    };
    spec
}

fn peer(name: &str, rack: &str, sinks: u32) -> Member {
    let mut peer = member(name, "beijing");
    if !rack.is_empty() {
        peer.meta.insert("rack".into(), rack.into());
    }
    peer.tasks = TaskCounts { source: 0, sink: sinks };
    peer
}

fn parts(spec: &JobSpec, roster: &[Member]) -> Vec<(Option<i32>, Option<i32>)> {
    let ranking = rank(spec, Task::Sink, roster);
    ranking
        .verdicts
        .iter()
        .map(|verdict| (verdict.affinity, verdict.spread))
        .collect()
}

fn order(spec: &JobSpec, roster: &[Member]) -> Vec<String> {
    let ranking = rank(spec, Task::Sink, roster);
    ranking.eligible.into_iter().map(|(id, _)| id.0.replace("id-", "")).collect()
}

#[test]
fn affinity_weights_sum_across_levels() {
    let mut spec = spec_with_preferences(vec![affinity("${meta.rack}", "r1", 50)], vec![]);
    spec.preferences.affinities = vec![affinity("${node.name}", "b", -25), affinity("${meta.none}", "x", 25)];
    spec.source.preferences.affinities = vec![affinity("${node.name}", "c", 100)];
    let roster = [peer("a", "r1", 0), peer("b", "r1", 0), peer("c", "", 0), peer("d", "", 0)];
    let told: Vec<_> = parts(&spec, &roster).into_iter().map(|part| part.0).collect();
    assert_eq!(told, [Some(500), Some(250), Some(0), Some(0)]);
    assert_eq!(order(&spec, &roster)[..2], ["a", "b"]);
    let away = spec_with_preferences(vec![affinity("${node.name}", "b", -100)], vec![]);
    assert_eq!(
        order(&away, &roster).last().map(String::as_str),
        Some("b"),
        "it stays eligible"
    );
}

#[test]
fn unknown_affinity_matches_no_peer() {
    let mut wish = affinity("${meta.rack}", "r1", 50);
    wish.test.operator = "resembles".into();
    assert_eq!(
        parts(&spec_with_preferences(vec![wish], vec![]), &[peer("a", "r1", 0)]),
        [(Some(0), None)]
    );
}

#[test]
fn even_spread_prefers_least_loaded_value() {
    let spec = spec_with_preferences(vec![], vec![spread("${meta.rack}", &[])]);
    let roster = [peer("a", "r1", 2), peer("b", "r1", 0), peer("c", "r2", 1), peer("d", "", 0)];
    // There are four tasks, including the one being placed. Rack r1 runs 2, and r2 runs 1.
    assert_eq!(
        parts(&spec, &roster).iter().map(|part| part.1).collect::<Vec<_>>(),
        [Some(0), Some(0), Some(500), Some(-1000)]
    );
    let order = order(&spec, &roster);
    assert_eq!((order[0].as_str(), order[3].as_str()), ("c", "d"));
}

#[test]
fn unlisted_values_share_remaining_percentage() {
    let spec = spec_with_preferences(vec![], vec![spread("${meta.rack}", &[("r1", 50), ("r2", 25), ("r9", 0)])]);
    let racks = [
        ("a", "r1", 1),
        ("b", "r2", 1),
        ("c", "r3", 1),
        ("d", "r4", 0),
        ("e", "", 0),
        ("f", "r9", 0),
    ];
    let roster = racks.map(|(name, rack, sinks)| peer(name, rack, sinks));
    // With four tasks, rack r1 has a target of 2 and would reach exactly 2. Rack r2 has a target of 1 but would reach 2, and so
    // would the bucket of all remaining racks.
    let told: Vec<_> = parts(&spec, &roster).into_iter().map(|part| part.1).collect();
    assert_eq!(
        told,
        [Some(0), Some(-1000), Some(-1000), Some(-1000), Some(-1000), Some(-1000)]
    );
    assert_eq!(order(&spec, &roster)[0], "a");
}

#[test]
fn affinity_outranks_spread() {
    let spec = spec_with_preferences(vec![affinity("${node.name}", "a", 1)], vec![spread("${meta.rack}", &[])]);
    let roster = [peer("a", "r1", 7), peer("b", "r2", 0)];
    assert_eq!(order(&spec, &roster), ["a", "b"]);
    let spread_only = spec_with_preferences(vec![], vec![spread("${meta.rack}", &[])]);
    assert_eq!(order(&spread_only, &roster), ["b", "a"]);
}

#[test]
fn ranked_task_is_excluded_from_peer_load() {
    let spec = spec_with_preferences(vec![], vec![spread("${meta.rack}", &[])]);
    let roster = [peer("a", "r1", 1), peer("b", "r2", 0)];
    let wishes = Scorer::new(&spec, Task::Sink, &roster, Some(&roster[0].id));
    assert_eq!(wishes.score(&roster[0].attributes()), wishes.score(&roster[1].attributes()));
}

#[test]
fn tasks_of_dead_peers_are_ignored() {
    let spec = spec_with_preferences(vec![], vec![spread("${meta.rack}", &[])]);
    let mut roster = [peer("a", "r1", 5), peer("b", "r1", 0), peer("c", "r2", 1)];
    roster[0].state = crate::membership::member::MemberState::Dead;
    assert_eq!(order(&spec, &roster), ["b", "c"]);
}

fn rosters() -> impl Strategy<Value = Vec<Member>> {
    let one = ("[a-d]?", 0_u32..4, 0_u8..2);
    proptest::collection::vec(one, 1..8).prop_map(|peers| {
        let build = |(at, (rack, sinks, site)): (usize, (String, u32, u8))| {
            let mut peer = peer(&format!("p{at}"), &rack, sinks);
            peer.datacenter = ["beijing", "shanghai"][usize::from(site)].into();
            peer
        };
        peers.into_iter().enumerate().map(build).collect()
    })
}

proptest! {
    #[test]
    fn idle_peer_does_not_affect_order_of_others(roster in rosters(), rack in "[a-e]?", share in 0_u32..=100) {
        let wishes = vec![affinity("${node.datacenter}", "beijing", 30), affinity("${meta.rack}", "a", -20)];
        let spreads = vec![spread("${meta.rack}", &[("a", share)]), spread("${node.datacenter}", &[])];
        let spec = spec_with_preferences(wishes, spreads);
        let before = order(&spec, &roster);
        let mut more = roster;
        more.insert(0, peer("new", &rack, 0));
        let after: Vec<String> = order(&spec, &more).into_iter().filter(|name| name != "new").collect();
        prop_assert_eq!(before, after);
    }

    #[test]
    fn scores_are_bounded_and_determine_order(roster in rosters(), share in 0_u32..=100) {
        let spec = spec_with_preferences(vec![affinity("${meta.rack}", "a", -20)], vec![spread("${meta.rack}", &[("b", share)])]);
        let ranking = rank(&spec, Task::Sink, &roster);
        let part = |id: &NodeId| ranking.verdicts.iter().find(|verdict| verdict.peer == *id).map(|verdict| (verdict.affinity, verdict.spread));
        for verdict in &ranking.verdicts {
            for told in [verdict.affinity, verdict.spread] {
                prop_assert!(told.is_some_and(|told| (-1000..=1000).contains(&told)), "{:?}", verdict);
            }
        }
        for pair in ranking.eligible.windows(2) {
            prop_assert!(part(&pair[0].0) >= part(&pair[1].0));
        }
    }
}
