//! A job and an error report for unit tests, in this crate and in those that depend on it.

use serde_json::json;

use crate::diagnostic::Diagnostic;
use crate::diagnostic::disposition::Disposition;
use crate::diagnostic::error_code::ErrorCode;
use crate::job::ErrorReport;
use crate::job::spec::{Constraint, JobSpec};

pub fn constraint(attribute: &str, value: &str) -> Constraint {
    Constraint {
        attribute: attribute.into(),
        operator: "=".into(),
        value: value.into(),
    }
}

pub fn spec(name: &str) -> JobSpec {
    let in_datacenter = |datacenter| [constraint("${node.datacenter}", datacenter)];
    let document = json!({
        "name": name,
        "source": {"host": "h", "user": "u", "start": "now", "constraint": in_datacenter("shanghai")},
        "sink": {"host": "h", "user": "u", "meta_schema": "m", "constraint": in_datacenter("beijing")},
        "link": {"compression": "none", "batch_bytes": "1 B"},
        "apply": {"group_transactions": 1, "group_bytes": "1 B"},
    });
    serde_json::from_value(document).expect("a valid job")
}

impl ErrorReport {
    pub fn fatal(code: ErrorCode, text: &str, fix: &str) -> Self {
        Self::new(String::new(), Disposition::Fatal, Diagnostic::stating(code, "job", text, fix))
    }
}
