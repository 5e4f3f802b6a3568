//! The filters in `.config/nextest.toml`. nextest accepts a filter that matches nothing, so a renamed test would silently leave its group.

use std::process::Command;

use regex::Regex;

const CONFIG: &str = include_str!("../../.config/nextest.toml");

/// Lists the tests of this binary that are marked `#[ignore]`.
fn ignored_tests() -> Vec<String> {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--list", "--ignored"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let list = String::from_utf8(output.stdout).unwrap();
    list.lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .map(str::to_owned)
        .collect()
}

/// Returns a pattern for each `test(…)` in a text.
fn patterns_in(text: &str) -> Vec<Regex> {
    let pattern_of = |filter: regex::Captures<'_>| match filter[1].strip_prefix('=') {
        Some(name) => format!("^{name}$"),
        None => filter[1].trim_matches('/').to_owned(),
    };
    let filters = Regex::new(r"\btest\((.*?)\)").unwrap();
    filters
        .captures_iter(text)
        .map(|filter| Regex::new(&pattern_of(filter)).unwrap())
        .collect()
}

#[test]
fn every_filter_matches_an_ignored_test() {
    let tests = ignored_tests();
    for pattern in patterns_in(CONFIG) {
        assert!(
            tests.iter().any(|test| pattern.is_match(test)),
            "{pattern} matches no ignored test"
        );
    }
}

#[test]
fn at_most_five_tests_run_alone() {
    let config: toml::Table = CONFIG.parse().unwrap();
    let overrides = config["profile"]["default"]["overrides"].as_array().unwrap();
    let filters: Vec<&str> = overrides
        .iter()
        .filter(|settings| settings.get("threads-required").is_some_and(toml::Value::is_str))
        .map(|settings| settings["filter"].as_str().unwrap())
        .collect();
    let patterns = patterns_in(&filters.join(" "));
    let mut alone = ignored_tests();
    alone.retain(|test| patterns.iter().any(|pattern| pattern.is_match(test)));
    assert!((1..=5).contains(&alone.len()), "{alone:#?}");
}

#[test]
fn quick_profile_covers_every_promise() {
    let config: toml::Table = CONFIG.parse().unwrap();
    let filter = config["profile"]["quick"]["default-filter"].as_str().unwrap();
    for promise in 1..=13 {
        let prefix = Regex::new(&format!(r"::(p\d+_)*p{promise}_")).unwrap();
        assert!(prefix.is_match(filter), "the quick profile has no test of P{promise}");
    }
}
