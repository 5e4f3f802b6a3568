//! Every code that the program can print has a page in docs/errors, and every page a code.
//!
//! A person who reads `PEERnnnn` at night looks it up; a page that is missing or speaks of something else is worse than no
//! code.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use peer::cli::args::Cli;
use peer_replication::diagnostic::ErrorCode;

/// The parts of a page, in this order.
const SECTIONS: &[&str] = &["## Usual causes", "## What to do", "## Resulting state"];

/// Longest page, without its example. Trades completeness for being read at night.
const PAGE_LINES_MAX: usize = 45;

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn collect(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, into);
        } else if path.extension().is_some_and(|e| e == "rs") && !path.to_string_lossy().ends_with("_tests.rs") {
            into.push(path);
        }
    }
}

/// The numbers behind `PEER` in a line: exactly four digits.
fn codes_in(line: &str) -> impl Iterator<Item = u16> + '_ {
    line.match_indices("PEER").filter_map(|(at, word)| {
        let digits: String = line[at + word.len()..].chars().take_while(char::is_ascii_digit).collect();
        (digits.len() == 4).then(|| digits.parse().expect("four digits"))
    })
}

/// The lines that are compiled into the program: no comments, nothing behind the tests' module.
fn program_lines(text: &str) -> impl Iterator<Item = &str> {
    let is_tests = |(line, next): &(&str, &str)| line.starts_with("#[cfg(test)]") && next.ends_with('{');
    let next = text.lines().skip(1).chain([""]);
    let lines = text.lines().zip(next).take_while(move |pair| !is_tests(pair));
    lines
        .map(|(line, _)| line)
        .filter(|line| !line.trim_start().starts_with("//"))
}

/// The lines of the program, except those that define the codes.
fn program() -> Vec<String> {
    let mut paths = Vec::new();
    collect(&root().join("src"), &mut paths);
    collect(&root().join("crates"), &mut paths);
    paths.retain(|path| !path.ends_with("diagnostic/error_code.rs"));
    let texts: Vec<String> = paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    texts.iter().flat_map(|text| program_lines(text)).map(str::to_owned).collect()
}

/// Each page's code and text.
pub(super) fn pages() -> BTreeMap<u16, String> {
    let mut pages = BTreeMap::new();
    for entry in fs::read_dir(root().join("docs/errors")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if name == "README.md" {
            continue;
        }
        let code = codes_in(&name).next().filter(|code| name == format!("PEER{code}.md"));
        let code = code.unwrap_or_else(|| panic!("docs/errors/{name}: expected PEERnnnn.md"));
        pages.insert(code, fs::read_to_string(&path).unwrap());
    }
    pages
}

/// Whether the page begins with the output of its test.
pub(super) fn has_example(page: &str) -> bool {
    page.lines().nth(2) == Some("```text")
}

fn title(code: u16, page: &str) -> Option<&str> {
    page.lines().next()?.strip_prefix(&format!("# PEER{code}: "))
}

pub(super) fn assert_none(rule: &str, breaches: &[String]) {
    assert!(breaches.is_empty(), "{rule}:\n  {}", breaches.join("\n  "));
}

#[test]
fn every_code_has_a_page_and_every_page_a_code() {
    let codes: BTreeSet<u16> = ErrorCode::ALL.iter().map(|code| code.number()).collect();
    let pages: BTreeSet<u16> = pages().into_keys().collect();
    let without_page = codes
        .difference(&pages)
        .map(|code| format!("PEER{code} has no page in docs/errors"));
    let without_code = pages
        .difference(&codes)
        .map(|code| format!("docs/errors/PEER{code}.md has no `ErrorCode`"));
    assert_none(
        "codes and pages belong together",
        &without_page.chain(without_code).collect::<Vec<_>>(),
    );
}

