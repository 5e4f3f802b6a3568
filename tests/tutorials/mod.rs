//! Runs the commands of the README and the tutorials, taken from the Markdown itself.
//!
//! A test plays the reader: it chooses the machine for each step, and does what the prose between the steps says. It fails unless it
//! has run or explicitly skipped every step. Each test has private servers, so schemas and accounts keep their documented names.

mod admin_shell;
mod databases;
mod first_day;
mod lost_site;
mod machine;
mod page;
mod readme;
mod walkthroughs;

use page::{Page, read};

const TESTED_PAGES: [&str; 3] = ["guides/copy.md", "operations/first-day.md", "guides/tutorials.md"];

/// Each page with its number of steps, and the reason why they are not run.
const EXEMPT_PAGES: [(&str, usize, &str); 3] = [
    ("operations/packages.md", 5, "needs a release build"),
    ("operations/nat.md", 2, "needs NAT gateways"),
    ("operations/tcp.md", 5, "needs a firewall, a proxy and an SSH server"),
];

#[test]
fn every_getting_started_page_is_tested_or_exempt() {
    let summary = read("docs/SUMMARY.md");
    let chapter = summary
        .split("\n# ")
        .find(|text| text.starts_with("Getting started"))
        .unwrap();
    for link in chapter.split("](").skip(1) {
        let (path, _) = link.split_once(')').unwrap();
        match EXEMPT_PAGES.iter().find(|(exempt, ..)| *exempt == path) {
            Some((_, count, reason)) => {
                let steps = Page::open(&format!("docs/{path}")).into_steps();
                assert_eq!(
                    steps.len(),
                    *count,
                    "{path} is exempt because it {reason}; is that still true of every step?"
                );
            }
            None => assert!(TESTED_PAGES.contains(&path), "{path} needs a test or an exemption"),
        }
    }
}

#[test]
fn chinese_readme_has_the_commands_of_the_english_one() {
    let commands = |path| -> Vec<String> { Page::open(path).into_steps().into_iter().map(|step| step.text).collect() };
    assert_eq!(commands("README.zh-CN.md"), commands("README.md"));
}
