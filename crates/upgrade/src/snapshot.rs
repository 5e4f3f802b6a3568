//! Reads a snapshot file of any release. The file itself is never changed.

use peer_cluster::snapshot::{self, ClusterSnapshot};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::formats;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::fields::EditFields;
use crate::unreadable::Unreadable;
use crate::{access, job_record};

/// # Errors
/// The file is damaged or too large, or a later release wrote it.
pub fn read(text: &str) -> Result<ClusterSnapshot, Diagnostic> {
    convert(snapshot::checked_body(text)?).map_err(|error| match error {
        Unreadable::Newer { .. } => {
            snapshot::refusal(&error.to_string(), "a snapshot of this or an earlier version", "upgrade peer")
        }
        _ => snapshot::invalid_file(&error.to_string()),
    })
}

fn convert(body: &str) -> Result<ClusterSnapshot, Unreadable> {
    let invalid = |error| Unreadable::json("the file", &error);
    let mut json: Value = serde_json::from_str(body).map_err(invalid)?;
    Unreadable::check_format(json["format"].as_u64().unwrap_or_default(), formats::SNAPSHOT)?;
    json.set("format", formats::SNAPSHOT);
    for record in json.children("records") {
        *record = json!(job_record::upgrade(record.take())?);
    }
    let tokens = access::read_tokens(json.take_field("tokens").unwrap_or_default())?;
    json.set("tokens", json!(tokens));
    access::read_revocations(&json["revocations"])?;
    let snapshot = ClusterSnapshot::deserialize(json).map_err(invalid)?;
    if snapshot.has_incident() {
        return Err(Unreadable::damaged("the file", "it contains an incident record"));
    }
    Ok(snapshot)
}

#[cfg(test)]
mod tests {
    use peer_schema::stable_hash::hex256;

    use super::*;
    use crate::job_record::tests::old_record;

    fn file(edit: impl FnOnce(&mut Value)) -> String {
        let origin = json!({"cluster_id": "c", "at": "t", "peers": []});
        let mut body = json!({"origin": origin, "records": [old_record()], "tokens": {}, "revocations": {}, "secrets": []});
        edit(&mut body);
        format!("peer-snapshot 1 sha256:{}\n{body}", hex256(body.to_string().as_bytes()))
    }

    #[test]
    fn old_snapshot_is_converted_and_then_round_trips() {
        let snapshot = read(&file(|_| {})).expect("reads");
        assert!(snapshot.records()[0].job_spec().is_some());
        assert!(read(&snapshot.encode()) == Ok(snapshot));
    }

    #[test]
    fn later_format_is_refused() {
        let text = file(|body| body["format"] = json!(formats::SNAPSHOT + 1));
        assert!(read(&text).is_err_and(|error| error.to_string().contains("upgrade peer")));
    }

    #[test]
    fn unreadable_revocation_refuses_the_whole_file() {
        assert!(read(&file(|body| body["revocations"] = json!({"1": {"peer": "bj-2"}}))).is_err());
    }
}
