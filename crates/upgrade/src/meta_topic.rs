//! Converts the records of a Kafka job's meta topic. The next owner commits the result together with its fence.
//!
//! The format is a field of the record `fence`, because a peer of format 5 deletes or refuses a record that it does not know.

use peer_replication::formats;
use serde_json::{Value, json};

use crate::fields::EditFields;
use crate::table;
use crate::unreadable::Unreadable;

/// The earlier names, and the current ones.
const FENCE_NAMES: [(&str, &str); 8] = [
    ("job", "job_name"),
    ("instance", "job_instance_id"),
    ("owner", "owner_id"),
    ("generation", "owner_generation"),
    ("src_epoch", "source_epoch"),
    ("source", "source_peer_id"),
    ("since_ms", "acquired_at_ms"),
    ("deaths", "consecutive_crashes"),
];

/// Returns the record's value in the current format; `None` if it needs no change. A value that is not JSON is left to its reader.
///
/// # Errors
/// A later release wrote the topic, or the record has an unknown shape.
pub fn upgrade_record(key: &str, stored: &[u8]) -> Result<Option<Vec<u8>>, Unreadable> {
    let Ok(old) = serde_json::from_slice::<Value>(stored) else {
        return Ok(None);
    };
    let mut value = old.clone();
    match key.split_once('/').map_or(key, |(kind, _)| kind) {
        "fence" => {
            Unreadable::check_format(value["format"].as_u64().unwrap_or_default(), formats::META_TOPIC)?;
            value.rename(&FENCE_NAMES);
            value.set("format", formats::META_TOPIC);
        }
        "progress" => {
            value.rename(&[("seq", "commit_seq"), ("at_ms", "updated_at_ms")]);
            value.set_default("fingerprint", "");
        }
        "tables" => {
            let mut catalog = value.take_field("catalog").unwrap_or_else(|| json!({}));
            table::upgrade_catalog(&mut catalog)?;
            value.set("catalog", catalog);
        }
        "table" if table::is_outdated(&value) => value = json!(table::upgrade(value)?),
        "copy" => value.rename(&[("is_bare", "lacks_indexes")]),
        _ => {}
    }
    Ok((value != old).then(|| value.to_string().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_format_is_refused() {
        let fence = json!({"format": formats::META_TOPIC + 1}).to_string();
        assert!(matches!(
            upgrade_record("fence", fence.as_bytes()),
            Err(Unreadable::Newer { .. })
        ));
    }

    #[test]
    fn converted_record_is_not_written_again() {
        let converted = upgrade_record("progress", br#"{"seq":3,"at_ms":4}"#).expect("converts");
        assert_eq!(upgrade_record("progress", &converted.expect("is outdated")), Ok(None));
    }
}
