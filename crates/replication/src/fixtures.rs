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

/// Returns the table `s.t` with a key `id` and these other `parts`, under a rule with these settings.
#[cfg(test)]
pub(crate) fn ruled_table(parts: &str, rule: &str) -> peer_schema::table::SourceTable {
    use peer_schema::sql::name::TableName;
    use peer_schema::table::{RowHistory, TargetRole};

    let sql = format!("CREATE TABLE t (id int NOT NULL, {parts}, PRIMARY KEY (id)) DEFAULT CHARSET=latin1");
    let mut wanted = crate::scope::TableSelector::default();
    wanted.selection.rules = vec![toml::from_str(&format!("schema = 's'\n{rule}")).unwrap()];
    let table =
        peer_schema::table::SourceTable::defined(TableName::new("s", "t"), (*peer_schema::fixtures::parsed(&sql)).clone());
    let mut table = crate::scope::with_map(table, &wanted, &[]).unwrap();
    table.set_contract(TargetRole::Replica, RowHistory::default());
    table
}

impl ErrorReport {
    pub fn fatal(code: ErrorCode, text: &str, fix: &str) -> Self {
        Self::new(String::new(), Disposition::Fatal, Diagnostic::stating(code, "job", text, fix))
    }
}
