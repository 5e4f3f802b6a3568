//! Keeps the example at the top of an error page equal to what its test sees. `REFERENCE=write` updates the page.

use std::fs;

use itertools::Itertools;
use regex::Regex;

use crate::support::cluster::TestCluster;
use crate::support::guard;

/// Returns what follows the label `fix` in a message.
pub(super) fn fix_of(message: &str) -> Option<&str> {
    let (_, fix) = message.split_once("\nfix ").or_else(|| message.split_once("\n  fix:"))?;
    Some(fix)
}

/// Like `check_example`, without the names that differ from test to test.
pub(super) fn check(cluster: &TestCluster, code: &str, message: &str) {
    let example = message
        .replace(&cluster.schema.meta, "peer_meta")
        .replace(&cluster.schema.base, "shop")
        .replace(&cluster.schema.base.replace('_', "\\_"), "shop")
        .replace(guard::folder().to_str().unwrap(), "/var/lib/peer");
    check_example(code, &example);
}

/// Does nothing unless the running test is named after `code`, and uses the default servers.
pub fn check_example(code: &str, example: &str) {
    let prefix = format!("::{}_", code.to_lowercase());
    let is_named = std::thread::current().name().is_some_and(|test| test.contains(&prefix));
    if !is_named || std::env::var("PEER_TEST_SERVERS").is_ok_and(|series| series != "8.0 9.7") {
        return;
    }
    let path = format!("docs/errors/{code}.md");
    let page = fs::read_to_string(&path).unwrap();
    let (title, body) = page.split_once("\n\n").unwrap();
    let block = body.strip_prefix("```text\n").and_then(|rest| rest.split_once("\n```\n\n"));
    let (shown, explanation) = block.unwrap_or(("", body));
    if stable_part(shown) == stable_part(example) {
        return;
    }
    assert!(
        std::env::var("REFERENCE").as_deref() == Ok("write"),
        "{path} is out of date. Run this test with REFERENCE=write. It has printed:\n{example}"
    );
    fs::write(path, format!("{title}\n\n```text\n{example}\n```\n\n{explanation}")).unwrap();
}

/// Returns the fix without its ports, positions and line breaks. The headline and the detail depend on timing.
fn stable_part(message: &str) -> String {
    let numbers = Regex::new("[0-9a-f-]*[0-9][0-9a-f-]*").unwrap();
    let fix = numbers.replace_all(fix_of(message).unwrap_or_default(), "0");
    fix.split_whitespace().join(" ")
}
