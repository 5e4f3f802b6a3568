//! An interface as a set of lines, and the differences between two such sets that break a user.
//!
//! A fact is a subject, such as `peer submit --timeout`, or a subject with a property, such as `peer submit --timeout: default 10m`.
//! Most facts are promises, which a later build must keep. The others are demands on the user, which a later build may drop, but
//! must not add to an existing subject: `requires X`, `may be TYPE`, `at least N` and `at most N`.

use std::collections::BTreeSet;

pub type Facts = BTreeSet<String>;

/// Returns the promises of `released` that are gone, and the demands that are new. The parts of a removed subject are omitted.
pub fn breaks(released: &Facts, current: &Facts) -> Vec<String> {
    let lost: Vec<&String> = released.difference(current).filter(|fact| !is_demand(fact)).collect();
    let outermost = lost.iter().filter(|fact| !lost.iter().any(|whole| is_part_of(fact, whole)));
    let added = current.difference(released).filter(|fact| is_new_demand(fact, released));
    outermost.copied().chain(added).cloned().collect()
}

fn is_part_of(fact: &str, whole: &str) -> bool {
    fact.strip_prefix(whole)
        .is_some_and(|rest| rest.starts_with([' ', '.', ':', '[', '(']))
}

fn is_demand(fact: &str) -> bool {
    let demands = ["requires ", "may be ", "at least ", "at most "];
    fact.split_once(": ")
        .is_some_and(|(_, property)| demands.iter().any(|demand| property.starts_with(demand)))
}

fn is_new_demand(fact: &str, released: &Facts) -> bool {
    let Some((subject, _)) = fact.split_once(": ") else {
        return false;
    };
    let is_looser = |bound: &str, compare: fn(&f64, &f64) -> bool| {
        let limit = |fact: &str| fact.strip_prefix(&format!("{subject}: {bound} "))?.parse::<f64>().ok();
        limit(fact).is_some_and(|new| released.iter().filter_map(|old| limit(old)).any(|old| compare(&new, &old)))
    };
    is_demand(fact) && released.contains(subject) && !is_looser("at least", f64::le) && !is_looser("at most", f64::ge)
}

fn breaks_between(released: &[&str], current: &[&str]) -> Vec<String> {
    let facts = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
    breaks(&facts(released), &facts(current))
}

#[test]
fn removed_subject_is_one_break() {
    let released = ["peer job", "peer job --all", "peer job --all: flag", "peer jobs"];
    assert_eq!(breaks_between(&released, &[]), ["peer job", "peer jobs"]);
}

#[test]
fn changed_default_is_a_break() {
    assert_eq!(
        breaks_between(&["a", "a: default 1"], &["a", "a: default 2"]),
        ["a: default 1"]
    );
}

#[test]
fn new_demand_breaks_only_an_existing_subject() {
    let current = ["a", "a: requires b", "a.b", "a.b: requires c"];
    assert_eq!(breaks_between(&["a", "a: requires z"], &current), ["a: requires b"]);
}

#[test]
fn bounds_may_widen_but_not_narrow() {
    let released = ["a", "a: at least 2", "a: at most 10"];
    assert!(breaks_between(&released, &["a", "a: at least 1", "a: at most 11"]).is_empty());
    assert_eq!(
        breaks_between(&released, &["a", "a: at least 3", "a: at most 9"]),
        ["a: at least 3", "a: at most 9"]
    );
}
