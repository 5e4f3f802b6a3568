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

#[test]
fn every_filter_matches_an_ignored_test() {
    let tests = ignored_tests();
    for filter in Regex::new(r"\btest\((.*?)\)").unwrap().captures_iter(CONFIG) {
        let pattern = match filter[1].strip_prefix('=') {
            Some(name) => format!("^{name}$"),
            None => filter[1].trim_matches('/').to_owned(),
        };
        let pattern = Regex::new(&pattern).unwrap();
        assert!(
            tests.iter().any(|test| pattern.is_match(test)),
            "{} matches no ignored test",
            &filter[0]
        );
    }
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
