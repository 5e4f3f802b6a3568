//! Keeps a job setting out of the job table until every member supports it.
//!
//! A peer of format 5 ignores a setting that it does not know, which could be a mask. Every later peer therefore announces the
//! settings that it has gained since. They are derived from the job file's schema, so adding a key or a keyword needs no change here.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_cluster::membership::member::Member;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::settings::{known_settings, used_settings};
use serde_json::Value;

/// The settings of format 5, one per line. This file never changes.
const COMMON_SETTINGS: &str = include_str!("common_settings.txt");

/// The attribute in which a peer announces its further settings, separated by spaces.
pub const SETTINGS_ATTRIBUTE: &str = "peer.settings";

/// Returns this peer's value of [`SETTINGS_ATTRIBUTE`].
pub fn announced() -> String {
    uncommon(known_settings()).iter().join(" ")
}

/// Checks a job's document before it enters the job table. `members` must include those that are down, because they may
/// return and run the job.
///
/// # Errors
/// A member does not support one of its settings.
pub fn require_support<'a>(document: &Value, members: impl IntoIterator<Item = &'a Member>) -> Result<(), Diagnostic> {
    let needed = uncommon(used_settings(document));
    let mut lacking = BTreeSet::new();
    let mut peers = Vec::new();
    for member in members {
        let announced = member.attributes.get(SETTINGS_ATTRIBUTE).map_or("", String::as_str);
        let mut missing = needed
            .iter()
            .filter(|setting| !announced.split(' ').contains(&setting.as_str()))
            .peekable();
        if missing.peek().is_some() {
            peers.push(&member.name);
            lacking.extend(missing);
        }
    }
    if peers.is_empty() {
        return Ok(());
    }
    Err(Diagnostic::new(
        ErrorCode::UnknownSetting,
        format!("job {}", document["name"].as_str().unwrap_or_default()),
        format!(
            "`{}`, which is not supported by {}",
            lacking.iter().join("`, `"),
            peers.iter().sorted().join(", ")
        ),
        "only settings that every member supports",
        "upgrade those peers first, or run `peer node forget` for one that is gone",
    ))
}

fn uncommon(mut settings: BTreeSet<String>) -> BTreeSet<String> {
    for common in COMMON_SETTINGS.lines() {
        settings.remove(common);
    }
    settings
}

#[cfg(test)]
mod tests {
    use peer_cluster::membership::member::MemberState;
    use serde_json::json;

    use super::*;

    fn member(name: &str, state: MemberState, announced: Option<&str>) -> Member {
        Member {
            name: name.to_owned(),
            state,
            attributes: announced
                .map(|text| (SETTINGS_ATTRIBUTE.to_owned(), text.to_owned()))
                .into_iter()
                .collect(),
            ..Member::default()
        }
    }

    #[test]
    fn new_key_and_new_keyword_need_every_member() {
        let new = member("new", MemberState::Alive, Some("tables.redact link.compression=brotli"));
        for document in [
            json!({"tables": [{"schema": "s", "redact": ["card"]}]}),
            json!({"link": {"compression": "brotli"}}),
        ] {
            let with = |state| require_support(&document, &[new.clone(), member("old", state, None)]);
            for state in [MemberState::Alive, MemberState::Dead, MemberState::Left] {
                assert!(with(state).is_err_and(|error| error.to_string().contains("not supported by old")));
            }
            assert_eq!(require_support(&document, [&new]), Ok(()));
        }
    }

    #[test]
    fn jobs_of_format_5_need_no_announcement() {
        for line in include_str!("../../../tests/golden/v1/job-table.txt").lines() {
            let record: Value = serde_json::from_str(line.split_once(' ').expect(line).1).expect(line);
            for entry in record["spec"].as_object().expect(line).values() {
                assert_eq!(
                    require_support(&entry["spec"], &[member("old", MemberState::Alive, None)]),
                    Ok(())
                );
            }
        }
    }

    /// `require_support` sees only members. A peer of format 5 that joins later would still ignore a new key. That is harmless
    /// for these keys, which only permit what such a peer does anyway, or limit what it never does. It cannot read a job with
    /// `sink.hosts` at all, because that lacks `sink.host`.
    #[test]
    fn no_key_exists_that_a_late_peer_must_not_ignore() {
        let keys = uncommon(known_settings())
            .into_iter()
            .filter(|setting| !setting.contains('=') && !setting.starts_with("sink[kafka].on_ddl."));
        assert_eq!(
            keys.collect_vec(),
            [
                "accept",
                "sink.hosts",
                "sink[kafka].auto_resync_rows",
                "sink[kafka].missing_deletes",
                "sink[kafka].on_ddl"
            ],
            "first make a document with a new key unreadable for format 5"
        );
    }

    #[test]
    fn every_common_setting_is_still_known() {
        let known = known_settings();
        let lost: Vec<_> = COMMON_SETTINGS.lines().filter(|setting| !known.contains(*setting)).collect();
        assert!(lost.is_empty(), "{lost:?}");
    }
}