#[test]
fn every_code_is_used_and_none_is_written_as_a_string() {
    let program = program();
    let used: BTreeSet<&str> = program
        .iter()
        .flat_map(|line| line.split("ErrorCode::").skip(1))
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric()).next())
        .collect();
    let names = ErrorCode::ALL.iter().map(|code| format!("{code:?}"));
    assert_none(
        "unused codes",
        &names.filter(|name| !used.contains(name.as_str())).collect::<Vec<_>>(),
    );
    let is_literal = |line: &&String| codes_in(line).any(|code| line.contains(&format!("\"PEER{code}\"")));
    assert_none(
        "codes as strings",
        &program.iter().filter(is_literal).cloned().collect::<Vec<_>>(),
    );
}

#[test]
fn every_page_is_short_and_has_the_required_sections() {
    let mut breaches = Vec::new();
    for (code, page) in pages() {
        if title(code, &page).is_none_or(str::is_empty) {
            breaches.push(format!("PEER{code}.md does not open with `# PEER{code}: …`"));
        }
        let headings: Vec<_> = page.lines().filter(|line| line.starts_with("##")).collect();
        if headings != SECTIONS {
            breaches.push(format!("PEER{code}.md has the parts {headings:?}, expected {SECTIONS:?}"));
        }
        let explanation = page
            .split_once("\n```\n\n")
            .filter(|_| has_example(&page))
            .map_or(&*page, |(_, rest)| rest);
        let lines = explanation.lines().count();
        if lines > PAGE_LINES_MAX {
            breaches.push(format!("PEER{code}.md has {lines} lines, expected at most {PAGE_LINES_MAX}"));
        }
    }
    assert_none("the form of a page", &breaches);
}

#[test]
fn pages_name_only_codes_and_commands_that_exist() {
    let (pages, commands) = (pages(), Cli::command());
    let mut breaches = Vec::new();
    for (code, page) in &pages {
        let strangers = codes_in(page).filter(|named| !pages.contains_key(named));
        breaches.extend(strangers.map(|named| format!("PEER{code}.md names PEER{named}, which has no page")));
        let words = page.split("`peer ").skip(1).map(|rest| {
            let end = rest.find(|c: char| !c.is_ascii_lowercase()).unwrap_or(rest.len());
            &rest[..end]
        });
        let later = words.filter(|word| !word.is_empty() && commands.find_subcommand(word).is_none());
        breaches.extend(later.map(|word| format!("PEER{code}.md says `peer {word}`, which this version does not have")));
    }
    assert_none("a page must not send people astray", &breaches);
}

#[test]
fn index_lists_every_page_once_in_order_with_its_title() {
    let index = fs::read_to_string(root().join("docs/errors/README.md")).unwrap();
    let found: Vec<&str> = index.lines().filter(|line| line.starts_with("| [")).collect();
    let expected: Vec<String> = pages()
        .iter()
        .map(|(code, page)| format!("| [PEER{code}](PEER{code}.md) | {} |", title(*code, page).unwrap_or_default()))
        .collect();
    let missing = expected.iter().filter(|line| !found.contains(&line.as_str()));
    let foreign = found.iter().filter(|line| !expected.iter().any(|known| known == *line));
    let breaches: Vec<_> = missing
        .map(|line| format!("missing: {line}"))
        .chain(foreign.map(|line| format!("no such page: {line}")))
        .collect();
    assert_none("docs/errors/README.md", &breaches);
    assert!(
        found.iter().eq(expected.iter()),
        "docs/errors/README.md: a line twice or out of order"
    );
}

/// Codes of checks that `peer check` makes; those outside say so in their title.
const CHECKS: &[RangeInclusive<u16>] = &[1351..=1369, 1801..=1869];

#[test]
fn checks_page_lists_each_check_once_in_order() {
    let page = fs::read_to_string(root().join("docs/reference/checks.md")).unwrap();
    let of_line = |line: &str| line.strip_prefix("| [").map(|rest| codes_in(rest).next().unwrap_or_default());
    let found: Vec<u16> = page.lines().filter_map(of_line).collect();
    let is_check = |(code, page): (u16, String)| {
        let is_titled = title(code, &page).is_some_and(|title| title.starts_with("check: "));
        (is_titled || CHECKS.iter().any(|range| range.contains(&code))).then_some(code)
    };
    let expected: Vec<u16> = pages().into_iter().filter_map(is_check).collect();
    assert_eq!(found, expected, "docs/reference/checks.md");
}
