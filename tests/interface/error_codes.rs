//! The error codes. Each keeps its meaning.

use peer_replication::diagnostic::ErrorCode;

use super::facts::Facts;
use super::release::{RELEASES, save_for_next_release};

/// A code's name in the source and the title of its page may each be reworded. If both change, it counts as another error.
#[test]
fn error_codes_keep_their_meaning() {
    let current: Facts = ErrorCode::ALL.iter().map(line_of).collect();
    save_for_next_release("error-codes.txt", &current);
    for release in RELEASES {
        let (mut released, mut kept) = (Facts::new(), Facts::new());
        for line in release.facts("error-codes.txt") {
            let (code, name, title) = columns(&line);
            released.insert(code.to_owned());
            let mut now = current.iter().map(|line| columns(line));
            if now.any(|now| now.0 == code && (now.1 == name || now.2 == title)) {
                kept.insert(code.to_owned());
            }
        }
        release.assert_kept(&released, &kept);
    }
}

fn line_of(code: &ErrorCode) -> String {
    let page = std::fs::read_to_string(format!("{}/docs/errors/{code}.md", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (_, title) = page.lines().next().unwrap().split_once(": ").unwrap();
    format!("{code} {code:?} {title}")
}

fn columns(line: &str) -> (&str, &str, &str) {
    let (code, rest) = line.split_once(' ').unwrap();
    let (name, title) = rest.split_once(' ').unwrap();
    (code, name, title)
}
